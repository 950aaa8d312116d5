//! Infers the CSV layout from the first lines.
//!
//! ```text
//! Weekly report;;              ─┐ above the header
//! ;;                           ─┘
//! at;sensor;Temp. (°C)         ─  the header: the first row that names all required fields, or else is more than half filled
//! 2026-01-01;s1;21,5           ─  `;` because it gives the most consistent row width, a decimal comma because of 21,5
//! ```
//! Invariant: a data row is never mistaken for a header, which would drop it. Such input is rejected.

use super::cells::{CsvCell, cells};
use super::declared::normalize_name;
use super::number::is_json_number;
use super::number_format::number_format;
use super::row_end::{RowScan, RowScanner};
use super::{CellContent, CsvColumn, CsvLayout, DecimalMark};
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// In order of preference when several would work. A comma is the most likely to occur inside a field.
const DELIMITERS: [u8; 4] = *b"\t;|,";
/// The maximum number of rows to sample.
const ROWS_LIMIT: usize = 200;
/// The maximum number of characters of a row in an error message.
const SHOWN_CHARS: usize = 60;

/// The result of layout inference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsvGuess {
    pub layout: CsvLayout,
    /// The byte offset of the first row after the header.
    pub begin: usize,
    /// The 1-based line number of the header, or 0 if there is none.
    pub header_line: usize,
    /// Set if the decimal mark was inferred only from numbers such as `1.234`.
    pub warning: Option<String>,
}

pub(super) struct SampleRow<'t> {
    span: Range<usize>,
    pub cells: Vec<CsvCell<'t>>,
}

impl SampleRow<'_> {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.text.is_empty()).count()
    }

    fn is_quoted(&self) -> bool {
        self.cells.iter().all(|cell| cell.quoted || cell.text.is_empty())
    }

    /// Returns the non-empty cells, normalized for comparison with field names.
    fn names(&self) -> BTreeSet<String> {
        self.cells.iter().filter(|cell| !cell.text.is_empty()).map(|cell| normalize_name(&cell.text)).collect()
    }
}

/// The columns that a program expects.
#[derive(Clone, Debug, Default)]
pub struct WantedColumns {
    /// The required fields of each event that the program reads. A header contains at least one of these sets.
    pub headers: Vec<Vec<Arc<str>>>,
    /// `fields:`, the column names if there is no header.
    pub fields: Vec<Arc<str>>,
    /// `decimal:`
    pub decimal_mark: Option<DecimalMark>,
    /// `--event`
    pub event: Option<Arc<str>>,
    /// The event types of the program.
    pub event_types: Vec<Arc<str>>,
}

