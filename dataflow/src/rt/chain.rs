//! Applies operators to chunks in sequence, and records metrics and snapshots.
//!
//! Invariant: a panic fails only the operator's own pipeline, and nothing is applied after a failure.

use super::route::is_replicated;
use crate::arrival;
use crate::arrival_order::ArrivalOrder;
use crate::batch::{Barrier, Batch, Chunk, Rows};
use crate::filter_index::IndexedPort;
use crate::gauge::{StateSizeMeter, Stopwatch, ThreadTurn};
use crate::operators::{Operator, OperatorContext, PartialAggregates};
use crate::snapshot::SnapshotWriter;
use crate::trace::TracePoint;
use rarog_plan::plan::{NodeId, Op};
use std::sync::Arc;
use std::time::Instant;

/// An operator and its context.
pub struct OperatorRunner {
    operator: Box<dyn Operator>,
    context: OperatorContext,
    size_meter: StateSizeMeter,
    /// The order for numbering its rows, unless they are numbered where several peers' rows are merged.
    numbering: Option<Arc<ArrivalOrder>>,
    /// This peer's index, and the number of peers that share the keys.
    peer: (usize, usize),
}

impl OperatorRunner {
    pub fn new(
        operator: Box<dyn Operator>,
        context: OperatorContext,
        numbering: Option<Arc<ArrivalOrder>>,
        peer: (usize, usize),
    ) -> OperatorRunner {
        OperatorRunner { operator, context, size_meter: StateSizeMeter::default(), numbering, peer }
    }

    /// Applies one chunk.
    fn turn(&mut self, chunk: Arc<Chunk>, mut ports: Vec<Option<Rows>>) -> Batch {
        let OperatorRunner { operator, context, size_meter, numbering, peer } = self;
        if context.shared.failed() {
            return Batch { chunk, rows: None, late: None };
        }
        let what = || format!("stream {}", context.stream());
        let applied = context.shared.guard(what, || {
            if let Some(order) = numbering {
                arrival::number(order, &mut ports, None);
            }
            retain_state(&mut **operator, chunk.seq, context);
            let mut rows = operator.apply(&chunk, ports, context);
            if let Some(of) = context.tracer() {
                of.output(context.plan(), TracePoint { chunk: chunk.seq, node: context.node }, &mut rows);
            }
            let late = context.late_rows(&chunk);
            let gauges = &context.shared.counters.gauges;
            let Some(version) = operator.state_version().filter(|_| !is_copy(context)) else { return (rows, late) };
            // A barrier's snapshot provides the size for free.
            if chunk.barrier == Barrier::None && size_meter.is_due(gauges) {
                let began = Instant::now();
                let mut weighed = SnapshotWriter::measuring(version);
                operator.snapshot(&mut weighed, context);
                size_meter.measured(gauges, context.node, weighed.state_bytes(), began);
            }
            let mut snapshot = match chunk.barrier {
                Barrier::None => return (rows, late),
                Barrier::Whole => SnapshotWriter::new(version),
                Barrier::Changes | Barrier::AllChanges => {
                    let version = operator.changes_version().unwrap_or(version);
                    let changes = SnapshotWriter::of_changes(version, chunk.seq).at_peer(*peer);
                    if chunk.barrier == Barrier::AllChanges { changes.complete() } else { changes }
                }
            };
            let began = Instant::now();
            operator.snapshot(&mut snapshot, context);
            let took = began.elapsed();
            size_meter.known(gauges, context.node, snapshot.state_bytes());
            context.shared.put_snapshot(chunk.seq, context.node, snapshot, peer.0, took);
            (rows, late)
        });
        let (rows, late) = applied.unwrap_or_default();
        Batch { chunk, rows, late }
    }

    /// Called after the last chunk.
    fn end(&self) {
        let OperatorContext { shared, node, run_ends, .. } = &self.context;
        shared.discarded(self.operator.open());
        self.operator.end(&self.context);
        for (state, counts) in run_ends.take().into_iter().enumerate() {
            let mut all = shared.counters.run_ends.lock();
            let totals = all.entry(*node).or_default();
            totals.resize(totals.len().max(state + 1), Default::default());
            for (total, count) in totals[state].iter_mut().zip(counts) {
                *total += count;
            }
        }
    }
}

