//! The MQTT source: reads a persistent session, and acknowledges messages when the caller does.
//!
//! One task polls the connection, fills the inbox and sends acknowledgements in arrival order. When the inbox is full,
//! it stops reading, and TCP applies backpressure. It still sends pings, because brokers close idle connections, and
//! after each it reads one more message into a reserve. Once the reserve is full, QoS 1 messages are skipped: they stay
//! at the broker, and a new connection fetches them when there is room. QoS 0 messages are dropped, counted and
//! reported.
//!
//! Invariant: a QoS 1 message is in the inbox, with the caller and open in the [`Ledger`], due to be acknowledged, or
//! skipped. The broker keeps it until it receives the acknowledgement. To preserve order, after one is skipped, all
//! further ones on that connection are skipped too.

mod inbox;
mod pings;
mod read_pace;
mod requests;
mod session;

use super::config::SourceConfig;
use super::encoding::{PublishOptions, Qos};
use super::filter_edit;
use super::handover::{HandoverMarker, HandoverStage};
use super::ledger::Ledger;
use super::link::{Link, broker_text};
use super::status::{LinkState, LinkWatch, MqttError, SourceCounters, StatusHook};
use super::topic::is_filter;
use crate::io_threads::clamp_deadline;
use crate::message::{Message, Output, Receipt};
use inbox::{Inbox, REPLIES_LIMIT, SharedInbox, cost};
use parking_lot::{Condvar, Mutex};
use requests::marker;
use session::SourceSession;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A running MQTT source. Dropping it closes the connection, and the broker redelivers unacknowledged messages.
pub struct MqttSource {
    shared: Arc<SharedInbox>,
    link: Link,
    broker: String,
}

impl MqttSource {
    /// Starts connecting and subscribing. `wake` is called when messages arrive in an empty buffer, when a backlog
    /// begins or ends, when a ping is answered, and when the source ends; it runs on a shared I/O thread and must not block.
    pub fn start(
        mut config: SourceConfig,
        wake: impl Fn() + Send + Sync + 'static,
        on_state: Option<StatusHook>,
    ) -> Result<Self, MqttError> {
        if config.topics.is_empty() {
            return Err(MqttError::Config("a source needs at least one topic".into()));
        }
        if let Some((bad, _)) = config.topics.iter().find(|(topic, _)| !is_filter(topic)) {
            return Err(MqttError::Config(format!("`{bad}` is not a topic filter")));
        }
        let status = Arc::new(LinkWatch::new(on_state, config.mqtt.notice.clone()));
        let mut filter_file = filter_edit::recorded(&config);
        if let Some(file) = &mut filter_file {
            let former = file.filters.clone();
            filter_edit::remove_former(&mut config, &former);
            let filters = config.topics.iter().map(|(filter, _)| filter).chain(&former);
            file.store(filters).unwrap_or_else(|warning| status.report_once(warning));
        }
        let ledger = Ledger::with_seen(std::mem::take(&mut config.seen));
        let shared = Arc::new(SharedInbox {
            inner: Mutex::new(Inbox { intake: true, ledger, ..Inbox::default() }),
            arrived: Condvar::new(),
            room: Notify::new(),
            acks: Notify::new(),
            replies: Notify::new(),
            backlog_begun: Notify::new(),
            ping_wanted: Notify::new(),
            wake: Box::new(wake),
            on_loss: OnceLock::new(),
            handover: config.handover_marker().cloned(),
            inbox_limit_bytes: config.inbox_limit_bytes.max(1),
            receive_maximum: config.receive_maximum.into(),
        });
        let broker = broker_text(&config.mqtt.addresses);
        let mqtt = config.mqtt.clone();
        let session = SourceSession {
            shared: shared.clone(),
            status: status.clone(),
            receive_maximum: config.receive_maximum,
            config,
            filter_file,
            last_topic: "".into(),
            ping_due: Instant::now(),
            stalled: false,
            subscribed: false,
            marker_losses: 0,
            retained: 0,
        };
        let link = Link::start(mqtt, status, session)?;
        Ok(Self { shared, link, broker })
    }

    /// Sets the rate-limited callback for QoS 0 messages dropped because the buffer was full. It receives the total so
    /// far and may block. Only the first call has an effect.
    pub fn on_loss(&self, hook: impl Fn(u64) + Send + Sync + 'static) {
        // Keep the first hook.
        _ = self.shared.on_loss.set(Box::new(hook));
    }

    /// Waits until the source is subscribed.
    pub fn wait_connected(&self, timeout: Duration) -> Result<(), MqttError> {
        self.link.status.wait_connected(timeout, &self.broker)
    }

