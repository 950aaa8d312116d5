//! `.watermark(per:)`: runs one operator instance per key, and tells each the time of its key.
//!
//! ```text
//! rows ──────► by key ──► KeyOperator (device 1) ──┐
//! records ──► KeyTimes ─► KeyOperator (device 2) ──┼──► in order
//!                └ wakeups: silent keys with pending results
//! ```
//! While a key is silent, its watermark advances only to the times at which something fires, so later records are late
//! only for what has fired.
//!
//! Invariant: results depend on the records and their order, never on chunk boundaries or the number of peers. Each
//! peer tracks the clocks of all keys, but runs only the operators of its own.

mod parked;
pub(crate) mod saved;
mod spilled;
mod steps;
mod turns;

use crate::batch::{Chunk, ChunkSender, Rows};
use crate::clock::Progress;
use crate::clock::history::KeyStart;
use crate::clock::keys::{ClockJump, KeyEvent, KeyTimes, KeyUpdate, UpdateCause, Wakeup};
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::alarm::chunk_commands;
use crate::operators::build::build_operator;
use crate::operators::keyed::key_cache::{KeyCache, MemoryWatch};
use crate::state::changed_keys::ChangedKeys;
use crate::state::gaps::{Gaps, RecordedGaps};
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use crate::state::time::NEVER;
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use parked::ParkedOperator;
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{Expr, KeyClockOperator, Op};
use rarog_plan::value::text::to_text;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use steps::{KeyChunk, KeySteps, StepBuffers};
use turns::{KeyResults, KeyTurn, KeyTurns};

/// The maximum number of characters of a key in a warning.
const MAX_SHOWN_CHARS: usize = 100;

/// The state of one key.
struct KeyOperator {
    /// `None` while the key has no operator state, or while that is parked or on disk.
    operator: Option<Box<dyn Operator + Send>>,
    parked: Option<Box<ParkedOperator>>,
    /// Set while the operator is only on disk.
    cold: Option<KeyFacts>,
    /// The memory of the instance's state, once keys spill.
    state_bytes: u32,
    /// Whether the key is in [`PerKey::instances`], or too large for parking.
    is_queued: bool,
    watermark: i64,
    /// When the key is checked again.
    wakeup: Option<Wakeup>,
    past: Option<Box<KeyPast>>,
}

/// What has happened to the time of a key. Most keys have none.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyPast {
    pub start: Option<KeyStart>,
    /// How often its results have started again from an earlier time.
    pub epoch: u32,
    pub gaps: RecordedGaps,
}

impl Default for KeyOperator {
    fn default() -> KeyOperator {
        KeyOperator {
            operator: None,
            parked: None,
            cold: None,
            state_bytes: 0,
            is_queued: false,
            watermark: NEVER,
            wakeup: None,
            past: None,
        }
    }
}

impl KeyOperator {
    fn has_state(&self) -> bool {
        self.is_resident() || self.cold.is_some()
    }

    fn is_resident(&self) -> bool {
        self.operator.is_some() || self.parked.is_some()
    }

    /// Returns `None` if it has no state.
    fn facts(&mut self) -> Option<KeyFacts> {
        match &mut self.operator {
            Some(operator) => Some(parked::facts(&mut **operator, self.past.as_deref())),
            None => self.parked.as_ref().map(|parked| parked.facts).or(self.cold),
        }
    }

    /// Queues the key for a time, unless it is queued for an earlier one.
    fn wake_at(&mut self, wakeup: Wakeup, hash: u64, wakeups: &mut [BinaryHeap<Reverse<(i64, u64)>>]) {
        if self.wakeup.is_none_or(|known| known.series != wakeup.series || wakeup.value < known.value) {
            self.wakeup = Some(wakeup);
            wakeups[wakeup.series].push(Reverse((wakeup.value, hash)));
        }
    }

    fn start(&self) -> Option<KeyStart> {
        self.past.as_ref()?.start
    }
}