impl WantedColumns {
    /// Gives the rows the type of `--event` if they have a column `type` that names no event type.
    fn with_event(&self, layout: CsvLayout, data: &[&SampleRow<'_>]) -> CsvLayout {
        let position =
            |name: &str| layout.columns.iter().position(|of| normalize_name(&of.name) == normalize_name(name));
        let names_event = |column: usize| {
            let mut cells = data.iter().filter_map(|row| row.cells.get(column));
            cells.any(|cell| self.event_types.iter().any(|event| **event == *cell.text))
        };
        let is_ordinary = position("event_type").is_none() && position("type").is_some_and(|at| !names_event(at));
        CsvLayout { event: self.event.clone().filter(|_| is_ordinary), ..layout }
    }
}

/// Infers the layout. `is_whole` means that no more lines will be supplied. Returns `None` if more lines are needed, or
/// an error if the input is unreadable.
pub fn guess(text: &str, is_whole: bool, wanted: &WantedColumns) -> Result<Option<CsvGuess>, String> {
    let (declared, above) = separator_line(text);
    let sample = |delimiter: u8| rows(text, above, delimiter, is_whole);
    let candidates = declared.map_or(DELIMITERS.to_vec(), |declared| vec![declared]);
    let samples: Vec<Sample<'_>> = candidates.into_iter().map(|delimiter| (delimiter, sample(delimiter))).collect();
    if !wanted.fields.is_empty() && !samples.iter().any(|(_, rows)| starts_with_header(rows, wanted)) {
        let found = layout_of_fields(samples, wanted, is_whole);
        return Ok(found.map(|(layout, warning)| CsvGuess { layout, begin: above, header_line: 0, warning }));
    }
    let named = wanted_header(&samples, wanted);
    let (delimiter, rows) = match named {
        Some((sample, _)) => samples.into_iter().nth(sample),
        // Without any delimiter there is one column.
        None => samples
            .into_iter()
            .fold(None, better)
            .filter(|(_, rows)| declared.is_some() || most_common_width(rows).0 > 0),
    }
    .unwrap_or_else(|| (b',', sample(b',')));
    let (_, width) = most_common_width(&rows);
    let is_title = |row: &SampleRow<'_>| row.filled() == 0 || width > 1 && row.filled() * 2 <= width;
    let header = named.map(|(_, header)| header).or_else(|| rows.iter().position(|row| !is_title(row)));
    let Some(header) = header else {
        return if !is_whole {
            Ok(None)
        } else if text.trim().is_empty() {
            let layout = CsvLayout::new(b',', Vec::<Arc<str>>::new());
            Ok(Some(CsvGuess { layout, begin: text.len(), header_line: 1, warning: None }))
        } else {
            Err("there is no header line with column names".into())
        };
    };
    let row = &rows[header];
    let data = &rows[header + 1..];
    let header_line = text[..row.span.start].lines().count() + 1;
    if named.is_none() && row.cells.iter().any(|cell| is_value(&cell.text)) {
        let shown: String = text[row.span.clone()].trim_end().chars().take(SHOWN_CHARS).collect();
        return Err(format!(
            "line {header_line} contains values instead of column names: {}; add a header line above it, or name the columns with fields: in the .from",
            shown.escape_debug()
        ));
    }
    let data: Vec<&SampleRow<'_>> = data.iter().filter(|row| row.filled() > 0).collect();
    if data.is_empty() && !is_whole {
        return Ok(None);
    }
    let (numbers, warning) = number_format(delimiter, &data, wanted.decimal_mark);
    let layout = CsvLayout {
        all_quoted: !data.is_empty() && row.is_quoted() && data.iter().all(|row| row.is_quoted()),
        columns: columns(&row.cells, &data),
        ..numbers
    };
    Ok(Some(CsvGuess { layout: wanted.with_event(layout, &data), begin: row.span.end, header_line, warning }))
}

/// Returns whether a text has a header despite `fields:`: its first row after any titles lists the program's fields.
fn starts_with_header(rows: &[SampleRow<'_>], wanted: &WantedColumns) -> bool {
    let Some(first) = rows.iter().find(|row| row.filled() >= wanted.fields.len().min(2)) else { return false };
    let names = first.names();
    let fields = normalized(&wanted.fields);
    names.is_subset(&fields)
        || wanted.headers.iter().any(|header| !header.is_empty() && normalized(header).is_subset(&names))
}

fn normalized(names: &[Arc<str>]) -> BTreeSet<String> {
    names.iter().map(|name| normalize_name(name)).collect()
}

/// The layout of rows without a header, or `None` until the first row is complete.
fn layout_of_fields(
    samples: Vec<Sample<'_>>,
    wanted: &WantedColumns,
    is_whole: bool,
) -> Option<(CsvLayout, Option<String>)> {
    let fields = &wanted.fields;
    let (delimiter, rows) = sample_of_width(samples, fields.len())?;
    let data: Vec<&SampleRow<'_>> = rows.iter().filter(|row| row.filled() > 0).collect();
    let header: Vec<CsvCell<'_>> =
        fields.iter().map(|name| CsvCell { text: Cow::Borrowed(name), quoted: false }).collect();
    let (numbers, warning) = number_format(delimiter, &data, wanted.decimal_mark);
    let layout =
        CsvLayout { all_quoted: data.iter().all(|row| row.is_quoted()), columns: columns(&header, &data), ..numbers };
    (is_whole || !data.is_empty()).then(|| (wanted.with_event(layout, &data), warning))
}

/// Picks the sample whose rows have `width` fields, and prefers one that does not split quoted text.
fn sample_of_width(samples: Vec<Sample<'_>>, width: usize) -> Option<Sample<'_>> {
    let fits = |row: &&SampleRow<'_>| {
        row.cells.get(width..).is_some_and(|beyond| beyond.iter().all(|cell| cell.text.is_empty()))
    };
    let mostly_fits = |(_, rows): &Sample<'_>| rows.iter().filter(fits).count() * 2 > rows.len();
    let has_stray_quotes = |(_, rows): &Sample<'_>| {
        rows.iter().flat_map(|row| &row.cells).any(|cell| !cell.quoted && cell.text.contains('"'))
    };
    if samples.iter().any(mostly_fits) {
        samples.into_iter().filter(mostly_fits).min_by_key(has_stray_quotes)
    } else {
        samples.into_iter().fold(None, better)
    }
}

impl CsvLayout {
    /// Creates a layout with these column names for headerless rows, such as a message. Only the delimiter and the
    /// number format are inferred.
    ///
    /// ```
    /// use rarog_formats::decode::csv::CsvLayout;
    ///
    /// let mut json = String::new();
    /// CsvLayout::of_rows(["sensor", "celsius"], "hall; 21,5").append_row(&mut json, "hall; 21,5").unwrap();
    /// assert_eq!(json, r#"{"sensor":"hall","celsius":21.5}"#);
    /// ```
    pub fn of_rows(names: impl IntoIterator<Item = impl Into<Arc<str>>>, text: &str) -> CsvLayout {
        CsvLayout::of_rows_with_mark(names, text, None).0
    }

