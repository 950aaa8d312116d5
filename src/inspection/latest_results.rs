//! The last few results of a stream, kept for whoever comes to look later.
//!
//! They are kept as text: rows would hold on to the whole chunk that they came from. Invariant: a chunk costs at most [`KEPT`]
//! encodings, however many results it has.

use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt::OutputRows;
use rarog_dataflow::trace::RowId;
use std::collections::VecDeque;

/// Results that are kept.
const KEPT: usize = 10;

/// Bytes that are kept of each.
const LINE_BYTES: usize = 4096;

#[derive(Default)]
pub struct RecentLines(VecDeque<(RowId, Vec<u8>)>);

impl RecentLines {
    /// These are the newest.
    pub fn take(&mut self, encoder: &ResultEncoder, chunk: u64, OutputRows { node, rows }: &OutputRows) {
        for row in rows.len().saturating_sub(KEPT)..rows.len() {
            let oldest = (self.0.len() == KEPT).then(|| self.0.pop_front()).flatten();
            let mut line = oldest.map(|(_, line)| line).unwrap_or_default();
            line.clear();
            encoder.jsonl(&mut line, rows, row);
            if line.len() > LINE_BYTES {
                line = [&line[..LINE_BYTES], "…".as_bytes()].concat();
            }
            self.0.push_back((RowId { chunk, node: *node, row: row as u32 }, line));
        }
    }

    /// The newest last.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(_, line)| String::from_utf8_lossy(line).trim_end().into()).collect()
    }

    pub fn rows(&self) -> impl Iterator<Item = RowId> {
        self.0.iter().map(|(row, _)| *row)
    }
}
