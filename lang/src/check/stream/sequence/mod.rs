//! Lowers sequences and patterns to a plan node.
//!
//! ```text
//! DraftElements (one form for all spellings) ─► steps ─► plan elements     ┐
//!                                                 └─► parts of a match     ├─► Op::Sequence, MatchShape (resolves names)
//! modes, .not(…), keys ────────────────────────────────────────────────────┘
//! ```

pub(super) mod count_filter;
mod elements;
mod forecast;
mod kleene;
mod lints;
pub(super) mod member_slots;
mod modes;
mod own_alias;
mod partition;
mod step_clauses;
mod steps;
pub(super) mod summary;
pub(super) mod trends;

use super::Streams;
use super::chain::Chain;
use super::graph::count;
use super::has_arrow;
use super::record::StreamRecord;
use super::record::composite::CompositeId;
use super::record::match_shape::{MatchKind, MatchPart, MatchShape};
use super::record::shape::RecordShape;
use crate::ast::{AstOp, ExprKind, Ident, PatternDecl, StepTarget, StreamDecl, StreamSource};
use crate::check::expression::Parameters;
use crate::diagnostic::Diagnostic;
use crate::plan::{ClockTerm, MatchSkip, NodeId, Op, Sequence, SequenceEvent, StepGroup, StreamId};
use elements::DraftElements;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The operators allowed between two arrows.
const BETWEEN: [&str; 6] = ["where", "filter", "print", "log", "partition_by", "within"];

/// Returns the index of the last `.within`, which limits the whole match. Earlier ones limit the step that they follow.
pub(super) fn overall_within_index(ast: &StreamDecl) -> Option<usize> {
    ast.ops.iter().rposition(|op| matches!(op, AstOp::Call(word, _) if &*word.name == "within"))
}

/// The skip strategies of `.after_match`.
const SKIPS: [&str; 5] = ["no_skip", "skip_past_last", "skip_to_next", "skip_to_first", "skip_to_last"];

#[derive(Debug)]
pub(super) struct SequenceInput {
    pub node: NodeId,
    pub shape: RecordShape,
    /// The event type, and the aliases of the steps that match it.
    pub names: Vec<Arc<str>>,
}

/// A sequence under construction.
#[derive(Debug)]
pub(super) struct DraftSequence {
    pub composite: CompositeId,
    pub stream: StreamId,
    pub inputs: Vec<SequenceInput>,
    ports: HashMap<NodeId, u32>,
    slots: HashMap<Arc<str>, u32>,
    /// The names of steps that are not members of an aliased group.
    pub step_names: HashSet<Arc<str>>,
    /// Patterns that are used as steps, which is an error.
    pub patterns: HashSet<Arc<str>>,
    /// The longest delay of each input.
    clock: Vec<ClockTerm>,
    /// The parts of a match.
    pub matched: MatchShape,
    pub groups: Vec<StepGroup>,
    pub untils: Vec<SequenceEvent>,
}

impl DraftSequence {
    fn new(composite: CompositeId, stream: StreamId, event: Arc<str>) -> DraftSequence {
        DraftSequence {
            composite,
            stream,
            inputs: Vec::new(),
            ports: HashMap::new(),
            slots: HashMap::new(),
            step_names: HashSet::new(),
            patterns: HashSet::new(),
            clock: Vec::new(),
            matched: MatchShape::new(composite, MatchKind::Sequence, event),
            groups: Vec::new(),
            untils: Vec::new(),
        }
    }

    /// Returns the input port for a node, adding it if needed.
    pub fn port(&mut self, node: NodeId, shape: &RecordShape, name: &Arc<str>, clock: &[ClockTerm]) -> u32 {
        if let Some(&port) = self.ports.get(&node) {
            return port;
        }
        self.clock = super::source::join_clocks(std::mem::take(&mut self.clock), clock);
        let port = count(self.inputs.len());
        self.ports.insert(node, port);
        self.inputs.push(SequenceInput { node, shape: shape.clone(), names: vec![name.clone()] });
        port
    }

    /// Returns the capture slot for a step. Steps with the same name share a slot.
    pub fn slot(&mut self, graph: &mut super::graph::Graph, part: &MatchPart) -> u32 {
        let Some(name) = part.names.first() else {
            return graph.slot(self.composite, &part.prefix, part.node, part.repeats);
        };
        if let Some(&slot) = self.slots.get(name) {
            graph.share_slot(self.composite, slot, part.node, part.repeats);
            return slot;
        }
        let slot = graph.slot(self.composite, &part.prefix, part.node, part.repeats);
        self.slots.insert(name.clone(), slot);
        slot
    }

