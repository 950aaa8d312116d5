//! The time of one key at each record of the current chunk.

use super::key_clock::{FleetTime, KeyPosition};
use super::{HeldKeys, KeyEvent, KeyTimes, Lane, UpdateCause};
use crate::clock::history::KeyStart;
use crate::state::time::{FOREVER, NEVER};

/// A key has something to do when a series of the fleet's time reaches a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wakeup {
    pub series: usize,
    pub value: i64,
}

/// A key's watermarks at one point of the chunk.
#[derive(Clone, Copy)]
pub struct KeyWatermarks {
    /// By its own records. Silence makes records late only for the results that it has fired.
    pub own: i64,
    /// Including its silence.
    pub idle: i64,
}

pub struct KeyView<'v> {
    times: &'v KeyTimes,
    /// Indexed by lane.
    positions: &'v mut Vec<Option<KeyPosition>>,
}

impl Lane {
    #[inline]
    fn before(&self, record: u32) -> FleetTime {
        match (record as usize).checked_sub(1) {
            None => self.began,
            Some(previous) => self.times.get(previous).copied().unwrap_or(self.last),
        }
    }

    /// Returns the record after which it has reached `time`, which it does within the chunk.
    fn reaches(&self, time: FleetTime) -> u32 {
        self.times.partition_point(|after| after.present < time.present || after.ceiling < time.ceiling) as u32
    }
}

impl KeyTimes {
    /// Returns a key's time before `events`, which are its updates in this chunk.
    #[inline]
    pub fn view<'v>(&'v self, key: u64, events: &[KeyEvent], buffer: &'v mut Vec<Option<KeyPosition>>) -> KeyView<'v> {
        buffer.clear();
        for (index, lane) in (0..).zip(&self.lanes) {
            buffer.push(match events.iter().find(|event| event.lane == index) {
                Some(first) => first.update.before,
                None => self.clocks[lane.clock].fleets[lane.source].position(key),
            });
        }
        KeyView { times: self, positions: buffer }
    }

    /// Returns the first record among a key's events, and describes it.
    pub fn key_start(&self, events: &[KeyEvent]) -> Option<(u32, KeyStart)> {
        let is_own_record =
            |event: &&KeyEvent| self.is_own(event.lane) && matches!(event.update.cause, UpdateCause::Record(_));
        let KeyEvent { record, lane, update } = events.iter().find(is_own_record)?;
        let lane = &self.lanes[*lane as usize];
        let others = self.clocks[0].fleets.iter().enumerate().filter(|(source, _)| *source != lane.source);
        let heard = others.filter_map(|(_, fleet)| fleet.position(update.key)).filter(KeyPosition::is_heard);
        let previous = heard.map(|position| position.time).max().unwrap_or(NEVER);
        let present = lane.before(record + 1).present;
        Some((*record, KeyStart { time: update.after?.time.max(previous), previous, present }))
    }
}

