//! Serializes the rows of all outputs as one RFC 4180 CSV table.
//!
//! ```text
//! event_type,timestamp,sensor,fahrenheit,room,mean
//! Hot,2026-01-01T08:00:35Z,s1,142.7,,
//! Rooms,2026-01-01T08:01:00Z,,,oven,55.0
//! ```
//! A single table with one header can be opened in a spreadsheet and filtered by type. There is one column per field
//! name, across all outputs.
//!
//! Invariant: except in a batch, no string is interpreted as a formula. One that starts like one is prefixed with an apostrophe.

use super::Encoder;
use rarog_columns::batch::Rows;
use rarog_columns::column::Column;
use rarog_plan::plan::Layout;
use rarog_plan::value::Value;
use rarog_plan::value::text::{is_number, write_json, write_time};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Columns that every row has.
const ENVELOPE: [&str; 2] = ["event_type", "timestamp"];
/// The JSON column for fields without a column. A record that is passed through can have arbitrary fields.
const OTHERS: &str = "other_fields";

/// The columns of all outputs of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsvTable {
    columns: Vec<Arc<str>>,
    has_others: bool,
}

impl CsvTable {
    /// Creates a table for records of these layouts.
    pub fn new<'l>(layouts: impl IntoIterator<Item = &'l Layout>) -> CsvTable {
        let mut table = CsvTable { columns: ENVELOPE.map(Arc::from).to_vec(), has_others: false };
        for layout in layouts {
            table.has_others |= layout.open;
            for column in layout.columns.iter().filter(|column| !column.hidden) {
                if !table.columns.contains(&column.name) {
                    table.columns.push(column.name.clone());
                }
            }
        }
        table
    }

    /// Appends the header row.
    pub fn header(&self, out: &mut Vec<u8>) {
        let others = self.has_others.then_some(OTHERS);
        for (index, name) in self.columns.iter().map(|name| &**name).chain(others).enumerate() {
            separate(out, index);
            text(out, name);
        }
        out.push(b'\n');
    }

    /// Returns the encoder for the records of one layout.
    pub fn encoder(&self, layout: &Layout) -> CsvEncoder {
        let record = Encoder::new(layout);
        let source = |name: &Arc<str>| CellSource {
            field: record.fields.iter().find(|field| field.name == *name).map(|field| (field.column, field.keep_null)),
            envelope: match &**name {
                "event_type" => Envelope::EventType,
                "timestamp" => Envelope::Time,
                _ => Envelope::None,
            },
        };
        let is_plain = record.fields.iter().all(|field| field.shadows.is_empty() && self.columns.contains(&field.name));
        let sources = is_plain.then(|| self.columns.iter().map(source).collect());
        CsvEncoder { table: self.clone(), record, sources }
    }

    /// Appends a record that is passed through, or has several fields of one name.
    fn row_of_json(&self, out: &mut Vec<u8>, encoder: &Encoder, rows: &Rows, row: usize) {
        let mut record = Vec::new();
        encoder.record(&mut record, rows, row);
        let mut fields: BTreeMap<String, &RawValue> =
            serde_json::from_slice(&record).expect("encoders write objects with unique keys");
        for (index, name) in self.columns.iter().enumerate() {
            separate(out, index);
            match (fields.remove(&**name), &**name) {
                (Some(value), _) => cell(out, value.get()),
                (None, "event_type") => text(out, rows.event.get(row)),
                (None, "timestamp") => write_time(out, rows.time[row]),
                (None, _) => {}
            }
        }
        if self.has_others {
            separate(out, self.columns.len());
            if !fields.is_empty() {
                text(out, &serde_json::to_string(&fields).expect("raw JSON values serialize"));
            }
        }
        out.push(b'\n');
    }
}

/// Writes the records of one layout to a [`CsvTable`].
#[derive(Clone, Debug)]
pub struct CsvEncoder {
    table: CsvTable,
    record: Encoder,
    /// For each column of the table.
    sources: Option<Vec<CellSource>>,
}

#[derive(Clone, Copy, Debug)]
struct CellSource {
    /// A column of the layout, and whether it keeps a null.
    field: Option<(usize, bool)>,
    /// What the cell has if the record lacks the field.
    envelope: Envelope,
}

#[derive(Clone, Copy, Debug)]
enum Envelope {
    None,
    EventType,
    Time,
}

impl CsvEncoder {
    /// Appends a record.
    pub fn row(&self, out: &mut Vec<u8>, rows: &Rows, row: usize) {
        let (Some(sources), None) = (&self.sources, &rows.whole) else {
            return self.table.row_of_json(out, &self.record, rows, row);
        };
        for (index, CellSource { field, envelope }) in sources.iter().enumerate() {
            separate(out, index);
            if field.is_some_and(|(column, keeps_null)| column_cell(out, &rows.columns[column], row) || keeps_null) {
                continue;
            }
            match envelope {
                Envelope::None => {}
                Envelope::EventType => text(out, rows.event.get(row)),
                Envelope::Time => write_time(out, rows.time[row]),
            }
        }
        if self.table.has_others {
            out.push(b',');
        }
        out.push(b'\n');
    }
}

