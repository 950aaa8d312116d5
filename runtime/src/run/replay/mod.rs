//! The replay intake: splits a file or standard input into numbered chunks of whole records.
//!
//! Buffered records of a pipe are emitted as soon as it has no more data. Invariant: the concatenated chunks equal the
//! input, except that oversized lines are truncated. Memory use does not grow with the input.

mod bytes;
mod inputs;
mod look_ahead;
mod memory;
mod merged;
mod places;
mod shown;
pub mod side_inputs;
mod sorted;
pub mod stoppable;
mod time_order;

use self::bytes::{OpenBytes, ReplayBytes};
use crate::checkpoint::{Checkpoints, FilePosition, InputPosition};
use crate::intake::in_turn;
use crate::output::delivery::causes::{self, SourceText};
use crate::reader::dataset::Dataset;
use crate::recording::{RecordingReader, starts_recording};
use crate::support::error::InputError;
use crate::support::reporter::Reporter;
use crate::support::stop::Stop;
pub use inputs::{FileInputs, OpenInputs};
use look_ahead::LookAhead;
pub use memory::{MemoryContent, MemoryInput};
use merged::MergedReplay;
pub use merged::{InputFile, MergedInputs};
use parking_lot::Mutex;
pub use places::{RecordPlace, RecordPlaces};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{
    DecodedChunk, Decoder, RecordLines, TextChunk, TextSyntax, TimeCarryChain, batch_offset_after,
};
use rarog_dataflow::rt::{ChunkParts, Intake, PullResult};
use rarog_dataflow::run::EmissionPace;
use rarog_dataflow::state::files;
use rarog_dataflow::text::{BatchOrder, FileReader, TextFormat};
use rarog_plan::plan::Plan;
use side_inputs::TableFiles;
use sorted::{SortableInputs, SortedRest};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The longest byte order mark.
const BOM_BYTES: u64 = 4;
/// The interval at which a quiet pipe is checked while a record of several lines is incomplete.
const HELD_LINES_POLL: Duration = Duration::from_millis(100);

/// An intake that reads a file or standard input.
pub struct Replay {
    inner: Arc<ReplayShared>,
}

struct ReplayShared {
    name: String,
    /// The input size in bytes, if known.
    total: Option<u64>,
    read: AtomicU64,
    checkpoints: Option<Arc<Checkpoints>>,
    reporter: Option<Reporter>,
    shown_to: Option<Reporter>,
    places: Option<Arc<RecordPlaces>>,
    needs_causes: bool,
    /// Set if the file's batches are reordered.
    order: Option<Arc<BatchOrder>>,
    pace: Arc<EmissionPace>,
    /// Whether the end of the input leaves event time at the last event.
    keeps_time: bool,
    cancel: Arc<Stop>,
    /// Held while a chunk is cut and decoded, if decoding depends on earlier chunks.
    turn: Option<Mutex<()>>,
    state: Mutex<ReplayState>,
    /// Reusable buffers from decoded chunks.
    spare: Mutex<Vec<Vec<u8>>>,
    failure: Mutex<Option<InputError>>,
}

struct ReplayState {
    decoder: Arc<Decoder>,
    tables: TableFiles,
    source: ReplayInput,
    seq: u64,
    recorded_chunks: u64,
    /// Whether the last chunk has been emitted.
    ended: bool,
    carry_chain: TimeCarryChain,
    /// The offset of the latest `.evt` BATCH, in ns.
    batch: i64,
    /// Set until the input is known to be in time order, or is sorted.
    sortable: Option<Arc<SortableInputs>>,
    look_ahead: Option<LookAhead>,
    /// The next chunk, if it was decoded ahead of time and is not split.
    decoded: Option<DecodedChunk>,
    /// Set if chunks are split into parts.
    parts: Option<ChunkParts>,
    /// Whether any part has been emitted since the last barrier.
    emitted_since_barrier: bool,
    /// Whether the remaining parts are the end of the input.
    at_eof: bool,
}

