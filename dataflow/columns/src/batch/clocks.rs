//! The clock of a chunk after each of its records.

use serde::{Deserialize, Serialize};

/// Ascending times, for each record or only for those that change them. Other processes get the second form if it is
/// shorter, so that their work does not depend on the number of records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordClocks {
    times: Vec<i64>,
    /// The record from which each time holds, followed by the number of records. Empty if each record has a time.
    records: Vec<u32>,
}

impl From<Vec<i64>> for RecordClocks {
    fn from(times: Vec<i64>) -> RecordClocks {
        RecordClocks { times, records: Vec::new() }
    }
}

impl RecordClocks {
    /// The inverse of [`RecordClocks::times`] and [`RecordClocks::records`].
    pub fn from_parts(times: Vec<i64>, records: Vec<u32>) -> RecordClocks {
        RecordClocks { times, records }
    }

    /// Returns the times, without those that are implied by [`RecordClocks::records`].
    #[inline]
    pub fn times(&self) -> &[i64] {
        &self.times
    }

    /// Returns the record from which each time holds, followed by the number of records; or nothing if each has a time.
    #[inline]
    pub fn records(&self) -> &[u32] {
        &self.records
    }

    /// Returns the record from which a time holds.
    #[inline]
    pub fn record_of(&self, time_index: usize) -> usize {
        self.records.get(time_index).map_or(time_index, |record| *record as usize)
    }

    /// Returns the number of records.
    #[inline]
    pub fn len(&self) -> usize {
        self.record_of(self.times.len())
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub fn first(&self) -> Option<&i64> {
        self.times.first()
    }

    #[inline]
    pub fn last(&self) -> Option<&i64> {
        self.times.last()
    }

    pub fn get(&self, record: usize) -> Option<&i64> {
        if self.records.is_empty() {
            return self.times.get(record);
        }
        self.times.get(self.records.partition_point(|start| *start as usize <= record) - 1)
    }

    /// Returns the number of leading records whose clocks satisfy a condition.
    pub fn partition_point(&self, condition: impl FnMut(&i64) -> bool) -> usize {
        self.record_of(self.times.partition_point(condition))
    }

    /// Returns the time of each record.
    pub fn to_mut(&mut self) -> &mut Vec<i64> {
        if !self.records.is_empty() {
            let mut all = Vec::with_capacity(self.len());
            for (time, end) in self.times.iter().zip(&self.records[1..]) {
                all.resize(*end as usize, *time);
            }
            *self = all.into();
        }
        &mut self.times
    }

    pub fn heap_size(&self) -> usize {
        self.times.capacity() * size_of::<i64>() + self.records.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_answer_alike() {
        let each = RecordClocks::from(vec![3, 3, 3, 5, 8, 8]);
        let mut steps = RecordClocks::from_parts(vec![3, 5, 8], vec![0, 3, 4, 6]);
        assert_eq!((steps.len(), steps.first(), steps.last()), (6, Some(&3), Some(&8)));
        for index in 0..10 {
            assert_eq!(steps.get(index), each.get(index));
            let is_before = |clock: &i64| *clock < index as i64;
            assert_eq!(steps.partition_point(is_before), each.partition_point(is_before));
        }
        assert_eq!(steps.to_mut(), each.times());
    }
}
