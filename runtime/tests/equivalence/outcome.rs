//! Collects the results and dead letters of a run as lines that can be compared.

use crate::case::fleet::FIRST_WITNESS;
use crate::simulation::ORIGIN_MS;
use jiff::Timestamp;
use parking_lot::Mutex;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::run::{CompletedChunk, Host};
use rarog_lang::plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct Collector {
    encoders: Vec<Option<ResultEncoder>>,
    /// Each line with its chunk number.
    lines: Mutex<Vec<(u64, String)>>,
}

impl Collector {
    pub fn new(plan: &Arc<Plan>) -> Arc<Collector> {
        Arc::new(Collector { encoders: ResultEncoder::of_nodes(plan), lines: Mutex::default() })
    }

    pub fn add_results(&self, completed: &CompletedChunk) {
        for output in &completed.outputs {
            let Some(encoder) = &self.encoders[output.node as usize] else { continue };
            for row in 0..output.rows.len() {
                let mut line = Vec::new();
                encoder.jsonl(&mut line, &output.rows, row);
                self.lines.lock().push((completed.chunk.seq, String::from_utf8(line).unwrap().trim_end().into()));
            }
        }
    }

    /// Discards the output that a restart at this chunk produces again, as an exactly-once sink does.
    pub fn roll_back(&self, first_chunk: u64) {
        self.lines.lock().retain(|(chunk, _)| *chunk < first_chunk);
    }

    pub fn lines(&self) -> Vec<String> {
        self.lines.lock().iter().map(|(_, line)| line.clone()).collect()
    }
}

impl Host for Collector {
    fn completed(&self, completed: CompletedChunk) {
        self.add_results(&completed);
    }

    fn dead(&self, record: DeadRecord) {
        let raw = String::from_utf8_lossy(&record.raw);
        let stream = record.stream.as_deref().unwrap_or("input");
        let key = field(&raw, "k").map(|key| format!(r#", "k":{key}"#)).unwrap_or_default();
        let id = field(&raw, "id").unwrap_or(-1);
        self.lines
            .lock()
            .push((record.chunk, format!(r#"dead letter of {stream}: {}{key}, "id":{id}"#, record.reason)));
    }

    fn print(&self, _line: String) {}

    fn log(&self, _level: &str, _line: String) {}
}

/// Returns an int field of a JSON line.
pub fn field(line: &str, name: &str) -> Option<i64> {
    line.split_once(&format!("\"{name}\":"))?.1.split([',', '}']).next()?.parse().ok()
}

/// Returns the stream of a result.
pub fn stream_of(line: &str) -> Option<&str> {
    line.strip_prefix(r#"{"event_type":""#)?.split('"').next()
}

/// Returns the time of a result, in ns since the Unix epoch.
pub fn time_of(line: &str) -> Option<i64> {
    let text = line.split_once(r#""timestamp":""#)?.1.split('"').next()?;
    Some(text.parse::<Timestamp>().ok()?.as_nanosecond() as i64)
}

pub fn is_echo(line: &str) -> bool {
    stream_of(line).is_some_and(|stream| stream.starts_with("Seen"))
}

/// Removes echoes, and the results of witnesses.
pub fn device_results(mut lines: Vec<String>) -> Vec<String> {
    lines.retain(|line| !is_echo(line) && field(line, "k") < Some(FIRST_WITNESS));
    lines
}

/// Returns the results and dead letters of the first `count` stages.
pub fn of_stages(lines: &[String], count: usize) -> Vec<String> {
    let stage = |line: &str| {
        let stream = stream_of(line).or_else(|| line.strip_prefix("dead letter of ")?.split(':').next())?;
        stream.strip_prefix('S')?.trim_end_matches(char::is_alphabetic).parse::<usize>().ok()
    };
    lines.iter().filter(|line| stage(line).is_some_and(|stage| stage < count)).cloned().collect()
}

pub fn of_key(lines: &[String], key: i64) -> Vec<String> {
    lines.iter().filter(|line| field(line, "k") == Some(key)).cloned().collect()
}

/// Replaces each time in the lines with whole ms from the origin, plus `by`.
pub fn shifted(lines: &[String], by: i64) -> Vec<String> {
    let shift = |line: &String| {
        let times = line.split('"').filter_map(|text| Some((text, text.parse::<Timestamp>().ok()?)));
        times.fold(line.clone(), |line, (text, time)| {
            line.replace(&format!("\"{text}\""), &(time.as_millisecond() - ORIGIN_MS + by).to_string())
        })
    };
    lines.iter().map(shift).collect()
}

/// Checks that `actual` has each of the expected lines, and lists those that it lacks.
pub fn contains(what: &str, expected: &[String], actual: &[String]) -> Result<(), String> {
    let found: Vec<String> = expected.iter().filter(|line| actual.contains(line)).cloned().collect();
    compare(what, expected, &found)
}

/// Compares two multisets, and lists their differences.
pub fn compare(what: &str, expected: &[String], actual: &[String]) -> Result<(), String> {
    let mut surplus: BTreeMap<&str, i64> = BTreeMap::new();
    for (lines, sign) in [(expected, -1), (actual, 1)] {
        for line in lines {
            *surplus.entry(line).or_default() += sign;
        }
    }
    let differences = surplus.iter().filter(|(_, count)| **count != 0);
    let differences: Vec<String> = differences.map(|(line, count)| format!("  {count:+} {line}")).collect();
    if differences.is_empty() { Ok(()) } else { Err(format!("{what}:\n{}", differences.join("\n"))) }
}
