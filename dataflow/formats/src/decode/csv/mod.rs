//! Reads the cells of CSV rows as typed values, and converts rows to JSON objects.
//!
//! ```text
//! sensor;celsius;note
//! 007;21,5;"dry; warm"     ─►  {"sensor":"007","celsius":21.5,"note":"dry; warm"}
//! ```
//! A [`CsvLayout`] describes the dialect and columns. It is either given or inferred from the first lines ([`guess`]).
//! The `csv` crate is unsuitable because it does not report which fields were quoted, and quoted numbers are strings.
//!
//! Invariant: numbers keep their exact digits, and an ambiguous number stays a string.

mod cells;
mod declared;
mod guess;
pub(in crate::decode) mod number;
mod number_format;
mod row_end;
mod rows;

pub(in crate::decode) use declared::DeclaredCells;
pub use guess::{CsvGuess, WantedColumns, guess};
pub use row_end::{RowScan, RowScanner};
pub(in crate::decode) use rows::{CsvChunk, CsvRows};

use cells::{CsvCell, cells};
use declared::{normalize_name, without_unit};
use rarog_plan::value::text::write_json_string;
use rarog_plan::value::written_time::numeric_ambiguity;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// The dialect and columns of a CSV file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvLayout {
    /// The field delimiter, an ASCII character.
    pub delimiter: u8,
    pub decimal_mark: DecimalMark,
    /// Whether the decimal mark is never a thousands separator, not even in a column of integers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_mark_exclusive: bool,
    /// Whether every field is quoted. If so, quotes carry no information and quoted numbers are numbers.
    pub all_quoted: bool,
    pub columns: Vec<CsvColumn>,
    /// The type of the rows whose column `type` has none of `event_types`. If it is `None`, that column always has the type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<Arc<str>>,
    /// Derived from the program, so it is not serialized.
    #[serde(skip)]
    pub event_types: Vec<Arc<str>>,
}

/// The decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecimalMark {
    /// `21.5`, and `1,234.5`
    Point,
    /// `21,5`, and `1.234,5`
    Comma,
    /// Undetermined: `21.5` and `21,5` are the same number.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvColumn {
    pub name: Arc<str>,
    pub content: CellContent,
    /// Whether the header has no name for the column. If so, its empty fields are omitted.
    pub unnamed: bool,
    /// Derived from the program, so it is not serialized.
    #[serde(skip)]
    pub declared: DeclaredCell,
}

/// The declared types for which CSV has further spellings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeclaredCell {
    #[default]
    Other,
    /// `n/a`, `NaN`, `-` and `#N/A` are null.
    Number,
    /// `yes` and `no` are bools.
    Bool,
}

impl DeclaredCell {
    /// Returns the value of a cell that has one of these spellings.
    fn spelling(self, text: &str) -> Option<CsvValue<'static>> {
        let is_any = |spellings: &[&str]| spellings.iter().any(|spelling| text.eq_ignore_ascii_case(spelling));
        match self {
            DeclaredCell::Number if is_any(&["n/a", "nan", "-", "#n/a"]) => Some(CsvValue::Missing),
            DeclaredCell::Bool if is_any(&["yes", "no"]) => Some(CsvValue::Bool(is_any(&["yes"]))),
            _ => None,
        }
    }
}

enum CsvValue<'c> {
    Empty,
    /// A null that is spelled out.
    Missing,
    Bool(bool),
    /// A JSON number.
    Number(Cow<'c, str>),
    Text(Cow<'c, str>),
}

/// The type of the values in a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CellContent {
    /// A number if the field is unambiguously one, otherwise a string.
    #[default]
    Any,
    /// Numbers, optionally with thousands separators.
    Number,
    /// Strings, even if they look like numbers.
    Text,
    /// Timestamps. A number that could also be a date stays a string, so that the ambiguity can be reported.
    Time,
    /// Integers: `1.234` has no fractional part.
    Integer,
    /// Spreadsheet serial dates (days since the end of 1899), converted to local times. Invalid dates stay numbers.
    Day,
}