    /// Takes up to `limit` messages, waiting up to `timeout` for the first (not within a callback). An error means that
    /// no more messages will arrive.
    pub fn receive(&self, limit: usize, timeout: Duration) -> Result<Vec<Message>, MqttError> {
        let deadline = clamp_deadline(Instant::now() + timeout);
        let mut inner = self.shared.inner.lock();
        while inner.inbox.is_empty() {
            match self.link.status.get() {
                LinkState::Failed(error) => return Err(error),
                LinkState::Closed => return Err(MqttError::Closed),
                _ => {}
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(Vec::new());
            }
            self.shared.arrived.wait_for(&mut inner, left);
        }
        let count = limit.min(inner.inbox.len());
        let messages: Vec<_> = inner.inbox.drain(..count).collect();
        inner.inbox_bytes -= messages.iter().map(cost).sum::<usize>();
        let fetch = inner.is_skipping
            && !inner.fetching
            && inner.inbox_bytes.get() <= inner.inbox_bytes.limit(self.shared.inbox_limit_bytes) / 2;
        inner.fetching |= fetch;
        drop(inner);
        self.shared.room.notify_one();
        if fetch {
            self.shared.acks.notify_one();
        }
        Ok(messages)
    }

    /// Acknowledges messages whose effects are durable. PUBACKs are sent in arrival order; stale receipts are ignored.
    pub fn acknowledge(&self, receipts: impl IntoIterator<Item = Receipt>) {
        let mut inner = self.shared.inner.lock();
        inner.estimate_window();
        self.shared.detect_stall(&mut inner);
        for receipt in receipts {
            inner.ledger.acknowledge(receipt);
        }
        let due = inner.ledger.is_due();
        drop(inner);
        if due {
            self.shared.acks.notify_one();
        }
    }

    /// Publishes a message with QoS 0 over the connection of the source.
    pub fn reply(&self, topic: &str, payload: Vec<u8>) {
        let options = PublishOptions { qos: Qos::AtMostOnce, retain: false }.into();
        let mut inner = self.shared.inner.lock();
        if inner.replies.len() == REPLIES_LIMIT {
            inner.replies.pop_front();
        }
        inner.replies.push_back(Output { payload: payload.into(), options, ..marker(topic.into()) });
        self.shared.replies.notify_one();
    }

    /// Returns whether the broker appears to be waiting for acknowledgements before it sends more, or is about to.
    pub fn is_waited_for(&self) -> bool {
        let inner = self.shared.inner.lock();
        let open = inner.ledger.open();
        match inner.window {
            _ if inner.stage != HandoverStage::Reading => open > 0,
            // The estimate can be too high: mosquitto sends more than its window after acknowledgements.
            Some(window) => open >= window || inner.is_broker_stalled(),
            None => open >= self.shared.receive_maximum / 2 || inner.is_broker_stalled(),
        }
    }

    /// Returns whether the source is connected and the caller has received all messages that the broker had queued.
    pub fn is_backlog_read(&self) -> bool {
        let mut inner = self.shared.inner.lock();
        self.shared.detect_stall(&mut inner);
        if inner.stage != HandoverStage::Reading {
            // Messages after the marker hold back the watermark, but not the other sessions.
            return inner.inbox.is_empty() && !self.is_drained();
        }
        inner.backlog.end.is_some_and(|end| inner.has_returned(end))
    }

    /// Returns whether all sessions of its handover are acknowledged up to the marker.
    pub fn is_drained(&self) -> bool {
        self.shared.handover.as_ref().is_some_and(HandoverMarker::are_all_drained)
    }

    /// Returns the packet id and fingerprint of each message up to `until` that the broker may redeliver.
    pub fn seen(&self, until: Receipt) -> Vec<(u16, u64)> {
        self.shared.inner.lock().ledger.seen(until)
    }

    /// Stops accepting messages. Buffered messages can still be received and acknowledged.
    pub fn stop_intake(&self) {
        self.shared.inner.lock().intake = false;
        self.shared.room.notify_one();
    }

    pub fn state(&self) -> LinkState {
        self.link.status.get()
    }

    pub fn counters(&self) -> SourceCounters {
        let inner = self.shared.inner.lock();
        SourceCounters {
            connections: self.link.status.connections(),
            open: inner.ledger.open() as u64,
            due: inner.taken + inner.ledger.done(),
            waiting: inner.inbox.len() as u64,
            waiting_bytes: inner.inbox_bytes.get(),
            ..inner.counters
        }
    }

    /// Sends the pending acknowledgements and disconnects, keeping the session. Aborts the connection on timeout, or
    /// immediately within a callback.
    pub fn close(&self, timeout: Duration) -> LinkState {
        let connected = matches!(self.state(), LinkState::Connected { .. });
        {
            let mut inner = self.shared.inner.lock();
            inner.intake = false;
            inner.closing = true;
        }
        self.shared.room.notify_one();
        self.shared.acks.notify_one();
        let timeout = if connected { timeout } else { Duration::ZERO };
        self.link.finish(Instant::now() + timeout)
    }
}
