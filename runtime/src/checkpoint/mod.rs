//! Checkpoints of a run. A checkpoint has the states of all operators, the position of the input and the lengths of the
//! outputs after one chunk.
//!
//! ```text
//!  intake ──barrier, position──┐
//!  engine ──states─────────────┼──► writer ──┬──► DIR/NAME/….checkpoint ──┬──► what waits for it
//!  host ────length of outputs──┘             └──► other processes ────────┘
//! ```
//! A pipeline that has no place for its checkpoints keeps one in memory. It is made after the last chunk when the pipeline
//! moves, and after the next chunk when somebody asks for a copy.
//!
//! Invariants: a checkpoint is stored only when every output that its records caused is confirmed or written, or is in it.
//! Acknowledgements that wait for a checkpoint are sent only when it is stored.

mod chain;
mod format;
mod manifest;
mod output;
mod pauses;
mod position;
mod prepared;
mod record_limit;
mod redistribution;
mod resume;
mod resume_point;
mod schedule;
mod sink_outputs;
mod store;
mod target;
mod writer;

pub use chain::{ContentBlock, SharedContent};
pub use format::Checkpoint;
pub use manifest::{FilePosition, InputPosition, LivePosition, OutputPosition, SinkManifest, SourcePosition};
pub use output::{StandardOutput, cut_back, position};
pub use pauses::PauseSummary;
pub use prepared::{InitialState, PreparedState};
pub use redistribution::{NewReplica, RedistributedState, redistribute};
pub use resume::StateFit;
pub use resume_point::ResumePoint;
pub use sink_outputs::SinkOutputs;
pub use target::{SharedCheckpoints, StoredHook};

use crate::error::PipelineError;
use crate::files;
use crate::reporter::Reporter;
use chain::CheckpointChain;
use pauses::CheckpointPauses;
use prepared::ReadState;
use rarog_dataflow::batch::Barrier;
use rarog_dataflow::rt::SnapshotPause;
use rarog_dataflow::snapshot::OperatorStates;
use rarog_lang::plan::Plan;
use record_limit::RecordLimit;
pub(crate) use resume::StatefulProgram;
use resume_point::resume;
use schedule::{CheckpointDemand, CheckpointSchedule};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use store::CheckpointStore;
use target::CheckpointTarget;
use tokio::sync::oneshot;
use writer::{CheckpointJob, CheckpointWriter};

/// Exit code of a process that ends behind its first checkpoint, as if it had been killed; for tests.
const CUT: i32 = 86;

/// Settings for the checkpoints of all pipelines of a run.
#[derive(Clone, Debug)]
pub struct CheckpointSettings {
    /// The folder with the checkpoints of all pipelines.
    pub dir: PathBuf,
    /// Time between two checkpoints.
    pub interval: Duration,
    /// Remove the stored checkpoints and start from the beginning.
    pub forget: bool,
    /// For tests: make a checkpoint after each chunk, and end the process after the first one.
    pub cut: bool,
}

/// The checkpoints of one pipeline.
pub struct Checkpoints {
    pace: Mutex<CheckpointSchedule>,
    /// Positions of the input after chunks with a barrier, by number of the chunk.
    inputs: Mutex<BTreeMap<u64, InputPosition>>,
    writer: CheckpointWriter,
    target: CheckpointTarget,
    reporter: Reporter,
    /// The thread that writes, once there is something to write. Shared checkpoints need none.
    thread: Mutex<Option<WriterThread>>,
    /// Checkpoints that are being stored.
    under_way: Mutex<usize>,
    stored_one: Condvar,
    /// No periodic checkpoints, only those that somebody asks for.
    at_end: bool,
    asked: AtomicBool,
    /// The one behind the last chunk, once it is stored.
    last: Mutex<Option<FinalCheckpoint>>,
    /// What the next one adds to, if others find them.
    chain: Mutex<CheckpointChain>,
    /// Bytes of all that the last one has, also of what it shares with earlier ones.
    bytes: AtomicU64,
    /// Barriers whose checkpoints are not put together so far, in order.
    barriers: Mutex<VecDeque<u64>>,
    /// What is known of some of them.
    jobs: Mutex<BTreeMap<u64, CheckpointJob>>,
    /// Records since the last barrier.
    records: RecordLimit,
    pauses: Mutex<CheckpointPauses>,
    /// Number of the last chunk, once it is cut.
    end: Mutex<Option<u64>>,
    demand: Mutex<CheckpointRequest>,
    /// Somebody waits for acknowledgements.
    is_urgent: AtomicBool,
    /// The last one could not be stored: another one is due, though nothing has come since.
    is_missing: AtomicBool,
    /// The next one says something else of outputs: it is due, though nothing has come since.
    have_outputs_changed: AtomicBool,
    /// Some outputs are sent only when the next one is stored.
    do_outputs_wait: AtomicBool,
    /// There are no further ones.
    is_closed: AtomicBool,
    /// Results could not be brought to the disk: nothing is stored any more.
    has_lost_output: AtomicBool,
    /// Why the last one could not be stored.
    failure: Mutex<Option<PipelineError>>,
    /// When the last one was stored.
    stored: Mutex<Option<SystemTime>>,
    /// Since when one is ready to be stored, and none was.
    uncovered: Mutex<Option<Instant>>,
    on_stored: Mutex<Option<OnStored>>,
    on_output_lost: Mutex<Option<OnOutputLost>>,
    /// The incarnation of the pipeline. A run that forgets its checkpoints begins another one.
    pub incarnation: u64,
}

