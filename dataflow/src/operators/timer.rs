//! `timer(d, initial_delay: e)`: records at start + e + n·d, each before the record that reaches it.
//!
//! A run on past input uses event time: it starts at the first event, and nothing ticks after the last one. A live run uses the
//! wall-clock times of chunks, starting with the first.

use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::clock::{InputMode, Progress};
use crate::column::{Column, from_values};
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::order::slice::Cut;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::sync::Arc;

/// More ticks at once come from wrong timestamps.
const MAX_REPLAY_TICKS: i64 = 200_000_000;

pub struct Timer {
    interval: i64,
    initial_delay: i64,
    event: Arc<str>,
    fields: Vec<Arc<str>>,
    /// Time of the next record; none before the first event.
    next: Option<i64>,
    ticks: i64,
    clock: i64,
}

impl Timer {
    /// Times in ns.
    pub fn new(interval: i64, initial_delay: i64, event: Arc<str>, context: &OperatorContext) -> Timer {
        let fields = context.layout().columns.iter().map(|column| column.name.clone()).collect();
        Timer { interval, initial_delay, event, fields, next: None, ticks: 0, clock: i64::MIN }
    }

    fn column(&self, name: &str, times: &[i64], first_tick: i64) -> Column {
        let value = |(i, time): (usize, &i64)| match name {
            "timestamp" => Value::Int(time.div_euclid(1_000_000)),
            "tick" => Value::Int(first_tick + i as i64),
            _ => Value::Null,
        };
        from_values(times.iter().enumerate().map(value).collect())
    }
}

impl Operator for Timer {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&(self.next, self.ticks, self.clock));
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        (self.next, self.ticks, self.clock) = from.common()?;
        Ok(())
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(size_of::<Self>())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        _: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        // A live chunk has a single timestamp, so all due ticks precede its first record.
        let now = if context.clock_mode.input == InputMode::Live { chunk.now } else { None };
        let cut = chunk.ticks.or(now).map(|now| vec![now].into());
        let clocks = cut.as_ref().unwrap_or(&chunk.clocks);
        // Commands and the rows of table files have no clock.
        let first = clocks.times().iter().copied().find(|clock| *clock != crate::state::time::NEVER)?;
        let start = || first.saturating_add(self.initial_delay);
        let mut next = self.next.unwrap_or_else(start);
        let mut pos = Vec::new();
        let mut time = Vec::new();
        let first_tick = self.ticks;
        let last = clocks.last().copied().unwrap_or(first).max(self.clock);
        if cut.is_none() && last.saturating_sub(next) / self.interval > MAX_REPLAY_TICKS {
            let [from, to] = [next, last].map(|time| to_text(&Value::Time(time)));
            context.shared.fail(format!(
                "stream {}: its timer would tick more than {MAX_REPLAY_TICKS} times at once, from {from} to {to}; \
                 check the timestamps (an event without one counts as 1970 if it comes first), or use a longer interval",
                context.stream()
            ));
            return None;
        }
        while next <= last && next < i64::MAX {
            let index = clocks.partition_point(|clock| (*clock).max(self.clock) < next);
            let position = (index as u64) << phase::BITS | phase::TIMER;
            if context.should_pause(pos.len()) {
                context.pause(Cut::at(position, next));
                break;
            }
            pos.push(position);
            time.push(next);
            next = next.saturating_add(self.interval);
            self.ticks += 1;
        }
        self.next = Some(next);
        if !context.is_paused() {
            self.clock = last;
        }
        if time.is_empty() {
            return None;
        }
        let columns = self.fields.iter().map(|name| self.column(name, &time, first_tick)).collect();
        Some(Rows {
            pos: Arc::new(pos),
            time: Arc::new(time),
            event: EventTypes::One(self.event.clone()),
            columns,
            whole: None,
            released: None,
            rank: None,
            tags: None,
        })
    }
}
