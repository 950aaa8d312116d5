//! `== != < <= > >=` over columns.
//!
//! Numbers compare by exact value. A float constant against an int column becomes an equivalent int bound, and an int
//! constant becomes a float if that is exact. Other mixed comparisons go row by row. Values of different kinds are
//! unequal, and ordering them yields null.

use crate::operand::{Operand, OperandView, PrimOperand, TextOperand, Valid, both, zip};
use rarog_columns::column::{Column, Prim};
use rarog_columns::cpu::InstructionSet;
use rarog_plan::eval::ops;
use rarog_plan::eval::order::compare_int_float;
use rarog_plan::plan::BinOp;
use rarog_plan::value::Value;
use std::cmp::Ordering;
use std::sync::Arc;

/// 2^63, the smallest float above `i64::MAX`.
const TWO_POW_63: f64 = 9_223_372_036_854_775_808.0;

pub fn is_comparison(op: BinOp) -> bool {
    matches!(op, BinOp::Eq | BinOp::Ne | BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge)
}

/// Returns the logical negation of an operator, assuming comparable operands.
pub fn negated(op: BinOp) -> BinOp {
    match op {
        BinOp::Eq => BinOp::Ne,
        BinOp::Ne => BinOp::Eq,
        BinOp::Lt => BinOp::Ge,
        BinOp::Ge => BinOp::Lt,
        BinOp::Gt => BinOp::Le,
        _ => BinOp::Gt,
    }
}

/// The operator with its operands exchanged.
pub fn mirrored(op: BinOp) -> BinOp {
    match op {
        BinOp::Lt => BinOp::Gt,
        BinOp::Gt => BinOp::Lt,
        BinOp::Le => BinOp::Ge,
        BinOp::Ge => BinOp::Le,
        other => other,
    }
}

/// The result of a comparison.
pub enum PredicateResult {
    /// Null in every row.
    Null,
    /// One flag per row, and the validity mask.
    Rows(Vec<bool>, Valid),
}

impl PredicateResult {
    pub fn into_operand(self, rows: usize) -> Operand {
        match self {
            PredicateResult::Null => Operand::Column(Column::Null(rows)),
            PredicateResult::Rows(values, valid) => {
                Operand::Column(Column::Bool(Prim { values: Arc::new(values), valid }))
            }
        }
    }
}

/// Compares two operands of which one at least is a column.
pub fn compare(op: BinOp, a: &Operand, b: &Operand, rows: usize) -> PredicateResult {
    let valid = |a: &Valid, b: &Valid| both(a, b);
    match (a.view(), b.view()) {
        (OperandView::Null, _) | (_, OperandView::Null) => PredicateResult::Null,
        (OperandView::Int(a), OperandView::Int(b))
        | (OperandView::Time(a), OperandView::Time(b))
        | (OperandView::Duration(a), OperandView::Duration(b)) => {
            PredicateResult::Rows(holds(op, &a, &b, rows), valid(a.valid(), b.valid()))
        }
        (OperandView::Float(a), OperandView::Float(b)) => {
            PredicateResult::Rows(holds(op, &a, &b, rows), valid(a.valid(), b.valid()))
        }
        (OperandView::Int(a), OperandView::Float(b)) => {
            PredicateResult::Rows(int_float(op, &a, &b, rows), valid(a.valid(), b.valid()))
        }
        (OperandView::Float(a), OperandView::Int(b)) => {
            PredicateResult::Rows(int_float(mirrored(op), &b, &a, rows), valid(a.valid(), b.valid()))
        }
        (OperandView::Bool(a), OperandView::Bool(b)) if matches!(op, BinOp::Eq | BinOp::Ne) => {
            PredicateResult::Rows(holds(op, &a, &b, rows), valid(a.valid(), b.valid()))
        }
        (OperandView::Str(a), OperandView::Str(b)) => texts(op, &a, &b, rows),
        (OperandView::Any, _) | (_, OperandView::Any) => values(op, a, b, rows),
        _ => match op {
            BinOp::Eq => PredicateResult::Rows(vec![false; rows], both(&a.valid(rows), &b.valid(rows))),
            BinOp::Ne => PredicateResult::Rows(vec![true; rows], both(&a.valid(rows), &b.valid(rows))),
            _ => PredicateResult::Null,
        },
    }
}

/// Compares values of a primitive type whose native order matches the language's.
fn holds<T: Copy + PartialOrd>(op: BinOp, a: &PrimOperand<T>, b: &PrimOperand<T>, rows: usize) -> Vec<bool> {
    match op {
        BinOp::Eq => flags(a, b, rows, |a, b| a == b),
        BinOp::Ne => flags(a, b, rows, |a, b| a != b),
        BinOp::Lt => flags(a, b, rows, |a, b| a < b),
        BinOp::Le => flags(a, b, rows, |a, b| a <= b),
        BinOp::Gt => flags(a, b, rows, |a, b| a > b),
        _ => flags(a, b, rows, |a, b| a >= b),
    }
}

/// Like [`zip`]. A comparison with a constant uses the widest vectors.
fn flags<T: Copy>(a: &PrimOperand<T>, b: &PrimOperand<T>, rows: usize, test: impl Fn(T, T) -> bool) -> Vec<bool> {
    let (PrimOperand::Each(column), &PrimOperand::One(constant)) = (a, b) else { return zip(a, b, rows, test) };
    let mut flags = vec![false; column.values.len()];
    InstructionSet::detect().run(
        #[inline(always)]
        || {
            for (flag, value) in flags.iter_mut().zip(&*column.values) {
                *flag = test(*value, constant);
            }
        },
    );
    flags
}

