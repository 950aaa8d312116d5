//! Reassembles chunks from their envelopes and puts them in order, by counting.
//!
//! Every edge carries exactly one envelope per chunk and sending peer, so a consumer knows when it has all of a chunk.

use super::envelope::{Envelope, EnvelopeContent, SentRows};
use super::wire::{self, WireError};
use crate::arrival::ArrivalKey;
use crate::batch::{Chunk, Rows};
use crate::operators::PartialAggregates;
use crate::run_state::OutputRows;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A chunk that is complete at a consumer: for each port the rows of each sender, in order of arrival.
pub struct CompleteChunk {
    pub chunk: Arc<Chunk>,
    /// Per port.
    pub ports: Vec<Vec<Rows>>,
    /// The arrival positions of all peers' rows, if they were sent.
    pub places: Vec<ArrivalKey>,
    /// Only a single sender combines rows.
    pub partials: Option<PartialAggregates>,
    pub outputs: Vec<OutputRows>,
}

struct IncompleteChunk {
    arrived: usize,
    /// Envelopes from other processes do not have it.
    chunk: Option<Arc<Chunk>>,
    ports: Vec<Vec<Rows>>,
    places: Vec<ArrivalKey>,
    partials: Option<PartialAggregates>,
    outputs: Vec<OutputRows>,
}

/// Collects envelopes until a chunk is complete.
pub struct ChunkAligner {
    ports: usize,
    expected: usize,
    /// A process, and the additional envelopes of the chunks that it has read.
    expected_of_own: (usize, usize),
    /// Chunks must leave in the order of their numbers, without gaps.
    in_order: bool,
    next: u64,
    pending: BTreeMap<u64, IncompleteChunk>,
}

impl ChunkAligner {
    /// `expected` envelopes per chunk over all `ports`; chunks are numbered from `first`.
    pub fn new(ports: usize, expected: usize, in_order: bool, first: u64) -> ChunkAligner {
        ChunkAligner { ports, expected, expected_of_own: (0, 0), in_order, next: first, pending: BTreeMap::new() }
    }

    /// Expects more envelopes of the chunks that `process` has read.
    pub fn with_own(self, process: usize, envelopes: usize) -> ChunkAligner {
        ChunkAligner { expected_of_own: (process, envelopes), ..self }
    }

    pub fn push(&mut self, Envelope { port, seq, content, .. }: Envelope) -> Result<(), WireError> {
        let ports = self.ports;
        let entry = self.pending.entry(seq).or_insert_with(|| IncompleteChunk {
            arrived: 0,
            chunk: None,
            ports: (0..ports).map(|_| Vec::new()).collect(),
            places: Vec::new(),
            partials: None,
            outputs: Vec::new(),
        });
        let SentRows { rows, places, partials, outputs } = match content {
            EnvelopeContent::Packed(bytes) => wire::unpack_rows(&bytes)?,
            EnvelopeContent::Local(chunk, sent) => {
                entry.chunk.get_or_insert(chunk);
                sent
            }
        };
        entry.arrived += 1;
        entry.outputs.extend(outputs);
        if let Some(places) = places {
            entry.places.extend_from_slice(&places);
        }
        if let Some(rows) = rows {
            entry.ports[port as usize].push(rows);
            entry.partials = partials;
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    fn is_complete(&self, pending: &IncompleteChunk) -> bool {
        let (process, more) = self.expected_of_own;
        let expected =
            |chunk: &Chunk| self.expected + if usize::from(chunk.sender.process) == process { more } else { 0 };
        pending.chunk.as_deref().is_some_and(|chunk| pending.arrived == expected(chunk))
    }

    /// The next complete chunk.
    pub fn pop(&mut self) -> Option<CompleteChunk> {
        let seq = if self.in_order {
            self.pending.get(&self.next).filter(|pending| self.is_complete(pending)).map(|_| self.next)?
        } else {
            *self.pending.iter().find(|(_, pending)| self.is_complete(pending))?.0
        };
        self.next = seq + 1;
        let IncompleteChunk { chunk, ports, places, partials, outputs, .. } = self.pending.remove(&seq)?;
        Some(CompleteChunk { chunk: chunk?, ports, places, partials, outputs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(seq: u64) -> Envelope {
        Envelope::local(0, 0, Arc::new(Chunk { seq, ..Chunk::default() }), SentRows::default())
    }

    #[test]
    fn complete_chunks_pop_in_order() {
        let mut align = ChunkAligner::new(1, 2, true, 0);
        for seq in [1, 1, 0] {
            align.push(envelope(seq)).unwrap();
        }
        assert!(align.pop().is_none());
        align.push(envelope(0)).unwrap();
        assert_eq!(align.pop().map(|a| a.chunk.seq), Some(0));
        assert_eq!(align.pop().map(|a| a.chunk.seq), Some(1));
        assert!(align.pop().is_none());
    }

    #[test]
    fn unordered_aligner_pops_immediately() {
        let mut align = ChunkAligner::new(1, 1, false, 0);
        align.push(envelope(7)).unwrap();
        assert_eq!(align.pop().map(|a| a.chunk.seq), Some(7));
    }
}
