//! Orders the input rows of a sequence by event time and then arrival, and buffers each until the watermark `w` reaches
//! it.
//!
//! ```text
//! ports ──► batch (filters, keys, lookups evaluated for all rows) ──► entries in order ──► taken, as far as w reaches
//!                                                                          └──► kept with a copy of their rows
//! ```
//! In-order records that need not wait are never copied. Rows that no matcher accepts are dropped here, except in
//! strict mode, where they end runs, and for forecasts, where they are context.

use super::automaton::Automaton;
use crate::batch::whole::Whole;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::column::Column;
use crate::interface::{KeyEvaluator, OperatorContext};
use crate::kernel::Kernel;
use crate::order::arrival_order::ArrivalOrder;
use crate::state::changed_batches::{WrittenBatch, take_changed};
use crate::state::heap_size::{HeapSize, heap_size, without_heap};
use crate::state::key::{KeyColumns, KeySet};
use crate::state::snapshot::SnapshotWriter;
use rarog_plan::plan::{Expr, NodeId, SelectionStrategy, Sequence};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The rows of one port, with their precomputed masks and keys.
pub struct EventBatch {
    pub port: usize,
    /// The [order](Chunk::order) of the chunk.
    pub seq: u64,
    pub rows: Rows,
    /// For each row, the bits of the matchers whose filter it passes.
    pub masks: Vec<u64>,
    /// The keys. Rows that no matcher accepts have no hash.
    pub keys: KeyColumns,
    /// For each probe of the port the hash of the values, per row.
    pub probes: Vec<KeyColumns>,
    /// For each row, its order among the rows derived from the same source record.
    pub places: Vec<u32>,
    /// For each row its [short](crate::batch::RecordCause::short) cause. Empty if outputs have no ids.
    pub causes: Vec<u64>,
    /// The columns that were not read when the rows arrived, which was before an edit.
    pub lacking: Vec<u32>,
}

/// Records of one port and chunk from a snapshot. The fields are those of an [`EventBatch`].
pub struct RestoredBatch {
    pub port: usize,
    pub seq: u64,
    pub rows: Rows,
    /// An edited filter applies only to later records.
    pub masks: Option<Vec<u64>>,
    pub places: Vec<u32>,
    pub causes: Vec<u64>,
    pub lacking: Vec<u32>,
}

/// A queue entry. The field order defines the processing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuedRecord {
    /// Its event time, or for a straggler the watermark at its arrival.
    time: i64,
    pos: u64,
    place: u32,
    /// The index of its batch, either in this chunk or among the buffered ones.
    batch: u32,
    row: u32,
}

/// A record that waits for the watermark.
#[derive(Clone, Copy, Debug)]
struct DeferredRecord {
    entry: QueuedRecord,
    seq: u64,
}

impl DeferredRecord {
    fn order(&self) -> (i64, u64, u64, u32, u32) {
        (self.entry.time, self.seq, self.entry.pos, self.entry.place, self.entry.row)
    }
}

struct SequencePort {
    /// The filter for each bit, or `None` to accept every row.
    filters: Vec<Option<Kernel>>,
    keys: KeyEvaluator,
    probes: Vec<KeyEvaluator>,
}

/// The input ports and the buffered records.
pub struct RecordQueue {
    ports: Vec<SequencePort>,
    arrival_order: Arc<ArrivalOrder>,
    /// Whether rows that no matcher accepts must be kept.
    strict: bool,
    waiting: VecDeque<DeferredRecord>,
    kept: Vec<Option<KeptBatch>>,
    /// The free indices in `kept`.
    free: Vec<usize>,
}

/// A batch with buffered rows.
struct KeptBatch {
    batch: EventBatch,
    /// The number of rows still buffered.
    rows: usize,
    /// The snapshot that wrote them last.
    written: Option<u64>,
}

without_heap!(DeferredRecord);
heap_size!(KeptBatch { batch });
heap_size!(RecordQueue { waiting, kept });

impl HeapSize for EventBatch {
    fn heap_bytes(&self) -> usize {
        crate::observe::trace::size::of_rows(&self.rows)
            + self.masks.heap_bytes()
            + self.keys.hashes.heap_bytes()
            + self.causes.heap_bytes()
    }
}

fn keeps_all_rows(sequence: &Sequence) -> bool {
    sequence.uses(SelectionStrategy::Strict) || sequence.forecast().is_some()
}

