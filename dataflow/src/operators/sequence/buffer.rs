//! Storage for captured records. They are immutable, so forked runs share their earlier captures.
//!
//! ```text
//! slot b:   b1 ◄── b2 ◄── b3      run 1 ends in b3, its fork in b4: both share b1 and b2
//!                   ▲
//!                   └──── b4
//! ```
//! Nodes are reference-counted by the runs that end in them and by their successors, and freed at zero.
//!
//! A follower (see `followers`) shares its leader's chain from its own first record on. With Kleene steps, a record
//! that is in several chains is stored once.
//!
//! Counted steps and groups have runs in different states whose chains *overlap*: each is a section of one long chain.
//! In their slots, a node counts the chains that contain it, and nothing reads the links that lead out of a chain.

use super::aggregate::RunningAggregates;
use super::record_pool::{CapturedRecord, RecordPool};
use crate::state::heap_size::{heap_size, without_heap};
use rarog_columns::cpu::prefetch_all;
use rarog_plan::plan::AggregateCall;
use rarog_plan::value::Value;

/// No node.
pub const NONE: u32 = u32::MAX;

static NULL: Value = Value::Null;

/// A run's captures in one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CaptureChain {
    /// [`NONE`] if the chain is empty.
    pub first: u32,
    /// [`NONE`] if the chain is empty, or if the run is a follower and shares its leader's last record.
    pub last: u32,
}

impl CaptureChain {
    pub const EMPTY: CaptureChain = CaptureChain { first: NONE, last: NONE };
}

/// A captured record.
#[derive(Clone, Copy, Debug)]
struct CaptureNode {
    previous: u32,
    /// The next record. If forks have captured several, any one of them.
    next: u32,
    /// The 1-based position in the chain, including trimmed records.
    count: u32,
    references: u32,
    /// The index in the record pool.
    record: u32,
    /// Whether the prefix that ends here has failed a later step (see `prefixes`).
    is_excluded: bool,
    captured: CapturedRecord,
}

/// The nodes of one slot.
#[derive(Default)]
struct SlotPool {
    nodes: Vec<CaptureNode>,
    free: Vec<u32>,
    records: RecordPool,
    running: RunningAggregates,
    overlaps: bool,
    /// The newest node, if chains overlap.
    newest: u32,
}

/// All captured records.
pub struct CaptureBuffer {
    pools: Vec<SlotPool>,
}

without_heap!(CaptureChain, CaptureNode);
heap_size!(SlotPool { nodes, free, records, running });
heap_size!(CaptureBuffer { pools });

/// The storage layout of one slot.
pub struct SlotShape {
    /// Number of columns.
    pub columns: usize,
    /// Whether the whole record is also stored as a map.
    pub whole: bool,
    /// Whether runs often capture the same records.
    pub shared: bool,
    /// Whether the chains of different runs may overlap.
    pub overlaps: bool,
    /// The aggregates that are maintained incrementally.
    pub running: Vec<AggregateCall>,
}

impl CaptureBuffer {
    pub fn new(slots: &[SlotShape]) -> CaptureBuffer {
        let pool = |shape: &SlotShape| SlotPool {
            records: RecordPool::new(shape.columns, shape.whole, shape.shared),
            running: RunningAggregates::new(shape.running.clone()),
            overlaps: shape.overlaps,
            newest: NONE,
            ..SlotPool::default()
        };
        CaptureBuffer { pools: slots.iter().map(pool).collect() }
    }

    /// Number of slots.
    pub fn slots(&self) -> usize {
        self.pools.len()
    }

    /// Number of columns of a slot.
    pub fn columns(&self, slot: usize) -> usize {
        self.pools[slot].records.columns
    }

    /// Estimates the memory of a node and its record.
    pub fn bytes_of(&self, slot: usize, node: u32) -> Option<usize> {
        Some(size_of::<CaptureNode>() + self.pools[slot].records.bytes_of(self.node(slot, node)?.record))
    }

    /// Returns whether the whole record is also stored as a map.
    pub fn keeps_whole(&self, slot: usize) -> bool {
        self.pools[slot].records.whole
    }

    pub fn overlaps(&self, slot: usize) -> bool {
        self.pools[slot].overlaps
    }

    /// Extends a chain by the node in which another run has captured this record, if they can share it.
    #[inline]
    pub fn join(&mut self, slot: usize, chain: CaptureChain, event: u64) -> Option<CaptureChain> {
        let pool = &mut self.pools[slot];
        if !pool.overlaps {
            return None;
        }
        let last = pool.nodes.get(chain.last as usize).map_or(pool.newest, |last| last.next);
        let node = pool.nodes.get_mut(last as usize)?;
        let continues = chain.last == NONE || node.previous == chain.last;
        (continues && node.references > 0 && node.captured.event == event).then(|| {
            node.references += 1;
            CaptureChain { first: if chain.last == NONE { last } else { chain.first }, last }
        })
    }

    /// Appends a record to a chain; the reference to its last node passes over to the new one. `read` reads a column
    /// into a cell that is null.
    #[inline]
    pub fn push(
        &mut self,
        slot: usize,
        CaptureChain { first, last: previous }: CaptureChain,
        captured: CapturedRecord,
        read: impl Fn(usize, &mut Value),
        whole: impl FnOnce() -> Value,
    ) -> CaptureChain {
        let pool = &mut self.pools[slot];
        let id = pool.free.pop().unwrap_or(pool.nodes.len() as u32);
        let (first, count) = match pool.nodes.get_mut(previous as usize) {
            None => (id, 1),
            Some(previous) => {
                previous.next = id;
                (first, previous.count.wrapping_add(1))
            }
        };
        let record = pool.records.acquire(id, captured.event, read, whole);
        let node = CaptureNode { previous, next: NONE, count, references: 1, record, is_excluded: false, captured };
        if id as usize == pool.nodes.len() {
            pool.nodes.push(node);
        } else {
            pool.nodes[id as usize] = node;
        }
        pool.running.forget(id);
        pool.newest = id;
        CaptureChain { first, last: id }
    }

