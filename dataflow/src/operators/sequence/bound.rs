//! Solves a condition for one value of the record, so that runs can be ordered by the values that may satisfy it.
//!
//! ```text
//! v > a.v + 95               v from a.v + 95 on
//! (v - a.v) / a.v > 0.1      v from 1.1 * a.v on, or up to that if a.v is negative
//! abs(v - a.v) < 5           v between a.v - 5 and a.v + 5
//! abs(v - a.v) > 9           two bounds list the run: one for each sign of the difference
//! ```
//! Invariant: the value of a record that satisfies the condition is in the interval of one of the run's bounds. The
//! converse need not hold.

use super::index::Interval;
use super::predicate::SequenceInterpreter;
use super::run_view::RunView;
use crate::operators::row_expr::RowExpr;
use rarog_plan::plan::{BinOp, Builtin, Capture, Expr, UnOp};
use rarog_plan::value::Value;

/// Exceeds the relative rounding error of an operation.
const SLACK: f64 = 1e-12;
/// Each bound lists the runs once more.
const MAX_BOUNDS: usize = 4;
const MAX_OPERATIONS: usize = 8;

#[derive(Clone)]
pub struct RunBound {
    own: Expr,
    pub value: RowExpr,
    /// All of them must hold.
    comparisons: Vec<Comparison>,
}

/// Compares `limit` with the result of applying operations to the record's value.
#[derive(Clone)]
struct Comparison {
    op: BinOp,
    limit: Captured,
    /// The last one first.
    operations: Vec<Operation>,
}

#[derive(Clone)]
struct Captured {
    expr: Expr,
    value: RowExpr,
}

