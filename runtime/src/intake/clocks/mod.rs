//! Keeps the facts about each source, and decides when an empty chunk is due for idle sources and timers. Pure: both clocks
//! are arguments.
//!
//! Idle time counts only while a source is caught up. Input that is queued at a broker or held back by backpressure has
//! older timestamps, and would be late if the clock advanced. So has input behind a stalled link; see [`listening`].
//!
//! A source whose latest record had no timestamp is never idle: its clock is the wall clock. For a source that feeds an
//! absence, the silence before and during a restart counts as soon as its backlog is read (ADR 17).
//!
//! Invariant: a source with input is reported as active, so a watermark may lag behind the definition but not run ahead.

mod listened;
mod listening;
mod outages;
mod source;
#[cfg(test)]
mod tests;

use super::units::UnitReader;
use crate::checkpoint::{LivePosition, SourcePosition};
use crate::order::{Activity, SourceGraph, SourceReport, SourceTimes, UnitState};
use crate::source::MergedProgress;
use crate::wiring::SourceRoute;
pub use listening::LinkNeed;
use listening::{LatestPing, OwedAnswer};
pub use outages::Queueing;
use rarog_connectors::connector::{Backlog, ConnectionState};
use rarog_dataflow::batch::{Chunk, IdleClock, Timing};
use rarog_dataflow::state::time::NEVER;
use rarog_plan::plan::{Op, Plan};
use source::{Connection, Reader, ResumedSilence, SourceClock};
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

/// When the records of a chunk have arrived.
#[derive(Clone, Copy, Debug)]
pub struct ChunkArrival {
    /// The wall-clock time, in ns.
    pub time: i64,
    /// That of the record with the highest event time.
    pub timing: Timing,
}

impl ChunkArrival {
    pub fn of(chunk: &Chunk) -> Option<ChunkArrival> {
        let time = chunk.now?;
        let is_highest = chunk.arrival_time().is_some_and(|arrival| chunk.clocks.last() == Some(&arrival));
        Some(ChunkArrival { time, timing: if is_highest { Timing::Arrival } else { Timing::Timestamp } })
    }
}

/// Why the sources are not consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// A sink is full, or tables are loading.
    Backpressure,
    /// Only advancing watermarks free the state, so sources that are behind can be idle.
    StateLimit,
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
    /// When a delivery or the answer to a ping was last noticed.
    heard: Instant,
    ping: Option<LatestPing>,
    /// When its server was asked for the end offsets that it has reported.
    offsets_asked: Option<Instant>,
    /// Set if its server is asked for answers.
    owed: Option<OwedAnswer>,
    /// Until when its senders may still be returning from an outage.
    senders_back: Option<Instant>,
    /// The latest poll, if its server has no known backlog and its absences follow the wall clock.
    polled: Option<Instant>,
}

/// Tracks idle sources and timers, which advance a pipeline without input.
#[derive(Debug)]
pub struct SourceClocks {
    sources: Vec<SourceClock>,
    endpoints: Vec<EndpointClock>,
    graph: Arc<SourceGraph>,
    hold: Option<Hold>,
    /// Whether any operator fires or expires state by event time.
    by_event_time: bool,
    /// Interval and initial delay of each timer, ns.
    timers: Vec<(i64, i64)>,
    /// The wall-clock time of the first chunk in ns, which is the origin of timers.
    origin: Option<i64>,
    /// Wall clock of the last chunk, ns.
    last: Option<i64>,
    /// When the last chunk was cut, or else when this run began.
    last_chunk: Instant,
    /// The wall-clock time at which this run began, in ns.
    resumed_at: i64,
    has_key_clocks: bool,
}

impl SourceClocks {
    /// Creates the clocks of a plan, given each source's idle timeout.
    pub fn new(plan: &Plan, idle: &[Duration], now: Instant) -> SourceClocks {
        let source =
            |(number, after): (u32, &Duration)| SourceClock::new(*after, plan.feeds_absence(number, idle.len()), now);
        let by_event_time = plan.nodes.iter().any(|node| node.op.uses_watermark());
        let timers = plan.nodes.iter().filter_map(|node| match &node.op {
            Op::Timer { interval, initial_delay, .. } => Some((*interval, *initial_delay)),
            _ => None,
        });
        SourceClocks {
            sources: (0..).zip(idle).map(source).collect(),
            endpoints: Vec::new(),
            graph: Arc::default(),
            hold: None,
            by_event_time,
            timers: timers.collect(),
            origin: None,
            last: None,
            last_chunk: now,
            resumed_at: 0,
            has_key_clocks: plan.key_clocks.iter().any(|clock| !clock.operators.is_empty()),
        }
    }

