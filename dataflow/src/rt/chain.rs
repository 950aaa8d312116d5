//! Applies fused operators to a batch, one after the other, and records their metrics.

use super::runner::{OperatorRunner, RunnerInput};
use crate::batch::{Batch, Rows};
use crate::interface::filter_index::IndexedPort;
use crate::interface::{OperatorContext, PartialAggregates};
use crate::observe::gauge::{Stopwatch, ThreadTurn};
use rarog_plan::plan::{NodeId, Op};
use std::sync::Arc;

/// Fused nodes, each of which reads the output of the previous one.
pub struct OperatorChain {
    runners: Vec<OperatorRunner>,
    turn: Arc<ThreadTurn>,
}

/// The input of a chain's first node.
pub struct ChainInput {
    pub rows: RunnerInput,
    pub partials: Option<PartialAggregates>,
}

impl From<Batch> for ChainInput {
    fn from(Batch { chunk, rows, .. }: Batch) -> ChainInput {
        ChainInput { rows: RunnerInput::of(chunk, rows), partials: None }
    }
}

impl OperatorChain {
    pub fn new(runners: Vec<OperatorRunner>, turn: Arc<ThreadTurn>) -> OperatorChain {
        OperatorChain { runners, turn }
    }

    /// Makes each batch yield exactly one.
    pub fn without_slices(mut self) -> OperatorChain {
        for runner in &mut self.runners {
            runner.context.output.without_slices();
        }
        self
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.runners.iter().map(|runner| runner.context.node)
    }

    /// The context of the first node.
    pub fn context(&self) -> &OperatorContext {
        &self.runners[0].context
    }

    pub fn first(&mut self) -> &mut OperatorRunner {
        &mut self.runners[0]
    }

    pub fn add_indexed_port(&mut self, port: IndexedPort) {
        self.runners[0].context.indexed_ports.push(port);
    }

    /// Called before the first chunk.
    pub fn begin(&mut self) {
        for runner in &mut self.runners {
            runner.begin();
        }
    }

    /// Applies the next batch. [`OperatorChain::resume`] must have nothing left.
    pub fn turn(&mut self, ChainInput { rows, partials }: ChainInput) -> Batch {
        // Table changes do not count as input rows of a lookup.
        let node = self.context().node();
        let counted = if matches!(node.op, Op::Lookup(_)) { 1 } else { node.inputs.len() };
        let taken = partials.as_ref().map_or_else(|| rows.ports.iter().take(counted).map(count).sum(), |of| of.records);
        self.context().partials.set(partials);
        let mut stopwatch = Stopwatch::start(&rows.chunk);
        let batch = self.step(0, taken, &mut stopwatch, |runner| runner.turn(rows));
        self.pass_on(0, batch, stopwatch)
    }

    /// Returns the next batch that needs no further input.
    pub fn resume(&mut self) -> Option<Batch> {
        let mut last_first = self.runners.iter().enumerate().rev();
        let (index, chunk) = last_first.find_map(|(index, runner)| Some((index, runner.unfinished()?.clone())))?;
        let mut stopwatch = Stopwatch::start(&chunk);
        let batch = self.step(index, 0, &mut stopwatch, |runner| runner.resume(chunk));
        Some(self.pass_on(index, batch, stopwatch))
    }

    /// Applies the nodes after the one that has produced a batch.
    fn pass_on(&mut self, producer: usize, mut batch: Batch, mut stopwatch: Stopwatch) -> Batch {
        for index in producer + 1..self.runners.len() {
            let Batch { chunk, rows, .. } = batch;
            batch = self.step(index, count(&rows), &mut stopwatch, |runner| runner.turn(RunnerInput::of(chunk, rows)));
        }
        batch
    }

    fn step(
        &mut self,
        index: usize,
        taken: u64,
        stopwatch: &mut Stopwatch,
        apply: impl FnOnce(&mut OperatorRunner) -> Batch,
    ) -> Batch {
        let runner = &mut self.runners[index];
        let node = runner.context.node;
        self.turn.begin(node, stopwatch.last());
        let batch = apply(runner);
        if let Some(retention) = runner.context.shared.env.retention.as_ref().filter(|_| batch.rows.is_some()) {
            retention.add_output(&batch.chunk);
        }
        runner.context.shared.env.gauges.passed(node, &batch.chunk, taken, batch.rows.as_ref(), stopwatch.lap());
        self.turn.end();
        batch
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
