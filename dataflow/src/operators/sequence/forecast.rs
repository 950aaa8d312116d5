//! `.forecast`: a record for each run that an event advances, with the probability that the run matches in time (ADR 30).
//!
//! Invariant: the model learns each outcome one horizon after its forecast, however soon it was known. Otherwise recent data would
//! have more quick successes than slow failures.

use super::detector::{IncomingRecord, MatchEnd, SequenceDetector, arrival_of};
use super::matches::MatchPosition;
use super::outcome_tree::{Estimate, OutcomeTree, TIMES};
use crate::interface::OperatorContext;
use crate::state::expiring_keys::ExpiringKeys;
use crate::state::heap_size::{heap_size, without_heap};
use indexmap::IndexMap;
use rarog_plan::plan::{Element, Forecast, Sequence};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The limit on undecided forecasts. Further ones are not used for training.
const MAX_UNDECIDED: usize = 200_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct UndecidedForecast {
    time: i64,
    /// How long the run had to match.
    left: i64,
    node: u32,
    /// The number of the previous forecast for the same run.
    earlier: Option<u64>,
    wait: Option<i64>,
}

/// The checkpointed state, apart from the contexts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ForecastModel {
    events: u64,
    pub tree: OutcomeTree,
    undecided: VecDeque<UndecidedForecast>,
    /// The number of the first undecided forecast.
    first: u64,
    /// The number of each open run's latest forecast, keyed by the run's creation number.
    latest: IndexMap<u64, u64, foldhash::fast::RandomState>,
}

/// A run that the current event has begun or advanced.
pub struct AdvancedRun {
    pub run: u32,
    pub generation: u32,
    pub slot: usize,
    pub element: usize,
}

pub struct Forecaster {
    plan: Forecast,
    depth: usize,
    /// By alternative and element.
    state_names: Vec<Vec<Value>>,
    pub model: ForecastModel,
    /// The symbols of a key's latest events, the latest first.
    pub contexts: ExpiringKeys<Vec<u64>>,
    pub advanced: Vec<AdvancedRun>,
}

without_heap!(UndecidedForecast);
heap_size!(ForecastModel { tree, undecided, latest });
heap_size!(Forecaster { model, contexts });

impl Forecaster {
    pub fn new(sequence: &Sequence, plan: &Forecast) -> Forecaster {
        let taking =
            |elements: &[Element]| elements.iter().filter(|element| !matches!(element, Element::Absence(_))).count();
        let names = |elements: &Vec<Element>| {
            (1..=elements.len())
                .map(|end| Value::Str(format!("state_{}_of_{}", taking(&elements[..end]), taking(elements)).into()))
                .collect()
        };
        // With equality predicates instead of a key, the preceding events mostly belong to other runs.
        let is_mixed = sequence.key.is_empty() && sequence.captures().any(|event| !event.equalities.is_empty());
        Forecaster {
            depth: if is_mixed { plan.max_depth.min(1) } else { plan.max_depth } as usize,
            state_names: sequence.alternatives.iter().map(names).collect(),
            model: ForecastModel::default(),
            contexts: ExpiringKeys::new(Some(sequence.within.unwrap_or(plan.horizon).saturating_mul(4))),
            advanced: Vec::new(),
            plan: plan.clone(),
        }
    }

    /// Returns the index of the tree's nearest time bucket.
    fn time_index(&self, duration: i64) -> usize {
        ((duration as f64 / self.plan.horizon as f64 * (TIMES - 1) as f64 + 0.5) as usize).min(TIMES - 1)
    }

    /// `run` is the run's creation number.
    pub fn succeed(&mut self, run: u64, time: i64) {
        let model = &mut self.model.undecided;
        let mut next = self.model.latest.swap_remove(&run);
        while let Some(forecast) = next.and_then(|number| model.get_mut(number.checked_sub(self.model.first)? as usize))
        {
            forecast.wait = Some(time.saturating_sub(forecast.time)).filter(|wait| *wait <= forecast.left);
            next = forecast.earlier.take();
        }
    }

    pub fn end(&mut self, run: u64) {
        self.model.latest.swap_remove(&run);
    }

