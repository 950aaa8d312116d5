//! Probes whether a broker supports shared subscriptions over MQTT 3.1.1, whose CONNACK does not advertise them.
//!
//! A broker without them grants `$share/GROUP/TOPIC` as an ordinary filter, which then matches no input. A temporary client
//! subscribes to such a filter and publishes both to `TOPIC` and to the literal filter. The message that comes back is the answer.
//!
//! Invariant: only a received message decides, never a timeout.

use super::connect::connect;
use super::encoding::{PublishOptions, Qos};
use super::events::{LinkEvent, SentPacket};
use super::link::SessionTerms;
use super::options::ClientOptions;
use super::packets::{Retained, SubscribeRequest};
use super::topic::SHARED;
use crate::message::Output;
use bytes::Bytes;
use std::time::Duration;

/// How long the probe may take. Shorter than any keep-alive, because the source's connection is not polled meanwhile.
const PROBE_LIMIT: Duration = Duration::from_secs(4);
/// Room for all requests of the probe, so that none of them waits for a poll.
const REQUEST_QUEUE: usize = 4;

pub(super) const UNKNOWN_SUPPORT: &str = "cannot tell whether the broker supports shared subscriptions, because a probe \
     on rarog/marker/# got no answer. If no messages arrive, use workers instead of replicas";

pub(super) struct SharingProbe {
    options: ClientOptions,
    topic: String,
}

impl SharingProbe {
    /// Prepares a probe for the broker of the source with these options and this client id.
    pub(super) fn new(source: &ClientOptions, client_id: &str) -> SharingProbe {
        let terms = SessionTerms {
            clean_start: true,
            expiry: Duration::ZERO,
            receive_maximum: 1,
            in_flight: REQUEST_QUEUE as u16,
        };
        let client_id = format!("{client_id}-probe");
        SharingProbe { options: source.for_client(&client_id, terms), topic: format!("rarog/marker/{client_id}") }
    }

    /// Returns whether shared subscriptions work, or `None` if the broker rejects or ignores the probe.
    pub(super) async fn run(self) -> Option<bool> {
        tokio::time::timeout(PROBE_LIMIT, self.ask()).await.ok().flatten()
    }

    async fn ask(self) -> Option<bool> {
        let filter = format!("{SHARED}probe/{}", self.topic);
        let (client, mut connection, _) = connect(self.options, REQUEST_QUEUE).await.ok()?;
        let filters = vec![(filter.clone(), Qos::AtMostOnce)];
        client.subscribe(SubscribeRequest { filters, retained: Retained::Unwanted, is_tagged: false }).await.ok()?;
        let answer = |event: &LinkEvent| match event {
            LinkEvent::Arrived(arrival) => Some(arrival.topic == self.topic.as_bytes()),
            _ => None,
        };
        let mut is_supported = None;
        while let Ok(event) = connection.poll().await {
            is_supported = is_supported.or(answer(&event));
            // A request fails only if the connection is gone, which ends the loop as well.
            match event {
                LinkEvent::Subscribed(Ok(_)) => {
                    drop(client.publish(message(&self.topic), None).await);
                    drop(client.publish(message(&filter), None).await);
                }
                LinkEvent::Arrived(_) => drop(client.disconnect().await),
                LinkEvent::Subscribed(Err(_)) | LinkEvent::Written(SentPacket::Disconnect) => break,
                _ => {}
            }
        }
        is_supported
    }
}

/// An empty list of events, in case a pipeline reads all topics.
fn message(topic: &str) -> Output {
    let options = PublishOptions { qos: Qos::AtMostOnce, retain: false }.into();
    Output {
        topic: topic.into(),
        payload: Bytes::from_static(b"[]"),
        rarog_id: "".into(),
        options,
        tag: 0,
        metadata: None,
    }
}
