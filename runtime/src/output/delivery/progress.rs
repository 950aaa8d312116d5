//! Tracks the messages of each chunk between sources and sinks, and acknowledges them.
//!
//! ```text
//!   intake ──open──> DeliveryProgress <──completed── host
//!   sinks ──confirmed───┘ └──acknowledge──> sources
//! ```
//! Invariant: a message is acknowledged only after its chunk is complete and all its outputs are confirmed or
//! dead-lettered. With periodic checkpoints, a checkpoint that covers it must also be stored.

use super::responses::Responses;
use crate::output::delivery::acknowledgements::OutputTag;
use crate::output::delivery::hold::{DeliveryHold, DeliveryRelease};
use parking_lot::{Mutex, MutexGuard};
use rarog_connectors::connector::MessageSource;
use rarog_connectors::message::{Message, Receipt};
use rarog_dataflow::decode::DeadRecord;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// The state with which a source recognises redelivered messages.
pub type SeenMessages = rarog_connectors::message::ResumeState;

/// The origin of a chunk's records.
#[derive(Debug, Clone)]
pub enum ChunkOrigin {
    /// Messages, in order; some may not have become records.
    Messages(Arc<Vec<Message>>),
    /// A source with positions.
    Positions,
    /// No input: the chunk only advances time.
    Time,
}

/// The inlets from which a chunk was read.
#[derive(Default)]
pub struct ChunkInlets {
    pub first: u32,
    /// Empty if there is only one.
    pub by_message: Vec<u32>,
}

impl ChunkInlets {
    pub fn of_message(&self, index: usize) -> u32 {
        self.by_message.get(index).copied().unwrap_or(self.first)
    }

    pub fn distinct(&self) -> Vec<u32> {
        let mut inlets = vec![self.first];
        for inlet in &self.by_message {
            if !inlets.contains(inlet) {
                inlets.push(*inlet);
            }
        }
        inlets
    }
}

/// Identifies a message by inlet index and receipt.
type SourceReceipt = (u32, Receipt);

type DeferredTask = Box<dyn FnOnce() + Send>;

struct DeliveryState {
    hold: DeliveryHold<SourceReceipt, DeferredTask>,
    /// For each chunk with a barrier, the last message of each inlet up to it.
    taken: BTreeMap<u64, Vec<Receipt>>,
    /// The number, inlet and origin of each incomplete chunk, in order.
    origins: VecDeque<(u64, ChunkInlets, ChunkOrigin)>,
    /// The first chunk that is not registered.
    next: u64,
}

impl DeliveryState {
    /// Registers the chunks before `seq` that are missing. Other workers have read them.
    fn open_until(&mut self, seq: u64) {
        while self.next < seq {
            self.hold.open(self.next, Vec::new(), |_| false);
            self.origins.push_back((self.next, ChunkInlets::default(), ChunkOrigin::Time));
            self.next += 1;
        }
    }
}

/// Tracks the messages between intake and acknowledgement. Sources and tasks are called without holding its lock.
pub struct DeliveryProgress {
    pub responses: Responses,
    inner: Mutex<DeliveryState>,
    /// The sources by inlet, set once they are open.
    sources: OnceLock<Vec<Option<Arc<dyn MessageSource>>>>,
    /// The deduplication state of the earlier run by inlet, used until the sources are open.
    seen_before: Vec<SeenMessages>,
}

impl Default for DeliveryProgress {
    fn default() -> DeliveryProgress {
        DeliveryProgress::starting_at(0, false, Vec::new())
    }
}

impl DeliveryProgress {
    /// `chunk` is the number of the first chunk. With `holds_receipts`, acknowledgements wait for
    /// [`DeliveryProgress::stored`]. `seen`: by inlet, the messages that an earlier run had received.
    pub fn starting_at(chunk: u64, holds_receipts: bool, seen: Vec<SeenMessages>) -> DeliveryProgress {
        let hold = DeliveryHold::starting_at(chunk, holds_receipts);
        let inner = DeliveryState { hold, taken: BTreeMap::new(), origins: VecDeque::new(), next: chunk };
        DeliveryProgress {
            responses: Responses::default(),
            inner: Mutex::new(inner),
            sources: OnceLock::new(),
            seen_before: seen,
        }
    }

    /// Runs `task` once all chunks up to `seq` are complete and their outputs confirmed.
    pub fn when_done(&self, seq: u64, task: DeferredTask) {
        let released = self.lock().hold.defer(seq, task);
        self.release(released);
    }

    /// Acknowledges the messages that the stored checkpoint after chunk `seq` covers.
    pub fn stored(&self, seq: u64) {
        let covered = self.lock().hold.stored(seq);
        self.send(covered);
    }

    /// Records the last message of each inlet up to a chunk with a barrier.
    pub fn taken(&self, seq: u64, taken: Vec<Receipt>) {
        self.lock().taken.insert(seq, taken);
    }

    /// Returns each inlet's deduplication state as of a barrier. Call it once per barrier.
    pub fn seen(&self, seq: u64) -> Vec<SeenMessages> {
        let until = self.lock().taken.remove(&seq).unwrap_or_default();
        if until.is_empty() {
            // Nothing has arrived yet, so pass the inherited state on to the next run.
            return self.seen_before.clone();
        }
        let sources = self.sources.get().map_or(&[][..], Vec::as_slice);
        let of = |(source, until): (&Option<Arc<dyn MessageSource>>, &Receipt)| {
            source.as_ref().map(|source| source.resume_state(*until)).unwrap_or_default()
        };
        sources.iter().zip(&until).map(of).collect()
    }