    /// The outcome of a run that can match at its deadline says nothing about shorter times.
    fn learn(&mut self, now: i64, ends_at_deadline: bool) {
        while let Some(&UndecidedForecast { time, left, node, wait, .. }) = self.model.undecided.front()
            && time.saturating_add(self.plan.horizon) < now
        {
            let success = wait.map(|wait| (self.time_index(wait), (wait as f64 / self.plan.horizon as f64) as f32));
            let last = self.time_index(left);
            self.model.tree.learn(node, if ends_at_deadline { last } else { 0 }..=last, success);
            self.model.undecided.pop_front();
            self.model.first += 1;
        }
    }

    fn register(&mut self, run: u64, time: i64, left: i64, node: u32) {
        let model = &mut self.model;
        if model.undecided.len() < MAX_UNDECIDED {
            let earlier = model.latest.insert(run, model.first + model.undecided.len() as u64);
            model.undecided.push_back(UndecidedForecast { time, left, node, earlier, wait: None });
        }
    }

    /// Returns the values of [`Forecast::FIELDS`] from the probability to the expected time.
    fn figures(&self, Estimate { probability, margin, wait, .. }: &Estimate, left: i64) -> [Value; 6] {
        let lower = (probability - margin).max(0.0);
        let upper = (probability + margin).min(1.0);
        let wait = wait.map(|share| ((share * self.plan.horizon as f64) as i64).min(left));
        let [shown_lower, shown_upper] =
            if self.plan.conformal { [lower, upper] } else { [0.0, 1.0] }.map(Value::Float);
        let [nanoseconds, duration] = [Value::Int, Value::Duration].map(|value| wait.map_or(Value::Null, value));
        [
            Value::Float(*probability),
            shown_lower,
            shown_upper,
            Value::Float(1.0 - (upper - lower)),
            nanoseconds,
            duration,
        ]
    }
}

impl SequenceDetector {
    /// Called after the runs have taken a record.
    pub(super) fn forecast(&mut self, incoming: &IncomingRecord, context: &OperatorContext) {
        let Some(mut of) = self.forecaster.take() else { return };
        let time = incoming.time();
        let automaton = incoming.automaton;
        of.learn(time, automaton.ends_at_deadline);
        of.model.events += 1;
        let known = of.contexts.touch(&incoming.batch.keys, incoming.row, time);
        known.insert(0, incoming.mask() ^ (incoming.batch.port as u64).reverse_bits());
        known.truncate(of.depth);
        for (ordinal, AdvancedRun { run, generation, slot, element }) in (0..).zip(std::mem::take(&mut of.advanced)) {
            if !self.store.runs.is(run, generation) {
                continue;
            }
            let at = self.store.runs.get(run);
            let left = automaton
                .within
                .map_or(i64::MAX, |within| at.start.saturating_add(within).saturating_sub(time))
                .min(of.plan.horizon);
            let state = u64::from(at.state) ^ at.filled.reverse_bits();
            let index = of.time_index(left);
            let symbols = of.contexts.get(&incoming.batch.keys, incoming.row).map_or(&[][..], |symbols| symbols);
            let estimate = of.model.tree.estimate(state, symbols, index);
            of.register(at.creation, time, left, estimate.node);
            if of.model.events < of.plan.warmup || estimate.probability < of.plan.confidence {
                continue;
            }
            let [probability, lower, upper, confidence, wait, expected] = of.figures(&estimate, left);
            let state = of.state_names[automaton.states[at.state as usize].alternative][element].clone();
            let [depth, runs, slot] = [estimate.depth, self.store.runs.partition(at.partition).runs as usize, slot]
                .map(|count| Value::Int(count as i64));
            let results = [
                Value::Str(context.stream()),
                probability,
                lower,
                upper,
                confidence,
                wait,
                expected,
                state,
                depth,
                runs,
                slot,
            ];
            let mut rank = arrival_of(incoming).rank(0).numbered(incoming.pos(), ordinal);
            if self.has_ids {
                rank = rank.caused_by(self.cause_of(run, &MatchEnd::at(incoming))).branch(ordinal);
            }
            let position = MatchPosition { pos: incoming.pos(), time, rank };
            let view = super::run_view::RunView { results: &results, ..self.store.matched(run, time) };
            self.items.push(position, &view, &mut self.interpreter);
            if self.trace.is_some() {
                self.trace_match(run);
            }
        }
        self.forecaster = Some(of);
    }
}
