//! Limits the in-flight injected events per pipeline, to apply backpressure to callers.
//!
//! Invariant: admitted events are counted until their [`QueuePermit`] is dropped.

use parking_lot::Mutex;
use rarog_model::ids::PipelineKey;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Queues {
    limit: usize,
    waiting: Arc<Mutex<BTreeMap<PipelineKey, usize>>>,
}

/// Reserved queue capacity, released on drop.
#[derive(Debug)]
pub struct QueuePermit {
    queues: Queues,
    pipeline: PipelineKey,
    events: usize,
}

impl Queues {
    /// Creates queues that hold at most `limit` events each.
    pub fn new(limit: usize) -> Queues {
        Queues { limit, waiting: Arc::default() }
    }

    /// Reserves capacity for `events`, or returns the limit if they do not fit.
    pub fn enter(&self, pipeline: &PipelineKey, events: usize) -> Result<QueuePermit, usize> {
        let mut waiting = self.waiting.lock();
        let count = waiting.get(pipeline).copied().unwrap_or(0) + events;
        if count > self.limit {
            return Err(self.limit);
        }
        waiting.insert(pipeline.clone(), count);
        Ok(QueuePermit { queues: self.clone(), pipeline: pipeline.clone(), events })
    }

    /// How full the fullest queue is, from 0 to 1.
    pub fn pressure(&self) -> f64 {
        let most = self.waiting.lock().values().copied().max().unwrap_or(0);
        most as f64 / self.limit.max(1) as f64
    }
}

impl Drop for QueuePermit {
    fn drop(&mut self) {
        let mut waiting = self.queues.waiting.lock();
        let left = waiting.get(&self.pipeline).map_or(0, |count| count - self.events);
        if left == 0 {
            waiting.remove(&self.pipeline);
        } else {
            waiting.insert(self.pipeline.clone(), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[test]
    fn capacity_is_per_pipeline_and_released_on_drop() {
        let queues = Queues::new(3);
        let keys = ["a", "b"].map(|name| PipelineKey::new(Uuid::nil(), name, 0));
        let two = queues.enter(&keys[0], 2).expect("there is room");
        assert_eq!(queues.enter(&keys[0], 2).err(), Some(3));
        assert!((queues.pressure() - 2.0 / 3.0).abs() < 1e-9);
        let other = queues.enter(&keys[1], 3).expect("it has a queue of its own");
        drop(two);
        queues.enter(&keys[0], 3).expect("there is room again");
        drop(other);
        assert!(queues.waiting.lock().is_empty(), "nothing is kept of queues that are empty");
    }
}
