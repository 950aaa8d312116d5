//! The checkpoints of a pipeline. A checkpoint holds the state of all operators, the input position and the lengths of the
//! output files after one chunk.
//!
//! ```text
//!  intake ──barrier, position──┐                 ┌──► writer ──► CheckpointStorage
//!  engine ──states─────────────┼──► machine ─────┤                      │
//!  host ────output lengths─────┘       ▲         └──► callbacks         │
//!                                      └─────────────── result ─────────┘
//! ```
//! `machine.rs` makes all decisions. [`Checkpoints`] holds it under one lock and executes its actions after releasing the
//! lock. A pipeline without durable storage takes checkpoints in memory: after its last chunk when it moves, and after the
//! next chunk when a copy is requested.
//!
//! Invariants: a checkpoint is stored only when every output that its records caused is confirmed, synced to disk or part of
//! it. Acknowledgements that wait for a checkpoint are sent only after it is stored.

mod chain;
mod error;
pub(crate) mod format;
mod log;
mod loss_policy;
mod machine;
mod manifest;
pub mod migrate;
mod output;
mod parts;
mod pauses;
mod position;
mod prepared;
mod record_limit;
mod resume;
mod resume_point;
mod schedule;
mod segment_folder;
#[cfg(test)]
mod simulation;
pub(crate) mod spilled;
mod storage;
mod store;
mod writer;

pub use crate::output::delivery::progress::SeenMessages;
pub use crate::output::delivery::sink_outputs::SinkOutputs;
pub use crate::output::position::{TruncationError, position, truncate_to};
pub use chain::{ContentBlock, SharedContent};
pub use error::{CheckpointError, CheckpointFormatError, OutputLoss, StorageError};
pub use format::Checkpoint;
pub use loss_policy::LossPolicy;
#[cfg(test)]
pub(crate) use manifest::Manifest;
pub use manifest::{
    FilePosition, FileProgress, InputPosition, LivePosition, OutputPosition, PartsId, ReplicaLayout, SinkManifest,
    SortedPart, SourcePosition, StoredParts,
};
pub use output::StandardOutput;
pub(crate) use parts::PartWriter;
pub use parts::{InheritedParts, PartOutcome, PartSource, PartStorage, copy_with_parts};
pub use pauses::PauseSummary;
pub use position::merged_checksum;
pub use prepared::{InitialState, PreparedState};
pub use resume::StateFit;
pub use resume_point::ResumePoint;
pub use spilled::{SpilledSegments, self_contained};
pub use storage::{CheckpointStorage, StorageTask, StoredHook};
pub(crate) use store::output_mark;
pub use store::{folder_of, forget, has_checkpoints};

use crate::output::dead_letters::DeadFile;
use crate::support::clock::Clock;
use crate::support::error::PipelineError;
use crate::support::reporter::Reporter;
pub(crate) use chain::CheckpointChain;
use machine::{CheckpointAction, CheckpointInput, CheckpointJob, CheckpointMachine, CheckpointNotice};
use parking_lot::{Condvar, Mutex};
use prepared::ReadState;
use rarog_connectors::connector::SyncHook;
use rarog_dataflow::batch::Barrier;
use rarog_dataflow::run::SnapshotPause;
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_dataflow::state::spill::{SegmentSet, SegmentSource};
use rarog_plan::plan::Plan;
pub(crate) use resume::StatefulProgram;
use resume_point::resume;
use schedule::CheckpointSchedule;
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use storage::{FolderStorage, MemoryStorage};
use store::CheckpointStore;
use tokio::sync::oneshot;
pub(crate) use writer::CheckpointWriter;

/// The exit code with which [`CheckpointSettings::cut`] simulates a crash.
const CUT: i32 = 86;

/// Checkpoint settings for all pipelines of a run.
#[derive(Clone, Debug)]
pub struct CheckpointSettings {
    /// The folder that holds one subfolder per pipeline.
    pub dir: PathBuf,
    /// The time between two checkpoints.
    pub interval: Duration,
    /// Delete the stored checkpoints and start from the beginning.
    pub forget: bool,
    pub on_loss: LossPolicy,
    /// For tests: take a checkpoint after each chunk, and exit the process after the first one is stored.
    pub cut: bool,
}

