//! The parts of a condition: what must be true together, and what each part reads.
//!
//! A condition passes only on true, and `a and b` is true exactly if both are, so that its conjuncts may be asked apart and in
//! any order.

use crate::plan::{BinOp, Capture, Expr};
use crate::value::Value;
use std::cell::RefCell;

/// Adds the conjuncts of a condition, in order. A loop, not a recursion: `a and b and …` nests deeply on its left side.
pub(super) fn split(condition: Expr, into: &mut Vec<Expr>) {
    let mut open = vec![condition];
    while let Some(expr) = open.pop() {
        match expr {
            Expr::And(left, right) => open.extend([*right, *left]),
            // What is true anyway need not be asked.
            Expr::Const(Value::Bool(true)) => {}
            other => into.push(other),
        }
    }
}

/// All of these joined by `and`.
pub(super) fn all(conjuncts: impl IntoIterator<Item = Expr>) -> Option<Expr> {
    conjuncts.into_iter().reduce(|left, right| Expr::And(Box::new(left), Box::new(right)))
}

/// The sides of `a == b`.
pub(super) fn equality(expr: &Expr) -> Option<(&Expr, &Expr)> {
    match expr {
        Expr::Binary(BinOp::Eq, left, right) => Some((left, right)),
        _ => None,
    }
}

/// What an expression reads.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The record that is tried: its columns, or it as a map.
    pub record: bool,
    /// Inputs of a join, or slots.
    pub parts: Vec<u32>,
    /// Something else that depends on the place: event time, the match.
    pub other: bool,
    /// A local of an expression around it.
    pub local: bool,
}

/// What an expression reads.
pub(super) fn reads(expr: &Expr) -> Reads {
    let found = RefCell::new(Reads { local: !expr.outer_locals().is_empty(), ..Reads::default() });
    visit(expr, &found);
    let mut reads = found.into_inner();
    reads.parts.sort_unstable();
    reads.parts.dedup();
    reads
}

fn visit(expr: &Expr, found: &RefCell<Reads>) {
    expr.map(&|part| {
        let mut noted = found.borrow_mut();
        match part {
            Expr::Column(_) | Expr::Record => noted.record = true,
            Expr::Of(place, _) => noted.parts.push(*place),
            Expr::Captured(place, capture) => {
                noted.parts.push(*place);
                drop(noted);
                match capture {
                    Capture::At(_, index) => visit(index, found),
                    Capture::Aggregate(call) => {
                        if let Some(argument) = &call.argument {
                            visit(argument, found);
                        }
                    }
                    _ => {}
                }
            }
            Expr::EventTime | Expr::EventType | Expr::MatchStart | Expr::Key(_) | Expr::Partition => {
                noted.other = true;
            }
            _ => {}
        }
        None
    });
}
