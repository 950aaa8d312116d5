//! Checks calls. Names resolve in this order: `let`-bound lambdas, scope functions (aggregates, `prev`, …), user
//! functions, built-ins.

use super::arguments::Parameters;
use super::builtin::{self, ArgType, Signature};
use super::{Expressions, Global};
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::declared::FnType;
use crate::check::scope::{Resolution, Scope, TypedExpr};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::MessageProperty;
use crate::plan::{AggregateFn, BinOp, Builtin, Expr};
use crate::span::Span;
use crate::value::Type;
use indexmap::IndexMap;
use std::sync::Arc;

/// Functions from other dialects that are recognized but unsupported (E0902).
const UNSUPPORTED: [&str; 9] = ["now", "timestamp", "zip", "flatten", "format", "parse", "print", "hash", "random"];

/// Window functions in other systems.
const FOREIGN_WINDOW_FUNCTIONS: [&str; 6] = ["tumbling", "tumble", "sliding", "hopping", "hop", "session"];

/// Returns help text for other engines' functions that read earlier records, such as `lag`.
pub fn earlier_value_help(name: &str) -> Option<String> {
    let item = match name.to_ascii_lowercase().as_str() {
        "lag" | "prev" | "previous" => "before: prev(x)",
        "changed" | "had_changed" | "changed_col" => "is_new: prev(x) is null or x != prev(x)",
        "latest" => "known: x ?? prev(known)",
        _ => return None,
    };
    Some(format!("earlier records are read with prev inside .remember: .partition_by(key) .remember({item})"))
}

/// Returns the error for a call to an aggregate function with `over:`, if that is what it is.
pub fn misplaced_trailing(name: &Ident, args: &[Arg]) -> Option<Diagnostic> {
    let over = args.iter().filter_map(|arg| arg.name.as_ref()).find(|name| &*name.name == "over")?;
    AggregateFn::named(&name.name)?;
    let problem = Diagnostic::new("E0304", over.span, format!("{} takes over: only inside .remember", name.name));
    Some(problem.help(format!("write .partition_by(key) .remember(x: {}(…, over: …)) and use x after it", name.name)))
}

#[derive(Default)]
pub struct ProcessCall {
    pub function: u32,
    pub args: Vec<Expr>,
    /// The emitted fields whose types are known.
    pub fields: IndexMap<Arc<str>, Type>,
}

