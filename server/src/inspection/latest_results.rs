//! Retains the latest results of a stream for inspection.
//!
//! They are stored as text, because rows would keep their whole chunk alive. Invariant: at most [`KEPT`] results are
//! encoded per chunk.

use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt::OutputRows;
use rarog_dataflow::trace::RowId;
use std::collections::VecDeque;

/// Number of results retained.
const KEPT: usize = 10;

/// Maximum bytes retained per result.
const LINE_BYTES: usize = 4096;

#[derive(Default)]
pub struct RecentLines(VecDeque<(RowId, Vec<u8>)>);

impl RecentLines {
    /// Appends a chunk's results, evicting the oldest.
    pub fn push(&mut self, encoder: &ResultEncoder, chunk: u64, OutputRows { node, rows }: &OutputRows) {
        // The results of a chunk may come in several slices.
        let first =
            self.0.back().filter(|(last, _)| last.chunk == chunk).map_or(0, |(last, _)| last.row.wrapping_add(1));
        for row in rows.len().saturating_sub(KEPT)..rows.len() {
            let oldest = (self.0.len() == KEPT).then(|| self.0.pop_front()).flatten();
            let mut line = oldest.map(|(_, line)| line).unwrap_or_default();
            line.clear();
            encoder.jsonl(&mut line, rows, row);
            if line.len() > LINE_BYTES {
                line = [&line[..LINE_BYTES], "…".as_bytes()].concat();
            }
            self.0.push_back((RowId { chunk, node: *node, row: first.wrapping_add(row as u32) }, line));
        }
    }

    /// Returns the results, oldest first.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(_, line)| String::from_utf8_lossy(line).trim_end().into()).collect()
    }

    pub fn rows(&self) -> impl Iterator<Item = RowId> {
        self.0.iter().map(|(row, _)| *row)
    }
}
