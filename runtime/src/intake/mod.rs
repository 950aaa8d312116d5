//! The intake of a live run: cuts the input of its inlets into chunks, and emits empty chunks to advance time.
//!
//! Each chunk needs a ticket from the sequencer, which computes its time from what the intake reports about its sources.
//!
//! While the dataflow is busy, messages accumulate in the inbox, and the next chunk takes them all. The intake lingers
//! for more only at a high rate. It pauses while a sink's queue of unconfirmed outputs is full.
//!
//! Invariants: chunks are numbered without gaps, and each is registered with [`DeliveryProgress`] before it is yielded.
//! After a stop, only input that was already consumed is yielded.

pub mod alarms;
mod backlog;
pub mod clocks;
mod commands;
mod cut;
mod cut_text;
mod fill;
pub(crate) mod history;
mod linger;
mod links;
pub mod loading;
mod partitions;
pub(crate) mod peers;
mod positions;
mod reinjection;
pub(crate) mod remote_end;
mod replies;
pub(crate) mod sequencer;
pub mod signals;
mod tables;
#[cfg(test)]
mod tests;
pub mod ticker;
mod tickets;
pub(crate) mod units;

pub use crate::recording::observers::{IntakeObservers, ObservedRecords};
pub use crate::support::wakers::Wakers;
pub use reinjection::{InjectionTarget, ReinjectedMessage};

use crate::checkpoint::{Checkpoints, LivePosition};
use crate::order::{SourceGraph, SourceTimes};
use crate::output::delivery::progress::DeliveryProgress;
use crate::source::history::{HistoryProgress, HistorySource};
use crate::source::{ChunkBody, MergeScope, MergedSources, OpenSource, TextRecords};
use crate::support::clock::Clock;
use crate::wiring::SourceRoute;
use alarms::AlarmBoard;
use backlog::Backlogs;
use clocks::{ChunkArrival, ClockStatus, Hold, SourceClocks};
use history::HistoryRun;
use loading::TableLoad;
use parking_lot::Mutex;
use peers::{CheckpointNeed, Peers};
use positions::{BarrierPositions, PendingPosition};
use rarog_connectors::connector::{ConnectionState, IncidentHook, MessageSource};
use rarog_connectors::message::Receipt;
use rarog_dataflow::batch::disorder::Disorder;
use rarog_dataflow::batch::{RecordClocks, Timing};
use rarog_dataflow::decode::{ClockChain, Decoder, TimeCarryChain};
use rarog_dataflow::observe::alarms::AlarmCommand;
use rarog_dataflow::rt::{Intake, PullResult};
use rarog_dataflow::run::EmissionPace;
use rarog_plan::plan::Plan;
use replies::Replies;
use sequencer::Sequencer;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use tickets::Tickets;
use units::InputUnits;

/// The default maximum number of messages per chunk.
pub const CHUNK_ROWS: usize = 8192;
/// The inlet index of input that has no endpoint.
const NO_INLET: u32 = u32::MAX;
/// The poll interval while tables are loading.
const LOAD_TICK: Duration = Duration::from_millis(25);
/// How often units are polled while one waits for another.
const WAIT_TICK: Duration = Duration::from_millis(100);

/// The maximum number of queued injected chunks.
const INJECTED_LIMIT: usize = 1024;

/// Called when the state of a connection has changed, or a checkpoint is stored; must not block.
pub type ChangeHook = Arc<dyn Fn() + Send + Sync>;

/// Returns whether the sinks can accept the outputs of another chunk.
pub type OutputRoom = Box<dyn Fn() -> bool + Send + Sync>;