    /// Switches restore mode, in which a key's records can arrive in any order.
    pub fn set_restoring(&mut self, is_restoring: bool) {
        for pool in &mut self.pools {
            pool.records.set_restoring(is_restoring);
            pool.newest = NONE;
        }
    }

    #[inline]
    pub fn prefetch(&self, slot: usize, node: u32) {
        if let Some(known) = self.node(slot, node) {
            prefetch_all(known);
            self.pools[slot].records.prefetch(node);
        }
    }

    /// Adds a reference to a chain.
    pub fn share(&mut self, slot: usize, chain: CaptureChain) {
        let pool = &mut self.pools[slot];
        let mut node = chain.last;
        while node != NONE {
            let at = &mut pool.nodes[node as usize];
            at.references += 1;
            node = if pool.overlaps && node != chain.first { at.previous } else { NONE };
        }
    }

    /// Drops a reference to a chain. Returns the number of freed records.
    pub fn release(&mut self, slot: usize, chain: CaptureChain) -> usize {
        let pool = &mut self.pools[slot];
        let mut node = chain.last;
        let mut freed = 0;
        while node != NONE {
            let at = &mut pool.nodes[node as usize];
            at.references -= 1;
            let is_free = at.references == 0;
            let continues = if pool.overlaps { node != chain.first } else { is_free };
            let previous = if continues { at.previous } else { NONE };
            if is_free {
                pool.clear(node);
                freed += 1;
            }
            node = previous;
        }
        freed
    }

    /// Drops the start of a chain, from `node` up to but excluding `first`. Unless chains overlap, no other run may share
    /// it. Returns the number of freed records.
    pub fn trim(&mut self, slot: usize, mut node: u32, first: u32) -> usize {
        if self.overlaps(slot) {
            let last = if node == first { NONE } else { self.previous(slot, first) };
            return self.release(slot, CaptureChain { first: node, last });
        }
        let pool = &mut self.pools[slot];
        let mut freed = 0;
        while node != first && node != NONE {
            let next = pool.nodes[node as usize].next;
            pool.clear(node);
            (node, freed) = (next, freed + 1);
        }
        if let Some(first) = pool.nodes.get_mut(first as usize) {
            first.previous = NONE;
        }
        freed
    }

    fn node(&self, slot: usize, node: u32) -> Option<&CaptureNode> {
        self.pools[slot].nodes.get(node as usize)
    }

    /// A column of a record; null if there is none.
    #[inline(always)]
    pub fn value(&self, slot: usize, node: u32, column: usize) -> &Value {
        let SlotPool { nodes, records, .. } = &self.pools[slot];
        match node {
            NONE => &NULL,
            // Avoid reading the node, which could be a cache miss.
            node if !records.is_shared() => records.value(node, column),
            node => records.value(nodes[node as usize].record, column),
        }
    }

    /// The record as a map; null if there is none.
    pub fn whole(&self, slot: usize, node: u32) -> Value {
        self.node(slot, node).map_or(Value::Null, |node| self.pools[slot].records.whole(node.record))
    }

    pub fn previous(&self, slot: usize, node: u32) -> u32 {
        self.node(slot, node).map_or(NONE, |node| node.previous)
    }

    /// Excludes the prefix that ends in this node from the matches of `.each()`.
    pub fn exclude(&mut self, slot: usize, node: u32) {
        self.pools[slot].nodes[node as usize].is_excluded = true;
    }

    /// Exchanges the exclusions of a chain's prefixes with `excluded`.
    pub fn swap_exclusions(&mut self, slot: usize, chain: CaptureChain, excluded: &mut [bool]) {
        for (node, other) in self.records(slot, chain).into_iter().zip(excluded) {
            std::mem::swap(&mut self.pools[slot].nodes[node as usize].is_excluded, other);
        }
    }

    pub fn is_excluded(&self, slot: usize, node: u32) -> bool {
        self.node(slot, node).is_some_and(|node| node.is_excluded)
    }

    /// Number of records.
    pub fn count(&self, slot: usize, chain: CaptureChain) -> u32 {
        match (self.node(slot, chain.first), self.node(slot, chain.last)) {
            (Some(first), Some(last)) => last.count.wrapping_sub(first.count).wrapping_add(1),
            _ => 0,
        }
    }

    /// Time of a record.
    pub fn time(&self, slot: usize, node: u32) -> Option<i64> {
        self.node(slot, node).map(|node| node.captured.time)
    }

    /// Returns the sequence number of a record.
    pub fn event(&self, slot: usize, node: u32) -> Option<u64> {
        self.node(slot, node).map(|node| node.captured.event)
    }

    /// All records of a chain, the last first.
    pub fn records_backwards(&self, slot: usize, chain: CaptureChain) -> impl Iterator<Item = u32> {
        let previous = move |node: &u32| Some(self.previous(slot, *node));
        std::iter::successors(Some(chain.last), previous).take(self.count(slot, chain) as usize)
    }

    /// All records of a chain in order.
    pub fn records(&self, slot: usize, chain: CaptureChain) -> Vec<u32> {
        let mut records: Vec<u32> = self.records_backwards(slot, chain).collect();
        records.reverse();
        records
    }

    pub fn running(&self, slot: usize) -> &RunningAggregates {
        &self.pools[slot].running
    }
}

impl SlotPool {
    /// Frees a node.
    #[inline(always)]
    fn clear(&mut self, node: u32) {
        self.records.release(self.nodes[node as usize].record);
        self.free.push(node);
    }
}
