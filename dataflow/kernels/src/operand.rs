//! The result of an expression over a scope: a scalar or a column.
//!
//! Constants stay scalars up to the root of the expression. A column's physical type is known only per batch, so
//! operators dispatch on the [`OperandView`]s of their operands.

use rarog_columns::column::{Column, Prim, StrColumn, from_values};
use rarog_columns::span::NULL_SPAN;
use rarog_plan::value::Value;
use std::sync::Arc;

/// Which rows are not null; `None`: all.
pub type Valid = Option<Arc<Vec<bool>>>;

/// Values of an expression.
#[derive(Clone, Debug)]
pub enum Operand {
    /// The same for every row.
    Const(Value),
    /// One per row.
    Column(Column),
}

/// A primitive scalar or column. The values of null rows are unspecified.
#[derive(Clone, Copy, Debug)]
pub enum PrimOperand<'a, T> {
    /// The same for every row, not null.
    One(T),
    /// One per row.
    Each(&'a Prim<T>),
}

/// A string scalar or column.
#[derive(Clone, Copy, Debug)]
pub enum TextOperand<'a> {
    /// The same for every row.
    One(&'a str),
    /// One per row.
    Each(&'a StrColumn),
}

/// An operand by its physical type.
#[derive(Clone, Copy, Debug)]
pub enum OperandView<'a> {
    /// Null in every row.
    Null,
    Bool(PrimOperand<'a, bool>),
    Int(PrimOperand<'a, i64>),
    Float(PrimOperand<'a, f64>),
    Time(PrimOperand<'a, i64>),
    Duration(PrimOperand<'a, i64>),
    Str(TextOperand<'a>),
    /// Mixed or nested.
    Any,
}

impl Operand {
    /// The operand by its physical type.
    pub fn view(&self) -> OperandView<'_> {
        match self {
            Operand::Const(value) => match value {
                Value::Null => OperandView::Null,
                Value::Bool(value) => OperandView::Bool(PrimOperand::One(*value)),
                Value::Int(value) => OperandView::Int(PrimOperand::One(*value)),
                Value::Float(value) => OperandView::Float(PrimOperand::One(*value)),
                Value::Time(value) => OperandView::Time(PrimOperand::One(*value)),
                Value::Duration(value) => OperandView::Duration(PrimOperand::One(*value)),
                Value::Str(text) => OperandView::Str(TextOperand::One(text)),
                Value::Array(_) | Value::Map(_) => OperandView::Any,
            },
            Operand::Column(column) => match column {
                Column::Null(_) => OperandView::Null,
                Column::Bool(prim) => OperandView::Bool(PrimOperand::Each(prim)),
                Column::Int(prim) => OperandView::Int(PrimOperand::Each(prim)),
                Column::Float(prim) => OperandView::Float(PrimOperand::Each(prim)),
                Column::Time(prim) => OperandView::Time(PrimOperand::Each(prim)),
                Column::Duration(prim) => OperandView::Duration(PrimOperand::Each(prim)),
                Column::Str(texts) => OperandView::Str(TextOperand::Each(texts)),
                Column::Any(_) | Column::Json(_) => OperandView::Any,
            },
        }
    }

    /// Returns the value of a row, materializing it in `scratch` if it cannot be borrowed.
    #[inline]
    pub fn at<'a>(&'a self, row: usize, scratch: &'a mut Value) -> &'a Value {
        match self {
            Operand::Const(value) => value,
            Operand::Column(Column::Any(values)) => &values[row],
            Operand::Column(column) => {
                *scratch = column.get(row);
                scratch
            }
        }
    }

    /// Which rows are not null.
    pub fn valid(&self, rows: usize) -> Valid {
        match self {
            Operand::Const(Value::Null) | Operand::Column(Column::Null(_)) => Some(Arc::new(vec![false; rows])),
            Operand::Const(_) => None,
            Operand::Column(column) => match column {
                Column::Null(_) => Some(Arc::new(vec![false; rows])),
                Column::Bool(prim) => prim.valid.clone(),
                Column::Int(prim) | Column::Time(prim) | Column::Duration(prim) => prim.valid.clone(),
                Column::Float(prim) => prim.valid.clone(),
                Column::Str(texts) => flags(texts.spans.iter().map(|span| span.0 != NULL_SPAN)),
                Column::Json(json) => flags(json.texts.spans.iter().map(|span| span.0 != NULL_SPAN)),
                Column::Any(values) => flags(values.iter().map(|value| *value != Value::Null)),
            },
        }
    }

    /// See [`Column::take`].
    pub fn take(&self, rows: &[u32]) -> Operand {
        match self {
            Operand::Column(column) => Operand::Column(column.take(rows)),
            constant => constant.clone(),
        }
    }

    /// See [`Column::parsed`].
    pub fn into_parsed(self) -> Operand {
        match self {
            Operand::Column(Column::Json(json)) => Operand::Column(json.values().clone()),
            other => other,
        }
    }

    /// Converts to a column, broadcasting a scalar.
    pub fn into_column(self, rows: usize) -> Column {
        match self {
            Operand::Column(column) => column,
            Operand::Const(value) => repeat(&value, rows),
        }
    }
}

/// A column of one value.
pub fn repeat(value: &Value, rows: usize) -> Column {
    match value {
        Value::Null => Column::Null(rows),
        Value::Bool(value) => Column::Bool(all(vec![*value; rows])),
        Value::Int(value) => Column::Int(all(vec![*value; rows])),
        Value::Float(value) => Column::Float(all(vec![*value; rows])),
        Value::Time(value) => Column::Time(all(vec![*value; rows])),
        Value::Duration(value) => Column::Duration(all(vec![*value; rows])),
        Value::Str(text) if text.len() < NULL_SPAN as usize / 2 => Column::Str(StrColumn {
            text: text.clone(),
            extra: "".into(),
            spans: Arc::new(vec![(0, text.len() as u32); rows]),
        }),
        other => Column::Any(Arc::new(vec![other.clone(); rows])),
    }
}

/// Values without nulls.
fn all<T>(values: Vec<T>) -> Prim<T> {
    Prim { values: Arc::new(values), valid: None }
}

/// Builds a validity mask, or `None` if all flags are set.
pub fn flags(flags: impl Iterator<Item = bool>) -> Valid {
    let flags: Vec<bool> = flags.collect();
    (!flags.iter().all(|flag| *flag)).then(|| Arc::new(flags))
}

/// Rows that are valid in both.
pub fn both(a: &Valid, b: &Valid) -> Valid {
    match (a, b) {
        (None, other) | (other, None) => other.clone(),
        (Some(a), Some(b)) if Arc::ptr_eq(a, b) => Some(a.clone()),
        (Some(a), Some(b)) => Some(Arc::new(a.iter().zip(b.iter()).map(|(a, b)| a & b).collect())),
    }
}

impl<'a, T: Copy> PrimOperand<'a, T> {
    /// Which rows are not null.
    pub fn valid(&self) -> &'a Valid {
        match self {
            PrimOperand::One(_) => &None,
            PrimOperand::Each(prim) => &prim.valid,
        }
    }
}

impl<'a> TextOperand<'a> {
    /// Bytes of a row's text.
    #[inline]
    pub fn bytes(&self, row: usize) -> Option<&'a [u8]> {
        match self {
            TextOperand::One(text) => Some(text.as_bytes()),
            TextOperand::Each(texts) => texts.bytes(row),
        }
    }

    /// Text of a row.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&'a str> {
        match self {
            TextOperand::One(text) => Some(text),
            TextOperand::Each(texts) => texts.get(row),
        }
    }
}

/// Applies `f` to each pair of values, null rows included.
#[inline(always)]
pub fn zip<A: Copy, B: Copy, R: Clone>(
    a: &PrimOperand<A>,
    b: &PrimOperand<B>,
    rows: usize,
    mut f: impl FnMut(A, B) -> R,
) -> Vec<R> {
    match (a, b) {
        (PrimOperand::Each(a), PrimOperand::Each(b)) => {
            a.values.iter().zip(b.values.iter()).map(|(&a, &b)| f(a, b)).collect()
        }
        (PrimOperand::Each(a), PrimOperand::One(b)) => a.values.iter().map(|&a| f(a, *b)).collect(),
        (PrimOperand::One(a), PrimOperand::Each(b)) => b.values.iter().map(|&b| f(*a, b)).collect(),
        (PrimOperand::One(a), PrimOperand::One(b)) => vec![f(*a, *b); rows],
    }
}

/// A column computed value by value.
pub fn each(rows: usize, mut value: impl FnMut(usize, &mut Value) -> Value) -> Column {
    let mut scratch = Value::Null;
    from_values((0..rows).map(|row| value(row, &mut scratch)).collect())
}
