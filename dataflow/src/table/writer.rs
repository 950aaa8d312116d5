//! What one chunk does to a table: upserts and deletes, refreshes, expiry, and compaction.
//!
//! Invariant: the row of a key is its version with the latest time, and among several of that time the one that came last.

use super::interner::NONE;
use super::packed::{Packed, compare_cells};
use super::store::RowStore;
use super::undo_log::Undo;
use super::versions::{DELETED, Version};
use super::{RowChange, TIMELESS, TableRows, release, saved, shown_time};
use crate::batch::phase;
use foldhash::fast::FixedState;
use rarog_lang::limits::{HISTORY_NS, PAST_VERSIONS};
use std::collections::HashSet;
use std::sync::Arc;

/// All rows that a table is to have, while they come: key, time, and the row unless it is a removal.
pub type Refresh = Vec<(Packed, i64, Option<Packed>)>;

/// See the module's head.
pub struct TableWriter<'t> {
    rows: &'t mut TableRows,
    store: &'t mut RowStore,
    chunk: u64,
    changes: Vec<RowChange>,
    has_written: bool,
}

impl TableRows {
    /// Takes a chunk; what has changed by it.
    pub fn write(&mut self, chunk: u64, write: impl FnOnce(&mut TableWriter<'_>)) -> Arc<[RowChange]> {
        let is_shared = Arc::strong_count(&self.store) > 1;
        let store = self.store.clone();
        let mut store = store.write();
        let mut writer = TableWriter { rows: self, store: &mut store, chunk, changes: Vec::new(), has_written: false };
        write(&mut writer);
        let (changes, has_written): (Arc<[RowChange]>, _) = (writer.changes.into(), writer.has_written);
        if is_shared {
            self.versions.share(&mut store);
        }
        if self.readers > 0 && (has_written || !changes.is_empty()) {
            self.unread.insert(chunk, (self.readers, changes.clone()));
        }
        changes
    }

    /// Takes a chunk that changes nothing, behind which the watermark is here.
    pub fn skip(&mut self, watermark: i64) {
        self.versions.expiry.advance(watermark);
    }

    /// Nothing expires before the watermark is here.
    pub fn next_expiry(&self) -> Option<i64> {
        self.versions.expiry.next()
    }

    /// Nothing is forgotten before the watermarks of its lookups are here.
    pub fn next_compaction(&self) -> Option<i64> {
        let (history, spared) = self.table.history.map_or((HISTORY_NS, PAST_VERSIONS), |history| (history, 0));
        self.versions.first_ended(spared).and_then(|(end, ..)| end.checked_add(history)?.checked_add(1))
    }
}

impl TableWriter<'_> {
    /// The table as it is.
    pub fn rows(&self) -> &TableRows {
        self.rows
    }

    /// A key has this row from a time on, or none, until its next version.
    pub fn put(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        // Without `.delete_when` a removal had no time of its own, and gives way to any row.
        let are_removals_untimed = self.rows.table.deletes.is_none();
        self.add_version(pos, key, (time, row), |newest| newest.row == DELETED && are_removals_untimed);
    }

    /// The same in the place of all later versions.
    pub fn replace(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        self.add_version(pos, key, (time, row), |_| true);
    }

    /// `gives_way`: is asked of the newest version, if that is later.
    fn add_version(
        &mut self,
        pos: u64,
        key: &[u8],
        (time, row): (i64, Option<&[u8]>),
        gives_way: impl Fn(Version) -> bool,
    ) {
        let slot = self.store.keys.acquire(key);
        let (newest, before) = (self.rows.versions.newest(slot), self.current(slot));
        let (is_view, has_lookups) = (self.rows.table.is_view, self.rows.has_lookups);
        let since = newest.filter(|_| is_view).map_or(time, |newest| newest.time.max(time));
        let is_newest = newest.is_none_or(|newest| newest.time <= since || gives_way(newest));
        if !has_lookups && !is_newest {
            return self.store.keys.release(slot);
        }
        let goes = |other: &Version| is_newest && other.time > since || !has_lookups && other.time < since;
        while let Some(other) = self.rows.versions.newest(slot).filter(goes) {
            self.set(pos, slot, Version { row: NONE, ..other });
        }
        let row = row.map_or(DELETED, |row| self.store.rows.acquire(row));
        self.set(pos, slot, Version { time: since, row });
        let after = self.current(slot);
        if before != after {
            let (time, key) = (shown_time(time), self.store.keys.get(slot).clone());
            self.changed(RowChange { pos, time, key, before, after, is_first: newest.is_none() });
        }
    }

