//! Feeds one key's rows and watermarks from a chunk to its operator, in order.

use super::turns::KeyTurn;
use super::{KeyBatch, KeyOperator};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::clock::history::{KeyStart, StreamHistory};
use crate::clock::keys::{ClockJump, KeyEvent, KeyPosition, KeyTimes, KeyView, UpdateCause, Wakeup};
use crate::interface::Operator;
use crate::limits::clocked_keys;
use crate::operators::build::build_operator;
use crate::state::gaps::{Gap, Gaps};
use crate::state::time::{FOREVER, NEVER, StepBack};
use rarog_plan::plan::Op;
use std::sync::Arc;

/// The maximum number of empty operators kept for reuse.
const MAX_SPARE: usize = 1024;

/// What all keys share for one chunk.
pub struct KeyChunk<'c> {
    pub batch: &'c KeyBatch<'c>,
    pub times: &'c KeyTimes,
    pub out_of_order: i64,
    pub horizon: Option<i64>,
}

/// The memory that one key after the other uses.
#[derive(Default)]
pub struct StepBuffers {
    /// Operators without state, which are reused for other keys.
    pub spare: Vec<Box<dyn Operator + Send>>,
    pub results: Vec<Rows>,
    positions: Vec<Option<KeyPosition>>,
    /// The watermarks that the operator has not been told yet. Each takes effect after its entry in `records`.
    watermarks: Vec<i64>,
    records: Vec<u32>,
    /// By port, how many of the key's rows have been passed to the operator, and how many have been reached.
    cursors: Vec<(usize, usize)>,
}

impl StepBuffers {
    pub fn new(spare: Box<dyn Operator + Send>) -> StepBuffers {
        StepBuffers { spare: vec![spare], ..StepBuffers::default() }
    }
}

#[derive(Default)]
pub struct KeyOutcome {
    /// Whether the operator or its time has changed.
    pub has_changed: bool,
    pub is_evicted: bool,
    pub wakeup: Option<Wakeup>,
}

/// Processes one key for one chunk.
pub struct KeySteps<'s> {
    chunk: KeyChunk<'s>,
    turn: &'s KeyTurn,
    key: &'s mut KeyOperator,
    view: KeyView<'s>,
    history: Option<StreamHistory>,
    gaps: Gaps,
    spare: &'s mut Vec<Box<dyn Operator + Send>>,
    results: &'s mut Vec<Rows>,
    watermarks: &'s mut Vec<i64>,
    records: &'s mut Vec<u32>,
    cursors: &'s mut Vec<(usize, usize)>,
    /// The last record that has concerned the key.
    record: u32,
    outcome: KeyOutcome,
}

impl<'s> KeySteps<'s> {
    /// Leaves the results in `buffers`.
    pub fn run(
        chunk: KeyChunk<'s>,
        hash: u64,
        turn: &'s KeyTurn,
        key: &'s mut KeyOperator,
        buffers: &'s mut StepBuffers,
    ) -> KeyOutcome {
        let StepBuffers { spare, results, positions, watermarks, records, cursors } = buffers;
        cursors.clear();
        cursors.resize(turn.rows.len(), (0, 0));
        let view = chunk.times.view(hash, &turn.events, positions);
        let (gaps, outcome) = Default::default();
        let mut steps = KeySteps {
            chunk,
            turn,
            key,
            view,
            history: None,
            gaps,
            spare,
            results,
            watermarks,
            records,
            cursors,
            record: 0,
            outcome,
        };
        steps.update_history();
        steps.process();
        steps.chunk.batch.context.key_epoch.set(0);
        steps.outcome
    }

    #[inline]
    fn update_history(&mut self) {
        self.history = self.chunk.batch.history.map(|history| match self.key.start() {
            Some(start) => history.of_key(start, self.chunk.out_of_order, self.chunk.times.idle()),
            None => history,
        });
        self.chunk.batch.context.history.set(self.history);
        self.update_past();
    }

    #[inline]
    fn update_past(&mut self) {
        let after_history = self.history.and_then(StreamHistory::gap);
        if let Some(past) = &self.key.past {
            self.gaps = past.gaps.with(after_history);
            self.chunk.batch.context.key_epoch.set(past.epoch);
        } else if after_history.is_some() {
            self.gaps = Gaps::NONE.with(after_history);
        }
    }

    fn all_records(&self) -> u32 {
        self.chunk.batch.chunk.clocks.len() as u32
    }

    /// Its timers may have moved, or it has just been unparked and has not been told anything.
    #[inline]
    fn tell_operator(&mut self) {
        if (self.turn.is_told || !self.gaps.is_empty()) && self.has_timers() && self.key.operator.is_some() {
            self.run_operator(&self.chunk.batch.header, Vec::new(), None);
        }
    }