    /// Returns the part for a group member's own alias, which exists alongside the group's part.
    pub fn member(&mut self, graph: &mut super::graph::Graph, name: &Arc<str>, of: &MatchPart) -> MatchPart {
        // A name that is also a step elsewhere uses an ordinary step slot.
        let visible = self.step_names.contains(name);
        let part = MatchPart { names: vec![name.clone()], prefix: name.clone(), visible, ..of.clone() };
        let place = match self.slots.get(name) {
            Some(&slot) => {
                graph.share_slot(self.composite, slot, part.node, false);
                slot
            }
            None if visible => self.slot(graph, &part),
            None => {
                let slot = graph.member_slot(self.composite, name, part.node);
                self.slots.insert(name.clone(), slot);
                slot
            }
        };
        MatchPart { slot: place, ..part }
    }

    /// Adds a part to the match, or widens the existing part with the same name.
    pub fn add(&mut self, part: MatchPart) {
        match part.names.first().and_then(|name| self.matched.find(name)) {
            Some(known) => self.matched.widen(known, &part),
            None => self.matched.push(part),
        }
    }
}

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Returns whether the stream is a sequence or pattern.
    pub(super) fn is_sequence(&self, ast: &StreamDecl) -> bool {
        match &ast.source {
            StreamSource::Sequence(..) | StreamSource::Pattern(_) => true,
            StreamSource::Step(step) => has_arrow(ast) || !super::source::is_plain(step) || self.is_pattern(step),
            _ => false,
        }
    }

    /// The pattern that a stream uses.
    fn used_pattern(&mut self, ast: &StreamDecl) -> Option<&'a PatternDecl> {
        let StreamSource::Step(step) = &ast.source else { return None };
        let StepTarget::Name(name) = &step.target else { return None };
        let pattern = self.expressions.declared().pattern(&name.name)?;
        let has_suffix = step.alias.is_some() || !step.conditions.is_empty() || !step.clauses.is_empty();
        if has_suffix || step.quantifier.is_some() || has_arrow(ast) {
            self.report_pattern_as_step(name);
        }
        Some(pattern)
    }

    pub(super) fn report_pattern_as_step(&mut self, name: &Ident) {
        let problem =
            Diagnostic::new("E0905", name.span, format!("pattern {} as a step is not supported yet", name.name));
        self.expressions.report(problem.help("write its steps here"));
    }

    /// Checks a sequence and returns its output record and clock.
    pub(super) fn sequence(&mut self, ast: &'s StreamDecl, stream: StreamId) -> (StreamRecord, Vec<ClockTerm>) {
        let pattern = self.used_pattern(ast);
        let mut modes = self.modes(ast, pattern);
        let elements = DraftElements::from_stream(ast, pattern.map(|pattern| &pattern.expr));
        self.between_arrows(ast);
        let event = ast.name.name.clone();
        let mut draft = DraftSequence::new(self.graph.composite(), stream, event.clone());
        let alternatives = self.steps(&elements, &mut draft);
        let nots = self.negations(ast, &elements, &mut draft);
        let key = self.sequence_keys(ast, pattern, &mut draft);
        let clock = draft.clock.clone();
        let mut sequence = Sequence {
            alternatives,
            nots,
            groups: std::mem::take(&mut draft.groups),
            untils: std::mem::take(&mut draft.untils),
            slots: Vec::new(),
            key,
            within: modes.bound,
            mode: modes.mode(),
            each: modes.is_each(),
            max_runs: modes.max_runs,
            skip: self.match_skip(ast, &draft.matched),
            summary: None,
            items: Vec::new(),
            whole: false,
        };
        self.check_modes(&elements.alternatives, &sequence, &mut modes, ast);
        sequence.each = modes.is_each();
        self.check_steps(&elements.alternatives, &sequence, &modes, ast);
        lints::warn_on_traps(&elements.alternatives, &sequence, ast, &mut self.expressions);
        sequence.summary = self.summary(ast, &sequence, &mut draft);
        let inputs = draft.inputs.iter().map(|input| input.node).collect();
        let matched = Arc::new(draft.matched);
        let op = Op::Sequence(Box::new(sequence));
        let node = self.graph.add_composite(&matched, op, inputs, stream, ast.name.span);
        let record = StreamRecord {
            event: Some(event),
            matched: Some(matched),
            ..StreamRecord::new(node, RecordShape::default())
        };
        (record, clock)
    }

    /// `.after_match(…)`
    fn match_skip(&mut self, ast: &StreamDecl, matched: &MatchShape) -> Option<MatchSkip> {
        let (word, args) = ast.ops.iter().find_map(|op| match op {
            AstOp::Call(word, args) if &*word.name == "after_match" => Some((word, args)),
            _ => None,
        })?;
        let parameters = Parameters { names: &["skip", "alias"], positional: 2, required: 1, given: 0 };
        let bound = self.expressions.bind(word, parameters, args);
        let skip = self.expressions.text("after_match", &bound.args[0]?.value)?;
        let to_alias: fn(u32) -> MatchSkip = match &*skip {
            "skip_to_first" => MatchSkip::ToFirst,
            "skip_to_last" => MatchSkip::ToLast,
            plain => {
                if let Some(alias) = bound.args[1] {
                    let problem = Diagnostic::new("E0303", alias.value.span, format!("{plain} takes no alias"));
                    self.expressions.report(problem.help("skip_to_first and skip_to_last do"));
                }
                return match plain {
                    "skip_past_last" => Some(MatchSkip::PastLast),
                    "skip_to_next" => Some(MatchSkip::ToNext),
                    "no_skip" => None,
                    _ => {
                        let what = format!("one of {}", SKIPS.join(", "));
                        let span = bound.args[0]?.value.span;
                        self.expressions.report_invalid_argument(
                            "after_match",
                            &what,
                            "for example \"skip_past_last\"",
                            span,
                        );
                        None
                    }
                };
            }
        };
        let part = match bound.args[1].map(|alias| (&alias.value.kind, alias.value.span)) {
            Some((ExprKind::Name(name), _)) => matched.find(name),
            _ => None,
        };
        if part.is_none() {
            let span = bound.args[1].map_or(word.span, |alias| alias.value.span);
            let message = format!("{skip} takes the alias of a step");
            self.expressions.report(Diagnostic::new("E0206", span, message).help("for example (\"skip_to_last\", a)"));
        }
        part.map(|part| to_alias(matched.parts[part].slot))
    }

    /// Checks a pattern by itself, whether or not a stream uses it.
    pub(super) fn pattern(&mut self, pattern: &'a PatternDecl) {
        let given_twice = pattern.within.iter().skip(1).map(|(span, _)| (span, "within"));
        for (span, word) in given_twice.chain(pattern.partition.iter().skip(1).map(|(span, _)| (span, "partition by")))
        {
            let problem = Diagnostic::new("E0404", *span, format!("{word} is given twice"));
            self.expressions.report(problem.help("remove one of them"));
        }
        for (_, within) in &pattern.within {
            self.expressions.positive_duration("within", within);
        }
        let mut draft = DraftSequence::new(self.graph.composite(), 0, pattern.name.name.clone());
        self.steps(&DraftElements::from_pattern(&pattern.expr), &mut draft);
        for key in pattern.partition.iter().flat_map(|(_, keys)| keys) {
            self.pattern_key(key, &draft);
        }
    }

    /// Reports E0404 for operators that are not allowed between arrows, and for a step with two time limits.
    fn between_arrows(&mut self, ast: &StreamDecl) {
        let last_arrow = ast.ops.iter().rposition(|op| matches!(op, AstOp::Then(..))).unwrap_or(0);
        let mut is_limited = false;
        for op in &ast.ops[..last_arrow] {
            let word = match op {
                AstOp::Call(word, _) => word.clone(),
                AstOp::EmitAs { word, .. } => Ident { name: "emit".into(), span: *word },
                AstOp::Not(word, _) => Ident { name: "not".into(), span: *word },
                AstOp::Then(..) => {
                    is_limited = false;
                    continue;
                }
            };
            if &*word.name == "within" && std::mem::replace(&mut is_limited, true) {
                let problem = Diagnostic::new("E0404", word.span, ".within is given twice");
                self.expressions.report(problem.help("a step has one time limit"));
            }
            if !BETWEEN.contains(&&*word.name) && super::chain::is_operator(&word.name) {
                let problem = Diagnostic::new("E0404", word.span, format!(".{} is not allowed here", word.name));
                self.expressions.report(
                    problem.help(
                        "the operators allowed between two arrows are where, within, print, log and partition_by",
                    ),
                );
            }
        }
    }
}

impl Chain<'_, '_> {
    /// Returns whether the sequence has already consumed this operator. `keys` lists the operators that define its
    /// keys.
    pub(super) fn belongs_to_sequence(&self, index: usize, last_arrow: Option<usize>, keys: &[usize]) -> bool {
        if last_arrow.is_some_and(|last| index < last) {
            return true;
        }
        match &self.ast.ops[index] {
            AstOp::Then(..) | AstOp::Not(..) => true,
            AstOp::EmitAs { .. } => false,
            AstOp::Call(word, _) => {
                super::chain::SEQUENCE_OPERATORS.contains(&&*word.name) || keys.binary_search(&index).is_ok()
            }
        }
    }
}
