//! The sources and sinks of a pipeline: bytes in, bytes out, acknowledgements.
//!
//! Connectors move bytes and know nothing of values, plans or timely: decoding is an operator of
//! the dataflow. Every connector offers a blocking API for plain OS threads; all connections of a
//! process are tasks on a few threads that they share.
//!
//! ```text
//!   MQTT broker ──> mqtt::MqttSource ──┐               ┌──> mqtt::MqttSink ──> MQTT broker
//!   file, stdin ──> file_input::BlockReader ─┼──> pipeline ──┼──> file::FileSink
//!   Kafka, NATS ──> partitioned ───────┤               ├──> QueuedSink ──> Kafka, NATS, PostgreSQL, TCP, WebSocket
//!   HTTP        ──> http::HttpSource ──┤               ├──> http::HttpSink ──> HTTP
//!   seed        ──> generator ─────────┘               └──> console::ConsoleSink
//! ```
//!
//! Connectors also perform key lookups ([`request`]) and fetch table contents ([`poll`]).
//!
//! Each connector kind implements [`connector::ConnectorKind`] in its own folder and is registered in [`KINDS`].
//!
//! Invariants: all queues are bounded (an HTTP sink's by its callers, through `has_room`); an input is acknowledged
//! only after the caller reports its effects as durable; an output is kept until the broker confirms or rejects it.

pub mod access;
pub mod backoff;
pub mod buffer_budget;
pub mod certificate_expiry;
pub mod client_id;
pub mod client_identity;
pub mod connector;
pub mod console;
mod dial;
pub mod error;
pub mod failure_log;
pub mod file;
pub mod file_input;
pub mod filter_file;
pub mod generator;
mod hooks;
pub mod http;
mod inbox;
mod input_units;
mod io_threads;
pub mod kafka;
mod link_pings;
pub mod message;
pub mod mqtt;
mod name_lookup;
pub mod nats;
mod once;
mod outage;
mod output_ledger;
pub mod output_topic;
pub mod partitioned;
pub mod partitions;
pub mod period;
pub mod permit;
pub mod poll;
pub mod postgres;
pub mod probe;
mod queued_sink;
mod random;
mod reconnect;
pub mod redis;
pub mod registry;
pub mod request;
pub mod schema;
pub mod secret_file;
mod server_login;
mod server_url;
pub mod settings;
pub mod tcp;
pub mod text;
pub mod tls;
pub mod websocket;

pub use rarog_connector_kinds::{declaration, duration, url_secrets};

use connector::ConnectorKind;
use rarog_connector_kinds::host_port;

/// All connector kinds in this build.
pub static KINDS: &[&dyn ConnectorKind] = &[
    &mqtt::MqttKind,
    &file::FileKind,
    &file::StdinKind,
    &console::StdoutKind,
    &console::ConsoleKind,
    &http::HttpKind,
    &generator::GeneratorKind,
    &tcp::TcpKind,
    &postgres::PostgresKind(&postgres::POSTGRES),
    &postgres::PostgresKind(&postgres::DATABASE),
    &redis::RedisKind,
    &kafka::KafkaKind,
    &nats::NatsKind,
    &websocket::WebSocketKind,
];

/// Looks up a connector kind by name.
pub fn kind(name: &str) -> Option<&'static dyn ConnectorKind> {
    KINDS.iter().copied().find(|kind| kind.declaration().name == name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn implemented_kinds_match_declared_kinds() {
        let implemented: Vec<_> = super::KINDS.iter().map(|kind| kind.declaration().name).collect();
        let declared: Vec<_> = rarog_connector_kinds::KINDS.iter().map(|kind| kind.name).collect();
        assert_eq!(implemented, declared);
    }
}
