//! Lowers a stream's operator chain to plan nodes, tracking the record type after each operator.

use super::graph::{Graph, column};
use super::key_clocks::KeyClause;
use super::record::match_shape::{MatchKind, REVISION};
use super::record::shape::RecordShape;
use super::record::{RecordScope, StreamRecord};
use super::source::NamedSource;
use super::table::KnownTables;
use crate::ast::{Arg, AstExpr, AstOp, ExprKind, Ident, StepClause, StreamDecl};
use crate::check::expression::{BoundArgs, Expressions, Parameters};
use crate::check::scope::TypedExpr;
use crate::check::suggestion::did_you_mean;
use crate::diagnostic::Diagnostic;
use crate::plan::{ClockTerm, ColumnDef, Expr, Key, NodeId, Op, StreamId, Subscription, Window};
use crate::span::Span;
use crate::value::Type;
use std::collections::HashSet;
use std::sync::Arc;

/// The position in a chain relative to its window and aggregate.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ChainStage {
    /// No window yet.
    Before,
    /// After a window that releases its records.
    Windowed,
    /// After the aggregate.
    Aggregated,
}

/// A window of the chain.
#[derive(Clone, Debug)]
pub(super) struct OpenWindow {
    pub node: NodeId,
    pub bounds: Option<Window>,
    pub keys: Vec<(Key, Type)>,
}

/// A stream's event-time operator, and the type of its late records.
#[derive(Clone, Debug)]
pub(super) struct Lateness {
    pub operator: NodeId,
    pub record: StreamRecord,
}

/// The most recent `.partition_by`.
#[derive(Clone, Debug)]
pub(super) struct PartitionClause {
    pub keys: Vec<(Key, Type)>,
    pub word: Span,
    pub used: bool,
    pub after_window: bool,
    /// The original arguments, used to combine a sequence's keys with later ones.
    pub args: Vec<Arg>,
}

