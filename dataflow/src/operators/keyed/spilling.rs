//! Runs a keyed operator with deadlines within the memory budget (ADR 46).
//!
//! ```text
//!   keys of the rows, a few due keys ── loaded into ──► the operator ──────────► results
//!   many due keys ── a batch at a time ──► a temporary operator ── emitted runs ──┘
//! ```
//! Keys are independent, so a temporary operator is like another peer.

use super::cold_keys::{damaged, fail};
use super::contract::{KeyLoad, KeyedState, common_state};
use super::key_cache::{KeyCache, MemoryWatch};
use crate::batch::{Chunk, Rows};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::alarm::chunk_commands;
use crate::operators::build::build_keyed;
use crate::order::slice::Cut;
use crate::run::route;
use crate::state::snapshot::{STATE_VERSION, SnapshotError, SnapshotReader, SnapshotWriter, hash_values};
use crate::state::spill::{BinSet, KeyStore, ReadError, SpilledPart, StoredKey, for_each_entry};
use crate::state::time::{FOREVER, NEVER, RestoredClock};
use rarog_columns::key_hash::hash_bytes;
use std::fmt::Write;
use std::sync::Arc;

/// Due keys are processed in batches of at most this number and serialized size. Only the last joins the resident keys.
const BATCH_KEYS: usize = 16_384;
const BATCH_BYTES: usize = 4 << 20;
/// The first batch takes at most this share of the budget, and each further one may be twice as large.
const FIRST_BATCH_SHARE: u64 = 32;
/// State takes about this many times as much memory as its snapshot.
const RESTORED_RATIO: u64 = 4;

type BoxedState = Box<dyn KeyedState + Send>;

pub struct Spilling {
    operator: BoxedState,
    watch: MemoryWatch,
    /// The operator's time, until the cache has it.
    clock: RestoredClock,
    spilled: Option<Box<SpilledKeys>>,
}

struct SpilledKeys {
    cache: KeyCache,
    /// The key of each input port.
    keys: Vec<KeyEvaluator>,
    /// The highest watermark from `FOREVER` on at which all keys have been visited.
    finished: i128,
    /// The batch that has paused.
    turn: Option<BatchTurn>,
}

struct BatchTurn {
    /// The rows, until the operator gets them.
    ports: Vec<Option<Rows>>,
    rows: usize,
    /// What is left to visit, the next one last.
    visits: Vec<KeyVisit>,
    /// The number of keys to visit at once.
    batch: usize,
    /// Set until the other keys have been evicted, if they may be.
    eviction: Option<MassExpiry>,
}

/// If more keys are due than are resident, the resident ones are evicted. Their results then also come in batches.
struct MassExpiry {
    /// The keys of the rows.
    kept: Vec<u64>,
    /// The number of due keys that are yet to be visited before that.
    keys_left: usize,
}

/// Keys that need a batch although it has no rows for them. A scan has its position.
#[derive(Clone, Copy)]
enum KeyVisit {
    Listed(u128),
    All(u128),
    Due,
}

/// Describes what the entries and deadlines of an operator depend on. If this text changes, spilled keys are rewritten.
pub fn dependencies(context: &OperatorContext) -> String {
    let mut text = format!("{:?}", context.node().op);
    for port in 0..context.node().inputs.len() {
        _ = write!(text, " {:?}", context.input_layout(port).columns);
    }
    text
}

pub fn fingerprint(context: &OperatorContext) -> u64 {
    hash_bytes(format!("{STATE_VERSION} {}", dependencies(context)).as_bytes())
}

fn unreadable(error: ReadError) -> SnapshotError {
    SnapshotError::Unreadable(error.to_string())
}

fn clock_after(progress: &Progress) -> RestoredClock {
    RestoredClock { watermark: progress.last(), records: progress.for_records().last(), gaps: progress.gaps.clone() }
}