/// Returns the ports whose steps all have filters, each with the disjunction of these.
pub fn port_conditions(sequence: &Sequence, inputs: &[NodeId]) -> Vec<(usize, Expr)> {
    let of_port = |port: usize| {
        let events = sequence.events().filter(|event| inputs[event.input as usize] == inputs[port]);
        let filters: Vec<Expr> = events.map(|event| event.filter.clone()).collect::<Option<_>>()?;
        let filters = Some(filters).filter(|filters| filters.len() < u64::BITS as usize)?;
        Some((port, filters.into_iter().reduce(|a, b| Expr::Or(a.into(), b.into()))?))
    };
    let is_read = |port: &usize| !keeps_all_rows(sequence) && !inputs[..*port].contains(&inputs[*port]);
    (0..inputs.len()).filter(is_read).filter_map(of_port).collect()
}

impl RecordQueue {
    /// Compiles the filters, keys and probes.
    pub fn new(sequence: &Sequence, automaton: &Automaton, context: &OperatorContext) -> RecordQueue {
        let mut ports: Vec<SequencePort> = Vec::new();
        for (port, filters) in automaton.filters.iter().enumerate() {
            let layout = context.input_layout(port);
            let compile = |filter: &Expr| context.kernel(filter, layout);
            ports.push(SequencePort {
                filters: filters.iter().map(|filter| filter.as_ref().map(compile)).collect(),
                keys: KeyEvaluator::of_port(sequence.key.iter().map(|key| &key.values[port]), port, context),
                probes: automaton.probes[port]
                    .iter()
                    .map(|probe| KeyEvaluator::of_port(probe, port, context))
                    .collect(),
            });
        }
        let arrival_order = context.arrival_order();
        let strict = keeps_all_rows(sequence);
        let (waiting, kept, free) = Default::default();
        RecordQueue { ports, arrival_order, strict, waiting, kept, free }
    }

    /// Evaluates the rows of a port, after removing and reporting those that are behind `strict`.
    pub fn batch(
        &mut self,
        port: usize,
        rows: Rows,
        chunk: &Chunk,
        strict: Option<&Progress>,
        context: &OperatorContext,
    ) -> Option<EventBatch> {
        let late = strict.map(|progress| progress.late_rows(&rows)).unwrap_or_default();
        for row in &late {
            context.late(port, &rows, *row as usize);
        }
        let rows = if late.is_empty() {
            rows
        } else {
            let timely: Vec<u32> = (0..rows.len() as u32).filter(|row| late.binary_search(row).is_err()).collect();
            rows.select(&timely)?
        };
        let masks = self.masks(port, &rows);
        let causes = context.short_causes(chunk, port, &rows);
        let batch = EventBatch { causes, ..self.evaluate(port, chunk.order(), rows, masks) };
        for kernel in self.ports[port].filters.iter_mut().flatten() {
            context.limit_hits_of(port, chunk, &batch.rows, &kernel.limit_hits());
        }
        Some(batch)
    }

    fn masks(&mut self, port: usize, rows: &Rows) -> Vec<u64> {
        let mut masks = vec![0; rows.len()];
        for (bit, filter) in self.ports[port].filters.iter_mut().enumerate() {
            match filter {
                None => {
                    for mask in &mut masks {
                        *mask |= 1 << bit;
                    }
                }
                Some(kernel) => {
                    for row in kernel.select(rows) {
                        masks[row as usize] |= 1 << bit;
                    }
                }
            }
        }
        masks
    }

    /// Evaluates the keys and probes of rows that are not late.
    fn evaluate(&mut self, port: usize, seq: u64, rows: Rows, masks: Vec<u64>) -> EventBatch {
        let at = &mut self.ports[port];
        let strict = self.strict;
        let taken = |row: &u32| strict || masks[*row as usize] != 0;
        let picked: Vec<u32> = (0..rows.len() as u32).filter(taken).collect();
        let keys = at.keys.of_rows(&rows, &picked);
        let probes = at.probes.iter_mut().map(|probe| probe.of_rows(&rows, &picked)).collect();
        EventBatch { port, seq, rows, masks, keys, probes, places: Vec::new(), causes: Vec::new(), lacking: Vec::new() }
    }

    /// Returns the time of the earliest buffered record.
    pub fn first(&self) -> Option<i64> {
        self.waiting.front().map(|waiting| waiting.entry.time)
    }

