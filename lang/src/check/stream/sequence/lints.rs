//! Sequences that do not match what they seem to describe.
//!
//! A step is reported only if it has the problem for every input.

use super::elements::DraftElement;
use crate::ast::{AstExpr, AstOp, ExprKind, StreamDecl};
use crate::check::expression::Expressions;
use crate::check::stream::conditions::is_possible;
use crate::check::stream::record::conjuncts;
use crate::describe::duration;
use crate::diagnostic::Diagnostic;
use crate::eval::builtin::handles_null;
use crate::plan::{
    AggregateFn, BinOp, Capture, Element, Expr, SelectionStrategy, Sequence, SequenceEvent, StepGroup, StepRules, UnOp,
};
use crate::span::Span;

/// A step is compared with at most this many `not` steps, so that checking takes linear time.
const COMPARED_STEPS: usize = 8;

/// One alternative of a sequence.
struct LintedSteps<'l> {
    drafts: &'l [DraftElement<'l>],
    elements: &'l [Element],
    sequence: &'l Sequence,
    groups: Vec<&'l StepGroup>,
    /// The time limit, as it is written.
    within: String,
    expressions: &'l Expressions<'l>,
}

pub fn warn_on_traps(
    alternatives: &[Vec<DraftElement>],
    sequence: &Sequence,
    ast: &StreamDecl,
    expressions: &mut Expressions,
) {
    if expressions.error_count() > 0 {
        return;
    }
    let has_skip = ast.ops.iter().any(|op| matches!(op, AstOp::Call(word, _) if &*word.name == "after_match"));
    // With a Kleene step, contained matches are suppressed. With forks, they are intended.
    let has_duplicates = !has_skip && !sequence.has_loops() && !sequence.uses(SelectionStrategy::Any);
    let mut groups = vec![Vec::new(); alternatives.len()];
    for group in &sequence.groups {
        groups[group.alternative].push(group);
    }
    let mut warnings = Vec::new();
    for ((drafts, elements), groups) in alternatives.iter().zip(&sequence.alternatives).zip(groups) {
        let within = sequence.within.map_or_else(|| "…".into(), duration);
        let steps = LintedSteps { drafts, elements, sequence, groups, within, expressions };
        warnings.extend(steps.violated_absence());
        warnings.extend(steps.loops().filter_map(|(first, end)| steps.cancelled_loop(first, end)));
        warnings.extend((0..elements.len()).filter_map(|index| steps.unreachable_first_event(index)));
        warnings.extend((0..elements.len()).filter_map(|index| steps.idle_clause(index)));
        warnings.extend(steps.idle_operators(ast));
        warnings.extend((0..elements.len()).filter_map(|index| steps.excluded_step(index)));
        warnings.extend(steps.overlong_absences());
        if !has_skip {
            warnings.extend(steps.repeated_state());
        }
        warnings.extend(steps.optional_start().filter(|_| has_duplicates));
    }
    for warning in warnings {
        expressions.report(warning);
    }
}

