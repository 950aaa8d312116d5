//! Free variable analysis: the locals that an expression reads from an enclosing lambda or block.

use crate::plan::{Body, Capture, Expr, Stmt};
use std::cell::RefCell;

/// Slots that are set, and slots that are read.
type Slots = RefCell<(Vec<u32>, Vec<u32>)>;

impl Expr {
    /// Returns the slots of the free locals, including those inside sequence captures.
    pub fn outer_locals(&self) -> Vec<u32> {
        let found = Slots::default();
        visit(self, &found);
        let (set, mut read) = found.into_inner();
        read.retain(|slot| !set.contains(slot));
        read
    }

    /// Returns whether an index into captured events, or an aggregate over them, depends on a local and so cannot be
    /// precomputed.
    pub fn captures_by_local(&self) -> bool {
        let found = RefCell::new(false);
        // The copy that `map` makes is not needed.
        _ = self.map(&|part| {
            *found.borrow_mut() |= match part {
                Expr::Captured(_, Capture::At(_, index)) => !index.outer_locals().is_empty(),
                Expr::Captured(_, Capture::Aggregate(call)) => {
                    call.argument.as_ref().is_some_and(|argument| !argument.outer_locals().is_empty())
                }
                _ => false,
            };
            None
        });
        found.into_inner()
    }
}

fn visit(expr: &Expr, found: &Slots) {
    _ = expr.map(&|part| {
        match part {
            Expr::Local(slot) => found.borrow_mut().1.push(*slot),
            Expr::Captured(_, Capture::At(_, index)) => visit(index, found),
            Expr::Captured(_, Capture::Aggregate(call)) => {
                if let Some(argument) = &call.argument {
                    visit(argument, found);
                }
            }
            Expr::Lambda(params, body) | Expr::Apply(params, body, _) => {
                let set = &mut found.borrow_mut().0;
                set.extend(params);
                if let Body::Block(stmts) = &**body {
                    set_by(stmts, set);
                }
            }
            _ => {}
        }
        None
    });
}

/// Collects the slots that the statements assign.
fn set_by(stmts: &[Stmt], slots: &mut Vec<u32>) {
    for stmt in stmts {
        match stmt {
            Stmt::Set(slot, ..) => slots.push(*slot),
            Stmt::For(slot, _, body) => {
                slots.push(*slot);
                set_by(body, slots);
            }
            Stmt::While(_, body) => set_by(body, slots),
            Stmt::If(arms, otherwise) => {
                for (_, body) in arms {
                    set_by(body, slots);
                }
                set_by(otherwise, slots);
            }
            Stmt::Return(_) | Stmt::Break | Stmt::Continue | Stmt::Emit(..) | Stmt::Expr(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{AggregateCall, AggregateFn, BinOp, Builtin};

    fn times(left: Expr, right: Expr) -> Expr {
        Expr::Binary(BinOp::Mul, Box::new(left), Box::new(right))
    }

    #[test]
    fn lambda_binds_its_parameter() {
        let sum = AggregateCall { function: AggregateFn::Sum, argument: Some(times(Expr::Of(0, 0), Expr::Local(3))) };
        let sum = Expr::Captured(0, Capture::Aggregate(Box::new(sum)));
        assert_eq!(sum.outer_locals(), [3]);
        assert!(sum.captures_by_local());
        let lambda = Expr::Lambda(vec![3], Box::new(Body::Expr(sum)));
        let whole = Expr::Call(Builtin::MapFn, vec![Expr::Array(vec![]), lambda]);
        assert_eq!(whole.outer_locals(), [0_u32; 0]);
        assert!(whole.captures_by_local());
        assert!(!times(Expr::Of(0, 0), Expr::Local(3)).captures_by_local());
    }
}
