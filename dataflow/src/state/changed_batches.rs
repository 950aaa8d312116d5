//! Selects the record batches that an incremental snapshot must write. Buffered records are written together with the
//! rest of their batch that is still buffered.

use super::rewrite_round::share;
use crate::state::snapshot::{EntrySample, SnapshotWriter};

/// The snapshot bookkeeping of a batch.
#[derive(Debug)]
pub struct WrittenBatch<'b> {
    pub records: usize,
    /// The snapshot that wrote it last, if one did.
    pub written: &'b mut Option<u64>,
}

/// Returns the indices of the batches to write: all new ones, and some of the least recently written.
pub fn take_changed(mut batches: Vec<WrittenBatch<'_>>, into: &mut SnapshotWriter) -> Vec<usize> {
    let Some(snapshot) = into.changes() else { return (0..batches.len()).collect() };
    let is_new = |batch: &&WrittenBatch<'_>| batch.written.is_none();
    let new: usize = batches.iter().filter(is_new).map(|batch| batch.records).sum();
    let all: usize = batches.iter().map(|batch| batch.records).sum();
    let mut order: Vec<usize> = (0..batches.len()).collect();
    order.sort_by_key(|place| *batches[*place].written);
    let mut left = new + share(all, new);
    let mut count = 0;
    while left > 0 && count < order.len() {
        left = left.saturating_sub(batches[order[count]].records);
        count += 1;
    }
    let oldest = order.get(count).and_then(|place| *batches[*place].written);
    into.since(oldest.unwrap_or(snapshot));
    order.truncate(count);
    let written = order.iter().map(|place| batches[*place].records).sum();
    into.samples(EntrySample::of_all(written, all));
    for place in &order {
        *batches[*place].written = Some(snapshot);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_new_batches_then_round_robin() {
        let mut written: Vec<Option<u64>> = vec![None; 3];
        let take = |snapshot: u64, written: &mut Vec<Option<u64>>| {
            let mut into = SnapshotWriter::of_changes(snapshot);
            let batches = written.iter_mut().map(|written| WrittenBatch { records: 10, written }).collect();
            take_changed(batches, &mut into)
        };
        assert_eq!(take(5, &mut written), [0, 1, 2]);
        assert_eq!([take(6, &mut written), take(7, &mut written)], [[0], [1]]);
        written.push(None);
        // An equal amount of old data is rewritten along with the new batch.
        assert_eq!(take(8, &mut written), [3, 2]);
        assert_eq!(written, [Some(6), Some(7), Some(8), Some(8)]);
    }
}
