//! Serializes the keys of a [`SlidingWindow`].

use super::{BlockPrefix, PaneSlots, SlidingWindow, free};
use crate::interface::OperatorContext;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::operators::window::continuity::SavedContinuity;
use crate::operators::window::panes::{Pane, SavedPanes};
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use serde::{Deserialize, Serialize};

/// The serialized accumulators of a group.
type SavedAccumulators<'s> = Vec<SavedAccumulator<'s>>;

/// The panes of a key, and its prefix.
type SavedKeyPanes<'s> = (SavedPanes<SavedAccumulators<'s>>, Option<(i128, i128, SavedAccumulators<'s>)>);

/// An entry of a window that has a [`Continuity`]. Other windows store bare [`SavedKeyPanes`].
#[derive(Serialize, Deserialize)]
enum ContinuedEntry<'s> {
    Panes(SavedKeyPanes<'s>),
    Continuity(SavedContinuity<'s>),
}

impl SlidingWindow {
    /// Suffixes are not saved. Their panes are unchanged, so they are rebuilt identically.
    fn saved_key(&self, slot: usize) -> SavedKeyPanes<'_> {
        let key = self.panes.saved(slot, |part| self.parts.groups().saved(part.slot()));
        let prefix = self.prefixes.get(slot).and_then(Option::as_ref);
        (key, prefix.map(|it| (it.block, it.until, self.merged.groups().saved(it.slot))))
    }

    pub(super) fn save(&mut self, into: &mut SnapshotWriter) {
        let mut continuity = self.continuity.take();
        let continued = continuity.as_mut().map(|continuity| continuity.take_changed(into));
        for slot in self.panes.keys.take_changed(into, None) {
            match continued {
                Some(_) => into.entry(self.panes.keys.id(slot), &ContinuedEntry::Panes(self.saved_key(slot))),
                None => into.entry(self.panes.keys.id(slot), &self.saved_key(slot)),
            }
        }
        for (id, entry) in continued.into_iter().flatten() {
            into.entry(id, &ContinuedEntry::Continuity(entry));
        }
        self.continuity = continuity;
    }

    pub(super) fn restore_state(&mut self, from: &SnapshotReader<'_>) -> Result<(), SnapshotError> {
        from.common::<()>()?;
        match self.continuity.take() {
            None => from.each(|saved| self.restore_key(saved, from))?,
            Some(mut continuity) => {
                from.each(|entry| match entry {
                    ContinuedEntry::Panes(saved) => self.restore_key(saved, from),
                    ContinuedEntry::Continuity(saved) => continuity.restore(saved, from),
                })?;
                continuity.resume_from(from.resume_point());
                self.continuity = Some(continuity);
            }
        }
        self.panes.keys.resume_from(from.resume_point());
        Ok(())
    }

    fn restore_key(
        &mut self,
        (key, prefix): SavedKeyPanes<'_>,
        from: &SnapshotReader<'_>,
    ) -> Result<(), SnapshotError> {
        let (key, panes, fired) = key;
        let mut parts = Vec::with_capacity(panes.len());
        for Pane { start, key, earliest, earliest_arrival, began, is_overtaken, state } in panes {
            let slot = self.parts.allocate();
            self.parts.groups_mut().restore(slot, state, from)?;
            parts.push(Pane {
                start,
                key,
                earliest,
                earliest_arrival,
                began,
                is_overtaken,
                state: PaneSlots::new(slot),
            });
        }
        let slot = self.panes.restore((key, parts, fired), from.clock.watermark.into());
        // After an edit that adds `collect`, for example, the prefix would no longer be kept up to date.
        if !self.prepares {
            return Ok(());
        }
        let Some((block, until, states)) = prefix else { return Ok(()) };
        let merged = self.merged.allocate();
        self.merged.groups_mut().restore(merged, states, from)?;
        self.prefixes.resize_with(self.prefixes.len().max(slot + 1), || None);
        self.prefixes[slot] = Some(BlockPrefix { block, until, slot: merged });
        Ok(())
    }
}

impl KeyedState for SlidingWindow {
    fn key_hashes(&self) -> Vec<u64> {
        self.panes.keys.hashes().chain(self.continuity.iter().flat_map(|continuity| continuity.hashes())).collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        let panes = self.panes.key_bytes(hash, |slot| {
            let groups =
                self.panes.content(slot).panes.iter().map(|pane| self.parts.groups().bytes_of(pane.state.slot()));
            let copies = if self.prepares { 2 } else { 1 };
            groups.sum::<usize>() * copies + self.sets.get(slot).map_or(0, HeapSize::heap_bytes)
        });
        panes + self.continuity.as_ref().map_or(0, |continuity| continuity.key_bytes(hash))
    }

    fn save_common(&self, _: &mut SnapshotWriter, _: &OperatorContext) {}

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for slot in self.panes.keys.slots_in(keys) {
            let hash = self.panes.keys.entry(slot).hash;
            let facts = self.panes.facts(slot, into.watermark);
            match self.continuity {
                Some(_) => into.push(hash, facts, &ContinuedEntry::Panes(self.saved_key(slot))),
                None => into.push(hash, facts, &self.saved_key(slot)),
            }
        }
        for (hash, facts, entry) in self.continuity.iter().flat_map(|continuity| continuity.saved_keys(keys)) {
            into.push(hash, facts, &ContinuedEntry::Continuity(entry));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        let SlidingWindow { panes, parts, merged, prefixes, sets, .. } = self;
        for slot in panes.keys.slots_in(keys) {
            if let Some(prefix) = prefixes.get_mut(slot).and_then(Option::take) {
                merged.release(prefix.slot);
            }
            if let Some(sets) = sets.get_mut(slot) {
                *sets = None;
            }
        }
        panes.remove_keys(keys, |_, part| free(part, None, parts, merged));
        if let Some(continuity) = &mut self.continuity {
            continuity.remove_keys(keys);
        }
    }
}
