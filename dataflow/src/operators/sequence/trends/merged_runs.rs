//! Merges runs that no later event can distinguish, and applies events to them.

use super::super::automaton::{Automaton, Candidate};
use super::super::detector::IncomingRecord;
use super::super::predicate::SequenceInterpreter;
use super::super::run_view::EventRow;
use super::tally::{StepEvent, Tally};
use crate::state::heap_size::heap_size;
use indexmap::IndexMap;
use rarog_columns::key_hash::hash_values;
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Capture, Expr, Sequence};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The state that determines a run's future, apart from its deadline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunIdentity {
    pub state: u32,
    /// The time of the last capture, if a step has a time limit.
    last: i64,
    /// By [`TrendRules::reads`]; null where no later step reads it. The first value of a step is wrapped in an array.
    remembered: Vec<Value>,
}

impl Eq for RunIdentity {}

impl Hash for RunIdentity {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.state, self.last, (!self.remembered.is_empty()).then(|| hash_values(&self.remembered))).hash(hasher);
    }
}

/// In order of creation, so that floats are always added in the same order.
pub type MergedRuns = IndexMap<RunIdentity, Tally, foldhash::fast::RandomState>;

/// The runs that one event has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cohort {
    pub start: i64,
    pub runs: MergedRuns,
}

heap_size!(RunIdentity { remembered });
heap_size!(Cohort { runs });

pub struct TrendRules {
    /// The captured values that conditions read.
    reads: Vec<Expr>,
    /// By state and read, whether a later step needs it.
    live: Vec<Vec<bool>>,
    has_step_limits: bool,
}

impl TrendRules {
    pub fn new(sequence: &Sequence, automaton: &Automaton) -> TrendRules {
        let reads = sequence.captured_reads();
        let is_read = |matcher: usize, read: &Expr| {
            automaton.matchers[matcher].conditions.iter().any(|condition| has_part(condition, read))
        };
        let own = automaton.states.iter().map(|state| {
            let switches = state.switches.iter().map(|(matcher, _)| *matcher);
            let matchers =
                state.guards.iter().copied().chain(switches).chain(state.candidates.iter().map(|of| of.matcher));
            reads.iter().map(|read| matchers.clone().any(|matcher| is_read(matcher, read))).collect()
        });
        let mut live: Vec<Vec<bool>> = own.collect();
        let mut changed = true;
        while std::mem::take(&mut changed) {
            for (index, state) in automaton.states.iter().enumerate().rev() {
                let captures = state.candidates.iter().filter_map(|of| of.step.next);
                for (next, read) in captures
                    .chain(state.switches.iter().map(|of| of.1.next))
                    .flat_map(|next| (0..reads.len()).map(move |read| (next, read)))
                {
                    changed |= live[next as usize][read] && !std::mem::replace(&mut live[index][read], true);
                }
            }
        }
        TrendRules { reads, live, has_step_limits: automaton.matchers.iter().any(|matcher| matcher.within.is_some()) }
    }

    pub fn beginning(&self, state: u32) -> RunIdentity {
        RunIdentity { state, last: i64::MAX, remembered: vec![Value::Null; self.reads.len()] }
    }
}

fn has_part(expr: &Expr, wanted: &Expr) -> bool {
    expr.map(&|part| (part == wanted).then(|| Expr::Array(Vec::new()))) != *expr
}

/// The evaluation context for a candidate event and a merged run.
struct MergedRunView<'v> {
    event: EventRow<'v>,
    reads: &'v [Expr],
    remembered: &'v [Value],
    start: i64,
}

impl MergedRunView<'_> {
    fn read(&self, is_it: impl Fn(&Expr) -> bool) -> Value {
        self.reads.iter().position(is_it).and_then(|read| self.remembered.get(read)).cloned().unwrap_or_default()
    }
}

