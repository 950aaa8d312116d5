//! Applies the records, commands and timers of one batch to the alarms of their keys.
//!
//! A timer fires once the watermark is past its time, and a command applies once the watermark has reached its time. A
//! record first does both for its own key up to its time, so results do not depend on when other keys are visited.

use super::checks::Checker;
use super::commands::KeyCommand;
use super::results::{self, AlarmResult};
use super::state::{AlarmEvent, AlarmMoment, AlarmTimer, AlarmTimes, AppliedCommand};
use super::{AlarmKeys, AlarmSlot};
use crate::batch::{Chunk, Origin, Rows, phase};
use crate::clock::Progress;
use crate::column::from_values;
use crate::interface::OperatorContext;
use crate::kernel::RowRecord;
use crate::observe::alarms::{AlarmChange, AlarmCommand, AlarmKey, AlarmUpdate, CommandOutcome};
use crate::observe::trace::TracePoint;
use crate::operators::window::rows::WindowRecord;
use crate::state::arrival::Arrival;
use crate::state::key::KeyColumns;
use crate::state::time::{FOREVER, NEVER};
use rarog_columns::key_hash::hash_bytes;
use rarog_plan::plan::{Alarm, Expr};
use rarog_plan::value::Value;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::sync::atomic::Ordering;

/// If more reminders of a key are due at once, the older ones are only counted.
const MAX_REMINDERS_AT_ONCE: i64 = 10_000;

/// The values of the conditions for a record.
#[derive(Clone, Copy)]
pub struct RecordConditions {
    pub when: Option<bool>,
    pub clears: bool,
}

pub struct AlarmTurn<'t> {
    pub plan: &'t Alarm,
    pub keys: &'t mut AlarmKeys,
    pub checker: Option<&'t mut Checker>,
    pub chunk: &'t Chunk,
    pub progress: &'t Progress<'t>,
    pub times: &'t AlarmTimes,
    pub records: Option<&'t Rows>,
    pub context: &'t OperatorContext,
    pub results: Vec<AlarmResult>,
    pub updates: Vec<AlarmUpdate>,
    /// The slots whose latest record is a row of `records`.
    pub with_rows: SmallVec<[u32; 4]>,
    /// Whether to fill `row_slots` and `marks`.
    pub is_sampled: bool,
    /// The rows of `records` that have been applied, each with its slot.
    pub row_slots: SmallVec<[(u32, u32); 2]>,
    /// The changes with their key hashes and times, without reminders.
    pub marks: Vec<(u64, AlarmChange, i64)>,
}