/// The checkpoint behind the last chunk.
#[derive(Clone, Debug)]
pub enum FinalCheckpoint {
    /// Its bytes: nobody else has them.
    Kept(Arc<[u8]>),
    /// It is stored for whoever goes on; it stands behind this chunk.
    Stored(u64),
}

struct WriterThread {
    jobs: Sender<CheckpointJob>,
    thread: JoinHandle<()>,
}

/// Callers that wait for a checkpoint of a pipeline that keeps running.
#[derive(Default)]
struct CheckpointRequest {
    /// Those whose chunk is not cut yet.
    asked: Vec<oneshot::Sender<Arc<[u8]>>>,
    /// Those whose chunk is cut, by its number.
    begun: BTreeMap<u64, Vec<oneshot::Sender<Arc<[u8]>>>>,
    /// There will be none: nobody has to wait.
    is_over: bool,
}

/// What is known of a chunk with a barrier once it is complete.
#[derive(Default)]
pub struct CompletedState {
    /// The states of all operators.
    pub states: OperatorStates,
    /// How long the operators took to write them down.
    pub pause: SnapshotPause,
    /// By source of a live run, the records up to here.
    pub records: Vec<u64>,
    /// How long outputs are that are files.
    pub outputs: Vec<OutputPosition>,
    /// Outputs that may not be on the disk.
    pub files: Vec<File>,
    /// For each client of [`LivePosition::clients`] what it has taken in.
    pub seen: Vec<SeenMessages>,
    /// What sinks are still to deliver.
    pub sinks: Vec<SinkOutputs>,
}

/// The state with which a source recognises redelivered messages.
pub type SeenMessages = rarog_connectors::message::ResumeState;

/// Told that a checkpoint is stored, by its chunk, or that another one may be due: `None`.
pub type OnStored = Box<dyn Fn(Option<u64>) + Send + Sync>;

