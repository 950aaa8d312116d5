//! Serializes join state: the stored and buffered records of each bin and input, in columnar form.
//!
//! ```text
//! snapshot 7   k: records 1 2 3     each increment is a new part; the watermark expires records, without tombstones
//! snapshot 8   k: records 4 5, and 2 again, which has matched
//! ```
//! Invariant: a record has the same sequence number in every part that contains it, and the number is unique within its
//! bin.

use super::cells::Cells;
use super::layout::{CellSource, JoinInput};
use super::records::StoredRecords;
use super::reorder_buffer::{WaitingPart, WaitingRecord};
use super::{Join, is_expired};
use crate::operators::OperatorContext;
use crate::snapshot::{self, BINS, EntryId, SnapshotError, SnapshotReader, SnapshotWriter};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The format version of incremental snapshots, in which each part's records are followed by their sequence numbers.
pub const CHANGES_VERSION: u32 = 2;

/// Identifies a saved cell, because an edited program may read more or fewer fields.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum SavedSource {
    /// An input column: its name, and whether it is hidden.
    Column(Arc<str>, bool),
    /// A computed key, by its index among the computed keys.
    Key(u32),
    /// The record as a map.
    Whole,
    /// The event time.
    Time,
}

/// Records of one input and bin.
#[derive(Serialize, Deserialize)]
struct SavedRecords {
    input: u32,
    records: StoredRecords,
    /// For an outer side, whether each record has matched.
    matched: Vec<bool>,
    /// For buffered records, their sort keys.
    places: Option<Vec<WaitingRecord>>,
}

fn sources(input: usize, join_input: &JoinInput, context: &OperatorContext) -> Vec<SavedSource> {
    let mut keys = 0..;
    let saved = |source: &CellSource| match source {
        CellSource::Column(column) => {
            let def = &context.input_layout(input).columns[*column as usize];
            SavedSource::Column(def.name.clone(), def.hidden)
        }
        CellSource::Value(_) => SavedSource::Key(keys.next().unwrap_or_default()),
        CellSource::Whole => SavedSource::Whole,
        CellSource::Time => SavedSource::Time,
    };
    join_input.sources.iter().map(saved).collect()
}

/// Rows by the bin of their key.
fn by_bin(rows: impl Iterator<Item = u32>, join_input: &JoinInput, records: &StoredRecords) -> Vec<Vec<u32>> {
    let mut bins = vec![Vec::new(); BINS];
    for row in rows {
        bins[usize::from(snapshot::bin(join_input.key_hash(records, row as usize)))].push(row);
    }
    bins
}

/// Stored records as read from a snapshot.
struct HeldRecords {
    records: StoredRecords,
    matched: Vec<bool>,
    /// The sequence numbers, or empty if the snapshot has none.
    numbers: Vec<u64>,
}

/// Writes a part of a bin's state. `within` distinguishes it from the bin's other increments.
fn write(into: &mut SnapshotWriter, bin: usize, within: u64, part: SavedRecords, numbers: &[u64]) {
    if part.records.len() == 0 {
        return;
    }
    let hash = (bin as u64) << 32;
    match into.changes() {
        None => into.keyed(hash, &part),
        Some(_) => {
            let kind = u64::from(part.input) << 1 | u64::from(part.places.is_some());
            into.entry(EntryId { hash, check: kind }.within(within.into()), &(part, numbers));
        }
    }
}

