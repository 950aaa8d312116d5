//! Sequences and patterns: section 10, rule by rule. Every run is looked at for every event.

use super::key;
use crate::definitions::expr::{Agg, Ex, Scope, holds};
use crate::definitions::program::{Element, Mode, Sequence, Skip, Step, Times};
use crate::definitions::record::{Part, Rec, alias_of};
use crate::definitions::value::V;
use std::rc::Rc;

/// `max_runs` where the program does not say.
const MAX_RUNS: usize = 10_000;

/// An event on its way into the sequence.
#[derive(Clone)]
struct Arrived {
    number: u64,
    of: String,
    record: Rec,
}

/// An event that a run has captured: which element, which member of a group.
#[derive(Clone)]
struct Capture {
    element: usize,
    member: usize,
    event: Arrived,
}

#[derive(Clone)]
struct Run {
    alternative: usize,
    position: usize,
    captures: Vec<Capture>,
    /// With `.each()`: the events that did not cancel it, each with its position at that time.
    survived: Vec<(usize, Arrived)>,
    key: Vec<V>,
    deadline: i128,
    /// When it was opened or copied, on the clock of steps.
    created: u64,
}

/// A match that was reported, for containment.
struct Reported {
    key: Vec<V>,
    events: Vec<u64>,
    step: u64,
}

/// What a run looks for.
struct Scan<'p> {
    guards: Vec<&'p Step>,
    candidates: Vec<usize>,
    may_end: bool,
}

/// A sequence that runs.
pub struct Matching<'p> {
    sequence: &'p Sequence,
    waiting: Vec<Arrived>,
    arrived: u64,
    taken: u64,
    runs: Vec<Run>,
    reported: Vec<Reported>,
    /// Counts everything that is done, so that "while the run was open" can be asked.
    step: u64,
    matches: Vec<Rec>,
    /// By key, the number of the last event that its matches have used up.
    used: Vec<(Vec<V>, u64)>,
}

