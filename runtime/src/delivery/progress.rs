//! What is under way between sources and sinks: the messages of each chunk, and when they may be acknowledged.
//!
//! ```text
//!   intake ──open──> DeliveryProgress <──completed── host
//!   sinks ──confirmed───┘ └──acknowledge──> sources
//! ```
//! Invariant: a source hears of a message only when its chunk is through and all outputs that it caused are confirmed or
//! written off as dead letters, and, in a run with checkpoints, when one that covers it is stored.

use crate::checkpoint::{Checkpoints, SeenMessages};
use crate::delivery::acknowledgements::{OutputTag, PendingAcknowledgements};
use rarog_connectors::connector::MessageSource;
use rarog_connectors::message::{Message, Receipt};
use rarog_dataflow::rt::DeadRecord;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// What the records of a chunk came from.
#[derive(Debug, Clone)]
pub enum ChunkOrigin {
    /// Messages, in order; some may not have become records.
    Messages(Arc<Vec<Message>>),
    /// A source with positions.
    Positions,
    /// Nothing: the chunk says only that time has passed.
    Time,
}

/// Names a message towards its source: index of the inlet, receipt.
type SourceReceipt = (u32, Receipt);

type DeferredTask = Box<dyn FnOnce() + Send>;

/// What a run with checkpoints holds back.
#[derive(Default)]
struct CheckpointHold {
    /// Messages of chunks that no stored checkpoint covers, in order; `None`: they are not held back.
    receipts: Option<VecDeque<(u64, Vec<SourceReceipt>)>>,
    /// What is to be done when the chunks up to one are done with.
    tasks: VecDeque<(u64, DeferredTask)>,
    /// By inlet, the last message up to a chunk with a barrier.
    taken: BTreeMap<u64, Vec<Receipt>>,
}

#[derive(Default)]
struct DeliveryState {
    acks: PendingAcknowledgements<SourceReceipt>,
    /// With checkpoints.
    held: Option<CheckpointHold>,
    /// Of the chunks that are not completed, in order: number, inlet, origin.
    origins: VecDeque<(u64, u32, ChunkOrigin)>,
}

#[derive(Default)]
pub struct DeliveryProgress {
    inner: Mutex<DeliveryState>,
    /// By inlet; set once they are open.
    sources: OnceLock<Vec<Option<Arc<dyn MessageSource>>>>,
    /// By inlet, the messages of an earlier run that come again: they are all that was seen until the sources are open.
    seen_before: Vec<SeenMessages>,
}

impl DeliveryState {
    /// Tasks whose chunks are done with.
    fn ready(&mut self) -> Vec<DeferredTask> {
        let mut ready = Vec::new();
        let DeliveryState { acks, held: Some(held), .. } = self else { return ready };
        while held.tasks.front().is_some_and(|(seq, _)| acks.is_done_up_to(*seq)) {
            ready.extend(held.tasks.pop_front().map(|(_, task)| task));
        }
        ready
    }
}

impl DeliveryProgress {
    /// Nothing is under way, and the first chunk will have this number. With checkpoints now and then acknowledgements wait for
    /// [`DeliveryProgress::stored`]. `seen`: by inlet, what an earlier run had taken in.
    pub fn starting_at(chunk: u64, checkpoints: Option<&Checkpoints>, seen: Vec<SeenMessages>) -> DeliveryProgress {
        let receipts = |checkpoints: &Checkpoints| (!checkpoints.is_at_end()).then(VecDeque::new);
        let held = checkpoints
            .map(|checkpoints| CheckpointHold { receipts: receipts(checkpoints), ..CheckpointHold::default() });
        let inner = DeliveryState { acks: PendingAcknowledgements::starting_at(chunk), held, origins: VecDeque::new() };
        DeliveryProgress { inner: Mutex::new(inner), sources: OnceLock::new(), seen_before: seen }
    }

    /// Does this when all chunks up to one are through and their outputs confirmed; with checkpoints.
    pub fn when_done(&self, seq: u64, task: DeferredTask) {
        let ready = {
            let mut inner = self.lock();
            inner.held.get_or_insert_default().tasks.push_back((seq, task));
            inner.ready()
        };
        ready.into_iter().for_each(|task| task());
    }

    /// A checkpoint behind this chunk is stored: what it covers is acknowledged.
    pub fn stored(&self, seq: u64) {
        let mut covered: Vec<SourceReceipt> = Vec::new();
        if let Some(CheckpointHold { receipts: Some(receipts), .. }) = &mut self.lock().held {
            while receipts.front().is_some_and(|(chunk, _)| *chunk <= seq) {
                covered.extend(receipts.pop_front().into_iter().flat_map(|(_, receipts)| receipts));
            }
        }
        self.send(&covered);
    }

    /// By inlet, the last message up to a chunk with a barrier.
    pub fn taken(&self, seq: u64, taken: Vec<Receipt>) {
        if let Some(held) = &mut self.lock().held {
            held.taken.insert(seq, taken);
        }
    }

    /// By inlet, the messages up to a chunk with a barrier as a later process recognises them; once.
    pub fn seen(&self, seq: u64) -> Vec<SeenMessages> {
        let until = self.lock().held.as_mut().and_then(|held| held.taken.remove(&seq)).unwrap_or_default();
        if until.is_empty() {
            // Nothing has come so far, and the next run has to recognise what this one would have.
            return self.seen_before.clone();
        }
        let sources = self.sources.get().map_or(&[][..], Vec::as_slice);
        let of = |(source, until): (&Option<Arc<dyn MessageSource>>, &Receipt)| {
            source.as_ref().map(|source| source.resume_state(*until)).unwrap_or_default()
        };
        sources.iter().zip(&until).map(of).collect()
    }

