//! Simple expressions that depend on earlier rows, and so cannot be vectorized. A recursive walk evaluates them several
//! times faster than the interpreter, which must track limits.

use crate::call::is_cheap;
use rarog_plan::eval::convert::convert;
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::eval::{builtin, ops};
use rarog_plan::plan::{BinOp, Builtin, Capture, Expr, UnOp};
use rarog_plan::value::{Type, Value};

/// The maximum depth of the recursion.
const DEPTH: u32 = 32;
const MAX_ARGS: usize = 4;

#[derive(Clone)]
pub enum ScalarExpr {
    Const(Value),
    Column(u32),
    Of(u32, u32),
    Captured(u32, Capture),
    Time,
    Unary(UnOp, Box<ScalarExpr>),
    Binary(BinOp, Box<[ScalarExpr; 2]>),
    /// `and` (absorbing false), `or` (absorbing true).
    Connect(bool, Box<[ScalarExpr; 2]>),
    Coalesce(Box<[ScalarExpr; 2]>),
    IsNull(Box<ScalarExpr>),
    Float(Box<ScalarExpr>),
    If(Box<[ScalarExpr; 3]>),
    /// With at most [`MAX_ARGS`].
    Call(Builtin, Vec<ScalarExpr>),
}

/// Returns whether a function takes constant time.
fn is_of_scalars(function: Builtin) -> bool {
    use Builtin::*;
    is_cheap(function) || matches!(function, Clamp | Sqrt | Ln | Log10 | Exp | Pow | Distance | Coalesce | IfNull)
}

impl ScalarExpr {
    /// Returns `None` if the expression needs the interpreter.
    pub fn of(expr: &Expr) -> Option<ScalarExpr> {
        ScalarExpr::within(expr, DEPTH)
    }

    fn within(expr: &Expr, depth: u32) -> Option<ScalarExpr> {
        let depth = depth.checked_sub(1)?;
        let of = |expr: &Expr| ScalarExpr::within(expr, depth);
        let two = |a: &Expr, b: &Expr| Some(Box::new([of(a)?, of(b)?]));
        Some(match expr {
            Expr::Const(value) => ScalarExpr::Const(value.clone()),
            Expr::Column(column) => ScalarExpr::Column(*column),
            Expr::Of(part, index) => ScalarExpr::Of(*part, *index),
            Expr::Captured(_, Capture::At(..)) => return None,
            Expr::Captured(slot, capture) => ScalarExpr::Captured(*slot, capture.clone()),
            Expr::EventTime => ScalarExpr::Time,
            Expr::Unary(op, a) => ScalarExpr::Unary(*op, of(a)?.into()),
            Expr::Binary(op, a, b) => ScalarExpr::Binary(*op, two(a, b)?),
            Expr::And(a, b) => ScalarExpr::Connect(false, two(a, b)?),
            Expr::Or(a, b) => ScalarExpr::Connect(true, two(a, b)?),
            Expr::Coalesce(a, b) => ScalarExpr::Coalesce(two(a, b)?),
            Expr::IsNull(a) => ScalarExpr::IsNull(of(a)?.into()),
            Expr::Convert(Type::Float, a) => ScalarExpr::Float(of(a)?.into()),
            Expr::If(condition, a, b) => ScalarExpr::If(Box::new([of(condition)?, of(a)?, of(b)?])),
            Expr::Call(function, args) if args.len() <= MAX_ARGS && is_of_scalars(*function) => {
                ScalarExpr::Call(*function, args.iter().map(of).collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }

    #[inline]
    pub fn eval(&self, record: &impl RecordAccess) -> Value {
        match self {
            ScalarExpr::Const(value) => value.clone(),
            ScalarExpr::Column(column) => record.column(*column),
            ScalarExpr::Of(part, index) => record.of(*part, *index),
            compound => compound.eval_compound(record),
        }
    }

    #[inline(never)]
    fn eval_compound(&self, record: &impl RecordAccess) -> Value {
        match self {
            ScalarExpr::Const(_) | ScalarExpr::Column(_) | ScalarExpr::Of(..) => self.eval(record),
            ScalarExpr::Time => Value::Time(record.time()),
            ScalarExpr::Captured(slot, capture) => record.captured(*slot, capture),
            ScalarExpr::Unary(op, a) => ops::unary(*op, &a.eval(record)),
            ScalarExpr::Binary(op, sides) => match (op, sides[0].eval(record), sides[1].eval(record)) {
                (BinOp::Add, Value::Int(a), Value::Int(b)) => a.checked_add(b).map_or(Value::Null, Value::Int),
                (BinOp::Add, Value::Float(a), Value::Float(b)) => ops::finite(a + b),
                (BinOp::Sub, Value::Float(a), Value::Float(b)) => ops::finite(a - b),
                (BinOp::Gt, Value::Int(a), Value::Int(b)) => Value::Bool(a > b),
                (BinOp::Lt, Value::Int(a), Value::Int(b)) => Value::Bool(a < b),
                (op, a, b) => ops::binary(*op, &a, &b),
            },
            ScalarExpr::Connect(absorbing, sides) => match sides[0].eval(record) {
                Value::Bool(a) if a == *absorbing => Value::Bool(a),
                a => match (a, sides[1].eval(record)) {
                    (Value::Bool(_), Value::Bool(b)) => Value::Bool(b),
                    (_, Value::Bool(b)) if b == *absorbing => Value::Bool(b),
                    _ => Value::Null,
                },
            },
            ScalarExpr::Coalesce(sides) => match sides[0].eval(record) {
                Value::Null => sides[1].eval(record),
                value => value,
            },
            ScalarExpr::Call(function, args) => {
                let mut values: [Value; MAX_ARGS] = Default::default();
                for (value, arg) in values.iter_mut().zip(args) {
                    *value = arg.eval(record);
                }
                builtin::call(*function, &mut values[..args.len()])
            }
            ScalarExpr::IsNull(a) => Value::Bool(matches!(a.eval(record), Value::Null)),
            ScalarExpr::Float(a) => convert(&Type::Float, a.eval(record)).unwrap_or_default(),
            ScalarExpr::If(parts) => {
                let holds = matches!(parts[0].eval(record), Value::Bool(true));
                parts[if holds { 1 } else { 2 }].eval(record)
            }
        }
    }
}
