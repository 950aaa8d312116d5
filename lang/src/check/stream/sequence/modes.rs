//! Checks sequence-wide options: the time limit, the selection strategy, and the number of matches that a Kleene step
//! emits.

use super::elements::{DraftElement, ElementKind};
use crate::ast::{Arg, AstOp, Ident, PatternDecl, StreamDecl};
use crate::check::stream::Streams;
use crate::diagnostic::Diagnostic;
use crate::limits::AND_MEMBERS;
use crate::plan::{Element, Ending, SelectionStrategy, Sequence, StepGraph};
use crate::span::Span;

/// The sequence-wide options of a stream.
#[derive(Debug, Default)]
pub struct Modes {
    /// The span of the `within`, if any.
    within: Option<Span>,
    /// The time limit in ns.
    pub bound: Option<i64>,
    pub max_runs: Option<u64>,
    strict: Option<Span>,
    any: Option<Span>,
    each: Option<Span>,
    longest: Option<Span>,
    selection: Option<(&'static str, Span)>,
}

impl Modes {
    pub fn mode(&self) -> SelectionStrategy {
        match (self.strict, self.any) {
            (Some(_), _) => SelectionStrategy::Strict,
            (_, Some(_)) => SelectionStrategy::Any,
            _ => SelectionStrategy::Next,
        }
    }

    /// Returns whether every Kleene element emits a match.
    pub fn is_each(&self) -> bool {
        self.each.is_some()
    }
}

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Collects `.within` and the selection strategies from anywhere in the chain.
    pub fn modes(&mut self, ast: &StreamDecl, pattern: Option<&PatternDecl>) -> Modes {
        let mut modes = Modes {
            within: pattern.and_then(|pattern| pattern.within.first()).map(|(span, _)| *span),
            ..Modes::default()
        };
        if let Some((_, within)) = pattern.and_then(|pattern| pattern.within.first()) {
            modes.bound = self.expressions.positive_duration("within", within);
        }
        let overall_within = super::overall_within_index(ast);
        for (index, op) in ast.ops.iter().enumerate() {
            let AstOp::Call(word, args) = op else { continue };
            match &*word.name {
                "within" if overall_within.is_some_and(|overall_within| index < overall_within) => {
                    // This one limits a step, or is a duplicate.
                    self.one_argument(word, "d", args);
                }
                "within" => {
                    if pattern.is_some_and(|pattern| !pattern.within.is_empty()) {
                        let problem =
                            Diagnostic::new("E0404", word.span, ".within is given twice: the pattern has one");
                        self.expressions.report(problem.help("remove one of them"));
                    }
                    if let Some(arg) = self.one_argument(word, "d", args) {
                        modes.bound = self.expressions.positive_duration("within", &arg.value);
                    }
                    modes.within = Some(word.span);
                }
                "max_runs" => {
                    if let Some(arg) = self.one_argument(word, "n", args) {
                        modes.max_runs = self.expressions.positive_integer("max_runs", &arg.value);
                    }
                }
                "strict" => self.select(&mut modes, "strict", word, args),
                "skip_till_next" | "stnm" => self.select(&mut modes, "skip_till_next", word, args),
                "trend_aggregate" => self.select(&mut modes, "skip_till_any", word, &[]),
                "skip_till_any" | "stam" => self.select(&mut modes, "skip_till_any", word, args),
                "each" | "longest" => {
                    self.no_arguments(word, args);
                    let (one, other) = match &*word.name {
                        "each" => (&mut modes.each, modes.longest),
                        _ => (&mut modes.longest, modes.each),
                    };
                    match other {
                        Some(_) => self.contradiction(word),
                        None => *one = Some(word.span),
                    }
                }
                _ => {}
            }
        }
        modes
    }

    fn one_argument<'e>(&mut self, word: &Ident, name: &'static str, args: &'e [Arg]) -> Option<&'e Arg> {
        let parameters = crate::check::expression::Parameters { names: &[name], positional: 1, required: 1, given: 0 };
        self.expressions.bind(word, parameters, args).args[0]
    }

    fn no_arguments(&mut self, word: &Ident, args: &[Arg]) {
        let parameters = crate::check::expression::Parameters { names: &[], positional: 0, required: 0, given: 0 };
        self.expressions.bind(word, parameters, args);
    }

    fn select(&mut self, modes: &mut Modes, mode: &'static str, word: &Ident, args: &[Arg]) {
        self.no_arguments(word, args);
        match modes.selection {
            Some((given, _)) if given != mode => self.contradiction(word),
            _ => modes.selection = Some((mode, word.span)),
        }
        match mode {
            "strict" => modes.strict = Some(word.span),
            "skip_till_any" => modes.any = Some(word.span),
            _ => {}
        }
    }

    /// Reports an option that contradicts an earlier one (E0405).
    fn contradiction(&mut self, word: &Ident) {
        let message = format!(".{} contradicts the selection given before", word.name);
        self.expressions.report(Diagnostic::new("E0405", word.span, message).help("remove one of them"));
    }

    /// A trailing Kleene step without `within` implies `.each()`. Sets it, reports W0402, and returns whether it did.
    fn infer_each(&mut self, endings: &[(Ending, Span)], modes: &mut Modes, ast: &StreamDecl) -> bool {
        let is_explicit = modes.within.or(modes.each).or(modes.longest).or(modes.any).is_some();
        if is_explicit || crate::check::stream::chain::has_unknown_operator(&ast.ops) {
            return false;
        }
        let Some(&(_, last)) = endings.iter().find(|(ending, _)| *ending == Ending::Loop) else { return false };
        let problem = Diagnostic::new("W0402", last, "nothing ends this step, so there is a match for each event");
        self.expressions
            .report(problem.help(
                "add .each() if that is intended, or .within(5m) for a single match when the time limit expires",
            ));
        modes.each = Some(last);
        true
    }

