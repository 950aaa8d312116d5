//! The event time of a record: which field tells it, and what is said of a field that does not.

use super::column_builder::time_of;
use super::decoder::Decoder;
use super::error::{DecodeError, Reason};
use super::reading::RecordFate;
use super::recipe::Recipe;
use super::row_builder::{DefaultTime, RowBuilder, ScannedRecord, decode_error, shown};
use super::tables::{InputTable, NAMED};
use super::token::{JsonKind, JsonToken};
use super::value::{is_open_end, read_member, read_time};
use rarog_lang::eval::text::to_text;
use rarog_lang::eval::time::parse_rfc3339;
use rarog_lang::eval::written_time::{TimeProblem, TimeReader};
use rarog_lang::value::{Type, Value};
use std::sync::atomic::{AtomicBool, Ordering};

/// The remedy for a time field that is not the time of its record.
const BY_ARRIVAL: &str = "If it is a business date, use the arrival time: .from(…, timestamp: null)";

/// A field that tells the time of a record, or should.
struct TimeField<'r> {
    name: &'r str,
    /// Its value.
    json: &'r str,
}

/// Something to say of a record that is used all the same.
pub(super) struct Remark {
    /// The first byte of the record.
    pub start: usize,
    pub text: String,
}

impl<'t> RowBuilder<'t> {
    /// The event time; `None`: that of the last record of the chunk before.
    #[inline(always)]
    pub(super) fn time(&mut self, record: ScannedRecord<'_>) -> Result<Option<i64>, Box<DecodeError>> {
        let ScannedRecord { recipe, tokens, .. } = record;
        if record.told.is_some() && (recipe.time.is_some() || record.offset.is_none()) {
            return Ok(record.told);
        }
        if let Some(token) = recipe.time.map(|index| tokens[index as usize])
            && token.kind != JsonKind::Null
        {
            match self.told_time(token, recipe) {
                Some(time) => return Ok(Some(time)),
                None => self.check_unreadable(record)?,
            }
        }
        if recipe.nested_time.is_some()
            && let Some(field) = self.declared_time(record)
        {
            match read_time(field.json, self.tables.times(recipe.input)) {
                Ok(time) => return Ok(Some(time)),
                Err(_) => self.check_unreadable(record)?,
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
        let told = recipe.times.iter().find_map(|(index, _)| self.told_time(tokens[*index as usize], recipe));
        if told.is_none() {
            if !recipe.times.is_empty() {
                self.miss_time(record)?;
            }
            self.note_untimed(record);
        }
        Ok(told.or(match self.arrival {
            DefaultTime::At(now) => Some(now),
            DefaultTime::Before(before) => before,
        }))
    }

    /// The time that a token tells. What most records have is read at once.
    #[inline(always)]
    fn told_time(&self, token: JsonToken, recipe: &Recipe) -> Option<i64> {
        let usual = match token.kind {
            JsonKind::Int if recipe.has_usual_times => TimeReader::usual_int(token.int()),
            JsonKind::Text if recipe.has_usual_times => parse_rfc3339(self.texts.raw(token).as_bytes()),
            _ => None,
        };
        usual.or_else(|| self.unusual_time(token, recipe))
    }

    #[inline(never)]
    fn unusual_time(&self, token: JsonToken, recipe: &Recipe) -> Option<i64> {
        time_of(token, &self.texts, self.tables.times(recipe.input))
    }

    /// The field that the program names for the time, if the record has it.
    #[cold]
    fn declared_time(&self, record: ScannedRecord<'_>) -> Option<TimeField<'t>> {
        let text = self.texts.text;
        let table = self.table(record)?;
        let name = table.time_name.as_deref()?;
        let json = |index: u32| record.tokens[index as usize].json(text);
        let json = match record.recipe.nested_time {
            Some(outer) => read_member(json(outer), &table.nested_time.as_ref()?.1)?,
            None => json(record.recipe.time?),
        };
        (json != "null").then_some(TimeField { name, json })
    }

    /// The fields that tell the time if the program names none, the first that counts first.
    fn usual_times<'r>(&self, record: ScannedRecord<'r>) -> impl Iterator<Item = TimeField<'t>> + use<'r, 't> {
        let text = self.texts.text;
        let fields = record.recipe.times.iter().map(move |(index, key)| TimeField {
            name: NAMED[*key as usize],
            json: record.tokens[*index as usize].json(text),
        });
        fields.filter(|field| field.json != "null")
    }

    pub(super) fn table(&self, record: ScannedRecord<'_>) -> Option<&'t InputTable> {
        record.recipe.input.map(|input| &self.tables.inputs[input as usize])
    }

    /// Why a field tells no time.
    fn complaint(&self, record: ScannedRecord<'_>, field: &TimeField<'_>) -> String {
        let event = self.table(record).map_or("", |table| &table.event);
        let times = self.tables.times(record.recipe.input);
        let why = read_time(field.json, times).err().map(|problem| times.explain(problem)).unwrap_or_default();
        format!("field {} of {event} has the invalid timestamp {}: {why}", field.name, shown(field.json))
    }

    /// Rejects a record whose declared time field cannot be parsed, unless it is an open end such as 9999-12-31.
    #[cold]
    fn check_unreadable(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        match self.declared_time(record) {
            Some(field) if self.accept_open_end(record, &field) => Ok(()),
            field => {
                let detail = field.map(|field| self.complaint(record, &field));
                Err(decode_error(Reason::BadEventTime, detail.unwrap_or_default()))
            }
        }
    }

    /// Returns whether the field is an open end, and warns of the first one.
    fn accept_open_end(&mut self, record: ScannedRecord<'_>, field: &TimeField<'_>) -> bool {
        let times = self.tables.times(record.recipe.input);
        let Some(table) = self.table(record).filter(|_| is_open_end(field.json, times)) else { return false };
        let text = || {
            format!(
                "field {} of {} is {}, which cannot be an event time: the record is treated as having no timestamp. {BY_ARRIVAL}",
                field.name,
                table.event,
                shown(field.json)
            )
        };
        self.remarks.extend(said_once(&table.said.untimed, table, record, text));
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
                self.remarks.extend(said_once(&table.said.future, table, record, text));
            }
            _ => {
                let detail = format!(
                    "its timestamp is more than a minute ahead of the clock. If it is local time, specify the zone: \
                     .from(…, time_zone: …); to use each device's own clock for windows: .watermark(per: …). {BY_ARRIVAL}"
                );
                return Err(decode_error(Reason::Future, detail));
            }
        }
        Ok(())
    }

