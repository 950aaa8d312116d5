//! A thread that runs many single-threaded pipelines on one timely worker. Pipelines are installed and dropped while
//! the others keep running.
//!
//! Idle pipelines use no CPU: the worker parks until a source wakes it or a command arrives. A failed pipeline is
//! dropped without affecting the others.

use super::prepared::PreparedOperators;
use super::render::render;
use super::source::Intake;
use super::tick::Tick;
use crate::clock::ClockMode;
use crate::rt::StartPoint;
use crate::run::{Host, RunEnvironment, RunError, RunState};
use parking_lot::{Condvar, Mutex};
use rarog_plan::plan::{PLAN_VERSION, Plan};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::{JoinHandle, Thread};
use std::time::{Duration, Instant};
use timely::WorkerConfig;
use timely::communication::Allocator;
use timely::worker::Worker;

/// A pipeline to run.
pub struct PipelineJob {
    pub plan: Arc<Plan>,
    /// Receives the results.
    pub host: Arc<dyn Host>,
    pub env: Arc<RunEnvironment>,
    /// Supplies the chunks.
    pub intake: Arc<dyn Intake>,
    pub clock_mode: ClockMode,
    pub start: StartPoint,
}

impl PipelineJob {
    /// Restores the initial state on the calling thread, so that the dataflow thread does not have to. A failure is
    /// reported when the pipeline is installed.
    pub fn prepare(&mut self) {
        let start = &mut self.start;
        if start.operators.is_none() && !start.states.is_empty() {
            let spill = self.env.spill.clone();
            start.operators = PreparedOperators::spilling(&self.plan, self.clock_mode, start, spill).ok().map(Arc::new);
        }
        if start.operators.is_some() {
            start.states = Arc::default();
        }
    }

    /// Creates the state shared by the run's peers. `changes` is incremented when the run fails or finishes.
    pub(crate) fn begin(&self, changes: Arc<AtomicU64>, end: &RunOutcome) -> RunState {
        let plan = self.plan.clone();
        let host = self.host.clone();
        let env = self.env.clone();
        RunState::new(plan, host, env, self.start.for_operators(), changes, end.cancelled.clone())
    }
}

enum ThreadCommand {
    Install(PipelineJob, Arc<RunOutcome>),
    Drop(Arc<RunOutcome>),
    /// Exit when the last pipeline has ended.
    Exit,
}

/// The eventual result of a pipeline run.
#[derive(Default)]
pub struct RunOutcome {
    result: Mutex<Option<Result<(), RunError>>>,
    ended: Condvar,
    /// Called when the run ends.
    waker: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// Whether the run was cancelled.
    cancelled: Arc<AtomicBool>,
}

impl RunOutcome {
    /// Creates the outcome for a job that is about to start.
    fn of(job: &PipelineJob) -> RunOutcome {
        let cancelled = job.start.operators.as_ref().map(|prepared| prepared.halted()).unwrap_or_default();
        RunOutcome { cancelled, ..RunOutcome::default() }
    }

    /// Sets the result unless it is already set, and wakes all waiters.
    pub fn set(&self, result: Result<(), RunError>) {
        self.result.lock().get_or_insert(result);
        self.ended.notify_all();
        self.wake();
    }

    /// Registers a callback for the end of the run, replacing any previous one. Calls it immediately if the run has
    /// ended.
    pub fn on_end(&self, waker: impl FnOnce() + Send + 'static) {
        *self.waker.lock() = Some(Box::new(waker));
        // A concurrent `set` either finds the waker or is observed here.
        if self.get().is_some() {
            self.wake();
        }
    }

    /// Cancels the run, interrupting evaluations in progress. Their results are discarded.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    fn wake(&self) {
        let waker = self.waker.lock().take();
        if let Some(wake) = waker {
            wake();
        }
    }

    /// Returns the result if the run has ended.
    pub fn get(&self) -> Option<Result<(), RunError>> {
        self.result.lock().clone()
    }

    /// Blocks until the run ends or `timeout` has passed, and returns whether it has ended.
    pub fn wait_for(&self, timeout: Duration) -> bool {
        !self.ended.wait_while_for(&mut self.result.lock(), |result| result.is_none(), timeout).timed_out()
    }

    /// Blocks until the run ends.
    pub fn wait(&self) -> Result<(), RunError> {
        let mut result = self.result.lock();
        loop {
            match &*result {
                Some(result) => return result.clone(),
                None => self.ended.wait(&mut result),
            }
        }
    }
}

/// A handle to an installed pipeline. The pipeline ends when its intake has ended and all input is processed, or when
/// it fails or is dropped.
pub struct RunHandle {
    end: Arc<RunOutcome>,
    commands: Sender<ThreadCommand>,
    thread: Thread,
}

impl RunHandle {
    /// Blocks until the pipeline ends.
    pub fn wait(&self) -> Result<(), RunError> {
        self.end.wait()
    }

    /// Returns the result if the pipeline has ended.
    pub fn ended(&self) -> Option<Result<(), RunError>> {
        self.end.get()
    }

    /// Returns the shared outcome.
    pub fn end(&self) -> &Arc<RunOutcome> {
        &self.end
    }

    /// Drops the pipeline with its state and in-flight data, and blocks until it is gone.
    pub fn drop_now(&self) {
        self.end.cancel();
        // If the thread has exited, its pipelines have already ended.
        if self.commands.send(ThreadCommand::Drop(self.end.clone())).is_ok() {
            self.thread.unpark();
            _ = self.end.wait();
        }
    }
}

pub struct DataflowThread {
    commands: Sender<ThreadCommand>,
    join: Option<JoinHandle<()>>,
}

