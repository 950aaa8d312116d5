//! A queue in blocks of one size.
//!
//! The queues of all keys tend to grow together. Contiguous ones would pass through many size classes of the allocator,
//! and leave sparse pages behind in each.

use crate::state::heap_size::heap_size;
use rarog_columns::cpu::prefetch;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;

/// A block is one cache line.
const BLOCK: usize = 8;

#[derive(Clone, Default)]
pub struct BlockQueue<T> {
    blocks: VecDeque<Box<[T; BLOCK]>>,
    /// The unused elements of the first and the last block.
    before: u8,
    after: u8,
}

heap_size!(BlockQueue<T> { blocks });

impl<T: Copy> BlockQueue<T> {
    #[inline]
    pub fn len(&self) -> usize {
        self.blocks.len() * BLOCK - usize::from(self.before + self.after)
    }

    #[inline]
    pub fn get(&self, index: usize) -> T {
        let place = index + usize::from(self.before);
        self.blocks[place / BLOCK][place % BLOCK]
    }

    #[inline]
    pub fn back(&self) -> Option<T> {
        self.blocks.back().map(|block| block[BLOCK - 1 - usize::from(self.after)])
    }

    #[inline]
    pub fn push_back(&mut self, element: T) {
        if let Some(block) = self.blocks.back_mut().filter(|_| self.after > 0) {
            block[BLOCK - usize::from(self.after)] = element;
            self.after -= 1;
            return;
        }
        if self.blocks.len() == self.blocks.capacity() {
            self.blocks.reserve_exact(self.blocks.len() / 4 + 2);
        }
        self.blocks.push_back(Box::new([element; BLOCK]));
        self.after = BLOCK as u8 - 1;
    }

    #[inline]
    pub fn keep_last(&mut self, count: usize) {
        if count == 0 {
            *self = BlockQueue { blocks: VecDeque::new(), before: 0, after: 0 };
            return;
        }
        let start = usize::from(self.before) + self.len() - count;
        self.before = (start % BLOCK) as u8;
        if start >= BLOCK {
            self.blocks.drain(..start / BLOCK);
            if self.blocks.capacity() > 2 * self.blocks.len() + 4 {
                self.blocks.shrink_to(self.blocks.len() * 5 / 4 + 2);
            }
        }
    }

    /// Prefetches the pointers to the first and the last block.
    #[inline]
    pub fn prefetch_pointers(&self) {
        self.blocks.front().into_iter().chain(self.blocks.back()).for_each(prefetch);
    }

    #[inline]
    pub fn prefetch_ends(&self) {
        self.blocks.front().into_iter().chain(self.blocks.back()).for_each(|block| prefetch(&**block));
    }
}

impl<T: Copy + Default> FromIterator<T> for BlockQueue<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> BlockQueue<T> {
        let mut queue = BlockQueue::default();
        for element in elements {
            queue.push_back(element);
        }
        queue
    }
}

impl<T: Copy + Serialize> Serialize for BlockQueue<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq((0..self.len()).map(|index| self.get(index)))
    }
}

impl<'de, T: Copy + Default + Deserialize<'de>> Deserialize<'de> for BlockQueue<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<BlockQueue<T>, D::Error> {
        Vec::deserialize(deserializer).map(BlockQueue::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;

    #[test]
    fn behaves_like_a_deque() {
        let random = &mut Random(1);
        let mut queue = BlockQueue::default();
        let mut model = VecDeque::new();
        for element in 0..5000_u64 {
            queue.push_back(element);
            model.push_back(element);
            if random.percent(5) {
                model.drain(..random.below(model.len() + 1));
                queue.keep_last(model.len());
            }
            assert!((0..queue.len()).map(|index| queue.get(index)).eq(model.iter().copied()));
            assert_eq!(queue.back(), model.back().copied());
        }
    }
}