    /// Measures the history by the key's clock from its first live record on. What was due before has not seen that clock.
    #[cold]
    fn start_live(&mut self, record: u32, start: KeyStart) {
        self.flush(position(record, phase::TIMER));
        self.fire_due(record);
        self.drop_empty_operator();
        self.key.past.get_or_insert_default().start = Some(start);
        self.outcome.has_changed = true;
        self.update_history();
        self.tell_operator();
    }

    fn process(&mut self) {
        let awaits_start = self.chunk.batch.is_after_history() && self.key.start().is_none();
        let mut start = if awaits_start { self.chunk.times.key_start(&self.turn.events) } else { None };
        if let Some((record, start)) = start.take_if(|(record, _)| *record == 0) {
            self.start_live(record, start);
        } else {
            self.tell_operator();
        }
        let mut events = self.turn.events.iter().peekable();
        while let Some(record) = self.next_row().into_iter().chain(events.peek().map(|event| event.record)).min() {
            if let Some((record, start)) = start.take_if(|(first, _)| *first == record) {
                self.start_live(record, start);
            }
            self.catch_up(record);
            while let Some(event) = events.next_if(|event| event.record == record) {
                self.handle(event);
            }
            self.reach_rows(record);
            self.record = record;
        }
        self.flush(u64::MAX);
        self.fire_due(u32::MAX);
        if !self.turn.commands.is_empty() {
            self.apply_commands();
        }
        if self.chunk.batch.chunk.end {
            let highest = self.view.final_time().max(self.key.watermark.saturating_add(self.chunk.out_of_order));
            self.finish(self.all_records(), if self.key.watermark == NEVER { self.view.final_time() } else { highest });
        }
        self.drop_empty_operator();
    }

    /// Called wherever having an operator matters, so that it does not depend on where a chunk ends.
    #[inline]
    fn drop_empty_operator(&mut self) {
        let holds_nothing = |operator: &mut Box<dyn Operator + Send>| operator.due().is_none() && operator.open() == 0;
        if let Some(empty) = self.key.operator.take_if(holds_nothing)
            && self.spare.len() < MAX_SPARE
        {
            self.spare.push(empty);
        }
    }

    /// Returns whether the operator keeps what it has been told about gaps and its history.
    fn has_timers(&self) -> bool {
        matches!(self.chunk.batch.context.node().op, Op::Alarm(_) | Op::Remember(_))
    }

    /// Returns the record of the first row that has not been reached.
    #[inline]
    fn next_row(&self) -> Option<u32> {
        let mut next = None;
        for ((rows, own), (_, reached)) in self.chunk.batch.ports.iter().zip(&self.turn.rows).zip(self.cursors.iter()) {
            if let Some((rows, row)) = rows.as_ref().zip(own.get(*reached)) {
                let record = (rows.pos[*row as usize] >> phase::BITS) as u32;
                next = Some(next.map_or(record, |next: u32| next.min(record)));
            }
        }
        next
    }

    #[inline]
    fn reach_rows(&mut self, record: u32) {
        for ((rows, own), (_, reached)) in
            self.chunk.batch.ports.iter().zip(&self.turn.rows).zip(self.cursors.iter_mut())
        {
            let Some(rows) = rows else { continue };
            while own.get(*reached).is_some_and(|row| rows.pos[*row as usize] >> phase::BITS <= record.into()) {
                *reached += 1;
            }
        }
    }

    /// The key's watermark, including those that the operator has not been told yet.
    #[inline]
    fn watermark(&self) -> i64 {
        self.watermarks.last().copied().unwrap_or(self.key.watermark)
    }

    /// Fires what the key's silence has made due before a record.
    #[inline]
    fn catch_up(&mut self, record: u32) {
        let before = self.view.before(record);
        if before.idle > self.watermark() {
            self.flush(position(record, phase::TIMER));
            self.fire_due(record);
            self.drop_empty_operator();
            self.outcome.has_changed |= before.own > self.key.watermark;
            self.key.watermark = self.key.watermark.max(before.own);
        }
    }