impl CheckpointSettings {
    /// Returns the defaults of a live run.
    pub fn in_dir(dir: impl Into<PathBuf>) -> CheckpointSettings {
        let interval = Duration::from_secs(1);
        CheckpointSettings { dir: dir.into(), interval, forget: false, on_loss: LossPolicy::Refuse, cut: false }
    }
}

/// The checkpoints of one pipeline. Only [`Checkpoints::finish`] and [`Checkpoints::set_delivered`] block.
pub struct Checkpoints {
    /// No other lock is taken and no action is executed while this one is held.
    machine: Mutex<CheckpointMachine>,
    /// Signalled when [`CheckpointMachine::is_storing`] may have become false.
    settled: Condvar,
    writer: CheckpointWriter,
    storage: Arc<dyn CheckpointStorage>,
    reporter: Reporter,
    on_stored: OnceLock<OnStored>,
    on_output_lost: OnceLock<OnOutputLost>,
    /// Whether all inputs had ended before this run.
    had_ended: AtomicBool,
    /// The shared checkpoint after the end of all inputs.
    after_end: Mutex<Option<SharedContent>>,
    /// The incarnation of the pipeline. A run that deletes its checkpoints starts a new one.
    pub incarnation: u64,
}

/// The checkpoint after the last chunk.
#[derive(Clone, Debug)]
pub enum FinalCheckpoint {
    /// It exists only in this process.
    Kept(SharedContent),
    /// It is in the storage, under this chunk number.
    Stored(u64),
}

/// The host's contribution to a checkpoint, once the barrier's chunk is complete.
#[derive(Default)]
pub struct CompletedState {
    /// The serialized state of all operators.
    pub states: OperatorStates,
    /// How long the operators took to serialize it.
    pub pause: SnapshotPause,
    /// The lengths of the output files.
    pub outputs: Vec<OutputPosition>,
    /// Output files to sync before the checkpoint is stored.
    pub files: Vec<File>,
    /// Sync hooks of sinks that manage their own files.
    pub syncs: Vec<SyncHook>,
    /// The dead letters, already flushed, to sync before the checkpoint is stored.
    pub dead_letters: DeadFile,
    /// For each client of [`LivePosition::clients`], the messages that it has received.
    pub seen: Vec<SeenMessages>,
    /// The outputs that sinks have yet to deliver.
    pub sinks: Vec<SinkOutputs>,
    /// Set if `states` lacks the keys that members store by themselves.
    pub parts: Option<PartOutcome>,
}

/// Called with the chunk of each stored checkpoint, or with `None` when a barrier has ended without one and another may be
/// due. Calls never overlap.
pub type OnStored = Box<dyn Fn(Option<u64>) + Send + Sync>;

/// Called when outputs could not be synced to disk. No further checkpoint is stored after that.
pub type OnOutputLost = Box<dyn Fn(&PipelineError) + Send + Sync>;

impl Checkpoints {
    /// Opens the checkpoint folder of a pipeline. Also returns the point to resume from, if it has a checkpoint.
    pub fn open(
        settings: &CheckpointSettings,
        pipeline: &str,
        plan: &Arc<Plan>,
        output: Arc<StandardOutput>,
        reporter: &Reporter,
    ) -> Result<(Arc<Checkpoints>, Option<ResumePoint>), CheckpointError> {
        let store = CheckpointStore::open(&settings.dir, pipeline)?;
        let program = StatefulProgram::of(plan);
        let mut incarnation = 0;
        if settings.forget {
            store.clear()?;
            incarnation = Clock::System.wall().unsigned_abs();
        }
        let found = store.newest()?;
        for line in &found.damaged {
            reporter.report(&format!("{pipeline}: {line}; falling back to the previous one"));
        }
        let mut chain = CheckpointChain::of_log();
        let resumed = match found.checkpoint {
            None => {
                reporter.report(&format!(
                    "{pipeline}: no checkpoint in {}: starting without state",
                    store.folder().display()
                ));
                None
            }
            Some(mut checkpoint) => {
                // A chain can be extended only by the operators that wrote it.
                match found.chain {
                    Some(resumed) if checkpoint.manifest.program == program.id => chain = resumed,
                    _ => checkpoint.leave_chain(),
                }
                settings.on_loss.check(pipeline, program.fit(&checkpoint.manifest.operators).dropped)?;
                incarnation = checkpoint.manifest.incarnation;
                let fallback = found
                    .damaged
                    .first()
                    .map(|line| format!("{line}; input that was acknowledged since the previous one is missing"));
                if fallback.is_some() && matches!(checkpoint.manifest.input, InputPosition::Live(_)) {
                    reporter
                        .report(&format!("{pipeline}: warning: messages that were acknowledged after it are missing"));
                }
                Some(ResumePoint { fallback, ..resume(&program, checkpoint, pipeline, reporter)? })
            }
        };
        let writer = CheckpointWriter {
            program,
            pipeline: pipeline.into(),
            incarnation,
            output: Some(output),
            cut: settings.cut,
            clock: Clock::System,
        };
        let schedule = CheckpointSchedule::new((!settings.cut).then_some(settings.interval), Instant::now());
        let storage = Arc::new(FolderStorage::start(store)?);
        Ok((Checkpoints::new(Some(schedule), writer, storage, Some(chain), reporter), resumed))
    }

