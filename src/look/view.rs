//! The live display: a redrawn table on a terminal, and otherwise a line on stderr for each new topic.

use crate::terminal::{TerminalScreen, table};
use rarog_runtime::inference::seen::{SeenRecords, TopicRow};
use rarog_runtime::support::reporter::printable;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// Minimum interval between redraws.
const REDRAW: Duration = Duration::from_millis(250);
/// Maximum characters shown per record in line mode.
const SHOWN_CHARS: usize = 120;

pub struct LiveView {
    screen: Option<TerminalScreen>,
    drawn: Option<(Instant, u64)>,
}

impl LiveView {
    /// Uses the table if stdout is a terminal.
    pub fn new() -> LiveView {
        LiveView { screen: io::stdout().is_terminal().then(TerminalScreen::default), drawn: None }
    }

    /// Prints a topic's first record in line mode.
    pub fn on_new_topic(&self, topic: &str, payload: &[u8]) {
        if self.screen.is_none() {
            let start = &payload[..payload.len().min(SHOWN_CHARS * 4)];
            let text = match str::from_utf8(payload) {
                Ok(_) => String::from_utf8_lossy(start),
                Err(_) => start.iter().map(|byte| format!("{byte:02x} ")).collect(),
            };
            let shown: String = printable(text.trim()).chars().take(SHOWN_CHARS).collect();
            let place = if topic.is_empty() { String::new() } else { format!("{}  ", printable(topic)) };
            say_line!("{place}{shown}");
        }
    }

    /// Redraws the table if that is due. Returns `false` if stdout is closed.
    pub fn show(&mut self, seen: &SeenRecords) -> bool {
        match self.drawn {
            Some((at, count)) if at.elapsed() < REDRAW || count == seen.count => true,
            _ => self.draw(seen),
        }
    }

    fn draw(&mut self, seen: &SeenRecords) -> bool {
        let Some(screen) = &mut self.screen else { return true };
        self.drawn = Some((Instant::now(), seen.count));
        let row = |row: TopicRow<'_>| [row.name, row.count.to_string(), row.last.to_string()];
        let rows: Vec<_> = seen.rows().into_iter().map(row).collect();
        screen.draw(&table([if seen.has_topics() { "TOPIC" } else { "TYPE" }, "RECORDS", "LAST"], &rows))
    }

    /// Draws the final table and reports records on untracked topics.
    pub fn end(&mut self, seen: &SeenRecords) {
        self.draw(seen);
        if seen.others > 0 {
            say_line!("{} records arrived on topics beyond the tracking limit", seen.others);
        }
    }
}