/// The initial state of a [`Replay`].
#[derive(Default)]
pub struct ReplayStart {
    /// The number of the first chunk.
    pub chunk: u64,
    /// The position of the first chunk.
    pub position: FilePosition,
    /// Decides when to insert barriers, and receives their positions.
    pub checkpoints: Option<Arc<Checkpoints>>,
    /// Receives the note on the detected format.
    pub reporter: Option<Reporter>,
    /// Receives every raw record.
    pub shown_to: Option<Reporter>,
    /// Limits the input rate when functions emit many records.
    pub pace: Arc<EmissionPace>,
    /// The table files, which are read before the input.
    pub tables: TableFiles,
    /// Whether the end of the input leaves event time at the last event.
    pub keeps_time: bool,
    /// Makes the replay fail, even while it sorts.
    pub cancel: Arc<Stop>,
    /// Knows the partitions of the files.
    pub dataset: Arc<Dataset>,
    /// The event type that a single file was given.
    pub event: Option<Arc<str>>,
    /// Receives the place of each record. The run must have one thread.
    pub places: Option<Arc<RecordPlaces>>,
    pub needs_causes: bool,
    /// Set if the input is sorted when it is not in time order.
    pub sortable: Option<Arc<SortableInputs>>,
}

enum ReplayInput {
    Single(ReplayBytes, Box<FileReader>),
    Merged(Box<MergedReplay>),
    Sorted(Box<SortedRest>),
    Recorded(Box<RecordingReader>),
}

impl Replay {
    /// Opens a file, or standard input for `-`. `format` is the declared format, and `batch_rows` the number of records
    /// per chunk.
    pub fn open(
        input: &Path,
        format: Option<TextFormat>,
        plan: Arc<Plan>,
        batch_rows: Option<usize>,
        from: ReplayStart,
    ) -> Result<Replay, InputError> {
        let from = from.with_distinct_notes();
        let position = &from.position;
        let OpenBytes { bytes, mut length, order } =
            OpenBytes::at(input, format, position.offset).map_err(|error| InputError::file(input, error))?;
        if matches!(bytes, ReplayBytes::Pipe { .. }) && from.checkpoints.is_some() {
            return Err(InputError::NotSeekable(input.into()));
        }
        let rows = from.dataset.columns(input).map(|file| file.rows_from(position.offset));
        if rows.is_some() {
            length = input.metadata().ok().map(|file| file.len());
        }
        let name = if files::is_stdin(input) { "standard input".to_string() } else { input.display().to_string() };
        let reader = FileReader::new(format, batch_rows, position.offset, position.form.clone()).with_columns(rows);
        Ok(Replay::new(name, ReplayInput::Single(bytes, Box::new(reader)), length, order, &plan, from))
    }

    /// Opens inputs that are in memory, merged by event time, or sorted. Sorting reads them completely.
    pub fn merged(
        inputs: &MergedInputs,
        plan: &Plan,
        batch_rows: Option<usize>,
        from: ReplayStart,
    ) -> Result<Replay, InputError> {
        let from = from.with_distinct_notes();
        if let [input] = &inputs.memory[..]
            && inputs.files.is_empty()
            && !inputs.sorts
        {
            let source = ReplayInput::Single(ReplayBytes::File(Box::new(input.text())), Box::new(input.reader()));
            return Ok(Replay::new(input.name.clone(), source, None, None, plan, from));
        }
        let source = ReplayInput::Merged(Box::new(MergedReplay::open(inputs, plan, batch_rows, &from)?));
        Ok(Replay::new(inputs.name(), source, inputs.bytes(), None, plan, from))
    }

    fn recorded(inputs: &MergedInputs, reader: RecordingReader, from: ReplayStart) -> Replay {
        let plan = reader.plan().clone();
        let source = ReplayInput::Recorded(Box::new(reader));
        Replay::new(inputs.name(), source, inputs.bytes(), None, &plan, from)
    }

