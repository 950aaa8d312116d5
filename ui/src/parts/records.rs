//! Records, results and rows as a table, with a column for each field.

use crate::parts;
use crate::parts::sorting::{EVENT_TIME, Sorting};
use indexmap::{IndexMap, IndexSet};
use maud::{Html, html};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of columns. The remaining fields share an extra column.
const COLUMNS: usize = 16;

/// Maximum characters per cell.
const CELL_CHARS: usize = 300;

const NAME_CHARS: usize = 60;

/// A record, or a row of a table.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ShownRecord {
    /// Its event time, RFC 3339.
    pub timestamp: Option<String>,
    /// Its fields, in their order.
    pub data: IndexMap<String, Value>,
    /// The "Why?" link or button.
    #[serde(skip)]
    pub why: Option<Html>,
    /// The revision that has produced a result.
    #[serde(skip)]
    pub revision: Option<u64>,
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
pub fn rounded(value: f64) -> String {
    let digits = (value.abs().log10().floor() + 1.0).clamp(1.0, 15.0) as usize;
    let scientific = format!("{value:.*e}", (digits + 2).max(6) - 1);
    format!("{:?}", scientific.parse().unwrap_or(value))
}

/// Renders a value in a readable form. Hovering shows the exact float or time.
pub fn value(of: &Value) -> Html {
    html! {
        @match of {
            Value::String(text) => (parts::time_or_text(&shortened(text, CELL_CHARS))),
            Value::Null => span.faint { "null" },
            Value::Number(exact) if exact.is_f64() => span title=(exact) { (rounded(exact.as_f64().unwrap_or_default())) },
            other => (shortened(&other.to_string(), CELL_CHARS)),
        }
    }
}

/// Joins the values of a key.
pub fn key_text<'r>(values: impl Iterator<Item = &'r Value>) -> String {
    values.map(|of| of.as_str().map_or_else(|| of.to_string(), String::from)).collect::<Vec<_>>().join(", ")
}

/// Renders the first fields of a record as running text.
pub fn inline<'r>(fields: impl IntoIterator<Item = (&'r String, &'r Value)>) -> Html {
    html! { span.fields { @for (name, of) in fields.into_iter().take(COLUMNS) {
        span { span.faint { (shortened(name, NAME_CHARS)) } " " bdi { (value(of)) } } " "
    } } }
}

fn cell(of: Option<&Value>) -> Html {
    match of {
        Some(of) if of.is_number() => html! { td.number { (value(of)) } },
        _ => html! { td { @if let Some(of) = of { (value(of)) } } },
    }
}

/// Renders records as a table. `name` labels it for screen readers. With `sorting`, its headings are links.
pub fn table(name: &str, records: &[ShownRecord], sorting: Option<&Sorting>) -> Html {
    let fields: IndexSet<&String> = records.iter().flat_map(|record| record.data.keys()).collect();
    let columns: Vec<&String> = fields.iter().take(COLUMNS).copied().collect();
    let has_times = records.iter().any(|record| record.timestamp.is_some());
    let has_why = records.iter().any(|record| record.why.is_some());
    let has_revisions = records.iter().any(|record| record.revision.is_some());
    let is_number = |field: &String| records.iter().any(|record| record.data.get(field).is_some_and(Value::is_number));
    let others = |record: &ShownRecord| {
        let others = record.data.iter().filter(|(field, _)| !columns.contains(field));
        Value::Object(others.map(|(field, value)| (field.clone(), value.clone())).collect())
    };
    let heading = |column: &str, is_number: bool| {
        let label = if column.trim().is_empty() { "(no name)".into() } else { shortened(column, NAME_CHARS) };
        html! { th.number[is_number] scope="col" aria-sort=[sorting.and_then(|sorting| sorting.direction(column))] {
            @if let Some(sorting) = sorting { a href=(sorting.url_for(column)) { (label) } } @else { (label) }
        } }
    };
    let table = html! {
        table.records {
            thead { tr {
                @if has_why { th scope="col" { "origin" } }
                @if has_revisions { th.number scope="col" { "revision" } }
                @if has_times { (heading(EVENT_TIME, false)) }
                @for field in &columns { (heading(field, is_number(field))) }
                @if fields.len() > COLUMNS { th scope="col" { "other fields" } }
            } }
            tbody { @for record in records { tr {
                @if has_why { td.why { @if let Some(why) = &record.why { (why) } } }
                @if has_revisions { td.number { @if let Some(revision) = record.revision { (revision) } } }
                @if has_times { td { (parts::time_or_text(record.timestamp.as_deref().unwrap_or_default())) } }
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
