//! Accumulates records into aggregate states, and turns states into result records.
//!
//! Results are computed by kernels over a synthetic layout, so that a window of a thousand keys costs a few vector
//! operations and not a thousand walks over expressions:
//!
//! ```text
//! call 0 … call n-1 │ key 0 … key m-1 │ _partition │ window_start │ window_end │ _revision
//! ```

pub(crate) mod accumulator;
pub(super) mod held;
mod numbers;
pub(super) mod ranked_counts;
pub(super) mod released;
pub(super) mod running;
pub(super) mod sketch;
pub(super) mod skipped_values;

use crate::batch::result_rank::ResultRank;
use crate::batch::{Chunk, EventTypes, Released, Rows, phase};
use crate::column::{Column, Prim, from_values};
use crate::interface::OperatorContext;
use crate::interface::output::extra_weight;
use crate::kernel::Kernel;
use crate::operators::row_expr::RowEvaluator;
use crate::state::heap_size::heap_size;
use crate::state::key::partition_text;
use crate::state::snapshot::{SnapshotError, SnapshotReader};
use crate::state::sparse::{CompactionTrigger, SlotMapping};
use accumulator::{Accumulators, Argument, Rank, SavedAccumulator};
use held::HeldExpr;
use rarog_plan::eval::interpreter::revision;
use rarog_plan::plan::{
    AccumulatorKind, Aggregate, AggregateCall, AggregateFn, BinOp, ColumnDef, Expr, Layout, Op, Window,
};
use rarog_plan::value::{Type, Value};
use sketch::EXACT_VALUES;
use skipped_values::SummedTerms;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;

/// A compiled aggregate.
pub struct AggregateCalls {
    /// The kind and argument kernel of each accumulator.
    states: Vec<(AccumulatorKind, Option<Kernel>)>,
    /// By accumulator.
    terms: Vec<Option<SummedTerms>>,
    /// By accumulator.
    held: Vec<Option<HeldExpr>>,
    /// Evaluates `held`.
    evaluator: RefCell<RowEvaluator>,
    /// For each call its function and the state it reads.
    calls: Vec<(AggregateFn, usize)>,
    keys: usize,
    /// Whether an item reads `_partition`.
    reads_partition: bool,
    items: Vec<Kernel>,
    sliding: AccumulatorSet,
}

/// Some of the first 64 accumulators of an aggregate.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct AccumulatorSet(u64);

