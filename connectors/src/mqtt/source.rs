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

use crate::message::{Message, Output, Receipt, SendOptions};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rumqttc::valid_filter;
use tokio::sync::Notify;

use super::backlog::{BacklogWatch, MIN_WINDOW, SAMPLE_INTERVAL};
use super::client::{Connection, Requests};
use super::config::{Protocol, SourceConfig};
use super::connect::connect;
use super::encoding::{PacketPosition, PublishOptions, Qos};
use super::events::{LinkEvent, ReceivedMessage, SentPacket};
use super::filter_edit::{self, DeliveryPairs, FilterFile};
use super::handover::{HandoverMarker, HandoverStage};
use super::ledger::{Ledger, fingerprint};
use super::link::{Link, Session, SessionEnd, SessionTerms, broker_text, drive_with};
use super::loss::ConnectionLoss;
use super::marking::Marking;
use super::options::ClientOptions;
use super::packets::Retained;
use super::permit::PermitCheck;
use super::redelivery::DeliveryFlags;
use super::sharing::{SharingProbe, UNKNOWN_SUPPORT};
use super::status::{LinkState, LinkWatch, MqttError, SourceCounters, StatusHook};
use super::subscriptions::Subscriptions;
use super::tables::{self, QUEUE_ADVICE};
use super::topic::{self, SHARED};
use crate::io_threads::{clamp_deadline, may_block};

/// The capacity of the request queue, which mostly holds acknowledgements.
const REQUEST_QUEUE: usize = 256;
/// The limit on publishes in flight. A source rarely publishes.
const IN_FLIGHT: u16 = 16;
/// The reserve for messages read after pings is the inbox limit divided by this.
const RESERVE_DIVISOR: usize = 4;
/// The shortest time between two reports of lost messages.
const LOSS_REPORT_PAUSE: Duration = Duration::from_secs(10);
/// A broker that is idle for this long may be waiting for acknowledgements.
const IDLE_THRESHOLD: Duration = Duration::from_millis(100);
/// The number of disconnects during marker requests after which the source disables markers.
const MARKER_LOSSES: u32 = 3;
/// Replies that may wait for a connection. Older ones are dropped.
const REPLIES_LIMIT: usize = 4096;
/// The per-message overhead counted against the byte limit.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Returns whether the text is a valid topic filter.
pub fn is_filter(text: &str) -> bool {
    valid_filter(text) && !text.contains('\0') && text.len() <= usize::from(u16::MAX)
}

/// A running MQTT source. Dropping it closes the connection, and the broker redelivers unacknowledged messages.
pub struct MqttSource {
    shared: Arc<SharedInbox>,
    link: Link,
    broker: String,
}

