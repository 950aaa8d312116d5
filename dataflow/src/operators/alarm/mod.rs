//! `.alarm`: one alarm per key, in event time (docs/language/alarms.md).
//!
//! Records are taken in order of arrival and are never late: one that is behind the watermark counts as having its time.
//! With `out_of_order`, a `reorder` operator precedes this one. The backlog of a key with its own clock is evaluated at its
//! own times. Invariant: the times of a key's results decrease only when its clock is set back.

mod checks;
pub(crate) mod clock_change;
pub(crate) mod commands;
mod results;
mod rules;
mod sampler;
pub(crate) mod state;
mod turn;

use super::window::rows::{ColumnAlignment, WindowColumns, WindowRecord, held_columns};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::{EndOfHistory, Progress};
use crate::interface::{Operator, OperatorContext, Postponement, PreparedRows};
use crate::observe::alarms::AlarmCommand;
use crate::observe::gauge::StateFootprint;
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::state::arrival::Arrival;
use crate::state::gaps::Gaps;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, KeySet, KeyTable, SavedKey};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use crate::state::time::{ClockStep, FOREVER, NEVER};
use checks::{KeyChecks, SavedChecks};
use commands::{CommandRows, KeyCommand};
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{Alarm, Op};
use rules::AlarmRules;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use state::{AlarmTimer, AlarmTimes, KeyAlarm};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use turn::{AlarmTurn, RecordConditions};

/// The state of a key is prefetched this many rows in advance.
const AHEAD: usize = 8;

#[derive(Serialize, Deserialize)]
struct AlarmSlot {
    alarm: KeyAlarm,
    /// The record that it emits.
    latest: Option<WindowRecord>,
    /// The commands whose time has not come, in order of time.
    waiting: VecDeque<KeyCommand>,
    /// Orders the results of different keys with equal times: the last record with a result, or else the first record.
    began: Arrival,
    /// The earliest time of the next result, and the number of results with that time.
    emitted: (i64, u32),
    /// Whether it has a record, and `when:` was not null for that.
    #[serde(skip)]
    is_decided: bool,
    /// Stored after the rest, together with `is_decided`.
    #[serde(skip)]
    checks: Option<Box<KeyChecks>>,
    /// The row of the current batch that replaces `latest`.
    #[serde(skip)]
    row: Option<u32>,
    /// The watermark under which the key is in [`AlarmKeys::timers`].
    #[serde(skip, default = "not_queued")]
    queued: i64,
    #[serde(skip)]
    is_listed: bool,
}

fn not_queued() -> i64 {
    FOREVER
}

impl Default for AlarmSlot {
    fn default() -> AlarmSlot {
        AlarmSlot {
            alarm: KeyAlarm::default(),
            latest: None,
            waiting: VecDeque::new(),
            began: Arrival::default(),
            emitted: (NEVER, 0),
            row: None,
            is_decided: false,
            checks: None,
            queued: not_queued(),
            is_listed: false,
        }
    }
}

impl AlarmSlot {
    fn is_empty(&self) -> bool {
        self.alarm.is_empty() && self.waiting.is_empty()
    }

    /// Returns the next timer and its time.
    #[inline]
    fn timer(&self, times: &AlarmTimes) -> Option<(i64, AlarmTimer)> {
        let timer = self.alarm.timer(times);
        let Some(check) = self.checks.as_ref().and_then(|checks| checks.next(&times.gaps)) else { return timer };
        timer.into_iter().chain([(check.max(self.alarm.now), AlarmTimer::Check)]).min()
    }

    /// Returns the watermark at which its next timer or command is due.
    #[inline]
    fn due(&self, times: &AlarmTimes) -> i64 {
        let timer = self.timer(times).map_or(FOREVER, |(time, _)| time.saturating_add(1));
        self.waiting.front().map_or(timer, |command| command.time.min(timer))
    }
}

