//! Sequences and patterns: section 10, rule by rule. Every event is tested against every run.

use super::key;
use super::steps::{Candidate, Iteration, Loop, RunPosition, Scan, Wait, scan};
use crate::definitions::expr::{Agg, Ex, Scope, holds};
use crate::definitions::program::{Element, Mode, Sequence, Skip, Step};
use crate::definitions::record::{Part, Rec, alias_of};
use crate::definitions::value::V;
use std::rc::Rc;

/// The default for `max_runs`.
const MAX_RUNS: usize = 10_000;

/// An input event of the sequence.
#[derive(Clone)]
struct Arrived {
    number: u64,
    of: String,
    record: Rec,
}

/// An event captured by a run, with its element index and group member index.
#[derive(Clone)]
struct Capture {
    element: usize,
    member: usize,
    event: Arrived,
    /// Whether a leading `not` forbids a match that ends with it.
    is_too_soon: bool,
    /// Whether it had to be the very next event.
    is_strict: bool,
}

#[derive(Clone)]
struct Run {
    alternative: usize,
    place: RunPosition,
    captures: Vec<Capture>,
    /// In an unfinished AND: its captures under each other assignment, in order of preference.
    others: Vec<Vec<Capture>>,
    /// The events after its first that have filled one more member of its leading AND.
    held: Vec<u64>,
    /// When the time of an absence with `.during` began.
    since: i64,
    /// The number of its captures before its latest iteration of a group.
    before_iteration: usize,
    /// Whether its last capture emitted a match.
    is_reported: bool,
    /// The elements that a fork has taken since the last capture, and that the run does not try again.
    forked: Vec<usize>,
    /// With `.each()`: the events that did not cancel it, each with its place at that time.
    survived: Vec<(RunPosition, Arrived)>,
    key: Vec<V>,
    deadline: i128,
    /// The value of the step counter when the run was opened or forked.
    created: u64,
    /// That of the run which it is a copy of, or its own.
    opened: u64,
}

/// A reported match, kept for containment checks.
struct Reported {
    key: Vec<V>,
    events: Vec<u64>,
    step: u64,
}

impl Run {
    fn without_iteration(&self, drops: bool) -> Run {
        let kept = if drops { self.before_iteration } else { self.captures.len() };
        Run { captures: self.captures[..kept].to_vec(), ..self.clone() }
    }
}

/// A running sequence.
pub struct Matching<'p> {
    sequence: &'p Sequence,
    waiting: Vec<Arrived>,
    arrived: u64,
    taken: u64,
    runs: Vec<Run>,
    reported: Vec<Reported>,
    /// A logical clock, used to determine what happened while a run was open.
    step: u64,
    matches: Vec<Rec>,
    /// Per key, the number of the last event consumed by a match.
    used: Vec<(Vec<V>, u64)>,
    /// The events that matched a leading `not`: key, alternative and time.
    absences: Vec<(Vec<V>, usize, i64)>,
    /// The events after the first in the leading AND of a match.
    used_by_and: Vec<u64>,
    /// Nothing is known of the events after this time.
    pub known_until: i128,
}

