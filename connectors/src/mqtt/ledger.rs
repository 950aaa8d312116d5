//! The ledger of received messages. It orders acknowledgements and detects duplicate deliveries.
//!
//! ```text
//!   receive ──> order: [done][done][open][done][open]      acknowledge marks any of them
//!                        └──┬──┘
//!                  due: they leave from the front only
//! ```
//!
//! When a session resumes, the broker redelivers every message whose PUBACK it did not get, with DUP set.
//! [`Redeliveries`] recognises such a message. If the first delivery is still open, the duplicate waits for it;
//! otherwise it is acknowledged immediately.
//!
//! Some brokers also redeliver on the same connection if a PUBACK is slow. Only one PUBACK is sent, because the broker
//! may reuse the packet id as soon as it arrives.
//!
//! Pure: no I/O, no clock. Invariant: a receipt is acknowledged at most once per connection, and
//! only after [`Ledger::acknowledge`] was called for it.

use super::redelivery::{DeliveryFlags, Received, Redeliveries, RedeliveryFault};
use crate::message::Receipt;
use std::collections::{HashMap, HashSet, VecDeque};

/// How many acknowledged messages are remembered, in case their PUBACKs were lost in transit.
const HISTORY_LIMIT: usize = 65_536;

/// The packet id and content hash that identify a redelivery.
pub(crate) type DeliveryFingerprint = (u16, u64);

#[derive(Debug)]
struct UnacknowledgedMessage {
    identity: DeliveryFingerprint,
    receipt: Receipt,
    done: bool,
}

/// The location of an open receipt.
#[derive(Debug, Clone, Copy)]
enum AcknowledgementPlace {
    /// At this position in the current connection's `order`.
    Present(u64),
    /// Received on an earlier connection and not yet redelivered.
    Former,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    generation: u64,
    last_receipt: u64,
    order: VecDeque<UnacknowledgedMessage>,
    /// Position of the front of `order` since the connection began.
    first: u64,
    open: HashMap<Receipt, AcknowledgementPlace>,
    /// The messages of earlier connections.
    former: Redeliveries,
    /// The messages whose PUBACKs were sent over the present connection.
    history: VecDeque<Received>,
    /// The fingerprint of the latest message with each packet id on the current connection.
    latest: HashMap<u16, u64>,
}

impl Ledger {
    /// Creates a ledger that recognises the messages an earlier process consumed ([`Ledger::seen`]).
    pub(crate) fn with_seen(seen: Vec<DeliveryFingerprint>) -> Ledger {
        let last_receipt = seen.len() as u64;
        Ledger { last_receipt, history: (1..).map(Receipt).zip(seen).collect(), ..Ledger::default() }
    }

    /// The messages delivered up to this receipt whose acknowledgements the broker may not have got.
    pub(crate) fn seen(&self, until: Receipt) -> Vec<DeliveryFingerprint> {
        let is_covered = |(receipt, _): &Received| *receipt <= until || !self.open.contains_key(receipt);
        self.received().into_iter().filter(is_covered).map(|(_, identity)| identity).collect()
    }

    /// The messages that the broker may redeliver, each once, in order of first arrival.
    fn received(&self) -> Vec<Received> {
        let former = self.former.unmatched(HISTORY_LIMIT.saturating_sub(self.history.len()));
        let present = self.order.iter().map(|entry| (entry.receipt, entry.identity));
        let mut received: Vec<Received> = former.chain(self.history.iter().copied()).chain(present).collect();
        received.sort_by_key(|(receipt, _)| *receipt);
        received
    }

