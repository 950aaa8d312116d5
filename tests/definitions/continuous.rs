//! Windows that depend on a key's earlier records: `empty:`, functions that hold values, `while_same:` and sessions with `max:`.
//!
//! Times are in ms. Records arrive out of order, and those of time windows also later than `out_of_order` allows.

use crate::definitions::generate;
use crate::definitions::per_key::{BEGIN, Reading, assert_same, lines, run};
use crate::definitions::run::{SEED, seeds};
use rarog_testkit::Random;

const KEYS: usize = 3;

const TOTALS: &str = "[millis(time_in(v > 1000)), round(integral(v, per: 1s)), \
    millis(time_in(v > 0, where: v != 2000, gaps: false)), round(integral(v, per: 1s, where: v != 2000))]";

/// A record's time and value.
type Sample = (i64, i64);

/// A window that has a result, with the records that determine it.
struct Content {
    start: i64,
    end: i64,
    /// In time order, the earlier records whose values can hold into the window, and then its own.
    known: Vec<Sample>,
}

/// Returns records in arrival order.
fn readings(random: &mut Random, disorder: i64) -> Vec<Reading> {
    let mut clock = BEGIN;
    let reading = |_| {
        clock += random.pick(&[0, 0, 250, 500, 1000, 1000, 2000, 9000]);
        (clock + random.within(0..=disorder), ("A", random.below(KEYS), clock, random.within(0..=3) * 1000))
    };
    let mut readings: Vec<(i64, Reading)> = (0..40).map(reading).collect();
    readings.sort_by_key(|(arrival, _)| *arrival);
    readings.into_iter().map(|(_, reading)| reading).collect()
}

/// The mean of the value that holds in each ms of the window, rounded. `known` ends with the window's last record.
fn time_avg(known: &[Sample], start: i64, end: i64) -> i64 {
    let at = |time: i64| Some(known.iter().rfind(|sample| sample.0 <= time)?.1 as f64);
    let values: Vec<f64> = (start..end).step_by(250).filter_map(at).collect();
    match values.len() {
        0 => known[known.len() - 1].1,
        count => (values.iter().sum::<f64>() / count as f64 + 0.001).round() as i64,
    }
}

/// Adds up the value that holds in each ms of the window. It is 0 before the first record.
fn total(known: &[Sample], start: i64, end: i64, value: impl Fn(i64) -> i64) -> i64 {
    let at = |time: i64| known.iter().rfind(|sample| sample.0 <= time).map_or(0, |sample| value(sample.1));
    (start..end).step_by(250).map(|time| 250 * at(time)).sum()
}

/// Returns the members of a result that [`TOTALS`] computes.
fn totals(known: &[Sample], start: i64, end: i64) -> String {
    let selected: Vec<Sample> = known.iter().copied().filter(|sample| sample.1 != 2000).collect();
    let high = total(known, start, end, |value| (value > 1000).into());
    let area = total(known, start, end, |value| value) / 1000;
    let held = total(&selected, start, end, |value| (value > 0).into());
    let gapped = total(known, start, end, |value| if value == 2000 { 0 } else { value }) / 1000;
    format!("\"totals\":[{high},{area},{held},{gapped}]")
}

/// `samples` are in time order, each with the watermark at its arrival.
fn time_windows(samples: &[(Sample, i64)], size: i64, slide: i64, empty: Option<i64>, clock: i64) -> Vec<Content> {
    let window = |start: i64| {
        let end = start + size;
        let in_time = samples.iter().filter(|(sample, watermark)| sample.0 < end && *watermark < end);
        let known: Vec<Sample> = in_time.map(|(sample, _)| *sample).collect();
        let last = known.last()?.0;
        let is_awaited = empty.is_some_and(|empty| end <= last + empty && start <= clock);
        (last >= start || is_awaited).then_some(Content { start, end, known })
    };
    let first = (BEGIN - size) / slide * slide;
    (first..=clock).step_by(slide as usize).filter_map(window).collect()
}

