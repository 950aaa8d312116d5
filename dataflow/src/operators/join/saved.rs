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
use super::reorder_buffer::{ReorderBuffer, WaitingPart, WaitingRecord};
use super::{Join, is_expired};
use crate::interface::OperatorContext;
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::state::EntryId;
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::{self, BINS, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use rarog_plan::identity::StateEdit;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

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

/// Records of one input and bin. In an entry, the sequence numbers of stored records follow it.
#[derive(Serialize, Deserialize)]
pub struct SavedRecords {
    pub input: u32,
    pub records: StoredRecords,
    /// For an outer side, whether each record has matched.
    pub matched: Vec<bool>,
    /// For buffered records, their sort keys.
    pub places: Option<Vec<WaitingRecord>>,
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
    /// The sequence numbers.
    numbers: Vec<u64>,
}

/// Writes a part of a bin's state. `within` distinguishes it from the bin's other increments.
fn write(into: &mut SnapshotWriter, bin: usize, within: u64, part: SavedRecords, numbers: &[u64]) {
    if part.records.len() == 0 {
        return;
    }
    let hash = (bin as u64) << 32;
    match into.changes() {
        None => into.keyed(hash, &(part, numbers)),
        Some(_) => {
            let kind = u64::from(part.input) << 1 | u64::from(part.places.is_some());
            into.entry(EntryId { hash, check: kind }.within(within.into()), &(part, numbers));
        }
    }
}

impl Join {
    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        let snapshot = into.changes().unwrap_or_default();
        for (input, join_input) in self.layout.inputs.iter().enumerate() {
            let rows = self.sides[input].take_changed(into);
            let side = &self.sides[input];
            for (bin, rows) in by_bin(rows.into_iter(), join_input, &side.records).into_iter().enumerate() {
                let (part, numbers) = self.saved_rows(input, &rows);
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

    fn sources(&self, context: &OperatorContext) -> Vec<Vec<SavedSource>> {
        self.layout.inputs.iter().enumerate().map(|(input, join_input)| sources(input, join_input, context)).collect()
    }

    fn saved_rows(&self, input: usize, rows: &[u32]) -> (SavedRecords, Vec<u64>) {
        let side = &self.sides[input];
        let matched = rows.iter().filter_map(|row| side.matched.get(*row as usize).copied()).collect();
        let numbers = rows.iter().map(|row| side.entered[*row as usize]).collect();
        (SavedRecords { input: input as u32, records: side.records.pick(rows), matched, places: None }, numbers)
    }

    fn saved_waiting(&self, input: u32, places: Vec<WaitingRecord>) -> SavedRecords {
        let records =
            self.waiting.records(input as usize).pick(&places.iter().map(|place| place.row).collect::<Vec<_>>());
        SavedRecords { input, records, matched: Vec::new(), places: Some(places) }
    }

    /// Returns the test whether the records with some time have expired, and were reported if they had no match.
    fn has_left(&self) -> impl Fn(i64) -> bool + use<> {
        let window = self.earlier_window.unwrap_or(self.window);
        let watermark = self.watermark;
        move |time| is_expired(time.saturating_add(window), watermark)
    }

    fn hash_of(&self, place: &WaitingRecord) -> u64 {
        let input = place.input as usize;
        self.layout.inputs[input].key_hash(self.waiting.records(input), place.row as usize)
    }

    /// Writes the buffered records of one input.
    fn save_waiting(&self, waiting: Vec<WaitingRecord>, into: &mut SnapshotWriter) {
        let Some(WaitingRecord { input, chunk, .. }) = waiting.first().copied() else { return };
        let mut places = vec![Vec::new(); BINS];
        for place in waiting {
            places[usize::from(snapshot::bin(self.hash_of(&place)))].push(place);
        }
        for (bin, places) in places.into_iter().enumerate() {
            write(into, bin, chunk, self.saved_waiting(input, places), &[]);
        }
    }

    pub(super) fn restore_state(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let (saved, earlier_window): (Vec<Vec<SavedSource>>, Option<i64>) = from.common()?;
        self.watermark = from.clock.watermark;
        if saved.len() != self.sides.len() {
            return Err(SnapshotError::Incompatible(format!(
                "it joins {} inputs, not {}",
                saved.len(),
                self.sides.len()
            )));
        }
        let mut held: Vec<Vec<HeldRecords>> = self.sides.iter().map(|_| Vec::new()).collect();
        let mut waiting = Vec::new();
        let current = self.sources(context).into_iter().enumerate();
        let stored =
            |(input, sources): (usize, Vec<_>)| sources.into_iter().map(|of| stored_as(of, input, from)).collect();
        let current: Vec<Vec<Option<SavedSource>>> = current.map(stored).collect();
        self.earlier_window = earlier_window.or(from.edit().and_then(StateEdit::earlier_expiry));
        from.each(|(mut part, numbers): (SavedRecords, Vec<u64>)| {
            let input = part.input as usize;
            let join_input = self.layout.inputs.get(input).ok_or(SnapshotError::Damaged)?;
            realign(&mut part.records, &saved[input], &current[input], join_input)?;
            match part.places {
                Some(places) if places.len() == part.records.len() => {
                    let rows = (0..places.len() as u32).filter(|row| places[*row as usize].time > from.clock.records);
                    let rows: Vec<u32> = rows.collect();
                    let places = rows.iter().map(|row| places[*row as usize]).collect();
                    waiting.push(WaitingPart { input, records: part.records.pick(&rows), places });
                }
                Some(_) => return Err(SnapshotError::Damaged),
                None => held[input].push(HeldRecords { records: part.records, matched: part.matched, numbers }),
            }
            Ok(())
        })?;
        let mut buffer = ReorderBuffer::new(&self.layout.inputs);
        buffer.restore(waiting, from.resume_point());
        self.waiting.extend(buffer);
        for (input, parts) in held.into_iter().enumerate() {
            self.restore_side(input, parts)?;
            self.sides[input].resume_from(from.resume_point());
        }
        Ok(())
    }

    /// Restores the stored records of all bins in time order. Records with the same key share a bin and keep their
    /// order.
    fn restore_side(&mut self, input: usize, parts: Vec<HeldRecords>) -> Result<(), SnapshotError> {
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
        if numbers.len() != all.len() {
            return Err(SnapshotError::Damaged);
        }
        // Without saved flags, no record is known to have matched.
        matched.resize(all.len(), false);
        let is_held = |row: &u32| !self.has_left()(all.time[*row as usize]);
        let mut order: Vec<u32> = (0..all.len() as u32).filter(is_held).collect();
        // This tuple identifies a record.
        let place = |row: u32| {
            let row = row as usize;
            (all.time[row], all.began[row], numbers[row], join_input.key_hash(&all, row))
        };
        order.sort_by_cached_key(|row| place(*row));
        order.dedup_by(|again, row| {
            let is_same = place(*again) == place(*row);
            if is_same && is_kept {
                matched[*row as usize] |= matched[*again as usize];
            }
            is_same
        });
        let side = &mut self.sides[input];
        side.append_saved(
            &all.gather(&order),
            is_kept.then(|| order.iter().map(|row| matched[*row as usize]).collect()),
        );
        // Restored records precede all future ones.
        for row in order {
            let number = numbers[row as usize];
            side.enter(join_input, number);
            self.entered = self.entered.max(number + 1);
        }
        Ok(())
    }
}

impl KeyedState for Join {
    fn key_hashes(&self) -> Vec<u64> {
        let mut hashes: Vec<u64> = self.waiting.places().map(|place| self.hash_of(&place)).collect();
        for (side, join_input) in self.sides.iter().zip(&self.layout.inputs) {
            let is_held = |row: &usize| !self.has_left()(side.records.time[*row]);
            let rows = (side.front..side.records.len()).filter(is_held);
            hashes.extend(rows.map(|row| join_input.key_hash(&side.records, row)));
        }
        hashes
    }

    fn key_bytes(&self, _: u64) -> usize {
        0
    }

    fn shared_bytes(&self) -> usize {
        self.heap_bytes()
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&(self.sources(context), self.earlier_window));
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for (input, (side, join_input)) in self.sides.iter().zip(&self.layout.inputs).enumerate() {
            let end = |row: u32| side.records.time[row as usize].saturating_add(self.window);
            let mut held = side.rows_of(keys, join_input);
            held.retain(|(_, row)| !self.has_left()(side.records.time[*row as usize]));
            for of_key in held.chunk_by(|one, other| one.0 == other.0) {
                let rows: Vec<u32> = of_key.iter().map(|(_, row)| *row).collect();
                // Only the expiry of an unmatched record has a result. Otherwise the key is loaded once, to be removed.
                let unmatched = rows.iter().filter(|row| side.matched.get(**row as usize) == Some(&false));
                let due = unmatched.map(|row| end(*row)).min().or_else(|| rows.iter().map(|row| end(*row)).max());
                let due = due.map(|end| i128::from(end) + 1);
                into.push(of_key[0].0, KeyFacts::new(due, rows.len()), &self.saved_rows(input, &rows));
            }
        }
        let waiting = self.waiting.places().map(|place| (self.hash_of(&place), place.input, place));
        let mut waiting: Vec<_> = waiting.filter(|(hash, ..)| keys.contains(*hash)).collect();
        waiting.sort_unstable();
        for of_key in waiting.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1)) {
            let (hash, input, first) = of_key[0];
            let part = self.saved_waiting(input, of_key.iter().map(|(.., place)| *place).collect());
            into.push(hash, KeyFacts::new(Some(first.time.into()), of_key.len()), &(part, [0_u64; 0].as_slice()));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        let has_left = self.has_left();
        let inputs = &self.layout.inputs;
        for (side, join_input) in self.sides.iter_mut().zip(inputs) {
            side.remove_keys(keys, join_input, &has_left);
        }
        self.waiting.retain(|place, records| {
            !keys.contains(inputs[place.input as usize].key_hash(records, place.row as usize))
        });
    }
}

/// Returns the cell of a snapshot that has the values of a current one.
fn stored_as(source: SavedSource, input: usize, from: &SnapshotReader<'_>) -> Option<SavedSource> {
    let SavedSource::Column(name, is_hidden) = source else { return Some(source) };
    Some(SavedSource::Column(from.stored_name(input, &name)?.into(), is_hidden))
}

/// Reorders saved cells to match the current plan. Fields that were not saved are null.
fn realign(
    records: &mut StoredRecords,
    saved: &[SavedSource],
    current: &[Option<SavedSource>],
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
    if saved.iter().map(Some).eq(current.iter().map(Option::as_ref)) {
        return Ok(());
    }
    let cells = |source: &Option<SavedSource>| match saved.iter().position(|other| Some(other) == source.as_ref()) {
        Some(place) => records.cells[place].clone(),
        None if *source == Some(SavedSource::Time) => Cells::times(&records.time),
        None => Cells::Null(rows),
    };
    records.cells = current.iter().map(cells).collect();
    Ok(())
}
