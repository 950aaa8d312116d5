//! Applies one operator to chunks and their slices, and takes its snapshots.
//!
//! Invariant: a panic fails only the operator's own pipeline, and nothing is applied after a failure.

use super::grain::InputSlicer;
use crate::batch::{Barrier, Batch, Chunk, Rows};
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateSizeMeter;
use crate::observe::trace::TracePoint;
use crate::operators::{ClockedOperator, SplitKeyCheck};
use crate::order::numbering::{ArrivalKey, RowNumbering};
use crate::order::slice::{Cut, SliceQueue, SpillError};
use crate::run::layout::outlives_input;
use crate::run::route::is_broadcast;
use crate::state::snapshot::SnapshotWriter;
use crate::state::spill::BinOverflow;
use rarog_plan::plan::Op;
use std::sync::Arc;
use std::time::Instant;

/// A batch with more than this many slices of rows is split.
const MAX_SLICES_PER_BATCH: usize = 4;

pub struct RunnerInput {
    pub chunk: Arc<Chunk>,
    pub ports: Vec<Option<Rows>>,
    /// The arrival positions of the rows of all peers, if there are several.
    pub places: Option<Vec<ArrivalKey>>,
}

impl RunnerInput {
    pub fn of(chunk: Arc<Chunk>, rows: Option<Rows>) -> RunnerInput {
        RunnerInput { chunk, ports: vec![rows], places: None }
    }
}

/// An operator and its context.
pub struct OperatorRunner {
    pub context: OperatorContext,
    running: RunningOperator,
}

struct RunningOperator {
    clocked: ClockedOperator<dyn Operator>,
    size_meter: StateSizeMeter,
    numbering: Option<RowNumbering>,
    split_keys: Option<Box<SplitKeyCheck>>,
    open: Option<Box<OpenChunk>>,
}

/// A chunk whose input or output is in slices.
struct OpenChunk {
    input: InputSlicer,
    late: SliceQueue<()>,
    /// The operator has produced all results before this point.
    produced: Cut,
    /// The cut of the last slice that has left.
    sent: Cut,
    is_paused: bool,
    /// The current input, while the runner can continue without more.
    unfinished: Option<Arc<Chunk>>,
}

impl OperatorRunner {
    pub(crate) fn new(
        clocked: ClockedOperator<dyn Operator>,
        mut context: OperatorContext,
        peer: (usize, usize),
    ) -> OperatorRunner {
        context.peer = peer;
        let numbering = context.numbering().map(RowNumbering::new);
        let split_keys = SplitKeyCheck::new(&context).map(Box::new);
        let running =
            RunningOperator { clocked, size_meter: StateSizeMeter::default(), numbering, split_keys, open: None };
        OperatorRunner { context, running }
    }

    /// Called before the first chunk.
    pub fn begin(&mut self) {
        self.running.clocked.operator.begin(&self.context);
    }

    /// Lets the operator start its requests for a complete chunk.
    pub fn request(&mut self, RunnerInput { chunk, ports, .. }: &RunnerInput) {
        let OperatorRunner { context, running } = self;
        if !context.shared.failed() {
            let request = || running.clocked.operator.request(chunk, ports, context);
            context.shared.guard(|| format!("stream {}", context.stream()), request);
        }
    }

    /// Returns whether the next chunk can be applied.
    pub fn is_ready(&self) -> bool {
        self.running.clocked.operator.is_ready() || self.context.shared.failed()
    }

    /// Returns whether the operator has paused, and cannot continue yet.
    pub fn is_waiting(&self) -> bool {
        self.running.open.as_ref().is_some_and(|open| open.is_paused) && !self.is_ready()
    }

    /// Returns the chunk for which [`OperatorRunner::resume`] must be called before any more input.
    pub fn unfinished(&self) -> Option<&Arc<Chunk>> {
        self.running.open.as_ref()?.unfinished.as_ref()
    }

    /// Applies the next batch.
    pub fn turn(&mut self, input: RunnerInput) -> Batch {
        self.guarded(input.chunk.clone(), |running, context| running.accept(input, context))
    }

