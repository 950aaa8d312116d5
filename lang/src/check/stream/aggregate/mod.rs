//! The scope of `.aggregate` items. Record fields are visible inside aggregate functions. Only keys, window bounds and
//! constants are visible outside them.

pub(super) mod call;
pub(super) mod held;

use super::record::{RecordScope, StreamRecord, window_bound};
use crate::ast::{Arg, AstExpr, Ident};
use crate::check::expression::{Expressions, earlier_value_help, misplaced_trailing};
use crate::check::scope::{Object, Resolution, Scope, TypedExpr};
use crate::check::suggestion::did_you_mean;
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{AggregateCall, AggregateFn, AggregateName, Expr, Key};
use crate::span::Span;
use crate::value::Type;
use call::{BoundCall, arity, find, is_option};
use std::sync::Arc;

/// The scope of `.aggregate(items)`.
pub(super) struct AggregateScope<'s> {
    pub records: RecordScope<'s>,
    pub keys: &'s [(Key, Type)],
    pub calls: Vec<AggregateCall>,
    pub windowed: bool,
    /// Whether the input is the rows of a view.
    pub is_view: bool,
    /// Whether the argument of an aggregate function is being checked.
    in_argument: bool,
}

impl<'s> AggregateScope<'s> {
    pub fn new(
        graph: &'s mut super::graph::Graph,
        record: &'s StreamRecord,
        keys: &'s [(Key, Type)],
        windowed: bool,
    ) -> AggregateScope<'s> {
        AggregateScope {
            records: RecordScope { graph, record },
            keys,
            calls: Vec::new(),
            windowed,
            is_view: false,
            in_argument: false,
        }
    }

    fn key(&self, matches: impl Fn(&Key) -> bool) -> Option<TypedExpr> {
        let position = self.keys.iter().position(|(key, _)| matches(key))?;
        let expr = Expr::Key(u32::try_from(position).unwrap_or(u32::MAX));
        Some(TypedExpr { expr, ty: self.keys[position].1.clone() })
    }

    /// Resolves a field outside an aggregate function, where it must be a key.
    fn require_key(&mut self, found: Resolution, name: &Ident, expressions: &mut Expressions) -> Resolution {
        let Resolution::Value(field) = found else { return found };
        if let Some(key) = self.key(|key| key.value == field.expr) {
            return Resolution::Value(key);
        }
        let message = format!("{} is used outside an aggregate function", name.name);
        let (function, operator) = if self.is_view { ("min", "group_by") } else { ("last", "partition_by") };
        let help = format!("aggregate it: {function}({0}), max({0}), …; or make it a key: .{operator}({0})", name.name);
        expressions.report(Diagnostic::new("E0504", name.span, message).help(help));
        Resolution::Invalid
    }

    fn aggregate(
        &mut self,
        called: AggregateName,
        name: &Ident,
        args: &[Arg],
        expressions: &mut Expressions,
    ) -> Resolution {
        if let Some(problem) = misplaced_trailing(name, args) {
            expressions.report(problem);
            return Resolution::Invalid;
        }
        let named = args.iter().filter(|arg| !is_option(arg)).find_map(|arg| arg.name.as_ref());
        let takes_names = called.function.ranks() || matches!(called.function, AggregateFn::Integral(_));
        if let Some(named) = named
            && !takes_names
        {
            let problem = Diagnostic::new("E0304", name.span, format!("{} takes positional arguments", name.name));
            expressions.report(problem.help(format!("leave out `{}:`", named.name)));
            return Resolution::Invalid;
        }
        let Some(call) = BoundCall::new(called, name, args, expressions) else { return Resolution::Invalid };
        use AggregateFn::{Ema, First, Last};
        if self.is_view && (matches!(called.function, First | Last | Ema(_)) || called.function.holds_values()) {
            let problem =
                Diagnostic::new("E0704", name.span, format!("{} needs an order, and rows have none", name.name));
            expressions.report(problem.help("use min, max or avg"));
            return Resolution::Invalid;
        }
        if called.function.properties().needs_window && !self.windowed && !self.is_view {
            let problem = Diagnostic::new("E0505", name.span, format!("{} needs a window", name.name));
            expressions.report(problem.help("it keeps every value; put .window(…) before .aggregate"));
            return Resolution::Invalid;
        }
        self.in_argument = true;
        let checked = call.check(name, self, expressions);
        self.in_argument = false;
        let Some((mut call, result)) = checked else { return Resolution::Invalid };
        // Records are aggregated on arrival, before the lambda is called.
        if call.argument.as_ref().is_some_and(|argument| !argument.outer_locals().is_empty()) {
            let message =
                "a lambda parameter cannot be used inside an aggregate function, which reads only the records";
            let problem = Diagnostic::new("E0207", args[0].value.span, message);
            expressions.report(problem.help("aggregate first: sum(v) * k"));
            return Resolution::Invalid;
        }
        // A sketch does not support retractions, and the view stores all rows anyway.
        if self.is_view && call.function == AggregateFn::ApproxCountDistinct {
            call.function = AggregateFn::CountDistinct;
        }
        let position = self.calls.iter().position(|known| *known == call).unwrap_or_else(|| {
            self.calls.push(call);
            self.calls.len() - 1
        });
        result.of(Expr::Aggregate(u32::try_from(position).unwrap_or(u32::MAX)))
    }

    /// Reports a nested aggregate (E0509), unless the call is to the array function of the same name.
    fn nested(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Option<Resolution> {
        if matches!(&*name.name, "sum" | "avg" | "first" | "last")
            && let [arg] = args
        {
            let error_count = expressions.error_count();
            let argument = expressions.check(&arg.value, self);
            if expressions.error_count() != error_count {
                return Some(Resolution::Invalid);
            }
            if matches!(argument.ty, Type::Array(_)) {
                return None;
            }
        }
        let problem = Diagnostic::new("E0509", name.span, format!("aggregate {} inside an aggregate", name.name));
        expressions.report(problem.help("aggregate in one stream, and aggregate its results in a second one"));
        Some(Resolution::Invalid)
    }
}