    /// Creates the checkpoints of a pipeline on a worker, which resumes from `state` if there is one.
    ///
    /// `shared` is the storage and the interval. Without it, checkpoints are taken only on request and kept in memory.
    pub fn of_cluster(
        pipeline: &str,
        incarnation: u64,
        plan: &Arc<Plan>,
        state: Option<InitialState>,
        shared: Option<(Arc<dyn CheckpointStorage>, Duration)>,
        reporter: &Reporter,
    ) -> Result<(Arc<Checkpoints>, Option<ResumePoint>), CheckpointError> {
        let program = StatefulProgram::of(plan);
        let (storage, interval) = shared.unzip();
        let storage = storage.unwrap_or_else(|| Arc::new(MemoryStorage::default()));
        let mut resumed = None;
        let mut chain = CheckpointChain::default();
        if let Some(state) = state {
            let read = state.read(plan, &program).map_err(|error| CheckpointError::concerning("its state", error))?;
            let ReadState { mut checkpoint, chain: resumed_chain, operators } = read;
            // A chain can be extended only by the operators that wrote it.
            if storage.is_shared() && checkpoint.manifest.program == program.id {
                chain = resumed_chain;
            } else {
                checkpoint.leave_chain();
            }
            let mut point = resume(&program, checkpoint, pipeline, reporter)?;
            if operators.is_some() {
                (point.start.operators, point.start.states) = (operators, Arc::default());
            }
            resumed = Some(point);
        }
        let writer = CheckpointWriter {
            program,
            pipeline: pipeline.into(),
            incarnation,
            output: None,
            cut: false,
            clock: storage.clock(),
        };
        let schedule = interval.map(|interval| {
            CheckpointSchedule::new(Some(interval), writer.clock.now()).with_min_interval(storage.min_interval())
        });
        let chain = storage.is_shared().then_some(chain);
        Ok((Checkpoints::new(schedule, writer, storage, chain, reporter), resumed))
    }

    fn new(
        schedule: Option<CheckpointSchedule>,
        writer: CheckpointWriter,
        storage: Arc<dyn CheckpointStorage>,
        chain: Option<CheckpointChain>,
        reporter: &Reporter,
    ) -> Arc<Checkpoints> {
        let machine = CheckpointMachine::new(&writer.pipeline, schedule, chain);
        Arc::new(Checkpoints {
            machine: Mutex::new(machine),
            settled: Condvar::new(),
            incarnation: writer.incarnation,
            writer,
            storage,
            reporter: reporter.clone(),
            on_stored: OnceLock::new(),
            on_output_lost: OnceLock::new(),
            had_ended: AtomicBool::new(false),
            after_end: Mutex::default(),
        })
    }

    /// Sets the callback for stored checkpoints. It can be set once.
    pub fn on_stored(&self, callback: OnStored) {
        let is_first = self.on_stored.set(callback).is_ok();
        debug_assert!(is_first, "the callback is set once");
    }

    /// Sets the callback for lost output, which must end the run. It can be set once.
    pub fn on_output_lost(&self, callback: OnOutputLost) {
        let is_first = self.on_output_lost.set(callback).is_ok();
        debug_assert!(is_first, "the callback is set once");
    }

