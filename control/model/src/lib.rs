//! The cluster state and its decision logic, as pure functions of state, command and time.
//!
//! ```text
//!   Command ──> apply ──> ClusterState ──┬──> reconcile(state, observations, now) ──> Command …
//!   (ordered by Raft)                    └──> views, orders for workers
//! ```
//! Invariants: only `apply` changes [`ClusterState`]. It is deterministic across coordinators (no clock, no randomness,
//! ordered maps only), and rejects a stale command without effect. Nothing here does I/O.

pub mod apply;
pub mod command;
mod fatal_failure;
#[cfg(any(test, feature = "testing"))]
pub mod fixture;
pub mod group_request;
pub mod history;
pub mod ids;
pub mod lookup;
pub mod migrate;
pub mod names;
pub mod observations;
pub mod placement;
#[cfg(test)]
mod properties;
pub mod protocol;
pub mod reconcile;
mod replica_ids;
pub mod scaling;
pub mod secret;
pub mod settings;
pub mod spec;
pub mod state;
pub mod zones;

pub use rarog_lang::redaction;
