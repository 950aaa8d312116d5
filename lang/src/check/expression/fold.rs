//! Constant folding, using the same evaluator as at run time.
//!
//! Large values are not folded, so that a short program cannot produce a huge plan.

use super::Expressions;
use crate::check::scope::TypedExpr;
use crate::eval::access::{RANGE_LEN, range_len};
use crate::eval::interpreter::{EmptyRecord, Evaluator};
use crate::plan::Expr;
use crate::value::{Value, range};

/// The maximum size of a folded constant, counting elements and string bytes.
const MAX_FOLDED_SIZE: usize = 16 << 10;

impl Expressions<'_> {
    /// Folds `typed` to a constant if all its operands are constants.
    pub(super) fn folded(&mut self, typed: TypedExpr) -> TypedExpr {
        let tests_range = matches!(&typed.expr, Expr::In(value, range)
            if matches!((&**value, &**range), (Expr::Const(_), Expr::Range(..))) && is_foldable(range));
        let can_fold = is_foldable(&typed.expr) || tests_range && !self.has_v5_rules();
        if !can_fold || is_long_range(&typed.expr) {
            return typed;
        }
        let mut evaluator = Evaluator::new([]).with_steps(self.folding_steps);
        let (value, steps) = evaluator.eval_counted(&typed.expr, &EmptyRecord);
        // One value beyond a limit does not end all folding.
        self.folding_steps = if evaluator.limit_hit() { self.folding_steps / 2 } else { steps };
        // A literal is no larger than its elements, which the plan would have otherwise.
        let is_literal = matches!(typed.expr, Expr::Array(_) | Expr::Map(_));
        // A range without elements is still valid after `in`.
        let is_range = matches!(typed.expr, Expr::Range(..)) && value == Value::Null;
        let is_constant = !is_range
            && (!evaluator.limit_hit() || self.has_v5_rules())
            && (is_within(&value, MAX_FOLDED_SIZE) || is_literal && !self.has_v5_rules());
        if is_constant { TypedExpr { expr: Expr::Const(value), ty: typed.ty } } else { typed }
    }

    /// Evaluates a constant. The result is null if calls nest too deeply, and `None` if the program's step budget is
    /// exhausted.
    pub(in crate::check) fn evaluate(&mut self, expr: &Expr) -> Option<Value> {
        let mut evaluator = Evaluator::new(self.functions.as_slice()).with_steps(self.constant_steps);
        let (value, steps) = evaluator.eval_counted(expr, &EmptyRecord);
        self.constant_steps = steps;
        (steps > 0).then_some(value)
    }
}

/// Returns whether this is a constant range that is too long for an array. It is still valid after `in`.
pub(in crate::check) fn is_long_range(expr: &Expr) -> bool {
    let Expr::Range(included, from, to) = expr else { return false };
    let (Expr::Const(from), Expr::Const(to)) = (&**from, &**to) else { return false };
    range(from, to, *included).is_some_and(|range| range_len(&range) > RANGE_LEN)
}

/// Returns whether `expr` can be folded. User function calls cannot, because exceeded limits must be reported at run
/// time.
fn is_foldable(expr: &Expr) -> bool {
    let constant = |part: &Expr| matches!(part, Expr::Const(_));
    match expr {
        Expr::Unary(_, a) | Expr::IsNull(a) | Expr::Member(a, _) | Expr::Convert(_, a) => constant(a),
        Expr::Binary(_, a, b)
        | Expr::And(a, b)
        | Expr::Or(a, b)
        | Expr::Coalesce(a, b)
        | Expr::In(a, b)
        | Expr::Range(_, a, b)
        | Expr::Index(a, b) => constant(a) && constant(b),
        Expr::If(a, b, c) => constant(a) && constant(b) && constant(c),
        Expr::Slice(a, from, to) => constant(a) && [from, to].into_iter().flatten().all(|bound| constant(bound)),
        Expr::Array(items) | Expr::Call(_, items) => items.iter().all(constant),
        Expr::Map(entries) => entries.iter().all(|(_, value)| constant(value)),
        _ => false,
    }
}

/// Returns whether the value has at most `size` elements and string bytes. Takes O(`size`) time, even if elements are
/// shared.
pub(in crate::check) fn is_within(value: &Value, size: usize) -> bool {
    let mut open = vec![value];
    let mut left = size;
    while let Some(value) = open.pop() {
        let own = match value {
            Value::Str(text) => text.len(),
            Value::Array(items) => items.len(),
            Value::Map(map) => map.len(),
            _ => 0,
        };
        let Some(rest) = left.checked_sub(own + 1) else { return false };
        left = rest;
        match value {
            Value::Array(items) => open.extend(items.iter()),
            Value::Map(map) => open.extend(map.values()),
            _ => {}
        }
    }
    true
}