/// The state of a stream that is being lowered.
pub(super) struct Chain<'c, 'a> {
    pub expressions: &'c mut Expressions<'a>,
    pub graph: &'c mut Graph,
    pub tables: &'c KnownTables,
    pub stream: StreamId,
    pub ast: &'c StreamDecl,
    pub record: StreamRecord,
    pub stage: ChainStage,
    pub window: Option<OpenWindow>,
    pub partition: Option<PartitionClause>,
    /// `.watermark(out_of_order:, idle:)`
    pub out_of_order: Option<i64>,
    pub idle: Option<i64>,
    /// `.watermark(per:)`
    pub per: Option<KeyClause>,
    /// The span of `.allowed_lateness(d)`, and `d` in ns.
    pub allowed_lateness: Option<(Span, i64)>,
    /// The input event type, if the stream reads one directly.
    pub event: Option<Arc<str>>,
    /// Whether other readers of this event type receive records that this stream does not.
    pub is_split: bool,
    /// The plan index of the stream's first `.from`.
    pub first_subscription: u32,
    pub subscriptions: Vec<Subscription>,
    pub has_emit: bool,
    pub has_output: bool,
    pub processed: bool,
    pub clock: Vec<ClockTerm>,
    /// Whether the join's `.window` has been checked.
    pub joined: bool,
    /// Set if an operator is unknown, which suppresses diagnostics about missing operators.
    pub has_unknown_ops: bool,
    /// The event-time operator, which detects late records.
    pub late: Option<Lateness>,
    /// The span of the `late(…)` source, if any.
    pub late_source: Option<Span>,
    /// Whether the stream corrects its results (`.allowed_lateness`).
    pub corrects: bool,
    /// Whether its results have a `_revision`. Those of a key with its own clock are corrected too.
    pub revises: bool,
    /// The [`MATCH_BOUNDS`] that the chain reads, each with the index of the last operator that reads it.
    bounds: Vec<(&'static str, usize)>,
    pub given: HashSet<Arc<str>>,
    /// Whether a stream that it reads has an `out_of_order`.
    pub inherits_delay: bool,
    /// The `.remember` and `.alarm` nodes that no `.ttl` has followed yet.
    pub expiring: Vec<NodeId>,
    /// The source that `.alarm(commands:)` names.
    pub commands: Option<NamedSource>,
    /// The index of the current operator.
    at: usize,
}

/// Operators from other systems that are recognized but unsupported.
const UNSUPPORTED: [&str; 10] =
    ["fork", "map", "tap", "collect", "on_error", "order_by", "any", "all", "concurrent", "subsets"];

const OPERATORS: [&str; 29] = [
    "from",
    "to",
    "where",
    "filter",
    "having",
    "select",
    "emit",
    "partition_by",
    "window",
    "aggregate",
    "distinct",
    "limit",
    "first",
    "process",
    "print",
    "log",
    "alert",
    "watermark",
    "allowed_lateness",
    "context",
    "within",
    "on",
    "pattern",
    "lookup",
    "enrich",
    "score",
    "remember",
    "alarm",
    "ttl",
];

/// Table and view operators, each with a usage example.
const TABLE_OPERATORS: [(&str, &str); 8] = [
    ("key", "table T = MyEvent .key(id)"),
    ("delete_when", "table T = MyEvent .key(id) .delete_when(gone)"),
    ("clear_when", "table T = MyEvent .key(id) .clear_when(op == \"t\")"),
    ("ttl", "table T = MyEvent .key(id) .ttl(1d), or .remember(…) .ttl(1d)"),
    ("history", "table T = MyEvent .key(id) .history(1h)"),
    ("group_by", "view V = MyTable .group_by(site) .aggregate(n: count()); a stream has .partition_by"),
    ("changes", "stream S = MyTable.changes()"),
    ("every", "stream S = MyTable.every(1s)"),
];

/// Operators that act on sequences only.
pub(super) const SEQUENCE_OPERATORS: [&str; 13] = [
    "forecast",
    "trend_aggregate",
    "within",
    "not",
    "strict",
    "skip_till_next",
    "stnm",
    "skip_till_any",
    "stam",
    "each",
    "longest",
    "max_runs",
    "after_match",
];

/// Match properties that remain available after a projection.
const MATCH_BOUNDS: [&str; 3] = ["match_start", "match_end", "match_duration_ms"];

/// Operators that may appear only once.
const ONCE: [&str; 11] = [
    "key",
    "ttl",
    "history",
    "every",
    "context",
    "watermark",
    "allowed_lateness",
    "within",
    "max_runs",
    "after_match",
    "alarm",
];

impl<'c, 'a> Chain<'c, 'a> {
    /// Creates a chain with `record` as its input.
    pub fn new(
        expressions: &'c mut Expressions<'a>,
        graph: &'c mut Graph,
        tables: &'c KnownTables,
        stream: StreamId,
        ast: &'c StreamDecl,
        record: StreamRecord,
        clock: Vec<ClockTerm>,
    ) -> Self {
        Chain {
            expressions,
            graph,
            tables,
            stream,
            ast,
            record,
            stage: ChainStage::Before,
            window: None,
            partition: None,
            out_of_order: None,
            idle: None,
            per: None,
            allowed_lateness: None,
            event: None,
            is_split: false,
            first_subscription: 0,
            subscriptions: Vec::new(),
            has_emit: false,
            has_output: false,
            processed: false,
            inherits_delay: clock.iter().any(|term| term.delay > 0),
            expiring: Vec::new(),
            commands: None,
            clock,
            joined: false,
            has_unknown_ops: has_unknown_operator(&ast.ops[super::table::changes::head(ast, tables).len()..]),
            late: None,
            late_source: None,
            corrects: ast.ops.iter().any(|op| matches!(op, AstOp::Call(name, _) if &*name.name == "allowed_lateness")),
            revises: false,
            bounds: super::record::mentions::last_mentions(&ast.ops, &MATCH_BOUNDS),
            given: HashSet::new(),
            at: 0,
        }
    }