    fn new(
        name: String,
        source: ReplayInput,
        total: Option<u64>,
        order: Option<Arc<BatchOrder>>,
        plan: &Plan,
        from: ReplayStart,
    ) -> Replay {
        let ReplayStart { chunk, position, checkpoints, reporter, shown_to, pace, tables, keeps_time, cancel, .. } =
            from;
        if let Some(reporter) = &reporter {
            for note in from.dataset.notes() {
                reporter.report(note);
            }
        }
        let mut decoder = Decoder::new(plan);
        let source = match source {
            ReplayInput::Single(bytes, reader) => {
                decoder = decoder.with_input_event(from.event.as_deref()).with_input_path(&name);
                let reader = reader.for_reading(&decoder, decoder.input_reading());
                ReplayInput::Single(bytes, Box::new(reader.with_chunk_bytes(decoder.chunk_bytes())))
            }
            other => other,
        };
        let is_recorded = matches!(source, ReplayInput::Recorded(_));
        decoder.readings().restore(&position.codecs);
        let is_stateful = decoder.readings().is_stateful();
        let state = ReplayState {
            decoder: Arc::new(decoder),
            // The state of a format follows the order of its records.
            sortable: if is_stateful { None } else { from.sortable },
            look_ahead: None,
            decoded: None,
            parts: if is_recorded { None } else { ChunkParts::new(pace.clone()) },
            tables,
            source,
            seq: chunk,
            recorded_chunks: 0,
            ended: false,
            carry_chain: TimeCarryChain::starting_at(position.time),
            batch: position.batch,
            emitted_since_barrier: false,
            at_eof: false,
        };
        let inner = ReplayShared {
            keeps_time,
            cancel,
            turn: is_stateful.then(Mutex::default),
            name,
            total,
            read: AtomicU64::new(position.offset),
            checkpoints,
            reporter,
            shown_to,
            places: from.places,
            needs_causes: from.needs_causes,
            order,
            pace,
            state: Mutex::new(state),
            spare: Mutex::new(Vec::new()),
            failure: Mutex::new(None),
        };
        inner.begin_in_time_order(position);
        Replay { inner: Arc::new(inner) }
    }

    /// Returns the error that ended the input early, if any.
    pub fn failure(&self) -> Option<String> {
        self.inner.failure.lock().as_ref().map(InputError::to_string)
    }

    /// Returns whether it has failed because a record belongs before those that were processed.
    pub fn is_out_of_order(&self) -> bool {
        matches!(*self.inner.failure.lock(), Some(InputError::OutOfOrder { .. }))
    }

    /// Returns the event time of the last record. Blocks until all pulled chunks are decoded.
    pub fn last_time(&self) -> i64 {
        let last = self.inner.state.lock().carry_chain.last_time();
        last.time()
    }

    /// Returns the bytes read so far and, if known, the total.
    pub fn progress(&self) -> (u64, Option<u64>) {
        (self.inner.read.load(Ordering::Relaxed), self.inner.total)
    }
}

impl ReplayShared {
    /// Returns the next records and whether they are the last, or `None` if a pipe has none yet.
    fn next(&self, state: &mut ReplayState) -> Result<Option<(TextChunk, bool)>, InputError> {
        let (bytes, reader) = match &mut state.source {
            ReplayInput::Single(bytes, reader) => (bytes, reader),
            ReplayInput::Merged(merged) => return merged.next(self.pace.records(), &self.read).map(Some),
            ReplayInput::Sorted(sorted) => return sorted.next(self.pace.records(), &self.read).map(Some),
            // All its chunks have been returned.
            ReplayInput::Recorded(_) => return Ok(Some((empty_chunk(state), true))),
        };
        reader.limit(self.pace.records());
        if reader.spare.is_none() {
            reader.spare = self.spare.lock().pop();
        }
        let part = reader.next(|reader| bytes.supply(reader));
        let part = part.and_then(|part| reader.require_columns(&state.decoder, None).and(Ok(part)));
        let part = part.map_err(|error| InputError::Text { name: self.name.clone(), error })?;
        self.report_format(reader, &state.decoder, part.as_ref());
        let read = match reader.share_of_rows().zip(self.total) {
            Some((share, total)) => (share * total as f64) as u64,
            None => reader.position().min(self.total.unwrap_or(u64::MAX)),
        };
        self.read.store(read, Ordering::Relaxed);
        let is_last = reader.is_empty();
        Ok(part.or_else(|| is_last.then(|| empty_chunk(state))).map(|part| (part, is_last)))
    }

