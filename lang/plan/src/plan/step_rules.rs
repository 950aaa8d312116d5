//! Counts, contiguity and groups of the steps of a sequence.

use super::{Element, SelectionStrategy, Sequence, SequenceEvent};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The clauses of a step or group. Unset strategies default to the sequence's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StepRules {
    /// The upper bound of `.times`.
    pub max: Option<u32>,
    /// The contiguity of its first event.
    pub follows: Option<SelectionStrategy>,
    /// The contiguity between its repetitions.
    pub repeats: Option<SelectionStrategy>,
    pub is_greedy: bool,
    /// Indices into [`Sequence::untils`].
    pub until: Vec<u32>,
}

impl StepRules {
    pub fn is_default(&self) -> bool {
        *self == StepRules::default()
    }
}

/// Consecutive elements of one alternative.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepGroup {
    pub alternative: usize,
    pub elements: Range<usize>,
    /// Minimum number of iterations.
    pub min: u32,
    /// Whether it repeats.
    pub many: bool,
    pub rules: StepRules,
}

/// How the last step of an alternative completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Event,
    /// Only the deadline, because the step is an absence.
    Absence,
    /// Only the deadline, if the step captures nothing.
    Optional,
    /// Only the deadline, because the step is an unbounded loop.
    Loop,
}

impl Sequence {
    /// Returns the groups of an alternative with their indices.
    pub fn groups_of(&self, alternative: usize) -> impl Iterator<Item = (usize, &StepGroup)> {
        self.groups.iter().enumerate().filter(move |(_, group)| group.alternative == alternative)
    }

    /// Returns whether the sequence or any of its steps has this strategy.
    pub fn uses(&self, strategy: SelectionStrategy) -> bool {
        let step_rules = self.alternatives.iter().flatten().flat_map(Element::events).map(|event| &event.rules);
        let mut rules = step_rules.chain(self.groups.iter().map(|group| &group.rules));
        self.mode == strategy || rules.any(|rules| [rules.follows, rules.repeats].contains(&Some(strategy)))
    }

    pub fn has_loops(&self) -> bool {
        self.alternatives.iter().flatten().any(Element::is_kleene) || self.groups.iter().any(|group| group.many)
    }

    /// Returns whether `.each()` forks a run wherever it has a choice. Otherwise it cuts one Kleene step into prefixes.
    pub fn branches(&self) -> bool {
        let has_inner_groups = |of: usize| self.groups_of(of).count() > 0 && self.trailing_loop(of).is_none();
        self.each
            && (self.uses(SelectionStrategy::Any)
                || !self.has_loops()
                || self.has_timed_absence()
                || (0..self.alternatives.len()).any(has_inner_groups))
    }

    /// Returns whether runs can fork.
    pub fn forks(&self) -> bool {
        self.uses(SelectionStrategy::Any) || self.branches()
    }

    /// If an element tries its next event when a `.during` after it fails, returns the last of those absences.
    pub fn retried_until(&self, alternative: usize, element: usize) -> Option<usize> {
        let elements = &self.alternatives[alternative];
        let is_plain = |event: &SequenceEvent| {
            event.min == 1 && !event.many && event.rules.follows.unwrap_or(self.mode) == SelectionStrategy::Next
        };
        let is_single = matches!(elements[element], Element::Event(_) | Element::Or(_))
            && elements[element].events().iter().all(is_plain);
        let absences = (element + 1..elements.len()).take_while(|at| matches!(elements[*at], Element::Absence(_)));
        let last = absences.filter(|at| is_single && elements[*at].during().is_some()).last()?;
        let is_grouped =
            self.groups_of(alternative).any(|(_, group)| group.elements.start <= last && element < group.elements.end);
        // Every event of the first step has a run of its own.
        let is_first = element == self.leading_absences(alternative);
        (!is_first && !is_grouped && !self.forks() && self.summary.is_none()).then_some(last)
    }

    /// The limit on open runs per key, where the program sets none and time does not bound them.
    pub const DEFAULT_MAX_RUNS: u64 = 10_000;