    /// Returns the batch and row of each buffered record, in order.
    pub fn waiting(&self) -> impl Iterator<Item = (&EventBatch, usize)> {
        let record =
            |waiting: &DeferredRecord| Some((self.kept(waiting.entry.batch as usize)?, waiting.entry.row as usize));
        self.waiting.iter().filter_map(record)
    }

    /// Returns the buffered batches that a snapshot must write, by port and chunk. A chunk has a batch for each slice.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> BTreeMap<(usize, u64), Vec<&EventBatch>> {
        let mut chunks: BTreeMap<(usize, u64), (usize, Option<u64>)> = BTreeMap::new();
        for KeptBatch { batch, rows, written } in self.kept.iter().flatten() {
            chunks.entry((batch.port, batch.seq)).or_insert((0, *written)).0 += rows;
        }
        let of_chunks = chunks.values_mut().map(|(records, written)| WrittenBatch { records: *records, written });
        let taken = take_changed(of_chunks.collect(), into);
        let ids: Vec<(usize, u64)> = chunks.keys().copied().collect();
        let mut taken: BTreeMap<_, _> = taken.into_iter().map(|index| (ids[index], Vec::new())).collect();
        for KeptBatch { batch, written, .. } in self.kept.iter_mut().flatten() {
            let id = (batch.port, batch.seq);
            *written = chunks[&id].1;
            taken.entry(id).and_modify(|batches| batches.push(&*batch));
        }
        taken
    }

    /// Restores buffered records, and returns them. `written` is a lower bound on the incremental snapshot that wrote them.
    /// Call [`RecordQueue::sort`] after the last ones.
    pub fn restore(&mut self, restored: RestoredBatch, written: Option<u64>) -> EventBatch {
        let RestoredBatch { port, seq, rows, masks, places, causes, lacking } = restored;
        let masks = masks.unwrap_or_else(|| self.masks(port, &rows));
        let batch = EventBatch { places, causes, lacking, ..self.evaluate(port, seq, rows, masks) };
        // Limit hits were already reported when the records arrived.
        for kernel in self.ports[port].filters.iter_mut().flatten() {
            kernel.limit_hits();
        }
        let batches = std::slice::from_ref(&batch);
        let entries = self.entries(batches, None);
        let deferred = self.defer(batches, &entries, written);
        self.waiting.extend(deferred);
        batch
    }

    /// The records consist of a few sorted runs, which the sort only merges.
    pub fn sort(&mut self) {
        self.waiting.make_contiguous().sort_by_key(DeferredRecord::order);
    }

    /// Drops the buffered records of these keys.
    pub fn remove_keys(&mut self, keys: &KeySet) {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|DeferredRecord { entry, .. }| {
            let is_removed =
                self.kept(entry.batch()).is_some_and(|batch| keys.contains(batch.keys.hashes[entry.row()]));
            if is_removed {
                self.release(entry.batch());
            }
            !is_removed
        });
        self.waiting = waiting;
    }

    /// Assigns the arrival order to the rows of one chunk's batches.
    pub fn place(&self, batches: &mut [EventBatch]) {
        let mut ports = vec![None; self.ports.len()];
        for batch in batches.iter() {
            ports[batch.port] = Some(&batch.rows);
        }
        let mut places = self.arrival_order.order(&ports);
        for batch in batches.iter_mut() {
            batch.places = std::mem::take(&mut places[batch.port]);
        }
    }

    /// The records of the batches of one chunk, in order. Those that are behind `progress` count at their arrival.
    pub fn entries(&self, batches: &[EventBatch], progress: Option<&Progress>) -> Vec<QueuedRecord> {
        let mut entries = Vec::with_capacity(batches.iter().map(|batch| batch.rows.len()).sum());
        for (index, batch) in batches.iter().enumerate() {
            let taken = |row: &usize| self.strict || batch.masks[*row] != 0;
            let time = &batch.rows.time;
            let pos = &batch.rows.pos;
            let entry = |row: usize| QueuedRecord {
                time: time[row],
                pos: pos[row],
                place: batch.places[row],
                batch: index as u32,
                row: row as u32,
            };
            let first = entries.len();
            entries.extend((0..batch.rows.len()).filter(taken).map(entry));
            if let Some(progress) = progress.filter(|progress| !progress.are_in_order(&batch.rows)) {
                for entry in &mut entries[first..] {
                    entry.time = entry.time.max(progress.before((entry.pos >> phase::BITS) as usize));
                }
            }
        }
        if !entries.is_sorted() {
            // Each batch is mostly in order: a stable sort finds its runs and merges them.
            entries.sort();
        }
        entries
    }

    /// Pops the first buffered record, if `w` has reached it and it precedes `other`, a record of `chunk`.
    pub fn next(&mut self, w: i64, other: Option<&QueuedRecord>, chunk: &Chunk) -> Option<ReleasedRecord> {
        let DeferredRecord { entry: first, seq } = *self.waiting.front()?;
        let due = first.time <= w && other.is_none_or(|other| (first.time, seq) <= (other.time, chunk.order()));
        if !due {
            return None;
        }
        self.waiting.pop_front();
        Some(ReleasedRecord { batch: first.batch as usize, row: first.row as usize, due: first.time })
    }

    pub fn kept(&self, batch: usize) -> Option<&EventBatch> {
        self.kept[batch].as_ref().map(|kept| &kept.batch)
    }

    /// Marks one record of a buffered batch as processed.
    pub fn release(&mut self, batch: usize) {
        if let Some(KeptBatch { rows, .. }) = &mut self.kept[batch] {
            *rows -= 1;
            if *rows == 0 {
                self.kept[batch] = None;
                self.free.push(batch);
            }
        }
    }

    /// Buffers the records of a chunk that the watermark has not reached.
    pub fn keep(&mut self, batches: &[EventBatch], entries: &[QueuedRecord]) {
        let deferred = self.defer(batches, entries, None);
        let overlaps = match (self.waiting.back(), deferred.first()) {
            (Some(last), Some(first)) => last.order() > first.order(),
            _ => false,
        };
        self.waiting.extend(deferred);
        if overlaps {
            self.sort();
        }
    }

    /// Copies the rows of some records, and returns those in order.
    fn defer(&mut self, batches: &[EventBatch], entries: &[QueuedRecord], written: Option<u64>) -> Vec<DeferredRecord> {
        let mut waiting: Vec<DeferredRecord> = Vec::with_capacity(entries.len());
        for (index, batch) in batches.iter().enumerate() {
            let own: Vec<&QueuedRecord> = entries.iter().filter(|entry| entry.batch == index as u32).collect();
            if own.is_empty() {
                continue;
            }
            let rows: Vec<u32> = own.iter().map(|entry| entry.row).collect();
            let kept = self.insert_batch(KeptBatch { batch: batch.take(&rows), rows: rows.len(), written });
            waiting.extend(own.iter().zip(0..).map(|(entry, row)| DeferredRecord {
                entry: QueuedRecord { batch: kept, row, ..**entry },
                seq: batch.seq,
            }));
        }
        waiting.sort_by_key(DeferredRecord::order);
        waiting
    }

    fn insert_batch(&mut self, kept: KeptBatch) -> u32 {
        let free = self.free.pop().unwrap_or(self.kept.len());
        if free == self.kept.len() {
            self.kept.push(None);
        }
        self.kept[free] = Some(kept);
        free as u32
    }
}

