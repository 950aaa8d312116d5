//! Sequences and patterns (docs/language/sequences.md).
//!
//! ```text
//! ports ──► RecordQueue ──(one record after the other, by time)──► SequenceDetector ──► MatchItems ──► rows
//!            filters, keys and lookups of whole batches             │ runs, captures, deadlines
//!                                                                   └ Automaton: what a state waits for
//! ```
//! Invariant: records are processed in (time, arrival) order, and only after the watermark `w` has reached them. A
//! [straggler](stragglers) is processed when it arrives.
//! Results therefore depend only on clocks and record positions, not on batching or the number of peers.

pub(crate) mod absences;
mod advance;
mod aggregate;
pub(crate) mod assignments;
mod automaton;
mod bound;
mod buffer;
pub mod cost;
mod detector;
mod edited;
mod followers;
pub(crate) mod forecast;
mod index;
mod iterations;
mod keyed;
mod look_ahead;
pub(crate) mod matches;
mod outcome_tree;
pub(crate) mod overlaps;
mod predicate;
mod prefixes;
mod record_pool;
mod record_queue;
mod reserves;
mod retries;
mod rewind;
mod run_view;
pub(crate) mod runs;
pub(crate) mod saved;
mod skip;
mod store;
mod stragglers;
#[cfg(test)]
mod tests;
mod tracing;
pub(crate) mod trends;
mod waited;
mod waits;

use super::keyed::contract::KeyedState;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{OperatorState, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::sparse::CompactionTrigger;
use crate::state::time::{FOREVER, NEVER};
pub use absences::without_history;
pub use automaton::Automaton;
use detector::{IncomingRecord, SequenceDetector};
use look_ahead::LookAhead;
use rarog_plan::identity::StateEdit;
use rarog_plan::input_end::InputEnd;
use rarog_plan::plan::{Op, Sequence as Plan};
pub use record_queue::port_conditions;
use record_queue::{EventBatch, RecordQueue};
use std::sync::Arc;

pub struct Sequence {
    queue: RecordQueue,
    detector: SequenceDetector,
    look_ahead: LookAhead,
    /// The time up to which it had taken records after the last chunk.
    watermark: i64,
    /// The canonical port for each port. A node can be read twice, but its records are processed once.
    same: Vec<usize>,
    /// Whether the input has ended, so that open runs can never match.
    ended: bool,
    sparse: CompactionTrigger,
}

heap_size!(Sequence { detector, queue });

impl Sequence {
    /// Compiles a sequence.
    pub fn new(sequence: &Plan, context: &OperatorContext) -> Result<Sequence, String> {
        let inputs = &context.node().inputs;
        let first = |node: &u32| inputs.iter().position(|other| other == node).unwrap_or(0);
        let same: Vec<usize> = inputs.iter().map(first).collect();
        let automaton = context.compiled(|| Automaton::new(sequence, &same).map(Arc::new)).clone()?;
        Ok(Sequence {
            queue: RecordQueue::new(sequence, &automaton, context),
            detector: SequenceDetector::new(sequence, automaton, context),
            look_ahead: LookAhead::default(),
            watermark: NEVER,
            same,
            ended: false,
            sparse: CompactionTrigger::default(),
        })
    }

    /// Reclaims memory after a burst of runs, by saving and restoring the open runs as for a checkpoint. Buffered
    /// records are untouched. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize, context: &OperatorContext) -> Result<(), SnapshotError> {
        let runs = &self.detector.store.runs;
        // A trace refers to runs and records by their numbers.
        if self.detector.trace.is_some() || !self.sparse.is_due(runs.open(), runs.allocated(), records) {
            return Ok(());
        }
        let Op::Sequence(plan) = &context.node().op else { return Ok(()) };
        let mut fresh = Sequence::new(plan, context).map_err(SnapshotError::Incompatible)?;
        let mut written = SnapshotWriter::default();
        saved::write_runs(&mut self.detector, &mut written);
        let state = OperatorState::of(vec![written]);
        let columns = saved::columns(context);
        let from = SnapshotReader::new(&state, 0, 1);
        saved::read(&mut fresh.detector, &mut fresh.queue, &from, self.watermark, &columns, context)?;
        (fresh.detector.moment, fresh.detector.event) = (self.detector.moment, self.detector.event);
        fresh.detector.store.runs.adopt_changes(&mut self.detector.store.runs);
        fresh.detector.waited = std::mem::take(&mut self.detector.waited);
        std::mem::swap(&mut fresh.detector.absences, &mut self.detector.absences);
        fresh.detector.history_lost = self.detector.history_lost;
        fresh.detector.forecaster = self.detector.forecaster.take();
        self.detector = fresh.detector;
        Ok(())
    }

    /// Processes, in order, the records that the watermark reaches in this batch, until the sequence pauses.
    fn take(&mut self, batches: &[EventBatch], chunk: &Chunk, progress: &Progress, context: &OperatorContext) {
        let released = progress.for_records();
        let entries = self.queue.entries(batches, self.detector.order_key.map(|_| released));
        let automaton = &*self.detector.automaton.clone();
        let w = released.last();
        let mut next = 0;
        let mut seen = 0;
        let own = |batch: &EventBatch, row: usize| {
            if batch.seq == chunk.order() { (batch.rows.pos[row] >> phase::BITS) as usize } else { 0 }
        };
        while !context.is_paused() {
            if next == seen {
                seen += self.look_ahead.prefetch(&self.detector, batches, &entries[next..]);
            }
            let entry = entries.get(next).filter(|entry| entry.time() <= w);
            if let Some(taken) = self.queue.next(w, entry, chunk) {
                if let Some(batch) = self.queue.kept(taken.batch) {
                    let incoming =
                        IncomingRecord { automaton, batch, row: taken.row, progress, own: own(batch, taken.row) };
                    self.detector.take(&incoming, taken.due, chunk, context);
                }
                self.queue.release(taken.batch);
                continue;
            }
            let Some(entry) = entry else { break };
            let batch = &batches[entry.batch()];
            let row = entry.row();
            let incoming = IncomingRecord { automaton, batch, row, progress, own: own(batch, row) };
            self.detector.take(&incoming, entry.time(), chunk, context);
            next += 1;
        }
        if next < entries.len() {
            self.queue.keep(batches, &entries[next..]);
        }
    }
}