    /// The number of the present connection; 0 before the first.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// How many delivered messages are not acknowledged by the caller.
    pub(crate) fn open(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of processed messages on this connection whose PUBACKs are still queued.
    pub(crate) fn done(&self) -> u64 {
        self.order.iter().filter(|entry| entry.done).count() as u64
    }

    /// Starts a new connection. If the broker has no session, nothing is redelivered.
    pub(crate) fn begin(&mut self, session_present: bool) {
        self.generation += 1;
        self.first = 0;
        self.latest.clear();
        let mut received = self.received();
        let present = self.order.drain(..).map(|entry| entry.receipt);
        let unanswered: HashSet<Receipt> = present.chain(self.former.outstanding().map(|(of, _)| of)).collect();
        self.history.clear();
        for place in self.open.values_mut() {
            *place = AcknowledgementPlace::Former;
        }
        if !session_present {
            // The broker no longer expects these acknowledgements, and all further messages are new.
            received.clear();
            self.open.clear();
        }
        let outstanding = received.iter().rev().take_while(|(receipt, _)| unanswered.contains(receipt)).count();
        self.former = Redeliveries::new(received, outstanding, self.former.renumbers);
    }

    /// If this connection's redeliveries start at packet id 1, assumes that they are renumbered without waiting for proof.
    pub(crate) fn expect_renumbering(&mut self) {
        self.former.renumbers = true;
    }

    /// Returns the broker's redelivery protocol violation since the last call, if any.
    pub(crate) fn take_fault(&mut self) -> Option<RedeliveryFault> {
        self.former.fault.take()
    }

    /// Records a QoS 1 message, and returns its receipt unless it is a duplicate.
    #[cfg(test)]
    fn receive(&mut self, pkid: u16, dup: bool, fingerprint: u64) -> Option<Receipt> {
        let known = self.recognise(pkid, DeliveryFlags { dup, retain: false }, fingerprint);
        (!known).then(|| self.admit(pkid, fingerprint))
    }

    /// Returns whether a QoS 1 message is a duplicate. A duplicate must not be delivered, and is acknowledged with the
    /// original.
    pub(crate) fn recognise(&mut self, pkid: u16, flags: DeliveryFlags, fingerprint: u64) -> bool {
        let identity = (pkid, fingerprint);
        if flags.dup && self.latest.get(&pkid) == Some(&fingerprint) {
            return true;
        }
        let Some(receipt) = self.former.arrived(identity, flags) else {
            return false;
        };
        self.latest.insert(pkid, fingerprint);
        let is_open = self.open.contains_key(&receipt);
        if is_open {
            self.open.insert(receipt, AcknowledgementPlace::Present(self.next_position()));
        }
        self.order.push_back(UnacknowledgedMessage { identity, receipt, done: !is_open });
        true
    }

    /// Records a new message and returns its receipt.
    pub(crate) fn admit(&mut self, pkid: u16, fingerprint: u64) -> Receipt {
        self.latest.insert(pkid, fingerprint);
        self.last_receipt += 1;
        let receipt = Receipt(self.last_receipt);
        self.open.insert(receipt, AcknowledgementPlace::Present(self.next_position()));
        self.order.push_back(UnacknowledgedMessage { identity: (pkid, fingerprint), receipt, done: false });
        receipt
    }

    fn next_position(&self) -> u64 {
        self.first + self.order.len() as u64
    }

    /// Marks a message's effects as durable. Returns whether an acknowledgement became due.
    pub(crate) fn acknowledge(&mut self, receipt: Receipt) -> bool {
        match self.open.remove(&receipt) {
            Some(AcknowledgementPlace::Present(position)) => {
                let index = (position - self.first) as usize;
                self.order[index].done = true;
                index == 0
            }
            Some(AcknowledgementPlace::Former) | None => false,
        }
    }

    /// Returns whether the acknowledgements of all messages have been taken.
    pub(crate) fn is_settled(&self) -> bool {
        self.open.is_empty() && self.order.is_empty()
    }

    /// True if an acknowledgement is due.
    pub(crate) fn is_due(&self) -> bool {
        self.order.front().is_some_and(|entry| entry.done)
    }

    /// Takes at most `limit` packet ids whose acknowledgements are due, in order of receipt.
    pub(crate) fn take_due(&mut self, limit: usize, due: &mut Vec<u16>) {
        while due.len() < limit && self.is_due() {
            let Some(entry) = self.order.pop_front() else { break };
            self.first += 1;
            self.remember((entry.receipt, entry.identity));
            due.push(entry.identity.0);
        }
    }

    fn remember(&mut self, message: Received) {
        while self.history.len() >= HISTORY_LIMIT {
            self.history.pop_front();
        }
        self.history.push_back(message);
    }
}

/// Hashes topic and payload with 64-bit FNV-1a. Checkpoints store the hash, so it must never change.
pub(crate) fn fingerprint(topic: &[u8], payload: &[u8]) -> u64 {
    let length = (topic.len() as u64).to_le_bytes();
    let bytes = length.iter().chain(topic).chain(payload);
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliver(ledger: &mut Ledger, pkid: u16, dup: bool) -> Receipt {
        ledger.receive(pkid, dup, u64::from(pkid) * 31).expect("it is new")
    }

    fn redeliver(ledger: &mut Ledger, pkid: u16) {
        assert_eq!(ledger.receive(pkid, true, u64::from(pkid) * 31), None);
    }

    fn due(ledger: &mut Ledger) -> Vec<u16> {
        let mut due = vec![];
        ledger.take_due(usize::MAX, &mut due);
        due
    }

    #[test]
    fn acks_are_sent_in_arrival_order() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let receipts: Vec<_> = [5, 3, 9].map(|id| deliver(&mut ledger, id, false)).into();
        assert!(!ledger.acknowledge(receipts[1]));
        assert!(due(&mut ledger).is_empty());
        assert!(ledger.acknowledge(receipts[0]));
        assert_eq!(due(&mut ledger), [5, 3]);
        assert!(ledger.acknowledge(receipts[2]));
        assert!(!ledger.acknowledge(receipts[2]), "the second time it is discarded");
        assert_eq!(due(&mut ledger), [9]);
        assert_eq!(ledger.open(), 0);
    }

