//! The stored records of one join input: the referenced columns and per-record metadata.

use super::capacity::{retain, trim};
use super::cells::Cells;
use crate::column::Column;
use crate::state::arrival::Arrival;
use crate::state::heap_size::heap_size;
use serde::{Deserialize, Serialize};

/// Records of a batch, ready to be kept.
#[derive(Default)]
pub struct NewRecords {
    /// One per cell of the input.
    pub columns: Vec<Column>,
    /// Event times.
    pub time: Vec<i64>,
    /// The arrival position of each record in the run.
    pub began: Vec<Arrival>,
    /// For each class that the input has a value in, the hash of it.
    pub hashes: Vec<Vec<u64>>,
    /// Their [short](crate::batch::RecordCause::short) causes. Those that are missing at the end are 0.
    pub causes: Vec<u64>,
}

/// Records that are kept, by row number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredRecords {
    /// As in [`NewRecords`].
    pub cells: Vec<Cells>,
    /// As in [`NewRecords`].
    pub time: Vec<i64>,
    /// As in [`NewRecords`].
    pub began: Vec<Arrival>,
    /// As in [`NewRecords`].
    pub hashes: Vec<Vec<u64>>,
    /// As in [`NewRecords`].
    pub causes: Vec<u64>,
}

heap_size!(StoredRecords { cells, time, began, hashes, causes });

fn causes_of<'c>(causes: &'c [u64], rows: &'c [u32]) -> impl Iterator<Item = u64> + 'c {
    let rows = if causes.is_empty() { &[] } else { rows };
    rows.iter().map(|row| causes.get(*row as usize).copied().unwrap_or(0))
}

impl StoredRecords {
    pub fn new(cells: usize, classes: usize) -> StoredRecords {
        StoredRecords {
            cells: vec![Cells::default(); cells],
            hashes: vec![Vec::new(); classes],
            ..StoredRecords::default()
        }
    }

    /// Number of records.
    pub fn len(&self) -> usize {
        self.time.len()
    }

    /// Returns a number that identifies a record in every run.
    pub fn cause(&self, row: usize) -> u64 {
        self.began[row].cause_or_own(self.causes.get(row).copied().unwrap_or(0))
    }

    /// Appends rows of a batch.
    pub fn append(&mut self, new_records: &NewRecords, rows: &[u32]) {
        for (cells, column) in self.cells.iter_mut().zip(&new_records.columns) {
            cells.append(column, rows);
        }
        if !new_records.causes.is_empty() {
            self.causes.resize(self.time.len(), 0);
            self.causes.extend(causes_of(&new_records.causes, rows));
        }
        self.time.extend(rows.iter().map(|&row| new_records.time[row as usize]));
        self.began.extend(rows.iter().map(|&row| new_records.began[row as usize]));
        for (hashes, more) in self.hashes.iter_mut().zip(&new_records.hashes) {
            hashes.extend(rows.iter().map(|&row| more[row as usize]));
        }
    }

    /// The records with these numbers, in this order.
    pub fn gather(&self, rows: &[u32]) -> NewRecords {
        NewRecords {
            columns: self.cells.iter().map(|cells| cells.gather(rows)).collect(),
            time: rows.iter().map(|&row| self.time[row as usize]).collect(),
            began: rows.iter().map(|&row| self.began[row as usize]).collect(),
            hashes: self.hashes.iter().map(|all| rows.iter().map(|&row| all[row as usize]).collect()).collect(),
            causes: causes_of(&self.causes, rows).collect(),
        }
    }

    /// Copies the records with these indices into a new store.
    pub fn pick(&self, rows: &[u32]) -> StoredRecords {
        let mut picked = StoredRecords::new(self.cells.len(), self.hashes.len());
        picked.append(&self.gather(rows), &(0..rows.len() as u32).collect::<Vec<_>>());
        picked
    }

    /// Keeps only the records with these ascending indices.
    pub fn retain(&mut self, rows: &[u32]) {
        for cells in &mut self.cells {
            cells.retain(rows);
        }
        self.causes = causes_of(&self.causes, rows).collect();
        retain(&mut self.time, rows);
        retain(&mut self.began, rows);
        for hashes in &mut self.hashes {
            retain(hashes, rows);
        }
    }

    /// Removes the first `count` records.
    pub fn trim(&mut self, count: usize) {
        for cells in &mut self.cells {
            cells.trim(count);
        }
        let with_cause = count.min(self.causes.len());
        trim(&mut self.causes, with_cause);
        trim(&mut self.time, count);
        trim(&mut self.began, count);
        for hashes in &mut self.hashes {
            trim(hashes, count);
        }
    }
}
