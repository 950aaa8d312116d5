//! Static upper bounds on the number of records that a function call emits.

use super::{Body, Builtin, Expr, Plan, Stmt};
use crate::value::{Value, range};
use std::cell::Cell;

/// The maximum number of passes. Extra passes bound the functions that are declared before their callees.
const ROUNDS: usize = 4;

impl Plan {
    /// Returns the maximum number of records that one call of each function can emit, or `None` if loops or callees
    /// make it unbounded.
    pub fn max_emitted(&self) -> Vec<Option<u64>> {
        let mut known = EmissionBounds(vec![None; self.functions.len()]);
        for _ in 0..ROUNDS {
            let before = known.0.clone();
            for (index, function) in self.functions.iter().enumerate() {
                known.0[index] = known.block_bound(&function.body);
            }
            if known.0 == before {
                break;
            }
        }
        known.0
    }
}

/// The bound found so far for each function.
struct EmissionBounds(Vec<Option<u64>>);

impl EmissionBounds {
    fn block_bound(&self, stmts: &[Stmt]) -> Option<u64> {
        stmts.iter().try_fold(0_u64, |sum, stmt| sum.checked_add(self.stmt_bound(stmt)?))
    }

    fn stmt_bound(&self, stmt: &Stmt) -> Option<u64> {
        match stmt {
            Stmt::For(_, over, body) => {
                let own = self.expr_bound(over)?;
                let each = self.block_bound(body)?;
                // The iteration count does not matter if the body emits nothing.
                let all = if each == 0 { 0 } else { each.checked_mul(max_iterations(over)?)? };
                own.checked_add(all)
            }
            Stmt::While(condition, body) => {
                let each = self.expr_bound(condition)?.checked_add(self.block_bound(body)?)?;
                (each == 0).then_some(0)
            }
            Stmt::If(arms, otherwise) => {
                arms.iter().try_fold(self.block_bound(otherwise)?, |sum, (condition, body)| {
                    sum.checked_add(self.expr_bound(condition)?)?.checked_add(self.block_bound(body)?)
                })
            }
            Stmt::Set(_, _, value) | Stmt::Expr(value) | Stmt::Return(Some(value)) => self.expr_bound(value),
            Stmt::Emit(_, items) => {
                items.iter().try_fold(1_u64, |sum, (_, item)| sum.checked_add(self.expr_bound(item)?))
            }
            Stmt::Return(None) | Stmt::Break | Stmt::Continue => Some(0),
        }
    }

    /// Sums the bounds of the functions that an expression calls. A lambda with a block body makes it unbounded.
    fn expr_bound(&self, expr: &Expr) -> Option<u64> {
        let called = Cell::new(Vec::new());
        let has_block = Cell::new(false);
        // The copy that `map` makes is not needed; this runs once per program.
        _ = expr.map(&|part| {
            match part {
                Expr::CallFn(function, _) => {
                    let mut all = called.take();
                    all.push(*function as usize);
                    called.set(all);
                }
                Expr::Lambda(_, body) | Expr::Apply(_, body, _) => {
                    has_block.set(has_block.get() || matches!(**body, Body::Block(_)));
                }
                _ => {}
            }
            None
        });
        let mut bounds = called.into_inner().into_iter().map(|function: usize| *self.0.get(function)?);
        let sum = bounds.try_fold(0_u64, |sum, bound| sum.checked_add(bound?))?;
        // A lambda can run any number of times.
        let is_known = !has_block.get() && (sum == 0 || !has_lambda(expr));
        is_known.then_some(sum)
    }
}

fn has_lambda(expr: &Expr) -> bool {
    let found = Cell::new(false);
    _ = expr.map(&|part| {
        found.set(found.get() || matches!(part, Expr::Lambda(..)));
        None
    });
    found.get()
}

/// Returns a static upper bound on the iterations of a loop over `over`.
fn max_iterations(over: &Expr) -> Option<u64> {
    let int = |value: i64| Expr::Const(Value::Int(value));
    let between = |from: &Expr, to: &Expr, included: bool| {
        let (Expr::Const(from), Some(to)) = (from, upper_bound(to)) else { return None };
        let iterations = range(from, &Value::Int(to), included)?;
        Some(if iterations.is_empty() { 0 } else { iterations.end().abs_diff(*iterations.start()).saturating_add(1) })
    };
    match over {
        Expr::Const(Value::Array(items)) => Some(items.len() as u64),
        Expr::Const(Value::Map(map)) => Some(map.len() as u64),
        Expr::Array(items) => Some(items.len() as u64),
        Expr::Range(included, from, to) => between(from, to, *included),
        Expr::Call(Builtin::RangeFn, args) => match &args[..] {
            [to] => between(&int(0), to, false),
            [from, to] => between(from, to, false),
            _ => None,
        },
        _ => None,
    }
}

/// Returns a static upper bound on an int expression.
fn upper_bound(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Const(Value::Int(int)) => Some(*int),
        Expr::Call(Builtin::Min, args) => args.iter().filter_map(upper_bound).min(),
        _ => None,
    }
}
