//! Runs each connection of an MQTT source: subscribes, and handles the broker's packets.

use super::inbox::SharedInbox;
use super::pings::send_pings;
use super::read_pace::{READ_PAUSE, ReadPace};
use super::requests::{REQUEST_QUEUE, confirm_drained, send_acks, send_markers, send_replies, watch_backlog};
use crate::filter_file::FilterFile;
use crate::io_threads::may_block;
use crate::mqtt::backlog::BacklogWatch;
use crate::mqtt::client::{Connection, Requests};
use crate::mqtt::config::{Protocol, SourceConfig};
use crate::mqtt::connect::connect;
use crate::mqtt::encoding::Qos;
use crate::mqtt::events::{LinkEvent, ReceivedMessage, SentPacket};
use crate::mqtt::filter_edit::DeliveryPairs;
use crate::mqtt::handover::HandoverStage;
use crate::mqtt::link::{Session, SessionEnd, SessionTerms, drive_with};
use crate::mqtt::loss::ConnectionLoss;
use crate::mqtt::marking::Marking;
use crate::mqtt::options::ClientOptions;
use crate::mqtt::packets::Retained;
use crate::mqtt::sharing::{SharingProbe, UNKNOWN_SUPPORT};
use crate::mqtt::status::{LinkState, LinkWatch, MqttError};
use crate::mqtt::subscriptions::Subscriptions;
use crate::mqtt::tables::{self, QUEUE_ADVICE};
use crate::mqtt::topic::SHARED;
use crate::permit::PermitCheck;
use std::sync::Arc;
use std::time::Instant;

/// The limit on publishes in flight. A source rarely publishes.
const IN_FLIGHT: u16 = 16;
/// The number of disconnects during marker requests after which the source disables markers.
const MARKER_LOSSES: u32 = 3;

pub(super) struct SourceSession {
    pub shared: Arc<SharedInbox>,
    pub status: Arc<LinkWatch>,
    pub config: SourceConfig,
    pub filter_file: Option<FilterFile>,
    /// The Receive Maximum of the next connection. It is lowered after messages were skipped.
    pub receive_maximum: u16,
    /// Most messages have the topic of their predecessor.
    pub last_topic: Arc<str>,
    /// When the connection writes its next ping, if it is polled then.
    pub ping_due: Instant,
    /// Whether reading continues despite a full inbox, until the ping is written.
    pub stalled: bool,
    /// Whether the broker has confirmed this process's subscriptions and kept the session since.
    pub subscribed: bool,
    /// The number of disconnects during marker requests.
    pub marker_losses: u32,
    /// The number of retained messages received on the current connection.
    pub retained: u64,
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
        if let Some(end) = SessionEnd::of_permit(gate).await {
            return end;
        }
        if let Err(error) = self.check_sharing(accepted.shared_subscriptions, probe).await {
            return SessionEnd::Failed(error);
        }
        self.subscribed &= session_present;
        if !session_present && let Some(marking) = self.handover_marking() {
            marking.on_new_session();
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
        // Boxed, because each enclosing async block would double their size.
        let asking = Box::pin(wanted.send(client.clone(), unwanted));
        let sending = Box::pin(self.send_requests(client));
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
    /// Sends acknowledgements, markers, replies and pings until the connection is to end.
    fn send_requests(&self, client: Requests) -> impl Future<Output = ()> + use<> {
        let shared = self.shared.clone();
        let status = self.status.clone();
        let marking = self.handover_marking().cloned();
        async move {
            tokio::select! {
                () = send_acks(&shared, &client) => {}
                () = send_markers(marking, &client) => {}
                () = confirm_drained(&shared, &status, &client) => {}
                () = send_replies(&shared, &client) => {}
                () = send_pings(&shared, &client) => {}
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
        if let Some(marking) = self.handover_marking() {
            marking.subscribed();
        }
        if let Some(mut file) = self.filter_file.take().filter(|file| file.filters.len() > self.config.topics.len()) {
            let filters = self.config.topics.iter().map(|(filter, _)| filter);
            may_block(|| file.store(filters)).unwrap_or_else(|warning| self.status.report_once(warning));
        }
        self.status.set(LinkState::Connected { session_present });
    }

    /// Warns about the consequences of missing markers.
    fn note_missing_markers(&self, missing: &str, why: &str) {
        let effect = "topics cannot move between sessions, which their order may need";
        self.status.report_once(format!("warning: {effect}, without {missing}: {why}"));
    }

    /// Disables markers after the broker rejects their topics.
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
        let mut pace = ReadPace::default();
        loop {
            // The messages of one read become one chunk.
            if connection.is_drained() {
                self.shared.announce();
                if pace.has_arrivals() && pace.should_pause(self.shared.inner.lock().ledger.open(), Instant::now()) {
                    connection.pause_reading(READ_PAUSE);
                }
            }
            match connection.poll().await {
                Ok(LinkEvent::Arrived(arrival)) => {
                    pace.arrived(arrival.topic.len() + arrival.payload.len());
                    if !self.ingest(arrival) && !self.stalled && !self.wait_for_room().await {
                        connection.ping().await;
                    }
                }
                Ok(LinkEvent::Subscribed(Err(refusal))) if wanted.is_optional() => {
                    self.disable_markers(&refusal.to_string());
                    self.granted(&mut wanted, &[], session_present);
                }
                Ok(LinkEvent::Subscribed(Err(refusal))) => {
                    return SessionEnd::Lost(ConnectionLoss::other(refusal.to_string()));
                }
                Ok(LinkEvent::Subscribed(Ok(granted))) => self.granted(&mut wanted, &granted, session_present),
                Ok(LinkEvent::Unsubscribed) => self.removed(&mut wanted, session_present),
                Ok(LinkEvent::PubAck { refusal: Some(refusal), .. }) => {
                    let topic = self.handover_marking().map(|marking| &*marking.topic).unwrap_or_default();
                    self.note_missing_markers(&format!("a message on {topic}"), &refusal);
                    is_marking = false;
                }
                Ok(LinkEvent::PubAck { .. }) => is_marking = false,
                Ok(LinkEvent::Written(SentPacket::Publish(1..))) => is_marking = self.shared.handover.is_some(),
                Ok(LinkEvent::Pong) => self.shared.answered(),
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
                Err(loss) if wanted.is_optional() || is_marking => {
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
