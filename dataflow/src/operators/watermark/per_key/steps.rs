//! Feeds one key's rows and watermarks from a chunk to its operator, in order.

use super::key::{KeyOperator, next_due};
use super::preview::{Preview, ResultStage};
use super::ticks::KeyTick;
use super::turns::{KeyTurn, TurnCause};
use super::{KeyBatch, OperatorTime};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::clock::history::StreamHistory;
use crate::clock::keys::ClockJump;
use crate::interface::{Operator, PreparedRows};
use crate::limits::clocked_keys;
use crate::operators::build::build_operator;
use crate::state::gaps::Gaps;
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Op;
use std::sync::Arc;

/// The maximum number of empty operators kept for reuse.
const MAX_SPARE: usize = 1024;

/// The memory that one key after the other uses.
#[derive(Default)]
pub struct StepBuffers {
    /// Operators without state, which are reused for other keys.
    pub spare: Vec<Box<dyn Operator + Send>>,
    pub results: Vec<Rows>,
    pub jumps: Vec<(KeyTick, ClockJump)>,
    /// The watermarks that the operator has not been told yet. Each takes effect after its entry in `records`.
    watermarks: Vec<i64>,
    records: Vec<u32>,
    /// By port, how many of the key's rows have been taken.
    taken: Vec<usize>,
}

/// The rows that a key's operator gets at once.
enum KeyInput<'i> {
    Ports(Vec<Option<Rows>>),
    Selected(&'i PreparedRows, &'i [u32]),
}

impl KeyInput<'_> {
    const NONE: KeyInput<'static> = KeyInput::Ports(Vec::new());

    /// Returns the highest time in the first port.
    #[inline]
    fn latest(&self) -> Option<i64> {
        match self {
            KeyInput::Ports(ports) => ports.first()?.as_ref()?.time.iter().copied().max(),
            KeyInput::Selected(of, rows) => rows.iter().map(|row| of.rows.time[*row as usize]).max(),
        }
    }
}

/// Processes one key for one chunk.
pub struct KeySteps<'s> {
    pub batch: &'s KeyBatch<'s>,
    pub time: &'s OperatorTime,
    pub hash: u64,
    turn: &'s KeyTurn,
    pub key: &'s mut KeyOperator,
    pub buffers: &'s mut StepBuffers,
    history: Option<StreamHistory>,
    pub gaps: Gaps,
    /// An alarm raises the silences that end before this time, or before a record.
    pub silence_until: i64,
    pub has_changed: bool,
}

pub fn position(record: u32, phase: u64) -> u64 {
    u64::from(record) << phase::BITS | phase
}

impl<'s> KeySteps<'s> {
    /// Leaves the results in `buffers`, and returns whether the state of the key has changed.
    pub fn run(
        batch: &'s KeyBatch<'s>,
        time: &'s OperatorTime,
        hash: u64,
        turn: &'s KeyTurn,
        key: &'s mut KeyOperator,
        buffers: &'s mut StepBuffers,
    ) -> bool {
        buffers.taken.clear();
        buffers.taken.resize(turn.rows.len(), 0);
        let has_changed = !turn.ticks.is_empty();
        let gaps = Gaps::default();
        let mut steps =
            KeySteps { batch, time, hash, turn, key, buffers, history: None, gaps, silence_until: NEVER, has_changed };
        steps.follow_outages();
        steps.update_history();
        if turn.cause == TurnCause::Evicted {
            steps.evict();
        } else {
            steps.process();
        }
        batch.context.key_epoch.set(0);
        steps.has_changed
    }

    #[inline]
    pub fn update_history(&mut self) {
        self.history = self.batch.history.map(|history| match self.key.state.start() {
            Some(start) => history.of_key(start, self.time.out_of_order, self.time.clocks.idle()),
            None => history,
        });
        self.batch.context.history.set(self.history);
        self.update_past();
    }

    #[inline]
    pub fn update_past(&mut self) {
        let after_history = self.history.and_then(StreamHistory::gap);
        if let Some(past) = &self.key.state.past {
            self.gaps = past.gaps.with(after_history).with_outages(past.outages.clone());
            self.batch.context.key_epoch.set(past.epoch);
        } else if after_history.is_some() {
            self.gaps = Gaps::NONE.with(after_history);
        }
    }