    fn lock(&self) -> MutexGuard<'_, DeliveryState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sources to acknowledge to, by inlet.
    pub fn connect(&self, sources: Vec<Option<Arc<dyn MessageSource>>>) {
        // Set once, when the pipeline starts; a second set has no meaning.
        _ = self.sources.set(sources);
    }

    /// A chunk is cut; chunks are cut in order.
    pub fn open(&self, seq: u64, inlet: u32, origin: ChunkOrigin) {
        let receipts: Vec<SourceReceipt> = match &origin {
            ChunkOrigin::Messages(messages) => messages.iter().map(|message| (inlet, message.receipt)).collect(),
            ChunkOrigin::Positions | ChunkOrigin::Time => Vec::new(),
        };
        let mut inner = self.lock();
        if let Some(CheckpointHold { receipts: Some(held), .. }) = &mut inner.held {
            // Nobody waits to hear of the others, and no limit keeps their number small.
            let awaited: Vec<SourceReceipt> =
                receipts.iter().filter(|(_, receipt)| *receipt != Receipt::NONE).copied().collect();
            if !awaited.is_empty() {
                held.push_back((seq, awaited));
            }
        }
        inner.acks.open(seq, receipts);
        inner.origins.push_back((seq, inlet, origin));
    }

    /// The records of a chunk are of these messages (indices, rising); unless it is told, each message is one record.
    pub fn records(&self, seq: u64, messages: Vec<u32>) {
        self.lock().acks.records(seq, messages);
    }

    /// What the oldest chunk that is not completed came from; for the host, who completes chunks in order.
    pub fn origin(&self) -> ChunkOrigin {
        self.lock().origins.front().map_or(ChunkOrigin::Time, |(_, _, origin)| origin.clone())
    }

    /// The inlet that an unusable record came in by, and the topic if it was a message.
    pub fn place(&self, dead: &DeadRecord) -> Option<(usize, Option<Arc<str>>)> {
        // What an operator met had become a record; else it is counted among the messages.
        let met = dead.stream.is_some();
        let message = if met { self.lock().acks.message(dead.chunk, dead.index) } else { dead.index };
        self.place_of_message(dead.chunk, message)
    }

    /// The inlet that a chunk came in by, and the topic of one of its messages if it has some.
    pub fn place_of_message(&self, chunk: u64, message: u64) -> Option<(usize, Option<Arc<str>>)> {
        let inner = self.lock();
        let (_, inlet, origin) = inner.origins.iter().find(|(seq, _, _)| *seq == chunk)?;
        match origin {
            ChunkOrigin::Messages(messages) => {
                let topic = usize::try_from(message).ok().and_then(|index| messages.get(index));
                Some((*inlet as usize, topic.map(|message| message.topic.clone())))
            }
            ChunkOrigin::Positions => Some((*inlet as usize, None)),
            ChunkOrigin::Time => None,
        }
    }

    /// For records of a chunk, the indices of the messages that they came from.
    pub fn messages(&self, seq: u64, records: &mut [u64]) {
        let inner = self.lock();
        records.iter_mut().for_each(|record| *record = inner.acks.message(seq, *record));
    }

    /// Messages of a chunk (by index) caused outputs: their tags as numbers.
    pub fn caused(&self, seq: u64, messages: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut inner = self.lock();
        messages.map(|message| inner.acks.caused(seq, message).number()).collect()
    }

    /// The chunk is through and its outputs are counted.
    pub fn completed(&self, seq: u64) {
        let mut done = Vec::new();
        let ready = {
            let mut inner = self.lock();
            inner.origins.pop_front();
            inner.acks.complete(seq, &mut done);
            inner.ready()
        };
        self.acknowledge(&done, ready);
    }

    /// Outputs are confirmed, or written off.
    pub fn confirmed(&self, tags: impl Iterator<Item = OutputTag>) {
        // What is written off is written before the lock is taken.
        let tags: Vec<OutputTag> = tags.collect();
        let (done, ready) = {
            let mut inner = self.lock();
            let done: Vec<SourceReceipt> = tags.into_iter().filter_map(|tag| inner.acks.confirm(tag)).collect();
            (done, inner.ready())
        };
        self.acknowledge(&done, ready);
    }

    /// Outputs that are not confirmed.
    pub fn unconfirmed(&self) -> u64 {
        self.lock().acks.unconfirmed()
    }

    /// What is done is acknowledged, or held until a checkpoint covers it.
    fn acknowledge(&self, done: &[SourceReceipt], ready: Vec<DeferredTask>) {
        let waits = self.lock().held.as_ref().is_some_and(|held| held.receipts.is_some());
        if !waits {
            self.send(done);
        }
        ready.into_iter().for_each(|task| task());
    }

    fn send(&self, done: &[SourceReceipt]) {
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
    fn what_an_earlier_run_had_taken_in_is_known_until_there_are_sources() {
        let seen = [vec![7, 1, 8, 2], vec![1, 3]].map(SeenMessages::from_bytes).to_vec();
        let progress = DeliveryProgress::starting_at(5, None, seen.clone());
        progress.taken(5, Vec::new());
        assert_eq!(progress.seen(5), seen);
        progress.connect(vec![None, None]);
        progress.lock().held.get_or_insert_default();
        progress.taken(6, vec![Receipt::NONE; 2]);
        assert_eq!(progress.seen(6), vec![SeenMessages::default(); 2]);
    }
}
