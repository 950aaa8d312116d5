//! Records, results and rows as a table, with a column for each field.

use crate::parts;
use indexmap::{IndexMap, IndexSet};
use maud::{Markup, html};
use rarog_control::overview::Moment;
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of columns. The remaining fields share an extra column.
const COLUMNS: usize = 16;

/// Maximum characters per cell.
const CELL_CHARS: usize = 300;

/// A record, or a row of a table.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ShownRecord {
    /// Its event time, RFC 3339.
    pub timestamp: Option<String>,
    /// Its fields, in their order.
    pub data: IndexMap<String, Value>,
    /// The "Why?" link or button.
    #[serde(skip)]
    pub why: Option<Markup>,
}

impl ShownRecord {
    /// Parses a JSON line. A truncated line is shown as raw text.
    pub fn of(line: &str) -> ShownRecord {
        let as_text = |_| ShownRecord { data: [("(truncated)".into(), line.into())].into(), ..ShownRecord::default() };
        serde_json::from_str(line).unwrap_or_else(as_text)
    }
}

/// Truncates text to `characters`, adding an ellipsis if needed.
pub fn shortened(text: &str, characters: usize) -> String {
    text.char_indices().nth(characters).map_or_else(|| text.into(), |(end, _)| format!("{}…", &text[..end]))
}

/// Rounds to six significant digits, but keeps the integer part and two decimals.
fn rounded(value: f64) -> String {
    let digits = (value.abs().log10().floor() + 1.0).clamp(1.0, 15.0) as usize;
    let scientific = format!("{value:.*e}", (digits + 2).max(6) - 1);
    format!("{:?}", scientific.parse().unwrap_or(value))
}

fn cell(value: Option<&Value>) -> Markup {
    html! {
        @match value {
            None => td {},
            Some(Value::String(text)) => td { (shortened(text, CELL_CHARS)) },
            Some(Value::Null) => td.faint { "null" },
            Some(Value::Number(exact)) if exact.is_f64() => td.number title=(exact) { (rounded(exact.as_f64().unwrap_or_default())) },
            Some(other) => td.number[other.is_number()] { (shortened(&other.to_string(), CELL_CHARS)) },
        }
    }
}

/// Renders records as a table. `name` labels it for screen readers.
pub fn table(name: &str, records: &[ShownRecord]) -> Markup {
    let fields: IndexSet<&String> = records.iter().flat_map(|record| record.data.keys()).collect();
    let columns: Vec<&String> = fields.iter().take(COLUMNS).copied().collect();
    let has_times = records.iter().any(|record| record.timestamp.is_some());
    let has_why = records.iter().any(|record| record.why.is_some());
    let is_number = |field: &String| records.iter().any(|record| record.data.get(field).is_some_and(Value::is_number));
    let others = |record: &ShownRecord| {
        let others = record.data.iter().filter(|(field, _)| !columns.contains(field));
        Value::Object(others.map(|(field, value)| (field.clone(), value.clone())).collect())
    };
    let table = html! {
        table.records {
            thead { tr {
                @if has_why { th scope="col" { "origin" } }
                @if has_times { th scope="col" { "event time" } }
                @for field in &columns {
                    th.number[is_number(field)] scope="col" { @if field.trim().is_empty() { "(no name)" } @else { (shortened(field, 60)) } }
                }
                @if fields.len() > COLUMNS { th scope="col" { "other fields" } }
            } }
            tbody { @for record in records { tr {
                @if has_why { td.why { @if let Some(why) = &record.why { (why) } } }
                @if has_times {
                    @let written = record.timestamp.as_deref().unwrap_or_default();
                    td { @if let Some(at) = Moment::parse(written) { (parts::time(at)) } @else { (written) } }
                }
                @for field in &columns { (cell(record.data.get(*field))) }
                @if fields.len() > COLUMNS { (cell(Some(&others(record)))) }
            } } }
        }
    };
    parts::scrolling(name, table)
}

#[cfg(test)]
mod tests {
    #[test]
    fn floats_are_rounded_to_significant_digits() {
        let values = [0.1 + 0.2, 60.0, -21.333333333, 1234567.8912, 0.000123456789, 0.0, 1e300];
        assert_eq!(
            values.map(super::rounded),
            ["0.3", "60.0", "-21.3333", "1234567.89", "0.000123457", "0.0", "1e300"]
        );
    }
}
