//! Serializes rows as JSON: the envelope for stdout, the flat object for sinks, or only the fields.
//!
//! A whole record is written with all its fields in order. Otherwise the visible columns are written, omitting nulls
//! unless the item keeps them. Invariant: the keys of an object are unique.

pub mod alert;
mod copy;
pub mod csv;
mod payload;
mod prometheus;
mod raw;
mod required;
mod result;

pub use alert::AlertText;
pub use payload::{EncodedPayload, PayloadEncoder};
pub use result::ResultEncoder;

use copy::JsonCopier;
use indexmap::IndexMap;
use rarog_columns::batch::Rows;
use rarog_columns::column::{Column, from_values};
use rarog_columns::json::token::{JsonKind, JsonToken};
use rarog_plan::plan::Layout;
use rarog_plan::value::text::{
    TextSink, write_duration, write_float, write_int, write_json, write_json_string, write_time,
};
use rarog_plan::value::{Map, Value};
use raw::RawFields;
use std::sync::Arc;

/// Serializes the records of one layout.
#[derive(Clone, Debug)]
pub struct Encoder {
    fields: Vec<EncodedColumn>,
}

/// A visible column.
#[derive(Clone, Debug)]
struct EncodedColumn {
    column: usize,
    name: Arc<str>,
    /// `"name":`
    key: Vec<u8>,
    keep_null: bool,
    /// Later columns with the same name, whose values override this one.
    shadows: Vec<usize>,
}

/// The envelope keys that a flat object already has as fields.
#[derive(Clone, Copy, Default)]
struct EnvelopeKeys {
    event_type: bool,
    timestamp: bool,
}

impl Encoder {
    pub fn new(layout: &Layout) -> Encoder {
        let shown = || layout.columns.iter().enumerate().filter(|(_, column)| !column.hidden);
        let fields = shown().map(|(column, def)| {
            let mut key = Vec::with_capacity(def.name.len() + 3);
            write_json_string(&mut key, &def.name);
            key.push(b':');
            let later = shown().filter(|(other, of)| *other > column && of.name == def.name);
            let shadows = later.map(|(other, _)| other).collect();
            EncodedColumn { column, name: def.name.clone(), key, keep_null: def.keep_null, shadows }
        });
        Encoder { fields: fields.collect() }
    }

    /// Appends the line of `--output jsonl`: `{"event_type":"S","timestamp":"…","data":{…}}`.
    pub fn jsonl(&self, out: &mut Vec<u8>, rows: &Rows, row: usize) {
        out.extend_from_slice(b"{\"event_type\":");
        write_json_string(out, rows.event.get(row));
        out.extend_from_slice(b",\"timestamp\":");
        time(out, rows.time[row]);
        out.extend_from_slice(b",\"data\":");
        self.record(out, rows, row);
        out.extend_from_slice(b"}\n");
    }

    /// Appends the flat object that sinks send: `{"event_type":…,"timestamp":…,fields…}`. Fields with these two names
    /// override the envelope.
    pub fn flat(&self, out: &mut Vec<u8>, rows: &Rows, row: usize) {
        let record = FieldSource::of(rows, row);
        let taken = match &record {
            FieldSource::Raw(fields) => {
                EnvelopeKeys { event_type: fields.has_event_type, timestamp: fields.has_timestamp }
            }
            FieldSource::Map(map) => {
                EnvelopeKeys { event_type: map.contains_key("event_type"), timestamp: map.contains_key("timestamp") }
            }
            FieldSource::Columns => self.taken(rows, row),
        };
        let mut separator = b'{';
        if !taken.event_type {
            out.extend_from_slice(b"{\"event_type\":");
            write_json_string(out, rows.event.get(row));
            separator = b',';
        }
        if !taken.timestamp {
            out.push(separator);
            out.extend_from_slice(b"\"timestamp\":");
            time(out, rows.time[row]);
            separator = b',';
        }
        self.fields(out, &record, rows, row, separator);
    }

    /// Appends only the fields: `{…}`.
    pub fn record(&self, out: &mut Vec<u8>, rows: &Rows, row: usize) {
        self.fields(out, &FieldSource::of(rows, row), rows, row, b'{');
    }

    /// Returns the fields that [`Encoder::record`] would write.
    fn values(&self, rows: &Rows, row: usize) -> Arc<Map> {
        if let Some(Value::Map(map)) = rows.whole.as_ref().map(|whole| whole.get(row)) {
            return map;
        }
        let values = self.fields.iter().map(|field| (field, rows.columns[field.column].get(row)));
        let shown = values.filter(|(field, value)| field.keep_null || *value != Value::Null);
        Arc::new(shown.map(|(field, value)| (field.name.clone(), value)).collect())
    }

    /// Like [`Encoder::values`], for all rows.
    pub fn field_columns(&self, rows: &Rows) -> IndexMap<Arc<str>, Column> {
        if rows.whole.is_none() && self.fields.iter().all(|field| field.shadows.is_empty()) {
            return self.fields.iter().map(|of| (of.name.clone(), rows.columns[of.column].parsed().clone())).collect();
        }
        let mut fields: IndexMap<Arc<str>, Vec<Value>> = IndexMap::new();
        for row in 0..rows.len() {
            for (name, value) in &*self.values(rows, row) {
                fields.entry(name.clone()).or_insert_with(|| vec![Value::Null; rows.len()])[row] = value.clone();
            }
        }
        fields.into_iter().map(|(name, values)| (name, from_values(values))).collect()
    }