impl AccumulatorSet {
    pub fn has(self, state: usize) -> bool {
        state < 64 && self.0 >> state & 1 == 1
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The accumulators of all groups in one pane or window, by slot.
pub struct Groups {
    states: Vec<Accumulators>,
    slots: usize,
}

heap_size!(Groups { states });

/// Arguments of all states over a batch.
pub type Arguments = Vec<Argument>;

impl AggregateCalls {
    /// Compiles an aggregate over the node's input, whose groups have `keys` keys.
    pub fn new(aggregate: &Aggregate, keys: usize, context: &OperatorContext) -> AggregateCalls {
        let layout = context.input_layout(0);
        let (specs, states_of_calls) = aggregate.accumulators();
        let calls: Vec<_> = aggregate.calls.iter().map(|call| call.function).zip(states_of_calls).collect();
        let compile = |expr: &Expr, layout| context.kernel(expr, layout);
        let state = |call: &AggregateCall| {
            let holds_in_window = call.function.holds_values() && context.producers.has_windows();
            let argument =
                call.argument.as_ref().map(|of| if holds_in_window { from_window_start(of) } else { of.clone() });
            (call.function.accumulator(), argument.map(|of| compile(&of, layout)))
        };
        let has_exact_panes = matches!(context.node().op,
            Op::Window { window: Window::Count { slide, .. }, .. } if slide <= EXACT_VALUES as u64);
        let slides = |state: &usize| {
            let mut functions = calls.iter().filter(|(_, of)| of == state).map(|(function, _)| function);
            functions.all(|function| match function {
                AggregateFn::ApproxCountDistinct => has_exact_panes,
                AggregateFn::TopK(_) => !matches!(context.node().op, Op::Window { window: Window::Count { .. }, .. }),
                function => matches!(function, AggregateFn::Percentile(_) | AggregateFn::CountDistinct),
            })
        };
        let sliding = AccumulatorSet((0..specs.len().min(64)).filter(slides).map(|state| 1 << state).sum());
        let terms = specs.iter().map(|call| SummedTerms::of(call, context)).collect();
        let held = specs.iter().map(|call| HeldExpr::of(call)).collect();
        let states = specs.into_iter().map(state).collect();
        let shape = ResultLayout { calls: calls.len() as u32, keys: keys as u32, reads_partition: Cell::new(false) };
        let synthetic = shape.layout();
        let items = aggregate.items.iter().map(|item| compile(&shape.lower(item), &synthetic)).collect();
        AggregateCalls {
            states,
            terms,
            held,
            evaluator: RefCell::new(context.evaluator()),
            calls,
            keys,
            reads_partition: shape.reads_partition.get(),
            items,
            sliding,
        }
    }

    /// Creates an empty set of groups.
    pub fn groups(&self) -> Groups {
        Groups { states: self.states.iter().map(|(kind, _)| Accumulators::new(*kind)).collect(), slots: 0 }
    }

    /// Returns the accumulators that overlapping windows keep in [sets](super::window::sliding_sets).
    pub fn sliding(&self) -> AccumulatorSet {
        self.sliding
    }

    /// Returns whether all other accumulators merge in constant time.
    pub fn merge_cheaply(&self) -> bool {
        self.kinds().enumerate().all(|(state, kind)| {
            use AccumulatorKind::{Distinct, Numbers, TimedFlags, TimedNumbers, Values};
            self.sliding.has(state) || !matches!(kind, Distinct | Values | Numbers | TimedNumbers | TimedFlags)
        })
    }

    /// The value of a call that needs no window bounds.
    pub fn result(&self, call: usize, groups: &Groups, slot: usize) -> Value {
        let (function, state) = self.calls[call];
        groups.states[state].result(function, slot)
    }

    /// Arguments over a batch; records whose evaluation ran into a limit are reported.
    pub fn arguments(&mut self, chunk: &Chunk, rows: &Rows, context: &OperatorContext) -> Arguments {
        if let Some(partials) = context.partials.take() {
            return self.partial_arguments(&partials.states, rows.len()).unwrap_or_else(|| {
                context.shared.fail("invalid partial aggregates from another worker".into());
                Vec::new()
            });
        }
        let mut arguments = Vec::with_capacity(self.states.len());
        for ((kind, kernel), terms) in self.states.iter_mut().zip(&self.terms) {
            let Some(kernel) = kernel else {
                arguments.push(Argument::None);
                continue;
            };
            let column = kernel.eval(rows);
            context.limit_hits(chunk, rows, &kernel.limit_hits());
            skipped_values::report(*kind, &column, context);
            if let Some(terms) = terms {
                terms.report(&column, context);
            }
            arguments.push(Argument::new(*kind, column));
        }
        arguments
    }

    /// Arguments over a batch, unless an evaluation runs into a limit or a value is skipped, which must be reported.
    pub fn arguments_within_limits(&mut self, rows: &Rows) -> Option<Arguments> {
        let argument = |((kind, kernel), terms): (&mut (AccumulatorKind, Option<Kernel>), &Option<SummedTerms>)| {
            let Some(kernel) = kernel else { return Some(Argument::None) };
            let column = kernel.eval(rows);
            let is_regular = kernel.limit_hits().is_empty()
                && skipped_values::of(*kind, &column).next().is_none()
                && !(terms.is_some() && skipped_values::has_nulls(&column));
            is_regular.then(|| Argument::new(*kind, column))
        };
        self.states.iter_mut().zip(&self.terms).map(argument).collect()
    }

    pub fn kinds(&self) -> impl Iterator<Item = AccumulatorKind> {
        self.states.iter().map(|(kind, _)| *kind)
    }

    fn partial_arguments(&self, states: &[u8], rows: usize) -> Option<Arguments> {
        let saved: Vec<Vec<SavedAccumulator<'_>>> = postcard::from_bytes(states).ok()?;
        let mut groups = self.groups();
        groups.grow(rows);
        let mut restore = |(row, saved): (usize, Vec<SavedAccumulator<'_>>)| {
            groups.states.iter_mut().zip(saved).all(|(states, saved)| states.restore(row, saved))
        };
        let is_whole = saved.len() == rows && saved.into_iter().enumerate().all(&mut restore);
        is_whole.then(|| groups.states.into_iter().map(Argument::Partial).collect())
    }
}

/// Rewrites the argument of a function that holds values, so that the result of a window holds from the start of that.
fn from_window_start(argument: &Expr) -> Expr {
    match argument {
        Expr::If(filter, value, null) => Expr::If(filter.clone(), from_window_start(value).into(), null.clone()),
        Expr::Array(parts) => {
            let is_result = Expr::Binary(BinOp::Lt, Expr::WindowStart.into(), Expr::WindowEnd.into());
            let time = Expr::If(is_result.into(), Expr::WindowStart.into(), Expr::EventTime.into());
            Expr::Array([time].into_iter().chain(parts.iter().skip(1).cloned()).collect())
        }
        other => other.clone(),
    }
}

/// The synthetic layout.
struct ResultLayout {
    calls: u32,
    keys: u32,
    reads_partition: Cell<bool>,
}

impl ResultLayout {
    fn partition(&self) -> u32 {
        self.calls + self.keys
    }

    fn layout(&self) -> Layout {
        let column = |_| ColumnDef { name: "".into(), ty: Type::Any, keep_null: false, hidden: false };
        Layout { columns: (0..self.partition() + 4).map(column).collect(), open: false }
    }

    /// Rewrites an item to read from the synthetic layout.
    fn lower(&self, item: &Expr) -> Expr {
        item.map(&|expr| match expr {
            Expr::Aggregate(call) => Some(Expr::Column(*call)),
            Expr::Key(key) => Some(Expr::Column(self.calls + key)),
            Expr::Partition => {
                self.reads_partition.set(true);
                Some(Expr::Column(self.partition()))
            }
            Expr::WindowStart => Some(Expr::Column(self.partition() + 1)),
            Expr::WindowEnd => Some(Expr::Column(self.partition() + 2)),
            Expr::Revision => Some(Expr::Column(self.partition() + 3)),
            _ => None,
        })
    }
}

impl Groups {
    /// Makes room for the groups in slots below `slots`.
    #[inline]
    pub fn grow(&mut self, slots: usize) {
        if slots > self.slots {
            self.slots = slots;
            for states in &mut self.states {
                states.grow(slots);
            }
        }
    }

    /// Resets a group's accumulators.
    pub fn reset(&mut self, slot: usize) {
        for states in &mut self.states {
            states.reset(slot);
        }
    }

    #[inline]
    pub fn prefetch(&self, slot: usize) {
        for state in &self.states {
            state.prefetch(slot);
        }
    }

    /// Drops the unused slots.
    pub fn compact(&mut self, moved: &SlotMapping) {
        self.slots = moved.len();
        for states in &mut self.states {
            states.compact(moved);
        }
    }

    /// Estimates the memory of one group.
    pub fn bytes_of(&self, slot: usize) -> usize {
        self.states.iter().map(|states| states.bytes_of(slot)).sum()
    }

    /// Returns a group's accumulators for serialization.
    pub fn saved(&self, slot: usize) -> Vec<SavedAccumulator<'_>> {
        self.states.iter().map(|states| states.saved(slot)).collect()
    }

    /// Restores into an empty group. Accumulators that a program edit has added stay empty.
    pub fn restore(
        &mut self,
        slot: usize,
        saved: Vec<SavedAccumulator<'_>>,
        from: &SnapshotReader<'_>,
    ) -> Result<(), SnapshotError> {
        self.grow(slot + 1);
        let states = self.states.iter_mut();
        let fits = match from.accumulators() {
            None => saved.len() == states.len() && states.zip(saved).all(|(states, saved)| states.restore(slot, saved)),
            Some(places) => {
                let mut saved: Vec<_> = saved.into_iter().map(Some).collect();
                let mut kept = states.zip(places).filter_map(|(states, place)| Some((states, (*place)? as usize)));
                let mut take = |place: usize| saved.get_mut(place)?.take();
                kept.all(|(states, place)| take(place).is_some_and(|saved| states.restore(slot, saved)))
            }
        };
        fits.then_some(())
            .ok_or_else(|| SnapshotError::Incompatible("it was written for different aggregate functions".into()))
    }

    /// Sets a group to the values of another one that hold past `time`. Returns whether there are any.
    pub fn hold(&mut self, slot: usize, other: &Groups, from: usize, time: i64) -> bool {
        let states = self.states.iter_mut().zip(&other.states);
        states.fold(false, |holds, (states, other)| states.hold(slot, other, from, time) | holds)
    }

    /// Adds rows, the i-th to the group in `slots[i]`.
    pub fn add_rows(
        &mut self,
        slots: &[u32],
        rows: Range<usize>,
        arguments: &Arguments,
        rank: &impl Fn(usize) -> Rank,
    ) {
        for (states, argument) in self.states.iter_mut().zip(arguments) {
            if self.slots != 1 || !states.add_all(rows.clone(), argument) {
                states.add_rows(slots, rows.start, argument, rank);
            }
        }
    }

    pub fn add(&mut self, slot: usize, arguments: &Arguments, row: usize, rank: Rank) {
        for (states, argument) in self.states.iter_mut().zip(arguments) {
            states.add(slot, argument, row, rank);
        }
    }

    /// Merges a group from `other`, which must have the same calls.
    pub fn merge(&mut self, slot: usize, other: &Groups, from: usize) {
        for (states, more) in self.states.iter_mut().zip(&other.states) {
            states.merge(slot, more, from);
        }
    }

    /// Like [`Groups::merge`], for all accumulators but the `skipped` ones.
    pub fn merge_except(&mut self, slot: usize, other: &Groups, from: usize, skipped: AccumulatorSet) {
        for (state, (states, more)) in self.states.iter_mut().zip(&other.states).enumerate() {
            if !skipped.has(state) {
                states.merge(slot, more, from);
            }
        }
    }

    /// Like [`Groups::add`], for all accumulators but the `skipped` ones.
    pub fn add_except(&mut self, slot: usize, arguments: &Arguments, row: usize, rank: Rank, skipped: AccumulatorSet) {
        for (state, (states, argument)) in self.states.iter_mut().zip(arguments).enumerate() {
            if !skipped.has(state) {
                states.add(slot, argument, row, rank);
            }
        }
    }

    pub fn accumulators(&self, state: usize) -> &Accumulators {
        &self.states[state]
    }

    /// Merges group `from` into `slot`, and resets it.
    pub fn absorb(&mut self, slot: usize, from: usize, calls: &AggregateCalls) {
        let mut moved = calls.groups();
        moved.grow(1);
        moved.merge(0, self, from);
        self.reset(from);
        self.merge(slot, &moved, 0);
    }
}

/// A pool of groups that reuses freed slots.
pub struct GroupPool {
    groups: Groups,
    free: Vec<usize>,
    sparse: CompactionTrigger,
}

heap_size!(GroupPool { groups, free });

impl GroupPool {
    pub fn new(groups: Groups) -> GroupPool {
        GroupPool { groups, free: Vec::new(), sparse: CompactionTrigger::default() }
    }

