//! `integral` and `time_in` of fields that arrive in separate messages, against the state of a device in each second.

use crate::definitions::engine::{self, Setting};
use crate::definitions::events::Format;
use crate::definitions::generate;
use crate::definitions::per_key::BEGIN;
use crate::definitions::run::{SEED, seeds};
use rarog_testkit::Random;
use serde_json::{Value, json};
use std::ops::Range;

const KEYS: usize = 3;
const FIELDS: [&str; 4] = ["a", "b", "c", "other"];

/// The values of [`FIELDS`].
type DeviceState = [Option<i64>; 4];

/// The start of a call, and what it adds in a second.
type HeldCall = (&'static str, fn(DeviceState) -> Option<i64>);

const CALLS: [HeldCall; 6] = [
    ("integral(a, per: 1s", |[a, ..]| a),
    ("integral(a * b, per: 1s", |[a, b, ..]| Some(a? * b?)),
    ("integral(a + b, per: 1s, where: c > 1", |[a, b, c, _]| if c? > 1 { Some(a? + b?) } else { None }),
    ("integral(a, per: 1s, where: a > 1", |[a, ..]| a.filter(|a| *a > 1)),
    ("time_in(a > 1 and b > 0", |[a, b, ..]| Some(i64::from(a? > 1 && b? > 0))),
    ("time_in(a > 2 or c > 2", |[a, _, c, _]| Some(i64::from(a.max(c)? > 2))),
];

struct Message {
    key: usize,
    second: i64,
    /// Indices into [`FIELDS`]. `None` is sent as null.
    fields: Vec<(usize, Option<i64>)>,
}

impl Message {
    fn line(&self) -> String {
        let mut message = json!({"event_type": "M", "ts": BEGIN + self.second * 1000, "k": self.key});
        for (field, value) in &self.fields {
            message[FIELDS[*field]] = json!(value);
        }
        format!("{message}\n")
    }
}

/// Draws messages in time order. Those of a key have distinct times.
fn messages(random: &mut Random) -> Vec<Message> {
    let mut second = 0;
    let message = |_| {
        second += random.pick(&[1, 1, 1, 2, 13]);
        let mut fields = Vec::new();
        for field in 0..FIELDS.len() {
            if random.once_in(3) {
                fields.push((field, if random.once_in(8) { None } else { Some(random.within(0..=4)) }));
            }
        }
        Message { key: random.below(KEYS), second, fields }
    };
    (0..60).map(message).collect()
}

fn total(call: HeldCall, messages: &[Message], key: usize, seconds: Range<i64>) -> i64 {
    let in_second = |second: i64| {
        let mut state = DeviceState::default();
        let known = messages.iter().filter(|message| message.key == key && message.second <= second);
        for (field, value) in known.flat_map(|message| &message.fields) {
            state[*field] = *value;
        }
        call.1(state)
    };
    seconds.filter_map(in_second).sum()
}

fn items(options: &str) -> String {
    let item = |(index, (call, _)): (usize, &HeldCall)| {
        let unit = if call.starts_with("time_in") { " / 1s" } else { "" };
        format!("x{index}: {call}{options}){unit}")
    };
    Vec::from_iter(CALLS.iter().enumerate().map(item)).join(", ")
}

pub fn check(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let messages = messages(&mut random);
        let (size, slide) = random.pick(&[(5, 5), (20, 20), (12, 4), (10, 4)]);
        let is_trailing = random.once_in(3);
        let operator = if is_trailing {
            format!(".remember({})", items(&format!(", over: {size}s")))
        } else {
            format!(".window({size}s, sliding: {slide}s, empty: 1h) .aggregate({})", items(""))
        };
        let delay = random.pick(&[0, 3, 9]);
        let program = format!(
            "event M: k: int, a: int, b: int, c: int, other: int, ts: timestamp
            stream S = M .watermark(out_of_order: {delay}s) .partition_by(k) {operator}
                .emit(k, end: to_int(event_time()), x0, x1, x2, x3, x4, x5)"
        );
        let mut arrivals = Vec::from_iter(messages.iter().map(|of| (of.second + random.within(0..=delay), of.line())));
        arrivals.sort_by_key(|(arrival, _)| *arrival);
        let lines = String::from_iter(arrivals.into_iter().map(|(_, line)| line));
        let Ok(compiled) = engine::prepare(&program) else { panic!("{program}\nis invalid") };
        let about = |setting: Setting| format!("{SEED}={seed}, {setting:?}\n{program}\n{lines}");
        for setting in generate::settings(seed) {
            let output = compiled.run(Format::Jsonl, &lines, setting).unwrap();
            assert!(output.dead.is_empty(), "{}", about(setting));
            let mut results = Vec::new();
            for line in output.outputs.lines() {
                let data = &serde_json::from_str::<Value>(line).unwrap()["data"];
                let key = data["k"].as_u64().unwrap() as usize;
                let end = (data["end"].as_i64().unwrap() - BEGIN) / 1000;
                for (index, call) in CALLS.into_iter().enumerate() {
                    let found = data[format!("x{index}")].as_f64().unwrap();
                    let expected = total(call, &messages, key, end - size..end) as f64;
                    assert!(
                        (found - expected).abs() < 1e-6,
                        "x{index} of {line} is not {expected}, {}",
                        about(setting)
                    );
                }
                results.push((key, end));
            }
            for Message { key, second, .. } in &messages {
                let end = if is_trailing { *second } else { second / slide * slide + size };
                assert!(results.contains(&(*key, end)), "key {key} has no result at {end}, {}", about(setting));
            }
        }
    }
}
