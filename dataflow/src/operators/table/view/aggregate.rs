//! The aggregates of a view, maintained with differential dataflow.
//!
//! ```text
//! count, sum, avg, variance ── differences ──────────────┬─► count ─┐
//! count_distinct ───────────── distinct ─────────────────┘          │
//! collect, top_k, percentile ── reduce ─────────────────────────────┼─► retract the group's row, insert the new one
//! min, max, max_by, top_by ──── an ordered set ─────────────────────┘
//! ```

use super::collections::{CapturedUpdates, NestedWorker, Pair, PairInput, Pairs, Round, capture};
use super::memory::{ViewMemory, row_bytes};
use super::ranking::{Rankings, is_ranked};
use super::totals::Totals;
use super::{Deltas, ViewTurn};
use crate::column::{Column, from_values};
use crate::interface::OperatorContext;
use crate::kernel::Kernel;
use crate::operators::aggregate::accumulator::aggregate_of;
use crate::operators::aggregate::skipped_values;
use crate::table::packed::{CellForm, Packed, PackedRows, cell, compare_cells, unpack, unpack_key};
use differential_dataflow::AsCollection;
use differential_dataflow::input::InputSession;
use differential_dataflow::operators::{CountTotal, ThresholdTotal};
use foldhash::fast::FixedState;
use rarog_plan::plan::{AccumulatorKind, Aggregate, AggregateFn, Key, Layout};
use rarog_plan::value::{Type, Value};
use std::collections::HashMap;
use std::rc::Rc;
use timely::dataflow::operators::vec::Map;

/// The pseudo call index for a group's row count.
const ROWS: u32 = u32::MAX;
/// The memory of a group for each call and once more for its key: its totals and its current results.
const CALL_BYTES: i64 = 96;

pub struct ViewAggregate {
    keys: Vec<(Kernel, Type)>,
    functions: Rc<[AggregateFn]>,
    arguments: Vec<Option<Kernel>>,
    totals: InputSession<u64, Packed, Totals>,
    /// The values of calls, by call and group.
    distinct: PairInput,
    values: PairInput,
    rankings: Rankings,
    counted: CapturedUpdates<(Packed, Totals)>,
    reduced: CapturedUpdates<Pair>,
    /// The results of the calls, for each group that has rows.
    groups: HashMap<Packed, Vec<Value>, FixedState>,
    nested: NestedWorker,
    memory: Rc<ViewMemory>,
}

/// An inserted or retracted partial result of a group.
enum PartialResult {
    Totals(Totals),
    Call(usize, Packed),
}

/// Returns whether the function is computed with `reduce`.
fn is_reduced(function: AggregateFn) -> bool {
    matches!(function.accumulator(), AccumulatorKind::Values | AccumulatorKind::Numbers)
}

/// Splits a key into its call index and group.
fn call_and_group(key: &[u8]) -> (u32, &[u8]) {
    let (call, group) = key.split_first_chunk().expect("a key begins with its call");
    (u32::from_le_bytes(*call), group)
}

/// Computes each key's aggregate over its values.
fn reduce<'scope>(values: Pairs<'scope>, functions: &Rc<[AggregateFn]>, memory: &Rc<ViewMemory>) -> Pairs<'scope> {
    let functions = functions.clone();
    let memory = memory.clone();
    values.reduce(move |key, values, results| {
        let function = functions[call_and_group(key).0 as usize];
        let bytes =
            values.iter().map(|(value, count)| (size_of::<Value>() + value.len()).saturating_mul(count.unsigned_abs()));
        memory.charge_briefly(bytes.fold(0, usize::saturating_add) as u64);
        let mut values = values.to_vec();
        values.sort_by(|a, b| compare_cells(a.0, b.0));
        let each = |(value, count): (&Packed, isize)| std::iter::repeat_n(unpack(value), count.max(0).unsigned_abs());
        let result = aggregate_of(function, values.into_iter().flat_map(each));
        let result = Packed::of(&result, CellForm::Exact);
        memory.charge(row_bytes(key, &result));
        results.push((result, 1));
    })
}

