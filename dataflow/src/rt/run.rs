//! Runs one pipeline to completion on timely threads of its own, alone or with other processes.

use super::layout::PeerLayout;
use super::links::{Link, LinkStream};
use super::render::render;
use super::tick::Tick;
use super::worker::{PipelineJob, RunOutcome, WorkerThread};
use crate::emission_pace::EmissionPace;
use crate::gauge::Gauges;
use crate::run_state::{Counters, RunState, StreamCounts};
use rarog_plan::plan::{NodeId, PLAN_VERSION, Plan};
use std::any::Any;
use std::sync::Arc;
use std::time::Instant;
use timely::WorkerConfig;
use timely::communication::allocator::ProcessBuilder;
use timely::communication::allocator::zero_copy::initialize::initialize_networking_from_sockets;
use timely::communication::{AllocatorBuilder, Config, Hooks, initialize_from};
use timely::worker::Worker;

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

    /// Returns the peers' allocators, and a guard that joins the network threads on drop.
    fn allocators(&self, shared: &Arc<RunState>) -> Result<(Vec<AllocatorBuilder>, Box<dyn Any + Send>), String> {
        let PeerLayout { process, processes, threads } = shared.layout;
        let hooks = Hooks::default();
        if processes == 1 {
            return Config::Process(threads).try_build();
        }
        let local = ProcessBuilder::new_typed_vector(threads, hooks.refill.clone(), hooks.spill.clone());
        let stream =
            |(remote, link): (usize, &Option<Arc<dyn Link>>)| Some(LinkStream::new(link.clone()?, remote, shared));
        let streams = self.links.iter().enumerate().map(stream).collect();
        let connected = initialize_networking_from_sockets(local, streams, process, threads, hooks);
        let (builders, guard) = connected.map_err(|error| error.to_string())?;
        Ok((builders.into_iter().map(AllocatorBuilder::Tcp).collect(), Box::new(guard)))
    }
}

/// Runs a pipeline on `threads` dedicated timely threads until it ends, fails or is cancelled. If it does not end
/// normally, its links are closed, which ends it in the other processes too.
pub fn run_wide(job: PipelineJob, threads: usize, mesh: ProcessMesh, end: &RunOutcome) -> Result<(), RunError> {
    if job.plan.version != PLAN_VERSION {
        return Err(RunError::Version(job.plan.version));
    }
    let shared = Arc::new(job.begin(Arc::default(), end).with_layout(mesh.layout(threads)));
    let (builders, network) = mesh.allocators(&shared).map_err(RunError::Threads)?;
    let of_peers = shared.clone();
    let PipelineJob { intake, clock_mode, .. } = job;
    let peer = move |allocator| {
        let mut worker = Worker::new(WorkerConfig::default(), allocator, Some(Instant::now()));
        // A worker that is dropped by a panic poisons its queues, and that panics in the network threads.
        of_peers.guard(
            || "a worker thread".into(),
            || {
                let built = worker
                    .dataflow::<Tick, _, _>(|scope| render(scope, &of_peers, &intake, clock_mode, &mesh.gathered));
                built.unwrap_or_else(|reason| of_peers.fail(reason));
                while !of_peers.failed() && worker.step_or_park(None) {}
            },
        );
        if of_peers.failed() {
            of_peers.wake_sources();
            for link in mesh.links.iter().flatten() {
                link.close();
            }
        }
    };
    for joined in initialize_from(builders, network, peer).map_err(RunError::Threads)?.join() {
        joined.unwrap_or_else(|reason| shared.fail(format!("a worker thread ended: {reason}")));
    }
    shared.ended()
}
