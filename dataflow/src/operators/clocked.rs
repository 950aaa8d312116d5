//! An operator together with the clock that tells it the time.

use super::alarm::clock_change::{with_key_clocks, with_single_watermark};
use super::build::{build_keyed, build_operator};
use super::keyed::spilling::Spilling;
use super::watermark::per_key::PerKey;
use crate::batch::{Chunk, Rows};
use crate::clock::history::StreamHistory;
use crate::clock::keys::side_inputs::reads_corrections;
use crate::clock::{Progress, StreamClock, WatermarkSpan};
use crate::interface::{Operator, OperatorContext};
use crate::limits::max_ahead_ns;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::FOREVER;
use rarog_plan::plan::{Op, Window};
use std::sync::Arc;

/// Spreads the epochs of a key over the range of hashes.
const EPOCH_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

pub(crate) struct ClockedOperator<O: ?Sized = dyn Operator + Send> {
    pub operator: Box<O>,
    /// `None` if it does not depend on time, or has a clock for each key.
    clock: Option<Box<StreamClock>>,
    /// Whether it would count a corrected window twice.
    refuses_corrections: bool,
    /// See [`Plan::refuses_future`](rarog_plan::plan::Plan::refuses_future).
    refuses_future: bool,
}

fn has_deadlines(op: &Op) -> bool {
    match op {
        Op::Window { window, .. } => !matches!(window, Window::Count { .. }),
        op => matches!(op, Op::Join(_) | Op::Sequence(_) | Op::Alarm(_)),
    }
}

fn without_corrections(port: usize, rows: Rows, context: &OperatorContext) -> Option<Rows> {
    let (late, kept): (Vec<u32>, Vec<u32>) = (0..rows.len() as u32).partition(|row| rows.is_correction(*row as usize));
    for row in late {
        context.late(port, &rows, row as usize);
    }
    rows.select(&kept)
}

fn without_future(port: usize, rows: Rows, chunk: &Chunk, context: &OperatorContext) -> Option<Rows> {
    let latest = chunk.now.map_or(FOREVER, |now| now.saturating_add(max_ahead_ns()));
    if rows.time.iter().all(|time| *time <= latest) {
        return Some(rows);
    }
    let (future, kept): (Vec<u32>, Vec<u32>) =
        (0..rows.len() as u32).partition(|row| rows.time[*row as usize] > latest);
    context.refuse_future(chunk, port, rows.take(&future));
    rows.select(&kept)
}

impl ClockedOperator {
    /// Builds the operator of a node, with one instance per key if it uses per-key clocks.
    pub fn build(context: &OperatorContext) -> Result<ClockedOperator, String> {
        let operator: Box<dyn Operator + Send> = match context.plan().key_clock(context.node) {
            Some((clock, keys)) => Box::new(PerKey::new(clock, keys, context)?),
            None if has_deadlines(&context.node().op) && context.plan().can_spill(context.node()) => {
                Box::new(Spilling::new(build_keyed(context)?))
            }
            None => build_operator(context)?,
        };
        Ok(ClockedOperator::new(operator, context))
    }

    /// Forgets that it can move to another thread.
    pub fn into_local(self) -> ClockedOperator<dyn Operator> {
        let ClockedOperator { operator, clock, refuses_corrections, refuses_future } = self;
        ClockedOperator { operator, clock, refuses_corrections, refuses_future }
    }
}

impl<O: Operator + ?Sized> ClockedOperator<O> {
    pub fn new(operator: Box<O>, context: &OperatorContext) -> ClockedOperator<O> {
        let accumulates = matches!(
            context.node().op,
            Op::Window { .. } | Op::AggregateRunning { .. } | Op::Remember(_) | Op::Sequence(_) | Op::Join(_)
        );
        ClockedOperator {
            operator,
            clock: StreamClock::new(&context.for_clock()).map(Box::new),
            refuses_corrections: accumulates && reads_corrections(context.plan(), context.node),
            refuses_future: context.plan().refuses_future(context.node),
        }
    }

    /// `ports` can end with the rows of side inputs.
    pub fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let plan = context.plan();
        let history = chunk.history.as_ref().map(|history| StreamHistory::of_node(history, plan, context.node));
        context.history.set(history);
        let inputs = context.node().inputs.len().max(1).min(ports.len());
        for (index, port) in ports[..inputs].iter_mut().enumerate() {
            if let Some(history) = history {
                *port = port.take().and_then(|rows| history.prepare_input(&context.node().op, rows));
            }
            if self.refuses_future && index < context.node().record_inputs().len() {
                *port = port.take().and_then(|rows| without_future(index, rows, chunk, context));
            }
            if self.refuses_corrections {
                *port = port.take().and_then(|rows| without_corrections(index, rows, context));
            }
        }
        let Some(clock) = &mut self.clock else {
            return self.operator.apply(chunk, &Progress::TIMELESS, ports, context);
        };
        clock.follow_fronts(chunk, &ports[inputs..]);
        ports.truncate(inputs);
        let rows = self.operator.apply(chunk, &clock.over(chunk, &context.for_clock()), ports, context);
        if !context.is_paused() {
            clock.pass(chunk, &context.for_clock());
            context.shared.env.gauges.set_watermark(context.node, clock.watermark());
            context.shared.env.gauges.set_tolerance(context.node, clock.tolerance());
        }
        rows.map(|rows| context.finished(rows))
    }

    pub fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&self.clock.as_ref().map(|clock| clock.saved()));
        self.operator.snapshot(into, context);
    }

    pub fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let mut from = *from;
        let is_alarm = matches!(context.node().op, Op::Alarm(_));
        match (&mut self.clock, from.take_front()?) {
            (Some(clock), Some(saved)) => {
                self.operator.restore(&from.with_clock(&clock.restore(saved, context.plan())), context)
            }
            (None, None) => self.operator.restore(&from, context),
            (Some(_), None) if is_alarm => with_single_watermark(&from, |from| self.operator.restore(from, context)),
            (None, Some(saved)) if is_alarm => {
                with_key_clocks(&from, &saved, context, |from| self.operator.restore(from, context))
            }
            (Some(_), None) | (None, Some(_)) => Err(SnapshotError::Damaged),
        }
    }

    /// Moves the watermark back before merging in keys whose watermarks lie within `span`.
    pub fn step_back(&mut self, span: WatermarkSpan, context: &OperatorContext) {
        // Every member has all rows of a table.
        if let Some(clock) = &mut self.clock
            && !matches!(context.node().op, Op::Table(_) | Op::Changes(_))
        {
            self.operator.step_back(clock.watermark(), span.lowest);
            clock.step_back(span);
        }
    }
}

impl OperatorContext {
    /// Gives results their origins and causes. After its key's clock was set back, a result also gets another rank, and so another id.
    #[inline]
    pub(crate) fn finished(&self, mut rows: Rows) -> Rows {
        if let Some(history) = self.history.get() {
            history.mark_results(&self.node().op, &mut rows);
        }
        if let (epoch @ 1.., Some(ranks)) = (self.key_epoch.get(), &mut rows.rank) {
            for rank in Arc::make_mut(ranks) {
                // A reader with the same clocks does this again, which must not undo it.
                rank.key = rank.key.wrapping_add(u64::from(epoch).wrapping_mul(EPOCH_MULTIPLIER));
            }
        }
        if self.has_ids() {
            self.identify_firings(&mut rows);
        }
        let Some(limit) = self.position_limit.get() else { return rows };
        for pos in Arc::make_mut(&mut rows.pos) {
            *pos = limit.min(*pos);
        }
        rows.sorted()
    }
}
