//! What the decoder reports about input that it has accepted.

use crate::codec::Reply;

/// The notes on one chunk.
#[derive(Debug, Default)]
pub struct DecodeNotes {
    /// CSV cells such as `n/a` that became null.
    pub missing_cells: u64,
    /// Gaps in the sequence numbers of senders.
    pub sequence_gaps: u64,
    /// Messages for the source to publish.
    pub replies: Vec<Reply>,
}
