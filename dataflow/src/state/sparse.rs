//! Slot compaction, which releases the memory left unused after a burst of keys.
//!
//! ```text
//! slots   k1 .. .. .. k5 .. .. .. ..        moved   0 -> 0, 4 -> 1
//! then    k1 k5
//! ```
//! Slots are compacted only after occupancy has stayed low for enough records to amortize the cost, so keys that come
//! in waves keep their slots. Invariant: slots keep their order.

/// Smaller tables are never compacted. The limit is tiny in debug builds, so that tests exercise compaction.
const MIN_SLOTS: usize = if cfg!(debug_assertions) { 2 } else { 1024 };
/// Compaction requires an occupancy of at most one in this many slots.
const SPARSE_SHARE: usize = 4;
/// The number of scanned slots that one record amortizes.
const SLOTS_PER_RECORD: usize = 8;
/// The fixed cost of a chunk, in records.
const RECORDS_PER_CHUNK: usize = 16;

/// Decides when to compact slots.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionTrigger {
    /// The number of records since occupancy became low.
    records: usize,
    is_forced: bool,
}

impl CompactionTrigger {
    /// Makes the next compaction due at once, if a third of the slots are free.
    pub fn force(&mut self, used: usize, slots: usize) {
        self.is_forced = slots >= MIN_SLOTS && used <= slots / 3 * 2;
    }

    /// Returns whether to compact after a chunk of `records` records, with `used` of `slots` occupied.
    pub fn is_due(&mut self, used: usize, slots: usize, records: usize) -> bool {
        if std::mem::take(&mut self.is_forced) && used <= slots / 3 * 2 {
            return true;
        }
        if slots < MIN_SLOTS || used > slots / SPARSE_SHARE {
            self.records = 0;
            return false;
        }
        self.records += records + RECORDS_PER_CHUNK;
        let due = self.records >= slots / SLOTS_PER_RECORD;
        if due {
            self.records = 0;
        }
        due
    }
}

/// The mapping from old to new slots after compaction.
pub struct SlotMapping {
    /// The new index of each slot, or [`UNUSED`].
    to: Vec<u32>,
    used: usize,
}

const UNUSED: u32 = u32::MAX;

impl SlotMapping {
    /// Creates the mapping that drops the `free` slots.
    pub fn without(slots: usize, free: impl IntoIterator<Item = usize>) -> SlotMapping {
        let mut to = vec![0; slots];
        for slot in free {
            to[slot] = UNUSED;
        }
        let mut used = 0;
        for slot in to.iter_mut().filter(|slot| **slot != UNUSED) {
            *slot = used;
            used += 1;
        }
        SlotMapping { to, used: used as usize }
    }

    /// Number of slots that are left.
    pub fn len(&self) -> usize {
        self.used
    }

    /// Returns the new index of a slot, if it was in use.
    pub fn to(&self, slot: usize) -> Option<usize> {
        self.to.get(slot).filter(|to| **to != UNUSED).map(|to| *to as usize)
    }

    /// Compacts a slot-indexed vector, which may be shorter than the mapping.
    pub fn keep<T>(&self, all: &mut Vec<T>) {
        let mut kept = Vec::with_capacity(self.used.min(all.len()));
        let moved = std::mem::take(all).into_iter().zip(&self.to);
        kept.extend(moved.filter(|(_, to)| **to != UNUSED).map(|(one, _)| one));
        *all = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacts_after_sustained_low_occupancy() {
        let mut sparse = CompactionTrigger::default();
        let mut waits = |used, slots| (1..).take(1000).find(|_| sparse.is_due(used, slots, 1000));
        assert_eq!(waits(10, MIN_SLOTS - 1), None);
        assert_eq!(waits(500_000, 1_000_000), None);
        assert_eq!(waits(10, 1_000_000), Some(1_000_000 / SLOTS_PER_RECORD / (1000 + RECORDS_PER_CHUNK) + 1));
        // Waves of keys keep their slots.
        let waves = (0..1000).map(|chunk| if chunk % 100 < 99 { 10 } else { 900_000 });
        assert!(!waves.into_iter().any(|used| sparse.is_due(used, 1_000_000, 1000)));
    }

    #[test]
    fn compaction_preserves_order() {
        let moved = SlotMapping::without(5, [0, 3]);
        assert_eq!(
            (0..6).map(|slot| moved.to(slot)).collect::<Vec<_>>(),
            [None, Some(0), Some(1), None, Some(2), None]
        );
        let mut all = vec!["a", "b", "c"];
        moved.keep(&mut all);
        assert_eq!((all, moved.len()), (vec!["b", "c"], 3));
    }
}
