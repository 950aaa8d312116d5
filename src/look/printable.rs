//! Sanitizes untrusted text for terminals, replacing control and bidirectional override characters.

use rarog_runtime::reporter::is_invisible;
use std::borrow::Cow;

/// Returns the text on one line, with each such character replaced by U+FFFD.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(is_invisible) { text.replace(is_invisible, "\u{fffd}").into() } else { text.into() }
}
