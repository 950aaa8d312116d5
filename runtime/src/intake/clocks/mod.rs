//! Advances time without records: idle sources, timers, and the empty chunks that carry time to the operators.
//!
//! A source without input for its idle timeout is excluded from watermarks. Its clock then advances with the wall
//! clock, which matters to streams whose sources are all idle. Pure: both clocks are arguments.
//!
//! Idle time counts only while a source is caught up. Input that is queued at a broker or held back by backpressure has
//! older timestamps, and would be late if the clock advanced.
//!
//! A source whose latest record had no timestamp is never idle: its clock is the wall clock. For a source that feeds an
//! absence, the silence before and during a restart counts as soon as its backlog is read (ADR 17).
//!
//! Invariant: an active source is never marked, so a watermark may lag behind the definition but not run ahead of it.

#[cfg(test)]
mod tests;

use crate::checkpoint::{LivePosition, SourcePosition};
use crate::distributed::Member;
use crate::distributed::shares::SourceReport;
use crate::order::{SourceGraph, UnitState};
use crate::source::MergedProgress;
use crate::wiring::{DEFAULT_IDLE, SourceRoute};
use rarog_connectors::connector::{Backlog, ConnectionState};
use rarog_dataflow::batch::{Chunk, IdleClock};
use rarog_dataflow::clock::{FOREVER, NEVER};
use rarog_plan::plan::{Op, Plan};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The minimum interval between empty chunks for an idle source.
const MIN_TICK: Duration = Duration::from_millis(100);
/// The maximum interval. Windows that have already waited long can tolerate a coarser tick.
const MAX_TICK: Duration = Duration::from_secs(5);
/// An idle source's clock may lag by `1 / LAG` of its idle time.
const LAG: u32 = 32;
/// How far an idle source's clock stays behind when it catches up after a restart, for messages in transit.
const TRANSIT: Duration = Duration::from_secs(1);
/// A longer pause between the messages of a session does not count as silence of its other topics.
const DELIVERY_GAP: Duration = Duration::from_millis(500);
/// A clock in a checkpoint of 0.2.0 that is further behind than this belongs to historical data.
const LIVE_CLOCK_LAG: Duration = Duration::from_secs(24 * 3600);

/// The silence of a source across a restart, until its first message after the backlog.
#[derive(Clone, Copy, Debug)]
struct ResumedSilence {
    /// How long the source had already been silent at [`SourceClock::last`].
    before: Duration,
    /// Wall-clock time, in ns.
    checkpointed_at: i64,
    backlog_read: Option<Instant>,
}

#[derive(Debug)]
struct SourceClock {
    idle_after: Duration,
    last: Instant,
    /// Largest event time so far.
    clock: Option<i64>,
    /// When `clock` last advanced.
    moved: Instant,
    /// Whether all records so far were stamped with their arrival time, and so cannot be late. `None` before the first
    /// record.
    is_by_arrival: Option<bool>,
    /// When the source connected. `None` while it is disconnected.
    connected_since: Option<Instant>,
    /// Its entry in [`Chunk::connected_since`].
    lossless_since: i64,
    /// Whether the source has been polled empty since backpressure last ended.
    is_polled: bool,
    ended: bool,
    feeds_absence: bool,
    /// Whether messages that waited at its server may still be unread.
    is_behind: bool,
    /// The number of chunks that were taken from it and are not yet decoded.
    undecoded: u32,
    /// The latest decoded chunk with records, and whether its last record had no timestamp.
    latest_chunk: u64,
    is_untimed: bool,
    resumed: Option<ResumedSilence>,
    /// The state of its units, which overrides that of its connection.
    units: Option<UnitState>,
    /// Whether the last rows of a backlog that a lookup waits for are about to be cut. Their chunks still count as backlog,
    /// because idle sources would otherwise fire at the start of these chunks.
    is_draining: bool,
    /// The event time of its read position in a merge.
    front: Option<i64>,
    endpoint: Option<usize>,
    /// The first subscription that reads it.
    subscription: Option<u32>,
    /// `None` while it is connected or not yet open.
    down_since: Option<Instant>,
    /// Whether the first connection attempt is still in progress.
    is_connecting: bool,
    /// For how long its session has delivered only other topics.
    passed_over: Duration,
    /// Whether another member reads it. It then counts as ended here, until events are injected.
    is_remote: bool,
    /// A history is behind until it has ended, and never idle.
    is_history: bool,
    /// Whether all records of the history are in earlier chunks, which the workers may not have decoded yet.
    is_history_read: bool,
}

