//! The present of a fleet, and the offsets of its keys from it (ADR 49). Pure.
//!
//! ```text
//!           a 10:00   b 10:00   a 10:01   b 12:01   a 10:02   b 10:02
//! present     10:00     10:00     10:01     10:01     10:02     10:02     nobody has seconded b, and it has returned
//! ```
//! Invariant: while at most one clock is wrong at a time, the present passes no more time than has elapsed, apart from steps
//! within [`Present::step_limit`].

use super::dating::{Advance, Bound, Dating};
use super::key_clock::{
    ClockJump, Drift, FleetTime, KeyClock, KeyPosition, Leap, OffsetChange, PROVING_RECORDS, Standing, Verdict,
};
use crate::state::gaps::Gap;
use crate::state::time::{FOREVER, NEVER, StepBack};
use serde::{Deserialize, Serialize};

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
/// One key does not prove a longer pause, unless that is the fleet's pace.
pub(super) const HOUR: i64 = 60 * MINUTE;
/// Two records do not prove a longer pause, because both may be from the future.
pub(super) const DAY: i64 = 24 * HOUR;
/// Times that differ by at most this much, and by at most `idle`, count as those of one clock.
const SAME_CLOCK: i64 = 10 * SECOND;
/// A fleet that is still at the wall clock after this long is not a fast replay.
const REAL_TIME_PROOF: i64 = 10 * SECOND;

/// The settings of `.watermark(per:)`, in ns.
#[derive(Clone, Copy, Debug)]
pub struct FleetSettings {
    pub idle: i64,
    pub out_of_order: i64,
}

impl FleetSettings {
    fn same_clock(&self) -> i64 {
        SAME_CLOCK.min(self.idle)
    }
}

/// When a record was read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delivery {
    /// The wall-clock time, in a live run.
    pub now: Option<i64>,
    /// Whether it has waited at a broker.
    pub is_queued: bool,
}

impl Delivery {
    /// Returns the wall-clock time at which a record was sent. For one that has waited, the pace of its key shows that.
    #[inline]
    fn arrival(self, time: i64, previous: &KeyPosition) -> i64 {
        let now = self.now.unwrap_or(NEVER);
        if self.is_queued && previous.arrived != NEVER && time > previous.time {
            now.min(previous.arrived.saturating_add(time.saturating_sub(previous.time)))
        } else {
            now
        }
    }
}

/// The latest record that was not behind.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Witness {
    key: u64,
    time: i64,
    offset: i64,
    /// The present that it would prove by itself.
    alone: i64,
    /// See [`KeyClock::latest_arrival`].
    latest: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Present {
    pub(super) time: FleetTime,
    /// The highest event time of any key.
    latest: i64,
    witness: Option<Witness>,
    /// Its last step, and the one before.
    steps: [i64; 2],
    wall: Option<WallTimes>,
    /// The highest event time of the source, including the events that advance no key.
    pub(super) source_clock: i64,
    /// The source's clock that the present accounts for.
    counted_clock: i64,
    /// How much of the source's current silence the present includes.
    idle_elapsed: i64,
    support: Support,
}

/// The keys that have been at the present by their own clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Support {
    Nobody,
    Only(u64),
    Several,
}

