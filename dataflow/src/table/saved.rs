//! Table snapshots. Each version is its own entry, so a key with a long history costs only its changes.

use super::interner::NONE;
use super::packed::Packed;
use super::row_format::RowFormat;
use super::store::RowStore;
use super::versions::Version;
use super::{TableRows, acquire, release};
use crate::state::EntryId;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_columns::key_hash::{check_bytes, hash_bytes};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The unkeyed part of a table's state.
#[derive(Serialize, Deserialize)]
pub struct SavedTable {
    format: RowFormat,
    expired: i64,
    horizon: i64,
    staged: Vec<SavedVersion>,
}

/// Key, time and row.
type SavedVersion = (Packed, i64, Option<Packed>);

/// Returns the entry id of a version. The time can be recovered from the id and the key.
pub(super) fn id(key: &[u8], time: i64) -> EntryId {
    EntryId { hash: hash_bytes(key), check: check_bytes(key) ^ time as u64 }
}

impl TableRows {
    /// Writes a [`SavedTable`] into the common part, and the versions.
    pub fn save(&mut self, into: &mut SnapshotWriter, with_staged: bool) {
        let store = self.store.read();
        let staged = if with_staged { &self.staged[..] } else { &[] };
        let staged =
            staged.iter().map(|(slot, of)| (store.keys.get(*slot).clone(), of.time, store.row(*of).cloned())).collect();
        into.common(&SavedTable {
            format: self.format.clone(),
            expired: self.versions.expiry.reached(),
            horizon: self.horizon,
            staged,
        });
        self.versions.write_changed(into, |into, slot, version| {
            let key = store.keys.get(slot);
            into.entry(id(key, version.time), &(key, version.time, store.row(version)));
        });
    }

    /// Restores a full or incremental snapshot, without blocking other users of the store for the duration.
    pub fn restore(&mut self, saved: SavedTable, from: &SnapshotReader<'_>) -> Result<(), SnapshotError> {
        self.horizon = saved.horizon;
        self.set_gaps(&from.clock.gaps);
        self.versions.expire(saved.expired);
        from.replaced(|removed| {
            let mut store = self.store.write();
            let time = |slot: u32| (removed.check ^ check_bytes(store.keys.get(slot))) as i64;
            let has_it = |slot| self.versions.at_or_before(slot, time(slot)).is_some_and(|of| of.time == time(slot));
            let slot = store.keys.find_by(removed.hash, has_it);
            let old = self.versions.set(slot, Version { time: time(slot), row: NONE });
            self.indexes.count(&store, &self.format, slot, old, -1);
            release(&mut store, slot, old);
        })?;
        let fields = self.format.stored_fields(from);
        let is_same = self.format.is_same(&saved.format, &fields);
        let acquired = |store: &mut RowStore, (key, time, row): SavedVersion| {
            let row = row.map(|row| if is_same { row } else { self.format.converted(&saved.format, &fields, row) });
            acquire(store, &key, time, row.as_deref())
        };
        self.staged.extend(saved.staged.into_iter().map(|version| acquired(&mut self.store.write(), version)));
        from.each(|version| {
            let mut store = self.store.write();
            let (slot, version) = acquired(&mut store, version);
            self.key_kinds.note(store.keys.get(slot));
            let old = self.versions.set(slot, version);
            self.indexes.count(&store, &self.format, slot, version.row, 1);
            self.indexes.count(&store, &self.format, slot, old, -1);
            release(&mut store, slot, old);
            Ok(())
        })?;
        self.versions.resume_from(from.resume_point().filter(|_| is_same));
        if Arc::strong_count(&self.store) > 1 {
            self.versions.share(&mut self.store.write());
        }
        Ok(())
    }
}
