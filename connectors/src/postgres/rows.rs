//! Converts outputs, which are JSON objects, to the statements of a transaction.
//!
//! Invariant: values are sent as `COPY` data or parameters, never interpolated into SQL.

use super::connection::Transaction;
use super::target::{ColumnKind, ENVELOPE, OpenTable};
use crate::hooks::NoticeHook;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::{fmt, io};

/// The JSON of each column's value, or `None` if the record lacks it.
type Cells<'o> = Vec<Option<&'o str>>;

const NULL: &str = "null";
/// 9999-12-31 as Unix time.
const LAST_DAY_SECONDS: u64 = 253_402_214_400;

/// The effect of one output on its table.
pub(super) struct RowChange<'o> {
    /// The values of the key to delete first.
    deleted: Option<Vec<&'o str>>,
    written: Option<Cells<'o>>,
}

/// Calls back with the name and the JSON of each member of an object.
struct Members<F>(F);

impl<'o, F: FnMut(&str, &'o str)> Visitor<'o> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record")
    }

    fn visit_map<A: MapAccess<'o>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            (self.0)(&unquoted(name.get()), value.get());
        }
        Ok(())
    }
}

fn members<'o>(object: &'o str, each: impl FnMut(&str, &'o str)) -> Result<(), String> {
    let parsed = serde_json::Deserializer::from_str(object).deserialize_map(Members(each));
    parsed.map_err(|_| "a row must be a record or a map".into())
}

/// Returns the content of a JSON string, or any other JSON as it is.
fn unquoted(json: &str) -> Cow<'_, str> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if text.contains('\\') => serde_json::from_str(json).map_or(text.into(), Cow::Owned),
        text => text.unwrap_or(json).into(),
    }
}

fn cells<'o>(table: &OpenTable, object: &'o str) -> Result<Cells<'o>, String> {
    let mut cells: Cells<'o> = table.columns.iter().map(|column| column.is_always_written.then_some(NULL)).collect();
    let mut unknown = None;
    let mut next = 0;
    members(object, |name, value| {
        // Fields are often in the order of the columns.
        let guess = table.columns.get(next).filter(|column| column.name == name).map(|_| next);
        match guess.or_else(|| table.column(name)) {
            Some(column) => (cells[column], next) = (Some(value), column + 1),
            None if ENVELOPE.contains(&name) => {}
            None => unknown = Some(table.missing(name)),
        }
    })?;
    match unknown {
        Some(why) => Err(why),
        None if cells.iter().all(Option::is_none) => Err("the record has no fields".into()),
        None => Ok(cells),
    }
}

impl<'o> RowChange<'o> {
    /// Parses an output. The error is the dead letter reason.
    pub(super) fn parse(table: &OpenTable, payload: &'o [u8]) -> Result<RowChange<'o>, String> {
        let object = str::from_utf8(payload).map_err(|error| error.to_string())?;
        let key = |cells: &Cells<'o>| {
            let value = |column: &usize| {
                let why = || format!("the key {} is null", table.columns[*column].name);
                cells[*column].filter(|json| *json != NULL).ok_or_else(why)
            };
            table.key.iter().map(value).collect::<Result<Vec<_>, _>>()
        };
        if !table.target.is_changes {
            let written = cells(table, object)?;
            return key(&written).map(|_| RowChange { deleted: None, written: Some(written) });
        }
        let mut before = None;
        let mut after = None;
        members(object, |name, value| match name {
            "before" if value != NULL => before = Some(value),
            "after" if value != NULL => after = Some(value),
            _ => {}
        })?;
        let mut written = after.map(|row| cells(table, row)).transpose()?;
        let new_key = written.as_ref().map(key).transpose()?;
        // A row that could not be written needs no deletion.
        let before = before.and_then(|row| cells(table, row).ok());
        if let (Some(written), Some(before)) = (&mut written, &before) {
            for (new, old) in written.iter_mut().zip(before) {
                *new = new.or(old.map(|_| NULL));
            }
        }
        let deleted = before.and_then(|row| key(&row).ok()).filter(|old| Some(old) != new_key.as_ref());
        Ok(RowChange { deleted, written })
    }
}