impl MqttSource {
    /// Starts connecting and subscribing. `wake` is called when messages arrive in an empty buffer, when a backlog
    /// begins or ends, and when the source ends; it runs on a shared I/O thread and must not block.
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
        let mut filter_file = FilterFile::read(&config);
        if let Some(file) = &mut filter_file {
            let former = file.filters.clone();
            filter_edit::remove_former(&mut config, &former);
            file.store(&config, &former).unwrap_or_else(|warning| status.report_once(warning));
        }
        let ledger = Ledger::with_seen(std::mem::take(&mut config.seen));
        let shared = Arc::new(SharedInbox {
            inner: Mutex::new(Inbox { intake: true, ledger, ..Inbox::default() }),
            arrived: Condvar::new(),
            room: Notify::new(),
            acks: Notify::new(),
            replies: Notify::new(),
            backlog_begun: Notify::new(),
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
        let fetch = inner.is_skipping && !inner.fetching && inner.inbox_bytes <= self.shared.inbox_limit_bytes / 2;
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
            Some(window) => open >= window,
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
        inner.backlog.end.is_some_and(|end| inner.counters.received >= end + inner.inbox.len() as u64)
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

fn cost(message: &Message) -> usize {
    message.payload.len() + MESSAGE_OVERHEAD_BYTES
}

struct SharedInbox {
    inner: Mutex<Inbox>,
    arrived: Condvar,
    /// Notified when the inbox has room again or intake stops.
    room: Notify,
    /// Notified when acknowledgements are due or the connection should close.
    acks: Notify,
    /// Notified when there are replies to publish.
    replies: Notify,
    backlog_begun: Notify,
    wake: Box<dyn Fn() + Send + Sync>,
    on_loss: OnceLock<Box<dyn Fn(u64) + Send + Sync>>,
    handover: Option<HandoverMarker>,
    inbox_limit_bytes: usize,
    /// The maximum number of unacknowledged messages that the broker may send.
    receive_maximum: usize,
}

#[derive(Default)]
struct Inbox {
    inbox: VecDeque<Message>,
    inbox_bytes: usize,
    is_unannounced: bool,
    ledger: Ledger,
    pairs: DeliveryPairs,
    stage: HandoverStage,
    intake: bool,
    closing: bool,
    /// Whether a message was skipped because the inbox was full. All later ones on this connection are then skipped
    /// too.
    is_skipping: bool,
    /// Whether to reconnect in order to fetch the skipped messages.
    fetching: bool,
    last_loss_report: Option<Instant>,
    /// The number of acknowledgements queued on the current connection but not yet written.
    taken: u64,
    /// The estimated size of the broker's in-flight window.
    window: Option<usize>,
    last_arrival: Option<Instant>,
    backlog: BacklogWatch,
    /// At most [`REPLIES_LIMIT`].
    replies: VecDeque<Output>,
    counters: SourceCounters,
}

impl Inbox {
    /// Updates the window estimate before acknowledging. An idle broker has probably filled its window.
    fn estimate_window(&mut self) {
        if self.is_broker_stalled() {
            self.window = Some(self.ledger.open());
        }
    }

    /// Returns whether the broker is idle with enough unacknowledged messages to have filled its window.
    fn is_broker_stalled(&self) -> bool {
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
    fn acknowledged(&mut self, count: u64) {
        self.taken = self.taken.saturating_sub(count);
        self.counters.acknowledged += count;
        for _ in 0..count {
            self.backlog.acknowledged();
        }
    }
}

impl SharedInbox {
    /// A pipeline that does not acknowledge builds up a backlog, although it is connected.
    fn detect_stall(&self, inner: &mut Inbox) {
        if inner.backlog.begin_if_stalled(|| inner.last_arrival.map(|at| at.elapsed()).unwrap_or_default()) {
            self.backlog_begun.notify_one();
        }
    }

    fn has_room(&self) -> bool {
        let inner = self.inner.lock();
        inner.inbox_bytes < self.inbox_limit_bytes || !inner.intake
    }

    /// Handles an incoming message. Returns whether reading may continue.
    fn ingest(&self, arrival: ReceivedMessage, topic: Arc<str>, config: &SourceConfig) -> bool {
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
        if inner.inbox_bytes >= self.inbox_limit_bytes + self.inbox_limit_bytes / RESERVE_DIVISOR {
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
        inner.inbox_bytes < self.inbox_limit_bytes
    }

    /// Wakes the receiver if messages have arrived in an empty inbox.
    fn announce(&self) {
        if std::mem::take(&mut self.inner.lock().is_unannounced) {
            self.arrived.notify_all();
            (self.wake)();
        }
    }
}

impl SharedInbox {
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
    fn is_fetching(&self) -> bool {
        let inner = self.inner.lock();
        inner.fetching && !inner.closing
    }

    /// Returns how many messages of average size fit into the inbox.
    fn estimated_capacity(&self) -> u16 {
        let counters = self.inner.lock().counters;
        let average = counters.received_bytes / counters.received.max(1) + MESSAGE_OVERHEAD_BYTES as u64;
        u16::try_from(self.inbox_limit_bytes as u64 / average).unwrap_or(u16::MAX).max(1)
    }
}

struct SourceSession {
    shared: Arc<SharedInbox>,
    status: Arc<LinkWatch>,
    config: SourceConfig,
    filter_file: Option<FilterFile>,
    /// The Receive Maximum of the next connection. It is lowered after messages were skipped.
    receive_maximum: u16,
    /// Most messages have the topic of their predecessor.
    last_topic: Arc<str>,
    /// When the connection writes its next ping, if it is polled then.
    ping_due: Instant,
    /// Whether reading continues despite a full inbox, until the ping is written.
    stalled: bool,
    /// Whether the broker has confirmed this process's subscriptions and kept the session since.
    subscribed: bool,
    /// The number of disconnects during marker requests.
    marker_losses: u32,
    /// The number of retained messages received on the current connection.
    retained: u64,
}

impl Session for SourceSession {
    fn terms(&self) -> SessionTerms {
        SessionTerms {
            clean_start: self.config.clean_start,
            expiry: self.config.session_expiry,
            receive_maximum: self.receive_maximum,
            in_flight: IN_FLIGHT,
        }
    }

    async fn run(&mut self, options: ClientOptions, gate: &PermitCheck) -> SessionEnd {
        let probe = SharingProbe::new(&options, &self.config.mqtt.client_id);
        let (client, mut connection, accepted) = match connect(options, REQUEST_QUEUE).await {
            Ok(connected) => connected,
            Err(loss) => return SessionEnd::Lost(loss),
        };
        let session_present = accepted.session_present;
        {
            let mut inner = self.shared.inner.lock();
            inner.ledger.begin(session_present);
            inner.pairs = DeliveryPairs::default();
            if inner.stage == HandoverStage::Confirming {
                inner.stage = HandoverStage::AtMarker;
            }
            // This suggests RabbitMQ. Its renumbering cannot be detected from identical payloads, or in a run without
            // checkpoints.
            if accepted.shared_subscriptions == Some(false) {
                inner.ledger.expect_renumbering();
            }
            (inner.taken, inner.is_skipping, inner.fetching) = (0, false, false);
        }
        self.report_lost_session(session_present);
        if let Some(end) = gate.recheck().await {
            return end;
        }
        if let Err(error) = self.check_sharing(accepted.shared_subscriptions, probe).await {
            return SessionEnd::Failed(error);
        }
        self.subscribed &= session_present;
        if !session_present {
            self.inject_start_marker();
        }
        // With 3.1.1, resubscribing redelivers all retained messages.
        let is_subscribed = self.subscribed && self.config.mqtt.protocol == Protocol::V311;
        if is_subscribed {
            self.status.set(LinkState::Connected { session_present });
        }
        if let Some(kept) = accepted.session_expiry.filter(|kept| *kept < self.config.session_expiry) {
            let asked = self.config.session_expiry.as_secs();
            self.status.report_once(format!(
                "the broker keeps the session for {} s instead of the requested {asked} s (session_expiry): \
                 messages are lost if the pipeline is disconnected for longer",
                kept.as_secs()
            ));
        }
        let unwanted = if session_present { self.config.unwanted.clone() } else { Vec::new() };
        let mut wanted = if is_subscribed {
            Subscriptions::new(&[], Retained::Wanted)
        } else {
            tables::subscriptions(&self.config, self.subscribed)
        };
        if session_present && !self.subscribed && !self.config.edit.old.is_empty() {
            wanted.replace(&self.config, accepted.has_subscription_ids);
        }
        let asking = wanted.send(client.clone(), unwanted);
        let sending = self.send_requests(client);
        let backlog = watch_backlog(self.shared.clone(), self.status.clone(), session_present);
        let requests = async move {
            if !is_subscribed {
                asking.await;
            }
            sending.await;
        };
        let tasks = async {
            tokio::join!(backlog, requests);
        };
        let end = drive_with(self.drive(&mut connection, session_present, wanted), tasks).await;
        self.shared.inner.lock().backlog = BacklogWatch::default();
        (self.shared.wake)();
        if self.config.is_retiring() && self.shared.inner.lock().stage == HandoverStage::Drained {
            // The session may have been removed, and a new connection would create it again.
            while !self.shared.inner.lock().closing {
                self.shared.acks.notified().await;
            }
            return SessionEnd::Closed;
        }
        end
    }

    fn ended(&mut self) {
        // Take the lock to avoid a lost wakeup.
        drop(self.shared.inner.lock());
        self.shared.arrived.notify_all();
        (self.shared.wake)();
    }
}

impl SourceSession {
    /// Sends acknowledgements, markers and replies until the connection is to end.
    fn send_requests(&self, client: Requests) -> impl Future<Output = ()> + use<> {
        let shared = self.shared.clone();
        let status = self.status.clone();
        let of_rescale = self.config.marks.clone();
        let of_handover = self.handover_marking().cloned();
        async move {
            tokio::select! {
                () = send_acks(&shared, &client) => {}
                () = send_markers(of_rescale, &client) => {}
                () = send_markers(of_handover, &client) => {}
                () = confirm_drained(&shared, &status, &client) => {}
                () = send_replies(&shared, &client) => {}
            }
        }
    }

    /// Returns `None` also if the broker refuses markers.
    fn handover_marking(&self) -> Option<&Marking> {
        self.config.handover_marker().filter(|_| !self.config.markers.is_empty()).map(|marker| &marker.marking)
    }

    /// Fails if a filter is a shared subscription and the broker has none: it would grant the filter and send nothing.
    async fn check_sharing(&mut self, announced: Option<bool>, probe: SharingProbe) -> Result<(), MqttError> {
        let Some((filter, _)) = self.config.topics.iter().find(|(filter, _)| filter.starts_with(SHARED)) else {
            return Ok(());
        };
        let is_supported = match announced {
            None if self.subscribed => return Ok(()),
            None => probe.run().await,
            announced => announced,
        };
        match is_supported {
            Some(false) => return Err(MqttError::NoSharedSubscriptions { filter: filter.clone() }),
            None => self.status.report_once(UNKNOWN_SUPPORT.into()),
            Some(true) => {}
        }
        Ok(())
    }

    /// Handles a new session. The start marker was lost with the old session, so a synthetic one is injected.
    fn inject_start_marker(&mut self) {
        for marking in self.config.marks.iter().chain(self.handover_marking()) {
            marking.on_new_session();
        }
        if let Some(topic) = self.config.starts_after.clone() {
            let Output { payload, options, .. } = marker(topic.clone());
            let PublishOptions { retain, .. } = options.into();
            let topic = Bytes::from(topic);
            let qos = Qos::AtMostOnce;
            let packet_id = 0;
            let dup = false;
            let user_properties = Vec::new();
            self.ingest(ReceivedMessage {
                topic,
                payload,
                packet_id,
                dup,
                retain,
                qos,
                is_tagged: false,
                user_properties,
            });
        }
    }

    /// Warns if the broker no longer has a session that it was asked to keep.
    fn report_lost_session(&mut self, session_present: bool) {
        let was_expected = std::mem::take(&mut self.config.expects_session) || self.subscribed;
        if was_expected && !session_present && !self.config.clean_start {
            self.shared.inner.lock().counters.sessions_lost += 1;
            self.status.report(&format!(
                "warning: the broker has lost the session {}: the messages that waited in it, and those published until \
                 now, are missing; turn on the broker's persistence, and keep session_expiry longer than an outage",
                self.config.mqtt.client_id
            ));
        }
    }

    /// Handles a SUBACK.
    fn granted(&mut self, wanted: &mut Subscriptions, granted: &[Qos], session_present: bool) {
        for filter in wanted.granted(granted) {
            self.status.report_once(format!(
                "the broker grants QoS 0 for {filter} instead of the requested QoS 1: messages are lost when the \
                 connection breaks, and while the pipeline is disconnected"
            ));
        }
        if wanted.are_complete() {
            self.note_subscribed(session_present);
        }
    }

    /// Handles an UNSUBACK.
    fn removed(&mut self, wanted: &mut Subscriptions, session_present: bool) {
        let was_complete = wanted.are_complete();
        wanted.removed();
        if !was_complete && wanted.are_complete() {
            return self.note_subscribed(session_present);
        }
        let mut inner = self.shared.inner.lock();
        if let Some(marker) = self.shared.handover.as_ref().filter(|_| inner.stage == HandoverStage::Confirming) {
            inner.stage = HandoverStage::Drained;
            inner.is_unannounced = true;
            marker.note_drained();
        }
    }

    fn note_subscribed(&mut self, session_present: bool) {
        self.subscribed = true;
        for marking in self.config.marks.iter().chain(self.handover_marking()) {
            marking.subscribed();
        }
        if let Some(mut file) = self.filter_file.take().filter(|file| file.filters.len() > self.config.topics.len()) {
            may_block(|| file.store(&self.config, &[])).unwrap_or_else(|warning| self.status.report_once(warning));
        }
        self.status.set(LinkState::Connected { session_present });
    }

    /// Warns about the consequences of missing markers.
    fn note_missing_markers(&self, missing: &str, why: &str) {
        let effect = match self.shared.handover {
            Some(_) => "warning: topics cannot move between sessions, which their order may need,",
            None => "replicas cannot take over from others",
        };
        self.status.report_once(format!("{effect} without {missing}: {why}"));
    }

    /// Disables markers after the broker rejects their topics. A replica that waits for one keeps waiting.
    fn disable_markers(&mut self, why: &str) {
        let markers = std::mem::take(&mut self.config.markers).join(" and ");
        self.note_missing_markers(&format!("reading {markers}"), why);
    }

    async fn drive(
        &mut self,
        connection: &mut Connection,
        session_present: bool,
        mut wanted: Subscriptions,
    ) -> SessionEnd {
        let mut disconnecting = false;
        // Whether a handover marker awaits its PUBACK.
        let mut is_marking = false;
        self.ping_due = Instant::now() + connection.keep_alive();
        (self.stalled, self.retained) = (false, 0);
        loop {
            // The messages of one read become one chunk.
            if connection.is_drained() {
                self.shared.announce();
            }
            match connection.poll().await {
                Ok(LinkEvent::Arrived(arrival)) => {
                    if !self.ingest(arrival) && !self.stalled && !self.wait_for_room().await {
                        connection.ping().await;
                    }
                }
                Ok(LinkEvent::Subscribed(Err(refusal))) if wanted.is_optional() && self.config.are_markers_optional => {
                    self.disable_markers(&refusal.to_string());
                    self.granted(&mut wanted, &[], session_present);
                }
                Ok(LinkEvent::Subscribed(Err(refusal))) => {
                    return SessionEnd::Lost(ConnectionLoss::other(refusal.to_string()));
                }
                Ok(LinkEvent::Subscribed(Ok(granted))) => self.granted(&mut wanted, &granted, session_present),
                Ok(LinkEvent::Unsubscribed) => self.removed(&mut wanted, session_present),
                Ok(LinkEvent::PubAck { refusal: Some(refusal), .. }) => {
                    let marking = self.handover_marking().or(self.config.marks.as_ref());
                    let topic = marking.map(|marking| &*marking.topic).unwrap_or_default();
                    self.note_missing_markers(&format!("a message on {topic}"), &refusal);
                    is_marking = false;
                }
                Ok(LinkEvent::PubAck { .. }) => is_marking = false,
                Ok(LinkEvent::Written(SentPacket::Publish(1..))) => is_marking = self.shared.handover.is_some(),
                Ok(LinkEvent::Written(SentPacket::Ping)) => {
                    // mosquitto also drops SUBACKs while its queue is full.
                    if !wanted.are_complete() && !self.stalled {
                        self.warn_of_missing_rows("the broker has not confirmed all subscriptions");
                    }
                    self.ping_due = Instant::now() + connection.keep_alive();
                    self.stalled = false;
                }
                Ok(LinkEvent::Written(SentPacket::Acknowledgements(count))) => {
                    self.shared.inner.lock().acknowledged(count)
                }
                // Let the broker close the socket. Closing first with unread data would reset the connection and could
                // lose acknowledgements that the broker has not read yet.
                Ok(LinkEvent::Written(SentPacket::Disconnect)) => disconnecting = true,
                Ok(_) => {}
                Err(_) if disconnecting && self.shared.is_fetching() => {
                    self.receive_maximum = self.shared.estimated_capacity().min(self.config.receive_maximum);
                    return SessionEnd::Reconnect;
                }
                Err(_) if disconnecting => return SessionEnd::Closed,
                Err(loss) if (wanted.is_optional() || is_marking) && self.config.are_markers_optional => {
                    // Some brokers reject a topic by disconnecting every time, but a single disconnect may be an
                    // outage.
                    self.marker_losses += 1;
                    if self.marker_losses >= MARKER_LOSSES {
                        self.disable_markers("the connection closed on every attempt");
                    }
                    return SessionEnd::Lost(loss);
                }
                Err(loss) => return SessionEnd::Lost(loss),
            }
        }
    }

    /// Warns that the broker may have silently dropped retained messages.
    fn warn_of_missing_rows(&self, sign: &str) {
        if !self.config.table_filters.is_empty() {
            self.status.report_once(format!("{sign}: {QUEUE_ADVICE}"));
        }
    }

    /// Stops reading until the inbox has room. Returns `false` if a ping is due first.
    async fn wait_for_room(&mut self) -> bool {
        self.shared.announce();
        let room = async {
            while !self.shared.has_room() {
                self.shared.room.notified().await;
            }
        };
        self.stalled = tokio::time::timeout_at(self.ping_due.into(), room).await.is_err();
        !self.stalled
    }

    fn ingest(&mut self, arrival: ReceivedMessage) -> bool {
        if let Some(marking) = &self.config.marks {
            marking.arrived(&arrival.topic);
        }
        if arrival.retain {
            self.retained += 1;
            if self.retained == u64::from(self.receive_maximum) {
                self.warn_of_missing_rows("there are more retained messages than the broker may send at once");
            }
        }
        let topic = self.topic(&arrival.topic);
        let is_redelivered = arrival.dup;
        let has_room = self.shared.ingest(arrival, topic, &self.config);
        if let Some(fault) = is_redelivered.then(|| self.shared.inner.lock().ledger.take_fault()).flatten() {
            self.status.report_once(format!("warning: {fault}"));
        }
        has_room
    }

    fn topic(&mut self, bytes: &[u8]) -> Arc<str> {
        if self.last_topic.as_bytes() != bytes {
            self.last_topic = String::from_utf8_lossy(bytes).into();
        }
        self.last_topic.clone()
    }
}

async fn send_markers(marking: Option<Marking>, client: &Requests) {
    let Some(marking) = marking else { return std::future::pending().await };
    let mut before = false;
    loop {
        marking.wait_until_due(before).await;
        // Fails only if the connection is gone, which ends this task as well.
        drop(client.publish(marker(marking.topic.clone()), None).await);
        before = true;
    }
}

/// Sends a request once all messages before the handover marker are acknowledged. Its response proves that the broker
/// received those acknowledgements.
async fn confirm_drained(shared: &SharedInbox, status: &LinkWatch, client: &Requests) {
    let Some(marker) = &shared.handover else { return std::future::pending().await };
    let is_due = || {
        let is_subscribed = matches!(status.get(), LinkState::Connected { .. });
        let inner = shared.inner.lock();
        let is_acknowledged = inner.inbox.is_empty() && inner.ledger.is_settled() && inner.taken == 0;
        is_subscribed && inner.stage == HandoverStage::AtMarker && is_acknowledged
    };
    while !is_due() {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    shared.inner.lock().stage = HandoverStage::Confirming;
    // Fails only if the connection is gone, which ends this task as well.
    drop(client.unsubscribe(&marker.filter).await);
    std::future::pending().await
}

async fn send_replies(shared: &SharedInbox, client: &Requests) {
    loop {
        let next = shared.inner.lock().replies.pop_front();
        match next {
            // Fails only if the connection is gone, which ends this task as well.
            Some(reply) => drop(client.publish(reply, None).await),
            None => shared.replies.notified().await,
        }
    }
}

/// Builds a marker message. The payload is an empty event list, so subscribers to all topics ignore it.
fn marker(topic: String) -> Output {
    let topic = topic.into();
    let payload = Bytes::from_static(b"[]");
    Output { topic, payload, rarog_id: "".into(), options: SendOptions::default(), tag: 0, metadata: None }
}

/// Samples a connection while it has a backlog. A new session starts without one.
async fn watch_backlog(shared: Arc<SharedInbox>, status: Arc<LinkWatch>, session_present: bool) {
    if !session_present {
        let mut inner = shared.inner.lock();
        inner.backlog.end = Some(inner.counters.received);
    }
    loop {
        if shared.inner.lock().backlog.end.is_some() {
            (shared.wake)();
            shared.backlog_begun.notified().await;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let is_subscribed = matches!(status.get(), LinkState::Connected { .. });
        let mut inner = shared.inner.lock();
        if is_subscribed && !inner.is_skipping && inner.inbox_bytes < shared.inbox_limit_bytes {
            let received = inner.counters.received;
            inner.backlog.sample(received);
        }
    }
}

/// Sends due acknowledgements in order. Disconnects when the source closes or needs a new connection to fetch skipped
/// messages.
async fn send_acks(shared: &SharedInbox, client: &Requests) {
    let mut due = Vec::with_capacity(REQUEST_QUEUE);
    loop {
        let ending = {
            let mut inner = shared.inner.lock();
            inner.ledger.take_due(REQUEST_QUEUE, &mut due);
            inner.taken += due.len() as u64;
            inner.closing || inner.fetching
        };
        if due.is_empty() {
            if ending {
                // This fails only if the connection is already closed.
                drop(client.disconnect().await);
                return;
            }
            shared.acks.notified().await;
        }
        if client.acknowledge(due.drain(..)).await.is_err() {
            return;
        }
    }
}
