//! rarog-control: what decides where pipelines run and keeps them running.
//!
//! ```text
//!   REST, CLI ──> coordinator ──> raft ──> model (ClusterState, apply, reconcile)
//!                     │ wire                    ^ the only mutation
//!                   agent ──> Engine
//!                               │
//!                    the binary implements it with dataflow and connectors
//! ```
//! The crate links neither timely nor the client of a broker: pipelines run behind the trait [`agent::engine::Engine`]. Of brokers it
//! knows what has to outlive a worker: the client ids of pipelines ([`model::names`]), and their sessions with the topics that they
//! subscribe to, so that somebody can remove them ([`model::state`]). So whatever decides can be tested with an engine that runs
//! nothing, and in a simulation: sockets, disks, clocks and randomness are behind [`seams`].

pub mod agent;
pub mod api;
pub mod compile;
pub mod coordinator;
mod damaged_file;
pub mod editor;
pub mod http_client;
pub mod model;
pub mod overview;
pub mod raft;
pub mod seams;
#[cfg(test)]
#[path = "../../tests/support/silent_port.rs"]
mod silent_port;
pub mod state_changes;
pub mod units;
pub mod wire;
pub mod worker;
