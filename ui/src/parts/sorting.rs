//! The order of a table of records, which the user chooses by its headings. It is part of the page's URL.

use crate::parts::records::ShownRecord;
use crate::{parts, urls};
use serde::Deserialize;
use serde_json::Value;

/// The name of the column with the records' timestamps.
pub const EVENT_TIME: &str = "event time";

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Sorting {
    /// The column to sort by.
    pub sort: Option<String>,
    descending: bool,
    /// The page's URL, and the fragment that scrolls to the table.
    #[serde(skip)]
    url: String,
    #[serde(skip)]
    fragment: &'static str,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    /// A float's bits in an order-preserving form, then the exact value of an integer.
    Number(i64, Option<i128>),
    Time(u64),
    Text(String),
}

impl SortKey {
    fn of(value: &Value) -> Option<SortKey> {
        Some(match value {
            Value::Null => return None,
            Value::Number(number) => {
                let bits = number.as_f64()?.to_bits().cast_signed();
                SortKey::Number(if bits < 0 { bits ^ i64::MAX } else { bits }, number.as_i128())
            }
            Value::String(text) => SortKey::of_text(text),
            other => SortKey::Text(other.to_string()),
        })
    }

    fn of_text(text: &str) -> SortKey {
        parts::moment(text).map_or_else(|| SortKey::Text(text.to_lowercase()), |at| SortKey::Time(at.0))
    }
}

impl Sorting {
    pub fn on_page(self, url: &str, fragment: &'static str) -> Sorting {
        Sorting { url: url.into(), fragment, ..self }
    }

    /// Sorts by the chosen column. Records without a value in it come last, in their order.
    pub fn apply(&self, records: &mut [ShownRecord]) {
        let Some(column) = &self.sort else { return };
        records.sort_by_cached_key(|record| {
            let time = || record.timestamp.as_deref().filter(|_| column == EVENT_TIME).map(SortKey::of_text);
            let key = record.data.get(column).map_or_else(time, SortKey::of);
            (key.is_none(), if self.descending { Err(std::cmp::Reverse(key)) } else { Ok(key) })
        });
    }

    /// Returns the value of a heading's `aria-sort`.
    pub fn direction(&self, column: &str) -> Option<&'static str> {
        (self.sort.as_deref() == Some(column)).then_some(if self.descending { "descending" } else { "ascending" })
    }

    /// Returns the first page in a column's ascending order, or in descending order if that is the current one.
    pub fn url_for(&self, column: &str) -> String {
        let descends = self.direction(column).is_some() && !self.descending;
        let url = urls::with_parameter(&self.url, "offset", None);
        let url = urls::with_parameter(&url, "sort", Some(column.into()));
        urls::with_parameter(&url, "descending", descends.then(|| "true".into())) + self.fragment
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_numbers_and_times_by_value_and_nulls_last() {
        let ascending =
            ["-2.5", "-1", "9", "10.5", "\"2026-01-01T00:00:00Z\"", "\"2026-01-01T00:00:00.5Z\"", "\"a\"", "\"B\""];
        for descending in [false, true] {
            let values = ["null"].iter().chain(&ascending[4..]).chain(&ascending[..4]);
            let mut records: Vec<_> = values.map(|x| ShownRecord::of(&format!("{{\"data\":{{\"x\":{x}}}}}"))).collect();
            Sorting { sort: Some("x".into()), descending, ..Sorting::default() }.apply(&mut records);
            let mut sorted: Vec<String> = records.iter().map(|record| record.data["x"].to_string()).collect();
            assert_eq!(sorted.pop().as_deref(), Some("null"));
            if descending {
                sorted.reverse();
            }
            assert_eq!(sorted, ascending);
        }
    }
}
