//! `.trend_aggregate`: counts and sums over all matches of a sequence, without listing them (ADR 30).
//!
//! ```text
//! key ──► a cohort per first event ──► merged runs, each with a tally ──► completed trends ──► a tally per window
//! ```

mod merged_runs;
mod tally;

use super::automaton::{Automaton, CaptureTarget, StepMatcher};
use super::detector::{IncomingRecord, arrival_of};
use super::matches::{MatchItems, MatchPosition};
use super::predicate::SequenceInterpreter;
use super::reached;
use super::run_view::EventRow;
use super::tracing::RunTrace;
use crate::batch::{Released, Rows};
use crate::clock::Progress;
use crate::column::from_values;
use crate::interface::OperatorContext;
use crate::observe::trace::RowPart;
use crate::operators::window::grid::{Grid, clamp};
use crate::state::arrival::Arrival;
use crate::state::expiring_keys::{ExpiringKeys, SavedExpiringKey};
use crate::state::heap_size::heap_size;
use crate::state::key::{KeyColumns, KeySet, partition_text};
use crate::state::snapshot::hash_values;
use crate::state::spill::KeyFacts;
use crate::state::time::FOREVER;
use merged_runs::{Cohort, MatcherShare, MergedRuns, RunIdentity, TrendRules, TrendStep};
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Capture, Expr, Sequence, Trends};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tally::{StepEvent, Tally};

/// The limit per key, above which its oldest cohort is dropped.
const MAX_MERGED_RUNS: usize = 1_000_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyTrends {
    key: Arc<[Value]>,
    /// The number of its events so far.
    events: i64,
    /// Sorted by start time, so they expire from the front.
    cohorts: VecDeque<Cohort>,
    /// Open windows by end time, each with the event that completed its first trend.
    windows: BTreeMap<i64, (Arrival, Tally)>,
    /// In a replay with a trace, the captured events with their times.
    #[serde(skip)]
    traced: Vec<(i64, RowPart)>,
}

impl KeyTrends {
    pub fn facts(&self, expiry: Option<i128>) -> KeyFacts {
        let first_end = self.windows.keys().next().map(|end| i128::from(*end));
        KeyFacts::new(first_end.into_iter().chain(expiry).min(), self.windows.len())
    }
}

pub struct TrendDetector {
    plan: Arc<TrendPlan>,
    pub keys: ExpiringKeys<KeyTrends>,
    /// The keys with trends in each window, by window end.
    due: BTreeMap<i64, Vec<Arc<[Value]>>>,
    shares: Vec<MatcherShare>,
}

heap_size!(KeyTrends { key, cohorts, windows });
heap_size!(TrendDetector { keys, due });

struct TrendPlan {
    trends: Trends,
    rules: TrendRules,
    grid: Grid,
    within: i64,
    /// For each slot: whether its events are kept, whether they are also kept as maps, and whether it belongs to a
    /// first step.
    slots: Vec<(bool, bool, bool)>,
}

impl TrendDetector {
    pub fn new(sequence: &Sequence, trends: &Trends, automaton: &Automaton) -> TrendDetector {
        let is_first = |slot: u32| {
            sequence
                .alternatives
                .iter()
                .flat_map(|elements| elements.first())
                .flat_map(|of| of.events())
                .any(|of| of.slot == slot)
        };
        let within = sequence.within.unwrap_or(i64::MAX);
        let rules = TrendRules::new(sequence, automaton);
        let is_read = |slot: u32| {
            let reads = |part: &Expr| matches!(part, Expr::Captured(of, _) if *of == slot);
            sequence.items.iter().any(|item| item.map(&|part| reads(part).then_some(Expr::EventTime)) != *item)
        };
        let slots = (0..)
            .zip(&sequence.slots)
            .map(|(slot, of)| (!of.columns.is_empty() || is_read(slot), of.whole, is_first(slot)))
            .collect();
        TrendDetector {
            keys: ExpiringKeys::new(Some(within.max(trends.size).saturating_add(1))),
            plan: Arc::new(TrendPlan {
                trends: trends.clone(),
                rules,
                grid: Grid::new(trends.size, trends.slide),
                within,
                slots,
            }),
            due: BTreeMap::new(),
            shares: automaton.matchers.iter().map(|_| MatcherShare::default()).collect(),
        }
    }

    pub fn restore(&mut self, saved: SavedExpiringKey<KeyTrends>) {
        for end in saved.2.windows.keys() {
            self.due.entry(*end).or_default().push(saved.2.key.clone());
        }
        self.keys.restore(saved);
    }