    pub fn all_records(&self) -> u32 {
        self.batch.chunk.clocks.len() as u32
    }

    /// Its timers may have moved, or it has just been unparked and has not been told anything.
    #[inline]
    pub fn tell_operator(&mut self) {
        let has_timers = matches!(self.batch.context.node().op, Op::Alarm(_) | Op::Remember(_));
        if (self.turn.cause == TurnCause::Told || !self.gaps.is_empty()) && has_timers && self.key.operator.is_some() {
            self.run_operator(&self.batch.header, KeyInput::NONE, None);
        }
    }

    fn process(&mut self) {
        let mut awaits_start = self.batch.history.is_some_and(|of| of.has_ended()) && self.key.state.start().is_none();
        match self.turn.ticks.first() {
            Some(first) if awaits_start && first.record == 0 => {
                awaits_start = false;
                self.start_live(*first);
            }
            _ => self.tell_operator(),
        }
        self.pass_listening();
        for tick in &self.turn.ticks {
            if std::mem::take(&mut awaits_start) {
                self.start_live(*tick);
            }
            self.read(*tick);
        }
        if self.batch.chunk.end {
            self.settle(self.all_records(), None);
        }
        self.flush(u64::MAX);
        if !self.turn.commands.is_empty() {
            self.apply_commands();
        }
        if self.batch.chunk.end {
            self.end_input();
        }
        self.drop_empty_operator();
        self.key.update_deadlines();
    }

    fn end_input(&mut self) {
        let end = self.time.clocks.final_time(&self.key.state.time, &self.time.file);
        if self.time.clocks.listening.is_file {
            self.silence_until = FOREVER;
            if self.key.operator.as_ref().and_then(|operator| operator.next_silence()).is_some_and(|time| time <= end) {
                let mut silences = self.batch.context.shared.env.counters.final_silences.lock();
                silences.get_or_insert((0, self.time.file.now())).0 += 1;
            }
        }
        self.finish(self.all_records(), end);
    }

    /// Applies what the listening up to this chunk has made due.
    #[inline]
    fn pass_listening(&mut self) {
        let clocks = &self.time.clocks;
        let clock = &self.key.state.time.own.clock;
        if clock.pending().is_some_and(|stamp| stamp <= clocks.listening.position(clock.source)) {
            self.settle(0, None);
        }
        let first = |(rows, own): (&Option<Rows>, &Vec<u32>)| Some(rows.as_ref()?.pos[*own.first()? as usize]);
        let has_results = self.batch.ports.iter().zip(&self.turn.rows).filter_map(first).any(|pos| pos == phase::TIMER);
        let own = clocks.watermark(&self.key.state.time);
        if own <= self.key.state.own && self.turn.cause == TurnCause::Input && !has_results {
            return;
        }
        self.before_record(0, |steps| {
            steps.advance(0, own);
            steps.flush(position(0, phase::DIRECT));
            if steps.turn.cause != TurnCause::Input || has_results {
                steps.fire_due();
            }
        });
    }

    /// Takes the rows that precede a record, and does something whose results precede it too.
    pub fn before_record(&mut self, record: u32, work: impl FnOnce(&mut Self)) {
        self.batch.context.position_limit.set(Some(position(record, phase::TIMER)));
        self.flush(position(record, phase::DIRECT));
        work(self);
        self.flush(position(record, phase::DIRECT));
        self.batch.context.position_limit.set(None);
    }

    /// Fires what the key's clock has reached, and the silences that have lasted.
    fn fire_due(&mut self) {
        self.key.update_deadlines();
        self.silence_until = self.time.silence_limit(self.key);
        while let Some(until) = self.time.next_watermark(self.key) {
            let before = self.key.deadlines;
            if Preview::is_needed(&self.batch.context.node().op) {
                self.preview(until);
            } else {
                self.buffers.watermarks.push(until.max(self.key.state.watermark));
                self.buffers.records.push(0);
                self.run_operator(&self.batch.header, KeyInput::NONE, None);
            }
            self.key.update_deadlines();
            if self.key.deadlines == before {
                break;
            }
        }
        self.silence_until = NEVER;
    }

