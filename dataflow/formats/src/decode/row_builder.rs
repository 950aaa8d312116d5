//! Builds input rows, with their event times and clocks, from the records of a chunk.
//!
//! Invariant: a rejected record changes neither the columns nor the clock.

use super::decoder::ChunkTimes;
use super::envelope::BrokerEnvelope;
use super::error::DecodeError;
use super::event_time::Remark;
use super::reading::{Disposition, FormReading};
use super::recipe::{NO_COLUMN, Recipe, RecipeStep};
use super::repeated_hour::with_repeated_hours;
use super::tables::{InputTable, InputTables, RestOfRecord};
use super::time_carry::TimeCarry;
use super::time_text::TimeBuffers;
use super::unread::UnreadRecord;
use super::{EARLY_BEFORE_NS, mismatch};
use crate::reason::Reason;
use data_encoding::HEXLOWER;
use rarog_columns::batch::Chunk;
use rarog_columns::batch::whole::{IN_DATA, RawRow, RecordText, Whole};
use rarog_columns::batch::{EventTypes, Rows, UntimedRecords, phase};
use rarog_columns::column::builder::{Action, ColumnBuilder, fits, fits_plainly, push, time_of};
use rarog_columns::column::{Column, Prim};
use rarog_columns::json::marked::unmarked;
use rarog_columns::json::texts::ChunkTexts;
use rarog_columns::json::token::JsonToken;
use rarog_columns::limits::max_ahead_ns;
use rarog_columns::span::StrSpan;
use rarog_plan::plan::MessageProperty;
use rarog_plan::value::Value;
use rarog_plan::value::written_time::Occurrence;
use rarog_plan::value::written_time::TimeReader;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The maximum number of characters of a value in an error message.
const MAX_SHOWN_CHARS: usize = 40;

/// The time of a record that has none of its own.
#[derive(Clone, Copy, Debug)]
pub(super) enum DefaultTime {
    /// A fixed time, in ns.
    At(i64),
    /// The time of the previous record, or `None` if that is in the previous chunk.
    Before(Option<i64>),
}

/// Rows of one input.
#[derive(Default)]
pub(super) struct InputRows {
    pub pos: Vec<u64>,
    pub time: Vec<i64>,
    pub columns: Vec<ColumnBuilder>,
    whole: Vec<RawRow>,
    /// The rows whose time is the second occurrence of their local time.
    pub repeated: Vec<usize>,
    /// A period whose times are known not to be first occurrences.
    pub unrepeated: Range<i64>,
    /// A number of leading rows, and their highest time.
    highest: Option<(usize, i64)>,
    pub time_buffers: TimeBuffers,
}

/// The topic and span of a record.
type UnreadPlace = (Option<Arc<str>>, (usize, usize));

/// Accumulates the rows of a chunk.
pub(super) struct RowBuilder<'t> {
    pub(super) tables: &'t InputTables,
    pub texts: ChunkTexts<'t>,
    pub(super) taken: Vec<InputRows>,
    /// Expected rows by input.
    expected: &'t [usize],
    /// The time to which each record advances the clock, or `i64::MIN`.
    pub(super) times: Vec<i64>,
    /// The span of each record, if requested.
    places: Vec<RawRow>,
    pub(super) arrival: DefaultTime,
    /// Has the times of the earlier chunks.
    pub(super) carry: Option<&'t TimeCarry>,
    /// See [`Chunk::has_waited`].
    has_waited: bool,
    pub(super) occurrence: Occurrence,
    /// The decoding rules of the current message, or `None` if the record is not from a message.
    pub(super) reading: Option<&'t FormReading>,
    envelope: Option<&'t dyn BrokerEnvelope>,
    /// The arrival time of messages without a broker timestamp.
    chunk_arrival: DefaultTime,
    /// The topic most recently added to `texts`, with its span.
    topic: Option<(Arc<str>, StrSpan)>,
    /// The number of leading records that inherit their time from the previous chunk.
    inheriting: usize,
    /// The wall-clock time, if records without a timestamp get it.
    wall_clock: Option<i64>,
    /// Whether the current message has a broker timestamp, which then takes its place.
    has_broker_time: bool,
    untimed: UntimedRecords,
    /// Whether a record had no time of its own.
    pub(super) has_default_times: bool,
    /// The latest acceptable event time in a live run, in ns.
    latest: i64,
    no_reader: u64,
    /// The first record that no stream reads.
    unread: Option<UnreadPlace>,
    pub(super) remarks: Vec<Remark>,
}

