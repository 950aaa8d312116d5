//! Runs one pipeline to completion on timely threads of its own, alone or with other processes.

use super::layout::PeerLayout;
use super::links::Link;
use super::mesh::{MeshLinks, PeerMesh};
use super::render::{OtherProcesses, render};
use super::tick::Tick;
use super::worker::{PipelineJob, RunOutcome, WorkerThread, new_worker};
use crate::emission_pace::EmissionPace;
use crate::gauge::Gauges;
use crate::run_state::{Counters, StreamCounts};
use rarog_plan::plan::{NodeId, PLAN_VERSION, Plan};
use std::sync::Arc;
use timely::communication::{Config, initialize};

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
    #[error("cannot start the worker threads: {0}")]
    Threads(String),
}

impl Counters {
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
        _ => run_wide(job, workers, ProcessMesh::default(), &RunOutcome::default()),
    }
}

/// The connections of one process to the others of its computation.
#[derive(Clone, Default)]
pub struct ProcessMesh {
    /// By process, with `None` for this one. Empty if it runs alone.
    pub links: Vec<Option<Arc<dyn Link>>>,
    /// The outputs whose rows all go to the host of the first process.
    pub gathered: Vec<NodeId>,
}

impl ProcessMesh {
    pub fn layout(&self, threads: usize) -> PeerLayout {
        let process = self.links.iter().position(Option::is_none).unwrap_or(0);
        PeerLayout { process, processes: self.links.len().max(1), threads }
    }
}

/// Runs a pipeline on `threads` dedicated timely threads until it ends, fails or is cancelled. If it does not end
/// normally, its links are closed, which ends it in the other processes too.
pub fn run_wide(job: PipelineJob, threads: usize, mesh: ProcessMesh, end: &RunOutcome) -> Result<(), RunError> {
    if job.plan.version != PLAN_VERSION {
        return Err(RunError::Version(job.plan.version));
    }
    let shared = Arc::new(job.begin(Arc::default(), end).with_layout(mesh.layout(threads)));
    let ProcessMesh { links, gathered } = mesh;
    let links = (!links.is_empty()).then(|| MeshLinks::start(links, &shared)).transpose();
    let links = links.map_err(|error| RunError::Threads(error.to_string()))?;
    let of_peers = shared.clone();
    let links_of_peers = links.clone();
    let PipelineJob { intake, clock_mode, .. } = job;
    let peer = move |allocator| {
        let mut worker = new_worker(allocator);
        let mesh = links_of_peers.clone().map(|links| PeerMesh::new(links, worker.index()));
        of_peers.guard(
            || "a worker thread".into(),
            || {
                let others = mesh.clone().map(|mesh| OtherProcesses { mesh, gathered: &gathered });
                let built =
                    worker.dataflow::<Tick, _, _>(|scope| render(scope, &of_peers, &intake, clock_mode, others));
                built.unwrap_or_else(|reason| of_peers.fail(reason));
                let mut is_running = true;
                while is_running && !of_peers.failed() {
                    is_running = worker.step_or_park(None);
                    if let Some(mesh) = &mesh {
                        mesh.exchange();
                    }
                }
            },
        );
        if of_peers.failed() {
            of_peers.wake_sources();
            if let Some(links) = &links_of_peers {
                links.close();
            }
        }
    };
    match initialize(if threads == 1 { Config::Thread } else { Config::Process(threads) }, peer) {
        Ok(peers) => {
            for joined in peers.join() {
                joined.unwrap_or_else(|reason| shared.fail(format!("a worker thread ended: {reason}")));
            }
        }
        Err(reason) => shared.end_with(RunError::Threads(reason)),
    }
    if let Some(links) = links {
        links.finish();
    }
    shared.ended()
}