    /// Lowers all operators, except those that the sequence has already consumed.
    pub fn walk(&mut self) {
        let sequence = self.record.matched.as_ref().is_some_and(|matched| matched.kind == MatchKind::Sequence);
        self.has_emit = self.ast.ops.iter().any(|op| match op {
            AstOp::EmitAs { .. } => true,
            AstOp::Call(name, _) => &*name.name == "emit",
            _ => false,
        });
        let last_arrow = self.ast.ops.iter().rposition(|op| matches!(op, AstOp::Then(..)));
        let matched = self.record.matched.iter();
        let mut keys: Vec<usize> =
            matched.flat_map(|of| of.key_operators.iter().copied().chain(of.window_operator)).collect();
        keys.sort_unstable();
        for (index, op) in
            self.ast.ops.iter().enumerate().skip(super::table::changes::head(self.ast, self.tables).len())
        {
            self.at = index;
            if sequence && self.belongs_to_sequence(index, last_arrow, &keys) {
                let limits_step = matches!(op, AstOp::Call(name, _) if &*name.name == "within")
                    && last_arrow.is_some_and(|last| index < last);
                if !limits_step {
                    self.check_once(op);
                }
                self.between_arrows(op);
                self.keep_sequence_keys(op);
                continue;
            }
            match op {
                AstOp::EmitAs { word, ty, args } => {
                    let word = Ident { name: "emit".into(), span: *word };
                    self.check_position(&word, index);
                    self.refuse_mixed_inputs(args);
                    self.emit(&word, Some(ty), args);
                }
                AstOp::Call(name, args) => {
                    self.check_position(name, index);
                    self.refuse_mixed_inputs(args);
                    self.operator(name, args);
                }
                AstOp::Not(word, _) => {
                    let word = Ident { name: "not".into(), span: *word };
                    self.sequence_only(&word);
                }
                AstOp::Then(..) => {}
            }
        }
        self.end();
    }

    fn end(&mut self) {
        if self.processed && !self.has_emit && !self.has_output {
            let word = self.ast.name.span;
            self.output(Op::Emit, word);
        }
        self.drop_partition();
        self.check_lateness();
        self.check_continuity();
    }

    fn check_lateness(&mut self) {
        let Some((word, lateness)) = self.allowed_lateness else { return };
        match self.window.as_ref().map(|window| (window.node, &window.bounds)) {
            Some((_, None)) => {}
            Some((node, Some(Window::Time { .. } | Window::Calendar(_)))) => {
                if let Op::Window { allowed_lateness, .. } = &mut self.graph.nodes[node as usize].op {
                    *allowed_lateness = lateness;
                }
                for node in &mut self.graph.nodes[node as usize..] {
                    if let (true, Op::Distinct { corrected: Some(known), .. }) =
                        (node.stream == self.stream, &mut node.op)
                    {
                        *known = lateness;
                    }
                }
            }
            Some((_, Some(window))) if window.is_session() => {
                let message = "allowed_lateness on sessions is not supported yet";
                self.expressions.report(Diagnostic::new("E0906", word, message).help("raise out_of_order instead"));
            }
            None if self.has_unknown_ops => {}
            _ => {
                let message = ".allowed_lateness needs a tumbling or sliding time window";
                self.expressions.report(Diagnostic::new("E0508", word, message).help("add .window(10s)"));
            }
        }
    }