/// The orderings that satisfy an operator: bit 0 is less, 1 equal, 2 greater.
#[derive(Clone, Copy)]
struct Accept(u8);

impl Accept {
    #[inline]
    fn accepts(self, order: Ordering) -> bool {
        self.0 >> (order as i8 + 1) & 1 == 1
    }
}

fn ordered(op: BinOp) -> Accept {
    Accept(match op {
        BinOp::Lt => 0b001,
        BinOp::Le => 0b011,
        BinOp::Eq => 0b010,
        BinOp::Ge => 0b110,
        BinOp::Gt => 0b100,
        _ => 0b101,
    })
}

fn int_float(op: BinOp, ints: &PrimOperand<i64>, floats: &PrimOperand<f64>, rows: usize) -> Vec<bool> {
    match (ints, floats) {
        (ints, PrimOperand::One(float)) => match int_bound(op, *float) {
            IntBound::Always(answer) => vec![answer; rows],
            IntBound::Int(op, bound) => holds(op, ints, &PrimOperand::One(bound), rows),
        },
        (PrimOperand::One(int), floats) if exact(*int) => holds(op, &PrimOperand::One(*int as f64), floats, rows),
        _ => {
            let accept = ordered(op);
            zip(ints, floats, rows, |int, float| accept.accepts(compare_int_float(int, float)))
        }
    }
}

/// Returns whether this int is exactly representable as a float.
fn exact(int: i64) -> bool {
    int.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS
}

/// The integer comparison that is equivalent to a comparison with a float constant.
enum IntBound {
    Always(bool),
    Int(BinOp, i64),
}

fn int_bound(op: BinOp, float: f64) -> IntBound {
    if float >= TWO_POW_63 {
        return IntBound::Always(matches!(op, BinOp::Lt | BinOp::Le | BinOp::Ne));
    }
    if float < -TWO_POW_63 {
        return IntBound::Always(matches!(op, BinOp::Gt | BinOp::Ge | BinOp::Ne));
    }
    let floor = float.floor() as i64;
    let whole = float.floor() == float;
    match op {
        BinOp::Eq | BinOp::Ne if !whole => IntBound::Always(op == BinOp::Ne),
        BinOp::Lt if !whole => IntBound::Int(BinOp::Le, floor),
        BinOp::Ge if !whole => IntBound::Int(BinOp::Gt, floor),
        op => IntBound::Int(op, floor),
    }
}

fn texts(op: BinOp, a: &TextOperand, b: &TextOperand, rows: usize) -> PredicateResult {
    let equality = matches!(op, BinOp::Eq | BinOp::Ne);
    match (a, b) {
        (TextOperand::Each(column), TextOperand::One(text)) | (TextOperand::One(text), TextOperand::Each(column))
            if equality =>
        {
            let text = text.as_bytes();
            let want = op == BinOp::Eq;
            eval_predicate(rows, |row| Some((column.bytes(row)? == text) == want))
        }
        _ => {
            let accept = ordered(op);
            eval_predicate(rows, |row| Some(accept.accepts(a.bytes(row)?.cmp(b.bytes(row)?))))
        }
    }
}

/// Compares mixed values row by row. The common case is ints and floats against a constant.
fn values(op: BinOp, a: &Operand, b: &Operand, rows: usize) -> PredicateResult {
    match (a, b) {
        (Operand::Column(Column::Any(values)), Operand::Const(Value::Int(number))) => {
            return numbers(op, values, b, |int| int.cmp(number), |float| compare_int_float(*number, float).reverse());
        }
        (Operand::Column(Column::Any(values)), Operand::Const(Value::Float(number))) => {
            let floats = |float: f64| float.partial_cmp(number).unwrap_or(Ordering::Equal);
            return numbers(op, values, b, |int| compare_int_float(int, *number), floats);
        }
        _ => {}
    }
    let mut left = Value::Null;
    let mut right = Value::Null;
    eval_predicate(rows, |row| match ops::binary(op, a.at(row, &mut left), b.at(row, &mut right)) {
        Value::Bool(answer) => Some(answer),
        _ => None,
    })
}

#[inline(always)]
fn numbers(
    op: BinOp,
    values: &[Value],
    number: &Operand,
    ints: impl Fn(i64) -> Ordering,
    floats: impl Fn(f64) -> Ordering,
) -> PredicateResult {
    let accept = ordered(op);
    let mut scratch = Value::Null;
    let number = number.at(0, &mut scratch);
    eval_predicate(values.len(), |row| match &values[row] {
        Value::Int(int) => Some(accept.accepts(ints(*int))),
        Value::Float(float) => Some(accept.accepts(floats(*float))),
        other => match ops::binary(op, other, number) {
            Value::Bool(answer) => Some(answer),
            _ => None,
        },
    })
}

/// Flags computed row by row; `None` is null.
pub fn eval_predicate(rows: usize, answer: impl FnMut(usize) -> Option<bool>) -> PredicateResult {
    let answers: Vec<Option<bool>> = (0..rows).map(answer).collect();
    let values = answers.iter().map(|answer| *answer == Some(true)).collect();
    PredicateResult::Rows(values, super::operand::flags(answers.iter().map(Option::is_some)))
}
