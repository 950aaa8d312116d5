//! Collects the results and dead letters of a run as lines that can be compared.

use parking_lot::Mutex;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt::{CompletedChunk, DeadRecord, Host};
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
        let stream = record.stream.as_deref().unwrap_or("input");
        let id = field(&String::from_utf8_lossy(&record.raw), "id").unwrap_or(-1);
        self.lines.lock().push((record.chunk, format!("dead letter of {stream}: {}, id {id}", record.reason)));
    }

    fn print(&self, _line: String) {}

    fn log(&self, _level: &str, _line: String) {}
}

/// Returns an int field of a JSON line.
pub fn field(line: &str, name: &str) -> Option<i64> {
    line.split_once(&format!("\"{name}\":"))?.1.split([',', '}']).next()?.parse().ok()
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
