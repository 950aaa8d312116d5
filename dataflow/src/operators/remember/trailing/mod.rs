//! Trailing aggregates: the aggregate functions with `over:` in `.remember` (ADR 41).
//!
//! ```text
//! position   4   5   6   7   8
//! times      t   t   t   t   t     one per key
//! series x   x   x   x   x   x     one per distinct argument, as long as its longest range
//! series y               y   y
//!            └─ avg(x, over: 1h, current: false) ─┘ covers 4..8
//! ```
//! Invariant: a result depends only on the covered values, and not on those that have left. Snapshots therefore hold
//! only times and series, and the next record of a key rebuilds its summaries. With `carry: true` or operands, a series starts
//! with one further value: the one that was in force before the others.

mod block_queue;
mod exact_sum;
mod held_values;
mod series;
mod summary;

use super::{RowEvaluator, RowExpr};
use crate::column::from_values;
use crate::interface::OperatorContext;
use crate::kernel::RowRecord;
use crate::operators::aggregate::held::{HeldExpr, states_operand};
use crate::operators::aggregate::skipped_values::{self, SummedTerms};
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotError;
use crate::state::time::ClockStep;
use block_queue::BlockQueue;
use rarog_columns::cpu::prefetch_all;
use rarog_plan::plan::{Remember, Trailing, TrailingRange};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use series::Series;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
pub(crate) use summary::reads_all_values;
use summary::{CallSummary, Covered};

/// The retained records of one key.
pub struct Trail {
    retained: RetainedRecords,
    /// The position after the newest record.
    end: u64,
    calls: Box<[CallState]>,
}

#[derive(Clone, Serialize, Deserialize)]
struct RetainedRecords {
    /// The range of a record before this time may have expired.
    complete_from: i64,
    /// In ascending order, and at least as many as the longest series has values.
    times: BlockQueue<i64>,
    series: Box<[Series]>,
}

#[derive(Serialize, Deserialize)]
pub struct SavedTrail<'t>(Cow<'t, RetainedRecords>);

struct CallState {
    /// The positions of the values in the summary.
    covered: Range<u64>,
    summary: CallSummary,
}

impl CallState {
    /// Moves the range to its new end, and returns the result.
    #[inline(always)]
    fn advance(&mut self, call: &Trailing, values: &Covered) -> Value {
        let CallState { covered, summary } = self;
        while covered.end < values.end - u64::from(!call.has_current) {
            summary.add(values, covered.end);
            covered.end += 1;
        }
        let has_left = |covered: &Range<u64>| match call.over {
            TrailingRange::Duration(ns) => values.time(covered.start).abs_diff(values.now) >= ns.unsigned_abs(),
            TrailingRange::Records(n) => covered.end - covered.start > n,
        };
        while !covered.is_empty() && has_left(covered) {
            summary.remove(values, covered.start);
            covered.start += 1;
        }
        summary.result(values, covered.clone())
    }
}

heap_size!(Trail { retained, calls });
heap_size!(RetainedRecords { times, series });
heap_size!(CallState { summary });

impl Trail {
    /// Prefetches what the next record of each key needs, one level of pointers at a time (ADR 33).
    pub fn prefetch<'t>(trails: impl Iterator<Item = &'t Trail> + Clone) {
        let words = |trail: &'t Trail| {
            trail.retained.series.iter().filter_map(|of| if let Series::Words(words) = of { Some(words) } else { None })
        };
        trails.clone().for_each(prefetch_all);
        for Trail { retained, calls, .. } in trails.clone() {
            retained.times.prefetch_pointers();
            retained.series.iter().for_each(prefetch_all);
            calls.iter().for_each(prefetch_all);
        }
        for trail in trails.clone() {
            trail.retained.times.prefetch_ends();
            words(trail).for_each(BlockQueue::prefetch_pointers);
            for call in &trail.calls {
                call.summary.prefetch();
            }
        }
        trails.flat_map(words).for_each(BlockQueue::prefetch_ends);
    }

    pub fn saved(&self) -> SavedTrail<'_> {
        SavedTrail(Cow::Borrowed(&self.retained))
    }
}

impl SavedTrail<'_> {
    /// Replaces the series with those at these indices, or with empty ones.
    pub fn rearrange(&mut self, places: impl Iterator<Item = Option<u32>>) {
        let series = &mut self.0.to_mut().series;
        let mut take = |place: u32| series.get_mut(place as usize).map(std::mem::take);
        *series = places.map(|place| place.and_then(&mut take).unwrap_or_default()).collect();
    }
}

struct Call {
    plan: Trailing,
    /// Its index in [`Remember::trailing`].
    index: usize,
    series: usize,
    /// Whether it is the first to be evaluated for its series, and so appends the value.
    appends: bool,
    /// The values of the current batch that its function may skip.
    irregular: Vec<Value>,
    terms: Option<SummedTerms>,
    held: Option<HeldExpr>,
}