/// Passes the entries that a part has in the reader's bins to `take`, those of some keys at a time.
pub(crate) fn read_part(
    part: &SpilledPart,
    reader: &SnapshotReader<'_>,
    context: &OperatorContext,
    mut take: impl FnMut(Vec<u8>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let spill = &context.shared.env.spill;
    let mut store = KeyStore::default();
    let (index, peers) = reader.peer();
    store.restore(&part.runs, BinSet::of_peer(index, peers), spill);
    let mut from = Some(0);
    while let Some(first) = from {
        let mut entries = Vec::new();
        let read = for_each_entry(store.runs(), first, spill, |entry| {
            let has_room = entries.len() < BATCH_BYTES;
            if let Some(value) = entry.value
                && has_room
            {
                entries.extend_from_slice(StoredKey::read(value)?.entries);
            }
            Ok(has_room)
        });
        from = read.map_err(unreadable)?;
        take(reader.converted(entries.into())?.into_owned())?;
    }
    Ok(())
}

impl Spilling {
    pub fn new(operator: BoxedState) -> Spilling {
        Spilling { operator, watch: MemoryWatch::default(), clock: RestoredClock::TIMELESS.clone(), spilled: None }
    }

    /// From now on, snapshots refer to runs.
    fn start_spilling(&mut self, clock: RestoredClock, context: &OperatorContext) -> Result<(), SnapshotError> {
        // A restore that is not incremental ends the operator's own tracking of changes.
        self.operator.add_keys(Vec::new(), KeyLoad { clock: &clock, is_first: false }, context)?;
        let mut cache = KeyCache::new(fingerprint(context), clock);
        for hash in self.operator.key_hashes() {
            cache.touch(hash);
        }
        let key = |port| KeyEvaluator::of_port(&route::key(context.plan(), context.node, port), port, context);
        let keys = (0..context.node().inputs.len()).map(key).collect();
        self.spilled = Some(Box::new(SpilledKeys { cache, keys, finished: NEVER.into(), turn: None }));
        self.watch = MemoryWatch::default();
        Ok(())
    }

    fn start_or_fail(&mut self, context: &OperatorContext) {
        if let Err(error) = self.start_spilling(self.clock.clone(), context) {
            fail(&damaged(error), context);
        }
    }
}

impl SpilledKeys {
    /// Loads the keys of a new batch.
    fn begin(
        &mut self,
        operator: &mut dyn KeyedState,
        chunk: &Chunk,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> BatchTurn {
        let mut hashes = Vec::new();
        for (rows, keys) in ports.iter().zip(&mut self.keys) {
            let Some(rows) = rows else { continue };
            let keys = keys.of(rows);
            self.cache.note_large_rows(rows, &keys);
            hashes.extend(keys.hashes);
        }
        let rows = hashes.len();
        let commanded = chunk_commands(chunk, context).into_iter().map(|command| hash_values(&command.key));
        hashes.extend(commanded.filter(|hash| context.owns_key(*hash)));
        let hashes = self.cache.with(operator, context).load_hashes(hashes);
        for hash in &hashes {
            self.cache.touch(*hash);
        }
        let mut visits = Vec::new();
        let is_final = progress.last() == FOREVER;
        if !is_final {
            visits.push(KeyVisit::Due);
        }
        if is_final && progress.reached() > self.finished || operator.advances_deadlines(progress) {
            self.finished = self.finished.max(if is_final { progress.reached() } else { NEVER.into() });
            self.cache.touch_all();
            visits.push(KeyVisit::All(0));
        } else if self.cache.is_restored && context.shared.env.alarms.is_some() {
            visits.push(KeyVisit::Listed(0));
        }
        let pool = context.shared.env.spill.pool();
        let budget = pool.map_or(u64::MAX, |pool| pool.budget());
        let may_evict = pool.is_some() && matches!(visits[..], [KeyVisit::Due]) && context.tracer().is_none();
        let eviction = may_evict.then(|| MassExpiry { kept: hashes, keys_left: self.cache.resident_keys() });
        BatchTurn { ports, rows, visits, batch: self.batch_keys(budget / FIRST_BATCH_SHARE), eviction }
    }

    /// Called when a full batch of keys has been visited.
    fn prepare_next_batch(
        &mut self,
        turn: &mut BatchTurn,
        operator: &mut dyn KeyedState,
        context: &OperatorContext,
    ) -> Result<(), ReadError> {
        let visited = turn.batch;
        turn.batch = (2 * visited).min(self.batch_keys(u64::MAX));
        let Some(mut eviction) = turn.eviction.take() else { return Ok(()) };
        if eviction.keys_left > visited || context.shared.env.spill.is_blocked() {
            eviction.keys_left = eviction.keys_left.saturating_sub(visited);
            turn.eviction = Some(eviction);
            return Ok(());
        }
        self.cache.with(operator, context).evict_all_but(&eviction.kept.into_iter().collect())
    }

    /// Returns how many keys a batch of this size has.
    fn batch_keys(&self, bytes: u64) -> usize {
        (bytes.min(BATCH_BYTES as u64) as usize / self.cache.mean_bytes().max(1)).clamp(2, BATCH_KEYS)
    }

    /// Prepares or processes the next keys of a visit. Returns what is left of it.
    fn visit(
        &mut self,
        visit: KeyVisit,
        count: usize,
        operator: &mut dyn KeyedState,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        context: &OperatorContext,
    ) -> Result<Option<KeyVisit>, ReadError> {
        let (hashes, rest) = match visit {
            KeyVisit::Listed(from) => {
                let (hashes, next) = self.cache.listed(from, count, context)?;
                (hashes, next.map(KeyVisit::Listed))
            }
            KeyVisit::All(from) => {
                let (hashes, next) = self.cache.stored(from, count, context)?;
                (hashes, next.map(KeyVisit::All))
            }
            KeyVisit::Due => {
                let hashes = self.cache.pop_due(progress.for_records().last(), count, context)?;
                let is_full = hashes.len() == count;
                (hashes, is_full.then_some(KeyVisit::Due))
            }
        };
        let cold: Vec<u64> = hashes.iter().copied().filter(|hash| !self.cache.is_resident(*hash)).collect();
        // A trace refers to the runs of one operator.
        let mut temporary = None;
        if rest.is_some() && !cold.is_empty() && context.tracer().is_none() {
            let mut other = build_keyed(context).map_err(ReadError::Damaged)?;
            let common = common_state(operator, context);
            let from = SnapshotReader::new(&common, 0, 1).with_clock(&self.cache.clock).reloading();
            other.restore(&from, context).map_err(damaged)?;
            temporary = Some(other);
        }
        let cold = match &mut temporary {
            Some(other) => self.cache.with(&mut **other, context).load_hashes(cold),
            None => self.cache.with(operator, context).load_hashes(cold),
        };
        for hash in hashes {
            match visit {
                KeyVisit::Due => self.cache.touch_due(hash),
                KeyVisit::All(_) | KeyVisit::Listed(_) => _ = self.cache.touch(hash),
            }
        }
        if let Some(mut other) = temporary {
            context.cold_keys.set(0);
            run_to_end(&mut *other, chunk, progress, context);
            let before = std::mem::replace(&mut self.cache.clock, clock_after(progress));
            self.cache.with(&mut *other, context).store(&cold, progress.for_records().last().saturating_add(1))?;
            self.cache.clock = before;
        }
        Ok(rest)
    }
}

/// Applies a batch without rows to a temporary operator, and emits all its results.
fn run_to_end(operator: &mut dyn KeyedState, chunk: &Arc<Chunk>, progress: &Progress, context: &OperatorContext) {
    // The commands are for the resident keys.
    let header = match chunk.commands {
        Some(_) => Arc::new(Chunk { commands: None, ..Chunk::clone(chunk) }),
        None => chunk.clone(),
    };
    let partials = context.partials.take();
    loop {
        context.emit(operator.apply(&header, progress, vec![None; context.node().inputs.len()], context));
        if !context.take_pause() {
            break;
        }
    }
    context.partials.set(partials);
    if progress.reached() == i128::MAX {
        operator.end(context);
    }
}

impl Operator for Spilling {
    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let operator = &mut *self.operator;
        let Some(spilled) = &mut self.spilled else {
            self.watch.note_input(&ports, context);
            let results = operator.apply(chunk, progress, ports, context);
            if context.shared.env.spill.pool().is_some() && !context.is_paused() {
                self.clock = clock_after(progress);
                if !progress.end && self.watch.is_exceeded(|| operator.footprint(), context) {
                    self.start_or_fail(context);
                    if let Some(spilled) = &mut self.spilled {
                        spilled.cache.with(&mut *self.operator, context).limit(0);
                    }
                }
            }
            return results;
        };
        let mut turn = spilled.turn.take().unwrap_or_else(|| spilled.begin(operator, chunk, progress, ports, context));
        while let Some(visit) = turn.visits.pop() {
            match spilled.visit(visit, turn.batch, operator, chunk, progress, context) {
                Ok(None) => {}
                Ok(Some(rest)) => {
                    turn.visits.push(rest);
                    if let Err(error) = spilled.prepare_next_batch(&mut turn, operator, context) {
                        fail(&error, context);
                        return None;
                    }
                    // Other pipelines on this thread get their turns.
                    if context.can_pause() {
                        context.pause(Cut::START);
                        spilled.turn = Some(turn);
                        return None;
                    }
                }
                Err(error) => {
                    fail(&error, context);
                    return None;
                }
            }
        }
        context.cold_keys.set(spilled.cache.cold_keys());
        let ports = std::mem::replace(&mut turn.ports, vec![None; context.node().inputs.len()]);
        let results = operator.apply(chunk, progress, ports, context);
        if context.is_paused() {
            spilled.turn = Some(turn);
            return results;
        }
        spilled.cache.clock = clock_after(progress);
        // Resident keys are counted when the input has ended.
        if progress.reached() < i128::MAX {
            spilled.cache.with(operator, context).limit(turn.rows);
        }
        results
    }

    fn has_state(&self) -> bool {
        self.operator.has_state()
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        if self.spilled.is_none()
            && context.shared.env.spill.pool().is_some()
            && self.watch.is_large(self.operator.footprint(), into, context)
        {
            self.start_or_fail(context);
        }
        let Some(spilled) = &mut self.spilled else { return self.operator.snapshot(into, context) };
        self.operator.save_common(into, context);
        spilled.cache.with(&mut *self.operator, context).snapshot(into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let spill = &context.shared.env.spill;
        let (index, peers) = from.peer();
        let own = BinSet::of_peer(index, peers);
        let parts: Vec<&SpilledPart> =
            from.spilled().parts.iter().filter(|part| (part.bins & own).count() > 0).collect();
        let is_large =
            spill.pool().is_some_and(|pool| from.entry_bytes() as u64 * RESTORED_RATIO > pool.budget() / peers as u64);
        if parts.is_empty() && (!is_large || from.is_incremental()) {
            self.clock = from.clock.clone();
            return self.operator.restore(from, context);
        }
        let restore = |operator: &mut dyn KeyedState, entries: Vec<u8>| {
            operator.restore(&SnapshotReader::new(&from.with_entries(entries), 0, 1).with_clock(from.clock), context)
        };
        restore(&mut *self.operator, Vec::new())?;
        self.start_spilling(from.clock.clone(), context)?;
        let Some(SpilledKeys { cache, .. }) = self.spilled.as_deref_mut() else { return Ok(()) };
        let (same, edited): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| cache.can_adopt(part, from));
        for part in same {
            cache.adopt(part, own, context);
        }
        cache.is_restored = true;
        let mut convert = |entries: Vec<u8>| {
            // Without a disk, the keys would only move to segments in memory.
            let mut temporary = None;
            if is_large || spill.pool().is_some() && !edited.is_empty() {
                temporary = Some(build_keyed(context).map_err(SnapshotError::Incompatible)?);
            }
            let Some(mut other) = temporary else { return restore(&mut *self.operator, entries) };
            restore(&mut *other, entries)?;
            let mut hashes = other.key_hashes();
            hashes.sort_unstable();
            hashes.dedup();
            for hash in &hashes {
                cache.touch(*hash);
            }
            cache.with(&mut *other, context).store(&hashes, NEVER).map_err(unreadable)?;
            if spill.is_blocked() && !spill.retry_writes() {
                return Err(SnapshotError::Unreadable(spill.write_error()));
            }
            Ok(())
        };
        for part in &edited {
            read_part(part, from, context, &mut convert)?;
        }
        from.each_bin(&mut convert)?;
        for hash in self.operator.key_hashes() {
            cache.touch(hash);
        }
        Ok(())
    }

    fn takes_changes(&self) -> bool {
        self.spilled.is_none() && self.operator.takes_changes()
    }

    fn footprint(&mut self) -> StateFootprint {
        let mut footprint = self.operator.footprint();
        if let Some(spilled) = &self.spilled {
            let own = spilled.cache.footprint();
            footprint = StateFootprint { resident: footprint.resident + own.resident, spilled: own.spilled };
        }
        footprint
    }

    fn open(&self) -> u64 {
        let cold = self.spilled.as_ref().filter(|spilled| spilled.finished < i128::MAX);
        self.operator.open() + cold.map_or(0, |spilled| spilled.cache.cold_open())
    }

    fn end(&self, context: &OperatorContext) {
        self.operator.end(context);
    }

    fn step_back(&mut self, from: i64, to: i64) {
        debug_assert!(self.spilled.is_none(), "replicas have all their state in memory");
        self.operator.step_back(from, to);
    }
}