impl Support {
    #[inline]
    fn add(&mut self, key: u64) {
        if *self != Support::Only(key) {
            *self = if *self == Support::Nobody { Support::Only(key) } else { Support::Several };
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct WallTimes {
    first_record: i64,
    last_record: i64,
    /// When the present last advanced.
    moved: i64,
    /// How far the present was ahead of the wall clock at the last record that had not waited, or since.
    lead: i64,
    /// Silence takes the present at most this far ahead of the wall clock.
    max_lead: i64,
}

/// What is known when a record arrives.
#[derive(Clone, Copy)]
struct Reading {
    time: i64,
    /// The present, plus the wall-clock time since it last advanced.
    expected: i64,
    /// The wall clock, if the fleet is known to follow it.
    real_time: Option<i64>,
    step_limit: i64,
    delivery: Delivery,
    settings: FleetSettings,
}

impl Reading {
    fn is_behind(&self, time: i64) -> bool {
        self.time < time.saturating_sub(self.settings.out_of_order)
    }
}

impl Default for Present {
    fn default() -> Present {
        Present {
            time: FleetTime { present: NEVER, ceiling: NEVER },
            latest: NEVER,
            witness: None,
            steps: [HOUR / 4; 2],
            wall: None,
            source_clock: NEVER,
            counted_clock: NEVER,
            idle_elapsed: 0,
            support: Support::Nobody,
        }
    }
}

impl Present {
    /// Continues a present of which nothing else is known.
    pub fn resumed(present: i64, idle_elapsed: i64, source_clock: i64) -> Present {
        let time = FleetTime { present, ceiling: FOREVER };
        Present {
            time,
            source_clock,
            counted_clock: source_clock,
            idle_elapsed,
            support: Support::Several,
            ..Present::default()
        }
    }

    pub(super) fn has_started(&self) -> bool {
        self.time.present != NEVER
    }

    /// Returns whether all records so far could be those of one clock.
    pub(super) fn is_ordered(&self) -> bool {
        self.time.ceiling != FOREVER
    }

    pub(super) fn start(&mut self, time: i64, now: Option<i64>, settings: FleetSettings) {
        self.time.present = match now {
            Some(now) if time.saturating_sub(now) > settings.same_clock() => now,
            _ => time,
        };
    }

    /// Returns the key on which the present rests, if there is only one.
    #[inline]
    pub(super) fn only_key(&self) -> Option<u64> {
        if let Support::Only(key) = self.support { Some(key) } else { None }
    }

    /// Moves to the clock of a new key if the key before it or the wall clock agrees. The one key at the present may have
    /// begun with a backlog. Returns by how much the present has moved.
    pub(super) fn adopt_majority(&mut self, time: i64, delivery: Delivery, settings: FleetSettings) -> Option<i64> {
        let other = self.witness?;
        let agrees = |with: i64| with.abs_diff(time) <= settings.same_clock().unsigned_abs();
        let is_past = delivery.now.is_none_or(|now| other.time <= now.saturating_add(SAME_CLOCK));
        // The last record has arrived at this time too, so no silence is skipped.
        let is_current = !delivery.is_queued && self.wall.is_some_and(|wall| agrees(wall.last_record));
        let lead = time.saturating_sub(self.time.present);
        let shift = if other.offset > 0 && agrees(other.time) && is_past {
            self.witness = Some(Witness { offset: 0, alone: NEVER, latest: Some(other.time), ..other });
            other.offset
        } else if is_current && lead > MINUTE {
            self.witness = None;
            lead
        } else {
            return None;
        };
        self.time.present = self.time.present.saturating_add(shift);
        self.support = Support::Several;
        Some(shift)
    }

    /// Returns the longest step that one key proves.
    fn step_limit(&self) -> i64 {
        let [last, before] = self.steps;
        last.saturating_mul(4).min(last.min(before).saturating_mul(2).max(HOUR)).max(MINUTE)
    }

    fn reading(&self, time: i64, delivery: Delivery, settings: FleetSettings) -> Reading {
        let present = self.time.present;
        let mut reading =
            Reading { time, expected: present, real_time: None, step_limit: self.step_limit(), delivery, settings };
        if let Some((now, wall)) = delivery.now.zip(self.wall) {
            if !delivery.is_queued {
                reading.expected = present.saturating_add(now.saturating_sub(wall.moved).max(0));
            }
            // A fleet that is ahead of the wall clock passes it within a backlog.
            let is_near = present.abs_diff(wall.moved) <= MINUTE as u64 && (!delivery.is_queued || wall.lead <= MINUTE);
            if is_near && now.saturating_sub(wall.first_record) >= REAL_TIME_PROOF {
                reading.real_time = Some(now);
            }
        }
        reading
    }

    /// Applies a record to its key and to the present.
    #[inline]
    pub(super) fn observe(
        &mut self,
        key: u64,
        clock: &mut KeyClock,
        time: i64,
        delivery: Delivery,
        settings: FleetSettings,
    ) -> (Option<ClockJump>, Advance) {
        let reading = self.reading(time, delivery, settings);
        self.time.ceiling = if reading.is_behind(self.latest) { FOREVER } else { self.time.ceiling.max(time) };
        self.latest = self.latest.max(time);
        if !self.is_routine(clock, reading) {
            return self.review(key, clock, reading);
        }
        let from = self.time.present;
        self.support.add(key);
        self.witness = Some(Witness { key, time, offset: 0, alone: time, latest: Some(time) });
        self.move_to(time, delivery);
        let arrived = delivery.arrival(time, &clock.position);
        clock.position = KeyPosition { time, silent_since: time, arrived, standing: Standing::Heard };
        let leap = time - time.min(reading.expected);
        (None, Advance { from, to: time, leap, bound: Some(Bound::Known(time)), step_limit: reading.step_limit })
    }

    /// Returns whether a key on the fleet's clock takes a small step, which needs no evidence.
    #[inline]
    fn is_routine(&self, clock: &KeyClock, Reading { time, expected, real_time, .. }: Reading) -> bool {
        let earliest = self.time.present.max(clock.position.time).max(expected.saturating_sub(SAME_CLOCK));
        let latest = self.time.present.saturating_add(MINUTE).min(real_time.unwrap_or(FOREVER));
        clock.position.is_heard()
            && !clock.has_own_clock()
            && clock.change.is_none()
            && (earliest..=latest).contains(&time)
    }

    #[inline(never)]
    fn review(&mut self, key: u64, clock: &mut KeyClock, reading: Reading) -> (Option<ClockJump>, Advance) {
        let Reading { time, delivery, .. } = reading;
        if let Some(OffsetChange::Leap(leap)) = clock.change.as_deref()
            && leap.to.saturating_sub(clock.offset).saturating_sub(self.time.present) <= reading.step_limit
        {
            // The others have followed it.
            clock.change = None;
        }
        let is_new = !clock.position.is_heard();
        let arrived = delivery.arrival(time, &clock.position);
        let mut jump = if is_new {
            self.admit(clock, reading);
            None
        } else if reading.is_behind(clock.position.time) {
            self.review_late_record(clock, reading)
        } else {
            self.review_offset(clock, reading)
        };
        let before = self.time.present;
        let implied = time.saturating_sub(clock.offset);
        let latest = self.latest_arrival(clock, reading);
        let by_wall_clock = before.max(implied.min(reading.expected));
        let mut present = by_wall_clock;
        if !clock.is_disputed() {
            present = present.max(self.testify(key, clock, is_new, latest, reading));
        }
        if time >= clock.position.time {
            jump = jump.or(self.review_lead(clock, &mut present, reading));
            clock.position.time = time;
        }
        self.move_to(present, delivery);
        let now = reading.real_time.map_or(FOREVER, |now| now.max(reading.expected));
        let latest = latest.map(|latest| latest.min(now).max(present));
        let bound = latest.filter(|latest| latest.saturating_sub(present) <= reading.step_limit);
        // If it can have arrived later, the next records will show that.
        let start = if implied < before { reading.expected } else { bound.map_or(NEVER, |bound| bound.min(implied)) };
        clock.position.silent_since = start.max(present);
        // The timestamp of a key that lags does not show when its queued record was sent.
        if delivery.is_queued
            && (arrived < delivery.now.unwrap_or(NEVER) || implied < before.saturating_sub(SAME_CLOCK))
            && let Some(sent) = self.at_wall_time(arrived)
            && sent > clock.position.silent_since.saturating_add(SAME_CLOCK)
        {
            clock.position.silent_since = sent;
        }
        clock.position.arrived = arrived;
        let bound = match bound {
            Some(bound) => Some(Bound::Known(bound)),
            None if clock.dating == Dating::Open && (before..=present).contains(&implied) => {
                Some(Bound::Assumed(present))
            }
            None => None,
        };
        let leap = present.saturating_sub(by_wall_clock);
        (jump, Advance { from: before, to: present, leap, bound, step_limit: reading.step_limit })
    }

    /// Converts a wall-clock time to the present, if a record that had not waited has related the two.
    fn at_wall_time(&self, time: i64) -> Option<i64> {
        let lead = self.wall?.lead;
        if lead == FOREVER { None } else { Some(time.saturating_add(lead)) }
    }

    /// Returns the latest present at which a record can have arrived. Forgets the key's least offset if the record refutes it.
    #[inline]
    fn latest_arrival(&self, clock: &mut KeyClock, reading: Reading) -> Option<i64> {
        clock.least_offset = clock.least_offset.min(clock.offset);
        let latest = clock.latest_arrival(reading.time)?;
        if latest < self.time.present.saturating_sub(reading.settings.out_of_order) {
            clock.least_offset = NEVER;
            return None;
        }
        Some(latest)
    }

    fn admit(&self, clock: &mut KeyClock, reading: Reading) {
        clock.position.time = reading.time;
        clock.position.standing = Standing::Heard;
        clock.offset = self.first_offset(reading);
        clock.least_offset = match self.witness {
            // The first key defines the fleet's time.
            None if self.support == Support::Nobody => clock.offset,
            _ if clock.offset == 0 => 0,
            Some(Witness { time, latest: Some(latest), .. }) if self.is_ordered() => time.saturating_sub(latest),
            _ => NEVER,
        };
    }

    /// A key that is ahead when it is first seen has another clock. One that is behind may have a backlog.
    fn first_offset(&self, reading: Reading) -> i64 {
        let lead = reading.time.saturating_sub(reading.expected);
        match self.witness {
            Some(other) if other.time.abs_diff(reading.time) <= reading.settings.same_clock().unsigned_abs() => {
                other.offset
            }
            _ if lead > reading.settings.same_clock() => lead,
            _ => 0,
        }
    }

    /// Returns the present that a record proves, together with that of another key before it.
    #[inline]
    fn testify(&mut self, key: u64, clock: &KeyClock, is_new: bool, latest: Option<i64>, reading: Reading) -> i64 {
        let before = self.time.present;
        let time = reading.time;
        let implied = time.saturating_sub(clock.offset);
        let has_leapt = |time: &i64| time.saturating_sub(before) > reading.step_limit;
        // A key whose lag has not held yet can still second a leap.
        let seconded = latest.filter(has_leapt).unwrap_or(implied);
        if seconded < before.saturating_sub(reading.settings.out_of_order) && !self.is_ordered() {
            return before;
        }
        if clock.offset == 0 {
            self.support.add(key);
        }
        let mut proven = before;
        if let Some(other) = self.witness
            && other.key != key
        {
            let claimed = other.time.saturating_sub(other.offset);
            proven = proven.max(implied.min(claimed));
            if has_leapt(&claimed) {
                proven = proven.max(claimed.min(seconded));
            }
            if has_leapt(&implied) {
                proven = proven.max(other.latest.filter(has_leapt).map_or(NEVER, |latest| latest.min(implied)));
            }
            if self.is_ordered() && clock.offset == 0 && !is_new {
                // The other key was not ahead after all.
                proven = proven.max(time.min(other.time));
            }
            if proven.saturating_sub(reading.expected) > reading.step_limit.max(DAY) {
                proven = before;
            }
        }
        // A key that lags may be catching up.
        let alone = if is_new { NEVER } else { implied.min(time) };
        if alone.saturating_sub(proven) <= reading.step_limit {
            proven = proven.max(alone);
        }
        self.witness = Some(Witness { key, time, offset: clock.offset, alone, latest });
        proven.min(reading.real_time.unwrap_or(FOREVER))
    }

    /// Handles a record that continues its key's clock.
    #[inline]
    fn review_offset(&self, clock: &mut KeyClock, reading: Reading) -> Option<ClockJump> {
        let Reading { time, expected, settings, .. } = reading;
        if clock.offset > 0 && self.is_ordered() && self.time.present >= clock.position.time {
            clock.offset = 0;
        } else if clock.offset > 0 && clock.least_offset == 0 {
            // Nothing has shown that it is ahead, so the present was stale.
            clock.offset = time.saturating_sub(expected).clamp(0, clock.offset);
        }
        let lead = time.saturating_sub(clock.offset).saturating_sub(expected);
        if clock.offset < 0 && time >= expected.saturating_sub(reading.settings.same_clock()) {
            // A short lag can also be caught up with by a pause.
            let is_certain = reading.real_time.is_some() || clock.offset < -DAY;
            let was_set = is_certain && lead > reading.step_limit && time.saturating_sub(expected) <= MINUTE;
            let needs_witness = time.saturating_sub(expected) > reading.step_limit;
            clock.offset = if needs_witness { 0 } else { self.first_offset(reading).max(0) };
            clock.change = None;
            return if was_set { Some(ClockJump::Skip(Gap { start: clock.position.time, end: time })) } else { None };
        }
        let lags = lead < -SAME_CLOCK.max(settings.out_of_order);
        match clock.change.as_deref_mut() {
            Some(OffsetChange::Lag(drift)) if lags => {
                let has_stopped = drift.has_stopped(time, expected, settings.idle.max(MINUTE));
                let holds = drift.holds(time, expected, settings.idle);
                if let Some(offset) = self.new_offset(drift, holds, clock.least_offset, reading) {
                    clock.offset = offset;
                    clock.change = None;
                } else if has_stopped {
                    return Some(ClockJump::Stopped { at: time });
                }
            }
            _ if lags => clock.change = Some(Box::new(OffsetChange::Lag(Drift::new(time, expected)))),
            None | Some(OffsetChange::Leap(_)) => {}
            Some(OffsetChange::Lag(_) | OffsetChange::Back(_)) => clock.change = None,
        }
        None
    }

    /// Handles a record that is behind its key's watermark.
    #[cold]
    fn review_late_record(&self, clock: &mut KeyClock, reading: Reading) -> Option<ClockJump> {
        let from = clock.position.time;
        let to = reading.time;
        let is_disputed = clock.is_disputed();
        let is_unconfirmed = clock.implied_present().saturating_sub(self.time.present) > reading.step_limit;
        let fits_offset = to.saturating_sub(clock.offset).saturating_sub(reading.expected) <= reading.step_limit;
        let step = match clock.change.as_deref_mut() {
            Some(OffsetChange::Leap(leap)) if !reading.is_behind(leap.to) => return None,
            Some(OffsetChange::Leap(leap)) if is_unconfirmed && fits_offset && !reading.is_behind(leap.from) => {
                let length = leap.to.saturating_sub(leap.from);
                if length <= if is_disputed { MINUTE } else { HOUR } {
                    return if length > MINUTE { Some(ClockJump::Behind { from, to }) } else { None };
                }
                clock.position.time = leap.from;
                StepBack { kept: leap.from, error: from.saturating_sub(leap.from) }
            }
            Some(OffsetChange::Back(drift)) => {
                let holds = drift.holds_by_own_clock(to, reading.expected, reading.settings.idle);
                clock.offset = self.new_offset(drift, holds, NEVER, reading)?;
                clock.position.time = to;
                StepBack { kept: NEVER, error: from.saturating_sub(drift.first.min(to)) }
            }
            _ => {
                clock.change = Some(Box::new(OffsetChange::Back(Drift::new(to, reading.expected))));
                return if from.saturating_sub(to) > MINUTE { Some(ClockJump::Behind { from, to }) } else { None };
            }
        };
        clock.change = None;
        Some(ClockJump::Back { from, to, step })
    }

    /// Returns the offset of a drift, if it counts.
    fn new_offset(&self, drift: &Drift, holds: bool, least_offset: i64, reading: Reading) -> Option<i64> {
        let offset = drift.offset(least_offset);
        let Reading { time, delivery, settings, .. } = reading;
        // The first key of a file may be far ahead, and the others would never reach its time.
        let is_outvoted = self.support != Support::Several && delivery.now.is_none() && offset < -HOUR;
        if !(holds || is_outvoted && drift.has_lasted(time, settings.idle)) {
            return None;
        }
        Some(if (-reading.settings.same_clock()..0).contains(&offset) { 0 } else { offset })
    }

    /// Handles the newest record of a key, which may be further ahead of `present` than anything proves.
    #[inline]
    fn review_lead(&mut self, clock: &mut KeyClock, present: &mut i64, reading: Reading) -> Option<ClockJump> {
        if reading.time.saturating_sub(clock.offset).saturating_sub(*present) > reading.step_limit {
            return self.follow_leap(clock, present, reading);
        }
        if let Some(OffsetChange::Leap(_)) = clock.change.as_deref() {
            clock.change = None;
        }
        None
    }

    #[cold]
    fn follow_leap(&mut self, clock: &mut KeyClock, present: &mut i64, reading: Reading) -> Option<ClockJump> {
        let Reading { time, real_time, .. } = reading;
        let is_disputed = clock.is_disputed();
        let Some(OffsetChange::Leap(leap)) = clock.change.as_deref_mut() else {
            return begin_leap(clock, *present, reading);
        };
        leap.records = leap.records.saturating_add(1);
        let leap = *leap;
        if leap.records >= PROVING_RECORDS && time.saturating_sub(leap.to) >= reading.settings.idle {
            let length = leap.to.saturating_sub(clock.offset).saturating_sub(leap.present);
            if is_disputed {
                clock.offset = time.saturating_sub(*present);
            } else if length > HOUR {
                clock.offset = clock.offset.saturating_add(length);
            }
            let alone = time.saturating_sub(clock.offset.max(0));
            *present = alone.min(real_time.unwrap_or(FOREVER)).max(*present);
            if let Some(own) = &mut self.witness
                && !is_disputed
            {
                *own = Witness { offset: clock.offset, alone, ..*own };
            }
            clock.change = None;
        }
        let is_jump = is_disputed && leap.to.saturating_sub(leap.from) > MINUTE;
        if is_jump { Some(ClockJump::Ahead { from: leap.from, to: leap.to }) } else { None }
    }

    #[inline]
    fn move_to(&mut self, present: i64, Delivery { now, is_queued }: Delivery) {
        let has_moved = present > self.time.present;
        if has_moved {
            self.steps = [present.saturating_sub(self.time.present), self.steps[0]];
            self.time.present = present;
        }
        let is_ordered = self.is_ordered();
        if let Some(now) = now {
            let wall = self.wall.get_or_insert(WallTimes {
                first_record: now,
                last_record: now,
                moved: now,
                lead: FOREVER,
                max_lead: FOREVER,
            });
            wall.last_record = now;
            let lead = self.time.present.saturating_sub(now);
            wall.lead = if is_queued { wall.lead.max(lead) } else { lead };
            wall.max_lead = match wall.lead {
                _ if !is_queued => FOREVER,
                // With several clocks and only queued records, this one may have been sent just now.
                FOREVER if !is_ordered => lead,
                known => known,
            };
            if has_moved {
                wall.moved = now;
            }
        }
    }

    /// Adds time that has certainly elapsed.
    fn elapse(&mut self, elapsed: i64, now: Option<i64>) {
        if self.has_started() && elapsed > 0 {
            self.time.present = self.time.present.saturating_add(elapsed);
            // The ceiling stays finite, because infinity means that there are several clocks.
            if self.is_ordered() {
                self.time.ceiling = self.time.ceiling.saturating_add(elapsed).min(FOREVER - 1);
            }
            if let Some((wall, now)) = self.wall.as_mut().zip(now) {
                wall.moved = now;
            }
        }
    }

    /// Returns the wall-clock time at which its last record was read.
    pub(super) fn last_record(&self) -> Option<i64> {
        Some(self.wall?.last_record)
    }

    /// Counts as much time as a source that has had a later record, and has been silent since. What a restart has left out
    /// would otherwise hold back the keys of that source.
    pub(super) fn keep_up_with(&mut self, last_record: i64, silence: i64, now: Option<i64>) {
        if self.last_record() < Some(last_record)
            && let Some(now) = now
            && let Some(present) = self.at_wall_time(last_record.saturating_add(silence).min(now))
        {
            self.elapse(present.saturating_sub(self.time.present), Some(now));
        }
    }

    /// Advances with the silence of an idle source, which has lasted this long.
    pub(super) fn elapse_in_silence(&mut self, silence: i64, now: Option<i64>) {
        if silence < self.idle_elapsed {
            // It counts from a restart.
            self.idle_elapsed = 0;
        }
        // After a restart, it includes the downtime, which the records of a backlog may have shown already.
        let limit = self.wall.zip(now).map_or(FOREVER, |(wall, now)| now.saturating_add(wall.max_lead));
        let mut elapsed = silence.saturating_sub(self.idle_elapsed).min(limit.saturating_sub(self.time.present));
        // A chunk that only announces the source's clock does not end its silence, of which a part is counted already.
        if let Some((wall, now)) = self.wall.zip(now)
            && self.idle_elapsed == 0
            && (wall.last_record.saturating_add(1)..=now).contains(&wall.moved)
        {
            elapsed = elapsed.min(now.saturating_sub(wall.moved));
        }
        self.elapse(elapsed, now);
        self.idle_elapsed = self.idle_elapsed.max(silence);
        self.counted_clock = NEVER;
    }

    /// Advances to a time that the wall clock or the embedding program has given.
    pub(super) fn advance_to(&mut self, time: i64, now: Option<i64>) {
        let ceiling = self.time.ceiling.max(time.min(FOREVER - 1));
        self.elapse(time.saturating_sub(self.time.present), now);
        self.time.ceiling = ceiling;
        if let Some(wall) = &mut self.wall {
            wall.max_lead = wall.max_lead.max(time.saturating_sub(now.unwrap_or(wall.last_record)));
        }
    }

    /// Notes the source's clock after a chunk. If only events without these keys arrive, it shows how much time passes.
    pub(super) fn follow_source(&mut self, clock: i64, delivery: Delivery, idle: i64) {
        self.source_clock = self.source_clock.max(clock);
        self.idle_elapsed = 0;
        let Some((wall, now)) = self.wall.zip(delivery.now) else { return };
        if wall.moved == now || self.counted_clock == NEVER {
            self.counted_clock = self.source_clock;
        } else if !delivery.is_queued && now.saturating_sub(wall.last_record) >= SAME_CLOCK.min(idle) {
            let elapsed =
                now.saturating_sub(wall.moved).min(self.source_clock.saturating_sub(self.counted_clock)).max(0);
            self.counted_clock = self.counted_clock.saturating_add(elapsed);
            self.elapse(elapsed, Some(wall.moved.saturating_add(elapsed)));
        }
    }

    /// Moves to the end of a pause of more than a [`DAY`].
    pub(super) fn end_pause(&mut self, end: i64, delivery: Delivery, settings: FleetSettings) -> Advance {
        let from = self.time.present;
        let Reading { real_time, step_limit, .. } = self.reading(end, delivery, settings);
        self.move_to(end.min(real_time.unwrap_or(FOREVER)), delivery);
        let to = self.time.present;
        Advance { from, to, leap: to.saturating_sub(from), bound: None, step_limit }
    }

    /// At the end of the input, nobody disputes the last record any more.
    pub(super) fn finish(&mut self) -> Advance {
        let from = self.time.present;
        if let Some(last) = self.witness
            && last.alone.saturating_sub(from) <= HOUR
        {
            self.time.present = from.max(last.alone);
        }
        Advance {
            from,
            to: self.time.present,
            leap: self.time.present.saturating_sub(from),
            bound: None,
            step_limit: self.step_limit(),
        }
    }
}

/// Notes that a key's record is ahead of `present`.
fn begin_leap(clock: &mut KeyClock, present: i64, reading: Reading) -> Option<ClockJump> {
    let from = clock.position.time;
    let to = reading.time;
    let is_future = reading.delivery.now.is_some_and(|now| {
        to.saturating_sub(clock.offset.max(0)).saturating_sub(now) > MINUTE
            && to.saturating_sub(clock.position.at_wall_clock(now)) > MINUTE
    });
    let verdict = if is_future && reading.real_time.is_some() { Verdict::Refuted } else { Verdict::Open };
    clock.change = Some(Box::new(OffsetChange::Leap(Leap { from, to, present, records: 1, verdict })));
    if verdict == Verdict::Refuted {
        Some(ClockJump::Skip(Gap { start: from, end: to }))
    } else if is_future && to.saturating_sub(from) > HOUR {
        Some(ClockJump::Ahead { from, to })
    } else {
        None
    }
}
