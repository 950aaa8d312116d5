//! Finds the output that a broker answers by closing the connection.
//!
//! With protocol 3.1.1 that is the only way to refuse one: a topic that is forbidden, a packet that is too large. With version 5
//! many brokers do it as well. Such an output would come first over every new connection, and nothing behind it would go out.
//!
//! ```text
//!   outputs 1 to 9 under way ── closed ── again ── closed: 1 alone ── answered: 2 and 3 ── answered: 4 to 7 ── closed: 4 alone ──
//!   answered: 5 and 6 ── closed: 5 alone ── closed: 5 alone ── closed, and a pause: 5 alone ── closed: 5 is refused
//! ```
//! A close may take answers with it. That is why those before the cause are tried, too, and why more and more go at a time. The
//! pause tells the cause from a connection that is closed whatever is sent, as when another client uses the client id.
//!
//! What is larger and goes to the same topic is refused for a while without another trial, because it holds up everything else.
//!
//! Pure: no I/O; time is an argument. Invariant: an output is refused only if it was sent alone and the connection was closed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long nothing is sent before the last trial. Another client that lost the client id to us is back much sooner.
const PAUSE: Duration = Duration::from_secs(1);
/// How long outputs like a refused one are refused without a trial.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Topics that are remembered at the most.
const TOPIC_LIMIT: usize = 1000;
/// The fewest trials of an output: one could be chance.
const FEWEST_TRIALS: u32 = 2;

/// Outputs that a broker has not answered before it closed the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnderWay {
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
}

/// An output that may be the cause.
#[derive(Debug)]
struct Suspect {
    ticket: u64,
    /// How often the connection was closed when it was the only one under way.
    closes: u32,
}

/// What was refused at a topic.
#[derive(Debug)]
struct RefusedSize {
    /// The smallest output.
    bytes: usize,
    until: Instant,
}

#[derive(Debug)]
pub(crate) struct CloseWatch {
    trials: u32,
    suspect: Option<Suspect>,
    /// The newest output that was under way when the connection was closed, until it is answered.
    last_accused: Option<u64>,
    /// How many outputs may be under way.
    limit: usize,
    /// Nothing is sent before this, while there is a trial.
    quiet_until: Option<Instant>,
    refused: HashMap<Arc<str>, RefusedSize>,
}

impl CloseWatch {
    pub(crate) fn new(trials: u32) -> Self {
        Self {
            trials: trials.max(FEWEST_TRIALS),
            suspect: None,
            last_accused: None,
            limit: usize::MAX,
            quiet_until: None,
            refused: HashMap::new(),
        }
    }

    /// The broker closed the connection with these outputs under way. True if it was only one, and that is the cause.
    pub(crate) fn closed(&mut self, under_way: Option<UnderWay>) -> bool {
        let Some(UnderWay { oldest, newest }) = under_way else {
            // Closed without an output: whatever the cause is, it is none of them.
            self.other_cause();
            return false;
        };
        let before = self.suspect.take_if(|suspect| suspect.ticket == oldest).map_or(0, |suspect| suspect.closes);
        let closes = if oldest == newest { before + 1 } else { before };
        if closes >= self.trials {
            return true;
        }
        self.suspect = Some(Suspect { ticket: oldest, closes });
        // Once may be chance, and the others need not suffer from it.
        if self.last_accused.replace(newest.max(self.last_accused.unwrap_or(0))).is_some() {
            self.limit = 1;
        }
        false
    }

    /// No output is the cause of how the connection ended, or was not made.
    pub(crate) fn other_cause(&mut self) {
        (self.suspect, self.last_accused, self.limit) = (None, None, usize::MAX);
    }

    /// A new connection begins.
    pub(crate) fn connected(&mut self, now: Instant) {
        let is_last_trial = self.suspect.as_ref().is_some_and(|suspect| suspect.closes + 1 >= self.trials);
        self.quiet_until = is_last_trial.then(|| now + PAUSE);
    }

    /// An output was answered, or is not sent any more.
    pub(crate) fn finished(&mut self, ticket: u64) {
        self.suspect.take_if(|suspect| suspect.ticket == ticket);
        self.limit = self.limit.saturating_add(1);
        if self.last_accused.is_some_and(|last| last <= ticket) {
            self.other_cause();
        }
    }

