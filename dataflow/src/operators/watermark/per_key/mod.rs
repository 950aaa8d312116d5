//! `.watermark(per:)`: runs one operator instance per key, and tells each the time of its key.
//!
//! ```text
//! rows, ticks ──► by key ──► KeyOperator (device 1) ──┐
//! listening ────► wakeups ─► KeyOperator (device 2) ──┴──► in order
//! ```
//! What listening makes due precedes the records of its chunk.
//!
//! Invariant: results depend on the records, their order and the listening, never on the number of peers.

mod awaited;
mod clock_steps;
pub(crate) mod key;
mod parked;
mod preview;
pub(crate) mod saved;
mod spilled;
mod steps;
mod ticks;
mod turns;

use crate::batch::{Chunk, ChunkSender, Rows};
use crate::clock::Progress;
use crate::clock::history::{HistoryStage, StreamHistory};
use crate::clock::keys::side_inputs::{SideInput, side_inputs};
use crate::clock::keys::{ClockJump, Delivery, FileTime, KeyClocks, Wakeup};
use crate::interface::{KeyEvaluator, Operator, OperatorContext, PreparedRows};
use crate::limits::clocked_keys;
use crate::observe::gauge::StateFootprint;
use crate::operators::alarm::{self, chunk_commands};
use crate::operators::build::build_operator;
use crate::operators::keyed::cold_keys::fail;
use crate::operators::keyed::key_cache::{KeyCache, MemoryWatch};
use crate::run::route;
use crate::state::changed_keys::ChangedKeys;
use crate::state::gaps::Gaps;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::{FOREVER, NEVER};
use awaited::AwaitedKeys;
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use indexmap::map::Entry;
use key::{KeyDeadlines, KeyOperator};
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{KeyClockOperator, Op};
use saved::RestoredKeys;
use spilled::ColdVisits;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use steps::{KeySteps, StepBuffers};
use ticks::{KeyTick, TickPorts};
use turns::{KeyResults, KeyTurn, KeyTurns, TurnCause};

/// Beyond the limit, one in this many keys is evicted at once.
const EVICTED_SHARE: usize = 16;

pub struct PerKey {
    time: OperatorTime,
    /// Indexed by port.
    keys: Vec<KeyEvaluator>,
    /// Whether these are the default clocks of an alarm, which last only as long as the state of their keys.
    is_default: bool,
    /// An instance without keys, for [`Operator::evaluate`].
    evaluator: Box<dyn Operator + Send>,
    /// The keys that are in memory.
    held: IndexMap<u64, KeyOperator, FixedState>,
    /// Indexed like `held`, until keys spill.
    changed: ChangedKeys,
    /// See [`key::Wakeups`].
    wakeups: Vec<BinaryHeap<Reverse<(i64, u64)>>>,
    turns: KeyTurns,
    buffers: StepBuffers,
    /// The keys that have got an instance, oldest first.
    instances: VecDeque<u64>,
    /// See [`parked::instance_bytes`].
    instance_bytes: usize,
    /// Serializes parked operators.
    writer: Option<SnapshotWriter>,
    /// Set if a reader with a single watermark waits for its keys.
    awaited: Option<AwaitedKeys>,
    /// Set until the first chunk after a restore.
    restored: Option<RestoredKeys>,
    /// The history as of the last chunk.
    history: Option<StreamHistory>,
    watch: MemoryWatch,
    /// Set once keys move to the disk.
    cache: Option<Box<KeyCache>>,
}

/// What all keys share.
struct OperatorTime {
    clocks: KeyClocks,
    ticks: TickPorts,
    file: FileTime,
    out_of_order: i64,
    /// See [`Gaps::horizon`].
    horizon: Option<i64>,
    /// The `silent:` of an alarm.
    silent: Option<i64>,
    /// Whether records that are far behind count at the key's clock.
    leads_to_alarm: bool,
}

heap_size!(OperatorTime { clocks });
heap_size!(PerKey { time, held, wakeups, instances, awaited });

impl OperatorTime {
    /// See [`Progress::silence_until`].
    #[inline]
    fn silence_limit(&self, key: &KeyOperator) -> i64 {
        self.silent.map_or(NEVER, |length| self.clocks.silence_limit(&key.state.time, length))
    }

    /// Returns the watermark to which the clock of a key takes its operator, if that has anything to do by then. It does not
    /// pass a silence that has not lasted, so that results stay in order.
    #[inline]
    fn next_watermark(&self, key: &KeyOperator) -> Option<i64> {
        let KeyDeadlines { due, silence } = key.deadlines;
        let reached = self.clocks.reached(&key.state.time).min(silence);
        if silence < self.silence_limit(key) {
            Some(silence + 1)
        } else {
            (due <= reached && due != FOREVER).then_some(reached)
        }
    }

