//! Checks `.remember` with `prev` and `.ttl`, and inserts reordering before order-sensitive operators.

use super::chain::{Chain, Lateness};
use super::extension::AddedField;
use super::graph::count;
use super::items::RecordItem;
use super::record::RecordScope;
use crate::ast::{Arg, AstExpr, AstOp, Ident};
use crate::check::expression::{Constant, Expressions, Parameters};
use crate::check::scope::{Object, Resolution, Scope, TypedExpr};
use crate::diagnostic::Diagnostic;
use crate::plan::{ColumnSource, ColumnSources, Expr, Key, Op, Remember};
use crate::span::Span;
use crate::value::{Type, Value};
use std::collections::HashMap;
use std::sync::Arc;

impl Chain<'_, '_> {
    pub(super) fn remember(&mut self, word: &Ident, args: &[Arg]) {
        if args.is_empty() {
            let problem = Diagnostic::new("E0303", word.span, "remember takes at least 1 argument, found 0");
            self.expressions.report(problem.help("for example .remember(before: prev(value))"));
        }
        let key: Vec<Key> = self.state_keys().into_iter().map(|(key, _)| key).collect();
        self.reorder(word, &key);
        let named = self.named_items(args, |_| None);
        let mut scope = RememberScope {
            records: RecordScope { graph: self.graph, record: &self.record },
            items: named.iter().map(|item| item.name.name.clone()).zip(0..).collect(),
            types: Vec::new(),
            previous: Vec::new(),
            is_in_prev: false,
        };
        let mut items = Vec::new();
        let mut added = Vec::new();
        for (RecordItem { name, arg }, position) in named.into_iter().zip(0..) {
            let TypedExpr { expr, ty } = self.expressions.check(&arg.value, &mut scope);
            scope.types.push(ty.clone());
            items.push((name.name.clone(), expr));
            added.push(AddedField { name: name.name, ty, source: ColumnSource::Item(position), members: None });
        }
        let remember = Remember { key, items, previous: scope.previous, ttl: None, columns: ColumnSources::default() };
        self.extend(added, None, word.span);
        self.graph.nodes[self.record.node as usize].op = Op::Remember(remember);
        self.remembers.push(self.record.node);
        self.given.insert(word.name.clone());
        self.given.remove("ttl");
    }

    pub(super) fn ttl(&mut self, word: &Ident, args: &[Arg]) {
        let given = self.bind(word, &["d"], 1, args).args[0];
        let ttl = given.and_then(|arg| self.expressions.positive_duration("ttl", &arg.value));
        for node in self.remembers.drain(..) {
            if let Op::Remember(remember) = &mut self.graph.nodes[node as usize].op {
                remember.ttl = ttl;
            }
        }
    }

    /// Sorts the records by time if the stream has an `out_of_order`, unless an event-time operator already has.
    pub(super) fn reorder(&mut self, word: &Ident, key: &[Key]) {
        if self.late.is_some() || self.late_source.is_some() || !self.is_delayed() {
            return;
        }
        let record = self.record.clone();
        self.graph.need_late(record.node);
        self.push_passthrough(Op::Reorder { key: key.to_vec() }, word.span);
        self.late = Some(Lateness { operator: self.record.node, record });
    }

    /// Returns whether the stream has an `out_of_order`, possibly from a later `.watermark`.
    fn is_delayed(&mut self) -> bool {
        let clauses = self.ast.ops.iter().filter_map(|op| match op {
            AstOp::Call(word, args) if &*word.name == "watermark" => super::from::argument(args, "out_of_order"),
            _ => None,
        });
        let delays = clauses.map(|delay| self.expressions.constant(delay));
        self.inherits_delay | delays.into_iter().any(|delay| matches!(delay, Constant::Value(Value::Duration(1..), _)))
    }
}

struct RememberScope<'s> {
    records: RecordScope<'s>,
    items: HashMap<Arc<str>, u32>,
    /// The types of the items that are defined so far.
    types: Vec<Type>,
    previous: Vec<Expr>,
    is_in_prev: bool,
}

impl RememberScope<'_> {
    fn prev(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Resolution {
        let bound = expressions.bind(name, Parameters { names: &["x"], positional: 1, required: 1, given: 0 }, args);
        let Some(arg) = bound.args[0].filter(|_| bound.ok) else { return Resolution::Invalid };
        let was_in_prev = std::mem::replace(&mut self.is_in_prev, true);
        let TypedExpr { expr, ty } = expressions.check(&arg.value, self);
        self.is_in_prev = was_in_prev;
        if !expr.outer_locals().is_empty() {
            let message = "a lambda parameter cannot be used inside prev, which is evaluated with the previous record";
            expressions.report(Diagnostic::new("E0207", arg.value.span, message).help("apply it outside: prev(xs)[i]"));
            return Resolution::Invalid;
        }
        let position = self.previous.iter().position(|known| *known == expr).unwrap_or_else(|| {
            self.previous.push(expr);
            self.previous.len() - 1
        });
        Resolution::Value(TypedExpr { expr: Expr::Of(Remember::PREVIOUS, count(position)), ty })
    }
}

impl Scope for RememberScope<'_> {
    fn name(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        match self.items.get(&name.name).map(|item| (*item, self.types.get(*item as usize))) {
            Some((item, ty)) if ty.is_some() || self.is_in_prev => {
                let ty = ty.cloned().unwrap_or(Type::Any);
                Resolution::Value(TypedExpr { expr: Expr::Of(Remember::ITEMS, item), ty })
            }
            _ => self.records.name(name, expressions),
        }
    }

    fn open_field(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        let found = self.records.open_field(name, expressions);
        if found != Resolution::Unknown || !self.items.contains_key(&name.name) {
            return found;
        }
        let problem = Diagnostic::new("E0206", name.span, format!("{} is not defined yet", name.name));
        expressions.report(problem.help(format!("its value after the previous record is prev({})", name.name)));
        Resolution::Invalid
    }

    fn object(&mut self, object: Object, called: &AstExpr, expressions: &mut Expressions) -> TypedExpr {
        self.records.object(object, called, expressions)
    }

    fn member(&mut self, object: Object, name: &Ident, expressions: &mut Expressions) -> Resolution {
        self.records.member(object, name, expressions)
    }

    fn index(&mut self, object: Object, index: &AstExpr, expressions: &mut Expressions) -> Resolution {
        self.records.index(object, index, expressions)
    }

    fn call(&mut self, name: &Ident, args: &[Arg], span: Span, expressions: &mut Expressions) -> Option<Resolution> {
        if &*name.name == "prev" && expressions.declared().function(&name.name).is_none() {
            return Some(self.prev(name, args, expressions));
        }
        self.records.call(name, args, span, expressions)
    }

    fn reads_member(&mut self, column: u32, member: &Arc<str>) {
        self.records.reads_member(column, member);
    }

    fn has_record(&self) -> bool {
        true
    }

    fn names(&self) -> Vec<Arc<str>> {
        let mut items: Vec<_> = self.items.iter().map(|(name, item)| (item, name.clone())).collect();
        items.sort();
        self.records.names().into_iter().chain(items.into_iter().map(|(_, name)| name)).collect()
    }
}
