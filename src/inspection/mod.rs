//! Looks into a pipeline that runs in this process, and puts events into it: for workers and `rarog run --ui` alike.
//!
//! Invariant: the pipeline never waits for whoever looks.

pub mod event_time;
pub mod flow;
pub mod inject;
mod latest_results;
pub mod letter;
pub mod logs;
mod probe;
mod recording;
pub mod tap;