    fn preview(&mut self, until: i64) {
        let context = self.batch.context;
        let Some(operator) = &mut self.key.operator else { return };
        let copy = || Preview::of(&mut **operator, self.key.state.watermark, context);
        let Some(mut preview) = self.key.preview.take().or_else(copy) else { return };
        let watermarks = [until];
        let records = [0, self.all_records()];
        let mut progress = Progress::of_key(std::mem::replace(&mut preview.watermark, until), &watermarks, &records);
        progress.gaps = &self.gaps;
        if let Some(history) = self.history {
            history.tell(&context.for_clock(), &mut progress);
        }
        let ports = vec![None; self.turn.rows.len()];
        let rows = context.at_once(|| preview.operator.apply(&self.batch.header, &progress, ports, context));
        let provisional = self.key.state.provisional.get_or_insert_default();
        let rows = rows.and_then(|rows| provisional.new_results(rows, ResultStage::Preview(until), context));
        self.buffers.results.extend(rows.map(|rows| context.finished(rows)));
        let due = next_due(&mut *preview.operator, until);
        provisional.due = Some(due);
        self.key.preview = if due == FOREVER { None } else { Some(preview) };
        self.has_changed = true;
    }

    /// Called wherever having an operator matters, so that it does not depend on where a chunk ends.
    #[inline]
    pub fn drop_empty_operator(&mut self) {
        let holds_nothing = |operator: &mut Box<dyn Operator + Send>| operator.open() == 0 && operator.due().is_none();
        if let Some(empty) = self.key.operator.take_if(holds_nothing) {
            self.key.state.provisional = None;
            if self.buffers.spare.len() < MAX_SPARE {
                self.buffers.spare.push(empty);
            }
        }
    }

    /// Advances the watermark of the key's records after one of them.
    #[inline]
    pub fn advance(&mut self, record: u32, watermark: i64) {
        let state = &mut self.key.state;
        if watermark > state.own {
            state.own = watermark;
            self.has_changed = true;
            if watermark > state.watermark {
                self.buffers.watermarks.push(watermark);
                self.buffers.records.push(record);
            }
        }
    }

    /// Fires all time-based results after the chunk.
    #[cold]
    fn evict(&mut self) {
        let context = self.batch.context;
        self.settle(self.all_records(), None);
        if self.key.operator.is_some() && matches!(context.node().op, Op::Alarm(_)) {
            // Its reminders never end, and its alarm must not vanish.
            return context.too_many_keys(clocked_keys(), ".alarm", "add .ttl(d) after it");
        }
        self.finish(self.all_records(), FOREVER - 1);
    }

    fn apply_commands(&mut self) {
        self.ensure_operator();
        let commands = Some(Arc::new(self.turn.commands.clone()));
        self.run_operator(&Arc::new(Chunk { commands, ..Chunk::clone(&self.batch.header) }), KeyInput::NONE, None);
    }

    /// Takes the key's rows before the position `end`. The result is empty if there are none.
    #[inline]
    pub fn take_rows(&mut self, end: u64) -> Vec<Option<Rows>> {
        let mut ports = Vec::new();
        for (port, (rows, own)) in self.batch.ports.iter().zip(&self.turn.rows).enumerate() {
            let Some(rows) = rows else { continue };
            let taken = &mut self.buffers.taken[port];
            let own = &own[*taken..];
            let count = own.partition_point(|row| rows.pos[*row as usize] < end);
            if count > 0 {
                ports.resize(self.turn.rows.len(), None);
                ports[port] = Some(rows.take(&own[..count]));
                *taken += count;
            }
        }
        ports
    }

