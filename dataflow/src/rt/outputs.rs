//! Orders the results of one chunk across several outputs.

use crate::batch::phase;
use crate::batch::result_rank::ResultRank;
use crate::run::OutputRows;
use rarog_plan::plan::{Plan, StreamId};
use std::collections::HashMap;

/// The sort key: position, tick time, stream, firing time, rank, output and row.
type OutputPlace = (u64, i64, usize, i64, ResultRank, usize, usize);

/// Returns (output, row) index pairs, ordered by the record that caused each row. The results of one record within one
/// stream keep the stream's order across all its outputs.
pub fn outputs_in_order(plan: &Plan, outputs: &[&OutputRows]) -> Vec<(usize, usize)> {
    let mut first: HashMap<StreamId, usize> = HashMap::new();
    let mut places: Vec<OutputPlace> = Vec::with_capacity(outputs.iter().map(|output| output.rows.len()).sum());
    for (index, output) in outputs.iter().enumerate() {
        let stream = *first.entry(plan.nodes[output.node as usize].stream).or_insert(index);
        let rows = &output.rows;
        places.extend((0..rows.len()).map(|row| {
            let phase = phase::of(rows.pos[row]);
            let ticked = phase == phase::TIMER;
            let timed = phase != phase::DIRECT;
            let time = |counts: bool| if counts { rows.time[row] } else { 0 };
            // Each tick is a cause of its own.
            (rows.pos[row], time(ticked), stream, time(timed), ResultRank::of(rows, row), index, row)
        }));
    }
    // The rows of each output are already sorted.
    places.sort();
    places.into_iter().map(|(.., index, row)| (index, row)).collect()
}