pub struct PerKey {
    out_of_order: i64,
    /// See [`Gaps::horizon`].
    horizon: Option<i64>,
    /// Indexed by port.
    keys: Vec<KeyEvaluator>,
    times: KeyTimes,
    held: IndexMap<u64, KeyOperator, FixedState>,
    /// Indexed like `held`.
    changed: ChangedKeys,
    /// By series, the keys that wait for it.
    wakeups: Vec<BinaryHeap<Reverse<(i64, u64)>>>,
    turns: KeyTurns,
    buffers: StepBuffers,
    /// The keys that have got an instance, oldest first.
    instances: VecDeque<u64>,
    /// Serializes parked operators.
    writer: Option<SnapshotWriter>,
    /// Whether the operators of keys have state.
    has_state: bool,
    /// Whether all keys must be checked with the next chunk.
    is_restored: bool,
    watch: MemoryWatch,
    /// Set once operators move to the disk.
    cache: Option<Box<KeyCache>>,
}

heap_size!(KeyPast { gaps });
heap_size!(KeyOperator { parked, past });
heap_size!(PerKey { times, held, wakeups, instances });

impl PerKey {
    pub fn new(plan: &KeyClockOperator, context: &OperatorContext) -> Result<PerKey, String> {
        let first = build_operator(context)?;
        let times = KeyTimes::new(plan.out_of_order, &context.for_clock());
        Ok(PerKey {
            out_of_order: plan.out_of_order,
            horizon: Gaps::horizon(&context.node().op),
            keys: (0..).zip(&plan.key).map(|(port, key)| KeyEvaluator::of_port([key], port, context)).collect(),
            wakeups: vec![BinaryHeap::new(); times.series()],
            times,
            held: IndexMap::default(),
            changed: ChangedKeys::default(),
            turns: KeyTurns::default(),
            has_state: first.has_state(),
            buffers: StepBuffers::new(first),
            instances: VecDeque::new(),
            writer: None,
            is_restored: false,
            watch: MemoryWatch::default(),
            cache: None,
        })
    }

    /// Advances the clocks, and collects the keys to process: those with rows or commands, those with state whose
    /// clocks change, and those that wake up. Returns whether the gaps or the history may have changed.
    fn collect_turns(
        &mut self,
        chunk: &Chunk,
        ports: &[Option<Rows>],
        turns: &mut KeyTurns,
        context: &OperatorContext,
    ) -> bool {
        for (port, rows) in ports.iter().enumerate() {
            let Some(rows) = rows else { continue };
            for (row, key) in (0..).zip(self.keys[port].of(rows).hashes) {
                turns.entry(key, ports.len()).rows[port].push(row);
            }
        }
        let changes = self.times.begin(chunk, context.history.get());
        if let Some(end) = changes.outage_end {
            self.note_outage(end);
        }
        let is_after_history = context.history.get().is_some_and(|history| history.has_ended());
        let held = &self.held;
        // Silence has fired beyond the key's own time, so its watermark may have to return.
        let is_ahead = |key: &KeyOperator, update: &KeyUpdate| {
            update.before.is_some_and(|before| key.watermark > before.time.saturating_sub(self.out_of_order))
        };
        let needs_turn = |KeyEvent { update, .. }: &KeyEvent| match (held.get(&update.key), update.cause) {
            (key, UpdateCause::Silence) => update.is_due_earlier() && key.is_some_and(KeyOperator::has_state),
            (None, _) => is_after_history && context.owns_key(update.key),
            (Some(key), UpdateCause::Record(None)) => {
                key.has_state() || is_ahead(key, update) || is_after_history && key.start().is_none()
            }
            (Some(_), _) => true,
        };
        let mut postponed = Vec::new();
        let has_other_lanes = self.times.advance(chunk, |event| match turns.get(event.update.key) {
            Some(turn) => turn.events.push(event),
            None if needs_turn(&event) => turns.entry(event.update.key, ports.len()).events.push(event),
            None if held.get(&event.update.key).is_some_and(KeyOperator::has_state) => postponed.push(event),
            None => {}
        });
        let visits_all = std::mem::take(&mut self.is_restored) || changes.is_stale;
        if visits_all || has_other_lanes {
            self.wake_all(visits_all, turns, ports.len());
        }
        for (series, wakeups) in self.wakeups.iter_mut().enumerate() {
            while let Some(&Reverse((value, key))) = wakeups.peek()
                && value <= self.times.value(series)
            {
                wakeups.pop();
                let wakeup = self.held.get_mut(&key).map(|key| &mut key.wakeup);
                if wakeup.is_some_and(|wakeup| wakeup.take_if(|own| *own == Wakeup { series, value }).is_some()) {
                    turns.entry(key, ports.len());
                }
            }
        }
        add_commands(chunk, turns, ports.len(), context);
        turns.prepend(postponed);
        changes.is_stale
    }

