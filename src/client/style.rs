//! Colours: only on a terminal, and never against `NO_COLOR`.

use similar::TextDiff;
use std::fmt::Display;
use std::io::{self, IsTerminal};

/// Lines that are shown around a change.
const AROUND: usize = 3;

/// How texts for people look on standard output.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    is_coloured: bool,
}

impl Style {
    /// What standard output takes.
    pub fn of_stdout() -> Style {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Style { is_coloured: io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb }
    }

    /// Colours wherever it goes.
    #[cfg(feature = "demo")]
    pub fn coloured() -> Style {
        Style { is_coloured: true }
    }

    /// Something is as it should be, or is new.
    pub fn good(self, text: &str) -> String {
        self.in_colour("32", text)
    }

    /// Something may pass by itself.
    pub fn uneasy(self, text: &str) -> String {
        self.in_colour("33", text)
    }

    /// Something is wrong, or goes.
    pub fn bad(self, text: &str) -> String {
        self.in_colour("31", text)
    }

    /// A headline.
    pub fn strong(self, text: &str) -> String {
        self.in_colour("1", text)
    }

    /// A status of a worker, a pipeline or a group, in the colour that it deserves.
    pub fn status(self, status: impl Display) -> String {
        let status = &*status.to_string();
        match status {
            "running" | "ready" | "healthy" => self.good(status),
            "failed" | "unhealthy" | "critical" => self.bad(status),
            "-" => status.into(),
            _ => self.uneasy(status),
        }
    }

    /// The lines of [`unified`].
    pub fn diff(self, diff: &str) -> String {
        let line = |line: &str| match line.as_bytes().first() {
            Some(b'+') => self.good(line),
            Some(b'-') => self.bad(line),
            Some(b'@') => self.strong(line),
            _ => line.to_owned(),
        };
        diff.lines().map(|text| format!("{}\n", line(text))).collect()
    }

    fn in_colour(self, code: &str, text: &str) -> String {
        if self.is_coloured { format!("\x1b[{code}m{text}\x1b[0m") } else { text.into() }
    }
}

/// What has changed from one text to another, as `diff -u` shows it; empty: nothing.
pub fn unified(old: &str, new: &str) -> String {
    TextDiff::from_lines(old, new).unified_diff().context_radius(AROUND).missing_newline_hint(false).to_string()
}

/// Characters that are seen of a text: colours take no room.
pub fn width(text: &str) -> usize {
    let pieces = text.split('\x1b').enumerate();
    let seen = pieces.map(|(index, piece)| match (index, piece.split_once('m')) {
        (0, _) | (_, None) => piece.chars().count(),
        (_, Some((_, seen))) => seen.chars().count(),
    });
    seen.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_off_unless_asked_for_and_take_no_room() {
        assert_eq!(Style::default().status("failed"), "failed");
        let coloured = Style { is_coloured: true }.status("failed");
        assert_eq!(coloured, "\x1b[31mfailed\x1b[0m");
        assert_eq!((width(&coloured), width("größe"), width("mmm")), (6, 5, 3));
    }
}