pub struct TrailingCalls {
    /// In order of evaluation.
    calls: Vec<Call>,
    /// The argument whose values each series retains.
    arguments: Vec<Option<RowExpr>>,
    results: Vec<Value>,
    /// The idle time after which a key expires because none of its records is covered.
    own_expiry: Option<i64>,
    /// A lower bound on the times of all records so far.
    earliest: i64,
    /// The records of the current batch that were out of order.
    disordered: u64,
}

impl TrailingCalls {
    /// Returns `None` if there are no trailing aggregates.
    pub fn new(remember: &Remember, context: &OperatorContext) -> Option<TrailingCalls> {
        let retained = remember.retained();
        let mut plans: Vec<(usize, &Trailing)> = remember.trailing.iter().enumerate().collect();
        plans.sort_by_key(|(_, plan)| plan.after_items);
        let mut calls: Vec<Call> = Vec::new();
        for (index, plan) in plans {
            let series = retained.iter().position(|argument| **argument == plan.call.argument)?;
            let appends = calls.iter().all(|earlier| earlier.series != series);
            let terms = SummedTerms::of(&plan.call, context);
            let held = HeldExpr::of(&plan.call);
            calls.push(Call { plan: plan.clone(), index, series, appends, irregular: Vec::new(), terms, held });
        }
        (!calls.is_empty()).then(|| TrailingCalls {
            results: vec![Value::Null; calls.len()],
            calls,
            arguments: retained.iter().map(|argument| argument.as_ref().map(RowExpr::of)).collect(),
            own_expiry: remember.own_expiry().filter(|own| remember.expiry() == Some(*own)),
            earliest: i64::MAX,
            disordered: 0,
        })
    }

    fn trail(&self, retained: RetainedRecords) -> Box<Trail> {
        let end = retained.times.len() as u64;
        let state = |call: &Call| {
            let start = end - retained.series[call.series].len() as u64;
            CallState { covered: start..start, summary: CallSummary::new(call.plan.call.function) }
        };
        Box::new(Trail { calls: self.calls.iter().map(state).collect(), retained, end })
    }

    pub fn empty_trail(&self, complete_from: i64) -> Box<Trail> {
        let series = self.arguments.iter().map(|_| Series::default()).collect();
        self.trail(RetainedRecords { complete_from, times: BlockQueue::default(), series })
    }

    pub fn restore(&self, saved: SavedTrail) -> Result<Box<Trail>, SnapshotError> {
        let retained = saved.0.into_owned();
        let RetainedRecords { times, series, .. } = &retained;
        let fits = series.len() == self.arguments.len() && series.iter().all(|of| of.len() <= times.len());
        if fits { Ok(self.trail(retained)) } else { Err(SnapshotError::Damaged) }
    }

    /// Moves a trail to the corrected clock of its key.
    pub fn corrected(&self, Trail { mut retained, .. }: Trail, step: ClockStep) -> Box<Trail> {
        let times = (0..retained.times.len()).map(|index| step.corrected(retained.times.get(index)));
        retained.times = times.collect();
        retained.complete_from = step.corrected(retained.complete_from);
        self.trail(retained)
    }

    /// Called after a restore, which does not tell which keys have expired.
    pub fn resume(&mut self) {
        self.earliest = i64::MIN;
    }

    /// Starts on a record of a key, at watermark `w`.
    #[inline]
    pub fn begin<'t>(&'t mut self, trail: &'t mut Option<Box<Trail>>, time: i64, w: i64) -> RecordStep<'t> {
        let trail = trail.get_or_insert_with(|| {
            let may_have_expired = self.own_expiry.is_some_and(|expiry| self.earliest.saturating_add(expiry) <= w);
            self.empty_trail(if may_have_expired { w } else { i64::MIN })
        });
        self.earliest = self.earliest.min(time);
        let RetainedRecords { complete_from, times, .. } = &mut trail.retained;
        let newest = times.back().map_or(time, |newest| time.max(newest));
        self.disordered += u64::from(time < newest.max(*complete_from));
        times.push_back(newest);
        trail.end += 1;
        RecordStep { calls: self, trail, time: newest, next: 0 }
    }

    /// Returns the results of a key at a time after its last record, by [`Remember::trailing`].
    pub fn pass_time(&mut self, trail: &mut Trail, time: i64) -> &[Value] {
        for (index, result) in Vec::from_iter(self.results_at(trail, time)) {
            self.results[index] = result;
        }
        RecordStep { calls: self, trail, time, next: 0 }.finish();
        &self.results
    }

    /// Moves the ranges of a trail to a time.
    pub fn skip_departed(&self, trail: &mut Trail, time: i64) {
        self.results_at(trail, time).count();
    }

