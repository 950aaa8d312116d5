//! The last few results of a stream, kept for whoever comes to look later.
//!
//! They are kept as text: rows would hold on to the whole chunk that they came from. Invariant: a chunk costs at most [`KEPT`]
//! encodings, however many results it has.

use rarog_dataflow::batch::Rows;
use rarog_dataflow::encode::ResultEncoder;
use std::collections::VecDeque;

/// Results that are kept.
const KEPT: usize = 10;

/// Bytes that are kept of each.
const LINE_BYTES: usize = 4096;

#[derive(Default)]
pub struct RecentLines(VecDeque<Vec<u8>>);

impl RecentLines {
    /// These are the newest.
    pub fn take(&mut self, encoder: &ResultEncoder, rows: &Rows) {
        for row in rows.len().saturating_sub(KEPT)..rows.len() {
            let mut line = if self.0.len() == KEPT { self.0.pop_front().unwrap_or_default() } else { Vec::new() };
            line.clear();
            encoder.jsonl(&mut line, rows, row);
            if line.len() > LINE_BYTES {
                line = [&line[..LINE_BYTES], "…".as_bytes()].concat();
            }
            self.0.push_back(line);
        }
    }

    /// The newest last.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|line| String::from_utf8_lossy(line).trim_end().into()).collect()
    }
}
