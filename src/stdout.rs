//! Writes text to stdout, silently tolerating a closed pipe (`| head`).

use std::io::{self, ErrorKind, Write};

pub fn print(text: &str) {
    try_print(text);
}

/// Prints and flushes `text`. Returns `false` if the write fails, so that the caller can stop.
pub fn try_print(text: &str) -> bool {
    let mut out = io::stdout().lock();
    let written = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    if let Err(error) = &written
        && error.kind() != ErrorKind::BrokenPipe
    {
        say_line!("rarog: cannot write to standard output: {error}");
    }
    written.is_ok()
}