/// Returns whether the first process has the same state.
fn is_copy(context: &OperatorContext) -> bool {
    context.shared.layout.process > 0 && is_replicated(&context.node().op)
}

/// Serializes an operator's state before a chunk, if a recording or a segment of the retained input begins there.
fn retain_state(operator: &mut dyn Operator, chunk: u64, context: &OperatorContext) {
    let requests = &context.shared.counters.snapshots;
    if requests.may_want(chunk)
        && let Some(version) = operator.state_version().filter(|_| !is_copy(context))
    {
        requests.serve(chunk, context.node, version, |snapshot| operator.snapshot(snapshot, context));
    }
    if let Some(retention) = context.shared.counters.retention.as_ref().filter(|of| of.wants_snapshot(chunk))
        && let Some(version) = operator.state_version()
    {
        let began = Instant::now();
        let mut snapshot = SnapshotWriter::for_replay(version);
        operator.snapshot(&mut snapshot, context);
        retention.add_snapshot(chunk, context.node, snapshot, began.elapsed());
    }
}

/// Fused nodes, each of which reads the output of the previous one.
pub struct OperatorChain {
    runners: Vec<OperatorRunner>,
    turn: Arc<ThreadTurn>,
}

impl OperatorChain {
    pub fn new(runners: Vec<OperatorRunner>, turn: Arc<ThreadTurn>) -> OperatorChain {
        OperatorChain { runners, turn }
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.runners.iter().map(|runner| runner.context.node)
    }

    /// The context of the first node.
    pub fn context(&self) -> &OperatorContext {
        &self.runners[0].context
    }

    pub fn add_indexed_port(&mut self, port: IndexedPort) {
        self.runners[0].context.indexed_ports.push(port);
    }

    /// Called before the first chunk.
    pub fn begin(&mut self) {
        for of in &mut self.runners {
            of.operator.begin(&of.context);
        }
    }

    /// Lets the first node start its requests for a complete chunk.
    pub fn request(&mut self, chunk: &Chunk, ports: &[Option<Rows>]) {
        let OperatorRunner { operator, context, .. } = &mut self.runners[0];
        if !context.shared.failed() {
            context.shared.guard(|| format!("stream {}", context.stream()), || operator.request(chunk, ports, context));
        }
    }

    /// Returns whether the next chunk can be applied.
    pub fn is_ready(&self) -> bool {
        self.runners[0].operator.is_ready() || self.runners[0].context.shared.failed()
    }

    /// Applies one chunk. `ports` holds the input rows of the first node.
    pub fn turn(
        &mut self,
        chunk: Arc<Chunk>,
        mut ports: Vec<Option<Rows>>,
        partials: Option<PartialAggregates>,
    ) -> Batch {
        let mut combined = partials.as_ref().map(|partials| partials.records);
        self.context().partials.set(partials);
        let mut stopwatch = Stopwatch::start(&chunk);
        let mut batch = Batch { chunk, rows: None, late: None };
        for turns in &mut self.runners {
            // Table changes do not count as input rows of a lookup.
            let counted = if matches!(turns.context.node().op, Op::Lookup(_)) { 1 } else { ports.len() };
            let taken = combined.take().unwrap_or_else(|| ports[..counted].iter().map(count).sum());
            let node = turns.context.node;
            self.turn.begin(node, stopwatch.last());
            batch = turns.turn(batch.chunk, ports);
            let gauges = &turns.context.shared.counters.gauges;
            gauges.passed(node, &batch.chunk, taken, batch.rows.as_ref(), stopwatch.lap());
            self.turn.end();
            ports = vec![batch.rows.take()];
        }
        Batch { rows: ports.pop().flatten(), ..batch }
    }

    /// Called after the last chunk.
    pub fn end(&self) {
        for runner in &self.runners {
            runner.end();
        }
    }
}

/// Returns the number of rows.
pub fn count(rows: &Option<Rows>) -> u64 {
    rows.as_ref().map_or(0, Rows::len) as u64
}
