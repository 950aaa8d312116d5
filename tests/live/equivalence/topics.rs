//! The topics of a case on real brokers. Kafka topics stand in for files.

use super::case::input::{Record, RecordKind};
use super::case::schedule::DisturbanceKind;
use super::case::{Case, Connector};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::ports::free_port;
use rarog_testkit::relay::Relay;
use rarog_testkit::{Broker, Publisher};
use serde_json::{Value, json};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub struct SharedServers {
    kafka: Mutex<LogServer>,
    nats: Mutex<LogServer>,
}

impl SharedServers {
    pub fn start() -> SharedServers {
        SharedServers { kafka: Mutex::new(LogServer::own_kafka()), nats: Mutex::new(LogServer::nats("")) }
    }

    fn kafka(&self) -> MutexGuard<'_, LogServer> {
        self.kafka.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn nats(&self) -> MutexGuard<'_, LogServer> {
        self.nats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub enum Client<'s> {
    Mqtt,
    JetStream(MutexGuard<'s, LogServer>),
    Kafka(MutexGuard<'s, LogServer>),
}

pub struct Topics<'c> {
    case: &'c Case,
    servers: &'c SharedServers,
    publisher: Publisher,
    /// Indexed by connector.
    ports: Vec<u16>,
    /// A proxy for the single connector of a case with network outages.
    pub relay: Option<Relay>,
}

impl<'c> Topics<'c> {
    pub fn create(case: &'c Case, servers: &'c SharedServers, broker: &Broker) -> Topics<'c> {
        let port = |connector: &Connector| match connector {
            Connector::Mqtt => broker.port(),
            Connector::JetStream => servers.nats().port,
            Connector::Kafka | Connector::Files => servers.kafka().port,
        };
        let mut ports: Vec<u16> = case.connectors.iter().map(port).collect();
        let mut relay = None;
        if case.disturbances.iter().any(|disturbance| matches!(disturbance.kind, DisturbanceKind::Network(_))) {
            let mut target = json!(std::mem::replace(&mut ports[0], free_port()));
            if case.connectors[0] == Connector::Kafka {
                // The broker has to advertise the relay's address.
                target = servers.kafka().call("start_front", json!([target, null, ports[0]]));
            }
            relay = Some(Relay::on_port(ports[0], &format!("127.0.0.1:{target}")));
        }
        let topics = Topics { case, servers, publisher: Publisher::direct(&broker.uri(), "load"), ports, relay };
        for (index, topic) in case.topics.iter().enumerate() {
            let name = topics.name(index);
            match case.connector_of(index) {
                Connector::Mqtt => continue,
                Connector::JetStream => {
                    servers.nats().call("api", json!([format!("STREAM.CREATE.{name}"), {"name": name}]))
                }
                Connector::Kafka | Connector::Files => {
                    servers.kafka().call("create", json!([name, topic.partitions, {}]))
                }
            };
        }
        topics
    }

    pub fn name(&self, topic: usize) -> String {
        format!("case{}-{topic}", self.case.seed)
    }

    pub fn connector(&self, index: usize) -> String {
        let port = self.ports[index];
        match self.case.connectors[index] {
            Connector::Mqtt => format!(r#"mqtt(host: "127.0.0.1", port: {port})"#),
            Connector::JetStream => format!(r#"nats(url: "127.0.0.1:{port}", jetstream: true)"#),
            Connector::Kafka | Connector::Files => format!(r#"kafka(brokers: "127.0.0.1:{port}")"#),
        }
    }

    /// Waits until no other case uses the topic's client, which can take longer than `idle` on a busy host.
    pub fn lock_client(&self, topic: usize) -> Client<'c> {
        match self.case.connector_of(topic) {
            Connector::Mqtt => Client::Mqtt,
            Connector::JetStream => Client::JetStream(self.servers.nats()),
            Connector::Kafka | Connector::Files => Client::Kafka(self.servers.kafka()),
        }
    }

    /// Returns once the broker has stored the record.
    pub fn publish(&mut self, client: Client, record: &Record, payload: &str) {
        let name = self.name(record.topic);
        let value: Value = payload.parse().unwrap();
        match client {
            Client::Mqtt if record.kind == RecordKind::InitialRow => {
                self.publisher.publish_retained(&format!("{name}/{}", record.key), payload);
            }
            Client::Mqtt => self.publisher.publish(&format!("{name}/{}", record.key), 1, payload),
            Client::JetStream(nats) => {
                nats.call("publish", json!([[{"subject": name, "value": value}], true]));
            }
            Client::Kafka(kafka) => {
                kafka.call("append", json!([name, record.partition, value]));
            }
        }
        self.publisher.finish();
    }

    /// Returns the topic filter for the program. MQTT uses one topic per key, so the broker retains a row for each.
    pub fn filter(&self, topic: usize) -> String {
        self.name(topic) + if self.case.connector_of(topic) == Connector::Mqtt { "/+" } else { "" }
    }
}