    /// Returns what a key waits for. If something is overdue, that is any further listening.
    #[inline]
    fn wakeup(&self, key: &KeyOperator) -> Option<Wakeup> {
        let KeyDeadlines { due, silence } = key.deadlines;
        let clocks = &self.clocks;
        let time = &key.state.time;
        if !key.deadlines.is_open() || !time.own.clock.is_heard() {
            return None;
        }
        if self.next_watermark(key).is_some() {
            let source = time.own.clock.source;
            return Some(Wakeup { source, position: clocks.listening.position(source).saturating_add(1) });
        }
        let due = if due <= silence && due != FOREVER { clocks.wakeup(time, due) } else { None };
        let (Some(length), true) = (self.silent, silence != FOREVER) else { return due };
        let remaining = |wakeup: &Wakeup| wakeup.position.saturating_sub(clocks.listening.position(wakeup.source));
        due.into_iter().chain(clocks.silence_wakeup(time, silence, length)).min_by_key(remaining)
    }
}

impl PerKey {
    pub fn new(clock: usize, operator: &KeyClockOperator, context: &OperatorContext) -> Result<PerKey, String> {
        let plan = context.plan();
        let node = context.node();
        let clocks = KeyClocks::new(operator.out_of_order, &context.for_clock());
        let is_alarm = |op: &Op| matches!(op, Op::Alarm(_));
        let has_alarm = || plan.nodes.iter().any(|of| is_alarm(&of.op) && of.inputs[0] == context.node);
        let awaits = |reader| side_inputs(plan, reader, context.clock_mode).contains(&SideInput::Front(context.node));
        let key = |port| KeyEvaluator::of_port(&route::key(plan, context.node, port), port, context);
        Ok(PerKey {
            time: OperatorTime {
                ticks: TickPorts::new(clock, &clocks, context),
                clocks,
                file: FileTime::default(),
                out_of_order: operator.out_of_order,
                horizon: Gaps::horizon(&node.op),
                silent: if let Op::Alarm(alarm) = &node.op { alarm.silent } else { None },
                leads_to_alarm: is_alarm(&node.op) || matches!(node.op, Op::Reorder { .. }) && has_alarm(),
            },
            keys: (0..node.inputs.len()).map(key).collect(),
            is_default: operator.is_default(),
            evaluator: build_operator(context)?,
            wakeups: vec![BinaryHeap::new(); context.clock_mode.sources.max(1)],
            held: IndexMap::default(),
            changed: ChangedKeys::default(),
            turns: KeyTurns::default(),
            buffers: StepBuffers::default(),
            instances: VecDeque::new(),
            instance_bytes: parked::instance_bytes(&node.op),
            writer: None,
            awaited: (0..plan.nodes.len() as u32).any(awaits).then(AwaitedKeys::default),
            restored: None,
            history: None,
            watch: MemoryWatch::default(),
            cache: None,
        })
    }

    /// Applies the listening, and collects the keys to process: those with rows, ticks or commands, and those that wake up.
    fn collect_turns(&mut self, batch: &KeyBatch, turns: &mut KeyTurns, has_changed: bool) {
        let KeyBatch { chunk, ports, inputs, context, .. } = *batch;
        self.time.ticks.group(ports, inputs, turns, |port, rows| match &batch.evaluated {
            Some(evaluated) if port == 0 && self.is_default => evaluated.keys.hashes.clone(),
            _ => self.keys[port].of(rows).hashes,
        });
        if batch.news != News::None {
            self.wake_all(TurnCause::Told, turns, inputs);
        } else if has_changed || chunk.end {
            self.wake_all(TurnCause::Woken, turns, inputs);
        }
        for (source, wakeups) in (0..).zip(&mut self.wakeups) {
            while let Some(&Reverse((position, key))) = wakeups.peek()
                && position <= self.time.clocks.listening.position(source)
            {
                wakeups.pop();
                let wakeup = self.held.get_mut(&key).map(|key| &mut key.wakeup);
                if wakeup.is_some_and(|wakeup| wakeup.take_if(|own| *own == Wakeup { source, position }).is_some()) {
                    turns.entry(key, inputs).wake(TurnCause::Woken);
                }
            }
        }
        add_commands(chunk, turns, inputs, context);
    }

    /// See [`KeyClocks::resume`]. It also shows the keys on disk to [`AwaitedKeys`].
    fn resume_clocks(&mut self, now: i64, was_file: bool, context: &OperatorContext) {
        let needs_visit = |keys| keys == RestoredKeys::Read || self.awaited.is_some();
        if self.restored.is_some_and(needs_visit) || was_file != self.time.clocks.listening.is_file {
            self.visit_keys(context, |_, key, time| time.clocks.resume(&mut key.state.time, now, was_file));
        }
    }

