//! State shared by the peers of one run: the plan, its environment, and the host that receives outputs and dead letters.

use super::unsent::UnsentBytes;
use super::{Host, RunEnvironment, SnapshotPause};
use crate::batch::RecordCauses;
use crate::batch::slice::Credit;
use crate::decode::DeadRecord;
use crate::observe::thread_owner::ThreadOwner;
use crate::order::arrival_order::ArrivalOrders;
use crate::order::slice::{SLICE_ROWS, SliceLimits};
use crate::run::PeerLayout;
use crate::state::snapshot::{OperatorState, OperatorStates, SnapshotWriter};
use parking_lot::Mutex;
use rarog_plan::plan::{NodeId, PLAN_VERSION, Plan};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;

/// State shared by the peers of a run within one process.
pub struct RunState {
    pub plan: Arc<Plan>,
    pub host: Arc<dyn Host>,
    pub env: Arc<RunEnvironment>,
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
    pub(crate) start: RunStart,
    /// The operator snapshots taken at barriers, by chunk.
    snapshots: Mutex<BTreeMap<u64, PendingSnapshot>>,
    /// The number of chunks in flight.
    in_flight: AtomicU64,
    pub(crate) slices: Arc<SliceLimits>,
    pub(crate) received_causes: ReceivedCauses,
    pub(crate) unsent: UnsentBytes,
    /// Callbacks that wake the sources when a chunk completes.
    wakers: Mutex<Vec<SourceWaker>>,
}

/// The part of a run's start point that its operators read.
pub(crate) struct RunStart {
    /// Number of the first chunk.
    pub chunk: u64,
    pub states: Arc<OperatorStates>,
    /// For each source, its index at the time of the snapshot. `None` if the indices are unchanged.
    pub sources: Option<Arc<Vec<Option<u32>>>>,
    /// The tables that have no state and are loaded from their sources.
    pub new_tables: Vec<NodeId>,
    /// The disorder that any of the states knows. An operator that an edit has added must not overtake the others.
    pub disorder: crate::clock::ShownDisorder,
}

/// The causes of the chunks of other processes, by chunk. The threads share them, as they share tables.
#[derive(Default)]
pub(crate) struct ReceivedCauses(Mutex<BTreeMap<u64, Weak<RecordCauses>>>);

impl ReceivedCauses {
    pub fn of(&self, seq: u64) -> Arc<RecordCauses> {
        let mut known = self.0.lock();
        known.retain(|_, causes| causes.strong_count() > 0);
        let causes = known.get(&seq).and_then(Weak::upgrade);
        let causes = causes.unwrap_or_else(|| Arc::new(RecordCauses::Received(Default::default())));
        known.insert(seq, Arc::downgrade(&causes));
        causes
    }
}

/// The payload with which [`RunState::abandon_if_failed`] unwinds.
struct AbandonedStep;

type SourceWaker = Box<dyn Fn() + Send + Sync>;

/// The operator snapshots for one barrier.
#[derive(Default)]
struct PendingSnapshot {
    /// For each node, one part per peer.
    parts: BTreeMap<NodeId, Vec<SnapshotWriter>>,
    /// The serialization time of each peer.
    took: BTreeMap<usize, Duration>,
}

impl RunState {
    pub(crate) fn new(
        plan: Arc<Plan>,
        host: Arc<dyn Host>,
        env: Arc<RunEnvironment>,
        start: RunStart,
        changes: Arc<AtomicU64>,
        failed: Arc<AtomicBool>,
    ) -> RunState {
        env.spill.set_halted(Some(failed.clone()));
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
        let rows = if env.tracer.is_some() { usize::MAX } else { env.slice_rows.unwrap_or(SLICE_ROWS) };
        RunState {
            slices: Arc::new(SliceLimits { rows, on_write_error }),
            received_causes: ReceivedCauses::default(),
            unsent: UnsentBytes::default(),
            plan,
            host,
            env,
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
        self.env.counters.discarded.fetch_add(open, Ordering::Relaxed);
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
        match catch_unwind(AssertUnwindSafe(|| ThreadOwner::of(&self.env.gauges).run(part))) {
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

    /// Fails if another thread has set [`RunEnvironment::abort_reason`].
    pub(crate) fn fail_if_aborted(&self) {
        if let Some(reason) = self.env.abort_reason.get()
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

/// Wakes the sources of a run when it is dropped.
#[derive(Debug)]
pub(crate) struct SliceCredit(pub Weak<RunState>);

impl Credit for SliceCredit {}

impl Drop for SliceCredit {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            shared.wake_sources();
        }
    }
}

/// Why a run ended early.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The plan has an unsupported version.
    #[error("the plan has version {0}, this build runs version {PLAN_VERSION}; compile the program again")]
    Version(u32),
    /// An operator failed.
    #[error("{0}")]
    Failed(String),
    /// The pipeline was dropped while running.
    #[error("the pipeline was dropped")]
    Dropped,
    /// The connection to the process with this index has ended before the computation.
    #[error("{1}")]
    Disconnected(usize, String),
    /// Threads could not be started.
    #[error("cannot start the dataflow threads: {0}")]
    Threads(String),
}
