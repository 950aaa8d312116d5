//! Columns: the physical representation of one field across the rows of a batch.
//!
//! A column whose static type is `any` takes the narrowest physical type that holds its values in this batch; mixed and
//! nested values are tagged ([`Column::Any`]). `2` and `2.0` stay distinct. Columns are cheap to clone (shared buffers).

pub mod builder;
mod json;
pub mod json_parts;

pub use json::{JsonColumn, JsonType, MemberPath, PATH_NAMES};

use crate::span::{EXTRA_BIT, NULL_SPAN, StrSpan};
use rarog_plan::model::InputColumn;
use rarog_plan::value::Value;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// Values of one primitive type. `valid` is `None` when no row is null; the value of a null row is unspecified.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Prim<T> {
    /// One per row.
    pub values: Arc<Vec<T>>,
    /// One per row: false is null.
    pub valid: Option<Arc<Vec<bool>>>,
}

/// Strings as spans into shared buffers. `text` is usually the input chunk itself (zero-copy), and `extra` holds
/// unescaped or computed strings. A start of [`NULL_SPAN`] is null, and [`EXTRA_BIT`] selects `extra`.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct StrColumn {
    pub text: Arc<str>,
    pub extra: Arc<str>,
    /// One per row.
    pub spans: Arc<Vec<StrSpan>>,
}

impl StrColumn {
    /// Returns the bytes of a row's string, or `None` for null. This avoids the character boundary checks of
    /// [`StrColumn::get`].
    #[inline]
    pub fn bytes(&self, row: usize) -> Option<&[u8]> {
        let (start, len) = self.spans[row];
        if start == NULL_SPAN {
            return None;
        }
        let (buffer, start) = if start & EXTRA_BIT != 0 {
            (self.extra.as_bytes(), (start & !EXTRA_BIT) as usize)
        } else {
            (self.text.as_bytes(), start as usize)
        };
        Some(&buffer[start..start + len as usize])
    }

