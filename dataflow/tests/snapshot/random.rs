//! Random JSON lines of two event types, with out-of-order times and equal keys in different representations.

use proptest::prelude::*;
use rarog_testkit::Random;

/// JSON lines without line breaks.
pub type Lines = Vec<String>;

fn line(event: &str, seconds: i64, key: usize, value: i64, text: usize) -> String {
    let key = ["\"a\"", "\"b\"", "1", "1.0", "null", "\"c\""][key];
    let text = ["\"x\"", "\"y\"", "\"z\"", "null"][text];
    // Every third value is a float, every seventh is missing.
    let value = match value {
        v if v % 7 == 0 => String::new(),
        v if v % 3 == 0 => format!(",\"v\":{v}.5"),
        v => format!(",\"v\":{v}"),
    };
    format!("{{\"type\":\"{event}\",\"ts\":{},\"k\":{key}{value},\"s\":{text}}}", (100 + seconds) * 1000)
}

/// Up to 150 records, about one per half second.
pub fn lines() -> impl Strategy<Value = Lines> {
    let record = (0..4_u8, -5..3_i64, 0..6_usize, 0..20_i64, 0..4_usize);
    proptest::collection::vec(record, 1..150).prop_map(|records| {
        let of = |(index, (event, shift, key, value, text)): (usize, (u8, i64, usize, i64, usize))| {
            line(if event == 0 { "B" } else { "A" }, index as i64 / 2 + shift, key, value, text)
        };
        records.into_iter().enumerate().map(of).collect()
    })
}

/// Returns deterministic records.
pub fn fixed(count: usize) -> Lines {
    (0..count).map(|index| line("A", index as i64 / 2, index % 6, index as i64 % 20, index % 4)).collect()
}

/// Returns a seeded generator of numbers below a given bound.
pub fn numbers(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut random = Random(seed);
    move |bound| random.below_u64(bound)
}

/// Generates keys in waves: each is active for a while and then falls silent, and some reappear.
pub fn waves(seed: u64, count: usize) -> Lines {
    let mut below = numbers(seed);
    let mut seconds = 100;
    let record = |index: usize| {
        seconds += [0, 0, 0, 0, 0, 1, 1, 2][below(8) as usize] + if below(100) == 0 { 40 } else { 0 };
        let age = if below(12) == 0 { below(60) } else { below(8) };
        let event = if below(4) == 0 { "B" } else { "A" };
        let key = (index as u64 / 8).saturating_sub(age);
        let late = below(4);
        let value = below(20);
        let text = ["x", "y", "z"][below(3) as usize];
        let time = (seconds - late) * 1000;
        format!("{{\"type\":\"{event}\",\"ts\":{time},\"k\":\"k{key}\",\"v\":{value},\"s\":\"{text}\"}}")
    };
    (0..count).map(record).collect()
}

/// Returns the restart points and worker counts for a run that is restored repeatedly.
pub fn many_legs(seed: u64) -> Vec<(usize, usize)> {
    (0..12).map(|leg| (1 + (seed as usize * 7 + leg * 5) % 11, [1, 2, 4][(seed as usize + leg) % 3])).collect()
}

/// Sorts records by time.
pub fn in_order(mut lines: Lines) -> Lines {
    let time = |line: &String| {
        let (_, rest) = line.split_once(r#""ts":"#).expect("each has a time");
        rest.split_once(',').and_then(|(time, _)| time.parse::<i64>().ok()).expect("it is a number")
    };
    lines.sort_by_key(time);
    lines
}
