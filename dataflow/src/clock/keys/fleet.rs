//! The clocks of all keys at one source. Pure.

use super::dating::{Advance, Bound, Dating};
use super::key_clock::{ClockJump, FleetTime, KeyClock, KeyPosition};
use super::present::{DAY, Delivery, FleetSettings, HOUR, Present};
use crate::state::EntryId;
use crate::state::changed_keys::ChangedKeys;
use crate::state::heap_size::heap_size;
use crate::state::time::{FOREVER, NEVER};
use foldhash::fast::FixedState;
use indexmap::map::Entry;
use indexmap::{IndexMap, IndexSet};

/// An advance of the present by more than this, or by more than half of `idle`, is a leap.
const MIN_LEAP: i64 = 30_000_000_000;

/// A change of one key's position.
#[derive(Clone, Copy, Debug)]
pub struct KeyUpdate {
    /// The hash of the key.
    pub key: u64,
    pub before: Option<KeyPosition>,
    /// `None` if the key was evicted at the key limit.
    pub after: Option<KeyPosition>,
    pub cause: UpdateCause,
}

impl KeyUpdate {
    /// Returns whether the key's silence now counts from an earlier time.
    pub fn is_due_earlier(&self) -> bool {
        self.before.zip(self.after).is_some_and(|(before, after)| after.silent_since < before.silent_since)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateCause {
    Record(Option<ClockJump>),
    /// A later record has shown from when its silence counts.
    Silence,
    Eviction,
}

pub(super) struct Fleet {
    /// Distinguishes its snapshot entries from those of other fleets.
    number: i128,
    settings: FleetSettings,
    pub present: Present,
    pub keys: IndexMap<u64, KeyClock, FixedState>,
    /// Indexed like `keys`.
    pub changed: ChangedKeys,
    /// The keys with [`Dating::Open`].
    undated: Vec<u64>,
    /// Includes all keys with [`Dating::Assumed`].
    assumed: IndexSet<u64, FixedState>,
}

heap_size!(Fleet { keys, undated, assumed });

impl Fleet {
    pub fn new(number: i128, settings: FleetSettings) -> Fleet {
        let (keys, changed, undated, assumed) = Default::default();
        Fleet { number, settings, present: Present::default(), keys, changed, undated, assumed }
    }

    pub fn restore(&mut self, keys: &[(u64, KeyClock)]) {
        let dated = |dating| keys.iter().filter(move |(_, clock)| clock.dating == dating).map(|(key, _)| *key);
        self.keys = keys.iter().cloned().collect();
        self.undated = dated(Dating::Open).collect();
        self.assumed = dated(Dating::Assumed).collect();
    }

    pub fn entry_id(&self, key: u64) -> EntryId {
        EntryId { hash: key, check: key }.within(self.number + 1)
    }

    #[inline]
    pub fn time(&self) -> FleetTime {
        self.present.time
    }

    pub fn position(&self, key: u64) -> Option<KeyPosition> {
        self.keys.get(&key).map(|clock| clock.position)
    }

    /// Applies a record. Other keys whose positions change are passed to `on_update`.
    #[inline]
    pub fn observe(
        &mut self,
        key: u64,
        time: i64,
        delivery: Delivery,
        mut on_update: impl FnMut(KeyUpdate),
    ) -> KeyUpdate {
        if !self.present.has_started() {
            self.start(time, delivery.now);
        }
        if let Some(only) = self.present.only_key()
            && self.position(key).is_none_or(|position| !position.is_heard())
            && !self.keys.get(&only).is_some_and(KeyClock::has_leapt)
            && let Some(shift) = self.present.adopt_majority(time, delivery, self.settings)
        {
            self.shift(shift, &mut on_update);
        }
        if time.saturating_sub(self.time().present) > DAY
            && let Some(held) = self.keys.get(&key).and_then(|clock| clock.holds_leap(time, self.settings.idle))
        {
            self.end_long_pause(held, delivery, &mut on_update);
        }
        let entry = self.keys.entry(key);
        let place = entry.index();
        let before = if let Entry::Occupied(known) = &entry { Some(known.get().position) } else { None };
        let clock = entry.or_insert_with(|| KeyClock::unheard(time, NEVER));
        let (jump, advance) = self.present.observe(key, clock, time, delivery, self.settings);
        let after = Some(clock.position);
        self.changed.touch(place);
        if !self.undated.is_empty() || !self.assumed.is_empty() {
            self.date_silences(advance, Some(key), on_update);
        }
        let clock = &mut self.keys[place];
        if clock.dating != Dating::Open {
            clock.dating = Dating::Final;
            if clock.has_own_clock() || clock.position.time > advance.to {
                clock.dating = Dating::Open;
                self.undated.push(key);
            }
        }
        KeyUpdate { key, before, after, cause: UpdateCause::Record(jump) }
    }

    /// A key that another source has had counts as silent from its time there. Until then, this one may have a backlog.
    #[cold]
    fn start(&mut self, time: i64, now: Option<i64>) {
        self.present.start(time, now, self.settings);
        let present = self.present.time.present;
        for place in 0..self.keys.len() {
            let position = &mut self.keys[place].position;
            let elsewhere = position.time.min(now.unwrap_or(position.time));
            position.silent_since =
                if elsewhere.saturating_sub(present) <= HOUR { elsewhere.max(present) } else { present };
            self.changed.touch(place);
        }
    }

    /// Follows a leap of more than a [`DAY`], at most to `limit`, if a second key agrees and none has gone on at the old time.
    #[cold]
    fn end_long_pause(&mut self, limit: i64, delivery: Delivery, on_update: impl FnMut(KeyUpdate)) {
        let mut furthest = NEVER;
        let mut seconded = NEVER;
        for clock in self.undated.iter().filter_map(|key| self.keys.get(key)) {
            if !clock.has_leapt() {
                seconded = seconded.max(clock.latest_arrival(clock.position.time).unwrap_or(NEVER));
            } else if !clock.is_disputed() {
                seconded = seconded.max(furthest.min(clock.implied_present()));
                furthest = furthest.max(clock.implied_present());
            }
        }
        let end = furthest.min(seconded).min(limit);
        if end.saturating_sub(self.time().present) > DAY {
            let advance = self.present.end_pause(end, delivery, self.settings);
            self.date_silences(advance, None, on_update);
        }
    }

    /// Follows a move of the present in which no time has passed.
    #[cold]
    fn shift(&mut self, by: i64, mut on_update: impl FnMut(KeyUpdate)) {
        let is_ordered = self.present.is_ordered();
        let present = self.time().present;
        for (place, (&key, clock)) in self.keys.iter_mut().enumerate() {
            let before = Some(clock.position);
            let since = clock.position.silent_since;
            // A key that was awaited until this source has caught up with the others is dated by their time already.
            let is_awaited = !clock.position.is_heard() && since > present.saturating_sub(by);
            clock.position.silent_since = if is_awaited { since.max(present) } else { since.saturating_add(by) };
            clock.offset = clock.offset.saturating_sub(by).max(0);
            clock.least_offset = match clock.least_offset {
                _ if is_ordered => 0,
                NEVER => NEVER,
                least => least.saturating_sub(by),
            };
            clock.change = None;
            self.changed.touch(place);
            on_update(KeyUpdate { key, before, after: Some(clock.position), cause: UpdateCause::Silence });
        }
    }

    /// Keeps the time before the last records of other keys out of their silence.
    fn date_silences(&mut self, advance: Advance, reporter: Option<u64>, on_update: impl FnMut(KeyUpdate)) {
        match advance.bound {
            None if advance.leap <= MIN_LEAP.min(self.settings.idle / 2) => return,
            None | Some(Bound::Known(_)) => {
                let is_assumed = |key: &u64| self.keys.get(key).is_some_and(|clock| clock.dating == Dating::Assumed);
                self.undated.extend(self.assumed.drain(..).filter(|key| Some(*key) != reporter && is_assumed(key)));
            }
            Some(Bound::Assumed(_)) => {}
        }
        let tolerance = self.settings.out_of_order;
        let date = |key: u64, clock: &mut KeyClock| {
            if Some(key) != reporter {
                advance.date(clock, tolerance);
            }
        };
        self.update_undated(date, on_update);
    }

    fn update_undated(&mut self, update: impl Fn(u64, &mut KeyClock), mut on_update: impl FnMut(KeyUpdate)) {
        self.undated.retain(|&key| {
            let Some((place, _, clock)) = self.keys.get_full_mut(&key) else { return false };
            let before = Some(clock.position);
            update(key, clock);
            self.changed.touch(place);
            if before != Some(clock.position) {
                on_update(KeyUpdate { key, before, after: Some(clock.position), cause: UpdateCause::Silence });
            }
            if clock.dating == Dating::Assumed {
                self.assumed.insert(key);
            }
            clock.dating == Dating::Open
        });
    }

    /// Advances to the wall clock, by which the source's records are timestamped.
    pub fn follow_wall_clock(&mut self, wall: i64) {
        // A present that is unset, or counts from 0, is not comparable with the wall clock.
        if self.time().present > wall / 2 {
            self.present.advance_to(wall, Some(wall));
        }
    }

    /// Advances to a time that the embedding program has given. The keys that were ahead, and are near it, were right.
    pub fn advance_to(&mut self, time: i64, on_update: impl FnMut(KeyUpdate)) {
        if self.present.has_started() && time > self.time().present {
            self.present.advance_to(time, None);
            let date = |_, clock: &mut KeyClock| {
                clock.dating = Dating::Final;
                if clock.position.time.saturating_sub(time) <= HOUR {
                    clock.position.silent_since = clock.position.silent_since.max(clock.position.time);
                }
            };
            self.update_undated(date, on_update);
        }
    }

    /// A history is sorted by time, so its keys have all been silent until its end, whatever their clocks are.
    pub fn end_history(&mut self) {
        if self.present.is_ordered() {
            self.advance_to(self.time().ceiling, |_| {});
        }
    }

    pub fn finish(&mut self, mut on_update: impl FnMut(KeyUpdate)) {
        self.end_long_pause(FOREVER, Delivery::default(), &mut on_update);
        let advance = self.present.finish();
        self.date_silences(advance, None, on_update);
    }

    /// Registers a key that another source has had at its own present, so that this one is awaited for `idle`.
    pub fn introduce(&mut self, key: u64, time: i64, elsewhere: i64) {
        // The time for which this source was quiet does not count as silence of the key.
        let present = self.time().present;
        let since = if elsewhere.saturating_sub(present) <= HOUR { elsewhere.max(present) } else { present };
        if let Entry::Vacant(entry) = self.keys.entry(key) {
            self.changed.touch(entry.index());
            entry.insert(KeyClock::unheard(time, since));
        }
    }

    /// Returns the tenth of `max_keys` that has been silent the longest.
    pub fn stalest(&self, max_keys: usize) -> Vec<u64> {
        let mut keys: Vec<(i64, u64)> =
            self.keys.iter().map(|(key, clock)| (clock.position.silent_since, *key)).collect();
        let (silent, _, _) = keys.select_nth_unstable(max_keys / 10 + 1);
        silent.sort_unstable();
        silent.iter().map(|(_, key)| *key).collect()
    }

    pub fn forget(&mut self, keys: &[u64]) {
        for key in keys {
            if let Some((place, ..)) = self.keys.swap_remove_full(key) {
                let id = self.entry_id(*key);
                self.changed.remove(|| id);
                // `swap_remove` moved the last entry here.
                self.changed.touch(place);
            }
        }
        self.undated.retain(|key| self.keys.contains_key(key));
        self.assumed.retain(|key| self.keys.contains_key(key));
    }
}