    /// Logs the detected input format once it is known.
    fn report_format(&self, reader: &mut FileReader, decoder: &Decoder, part: Option<&TextChunk>) {
        let mut notes = reader.notes(&self.name, decoder, None);
        if part.is_some_and(|part| part.offset <= BOM_BYTES && starts_recording(&part.text)) {
            notes.push(inputs::plain_recording_warning(&self.name));
        }
        if let Some(reporter) = &self.reporter {
            for note in &notes {
                reporter.report(note);
            }
        }
    }

    /// Builds the next chunk. An empty chunk before the end only carries a checkpoint barrier.
    fn cut(self: &Arc<Self>, state: &mut ReplayState, part: TextChunk, end: bool) -> PullResult {
        let checkpoints = self.checkpoints.clone().filter(|of| end || part.text.is_empty() || of.is_due());
        let end = end && !self.keeps_time;
        // A chunk that the live run did not have must not advance watermarks. Marking it as loading prevents that.
        let loading = !end && matches!(state.source, ReplayInput::Recorded(_));
        let chunk = Chunk { seq: state.seq, end, loading, ..Chunk::default() };
        state.seq += 1;
        PullResult::Chunk(Box::new(self.decode_task(state, chunk, part, checkpoints)))
    }

    /// Returns the next chunk of table rows, if any remain.
    fn next_rows(&self, state: &mut ReplayState) -> Option<PullResult> {
        let next = state.tables.next_chunk(state.seq, self.reporter.as_ref()).transpose()?;
        Some(self.yield_decoded(state, next))
    }

    /// Returns the next chunk of a recording, if any remain.
    fn next_recorded(&self, state: &mut ReplayState) -> Option<PullResult> {
        let ReplayInput::Recorded(reader) = &mut state.source else { return None };
        let next = reader.next_chunk(&state.decoder, state.seq, self.shown_to.as_ref()).transpose()?;
        self.read.store(reader.position(), Ordering::Relaxed);
        let next = next.map(|mut decoded| {
            let chunk = &mut decoded.chunk;
            state.ended = chunk.end;
            state.recorded_chunks += 1;
            chunk.sender.causes = self.needs_causes.then(|| causes::of_fetch(state.recorded_chunks, 0));
            let is_due = |of: &&Arc<Checkpoints>| chunk.end || reader.is_resumable() && of.is_due();
            if let Some(checkpoints) = self.checkpoints.as_ref().filter(is_due) {
                chunk.barrier = checkpoints.begin(chunk.seq, false);
                let position = FilePosition {
                    path: self.name.clone(),
                    offset: reader.position(),
                    ended: chunk.end,
                    codecs: state.decoder.readings().save(),
                    ..FilePosition::default()
                };
                checkpoints.set_input_position(chunk.seq, InputPosition::File(position));
            }
            decoded
        });
        Some(self.yield_decoded(state, next))
    }

    fn yield_decoded(&self, state: &mut ReplayState, decoded: Result<DecodedChunk, InputError>) -> PullResult {
        match decoded {
            Ok(decoded) => {
                state.seq += 1;
                PullResult::Chunk(Box::new(|| decoded))
            }
            Err(failure) => {
                state.ended = true;
                *self.failure.lock() = Some(failure);
                PullResult::End
            }
        }
    }

