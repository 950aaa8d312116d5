//! Formats server-supplied text for terminal output.

use rarog_runtime::support::reporter::on_one_line;

/// The text on one line, or `-` if it is empty.
pub fn shown(text: &str) -> String {
    if text.is_empty() { "-".into() } else { on_one_line(text).into() }
}

/// `: reason`, on one line, if there is one.
pub fn because(reason: Option<&str>) -> String {
    reason.map(|reason| format!(": {}", on_one_line(reason))).unwrap_or_default()
}