    /// Puts a row that is not for earlier events, even if it is the first of its key.
    pub fn update(&mut self, pos: u64, key: &[u8], time: i64, row: &[u8]) {
        if self.rows.versions.newest(self.store.keys.find(key)).is_none() {
            self.put(pos, key, TIMELESS, None);
        }
        self.put(pos, key, time, Some(row));
    }

    /// Takes a refresh of this time in one step. Its rows count whatever their times are; if it is complete, all others go.
    pub fn refresh(&mut self, mut refresh: Refresh, is_complete: bool, pos: u64, time: i64) {
        if is_complete {
            let kept: HashSet<u32, FixedState> = refresh.iter().map(|(key, ..)| self.store.keys.find(key)).collect();
            let gone = self
                .rows
                .versions
                .slots()
                .filter(|slot| !kept.contains(slot) && self.rows.versions.newest_row(*slot) != DELETED);
            refresh.extend(gone.map(|slot| (self.store.keys.get(slot).clone(), time, None)));
        }
        refresh.sort_by(|a, b| compare_cells(&a.0, &b.0).then(a.1.cmp(&b.1)));
        for versions in refresh.chunk_by(|a, b| a.0 == b.0) {
            let (key, latest, row) = &versions[versions.len() - 1];
            let newest = self.rows.versions.newest(self.store.keys.find(key));
            let is_known =
                newest.is_some_and(|of| row.as_ref() == (of.row != DELETED).then(|| self.store.rows.get(of.row)));
            let (since, first) = (newest.map_or(TIMELESS, |newest| newest.time), self.changes.len());
            if *latest < since && !is_known {
                self.replace(pos, key, time, row.as_deref());
            } else if !is_known || self.rows.table.ttl.is_some() {
                versions
                    .iter()
                    .filter(|(_, time, _)| *time >= since)
                    .for_each(|(_, time, row)| self.put(pos, key, *time, row.as_deref()));
            }
            let net = self.changes.drain(first..).reduce(|first, last| RowChange { after: last.after, ..first });
            net.filter(|net| net.before != net.after)
                .into_iter()
                .for_each(|net| self.changed(RowChange { time, ..net }));
        }
    }

    /// Lets rows expire in front of the record that brings the watermark here.
    pub fn expire(&mut self, record: usize, watermark: i64) {
        let mut expired = self.rows.versions.expire(watermark);
        let keys = &self.store.keys;
        expired.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| compare_cells(keys.get(a.1), keys.get(b.1))));
        for (time, slot) in expired {
            let (key, before) = (self.store.keys.get(slot), self.store.rows.get(self.rows.versions.newest_row(slot)));
            let pos = (record as u64) << phase::BITS | phase::TIMER;
            self.changed(RowChange {
                pos,
                time,
                key: key.clone(),
                before: Some(before.clone()),
                after: None,
                is_first: false,
            });
        }
    }

    /// Forgets what is not needed from a record on, in front of which the watermarks of lookups are here.
    pub fn compact(&mut self, record: usize, watermark: i64) {
        while self.rows.next_compaction().is_some_and(|due| due <= watermark) {
            let Some((horizon, ..)) = self.rows.versions.first_ended(0) else { return };
            // All of one time together: the order of slots depends on who else uses the store.
            while let Some((_, slot, time)) = self.rows.versions.first_ended(0).filter(|(end, ..)| *end <= horizon) {
                self.set((record as u64) << phase::BITS, slot, Version { time, row: NONE });
            }
            self.rows.horizon = self.rows.horizon.max(horizon);
        }
    }

    fn current(&self, slot: u32) -> Option<Packed> {
        self.rows.versions.current(slot).map(|current| self.store.rows.get(current.row).clone())
    }

    fn set(&mut self, pos: u64, slot: u32, version: Version) {
        let newest = self.rows.versions.newest(slot);
        let old = Version { row: self.rows.versions.set(slot, version), ..version };
        if version.row == NONE {
            self.rows.versions.note_gone(|| saved::id(self.store.keys.get(slot), version.time));
        }
        self.has_written = true;
        match self.rows.has_lookups {
            true => {
                self.rows.undo_log.push(slot, Undo { stamp: (self.chunk, (pos >> phase::BITS) as u32), old, newest })
            }
            false => release(self.store, slot, old.row),
        }
    }

    fn changed(&mut self, mut change: RowChange) {
        // What stands at one position is put in order by its times.
        if let Some(last) = self.changes.last().filter(|last| last.pos == change.pos) {
            change.time = change.time.max(last.time);
        }
        self.changes.push(change);
    }
}
