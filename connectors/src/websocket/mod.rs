//! A WebSocket client as source and as sink, and as the transport of MQTT.
//!
//! Messages are not acknowledged, so they can be lost when a connection breaks. Invariants: no output is sent twice, all
//! queues are bounded, and TCP applies backpressure to a fast server.

mod byte_stream;
mod client;
mod handshake;
mod kind;
mod sink;
mod source;

pub(crate) use byte_stream::BinaryFrames;
pub use kind::WebSocketKind;
