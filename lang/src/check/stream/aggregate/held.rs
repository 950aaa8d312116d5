//! When a record ends the value that `time_avg`, `time_in` or `integral` holds.
//!
//! A record that lacks the fields says nothing, so the value holds. One that has them and gives no value ends it.

use crate::ast::Ident;
use crate::diagnostic::Diagnostic;
use crate::plan::{BinOp, Builtin, Expr, UnOp};
use crate::span::Span;
use crate::value::Value;
use std::cell::{Cell, RefCell};

/// See [`Scope::sent_null`](crate::check::scope::Scope::sent_null).
pub type SentNull<'s> = &'s mut dyn FnMut(u32) -> Option<Expr>;

/// Returns the condition under which a record without a value ends the one before.
pub fn ends(value: &Expr, filter: Option<&Expr>, sent_null: SentNull) -> Expr {
    let Some(filter) = filter else { return is_stated(value, sent_null) };
    let both = Expr::Array(vec![filter.clone(), value.clone()]);
    Expr::Or(not(filter.clone()).into(), is_stated(&both, sent_null).into())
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
    let found = RefCell::new(Vec::new());
    expr.map(&|part| {
        let mut found = found.borrow_mut();
        if is_field(part) && !found.contains(part) {
            found.push(part.clone());
        }
        is_field(part).then_some(Expr::Record)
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
