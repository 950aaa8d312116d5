//! Writes messages to stderr without failing on a closed pipe (`2>&1 | head`).

use std::fmt::Arguments;
use std::io::{self, Write};

/// Writes text, ignoring errors.
pub fn write(text: Arguments) {
    _ = io::stderr().lock().write_fmt(text);
}

/// Like `eprint!`, but ignores write errors.
macro_rules! say {
    ($($text:tt)*) => { $crate::stderr::write(format_args!($($text)*)) };
}

/// Like `eprintln!`, but ignores write errors.
macro_rules! say_line {
    ($($text:tt)*) => { $crate::stderr::write(format_args!("{}\n", format_args!($($text)*))) };
}
