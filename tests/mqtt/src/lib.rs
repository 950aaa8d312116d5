//! The harness for the MQTT tests and benchmarks: a real broker, a load generator and an observer.
//!
//! Generator and observer are the C client (paho), so that the product's client is never tested against itself. Nothing
//! here is part of the product.
//!
//! ```text
//!   Publisher ──> Relay ──> Broker (mosquitto) ──> rarog ──> Broker ──> Observer ──> verdict
//! ```
//!
//! Invariant: the broker has accepted every message that a [`Publisher`] reports as confirmed, and an [`Observer`]
//! records every message that the broker delivers to its persistent session.

pub mod bench;
pub mod broker;
pub mod browser;
pub mod cluster;
pub mod judge;
pub mod log_servers;
pub mod observer;
pub mod other_broker;
#[path = "../../support/ports.rs"]
pub mod ports;
#[path = "../../support/postgres.rs"]
pub mod postgres;
pub mod process;
pub mod program;
pub mod publisher;
#[path = "../../support/redis.rs"]
pub mod redis;
pub mod relay;
pub mod rest;
pub mod sums;
pub mod web;

pub use broker::{Broker, Settings};
pub use observer::{Observer, Seen};
pub use process::Process;
pub use publisher::Publisher;