/// Returns a value in the server's text format.
fn text_of(json: &str, kind: ColumnKind) -> Option<Cow<'_, str>> {
    let as_bytes = || serde_json::from_str::<Vec<u8>>(json).ok();
    Some(match kind {
        _ if json == NULL => return None,
        ColumnKind::Json => json.into(),
        ColumnKind::Integer => unquoted(json.strip_suffix(".0").unwrap_or(json)),
        ColumnKind::Array if json.starts_with('[') => array_literal(json).into(),
        ColumnKind::Bytes => match as_bytes() {
            Some(bytes) => bytes.iter().fold("\\x".to_owned(), |hex, byte| hex + &format!("{byte:02x}")).into(),
            None => unquoted(json),
        },
        ColumnKind::Timestamp | ColumnKind::Date => unix_time(json).map_or_else(|| unquoted(json), Cow::Owned),
        ColumnKind::Interval => nanoseconds(json).map_or_else(|| unquoted(json), Cow::Owned),
        _ => unquoted(json),
    })
}

/// Converts a Unix time from 1973 on, whose unit is inferred as for event times. The server reads smaller numbers, such
/// as `20260131`, as dates.
fn unix_time(json: &str) -> Option<String> {
    let (whole, fraction) = json.split_once('.').unwrap_or((json, ""));
    let places = match whole.parse::<u64>().ok()? {
        ..100_000_000 => return None,
        100_000_000..100_000_000_000 => 9,
        100_000_000_000..100_000_000_000_000 => 6,
        100_000_000_000_000..100_000_000_000_000_000 => 3,
        100_000_000_000_000_000.. => 0,
    };
    fraction.bytes().all(|byte| byte.is_ascii_digit()).then_some(())?;
    // An open end has the magnitude of a time in 1978, in the next finer unit.
    let of_last_day = whole.get(..12).and_then(|seconds| seconds.parse::<u64>().ok()?.checked_sub(LAST_DAY_SECONDS));
    if let Some(second @ ..86_400) = of_last_day.filter(|_| whole.len().is_multiple_of(3)) {
        let [hour, minute, second] = [second / 3600, second / 60 % 60, second % 60];
        return Some(format!("9999-12-31T{hour:02}:{minute:02}:{second:02}.{}{fraction}0Z", &whole[12..]));
    }
    let ns: i64 = format!("{whole}{fraction:0<places$.places$}").parse().ok()?;
    Some(jiff::Timestamp::from_nanosecond(ns.into()).ok()?.to_string())
}

/// Converts a duration in the one unit that the server does not know.
fn nanoseconds(json: &str) -> Option<String> {
    let ns: i64 = json.strip_prefix('"')?.strip_suffix("ns\"")?.parse().ok()?;
    let sign = if ns < 0 { "-" } else { "" };
    Some(format!("{sign}{}.{:09} seconds", ns.unsigned_abs() / 1_000_000_000, ns.unsigned_abs() % 1_000_000_000))
}

/// Explains why the server probably does not store a value as it was meant.
fn surprise(json: &str, kind: ColumnKind) -> Option<&'static str> {
    match kind {
        ColumnKind::Date => {
            let time: jiff::Timestamp = text_of(json, kind)?.parse().ok()?;
            (time.as_nanosecond() % 86_400_000_000_000 != 0).then_some(
                "is a date, so the time of day is dropped, in UTC; for a local date, write \
                 format_time(t, \"%F\", time_zone: …)",
            )
        }
        ColumnKind::Json if json.starts_with("\"{") || json.starts_with("\"[") => {
            serde_json::from_str::<&RawValue>(&unquoted(json)).ok()?;
            Some("gets JSON text, which is stored as a JSON string; to store its content, write parse_json(…)")
        }
        _ => None,
    }
}

/// Logs one warning per column about values that are stored in a surprising way.
pub(super) struct ColumnWarnings {
    notice: NoticeHook,
    /// Pairs of table and column.
    warned: Vec<(String, String)>,
}

impl ColumnWarnings {
    pub(super) fn new(notice: NoticeHook) -> ColumnWarnings {
        ColumnWarnings { notice, warned: Vec::new() }
    }

