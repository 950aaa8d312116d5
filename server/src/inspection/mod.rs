//! Inspection and event injection for pipelines in this process, shared by workers and `rarog run --ui`.
//!
//! Invariant: an observer never blocks the pipeline.

pub mod alarms;
pub mod event_time;
pub mod flow;
pub mod inject;
mod latest_results;
pub mod letter;
pub mod logs;
pub mod pipeline_metrics;
mod probe;
mod recording;
mod signal;
pub mod tap;
pub mod warnings;
pub mod why;
