//! Checks `.remember` with `prev`, trailing aggregates and `.ttl`, and inserts reordering before order-sensitive operators.

use super::aggregate::call::{BoundCall, arity, find};
use super::chain::{Chain, Lateness};
use super::graph::count;
use super::items::RecordItem;
use super::record::RecordScope;
use super::record::extension::AddedField;
use crate::ast::{Arg, AstExpr, AstOp, Ident};
use crate::check::expression::{Constant, Expressions, Parameters};
use crate::check::scope::{Object, Resolution, Scope, TypedExpr};
use crate::diagnostic::Diagnostic;
use crate::plan::{AggregateFn, ColumnSource, ColumnSources, Expr, Key, Op, Remember, Trailing, TrailingRange};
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
            trailing: Vec::new(),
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
        let RememberScope { previous, trailing, .. } = scope;
        let remember = Remember { key, items, previous, trailing, ttl: None, columns: ColumnSources::default() };
        self.extend(added, None, word.span);
        self.graph.nodes[self.record.node as usize].op = Op::Remember(remember);
        self.expiring.push(self.record.node);
        self.given.insert(word.name.clone());
        self.given.remove("ttl");
    }

    pub(super) fn ttl(&mut self, word: &Ident, args: &[Arg]) {
        let given = self.bind(word, &["d"], 1, args).args[0];
        let ttl = given.and_then(|arg| self.expressions.positive_duration("ttl", &arg.value));
        for node in self.expiring.drain(..) {
            match &mut self.graph.nodes[node as usize].op {
                Op::Remember(remember) => remember.ttl = ttl,
                Op::Alarm(alarm) => alarm.ttl = ttl,
                _ => {}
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
            AstOp::Call(word, args) if &*word.name == "watermark" => {
                super::source::from::argument(args, "out_of_order")
            }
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
    trailing: Vec<Trailing>,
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

    /// Checks a call with `over:` or its options. Returns `None` if it has none, or is not to an aggregate function.
    fn trailing(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Option<Resolution> {
        const OPTIONS: [&str; 3] = ["over", "current", "carry"];
        let is_option = |arg: &Arg| arg.name.as_ref().is_some_and(|name| OPTIONS.contains(&&*name.name));
        if !args.iter().any(is_option) {
            return None;
        }
        let (options, args): (Vec<Arg>, Vec<Arg>) = args.iter().cloned().partition(is_option);
        let called = find(&name.name, arity(&args))?;
        let error_count = expressions.error_count();
        let options =
            expressions.bind(name, Parameters { names: &OPTIONS, positional: 0, required: 0, given: 0 }, &options);
        let Some(over) = options.args[0] else {
            let given = if options.args[1].is_some() { "current" } else { "carry" };
            let problem = Diagnostic::new("E0303", name.span, format!("{} with {given}: needs over:", name.name));
            expressions.report(problem.help("add over: 1h or over: 10"));
            return Some(Resolution::Invalid);
        };
        let what = "a positive duration or integer";
        let over =
            expressions.expect_constant("over", &over.value, what, "for example `1h` or `10`", |value| match *value {
                Value::Duration(ns @ 1..) => Some(TrailingRange::Duration(ns)),
                Value::Int(n @ 1..) => Some(TrailingRange::Records(n.unsigned_abs())),
                _ => None,
            });
        let has_current = options.args[1].and_then(|arg| expressions.flag("current", &arg.value)).unwrap_or(true);
        let carries = carries(called.function, name, options.args[2], expressions);
        let checked =
            BoundCall::new(called, name, &args, expressions).and_then(|call| call.check(name, self, expressions));
        let Some((over, (call, result))) = over.zip(checked).filter(|_| expressions.error_count() == error_count)
        else {
            return Some(Resolution::Invalid);
        };
        if call.argument.as_ref().is_some_and(|argument| !argument.outer_locals().is_empty()) {
            let message =
                "a lambda parameter cannot be used inside an aggregate function, which reads only the records";
            let problem = Diagnostic::new("E0207", name.span, message);
            expressions.report(problem.help("aggregate first: sum(v, over: 1h) * k"));
            return Some(Resolution::Invalid);
        }
        let after_items = count(if self.is_in_prev { self.items.len() } else { self.types.len() });
        let position = self.add_trailing(Trailing { call, over, has_current, carries, after_items });
        Some(result.of(Expr::Of(Remember::TRAILING, count(position))))
    }

    fn add_trailing(&mut self, new: Trailing) -> usize {
        for (position, known) in self.trailing.iter_mut().enumerate() {
            if *known == (Trailing { after_items: known.after_items, ..new.clone() }) {
                known.after_items = known.after_items.min(new.after_items);
                return position;
            }
        }
        self.trailing.push(new);
        self.trailing.len() - 1
    }
}

/// Evaluates the `carry:` of a call with `over:`.
fn carries(function: AggregateFn, name: &Ident, given: Option<&Arg>, expressions: &mut Expressions) -> bool {
    match given {
        Some(arg) if function.holds_values() => expressions.flag("carry", &arg.value).unwrap_or(false),
        Some(arg) => {
            let problem = Diagnostic::new("E0304", arg.value.span, format!("{} has no parameter carry", name.name));
            expressions.report(problem.help("only the values of time_avg, time_in and integral hold over time"));
            false
        }
        None if function == AggregateFn::TimeAvg => !expressions.has_v5_rules(),
        None => function.holds_values(),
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
        let own = match &*name.name {
            _ if expressions.declared().function(&name.name).is_some() => None,
            "prev" => Some(self.prev(name, args, expressions)),
            _ => self.trailing(name, args, expressions),
        };
        own.or_else(|| self.records.call(name, args, span, expressions))
    }

    fn reads_member(&mut self, column: u32, member: &Arc<str>) {
        self.records.reads_member(column, member);
    }

    fn sent_null(&mut self, column: u32) -> Option<Expr> {
        self.records.sent_null(column)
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
