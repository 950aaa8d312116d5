//! When a record ends the value that `time_avg`, `time_in` or `integral` holds.
//!
//! A record that lacks the fields says nothing, so the value holds. One that has them and gives no value ends it. Of
//! several fields, each holds by itself.

use crate::ast::Ident;
use crate::diagnostic::Diagnostic;
use crate::plan::{BinOp, Builtin, Expr, UnOp};
use crate::span::Span;
use crate::value::Value;
use std::cell::{Cell, RefCell};

/// See [`Scope::sent_null`](crate::check::scope::Scope::sent_null).
pub type SentNull<'s> = &'s mut dyn FnMut(u32) -> Option<Expr>;

/// Returns the parts of the [argument](crate::plan::held_operands) that follow the value, without `gaps:`.
pub fn ends_and_operands(value: &Expr, filter: Option<&Expr>, sent_null: SentNull) -> Vec<Expr> {
    let both = Expr::Array(filter.into_iter().chain([value]).cloned().collect());
    let mut parts = vec![match filter {
        Some(filter) => Expr::Or(not(filter.clone()).into(), is_stated(&both, sent_null).into()),
        None => is_stated(value, sent_null),
    }];
    let operands = outermost(&both, is_operand);
    if operands.len() > 1 {
        for operand in operands {
            let flag = is_stated(&operand, sent_null);
            parts.extend([operand, flag]);
        }
    }
    parts
}

/// Returns whether an expression holds as a whole: it reads the record, or says what a missing field means.
fn is_operand(expr: &Expr) -> bool {
    use Expr::{Coalesce, Const, EventTime, EventType, If, IsNull, Record, Revision, WindowEnd, WindowStart};
    match expr {
        Record | EventTime | EventType | WindowStart | WindowEnd | Revision => true,
        Coalesce(..) | IsNull(_) => expr.outer_locals().is_empty(),
        If(_, then, otherwise) if [then, otherwise].iter().any(|branch| ***branch == Const(Value::Null)) => {
            expr.outer_locals().is_empty()
        }
        _ => is_field(expr),
    }
}

/// Returns a condition that is true if a record has all the fields of a value, or has one of them as null.
pub fn is_stated(value: &Expr, sent_null: SentNull) -> Expr {
    if let Expr::If(condition, then, otherwise) = value
        && selects_tag(condition, &[then, otherwise])
    {
        let [then, otherwise] = [then, otherwise].map(|branch| match **branch {
            Expr::Const(Value::Null) => Expr::Const(Value::Bool(false)),
            _ => is_stated(branch, sent_null),
        });
        return Expr::If(condition.clone(), then.into(), otherwise.into());
    }
    let fields = fields(value);
    let present = fields.iter().map(|field| not(Expr::IsNull(field.clone().into())));
    // Without a constant, so that it is not taken for `gaps:`.
    let has_all =
        present.reduce(|a, b| Expr::And(a.into(), b.into())).unwrap_or(not(Expr::IsNull(Expr::EventTime.into())));
    let nulls = fields.iter().filter_map(|field| is_sent_as_null(field, sent_null));
    nulls.fold(has_all, |a, b| Expr::Or(a.into(), b.into()))
}

fn not(condition: Expr) -> Expr {
    Expr::Unary(UnOp::Not, condition.into())
}

fn is_field(expr: &Expr) -> bool {
    let mut root = expr;
    while let Expr::Member(of, _) = root {
        root = of;
    }
    matches!(root, Expr::Column(_) | Expr::Of(..))
}

fn fields(expr: &Expr) -> Vec<Expr> {
    outermost(expr, is_field)
}

/// Returns the distinct parts that are wanted, without looking inside them.
fn outermost(expr: &Expr, is_wanted: fn(&Expr) -> bool) -> Vec<Expr> {
    let found = RefCell::new(Vec::new());
    expr.map(&|part| {
        if !is_wanted(part) {
            return None;
        }
        let mut found = found.borrow_mut();
        if !found.contains(part) {
            found.push(part.clone());
        }
        Some(Expr::Record)
    });
    found.into_inner()
}

fn is_sent_as_null(field: &Expr, sent_null: SentNull) -> Option<Expr> {
    match field {
        Expr::Column(column) => sent_null(*column),
        Expr::Member(of, name) => {
            let has_member = Expr::In(Expr::Const(Value::Str(name.clone())).into(), of.clone());
            let is_null = Expr::And(Expr::IsNull(field.clone().into()).into(), has_member.into());
            Some(is_sent_as_null(of, sent_null).into_iter().fold(is_null, |a, b| Expr::Or(a.into(), b.into())))
        }
        _ => None,
    }
}

/// Returns whether a condition compares a string with something other than the fields of these values.
pub fn selects_tag(condition: &Expr, values: &[&Expr]) -> bool {
    let own = Vec::from_iter(values.iter().flat_map(|value| fields(value)));
    let is_text = |expr: &Expr| match expr {
        Expr::Const(Value::Array(items)) => items.iter().any(|item| matches!(item, Value::Str(_))),
        _ => matches!(expr, Expr::Const(Value::Str(_))),
    };
    let is_other = |expr: &Expr| *expr == Expr::EventType || fields(expr).iter().any(|field| !own.contains(field));
    let found = Cell::new(false);
    condition.map(&|part| {
        let sides = match part {
            Expr::Binary(BinOp::Eq | BinOp::Ne, a, b) | Expr::In(a, b) => [&**a, b],
            Expr::Call(
                Builtin::StartsWith | Builtin::EndsWith | Builtin::Contains | Builtin::Like | Builtin::Matches,
                args,
            ) => [&args[0], &args[1]],
            _ => return None,
        };
        found.set(found.get() || sides.iter().any(|side| is_text(side)) && sides.iter().any(|side| is_other(side)));
        None
    });
    found.get()
}

/// E0821
pub fn undecided_gaps(filter: Span, function: &Ident) -> Diagnostic {
    let message =
        format!("this where: may select one tag of several, or end a state, so {} needs gaps:", function.name);
    let help = "write gaps: false if the other records are about something else and the value holds, or gaps: true if \
                they end it";
    Diagnostic::new("E0821", filter, message).help(help)
}