impl KeyView<'_> {
    #[inline]
    pub fn apply(&mut self, event: &KeyEvent) {
        self.positions[event.lane as usize] = event.update.after;
    }

    /// Returns its position at the source where it is furthest.
    pub fn position(&self) -> Option<KeyPosition> {
        self.heard().map(|(_, position)| position).max_by_key(|position| position.time)
    }

    pub fn heard_lanes(&self) -> usize {
        self.positions.iter().flatten().filter(|position| position.is_heard()).count()
    }

    fn heard(&self) -> impl Iterator<Item = (&Lane, KeyPosition)> {
        let own = self.times.lanes.iter().zip(self.positions.iter()).filter(|(lane, _)| lane.clock == 0);
        own.filter_map(|(lane, position)| Some((lane, position.filter(KeyPosition::is_heard)?)))
    }

    /// Returns whether a lane holds back this key.
    #[inline]
    fn counts(&self, lane: &Lane, position: &Option<KeyPosition>, phase: usize) -> bool {
        let is_heard = |position: &Option<KeyPosition>| position.is_some_and(|position| position.is_heard());
        let is_heard_elsewhere = || {
            let mut lanes = self.times.lanes.iter().zip(self.positions.iter());
            lanes.any(|(other, position)| other.clock == lane.clock && other.counts(phase) && is_heard(position))
        };
        match lane.holds[phase] {
            HeldKeys::None => false,
            HeldKeys::Own => is_heard(position) || !is_heard_elsewhere(),
            HeldKeys::All => true,
        }
    }

    /// Returns how far silence can advance it in a lane. Near the end of a history, it fires no results of a producer.
    #[inline]
    fn limit(&self, lane: &Lane, position: &KeyPosition) -> i64 {
        if lane.clock == 0 { FOREVER } else { self.times.silence_limit.max(position.time) }
    }

    /// Returns the delay of its watermark. An alarm that has not had the key may hold a command for it, and gets `idle` for that.
    fn delay(&self) -> i64 {
        let lanes = self.times.lanes.iter().zip(self.positions.iter());
        let awaited = lanes.filter(|(lane, position)| lane.clock > 0 && lane.has_commands && position.is_none());
        self.times.delay.saturating_add(awaited.map(|(lane, _)| lane.idle).max().unwrap_or(0))
    }

    /// Returns its watermarks before a record. A change of the sources takes effect after the first one, so that the
    /// results that it fires upstream are not late.
    #[inline]
    pub fn before(&self, record: u32) -> KeyWatermarks {
        let phase = usize::from(record > 0);
        let delay = self.times.delay;
        let unknown = KeyWatermarks { own: NEVER, idle: NEVER };
        if self.times.is_held[phase] || self.times.is_held[1] {
            return unknown;
        }
        if let ([lane], [Some(position)]) = (&self.times.lanes[..], &self.positions[..])
            && lane.counts(phase)
            && position.is_heard()
        {
            let idle = position.at(lane.before(record), lane.idle);
            return KeyWatermarks { own: position.time.saturating_sub(delay), idle: idle.saturating_sub(delay) };
        }
        let mut slowest = FOREVER;
        let mut highest = NEVER;
        let mut is_counted = false;
        for (lane, position) in self.times.lanes.iter().zip(self.positions.iter()) {
            let is_own = lane.clock == 0;
            if let Some(position) = position
                && is_own
                && position.is_heard()
            {
                highest = highest.max(position.time);
            }
            if self.counts(lane, position, phase) {
                is_counted |= is_own;
                slowest = slowest.min(match position {
                    Some(position) => position.at(lane.before(record), lane.idle).min(self.limit(lane, position)),
                    None if is_own => NEVER,
                    // A producer that has never had the key has no timers for it.
                    None => FOREVER,
                });
            }
        }
        if !is_counted {
            return unknown;
        }
        let delay = self.delay();
        KeyWatermarks { own: slowest.min(highest).saturating_sub(delay), idle: slowest.saturating_sub(delay) }
    }

    /// Returns the record after which its watermark, including its silence, reaches `watermark`. If it does not in this
    /// chunk, returns what it waits for, unless that is more than time.
    pub fn reaches(&self, watermark: i64) -> Result<u32, Option<Wakeup>> {
        let time = watermark.saturating_add(self.delay());
        let needs_silence = || self.position().is_none_or(|position| position.time < time);
        let counts = |(index, lane): &(usize, &Lane)| self.counts(lane, &self.positions[*index], 1);
        let counted = || self.times.lanes.iter().enumerate().filter(counts);
        if self.times.is_held[1]
            || !counted().any(|(_, lane)| lane.clock == 0)
            || self.times.silence_limit != FOREVER && time >= self.times.silence_limit && needs_silence()
        {
            return Err(None);
        }
        let mut record = 0;
        for (index, lane) in counted() {
            let needed = match self.positions[index] {
                Some(position) if time > self.limit(lane, &position) => return Err(None),
                Some(position) => position.reaches(time, lane.idle),
                None if lane.clock == 0 => return Err(None),
                None => continue,
            };
            if needed.present > lane.last.present {
                return Err(Some(Wakeup { series: 2 * index, value: needed.present }));
            }
            if needed.ceiling > lane.last.ceiling {
                return Err(Some(Wakeup { series: 2 * index + 1, value: needed.ceiling }));
            }
            record = record.max(lane.reaches(needed));
        }
        Ok(record)
    }

    /// Returns its time at the end of the input, including its silence at the source that had it last.
    pub fn final_time(&self) -> i64 {
        let last = self.heard().max_by_key(|(_, position)| position.time);
        last.map_or(NEVER, |(lane, position)| position.at(lane.last, lane.idle))
    }
}
