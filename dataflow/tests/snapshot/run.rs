//! Runs the part of an input between two barriers.

use parking_lot::Mutex;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, DecodedChunk, Decoder, TimeCarryChain};
use rarog_dataflow::encode::Encoder;
use rarog_dataflow::rt::{self, Intake, PipelineJob, PreparedOperators, PullResult, StartPoint};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates, later_states, newest_states};
use rarog_lang::plan::{Op, Plan};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Chunks `first..=last` of an input split into chunks of `rows` lines. A final empty chunk ends the input.
#[derive(Clone)]
pub struct Part<'i> {
    pub input: &'i [String],
    pub rows: usize,
    pub first: usize,
    pub last: usize,
    pub states: OperatorStates,
    /// Operators with preloaded state, for a single worker.
    pub operators: Option<Arc<PreparedOperators>>,
    /// The number of chunks between incremental snapshots. `None` takes one full snapshot at the end.
    pub changes: Option<usize>,
    pub slice_rows: Option<usize>,
    /// The number of sources. They take turns, a chunk at a time.
    pub sources: usize,
}

impl<'i> Part<'i> {
    pub fn whole(input: &'i [String], rows: usize) -> Part<'i> {
        let last = input.len().div_ceil(rows);
        let states = OperatorStates::new();
        Part { input, rows, first: 0, last, states, operators: None, changes: None, slice_rows: None, sources: 1 }
    }

    fn barrier(&self, chunk: usize) -> Barrier {
        match self.changes {
            None if chunk == self.last => Barrier::Whole,
            Some(_) if chunk == self.last => Barrier::AllChanges,
            Some(every) if chunk.is_multiple_of(every) => Barrier::Changes,
            _ => Barrier::None,
        }
    }
}

/// The results of a run.
#[derive(Default)]
pub struct RunResult {
    /// Pairs of node and record, sorted by node.
    pub outputs: Vec<(u32, String)>,
    pub dead: u64,
    /// Keyed by the last chunk that the snapshot covers.
    pub snapshots: BTreeMap<u64, OperatorStates>,
}

pub const CLOCK: ClockMode = ClockMode::REPLAY;

struct CollectingHost {
    encoders: Vec<Option<Encoder>>,
    ran: Mutex<RunResult>,
}

impl Host for CollectingHost {
    fn completed(&self, completed: CompletedChunk) {
        let mut ran = self.ran.lock();
        for output in &completed.outputs {
            let Some(encoder) = &self.encoders[output.node as usize] else { continue };
            for row in 0..output.rows.len() {
                let mut line = Vec::new();
                encoder.jsonl(&mut line, &output.rows, row);
                ran.outputs.push((output.node, String::from_utf8(line).unwrap()));
            }
        }
        if let Some(states) = completed.states {
            ran.snapshots.insert(completed.chunk.seq, states);
        }
    }
    fn dead(&self, _: DeadRecord) {
        self.ran.lock().dead += 1;
    }
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

struct Chunks(Mutex<std::vec::IntoIter<Box<dyn FnOnce() -> DecodedChunk + Send>>>);

impl Intake for Chunks {
    fn pull(&self) -> PullResult {
        self.0.lock().next().map_or(PullResult::End, PullResult::Chunk)
    }
    fn on_data(&self, _: Box<dyn Fn() + Send + Sync>) {}
}

pub fn plan(text: &str) -> Arc<Plan> {
    let compiled = rarog_lang::compile::compile(text, &Default::default());
    Arc::new(compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics)))
}