/// Told that no further checkpoint can be stored, because results are not on the disk.
pub type OnOutputLost = Box<dyn Fn(&PipelineError) + Send + Sync>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Checkpoints {
    /// Opens the checkpoints of a pipeline, and says what the run goes on from.
    pub fn open(
        settings: &CheckpointSettings,
        pipeline: &str,
        plan: &Plan,
        output: Arc<StandardOutput>,
        reporter: &Reporter,
    ) -> Result<(Arc<Checkpoints>, Option<ResumePoint>), String> {
        let store = CheckpointStore::open(&settings.dir, pipeline)?;
        let program = StatefulProgram::of(plan);
        let mut incarnation = 0;
        if settings.forget {
            store.clear()?;
            incarnation = wall_clock().unsigned_abs();
        }
        let found = store.newest()?;
        found
            .damaged
            .iter()
            .for_each(|line| reporter.report(&format!("{pipeline}: {line}; going back to the one before")));
        let resumed = match found.checkpoint {
            None => {
                reporter.report(&format!("{pipeline}: no checkpoint in {}: begins anew", store.folder().display()));
                None
            }
            Some(checkpoint) => {
                incarnation = checkpoint.manifest.incarnation;
                Some(resume(&program, checkpoint, pipeline, reporter)?)
            }
        };
        let writer = CheckpointWriter {
            program,
            pipeline: pipeline.into(),
            incarnation,
            output: Some(output),
            cut: settings.cut,
        };
        let interval = (!settings.cut).then_some(settings.interval);
        let schedule = CheckpointSchedule::new(interval, Instant::now());
        let checkpoints = Checkpoints::new(Some(schedule), writer, CheckpointTarget::Folder(Arc::new(store)), reporter);
        checkpoints.begin_to_write()?;
        Ok((checkpoints, resumed))
    }

    /// Checkpoints that other processes find, one every `interval`; without `shared` they are in memory, and made only when
    /// somebody asks for them. `state` is one from which the pipeline continues.
    pub fn of_cluster(
        (pipeline, incarnation): (&str, u64),
        plan: &Plan,
        state: Option<InitialState>,
        shared: Option<(Arc<dyn SharedCheckpoints>, Duration)>,
        reporter: &Reporter,
    ) -> Result<(Arc<Checkpoints>, Option<ResumePoint>), String> {
        let program = StatefulProgram::of(plan);
        let (mut resumed, mut chain) = (None, CheckpointChain::default());
        if let Some(state) = state {
            let read = state.read(plan, &program).map_err(|reason| format!("its state: {reason}"))?;
            let ReadState { mut checkpoint, chain: goes_on, operators } = read;
            // Changes go on only from what the same operators have written.
            if shared.is_some() && checkpoint.manifest.program == program.id {
                chain = goes_on;
            } else {
                checkpoint.states.iter_mut().for_each(|state| state.since = None);
            }
            let mut point = resume(&program, checkpoint, pipeline, reporter)?;
            if operators.is_some() {
                (point.start.operators, point.start.states) = (operators, Arc::default());
            }
            resumed = Some(point);
        }
        let writer = CheckpointWriter { program, pipeline: pipeline.into(), incarnation, output: None, cut: false };
        let (schedule, target) = match shared {
            None => (None, CheckpointTarget::Memory),
            Some((shared, interval)) => {
                (Some(CheckpointSchedule::new(Some(interval), Instant::now())), CheckpointTarget::Shared(shared))
            }
        };
        let checkpoints = Checkpoints::new(schedule, writer, target, reporter);
        checkpoints.bytes.store(chain.bytes(), Ordering::Relaxed);
        *lock(&checkpoints.chain) = chain;
        Ok((checkpoints, resumed))
    }

    /// Without `schedule` there are no periodic checkpoints.
    fn new(
        schedule: Option<CheckpointSchedule>,
        writer: CheckpointWriter,
        target: CheckpointTarget,
        reporter: &Reporter,
    ) -> Arc<Checkpoints> {
        let (at_end, incarnation) = (schedule.is_none(), writer.incarnation);
        Arc::new(Checkpoints {
            pace: Mutex::new(schedule.unwrap_or_else(|| CheckpointSchedule::new(None, Instant::now()))),
            inputs: Mutex::default(),
            writer,
            target,
            reporter: reporter.clone(),
            thread: Mutex::default(),
            under_way: Mutex::new(0),
            stored_one: Condvar::new(),
            at_end,
            asked: AtomicBool::new(false),
            last: Mutex::default(),
            chain: Mutex::default(),
            bytes: AtomicU64::new(0),
            barriers: Mutex::default(),
            jobs: Mutex::default(),
            records: RecordLimit::default(),
            pauses: Mutex::default(),
            end: Mutex::default(),
            demand: Mutex::default(),
            is_urgent: AtomicBool::new(false),
            is_missing: AtomicBool::new(false),
            have_outputs_changed: AtomicBool::new(false),
            do_outputs_wait: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            has_lost_output: AtomicBool::new(false),
            failure: Mutex::default(),
            stored: Mutex::default(),
            uncovered: Mutex::default(),
            on_stored: Mutex::default(),
            on_output_lost: Mutex::default(),
            incarnation,
        })
    }

    /// Starts the thread that writes, if it was not started before.
    fn begin_to_write(self: &Arc<Checkpoints>) -> Result<Sender<CheckpointJob>, String> {
        let mut writer = lock(&self.thread);
        if let Some(WriterThread { jobs, .. }) = &*writer {
            return Ok(jobs.clone());
        }
        let (jobs, queue) = channel();
        let of_thread = Arc::downgrade(self);
        let run = move || write_all(&queue, &of_thread);
        let thread = thread::Builder::new().name("checkpoint".into()).spawn(run);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        *writer = Some(WriterThread { jobs: jobs.clone(), thread });
        Ok(jobs)
    }

    /// For how long the pipeline has stood still for them.
    pub fn pauses(&self) -> PauseSummary {
        lock(&self.pauses).summary()
    }

    /// How much somebody reads who goes on from the last one that others find.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Is there one behind the last chunk alone?
    pub fn is_at_end(&self) -> bool {
        self.at_end
    }

    /// Asks for one behind the last chunk.
    pub fn request_final(&self) {
        self.asked.store(true, Ordering::Release);
    }

    /// Shall the last chunk have a barrier?
    pub fn is_wanted_at_end(&self) -> bool {
        !self.is_closed.load(Ordering::Acquire) && (!self.at_end || self.asked.load(Ordering::Acquire))
    }

    /// Makes no further ones: the run only delivers what the last one has.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// The one behind the last chunk that was asked for, once it is stored.
    pub fn last(&self) -> Option<FinalCheckpoint> {
        lock(&self.last).clone()
    }

    /// Asks for a checkpoint after the next chunk while the pipeline keeps running. Nothing is received if it has ended before.
    pub fn request(&self) -> oneshot::Receiver<Arc<[u8]>> {
        let (sender, receiver) = oneshot::channel();
        let mut demand = lock(&self.demand);
        if !demand.is_over {
            demand.asked.push(sender);
        }
        receiver
    }

    /// One is wanted as soon as possible, also if nothing comes in.
    pub fn miss(&self) {
        self.is_missing.store(true, Ordering::Release);
    }

    /// The next checkpoint says something else of outputs. `is_awaited`: some of them are sent only when it is stored.
    pub fn outputs_changed(&self, is_awaited: bool) {
        self.have_outputs_changed.store(true, Ordering::Release);
        self.do_outputs_wait.fetch_or(is_awaited, Ordering::AcqRel);
    }

    /// Has nothing come in since the last checkpoint, and is another one wanted all the same?
    pub fn is_wanted_without_input(&self) -> bool {
        self.have_outputs_changed.load(Ordering::Acquire) || self.is_demanded()
    }

    /// Is a checkpoint wanted also if nothing has come since the last one, and as soon as possible?
    pub fn is_demanded(&self) -> bool {
        self.is_missing.load(Ordering::Acquire) || !lock(&self.demand).asked.is_empty()
    }

    /// Shall the next chunk have a barrier?
    pub fn is_due(&self) -> bool {
        self.due_in() == Some(Duration::ZERO)
    }

    /// Somebody waits until what came in just now is acknowledged: the next checkpoint is due as soon as the one before is stored.
    pub fn hurry(&self) {
        self.is_urgent.store(true, Ordering::Release);
    }

    /// So many records come in with the next chunk. The more have, the longer it takes to write down what they have changed: a
    /// checkpoint does not wait for that.
    pub fn count(&self, records: usize) {
        if matches!(self.target, CheckpointTarget::Shared(_)) && self.records.add(records) {
            self.hurry();
        }
    }

    /// A chunk with a barrier is cut, which is to be of this kind. `last`: no other one follows.
    pub fn begin(&self, chunk: u64, last: bool) -> Barrier {
        lock(&self.pace).begin();
        if matches!(self.target, CheckpointTarget::Shared(_)) {
            lock(&self.barriers).push_back(chunk);
        }
        self.is_urgent.store(false, Ordering::Release);
        self.have_outputs_changed.store(false, Ordering::Release);
        self.do_outputs_wait.store(false, Ordering::Release);
        let is_missing = self.is_missing.swap(false, Ordering::AcqRel);
        self.records.begin();
        if last {
            *lock(&self.end) = Some(chunk);
        }
        let mut demand = lock(&self.demand);
        // Whoever asks gets a copy that is whole by itself; the checkpoint behind it is for the others.
        if matches!(self.target, CheckpointTarget::Shared(_)) && (last || is_missing || demand.asked.is_empty()) {
            return if last { Barrier::AllChanges } else { Barrier::Changes };
        }
        let asked = std::mem::take(&mut demand.asked);
        if !asked.is_empty() {
            demand.begun.insert(chunk, asked);
        }
        Barrier::Whole
    }

    /// Notes the position of the input after a chunk with a barrier. Called before the chunk is complete.
    pub fn set_input_position(&self, chunk: u64, input: InputPosition) {
        lock(&self.inputs).insert(chunk, input);
    }

    /// In how long the next chunk with a barrier is due; `None` while one is under way, or if none is due by time.
    pub fn due_in(&self) -> Option<Duration> {
        if self.is_closed.load(Ordering::Acquire) {
            return None;
        }
        if self.at_end {
            return self.is_demanded().then_some(Duration::ZERO);
        }
        let demand = match self.is_urgent.load(Ordering::Acquire) || self.is_demanded() {
            _ if self.do_outputs_wait.load(Ordering::Acquire) => CheckpointDemand::Outputs,
            true => CheckpointDemand::Urgent,
            false => CheckpointDemand::None,
        };
        lock(&self.pace).due_in(Instant::now(), demand)
    }

    /// Calls this for every checkpoint that is stored, and when another one may be due.
    pub fn on_stored(&self, told: OnStored) {
        *lock(&self.on_stored) = Some(told);
    }

    /// Calls this when results could not be brought to the disk: the run is to end.
    pub fn on_output_lost(&self, told: OnOutputLost) {
        *lock(&self.on_output_lost) = Some(told);
    }

    /// Stores a checkpoint. Called when its chunk is complete and all outputs up to it are confirmed or written.
    pub fn store(self: &Arc<Checkpoints>, chunk: u64, completed: CompletedState) {
        let Some(mut input) = lock(&self.inputs).remove(&chunk) else { return };
        if let InputPosition::Live(position) = &mut input {
            let sources = position.sources.iter_mut().zip(&completed.records);
            sources.for_each(|(source, records)| source.records = *records);
        }
        let job = CheckpointJob { chunk, input, completed, began: Instant::now() };
        *lock(&self.under_way) += 1;
        lock(&self.pauses).add(job.completed.pause.lasted);
        if let CheckpointTarget::Shared(shared) = &self.target {
            lock(&self.uncovered).get_or_insert_with(Instant::now);
            self.records.paused(job.completed.pause);
            lock(&self.jobs).insert(chunk, job);
            let this = self.clone();
            return shared.run(Box::new(move || this.write_in_order()));
        }
        match self.begin_to_write() {
            // The writer ends after this queue has.
            Ok(jobs) => _ = jobs.send(job),
            Err(message) => self.settled(chunk, Duration::ZERO, None, Err(message)),
        }
    }

    /// Puts those together whose turn it is: each adds to the one before, whichever is known first.
    fn write_in_order(self: &Arc<Checkpoints>) {
        let mut barriers = lock(&self.barriers);
        while let Some(job) = barriers.front().and_then(|next| lock(&self.jobs).remove(next)) {
            barriers.pop_front();
            self.write(job);
        }
    }

    /// Puts a checkpoint together and where it belongs.
    fn write(self: &Arc<Checkpoints>, job: CheckpointJob) {
        let (chunk, began, is_end) = (job.chunk, job.began, job.is_end());
        if self.has_lost_output.load(Ordering::Acquire) {
            return;
        }
        let files = job.completed.files.iter().try_for_each(File::sync_data);
        let files = files.map_err(|error| format!("cannot bring outputs to the disk: {error}"));
        if let Err(message) = files.and_then(|()| self.writer.output.as_ref().map_or(Ok(()), |output| output.sync())) {
            return self.lose_output(message);
        }
        let checkpoint = match self.writer.checkpoint(job) {
            Ok(checkpoint) => checkpoint,
            Err(error) => return self.settled(chunk, began.elapsed(), None, Err(error.to_string())),
        };
        match &self.target {
            CheckpointTarget::Folder(store) => {
                let stored = store
                    .put(&checkpoint)
                    .map(|bytes| self.bytes.store(bytes, Ordering::Relaxed))
                    .map_err(|error| error.to_string());
                if self.writer.cut && stored.is_ok() && !is_end {
                    std::process::exit(CUT);
                }
                self.settled(chunk, began.elapsed(), None, stored);
            }
            CheckpointTarget::Memory => {
                self.settled(chunk, began.elapsed(), Some(checkpoint.bytes().into()), Ok(()));
            }
            CheckpointTarget::Shared(_) if lock(&self.demand).begun.contains_key(&chunk) => {
                self.settled(chunk, began.elapsed(), Some(checkpoint.bytes().into()), Ok(()));
            }
            CheckpointTarget::Shared(shared) => {
                let is_partial = checkpoint.states.iter().any(|state| state.is_partial);
                let mut chain = lock(&self.chain);
                let content = chain.extend(checkpoint);
                self.bytes.store(chain.bytes(), Ordering::Relaxed);
                drop(chain);
                if is_partial {
                    // The next ones add the rest.
                    self.is_missing.store(true, Ordering::Release);
                    return self.done((Duration::ZERO, false), None);
                }
                let (this, cost) = (self.clone(), began.elapsed());
                shared.put(chunk, content, Box::new(move |stored| this.settled(chunk, cost, None, stored)));
            }
        }
    }

    /// A checkpoint is stored, or why not. `cost`: the time that it took from this process; `kept`: its bytes, for those who asked.
    fn settled(&self, chunk: u64, cost: Duration, kept: Option<Arc<[u8]>>, stored: Result<(), String>) {
        let failure = stored.err().map(|error| format!("{}: cannot store a checkpoint: {error}", self.writer.pipeline));
        let is_shared = matches!(self.target, CheckpointTarget::Shared(_));
        let is_copy = is_shared && kept.is_some();
        let is_stored = failure.is_none() && !is_copy;
        let has_failed = failure.is_some();
        let failure = failure.map(PipelineError::Failed);
        if let Some(error) = &failure {
            // It is said once for as long as it lasts.
            if lock(&self.failure).as_ref() != Some(error) {
                self.reporter.report(&format!("{error}; trying again"));
            }
            self.is_missing.store(true, Ordering::Release);
        } else {
            // What came up to a copy waits for the next one.
            self.is_missing.fetch_or(is_copy, Ordering::AcqRel);
            if is_stored {
                *lock(&self.stored) = Some(SystemTime::now());
                *lock(&self.uncovered) = None;
            }
            if is_stored && is_shared {
                lock(&self.chain).stored(chunk);
            }
            if self.is_last(chunk) {
                let shared = FinalCheckpoint::Stored(chunk);
                *lock(&self.last) = Some(kept.clone().map_or(shared, FinalCheckpoint::Kept));
            }
            if let Some(bytes) = kept {
                let waiting = lock(&self.demand).begun.remove(&chunk).unwrap_or_default();
                // Whoever asked may have gone.
                waiting.into_iter().for_each(|waiting| _ = waiting.send(bytes.clone()));
            }
        }
        *lock(&self.failure) = failure;
        self.done((cost, has_failed), is_stored.then_some(chunk));
    }

    /// Nothing more is done for a barrier, which took this long and may have failed. `stored`: the chunk of the checkpoint, if there is one.
    fn done(&self, (cost, has_failed): (Duration, bool), stored: Option<u64>) {
        lock(&self.pace).done(Instant::now(), cost, has_failed);
        if let Some(told) = &*lock(&self.on_stored) {
            told(stored);
        }
        *lock(&self.under_way) -= 1;
        self.stored_one.notify_all();
    }

    fn is_last(&self, chunk: u64) -> bool {
        *lock(&self.end) == Some(chunk)
    }

    /// For how long a checkpoint has been ready that is not stored.
    pub fn overdue(&self) -> Duration {
        lock(&self.uncovered).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// What has to be so that they can be stored, for people.
    pub fn needs(&self) -> String {
        match &self.target {
            CheckpointTarget::Shared(shared) => shared.needs(),
            CheckpointTarget::Folder(_) | CheckpointTarget::Memory => "its folder must have room".into(),
        }
    }

    /// Is one being stored?
    pub fn is_storing(&self) -> bool {
        *lock(&self.under_way) > 0
    }

    /// Waits until all that was begun is stored, up to a deadline if there is one; why the last one is not, if so.
    pub fn finish(&self, deadline: Option<Instant>) -> Result<(), PipelineError> {
        if let Some(WriterThread { jobs, thread }) = lock(&self.thread).take() {
            drop(jobs);
            let failed = |_| PipelineError::Failed("the thread that writes checkpoints has failed".into());
            thread.join().map_err(failed)?;
        }
        {
            let mut demand = lock(&self.demand);
            demand.is_over = true;
            demand.asked.clear();
        }
        let mut under_way = lock(&self.under_way);
        while *under_way > 0 && matches!(self.target, CheckpointTarget::Shared(_)) {
            let left = deadline.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return Err(PipelineError::Failed("its last checkpoint is not stored in time".into()));
            }
            let waited = self.stored_one.wait_timeout(under_way, left.min(Duration::from_secs(3600)));
            under_way = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        drop(under_way);
        // Not before: a copy is told from a checkpoint by those who wait for it.
        lock(&self.demand).begun.clear();
        lock(&self.failure).clone().map_or(Ok(()), Err)
    }

    /// No checkpoint may cover results that are not on the disk.
    fn lose_output(&self, message: String) {
        self.has_lost_output.store(true, Ordering::Release);
        let error = PipelineError::Unusable(message);
        *lock(&self.failure) = Some(error.clone());
        if let Some(told) = &*lock(&self.on_output_lost) {
            told(&error);
        }
    }

    /// The last checkpoint is stored, and everything that it has is delivered: says so in it, so that the next run delivers nothing
    /// again, however late it comes. Whoever takes over checkpoints of a cluster does so at once.
    pub fn set_delivered(&self) -> Result<(), String> {
        let CheckpointTarget::Folder(store) = &self.target else { return Ok(()) };
        let Some(mut checkpoint) = store.newest()?.checkpoint else { return Ok(()) };
        let mut sinks = checkpoint.take_outputs()?;
        if sinks.iter().all(|sink| sink.outputs.is_empty()) {
            return Ok(());
        }
        sinks.iter_mut().for_each(|sink| sink.outputs.clear());
        checkpoint.add_outputs(sinks);
        store.put(&checkpoint).map(drop).map_err(|error| files::cannot_write(store.folder(), &error))
    }

    /// Was one stored by this run?
    pub fn has_stored(&self) -> bool {
        lock(&self.stored).is_some()
    }

    /// When the last one was stored, and its size.
    pub fn last_stored(&self) -> Option<(SystemTime, u64)> {
        Some(((*lock(&self.stored))?, self.bytes()))
    }
}

/// Does a checkpoint have outputs that are to be delivered?
pub fn has_outputs(checkpoint: &SharedContent) -> bool {
    let manifest = match chain::open(checkpoint) {
        Some(opened) => opened.map(|opened| opened.into_manifest()),
        None => Checkpoint::read_plain(&checkpoint.rest).map(|checkpoint| checkpoint.manifest),
    };
    manifest.is_ok_and(|manifest| !manifest.sinks.is_empty())
}

/// What the thread that writes does, until nothing more comes or results cannot be brought to the disk.
fn write_all(queue: &Receiver<CheckpointJob>, checkpoints: &std::sync::Weak<Checkpoints>) {
    for job in queue {
        let Some(checkpoints) = checkpoints.upgrade() else { return };
        checkpoints.write(job);
    }
}

/// Nanoseconds since 1970.
fn wall_clock() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::snapshot::OperatorState;
    use tokio::sync::oneshot::error::TryRecvError;

    /// Does what it is asked to in reverse, and notes what it is given.
    #[derive(Default)]
    struct Backwards {
        work: Mutex<Vec<Box<dyn FnOnce() + Send>>>,
        put: Mutex<Vec<u64>>,
    }

    impl SharedCheckpoints for Backwards {
        fn put(&self, chunk: u64, _: SharedContent, stored: StoredHook) {
            lock(&self.put).push(chunk);
            stored(Ok(()));
        }

        fn run(&self, work: Box<dyn FnOnce() + Send>) {
            lock(&self.work).push(work);
        }

        fn needs(&self) -> String {
            String::new()
        }
    }

    #[test]
    fn checkpoints_are_put_together_in_the_order_of_their_chunks() {
        let shared = Arc::new(Backwards::default());
        let (target, reporter) = ((shared.clone() as _, Duration::ZERO), Reporter::new(|_| {}));
        let begun = Checkpoints::of_cluster(("p", 0), &Plan::default(), None, Some(target), &reporter);
        let checkpoints = begun.expect("there is nothing to go on from").0;
        for (chunk, is_last, kind) in [(5, false, Barrier::Changes), (9, true, Barrier::AllChanges)] {
            assert_eq!(checkpoints.begin(chunk, is_last), kind);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
        }
        [9, 5].into_iter().for_each(|chunk| checkpoints.store(chunk, CompletedState::default()));
        while let Some(work) = lock(&shared.work).pop() {
            work();
        }
        assert_eq!(*lock(&shared.put), [5, 9]);
        assert!(matches!(checkpoints.last(), Some(FinalCheckpoint::Stored(9))) && !checkpoints.is_storing());
    }

    #[test]
    fn nothing_is_stored_before_all_is_written_that_the_run_began_with() {
        let compiled = rarog_lang::compile::compile("stream S = A .limit(3) .emit(v: v)", &Default::default());
        let plan = compiled.plan.expect("it has no errors");
        let limit = plan.nodes.iter().position(|node| node.op.has_state()).expect("a limit counts") as u32;
        let shared = Arc::new(Backwards::default());
        let target = (shared.clone() as _, Duration::from_secs(3600));
        let begun = Checkpoints::of_cluster(("p", 0), &plan, None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to go on from").0;
        for (chunk, is_partial) in [(5, true), (6, false)] {
            assert_eq!(checkpoints.begin(chunk, false), Barrier::Changes);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
            let state = OperatorState { since: Some(5), is_partial, ..OperatorState::default() };
            checkpoints.store(chunk, CompletedState { states: [(limit, state)].into(), ..CompletedState::default() });
            let work = std::mem::take(&mut *lock(&shared.work));
            work.into_iter().for_each(|work| work());
            assert_eq!(checkpoints.is_due(), is_partial, "the rest is wanted at once");
        }
        assert_eq!(*lock(&shared.put), [6]);
    }

    #[test]
    fn nobody_waits_for_a_checkpoint_of_what_has_ended() {
        let target = (Arc::new(Backwards::default()) as _, Duration::ZERO);
        let begun = Checkpoints::of_cluster(("p", 0), &Plan::default(), None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to go on from").0;
        let mut before = checkpoints.request();
        assert_eq!(before.try_recv(), Err(TryRecvError::Empty));
        checkpoints.finish(None).expect("nothing has failed");
        assert_eq!(before.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(checkpoints.request().try_recv(), Err(TryRecvError::Closed));
    }

    #[test]
    fn a_copy_that_is_under_way_at_the_end_is_not_taken_for_a_checkpoint() {
        let shared = Arc::new(Backwards::default());
        let target = (shared.clone() as _, Duration::ZERO);
        let begun = Checkpoints::of_cluster(("p", 0), &Plan::default(), None, Some(target), &Reporter::new(|_| {}));
        let checkpoints = begun.expect("there is nothing to go on from").0;
        let mut copy = checkpoints.request();
        for (chunk, is_last, kind) in [(5, false, Barrier::Whole), (9, true, Barrier::AllChanges)] {
            assert_eq!(checkpoints.begin(chunk, is_last), kind);
            checkpoints.set_input_position(chunk, InputPosition::Live(LivePosition::default()));
            checkpoints.store(chunk, CompletedState::default());
        }
        assert!(checkpoints.finish(Some(Instant::now())).is_err(), "both are under way");
        while let Some(work) = lock(&shared.work).pop() {
            work();
        }
        assert_eq!(*lock(&shared.put), [9]);
        assert!(copy.try_recv().is_ok());
    }

    #[test]
    fn numbers_that_no_run_has_written_are_refused() {
        let stored = include_bytes!("../../../tests/stored/cluster/load.checkpoint");
        let resumed = |chunk: u64| {
            let mut checkpoint = Checkpoint::read(stored).expect("it is whole");
            (checkpoint.manifest.chunk, checkpoint.manifest.written) = (chunk, i64::MIN);
            let state = InitialState::of(checkpoint.bytes());
            Checkpoints::of_cluster(("p", 0), &Plan::default(), Some(state), None, &Reporter::new(|_| {}))
        };
        let start = resumed(7).expect("it is one").1.expect("it says where").start;
        assert_eq!(start.chunk, 8);
        let refused = resumed(u64::MAX).err().expect("none follows it");
        assert!(refused.contains("says chunk 18446744073709551615"), "{refused}");
    }
}