impl LintedSteps<'_> {
    fn quoted(&self, span: Span) -> &str {
        self.expressions.quoted(span)
    }

    fn event(&self, index: usize) -> Option<&SequenceEvent> {
        if let Element::Event(event) = self.elements.get(index)? { Some(event) } else { None }
    }

    /// Returns the event type or stream of a step.
    fn source(&self, index: usize) -> &str {
        self.drafts[index].members.first().map_or("…", |member| &member.name.name)
    }

    fn leading_absences(&self) -> usize {
        self.elements.iter().take_while(|element| is_absence(element)).count()
    }

    /// E0813: a leading `not` also counts the events of the match, other than the last.
    fn violated_absence(&self) -> Option<Diagnostic> {
        let first = self.leading_absences();
        let absences = &self.elements[..first.min(COMPARED_STEPS)];
        let mut is_required: Vec<bool> = self.elements.iter().map(|element| !can_be_passed(element)).collect();
        for group in self.groups.iter().filter(|group| group.min == 0) {
            is_required[group.elements.clone()].fill(false);
        }
        let last = is_required.iter().rposition(|is_required| *is_required)?;
        let (index, event, absence) = (first..=last).filter(|index| is_required[*index]).find_map(|index| {
            let event = self.event(index).filter(|event| index < last || event.many && event.rules.max != Some(1))?;
            Some((index, event, absences.iter().position(|absence| excludes(absence, event))?))
        })?;
        let source = self.source(index);
        let outcome = if index < last || event.min > 1 { "never matches" } else { "matches single events only" };
        let absence = self.quoted(self.drafts[absence].span);
        let message = format!("this sequence {outcome}: its own {source} events violate `{absence}`");
        let help = if index == first {
            let rest = match event.rules.max {
                Some(max) if max == event.min && max > 1 => format!("Gaps.times({})", max - 1),
                _ => "…".into(),
            };
            format!(
                "to start after a quiet period, read `stream Gaps = {source} .remember(gap: event_time() - \
                 prev(event_time()))`, with the same keys, and match `Gaps where gap is null or gap > {} -> {rest}`",
                self.within
            )
        } else {
            format!("to exclude {source} only between two steps, move `{absence}` there")
        };
        Some(Diagnostic::new("E0813", self.drafts[index].span, message).help(help))
    }

    /// Returns the first element and the end of each step or group that can repeat beyond its minimum count.
    fn loops(&self) -> impl Iterator<Item = (usize, usize)> {
        let can_grow = |many: bool, min: u32, rules: &StepRules| many && rules.max.is_none_or(|max| max > min);
        let steps = (0..self.elements.len())
            .filter(move |index| self.event(*index).is_some_and(|event| can_grow(event.many, event.min, &event.rules)));
        let groups = self.groups.iter().filter(move |group| can_grow(group.many, group.min, &group.rules));
        steps.map(|index| (index, index + 1)).chain(groups.map(|group| (group.elements.start, group.elements.end)))
    }

    /// E0814: once a loop has its minimum count, a `not` after it is tested before the loop.
    fn cancelled_loop(&self, first: usize, end: usize) -> Option<Diagnostic> {
        let event = self.event(first).filter(|event| event.min > 0 || end == first + 1)?;
        let is_near = |index: &usize| can_be_passed(&self.elements[*index]) && self.drafts[*index].opens.is_empty();
        let mut guards = (end..self.elements.len()).take(COMPARED_STEPS).take_while(is_near);
        let guard = guards.find(|index| excludes(&self.elements[*index], event))?;
        // The loop is closed once the time of an earlier absence has ended.
        if self.elements[end..guard].iter().any(|element| element.during().is_some()) {
            return None;
        }
        let source = self.source(first);
        let span = self.drafts[guard].span;
        let absence = self.quoted(span);
        let message =
            format!("`{absence}` cancels the run at each further {source}, so the loop before it never grows");
        let help = if first == 0 && end == 1 && self.elements.len() == 2 {
            format!(
                "for a burst that ends in silence, write `{source} .window(session: {}) .aggregate(…)`",
                self.within
            )
        } else {
            format!("remove `-> {absence}` to capture every {source}, or write `{source}.times(n)` for exactly n")
        };
        Some(Diagnostic::new("E0814", span, message).help(help))
    }

    /// E0815: a step's condition needs a previous event of the same step.
    fn unreachable_first_event(&self, index: usize) -> Option<Diagnostic> {
        let event = self.event(index)?;
        let member = self.drafts[index].members.first()?;
        if !event.conditions().iter().any(|condition| is_never(true, condition, event.slot)) {
            return None;
        }
        let name = &member.alias.unwrap_or(member.name).name;
        let conditions = member.step.conditions.iter().chain(member.extra_conditions.iter().copied());
        let reads_step = |test: &&str| test.contains(&format!("({name})")) || test.contains(&format!("({name}."));
        let test = conjuncts_of(conditions).into_iter().map(|test| self.quoted(test.span)).find(reads_step);
        let message =
            format!("{name} never captures an event: its condition needs a previous one, which the first lacks");
        let help = format!("let the first event pass: `(count({name}) == 0 or {})`", test.unwrap_or("…"));
        Some(Diagnostic::new("E0815", self.drafts[index].span, message).help(help))
    }

    /// W0411: a step's time limit or `.greedy` has no effect, or not the one that it seems to have.
    fn idle_clause(&self, index: usize) -> Option<Diagnostic> {
        let element = &self.elements[index];
        let draft = &self.drafts[index];
        let is_last = index + 1 == self.elements.len() && self.groups.is_empty();
        if let Some((word, _)) = draft.members.first()?.step.clause("greedy")
            && is_last
        {
            let problem = Diagnostic::new("W0411", word.span, ".greedy has no effect: no step follows it");
            return Some(problem.help("remove it; the last step captures all that it can"));
        }
        let limit = element.events().first()?.within?;
        let written = duration(limit);
        let ends_in_absence = self.elements.last().is_some_and(is_absence);
        let (message, help) = match self.sequence.within {
            _ if index == 0
                && !element.is_kleene()
                && !matches!(element, Element::And(_))
                && draft.opens.is_empty() =>
            {
                (
                    "the time limit of the first step has no effect: no event precedes it".to_string(),
                    format!("a limit follows the step that must come in time: `A -> B .within({written}) -> C`"),
                )
            }
            Some(within) if limit > within && ends_in_absence => (
                format!("this step's limit of {written} has no effect: the last .within limits the whole match"),
                format!(
                    "to time the absence from the step before it, write `not {}.during({})`",
                    self.source(self.elements.len() - 1),
                    self.within
                ),
            ),
            Some(within) if limit > within => (
                format!("this step's limit of {written} has no effect: the last .within limits the whole match"),
                format!(
                    "raise that above {written}, and limit the last step in `sequence(…, z: Z .within({}))`",
                    self.within
                ),
            ),
            Some(within) if is_last && is_absence(element) && limit < within => (
                format!("this absence is tested for {written}, but the match waits for the whole {}", self.within),
                format!("to match after {written}, write `not {}.during({written})`", self.source(index)),
            ),
            _ => return None,
        };
        Some(Diagnostic::new("W0411", draft.span, message).help(help))
    }

    /// Returns the step that captures the only event of a match, if absences follow it.
    fn only_capture(&self) -> Option<usize> {
        let mut captures = (0..self.elements.len()).filter(|index| !is_absence(&self.elements[*index]));
        let only = captures.next().filter(|only| *only + 1 < self.elements.len())?;
        let is_single = !self.elements[only].is_kleene() && !matches!(self.elements[only], Element::And(_));
        let is_plain = self.groups.is_empty() && self.sequence.alternatives.len() == 1;
        (is_single && is_plain && captures.next().is_none()).then_some(only)
    }

    fn condition_text(&self, index: usize) -> Option<&str> {
        Some(self.quoted(self.drafts[index].members.first()?.step.conditions.first()?.span))
    }

    fn suggested_alarm(&self, source: &str, condition: &str) -> String {
        let keys = if self.sequence.key.is_empty() { "" } else { " .partition_by(…)" };
        let delay = self.sequence.longest_run().map_or_else(|| "…".into(), duration);
        format!(
            "for one result when a condition has lasted, write `{source}{keys} .alarm(when: {condition}, delay: {delay}) \
             .where(alarm == \"raised\")`"
        )
    }

    /// W0415: each record of a lasting state starts a run, and only the end of the state cancels them.
    fn repeated_state(&self) -> Option<Diagnostic> {
        let only = self.only_capture().filter(|only| *only == 0)?;
        let [Element::Event(step), Element::Absence(absence)] = self.elements else { return None };
        let state = step.filter.as_ref()?;
        let end = absence.filter.as_ref()?;
        let is_threshold =
            |test: &Expr| matches!(test, Expr::Binary(BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge, ..));
        let has_band = is_threshold(state) && is_threshold(end) && state.columns() == end.columns();
        let is_opposite =
            !is_possible(&[(state, true), (end, true)]) && (has_band || !is_possible(&[(state, false), (end, false)]));
        if step.input != absence.input || !is_opposite {
            return None;
        }
        let source = self.source(only);
        let condition = self.condition_text(only)?;
        let message = format!("each {source} with `{condition}` has a match of its own, also while that state lasts");
        let help =
            format!("{}; or add .after_match(\"no_skip\") to keep them all", self.suggested_alarm(source, condition));
        Some(Diagnostic::new("W0415", self.drafts[only].span, message).help(help))
    }

    /// W0411: `.after_match` where each match has one event, which no other match shares.
    fn idle_operators(&self, ast: &StreamDecl) -> Option<Diagnostic> {
        let only = self.only_capture()?;
        self.sequence.skip?;
        let span = ast.ops.iter().find_map(|op| match op {
            AstOp::Call(word, _) if &*word.name == "after_match" => Some(word.span),
            _ => None,
        })?;
        let source = self.source(only);
        let message = format!(".after_match has no effect: a match has only one event, so each {source} matches");
        let first = self.quoted(self.drafts[only].span);
        let condition = self.condition_text(only);
        let is_own_type = self.source(self.elements.len() - 1) == source;
        let help = match condition {
            Some(condition) if is_own_type => self.suggested_alarm(source, condition),
            _ => {
                let again = condition.map_or(source.into(), |condition| format!("{source} where {condition}"));
                let rest: Vec<&str> = self.drafts[only + 1..].iter().map(|draft| self.quoted(draft.span)).collect();
                format!(
                    "for one match after the last one, negate it too: `{first} -> not {again} -> {}`",
                    rest.join(" -> ")
                )
            }
        };
        Some(Diagnostic::new("W0411", span, message).help(help))
    }

    /// E0816: every event of a required step cancels the run first.
    fn excluded_step(&self, index: usize) -> Option<Diagnostic> {
        let event = self.event(index).filter(|event| event.min > 0 && index > self.leading_absences())?;
        if !self.groups.is_empty() || self.elements[..index].iter().take(COMPARED_STEPS).all(can_be_passed) {
            return None;
        }
        let before = (0..index).rev().take(COMPARED_STEPS);
        let mut guards =
            before.take_while(|guard| is_absence(&self.elements[*guard]) && self.elements[*guard].during().is_none());
        let absence = match guards.find(|guard| excludes(&self.elements[*guard], event)) {
            Some(guard) => self.quoted(self.drafts[guard].span),
            None if self.sequence.nots.iter().take(COMPARED_STEPS).any(|not| covers(not, event)) => ".not",
            None => return None,
        };
        let source = self.source(index);
        let message = format!("this sequence never matches: `{absence}` cancels the run at each {source} of this step");
        let help =
            format!("give the absence a condition that this step's events fail, or a time: `not {source}.during(…)`");
        Some(Diagnostic::new("E0816", self.drafts[index].span, message).help(help))
    }

    /// E0817: the required absences take longer than the whole match may.
    fn overlong_absences(&self) -> Option<Diagnostic> {
        let is_optional =
            |index: usize| self.groups.iter().any(|group| group.min == 0 && group.elements.contains(&index));
        let mut total = 0_i64;
        let mut last = None;
        for (index, element) in self.elements.iter().enumerate() {
            if let Some(during) = element.during()
                && !is_optional(index)
            {
                (total, last) = (total.saturating_add(during), Some(index));
            }
        }
        let index = last?;
        let needs_event =
            (index + 1..self.elements.len()).any(|later| !can_be_passed(&self.elements[later]) && !is_optional(later));
        if total.saturating_add(needs_event.into()) <= self.sequence.within? {
            return None;
        }
        let message = format!("this sequence never matches: its absences leave no time in .within({})", self.within);
        let more = if needs_event { ", plus the time for the other steps" } else { "" };
        let help = format!(".within includes the time of .during; raise it to at least {}{more}", duration(total));
        Some(Diagnostic::new("E0817", self.drafts[index].span, message).help(help))
    }

    /// W0410: the step after an optional first step starts a run of its own.
    fn optional_start(&self) -> Option<Diagnostic> {
        let first = self.leading_absences();
        let group = self.groups.iter().find(|group| group.elements.start == first && group.min == 0);
        let step = || self.event(first).filter(|event| event.min == 0).map(|_| first + 1);
        let end = group.map(|group| group.elements.end).or_else(step)?;
        let next = (end..self.elements.len()).find(|index| !is_absence(&self.elements[*index]))?;
        let message = format!(
            "with this optional step there are two matches, because `{}` also starts a run without it",
            self.quoted(self.drafts[next].span)
        );
        let help = "add .after_match(\"skip_past_last\") for one match, or .after_match(\"no_skip\") to keep both";
        Some(Diagnostic::new("W0410", self.drafts[first].span, message).help(help))
    }
}

