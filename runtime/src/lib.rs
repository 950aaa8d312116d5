//! Runs checked plans, either live on their connectors or on a file. Independent of the cluster and the command line.
//!
//! ```text
//!  brokers, files ──> source ──> intake ──> dataflow ──> pipeline::host ──> sink ──> brokers, files
//!        ^                         │                          │               │
//!        └──── acknowledge ──── delivery <── completed ───────┘               │
//!                                  ^─────────── confirmed ────────────────────┘
//! ```
//! Invariant: a message is acknowledged only after its chunk is complete and every output that it caused is confirmed
//! ([`delivery`]). With checkpoints, one that covers it must also be stored. A crash therefore never loses an output,
//! nor, with checkpoints, any state. Duplicate outputs carry the same id.

pub mod alarms;
pub mod checkpoint;
pub mod chunks;
pub mod clock;
pub mod dead_letters;
pub mod delivery;
pub mod distributed;
pub mod enrichment;
pub mod error;
pub mod history;
pub mod inference;
pub mod intake;
pub mod merge;
pub mod order;
pub mod pipeline;
pub mod recording;
pub mod replay;
pub mod reporter;
pub mod results;
pub mod run_report;
pub mod schemas;
pub mod secrets;
pub mod settings;
pub mod sink;
pub mod source;
pub mod stop;
mod table_text;
pub mod threads;
pub mod unpack;
pub mod unusable_input;
pub mod wiring;

pub use rarog_dataflow::files;
