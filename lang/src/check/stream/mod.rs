//! Lowers stream declarations to the plan graph.
//!
//! ```text
//! sources (event, stream, merge, timer) ─► chain of operators ─► StreamOutput (read by downstream streams)
//!                                              │ scopes resolve names: RecordScope, AggregateScope
//!                                              └─► Graph: nodes, layouts with the columns that are read
//! ```

mod aggregate;
mod alarm;
pub(super) mod chain;
mod conditions;
mod enrich;
mod graph;
mod items;
mod join;
mod key_clocks;
mod lints;
mod mixed_inputs;
mod record;
mod remember;
mod routing;
mod score;
mod sequence;
mod simple;
mod sink;
mod source;
mod table;
mod window;

use super::declared::{Declarations, NameKind};
use super::expression::{Expressions, IntegerQuotients};
use super::problems::Problems;
use super::rules::{ChangedRules, Rules};
use super::suggestion::did_you_mean;
use crate::ast::{AstOp, ChainKind, Ident, Item, StepTarget, StreamDecl, StreamSource};
use crate::diagnostic::Diagnostic;
use crate::plan::{self, ClockTerm, NodeId, PLAN_VERSION, Plan};
use crate::value::Type;
use crate::value::written_time::TimeNotation;
use chain::{Chain, Lateness};
use graph::Graph;
use key_clocks::{KeyClause, key_clocks};
use record::StreamRecord;
use record::shape::RecordShape;
use source::subscriptions::SubscribedEvents;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use table::KnownTables;

/// The fields that are the event time by default, in order of precedence.
const TIME_NAMES: [&str; 3] = ["@timestamp", "timestamp", "ts"];

/// A stream's output, as seen by downstream streams.
#[derive(Clone, Debug)]
struct StreamOutput {
    stream: plan::StreamId,
    node: NodeId,
    shape: RecordShape,
    /// The stream's name and, if the chain only filters, the name of its event type.
    names: Vec<Arc<str>>,
    clock: Vec<ClockTerm>,
    /// Whether the records' event type is already the stream's name.
    typed: bool,
    /// The event-time operator, which detects late records.
    late: Option<Lateness>,
    /// The node for the late records, if any stream reads them.
    late_node: Option<NodeId>,
    /// Whether the records come from `late(…)`.
    is_late: bool,
    /// Whether the records have a `_revision`.
    revised: bool,
    /// Whether the chain has an unknown operator.
    has_unknown_ops: bool,
}

/// The state for lowering all streams of a program.
struct Streams<'s, 'a> {
    expressions: Expressions<'a>,
    graph: Graph,
    known: HashMap<Arc<str>, StreamOutput>,
    tables: KnownTables,
    /// The shapes of the input event types, by node.
    shapes: HashMap<NodeId, RecordShape>,
    undeclared: HashSet<Arc<str>>,
    subscriptions: Vec<plan::Subscription>,
    /// The `.watermark(idle:)` timeouts in ns of streams without a `.from`, for each input that they read. `None` means
    /// all inputs.
    idle: Vec<(Option<plan::InputId>, i64)>,
    /// `.watermark(per:)`
    key_clauses: BTreeMap<plan::StreamId, KeyClause>,
    subscribed: SubscribedEvents,
    /// For each event type with a `.from`, the stream that sets its time notation, and that notation.
    time_notations: HashMap<Arc<str>, (Arc<str>, TimeNotation)>,
    asts: Vec<&'s StreamDecl>,
    streams: Vec<plan::Stream>,
    /// The streams that read a global, which can switch their conditions off.
    with_constants: HashSet<plan::StreamId>,
}

/// The result of one pass.
pub(super) struct CheckedPlan {
    /// Valid only if no error was reported.
    pub plan: Plan,
    pub problems: Problems,
    pub quotients: IntegerQuotients,
    pub changed_rules: ChangedRules,
}

/// Checks all streams.
pub(super) fn check<'a>(mut expressions: Expressions<'a>) -> CheckedPlan {
    let declared = expressions.declared();
    let asts = streams_of(declared);
    let through: Vec<&Arc<str>> = patterns_of(declared).into_values().flatten().collect();
    let subscribed = SubscribedEvents::of(&asts, &through, &mut expressions);
    let mut streams = Streams {
        expressions,
        graph: Graph::default(),
        known: HashMap::new(),
        tables: table::declared(&asts, declared),
        shapes: HashMap::new(),
        undeclared: HashSet::new(),
        subscriptions: Vec::new(),
        idle: Vec::new(),
        key_clauses: BTreeMap::new(),
        subscribed,
        time_notations: HashMap::new(),
        streams: asts.iter().map(|ast| empty_stream(ast)).collect(),
        asts,
        with_constants: HashSet::new(),
    };
    let order = streams.order();
    for index in order {
        streams.stream(index);
    }
    streams.patterns();
    streams.finish()
}