    /// Returns the next results of the [unfinished](OperatorRunner::unfinished) chunk.
    pub fn resume(&mut self, chunk: Arc<Chunk>) -> Batch {
        self.guarded(chunk.clone(), |running, context| match &running.open {
            Some(open) if open.sent < open.produced => running.next_slice(chunk, context),
            _ => running.apply(chunk, vec![None; context.node().inputs.len().max(1)], context),
        })
    }

    fn guarded(
        &mut self,
        chunk: Arc<Chunk>,
        step: impl FnOnce(&mut RunningOperator, &OperatorContext) -> Result<Batch, SpillError>,
    ) -> Batch {
        let OperatorRunner { context, running } = self;
        let shared = &context.shared;
        shared.fail_if_aborted();
        if !shared.failed() {
            match shared.guard(|| format!("stream {}", context.stream()), || step(running, context)) {
                Some(Ok(batch)) => return batch,
                Some(Err(error)) => shared.fail(error.to_string()),
                None => {}
            }
        }
        running.open = None;
        Batch::new(chunk, None)
    }

    /// Called after the last chunk.
    pub fn end(&self) {
        let OperatorContext { shared, node, run_ends, .. } = &self.context;
        shared.discarded(self.running.clocked.operator.open());
        self.running.clocked.operator.end(&self.context);
        for (state, counts) in run_ends.take().into_iter().enumerate() {
            let mut all = shared.env.counters.run_ends.lock();
            let totals = all.entry(*node).or_default();
            totals.resize(totals.len().max(state + 1), Default::default());
            for (total, count) in totals[state].iter_mut().zip(counts) {
                *total += count;
            }
        }
    }
}

impl RunningOperator {
    fn open(&mut self, context: &OperatorContext) -> &mut OpenChunk {
        self.open.get_or_insert_with(|| {
            Box::new(OpenChunk {
                input: InputSlicer::new(context),
                late: SliceQueue::new(context.shared.slices.clone()),
                produced: Cut::START,
                sent: Cut::START,
                is_paused: false,
                unfinished: None,
            })
        })
    }

    fn accept(&mut self, mut input: RunnerInput, context: &OperatorContext) -> Result<Batch, SpillError> {
        if self.open.is_none() {
            retain_state(&mut self.clocked, input.chunk.seq, context);
            if let Some(numbering) = &mut self.numbering {
                numbering.begin_chunk();
            }
        }
        if self.open.is_some() || input.chunk.slice.is_some() {
            input = self.open(context).input.regroup(input)?;
            if input.chunk.cut() == Some(Cut::START) {
                return Ok(Batch::new(input.chunk, None));
            }
        }
        let RunnerInput { chunk, mut ports, places } = input;
        let inputs = context.node().inputs.len().min(ports.len());
        if let Some(split_keys) = &mut self.split_keys {
            split_keys.check(&chunk, &ports[..inputs], context);
        }
        if let Some(numbering) = &mut self.numbering {
            numbering.number(&mut ports[..inputs], places);
        }
        self.apply(chunk, ports, context)
    }