impl<'p> Matching<'p> {
    /// No runs.
    pub fn new(sequence: &'p Sequence) -> Matching<'p> {
        let (waiting, runs, reported, matches) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Matching { sequence, waiting, arrived: 0, taken: 0, runs, reported, step: 0, matches, used: Vec::new() }
    }

    /// Is the event with this number used up for the key?
    fn is_used(&self, key: &[V], number: u64) -> bool {
        self.used.iter().any(|(other, until)| key::same(other, key) && number <= *until)
    }

    fn is_alive(&self, run: &Run) -> bool {
        run.captures.first().is_none_or(|first| !self.is_used(&run.key, first.event.number))
    }

    /// No match begins any more with what this one has used up. It has only `length` elements of the last Kleene step.
    fn use_up(&mut self, run: &Run, length: Option<usize>) {
        let elements = &self.sequence.alternatives[run.alternative];
        let is_kleene = |capture: &&Capture| Some(capture.element) == last_kleene(elements);
        let (kleene, others): (Vec<_>, Vec<_>) = run.captures.iter().partition(is_kleene);
        let captures = || kleene.iter().take(length.unwrap_or(usize::MAX)).chain(&others).copied();
        let numbers = || captures().map(|capture| capture.event.number);
        let of = |alias: &String| {
            let named = |capture: &&Capture| match &elements[capture.element] {
                Element::Or(steps, whole) => whole.as_ref() == Some(alias) || steps[capture.member].slot() == alias,
                element => element.steps()[capture.member].slot() == alias,
            };
            captures().filter(named).map(|capture| capture.event.number - 1).collect::<Vec<u64>>()
        };
        let until = match &self.sequence.skip {
            None => None,
            Some(Skip::PastLast) => numbers().max(),
            Some(Skip::ToNext) => numbers().min(),
            Some(Skip::ToFirst(alias)) => of(alias).into_iter().min(),
            Some(Skip::ToLast(alias)) => of(alias).into_iter().max(),
        };
        self.used.extend(until.map(|until| (run.key.clone(), until)));
    }

    /// Takes a record; it waits until the watermark has reached it.
    pub fn take(&mut self, from: &str, record: Rec) {
        self.arrived += 1;
        self.waiting.push(Arrived { number: self.arrived, of: from.into(), record });
    }

    /// The watermark has reached w: the matches that this brings.
    pub fn fire(&mut self, w: i128) -> Vec<Rec> {
        let reached = |arrived: &Arrived| i128::from(arrived.record.time) <= w;
        let (mut due, waiting) = std::mem::take(&mut self.waiting).into_iter().partition::<Vec<_>, _>(reached);
        self.waiting = waiting;
        due.sort_by_key(|arrived| (arrived.record.time, arrived.number));
        for event in due {
            // From here on they are numbered as they are taken.
            self.taken += 1;
            self.event(Arrived { number: self.taken, ..event });
        }
        self.end_before(w);
        std::mem::take(&mut self.matches)
    }

    /// Rule 1: runs whose deadline is over.
    fn end_before(&mut self, time: i128) {
        let over = |run: &Run| run.deadline < time;
        let (mut ended, open) = std::mem::take(&mut self.runs).into_iter().partition::<Vec<_>, _>(over);
        self.runs = open;
        ended.sort_by_key(|run| (run.deadline, run.created));
        for run in ended {
            if !self.is_alive(&run) {
                continue;
            }
            let may_end = self.scan(&run).may_end && self.sequence.mode != Mode::Any;
            if may_end && !self.matches_per_element(&run) {
                self.complete(&run, run.deadline as i64);
            }
        }
    }

    fn event(&mut self, x: Arrived) {
        self.end_before(x.record.time.into());
        let key: Vec<V> = self.sequence.keys.iter().map(|name| x.record.field(name)).collect();
        let in_leading_and = self.continue_runs(&x, &key);
        self.open_runs(&x, &key, in_leading_and);
        let runs = std::mem::take(&mut self.runs);
        self.runs = runs.into_iter().filter(|run| self.is_alive(run)).collect();
        let most = self.sequence.max_runs.unwrap_or(MAX_RUNS);
        let mut oldest: Vec<_> =
            self.runs.iter().filter(|run| key::same(&run.key, &key)).map(|run| run.created).collect();
        oldest.sort_unstable();
        oldest.truncate(oldest.len().saturating_sub(most));
        self.runs.retain(|run| oldest.binary_search(&run.created).is_err());
    }

    /// Rule 2. True if a leading AND has captured x.
    fn continue_runs(&mut self, x: &Arrived, key: &[V]) -> bool {
        let mut in_leading_and = false;
        let mut runs = std::mem::take(&mut self.runs);
        runs.sort_by_key(|run| run.created);
        for mut run in runs {
            if !self.is_alive(&run) {
                continue;
            }
            if !key::same(&run.key, key) {
                self.runs.push(run);
                continue;
            }
            if self.cancels(&run, x) {
                continue;
            }
            if self.sequence.each {
                run.survived.push((run.position, x.clone()));
            }
            let scan = self.scan(&run);
            let takers: Vec<(usize, usize)> = scan
                .candidates
                .iter()
                .rev()
                .filter_map(|element| Some((*element, self.member_for(&run, *element, x)?)))
                .collect();
            in_leading_and |= takers.first().is_some_and(|(element, _)| *element == 0 && self.is_and(&run, 0));
            self.continue_run(run, x, &takers, scan.may_end);
        }
        in_leading_and
    }

    /// Whether x matches a guard or a `.not`.
    fn cancels(&self, run: &Run, x: &Arrived) -> bool {
        let mut guards = self.scan(run).guards.into_iter().chain(&self.sequence.nots);
        guards.any(|guard| self.takes(run, guard, None, x))
    }

    fn continue_run(&mut self, run: Run, x: &Arrived, takers: &[(usize, usize)], may_end: bool) {
        if self.sequence.mode == Mode::Any {
            for taker in takers {
                if !self.is_alive(&run) {
                    return;
                }
                let mut copy = run.clone();
                self.step += 1;
                copy.created = self.step;
                self.capture(copy, *taker, x);
            }
            self.runs.push(run);
            return;
        }
        match takers.first() {
            Some(taker) => self.capture(run, *taker, x),
            None if self.sequence.mode == Mode::Strict => {
                if may_end && !self.matches_per_element(&run) {
                    self.complete(&run, x.record.time);
                }
            }
            None => self.runs.push(run),
        }
    }

    /// The run takes x; it goes on unless that completes it.
    fn capture(&mut self, mut run: Run, (element, member): (usize, usize), x: &Arrived) {
        let elements = &self.sequence.alternatives[run.alternative];
        run.captures.push(Capture { element, member, event: x.clone() });
        let stays = match &elements[element] {
            Element::Event(step) => step.many(),
            Element::And(members) => {
                let filled = |member: usize| run.captures.iter().any(|c| c.element == element && c.member == member);
                !(0..members.len()).all(filled)
            }
            Element::Or(..) | Element::Absence(_) => false,
        };
        run.position = if stays { element } else { element + 1 };
        let time = x.record.time;
        if run.position == elements.len() {
            self.complete(&run, time);
            return;
        }
        let last = element + 1 == elements.len();
        let many = matches!(&elements[element], Element::Event(step) if step.many());
        if last && many && (self.sequence.mode == Mode::Any || self.matches_per_element(&run)) {
            self.report(&run, None, time);
        }
        self.runs.push(run);
    }

    /// Rule 3.
    fn open_runs(&mut self, x: &Arrived, key: &[V], in_leading_and: bool) {
        for alternative in 0..self.sequence.alternatives.len() {
            if self.is_used(key, x.number) {
                break;
            }
            self.step += 1;
            let deadline = match self.sequence.within {
                Some(within) => i128::from(x.record.time) + i128::from(within),
                None => i128::MAX,
            };
            let (captures, survived, key) = (Vec::new(), Vec::new(), key.to_vec());
            let run = Run { alternative, position: 0, captures, survived, key, deadline, created: self.step };
            if in_leading_and && self.is_and(&run, 0) {
                continue;
            }
            if let Some(member) = self.member_for(&run, 0, x) {
                self.capture(run, (0, member), x);
            }
        }
    }

    fn is_and(&self, run: &Run, element: usize) -> bool {
        matches!(self.sequence.alternatives[run.alternative][element], Element::And(_))
    }

    /// What the run looks for from its position on.
    fn scan(&self, run: &Run) -> Scan<'p> {
        let elements = &self.sequence.alternatives[run.alternative];
        let mut scan = Scan { guards: Vec::new(), candidates: Vec::new(), may_end: false };
        for (index, element) in elements.iter().enumerate().skip(run.position) {
            let step = match element {
                Element::Absence(step) => {
                    scan.guards.push(step);
                    continue;
                }
                Element::Event(step) => Some(step),
                Element::And(_) | Element::Or(..) => None,
            };
            scan.candidates.push(index);
            let captured = run.captures.iter().any(|capture| capture.element == index);
            let passes = step.is_some_and(|step| match step.times {
                Times::Once => false,
                Times::Optional | Times::Star => true,
                Times::Plus => captured,
            });
            if !passes {
                return scan;
            }
        }
        scan.may_end = true;
        scan
    }