/// A buffered record that the watermark has reached.
pub struct ReleasedRecord {
    pub batch: usize,
    pub row: usize,
    pub due: i64,
}

impl QueuedRecord {
    pub fn time(&self) -> i64 {
        self.time
    }

    /// Index of its batch.
    pub fn batch(&self) -> usize {
        self.batch as usize
    }

    pub fn row(&self) -> usize {
        self.row as usize
    }
}

impl EventBatch {
    /// Copies some rows, without retaining the chunk's buffers.
    pub fn take(&self, rows: &[u32]) -> EventBatch {
        let mut taken = self.rows.take(rows);
        for column in &mut taken.columns {
            own(column);
        }
        if let Some(whole) = &taken.whole {
            taken.whole = Some(Whole::Values(Arc::new((0..whole.len()).map(|row| whole.get(row)).collect())));
        }
        EventBatch {
            port: self.port,
            seq: self.seq,
            rows: taken,
            masks: rows.iter().map(|&row| self.masks[row as usize]).collect(),
            keys: self.keys.take(rows),
            probes: self.probes.iter().map(|probe| probe.take(rows)).collect(),
            places: rows.iter().map(|&row| self.places[row as usize]).collect(),
            causes: rows.iter().filter_map(|&row| self.causes.get(row as usize).copied()).collect(),
            lacking: self.lacking.clone(),
        }
    }
}

/// Copies a column's strings out of the chunk's buffer.
fn own(column: &mut Column) {
    if let Column::Str(texts) = column {
        *column = texts.compact();
    }
}
