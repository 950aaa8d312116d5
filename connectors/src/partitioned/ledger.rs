//! Maps receipts to the offsets of partitions. Pure.
//!
//! Invariant: a position never passes a record that is not acknowledged, or not covered by the given receipt.

use crate::message::Receipt;
use std::collections::VecDeque;

/// The position of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// The offset of the next record.
    pub offset: u64,
    pub clock: i64,
    /// How often the offsets have started over since the source was opened.
    pub generation: u32,
    pub last_record: Option<crate::partitions::RecordStamp>,
}

struct LedgerEntry {
    partition: u32,
    /// `false` if the partition only advanced over offsets without records.
    is_record: bool,
    is_acknowledged: bool,
    mark: Mark,
}

#[derive(Default)]
pub(super) struct OffsetLedger {
    /// By partition, the position after the acknowledged records.
    pub acknowledged: Vec<Mark>,
    /// The number of entries that were removed. The first entry has the next receipt.
    removed: u64,
    entries: VecDeque<LedgerEntry>,
}

impl OffsetLedger {
    /// Adds a record, after which its partition is at `mark`.
    pub fn record(&mut self, partition: usize, mark: Mark) -> Receipt {
        self.entries.push_back(LedgerEntry {
            partition: partition as u32,
            is_record: true,
            is_acknowledged: false,
            mark,
        });
        Receipt(self.removed + self.entries.len() as u64)
    }

    /// Advances a partition without a record.
    pub fn advance(&mut self, partition: usize, mark: Mark) {
        self.entries.push_back(LedgerEntry {
            partition: partition as u32,
            is_record: false,
            is_acknowledged: true,
            mark,
        });
        self.acknowledge(&mut std::iter::empty());
    }

    pub fn acknowledge(&mut self, receipts: &mut dyn Iterator<Item = Receipt>) {
        for index in receipts.filter_map(|receipt| receipt.0.checked_sub(self.removed + 1)) {
            if let Some(entry) = self.entries.get_mut(index as usize) {
                entry.is_acknowledged = true;
            }
        }
        while let Some(entry) = self.entries.front().filter(|entry| entry.is_acknowledged) {
            self.acknowledged[entry.partition as usize] = entry.mark;
            self.entries.pop_front();
            self.removed += 1;
        }
    }

    /// Returns the position of each partition after the records up to and including `until`.
    pub fn marks(&self, until: Receipt) -> Vec<Mark> {
        let mut marks = self.acknowledged.clone();
        let covered = (self.removed + 1..).zip(&self.entries).take_while(|(at, of)| *at <= until.0 || !of.is_record);
        for (_, entry) in covered {
            marks[entry.partition as usize] = entry.mark;
        }
        marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(offset: u64, clock: i64) -> Mark {
        Mark { offset, clock, generation: 0, last_record: None }
    }

    #[test]
    fn positions_never_pass_an_unacknowledged_record() {
        let mut ledger = OffsetLedger { acknowledged: vec![mark(0, 0), mark(10, 0)], ..OffsetLedger::default() };
        let first = ledger.record(0, mark(1, 5));
        let second = ledger.record(1, mark(11, 6));
        ledger.advance(0, mark(2, 5));
        let third = ledger.record(0, mark(3, 7));
        ledger.advance(1, mark(12, 6));
        assert_eq!(ledger.marks(Receipt::NONE), [mark(0, 0), mark(10, 0)]);
        assert_eq!(ledger.marks(second), [mark(2, 5), mark(11, 6)]);
        assert_eq!(ledger.marks(third), [mark(3, 7), mark(12, 6)]);
        ledger.acknowledge(&mut [second, Receipt::NONE].into_iter());
        assert_eq!(ledger.acknowledged, [mark(0, 0), mark(10, 0)]);
        ledger.acknowledge(&mut [first, first].into_iter());
        assert_eq!(ledger.acknowledged, [mark(2, 5), mark(11, 6)]);
    }
}
