//! The second client of a sink whose outputs are to arrive once. It subscribes to them, and so learns which the broker has.
//!
//! ```text
//!   publisher connected ─ permit ─ echo client connected ─ permit ─ subscribed ─ marker sent ─ marker back ─ the rest is published
//! ```
//! The new connection of the publisher cuts the one before off: what the broker has of it stands in the queue of the echo client,
//! in front of the marker. That queue outlives connections, because echoes are acknowledged only when no later run will be given
//! their outputs. A broker that limits unacknowledged messages sends the queue in parts: each part is confirmed, left out of the
//! next checkpoint and then acknowledged, which makes room for the next.
//!
//! Invariant: nothing is acknowledged or published before the permit is given for both connections.

use super::client::{Connection, Requests};
use super::config::EchoConfig;
use super::connect::connect;
use super::encoding::Qos;
use super::events::{LinkEvent, ReceivedMessage, SentPacket};
use super::link::{SessionEnd, SessionTerms};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::packets::Retained;
use super::permit::PermitCheck;
use super::sink::SharedOutputQueue;
use super::status::LinkWatch;
use super::subscriptions::Subscriptions;
use super::{ECHO_PROPERTY, topic};
use crate::message::{Output, SendOptions};
use crate::random::SplitMix64;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// Requests on their way to the connection (acknowledgements, mostly).
const REQUEST_QUEUE: usize = 256;
/// Packet ids for our own requests: subscriptions, and one marker.
const PACKET_IDS: u16 = 16;
/// How long the broker may take from the subscription to the return of the marker. Up to 65 535 echoes come before it.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
/// How often the echoes that have arrived before the marker are confirmed.
const CATCH_UP_STEP: Duration = Duration::from_millis(10);
/// A broker that sends nothing for this long, although the marker is due, is waiting for acknowledgements.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// Time between two looks at whether outputs come back.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Markers go to this topic, with the client id of the publisher behind it.
const MARKER_TOPIC: &str = "rarog/marker/";

/// What the side that is polled tells the side that asks.
#[derive(Default)]
struct EchoSignals {
    subscribed: Notify,
    /// The marker is back.
    marked: Notify,
    disconnected: Notify,
}

/// The side of the echo client that is polled.
pub(super) struct EchoConnection {
    connection: Connection,
    subscriptions: Subscriptions,
    marker: Output,
    signals: Arc<EchoSignals>,
}

/// The side of the echo client that asks.
pub(super) struct EchoRequests {
    client: Requests,
    marker: Output,
    signals: Arc<EchoSignals>,
    /// Had the broker kept its session?
    pub(super) session_present: bool,
}

/// Asks for the subscriptions.
pub(super) type Subscribing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The options of the echo client of a publisher with these.
pub(super) fn options(of_publisher: &ClientOptions, config: &EchoConfig) -> ClientOptions {
    let terms = SessionTerms {
        clean_start: false,
        expiry: config.session_expiry,
        receive_maximum: u16::MAX,
        in_flight: PACKET_IDS,
    };
    of_publisher.of_client(&config.client_id, terms)
}