    /// Sets how the sources are related, and the routes of each endpoint.
    pub fn set_endpoints(&mut self, graph: Arc<SourceGraph>, routes: &[Vec<SourceRoute>]) {
        self.graph = graph;
        for (endpoint, routes) in routes.iter().enumerate() {
            let sources = routes.iter().map(|route| route.source as usize).collect();
            self.endpoints.push(EndpointClock {
                sources,
                last_delivery: self.last_chunk,
                heard: self.last_chunk,
                ping: None,
                offsets_asked: None,
                owed: None,
                senders_back: None,
                polled: None,
            });
            for route in routes {
                let source = &mut self.sources[route.source as usize];
                source.endpoint = Some(endpoint);
                source.reader = if route.is_history { Reader::History } else { Reader::Live };
                source.listened.is_file = route.is_history;
                source.subscription = route.subscriptions.first().copied();
            }
        }
    }

    fn activity(&self, index: usize, now: Instant) -> Activity {
        let source = &self.sources[index];
        match source.reader {
            _ if source.undecoded > 0 => Activity::Active,
            Reader::History => Activity::Active,
            Reader::Ended if self.graph.is_endless => Activity::Silent(source.idle_progress(now)),
            Reader::Ended | Reader::Remote => Activity::Absent,
            Reader::Live | Reader::Injected => {
                let may_lag = self.hold == Some(Hold::StateLimit) || self.graph.polled.contains(&(index as u32));
                source.activity(now, self.hold, may_lag)
            }
        }
    }

    /// Keeps only the sources that a member reads, and the timers only at the primary.
    pub(crate) fn restrict_to(&mut self, member: usize, readers: &[UnitReader]) {
        for (source, _) in self.sources.iter_mut().zip(readers).filter(|(_, reader)| !reader.includes(member)) {
            source.reader = Reader::Remote;
        }
        if member > 0 {
            self.remove_timers();
        }
    }

    pub(crate) fn remove_timers(&mut self) {
        self.timers.clear();
    }

    /// Returns the report on each source that this member reads, without the backlog end.
    pub(crate) fn reports(&self, now: Instant) -> impl Iterator<Item = Option<SourceReport>> {
        let states_listening = self.states_listening();
        self.sources.iter().enumerate().map(move |(index, source)| {
            // The topics of a session are paused together.
            let of_endpoint =
                || self.endpoints[source.endpoint?].sources.iter().filter_map(|of| self.sources[*of].clock).max();
            if source.reader == Reader::Remote {
                return None;
            }
            Some(SourceReport {
                activity: self.activity(index, now),
                clock: source.clock,
                state: source.state(now, self.hold),
                front: source.front.or_else(of_endpoint).unwrap_or(NEVER),
                backlog_end: None,
                listened: (states_listening && !source.reader.is_remote()).then(|| self.listened(source)),
                outage: if source.reader.is_remote() {
                    None
                } else {
                    source.link.as_ref().and_then(|link| link.report(index as u32, self.wall(now)))
                },
            })
        })
    }

    /// Returns the time that a sequencer would compute from these reports alone.
    fn times(&self, now: Instant) -> SourceTimes {
        let mut times = SourceTimes::new(1, self.graph.clone(), self.sources.iter().map(|_| false));
        times.advance_wall_clock(self.wall(now));
        times.adopt(0, &Vec::from_iter(self.reports(now)));
        times
    }

    /// Returns the largest event time of a source.
    pub fn clock(&self, source: u32) -> Option<i64> {
        self.sources.get(source as usize)?.clock
    }

    /// Converts an instant to wall-clock time in ns. For the instant of the last chunk, it is exactly that chunk's time.
    fn wall(&self, at: Instant) -> i64 {
        let after = at.saturating_duration_since(self.last_chunk);
        let before = self.last_chunk.saturating_duration_since(at);
        self.last.unwrap_or(self.resumed_at).saturating_add(nanos(after)).saturating_sub(nanos(before))
    }

