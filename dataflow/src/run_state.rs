//! State shared by the peers of one run: the plan, counters, and the host that receives outputs and dead letters.

use crate::alarms::AlarmUpdates;
use crate::arrival_order::ArrivalOrders;
use crate::batch::{Chunk, Rows};
use crate::clock::ClockJumps;
use crate::decode::{DeadRecord, RecordRemark};
use crate::emission_pace::EmissionPace;
use crate::gauge::{Gauges, OperatorCounts};
use crate::operators::{EnrichRequest, NullBodies};
use crate::rt::route::is_replicated;
use crate::rt::wire::ChunkUnpacker;
use crate::rt::{PeerLayout, PreparedOperators, RunError};
use crate::slice::{SLICE_ROWS, SliceDemand, SliceLimits};
use crate::snapshot::{OperatorState, OperatorStates, SnapshotRequests, SnapshotWriter};
use crate::spill::RunSpill;
use crate::table::Tables;
use crate::table::fetched::TableFetchers;
use crate::thread_owner::ThreadOwner;
use crate::trace::{Retention, RunEndCounts, Tracer};
use parking_lot::Mutex;
use rarog_plan::plan::{NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

/// Rows that reached an output, for one chunk.
#[derive(Clone, Debug)]
pub struct OutputRows {
    /// The `Emit`, `Send` or `Alert` node.
    pub node: NodeId,
    /// The rows, in the layout of that node.
    pub rows: Rows,
}

/// A chunk whose results have all reached the collector, or a [slice](Chunk::cut) of them.
pub struct CompletedChunk {
    pub chunk: Arc<Chunk>,
    /// One entry per output node that produced rows, in plan order.
    pub outputs: Vec<OutputRows>,
    /// The states of all stateful operators, if the chunk has a barrier.
    pub states: Option<OperatorStates>,
    /// How long the operators took to serialize their states.
    pub pause: SnapshotPause,
}

impl CompletedChunk {
    /// Adds the outputs that another process or a rule set has computed.
    pub fn add_outputs(&mut self, outputs: Vec<OutputRows>) {
        if outputs.is_empty() {
            return;
        }
        let mut parts: BTreeMap<NodeId, Vec<Rows>> = BTreeMap::new();
        for OutputRows { node, rows } in self.outputs.drain(..).chain(outputs) {
            parts.entry(node).or_default().push(rows);
        }
        let merged = |(node, parts)| Some(OutputRows { node, rows: Rows::in_order(parts)? });
        self.outputs = parts.into_iter().filter_map(merged).collect();
    }
}

/// Callbacks that the embedding application provides to the engine.
pub trait Host: Send + Sync {
    /// Receives a fully processed chunk. Called in chunk order, from one thread. With several processes, each gets every
    /// chunk, with its own part of the outputs and states.
    fn completed(&self, completed: CompletedChunk);
    /// Returns whether `completed` may get the next slice of a chunk with many results.
    fn slice_demand(&self, _chunk: &Chunk) -> SliceDemand {
        SliceDemand::Whole
    }
    /// Receives a rejected record. Called from any thread, before `completed` for its chunk.
    fn dead(&self, record: DeadRecord);
    /// Receives a warning about a record. Called from any thread, before `completed` for its chunk.
    fn remark(&self, remark: RecordRemark) {
        self.log("warn", remark.text);
    }
    /// Receives a line from `print`, for stderr.
    fn print(&self, line: String);
    /// Receives a warning or a note of the engine.
    fn log(&self, level: &str, line: String);
    /// Receives an entry from the program's `log`.
    fn program_log(&self, level: &str, line: String) {
        self.log(level, line);
    }
    /// Starts the request of an `.enrich`. Called in chunk order, and must not block.
    fn enrich(&self, request: EnrichRequest) {
        request.fail("lookups are not available in this run");
    }
}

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
    /// Outputs whose body, message or member of a body a null has made null.
    pub null_bodies: NullBodies,
    /// Whether a function that holds values has warned about a null.
    pub has_held_null: AtomicBool,
    /// Whether a sum has warned about a null term.
    pub has_null_term: AtomicBool,
    /// Whether `.alarm` has warned about a record far behind the watermark.
    pub has_lagging_alarm: AtomicBool,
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
    /// In a replay that is only about some keys: by node, their hashes. The other keys are not read from the disk.
    pub wanted_keys: BTreeMap<NodeId, Vec<u64>>,
    /// The keys whose clocks have jumped.
    pub clock_jumps: ClockJumps,
    pub late: AtomicU64,
    /// Windows, sessions and incomplete count windows that were open when the run was stopped.
    pub discarded: AtomicU64,
    /// Sequence runs that were dropped because their key exceeded `max_runs`.
    pub run_dropped: AtomicU64,
    /// Matches that end with the same event as an earlier one, in sequences that have chosen no strategy.
    pub overlapping_matches: AtomicU64,
    /// Matches of sequences with an absence whose time ended after the last event of the input.
    pub assumed_absences: AtomicU64,
    /// Indexed by stream.
    pub streams: Vec<StreamCounts>,
    /// Per-node metrics.
    pub gauges: Gauges,
    /// Throttles the input if functions emit many records.
    pub pace: Arc<EmissionPace>,
    /// Overrides the size of [slices](crate::slice).
    pub slice_rows: Option<usize>,
    /// The rows of the run's tables and views.
    pub tables: Arc<Tables>,
    /// Set before the run starts, for the tables whose source is asked when a lookup misses.
    pub fetchers: OnceLock<TableFetchers>,
    /// By sequence, how its runs have ended. Complete only after the last chunk.
    pub run_ends: Mutex<BTreeMap<NodeId, RunEndCounts>>,
    /// Set for a replay that explains results.
    pub tracer: Option<Tracer>,
    /// Set for a live run whose input is kept for such a replay.
    pub retention: Option<Arc<Retention>>,
    /// Set for a live run that lists its alarms.
    pub alarms: Option<Arc<AlarmUpdates>>,
    /// The snapshots with which recordings start.
    pub snapshots: SnapshotRequests,
    /// Where keys go that exceed the memory budget.
    pub spill: Arc<RunSpill>,
    /// Setting it fails the run before its next chunk.
    pub abort_reason: OnceLock<String>,
}

