//! Applies one chunk to a table: upserts, deletes, clears, refreshes, expiry and compaction.
//!
//! Invariant: a key's current row is its version with the latest time. On a tie, the last to arrive wins.

use super::interner::NONE;
use super::packed::{Packed, compare_cells};
use super::store::RowStore;
use super::undo_log::Undo;
use super::versions::{DELETED, Version};
use super::{CLEARS, RowChange, TIMELESS, TableRows, acquire, not_ahead, release, saved, shown_time};
use crate::batch::phase;
use crate::state::gaps::Gaps;
use crate::state::time::NEVER;
use foldhash::fast::FixedState;
use rarog_plan::limits::{HISTORY_NS, PAST_VERSIONS};
use std::collections::HashSet;
use std::sync::Arc;

/// The versions of one slot in a refresh, in order.
type Staged = [(u32, Version)];

pub struct TableWriter<'t> {
    rows: &'t mut TableRows,
    store: &'t mut RowStore,
    chunk: u64,
    changes: Vec<RowChange>,
    has_written: bool,
    logs_undos: bool,
    backlog: Option<WaitedRows>,
    /// The wall clock, if rows can be ahead of it.
    now: Option<i64>,
    /// See [`TableWriter::note_tolerance`].
    tolerance: Option<i64>,
    /// Expiries implied by a newer version. They precede the other changes of their records.
    overdue: Vec<RowChange>,
}

/// The rows and deletions without a timestamp in a chunk that waited at a broker.
#[derive(Clone, Copy)]
pub struct WaitedRows {
    /// Their arrival time, in ns.
    pub arrival: i64,
    /// The event time from which lookups see them.
    pub valid_from: i64,
}

/// A record that changed no current row because of its time.
#[derive(Clone, Copy, Debug)]
pub enum Superseded {
    /// A removal is older than the row, which has this time.
    Removal { row_time: i64 },
    /// A row is older than a clear at this time.
    Row { cleared_at: i64 },
}

/// Returns the position of the expiries that precede a record.
fn expiry_pos(pos: u64) -> u64 {
    pos >> phase::BITS << phase::BITS | phase::TIMER
}

impl TableRows {
    /// Applies a chunk and returns its changes.
    pub fn write(&mut self, chunk: u64, write: impl FnOnce(&mut TableWriter<'_>)) -> Arc<Vec<RowChange>> {
        let is_shared = Arc::strong_count(&self.store) > 1;
        let store = self.store.clone();
        let mut store = store.write();
        let mut writer = TableWriter {
            logs_undos: self.has_lookups,
            rows: self,
            store: &mut store,
            chunk,
            changes: Vec::new(),
            has_written: false,
            backlog: None,
            now: None,
            tolerance: None,
            overdue: Vec::new(),
        };
        write(&mut writer);
        if !writer.overdue.is_empty() {
            writer.changes.append(&mut writer.overdue);
            writer.changes.sort_by_key(|change| (change.pos, change.time));
        }
        let changes: Arc<Vec<RowChange>> = writer.changes.into();
        let has_written = writer.has_written;
        if is_shared {
            self.versions.share(&mut store);
        }
        if self.readers > 0 && (has_written || !changes.is_empty()) {
            self.unread.insert(chunk, (self.readers, changes.clone()));
        }
        changes
    }

    /// A `.ttl` that overlaps one of these gaps counts from its end.
    pub fn set_gaps(&mut self, gaps: &Gaps) {
        if self.versions.expiry.gaps() != gaps {
            let slots = self.versions.slots().last().map_or(0, |slot| slot as usize + 1);
            self.versions.expiry.set_gaps(gaps, slots);
        }
    }

    /// Returns whether any event has advanced its watermark.
    pub fn has_watermark(&self) -> bool {
        self.versions.expiry.reached() != NEVER
    }

    /// Advances the watermark past a chunk without changes.
    pub fn skip(&mut self, watermark: i64) {
        self.versions.expiry.advance(watermark);
    }

    /// Returns a lower bound on the watermark of the next expiry.
    pub fn next_expiry(&self) -> Option<i64> {
        self.versions.expiry.next()
    }

    /// Returns the lookup watermark at which the next compaction is due.
    pub fn next_compaction(&self) -> Option<i64> {
        let (history, spared) = self.table.history.map_or((HISTORY_NS, PAST_VERSIONS), |history| (history, 0));
        self.versions.first_ended(spared).and_then(|(end, ..)| end.checked_add(history)?.checked_add(1))
    }
}

impl TableWriter<'_> {
    pub fn rows(&self) -> &TableRows {
        self.rows
    }

