//! The coordinator, a member of the control plane. It serves the REST API, holds worker connections, and reconciles the
//! cluster while it is the leader.
//!
//! ```text
//!   clients ── REST ─────> http ────┬──> raft ──> ClusterState ──> leader_loop (on the leader)
//!   workers ── sockets ──> gateway ─┘                                ^
//!                             │                                      │ worker liveness
//!                             └── liveness reports to the leader ──> failure_detector
//! ```
//! Other modules only start a coordinator ([`Coordinator::start`]) and do not depend on its internals.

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
mod wrong_clocks;

pub use http::autoscaler::ScalingOptions;
pub use http::openapi;
pub use http::{COORDINATORS_HEADER, STALE_HEADER};
pub use start::{Coordinator, CoordinatorConfig, StartError};
