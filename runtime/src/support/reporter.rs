//! Human-readable log output of a running pipeline.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// Receives a log line, and its level if it comes from `.log`.
type LineHook = dyn Fn(Option<&str>, &str) + Send + Sync;

/// Receives log lines, which go to standard error, a worker's log, or nowhere.
#[derive(Clone)]
pub struct Reporter(Arc<LineHook>);

impl Reporter {
    /// Creates a reporter from a callback. Lines of `.log` are prefixed with their level.
    pub fn new(listener: impl Fn(&str) + Send + Sync + 'static) -> Reporter {
        Reporter::with_levels(move |level, line| match level {
            Some(level) => listener(&format!("{level}: {line}")),
            None => listener(line),
        })
    }

    /// Creates a reporter whose callback receives the level of a `.log` separately.
    pub fn with_levels(listener: impl Fn(Option<&str>, &str) + Send + Sync + 'static) -> Reporter {
        Reporter(Arc::new(listener))
    }

    /// Logs a line.
    pub fn report(&self, line: &str) {
        (self.0)(None, line);
    }

    /// Logs a line of `.log`.
    pub fn log(&self, level: &str, line: &str) {
        (self.0)(Some(level), line);
    }
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reporter")
    }
}

/// Returns whether a character is invisible and can break a line or alter the display of others.
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Escapes [invisible](is_invisible) characters other than tabs, so that event data stays on one line.
pub fn on_one_line(text: &str) -> Cow<'_, str> {
    let is_escaped = |character: char| character != '\t' && is_invisible(character);
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if is_escaped(character) { shown.extend(character.escape_default()) } else { shown.push(character) }
    }
    shown.into()
}

/// Formats a number as `950`, `12.3k` or `4.5M`.
pub fn abbreviated(number: f64) -> String {
    match number {
        n if n >= 999_950.0 => format!("{:.1}M", n / 1e6),
        n if n >= 9_999.5 => format!("{:.1}k", n / 1e3),
        n => format!("{n:.0}"),
    }
}

/// Returns the text on one line, with each control or bidirectional character replaced by U+FFFD.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(is_invisible) { text.replace(is_invisible, "\u{fffd}").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(on_one_line("a\tb é"), "a\tb é");
        assert_eq!(on_one_line("n\nERROR \u{1b}]0;x\u{9b}2J\u{202e}"), "n\\nERROR \\u{1b}]0;x\\u{9b}2J\\u{202e}");
    }

    #[test]
    fn abbreviates_numbers() {
        let numbers = [0.0, 950.4, 9999.0, 12_345.0, 999_949.0, 999_951.0, 4.5e6];
        assert_eq!(numbers.map(abbreviated), ["0", "950", "9999", "12.3k", "999.9k", "1.0M", "4.5M"]);
    }
}
