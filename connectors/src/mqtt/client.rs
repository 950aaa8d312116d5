//! The client library in both versions of the protocol, as one client.
//!
//! The library has every type twice; nothing outside of this file, `options.rs`, `events.rs` and `loss.rs` knows either. What only version 5 can say is
//! left out with 3.1.1: ids of outputs, limits, expiry, refusals. Invariant: [`Connection::poll`] is never cancelled while the
//! connection is to go on (requests would vanish), and never called again after an error.

use super::encoding::{PublishOptions, Qos};
use super::events::{Accepted, LinkEvent, event5, event311};
use super::loss::ConnectionLoss;
use super::options::{ClientOptions, FEW_IN_FLIGHT, LibraryOptions, network};
use super::{ECHO_PROPERTY, ID_PROPERTY};
use crate::message::Output;
use bytes::Bytes;
use rumqttc::v5::mqttbytes::v5 as wire5;
use rumqttc::{NetworkOptions, SubscribeFilter, v5};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

/// Sends CONNECT, to this address or to the first one of the broker's name that takes a connection, and waits for the answer.
pub(super) async fn open(
    options: &ClientOptions,
    ip: Option<IpAddr>,
    queue: usize,
) -> Result<(Requests, Connection, Accepted), ConnectionLoss> {
    let (client, library) = match options.library(ip) {
        LibraryOptions::V5(options) => {
            let (client, mut events) = v5::AsyncClient::new(*options, queue);
            // The library sets room for a hundred aside. Few connections ever need it.
            events.state.events = VecDeque::new();
            (Requests::V5(client), EventLoop::V5(Box::new(events)))
        }
        LibraryOptions::V311(options, network) => {
            let (client, mut events) = rumqttc::AsyncClient::new(*options, queue);
            events.set_network_options(network);
            events.state.events = VecDeque::new();
            (Requests::V311(client), EventLoop::V311(Box::new(events)))
        }
    };
    let most = options.terms.in_flight;
    let mut connection = Connection { library, room: most.min(FEW_IN_FLIGHT), most };
    match connection.next(false).await? {
        LinkEvent::Accepted(accepted) => {
            connection.most = accepted.receive_maximum.map_or(most, |allowed| allowed.min(most));
            connection.settle(options.keep_alive());
            Ok((client, connection, accepted))
        }
        other => Err(ConnectionLoss::other(format!("expected CONNACK, got {other:?}"))),
    }
}

/// The side that is polled.
pub(crate) struct Connection {
    library: EventLoop,
    /// Publishes in flight for which the library keeps room now.
    room: u16,
    /// And at the most.
    most: u16,
}

enum EventLoop {
    V5(Box<v5::EventLoop>),
    V311(Box<rumqttc::EventLoop>),
}

impl Connection {
    /// The next event; see the module's head.
    pub(crate) async fn poll(&mut self) -> Result<LinkEvent, ConnectionLoss> {
        if self.room < self.most && self.in_flight() >= self.room {
            self.make_room();
        }
        self.next(true).await
    }

    /// The broker has accepted it: what the library made of its answer is set right.
    fn settle(&mut self, keep_alive: Duration) {
        match &mut self.library {
            // A broker that asks for a keep-alive of 0 asks for none. We ping as we like, and not without a pause.
            EventLoop::V5(events) if events.options.keep_alive().is_zero() => {
                events.options.set_keep_alive(keep_alive);
            }
            EventLoop::V5(_) => {}
            // The limit on connecting is one on every write as well.
            EventLoop::V311(events) => _ = events.set_network_options(network(NetworkOptions::new())),
        }
    }

    fn in_flight(&self) -> u16 {
        match &self.library {
            EventLoop::V5(events) => events.state.inflight(),
            EventLoop::V311(events) => events.state.inflight(),
        }
    }

