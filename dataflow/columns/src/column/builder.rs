//! Column builders. Values are appended row by row, and rolled back if the record is rejected.

use crate::column::{Column, JsonColumn, JsonType, Prim, StrColumn};
use crate::json::marked::MARK;
use crate::json::texts::ChunkTexts;
use crate::json::token::{JsonKind, JsonToken};
use crate::json::value;
use crate::span::{NULL_SPAN, StrSpan};
use rarog_plan::eval::convert::integral;
use rarog_plan::value::time::parse_duration;
use rarog_plan::value::written_time::TimeReader;
use rarog_plan::value::{Type, Value};
use std::sync::Arc;

/// How a token is converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Any value.
    Any,
    Bool,
    Int,
    Float,
    Str,
    Time,
    Duration,
    /// A nested type, in full.
    Deep,
    /// A nested type with times in it, which are read from their text.
    DeepWithTimes,
    /// A nested value that has been checked, and whose members have been found, while it was scanned.
    Members,
}

impl Action {
    pub fn of(ty: &Type) -> Action {
        match ty {
            Type::Any => Action::Any,
            Type::Bool => Action::Bool,
            Type::Int => Action::Int,
            Type::Float => Action::Float,
            Type::Str => Action::Str,
            Type::Time => Action::Time,
            Type::Duration => Action::Duration,
            Type::Array(_) | Type::Map(..) | Type::Record(..) if value::holds_times(ty) => Action::DeepWithTimes,
            Type::Null | Type::Array(_) | Type::Map(..) | Type::Record(..) => Action::Deep,
        }
    }
}

/// Values of one primitive type. `valid` stays empty until the first null.
pub struct Scalars<T> {
    values: Vec<T>,
    valid: Vec<bool>,
}

impl<T: Copy + Default> Scalars<T> {
    fn new(rows: usize) -> Scalars<T> {
        Scalars { values: Vec::with_capacity(rows), valid: Vec::new() }
    }

    /// `valid` is empty if no value is null.
    pub fn of(values: Vec<T>, valid: Vec<bool>) -> Scalars<T> {
        Scalars { values, valid }
    }

    fn nulls(count: usize, rows: usize) -> Scalars<T> {
        let mut scalars = Scalars::new(rows.max(count));
        if count > 0 {
            scalars.values.resize(count, T::default());
            scalars.valid.resize(count, false);
        }
        scalars
    }

    #[inline(always)]
    fn push(&mut self, value: T) {
        self.values.push(value);
        if !self.valid.is_empty() {
            self.valid.push(true);
        }
    }

    #[cold]
    fn push_null(&mut self) {
        self.valid.resize(self.values.len(), true);
        self.valid.push(false);
        self.values.push(T::default());
    }

    fn truncate(&mut self, rows: usize) {
        self.values.truncate(rows);
        self.valid.truncate(rows);
    }

    fn finish(self) -> Prim<T> {
        let nulls = self.valid.iter().any(|valid| !valid);
        Prim { values: Arc::new(self.values), valid: nulls.then(|| Arc::new(self.valid)) }
    }

    fn get(&self, row: usize) -> Option<T> {
        self.valid.get(row).is_none_or(|valid| *valid).then(|| self.values[row])
    }
}

/// A column that is being filled.
pub enum ColumnBuilder {
    /// An `any` field that has only had nulls so far.
    Nulls(usize),
    Bool(Scalars<bool>),
    Int(Scalars<i64>),
    Float(Scalars<f64>),
    Time(Scalars<i64>),
    Duration(Scalars<i64>),
    Str(Vec<StrSpan>),
    /// JSON texts, starting with an array or object.
    Json(Vec<StrSpan>),
    Values(Vec<Value>),
}

