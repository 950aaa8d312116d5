//! Stream sources: an event type, another stream, a merge or a timer.

mod computed_time;
pub(super) mod from;
pub(super) mod history;
pub(super) mod message_form;
pub(super) mod subscriptions;
pub(super) mod time_notation;

use super::graph::Graph;
use super::record::shape::RecordShape;
use super::record::{RecordScope, StreamRecord};
use super::{StreamOutput, Streams, suggest};
use crate::ast::{Arg, AstExpr, Ident, InputClause, SequenceStep, StepTarget, StreamDecl, StreamSource};
use crate::check::declared::NameKind;
use crate::check::expression::{Expressions, Parameters};
use crate::diagnostic::Diagnostic;
use crate::plan::{Branch, ClockTerm, Expr, NodeId, Op, StreamId};
use crate::span::Span;
use crate::value::Type;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// A resolved source name.
#[derive(Clone, Debug)]
pub(super) struct NamedSource {
    pub node: NodeId,
    pub shape: RecordShape,
    /// The names that refer to the records, other than an alias.
    pub names: Vec<Arc<str>>,
    pub clock: Vec<ClockTerm>,
    /// Set if the source is an input event type.
    pub event: Option<Arc<str>>,
    /// Whether the records come from `late(…)`.
    pub is_late: bool,
    /// Whether the records have a `_revision`.
    pub revised: bool,
}

impl NamedSource {
    pub fn record(&self, more: impl IntoIterator<Item = Arc<str>>) -> StreamRecord {
        let mut names: Vec<Arc<str>> = more.into_iter().collect();
        names.extend(self.names.iter().cloned());
        StreamRecord { names, revised: self.revised, ..StreamRecord::new(self.node, self.shape.clone()) }
    }
}

/// Merges two clocks, keeping the longer delay for each input.
pub(super) fn join_clocks(mut terms: Vec<ClockTerm>, more: &[ClockTerm]) -> Vec<ClockTerm> {
    for term in more {
        match terms.iter_mut().find(|known| known.input == term.input) {
            Some(known) => {
                known.delay = known.delay.max(term.delay);
                known.is_explicit |= term.is_explicit;
            }
            None => terms.push(term.clone()),
        }
    }
    terms
}

/// Returns whether a step is just a name, with an optional alias and conditions.
pub(super) fn is_plain(step: &SequenceStep) -> bool {
    step.is_single_event() && step.within.is_none()
}