    /// Do some outputs wait although the broker would take them?
    pub(crate) fn is_limited(&self) -> bool {
        self.limit < usize::MAX
    }

    /// May another output be sent while so many are under way?
    pub(crate) fn has_room(&self, under_way: usize) -> bool {
        under_way < self.limit
    }

    /// When the next output may be sent, if that is later than now.
    pub(crate) fn quiet_until(&self, now: Instant) -> Option<Instant> {
        self.quiet_until.filter(|until| *until > now)
    }

    /// Remembers what was refused.
    pub(crate) fn remember(&mut self, topic: Arc<str>, bytes: usize, now: Instant) {
        self.refused.retain(|_, refused| refused.until > now);
        if self.refused.len() < TOPIC_LIMIT || self.refused.contains_key(&topic) {
            let until = now + REMEMBERED;
            let refused = self.refused.entry(topic).or_insert(RefusedSize { bytes, until });
            *refused = RefusedSize { bytes: refused.bytes.min(bytes), until };
        }
    }

    /// Would the broker close the connection again for an output of this size to this topic?
    pub(crate) fn is_refused(&self, topic: &str, bytes: usize, now: Instant) -> bool {
        self.refused.get(topic).is_some_and(|refused| bytes >= refused.bytes && refused.until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn under_way(oldest: u64, newest: u64) -> Option<UnderWay> {
        Some(UnderWay { oldest, newest })
    }

    #[test]
    fn an_output_is_the_cause_if_it_was_sent_alone_often_enough() {
        let mut watch = CloseWatch::new(3);
        let now = Instant::now();
        assert!(!watch.closed(under_way(7, 9)) && !watch.is_limited());
        assert!(!watch.closed(under_way(7, 9)) && watch.is_limited());
        for _ in 0..2 {
            watch.connected(now);
            assert!(watch.quiet_until(now).is_none() && watch.has_room(0) && !watch.has_room(1));
            assert!(!watch.closed(under_way(7, 7)));
        }
        watch.connected(now);
        assert_eq!(watch.quiet_until(now), Some(now + PAUSE));
        assert_eq!(watch.quiet_until(now + PAUSE), None);
        assert!(watch.closed(under_way(7, 7)));
    }

    #[test]
    fn closes_that_cost_all_answers_lead_to_the_cause_in_few_steps() {
        const CAUSE: u64 = 1000;
        let mut watch = CloseWatch::new(3);
        let mut oldest = 1;
        let mut closes = 0;
        loop {
            // In each round trip as many are answered as may be under way, or the cause is among them.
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
            if watch.closed(under_way(oldest, newest)) {
                break;
            }
        }
        assert_eq!(oldest, CAUSE);
        assert!(closes < 20, "{closes}");
    }

    #[test]
    fn all_is_as_before_when_the_accused_are_answered() {
        let mut watch = CloseWatch::new(3);
        watch.closed(under_way(7, 9));
        watch.closed(under_way(7, 9));
        watch.finished(7);
        assert!(watch.has_room(1) && !watch.has_room(2));
        watch.finished(8);
        watch.finished(9);
        assert!(!watch.is_limited());
    }

    #[test]
    fn a_connection_that_is_closed_anyway_accuses_no_output() {
        let mut watch = CloseWatch::new(3);
        for _ in 0..3 {
            assert!(!watch.closed(under_way(7, 7)));
            assert!(!watch.closed(under_way(7, 7)));
            assert!(!watch.closed(None));
            assert!(!watch.is_limited());
        }
        assert!(!CloseWatch::new(1).closed(under_way(7, 7)), "never at the first close");
    }

    #[test]
    fn what_is_smaller_or_comes_later_gets_a_trial() {
        let mut watch = CloseWatch::new(3);
        let now = Instant::now();
        watch.remember("t".into(), 100, now);
        watch.remember("t".into(), 90, now);
        assert!(watch.is_refused("t", 90, now) && watch.is_refused("t", 1000, now));
        assert!(!watch.is_refused("t", 89, now) && !watch.is_refused("u", 100, now));
        assert!(!watch.is_refused("t", 90, now + REMEMBERED));
    }
}
