//! The messages on timely edges: the rows of a chunk, with their destination port and peer.

use super::wire;
use crate::batch::{Chunk, Rows};
use crate::interface::PartialAggregates;
use crate::order::numbering::ArrivalKey;
use crate::order::slice::Cut;
use crate::run::{OutputRows, RunState};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A batch in transit on one edge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// Input port of the consumer.
    pub port: u32,
    /// The sending peer.
    pub from: u32,
    /// The destination peer, if the edge is exchanged.
    pub to: u64,
    /// Number of the chunk.
    pub seq: u64,
    /// Set for a slice.
    pub cut: Option<Box<Cut>>,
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

/// An edge at one of its sending peers.
#[derive(Clone)]
pub struct EdgeSender {
    /// Input port of the consumer.
    pub port: u32,
    pub peer: usize,
    pub shared: Arc<RunState>,
}

impl EdgeSender {
    pub fn seal(&self, to: usize, chunk: &Arc<Chunk>, sent: SentRows) -> Envelope {
        if self.shared.layout.is_local(to) {
            self.envelope(to, chunk, EnvelopeContent::Local(chunk.clone(), sent))
        } else {
            self.packed(to, chunk, wire::pack_rows(chunk, &sent))
        }
    }

    /// For a peer of another process.
    pub fn packed(&self, to: usize, chunk: &Chunk, bytes: Bytes) -> Envelope {
        self.envelope(to, chunk, EnvelopeContent::Packed(bytes))
    }

    fn envelope(&self, to: usize, chunk: &Chunk, content: EnvelopeContent) -> Envelope {
        let cut = chunk.cut().map(Box::new);
        Envelope { port: self.port, from: self.peer as u32, to: to as u64, seq: chunk.seq, cut, content }
    }
}
