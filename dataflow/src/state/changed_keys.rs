//! Tracks the keys that an incremental snapshot must write: those that changed since the last one, and a rotating share
//! of the others (see [`RewriteRound`]).
//!
//! Invariant: there is no memory or per-record overhead before the first incremental snapshot.

use super::rewrite_round::RewriteRound;
use crate::state::EntryId;
use crate::state::snapshot::{EntrySample, SnapshotWriter};

#[derive(Debug, Default)]
pub struct ChangedKeys {
    /// `None` until the first incremental snapshot.
    changes: Option<Box<KeyChanges>>,
    /// Whether the keys were restored from a snapshot.
    is_restored: bool,
}

#[derive(Debug)]
struct KeyChanges {
    /// Per slot, whether it is in `slots`. Slots past the end are not.
    is_listed: Vec<bool>,
    /// Slots in which something has changed since the last snapshot.
    slots: Vec<u32>,
    /// Keys removed since the last snapshot.
    removed: Vec<EntryId>,
    round: RewriteRound,
}

impl KeyChanges {
    fn new(round: RewriteRound) -> KeyChanges {
        KeyChanges { is_listed: Vec::new(), slots: Vec::new(), removed: Vec::new(), round }
    }

    fn list(&mut self, slot: usize) {
        if self.is_listed.len() <= slot {
            self.is_listed.resize(slot + 1, false);
        }
        if !std::mem::replace(&mut self.is_listed[slot], true) {
            self.slots.push(slot as u32);
        }
    }
}

impl ChangedKeys {
    /// Marks a slot as new or changed.
    #[inline]
    pub fn touch(&mut self, slot: usize) {
        if let Some(changes) = &mut self.changes {
            changes.list(slot);
        }
    }

    /// Marks several slots as changed. This is free unless changes are tracked.
    pub fn touch_all(&mut self, slots: &[u32]) {
        if let Some(changes) = &mut self.changes {
            for slot in slots {
                changes.list(*slot as usize);
            }
        }
    }

    /// Records the removal of a key.
    pub fn remove(&mut self, id: impl FnOnce() -> EntryId) {
        if let Some(changes) = &mut self.changes {
            changes.removed.push(id());
        }
    }

    /// Remaps the slots after compaction.
    pub fn moved(&mut self, to: impl Fn(usize) -> Option<usize>) {
        if let Some(changes) = &mut self.changes {
            changes.is_listed.clear();
            let slots = std::mem::take(&mut changes.slots);
            for slot in slots.into_iter().filter_map(|slot| to(slot as usize)) {
                changes.list(slot);
            }
            // Compaction may have moved entries across the round's cursor.
            changes.round.restart();
        }
    }

    /// Returns the slots that a snapshot must write, and writes tombstones if it is incremental. For `part`, see
    /// [`EntryId::within`].
    pub fn take(
        &mut self,
        slots: usize,
        is_used: impl Fn(usize) -> bool,
        part: Option<i128>,
        into: &mut SnapshotWriter,
    ) -> Vec<usize> {
        let used = || (0..slots).filter(|slot| is_used(*slot)).collect();
        let Some(snapshot) = into.changes() else { return used() };
        if self.changes.is_none() && !self.is_restored {
            self.changes = Some(Box::new(KeyChanges::new(RewriteRound::since(snapshot))));
            into.since(snapshot);
            into.samples(EntrySample::default());
            return used();
        }
        let first = || Box::new(KeyChanges::new(RewriteRound::first()));
        let changes = self.changes.get_or_insert_with(first);
        for id in changes.removed.drain(..) {
            into.tombstone(part.map_or(id, |part| id.within(part)));
        }
        let round = changes.round.advance(0..slots, changes.slots.len(), into);
        let is_listed = |slot: usize| changes.is_listed.get(slot).copied().unwrap_or_default();
        let mut written: Vec<usize> = round.filter(|slot| !is_listed(*slot)).collect();
        let looked_at = written.len();
        let all = slots.saturating_sub(changes.slots.len());
        written.retain(|slot| is_used(*slot));
        into.samples(EntrySample { entries: written.len(), scanned: looked_at, all });
        written.extend(changes.slots.iter().map(|slot| *slot as usize));
        for slot in changes.slots.drain(..) {
            changes.is_listed[slot as usize] = false;
        }
        written.retain(|slot| is_used(*slot));
        written
    }

    /// Resumes tracking after a restore. All entries were written by `snapshot` or later. With `None`, incremental
    /// snapshots cannot build on the restored state.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changes = snapshot.map(|snapshot| Box::new(KeyChanges::new(RewriteRound::since(snapshot))));
        self.is_restored = true;
    }
}

/// For keys that are written to a store instead of snapshots.
impl ChangedKeys {
    /// Starts over with these slots marked as changed.
    pub fn start_write_back(&mut self, slots: impl Iterator<Item = usize>) {
        let changes = self.changes.insert(Box::new(KeyChanges::new(RewriteRound::first())));
        for slot in slots {
            changes.list(slot);
        }
    }

    pub fn is_changed(&self, slot: usize) -> bool {
        self.changes.as_ref().is_some_and(|changes| changes.is_listed.get(slot) == Some(&true))
    }

    /// Reverts [`ChangedKeys::touch`], if this slot was the last to be marked.
    pub fn untouch_last(&mut self, slot: usize) {
        if let Some(changes) = &mut self.changes
            && changes.slots.pop_if(|last| *last as usize == slot).is_some()
        {
            changes.is_listed[slot] = false;
        }
    }

    pub fn untouch(&mut self, slots: &[u32]) {
        let Some(KeyChanges { is_listed, slots: listed, .. }) = self.changes.as_deref_mut() else { return };
        for slot in slots {
            if let Some(is_listed) = is_listed.get_mut(*slot as usize) {
                *is_listed = false;
            }
        }
        listed.retain(|slot| is_listed[*slot as usize]);
    }

    /// Takes up to `limit` changed slots. Also returns whether these are all.
    pub fn take_oldest(&mut self, limit: usize) -> (Vec<u32>, bool) {
        let Some(changes) = &mut self.changes else { return (Vec::new(), true) };
        let rest = changes.slots.split_off(limit.min(changes.slots.len()));
        let taken = std::mem::replace(&mut changes.slots, rest);
        for slot in &taken {
            changes.is_listed[*slot as usize] = false;
        }
        (taken, changes.slots.is_empty())
    }

    pub fn take_removed(&mut self) -> Vec<EntryId> {
        self.changes.as_mut().map(|changes| std::mem::take(&mut changes.removed)).unwrap_or_default()
    }
}
