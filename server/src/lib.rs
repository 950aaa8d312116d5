//! Supervises pipelines, and starts workers and coordinators.
//!
//! ```text
//!   coordinator ──> rarog-control <── worker ──┬──> executor ──> rarog-runtime
//!                                        run ──┘      └──> inspection
//! ```
//! The caller parses options, handles stop signals, sets up logging and chooses exit codes.

#[cfg(test)]
mod captured_log;
mod checkpoint_stores;
pub mod connector_kinds;
pub mod connector_test;
pub mod connector_urls;
pub mod coordinator;
pub mod executor;
mod inspection;
mod key_owner;
pub mod keys;
pub mod ordered_input;
pub mod outbound;
pub mod run;
pub mod tls;
pub mod worker;