impl RecordAccess for MergedRunView<'_> {
    fn column(&self, column: u32) -> Value {
        self.event.rows.columns[column as usize].get(self.event.row)
    }

    fn of(&self, slot: u32, column: u32) -> Value {
        self.read(|read| matches!(read, Expr::Of(of, at) if (*of, *at) == (slot, column)))
    }

    fn record(&self) -> Value {
        self.event.record()
    }

    fn time(&self) -> i64 {
        self.event.rows.time[self.event.row]
    }

    fn event_type(&self) -> Arc<str> {
        self.event.rows.event.get(self.event.row).clone()
    }

    fn match_start(&self) -> i64 {
        self.start
    }

    fn captured(&self, slot: u32, capture: &Capture) -> Value {
        match (capture, self.read(|read| matches!(read, Expr::Captured(of, what) if (*of, what) == (slot, capture)))) {
            (Capture::Count, Value::Null) => Value::Int(0),
            (Capture::First(_), Value::Array(wrapped)) => wrapped.first().cloned().unwrap_or_default(),
            (_, value) => value,
        }
    }
}

/// An event's contribution to the trends in which one matcher captures it.
#[derive(Default)]
pub struct MatcherShare {
    /// Each value with its measure, and whether the measure tracks extremes.
    pub values: Vec<(usize, Value, bool)>,
    pub events: Vec<(usize, Arc<StepEvent>)>,
    /// The trends that the event completes, before its contribution is added.
    pub completed: Tally,
    pub is_used: bool,
}

impl MatcherShare {
    #[inline]
    pub fn add_to(&self, tally: &mut Tally) {
        for (measure, value, has_extremes) in &self.values {
            tally.add_value(*measure, value, *has_extremes);
        }
        for (slot, event) in &self.events {
            tally.add_event(*slot, event);
        }
    }
}

/// Applies one event to cohorts.
pub struct TrendStep<'s> {
    pub rules: &'s TrendRules,
    pub incoming: &'s IncomingRecord<'s>,
    pub event: EventRow<'s>,
    pub interpreter: &'s mut SequenceInterpreter,
    /// Indexed like [`Automaton::matchers`].
    pub shares: &'s mut [MatcherShare],
    /// The runs that captured the event, each with its matcher and its tally before the event, and the number of
    /// entries in use.
    pub moved: (Vec<(RunIdentity, usize, Tally)>, usize),
    pub next: RunIdentity,
}

