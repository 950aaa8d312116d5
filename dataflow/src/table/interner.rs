//! A reference-counted interner that maps byte strings to dense ids.

use super::packed::{Packed, PackedRows};
use crate::state::heap_size::heap_size;
use hashbrown::HashTable;
use rarog_columns::key_hash::hash_bytes;
use std::hint::black_box;

/// The id that no entry has.
pub const NONE: u32 = 0;
pub const RESERVED: u32 = 1;

#[derive(Clone, Default)]
#[repr(align(32))]
struct Interned {
    bytes: Packed,
    references: u32,
}

pub struct Interner {
    /// The lower half of each hash, and the id.
    index: HashTable<(u32, u32)>,
    entries: Vec<Interned>,
    free: Vec<u32>,
}

heap_size!(Interned { bytes });
heap_size!(Interner { index, entries, free });

impl Default for Interner {
    fn default() -> Interner {
        Interner {
            index: HashTable::new(),
            entries: vec![Interned::default(); RESERVED as usize + 1],
            free: Vec::new(),
        }
    }
}

/// Expands a stored half hash, so that the index can grow without rehashing the bytes.
#[inline]
fn spread(half: u32) -> u64 {
    u64::from(half) << 32 | u64::from(half)
}

impl Interner {
    /// Returns the bytes for an id.
    #[inline]
    pub fn get(&self, number: u32) -> &Packed {
        &self.entries[number as usize].bytes
    }

    /// Returns the id of these bytes, or [`NONE`].
    pub fn find(&self, bytes: &[u8]) -> u32 {
        self.find_by(hash_bytes(bytes), |number| **self.get(number) == *bytes)
    }

    /// Returns the first id with this hash that satisfies `fits`, or [`NONE`].
    #[inline]
    pub fn find_by(&self, hash: u64, fits: impl Fn(u32) -> bool) -> u32 {
        let found = self.index.find(spread(hash as u32), |(half, number)| *half == hash as u32 && fits(*number));
        found.map_or(NONE, |(_, number)| *number)
    }

    /// Looks up many ids. Each pass does one memory access per row, so that the cache misses overlap.
    pub fn find_all(&self, all: &PackedRows) -> Vec<u32> {
        let hashes: Vec<u64> = all.iter().map(hash_bytes).collect();
        let mut numbers: Vec<u32> = hashes.iter().map(|hash| self.find_by(*hash, |_| true)).collect();
        self.prefetch(&numbers);
        for (number, bytes) in numbers.iter_mut().zip(all.iter()) {
            if *number != NONE && **self.get(*number) != *bytes {
                *number = self.find(bytes);
            }
        }
        numbers
    }

    /// Loads the bytes of these ids into the cache, in tight loops whose reads overlap.
    pub fn prefetch(&self, numbers: &[u32]) {
        black_box(numbers.iter().fold(0, |all, number| all ^ self.entries[*number as usize].references));
        let ends = |bytes: &[u8]| bytes.first().zip(bytes.last()).map_or(0, |(first, last)| first ^ last);
        black_box(numbers.iter().fold(0, |all, number| all ^ ends(self.get(*number))));
    }

    /// Interns the bytes, adds a reference and returns the id.
    pub fn acquire(&mut self, bytes: &[u8]) -> u32 {
        let hash = hash_bytes(bytes);
        let mut number = self.find_by(hash, |number| **self.get(number) == *bytes);
        if number == NONE {
            number = self.free.pop().unwrap_or_else(|| {
                self.entries.push(Interned::default());
                u32::try_from(self.entries.len() - 1).expect("a table has fewer than 2^32 rows")
            });
            self.entries[number as usize].bytes = bytes.into();
            self.index.insert_unique(spread(hash as u32), (hash as u32, number), |(half, _)| spread(*half));
        }
        self.entries[number as usize].references += 1;
        number
    }

    /// Drops a reference.
    pub fn release(&mut self, number: u32) {
        if number <= RESERVED {
            return;
        }
        let entry = &mut self.entries[number as usize];
        entry.references -= 1;
        if entry.references > 0 {
            return;
        }
        let half = hash_bytes(&std::mem::take(&mut entry.bytes)) as u32;
        if let Ok(indexed) = self.index.find_entry(spread(half), |(_, of)| *of == number) {
            indexed.remove();
        }
        self.free.push(number);
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.index.len()
    }
}
