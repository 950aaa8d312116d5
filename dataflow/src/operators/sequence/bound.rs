//! An inequality between a record and a run's captures, as a number by which runs can be ordered.
//!
//! ```text
//! v > a.v + 95      the run's threshold is a.v + 95, and a record reaches the thresholds up to v
//! v - a.v < 5       the run's threshold is -a.v - 5, and a record reaches the thresholds up to -v
//! ```
//! Invariant: a record that satisfies the inequality reaches the run's threshold. The converse need not hold.

use rarog_plan::plan::{BinOp, Capture, Expr};
use rarog_plan::value::Value;

/// Exceeds the relative rounding error of a difference.
const SLACK: f64 = 1e-12;

/// `sign * own >= sign * captured + offset`
pub struct RunBound {
    pub own: Expr,
    pub captured: Expr,
    sign: f64,
    offset: f64,
}

/// Returns whether an expression is arithmetic over constants and over leaves that `is_leaf` accepts.
fn is_over(expr: &Expr, is_leaf: fn(&Expr) -> bool) -> bool {
    match expr {
        Expr::Const(_) => true,
        Expr::Unary(_, a) | Expr::Convert(_, a) => is_over(a, is_leaf),
        Expr::Binary(_, a, b) | Expr::Coalesce(a, b) => is_over(a, is_leaf) && is_over(b, is_leaf),
        Expr::Member(a, _) => is_over(a, is_leaf),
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

fn number(value: &Value) -> Option<f64> {
    match *value {
        Value::Int(int) | Value::Time(int) | Value::Duration(int) => Some(int as f64),
        Value::Float(float) => Some(float),
        _ => None,
    }
}

impl RunBound {
    /// Returns such an inequality in a conjunction. It prefers one with arithmetic, because a bare comparison often only
    /// orders the events.
    pub fn of(condition: &Expr) -> Option<RunBound> {
        match condition {
            Expr::And(a, b) => {
                [b, a].into_iter().filter_map(|side| RunBound::of(side)).max_by_key(RunBound::has_arithmetic)
            }
            Expr::Binary(BinOp::Gt | BinOp::Ge, high, low) | Expr::Binary(BinOp::Lt | BinOp::Le, low, high) => {
                match (&**high, &**low) {
                    (Expr::Binary(BinOp::Sub, a, b), Expr::Const(least)) => RunBound::between(a, b, number(least)?),
                    (Expr::Const(most), Expr::Binary(BinOp::Sub, a, b)) => RunBound::between(b, a, -number(most)?),
                    _ => RunBound::between(high, low, 0.0),
                }
            }
            _ => None,
        }
    }

    fn has_arithmetic(&self) -> bool {
        self.offset != 0.0 || [&self.own, &self.captured].iter().any(|side| matches!(side, Expr::Binary(..)))
    }

    /// `high >= low + offset`
    fn between(high: &Expr, low: &Expr, offset: f64) -> Option<RunBound> {
        let (own, captured, sign) = if is_own(high) && is_captured(low) { (high, low, 1.0) } else { (low, high, -1.0) };
        let applies = is_own(own) && is_captured(captured);
        applies.then(|| RunBound { own: own.clone(), captured: captured.clone(), sign, offset })
    }

    /// Returns the threshold for a value of [`RunBound::captured`].
    pub fn threshold(&self, captured: &Value) -> f64 {
        if *captured == Value::Null {
            return f64::INFINITY;
        }
        let lowered = |value: f64| self.sign * value + self.offset - (value.abs() + self.offset.abs()) * SLACK;
        number(captured).map(lowered).filter(|threshold| threshold.is_finite()).unwrap_or(f64::NEG_INFINITY)
    }

    /// Returns the highest threshold that a value of [`RunBound::own`] reaches.
    pub fn reach(&self, own: &Value) -> f64 {
        // Adding zero turns -0.0 into 0.0.
        number(own).map_or(f64::NEG_INFINITY, |value| self.sign * value + 0.0)
    }
}