/// An error in a CSV row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsvError {
    /// The row has more fields than there are columns.
    #[error("{fields} fields, but {columns} columns; a value that contains {} must be quoted", delimiter_name(*.delimiter))]
    TooManyFields {
        /// Number of fields up to the last non-empty one.
        fields: usize,
        columns: usize,
        delimiter: u8,
    },
    /// A field begins with a quote and does not end with one.
    #[error("the closing quote of field {field} is not at its end; double any quotes inside a quoted field")]
    Quotes {
        /// The field's number, starting at 1.
        field: usize,
    },
}

/// Returns a human-readable name for a delimiter.
pub fn delimiter_name(delimiter: u8) -> String {
    match delimiter {
        b'\t' => "a tab".into(),
        other => char::from(other).into(),
    }
}

impl CsvLayout {
    /// Creates a layout with these column names.
    pub fn new(delimiter: u8, names: impl IntoIterator<Item = impl Into<Arc<str>>>) -> CsvLayout {
        let column = |name: Arc<str>| CsvColumn {
            name,
            content: CellContent::Any,
            unnamed: false,
            declared: DeclaredCell::Other,
        };
        let columns = names.into_iter().map(|name| column(name.into())).collect();
        let decimal_mark = if delimiter == b',' { DecimalMark::Point } else { DecimalMark::Unknown };
        CsvLayout {
            delimiter,
            decimal_mark,
            is_mark_exclusive: false,
            all_quoted: false,
            columns,
            event: None,
            event_types: Vec::new(),
        }
    }

    /// Appends a row, with or without its line terminator, as a one-line JSON object. Appends nothing and returns false
    /// if all fields are empty.
    ///
    /// ```
    /// use rarog_formats::decode::csv::CsvLayout;
    ///
    /// let mut json = String::new();
    /// let layout = CsvLayout::new(b';', ["sensor", "celsius"]);
    /// assert_eq!(layout.append_row(&mut json, "007;21,5"), Ok(true));
    /// assert_eq!(json, r#"{"sensor":"007","celsius":21.5}"#);
    /// ```
    pub fn append_row(&self, json: &mut String, row: &str) -> Result<bool, CsvError> {
        self.append_counted(json, row, &mut 0)
    }

    /// Like [`CsvLayout::append_row`], and adds the cells that are marked as missing to `missing`.
    pub(crate) fn append_counted(&self, json: &mut String, row: &str, missing: &mut u64) -> Result<bool, CsvError> {
        let before = (json.len(), *missing);
        let written = self.write_row(json, row.trim_end_matches(['\n', '\r']), missing);
        if written != Ok(true) {
            json.truncate(before.0);
            *missing = before.1;
        }
        written
    }

    /// Returns whether there are multiple columns and the line has one field for each.
    pub(crate) fn is_complete_row(&self, line: &[u8]) -> bool {
        let line = String::from_utf8_lossy(line);
        let cells: Option<Vec<CsvCell<'_>>> = cells(line.trim_end_matches(['\n', '\r']), self.delimiter).collect();
        self.columns.len() > 1 && cells.is_some_and(|cells| cells.len() == self.columns.len())
    }

    fn write_row(&self, json: &mut String, row: &str, missing: &mut u64) -> Result<bool, CsvError> {
        if self.is_decoration(row) {
            return Ok(false);
        }
        let mut fields = 0;
        let mut columns = self.columns.iter();
        let mut separator = '{';
        for (index, cell) in cells(row, self.delimiter).enumerate() {
            let cell = cell.ok_or(CsvError::Quotes { field: index + 1 })?;
            if !cell.text.is_empty() {
                fields = index + 1;
            }
            if let Some(column) = columns.next() {
                if let Some(event) = self.event.as_ref().filter(|_| &*column.name == "type")
                    && !self.event_types.iter().any(|known| **known == *cell.text)
                {
                    json.push(std::mem::replace(&mut separator, ','));
                    *json += "\"event_type\":";
                    write_json_string(json, event);
                }
                self.write_cell(json, &mut separator, column, &cell, missing);
            }
        }
        if fields > self.columns.len() {
            return Err(CsvError::TooManyFields { fields, columns: self.columns.len(), delimiter: self.delimiter });
        }
        // Spreadsheets omit trailing empty fields, and so does the JSON object.
        json.push('}');
        Ok(fields > 0)
    }

