//! Isolates a poison output, which makes the broker close the connection.
//!
//! In MQTT 3.1.1, closing is the only way to reject a publish, for example for a forbidden topic or an oversized
//! packet. Many MQTT 5 brokers do the same. Such an output would be resent first on every connection and block all
//! later ones.
//!
//! ```text
//!   outputs 1 to 9 in flight ── closed ── again ── closed: 1 alone ── answered: 2 and 3 ── answered: 4 to 7 ── closed: 4 alone ──
//!   answered: 5 and 6 ── closed: 5 alone ── closed: 5 alone ── closed, and a pause: 5 alone ── closed: 5 is refused
//! ```
//! A close can lose acknowledgements, so the outputs before the poison one are retried too, in a growing window. The
//! pause distinguishes a poison output from a connection that closes regardless of what is sent, as when another client
//! uses the same client id.
//!
//! Outputs to the same topic that are at least as large are then rejected for a while without a trial, because trials
//! block all other outputs.
//!
//! Pure: no I/O; time is an argument. Invariant: an output is refused only if it was sent alone and the connection was closed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause before the last trial. A client that competes for the client id reconnects much sooner.
const PAUSE: Duration = Duration::from_secs(1);
/// How long similar outputs are rejected without a trial.
const REJECTION_TTL: Duration = Duration::from_secs(60);
/// The maximum number of topics with cached rejections.
const TOPIC_LIMIT: usize = 1000;
/// The minimum number of trials per output. A single close could be a coincidence.
const MIN_TRIALS: u32 = 2;

/// The range of unacknowledged outputs when the broker closed the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InFlightRange {
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
}

/// An output that may have caused the close.
#[derive(Debug)]
struct Suspect {
    ticket: u64,
    /// The number of closes while it was the only output in flight.
    closes: u32,
}

/// A cached rejection for a topic.
#[derive(Debug)]
struct RefusedSize {
    /// The size of the smallest rejected output.
    bytes: usize,
    until: Instant,
}

#[derive(Debug)]
pub(crate) struct CloseWatch {
    trials: u32,
    suspect: Option<Suspect>,
    /// The newest output in flight at a close. Cleared once it is acknowledged.
    last_suspect: Option<u64>,
    /// The maximum number of outputs in flight.
    limit: usize,
    /// The end of the pause before the last trial.
    quiet_until: Option<Instant>,
    refused: HashMap<Arc<str>, RefusedSize>,
}

impl CloseWatch {
    pub(crate) fn new(trials: u32) -> Self {
        Self {
            trials: trials.max(MIN_TRIALS),
            suspect: None,
            last_suspect: None,
            limit: usize::MAX,
            quiet_until: None,
            refused: HashMap::new(),
        }
    }

    /// Records a close with these outputs in flight. Returns `true` if a single output is now confirmed as the cause.
    pub(crate) fn closed(&mut self, in_flight: Option<InFlightRange>) -> bool {
        let Some(InFlightRange { oldest, newest }) = in_flight else {
            // Nothing was in flight, so no output caused the close.
            self.reset();
            return false;
        };
        let before = self.suspect.take_if(|suspect| suspect.ticket == oldest).map_or(0, |suspect| suspect.closes);
        let closes = if oldest == newest { before + 1 } else { before };
        if closes >= self.trials {
            return true;
        }
        self.suspect = Some(Suspect { ticket: oldest, closes });
        // Throttle only from the second close on, because the first may be a coincidence.
        if self.last_suspect.replace(newest.max(self.last_suspect.unwrap_or(0))).is_some() {
            self.limit = 1;
        }
        false
    }

    /// Resets the search after a connection failure that no output caused.
    pub(crate) fn reset(&mut self) {
        (self.suspect, self.last_suspect, self.limit) = (None, None, usize::MAX);
    }

    /// Records a new connection.
    pub(crate) fn connected(&mut self, now: Instant) {
        let is_last_trial = self.suspect.as_ref().is_some_and(|suspect| suspect.closes + 1 >= self.trials);
        self.quiet_until = is_last_trial.then(|| now + PAUSE);
    }

    /// Records that an output was acknowledged or abandoned.
    pub(crate) fn finished(&mut self, ticket: u64) {
        self.suspect.take_if(|suspect| suspect.ticket == ticket);
        self.limit = self.limit.saturating_add(1);
        if self.last_suspect.is_some_and(|last| last <= ticket) {
            self.reset();
        }
    }