    /// Passes the pending watermarks to the operator, with the key's rows before the position `end`.
    #[inline]
    pub fn flush(&mut self, end: u64) {
        if let (Some(evaluated), [own, others @ ..]) = (&self.batch.evaluated, &self.turn.rows[..])
            && others.iter().all(Vec::is_empty)
        {
            let own = &own[self.buffers.taken[0]..];
            let count = own.partition_point(|row| evaluated.rows.pos[*row as usize] < end);
            if count > 0 {
                self.buffers.taken[0] += count;
                self.ensure_operator();
                return self.run_operator(&self.batch.header, KeyInput::Selected(evaluated, &own[..count]), None);
            }
        }
        let ports = self.take_rows(end);
        self.feed(ports);
    }

    /// Passes the pending watermarks to the operator, with these rows.
    #[inline]
    pub fn feed(&mut self, ports: Vec<Option<Rows>>) {
        if !ports.is_empty() {
            self.ensure_operator();
        }
        if !ports.is_empty() || !self.buffers.watermarks.is_empty() {
            self.run_operator(&self.batch.header, KeyInput::Ports(ports), None);
        }
    }

    fn ensure_operator(&mut self) {
        if self.key.operator.is_some() {
            return;
        }
        let context = self.batch.context;
        match self.buffers.spare.pop().map_or_else(|| build_operator(context), Ok) {
            Ok(mut operator) => {
                operator.rewind(self.key.state.watermark);
                self.key.operator = Some(operator);
            }
            Err(error) => context.shared.fail(error),
        }
    }

    /// Applies the operator with the pending watermarks. With `end`, its input ends at a record, with a highest event time.
    fn run_operator(&mut self, header: &Arc<Chunk>, input: KeyInput, end: Option<(u32, i64)>) {
        let all_records = self.all_records();
        let StepBuffers { watermarks, records, results, .. } = &mut *self.buffers;
        let state = &mut self.key.state;
        let start = state.watermark;
        state.watermark = watermarks.last().copied().unwrap_or(start);
        self.has_changed = true;
        records.push(end.map_or(all_records, |(record, _)| record));
        if let Some(operator) = &mut self.key.operator {
            let context = self.batch.context;
            let mut progress = Progress::of_key(start, watermarks, records);
            progress.gaps = &self.gaps;
            // Timestamps show a pause even while their source is held.
            let is_held = || self.time.clocks.lanes[0].is_held(state.time.own.clock.source);
            let is_complete = self.time.silent.is_some() && (!is_held() || header.arrival_time().is_none());
            let latest = if is_complete { input.latest().unwrap_or(NEVER) } else { NEVER };
            progress.silence_until = Some(self.silence_until.max(state.own).max(latest));
            if let Some((_, highest)) = end {
                progress.end = true;
                progress.highest = highest.max(state.watermark);
            }
            if let (Op::Alarm(_), Some(now), true) = (&context.node().op, header.now, state.time.own.clock.is_heard())
                && !self.time.clocks.listening.is_file
            {
                progress.current = Some(state.time.own.clock.at_wall_clock(now));
                progress.wall_ahead = state.time.own.clock.lags(self.time.clocks.idle()).then_some(now);
            }
            if let Some(history) = self.history {
                history.tell(&context.for_clock(), &mut progress);
            }
            let apply = || match input {
                KeyInput::Ports(mut ports) => {
                    ports.resize(self.turn.rows.len(), None);
                    operator.apply(header, &progress, ports, context)
                }
                KeyInput::Selected(of, rows) => operator.apply_selected(header, &progress, of, rows, context),
            };
            let rows = if let Some(provisional) = &mut state.provisional {
                let rows = context.at_once(apply);
                let rows = rows.and_then(|rows| provisional.new_results(rows, ResultStage::Final, context));
                if !provisional.retain(state.watermark, context) {
                    state.provisional = None;
                }
                self.key.preview = None;
                rows
            } else {
                apply()
            };
            results.extend(rows.map(|rows| context.finished(rows)));
        }
        watermarks.clear();
        records.clear();
    }

    /// Fires everything after a record, as at the end of the input, and drops the operator.
    pub fn finish(&mut self, record: u32, highest: i64) {
        if self.key.operator.is_some() {
            self.run_operator(&self.batch.header, KeyInput::NONE, Some((record, highest)));
            self.key.operator = None;
            self.key.state.provisional = None;
        }
    }
}
