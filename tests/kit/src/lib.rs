//! Code that the tests and benchmarks of all crates share. It depends on no product crate.
//!
//! By default it has random numbers, temporary directories, ports, processes and servers. The `live` feature adds the
//! clients. For MQTT they use the C client (paho), so that the product's client is never tested against itself:
//!
//! ```text
//!   Publisher ──> Relay ──> Broker (mosquitto) ──> rarog ──> Broker ──> Observer ──> verdict
//! ```

pub mod broker;
mod checkout;
pub mod equivalence;
mod errors;
#[cfg(target_os = "linux")]
pub mod machine;
pub mod ports;
pub mod postgres;
pub mod process;
pub mod program;
pub mod random;
pub mod redis;
pub mod relay;
pub mod scratch;
pub mod silent_port;
pub mod stored;
pub mod tools;
pub mod wait;

#[cfg(feature = "live")]
pub mod browser;
#[cfg(feature = "live")]
pub mod cluster;
#[cfg(feature = "live")]
pub mod judge;
#[cfg(feature = "live")]
pub mod log_servers;
#[cfg(feature = "live")]
pub mod observer;
#[cfg(feature = "live")]
pub mod other_broker;
#[cfg(feature = "live")]
pub mod publisher;
#[cfg(feature = "live")]
pub mod rest;
#[cfg(feature = "live")]
pub mod sums;
#[cfg(feature = "live")]
pub mod web;

pub use broker::{Broker, Settings};
pub use checkout::{checkout, in_checkout};
pub use errors::{assert_fails, assert_fails_with_any};
#[cfg(feature = "live")]
pub use observer::{Observer, Seen};
pub use process::Process;
#[cfg(feature = "live")]
pub use publisher::Publisher;
pub use random::Random;
pub use scratch::Scratch;
pub use tools::Tool;
