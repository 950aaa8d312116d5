//! Decides when to ping a server. Silence counts only up to its last answer, so a stalled link advances nothing.
//!
//! The clock of a source without timestamps is the wall clock, so only its absences wait for an answer. If that is overdue,
//! a backlog begins, whose messages can still cancel them.

use super::source::SourceClock;
use super::{EndpointClock, SourceClocks, tick_interval};
use crate::intake::ticker::MAX_INTERVAL;
use rarog_connectors::connector::Backlog;
use rarog_dataflow::batch::Timing;
use std::time::{Duration, Instant};

/// A server is pinged when it has not been heard for this long.
const QUIET: Duration = Duration::from_secs(1);
/// The time that its answer may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The messages of a source that pings with each tick count as queued if they end a longer wait than this.
const MAX_LATENCY: Duration = Duration::from_millis(1500);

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

/// For how long a server has owed an answer. Only time between regular polls counts, as this process may have been frozen.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwedAnswer {
    time: Duration,
    polled: Option<Instant>,
}

impl EndpointClock {
    pub fn is_asked(&self) -> bool {
        self.owed.is_some()
    }
}

impl SourceClocks {
    /// Returns whether an endpoint has to be polled although it has no input.
    pub fn needs_poll(&self, now: Instant) -> bool {
        self.endpoints.iter().any(|endpoint| {
            let quiet = QUIET + tick_interval(now.saturating_duration_since(endpoint.last_delivery));
            let mut sources = endpoint.sources.iter().map(|source| &self.sources[*source]);
            let is_connected = sources.clone().any(|source| source.connection.up_since().is_some());
            endpoint.is_asked() && is_connected && now.saturating_duration_since(endpoint.heard) >= quiet
                || endpoint.senders_back.is_some_and(|back| back <= now)
                || endpoint.polled.is_some()
                || sources.any(|source| source.has_unsaved_link(now, self.wall(now)))
        })
    }

    /// Called before each poll of an endpoint whose server regularly confirms its end offsets, last at this time.
    pub fn confirmed(&mut self, endpoint: usize, confirmed: Option<Instant>, now: Instant) {
        if !self.by_event_time {
            return;
        }
        let own = &mut self.endpoints[endpoint];
        own.offsets_asked = confirmed;
        let active = own.sources.iter().map(|source| self.sources[*source].last);
        own.heard = active.chain(confirmed).fold(own.heard, Instant::max);
        let is_owed = now.saturating_duration_since(own.heard) >= QUIET;
        self.await_answer(endpoint, is_owed, now);
    }

    fn await_answer(&mut self, endpoint: usize, is_owed: bool, now: Instant) {
        let owed = self.endpoints[endpoint].owed.get_or_insert_default();
        if !is_owed {
            *owed = OwedAnswer::default();
        } else if let Some(polled) = owed.polled.replace(now) {
            owed.time += now.saturating_duration_since(polled).min(MAX_INTERVAL);
            if owed.time >= ANSWER_LIMIT {
                self.stall(endpoint);
            }
        }
    }

    /// Called before each poll of an endpoint that has pings. `is_answered` is the state of the latest one.
    pub fn listen(&mut self, endpoint: usize, is_answered: bool, now: Instant) -> LinkNeed {
        if !self.by_event_time {
            return LinkNeed::Nothing;
        }
        let need = self.link_need(endpoint, is_answered, now);
        let EndpointClock { ping, heard, .. } = self.endpoints[endpoint];
        let is_owed = ping.is_some_and(|ping| ping.answered.is_none()) && now.saturating_duration_since(heard) >= QUIET;
        self.await_answer(endpoint, is_owed, now);
        need
    }

    fn link_need(&mut self, endpoint: usize, is_answered: bool, now: Instant) -> LinkNeed {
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
            let limit = tick_interval(now - source.last) + MAX_LATENCY;
            source.needs_live_link()
                && source.backlog != Backlog::Unread
                && now - endpoint.heard.max(connected) >= limit
        };
        let needs_answer =
            |source: &SourceClock, answered: Instant| match now.checked_duration_since(source.idle_since()) {
                _ if now - endpoint.heard >= QUIET => true,
                // A busy source has quiet keys.
                _ if self.has_key_clocks && now - ping.sent >= QUIET.min(source.idle_after / 4) => true,
                _ if source.needs_live_link() => now - answered >= tick_interval(now - source.last) / 2,
                _ if source.latest_timing == Timing::Arrival => false,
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
    pub fn needs_live_link(&self) -> bool {
        self.feeds_absence && self.latest_timing == Timing::Arrival
    }
}