impl ColumnBuilder {
    /// An empty column for a field of this declared type.
    pub fn new(ty: &Type, rows: usize) -> ColumnBuilder {
        match ty {
            Type::Any => ColumnBuilder::Nulls(0),
            Type::Bool => ColumnBuilder::Bool(Scalars::new(rows)),
            Type::Int => ColumnBuilder::Int(Scalars::new(rows)),
            Type::Float => ColumnBuilder::Float(Scalars::new(rows)),
            Type::Time => ColumnBuilder::Time(Scalars::new(rows)),
            Type::Duration => ColumnBuilder::Duration(Scalars::new(rows)),
            Type::Str => ColumnBuilder::Str(Vec::with_capacity(rows)),
            Type::Array(_) | Type::Map(..) | Type::Record(..) => ColumnBuilder::Json(Vec::with_capacity(rows)),
            Type::Null => ColumnBuilder::Values(Vec::new()),
        }
    }

    #[inline]
    pub fn push_null(&mut self) {
        match self {
            ColumnBuilder::Nulls(count) => *count += 1,
            ColumnBuilder::Bool(scalars) => scalars.push_null(),
            ColumnBuilder::Int(scalars) | ColumnBuilder::Time(scalars) | ColumnBuilder::Duration(scalars) => {
                scalars.push_null()
            }
            ColumnBuilder::Float(scalars) => scalars.push_null(),
            ColumnBuilder::Str(spans) | ColumnBuilder::Json(spans) => spans.push((NULL_SPAN, 0)),
            ColumnBuilder::Values(values) => values.push(Value::Null),
        }
    }

    /// Appends a bool to a column of bools.
    #[inline]
    pub fn push_bool(&mut self, bool: bool) {
        if let ColumnBuilder::Bool(scalars) = self {
            scalars.push(bool);
        }
    }

    /// Appends an int. Returns `None` if the column has another type.
    #[inline(always)]
    pub fn push_int(&mut self, int: i64) -> Option<()> {
        let ColumnBuilder::Int(scalars) = self else { return None };
        scalars.push(int);
        Some(())
    }

    /// Appends a float. Returns `None` if the column has another type.
    #[inline(always)]
    pub fn push_float(&mut self, float: f64) -> Option<()> {
        let ColumnBuilder::Float(scalars) = self else { return None };
        scalars.push(float);
        Some(())
    }

    /// Appends a timestamp. Returns `None` if the column has another type.
    #[inline(always)]
    pub fn push_time(&mut self, ns: i64) -> Option<()> {
        let ColumnBuilder::Time(scalars) = self else { return None };
        scalars.push(ns);
        Some(())
    }

    /// Changes a value, if this is a column of times.
    #[inline]
    pub fn replace_time(&mut self, row: usize, ns: i64) {
        if let ColumnBuilder::Time(scalars) = self {
            scalars.values[row] = ns;
        }
    }

    /// Appends a string without escapes. Returns `None` if the column has another type.
    #[inline(always)]
    pub fn push_span(&mut self, span: StrSpan) -> Option<()> {
        let ColumnBuilder::Str(spans) = self else { return None };
        spans.push(span);
        Some(())
    }

    /// Appends a token of the most common kinds. Returns `None` unless it has the column's type.
    #[inline(always)]
    pub fn push_same(&mut self, token: JsonToken, texts: &mut ChunkTexts<'_>) -> Option<()> {
        match token.kind {
            JsonKind::Text => self.push_span(token.span()),
            JsonKind::Int => self.push_int(token.int()),
            JsonKind::Float => self.push_float(token.float()).map(|()| texts.check_float(token)),
            _ => None,
        }
    }

    pub fn truncate(&mut self, rows: usize) {
        match self {
            ColumnBuilder::Nulls(count) => *count = rows.min(*count),
            ColumnBuilder::Bool(scalars) => scalars.truncate(rows),
            ColumnBuilder::Int(scalars) | ColumnBuilder::Time(scalars) | ColumnBuilder::Duration(scalars) => {
                scalars.truncate(rows)
            }
            ColumnBuilder::Float(scalars) => scalars.truncate(rows),
            ColumnBuilder::Str(spans) | ColumnBuilder::Json(spans) => spans.truncate(rows),
            ColumnBuilder::Values(values) => values.truncate(rows),
        }
    }

