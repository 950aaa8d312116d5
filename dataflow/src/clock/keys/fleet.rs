//! The clocks of all keys at one source. Pure.

use super::key_clock::{ClockJump, FleetTime, KeyClock, KeyPosition, OffsetChange};
use super::present::{Advance, Delivery, FleetSettings, HOUR, Present};
use crate::clock::NEVER;
use crate::heap_size::heap_size;
use crate::operators::state::changed_keys::ChangedKeys;
use crate::snapshot::EntryId;
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use indexmap::map::Entry;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateCause {
    Record(Option<ClockJump>),
    /// Its silence counts from the end of a leap.
    Leap,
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
    /// The keys that [await a leap](KeyClock::awaits_leap).
    pub awaiting: Vec<u64>,
}

heap_size!(Fleet { keys, awaiting });

impl Fleet {
    pub fn new(number: i128, settings: FleetSettings) -> Fleet {
        let (keys, changed, awaiting) = Default::default();
        Fleet { number, settings, present: Present::default(), keys, changed, awaiting }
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
    pub fn observe(&mut self, key: u64, time: i64, delivery: Delivery, on_update: impl FnMut(KeyUpdate)) -> KeyUpdate {
        if !self.present.has_started() {
            self.start(time, delivery.now);
        }
        let entry = self.keys.entry(key);
        let place = entry.index();
        let before = if let Entry::Occupied(known) = &entry { Some(known.get().position) } else { None };
        let clock = entry.or_insert_with(|| KeyClock::unheard(time, NEVER));
        let (jump, advance) = self.present.observe(key, clock, time, delivery, self.settings);
        let after = Some(clock.position);
        self.changed.touch(place);
        self.discount(advance, Some(key), on_update);
        let clock = &mut self.keys[place];
        let has_leapt = matches!(clock.change.as_deref(), Some(OffsetChange::Leap(_)));
        if !clock.awaits_leap && (clock.has_own_clock() || has_leapt) {
            clock.awaits_leap = true;
            self.awaiting.push(key);
        }
        KeyUpdate { key, before, after, cause: UpdateCause::Record(jump) }
    }

    #[cold]
    fn start(&mut self, time: i64, now: Option<i64>) {
        self.present.start(time, now);
        for place in 0..self.keys.len() {
            self.keys[place].position.silent_since = self.present.time.present;
            self.changed.touch(place);
        }
    }

    /// Keeps a leap of the present out of the silence of the keys whose last records may have been within it.
    #[inline]
    fn discount(
        &mut self,
        Advance { from, to, witness }: Advance,
        reporter: Option<u64>,
        on_update: impl FnMut(KeyUpdate),
    ) {
        let idle = self.settings.idle;
        let leap = to.saturating_sub(from);
        if leap <= MIN_LEAP.min(idle / 2) {
            return;
        }
        let is_ordered = self.present.is_ordered();
        let silence_start = |key: u64, clock: &KeyClock| {
            let since = clock.position.silent_since;
            if Some(key) == reporter || from.saturating_sub(since) >= idle {
                since
            } else if is_ordered || !clock.has_own_clock() {
                clock.position.time.min(to)
            } else {
                since.min(from).saturating_add(leap)
            }
        };
        let lagging_witness = witness.filter(|key| self.keys.get(key).is_some_and(|clock| clock.has_own_clock()));
        self.postpone_silence(silence_start, on_update);
        // Its record has limited this leap, so the rest may follow.
        if let Some(key) = lagging_witness
            && !is_ordered
            && let Some((place, _, clock)) = self.keys.get_full_mut(&key)
        {
            clock.awaits_leap = true;
            self.awaiting.push(key);
            self.changed.touch(place);
        }
    }

    #[cold]
    fn postpone_silence(&mut self, start: impl Fn(u64, &KeyClock) -> i64, mut on_update: impl FnMut(KeyUpdate)) {
        for key in self.awaiting.drain(..) {
            let Some((place, _, clock)) = self.keys.get_full_mut(&key) else { continue };
            if !std::mem::take(&mut clock.awaits_leap) {
                continue;
            }
            let before = Some(clock.position);
            clock.position.silent_since = clock.position.silent_since.max(start(key, clock));
            self.changed.touch(place);
            if before != Some(clock.position) {
                on_update(KeyUpdate { key, before, after: Some(clock.position), cause: UpdateCause::Leap });
            }
        }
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
            let is_near = |clock: &KeyClock| clock.position.time.saturating_sub(time) <= HOUR;
            self.postpone_silence(|_, clock| if is_near(clock) { clock.position.time } else { NEVER }, on_update);
        }
    }

    /// A history is sorted by time, so its keys have all been silent until its end, whatever their clocks are.
    pub fn end_history(&mut self) {
        if self.present.is_ordered() {
            self.advance_to(self.time().ceiling, |_| {});
        }
    }

    pub fn finish(&mut self, on_update: impl FnMut(KeyUpdate)) {
        let advance = self.present.finish();
        self.discount(advance, None, on_update);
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
        self.awaiting.retain(|key| self.keys.contains_key(key));
    }
}
