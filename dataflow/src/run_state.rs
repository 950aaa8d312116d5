//! What the peers of one run share: the plan, counters, the way to dead letters and to the host's sinks.

use crate::arrival_order::ArrivalOrders;
use crate::batch::{Chunk, Rows};
use crate::emission_pace::EmissionPace;
use crate::gauge::Gauges;
use crate::operators::EnrichRequest;
use crate::rt::{PreparedOperators, RunError};
use crate::snapshot::{OperatorState, OperatorStates, SnapshotWriter};
use crate::table::Tables;
use rarog_lang::plan::{NodeId, Plan};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// A record that could not be used, as an operator met it.
#[derive(Clone, Debug)]
pub struct DeadRecord {
    /// `late`, `bad_json`, … (docs/dead-letters.md).
    pub reason: &'static str,
    /// The chunk it came in.
    pub chunk: u64,
    /// Index of the record in its chunk, or of the line or message if it never became a record.
    pub index: u64,
    /// Where its line begins, in bytes: in the chunk as the decoder tells, in the input once the intake has added where
    /// the chunk begins. `None`: it is no line, or an operator met it.
    pub position: Option<u64>,
    /// The stream at which it happened, if it got that far.
    pub stream: Option<Arc<str>>,
    /// What is wrong, in words.
    pub detail: String,
    /// The bytes as they came, or the record as JSON.
    pub raw: Vec<u8>,
}

/// Something that people should know of a record, though it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRemark {
    /// The chunk it came in.
    pub chunk: u64,
    /// Index of its line or message in the chunk.
    pub index: u64,
    /// As [`DeadRecord::position`].
    pub position: Option<u64>,
    /// What is said.
    pub text: String,
}

/// Rows that reached an output, for one chunk.
#[derive(Clone, Debug)]
pub struct OutputRows {
    /// The `Emit`, `Send` or `Alert` node.
    pub node: NodeId,
    /// The rows, in the layout of that node.
    pub rows: Rows,
}

/// A chunk all of whose effects have reached the collector.
pub struct CompletedChunk {
    pub chunk: Arc<Chunk>,
    /// Per output node that had rows, in the order of the plan.
    pub outputs: Vec<OutputRows>,
    /// Behind a barrier: the states of all operators that have one.
    pub states: Option<OperatorStates>,
    /// How long the operators took to write them down.
    pub pause: SnapshotPause,
}

/// What the program around the engine provides.
pub trait Host: Send + Sync {
    /// A chunk is through: called in the order of chunks, by one thread.
    fn completed(&self, completed: CompletedChunk);
    /// A record is unusable. Called by any thread, before the chunk's `completed`.
    fn dead(&self, record: DeadRecord);
    /// Something is to be said of a record. Called by any thread, before the chunk's `completed`.
    fn remark(&self, remark: RecordRemark) {
        self.log("warn", remark.text);
    }
    /// A line for stderr (`print`).
    fn print(&self, line: String);
    /// A log entry (`log`): level and text.
    fn log(&self, level: &str, line: String);
    /// Asks the server of an `.enrich`, in the order of chunks and without waiting.
    fn enrich(&self, request: EnrichRequest) {
        request.fail("nobody can be asked here");
    }
}

/// Rows in and out of one stream.
#[derive(Debug, Default)]
pub struct StreamCounts {
    /// Rows that its last node gave.
    pub out: AtomicU64,
    /// Alerts raised.
    pub alerts: AtomicU64,
}

