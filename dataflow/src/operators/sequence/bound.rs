//! An inequality between a record and a run's captures, as a number by which runs can be ordered.
//!
//! ```text
//! v > a.v + 95      the run's threshold is a.v + 95, and a record reaches the thresholds up to v
//! v - a.v < 5       the run's threshold is -a.v - 5, and a record reaches the thresholds up to -v
//! abs(v - a.v) > 9  both v - a.v > 9 and a.v - v > 9 list the run
//! ```
//! Invariant: a record that satisfies the inequality reaches the run's threshold. The converse need not hold.

use rarog_plan::plan::{BinOp, Builtin, Capture, Expr};
use rarog_plan::value::Value;

/// Exceeds the relative rounding error of a difference.
const SLACK: f64 = 1e-12;
/// Each bound lists the runs once more.
const MAX_BOUNDS: usize = 4;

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
    /// Returns inequalities of which one holds if the condition does, or none. In a conjunction it prefers those with
    /// arithmetic, because a bare comparison often only orders the events.
    pub fn of(condition: &Expr) -> Vec<RunBound> {
        let bounds = match condition {
            Expr::And(a, b) => {
                let sides = [b, a].into_iter().map(|side| RunBound::of(side)).filter(|bounds| !bounds.is_empty());
                sides.max_by_key(|bounds| bounds.iter().all(RunBound::has_arithmetic))
            }
            Expr::Or(a, b) => {
                let sides = [a, b].map(|side| RunBound::of(side));
                sides.iter().all(|bounds| !bounds.is_empty()).then(|| sides.into_iter().flatten().collect())
            }
            Expr::Binary(BinOp::Gt | BinOp::Ge, high, low) | Expr::Binary(BinOp::Lt | BinOp::Le, low, high) => {
                RunBound::of_comparison(high, low)
            }
            _ => None,
        };
        bounds.filter(|bounds| bounds.len() <= MAX_BOUNDS).unwrap_or_default()
    }

    fn of_comparison(high: &Expr, low: &Expr) -> Option<Vec<RunBound>> {
        Some(match (high, low) {
            (Expr::Call(Builtin::Abs, value), _) => match &value[..] {
                [rise @ Expr::Binary(BinOp::Sub, a, b)] => {
                    let fall = Expr::Binary(BinOp::Sub, b.clone(), a.clone());
                    let sides = [RunBound::of_comparison(rise, low)?, RunBound::of_comparison(&fall, low)?];
                    sides.into_iter().flatten().collect()
                }
                _ => return None,
            },
            (Expr::Binary(BinOp::Sub, a, b), Expr::Const(least)) => vec![RunBound::between(a, b, number(least)?)?],
            (Expr::Const(most), Expr::Binary(BinOp::Sub, a, b)) => vec![RunBound::between(b, a, -number(most)?)?],
            _ => vec![RunBound::between(high, low, 0.0)?],
        })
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
