//! Checks `.lookup`: extracts the key from its condition, and decides how long records wait for the table.

use super::KnownTable;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::Parameters;
use crate::check::stream::chain::Chain;
use crate::check::stream::graph::Graph;
use crate::check::stream::record::conjuncts;
use crate::check::stream::record::extension::{AddedField, ExtensionId, OtherFields};
use crate::check::stream::table;
use crate::diagnostic::Diagnostic;
use crate::plan::{ColumnSource, ColumnSources, Expr, KeyClock, Lookup, LookupWait, NodeId, Op, Stream};
use crate::span::Span;
use crate::value::Value;
use std::collections::HashMap;
use std::sync::Arc;

impl Chain<'_, '_> {
    pub fn lookup(&mut self, word: &Ident, args: &[Arg]) {
        let [Arg { name: Some(alias), value: AstExpr { kind: ExprKind::Name(name), span } }, args @ ..] = args else {
            unreachable!("the parser gives the table first")
        };
        let Some(table) = table::find(self.tables, &Ident { name: name.clone(), span: *span }, self.expressions) else {
            return self.invalidate_shape();
        };
        if self.is_taken(&alias.name) {
            let problem = Diagnostic::new("E0213", alias.span, format!("{} is used twice", alias.name));
            self.expressions.report(problem.help(format!("give the row an alias: {name} as x")));
            return self.invalidate_shape();
        }
        let bound = self.expressions.bind(
            word,
            Parameters { names: &["on", "outer", "all"], positional: 1, required: 0, given: 0 },
            args,
        );
        let flag = |value: &Value| if let Value::Bool(flag) = value { Some(*flag) } else { None };
        let [outer, all] = [("outer", 1), ("all", 2)].map(|(name, index)| {
            let given = bound.args[index].map(|arg| &arg.value);
            given.and_then(|of| self.expressions.expect_constant(name, of, "true or false", "without quotes", flag))
                == Some(true)
        });
        let extension =
            self.extend(vec![AddedField::row(&alias.name, 0, name, &table.shape)], Some(table.node), word.span);
        let mut rest = Vec::new();
        let error_count = self.expressions.error_count();
        if let Some(on) = &bound.args[0] {
            self.expressions.quotients.need_integer_keys(&on.value);
            conjuncts::split(self.condition(&on.value), &mut rest);
        }
        let whole = rest.clone();
        let mut key: Option<Vec<Expr>> =
            table.key.iter().map(|(part, _)| self.graph.take_key(extension, part, &mut rest)).collect();
        let mut search = None;
        if key.is_none() && all {
            let (fields, values) = whole.iter().filter_map(|of| self.graph.equated_field(extension, of)).unzip();
            (search, key, rest) = (Some(fields), Some(values), whole);
        }
        if key.is_none() && bound.ok && self.expressions.error_count() == error_count {
            let span = bound.args[0].map_or(word.span, |on| on.value.span);
            self.expressions.report(missing_key(&table, name, &alias.name, span));
        }
        // Allow for the table's out-of-order tolerance.
        let delay = table.clock.iter().map(|term| term.delay).max().unwrap_or_default();
        for term in &mut self.clock {
            term.delay = term.delay.max(delay);
            term.is_explicit |= delay > 0;
        }
        self.graph.nodes[self.record.node as usize].op = Op::Lookup(Lookup {
            key: key.unwrap_or_default(),
            residual: conjuncts::all(rest),
            search,
            outer,
            wait: LookupWait::Load,
            columns: ColumnSources::default(),
        });
    }

    /// Returns whether `name` is already a field or alias of the current record.
    fn is_taken(&self, name: &Arc<str>) -> bool {
        let is_part = self.record.matched.as_ref().is_some_and(|matched| matched.find(name).is_some());
        is_part || self.record.names.contains(name) || self.record.shape.fields.contains_key(name)
    }