impl SourceClock {
    fn is_overdue(&self, now: Instant) -> bool {
        // A table's idle timeout is shorter than some logins take.
        let timeout = if self.is_connecting { self.idle_after.max(DEFAULT_IDLE) } else { self.idle_after };
        self.down_since.is_some_and(|since| now.saturating_duration_since(since) >= timeout)
    }

    fn state(&self, now: Instant, is_held: bool) -> UnitState {
        match self.units {
            _ if self.ended && self.undecoded == 0 => UnitState::Ended,
            _ if self.is_history => UnitState::Backlog,
            Some(state) if state.is_behind() => state,
            None if self.connected_since.is_none() => UnitState::Disconnected { is_overdue: self.is_overdue(now) },
            _ if is_held => UnitState::Backlog,
            None if self.is_behind || !self.is_polled => UnitState::Backlog,
            _ if self.undecoded > 0 => UnitState::CaughtUp,
            Some(state) => state,
            None if now < self.idle_since() || !self.is_silent(now, is_held) => UnitState::CaughtUp,
            None => UnitState::Idle,
        }
    }

    fn idle_since(&self) -> Instant {
        self.last + self.idle_after.saturating_sub(self.caught_up().map_or(Duration::ZERO, |(before, _)| before))
    }

    /// Returns the silence before [`Self::last`] and the end of the backlog, once that is read and decoded.
    fn caught_up(&self) -> Option<(Duration, Instant)> {
        let resumed = self.resumed.filter(|_| self.undecoded == 0)?;
        Some((resumed.before, resumed.backlog_read?))
    }

    /// Returns how far the clock of an idle source has advanced.
    fn idle_progress(&self, now: Instant, transit: Duration) -> Duration {
        let Some((before, read)) = self.caught_up() else { return now.saturating_duration_since(self.idle_since()) };
        let silence = |at: Instant| before + at.saturating_duration_since(self.last);
        let missed = Some(silence(read)).filter(|missed| *missed >= self.idle_after).unwrap_or_default();
        silence(now).saturating_sub(self.idle_after).max(missed.saturating_sub(transit))
    }

    /// Returns whether no record with an earlier time than the wall clock is expected.
    fn is_at_wall_clock(&self, is_held: bool) -> bool {
        let is_current = self.connected_since.is_some() && !self.is_behind && self.is_polled && !is_held;
        self.is_untimed && self.undecoded == 0 && (is_current || self.is_by_arrival == Some(true))
    }

    /// Returns whether the source has been idle long enough to assume that no older records are pending.
    fn is_silent(&self, now: Instant, is_held: bool) -> bool {
        let is_polled = self.is_polled && !is_held;
        let is_connected_long_enough = |since| is_polled && now.saturating_duration_since(since) >= self.idle_after;
        let awaits_backlog = self.is_behind && self.feeds_absence;
        self.is_by_arrival == Some(true)
            || !awaits_backlog && self.connected_since.is_some_and(is_connected_long_enough)
    }
}

/// The event-time status of a source.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct ClockStatus {
    /// The largest event time so far.
    pub clock: Option<i64>,
    /// Whether the source is idle, and so excluded from watermarks.
    pub mark: IdleClock,
    /// The time since event time last advanced.
    pub still: Duration,
    /// The time since the last record.
    pub silent: Duration,
    /// The idle timeout.
    pub idle_after: Duration,
    pub state: UnitState,
    /// The first subscription that reads it.
    pub subscription: Option<u32>,
}

#[derive(Debug)]
struct EndpointClock {
    sources: Vec<usize>,
    last_delivery: Instant,
}

/// Tracks idle sources and timers, which advance a pipeline without input.
#[derive(Debug)]
pub struct SourceClocks {
    sources: Vec<SourceClock>,
    endpoints: Vec<EndpointClock>,
    graph: Arc<SourceGraph>,
    /// Whether the state is at its limit. Only advancing watermarks free it, so sources that are behind can be idle.
    pub is_state_full: bool,
    /// Whether any operator fires or expires state by event time.
    by_event_time: bool,
    /// Interval and initial delay of each timer, ns.
    timers: Vec<(i64, i64)>,
    /// The wall-clock time of the first chunk in ns, which is the origin of timers.
    origin: Option<i64>,
    /// Wall clock of the last chunk, ns.
    last: i64,
    last_chunk: Instant,
    /// Whether intake is paused by backpressure.
    is_held: bool,
    /// [`TRANSIT`], except with per-key clocks, which add the idle time back by themselves.
    transit: Duration,
}