    /// The member of an element that takes x.
    fn member_for(&self, run: &Run, element: usize, x: &Arrived) -> Option<usize> {
        let of = &self.sequence.alternatives[run.alternative][element];
        let open = |member: &usize| {
            let filled = run.captures.iter().any(|c| c.element == element && c.member == *member);
            !(matches!(of, Element::And(_)) && filled)
        };
        let steps = of.steps();
        (0..steps.len()).filter(open).find(|member| self.takes(run, &steps[*member], Some(element), x))
    }

    /// Type, step limit, monotone field, condition.
    fn takes(&self, run: &Run, step: &Step, element: Option<usize>, x: &Arrived) -> bool {
        if step.of != x.of {
            return false;
        }
        let last = run.captures.last();
        if let (Some(limit), Some(last)) = (step.within, last)
            && x.record.time - last.event.record.time > limit
        {
            return false;
        }
        let of_step = run.captures.iter().rev().find(|capture| Some(capture.element) == element);
        if step.monotone.as_ref().is_some_and(|(_, field)| matches!(x.record.field(field), V::Null)) {
            return false;
        }
        if let (Some((up, field)), Some(before)) = (&step.monotone, of_step) {
            let (old, new) = (before.event.record.field(field), x.record.field(field));
            let beyond = if *up { old.order(&new).is_lt() } else { new.order(&old).is_lt() };
            if !(old.comparable(&new) && beyond) {
                return false;
            }
        }
        let parts = self.parts(run, usize::MAX);
        let scope = Tried { step, x: &x.record, captured: Rec { parts: Rc::new(parts), ..Rec::default() } };
        step.condition.as_ref().is_none_or(|condition| holds(condition, &scope))
    }

