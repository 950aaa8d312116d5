//! What a run says: a table for people, lines of JSON for programs, a page with a picture.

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
pub struct Ended {
    /// Its number.
    pub phase: usize,
    pub name: &'static str,
    /// Did everything beside the account of readings hold? What did not, otherwise.
    pub failure: Option<String>,
    /// What it says of itself.
    pub note: String,
    /// Seconds since the run began.
    pub began_s: f64,
    /// How long it took, s, the time for its last outputs included.
    pub took_s: f64,
}

/// A whole run.
pub struct Report<'r> {
    /// The suite's name.
    pub suite: &'r str,
    pub phases: &'r [Ended],
    /// What was done to the cluster.
    pub faults: &'r [Fault],
    /// Readings and outputs.
    pub ledger: &'r Ledger,
}

impl Report<'_> {
    /// The account of a phase over all pipelines.
    pub fn row(&self, phase: usize, rows: &BTreeMap<(usize, usize), Row>) -> Row {
        let of_phase = rows.iter().filter(|((of, _), _)| *of == phase);
        of_phase.fold(Row::default(), |sum, (_, row)| sum.and(row))
    }

    /// Phases that passed: all held, and every reading is accounted for.
    pub fn passed(&self) -> usize {
        let rows = self.ledger.rows();
        let passed = |ended: &&Ended| ended.failure.is_none() && self.row(ended.phase, &rows).is_exact();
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

/// Seconds with one digit.
fn seconds(of: Duration) -> f64 {
    (of.as_secs_f64() * 10.0).round() / 10.0
}

impl Ended {
    /// With its times rounded as they are shown.
    pub fn timed(mut self, began: Duration, took: Duration) -> Ended {
        (self.began_s, self.took_s) = (seconds(began), seconds(took));
        self
    }
}
