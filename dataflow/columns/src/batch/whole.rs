//! Original records, kept as raw spans of their chunk and materialized lazily, so that a filter before an output pays
//! only for the records that pass.
//!
//! Invariant: a raw row materializes to the values that the decoder would have put into columns. Declared fields are
//! converted, the key that specified the type is omitted, and the last of duplicate keys wins.

use crate::batch::Rows;
use crate::json::value::{DeclaredFields, read_fields};
use rarog_plan::plan::Layout;
use rarog_plan::value::{Map, Value};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// The declared fields of each input, used to convert raw records when they are materialized.
pub type DeclaredInputs = Arc<Vec<DeclaredFields>>;

/// The complete records of a batch, one per row, as raw text or as values.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Whole {
    /// Spans of JSON objects in one chunk.
    Raw {
        /// The chunk's text.
        text: Arc<str>,
        /// Per row: start and length of the object that holds the fields, and the plan's input that it belongs to.
        rows: Arc<Vec<RawRow>>,
        /// Declared types by input.
        declared: DeclaredInputs,
    },
    /// Materialized records, each a [`Value::Map`].
    Values(Arc<Vec<Value>>),
    /// Like `Raw`, for a format other than JSON. Only a chunk's own records have this form, and taking rows converts it.
    #[serde(skip)]
    Typed { records: Arc<dyn RecordText>, rows: Arc<Vec<RawRow>>, declared: DeclaredInputs },
}

/// The records of a chunk in a format other than JSON.
pub trait RecordText: std::fmt::Debug + Send + Sync {
    /// Returns the record that has this span in the chunk's text.
    fn json(&self, span: Range<usize>) -> Cow<'_, str>;

    /// Returns the approximate memory usage in bytes.
    fn size(&self) -> usize;

    /// Returns whether its nulls are empty cells, which stand for fields that a record lacks.
    fn is_tabular(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct JsonText(Arc<str>);

impl RecordText for JsonText {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        Cow::Borrowed(&self.0[span])
    }

    fn size(&self) -> usize {
        self.0.len()
    }
}

/// The texts of several chunks, as if one followed the other.
#[derive(Debug, Default)]
struct JoinedTexts {
    /// Each with its start.
    parts: Vec<(usize, Arc<dyn RecordText>)>,
    end: u32,
}

impl JoinedTexts {
    /// Appends a text that has these rows, and returns its start.
    fn push(&mut self, text: Arc<dyn RecordText>, rows: &[RawRow]) -> u32 {
        let start = self.end;
        self.parts.push((start as usize, text));
        self.end += rows.iter().map(|row| row.start + row.len).max().unwrap_or(0) + 1;
        start
    }
}

impl RecordText for JoinedTexts {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        let (start, text) = &self.parts[self.parts.partition_point(|(start, _)| *start <= span.start) - 1];
        text.json(span.start - start..span.end - start)
    }

    fn size(&self) -> usize {
        self.parts.iter().map(|(_, text)| text.size()).sum()
    }
}

/// The location of a record in its chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RawRow {
    /// First byte of the object.
    pub start: u32,
    /// Length in bytes.
    pub len: u32,
    /// Index into the plan's inputs.
    pub input: u32,
    /// The key that specified the type and is therefore not a field: 0 none, 1 `event_type`, 2 `type`; or [`IN_DATA`].
    pub type_key: u8,
}

/// [`RawRow::type_key`] of an object whose fields are nested in its `data` member.
pub const IN_DATA: u8 = 3;

/// Returns the name of the key for a [`RawRow::type_key`] code.
pub fn type_key(code: u8) -> Option<&'static str> {
    match code {
        1 => Some("event_type"),
        2 => Some("type"),
        _ => None,
    }
}

/// Fields of a raw record, declared ones converted.
fn materialise(text: &str, row: RawRow, declared: &DeclaredInputs) -> Map {
    let object = &text[row.start as usize..row.start as usize + row.len as usize];
    let mut map = read_fields(object, declared.get(row.input as usize), row.type_key == IN_DATA);
    if let Some(key) = type_key(row.type_key) {
        map.shift_remove(key);
    }
    map
}