    /// Lets as many publishes be in flight as there may be. The library has a table for them, 200 bytes for each, which cannot
    /// grow: it gets a new one. What is in flight has the packet ids from 1 to `room`, all of them, and gets them again in the
    /// new table; which is which does not matter, because the table is only asked whether an id is in flight.
    fn make_room(&mut self) {
        self.room = self.most;
        match &mut self.library {
            EventLoop::V5(events) => {
                let (former, most) = (&mut events.state, self.most);
                let mut state = v5::MqttState::new(most, former.manual_acks);
                (state.await_pingresp, state.collision_ping_count) =
                    (former.await_pingresp, former.collision_ping_count);
                for request in former.clean() {
                    let v5::Request::Publish(publish) = request else { continue };
                    // They are on their way already. One that is not taken would end the connection with its answer.
                    _ = state.handle_outgoing_packet(v5::Request::Publish(wire5::Publish { pkid: 0, ..publish }));
                }
                state.events = std::mem::take(&mut former.events);
                events.state = state;
            }
            EventLoop::V311(events) => {
                events.mqtt_options.set_inflight(self.most);
                let (former, most) = (&mut events.state, self.most);
                let mut state = rumqttc::MqttState::new(most, former.manual_acks);
                (state.await_pingresp, state.collision_ping_count) =
                    (former.await_pingresp, former.collision_ping_count);
                for request in former.clean() {
                    let rumqttc::Request::Publish(publish) = request else { continue };
                    _ = state
                        .handle_outgoing_packet(rumqttc::Request::Publish(rumqttc::Publish { pkid: 0, ..publish }));
                }
                state.events = std::mem::take(&mut former.events);
                events.state = state;
            }
        }
    }

    async fn next(&mut self, established: bool) -> Result<LinkEvent, ConnectionLoss> {
        match &mut self.library {
            EventLoop::V5(events) => match events.poll().await {
                Ok(event) => Ok(event5(event)),
                Err(error) => Err(ConnectionLoss::of_5(&error, established)),
            },
            EventLoop::V311(events) => match events.poll().await {
                Ok(event) => Ok(event311(event)),
                Err(error) => Err(ConnectionLoss::of_311(&error, established)),
            },
        }
    }

    /// After an error: what was read together with the end.
    pub(crate) fn rest(&mut self) -> Vec<LinkEvent> {
        match &mut self.library {
            EventLoop::V5(events) => std::mem::take(&mut events.state.events).into_iter().map(event5).collect(),
            EventLoop::V311(events) => std::mem::take(&mut events.state.events).into_iter().map(event311).collect(),
        }
    }

    /// Would the next poll wait for the network?
    pub(crate) fn is_drained(&self) -> bool {
        match &self.library {
            EventLoop::V5(events) => events.state.events.is_empty(),
            EventLoop::V311(events) => events.state.events.is_empty(),
        }
    }

    /// The time between pings; the broker may have asked for another than ours.
    pub(crate) fn keep_alive(&self) -> Duration {
        match &self.library {
            EventLoop::V5(events) => events.options.keep_alive(),
            EventLoop::V311(events) => events.mqtt_options.keep_alive(),
        }
    }

    /// The answer to the last ping may lie behind what is not read: the broker is not dead for that.
    pub(crate) fn excuse_ping(&mut self) {
        match &mut self.library {
            EventLoop::V5(events) => events.state.await_pingresp = false,
            EventLoop::V311(events) => events.state.await_pingresp = false,
        }
    }

    /// True if the library would wait for ever: a publish waits for this packet id, whose former publish was refused, and after
    /// a refusal the library gives the id to nobody.
    pub(crate) fn blocks_at(&self, refused: u16) -> bool {
        match &self.library {
            EventLoop::V5(events) => events.state.collision.as_ref().is_some_and(|waiting| waiting.pkid == refused),
            EventLoop::V311(_) => false,
        }
    }
}

/// The connection is gone, which its other side says as well.
#[derive(Debug)]
pub(crate) struct ConnectionClosed;

/// Are the messages that a broker keeps for later subscribers wanted?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retained {
    Wanted,
    /// Even if the session has had them.
    Again,
    Unwanted,
}

/// The side that asks. It waits while the connection has much to write.
#[derive(Clone)]
pub(crate) enum Requests {
    V5(v5::AsyncClient),
    V311(rumqttc::AsyncClient),
}

