//! The messages on timely edges: the rows of a chunk, with their destination port and peer.

use crate::arrival::ArrivalKey;
use crate::batch::{Chunk, Rows};
use crate::operators::PartialAggregates;
use crate::run_state::OutputRows;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A batch in transit on one edge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// Input port of the consumer.
    pub port: u32,
    /// The destination peer, if the edge is exchanged.
    pub to: u64,
    /// Number of the chunk.
    pub seq: u64,
    pub content: EnvelopeContent,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum EnvelopeContent {
    /// For another process, in the format of [`super::wire`]; empty without rows. The chunk itself is sent only once, on
    /// an edge of its own.
    Packed(Bytes),
    #[serde(skip)]
    Local(Arc<Chunk>, SentRows),
}

/// The part of a chunk that one peer sends to another.
#[derive(Clone, Debug, Default)]
pub struct SentRows {
    pub rows: Option<Rows>,
    /// The arrival positions of the sender's rows for all peers, if the receiver needs row numbers.
    pub places: Option<Arc<Vec<ArrivalKey>>>,
    pub partials: Option<PartialAggregates>,
    /// The outputs of a rule set, for the collector of the same process.
    pub outputs: Vec<OutputRows>,
}

impl SentRows {
    pub fn of(rows: Option<Rows>) -> SentRows {
        SentRows { rows, ..SentRows::default() }
    }
}

impl Envelope {
    /// For a peer of the same process.
    pub fn local(port: u32, to: usize, chunk: Arc<Chunk>, sent: SentRows) -> Envelope {
        Envelope { port, to: to as u64, seq: chunk.seq, content: EnvelopeContent::Local(chunk, sent) }
    }

    pub fn packed(port: u32, to: usize, chunk: &Chunk, bytes: Bytes) -> Envelope {
        Envelope { port, to: to as u64, seq: chunk.seq, content: EnvelopeContent::Packed(bytes) }
    }
}