    fn wake_all(&mut self, cause: TurnCause, turns: &mut KeyTurns, inputs: usize) {
        for wakeups in &mut self.wakeups {
            wakeups.clear();
        }
        for (hash, key) in &mut self.held {
            key.wakeup = None;
            if key.is_waiting() {
                turns.entry(*hash, inputs).wake(cause);
            }
        }
    }

    fn take_turn(&mut self, hash: u64, turn: &mut KeyTurn, batch: &KeyBatch, results: &mut KeyResults) {
        let context = batch.context;
        if self.time.ticks.own.len() > 1 {
            turn.ticks.sort_by_key(|tick| tick.record);
        }
        let entry = self.held.entry(hash);
        let place = entry.index();
        let is_new = matches!(entry, Entry::Vacant(_));
        let key = entry.or_insert_with(|| KeyOperator::unheard(self.time.clocks.listening.outage_count));
        if key.parked.is_some() && batch.history.is_some() {
            turn.wake(TurnCause::Told);
        }
        key.unpark(context);
        let has_changed = KeySteps::run(batch, &self.time, hash, turn, key, &mut self.buffers);
        results.extend(self.buffers.results.drain(..), context);
        for (tick, jump) in self.buffers.jumps.drain(..) {
            report_jump(&self.time.ticks, tick, jump, batch);
        }
        if turn.cause == TurnCause::Evicted || self.is_default && key.operator.is_none() {
            return self.forget(hash);
        }
        if let (Some(awaited), Some(tick)) = (&mut self.awaited, turn.ticks.first())
            && batch.delivery != Delivery::File
        {
            awaited.names.entry(hash).or_insert_with(|| self.time.ticks.key_name(*tick, batch.ports, context).into());
        }
        let pending = key.state.time.own.clock.pending();
        let pending = pending.map(|position| Wakeup { source: key.state.time.own.clock.source, position });
        if let Some(wakeup) = self.time.wakeup(key).into_iter().chain(pending).min_by_key(|wakeup| wakeup.position) {
            key.wake_at(wakeup, hash, &mut self.wakeups);
        }
        if has_changed || is_new {
            self.touch(place, hash);
        }
        self.limit_instances(place, context);
    }

    fn take_turns(&mut self, turns: &mut KeyTurns, cold: ColdVisits, batch: &KeyBatch, results: &mut KeyResults) {
        if self.cache.is_some() {
            self.take_spilled_turns(turns, cold, batch, results);
        } else {
            for (hash, turn) in turns.all() {
                self.take_turn(*hash, turn, batch, results);
            }
        }
        turns.clear();
    }

    /// Gives the keys that have been silent the longest their last turns.
    #[cold]
    fn evict(&mut self, turns: &mut KeyTurns, batch: &KeyBatch) {
        let mut keys = Vec::new();
        self.visit_keys(batch.context, |hash, key, _| {
            keys.push((key.state.time.own.clock.arrived, hash));
            false
        });
        keys.sort_unstable();
        keys.truncate(keys.len().saturating_sub(clocked_keys() - clocked_keys() / EVICTED_SHARE));
        for (_, hash) in keys {
            turns.entry(hash, batch.inputs).wake(TurnCause::Evicted);
        }
    }

    fn forget(&mut self, key: u64) {
        if let Some((place, ..)) = self.held.swap_remove_full(&key) {
            self.changed.remove(|| saved::id(key));
            // `swap_remove` moved the last entry here.
            self.touch(place, key);
        }
        if let Some(awaited) = &mut self.awaited {
            awaited.names.remove(&key);
        }
    }
}

#[cold]
fn report_jump(ticks: &TickPorts, tick: KeyTick, jump: ClockJump, batch: &KeyBatch) {
    let context = batch.context;
    if let Some(line) = context.shared.env.counters.clock_jumps.add(ticks.key_name(tick, batch.ports, context), jump) {
        context.shared.host.log("warn", format!("stream {}: {line}", context.stream()));
    }
}

/// The input of all keys for one chunk.
struct KeyBatch<'b> {
    chunk: &'b Chunk,
    /// The header that instances get.
    header: Arc<Chunk>,
    /// With those of its side inputs.
    ports: &'b [Option<Rows>],
    /// The rows of the first port.
    evaluated: Option<PreparedRows>,
    /// The number of ports whose rows its operators get.
    inputs: usize,
    context: &'b OperatorContext,
    /// That of its records with a timestamp.
    delivery: Delivery,
    /// By lane, the source of its records.
    sources: Vec<u32>,
    /// See [`TickPorts::file_times`].
    file_times: Vec<i64>,
    /// That of the stream.
    history: Option<StreamHistory>,
    news: News,
}

