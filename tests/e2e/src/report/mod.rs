//! Reports of a run: a text table, JSON lines, and an HTML page with a chart.

mod document;
mod page;
mod table;

pub use document::document;
pub use page::page;
pub use table::{print_phase, print_table};

use crate::ledger::{Ledger, Row};
use crate::stage::Fault;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// How a phase ended.
#[derive(Debug, Clone, Serialize)]
pub struct PhaseResult {
    /// The phase number.
    pub phase: usize,
    pub name: &'static str,
    /// The message of a failed check, not counting the accounting of readings.
    pub failure: Option<String>,
    /// The note that the phase returned.
    pub note: String,
    /// Seconds since the run began.
    pub began_s: f64,
    /// Duration in seconds, including the wait for the last outputs.
    pub took_s: f64,
}

/// A whole run.
pub struct Report<'r> {
    /// The suite's name.
    pub suite: &'r str,
    pub phases: &'r [PhaseResult],
    /// The injected faults.
    pub faults: &'r [Fault],
    /// Readings and outputs.
    pub ledger: &'r Ledger,
}

impl Report<'_> {
    /// Sums a phase's rows over all pipelines.
    pub fn row(&self, phase: usize, rows: &BTreeMap<(usize, usize), Row>) -> Row {
        let of_phase = rows.iter().filter(|((of, _), _)| *of == phase);
        of_phase.fold(Row::default(), |sum, (_, row)| sum.and(row))
    }

    /// Counts the phases in which all checks passed and every reading is accounted for.
    pub fn passed(&self) -> usize {
        let rows = self.ledger.rows();
        let passed = |ended: &&PhaseResult| ended.failure.is_none() && self.row(ended.phase, &rows).is_exact();
        self.phases.iter().filter(passed).count()
    }

    /// One JSON object per phase, per phase and pipeline, and per fault.
    pub fn lines(&self) -> String {
        let rows = self.ledger.rows();
        let phases = self.phases.iter().map(|ended| {
            json!({"kind": "phase", "suite": self.suite, "phase": ended, "readings": self.row(ended.phase, &rows)})
        });
        let pipelines = rows.iter().map(|((phase, input), row)| {
            json!({"kind": "pipeline", "suite": self.suite, "phase": phase, "pipeline": input, "readings": row})
        });
        let faults = self.faults.iter().map(|fault| json!({"kind": "fault", "suite": self.suite, "fault": fault}));
        phases.chain(pipelines).chain(faults).map(|line| format!("{line}\n")).collect()
    }
}

/// Converts to seconds, rounded to one decimal.
fn seconds(of: Duration) -> f64 {
    (of.as_secs_f64() * 10.0).round() / 10.0
}

impl PhaseResult {
    /// Sets the start time and duration, rounded for display.
    pub fn timed(mut self, began: Duration, took: Duration) -> PhaseResult {
        (self.began_s, self.took_s) = (seconds(began), seconds(took));
        self
    }
}
