//! Tracks the backlog of each endpoint: the messages that waited at its server during a restart, a disconnection or a stall.
//!
//! The connector reports where a backlog ends. Invariant: while a backlog may hold records without a timestamp, every
//! chunk marks it as unread, so that no absence fires (ADR 17). Records with timestamps need no such wait.

use super::{IntakeState, LiveIntake};
use crate::source::{ChunkBody, MessageBatch, MessageTimer, OpenSource, UnitMessages};
use crate::support::clock::format_age;
use rarog_connectors::connector::{Backlog, ConnectionState};
use rarog_dataflow::batch::Timing;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Plan;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A backlog that delays absences for longer than this is logged before it ends.
const LONG_BACKLOG: Duration = Duration::from_secs(10);

pub(super) struct Backlogs {
    /// The backlog of each endpoint, if it has one.
    unread: Vec<Option<UnreadBacklog>>,
    /// The value of `Chunk::backlog_ends`; `None` if the plan detects no absence.
    pub ends: Option<Vec<i64>>,
    /// Whether results depend on when a backlog ends.
    pub is_awaited: bool,
    /// Per-endpoint timestamp readers, which detect untimed records before their chunk is cut.
    timers: BTreeMap<usize, MessageTimer>,
}

#[derive(Clone, Default)]
struct UnreadBacklog {
    /// The wall-clock time at which the downtime began, in ns, if it is known.
    down_since: Option<i64>,
    /// The wall-clock time of the first message.
    first_message: Option<i64>,
    messages: usize,
    /// [`Timing::Arrival`] once one of its records has had no timestamp.
    timing: Option<Timing>,
    is_logged_as_long: bool,
}

impl Backlogs {
    pub fn new(plan: &Plan, sources: usize) -> Backlogs {
        let has_absence = (0..sources as u32).any(|source| plan.feeds_absence(source, sources));
        Backlogs {
            unread: Vec::new(),
            timers: BTreeMap::new(),
            ends: has_absence.then(|| vec![FOREVER; sources]),
            is_awaited: has_absence || plan.tables().next().is_some() || sources > 1 && plan.remembers_records(),
        }
    }

    /// Returns whether the messages last taken from an endpoint belong to a backlog.
    pub fn is_unread(&self, inlet: usize) -> bool {
        self.unread.get(inlet).is_some_and(Option::is_some)
    }

    /// Returns whether absences wait for the backlog of these sources, instead of using the timestamps of its records.
    fn holds_absences(&self, sources: &[u32]) -> bool {
        self.ends.as_ref().is_some_and(|ends| sources.iter().any(|source| ends[*source as usize] == FOREVER))
    }

    fn set_end(&mut self, sources: &[u32], end: i64) {
        if let Some(ends) = &mut self.ends {
            for source in sources {
                ends[*source as usize] = end;
            }
        }
    }
}

impl UnreadBacklog {
    fn describe(&self, wall: i64) -> String {
        let size = format!("{} message{}", self.messages, if self.messages == 1 { "" } else { "s" });
        let Some(since) = self.down_since else { return size };
        format!("{size} after a downtime of up to {}", format_age(self.first_message.unwrap_or(wall), since))
    }
}

impl LiveIntake {
    /// Begins a backlog for each message source that was just attached. Other sources have none.
    pub(super) fn begin_backlogs(&self, state: &mut IntakeState) {
        let backlog = UnreadBacklog { down_since: self.parts.checkpointed_at, ..UnreadBacklog::default() };
        state.backlogs.unread = state.sources.iter().map(|of| of.messages().map(|_| backlog.clone())).collect();
        let mut clocks = self.clocks.lock();
        let mut behind = Vec::new();
        for inlet in &state.sources {
            match inlet {
                OpenSource::Messages(_) => behind.extend(inlet.sources()),
                OpenSource::Text(text) if text.follows_files() => {
                    clocks.defer_downtime(text.source(), self.parts.clock.now());
                }
                OpenSource::Text(text) if text.is_file() => clocks.mark_file(text.source()),
                OpenSource::Text(_) | OpenSource::Polled(_) => clocks.ignore_downtime(&inlet.sources()),
            }
        }
        let others: Vec<u32> = (0..state.position.sources.len() as u32).filter(|of| !behind.contains(of)).collect();
        state.backlogs.set_end(&others, NEVER);
        clocks.set_backlog(&others, Backlog::Unknown, self.parts.clock.now());
        clocks.opened(self.parts.clock.now());
    }

