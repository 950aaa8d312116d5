//! Joins. Version 1 has no sequence numbers, and none before 5 has causes.

use super::{StateMigration, WITHOUT_CAUSES, bytes, origin};
use crate::interface::OperatorContext;
use crate::operators::join::cells::Cells;
use crate::operators::join::records::StoredRecords;
use crate::operators::join::reorder_buffer::WaitingRecord;
use crate::operators::join::saved::SavedRecords;
use crate::state::arrival::Arrival;
use serde::Deserialize;
use std::cell::Cell;

#[derive(Deserialize)]
struct RecordsOf050 {
    input: u32,
    cells: Vec<Cells>,
    time: Vec<i64>,
    began: Vec<Arrival>,
    hashes: Vec<Vec<u64>>,
    matched: Vec<bool>,
    places: Option<Vec<WaitingRecord>>,
}

pub fn migration<'c>(version: u32, common: &[u8], context: &'c OperatorContext) -> StateMigration<'c> {
    let common = [common, &bytes(&None::<i64>)].concat();
    let convert = move |RecordsOf050 { input, cells, time, mut began, hashes, matched, places }| {
        if places.is_some() && version < WITHOUT_CAUSES {
            for arrival in &mut began {
                *arrival = arrival.with_origin(origin(arrival.tag(), context));
            }
        }
        SavedRecords {
            input,
            records: StoredRecords { cells, time, began, hashes, causes: Vec::new() },
            matched,
            places,
        }
    };
    if version > 1 {
        return StateMigration::new(common, move |(part, numbers): (_, Vec<u64>)| Ok((convert(part), numbers)));
    }
    // The stored records are numbered in the order in which they are read.
    let next = Cell::new(0);
    StateMigration::new(common, move |part: RecordsOf050| {
        let count = if part.places.is_some() { 0 } else { part.time.len() as u64 };
        let first = next.replace(next.get() + count);
        Ok((convert(part), Vec::from_iter(first..first + count)))
    })
}