    pub fn remove_keys(&mut self, keys: &KeySet) {
        self.keys.remove_keys(keys);
        self.due.retain(|_, due| {
            due.retain(|key| !keys.contains(hash_values(key)));
            !due.is_empty()
        });
    }

    pub fn window(&self, end: i64) -> Released {
        Released::first(clamp(self.plan.grid.start(end.into())), end)
    }

    pub fn open_windows(&self) -> u64 {
        self.due.values().map(|keys| keys.len() as u64).sum()
    }

    pub fn due(&mut self) -> Option<i128> {
        self.due.keys().next().map(|end| i128::from(*end)).into_iter().chain(self.keys.due()).min()
    }

    /// Returns whether one of a straggler's windows has fired, or its key has a later record.
    pub fn is_late(&self, incoming: &IncomingRecord, watermark: i64) -> bool {
        let time = incoming.time();
        self.plan.grid.first_end(time.into()) <= watermark.into()
            || self.keys.active(&incoming.batch.keys, incoming.row) > Some(time)
    }

    pub fn take(
        &mut self,
        incoming: &IncomingRecord,
        interpreter: &mut SequenceInterpreter,
        trace: Option<&RunTrace>,
        context: &OperatorContext,
    ) {
        let plan = &*self.plan;
        let automaton = incoming.automaton;
        let batch = incoming.batch;
        let time = incoming.time();
        let of_key = self.keys.touch(&batch.keys, incoming.row, time);
        if of_key.events == 0 {
            of_key.key = batch.keys.values(incoming.row);
        }
        of_key.events += 1;
        while of_key.cohorts.front().is_some_and(|oldest| oldest.start.saturating_add(plan.within) < time) {
            of_key.cohorts.pop_front();
        }
        let event = EventRow { rows: &batch.rows, row: incoming.row, layout: context.input_layout(batch.port) };
        let rules = &plan.rules;
        let shares = &mut self.shares[..];
        let mut step = TrendStep {
            rules,
            incoming,
            event,
            interpreter,
            shares,
            moved: Default::default(),
            next: RunIdentity::default(),
        };
        for (index, matcher) in automaton.matchers.iter().enumerate() {
            step.shares[index] = if incoming.passes(matcher) {
                plan.share(matcher, &mut step, of_key.events, context)
            } else {
                MatcherShare::default()
            };
        }
        for cohort in &mut of_key.cohorts {
            step.advance(cohort);
        }
        of_key.cohorts.push_back(Cohort { start: time, runs: begin(&mut step) });
        of_key.drop_excess(automaton.max_runs.unwrap_or(usize::MAX), context);
        let mut completed = Tally::default();
        for (share, matcher) in self.shares.iter_mut().zip(&automaton.matchers).filter(|(share, _)| share.is_used) {
            of_key.traced.extend(trace.map(|trace| (time, (matcher.into.slot as u32, trace.cause.0))));
            let mut tally = std::mem::take(&mut share.completed);
            if !tally.is_empty() {
                share.add_to(&mut tally);
                completed.merge(&tally);
            }
        }
        for end in plan.grid.ends(time.into()).map(clamp).take_while(|_| !completed.is_empty()) {
            let open = || {
                (self.due.entry(end).or_default().push(of_key.key.clone()), (arrival_of(incoming), Tally::default())).1
            };
            of_key.windows.entry(end).or_insert_with(open).1.merge(&completed);
        }
    }

    pub fn with_windows(&self, results: Rows) -> Rows {
        Rows { released: Some(Arc::new(results.time.iter().map(|end| self.window(*end)).collect())), ..results }
    }

    /// Produces the results of the windows that end at or before `time`.
    pub fn fire(
        &mut self,
        time: i64,
        progress: &Progress,
        items: &mut MatchItems,
        interpreter: &mut SequenceInterpreter,
        mut trace: Option<&mut RunTrace>,
        context: &OperatorContext,
    ) {
        while let Some((end, keys)) = self
            .due
            .first_entry()
            .filter(|first| *first.key() <= time || time == FOREVER)
            .map(|first| first.remove_entry())
        {
            let bounds = (self.window(end).start, end);
            for key in keys {
                if context.should_emit(items.weight()) {
                    context.emit(items.rows(None, context).map(|rows| self.with_windows(rows)));
                }
                let columns = KeyColumns::new(key.iter().map(|value| from_values(vec![value.clone()])).collect(), 1);
                let of_key = self.keys.touch(&columns, 0, i64::MIN);
                let Some((first, tally)) = of_key.windows.remove(&end) else { continue };
                let position =
                    MatchPosition { pos: reached(progress, end, 0), time: end, rank: first.rank(columns.hashes[0]) };
                items.push_summary(
                    position,
                    &WindowTrends { tally: &tally, trends: &self.plan.trends, key: &key, bounds },
                    interpreter,
                );
                if let Some(trace) = &mut trace {
                    of_key.traced.retain(|(time, _)| time.saturating_add(self.plan.within) >= bounds.0);
                    of_key.traced.dedup_by_key(|(_, (_, row))| *row);
                    trace.matches.push(of_key.traced.iter().map(|(_, part)| *part).collect());
                }
            }
        }
    }
}