    /// Returns hidden columns that carry match bounds through a projection with `columns`, for later operators.
    pub(super) fn carried_bounds(&mut self, columns: &[ColumnDef]) -> Vec<(ColumnDef, Expr)> {
        let mut carried = Vec::new();
        if !self.record.derives_from_match() {
            return carried;
        }
        let read_later = self.bounds.iter().filter(|(_, last)| *last > self.at).map(|(name, _)| *name);
        for name in read_later.collect::<Vec<_>>() {
            if columns.iter().any(|column| *column.name == *name) {
                continue;
            }
            let name = Ident { name: name.into(), span: self.ast.name.span };
            let mut scope = RecordScope { graph: self.graph, record: &self.record };
            if let Some(bound) = scope.match_bound(&name, self.expressions) {
                carried.push((ColumnDef { hidden: true, ..column(name.name, bound.ty) }, bound.expr));
            }
        }
        carried
    }

    /// Returns whether a later operator has this name.
    pub(super) fn follows(&self, wanted: &str) -> bool {
        self.ast.ops[self.at + 1..].iter().any(|op| matches!(op, AstOp::Call(name, _) if &*name.name == wanted))
    }

    /// Returns whether a later operator keeps its state per key.
    pub(super) fn follows_keyed(&mut self) -> bool {
        ["window", "aggregate", "remember", "alarm"].into_iter().any(|keyed| self.follows(keyed))
            || self.follows_selection()
    }

    /// Returns whether a later `.distinct` or `.limit` has keys.
    pub(super) fn follows_selection(&mut self) -> bool {
        let has_keys =
            self.ast.ops.iter().any(|op| matches!(op, AstOp::Call(name, _) if &*name.name == "partition_by"));
        has_keys
            && ["distinct", "limit", "first"].into_iter().any(|keyed| self.follows(keyed))
            && !self.expressions.has_v5_rules()
    }

    /// Clears the partition keys, and reports W0503 if they were unused.
    pub(super) fn drop_partition(&mut self) {
        let Some(partition) = self.partition.take() else { return };
        if !partition.used && !self.has_unknown_ops {
            let problem = Diagnostic::new("W0503", partition.word, "partition_by has no effect");
            self.expressions.report(problem.help(
                "it applies to a window, an aggregate, a sequence, .remember, .alarm, .distinct or .limit after it",
            ));
        }
    }

    /// Reports position-independent errors in a sequence's operator: an unknown name or a malformed condition.
    fn between_arrows(&mut self, op: &AstOp) {
        match op {
            AstOp::Call(word, args) if !is_operator(&word.name) => self.operator(word, args),
            AstOp::Call(word, args) if matches!(&*word.name, "where" | "filter") => {
                self.bind(word, &["condition"], 1, args);
            }
            _ => {}
        }
    }

    /// Reports E0404 if a single-use operator is repeated.
    pub(super) fn check_once(&mut self, op: &AstOp) {
        if let AstOp::Call(word, _) = op
            && ONCE.contains(&&*word.name)
            && !self.given.insert(word.name.clone())
        {
            let message = format!(".{} is given twice", word.name);
            self.expressions.report(Diagnostic::new("E0404", word.span, message).help("remove one of them"));
        }
    }

    /// Reports E0404 if the operator is not allowed between a window and its aggregate.
    fn check_position(&mut self, word: &Ident, index: usize) {
        self.check_once(&self.ast.ops[index]);
        let between = ["where", "filter", "select", "distinct", "partition_by", "pattern", "print", "log"];
        let anywhere = ["from", "context", "watermark", "allowed_lateness", "aggregate", "window", "having"];
        if self.stage != ChainStage::Windowed || between.contains(&&*word.name) || anywhere.contains(&&*word.name) {
            return;
        }
        let elsewhere = SEQUENCE_OPERATORS.contains(&&*word.name) || &*word.name == "on";
        if self.follows("aggregate") && OPERATORS.contains(&&*word.name) && !elsewhere {
            let message = format!(".{} is not allowed here", word.name);
            let help = "the operators allowed between .window and .aggregate are where, select, distinct, partition_by, pattern, print and log";
            self.expressions.report(Diagnostic::new("E0404", word.span, message).help(help));
        }
    }

