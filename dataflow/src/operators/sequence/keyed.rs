//! Gives access to the state of single keys, so that it can move to the disk.

use super::Sequence;
use super::saved::{self, SavedEntry, SavedSequence};
use super::store::RunStore;
use crate::interface::OperatorContext;
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::SnapshotWriter;
use crate::state::spill::KeyFacts;

/// The size of a key's captures is estimated from the last ones of this many runs.
const SAMPLED_RUNS: usize = 8;

fn partition_bytes(RunStore { runs, buffer, index, .. }: &RunStore, partition: u32) -> usize {
    let chains = runs.of_partition(partition).take(SAMPLED_RUNS).flat_map(|run| runs.chains(run).iter().enumerate());
    let sizes = chains.filter_map(|(slot, chain)| buffer.bytes_of(slot, chain.last));
    let (count, bytes) = sizes.fold((0, 0), |(count, all), bytes| (count + 1, all + bytes));
    let at = runs.partition(partition);
    let indexed = index.heap_bytes() * at.runs as usize / runs.allocated().max(1);
    runs.bytes_of(partition) + indexed + bytes * at.captured as usize / usize::max(count, 1)
}

impl KeyedState for Sequence {
    fn key_hashes(&self) -> Vec<u64> {
        let mut hashes: Vec<u64> = self.detector.store.runs.hashes().collect();
        hashes.extend(self.queue.waiting().map(|(batch, row)| batch.keys.hashes[row]));
        hashes.extend(self.detector.absences.iter().flat_map(|absences| absences.table.hashes()));
        hashes.extend(self.detector.trends.iter().flat_map(|trends| trends.keys.table.hashes()));
        hashes
    }

    fn key_bytes(&self, hash: u64) -> usize {
        let detector = &self.detector;
        let runs =
            detector.store.runs.partitions_with(hash).map(|partition| partition_bytes(&detector.store, partition));
        let absences = detector.absences.as_ref().map(|absences| absences.key_bytes(hash));
        runs.chain(absences).chain(detector.trends.as_ref().map(|trends| trends.keys.key_bytes(hash))).sum()
    }

    fn shared_bytes(&self) -> usize {
        self.queue.heap_bytes() + self.detector.deadline_bytes()
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&SavedSequence { columns: saved::columns(context), history_lost: self.detector.history_lost });
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        let detector = &self.detector;
        for hash in keys.hashes() {
            for partition in detector.store.runs.partitions_with(hash) {
                let facts =
                    KeyFacts::new(detector.due_of(partition), detector.store.runs.partition(partition).runs as usize);
                into.push(hash, facts, &saved::saved_partition(detector, partition));
            }
        }
        for (batch, row) in self.queue.waiting().filter(|(batch, row)| keys.contains(batch.keys.hashes[*row])) {
            let entry = SavedEntry::Waiting(saved::saved_record(batch, row, &detector.waited));
            into.push(batch.keys.hashes[row], KeyFacts::new(Some(batch.rows.time[row].into()), 0), &entry);
        }
        for (hash, expiry, saved) in detector.absences.iter().flat_map(|absences| absences.saved_keys(keys)) {
            into.push(hash, KeyFacts::new(expiry, 0), &SavedEntry::Absences(saved));
        }
        for (hash, expiry, saved) in detector.trends.iter().flat_map(|trends| trends.keys.saved_keys(keys)) {
            into.push(hash, saved.2.facts(expiry), &SavedEntry::Trends(saved));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        let store = &mut self.detector.store;
        let partitions: Vec<u32> = keys.hashes().flat_map(|hash| store.runs.partitions_with(hash)).collect();
        for partition in partitions {
            while let Some(run) = store.runs.oldest(partition) {
                store.end(run);
            }
            store.runs.remove_partition(partition);
        }
        self.detector.drop_ended_deadlines();
        self.queue.remove_keys(keys);
        if let Some(absences) = &mut self.detector.absences {
            absences.remove_keys(keys);
        }
        if let Some(trends) = &mut self.detector.trends {
            trends.remove_keys(keys);
        }
    }
}
