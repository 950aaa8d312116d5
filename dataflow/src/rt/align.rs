//! Reassembles chunks from their envelopes and puts them in order, by counting.
//!
//! Every edge carries exactly one final envelope per chunk and sending peer, so a consumer knows when it has all of a
//! chunk.

use super::envelope::{Envelope, EnvelopeContent, SentRows};
use super::sliced_chunk::{SlicedChunk, StreamOrder};
use super::wire::{self, WireError};
use crate::batch::{CauseList, Chunk, Rows};
use crate::interface::PartialAggregates;
use crate::order::numbering::ArrivalKey;
use crate::order::slice::{SliceDemand, SliceLimits, SpillError};
use crate::run::{OutputRows, RunState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A chunk or slice that is complete at a consumer.
pub struct AlignedRows {
    pub chunk: Arc<Chunk>,
    /// For each port the rows of each sender, in order of arrival.
    pub ports: Vec<Vec<Rows>>,
    /// The arrival positions of all peers' rows, if they were sent.
    pub places: Vec<ArrivalKey>,
    /// Only a single sender combines rows.
    pub partials: Option<PartialAggregates>,
    pub outputs: Vec<OutputRows>,
}

impl AlignedRows {
    pub fn empty(chunk: Arc<Chunk>, ports: usize) -> AlignedRows {
        AlignedRows { chunk, ports: vec![Vec::new(); ports], places: Vec::new(), partials: None, outputs: Vec::new() }
    }
}

#[derive(Default)]
struct IncompleteChunk {
    /// The number of final envelopes.
    arrived: usize,
    /// Envelopes from other processes do not have it.
    chunk: Option<Arc<Chunk>>,
    /// The content of the envelopes with their ports, until a slice arrives.
    parts: Vec<(u32, SentRows)>,
    sliced: Option<Box<SlicedChunk>>,
    /// Those that came with the rows of other processes, until the chunk has them.
    causes: CauseList,
}

/// Collects envelopes until a chunk or a slice of it is complete.
pub struct ChunkAligner {
    ports: usize,
    expected: usize,
    /// A process, and the additional envelopes of the chunks that it has read.
    expected_of_own: (usize, usize),
    /// Whether chunks must leave in the order of their numbers, without gaps.
    in_order: bool,
    /// The chunk that must leave next.
    next: Option<u64>,
    pending: BTreeMap<u64, IncompleteChunk>,
    streams: Arc<StreamOrder>,
    limits: Arc<SliceLimits>,
}

impl ChunkAligner {
    /// `expected` final envelopes per chunk over all `ports`.
    pub fn new(ports: usize, expected: usize, in_order: bool, shared: &RunState) -> ChunkAligner {
        ChunkAligner::starting_at(ports, expected, in_order.then_some(shared.start.chunk), shared.slices.clone())
    }

    fn starting_at(ports: usize, expected: usize, next: Option<u64>, limits: Arc<SliceLimits>) -> ChunkAligner {
        ChunkAligner {
            ports,
            expected,
            expected_of_own: (0, 0),
            in_order: next.is_some(),
            next,
            pending: BTreeMap::new(),
            streams: Arc::default(),
            limits,
        }
    }

    /// Expects more envelopes of the chunks that `process` has read.
    pub fn with_own(self, process: usize, envelopes: usize) -> ChunkAligner {
        ChunkAligner { expected_of_own: (process, envelopes), ..self }
    }

    pub fn with_streams(self, streams: StreamOrder) -> ChunkAligner {
        ChunkAligner { streams: Arc::new(streams), ..self }
    }

    pub fn push(&mut self, Envelope { port, from, seq, cut, content, .. }: Envelope) -> Result<(), WireError> {
        let entry = self.pending.entry(seq).or_default();
        let mut credit = None;
        let sent = match content {
            EnvelopeContent::Packed(bytes) => {
                let (sent, causes) = wire::unpack_rows(&bytes)?;
                entry.causes.extend(causes);
                sent
            }
            EnvelopeContent::Local(chunk, sent) => {
                credit = chunk.slice.as_ref().and_then(|slice| slice.credit.clone());
                entry.chunk.get_or_insert_with(|| chunk.with_cut(None));
                sent
            }
        };
        let has_rows = sent.rows.is_some() || !sent.outputs.is_empty();
        if has_rows || sent.places.is_some() {
            entry.parts.push((port, sent));
        }
        match (cut, &mut entry.sliced) {
            (Some(cut), sliced) => {
                let new = || Box::new(SlicedChunk::new(self.streams.clone(), self.limits.clone()));
                sliced.get_or_insert_with(new).advance(port, from, *cut, credit.filter(|_| has_rows));
            }
            (None, sliced) => {
                entry.arrived += 1;
                if let Some(sliced) = sliced {
                    sliced.finish(port, from);
                }
            }
        }
        if let Some(sliced) = &mut entry.sliced {
            for (port, sent) in entry.parts.drain(..) {
                sliced.add(port, sent);
            }
        }
        Ok(())
    }

    /// Returns whether every sender has sent something of a chunk.
    fn has_all_senders(&self, pending: &IncompleteChunk) -> bool {
        let (process, more) = self.expected_of_own;
        let expected =
            |chunk: &Chunk| self.expected + if usize::from(chunk.sender.process) == process { more } else { 0 };
        let senders = pending.arrived + pending.sliced.as_ref().map_or(0, |sliced| sliced.open_senders());
        pending.chunk.as_deref().is_some_and(|chunk| senders == expected(chunk))
    }

    /// Returns the next rows. `demand` is asked only about a chunk that comes in slices.
    pub fn pop(&mut self, demand: impl FnOnce(&Chunk) -> SliceDemand) -> Result<Option<AlignedRows>, SpillError> {
        let candidates = self.next.map_or(0..=u64::MAX, |next| next..=next);
        let ready = self.pending.range(candidates.clone()).find(|(_, pending)| self.has_all_senders(pending));
        let Some((seq, chunk)) = ready.and_then(|(seq, pending)| Some((*seq, pending.chunk.clone()?))) else {
            for sliced in self.pending.range_mut(candidates).filter_map(|(_, pending)| pending.sliced.as_mut()) {
                sliced.return_credits();
            }
            return Ok(None);
        };
        self.next = Some(seq);
        let Some(pending) = self.pending.get_mut(&seq) else { return Ok(None) };
        if let Some(causes) = &chunk.sender.causes
            && !pending.causes.is_empty()
        {
            causes.receive(std::mem::take(&mut pending.causes));
        }
        let aligned = match &mut pending.sliced {
            Some(sliced) => sliced.pop(&chunk, self.ports, demand(&chunk))?,
            None => Some(assemble(AlignedRows::empty(chunk, self.ports), std::mem::take(&mut pending.parts))),
        };
        if aligned.as_ref().is_some_and(|aligned| aligned.chunk.slice.is_none()) {
            self.pending.remove(&seq);
            self.next = self.in_order.then_some(seq + 1);
        }
        Ok(aligned)
    }
}

fn assemble(mut aligned: AlignedRows, parts: Vec<(u32, SentRows)>) -> AlignedRows {
    for (port, SentRows { rows, places, partials, outputs }) in parts {
        aligned.outputs.extend(outputs);
        if let Some(places) = places {
            aligned.places.extend_from_slice(&places);
        }
        if let Some(rows) = rows {
            aligned.ports[port as usize].push(rows);
            aligned.partials = partials;
        }
    }
    aligned
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{EventTypes, phase};
    use crate::order::slice::{Cut, Slice};
    use crate::run::SliceCredit;
    use std::sync::Weak;

    fn aligner(ports: usize, expected: usize, first: Option<u64>) -> ChunkAligner {
        let limits = SliceLimits { rows: 100, on_write_error: Box::new(|error| panic!("{error}")) };
        ChunkAligner::starting_at(ports, expected, first, Arc::new(limits))
    }

    fn envelope(seq: u64) -> Envelope {
        let content = EnvelopeContent::Local(Arc::new(Chunk { seq, ..Chunk::default() }), SentRows::default());
        Envelope { port: 0, from: 0, to: 0, seq, cut: None, content }
    }

    /// Pushes a slice of fired rows that ends before the time `end`, and returns its credit.
    fn push_slice(align: &mut ChunkAligner, port: u32, from: u32, times: &[i64], end: i64) -> Weak<SliceCredit> {
        let cut = Cut::at(phase::FIRED, end);
        let credit = Arc::new(SliceCredit(Weak::new()));
        let slice = Some(Box::new(Slice { cut, credit: Some(credit.clone()) }));
        let rows = Rows::new(vec![phase::FIRED; times.len()], times.to_vec(), EventTypes::One("E".into()), Vec::new());
        let content = EnvelopeContent::Local(Arc::new(Chunk { slice, ..Chunk::default() }), SentRows::of(Some(rows)));
        align.push(Envelope { port, from, cut: Some(Box::new(cut)), content, ..envelope(0) }).unwrap();
        Arc::downgrade(&credit)
    }

    fn pop(align: &mut ChunkAligner) -> Option<AlignedRows> {
        align.pop(|_| SliceDemand::Slices).unwrap()
    }

    fn pop_times(align: &mut ChunkAligner) -> Option<Vec<i64>> {
        Some(Rows::in_order(pop(align)?.ports.concat())?.time.to_vec())
    }

    #[test]
    fn complete_chunks_pop_in_order() {
        let mut align = aligner(1, 2, Some(0));
        for seq in [1, 1, 0] {
            align.push(envelope(seq)).unwrap();
        }
        assert!(pop(&mut align).is_none());
        align.push(envelope(0)).unwrap();
        assert_eq!(pop(&mut align).map(|a| a.chunk.seq), Some(0));
        assert_eq!(pop(&mut align).map(|a| a.chunk.seq), Some(1));
        assert!(pop(&mut align).is_none());
    }

    #[test]
    fn unordered_aligner_pops_immediately() {
        let mut align = aligner(1, 1, None);
        align.push(envelope(7)).unwrap();
        assert_eq!(pop(&mut align).map(|a| a.chunk.seq), Some(7));
    }

    #[test]
    fn peer_that_is_ahead_waits_for_the_others() {
        let mut align = aligner(1, 2, Some(0));
        let ahead = push_slice(&mut align, 0, 0, &[1, 5], 6);
        let behind = push_slice(&mut align, 0, 1, &[2], 3);
        assert_eq!((pop_times(&mut align), pop_times(&mut align)), (Some(vec![1, 2]), None));
        assert_eq!([ahead.strong_count(), behind.strong_count()], [1, 0]);
        align.push(Envelope { from: 1, ..envelope(0) }).unwrap();
        assert_eq!((pop_times(&mut align), ahead.strong_count()), (Some(vec![5]), 0));
        align.push(envelope(0)).unwrap();
        assert!(pop(&mut align).is_some_and(|last| last.chunk.cut().is_none()) && align.pending.is_empty());
    }

    #[test]
    fn port_that_is_ahead_continues() {
        let mut align = aligner(2, 2, Some(0));
        let ahead = push_slice(&mut align, 0, 0, &[1, 5], 6);
        push_slice(&mut align, 1, 0, &[2], 3);
        assert_eq!((pop_times(&mut align), pop_times(&mut align)), (Some(vec![1, 2]), None));
        assert_eq!(ahead.strong_count(), 0);
    }
}