/// The dependencies of a [`LiveIntake`].
pub struct IntakeParts {
    /// Tracks the chunks in flight.
    pub progress: Arc<DeliveryProgress>,
    pub wakers: Arc<Wakers>,
    /// Backpressure from the sinks.
    pub gate: OutputRoom,
    /// Holds back the end of the input, after which no checkpoint follows. Once open, it stays open.
    pub end_gate: OutputRoom,
    /// The maximum number of messages per chunk, such as [`CHUNK_ROWS`].
    pub chunk_rows: usize,
    /// Limits the input rate when functions emit many records.
    pub pace: Arc<EmissionPace>,
    /// Decides when to insert barriers, and receives their positions.
    pub checkpoints: Option<Arc<Checkpoints>>,
    /// Whether the end of all files stops the run instead of ending event time.
    pub keeps_time: bool,
    /// Whether the sources read a period of the past, in which only their records advance time, and no result is muted.
    pub reads_past: bool,
    pub observers: Arc<IntakeObservers>,
    /// The sources whose initial table rows are awaited.
    pub loading: Vec<loading::LoadingSource>,
    /// The connector of each endpoint.
    pub connectors: Vec<Arc<str>>,
    /// The routes of each endpoint.
    pub routes: Vec<Vec<SourceRoute>>,
    pub graph: Arc<SourceGraph>,
    pub merge_scope: MergeScope,
    pub clock: Clock,
    /// When the checkpoint that the run resumes from was written, in ns since the Unix epoch.
    pub checkpointed_at: Option<i64>,
    /// The log callback.
    pub log: Box<dyn Fn(&str) + Send + Sync>,
    pub history_progress: Arc<HistoryProgress>,
    /// Receives the gaps after histories.
    pub incident: IncidentHook,
    /// Set if the pipeline runs on several workers.
    pub(crate) member: Option<Arc<dyn Peers>>,
    /// How its members divide the input.
    pub units: Option<InputUnits>,
    /// Whether chunks get the [causes](rarog_dataflow::batch::ChunkSender::causes) of their records.
    pub needs_causes: bool,
    /// Knows when shelvings end.
    pub alarms: Option<Arc<AlarmBoard>>,
}

pub struct LiveIntake {
    parts: IntakeParts,
    plan: Arc<Plan>,
    /// The idle timeout of each source.
    idle: Vec<Duration>,
    decoder: Arc<Decoder>,
    /// The number of inputs in the plan.
    inputs: usize,
    state: Mutex<IntakeState>,
    clocks: Arc<Mutex<SourceClocks>>,
    /// Held while a chunk is cut and decoded, if decoding depends on earlier chunks.
    turn: Option<Mutex<()>>,
    replies: Arc<Replies>,
    /// The histories that this member reads.
    histories: Vec<HistorySource>,
}

struct IntakeState {
    sources: Vec<OpenSource>,
    merged: Option<Box<MergedSources>>,
    /// Whether the sources have been attached.
    is_attached: bool,
    /// The next inlet to poll.
    turn: usize,
    ready: VecDeque<(u32, ChunkBody)>,
    /// An entry for each source that shares the previous chunk's records and still needs a clock chunk.
    clock_chunks: VecDeque<SharedClocks>,
    seq: u64,
    wall: i64,
    carry_chains: Vec<TimeCarryChain>,
    clock_chain: Option<ClockChain>,
    /// The source positions after the last chunk that was cut, as far as they are known before decoding.
    position: LivePosition,
    /// By inlet, the last message that was cut into a chunk.
    taken: Vec<Receipt>,
    /// The sources that start at the end of their input. They wait until that position is stored, because a restart would
    /// otherwise skip records that already have results.
    unstored_sources: Vec<u32>,
    /// The first chunk that has their positions.
    unstored_since: u64,
    /// Whether input has arrived since the last barrier.
    dirty: bool,
    /// The last chunk with injected events, and when it was cut.
    last_injected: Option<(u64, SystemTime)>,
    /// Whether the sinks are full.
    is_full: bool,
    /// Whether intake is paused because the state is at its limit.
    is_state_full: bool,
    /// Whether a chunk is needed even without input, so that operators measure their state, learn that tables are
    /// loaded or list their alarms.
    owes_chunk: bool,
    load: TableLoad,
    backlogs: Backlogs,
    /// When the first snapshot messages arrived while tables were loading, in ns. All of them take effect at this time.
    snapshot_at: Option<i64>,
    phase: Phase,
    linger: linger::Linger,
    tickets: Tickets,
    history: HistoryRun,
    commands: Vec<AlarmCommand>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// It consumes nothing, but still yields what it has.
    Stopping,
    Ended,
}