    /// Gives every key a turn. If it `is_told`, its operator is applied, because its gaps or its history may have changed.
    fn wake_all(&mut self, is_told: bool, turns: &mut KeyTurns, ports: usize) {
        for wakeups in &mut self.wakeups {
            wakeups.clear();
        }
        for (hash, key) in &mut self.held {
            key.wakeup = None;
            turns.entry(*hash, ports).is_told = is_told;
        }
    }

    /// Opens or closes a gap for each key, from its last record on.
    fn note_outage(&mut self, end: i64) {
        let Some(horizon) = self.horizon else { return };
        for (place, (hash, key)) in self.held.iter_mut().enumerate() {
            if let Some(position) = self.times.position(*hash) {
                key.past.get_or_insert_default().gaps.note(position.time, position.at_wall_clock(end), horizon);
                self.changed.touch(place);
            }
        }
    }

    fn take_turn(&mut self, hash: u64, turn: &mut KeyTurn, batch: &KeyBatch, results: &mut KeyResults) {
        let context = batch.context;
        if self.times.series() > 2 {
            turn.events.sort_by_key(|event| event.record);
        }
        self.report_jumps(turn, batch);
        let entry = self.held.entry(hash);
        let place = entry.index();
        let key = entry.or_default();
        turn.is_told |= key.parked.is_some() && batch.history.is_some();
        key.unpark(context);
        let chunk = KeyChunk { batch, times: &self.times, out_of_order: self.out_of_order, horizon: self.horizon };
        let outcome = KeySteps::run(chunk, hash, turn, key, &mut self.buffers);
        results.extend(self.buffers.results.drain(..), context);
        if outcome.is_evicted {
            return self.forget(hash);
        }
        if let Some(wakeup) = outcome.wakeup {
            key.wake_at(wakeup, hash, &mut self.wakeups);
        }
        if outcome.has_changed {
            self.changed.touch(place);
        }
        self.limit_instances(place, context);
    }

    #[inline]
    fn report_jumps(&mut self, turn: &KeyTurn, batch: &KeyBatch) {
        for event in &turn.events {
            if let UpdateCause::Record(Some(jump)) = event.update.cause {
                self.report_jump(jump, turn, batch);
            }
        }
    }

    /// Only the key's rows have its name.
    #[cold]
    fn report_jump(&mut self, jump: ClockJump, turn: &KeyTurn, KeyBatch { ports, context, .. }: &KeyBatch) {
        let Some(port) = turn.rows.iter().position(|rows| !rows.is_empty()) else { return };
        let Some((rows, (_, plan))) = ports[port].as_ref().zip(context.plan().key_clock(context.node)) else { return };
        let value = to_text(&self.keys[port].of(&rows.take(&turn.rows[port][..1])).values(0)[0]);
        let value: String = value.chars().take(MAX_SHOWN_CHARS).collect();
        let field = match plan.key[port] {
            Expr::Column(column) => &context.input_layout(port).columns[column as usize].name,
            _ => "key",
        };
        if let Some(line) = context.shared.env.counters.clock_jumps.add(format!("{field} {value:?}"), jump) {
            context.shared.host.log("warn", format!("stream {}: {line}", context.stream()));
        }
    }

    fn forget(&mut self, key: u64) {
        if let Some((place, ..)) = self.held.swap_remove_full(&key) {
            self.changed.remove(|| saved::id(key));
            // `swap_remove` moved the last entry here.
            self.changed.touch(place);
        }
    }
}