impl Counters {
    /// The totals that the processes of a computation add up.
    fn totals(&self) -> impl Iterator<Item = &AtomicU64> {
        let of_input = [&self.records, &self.no_reader, &self.missing_cells, &self.sequence_gaps];
        let of_operators =
            [&self.no_row, &self.no_answer, &self.late, &self.discarded, &self.run_dropped, &self.unscored];
        let of_streams = self.streams.iter().flat_map(|of| [&of.out, &of.alerts]);
        let of_values = [&self.skipped_values, &self.rounded_numbers, &self.trailing_disorder];
        let of_results = [&self.voided, &self.null_bodies.count, &self.split_keys];
        of_input.into_iter().chain(of_operators).chain(of_streams).chain(of_values).chain(of_results)
    }

    /// Returns the current values of a process other than the first.
    pub fn sample(&self, plan: &Plan) -> CounterSample {
        let mut operators = self.gauges.counts();
        for (counts, _) in operators.iter_mut().zip(&plan.nodes).filter(|(_, node)| is_replicated(&node.op)) {
            *counts = OperatorCounts { busy_ns: counts.busy_ns, ..OperatorCounts::default() };
        }
        CounterSample { totals: self.totals().map(|total| total.load(Ordering::Relaxed)).collect(), operators }
    }

    /// Adds what another process has counted between two samples.
    pub fn add(&self, before: &CounterSample, now: &CounterSample) {
        for (index, (total, value)) in self.totals().zip(&now.totals).enumerate() {
            total.fetch_add(value.wrapping_sub(before.totals.get(index).copied().unwrap_or(0)), Ordering::Relaxed);
        }
        for (node, counts) in (0..).zip(&now.operators) {
            self.gauges.add(node, &before.operators.get(node as usize).copied().unwrap_or_default(), counts);
        }
    }
}

/// The [`Counters`] of one process at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterSample {
    totals: Vec<u64>,
    /// By node.
    pub operators: Vec<OperatorCounts>,
}

impl CounterSample {
    /// The value of [`Counters::records`].
    pub fn records(&self) -> u64 {
        self.totals.first().copied().unwrap_or(0)
    }
}

/// State shared by the peers of a run within one process.
pub struct RunState {
    pub plan: Arc<Plan>,
    pub host: Arc<dyn Host>,
    pub counters: Arc<Counters>,
    pub(crate) layout: PeerLayout,
    /// The arrival order of rows at nodes with several inputs.
    pub(crate) arrivals: OnceLock<ArrivalOrders>,
    /// First failure of an operator; the run ends with it.
    failure: Mutex<Option<RunError>>,
    /// Set on failure or cancellation, which stops evaluations.
    failed: Arc<AtomicBool>,
    finished: AtomicBool,
    /// Incremented when this pipeline fails or finishes.
    changes: Arc<AtomicU64>,
    /// Where the run begins.
    pub(crate) start: StartPoint,
    /// The operator snapshots taken at barriers, by chunk.
    snapshots: Mutex<BTreeMap<u64, PendingSnapshot>>,
    /// The number of chunks in flight.
    in_flight: AtomicU64,
    pub(crate) slices: Arc<SliceLimits>,
    pub(crate) unpacker: ChunkUnpacker,
    /// Callbacks that wake the sources when a chunk completes.
    wakers: Mutex<Vec<SourceWaker>>,
}