pub(super) struct ChunkRows {
    pub inputs: Vec<Option<Rows>>,
    /// See [`RowBuilder::times`].
    pub times: Vec<i64>,
    pub untimed: UntimedRecords,
    pub records: Option<Whole>,
    pub no_reader: u64,
    pub unread: Option<UnreadRecord>,
    pub remarks: Vec<Remark>,
    /// The number of numbers that have lost digits.
    pub rounded: u64,
}

/// The interface between formats and the rules for event types, time and dead letters: typed values with their keys.
#[derive(Clone, Copy)]
pub(super) struct ScannedRecord<'r> {
    pub recipe: &'r Recipe,
    pub tokens: &'r [JsonToken],
    /// The half-open byte range.
    pub span: (usize, usize),
    /// `@offset` or BATCH, ns.
    pub offset: Option<i64>,
    /// The event time from a time field, if it has been parsed already.
    pub parsed_time: Option<i64>,
}

impl<'t> RowBuilder<'t> {
    /// Creates an empty builder. `now` is the wall clock time in a live run.
    pub fn new(
        tables: &'t InputTables,
        text: &'t str,
        expected: &'t [usize],
        arrival: DefaultTime,
        now: Option<i64>,
    ) -> RowBuilder<'t> {
        let slots = tables.inputs.iter().map(|table| table.slots).max().unwrap_or(0);
        RowBuilder {
            tables,
            texts: ChunkTexts { slots: vec![JsonToken::NONE; slots], ..ChunkTexts::new(text) },
            taken: tables.inputs.iter().map(|_| InputRows::default()).collect(),
            expected,
            times: Vec::with_capacity(expected.iter().sum::<usize>()),
            places: Vec::with_capacity(if tables.places { expected.iter().sum() } else { 0 }),
            arrival,
            carry: None,
            has_waited: false,
            occurrence: Occurrence::First,
            reading: None,
            envelope: None,
            chunk_arrival: arrival,
            topic: None,
            inheriting: 0,
            wall_clock: now.filter(|now| matches!(arrival, DefaultTime::At(time) if time == *now)),
            has_broker_time: false,
            untimed: UntimedRecords::default(),
            has_default_times: false,
            latest: now.map_or(i64::MAX, |now| now.saturating_add(max_ahead_ns())),
            no_reader: 0,
            unread: None,
            remarks: Vec::new(),
        }
    }

    /// Creates the builder of a chunk, which follows those of its `carry`.
    pub fn of_chunk(
        tables: &'t InputTables,
        text: &'t str,
        expected: &'t [usize],
        ChunkTimes { default_time, carry }: ChunkTimes<'t>,
        chunk: &Chunk,
    ) -> RowBuilder<'t> {
        let builder = RowBuilder::new(tables, text, expected, default_time, chunk.now);
        RowBuilder { carry, has_waited: chunk.has_waited, ..builder }
    }

    /// Sets the decoding rules for the following records.
    pub fn set_reading(&mut self, reading: &'t FormReading) {
        self.reading = Some(reading);
    }

    /// Sets the envelope for the following records.
    #[inline(always)]
    pub fn set_envelope(&mut self, envelope: Option<&'t dyn BrokerEnvelope>) {
        if std::mem::replace(&mut self.envelope, envelope).or(envelope).is_some()
            && let DefaultTime::At(arrival) = self.chunk_arrival
        {
            let of_broker = envelope.and_then(BrokerEnvelope::time).filter(|time| *time <= self.latest);
            self.arrival = DefaultTime::At(of_broker.unwrap_or(arrival));
            self.has_broker_time = of_broker.is_some();
        }
    }

    /// Returns the time of a record that has none of its own.
    pub(super) fn default_time(&mut self) -> Option<i64> {
        self.has_default_times = true;
        if self.wall_clock.is_some() && !self.has_broker_time {
            self.untimed.push(self.times.len() as u32);
        }
        self.last_time()
    }

    pub fn tables(&self) -> &'t InputTables {
        self.tables
    }

    /// Returns the number of accepted records.
    pub fn records(&self) -> usize {
        self.times.len()
    }

    /// Returns whether records arrive as they happen, unlike those of a file that is not followed.
    pub(super) fn is_live(&self) -> bool {
        self.wall_clock.is_some()
    }

    /// Returns when the current live record was sent, if that is known.
    pub(super) fn sending_time(&self) -> Option<i64> {
        if self.has_broker_time || !self.has_waited { self.last_time() } else { None }
    }

    /// Returns whether a time is neither in the future, nor the first early one of its event type.
    #[inline(always)]
    fn is_ordinary(&self, input: Option<u32>, time: i64) -> bool {
        time <= self.latest && (time >= EARLY_BEFORE_NS || !self.checks_early_times(input))
    }

    #[inline(always)]
    pub(super) fn checks_early_times(&self, input: Option<u32>) -> bool {
        let table = input.map(|input| &self.tables.inputs[input as usize]);
        table.is_some_and(|table| table.read && !table.warned.early.load(Ordering::Relaxed))
    }

    /// Appends a record, rolling back on error.
    #[inline(never)]
    pub fn append(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        let taken = self.try_append(record);
        if taken.is_err() {
            self.roll_back(record.recipe.input);
            self.untimed.truncate(self.times.len() as u32);
        }
        taken
    }

    /// Appends a record whose values a template has already read.
    #[inline(always)]
    pub fn append_matched(&mut self, record: ScannedRecord<'_>, rest: RestOfRecord) -> bool {
        let time = record.parsed_time.filter(|time| self.is_ordinary(record.recipe.input, *time));
        let (Some(time), None) = (time, record.offset) else { return self.append_slow(record) };
        let is_taken =
            |input| self.reading.is_none_or(|reading| reading.disposition(Some(input)) == Disposition::Accepted);
        match rest {
            RestOfRecord::Row { input, whole } if is_taken(input) => self.finish_row(record, input, time, whole),
            RestOfRecord::Unread if self.reading.is_none() || !self.tables.has_rows => self.no_reader += 1,
            _ => return self.append_slow(record),
        }
        self.pass_time(record, time);
        true
    }

    /// Appends a valid record that has an ordinary time and only top-level fields. With `None`, nothing has changed.
    #[inline(always)]
    pub fn append_plain(&mut self, record: ScannedRecord<'_>) -> Option<()> {
        let ScannedRecord { recipe, tokens, offset: None, .. } = record else { return None };
        let input = recipe.input?;
        let Some(time_token) = recipe.plain_time else { return self.append_without_time_field(record, input) };
        let time = time_of(tokens[time_token as usize], &self.texts, self.tables.times(Some(input)))?;
        self.append_at(record, input, Some(time), Some(time_token))
    }

    #[inline(never)]
    fn append_without_time_field(&mut self, record: ScannedRecord<'_>, input: u32) -> Option<()> {
        if !record.recipe.lacks_only_time {
            return None;
        }
        let tables = self.tables;
        let time = self.plain_time_without_field(record, &tables.inputs[input as usize])?;
        self.append_at(record, input, time, None)
    }

    #[inline(always)]
    fn append_at(
        &mut self,
        record: ScannedRecord<'_>,
        input: u32,
        time: Option<i64>,
        time_token: Option<u32>,
    ) -> Option<()> {
        let ScannedRecord { recipe, tokens, .. } = record;
        let tables = self.tables;
        let table = &tables.inputs[input as usize];
        let times = tables.times(Some(input));
        let is_taken = self.reading.is_none_or(|reading| reading.disposition(Some(input)) == Disposition::Accepted);
        if !is_taken
            || time.is_some_and(|time| !self.is_ordinary(Some(input), time) || self.may_be_repeated(input, time))
            || !table.read && self.tables.has_rows
        {
            return None;
        }
        let (columns, texts) = self.columns(Some(input));
        for step in &recipe.steps {
            let token = tokens[step.token as usize];
            let pushed = match columns.get_mut(step.column as usize) {
                Some(column) if Some(step.token) == time_token && step.action == Action::Time => {
                    column.push_time(time.unwrap_or_default())
                }
                Some(column) => {
                    column.push_same(token, texts).or_else(|| push_step(column, table, step, token, texts, times))
                }
                None => fits_plainly(step.action, token, texts, times).then_some(()),
            };
            if pushed.is_none() {
                self.roll_back(Some(input));
                return None;
            }
        }
        for &column in &recipe.missing {
            columns[column as usize].push_null();
        }
        if table.read {
            self.finish_row(record, input, time.unwrap_or_default(), table.has_spans);
        }
        match time {
            Some(time) => self.pass_time(record, time),
            None => self.advance_clock(record, None),
        }
        Some(())
    }

    /// Returns the time of a record without a time field as [`RowBuilder::time_in_range`] does, unless that may need a warning.
    #[inline(always)]
    fn plain_time_without_field(&mut self, record: ScannedRecord<'_>, table: &InputTable) -> Option<Option<i64>> {
        if table.computed_time.is_some() {
            return self.time_of_texts(record).map(Some);
        }
        let DefaultTime::Before(before) = self.arrival else { return None };
        self.has_default_times = true;
        (!table.needs_time || table.warned.untimed.load(Ordering::Relaxed)).then_some(before)
    }

    /// Returns whether [`RowBuilder::append_plain`] would take valid records of an input that have these times.
    pub fn accepts_plainly(&mut self, input: u32, times: &[i64]) -> bool {
        let earliest = if self.checks_early_times(Some(input)) { EARLY_BEFORE_NS } else { i64::MIN };
        self.reading.is_none_or(|reading| reading.disposition(Some(input)) == Disposition::Accepted)
            && (self.tables.inputs[input as usize].read || !self.tables.has_rows)
            && !self.tables.inputs[input as usize].commands_only
            && times.iter().fold(true, |all, time| all & (earliest..=self.latest).contains(time))
            && !times.iter().any(|time| self.may_be_repeated(input, *time))
    }

    /// Completes the only records of a chunk, whose values are in the columns. Each has one byte as its span.
    pub fn finish_rows(&mut self, recipe: &Recipe, input: u32, times: &[i64]) {
        let table = &self.tables.inputs[input as usize];
        let spans = || (0..times.len() as u32).map(|start| RawRow { start, len: 1, input, type_key: recipe.left_out });
        if table.read {
            let taken = &mut self.taken[input as usize];
            taken.pos.extend((0..times.len() as u64).map(|index| index << phase::BITS | phase::DIRECT));
            taken.time.extend_from_slice(times);
            taken.whole.extend(spans().take(if table.has_spans { times.len() } else { 0 }));
        }
        self.places.extend(spans().take(if self.tables.places { times.len() } else { 0 }));
        self.times.extend_from_slice(times);
        if let DefaultTime::Before(before) = &mut self.arrival {
            *before = times.last().copied().or(*before);
        }
    }

    /// Completes the row of a record that has only top-level fields.
    #[inline(always)]
    fn finish_row(&mut self, record: ScannedRecord<'_>, input: u32, time: i64, whole: bool) {
        let taken = &mut self.taken[input as usize];
        taken.pos.push((self.times.len() as u64) << phase::BITS | phase::DIRECT);
        taken.time.push(time);
        if whole {
            taken.whole.push(raw_row(record));
        }
    }

    /// Like [`RowBuilder::advance_clock`], for a time that needs no warning.
    #[inline(always)]
    fn pass_time(&mut self, record: ScannedRecord<'_>, time: i64) {
        self.times.push(time);
        if self.tables.places {
            self.places.push(raw_row(record));
        }
        if let DefaultTime::Before(before) = &mut self.arrival {
            *before = Some(time);
        }
    }

    #[inline(never)]
    fn append_slow(&mut self, record: ScannedRecord<'_>) -> bool {
        self.append(record).is_ok()
    }

    /// Returns an input's columns, so that a template can fill them before the record is accepted.
    #[inline(always)]
    pub fn columns(&mut self, input: Option<u32>) -> (&mut [ColumnBuilder], &mut ChunkTexts<'t>) {
        let Some(input) = input else { return (&mut [], &mut self.texts) };
        let taken = &mut self.taken[input as usize];
        if taken.pos.is_empty() {
            taken.prepare(&self.tables.inputs[input as usize], self.expected[input as usize]);
        }
        (&mut taken.columns, &mut self.texts)
    }

    /// Removes the column values of a record that was not accepted.
    #[cold]
    pub fn roll_back(&mut self, input: Option<u32>) {
        if let Some(input) = input {
            self.taken[input as usize].truncate();
        }
    }

    #[inline(always)]
    fn try_append(&mut self, record: ScannedRecord<'_>) -> Result<(), Box<DecodeError>> {
        let input = record.recipe.input;
        for (token, field) in &record.recipe.nested {
            field.rescan(record.tokens[*token as usize], &mut self.texts);
        }
        if let Some(fate) =
            self.reading.map(|reading| reading.disposition(input)).filter(|fate| *fate != Disposition::Accepted)
        {
            return self.skip(record, fate);
        }
        let (time, occurrence) = self.time_in_range(record)?;
        match input {
            Some(input) => self.row(record, input as usize, time)?,
            None => self.unread(record.span),
        }
        if let (Occurrence::Second, Some(input), Some(time)) = (occurrence, input, time) {
            self.set_second_occurrence(input, time);
        }
        self.advance_clock(record, time);
        Ok(())
    }

    /// Skips a record that no stream on its topic reads.
    #[inline(never)]
    fn skip(&mut self, record: ScannedRecord<'_>, fate: Disposition) -> Result<(), Box<DecodeError>> {
        if fate != Disposition::Elsewhere {
            let (time, _) = self.time_in_range(record)?;
            self.unread(record.span);
            self.advance_clock(record, time);
        }
        self.roll_back(record.recipe.input);
        Ok(())
    }

    #[inline(always)]
    fn time_in_range(&mut self, record: ScannedRecord<'_>) -> Result<(Option<i64>, Occurrence), Box<DecodeError>> {
        let Some(mut time) = self.own_time(record)? else { return Ok((self.missing_time(record)?, Occurrence::First)) };
        let mut occurrence = Occurrence::First;
        if let Some(input) = record.recipe.input
            && self.may_be_repeated(input, time)
            && let Some(second) = self.second_occurrence(record, input, time)?
        {
            time = second;
            occurrence = Occurrence::Second;
        }
        if time > self.latest {
            self.check_future(record)?;
        }
        Ok((Some(time), occurrence))
    }

    /// The clock after a record that is ahead of it. A row's future version counts as its arrival, so that it makes no
    /// event late.
    #[cold]
    fn clock_of_future(&self, record: ScannedRecord<'_>) -> i64 {
        match self.table(record) {
            Some(table) if table.is_time_only_a_version => self.latest - max_ahead_ns(),
            Some(table) if table.hides_future => i64::MIN,
            _ => self.latest,
        }
    }

    /// Advances the clock and stores the span of an accepted record.
    #[inline(always)]
    fn advance_clock(&mut self, record: ScannedRecord<'_>, time: Option<i64>) {
        self.inheriting += usize::from(time.is_none());
        self.times.push(match time {
            Some(_) if self.table(record).is_some_and(|table| table.commands_only) => i64::MIN,
            Some(time) if time > self.latest => self.clock_of_future(record),
            time => time.unwrap_or(i64::MIN),
        });
        if self.tables.places {
            self.places.push(raw_row(record));
        }
        if let Some(time) = time.filter(|time| *time < EARLY_BEFORE_NS && self.checks_early_times(record.recipe.input))
        {
            self.warn_early_time(record, time);
        }
        if let (DefaultTime::Before(before), Some(_)) = (&mut self.arrival, time) {
            *before = time;
        }
    }

    #[inline(always)]
    fn row(&mut self, record: ScannedRecord<'_>, input: usize, time: Option<i64>) -> Result<(), Box<DecodeError>> {
        let table = &self.tables.inputs[input];
        let taken = &mut self.taken[input];
        if taken.pos.is_empty() {
            taken.prepare(table, self.expected[input]);
        }
        let times = &self.tables.declared[input].times;
        for &step in &record.recipe.steps {
            let token = record.tokens[step.token as usize];
            let field = &table.fields[step.field as usize];
            let ty = &field.ty;
            let fits = match step.column {
                column if step.action == Action::Members => field
                    .nested
                    .as_ref()
                    .and_then(|of| of.push(token, column, &mut taken.columns, &mut self.texts))
                    .is_some(),
                NO_COLUMN => fits(step.action, ty, token, &self.texts, times),
                column => {
                    push(&mut taken.columns[column as usize], step.action, ty, token, &mut self.texts, times).is_some()
                }
            };
            if !fits {
                return Err(self.bad_field(input as u32, step, token));
            }
        }
        if !table.read {
            self.no_reader += 1;
            return Ok(());
        }
        for &column in &record.recipe.missing {
            taken.columns[column as usize].push_null();
        }
        taken.pos.push((self.times.len() as u64) << phase::BITS | phase::DIRECT);
        taken.time.push(time.unwrap_or_default());
        if table.has_spans {
            let row = match record.recipe.object.filter(|_| !record.recipe.with_outer) {
                Some(object) => {
                    let (start, len) = record.tokens[object as usize].span();
                    RawRow { start, len, input: input as u32, type_key: 0 }
                }
                None => raw_row(record),
            };
            taken.whole.push(row);
        }
        if !table.properties.is_empty() {
            self.push_properties(input);
        }
        Ok(())
    }

    /// Counts a record that no stream reads.
    #[inline(never)]
    fn unread(&mut self, span: (usize, usize)) {
        self.no_reader += 1;
        if self.unread.is_none() {
            self.unread = Some((self.reading.and_then(|reading| reading.topic.clone()), span));
        }
    }

    /// Appends the metadata columns for the current message.
    #[inline(never)]
    fn push_properties(&mut self, input: usize) {
        let table = &self.tables.inputs[input];
        for (column, property) in &table.properties {
            let column = &mut self.taken[input].columns[*column as usize];
            let Some(reading) = self.reading else {
                column.push_null();
                continue;
            };
            let path = reading.path.as_ref().filter(|_| *property == MessageProperty::Topic);
            match (property, reading.topic.as_ref().or(path)) {
                (MessageProperty::Subscribed(subscription), _) => {
                    column.push_bool(reading.is_subscribed(*subscription))
                }
                (_, None) => column.push_null(),
                (MessageProperty::Retained, Some(_)) => column.push_bool(reading.retained),
                (MessageProperty::Topic, Some(topic)) => {
                    let known = self.topic.take().filter(|(known, _)| Arc::ptr_eq(known, topic));
                    let (topic, span) = known.unwrap_or_else(|| (topic.clone(), self.texts.add(topic)));
                    _ = column.push_span(span);
                    self.topic = Some((topic, span));
                }
                (property, _) => push_envelope_property(column, &mut self.texts, property, self.envelope),
            }
        }
    }

    #[cold]
    fn bad_field(&self, input: u32, step: RecipeStep, token: JsonToken) -> Box<DecodeError> {
        let table = &self.tables.inputs[input as usize];
        let field = &table.fields[step.field as usize];
        let times = self.tables.times(Some(input));
        let detail = mismatch::describe(&table.event, &field.name, &field.ty, &self.texts.json(token), times);
        decode_error(Reason::BadField, detail)
    }

    /// Returns the time of the last record, unless it depends on the previous chunk.
    pub fn last_record_time(&self) -> Option<i64> {
        match self.arrival {
            DefaultTime::At(_) => self.times.last().copied(),
            DefaultTime::Before(before) => before,
        }
    }

    /// Returns the time that a record without one would get now, unless it depends on the previous chunk.
    pub fn last_time(&self) -> Option<i64> {
        match self.arrival {
            DefaultTime::At(now) => Some(now),
            DefaultTime::Before(before) => before,
        }
    }

    /// Returns whether the chunk starts with records that inherit their time from the previous chunk.
    pub fn inherits_time(&self) -> bool {
        self.inheriting > 0
    }

    /// Assigns this time to the leading records that have none.
    pub fn fill_leading_times(&mut self, time: i64) {
        self.times[..self.inheriting].fill(time);
        let head = (self.inheriting as u64) << phase::BITS;
        for taken in &mut self.taken {
            let rows = taken.pos.partition_point(|pos| *pos < head);
            taken.time[..rows].fill(time);
        }
    }

    /// Counts the numbers that have lost digits, and warns of the first one in a run.
    fn count_rounded(&mut self, typed: Option<&dyn RecordText>) -> u64 {
        let inputs = self.taken.iter().zip(self.tables.declared.iter()).zip(&self.tables.inputs);
        for ((taken, declared), _) in inputs.filter(|(_, table)| table.whole) {
            for row in &taken.whole {
                let span = row.start as usize..(row.start + row.len) as usize;
                let text = self.texts.text;
                let json = || typed.map_or_else(|| text[span.clone()].into(), |typed| typed.json(span.clone()));
                self.texts.check_record(span.clone(), json, &declared.fields);
            }
        }
        self.texts.rounded.sort_unstable();
        self.texts.rounded.dedup();
        if let Some(first) = self.texts.rounded.first()
            && !self.tables.has_rounded.swap(true, Ordering::Relaxed)
        {
            self.tables.advice.add(format!(
                "the number {} has more digits than a float holds, so it is rounded; declare its field as str to keep them",
                shown(self.texts.digits(*first))
            ));
        }
        self.texts.rounded.len() as u64
    }

    /// `typed` has the records if they are not JSON in `text`.
    pub fn finish(mut self, text: &Arc<str>, typed: Option<Arc<dyn RecordText>>) -> ChunkRows {
        let rounded = self.count_rounded(typed.as_deref());
        let extra: Arc<str> = self.texts.extra.into();
        let declared = &self.tables.declared;
        let whole = |rows: Vec<RawRow>| match typed.clone() {
            Some(records) => Whole::Typed { records, rows: Arc::new(rows), declared: declared.clone() },
            None => Whole::Raw { text: text.clone(), rows: Arc::new(rows), declared: declared.clone() },
        };
        let finish = |(input, taken): (usize, InputRows)| {
            taken.finish(&self.tables.inputs[input], text, &extra, &declared[input].times, whole)
        };
        let inputs: Vec<Option<Rows>> = self.taken.into_iter().enumerate().map(finish).collect();
        for (rows, table) in inputs.iter().zip(&self.tables.inputs) {
            let Some(rows) = rows else { continue };
            for (field, column) in table.fields.iter().filter_map(|field| Some((field, field.column?))) {
                if table.key_columns.contains(&column) {
                    self.tables.advice.check_key(table, &field.name, &rows.columns[column as usize]);
                }
                if table.boolean_columns.contains(&column) {
                    self.tables.advice.check_boolean(table, &field.name, &rows.columns[column as usize]);
                }
            }
        }
        let unread = self.unread.map(|(topic, (start, end))| match &typed {
            Some(records) => UnreadRecord::new(topic, &records.json(start..end)),
            None => UnreadRecord::new(topic, &text[start..end]),
        });
        let records = self.tables.places.then(|| whole(self.places));
        let no_reader = self.no_reader;
        let remarks = self.remarks;
        ChunkRows { inputs, times: self.times, untimed: self.untimed, records, no_reader, unread, remarks, rounded }
    }
}

