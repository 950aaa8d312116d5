//! Decides which queued outputs the next request carries.
//!
//! Invariant: at most one request per order key is in flight, so a retry holds back only the outputs with its key.

use crate::message::{Output, Ticket};
use std::collections::{HashMap, VecDeque};

/// The maximum number of lines per request, as InfluxDB recommends.
const BATCH_OUTPUTS: usize = 5000;
const BATCH_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct PendingOutput {
    pub ticket: Ticket,
    pub output: Output,
}

/// The queued outputs by key. A key has an entry while it is ready, or while one of its requests is in flight.
#[derive(Debug, Default)]
pub(super) struct KeyQueues(HashMap<u64, VecDeque<PendingOutput>>);

impl KeyQueues {
    /// Queues an output, and returns its key if that has thereby become ready.
    pub fn push(&mut self, pending: PendingOutput, is_ordered: bool) -> Option<u64> {
        let metadata = pending.output.metadata();
        let key = match (metadata.is_batchable, is_ordered) {
            // Batches would be small if they were split by key.
            (true, true) => 0,
            (true, false) => pending.ticket.0 / BATCH_OUTPUTS as u64,
            (false, true) => metadata.order_key,
            (false, false) => pending.ticket.0,
        };
        let is_new = !self.0.contains_key(&key);
        self.0.entry(key).or_default().push_back(pending);
        is_new.then_some(key)
    }

    /// Takes the outputs of the next request of a ready key.
    pub fn take(&mut self, key: u64) -> Vec<PendingOutput> {
        let queue = self.0.get_mut(&key).expect("a ready key has outputs");
        let first = &queue[0].output;
        let mut bytes = 0;
        let joins = |PendingOutput { output, .. }: &&PendingOutput| {
            bytes += output.payload.len() + 1;
            let own = first.metadata();
            let metadata = output.metadata();
            metadata.is_batchable
                && output.topic == first.topic
                && metadata.headers == own.headers
                && bytes <= BATCH_BYTES
        };
        let count = queue.iter().take(BATCH_OUTPUTS).take_while(joins).count();
        queue.drain(..count.max(1)).collect()
    }

    /// Ends the request of a key, and returns whether the key is ready again.
    pub fn finish(&mut self, key: u64) -> bool {
        let is_ready = self.0.get(&key).is_some_and(|queue| !queue.is_empty());
        if !is_ready {
            self.0.remove(&key);
        }
        is_ready
    }
}
