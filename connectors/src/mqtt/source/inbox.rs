//! The buffer between the connection of an MQTT source and its caller: admits, skips or drops each message.

use super::pings::Ping;
use crate::buffer_budget::BufferedBytes;
use crate::io_threads::may_block;
use crate::message::{Message, Output, Receipt};
use crate::mqtt::backlog::{BacklogWatch, MIN_WINDOW};
use crate::mqtt::config::SourceConfig;
use crate::mqtt::encoding::{PacketPosition, Qos};
use crate::mqtt::events::ReceivedMessage;
use crate::mqtt::filter_edit::DeliveryPairs;
use crate::mqtt::handover::{HandoverMarker, HandoverStage};
use crate::mqtt::ledger::{Ledger, fingerprint};
use crate::mqtt::redelivery::DeliveryFlags;
use crate::mqtt::status::SourceCounters;
use crate::mqtt::topic;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The reserve for messages read after pings is the inbox limit divided by this.
const RESERVE_DIVISOR: usize = 4;
/// The shortest time between two reports of lost messages.
const LOSS_REPORT_PAUSE: Duration = Duration::from_secs(10);
/// A broker that is idle for this long may be waiting for acknowledgements.
const IDLE_THRESHOLD: Duration = Duration::from_millis(100);
/// Replies that may wait for a connection. Older ones are dropped.
pub(super) const REPLIES_LIMIT: usize = 4096;
/// The per-message overhead counted against the byte limit.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

pub(super) fn cost(message: &Message) -> usize {
    message.payload.len() + MESSAGE_OVERHEAD_BYTES
}

pub(super) struct SharedInbox {
    pub inner: Mutex<Inbox>,
    pub arrived: Condvar,
    /// Notified when the inbox has room again or intake stops.
    pub room: Notify,
    /// Notified when acknowledgements are due or the connection should close.
    pub acks: Notify,
    /// Notified when there are replies to publish.
    pub replies: Notify,
    pub backlog_begun: Notify,
    pub ping_wanted: Notify,
    pub wake: Box<dyn Fn() + Send + Sync>,
    pub on_loss: OnceLock<Box<dyn Fn(u64) + Send + Sync>>,
    pub handover: Option<HandoverMarker>,
    pub inbox_limit_bytes: usize,
    /// The maximum number of unacknowledged messages that the broker may send.
    pub receive_maximum: usize,
}

#[derive(Default)]
pub(super) struct Inbox {
    pub inbox: VecDeque<Message>,
    pub inbox_bytes: BufferedBytes,
    pub is_unannounced: bool,
    pub ledger: Ledger,
    pub pairs: DeliveryPairs,
    pub stage: HandoverStage,
    pub intake: bool,
    pub closing: bool,
    /// Whether a message was skipped because the inbox was full. All later ones on this connection are then skipped
    /// too.
    pub is_skipping: bool,
    /// Whether to reconnect in order to fetch the skipped messages.
    pub fetching: bool,
    pub last_loss_report: Option<Instant>,
    /// The number of acknowledgements queued on the current connection but not yet written.
    pub taken: u64,
    /// The estimated size of the broker's in-flight window.
    pub window: Option<usize>,
    pub last_arrival: Option<Instant>,
    pub backlog: BacklogWatch,
    pub ping: Ping,
    /// At most [`REPLIES_LIMIT`].
    pub replies: VecDeque<Output>,
    pub counters: SourceCounters,
}

impl Inbox {
    /// Returns whether the caller has taken the first `count` messages.
    pub(super) fn has_returned(&self, count: u64) -> bool {
        self.counters.received >= count + self.inbox.len() as u64
    }

    /// Updates the window estimate before acknowledging. An idle broker has probably filled its window.
    pub(super) fn estimate_window(&mut self) {
        if self.is_broker_stalled() {
            self.window = Some(self.ledger.open());
        }
    }

    /// Returns whether the broker is idle with enough unacknowledged messages to have filled its window.
    pub(super) fn is_broker_stalled(&self) -> bool {
        self.ledger.open() >= MIN_WINDOW && self.last_arrival.is_some_and(|at| at.elapsed() >= IDLE_THRESHOLD)
    }

    /// Records an arrival, and discards the window estimate if the broker has exceeded it.
    fn arrived(&mut self) {
        self.last_arrival = Some(Instant::now());
        if self.window.is_some_and(|window| self.ledger.open() > window) {
            self.window = None;
        }
    }

    /// Records that `count` acknowledgements were written.
    pub(super) fn acknowledged(&mut self, count: u64) {
        self.taken = self.taken.saturating_sub(count);
        self.counters.acknowledged += count;
        for _ in 0..count {
            self.backlog.acknowledged();
        }
    }
}