    /// Allocates an empty group.
    pub fn allocate(&mut self) -> usize {
        self.free.pop().unwrap_or_else(|| {
            let slot = self.groups.slots;
            self.groups.grow(slot + 1);
            slot
        })
    }

    /// Resets a group and frees its slot.
    pub fn release(&mut self, slot: usize) {
        self.groups.reset(slot);
        self.free.push(slot);
    }

    /// Compacts the slots after a chunk of `records` records, if occupancy has stayed low. Returns the slot mapping.
    pub fn shrink(&mut self, records: usize) -> Option<SlotMapping> {
        let slots = self.groups.slots;
        if !self.sparse.is_due(slots - self.free.len(), slots, records) {
            return None;
        }
        let moved = SlotMapping::without(slots, std::mem::take(&mut self.free));
        self.groups.compact(&moved);
        Some(moved)
    }

    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    pub fn groups_mut(&mut self) -> &mut Groups {
        &mut self.groups
    }
}

/// A group whose result is emitted.
pub struct GroupResult<'g> {
    pub key: &'g [Value],
    pub groups: &'g Groups,
    /// The group's slot.
    pub slot: usize,
    pub window: Option<Released>,
    pub time: i64,
    /// Order among results that are fired together.
    pub rank: ResultRank,
}

/// Collects results of groups, column by column.
pub struct AggregateResults {
    pos: Vec<u64>,
    time: Vec<i64>,
    rank: Vec<ResultRank>,
    calls: Vec<Vec<Value>>,
    keys: Vec<Vec<Value>>,
    partition: Vec<Value>,
    /// One per result, if there is a window.
    windows: Vec<Released>,
    extra_weight: usize,
    /// The positions of those whose held values have exceeded a limit.
    limit_hits: Vec<u64>,
}

