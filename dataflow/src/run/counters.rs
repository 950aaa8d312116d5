//! The totals of a run.

use crate::clock::{ClockJumps, LaggingKeys};
use crate::observe::gauge::OperatorCounts;
use crate::observe::trace::RunEndCounts;
use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

/// The counters of one stream.
#[derive(Debug, Default)]
pub struct StreamCounts {
    /// Rows emitted by its last node.
    pub out: AtomicU64,
    /// Alerts raised.
    pub alerts: AtomicU64,
}

/// Counters of a run.
#[derive(Debug, Default)]
pub struct Counters {
    /// Records accepted.
    pub records: AtomicU64,
    /// Records whose type no stream reads.
    pub no_reader: AtomicU64,
    /// A description of the first such record and of how to read it.
    pub unread: OnceLock<String>,
    /// Records that a lookup dropped because its table had no matching row.
    pub no_row: AtomicU64,
    /// Records for which an `.enrich` received no response.
    pub no_answer: AtomicU64,
    /// Records for which `.score` has added nulls.
    pub unscored: AtomicU64,
    /// Non-null values that aggregate functions have skipped because they are not numbers.
    pub skipped_values: AtomicU64,
    /// Records that were out of order for a trailing aggregate, or whose range may have expired.
    pub trailing_disorder: AtomicU64,
    /// CSV cells such as `n/a` that became null.
    pub missing_cells: AtomicU64,
    /// Numbers that were read as floats and lost digits.
    pub rounded_numbers: AtomicU64,
    /// Gaps in the sequence numbers of Sparkplug nodes.
    pub sequence_gaps: AtomicU64,
    /// Changes of tables that arrived after a lookup had stopped waiting for them.
    pub late_rows: AtomicU64,
    /// Results of history, which have reached no output.
    pub muted: AtomicU64,
    /// Absences, unmatched records and empty windows that were dropped because they overlap a gap.
    pub voided: AtomicU64,
    /// Sampled records whose key was in another input unit before, despite `partitioned_by:`.
    pub split_keys: AtomicU64,
    /// The keys whose clocks have jumped.
    pub clock_jumps: ClockJumps,
    pub lagging_keys: LaggingKeys,
    pub late: AtomicU64,
    /// Records from the future that the intake has accepted, once for each operator that has refused them.
    pub future: AtomicU64,
    /// Windows, sessions and incomplete count windows that were open when the run was stopped.
    pub discarded: AtomicU64,
    /// Sequence runs that were dropped because their key exceeded `max_runs`.
    pub run_dropped: AtomicU64,
    /// Matches that end with the same event as an earlier one, in sequences that have chosen no strategy.
    pub overlapping_matches: AtomicU64,
    /// Runs of sequences whose absence lasts beyond the last event of the input.
    pub undecided: AtomicU64,
    /// The keys with their own clocks that the end of a file has raised as silent, and the time of the file then.
    pub final_silences: Mutex<Option<(u64, i64)>>,
    /// Indexed by stream.
    pub streams: Vec<StreamCounts>,
    /// By sequence, how its runs have ended. Complete only after the last chunk.
    pub run_ends: Mutex<BTreeMap<NodeId, RunEndCounts>>,
}

impl Counters {
    /// The totals that the processes of a computation add up.
    pub(super) fn totals(&self) -> impl Iterator<Item = &AtomicU64> {
        let of_input = [&self.records, &self.no_reader, &self.missing_cells, &self.sequence_gaps];
        let of_operators =
            [&self.no_row, &self.no_answer, &self.late, &self.discarded, &self.run_dropped, &self.unscored];
        let of_streams = self.streams.iter().flat_map(|of| [&of.out, &of.alerts]);
        let of_values = [&self.skipped_values, &self.rounded_numbers, &self.trailing_disorder];
        let of_results = [&self.voided, &self.undecided, &self.split_keys];
        of_input.into_iter().chain(of_operators).chain(of_streams).chain(of_values).chain(of_results)
    }
}

/// The [`Counters`] of one process at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterSample {
    pub(super) totals: Vec<u64>,
    /// By node.
    pub operators: Vec<OperatorCounts>,
}

impl CounterSample {
    /// The value of [`Counters::records`].
    pub fn records(&self) -> u64 {
        self.totals.first().copied().unwrap_or(0)
    }
}
