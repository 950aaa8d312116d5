//! Refuses to read fields from the inputs of a merge that do not have them.

use super::chain::Chain;
use super::record::mentions::walk_while;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::diagnostic::Diagnostic;
use crate::plan::{AggregateFn, BinOp};

/// Returns the operands, from the right, of the operators at the top of an expression that give null for a null.
fn terms(expr: &AstExpr) -> Vec<&AstExpr> {
    let mut terms = Vec::new();
    walk_while(expr, &mut |part| {
        let is_strict = matches!(part.kind, ExprKind::Binary(op, ..) if !matches!(op, BinOp::Eq | BinOp::Ne));
        if !is_strict {
            terms.push(part);
        }
        is_strict
    });
    terms
}

/// Returns the direct subexpressions.
fn parts(expr: &AstExpr) -> Vec<&AstExpr> {
    let mut parts = Vec::new();
    walk_while(expr, &mut |part| {
        let is_root = std::ptr::eq(part, expr);
        if !is_root {
            parts.push(part);
        }
        is_root
    });
    parts
}

fn holds_values(function: &Ident) -> bool {
    AggregateFn::named(&function.name).is_some_and(|called| called.function.holds_values())
}

impl Chain<'_, '_> {
    /// E0803
    pub(super) fn refuse_partial_keys(&mut self, args: &[Arg]) {
        for arg in args {
            if let ExprKind::Name(field) = &arg.value.kind
                && let Some(input) = self.record.partial_fields.get(field)
                && self.graph.find_added(self.record.node, field).is_none()
            {
                let message = format!("{input} has no field {field}, so its records would meet no others");
                let help = format!(
                    "to use {input} for every key, look it up in a table; to keep it apart, write \
                     .partition_by({field}: {field} ?? \"\")"
                );
                self.expressions.report(Diagnostic::new("E0803", arg.value.span, message).help(help));
            }
        }
    }

    /// E0803
    pub(super) fn refuse_mixed_inputs(&mut self, args: &[Arg]) {
        if self.record.partial_names.is_empty() {
            return;
        }
        for arg in args {
            let mut open = vec![&arg.value];
            while let Some(expr) = open.pop() {
                let mut inputs = Vec::new();
                for term in terms(expr) {
                    match &term.kind {
                        ExprKind::Member(of, _) if let ExprKind::Name(name) = &of.kind => {
                            if self.graph.find_added(self.record.node, name).is_none() {
                                inputs.extend(self.record.partial_names.get_key_value(name));
                            }
                        }
                        // The fields of these functions hold.
                        ExprKind::Call(name, _) if holds_values(name) => {}
                        // A parameter can hide the name of an input.
                        ExprKind::Lambda(..) => {}
                        _ => open.extend(parts(term)),
                    }
                }
                if let Some(((last, branches), others)) = inputs.split_first()
                    && let Some((first, _)) = others.iter().find(|(_, of)| of.is_disjoint(branches))
                {
                    let message = format!("this is always null: a merged record is from {first} or {last}, not both");
                    let help = format!(
                        "aggregate each input, as in sum({first}.x) - sum({last}.x), or write ({first}.x ?? 0); to \
                         pair records, use a join"
                    );
                    self.expressions.report(Diagnostic::new("E0803", expr.span, message).help(help));
                }
            }
        }
    }
}