/// Infers [`SourcePosition::silent_since`] and [`SourcePosition::is_untimed`] for a checkpoint of 0.2.0.
fn inferred_silence(clock: Option<i64>, started: Option<i64>, written: i64) -> (i64, bool) {
    match clock {
        None => (started.unwrap_or(written), false),
        // Arrival times have nanoseconds, which timestamps in messages rarely do.
        Some(clock) if clock <= written && elapsed(clock, written) < LIVE_CLOCK_LAG => (clock, clock % 1000 != 0),
        Some(_) => (written, false),
    }
}

impl SourceClocks {
    /// Creates the clocks of a plan, given each source's idle timeout.
    pub fn new(plan: &Plan, idle: &[Duration], now: Instant) -> SourceClocks {
        let source = |(number, idle_after): (u32, &Duration)| SourceClock {
            idle_after: *idle_after,
            last: now,
            clock: None,
            moved: now,
            is_by_arrival: None,
            connected_since: Some(now),
            lossless_since: NEVER,
            is_polled: true,
            ended: false,
            feeds_absence: plan.feeds_absence(number, idle.len()),
            is_behind: true,
            undecoded: 0,
            latest_chunk: 0,
            is_untimed: false,
            resumed: None,
            units: None,
            is_draining: false,
            front: None,
            endpoint: None,
            subscription: None,
            down_since: None,
            is_connecting: true,
            passed_over: Duration::ZERO,
            is_remote: false,
            is_history: false,
            is_history_read: false,
        };
        let by_event_time = plan.nodes.iter().any(|node| node.op.uses_watermark());
        let timers = plan.nodes.iter().filter_map(|node| match &node.op {
            Op::Timer { interval, initial_delay, .. } => Some((*interval, *initial_delay)),
            _ => None,
        });
        SourceClocks {
            sources: (0..).zip(idle).map(source).collect(),
            endpoints: Vec::new(),
            graph: Arc::default(),
            is_state_full: false,
            by_event_time,
            timers: timers.collect(),
            origin: None,
            last: i64::MIN,
            last_chunk: now,
            is_held: false,
            transit: if plan.key_clocks.is_empty() { TRANSIT } else { Duration::MAX },
        }
    }

    /// Sets how the sources are related, and the routes of each endpoint.
    pub fn set_endpoints(&mut self, graph: Arc<SourceGraph>, routes: &[Vec<SourceRoute>]) {
        self.graph = graph;
        for (endpoint, routes) in routes.iter().enumerate() {
            let sources = routes.iter().map(|route| route.source as usize).collect();
            self.endpoints.push(EndpointClock { sources, last_delivery: self.last_chunk });
            for route in routes {
                let source = &mut self.sources[route.source as usize];
                source.endpoint = Some(endpoint);
                source.is_history = route.is_history;
                source.subscription = route.subscriptions.first().copied();
            }
        }
    }

    /// Marks the sources that lose events while they are disconnected, as they were before this run began at `wall`.
    pub fn watch_connections(&mut self, plan: &Plan, routes: &[Vec<SourceRoute>], wall: i64) {
        for route in routes.iter().flatten().filter(|route| !route.is_history) {
            if route.subscriptions.iter().any(|index| plan.subscriptions[*index as usize].disconnect_is_gap) {
                self.sources[route.source as usize].lossless_since = wall;
            }
        }
    }

    /// Returns the value of [`Chunk::connected_since`].
    pub fn connected_since(&self) -> Option<Vec<i64>> {
        connected_since(self.sources.iter().map(|source| source.lossless_since))
    }

    fn state(&self, source: usize, now: Instant) -> UnitState {
        self.sources[source].state(now, self.is_held)
    }

