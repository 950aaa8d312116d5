//! An alarm on a trailing aggregate is active exactly while its condition holds, whether or not records arrive.

use crate::definitions::generate;
use crate::definitions::per_key::{BEGIN, Reading, assert_same, lines, run};
use crate::definitions::run::{SEED, seeds};
use rarog_testkit::Random;
use serde_json::Value;

const KEYS: usize = 3;

/// An aggregate, a condition on it, and whether that holds for the values in a range.
type RangeCondition = (&'static str, &'static str, fn(&[i64]) -> bool);

const CONDITIONS: [RangeCondition; 5] = [
    ("count(", "x >= 2", |values| values.len() >= 2),
    ("count(", "x < 2", |values| values.len() < 2),
    ("sum(v, ", "x > 9", |values| values.iter().sum::<i64>() > 9),
    ("max(v, ", "x > 6", |values| values.iter().any(|value| *value > 6)),
    ("avg(v, ", "x < 4.5", |values| 2 * values.iter().sum::<i64>() < 9 * values.len() as i64),
];

pub fn check(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let (call, condition, holds) = random.pick(&CONDITIONS);
        // Records arrive in even seconds and leave in odd ones, so each second has at most one change of a key.
        let range = random.pick(&[3, 9, 21]);
        let mut second = 0;
        let mut readings = Vec::from_iter((0..40).map(|_| -> Reading {
            second += random.pick(&[2, 2, 2, 4, 30]);
            ("A", random.below(KEYS), BEGIN + second * 1000, random.within(0..=9))
        }));
        let last = second + 60;
        readings.push(("B", 0, BEGIN + last * 1000, 0));
        let mut expected = Vec::new();
        for key in 0..KEYS {
            let own = Vec::from_iter(readings.iter().filter(|reading| reading.0 == "A" && reading.1 == key));
            let mut is_active = false;
            for now in (0..last).map(|second| BEGIN + second * 1000).filter(|now| own.iter().any(|of| of.2 <= *now)) {
                let covered = own.iter().filter(|reading| now - range * 1000 < reading.2 && reading.2 <= now);
                if holds(&Vec::from_iter(covered.map(|reading| reading.3))) != is_active {
                    is_active = !is_active;
                    expected.push(format!("{key} {} at {now}", if is_active { "raised" } else { "cleared" }));
                }
            }
        }
        expected.sort_unstable();
        let program = format!(
            "stream S = A .partition_by(k) .remember(x: {call}over: {range}s)) .alarm(when: {condition}) \
             .emit(change: k + ' ' + alarm + ' at ' + to_string(to_int(event_time())))"
        );
        for setting in generate::settings(seed) {
            let (outputs, late) = run(&program, &readings, setting);
            let change = |line: &String| {
                serde_json::from_str::<Value>(line).unwrap()["data"]["change"].as_str().unwrap().to_owned()
            };
            let mut changes = Vec::from_iter(outputs.iter().map(change));
            changes.sort_unstable();
            let about = format!("{SEED}={seed}, {setting:?}\n{program}\n{}", lines(&readings));
            assert_same(&(changes, late), &(expected.clone(), 0), &about);
        }
    }
}
