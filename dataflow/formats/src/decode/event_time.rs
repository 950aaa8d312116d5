//! Extracts the event time of a record, and reports missing or invalid timestamps.

use super::decoder::Decoder;
use super::error::DecodeError;
use super::reading::Disposition;
use super::recipe::Recipe;
use super::row_builder::{DefaultTime, RowBuilder, ScannedRecord, decode_error, shown};
use super::tables::{InputTable, NAMED};
use crate::reason::Reason;
use rarog_columns::column::builder::time_of;
use rarog_columns::json::token::{JsonKind, JsonToken};
use rarog_columns::json::value::{is_open_end, read_time};
use rarog_plan::value::text::to_text;
use rarog_plan::value::time::parse_rfc3339;
use rarog_plan::value::written_time::{TimeProblem, TimeReader};
use rarog_plan::value::{Type, Value};
use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};

/// The hint for a time field that is not the event time.
const BY_ARRIVAL: &str = "If it is a business date, use the arrival time: .from(…, timestamp: null)";

/// A field that should hold the event time.
struct TimeField<'r> {
    name: &'r str,
    /// The field's value.
    json: Cow<'r, str>,
}

/// A warning about a record that is still accepted.
pub(super) struct Remark {
    /// The first byte of the record.
    pub start: usize,
    pub text: String,
}

impl<'t> RowBuilder<'t> {
    /// Returns the event time that a record states.
    #[inline(always)]
    pub(super) fn own_time(&mut self, record: ScannedRecord<'_>) -> Result<Option<i64>, Box<DecodeError>> {
        let ScannedRecord { recipe, tokens, .. } = record;
        if record.parsed_time.is_some() && (recipe.time.is_some() || record.offset.is_none()) {
            return Ok(record.parsed_time);
        }
        if let Some(token) = self.declared_time_token(record)
            && token.kind != JsonKind::Null
        {
            match self.token_time(token, recipe) {
                Some(time) => return Ok(Some(time)),
                None => self.check_unreadable(record)?,
            }
        }
        if !recipe.time_arguments.is_empty()
            && let Some(time) = self.computed_time(record)?
        {
            return Ok(Some(time));
        }
        if record.offset.is_some() {
            return Ok(record.offset);
        }
        Ok(recipe.times.iter().find_map(|(index, _)| self.token_time(tokens[*index as usize], recipe)))
    }

    /// Returns the event time of a record that states none, or `None` if it is inherited from the previous chunk.
    #[inline(always)]
    pub(super) fn missing_time(&mut self, record: ScannedRecord<'_>) -> Result<Option<i64>, Box<DecodeError>> {
        if !record.recipe.times.is_empty() {
            self.handle_missing_time(record)?;
        }
        self.note_untimed(record);
        Ok(self.default_time())
    }

    /// Parses a token as a timestamp, with a fast path for the common formats.
    #[inline(always)]
    fn token_time(&self, token: JsonToken, recipe: &Recipe) -> Option<i64> {
        let usual = match token.kind {
            JsonKind::Int if recipe.has_usual_times => TimeReader::usual_int(token.int()),
            JsonKind::Text if recipe.has_usual_times => parse_rfc3339(self.texts.raw(token).as_bytes()),
            JsonKind::Time => Some(token.int()),
            _ => None,
        };
        usual.or_else(|| self.token_time_slow(token, recipe))
    }

    #[inline(never)]
    fn token_time_slow(&self, token: JsonToken, recipe: &Recipe) -> Option<i64> {
        time_of(token, &self.texts, self.time_reader(recipe.input))
    }

    #[inline(always)]
    fn declared_time_token(&self, record: ScannedRecord<'_>) -> Option<JsonToken> {
        let nested = || record.recipe.nested_time.map(|slot| self.texts.slots[slot]);
        record.recipe.time.map(|index| record.tokens[index as usize]).or_else(nested)
    }

