//! Runs the real engine in-process, with configurable chunking and parallelism.
//!
//! Single-threaded runs use a session. Several peers and incremental snapshots need the dataflow itself.

use crate::definitions::events::Format;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, Decoder, TimeCarryChain, batch_offset_after};
use rarog_dataflow::encode::Encoder;
use rarog_dataflow::order::slice::SliceDemand;
use rarog_dataflow::rt::{
    Intake, PipelineJob, PullResult, RunOutcome, StartPoint, outputs_in_order, run, run_on_loopback,
};
use rarog_dataflow::run::{CompletedChunk, Host, OutputRows, RunEnvironment};
use rarog_dataflow::state::snapshot::{OperatorState as Kept, OperatorStates, newest_states};
use rarog_engine::{Options, Program};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::input_end::InputEnd;
use rarog_lang::plan::{Op, Plan};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Chunk size and parallelism of a run.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Lines per chunk.
    pub rows: usize,
    /// Threads in each process.
    pub workers: usize,
    pub processes: usize,
    /// Restart from a checkpoint after this many chunks, changing the thread and process counts by one.
    pub cut: Option<usize>,
    pub slice_rows: Option<usize>,
    pub end: InputEnd,
}

impl Setting {
    /// One chunk on one thread.
    pub const PLAIN: Setting =
        Setting { rows: 4096, workers: 1, processes: 1, cut: None, slice_rows: None, end: InputEnd::Flush };
}

/// The engine's output for an input.
#[derive(Debug, Default)]
pub struct EngineOutput {
    /// Lines of `--output jsonl`.
    pub outputs: String,
    /// Dead letters by reason.
    pub dead: BTreeMap<&'static str, usize>,
}

/// A compiled program.
pub struct Compiled {
    plan: Arc<Plan>,
    /// `None` if it is refused, and so runs only where it was deployed before.
    program: Option<Program>,
}

/// Why there is no plan.
pub enum Refused {
    /// E0900: this build does not run it yet.
    Unsupported,
    /// The program has errors.
    Invalid(String),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Compiles a program.
pub fn prepare(text: &str) -> Result<Compiled, Refused> {
    let error = match Program::compile(text, &Options::default()) {
        Ok(program) => return Ok(Compiled { plan: program.plan().clone(), program: Some(program) }),
        Err(error) => error,
    };
    let compiled = compile(text, &CompileOptions::default());
    match compiled.refused {
        Some(plan) => Ok(Compiled { plan: Arc::new(plan), program: None }),
        None if compiled.draft.is_some() => Err(Refused::Unsupported),
        None => Err(Refused::Invalid(error.to_string())),
    }
}

/// Returns whether a program has one of these errors.
pub fn has_error(text: &str, codes: &[&str]) -> bool {
    let diagnostics = compile(text, &CompileOptions::default()).diagnostics;
    diagnostics.iter().any(|problem| codes.contains(&problem.code))
}

/// Chunks of lines as an intake.
struct Lines {
    format: Format,
    decoder: Arc<Decoder>,
    state: Mutex<PullState>,
}

struct PullState {
    /// The remaining chunks and their bytes.
    chunks: VecDeque<(Chunk, Vec<u8>)>,
    carry_chain: TimeCarryChain,
    batch: i64,
}

impl Intake for Lines {
    fn pull(&self) -> PullResult {
        let mut state = lock(&self.state);
        let Some((chunk, lines)) = state.chunks.pop_front() else { return PullResult::End };
        let carry = state.carry_chain.carry();
        let batch = state.batch;
        let format = self.format;
        if format == Format::Evt {
            state.batch = batch_offset_after(&lines, batch);
        }
        let decoder = self.decoder.clone();
        PullResult::Chunk(Box::new(move || match format {
            Format::Evt => decoder.evt(chunk, &lines, batch),
            Format::Jsonl => decoder.lines(chunk, &lines, &carry),
        }))
    }

    fn on_data(&self, _wake: Box<dyn Fn() + Send + Sync>) {}
}

/// The numbered chunks of an input.
fn chunks(lines: &str, rows: usize) -> Vec<(Chunk, Vec<u8>)> {
    let lines: Vec<&str> = lines.split_inclusive('\n').collect();
    let mut parts: Vec<Vec<u8>> = lines.chunks(rows).map(|part| part.concat().into_bytes()).collect();
    if parts.is_empty() {
        parts.push(Vec::new());
    }
    let last = parts.len() - 1;
    let chunk = |seq: usize| Chunk { seq: seq as u64, end: seq == last, ..Chunk::default() };
    parts.into_iter().enumerate().map(|(seq, part)| (chunk(seq), part)).collect()
}

/// A host that collects outputs, dead letters and snapshots.
struct CollectingHost {
    plan: Arc<Plan>,
    encoders: Vec<Option<Encoder>>,
    answer: Mutex<(Vec<u8>, BTreeMap<&'static str, usize>)>,
    /// Incremental snapshots, keyed by the chunk after which they were taken.
    states: Mutex<BTreeMap<u64, OperatorStates>>,
}

impl Host for CollectingHost {
    fn completed(&self, completed: CompletedChunk) {
        let mut answer = lock(&self.answer);
        let outputs: Vec<&OutputRows> = completed.outputs.iter().collect();
        for (output, row) in outputs_in_order(&self.plan, &outputs) {
            if let Some(encoder) = &self.encoders[outputs[output].node as usize] {
                encoder.jsonl(&mut answer.0, &outputs[output].rows, row);
            }
        }
        if let Some(states) = completed.states {
            lock(&self.states).insert(completed.chunk.seq, states);
        }
    }