impl AlarmTurn<'_> {
    /// Returns the time before which timers fire at the watermark `w`.
    #[inline]
    fn horizon(&self, w: i64) -> i64 {
        let w = if self.progress.end || w == FOREVER { w.min(self.keys.last_event.saturating_add(1)) } else { w };
        if self.ends_history(w) { w + 1 } else { w }
    }

    /// Returns whether this is the last time of the history, and no more input has that time.
    #[inline]
    fn ends_history(&self, time: i64) -> bool {
        time != NEVER && self.times.history_end.is_some_and(|end| end.time == time && end.complete_at == time)
    }

    /// Returns whether this is a key with its own clock that has had a live record after its history.
    #[inline]
    fn has_first_live(&self) -> bool {
        self.times.history_end.is_some_and(|end| end.first_live.is_some())
    }

    /// Returns the operator's time before a record.
    #[inline]
    fn time_before(&self, index: usize) -> i64 {
        match self.progress.before(index) {
            FOREVER => self.keys.last_event,
            w => w,
        }
    }

    /// Advances a row's key to `until`, and returns it.
    #[inline]
    fn enter(&mut self, slot: usize, until: i64, rows: &Rows, row: usize) -> &mut AlarmSlot {
        if self.keys.slots[slot].queued <= until {
            self.advance(slot, until, (rows.pos[row] >> phase::BITS) as usize);
        }
        self.keys.table.touch(slot);
        let key = &mut self.keys.slots[slot];
        if key.is_empty() {
            key.began = Arrival::of(self.chunk.seq, rows, row);
        }
        key
    }

    #[inline]
    pub fn record(&mut self, keys: &KeyColumns, row: usize, RecordConditions { when, clears }: RecordConditions) {
        let Some(rows) = self.records else { return };
        let index = (rows.pos[row] >> phase::BITS) as usize;
        let w = self.time_before(index);
        let is_muted = rows.tag(row).origin == Origin::Historical;
        let times = self.times;
        // A queued message without a timestamp may have been sent in time.
        let has_waited = self.chunk.has_waited && self.chunk.is_untimed(rows, row);
        let until = if has_waited { w } else { rows.time[row].max(w) };
        let history_end = if is_muted { None } else { times.history_end.map(|end| end.time) };
        // Until the watermark reaches the end of the history, live records are sorted among the historical ones.
        let mut after_history =
            history_end.filter(|end| w >= *end || has_waited).map_or(NEVER, |end| end.saturating_add(1));
        if times.delay > 0 && w.saturating_sub(rows.time[row]) >= times.delay {
            self.warn_of_lag();
        }
        let slot = self.keys.slot(keys, row);
        if self.is_sampled {
            self.row_slots.push((row as u32, slot as u32));
        }
        if self.has_first_live() && !is_muted && self.keys.slots[slot].alarm.is_unannounced() {
            // Silence may have advanced the key beyond the end of its history.
            after_history = after_history.max(self.keys.slots[slot].alarm.now.saturating_add(1));
        }
        let key = self.enter(slot, until.max(after_history), rows, row);
        let at = AlarmMoment { time: rows.time[row].max(w).max(key.alarm.now), is_muted };
        if Some(at.time) <= history_end && key.alarm.is_unannounced() {
            let event = key.alarm.fire(AlarmTimer::Announce, at, times);
            self.changed(slot, index, event);
        } else if when == Some(false)
            && !has_waited
            && let Some(event) = key.alarm.raise_if_due(at, times)
        {
            self.changed(slot, index, Some(event));
        }
        let key = &mut self.keys.slots[slot];
        let mut is_decisive = when.is_some();
        if let Some(checker) = &mut self.checker {
            checker.record(
                &mut key.checks,
                RowRecord { rows, layout: self.context.input_layout(0), row, parts: &[] },
                at.time,
            );
            is_decisive &= !checker.lacks_fields(rows, row);
        }
        if is_decisive || !key.is_decided || self.plan.record.is_latest() {
            key.is_decided = is_decisive;
            if key.row.replace(row as u32).is_none() {
                self.with_rows.push(slot as u32);
            }
        }
        let cause = key.alarm.cause();
        let event = key.alarm.record(when, clears, at, times);
        if event.is_some() {
            key.began = Arrival::of(self.chunk.seq, rows, row);
        }
        if event.is_some() || key.alarm.cause() != cause {
            self.changed(slot, index, event);
        }
        self.keys.schedule(slot, self.times);
    }

    #[cold]
    fn warn_of_lag(&self) {
        // A key that is behind its own clock is reported with the clock.
        if self.context.plan().key_clock(self.context.node).is_none()
            && !self.context.shared.env.warned.lagging_alarm.swap(true, Ordering::Relaxed)
        {
            let warning = format!(
                "stream {}: a record is behind the watermark by more than the delay of the alarm, and counts as having \
                 the watermark's time; use .watermark(per:) for devices with different clocks, or out_of_order",
                self.context.stream()
            );
            self.context.shared.host.log("warn", warning);
        }
    }

    pub fn stream_command(&mut self, rows: &Rows, keys: &KeyColumns, row: usize, command: KeyCommand) {
        let index = (rows.pos[row] >> phase::BITS) as usize;
        let w = self.time_before(index);
        let has_ended = self.progress.before(index) == FOREVER;
        // Its arrival time says nothing about the clock of its key.
        let is_untimed =
            self.chunk.is_untimed(rows, row) && self.context.plan().inputs.iter().any(|of| of.commands_only);
        // Nor does a timestamp that fits the wall clock better than that.
        let clocks = self.progress.wall_ahead.zip(self.progress.current);
        let is_by_wall_clock =
            clocks.is_some_and(|(wall, own)| command.time.abs_diff(wall) < command.time.abs_diff(own));
        let slot = self.keys.slot(keys, row);
        let key = self.enter(slot, w, rows, row);
        let now = w.max(key.alarm.now);
        if (is_untimed || is_by_wall_clock) && now != NEVER {
            let time = self.progress.current.map_or(now, |current| current.max(now));
            let at = AlarmMoment { time, is_muted: command.is_historical };
            self.apply_command(
                slot,
                AppliedCommand { action: command.action, by: command.by, now, at, issued: None },
                index,
            );
        } else if command.time <= now || has_ended {
            self.command(slot, KeyCommand { time: now.max(command.time), ..command }, index);
        } else {
            let place = key.waiting.partition_point(|other| other.time <= command.time);
            key.waiting.insert(place, command);
        }
        self.keys.schedule(slot, self.times);
    }

    /// Applies a command of the chunk at the operator's time.
    pub fn chunk_command(&mut self, command: &AlarmCommand) {
        let keys = KeyColumns::new(command.key.iter().map(|part| from_values(vec![part.clone()])).collect(), 1);
        let slot = self.keys.slot(&keys, 0);
        let w = match self.progress.last() {
            FOREVER => self.keys.last_event,
            w => w,
        };
        let now = w.max(self.keys.slots[slot].alarm.now);
        let current = if command.issued.is_some() { self.progress.current } else { None };
        let time = current.map_or(now, |current| current.max(now));
        let at = AlarmMoment {
            time: if time == NEVER { self.chunk.now.unwrap_or_default() } else { time },
            is_muted: false,
        };
        let applied =
            AppliedCommand { action: command.action, by: command.by.clone(), now, at, issued: command.issued };
        let outcome = self.apply_command(slot, applied, self.progress.records());
        if time == NEVER {
            // The wall clock says nothing about the times of the records to come.
            self.keys.slots[slot].emitted = (NEVER, 0);
        }
        self.updates.push(AlarmUpdate::Outcome { id: command.id, chunk: self.chunk.seq, outcome });
        self.keys.schedule(slot, self.times);
    }

    fn command(&mut self, slot: usize, KeyCommand { time, action, by, is_historical }: KeyCommand, index: usize) {
        let now = time.max(self.keys.slots[slot].alarm.now);
        let at = AlarmMoment { time: now, is_muted: is_historical };
        self.apply_command(slot, AppliedCommand { action, by, now, at, issued: None }, index);
    }

    /// Applies a command after the timers that have its time. A historical one precedes the raise at the end of the history.
    fn apply_command(&mut self, slot: usize, command: AppliedCommand, index: usize) -> CommandOutcome {
        if command.at.is_muted {
            self.fire_timers(slot, command.now, AlarmTimer::Announce, index);
        } else {
            self.fire_timers(slot, command.now.saturating_add(1), AlarmTimer::FIRST, index);
        }
        let (outcome, event) = self.keys.slots[slot].alarm.command(command, self.times);
        self.changed(slot, index, event);
        outcome
    }

    /// Applies a key's commands up to `until`, and its timers before that. No result follows the record `last`.
    #[inline(never)]
    fn advance(&mut self, slot: usize, until: i64, last: usize) {
        while let Some(command) = self.keys.slots[slot].waiting.pop_front_if(|command| command.time <= until) {
            let index = self.progress.reaches(command.time).min(last);
            self.command(slot, command, index);
        }
        self.fire_timers(slot, until, AlarmTimer::FIRST, last);
    }

    /// Fires the timers that precede one of the kind `kept` at `until`.
    fn fire_timers(&mut self, slot: usize, until: i64, kept: AlarmTimer, last: usize) {
        let times = self.times;
        while let Some((time, timer)) = self.keys.slots[slot].timer(times).filter(|next| *next < (until, kept)) {
            // At the end of the history, `horizon` fires it without a later watermark.
            let index = self.progress.reaches(if self.ends_history(time) { time } else { time + 1 }).min(last);
            if timer == AlarmTimer::Reminder {
                let reached = if index < last { self.horizon(self.progress.before(index + 1)) } else { until };
                if self.skip_reminders(slot, time, reached.min(until)) {
                    continue;
                }
            }
            let at = AlarmMoment { time, is_muted: time != NEVER && time <= self.progress.muted_until };
            if timer == AlarmTimer::Check {
                self.check(slot, index, at);
                continue;
            }
            let event = self.keys.slots[slot].alarm.fire(timer, at, times);
            self.changed(slot, index, event);
            let key = &mut self.keys.slots[slot];
            if key.alarm.last_record.is_none() {
                key.latest = None;
                key.row = None;
                key.is_decided = false;
                key.checks = None;
            }
        }
    }

    fn check(&mut self, slot: usize, index: usize, at: AlarmMoment) {
        let key = &self.keys.slots[slot];
        let latest = (key.row.is_some() || key.latest.is_none()).then(|| self.latest(slot));
        let AlarmSlot { alarm, checks: Some(checks), latest: record, row, .. } = &mut self.keys.slots[slot] else {
            return;
        };
        *row = None;
        *record = latest.or(record.take());
        let (Some(checker), Some(record)) = (&mut self.checker, record) else { return };
        let layout = self.context.input_layout(0);
        let RecordConditions { when, clears } =
            checker.check(self.plan, checks, record, layout, at.time, &self.times.gaps);
        match alarm.check(when, clears, at, self.times) {
            None => self.keys.table.touch(slot),
            event => self.changed(slot, index, event),
        }
    }

    /// Skips the oldest reminders from `next` to `until` if they are too many, and returns whether it did.
    fn skip_reminders(&mut self, slot: usize, next: i64, until: i64) -> bool {
        let repeat = self.times.repeat.unwrap_or(i64::MAX);
        let skipped = until.saturating_sub(next) / repeat - MAX_REMINDERS_AT_ONCE;
        if skipped <= 0 {
            return false;
        }
        self.keys.slots[slot].alarm.skip_reminders(skipped.unsigned_abs(), next + (skipped - 1) * repeat);
        if !std::mem::replace(&mut self.keys.has_warned, true) {
            let warning = format!(
                "stream {}: time has jumped, so {skipped} reminders of an alarm are counted but not emitted; check \
                 the timestamps, or use a longer repeat:",
                self.context.stream()
            );
            self.context.shared.host.log("warn", warning);
        }
        true
    }

    /// Applies everything that is due after the batch.
    pub fn pass_time(&mut self) {
        let last = self.progress.records();
        let until = self.horizon(self.progress.last());
        let is_final = self.progress.last() == FOREVER;
        for slot in if is_final { self.keys.table.used() } else { Vec::new() } {
            // A key's time has reached its last record, its last command and the end of the history.
            let key = &self.keys.slots[slot];
            let own = key.waiting.back().map_or(key.alarm.now, |command| command.time.max(key.alarm.now));
            let own = own.max(self.times.history_end.map_or(NEVER, |end| end.time));
            self.advance(slot, until.max(own.saturating_add(1)), last);
        }
        while let Some(&Reverse((due, slot))) = self.keys.timers.peek().filter(|Reverse((due, _))| *due <= until) {
            self.keys.timers.pop();
            if self.keys.slots[slot].queued != due {
                continue;
            }
            self.keys.slots[slot].queued = FOREVER;
            self.advance(slot, until, last);
            if self.keys.slots[slot].is_empty() {
                self.keys.remove(slot);
            } else {
                self.keys.schedule(slot, self.times);
            }
        }
    }

    /// Handles a change of a key's state after the record at `index`.
    #[inline(never)]
    fn changed(&mut self, slot: usize, index: usize, event: Option<AlarmEvent>) {
        self.keys.table.touch(slot);
        if let Some(event) = event {
            if self.is_sampled && !event.at.is_muted && event.change != AlarmChange::Reminder {
                self.marks.push((self.keys.table.hash(slot), event.change, event.at.time));
            }
            self.emit(slot, index, event);
        }
        self.list(slot);
    }

    fn emit(&mut self, slot: usize, index: usize, mut event: AlarmEvent) {
        let layout = self.context.input_layout(0);
        let latest = self.latest(slot);
        let hash = self.keys.table.hash(slot);
        let key = &mut self.keys.slots[slot];
        if event.change == AlarmChange::Raised {
            key.alarm.set_origin(latest.to_map(layout), self.chunk.seq);
        }
        event.at.time = event.at.time.max(key.emitted.0);
        let number = if key.emitted.0 == event.at.time { key.emitted.1 } else { 0 };
        key.emitted = (event.at.time, number + 1);
        let pos = (index as u64) << phase::BITS | phase::FIRED;
        let mut rank = key.began.rank(hash).numbered(pos, number.into());
        rank = rank.branch(number.into()).branch(hash_bytes(event.change.name().as_bytes()));
        rank.origin = Origin::of_record(event.at.is_muted);
        let point = TracePoint { chunk: self.chunk.seq, node: self.context.node };
        let traced = self.context.tracer().map(|_| event.traced(point, self.keys.table.key(slot), hash, key).into());
        let record = latest.at(event.at.time, self.plan.columns.whole.is_some().then_some(layout));
        self.results.push(AlarmResult { pos, rank, event, record, traced });
        if self.context.should_emit(self.results.len()) {
            self.context.emit(results::rows(std::mem::take(&mut self.results), &self.plan.columns, self.context));
        }
    }

    /// Returns the record that a key emits. If it has had none, the record has only the key.
    fn latest(&self, slot: usize) -> WindowRecord {
        let key = &self.keys.slots[slot];
        match (self.records.zip(key.row), &key.latest) {
            (Some((rows, row)), _) => return WindowRecord::of(rows, row as usize, Default::default()),
            (None, Some(latest)) => return latest.clone(),
            (None, None) => {}
        }
        let mut values = vec![Value::Null; self.context.input_layout(0).columns.len()];
        for (part, value) in self.plan.key.iter().zip(self.keys.table.key(slot).iter()) {
            if let Expr::Column(column) = part.value {
                values[column as usize] = value.clone();
            }
        }
        let event = self.context.plan().event_of(self.context.node).cloned();
        WindowRecord::of_values(event.unwrap_or_else(|| self.context.stream()), values)
    }

    /// Updates a key's entry in the alarm list.
    pub fn list(&mut self, slot: usize) {
        if self.context.shared.env.alarms.is_none() {
            return;
        }
        let listed = self.keys.slots[slot].alarm.listed();
        let was_listed = std::mem::replace(&mut self.keys.slots[slot].is_listed, listed.is_some());
        let key = AlarmKey { node: self.context.node, values: self.keys.table.key(slot).clone() };
        match listed {
            Some(listed) => self.updates.push(AlarmUpdate::Listed(key, listed)),
            None if was_listed => self.updates.push(AlarmUpdate::Removed(key)),
            None => {}
        }
    }

    /// Stores the latest records, publishes the updates and returns the results.
    pub fn finish(self) -> Option<Rows> {
        for slot in self.with_rows {
            let key = &mut self.keys.slots[slot as usize];
            match (self.records.zip(key.row.take()), &mut key.latest) {
                (Some((rows, row)), Some(latest)) => latest.replace(rows, row as usize),
                (Some((rows, row)), latest) => *latest = Some(WindowRecord::of(rows, row as usize, Default::default())),
                (None, _) => {}
            }
        }
        if let Some(updates) = self.context.shared.env.alarms.as_ref().filter(|_| !self.updates.is_empty()) {
            updates.extend(self.updates);
        }
        results::rows(self.results, &self.plan.columns, self.context)
    }
}
