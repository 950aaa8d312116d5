//! Runs a pipeline as several processes within this one, to test that results do not depend on their number.
//!
//! The processes share no operator state, and exchange everything over sockets. They take turns to read the chunks of one
//! intake, and the parts that they complete are merged for one host.

use super::links::SocketLink;
use super::run::{ProcessLinks, run_wide};
use super::source::{Intake, PullResult};
use super::thread::{PipelineJob, RunOutcome};
use crate::batch::{RecordCause, RecordCauses, phase};
use crate::decode::{DeadRecord, RecordRemark};
use crate::rt::StartPoint;
use crate::run::{CompletedChunk, CounterSample, Host, OutputRows, RunEnvironment, RunError};
use crate::state::spill::RunSpill;
use crate::table::enrichment::EnrichRequest;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;

struct Turns {
    intake: Arc<dyn Intake>,
    /// The process that reads the next chunk; `None` after the end.
    next: Mutex<Option<usize>>,
    processes: usize,
    wakers: Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>,
}

fn cause(seq: u64, record: u64) -> RecordCause {
    RecordCause(u128::from(seq) << 64 | u128::from(record))
}

/// Checks that the process of an output could derive its id from its record.
fn check_causes(CompletedChunk { chunk, outputs, .. }: &CompletedChunk) {
    for OutputRows { rows, .. } in outputs {
        let direct = rows.pos.iter().filter(|pos| phase::of(**pos) == phase::DIRECT);
        for record in direct.map(|pos| pos >> phase::BITS) {
            let known = chunk.sender.causes.as_ref().and_then(|causes| causes.get(record as u32));
            assert_eq!(known, Some(cause(chunk.seq, record)));
        }
    }
}

struct IntakeOfProcess(Arc<Turns>, usize);

impl Intake for IntakeOfProcess {
    fn pull(&self) -> PullResult {
        let IntakeOfProcess(turns, process) = self;
        let mut next = turns.next.lock();
        let pulled = match *next {
            Some(next) if next == *process => turns.intake.pull(),
            Some(_) => return PullResult::Pending,
            None => return PullResult::End,
        };
        *next = match pulled {
            PullResult::Chunk(_) => Some((process + 1) % turns.processes),
            PullResult::End => None,
            PullResult::Pending | PullResult::Later(_) => return pulled,
        };
        for wake in turns.wakers.lock().iter() {
            wake();
        }
        let (PullResult::Chunk(decode), process) = (pulled, *process as u16) else { return PullResult::End };
        PullResult::Chunk(Box::new(move || {
            let mut decoded = decode();
            let chunk = &mut decoded.chunk;
            let seq = chunk.seq;
            chunk.sender.process = process;
            chunk.sender.causes =
                Some(Arc::new(RecordCauses::Read(Box::new(move |record| Some(cause(seq, record.into()))))));
            decoded
        }))
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        let wake: Arc<dyn Fn() + Send + Sync> = wake.into();
        self.0.wakers.lock().push(wake.clone());
        self.0.intake.on_data(Box::new(move || wake()));
    }
}

struct HostOfProcess {
    host: Arc<dyn Host>,
    /// For each process, its parts of the chunks that another process has not completed yet.
    parts: Arc<Mutex<Vec<VecDeque<CompletedChunk>>>>,
    process: usize,
}

impl Host for HostOfProcess {
    fn completed(&self, completed: CompletedChunk) {
        check_causes(&completed);
        let mut parts = self.parts.lock();
        parts[self.process].push_back(completed);
        if parts.iter().any(VecDeque::is_empty) {
            return;
        }
        let merged = parts.iter_mut().filter_map(VecDeque::pop_front).reduce(|mut merged, part| {
            merged.add_outputs(part.outputs);
            for (node, state) in part.states.into_iter().flatten() {
                for of in merged.states.iter_mut().filter_map(|states| states.get_mut(&node)) {
                    of.merge(state.clone());
                }
            }
            merged
        });
        if let Some(merged) = merged {
            self.host.completed(merged);
        }
    }

    fn dead(&self, record: DeadRecord) {
        self.host.dead(record);
    }

    fn remark(&self, remark: RecordRemark) {
        self.host.remark(remark);
    }

    fn print(&self, line: String) {
        self.host.print(line);
    }

    fn log(&self, level: &str, line: String) {
        self.host.log(level, line);
    }

    fn enrich(&self, request: EnrichRequest) {
        self.host.enrich(request);
    }
}

/// Connects every process to every other.
pub(super) fn connect(job: &PipelineJob, processes: usize) -> std::io::Result<Vec<ProcessLinks>> {
    // Exercise both gathered and local outputs.
    let outputs = (0..).zip(&job.plan.nodes).filter(|(_, node)| node.op.is_sink());
    let gathered = outputs.map(|(node, _)| node).skip(processes % 2).step_by(2).collect();
    let mut all = vec![ProcessLinks { links: vec![None; processes], gathered }; processes];
    for (one, other) in (0..processes).flat_map(|one| (0..one).map(move |other| (one, other))) {
        [all[one].links[other], all[other].links[one]] = SocketLink::pair()?.map(Some);
    }
    Ok(all)
}

/// Like [`run_wide`], on `processes` times `threads` peers.
pub fn run_on_loopback(job: PipelineJob, processes: usize, threads: usize, end: &RunOutcome) -> Result<(), RunError> {
    let all = connect(&job, processes).map_err(|error| RunError::Threads(error.to_string()))?;
    run_on_links(job, all, threads, end)
}

pub(super) fn run_on_links(
    job: PipelineJob,
    all: Vec<ProcessLinks>,
    threads: usize,
    end: &RunOutcome,
) -> Result<(), RunError> {
    let processes = all.len();
    let turns =
        Arc::new(Turns { intake: job.intake.clone(), next: Mutex::new(Some(0)), processes, wakers: Mutex::default() });
    let parts = Arc::new(Mutex::new((0..processes).map(|_| VecDeque::new()).collect()));
    let run = &|process: usize, links: ProcessLinks| {
        let spill = RunSpill::new(job.env.spill.pool().cloned());
        let slice_rows = job.env.slice_rows;
        let own = || Arc::new(RunEnvironment { slice_rows, end: job.env.end, spill, ..RunEnvironment::new(&job.plan) });
        let env = if process == 0 { job.env.clone() } else { own() };
        let states = Arc::new(links.layout(threads).states_of_process(&job.plan, &job.start.states));
        let part = PipelineJob {
            plan: job.plan.clone(),
            host: Arc::new(HostOfProcess { host: job.host.clone(), parts: parts.clone(), process }),
            env: env.clone(),
            intake: Arc::new(IntakeOfProcess(turns.clone(), process)),
            clock_mode: job.clock_mode,
            start: StartPoint { states, ..job.start.clone() },
        };
        if process == 0 {
            return run_wide(part, threads, links, end);
        }
        let ended = run_wide(part, threads, links, &RunOutcome::default());
        job.env.add(&CounterSample::default(), &env.sample(&job.plan));
        ended
    };
    thread::scope(|scope| {
        let running = all.into_iter().enumerate().map(|(process, links)| scope.spawn(move || run(process, links)));
        let running: Vec<_> = running.collect();
        let errors = running.into_iter().filter_map(|process| process.join().expect("panics are caught").err());
        errors.min_by_key(|error| matches!(error, RunError::Disconnected(..))).map_or(Ok(()), Err)
    })
}
