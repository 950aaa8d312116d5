//! Resolves bare names, in this order: locals and parameters, names in the scope, globals, and fields of an undeclared
//! event or of the record that `.process` passes to a function.

use super::{Expressions, Global};
use crate::ast::Ident;
use crate::check::name_log::{NameMeaning, PLACEHOLDER};
use crate::check::scope::{Resolution, Scope, TypedExpr};
use crate::diagnostic::Diagnostic;
use crate::field_name;
use crate::plan::Expr;
use crate::span::Span;
use crate::value::Value;
use std::sync::Arc;

/// The maximum number of names listed when none is similar to the unknown name.
const MAX_LISTED_NAMES: usize = 8;

impl Expressions<'_> {
    /// Resolves a bare name.
    pub(super) fn name(&mut self, name: &Ident, scope: &mut dyn Scope) -> Resolution {
        if *name.name == *PLACEHOLDER && self.problems.names.is_some() {
            return Resolution::Value(self.unknown_name(name, scope));
        }
        let (kind, found) = self.find_name(name, scope);
        self.log_name(name.span, kind, found)
    }

    /// Records a resolved name for an editor.
    pub(in crate::check) fn log_name(&mut self, span: Span, kind: NameMeaning, found: Resolution) -> Resolution {
        if let Some(names) = &mut self.problems.names {
            names.add(span, kind, &found);
        }
        found
    }

    fn find_name(&mut self, name: &Ident, scope: &mut dyn Scope) -> (NameMeaning, Resolution) {
        if let Some(local) = self.frame.find(&name.name) {
            let kind = NameMeaning::Local(local.span);
            let is_lambda = local.lambda.is_some();
            let value = TypedExpr { expr: Expr::Local(local.slot), ty: local.ty.clone() };
            return (kind, Resolution::Value(if is_lambda { self.function_as_value(name) } else { value }));
        }
        match scope.name(name, self) {
            Resolution::Unknown => {}
            found => return (NameMeaning::Field, found),
        }
        let global = match self.globals.get(&name.name) {
            Some(Global::Value(Value::Null, ty)) if let Some(range) = self.ranges.get(&name.name) => {
                Some(TypedExpr { expr: range.clone(), ty: ty.clone() })
            }
            Some(Global::Value(value, ty)) => Some(TypedExpr { expr: Expr::Const(value.clone()), ty: ty.clone() }),
            Some(Global::Lambda(..)) => Some(self.function_as_value(name)),
            Some(Global::Invalid) => Some(self.error_expr()),
            None => None,
        };
        if let Some(global) = global {
            self.constants_read += 1;
            return (NameMeaning::Global, Resolution::Value(global));
        }
        match scope.open_field(name, self) {
            Resolution::Unknown => {}
            found => return (NameMeaning::Field, found),
        }
        if self.declared.function(&name.name).is_some() {
            return (NameMeaning::Global, Resolution::Value(self.function_as_value(name)));
        }
        let value = self.frame.record_fields.get(&name.name).cloned().unwrap_or_else(|| self.unknown_name(name, scope));
        (NameMeaning::Field, Resolution::Value(value))
    }

    /// Reports a function that is used as a value (E0306).
    pub(super) fn function_as_value(&mut self, name: &Ident) -> TypedExpr {
        let problem = Diagnostic::new("E0306", name.span, format!("`{}` is a function, not a value", name.name));
        self.report(problem.help(format!("call it: `{}(…)`", name.name)));
        self.error_expr()
    }

    /// Reports E0206 if a record is in scope, and E0207 otherwise.
    fn unknown_name(&mut self, name: &Ident, scope: &mut dyn Scope) -> TypedExpr {
        let suggestion = self.did_you_mean(&name.name, || {
            let mut known: Vec<Arc<str>> = self.frame.names().collect();
            known.extend(scope.names());
            known.extend(self.declared.global_names());
            known
        });
        let problem = if scope.has_record() {
            let problem = Diagnostic::new("E0206", name.span, format!("unknown field {}", name.name));
            match suggestion.or_else(|| listed(&scope.names())) {
                Some(help) => problem.help(help),
                None => problem,
            }
        } else {
            let problem = Diagnostic::new("E0207", name.span, format!("unknown name {} (no record here)", name.name));
            let no_record = "only parameters, locals and globals are in scope here, and fields if .process calls the function; pass other values as arguments";
            problem.help(suggestion.unwrap_or_else(|| no_record.into()))
        };
        self.report(problem);
        self.error_expr()
    }
}

/// `known here: a, b, c`
fn listed(names: &[Arc<str>]) -> Option<String> {
    let names: Vec<_> = names.iter().filter(|name| !name.is_empty()).map(|name| field_name::written(name)).collect();
    let shown = &names[..names.len().min(MAX_LISTED_NAMES)];
    let more = if names.len() > MAX_LISTED_NAMES { ", …" } else { "" };
    (!shown.is_empty()).then(|| format!("known here: {}{more}", shown.join(", ")))
}