#[derive(Clone)]
enum Operation {
    /// The value is the left operand.
    Binary(BinOp, Captured),
    SubtractedFrom(Captured),
    /// Divides the captured number by a value of this sign.
    Divides(Captured, Sign),
    Negate,
    /// The sign of the argument, if each has a bound of its own.
    Abs(Option<Sign>),
    ToFloat,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sign {
    Positive,
    Negative,
}

/// Returns whether an expression is arithmetic over constants and over leaves that `is_leaf` accepts.
fn is_over(expr: &Expr, is_leaf: fn(&Expr) -> bool) -> bool {
    use Builtin::{Abs, Ceil, Floor, Max, Millis, Min, Round, Seconds, Sqrt, ToFloat, ToInt};
    match expr {
        Expr::Const(_) => true,
        Expr::Unary(_, a) | Expr::Convert(_, a) | Expr::Member(a, _) => is_over(a, is_leaf),
        Expr::Binary(_, a, b) | Expr::Coalesce(a, b) => is_over(a, is_leaf) && is_over(b, is_leaf),
        Expr::Call(Abs | Ceil | Floor | Max | Millis | Min | Round | Seconds | Sqrt | ToFloat | ToInt, args) => {
            args.iter().all(|arg| is_over(arg, is_leaf))
        }
        leaf => is_leaf(leaf),
    }
}

fn is_own(expr: &Expr) -> bool {
    is_over(expr, |leaf| matches!(leaf, Expr::Column(_) | Expr::EventTime))
}

fn is_captured(expr: &Expr) -> bool {
    use Capture::{Count, First, Last, Previous, Time};
    is_over(expr, |leaf| {
        matches!(leaf, Expr::Of(..) | Expr::Captured(_, Count | First(_) | Last(_) | Previous(_) | Time))
    })
}

pub fn number(value: &Value) -> Option<f64> {
    match *value {
        Value::Int(int) | Value::Time(int) | Value::Duration(int) => Some(int as f64),
        Value::Float(float) => Some(float),
        _ => None,
    }
}

impl Captured {
    fn of(expr: &Expr) -> Option<Captured> {
        is_captured(expr).then(|| Captured { expr: expr.clone(), value: RowExpr::of(expr) })
    }
}

/// Returns the ways in which an expression is made of one value of the record: that value, and the operations.
fn solutions(expr: &Expr, has_upper_limit: bool, depth: usize) -> Option<Vec<(&Expr, Vec<Operation>)>> {
    if is_own(expr) {
        return Some(vec![(expr, Vec::new())]);
    }
    let signs = [Sign::Positive, Sign::Negative];
    let (operand, operations) = match expr {
        Expr::Unary(UnOp::Neg, a) => (&**a, vec![Operation::Negate]),
        Expr::Call(Builtin::Abs, args) if has_upper_limit => (args.first()?, vec![Operation::Abs(None)]),
        Expr::Call(Builtin::Abs, args) => (args.first()?, signs.map(|sign| Operation::Abs(Some(sign))).into()),
        Expr::Call(Builtin::ToFloat, args) => match args.first()? {
            difference @ Expr::Binary(BinOp::Sub, ..) => (difference, vec![Operation::ToFloat]),
            _ => return None,
        },
        Expr::Binary(op @ (BinOp::Add | BinOp::Sub | BinOp::Mul | BinOp::Div), a, b) => match (Captured::of(b), op) {
            (Some(b), _) => (&**a, vec![Operation::Binary(*op, b)]),
            (None, BinOp::Sub) => (&**b, vec![Operation::SubtractedFrom(Captured::of(a)?)]),
            (None, BinOp::Div) => {
                let dividend = Captured::of(a)?;
                (&**b, signs.map(|sign| Operation::Divides(dividend.clone(), sign)).into())
            }
            (None, _) => (&**b, vec![Operation::Binary(*op, Captured::of(a)?)]),
        },
        _ => return None,
    };
    let inner = solutions(operand, has_upper_limit, depth.checked_sub(1)?)?;
    let mut all = Vec::new();
    for operation in &operations {
        all.extend(inner.iter().map(|(own, rest)| (*own, [std::slice::from_ref(operation), rest].concat())));
    }
    (all.len() <= MAX_BOUNDS).then_some(all)
}

impl RunBound {
    /// Returns bounds of which one holds if the condition does, or none. In a conjunction it prefers those with
    /// arithmetic, because a bare comparison often only orders the events.
    pub fn of(condition: &Expr) -> Vec<RunBound> {
        let bounds = match condition {
            Expr::And(a, b) => match [b, a].map(|side| RunBound::of(side)) {
                [mut b, a] if b.len() == 1 && a.len() == 1 && b[0].own == a[0].own => {
                    b[0].comparisons.extend_from_slice(&a[0].comparisons);
                    Some(b)
                }
                sides => {
                    let sides = sides.into_iter().filter(|bounds| !bounds.is_empty());
                    sides.max_by_key(|bounds| bounds.iter().all(RunBound::has_arithmetic))
                }
            },
            Expr::Or(a, b) => {
                let sides = [a, b].map(|side| RunBound::of(side));
                sides.iter().all(|bounds| !bounds.is_empty()).then(|| sides.into_iter().flatten().collect())
            }
            Expr::Coalesce(term, default) if **default == Expr::Const(Value::Bool(false)) => Some(RunBound::of(term)),
            Expr::Unary(UnOp::Not, term) => match &**term {
                Expr::Binary(op @ (BinOp::Gt | BinOp::Ge | BinOp::Lt | BinOp::Le), a, b) => {
                    RunBound::of_comparison(*op, b, a)
                }
                _ => None,
            },
            Expr::Binary(op @ (BinOp::Gt | BinOp::Ge | BinOp::Lt | BinOp::Le | BinOp::Eq), a, b) => {
                RunBound::of_comparison(*op, a, b)
            }
            _ => None,
        };
        bounds.filter(|bounds| bounds.len() <= MAX_BOUNDS).unwrap_or_default()
    }

    /// An interval includes its ends, so `<` and `<=` are the same.
    fn of_comparison(op: BinOp, a: &Expr, b: &Expr) -> Option<Vec<RunBound>> {
        let solved = |op: BinOp, side: &Expr, limit: &Expr| {
            let limit = Captured::of(limit)?;
            let bound = |(own, operations): (&Expr, Vec<Operation>)| RunBound {
                own: own.clone(),
                value: RowExpr::of(own),
                comparisons: vec![Comparison { op, limit: limit.clone(), operations }],
            };
            let solutions = solutions(side, matches!(op, BinOp::Lt | BinOp::Le), MAX_OPERATIONS)?;
            Some(solutions.into_iter().map(bound).collect())
        };
        solved(op, a, b).or_else(|| solved(crate::kernel::mirrored(op), b, a))
    }

    fn has_arithmetic(&self) -> bool {
        let has_operations = |of: &Comparison| !of.operations.is_empty() || matches!(of.limit.expr, Expr::Binary(..));
        matches!(self.own, Expr::Binary(..)) || self.comparisons.iter().any(has_operations)
    }

    /// Returns the values of a run that it reads.
    pub fn captured(&self) -> impl Iterator<Item = &Expr> {
        let operands = self.comparisons.iter().flat_map(|comparison| {
            comparison.operations.iter().filter_map(Operation::operand).chain([&comparison.limit])
        });
        operands.map(|operand| &operand.expr)
    }