    pub(super) fn check(&mut self, table: &OpenTable, change: &RowChange<'_>) {
        let name = &table.target.name;
        for (json, column) in change.written.iter().flatten().zip(&table.columns) {
            let is_new = || self.warned.iter().all(|(table, known)| table != name || *known != column.name);
            let is_checked = matches!(column.kind, ColumnKind::Date | ColumnKind::Json) && is_new();
            if let Some(text) = json.filter(|_| is_checked).and_then(|json| surprise(json, column.kind)) {
                (self.notice)(&format!("warning: column {} of table {name} {text}", column.name.escape_debug()));
                self.warned.push((name.clone(), column.name.clone()));
            }
        }
    }
}

fn array_literal(json: &str) -> String {
    let item = |item: &&RawValue| match item.get() {
        NULL => "NULL".into(),
        inner if inner.starts_with('[') => array_literal(inner),
        scalar => format!("\"{}\"", unquoted(scalar).replace('\\', "\\\\").replace('"', "\\\"")),
    };
    let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    format!("{{{}}}", items.iter().map(item).collect::<Vec<_>>().join(","))
}

fn write_copy_row<'o>(values: impl Iterator<Item = Option<Cow<'o, str>>>, out: &mut Vec<u8>) {
    let escape = |byte: u8| match byte {
        b'\\' => Some(b'\\'),
        b'\t' => Some(b't'),
        b'\n' => Some(b'n'),
        b'\r' => Some(b'r'),
        _ => None,
    };
    for value in values {
        match value {
            None => out.extend_from_slice(b"\\N"),
            Some(text) if text.bytes().all(|byte| escape(byte).is_none()) => out.extend_from_slice(text.as_bytes()),
            Some(text) => {
                for byte in text.bytes() {
                    match escape(byte) {
                        Some(letter) => out.extend_from_slice(&[b'\\', letter]),
                        None => out.push(byte),
                    }
                }
            }
        }
        out.push(b'\t');
    }
    out.pop();
    out.push(b'\n');
}

/// Adds changes to a transaction. Consecutive rows with the same table and columns share a statement.
pub(super) struct RowBatch<'t> {
    transaction: Transaction,
    /// The prepared statement: its table, and the columns that it writes, or none for a deletion.
    current: Option<(&'t OpenTable, Vec<usize>)>,
    copy_data: Vec<u8>,
}

impl<'t> RowBatch<'t> {
    pub(super) fn new(transaction: Transaction) -> RowBatch<'t> {
        RowBatch { transaction, current: None, copy_data: Vec::new() }
    }

    pub(super) fn add(&mut self, table: &'t OpenTable, change: &RowChange<'_>) -> io::Result<()> {
        if let Some(key) = &change.deleted {
            self.switch_to(table, std::iter::empty())?;
            self.transaction
                .execute(key.iter().zip(&table.key).map(|(json, of)| text_of(json, table.columns[*of].kind)))?;
        }
        let Some(cells) = &change.written else { return Ok(()) };
        self.switch_to(table, (0..cells.len()).filter(|column| cells[*column].is_some()))?;
        let values = cells.iter().zip(&table.columns).filter_map(|(json, of)| json.map(|json| text_of(json, of.kind)));
        if table.copies() {
            write_copy_row(values, &mut self.copy_data);
            return Ok(());
        }
        self.transaction.execute(values)
    }

    fn switch_to(&mut self, table: &'t OpenTable, columns: impl Iterator<Item = usize> + Clone) -> io::Result<()> {
        if self
            .current
            .as_ref()
            .is_some_and(|(of, own)| std::ptr::eq(*of, table) && columns.clone().eq(own.iter().copied()))
        {
            return Ok(());
        }
        self.end_copy()?;
        let columns: Vec<usize> = columns.collect();
        self.transaction.prepare(&if columns.is_empty() {
            table.delete_statement()
        } else {
            table.write_statement(&columns)
        })?;
        self.current = Some((table, columns));
        Ok(())
    }

    fn end_copy(&mut self) -> io::Result<()> {
        if self.copy_data.is_empty() { Ok(()) } else { self.transaction.copy(&std::mem::take(&mut self.copy_data)) }
    }

    pub(super) fn finish(mut self) -> io::Result<Transaction> {
        self.end_copy().map(|()| self.transaction)
    }
}