    /// Returns whether a key already has this row at `time`.
    pub fn repeats(&self, key: &[u8], time: i64, row: Option<&[u8]>) -> bool {
        let version = self.rows.versions.at_or_before(self.store.keys.find(key), time);
        version.and_then(|version| self.store.row(version)).map(|known| &**known) == row
    }

    pub fn has_rows_at(&self, time: i64) -> bool {
        let versions = &self.rows.versions;
        versions.slots().filter_map(|slot| versions.at_or_before(slot, time)).any(|version| version.row != DELETED)
    }

    /// Sets or deletes a key's row from `time` until its next version.
    pub fn put(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) -> Option<Superseded> {
        if self.rows.by_arrival {
            self.replace(pos, key, time, row);
            return None;
        }
        if let (Some(cleared_at), Some(_)) = (self.next_clear(time), row) {
            self.put_cleared(pos, key, time, row, cleared_at);
            return Some(Superseded::Row { cleared_at });
        }
        self.put_by_time(pos, key, time, row);
        if row.is_some() {
            return None;
        }
        let kept = self.rows.versions.current(self.store.keys.find(key))?;
        self.rows.ignored_removals += 1;
        Some(Superseded::Removal { row_time: kept.time })
    }

    fn put_by_time(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        // Without `.delete_when`, a deletion has no timestamp of its own, so any row overrides it.
        let are_removals_untimed = self.rows.table.deletes.is_none();
        self.add_version(pos, key, time, row, |newest| newest.row == DELETED && are_removals_untimed);
    }

    /// The time of the first clear after `time`.
    fn next_clear(&self, time: i64) -> Option<i64> {
        self.rows.table.clears.as_ref()?;
        Some(self.rows.versions.at_or_after(self.store.keys.find(CLEARS), time.checked_add(1)?)?.time)
    }

    /// Adds a row that is older than a clear, as if it had arrived before it.
    fn put_cleared(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>, cleared_at: i64) {
        let last = self.rows.versions.at_or_before(self.store.keys.find(key), cleared_at);
        if last.is_none_or(|last| last.time <= time) {
            self.add_version(pos, key, cleared_at, None, |_| false);
        }
        self.add_version(pos, key, time, row, |_| false);
    }

    /// Deletes the row that each key has at `time`, in key order. Later versions stay, unless rows are versioned by
    /// arrival.
    pub fn clear(&mut self, pos: u64, time: i64) -> Option<Superseded> {
        let versions = &self.rows.versions;
        let by_arrival = self.rows.by_arrival;
        let is_affected = |slot: &u32| {
            versions.at_or_before(*slot, time).is_some_and(|version| version.row != DELETED)
                || by_arrival && versions.newest(*slot).is_some_and(|newest| newest.time > time)
        };
        let mut keys: Vec<Packed> =
            versions.slots().filter(is_affected).map(|slot| self.store.keys.get(slot).clone()).collect();
        keys.sort_unstable_by(|a, b| compare_cells(a, b));
        for key in &keys {
            self.add_version(pos, key, time, None, |_| by_arrival);
        }
        if !by_arrival {
            self.add_version(pos, CLEARS, time, None, |_| false);
        }
        let versions = &self.rows.versions;
        let kept = versions.slots().filter_map(|slot| versions.current(slot)).map(|row| row.time).max()?;
        self.rows.ignored_removals += 1;
        Some(Superseded::Removal { row_time: kept })
    }

    /// From now on, changes by rows that are ahead of the wall clock `now` have that time instead of their own.
    pub fn note_wall_clock(&mut self, now: Option<i64>) {
        self.now = now;
    }

    /// From now on, a row expires before a successor that is at least `tolerance` past its end, even if another input unit
    /// holds back the watermark.
    pub fn note_tolerance(&mut self, tolerance: Option<i64>) {
        self.tolerance = tolerance;
    }

    /// Returns when a version has expired, if its successor at `time` shows that it has.
    fn expired_before(&self, version: Version, pos: u64, time: i64) -> Option<i64> {
        let end = self.rows.versions.expiry.end(version.time)?;
        if end > time.saturating_sub(self.tolerance?) || not_ahead(time, self.now) != time || pos == expiry_pos(pos) {
            return None;
        }
        // An earlier change of the same record may have written the version.
        let first = self.changes.partition_point(|change| change.pos <= expiry_pos(pos));
        self.changes.get(first).is_none_or(|change| change.time >= end).then_some(end)
    }

    /// Like [`TableWriter::put`], but replaces all later versions.
    pub fn replace(&mut self, pos: u64, key: &[u8], time: i64, row: Option<&[u8]>) {
        self.add_version(pos, key, time, row, |_| true);
    }

