//! What is known about one source, and what that says about its state and its silence.

use super::listened::ListenedTime;
use super::outages::Link;
use super::{Hold, TRANSIT};
use crate::order::{Activity, UnitState};
use crate::wiring::DEFAULT_IDLE;
use rarog_connectors::connector::Backlog;
use rarog_dataflow::batch::Timing;
use std::time::{Duration, Instant};

/// The silence of a source across a restart, until its first message after the backlog.
#[derive(Clone, Copy, Debug)]
pub struct ResumedSilence {
    /// How long the source had already been silent at [`SourceClock::last`].
    pub before: Duration,
    /// Wall-clock time, in ns.
    pub checkpointed_at: i64,
    pub backlog_read: Option<Instant>,
}

/// Each state has the time since which it holds.
#[derive(Clone, Copy, Debug)]
pub enum Connection {
    /// The first attempt is in progress. It has no time until the source is open.
    Connecting(Option<Instant>),
    Up(Instant),
    Down(Instant),
}

impl Connection {
    pub fn up_since(self) -> Option<Instant> {
        if let Connection::Up(since) = self { Some(since) } else { None }
    }

    pub fn down_since(self) -> Option<Instant> {
        match self {
            Connection::Connecting(since) => since,
            Connection::Up(_) => None,
            Connection::Down(since) => Some(since),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Live,
    /// A history is behind until it has ended, and never idle.
    History,
    Ended,
    /// Another member reads it.
    Remote,
    /// Another member reads it, but events were injected here.
    Injected,
}

impl Reader {
    /// Returns whether this member has no more input for it.
    pub fn has_ended(self) -> bool {
        matches!(self, Reader::Ended | Reader::Remote)
    }

    pub fn is_remote(self) -> bool {
        matches!(self, Reader::Remote | Reader::Injected)
    }
}

#[derive(Debug)]
pub struct SourceClock {
    pub reader: Reader,
    pub idle_after: Duration,
    pub last: Instant,
    /// Largest event time so far.
    pub clock: Option<i64>,
    /// When `clock` last advanced.
    pub moved: Instant,
    /// [`Timing::Arrival`] if it holds for all records so far, which then cannot be late.
    pub overall_timing: Option<Timing>,
    /// The latest decoded chunk with records, and the timing of its last record.
    pub latest_chunk: u64,
    pub latest_timing: Timing,
    pub connection: Connection,
    /// Set if it has a server, and outages can matter.
    pub link: Option<Link>,
    /// Whether the source has been polled empty since backpressure last ended.
    pub is_polled: bool,
    /// If its server is pinged, the time up to which that is known to have sent everything.
    pub confirmed: Option<Instant>,
    pub feeds_absence: bool,
    /// The messages that waited at its server.
    pub backlog: Backlog,
    /// The number of chunks that were taken from it and are not yet decoded.
    pub undecoded: u32,
    pub resumed: Option<ResumedSilence>,
    /// The state of its units, which overrides that of its connection.
    pub units: Option<UnitState>,
    /// Whether the last rows of a backlog that a lookup waits for are about to be cut. Their chunks still count as backlog,
    /// because idle sources would otherwise fire at the start of these chunks.
    pub is_draining: bool,
    /// The event time of its read position in a merge.
    pub front: Option<i64>,
    pub endpoint: Option<usize>,
    /// The first subscription that reads it.
    pub subscription: Option<u32>,
    /// For how long its session has delivered only other topics.
    pub passed_over: Duration,
    pub listened: ListenedTime,
}

impl SourceClock {
    pub fn new(idle_after: Duration, feeds_absence: bool, now: Instant) -> SourceClock {
        SourceClock {
            reader: Reader::Live,
            idle_after,
            last: now,
            clock: None,
            moved: now,
            overall_timing: None,
            latest_chunk: 0,
            latest_timing: Timing::Timestamp,
            connection: Connection::Up(now),
            link: None,
            is_polled: true,
            confirmed: None,
            feeds_absence,
            backlog: Backlog::Unread,
            undecoded: 0,
            resumed: None,
            units: None,
            is_draining: false,
            front: None,
            endpoint: None,
            subscription: None,
            passed_over: Duration::ZERO,
            listened: ListenedTime::default(),
        }
    }

    pub fn is_overdue(&self, now: Instant) -> bool {
        let timeout = match self.connection {
            // A table's idle timeout is shorter than some logins take.
            Connection::Connecting(_) => self.idle_after.max(DEFAULT_IDLE),
            Connection::Up(_) | Connection::Down(_) => self.idle_after,
        };
        self.connection.down_since().is_some_and(|since| now.saturating_duration_since(since) >= timeout)
    }

    /// Returns the time up to which its silence counts.
    fn listened_until(&self, now: Instant) -> Instant {
        if self.connection.up_since().is_some() { self.confirmed.unwrap_or(now) } else { now }
    }

    pub fn state(&self, now: Instant, hold: Option<Hold>) -> UnitState {
        let listened = self.listened_until(now);
        match self.units {
            _ if self.reader.has_ended() && self.undecoded == 0 => UnitState::Ended,
            _ if self.reader == Reader::History => UnitState::Backlog,
            Some(state) if state.is_behind() => state,
            None if self.connection.up_since().is_none() => {
                UnitState::Disconnected { is_overdue: self.is_overdue(now) }
            }
            _ if hold.is_some() => UnitState::Backlog,
            None if self.backlog == Backlog::Unread || !self.is_polled => UnitState::Backlog,
            _ if self.undecoded > 0 => UnitState::CaughtUp,
            Some(state) => state,
            None if listened < self.idle_since() || !self.is_silent(listened, hold) => UnitState::CaughtUp,
            None => UnitState::Idle,
        }
    }

    /// Returns the activity of a live source without undecoded input. If it `may_lag`, it can be idle while it is behind.
    pub fn activity(&self, now: Instant, hold: Option<Hold>, may_lag: bool) -> Activity {
        // A record without a timestamp is never late.
        let is_untimed = self.is_by_arrival() && !self.units.is_some_and(UnitState::is_behind);
        if self.state(now, hold).is_behind() && !may_lag && !is_untimed {
            // A session keeps the order of its topics, so one of them can be quiet within a backlog.
            let silence = self.passed_over.saturating_sub(self.idle_after);
            return if silence.is_zero() { Activity::Active } else { Activity::Silent(silence) };
        }
        let is_connected = self.connection.up_since().is_some();
        let is_current = is_connected && self.backlog != Backlog::Unread && self.is_polled && hold.is_none();
        let listened = if may_lag { now } else { self.listened_until(now) };
        if self.units.is_some_and(UnitState::is_active) {
            Activity::Active
        } else if self.latest_timing == Timing::Arrival && (is_current || self.is_by_arrival()) {
            Activity::Untimed
        } else if listened < self.idle_since() {
            Activity::Active
        } else if self.is_silent(listened, hold) {
            Activity::Silent(self.idle_progress(listened))
        } else if is_connected && !may_lag {
            // Downstream readers of its windows keep waiting for them.
            Activity::Silent(Duration::ZERO)
        } else {
            Activity::Absent
        }
    }

    fn is_by_arrival(&self) -> bool {
        self.overall_timing == Some(Timing::Arrival)
    }

    pub fn idle_since(&self) -> Instant {
        match self.caught_up() {
            Some((before, read)) => read.max(self.last + self.idle_after.saturating_sub(before)),
            None => self.last + self.idle_after,
        }
    }

    /// Returns the silence before [`Self::last`] and the end of the backlog, once that is read and decoded.
    fn caught_up(&self) -> Option<(Duration, Instant)> {
        let resumed = self.resumed?;
        if self.undecoded == 0 { Some((resumed.before, resumed.backlog_read?)) } else { None }
    }

    /// Returns how far the clock of an idle source has advanced.
    pub fn idle_progress(&self, now: Instant) -> Duration {
        let Some((before, read)) = self.caught_up() else { return now.saturating_duration_since(self.idle_since()) };
        let silence = |at: Instant| before + at.saturating_duration_since(self.last);
        let missed = if silence(read) >= self.idle_after { silence(read) } else { Duration::ZERO };
        silence(now).saturating_sub(self.idle_after).max(missed.saturating_sub(TRANSIT))
    }

    /// Returns whether the source has been idle long enough to assume that no older records are pending.
    fn is_silent(&self, now: Instant, hold: Option<Hold>) -> bool {
        let is_polled = self.is_polled && hold.is_none();
        let is_connected_long_enough = |since| is_polled && now.saturating_duration_since(since) >= self.idle_after;
        let awaits_backlog = self.backlog == Backlog::Unread && self.feeds_absence;
        self.is_by_arrival() || !awaits_backlog && self.connection.up_since().is_some_and(is_connected_long_enough)
    }
}
