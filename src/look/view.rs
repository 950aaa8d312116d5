//! What comes, for people: a table that is drawn anew on a terminal; else a line on stderr for each topic when it first says something.

use super::printable::printable;
use super::seen::SeenRecords;
use crate::client::{TerminalScreen, table};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// Between two drawings.
const REDRAW: Duration = Duration::from_millis(250);
/// Characters of a record on a line of its own.
const SHOWN_CHARS: usize = 120;

pub struct LiveView {
    screen: Option<TerminalScreen>,
    drawn: Option<(Instant, u64)>,
}

impl LiveView {
    /// On the terminal, if results go to one.
    pub fn new() -> LiveView {
        LiveView { screen: io::stdout().is_terminal().then(TerminalScreen::default), drawn: None }
    }

    /// The first record of a topic has come.
    pub fn begins(&self, topic: &str, payload: &[u8]) {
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

    /// Draws the table if it is time to; false: nobody looks any more.
    pub fn show(&mut self, seen: &SeenRecords) -> bool {
        match self.drawn {
            Some((at, count)) if at.elapsed() < REDRAW || count == seen.count => true,
            _ => self.draw(seen),
        }
    }

    fn draw(&mut self, seen: &SeenRecords) -> bool {
        let Some(screen) = &mut self.screen else { return true };
        self.drawn = Some((Instant::now(), seen.count));
        let row = |row: super::seen::TopicRow<'_>| [row.name, row.count.to_string(), row.last.to_string()];
        let rows: Vec<_> = seen.rows().into_iter().map(row).collect();
        screen.draw(&table([if seen.has_topics() { "TOPIC" } else { "TYPE" }, "RECORDS", "LAST"], &rows))
    }

    /// The last picture, and how much it was.
    pub fn end(&mut self, seen: &SeenRecords) {
        self.draw(seen);
        if seen.others > 0 {
            say_line!("{} records arrived on topics beyond the tracking limit", seen.others);
        }
    }
}
