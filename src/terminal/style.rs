//! Terminal colours, disabled when stdout is not a terminal or `NO_COLOR` is set.

pub use rarog_engine::cases::unified;
use std::fmt::Display;
use std::io::{self, IsTerminal};

/// The style of human-readable output.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    is_coloured: bool,
}

impl Style {
    /// Detects the style for stdout.
    pub fn of_stdout() -> Style {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Style { is_coloured: io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb }
    }

    /// Forces colours on.
    #[cfg(feature = "demo")]
    pub fn coloured() -> Style {
        Style { is_coloured: true }
    }

    /// Green, for healthy or added items.
    pub fn good(self, text: &str) -> String {
        self.in_colour("32", text)
    }

    /// Yellow, for conditions that may be transient.
    pub fn warning(self, text: &str) -> String {
        self.in_colour("33", text)
    }

    /// Red, for errors or removed items.
    pub fn bad(self, text: &str) -> String {
        self.in_colour("31", text)
    }

    /// A headline.
    pub fn strong(self, text: &str) -> String {
        self.in_colour("1", text)
    }

    /// Colours a worker, pipeline or group status by severity.
    pub fn status(self, status: impl Display) -> String {
        let status = &*status.to_string();
        match status {
            "running" | "ready" | "healthy" => self.good(status),
            "failed" | "unhealthy" | "critical" => self.bad(status),
            "-" => status.into(),
            _ => self.warning(status),
        }
    }

    /// Colours the output of [`unified`].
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

/// Returns the number of visible characters, ignoring colour codes.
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
    fn colours_are_opt_in_and_have_zero_width() {
        assert_eq!(Style::default().status("failed"), "failed");
        let coloured = Style { is_coloured: true }.status("failed");
        assert_eq!(coloured, "\x1b[31mfailed\x1b[0m");
        assert_eq!((width(&coloured), width("größe"), width("mmm")), (6, 5, 3));
    }
}
