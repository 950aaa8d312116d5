//! Aggregates over the records that a Kleene element captured.
//!
//! Counts, sums and extremes continue from their value at an earlier record of the chain. Other aggregates traverse it.

use super::buffer::NONE;
use super::run_view::{OneOf, RunView};
use crate::column::from_values;
use crate::kernel::{ScalarExpr, operands};
use crate::operators::aggregate::accumulator::{Accumulators, Argument};
use crate::state::heap_size::{HeapSize, without_heap};
use rarog_plan::eval::sum::Sum;
use rarog_plan::plan::{AggregateCall, AggregateFn, Capture, Element, Expr, Note, Sequence, SequenceEvent};
use rarog_plan::value::Value;
use std::cell::RefCell;

/// The aggregates of one slot, and their states for the chains that have been asked about.
#[derive(Default)]
pub struct RunningAggregates {
    calls: Vec<(AggregateCall, ScalarExpr)>,
    /// By the last node of a chain and by call: the first node, and the state.
    states: RefCell<Vec<(u32, Running)>>,
}

#[derive(Clone, Copy)]
enum Running {
    Empty,
    Count(i64),
    Sum(Sum),
    Int(i64),
    Float(f64),
    /// There are values that only a traversal handles.
    Irregular,
}

without_heap!(Running);

impl HeapSize for RunningAggregates {
    fn heap_bytes(&self) -> usize {
        self.states.borrow().heap_bytes()
    }
}

impl Running {
    fn with(self, function: AggregateFn, value: &Value) -> Running {
        let is_max = function == AggregateFn::Max;
        match (self, function, value) {
            (Running::Irregular, ..) | (.., Value::Null) => self,
            (Running::Count(count), ..) => Running::Count(count + 1),
            (_, AggregateFn::CountValues, _) => Running::Count(1),
            (_, AggregateFn::Sum | AggregateFn::Avg, value) => {
                let mut sum = if let Running::Sum(sum) = self { sum } else { Sum::default() };
                sum.add(value);
                Running::Sum(sum)
            }
            (Running::Empty, _, Value::Int(int)) => Running::Int(*int),
            (Running::Empty, _, Value::Float(float)) => Running::Float(*float),
            (Running::Int(best), _, Value::Int(int)) => {
                Running::Int(if is_max { best.max(*int) } else { best.min(*int) })
            }
            (Running::Float(best), _, &Value::Float(float)) => {
                let is_better = if is_max { float > best } else { float < best };
                Running::Float(if is_better { float } else { best })
            }
            _ => Running::Irregular,
        }
    }

    fn result(self, function: AggregateFn) -> Option<Value> {
        Some(match (self, function) {
            (Running::Irregular, _) => return None,
            (Running::Empty, AggregateFn::CountValues) => Value::Int(0),
            (Running::Empty, AggregateFn::Sum) => Sum::default().value(),
            (Running::Empty, _) => Value::Null,
            (Running::Sum(sum), AggregateFn::Sum) => sum.value(),
            (Running::Sum(sum), _) => sum.mean(),
            (Running::Count(int) | Running::Int(int), _) => Value::Int(int),
            (Running::Float(float), _) => Value::Float(float),
        })
    }
}

impl RunningAggregates {
    pub fn new(calls: Vec<AggregateCall>) -> RunningAggregates {
        let compiled = |call: AggregateCall| ScalarExpr::of(call.argument.as_ref()?).map(|argument| (call, argument));
        RunningAggregates { calls: calls.into_iter().filter_map(compiled).collect(), states: RefCell::default() }
    }

    /// Called when a node gets a new record.
    #[inline]
    pub fn forget(&mut self, node: u32) {
        let width = self.calls.len();
        let states = self.states.get_mut();
        if width > 0 && !states.is_empty() {
            for (first, _) in states.iter_mut().skip(node as usize * width).take(width) {
                *first = NONE;
            }
        }
    }