/// Returns the runs that the event begins.
fn begin(step: &mut TrendStep) -> MergedRuns {
    let automaton = step.incoming.automaton;
    let time = step.incoming.time();
    let mut runs = MergedRuns::default();
    for alternative in &automaton.alternatives {
        let run = step.rules.beginning(alternative.first);
        let mut taken = None;
        for candidate in &automaton.states[alternative.first as usize].candidates {
            let is_ended = |step: &mut TrendStep| {
                candidate.step.unless.iter().any(|until| step.accepts(automaton.untils[*until as usize], &run, time))
            };
            if taken != Some(candidate.step.element) && step.accepts(candidate.matcher, &run, time) && !is_ended(step) {
                taken = Some(candidate.step.element);
                step.capture(candidate, &run, &Tally::one());
            }
        }
    }
    step.settle(&mut runs);
    runs
}

impl KeyTrends {
    fn drop_excess(&mut self, max_runs: usize, context: &OperatorContext) {
        self.cohorts.retain(|cohort| !cohort.runs.is_empty());
        let mut merged: usize = self.cohorts.iter().map(|cohort| cohort.runs.len()).sum();
        while self.cohorts.len() > max_runs || merged > MAX_MERGED_RUNS {
            merged -= self.cohorts.pop_front().map_or(0, |oldest| oldest.runs.len());
            context.shared.env.counters.run_dropped.fetch_add(1, Relaxed);
        }
    }
}

impl TrendPlan {
    /// `number` is the event's index within its key.
    fn share(
        &self,
        matcher: &StepMatcher,
        step: &mut TrendStep,
        number: i64,
        context: &OperatorContext,
    ) -> MatcherShare {
        let inputs = &context.node().inputs;
        let event = step.event;
        let mut share = MatcherShare::default();
        for (measure, arguments) in self.trends.measures.iter().enumerate() {
            let own = arguments
                .iter()
                .find(|of| of.slot as usize == matcher.into.slot && inputs[of.input as usize] == inputs[matcher.port]);
            share
                .values
                .extend(own.map(|argument| (measure, step.eval(&argument.value), self.trends.has_extremes(measure))));
        }
        let kept = |into: &CaptureTarget| {
            let (_, is_whole, is_first) = *self.slots.get(into.slot).filter(|(is_kept, ..)| *is_kept)?;
            let values = StepEvent::values(&into.columns, event.rows, event.row);
            let whole = if is_whole { event.record() } else { Value::Null };
            let order = if is_first { number } else { -number };
            let time = step.incoming.time();
            Some((into.slot, Arc::new(StepEvent { order, time, values, whole })))
        };
        share.events = std::iter::once(&matcher.into).chain(&matcher.member).filter_map(kept).collect();
        share
    }
}

/// The evaluation context for the items of a result.
struct WindowTrends<'w> {
    tally: &'w Tally,
    trends: &'w Trends,
    key: &'w [Value],
    bounds: (i64, i64),
}

impl RecordAccess for WindowTrends<'_> {
    fn column(&self, _: u32) -> Value {
        Value::Null
    }

    fn of(&self, slot: u32, column: u32) -> Value {
        self.tally.event(slot).and_then(|event| event.values.get(column as usize)).cloned().unwrap_or_default()
    }

    fn time(&self) -> i64 {
        self.bounds.1
    }

    fn aggregate(&self, call: u32) -> Value {
        let (function, measure) = self.trends.calls[call as usize];
        let (start, end) = self.bounds;
        self.tally.result(function, measure, start, end)
    }

    fn key(&self, key: u32) -> Value {
        self.key.get(key as usize).cloned().unwrap_or_default()
    }

    fn partition(&self) -> Value {
        partition_text(self.key)
    }

    fn captured(&self, slot: u32, capture: &Capture) -> Value {
        match (capture, self.tally.event(slot)) {
            (Capture::Last(column), _) => self.of(slot, *column),
            (Capture::Time, Some(event)) => Value::Time(event.time),
            (_, event) => event.map(|event| event.whole.clone()).unwrap_or_default(),
        }
    }
}