    /// Returns whether the search is limiting the outputs in flight.
    pub(crate) fn is_limited(&self) -> bool {
        self.limit < usize::MAX
    }

    /// Returns whether another output may be sent, given the number in flight.
    pub(crate) fn has_room(&self, in_flight: usize) -> bool {
        in_flight < self.limit
    }

    /// Returns the end of the current pause, if any.
    pub(crate) fn quiet_until(&self, now: Instant) -> Option<Instant> {
        self.quiet_until.filter(|until| *until > now)
    }

    /// Caches a rejection.
    pub(crate) fn remember(&mut self, topic: Arc<str>, bytes: usize, now: Instant) {
        self.refused.retain(|_, refused| refused.until > now);
        if self.refused.len() < TOPIC_LIMIT || self.refused.contains_key(&topic) {
            let until = now + REJECTION_TTL;
            let refused = self.refused.entry(topic).or_insert(RefusedSize { bytes, until });
            *refused = RefusedSize { bytes: refused.bytes.min(bytes), until };
        }
    }

    /// Returns whether a cached rejection covers an output of this size to this topic.
    pub(crate) fn is_refused(&self, topic: &str, bytes: usize, now: Instant) -> bool {
        self.refused.get(topic).is_some_and(|refused| bytes >= refused.bytes && refused.until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_flight(oldest: u64, newest: u64) -> Option<InFlightRange> {
        Some(InFlightRange { oldest, newest })
    }

    #[test]
    fn repeated_closes_identify_poison_output() {
        let mut watch = CloseWatch::new(3);
        let now = Instant::now();
        assert!(!watch.closed(in_flight(7, 9)) && !watch.is_limited());
        assert!(!watch.closed(in_flight(7, 9)) && watch.is_limited());
        for _ in 0..2 {
            watch.connected(now);
            assert!(watch.quiet_until(now).is_none() && watch.has_room(0) && !watch.has_room(1));
            assert!(!watch.closed(in_flight(7, 7)));
        }
        watch.connected(now);
        assert_eq!(watch.quiet_until(now), Some(now + PAUSE));
        assert_eq!(watch.quiet_until(now + PAUSE), None);
        assert!(watch.closed(in_flight(7, 7)));
    }

    #[test]
    fn search_converges_despite_lost_acks() {
        const CAUSE: u64 = 1000;
        let mut watch = CloseWatch::new(3);
        let mut oldest = 1;
        let mut closes = 0;
        loop {
            // Each round trip acknowledges a full window, unless the window contains the poison output.
            let newest = |watch: &CloseWatch| oldest + (watch.limit.min(1024) as u64) - 1;
            let newest = newest(&watch);
            if newest < CAUSE {
                for ticket in oldest..=newest {
                    watch.finished(ticket);
                }
                oldest = newest + 1;
                continue;
            }
            closes += 1;
            if watch.closed(in_flight(oldest, newest)) {
                break;
            }
        }
        assert_eq!(oldest, CAUSE);
        assert!(closes < 20, "{closes}");
    }

    #[test]
    fn limit_lifts_when_suspects_are_acked() {
        let mut watch = CloseWatch::new(3);
        watch.closed(in_flight(7, 9));
        watch.closed(in_flight(7, 9));
        watch.finished(7);
        assert!(watch.has_room(1) && !watch.has_room(2));
        watch.finished(8);
        watch.finished(9);
        assert!(!watch.is_limited());
    }

    #[test]
    fn unrelated_closes_reject_nothing() {
        let mut watch = CloseWatch::new(3);
        for _ in 0..3 {
            assert!(!watch.closed(in_flight(7, 7)));
            assert!(!watch.closed(in_flight(7, 7)));
            assert!(!watch.closed(None));
            assert!(!watch.is_limited());
        }
        assert!(!CloseWatch::new(1).closed(in_flight(7, 7)), "never at the first close");
    }

    #[test]
    fn cached_rejection_depends_on_topic_size_and_age() {
        let mut watch = CloseWatch::new(3);
        let now = Instant::now();
        watch.remember("t".into(), 100, now);
        watch.remember("t".into(), 90, now);
        assert!(watch.is_refused("t", 90, now) && watch.is_refused("t", 1000, now));
        assert!(!watch.is_refused("t", 89, now) && !watch.is_refused("u", 100, now));
        assert!(!watch.is_refused("t", 90, now + REJECTION_TTL));
    }
}
