//! The results and dead letters of a run, in a form that can be compared.

use serde_json::Value;
use std::collections::BTreeMap;

/// 2026-01-31T00:00:00Z. It is in the past, so that event time may run faster than the wall clock.
pub const MIDNIGHT_MS: i64 = 1_769_817_600_000;

/// How often each line occurs.
pub struct Outcome(BTreeMap<String, usize>);

impl Outcome {
    /// Takes the results before `end_ms`, as printed or as sent to a broker.
    pub fn new(results: Vec<Value>, dead_letters: &[Value], end_ms: i64) -> Outcome {
        let seconds = (end_ms - MIDNIGHT_MS) / 1000;
        let end = format!("2026-01-31T{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        let mut counts = BTreeMap::new();
        for result in results {
            let fields = result.as_object().into_iter().chain(result["data"].as_object()).flatten();
            let fields: BTreeMap<_, _> = fields.filter(|(name, _)| *name != "data").collect();
            let is_echo = result["event_type"].as_str().unwrap().starts_with("Seen");
            if !is_echo && result["timestamp"].as_str().unwrap() < end.as_str() {
                *counts.entry(serde_json::to_string(&fields).unwrap()).or_default() += 1;
            }
        }
        // A crash may repeat dead letters, so count each once.
        for letter in dead_letters {
            let record: Value = letter["raw"].as_str().unwrap().parse().unwrap_or_default();
            counts.insert(format!("dead letter of {}: {}, id {}", letter["stream"], letter["reason"], record["id"]), 1);
        }
        Outcome(counts)
    }

    /// Returns the lines that `other` has less often.
    pub fn missing_from(&self, other: &Outcome) -> Vec<&str> {
        self.0.iter().filter(|(line, count)| other.0.get(*line) < Some(count)).map(|(line, _)| line.as_str()).collect()
    }

    /// Returns the lines that `other` does not have at all.
    pub fn absent_from(&self, other: &Outcome) -> Vec<&str> {
        self.0.keys().filter(|line| !other.0.contains_key(*line)).map(String::as_str).collect()
    }
}
