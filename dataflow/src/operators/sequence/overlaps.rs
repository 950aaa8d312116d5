//! The slots in which the chains of different runs overlap (see `buffer`), and their serialized form.
//!
//! The runs of `A.times(n)` hold n²/2 captures of only n records. A snapshot lists each of them once, unless the
//! partition is small enough to list every chain in full.

use super::automaton::{Automaton, slots_captured_by};
use super::buffer::{CaptureChain, NONE};
use super::detector::SequenceDetector;
use super::saved::{SavedCapture, SavedSlot};
use super::store::RunStore;
use crate::state::snapshot::SnapshotError;
use foldhash::HashMap;
use rarog_plan::plan::{Capture, Element, Expr, Sequence};
use serde::{Deserialize, Serialize};

/// Chains are listed in full unless that repeats more captures than this.
const REPEATED_CAPTURES: u64 = 4096;

/// Returns, for each slot including the hidden ones, whether its chains overlap.
pub fn slots(sequence: &Sequence, automaton: &Automaton) -> Vec<bool> {
    let hidden = Automaton::hidden_slots(sequence);
    // Forks copy a chain in constant time instead, and excluded prefixes are marked in its nodes.
    if automaton.forks || automaton.retries || automaton.states.iter().any(|state| state.prefix_tests.is_some()) {
        return vec![false; sequence.slots.len() + hidden];
    }
    // The runs of other loops reach the same state and become followers at their first record.
    let is_counted = |element: &&Element| matches!(element, Element::Event(event) if event.many && (event.min > 1 || event.rules.max.is_some()));
    let mut overlaps: Vec<bool> = sequence.slots.iter().map(|slot| slot.many && hidden > 0).collect();
    for slot in sequence.alternatives.iter().flatten().filter(is_counted).flat_map(slots_captured_by) {
        overlaps[slot] = true;
    }
    // A node has the running aggregates of one chain.
    for read in sequence.captured_reads() {
        if let Expr::Captured(slot, Capture::Aggregate(_)) = read {
            overlaps[slot as usize] = false;
        }
    }
    overlaps.extend((0..hidden).map(|slot| automaton.absence_slot == Some(automaton.slots + slot)));
    overlaps
}

/// The chains of a partition in one slot.
#[derive(Serialize, Deserialize)]
pub struct SavedOverlaps {
    pub slot: u32,
    /// Each with the index of its predecessor, which is lower, or [`NONE`].
    pub records: Vec<(u32, SavedCapture)>,
    /// For each run, with followers after their leader, the indices of its first and last record.
    pub chains: Vec<Option<(u32, u32)>>,
}

/// Serializes the overlapping slots of a partition, unless it is small.
pub fn saved(store: &RunStore, partition: u32) -> Vec<SavedOverlaps> {
    let RunStore { runs, buffer, .. } = store;
    let slots = || (0..buffer.slots()).filter(|slot| buffer.overlaps(*slot));
    let all = || runs.of_partition(partition).flat_map(|run| std::iter::once(run).chain(runs.followers(run)));
    let lengths = slots().flat_map(|slot| all().map(move |run| u64::from(buffer.count(slot, runs.chains(run)[slot]))));
    if lengths.sum::<u64>() <= u64::from(runs.partition(partition).captured) + REPEATED_CAPTURES {
        return Vec::new();
    }
    let of_slot = |slot: usize| {
        let chains: Vec<CaptureChain> = all().map(|run| runs.chains(run)[slot]).collect();
        let mut by_start = chains.clone();
        // In this order, a chain that reaches a listed node has only listed nodes before it.
        by_start.sort_by_key(|chain| buffer.event(slot, chain.first));
        let mut indices: HashMap<u32, u32> = HashMap::default();
        let mut records = Vec::new();
        for chain in by_start {
            let new: Vec<u32> =
                buffer.records_backwards(slot, chain).take_while(|node| !indices.contains_key(node)).collect();
            for node in new.into_iter().rev() {
                let previous = if node == chain.first { NONE } else { indices[&buffer.previous(slot, node)] };
                indices.insert(node, records.len() as u32);
                records.push((previous, SavedCapture::of(buffer, slot, node)));
            }
        }
        let chain = |chain: &CaptureChain| Some((*indices.get(&chain.first)?, *indices.get(&chain.last)?));
        SavedOverlaps { slot: slot as u32, records, chains: chains.iter().map(chain).collect() }
    };
    slots().map(of_slot).collect()
}

/// The restored chains of a partition in one slot, which its runs take in order.
pub struct RestoredOverlaps {
    slot: usize,
    nodes: Vec<u32>,
    chains: std::vec::IntoIter<Option<(u32, u32)>>,
}

impl RestoredOverlaps {
    pub fn new(
        detector: &mut SequenceDetector,
        partition: u32,
        SavedOverlaps { slot, records, chains }: SavedOverlaps,
        slots: &[SavedSlot],
    ) -> Result<RestoredOverlaps, SnapshotError> {
        let slot = slot as usize;
        let columns = slots.get(slot).filter(|_| detector.store.buffer.overlaps(slot)).ok_or(SnapshotError::Damaged)?;
        let mut nodes: Vec<u32> = Vec::with_capacity(records.len());
        for (previous, record) in records {
            let last =
                if previous == NONE { NONE } else { *nodes.get(previous as usize).ok_or(SnapshotError::Damaged)? };
            nodes.push(record.restore(detector, slot, CaptureChain { first: last, last }, columns).last);
        }
        detector.store.runs.partition_mut(partition).captured += nodes.len() as u32;
        Ok(RestoredOverlaps { slot, nodes, chains: chains.into_iter() })
    }

    /// Gives the next chain to a run.
    pub fn assign(&mut self, store: &mut RunStore, run: u32) -> Result<(), SnapshotError> {
        let Some((first, last)) = self.chains.next().ok_or(SnapshotError::Damaged)? else { return Ok(()) };
        let node = |index: u32| self.nodes.get(index as usize).copied().ok_or(SnapshotError::Damaged);
        let chain = CaptureChain { first: node(first)?, last: node(last)? };
        let mut backwards = store.buffer.records_backwards(self.slot, chain).take_while(|node| *node != NONE);
        let is_chain = backwards.any(|node| node == chain.first);
        drop(backwards);
        if !is_chain || store.runs.chains(run)[self.slot] != CaptureChain::EMPTY {
            return Err(SnapshotError::Damaged);
        }
        store.buffer.share(self.slot, chain);
        *store.runs.chain_mut(run, self.slot) = chain;
        Ok(())
    }

    /// Drops the references that kept the nodes alive during the restore.
    pub fn finish(self, store: &mut RunStore, partition: u32) {
        for node in self.nodes {
            let freed = store.buffer.release(self.slot, CaptureChain { first: node, last: node });
            store.runs.partition_mut(partition).captured -= freed as u32;
        }
    }
}
