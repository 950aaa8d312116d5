//! The output sink of the baselines.

use crate::rows::Rows;
use std::fmt::Write as _;

/// Counts rows and optionally checksums them.
pub struct Out {
    rows: Rows,
    text: String,
    count_only: bool,
}

impl Out {
    pub fn new(count_only: bool) -> Out {
        Out { rows: Rows::default(), text: String::new(), count_only }
    }

    /// Adds a row: `out.row(format_args!("{user},{a}"))`. With `count_only`, the arguments are evaluated but not
    /// formatted.
    #[inline]
    pub fn row(&mut self, row: std::fmt::Arguments<'_>) {
        if self.count_only {
            std::hint::black_box(&row);
            self.rows.count += 1;
            return;
        }
        self.text.clear();
        // Writing to a string cannot fail.
        _ = self.text.write_fmt(row);
        self.rows.add(&self.text);
    }

    /// Returns the row count and checksum.
    pub fn rows(self) -> Rows {
        self.rows
    }
}

/// Converts a value to the fixed-point representation used in rows.
pub fn scaled(value: f64, by: f64) -> i64 {
    (value * by).round() as i64
}