    /// Returns the string in a row, or `None` for null.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&str> {
        let (start, len) = self.spans[row];
        if start == NULL_SPAN {
            return None;
        }
        let (buffer, start) = if start & EXTRA_BIT != 0 {
            (&self.extra, (start & !EXTRA_BIT) as usize)
        } else {
            (&self.text, start as usize)
        };
        Some(&buffer[start..start + len as usize])
    }

    /// Returns the span of `part`, which is a slice of the string in `row`.
    #[inline]
    pub fn span_of(&self, row: usize, part: &str) -> StrSpan {
        let start = self.spans[row].0;
        let buffer = if start & EXTRA_BIT == 0 { &self.text } else { &self.extra };
        ((part.as_ptr().addr() - buffer.as_ptr().addr()) as u32 | start & EXTRA_BIT, part.len() as u32)
    }

    /// Returns a column of other spans in the same buffers.
    pub fn with_spans(&self, spans: Vec<StrSpan>) -> Column {
        Column::Str(StrColumn { text: self.text.clone(), extra: self.extra.clone(), spans: Arc::new(spans) })
    }

    /// Returns a slice of each string, without copying.
    pub fn parts<'c>(&'c self, mut part: impl FnMut(usize, &'c str) -> Option<&'c str>) -> Column {
        let span = |row| Some(self.span_of(row, part(row, self.get(row)?)?));
        self.with_spans((0..self.spans.len()).map(span).map(|span| span.unwrap_or((NULL_SPAN, 0))).collect())
    }

    fn take(&self, rows: &[u32]) -> StrColumn {
        let spans = Arc::new(gather(&self.spans, rows));
        StrColumn { text: self.text.clone(), extra: self.extra.clone(), spans }
    }

    /// Returns the total length of the strings.
    pub fn text_bytes(&self) -> usize {
        self.spans.iter().map(|(_, len)| *len as usize).sum()
    }

    /// Returns the start of each string and the end of the last, if [`StrColumn::text`] begins with them in order.
    pub fn offsets(&self) -> Option<Vec<i64>> {
        let mut offsets = Vec::with_capacity(self.spans.len() + 1);
        let mut end = 0;
        offsets.push(0);
        for &(start, len) in self.spans.iter() {
            match start {
                NULL_SPAN => {}
                _ if start == end => end += len,
                _ => return None,
            }
            offsets.push(end.into());
        }
        Some(offsets)
    }

    /// Copies the strings out of their shared buffers, in the order of the rows.
    pub fn compact(&self) -> Column {
        // A copy of a fixed size needs no call. The next string overwrites its excess.
        const BLOCK: usize = 16;
        let bytes = self.text_bytes();
        if bytes >= EXTRA_BIT as usize {
            return StrColumn::from_texts((0..self.spans.len()).map(|row| self.get(row)));
        }
        let mut buffer = vec![0; bytes + BLOCK];
        let mut end = 0;
        let copy = |&(start, len): &StrSpan| {
            if start == NULL_SPAN {
                return (NULL_SPAN, 0);
            }
            let source = if start & EXTRA_BIT == 0 { &self.text } else { &self.extra };
            let source = &source.as_bytes()[(start & !EXTRA_BIT) as usize..];
            let target = &mut buffer[end..];
            let block = source.first_chunk::<BLOCK>().zip(target.first_chunk_mut()).map(|(from, to)| *to = *from);
            if block.is_none() || len as usize > BLOCK {
                target[..len as usize].copy_from_slice(&source[..len as usize]);
            }
            end += len as usize;
            (end as u32 - len, len)
        };
        let spans = Arc::new(self.spans.iter().map(copy).collect());
        let text = simdutf8::basic::from_utf8(&buffer[..end]).expect("spans begin and end at character boundaries");
        Column::Str(StrColumn { text: text.into(), extra: Arc::default(), spans })
    }

    /// Copies strings into one buffer. Falls back to [`Column::Any`] if they are too large for spans to address.
    pub fn from_texts<'t>(texts: impl Iterator<Item = Option<&'t str>> + Clone) -> Column {
        let bytes: usize = texts.clone().map(|text| text.map_or(0, str::len)).sum();
        StrColumn::build(bytes, texts.clone(), |buffer, text| buffer.push_str(text)).unwrap_or_else(|| {
            let value = |text: Option<&str>| text.map_or(Value::Null, |text| Value::Str(text.into()));
            Column::Any(Arc::new(texts.map(value).collect()))
        })
    }

    /// Writes one string per row (`None` is null) into a buffer of `bytes` bytes. Returns `None` if it is too large for
    /// spans.
    pub fn build<R>(
        bytes: usize,
        rows: impl Iterator<Item = Option<R>>,
        mut write: impl FnMut(&mut String, R),
    ) -> Option<Column> {
        if bytes >= EXTRA_BIT as usize {
            return None;
        }
        let mut buffer = String::with_capacity(bytes);
        let mut spans = Vec::with_capacity(rows.size_hint().0);
        for row in rows {
            spans.push(match row {
                Some(row) => {
                    let start = buffer.len();
                    write(&mut buffer, row);
                    (start as u32, (buffer.len() - start) as u32)
                }
                None => (NULL_SPAN, 0),
            });
        }
        let fits = buffer.len() < EXTRA_BIT as usize;
        fits.then(|| Column::Str(StrColumn { text: buffer.into(), extra: "".into(), spans: Arc::new(spans) }))
    }
}

/// A column of a batch.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(remote = "Self")]
pub enum Column {
    /// All rows are null.
    Null(usize),
    Bool(Prim<bool>),
    Int(Prim<i64>),
    /// Always finite.
    Float(Prim<f64>),
    /// Nanoseconds since the Unix epoch.
    Time(Prim<i64>),
    /// Nanoseconds.
    Duration(Prim<i64>),
    Str(StrColumn),
    /// Mixed or nested values.
    Any(Arc<Vec<Value>>),
    /// Arrays and maps that have not been parsed yet. They are serialized as their values.
    #[serde(skip)]
    Json(Arc<JsonColumn>),
}

impl InputColumn for Column {
    fn value(&self, row: usize) -> Value {
        self.get(row)
    }

    fn floats(&self) -> Option<&[f64]> {
        if let Column::Float(Prim { values, valid: None }) = self { Some(values.as_slice()) } else { None }
    }

    fn text(&self, row: usize) -> Option<&str> {
        if let Column::Str(texts) = self { texts.get(row) } else { None }
    }
}

impl Serialize for Column {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Column::serialize(self.parsed(), serializer)
    }
}

impl<'de> Deserialize<'de> for Column {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Column, D::Error> {
        Column::deserialize(deserializer)
    }
}