/// Runs a part on `workers` workers, with a barrier after its last chunk.
pub fn run(plan: &Arc<Plan>, part: Part<'_>, workers: usize) -> RunResult {
    let decoder = Arc::new(Decoder::new(plan));
    let mut carry_chain = TimeCarryChain::default();
    let end = part.input.len().div_ceil(part.rows);
    let mut chunks: Vec<Box<dyn FnOnce() -> DecodedChunk + Send>> = Vec::new();
    for seq in part.first..=part.last {
        let lines = part.input.chunks(part.rows).nth(seq).unwrap_or_default().join("\n");
        let source = (seq % part.sources) as u32;
        let chunk = Chunk { seq: seq as u64, source, end: seq == end, barrier: part.barrier(seq), ..Chunk::default() };
        let decoder = decoder.clone();
        let carry = carry_chain.carry();
        chunks.push(Box::new(move || decoder.lines(chunk, lines.as_bytes(), &carry)));
    }
    let encoder = |node: &rarog_lang::plan::Node| {
        matches!(node.op, Op::Emit).then(|| Encoder::new(&plan.layouts[node.layout as usize]))
    };
    let kept = Arc::new(CollectingHost { encoders: plan.nodes.iter().map(encoder).collect(), ran: Mutex::default() });
    let job = PipelineJob {
        plan: plan.clone(),
        host: kept.clone(),
        env: Arc::new(RunEnvironment { slice_rows: part.slice_rows, ..RunEnvironment::new(plan) }),
        intake: Arc::new(Chunks(Mutex::new(chunks.into_iter()))),
        clock_mode: ClockMode { sources: part.sources as _, ..CLOCK },
        start: StartPoint {
            chunk: part.first as u64,
            states: Arc::new(part.states),
            operators: part.operators,
            ..StartPoint::default()
        },
    };
    rt::run(job, workers).unwrap();
    let mut ran = std::mem::take(&mut *kept.ran.lock());
    ran.outputs.sort_by_key(|(node, _)| *node);
    ran
}

/// Runs an input in legs of `(chunks, workers)`, then the rest on one worker. For `changes`, see [`Part::changes`].
pub fn in_legs(
    plan: &Arc<Plan>,
    input: &[String],
    rows: usize,
    legs: &[(usize, usize)],
    changes: Option<usize>,
) -> RunResult {
    let mut whole = RunResult::default();
    let end = input.len().div_ceil(rows);
    let mut part = Part { changes, ..Part::whole(input, rows) };
    for (leg, &(chunks, workers)) in legs.iter().chain([&(end + 1, 1)]).enumerate() {
        if part.first > end {
            break;
        }
        part.last = (part.first + chunks - 1).min(end);
        part.operators = (workers == 1).then(|| standby_operators(plan, &whole.snapshots)).flatten();
        part.slice_rows = (leg % 2 == 0).then_some(3);
        let ran = run(plan, part.clone(), workers);
        whole.outputs.extend(ran.outputs);
        whole.dead += ran.dead;
        part.first = part.last + 1;
        whole.snapshots.extend(ran.snapshots);
        part.states = stored(&newest_states(&whole.snapshots).unwrap());
        if leg % 3 == 2 {
            // Treat the state as imported, so that the next run rewrites all of it incrementally.
            for state in part.states.values_mut() {
                state.since = None;
            }
            whole.snapshots.clear();
        }
    }
    whole.outputs.sort_by_key(|(node, _)| *node);
    whole
}

/// Restores operators from an earlier snapshot, then applies the later changes.
fn standby_operators(plan: &Arc<Plan>, snapshots: &BTreeMap<u64, OperatorStates>) -> Option<Arc<PreparedOperators>> {
    let known = *snapshots.keys().nth(snapshots.len() / 2)?;
    let until: BTreeMap<u64, OperatorStates> =
        snapshots.range(..=known).map(|(chunk, states)| (*chunk, states.clone())).collect();
    let states = Arc::new(stored(&newest_states(&until).unwrap()));
    let start = StartPoint { chunk: known + 1, states, ..StartPoint::default() };
    let operators = PreparedOperators::new(plan, CLOCK, &start).unwrap();
    let later = later_states(snapshots, known, |node| operators.takes_changes(*node)).unwrap();
    operators.follow(&later).unwrap();
    Some(Arc::new(operators))
}

/// Round-trips states through their stored parts.
pub fn stored(states: &OperatorStates) -> OperatorStates {
    let again = |state: &OperatorState| {
        let mut stored = OperatorState { version: state.version, since: state.since, ..OperatorState::default() };
        for (bin, bytes) in state.parts() {
            stored.add_part(bin, bytes.to_vec()).unwrap();
        }
        stored
    };
    states.iter().map(|(node, state)| (*node, again(state))).collect()
}