    /// Requests a checkpoint after the last chunk, even if there are no periodic ones.
    pub fn request_final(&self) {
        self.apply(CheckpointInput::RequestFinal);
    }

    /// Notes that the run only delivers the outputs of a checkpoint from after the end of all inputs. Only a placement
    /// stores that state again, for its successor.
    pub fn resume_after_end(&self) {
        self.had_ended.store(true, Ordering::Relaxed);
        if !self.is_shared() {
            self.apply(CheckpointInput::Close);
        }
    }

    /// Returns whether other workers can resume from them.
    pub fn is_shared(&self) -> bool {
        self.storage.is_shared()
    }

    /// Returns a copy of the checkpoint after the end of all inputs. Its operators are empty, as they never run again.
    pub fn copy_after_end(&self) -> Option<SharedContent> {
        let content = self.after_end.lock().clone()?;
        let mut head = chain::open(&content)?.ok()?.into_head();
        for state in &mut head.states {
            state.spilled = Default::default();
        }
        Some(head.into_content())
    }

    /// Requests a copy of the state after the next chunk. The channel closes if the pipeline ends first.
    pub fn request(&self) -> oneshot::Receiver<SharedContent> {
        let (sender, receiver) = oneshot::channel();
        self.apply(CheckpointInput::RequestCopy(sender));
        receiver
    }

    /// Stores the whole state if the chain `is_lost`, or cannot be extended, as a worker's storage only refuses for that
    /// reason. Returns `true` once that is done, and the pipeline should restart.
    pub fn repair_chain(&self, is_lost: bool) -> bool {
        let has_failed = self.machine.lock().has_failed();
        if self.is_shared() && (is_lost || has_failed) {
            self.apply(CheckpointInput::Rewrite);
        }
        self.machine.lock().chain_health() == machine::ChainHealth::Rewritten
    }

    /// Requests a checkpoint as soon as possible, even without new input.
    pub fn demand(&self) {
        self.apply(CheckpointInput::Demand);
    }

    /// Notes that the pending outputs have changed. `is_awaited`: some are sent only after the next checkpoint is stored.
    pub fn outputs_changed(&self, is_awaited: bool) {
        self.apply(CheckpointInput::OutputsChanged { is_awaited });
    }

    /// Notes that a source waits for acknowledgements, so the next checkpoint does not wait for the interval.
    pub fn hurry(&self) {
        self.apply(CheckpointInput::Hurry);
    }

    /// Counts the records of the next chunk. Many records bring an incremental checkpoint forward, to keep its pause short.
    pub fn count(&self, records: usize) {
        self.apply(CheckpointInput::Records(records));
    }

    /// Begins a checkpoint after `chunk` and returns the kind of its barrier. `is_last`: no chunk follows.
    pub fn begin(&self, chunk: u64, is_last: bool) -> Barrier {
        let mut machine = self.machine.lock();
        let barrier = machine.barrier(is_last);
        let actions = machine.step(CheckpointInput::Barrier { chunk, is_last }, self.writer.clock.now());
        debug_assert!(actions.is_empty(), "a barrier causes no action");
        // A log needs every link, and partial ones are not stored.
        if barrier == Barrier::Changes && !self.is_shared() { Barrier::AllChanges } else { barrier }
    }

    /// Records the input position after a chunk with a barrier. Must be called before the chunk is complete.
    pub fn set_input_position(&self, chunk: u64, input: InputPosition) {
        self.apply(CheckpointInput::Position { chunk, input });
    }

    /// Stores a checkpoint in the background. Call it when the chunk is complete and every output up to it is confirmed,
    /// written, or part of `completed`.
    pub fn store(self: &Arc<Checkpoints>, chunk: u64, completed: CompletedState) {
        let mut next = self.next_job(CheckpointInput::Completed { chunk, state: Box::new(completed) });
        while let Some(job) = next {
            let this = self.clone();
            let chunk = job.chunk;
            let Err(error) = self.storage.spawn(Box::new(move || this.write_all(job))) else { return };
            // The chain is gone with the task; see `CheckpointStorage::spawn`.
            self.apply(CheckpointInput::Encoded { chunk, chain: CheckpointChain::default(), result: Err(error) });
            next = self.next_job(CheckpointInput::WriterIdle);
        }
    }