struct AlarmKeys {
    table: KeyTable,
    slots: Vec<AlarmSlot>,
    /// For each key, a lower bound of [`AlarmSlot::due`], and its slot.
    timers: BinaryHeap<Reverse<(i64, usize)>>,
    /// The highest event time so far. At the end of the input, no timer after it fires.
    last_event: i64,
    has_warned: bool,
}

heap_size!(AlarmSlot { alarm, latest, waiting, checks });
heap_size!(AlarmKeys { table, slots, timers });

impl AlarmKeys {
    #[inline]
    fn slot(&mut self, keys: &KeyColumns, row: usize) -> usize {
        let (slot, _) = self.table.slot(keys, row);
        if slot == self.slots.len() {
            // An instance for one clock seldom has a second key.
            self.slots.reserve_exact(usize::from(slot == 0));
            self.slots.push(AlarmSlot::default());
        }
        slot
    }

    /// A key without state is due at once, and is then removed.
    #[inline]
    fn schedule(&mut self, slot: usize, times: &AlarmTimes) {
        let key = &mut self.slots[slot];
        let due = if key.is_empty() { NEVER } else { key.due(times) };
        if due < key.queued {
            key.queued = due;
            self.timers.push(Reverse((due, slot)));
        }
    }

    fn remove(&mut self, slot: usize) {
        self.slots[slot] = AlarmSlot::default();
        self.table.remove(slot);
    }

    /// Reclaims the memory of expired keys and superseded timers. `records` is the size of the last batch.
    fn compact(&mut self, records: usize) {
        match self.table.compact(records) {
            Some(moved) => moved.keep(&mut self.slots),
            None if self.timers.len() <= 2 * self.slots.len() + 16 => return,
            None => {}
        }
        let queued = self.slots.iter().enumerate().filter(|(_, key)| key.queued != not_queued());
        self.timers = queued.map(|(slot, key)| Reverse((key.queued, slot))).collect();
    }
}

pub struct Alarms {
    rules: Arc<AlarmRules>,
    times: AlarmTimes,
    keys: AlarmKeys,
    /// Whether restored keys are missing from the alarm list.
    is_restored: bool,
}

/// Returns the commands of a chunk that are for the node of `context`.
pub(super) fn chunk_commands<'c>(chunk: &'c Chunk, context: &OperatorContext) -> Vec<&'c AlarmCommand> {
    let (Some(commands), Op::Alarm(alarm)) = (&chunk.commands, &context.node().op) else { return Vec::new() };
    commands.iter().filter(|of| of.stream == context.stream() && of.key.len() == alarm.key.len()).collect()
}

/// Fails the pipeline if an alarm without `.ttl` has too many keys.
pub(super) fn limit_keys(keys: usize, context: &OperatorContext) {
    context.limit_keys(keys, ".alarm", "add .ttl(d) after it");
}

impl Alarms {
    pub fn new(alarm: &Alarm, context: &OperatorContext) -> Alarms {
        let Alarm { delay, repeat, silent, ttl, .. } = *alarm;
        let rules = context.compiled(|| Arc::new(AlarmRules::new(alarm, context))).clone();
        Alarms {
            times: AlarmTimes {
                delay,
                repeat,
                silent,
                ttl,
                history_end: past_end(None, context),
                gaps: Gaps::default(),
                silence_until: rules.has_key_clocks.then_some(NEVER),
            },
            keys: AlarmKeys {
                table: KeyTable::default(),
                slots: Vec::new(),
                timers: BinaryHeap::new(),
                last_event: NEVER,
                has_warned: false,
            },
            is_restored: false,
            rules,
        }
    }

