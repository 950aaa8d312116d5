//! Built-in functions over columns. Numeric, time and string functions have specialized loops. All others are called
//! per value.

use crate::arithmetic::{checked, finite, map};
use crate::operand::{Operand, OperandView, PrimOperand, each};
use crate::texts;
use rarog_columns::column::{Column, Prim};
use rarog_plan::eval::builtin;
use rarog_plan::eval::ops::truncated;
use rarog_plan::plan::Builtin;
use rarog_plan::value::Value;
use std::sync::Arc;

const NS_PER_MS: i64 = 1_000_000;

/// Returns whether evaluating the function for all rows is cheaper than selecting rows.
pub fn is_cheap(function: Builtin) -> bool {
    use Builtin::*;
    matches!(
        function,
        Abs | Floor
            | Ceil
            | Round
            | Min
            | Max
            | ToInt
            | ToFloat
            | Seconds
            | Millis
            | Nanos
            | IsInt
            | IsFloat
            | IsString
            | IsBool
            | IsArray
            | IsMap
            | IsNull
    )
}

pub fn call(function: Builtin, args: Vec<Operand>, rows: usize) -> Operand {
    let constants = args.iter().map(|arg| if let Operand::Const(value) = arg { Some(value.clone()) } else { None });
    if let Some(mut values) = constants.collect::<Option<Vec<Value>>>() {
        return Operand::Const(builtin::call(function, &mut values));
    }
    let null = |arg: &Operand| matches!(arg, Operand::Const(Value::Null) | Operand::Column(Column::Null(_)));
    if !builtin::handles_null(function) && args.iter().any(null) {
        return Operand::Const(Value::Null);
    }
    let column = match &args[..] {
        [Operand::Column(Column::Time(times)), rest @ ..] if is_same_within_a_second(function, rest) => {
            Some(by_second(function, times, rest))
        }
        [a] => call_unary(function, a, rows),
        [a, Operand::Const(Value::Int(places))] if function == Builtin::Round => round_to(a, *places, rows),
        _ if matches!(function, Builtin::Min | Builtin::Max) => extreme(function, &args, rows),
        _ => None,
    };
    Operand::Column(
        column.or_else(|| texts::call(function, &args, rows)).unwrap_or_else(|| value_by_value(function, &args, rows)),
    )
}

fn value_by_value(function: Builtin, args: &[Operand], rows: usize) -> Column {
    let mut values = Vec::with_capacity(args.len());
    each(rows, |row, scratch| {
        values.clear();
        for arg in args {
            values.push(arg.at(row, scratch).clone());
        }
        builtin::call(function, &mut values)
    })
}

/// Returns whether a function of a time and these further arguments ignores fractions of a second.
fn is_same_within_a_second(function: Builtin, rest: &[Operand]) -> bool {
    use Builtin::*;
    let is_calendar = match (function, rest) {
        (FormatTime, [Operand::Const(Value::Str(format)), ..]) => !format.contains(['f', 'N', 's']),
        _ => matches!(function, Year | Month | Day | Weekday | Hour | Minute | Second | StartOf),
    };
    is_calendar && rest.iter().all(|arg| matches!(arg, Operand::Const(_)))
}

/// Calls the function once for each run of times in the same second.
fn by_second(function: Builtin, times: &Prim<i64>, rest: &[Operand]) -> Column {
    let second = |row| times.get(row).map(|ns: i64| ns.div_euclid(1000 * NS_PER_MS));
    let mut firsts = Vec::new();
    let run = |row: usize| {
        if row == 0 || second(row) != second(row - 1) {
            firsts.push(row as u32);
        }
        firsts.len() as u32 - 1
    };
    let runs: Vec<u32> = (0..times.values.len()).map(run).collect();
    let args = [&[Operand::Column(Column::Time(times.clone()).take(&firsts))], rest].concat();
    value_by_value(function, &args, firsts.len()).take(&runs)
}