impl<'s, 'a: 's> Streams<'s, 'a> {
    pub(super) fn resolve_source(&mut self, name: &Ident, stream: StreamId) -> NamedSource {
        if let Some(known) = self.known.get_mut(&name.name) {
            if !known.typed {
                let layout = self.graph.layout_of(known.node);
                let retype = Op::Retype(name.name.clone());
                known.node = self.graph.add(retype, vec![known.node], layout, known.stream, name.span);
                known.typed = true;
            }
            let StreamOutput { node, shape, names, clock, is_late, revised, .. } = known.clone();
            return NamedSource { node, shape, names, clock, event: None, is_late, revised };
        }
        if matches!(self.expressions.declared().named(&name.name), Some(NameKind::Stream | NameKind::Pattern)) {
            // The name is a stream in a reported cycle, or a misplaced table or pattern. Avoid follow-on errors.
            self.reject_table(name);
            if self.expressions.declared().is_pattern(&name.name) {
                let message = format!("pattern {} is not supported here yet", name.name);
                let problem = Diagnostic::new("E0905", name.span, message);
                self.expressions.report(problem.help(format!("make it a stream: stream S = {}", name.name)));
            }
            let node = self.error_node(stream, name);
            let names = vec![name.name.clone()];
            let clock = Vec::new();
            let is_late = false;
            let revised = false;
            return NamedSource { node, shape: RecordShape::unknown(), names, clock, event: None, is_late, revised };
        }
        if self.expressions.declared().event(&name.name).is_none() && self.undeclared.insert(name.name.clone()) {
            let effect = if self.subscribed.captures_type(&name.name) && !self.subscribed.is_tables_only(&name.name) {
                "the captured `type` is taken for the event type, and records of other types are dropped"
            } else {
                "its fields are not checked"
            };
            let message = format!("event {} is not declared; {effect}", name.name);
            let problem = Diagnostic::new("W0201", name.span, message);
            let declared = self.expressions.declared();
            // A stream cannot read itself.
            let own = self.asts.get(stream as usize).map(|own| &own.name.name);
            let others = || declared.stream_names().into_iter().filter(|name| Some(name) != own);
            let known = || declared.event_names().cloned().chain(others()).collect();
            let suggestion = self.expressions.did_you_mean(&name.name, known);
            self.expressions
                .report(problem.help(suggestion.unwrap_or_else(|| format!("declare it: event {}: …", name.name))));
        }
        let node = self.graph.input(&name.name, stream, name.span);
        let Op::Input(input) = self.graph.nodes[node as usize].op else { unreachable!("an event type is an input") };
        let declared = self.expressions.declared();
        let subscribed = &self.subscribed;
        let shape = self.shapes.entry(node).or_insert_with(|| {
            let mut shape = RecordShape::for_event(&name.name, declared);
            for part in subscribed.topic_fields(&name.name) {
                shape.fields.entry(part.clone()).or_insert(Type::Str);
            }
            shape
        });
        let shape = shape.clone();
        let node = self.without_table_records(node, name, stream);
        NamedSource {
            node,
            shape,
            names: vec![name.name.clone()],
            clock: vec![ClockTerm::of(Some(input))],
            event: Some(name.name.clone()),
            is_late: false,
            revised: false,
        }
    }

    /// Adds a node of unknown shape for an invalid name.
    pub(super) fn error_node(&mut self, stream: StreamId, name: &Ident) -> NodeId {
        let layout = self.graph.open();
        self.graph.add(Op::Emit, Vec::new(), layout, stream, name.span)
    }

    /// Lowers a stream's source.
    pub(super) fn lower_source(
        &mut self,
        ast: &'s StreamDecl,
        stream: StreamId,
    ) -> (StreamRecord, Vec<ClockTerm>, Option<Arc<str>>) {
        if self.is_sequence(ast) {
            let (record, clock) = self.sequence(ast, stream);
            return (record, clock, None);
        }
        match &ast.source {
            StreamSource::Join(kind, word, inputs) => {
                let (record, clock) = self.join(ast, *kind, *word, inputs, stream);
                (record, clock, None)
            }
            StreamSource::Step(step) => {
                let StepTarget::Name(name) = &step.target else { return self.error_source(stream, step.span) };
                if let Some((record, clock)) = self.changes(ast, step, stream) {
                    return (record, clock, None);
                }
                let reading = self.resolve_source(name, stream);
                let record = reading.record(step.alias.iter().map(|alias| alias.name.clone()));
                (record, reading.clock, reading.event)
            }
            StreamSource::Merge(word, inputs) => {
                let (record, clock) = self.merge(*word, inputs, stream);
                (record, clock, None)
            }
            StreamSource::Timer(word, args) => {
                let record = self.timer(ast, *word, args, stream);
                (record, vec![ClockTerm::of(None)], None)
            }
            StreamSource::Unsupported(word) => {
                let message = format!("source {} is not supported yet", word.name);
                self.expressions.report(Diagnostic::new("E0901", word.span, message));
                self.error_source(stream, word.span)
            }
            StreamSource::Late(word, of) => {
                let (record, clock) = self.late_records(*word, of, stream);
                (record, clock, None)
            }
            _ => self.error_source(stream, ast.name.span),
        }
    }

    /// Returns a stream's late records, with the shape of the input of its event-time operator.
    fn late_records(&mut self, word: Span, of: &Ident, stream: StreamId) -> (StreamRecord, Vec<ClockTerm>) {
        let Some(known) = self.known.get_mut(&of.name) else {
            if !self.expressions.declared().is_stream(&of.name) {
                let known = self.expressions.declared().stream_names();
                let problem = Diagnostic::new("E0202", of.span, format!("unknown stream {}", of.name));
                let help = suggest(&of.name, &known).unwrap_or_else(|| "name a stream with a window".into());
                self.expressions.report(problem.help(help));
            }
            let (record, clock, _) = self.error_source(stream, of.span);
            return (record, clock);
        };
        let clock = known.clock.clone();
        let Some(late) = &known.late else {
            if !known.has_unknown_ops {
                let message = format!("stream {} has no late records", of.name);
                let help = "only time windows, sessions, sequences and joins have late records";
                self.expressions.report(Diagnostic::new("E0510", of.span, message).help(help));
            }
            let (record, ..) = self.error_source(stream, of.span);
            return (record, clock);
        };
        let node = *known.late_node.get_or_insert_with(|| {
            let of = self.graph.nodes[late.operator as usize].stream;
            self.graph.late(late.operator, of, stream, word)
        });
        let StreamRecord { shape, names, revised, late_fields, .. } = late.record.clone();
        let is_event = |name: &Arc<str>| {
            self.undeclared.contains(name) || self.expressions.declared().named(name) == Some(NameKind::Event)
        };
        let names = names.into_iter().filter(is_event).chain([of.name.clone()]).collect();
        (StreamRecord { names, revised, late_fields, ..StreamRecord::new(node, shape) }, clock)
    }

    /// Returns the span of the source that supplies late records, if any.
    pub(super) fn reads_late(&self, ast: &StreamDecl) -> Option<Span> {
        let is_late = |name: &&Ident| self.known.get(&name.name).is_some_and(|known| known.is_late);
        match &ast.source {
            StreamSource::Late(_, of) => Some(of.span),
            StreamSource::Step(step) => match &step.target {
                StepTarget::Name(name) => Some(name).filter(is_late).map(|name| name.span),
                StepTarget::Group(_) => None,
            },
            StreamSource::Merge(_, inputs) => {
                inputs.iter().map(|input| &input.source).find(is_late).map(|name| name.span)
            }
            _ => None,
        }
    }

    /// E0510 for a sequence or join over late records.
    pub(super) fn reject_late(&mut self, reading: &NamedSource, span: Span) {
        if reading.is_late {
            report_late_input(&mut self.expressions, span);
        }
    }

    /// Returns a record of unknown shape for an invalid source.
    pub(super) fn error_source(
        &mut self,
        stream: StreamId,
        span: Span,
    ) -> (StreamRecord, Vec<ClockTerm>, Option<Arc<str>>) {
        let layout = self.graph.open();
        let node = self.graph.add(Op::Emit, Vec::new(), layout, stream, span);
        let record = StreamRecord { windowed: true, ..StreamRecord::new(node, RecordShape::unknown()) };
        (record, Vec::new(), None)
    }

    fn merge(&mut self, word: Span, inputs: &[InputClause], stream: StreamId) -> (StreamRecord, Vec<ClockTerm>) {
        self.report_duplicate_aliases(inputs);
        let mut nodes: Vec<NodeId> = Vec::new();
        let mut branches = Vec::new();
        let mut shape: Option<RecordShape> = None;
        let mut clock = Vec::new();
        let mut names = Vec::new();
        let mut closed = Vec::new();
        for input in inputs {
            for (word, _) in &input.on {
                let problem = Diagnostic::new("E0507", *word, ".on belongs to a join");
                self.expressions.report(problem.help("use .where(…) for a condition"));
            }
            let reading = self.resolve_source(&input.source, stream);
            let own = input.name.iter().chain(&input.alias).map(|name| name.name.clone());
            let record = reading.record(own);
            names.push(record.names.clone());
            if let Some(name) = record.names.last()
                && !reading.shape.open
            {
                closed.push((name.clone(), reading.shape.clone()));
            }
            let condition = conditions(&mut self.expressions, &mut self.graph, &record, &input.conditions);
            let port = nodes.iter().position(|node| *node == reading.node).unwrap_or_else(|| {
                nodes.push(reading.node);
                nodes.len() - 1
            });
            let input = u32::try_from(port).unwrap_or(u32::MAX);
            branches.push(Branch { input, condition, columns: Vec::new(), marks: Vec::new() });
            shape = Some(shape.map_or(reading.shape.clone(), |shape| shape.union(&reading.shape)));
            clock = join_clocks(clock, &reading.clock);
        }
        let shape = shape.unwrap_or_default();
        let node = self.graph.merge(Op::Merge(branches), nodes, &shape, stream, word);
        let mut partial_names: HashMap<Arc<str>, BTreeSet<usize>> = HashMap::new();
        for (branch, names) in names.iter().enumerate() {
            for name in names {
                partial_names.entry(name.clone()).or_default().insert(branch);
            }
        }
        partial_names.retain(|_, branches| branches.len() < names.len());
        let lacking = |field: &Arc<str>| {
            let (name, _) = closed.iter().find(|(_, shape)| !shape.fields.contains_key(field))?;
            Some((field.clone(), name.clone()))
        };
        let partial_fields = shape.fields.keys().filter_map(lacking).collect();
        let record =
            StreamRecord { names: names.concat(), partial_names, partial_fields, ..StreamRecord::new(node, shape) };
        self.graph.branch_names.insert(node, names);
        (record, clock)
    }

    /// Reports duplicate aliases (E0213).
    pub(super) fn report_duplicate_aliases(&mut self, inputs: &[InputClause]) {
        let mut seen: HashSet<&Arc<str>> = HashSet::new();
        for name in inputs.iter().flat_map(|input| input.name.iter().chain(&input.alias)) {
            if !seen.insert(&name.name) {
                let problem = Diagnostic::new("E0213", name.span, format!("{} is used twice", name.name));
                self.expressions.report(problem.help("rename one of them"));
            }
        }
    }

    fn timer(&mut self, ast: &StreamDecl, word: Span, args: &[Arg], stream: StreamId) -> StreamRecord {
        let callee = Ident { name: "timer".into(), span: word };
        let names = ["interval", "initial_delay"];
        let parameters = Parameters { names: &names, positional: 1, required: 1, given: 0 };
        let bound = self.expressions.bind(&callee, parameters, args);
        let interval = bound.args[0].and_then(|arg| self.expressions.positive_duration("timer", &arg.value));
        let interval = interval.unwrap_or(1);
        let initial_delay = match bound.args[1] {
            Some(arg) => self.expressions.positive_duration("initial_delay", &arg.value).unwrap_or(interval),
            None => interval,
        };
        let fields: [(Arc<str>, Type); 2] = [("timestamp".into(), Type::Int), ("tick".into(), Type::Int)];
        let columns = fields.iter().map(|(name, ty)| super::graph::column(name.clone(), ty.clone())).collect();
        let layout = self.graph.closed(columns);
        let event: Arc<str> = format!("Timer_{}", ast.name.name).into();
        let names = vec![Arc::clone(&event)];
        let node = self.graph.add(Op::Timer { interval, initial_delay, event }, Vec::new(), layout, stream, word);
        StreamRecord { names, ..StreamRecord::new(node, RecordShape::of(fields)) }
    }
}

/// Reports late records that feed an event-time operator (E0510).
pub(super) fn report_late_input(expressions: &mut Expressions, span: Span) {
    let problem = Diagnostic::new("E0510", span, "late() cannot feed event-time operators");
    expressions
        .report(problem.help("late records are already behind the watermark: count them, or send them to a sink"));
}

/// All conditions of an input, joined by `and`.
pub(super) fn conditions(
    expressions: &mut Expressions,
    graph: &mut Graph,
    record: &StreamRecord,
    conditions: &[AstExpr],
) -> Option<Expr> {
    let mut all: Option<Expr> = None;
    for condition in conditions {
        let next = expressions.condition(condition, &mut RecordScope { graph, record }).expr;
        all = Some(match all {
            Some(before) => Expr::And(Box::new(before), Box::new(next)),
            None => next,
        });
    }
    all
}