    /// Notes the latest event time, the gaps and the end of the history.
    fn begin_batch(&mut self, progress: &Progress) {
        let Alarms { keys, times, .. } = self;
        keys.last_event = keys.last_event.max(if progress.highest == FOREVER { NEVER } else { progress.highest });
        let history_end = progress.history_end.or(times.history_end);
        let has_lasted = std::mem::replace(&mut times.silence_until, progress.silence_until) < progress.silence_until
            && keys.slots.iter().any(|key| times.silence_end(key.alarm.last_record).is_some());
        if times.history_end == history_end && times.gaps == *progress.gaps && !has_lasted {
            return;
        }
        // Timers are queued under a lower bound, so only those that come earlier need a new entry.
        let may_be_earlier = has_lasted || times.history_end != history_end || times.gaps.shrink_in(progress.gaps);
        times.history_end = history_end;
        times.gaps.clone_from(progress.gaps);
        if may_be_earlier {
            self.update_keys(|_| {});
        }
    }

    /// Processes a batch. `apply_input` applies its records and the commands of its stream.
    #[inline]
    fn take_turn(
        &mut self,
        chunk: &Chunk,
        progress: &Progress,
        records: Option<&PreparedRows>,
        context: &OperatorContext,
        apply_input: impl FnOnce(&mut AlarmTurn),
    ) -> Option<Rows> {
        self.begin_batch(progress);
        let restored = if std::mem::take(&mut self.is_restored) { self.keys.table.used() } else { Vec::new() };
        let mut checker = self.rules.checker.as_ref().map(|checker| checker.lock());
        let mut turn = AlarmTurn {
            plan: &self.rules.plan,
            keys: &mut self.keys,
            checker: checker.as_deref_mut(),
            chunk,
            progress,
            times: &self.times,
            records: records.map(|records| &records.rows),
            context,
            results: Vec::new(),
            updates: Vec::new(),
            with_rows: SmallVec::new(),
            is_sampled: context.shared.env.alarms.is_some(),
            row_slots: SmallVec::new(),
            marks: Vec::new(),
        };
        for slot in restored {
            turn.list(slot);
        }
        apply_input(&mut turn);
        turn.pass_time();
        if chunk.commands.is_some() && chunk.slice.is_none() {
            for command in chunk_commands(chunk, context) {
                // An instance for one key's clock gets only the commands for that key.
                if self.rules.has_key_clocks || context.owns_key(hash_values(&command.key)) {
                    turn.chunk_command(command);
                }
            }
        }
        sampler::sample(&mut turn, records, &self.rules.signal_columns);
        turn.finish()
    }

    fn update_keys(&mut self, update: impl Fn(&mut AlarmSlot)) {
        for slot in 0..self.keys.slots.len() {
            if self.keys.table.is_used(slot) {
                update(&mut self.keys.slots[slot]);
                self.keys.schedule(slot, &self.times);
            }
        }
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        let key = &self.keys.slots[slot];
        let checks = match self.rules.checker.as_ref().zip(key.checks.as_ref()) {
            Some((checker, checks)) => checker.lock().saved(checks, key.is_decided),
            None if key.is_decided => SavedChecks::Decided,
            None => SavedChecks::Undecided,
        };
        (self.keys.table.saved(slot), key, checks)
    }

    fn restore_key(&mut self, key: SavedKey, mut saved: AlarmSlot, alignment: &ColumnAlignment, w: i64) {
        saved.latest = saved.latest.map(|latest| alignment.align(latest));
        // A duration that an edit has shortened may be over already. Its timer fires now instead of in the past.
        saved.alarm.now = saved.alarm.now.max(w);
        let slot = self.keys.table.restore(key);
        self.keys.slots.resize_with(self.keys.table.slots(), AlarmSlot::default);
        self.keys.slots[slot] = saved;
        self.keys.schedule(slot, &self.times);
    }
}

/// Returns the end of a history that has ended before this run, or that does not exist.
fn past_end(time: Option<i64>, context: &OperatorContext) -> Option<EndOfHistory> {
    // An edit may have removed an unfinished history.
    let time = if context.plan().has_history() { time? } else { time.unwrap_or(NEVER) };
    Some(EndOfHistory { time, complete_at: time.saturating_add(1), first_live: None })
}

