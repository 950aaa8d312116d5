//! Tracks *echoes*: outputs that the broker sends back, which proves that it received them.
//!
//! ```text
//!   sent ──> needed ─────────────────── forgotten: no later run can replay the output
//!   echo ──> unacknowledged, in order ── acknowledged from the front, up to the first that is needed
//! ```
//! A marker never overtakes earlier outputs, so it reveals outputs that were confirmed but not echoed.
//!
//! An unacknowledged echo is redelivered on the next connection. Acknowledgements are sent in arrival order, as the
//! protocol requires. The packet ids in use are therefore contiguous, and a broker that assigns them sequentially never
//! reuses a live one.
//!
//! Pure. Invariant: the echo of an output is acknowledged only when the output is forgotten.

use std::collections::{HashSet, VecDeque};

/// An echo, or a message from another publisher.
#[derive(Debug)]
struct Echo {
    packet_id: u16,
    /// The output's tag, or `None` for another publisher's message.
    tag: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct EchoLedger {
    /// The publisher's name, which distinguishes its outputs from those of others.
    publisher: String,
    needed: HashSet<u64>,
    unacknowledged: VecDeque<Echo>,
    /// The needed outputs that were echoed on this connection.
    returned: HashSet<u64>,
    /// The outputs that were confirmed on this connection but not yet echoed.
    missing: HashSet<u64>,
    /// Whether a message has arrived since [`EchoLedger::take_news`].
    has_news: bool,
}

/// Returns the property value that identifies an output's echo.
pub(crate) fn mark(publisher: &str, tag: u64) -> String {
    format!("{publisher} {tag}")
}

impl EchoLedger {
    /// Creates an empty ledger.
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

    /// Extracts the output tag from a mark. Returns `None` for another publisher's mark.
    pub(crate) fn tag(&self, mark: &str) -> Option<u64> {
        mark.strip_prefix(&*self.publisher)?.strip_prefix(' ')?.parse().ok()
    }

    /// Records an output that is about to be sent.
    pub(crate) fn sent(&mut self, tag: u64) {
        self.needed.insert(tag);
    }

    /// Releases outputs that no later run can replay.
    pub(crate) fn forget(&mut self, tags: &[u64]) {
        for tag in tags {
            self.needed.remove(tag);
            self.returned.remove(tag);
        }
    }

    /// Records that the broker confirmed an output.
    pub(crate) fn confirmed(&mut self, tag: u64) {
        if !self.returned.contains(&tag) {
            self.missing.insert(tag);
        }
    }

    /// Returns the outputs whose echoes must precede a marker that is published now.
    pub(crate) fn missing(&self) -> HashSet<u64> {
        self.missing.clone()
    }

    /// Called when a marker is echoed, with the outputs that were missing when it was published. Stops tracking those
    /// that are still missing and returns their count.
    pub(crate) fn give_up(&mut self, missing: &HashSet<u64>) -> usize {
        missing.iter().filter(|tag| self.missing.remove(tag)).count()
    }

    /// Resets the state for a new connection, on which unacknowledged echoes are redelivered.
    pub(crate) fn restart(&mut self) {
        self.unacknowledged.clear();
        self.returned.clear();
        self.missing.clear();
    }

    /// Records a message that needs an acknowledgement.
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

    /// Releases the echoed outputs, although a later run may replay them. Returns whether there were any.
    pub(crate) fn forget_returned(&mut self) -> bool {
        let returned: Vec<u64> = self.returned.iter().copied().collect();
        self.forget(&returned);
        !returned.is_empty()
    }

    /// Returns whether the output was echoed on this connection.
    pub(crate) fn is_present(&self, tag: u64) -> bool {
        self.returned.contains(&tag)
    }

    /// Removes and returns the packet ids that can be acknowledged now.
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
    fn released_echoes_are_acked_in_order() {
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
        assert_eq!(ledger.settle(), [2, 3, 4, 5], "includes unknown tags");
        assert!(ledger.is_present(7) && !ledger.is_present(6));
        ledger.restart();
        ledger.forget(&[7]);
        assert_eq!(ledger.settle(), [0; 0], "it will be redelivered");
    }

    #[test]
    fn marker_reveals_missing_echoes() {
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