    /// Appends a value as its text, which has been checked against the declared type. Returns `None` if the column has
    /// non-JSON values.
    #[inline(never)]
    pub fn push_json(&mut self, token: JsonToken, texts: &mut ChunkTexts<'_>) -> Option<()> {
        if let ColumnBuilder::Nulls(count) = *self {
            *self = ColumnBuilder::Json(vec![(NULL_SPAN, 0); count]);
        }
        let ColumnBuilder::Json(spans) = self else { return None };
        spans.push(match token.kind {
            JsonKind::Null => (NULL_SPAN, 0),
            JsonKind::Nested => token.span(),
            JsonKind::Time => texts.add(&format!("{MARK}time\":{}}}", texts.json(token))),
            _ => texts.add(&texts.json(token)),
        });
        Some(())
    }

    /// Appends an array, an object or a marked value to the column of an `any` field.
    #[inline(never)]
    fn push_nested(&mut self, token: JsonToken, texts: &mut ChunkTexts<'_>, times: &TimeReader) {
        texts.check_nested(token, &Type::Any);
        let keeps_text = matches!(self, ColumnBuilder::Json(_)) || !texts.raw(token).starts_with(MARK);
        if keeps_text && self.push_json(token, texts).is_some() {
            return;
        }
        match texts.value(token, times) {
            Value::Time(ns) => self.push_any(JsonToken::of_time(ns), texts),
            value => {
                if !matches!(self, ColumnBuilder::Values(_)) {
                    self.widen(JsonKind::Nested, texts);
                }
                if let ColumnBuilder::Values(values) = self {
                    values.push(value);
                }
            }
        }
    }

    /// Appends a token that is not nested to the column of an `any` field.
    #[inline]
    pub fn push_any(&mut self, token: JsonToken, texts: &mut ChunkTexts<'_>) {
        match (&mut *self, token.kind) {
            (ColumnBuilder::Int(scalars), JsonKind::Int) => scalars.push(token.int()),
            (ColumnBuilder::Float(scalars), JsonKind::Float) => scalars.push(token.float()),
            (ColumnBuilder::Bool(scalars), JsonKind::False | JsonKind::True) => {
                scalars.push(token.kind == JsonKind::True)
            }
            (ColumnBuilder::Str(spans), JsonKind::Text | JsonKind::Escaped) => spans.push(texts.span(token)),
            (ColumnBuilder::Time(scalars), JsonKind::Time) => scalars.push(token.int()),
            (_, JsonKind::Null) => self.push_null(),
            (ColumnBuilder::Values(values), _) => values.push(texts.scalar(token)),
            (ColumnBuilder::Json(_), _) => _ = self.push_json(token, texts),
            _ => {
                self.widen(token.kind, texts);
                self.push_any(token, texts);
            }
        }
    }

    /// Widens the column so that it also accepts values of this kind.
    #[cold]
    fn widen(&mut self, kind: JsonKind, texts: &ChunkTexts<'_>) {
        let rows = texts.text.len() / 128;
        *self = match (std::mem::replace(self, ColumnBuilder::Nulls(0)), kind) {
            (ColumnBuilder::Nulls(count), JsonKind::Int) => ColumnBuilder::Int(Scalars::nulls(count, rows)),
            (ColumnBuilder::Nulls(count), JsonKind::Float) => ColumnBuilder::Float(Scalars::nulls(count, rows)),
            (ColumnBuilder::Nulls(count), JsonKind::Time) => ColumnBuilder::Time(Scalars::nulls(count, rows)),
            (ColumnBuilder::Nulls(count), JsonKind::False | JsonKind::True) => {
                ColumnBuilder::Bool(Scalars::nulls(count, rows))
            }
            (ColumnBuilder::Nulls(count), JsonKind::Text | JsonKind::Escaped) => {
                ColumnBuilder::Str(vec![(NULL_SPAN, 0); count])
            }
            (other, _) => ColumnBuilder::Values(other.into_values(texts)),
        };
    }