impl ViewAggregate {
    /// `layout` describes the input rows.
    pub fn new(
        keys: &[(Key, Type)],
        aggregate: &Aggregate,
        layout: &Layout,
        context: &OperatorContext,
        memory: &Rc<ViewMemory>,
    ) -> ViewAggregate {
        let mut this = ViewAggregate {
            keys: keys.iter().map(|(key, ty)| (context.kernel(&key.value, layout), ty.clone())).collect(),
            functions: aggregate.calls.iter().map(|call| call.function).collect(),
            arguments: aggregate
                .calls
                .iter()
                .map(|call| Some(context.kernel(call.argument.as_ref()?, layout)))
                .collect(),
            totals: InputSession::new(),
            distinct: PairInput::new(),
            values: PairInput::new(),
            rankings: Rankings::default(),
            counted: CapturedUpdates::default(),
            reduced: CapturedUpdates::default(),
            groups: HashMap::default(),
            nested: NestedWorker::new(memory.clone()),
            memory: memory.clone(),
        };
        this.render();
        this
    }

    /// Builds those parts of the dataflow that a call needs.
    fn render(&mut self) {
        self.nested.worker.dataflow(|scope| {
            let mut totals = self.totals.to_collection(scope);
            if self.functions.contains(&AggregateFn::CountDistinct) {
                let counts =
                    self.distinct.to_collection(scope).distinct_total().inner.map(|((key, _), time, count)| {
                        let (call, group) = call_and_group(&key);
                        (Packed::from(group), time, Totals::count(call, count))
                    });
                totals = totals.concat(counts.as_collection());
            }
            capture(totals.count_total(), &self.counted, &self.nested.probe);
            if !self.functions.iter().copied().any(is_reduced) {
                return;
            }
            let values = self.values.to_collection(scope);
            capture(reduce(values, &self.functions, &self.memory), &self.reduced, &self.nested.probe);
        });
    }

    /// Applies input changes and returns the group changes, with one column per call followed by one per key.
    pub fn update(&mut self, deltas: &Deltas, layout: &Layout, turn: &ViewTurn<'_>) -> Option<Deltas> {
        let round = self.nested.round(deltas.updates.iter().map(|(moment, _)| *moment))?;
        let keys: Vec<Column> = self.keys.iter_mut().map(|(key, _)| turn.eval(key, deltas, layout)).collect();
        let arguments = self.arguments.iter_mut().map(|argument| Some(turn.eval(argument.as_mut()?, deltas, layout)));
        let arguments: Vec<Option<Column>> = arguments.collect();
        for (function, column) in self.functions.iter().zip(&arguments) {
            let kind = function.accumulator();
            if let Some(column) = column.as_ref().filter(|column| skipped_values::of(kind, column).next().is_some()) {
                let inserted = (0..).zip(&deltas.updates).filter(|(_, (_, count))| *count > 0).map(|(row, _)| row);
                skipped_values::report(kind, &column.take(&inserted.collect::<Vec<u32>>()), turn.context);
            }
        }
        let groups = PackedRows::of(&keys, deltas.updates.len(), CellForm::Key);
        for (row, (group, (moment, count))) in groups.iter().zip(&deltas.updates).enumerate() {
            let values = arguments.iter().map(|argument| argument.as_ref().map_or(Value::Null, |of| of.get(row)));
            self.put(group, values, round.time(*moment), *count);
        }
        round.close(&mut self.totals);
        for input in [&mut self.distinct, &mut self.values] {
            round.close(input);
        }
        self.nested.run();
        let before = self.groups.len() as i64;
        let changed = self.changed_groups(round, turn);
        self.memory.hold((self.groups.len() as i64 - before) * (self.functions.len() as i64 + 1) * CALL_BYTES);
        changed
    }

