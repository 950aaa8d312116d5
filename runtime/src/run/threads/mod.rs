//! The threads that run dataflows. Single-threaded (*narrow*) pipelines share a pool, but one that may take seconds per
//! record gets a dedicated thread. Multi-threaded (*wide*) pipelines have their own threads.
//!
//! Sources and sinks are opened elsewhere. Invariants: a narrow pipeline goes to the thread with the fewest pipelines.
//! The end or failure of a pipeline does not affect others on its thread.

pub mod grace;

use crate::support::stop::Stop;
use parking_lot::Mutex;
use rarog_dataflow::kernel::can_take_long;
use rarog_dataflow::rt::{self, DataflowThread, PipelineJob, ProcessLinks, RunHandle, RunOutcome};
use rarog_dataflow::run::RunError;
use std::sync::Arc;
use std::thread;

/// A pipeline that is ready to run.
pub struct OpenedPipeline {
    /// What to run, with its host and intake.
    pub job: PipelineJob,
    /// Stops the intake.
    pub stop: Arc<Stop>,
}

pub struct ThreadPool {
    /// The maximum number of shared threads.
    limit: usize,
    shared: Mutex<Vec<SharedThread>>,
}

struct SharedThread {
    thread: DataflowThread,
    /// The reference count tracks the number of pipelines on the thread.
    load: Arc<()>,
}

/// A handle to a running or finished pipeline.
pub struct PipelineRun(ThreadUse);

enum ThreadUse {
    Narrow { running: RunHandle, _load: Arc<()> },
    Wide { end: Arc<RunOutcome>, stop: Arc<Stop> },
}

impl Default for ThreadPool {
    fn default() -> ThreadPool {
        ThreadPool::new()
    }
}

impl ThreadPool {
    /// Creates an empty pool that grows to at most one thread per processor.
    pub fn new() -> ThreadPool {
        ThreadPool { limit: thread::available_parallelism().map_or(1, usize::from), shared: Mutex::default() }
    }

    /// Starts a pipeline, on `width` dedicated threads if `width` is greater than 1.
    pub fn start(&self, mut opened: OpenedPipeline, width: u16) -> Result<PipelineRun, RunError> {
        if width <= 1 {
            opened.job.prepare();
        }
        match width {
            0 | 1 if can_take_long(&opened.job.plan) => start_alone(opened.job),
            0 | 1 => self.start_narrow(opened.job),
            _ => PipelineRun::spawn(opened, move |job, end| {
                rt::run_wide(job, width.into(), ProcessLinks::default(), end)
            }),
        }
    }

    fn start_narrow(&self, job: PipelineJob) -> Result<PipelineRun, RunError> {
        let mut shared = self.shared.lock();
        let idlest = shared.iter().enumerate().min_by_key(|(_, thread)| Arc::strong_count(&thread.load));
        let free = idlest.filter(|(_, thread)| Arc::strong_count(&thread.load) == 1 || shared.len() >= self.limit);
        let index = match free {
            Some((index, _)) => index,
            None => {
                let thread = DataflowThread::start(&format!("dataflow-{}", shared.len()))?;
                shared.push(SharedThread { thread, load: Arc::default() });
                shared.len() - 1
            }
        };
        let running = shared[index].thread.install(job)?;
        Ok(PipelineRun(ThreadUse::Narrow { running, _load: shared[index].load.clone() }))
    }
}

fn start_alone(job: PipelineJob) -> Result<PipelineRun, RunError> {
    let thread = DataflowThread::start("dataflow-alone")?;
    let running = thread.install(job)?;
    thread.detach();
    Ok(PipelineRun(ThreadUse::Narrow { running, _load: Arc::default() }))
}

impl PipelineRun {
    /// Starts a pipeline on a thread of its own, where `run` starts its peers and waits for them.
    pub fn spawn(
        opened: OpenedPipeline,
        run: impl FnOnce(PipelineJob, &RunOutcome) -> Result<(), RunError> + Send + 'static,
    ) -> Result<PipelineRun, RunError> {
        let end: Arc<RunOutcome> = Arc::default();
        let of_thread = end.clone();
        let job = opened.job;
        let body = move || of_thread.set(run(job, &of_thread));
        thread::Builder::new().name("wide".into()).spawn(body).map_err(|error| RunError::Threads(error.to_string()))?;
        Ok(PipelineRun(ThreadUse::Wide { end, stop: opened.stop }))
    }

    /// Returns the shared outcome of the run.
    pub fn end(&self) -> &Arc<RunOutcome> {
        match &self.0 {
            ThreadUse::Narrow { running, .. } => running.end(),
            ThreadUse::Wide { end, .. } => end,
        }
    }

    /// Waits for the pipeline to end and returns its result.
    pub fn wait(&self) -> Result<(), RunError> {
        self.end().wait()
    }

    /// Returns the result if the pipeline has ended.
    pub fn ended(&self) -> Option<Result<(), RunError>> {
        self.end().get()
    }

    /// Registers a callback for the end of the pipeline. It is called immediately if the pipeline has ended.
    pub fn on_end(&self, waker: impl FnOnce() + Send + 'static) {
        self.end().on_end(waker);
    }

    /// Aborts the evaluation in progress and discards its results.
    pub fn give_up(&self) {
        self.end().cancel();
    }

    /// Drops the pipeline with its state and the chunks in flight, and waits until it is gone.
    pub fn drop_now(&self) {
        match &self.0 {
            ThreadUse::Narrow { running, .. } => running.drop_now(),
            // Stopping the intake wakes the peers.
            ThreadUse::Wide { end, stop } => {
                end.cancel();
                stop.request();
                _ = end.wait();
            }
        }
    }
}

#[cfg(test)]
mod tests;
