//! Buffers records until the watermark reaches them, and releases them in (time, arrival) order.

use super::capacity::RETAINED_CAPACITY;
use super::layout::JoinInput;
use super::records::{NewRecords, StoredRecords};
use crate::state::changed_batches::{self, WrittenBatch};
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotWriter;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// The buffer is compacted once released rows outnumber buffered ones by this many.
const TRIM_ROWS: usize = if cfg!(test) { 8 } else { 1024 };

/// A buffered record. It sorts in release order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaitingRecord {
    /// Event time.
    pub time: i64,
    /// The [order](crate::batch::Chunk::order) of its chunk.
    pub chunk: u64,
    /// Position in the chunk.
    pub pos: u64,
    /// Its order among the rows derived from the same source record.
    pub order: u32,
    /// Row among the records of its input.
    pub row: u32,
    pub input: u32,
}

/// Buffered records of one input, as read from a snapshot.
pub struct WaitingPart {
    pub input: usize,
    pub records: StoredRecords,
    pub places: Vec<WaitingRecord>,
}

/// Records of all inputs.
#[derive(Default)]
pub struct ReorderBuffer {
    records: Vec<StoredRecords>,
    places: BinaryHeap<Reverse<WaitingRecord>>,
    /// The snapshot that last wrote each batch, keyed by input and chunk.
    written: BTreeMap<(u32, u64), u64>,
}

heap_size!(ReorderBuffer { records, places });

impl ReorderBuffer {
    pub fn new(inputs: &[JoinInput]) -> ReorderBuffer {
        let records = inputs
            .iter()
            .map(|join_input| StoredRecords::new(join_input.sources.len(), join_input.classes.len()))
            .collect();
        ReorderBuffer { records, places: BinaryHeap::new(), written: BTreeMap::new() }
    }

    /// Number of records.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Returns the earliest buffered event time.
    pub fn first(&self) -> Option<i64> {
        self.places.peek().map(|Reverse(place)| place.time)
    }

    /// Buffers rows of one input. `places` has their sort keys, whose row numbers are reassigned.
    pub fn push(&mut self, input: usize, new_records: &NewRecords, rows: &[u32], places: &[WaitingRecord]) {
        let first = self.records[input].len() as u32;
        self.records[input].append(new_records, rows);
        self.places.extend(places.iter().zip(first..).map(|(place, row)| Reverse(WaitingRecord { row, ..*place })));
    }

    /// Releases the records that the watermark has reached. Returns them per input, and all their sort keys in order.
    pub fn release(&mut self, w: i64) -> (Vec<NewRecords>, Vec<WaitingRecord>) {
        let mut places = Vec::new();
        while self.places.peek().is_some_and(|Reverse(place)| place.time <= w) {
            places.extend(self.places.pop().map(|Reverse(place)| place));
        }
        let new_records = self.gather(&places);
        if self.places.is_empty() {
            for records in &mut self.records {
                records.trim(records.len());
            }
            self.places.shrink_to(RETAINED_CAPACITY);
        } else if self.records.iter().map(StoredRecords::len).sum::<usize>() > 2 * self.places.len() + TRIM_ROWS {
            self.compact();
        }
        (new_records, places)
    }

    /// Returns the buffered records of an input, in release order.
    pub fn in_order(&self, input: usize) -> Vec<WaitingRecord> {
        let of_input = self.places.iter().filter(|Reverse(place)| place.input == input as u32);
        let mut places: Vec<WaitingRecord> = of_input.map(|Reverse(place)| *place).collect();
        places.sort_unstable();
        places
    }

    /// Records of an input, by their rows.
    pub fn records(&self, input: usize) -> &StoredRecords {
        &self.records[input]
    }