    fn into_values(self, texts: &ChunkTexts<'_>) -> Vec<Value> {
        fn values<T: Copy + Default>(scalars: &Scalars<T>, of: impl Fn(T) -> Value) -> Vec<Value> {
            (0..scalars.values.len()).map(|row| scalars.get(row).map_or(Value::Null, &of)).collect()
        }
        match self {
            ColumnBuilder::Nulls(count) => vec![Value::Null; count],
            ColumnBuilder::Bool(scalars) => values(&scalars, Value::Bool),
            ColumnBuilder::Int(scalars) => values(&scalars, Value::Int),
            ColumnBuilder::Float(scalars) => values(&scalars, Value::Float),
            ColumnBuilder::Time(scalars) => values(&scalars, Value::Time),
            ColumnBuilder::Duration(scalars) => values(&scalars, Value::Duration),
            ColumnBuilder::Str(spans) => {
                let text =
                    |span: &StrSpan| if span.0 == NULL_SPAN { Value::Null } else { Value::Str(texts.at(*span).into()) };
                spans.iter().map(text).collect()
            }
            ColumnBuilder::Json(_) => unreachable!("it accepts any value"),
            ColumnBuilder::Values(values) => values,
        }
    }

    pub fn finish(self, text: &Arc<str>, extra: &Arc<str>, ty: &Type, times: &TimeReader) -> Column {
        match self {
            ColumnBuilder::Json(spans) => {
                let texts = StrColumn { text: text.clone(), extra: extra.clone(), spans: Arc::new(spans) };
                let is_nested =
                    |json: &[u8]| matches!(json.first(), Some(b'{' | b'[')) && !json.starts_with(MARK.as_bytes());
                let are_nested = (0..texts.spans.len()).all(|row| texts.bytes(row).is_none_or(is_nested));
                let json = JsonColumn::new(texts, Arc::new(JsonType { ty: ty.clone(), times: times.clone() }));
                if are_nested { Column::Json(Arc::new(json)) } else { json.values().clone() }
            }
            ColumnBuilder::Nulls(count) => Column::Null(count),
            ColumnBuilder::Bool(scalars) => Column::Bool(scalars.finish()),
            ColumnBuilder::Int(scalars) => Column::Int(scalars.finish()),
            ColumnBuilder::Float(scalars) => Column::Float(scalars.finish()),
            ColumnBuilder::Time(scalars) => Column::Time(scalars.finish()),
            ColumnBuilder::Duration(scalars) => Column::Duration(scalars.finish()),
            ColumnBuilder::Str(spans) => {
                Column::Str(StrColumn { text: text.clone(), extra: extra.clone(), spans: Arc::new(spans) })
            }
            ColumnBuilder::Values(values) => Column::Any(Arc::new(values)),
        }
    }
}

/// Converts a token to a declared `int`, unless only its digits give the exact value.
#[inline(always)]
fn int(token: JsonToken) -> Option<i64> {
    match token.kind {
        JsonKind::Int => Some(token.int()),
        JsonKind::Float => {
            integral(token.float()).filter(|int| int.unsigned_abs() < 1 << 53 || token.source().is_none())
        }
        _ => None,
    }
}

#[inline(always)]
fn float(token: JsonToken) -> Option<f64> {
    match token.kind {
        JsonKind::Float => Some(token.float()),
        JsonKind::Int => Some(token.int() as f64),
        _ => None,
    }
}

fn bool(token: JsonToken) -> Option<bool> {
    matches!(token.kind, JsonKind::False | JsonKind::True).then_some(token.kind == JsonKind::True)
}

/// Parses a number or string token as a timestamp.
#[inline(always)]
pub fn time_of(token: JsonToken, texts: &ChunkTexts<'_>, times: &TimeReader) -> Option<i64> {
    match token.kind {
        JsonKind::Int => times.int(token.int()).ok(),
        JsonKind::Text => times.text(texts.raw(token)).ok(),
        JsonKind::Time => Some(token.int()),
        JsonKind::Escaped | JsonKind::Float | JsonKind::Nested => value::read_time(&texts.json(token), times).ok(),
        _ => None,
    }
}

fn duration(token: JsonToken, texts: &ChunkTexts<'_>) -> Option<i64> {
    if token.is_text() { texts.with_text(token, parse_duration) } else { None }
}

