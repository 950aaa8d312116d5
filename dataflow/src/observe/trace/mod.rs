//! Records what operators do, so that results and missing results can be explained (ADR 28).
//!
//! ```text
//! live pipeline ──► Retention: a snapshot and the chunks since ──┐
//! input file ────────────────────────────────────────────────────┴─► replay on one thread ──► Trace
//! ```
//! A trace has the output rows of every node, and the facts that cannot be derived from them: the records of matches and
//! joined rows, late records, the life of each run of a sequence, and the changes of alarms. Invariant: tracing does not
//! change any result.

mod retention;
pub(crate) mod size;

pub use retention::{RetainedChunk, RetainedInput, Retention, RetentionBudget, RetentionGap};

use crate::batch::{Chunk, Rows, phase};
use crate::column::Column;
use crate::observe::alarms::{AlarmCause, AlarmChange};
use crate::state::time::NEVER;
use parking_lot::{Mutex, MutexGuard};
use rarog_plan::plan::{NodeId, Op, Plan};
use rarog_plan::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A row in a node's output. The ids of one node sort in stream order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowId {
    pub chunk: u64,
    pub node: NodeId,
    pub row: u32,
}

/// A record of a match or joined row, with its slot or input. `None` if it arrived before the trace began.
pub type RowPart = (u32, Option<RowId>);

/// Why a run of a sequence has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunEnd {
    Matched,
    /// It was complete, but another match contains it, or a leading `not` forbids it.
    Suppressed,
    /// By `.within`.
    Expired,
    /// By a `not` step or `.not`.
    Cancelled,
    /// By strict contiguity or `.until`.
    Interrupted,
    /// By `.after_match`.
    Consumed,
    /// By `.max_runs`.
    Dropped,
    /// It was open when the pipeline ended.
    Open,
}

impl RunEnd {
    pub const ALL: [RunEnd; 8] = {
        use RunEnd::*;
        [Matched, Suppressed, Expired, Cancelled, Interrupted, Consumed, Dropped, Open]
    };
}

/// By state of the sequence's step graph, the number of runs for each [`RunEnd`].
pub type RunEndCounts = Vec<[u64; RunEnd::ALL.len()]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunChange {
    /// It has captured the record for this element.
    Captured(usize),
    /// The record has moved it to another state.
    Switched,
    /// From now on an older run captures for it.
    Follows,
    Ended(RunEnd),
}

/// A change of a run, and the run after it.
#[derive(Clone, Debug)]
pub struct RunEvent {
    /// Unique within the trace.
    pub run: (u64, u64),
    pub change: RunChange,
    /// The record that has caused the change.
    pub record: Option<RowId>,
    /// The time of that record, or the deadline.
    pub time: i64,
    /// The run's first record.
    pub first: Option<RowId>,
    /// The times of its first and last record.
    pub start: i64,
    pub last: i64,
    pub key: Arc<[Value]>,
    pub state: u32,
    /// The values of [`Sequence::captured_reads`](rarog_plan::plan::Sequence::captured_reads).
    pub reads: Box<[Value]>,
}

/// A result of `.alarm`.
#[derive(Clone, Debug)]
pub struct TracedAlarmChange {
    pub point: TracePoint,
    /// Its index in the operator's output, unless each key has its own watermark.
    pub row: u32,
    pub key: Arc<[Value]>,
    pub key_hash: u64,
    pub change: AlarmChange,
    pub cause: Option<AlarmCause>,
    pub time: i64,
    /// When the alarm was raised.
    pub since: Option<i64>,
    /// When the condition became true.
    pub true_since: Option<i64>,
    /// The time of the key's latest record.
    pub last_record: Option<i64>,
    /// Whether `when:` was not null for the record that it emits.
    pub is_decided: bool,
}

/// The trace of one node for one chunk.
#[derive(Debug, Default)]
pub struct NodeTrace {
    pub rows: Option<Rows>,
    /// For each row of a sequence or join, its records.
    pub parts: Vec<Vec<RowPart>>,
    /// The input rows that were late.
    pub late: Vec<RowId>,
    pub runs: Vec<RunEvent>,
    pub alarms: Vec<TracedAlarmChange>,
}

#[derive(Debug)]
pub struct ChunkTrace {
    pub chunk: Arc<Chunk>,
    /// The number of input records before it, or `None` if it has the rows of a table file.
    pub records_before: Option<u64>,
    /// The highest event time before it.
    pub clock_before: i64,
    pub nodes: BTreeMap<NodeId, NodeTrace>,
    bytes: usize,
}

/// Identifies the trace of one node for one chunk.
#[derive(Clone, Copy, Debug)]
pub struct TracePoint {
    pub chunk: u64,
    pub node: NodeId,
}

#[derive(Debug, Default)]
pub struct Trace {
    pub chunks: BTreeMap<u64, ChunkTrace>,
    records: u64,
    clock: Option<i64>,
    /// Distinguishes the runs of operators with per-key clocks.
    detectors: u64,
    bytes: usize,
}

impl Trace {
    pub fn node(&self, chunk: u64, node: NodeId) -> Option<&NodeTrace> {
        self.chunks.get(&chunk)?.nodes.get(&node)
    }

    pub fn rows(&self, chunk: u64, node: NodeId) -> Option<&Rows> {
        self.node(chunk, node)?.rows.as_ref()
    }

    /// Returns the approximate memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn remove(&mut self, chunk: u64) {
        self.bytes -= self.chunks.remove(&chunk).map_or(0, |removed| removed.bytes);
    }

    fn add(&mut self, at: TracePoint, bytes: usize) -> Option<&mut NodeTrace> {
        let TracePoint { chunk, node } = at;
        let of_chunk = self.chunks.get_mut(&chunk)?;
        of_chunk.bytes += bytes;
        self.bytes += bytes;
        Some(of_chunk.nodes.entry(node).or_default())
    }
}