/// Returns the position of a result that fires once the watermark has reached `time` and record `own` has arrived.
fn reached(progress: &Progress, time: i64, own: usize) -> u64 {
    // Most records advance the watermark to their own time.
    let is_reached = progress.before(own + 1) >= time;
    let index = if is_reached { own } else { progress.reaches(time).max(own) };
    (index as u64) << phase::BITS | phase::FIRED
}

impl Operator for Sequence {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        let keys = saved::changed_keys(&mut self.detector, into);
        saved::write_runs(&mut self.detector, into);
        for (id, entry) in &keys {
            into.entry(*id, entry);
        }
        saved::write_waiting(&mut self.queue, &self.detector.waited, self.watermark, into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let saved::SavedSequence { columns, history_lost } = from.common()?;
        self.detector.history_lost = history_lost;
        self.watermark = from.clock.records;
        if let Some(before) = from.edit().and_then(StateEdit::earlier_expiry) {
            self.detector.extend_absences(before, self.watermark);
        }
        saved::read(&mut self.detector, &mut self.queue, from, self.watermark, &columns, context)
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        self.detector.items.chunk = chunk.seq;
        self.detector.has_ids = context.has_ids();
        self.detector.gaps.clone_from(progress.gaps);
        if progress.after_chunk() == FOREVER && context.shared.env.end != InputEnd::Flush {
            self.detector.known_until = self.detector.known_until.min(progress.highest);
        }
        self.detector.merge_deadlines(progress.last());
        let mut batches = Vec::new();
        let records = ports.iter().flatten().map(Rows::len).sum();
        for (port, rows) in ports.into_iter().enumerate() {
            let Some(rows) = rows.filter(|_| self.same[port] == port) else { continue };
            let strict = if self.detector.order_key.is_none() { Some(progress) } else { None };
            let Some(rows) = context.narrow(port, chunk, rows, strict) else { continue };
            context.output.fit(&rows);
            batches.extend(self.queue.batch(port, rows, chunk, strict, context));
        }
        self.queue.place(&mut batches);
        if let Some(arrival) = chunk.waited_arrival() {
            self.detector.waited.mark(arrival);
        }
        for batch in &batches {
            self.detector.waited.add(batch, &self.detector.automaton);
        }
        self.take(&batches, chunk, progress, context);
        if context.is_paused() {
            return self.detector.rows(context);
        }
        self.detector.expire(progress.last(), progress, context);
        self.watermark = progress.for_records().settled();
        self.detector.expire_keys(progress.settled(), records);
        self.detector.waited.pass(self.watermark);
        self.ended |= progress.end;
        let matches = self.detector.rows(context);
        if chunk.slice.is_none()
            && let Err(error) = self.compact(records, context)
        {
            context.shared.fail(format!("stream {}: open runs cannot be moved: {error}", context.stream()));
        }
        matches
    }

    fn end(&self, context: &OperatorContext) {
        self.detector.count_open(context);
    }

    fn open(&self) -> u64 {
        if self.ended { 0 } else { self.detector.open() }
    }

    fn due(&mut self) -> Option<i128> {
        let absences = self.detector.absences.as_mut().and_then(|absences| absences.due());
        let trends = self.detector.trends.as_mut().and_then(|trends| trends.due());
        let wait = self.detector.next_wait().map(|end| end.saturating_add(1));
        let times = self.queue.first().into_iter().chain(self.detector.due()).chain(wait);
        times.map(i128::from).chain(absences).chain(trends).min()
    }

    fn rewind(&mut self, watermark: i64) {
        self.watermark = watermark;
    }

    fn step_back(&mut self, _: i64, to: i64) {
        self.watermark = to;
    }
}
