//! The clock of one key at one source, and the evidence that its offset has changed.

use super::dating::Dating;
use crate::state::gaps::Gap;
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::time::{FOREVER, NEVER, StepBack};
use serde::{Deserialize, Serialize};

/// A new offset counts after this many records, and after `idle`.
pub(super) const PROVING_RECORDS: u8 = 3;

/// The fleet's time at one point of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetTime {
    /// Silence is measured in it.
    pub present: i64,
    /// No silent key passes this time. It is infinite once the input cannot be from one clock.
    pub ceiling: i64,
}

/// What determines a key's time until its next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPosition {
    /// The highest event time since its clock was last set back. Until it is heard, its time at another source.
    pub time: i64,
    /// The present from which it counts as silent.
    pub silent_since: i64,
    /// The wall-clock time at which its last record was sent, or [`NEVER`].
    pub arrived: i64,
    pub standing: Standing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Only other sources have had the key.
    Unheard,
    Heard,
}

impl KeyPosition {
    #[inline]
    pub fn is_heard(&self) -> bool {
        self.standing != Standing::Unheard
    }

    /// Returns the key's time. It is paused until the key has been silent for `idle`, and then includes all its silence.
    #[inline]
    pub(super) fn at(&self, fleet: FleetTime, idle: i64) -> i64 {
        let silence = fleet.present.saturating_sub(self.silent_since);
        match (self.is_heard(), silence >= idle) {
            (true, false) => self.time,
            (true, true) => self.time.saturating_add(silence).min(fleet.ceiling.max(self.time)),
            (false, false) => NEVER,
            (false, true) => self.time.saturating_add(silence),
        }
    }

    /// Returns the earliest time of the fleet at which the key has reached `time`.
    pub(super) fn reaches(&self, time: i64, idle: i64) -> FleetTime {
        if self.is_heard() && self.time >= time {
            return FleetTime { present: NEVER, ceiling: NEVER };
        }
        let present = self.silent_since.saturating_add(idle.max(time.saturating_sub(self.time)));
        FleetTime { present, ceiling: if self.is_heard() { time } else { NEVER } }
    }