    fn lock(&self) -> MutexGuard<'_, DeliveryState> {
        self.inner.lock()
    }

    /// Sets the sources that receive acknowledgements, by inlet.
    pub fn connect(&self, sources: Vec<Option<Arc<dyn MessageSource>>>) {
        // Sources are set once at startup; later calls are ignored.
        _ = self.sources.set(sources);
    }

    /// Registers the next chunk. Chunks must be registered in order.
    pub fn open(&self, seq: u64, inlet: u32, origin: ChunkOrigin) {
        self.open_mixed(seq, ChunkInlets { first: inlet, by_message: Vec::new() }, origin);
    }

    /// Like [`Self::open`], for messages that may come from several inlets.
    pub fn open_mixed(&self, seq: u64, inlets: ChunkInlets, origin: ChunkOrigin) {
        let receipts: Vec<SourceReceipt> = match &origin {
            ChunkOrigin::Messages(messages) => messages
                .iter()
                .enumerate()
                .map(|(index, message)| (inlets.of_message(index), message.receipt))
                .collect(),
            ChunkOrigin::Positions | ChunkOrigin::Time => Vec::new(),
        };
        let mut inner = self.lock();
        inner.open_until(seq);
        inner.next = seq + 1;
        inner.hold.open(seq, receipts, |(_, receipt)| *receipt != Receipt::NONE);
        inner.origins.push_back((seq, inlets, origin));
    }

    /// Sets the message index of each record of a chunk, in ascending order. By default each message is one record.
    pub fn records(&self, seq: u64, messages: Vec<u32>) {
        self.lock().hold.acks.records(seq, messages);
    }

    /// The origin of `seq`, which must be the oldest incomplete chunk.
    pub fn origin(&self, seq: u64) -> ChunkOrigin {
        let mut inner = self.lock();
        inner.open_until(seq + 1);
        inner.origins.front().map_or(ChunkOrigin::Time, |(_, _, origin)| origin.clone())
    }

    /// The inlet of an unusable record, and its message if it came from one.
    pub fn place(&self, dead: &DeadRecord) -> Option<(usize, Option<Message>)> {
        // An operator's dead letter has a record index; any other has a message index.
        let is_from_operator = dead.stream.is_some();
        let message = if is_from_operator { self.lock().hold.acks.message(dead.chunk, dead.index) } else { dead.index };
        self.place_of_message(dead.chunk, message)
    }

    /// The inlet of a chunk, and one of its messages if it has any.
    pub fn place_of_message(&self, chunk: u64, message: u64) -> Option<(usize, Option<Message>)> {
        let inner = self.lock();
        let (_, inlets, origin) = inner.origins.iter().find(|(seq, _, _)| *seq == chunk)?;
        let index = usize::try_from(message).unwrap_or(usize::MAX);
        let inlet = inlets.of_message(index) as usize;
        match origin {
            ChunkOrigin::Messages(messages) => Some((inlet, messages.get(index).cloned())),
            ChunkOrigin::Positions => Some((inlet, None)),
            ChunkOrigin::Time => None,
        }
    }

    /// Replaces record indices with the indices of their messages.
    pub fn messages(&self, seq: u64, records: &mut [u64]) {
        let inner = self.lock();
        for record in records.iter_mut() {
            *record = inner.hold.acks.message(seq, *record);
        }
    }

    /// Counts one output for each of these message indices, and returns the outputs' tags.
    pub fn caused(&self, seq: u64, messages: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut inner = self.lock();
        messages.map(|message| inner.hold.acks.caused(seq, message).number()).collect()
    }

    /// Marks a chunk as processed, with all its outputs counted.
    pub fn completed(&self, seq: u64) {
        let released = {
            let mut inner = self.lock();
            inner.origins.pop_front();
            inner.hold.complete(seq)
        };
        self.release(released);
    }

    /// Marks outputs as confirmed or dead-lettered.
    pub fn confirmed(&self, tags: impl Iterator<Item = OutputTag>) {
        // The iterator may write dead letters, which must not happen under the lock.
        let tags: Vec<OutputTag> = tags.collect();
        let released = self.lock().hold.confirm(tags);
        self.release(released);
    }

    /// The number of unconfirmed outputs.
    pub fn unconfirmed(&self) -> u64 {
        self.lock().hold.acks.unconfirmed()
    }

    /// The first chunk that is incomplete or has unconfirmed outputs.
    pub fn first_unfinished(&self) -> u64 {
        self.lock().hold.acks.first_unfinished()
    }

    fn release(&self, released: DeliveryRelease<SourceReceipt, DeferredTask>) {
        self.send(released.receipts);
        for task in released.checkpoints {
            task();
        }
    }

    fn send(&self, mut done: Vec<SourceReceipt>) {
        done.sort_by_key(|(inlet, _)| *inlet);
        let sources = self.sources.get().map_or(&[][..], Vec::as_slice);
        for of_inlet in done.chunk_by(|a, b| a.0 == b.0) {
            if let Some(Some(source)) = sources.get(of_inlet[0].0 as usize) {
                source.acknowledge(&mut of_inlet.iter().map(|(_, receipt)| *receipt));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherits_dedup_state_until_sources_open() {
        let seen = [vec![7, 1, 8, 2], vec![1, 3]].map(SeenMessages::from_bytes).to_vec();
        let progress = DeliveryProgress::starting_at(5, false, seen.clone());
        progress.taken(5, Vec::new());
        assert_eq!(progress.seen(5), seen);
        progress.connect(vec![None, None]);
        progress.taken(6, vec![Receipt::NONE; 2]);
        assert_eq!(progress.seen(6), vec![SeenMessages::default(); 2]);
    }
}
