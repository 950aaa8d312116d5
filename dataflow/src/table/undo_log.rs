//! Reconstructs recent states of a table. A table applies whole chunks and can be several ahead of a lookup, which must
//! see it as of its own record. Otherwise results would depend on chunk boundaries.

use super::interner::NONE;
use super::versions::{DELETED, Version, Versions};
use crate::state::heap_size::{heap_size, without_heap};
use foldhash::fast::FixedState;
use std::collections::{BTreeMap, HashMap};

/// A chunk, and a record in it.
pub type RecordStamp = (u64, u32);

/// The information to undo a change to one version.
#[derive(Clone, Copy, Debug)]
pub struct Undo {
    /// The record that caused the change.
    pub stamp: RecordStamp,
    /// The replaced version. Its row is [`NONE`] if there was none at this time.
    pub old: Version,
    /// The slot's newest version before the change.
    pub newest: Option<Version>,
}

/// Undo entries by slot, oldest first.
#[derive(Default)]
pub struct UndoLog(HashMap<u32, Vec<Undo>, FixedState>);

without_heap!(Undo);
heap_size!(UndoLog { 0 });

impl UndoLog {
    /// Returns whether there are no changes to hide from lookups.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a change to a version.
    pub fn push(&mut self, slot: u32, undo: Undo) {
        self.0.entry(slot).or_insert_with(|| Vec::with_capacity(1)).push(undo);
    }

    /// Returns the changes of a chunk that have added a version to a slot without an earlier row.
    pub fn first_rows(&self, chunk: u64) -> impl Iterator<Item = (u32, &Undo)> {
        let all = self.0.iter().flat_map(|(slot, undos)| undos.iter().map(|undo| (*slot, undo)));
        all.filter(move |(_, Undo { stamp, old, newest })| {
            stamp.0 == chunk && old.row == NONE && newest.is_none_or(|of| of.time > old.time || of.row == DELETED)
        })
    }

    /// Drops the entries up to and including `chunk`. Calls `on_drop` with the slot and row of each replaced version.
    pub fn truncate(&mut self, chunk: u64, mut on_drop: impl FnMut(u32, u32)) {
        self.0.retain(|slot, undos| {
            let over = undos.partition_point(|undo| undo.stamp.0 <= chunk);
            for undo in undos.drain(..over) {
                on_drop(*slot, undo.old.row);
            }
            !undos.is_empty()
        });
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    /// Returns a function that finds a slot's version as of a record and event time, falling back to the first row. It
    /// must be called in descending record order.
    pub fn rewinding<'t>(&'t self, versions: &'t Versions) -> impl FnMut(u32, RecordStamp, i64) -> Option<Version> {
        let mut rewound: HashMap<u32, RewoundSlot<'_>, FixedState> = HashMap::default();
        move |slot, stamp, time| {
            let undos = self.0.get(&slot).map_or(&[][..], Vec::as_slice);
            let first_unseen = undos.get(undos.partition_point(|undo| undo.stamp <= stamp));
            let newest = first_unseen.map_or_else(|| versions.newest(slot), |undo| undo.newest)?;
            let known = Some(newest)
                .filter(|newest| newest.time <= time)
                .or_else(|| versions.at_or_before(slot, time).filter(|_| first_unseen.is_none()));
            known.or_else(|| {
                rewound.entry(slot).or_insert_with(|| RewoundSlot::new(versions, slot, undos)).version(stamp, time)
            })
        }
    }
}

/// The versions of a slot while its changes are being undone.
struct RewoundSlot<'t> {
    versions: &'t Versions,
    slot: u32,
    /// The changes that have not been undone yet.
    undos: &'t [Undo],
    /// For each changed time, the nearest unchanged versions before and after it.
    untouched: BTreeMap<i64, [Option<Version>; 2]>,
    /// The versions at these times.
    touched: BTreeMap<i64, Version>,
    /// There is no row before this time.
    rows_from: i64,
}

impl<'t> RewoundSlot<'t> {
    fn new(versions: &'t Versions, slot: u32, undos: &'t [Undo]) -> RewoundSlot<'t> {
        let present = undos
            .iter()
            .filter_map(|undo| versions.at_or_before(slot, undo.old.time).filter(|of| of.time == undo.old.time));
        let touched: BTreeMap<i64, Version> = present.map(|version| (version.time, version)).collect();
        let mut this = RewoundSlot {
            versions,
            slot,
            undos,
            untouched: BTreeMap::new(),
            touched: BTreeMap::new(),
            rows_from: i64::MIN,
        };
        for &time in touched.keys() {
            this.untouched.insert(time, [time.checked_sub(1).and_then(|time| this.untouched_until(time)), None]);
        }
        for &time in touched.keys().rev() {
            let after = time.checked_add(1).and_then(|time| this.untouched_from(time));
            this.untouched.entry(time).or_default()[1] = after;
        }
        RewoundSlot { touched, ..this }
    }

    fn untouched_until(&self, time: i64) -> Option<Version> {
        let version = self.versions.at_or_before(self.slot, time)?;
        self.untouched.get(&version.time).map_or(Some(version), |[before, _]| *before)
    }

    fn untouched_from(&self, time: i64) -> Option<Version> {
        let version = self.versions.at_or_after(self.slot, time)?;
        self.untouched.get(&version.time).map_or(Some(version), |[_, after]| *after)
    }

    fn version(&mut self, stamp: RecordStamp, time: i64) -> Option<Version> {
        while let Some((Undo { old, .. }, earlier)) = self.undos.split_last().filter(|(last, _)| last.stamp > stamp) {
            self.undos = earlier;
            if old.row > DELETED {
                self.rows_from = self.rows_from.min(old.time);
            }
            match old.row {
                NONE => self.touched.remove(&old.time),
                _ => self.touched.insert(old.time, *old),
            };
        }
        let last = self
            .touched
            .range(..=time)
            .rev()
            .take(1)
            .map(|(_, of)| *of)
            .chain(self.untouched_until(time))
            .max_by_key(|of| of.time);
        let first = |time| {
            self.touched
                .range(time..)
                .take(1)
                .map(|(_, of)| *of)
                .chain(self.untouched_from(time))
                .min_by_key(|of| of.time)
        };
        if last.is_some() {
            return last;
        }
        let row = std::iter::successors(first(self.rows_from), |of| first(of.time.checked_add(1)?))
            .find(|of| of.row != DELETED);
        self.rows_from = row.map_or(i64::MAX, |row| row.time);
        row
    }
}
