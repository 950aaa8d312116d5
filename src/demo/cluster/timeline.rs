//! A sparkline of output counts over time.

use crate::terminal::Style;

/// The chart's width in columns.
pub const COLUMNS: usize = 50;
/// The fourth level is the normal rate, which leaves room to show catch-up bursts.
const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const USUAL_LEVEL: f64 = 4.0;
/// Columns below this fraction of the normal rate are red.
const LOW: f64 = 0.25;

/// The data and range of a sparkline.
pub struct Timeline<'b> {
    /// Outputs per time bucket. Missing trailing buckets are zero.
    pub buckets: &'b [u32],
    /// The normal number of outputs per bucket.
    pub usual: f64,
    /// The number of completed buckets.
    pub completed: usize,
    /// The first bucket to draw.
    pub from: usize,
    /// Buckets per column.
    pub per_column: usize,
}

impl Timeline<'_> {
    /// Draws the sparkline, padded with blanks for future columns.
    pub fn draw(&self, style: Style) -> String {
        let mut text = String::new();
        let mut run = String::new();
        let mut is_run_low = false;
        let columns = COLUMNS.min(self.completed.saturating_sub(self.from) / self.per_column);
        for column in 0..columns {
            let first = self.from + column * self.per_column;
            let received: u32 = self.buckets.iter().skip(first).take(self.per_column).sum();
            let share = f64::from(received) / (self.usual * self.per_column as f64).max(f64::MIN_POSITIVE);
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
    fn shows_pause_and_catch_up() {
        let strip =
            Timeline { buckets: &[9, 4, 4, 4, 0, 0, 8, 12, 4], usual: 4.0, completed: 10, from: 1, per_column: 1 };
        assert_eq!(strip.draw(Style::default()).trim_end(), "▄▄▄▁▁██▄▁");
        let coarse = Timeline { per_column: 2, ..strip };
        assert_eq!(coarse.draw(Style::default()).trim_end(), "▄▂▄█");
        assert_eq!(coarse.draw(Style::default()).chars().count(), COLUMNS);
        assert!(empty_strip().starts_with("\x1b[31m▁\x1b[0m "));
    }

    fn empty_strip() -> String {
        Timeline { buckets: &[], usual: 0.0, completed: 1, from: 0, per_column: 1 }.draw(Style::coloured())
    }
}
