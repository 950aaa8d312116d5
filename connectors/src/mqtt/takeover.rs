//! Distinguishes a client id conflict from a broker outage.
//!
//! Two clients with the same id disconnect each other indefinitely. Most brokers report this to MQTT 5 clients with
//! DISCONNECT 0x8E, and the second such report is fatal. With 3.1.1, or mosquitto before 2.0.15, the broker just closes
//! the connection, which is ambiguous. The only proof then is a local process that started later with the same id
//! ([`crate::client_identity::SuccessorCheck`]). Without proof, the client keeps reconnecting with growing pauses,
//! which let the other client make progress, and reports the possible conflict.
//!
//! Pure: time is an argument. Invariant: a single takeover is never fatal, because a predecessor that is shutting down
//! looks the same.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The sliding window in which disconnects are counted.
const SPAN: Duration = Duration::from_secs(5);
/// The number of reported takeovers within [`SPAN`] that is fatal.
const REPORTED_LIMIT: usize = 2;
/// The number of silent closes within [`SPAN`], without a failed attempt between them, that starts the backoff.
const SILENT_LIMIT: usize = 4;
/// The initial and maximum backoff.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];

/// The evidence that a client id was taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverEvidence {
    /// The broker sent DISCONNECT with reason 0x8E.
    Reported,
    /// The broker closed the connection, and the local process with this id uses the client id.
    LocalProcess(u32),
}

/// How a connection or connection attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndKind {
    /// DISCONNECT 0x8E.
    TakenOver,
    /// An established connection was closed by the peer without a DISCONNECT.
    Silent,
    /// The peer closed an established connection, possibly because of a packet that it received.
    Objection,
    /// The broker is reachable but rejected the connection.
    Refused,
    /// Any other cause, such as an unreachable broker.
    Other,
}

/// Counts recent disconnects.
#[derive(Debug, Default)]
pub(crate) struct TakeoverWatch {
    reported: VecDeque<Instant>,
    silent: VecDeque<Instant>,
    /// The next backoff during repeated silent closes.
    pause: Option<Duration>,
}

impl TakeoverWatch {
    /// Records a disconnect. Returns `true` if the broker has reported enough takeovers to give up.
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
            EndKind::TakenOver => return count(&mut self.reported) >= REPORTED_LIMIT,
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

    /// Returns the delay before the next attempt during repeated silent closes.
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
    fn second_reported_takeover_is_fatal() {
        use EndKind::TakenOver;
        assert_eq!(watch(&[(TakenOver, 0)]), (false, None));
        assert_eq!(watch(&[(TakenOver, 0), (TakenOver, 4900)]), (true, None));
        assert_eq!(watch(&[(TakenOver, 0), (TakenOver, 5100)]), (false, None));
    }

    #[test]
    fn silent_closes_only_back_off() {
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
    fn stable_connection_resets_backoff() {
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