/// Returns `false` for null.
fn column_cell(out: &mut Vec<u8>, column: &Column, row: usize) -> bool {
    match column {
        Column::Null(_) | Column::Bool(_) | Column::Int(_) | Column::Float(_) => super::cell(out, column, row),
        Column::Str(texts) => texts.get(row).map(|value| text(out, value)).is_some(),
        Column::Time(times) => times.get(row).map(|ns| write_time(out, ns)).is_some(),
        Column::Duration(_) | Column::Any(_) | Column::Json(_) => {
            let mut json = Vec::new();
            let has_value = super::cell(&mut json, column, row);
            cell(out, str::from_utf8(&json).expect("JSON is text"));
            has_value
        }
    }
}

/// Appends values as one row, without a line break.
pub(super) fn values<'v>(out: &mut Vec<u8>, values: impl Iterator<Item = &'v Value>) {
    let mut json = String::new();
    for (index, value) in values.enumerate() {
        separate(out, index);
        if let Value::Str(value) = value {
            text(out, value);
        } else {
            json.clear();
            write_json(&mut json, value);
            cell(out, &json);
        }
    }
}

/// Like [`values`], but formulas are not escaped. A string is quoted if that is necessary, or with `quotes_all`.
pub(super) fn verbatim_values<'v>(out: &mut Vec<u8>, row: impl Iterator<Item = &'v Value>, quotes_all: bool) {
    for (index, value) in row.enumerate() {
        separate(out, index);
        match value {
            Value::Str(text) if quotes_all || needs_quotes(text) => quoted(out, "", text),
            Value::Str(text) => out.extend_from_slice(text.as_bytes()),
            _ => values(out, std::iter::once(value)),
        }
    }
}

fn separate(out: &mut Vec<u8>, index: usize) {
    if index > 0 {
        out.push(b',');
    }
}

/// Appends a value given as JSON.
fn cell(out: &mut Vec<u8>, json: &str) {
    match json.as_bytes().first() {
        Some(b'"') => text(out, &serde_json::from_str::<String>(json).expect("encoders write valid texts")),
        Some(b'[' | b'{') => text(out, json),
        _ if json == "null" => {}
        _ => out.extend_from_slice(json.as_bytes()),
    }
}

/// Appends a string, quoted if necessary.
fn text(out: &mut Vec<u8>, text: &str) {
    let is_plain = |byte: &u8| *byte >= b' ' && !matches!(byte, b',' | b'"' | b';');
    if let bytes @ ([first, .., last] | [first @ last]) = text.as_bytes()
        && first.is_ascii_alphanumeric()
        && last.is_ascii_graphic()
        && bytes.iter().all(is_plain)
    {
        return out.extend_from_slice(bytes);
    }
    let is_formula = text.starts_with(['=', '+', '-', '@', '\t', '\r', '\n', '＝', '＋', '－', '＠']);
    // Negative numbers need no escaping, but a spreadsheet would drop a leading plus.
    let is_negative = text.starts_with('-') && is_number(text);
    let apostrophe = if is_formula && !is_negative { "'" } else { "" };
    if !needs_quotes(text) {
        out.extend_from_slice(apostrophe.as_bytes());
        out.extend_from_slice(text.as_bytes());
        return;
    }
    quoted(out, apostrophe, text);
}

fn needs_quotes(text: &str) -> bool {
    text.contains([',', '"', '\n', '\r', ';', '\t']) || text.trim().len() < text.len()
}

fn quoted(out: &mut Vec<u8>, prefix: &str, text: &str) {
    out.push(b'"');
    out.extend_from_slice(prefix.as_bytes());
    out.extend_from_slice(text.replace('"', "\"\"").as_bytes());
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_quoted_and_formulas_escaped() {
        for (json, expected) in [
            ("\"dry\"", "dry"),
            ("\"a, b\"", "\"a, b\""),
            ("\"say \\\"hi\\\"\"", "\"say \"\"hi\"\"\""),
            ("\"two\\nlines\"", "\"two\nlines\""),
            ("\" x\"", "\" x\""),
            ("\"=1+1\"", "'=1+1"),
            ("\"@SUM(A1, A2)\"", "\"'@SUM(A1, A2)\""),
            ("\"+49 30 1234\"", "'+49 30 1234"),
            ("\"-5.5\"", "-5.5"),
            ("\"\\t=1\"", "\"'\t=1\""),
            ("\"-\"", "'-"),
            ("-5", "-5"),
            ("1e300", "1e300"),
            ("null", ""),
            ("true", "true"),
            ("[1,\"x\"]", "\"[1,\"\"x\"\"]\""),
        ] {
            let mut out = Vec::new();
            cell(&mut out, json);
            assert_eq!(String::from_utf8(out).as_deref(), Ok(expected), "{json}");
        }
    }
}
