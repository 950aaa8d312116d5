//! Joins: their inputs, conditions and window.

use super::Streams;
use super::chain::Chain;
use super::record::StreamRecord;
use super::record::conjuncts;
use super::record::match_scope::MatchScope;
use super::record::match_shape::{MatchKind, MatchPart, MatchShape};
use super::record::shape::RecordShape;
use super::source::{NamedSource, conditions, join_clocks};
use crate::ast::{Arg, AstExpr, AstOp, Ident, InputClause, JoinKind, StreamDecl, StreamSource};
use crate::check::expression::Constant;
use crate::diagnostic::Diagnostic;
use crate::plan::{Capture, ClockTerm, Expr, Join, Op, StreamId};
use crate::span::Span;
use crate::value::Value;
use std::collections::HashSet;
use std::sync::Arc;

/// The default join window.
const DEFAULT_WINDOW_NS: i64 = 60_000_000_000;

/// The maximum number of join inputs. A bare field name may resolve to every one of them.
const MAX_JOIN_INPUTS: usize = 128;

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Checks the inputs of a join and returns its output record and clock.
    pub(super) fn join(
        &mut self,
        ast: &StreamDecl,
        kind: JoinKind,
        word: Span,
        inputs: &[InputClause],
        stream: StreamId,
    ) -> (StreamRecord, Vec<ClockTerm>) {
        self.report_duplicate_aliases(inputs);
        self.report_duplicate_inputs(inputs);
        if kind != JoinKind::Inner && inputs.len() > 2 {
            let problem = Diagnostic::new("E0907", word, "outer joins of more than two inputs are not supported yet");
            self.expressions.report(problem.help("join two of them, then join the result with the third"));
        }
        if inputs.len() == 1 {
            let problem = Diagnostic::new("W0509", word, "join has one input: each of its records is a row by itself");
            self.expressions.report(problem.help("add a second input: join(A, B)"));
        }
        if inputs.len() > MAX_JOIN_INPUTS {
            let message = format!("a join of more than {MAX_JOIN_INPUTS} inputs is not supported yet");
            self.expressions.report(
                Diagnostic::new("E0900", word, message).help("join some of them, then join the result with the rest"),
            );
        }
        let inputs = &inputs[..inputs.len().min(MAX_JOIN_INPUTS)];
        self.check_join_clauses(ast, word, inputs);
        let event = ast.name.name.clone();
        let mut matched = MatchShape::new(self.graph.composite(), MatchKind::Join, event.clone());
        let mut clock = Vec::new();
        let mut by_type: Vec<Vec<Arc<str>>> = Vec::new();
        let mut join = Join {
            kind,
            names: Vec::new(),
            conditions: Vec::new(),
            equalities: Vec::new(),
            residual: None,
            window: DEFAULT_WINDOW_NS,
            items: Vec::new(),
            whole: false,
        };
        for (index, input) in (0..).zip(inputs) {
            let reading = self.resolve_source(&input.source, stream);
            self.reject_late(&reading, input.source.span);
            clock = join_clocks(clock, &reading.clock);
            let own = input.name.as_ref().or(input.alias.as_ref()).unwrap_or(&input.source);
            let given = input.name.iter().chain(&input.alias).map(|name| name.name.clone());
            let record = reading.record(given.clone());
            join.conditions.push(conditions(&mut self.expressions, &mut self.graph, &record, &input.conditions));
            join.names.push(own.name.clone());
            let mut names: Vec<Arc<str>> = given.collect();
            if names.is_empty() {
                names.push(input.source.name.clone());
            }
            by_type.push(reading.names.clone());
            let NamedSource { node, shape, .. } = reading;
            let prefix = own.name.clone();
            matched.push(MatchPart { names, prefix, node, slot: index, shape, repeats: false, visible: true });
        }
        // Explicit names take precedence. An input can also be named by its source or event type (even through
        // filters), if that name is unique.
        let sources: Vec<Vec<Arc<str>>> = inputs.iter().map(|input| vec![input.source.name.clone()]).collect();
        for all in [sources, by_type] {
            for (part, names) in all.iter().enumerate() {
                let is_unique = |name: &&Arc<str>| all.iter().filter(|names| names.contains(name)).count() == 1;
                for name in names.iter().filter(is_unique) {
                    matched.name(part, name.clone());
                }
            }
        }
        let nodes = matched.parts.iter().map(|part| part.node).collect();
        let matched = Arc::new(matched);
        let node = self.graph.add_composite(&matched, Op::Join(join), nodes, stream, word);
        let record = StreamRecord {
            event: Some(event),
            matched: Some(matched),
            ..StreamRecord::new(node, RecordShape::default())
        };
        (record, clock)
    }

    /// Reports a missing `.on` (E0507) or `.window` (W0502).
    fn check_join_clauses(&mut self, ast: &StreamDecl, word: Span, inputs: &[InputClause]) {
        let is = |op: &AstOp, name: &str| matches!(op, AstOp::Call(word, _) if &*word.name == name);
        if super::chain::has_unknown_operator(&ast.ops) {
            return;
        }
        if !ast.ops.iter().any(|op| is(op, "on")) && inputs.iter().all(|input| input.on.is_empty()) {
            let problem = Diagnostic::new("E0507", word, "join needs .on(condition)");
            self.expressions.report(problem.help("add a join condition: .on(A.id == B.id)"));
        }
        if !ast.ops.iter().any(|op| is(op, "window")) {
            let problem = Diagnostic::new("W0502", word, "join without window: records wait one minute for each other");
            self.expressions.report(problem.help("add .window(1m)"));
        }
    }
}