/// What all keys must be told with a chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum News {
    None,
    /// It is the first one after a restore.
    Restored,
    /// The history has ended, or its gap has changed.
    History,
}

fn delivery(chunk: &Chunk, clocks: &KeyClocks) -> Delivery {
    if clocks.listening.is_file {
        Delivery::File
    } else if chunk.history.as_ref().is_some_and(|history| history.stage == HistoryStage::Records) {
        Delivery::History
    } else if chunk.has_waited {
        Delivery::Queued
    } else {
        Delivery::Live
    }
}

/// Passes the commands of a chunk to their keys.
fn add_commands(chunk: &Chunk, turns: &mut KeyTurns, inputs: usize, context: &OperatorContext) {
    let (Op::Alarm(alarm), Some(_)) = (&context.node().op, &chunk.commands) else { return };
    let Some((_, clock)) = context.plan().key_clock(context.node) else { return };
    let part = alarm.key.iter().position(|part| Some(&part.value) == clock.key.first());
    for command in chunk_commands(chunk, context) {
        let key = hash_values(part.map_or(&command.key[..], |part| &command.key[part..=part]));
        if context.owns_key(key) {
            turns.entry(key, inputs).commands.push(command.clone());
        }
    }
}

impl Operator for PerKey {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.spill_if_large(into, context);
        self.save(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        self.restore_state(from, context)
    }

    fn footprint(&mut self) -> StateFootprint {
        let cache = self.cache.as_ref().map(|cache| cache.footprint()).unwrap_or_default();
        StateFootprint { resident: (self.heap_bytes() + self.bytes_of_instances()) as u64 + cache.resident, ..cache }
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let history = context.history.get();
        let was_file = self.time.clocks.listening.is_file;
        let has_changed = self.time.clocks.advance(chunk, history.is_some_and(|history| !history.is_read()));
        self.resume_clocks(chunk.now.unwrap_or_default(), was_file, context);
        let OperatorTime { clocks, ticks, file, .. } = &mut self.time;
        let Chunk { seq, now, has_waited, sender: ChunkSender { unit, .. }, .. } = **chunk;
        let sender = ChunkSender { unit, causes: chunk.sender.causes.clone(), ..ChunkSender::default() };
        let header = Chunk { seq, now, untimed: chunk.untimed.clone(), has_waited, sender, ..Chunk::default() };
        let ending = |history: Option<StreamHistory>| history.filter(|of| of.has_ended()).map(StreamHistory::gap);
        let news = if ending(self.history) != ending(history) {
            News::History
        } else if self.restored.is_some() {
            News::Restored
        } else {
            News::None
        };
        self.history = history;
        self.restored = None;
        let batch = KeyBatch {
            chunk,
            header: Arc::new(header),
            ports: &ports,
            evaluated: ports[0].as_ref().and_then(|rows| self.evaluator.evaluate(rows, context)),
            inputs: if let Op::Clocks(_) = context.node().op { 0 } else { context.node().inputs.len() },
            context,
            delivery: delivery(chunk, clocks),
            sources: (0..clocks.lanes.len()).map(|lane| clocks.source_of(chunk, lane)).collect(),
            file_times: if clocks.listening.is_file { ticks.file_times(chunk, &ports, file) } else { Vec::new() },
            history,
            news,
        };
        let mut turns = std::mem::take(&mut self.turns);
        self.collect_turns(&batch, &mut turns, has_changed);
        if let Some(now) = now {
            self.send_front(now, context);
        }
        let cold = self.cold_visits(&batch, has_changed).map_err(|error| fail(&error, context)).ok()?;
        let mut results = KeyResults::default();
        self.take_turns(&mut turns, cold, &batch, &mut results);
        let keys = self.held.len() + self.cache.as_ref().map_or(0, |cache| cache.cold_keys());
        if self.is_default {
            if matches!(&context.node().op, Op::Alarm(alarm) if alarm.ttl.is_none()) {
                alarm::limit_keys(keys, context);
            }
        } else if keys > clocked_keys() {
            self.evict(&mut turns, &batch);
            self.take_turns(&mut turns, ColdVisits::default(), &batch, &mut results);
        }
        if self.cache.is_none() {
            self.watch.note_input(&ports[..context.node().inputs.len()], context);
            self.limit_memory(0, context);
        }
        self.turns = turns;
        context.history.set(history);
        let clocks = &self.time.clocks;
        context.shared.env.gauges.set_watermark(context.node, clocks.front_limit().saturating_sub(clocks.delay));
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
        let resident: u64 = self.held.values().map(|key| u64::from(key.open())).sum();
        resident + self.cache.as_ref().map_or(0, |cache| cache.cold_open())
    }
}