/// Counters of a run.
#[derive(Debug, Default)]
pub struct Counters {
    /// Records accepted.
    pub records: AtomicU64,
    /// Records of types that nobody reads.
    pub no_reader: AtomicU64,
    /// In a replay: what the first of them was, and what would read it.
    pub unread: OnceLock<String>,
    /// Records that a lookup has left out, because its table had no row for them.
    pub no_row: AtomicU64,
    /// Records for which an `.enrich` has got no answer.
    pub no_answer: AtomicU64,
    /// Late records.
    pub late: AtomicU64,
    /// Windows, sessions and incomplete count windows that were open when the run was stopped.
    pub discarded: AtomicU64,
    /// Runs of sequences that were dropped because their key had more than `max_runs`.
    pub run_dropped: AtomicU64,
    /// By stream of the plan.
    pub streams: Vec<StreamCounts>,
    /// By node of the plan.
    pub gauges: Gauges,
    /// How fast records come in where functions emit many.
    pub pace: Arc<EmissionPace>,
    /// The rows of its tables and views.
    pub tables: Arc<Tables>,
}

/// Shared by all peers of a run.
pub struct RunState {
    pub plan: Arc<Plan>,
    /// Where results go.
    pub host: Arc<dyn Host>,
    pub counters: Arc<Counters>,
    /// In which order rows arrive where several nodes are read.
    pub(crate) arrivals: OnceLock<ArrivalOrders>,
    /// First failure of an operator; the run ends with it.
    failure: Mutex<Option<String>>,
    /// It has failed, or nobody wants it to go on: evaluations end.
    failed: Arc<AtomicBool>,
    through: AtomicBool,
    /// Counted up when this pipeline fails or comes through.
    changes: Arc<AtomicU64>,
    /// Where the run begins.
    pub(crate) start: StartPoint,
    /// What operators have written behind barriers, by chunk and node; each of its peers has a part.
    snapshots: Mutex<BTreeMap<u64, PendingSnapshot>>,
    /// Chunks under way.
    under_way: AtomicU64,
    /// Wake the sources when a chunk is through.
    wakers: Mutex<Vec<SourceWaker>>,
}

type SourceWaker = Box<dyn Fn() + Send + Sync>;

/// For how long a pipeline stood still while its operators wrote their states down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPause {
    /// The slowest peer.
    pub lasted: Duration,
    /// Was it most of what there is? Then a snapshot behind more records takes hardly longer.
    pub was_of_most: bool,
}

/// What operators have written behind one barrier.
#[derive(Default)]
struct PendingSnapshot {
    /// By node, a part of each peer.
    parts: BTreeMap<NodeId, Vec<SnapshotWriter>>,
    /// By peer, how long that took.
    took: BTreeMap<usize, Duration>,
}

/// Where a run begins: at its beginning by default, else behind a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct StartPoint {
    /// Number of the first chunk.
    pub chunk: u64,
    /// States to take over. Operators without one begin without anything.
    pub states: Arc<OperatorStates>,
    /// Operators that have theirs already.
    pub operators: Option<Arc<PreparedOperators>>,
    /// For each source the one that it was when the states were written; `None`: they are the same.
    pub sources: Option<Arc<Vec<Option<u32>>>>,
    /// Does it run only until others go on with what it holds? Then it may hold any number of keys.
    pub hands_over: bool,
}

impl StartPoint {
    /// Does an operator go on with a state?
    pub fn has_state(&self, node: NodeId) -> bool {
        self.states.contains_key(&node) || self.operators.as_ref().is_some_and(|prepared| prepared.has_state(node))
    }
}

impl RunState {
    /// State of a new run.
    pub(crate) fn new(
        plan: Arc<Plan>,
        host: Arc<dyn Host>,
        counters: Arc<Counters>,
        start: StartPoint,
        changes: Arc<AtomicU64>,
        failed: Arc<AtomicBool>,
    ) -> RunState {
        RunState {
            plan,
            host,
            counters,
            arrivals: OnceLock::new(),
            start,
            snapshots: Mutex::default(),
            failure: Mutex::new(None),
            failed,
            through: AtomicBool::new(false),
            changes,
            under_way: AtomicU64::new(0),
            wakers: Mutex::new(Vec::new()),
        }
    }

