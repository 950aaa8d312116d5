//! The memory that all buffers of sources and sinks in this process share.
//!
//! A buffer is full at half of what the others leave, so the buffers behind an outage never take the whole budget.

use std::ops::{AddAssign, SubAssign};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Any buffer may hold this much.
const MIN_LIMIT_BYTES: usize = 1 << 20;
/// The total counts whole blocks of this size, so most messages do not touch it.
const BLOCK_BYTES: usize = 64 << 10;

static BUDGET_BYTES: AtomicUsize = AtomicUsize::new(usize::MAX);
static TOTAL_BLOCKS: AtomicUsize = AtomicUsize::new(0);

pub fn set_buffer_budget(bytes: usize) {
    BUDGET_BYTES.store(bytes, Relaxed);
}

/// The size of a buffer's content, which counts towards the budget.
#[derive(Debug, Default)]
pub struct BufferedBytes(usize);

impl BufferedBytes {
    pub fn new(bytes: usize) -> BufferedBytes {
        let mut buffered = BufferedBytes(0);
        buffered.set(bytes);
        buffered
    }

    pub fn get(&self) -> usize {
        self.0
    }

    pub fn set(&mut self, bytes: usize) {
        let change = (bytes / BLOCK_BYTES).wrapping_sub(self.0 / BLOCK_BYTES);
        if change != 0 {
            TOTAL_BLOCKS.fetch_add(change, Relaxed);
        }
        self.0 = bytes;
    }

    /// Returns the size at which the buffer is full now, which is at most `max_bytes`.
    pub fn limit(&self, max_bytes: usize) -> usize {
        let others = TOTAL_BLOCKS.load(Relaxed).saturating_sub(self.0 / BLOCK_BYTES) * BLOCK_BYTES;
        max_bytes.min(MIN_LIMIT_BYTES.max(BUDGET_BYTES.load(Relaxed).saturating_sub(others) / 2))
    }

    pub fn has_room(&self, max_bytes: usize) -> bool {
        self.0 < self.limit(max_bytes)
    }
}

impl AddAssign<usize> for BufferedBytes {
    fn add_assign(&mut self, bytes: usize) {
        self.set(self.0 + bytes);
    }
}

impl SubAssign<usize> for BufferedBytes {
    fn sub_assign(&mut self, bytes: usize) {
        self.set(self.0 - bytes);
    }
}

impl Drop for BufferedBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}
