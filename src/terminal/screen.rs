//! Redraws terminal output in place, without flicker.

use crate::stdout;
use rustix::termios::tcgetwinsize;
use std::io;

/// Moves the cursor up to the first line and wipes the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const HOME: &str = "\x1b[H";
/// Erase to the end of the line and to the end of the screen.
const END_OF_LINE: &str = "\x1b[K\n";
const END: &str = "\x1b[J";
/// Lines that are too long are cut off, not wrapped.
const CUT: &str = "\x1b[?7l";
const WRAP: &str = "\x1b[?7h";

#[derive(Default)]
pub struct TerminalScreen {
    is_begun: bool,
}

impl TerminalScreen {
    /// Draws `text` over the previous frame. Returns `false` if stdout is closed.
    pub fn draw(&mut self, text: &str) -> bool {
        let start = if std::mem::replace(&mut self.is_begun, true) { HOME } else { CLEAR };
        // If the terminal's size is unknown, let it scroll.
        let rows = tcgetwinsize(io::stdout()).map_or(0, |size| size.ws_row);
        let text = fitted(text, rows.into()).replace('\n', END_OF_LINE);
        stdout::try_print(&format!("{start}{CUT}{text}{WRAP}{END}"))
    }
}

/// Truncates text to fit above the cursor's line, with a count of the omitted lines.
fn fitted(text: &str, rows: usize) -> String {
    let count = text.lines().count();
    let room = rows.saturating_sub(1).max(1);
    if rows == 0 || count <= room {
        return text.into();
    }
    let shown: String = text.lines().take(room - 1).map(|line| format!("{line}\n")).collect();
    format!("{shown}… {} more lines\n", count - (room - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflowing_lines_are_counted() {
        assert_eq!(fitted("a\nb\n", 3), "a\nb\n");
        assert_eq!(fitted("a\nb\nc\n", 3), "a\n… 2 more lines\n");
        assert_eq!(fitted("a\nb\n", 0), "a\nb\n");
    }
}