impl IntakeState {
    fn stop(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Stopping;
        }
        for source in &self.sources {
            source.stop();
        }
    }

    /// Returns the index of the next body to cut. Injected events stay queued until tables are loaded, because their
    /// caller waits for the results.
    fn next_ready(&self) -> Option<usize> {
        let waits = self.load.is_in_progress() && self.phase == Phase::Running;
        self.ready.iter().position(|(_, body)| !(waits && matches!(body, ChunkBody::Injected { .. })))
    }
}

/// The clocks, the arrival and the last record's timing of a chunk that several sources share. Set once it is decoded.
type SharedClocks = Arc<OnceLock<(RecordClocks, Disorder, Option<ChunkArrival>, Option<Timing>)>>;

impl LiveIntake {
    /// Creates an intake, which yields nothing until it is [attached](Self::attach). `idle` holds each source's idle
    /// timeout, `chunk` is the number of the first chunk, and `from` holds the start positions of the plan's sources.
    pub fn new(
        parts: IntakeParts,
        plan: &Arc<Plan>,
        idle: &[Duration],
        chunk: u64,
        mut from: LivePosition,
    ) -> LiveIntake {
        let mut clocks = SourceClocks::new(plan, idle, parts.clock.now());
        clocks.set_endpoints(parts.graph.clone(), &parts.routes);
        if !parts.reads_past {
            clocks.watch_links(plan, &parts.routes, parts.checkpointed_at);
        }
        clocks.resume(&from, parts.checkpointed_at, parts.clock.wall());
        if let Some(member) = &parts.member {
            clocks.restrict_to(member.layout().process, &member.units().sources);
        }
        if parts.reads_past {
            clocks.remove_timers();
        }
        let decoder = Arc::new(Decoder::new(plan));
        decoder.readings().restore(&std::mem::take(&mut from.codecs));
        let workers = parts.member.as_ref().map_or(1, |member| member.layout().processes);
        let has_ended_history = parts.member.as_ref().is_some_and(|member| member.units().ended_history.is_some());
        from.ranking.resume_on(if plan.has_history() && !has_ended_history { 1 } else { workers });
        let mut tickets = Tickets::default();
        if parts.member.is_none() {
            let mut times = SourceTimes::new(1, parts.graph.clone(), idle.iter().map(|_| false));
            times.withhold(from.withheld_clocks());
            tickets.sequencer = Some(Box::new(Sequencer::new(times, chunk, u64::MAX)));
        }
        let state = IntakeState {
            sources: Vec::new(),
            merged: None,
            is_attached: false,
            turn: 0,
            ready: VecDeque::new(),
            clock_chunks: VecDeque::new(),
            seq: chunk,
            wall: 0,
            carry_chains: from.sources.iter().map(|source| TimeCarryChain::starting_at(source.time)).collect(),
            clock_chain: ClockChain::starting_at(
                plan,
                from.sources.iter().map(|of| of.clock.unwrap_or(i64::MIN)).collect(),
            ),
            position: from,
            taken: Vec::new(),
            unstored_sources: Vec::new(),
            unstored_since: 0,
            dirty: false,
            last_injected: None,
            is_full: false,
            is_state_full: false,
            owes_chunk: plan.alarms().next().is_some(),
            load: TableLoad::new(parts.loading.clone()),
            backlogs: Backlogs::new(plan, idle.len()),
            snapshot_at: None,
            phase: Phase::Running,
            linger: Default::default(),
            tickets,
            history: HistoryRun::default(),
            commands: Vec::new(),
        };
        let is_primary = parts.member.as_ref().is_none_or(|member| member.layout().process == 0);
        LiveIntake {
            histories: if is_primary { HistorySource::all(plan, &parts.routes) } else { Vec::new() },
            parts,
            plan: plan.clone(),
            idle: idle.to_vec(),
            turn: decoder.readings().is_stateful().then(Mutex::default),
            replies: Arc::default(),
            decoder,
            inputs: plan.inputs.len(),
            state: Mutex::new(state),
            clocks: Arc::new(Mutex::new(clocks)),
        }
    }

    fn member(&self) -> Option<&Arc<dyn Peers>> {
        self.parts.member.as_ref()
    }