    fn results_at(&self, trail: &mut Trail, time: i64) -> impl Iterator<Item = (usize, Value)> {
        let Trail { retained: RetainedRecords { times, series, .. }, end, calls: states } = trail;
        let now = times.back().map_or(time, |newest| time.max(newest));
        self.calls.iter().zip(states).map(move |(Call { plan, index, series: own, .. }, state)| {
            let carried_into = plan.carries.then_some(plan.over);
            let values =
                Covered { function: plan.call.function, carried_into, series: &series[*own], times, end: *end, now };
            (*index, state.advance(plan, &values))
        })
    }

    /// Returns each call with a range of time, and the time at which the oldest record that it covers leaves that.
    pub fn departures<'t>(&'t self, trail: &'t Trail) -> impl Iterator<Item = (&'t Trailing, Option<i64>)> {
        let times = &trail.retained.times;
        self.calls.iter().zip(&trail.calls).filter_map(|(call, CallState { covered, .. })| {
            let TrailingRange::Duration(ns) = call.plan.over else { return None };
            let oldest =
                (covered.start < trail.end).then(|| times.get(times.len() - (trail.end - covered.start) as usize));
            Some((&call.plan, oldest.map(|oldest| oldest.saturating_add(ns))))
        })
    }

    /// Forgets what the last batch has found, if another operator reports it.
    pub fn discard_findings(&mut self) {
        for call in &mut self.calls {
            call.irregular.clear();
        }
    }

    /// Reports what the last batch has found.
    pub fn report(&mut self, context: &OperatorContext) {
        for call in self.calls.iter_mut().filter(|call| !call.irregular.is_empty()) {
            let values = from_values(std::mem::take(&mut call.irregular));
            skipped_values::report(call.plan.call.function.accumulator(), &values, context);
            if let Some(terms) = &call.terms {
                terms.report(&values, context);
            }
        }
        let count = std::mem::take(&mut self.disordered);
        if count > 0 && context.shared.env.counters.trailing_disorder.fetch_add(count, Relaxed) == 0 {
            let warning = format!(
                "stream {}: a record is out of order, so over: may cover other records than its time suggests; sort \
                 the input with --sort, or add .watermark(out_of_order: …). Further records are counted",
                context.stream()
            );
            context.shared.host.log("warn", warning);
        }
    }
}

/// The evaluation of the calls for one record.
pub struct RecordStep<'t> {
    calls: &'t mut TrailingCalls,
    trail: &'t mut Trail,
    time: i64,
    /// The first call that is not evaluated yet.
    next: usize,
}

impl RecordStep<'_> {
    /// Evaluates the calls that need only the items so far, and returns the results by [`Remember::trailing`].
    #[inline(always)]
    pub fn evaluate(&mut self, record: &RowRecord, evaluator: &mut RowEvaluator) -> &[Value] {
        let TrailingCalls { calls, arguments, results, .. } = &mut *self.calls;
        let Trail { retained: RetainedRecords { times, series, .. }, end, calls: states } = &mut *self.trail;
        let &[items, previous] = record.parts else { unreachable!("a record has items and previous values") };
        while let Some(call) = calls.get_mut(self.next).filter(|call| call.plan.after_items as usize <= items.len()) {
            let function = call.plan.call.function;
            let series = &mut series[call.series];
            if call.appends {
                let record = RowRecord { parts: &[items, previous, results], ..*record };
                let value = arguments[call.series].as_ref().map(|argument| argument.eval(evaluator, &record));
                series.push(match (&call.held, value) {
                    (Some(held), Some(value)) if states_operand(&value) => {
                        let earlier = (0..series.len()).map(|age| series.get(age)).find(states_operand);
                        Some(held.complete(value, &earlier.unwrap_or_default(), evaluator))
                    }
                    (_, value) => value,
                });
            }
            let carried_into = call.plan.carries.then_some(call.plan.over);
            let values = Covered { function, carried_into, series, times, end: *end, now: self.time };
            if skipped_values::may_skip(function.accumulator()) && series.has_other_than_numbers()
                || call.terms.is_some() && values.get(*end - 1) == Value::Null
            {
                call.irregular.push(values.get(*end - 1));
            }
            results[call.index] = states[self.next].advance(&call.plan, &values);
            self.next += 1;
        }
        results
    }

    /// Drops the records that no call covers any longer.
    pub fn finish(self) {
        let Trail { retained: RetainedRecords { times, series, .. }, end, calls: states } = self.trail;
        let mut longest = 0;
        for (index, series) in series.iter_mut().enumerate() {
            let readers = self.calls.calls.iter().zip(&*states).filter(|(call, _)| call.series == index);
            let mut needed = readers.clone().map(|(_, state)| (*end - state.covered.start) as usize).max().unwrap_or(0);
            let carrying = readers.filter(|(call, _)| call.plan.carries || call.held.is_some());
            let kinds = carrying.map(|(call, _)| call.plan.call.function.accumulator());
            if series.move_up(needed, |value| kinds.clone().any(|kind| kind.held_value(value).is_some())) {
                needed += 1;
            }
            series.keep_last(needed);
            longest = longest.max(needed);
        }
        times.keep_last(longest);
    }
}
