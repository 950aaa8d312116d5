//! Event times in the hour that occurs twice when daylight saving time ends.
//!
//! Such a time is parsed as its first occurrence, and takes the slow path. That parses it once more, for the second
//! occurrence, and chooses between them by the earlier records.

use super::error::DecodeError;
use super::row_builder::{RowBuilder, ScannedRecord};
use super::tables::InputTable;
use rarog_columns::batch::whole::Whole;
use rarog_plan::plan::RepeatedHour;
use rarog_plan::value::Value;
use rarog_plan::value::written_time::{Occurrence, TimeReader};
use std::sync::Arc;

impl<'t> RowBuilder<'t> {
    /// Returns the parser of event times.
    pub(super) fn time_reader(&self, input: Option<u32>) -> &'t TimeReader {
        match (self.occurrence, input) {
            (Occurrence::Second, Some(input)) => &self.tables.inputs[input as usize].second_occurrences,
            _ => self.tables.times(input),
        }
    }

    /// Returns whether a time could be meant as its second occurrence.
    #[inline(always)]
    pub(super) fn may_be_repeated(&mut self, input: u32, time: i64) -> bool {
        self.tables.times(Some(input)).has_zone()
            && !self.taken[input as usize].unrepeated.contains(&time)
            && self.occurs_again(input, time)
    }

    #[cold]
    fn occurs_again(&mut self, input: u32, time: i64) -> bool {
        let times = self.tables.times(Some(input));
        self.taken[input as usize].unrepeated = times.unrepeated_around(time);
        times.occurs_again(time)
    }

    /// Returns the second occurrence of a record's time, if that is the one that it means.
    #[cold]
    pub(super) fn second_occurrence(
        &mut self,
        record: ScannedRecord<'_>,
        input: u32,
        first: i64,
    ) -> Result<Option<i64>, Box<DecodeError>> {
        self.occurrence = Occurrence::Second;
        let second = self.own_time(record);
        self.occurrence = Occurrence::First;
        // A time with an offset is the same in both readings.
        let Some(second) = second?.filter(|second| *second != first) else { return Ok(None) };
        let margin = (second - first) / 2;
        let is_second = match self.tables.inputs[input as usize].repeated_hour {
            Some(RepeatedHour::First) => false,
            Some(RepeatedHour::InOrder) => (first + 1..=second).contains(&self.previous_time()),
            Some(RepeatedHour::Unique) => (first..=second).contains(&self.previous_time()),
            None if self.is_live() => {
                self.sending_time().is_some_and(|sent| sent.abs_diff(second) <= margin.unsigned_abs())
                    || self.source_clock(input) >= first + margin
            }
            // A file may go back in time, as for each device.
            None => self.previous_time() >= first + margin,
        };
        Ok(is_second.then_some(second))
    }

    fn previous_time(&self) -> i64 {
        self.last_record_time().or_else(|| Some(self.carry?.time_before())).unwrap_or(i64::MIN)
    }

    /// Returns the highest event time so far of the inputs that have the same source as this one.
    fn source_clock(&mut self, input: u32) -> i64 {
        let source = self.tables.inputs[input as usize].source;
        let before = self.carry.and_then(|carry| carry.clocks.as_ref()).map_or(i64::MIN, |of| of.before(source));
        let inputs = self.tables.inputs.iter().zip(&mut self.taken).filter(|(table, _)| table.source == source);
        inputs.map(|(_, rows)| rows.highest_time()).fold(before, i64::max)
    }

    /// Passes the clocks of the sources on to the next chunk.
    pub(super) fn pass_clocks(&mut self) {
        let Some(clocks) = self.carry.and_then(|carry| carry.clocks.as_ref()) else { return };
        clocks.pass(self.tables.inputs.iter().zip(&mut self.taken).map(|(of, rows)| (of.source, rows.highest_time())));
    }

    /// Corrects the declared time field of the row that a record has just added, if any.
    #[cold]
    pub(super) fn set_second_occurrence(&mut self, input: u32, second: i64) {
        let table = &self.tables.inputs[input as usize];
        let taken = &mut self.taken[input as usize];
        let (Some(row), true) = (taken.time.len().checked_sub(1), table.read) else { return };
        taken.repeated.push(row);
        if let Some(column) = table.time.and_then(|field| table.fields[field as usize].column) {
            taken.columns[column as usize].replace_time(row, second);
        }
    }
}

/// Corrects the declared time field in the whole records of these rows.
pub(super) fn with_repeated_hours(whole: Whole, table: &InputTable, rows: &[usize], times: &[i64]) -> Whole {
    let Some(field) = table.time.filter(|_| !rows.is_empty()) else { return whole };
    let mut records: Vec<Value> = (0..whole.len()).map(|row| whole.get(row)).collect();
    for &row in rows {
        if let Value::Map(record) = &mut records[row]
            && let Some(Value::Time(time)) = Arc::make_mut(record).get_mut(&*table.fields[field as usize].name)
        {
            *time = times[row];
        }
    }
    Whole::Values(Arc::new(records))
}
