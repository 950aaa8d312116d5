//! Moves keys to the disk, each with its clock and its operator (ADR 46).
//!
//! The deadline of a key on disk is a wall-clock time. It is never after the listening that makes the key due.

use super::key::{ClockedState, KeyDeadlines, KeyOperator};
use super::parked::ParkedOperator;
use super::saved::PerKeyEntry;
use super::turns::{KeyResults, KeyTurn, KeyTurns, TurnCause};
use super::{KeyBatch, News, OperatorTime, PerKey};
use crate::clock::keys::Wakeup;
use crate::interface::OperatorContext;
use crate::observe::gauge::StateFootprint;
use crate::operators::keyed::cold_keys::fail;
use crate::operators::keyed::contract::{KeyLoad, KeyedState, SavedKeys};
use crate::operators::keyed::key_cache::{KeyCache, KeyScan};
use crate::operators::keyed::spilling::fingerprint;
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::{self, SnapshotError, SnapshotWriter};
use crate::state::spill::{KeyFacts, ReadError};
use crate::state::time::{FOREVER, NEVER, RestoredClock};
use std::cmp::Reverse;

/// The budget is enforced after this many keys.
pub const BLOCK_KEYS: usize = if cfg!(debug_assertions) { 64 } else { 8192 };

/// The keys on disk that need a turn although they may have no input.
#[derive(Default)]
pub struct ColdVisits {
    /// Those whose deadlines have been removed, sorted.
    due: Vec<u64>,
    /// These and others, sorted.
    all: Vec<u64>,
}

/// Returns all keys of a scan.
fn scan(next: impl Fn(u128) -> Result<KeyScan, ReadError>) -> Result<Vec<u64>, ReadError> {
    let mut all = Vec::new();
    let mut from = Some(0);
    while let Some(first) = from {
        let (hashes, rest) = next(first)?;
        all.extend(hashes);
        from = rest;
    }
    Ok(all)
}

fn sorted(mut hashes: Vec<u64>) -> Vec<u64> {
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

impl OperatorTime {
    /// Returns the deadline of a key on disk. Other sources, producers and outages only make it wait longer.
    fn earliest_wakeup(&self, key: &KeyOperator) -> i64 {
        let clock = &key.state.time.own.clock;
        let KeyDeadlines { due, silence } = key.deadlines;
        let mut position = clock.pending().unwrap_or(FOREVER);
        if due != FOREVER {
            let time = due.saturating_add(self.clocks.delay);
            position = position.min(if time <= clock.time { NEVER } else { clock.reaches(time, self.clocks.idle()) });
        }
        if let (Some(length), true) = (self.silent, silence != FOREVER) {
            position = position.min(clock.silent_until(silence, length));
        }
        if position == FOREVER || !clock.is_heard() {
            return FOREVER;
        }
        self.clocks.listening.earliest_wall(clock.source, position)
    }
}

impl PerKey {
    pub(super) fn with_cache(&mut self, work: impl FnOnce(&mut KeyCache, &mut PerKey)) {
        if let Some(mut cache) = self.cache.take() {
            work(&mut cache, self);
            self.cache = Some(cache);
        }
    }

    pub(super) fn start_spilling(&mut self, context: &OperatorContext) {
        let mut cache = KeyCache::new(fingerprint(context), RestoredClock::TIMELESS.clone());
        for hash in self.held.keys() {
            cache.touch(*hash);
        }
        self.cache = Some(Box::new(cache));
        self.changed = Default::default();
        self.watch = Default::default();
    }

    /// Marks the key at a place as changed.
    #[inline]
    pub(super) fn touch(&mut self, place: usize, hash: u64) {
        match &mut self.cache {
            Some(cache) => _ = cache.touch(hash),
            None => self.changed.touch(place),
        }
    }

    fn key_footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.held.heap_bytes() + self.bytes_of_instances())
    }

    pub(super) fn spill_if_large(&mut self, into: &SnapshotWriter, context: &OperatorContext) {
        if self.cache.is_none() && context.shared.env.spill.pool().is_some() {
            let footprint = self.key_footprint();
            if self.watch.is_large(footprint, into, context) {
                self.start_spilling(context);
            }
        }
    }

    /// Evicts keys until the budget is met, after the turns of this many.
    pub(super) fn limit_memory(&mut self, keys: usize, context: &OperatorContext) {
        if self.cache.is_none() {
            let mut watch = std::mem::take(&mut self.watch);
            if watch.is_exceeded(|| self.key_footprint(), context) {
                self.start_spilling(context);
            } else {
                self.watch = watch;
            }
        }
        self.with_cache(|cache, operators| cache.with(operators, context).limit(keys));
    }

    fn load(&mut self, hashes: Vec<u64>, context: &OperatorContext) {
        self.with_cache(|cache, operators| _ = cache.with(operators, context).load_hashes(hashes));
    }

    /// Visits all keys, including those on disk. `visit` returns whether it has changed one.
    pub(super) fn visit_keys(
        &mut self,
        context: &OperatorContext,
        mut visit: impl FnMut(u64, &mut KeyOperator, &OperatorTime) -> bool,
    ) {
        let stored = self.cache.as_ref().map(|cache| scan(|from| cache.stored(from, BLOCK_KEYS, context)));
        let mut hashes = match stored.transpose() {
            Ok(stored) => stored.unwrap_or_default(),
            Err(error) => return fail(&error, context),
        };
        hashes.extend(self.held.keys());
        for block in sorted(hashes).chunks(BLOCK_KEYS) {
            self.load(block.to_vec(), context);
            for &hash in block {
                if let Some((place, _, key)) = self.held.get_full_mut(&hash)
                    && visit(hash, key, &self.time)
                {
                    self.touch(place, hash);
                }
            }
            self.with_cache(|cache, operators| cache.with(operators, context).limit(block.len()));
        }
    }

    /// `has_changed` says whether the state of a source has.
    pub(super) fn cold_visits(&mut self, batch: &KeyBatch, has_changed: bool) -> Result<ColdVisits, ReadError> {
        let KeyBatch { chunk, context, news, .. } = *batch;
        let Some(cache) = &mut self.cache else { return Ok(ColdVisits::default()) };
        let own = &self.time.clocks.lanes[0];
        let heard = own.sources.iter().map(|source| self.time.clocks.listening.heard(*source)).max().unwrap_or(NEVER);
        let mut due = Vec::new();
        let mut has_more = own.clocks_run() || has_changed || news != News::None;
        while has_more {
            let hashes = cache.pop_due(heard, BLOCK_KEYS, context)?;
            has_more = hashes.len() == BLOCK_KEYS;
            due.extend(hashes);
        }
        let mut all = match news {
            _ if chunk.end || news == News::History => scan(|from| cache.stored(from, BLOCK_KEYS, context))?,
            News::Restored => scan(|from| cache.listed(from, BLOCK_KEYS, context))?,
            News::None | News::History => Vec::new(),
        };
        all.extend(&due);
        Ok(ColdVisits { due: sorted(due), all: sorted(all) })
    }

    pub(super) fn take_spilled_turns(
        &mut self,
        turns: &mut KeyTurns,
        ColdVisits { due, mut all }: ColdVisits,
        batch: &KeyBatch,
        results: &mut KeyResults,
    ) {
        let cause = if batch.news == News::None { TurnCause::Woken } else { TurnCause::Told };
        all.retain(|hash| turns.get_mut(*hash).map(|turn| turn.wake(cause)).is_none());
        for block in turns.all().chunks_mut(BLOCK_KEYS) {
            self.take_block(block, &due, batch, results);
        }
        for hashes in all.chunks(BLOCK_KEYS) {
            turns.clear();
            for hash in hashes {
                turns.entry(*hash, batch.inputs).wake(cause);
            }
            self.take_block(turns.all(), &due, batch, results);
        }
    }

    fn take_block(&mut self, block: &mut [(u64, KeyTurn)], due: &[u64], batch: &KeyBatch, results: &mut KeyResults) {
        self.load(block.iter().map(|(hash, _)| *hash).collect(), batch.context);
        for (hash, turn) in &mut *block {
            if let (Some(cache), Ok(_)) = (&mut self.cache, due.binary_search(hash)) {
                cache.touch_due(*hash);
            }
            let has_input =
                !turn.ticks.is_empty() || !turn.commands.is_empty() || turn.rows.iter().any(|rows| !rows.is_empty());
            if has_input || turn.cause == TurnCause::Evicted || self.held.get(hash).is_some_and(KeyOperator::is_waiting)
            {
                self.take_turn(*hash, turn, batch, results);
            }
            if let Some(KeyOperator { operator: Some(operator), state_bytes, .. }) = self.held.get_mut(hash) {
                *state_bytes = u32::try_from(operator.footprint().resident).unwrap_or(u32::MAX);
            }
        }
        self.limit_memory(block.len(), batch.context);
    }
}

