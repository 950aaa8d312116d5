//! Collects each chunk's input, final header and results from all workers for recordings.
//!
//! Invariants: the pipeline never waits for a recorder. A chunk that finds no room in the queue is dropped as a whole,
//! and counted. Without a recorder, each call costs one atomic load.

use crate::recording::{self, ChunkHeader, RecordingOptions};
use crate::wiring::tables::TableRoute;
use parking_lot::Mutex;
use rarog_connectors::message::Message;
use rarog_dataflow::batch::Rows;
use rarog_dataflow::codec::CodecState;
use rarog_dataflow::decode::{DeadRecord, Decoder, LastTime, TextChunk};
use rarog_dataflow::rt::{Intake, PullResult};
use rarog_dataflow::run::{CompletedChunk, OutputRows, RunEnvironment};
use rarog_dataflow::state::snapshot::{OperatorStates, RequestedSnapshot};
use rarog_dataflow::table::TableExport;
use rarog_plan::plan::Plan;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The capacity of a recorder's queue.
const QUEUE_BYTES: usize = 64 << 20;
/// The estimated size of a result, or of a message without its payload.
const ROW_BYTES: usize = 256;

/// Records before decoding.
#[derive(Debug)]
pub enum ObservedRecords {
    Messages(Arc<Vec<Message>>),
    Text {
        part: TextChunk,
        /// `.evt`: the offset of the last BATCH before it, in ns.
        batch: i64,
        /// The time of the previous record, unless lines without a timestamp get their arrival time.
        previous: Option<LastTime>,
    },
    /// Records of several texts, which all have timestamps. `order` has the part of each.
    MixedText {
        parts: Vec<TextChunk>,
        order: Vec<u32>,
    },
    /// The fetched rows of a table.
    Rows(TableRoute, TextChunk),
    /// The `.evt` line that begins or ends the refresh of a table.
    Command(TableRoute, String),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ObservedDeadLetter {
    pub reason: String,
    /// The index of the record, if it was decoded.
    pub record: Option<u64>,
}

impl From<&DeadRecord> for ObservedDeadLetter {
    fn from(dead: &DeadRecord) -> ObservedDeadLetter {
        ObservedDeadLetter { reason: dead.reason.into(), record: dead.stream.as_ref().map(|_| dead.index) }
    }
}

/// The pipeline's state before the first chunk of a recording.
#[derive(Default)]
pub(crate) struct ObservedStart {
    pub chunk: u64,
    /// `None` if they are too large, or not wanted.
    pub states: Option<OperatorStates>,
    pub codecs: CodecState,
    pub tables: Vec<(Arc<str>, TableExport)>,
}

/// A chunk, or one worker's part of it. Only the worker that read it has its header and input.
#[derive(Default)]
pub(crate) struct ObservedChunk {
    pub start: Option<ObservedStart>,
    /// The number of records in the chunks that were dropped before it, if any were.
    pub missed: Option<u64>,
    pub header: Option<ChunkHeader>,
    /// The input with its arrival time, until it is rendered into `lines`.
    pub records: Option<(ObservedRecords, i64)>,
    pub record_count: u64,
    /// The source of each message, if they differ.
    pub sources: Vec<u32>,
    pub lines: Vec<String>,
    /// The recorded `.enrich` responses, as lines.
    pub answers: String,
    pub outputs: Vec<OutputRows>,
    pub dead: Vec<ObservedDeadLetter>,
    /// The queue capacity that it occupies.
    pub permit: Option<OwnedSemaphorePermit>,
}

pub(crate) type ObservedChunks = UnboundedReceiver<ObservedChunk>;

impl ObservedChunk {
    /// Merges in the already rendered part from a secondary.
    fn merge(mut self, part: ObservedChunk) -> ObservedChunk {
        self.header = self.header.or(part.header);
        self.record_count += part.record_count;
        self.sources.extend(part.sources);
        self.lines.extend(part.lines);
        self.answers += &part.answers;
        self.dead.extend(part.dead);
        let mut outputs: BTreeMap<_, Vec<Rows>> = BTreeMap::new();
        for OutputRows { node, rows } in self.outputs.into_iter().chain(part.outputs) {
            outputs.entry(node).or_default().push(rows);
        }
        let merged = |(node, parts)| Some(OutputRows { node, rows: Rows::in_order(parts)? });
        self.outputs = outputs.into_iter().filter_map(merged).collect();
        if let Some(start) = &mut self.start {
            start.states = start.states.take().zip(part.start.and_then(|of| of.states)).map(|(mut all, more)| {
                for (node, state) in more {
                    match all.entry(node) {
                        Entry::Vacant(entry) => _ = entry.insert(state),
                        Entry::Occupied(entry) => entry.into_mut().merge(state),
                    }
                }
                all
            });
        }
        self
    }

