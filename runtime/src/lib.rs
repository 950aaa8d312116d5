//! Runs checked plans, either live on their connectors or on a file. Independent of the cluster and the command line.
//!
//! ```text
//!  brokers, files ──> source ──> intake ──> dataflow ──> pipeline::host ──> output::sink ──> brokers, files
//!        ^                         │                          │                   │
//!        └── acknowledge ── output::delivery <── completed ───┘                   │
//!                                  ^─────────────── confirmed ────────────────────┘
//! ```
//! Its modules do not import each other in cycles; docs/internals/architecture.md lists them in order.
//!
//! Invariant: a message is acknowledged only after its chunk is complete and every output that it caused is confirmed
//! ([`output::delivery`]). With checkpoints, one that covers it must also be stored. A crash therefore never loses an output,
//! nor, with checkpoints, any state. Duplicate outputs carry the same id.

pub mod checkpoint;
pub mod inference;
pub mod intake;
pub mod order;
pub mod output;
pub mod pipeline;
pub mod reader;
pub mod recording;
pub mod run;
pub mod source;
pub mod support;
pub mod wiring;

pub use rarog_dataflow::state::files;