impl AggregateResults {
    pub fn new(calls: &AggregateCalls) -> AggregateResults {
        AggregateResults {
            pos: Vec::new(),
            time: Vec::new(),
            rank: Vec::new(),
            calls: vec![Vec::new(); calls.calls.len()],
            keys: vec![Vec::new(); calls.keys],
            partition: Vec::new(),
            windows: Vec::new(),
            extra_weight: 0,
            limit_hits: Vec::new(),
        }
    }

    /// The size of the results, in rows of ordinary size.
    #[inline]
    pub fn weight(&self) -> usize {
        self.pos.len() + self.extra_weight
    }

    /// [Emits](OperatorContext::emit) the results if there are many.
    #[inline]
    pub fn limit(&mut self, calls: &mut AggregateCalls, chunk: &Chunk, context: &OperatorContext) {
        if context.should_emit(self.weight()) {
            context.emit(std::mem::replace(self, AggregateResults::new(calls)).rows(calls, chunk, context));
        }
    }

    /// Adds the result of a group.
    pub fn push(&mut self, calls: &AggregateCalls, pos: u64, group: &GroupResult) {
        self.pos.push(pos);
        self.time.push(group.time);
        self.rank.push(group.rank);
        for (column, (function, state)) in self.calls.iter_mut().zip(&calls.calls) {
            let states = &group.groups.states[*state];
            let value = match group.window {
                Some(window) if function.holds_values() => {
                    let values = states.timed_values(group.slot);
                    let expr = calls.held[*state].as_ref();
                    let evaluator = &mut *calls.evaluator.borrow_mut();
                    let value = held::of_window(*function, expr, values, window.start..window.end, evaluator);
                    if evaluator.limit_hit() {
                        evaluator.reset();
                        self.limit_hits.push(pos);
                    }
                    value
                }
                _ => states.result(*function, group.slot),
            };
            self.extra_weight += extra_weight(&value);
            column.push(value);
        }
        for (column, value) in self.keys.iter_mut().zip(group.key) {
            column.push(value.clone());
        }
        if calls.reads_partition {
            self.partition.push(match group.key {
                [text @ Value::Str(_)] => text.clone(),
                key => partition_text(key),
            });
        }
        self.windows.extend(group.window);
    }