/// Builds the [`Trace`] of a run that has one thread.
#[derive(Debug, Default)]
pub struct Tracer(Mutex<Trace>);

impl Tracer {
    pub fn trace(&self) -> MutexGuard<'_, Trace> {
        self.0.lock()
    }

    pub(crate) fn begin_chunk(&self, plan: &Plan, chunk: &Arc<Chunk>, inputs: &[Option<Rows>]) {
        let mut trace = self.trace();
        let clock_before = trace.clock.unwrap_or(NEVER);
        let bytes = size::of_chunk(chunk, inputs);
        let records_before = (!chunk.loading || chunk.now.is_some()).then_some(trace.records);
        // A chunk that only advances a clock repeats the records of another one.
        let has_records = records_before.is_some() && (chunk.now.is_none() || inputs.iter().any(Option::is_some));
        trace.records += if has_records { chunk.clocks.len() as u64 } else { 0 };
        trace.clock = trace.clock.max(chunk.clocks.last().copied());
        let of_input = |(id, node): (NodeId, &rarog_plan::plan::Node)| match node.op {
            Op::Input(input) => {
                Some((id, NodeTrace { rows: Some(inputs[input as usize].clone()?), ..NodeTrace::default() }))
            }
            _ => None,
        };
        let nodes = (0..).zip(&plan.nodes).filter_map(of_input).collect();
        trace.bytes += bytes;
        trace.chunks.insert(chunk.seq, ChunkTrace { chunk: chunk.clone(), records_before, clock_before, nodes, bytes });
    }

    /// Records the output of a node, and removes the column that [`Tracer::parts_column`] has added to it.
    pub(crate) fn output(&self, plan: &Plan, at: TracePoint, rows: &mut Option<Rows>) {
        let node = at.node;
        let Some(rows) = rows else { return };
        let has_parts = matches!(plan.nodes[node as usize].op, Op::Sequence(_) | Op::Join(_));
        let numbers = has_parts.then(|| rows.columns.pop()).flatten();
        let mut trace = self.trace();
        let Some(of_node) = trace.add(at, size_of::<NodeTrace>() + size::of_rows(rows)) else { return };
        let mut parts = std::mem::take(&mut of_node.parts);
        if let Some(Column::Int(numbers)) = numbers {
            of_node.parts = numbers.values.iter().map(|number| std::mem::take(&mut parts[*number as usize])).collect();
        }
        of_node.rows = Some(rows.clone());
    }

    /// Stores the records of results, and returns a column that refers to them while the results are sorted and merged.
    pub(crate) fn parts_column(&self, at: TracePoint, parts: Vec<Vec<RowPart>>) -> Column {
        let count = parts.len();
        let bytes = parts.iter().map(|parts| size_of_val(&parts[..]) + 32).sum();
        let first = self.trace().add(at, bytes).map_or(0, |of_node| {
            of_node.parts.extend(parts);
            of_node.parts.len() - count
        });
        crate::column::from_values((first..first + count).map(|number| Value::Int(number as i64)).collect())
    }

    /// Finds a row in the output of a node by the record that has caused it. `is_it` selects among several.
    pub(crate) fn locate(&self, at: TracePoint, record: u64, is_it: impl Fn(&Rows, usize) -> bool) -> Option<RowId> {
        let TracePoint { chunk, node } = at;
        let trace = self.trace();
        let chunk = crate::batch::Chunk::seq_of(chunk);
        let rows = trace.rows(chunk, node)?;
        let [from, to] = [record, record + 1].map(|record| rows.pos.partition_point(|pos| pos >> phase::BITS < record));
        let row = (from..to).find(|row| to - from == 1 || is_it(rows, *row))?;
        Some(RowId { chunk, node, row: row as u32 })
    }

    /// Finds the original of a row that an operator has copied from its input.
    pub(crate) fn locate_copy(&self, at: TracePoint, copy: &Rows, row: usize) -> Option<RowId> {
        self.locate(at, copy.pos[row] >> phase::BITS, |rows, other| {
            let mut columns = rows.columns.iter().zip(&copy.columns);
            rows.time[other] == copy.time[row] && columns.all(|(a, b)| a.get(other) == b.get(row))
        })
    }

    pub(crate) fn late(&self, at: TracePoint, input: NodeId, rows: &Rows, row: usize) {
        let TracePoint { chunk, node } = at;
        let Some(id) = self.locate_copy(TracePoint { chunk, node: input }, rows, row) else { return };
        if let Some(of_node) = self.trace().add(TracePoint { chunk: id.chunk, node }, size_of::<RowId>()) {
            of_node.late.push(id);
        }
    }

    pub(crate) fn alarm_change(&self, change: TracedAlarmChange) {
        let bytes = size_of::<TracedAlarmChange>() + size_of_val(&*change.key);
        if let Some(of_node) = self.trace().add(change.point, bytes) {
            of_node.alarms.push(change);
        }
    }

    pub(crate) fn next_detector(&self) -> u64 {
        let mut trace = self.trace();
        trace.detectors += 1;
        trace.detectors
    }

    pub(crate) fn run_events(&self, at: TracePoint, events: Vec<RunEvent>) {
        let bytes = events.iter().map(|event| size_of::<RunEvent>() + size_of_val(&*event.reads)).sum();
        if let Some(of_node) = self.trace().add(at, bytes) {
            of_node.runs.extend(events);
        }
    }
}
