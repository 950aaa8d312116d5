//! Files and standard input as sources, files as sinks.
//!
//! A source yields raw bytes, which the caller decodes. Invariant: the concatenated blocks equal the file.

mod durable;
mod header;
mod journal;
mod kind;
mod polled;
mod routed;
mod sink;

pub use durable::{create_folder, private_file, sync_name};
pub use kind::{FileKind, StdinKind};
pub(crate) use kind::{LineSink, LineWriter, line_format, lines_destination};
pub use sink::FileSink;
