//! The second client of an exactly-once sink. It subscribes to the sink's outputs to learn which ones the broker has
//! received.
//!
//! ```text
//!   publisher connected ─ permit ─ echo client connected ─ permit ─ subscribed ─ marker sent ─ marker back ─ the rest is published
//! ```
//! The publisher's new connection fences its previous one, so everything that the broker received on the old connection
//! precedes the marker in the echo client's queue. That queue outlives connections, because an echo is acknowledged
//! only when no later run can replay its output. A broker that limits unacknowledged messages sends the queue in parts.
//! Each part is confirmed, omitted from the next checkpoint and then acknowledged, which makes room for the next.
//!
//! Invariant: nothing is acknowledged or published until both connections have the permit.

use super::client::{Connection, Requests};
use super::config::EchoConfig;
use super::connect::connect;
use super::encoding::Qos;
use super::events::{LinkEvent, ReceivedMessage, SentPacket};
use super::link::{SessionEnd, SessionTerms};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::packets::Retained;
use super::sink::SharedOutputQueue;
use super::status::LinkWatch;
use super::subscriptions::Subscriptions;
use super::{ECHO_PROPERTY, topic};
use crate::message::{Output, SendOptions};
use crate::permit::PermitCheck;
use crate::random::SplitMix64;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// The capacity of the request queue, which mostly holds acknowledgements.
const REQUEST_QUEUE: usize = 256;
/// Packet ids for our own requests: subscriptions, and one marker.
const PACKET_IDS: u16 = 16;
/// The timeout from subscribing until the marker is echoed. Up to 65 535 echoes precede it.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
/// How often the echoes that have arrived before the marker are confirmed.
const CATCH_UP_STEP: Duration = Duration::from_millis(10);
/// A broker that sends nothing for this long, although the marker is due, is waiting for acknowledgements.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// The interval between checks for missing echoes.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The prefix of the marker topic, followed by the publisher's client id.
const MARKER_TOPIC: &str = "rarog/marker/";

/// Notifications from `EchoConnection` to `EchoRequests`.
#[derive(Default)]
struct EchoSignals {
    subscribed: Notify,
    /// Notified when the marker is echoed.
    marked: Notify,
    disconnected: Notify,
}

/// The receiving half of the echo client.
pub(super) struct EchoConnection {
    connection: Connection,
    subscriptions: Subscriptions,
    marker: Output,
    signals: Arc<EchoSignals>,
}

/// The sending half of the echo client.
pub(super) struct EchoRequests {
    client: Requests,
    marker: Output,
    signals: Arc<EchoSignals>,
    /// Whether the broker resumed the session.
    pub(super) session_present: bool,
}

/// A future that sends the subscription requests.
pub(super) type Subscribing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Derives the echo client's options from the publisher's.
pub(super) fn options(of_publisher: &ClientOptions, config: &EchoConfig) -> ClientOptions {
    let terms = SessionTerms {
        clean_start: false,
        expiry: config.session_expiry,
        receive_maximum: u16::MAX,
        in_flight: PACKET_IDS,
    };
    of_publisher.for_client(&config.client_id, terms)
}