fn is_valid(valid: &Option<Arc<Vec<bool>>>, row: usize) -> bool {
    valid.as_ref().is_none_or(|valid| valid[row])
}

impl<T: Copy> Prim<T> {
    /// Returns the value in a row, or `None` for null.
    #[inline]
    pub fn get(&self, row: usize) -> Option<T> {
        is_valid(&self.valid, row).then(|| self.values[row])
    }

    fn take(&self, rows: &[u32]) -> Prim<T> {
        let valid = self.valid.as_ref();
        Prim { values: Arc::new(gather(&self.values, rows)), valid: valid.map(|valid| Arc::new(gather(valid, rows))) }
    }

    /// Concatenates parts. A part of another type is treated as all nulls.
    fn concat<'p>(parts: &[&'p Column], prim: impl Fn(&'p Column) -> Option<&'p Prim<T>>, filler: T) -> Prim<T>
    where
        T: 'p,
    {
        let rows = parts.iter().map(|part| part.len()).sum();
        let nulls = parts.iter().any(|part| prim(part).is_none_or(|prim| prim.valid.is_some()));
        let mut values = Vec::with_capacity(rows);
        let mut valid = Vec::with_capacity(if nulls { rows } else { 0 });
        for part in parts {
            match prim(part) {
                Some(prim) => values.extend_from_slice(&prim.values),
                None => values.resize(values.len() + part.len(), filler),
            }
            match prim(part) {
                _ if !nulls => {}
                Some(Prim { valid: Some(own), .. }) => valid.extend_from_slice(own),
                own => valid.resize(values.len(), own.is_some()),
            }
        }
        Prim { values: Arc::new(values), valid: nulls.then(|| Arc::new(valid)) }
    }

    pub fn collect(values: impl Iterator<Item = Option<T>>, unspecified: T) -> Prim<T> {
        let (values, valid): (Vec<T>, Vec<bool>) =
            values.map(|value| (value.unwrap_or(unspecified), value.is_some())).unzip();
        let valid = (!valid.iter().all(|valid| *valid)).then(|| Arc::new(valid));
        Prim { values: Arc::new(values), valid }
    }
}