impl Streams<'_, '_> {
    /// Reports duplicate input names (E0213).
    pub(super) fn report_duplicate_inputs(&mut self, inputs: &[InputClause]) {
        let mut seen: HashSet<&Arc<str>> = HashSet::new();
        for name in inputs.iter().map(|input| input.name.as_ref().or(input.alias.as_ref()).unwrap_or(&input.source)) {
            if !seen.insert(&name.name) {
                let problem = Diagnostic::new("E0213", name.span, format!("{} is used twice", name.name));
                self.expressions.report(problem.help(format!("give one of them an alias: {} as x", name.name)));
            }
        }
    }
}

impl Chain<'_, '_> {
    /// Returns whether the current records are join rows.
    pub(super) fn is_join(&self) -> bool {
        self.record.matched.as_ref().is_some_and(|matched| matched.kind == MatchKind::Join)
    }

    /// Checks the `on` conditions inside the join's parentheses.
    pub(super) fn input_conditions(&mut self, inputs: &[InputClause]) {
        for (_, condition) in inputs.iter().flat_map(|input| &input.on) {
            self.join_condition(condition);
        }
    }

    /// `.on(c)`
    pub(super) fn on(&mut self, word: &Ident, args: &[Arg]) {
        if !self.is_join() {
            let (message, help) = match &self.ast.source {
                StreamSource::Join(..) => (
                    ".on belongs to a join, but an earlier operator has replaced the joined row",
                    "move .on before that operator",
                ),
                _ => (".on belongs to a join", "use .where(…) for a condition"),
            };
            self.expressions.report(Diagnostic::new("E0507", word.span, message).help(help));
            return;
        }
        let bound = self.bind(word, &["condition"], 1, args);
        if let Some(condition) = bound.args[0] {
            self.join_condition(&condition.value);
        }
    }

    /// Adds a join condition. Equalities between inputs become keys, and the rest is a residual predicate on each row.
    fn join_condition(&mut self, condition: &AstExpr) {
        let Some(matched) = self.record.matched.clone() else { return };
        self.expressions.quotients.need_integer_keys(condition);
        let mut scope = MatchScope::new(self.graph, &matched);
        let condition = self.expressions.condition(condition, &mut scope).expr;
        let mut conjuncts = Vec::new();
        conjuncts::split(condition, &mut conjuncts);
        let Some(join) = self.own_join() else { return };
        for conjunct in conjuncts {
            match conjuncts::equality(&conjunct)
                .and_then(|(left, right)| Some((single_input(left)?, single_input(right)?)))
            {
                Some((left, right)) if left.0 != right.0 => add_equality(&mut join.equalities, left, right),
                _ => join.residual = conjuncts::all(join.residual.take().into_iter().chain([conjunct])),
            }
        }
    }

    /// The join that the chain begins with.
    fn own_join(&mut self) -> Option<&mut Join> {
        let matched = self.record.matched.as_ref().filter(|matched| matched.kind == MatchKind::Join)?;
        match &mut self.graph.composite_node(matched.composite).op {
            Op::Join(join) => Some(join),
            _ => None,
        }
    }

    /// Checks the first `.window` after a join, which sets the join window.
    pub(super) fn join_window(&mut self, word: &Ident, args: &[Arg]) {
        self.joined = true;
        match args {
            [Arg { name: None, value }] if self.is_number(value) => {
                let message = "a join's window is a duration: records wait one minute for each other";
                let problem = Diagnostic::new("W0502", value.span, message);
                self.expressions.report(problem.help("write .window(1m)"));
            }
            [Arg { name: None, value }] => {
                if let Some(window) = self.expressions.positive_duration("window", value)
                    && let Some(join) = self.own_join()
                {
                    join.window = window;
                }
            }
            args => {
                for arg in args {
                    self.check(&arg.value);
                }
                let what = "one positive duration";
                let help = "the first .window sets the join window: .window(1m)";
                self.expressions.report_invalid_argument("window", what, help, word.span);
            }
        }
    }

    fn is_number(&mut self, value: &AstExpr) -> bool {
        matches!(self.expressions.constant(value), Constant::Value(Value::Int(_), _))
    }
}

/// If `value` reads exactly one input, returns that input and the value rewritten over its columns.
fn single_input(value: &Expr) -> Option<(u32, Expr)> {
    let reads = conjuncts::reads(value);
    let [input] = reads.parts[..] else { return None };
    let over_columns = |part: &Expr| match part {
        Expr::Of(_, column) => Some(Expr::Column(*column)),
        Expr::Captured(_, Capture::Time) => Some(Expr::EventTime),
        Expr::Captured(..) => Some(Expr::Record),
        _ => None,
    };
    (!reads.other && !reads.record).then(|| (input, value.map(&over_columns)))
}

/// Adds an equality. Transitive equalities such as `A.k == B.k and B.k == C.k` form one group.
fn add_equality(equalities: &mut Vec<Vec<(u32, Expr)>>, left: (u32, Expr), right: (u32, Expr)) {
    for (known, new) in [(&left, &right), (&right, &left)] {
        let group = equalities.iter_mut().find(|group| group.contains(known));
        if let Some(group) = group.filter(|group| group.iter().all(|(input, _)| *input != new.0)) {
            group.push(new.clone());
            return;
        }
    }
    equalities.push(vec![left, right]);
}
