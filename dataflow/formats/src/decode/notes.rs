//! Decoder statistics and replies for accepted input.

use crate::codec::Reply;

/// The notes on one chunk.
#[derive(Debug, Default)]
pub struct DecodeNotes {
    pub clocks: DecodedClocks,
    /// CSV cells such as `n/a` that became null.
    pub missing_cells: u64,
    /// Numbers that were read as floats and lost digits.
    pub rounded_numbers: u64,
    /// Gaps in the sequence numbers of senders.
    pub sequence_gaps: u64,
    /// The indices of the records whose rows the intake has removed, because the history has them.
    pub skipped: Vec<u32>,
    /// Whether the last record is a command for an alarm, which says nothing about the time of its source.
    pub ends_with_command: bool,
    /// The line of each record of a text, unless each line has one record at most.
    pub lines: Option<Vec<u32>>,
    /// Messages for the source to publish.
    pub replies: Vec<Reply>,
    /// How long it took to decode, if the intake has done that ahead of time.
    pub took: std::time::Duration,
}

/// The clocks that the records of a chunk had before an intake adjusted them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecodedClocks {
    pub count: usize,
    pub first: i64,
    pub last: i64,
}

impl DecodedClocks {
    pub(super) fn of(clocks: &[i64]) -> DecodedClocks {
        let [first, last] = [clocks.first(), clocks.last()].map(|clock| clock.copied().unwrap_or_default());
        DecodedClocks { count: clocks.len(), first, last }
    }
}