impl<'p> Matching<'p> {
    pub fn new(sequence: &'p Sequence) -> Matching<'p> {
        let waiting = Vec::new();
        let runs = Vec::new();
        let reported = Vec::new();
        let matches = Vec::new();
        let used = Vec::new();
        let absences = Vec::new();
        let used_by_and = Vec::new();
        Matching {
            sequence,
            waiting,
            arrived: 0,
            taken: 0,
            runs,
            reported,
            step: 0,
            matches,
            used,
            absences,
            used_by_and,
            known_until: i128::MAX,
        }
    }

    /// Returns whether a match for `key` has consumed the event with this number.
    fn is_consumed(&self, key: &[V], number: u64) -> bool {
        self.used.iter().any(|(other, until)| key::same(other, key) && number <= *until)
    }

    fn is_alive(&self, run: &Run) -> bool {
        let Some(first) = run.captures.first().map(|first| first.event.number) else { return true };
        !(self.is_consumed(&run.key, first) || self.is_and(run, 0) && self.used_by_and.contains(&first))
    }

    /// Applies the skip strategy: no later match may start with an event this one consumed. Only `length` elements of
    /// the last Kleene step count.
    fn consume(&mut self, run: &Run, length: Option<usize>) {
        self.used_by_and.extend(&run.held);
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

    /// Buffers a record until the watermark reaches it.
    pub fn take(&mut self, from: &str, record: Rec) {
        self.arrived += 1;
        self.waiting.push(Arrived { number: self.arrived, of: from.into(), record });
    }

    /// Advances the watermark to `w` and returns the resulting matches.
    pub fn fire(&mut self, w: i128) -> Vec<Rec> {
        let reached = |arrived: &Arrived| i128::from(arrived.record.time) <= w;
        let (mut due, waiting) = std::mem::take(&mut self.waiting).into_iter().partition::<Vec<_>, _>(reached);
        self.waiting = waiting;
        due.sort_by_key(|arrived| (arrived.record.time, arrived.number));
        for event in due {
            // Renumber events in processing order.
            self.taken += 1;
            self.event(Arrived { number: self.taken, ..event });
        }
        self.end_before(w);
        std::mem::take(&mut self.matches)
    }

    /// Rule 1: ends the waits and the runs whose time has passed.
    fn end_before(&mut self, time: i128) {
        loop {
            let next_end = |(index, run): (usize, &Run)| {
                let wait = self.scan(run).wait.map(|wait| i128::from(run.since) + i128::from(wait.duration));
                let wait = wait.filter(|end| *end <= run.deadline);
                (wait.unwrap_or(run.deadline), wait.is_none(), run.created, index)
            };
            let has_waits = self.sequence.clauses().any(|clauses| clauses.during.is_some());
            let due = self.runs.iter().enumerate().filter(|(_, run)| has_waits || run.deadline < time);
            let Some((end, is_deadline, _, index)) = due.map(next_end).min().filter(|(end, ..)| *end < time) else {
                return;
            };
            let run = self.runs.remove(index);
            let scan = self.scan(&run);
            let is_guarded = !scan.guards.is_empty() && !(scan.guards_iteration && scan.drops);
            let needs_absence = !is_deadline || is_guarded || !self.sequence.nots.is_empty();
            match scan.wait {
                _ if !self.is_alive(&run) || needs_absence && end > self.known_until => {}
                Some(wait) if !is_deadline => self.pass_absence(run, wait, end as i64),
                _ => self.end(&run, end as i64),
            }
        }
    }

    fn pass_absence(&mut self, run: Run, wait: Wait, time: i64) {
        if (0..wait.element).any(|element| self.retried_until(run.alternative, element) == Some(wait.element)) {
            self.runs.retain(|other| other.opened != run.opened);
        }
        let mut run = run.without_iteration(wait.drops);
        let mut closed = std::mem::take(&mut run.place.closed);
        closed.retain(|(Loop::Step(at) | Loop::Group(at))| *at > wait.element);
        run.place = RunPosition { element: wait.element + 1, iteration: wait.iteration, closed, ..Default::default() };
        run.forked.clear();
        self.arrive(run, wait.element, time);
    }

    /// Ends a run without capturing an event.
    fn end(&mut self, run: &Run, time: i64) {
        if self.matches_at_end(run) {
            self.complete(&run.without_iteration(self.scan(run).drops), time);
        }
    }

    fn matches_at_end(&self, run: &Run) -> bool {
        let scan = self.scan(run);
        let emits_immediately = self.matches_per_element(run) || self.sequence.mode == Mode::Any && scan.only_forks();
        scan.is_accepting && !run.is_reported && (self.branches() || !emits_immediately)
    }

    fn has_loop(&self, alternative: usize) -> bool {
        last_kleene(&self.sequence.alternatives[alternative]).is_some()
            || self.sequence.groups.iter().any(|group| group.alternative == alternative && group.times.repeats())
    }

    fn uses_any(&self) -> bool {
        self.sequence.mode == Mode::Any
            || self.sequence.clauses().any(|of| [of.follows, of.repeats].contains(&Some(Mode::Any)))
    }

    /// Whether `.each()` forks a run at every choice.
    fn branches(&self) -> bool {
        let has_inner_groups = self.sequence.groups.iter().any(|of| self.trailing_loop(of.alternative).is_none());
        let has_loop = (0..self.sequence.alternatives.len()).any(|alternative| self.has_loop(alternative));
        let has_waits = self.sequence.clauses().any(|clauses| clauses.during.is_some());
        self.sequence.each && (self.uses_any() || has_inner_groups || !has_loop || has_waits)
    }

    fn event(&mut self, x: Arrived) {
        self.end_before(x.record.time.into());
        let key: Vec<V> = self.sequence.keys.iter().map(|name| x.record.field(name)).collect();
        self.continue_runs(&x, &key);
        self.open_runs(&x, &key);
        for (alternative, elements) in self.sequence.alternatives.iter().enumerate() {
            let run = self.new_run(alternative, &x, &key);
            if elements[..run.place.element].iter().any(|absence| self.accepts(&run, &absence.steps()[0], None, &x)) {
                self.absences.push((key.clone(), alternative, x.record.time));
            }
        }
        let runs = std::mem::take(&mut self.runs);
        self.runs = runs.into_iter().filter(|run| self.is_alive(run)).collect();
        let max = self.sequence.max_runs.unwrap_or(MAX_RUNS);
        let mut oldest: Vec<_> =
            self.runs.iter().filter(|run| key::same(&run.key, &key)).map(|run| run.created).collect();
        oldest.sort_unstable();
        oldest.truncate(oldest.len().saturating_sub(max));
        self.runs.retain(|run| oldest.binary_search(&run.created).is_err());
    }

    /// Rule 2.
    fn continue_runs(&mut self, x: &Arrived, key: &[V]) {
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
            self.cancel_assignments(&mut run, x);
            if !self.watch(&mut run, x) {
                continue;
            }
            if self.sequence.each {
                run.survived.push((run.place.clone(), x.clone()));
            }
            let element = run.place.element;
            let has_begun = run.captures.last().is_some_and(|capture| capture.element == element);
            if has_begun && self.is_and(&run, element) { self.continue_and(run, x) } else { self.continue_run(run, x) }
        }
    }

    /// Returns the run under each of its assignments.
    fn assignments(run: &Run) -> Vec<Run> {
        let all = [&run.captures].into_iter().chain(&run.others);
        all.map(|captures| Run { captures: captures.clone(), others: Vec::new(), ..run.clone() }).collect()
    }

    fn with_assignments(assignments: Vec<Run>) -> Option<Run> {
        let mut assignments = assignments.into_iter();
        let first = assignments.next()?;
        Some(Run { others: assignments.map(|other| other.captures).collect(), ..first })
    }

    fn cancel_assignments(&self, run: &mut Run, x: &Arrived) {
        if !run.others.is_empty() {
            let kept = Self::assignments(run).into_iter().filter(|assignment| !self.cancels(assignment, x));
            if let Some(kept) = Self::with_assignments(kept.collect()) {
                *run = kept;
            }
        }
    }

    /// Continues each assignment with each member that accepts x.
    fn continue_and(&mut self, run: Run, x: &Arrived) {
        let candidate = self.scan(&run).candidates[0];
        let members = self.sequence.alternatives[run.alternative][candidate.element].steps().len();
        let filled = |run: &Run| run.captures.iter().filter(|capture| capture.element == candidate.element).count();
        let assignments = Self::assignments(&run);
        let most = assignments.iter().map(filled).max();
        let mut next = Vec::new();
        for assignment in assignments {
            let accepting = self.members_for(&assignment, candidate.element, x, false);
            if let Some(&member) = accepting.first()
                && filled(&assignment) + 1 == members
            {
                let held = run.held.iter().copied().chain((candidate.element == 0).then_some(x.number)).collect();
                return self.capture(Run { held, ..assignment }, (candidate, member), x);
            }
            if accepting.is_empty() && candidate.mode != Mode::Strict {
                next.push(assignment.clone());
            }
            for member in accepting {
                let mut longer = assignment.clone();
                longer.captures.push(self.captured(&longer, candidate, member, x));
                next.push(longer);
            }
        }
        let fills_more = next.iter().map(filled).max() > most;
        if let Some(mut run) = Self::with_assignments(next) {
            run.held.extend((fills_more && candidate.element == 0).then_some(x.number));
            self.runs.push(run);
        }
    }

    /// Whether x matches a guard or a `.not`.
    fn cancels(&self, run: &Run, x: &Arrived) -> bool {
        let scan = self.scan(run);
        let mut guards = scan.guards.into_iter().filter(|_| !scan.guards_iteration).chain(&self.sequence.nots);
        guards.any(|guard| self.accepts(run, guard, None, x))
    }

    /// Applies guards and `.until`. Returns whether the run is still open.
    fn watch(&mut self, run: &mut Run, x: &Arrived) -> bool {
        while !self.cancels(run, x) {
            let scan = self.scan(run);
            let closes = |(of, until): &&(Loop, &Step)| {
                let (Loop::Step(first) | Loop::Group(first)) = *of;
                let mut earlier = scan.candidates.iter().filter(|earlier| earlier.element < first);
                self.accepts(run, until, None, x)
                    && (self.has_begun(run, *of) || !earlier.any(|earlier| self.fits(run, earlier, x).is_some()))
            };
            if scan.guards_iteration && scan.guards.iter().any(|guard| self.accepts(run, guard, None, x)) {
                self.drop_iteration(run);
                run.since = x.record.time;
            } else if let Some((blocked, _)) = scan.blocks.iter().find(|(_, not)| self.accepts(run, not, None, x)) {
                run.place.blocked.push(*blocked);
            } else if let Some((closed, _)) = scan.untils.iter().find(closes) {
                run.place.closed.push(*closed);
            } else if scan.commits.iter().any(|absence| self.accepts(run, absence, None, x)) {
                if let Some(iteration) = &mut run.place.iteration {
                    iteration.is_optional = false;
                }
            } else {
                return true;
            }
            if self.scan(run).wait.map(|wait| wait.element) != scan.wait.map(|wait| wait.element) {
                run.since = x.record.time;
            }
            if self.scan(run).is_final() {
                self.end(run, x.record.time);
                break;
            }
        }
        false
    }

    fn has_begun(&self, run: &Run, of: Loop) -> bool {
        match of {
            Loop::Step(element) => run.place.element == element && run.place.count > 0,
            Loop::Group(element) => run.place.iteration.is_some_and(|iteration| iteration.element == element),
        }
    }

    /// Returns the run to where it was before its unfinished iteration.
    fn drop_iteration(&self, run: &mut Run) {
        let Some(iteration) = run.place.iteration else { return };
        let Some(group) = self.sequence.group(run.alternative, iteration.element) else { return };
        *run = run.without_iteration(true);
        let is_first = iteration.number == 1;
        let end = if is_first { group.elements.start } else { group.elements.end };
        let elements = &self.sequence.alternatives[run.alternative];
        let is_guard = |element: &usize| {
            matches!(&elements[*element], Element::Absence(step) if step.clauses.during.is_none())
                && self.sequence.group(run.alternative, *element).is_some() != is_first
        };
        let previous = Iteration { number: iteration.number - 1, is_optional: false, ..iteration };
        run.place.element = (0..end).rev().take_while(is_guard).last().unwrap_or(end);
        run.place.iteration = (!is_first).then_some(previous);
        run.place.closed.retain(|of| !matches!(of, Loop::Step(element) if group.elements.contains(element)));
        run.place.blocked.retain(|element| !group.elements.contains(element));
        (run.place.count, run.place.has_skipped) = (0, true);
    }

    /// Returns the member of a candidate that accepts `x`.
    fn fits(&self, run: &Run, candidate: &Candidate, x: &Arrived) -> Option<usize> {
        if candidate.mode != Mode::Any && run.forked.contains(&candidate.element) {
            return None;
        }
        let is_afresh = candidate.count == 0 && candidate.iteration.is_some();
        self.members_for(&run.without_iteration(candidate.drops), candidate.element, x, is_afresh).first().copied()
    }

    /// Whether x matches the `.until` of a step or group that the candidate would begin.
    fn ends_loop(&self, run: &Run, candidate: &Candidate, x: &Arrived) -> bool {
        let group = candidate.iteration.filter(|_| candidate.opens).map(|of| Loop::Group(of.element));
        let own = [Some(Loop::Step(candidate.element)), group];
        let ends = |(of, until): &(Loop, &Step)| {
            own.contains(&Some(*of)) && !self.has_begun(run, *of) && self.accepts(run, until, None, x)
        };
        self.scan(run).untils.iter().any(ends)
    }

    /// Tries the candidates.
    fn continue_run(&mut self, mut run: Run, x: &Arrived) {
        let mut taken = None;
        let mut chosen = None;
        let Scan { candidates, is_accepting, wait, .. } = self.scan(&run);
        let may_branch = self.branches() && (candidates.len() > 1 || is_accepting || wait.is_some());
        for candidate in candidates {
            let forks = candidate.mode == Mode::Any || may_branch && (candidate.opens || !candidate.is_greedy);
            if taken == Some(candidate.element) || chosen.is_some() && !forks {
                continue;
            }
            let Some(member) = self.fits(&run, &candidate, x).filter(|_| !self.ends_loop(&run, &candidate, x)) else {
                continue;
            };
            taken = Some(candidate.element);
            if self.retried_until(run.alternative, candidate.element).is_some() {
                self.step += 1;
                self.capture(Run { created: self.step, ..run.clone() }, (candidate, member), x);
                break;
            } else if forks {
                run.forked.extend((candidate.mode != Mode::Any).then_some(candidate.element));
                self.step += 1;
                let iteration = candidate.iteration.map(|of| Iteration { is_optional: false, ..of });
                self.capture(
                    Run { created: self.step, ..run.clone() },
                    (Candidate { iteration, ..candidate }, member),
                    x,
                );
            } else {
                chosen = Some((candidate, member));
            }
            if !self.is_alive(&run) {
                return;
            }
            if candidate.is_greedy {
                break;
            }
        }
        match chosen {
            Some(chosen) => self.capture(run, chosen, x),
            None => {
                run.place.has_skipped = true;
                let scan = self.scan(&run);
                let has_forked = |of: &Candidate| of.mode != Mode::Any && run.forked.contains(&of.element);
                if scan.is_final() {
                    self.end(&run, x.record.time);
                } else if self.matches_at_end(&run)
                    || scan.wait.is_some()
                    || scan.candidates.is_empty()
                    || !scan.candidates.iter().all(has_forked)
                {
                    self.runs.push(run);
                }
            }
        }
    }

    /// If a step tries its next event when a `.during` after it fails, returns the last of those absences.
    fn retried_until(&self, alternative: usize, element: usize) -> Option<usize> {
        let elements = &self.sequence.alternatives[alternative];
        let is_absence = |at: &usize| matches!(elements[*at], Element::Absence(_));
        let timed = (element + 1..elements.len())
            .take_while(is_absence)
            .filter(|at| elements[*at].steps()[0].clauses.during.is_some());
        let last = timed.last()?;
        let is_single = |step: &Step| {
            (step.times.min(), step.times.max()) == (1, 1)
                && step.clauses.follows.unwrap_or(self.sequence.mode) == Mode::Next
        };
        let retries = matches!(elements[element], Element::Event(_) | Element::Or(..))
            && elements[element].steps().iter().all(is_single)
            && !(0..element).all(|at| is_absence(&at))
            && (element..=last).all(|at| self.sequence.group(alternative, at).is_none());
        (retries && !self.uses_any() && !self.branches()).then_some(last)
    }

    fn captured(&self, run: &Run, candidate: Candidate, member: usize, x: &Arrived) -> Capture {
        let forbids = |(key, alternative, at): &(Vec<V>, usize, i64)| {
            key::same(key, &run.key)
                && *alternative == run.alternative
                && Some(x.record.time - at) <= self.sequence.within
        };
        Capture {
            element: candidate.element,
            member,
            event: x.clone(),
            is_too_soon: self.absences.iter().any(forbids),
            is_strict: candidate.mode == Mode::Strict,
        }
    }

    /// Captures `x`. The run stays open unless that completes it.
    fn capture(&mut self, run: Run, chosen: (Candidate, usize), x: &Arrived) {
        let (candidate, member) = chosen;
        let mut run = run.without_iteration(candidate.drops);
        let element = candidate.element;
        if candidate.opens {
            run.before_iteration = run.captures.len();
        }
        if self.is_and(&run, element) && run.captures.last().is_none_or(|capture| capture.element != element) {
            let others = self.members_for(&run, element, x, false).into_iter().filter(|other| *other != member);
            let assignment = |other| [&run.captures[..], &[self.captured(&run, candidate, other, x)]].concat();
            run.others = others.map(assignment).collect();
        }
        run.captures.push(self.captured(&run, candidate, member, x));
        run.forked.clear();
        run.place.blocked.clear();
        let (stays, count) = match &self.sequence.alternatives[run.alternative][element] {
            Element::Event(step) => (candidate.count + 1 < step.times.max(), candidate.count + 1),
            Element::And(members) => (run.captures.iter().filter(|c| c.element == element).count() < members.len(), 0),
            Element::Or(..) | Element::Absence(_) => (false, 0),
        };
        let opened = self.sequence.group(run.alternative, element).filter(|_| candidate.opens);
        run.place.closed.retain(|(Loop::Step(at) | Loop::Group(at))| {
            *at > element && !opened.is_some_and(|group| group.elements.contains(at))
        });
        (run.place.element, run.place.count) = if stays { (element, count) } else { (element + 1, 0) };
        let is_required = self.branches();
        run.place.iteration =
            candidate.iteration.map(|of| Iteration { is_optional: of.is_optional && !is_required, ..of });
        run.place.has_skipped = false;
        self.arrive(run, element, x.record.time);
    }

    /// Emits the matches of a run that has just passed an element, and keeps it if it can continue.
    fn arrive(&mut self, mut run: Run, element: usize, time: i64) {
        run.since = time;
        let scan = self.scan(&run);
        let is_match = scan.is_accepting && !scan.drops;
        if is_match && scan.is_final() {
            return self.complete(&run, time);
        }
        if scan.is_final() {
            run.is_reported = false;
            return self.end(&run, time);
        }
        let is_trailing = self.trailing_loop(run.alternative).is_some_and(|first| element >= first);
        let is_immediate = if self.branches() {
            scan.guards.is_empty()
        } else {
            is_trailing && (self.sequence.each || scan.only_forks())
        };
        run.is_reported = is_match && is_immediate;
        if run.is_reported {
            self.report(&run, None, time);
        }
        self.runs.push(run);
    }

    fn new_run(&self, alternative: usize, x: &Arrived, key: &[V]) -> Run {
        let is_absence = |element: &&Element| matches!(element, Element::Absence(_));
        let element = self.sequence.alternatives[alternative].iter().take_while(is_absence).count();
        Run {
            alternative,
            place: RunPosition { element, ..RunPosition::default() },
            captures: Vec::new(),
            others: Vec::new(),
            held: Vec::new(),
            since: x.record.time,
            before_iteration: 0,
            is_reported: false,
            forked: Vec::new(),
            survived: Vec::new(),
            key: key.to_vec(),
            deadline: self.sequence.within.map_or(i128::MAX, |within| i128::from(x.record.time) + i128::from(within)),
            created: 0,
            opened: 0,
        }
    }

    /// Rule 3.
    fn open_runs(&mut self, x: &Arrived, key: &[V]) {
        for alternative in 0..self.sequence.alternatives.len() {
            let run = self.new_run(alternative, x, key);
            let mut candidates = self.scan(&run).candidates;
            candidates.sort_by_key(|candidate| candidate.element);
            for candidate in candidates {
                if self.is_consumed(key, x.number)
                    || self.used_by_and.contains(&x.number) && self.is_and(&run, candidate.element)
                    || self.ends_loop(&run, &candidate, x)
                {
                    continue;
                }
                let Some(member) = self.fits(&run, &candidate, x) else { continue };
                self.step += 1;
                let iteration = candidate.iteration.map(|of| Iteration { is_optional: false, ..of });
                self.capture(
                    Run { created: self.step, opened: self.step, ..run.clone() },
                    (Candidate { iteration, ..candidate }, member),
                    x,
                );
                if candidate.is_greedy {
                    break;
                }
            }
        }
    }

    fn is_and(&self, run: &Run, element: usize) -> bool {
        matches!(self.sequence.alternatives[run.alternative].get(element), Some(Element::And(_)))
    }

    fn scan(&self, run: &Run) -> Scan<'p> {
        scan(self.sequence, run.alternative, &run.place)
    }