    /// Returns the limit on open runs per key. Runs that neither fork nor wait forever are at most as many as the events
    /// within their time limit, so only memory limits them.
    pub fn run_limit(&self) -> Option<u64> {
        let is_unbounded = self.forks() || self.longest_run().is_none();
        self.max_runs.or(is_unbounded.then_some(Sequence::DEFAULT_MAX_RUNS))
    }

    /// Returns the number of `not` steps with which an alternative starts.
    pub fn leading_absences(&self, alternative: usize) -> usize {
        self.alternatives[alternative].iter().take_while(|element| matches!(element, Element::Absence(_))).count()
    }

    pub fn starts_with_absence(&self) -> bool {
        self.alternatives.iter().any(|elements| matches!(elements.first(), Some(Element::Absence(_))))
    }

    /// Returns whether an absence has `.during`.
    pub fn has_timed_absence(&self) -> bool {
        self.alternatives.iter().flatten().any(|element| element.during().is_some())
    }

    /// Returns for how long a run can be open, in ns, if there is a limit.
    pub fn longest_run(&self) -> Option<i64> {
        if self.within.is_some() || !self.has_timed_absence() || !self.groups.is_empty() {
            return self.within;
        }
        let mut longest = 0;
        for elements in &self.alternatives {
            let (first, rest) = elements.split_first()?;
            if first.is_kleene() || matches!(first, Element::And(_)) || rest.last()?.during().is_none() {
                return None;
            }
            let mut sum = 0_i64;
            for element in rest {
                let Element::Absence(absence) = element else { return None };
                sum = sum.saturating_add(absence.during.unwrap_or(0));
            }
            longest = longest.max(sum);
        }
        Some(longest)
    }

    /// Returns the first element of the alternative's last step or outermost group, if that is or contains a loop.
    pub fn trailing_loop(&self, alternative: usize) -> Option<usize> {
        let elements = &self.alternatives[alternative];
        let group = self.groups_of(alternative).find(|(_, group)| group.elements.end == elements.len());
        let first = group.map_or(elements.len().checked_sub(1)?, |(_, group)| group.elements.start);
        let repeats = self.groups_of(alternative).any(|(_, group)| group.many && group.elements.start >= first);
        (repeats || elements[first..].iter().any(Element::is_kleene)).then_some(first)
    }

    pub fn ending(&self, alternative: usize) -> Ending {
        let of = |min: u32, many: bool, rules: &StepRules| match (min, many) {
            _ if !rules.until.is_empty() => Some(Ending::Event),
            (_, true) if rules.max.is_none() => Some(Ending::Loop),
            (0, false) => Some(Ending::Optional),
            _ => None,
        };
        let elements = &self.alternatives[alternative];
        let mut groups = self.groups_of(alternative).filter(|(_, group)| group.elements.end == elements.len());
        let step_ending = || match elements.last()? {
            Element::Event(event) => of(event.min, event.many, &event.rules),
            Element::Absence(event) if event.during.is_some() => None,
            Element::Absence(event) if event.rules.follows != Some(SelectionStrategy::Strict) => Some(Ending::Absence),
            Element::Absence(_) | Element::And(_) | Element::Or(_) => None,
        };
        groups
            .find_map(|(_, group)| of(group.min, group.many, &group.rules))
            .or_else(step_ending)
            .unwrap_or(Ending::Event)
    }
}

impl Element {
    /// Returns the events that it captures or guards against.
    pub fn events(&self) -> &[SequenceEvent] {
        match self {
            Element::Event(event) | Element::Absence(event) => std::slice::from_ref(event),
            Element::And(events) | Element::Or(events) => events,
        }
    }

    /// Returns the duration of an absence with `.during`.
    pub fn during(&self) -> Option<i64> {
        if let Element::Absence(event) = self { event.during } else { None }
    }

    pub fn is_kleene(&self) -> bool {
        matches!(self, Element::Event(event) if event.many)
    }
}

impl SelectionStrategy {
    pub const ALL: [SelectionStrategy; 3] =
        [SelectionStrategy::Strict, SelectionStrategy::Next, SelectionStrategy::Any];

    /// Returns its name in `.follows`.
    pub fn name(self) -> &'static str {
        match self {
            SelectionStrategy::Strict => "strict",
            SelectionStrategy::Next => "next",
            SelectionStrategy::Any => "any",
        }
    }
}