    fn estimated_bytes(&self) -> usize {
        let input = match self.records.as_ref().map(|(records, _)| records) {
            Some(ObservedRecords::Messages(messages)) => messages.iter().map(|of| of.payload.len() + ROW_BYTES).sum(),
            Some(ObservedRecords::Text { part, .. } | ObservedRecords::Rows(_, part)) => part.text.len(),
            Some(ObservedRecords::MixedText { parts, .. }) => parts.iter().map(|part| part.text.len()).sum(),
            Some(ObservedRecords::Command(..)) | None => self.lines.iter().map(String::len).sum(),
        };
        let rows: usize = self.outputs.iter().map(|output| output.rows.len()).sum();
        size_of::<ObservedChunk>() + input + self.answers.len() + (rows + self.dead.len()) * ROW_BYTES
    }
}

/// Merges the parts from all workers and passes complete chunks to a recorder.
pub(crate) struct RecorderQueue {
    sender: UnboundedSender<ObservedChunk>,
    room: Arc<Semaphore>,
    missed: Option<u64>,
    /// Each worker's parts of the chunks that another worker has not completed.
    parts: Vec<VecDeque<ObservedChunk>>,
}

impl RecorderQueue {
    pub fn new(workers: usize) -> (RecorderQueue, ObservedChunks) {
        let (sender, receiver) = unbounded_channel();
        let parts = (0..workers).map(|_| Default::default()).collect();
        (RecorderQueue { sender, room: Arc::new(Semaphore::new(QUEUE_BYTES)), missed: None, parts }, receiver)
    }

    fn add(&mut self, worker: usize, part: ObservedChunk) {
        self.parts[worker].push_back(part);
        if self.parts.iter().any(|parts| parts.is_empty()) {
            return;
        }
        let parts = self.parts.iter_mut().filter_map(|parts| parts.pop_front());
        let Some(mut chunk) = parts.reduce(ObservedChunk::merge) else { return };
        match self.room.clone().try_acquire_many_owned(chunk.estimated_bytes().min(QUEUE_BYTES) as u32) {
            Ok(permit) => {
                chunk.permit = Some(permit);
                chunk.missed = self.missed.take();
                // A recorder that is gone is removed with the next chunk.
                _ = self.sender.send(chunk);
            }
            Err(_) => *self.missed.get_or_insert(0) += chunk.record_count,
        }
    }
}

/// A request for a worker to join a recording.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Observation {
    pub id: u64,
    /// The first chunk, which must not be cut yet.
    pub from: u64,
    pub options: RecordingOptions,
}

struct IntakeObserver {
    observation: Observation,
    plan: Arc<Plan>,
    decoder: Arc<Decoder>,
    snapshot: Option<Arc<RequestedSnapshot>>,
    /// These three become the [`ObservedStart`].
    states: Option<OperatorStates>,
    tables: Vec<(Arc<str>, mpsc::Receiver<TableExport>)>,
    codecs: Option<CodecState>,
    in_flight: BTreeMap<u64, ObservedChunk>,
    /// `None` at a secondary.
    queue: Option<RecorderQueue>,
}

impl IntakeObserver {
    fn complete(&mut self, completed: &CompletedChunk) -> ObservedChunk {
        let seq = completed.chunk.seq;
        let mut chunk = self.in_flight.remove(&seq).unwrap_or_default();
        if !self.observation.options.is_plain {
            let results = completed.outputs.iter().filter(|of| self.plan.nodes[of.node as usize].op.emits_results());
            chunk.outputs = results.cloned().collect();
        }
        chunk.start = (seq == self.observation.from).then(|| ObservedStart {
            chunk: seq,
            states: self.states.take(),
            codecs: self.codecs.replace(CodecState::default()).unwrap_or_else(|| self.decoder.readings().save()),
            tables: self.tables.drain(..).filter_map(|(name, rows)| Some((name, rows.try_recv().ok()?))).collect(),
        });
        chunk
    }
}

/// The recordings of a pipeline that are in progress on this worker.
#[derive(Default)]
pub struct IntakeObservers {
    is_any: AtomicBool,
    all: Mutex<Vec<IntakeObserver>>,
}

impl IntakeObservers {
    pub(crate) fn add(
        &self,
        observation: Observation,
        queue: Option<RecorderQueue>,
        plan: &Arc<Plan>,
        decoder: &Arc<Decoder>,
        env: &RunEnvironment,
    ) {
        let Observation { from, options, .. } = observation;
        let tables = plan.tables().filter(|(node, ..)| queue.is_some() && plan.input_of_table(*node).is_some());
        let observer = IntakeObserver {
            observation,
            plan: plan.clone(),
            decoder: decoder.clone(),
            snapshot: options.max_state_bytes.map(|limit| env.snapshots.request(from, limit)),
            tables: tables.map(|(node, name, _)| (name.clone(), env.tables.request_export(node, from))).collect(),
            states: None,
            codecs: None,
            in_flight: BTreeMap::new(),
            queue,
        };
        let mut all = self.all.lock();
        all.push(observer);
        self.is_any.store(true, Ordering::Release);
    }

