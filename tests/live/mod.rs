//! Tests against real brokers, databases and a browser. The harness is the crate in `tests/kit`.

mod alarms;
mod applications;
mod checkpoints;
mod clocks;
mod cluster;
mod connector_tests;
mod connectors;
mod delivery;
mod devices;
pub mod directory;
mod edits;
#[cfg(feature = "kafka")]
mod equivalence;
mod exactly_once;
mod executor;
mod faults;
mod formats;
mod history;
mod http;
mod logs;
mod look;
mod messages;
mod mqtt;
mod other_brokers;
mod pages;
mod positions;
mod postgres;
mod run;
mod score;
mod skewed_history;
mod sources;
mod stored;
mod tls;
mod verified;
mod websocket;
mod why;