    /// What a run has captured, by alias or type. Of the last Kleene element at most `limit`.
    fn parts(&self, run: &Run, limit: usize) -> Vec<Part> {
        let elements = &self.sequence.alternatives[run.alternative];
        let mut parts: Vec<Part> = Vec::new();
        let mut add = |name: &str, of: &str, records: Vec<Rec>| match parts.iter_mut().find(|part| part.name == name) {
            Some(part) => part.records.extend(records),
            None => parts.push(Part { name: name.into(), of: of.into(), records }),
        };
        for (index, element) in elements.iter().enumerate() {
            if matches!(element, Element::Absence(_)) {
                continue;
            }
            let most = if Some(index) == last_kleene(elements) { limit } else { usize::MAX };
            for (member, step) in element.steps().iter().enumerate() {
                let of_member = run.captures.iter().filter(|c| (c.element, c.member) == (index, member));
                let records: Vec<Rec> = of_member.map(|c| c.event.record.clone()).take(most).collect();
                if let Element::Or(_, Some(alias)) = element {
                    add(alias, alias, records.clone());
                }
                add(step.slot(), &step.of, records);
            }
        }
        parts
    }

    /// `.each()` with a Kleene element that ends the list.
    fn matches_per_element(&self, run: &Run) -> bool {
        let elements = &self.sequence.alternatives[run.alternative];
        self.sequence.each && last_kleene(elements) == Some(elements.len() - 1)
    }

    /// A run is complete: one match, or with `.each()` one per element.
    fn complete(&mut self, run: &Run, time: i64) {
        let elements = &self.sequence.alternatives[run.alternative];
        if self.sequence.each
            && let Some(kleene) = last_kleene(elements)
        {
            let count = run.captures.iter().filter(|capture| capture.element == kleene).count();
            let lengths = if count == 0 { 0..=0 } else { 1..=count };
            for length in lengths {
                if self.is_alive(run) && self.prefix_matches(run, kleene, length) {
                    self.report(run, Some(length), time);
                }
            }
            return;
        }
        let has_kleene = self.sequence.alternatives.iter().any(|elements| last_kleene(elements).is_some());
        let contains = self.sequence.mode == Mode::Next && !self.sequence.each && has_kleene;
        self.step += 1;
        let events: Vec<u64> = run.captures.iter().map(|capture| capture.event.number).collect();
        let covers = |other: &Reported| {
            key::same(&other.key, &run.key)
                && other.step > run.created
                && events.iter().all(|event| other.events.contains(event))
        };
        if contains && self.reported.iter().any(covers) {
            return;
        }
        self.reported.push(Reported { key: run.key.clone(), events, step: self.step });
        self.report(run, None, time);
    }

