//! The MQTT connector (5 and 3.1.1, with optional TLS): a source with deferred acknowledgements, and a sink that keeps
//! outputs until they are confirmed.
//!
//! Sources and sinks have separate connections, client ids and tasks, so that publishes do not delay acknowledgements.
//! Both reconnect indefinitely, unless another client takes over their client id ([`MqttError::TakenOver`]) or a
//! [`Permit`] reports a new owner ([`MqttError::Superseded`]).
//!
//! ```text
//!  broker ─PUBLISH─> poll ──> Ledger ──> inbox (bounded) ──> MqttSource::receive
//!         <─PUBACK── requests  <─ in order of receipt <───── MqttSource::acknowledge
//!
//!  MqttSink::send ──> Window (bounded) ──> requests  ─PUBLISH─> broker
//!  outcomes <──────── confirmed, failed <──── poll <──PUBACK───
//! ```
//!
//! Invariants: the broker's un-acknowledged messages are the source's position; an output leaves
//! the window only confirmed or reported as failed.

mod backlog;
mod client;
mod closes;
mod config;
mod connect;
mod echo;
mod echo_ledger;
mod encoding;
mod events;
mod filter_edit;
mod filter_tree;
mod forget;
mod handover;
mod kind;
mod ledger;
mod link;
mod loss;
mod marking;
mod options;
mod packets;
mod redelivery;
mod session;
mod sharing;
mod sink;
mod source;
mod split;
mod status;
mod subscriptions;
mod tables;
mod takeover;
pub mod topic;
mod window;

pub use config::{Address, AddressError, EchoConfig, MqttConfig, Protocol, SinkConfig, SourceConfig};
pub use encoding::{PacketPosition, PublishOptions, Qos};
pub use forget::forget;
pub use kind::MqttKind;
pub use sink::{CloseReport, MqttSink};
pub use source::MqttSource;
pub use status::{LinkState, MqttError, SinkCounters, SourceCounters, StatusHook};
pub use takeover::TakeoverEvidence;
pub use topic::is_filter;
pub use window::SendError;

/// The user property by which a sink recognises the echo of its own output: its client id and the output's number.
pub const ECHO_PROPERTY: &str = "rarog-echo";

/// The maximum size of a received or sent MQTT packet.
pub const MAX_PACKET_BYTES: u32 = 16 * 1024 * 1024;