fn is_absence(element: &Element) -> bool {
    matches!(element, Element::Absence(_))
}

/// Returns whether a run can pass the element without capturing an event.
fn can_be_passed(element: &Element) -> bool {
    is_absence(element) || matches!(element, Element::Event(event) if event.min == 0)
}

/// Returns whether `element` is a `not` that applies to every event that `step` accepts.
fn excludes(element: &Element, step: &SequenceEvent) -> bool {
    matches!(element, Element::Absence(absence) if covers(absence, step))
}

fn covers(absence: &SequenceEvent, step: &SequenceEvent) -> bool {
    let is_limited = absence.within.is_some() || absence.rules.follows == Some(SelectionStrategy::Strict);
    if absence.input != step.input || is_limited {
        return false;
    }
    let [excluded, accepted] = [absence, step].map(|event| {
        let mut tests = Vec::new();
        for condition in event.conditions() {
            conjuncts::split(condition, &mut tests);
        }
        tests
    });
    excluded.iter().all(|test| accepted.contains(test))
}

fn conjuncts_of<'e>(conditions: impl DoubleEndedIterator<Item = &'e AstExpr>) -> Vec<&'e AstExpr> {
    let mut open: Vec<&AstExpr> = conditions.rev().collect();
    let mut found = Vec::new();
    while let Some(expr) = open.pop() {
        match &expr.kind {
            ExprKind::And(_, left, right) => open.extend([&**right, &**left]),
            _ => found.push(expr),
        }
    }
    found
}

