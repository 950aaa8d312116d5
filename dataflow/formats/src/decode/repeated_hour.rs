//! Local times that occur twice when daylight saving time ends. They are parsed as their first occurrence, and moved to
//! the second one here if the order of a file's records implies it.

use super::row_builder::{DefaultTime, RowBuilder};
use super::tables::InputTable;
use rarog_columns::batch::phase;
use rarog_columns::batch::whole::Whole;
use rarog_plan::plan::RepeatedHour;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl RowBuilder<'_> {
    /// Warns once of an event time that occurs twice, unless the program has a rule for it.
    pub(super) fn warn_of_repeated_hour(&self) {
        for (input, (table, taken)) in (0..).zip(self.tables.inputs.iter().zip(&self.taken)) {
            let times = self.tables.times(Some(input));
            if table.repeated_hour.is_none()
                && !table.warned.repeated_hour.load(Ordering::Relaxed)
                && times.may_repeat(&taken.time)
                && let Some(time) = taken.time.iter().find(|time| times.second_occurrence(**time).is_some())
                && !table.warned.repeated_hour.swap(true, Ordering::Relaxed)
            {
                self.tables.advice.add(format!(
                    "a record of {} has a local time that occurs twice, and is read as the first one, {}; if the file \
                     is in time order, add .from(…, time_zone: …, repeated_hour: \"in_order\"), or \"unique\" if it has \
                     one record per time",
                    table.event,
                    to_text(&Value::Time(*time))
                ));
            }
        }
    }

    /// Applies the rules to all rows. `time_before` returns the time of the last row of the earlier chunks.
    pub(super) fn resolve_repeated_hours(&mut self, time_before: impl Fn() -> i64) {
        let tables = self.tables;
        let mut rows: Vec<(u64, usize, usize)> = Vec::new();
        for (input, taken) in self.taken.iter().enumerate() {
            rows.extend(taken.pos.iter().enumerate().map(|(row, pos)| (*pos, input, row)));
        }
        rows.sort();
        let rule = |(input, table): (u32, &InputTable)| {
            let may_repeat = || tables.times(Some(input)).may_repeat(&self.taken[input as usize].time);
            table.repeated_hour.filter(|rule| *rule != RepeatedHour::First && may_repeat())
        };
        let rules: Vec<Option<RepeatedHour>> = (0..).zip(&tables.inputs).map(rule).collect();
        let mut previous = None;
        for (pos, input, row) in rows {
            let taken = &mut self.taken[input];
            let first = taken.time[row];
            if let Some(rule) = rules[input]
                && let Some(second) = tables.times(Some(input as u32)).second_occurrence(first)
                && let previous = previous.unwrap_or_else(&time_before)
                && (first < previous || first == previous && rule == RepeatedHour::Unique)
                && previous <= second
            {
                taken.time[row] = second;
                taken.repeated.push(row);
                let table = &tables.inputs[input];
                if let Some(column) = table.time.and_then(|field| table.fields[field as usize].column) {
                    taken.columns[column as usize].replace_time(row, second);
                }
                let record = (pos >> phase::BITS) as usize;
                self.clocks[record] = self.clocks[record].max(second);
            }
            previous = Some(taken.time[row]);
        }
        for record in 1..self.clocks.len() {
            self.clocks[record] = self.clocks[record].max(self.clocks[record - 1]);
        }
        self.arrival = DefaultTime::Before(previous);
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
