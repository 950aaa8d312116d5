//! Reads a key's records into its clock, and carries out the verdicts.

use super::key::PendingRow;
use super::steps::{KeySteps, position};
use super::ticks::KeyTick;
use crate::batch::outage::Loss;
use crate::batch::result_rank::ResultRank;
use crate::batch::{Rows, phase};
use crate::clock::history::KeyStart;
use crate::clock::keys::{Delivery, KeyRecord, PastOutage, Verdict};
use crate::interface::Postponement;
use crate::operators::window::rows::WindowRecord;
use crate::state::gaps::Gap;
use crate::state::outages::OutagePeriod;
use crate::state::time::{ClockStep, FOREVER, NEVER};
use rarog_plan::plan::Op;
use std::sync::Arc;

impl KeySteps<'_> {
    /// Applies the outages since the key's last turn.
    #[inline]
    pub fn follow_outages(&mut self) {
        let listening = &self.time.clocks.listening;
        let followed = std::mem::replace(&mut self.key.state.outages, listening.outage_count);
        if followed != listening.outage_count && self.key.state.time.own.clock.is_heard() {
            self.has_changed = true;
            for outage in listening.outages_after(followed) {
                self.follow_outage(outage);
            }
        }
    }

    #[cold]
    fn follow_outage(&mut self, outage: &PastOutage) {
        let clock = &mut self.key.state.time.own.clock;
        if let Some((time, operator)) = clock.restart(outage).zip(self.key.operator.as_mut()) {
            operator.postpone_silence(Postponement::From(time));
        }
        let is_own = outage.source == clock.source || self.time.clocks.lanes[0].awaits_all;
        let (Some(horizon), true) = (self.time.horizon, is_own && outage.loss != Loss::None) else { return };
        let [start, end] = [outage.start, outage.end].map(|wall| clock.at_wall_clock(wall));
        let time = clock.time;
        let past = self.key.state.past.get_or_insert_default();
        match (&self.batch.context.node().op, outage.loss) {
            (Op::Remember(_), Loss::Inferred) => {}
            (Op::Alarm(_), _) | (_, Loss::Inferred) => {
                past.outages.push(OutagePeriod { start, lost_until: end, end }, horizon);
            }
            _ => past.gaps.note(time, end, horizon),
        }
    }

    /// Measures the history by the key's clock from its first live record on. What was due before has not seen that clock.
    #[cold]
    pub fn start_live(&mut self, KeyTick { record, stamp, .. }: KeyTick) {
        self.flush(position(record, phase::TIMER));
        self.drop_empty_operator();
        let previous = self.key.state.time.own.clock.time;
        let present = stamp.min(self.batch.chunk.now.unwrap_or(FOREVER));
        self.key.state.past.get_or_insert_default().start =
            Some(KeyStart { time: stamp.max(previous), previous, present });
        self.update_history();
        self.tell_operator();
    }

    #[inline]
    pub fn read(&mut self, tick: KeyTick) {
        let KeyTick { record, stamp, .. } = tick;
        let clocks = &self.time.clocks;
        let chunk = self.batch.chunk;
        let (delivery, now) = match self.batch.delivery {
            Delivery::File => (Delivery::File, self.batch.file_times.get(record as usize).copied().unwrap_or(stamp)),
            _ if chunk.untimed.contains(record) => (Delivery::Untimed, stamp),
            delivery => (delivery, chunk.now.unwrap_or_default()),
        };
        if self.key.state.time.own.clock.pending().is_some() {
            self.settle(record, Some(tick));
        }
        let sources = &self.batch.sources[..];
        let of_lane = |lane: usize| KeyRecord { stamp, source: sources[lane], delivery, now };
        for &index in &self.time.ticks.own[tick.input as usize].producers {
            let lane = self.key.state.time.lane(index);
            lane.clock.settle(Some(stamp), clocks.lanes[index].rules, &clocks.listening);
            clocks.lanes[index].read(lane, of_lane(index), &clocks.listening);
        }
        let own = &mut self.key.state.time.own;
        let is_watched = self.time.silent.is_some() && own.clock.is_heard();
        let dated = own.clock.dated;
        let silence =
            if is_watched { clocks.lanes[0].longest_silence(own, of_lane(0), &clocks.listening) } else { FOREVER };
        let quiet = if is_watched { own.clock.quiet(&clocks.listening).max(0) } else { FOREVER };
        let (verdict, jump) = clocks.lanes[0].read(own, of_lane(0), &clocks.listening);
        self.buffers.jumps.extend(jump.map(|jump| (tick, jump)));
        if verdict == Verdict::Believed && self.key.state.watermark > self.key.state.own {
            self.revisit(record);
        }
        let (time, silence) = match verdict {
            Verdict::Believed | Verdict::Pending => (stamp, silence),
            // The clock has run for as long as its source has listened, and shows no pause of its own.
            Verdict::Doubtful { date: time } | Verdict::Set { from: time } if delivery != Delivery::File => {
                (time, silence.min(quiet))
            }
            Verdict::Doubtful { date: time } | Verdict::Set { from: time } => (time, silence),
        };
        let step = time.saturating_sub(dated);
        if self.time.silent.is_some_and(|length| silence <= length && step > length) {
            self.excuse(record, step - silence);
        }
        match verdict {
            Verdict::Believed => {}
            Verdict::Pending => self.hold(record),
            Verdict::Doubtful { date } => self.redate(tick, date),
            Verdict::Set { from } => self.set_clock(record, from, stamp),
        }
        self.advance(record, clocks.watermark(&self.key.state.time));
    }

    /// Lets the operator take the records that are behind the watermark to which the clock has led.
    #[cold]
    fn revisit(&mut self, record: u32) {
        self.flush(position(record, phase::DIRECT));
        let state = &mut self.key.state;
        if let Some(operator) = &mut self.key.operator {
            operator.revisit(state.watermark, state.own);
        }
        state.watermark = state.own;
    }

    /// The key's time has skipped more than the key has been silent for.
    #[cold]
    fn excuse(&mut self, record: u32, skipped: i64) {
        self.flush(position(record, phase::DIRECT));
        if let Some(operator) = &mut self.key.operator {
            operator.postpone_silence(Postponement::By(skipped));
        }
    }

    /// Takes the rows that are the direct results of a record.
    fn rows_of(&mut self, record: u32) -> Vec<Option<Rows>> {
        self.flush(position(record, phase::DIRECT));
        self.take_rows(position(record, phase::FIRED))
    }

    #[cold]
    fn redate(&mut self, KeyTick { record, stamp, .. }: KeyTick, date: i64) {
        if self.key.state.time.own.clock.was_behind() && !self.time.leads_to_alarm {
            return;
        }
        let mut ports = self.rows_of(record);
        for rows in ports.iter_mut().flatten() {
            Arc::make_mut(&mut rows.time).iter_mut().filter(|time| **time == stamp).for_each(|time| *time = date);
        }
        self.feed(ports);
    }

    /// Keeps the rows of a record until its verdict.
    #[cold]
    fn hold(&mut self, record: u32) {
        for (port, rows) in (0..).zip(self.rows_of(record)) {
            let Some(rows) = rows else { continue };
            let held = |row| PendingRow {
                port,
                record: WindowRecord::of(&rows, row, (rows.time[row], 0, 0)),
                cause: self.batch.context.cause(self.batch.chunk, &rows, row),
            };
            self.key.state.past.get_or_insert_default().pending.extend((0..rows.len()).map(held));
        }
    }

    /// Passes on a pending record before the one at `record`, which is `next` if it is of the same key.
    #[cold]
    pub fn settle(&mut self, record: u32, next: Option<KeyTick>) {
        let clocks = &self.time.clocks;
        if next.is_none() {
            for (lane, of) in self.key.state.time.lanes_mut().zip(&clocks.lanes).skip(1) {
                lane.clock.settle(None, of.rules, &clocks.listening);
            }
        }
        let clock = &mut self.key.state.time.own.clock;
        if clock.pending().is_none() {
            return;
        }
        let (verdict, jump) = clock.settle(next.map(|next| next.stamp), clocks.lanes[0].rules, &clocks.listening);
        self.buffers.jumps.extend(next.zip(jump));
        self.has_changed = true;
        let pending = self.key.state.past.as_mut().map(|past| std::mem::take(&mut past.pending)).unwrap_or_default();
        let ports = self.released(pending, record, verdict);
        if self.key.state.watermark > self.key.state.own {
            self.revisit(record);
        }
        self.before_record(record, |steps| {
            steps.advance(record, clocks.watermark(&steps.key.state.time));
            steps.feed(ports);
        });
    }

    fn released(&self, pending: Vec<PendingRow>, record: u32, verdict: Verdict) -> Vec<Option<Rows>> {
        let context = self.batch.context;
        let mut ports: Vec<Vec<Rows>> = Vec::new();
        for (number, PendingRow { port, record: mut held, cause }) in (0..).zip(pending) {
            if let Verdict::Doubtful { date } = verdict {
                held.rank.0 = date;
            }
            let rank = ResultRank::fired(0, number, self.hash);
            let rank = Some(Arc::new(vec![cause.map_or(rank, |cause| rank.caused_by(cause))]));
            let columns = context.input_layout(port as usize).columns.len();
            ports.resize(context.node().inputs.len(), Vec::new());
            let rows = WindowRecord::rows(vec![held], vec![position(record, phase::TIMER)], columns);
            ports[port as usize].push(Rows { rank, ..rows });
        }
        ports.into_iter().map(Rows::concat).collect()
    }

    /// Continues the key at the time `to` of a record. Everything from its old time precedes that record.
    #[cold]
    fn set_clock(&mut self, record: u32, from: i64, to: i64) {
        let step = ClockStep(to.saturating_sub(from));
        let is_back = to < from;
        self.before_record(record, |steps| {
            steps.drop_empty_operator();
            let is_moved = steps.key.operator.as_mut().is_some_and(|operator| operator.correct_clock(step));
            if !is_moved && (is_back || matches!(steps.batch.context.node().op, Op::Reorder { .. })) {
                // What was open has not ended, so it shows no absence.
                steps.gaps = steps.gaps.with([Gap { start: from, end: FOREVER }]);
                steps.finish(record, from);
            } else if let (Some(horizon), false) = (steps.time.horizon, is_moved || is_back) {
                steps.key.state.past.get_or_insert_default().gaps.note(from, to, horizon);
            }
            let state = &mut steps.key.state;
            if is_back {
                let past = state.past.get_or_insert_default();
                past.epoch += 1;
                past.gaps = Default::default();
                past.outages = Default::default();
            }
            if is_back || is_moved {
                state.own = to.saturating_sub(steps.time.clocks.delay).saturating_sub(1).max(NEVER + 1);
                state.watermark = state.own;
            }
        });
        self.gaps = Default::default();
        self.update_past();
    }
}