/// Returns whether a condition cannot have the value `verdict` while `slot` is empty.
fn is_never(verdict: bool, condition: &Expr, slot: u32) -> bool {
    match (condition, verdict) {
        (Expr::And(a, b), true) | (Expr::Or(a, b), false) => is_never(verdict, a, slot) || is_never(verdict, b, slot),
        (Expr::And(a, b) | Expr::Or(a, b), _) => is_never(verdict, a, slot) && is_never(verdict, b, slot),
        (Expr::Unary(UnOp::Not, a), _) => is_never(!verdict, a, slot),
        (Expr::IsNull(a), _) => !verdict && is_null(a, slot),
        _ => is_null(condition, slot),
    }
}

/// Returns whether a value is certainly null while `slot` is empty.
fn is_null(value: &Expr, slot: u32) -> bool {
    use AggregateFn::{Avg, First, Last, Max, Min};
    match value {
        Expr::Captured(of, Capture::Previous(_)) => *of == slot,
        Expr::Captured(of, Capture::Aggregate(call)) => {
            *of == slot && matches!(call.function, Avg | First | Last | Max | Min)
        }
        Expr::Unary(_, a) | Expr::Member(a, _) | Expr::Convert(_, a) => is_null(a, slot),
        Expr::Binary(_, a, b) | Expr::In(a, b) | Expr::Index(a, b) => is_null(a, slot) || is_null(b, slot),
        Expr::Call(function, args) => !handles_null(*function) && args.iter().any(|arg| is_null(arg, slot)),
        _ => false,
    }
}
