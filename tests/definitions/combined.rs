//! Windows that pre-aggregate rows before a cross-process exchange must match a single-threaded run.

use crate::definitions::engine::Setting;
use crate::definitions::per_key::{BEGIN, assert_same, lines, run};
use crate::definitions::run::{SEED, seeds};
use rarog_testkit::Random;

const WINDOWS: [&str; 5] = [
    ".partition_by(k) .window(4s)",
    ".window(4s)",
    ".partition_by(k) .window(6s, sliding: 2s)",
    ".allowed_lateness(2s) .partition_by(k) .window(3s, sliding: 1s)",
    ".partition_by(k) .window(2s, empty: 10s, offset: 500ms)",
];

const ITEMS: &str =
    "n: count(), s: sum(v), m: avg(v), l: last(v), x: max(event_time()), t: top_by(v, v % 3, 2), d: count_distinct(v)";

pub fn all(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let mut clock = BEGIN;
        let window = WINDOWS[seed as usize % WINDOWS.len()];
        let tolerance = random.pick(&[0, 1]);
        let program = format!(
            "stream S = A .watermark(out_of_order: {tolerance}s) {window} .aggregate({ITEMS}) .emit(n, s, m, l, x, t, d)\n\
             stream L = late(S) .emit(k, v)"
        );
        let reading = |_| {
            clock += if random.once_in(50) { 5000 } else { random.within(0..=100) };
            let back = if random.once_in(8) { random.within(0..=7000) } else { 0 };
            ("A", random.below(3), clock - back, random.within(0..=20))
        };
        let readings: Vec<_> = (0..400).map(reading).collect();
        let expected = run(&program, &readings, Setting::PLAIN);
        let rows = random.pick(&[10, 40, 150]);
        let cut = random.pick(&[None, Some(2), Some(7)]);
        let setting =
            Setting { rows, workers: 1 + random.below(2), processes: 2 + random.below(2), cut, ..Setting::PLAIN };
        assert_same(
            &run(&program, &readings, setting),
            &expected,
            &format!("{SEED}={seed}, {setting:?}\n{program}\n{}", lines(&readings)),
        );
    }
}