    /// Checks whether an endpoint's next messages belong to a backlog.
    pub(super) fn poll_backlog(&self, state: &mut IntakeState, inlet: usize, now: Instant) {
        let Some(source) = state.sources[inlet].messages() else { return };
        let stalled = self.poll_link(state, inlet, &*source, now);
        let is_prolonged = self.clocks.lock().prolongs_backlog(inlet);
        let backlog = if is_prolonged { Backlog::Unread } else { source.backlog() };
        let is_unread = backlog == Backlog::Unread;
        if is_unread == state.backlogs.is_unread(inlet) {
            return;
        }
        let sources = state.sources[inlet].sources();
        let wall = state.wall.max(self.parts.clock.wall());
        self.clocks.lock().set_backlog(&sources, backlog, now);
        let down_since = Some(wall - stalled.as_nanos() as i64);
        let next = is_unread.then(|| UnreadBacklog { down_since, ..UnreadBacklog::default() });
        let Some(read) = std::mem::replace(&mut state.backlogs.unread[inlet], next) else {
            return state.backlogs.set_end(&sources, FOREVER);
        };
        let has_held = read.first_message.is_some() && state.backlogs.holds_absences(&sources);
        state.backlogs.set_end(&sources, if has_held { wall } else { NEVER });
        state.owes_chunk |= state.backlogs.ends.is_some();
        if backlog == Backlog::Read && (read.messages > 0 || read.down_since.is_some()) {
            let connector = &self.parts.connectors[inlet];
            (self.parts.log)(&format!("connector {connector}: backlog read: {}", read.describe(wall)));
        }
    }

    /// Lets absences fire within a backlog that has timestamps, so that their operators need not buffer it.
    pub(super) fn update_absence_hold(&self, state: &mut IntakeState, inlet: usize, has_input: bool) {
        let applies = state.backlogs.ends.is_some();
        let (Some(backlog), true) = (&state.backlogs.unread[inlet], applies) else { return };
        let source = &state.sources[inlet];
        let is_connected = source.messages().is_some_and(|source| source.state() == ConnectionState::Connected);
        let has_timestamps = self.clocks.lock().has_timestamps(inlet).unwrap_or(backlog.messages > 0);
        let is_timed = (is_connected || has_input)
            && (source.has_partitions() || has_timestamps && backlog.timing != Some(Timing::Arrival));
        let end = if is_timed { NEVER } else { FOREVER };
        state.backlogs.set_end(&source.sources(), end);
    }

    /// Counts the messages just taken from an endpoint if they belong to a backlog.
    pub(super) fn count_backlog(&self, state: &mut IntakeState, inlet: usize, body: &ChunkBody) {
        let holds_absences =
            state.backlogs.is_unread(inlet) && state.backlogs.holds_absences(&state.sources[inlet].sources());
        let (Some(backlog), ChunkBody::Messages(MessageBatch { messages, .. })) =
            (&mut state.backlogs.unread[inlet], body)
        else {
            return;
        };
        let wall = self.parts.clock.wall();
        backlog.messages += messages.len();
        let session = state.sources[inlet].messages().filter(|source| source.partitioned().is_none());
        if let Some(session) = session
            && state.backlogs.ends.is_some()
            && backlog.timing != Some(Timing::Arrival)
        {
            let timer = state.backlogs.timers.entry(inlet).or_insert_with(|| MessageTimer::new(&self.plan));
            let times = timer.times(UnitMessages { messages, partition: 0, has_waited: true }, wall, |topic| {
                let routes = self.parts.routes[inlet].iter().filter(|route| session.matches(&route.filter, topic));
                routes.flat_map(|route| route.subscriptions.iter().copied()).collect()
            });
            backlog.timing = times.timing;
        }
        let is_long = wall - *backlog.first_message.get_or_insert(wall) > LONG_BACKLOG.as_nanos() as i64;
        if is_long && holds_absences && !std::mem::replace(&mut backlog.is_logged_as_long, true) {
            let connector = &self.parts.connectors[inlet];
            let size = backlog.describe(wall);
            (self.parts.log)(&format!("connector {connector}: absences wait until the backlog is read; so far {size}"));
        }
    }
}