/// The input of all keys for one chunk.
struct KeyBatch<'b> {
    chunk: &'b Chunk,
    /// The header that instances get.
    header: Arc<Chunk>,
    ports: &'b [Option<Rows>],
    context: &'b OperatorContext,
    /// That of the stream.
    history: Option<crate::clock::history::StreamHistory>,
    /// Whether it is the first one after a restore.
    is_restored: bool,
    /// Whether the gaps or the history may have changed.
    is_stale: bool,
}

impl KeyBatch<'_> {
    fn is_after_history(&self) -> bool {
        self.history.is_some_and(|history| history.has_ended())
    }
}

/// Passes the commands of a chunk to their keys.
fn add_commands(chunk: &Chunk, turns: &mut KeyTurns, ports: usize, context: &OperatorContext) {
    let (Op::Alarm(alarm), Some(_)) = (&context.node().op, &chunk.commands) else { return };
    let Some((_, clock)) = context.plan().key_clock(context.node) else { return };
    let part = alarm.key.iter().position(|part| part.value == clock.key[0]).unwrap_or_default();
    for command in chunk_commands(chunk, context) {
        let key = hash_values(&command.key[part..=part]);
        if context.owns_key(key) {
            turns.entry(key, ports).commands.push(command.clone());
        }
    }
}

impl Operator for PerKey {
    fn has_state(&self) -> bool {
        self.has_state
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.spill_if_large(into, context);
        self.save(into, context);
        self.with_cache(|cache, keys| cache.with(keys, context).snapshot(into));
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        self.is_restored = true;
        self.restore_state(from, context)
    }

    fn footprint(&mut self) -> StateFootprint {
        let cache = self.cache.as_ref().map(|cache| cache.footprint()).unwrap_or_default();
        StateFootprint { resident: (self.heap_bytes() + self.instance_bytes()) as u64 + cache.resident, ..cache }
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let mut turns = std::mem::take(&mut self.turns);
        let is_restored = self.is_restored;
        let is_stale = self.collect_turns(chunk, &ports, &mut turns, context);
        if chunk.end {
            self.wake_all(false, &mut turns, ports.len());
        }
        let Chunk { seq, now, has_waited, sender: ChunkSender { unit, .. }, .. } = **chunk;
        let sender = ChunkSender { unit, causes: chunk.sender.causes.clone(), ..ChunkSender::default() };
        let header =
            Arc::new(Chunk { seq, now, untimed: chunk.untimed.clone(), has_waited, sender, ..Chunk::default() });
        let batch =
            KeyBatch { chunk, header, ports: &ports, context, history: context.history.get(), is_restored, is_stale };
        let mut results = KeyResults::default();
        if self.cache.is_some() {
            self.take_spilled_turns(turns.all(), &batch, &mut results);
        } else {
            for (hash, turn) in turns.all() {
                self.take_turn(*hash, turn, &batch, &mut results);
            }
            self.watch.note_input(&ports, context);
            self.limit_memory(0, context);
        }
        turns.clear();
        self.turns = turns;
        context.history.set(batch.history);
        context.shared.env.gauges.set_watermark(context.node, self.times.watermark());
        results.in_order()
    }

    fn end(&self, context: &OperatorContext) {
        for operator in self.held.values().flat_map(|key| &key.operator) {
            operator.end(context);
        }
        // Sequences count their open runs.
        if matches!(context.node().op, Op::Sequence(_)) {
            let parked = self.held.values().flat_map(|key| &key.parked);
            for operator in parked.filter_map(|parked| parked::unparked(parked.parts.clone(), context)) {
                operator.end(context);
            }
        }
    }

    fn open(&self) -> u64 {
        let open = |key: &KeyOperator| match &key.operator {
            Some(operator) => operator.open(),
            None => key.parked.as_ref().map(|parked| parked.facts).or(key.cold).map_or(0, |facts| facts.open.into()),
        };
        self.held.values().map(open).sum()
    }
}
