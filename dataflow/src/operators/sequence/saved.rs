//! Serializes runs and buffered records by key. A leader is saved with all its captures, and a follower with only its
//! own.
//!
//! Invariant: snapshots name their columns, so a program that reads more or fewer fields can resume from them. Run and
//! node indices, the run index and deadlines are derived, and rebuilt on restore.

use super::absences::LatestAbsences;
use super::assignments::{self, SavedAssignment};
use super::automaton::Automaton;
use super::buffer::{CaptureBuffer, CaptureChain, NONE};
use super::detector::SequenceDetector;
use super::edited::EditedSequence;
use super::forecast::ForecastModel;
use super::matches::ReportedMatch;
use super::overlaps::{self, RestoredOverlaps, SavedOverlaps};
use super::record_pool::CapturedRecord;
use super::record_queue::{EventBatch, RecordQueue, RestoredBatch};
use super::runs::{NewRun, ReportedMatches, Runs};
use super::trends::KeyTrends;
use super::waited::WaitedRecords;
use crate::batch::whole::Whole;
use crate::batch::{EventTypes, Released, RowTag, Rows};
use crate::column::from_values;
use crate::interface::OperatorContext;
use crate::state::EntryId;
use crate::state::arrival::Arrival;
use crate::state::expiring_keys::{ExpiringKeys, SavedExpiringKey};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter, bin};
use crate::state::time::FOREVER;
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{ColumnDef, Op};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const MODEL_ENTRY: EntryId = EntryId { hash: 0, check: u64::MAX };

type ColumnNames = Vec<Arc<str>>;

/// Names of the columns of each input port, and of each slot.
pub type SavedColumns = (Vec<ColumnNames>, Vec<ColumnNames>);

/// The common part of a sequence's state.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedSequence {
    pub columns: SavedColumns,
    /// See [`SequenceDetector::history_lost`].
    pub history_lost: Option<i64>,
}

#[derive(Serialize, Deserialize)]
pub enum SavedEntry {
    Partition(SavedPartition),
    Waiting(SavedRecord),
    /// Buffered records that arrived in the same batch.
    Batch(Vec<SavedRecord>),
    Absences(SavedExpiringKey<LatestAbsences>),
    Trends(SavedExpiringKey<KeyTrends>),
    Context(SavedExpiringKey<Vec<u64>>),
    Model(Box<ForecastModel>),
}

#[derive(Serialize, Deserialize)]
pub struct SavedPartition {
    pub key: Arc<[Value]>,
    /// Each leader with its followers.
    pub runs: Vec<(SavedRun, Vec<SavedFollower>)>,
    pub reported: Vec<ReportedMatch>,
    /// The slots whose chains are stored apart from the runs.
    pub overlaps: Vec<SavedOverlaps>,
    /// The other assignments of runs in an unfinished AND.
    pub assignments: Vec<SavedAssignment>,
    /// The reserves of such runs, by the index of the run.
    pub reserves: Vec<(u32, Vec<u64>)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SavedRun {
    pub creation: u64,
    pub began: Arrival,
    pub cause: u64,
    pub start: i64,
    pub last: i64,
    pub filled: u64,
    pub state: u32,
    pub key: Option<Arc<[Value]>>,
    /// By slot.
    pub captured: Vec<Vec<SavedCapture>>,
}

/// A run that follows another one.
#[derive(Serialize, Deserialize)]
pub struct SavedFollower {
    pub creation: u64,
    pub began: Arrival,
    pub cause: u64,
    pub start: i64,
    /// The state in which it began to follow.
    pub state: u32,
    /// By slot.
    pub captured: Vec<FollowerCaptures>,
}

#[derive(Serialize, Deserialize)]
pub enum FollowerCaptures {
    Own(Vec<SavedCapture>),
    /// The leader's captures, without this many leading records.
    Behind(u32),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SavedCapture {
    pub event: u64,
    pub time: i64,
    /// One per column of the slot.
    pub values: Vec<Value>,
    pub whole: Value,
    /// Whether the prefix that ends with it is excluded.
    pub is_excluded: bool,
}

impl SavedCapture {
    pub fn of(buffer: &CaptureBuffer, slot: usize, node: u32) -> SavedCapture {
        let values = (0..buffer.columns(slot)).map(|column| buffer.value(slot, node, column).clone());
        SavedCapture {
            event: buffer.event(slot, node).unwrap_or_default(),
            time: buffer.time(slot, node).unwrap_or_default(),
            values: values.collect(),
            whole: buffer.whole(slot, node),
            is_excluded: buffer.is_excluded(slot, node),
        }
    }