#[inline(never)]
fn push_step(
    column: &mut ColumnBuilder,
    table: &InputTable,
    step: &RecipeStep,
    token: JsonToken,
    texts: &mut ChunkTexts<'_>,
    times: &TimeReader,
) -> Option<()> {
    push(column, step.action, &table.fields[step.field as usize].ty, token, texts, times)
}

/// Bytes that are not UTF-8 become hexadecimal digits.
fn push_envelope_property(
    column: &mut ColumnBuilder,
    texts: &mut ChunkTexts<'_>,
    property: &MessageProperty,
    envelope: Option<&dyn BrokerEnvelope>,
) {
    let text =
        |bytes: &[u8]| Value::Str(str::from_utf8(bytes).map_or_else(|_| HEXLOWER.encode(bytes).into(), Arc::from));
    let value = envelope.and_then(|envelope| match property {
        MessageProperty::Key => envelope.key().map(text),
        MessageProperty::KeyHex => envelope.key().map(|key| Value::Str(HEXLOWER.encode(key).into())),
        MessageProperty::Header(name) => envelope.header(name).map(text),
        MessageProperty::Partition => envelope.place().map(|(partition, _)| Value::Int(partition.into())),
        MessageProperty::Offset => envelope.place().map(|(_, offset)| Value::Int(offset.cast_signed())),
        MessageProperty::BrokerTime => envelope.time().map(Value::Time),
        MessageProperty::Topic
        | MessageProperty::Retained
        | MessageProperty::Subscribed(_)
        | MessageProperty::SentNull(_) => None,
    });
    match value {
        Some(Value::Str(text)) => _ = column.push_span(texts.add(&text)),
        Some(Value::Int(int)) => _ = column.push_int(int),
        Some(Value::Time(ns)) => _ = column.push_time(ns),
        _ => column.push_null(),
    }
}

