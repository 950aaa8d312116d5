//! The multisets behind the percentiles, distinct counts and `top_k` of one key's overlapping windows. Panes enter and leave
//! them, so a result does not merge all panes. They are derived from the panes, and not part of a snapshot.

use crate::operators::aggregate::accumulator::{Accumulators, number, percentile};
use crate::operators::aggregate::ranked_counts::RankedCounts;
use crate::operators::aggregate::sketch::SlidingSketch;
use crate::operators::aggregate::{AggregateCalls, Groups};
use crate::state::heap_size::{HeapSize, heap_size};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use rarog_plan::eval::order::same_key;
use rarog_plan::plan::{AccumulatorKind, AggregateFn};
use rarog_plan::value::Value;
use std::sync::Arc;

/// A block is split when it has more numbers than this.
const BLOCK: usize = 1024;

/// Numbers in ascending order, in non-empty blocks.
#[derive(Default)]
struct SortedNumbers {
    blocks: Vec<Vec<f64>>,
    count: usize,
}

impl SortedNumbers {
    /// Returns the block and index at which a number is or belongs. There must be a block.
    fn find(&self, number: f64) -> (usize, usize) {
        let is_lower = |other: &f64| other.total_cmp(&number).is_lt();
        let block = self.blocks[..self.blocks.len() - 1].partition_point(|block| block.last().is_some_and(is_lower));
        (block, self.blocks[block].partition_point(is_lower))
    }

    fn insert(&mut self, number: f64) {
        self.count += 1;
        if self.blocks.is_empty() {
            return self.blocks.push(vec![number]);
        }
        let (block, index) = self.find(number);
        self.blocks[block].insert(index, number);
        if self.blocks[block].len() > BLOCK {
            let upper = self.blocks[block].split_off(BLOCK / 2);
            self.blocks.insert(block + 1, upper);
        }
    }

    /// Removes a number that was inserted.
    fn remove(&mut self, number: f64) {
        self.count -= 1;
        let (block, index) = self.find(number);
        self.blocks[block].remove(index);
        let length = self.blocks[block].len();
        if length == 0 {
            self.blocks.remove(block);
        } else if self.blocks.get(block + 1).is_some_and(|next| length + next.len() < BLOCK / 2) {
            let next = self.blocks.remove(block + 1);
            self.blocks[block].extend(next);
        }
    }

    fn nth(&self, mut index: usize) -> f64 {
        for block in &self.blocks {
            match block.get(index) {
                Some(number) => return *number,
                None => index -= block.len(),
            }
        }
        unreachable!("the index is below the count")
    }
}

struct CountedValue {
    hash: u64,
    value: Arc<[Value]>,
    /// The number of panes that have it.
    panes: u32,
}

enum SlidingSet {
    Numbers(SortedNumbers),
    Distinct(HashTable<CountedValue>),
    Sketch(Box<SlidingSketch>),
    Counts(Box<RankedCounts>),
}

impl SlidingSet {
    /// Adds or removes the values of a pane.
    fn update(&mut self, pane: &Accumulators, slot: usize, enters: bool) {
        match (self, pane) {
            (SlidingSet::Numbers(numbers), Accumulators::Values(_, all)) => {
                for value in all[slot].iter().filter_map(|(_, value)| number(value)) {
                    if enters { numbers.insert(value) } else { numbers.remove(value) }
                }
            }
            (SlidingSet::Distinct(values), Accumulators::Distinct(all)) => {
                let table = &all[slot];
                for (hash, value) in (0..table.slots()).map(|slot| (table.hash(slot), table.key(slot))) {
                    let is_same = |known: &CountedValue| known.hash == hash && same_key(&known.value[0], &value[0]);
                    match values.entry(hash, is_same, |known| known.hash) {
                        Entry::Vacant(entry) => _ = entry.insert(CountedValue { hash, value: value.clone(), panes: 1 }),
                        Entry::Occupied(mut entry) if enters => entry.get_mut().panes += 1,
                        Entry::Occupied(mut entry) if entry.get().panes > 1 => entry.get_mut().panes -= 1,
                        Entry::Occupied(entry) => _ = entry.remove(),
                    }
                }
            }
            (SlidingSet::Sketch(union), Accumulators::Sketch(all)) => union.update(&all[slot], enters),
            (SlidingSet::Counts(counts), Accumulators::Values(_, all)) => {
                for (_, value) in &all[slot] {
                    counts.update(value, if enters { 1 } else { -1 });
                }
            }
            _ => unreachable!("a set has the kind of its accumulator"),
        }
    }
}