impl Column {
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Column::Null(len) => *len,
            Column::Bool(prim) => prim.values.len(),
            Column::Int(prim) | Column::Time(prim) | Column::Duration(prim) => prim.values.len(),
            Column::Float(prim) => prim.values.len(),
            Column::Str(texts) => texts.spans.len(),
            Column::Any(values) => values.len(),
            Column::Json(json) => json.texts.spans.len(),
        }
    }

    /// Returns the same values in a column that is not [`Column::Json`].
    #[inline]
    pub fn parsed(&self) -> &Column {
        if let Column::Json(json) = self { json.values() } else { self }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn get(&self, row: usize) -> Value {
        let value = match self {
            Column::Null(_) => None,
            Column::Bool(prim) => prim.get(row).map(Value::Bool),
            Column::Int(prim) => prim.get(row).map(Value::Int),
            Column::Float(prim) => prim.get(row).map(Value::Float),
            Column::Time(prim) => prim.get(row).map(Value::Time),
            Column::Duration(prim) => prim.get(row).map(Value::Duration),
            Column::Str(texts) => texts.get(row).map(|text| Value::Str(text.into())),
            Column::Any(values) => Some(values[row].clone()),
            Column::Json(json) => Some(json.get(row)),
        };
        value.unwrap_or_default()
    }

    /// Like assigning [`Column::get`]. Common types are written in place, because copying a value that was just built stalls.
    #[inline(always)]
    pub fn read_into(&self, row: usize, into: &mut Value) {
        match self {
            Column::Int(Prim { values, valid: None }) => *into = Value::Int(values[row]),
            Column::Float(Prim { values, valid: None }) => *into = Value::Float(values[row]),
            Column::Time(Prim { values, valid: None }) => *into = Value::Time(values[row]),
            other => *into = other.get(row),
        }
    }

    /// Gathers the rows with these indices, in this order.
    pub fn take(&self, rows: &[u32]) -> Column {
        match self {
            Column::Null(_) => Column::Null(rows.len()),
            Column::Bool(prim) => Column::Bool(prim.take(rows)),
            Column::Int(prim) => Column::Int(prim.take(rows)),
            Column::Float(prim) => Column::Float(prim.take(rows)),
            Column::Time(prim) => Column::Time(prim.take(rows)),
            Column::Duration(prim) => Column::Duration(prim.take(rows)),
            Column::Str(texts) => Column::Str(texts.take(rows)),
            Column::Json(json) => json.take(rows),
            Column::Any(values) => {
                Column::Any(Arc::new(rows.iter().map(|&row| values[row as usize].clone()).collect()))
            }
        }
    }

    /// Like [`Column::take`], with null for each `None`.
    pub fn take_or_null(&self, rows: &[Option<u32>]) -> Column {
        let taken = |texts: &StrColumn| {
            let spans = rows.iter().map(|row| row.map_or((NULL_SPAN, 0), |row| texts.spans[row as usize])).collect();
            StrColumn { spans: Arc::new(spans), ..texts.clone() }
        };
        match self {
            Column::Str(texts) => Column::Str(taken(texts)),
            Column::Json(json) if json.entries().is_none() => {
                Column::Json(Arc::new(JsonColumn::new(taken(&json.texts), json.json_type.clone())))
            }
            _ => from_values(rows.iter().map(|row| row.map_or(Value::Null, |row| self.get(row as usize))).collect()),
        }
    }

    /// Concatenates columns. If their physical types differ, the result has the narrowest type that holds all values.
    pub fn concat(parts: &[&Column]) -> Column {
        if let [only] = parts {
            return (*only).clone();
        }
        macro_rules! prims {
            ($kind:ident, $filler:expr) => {
                Column::$kind(Prim::concat(
                    parts,
                    |part| if let Column::$kind(prim) = part { Some(prim) } else { None },
                    $filler,
                ))
            };
        }
        let mut typed = parts.iter().filter(|part| !matches!(part, Column::Null(_)));
        let Some(first) = typed.next() else { return Column::Null(parts.iter().map(|part| part.len()).sum()) };
        let same = typed.all(|part| std::mem::discriminant(*part) == std::mem::discriminant(*first));
        match first {
            Column::Bool(_) if same => prims!(Bool, false),
            Column::Int(_) if same => prims!(Int, 0),
            Column::Float(_) if same => prims!(Float, 0.0),
            Column::Time(_) if same => prims!(Time, 0),
            Column::Duration(_) if same => prims!(Duration, 0),
            Column::Str(first) if same && shared_buffers(first, parts) => Column::Str(StrColumn {
                text: first.text.clone(),
                extra: first.extra.clone(),
                spans: Arc::new(parts.iter().flat_map(|part| spans(part)).collect()),
            }),
            Column::Str(_) if same => StrColumn::from_texts(parts.iter().flat_map(|part| texts(part))),
            _ => from_values(parts.iter().flat_map(|part| (0..part.len()).map(|row| part.get(row))).collect()),
        }
    }
}

fn shared_buffers(first: &StrColumn, parts: &[&Column]) -> bool {
    parts.iter().all(|part| match part {
        Column::Str(texts) => Arc::ptr_eq(&texts.text, &first.text) && Arc::ptr_eq(&texts.extra, &first.extra),
        _ => true,
    })
}

/// Returns the spans of a string or null column.
fn spans(part: &Column) -> impl Iterator<Item = StrSpan> {
    (0..part.len()).map(move |row| if let Column::Str(texts) = part { texts.spans[row] } else { (NULL_SPAN, 0) })
}

/// Returns the values of a string or null column.
fn texts(part: &Column) -> impl Iterator<Item = Option<&str>> + Clone {
    (0..part.len()).map(move |row| if let Column::Str(texts) = part { texts.get(row) } else { None })
}

/// Returns the physical column type that a value needs, or `None` for null, which fits any.
fn kind(value: &Value) -> Option<u8> {
    Some(match value {
        Value::Null => return None,
        Value::Bool(_) => 0,
        Value::Int(_) => 1,
        Value::Float(_) => 2,
        Value::Time(_) => 3,
        Value::Duration(_) => 4,
        Value::Str(_) => 5,
        Value::Array(_) | Value::Map(_) => 6,
    })
}

