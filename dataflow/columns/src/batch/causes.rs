//! The hashes from which the ids of a record's outputs are derived. They travel with the rows of their records.

use super::{Rows, phase};
use serde::{Deserialize, Serialize};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCause(#[serde(with = "postcard::fixint::le")] pub u128);

/// Record indices with their causes, in ascending order.
pub type CauseList = Vec<(u32, RecordCause)>;

/// The causes of a chunk's records that a process knows.
#[derive(Debug)]
pub enum RecordCauses {
    /// The process has read the chunk.
    All(Vec<RecordCause>),
    /// Those of the records whose rows it has received so far.
    Received(Mutex<CauseList>),
}

fn lock(list: &Mutex<CauseList>) -> MutexGuard<'_, CauseList> {
    list.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RecordCauses {
    /// Returns the causes of the records that have caused these rows directly.
    pub fn of_rows(&self, rows: &Rows) -> CauseList {
        let direct = rows.pos.iter().filter(|pos| phase::of(**pos) == phase::DIRECT);
        let mut records: Vec<u32> = direct.map(|pos| (pos >> phase::BITS) as u32).collect();
        records.dedup();
        match self {
            RecordCauses::All(all) => {
                records.into_iter().filter_map(|record| Some((record, *all.get(record as usize)?))).collect()
            }
            RecordCauses::Received(list) => {
                let list = lock(list);
                records.into_iter().filter_map(|record| Some((record, RecordCauses::find(&list, record)?))).collect()
            }
        }
    }

    pub fn find(list: &[(u32, RecordCause)], record: u32) -> Option<RecordCause> {
        list.binary_search_by_key(&record, |(record, _)| *record).ok().map(|index| list[index].1)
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
