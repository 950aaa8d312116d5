//! Runs one pipeline to completion on timely threads of its own, alone or with other processes.

use super::links::Link;
use super::network;
use super::render::render;
use super::thread::{DataflowThread, PipelineJob, RunOutcome, new_worker};
use super::tick::Tick;
use crate::run::{PeerLayout, RunError};
use rarog_plan::plan::{NodeId, PLAN_VERSION};
use std::sync::Arc;
use timely::communication::initialize_from;

/// Runs a pipeline on `threads` threads. Returns once the intake has ended, the host has received all results, and
/// every peer has released its state.
pub fn run(job: PipelineJob, threads: usize) -> Result<(), RunError> {
    match threads {
        0 | 1 => DataflowThread::start("dataflow")?.install(job)?.wait(),
        _ => run_wide(job, threads, ProcessLinks::default(), &RunOutcome::default()),
    }
}

/// The connections of one process to the others of its computation.
#[derive(Clone, Default)]
pub struct ProcessLinks {
    /// By process, with `None` for this one. Empty if it runs alone.
    pub links: Vec<Option<Arc<dyn Link>>>,
    /// The outputs whose rows all go to the host of the first process.
    pub gathered: Vec<NodeId>,
}

impl ProcessLinks {
    pub fn layout(&self, threads: usize) -> PeerLayout {
        let process = self.links.iter().position(Option::is_none).unwrap_or(0);
        PeerLayout { process, processes: self.links.len().max(1), threads }
    }
}

/// Runs a pipeline on `threads` dedicated timely threads until it ends, fails or is cancelled. If it does not end
/// normally, its links are closed, which ends it in the other processes too.
pub fn run_wide(job: PipelineJob, threads: usize, processes: ProcessLinks, end: &RunOutcome) -> Result<(), RunError> {
    if job.plan.version != PLAN_VERSION {
        return Err(RunError::Version(job.plan.version));
    }
    let shared = Arc::new(job.begin(Arc::default(), end).with_layout(processes.layout(threads)));
    let (allocators, network) = network::connect(&processes.links, &shared).map_err(RunError::Threads)?;
    let of_peers = shared.clone();
    let peer = move |allocator| {
        // Outside of the guard, because a worker that is dropped by a panic makes the network threads panic too.
        let mut worker = new_worker(allocator);
        of_peers.guard(
            || "a dataflow thread".into(),
            || {
                let built = worker.dataflow::<Tick, _, _>(|scope| render(scope, &of_peers, &job, &processes.gathered));
                built.unwrap_or_else(|reason| of_peers.fail(reason));
                while !of_peers.failed() && worker.step_or_park(None) {
                    of_peers.unsent.wait_for_room();
                }
            },
        );
        if of_peers.failed() {
            of_peers.wake_sources();
            for link in processes.links.iter().flatten() {
                link.close();
            }
        }
    };
    for joined in initialize_from(allocators, Box::new(()), peer).map_err(RunError::Threads)?.join() {
        joined.unwrap_or_else(|reason| shared.fail(format!("a dataflow thread ended: {reason}")));
    }
    network.finish();
    shared.ended()
}
