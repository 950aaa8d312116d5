//! Rewrites expressions to their plain spelling, so that equivalent ones reach the same fast paths and indexes.
//!
//! ```text
//! any(["a", "b"], w => contains(url, w))   ─►   contains(url, "a") or contains(url, "b")
//! ```
//! Invariant: the values stay the same. Stored operator ids are computed from the plan as it is written.

use crate::traits::operands;
use rarog_plan::plan::{Body, Builtin, Expr, Function};
use rarog_plan::value::Value;
use std::borrow::Cow;

const MAX_ALTERNATIVES: usize = 64;
/// The maximum number of subexpressions that replace one call.
const MAX_UNROLLED: usize = 2048;

pub fn normalized(expr: &Expr) -> Cow<'_, Expr> {
    let has_rewrites = parts(expr).any(|part| constant_loop(part).is_some());
    if has_rewrites { Cow::Owned(expr.map(&unrolled)) } else { Cow::Borrowed(expr) }
}

pub fn normalized_function(function: &Function) -> Function {
    function.map(&|expr| Some(normalized(expr).into_owned()))
}

fn parts(expr: &Expr) -> impl Iterator<Item = &Expr> {
    let mut open = vec![expr];
    std::iter::from_fn(move || open.pop().inspect(|part| operands(part, &mut open)))
}

/// Returns the elements, the parameter and the body of `any` or `all` over a short constant array.
fn constant_loop(expr: &Expr) -> Option<(&[Value], u32, &Expr)> {
    let Expr::Call(Builtin::AnyFn | Builtin::AllFn, args) = expr else { return None };
    let [Expr::Const(Value::Array(items)), Expr::Lambda(slots, body)] = &args[..] else { return None };
    let (&[slot], Body::Expr(body)) = (&slots[..], &**body) else { return None };
    (items.len() <= MAX_ALTERNATIVES).then_some((items, slot, body))
}

fn unrolled(expr: &Expr) -> Option<Expr> {
    let (items, slot, body) = constant_loop(expr)?;
    let body = normalized(body);
    let is_opaque = |part: &Expr| matches!(part, Expr::Lambda(..) | Expr::Apply(..) | Expr::Captured(..));
    if parts(&body).any(is_opaque) || items.len() * parts(&body).count() > MAX_UNROLLED {
        // Its parts need no second visit.
        return Some(expr.clone());
    }
    let is_any = matches!(expr, Expr::Call(Builtin::AnyFn, _));
    let connect = |a: Expr, b: Expr| if is_any { Expr::Or(a.into(), b.into()) } else { Expr::And(a.into(), b.into()) };
    let term = |item: &Value| body.map(&|part| (*part == Expr::Local(slot)).then(|| Expr::Const(item.clone())));
    let neutral = Expr::Const(Value::Bool(!is_any));
    match items {
        // The connective turns other types into null.
        [only] => Some(connect(term(only), neutral)),
        _ => Some(items.iter().map(term).reduce(connect).unwrap_or(neutral)),
    }
}