impl Join {
    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let inputs = || self.layout.inputs.iter().enumerate();
        let columns: Vec<_> = inputs().map(|(input, join_input)| sources(input, join_input, context)).collect();
        into.common(&columns);
        let snapshot = into.changes().unwrap_or_default();
        for (input, join_input) in self.layout.inputs.iter().enumerate() {
            let rows = self.sides[input].take_changed(into);
            let side = &self.sides[input];
            for (bin, rows) in by_bin(rows.into_iter(), join_input, &side.records).into_iter().enumerate() {
                let matched = rows.iter().filter_map(|row| side.matched.get(*row as usize).copied()).collect();
                let numbers: Vec<u64> = rows.iter().map(|row| side.entered[*row as usize]).collect();
                let records = side.records.pick(&rows);
                let part = SavedRecords { input: input as u32, records, matched, places: None };
                write(into, bin, snapshot, part, &numbers);
            }
        }
        let waiting = match into.changes() {
            None => (0..self.sides.len()).map(|input| self.waiting.in_order(input)).collect(),
            Some(_) => self.waiting.take_changed(into),
        };
        for places in waiting {
            self.save_waiting(places, into);
        }
    }

    /// Writes the buffered records of one input.
    fn save_waiting(&self, waiting: Vec<WaitingRecord>, into: &mut SnapshotWriter) {
        let Some(WaitingRecord { input, chunk, .. }) = waiting.first().copied() else { return };
        let join_input = &self.layout.inputs[input as usize];
        let records = self.waiting.records(input as usize);
        let mut places = vec![Vec::new(); BINS];
        for place in waiting {
            places[usize::from(snapshot::bin(join_input.key_hash(records, place.row as usize)))].push(place);
        }
        for (bin, places) in places.into_iter().enumerate() {
            let records = records.pick(&places.iter().map(|place| place.row).collect::<Vec<_>>());
            write(into, bin, chunk, SavedRecords { input, records, matched: Vec::new(), places: Some(places) }, &[]);
        }
    }

    pub(super) fn restore_state(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let saved: Vec<Vec<SavedSource>> = from.common()?;
        let w = from.clock.watermark;
        if saved.len() != self.sides.len() {
            return Err(SnapshotError::Incompatible(format!(
                "it joins {} inputs, not {}",
                saved.len(),
                self.sides.len()
            )));
        }
        let mut held: Vec<Vec<HeldRecords>> = self.sides.iter().map(|_| Vec::new()).collect();
        let mut waiting = Vec::new();
        let mut take = |mut part: SavedRecords, numbers: Vec<u64>| {
            let input = part.input as usize;
            let join_input = self.layout.inputs.get(input).ok_or(SnapshotError::Damaged)?;
            realign(&mut part.records, &saved[input], &sources(input, join_input, context), join_input)?;
            match part.places {
                Some(places) if places.len() == part.records.len() => {
                    let rows = (0..places.len() as u32).filter(|row| places[*row as usize].time > w);
                    let rows: Vec<u32> = rows.collect();
                    let places = rows.iter().map(|row| places[*row as usize]).collect();
                    waiting.push(WaitingPart { input, records: part.records.pick(&rows), places });
                }
                Some(_) => return Err(SnapshotError::Damaged),
                None => held[input].push(HeldRecords { records: part.records, matched: part.matched, numbers }),
            }
            Ok(())
        };
        match from.version() {
            CHANGES_VERSION => from.each(|(part, numbers)| take(part, numbers)),
            _ => from.each(|part| take(part, Vec::new())),
        }?;
        self.waiting.restore(waiting, from.resume_point());
        for (input, parts) in held.into_iter().enumerate() {
            self.restore_side(input, parts, w)?;
            self.sides[input].resume_from(from.resume_point());
        }
        Ok(())
    }

    /// Restores the stored records of all bins in time order. Records with the same key share a bin and keep their
    /// order.
    fn restore_side(&mut self, input: usize, parts: Vec<HeldRecords>, w: i64) -> Result<(), SnapshotError> {
        let join_input = &self.layout.inputs[input];
        let is_kept = self.is_outer[input];
        let mut all = StoredRecords::new(join_input.sources.len(), join_input.classes.len());
        let mut matched = Vec::new();
        let mut numbers = Vec::new();
        for part in parts {
            let rows: Vec<u32> = (0..part.records.len() as u32).collect();
            all.append(&part.records.gather(&rows), &rows);
            matched.extend(part.matched);
            numbers.extend(part.numbers);
        }
        let is_numbered = !numbers.is_empty();
        if is_numbered && numbers.len() != all.len() {
            return Err(SnapshotError::Damaged);
        }
        // Without saved flags, no record is known to have matched.
        matched.resize(all.len(), false);
        let is_held = |row: &u32| !is_expired(all.time[*row as usize].saturating_add(self.window), w);
        let mut order: Vec<u32> = (0..all.len() as u32).filter(is_held).collect();
        // This tuple identifies a record.
        let place = |row: u32| {
            let row = row as usize;
            let identity = is_numbered.then(|| (numbers[row], join_input.key_hash(&all, row)));
            (all.time[row], all.began[row], identity)
        };
        order.sort_by_cached_key(|row| place(*row));
        if is_numbered {
            order.dedup_by(|again, row| {
                let is_same = place(*again) == place(*row);
                if is_same && is_kept {
                    matched[*row as usize] |= matched[*again as usize];
                }
                is_same
            });
        }
        let side = &mut self.sides[input];
        side.append(&all.gather(&order), &(0..order.len() as u32).collect::<Vec<_>>(), is_kept);
        if is_kept {
            side.matched = order.iter().map(|row| matched[*row as usize]).collect();
        }
        // Restored records precede all future ones.
        for row in order {
            let number = numbers.get(row as usize).copied().unwrap_or(self.entered);
            side.enter(join_input, number);
            self.entered = self.entered.max(number + 1);
        }
        Ok(())
    }
}

/// Reorders saved cells to match the current plan. Fields that were not saved are null.
fn realign(
    records: &mut StoredRecords,
    saved: &[SavedSource],
    current: &[SavedSource],
    join_input: &JoinInput,
) -> Result<(), SnapshotError> {
    let rows = records.len();
    let fits = records.cells.len() == saved.len()
        && records.cells.iter().all(|cells| cells.len() == rows)
        && records.hashes.iter().all(|hashes| hashes.len() == rows)
        && records.began.len() == rows;
    if !fits {
        return Err(SnapshotError::Damaged);
    }
    if records.hashes.len() != join_input.classes.len() {
        return Err(SnapshotError::Incompatible("it was written for different join conditions".into()));
    }
    let mut cells: Vec<Option<Cells>> = std::mem::take(&mut records.cells).into_iter().map(Some).collect();
    let place = |source: &SavedSource| saved.iter().position(|other| other == source);
    let mut take = |source: &SavedSource| {
        let missing = || if *source == SavedSource::Time { Cells::times(&records.time) } else { Cells::Null(rows) };
        place(source).and_then(|place| cells[place].take()).unwrap_or_else(missing)
    };
    records.cells = current.iter().map(&mut take).collect();
    Ok(())
}