/// Connects, once the publisher of this name is connected.
pub(super) async fn open(
    config: &EchoConfig,
    publisher: &str,
    options: ClientOptions,
    gate: &PermitCheck,
    shared: &SharedOutputQueue,
    status: &LinkWatch,
) -> Result<(EchoRequests, Subscribing, EchoConnection), SessionEnd> {
    let (client, connection, accepted) = connect(options, REQUEST_QUEUE).await.map_err(SessionEnd::Lost)?;
    if let Some(end) = gate.bars().await {
        return Err(end);
    }
    if let Some(kept) = accepted.session_expiry.filter(|kept| *kept < config.session_expiry) {
        let kept = kept.as_secs();
        let asked = config.session_expiry.as_secs();
        status.note(format!(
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
    let subscribing = Box::pin(subscriptions.ask(client.clone(), unwanted));
    shared.inner.lock().restart_echoes();
    Ok((
        EchoRequests { client, marker: marker.clone(), signals: signals.clone(), session_present },
        subscribing,
        EchoConnection { connection, subscriptions, marker, signals },
    ))
}

/// What is to be subscribed: the topics of all outputs, those included that a former program has left, and that of the marker.
fn filters(shared: &SharedOutputQueue, config: &EchoConfig, marker: &str) -> Vec<(String, Qos)> {
    let is_covered = |topic: &str| config.filters.iter().any(|filter| topic::matches(filter, topic));
    let left: BTreeSet<String> = shared.inner.lock().topics(|topic| !is_covered(topic));
    let filters = config.filters.iter().cloned().chain(left).chain([marker.to_owned()]);
    filters.map(|filter| (filter, Qos::AtLeastOnce)).collect()
}

impl EchoRequests {
    /// Subscribes, and returns when everything has come back that the broker has of earlier connections.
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

    /// Acknowledges echoes that nobody needs, until the sink is to disconnect.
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

    /// Sees whether everything comes back that the broker confirms, and says so if not.
    pub(super) async fn watch(&self, shared: &SharedOutputQueue, status: &LinkWatch) {
        loop {
            shared.confirmed.notified().await;
            let missing = shared.inner.lock().missing_echoes();
            if !missing.is_empty() {
                send_marker(&self.client, &self.marker, &self.signals).await;
                if shared.inner.lock().give_up_echoes(&missing) > 0 {
                    status.note(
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

    /// Ends the connection when all that was asked for is on its way.
    pub(super) async fn disconnect(&self) {
        if self.client.disconnect().await.is_ok() {
            self.signals.disconnected.notified().await;
        }
    }
}

/// Confirms outputs as their echoes arrive before the marker, so that the echoes can be acknowledged. Never returns.
pub(super) async fn confirm_early(shared: &SharedOutputQueue, status: &LinkWatch) {
    let mut last_echo = Instant::now();
    let mut patience = STALL_LIMIT;
    loop {
        tokio::time::sleep(CATCH_UP_STEP).await;
        let confirmed = shared.inner.lock().confirm_new_echoes();
        if let Some(mut confirmed) = confirmed {
            last_echo = Instant::now();
            shared.report(&mut confirmed);
        }
        if last_echo.elapsed() >= patience && shared.inner.lock().release_final_echoes() {
            patience = Duration::ZERO;
            shared.echoes_settled.notify_one();
            status.note(
                "warning: the broker limits unacknowledged messages and the input has ended, so outputs may be \
                 duplicated if this run is interrupted: raise the limit to 20000 (RabbitMQ: mqtt.prefetch)"
                    .into(),
            );
        }
    }
}

/// Publishes a marker, and returns when it is back.
async fn send_marker(client: &Requests, marker: &Output, signals: &EchoSignals) {
    // Fails only if the connection is gone, which ends the wait as well.
    drop(client.publish(marker.clone(), None).await);
    signals.marked.notified().await;
}

impl EchoConnection {
    /// Takes what comes in until the connection is lost.
    pub(super) async fn hold(mut self, shared: &SharedOutputQueue) -> ConnectionLoss {
        loop {
            let refusal = match self.connection.poll().await {
                Ok(LinkEvent::Arrived(message)) => {
                    self.take(message, shared);
                    None
                }
                Ok(LinkEvent::Subscribed(Ok(granted))) => self.granted(&granted),
                Ok(LinkEvent::Subscribed(Err(refusal))) => Some(refusal.to_string()),
                Ok(LinkEvent::Answered { refusal: Some(refusal), .. }) => Some(refusal),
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

    /// Some subscriptions were made; why that is not enough, if so.
    fn granted(&mut self, granted: &[Qos]) -> Option<String> {
        let less = self.subscriptions.granted(granted);
        if self.subscriptions.are_complete() {
            self.signals.subscribed.notify_one();
        }
        less.first().map(|filter| format!("the broker grants QoS 0 for {filter} instead of QoS 1"))
    }

    fn take(&self, message: ReceivedMessage, shared: &SharedOutputQueue) {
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