pub struct SlidingSets {
    /// One for each [sliding accumulator](AggregateCalls::sliding), with the index of that.
    sets: Vec<(usize, SlidingSet)>,
    panes: usize,
}

heap_size!(SlidingSets { sets });
heap_size!(CountedValue { value });

impl HeapSize for SlidingSet {
    fn heap_bytes(&self) -> usize {
        match self {
            SlidingSet::Numbers(numbers) => numbers.blocks.heap_bytes(),
            SlidingSet::Distinct(values) => values.heap_bytes(),
            SlidingSet::Sketch(sketch) => sketch.heap_bytes(),
            SlidingSet::Counts(counts) => counts.heap_bytes(),
        }
    }
}

impl SlidingSets {
    pub fn new(calls: &AggregateCalls) -> SlidingSets {
        let set = |(state, kind): (usize, AccumulatorKind)| match kind {
            AccumulatorKind::Distinct => (state, SlidingSet::Distinct(HashTable::new())),
            AccumulatorKind::Sketch => (state, SlidingSet::Sketch(Box::default())),
            AccumulatorKind::Values => (state, SlidingSet::Counts(Box::default())),
            _ => (state, SlidingSet::Numbers(SortedNumbers::default())),
        };
        let sets = calls.kinds().enumerate().filter(|(state, _)| calls.sliding().has(*state)).map(set).collect();
        SlidingSets { sets, panes: 0 }
    }

    pub fn add(&mut self, panes: &Groups, slot: usize) {
        self.panes += 1;
        for (state, set) in &mut self.sets {
            set.update(panes.accumulators(*state), slot, true);
        }
    }

    /// Removes a pane that has not changed since it was added.
    pub fn remove(&mut self, panes: &Groups, slot: usize) {
        self.panes -= 1;
        for (state, set) in &mut self.sets {
            set.update(panes.accumulators(*state), slot, false);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.panes == 0
    }

    /// Returns the result of a function, if its accumulator has a set that determines it.
    pub fn result(&mut self, function: AggregateFn, state: usize) -> Option<Value> {
        Some(match (&mut self.sets.iter_mut().find(|(of, _)| *of == state)?.1, function) {
            (SlidingSet::Numbers(numbers), AggregateFn::Percentile(q)) => {
                percentile(q, numbers.count, |index| numbers.nth(index))
            }
            (SlidingSet::Counts(counts), AggregateFn::TopK(k)) => counts.top(k)?,
            (SlidingSet::Numbers(_) | SlidingSet::Counts(_), _) => return None,
            (SlidingSet::Distinct(values), _) => Value::Int(values.len() as i64),
            (SlidingSet::Sketch(union), _) => Value::Int(union.estimate()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;
    use std::collections::VecDeque;

    #[test]
    fn sorted_numbers_match_a_sorted_window() {
        let mut random = Random(1);
        let mut numbers = SortedNumbers::default();
        let mut window = VecDeque::new();
        for step in 0..20_000 {
            // Duplicates span blocks, and the drift empties them.
            let number = if step % 3 == 0 { 7.0 } else { (random.below(500) + step / 10) as f64 };
            numbers.insert(number);
            window.push_back(number);
            while window.len() > if step < 15_000 { 4000 } else { 3 } {
                numbers.remove(window.pop_front().unwrap());
            }
            if step % 1000 == 999 {
                let mut expected = Vec::from(window.clone());
                expected.sort_by(f64::total_cmp);
                assert_eq!((0..numbers.count).map(|index| numbers.nth(index)).collect::<Vec<_>>(), expected);
            }
        }
    }
}