    /// If the newest version is later, `is_replaceable` decides whether it is replaced.
    fn add_version(
        &mut self,
        pos: u64,
        key: &[u8],
        time: i64,
        row: Option<&[u8]>,
        is_replaceable: impl Fn(Version) -> bool,
    ) {
        let slot = self.store.keys.acquire(key);
        let newest = self.rows.versions.newest(slot);
        let mut before = self.current(slot);
        if before.is_some()
            && let Some(end) = newest.and_then(|newest| self.expired_before(newest, pos, time))
        {
            let key = self.store.keys.get(slot).clone();
            let pos = expiry_pos(pos);
            self.overdue.push(RowChange { pos, time: end, key, before: before.take(), after: None, is_first: false });
        }
        if newest.is_none() {
            self.rows.key_kinds.note(key);
        }
        let is_view = self.rows.table.is_view;
        let has_lookups = self.rows.has_lookups;
        let since = newest.filter(|_| is_view).map_or(time, |newest| newest.time.max(time));
        let waited = self.backlog.filter(|waited| waited.arrival == time);
        let is_newest = newest.is_none_or(|newest| newest.time <= since || waited.is_some() || is_replaceable(newest));
        if !has_lookups && !is_newest {
            return self.store.keys.release(slot);
        }
        let is_obsolete = |other: &Version| is_newest && other.time > since || !has_lookups && other.time < since;
        while let Some(other) = self.rows.versions.newest(slot).filter(is_obsolete) {
            self.set(pos, slot, Version { row: NONE, ..other });
        }
        let row = row.map_or(DELETED, |row| self.store.rows.acquire(row));
        self.set(pos, slot, Version { time: since, row });
        // A row that is only repeated, as retained messages are, leaves the history alone.
        let is_change = |newest: Version| newest.row != row || self.rows.table.ttl.is_some();
        if let Some(waited) = waited.filter(|_| has_lookups && newest.is_none_or(is_change)) {
            self.backdate(pos, slot, key, Version { time: since, row }, waited.valid_from);
        }
        let after = self.current(slot);
        if before != after {
            let time = not_ahead(shown_time(time), self.now);
            let key = self.store.keys.get(slot).clone();
            self.changed(RowChange { pos, time, key, before, after, is_first: newest.is_none() });
        }
    }

    /// Replaces the history of a key from the time `from` on with the row of its newest version.
    fn backdate(&mut self, pos: u64, slot: u32, key: &[u8], newest: Version, from: i64) {
        if from >= newest.time {
            return;
        }
        while let Some(past) = self.rows.versions.at_or_before(slot, newest.time - 1).filter(|of| of.time >= from) {
            self.set(pos, slot, Version { row: NONE, ..past });
        }
        let row = self.store.row(newest).cloned();
        let (_, version) = acquire(self.store, key, from, row.as_deref());
        self.set(pos, slot, version);
        self.rows.backdating.insert(self.chunk);
    }

    /// Backdates these rows and deletions, so that they apply to the events that waited after them.
    pub fn note_backlog(&mut self, waited: Option<WaitedRows>) {
        self.backlog = waited;
    }

    /// Puts a row that does not apply to earlier events, even if it is the first of its key.
    pub fn update(&mut self, pos: u64, key: &[u8], time: i64, row: &[u8]) {
        if self.rows.versions.newest(self.store.keys.find(key)).is_none() {
            self.put_by_time(pos, key, TIMELESS, None);
        }
        self.put_by_time(pos, key, time, Some(row));
    }

    /// Skips undo logging during the initial load, if all lookups wait for the load.
    pub fn note_loading(&mut self) {
        self.logs_undos &= !self.rows.do_lookups_wait;
    }

    /// Stages a version until its refresh ends.
    pub fn stage(&mut self, key: &[u8], time: i64, row: Option<&[u8]>) {
        self.rows.staged.push(acquire(self.store, key, time, row));
    }

    /// Discards the staged versions.
    pub fn drop_staged(&mut self) {
        for (slot, version) in std::mem::take(&mut self.rows.staged) {
            release(self.store, slot, version.row);
        }
    }