    /// Replays the events after a prefix, for a run that has only the first `length` elements of the Kleene step.
    fn prefix_matches(&self, run: &Run, kleene: usize, length: usize) -> bool {
        let elements = &self.sequence.alternatives[run.alternative];
        let last = run.captures.iter().filter(|capture| capture.element == kleene).take(length).last();
        let Some(end) = last.map(|capture| capture.event.number) else { return true };
        let kept = || run.captures.iter().filter(|capture| capture.element != kleene || capture.event.number <= end);
        run.survived.iter().filter(|(_, x)| x.number > end).all(|(position, x)| {
            let captures = kept().filter(|capture| capture.event.number < x.number).cloned().collect();
            let prefix = Run { position: *position, captures, survived: Vec::new(), key: run.key.clone(), ..*run };
            let matches = |capture: &Capture| {
                self.takes(&prefix, &elements[capture.element].steps()[capture.member], Some(capture.element), x)
            };
            !self.cancels(&prefix, x) && kept().filter(|capture| capture.event.number == x.number).all(matches)
        })
    }

    /// Puts a match out.
    fn report(&mut self, run: &Run, length: Option<usize>, time: i64) {
        let parts = self.parts(run, length.unwrap_or(usize::MAX));
        let start = run.captures[0].event.record.time;
        let record = Rec {
            time,
            fields: self.fields(run, &parts),
            parts: Rc::new(parts),
            matched: Some((start, time)),
            ..Rec::default()
        };
        self.matches.push(record);
        self.use_up(run, length);
    }

    /// `alias_f`, `_count_alias`, keys, `_partition`.
    fn fields(&self, run: &Run, parts: &[Part]) -> Vec<(String, V)> {
        let elements = &self.sequence.alternatives[run.alternative];
        let mut fields = Vec::new();
        for part in parts {
            let last = part.records.last().map(|record| record.fields.as_slice()).unwrap_or_default();
            fields.extend(last.iter().map(|(name, value)| (format!("{}_{name}", part.name), value.clone())));
            if elements.iter().flat_map(Element::steps).any(|step| step.many() && step.slot() == part.name) {
                fields.push((format!("_count_{}", part.name), V::Int(part.records.len() as i64)));
            }
        }
        let shown = self.sequence.keys.iter().cloned().zip(run.key.iter().cloned());
        fields.extend(shown.filter(|(_, value)| !value.is_null()));
        fields.push(("_partition".into(), key::partition(&run.key)));
        fields
    }
}

fn last_kleene(elements: &[Element]) -> Option<usize> {
    elements.iter().rposition(|element| matches!(element, Element::Event(step) if step.many()))
}

/// What names mean in the condition of a step: the record that is tried, and what was captured before.
struct Tried<'t> {
    step: &'t Step,
    x: &'t Rec,
    captured: Rec,
}

impl Scope for Tried<'_> {
    fn name(&self, name: &str) -> V {
        self.x.name(name)
    }

    fn of(&self, alias: &str, field: &str) -> V {
        let own = self.step.alias.as_deref() == Some(alias) || self.step.of == alias;
        if own { self.x.field(field) } else { self.captured.of(alias, field) }
    }

    fn elements(&self, alias: &str) -> Vec<&dyn Scope> {
        self.captured.elements(alias)
    }

    fn time(&self, alias: Option<&str>) -> V {
        if alias.is_none() || alias == self.step.alias.as_deref() {
            V::Time(self.x.time)
        } else {
            self.captured.time(alias)
        }
    }

    fn aggregate(&self, agg: Agg, argument: Option<&Ex>) -> V {
        debug_assert!(argument.and_then(alias_of).is_some());
        self.captured.aggregate(agg, argument)
    }
}
