//! The control plane of rarog, which places pipelines on workers and keeps them running.
//!
//! ```text
//!   REST, CLI ──> coordinator ──> raft ──> model (ClusterState, apply, reconcile)
//!                     │ wire                    ^ the only mutation
//!                   agent ──> Executor
//!                               │
//!                    the binary implements it with dataflow and connectors
//! ```
//! The crate links neither timely nor any broker client: pipelines run behind the trait [`agent::executor::Executor`]. It
//! tracks only the broker state that must outlive a worker: the pipelines' client IDs ([`rarog_model::names`]), and their
//! sessions and subscriptions, so that these can be removed later ([`rarog_model::state`]). All decision logic can therefore
//! be tested with a fake executor and in simulation; [`rarog_api::seams`] abstracts sockets, disks, clocks and randomness.

pub mod agent;
pub mod compile;
pub mod coordinator;
mod damaged_file;
pub mod editor;
pub mod kubernetes;
mod migrate;
#[cfg(test)]
mod openapi_tests;
pub mod overview;
pub mod raft;
pub mod worker;