    /// Waits until every completed checkpoint has its result, and returns the error if the last one was not stored.
    /// The deadline applies to remote storage only.
    pub fn finish(&self, deadline: Option<Instant>) -> Result<(), PipelineError> {
        self.storage.join().map_err(|error| PipelineError::Failed(error.to_string()))?;
        self.apply(CheckpointInput::Ended);
        let deadline = if self.is_shared() { deadline } else { None };
        let mut machine = self.machine.lock();
        while machine.is_storing() {
            match deadline {
                Some(deadline) if Instant::now() >= deadline => {
                    return Err(PipelineError::Failed("its final checkpoint was not stored in time".into()));
                }
                Some(deadline) => _ = self.settled.wait_until(&mut machine, deadline),
                None => self.settled.wait(&mut machine),
            }
        }
        let failure = machine.failure().cloned();
        drop(machine);
        self.apply(CheckpointInput::Finished);
        failure.map_or(Ok(()), Err)
    }

    /// Records that all outputs of the last checkpoint are delivered, so that the next run does not redeliver them.
    pub fn set_delivered(&self) -> Result<(), CheckpointError> {
        self.storage.mark_delivered()
    }
}

/// Queries.
impl Checkpoints {
    /// Whether the next chunk should have a barrier.
    pub fn is_due(&self) -> bool {
        self.due_in() == Some(Duration::ZERO)
    }

    /// The time until the next barrier is due; `None` while a checkpoint is in progress or none is planned.
    pub fn due_in(&self) -> Option<Duration> {
        self.machine.lock().due_in(self.writer.clock.now())
    }

    /// Whether there are no periodic checkpoints, only requested ones.
    pub fn is_on_demand(&self) -> bool {
        self.machine.lock().is_on_demand()
    }

    /// Whether the last chunk should have a barrier.
    pub fn is_wanted_at_end(&self) -> bool {
        self.machine.lock().is_wanted_at_end()
    }

    /// Whether a checkpoint is wanted even if no input has arrived since the last one.
    pub fn is_wanted_without_input(&self) -> bool {
        self.machine.lock().is_wanted_without_input()
    }

    /// Whether a checkpoint is wanted as soon as possible, even if no input has arrived since the last one.
    pub fn is_demanded(&self) -> bool {
        self.machine.lock().is_demanded()
    }

    /// Whether a checkpoint is being stored.
    pub fn is_storing(&self) -> bool {
        self.machine.lock().is_storing()
    }

    /// Whether this run has stored a checkpoint.
    pub fn has_stored(&self) -> bool {
        self.machine.lock().stored_at().is_some()
    }

    /// Whether this run has stored a checkpoint that covers a chunk.
    pub fn covers(&self, chunk: u64) -> bool {
        self.machine.lock().stored_chunk() >= Some(chunk)
    }

    /// When a checkpoint was last stored, and its size in bytes.
    pub fn last_stored(&self) -> Option<(SystemTime, u64)> {
        let machine = self.machine.lock();
        Some((machine.stored_at()?, machine.size()))
    }

    /// The checkpoint after the last chunk, once it is stored.
    pub fn last(&self) -> Option<FinalCheckpoint> {
        self.machine.lock().final_checkpoint().cloned()
    }

    /// The bytes that a run reads to resume from the newest checkpoint, including blocks shared with earlier ones.
    pub fn bytes(&self) -> u64 {
        self.machine.lock().size()
    }

    /// How long the pipeline has paused to serialize its state.
    pub fn pauses(&self) -> PauseSummary {
        self.machine.lock().pauses()
    }

    /// How long a checkpoint has been waiting for remote storage without any being stored.
    pub fn overdue(&self) -> Duration {
        if self.is_shared() { self.machine.lock().overdue(self.writer.clock.now()) } else { Duration::ZERO }
    }

    /// Returns where the spilled segments of stored checkpoints can be read.
    pub fn segments(&self) -> Option<Arc<dyn SegmentSource>> {
        self.storage.segments()
    }

    /// Returns a hint for the user about the storage's requirements.
    pub fn needs(&self) -> String {
        self.storage.needs()
    }
}

/// The execution of actions.
impl Checkpoints {
    fn step(&self, input: CheckpointInput) -> Vec<CheckpointAction> {
        self.machine.lock().step(input, self.writer.clock.now())
    }