impl DataflowThread {
    /// Starts a thread without pipelines.
    pub fn start(name: &str) -> Result<DataflowThread, RunError> {
        let (commands, receiver) = channel();
        let thread = std::thread::Builder::new().name(name.to_string());
        let join = thread
            .spawn(move || Pipelines::new(receiver).run())
            .map_err(|error| RunError::Threads(error.to_string()))?;
        Ok(DataflowThread { commands, join: Some(join) })
    }

    pub fn install(&self, job: PipelineJob) -> Result<RunHandle, RunError> {
        if job.plan.version != PLAN_VERSION {
            return Err(RunError::Version(job.plan.version));
        }
        let gone = || RunError::Threads("the dataflow thread has ended".into());
        let Some(join) = &self.join else { return Err(gone()) };
        let end = Arc::new(RunOutcome::of(&job));
        self.commands.send(ThreadCommand::Install(job, end.clone())).map_err(|_| gone())?;
        join.thread().unpark();
        Ok(RunHandle { end, commands: self.commands.clone(), thread: join.thread().clone() })
    }
}

impl DataflowThread {
    /// Detaches the thread, which exits when its last pipeline ends.
    pub fn detach(mut self) {
        // Without the join handle, `drop` signals the thread to exit but does not wait.
        drop(self.join.take());
    }
}

impl Drop for DataflowThread {
    /// Waits for the pipelines to end, unless the current thread is panicking, because then they might never end.
    fn drop(&mut self) {
        // Sending fails only if the thread has already exited.
        _ = self.commands.send(ThreadCommand::Exit);
        if let Some(join) = self.join.take().filter(|_| !std::thread::panicking()) {
            join.thread().unpark();
            _ = join.join();
        }
    }
}

/// Creates a worker that parks as soon as it is idle. Chunks are too far apart for spinning to pay.
pub(super) fn new_worker(allocator: Allocator) -> Worker {
    // Without a start time the worker would never park.
    Worker::new(WorkerConfig::default().idle_spin(Duration::ZERO), allocator, Some(Instant::now()))
}

struct InstalledPipeline {
    shared: Arc<RunState>,
    end: Arc<RunOutcome>,
}

/// The state owned by the dataflow thread.
struct Pipelines {
    worker: Worker,
    commands: Receiver<ThreadCommand>,
    /// Keyed by timely's dataflow index.
    installed: BTreeMap<usize, InstalledPipeline>,
    /// Counts finished and failed pipelines, so that the loop scans for them only when needed.
    changes: Arc<AtomicU64>,
    seen: u64,
    closed: bool,
}

impl Pipelines {
    fn new(commands: Receiver<ThreadCommand>) -> Pipelines {
        let allocator = Allocator::Thread(timely::communication::allocator::thread::Thread::default());
        let worker = new_worker(allocator);
        let changes = Arc::default();
        Pipelines { worker, commands, installed: BTreeMap::new(), changes, seen: 0, closed: false }
    }

    fn run(mut self) {
        loop {
            self.take_commands();
            if self.installed.is_empty() {
                if self.closed {
                    return;
                }
                // Dataflows that drained after their pipeline's end are stepped out of the worker.
                while self.worker.has_dataflows() && self.worker.step() {}
                self.wait_for_command();
                continue;
            }
            let stepped = catch_unwind(AssertUnwindSafe(|| self.worker.step_or_park(None)));
            if stepped.is_err() {
                self.fail_all();
            }
            self.reap();
        }
    }

    fn take_commands(&mut self) {
        loop {
            match self.commands.try_recv() {
                Ok(command) => self.handle(command),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => {
                    self.closed = true;
                    return;
                }
            }
        }
    }

    fn wait_for_command(&mut self) {
        match self.commands.recv() {
            Ok(command) => self.handle(command),
            Err(_) => self.closed = true,
        }
    }

    fn handle(&mut self, command: ThreadCommand) {
        match command {
            ThreadCommand::Install(job, end) => self.install(job, end),
            ThreadCommand::Exit => self.closed = true,
            ThreadCommand::Drop(end) => {
                let number = self.installed.iter().find(|(_, it)| Arc::ptr_eq(&it.end, &end)).map(|(id, _)| *id);
                if let Some(number) = number {
                    self.remove(number, Err(RunError::Dropped));
                }
            }
        }
    }

    fn install(&mut self, job: PipelineJob, end: Arc<RunOutcome>) {
        let shared = Arc::new(job.begin(self.changes.clone(), &end));
        let number = self.worker.next_dataflow_index();
        let built = self.worker.dataflow::<Tick, _, _>(|scope| render(scope, &shared, &job, &[]));
        if let Err(reason) = built {
            shared.fail(reason);
        }
        self.installed.insert(number, InstalledPipeline { shared, end });
    }

    /// Removes finished and failed pipelines.
    fn reap(&mut self) {
        let changes = self.changes.load(Ordering::Acquire);
        if changes == self.seen {
            return;
        }
        self.seen = changes;
        let over = |it: &InstalledPipeline| it.shared.failed() || it.shared.is_finished();
        let numbers: Vec<usize> = self.installed.iter().filter(|(_, it)| over(it)).map(|(id, _)| *id).collect();
        for number in numbers {
            let ended = self.installed.get(&number).map_or(Ok(()), |it| it.shared.ended());
            self.remove(number, ended);
        }
    }

    fn remove(&mut self, number: usize, result: Result<(), RunError>) {
        if self.worker.installed_dataflows().contains(&number) {
            self.worker.drop_dataflow(number);
        }
        if let Some(installed) = self.installed.remove(&number) {
            installed.end.set(result);
        }
    }

    /// Fails all pipelines after a panic outside the operators, which cannot be attributed to one of them.
    fn fail_all(&mut self) {
        for installed in self.installed.values() {
            installed.shared.fail("the dataflow thread failed outside of an operator".into());
        }
    }
}