    /// Like [`CsvLayout::of_rows`] with an optional `decimal:`. Also returns a warning as in [`CsvGuess`].
    pub(in crate::decode) fn of_rows_with_mark(
        names: impl IntoIterator<Item = impl Into<Arc<str>>>,
        text: &str,
        mark: Option<DecimalMark>,
    ) -> (CsvLayout, Option<String>) {
        let samples = DELIMITERS.into_iter().map(|delimiter| (delimiter, rows(text, 0, delimiter, true)));
        let names: Vec<Arc<str>> = names.into_iter().map(Into::into).collect();
        let samples = samples.filter(|(_, rows)| most_common_width(rows).0 > 0).collect();
        let (delimiter, rows) = sample_of_width(samples, names.len()).unwrap_or((b',', Vec::new()));
        let data: Vec<&SampleRow<'_>> = rows.iter().collect();
        let (numbers, warning) = number_format(delimiter, &data, mark);
        (CsvLayout { columns: CsvLayout::new(delimiter, names).columns, ..numbers }, warning)
    }
}

/// Parses a leading `sep=;` line, as written by spreadsheets. Returns the delimiter and the offset of the next line.
fn separator_line(text: &str) -> (Option<u8>, usize) {
    let end = text.find('\n').map_or(text.len(), |at| at + 1);
    let line = text[..end].trim_end_matches(['\r', '\n']).trim_matches('"');
    let declared = line.get(..4).filter(|word| word.eq_ignore_ascii_case("sep=")).map(|_| &line.as_bytes()[4..]);
    match declared {
        Some([delimiter]) if delimiter.is_ascii() => (Some(*delimiter), end),
        _ => (None, 0),
    }
}

type Sample<'t> = (u8, Vec<SampleRow<'t>>);

/// Finds the row that names all required fields, preferring the delimiter for which most later rows match its width.
/// Returns the indices of the sample and the row.
fn wanted_header(samples: &[Sample<'_>], wanted: &WantedColumns) -> Option<(usize, usize)> {
    let wanted: Vec<BTreeSet<String>> = wanted.headers.iter().map(|fields| normalized(fields)).collect();
    let names_all = |row: &SampleRow<'_>| {
        let names = row.names();
        wanted.iter().any(|fields| !fields.is_empty() && fields.is_subset(&names))
    };
    let header = |(sample, (_, rows)): (usize, &Sample<'_>)| {
        let header = rows.iter().position(names_all)?;
        let width = rows[header].cells.len();
        let fitting = rows[header + 1..].iter().filter(|row| row.cells.len() == width).count();
        Some((fitting, std::cmp::Reverse(sample), header))
    };
    let best = samples.iter().enumerate().filter_map(header).max();
    best.map(|(_, std::cmp::Reverse(sample), header)| (sample, header))
}

