//! Moves the operators of keys to the disk (ADR 46). Their clocks and wakeups stay in memory.

use super::key::{ClockedState, KeyOperator};
use super::parked::{INSTANCE_BYTES, ParkedOperator};
use super::saved::PerKeyEntry;
use super::turns::{KeyResults, KeyTurn, TurnCause};
use super::{KeyBatch, News, PerKey};
use crate::interface::OperatorContext;
use crate::observe::gauge::StateFootprint;
use crate::operators::keyed::contract::{KeyLoad, KeyedState, SavedKeys};
use crate::operators::keyed::key_cache::KeyCache;
use crate::operators::keyed::spilling::fingerprint;
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::{self, SnapshotError, SnapshotWriter};
use crate::state::spill::{BinContent, KeyFacts};
use crate::state::time::RestoredClock;

/// The budget is enforced after the turns of this many keys.
const BLOCK_KEYS: usize = if cfg!(debug_assertions) { 64 } else { 8192 };

impl PerKey {
    pub(super) fn with_cache(&mut self, work: impl FnOnce(&mut KeyCache, &mut PerKey)) {
        if let Some(mut cache) = self.cache.take() {
            work(&mut cache, self);
            self.cache = Some(cache);
        }
    }

    pub(super) fn start_spilling(&mut self, context: &OperatorContext) {
        let mut cache = KeyCache::new(fingerprint(context), BinContent::Clocks, RestoredClock::TIMELESS.clone());
        for (place, (hash, _)) in self.held.iter().enumerate().filter(|(_, (_, key))| key.is_resident()) {
            cache.touch(*hash);
            self.changed.touch(place);
        }
        self.cache = Some(Box::new(cache));
        self.watch = Default::default();
    }

    fn operator_footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.held.heap_bytes() + self.instance_bytes())
    }

    pub(super) fn spill_if_large(&mut self, into: &SnapshotWriter, context: &OperatorContext) {
        if self.cache.is_none() && context.shared.env.spill.pool().is_some() {
            let footprint = self.operator_footprint();
            if self.watch.is_large(footprint, into, context) {
                self.start_spilling(context);
            }
        }
    }

    /// Evicts operators until the budget is met, after the turns of this many keys.
    pub(super) fn limit_memory(&mut self, keys: usize, context: &OperatorContext) {
        if self.cache.is_none() {
            let mut watch = std::mem::take(&mut self.watch);
            if watch.is_exceeded(|| self.operator_footprint(), context) {
                self.start_spilling(context);
            } else {
                self.watch = watch;
            }
        }
        self.with_cache(|cache, operators| cache.with(operators, context).limit(keys));
    }

    pub(super) fn take_spilled_turns(
        &mut self,
        turns: &mut [(u64, KeyTurn)],
        batch: &KeyBatch,
        results: &mut KeyResults,
    ) {
        let context = batch.context;
        let mut active: Vec<_> = turns.iter_mut().filter(|(hash, turn)| !self.stays_cold(*hash, turn, batch)).collect();
        for block in active.chunks_mut(BLOCK_KEYS) {
            let is_cold = |hash: &u64| self.held.get(hash).is_some_and(|key| key.cold.is_some());
            let cold = block.iter().map(|(hash, _)| *hash).filter(is_cold).collect();
            self.with_cache(|cache, operators| {
                let loaded = cache.with(operators, context).load_hashes(cold);
                debug_assert!(loaded.iter().all(|hash| operators.held[hash].is_resident()));
            });
            for (hash, turn) in block.iter_mut().map(|of| &mut **of) {
                let had_state = self.held.get(hash).is_some_and(KeyOperator::is_resident);
                self.take_turn(*hash, turn, batch, results);
                let key = self.held.get_mut(hash).filter(|key| key.is_resident());
                if let Some(cache) = &mut self.cache
                    && (had_state || key.is_some())
                {
                    cache.touch(*hash);
                }
                if let Some(KeyOperator { operator: Some(operator), state_bytes, .. }) = key {
                    *state_bytes = u32::try_from(operator.footprint().resident).unwrap_or(u32::MAX);
                }
            }
            self.limit_memory(block.len(), context);
        }
    }

    /// Returns whether a key is on disk and only has to wait, and schedules its wakeup.
    fn stays_cold(&mut self, hash: u64, turn: &KeyTurn, batch: &KeyBatch) -> bool {
        let Some(key) = self.held.get_mut(&hash) else { return false };
        let Some(KeyFacts { is_listed, .. }) = key.cold else { return false };
        let has_input =
            !turn.ticks.is_empty() || !turn.commands.is_empty() || turn.rows.iter().any(|rows| !rows.is_empty());
        let must_be_told = batch.news == News::History || batch.news == News::Restored && is_listed;
        let is_last = batch.chunk.end || turn.cause == TurnCause::Evicted;
        if has_input
            || must_be_told
            || is_last
            || key.state.time.own.clock.pending().is_some()
            || self.time.next_watermark(key).is_some()
        {
            return false;
        }
        if let Some(wakeup) = self.time.wakeup(key) {
            key.wake_at(wakeup, hash, &mut self.wakeups);
        }
        true
    }
}

impl KeyedState for PerKey {
    fn key_hashes(&self) -> Vec<u64> {
        self.held.iter().filter(|(_, key)| key.is_resident()).map(|(hash, _)| *hash).collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        match self.held.get(&hash) {
            Some(KeyOperator { operator: Some(_), state_bytes, .. }) => INSTANCE_BYTES + *state_bytes as usize,
            Some(key) => key.parked.heap_bytes(),
            None => 0,
        }
    }

    fn save_common(&self, _: &mut SnapshotWriter, _: &OperatorContext) {}

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, context: &OperatorContext) {
        let mut state = SnapshotWriter::default();
        for hash in keys.hashes() {
            if let Some(parts) = self.held.get_mut(&hash).and_then(|key| key.parts(&mut state, context)) {
                into.push(hash, KeyFacts::NONE, &PerKeyEntry::<&ClockedState>::Operator(hash, parts));
            }
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        for hash in keys.hashes() {
            if let Some(key) = self.held.get_mut(&hash) {
                key.cold = key.facts();
                key.operator = None;
                key.parked = None;
                key.preview = None;
                key.is_queued = false;
            }
        }
        self.instances.retain(|hash| !keys.contains(*hash));
    }

    fn add_keys(&mut self, entries: Vec<u8>, _: KeyLoad, _: &OperatorContext) -> Result<(), SnapshotError> {
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let PerKeyEntry::<ClockedState>::Operator(hash, parts) = snapshot::take(&mut rest)? else {
                return Err(SnapshotError::Damaged);
            };
            let key = self.held.get_mut(&hash).ok_or(SnapshotError::Damaged)?;
            key.parked = key.cold.take().map(|facts| Box::new(ParkedOperator { parts, facts }));
        }
        Ok(())
    }
}