    fn apply(
        &mut self,
        chunk: Arc<Chunk>,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Result<Batch, SpillError> {
        // A sequence does this itself, for the rows that pass its filters.
        if matches!(context.node().op, Op::Window { .. } | Op::Join(_) | Op::Lookup(_) | Op::Process { .. }) {
            for rows in ports.iter().take(context.node().inputs.len()).flatten() {
                context.output.fit(rows);
            }
        }
        let mut rows = self.clocked.apply(&chunk, ports, context);
        if let Some(of) = context.tracer() {
            of.output(context.plan(), TracePoint { chunk: chunk.seq, node: context.node }, &mut rows);
        }
        let output = &context.output;
        let pause = output.applied(&chunk, rows.as_ref());
        let late = context.late_rows(&chunk);
        if !context.is_continued() {
            self.snapshot(&chunk, context);
            let is_small = rows.as_ref().map_or(0, Rows::len) / MAX_SLICES_PER_BATCH
                <= context.shared.slices.rows.max(output.rows());
            if is_small && self.open.is_none() && output.queue.borrow().is_empty() {
                return Ok(Batch { chunk, rows, late, front: context.front.take() });
            }
        }
        let open = self.open(context);
        let of_input = chunk.cut().map(|cut| open.input.of_results(cut));
        open.produced = pause.into_iter().chain(of_input).fold(Cut::END, Cut::min).max(open.produced);
        open.is_paused = pause.is_some();
        if let Some(rows) = rows {
            debug_assert!(Cut::before(&rows, 0) >= open.sent, "a result precedes an earlier cut");
            output.queue.borrow_mut().push((), 0, rows);
        }
        if let Some(late) = late {
            open.late.push((), 0, late);
        }
        self.next_slice(chunk, context)
    }

    fn next_slice(&mut self, chunk: Arc<Chunk>, context: &OperatorContext) -> Result<Batch, SpillError> {
        let merged = |parts: Vec<((), Rows)>| Rows::in_order(parts.into_iter().map(|((), rows)| rows).collect());
        let open = self.open(context);
        let (rows, end) = context.output.queue.borrow_mut().pop(open.produced.in_stream(0))?;
        let late = open.late.pop_all(end)?;
        open.sent = end.cut;
        open.unfinished = (open.is_paused || open.sent < open.produced).then(|| chunk.clone());
        let cut = Some(end.cut).filter(|cut| *cut != Cut::END);
        if cut.is_none() {
            self.open = None;
        }
        Ok(Batch { chunk: chunk.with_cut(cut), rows: merged(rows), late: merged(late), front: context.front.take() })
    }

    /// Takes the snapshot that a chunk asks for, or measures the state.
    fn snapshot(&mut self, chunk: &Chunk, context: &OperatorContext) {
        let RunningOperator { clocked, size_meter, .. } = self;
        let gauges = &context.shared.env.gauges;
        if !clocked.operator.has_state() || is_copy(context) {
            return;
        }
        // A barrier's snapshot provides the size for free.
        if chunk.barrier == Barrier::None && size_meter.is_due(gauges) {
            let began = Instant::now();
            let mut weighed = SnapshotWriter::measuring();
            clocked.snapshot(&mut weighed, context);
            size_meter.report_footprint(gauges, context.node, clocked.operator.footprint());
            size_meter.measured(gauges, context.node, weighed.state_bytes(), began);
        }
        let mut snapshot = match chunk.barrier {
            Barrier::None => return,
            Barrier::Whole => {
                SnapshotWriter::default().with_overflow(BinOverflow::new(&context.shared.env.spill, chunk.seq))
            }
            _ if context.shared.layout.processes > 1 && outlives_input(&context.node().op, chunk) => {
                SnapshotWriter::default()
            }
            Barrier::Changes | Barrier::AllChanges => {
                let changes = SnapshotWriter::of_changes(chunk.seq);
                if chunk.barrier == Barrier::AllChanges { changes.complete() } else { changes }
            }
        };
        let began = Instant::now();
        clocked.snapshot(&mut snapshot, context);
        snapshot.finish();
        let took = began.elapsed();
        if size_meter.is_footprint_due() {
            size_meter.report_footprint(gauges, context.node, clocked.operator.footprint());
        }
        size_meter.known(gauges, context.node, snapshot.state_bytes());
        context.shared.put_snapshot(chunk.seq, context.node, snapshot, context.peer.0, took);
    }
}

/// Returns whether the first process has the same state.
fn is_copy(context: &OperatorContext) -> bool {
    context.shared.layout.process > 0 && is_broadcast(&context.node().op)
}

/// Serializes an operator's state before a chunk, if a recording or a segment of the retained input begins there.
fn retain_state(clocked: &mut ClockedOperator<dyn Operator>, chunk: u64, context: &OperatorContext) {
    let requests = &context.shared.env.snapshots;
    if requests.may_want(chunk) && !is_copy(context) && clocked.operator.has_state() {
        requests.serve(chunk, context.node, |snapshot| clocked.snapshot(snapshot, context));
    }
    if let Some(retention) = context.shared.env.retention.as_ref().filter(|of| of.wants_snapshot(chunk))
        && clocked.operator.has_state()
    {
        let began = Instant::now();
        let mut snapshot = SnapshotWriter::for_replay();
        clocked.snapshot(&mut snapshot, context);
        retention.add_snapshot(chunk, context.node, snapshot, began.elapsed());
    }
}