    /// Returns the declared time field, if the record has it.
    #[cold]
    fn declared_time(&self, record: ScannedRecord<'_>) -> Option<TimeField<'t>> {
        let name = self.table(record)?.time_name.as_deref()?;
        let json = self.texts.json(self.declared_time_token(record)?);
        (json != "null").then_some(TimeField { name, json })
    }

    /// Returns the default time fields in order of precedence.
    fn default_time_fields(&self, record: ScannedRecord<'_>) -> impl Iterator<Item = TimeField<'t>> {
        let fields = record.recipe.times.iter().map(move |(index, key)| TimeField {
            name: NAMED[*key as usize],
            json: self.texts.json(record.tokens[*index as usize]),
        });
        fields.filter(|field| field.json != "null")
    }

    pub(super) fn table(&self, record: ScannedRecord<'_>) -> Option<&'t InputTable> {
        record.recipe.input.map(|input| &self.tables.inputs[input as usize])
    }

    /// Describes why a field is not a valid timestamp.
    fn invalid_time_message(&self, record: ScannedRecord<'_>, field: &TimeField<'_>) -> String {
        let event = self.table(record).map_or("", |table| &table.event);
        let times = self.tables.times(record.recipe.input);
        let reason = read_time(&field.json, times).err().map(|problem| times.explain(problem)).unwrap_or_default();
        format!("field {} of {event} has the invalid timestamp {}: {reason}", field.name, shown(&field.json))
    }

    /// Rejects a record whose declared time field cannot be parsed, unless it is an open end such as 9999-12-31.
    #[cold]
    fn check_unreadable(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        match self.declared_time(record) {
            Some(field) if self.accept_open_end(record, &field) => Ok(()),
            field => {
                let detail = field.map(|field| self.invalid_time_message(record, &field));
                Err(decode_error(Reason::BadEventTime, detail.unwrap_or_default()))
            }
        }
    }

    /// Returns whether the field is an open end, and warns of the first one.
    fn accept_open_end(&mut self, record: ScannedRecord<'_>, field: &TimeField<'_>) -> bool {
        let times = self.tables.times(record.recipe.input);
        let Some(table) = self.table(record).filter(|_| is_open_end(&field.json, times)) else { return false };
        let text = || {
            format!(
                "field {} of {} is {}, which cannot be an event time: the record is treated as having no timestamp. {BY_ARRIVAL}",
                field.name,
                table.event,
                shown(&field.json)
            )
        };
        self.remarks.extend(warn_once(&table.warned.untimed, table, record, text));
        true
    }

    /// Live: rejects a record that is ahead of the wall clock, unless it has its own clock or is a row.
    #[cold]
    pub(super) fn check_future(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        match self.table(record) {
            Some(table) if table.has_own_clocks => {}
            Some(table) if table.is_time_only_a_version => {
                let text = || {
                    format!(
                        "{} of {} is in the future, and it is the version of the row: the row is kept, and rows with \
                         an earlier time do not replace it. {BY_ARRIVAL}; if it is local time, specify the zone: \
                         .from(…, time_zone: …)",
                        table.time_name.as_deref().unwrap_or("the timestamp"),
                        table.event
                    )
                };
                self.remarks.extend(warn_once(&table.warned.future, table, record, text));
            }
            _ => {
                let detail = format!(
                    "its timestamp is more than {} ahead of the clock. If it is local time, specify the zone: \
                     .from(…, time_zone: …); to use each device's own clock for windows: .watermark(per: …). {BY_ARRIVAL}",
                    rarog_columns::limits::max_ahead()
                );
                return Err(decode_error(Reason::Future, detail));
            }
        }
        Ok(())
    }

    /// Handles a record without a valid default time field. An unparsable one is an error if results depend on time,
    /// unless the field is declared with another type.
    #[cold]
    fn handle_missing_time(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        let is_taken =
            self.reading.is_none_or(|reading| reading.disposition(record.recipe.input) == Disposition::Accepted);
        let (Some(field), Some(table), true) = (self.default_time_fields(record).next(), self.table(record), is_taken)
        else {
            return Ok(());
        };
        if self.accept_open_end(record, &field) {
            return Ok(());
        }
        let declared = record.recipe.input.map_or(&[][..], |input| &self.tables.declared[input as usize].fields);
        let has_other_type = declared.iter().any(|(name, ty)| **name == *field.name && *ty != Type::Time);
        let complaint = || {
            let mut text = self.invalid_time_message(record, &field);
            let problem = read_time(&field.json, self.tables.times(record.recipe.input));
            if !has_other_type && matches!(problem, Err(TimeProblem::Kind | TimeProblem::Form)) {
                text += &format!("; if it is not a timestamp, declare it: event {}: {}: any", table.event, field.name);
            }
            text
        };
        if table.needs_time && !has_other_type {
            return Err(decode_error(Reason::BadEventTime, complaint()));
        }
        let text = || format!("{}. The record is treated as having no timestamp", complaint());
        let remark = warn_once(&table.warned.unreadable, table, record, text);
        self.remarks.extend(remark);
        Ok(())
    }

    /// Warns once if a record has no timestamp although its event declares a time field, or it seems to have one.
    #[inline(always)]
    fn note_untimed(&mut self, record: ScannedRecord<'_>) {
        let is_reported = |table: &InputTable| !table.needs_time || table.warned.untimed.load(Ordering::Relaxed);
        if let Some(table) = self.table(record).filter(|table| !is_reported(table)) {
            self.warn_untimed(record, table);
        }
    }

    #[cold]
    fn warn_untimed(&mut self, record: ScannedRecord<'_>, table: &'t InputTable) {
        let time = match self.arrival {
            DefaultTime::At(_) => "its arrival time",
            DefaultTime::Before(_) => "the time of the previous record",
        };
        // A template leaves the tokens of unread fields stale.
        let json = self.texts.text.get(record.span.0..record.span.1).unwrap_or_default();
        let has_time = || json.split('"').any(|text| parse_rfc3339(text.as_bytes()).is_some());
        let event = &table.event;
        let text = match (&table.time_name, &self.arrival) {
            (Some(name), _) => format!("a record of {event} has no timestamp field {name}: it gets {time}"),
            (None, DefaultTime::Before(_)) if !table.by_arrival && (!record.recipe.times.is_empty() || has_time()) => {
                format!(
                    "a record of {event} has no time in timestamp or ts: it gets {time}, or 1970. To use another field, \
                     declare it as a timestamp, or name it: .from(…, timestamp: …)"
                )
            }
            (None, _) => return table.warned.untimed.store(true, Ordering::Relaxed),
        };
        let text = || text;
        self.remarks.extend(warn_once(&table.warned.untimed, table, record, text));
    }

    /// Examines the first timestamp before 2000. In a file, it is suspicious only if its unit is inferred.
    #[cold]
    pub(super) fn warn_early_time(&mut self, record: ScannedRecord<'_>, time: i64) {
        let Some(table) = self.table(record) else { return };
        if self.declared_time_token(record).is_none() && record.recipe.times.is_empty() {
            return;
        }
        let times = self.tables.times(record.recipe.input);
        let has_time = |field: &TimeField<'_>| read_time(&field.json, times) == Ok(time);
        // Otherwise the time is the line's explicit offset, which is intended.
        let Some(field) =
            self.declared_time(record).or_else(|| self.default_time_fields(record).find(has_time)).filter(has_time)
        else {
            return;
        };
        let remedy = self.early_time_remedy(&field.json, times);
        let text = |remedy| {
            let time = to_text(&Value::Time(time));
            format!(
                "field {} of {} is {}, which is read as {time}. {remedy}",
                field.name,
                table.event,
                shown(&field.json)
            )
        };
        if !table.warned.early.swap(true, Ordering::Relaxed) {
            self.remarks.extend(remedy.map(|remedy| Remark { start: record.span.0, text: text(remedy) }));
        }
    }

    /// Returns `None` if an early time needs no warning.
    pub(super) fn early_time_remedy(&self, json: &str, times: &TimeReader) -> Option<String> {
        let digits = json.trim_matches('"');
        let is_date = digits.len() == 8 && digits.parse::<jiff::civil::Date>().is_ok_and(|date| date.year() >= 1900);
        let remedy = match (times.infers_unit(json), is_date) {
            (true, true) => {
                "If it is a date, specify its format: .from(…, time_format: \"%Y%m%d\", time_zone: \"UTC\"); if it is a \
                 number, its unit: .from(…, time_unit: \"ms\")"
            }
            (true, false) => {
                "Its unit is inferred from its size; specify it, as in .from(…, time_unit: \"s\") or \"ms\""
            }
            (false, _) if self.is_live() => "The clock of its sender may not be set",
            (false, _) => return None,
        };
        Some(format!("{remedy}; if it is not the event time, specify the field that is: .from(…, timestamp: …)"))
    }
}

impl Decoder {
    /// Returns whether this value of `@timestamp`, `timestamp` or `ts` sets the event time or gets the record rejected.
    /// Otherwise the record gets its arrival time.
    pub fn uses_timestamp(&self, json: &str) -> bool {
        let inputs = || {
            self.tables
                .inputs
                .iter()
                .zip(self.tables.declared.iter())
                .filter(|(table, _)| table.read && !table.by_arrival)
        };
        json != "null" && inputs().any(|(table, of)| table.needs_time || read_time(json, &of.times).is_ok())
    }

    /// Returns whether an event type has `timestamp: null`.
    pub fn is_by_arrival(&self, event: &str) -> bool {
        self.tables.input(event).is_some_and(|input| self.tables.inputs[input as usize].by_arrival)
    }
}

/// Creates a warning once per run for an event type that streams read.
fn warn_once(
    reported: &AtomicBool,
    table: &InputTable,
    record: ScannedRecord<'_>,
    text: impl FnOnce() -> String,
) -> Option<Remark> {
    let is_first = table.read && !reported.swap(true, Ordering::Relaxed);
    is_first.then(|| Remark { start: record.span.0, text: text() })
}