impl Expressions<'_> {
    /// Resolves `receiver.name(args)` if the scope defines the function.
    pub(super) fn scope_method(
        &mut self,
        receiver: &AstExpr,
        name: &Ident,
        args: &[Arg],
        span: Span,
        scope: &mut dyn Scope,
    ) -> Option<Resolution> {
        let with_lambda = args.iter().any(|arg| matches!(arg.value.kind, ExprKind::Lambda(..)));
        let is_plain = || builtin::find(&name.name).is_some_and(Signature::is_scalar_only) && !with_lambda;
        if self.is_bound_lambda(name) || is_plain() {
            // The scope cannot define this name, and cloning the receivers of a long chain is expensive.
            return None;
        }
        let mut all = Vec::with_capacity(args.len() + 1);
        all.push(Arg { name: None, value: receiver.clone() });
        all.extend_from_slice(args);
        scope.call(name, &all, span, self)
    }

    /// `name(args)`
    pub(super) fn call_by_name(&mut self, name: &Ident, args: &[Arg], span: Span, scope: &mut dyn Scope) -> Resolution {
        if !self.is_bound_lambda(name)
            && let Some(found) = scope.call(name, args, span, self)
        {
            return found;
        }
        self.call(name, None, args, scope)
    }

    fn is_bound_lambda(&self, name: &Ident) -> bool {
        self.frame.find(&name.name).is_some_and(|local| local.lambda.is_some())
    }

    /// Checks a call to a function that the scope does not define. `receiver` is the first argument of a method call.
    pub(super) fn call(
        &mut self,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> Resolution {
        let positional = args.iter().filter(|arg| arg.name.is_none()).count() + usize::from(receiver.is_some());
        let is_scalar_overload = matches!(&*name.name, "min" | "max") && positional > 1;
        Resolution::Value(if self.is_bound_lambda(name) {
            self.call_bound_lambda(name, receiver, args, scope)
        } else if self.is_user_function(&name.name) {
            self.call_user_function(name, receiver, args, scope)
        } else if matches!(self.globals.get(&name.name), Some(Global::Invalid)) {
            for arg in args {
                self.check_loosely(&arg.value, scope);
            }
            self.error_expr()
        } else if let Some(problem) = misplaced_trailing(name, args).filter(|_| !is_scalar_overload) {
            self.reject_call(problem, args, scope)
        } else if matches!(&*name.name, "event_time" | "event_type") {
            self.call_record_function(name, receiver, args, scope)
        } else if MessageProperty::is_function(&name.name) {
            self.reject_call(self.misplaced_property(name, args), args, scope)
        } else if let Some(signature) = builtin::find(&name.name) {
            let found = args.len() + usize::from(receiver.is_some());
            match signature.array_overload(found) {
                Some(function) => self.call_array_min_max(function, name, receiver, args, scope),
                None if signature.builtin == Builtin::AddTime => {
                    self.call_add_time(signature, name, receiver, args, scope)
                }
                None => self.call_builtin(signature, name, receiver, args, scope),
            }
        } else if UNSUPPORTED.contains(&&*name.name) {
            let problem = Diagnostic::new("E0902", name.span, format!("function {} is not supported yet", name.name));
            let problem = match &*name.name {
                "now" | "timestamp" => problem.help("use event_time(): results depend on event time only"),
                "format" => problem.help("use concat(…) or `+` with to_string(…)"),
                "parse" => problem.help("use to_int(…), to_float(…) or to_timestamp(…)"),
                "print" => problem.help("use the operator .print(…) of a stream"),
                _ => problem,
            };
            self.reject_call(problem, args, scope)
        } else if &*name.name == "distinct" || AggregateFn::named(&name.name).is_some() {
            self.reject_call(self.misplaced_aggregate(name), args, scope)
        } else {
            self.reject_call(self.unknown_function(name), args, scope)
        })
    }

    /// Returns whether `name` is callable outside `.aggregate`, or is a recognized but unsupported function.
    pub fn is_known_function(&self, name: &str) -> bool {
        self.is_user_function(name)
            || matches!(name, "event_time" | "event_type")
            || MessageProperty::is_function(name)
            || builtin::find(name).is_some()
            || UNSUPPORTED.contains(&name)
    }

    /// Builds the diagnostic for `topic()` or a similar call that has no unmodified input record.
    fn misplaced_property(&self, name: &Ident, args: &[Arg]) -> Diagnostic {
        let name = Ident { name: name.name.clone(), span: name.span };
        let is_header = &*name.name == "header";
        if is_header && !matches!(args, [Arg { name: None, value: AstExpr { kind: ExprKind::Str(_), .. } }]) {
            return Diagnostic::new("E0303", name.span, "header takes its name in quotes")
                .help("write header(\"trace-id\")");
        }
        if !is_header && !args.is_empty() {
            let message = format!("{} takes 0 arguments, found {}", name.name, args.len());
            return Diagnostic::new("E0303", name.span, message).help(format!("write {}()", name.name));
        }
        let problem = Diagnostic::new(
            "E0207",
            name.span,
            format!("{}() is only available on unmodified input records", name.name),
        );
        problem.help(match &*name.name {
            "topic" => "capture a topic level as a field: .from(C, topic: \"tele/{device}/SENSOR\")".into(),
            "header" => "keep it as a field: .select(trace: header(\"trace-id\"), …)".into(),
            name => format!("keep it as a field: .select({name}: {name}(), …)"),
        })
    }

    fn misplaced_aggregate(&self, name: &Ident) -> Diagnostic {
        let message = format!("aggregate {} outside of .aggregate", name.name);
        let problem = Diagnostic::new("E0511", name.span, message);
        problem.help(format!("write .aggregate(x: {}(…)) and use x after it; inside .remember, add over:", name.name))
    }

    /// Checks `min(xs)` or `max(xs)`. If the argument is not an array, the call is treated as a misplaced aggregate.
    fn call_array_min_max(
        &mut self,
        function: Builtin,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let array = match (receiver, args) {
            (Some(receiver), _) => receiver,
            (None, [Arg { name: None, value }]) => self.check(value, scope),
            (None, _) => return self.reject_call(self.misplaced_aggregate(name), args, scope),
        };
        if !ArgType::Array.accepts(&array.ty) {
            return self.reject_call(self.misplaced_aggregate(name), &[], scope);
        }
        let ty = builtin::element(array.ty);
        if !ArgType::Comparable.accepts(&ty) {
            self.wrong_argument(name, "the elements", ArgType::Comparable.name(), &ty);
        }
        self.folded(TypedExpr { expr: Expr::Call(function, vec![array.expr]), ty })
    }

    fn unknown_function(&self, name: &Ident) -> Diagnostic {
        let problem = Diagnostic::new("E0205", name.span, format!("unknown function {}", name.name));
        if FOREIGN_WINDOW_FUNCTIONS.contains(&name.name.to_ascii_lowercase().as_str()) {
            return problem.help("windows are .window(5m), .window(5m, sliding: 1m), .window(session: 30s)");
        }
        if let Some(help) = earlier_value_help(&name.name) {
            return problem.help(help);
        }
        let known = || builtin::names().map(Arc::from).chain(self.declared.function_names()).collect();
        match self.did_you_mean::<Arc<str>>(&name.name, known) {
            Some(help) => problem.help(help),
            None => problem.help(format!("declare it with `fn {}(…):`", name.name)),
        }
    }

    /// Reports `problem` and still checks the arguments, whose errors are independent of it.
    fn reject_call(&mut self, problem: Diagnostic, args: &[Arg], scope: &mut dyn Scope) -> TypedExpr {
        self.report(problem);
        for arg in args {
            self.check_loosely(&arg.value, scope);
        }
        self.error_expr()
    }

    /// Checks an argument of an invalid call. Lambdas are allowed.
    pub(super) fn check_loosely(&mut self, value: &AstExpr, scope: &mut dyn Scope) {
        match &value.kind {
            ExprKind::Lambda(params, body) => {
                self.lambda(params, body, &Type::Any, scope);
            }
            _ => {
                self.check(value, scope);
            }
        }
    }

    pub fn is_user_function(&self, name: &str) -> bool {
        self.declared.function(name).is_some() || matches!(self.globals.get(name), Some(Global::Lambda(..)))
    }

    /// Checks a call to a `fn` or a global lambda.
    fn call_user_function(
        &mut self,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        if !self.frame.emits && self.declared.function(&name.name).is_some_and(|function| function.emits) {
            let message = format!("{} emits and can only be used in .process", name.name);
            let problem = Diagnostic::new("E0308", name.span, message);
            self.report(problem.help(format!("write `.process({}(…))`", name.name)));
        }
        match self.user_call(name, receiver, args, scope, false) {
            Some((id, args, ty)) => {
                let (args, types): (Vec<Expr>, Vec<Type>) = args.into_iter().map(|arg| (arg.expr, arg.ty)).unzip();
                self.follow_call(&name.name, &types);
                TypedExpr { expr: Expr::CallFn(id, args), ty }
            }
            None => self.error_expr(),
        }
    }

    /// Returns the index and signature of a user function.
    fn signature_of(&self, name: &str) -> Option<(u32, Arc<FnType>)> {
        if let Some(function) = self.declared.function(name) {
            return Some((function.id, function.ty.clone()));
        }
        match self.globals.get(name) {
            Some(Global::Lambda(id, ty)) => Some((*id, ty.clone())),
            _ => None,
        }
    }

    /// Checks the call in `.process(f(args))`.
    pub fn process_call(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> Option<ProcessCall> {
        let (name, args) = match &expr.kind {
            ExprKind::Call(name, args) if self.is_user_function(&name.name) => (name, args),
            _ => {
                let error_count = self.error_count();
                self.check(expr, scope);
                if self.error_count() == error_count {
                    self.report_invalid_argument(
                        "process",
                        "a call of a function that emits",
                        "declare it with `fn`",
                        expr.span,
                    );
                }
                return None;
            }
        };
        let (function, args, _) = self.user_call(name, None, args, scope, true)?;
        let (args, types): (Vec<Expr>, Vec<Type>) = args.into_iter().map(|arg| (arg.expr, arg.ty)).unzip();
        let mut fields = self.emitted_fields(&name.name, &types);
        if !fields.is_empty() && self.has_v5_rules() {
            fields.clear();
        }
        Some(ProcessCall { function, args, fields })
    }

    /// Returns the function index, the arguments in parameter order and the return type. `in_process` is true if
    /// `.process` is the caller.
    pub(super) fn user_call(
        &mut self,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
        in_process: bool,
    ) -> Option<(u32, Vec<TypedExpr>, Type)> {
        let (id, function) = self.signature_of(&name.name)?;
        let params = &function.params;
        let names: Vec<&str> = params.iter().map(|(name, _)| &**name).collect();
        let all = names.len();
        let given = usize::from(receiver.is_some());
        let parameters = Parameters { names: &names, positional: all, required: all, given: given.min(all) };
        let bound = self.bind(name, parameters, args);
        for arg in &bound.unbound {
            self.check_loosely(&arg.value, scope);
        }
        let mut values = Vec::new();
        let checked = receiver.into_iter().map(Some).take(all).chain(vec![None; all.saturating_sub(given)]);
        for (((param, ty), arg), receiver) in params.iter().zip(&bound.args).zip(checked) {
            let value = match (receiver, arg) {
                (Some(receiver), _) => receiver,
                (None, Some(arg)) => {
                    let written = self.declared.function(&name.name).and_then(|of| of.ast.params.get(values.len()));
                    match (ty, written) {
                        (Type::Int, _) => self.quotients.need_integer(arg.value.span, "an int parameter"),
                        (Type::Any, Some(written)) => self.quotients.assign(written.name.span, arg.value.span),
                        _ => {}
                    }
                    self.check(&arg.value, scope)
                }
                (None, None) => continue,
            };
            if !types::converts(&value.ty, ty) {
                self.wrong_argument(name, param, &types::name(ty), &value.ty);
            }
            values.push(value);
        }
        if !bound.ok {
            return None;
        }
        values.extend(self.record_fields(name, id, scope, in_process)?);
        Some((id, values, function.ret.clone()))
    }

    /// Returns the record fields that the callee reads. Inside a function, they come from the caller's record.
    fn record_fields(
        &mut self,
        callee: &Ident,
        id: u32,
        scope: &mut dyn Scope,
        in_process: bool,
    ) -> Option<Vec<TypedExpr>> {
        let fields = self.declared.record_fields(id as usize);
        self.charge_inlining(callee, fields.iter().map(|field| field.name.len() as u64 + 1).sum())?;
        let mut values = Vec::with_capacity(fields.len());
        for Ident { name, span } in fields {
            values.push(match self.frame.record_fields.get(name) {
                Some(local) => local.clone(),
                None if in_process => self.check(&AstExpr { kind: ExprKind::Name(name.clone()), span: *span }, scope),
                None => {
                    let message = format!(
                        "{} reads the record field {name}, which is only available when .process calls it",
                        callee.name
                    );
                    let problem = Diagnostic::new("E0207", callee.span, message);
                    self.report(problem.help(format!("pass {name} as an argument")));
                    return None;
                }
            });
        }
        Some(values)
    }

    /// Reports an argument type mismatch (E0301).
    fn wrong_argument(&mut self, callee: &Ident, param: &str, expected: &str, found: &Type) {
        let message = format!("{} takes {expected} for {param}, found {}", callee.name, types::name(found));
        self.report(Diagnostic::new("E0301", callee.span, message));
    }

    /// `event_time()`, `event_type()`
    fn call_record_function(
        &mut self,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let found = args.len() + usize::from(receiver.is_some());
        if found > 0 {
            let message = format!("{} takes 0 arguments, found {found}", name.name);
            let problem = Diagnostic::new("E0303", name.span, message);
            return self.reject_call(problem.help("it takes an argument (an alias) only in a sequence"), args, scope);
        }
        if !scope.has_record() {
            let problem = Diagnostic::new("E0207", name.span, format!("unknown name {} (no record here)", name.name));
            self.report(problem.help(format!("pass it as an argument: `f({}())`", name.name)));
            return self.error_expr();
        }
        match &*name.name {
            "event_time" => TypedExpr { expr: Expr::EventTime, ty: Type::Time },
            _ => TypedExpr { expr: Expr::EventType, ty: Type::Str },
        }
    }

    /// Checks `add_time`, whose optional arguments can be named in any order.
    fn call_add_time(
        &mut self,
        signature: &'static Signature,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let names: Vec<&str> = signature.parameters().map(|(name, _)| name).collect();
        let given = usize::from(receiver.is_some());
        let bound = self.bind(name, Parameters { names: &names, positional: names.len(), required: 1, given }, args);
        if !bound.ok {
            return self.error_expr();
        }
        let defaults = [ExprKind::Null, ExprKind::Int(0), ExprKind::Int(0), ExprKind::Str("UTC".into())];
        let positional = |(arg, kind): (&Option<&Arg>, ExprKind)| Arg {
            name: None,
            value: arg.map_or(AstExpr { kind, span: name.span }, |arg| arg.value.clone()),
        };
        let args: Vec<Arg> = bound.args.iter().zip(defaults).skip(given).map(positional).collect();
        self.call_builtin(signature, name, receiver, &args, scope)
    }

    fn call_builtin(
        &mut self,
        signature: &'static Signature,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let found = args.len() + usize::from(receiver.is_some());
        let is_option = |index: usize, named: &str| {
            index + 1 == args.len() && signature.is_complete(found) && signature.option() == Some(named)
        };
        let names = args.iter().enumerate().filter_map(|(index, arg)| Some((index, &*arg.name.as_ref()?.name)));
        if let Some((_, named)) = names.into_iter().find(|(index, named)| !is_option(*index, named)) {
            let problem = Diagnostic::new("E0304", name.span, format!("{} takes positional arguments", name.name));
            let help = match signature.option() {
                Some(option) => {
                    format!("only the last argument may be named `{option}:` in {}", signature.usage(&name.name))
                }
                None => format!("leave out `{named}:`"),
            };
            return self.reject_call(problem.help(help), args, scope);
        }
        if let Some(number) = signature.arity_mismatch(found) {
            let message = format!("{} takes {number}, found {found}", name.name);
            let problem = Diagnostic::new("E0303", name.span, message).help(signature.usage(&name.name));
            return self.reject_call(problem, args, scope);
        }
        if signature.takes_lambda() {
            return self.call_with_lambda(signature, name, receiver, args, scope);
        }
        let error_count = self.error_count();
        let mut values: Vec<TypedExpr> = receiver.into_iter().collect();
        if let (Builtin::ToInt, [], [arg]) = (signature.builtin, &values[..], args)
            && let ExprKind::Binary(BinOp::Div, symbol, a, b) = &arg.value.kind
        {
            let quotient = self.integer_quotient(*symbol, a, b, scope);
            if self.omits_repair() && matches!(quotient.ty, Type::Int | Type::Any) {
                return quotient;
            }
            values.push(quotient);
        }
        for (arg, (_, ask)) in
            args.iter().zip(signature.parameters().skip(found - args.len())).take(found - values.len())
        {
            if matches!(ask, ArgType::Int | ArgType::IntOrStr | ArgType::StrOrInt | ArgType::Group) {
                self.quotients.need_integer(arg.value.span, "an int parameter");
            }
            values.push(self.check(&arg.value, scope));
        }
        for (value, (param, ask)) in values.iter().zip(signature.parameters()) {
            if !ask.accepts(&value.ty) {
                self.wrong_argument(name, param, ask.name(), &value.ty);
            }
        }
        if self.error_count() == error_count {
            let spans = std::iter::repeat_n(name.span, found - args.len()).chain(args.iter().map(|arg| arg.value.span));
            self.check_constant_arguments(signature.builtin, &values, &spans.collect::<Vec<_>>());
        }
        let arg_types: Vec<Type> = values.iter().map(|value| value.ty.clone()).collect();
        match signature.result(&arg_types) {
            Ok(ty) => {
                let ty = self.groups_type(signature.builtin, &values).unwrap_or(ty);
                let expr = Expr::Call(signature.builtin, values.into_iter().map(|value| value.expr).collect());
                self.folded(TypedExpr { expr, ty })
            }
            Err((param, expected, found)) => {
                if self.error_count() == error_count {
                    self.wrong_argument(name, param, &expected, &found);
                }
                self.error_expr()
            }
        }
    }
}