/// The payload with which [`RunState::abandon_if_failed`] unwinds.
struct AbandonedStep;

type SourceWaker = Box<dyn Fn() + Send + Sync>;

/// How long a pipeline was paused while its operators serialized their states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPause {
    /// The pause of the slowest peer.
    pub lasted: Duration,
    /// Whether the snapshot covered most of the state. If so, a snapshot after more records takes hardly longer.
    pub was_of_most: bool,
}

impl SnapshotPause {
    /// Combines the pauses of two processes.
    pub fn with(self, other: SnapshotPause) -> SnapshotPause {
        if other.lasted > self.lasted { other } else { self }
    }
}

/// The operator snapshots for one barrier.
#[derive(Default)]
struct PendingSnapshot {
    /// For each node, one part per peer.
    parts: BTreeMap<NodeId, Vec<SnapshotWriter>>,
    /// The serialization time of each peer.
    took: BTreeMap<usize, Duration>,
}

/// Where a run starts: at the beginning by default, or from a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct StartPoint {
    /// Number of the first chunk.
    pub chunk: u64,
    /// States to restore. Operators without one start empty.
    pub states: Arc<OperatorStates>,
    /// Operators that are already restored.
    pub operators: Option<Arc<PreparedOperators>>,
    /// For each source, its index at the time of the snapshot. `None` if the indices are unchanged.
    pub sources: Option<Arc<Vec<Option<u32>>>>,
    /// Whether the run exists only to hand its state over to other replicas. If so, the key limit does not apply.
    pub hands_over: bool,
    /// The tables that have no state and are loaded from their sources.
    pub new_tables: Vec<NodeId>,
}

impl StartPoint {
    /// Returns the serialized size of the states.
    pub fn state_bytes(&self) -> usize {
        let prepared = self.operators.as_ref().map(|prepared| prepared.state_bytes);
        prepared.unwrap_or_else(|| self.states.values().map(OperatorState::restored_len).sum())
    }

    /// Returns whether an operator resumes from saved state.
    pub fn has_state(&self, node: NodeId) -> bool {
        self.states.contains_key(&node) || self.operators.as_ref().is_some_and(|prepared| prepared.has_state(node))
    }
}

impl RunState {
    pub(crate) fn new(
        plan: Arc<Plan>,
        host: Arc<dyn Host>,
        counters: Arc<Counters>,
        start: StartPoint,
        changes: Arc<AtomicU64>,
        failed: Arc<AtomicBool>,
    ) -> RunState {
        counters.spill.set_halted(Some(failed.clone()));
        let warning = Once::new();
        let warned = host.clone();
        let on_write_error = Box::new(move |error: &std::io::Error| {
            let folder = std::env::temp_dir();
            let text = format!(
                "many results wait in memory, because they cannot be written to {}: {error}; set TMPDIR to a \
                 directory with free space",
                folder.display()
            );
            warning.call_once(|| warned.log("warn", text));
        });
        // A trace refers to rows by their index in the chunk.
        let rows = if counters.tracer.is_some() { usize::MAX } else { counters.slice_rows.unwrap_or(SLICE_ROWS) };
        RunState {
            slices: Arc::new(SliceLimits { rows, on_write_error }),
            unpacker: ChunkUnpacker::default(),
            plan,
            host,
            counters,
            layout: PeerLayout::of_threads(1),
            arrivals: OnceLock::new(),
            start,
            snapshots: Mutex::default(),
            failure: Mutex::new(None),
            failed,
            finished: AtomicBool::new(false),
            changes,
            in_flight: AtomicU64::new(0),
            wakers: Mutex::new(Vec::new()),
        }
    }

    pub(crate) fn with_layout(self, layout: PeerLayout) -> RunState {
        RunState { layout, ..self }
    }

