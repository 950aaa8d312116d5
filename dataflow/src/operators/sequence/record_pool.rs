//! Stores the values of the records captured in one slot.

use crate::state::heap_size::{HeapSize, heap_size};
use hashbrown::HashMap;
use rarog_columns::cpu::prefetch;
use rarog_plan::value::Value;

/// The identity of a captured record.
#[derive(Clone, Copy, Debug)]
pub struct CapturedRecord {
    /// Its sequence number within the operator.
    pub event: u64,
    pub time: i64,
}

/// Record values, by index.
#[derive(Debug, Default)]
pub struct RecordPool {
    /// Number of columns.
    pub columns: usize,
    /// `columns` per record.
    cells: Vec<Value>,
    /// Whether whole records are also stored as maps.
    pub whole: bool,
    /// Each record as a map, if `whole` is set.
    wholes: Vec<Value>,
    /// Set if runs often capture the same records. Otherwise each node owns the record with its own index.
    sharing: Option<RecordSharing>,
}

heap_size!(RecordPool { cells, wholes });

/// Reference counts for shared records.
#[derive(Debug, Default)]
struct RecordSharing {
    /// The reference count of each record.
    references: Vec<u32>,
    free: Vec<u32>,
    /// The number and index of the latest record, which is the only one that other runs can still capture.
    latest: (u64, u32),
    /// During a restore, when nothing is freed: the index of each record by its number.
    by_event: Option<HashMap<u64, u32, foldhash::fast::RandomState>>,
}

impl RecordSharing {
    /// Adds a reference to a record, if it is already stored.
    fn find(&mut self, event: u64) -> Option<u32> {
        let known = match &self.by_event {
            None => (self.latest.0 == event).then_some(self.latest.1),
            Some(places) => places.get(&event).copied(),
        }?;
        let references = self.references.get_mut(known as usize).filter(|references| **references > 0)?;
        *references += 1;
        Some(known)
    }

    /// Allocates an index for a new record.
    fn add(&mut self, event: u64) -> u32 {
        let place = self.free.pop().unwrap_or(self.references.len() as u32);
        match self.references.get_mut(place as usize) {
            Some(references) => *references = 1,
            None => self.references.push(1),
        }
        self.latest = (event, place);
        if let Some(places) = &mut self.by_event {
            places.insert(event, place);
        }
        place
    }

    /// Drops a reference. Returns whether the record was freed.
    fn release(&mut self, place: u32) -> bool {
        let references = &mut self.references[place as usize];
        *references -= 1;
        if *references == 0 {
            self.free.push(place);
        }
        *references == 0
    }
}

impl RecordPool {
    /// With `whole`, records are also stored as maps. With `shared`, they are deduplicated.
    pub fn new(columns: usize, whole: bool, shared: bool) -> RecordPool {
        RecordPool { columns, whole, sharing: shared.then(RecordSharing::default), ..RecordPool::default() }
    }

    /// Returns whether nodes can share a record. Otherwise a record has the index of its node.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.sharing.is_some()
    }

    /// Adds a reference from a node to a record, reading the record if it is not stored yet.
    #[inline]
    pub fn acquire(
        &mut self,
        node: u32,
        event: u64,
        read: impl Fn(usize, &mut Value),
        whole: impl FnOnce() -> Value,
    ) -> u32 {
        let place = match &mut self.sharing {
            None => node,
            Some(sharing) => match sharing.find(event) {
                Some(known) => return known,
                None => sharing.add(event),
            },
        };
        let from = place as usize * self.columns;
        if self.cells.len() < from + self.columns {
            self.cells.resize(from + self.columns, Value::Null);
        }
        for (column, cell) in self.cells[from..from + self.columns].iter_mut().enumerate() {
            read(column, cell);
        }
        if self.whole {
            match self.wholes.get_mut(place as usize) {
                Some(at) => *at = whole(),
                None => self.wholes.push(whole()),
            }
        }
        place
    }

    /// Drops a reference to a record.
    #[inline(always)]
    pub fn release(&mut self, place: u32) {
        if self.sharing.as_mut().is_some_and(|sharing| !sharing.release(place)) {
            return;
        }
        let from = place as usize * self.columns;
        for cell in &mut self.cells[from..from + self.columns] {
            *cell = Value::Null;
        }
        if self.whole {
            self.wholes[place as usize] = Value::Null;
        }
    }

    #[inline]
    pub fn value(&self, place: u32, column: usize) -> &Value {
        &self.cells[place as usize * self.columns + column]
    }

    /// Estimates the memory of a record.
    pub fn bytes_of(&self, place: u32) -> usize {
        let cells = &self.cells[place as usize * self.columns..][..self.columns];
        cells.iter().chain(self.wholes.get(place as usize)).map(|value| size_of::<Value>() + value.heap_bytes()).sum()
    }

    /// Prefetches a node's record, unless records are shared.
    #[inline]
    pub fn prefetch(&self, node: u32) {
        let cells = self.cells.chunks(self.columns.max(1)).nth(node as usize).filter(|_| !self.is_shared());
        cells.into_iter().flatten().for_each(prefetch);
    }

    /// The record as a map; null if that is not kept.
    pub fn whole(&self, place: u32) -> Value {
        self.wholes.get(place as usize).cloned().unwrap_or_default()
    }

    /// Switches restore mode, in which a key's records can arrive in any order.
    pub fn set_restoring(&mut self, is_restoring: bool) {
        if let Some(sharing) = &mut self.sharing {
            sharing.by_event = is_restoring.then(HashMap::default);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_record_lives_until_last_release() {
        let mut pool = RecordPool::new(1, false, true);
        let first = pool.acquire(0, 7, |_, cell| *cell = Value::Int(5), || Value::Null);
        let again = pool.acquire(1, 7, |_, _| panic!("already stored"), || Value::Null);
        assert_eq!((first, pool.value(first, 0)), (again, &Value::Int(5)));
        let other = pool.acquire(2, 8, |_, cell| *cell = Value::Int(6), || Value::Null);
        assert_ne!(first, other);
        pool.release(first);
        assert_eq!(pool.value(first, 0), &Value::Int(5));
        pool.release(first);
        assert_eq!(pool.value(first, 0), &Value::Null);
    }
}
