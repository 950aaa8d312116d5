//! Runs operators as a timely dataflow. Apart from the timely workers inside views, only this module uses timely.
//!
//! ```text
//! intake ─► source ─► Input ─► operators … ─► collector ─► the host's sink
//!    ▲                                            │
//!    └───────────── credits, completions ─────────┘
//! ```

mod align;
mod chain;
mod collect;
mod combine;
mod driver;
pub mod envelope;
mod exchange;
mod grain;
mod links;
mod loopback;
pub mod migrate;
mod network;
mod outputs;
mod parts;
mod prepared;
mod readers;
mod render;
mod rules;
mod run;
mod runner;
mod side_edges;
mod sliced_chunk;
pub mod source;
mod start;
#[cfg(test)]
pub(crate) mod tests;
mod thread;
mod tick;
mod unread;
pub mod wire;

pub use links::{Link, SocketLink};
pub use loopback::run_on_loopback;
pub use outputs::outputs_in_order;
pub use parts::ChunkParts;
pub use prepared::PreparedOperators;
pub use run::{ProcessLinks, run, run_wide};
pub use source::{Intake, PullResult};
pub use start::StartPoint;
pub use thread::{DataflowThread, PipelineJob, RunHandle, RunOutcome};
pub use unread::explain_unread;
