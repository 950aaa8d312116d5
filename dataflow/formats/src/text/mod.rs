//! Detects the encoding and format of a text file, and splits it into records.
//!
//! ```text
//! first bytes ─► guess ─► TextForm: encoding, syntax, columns
//!                            │
//! bytes ────────────────► TextCutter ─► chunks of whole records ─► decoder
//! ```
//! UTF-8 JSON lines and `.evt`, the common cases, bypass this: they are split at line breaks and decoded directly. This
//! module does no I/O.

mod binary;
mod cutter;
mod frames;
mod guess;

pub use cutter::TextCutter;
pub use frames::FrameCutter;
pub use guess::{FormGuess, TextFormat, guess};