/// Connects the echo client. The publisher must already be connected.
pub(super) async fn open(
    config: &EchoConfig,
    publisher: &str,
    options: ClientOptions,
    gate: &PermitCheck,
    shared: &SharedOutputQueue,
    status: &LinkWatch,
) -> Result<(EchoRequests, Subscribing, EchoConnection), SessionEnd> {
    let (client, connection, accepted) = connect(options, REQUEST_QUEUE).await.map_err(SessionEnd::Lost)?;
    if let Some(end) = SessionEnd::of_permit(gate).await {
        return Err(end);
    }
    if let Some(kept) = accepted.session_expiry.filter(|kept| *kept < config.session_expiry) {
        let kept = kept.as_secs();
        let asked = config.session_expiry.as_secs();
        status.report_once(format!(
            "the broker keeps the session {} for {kept} s instead of the requested {asked} s (session_expiry): \
             outputs may be duplicated if the pipeline is disconnected for longer",
            config.client_id
        ));
    }
    let marker = Output {
        topic: format!("{MARKER_TOPIC}{publisher}").into(),
        payload: format!("{:016x}", SplitMix64::from_process().next_u64()).into(),
        rarog_id: "".into(),
        options: SendOptions::default(),
        tag: 0,
        metadata: None,
    };
    let session_present = accepted.session_present;
    let filters = filters(shared, config, &marker.topic);
    let is_unwanted = |filter: &&String| session_present && !filters.iter().any(|(wanted, _)| wanted == *filter);
    let unwanted = config.unwanted.iter().filter(is_unwanted).cloned().collect();
    let subscriptions = Subscriptions::new(&filters, Retained::Unwanted);
    let signals = Arc::new(EchoSignals::default());
    let subscribing = Box::pin(subscriptions.send(client.clone(), unwanted));
    shared.inner.lock().restart_echoes();
    Ok((
        EchoRequests { client, marker: marker.clone(), signals: signals.clone(), session_present },
        subscribing,
        EchoConnection { connection, subscriptions, marker, signals },
    ))
}

/// Returns the filters to subscribe to: the marker topic and all output topics, including those of outputs inherited
/// from an earlier program.
fn filters(shared: &SharedOutputQueue, config: &EchoConfig, marker: &str) -> Vec<(String, Qos)> {
    let is_covered = |topic: &str| config.filters.iter().any(|filter| topic::matches(filter, topic));
    let left: BTreeSet<String> = shared.inner.lock().topics(|topic| !is_covered(topic));
    let filters = config.filters.iter().cloned().chain(left).chain([marker.to_owned()]);
    filters.map(|filter| (filter, Qos::AtLeastOnce)).collect()
}

impl EchoRequests {
    /// Subscribes, and waits for the echoes of everything published on earlier connections.
    pub(super) async fn catch_up(&self, subscribing: Subscribing) -> Result<(), ConnectionLoss> {
        let EchoRequests { client, marker, signals, .. } = self;
        let caught_up = async {
            subscribing.await;
            signals.subscribed.notified().await;
            send_marker(client, marker, signals).await;
        };
        let late = |_| {
            let topic = &marker.topic;
            let limit = CATCH_UP_LIMIT.as_secs();
            ConnectionLoss::other(format!(
                "a message to {topic} was not echoed within {limit} s: allow the pipeline to use this topic, or raise \
                 the broker's limit on unacknowledged messages (RabbitMQ: mqtt.prefetch)"
            ))
        };
        timeout(CATCH_UP_LIMIT, caught_up).await.map_err(late)
    }

    /// Acknowledges echoes that are no longer needed, until the sink disconnects.
    pub(super) async fn acknowledge(&self, shared: &SharedOutputQueue) {
        loop {
            let (settled, is_last) = shared.inner.lock().settled_echoes();
            if settled.is_empty() {
                if is_last {
                    return;
                }
                shared.echoes_settled.notified().await;
            } else if self.client.acknowledge(settled.into_iter()).await.is_err() {
                return;
            }
        }
    }