impl KeyedState for PerKey {
    fn key_hashes(&self) -> Vec<u64> {
        self.held.keys().copied().collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        let Some(key) = self.held.get(&hash) else { return 0 };
        let instance = if key.operator.is_some() { self.instance_bytes + key.state_bytes as usize } else { 0 };
        size_of::<(u64, u64, KeyOperator)>() + key.heap_bytes() + instance
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_time(into, context);
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, context: &OperatorContext) {
        let mut writer = SnapshotWriter::default();
        for hash in keys.hashes() {
            let Some(key) = self.held.get_mut(&hash) else { continue };
            let own = key.facts();
            let is_listed = own.is_some_and(|own| own.is_listed);
            let facts = KeyFacts { due: self.time.earliest_wakeup(key), open: key.open(), is_listed };
            let operator = own.zip(key.parts(&mut writer, context));
            let entry = PerKeyEntry::Stored(hash, &key.state, key.deadlines, operator);
            into.push(hash, facts, &entry.named(self.awaited.as_ref(), hash));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        for hash in keys.hashes() {
            if let (Some(key), Some(awaited)) = (self.held.swap_remove(&hash), &mut self.awaited) {
                let open = key.open_until();
                awaited.cold.insert(hash, (key.state.time, open));
            }
        }
        self.instances.retain(|hash| !keys.contains(*hash));
        let held = &mut self.held;
        held.shrink_to(4 * held.len());
        for (source, wakeups) in (0..).zip(&mut self.wakeups).filter(|(_, wakeups)| wakeups.len() > 2 * held.len()) {
            let is_awaited = |position, key: &KeyOperator| key.wakeup == Some(Wakeup { source, position });
            wakeups.retain(|Reverse((position, hash))| held.get(hash).is_some_and(|key| is_awaited(*position, key)));
        }
    }

    fn add_keys(&mut self, entries: Vec<u8>, _: KeyLoad, _: &OperatorContext) -> Result<(), SnapshotError> {
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let entry = snapshot::take::<PerKeyEntry<ClockedState>>(&mut rest)?.unnamed(self.awaited.as_mut());
            let PerKeyEntry::Stored(hash, state, deadlines, operator) = entry else {
                return Err(SnapshotError::Damaged);
            };
            let parked = operator.map(|(facts, parts)| Box::new(ParkedOperator { parts, facts }));
            self.held.insert(hash, KeyOperator { parked, deadlines, ..KeyOperator::new(state) });
            if let Some(awaited) = &mut self.awaited {
                awaited.cold.remove(&hash);
            }
        }
        Ok(())
    }
}