    #[inline]
    fn handle(&mut self, event: &KeyEvent) {
        let KeyEvent { record, lane, update } = *event;
        let is_own = self.chunk.times.is_own(lane);
        match update.cause {
            UpdateCause::Record(Some(ClockJump::Skip(gap))) if is_own => self.add_gap(gap, record),
            UpdateCause::Record(Some(ClockJump::Back { to, step, .. })) => return self.step_back(event, to, step),
            UpdateCause::Eviction if is_own => self.evict(record),
            _ => {}
        }
        // Its first record at a source continues from its records elsewhere, such as in a history.
        let previous = update.before.filter(KeyPosition::is_heard).or_else(|| self.view.position());
        self.view.apply(event);
        if let UpdateCause::Record(_) = update.cause {
            self.outcome.is_evicted &= !is_own;
            let own = self.view.before(record + 1).own;
            if own < self.key.watermark && own != NEVER {
                self.revisit(record, previous.map_or(NEVER, |previous| previous.time));
            }
            self.push_watermark(record, own);
        }
    }

    #[inline]
    fn push_watermark(&mut self, record: u32, watermark: i64) {
        if watermark > self.watermark() {
            self.watermarks.push(watermark);
            self.records.push(record);
        }
    }

    /// Lets the operator evaluate a backlog from the key's `previous` time, if silence has taken the watermark beyond it.
    #[cold]
    fn revisit(&mut self, record: u32, previous: i64) {
        let own = previous.saturating_sub(self.chunk.out_of_order);
        let is_alarm = matches!(self.chunk.batch.context.node().op, Op::Alarm(_));
        if is_alarm
            && previous != NEVER
            && self.view.position().is_some_and(|now| now.time > previous)
            && own < self.key.watermark
        {
            self.flush(position(record, phase::TIMER));
            let from = self.key.watermark;
            if self.key.operator.as_mut().is_none_or(|operator| operator.revisit(from, own)) {
                self.key.watermark = own;
                self.outcome.has_changed = true;
            }
        }
    }

    #[cold]
    fn add_gap(&mut self, Gap { start, end }: Gap, record: u32) {
        if let Some(horizon) = self.chunk.horizon {
            self.flush(position(record, phase::TIMER));
            self.key.past.get_or_insert_default().gaps.note(start, end, horizon);
            self.outcome.has_changed = true;
            self.update_past();
        }
    }

    /// Continues the key at the time `to` of a record. Everything from its old time precedes that record.
    #[cold]
    fn step_back(&mut self, event: &KeyEvent, to: i64, step: StepBack) {
        let record = event.record;
        self.chunk.batch.context.position_limit.set(Some(position(record, phase::TIMER)));
        self.flush(position(record, phase::DIRECT));
        self.drop_empty_operator();
        let highest = self.view.position().map_or(NEVER, |position| position.time);
        self.view.apply(event);
        let watermark = step.corrected(highest).min(to).saturating_sub(self.chunk.out_of_order).saturating_sub(1);
        // The watermark may have been held back. With several lanes, another may have shown the same step already.
        let is_only_lane = self.view.heard_lanes() == 1;
        let is_ahead = is_only_lane || self.key.watermark > to.saturating_sub(self.chunk.out_of_order);
        let is_new = is_only_lane
            || step.kept != NEVER
            || self.key.watermark.saturating_add(self.chunk.out_of_order) > to.saturating_add(step.error / 2);
        if is_new {
            let is_corrected = self.key.operator.as_mut().is_some_and(|operator| operator.correct_clock(step));
            if is_ahead && !is_corrected {
                // What was open has not ended, so it shows no absence.
                self.gaps = self.gaps.with([Gap { start: highest, end: FOREVER }]);
                self.finish(record, highest);
            }
            if is_ahead {
                let past = self.key.past.get_or_insert_default();
                past.epoch += 1;
                past.gaps = Default::default();
                self.key.watermark = watermark;
            }
            self.outcome.has_changed = true;
            self.update_past();
        }
        self.chunk.batch.context.position_limit.set(None);
        self.push_watermark(record, self.view.before(record + 1).own);
    }

    /// Fires all time-based results after a record, and resets the key.
    #[cold]
    fn evict(&mut self, record: u32) {
        let context = self.chunk.batch.context;
        self.flush(position(record + 1, phase::TIMER));
        self.outcome.is_evicted = true;
        if self.key.operator.is_some() && matches!(context.node().op, Op::Alarm(_)) {
            // Its reminders never end, and its alarm must not vanish.
            return context.too_many_keys(clocked_keys(), ".alarm", "add .ttl(d) after it");
        }
        while let Some(due) = self.due() {
            self.fire(due, record);
        }
        self.key.operator = None;
        self.key.watermark = NEVER;
        self.outcome.has_changed = true;
    }

    fn apply_commands(&mut self) {
        // An operator without state has not followed the key's clock.
        self.key.watermark = self.key.watermark.max(self.view.before(self.all_records() + 1).own);
        self.ensure_operator();
        let commands = Some(Arc::new(self.turn.commands.clone()));
        self.run_operator(&Arc::new(Chunk { commands, ..Chunk::clone(&self.chunk.batch.header) }), Vec::new(), None);
        self.fire_due(u32::MAX);
    }