    /// A record has none of the usual fields for the time, or none that can be read. The latter must not pass for a record
    /// without a time where results depend on it, unless the program says that the field is something else.
    #[cold]
    fn miss_time(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        let is_taken = self.reading.is_none_or(|reading| reading.fate(record.recipe.input) == RecordFate::Taken);
        let (Some(field), Some(table), true) = (self.usual_times(record).next(), self.table(record), is_taken) else {
            return Ok(());
        };
        if self.accept_open_end(record, &field) {
            return Ok(());
        }
        let declared = record.recipe.input.map_or(&[][..], |input| &self.tables.declared[input as usize].fields);
        let is_else = declared.iter().any(|(name, ty)| **name == *field.name && *ty != Type::Time);
        let complaint = || {
            let mut text = self.complaint(record, &field);
            let problem = read_time(field.json, self.tables.times(record.recipe.input));
            if !is_else && matches!(problem, Err(TimeProblem::Kind | TimeProblem::Form)) {
                text += &format!("; if it is not a timestamp, declare it: event {}: {}: any", table.event, field.name);
            }
            text
        };
        if table.needs_time && !is_else {
            return Err(decode_error(Reason::BadEventTime, complaint()));
        }
        let text = || format!("{}. The record is treated as having no timestamp", complaint());
        let remark = said_once(&table.said.unreadable, table, record, text);
        self.remarks.extend(remark);
        Ok(())
    }

    /// A record has none of the fields that tell the time, and its event has one for it.
    #[inline(always)]
    fn note_untimed(&mut self, record: ScannedRecord<'_>) {
        let is_said = |table: &InputTable| !table.needs_time || table.said.untimed.load(Ordering::Relaxed);
        if let Some(table) = self.table(record).filter(|table| table.time_name.is_some() && !is_said(table)) {
            self.say_untimed(record, table);
        }
    }

    #[cold]
    fn say_untimed(&mut self, record: ScannedRecord<'_>, table: &'t InputTable) {
        let time = match self.arrival {
            DefaultTime::At(_) => "its arrival time",
            DefaultTime::Before(_) => "the time of the previous record",
        };
        let name = table.time_name.as_deref().unwrap_or_default();
        let text = || format!("a record of {} has no timestamp field {name}: it gets {time}", table.event);
        self.remarks.extend(said_once(&table.said.untimed, table, record, text));
    }

    /// Live: a record is from before 2000.
    #[cold]
    pub(super) fn doubt_time(&mut self, record: ScannedRecord<'_>, time: i64) {
        let Some(table) = self.table(record) else { return };
        let times = self.tables.times(record.recipe.input);
        let told = |field: &TimeField<'_>| read_time(field.json, times) == Ok(time);
        // Else its line says the time, and that is meant.
        let Some(field) = self.declared_time(record).or_else(|| self.usual_times(record).find(told)).filter(told)
        else {
            return;
        };
        let text = || {
            format!(
                "field {} of {} is {}, which is read as {}. If it has another unit, specify it: .from(…, time_unit: \
                 \"s\"); if it is not a timestamp, specify the field that is: .from(…, timestamp: …)",
                field.name,
                table.event,
                shown(field.json),
                to_text(&Value::Time(time))
            )
        };
        let remark = said_once(&table.said.early, table, record, text);
        self.remarks.extend(remark);
    }
}

impl Decoder {
    /// Does a record that has this as `@timestamp`, `timestamp` or `ts` tell its time, or is it refused because it does not? Else
    /// it has the time of its arrival.
    pub fn heeds_time(&self, json: &str) -> bool {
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

/// Says something of an event type that streams read, once in a run.
fn said_once(
    said: &AtomicBool,
    table: &InputTable,
    record: ScannedRecord<'_>,
    text: impl FnOnce() -> String,
) -> Option<Remark> {
    let is_first = table.read && !said.swap(true, Ordering::Relaxed);
    is_first.then(|| Remark { start: record.span.0, text: text() })
}