    /// Returns the element's members that accept `x`.
    fn members_for(&self, run: &Run, element: usize, x: &Arrived, is_afresh: bool) -> Vec<usize> {
        let of = &self.sequence.alternatives[run.alternative][element];
        let open = |member: &usize| {
            let filled = run.captures.iter().any(|c| c.element == element && c.member == *member);
            !(matches!(of, Element::And(_)) && filled)
        };
        let steps = of.steps();
        (0..steps.len())
            .filter(open)
            .filter(|member| self.accepts(run, &steps[*member], (!is_afresh).then_some(element), x))
            .collect()
    }

    /// Returns whether `x` satisfies the step's type, time limit, monotone field and condition.
    fn accepts(&self, run: &Run, step: &Step, element: Option<usize>, x: &Arrived) -> bool {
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
            let old = before.event.record.field(field);
            let new = x.record.field(field);
            let beyond = if *up { old.order(&new).is_lt() } else { new.order(&old).is_lt() };
            if !(old.comparable(&new) && beyond) {
                return false;
            }
        }
        let parts = self.parts(run, usize::MAX);
        let scope = ConditionScope { step, x: &x.record, captured: Rec { parts: Rc::new(parts), ..Rec::default() } };
        step.condition.as_ref().is_none_or(|condition| holds(condition, &scope))
    }

    /// Returns a run's captures by alias or type, with at most `limit` for the last Kleene element.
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
            let max = if Some(index) == last_kleene(elements) { limit } else { usize::MAX };
            for (member, step) in element.steps().iter().enumerate() {
                let of_member = run.captures.iter().filter(|c| (c.element, c.member) == (index, member));
                let records: Vec<Rec> = of_member.map(|c| c.event.record.clone()).take(max).collect();
                if let Element::Or(_, Some(alias)) = element {
                    add(alias, alias, records.clone());
                }
                add(step.slot(), &step.of, records);
            }
        }
        parts
    }

    /// The first element of the last step or group, if that is or contains a loop.
    fn trailing_loop(&self, alternative: usize) -> Option<usize> {
        let elements = &self.sequence.alternatives[alternative];
        let group = self.sequence.group(alternative, elements.len() - 1);
        let first = group.map_or(elements.len() - 1, |group| group.elements.start);
        (group.is_some_and(|group| group.times.repeats()) || last_kleene(elements) >= Some(first)).then_some(first)
    }

    fn matches_per_element(&self, run: &Run) -> bool {
        self.sequence.each && self.trailing_loop(run.alternative).is_some()
    }

    /// Completes a run, emitting one match, or one per element with `.each()`.
    fn complete(&mut self, run: &Run, time: i64) {
        let elements = &self.sequence.alternatives[run.alternative];
        if self.sequence.each
            && !self.branches()
            && !self.matches_per_element(run)
            && let Some(kleene) = last_kleene(elements)
        {
            let count = run.captures.iter().filter(|capture| capture.element == kleene).count();
            let lengths = if count == 0 { 0..=0 } else { elements[kleene].steps()[0].times.min().max(1)..=count };
            for length in lengths {
                if self.is_alive(run) && self.prefix_matches(run, kleene, length) {
                    self.report(run, Some(length), time);
                }
            }
            return;
        }
        if self.ends_too_soon(run, None) {
            return;
        }
        let has_loop = (0..self.sequence.alternatives.len()).any(|alternative| self.has_loop(alternative));
        let contains = self.sequence.mode == Mode::Next && !self.sequence.each && has_loop && !self.uses_any();
        let has_optional_start =
            self.scan(&self.new_run(run.alternative, &run.captures[0].event, &[])).candidates.len() > 1;
        let since = if has_optional_start || self.has_loop(run.alternative) { 0 } else { run.created };
        self.step += 1;
        let events: Vec<u64> = run.captures.iter().map(|capture| capture.event.number).collect();
        let covers = |other: &Reported| {
            key::same(&other.key, &run.key)
                && other.step > since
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
        let is_whole = !run.captures.iter().any(|capture| capture.element == kleene && capture.event.number > end);
        if !is_whole && run.captures.iter().find(|capture| capture.element > kleene).is_some_and(|next| next.is_strict)
        {
            return false;
        }
        let kept = || run.captures.iter().filter(|capture| capture.element != kleene || capture.event.number <= end);
        run.survived.iter().filter(|(_, x)| x.number > end).all(|(place, x)| {
            let captures = kept().filter(|capture| capture.event.number < x.number).cloned().collect();
            let (others, held, forked, survived) = Default::default();
            let prefix =
                Run { place: place.clone(), captures, others, held, forked, survived, key: run.key.clone(), ..*run };
            let matches = |capture: &Capture| {
                self.accepts(&prefix, &elements[capture.element].steps()[capture.member], Some(capture.element), x)
            };
            !self.cancels(&prefix, x) && kept().filter(|capture| capture.event.number == x.number).all(matches)
        })
    }

    fn ends_too_soon(&self, run: &Run, length: Option<usize>) -> bool {
        let kleene = last_kleene(&self.sequence.alternatives[run.alternative]);
        let last = run.captures.last();
        let is_cut = length.is_some() && last.map(|capture| capture.element) == kleene;
        let prefix = run.captures.iter().filter(|capture| Some(capture.element) == kleene).take(length.unwrap_or(0));
        if is_cut { prefix.last() } else { last }.is_some_and(|capture| capture.is_too_soon)
    }

    /// Emits a match.
    fn report(&mut self, run: &Run, length: Option<usize>, time: i64) {
        if self.ends_too_soon(run, length) {
            return;
        }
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
        self.consume(run, length);
    }

    /// Returns the fields of a match: `alias_f`, `_count_alias`, keys, `_partition`.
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

/// The scope of a step condition: the candidate record and the earlier captures.
struct ConditionScope<'t> {
    step: &'t Step,
    x: &'t Rec,
    captured: Rec,
}

impl Scope for ConditionScope<'_> {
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