/// A column of the narrowest physical type that holds these values.
pub fn from_values(values: Vec<Value>) -> Column {
    let mut kinds = values.iter().filter_map(kind);
    let Some(first) = kinds.next() else { return Column::Null(values.len()) };
    if first == 6 || kinds.any(|other| other != first) {
        return Column::Any(Arc::new(values));
    }
    let ints = |value: &Value| match value {
        Value::Int(int) | Value::Time(int) | Value::Duration(int) => Some(*int),
        _ => None,
    };
    match first {
        0 => Column::Bool(Prim::collect(
            values.iter().map(|v| if let Value::Bool(b) = v { Some(*b) } else { None }),
            false,
        )),
        1 => Column::Int(Prim::collect(values.iter().map(ints), 0)),
        2 => Column::Float(Prim::collect(
            values.iter().map(|v| if let Value::Float(f) = v { Some(*f) } else { None }),
            0.0,
        )),
        3 => Column::Time(Prim::collect(values.iter().map(ints), 0)),
        4 => Column::Duration(Prim::collect(values.iter().map(ints), 0)),
        _ => StrColumn::from_texts(values.iter().map(|v| if let Value::Str(text) = v { Some(&**text) } else { None })),
    }
}

/// Returns the values with these indices. Blocks of four save most of the loop's overhead.
pub fn gather<T: Copy>(values: &[T], rows: &[u32]) -> Vec<T> {
    let (blocks, rest) = rows.as_chunks::<4>();
    let mut gathered = Vec::with_capacity(blocks.len() + 1);
    gathered.extend(blocks.iter().map(|block| block.map(|row| values[row as usize])));
    let mut gathered = gathered.into_flattened();
    gathered.extend(rest.iter().map(|row| values[*row as usize]));
    gathered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(column: &Column) -> Vec<Value> {
        (0..column.len()).map(|row| column.get(row)).collect()
    }

    #[test]
    fn values_round_trip() {
        let text = |text: &str| Value::Str(text.into());
        let samples = [
            vec![Value::Int(2), Value::Null, Value::Int(-1)],
            vec![Value::Int(2), Value::Float(2.0)],
            vec![text("é"), Value::Null, text("")],
            vec![Value::Null, Value::Null],
            vec![Value::Time(1), Value::Time(2)],
            vec![Value::Bool(true), text("x")],
        ];
        for sample in samples {
            let column = from_values(sample.clone());
            assert_eq!(values(&column), sample);
            let taken = column.take(&[1, 0]);
            assert_eq!(values(&taken), [sample[1].clone(), sample[0].clone()]);
            let twice = Column::concat(&[&column, &taken]);
            assert_eq!(values(&twice), [sample, values(&taken)].concat());
        }
    }

    #[test]
    fn concat_handles_mixed_types() {
        let text = |text: &str| Value::Str(text.into());
        let parts = [
            vec![text("a"), Value::Null],
            vec![Value::Null; 2],
            vec![text("bc")],
            vec![Value::Int(1), Value::Null],
            vec![Value::Int(2)],
            vec![],
            vec![Value::Float(2.0)],
            vec![Value::Bool(true), Value::Int(3)],
        ];
        let columns = parts.clone().map(from_values);
        for first in 0..parts.len() {
            for last in first..parts.len() {
                for middle in first..=last {
                    let picked = [first, middle, last];
                    let whole = Column::concat(&picked.map(|part| &columns[part]));
                    assert_eq!(values(&whole), picked.map(|part| parts[part].clone()).concat());
                }
            }
        }
        let cut = Column::concat(&[&columns[0], &columns[0].take(&[0])]);
        assert!(matches!((&cut, &columns[0]), (Column::Str(a), Column::Str(b)) if Arc::ptr_eq(&a.text, &b.text)));
    }

    #[test]
    fn compact_keeps_strings() {
        let text = |text: &str| Value::Str(text.into());
        let texts = (0..40)
            .map(|length| if length == 7 { Value::Null } else { text(&"aé"[..1 + length % 2 * 2].repeat(length / 2)) });
        let all = from_values(texts.collect());
        let picked = all.take(&(0..40).rev().chain([1, 2, 2]).collect::<Vec<_>>());
        let Column::Str(texts) = &picked else { panic!("{picked:?}") };
        assert_eq!(values(&texts.compact()), values(&picked));
    }

    #[test]
    fn ints_and_floats_stay_distinct() {
        assert!(matches!(from_values(vec![Value::Int(2), Value::Null]), Column::Int(_)));
        assert!(matches!(from_values(vec![Value::Int(2), Value::Float(2.0)]), Column::Any(_)));
    }
}