    /// Applies the staged versions atomically at `time`, regardless of their own times. With `is_complete`, all other
    /// rows are deleted.
    pub fn refresh(&mut self, is_complete: bool, pos: u64, time: i64) {
        // A refresh makes one change per key.
        self.tolerance = None;
        let mut staged = std::mem::take(&mut self.rows.staged);
        if is_complete {
            let kept: HashSet<u32, FixedState> = staged.iter().map(|(slot, _)| *slot).collect();
            let versions = &self.rows.versions;
            for slot in versions.slots().filter(|slot| !kept.contains(slot) && versions.newest_row(*slot) != DELETED) {
                let key = self.store.keys.get(slot).clone();
                staged.push(acquire(self.store, &key, time, None));
            }
        }
        staged.sort_by_key(|(slot, version)| (*slot, version.time));
        let mut changes = Vec::new();
        for versions in staged.chunk_by(|a, b| a.0 == b.0) {
            let first = self.changes.len();
            self.refresh_key(versions, pos, time);
            let net = self.changes.drain(first..).reduce(|first, last| RowChange { after: last.after, ..first });
            changes.extend(net.filter(|net| net.before != net.after));
        }
        changes.sort_unstable_by(|a, b| compare_cells(&a.key, &b.key));
        self.changes.reserve(changes.len());
        for net in changes {
            self.changed(RowChange { time, ..net });
        }
        self.rows.staged = staged;
        self.drop_staged();
    }

    /// Applies the staged versions of one slot, which are in time order.
    fn refresh_key(&mut self, versions: &Staged, pos: u64, time: i64) {
        let (slot, latest) = versions[versions.len() - 1];
        let newest = self.rows.versions.newest(slot).unwrap_or(Version { time: TIMELESS, row: NONE });
        let key = self.store.keys.get(slot).clone();
        let is_due = |(_, version): &(u32, Version)| not_ahead(version.time, Some(time)) == version.time;
        let due = versions.partition_point(is_due);
        let is_new = latest.row != newest.row || self.rows.table.ttl.is_some();
        if due < versions.len() && (is_new || versions.len() > 1) {
            let (present, future) = versions.split_at(due.max(1));
            self.refresh_scheduled(&key, present, future, pos, time);
        } else if latest.time < newest.time && latest.row != newest.row {
            self.replace(pos, &key, time, self.store.row(latest).cloned().as_deref());
        } else if is_new {
            for (_, version) in versions.iter().filter(|(_, version)| version.time >= newest.time) {
                self.put_staged(pos, &key, *version);
            }
        }
    }

    /// Refreshes a key that has future versions. Its previous row is not in the new content, so the last of `present`
    /// replaces it immediately, regardless of its time.
    fn refresh_scheduled(&mut self, key: &[u8], present: &Staged, future: &Staged, pos: u64, time: i64) {
        for (_, version) in present {
            self.put_staged(pos, key, *version);
        }
        let row = present.last().and_then(|(_, version)| self.store.row(*version).cloned());
        self.replace(pos, key, time, row.as_deref());
        for (_, version) in future {
            self.put_staged(pos, key, *version);
        }
    }

    fn put_staged(&mut self, pos: u64, key: &[u8], version: Version) {
        self.put_by_time(pos, key, version.time, self.store.row(version).cloned().as_deref());
    }

    /// Expires rows before the record that advances the watermark to `watermark`.
    pub fn expire(&mut self, record: usize, watermark: i64) {
        let mut expired = self.rows.versions.expire(watermark);
        let keys = &self.store.keys;
        expired.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| compare_cells(keys.get(a.1), keys.get(b.1))));
        for (time, slot) in expired {
            let key = self.store.keys.get(slot);
            let before = self.store.rows.get(self.rows.versions.newest_row(slot));
            let pos = (record as u64) << phase::BITS | phase::TIMER;
            let pos = self.changes.last().map_or(pos, |last| last.pos.max(pos));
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

    /// Drops the versions that lookups no longer need. `watermark` is the lookups' watermark before `record`.
    pub fn compact(&mut self, record: usize, watermark: i64) {
        while self.rows.next_compaction().is_some_and(|due| due <= watermark) {
            let Some((horizon, ..)) = self.rows.versions.first_ended(0) else { return };
            // Drop all versions with the same end together, because slot order depends on the store's other users.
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
        self.rows.indexes.count(self.store, &self.rows.format, slot, version.row, 1);
        if version.row == NONE {
            self.rows.versions.note_removed(|| saved::id(self.store.keys.get(slot), version.time));
        }
        self.has_written = true;
        if self.logs_undos {
            self.rows.undo_log.push(slot, Undo { stamp: (self.chunk, (pos >> phase::BITS) as u32), old, newest })
        } else {
            release(self.store, slot, old.row)
        }
    }

    fn changed(&mut self, mut change: RowChange) {
        // Changes at one position are sorted by time, so times must not decrease.
        if let Some(last) = self.changes.last().filter(|last| last.pos == change.pos) {
            change.time = change.time.max(last.time);
        }
        self.changes.push(change);
    }
}
