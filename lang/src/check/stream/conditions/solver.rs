//! Decides whether conditions can have given values at once.
//!
//! It knows only `and`, `or`, `not`, and comparisons of the same expression. When in doubt it answers that they can.

use crate::eval::ops::comparable;
use crate::plan::{BinOp, Expr, UnOp};
use crate::value::Value;
use std::cmp::Ordering;

/// The number of subexpressions that one question may visit.
const STEPS: u32 = 500;

/// A condition, and the value that it must have. Null is neither.
pub type Goal<'e> = (&'e Expr, bool);

pub fn is_possible(goals: &[Goal]) -> bool {
    Search { steps: STEPS }.solve(goals.iter().rev().copied().collect(), Vec::new())
}

/// The outcomes of comparing two values that satisfy a comparison.
#[derive(Clone, Copy)]
struct Outcomes {
    less: bool,
    equal: bool,
    greater: bool,
}

impl Outcomes {
    fn of(op: BinOp, verdict: bool) -> Option<Outcomes> {
        let [less, equal, greater] = match op {
            BinOp::Lt => [true, false, false],
            BinOp::Le => [true, true, false],
            BinOp::Eq => [false, true, false],
            BinOp::Ne => [true, false, true],
            BinOp::Ge => [false, true, true],
            BinOp::Gt => [false, false, true],
            _ => return None,
        };
        Some(Outcomes { less: less == verdict, equal: equal == verdict, greater: greater == verdict })
    }

    fn swapped(self) -> Outcomes {
        Outcomes { less: self.greater, greater: self.less, ..self }
    }

    /// Returns whether a value can have these outcomes against one bound, and `other` against one that `order`
    /// relates to it.
    fn overlap(self, other: Outcomes, order: Ordering) -> bool {
        match order {
            Ordering::Equal => self.less && other.less || self.equal && other.equal || self.greater && other.greater,
            Ordering::Less => other.less && (self.less || self.equal) || self.greater,
            Ordering::Greater => other.overlap(self, Ordering::Less),
        }
    }
}

#[derive(Clone, Copy)]
enum Bound<'e> {
    Value(&'e Value),
    Expr(&'e Expr),
}

#[derive(Clone, Copy)]
enum Test<'e> {
    Comparison(&'e Expr, Outcomes, Bound<'e>),
    Other(&'e Expr, bool),
}

impl<'e> Test<'e> {
    fn comparison(left: &'e Expr, outcomes: Outcomes, right: &'e Expr) -> Test<'e> {
        match (left, right) {
            (_, Expr::Const(value)) => Test::Comparison(left, outcomes, Bound::Value(value)),
            (Expr::Const(value), _) => Test::Comparison(right, outcomes.swapped(), Bound::Value(value)),
            _ => Test::Comparison(left, outcomes, Bound::Expr(right)),
        }
    }

    fn contradicts(self, other: Test) -> bool {
        let order = |a: &Value, b: &Value| comparable(a, b).or((a == b).then_some(Ordering::Equal));
        match (self, other) {
            (Test::Other(a, own), Test::Other(b, verdict)) => own != verdict && a == b,
            (Test::Comparison(a, own, Bound::Value(x)), Test::Comparison(b, outcomes, Bound::Value(y))) => {
                a == b && order(x, y).is_some_and(|order| !own.overlap(outcomes, order))
            }
            (Test::Comparison(a, own, Bound::Expr(x)), Test::Comparison(b, outcomes, Bound::Expr(y))) => {
                (a, x) == (b, y) && !own.overlap(outcomes, Ordering::Equal)
                    || (a, x) == (y, b) && !own.overlap(outcomes.swapped(), Ordering::Equal)
            }
            _ => false,
        }
    }
}

struct Search {
    steps: u32,
}

impl Search {
    fn solve<'e>(&mut self, mut goals: Vec<Goal<'e>>, mut tests: Vec<Test<'e>>) -> bool {
        while let Some((condition, verdict)) = goals.pop() {
            if self.steps == 0 {
                return true;
            }
            self.steps -= 1;
            let new = match (condition, verdict) {
                (Expr::Const(value), _) if *value == Value::Bool(verdict) => continue,
                (Expr::Const(_), _) => return false,
                (Expr::Unary(UnOp::Not, operand), _) => {
                    goals.push((operand, !verdict));
                    continue;
                }
                (Expr::And(a, b), true) | (Expr::Or(a, b), false) => {
                    goals.extend([(&**b, verdict), (&**a, verdict)]);
                    continue;
                }
                (Expr::And(a, b) | Expr::Or(a, b), _) => {
                    let with = |side: &'e Expr| [&goals[..], &[(side, verdict)]].concat();
                    return self.solve(with(a), tests.clone()) || self.solve(with(b), tests);
                }
                (Expr::In(value, list), _) => match (&**list, Outcomes::of(BinOp::Eq, verdict)) {
                    (Expr::Range(included, from, to), _) if verdict => {
                        let bounds = [(BinOp::Ge, from), (if *included { BinOp::Le } else { BinOp::Lt }, to)];
                        let tests = bounds
                            .into_iter()
                            .filter_map(|(op, bound)| Some(Test::comparison(value, Outcomes::of(op, true)?, bound)));
                        tests.chain([Test::Other(condition, verdict)]).collect()
                    }
                    (Expr::Const(Value::Array(items)), Some(outcomes)) if items.len() < self.steps as usize => {
                        self.steps -= items.len() as u32;
                        let each = items.iter().map(|item| Test::Comparison(value, outcomes, Bound::Value(item)));
                        if verdict {
                            return each.into_iter().any(|test| self.solve_with(test, &goals, &tests));
                        }
                        each.collect()
                    }
                    _ => vec![Test::Other(condition, verdict)],
                },
                (Expr::Binary(op, a, b), _) => match Outcomes::of(*op, verdict) {
                    Some(outcomes) => vec![Test::comparison(a, outcomes, b)],
                    None => vec![Test::Other(condition, verdict)],
                },
                _ => vec![Test::Other(condition, verdict)],
            };
            if new.iter().any(|test| tests.iter().any(|known| test.contradicts(*known))) {
                return false;
            }
            tests.extend(new);
        }
        true
    }

    fn solve_with<'e>(&mut self, test: Test<'e>, goals: &[Goal<'e>], tests: &[Test<'e>]) -> bool {
        !tests.iter().any(|known| test.contradicts(*known)) && self.solve(goals.to_vec(), [tests, &[test]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::ops::binary;

    #[test]
    fn two_comparisons_are_possible_exactly_if_a_number_satisfies_both() {
        let ops = [BinOp::Lt, BinOp::Le, BinOp::Eq, BinOp::Ne, BinOp::Ge, BinOp::Gt];
        let cases = || ops.into_iter().flat_map(|op| [(op, 2, true), (op, 2, false), (op, 4, true), (op, 4, false)]);
        let condition = |op, bound| Expr::Binary(op, Expr::Column(0).into(), Expr::Const(Value::Int(bound)).into());
        let holds = |x, (op, bound, verdict)| binary(op, &Value::Int(x), &Value::Int(bound)) == Value::Bool(verdict);
        for a in cases() {
            for b in cases() {
                let found = is_possible(&[(&condition(a.0, a.1), a.2), (&condition(b.0, b.1), b.2)]);
                assert_eq!(found, (1..=5).any(|x| holds(x, a) && holds(x, b)), "{a:?} {b:?}");
            }
        }
    }
}