impl TrendStep<'_> {
    pub fn eval(&mut self, expr: &Expr) -> Value {
        self.interpreter.eval(expr, &MergedRunView { event: self.event, reads: &[], remembered: &[], start: 0 })
    }

    #[inline]
    pub fn accepts(&mut self, matcher: usize, run: &RunIdentity, start: i64) -> bool {
        let matcher = &self.incoming.automaton.matchers[matcher];
        let view = MergedRunView { event: self.event, reads: &self.rules.reads, remembered: &run.remembered, start };
        self.incoming.passes(matcher)
            && matcher.within.is_none_or(|within| self.incoming.time().saturating_sub(run.last) <= within)
            && matcher
                .monotone
                .iter()
                .all(|(_, column, _)| column.is_some_and(|column| view.column(column) != Value::Null))
            && matcher
                .recheck
                .iter()
                .chain(&matcher.conditions)
                .all(|condition| self.interpreter.holds(condition, &view))
    }

    pub fn advance(&mut self, cohort: &mut Cohort) {
        let mut switched = Vec::new();
        cohort.runs.retain(|run, tally| {
            let state = self.advance_run(run, tally, cohort.start);
            switched.extend(
                state
                    .filter(|state| *state != run.state)
                    .map(|state| (RunIdentity { state, ..run.clone() }, std::mem::take(tally))),
            );
            state == Some(run.state)
        });
        for (run, tally) in switched {
            cohort.runs.entry(run).or_default().merge(&tally);
        }
        self.settle(&mut cohort.runs);
    }

    /// Returns the state of the runs that skip the event, unless they end.
    #[inline]
    fn advance_run(&mut self, run: &RunIdentity, tally: &Tally, start: i64) -> Option<u32> {
        let states = &self.incoming.automaton.states;
        let mut number = run.state;
        loop {
            let state = states.get(number as usize).filter(|state| !state.is_final)?;
            if state.guards.iter().any(|guard| self.accepts(*guard, run, start)) {
                return None;
            }
            let Some((_, switch)) = state.switches.iter().find(|(matcher, switch)| {
                let mut earlier = state.candidates.iter().filter(|of| of.step.element < switch.yields_before);
                self.accepts(*matcher, run, start) && !earlier.any(|of| self.accepts(of.matcher, run, start))
            }) else {
                break;
            };
            number = switch.next;
        }
        let mut taken = None;
        let mut stays = true;
        let untils = &self.incoming.automaton.untils;
        for candidate in &states[number as usize].candidates {
            if taken != Some(candidate.step.element)
                && (stays || candidate.step.forks)
                && self.accepts(candidate.matcher, run, start)
                && !candidate.step.unless.iter().any(|until| self.accepts(untils[*until as usize], run, start))
            {
                (taken, stays) = (Some(candidate.step.element), stays && candidate.step.forks);
                self.capture(candidate, run, tally);
            }
        }
        stays.then_some(number)
    }

    #[inline]
    pub fn capture(&mut self, candidate: &Candidate, run: &RunIdentity, tally: &Tally) {
        let share = &mut self.shares[candidate.matcher];
        share.is_used = true;
        if candidate.step.emits || candidate.step.next.is_none() {
            share.completed.merge(tally);
        }
        let Some(state) = candidate.step.next else { return };
        self.remember(candidate.matcher, run, state);
        let (moved, used) = &mut self.moved;
        // Most runs of a cohort move to the same few identities.
        let recent = moved[..*used]
            .iter_mut()
            .rev()
            .take(4)
            .find(|(run, matcher, _)| *matcher == candidate.matcher && *run == self.next);
        if let Some((.., known)) = recent {
            return known.merge(tally);
        }
        moved.resize_with(moved.len().max(*used + 1), Default::default);
        let (run, matcher, fresh) = &mut moved[*used];
        std::mem::swap(run, &mut self.next);
        (*matcher, *used) = (candidate.matcher, *used + 1);
        fresh.clear();
        fresh.merge(tally);
    }

    /// Computes in `next` the identity of a run after a capture.
    #[inline]
    fn remember(&mut self, matcher: usize, run: &RunIdentity, state: u32) {
        let matcher = &self.incoming.automaton.matchers[matcher];
        let EventRow { rows, row, .. } = self.event;
        (self.next.state, self.next.last) = (state, if self.rules.has_step_limits { self.incoming.time() } else { 0 });
        self.next.remembered.clear();
        for ((read, before), is_live) in
            self.rules.reads.iter().zip(&run.remembered).zip(&self.rules.live[state as usize])
        {
            let into = |slot: &u32| {
                std::iter::once(&matcher.into).chain(&matcher.member).find(|into| into.slot == *slot as usize)
            };
            let value = |slot, column: &u32| {
                Some(into(slot)?.columns[*column as usize].map_or(Value::Null, |of| rows.columns[of as usize].get(row)))
            };
            let new = match read {
                _ if !is_live => Some(Value::Null),
                Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column) | Capture::Previous(column)) => {
                    value(slot, column)
                }
                Expr::Captured(slot, Capture::First(column)) if *before == Value::Null => {
                    value(slot, column).map(|first| Value::Array(vec![first].into()))
                }
                Expr::Captured(slot, Capture::Count) => {
                    into(slot).map(|_| Value::Int(if let Value::Int(count) = before { count + 1 } else { 1 }))
                }
                Expr::Captured(slot, Capture::Time) => into(slot).map(|_| Value::Time(rows.time[row])),
                Expr::Captured(slot, Capture::Record) => into(slot).map(|_| self.event.record()),
                _ => None,
            };
            self.next.remembered.push(new.unwrap_or_else(|| before.clone()));
        }
    }

    /// Adds the runs that have captured the event.
    #[inline]
    pub fn settle(&mut self, runs: &mut MergedRuns) {
        let used = std::mem::take(&mut self.moved.1);
        for (run, matcher, tally) in &mut self.moved.0[..used] {
            self.shares[*matcher].add_to(tally);
            match runs.get_mut(run) {
                Some(known) => known.merge(tally),
                None => _ = runs.insert(run.clone(), tally.clone()),
            }
        }
    }
}
