//! Reads a file: detects its encoding and format, and splits it into records.
//!
//! This module opens nothing. Its callers supply the bytes.

mod batch_order;
mod binary;
mod cutter;
mod frames;
mod guess;
mod reader;

pub use batch_order::{BatchOrder, OrderedText};
pub use cutter::TextCutter;
pub use frames::FrameCutter;
pub use guess::{FormGuess, TextFormat, guess};
pub use reader::{ColumnarRows, FileReader, Supply};
