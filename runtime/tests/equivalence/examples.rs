//! Events, files and summaries for hand-written examples. Times are seconds from the origin.

use crate::case::Case;
use crate::check::{folder, plan_of};
use crate::outcome::{field, shifted};
use crate::reference;
use crate::simulation::ORIGIN_MS;
use rarog_testkit::checkout;
use serde_json::{Value, json};
use std::fs;

pub const READING: &str = "event Reading { k: str, v: int }";

pub fn event(event_type: &str, seconds: i64, key: &str, value: i64) -> Value {
    json!({"event_type": event_type, "ts": ORIGIN_MS + seconds * 1_000, "k": key, "v": value})
}

pub fn reading(seconds: i64, key: &str, value: i64) -> Value {
    event("Reading", seconds, key, value)
}

pub fn shelving(seconds: i64, key: &str, duration: &str) -> Value {
    let mut command = event("Button", seconds, key, 0);
    command["command"] = "shelve".into();
    command["duration"] = duration.into();
    command
}

/// Loads a case that has once failed, from the folder `cases`.
pub fn stored_case(name: &str) -> Case {
    let path = checkout().join(format!("runtime/tests/equivalence/cases/{name}.json"));
    serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

/// Returns the declaration of a connector for the file of the same name.
pub fn file_connector(name: &str) -> String {
    format!("connector {name} = file(path: {:?})", folder().join(format!("{name}.jsonl")))
}

pub fn write_file(name: &str, events: &[Value]) {
    let text: String = events.iter().map(|event| event.to_string() + "\n").collect();
    fs::write(folder().join(format!("{name}.jsonl")), text).unwrap();
}

/// Runs streams over readings as `--input` does, and returns the [`summary`].
pub fn replay(streams: &str, events: &[Value]) -> Vec<String> {
    let lines = Vec::from_iter(events.iter().map(Value::to_string));
    summary(&shifted(&reference::replay(&plan_of(&format!("{READING}\n{streams}")), &lines).unwrap(), 0))
}

/// Returns the time and the values of each result, such as `30 pump raised`. Dead letters stay as they are.
pub fn summary(lines: &[String]) -> Vec<String> {
    let summarize = |line: &String| {
        let Some((_, data)) = line.split_once(r#""data":{"#) else { return line.clone() };
        let values = data.split(',').filter_map(|item| Some(item.split_once(':')?.1.trim_matches(['"', '}'])));
        let time = field(line, "timestamp").unwrap() / 1_000;
        values.fold(time.to_string(), |text, value| text + " " + value)
    };
    lines.iter().map(summarize).collect()
}