impl Scope for AggregateScope<'_> {
    fn name(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        if self.in_argument {
            return self.records.name(name, expressions);
        }
        if let Some(key) = self.key(|key| key.name == name.name) {
            return Resolution::Value(key);
        }
        if let Some(bound) = window_bound(&name.name).filter(|_| self.windowed) {
            return Resolution::Value(bound);
        }
        if &*name.name == "_partition" && !self.is_view {
            return Resolution::Value(TypedExpr { expr: Expr::Partition, ty: Type::Str });
        }
        let found = self.records.name(name, expressions);
        self.require_key(found, name, expressions)
    }

    fn open_field(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        let found = self.records.open_field(name, expressions);
        if self.in_argument { found } else { self.require_key(found, name, expressions) }
    }

    fn object(&mut self, object: Object, called: &AstExpr, expressions: &mut Expressions) -> TypedExpr {
        if self.in_argument {
            return self.records.object(object, called, expressions);
        }
        let name = self.records.name_of(object);
        let message = format!("{name} is used outside an aggregate function");
        expressions
            .report(Diagnostic::new("E0504", called.span, message).help(format!("select a record: last({name})")));
        expressions.error_expr()
    }

    fn member(&mut self, object: Object, name: &Ident, expressions: &mut Expressions) -> Resolution {
        let found = self.records.member(object, name, expressions);
        if self.in_argument { found } else { self.require_key(found, name, expressions) }
    }

    fn index(&mut self, object: Object, index: &AstExpr, expressions: &mut Expressions) -> Resolution {
        if self.in_argument { self.records.index(object, index, expressions) } else { Resolution::Unknown }
    }

    fn call(&mut self, name: &Ident, args: &[Arg], span: Span, expressions: &mut Expressions) -> Option<Resolution> {
        if expressions.declared().function(&name.name).is_some() {
            return None;
        }
        if let Some(called) = find(&name.name, arity(args)) {
            return if self.in_argument {
                self.nested(name, args, expressions)
            } else {
                Some(self.aggregate(called, name, args, expressions))
            };
        }
        if self.in_argument {
            return self.records.call(name, args, span, expressions);
        }
        if expressions.is_known_function(&name.name) || earlier_value_help(&name.name).is_some() {
            return None;
        }
        let problem = Diagnostic::new("E0503", name.span, format!("unknown aggregate function {}", name.name));
        let names: Vec<&str> = AggregateFn::names().map(|known| known.name).collect();
        let all = || format!("there are {}", names.join(", "));
        expressions.report(problem.help(did_you_mean(&name.name, names.iter().copied()).unwrap_or_else(all)));
        Some(Resolution::Invalid)
    }

    fn sent_null(&mut self, column: u32) -> Option<Expr> {
        self.records.sent_null(column)
    }

    fn has_record(&self) -> bool {
        true
    }

    fn names(&self) -> Vec<Arc<str>> {
        let keys = self.keys.iter().map(|(key, _)| key.name.clone());
        if self.in_argument { self.records.names() } else { keys.collect() }
    }
}

/// Returns the static type of a key, or `Any` if unknown. The output key is the first record's value.
pub(super) fn key_type(ty: &Type) -> Type {
    if types::is_unknown(ty) { Type::Any } else { ty.clone() }
}