    /// Returns the values that may satisfy it for a run.
    pub fn interval(&self, run: &RunView, interpreter: &mut SequenceInterpreter) -> Interval {
        let mut value = |captured: &Captured| captured.value.eval(interpreter, run);
        self.comparisons.iter().fold(Interval::ALL, |all, comparison| all.within(comparison.interval(&mut value)))
    }
}

impl Comparison {
    fn interval(&self, value: &mut impl FnMut(&Captured) -> Value) -> Interval {
        let limit = value(&self.limit);
        let mut has_times = matches!(limit, Value::Time(_) | Value::Duration(_));
        let Some(end) = number(&limit) else {
            return if limit == Value::Null { Interval::EMPTY } else { Interval::ALL };
        };
        let mut interval = match self.op {
            BinOp::Gt | BinOp::Ge => Interval { low: end, ..Interval::ALL },
            BinOp::Lt | BinOp::Le => Interval { high: end, ..Interval::ALL },
            _ => Interval { low: end, high: end },
        };
        for operation in &self.operations {
            let operand = operation.operand().map_or(Value::Float(0.0), &mut *value);
            has_times |= matches!(operand, Value::Time(_) | Value::Duration(_));
            let Some(number) = number(&operand) else {
                return if operand == Value::Null { Interval::EMPTY } else { Interval::ALL };
            };
            interval = widened(interval, 0.0);
            if has_times && matches!(operation, Operation::Binary(BinOp::Mul | BinOp::Div, _) | Operation::Divides(..))
            {
                // The result may be rounded to nanoseconds.
                interval = Interval { low: interval.low - 1.0, high: interval.high + 1.0 };
            }
            interval = operation.inverse(interval, number);
            if interval.low.is_nan() || interval.high.is_nan() {
                return Interval::ALL;
            }
        }
        widened(interval, 0.0)
    }
}

/// Allows for the rounding of its ends, and for that of a number of this size.
fn widened(Interval { low, high }: Interval, magnitude: f64) -> Interval {
    let slack = |end: f64| end.abs().min(f64::MAX) * SLACK + magnitude.abs() * SLACK + f64::MIN_POSITIVE;
    Interval { low: low.min(f64::MAX) - slack(low), high: high.max(f64::MIN) + slack(high) }
}

fn scaled(Interval { low, high }: Interval, scale: impl Fn(f64) -> f64, is_reversed: bool) -> Interval {
    if is_reversed {
        Interval { low: scale(high), high: scale(low) }
    } else {
        Interval { low: scale(low), high: scale(high) }
    }
}

fn negated(interval: Interval) -> Interval {
    scaled(interval, |end| -end, true)
}

impl Sign {
    fn apply(self, interval: Interval) -> Interval {
        if self == Sign::Negative { negated(interval) } else { interval }
    }
}

impl Operation {
    fn operand(&self) -> Option<&Captured> {
        match self {
            Operation::Binary(_, operand) | Operation::SubtractedFrom(operand) | Operation::Divides(operand, _) => {
                Some(operand)
            }
            Operation::Negate | Operation::Abs(_) | Operation::ToFloat => None,
        }
    }

    /// Returns the values whose results are in an interval.
    fn inverse(&self, results: Interval, operand: f64) -> Interval {
        let shifted = |interval, by: f64| scaled(widened(interval, by), |end| end + by, false);
        let positive = |interval: Interval| interval.within(Interval { low: 0.0, ..Interval::ALL });
        match self {
            Operation::Binary(BinOp::Add, _) => shifted(results, -operand),
            Operation::Binary(BinOp::Sub, _) => shifted(results, operand),
            Operation::SubtractedFrom(_) => shifted(negated(results), operand),
            Operation::Binary(BinOp::Div, _) if operand == 0.0 => Interval::EMPTY,
            Operation::Binary(..) | Operation::Divides(..) if operand == 0.0 => {
                if results.has(0.0) {
                    Interval::ALL
                } else {
                    Interval::EMPTY
                }
            }
            Operation::Binary(BinOp::Mul, _) => scaled(results, |end| end / operand, operand < 0.0),
            Operation::Binary(..) => scaled(results, |end| end * operand, operand < 0.0),
            Operation::Divides(_, sign) => {
                let quotients = if operand < 0.0 { negated(sign.apply(results)) } else { sign.apply(results) };
                if quotients.high <= 0.0 {
                    return Interval::EMPTY;
                }
                sign.apply(scaled(positive(quotients), |end| operand.abs() / end.abs(), true))
            }
            Operation::Negate => negated(results),
            Operation::Abs(Some(sign)) => sign.apply(positive(results)),
            Operation::Abs(None) => Interval { low: -results.high, high: results.high },
            Operation::ToFloat => results,
        }
    }
}