    /// Returns the mark of a source, regardless of other sources.
    fn mark(&self, index: usize, now: Instant) -> IdleClock {
        let source = &self.sources[index];
        let may_lag = self.is_state_full || self.graph.polled.contains(&(index as u32));
        // A record without a timestamp is never late.
        let is_untimed = source.is_by_arrival == Some(true) && !source.units.is_some_and(UnitState::is_behind);
        let is_behind = self.state(index, now).is_behind() && !may_lag && !is_untimed;
        let after = |clock: i64, silence| IdleClock::RunsOn(clock.saturating_add(nanos(silence)));
        match source.clock {
            _ if source.is_history && self.state(index, now) != UnitState::Ended => {
                if source.is_history_read {
                    IdleClock::Idle
                } else {
                    IdleClock::Active
                }
            }
            Some(clock) if source.ended && self.graph.is_endless && !source.is_remote => {
                after(clock, source.idle_progress(now, self.transit))
            }
            _ if source.ended => IdleClock::Idle,
            // A session keeps the order of its topics, so one of them can be quiet within a backlog.
            clock if is_behind && source.passed_over > source.idle_after => {
                clock.map_or(IdleClock::Idle, |clock| after(clock, source.passed_over - source.idle_after))
            }
            _ if is_behind || source.units.is_some_and(UnitState::is_active) => IdleClock::Active,
            _ if source.is_at_wall_clock(self.is_held) => IdleClock::AtWallClock(self.wall(now)),
            _ if now < source.idle_since() => IdleClock::Active,
            Some(clock) if source.is_silent(now, self.is_held) => after(clock, source.idle_progress(now, self.transit)),
            // Downstream readers of its windows keep waiting for them.
            Some(clock) if !may_lag && source.connected_since.is_some() => IdleClock::RunsOn(clock),
            _ => IdleClock::Idle,
        }
    }

    fn states_and_marks(&self, now: Instant) -> (Vec<UnitState>, Vec<IdleClock>) {
        let (states, mut marks): (Vec<_>, Vec<_>) =
            (0..self.sources.len()).map(|source| (self.state(source, now), self.mark(source, now))).unzip();
        self.graph.release_overdue(&states, &mut marks);
        self.graph.await_tables(&states, |source| self.sources[source].clock.unwrap_or(NEVER), &mut marks);
        (states, marks)
    }

    /// Keeps only the sources that this member reads, and the timers only at the primary.
    pub(crate) fn restrict_to(&mut self, member: &Member) {
        for (source, reader) in self.sources.iter_mut().zip(&member.units.sources) {
            source.is_remote = !reader.includes(member.layout.process);
            source.ended = source.is_remote;
        }
        self.timers.retain(|_| member.is_primary());
    }

    /// Returns each source's report for the primary, without the backlog end.
    pub(crate) fn reports(&self, now: Instant) -> impl Iterator<Item = Option<SourceReport>> {
        self.sources.iter().enumerate().map(move |(index, source)| {
            // The topics of a session are paused together.
            let of_endpoint =
                || self.endpoints[source.endpoint?].sources.iter().filter_map(|of| self.sources[*of].clock).max();
            (!(source.is_remote && source.ended)).then(|| SourceReport {
                mark: if source.undecoded > 0 { IdleClock::Active } else { self.mark(index, now) },
                clock: source.clock,
                state: self.state(index, now),
                front: source.front.or_else(of_endpoint).unwrap_or(NEVER),
                backlog_end: None,
                connected_since: if source.is_remote { NEVER } else { source.lossless_since },
            })
        })
    }

    /// Returns the largest event time of a source.
    pub fn clock(&self, source: u32) -> Option<i64> {
        self.sources.get(source as usize)?.clock
    }

    /// Converts an instant to wall-clock time in ns. For the instant of the last chunk, it is exactly that chunk's time.
    fn wall(&self, at: Instant) -> i64 {
        let after = at.saturating_duration_since(self.last_chunk);
        let before = self.last_chunk.saturating_duration_since(at);
        self.last.saturating_add(nanos(after)).saturating_sub(nanos(before))
    }

    /// Writes the wall-clock origin of timers and the clock of each source into a position.
    pub fn save(&self, position: &mut LivePosition) {
        position.timers = self.origin;
        for (saved, source) in position.sources.iter_mut().zip(&self.sources) {
            let before = source.resumed.map_or(0, |resumed| nanos(resumed.before));
            (saved.clock, saved.is_untimed) = (source.clock, source.is_untimed);
            saved.silent_since = Some(self.wall(source.last).saturating_sub(before));
        }
    }

    pub fn clock_statuses(&self, now: Instant) -> Vec<ClockStatus> {
        let (states, marks) = self.states_and_marks(now);
        let standing = |(index, source): (usize, &SourceClock)| ClockStatus {
            state: states[index],
            subscription: source.subscription,
            clock: source.clock,
            mark: marks[index],
            still: now.saturating_duration_since(source.moved),
            silent: now.saturating_duration_since(source.last),
            idle_after: source.idle_after,
        };
        self.sources.iter().enumerate().map(standing).collect()
    }

