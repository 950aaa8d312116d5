//! The outputs that a broker has, as it tells by sending them back: their *echoes*.
//!
//! ```text
//!   sent ──> needed ─────────────────── forgotten: no later run will be given the output
//!   echo ──> unacknowledged, in order ── acknowledged from the front, up to the first that is needed
//! ```
//! A broker that confirms an output and does not send it back is found out: a marker that was published later overtakes none of them.
//!
//! An echo that is not acknowledged comes again over the next connection. Acknowledgements go in the order of arrival, as the
//! protocol asks. So the packet ids in use lie together, and a broker that counts them up gives none away twice.
//!
//! Pure. Invariant: the echo of an output is acknowledged only when the output is forgotten.

use std::collections::{HashSet, VecDeque};

/// A message that came back, or that somebody else has published.
#[derive(Debug)]
struct Echo {
    packet_id: u16,
    /// The tag of the output; `None`: it is none of ours.
    tag: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct EchoLedger {
    /// Who publishes: outputs of others have another name.
    publisher: String,
    needed: HashSet<u64>,
    unacknowledged: VecDeque<Echo>,
    /// Those that are needed and have come back over this connection.
    returned: HashSet<u64>,
    /// Those that were confirmed over this connection and have not come back so far.
    missing: HashSet<u64>,
    /// Whether a message has arrived since [`EchoLedger::take_news`].
    has_news: bool,
}

/// What an output carries so that its echo is recognised.
pub(crate) fn mark(publisher: &str, tag: u64) -> String {
    format!("{publisher} {tag}")
}

impl EchoLedger {
    /// Nothing is sent so far by this client.
    pub(crate) fn new(publisher: &str) -> EchoLedger {
        EchoLedger {
            publisher: publisher.to_owned(),
            needed: HashSet::new(),
            unacknowledged: VecDeque::new(),
            returned: HashSet::new(),
            missing: HashSet::new(),
            has_news: false,
        }
    }

    /// The tag of the output that carries this; `None`: it is none of ours.
    pub(crate) fn tag(&self, mark: &str) -> Option<u64> {
        mark.strip_prefix(&*self.publisher)?.strip_prefix(' ')?.parse().ok()
    }

    /// An output is to be sent.
    pub(crate) fn sent(&mut self, tag: u64) {
        self.needed.insert(tag);
    }

    /// No later run will be given these outputs.
    pub(crate) fn forget(&mut self, tags: &[u64]) {
        for tag in tags {
            self.needed.remove(tag);
            self.returned.remove(tag);
        }
    }

    /// The broker has confirmed an output.
    pub(crate) fn confirmed(&mut self, tag: u64) {
        if !self.returned.contains(&tag) {
            self.missing.insert(tag);
        }
    }

    /// The outputs that have to come back before a marker that is published now.
    pub(crate) fn missing(&self) -> HashSet<u64> {
        self.missing.clone()
    }

    /// A marker is back that was published when these were missing: how many still are. They are not asked for again.
    pub(crate) fn give_up(&mut self, missing: &HashSet<u64>) -> usize {
        missing.iter().filter(|tag| self.missing.remove(tag)).count()
    }

    /// A new connection: what is not acknowledged comes again.
    pub(crate) fn restart(&mut self) {
        self.unacknowledged.clear();
        self.returned.clear();
        self.missing.clear();
    }

    /// A message has come that waits for its acknowledgement.
    pub(crate) fn arrived(&mut self, packet_id: u16, tag: Option<u64>) {
        self.unacknowledged.push_back(Echo { packet_id, tag });
        self.has_news = true;
        if let Some(tag) = tag {
            self.missing.remove(&tag);
            if self.needed.contains(&tag) {
                self.returned.insert(tag);
            }
        }
    }

    /// Returns whether a message has arrived since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Forgets the outputs that have come back, although a later run may be given them. Returns whether there were any.
    pub(crate) fn forget_returned(&mut self) -> bool {
        let returned: Vec<u64> = self.returned.iter().copied().collect();
        self.forget(&returned);
        !returned.is_empty()
    }

    /// Has the output come back over this connection?
    pub(crate) fn is_present(&self, tag: u64) -> bool {
        self.returned.contains(&tag)
    }

    /// The messages that are to be acknowledged now, once each.
    pub(crate) fn settle(&mut self) -> Vec<u16> {
        let is_needed = |echo: &Echo| echo.tag.is_some_and(|tag| self.needed.contains(&tag));
        let settled = self.unacknowledged.iter().position(is_needed).unwrap_or(self.unacknowledged.len());
        self.unacknowledged.drain(..settled).map(|echo| echo.packet_id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echoes_are_acknowledged_in_order_once_their_outputs_are_forgotten() {
        let mut ledger = EchoLedger::new("a");
        for tag in [5, 6, 7] {
            ledger.sent(tag);
        }
        for (packet_id, tag) in [(1, None), (2, Some(5)), (3, None), (4, Some(6)), (5, Some(99)), (6, Some(7))] {
            ledger.arrived(packet_id, tag);
        }
        assert!([5, 6, 7].iter().all(|tag| ledger.is_present(*tag)) && !ledger.is_present(99));
        assert_eq!(ledger.settle(), [1]);
        ledger.forget(&[6]);
        assert_eq!(ledger.settle(), [0; 0], "one before it is needed");
        ledger.forget(&[5]);
        assert_eq!(ledger.settle(), [2, 3, 4, 5], "also what nobody has sent");
        assert!(ledger.is_present(7) && !ledger.is_present(6));
        ledger.restart();
        ledger.forget(&[7]);
        assert_eq!(ledger.settle(), [0; 0], "it comes again");
    }

    #[test]
    fn what_is_confirmed_and_does_not_come_back_before_a_marker_is_missing() {
        let mut ledger = EchoLedger::new("a");
        for tag in [1, 2, 3, 4] {
            ledger.sent(tag);
        }
        ledger.arrived(1, Some(1));
        for tag in [1, 2, 3] {
            ledger.confirmed(tag);
        }
        let missing = ledger.missing();
        assert_eq!(missing, HashSet::from([2, 3]));
        ledger.confirmed(4);
        ledger.arrived(2, Some(3));
        assert_eq!((ledger.give_up(&missing), ledger.missing()), (1, HashSet::from([4])));
    }

    #[test]
    fn only_own_outputs_are_recognised() {
        let ledger = EchoLedger::new("a");
        assert_eq!(ledger.tag(&mark("a", u64::MAX)), Some(u64::MAX));
        for other in ["", "a", "a ", "ab 1", "b 1", "a 1 2", "a -1", "a x"] {
            assert_eq!(ledger.tag(other), None, "{other}");
        }
        assert_eq!(EchoLedger::new("a-b").tag(&mark("a", 1)), None);
    }
}
