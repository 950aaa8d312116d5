//! The keys that an operator saves, loads or evicts together.

use foldhash::fast::RandomState;
use indexmap::IndexSet;

/// Key hashes, numbered in the order of insertion.
pub struct KeySet(IndexSet<u64, RandomState>);

impl FromIterator<u64> for KeySet {
    fn from_iter<I: IntoIterator<Item = u64>>(hashes: I) -> KeySet {
        KeySet(hashes.into_iter().collect())
    }
}

impl KeySet {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn contains(&self, hash: u64) -> bool {
        self.0.contains(&hash)
    }

    pub fn number(&self, hash: u64) -> Option<usize> {
        self.0.get_index_of(&hash)
    }

    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }
}
