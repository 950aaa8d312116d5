//! The versions of the rows of a table, by slot and event time.
//!
//! ```text
//! slot 7    08:00 row 12 ── 08:10 deleted ── 08:30 row 31
//!           └────────── past ─────────────┘  └─ newest ─┘
//! ```
//! A version *ends* where the next one begins. The newest one ends immediately if it is a deletion, and otherwise when
//! it expires. Invariant: `ended` holds exactly the versions that have ended, regardless of their arrival order.

use super::expiry::Expiry;
use super::interner::{NONE, RESERVED};
use super::pages::Pages;
use super::store::RowStore;
use crate::state::EntryId;
use crate::state::changed_keys::ChangedKeys;
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotWriter;
use std::collections::{BTreeMap, BTreeSet};

/// The row id that marks a deletion.
pub const DELETED: u32 = RESERVED;

/// The row of a key from an event time onward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub time: i64,
    /// The row's id in the store, or [`DELETED`].
    pub row: u32,
}

#[derive(Default)]
pub struct Versions {
    /// The row of each slot's newest version.
    rows: Pages<u32>,
    times: Pages<i64>,
    /// Older versions by slot and time: the row, and an index into `places`.
    past: BTreeMap<(u32, i64), (u32, u32)>,
    /// Dense indices for the older versions, which change tracking needs.
    places: Vec<(u32, i64)>,
    free: Vec<u32>,
    /// End, slot, time.
    ended: BTreeSet<(i64, u32, i64)>,
    pub expiry: Expiry,
    /// The number of keys with a current row.
    count: usize,
    changed_newest: ChangedKeys,
    changed_past: ChangedKeys,
}

heap_size!(Versions { rows, times, past, places, free, ended });

impl Versions {
    /// `ttl` is in ns.
    pub fn new(ttl: Option<i64>) -> Versions {
        Versions { expiry: Expiry::new(ttl), ..Versions::default() }
    }

    /// Returns the number of keys with a current row.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The row of the newest version of a slot, or [`NONE`].
    #[inline]
    pub fn newest_row(&self, slot: u32) -> u32 {
        self.rows.get(slot)
    }

    #[inline]
    pub fn newest(&self, slot: u32) -> Option<Version> {
        let version = Version { time: self.times.get(slot), row: self.rows.get(slot) };
        (version.row != NONE).then_some(version)
    }

    /// Returns the newest version, unless it is a deletion or has expired.
    pub fn current(&self, slot: u32) -> Option<Version> {
        self.newest(slot).filter(|newest| self.end_of_newest(*newest).is_none())
    }

    /// Slots that have a version.
    pub fn slots(&self) -> impl Iterator<Item = u32> {
        (0..self.rows.end() as u32).filter(|slot| self.rows.get(*slot) != NONE)
    }

    /// All versions, with their slots.
    pub fn all(&self) -> impl Iterator<Item = (u32, Version)> {
        let past = self.past.iter().map(|(&(slot, time), &(row, _))| (slot, Version { time, row }));
        self.slots().filter_map(|slot| Some((slot, self.newest(slot)?))).chain(past)
    }

    /// Returns whether every key has the same row at all times.
    pub fn is_timeless(&self) -> bool {
        self.past.is_empty() && !self.expiry.has_ttl()
    }

    /// The last version of a slot that is not later than a time.
    pub fn at_or_before(&self, slot: u32, time: i64) -> Option<Version> {
        let newest = self.newest(slot)?;
        if newest.time <= time { Some(newest) } else { self.past_within(slot, i64::MIN, time).next_back() }
    }

    /// Returns the first version of a slot at or after `time`.
    pub fn at_or_after(&self, slot: u32, time: i64) -> Option<Version> {
        let newest = self.newest(slot).filter(|newest| newest.time >= time)?;
        Some(self.past_within(slot, time, i64::MAX).next().unwrap_or(newest))
    }

    fn past_within(&self, slot: u32, from: i64, to: i64) -> impl DoubleEndedIterator<Item = Version> {
        self.past.range((slot, from)..=(slot, to)).map(|(&(_, time), &(row, _))| Version { time, row })
    }

    fn end_of_newest(&self, newest: Version) -> Option<i64> {
        if newest.row == DELETED { Some(newest.time) } else { self.expiry.expired_at(newest.time) }
    }

