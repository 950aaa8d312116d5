//! A line of columns, each as high as what came out in its time.

use crate::client::Style;

/// Columns of a strip.
pub const COLUMNS: usize = 50;
/// The fourth is what is usual, so that what was caught up with shows, too.
const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const USUAL_LEVEL: f64 = 4.0;
/// Less than this part of what is usual is red.
const LOW: f64 = 0.25;

/// What is to be drawn.
pub struct Timeline<'b> {
    /// How many came, by beat. Beats that are missing at the end had none.
    pub beats: &'b [u32],
    /// How many usually come in a beat.
    pub usual: f64,
    /// Beats that are over.
    pub over: usize,
    /// The first one that is drawn.
    pub from: usize,
    /// Beats in each column.
    pub per_column: usize,
}

impl Timeline<'_> {
    /// Draws it, with blanks for what is still to come.
    pub fn draw(&self, style: Style) -> String {
        let mut text = String::new();
        let mut run = String::new();
        let mut is_run_low = false;
        let columns = COLUMNS.min(self.over.saturating_sub(self.from) / self.per_column);
        for column in 0..columns {
            let first = self.from + column * self.per_column;
            let came: u32 = self.beats.iter().skip(first).take(self.per_column).sum();
            let share = f64::from(came) / (self.usual * self.per_column as f64).max(f64::MIN_POSITIVE);
            let level = (share * USUAL_LEVEL).round().clamp(1.0, LEVELS.len() as f64) as usize;
            if (share < LOW) != is_run_low {
                text += &coloured(style, &std::mem::take(&mut run), is_run_low);
                is_run_low = share < LOW;
            }
            run.push(LEVELS[level - 1]);
        }
        text + &coloured(style, &run, is_run_low) + &" ".repeat(COLUMNS - columns)
    }
}

fn coloured(style: Style, run: &str, is_low: bool) -> String {
    match (run.is_empty(), is_low) {
        (true, _) => String::new(),
        (_, true) => style.bad(run),
        (_, false) => style.good(run),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_seen_and_so_is_what_was_caught_up_with() {
        let strip = Timeline { beats: &[9, 4, 4, 4, 0, 0, 8, 12, 4], usual: 4.0, over: 10, from: 1, per_column: 1 };
        assert_eq!(strip.draw(Style::default()).trim_end(), "▄▄▄▁▁██▄▁");
        let coarse = Timeline { per_column: 2, ..strip };
        assert_eq!(coarse.draw(Style::default()).trim_end(), "▄▂▄█");
        assert_eq!(coarse.draw(Style::default()).chars().count(), COLUMNS);
        assert!(strip_of_nothing().starts_with("\x1b[31m▁\x1b[0m "));
    }

    fn strip_of_nothing() -> String {
        Timeline { beats: &[], usual: 0.0, over: 1, from: 0, per_column: 1 }.draw(Style::coloured())
    }
}