    /// Checks the options against the steps (E0401, E0402, E0405, E0905, W0401, W0402).
    pub fn check_modes(
        &mut self,
        alternatives: &[Vec<DraftElement>],
        sequence: &Sequence,
        modes: &mut Modes,
        ast: &StreamDecl,
    ) {
        let ending = |(index, list): (usize, &Vec<DraftElement>)| Some((sequence.ending(index), list.last()?.span));
        let endings: Vec<(Ending, Span)> = alternatives.iter().enumerate().filter_map(ending).collect();
        let is_each_implied = self.infer_each(&endings, modes, ast);
        let is_optional = |element: &Element| matches!(element, Element::Event(event) if event.min == 0);
        let has_choice = |list: &Vec<DraftElement>| {
            list.iter().enumerate().any(|(index, element)| element.repeats(index == 0) || !element.opens.is_empty())
        };
        let has_choice = alternatives.iter().any(has_choice) || sequence.alternatives.iter().flatten().any(is_optional);
        if let (Some(each), false) = (modes.each, has_choice) {
            let problem = Diagnostic::new("E0401", each, ".each needs a Kleene step or an optional step");
            self.expressions.report(problem.help("write `all X`, `X+` or `X?`"));
        }
        // Set once the missing `within` has been reported.
        let mut open_ended = is_each_implied;
        let is_bounded = modes.within.is_some() || sequence.longest_run().is_some();
        for (list, (ending, last)) in alternatives.iter().filter(|list| !list.is_empty()).zip(endings) {
            let trailing_absence = ending == Ending::Absence;
            if let (true, Some(word)) = (trailing_absence, modes.strict.or(modes.any)) {
                let message = "a trailing absence contradicts strict and skip_till_any";
                self.expressions.report(Diagnostic::new("E0405", word, message).help("remove the selection strategy"));
            }
            if let Some(word) = modes.any.filter(|_| list.iter().any(|element| element.kind == ElementKind::And)) {
                self.expressions.report(Diagnostic::new("E0905", word, "AND with skip_till_any is not supported yet"));
            }
            let is_open = ending != Ending::Event && (ending != Ending::Loop || modes.each.is_none());
            let (span, message) = match list[0].kind {
                _ if is_open || modes.any.is_some() => (last, "needs a within: nothing else ends it"),
                ElementKind::Absence if list[0].members.iter().any(|member| member.during.is_some()) => continue,
                ElementKind::Absence => (list[0].span, "needs a within: it says for how long the event is absent"),
                _ => continue,
            };
            if modes.within.is_none() && !crate::check::stream::chain::has_unknown_operator(&ast.ops) {
                let help = if trailing_absence {
                    "add .within(5m), which counts from the first event, or give the not step its own time: not X.during(5m)"
                } else {
                    "add .within(5m)"
                };
                self.expressions.report(Diagnostic::new("E0402", span, message).help(help));
                open_ended = true;
            }
        }
        if !is_bounded && !open_ended && !crate::check::stream::chain::has_unknown_operator(&ast.ops) {
            let problem = Diagnostic::new("W0401", ast.name.span, "sequence without within: runs wait forever");
            self.expressions.report(problem.help(
                ".within(d) frees old runs, but changes the result: matches that take longer than d are lost. \
                 To detect a change of state however long it takes, use a table and .changes()",
            ));
        }
    }

    /// E0108, E0405, E0905 and E0812 for the clauses and groups of steps.
    pub fn check_steps(
        &mut self,
        alternatives: &[Vec<DraftElement>],
        sequence: &Sequence,
        modes: &Modes,
        ast: &StreamDecl,
    ) {
        if let Some(each) = modes.each.filter(|_| sequence.branches()) {
            let has_and = alternatives.iter().flatten().any(|element| element.kind == ElementKind::And);
            if let Some(AstOp::Call(word, _)) = super::summary::position(ast).map(|at| &ast.ops[at]) {
                self.contradiction(word);
            } else if has_and || alternatives.iter().any(|list| list.len() > AND_MEMBERS) {
                let message = format!("this form of .each supports neither AND nor more than {AND_MEMBERS} steps");
                let help = "that applies to .each with \"any\", with groups, with .during, or without a Kleene step";
                self.expressions.report(Diagnostic::new("E0905", each, message).help(help));
            }
        }
        for (list, elements) in alternatives.iter().zip(&sequence.alternatives) {
            let Some((first, element)) = list.first().zip(elements.first()) else { continue };
            let is_strict = element.events().iter().any(|of| of.rules.follows == Some(SelectionStrategy::Strict));
            if is_strict && first.opens.is_empty() && first.kind == ElementKind::Event {
                let problem = Diagnostic::new("E0812", first.span, "the first step has no step before it to follow");
                self.expressions.report(problem.help("for the events of a loop, write .follows(repeats: \"strict\")"));
            }
        }
        let has_clauses = sequence
            .alternatives
            .iter()
            .flatten()
            .flat_map(|of| of.events())
            .any(|event| event.min > 1 || !event.rules.is_default());
        let is_unrolled = (has_clauses || !sequence.groups.is_empty()) && self.expressions.error_count() == 0;
        if is_unrolled && StepGraph::of(sequence).is_none() {
            let problem = Diagnostic::new("E0108", ast.name.span, "this sequence has too many states");
            self.expressions.report(problem.help("lower the counts of nested groups, or split it into two sequences"));
        }
    }
}