    /// Adds a node that extends records with these fields, and carries over the keys that are still needed.
    pub fn extend(&mut self, added: Vec<AddedField>, table: Option<NodeId>, span: Span) -> ExtensionId {
        self.record.shape.fields.extend(added.iter().map(|field| (field.name.clone(), field.ty.clone())));
        let inputs = std::iter::once(self.record.node).chain(table).collect();
        let (node, extension) = self.graph.extend(inputs, added, OtherFields::Of(self.record.node), self.stream, span);
        self.record.node = node;
        self.each_needed_key(|graph, key, _| {
            let columns = key.value.columns().into_iter();
            let carried: HashMap<u32, u32> = columns.map(|column| (column, graph.carry(extension, column))).collect();
            key.value = key
                .value
                .map(&|part| if let Expr::Column(column) = part { Some(Expr::Column(carried[column])) } else { None });
        });
        extension
    }
}

impl Graph {
    /// Removes the conjunct that equates a key part with a record value. Returns that value, rewritten over the
    /// lookup's input.
    fn take_key(&self, extension: ExtensionId, part: &Arc<str>, conjuncts: &mut Vec<Expr>) -> Option<Expr> {
        let (position, value) = conjuncts.iter().enumerate().find_map(|(position, conjunct)| {
            self.equated_field(extension, conjunct)
                .filter(|(field, _)| field == part)
                .map(|(_, value)| (position, value))
        })?;
        conjuncts.remove(position);
        Some(value)
    }

    /// Returns the field of the row that a conjunct equates with a value of the record, and that value.
    fn equated_field(&self, extension: ExtensionId, conjunct: &Expr) -> Option<(Arc<str>, Expr)> {
        let source =
            |expr: &Expr| if let Expr::Column(column) = expr { Some(self.source_of(extension, *column)) } else { None };
        let before = |expr: &Expr| {
            if let ColumnSource::Input(column) = source(expr)? { Some(Expr::Column(*column)) } else { None }
        };
        let value = |row_side: &Expr, other: &Expr| {
            let reads_only_record = other.columns().into_iter().all(|column| before(&Expr::Column(column)).is_some());
            let ColumnSource::Field(0, field) = source(row_side)? else { return None };
            reads_only_record.then(|| (field.clone(), other.map(&before)))
        };
        let (left, right) = conjuncts::equality(conjunct)?;
        value(left, right).or_else(|| value(right, left))
    }
}

/// Builds the diagnostic for an incomplete lookup key (E0703).
fn missing_key(table: &KnownTable, name: &str, alias: &str, span: Span) -> Diagnostic {
    let parts: Vec<&str> = table.key.iter().map(|(part, _)| &**part).collect();
    let problem =
        Diagnostic::new("E0703", span, format!("on: must specify the key of {name}, which is {}", parts.join(", ")));
    if let Some(part) = parts.iter().find(|part| !table.shape.fields.contains_key(**part)) {
        return problem.help(format!("keep {part} in the .select of {name}"));
    }
    let equalities: Vec<String> = parts.iter().map(|part| format!("… == {alias}.{part}")).collect();
    problem.help(format!(
        "write on: {}; to get every row that satisfies another condition, add all: true",
        equalities.join(" and ")
    ))
}

/// Sets each lookup's wait mode. Call once the watermarks of all streams are known.
pub fn set_waits(graph: &mut Graph, streams: &[Stream], key_clocks: &[KeyClock]) {
    let mut leads_to_key_clock = vec![false; graph.nodes.len()];
    for of in key_clocks.iter().flat_map(|clock| &clock.operators) {
        leads_to_key_clock[of.node as usize] = true;
    }
    for (id, node) in graph.nodes.iter_mut().enumerate().rev() {
        if leads_to_key_clock[id] && !matches!(node.op, Op::Table(_)) {
            for input in &node.inputs {
                leads_to_key_clock[*input as usize] = true;
            }
        }
        let Op::Lookup(lookup) = &mut node.op else { continue };
        if leads_to_key_clock[id] {
            lookup.wait = LookupWait::Nothing;
        } else if streams[node.stream as usize].clock.iter().any(|term| term.delay > 0) {
            lookup.wait = LookupWait::Watermark;
        }
    }
}
