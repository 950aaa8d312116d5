//! Explains results of files and of running pipelines.

mod command;
mod live;

pub use command::main;
pub use live::{ResultReference, of_pipeline};