    /// Restores what [`Self::save`] wrote into a checkpoint at the time `written`. `wall` is the current time, in ns.
    pub fn resume(&mut self, position: &LivePosition, written: Option<i64>, wall: i64) {
        self.origin = position.timers;
        for (source, &SourcePosition { clock, silent_since, is_untimed, .. }) in
            self.sources.iter_mut().zip(&position.sources)
        {
            (source.clock, source.is_untimed) = (clock, is_untimed);
            let Some(written) = written.filter(|_| source.feeds_absence) else { continue };
            let inferred = || inferred_silence(clock, position.timers, written);
            let (since, is_untimed) = silent_since.map_or_else(inferred, |since| (since, is_untimed));
            source.is_untimed = is_untimed;
            source.resumed =
                Some(ResumedSilence { before: elapsed(since, wall), checkpointed_at: written, backlog_read: None });
        }
    }

    /// Records that these sources continue where they stopped, as files do, so that no time has passed for them.
    pub fn ignore_downtime(&mut self, sources: &[u32]) {
        for source in sources {
            let Some(source) = self.sources.get_mut(*source as usize) else { continue };
            (source.resumed, source.is_untimed) = (None, false);
        }
    }

    /// Records a change of the backlog of these sources. Initially it is unread.
    pub fn set_backlog(&mut self, sources: &[u32], backlog: Backlog, now: Instant) {
        for source in sources {
            let Some(source) = self.sources.get_mut(*source as usize) else { continue };
            source.is_behind = backlog == Backlog::Unread;
            source.passed_over = Duration::ZERO;
            let resumed = source.resumed.as_mut().filter(|of| of.backlog_read.is_none() && !source.is_behind);
            let Some(resumed) = resumed else { continue };
            resumed.backlog_read = Some(now);
            if backlog == Backlog::Read {
                // The server queued messages during the downtime, so that time counts as connected.
                source.connected_since = now.checked_sub(source.idle_after).or(source.connected_since);
            }
        }
    }