    /// Returns the next part of the current chunk, or the barrier or end marker after its last part.
    fn next_part(self: &Arc<Self>, state: &mut ReplayState) -> Option<PullResult> {
        if let Some(mut part) = state.parts.as_mut().map_or_else(|| state.decoded.take(), ChunkParts::next_part) {
            part.chunk.seq = state.seq;
            for dead in &mut part.dead {
                dead.chunk = state.seq;
            }
            for remark in &mut part.remarks {
                remark.chunk = state.seq;
            }
            state.seq += 1;
            state.emitted_since_barrier = true;
            return Some(PullResult::Chunk(Box::new(|| part)));
        }
        let is_due = || self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_due());
        (state.at_eof || state.emitted_since_barrier && is_due()).then(|| {
            (state.emitted_since_barrier, state.ended) = (false, state.at_eof);
            self.cut(state, empty_chunk(state), state.at_eof)
        })
    }

    /// Returns a closure that decodes the chunk, and shows it to those who observe records.
    fn decode_task(
        self: &Arc<Self>,
        state: &mut ReplayState,
        mut chunk: Chunk,
        part: TextChunk,
        checkpoints: Option<Arc<Checkpoints>>,
    ) -> impl FnOnce() -> DecodedChunk + Send + 'static {
        self.show(&part);
        if let Some(checkpoints) = &checkpoints {
            chunk.barrier = checkpoints.begin(chunk.seq, false);
        }
        let decode = self.unobserved_task(state, chunk, part, self.places.clone());
        let barrier = checkpoints.map(|checkpoints| (checkpoints, self.position_task(state)));
        move || {
            let decoded = decode();
            if let Some((checkpoints, position)) = barrier {
                let position = FilePosition { ended: decoded.chunk.end, ..position() };
                checkpoints.set_input_position(decoded.chunk.seq, InputPosition::File(position));
            }
            decoded
        }
    }

    fn show(&self, part: &TextChunk) {
        if let Some(reporter) = &self.shown_to {
            shown::show(&part.as_text(), reporter);
        }
    }

    fn unobserved_task(
        self: &Arc<Self>,
        state: &mut ReplayState,
        chunk: Chunk,
        part: TextChunk,
        places: Option<Arc<RecordPlaces>>,
    ) -> impl FnOnce() -> DecodedChunk + Send + use<> {
        let carry = state.carry_chain.carry();
        let batch = state.batch;
        if part.syntax == TextSyntax::Evt {
            state.batch = batch_offset_after(&part.text, batch);
        }
        let inner = self.clone();
        let decoder = state.decoder.clone();
        move || {
            let mut decoded = decoder.text(chunk, &part, batch, &carry);
            if let Some(places) = &places {
                places.add(&part, &decoded);
            }
            if let Some(order) = &inner.order {
                order.restore_positions(&mut decoded);
            }
            if inner.needs_causes {
                let lines = RecordLines::new(part, &mut decoded);
                decoded.chunk.sender.causes = Some(causes::of_text(SourceText { source: 0, lines }));
            } else if !matches!(part.syntax, TextSyntax::Mixed(_) | TextSyntax::Columns(_)) {
                // Those chunks bring their own buffers, so the pool would only grow.
                inner.spare.lock().push(part.text);
            }
            decoded
        }
    }

    /// Returns a closure for the position after the emitted chunks. It waits until they are decoded.
    fn position_task(&self, state: &ReplayState) -> Box<dyn FnOnce() -> FilePosition + Send> {
        let position = match (&state.look_ahead, &state.source) {
            (Some(look_ahead), _) => look_ahead.position.clone(),
            (None, ReplayInput::Sorted(sorted)) => sorted.position(),
            (None, _) => return self.read_position_task(state),
        };
        Box::new(|| position)
    }

    /// Like [`ReplayShared::position_task`], for all chunks that were read.
    fn read_position_task(&self, state: &ReplayState) -> Box<dyn FnOnce() -> FilePosition + Send> {
        let ordered = self.order.as_ref().map(|order| order.length());
        let position = FilePosition {
            path: self.name.clone(),
            // The reordered stream may have a final line terminator that the file lacks.
            offset: ordered.map_or(state.position(), |length| state.position().min(length)),
            form: state.reader().and_then(FileReader::form).cloned(),
            batch: state.batch,
            ordered,
            merged: state.checksum(),
            ..FilePosition::default()
        };
        let last = state.carry_chain.last_time();
        let decoder = state.decoder.clone();
        Box::new(move || FilePosition { time: last.time(), codecs: decoder.readings().save(), ..position })
    }
}

