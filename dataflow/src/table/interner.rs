//! Bytes with dense numbers, each kept once and for as long as somebody refers to it.

use super::packed::{Packed, PackedRows};
use crate::key_hash::hash_bytes;
use hashbrown::HashTable;
use std::hint::black_box;

/// A number that nothing has.
pub const NONE: u32 = 0;
pub const RESERVED: u32 = 1;

#[derive(Clone, Default)]
#[repr(align(32))]
struct Interned {
    bytes: Packed,
    references: u32,
}

pub struct Interner {
    /// Half of each hash, and the number.
    index: HashTable<(u32, u32)>,
    entries: Vec<Interned>,
    free: Vec<u32>,
}

impl Default for Interner {
    fn default() -> Interner {
        Interner {
            index: HashTable::new(),
            entries: vec![Interned::default(); RESERVED as usize + 1],
            free: Vec::new(),
        }
    }
}

/// The index grows without a look at the bytes.
#[inline]
fn spread(half: u32) -> u64 {
    u64::from(half) << 32 | u64::from(half)
}

impl Interner {
    /// The bytes of a number.
    #[inline]
    pub fn get(&self, number: u32) -> &Packed {
        &self.entries[number as usize].bytes
    }

    /// The number of these bytes, or [`NONE`].
    pub fn find(&self, bytes: &[u8]) -> u32 {
        self.find_by(hash_bytes(bytes), |number| **self.get(number) == *bytes)
    }

    /// The first number that fits among those whose bytes may have this hash, or [`NONE`].
    #[inline]
    pub fn find_by(&self, hash: u64, fits: impl Fn(u32) -> bool) -> u32 {
        let found = self.index.find(spread(hash as u32), |(half, number)| *half == hash as u32 && fits(*number));
        found.map_or(NONE, |(_, number)| *number)
    }

    /// The numbers of many. Each pass asks memory for one thing per row, so that the processor waits for many at once.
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

    /// Brings the bytes of these numbers into the cache, by loops so short that many of their reads overlap.
    pub fn prefetch(&self, numbers: &[u32]) {
        black_box(numbers.iter().fold(0, |all, number| all ^ self.entries[*number as usize].references));
        let ends = |bytes: &[u8]| bytes.first().zip(bytes.last()).map_or(0, |(first, last)| first ^ last);
        black_box(numbers.iter().fold(0, |all, number| all ^ ends(self.get(*number))));
    }

    /// One more reference to these bytes; their number.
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

    /// One reference less.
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

    /// How many there are.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.index.len()
    }
}
