//! A hash index over records that are inserted and expired in time order.
//!
//! ```text
//! bucket ─► newest row ─► older row ─► … ─► expired rows
//! ```
//! Each bucket heads a chain of rows, newest first. Rows expire oldest first, so a traversal stops at the first expired
//! one. Nothing is ever unlinked, and there is no per-key state.

use crate::state::heap_size::heap_size;
use rarog_columns::cpu::prefetch;

/// No row.
const NONE: u32 = u32::MAX;

const MIN_BUCKETS: usize = if cfg!(test) { 2 } else { 64 };

/// Rows by hash.
#[derive(Clone, Debug, Default)]
pub struct Chains {
    /// The newest row of each bucket. The length is a power of two.
    heads: Vec<u32>,
    /// For each row, the upper half of its hash and the next row in its chain.
    links: Vec<(u32, u32)>,
}

heap_size!(Chains { heads, links });

fn tag(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Chains {
    fn bucket(&self, hash: u64) -> usize {
        hash as usize & (self.heads.len() - 1)
    }

    /// Adds the next row; one without a hash is never found.
    #[inline]
    pub fn push(&mut self, hash: Option<u64>) {
        let row = self.links.len() as u32;
        let (Some(hash), false) = (hash, self.heads.is_empty()) else {
            self.links.push((0, NONE));
            return;
        };
        let bucket = self.bucket(hash);
        self.links.push((tag(hash), self.heads[bucket]));
        self.heads[bucket] = row;
    }

    /// Returns whether the load factor has reached one.
    pub fn is_full(&self) -> bool {
        self.links.len() >= self.heads.len()
    }

    /// Clears the index and sizes it for `rows` rows.
    pub fn reset(&mut self, rows: usize) {
        let buckets = (rows + rows / 2).next_power_of_two().max(MIN_BUCKETS);
        self.heads.clear();
        self.heads.shrink_to(4 * buckets);
        self.heads.resize(buckets, NONE);
        self.links.clear();
        self.links.shrink_to(4 * rows);
        self.links.reserve(rows);
    }

    #[inline]
    fn head(&self, hash: u64) -> Option<&u32> {
        self.heads.get(hash as usize & self.heads.len().wrapping_sub(1))
    }

    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        if let Some(entry) = self.head(hash) {
            prefetch(entry);
        }
    }

    /// Prefetches the link of the newest row in a bucket, and returns that row.
    #[inline]
    pub fn prefetch_newest(&self, hash: u64) -> Option<usize> {
        let row = *self.head(hash)? as usize;
        prefetch(self.links.get(row)?);
        Some(row)
    }

    /// Rows from `front` on that may have this hash, the newest first.
    pub fn walk(&self, hash: u64, front: u32) -> impl Iterator<Item = u32> {
        let tag = tag(hash);
        let mut next = self.head(hash).copied().unwrap_or(NONE);
        std::iter::from_fn(move || {
            while next != NONE && next >= front {
                let row = next;
                let (of, older) = self.links[row as usize];
                next = older;
                if of == tag {
                    return Some(row);
                }
            }
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_found_newest_first() {
        let mut chains = Chains::default();
        assert_eq!(chains.walk(1, 0).count(), 0);
        chains.reset(8);
        for row in 0..200u64 {
            chains.push((row % 3 != 0).then_some(((row % 5) << 32) | (row % 2)));
        }
        assert!(chains.is_full());
        let found: Vec<u32> = chains.walk((4 << 32) | 1, 50).collect();
        let expected: Vec<u32> = (50..200).rev().filter(|row| row % 3 != 0 && row % 5 == 4 && row % 2 == 1).collect();
        assert_eq!(found, expected);
    }
}