/// Returns the span of a record, and notes whether its fields are nested in `data`.
#[inline(always)]
fn raw_row(record: ScannedRecord<'_>) -> RawRow {
    let start = record.span.0 as u32;
    let end = record.span.1 as u32;
    let type_key = if record.recipe.object.is_some() { IN_DATA } else { record.recipe.left_out };
    RawRow { start, len: end - start, input: record.recipe.input.unwrap_or(u32::MAX), type_key }
}

/// Shortens a value for an error message, replacing line breaks so that the message stays on one line.
#[cold]
pub(super) fn shown(json: &str) -> String {
    let json = unmarked(json);
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    let mut shown: String = json.chars().take(MAX_SHOWN_CHARS).map(printable).collect();
    if json.chars().nth(MAX_SHOWN_CHARS).is_some() {
        shown.push('…');
    }
    shown
}

#[cold]
pub(super) fn decode_error(reason: Reason, detail: impl Into<String>) -> Box<DecodeError> {
    Box::new(DecodeError::new(reason, detail))
}

impl InputRows {
    /// Allocates the columns, once per chunk and input.
    #[cold]
    fn prepare(&mut self, table: &InputTable, rows: usize) {
        if !table.read || !self.columns.is_empty() {
            return;
        }
        self.pos.reserve(rows);
        self.time.reserve(rows);
        if table.has_spans {
            self.whole.reserve(rows);
        }
        self.columns = table.columns.iter().map(|ty| ColumnBuilder::new(ty, rows)).collect();
    }