    pub(crate) fn remove(&self, id: u64) {
        self.all.lock().retain(|observer| observer.observation.id != id);
    }

    /// Captures the records of a chunk, which arrived at `now`. Messages must not be decoded yet.
    pub fn show(&self, chunk: u64, count: impl Fn() -> u64, now: i64, records: impl Fn() -> ObservedRecords) {
        self.update(chunk, |observed| {
            observed.records = Some((records(), now));
            observed.record_count = count();
        });
    }

    /// Updates an incomplete chunk in every active recording.
    pub(crate) fn update(&self, chunk: u64, change: impl Fn(&mut ObservedChunk)) {
        self.each(chunk, |observer| {
            observer.codecs.get_or_insert_with(|| observer.decoder.readings().save());
            change(observer.in_flight.entry(chunk).or_default());
        });
    }

    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Acquire)
    }

    /// Reads the initial state of the recordings that begin with a completed chunk. This must precede the chunk's
    /// checkpoint, which may delete spilled segments that the state refers to.
    pub(crate) fn read_initial_states(&self, chunk: u64) {
        self.each(chunk, |observer| {
            if let Some(snapshot) = observer.snapshot.take() {
                observer.states = snapshot.take();
            }
        });
    }

    /// Passes on a completed chunk. A secondary calls `forward` with the id of each recording and its part.
    pub(crate) fn completed(&self, completed: &CompletedChunk, forward: impl Fn(u64, ObservedChunk)) {
        self.each(completed.chunk.seq, |observer| {
            let mut chunk = observer.complete(completed);
            if let Some(queue) = &mut observer.queue {
                return queue.add(0, chunk);
            }
            recording::render(&mut chunk, &observer.plan, &observer.decoder, observer.observation.options.is_plain);
            forward(observer.observation.id, chunk);
        });
    }

    /// Adds a secondary's part of its next chunk. Returns `false` if the recording has ended.
    pub(crate) fn add_part(&self, id: u64, worker: usize, part: ObservedChunk) -> bool {
        let mut all = self.all.lock();
        let observer = all.iter_mut().find(|observer| observer.observation.id == id);
        let Some(queue) = observer.and_then(|observer| observer.queue.as_mut()) else { return false };
        queue.add(worker, part);
        true
    }

    fn each(&self, chunk: u64, visit: impl Fn(&mut IntakeObserver)) {
        if !self.is_any() {
            return;
        }
        let mut all = self.all.lock();
        all.retain(|observer| observer.queue.as_ref().is_none_or(|queue| !queue.sender.is_closed()));
        for observer in all.iter_mut().filter(|observer| observer.observation.from <= chunk) {
            visit(observer);
        }
        self.is_any.store(!all.is_empty(), Ordering::Release);
    }
}

/// Passes each chunk's header to the observers as the dataflow receives it.
pub(crate) struct ObservedIntake<I> {
    pub intake: Arc<I>,
    pub observers: Arc<IntakeObservers>,
}

impl<I: Intake> Intake for ObservedIntake<I> {
    fn pull(&self) -> PullResult {
        match self.intake.pull() {
            PullResult::Chunk(decode) if self.observers.is_any.load(Ordering::Acquire) => {
                let observers = self.observers.clone();
                PullResult::Chunk(Box::new(move || {
                    let decoded = decode();
                    observers.update(decoded.chunk.seq, |chunk| {
                        chunk.header = Some(ChunkHeader::of(&decoded));
                        chunk.sources =
                            decoded.chunk.mixed.as_ref().map(|mixed| mixed.of_messages.clone()).unwrap_or_default();
                    });
                    decoded
                }))
            }
            other => other,
        }
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.intake.on_data(wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_recorder_misses_whole_chunks() {
        let (mut queue, mut chunks) = RecorderQueue::new(2);
        let mut add = |record_count| {
            let lines = vec![" ".repeat(QUEUE_BYTES / 3)];
            queue.add(1, ObservedChunk { record_count, lines, ..ObservedChunk::default() });
            queue.add(0, ObservedChunk::default());
        };
        let mut next = || chunks.try_recv().ok().map(|chunk| (chunk.missed, chunk.record_count));
        for count in 1..=4 {
            add(count);
        }
        assert_eq!(next(), Some((None, 1)));
        add(5);
        assert_eq!([next(), next(), next()], [Some((None, 2)), Some((Some(7), 5)), None]);
    }
}