    /// Appends the record to a chain.
    pub fn restore(
        self,
        detector: &mut SequenceDetector,
        slot: usize,
        to: CaptureChain,
        saved: &SavedSlot,
    ) -> CaptureChain {
        let SavedCapture { event, time, values, whole, is_excluded } = self;
        detector.event = detector.event.max(event);
        let column = |column: usize, cell: &mut Value| *cell = value(&values, saved[column]);
        let chain = detector.store.buffer.push(slot, to, CapturedRecord { event, time }, column, || whole);
        if is_excluded {
            detector.store.buffer.exclude(slot, chain.last);
        }
        chain
    }
}

#[derive(Serialize, Deserialize)]
pub struct SavedRecord {
    pub port: u32,
    pub seq: u64,
    pub pos: u64,
    pub tag: RowTag,
    /// See [`EventBatch::places`].
    pub place: u32,
    /// Whether it is one of the [`WaitedRecords`].
    pub has_waited: bool,
    pub time: i64,
    pub event: Arc<str>,
    pub values: Vec<Value>,
    pub whole: Option<Value>,
    pub released: Option<Released>,
    /// See [`EventBatch::causes`].
    pub cause: u64,
    /// See [`EventBatch::masks`]. With `None`, the filters are evaluated again.
    pub mask: Option<u64>,
    /// See [`EventBatch::lacking`].
    pub lacking: Vec<u32>,
}

fn names(columns: &[ColumnDef]) -> ColumnNames {
    columns.iter().map(|column| column.name.clone()).collect()
}

/// Returns the column names to store in a snapshot.
pub fn columns(context: &OperatorContext) -> SavedColumns {
    let ports = (0..context.node().inputs.len()).map(|port| names(&context.input_layout(port).columns));
    let slots = match &context.node().op {
        Op::Sequence(sequence) => {
            let hidden = std::iter::repeat_n(ColumnNames::new(), Automaton::hidden_slots(sequence));
            sequence.slots.iter().map(|slot| names(&slot.columns)).chain(hidden).collect()
        }
        _ => Vec::new(),
    };
    (ports.collect(), slots)
}

/// Maps each current column to its index in the snapshot.
/// `first` is the [part](rarog_plan::identity::MovedField::part) of the first list.
fn column_mapping(
    then: &[ColumnNames],
    now: &[ColumnNames],
    first: usize,
    from: &SnapshotReader<'_>,
) -> Vec<SavedSlot> {
    let empty = ColumnNames::new();
    let of = |(index, now): (usize, &ColumnNames)| {
        let then = then.get(index).unwrap_or(&empty);
        let place = |name: &str| then.iter().position(|known| **known == *name);
        now.iter().map(|name| place(from.stored_name(first + index, name)?)).collect()
    };
    now.iter().enumerate().map(of).collect()
}

pub(super) fn value(values: &[Value], place: Option<usize>) -> Value {
    place.and_then(|place| values.get(place).cloned()).unwrap_or_default()
}

/// Writes the tombstones of the state that is kept apart from runs, and returns its entries.
pub fn changed_keys(detector: &mut SequenceDetector, into: &mut SnapshotWriter) -> Vec<(EntryId, SavedEntry)> {
    fn changed<T: Clone + Default>(
        keys: Option<&mut ExpiringKeys<T>>,
        entry: fn(SavedExpiringKey<T>) -> SavedEntry,
        into: &mut SnapshotWriter,
    ) -> Vec<(EntryId, SavedEntry)> {
        let changed = keys.into_iter().flat_map(|keys| keys.take_changed(into));
        changed.map(|(id, (key, active, value))| (id, entry((key, active, value.clone())))).collect()
    }
    let mut entries = changed(detector.absences.as_mut(), SavedEntry::Absences, into);
    entries.extend(changed(detector.trends.as_mut().map(|trends| &mut trends.keys), SavedEntry::Trends, into));
    entries.extend(changed(detector.forecaster.as_mut().map(|of| &mut of.contexts), SavedEntry::Context, into));
    entries.extend(detector.forecaster.iter().map(|of| (MODEL_ENTRY, SavedEntry::Model(Box::new(of.model.clone())))));
    entries
}

/// Writes runs, by partition.
pub fn write_runs(detector: &mut SequenceDetector, into: &mut SnapshotWriter) {
    for (partition, id) in detector.store.runs.take_changed(into) {
        into.entry(id, &saved_partition(detector, partition));
    }
}

pub fn saved_partition(detector: &SequenceDetector, partition: u32) -> SavedEntry {
    let runs = &detector.store.runs;
    let at = runs.partition(partition);
    let key = at.key.clone();
    let reported = at.reported.as_ref().map(|reported| reported.0.clone()).unwrap_or_default();
    let overlaps = overlaps::saved(&detector.store, partition);
    let writer = CaptureWriter { buffer: &detector.store.buffer, skips_overlaps: !overlaps.is_empty() };
    let with_followers = |run: u32| (saved_run(runs, &writer, run), saved_followers(runs, &writer, run));
    let listed = || runs.of_partition(partition);
    let assignments = assignments::saved(detector, partition);
    let reserves = (0..).zip(listed()).filter_map(|(index, run)| Some((index, runs.reserves(run)?.clone())));
    let reserves: Vec<_> = if detector.automaton.ends_other_runs { reserves.collect() } else { Vec::new() };
    let runs = listed().map(with_followers).collect();
    SavedEntry::Partition(SavedPartition { key, runs, reported, overlaps, assignments, reserves })
}

/// Writes the buffered records. The snapshot includes the watermark, so released records need no tombstones.
pub fn write_waiting(queue: &mut RecordQueue, waited: &WaitedRecords, w: i64, into: &mut SnapshotWriter) {
    if into.changes().is_none() {
        for (batch, row) in queue.waiting() {
            into.keyed(batch.keys.hashes[row], &SavedEntry::Waiting(saved_record(batch, row, waited)));
        }
        return;
    }
    for ((port, seq), batches) in queue.take_changed(into) {
        let mut bins: BTreeMap<u8, Vec<SavedRecord>> = BTreeMap::new();
        for batch in batches {
            for row in (0..batch.rows.len()).filter(|row| batch.rows.time[*row] > w) {
                bins.entry(bin(batch.keys.hashes[row])).or_default().push(saved_record(batch, row, waited));
            }
        }
        for (bin, records) in bins {
            let id = EntryId { hash: u64::from(bin) << 32, check: port as u64 }.within(seq.into());
            into.entry(id, &SavedEntry::Batch(records));
        }
    }
}

struct CaptureWriter<'b> {
    buffer: &'b CaptureBuffer,
    /// Whether overlapping chains are stored apart.
    skips_overlaps: bool,
}

impl CaptureWriter<'_> {
    fn captures(&self, slot: usize, chain: CaptureChain) -> Vec<SavedCapture> {
        if self.skips_overlaps && self.buffer.overlaps(slot) {
            return Vec::new();
        }
        self.buffer.records(slot, chain).into_iter().map(|node| SavedCapture::of(self.buffer, slot, node)).collect()
    }
}

