//! Bounds the rows that wait in timely's queues for other processes, which have no limit of their own.
//!
//! Receiving never blocks, so two processes cannot wait for each other.

use parking_lot::{Condvar, Mutex};

/// Above this, the peers of a process take no further step.
const LIMIT_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct UnsentBytes {
    bytes: Mutex<usize>,
    has_room: Condvar,
}

impl UnsentBytes {
    pub fn add(&self, bytes: usize) {
        *self.bytes.lock() += bytes;
    }

    /// `bytes` also has the headers and progress messages, which were not added.
    pub fn remove(&self, bytes: usize) {
        let mut unsent = self.bytes.lock();
        *unsent = unsent.saturating_sub(bytes);
        if *unsent <= LIMIT_BYTES {
            self.has_room.notify_all();
        }
    }

    /// Must be called between steps, when all that was added is queued.
    pub fn wait_for_room(&self) {
        self.has_room.wait_while(&mut self.bytes.lock(), |unsent| *unsent > LIMIT_BYTES);
    }
}
