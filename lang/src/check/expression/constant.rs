//! Constant arguments such as sizes, durations, limits and topic names, built from literals, globals and arithmetic.

use super::Expressions;
use crate::ast::AstExpr;
use crate::check::scope::EmptyScope;
use crate::diagnostic::Diagnostic;
use crate::plan::Expr;
use crate::span::Span;
use crate::time_zone;
use crate::value::{Type, Value};
use std::sync::Arc;

/// The result of evaluating an expression that must be constant.
#[derive(Clone, Debug, PartialEq)]
pub enum Constant {
    /// A value and its static type.
    Value(Value, Type),
    /// Valid, but only known at run time.
    Other,
    /// An error was reported.
    Invalid,
}

impl Expressions<'_> {
    /// Evaluates a constant expression.
    pub fn constant(&mut self, expr: &AstExpr) -> Constant {
        let error_count = self.error_count();
        let typed = self.check(expr, &mut EmptyScope);
        if self.error_count() != error_count {
            return Constant::Invalid;
        }
        match typed.expr {
            Expr::Const(value) => Constant::Value(value, typed.ty),
            _ => Constant::Other,
        }
    }

    /// Evaluates a positive duration, in ns. `name` is the operator or parameter.
    pub fn positive_duration(&mut self, name: &str, expr: &AstExpr) -> Option<i64> {
        self.expect_constant(name, expr, "a positive duration", "for example `10s` or `5m`", |value| match value {
            Value::Duration(ns) if *ns > 0 => Some(*ns),
            _ => None,
        })
    }

    /// Evaluates a non-negative duration, in ns (`out_of_order`, `idle`, `allowed_lateness`).
    pub fn duration_or_zero(&mut self, name: &str, expr: &AstExpr) -> Option<i64> {
        self.expect_constant(name, expr, "a positive duration or 0", "for example `10s` or `0s`", |value| match value {
            Value::Duration(ns) if *ns >= 0 => Some(*ns),
            Value::Int(0) => Some(0),
            _ => None,
        })
    }

    pub fn positive_integer(&mut self, name: &str, expr: &AstExpr) -> Option<u64> {
        self.expect_constant(name, expr, "a positive integer", "for example `10`", |value| match value {
            Value::Int(int) if *int > 0 => u64::try_from(*int).ok(),
            _ => None,
        })
    }

    /// Evaluates a constant string.
    pub fn text(&mut self, name: &str, expr: &AstExpr) -> Option<Arc<str>> {
        self.expect_constant(name, expr, "a string", "write it in quotes", |value| match value {
            Value::Str(text) => Some(text.clone()),
            _ => None,
        })
    }

    pub fn flag(&mut self, name: &str, expr: &AstExpr) -> Option<bool> {
        self.expect_constant(name, expr, "true or false", "without quotes", |value| match value {
            Value::Bool(flag) => Some(*flag),
            _ => None,
        })
    }

    /// Returns the canonical zone name, or an offset unchanged. Reports `code` if the zone is unknown.
    pub fn time_zone(&mut self, code: &'static str, name: Arc<str>, span: Span) -> Option<Arc<str>> {
        if let Some(zone) = time_zone::find(&name) {
            return Some(zone.iana_name().map_or(name, Arc::from));
        }
        let is_offset = name.contains(['+', '-']) && name.contains(|ch: char| ch.is_ascii_digit());
        let help = if is_offset {
            Some("an offset from UTC is written \"+02:00\"".into())
        } else if let Some(named) = time_zone::for_city(&name) {
            Some(format!("did you mean `{named}`?"))
        } else {
            self.did_you_mean(&name, time_zone::names)
        };
        let form = || "an IANA time zone name, for example \"Europe/Berlin\", or an offset such as \"+02:00\"".into();
        let problem = Diagnostic::new(code, span, format!("there is no time zone {name:?}"));
        self.report(problem.help(help.unwrap_or_else(form)));
        None
    }

    /// Reports E0305 for a missing or invalid value. `span` is that of the value, or of the operator name if the value
    /// is missing.
    pub fn report_invalid_argument(&mut self, name: &str, what: &str, help: &str, span: Span) {
        self.report(Diagnostic::new("E0305", span, format!("{name} takes {what}")).help(help));
    }

    /// Evaluates a constant and converts it with `accept`. Reports E0305 on failure, unless another error was already
    /// reported.
    pub fn expect_constant<T>(
        &mut self,
        name: &str,
        expr: &AstExpr,
        what: &str,
        help: &str,
        accept: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let accepted = match self.constant(expr) {
            Constant::Invalid => return None,
            Constant::Value(value, _) => accept(&value),
            Constant::Other => None,
        };
        if accepted.is_none() {
            self.quotients.need_integer(expr.span, "a count");
            self.report_invalid_argument(name, what, help, expr.span);
        }
        accepted
    }
}