    /// Checks that all confirmed outputs are echoed, and warns otherwise.
    pub(super) async fn watch(&self, shared: &SharedOutputQueue, status: &LinkWatch) {
        loop {
            shared.confirmed.notified().await;
            let missing = shared.inner.lock().missing_echoes();
            if !missing.is_empty() {
                send_marker(&self.client, &self.marker, &self.signals).await;
                if shared.inner.lock().give_up_echoes(&missing) > 0 {
                    status.report_once(
                        "the broker does not echo all outputs, so they may be duplicated after a failure. The \
                         pipeline needs permission to read the topics that it writes, and the broker must be able \
                         to queue 20 000 messages"
                            .into(),
                    );
                }
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// Disconnects after all queued requests are written.
    pub(super) async fn disconnect(&self) {
        if self.client.disconnect().await.is_ok() {
            self.signals.disconnected.notified().await;
        }
    }
}

/// Confirms outputs as their echoes arrive before the marker, so that the echoes can be acknowledged. Never returns.
pub(super) async fn confirm_early(shared: &SharedOutputQueue, status: &LinkWatch) {
    let mut last_echo = Instant::now();
    let mut stall_limit = STALL_LIMIT;
    loop {
        tokio::time::sleep(CATCH_UP_STEP).await;
        let confirmed = shared.inner.lock().confirm_new_echoes();
        if let Some(mut confirmed) = confirmed {
            last_echo = Instant::now();
            shared.report(&mut confirmed);
        }
        if last_echo.elapsed() >= stall_limit && shared.inner.lock().release_final_echoes() {
            stall_limit = Duration::ZERO;
            shared.echoes_settled.notify_one();
            status.report_once(
                "warning: the broker limits unacknowledged messages and the input has ended, so outputs may be \
                 duplicated if this run is interrupted: raise the limit to 20000 (RabbitMQ: mqtt.prefetch)"
                    .into(),
            );
        }
    }
}

/// Publishes a marker and waits for its echo.
async fn send_marker(client: &Requests, marker: &Output, signals: &EchoSignals) {
    // Fails only if the connection is gone, which ends the wait as well.
    drop(client.publish(marker.clone(), None).await);
    signals.marked.notified().await;
}

impl EchoConnection {
    /// Processes incoming packets until the connection is lost.
    pub(super) async fn run(mut self, shared: &SharedOutputQueue) -> ConnectionLoss {
        loop {
            let refusal = match self.connection.poll().await {
                Ok(LinkEvent::Arrived(message)) => {
                    self.handle_message(message, shared);
                    None
                }
                Ok(LinkEvent::Subscribed(Ok(granted))) => self.granted(&granted),
                Ok(LinkEvent::Subscribed(Err(refusal))) => Some(refusal.to_string()),
                Ok(LinkEvent::PubAck { refusal: Some(refusal), .. }) => Some(refusal),
                Ok(LinkEvent::Unsubscribed) => {
                    self.subscriptions.removed();
                    None
                }
                Ok(LinkEvent::Written(SentPacket::Disconnect)) => {
                    self.signals.disconnected.notify_one();
                    return std::future::pending().await;
                }
                Ok(_) => None,
                Err(loss) => return loss,
            };
            if self.connection.is_drained() {
                shared.echoes_settled.notify_one();
            }
            if let Some(refusal) = refusal {
                let topic = &self.marker.topic;
                return ConnectionLoss::other(format!(
                    "{refusal}; with delivery exactly_once the pipeline also reads the topics that it writes, and uses {topic}"
                ));
            }
        }
    }

    /// Handles a SUBACK. Returns an error message if the broker downgraded the QoS.
    fn granted(&mut self, granted: &[Qos]) -> Option<String> {
        let less = self.subscriptions.granted(granted);
        if self.subscriptions.are_complete() {
            self.signals.subscribed.notify_one();
        }
        less.first().map(|filter| format!("the broker grants QoS 0 for {filter} instead of QoS 1"))
    }

    fn handle_message(&self, message: ReceivedMessage, shared: &SharedOutputQueue) {
        let ReceivedMessage { topic, payload, packet_id, user_properties, .. } = message;
        if packet_id > 0 {
            let mark = user_properties.iter().find(|(name, _)| name == ECHO_PROPERTY);
            shared.inner.lock().echoed(packet_id, mark.map(|(_, mark)| &**mark));
        }
        if topic == self.marker.topic.as_bytes() && payload == self.marker.payload {
            self.signals.marked.notify_one();
        }
    }
}