    /// Applies an input that causes neither `Encode` nor `Put`.
    fn apply(&self, input: CheckpointInput) {
        for action in self.step(input) {
            self.execute(action);
        }
    }

    /// Applies an input that causes at most one action, `Encode`.
    fn next_job(&self, input: CheckpointInput) -> Option<Box<CheckpointJob>> {
        self.step(input).pop().map(|action| match action {
            CheckpointAction::Encode(job) => job,
            _ => unreachable!("`Completed` and `WriterIdle` cause only `Encode`"),
        })
    }

    /// Writes this checkpoint and all that become ready meanwhile. Runs on a thread of the storage.
    fn write_all(self: &Arc<Checkpoints>, first: Box<CheckpointJob>) {
        let mut next = Some(first);
        while let Some(mut job) = next {
            if let InputPosition::Live(position) = &mut job.input {
                position.ended |= self.had_ended.load(Ordering::Relaxed);
            }
            let has_ended = job.input.has_ended();
            let segments = spilled::segments_of(job.state.states.values());
            for action in self.step(self.writer.encode(*job)) {
                match action {
                    CheckpointAction::Put { chunk, content } => {
                        if has_ended && self.is_shared() {
                            *self.after_end.lock() = Some(content.clone());
                        }
                        self.put(chunk, content, segments.clone(), self.writer.cut && !has_ended);
                    }
                    action => self.execute(action),
                }
            }
            next = self.next_job(CheckpointInput::WriterIdle);
        }
    }

    fn put(self: &Arc<Checkpoints>, chunk: u64, content: SharedContent, segments: SegmentSet, exits: bool) {
        let this = self.clone();
        let done = move |result: Result<(), StorageError>| {
            if exits && result.is_ok() {
                std::process::exit(CUT);
            }
            if matches!(result, Err(StorageError::BrokenChain)) {
                this.apply(CheckpointInput::Rewrite);
            }
            if result.is_ok()
                && !segments.is_empty()
                && let Some(source) = this.segments()
            {
                for segment in segments.iter() {
                    segment.set_source(&source);
                }
            }
            this.apply(CheckpointInput::PutEnded { chunk, result, at: SystemTime::now() });
        };
        self.storage.put(chunk, content, Box::new(done));
    }

    fn execute(&self, action: CheckpointAction) {
        match action {
            CheckpointAction::Report(line) => self.reporter.report(&line),
            CheckpointAction::Answer { requests, copy } => {
                let Some(copy) = copy else { return };
                // The requester may be gone.
                for request in requests {
                    _ = request.send(copy.clone());
                }
            }
            CheckpointAction::Notify(notice) => {
                match notice {
                    CheckpointNotice::Stored(chunk) => {
                        if let Some(call) = self.on_stored.get() {
                            call(Some(chunk));
                        }
                    }
                    CheckpointNotice::NotStored => {
                        if let Some(call) = self.on_stored.get() {
                            call(None);
                        }
                    }
                    CheckpointNotice::OutputLost(error) => {
                        if let Some(call) = self.on_output_lost.get() {
                            call(&error);
                        }
                    }
                }
                self.apply(CheckpointInput::Notified);
                self.settled.notify_all();
            }
            CheckpointAction::Encode(_) | CheckpointAction::Put { .. } => unreachable!("the writer executes these"),
        }
    }
}

/// Converts a stored checkpoint without parts into a copy.
pub fn copy_of(content: &SharedContent) -> Result<SharedContent, CheckpointFormatError> {
    let Some(opened) = chain::open(content) else { return Ok(content.clone()) };
    Ok(opened?.merge()?.0.into_content())
}