    /// An operator has written down its state behind a chunk, at one of its peers.
    pub(crate) fn put_snapshot(
        &self,
        chunk: u64,
        node: NodeId,
        snapshot: SnapshotWriter,
        (peer, took): (usize, Duration),
    ) {
        let mut snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        let pending = snapshots.entry(chunk).or_default();
        pending.parts.entry(node).or_default().push(snapshot);
        *pending.took.entry(peer).or_default() += took;
    }

    /// The states behind a chunk that is through: then every operator has applied it. And how long it took to write
    /// them down.
    pub(crate) fn take_states(&self, chunk: u64) -> (OperatorStates, SnapshotPause) {
        let pending = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner).remove(&chunk);
        let PendingSnapshot { parts, took } = pending.unwrap_or_default();
        let sizes = parts.values().flatten().map(|part| (part.written_bytes(), part.state_bytes()));
        let (written, all) = sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        let states = parts.into_iter().map(|(node, parts)| (node, OperatorState::of(parts))).collect();
        let lasted = took.into_values().max().unwrap_or_default();
        (states, SnapshotPause { lasted, was_of_most: written * 2 >= all })
    }

    /// Windows that were open when an operator ended.
    pub(crate) fn discarded(&self, open: u64) {
        self.counters.discarded.fetch_add(open, Ordering::Relaxed);
    }

    /// May another chunk be cut? If so it counts as under way.
    pub(crate) fn take_credit(&self, limit: u64) -> bool {
        let more = |under_way: u64| (under_way < limit).then_some(under_way + 1);
        self.under_way.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }

    /// A chunk is through, or there was none to cut.
    pub(crate) fn return_credit(&self) {
        self.under_way.fetch_sub(1, Ordering::AcqRel);
    }

    /// A chunk is through: the sources may go on.
    pub(crate) fn chunk_through(&self) {
        self.return_credit();
        self.wake_sources();
    }

    /// Wakes those that wait for credits or answers.
    pub(crate) fn wake_sources(&self) {
        for wake in self.wakers.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).iter() {
            wake();
        }
    }

    /// Calls this when a chunk is through.
    pub(crate) fn on_credit(&self, wake: SourceWaker) {
        self.wakers.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).push(wake);
    }

    /// Everything that came in has reached the collector, and nothing follows.
    pub(crate) fn come_through(&self) {
        self.through.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Has it?
    pub(crate) fn is_through(&self) -> bool {
        self.through.load(Ordering::Acquire)
    }

    /// Runs a part of the graph. A panic in it fails this pipeline and leaves its neighbours on the thread alone.
    pub(crate) fn guard<R>(&self, what: impl FnOnce() -> String, part: impl FnOnce() -> R) -> Option<R> {
        match catch_unwind(AssertUnwindSafe(part)) {
            Ok(result) => Some(result),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_string()));
                self.fail(format!("{} failed: {}", what(), text.unwrap_or_else(|| "it panicked".into())));
                None
            }
        }
    }

    /// Is set when nothing of what is under way counts any more.
    pub(crate) fn halted(&self) -> Arc<AtomicBool> {
        self.failed.clone()
    }

    /// A record is unusable. Of a run that is given up nothing is told: its records come again.
    pub(crate) fn dead(&self, record: DeadRecord) {
        if !self.failed() {
            self.host.dead(record);
        }
    }

    /// Has an operator of this pipeline failed, or is it given up?
    pub fn failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Marks the pipeline as failed; the first reason is kept.
    pub fn fail(&self, reason: String) {
        let mut failure = self.failure.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        failure.get_or_insert(reason);
        self.failed.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.wake_sources();
    }

    /// How a run ended of which nothing goes on.
    pub(crate) fn ended(&self) -> Result<(), RunError> {
        match self.failure.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone() {
            Some(reason) => Err(RunError::Failed(reason)),
            None if self.failed() => Err(RunError::Dropped),
            None => Ok(()),
        }
    }
}