    /// Stores one peer's snapshot of an operator, taken after a chunk.
    pub(crate) fn put_snapshot(&self, chunk: u64, node: NodeId, snapshot: SnapshotWriter, peer: usize, took: Duration) {
        let mut snapshots = self.snapshots.lock();
        let pending = snapshots.entry(chunk).or_default();
        pending.parts.entry(node).or_default().push(snapshot);
        *pending.took.entry(peer).or_default() += took;
    }

    /// Takes the snapshots for a completed chunk, which every operator has applied. Also returns the serialization
    /// pause.
    pub(crate) fn take_states(&self, chunk: u64) -> (OperatorStates, SnapshotPause) {
        let pending = self.snapshots.lock().remove(&chunk);
        let PendingSnapshot { parts, took } = pending.unwrap_or_default();
        let sizes = parts.values().flatten().map(|part| (part.written_bytes(), part.state_bytes()));
        let (written, all) = sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        let states = parts.into_iter().map(|(node, parts)| (node, OperatorState::of(parts))).collect();
        let lasted = took.into_values().max().unwrap_or_default();
        (states, SnapshotPause { lasted, was_of_most: written * 2 >= all })
    }

    /// Counts the windows that were open when an operator ended.
    pub(crate) fn discarded(&self, open: u64) {
        self.counters.discarded.fetch_add(open, Ordering::Relaxed);
    }

    /// Reserves a credit for another chunk. Returns false if `limit` chunks are already in flight.
    pub(crate) fn take_credit(&self, limit: u64) -> bool {
        let more = |in_flight: u64| (in_flight < limit).then_some(in_flight + 1);
        self.in_flight.try_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }

    /// Returns a credit, because its chunk has completed or no data was available.
    pub(crate) fn return_credit(&self) {
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
    }

    /// Returns the credit of a completed chunk and wakes the sources.
    pub(crate) fn chunk_completed(&self) {
        self.return_credit();
        self.wake_sources();
    }

    /// Wakes the operators that wait for credits or responses.
    pub(crate) fn wake_sources(&self) {
        for wake in self.wakers.lock().iter() {
            wake();
        }
    }

    /// Registers a callback for completed chunks.
    pub(crate) fn on_credit(&self, wake: SourceWaker) {
        self.wakers.lock().push(wake);
    }

    /// Marks the run as finished: the input has ended, and all of it has reached the collector.
    pub(crate) fn finish(&self) {
        self.finished.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.finished.load(Ordering::Acquire)
    }

    /// Runs a part of the graph. A panic fails this pipeline without affecting others on the thread.
    pub(crate) fn guard<R>(&self, what: impl FnOnce() -> String, part: impl FnOnce() -> R) -> Option<R> {
        match catch_unwind(AssertUnwindSafe(|| ThreadOwner::of(&self.counters.gauges).run(part))) {
            Ok(result) => Some(result),
            Err(panic) if panic.is::<AbandonedStep>() => None,
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_string()));
                self.fail(format!("{} failed: {}", what(), text.unwrap_or_else(|| "it panicked".into())));
                None
            }
        }
    }

    /// Unwinds to [`RunState::guard`] if the run has failed or was cancelled. For callbacks of code that cannot be stopped
    /// otherwise.
    pub(crate) fn abandon_if_failed(&self) {
        if self.failed() {
            resume_unwind(Box::new(AbandonedStep));
        }
    }

    /// Returns the flag that is set on failure or cancellation.
    pub(crate) fn halted(&self) -> Arc<AtomicBool> {
        self.failed.clone()
    }

    /// Reports a dead letter, unless the run has failed or was cancelled, in which case its records are redelivered.
    pub(crate) fn dead(&self, record: DeadRecord) {
        if !self.failed() {
            self.host.dead(record);
        }
    }

    /// Returns whether an operator has failed or the run was cancelled.
    pub fn failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Marks the pipeline as failed; the first reason is kept.
    pub fn fail(&self, reason: String) {
        self.end_with(RunError::Failed(reason));
    }

    /// Fails if another thread has set [`Counters::abort_reason`].
    pub(crate) fn fail_if_aborted(&self) {
        if let Some(reason) = self.counters.abort_reason.get()
            && !self.failed()
        {
            self.fail(reason.clone());
        }
    }

    pub(crate) fn end_with(&self, error: RunError) {
        let mut failure = self.failure.lock();
        failure.get_or_insert(error);
        self.failed.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.wake_sources();
    }

    /// Returns the result of a run that has stopped.
    pub(crate) fn ended(&self) -> Result<(), RunError> {
        match self.failure.lock().clone() {
            Some(error) => Err(error),
            None if self.failed() => Err(RunError::Dropped),
            None => Ok(()),
        }
    }
}
