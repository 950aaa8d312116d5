//! Explains results and missing results by replaying input with a trace (ADR 28).
//!
//! ```text
//! file, or retained input ──► replay ──► Trace ──► TraceReader ──┬──► origin: back from a result
//!                                                                └──► story: forward from the events of a key
//! ```

mod command;
mod condition;
pub mod file;
mod joins;
mod links;
mod live;
mod origin;
mod question;
mod reader;
pub mod replay;
mod runs;
pub mod steps;
mod story;
mod tables;
mod windows;

pub use command::main;
pub use live::{ResultReference, of_pipeline};
pub use question::Question;