    /// Returns the records that an incremental snapshot must write, in complete batches per input and chunk.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<Vec<WaitingRecord>> {
        let mut batches: BTreeMap<(u32, u64), (usize, Option<u64>)> = BTreeMap::new();
        for Reverse(place) in &self.places {
            batches.entry((place.input, place.chunk)).or_default().0 += 1;
        }
        for (batch, (_, written)) in &mut batches {
            *written = self.written.get(batch).copied();
        }
        let of_batches = batches.values_mut().map(|(records, written)| WrittenBatch { records: *records, written });
        let taken = changed_batches::take_changed(of_batches.collect(), into);
        self.written = batches.iter().filter_map(|(batch, (_, written))| Some((*batch, (*written)?))).collect();
        let keys: Vec<(u32, u64)> = batches.into_keys().collect();
        let mut taken: BTreeMap<(u32, u64), Vec<WaitingRecord>> =
            taken.into_iter().map(|batch| (keys[batch], Vec::new())).collect();
        for Reverse(place) in &self.places {
            taken.entry((place.input, place.chunk)).and_modify(|places| places.push(*place));
        }
        taken.into_values().collect()
    }

    /// Returns the buffered records, in no order.
    pub fn places(&self) -> impl Iterator<Item = WaitingRecord> {
        self.places.iter().map(|Reverse(place)| *place)
    }

    /// Drops the records that fail a test.
    pub fn retain(&mut self, is_kept: impl Fn(&WaitingRecord, &StoredRecords) -> bool) {
        self.places.retain(|Reverse(place)| is_kept(place, &self.records[place.input as usize]));
        self.compact();
    }

    /// Adds the records of a buffer that has other keys.
    pub fn extend(&mut self, other: ReorderBuffer) {
        if self.len() == 0 {
            *self = other;
            return;
        }
        for (input, records) in other.records.iter().enumerate() {
            let places = other.in_order(input);
            let rows: Vec<u32> = places.iter().map(|place| place.row).collect();
            self.push(input, &records.gather(&rows), &(0..rows.len() as u32).collect::<Vec<_>>(), &places);
        }
    }

    /// Restores an empty buffer. `written` is a lower bound on the incremental snapshot that wrote the parts.
    pub fn restore(&mut self, parts: Vec<WaitingPart>, written: Option<u64>) {
        let mut saved = Vec::new();
        for WaitingPart { input, records, places } in parts {
            let first = self.records[input].len() as u32;
            let rows: Vec<u32> = (0..records.len() as u32).collect();
            self.records[input].append(&records.gather(&rows), &rows);
            saved.extend(places.into_iter().map(|place| WaitingRecord { input: input as u32, ..place }).zip(first..));
        }
        self.written.extend(saved.iter().filter_map(|(place, _)| Some(((place.input, place.chunk), written?))));
        // The saved row numbers order the results of one record.
        saved.sort_unstable();
        self.keep(saved.into_iter().map(|(place, row)| WaitingRecord { row, ..place }).collect());
    }

    fn gather(&self, places: &[WaitingRecord]) -> Vec<NewRecords> {
        let mut rows = vec![Vec::new(); self.records.len()];
        for place in places {
            rows[place.input as usize].push(place.row);
        }
        self.records.iter().zip(&rows).map(|(records, rows)| records.gather(rows)).collect()
    }

    /// Drops the rows of released records.
    fn compact(&mut self) {
        let mut places: Vec<WaitingRecord> = self.places.drain().map(|Reverse(place)| place).collect();
        places.sort_unstable();
        self.keep(places);
    }

    /// Keeps only these records, and renumbers their rows in this order.
    fn keep(&mut self, mut places: Vec<WaitingRecord>) {
        let kept = self.gather(&places);
        for (records, new_records) in self.records.iter_mut().zip(kept) {
            *records = StoredRecords::new(records.cells.len(), records.hashes.len());
            records.append(&new_records, &(0..new_records.time.len() as u32).collect::<Vec<_>>());
        }
        let mut next = vec![0u32; self.records.len()];
        for place in &mut places {
            let next = &mut next[place.input as usize];
            place.row = *next;
            *next += 1;
        }
        self.places = places.into_iter().map(Reverse).collect();
    }
}