    pub fn highest_time(&mut self) -> i64 {
        let (known, highest) = self.highest.unwrap_or((0, i64::MIN));
        let highest = self.time[known..].iter().copied().fold(highest, i64::max);
        self.highest = Some((self.time.len(), highest));
        highest
    }

    /// Removes the column values of a rejected record.
    #[cold]
    fn truncate(&mut self) {
        let rows = self.pos.len();
        for column in &mut self.columns {
            column.truncate(rows);
        }
    }

    fn finish(
        self,
        table: &InputTable,
        text: &Arc<str>,
        extra: &Arc<str>,
        times: &TimeReader,
        whole: impl Fn(Vec<RawRow>) -> Whole,
    ) -> Option<Rows> {
        if self.pos.is_empty() {
            return None;
        }
        let records = whole(self.whole);
        let mut columns: Vec<_> = self
            .columns
            .into_iter()
            .zip(&table.columns)
            .map(|(column, ty)| column.finish(text, extra, ty, times))
            .collect();
        for field in &table.fields {
            if let Some((column, nested)) = field.column.zip(field.nested.as_ref()) {
                nested.attach_members(column as usize, &mut columns);
            }
        }
        columns.truncate(table.layout_columns);
        for (column, name) in &table.sent_nulls {
            let values = table.fields.iter().find(|field| field.name == *name).and_then(|field| field.column);
            let values = values.map(|values| &columns[values as usize]);
            columns[*column as usize] = sent_nulls(name, values, &records, self.pos.len());
        }
        let whole = table.whole.then(|| with_repeated_hours(records.into_raw(), table, &self.repeated, &self.time));
        Some(Rows {
            pos: Arc::new(self.pos),
            time: Arc::new(self.time),
            event: EventTypes::One(table.event.clone()),
            columns,
            whole,
            released: None,
            rank: None,
            tags: None,
        })
    }
}

/// Returns for each record whether it has a field with the value null.
fn sent_nulls(name: &str, values: Option<&Column>, records: &Whole, rows: usize) -> Column {
    let is_sent =
        |row: usize| values.is_none_or(|values| values.get(row) == Value::Null) && records.has_null(row, name);
    Column::Bool(Prim { values: Arc::new((0..rows).map(is_sent).collect()), valid: None })
}
