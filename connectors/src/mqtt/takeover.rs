//! Tells a client id that is used twice from a broker that went away.
//!
//! Two clients with one id push each other out for ever. Most brokers say so to clients of version 5, with DISCONNECT 0x8E; that
//! ends this one when it happens twice. With protocol 3.1.1, and with mosquitto before 2.0.15, they just close the connection,
//! which can have many reasons. Then there is only one proof: a process of this machine that began later under the same id
//! ([`crate::client_identity::SuccessorCheck`]). Without it the connection is made again for ever, after longer and longer pauses, and the reason says
//! what may be wrong: whoever else has the id gets his work done in the pauses.
//!
//! Pure: time is an argument. Invariant: one single take-over is never terminal, because a
//! predecessor that is still dying looks the same.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time within which the ends of connections are counted together.
const SPAN: Duration = Duration::from_secs(5);
/// How many told take-overs within [`SPAN`] are terminal.
const TOLD_LIMIT: usize = 2;
/// How many silent closes within [`SPAN`], with no failed attempt in between, are more than bad luck.
const SILENT_LIMIT: usize = 4;
/// The pause after those, and the longest one.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];

/// The evidence that a client id was taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverEvidence {
    /// The broker sent DISCONNECT with reason 0x8E.
    Told,
    /// The broker closed the connection, and the local process with this id uses the client id.
    Seen(u32),
}

/// How an attempt or a connection ended, as far as its cause can be told from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndKind {
    /// DISCONNECT 0x8E.
    TakenOver,
    /// An established connection was closed by the peer without a DISCONNECT.
    Silent,
    /// An established connection was closed by the peer, and what was sent over it may be the cause.
    Objection,
    /// The broker is there and did not accept the connection.
    Refused,
    /// Anything else: unreachable, another reason.
    Other,
}

/// Counts the ends of connections.
#[derive(Debug, Default)]
pub(crate) struct TakeoverWatch {
    told: VecDeque<Instant>,
    silent: VecDeque<Instant>,
    /// The next pause, while connections are closed again and again.
    pause: Option<Duration>,
}

impl TakeoverWatch {
    /// Notes the end of a connection that lasted so long. True if the broker has said often enough that another client has the id.
    pub(crate) fn ended(&mut self, kind: EndKind, lasted: Duration, now: Instant) -> bool {
        if lasted > PAUSES[1] * 2 {
            self.pause = None;
        }
        let count = |list: &mut VecDeque<Instant>| {
            list.push_back(now);
            while list.front().is_some_and(|first| now.duration_since(*first) > SPAN) {
                list.pop_front();
            }
            list.len()
        };
        match kind {
            EndKind::TakenOver => return count(&mut self.told) >= TOLD_LIMIT,
            EndKind::Silent => {
                let often = count(&mut self.silent) >= SILENT_LIMIT;
                self.pause = match self.pause {
                    Some(pause) => Some((pause * 2).min(PAUSES[1])),
                    None => often.then_some(PAUSES[0]),
                };
            }
            EndKind::Objection | EndKind::Refused => {}
            EndKind::Other => {
                self.silent.clear();
                self.pause = None;
            }
        }
        false
    }

    /// How long the next attempt waits, if connections are closed again and again and nobody says why.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(ends: &[(EndKind, u64)]) -> (bool, Option<Duration>) {
        let mut watch = TakeoverWatch::default();
        let start = Instant::now();
        let mut verdict = false;
        for (kind, millis) in ends {
            verdict = watch.ended(*kind, Duration::ZERO, start + Duration::from_millis(*millis));
        }
        (verdict, watch.pause())
    }

    #[test]
    fn the_second_told_takeover_within_five_seconds_is_terminal() {
        use EndKind::TakenOver;
        assert_eq!(watch(&[(TakenOver, 0)]), (false, None));
        assert_eq!(watch(&[(TakenOver, 0), (TakenOver, 4900)]), (true, None));
        assert_eq!(watch(&[(TakenOver, 0), (TakenOver, 5100)]), (false, None));
    }

    #[test]
    fn silent_closes_are_never_terminal_and_lead_to_pauses() {
        use EndKind::{Objection, Other, Silent};
        let closes = [(Silent, 0), (Silent, 300), (Silent, 600)];
        assert_eq!(watch(&closes), (false, None));
        let more = |more: &[(EndKind, u64)]| watch(&[closes.as_slice(), more].concat());
        assert_eq!(more(&[(Silent, 900)]), (false, Some(PAUSES[0])));
        assert_eq!(
            more(&[(Silent, 900), (Silent, 9000)]),
            (false, Some(PAUSES[0] * 2)),
            "also when they are rare by now"
        );
        let many: Vec<_> = (1..100).map(|number| (Silent, 600 + number)).collect();
        assert_eq!(more(&many), (false, Some(PAUSES[1])));
        assert_eq!(more(&[(Objection, 700), (Objection, 800)]), (false, None));
        assert_eq!(more(&[(Other, 700), (Silent, 900)]), (false, None));
        assert_eq!(more(&[(Silent, 900), (Other, 1000)]), (false, None));
    }

    #[test]
    fn a_connection_that_held_ends_the_pauses() {
        let mut watch = TakeoverWatch::default();
        let now = Instant::now();
        for _ in 0..5 {
            watch.ended(EndKind::Silent, Duration::ZERO, now);
        }
        assert!(watch.pause().is_some());
        watch.ended(EndKind::Silent, Duration::from_secs(60), now + Duration::from_secs(60));
        assert_eq!(watch.pause(), None);
    }
}
