//! Runs one pipeline to completion on `n` timely threads.

use super::render::render;
use super::tick::Tick;
use super::worker::{PipelineJob, RunOutcome, WorkerThread};
use crate::emission_pace::EmissionPace;
use crate::gauge::Gauges;
use crate::run_state::{Counters, StreamCounts};
use rarog_lang::plan::{PLAN_VERSION, Plan};
use std::sync::Arc;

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
    /// Threads could not be started.
    #[error("cannot start the worker threads: {0}")]
    Threads(String),
}

impl Counters {
    /// Creates the counters for a plan.
    pub fn new(plan: &Plan) -> Counters {
        Counters {
            streams: plan.streams.iter().map(|_| StreamCounts::default()).collect(),
            gauges: Gauges::new(plan),
            pace: Arc::new(EmissionPace::new(plan)),
            ..Counters::default()
        }
    }
}

/// Runs a pipeline on `workers` threads. Returns once the intake has ended, the host has received all results, and
/// every peer has released its state.
pub fn run(job: PipelineJob, workers: usize) -> Result<(), RunError> {
    match workers {
        0 | 1 => WorkerThread::start("rarog-worker")?.install(job)?.wait(),
        _ => run_wide(job, workers, &RunOutcome::default()),
    }
}

/// Runs a pipeline on `workers` dedicated timely threads until it ends or is cancelled.
pub fn run_wide(job: PipelineJob, workers: usize, end: &RunOutcome) -> Result<(), RunError> {
    if job.plan.version != PLAN_VERSION {
        return Err(RunError::Version(job.plan.version));
    }
    let shared = Arc::new(job.begin(Arc::default(), end));
    let (of_peers, PipelineJob { intake, clock_mode, .. }) = (shared.clone(), job);
    let guards = timely::execute(timely::Config::process(workers), move |worker| {
        let built = worker.dataflow::<Tick, _, _>(|scope| render(scope, &of_peers, &intake, clock_mode));
        if let Err(reason) = built {
            of_peers.fail(reason);
        }
    })
    .map_err(RunError::Threads)?;
    for joined in guards.join() {
        if let Err(reason) = joined {
            shared.fail(format!("a worker thread ended: {reason}"));
        }
    }
    shared.ended()
}
