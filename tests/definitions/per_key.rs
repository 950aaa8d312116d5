//! `.watermark(per:)`: each key follows its own event time, independently of the others.
//!
//! The expected results for a single key come from the engine without `per:`. The equivalence test checks when silence fires them.

use crate::definitions::engine::{self, Setting};
use crate::definitions::events::Format;
use crate::definitions::generate;
use crate::definitions::run::{SEED, seeds};
use crate::definitions::value::{MILLI, SECOND, time_text};
use rarog_testkit::Random;
use std::collections::BTreeMap;

/// `W` is a placeholder for the watermark operator. No program depends on the order of records with equal times.
const PROGRAMS_BY_KEY: [&str; 21] = [
    "stream S = A W .partition_by(k) .alarm(when: if v % 3 > 0 then v > 4 else null, delay: 1s, record: 'decisive') .emit(k, v, alarm)",
    "stream S = A W .partition_by(k) .window(4s, empty: 0s) .aggregate(t: time_in(v > 4), i: integral(v, per: 1s)) .emit(k, t, i)",
    "stream S = A W .partition_by(k) .remember(t: time_in(v > 4, over: 4s), i: integral(v, per: 1s, over: 3)) .emit(k, t, i)",
    "stream S = A W .partition_by(k) .alarm(when: v > 4, clear: v < 2, delay: 1s, silent: 5s) .emit(k, v, alarm, alarm_cause)",
    "stream S = A W .partition_by(k) .window(4s) .aggregate(n: count(), s: sum(v)) .emit(k, n, s)",
    "stream S = A W .where(v > 3) .partition_by(k) .window(6s, sliding: 2s) .aggregate(n: count(), s: sum(v)) .emit(k, n, s)",
    "stream S = A W .partition_by(k) .allowed_lateness(3s) .window(4s) .aggregate(n: count()) .emit(k, n)",
    "stream S = A W .partition_by(k) .window(session: 3s) .aggregate(n: count(), s: sum(v)) .emit(k, n, s)",
    "stream S = A W .partition_by(k) .remember(total: (prev(total) ?? 0) + v) .emit(k, v, total)",
    "stream S = A W .partition_by(k) .remember(total: sum(v, over: 4s), n: count(over: 2s)) .emit(k, v, total, n)",
    "stream S = A W .partition_by(k) .remember(total: sum(v, over: 4s), top: max(v, over: 3)) .emit(k, v, total, top)",
    "stream S = A W .partition_by(k) .window(while_same: v > 4, max: 3s) .aggregate(n: count(), m: time_avg(v)) .emit(k, n, m)",
    "stream S = A W .partition_by(k) .window(4s) .aggregate(m: time_avg(v), top: max_by(v, v)) .emit(k, m, top)",
    "stream S = not B -> A.times(2) as a .within(4s) .partition_by(k) W .emit(k, v: a.v)",
    "stream S = A as a -> B as b .within(5s) .partition_by(k) W .emit(k, v: a.v, w: b.v)",
    "stream S = A as a -> not B .within(4s) .partition_by(k) W .emit(k, v: a.v)",
    "stream S = A as a -> not B.during(1s) -> A -> not B.during(2s) .partition_by(k) W .emit(k, v: a.v)",
    "stream S = join(A as a, B as b) .on(a.k == b.k) .window(3s) W .emit(k: a.k, v: a.v, w: b.v)",
    "stream F = A W .partition_by(k) .window(2s) .aggregate(n: count()) .emit(k, n)\n\
     stream S = F .partition_by(k) .window(6s) .aggregate(n: sum(n)) .emit(k, n)",
    "stream F = A W .partition_by(k) .window(session: 1s) .aggregate(n: count()) .emit(k, n)\n\
     stream S = F .partition_by(k) .window(2s) .aggregate(n: sum(n)) .emit(k, n)",
    "stream F = A W .partition_by(k) .window(2s) .aggregate(v: count()) .emit(k, v)\n\
     stream S = merge(F, A) .partition_by(k) .window(4s) .where(v > 0) .aggregate(t: max(event_time())) .emit(k, t)",
];