    fn slice_demand(&self, _: &Chunk) -> SliceDemand {
        SliceDemand::Slices
    }

    fn dead(&self, record: DeadRecord) {
        *lock(&self.answer).1.entry(record.reason).or_insert(0) += 1;
    }

    fn print(&self, _line: String) {}

    fn log(&self, _level: &str, _line: String) {}
}

impl Compiled {
    /// Runs the program on `lines`.
    pub fn run(&self, format: Format, lines: &str, setting: Setting) -> Result<EngineOutput, String> {
        if let Setting { rows, workers: 1, processes: 1, cut: None, slice_rows: None, end: InputEnd::Flush } = setting
            && let Some(program) = &self.program
        {
            return Compiled::run_session(program, format, lines, rows).map_err(|error| error.to_string());
        }
        let plan = &self.plan;
        let encoders = plan.nodes.iter().map(|node| {
            let is_output = matches!(node.op, Op::Emit | Op::Send { output: true, .. });
            is_output.then(|| Encoder::new(&plan.layouts[node.layout as usize]))
        });
        let answer = Mutex::default();
        let states = Mutex::default();
        let host = Arc::new(CollectingHost { plan: plan.clone(), encoders: encoders.collect(), answer, states });
        let mut chunks: VecDeque<(Chunk, Vec<u8>)> = chunks(lines, setting.rows).into();
        let mut peers = [setting.processes, setting.workers];
        while !chunks.is_empty() {
            let count = setting.cut.unwrap_or(chunks.len()).min(chunks.len());
            let mut segment: VecDeque<(Chunk, Vec<u8>)> = chunks.drain(..count).collect();
            if !chunks.is_empty() {
                // Checkpoint after the last chunk and after every second one before it.
                let checkpointed = segment.iter_mut().rev().step_by(2);
                for (chunk, _) in checkpointed {
                    chunk.barrier = Barrier::Changes;
                }
                for (chunk, _) in segment.iter_mut().rev().take(1) {
                    chunk.barrier = Barrier::AllChanges;
                }
            }
            self.run_segment(&host, format, segment, peers, setting)?;
            peers = peers.map(|count| if count == 1 { 2 } else { count - 1 });
            peers[0] = peers[0].min(setting.processes);
        }
        let (outputs, dead) = std::mem::take(&mut *lock(&host.answer));
        Ok(EngineOutput { outputs: String::from_utf8(outputs).map_err(|error| error.to_string())?, dead })
    }

    fn run_session(
        program: &Program,
        format: Format,
        lines: &str,
        rows: usize,
    ) -> Result<EngineOutput, rarog_engine::Error> {
        let mut session = program.session().start()?;
        let mut output = rarog_engine::Output::default();
        for (_, part) in chunks(lines, rows) {
            output.append(match format {
                Format::Evt => session.push_evt("", part)?,
                Format::Jsonl => session.push_json("", part)?,
            });
        }
        output.append(session.finish()?);
        let mut dead = BTreeMap::new();
        for letter in output.dead_letters() {
            *dead.entry(letter.reason).or_default() += 1;
        }
        Ok(EngineOutput { outputs: output.to_json_lines(), dead })
    }

    /// Runs a fresh engine from the last checkpoint to the next restart.
    fn run_segment(
        &self,
        host: &Arc<CollectingHost>,
        format: Format,
        chunks: VecDeque<(Chunk, Vec<u8>)>,
        [processes, threads]: [usize; 2],
        Setting { slice_rows, end, .. }: Setting,
    ) -> Result<(), String> {
        let plan = &self.plan;
        let chunk = chunks.front().map_or(0, |(chunk, _)| chunk.seq);
        let states = newest_states(&lock(&host.states)).map_err(|error| error.to_string())?;
        let states = Arc::new(round_trip(&states)?);
        let state = Mutex::new(PullState { chunks, carry_chain: TimeCarryChain::default(), batch: 0 });
        let job = PipelineJob {
            plan: plan.clone(),
            host: host.clone(),
            env: Arc::new(RunEnvironment { slice_rows, end, ..RunEnvironment::new(plan) }),
            intake: Arc::new(Lines { format, decoder: Arc::new(Decoder::new(plan)), state }),
            clock_mode: ClockMode::REPLAY,
            start: StartPoint { chunk, states, ..StartPoint::default() },
        };
        let ended = if processes == 1 {
            run(job, threads)
        } else {
            run_on_loopback(job, processes, threads, &RunOutcome::default())
        };
        ended.map_err(|error| error.to_string())
    }
}

/// Round-trips operator states through their stored representation.
fn round_trip(states: &OperatorStates) -> Result<OperatorStates, String> {
    let again = |state: &Kept| {
        let mut stored = Kept { version: state.version, since: state.since, ..Kept::default() };
        for (bin, bytes) in state.parts() {
            stored.add_part(bin, bytes.to_vec()).map_err(|error| error.to_string())?;
        }
        Ok::<Kept, String>(stored)
    };
    states.iter().map(|(node, state)| Ok((*node, again(state)?))).collect()
}
