//! A position in records that are in time order. It stays valid if the source changes at other times.

use rarog_dataflow::decode::TimedRecords;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCursor {
    /// The number of records before it.
    pub records: u64,
    /// The time of the last one, in ns.
    time: i64,
    /// The number of those that have this time, and a checksum of them that does not depend on their order.
    ties: u64,
    checksum: u32,
}

impl HistoryCursor {
    pub fn advance(&mut self, records: &TimedRecords) {
        let Some(last) = records.iter().next_back() else { return };
        if self.time != last.time {
            *self = HistoryCursor { records: self.records, time: last.time, ..HistoryCursor::default() };
        }
        self.records += records.len() as u64;
        for record in records.iter().rev().take_while(|record| record.time == last.time) {
            self.ties += 1;
            self.checksum = self.checksum.wrapping_add(crc32fast::hash(records.bytes(record)));
        }
    }

    /// Removes the first records as far as they are before the cursor, and counts down what remains to be skipped.
    pub(super) fn skip(&mut self, records: &mut TimedRecords) {
        while let Some(first) = records.first().filter(|first| self.ties > 0 && first.time <= self.time) {
            if first.time == self.time {
                self.ties -= 1;
                self.checksum = self.checksum.wrapping_sub(crc32fast::hash(records.bytes(first)));
            }
            records.drop_first();
        }
    }

    /// Returns whether [`HistoryCursor::skip`] has found the records that were read last.
    pub(super) fn is_reached(&self) -> bool {
        self.ties == 0 && self.checksum == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::decode::{RecordSource, SourceFile, TextSyntax};
    use std::sync::Arc;

    fn records(lines: &[(i64, &str)]) -> TimedRecords {
        let file = Arc::new(SourceFile { name: "".into(), id: 0, syntax: TextSyntax::JsonLines, event: None });
        let mut records = TimedRecords::default();
        for (time, line) in lines {
            records.push(*time, RecordSource { file: file.clone(), position: 0, batch: 0 }, line.as_bytes());
        }
        records
    }

    #[test]
    fn resumed_chunk_has_only_later_records() {
        let lines = [(1, "a"), (2, "b"), (2, "c"), (3, "d")];
        for (read, rest) in [(0, "a\nb\nc\nd\n"), (2, "c\nd\n"), (4, "")] {
            let mut cursor = HistoryCursor::default();
            cursor.advance(&records(&lines[..read]));
            let mut all = records(&lines);
            cursor.skip(&mut all);
            assert!(cursor.is_reached());
            let chunk = all.into_chunk(0);
            assert_eq!(chunk.text, rest.as_bytes());
            assert_eq!(chunk.ends, [2, 4, 6, 8][..lines.len() - read]);
        }
    }
}
