//! What one chunk does to a table: upserts and deletes, refreshes, expiry, and compaction.
//!
//! Invariant: the row of a key is its version with the latest time, and among several of that time the one that came last.

use super::interner::NONE;
use super::packed::{Packed, compare_cells};
use super::store::RowStore;
use super::undo_log::Undo;
use super::versions::{DELETED, Version};
use super::{RowChange, TableRows, release, saved, shown_time};
use crate::batch::phase;
use foldhash::fast::FixedState;
use rarog_lang::limits::{HISTORY_NS, PAST_VERSIONS};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// All rows are coming that a table is to have. They count whatever their times are.
#[derive(Default)]
pub struct Refresh {
    /// Keys whose row is one of them.
    confirmed: HashSet<Packed, FixedState>,
    /// Of other keys the latest that has come, which is older than what the table has.
    older: HashMap<Packed, (i64, Option<Packed>), FixedState>,
}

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

    /// A key has this row from a time on, or none.
    pub fn put(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        let slot = self.store.keys.acquire(key);
        let (newest, before) = (self.rows.versions.newest(slot), self.current(slot));
        let (is_view, has_lookups) = (self.rows.table.is_view, self.rows.has_lookups);
        let since = newest.filter(|_| is_view).map_or(time, |newest| newest.time.max(time));
        if !has_lookups && newest.is_some_and(|newest| newest.time > since) {
            return self.store.keys.release(slot);
        }
        if let Some(newest) = newest.filter(|newest| !has_lookups && newest.time < since) {
            self.set(pos, slot, Version { row: NONE, ..newest });
        }
        let row = row.map_or(DELETED, |row| self.store.rows.acquire(row));
        self.set(pos, slot, Version { time: since, row });
        let after = self.current(slot);
        if before != after {
            self.changed(RowChange {
                pos,
                time: shown_time(time),
                key: self.store.keys.get(slot).clone(),
                before,
                after,
            });
        }
    }

    /// The same within a refresh.
    pub fn refresh(&mut self, refresh: &mut Refresh, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        let (slot, key) = (self.store.keys.find(key), Packed::from(key));
        let newest = self.rows.versions.newest(slot).filter(|_| !refresh.confirmed.contains(&key));
        if newest.is_some_and(|newest| time < newest.time) {
            if refresh.older.get(&key).is_none_or(|(known, _)| *known <= time) {
                refresh.older.insert(key, (time, row.map(Packed::from)));
            }
            return;
        }
        let is_known = newest.is_some() && self.rows.table.ttl.is_none() && self.current(slot).as_deref() == row;
        if !is_known {
            self.put(pos, &key, time, row);
        }
        refresh.confirmed.insert(key);
    }

    /// A refresh is over at this time: rows that have not come go.
    pub fn end_refresh(&mut self, mut refresh: Refresh, pos: u64, time: i64) {
        let mut left = Vec::new();
        for slot in self.rows.versions.slots() {
            let key = self.store.keys.get(slot);
            let Some(newest) = self.rows.versions.newest(slot).filter(|_| !refresh.confirmed.contains(key)) else {
                continue;
            };
            let row = refresh.older.remove(key).and_then(|(_, row)| row);
            if row.as_ref() != (newest.row != DELETED).then(|| self.store.rows.get(newest.row)) {
                left.push((key.clone(), time.max(newest.time), row));
            }
        }
        // Their keys were forgotten meanwhile.
        let forgotten = refresh.older.into_iter().filter(|(key, _)| !refresh.confirmed.contains(key));
        left.extend(forgotten.map(|(key, (_, row))| (key, time, row)));
        left.sort_unstable_by(|a, b| compare_cells(&a.0, &b.0));
        left.into_iter().for_each(|(key, time, row)| self.put(pos, &key, time, row.as_deref()));
    }

    /// Lets rows expire in front of the record that brings the watermark here.
    pub fn expire(&mut self, record: usize, watermark: i64) {
        let mut expired = self.rows.versions.expire(watermark);
        let keys = &self.store.keys;
        expired.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| compare_cells(keys.get(a.1), keys.get(b.1))));
        for (time, slot) in expired {
            let (key, before) = (self.store.keys.get(slot), self.store.rows.get(self.rows.versions.newest_row(slot)));
            let pos = (record as u64) << phase::BITS | phase::TIMER;
            self.changed(RowChange { pos, time, key: key.clone(), before: Some(before.clone()), after: None });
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
