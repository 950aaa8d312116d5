//! What a row derives from, in terms that are the same in every run. The id of an output is a hash of its cause.
//!
//! ```text
//!  record ──► filter ──► process ──► lookup (waits) ──► merge ──► output
//!  its bytes             + index     stores the cause   + input
//!  and position
//! ```
//! A chunk knows the causes of its records. A row only notes the branches that it has taken, until an operator holds it or
//! fires it, and gives it a cause of its own.
//!
//! Invariant: a cause does not depend on chunks, threads, workers, or on whether a row has waited.

use super::{Rows, phase};
use rarog_plan::hash::hash128;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecordCause(#[serde(with = "postcard::fixint::le")] pub u128);

impl RecordCause {
    pub fn of<const N: usize>(numbers: [u64; N]) -> RecordCause {
        let (high, low) = hash128(numbers.map(u64::to_le_bytes).as_flattened());
        RecordCause(u128::from(high) << 64 | u128::from(low))
    }

    pub fn halves(self) -> [u64; 2] {
        [(self.0 >> 64) as u64, self.0 as u64]
    }

    /// Returns a hash that is not 0, for state that also has the record's time.
    pub fn short(self, port: usize) -> u64 {
        let [high, low] = self.halves();
        RecordCause::of([high, low, port as u64]).0 as u64 | 1
    }
}

/// The cause of a row. It is equal to any other, because it has no effect on the order of rows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[repr(C, packed)]
pub struct RowCause {
    high: u64,
    low: u64,
    /// The number of branches since its record. `None` if the cause is the row's own.
    branches: Option<u8>,
}

const BRANCH_ROTATION: u32 = 23;
/// An odd multiplier that mixes bits.
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;

impl RowCause {
    /// That of the record at the row's position.
    pub const RECORD: RowCause = RowCause { high: 0, low: 0, branches: Some(0) };

    pub fn own(cause: RecordCause) -> RowCause {
        let [high, low] = cause.halves();
        RowCause { high, low, branches: None }
    }

    pub fn is_own(self) -> bool {
        self.branches.is_none()
    }

    /// Returns the cause of one of several rows that derive from this one.
    #[inline]
    pub fn branch(self, number: u64) -> RowCause {
        let low = self.low.rotate_left(BRANCH_ROTATION) ^ number.wrapping_add(1).wrapping_mul(MIX);
        RowCause { low, branches: self.branches.map(|count| count.wrapping_add(1)), ..self }
    }

    /// Returns what the branches would have made of the record's cause, had the row known it.
    pub fn resolve(self, record: impl FnOnce() -> Option<RecordCause>) -> Option<RecordCause> {
        let [high, low] = match self.branches {
            None => [self.high, self.low],
            Some(count) => {
                let [high, low] = record()?.halves();
                [high, low.rotate_left(BRANCH_ROTATION * u32::from(count)) ^ self.low]
            }
        };
        Some(RecordCause(u128::from(high) << 64 | u128::from(low)))
    }
}

impl Default for RowCause {
    fn default() -> RowCause {
        RowCause::RECORD
    }
}

impl PartialEq for RowCause {
    fn eq(&self, _: &RowCause) -> bool {
        true
    }
}

impl Eq for RowCause {}

impl Ord for RowCause {
    fn cmp(&self, _: &RowCause) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for RowCause {
    fn partial_cmp(&self, other: &RowCause) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Record indices with their causes, in ascending order.
pub type CauseList = Vec<(u32, RecordCause)>;

/// The causes of a chunk's records that a process knows.
pub enum RecordCauses {
    /// The process has read the chunk. Most causes are never asked for.
    Read(Box<dyn Fn(u32) -> Option<RecordCause> + Send + Sync>),
    /// Those of the records whose rows it has received so far.
    Received(Mutex<CauseList>),
}

impl std::fmt::Debug for RecordCauses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RecordCauses")
    }
}

fn lock(list: &Mutex<CauseList>) -> MutexGuard<'_, CauseList> {
    list.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RecordCauses {
    pub fn get(&self, record: u32) -> Option<RecordCause> {
        match self {
            RecordCauses::Read(cause) => cause(record),
            RecordCauses::Received(list) => {
                let list = lock(list);
                list.binary_search_by_key(&record, |(record, _)| *record).ok().map(|index| list[index].1)
            }
        }
    }

    /// Returns the causes of the records that have caused these rows directly.
    pub fn of_rows(&self, rows: &Rows) -> CauseList {
        let direct = rows.pos.iter().filter(|pos| phase::of(**pos) == phase::DIRECT);
        let mut records: Vec<u32> = direct.map(|pos| (pos >> phase::BITS) as u32).collect();
        records.dedup();
        records.into_iter().filter_map(|record| Some((record, self.get(record)?))).collect()
    }

    /// Adds causes in any order.
    pub fn receive(&self, mut causes: CauseList) {
        if let RecordCauses::Received(list) = self {
            let mut list = lock(list);
            list.append(&mut causes);
            list.sort_by_key(|(record, _)| *record);
            list.dedup_by_key(|(record, _)| *record);
        }
    }
}

impl super::Chunk {
    /// Returns the cause of one of its rows, unless its records have none.
    pub fn cause_of(&self, rows: &Rows, row: usize) -> Option<RecordCause> {
        let pos = rows.pos[row];
        rows.rank.as_ref().map_or(RowCause::RECORD, |ranks| ranks[row].cause).resolve(|| {
            if phase::of(pos) == phase::DIRECT {
                self.sender.causes.as_ref()?.get((pos >> phase::BITS) as u32)
            } else {
                // It is the tick of a timer.
                Some(RecordCause::of([rows.time[row].cast_unsigned()]))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn cause_depends_on_its_branches_but_not_on_where_it_is_stored() {
        let record = RecordCause::of([7]);
        let paths: [&[u64]; 8] = [&[], &[0], &[1], &[0, 0], &[0, 1], &[1, 0], &[0, 0, 0], &[3, 1, 4, 1, 5, 9, 2, 6]];
        let along = |cause: RowCause, path: &[u64]| path.iter().fold(cause, |cause, number| cause.branch(*number));
        let resolved = |cause: RowCause| cause.resolve(|| Some(record)).unwrap();
        let mut seen = HashSet::new();
        for path in paths {
            let direct = resolved(along(RowCause::RECORD, path));
            assert!(seen.insert(direct), "{path:?}");
            for (before, after) in (0..=path.len()).map(|waits| path.split_at(waits)) {
                let stored = RowCause::own(resolved(along(RowCause::RECORD, before)));
                assert_eq!(along(stored, after).resolve(|| None), Some(direct), "{before:?} {after:?}");
            }
        }
    }
}