fn call_unary(function: Builtin, a: &Operand, rows: usize) -> Option<Column> {
    Some(match (function, a.view()) {
        (Builtin::Floor | Builtin::Ceil | Builtin::Round, OperandView::Int(_)) => same(a),
        (Builtin::Floor, OperandView::Float(floats)) => to_ints(&floats, rows, f64::floor),
        (Builtin::Ceil, OperandView::Float(floats)) => to_ints(&floats, rows, f64::ceil),
        (Builtin::Round, OperandView::Float(floats)) => to_ints(&floats, rows, f64::round),
        (Builtin::ToInt, OperandView::Float(floats)) => to_ints(&floats, rows, |float| float),
        (Builtin::ToInt, OperandView::Int(_)) | (Builtin::ToFloat, OperandView::Float(_)) => same(a),
        (Builtin::ToInt, OperandView::Bool(bools)) => Column::Int(plain(&bools, rows, i64::from)),
        (Builtin::ToInt | Builtin::Millis, OperandView::Time(ns)) | (Builtin::Millis, OperandView::Duration(ns)) => {
            Column::Int(plain(&ns, rows, |ns| ns / NS_PER_MS))
        }
        (Builtin::ToFloat, OperandView::Int(ints)) => Column::Float(plain(&ints, rows, |int| int as f64)),
        (Builtin::ToFloat, OperandView::Bool(bools)) => Column::Float(plain(&bools, rows, f64::from)),
        (Builtin::Nanos, OperandView::Duration(ns)) => Column::Int(plain(&ns, rows, |ns| ns)),
        (Builtin::Seconds, OperandView::Duration(ns)) => Column::Float(plain(&ns, rows, |ns| ns as f64 / 1e9)),
        (Builtin::Abs, OperandView::Float(floats)) => Column::Float(plain(&floats, rows, f64::abs)),
        (Builtin::Abs, OperandView::Int(ints)) => Column::Int(checked_one(&ints, rows, i64::checked_abs)),
        (Builtin::Abs, OperandView::Duration(ns)) => Column::Duration(checked_one(&ns, rows, i64::checked_abs)),
        (_, OperandView::Float(floats)) => call_math(function, &floats, rows, |float| float)?,
        (_, OperandView::Int(ints)) => call_math(function, &ints, rows, |int| int as f64)?,
        _ => return None,
    })
}

/// Returns the column unchanged.
fn same(a: &Operand) -> Column {
    match a {
        Operand::Column(column) => column.clone(),
        Operand::Const(_) => Column::Null(0),
    }
}

fn plain<T: Copy, R: Clone>(a: &PrimOperand<T>, rows: usize, f: impl Fn(T) -> R) -> Prim<R> {
    Prim { values: Arc::new(map(a, rows, f)), valid: a.valid().clone() }
}

fn checked_one(a: &PrimOperand<i64>, rows: usize, f: impl Fn(i64) -> Option<i64>) -> Prim<i64> {
    checked(a, &PrimOperand::One(()), rows, |a, ()| f(a))
}

fn to_ints(floats: &PrimOperand<f64>, rows: usize, f: impl Fn(f64) -> f64) -> Column {
    Column::Int(checked(floats, &PrimOperand::One(()), rows, |float, ()| truncated(f(float))))
}

#[inline(always)]
fn call_math<T: Copy>(function: Builtin, a: &PrimOperand<T>, rows: usize, float: impl Fn(T) -> f64) -> Option<Column> {
    let f = match function {
        Builtin::Sqrt => f64::sqrt,
        Builtin::Ln => f64::ln,
        Builtin::Log10 => f64::log10,
        Builtin::Exp => f64::exp,
        Builtin::Sin => f64::sin,
        Builtin::Cos => f64::cos,
        Builtin::Tan => f64::tan,
        _ => return None,
    };
    Some(Column::Float(finite(map(a, rows, |a| f(float(a))), a.valid().clone())))
}

fn round_to(a: &Operand, places: i64, rows: usize) -> Option<Column> {
    let rounding = rarog_plan::eval::builtin::DecimalRounding::new(places);
    let round = |float: f64| rounding.apply(float);
    Some(Column::Float(match a.view() {
        OperandView::Float(floats) => finite(map(&floats, rows, round), floats.valid().clone()),
        OperandView::Int(ints) => finite(map(&ints, rows, |int| round(int as f64)), ints.valid().clone()),
        _ => return None,
    }))
}

/// Row-wise minimum or maximum of columns of one type. The first wins on a tie.
fn extreme(function: Builtin, args: &[Operand], rows: usize) -> Option<Column> {
    let greatest = function == Builtin::Max;
    let (first, rest) = args.split_first()?;
    let mut best = first.clone();
    for arg in rest {
        let column = match (best.view(), arg.view()) {
            (OperandView::Float(a), OperandView::Float(b)) => Column::Float(better(&a, &b, rows, greatest)),
            (OperandView::Int(a), OperandView::Int(b)) => Column::Int(better(&a, &b, rows, greatest)),
            (OperandView::Time(a), OperandView::Time(b)) => Column::Time(better(&a, &b, rows, greatest)),
            (OperandView::Duration(a), OperandView::Duration(b)) => Column::Duration(better(&a, &b, rows, greatest)),
            _ => return None,
        };
        best = Operand::Column(column);
    }
    let ordered = matches!(
        best.view(),
        OperandView::Float(_) | OperandView::Int(_) | OperandView::Time(_) | OperandView::Duration(_)
    );
    match best {
        Operand::Column(column) if ordered => Some(column),
        _ => None,
    }
}

fn better<T: Copy + PartialOrd>(a: &PrimOperand<T>, b: &PrimOperand<T>, rows: usize, greatest: bool) -> Prim<T> {
    let values = if greatest {
        super::operand::zip(a, b, rows, |a, b| if b > a { b } else { a })
    } else {
        super::operand::zip(a, b, rows, |a, b| if b < a { b } else { a })
    };
    Prim { values: Arc::new(values), valid: super::operand::both(a.valid(), b.valid()) }
}