/// Windows that end at a gap, or else at a change of `v > 1000`.
fn segments(mut samples: &[Sample], gap: Option<i64>, max: Option<i64>) -> Vec<Content> {
    let mut windows = Vec::new();
    while let Some(&(start, value)) = samples.first() {
        let limit = max.map(|max| start + max);
        let continues = |pair: &&[Sample]| match gap {
            _ if limit.is_some_and(|limit| pair[1].0 >= limit) => false,
            Some(gap) => pair[1].0 - pair[0].0 <= gap,
            None => (pair[1].1 > 1000) == (value > 1000),
        };
        let (content, rest) = samples.split_at(1 + samples.windows(2).take_while(continues).count());
        let end = gap.map_or(rest.first().map(|next| next.0), |gap| Some(content[content.len() - 1].0 + gap));
        windows.extend(end.into_iter().chain(limit).min().map(|end| Content { start, end, known: content.to_vec() }));
        samples = rest;
    }
    windows
}

pub fn all(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let tolerance = random.pick(&[0, 0, 1000, 3000]);
        let kind = random.below(4);
        let excess = if kind < 2 { 0 } else { random.pick(&[0, 4000, 15_000]) };
        let readings = readings(&mut random, tolerance + excess);
        let watermarks = readings.iter().scan(i64::MIN, |w, of| Some(std::mem::replace(w, (*w).max(of.2 - tolerance))));
        let arrivals: Vec<(&Reading, i64)> = readings.iter().zip(watermarks).collect();
        let clock = readings.iter().map(|reading| reading.2).max().unwrap_or(BEGIN);
        let (size, slide) = random.pick(&[(1000, 1000), (4000, 4000), (6000, 2000), (5000, 2000)]);
        let limit = random.pick(&[None, Some(2000), Some(7000), Some(20_000)]);
        let (gap, limit) = if kind == 0 { (Some(slide), limit.or(Some(3000))) } else { (None, limit) };
        let named = |name: &str| limit.map_or(String::new(), |limit| format!(", {name}: {limit}ms"));
        let window = match kind {
            0 => format!("session: {slide}ms{}", named("max")),
            1 => format!("while_same: v > 1000{}", named("max")),
            _ => format!("{size}ms, sliding: {slide}ms{}", limit.map_or(", empty: 0s".into(), |_| named("empty"))),
        };
        let program = format!(
            "stream S = A .watermark(out_of_order: {tolerance}ms) .partition_by(k) .window({window}) \
             .aggregate(n: count(), s: sum(v), m: round(time_avg(v) + 0.001), from: to_int(window_start), to: to_int(window_end), \
             totals: {TOTALS}) .emit(k, n, s, m, totals, from, to)"
        );
        let mut expected = Vec::new();
        for key in 0..KEYS {
            let of_key = arrivals.iter().filter(|(of, _)| of.1 == key);
            let mut samples: Vec<(Sample, i64)> = of_key.map(|(of, watermark)| ((of.2, of.3), *watermark)).collect();
            samples.sort_by_key(|(sample, _)| sample.0);
            let windows = if kind < 2 {
                segments(&samples.iter().map(|(sample, _)| *sample).collect::<Vec<_>>(), gap, limit)
            } else {
                time_windows(&samples, size, slide, limit, clock)
            };
            expected.extend(windows.into_iter().map(|Content { start, end, known }| {
                let content = &known[known.partition_point(|of| of.0 < start)..];
                let n = content.len();
                let s = content.iter().map(|of| of.1).sum::<i64>();
                let m = time_avg(&known, start, end);
                let totals = totals(&known, start, end);
                format!("{{\"k\":\"{key}\",\"n\":{n},\"s\":{s},\"m\":{m},{totals},\"from\":{start},\"to\":{end}}}}}")
            }));
        }
        expected.sort_unstable();
        let is_late = |(of, watermark): &&(&Reading, i64)| kind >= 2 && of.2 / slide * slide + size <= *watermark;
        let expected = (expected, arrivals.iter().filter(is_late).count());
        for setting in generate::settings(seed) {
            let (outputs, late) = run(&program, &readings, setting);
            let data = |line: &String| line.split_once("\"data\":").map(|(_, data)| data.to_string());
            let mut outputs: Vec<String> = outputs.iter().filter_map(data).collect();
            outputs.sort_unstable();
            let about = format!("{SEED}={seed}, {setting:?}\n{program}\n{}", lines(&readings));
            assert_same(&(outputs, late), &expected, &about);
        }
    }
}