    #[test]
    fn duplicate_waits_for_original() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let a = deliver(&mut ledger, 1, false);
        let b = deliver(&mut ledger, 2, false);
        ledger.begin(true);
        redeliver(&mut ledger, 1);
        redeliver(&mut ledger, 2);
        assert!(due(&mut ledger).is_empty());
        ledger.acknowledge(b);
        ledger.acknowledge(a);
        assert_eq!(due(&mut ledger), [1, 2]);
    }

    #[test]
    fn lost_acks_are_resent() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let a = deliver(&mut ledger, 1, false);
        let b = deliver(&mut ledger, 2, false);
        let c = deliver(&mut ledger, 3, false);
        ledger.acknowledge(a);
        assert_eq!(due(&mut ledger), [1]); // lost in transit
        ledger.acknowledge(c); // after b: not due yet
        ledger.begin(true);
        ledger.acknowledge(b); // between the connections
        for id in [1, 2, 3] {
            redeliver(&mut ledger, id);
        }
        assert_eq!(due(&mut ledger), [1, 2, 3]);
        ledger.begin(true);
        for id in [1, 2, 3] {
            redeliver(&mut ledger, id);
        }
        assert_eq!(due(&mut ledger), [1, 2, 3]);
    }

    #[test]
    fn same_connection_redelivery_counts_once() {
        let mut ledger = Ledger::default();
        for session_present in [false, true] {
            ledger.begin(session_present);
            let receipts = [1, 2].map(|id| deliver(&mut ledger, id, false));
            for _ in 0..3 {
                for id in &[1, 2] {
                    redeliver(&mut ledger, *id);
                }
            }
            assert_eq!(ledger.open(), 2);
            for receipt in &receipts {
                ledger.acknowledge(*receipt);
            }
            assert_eq!(due(&mut ledger), [1, 2]);
            redeliver(&mut ledger, 1); // sent before the broker received the PUBACK
            assert!(due(&mut ledger).is_empty());
            let next = deliver(&mut ledger, 1, false);
            redeliver(&mut ledger, 1);
            ledger.acknowledge(next);
            assert_eq!(due(&mut ledger), [1]);
        }
    }

    #[test]
    fn repeated_redelivery_is_acked_once() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let receipt = deliver(&mut ledger, 1, false);
        ledger.begin(true);
        redeliver(&mut ledger, 1);
        redeliver(&mut ledger, 1);
        ledger.acknowledge(receipt);
        assert_eq!(due(&mut ledger), [1]);
    }

    #[test]
    fn new_session_clears_history() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let a = deliver(&mut ledger, 1, false);
        ledger.begin(false);
        let b = deliver(&mut ledger, 1, true);
        assert_ne!(a, b);
        assert!(!ledger.acknowledge(a), "stale receipts are ignored");
        assert!(due(&mut ledger).is_empty());
        ledger.acknowledge(b);
        assert_eq!(due(&mut ledger), [1]);
    }

    #[test]
    fn reused_packet_id_is_not_duplicate() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let a = deliver(&mut ledger, 1, false);
        let b = deliver(&mut ledger, 1, false); // seen at brokers that reuse ids too early
        assert_ne!(a, b);
        ledger.begin(true);
        redeliver(&mut ledger, 1);
        assert!(ledger.receive(1, true, 999).is_some(), "other payload");
        assert!(ledger.receive(1, false, 31).is_some(), "no DUP");
    }

    #[test]
    fn restored_ledger_deduplicates_up_to_checkpoint() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let receipts: Vec<_> = (1..=5).map(|id| deliver(&mut ledger, id, false)).collect();
        ledger.acknowledge(receipts[0]);
        assert_eq!(due(&mut ledger), [1]);
        ledger.begin(true);
        redeliver(&mut ledger, 2);
        let seen = ledger.seen(receipts[3]);
        let mut later = Ledger::with_seen(seen.clone());
        later.begin(true);
        for id in 1..=4 {
            redeliver(&mut later, id);
        }
        assert_eq!(due(&mut later), [1, 2, 3, 4], "they are in the state, so they are acknowledged immediately");
        assert!(later.receive(5, true, 5 * 31).is_some(), "received after the checkpoint");
        let mut other = Ledger::with_seen(seen);
        other.begin(false);
        assert!(other.receive(1, true, 31).is_some(), "another session");
    }

    #[test]
    fn deduplicates_renumbered_messages_across_restarts() {
        let redeliver = |ledger: &mut Ledger, contents: &[u64]| {
            ledger.begin(true);
            contents.iter().zip(1..).filter_map(|(content, id)| ledger.receive(id, true, *content)).count()
        };
        let mut ledger = Ledger::default();
        ledger.begin(false);
        let receipts: Vec<_> = (1..=6).map(|id| ledger.receive(id, false, id.into()).expect("it is new")).collect();
        for receipt in &receipts[..3] {
            ledger.acknowledge(*receipt);
        }
        assert_eq!(due(&mut ledger), [1, 2, 3]);
        assert_eq!(redeliver(&mut ledger, &[3, 4]), 0, "the last PUBACK was lost");
        assert_eq!((due(&mut ledger), ledger.take_fault()), (vec![1], Some(RedeliveryFault::Renumbered)));
        assert_eq!(redeliver(&mut ledger, &[3, 4, 5, 6, 7]), 1, "the connection was cut during the redelivery");
        ledger.acknowledge(receipts[3]);
        assert_eq!(due(&mut ledger), [1, 2], "PUBACKs carry the new ids");
        let mut later = Ledger::with_seen(ledger.seen(receipts[4]));
        assert_eq!(redeliver(&mut later, &[4, 5, 6, 7]), 2, "the checkpoint ends with message 5");
        assert_eq!(due(&mut later), [1, 2]);
    }

    #[test]
    fn fingerprints_are_stable() {
        assert_eq!(fingerprint(b"", b""), 0xa8c7_f832_281a_39c5);
        assert_ne!(fingerprint(b"ab", b"c"), fingerprint(b"a", b"bc"));
    }

    #[test]
    fn history_is_bounded() {
        let mut ledger = Ledger::default();
        ledger.begin(false);
        for id in 0..(HISTORY_LIMIT as u64 + 10) {
            let receipt = ledger.receive(1, false, id).expect("it is new");
            ledger.acknowledge(receipt);
            due(&mut ledger);
        }
        assert_eq!(ledger.history.len(), HISTORY_LIMIT);
        ledger.begin(true);
        let receipt = deliver(&mut ledger, 2, false);
        ledger.acknowledge(receipt);
        due(&mut ledger);
        assert_eq!(ledger.seen(receipt).len(), HISTORY_LIMIT);
    }
}