    fn operator(&mut self, word: &Ident, args: &[Arg]) {
        if &*word.name == "ttl" && (self.given.contains("remember") || self.given.contains("alarm")) {
            return self.ttl(word, args);
        }
        if let Some((name, example)) = TABLE_OPERATORS.iter().find(|(name, _)| **name == *word.name) {
            let problem = Diagnostic::new("E0404", word.span, format!(".{name} is not allowed here"));
            self.expressions.report(problem.help(format!("use it like this: {example}")));
            return self.invalidate_shape();
        }
        match &*word.name {
            "where" | "filter" => self.filter(word, args),
            "having" => self.having(word, args),
            "select" => self.select(word, args),
            "emit" => self.emit(word, None, args),
            "partition_by" => self.partition_by(word, args),
            "window" if self.is_join() && !self.joined => self.join_window(word, args),
            "window" => self.window(word, args),
            "aggregate" => self.aggregate(word, args),
            "distinct" => self.distinct(word, args),
            "limit" => self.limit(word, args),
            "first" => self.first(word, args),
            "process" => self.process(word, args),
            "print" => self.print(word, args),
            "log" => self.log(word, args),
            "alert" => self.alert(word, args),
            "from" => self.from(word, args),
            "to" => self.to(word, args),
            "watermark" => self.watermark(word, args),
            "allowed_lateness" => self.allow_lateness(word, args),
            "context" => self.context(word, args),
            "on" => self.on(word, args),
            "lookup" => self.lookup(word, args),
            "score" => self.score(word, args),
            "enrich" => self.enrich(word, args),
            "remember" => self.remember(word, args),
            "alarm" => self.alarm(word, args),
            "pattern" => self.condition_on_window(word, args),
            name if SEQUENCE_OPERATORS.contains(&name) => self.sequence_only(word),
            name if StepClause::WORDS.contains(&name) => {
                let problem = Diagnostic::new("E0404", word.span, format!(".{name} is not allowed here"));
                self.expressions.report(problem.help("it directly follows a step of a sequence: A.times(3) -> B"));
                self.invalidate_shape();
            }
            name if UNSUPPORTED.contains(&name) => {
                let message = format!("operator .{name} is not supported yet");
                self.expressions.report(Diagnostic::new("E0901", word.span, message));
                self.invalidate_shape();
            }
            name => {
                let problem = Diagnostic::new("E0208", word.span, format!("unknown operator .{name}"));
                let all = || format!("the operators are {}", OPERATORS.join(", "));
                self.expressions.report(problem.help(did_you_mean(name, OPERATORS).unwrap_or_else(all)));
                self.invalidate_shape();
            }
        }
    }

    /// Reports a sequence operator outside a sequence (E0401).
    fn sequence_only(&mut self, word: &Ident) {
        let message = format!(".{} needs a sequence (->)", word.name);
        self.expressions.report(Diagnostic::new("E0401", word.span, message).help("write A -> B before it"));
        if super::sequence::summary::SUMMARIES.contains(&&*word.name) {
            self.invalidate_shape();
        }
    }

    /// Makes the record shape unknown after an invalid operator, to avoid follow-on errors.
    pub(super) fn invalidate_shape(&mut self) {
        let layout = self.graph.open();
        let node = self.graph.add(Op::Emit, vec![self.record.node], layout, self.stream, self.ast.name.span);
        let replaced = Vec::new();
        let matched = None;
        self.record = StreamRecord {
            node,
            shape: RecordShape::unknown(),
            windowed: true,
            replaced,
            matched,
            lost_match: self.record.lost_match || self.record.matched.is_some(),
            ..self.record.clone()
        };
    }

    /// Appends a node that keeps the input layout.
    pub(super) fn push_passthrough(&mut self, op: Op, span: Span) {
        let layout = self.graph.layout_of(self.record.node);
        self.record.node = self.graph.add(op, vec![self.record.node], layout, self.stream, span);
    }