impl Whole {
    pub fn len(&self) -> usize {
        match self {
            Whole::Raw { rows, .. } | Whole::Typed { rows, .. } => rows.len(),
            Whole::Values(values) => values.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the record of a row has a field with the value null. Quick for one that has no nulls.
    pub fn has_null(&self, row: usize, field: &str) -> bool {
        let span = |rows: &[RawRow]| rows[row].start as usize..(rows[row].start + rows[row].len) as usize;
        let may_have = match self {
            Whole::Raw { text, rows, .. } => text[span(rows)].contains("null"),
            Whole::Typed { records, rows, .. } => !records.is_tabular() && records.json(span(rows)).contains("null"),
            Whole::Values(_) => true,
        };
        may_have && matches!(self.get(row), Value::Map(record) if record.get(field) == Some(&Value::Null))
    }

    /// Returns whether the record of a row is present. A chunk from another process has only those that may be late.
    #[inline]
    pub fn has(&self, row: usize) -> bool {
        match self {
            Whole::Raw { rows, .. } | Whole::Typed { rows, .. } => rows.get(row).is_some_and(|row| row.len > 0),
            Whole::Values(values) => row < values.len(),
        }
    }

    /// Returns the record of a row as an ordered map.
    pub fn get(&self, row: usize) -> Value {
        match self {
            Whole::Raw { text, rows, declared } => Value::Map(Arc::new(materialise(text, rows[row], declared))),
            Whole::Values(values) => values[row].clone(),
            Whole::Typed { .. } => self.take(&[row as u32]).get(0),
        }
    }

    /// Returns the plan input that a row came from, if known.
    #[inline]
    pub fn input(&self, row: usize) -> Option<u32> {
        match self {
            Whole::Raw { rows, .. } | Whole::Typed { rows, .. } => Some(rows[row].input),
            Whole::Values(_) => None,
        }
    }

    /// Gathers the rows with these indices, in this order.
    pub fn take(&self, indices: &[u32]) -> Whole {
        match self {
            Whole::Raw { text, rows, declared } => {
                let rows = Arc::new(indices.iter().map(|&row| rows[row as usize]).collect());
                Whole::Raw { text: text.clone(), rows, declared: declared.clone() }
            }
            Whole::Values(values) => {
                Whole::Values(Arc::new(indices.iter().map(|&row| values[row as usize].clone()).collect()))
            }
            Whole::Typed { records, rows, declared } => {
                let mut text = String::new();
                let convert = |&row: &u32| {
                    let row = rows[row as usize];
                    let start = text.len();
                    text += &records.json(row.start as usize..(row.start + row.len) as usize);
                    RawRow { start: start as u32, len: (text.len() - start) as u32, ..row }
                };
                let rows = Arc::new(indices.iter().map(convert).collect());
                Whole::Raw { text: text.into(), rows, declared: declared.clone() }
            }
        }
    }

    /// Converts typed records to JSON.
    pub fn into_raw(self) -> Whole {
        if matches!(self, Whole::Typed { .. }) { self.take(&(0..self.len() as u32).collect::<Vec<_>>()) } else { self }
    }

    /// Concatenates `parts`. Parts of the same chunk stay raw.
    pub fn concat(parts: &[&Whole]) -> Whole {
        if let [only] = parts {
            return (*only).clone();
        }
        if let Some(raw) = Whole::concat_raw(parts) {
            return raw;
        }
        Whole::Values(Arc::new(parts.iter().flat_map(|part| (0..part.len()).map(|row| part.get(row))).collect()))
    }

    fn concat_raw(parts: &[&Whole]) -> Option<Whole> {
        let Whole::Raw { text, declared, .. } = parts.first()? else { return None };
        let mut all = Vec::with_capacity(parts.iter().map(|part| part.len()).sum());
        for part in parts {
            match part {
                Whole::Raw { text: other, rows, declared: types }
                    if Arc::ptr_eq(text, other) && Arc::ptr_eq(declared, types) =>
                {
                    all.extend_from_slice(rows);
                }
                _ => return None,
            }
        }
        Some(Whole::Raw { text: text.clone(), rows: Arc::new(all), declared: declared.clone() })
    }

    /// Gathers the records of several chunks of one decoder without materializing them. `order` has the index of each
    /// record's part, and its index there.
    pub fn interleave(parts: &[&Whole], order: impl Iterator<Item = (usize, usize)>) -> Whole {
        let mut texts = JoinedTexts::default();
        let mut placed = Vec::new();
        for part in parts {
            let (text, rows, declared): (Arc<dyn RecordText>, _, _) = match part {
                Whole::Raw { text, rows, declared } => (Arc::new(JsonText(text.clone())), rows, declared),
                Whole::Typed { records, rows, declared } => (records.clone(), rows, declared),
                Whole::Values(_) => return Whole::Values(Arc::new(order.map(|(of, at)| parts[of].get(at)).collect())),
            };
            placed.push((texts.push(text, rows), rows, declared));
        }
        let shifted = |(part, index): (usize, usize)| {
            let (start, rows, _) = placed[part];
            RawRow { start: start + rows[index].start, ..rows[index] }
        };
        let rows = Arc::new(order.map(shifted).collect());
        let declared = placed.first().map(|(.., declared)| Arc::clone(declared)).unwrap_or_default();
        Whole::Typed { records: Arc::new(texts), rows, declared }
    }

    /// Builds records from the visible columns of a layout, omitting nulls unless the column keeps them.
    pub fn of_columns(rows: &Rows, layout: &Layout) -> Whole {
        let record = |row| Value::Map(Arc::new(Whole::fields(rows, layout, row)));
        Whole::Values(Arc::new((0..rows.len()).map(record).collect()))
    }

    /// Returns the visible fields of a row.
    pub fn fields(rows: &Rows, layout: &Layout, row: usize) -> Map {
        let mut map = Map::default();
        for (column, def) in rows.columns.iter().zip(&layout.columns).filter(|(_, def)| !def.hidden) {
            let value = column.get(row);
            if value != Value::Null || def.keep_null {
                map.insert(def.name.clone(), value);
            }
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::EventTypes;
    use crate::column::from_values;
    use rarog_plan::plan::ColumnDef;
    use rarog_plan::value::Type;

    fn raw(lines: &[&str], type_key: u8) -> Whole {
        let text: Arc<str> = lines.concat().into();
        let mut start = 0;
        let mut rows = Vec::new();
        for line in lines {
            rows.push(RawRow { start, len: line.len() as u32, input: 0, type_key });
            start += line.len() as u32;
        }
        let fields = vec![("t".into(), Type::Float), ("absent".into(), Type::Int)];
        let declared = Arc::new(vec![DeclaredFields { fields, ..DeclaredFields::default() }]);
        Whole::Raw { text, rows: Arc::new(rows), declared }
    }

    fn json(value: &Value) -> String {
        rarog_plan::value::text::to_text(value)
    }

    #[test]
    fn raw_records_apply_types_and_omit_type_key() {
        let whole = raw(&[r#"{"type":"A","t":60,"z":{"k":1},"t":61}"#, r#"{"event_type":1}"#], 2);
        assert_eq!(json(&whole.get(0)), r#"{"t":61.0,"z":{"k":1}}"#);
        assert_eq!(json(&whole.get(1)), r#"{"event_type":1}"#);
    }

    #[test]
    fn take_and_concat() {
        let whole = raw(&[r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":3}"#], 0);
        let taken = whole.take(&[2, 0]);
        assert!(matches!(Whole::concat(&[&taken, &whole]), Whole::Raw { .. }));
        let other = raw(&[r#"{"b":1}"#], 0);
        let joined = Whole::concat(&[&taken, &other]);
        let shown: Vec<String> = (0..joined.len()).map(|row| json(&joined.get(row))).collect();
        assert_eq!(shown, [r#"{"a":3}"#, r#"{"a":1}"#, r#"{"b":1}"#]);
    }

    #[test]
    fn of_columns_omits_nulls_and_hidden_columns() {
        let column = |name: &str, keep_null, hidden| ColumnDef { name: name.into(), ty: Type::Any, keep_null, hidden };
        let layout = Layout {
            columns: vec![column("a", false, false), column("b", true, false), column("c", false, true)],
            open: false,
        };
        let values =
            [vec![Value::Int(1), Value::Null], vec![Value::Null, Value::Null], vec![Value::Int(5), Value::Int(6)]];
        let rows = Rows {
            pos: Arc::new(vec![1, 5]),
            time: Arc::new(vec![0, 0]),
            event: EventTypes::One("A".into()),
            columns: values.map(from_values).to_vec(),
            whole: None,
            released: None,
            rank: None,
            tags: None,
        };
        let whole = Whole::of_columns(&rows, &layout);
        assert_eq!(json(&whole.get(0)), r#"{"a":1,"b":null}"#);
        assert_eq!(json(&whole.get(1)), r#"{"b":null}"#);
    }
}