    /// Returns whether anything is triggered by the wall clock alone.
    pub fn has_timers(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Records that a source has delivered records.
    pub fn record_activity(&mut self, source: u32, now: Instant) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            // A message in the backlog was sent earlier; `reached` estimates when.
            source.resumed = source.resumed.filter(|resumed| resumed.backlog_read.is_none());
            if let Some(resumed) = &mut source.resumed {
                resumed.before += now.saturating_duration_since(source.last);
            }
            source.ended &= !source.is_remote;
            source.last = now;
            source.passed_over = Duration::ZERO;
            source.undecoded += 1;
        }
    }

    /// Records that a chunk announced by [`Self::record_activity`] is decoded, and whether its last record, if any, had
    /// no timestamp.
    pub fn decoded(&mut self, source: u32, chunk: u64, is_untimed: Option<bool>) {
        let Some(source) = self.sources.get_mut(source as usize) else { return };
        source.undecoded = source.undecoded.saturating_sub(1);
        if let Some(is_untimed) = is_untimed.filter(|_| chunk >= source.latest_chunk) {
            (source.latest_chunk, source.is_untimed) = (chunk, is_untimed);
        }
    }

    /// Updates the clocks from a decoded chunk. `is_untimed` refers to its last record.
    pub fn decoded_chunk(&mut self, chunk: &Chunk, is_untimed: Option<bool>) {
        let Some(mixed) = &chunk.mixed else {
            self.reached(chunk.source, chunk.clocks.last().copied().unwrap_or(NEVER), chunk.now);
            return self.decoded(chunk.source, chunk.seq, is_untimed);
        };
        for &source in &mixed.sources {
            let times = || mixed.records_of(source).map(|(_, time)| time).filter(|time| *time != NEVER);
            self.reached(source, times().max().unwrap_or(NEVER), chunk.now);
            self.decoded(source, chunk.seq, times().next_back().map(|time| Some(time) == chunk.now));
        }
    }

    pub fn connected(&mut self, source: u32, state: &ConnectionState, now: Instant, wall: i64) {
        if *state == ConnectionState::Connected
            && self.sources.get(source as usize).is_some_and(|of| of.is_overdue(now))
        {
            // After a shared outage, the first source to reconnect restarts the others' idle timeouts.
            for (other, clock) in (0..).zip(&mut self.sources) {
                if self.graph.relations.share_operator(source, other) {
                    clock.down_since = clock.down_since.map(|_| now);
                }
            }
        }
        let Some(source) = self.sources.get_mut(source as usize).filter(|source| !source.is_remote) else { return };
        let is_connected = *state == ConnectionState::Connected;
        source.connected_since = is_connected.then(|| source.connected_since.unwrap_or(now));
        source.lossless_since = match source.lossless_since {
            NEVER => NEVER,
            FOREVER if is_connected => wall,
            since if is_connected => since,
            _ => FOREVER,
        };
        source.is_connecting = *state == ConnectionState::Connecting;
        source.passed_over = Duration::ZERO;
        if !source.is_connecting {
            source.down_since = (!is_connected).then(|| source.down_since.unwrap_or(now));
        }
    }

    /// Records that the sources are open, and have begun to connect.
    pub fn opened(&mut self, now: Instant) {
        for source in self.sources.iter_mut().filter(|source| source.connected_since.is_none()) {
            source.down_since.get_or_insert(now);
        }
    }

    /// Returns whether an endpoint has been disconnected for longer than the idle timeout of its sources.
    pub fn is_overdue(&self, endpoint: usize, now: Instant) -> bool {
        let mut sources = self.endpoints[endpoint].sources.iter().map(|source| &self.sources[*source]);
        sources.all(|source| source.is_remote || source.is_overdue(now))
    }

    /// Returns whether the latest record of each source of an endpoint had a timestamp; `None` before the first.
    pub fn has_timestamps(&self, endpoint: usize) -> Option<bool> {
        let sources = || self.endpoints[endpoint].sources.iter().map(|source| &self.sources[*source]);
        sources().any(|source| source.clock.is_some()).then(|| !sources().any(|source| source.is_untimed))
    }

    /// Sets the state of an endpoint that is read on its own.
    pub fn set_endpoint(&mut self, endpoint: usize, state: Option<UnitState>) {
        for source in self.endpoints.get(endpoint).into_iter().flat_map(|endpoint| &endpoint.sources) {
            self.sources[*source].units = state;
        }
    }

    pub fn set_merged(&mut self, progress: &[MergedProgress], has_released: bool) {
        for progress in progress {
            let source = &mut self.sources[progress.source as usize];
            source.is_draining = has_released
                && !source.is_draining
                && source.units.is_some_and(UnitState::is_behind)
                && !progress.state.is_some_and(UnitState::is_behind)
                && self.graph.relations.has_awaited_rows(progress.source);
            source.units = if source.is_draining { Some(UnitState::Backlog) } else { progress.state };
            source.front = progress.front;
        }
    }

    /// Records that a session delivered messages. [`Self::record_activity`] then identifies their sources.
    pub fn delivered(&mut self, endpoint: usize, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(endpoint) else { return };
        let gap = now.saturating_duration_since(std::mem::replace(&mut endpoint.last_delivery, now));
        for source in &endpoint.sources {
            self.sources[*source].passed_over += gap.min(DELIVERY_GAP);
        }
    }

    /// Records that consumption of the sources is paused or resumed.
    pub fn hold(&mut self, is_held: bool) {
        if std::mem::replace(&mut self.is_held, is_held) && !is_held {
            for source in &mut self.sources {
                source.is_polled = false;
            }
        }
    }

    /// Records that these sources have no buffered input, so their silence is real. Returns whether that is now known
    /// of all sources.
    pub fn found_empty(&mut self, sources: &[u32]) -> bool {
        for source in sources {
            if let Some(source) = self.sources.get_mut(*source as usize) {
                source.is_polled = true;
            }
        }
        self.sources.iter().all(|source| source.is_polled || source.ended)
    }

    /// Returns whether all clocks follow arrival time, and so advance without input. `None` before the first record.
    pub fn are_by_arrival(&self) -> Option<bool> {
        if self.sources.iter().all(|source| source.ended) {
            return Some(true);
        }
        // Sources without any records are ignored.
        self.sources
            .iter()
            .filter(|source| !source.ended)
            .filter_map(|source| source.is_by_arrival)
            .reduce(|a, b| a && b)
    }

    /// Records the largest event time of a source's records and their wall-clock arrival time.
    pub fn reached(&mut self, source: u32, clock: i64, arrival: Option<i64>) {
        let Some(source) = self.sources.get_mut(source as usize).filter(|_| clock != NEVER) else { return };
        source.is_by_arrival = Some(source.is_by_arrival != Some(false) && arrival == Some(clock));
        if let Some(resumed) = &mut source.resumed {
            resumed.before = match source.clock {
                Some(previous) => resumed.before.saturating_sub(elapsed(previous, clock)),
                // The sender's clock may lag, so the record may have been sent just now.
                None if elapsed(clock, resumed.checkpointed_at) > source.idle_after => Duration::ZERO,
                None => resumed.before.min(elapsed(clock, arrival.unwrap_or(clock))),
            };
        }
        if source.clock < Some(clock) {
            (source.clock, source.moved) = (Some(clock), source.last);
        }
    }

    /// Records that a source has ended.
    pub fn ended(&mut self, source: u32) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.ended = true;
        }
    }

    /// Returns the sources that have ended, but whose last chunks are not decoded yet.
    pub fn ending(&self) -> impl Iterator<Item = u32> {
        (0..).zip(&self.sources).filter(|(_, source)| source.ended && source.undecoded > 0).map(|(index, _)| index)
    }

    pub fn end_history(&mut self, source: u32) {
        self.sources[source as usize].is_history_read = true;
    }

    /// Returns whether all sources except the `passive` ones have ended and nothing else can produce records.
    pub fn all_ended(&self, passive: &[u32]) -> bool {
        !self.sources.is_empty()
            && (0..).zip(&self.sources).all(|(number, source)| source.ended || passive.contains(&number))
    }

    /// Records that a chunk was cut at this wall-clock time, in ns.
    pub fn cut(&mut self, wall: i64, now: Instant) {
        self.origin.get_or_insert(wall);
        self.last = wall;
        self.last_chunk = now;
    }

    /// Sets the marks of a chunk, and the ended sources that follow it.
    pub fn mark_chunk(&self, chunk: &mut Chunk, now: Instant) {
        let (states, mut marks) = self.states_and_marks(now);
        chunk.follows = self.graph.follow_ended(chunk.source, &states, &mut marks).map(Arc::new);
        chunk.idle = marks.iter().any(|mark| *mark != IdleClock::Active).then(|| Arc::new(marks));
    }

    /// Returns the source to attribute an empty chunk to.
    pub fn active_source(&self, now: Instant) -> u32 {
        let (states, marks) = self.states_and_marks(now);
        SourceGraph::time_source(&states, &marks)
    }

    /// Returns the time until the next empty chunk is due.
    pub fn next_tick(&self, wall: i64, now: Instant) -> Option<Duration> {
        let timers = self.timers.iter().map(|timer| self.next_timer(*timer, wall));
        let can_run_on = |source: &SourceClock| !source.ended || self.graph.is_endless && !source.is_remote;
        let silences = self.sources.iter().filter(|source| self.by_event_time && can_run_on(source));
        let silences = silences.map(|source| {
            let since = if source.is_untimed { source.last } else { source.idle_since() };
            let due = match now.checked_duration_since(since) {
                // The source has just become idle, so the watermark can advance without it.
                _ if self.last_chunk < since => since,
                Some(silence) => self.last_chunk + (silence / LAG).clamp(MIN_TICK, MAX_TICK),
                None => since,
            };
            due.saturating_duration_since(now)
        });
        timers.chain(silences).min()
    }

    fn next_timer(&self, timer: (i64, i64), wall: i64) -> Duration {
        let (interval, delay) = timer;
        let Some(origin) = self.origin else { return Duration::ZERO };
        let first = origin.saturating_add(delay);
        let passed = self.last.saturating_sub(first);
        let next = if passed < 0 {
            first
        } else {
            first.saturating_add((passed / interval.max(1) + 1).saturating_mul(interval.max(1)))
        };
        Duration::from_nanos(next.saturating_sub(wall).max(0).unsigned_abs())
    }
}

/// Returns `None` if no source loses events while it is disconnected.
pub(crate) fn connected_since(sources: impl Iterator<Item = i64> + Clone) -> Option<Vec<i64>> {
    sources.clone().any(|since| since != NEVER).then(|| sources.collect())
}

fn elapsed(from: i64, to: i64) -> Duration {
    Duration::from_nanos(to.saturating_sub(from).max(0).unsigned_abs())
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
