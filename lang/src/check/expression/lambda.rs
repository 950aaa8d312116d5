//! Lambdas: the last argument of `map filter any all`, or bound by `let` and called.

use super::builtin::{ArgType, Signature};
use super::frame::{BoundLambda, Local, Reassignment};
use super::{Expressions, Global};
use crate::ast::{Arg, AstExpr, ExprKind, Ident, LambdaBody};
use crate::check::scope::{EmptyScope, Scope, TypedExpr};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{Body, Builtin, Expr};
use crate::span::Span;
use crate::value::Type;
use std::collections::HashSet;
use std::rc::Rc;

/// The maximum source size that inlining may add to a program. A `let`-bound lambda is inlined at every call.
const MAX_INLINED_BYTES: u64 = 8 << 20;

/// A lowered lambda.
pub(in crate::check) struct Lambda {
    /// Slots of the parameters.
    pub(in crate::check) params: Vec<u32>,
    pub(in crate::check) body: Body,
    /// The return type.
    pub(in crate::check) ty: Type,
}

impl Expressions<'_> {
    /// Checks a higher-order call such as `map(array, x => e)`.
    pub(super) fn call_with_lambda(
        &mut self,
        signature: &'static Signature,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let (array, function) = match (receiver, args) {
            (Some(array), [function]) => (array, function),
            (None, [array, function]) => (self.check(&array.value, scope), function),
            _ => return self.error_expr(),
        };
        if !ArgType::Array.accepts(&array.ty) {
            let message = format!("{} takes an array for array, found {}", name.name, types::name(&array.ty));
            self.report(Diagnostic::new("E0301", name.span, message));
        }
        let element = match &array.ty {
            Type::Array(element) => (**element).clone(),
            _ => Type::Any,
        };
        let ExprKind::Lambda(params, body) = &function.value.kind else {
            self.not_a_lambda(name, &function.value, scope);
            return self.error_expr();
        };
        if params.len() != 1 {
            let message = format!("the function of {} takes 1 argument, found {}", name.name, params.len());
            self.report(Diagnostic::new("E0303", name.span, message).help(format!("{}(array, x => …)", name.name)));
        }
        let lambda = self.lambda(params, body, &element, scope);
        if matches!(signature.builtin, Builtin::FilterFn | Builtin::AnyFn | Builtin::AllFn) {
            self.check_predicate(&lambda, body, function.value.span);
        }
        let ty = match signature.builtin {
            Builtin::MapFn => Type::Array(Box::new(lambda.ty)),
            Builtin::FilterFn => array.ty,
            _ => Type::Bool,
        };
        let function = Expr::Lambda(lambda.params, Box::new(lambda.body));
        TypedExpr { expr: Expr::Call(signature.builtin, vec![array.expr, function]), ty }
    }

    /// Reports an argument that should be a lambda.
    fn not_a_lambda(&mut self, callee: &Ident, value: &AstExpr, scope: &mut dyn Scope) {
        if let ExprKind::Name(name) = &value.kind {
            let bound = self.frame.find(name).is_some_and(|local| local.lambda.is_some());
            let global = matches!(self.globals.get(name), Some(Global::Lambda(..)));
            if bound || global || self.declared.function(name).is_some() {
                let message = format!("`{name}` is a function, not a value");
                self.report(Diagnostic::new("E0306", value.span, message).help(format!("write `x => {name}(x)`")));
                return;
            }
        }
        let error_count = self.error_count();
        let found = self.check(value, scope);
        if self.error_count() == error_count {
            let message = format!("{} takes a function x => … for f, found {}", callee.name, types::name(&found.ty));
            self.report(Diagnostic::new("E0301", callee.span, message));
        }
    }

    /// Lowers a lambda; its first parameter has type `element`.
    pub(in crate::check) fn lambda(
        &mut self,
        params: &[Ident],
        body: &LambdaBody,
        element: &Type,
        scope: &mut dyn Scope,
    ) -> Lambda {
        self.report_duplicate_params(params.iter());
        let block = self.frame.enter();
        let mut slots = Vec::new();
        let mut seen = HashSet::new();
        for (index, param) in params.iter().enumerate() {
            let slot = self.frame.slot();
            slots.push(slot);
            let ty = if index == 0 { element.clone() } else { Type::Any };
            let name = param.name.clone();
            let declared = Type::Any;
            if seen.insert(&param.name) {
                self.frame.declare(Local {
                    name,
                    span: param.span,
                    slot,
                    ty,
                    declared,
                    reassignment: Reassignment::Forbidden,
                    lambda: None,
                });
            }
        }
        let (body, ty) = match body {
            LambdaBody::Expr(expr) => {
                let value = self.check(expr, scope);
                (Body::Expr(value.expr), value.ty)
            }
            LambdaBody::Block(statements) => {
                let loops = std::mem::take(&mut self.frame.loops);
                let result = self.frame.result.take();
                let body = self.block(statements, scope);
                (self.frame.loops, self.frame.result) = (loops, result);
                (Body::Block(body), Type::Any)
            }
        };
        self.frame.leave(block);
        Lambda { params: slots, body, ty }
    }

    /// Reports duplicate parameter names (E0217).
    pub(in crate::check) fn report_duplicate_params<'n>(&mut self, names: impl Iterator<Item = &'n Ident>) {
        let mut seen = HashSet::new();
        for name in names {
            if !seen.insert(&name.name) {
                let message = format!("parameter {} is given twice", name.name);
                self.report(Diagnostic::new("E0217", name.span, message));
            }
        }
    }

    /// `let f = x => e` in a function.
    pub(in crate::check) fn bind_lambda(
        &mut self,
        name: &Ident,
        value: &AstExpr,
        params: &[Ident],
        body: &LambdaBody,
        scope: &mut dyn Scope,
    ) {
        let before = self.inlined_bytes;
        let lambda = self.lambda(params, body, &Type::Any, scope);
        let inner = self.inlined_bytes - before;
        let bytes = inner + u64::from(value.span.end.saturating_sub(value.span.start));
        let bound = BoundLambda { params: lambda.params, body: lambda.body, ty: lambda.ty, bytes };
        let slot = self.frame.slot();
        self.frame.declare(Local {
            name: name.name.clone(),
            span: name.span,
            slot,
            ty: Type::Any,
            declared: Type::Any,
            reassignment: Reassignment::Forbidden,
            lambda: Some(Rc::new(bound)),
        });
    }

    /// Checks a call to a `let`-bound lambda.
    pub(super) fn call_bound_lambda(
        &mut self,
        name: &Ident,
        receiver: Option<TypedExpr>,
        args: &[Arg],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let Some(lambda) = self.frame.find(&name.name).and_then(|local| local.lambda.clone()) else {
            return self.error_expr();
        };
        let mut values: Vec<Expr> = receiver.into_iter().map(|receiver| receiver.expr).collect();
        for arg in args {
            values.push(self.check(&arg.value, scope).expr);
        }
        if let Some(named) = args.iter().find_map(|arg| arg.name.as_ref()) {
            let message = format!("{} takes positional arguments", name.name);
            self.report(Diagnostic::new("E0304", name.span, message).help(format!("leave out `{}:`", named.name)));
            return self.error_expr();
        }
        if values.len() != lambda.params.len() {
            let expected = lambda.params.len();
            let found = values.len();
            let noun = if expected == 1 { "argument" } else { "arguments" };
            let message = format!("{} takes {expected} {noun}, found {found}", name.name);
            self.report(Diagnostic::new("E0303", name.span, message));
            return self.error_expr();
        }
        if self.charge_inlining(name, lambda.bytes).is_none() {
            return self.error_expr();
        }
        let expr = Expr::Apply(lambda.params.clone(), Box::new(lambda.body.clone()), values);
        TypedExpr { expr, ty: lambda.ty.clone() }
    }

    /// Charges `bytes` to the inlining budget. Reports an error and returns `None` if the budget is exceeded.
    pub(super) fn charge_inlining(&mut self, callee: &Ident, bytes: u64) -> Option<()> {
        self.inlined_bytes = self.inlined_bytes.saturating_add(bytes);
        if self.inlined_bytes <= MAX_INLINED_BYTES {
            return Some(());
        }
        let message = format!("lambda calls are nested too deeply: {} is too large when inlined", callee.name);
        self.report(Diagnostic::new("E0108", callee.span, message).help("make it a `fn`"));
        None
    }

    /// Lowers `events => condition`, a predicate over a list of records.
    pub(in crate::check) fn condition_on_records(&mut self, params: &[Ident], body: &LambdaBody, span: Span) -> Expr {
        let outer = std::mem::take(&mut self.frame);
        let records = Type::Array(Box::new(types::open_map()));
        let lambda = self.lambda(params, body, &records, &mut EmptyScope);
        self.frame = outer;
        self.check_predicate(&lambda, body, span);
        Expr::Lambda(lambda.params, Box::new(lambda.body))
    }

    /// Reports E0302 if a predicate does not return a bool.
    fn check_predicate(&mut self, lambda: &Lambda, body: &LambdaBody, span: Span) {
        if lambda.ty == Type::Bool || types::is_unknown(&lambda.ty) {
            return;
        }
        let span = match body {
            LambdaBody::Expr(expr) => expr.span,
            LambdaBody::Block(_) => span,
        };
        let message = format!("the condition is {}, not bool", types::name(&lambda.ty));
        self.report(Diagnostic::new("E0302", span, message));
    }

    /// Reports a lambda that is used as a value (E0306).
    pub(super) fn misplaced_lambda(
        &mut self,
        span: Span,
        params: &[Ident],
        body: &LambdaBody,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let problem = Diagnostic::new("E0306", span, "a function is not a value here");
        self.report(problem.help("a lambda is the last argument of map, filter, any, all, or is bound by `let`"));
        self.lambda(params, body, &Type::Any, scope);
        self.error_expr()
    }
}