    /// Returns the message source of each endpoint, if it has one.
    pub fn sources(&self) -> Vec<Option<Arc<dyn MessageSource>>> {
        self.state.lock().sources.iter().map(OpenSource::messages).collect()
    }

    /// Attaches the open sources; call it once. If the intake is already stopped, they are closed.
    pub fn attach(&self, mut sources: Vec<OpenSource>) {
        {
            let mut state = self.state.lock();
            if state.phase != Phase::Running {
                drop(state);
                for source in &sources {
                    source.close();
                }
                return;
            }
            state.taken = vec![Receipt::NONE; sources.len()];
            for source in &mut sources {
                self.allow_mixing(source);
                if let OpenSource::Text(text) = source
                    && let Some(files) = text.first_positions.take()
                {
                    let position = &mut state.position.sources[text.source() as usize];
                    position.files = files;
                    position.has_started = true;
                    position.has_horizons = true;
                    position.former_paths.clear();
                    state.dirty = true;
                    // Until they are stored, a restart would skip what is written or rotated from now on.
                    if let Some(checkpoints) = &self.parts.checkpoints {
                        checkpoints.hurry();
                    }
                    if text.starts_at_end {
                        self.wait_until_stored(&mut state, &[text.source()]);
                    }
                }
            }
            state.merged = self.merge(&sources, self.routes_after_history(&state)).map(Box::new);
            (state.sources, state.is_attached) = (sources, true);
            self.begin_backlogs(&mut state);
            self.begin_histories(&mut state);
            self.update_hold(&state);
        }
        self.parts.wakers.wake();
    }

    /// Returns whether its sources are open, and neither a sink nor the size of the state holds input back.
    pub fn takes_input(&self) -> bool {
        let is_open = {
            let state = self.state.lock();
            state.is_attached && !state.is_state_full && !state.tickets.is_state_full
        };
        is_open && (self.parts.gate)() && !self.member().is_some_and(|member| member.is_any_full())
    }

    /// Cuts a chunk even if there is no input.
    pub fn cut_soon(&self) {
        self.state.lock().owes_chunk = true;
        self.parts.wakers.wake();
    }

    pub fn query_state(&self, inlet: usize) -> Option<ConnectionState> {
        self.state.lock().sources.get(inlet)?.query_state()
    }

    /// Injects input, optionally attributed to an endpoint. Returns `false` if the intake has stopped or its injection
    /// queue is full.
    pub fn inject(&self, bodies: Vec<(Option<u32>, ChunkBody)>) -> bool {
        {
            let mut state = self.state.lock();
            let waiting = state.ready.iter().filter(|(_, body)| matches!(body, ChunkBody::Injected { .. })).count();
            if state.phase != Phase::Running || waiting + bodies.len() > INJECTED_LIMIT {
                return false;
            }
            let now = self.parts.clock.now();
            for (inlet, body) in bodies {
                self.push(&mut state, inlet.unwrap_or(NO_INLET), body, now);
            }
        }
        self.parts.wakers.wake();
        true
    }

    pub fn decoder(&self) -> &Arc<Decoder> {
        &self.decoder
    }

    /// Calls `action` with the number of the next chunk. No chunk is cut meanwhile.
    pub(crate) fn before_next_chunk<T>(&self, action: impl FnOnce(u64) -> T) -> T {
        let state = self.state.lock();
        action(state.seq)
    }

    /// Records the state of the connection of these sources.
    pub fn connected(&self, sources: &[u32], state: &ConnectionState) {
        for source in sources {
            self.clocks.lock().connected(*source, state, self.parts.clock.now());
        }
        self.parts.wakers.wake();
    }

    /// Pauses or resumes consumption. Time keeps passing during a pause.
    pub fn set_paused(&self, is_paused: bool) {
        {
            let mut state = self.state.lock();
            // Operators measure their state only when a chunk arrives.
            state.owes_chunk |= is_paused;
            if std::mem::replace(&mut state.is_state_full, is_paused) != is_paused {
                self.update_hold(&state);
            } else if !is_paused {
                return;
            }
        }
        self.parts.wakers.wake();
    }