    /// Writes the wall-clock origin of timers and the clock of each source into a position.
    pub fn save(&self, position: &mut LivePosition) {
        let wall = self.wall(self.last_chunk);
        position.timers = self.origin;
        for ((index, saved), source) in (0..).zip(&mut position.sources).zip(&self.sources) {
            saved.outage = source.link.as_ref().and_then(|link| link.unfinished(index, wall));
            let before = source.resumed.map_or(0, |resumed| nanos(resumed.before));
            (saved.clock, saved.is_untimed) = (source.clock, source.latest_timing == Timing::Arrival);
            saved.is_best_effort = source.link.as_ref().is_some_and(|link| link.queueing == Queueing::Drops);
            saved.silent_since = Some(self.wall(source.last).saturating_sub(before));
        }
    }

    pub fn clock_statuses(&self, now: Instant) -> Vec<ClockStatus> {
        let marks = self.times(now).marks();
        let standing = |(index, source): (usize, &SourceClock)| ClockStatus {
            state: match &source.link {
                Some(link) if link.awaits_senders(self.wall(now)) => {
                    source.state(now, self.hold).min(UnitState::Backlog)
                }
                _ => source.state(now, self.hold),
            },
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
        self.resumed_at = wall;
        for (source, saved) in position.sources.iter().enumerate().take(self.sources.len()) {
            if let Some(outage) = saved.outage {
                self.resume_outage(source, outage, wall);
            }
        }
        for (source, &SourcePosition { clock, silent_since, is_untimed, is_best_effort, .. }) in
            self.sources.iter_mut().zip(&position.sources)
        {
            source.clock = clock;
            source.latest_timing = stored_timing(is_untimed);
            if let (Some(link), true) = (&mut source.link, is_best_effort) {
                link.queueing = Queueing::Drops;
            }
            let (Some(written), true) = (written, source.feeds_absence) else { continue };
            // A source that has no position yet has been silent since the first chunk.
            let since = silent_since.or(position.timers).unwrap_or(written);
            source.resumed =
                Some(ResumedSilence { before: elapsed(since, wall), checkpointed_at: written, backlog_read: None });
        }
    }

    /// Records that these sources continue where they stopped, as finished files do, so that no time has passed for them.
    pub fn ignore_downtime(&mut self, sources: &[u32]) {
        for source in sources {
            let Some(source) = self.sources.get_mut(*source as usize) else { continue };
            source.resumed = None;
            source.link = None;
            source.latest_timing = Timing::Timestamp;
        }
    }

    /// Records that a followed file was silent during the downtime, unless it has a record within its idle time from now.
    pub fn defer_downtime(&mut self, source: u32, now: Instant) {
        let Some(source) = self.sources.get_mut(source as usize) else { return };
        source.link = None;
        source.latest_timing = Timing::Timestamp;
        if let Some(resumed) = &mut source.resumed {
            resumed.backlog_read = now.checked_add(source.idle_after);
        }
    }

    /// Records a change of the backlog of these sources. Initially it is unread.
    pub fn set_backlog(&mut self, sources: &[u32], backlog: Backlog, now: Instant) {
        for source in sources {
            let Some(source) = self.sources.get_mut(*source as usize) else { continue };
            source.backlog = backlog;
            source.passed_over = Duration::ZERO;
            let resumed =
                source.resumed.as_mut().filter(|resumed| resumed.backlog_read.is_none() && backlog != Backlog::Unread);
            let Some(resumed) = resumed else { continue };
            resumed.backlog_read = Some(now);
            if let (Backlog::Read, Some(since)) = (backlog, now.checked_sub(source.idle_after)) {
                // The server queued messages during the downtime, so that time counts as connected.
                source.connection = Connection::Up(since);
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
            if source.reader == Reader::Remote {
                source.reader = Reader::Injected;
            }
            source.last = now;
            source.passed_over = Duration::ZERO;
            source.undecoded += 1;
        }
    }

    /// Records that a chunk announced by [`Self::record_activity`] is decoded, with the timing of its last record.
    pub fn decoded(&mut self, source: u32, chunk: u64, timing: Option<Timing>) {
        let Some(source) = self.sources.get_mut(source as usize) else { return };
        source.undecoded = source.undecoded.saturating_sub(1);
        source.listened.decoded += 1;
        if let Some(timing) = timing
            && chunk >= source.latest_chunk
        {
            source.latest_chunk = chunk;
            source.latest_timing = timing;
        }
    }

    /// Updates the clocks from a decoded chunk. `timing` is that of its last record.
    pub fn decoded_chunk(&mut self, chunk: &Chunk, timing: Option<Timing>) {
        let Some(mixed) = &chunk.mixed else {
            self.reached(chunk.source, chunk.clocks.last().copied().unwrap_or(NEVER), ChunkArrival::of(chunk));
            return self.decoded(chunk.source, chunk.seq, timing);
        };
        for &source in &mixed.sources {
            let records = || mixed.records_of(source).filter(|(_, time)| *time != NEVER);
            let timing_of = |(record, _): (usize, i64)| chunk.untimed.timing(record as u32);
            if let Some(highest) = records().max_by_key(|(_, time)| *time) {
                self.reached(
                    source,
                    highest.1,
                    chunk.now.map(|time| ChunkArrival { time, timing: timing_of(highest) }),
                );
            }
            self.decoded(source, chunk.seq, records().next_back().map(timing_of));
        }
    }

    pub fn connected(&mut self, source: u32, state: &ConnectionState, now: Instant) {
        let is_connected = *state == ConnectionState::Connected;
        if is_connected && self.sources.get(source as usize).is_some_and(|source| source.is_overdue(now)) {
            // After a shared outage, the first source to reconnect restarts the others' idle timeouts.
            for (other, clock) in (0..).zip(&mut self.sources) {
                if let Connection::Connecting(Some(since)) | Connection::Down(since) = &mut clock.connection
                    && self.graph.relations.share_operator(source, other)
                {
                    *since = now;
                }
            }
        }
        let index = source as usize;
        let Some(source) = self.sources.get_mut(index).filter(|source| !source.reader.is_remote()) else { return };
        source.connection = match state {
            ConnectionState::Connected => Connection::Up(source.connection.up_since().unwrap_or(now)),
            ConnectionState::Connecting => Connection::Connecting(source.connection.down_since()),
            _ => Connection::Down(source.connection.down_since().unwrap_or(now)),
        };
        source.passed_over = Duration::ZERO;
        if !is_connected && !state.is_final() {
            self.disconnect(index, state, now);
        }
    }

    /// Records that the sources are open, and have begun to connect.
    pub fn opened(&mut self, now: Instant) {
        for source in &mut self.sources {
            if let Connection::Connecting(since) = &mut source.connection {
                since.get_or_insert(now);
            }
        }
    }

    /// Returns whether an endpoint has been disconnected for longer than the idle timeout of its sources.
    pub fn is_overdue(&self, endpoint: usize, now: Instant) -> bool {
        let mut sources = self.endpoints[endpoint].sources.iter().map(|source| &self.sources[*source]);
        sources.all(|source| source.reader.is_remote() || source.is_overdue(now))
    }

    /// Returns whether the latest record of each source of an endpoint had a timestamp; `None` before the first.
    pub fn has_timestamps(&self, endpoint: usize) -> Option<bool> {
        let sources = || self.endpoints[endpoint].sources.iter().map(|source| &self.sources[*source]);
        sources()
            .any(|source| source.clock.is_some())
            .then(|| sources().all(|source| source.latest_timing == Timing::Timestamp))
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
    pub fn hold(&mut self, hold: Option<Hold>) {
        if std::mem::replace(&mut self.hold, hold).is_some() && hold.is_none() {
            for source in &mut self.sources {
                // The source of injected events has no endpoint to poll.
                source.is_polled = source.endpoint.is_none();
            }
        }
    }

    /// Records that an endpoint has no buffered input, so the silence of its sources is real.
    pub fn found_empty(&mut self, endpoint: usize) {
        for source in self.endpoints.get(endpoint).into_iter().flat_map(|endpoint| &endpoint.sources) {
            self.sources[*source].is_polled = true;
        }
    }

    /// Returns whether all clocks follow arrival time, and so advance without input. `None` before the first record.
    pub fn are_by_arrival(&self) -> Option<bool> {
        let open = || self.sources.iter().filter(|source| !source.reader.has_ended());
        if open().next().is_none() {
            return Some(true);
        }
        // Sources without any records are ignored.
        open().filter_map(|source| Some(source.overall_timing? == Timing::Arrival)).reduce(|one, other| one && other)
    }

    /// Records the largest event time of a source's records.
    pub fn reached(&mut self, source: u32, clock: i64, arrival: Option<ChunkArrival>) {
        let (Some(source), true) = (self.sources.get_mut(source as usize), clock != NEVER) else { return };
        if source.overall_timing != Some(Timing::Timestamp) {
            source.overall_timing = Some(arrival.map_or(Timing::Timestamp, |arrival| arrival.timing));
        }
        if let Some(resumed) = &mut source.resumed {
            resumed.before = match source.clock {
                Some(previous) => resumed.before.saturating_sub(elapsed(previous, clock)),
                // The sender's clock may lag, so the record may have been sent just now.
                None if elapsed(clock, resumed.checkpointed_at) > source.idle_after => Duration::ZERO,
                None => resumed.before.min(elapsed(clock, arrival.map_or(clock, |arrival| arrival.time))),
            };
        }
        if source.clock < Some(clock) {
            (source.clock, source.moved) = (Some(clock), source.last);
        }
    }

    /// Records that a source has ended.
    pub fn ended(&mut self, source: u32) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.reader = if source.reader.is_remote() { Reader::Remote } else { Reader::Ended };
        }
    }

    /// Returns the sources that have ended, but whose last chunks are not decoded yet.
    pub fn ending(&self) -> impl Iterator<Item = u32> {
        (0..)
            .zip(&self.sources)
            .filter(|(_, source)| source.reader.has_ended() && source.undecoded > 0)
            .map(|(index, _)| index)
    }

    /// Returns whether all sources except the `passive` ones have ended and nothing else can produce records.
    pub fn all_ended(&self, passive: &[u32]) -> bool {
        !self.sources.is_empty()
            && (0..).zip(&self.sources).all(|(number, source)| source.reader.has_ended() || passive.contains(&number))
    }

    /// Records that a chunk was cut at this wall-clock time, in ns.
    pub fn cut(&mut self, wall: i64, now: Instant) {
        self.origin.get_or_insert(wall);
        self.last = Some(wall);
        self.last_chunk = now;
    }

    /// Returns the time until the next empty chunk is due.
    pub fn next_tick(&self, wall: i64, now: Instant) -> Option<Duration> {
        let timers = self.timers.iter().map(|timer| self.next_timer(*timer, wall));
        let can_run_on = |source: &SourceClock| {
            !source.reader.has_ended() || self.graph.is_endless && source.reader == Reader::Ended
        };
        let silences = self.sources.iter().filter(|source| self.by_event_time && can_run_on(source));
        let silences = silences.map(|source| {
            let is_running =
                source.latest_timing == Timing::Arrival || self.has_key_clocks && !self.listened(source).is_file;
            let since = if is_running { source.last } else { source.idle_since() };
            let due = match now.checked_duration_since(since) {
                // The source has just become idle, so the watermark can advance without it.
                _ if self.last_chunk < since => since,
                Some(silence) => self.last_chunk + tick_interval(silence),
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
        let passed = self.last.unwrap_or(NEVER).saturating_sub(first);
        let next = if passed < 0 {
            first
        } else {
            first.saturating_add((passed / interval.max(1) + 1).saturating_mul(interval.max(1)))
        };
        Duration::from_nanos(next.saturating_sub(wall).max(0).unsigned_abs())
    }
}

fn tick_interval(silence: Duration) -> Duration {
    (silence / LAG).clamp(MIN_TICK, MAX_TICK)
}

fn stored_timing(is_untimed: bool) -> Timing {
    if is_untimed { Timing::Arrival } else { Timing::Timestamp }
}

fn elapsed(from: i64, to: i64) -> Duration {
    Duration::from_nanos(to.saturating_sub(from).max(0).unsigned_abs())
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