    /// Appends an output node, which emits the whole current record.
    pub(super) fn output(&mut self, op: Op, span: Span) {
        self.has_output = true;
        self.graph.need_whole(self.record.node);
        self.push_passthrough(op, span);
    }

    /// Returns the `_revision` column to append to records derived from correctable window results, unless the program
    /// defines that field itself.
    pub(super) fn revision(&self, shape: &RecordShape) -> Option<(ColumnDef, Expr)> {
        let appended = self.window.is_some() && self.revises && !shape.fields.contains_key(REVISION);
        appended.then(|| (column(REVISION.into(), Type::Int), Expr::Revision))
    }

    /// Replaces the current record. Its aliases go out of scope.
    pub(super) fn replace(&mut self, node: NodeId, mut shape: RecordShape, event: Option<Arc<str>>) {
        if self.window.is_some() && self.revises && !shape.open {
            shape.fields.entry(REVISION.into()).or_insert(Type::Int);
        }
        let mut replaced = std::mem::take(&mut self.record.replaced);
        replaced.append(&mut self.record.names);
        replaced.extend(self.record.matched.iter().flat_map(|matched| matched.names()));
        let windowed = self.record.windowed;
        let revised = (self.corrects || self.revises) && self.record.revised;
        let matches = self.record.derives_from_match();
        self.record = StreamRecord { replaced, windowed, event, matches, revised, ..StreamRecord::new(node, shape) };
    }

    /// Checks an expression over the records.
    pub(super) fn check(&mut self, expr: &AstExpr) -> TypedExpr {
        self.expressions.check(expr, &mut RecordScope { graph: self.graph, record: &self.record })
    }

    /// Checks a condition over the records.
    pub(super) fn condition(&mut self, expr: &AstExpr) -> Expr {
        self.expressions.condition(expr, &mut RecordScope { graph: self.graph, record: &self.record }).expr
    }

    /// Binds the arguments of an operator that accepts positional arguments.
    pub(super) fn bind<'e>(&mut self, word: &Ident, names: &[&str], required: usize, args: &'e [Arg]) -> BoundArgs<'e> {
        let parameters = Parameters { names, positional: names.len(), required, given: 0 };
        self.expressions.bind(word, parameters, args)
    }

    /// Binds the arguments of an operator that accepts only named arguments.
    pub(super) fn bind_named<'e>(&mut self, word: &Ident, names: &[&str], args: &'e [Arg]) -> BoundArgs<'e> {
        self.expressions.bind(word, Parameters { names, positional: 0, required: 0, given: 0 }, args)
    }
}

/// Returns whether any operator is unknown, in which case missing operators must not be reported.
pub(super) fn has_unknown_operator(ops: &[AstOp]) -> bool {
    ops.iter().any(|op| matches!(op, AstOp::Call(name, _) if !is_known(&name.name)))
}

pub fn is_sequence_operator(name: &str) -> bool {
    SEQUENCE_OPERATORS.contains(&name)
}

/// Returns the names that can follow a dot in a stream, table or view.
pub fn operator_names() -> impl Iterator<Item = &'static str> {
    let table_operators = TABLE_OPERATORS.iter().map(|(name, _)| *name);
    OPERATORS.into_iter().chain(SEQUENCE_OPERATORS).chain(StepClause::WORDS).chain(table_operators)
}

fn is_known(name: &str) -> bool {
    OPERATORS.contains(&name) || SEQUENCE_OPERATORS.contains(&name)
}

/// Returns the implicit name of an item, which is its field name.
pub(super) fn implicit_name(value: &AstExpr) -> Option<Ident> {
    match &value.kind {
        ExprKind::Name(name) => Some(Ident { name: name.clone(), span: value.span }),
        ExprKind::Member(_, field) => Some(field.clone()),
        _ => None,
    }
}

/// Returns whether `name` is a stream or sequence operator.
pub(super) fn is_operator(name: &str) -> bool {
    OPERATORS.contains(&name) || SEQUENCE_OPERATORS.contains(&name)
}