impl SharedInbox {
    /// A pipeline that does not acknowledge builds up a backlog, although it is connected.
    pub(super) fn detect_stall(&self, inner: &mut Inbox) {
        if inner.backlog.begin_if_stalled(|| inner.last_arrival.map(|at| at.elapsed()).unwrap_or_default()) {
            self.backlog_begun.notify_one();
        }
    }

    pub(super) fn has_room(&self) -> bool {
        let inner = self.inner.lock();
        inner.inbox_bytes.has_room(self.inbox_limit_bytes) || !inner.intake
    }

    /// Handles an incoming message. Returns whether reading may continue.
    pub(super) fn ingest(&self, arrival: ReceivedMessage, topic: Arc<str>, config: &SourceConfig) -> bool {
        let mut inner = self.inner.lock();
        let ReceivedMessage { packet_id, dup, retain, qos, payload, is_tagged, topic: _, user_properties: _ } = arrival;
        let acknowledged = qos != Qos::AtMostOnce;
        inner.backlog.arrived(acknowledged);
        let is_compared = acknowledged || !config.edit.old.is_empty();
        let content = if is_compared { fingerprint(&arrival.topic, &payload) } else { 0 };
        let is_second = is_compared && !retain && inner.pairs.is_second(content, is_tagged);
        // The ledger must not take one delivery of a pair for a redelivery of the other.
        let fingerprint = content ^ u64::from(is_tagged);
        if acknowledged && inner.ledger.recognise(packet_id, DeliveryFlags { dup, retain }, fingerprint) {
            inner.counters.recognised += 1;
            if inner.ledger.is_due() {
                self.acks.notify_one();
            }
            return true;
        }
        if !inner.intake || inner.stage != HandoverStage::Reading {
            return true;
        }
        if acknowledged && inner.is_skipping {
            inner.counters.passed_over += 1;
            return true;
        }
        let limit_bytes = inner.inbox_bytes.limit(self.inbox_limit_bytes);
        if inner.inbox_bytes.get() >= limit_bytes + limit_bytes / RESERVE_DIVISOR {
            self.overflow(inner, acknowledged);
            return false;
        }
        if self.handover.as_ref().is_some_and(|marker| *marker.marking.topic == *topic) {
            inner.stage = HandoverStage::AtMarker;
            inner.is_unannounced = true;
            return true;
        }
        let receipt = if acknowledged { inner.ledger.admit(packet_id, fingerprint) } else { Receipt::NONE };
        inner.arrived();
        let was_retained_before = is_tagged && retain && config.edit.old.iter().any(|old| topic::matches(old, &topic));
        if is_second || was_retained_before || config.handover.as_ref().is_some_and(|of| of.excludes(&topic)) {
            if inner.ledger.acknowledge(receipt) {
                self.acks.notify_one();
            }
            return true;
        }
        let generation = inner.ledger.generation();
        let position = acknowledged.then(|| PacketPosition { packet_id, generation }.into());
        let message =
            Message { position, receipt, is_redelivered: dup, is_snapshot: retain, ..Message::new(topic, payload) };
        inner.counters.received += 1;
        inner.counters.received_bytes += message.payload.len() as u64;
        inner.inbox_bytes += cost(&message);
        inner.inbox.push_back(message);
        inner.is_unannounced |= inner.inbox.len() == 1;
        inner.inbox_bytes.has_room(self.inbox_limit_bytes)
    }

    /// Wakes the receiver if messages have arrived in an empty inbox, or a ping is answered.
    pub(super) fn announce(&self) {
        if std::mem::take(&mut self.inner.lock().is_unannounced) {
            self.arrived.notify_all();
            (self.wake)();
        }
    }

    /// Handles a message when the reserve is full: QoS 1 is left at the broker, and QoS 0 is dropped.
    fn overflow(&self, mut inner: MutexGuard<'_, Inbox>, acknowledged: bool) {
        if acknowledged {
            inner.is_skipping = true;
            inner.counters.passed_over += 1;
            return;
        }
        inner.counters.lost += 1;
        let lost = inner.counters.lost;
        let now = Instant::now();
        if inner.last_loss_report.is_some_and(|reported| now.duration_since(reported) < LOSS_REPORT_PAUSE) {
            return;
        }
        inner.last_loss_report = Some(now);
        drop(inner);
        if let Some(hook) = self.on_loss.get() {
            may_block(|| hook(lost));
        }
    }

    /// Returns whether the disconnect was made in order to fetch skipped messages.
    pub(super) fn is_fetching(&self) -> bool {
        let inner = self.inner.lock();
        inner.fetching && !inner.closing
    }

    /// Returns how many messages of average size fit into the inbox.
    pub(super) fn estimated_capacity(&self) -> u16 {
        let counters = self.inner.lock().counters;
        let average = counters.received_bytes / counters.received.max(1) + MESSAGE_OVERHEAD_BYTES as u64;
        u16::try_from(self.inbox_limit_bytes as u64 / average).unwrap_or(u16::MAX).max(1)
    }
}