fn saved_followers(runs: &Runs, writer: &CaptureWriter, leader: u32) -> Vec<SavedFollower> {
    let buffer = writer.buffer;
    let of_leader = runs.chains(leader);
    let follower = |run: u32| {
        let captured = runs.chains(run).iter().enumerate().map(|(slot, chain)| match chain.last {
            NONE if chain.first != NONE => {
                let before = CaptureChain { first: of_leader[slot].first, last: chain.first };
                FollowerCaptures::Behind(buffer.count(slot, before) - 1)
            }
            _ => FollowerCaptures::Own(writer.captures(slot, *chain)),
        });
        let at = runs.get(run);
        SavedFollower {
            creation: at.creation,
            began: at.began,
            cause: at.cause,
            start: at.start,
            state: at.state,
            captured: captured.collect(),
        }
    };
    runs.followers(leader).map(follower).collect()
}

fn saved_run(runs: &Runs, writer: &CaptureWriter, run: u32) -> SavedRun {
    let slot = |(slot, &chain): (usize, &CaptureChain)| writer.captures(slot, chain);
    let at = runs.get(run);
    SavedRun {
        creation: at.creation,
        began: at.began,
        cause: at.cause,
        start: at.start,
        last: at.last,
        filled: at.filled,
        state: at.state,
        key: at.key.as_deref().cloned(),
        captured: runs.chains(run).iter().enumerate().map(slot).collect(),
    }
}