/// Appends a token to the column of a declared field. Returns `None` on a type mismatch.
#[inline(always)]
pub fn push(
    build: &mut ColumnBuilder,
    action: Action,
    ty: &Type,
    token: JsonToken,
    texts: &mut ChunkTexts<'_>,
    times: &TimeReader,
) -> Option<()> {
    push_plain(build, action, ty, token, texts, times).or_else(|| push_coerced(build, ty, token, texts, times))
}

/// Appends a token that needs coercion, such as a number in a string. Returns `None` on a type mismatch.
#[cold]
fn push_coerced(
    build: &mut ColumnBuilder,
    ty: &Type,
    token: JsonToken,
    texts: &mut ChunkTexts<'_>,
    times: &TimeReader,
) -> Option<()> {
    let value = value::read_as(&texts.json(token), ty, times)?;
    match (build, value) {
        (build, Value::Null) => build.push_null(),
        (ColumnBuilder::Bool(scalars), Value::Bool(bool)) => scalars.push(bool),
        (ColumnBuilder::Int(scalars), Value::Int(int)) => scalars.push(int),
        (ColumnBuilder::Float(scalars), Value::Float(float)) => scalars.push(float),
        (ColumnBuilder::Time(scalars), Value::Time(ns)) => scalars.push(ns),
        (ColumnBuilder::Duration(scalars), Value::Duration(ns)) => scalars.push(ns),
        (ColumnBuilder::Str(spans), Value::Str(text)) => spans.push(texts.add(&text)),
        (ColumnBuilder::Values(values), value) => values.push(value),
        _ => return None,
    }
    Some(())
}

/// Appends a token that needs no coercion. Otherwise returns `None` and leaves the column unchanged.
#[inline(always)]
fn push_plain(
    build: &mut ColumnBuilder,
    action: Action,
    ty: &Type,
    token: JsonToken,
    texts: &mut ChunkTexts<'_>,
    times: &TimeReader,
) -> Option<()> {
    match (action, &mut *build) {
        (Action::Any, _) if token.kind == JsonKind::Nested => build.push_nested(token, texts, times),
        (Action::Any, _) => {
            if token.kind == JsonKind::Float {
                texts.check_float(token);
            }
            build.push_any(token, texts);
        }
        (_, _) if token.kind == JsonKind::Null => build.push_null(),
        (Action::Float, ColumnBuilder::Float(scalars)) => {
            scalars.push(float(token)?);
            texts.check_float(token);
        }
        (Action::Int, ColumnBuilder::Int(scalars)) => scalars.push(int(token)?),
        (Action::Str, ColumnBuilder::Str(spans)) if token.is_text() => spans.push(texts.span(token)),
        (Action::Bool, ColumnBuilder::Bool(scalars)) => scalars.push(bool(token)?),
        (Action::Time, ColumnBuilder::Time(scalars)) => scalars.push(time_of(token, texts, times)?),
        (Action::Duration, ColumnBuilder::Duration(scalars)) => scalars.push(duration(token, texts)?),
        // A member, which has been checked with its field.
        (Action::Deep | Action::DeepWithTimes, ColumnBuilder::Json(_)) => {
            texts.check_nested(token, ty);
            build.push_json(token, texts)?;
        }
        _ => return None,
    }
    Some(())
}

/// Returns whether a token is valid for a declared type.
#[inline(always)]
pub fn fits(action: Action, ty: &Type, token: JsonToken, texts: &ChunkTexts<'_>, times: &TimeReader) -> bool {
    fits_plainly(action, token, texts, times) || value::read_as(&texts.json(token), ty, times).is_some()
}

/// Returns whether a token is valid for a declared type without coercion, and without a look at nested values.
#[inline(always)]
pub fn fits_plainly(action: Action, token: JsonToken, texts: &ChunkTexts<'_>, times: &TimeReader) -> bool {
    token.kind == JsonKind::Null
        || match action {
            Action::Any => true,
            Action::Float => matches!(token.kind, JsonKind::Int | JsonKind::Float),
            Action::Int => int(token).is_some(),
            Action::Str => token.is_text(),
            Action::Bool => bool(token).is_some(),
            Action::Time => time_of(token, texts, times).is_some(),
            Action::Duration => duration(token, texts).is_some(),
            Action::Deep | Action::DeepWithTimes | Action::Members => false,
        }
}