/// Picks the sample with more rows of equal width, or the earlier one on a tie.
fn better<'t>(best: Option<Sample<'t>>, other: Sample<'t>) -> Option<Sample<'t>> {
    match best {
        Some(best) if most_common_width(&best.1).0 >= most_common_width(&other.1).0 => Some(best),
        Some(_) => Some(other),
        None => Some(other),
    }
}

/// Returns `(row count, width)` for the most common row width above one, or `(0, 1)` if there is none.
fn most_common_width(rows: &[SampleRow<'_>]) -> (usize, usize) {
    let widths = rows.iter().map(|row| row.cells.len()).filter(|width| *width > 1);
    let mut counts = std::collections::BTreeMap::new();
    for width in widths {
        *counts.entry(width).or_insert(0) += 1;
    }
    counts.into_iter().map(|(width, count)| (count, width)).max().unwrap_or((0, 1))
}

/// Parses the first rows, skipping misquoted ones.
fn rows(text: &str, mut start: usize, delimiter: u8, is_whole: bool) -> Vec<SampleRow<'_>> {
    let bytes = text.as_bytes();
    let mut rows = Vec::new();
    while start < bytes.len() && rows.len() < ROWS_LIMIT {
        let line_end = || memchr::memchr(b'\n', &bytes[start..]).map_or(bytes.len(), |at| start + at + 1);
        let mut scanner = RowScanner::new(delimiter);
        let end = match scanner.scan(&bytes[start..]) {
            RowScan::End(length) => start + length,
            RowScan::Misquoted(_) => line_end(),
            RowScan::Open if !is_whole => break,
            RowScan::Open if scanner.is_in_quotes() => line_end(),
            RowScan::Open => bytes.len(),
        };
        let cells: Option<Vec<CsvCell<'_>>> =
            cells(text[start..end].trim_end_matches(['\n', '\r']), delimiter).collect();
        rows.extend(cells.map(|cells| SampleRow { span: start..end, cells }));
        start = end;
    }
    rows
}

/// Returns whether a cell is a number, date or time, and thus not a column name.
fn is_value(cell: &str) -> bool {
    let digits = cell.trim_start_matches(['-', '+', '\u{2212}']);
    digits.starts_with(|c: char| c.is_ascii_digit())
        && digits
            .chars()
            .all(|c| c.is_ascii_digit() || matches!(c, '.' | ',' | ':' | '-' | '+' | '/' | ' ' | 'T' | 'Z' | 'E'))
}

/// Returns whether all values in a column are spreadsheet serial dates in this century.
fn has_serial_dates(column: usize, data: &[&SampleRow<'_>]) -> bool {
    let mut cells = data.iter().filter_map(|row| row.cells.get(column)).filter(|cell| !cell.text.is_empty()).peekable();
    let is_day = |cell: &CsvCell<'_>| {
        let number = cell.text.replacen(',', ".", 1);
        number.len() >= 5
            && number.as_bytes().get(5).is_none_or(|mark| *mark == b'.')
            && is_json_number(&number)
            && number[..5].parse().is_ok_and(|day: u32| (36_526..73_051).contains(&day))
    };
    cells.peek().is_some() && cells.all(is_day)
}

/// Builds the columns from a header, making their names unique.
fn columns(header: &[CsvCell<'_>], data: &[&SampleRow<'_>]) -> Vec<CsvColumn> {
    // Maps each used name to the suffix for its next duplicate.
    let mut taken: HashMap<Arc<str>, usize> = HashMap::new();
    let column = |(index, cell): (usize, &CsvCell<'_>)| {
        // Names may have line breaks in a spreadsheet.
        let words: Vec<&str> = cell.text.split_whitespace().collect();
        let unnamed = words.is_empty();
        let written = if unnamed { format!("column_{}", index + 1) } else { words.join(" ") };
        let mut name: Arc<str> = written.as_str().into();
        while taken.contains_key(&name) {
            let number = taken.entry(written.as_str().into()).or_insert(2);
            name = format!("{written}_{number}").into();
            *number += 1;
        }
        taken.insert(name.clone(), 2);
        let content = if has_serial_dates(index, data) { CellContent::Day } else { CellContent::Any };
        CsvColumn { name, content, unnamed, declared: Default::default() }
    };
    header.iter().enumerate().map(column).collect()
}