    /// Adds `count` rows with these arguments to a group.
    fn put(&mut self, group: &[u8], arguments: impl Iterator<Item = Value>, time: u64, count: isize) {
        let mut totals = Totals::count(ROWS, count);
        for ((call, &function), value) in
            (0_u32..).zip(&*self.functions).zip(arguments).filter(|(_, value)| *value != Value::Null)
        {
            let (input, form) = match function {
                AggregateFn::CountDistinct => (&mut self.distinct, CellForm::Key),
                _ if is_ranked(function) => {
                    self.rankings.update(time, count, (group.into(), call as usize), function, &value);
                    continue;
                }
                _ if is_reduced(function) => (&mut self.values, CellForm::Exact),
                _ => {
                    totals.add_value(call, function, &value, count);
                    continue;
                }
            };
            let value = Packed::of(&value, form);
            input.update_at((Packed::join(&[&call.to_le_bytes(), group]), value), time, count);
        }
        self.totals.update_at(group.into(), time, totals);
    }

    /// Combines the captured partial results into group changes, moment by moment.
    fn changed_groups(&mut self, round: Round, turn: &ViewTurn<'_>) -> Option<Deltas> {
        let counted = self
            .counted
            .take()
            .into_iter()
            .map(|((group, totals), time, count)| ((time, group), count, PartialResult::Totals(totals)));
        let reduced = self.reduced.take().into_iter().map(|((key, value), time, count)| {
            let (call, group) = call_and_group(&key);
            ((time, group.into()), count, PartialResult::Call(call as usize, value))
        });
        let mut results: Vec<_> = counted.chain(reduced).collect();
        self.memory.hold(self.rankings.apply(&self.functions, |time, (group, call), value| {
            results.push(((time, group), 1, PartialResult::Call(call, Packed::of(&value, CellForm::Exact))));
        }));
        // Retractions sort before insertions.
        results.sort_unstable_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        let mut updates = Vec::new();
        let mut columns = vec![Vec::new(); self.functions.len() + self.keys.len()];
        for of_group in results.chunk_by(|a, b| a.0 == b.0) {
            let (time, group) = &of_group[0].0;
            let before = self.groups.remove(group);
            let after = self.changed(before.as_deref(), of_group.iter().map(|(_, count, result)| (*count > 0, result)));
            self.groups.extend(after.clone().map(|after| (group.clone(), after)));
            for (calls, count) in before.map(|calls| (calls, -1)).into_iter().chain(after.map(|calls| (calls, 1))) {
                let key = self.keys.iter().enumerate().map(|(place, (_, ty))| unpack_key(cell(group, place), ty));
                columns.iter_mut().zip(calls.into_iter().chain(key)).for_each(|(column, value)| column.push(value));
                updates.push((round.moment(*time), count));
            }
        }
        turn.deltas(updates, columns.into_iter().map(from_values).collect())
    }

    /// Applies insertions (true) and retractions to a group's results. Returns `None` if the group is empty.
    fn changed<'r>(
        &self,
        before: Option<&[Value]>,
        results: impl Iterator<Item = (bool, &'r PartialResult)>,
    ) -> Option<Vec<Value>> {
        let empty_result = |function: &AggregateFn| aggregate_of(*function, std::iter::empty());
        let mut has_rows = before.is_some();
        let mut calls = before.map_or_else(|| self.functions.iter().map(empty_result).collect(), <[Value]>::to_vec);
        for result in results {
            match result {
                (false, PartialResult::Call(call, _)) => calls[*call] = empty_result(&self.functions[*call]),
                (true, PartialResult::Call(call, value)) => calls[*call] = unpack(value),
                (false, PartialResult::Totals(_)) => has_rows = false,
                (true, PartialResult::Totals(totals)) => {
                    has_rows = true;
                    for (call, &function) in
                        (0..).zip(&*self.functions).filter(|(_, of)| !is_reduced(**of) && !is_ranked(**of))
                    {
                        calls[call as usize] =
                            totals.result(if function == AggregateFn::Count { ROWS } else { call }, function);
                    }
                }
            }
        }
        has_rows.then_some(calls)
    }
}