pub fn saved_record(batch: &EventBatch, row: usize, waited: &WaitedRecords) -> SavedRecord {
    let rows = &batch.rows;
    SavedRecord {
        port: batch.port as u32,
        seq: batch.seq,
        pos: rows.pos[row],
        tag: rows.tag(row),
        place: batch.places[row],
        has_waited: waited.is_marked(rows.time[row]),
        time: rows.time[row],
        event: rows.event.get(row).clone(),
        values: rows.columns.iter().map(|column| column.get(row)).collect(),
        whole: rows.whole.as_ref().map(|whole| whole.get(row)),
        released: rows.released.as_ref().map(|released| released[row]),
        cause: batch.causes.get(row).copied().unwrap_or(0),
        mask: Some(batch.masks[row]),
        lacking: batch.lacking.clone(),
    }
}

fn add_partition(
    detector: &mut SequenceDetector,
    stored: SavedPartition,
    slots: &[SavedSlot],
) -> Result<(), SnapshotError> {
    let SavedPartition { key, runs, reported, overlaps, assignments, reserves } = stored;
    // Two keys may come from different peers, which number their records independently.
    detector.store.buffer.set_restoring(true);
    let partition = detector.store.runs.add_partition(hash_values(&key), key);
    for reported in &reported {
        detector.moment = detector.moment.max(reported.moment);
        detector.event = detector.event.max(reported.events.last().copied().unwrap_or_default());
    }
    if !reported.is_empty() {
        detector.store.runs.partition_mut(partition).reported = Some(Box::new(ReportedMatches(reported)));
    }
    let restored = overlaps.into_iter().map(|saved| RestoredOverlaps::new(detector, partition, saved, slots));
    let mut overlaps = restored.collect::<Result<Vec<_>, _>>()?;
    let automaton = detector.automaton.clone();
    let mut assignments = assignments.into_iter().peekable();
    let mut reserves = reserves.into_iter().peekable();
    for (index, (run, followers)) in (0..).zip(runs) {
        let leader = add_run(detector, partition, run, slots)?;
        overlaps.iter_mut().try_for_each(|of| of.assign(&mut detector.store, leader))?;
        detector.store.reindex(leader, usize::MAX, &automaton, &mut detector.interpreter);
        detector.schedule_wait(leader);
        if let Some((_, reserves)) = reserves.next_if(|(run, _)| *run == index) {
            detector.store.runs.add_reserves(leader, reserves);
        }
        while let Some(assignment) = assignments.next_if(|assignment| assignment.run == index) {
            assignment.restore(detector, leader, slots)?;
        }
        let chains = detector.store.runs.chains(leader).iter().enumerate().filter(|_| !followers.is_empty());
        let records: Vec<Vec<u32>> = chains.map(|(slot, chain)| detector.store.buffer.records(slot, *chain)).collect();
        for follower in followers {
            let run = add_follower(detector, leader, &records, follower, slots)?;
            overlaps.iter_mut().try_for_each(|of| of.assign(&mut detector.store, run))?;
        }
    }
    for restored in overlaps {
        restored.finish(&mut detector.store, partition);
    }
    Ok(())
}