/// A record: type, key, time in ms, number.
pub type Reading = (&'static str, usize, i64, i64);

const EVENTS: &str = "event A:\n    k: str\n    v: int\nevent B:\n    k: str\n    v: int\n";
const KEYS: usize = 5;
const HOUR: i64 = 3600 * SECOND / MILLI;
/// Large enough for numeric timestamps to be read as ms.
pub const BEGIN: i64 = 475_000 * HOUR;

pub fn lines(readings: &[Reading]) -> String {
    let line =
        |(of, key, time, v): &Reading| format!("{{\"event_type\":\"{of}\",\"ts\":{time},\"k\":\"{key}\",\"v\":{v}}}\n");
    readings.iter().map(line).collect()
}

/// Generates readings from devices whose clocks differ by days. Each sends out of order, goes idle and sometimes jumps
/// ahead.
fn readings(random: &mut Random) -> Vec<Reading> {
    let mut clocks: Vec<i64> = (0..KEYS).map(|_| BEGIN + random.within(-50..=50) * HOUR).collect();
    let reading = |number: i64| {
        let key = random.below(KEYS) * random.below(2);
        clocks[key] += match random.below(20) {
            0 => 10_000,
            1 => 30 * HOUR,
            _ => random.within(0..=3) * 500,
        };
        let back = if random.once_in(4) { random.within(0..=8) * 500 } else { 0 };
        (random.pick(&["A", "A", "B"]), key, clocks[key] - back, number % 10)
    };
    (0..60).map(reading).collect()
}

/// Returns the sorted outputs and the number of late records.
pub fn run(program: &str, readings: &[Reading], setting: Setting) -> (Vec<String>, usize) {
    let compiled = engine::prepare(&format!("{EVENTS}{program}\n"));
    let compiled = compiled.unwrap_or_else(|refused| match refused {
        engine::Refused::Invalid(reason) => panic!("{program}\n{reason}"),
        engine::Refused::Unsupported => panic!("{program}\nis refused"),
    });
    let answer = compiled.run(Format::Jsonl, &lines(readings), setting).expect("it runs");
    let mut outputs: Vec<String> = answer.outputs.lines().map(String::from).collect();
    outputs.sort_unstable();
    (outputs, answer.dead.get("late").copied().unwrap_or(0))
}

/// Asserts that the outputs and late record counts are equal.
pub fn assert_same(found: &(Vec<String>, usize), expected: &(Vec<String>, usize), about: &str) {
    let missing = |from: &[String], of: &[String]| -> Vec<String> {
        of.iter().filter(|line| !from.contains(line)).cloned().collect()
    };
    let more = missing(&expected.0, &found.0);
    let fewer = missing(&found.0, &expected.0);
    assert!(
        found == expected,
        "{about}late: {}, expected {}\nnot expected: {more:#?}\nmissing: {fewer:#?}",
        found.1,
        expected.1
    );
}

/// Returns whether an output raises a key after its last record.
fn is_final_raise(line: &str, readings: &[Reading]) -> bool {
    let output: serde_json::Value = serde_json::from_str(line).unwrap();
    let key: usize = output["data"]["k"].as_str().unwrap().parse().unwrap();
    let own = readings.iter().filter(|reading| reading.1 == key);
    let last = time_text(own.map(|reading| reading.2 * MILLI).max().unwrap());
    let time = output["timestamp"].as_str().unwrap();
    output["data"]["alarm"] == "raised" && time.trim_end_matches('Z') > last.trim_end_matches('Z')
}

/// With `per:`, a program's results equal those of running each key separately, and are followed by the alarms that the end
/// of the file raises.
pub fn check_isolation(programs: u64) {
    let whole = Setting::PLAIN;
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let program = random.pick(&PROGRAMS_BY_KEY);
        let mut readings = readings(&mut random);
        // Records that the stream does not read do not advance its keys.
        readings.retain(|reading| program.contains(&format!(" {} ", reading.0)));
        let tolerance = random.pick(&["0s", "1s", "3s"]);
        let per = if program.contains("join") { "a.k" } else { "k" };
        let of_all = format!(".watermark(out_of_order: {tolerance}, idle: 10000d, per: {per})");
        let of_one = format!(".watermark(out_of_order: {tolerance})");
        let mut expected: (Vec<String>, usize) = (Vec::new(), 0);
        for key in 0..KEYS {
            let own: Vec<Reading> = readings.iter().filter(|reading| reading.1 == key).copied().collect();
            let (outputs, late) = run(&program.replace(" W ", &of_one), &own, whole);
            expected.0.extend(outputs);
            expected.1 += late;
        }
        expected.0.retain(|line| !is_final_raise(line, &readings));
        expected.0.sort_unstable();
        for setting in generate::settings(seed) {
            let mut found = run(&program.replace(" W ", &of_all), &readings, setting);
            found.0.retain(|line| !is_final_raise(line, &readings));
            assert_same(
                &found,
                &expected,
                &format!("{SEED}={seed}, {setting:?}, {tolerance}\n{program}\n{}", lines(&readings)),
            );
        }
    }
}

/// Whatever the clocks do, each record is in one window or late, and batches and threads change nothing. A record is late only
/// if its own key has passed its window.
pub fn check_idle_keys(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let mut readings = readings(&mut random);
        readings.retain(|reading| reading.0 == "A");
        let size = random.pick(&[2, 5, 20]);
        let tolerance = random.pick(&[0, 1, 3]);
        let idle = random.pick(&[1, 4, 15]);
        let program = format!(
            "stream S = A .watermark(out_of_order: {tolerance}s, idle: {idle}s, per: k) .partition_by(k) .window({size}s) \
             .aggregate(n: count(), s: sum(v), at: to_int(window_start)) .emit(k, n, s, at)"
        );
        let about = format!("{SEED}={seed}\n{program}\n{}", lines(&readings));
        let expected = run(&program, &readings, Setting::PLAIN);
        let mut counts = BTreeMap::<(usize, i64), i64>::new();
        for line in &expected.0 {
            let data = &serde_json::from_str::<serde_json::Value>(line).unwrap()["data"];
            let window = (data["k"].as_str().unwrap().parse().unwrap(), data["at"].as_i64().unwrap());
            *counts.entry(window).or_default() += data["n"].as_i64().unwrap();
        }
        assert_eq!(counts.values().sum::<i64>() as usize + expected.1, readings.len(), "{about}");
        let window_of = |(_, key, time, _): &Reading| (*key, time.div_euclid(size * 1000) * size * 1000);
        for window @ (key, start) in readings.iter().map(window_of) {
            let is_own = |reading: &&Reading| window_of(reading) == window;
            let may_close = |reading: &Reading| reading.1 == key && reading.2 - tolerance * 1000 >= start + size * 1000;
            let of_key = readings.iter().skip_while(|reading| reading.1 != key);
            let in_time = of_key.take_while(|reading| !may_close(reading)).filter(is_own).count() as i64;
            let all = readings.iter().filter(is_own).count() as i64;
            assert!((in_time..=all).contains(counts.get(&window).unwrap_or(&0)), "{window:?}, {about}");
        }
        for setting in generate::settings(seed) {
            assert_same(&run(&program, &readings, setting), &expected, &format!("{setting:?}, {about}"));
        }
    }
}