/// Returns an empty chunk at the current position.
fn empty_chunk(state: &ReplayState) -> TextChunk {
    TextChunk::lines(TextSyntax::JsonLines, Vec::new(), state.position())
}

impl ReplayState {
    fn position(&self) -> u64 {
        match &self.source {
            ReplayInput::Merged(merged) => merged.position,
            ReplayInput::Sorted(sorted) => sorted.position().offset,
            ReplayInput::Recorded(reader) => reader.position(),
            ReplayInput::Single(_, reader) => reader.position(),
        }
    }

    /// Sets the chunk that [`ReplayShared::next_part`] emits.
    fn put(&mut self, decoded: DecodedChunk, is_last: bool) {
        self.at_eof = is_last;
        match &mut self.parts {
            Some(parts) => parts.put(decoded),
            None => self.decoded = Some(decoded),
        }
    }

    /// See [`FilePosition::merged`].
    fn checksum(&self) -> Option<u32> {
        if let ReplayInput::Merged(merged) = &self.source { merged.checksum } else { None }
    }

    fn reader(&self) -> Option<&FileReader> {
        if let ReplayInput::Single(_, reader) = &self.source { Some(reader) } else { None }
    }
}

impl Replay {
    /// Called on a stop request. With checkpoints, yields the input already read and then a final chunk with a barrier.
    pub fn last(&self) -> Option<PullResult> {
        let _turn = self.inner.turn.as_ref().map(Mutex::lock);
        let mut state = self.inner.state.lock();
        self.inner.checkpoints.as_ref().filter(|_| !state.ended && state.tables.is_empty())?;
        if let Some(part) = self.inner.next_part(&mut state) {
            return Some(part);
        }
        if matches!(&state.source, ReplayInput::Recorded(reader) if !reader.is_resumable())
            && let Some(chunk) = self.inner.next_recorded(&mut state)
        {
            return Some(chunk);
        }
        state.ended = true;
        let nothing = empty_chunk(&state);
        Some(self.inner.cut(&mut state, nothing, false))
    }

    /// Returns `None` if it has done a part of the work, and must be called again.
    fn next(&self) -> Option<PullResult> {
        let mut state = self.inner.state.lock();
        if state.ended {
            return Some(PullResult::End);
        }
        if self.inner.cancel.is_requested() {
            return Some(self.inner.yield_decoded(&mut state, Err(InputError::Cancelled)));
        }
        if let Some(part) = self
            .inner
            .next_rows(&mut state)
            .or_else(|| self.inner.next_recorded(&mut state))
            .or_else(|| self.inner.next_part(&mut state))
        {
            return Some(part);
        }
        if state.look_ahead.is_some() {
            self.inner.look_ahead(state);
            return None;
        }
        let (part, end) = match self.inner.next(&mut state) {
            Ok(Some(next)) => next,
            Ok(None) if state.reader().is_some_and(FileReader::holds_lines) => {
                return Some(PullResult::Later(HELD_LINES_POLL));
            }
            Ok(None) => return Some(PullResult::Pending),
            Err(error) => return Some(self.inner.yield_decoded(&mut state, Err(error))),
        };
        if state.parts.is_none() {
            state.ended = end;
            return Some(self.inner.cut(&mut state, part, end));
        }
        let chunk = Chunk { seq: state.seq, ..Chunk::default() };
        let decoded = self.inner.decode_task(&mut state, chunk, part, None)();
        state.put(decoded, end);
        None
    }
}

impl Intake for Replay {
    fn pull(&self) -> PullResult {
        in_turn(self.inner.turn.as_ref(), || {
            loop {
                if let Some(result) = self.next() {
                    return result;
                }
            }
        })
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        if let ReplayInput::Single(ReplayBytes::Pipe { wakers, .. }, _) = &self.inner.state.lock().source {
            wakers.add(wake);
        }
    }
}

#[cfg(test)]
mod tests;
