//! Matches the redeliveries of one connection to the messages of earlier connections.
//!
//! ```text
//!   earlier messages   a b c d │ e f        PUBACK sent │ not sent
//!   redelivered              d   e f g h    a suffix of them, then those that never arrived
//! ```
//! MQTT requires the original packet id, so id and content identify a redelivery. RabbitMQ instead numbers the messages of each
//! connection from 1, which leaves content and order. Content alone is not evidence: devices repeat their payloads.
//!
//! Pure. Invariant: each earlier message is matched at most once.

use super::ledger::DeliveryFingerprint;
use crate::message::Receipt;
use std::collections::BTreeSet;
use std::ops::Range;

/// A received message, with the packet id of its latest delivery.
pub(super) type Received = (Receipt, DeliveryFingerprint);

/// The header flags of a received message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeliveryFlags {
    pub(crate) dup: bool,
    pub(crate) retain: bool,
}

/// A violation of MQTT's rules for redelivery that weakens a guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RedeliveryFault {
    #[error(
        "the broker redelivers messages under new packet ids, as RabbitMQ does, so rarog recognizes them by content \
         and order. Messages with identical topic and payload can be miscounted, and a duplicate output can have \
         another rarog-id: put a sequence number or a timestamp in the payload"
    )]
    Renumbered,
    #[error(
        "the broker redelivers unacknowledged messages after newer ones, as NATS does, so they are processed out of \
         order and can be late: set out_of_order above the broker's redelivery delay (NATS: ack_wait, 30 s by default)"
    )]
    Reordered,
}

#[derive(Debug, Default)]
pub(super) struct Redeliveries {
    /// In order of first arrival, each with whether it has been matched.
    earlier: Vec<(Received, bool)>,
    /// Indexes of the unmatched messages.
    by_identity: BTreeSet<(DeliveryFingerprint, usize)>,
    by_content: BTreeSet<(u64, usize)>,
    /// From this index on no PUBACK was sent, so redelivery is certain.
    unacknowledged: usize,
    /// How many of those are unmatched.
    outstanding: usize,
    /// The index that follows the last match by content.
    next: usize,
    /// Whether packet ids start over at 1 on this connection. `None` before its first message.
    starts_over: Option<bool>,
    /// The content of the previous redelivery.
    previous: Option<u64>,
    /// Whether a first delivery has arrived, which normally ends the redeliveries.
    has_live_message: bool,
    /// Whether the broker is known or likely to renumber, so that matching packet ids mean nothing.
    pub(super) renumbers: bool,
    pub(super) fault: Option<RedeliveryFault>,
}

impl Redeliveries {
    /// `earlier` is in order of first arrival, and no PUBACK was sent for its last `outstanding` messages.
    pub(super) fn new(earlier: Vec<Received>, outstanding: usize, renumbers: bool) -> Redeliveries {
        let identities = || earlier.iter().map(|(_, identity)| *identity).zip(0..);
        let unacknowledged = earlier.len() - outstanding;
        Redeliveries {
            by_identity: identities().collect(),
            by_content: identities().map(|((_, content), index)| (content, index)).collect(),
            earlier: earlier.into_iter().map(|message| (message, false)).collect(),
            unacknowledged,
            outstanding,
            next: unacknowledged,
            renumbers,
            ..Redeliveries::default()
        }
    }

    /// The unmatched messages among the last `count`.
    pub(super) fn unmatched(&self, count: usize) -> impl Iterator<Item = Received> {
        self.unmatched_from(self.earlier.len().saturating_sub(count))
    }

    /// The messages whose redelivery is still certain.
    pub(super) fn outstanding(&self) -> impl Iterator<Item = Received> {
        self.unmatched_from(if self.has_live_message { self.earlier.len() } else { self.unacknowledged })
    }

    fn unmatched_from(&self, index: usize) -> impl Iterator<Item = Received> {
        self.earlier[index..].iter().filter(|(_, is_matched)| !is_matched).map(|(message, _)| *message)
    }

    /// Records a message, and returns its original receipt if it was received before.
    pub(super) fn arrived(&mut self, identity: DeliveryFingerprint, flags: DeliveryFlags) -> Option<Receipt> {
        let (packet_id, content) = identity;
        let wraps_around = || self.earlier.last().is_some_and(|((_, (last, _)), _)| *last == u16::MAX);
        let starts_over = *self.starts_over.get_or_insert_with(|| packet_id == 1 && !wraps_around());
        if !flags.dup {
            self.has_live_message |= !flags.retain;
            return None;
        }
        let found = if self.renumbers && starts_over {
            self.fault = Some(RedeliveryFault::Renumbered);
            self.find_by_order(content, starts_over)
        } else {
            self.find_by_identity(identity).or_else(|| self.find_by_order(content, starts_over))
        };
        self.previous = Some(content);
        let Some(index) = found else {
            if self.has_live_message {
                self.fault = Some(RedeliveryFault::Reordered);
            }
            return None;
        };
        let (receipt, original) = self.take(index);
        if original != identity {
            self.fault = Some(RedeliveryFault::Renumbered);
            self.renumbers |= starts_over;
        }
        Some(receipt)
    }

    fn take(&mut self, index: usize) -> Received {
        let ((receipt, identity), _) = self.earlier[index];
        self.earlier[index].1 = true;
        self.by_identity.remove(&(identity, index));
        self.by_content.remove(&(identity.1, index));
        self.outstanding -= usize::from(index >= self.unacknowledged);
        (receipt, identity)
    }