    /// Passes the pending watermarks to the operator, with the key's rows before the position `end`.
    #[inline]
    fn flush(&mut self, end: u64) {
        let mut ports = Vec::new();
        for (port, rows) in self.chunk.batch.ports.iter().enumerate() {
            let Some(rows) = rows else { continue };
            let (given, _) = &mut self.cursors[port];
            let own = &self.turn.rows[port][*given..];
            let count = own.partition_point(|row| rows.pos[*row as usize] < end);
            if count > 0 {
                ports.resize(self.chunk.batch.ports.len(), None);
                ports[port] = Some(rows.take(&own[..count]));
                *given += count;
            }
        }
        if !ports.is_empty() {
            self.ensure_operator();
        }
        if !ports.is_empty() || !self.watermarks.is_empty() {
            self.run_operator(&self.chunk.batch.header, ports, None);
        }
    }

    fn ensure_operator(&mut self) {
        if self.key.operator.is_some() {
            return;
        }
        let context = self.chunk.batch.context;
        match self.spare.pop().map_or_else(|| build_operator(context), Ok) {
            Ok(mut operator) => {
                operator.rewind(self.key.watermark);
                self.key.operator = Some(operator);
            }
            Err(error) => context.shared.fail(error),
        }
    }

    /// Applies the operator with the pending watermarks. With `end`, its input ends at a record, with a highest event time.
    fn run_operator(&mut self, header: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, end: Option<(u32, i64)>) {
        let start = self.key.watermark;
        self.key.watermark = self.watermark();
        self.outcome.has_changed = true;
        self.records.push(end.map_or(self.all_records(), |(record, _)| record));
        if let Some(operator) = &mut self.key.operator {
            let context = self.chunk.batch.context;
            let mut progress = Progress::of_key(start, self.watermarks, self.records);
            progress.gaps = &self.gaps;
            if let Some((_, highest)) = end {
                progress.end = true;
                progress.highest = highest;
            }
            if let (Op::Alarm(_), Some(now)) = (&context.node().op, header.now) {
                progress.current = self.view.position().map(|position| position.at_wall_clock(now));
            }
            if let Some(history) = self.history {
                history.tell(&context.for_clock(), &mut progress);
            }
            ports.resize(self.chunk.batch.ports.len(), None);
            self.results.extend(operator.apply(header, &progress, ports, context).map(|rows| context.finished(rows)));
        }
        self.watermarks.clear();
        self.records.clear();
    }

    /// Fires everything after a record, as at the end of the input, and drops the operator.
    fn finish(&mut self, record: u32, highest: i64) {
        if self.key.operator.is_some() {
            self.run_operator(&self.chunk.batch.header, Vec::new(), Some((record, highest)));
            self.key.operator = None;
            self.outcome.wakeup = None;
        }
    }

    fn fire(&mut self, due: i64, record: u32) {
        self.watermarks.push(due);
        self.records.push(record);
        self.run_operator(&self.chunk.batch.header, Vec::new(), None);
    }

    /// Fires the results that are due before the record `end`, and notes what the next one waits for.
    #[inline]
    fn fire_due(&mut self, end: u32) {
        self.outcome.wakeup = None;
        while let Some(due) = self.due() {
            match self.view.reaches(due) {
                Ok(record) if record < end => {
                    let (due, record) = self.last_skipped(due, end).unwrap_or((due, record));
                    self.fire(due, record.max(self.record));
                }
                Ok(_) => return,
                Err(wakeup) => return self.outcome.wakeup = wakeup,
            }
        }
    }

    /// Returns a time after `due` to which the operator can advance in one step, and the record before `end` that reaches it.
    fn last_skipped(&self, due: i64, end: u32) -> Option<(i64, u32)> {
        let last = self.key.operator.as_ref()?.last_skipped(self.view.before(end).idle.max(due).into())?;
        let last = i64::try_from(last).ok()?;
        let record = self.view.reaches(last).ok()?;
        if last > due && record < end { Some((last, record)) } else { None }
    }

    /// Returns the operator's next due time, if it is after the watermark.
    #[inline]
    fn due(&mut self) -> Option<i64> {
        let due = i64::try_from(self.key.operator.as_mut()?.due()?).ok()?;
        if due > self.key.watermark { Some(due) } else { None }
    }
}

fn position(record: u32, phase: u64) -> u64 {
    u64::from(record) << phase::BITS | phase
}