    /// Informs the clocks whether intake is paused.
    fn update_hold(&self, state: &IntakeState) {
        let hold = if state.is_state_full || state.tickets.is_state_full {
            Some(Hold::StateLimit)
        } else if state.is_full || state.load.is_in_progress() {
            Some(Hold::Backpressure)
        } else {
            None
        };
        self.clocks.lock().hold(hold);
    }

    /// Returns whether all clocks follow arrival time, and so advance without input. `None` before the first record.
    pub fn is_by_arrival(&self) -> Option<bool> {
        self.clocks.lock().are_by_arrival()
    }

    /// Stops consuming. Input that was already consumed is still yielded before the end.
    pub fn stop(&self) {
        self.state.lock().stop();
        self.parts.wakers.wake();
    }

    /// Wakes the dataflow if an empty chunk is due, and returns the time until the next one, if any.
    pub fn next_tick(&self) -> Option<Duration> {
        let of_shelvings = self.end_shelvings();
        let due = {
            let state = self.state.lock();
            let mut messages = state.sources.iter().filter_map(OpenSource::messages);
            if let (true, Some(checkpoints)) = (state.dirty, &self.parts.checkpoints)
                && messages.any(|source| source.is_waited_for())
            {
                checkpoints.hurry();
            }
            if state.load.is_in_progress() || !state.unstored_sources.is_empty() {
                drop(state);
                self.parts.wakers.wake();
                return Some(LOAD_TICK);
            }
            let due = self.clocks.lock().next_tick(self.parts.clock.wall(), self.parts.clock.now());
            // While the sinks are full, only checkpoint chunks are cut, but the intake stays registered with the
            // ticker.
            let due = if state.is_full || state.tickets.are_awaited() { due.map(|_| Duration::MAX) } else { due };
            // A wait for a disconnected unit can end by time alone.
            let waits =
                !state.tickets.paused.is_empty() || state.merged.as_ref().is_some_and(|of| of.longest_wait().is_some());
            if waits || !state.is_full && self.clocks.lock().needs_poll(self.parts.clock.now()) {
                self.parts.wakers.wake();
            }
            let of_waits = (self.parts.routes.len() > 1).then_some(if waits { WAIT_TICK } else { Duration::MAX });
            due.into_iter().chain(of_waits).chain(of_shelvings).chain(self.checkpoint_due(&state)).min()
        };
        // A run with periodic checkpoints needs ticks, even if none is due now.
        let by_time = self.parts.checkpoints.as_ref().filter(|checkpoints| !checkpoints.is_on_demand());
        let due = due.or_else(|| by_time.map(|_| Duration::MAX))?;
        if due.is_zero() {
            self.parts.wakers.wake();
        }
        Some(due)
    }

    /// Returns the time until the next barrier is due, if one is needed.
    fn checkpoint_due(&self, state: &IntakeState) -> Option<Duration> {
        let checkpoints = self.parts.checkpoints.as_ref()?;
        if state.phase == Phase::Ended {
            return None;
        }
        let need = self.member().map_or(CheckpointNeed::None, |member| member.checkpoint_need());
        if need == CheckpointNeed::Urgent {
            checkpoints.hurry();
        }
        if state.dirty || need != CheckpointNeed::None || checkpoints.is_wanted_without_input() {
            checkpoints.due_in()
        } else {
            None
        }
    }

    /// Returns the source positions at a barrier, after the chunks that have been cut.
    fn positions(&self, state: &mut IntakeState, ended: bool) -> BarrierPositions {
        state.dirty = state.tickets.has_input() || !state.ready.is_empty();
        partitions::save(state);
        BarrierPositions {
            checkpoints: self.parts.checkpoints.clone(),
            member: self.member().map(Arc::downgrade),
            position: PendingPosition {
                known: LivePosition { ended, ..state.position.clone() },
                earlier: std::mem::take(&mut state.tickets.decoding),
                ongoing: state.tickets.decoding.clone(),
                last_times: state.carry_chains.iter().map(TimeCarryChain::last_time).collect(),
                clocks: self.clocks.clone(),
                readings: self.decoder.readings().clone(),
            },
            progress: self.parts.progress.clone(),
            taken: state.taken.clone(),
        }
    }