/// Whether a checkpoint holds outputs that are yet to be delivered.
pub fn has_outputs(checkpoint: &SharedContent) -> bool {
    let manifest = match chain::open(checkpoint) {
        Some(opened) => opened.map(|opened| opened.into_head().manifest),
        None => Checkpoint::read_plain(&checkpoint.rest).map(|checkpoint| checkpoint.manifest),
    };
    manifest.is_ok_and(|manifest| !manifest.sinks.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::state::snapshot::OperatorState;
    use rarog_testkit::assert_fails;
    use tokio::sync::oneshot::error::TryRecvError;

    /// Queues tasks for the test to run in reverse, and records the chunks that it stores.
    #[derive(Default)]
    struct ReorderingStorage {
        work: Mutex<Vec<StorageTask>>,
        put: Mutex<Vec<u64>>,
    }

    impl CheckpointStorage for ReorderingStorage {
        fn is_shared(&self) -> bool {
            true
        }

        fn put(&self, chunk: u64, _: SharedContent, stored: StoredHook) {
            self.put.lock().push(chunk);
            stored(Ok(()));
        }

        fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
            self.work.lock().push(task);
            Ok(())
        }

        fn needs(&self) -> String {
            String::new()
        }
    }

    #[test]
    fn stores_in_chunk_order() {
        let shared = Arc::new(ReorderingStorage::default());
        let target = (shared.clone() as _, Duration::ZERO);
        let reporter = Reporter::new(|_| {});
        let begun = Checkpoints::of_cluster("p", 0, &Arc::default(), None, Some(target), &reporter);
        let checkpoints = begun.expect("there is nothing to resume").0;
        for (chunk, is_last, kind) in [(5, false, Barrier::Changes), (9, true, Barrier::AllChanges)] {
            assert_eq!(checkpoints.begin(chunk, is_last), kind);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
        }
        for chunk in [9, 5] {
            checkpoints.store(chunk, CompletedState::default());
        }
        while let Some(work) = shared.work.lock().pop() {
            work();
        }
        assert_eq!(*shared.put.lock(), [5, 9]);
        assert!(matches!(checkpoints.last(), Some(FinalCheckpoint::Stored(9))) && !checkpoints.is_storing());
    }

    #[test]
    fn partial_state_is_not_stored() {
        let compiled = rarog_lang::compile::compile("stream S = A .limit(3) .emit(v: v)", &Default::default());
        let plan = Arc::new(compiled.plan.expect("it has no errors"));
        let limit = plan.nodes.iter().position(|node| node.op.has_state()).expect("a limit counts") as u32;
        let shared = Arc::new(ReorderingStorage::default());
        let target = (shared.clone() as _, Duration::from_hours(1));
        let begun = Checkpoints::of_cluster("p", 0, &plan, None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to resume").0;
        for (chunk, is_partial) in [(5, true), (6, false)] {
            assert_eq!(checkpoints.begin(chunk, false), Barrier::Changes);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
            let state = OperatorState { since: Some(5), is_partial, ..OperatorState::default() };
            checkpoints.store(chunk, CompletedState { states: [(limit, state)].into(), ..CompletedState::default() });
            let work = std::mem::take(&mut *shared.work.lock());
            for work in work {
                work();
            }
            assert_eq!(checkpoints.is_due(), is_partial, "the remainder is due immediately");
        }
        assert_eq!(*shared.put.lock(), [6]);
    }

    #[test]
    fn finish_closes_copy_requests() {
        let target = (Arc::new(ReorderingStorage::default()) as _, Duration::ZERO);
        let begun = Checkpoints::of_cluster("p", 0, &Arc::default(), None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to resume").0;
        let mut before = checkpoints.request();
        assert_eq!(before.try_recv(), Err(TryRecvError::Empty));
        checkpoints.finish(None).expect("nothing has failed");
        assert_eq!(before.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(checkpoints.request().try_recv(), Err(TryRecvError::Closed));
    }

    #[test]
    fn pending_copy_is_not_stored_at_finish() {
        let shared = Arc::new(ReorderingStorage::default());
        let target = (shared.clone() as _, Duration::ZERO);
        let begun = Checkpoints::of_cluster("p", 0, &Arc::default(), None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to resume").0;
        let mut copy = checkpoints.request();
        for (chunk, is_last, kind) in [(5, false, Barrier::Whole), (9, true, Barrier::AllChanges)] {
            assert_eq!(checkpoints.begin(chunk, is_last), kind);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
            checkpoints.store(chunk, CompletedState::default());
        }
        assert_fails(checkpoints.finish(Some(Instant::now())), "was not stored in time");
        while let Some(work) = shared.work.lock().pop() {
            work();
        }
        assert_eq!(*shared.put.lock(), [9]);
        assert!(copy.try_recv().is_ok());
    }

    #[test]
    fn callbacks_are_reentrant() {
        let begun = Checkpoints::of_cluster("p", 0, &Arc::default(), None, None, &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to resume").0;
        let weak = Arc::downgrade(&checkpoints);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let of_callback = seen.clone();
        checkpoints.on_stored(Box::new(move |chunk| {
            let checkpoints = weak.upgrade().expect("the test holds them");
            checkpoints.outputs_changed(false);
            of_callback.lock().push((chunk, checkpoints.is_storing()));
        }));
        checkpoints.begin(3, true);
        checkpoints.set_input_position(3, InputPosition::Live(LivePosition::default()));
        checkpoints.store(3, CompletedState::default());
        checkpoints.finish(None).expect("nothing has failed");
        assert_eq!(*seen.lock(), [(Some(3), true)]);
        let Some(FinalCheckpoint::Kept(copy)) = checkpoints.last() else { panic!("it is kept in memory") };
        assert_eq!(Checkpoint::of_content(&copy).expect("valid checkpoint").manifest.chunk, 3);
    }

    #[test]
    fn sync_failure_stops_checkpoints() {
        let shared = Arc::new(ReorderingStorage::default());
        let target = (shared.clone() as _, Duration::ZERO);
        let begun = Checkpoints::of_cluster("p", 0, &Arc::default(), None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to resume").0;
        let losses = Arc::new(Mutex::new(0));
        let of_callback = losses.clone();
        checkpoints.on_output_lost(Box::new(move |_| *of_callback.lock() += 1));
        // A pipe cannot be synced.
        let pipe = File::from(std::os::fd::OwnedFd::from(std::io::pipe().expect("there are descriptors").1));
        for (chunk, files) in [(5, vec![pipe]), (9, vec![])] {
            checkpoints.begin(chunk, chunk == 9);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
            checkpoints.store(chunk, CompletedState { files, ..CompletedState::default() });
        }
        assert_eq!(*losses.lock(), 0, "the calling thread syncs nothing");
        let work = std::mem::take(&mut *shared.work.lock());
        for work in work {
            work();
        }
        assert_eq!((*losses.lock(), shared.put.lock().len()), (1, 0));
        assert!(matches!(checkpoints.finish(None), Err(PipelineError::Unusable(_))));
    }

    #[test]
    fn rejects_impossible_chunk_number() {
        let stored = include_bytes!("../../../tests/stored/cluster/load.checkpoint");
        let resumed = |chunk: u64| {
            let mut checkpoint = Checkpoint::read(stored).expect("valid checkpoint");
            (checkpoint.manifest.chunk, checkpoint.manifest.written) = (chunk, i64::MIN);
            let state = InitialState::of(checkpoint.bytes());
            Checkpoints::of_cluster("p", 0, &Arc::default(), Some(state), None, &Reporter::new(|_| {}))
        };
        let start = resumed(7).expect("valid checkpoint").1.expect("has a resume point").start;
        assert_eq!(start.chunk, 8);
        let refused = resumed(u64::MAX).err().expect("the chunk number overflows").to_string();
        assert!(refused.contains("impossible chunk number 18446744073709551615"), "{refused}");
    }

    #[test]
    fn confirmation_while_disconnected_triggers_checkpoint() {
        for is_connected in [false, true] {
            let storage: Arc<dyn CheckpointStorage> = Arc::new(MemoryStorage::default());
            let hourly = Some((storage, Duration::from_hours(1)));
            let opened = Checkpoints::of_cluster("p", 0, &Arc::default(), None, hourly, &Reporter::new(|_| {}));
            let checkpoints = opened.expect("there is nothing to restore").0;
            let of_outbox = checkpoints.clone();
            let on_change = Arc::new(move |is_awaited| of_outbox.outputs_changed(is_awaited));
            let outbox = crate::output::delivery::outbox::Outbox::new(
                crate::output::delivery::outbox::OutboxUse::Holds,
                SinkOutputs::default(),
                on_change,
            );
            outbox.connected(is_connected);
            assert!(!checkpoints.is_due());
            outbox.confirmed(vec![0]);
            assert_eq!(checkpoints.is_due(), !is_connected);
            outbox.connected(false);
            assert!(checkpoints.is_due());
        }
    }
}