fn streams_of<'a>(declared: &Declarations<'a>) -> Vec<&'a StreamDecl> {
    let mut seen: HashSet<Arc<str>> = HashSet::new();
    let mut streams = Vec::new();
    for item in declared.items() {
        if let Item::Stream(stream) = item {
            seen.insert(stream.name.name.clone());
            streams.push(stream);
        }
    }
    streams
}

fn empty_stream(ast: &StreamDecl) -> plan::Stream {
    plan::Stream { name: ast.name.name.clone(), node: 0, clock: Vec::new(), used: false, span: ast.name.span }
}

/// Delays a watermark by a stream's `out_of_order`, in ns.
fn delayed(clock: Vec<ClockTerm>, out_of_order: Option<i64>) -> Vec<ClockTerm> {
    let Some(by) = out_of_order else { return clock };
    let delayed = |term: ClockTerm| ClockTerm { delay: term.delay.saturating_add(by), is_explicit: true, ..term };
    clock.into_iter().map(delayed).collect()
}

fn id(index: usize) -> u32 {
    u32::try_from(index).expect("a program of limited size has fewer than 2^32 streams")
}

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Returns the streams in dependency order, and reports cycles.
    fn order(&mut self) -> Vec<usize> {
        let mut indices: HashMap<&Arc<str>, usize> = HashMap::new();
        for (index, ast) in self.asts.iter().enumerate().filter(|(_, ast)| self.is_first_declaration(ast)) {
            indices.insert(&ast.name.name, index);
        }
        let patterns = patterns_of(self.expressions.declared());
        let uses: Vec<Vec<usize>> = self
            .asts
            .iter()
            .map(|ast| {
                let mut names = routing::reads(ast);
                let through: Vec<&Arc<str>> =
                    names.iter().filter_map(|name| patterns.get(*name)).flatten().copied().collect();
                names.extend(through);
                let mut used: Vec<usize> = names.iter().filter_map(|name| indices.get(*name).copied()).collect();
                used.sort_unstable();
                used.dedup();
                used
            })
            .collect();
        let order = routing::order(&uses);
        for cycle in &order.cycles {
            let names: Vec<&str> =
                cycle.iter().chain(cycle.first()).map(|index| &*self.asts[*index].name.name).collect();
            let has_table = cycle.iter().any(|index| self.asts[*index].kind != ChainKind::Stream);
            let what = if has_table { "tables and streams" } else { "streams" };
            let message = format!("{what} form a cycle: {}", names.join(" -> "));
            let problem = Diagnostic::new("E0203", self.asts[cycle[0]].name.span, message);
            self.expressions.report(problem.help("let one of them read an event type instead"));
        }
        order.streams
    }

    /// Checks each pattern on its own, and discards the resulting changes to the graph.
    fn patterns(&mut self) {
        let mut patterns = self.expressions.declared().items().iter().filter_map(|item| match item {
            Item::Pattern(pattern) => Some(pattern),
            _ => None,
        });
        let Some(first) = patterns.next() else { return };
        let graph = self.graph.clone();
        for pattern in std::iter::once(first).chain(patterns) {
            self.pattern(pattern);
        }
        self.graph = graph;
    }

    fn stream(&mut self, index: usize) {
        let ast = self.asts[index];
        let stream = id(index);
        if let Some(ty) = &ast.ty {
            let problem = Diagnostic::new("W0102", ty.span, "a stream's type is not checked");
            self.expressions.report(problem.help("leave it out"));
        }
        let constants_read = self.expressions.constants_read;
        self.expressions.quotients.begin_stream(routing::reads(ast));
        match ast.kind {
            ChainKind::Stream => self.chain(ast, stream),
            ChainKind::Table => self.table(ast, stream),
            ChainKind::View => self.view(ast, stream),
        }
        self.expressions.quotients.end_stream(&ast.name.name);
        if self.expressions.constants_read != constants_read {
            self.with_constants.insert(stream);
        }
    }

    /// Records a chain's subscriptions and idle timeout.
    fn subscribe(
        &mut self,
        ast: &StreamDecl,
        subscriptions: Vec<plan::Subscription>,
        idle: Option<i64>,
        clock: &[ClockTerm],
    ) {
        if subscriptions.is_empty() {
            // The idle timeout applies to the upstream sources.
            self.idle.extend(idle.into_iter().flat_map(|idle| clock.iter().map(move |term| (term.input, idle))));
        }
        for of in subscriptions {
            source::history::check_shared_source(&of, &self.subscriptions, ast.name.span, &mut self.expressions);
            self.check_time_notation_conflict(ast, &of.event, &of.times);
            self.check_column_conflict(ast, &of);
            self.check_computed_time_conflict(ast, &of);
            self.subscriptions.push(plan::Subscription { idle, ..of });
        }
    }

    fn chain(&mut self, ast: &'s StreamDecl, stream: plan::StreamId) {
        let index = stream as usize;
        let (record, clock, event) = self.lower_source(ast, stream);
        let late_source = self.reads_late(ast);
        let source_names = record.names.clone();
        let commands = alarm::commands_of(ast)
            .map(|(name, span)| self.resolve_source(&Ident { name: name.clone(), span }, stream));
        let mut chain = Chain::new(&mut self.expressions, &mut self.graph, &self.tables, stream, ast, record, clock);
        chain.commands = commands;
        chain.is_split = event.as_ref().is_some_and(|event| self.subscribed.is_split(event));
        chain.event = event;
        chain.first_subscription = id(self.subscriptions.len());
        if let StreamSource::Step(step) = &ast.source {
            let own = if chain.record.matched.is_none() { step.conditions.as_slice() } else { &[] };
            for condition in own {
                chain.keep(condition, condition.span);
            }
        }
        if let StreamSource::Join(_, _, inputs) = &ast.source {
            chain.input_conditions(inputs);
        }
        chain.late_source = late_source;
        if chain.record.matched.is_some() {
            for input in chain.graph.nodes[chain.record.node as usize].inputs.clone() {
                chain.graph.need_late(input);
            }
            let parts = chain.record.matched.iter().flat_map(|matched| &matched.parts).map(|part| &part.shape);
            let inputs = chain.graph.nodes[chain.record.node as usize].inputs.len();
            let late_fields = lints::fields_of(&ast.name.name, inputs, parts);
            let record = StreamRecord::new(chain.record.node, RecordShape::unknown());
            let record = StreamRecord { late_fields, ..record };
            chain.late = Some(Lateness { operator: chain.record.node, record });
        }
        chain.walk();
        let Chain { record, out_of_order, idle, per, subscriptions, clock, has_output, late, has_unknown_ops, .. } =
            chain;
        self.graph.streams_with_key_clocks.extend(per.as_ref().map(|_| stream));
        self.key_clauses.extend(per.map(|per| (stream, per)));
        self.subscribe(ast, subscriptions, idle, &clock);
        let only_filters =
            record.replaced.is_empty() && !matches!(ast.source, StreamSource::Merge(..) | StreamSource::Timer(..));
        let mut names = vec![ast.name.name.clone()];
        if only_filters {
            let alias = match &ast.source {
                StreamSource::Step(step) => step.alias.as_ref().map(|alias| alias.name.clone()),
                _ => None,
            };
            let declared = self.expressions.declared();
            let is_event = |name: &Arc<str>| declared.named(name).is_none_or(|named| named == NameKind::Event);
            names.extend(source_names.into_iter().filter(|name| Some(name) != alias.as_ref() && is_event(name)));
        }
        let clock = delayed(clock, out_of_order);
        let stream = &mut self.streams[index];
        stream.node = record.node;
        stream.clock = clock.clone();
        let alerts = ast.ops.iter().any(|op| matches!(op, AstOp::Call(word, _) if &*word.name == "alert"));
        stream.used = has_output || alerts;
        let within_budget = record.matched.as_ref().is_none_or(|matched| self.graph.charge_field_names(matched));
        if !within_budget || std::mem::take(&mut self.graph.too_many_fields) {
            let problem =
                Diagnostic::new("E0900", ast.name.span, "a record with this many fields is not supported yet");
            self.expressions.report(problem.help("emit only the fields you need: .emit(x: a.x)"));
        }
        let typed = record.event.as_ref() == Some(&ast.name.name);
        let node = record.node;
        let late_source = late_source.is_some();
        let revised = record.revised;
        let shape = if within_budget { record.into_shape() } else { RecordShape::unknown() };
        let stream = id(index);
        let known = StreamOutput {
            stream,
            node,
            shape,
            names,
            clock,
            typed,
            late,
            late_node: None,
            is_late: late_source,
            revised,
            has_unknown_ops,
        };
        if self.is_first_declaration(ast) {
            self.known.insert(ast.name.name.clone(), known);
        }
    }

    /// Returns whether this is the first declaration of its name. Duplicates are checked but never read.
    fn is_first_declaration(&self, ast: &StreamDecl) -> bool {
        self.expressions.declared().is_first(&ast.name)
    }

    /// Reports unused streams (W0202) and patterns (W0203).
    fn warn_on_unused(&mut self) {
        let read: HashSet<Arc<str>> = self.asts.iter().flat_map(|ast| routing::reads(ast)).cloned().collect();
        let declared = self.expressions.declared();
        let patterns = patterns_of(declared);
        let through: HashSet<&Arc<str>> = patterns
            .iter()
            .filter(|(name, _)| read.contains(**name))
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        for (index, ast) in self.asts.iter().enumerate() {
            let is_read = read.contains(&ast.name.name) || through.contains(&ast.name.name);
            if is_read {
                self.streams[index].used = true;
            } else if !self.streams[index].used {
                let message = format!("stream {} has no output and no reader", ast.name.name);
                let problem = Diagnostic::new("W0202", ast.name.span, message);
                self.expressions.report(problem.help("add .emit(…) or .to(…)"));
            }
        }
        let within: HashSet<&Arc<str>> = patterns.values().flatten().copied().collect();
        for item in declared.items() {
            if let Item::Pattern(pattern) = item
                && !read.contains(&pattern.name.name)
                && !within.contains(&pattern.name.name)
            {
                let message = format!("pattern {} is never used", pattern.name.name);
                let problem = Diagnostic::new("W0203", pattern.name.span, message);
                self.expressions.report(problem.help(format!("use it: stream S = {}", pattern.name.name)));
            }
        }
    }

    fn finish(mut self) -> CheckedPlan {
        self.warn_on_unused();
        self.graph.finish();
        sequence::count_filter::warn_on_count_filters(&self.graph.nodes, &mut self.expressions);
        let declared = self.expressions.declared();
        for event in declared.event_names() {
            self.graph.declared_input(event);
        }
        for (input, idle) in self.idle {
            let event = input.map(|input| &self.graph.inputs[input as usize].event);
            let has_own = self.subscriptions.iter().any(|of| Some(&of.event) == event);
            for of in self.subscriptions.iter_mut().filter(|of| !has_own || Some(&of.event) == event) {
                of.idle = Some(of.idle.map_or(idle, |known| known.min(idle)));
            }
        }
        for input in &mut self.graph.inputs {
            let event = declared.event(&input.event);
            input.declared = event.map(|event| {
                let parts = self.subscribed.topic_fields(&input.event).iter();
                let more = parts.filter(|part| event.fields.iter().all(|(name, _)| name != *part));
                event.fields.iter().cloned().chain(more.map(|part| (part.clone(), Type::Str))).collect()
            });
            input.subscribed_only = self.subscribed.is_subscribed_only(&input.event);
            input.tables_only = self.subscribed.is_tables_only(&input.event);
            let own = |subscription: &&plan::Subscription| subscription.event == input.event;
            let named = self.subscriptions.iter().filter(own).find_map(|subscription| subscription.time_field.clone());
            let fields = event.map(|event| event.fields.as_slice()).unwrap_or_default();
            let mut times = fields.iter().filter(|(_, ty)| *ty == Type::Time).map(|(name, _)| name);
            let usual = TIME_NAMES.iter().find_map(|usual| times.clone().find(|name| ***name == **usual));
            let first = times.next();
            let is_changed = named.is_none() && usual.is_some_and(|usual| Some(usual) != first);
            let typed = if is_changed && !self.expressions.has_v5_rules() { usual } else { first };
            input.by_arrival = self.subscriptions.iter().filter(own).any(|subscription| subscription.by_arrival);
            input.computed_time = self.subscriptions.iter().filter(own).find_map(|of| of.computed_time.clone());
            input.time_field = named.or(typed.cloned()).filter(|_| !input.by_arrival && input.computed_time.is_none());
            input.times = self.time_notations.get(&input.event).map(|(_, times)| times.clone()).unwrap_or_default();
            let indices =
                self.subscriptions.iter().enumerate().filter(|(_, subscription)| subscription.event == input.event);
            input.subscriptions = indices.map(|(place, _)| id(place)).collect();
        }
        for input in plan::command_inputs(&self.graph.nodes) {
            self.graph.inputs[input as usize].commands_only = true;
        }
        let untyped_event = untyped_event(&self.graph);
        let has_history = self.subscriptions.iter().any(|subscription| subscription.history.is_some());
        let key_clocks =
            key_clocks(&mut self.graph, &self.streams, &self.key_clauses, has_history, &mut self.expressions);
        table::lookup::set_waits(&mut self.graph, &self.streams, &key_clocks);
        window::rollups::warn(&self.graph, &self.streams, &mut self.expressions);
        source::history::warn_of_enrich(&self.graph, &self.streams, &self.subscriptions, &mut self.expressions);
        table::row_versions::check_arrival(&self.asts, &self.subscriptions, &mut self.expressions);
        table::row_versions::warn_on_version_as_value(
            &self.graph,
            &self.streams,
            &self.subscriptions,
            &mut self.expressions,
        );
        let quotients = self.expressions.quotients.integer_quotients();
        let Expressions { rules, mut changed_rules, .. } = self.expressions;
        let mut checked = self.expressions.finish();
        let mut plan = Plan {
            version: PLAN_VERSION,
            connectors: checked.connectors,
            subscriptions: self.subscriptions,
            inputs: self.graph.inputs,
            layouts: self.graph.layouts,
            nodes: self.graph.nodes,
            streams: self.streams,
            functions: checked.functions,
            untyped_event,
            is_event_given: false,
            key_clocks,
            ..Plan::default()
        };
        if !checked.problems.has_errors() {
            if rules == Rules::Current {
                plan.add_alarm_checks();
                changed_rules.any |= plan.alarms().any(|(.., alarm)| alarm.checks.is_some());
            }
            conditions::check(&plan, &self.with_constants, &mut checked.problems);
            lints::warn_on_untimed_lines(&plan, &mut checked.problems);
            lints::warn_on_fixed_lengths(&plan, &mut checked.problems);
        }
        CheckedPlan { plan, problems: checked.problems, quotients, changed_rules }
    }

    /// Returns whether the step refers to a declared pattern.
    fn is_pattern(&self, step: &crate::ast::SequenceStep) -> bool {
        match &step.target {
            StepTarget::Name(name) => self.expressions.declared().named(&name.name) == Some(NameKind::Pattern),
            StepTarget::Group(_) => false,
        }
    }
}