    fn is_decoration(&self, row: &str) -> bool {
        self.is_repeated_header(row) || is_table_border(row)
    }

    /// Returns whether the row repeats the header, as in concatenated files.
    fn is_repeated_header(&self, row: &str) -> bool {
        let first = |text: &str| text.chars().find(|c| c.is_alphanumeric()).map(|c| c.to_lowercase().next());
        let named = self.columns.iter().find(|column| !column.unnamed).filter(|_| self.columns.len() > 1);
        let is_same = |(cell, column): (Option<CsvCell<'_>>, &CsvColumn)| {
            let name = if column.unnamed { "" } else { &column.name };
            cell.is_some_and(|cell| {
                [&*cell.text, without_unit(&cell.text)].map(normalize_name).contains(&normalize_name(name))
            })
        };
        named.is_some_and(|named| first(row) == first(&named.name))
            && cells(row, self.delimiter).count() == self.columns.len()
            && cells(row, self.delimiter).zip(&self.columns).all(is_same)
    }

    fn write_cell(
        &self,
        json: &mut String,
        separator: &mut char,
        column: &CsvColumn,
        cell: &CsvCell<'_>,
        missing: &mut u64,
    ) {
        if column.unnamed && cell.text.is_empty() {
            return;
        }
        json.push(std::mem::replace(separator, ','));
        write_json_string(json, &column.name);
        json.push(':');
        match self.value(column, cell) {
            CsvValue::Empty => json.push_str("null"),
            CsvValue::Missing => {
                *missing += 1;
                json.push_str("null");
            }
            CsvValue::Bool(value) => json.push_str(if value { "true" } else { "false" }),
            CsvValue::Number(number) => json.push_str(&number),
            CsvValue::Text(text) => write_json_string(json, &text),
        }
    }

    fn value<'c>(&self, column: &CsvColumn, cell: &'c CsvCell<'_>) -> CsvValue<'c> {
        if cell.text.is_empty() {
            return CsvValue::Empty;
        }
        let text = Cow::Borrowed(&*cell.text);
        let number = match column.content {
            CellContent::Text => None,
            CellContent::Any if cell.quoted && !self.all_quoted => None,
            CellContent::Any | CellContent::Day => number::inferred(&cell.text, self.decimal_mark),
            CellContent::Integer if self.is_mark_exclusive => number::integer_with_mark(&cell.text, self.decimal_mark),
            CellContent::Integer => number::integer(&cell.text, self.decimal_mark),
            CellContent::Number => number::declared(&cell.text, self.decimal_mark),
            CellContent::Time => {
                number::inferred(&cell.text, self.decimal_mark).filter(|number| numeric_ambiguity(number).is_none())
            }
        };
        match number {
            Some(day) if column.content == CellContent::Day => CsvValue::Text(number::serial_date(&day).into()),
            Some(number) => CsvValue::Number(number),
            None if column.content == CellContent::Time => {
                CsvValue::Text(number::inferred(&cell.text, self.decimal_mark).unwrap_or(text))
            }
            None => column.declared.spelling(&cell.text).unwrap_or(CsvValue::Text(text)),
        }
    }
}

/// Returns whether the row is a table border as printed by database shells: `+----+-----+`.
fn is_table_border(row: &str) -> bool {
    // Three dashes are required, because `--` denotes a missing value.
    row.contains("---")
        && row.contains(['+', '|'])
        && row.bytes().all(|byte| matches!(byte, b'+' | b'-' | b'=' | b'|' | b':' | b' '))
}

#[cfg(test)]
mod tests;