/// Restores this peer's share of a snapshot that was taken at watermark `w`.
pub fn read(
    detector: &mut SequenceDetector,
    queue: &mut RecordQueue,
    from: &SnapshotReader<'_>,
    w: i64,
    then: &SavedColumns,
    context: &OperatorContext,
) -> Result<(), SnapshotError> {
    let now = columns(context);
    let since = from.resume_point().filter(|_| *then == now);
    let ports = column_mapping(&then.0, &now.0, 0, from);
    let slots = column_mapping(&then.1, &now.1, now.0.len(), from);
    let automaton = detector.automaton.clone();
    let edited = from.edit().map(|edit| EditedSequence::new(&automaton, edit, &slots, w, context));
    let was_empty = detector.store.runs.allocated() == 0;
    let mut waiting: BTreeMap<(usize, u64), Vec<SavedRecord>> = BTreeMap::new();
    let mut wait = |record: SavedRecord| waiting.entry((record.port as usize, record.seq)).or_default().push(record);
    from.each(|saved: SavedEntry| {
        match saved {
            SavedEntry::Partition(mut partition) => {
                if let Some(edited) = &edited {
                    partition = edited.adapt(partition)?;
                }
                if !partition.runs.is_empty() {
                    add_partition(detector, partition, &slots)?;
                }
            }
            SavedEntry::Waiting(record) => wait(record),
            SavedEntry::Batch(records) => {
                for record in records.into_iter().filter(|record| record.time > w) {
                    wait(record);
                }
            }
            SavedEntry::Absences(saved) => _ = detector.absences.as_mut().ok_or(SnapshotError::Damaged)?.restore(saved),
            SavedEntry::Trends(saved) => detector.trends.as_mut().ok_or(SnapshotError::Damaged)?.restore(saved),
            SavedEntry::Context(saved) => {
                detector.forecaster.as_mut().ok_or(SnapshotError::Damaged)?.contexts.restore(saved);
            }
            SavedEntry::Model(model) if model.tree.is_valid() => {
                detector.forecaster.as_mut().ok_or(SnapshotError::Damaged)?.model = *model;
            }
            SavedEntry::Model(_) => return Err(SnapshotError::Damaged),
        }
        Ok(())
    })?;
    detector.store.buffer.set_restoring(false);
    detector.store.runs.resume_from(since);
    if let Some(absences) = &mut detector.absences {
        absences.resume_from(since);
    }
    if let Some(trends) = &mut detector.trends {
        trends.keys.resume_from(since);
    }
    if let Some(of) = &mut detector.forecaster {
        of.contexts.resume_from(since);
    }
    if was_empty {
        detector.merge_deadlines(FOREVER);
    }
    if waiting.is_empty() {
        return Ok(());
    }
    for record in waiting.values().flatten().filter(|record| record.has_waited) {
        detector.waited.mark(record.time);
    }
    for ((port, seq), records) in waiting {
        let columns = ports.get(port).ok_or(SnapshotError::Damaged)?;
        let was_stored =
            |place: &Option<usize>| place.is_some_and(|place| !records[0].lacking.contains(&(place as u32)));
        let restored = RestoredBatch {
            port,
            seq,
            masks: records.iter().map(|record| record.mask).collect(),
            places: records.iter().map(|record| record.place).collect(),
            causes: records.iter().map(|record| record.cause).collect(),
            lacking: (0..).zip(columns).filter(|(_, place)| !was_stored(place)).map(|(column, _)| column).collect(),
            rows: rows(records, columns),
        };
        let batch = queue.restore(restored, since);
        detector.waited.add(&batch, &detector.automaton);
    }
    queue.sort();
    Ok(())
}