#[inline]
fn apply_records(records: &PreparedRows, rows: std::ops::Range<usize>, turn: &mut AlarmTurn) {
    for row in rows {
        if let Some(slot) = records.keys.hashes.get(row + AHEAD).and_then(|of| turn.keys.table.slot_to_prefetch(*of)) {
            turn.keys.table.prefetch(slot);
            rarog_columns::cpu::prefetch_all(&turn.keys.slots[slot]);
        }
        turn.record(&records.keys, row, RecordConditions::of(records, row));
    }
}

/// Applies records and commands in the order of their arrival. A record precedes a command with the same cause.
fn apply_rows(records: Option<&PreparedRows>, commands: Option<CommandRows>, turn: &mut AlarmTurn) {
    let place = |rows: &Rows, row: usize| {
        (rows.pos[row], if phase::of(rows.pos[row]) == phase::DIRECT { NEVER } else { rows.time[row] })
    };
    let mut next = 0;
    let mut apply_until = |last: (u64, i64), turn: &mut AlarmTurn| {
        if let Some(records) = records {
            let all = records.rows.len();
            let end = if last.0 == u64::MAX { None } else { (next..all).find(|row| place(&records.rows, *row) > last) };
            apply_records(records, next..end.unwrap_or(all), turn);
            next = end.unwrap_or(all);
        }
    };
    if let Some(CommandRows { rows, keys, valid }) = commands {
        for (row, command) in valid {
            apply_until(place(rows, row), turn);
            turn.stream_command(rows, &keys, row, command);
        }
    }
    apply_until((u64::MAX, FOREVER), turn);
}

impl KeyedState for Alarms {
    fn key_hashes(&self) -> Vec<u64> {
        self.keys.table.hashes().collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        let AlarmKeys { table, slots, .. } = &self.keys;
        table.key_bytes(hash, |slot| size_of::<AlarmSlot>() + size_of::<(i64, usize)>() + slots[slot].heap_bytes())
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let history_end = self.times.history_end.map(|end| end.time);
        into.common(&(held_columns(context.input_layout(0)), self.keys.last_event, history_end));
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for slot in self.keys.table.slots_in(keys) {
            let key = &self.keys.slots[slot];
            // At the end of a history, a timer fires at its own time.
            let due = match key.due(&self.times) {
                _ if key.is_empty() => into.watermark,
                FOREVER => FOREVER,
                due => due.saturating_sub(1),
            };
            let facts = KeyFacts { due, open: 0, is_listed: key.alarm.is_listed() };
            into.push(self.keys.table.hash(slot), facts, &self.saved(slot));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        let AlarmKeys { table, slots, timers, .. } = &mut self.keys;
        for slot in table.remove_keys(keys) {
            slots[slot] = AlarmSlot::default();
        }
        timers.retain(|Reverse((due, slot))| slots[*slot].queued == *due);
    }

    fn advances_deadlines(&self, progress: &Progress) -> bool {
        let known = self.times.history_end.map(|end| end.time);
        progress.history_end.is_some_and(|end| Some(end.time) != known) || self.times.gaps.shrink_in(progress.gaps)
    }
}

impl Operator for Alarms {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        for slot in self.keys.table.take_changed(into, None) {
            into.entry(self.keys.table.id(slot), &self.saved(slot));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let (columns, last_event, history_end): (WindowColumns, i64, Option<i64>) = from.common()?;
        self.keys.last_event = last_event;
        if !from.is_reload || self.times.history_end.map(|end| end.time) != history_end {
            self.times.history_end = past_end(history_end, context);
        }
        self.times.gaps.clone_from(&from.clock.gaps);
        let layout = context.input_layout(0);
        let alignment = ColumnAlignment::new(&columns, layout, from);
        let w = if from.clock.watermark == FOREVER { last_event } else { from.clock.watermark };
        from.each_entry(|bytes| {
            let (key, mut saved, checks): (SavedKey, AlarmSlot, SavedChecks) = snapshot::take(bytes)?;
            saved.is_decided = checks.is_decided();
            if let (Some(checker), Some(_)) = (&self.rules.checker, saved.alarm.last_record) {
                saved.checks = Some(checker.lock().restore(checks, saved.alarm.now.max(w))?);
            }
            saved.is_listed = from.is_reload && saved.alarm.is_listed();
            self.restore_key(key, saved, &alignment, if from.is_reload { NEVER } else { w });
            Ok(())
        })?;
        let is_same = columns == held_columns(layout);
        self.keys.table.resume_from(if is_same { from.resume_point() } else { None });
        self.is_restored |= !from.is_reload;
        Ok(())
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.keys.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let records = ports.first().and_then(Option::as_ref).map(|rows| {
            let (evaluated, limit_hits) = self.rules.evaluate(rows, context);
            context.limit_hits(chunk, rows, &limit_hits);
            evaluated
        });
        let commands = ports.get(commands::PORT).and_then(Option::as_ref);
        let commands = commands.and_then(|rows| self.rules.commands(chunk, rows, context));
        let results = self.take_turn(chunk, progress, records.as_ref(), context, |turn| {
            apply_rows(records.as_ref(), commands, turn);
        });
        self.keys.compact(records.map_or(0, |records| records.rows.len()));
        if self.rules.plan.ttl.is_none() && !self.rules.has_key_clocks {
            limit_keys(self.keys.table.len(), context);
        }
        results
    }