    fn find_by_identity(&self, identity: DeliveryFingerprint) -> Option<usize> {
        self.by_identity.range((identity, 0)..=(identity, usize::MAX)).next_back().map(|(_, index)| *index)
    }

    fn find_by_order(&mut self, content: u64, starts_over: bool) -> Option<usize> {
        let expected = self.by_content.contains(&(content, self.next)).then_some(self.next);
        let unacknowledged = self.with_content(content, self.unacknowledged..self.earlier.len()).next();
        let acknowledged = self.find_acknowledged(content).filter(|_| starts_over && !self.has_live_message);
        // Redelivery starts before the unacknowledged messages if PUBACKs were lost.
        let others =
            if self.previous.is_none() { acknowledged.or(unacknowledged) } else { unacknowledged.or(acknowledged) };
        let index = expected.or(others)?;
        self.next = index + 1;
        Some(index)
    }

    /// Finds the message whose PUBACK was probably lost. Returns `None` if in doubt, because a duplicate is better than
    /// a lost event.
    fn find_acknowledged(&self, content: u64) -> Option<usize> {
        let mut candidates = self.with_content(content, 0..self.unacknowledged);
        let index = candidates.next_back()?;
        let predecessor = index.checked_sub(1).map(|before| self.earlier[before].0).map(|(_, (_, content))| content);
        let is_in_order = self.previous.is_none() || self.previous == predecessor;
        // No new message comes before an outstanding one.
        (self.outstanding > 0 || is_in_order && candidates.next().is_none()).then_some(index)
    }

    fn with_content(&self, content: u64, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = usize> {
        self.by_content.range((content, indexes.start)..(content, indexes.end)).map(|(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUP: DeliveryFlags = DeliveryFlags { dup: true, retain: false };
    const LIVE: DeliveryFlags = DeliveryFlags { dup: false, retain: false };

    /// One message per letter, with packet ids from 1. Those after `|` are unacknowledged.
    fn after(letters: &str, renumbers: bool) -> Redeliveries {
        let outstanding = letters.split_once('|').map_or(0, |(_, rest)| rest.len());
        let message = |(letter, id): (u8, u16)| (Receipt(id.into()), (id, letter.into()));
        let earlier = letters.bytes().filter(|letter| *letter != b'|').zip(1..).map(message).collect();
        Redeliveries::new(earlier, outstanding, renumbers)
    }

    /// The receipts that redeliveries numbered from `first` are matched to; 0 for a new message.
    fn matches(redeliveries: &mut Redeliveries, first: u16, letters: &str) -> Vec<u64> {
        let receipt = |(letter, id): (u8, u16)| redeliveries.arrived((id, letter.into()), DUP).map_or(0, |of| of.0);
        letters.bytes().zip(first..).map(receipt).collect()
    }

    #[test]
    fn renumbered_messages_are_matched_by_content_and_order() {
        for (earlier, redelivered, receipts) in [
            ("abc|de", "def", &[4, 5, 0][..]),
            ("abc|de", "bcdef", &[2, 3, 4, 5, 0]),
            ("abcde", "def", &[4, 5, 0]),
            ("abxx", "bxxx", &[2, 3, 4, 0]),
            ("axy|xy", "yxyx", &[3, 4, 5, 0]),
            ("bxa|xc", "xaxcx", &[4, 3, 2, 5, 0]),
            ("xaxbc", "xbcx", &[1, 4, 5, 0]),
        ] {
            let mut redeliveries = after(earlier, false);
            assert_eq!(matches(&mut redeliveries, 1, redelivered), receipts, "{earlier}, then {redelivered}");
            assert_eq!(redeliveries.fault, Some(RedeliveryFault::Renumbered));
        }
    }

    #[test]
    fn renumbering_does_not_lose_identical_payloads() {
        assert_eq!(matches(&mut after("xxxx|xx", true), 1, "xxxx"), [5, 6, 0, 0]);
        assert_eq!(matches(&mut after("xxxx", true), 1, "xx"), [0, 0]);
        assert_eq!(matches(&mut after("abc", true), 1, "db"), [0, 0], "b does not follow d");
    }

    #[test]
    fn conforming_broker_can_repeat_payloads() {
        for (earlier, first, redelivered, receipts) in
            [("abc", 4, "cab", &[0, 0, 0][..]), ("ab|c", 2, "bcac", &[2, 3, 0, 0]), ("x|xx", 1, "xxxx", &[1, 2, 3, 0])]
        {
            let mut redeliveries = after(earlier, false);
            assert_eq!(matches(&mut redeliveries, first, redelivered), receipts, "{earlier}, then {redelivered}");
            assert_eq!(redeliveries.fault, None);
        }
        let mut wrapped = Redeliveries::new(vec![(Receipt(1), (u16::MAX, b'a'.into()))], 0, false);
        assert_eq!(matches(&mut wrapped, 1, "a"), [0]);
    }

    #[test]
    fn detects_reordered_redeliveries() {
        let mut redeliveries = after("a|b", false);
        redeliveries.arrived((9, 0), DeliveryFlags { retain: true, ..LIVE });
        assert_eq!((matches(&mut redeliveries, 3, "c"), redeliveries.fault), (vec![0], None));
        redeliveries.arrived((10, 0), LIVE);
        assert_eq!((matches(&mut redeliveries, 2, "b"), redeliveries.fault), (vec![2], None));
        assert_eq!(matches(&mut redeliveries, 4, "d"), [0]);
        assert_eq!(redeliveries.fault, Some(RedeliveryFault::Reordered));
    }
}