impl Requests {
    /// Subscribes to all of these filters at once. Retained messages come, if they are `wanted`, with a new subscription only, not
    /// with each one that is repeated; with 3.1.1 they come each time.
    pub(crate) async fn subscribe(&self, filters: &[(String, Qos)], wanted: Retained) -> Result<(), ConnectionClosed> {
        match self {
            Requests::V5(client) => {
                let filter = |(topic, qos): &(String, Qos)| {
                    let mut filter = wire5::Filter::new(topic.as_str(), qos5(*qos));
                    filter.retain_forward_rule = match wanted {
                        Retained::Wanted => wire5::RetainForwardRule::OnNewSubscribe,
                        Retained::Again => wire5::RetainForwardRule::OnEverySubscribe,
                        Retained::Unwanted => wire5::RetainForwardRule::Never,
                    };
                    filter
                };
                client.subscribe_many(filters.iter().map(filter)).await.map_err(|_| ConnectionClosed)
            }
            Requests::V311(client) => {
                let filter = |(topic, qos): &(String, Qos)| SubscribeFilter::new(topic.clone(), qos311(*qos));
                client.subscribe_many(filters.iter().map(filter)).await.map_err(|_| ConnectionClosed)
            }
        }
    }

    /// Ends a subscription.
    pub(crate) async fn unsubscribe(&self, filter: &str) -> Result<(), ConnectionClosed> {
        match self {
            Requests::V5(client) => client.unsubscribe(filter).await.map_err(|_| ConnectionClosed),
            Requests::V311(client) => client.unsubscribe(filter).await.map_err(|_| ConnectionClosed),
        }
    }

    /// Acknowledges messages of QoS 1.
    pub(crate) async fn acknowledge(&self, packet_ids: impl Iterator<Item = u16>) -> Result<(), ConnectionClosed> {
        match self {
            Requests::V5(client) => {
                let mut publish = wire5::Publish::new("", qos5(Qos::AtLeastOnce), Bytes::new(), None);
                for packet_id in packet_ids {
                    publish.pkid = packet_id;
                    client.ack(&publish).await.map_err(|_| ConnectionClosed)?;
                }
            }
            Requests::V311(client) => {
                let mut publish = rumqttc::Publish::from_bytes("", qos311(Qos::AtLeastOnce), Bytes::new());
                for packet_id in packet_ids {
                    publish.pkid = packet_id;
                    client.ack(&publish).await.map_err(|_| ConnectionClosed)?;
                }
            }
        }
        Ok(())
    }

    /// Publishes an output. `mark`: what its echo is recognised by.
    pub(crate) async fn publish(&self, output: Output, mark: Option<String>) -> Result<(), ConnectionClosed> {
        let Output { topic, payload, options, rarog_id, tag: _, .. } = output;
        let PublishOptions { qos, retain } = options.into();
        match self {
            Requests::V5(client) => {
                let mut properties = wire5::PublishProperties::default();
                if !rarog_id.is_empty() {
                    properties.user_properties = vec![(ID_PROPERTY.to_owned(), rarog_id.to_string())];
                }
                properties.user_properties.extend(mark.map(|mark| (ECHO_PROPERTY.to_owned(), mark)));
                let sent = client.publish_with_properties(&*topic, qos5(qos), retain, payload, properties);
                sent.await.map_err(|_| ConnectionClosed)
            }
            Requests::V311(client) => {
                client.publish_bytes(&*topic, qos311(qos), retain, payload).await.map_err(|_| ConnectionClosed)
            }
        }
    }

    /// Asks for the end of the connection.
    pub(crate) async fn disconnect(&self) -> Result<(), ConnectionClosed> {
        match self {
            Requests::V5(client) => client.disconnect().await.map_err(|_| ConnectionClosed),
            Requests::V311(client) => client.disconnect().await.map_err(|_| ConnectionClosed),
        }
    }
}

fn qos5(qos: Qos) -> v5::mqttbytes::QoS {
    match qos {
        Qos::AtMostOnce => v5::mqttbytes::QoS::AtMostOnce,
        Qos::AtLeastOnce => v5::mqttbytes::QoS::AtLeastOnce,
    }
}

fn qos311(qos: Qos) -> rumqttc::QoS {
    match qos {
        Qos::AtMostOnce => rumqttc::QoS::AtMostOnce,
        Qos::AtLeastOnce => rumqttc::QoS::AtLeastOnce,
    }
}
