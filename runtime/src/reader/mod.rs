//! Turns the bytes of files into chunks of whole records, in the order in which they are processed.

pub mod dataset;
pub mod merge;
mod progress;
mod supply;
pub(crate) mod table_text;
pub mod unpack;

pub use progress::{FileMarks, FileProgress, LogRotation, SortedRange};
pub use supply::{supply_from, text_format};
