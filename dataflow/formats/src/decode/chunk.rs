//! The result of decoding a chunk: its rows, rejected records and warnings.

use super::{DecodeNotes, UnreadRecord};
use rarog_columns::batch::{Chunk, Rows, Timing, phase};
use std::sync::Arc;

pub struct DecodedChunk {
    pub chunk: Chunk,
    /// Rows of each input of the plan.
    pub inputs: Vec<Option<Rows>>,
    /// Rejected records.
    pub dead: Vec<DeadRecord>,
    /// Number of accepted records.
    pub records: u64,
    /// Number of accepted records whose type no stream reads.
    pub no_reader: u64,
    /// An example of such a record, if it came from a message.
    pub unread: Option<UnreadRecord>,
    /// Hints for the user about how fields were decoded.
    pub advice: Vec<String>,
    /// Warnings about individual records.
    pub remarks: Vec<RecordRemark>,
    pub notes: DecodeNotes,
}

impl DecodedChunk {
    /// Creates a chunk without records for a plan with `inputs` inputs.
    pub fn empty(chunk: Chunk, inputs: usize) -> DecodedChunk {
        DecodedChunk {
            chunk,
            inputs: (0..inputs).map(|_| None).collect(),
            dead: Vec::new(),
            records: 0,
            no_reader: 0,
            unread: None,
            advice: Vec::new(),
            remarks: Vec::new(),
            notes: DecodeNotes::default(),
        }
    }

    /// Returns where the last record has its time from; `None` if there is none, or it is a command.
    pub fn last_timing(&self) -> Option<Timing> {
        let last = self.chunk.clocks.len().checked_sub(1)?;
        if self.notes.ends_with_command { None } else { Some(self.chunk.untimed.timing(last as u32)) }
    }

    /// Removes the rows of these records, which are in ascending order.
    pub fn skip(&mut self, records: Vec<u32>) {
        for port in self.inputs.iter_mut().filter(|_| !records.is_empty()) {
            let Some(rows) = port.take() else { continue };
            let is_kept =
                |row: &u32| records.binary_search(&((rows.pos[*row as usize] >> phase::BITS) as u32)).is_err();
            let kept: Vec<u32> = (0..rows.len() as u32).filter(is_kept).collect();
            *port = rows.select(&kept);
        }
        if !records.is_empty() {
            // They are behind the history, and merged as if at its end.
            self.chunk.disorder.ignore();
        }
        self.notes.skipped = records;
    }
}

/// A rejected record, as reported by the decoder or an operator.
#[derive(Clone, Debug)]
pub struct DeadRecord {
    /// `late`, `bad_json`, … (docs/operate/dead-letters.md).
    pub reason: &'static str,
    /// Number of its chunk.
    pub chunk: u64,
    /// Index of the record in its chunk, or of the line or message if decoding failed.
    pub index: u64,
    /// Byte offset of its line. The decoder sets it relative to the chunk, and the intake makes it relative to the
    /// input. `None` if the record is not a line or an operator rejected it.
    pub position: Option<u64>,
    /// The stream that rejected it, if it reached one.
    pub stream: Option<Arc<str>>,
    /// Human-readable error message.
    pub detail: String,
    /// The original bytes, or the record as JSON.
    pub raw: Vec<u8>,
    /// What the operator needs to take the record again, if it can. See [`Chunk::retries`].
    pub retry: Option<String>,
}

/// A warning about a record that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRemark {
    /// Number of its chunk.
    pub chunk: u64,
    /// Index of its line or message in the chunk.
    pub index: u64,
    /// As [`DeadRecord::position`].
    pub position: Option<u64>,
    pub text: String,
}
