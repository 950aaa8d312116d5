//! A coordinator: a member of the control plane. It answers REST calls, holds the sockets of workers, and decides while it leads.
//!
//! ```text
//!   clients ── REST ─────> http ────┬──> raft ──> ClusterState ──> leader_loop (on the leader)
//!   workers ── sockets ──> gateway ─┘                                ^
//!                             │                                      │ which workers live
//!                             └── liveness reports to the leader ──> failure_detector
//! ```
//! Other parts of the program start one ([`Coordinator::start`]) and know nothing of its inside.

mod details_pace;
mod error;
mod failure_detector;
mod gateway;
pub(crate) mod http;
mod leader_loop;
pub(crate) mod limits;
mod liveness_report;
mod liveness_reporter;
mod monitors;
mod rates;
mod replicated_state;
mod session_liveness;
mod start;
#[cfg(test)]
mod testing;
mod worker_liveness;

pub use http::autoscaler::ScalingOptions;
pub use http::openapi;
pub use start::{Coordinator, CoordinatorConfig, StartError};