    /// Appends the fields, starting with `separator`, and the closing brace.
    fn fields(&self, out: &mut Vec<u8>, record: &FieldSource, rows: &Rows, row: usize, separator: u8) {
        match record {
            FieldSource::Raw(fields) => {
                let separator = fields.write(out, separator);
                close(out, separator);
            }
            FieldSource::Map(map) => entries(out, map, separator),
            FieldSource::Columns => self.columns(out, rows, row, separator),
        }
    }

    fn columns(&self, out: &mut Vec<u8>, rows: &Rows, row: usize, mut separator: u8) {
        for field in &self.fields {
            let before = out.len();
            out.push(separator);
            out.extend_from_slice(&field.key);
            let shown = cell(out, &rows.columns[field.column], row) || (field.keep_null && null(out));
            if shown && !self.replaced(field, rows, row) {
                separator = b',';
            } else {
                out.truncate(before);
            }
        }
        close(out, separator);
    }

    /// Returns whether a later column with the same name overrides this field.
    fn replaced(&self, field: &EncodedColumn, rows: &Rows, row: usize) -> bool {
        field.shadows.iter().any(|&column| {
            let keeps = || self.fields.iter().any(|field| field.column == column && field.keep_null);
            rows.columns[column].get(row) != Value::Null || keeps()
        })
    }

    fn taken(&self, rows: &Rows, row: usize) -> EnvelopeKeys {
        let shows = |name: &str| {
            let named = self.fields.iter().filter(|field| &*field.name == name);
            named.into_iter().any(|field| field.keep_null || rows.columns[field.column].get(row) != Value::Null)
        };
        EnvelopeKeys { event_type: shows("event_type"), timestamp: shows("timestamp") }
    }
}

/// Where the fields of a row are.
enum FieldSource {
    /// In the text of a whole record.
    Raw(RawFields),
    /// In a whole record.
    Map(Arc<Map>),
    /// In the columns.
    Columns,
}

impl FieldSource {
    fn of(rows: &Rows, row: usize) -> FieldSource {
        let Some(whole) = &rows.whole else { return FieldSource::Columns };
        if let Some(fields) = RawFields::of(whole, row) {
            return FieldSource::Raw(fields);
        }
        match whole.get(row) {
            Value::Map(map) => FieldSource::Map(map),
            _ => FieldSource::Columns,
        }
    }
}

fn entries(out: &mut Vec<u8>, map: &Map, mut separator: u8) {
    for (name, value) in map {
        out.push(separator);
        separator = b',';
        write_json_string(out, name);
        out.push(b':');
        write_json(out, value);
    }
    close(out, separator);
}

/// Ends an object whose next separator would have been this one.
fn close(out: &mut Vec<u8>, separator: u8) {
    if separator == b'{' {
        out.push(b'{');
    }
    out.push(b'}');
}

fn time(out: &mut Vec<u8>, ns: i64) {
    out.push(b'"');
    write_time(out, ns);
    out.push(b'"');
}

fn duration(out: &mut Vec<u8>, ns: i64) {
    out.push(b'"');
    write_duration(out, ns);
    out.push(b'"');
}

fn null(out: &mut Vec<u8>) -> bool {
    out.extend_from_slice(b"null");
    true
}

/// Appends the value of a row. Appends nothing and returns false if it is null.
fn cell(out: &mut Vec<u8>, column: &Column, row: usize) -> bool {
    fn put<T>(out: &mut Vec<u8>, value: Option<T>, write: impl FnOnce(&mut Vec<u8>, T)) -> bool {
        value.map(|value| write(out, value)).is_some()
    }
    match column {
        Column::Null(_) => false,
        Column::Bool(prim) => put(out, prim.get(row), |out, value| out.push_str(if value { "true" } else { "false" })),
        Column::Int(prim) => put(out, prim.get(row), write_int),
        Column::Float(prim) => put(out, prim.get(row), write_float),
        Column::Time(prim) => put(out, prim.get(row), time),
        Column::Duration(prim) => put(out, prim.get(row), duration),
        Column::Str(texts) => put(out, texts.get(row), write_json_string),
        Column::Json(json) if json.is_null(row) => false,
        Column::Json(json) if !json.is_unparsed() => {
            let Some(entries) = json.entries() else { return cell(out, json.values(), row) };
            let mut separator = b'{';
            for (name, column) in entries {
                out.push(std::mem::replace(&mut separator, b','));
                write_json_string(out, name);
                out.push(b':');
                if !cell(out, column, row) {
                    null(out);
                }
            }
            close(out, separator);
            true
        }
        Column::Json(json) => put(out, json.texts.get(row), |out, text| {
            let copier = JsonCopier { text, times: &json.json_type.times };
            copier.declared_value(out, JsonToken::spanning(JsonKind::Nested, 0, text.len()), &json.json_type.ty);
        }),
        Column::Any(values) => {
            let value = &values[row];
            put(out, (*value != Value::Null).then_some(value), write_json)
        }
    }
}

/// Appends a row as a line of `--output jsonl`.
pub fn encode_jsonl(out: &mut Vec<u8>, rows: &Rows, layout: &Layout, row: usize) {
    Encoder::new(layout).jsonl(out, rows, row);
}

/// Appends a row as the flat object that sinks send.
pub fn encode_flat(out: &mut Vec<u8>, rows: &Rows, layout: &Layout, row: usize) {
    Encoder::new(layout).flat(out, rows, row);
}

/// Serializes the fields of a row as a JSON object.
pub fn record_json(rows: &Rows, layout: &Layout, row: usize) -> Vec<u8> {
    let mut out = Vec::new();
    Encoder::new(layout).record(&mut out, rows, row);
    out
}

#[cfg(test)]
mod tests;
