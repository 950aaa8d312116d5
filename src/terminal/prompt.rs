//! Questions to the user.

use std::io::{self, IsTerminal};

/// Asks a question whose default answer is no. Returns `None` without a terminal.
pub fn confirm(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return None;
    }
    say!("{question} [y/N] ");
    let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    Some(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}