    /// Returns the event-time status of each source.
    pub fn clock_statuses(&self) -> Vec<ClockStatus> {
        let mut clocks = self.clocks.lock().clock_statuses(self.parts.clock.now());
        if let Some(member) = self.member() {
            member.add_clocks(&mut clocks);
        }
        clocks
    }

    /// Returns whether a broker sends no more until its messages are acknowledged.
    pub fn is_held_by_broker(&self) -> bool {
        self.sources().iter().flatten().any(|source| source.listens_on().is_none() && source.is_waited_for())
    }

    /// Returns the number of the next chunk.
    pub fn next_chunk(&self) -> u64 {
        self.state.lock().seq
    }

    /// Returns whether the intake has yielded its end.
    pub fn has_ended(&self) -> bool {
        self.state.lock().phase == Phase::Ended
    }

    /// Requests an early checkpoint of the input so far.
    pub fn hurry(&self) {
        if let Some(checkpoints) = &self.parts.checkpoints {
            checkpoints.hurry();
        }
        self.parts.wakers.wake();
    }

    /// Returns the number of messages that matched no subscription of this run.
    pub fn leftovers(&self) -> u64 {
        let of_source = |source: &OpenSource| match source {
            OpenSource::Messages(messages) => messages.leftovers(),
            OpenSource::Text(_) | OpenSource::Polled(_) => 0,
        };
        self.state.lock().sources.iter().map(of_source).sum()
    }

    /// Lets a source share chunks with others, unless something depends on the source of a chunk.
    fn allow_mixing(&self, source: &mut OpenSource) {
        let mixes = self.plan.key_clocks.is_empty();
        match source {
            OpenSource::Messages(routed) => routed.mixes = mixes,
            OpenSource::Text(text) => {
                let is_shared = self.parts.units.as_ref().is_some_and(|units| units.is_shared(text.source()));
                text.mixes = mixes && !is_shared && !self.plan.has_history() && !self.decoder.readings().is_stateful();
            }
            OpenSource::Polled(_) => {}
        }
    }

    fn push(&self, state: &mut IntakeState, inlet: u32, mut body: ChunkBody, now: Instant) {
        state.dirty = true;
        // The backlog may end before the body is cut.
        if let ChunkBody::Messages(batch) = &mut body {
            batch.has_waited =
                state.backlogs.is_unread(inlet as usize) && batch.messages.iter().any(|of| !of.is_snapshot);
        }
        if let ChunkBody::Text(TextRecords { cursor: Some(_), source, .. }) = &body {
            *state.history.queued.entry(*source).or_default() += 1;
        }
        let mut clocks = self.clocks.lock();
        match &body {
            // Without a clock, an idle source would not keep the readers of its windows waiting.
            ChunkBody::Clock { source, clock } => clocks.reached(*source, *clock, None),
            ChunkBody::Messages(batch) => {
                for source in batch.mixed.as_ref().map_or(&*batch.sources, |mixed| &mixed.sources) {
                    clocks.record_activity(*source, now);
                }
            }
            ChunkBody::MixedText(text) => text.sources().for_each(|source| clocks.record_activity(source, now)),
            ChunkBody::Text(TextRecords { source, .. })
            | ChunkBody::Refresh(_, source)
            | ChunkBody::Injected { source, .. } => {
                clocks.record_activity(*source, now);
            }
        }
        drop(clocks);
        state.ready.push_back((inlet, body));
    }
}

impl Intake for LiveIntake {
    fn pull(&self) -> PullResult {
        self.parts.wakers.set_timer(false);
        in_turn(self.turn.as_ref(), || self.next())
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.parts.wakers.add(wake);
    }
}

/// Pulls a chunk. With a `turn`, it is decoded before the next one is cut.
pub(crate) fn in_turn(turn: Option<&Mutex<()>>, pull: impl FnOnce() -> PullResult) -> PullResult {
    let turn = turn.map(Mutex::lock);
    match pull() {
        PullResult::Chunk(decode) if turn.is_some() => {
            let decoded = decode();
            PullResult::Chunk(Box::new(|| decoded))
        }
        other => other,
    }
}