    fn evaluate(&mut self, rows: &Rows, context: &OperatorContext) -> Option<PreparedRows> {
        // A row may be evaluated again, and must be reported only once.
        let (evaluated, limit_hits) = self.rules.evaluate(rows, context);
        limit_hits.is_empty().then_some(evaluated)
    }

    fn apply_selected(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        evaluated: &PreparedRows,
        selected: &[u32],
        context: &OperatorContext,
    ) -> Option<Rows> {
        let results = self.take_turn(chunk, progress, Some(evaluated), context, |turn| {
            for row in selected.iter().map(|row| *row as usize) {
                turn.record(&evaluated.keys, row, RecordConditions::of(evaluated, row));
            }
        });
        self.keys.compact(selected.len());
        results
    }

    fn due(&mut self) -> Option<i128> {
        let used = self.keys.slots.iter().filter(|key| !key.is_empty());
        let due = used.map(|key| key.due(&self.times)).min()?;
        Some(if due == FOREVER { i128::MAX } else { due.into() })
    }

    fn is_listed(&self) -> bool {
        self.keys.slots.iter().any(|key| key.alarm.is_listed())
    }

    fn rewind(&mut self, watermark: i64) {
        self.keys.last_event = watermark;
    }

    fn next_silence(&self) -> Option<i64> {
        self.keys.slots.iter().filter_map(|key| key.alarm.next_silence(&self.times)).min()
    }

    fn postpone_silence(&mut self, postponement: Postponement) {
        if self.times.silent.is_some() {
            self.update_keys(|key| key.alarm.postpone_silence(postponement));
        }
    }

    fn revisit(&mut self, from: i64, to: i64) {
        self.update_keys(|key| {
            key.alarm.now = key.alarm.now.min(to.max(key.alarm.last_record.unwrap_or(NEVER)));
            key.emitted = key.emitted.max((from, 0));
        });
    }

    fn correct_clock(&mut self, step: ClockStep) -> bool {
        self.keys.last_event = step.corrected(self.keys.last_event);
        if let Some(checker) = &self.rules.checker {
            for checks in self.keys.slots.iter_mut().filter_map(|key| key.checks.as_mut()) {
                checker.lock().correct_clock(checks, step);
            }
        }
        self.update_keys(|key| {
            key.alarm.correct_clock(step);
            key.emitted = (NEVER, 0);
            for command in &mut key.waiting {
                command.time = step.corrected(command.time);
            }
        });
        true
    }
}