/// For each column of a slot, its index in the snapshot.
pub type SavedSlot = Vec<Option<usize>>;

fn new_run(detector: &mut SequenceDetector, new: NewRun) -> Result<u32, SnapshotError> {
    if new.state as usize >= detector.automaton.states.len() {
        return Err(SnapshotError::Damaged);
    }
    detector.moment = detector.moment.max(new.creation);
    let run = detector.store.runs.add(new);
    detector.add_deadline(run);
    Ok(run)
}

fn add_captures(detector: &mut SequenceDetector, run: u32, slot: usize, records: Vec<SavedCapture>, saved: &SavedSlot) {
    let mut chain = CaptureChain::EMPTY;
    let partition = detector.store.runs.get(run).partition;
    detector.store.runs.partition_mut(partition).captured += records.len() as u32;
    for record in records {
        chain = record.restore(detector, slot, chain, saved);
    }
    *detector.store.runs.chain_mut(run, slot) = chain;
}

fn add_run(
    detector: &mut SequenceDetector,
    partition: u32,
    saved: SavedRun,
    slots: &[SavedSlot],
) -> Result<u32, SnapshotError> {
    let SavedRun { creation, began, cause, start, last, filled, state, key, captured } = saved;
    let run =
        new_run(detector, NewRun { creation, began, cause, time: start, state, partition, key: key.map(Box::new) })?;
    let at = detector.store.runs.get_mut(run);
    (at.last, at.filled) = (last, filled);
    for (slot, (records, columns)) in captured.into_iter().zip(slots).enumerate() {
        add_captures(detector, run, slot, records, columns);
    }
    Ok(run)
}

/// `of_leader` has the leader's records, by slot.
fn add_follower(
    detector: &mut SequenceDetector,
    leader: u32,
    of_leader: &[Vec<u32>],
    saved: SavedFollower,
    slots: &[SavedSlot],
) -> Result<u32, SnapshotError> {
    let SavedFollower { creation, began, cause, start, state, captured } = saved;
    let partition = detector.store.runs.get(leader).partition;
    let run = new_run(detector, NewRun { creation, began, cause, time: start, state, partition, key: None })?;
    for (slot, (captured, columns)) in captured.into_iter().zip(slots).enumerate() {
        match captured {
            FollowerCaptures::Own(records) => add_captures(detector, run, slot, records, columns),
            FollowerCaptures::Behind(count) => {
                let first = *of_leader[slot].get(count as usize).ok_or(SnapshotError::Damaged)?;
                *detector.store.runs.chain_mut(run, slot) = CaptureChain { first, last: NONE };
            }
        }
    }
    detector.store.runs.unlink(run);
    detector.store.link_follower(run, leader);
    Ok(run)
}

/// Records of one port and chunk as rows.
fn rows(records: Vec<SavedRecord>, places: &[Option<usize>]) -> Rows {
    let column =
        |place: &Option<usize>| from_values(records.iter().map(|record| value(&record.values, *place)).collect());
    let wholes: Option<Vec<Value>> = records.iter().map(|record| record.whole.clone()).collect();
    let released: Option<Vec<Released>> = records.iter().map(|record| record.released).collect();
    Rows {
        pos: Arc::new(records.iter().map(|record| record.pos).collect()),
        time: Arc::new(records.iter().map(|record| record.time).collect()),
        event: EventTypes::Each(Arc::new(records.iter().map(|record| record.event.clone()).collect())),
        columns: places.iter().map(column).collect(),
        whole: wholes.map(|wholes| Whole::Values(Arc::new(wholes))),
        released: released.map(Arc::new),
        rank: None,
        tags: Some(Arc::new(records.iter().map(|record| record.tag).collect())),
    }
}
