//! Decides when to ping a server. Silence counts only up to its last answer, so a stalled link advances nothing.
//!
//! The clock of a source without timestamps is the wall clock, which waits for no answer. If one is overdue, a backlog
//! begins instead, and absences wait for that.

use super::source::SourceClock;
use super::{SourceClocks, tick_interval};
use rarog_connectors::connector::Backlog;
use rarog_dataflow::batch::Timing;
use std::time::{Duration, Instant};

/// A server whose messages have no timestamps is pinged when it has not been heard for this long.
const QUIET: Duration = Duration::from_secs(1);
/// The time that its answer may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// What the link to a server needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkNeed {
    Nothing,
    Ping,
    /// With the time for which the server has not been heard.
    Backlog(Duration),
}

/// The latest ping of an endpoint.
#[derive(Clone, Copy, Debug)]
pub struct LatestPing {
    sent: Instant,
    answered: Option<Instant>,
}

impl SourceClocks {
    /// Called before each poll of an endpoint that has pings. `is_answered` is the state of the latest one.
    pub fn listen(&mut self, endpoint: usize, is_answered: bool, now: Instant) -> LinkNeed {
        if !self.by_event_time {
            return LinkNeed::Nothing;
        }
        let endpoint = &mut self.endpoints[endpoint];
        let ping = endpoint.ping.get_or_insert(LatestPing { sent: endpoint.last_delivery, answered: None });
        if is_answered && ping.answered.is_none() {
            ping.answered = Some(now);
            for source in &endpoint.sources {
                self.sources[*source].confirmed = Some(ping.sent);
            }
        }
        let sources = || endpoint.sources.iter().map(|source| &self.sources[*source]);
        endpoint.heard = endpoint.heard.max(endpoint.last_delivery).max(ping.answered.unwrap_or(endpoint.heard));
        let is_stalled = |source: &SourceClock| {
            let Some(connected) = source.connection.up_since() else { return false };
            let limit = QUIET + tick_interval(now - source.last) + ANSWER_LIMIT;
            source.needs_live_link() && source.backlog == Backlog::Read && now - endpoint.heard.max(connected) >= limit
        };
        let needs_answer = |source: &SourceClock, answered: Instant| match now
            .checked_duration_since(source.idle_since())
        {
            _ if source.latest_timing == Timing::Arrival => source.needs_live_link() && now - endpoint.heard >= QUIET,
            Some(silence) => ping.sent < source.idle_since() || now - answered >= tick_interval(silence) / 2,
            None => false,
        };
        let need = if sources().any(is_stalled) {
            LinkNeed::Backlog(now - endpoint.heard)
        } else if ping.answered.is_some_and(|answered| sources().any(|source| needs_answer(source, answered))) {
            LinkNeed::Ping
        } else {
            return LinkNeed::Nothing;
        };
        // The next answer may be to a ping that is still open.
        if ping.answered.is_some() {
            *ping = LatestPing { sent: now, answered: None };
        }
        need
    }
}

impl SourceClock {
    fn needs_live_link(&self) -> bool {
        self.feeds_absence && self.latest_timing == Timing::Arrival
    }
}