    /// Replaces values of the last result with those that `result` returns for a function and its accumulator.
    pub fn complete(&mut self, calls: &AggregateCalls, mut result: impl FnMut(AggregateFn, usize) -> Option<Value>) {
        for (column, (function, state)) in self.calls.iter_mut().zip(&calls.calls) {
            if let Some((last, value)) = column.last_mut().zip(result(*function, *state)) {
                *last = value;
            }
        }
    }

    /// The result records, if there are any. Limits that their computation ran into are reported.
    pub fn rows(self, calls: &mut AggregateCalls, chunk: &Chunk, context: &OperatorContext) -> Option<Rows> {
        let count = self.pos.len();
        if count == 0 {
            return None;
        }
        let time_column = |values: Vec<i64>| Column::Time(Prim { values: Arc::new(values), valid: None });
        let mut columns: Vec<Column> = self.calls.into_iter().chain(self.keys).map(from_values).collect();
        columns.push(if calls.reads_partition { from_values(self.partition) } else { Column::Null(count) });
        let windowed = self.windows.len() == count;
        if windowed {
            columns.push(time_column(self.windows.iter().map(|window| window.start).collect()));
            columns.push(time_column(self.windows.iter().map(|window| window.end).collect()));
        } else {
            columns.extend([Column::Null(count), Column::Null(count)]);
        }
        columns.push(if self.windows.iter().any(|window| window.revision > 0) {
            from_values(self.windows.iter().map(|window| revision(window.revision)).collect())
        } else {
            Column::Null(count)
        });
        // Readers of a result still see the bounds of its window.
        let released = windowed.then(|| Arc::new(self.windows));
        let mut rows = Rows {
            pos: Arc::new(self.pos),
            time: Arc::new(self.time),
            event: EventTypes::One(context.stream()),
            columns,
            whole: None,
            released,
            rank: Some(Arc::new(self.rank)),
            tags: None,
        };
        let mut items = Vec::with_capacity(calls.items.len());
        let mut limit_hits = self.limit_hits;
        for item in &mut calls.items {
            items.push(item.eval(&rows));
            limit_hits.extend(item.limit_hits().iter().map(|row| rows.pos[*row as usize]));
        }
        for pos in limit_hits {
            context.result_limit(chunk.seq, pos >> phase::BITS);
        }
        rows.columns = items;
        Some(rows)
    }
}