    /// Returns its time plus the wall-clock time since its last record.
    pub fn at_wall_clock(&self, wall: i64) -> i64 {
        match (wall, self.arrived) {
            (FOREVER, _) => FOREVER,
            (_, NEVER) => self.time,
            (wall, arrived) => self.time.saturating_add(wall.saturating_sub(arrived).max(0)),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyClock {
    pub position: KeyPosition,
    /// How far it is ahead of the fleet's present. Staleness of the present only ever makes it too high.
    pub offset: i64,
    /// It is ahead by at least this much, because its records have preceded those of others. [`NEVER`] if that is unknown.
    pub least_offset: i64,
    pub dating: Dating,
    pub change: Option<Box<OffsetChange>>,
}

without_heap!(OffsetChange);
heap_size!(KeyClock { change });

impl KeyClock {
    pub(super) fn unheard(time: i64, silent_since: i64) -> KeyClock {
        let position = KeyPosition { time, silent_since, arrived: NEVER, standing: Standing::Unheard };
        KeyClock { position, offset: 0, least_offset: 0, dating: Dating::Final, change: None }
    }

    /// Returns the present that its time implies.
    pub(super) fn implied_present(&self) -> i64 {
        self.position.time.saturating_sub(self.offset)
    }

    pub(super) fn has_own_clock(&self) -> bool {
        self.offset != 0 || self.least_offset != 0
    }

    pub(super) fn has_leapt(&self) -> bool {
        matches!(self.change.as_deref(), Some(OffsetChange::Leap(_)))
    }

    /// Returns the present that a record implies, if it goes on from a lead that no other key has disputed.
    pub(super) fn holds_leap(&self, time: i64, idle: i64) -> Option<i64> {
        match self.change.as_deref() {
            Some(OffsetChange::Leap(leap)) if leap.verdict == Verdict::Open && time.saturating_sub(leap.to) >= idle => {
                Some(time.saturating_sub(self.offset))
            }
            // It may have been seen first after a pause.
            None if self.offset > 0 && self.least_offset <= 0 && time >= self.position.time => Some(time),
            _ => None,
        }
    }

    #[inline]
    pub(super) fn is_disputed(&self) -> bool {
        matches!(self.change.as_deref(), Some(OffsetChange::Leap(leap)) if leap.verdict != Verdict::Open)
    }

    /// Returns the latest present at which a record with this time can have arrived, if that is known.
    #[inline]
    pub(super) fn latest_arrival(&self, time: i64) -> Option<i64> {
        let is_unknown = self.least_offset == NEVER || matches!(self.change.as_deref(), Some(OffsetChange::Back(_)));
        if is_unknown { None } else { Some(time.saturating_sub(self.least_offset)) }
    }
}

/// The latest records of a key do not fit its offset.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum OffsetChange {
    /// They are ahead of the fleet: all keys have paused, or its clock has jumped.
    Leap(Leap),
    /// They are behind the fleet: they are a backlog, or its clock lags.
    Lag(Drift),
    /// They are behind its own clock: they are late, or its clock was set back.
    Back(Drift),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Leap {
    pub from: i64,
    pub to: i64,
    /// The present after its first record.
    pub present: i64,
    pub records: u8,
    pub verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Open,
    /// Another key has gone on at the old time.
    Disputed,
    /// The wall clock shows that this time has not passed.
    Refuted,
}

/// Compares the progress of a key with that of the fleet.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Drift {
    /// The time of its first record.
    pub first: i64,
    /// The present at that record.
    first_present: i64,
    /// The lowest and the highest offset since the comparison began.
    offsets: [i64; 2],
    records: u8,
    /// The key's time and the present when the comparison began.
    began: (i64, i64),
}

impl Drift {
    pub fn new(time: i64, present: i64) -> Drift {
        Drift {
            first: time,
            first_present: present,
            offsets: [time.saturating_sub(present); 2],
            records: 1,
            began: (time, present),
        }
    }

    /// Adds a record. Returns whether the key has kept pace with the fleet for `idle`, which a backlog does not.
    pub fn holds(&mut self, time: i64, present: i64, idle: i64) -> bool {
        let [own, elapsed] = self.add(time, present);
        self.is_due(elapsed, idle) && self.decide(own.abs_diff(elapsed) <= elapsed.unsigned_abs() / 4, time, present)
    }

    /// Like [`Drift::holds`], but the record that decides does not depend on how stale the present is.
    pub fn holds_by_own_clock(&mut self, time: i64, present: i64, idle: i64) -> bool {
        let [own, elapsed] = self.add(time, present);
        let has_kept_pace = own.abs_diff(elapsed) <= own.max(elapsed).unsigned_abs() / 2;
        // A comparison that began again between two steps of the present could take the next one for the key's pace.
        self.is_due(own, idle) && (has_kept_pace || elapsed >= idle) && self.decide(has_kept_pace, time, present)
    }

    /// Returns how far the key and the fleet have advanced.
    fn add(&mut self, time: i64, present: i64) -> [i64; 2] {
        self.records = self.records.saturating_add(1);
        let offset = time.saturating_sub(present);
        self.offsets = [self.offsets[0].min(offset), self.offsets[1].max(offset)];
        [time.saturating_sub(self.began.0), present.saturating_sub(self.began.1)]
    }

    fn is_due(&self, length: i64, idle: i64) -> bool {
        self.records >= PROVING_RECORDS && length >= idle.max(1)
    }

    fn decide(&mut self, has_kept_pace: bool, time: i64, present: i64) -> bool {
        if !has_kept_pace {
            *self = Drift { offsets: [time.saturating_sub(present); 2], began: (time, present), ..*self };
        }
        has_kept_pace
    }

    /// Returns the key's offset. A stale present makes it seem higher, and a delayed record lower.
    pub fn offset(&self, least_offset: i64) -> i64 {
        let [lowest, highest] = self.offsets;
        if least_offset == NEVER { highest } else { least_offset.clamp(lowest, highest) }
    }

    /// Returns whether the key has had the same time for this long.
    pub fn has_stopped(&self, time: i64, present: i64, length: i64) -> bool {
        time == self.first && self.records >= PROVING_RECORDS && present.saturating_sub(self.first_present) >= length
    }

    /// Returns whether it has lasted by the key's own clock.
    pub fn has_lasted(&self, time: i64, idle: i64) -> bool {
        self.records >= PROVING_RECORDS && time.saturating_sub(self.first) >= idle
    }
}

/// What a record has shown about the clock of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockJump {
    /// It has leapt further than the fleet.
    Ahead { from: i64, to: i64 },
    /// Likewise, and the skipped time is known not to have passed.
    Skip(Gap),
    /// Its records keep having this time.
    Stopped { at: i64 },
    /// The record is far behind the clock, which stays where it is.
    Behind { from: i64, to: i64 },
    /// The clock now continues from an earlier time.
    Back { from: i64, to: i64, step: StepBack },
}
