//! Texts of others on a terminal: without what would move the cursor, change colours or turn the direction.

use rarog_runtime::reporter::is_unseen;
use std::borrow::Cow;

/// The text on one line, with a sign in the place of each such character.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(is_unseen) { text.replace(is_unseen, "\u{fffd}").into() } else { text.into() }
}