    /// Sets a slot's version at one time, or removes it if its row is [`NONE`]. Returns the previous row at that time,
    /// or [`NONE`].
    pub fn set(&mut self, slot: u32, version: Version) -> u32 {
        let Version { time, row } = version;
        let old = self.at_or_before(slot, time).filter(|old| old.time == time);
        let new = (row != NONE).then_some(version);
        let later = time.checked_add(1).and_then(|time| self.at_or_after(slot, time));
        // Replacing a version does not affect its predecessor.
        let earlier = time.checked_sub(1).filter(|_| old.is_some() != new.is_some());
        let earlier = earlier.and_then(|time| self.at_or_before(slot, time));
        if let Some(earlier) = earlier {
            self.unlink(slot, earlier, old.or(later));
        }
        if let Some(old) = old {
            self.unlink(slot, old, later);
        }
        if let Some(earlier) = earlier {
            self.link(slot, earlier, new.or(later));
        }
        if let Some(new) = new {
            self.link(slot, new, later);
        }
        old.map_or(NONE, |old| old.row)
    }

    /// Adds a version whose successor is `next`.
    fn link(&mut self, slot: u32, version: Version, next: Option<Version>) {
        match next.map(|next| next.time).or_else(|| self.end_of_newest(version)) {
            Some(end) => _ = self.ended.insert((end, slot, version.time)),
            None => {
                self.count += 1;
                self.expiry.note(slot, version.time);
            }
        }
        if next.is_none() {
            self.rows.set(slot, version.row);
            self.times.set(slot, version.time);
            return self.changed_newest.touch(slot as usize);
        }
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push((NONE, 0));
            self.places.len() as u32 - 1
        });
        self.places[place as usize] = (slot, version.time);
        self.past.insert((slot, version.time), (version.row, place));
        self.changed_past.touch(place as usize);
    }

    /// Removes a version whose successor is `next`.
    fn unlink(&mut self, slot: u32, version: Version, next: Option<Version>) {
        match next.map(|next| next.time).or_else(|| self.end_of_newest(version)) {
            Some(end) => _ = self.ended.remove(&(end, slot, version.time)),
            None => self.count -= 1,
        }
        if next.is_none() {
            self.rows.set(slot, NONE);
            self.times.set(slot, 0);
        } else if let Some((_, place)) = self.past.remove(&(slot, version.time)) {
            self.places[place as usize] = (NONE, 0);
            self.free.push(place);
        }
    }

    /// Expires rows up to the watermark. Returns the expiry time and slot of each.
    pub fn expire(&mut self, watermark: i64) -> Vec<(i64, u32)> {
        let due = self.expiry.take_due(watermark);
        let due: Vec<(u32, i64)> =
            due.into_iter().flatten().filter_map(|slot| Some((slot, self.current(slot)?.time))).collect();
        self.expiry.advance(watermark);
        let mut expired = Vec::new();
        for (slot, time) in due {
            let Some(end) = self.expiry.expired_at(time) else {
                self.expiry.note(slot, time);
                continue;
            };
            self.ended.insert((end, slot, time));
            expired.push((end, slot));
        }
        self.count -= expired.len();
        expired
    }

    /// Returns the end, slot and time of the earliest ended version, if more than `spared` have ended.
    pub fn first_ended(&self, spared: usize) -> Option<(i64, u32, i64)> {
        if self.ended.len() > spared { self.ended.first().copied() } else { None }
    }

    /// Deduplicates pages against those of other pipelines.
    pub fn share(&mut self, store: &mut RowStore) {
        self.rows.share(&mut store.row_pages);
        self.times.share(&mut store.time_pages);
    }

    /// Records the removal of a version, for the next snapshot's tombstones.
    pub fn note_removed(&mut self, id: impl FnOnce() -> EntryId) {
        self.changed_newest.remove(id);
    }

    /// Calls `write` for each version that a snapshot needs.
    pub fn write_changed(
        &mut self,
        into: &mut SnapshotWriter,
        mut write: impl FnMut(&mut SnapshotWriter, u32, Version),
    ) {
        for slot in self.changed_newest.take(self.rows.end(), |slot| self.rows.get(slot as u32) != NONE, None, into) {
            if let Some(newest) = self.newest(slot as u32) {
                write(into, slot as u32, newest);
            }
        }
        for place in self.changed_past.take(self.places.len(), |place| self.places[place].0 != NONE, None, into) {
            let (slot, time) = self.places[place];
            write(into, slot, Version { time, row: self.past[&(slot, time)].0 });
        }
    }

    /// Resumes change tracking after restoring state written by `snapshot` or later. With `None`, the next snapshots
    /// rewrite everything.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changed_newest.resume_from(snapshot);
        self.changed_past.resume_from(snapshot);
    }
}