    fn result(&self, call: &AggregateCall, slot: usize, run: &RunView) -> Option<Value> {
        let index = self.calls.iter().position(|(known, _)| known == call)?;
        let chain = run.slots[slot];
        let place = |node: u32| node as usize * self.calls.len() + index;
        let mut states = self.states.borrow_mut();
        let mut state = Running::Empty;
        let mut newer = Vec::new();
        for node in run.buffer.records_backwards(slot, chain) {
            if let Some((_, known)) = states.get(place(node)).filter(|(first, _)| *first == chain.first) {
                state = *known;
                break;
            }
            if node != chain.last {
                newer.push(node);
            }
        }
        if chain.last == NONE || states.get(place(chain.last)).is_some_and(|(first, _)| *first == chain.first) {
            return state.result(call.function);
        }
        for node in newer.into_iter().rev().chain([chain.last]) {
            state = state.with(call.function, &self.calls[index].1.eval(&OneOf { run, slot, node }));
        }
        let length = states.len().max(place(chain.last) + 1);
        states.resize(length, (NONE, Running::Empty));
        states[place(chain.last)] = (chain.first, state);
        state.result(call.function)
    }
}

/// Returns the column if the argument is a plain column of this slot.
fn own_column(argument: &Option<Expr>, slot: usize) -> Option<u32> {
    match argument {
        Some(Expr::Of(of, column)) if *of as usize == slot => Some(*column),
        _ => None,
    }
}

/// The value of an aggregate over what a slot has captured.
pub fn aggregate(call: &AggregateCall, slot: usize, run: &RunView) -> Value {
    let chain = run.slots[slot];
    if let (AggregateFn::Count, None) = (call.function, &call.argument) {
        return Value::Int(run.buffer.count(slot, chain).into());
    }
    if let Some(result) = run.buffer.running(slot).result(call, slot, run) {
        return result;
    }
    let records = run.buffer.records(slot, chain);
    let kind = call.function.accumulator();
    let argument = match &call.argument {
        None => Argument::None,
        Some(argument) => {
            let mut inner = run.inner.borrow_mut();
            let value = |node: &u32| match own_column(&call.argument, slot) {
                Some(column) => run.buffer.value(slot, *node, column as usize).clone(),
                None => inner.eval(argument, &OneOf { run, slot, node: *node }),
            };
            Argument::new(kind, from_values(records.iter().map(value).collect()))
        }
    };
    let mut states = Accumulators::new(kind);
    states.grow(1);
    states.add_rows(&vec![0; records.len()], 0, &argument, &|row| (0, 0, row as u64));
    states.result(call.function, 0)
}

/// Returns the aggregates of each slot that can be maintained incrementally.
pub fn running(sequence: &Sequence) -> Vec<Vec<AggregateCall>> {
    let found = RefCell::new(vec![Vec::new(); sequence.slots.len()]);
    let look = |expr: &Expr| collect_running(expr, &found);
    for expr in &sequence.items {
        look(expr);
    }
    let elements = sequence.alternatives.iter().flatten().flat_map(Element::events);
    for event in elements.chain(&sequence.nots).chain(&sequence.untils) {
        for expr in exprs_of(event) {
            look(expr);
        }
    }
    found.into_inner()
}

fn exprs_of(event: &SequenceEvent) -> impl Iterator<Item = &Expr> {
    let notes = event.notes.iter().flat_map(|note| match note {
        Note::Print(items) => items.iter().collect::<Vec<_>>(),
        Note::Log { message, data, .. } => message.iter().chain(data).collect(),
    });
    event.condition.iter().chain(event.equalities.iter().map(|(_, captured)| captured)).chain(notes)
}

/// Returns whether an argument reads nothing but one record of this slot.
fn is_of_one_record(argument: &Expr, slot: u32) -> bool {
    let mut open = vec![argument];
    while let Some(part) = open.pop() {
        match part {
            Expr::Of(of, _) if *of != slot => return false,
            Expr::Column(_) | Expr::Captured(..) => return false,
            _ => operands(part, &mut open),
        }
    }
    true
}

fn collect_running(expr: &Expr, found: &RefCell<Vec<Vec<AggregateCall>>>) {
    use AggregateFn::{Avg, CountValues, Max, Min, Sum};
    // The copy that `map` makes is not needed; this runs once per sequence.
    _ = expr.map(&|part| {
        if let Expr::Captured(slot, Capture::Aggregate(call)) = part
            && let Sum | Avg | Min | Max | CountValues = call.function
            && call.argument.as_ref().is_some_and(|argument| is_of_one_record(argument, *slot))
            && let Some(calls) = found.borrow_mut().get_mut(*slot as usize)
            && !calls.contains(call)
        {
            calls.push(AggregateCall::clone(call));
        }
        None
    });
}