/// Returns the only event type that streams read or, if they read none, the only one that tables read. Commands do
/// not count.
fn untyped_event(graph: &Graph) -> Option<Arc<str>> {
    let read = graph.nodes.iter().filter_map(|node| match node.op {
        plan::Op::Input(input) => Some(&graph.inputs[input as usize]).filter(|input| !input.commands_only),
        _ => None,
    });
    let (table_inputs, stream_inputs): (Vec<_>, Vec<_>) = read.partition(|input| input.tables_only);
    match (&stream_inputs[..], &table_inputs[..]) {
        ([only], _) | ([], [only]) => Some(only.event.clone()),
        _ => None,
    }
}

/// Maps each pattern to the names that it reads.
fn patterns_of<'a>(declared: &Declarations<'a>) -> HashMap<&'a Arc<str>, Vec<&'a Arc<str>>> {
    let mut patterns = HashMap::new();
    for item in declared.items() {
        if let Item::Pattern(pattern) = item {
            let mut names = Vec::new();
            routing::collect_pattern_names(&pattern.expr, &mut names);
            patterns.insert(&pattern.name.name, names);
        }
    }
    patterns
}

fn has_arrow(ast: &StreamDecl) -> bool {
    ast.ops.iter().any(|op| matches!(op, AstOp::Then(..)))
}

/// Suggests a known name that is similar to `name`.
fn suggest(name: &str, known: &[Arc<str>]) -> Option<String> {
    did_you_mean(name, known.iter().map(|name| &**name))
}
