//! Decides which queued outputs the next request carries.
//!
//! Invariant: at most one request per order key is in flight, so a retry holds back only the outputs with its key.

use super::config::{Batching, HttpSinkConfig};
use super::remote_write::Samples;
use crate::message::{Output, Ticket};
use std::collections::{HashMap, VecDeque};
use tokio::time::Instant;

#[derive(Clone, Copy)]
struct BatchLimits {
    outputs: usize,
    bytes: usize,
}

impl BatchLimits {
    fn of(config: &HttpSinkConfig) -> BatchLimits {
        match config.batching {
            // As InfluxDB recommends.
            Batching::ByFormat => BatchLimits { outputs: 5000, bytes: 1 << 20 },
            // As Prometheus sends them.
            Batching::RemoteWrite => BatchLimits { outputs: 2000, bytes: 1 << 20 },
            // Half of the pending outputs, so that the next batch fills during a request.
            Batching::Lines | Batching::Array => BatchLimits { outputs: 10_000, bytes: 8 << 20 },
        }
    }
}

#[derive(Debug)]
pub(super) struct PendingOutput {
    pub ticket: Ticket,
    pub output: Output,
    pub queued: Instant,
    /// Empty unless it is being sent by remote write.
    pub samples: Samples,
}

#[derive(Debug, Default)]
struct KeyQueue {
    outputs: VecDeque<PendingOutput>,
    bytes: usize,
}

/// The queued outputs by key. A key has an entry while it is ready, or while one of its requests is in flight.
#[derive(Debug, Default)]
pub(super) struct KeyQueues(HashMap<u64, KeyQueue>);

fn is_batched(output: &Output, config: &HttpSinkConfig) -> bool {
    config.batching != Batching::ByFormat || output.metadata().is_batchable
}

fn line_bytes(pending: &PendingOutput) -> usize {
    pending.output.payload.len() + 1
}

impl KeyQueues {
    /// Queues an output, and returns its key if that has thereby become ready.
    pub fn push(&mut self, pending: PendingOutput, config: &HttpSinkConfig) -> Option<u64> {
        let key = match (is_batched(&pending.output, config), config.is_ordered) {
            // Batches would be small if they were split by key.
            (true, true) => 0,
            (true, false) => (pending.ticket.0 - 1) / BatchLimits::of(config).outputs as u64,
            (false, true) => pending.output.metadata().order_key,
            (false, false) => pending.ticket.0,
        };
        let mut is_new = false;
        let queue = self.0.entry(key).or_insert_with(|| {
            is_new = true;
            KeyQueue::default()
        });
        queue.bytes += line_bytes(&pending);
        queue.outputs.push_back(pending);
        is_new.then_some(key)
    }

    /// Returns the oldest output of a ready key, unless its outputs fill a request.
    pub fn oldest_unless_full(&self, key: u64, config: &HttpSinkConfig) -> Option<&PendingOutput> {
        let queue = &self.0[&key];
        let limits = BatchLimits::of(config);
        if queue.outputs.len() >= limits.outputs || queue.bytes >= limits.bytes { None } else { queue.outputs.front() }
    }

    /// Takes the outputs of the next request of a ready key.
    pub fn take(&mut self, key: u64, config: &HttpSinkConfig) -> Vec<PendingOutput> {
        let queue = self.0.get_mut(&key).expect("a ready key has outputs");
        let limits = BatchLimits::of(config);
        let first = &queue.outputs[0].output;
        let mut bytes = 0;
        let joins = |pending @ PendingOutput { output, .. }: &&PendingOutput| {
            bytes += line_bytes(pending);
            let own = first.metadata();
            let metadata = output.metadata();
            is_batched(output, config)
                && output.topic == first.topic
                && metadata.content_type == own.content_type
                && metadata.headers == own.headers
                && bytes <= limits.bytes
        };
        let count = queue.outputs.iter().take(limits.outputs).take_while(joins).count();
        let batch: Vec<PendingOutput> = queue.outputs.drain(..count.max(1)).collect();
        queue.bytes -= batch.iter().map(line_bytes).sum::<usize>();
        batch
    }

    /// Ends the request of a key, and returns whether the key is ready again.
    pub fn finish(&mut self, key: u64) -> bool {
        let is_ready = self.0.get(&key).is_some_and(|queue| !queue.outputs.is_empty());
        if !is_ready {
            self.0.remove(&key);
        }
        is_ready
    }
}
