//! Prefetches the state that the next records will need.
//!
//! With many keys, nearly every record causes dependent cache misses on its partition, runs and captures. A block of
//! records is prefetched one level at a time, so that the misses overlap.

use super::detector::SequenceDetector;
use super::record_queue::{EventBatch, QueuedRecord};
use crate::state::key::prefetch_texts;
use rarog_columns::cpu::prefetch_shared;

/// The number of records that are prefetched together.
const BLOCK: usize = 32;
/// Fewer partitions than this are in the caches anyway.
const MANY_PARTITIONS: usize = 1024;
/// The runs of a partition that are prefetched.
const RUNS: usize = 4;

/// The partitions and runs of a block. Kept for their capacity.
#[derive(Default)]
pub struct LookAhead {
    partitions: Vec<u32>,
    runs: Vec<u32>,
}

impl LookAhead {
    /// Prefetches for the first block of `entries`, and returns its length.
    pub fn prefetch(&mut self, detector: &SequenceDetector, batches: &[EventBatch], entries: &[QueuedRecord]) -> usize {
        let block = &entries[..entries.len().min(BLOCK)];
        let runs = &detector.store.runs;
        let Some(last) = block.last().filter(|_| runs.partitions() >= MANY_PARTITIONS) else { return block.len() };
        let expiring = || detector.expiring(last.time()).take(BLOCK);
        self.partitions.clear();
        self.runs.clear();
        for (run, ..) in expiring() {
            runs.prefetch(run);
        }
        for entry in block {
            let keys = &batches[entry.batch()].keys;
            keys.prefetch(entry.row());
            let partition = runs.candidate(keys.hashes[entry.row()]);
            self.partitions.extend(partition.inspect(|partition| runs.prefetch_partition(*partition)));
        }
        for (_, _, partition) in expiring().filter(|(run, generation, _)| runs.is(*run, *generation)) {
            runs.prefetch_partition(partition);
            self.partitions.push(partition);
        }
        for &partition in &self.partitions {
            prefetch_shared(&runs.partition(partition).key);
            self.runs.extend(runs.oldest(partition).inspect(|run| runs.prefetch(*run)));
        }
        let mut level = 0..self.runs.len();
        for depth in 1..=RUNS {
            for index in level.clone() {
                let run = self.runs[index];
                let chains = runs.chains(run).iter().enumerate();
                for (slot, chain) in chains {
                    detector.store.buffer.prefetch(slot, chain.last);
                }
                self.runs.extend(runs.next(run).filter(|_| depth < RUNS).inspect(|next| runs.prefetch(*next)));
            }
            level = level.end..self.runs.len();
        }
        for partition in &self.partitions {
            prefetch_texts(&runs.partition(*partition).key);
        }
        block.len()
    }
}
