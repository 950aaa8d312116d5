//! Per-holder send queues (*lanes*) for checkpoints.
//!
//! ```text
//!   waiting ──> the small ones together ──> stored, or it lacks segments ─┐
//!          └──> one by one, with the segments that are missing there <────┘
//! ```
//! Invariant: each of a holder's two lanes has at most one checkpoint per pipeline in flight.

use crate::copy_client::CopyHolder;
use crate::copy_routes::BATCH_BYTES;
use crate::copy_store::CopyVerdict;
use crate::segment::{ReadFailure, Segment, SegmentId, SegmentSource};
use bytes::Bytes;
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The maximum number of checkpoints with segments in flight per holder.
const MAX_LARGE_IN_FLIGHT: usize = 4;

/// A checkpoint to send.
pub struct OutgoingCheckpoint {
    pub pipeline: PipelineKey,
    pub id: CheckpointId,
    pub encoded: Bytes,
    /// The new segments.
    pub segments: Vec<Segment>,
    /// Segments that are read only if a holder lacks them.
    pub spilled: Option<Arc<dyn SegmentSource>>,
    /// Set when one of those can never be read.
    pub is_lost: AtomicBool,
    /// The number of bytes to send.
    pub bytes: u64,
}

/// A send queue for one holder. Checkpoints with segments have a separate lane, so that they do not block small ones.
pub struct StoreLane {
    /// The batch size limit, which shrinks after a timeout or failure.
    batch_bytes: usize,
    waiting: BTreeMap<PipelineKey, Arc<OutgoingCheckpoint>>,
    /// The send order. A newer checkpoint inherits the position of the one that it replaces.
    turns: VecDeque<PipelineKey>,
    /// The number of batches in flight.
    busy: usize,
    /// The pipelines in those batches.
    in_flight: BTreeSet<PipelineKey>,
    /// When to retry after a failure.
    pub retry_at: Option<Instant>,
}

impl Default for StoreLane {
    fn default() -> StoreLane {
        StoreLane {
            batch_bytes: BATCH_BYTES,
            waiting: BTreeMap::new(),
            turns: VecDeque::new(),
            busy: 0,
            in_flight: BTreeSet::new(),
            retry_at: None,
        }
    }
}

/// The holder, and whether this is its lane for checkpoints with segments.
pub type LaneKey = (WorkerId, bool);

impl StoreLane {
    /// Queues a checkpoint.
    pub fn add(&mut self, checkpoint: Arc<OutgoingCheckpoint>) {
        let pipeline = checkpoint.pipeline.clone();
        if self.waiting.insert(pipeline.clone(), checkpoint).is_none() {
            self.turns.push_back(pipeline);
        }
    }

    /// Puts a failed checkpoint at the back of the queue, unless a newer one is queued.
    pub fn requeue(&mut self, checkpoint: Arc<OutgoingCheckpoint>) {
        if self.waiting.get(&checkpoint.pipeline).is_none_or(|waiting| waiting.id < checkpoint.id) {
            self.add(checkpoint);
        }
    }

    /// Returns whether any checkpoint is queued.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether a checkpoint is queued and any retry delay has elapsed.
    pub fn is_due(&self, now: Instant) -> bool {
        self.is_waiting() && self.retry_at.is_none_or(|retry_at| retry_at <= now)
    }

    /// Empties the queue after the holder has left. Returns whether no batch is in flight.
    pub fn clear(&mut self) -> bool {
        self.waiting.clear();
        self.turns.clear();
        self.busy == 0
    }

    /// Takes the next batch: one checkpoint with segments, or as many small ones as fit.
    pub fn take_batch(&mut self, with_segments: bool) -> Vec<Arc<OutgoingCheckpoint>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        if self.busy >= if with_segments { MAX_LARGE_IN_FLIGHT } else { 1 } {
            return batch;
        }
        for _ in 0..self.turns.len() {
            let Some(pipeline) = self.turns.pop_front() else { break };
            let Some(checkpoint) = self.waiting.get(&pipeline) else { continue };
            if self.in_flight.contains(&pipeline) {
                self.turns.push_back(pipeline);
                continue;
            }
            let length = checkpoint.encoded.len();
            if !batch.is_empty() && (with_segments || bytes + length > self.batch_bytes) {
                self.turns.push_front(pipeline);
                break;
            }
            bytes += length;
            batch.extend(self.waiting.remove(&pipeline));
            self.in_flight.insert(pipeline);
        }
        self.busy += usize::from(!batch.is_empty());
        batch
    }

    /// Completes a batch. The size limit doubles on success and drops to half the batch on failure.
    pub fn end(&mut self, batch: &[Arc<OutgoingCheckpoint>], succeeded: bool) {
        self.busy -= 1;
        let sent: usize = batch.iter().map(|checkpoint| checkpoint.encoded.len()).sum();
        self.batch_bytes = if succeeded { (self.batch_bytes * 2).min(BATCH_BYTES) } else { sent / 2 };
        for checkpoint in batch {
            self.in_flight.remove(&checkpoint.pipeline);
        }
    }
}

/// A holder's response to a batch.
pub struct StoreAnswer {
    /// One verdict per checkpoint.
    pub verdicts: Vec<CopyVerdict>,
    /// The error, if any checkpoint could not be stored.
    pub error: Option<String>,
}

/// Stores a batch at a holder. If `others` is given, also uploads missing segments, fetching them from there if needed.
/// An unavailable segment fails only its own checkpoint.
pub async fn store(
    holder: &CopyHolder,
    others: Option<&[CopyHolder]>,
    batch: &[Arc<OutgoingCheckpoint>],
) -> Result<StoreAnswer, String> {
    let encoded = |checkpoint: &Arc<OutgoingCheckpoint>| checkpoint.encoded.clone();
    let mut verdicts = holder.store(batch.iter().map(encoded).collect()).await?;
    if verdicts.len() != batch.len() {
        return Err("its response does not match the request".into());
    }
    let mut error = None;
    for (checkpoint, verdict) in batch.iter().zip(&mut verdicts) {
        if let (CopyVerdict::Lacks(missing), Some(others)) = (&*verdict, others) {
            let complete = complete(holder, others, checkpoint, missing).await;
            *verdict = complete.unwrap_or_else(CopyVerdict::Failed);
        }
        if let CopyVerdict::Failed(reason) = verdict {
            error = Some(reason.clone());
        }
    }
    Ok(StoreAnswer { verdicts, error })
}

/// Uploads the missing segments of a checkpoint, and stores it again.
async fn complete(
    holder: &CopyHolder,
    others: &[CopyHolder],
    checkpoint: &OutgoingCheckpoint,
    missing: &[SegmentId],
) -> Result<CopyVerdict, String> {
    for id in missing {
        let segment = match checkpoint.segments.iter().find(|segment| segment.id == *id) {
            Some(segment) => segment.clone(),
            None => match find_segment(others, checkpoint, *id).await {
                Ok(segment) => segment,
                Err(SegmentLoss::Temporary) => return Err(format!("no copy of segment {id} was found")),
                Err(SegmentLoss::Permanent) => {
                    checkpoint.is_lost.store(true, Ordering::Relaxed);
                    return Err(format!("segment {id} is lost"));
                }
            },
        };
        holder.store_segment(&checkpoint.pipeline, checkpoint.id.epoch, segment).await?;
    }
    holder.store(vec![checkpoint.encoded.clone()]).await?.pop().ok_or_else(|| "its response is empty".into())
}

enum SegmentLoss {
    Temporary,
    Permanent,
}

/// Fetches a segment from the pipeline, or from any holder of an earlier checkpoint.
async fn find_segment(
    others: &[CopyHolder],
    checkpoint: &OutgoingCheckpoint,
    id: SegmentId,
) -> Result<Segment, SegmentLoss> {
    let mut loss = SegmentLoss::Permanent;
    if let Some(spilled) = &checkpoint.spilled {
        match spilled.read(id, None).await {
            Ok(bytes) => return Ok(Segment { id, bytes }),
            Err(ReadFailure::Damaged(_)) => {}
            Err(ReadFailure::Unreachable(_)) => loss = SegmentLoss::Temporary,
        }
    }
    for other in others {
        match other.read_segment(&checkpoint.pipeline, id, None).await {
            Ok(Some(bytes)) => return Ok(Segment { id, bytes }),
            Err(ReadFailure::Unreachable(_)) => loss = SegmentLoss::Temporary,
            Ok(None) | Err(ReadFailure::Damaged(_)) => {}
        }
    }
    Err(loss)
}

impl OutgoingCheckpoint {
    pub(crate) fn without_bytes(&self) -> OutgoingCheckpoint {
        OutgoingCheckpoint {
            pipeline: self.pipeline.clone(),
            encoded: self.encoded.clone(),
            segments: Vec::new(),
            spilled: self.spilled.clone(),
            is_lost: false.into(),
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    fn checkpoint(pipeline: &str, chunk: u64) -> Arc<OutgoingCheckpoint> {
        Arc::new(OutgoingCheckpoint {
            pipeline: PipelineKey::new(Uuid::nil(), pipeline, 0),
            id: CheckpointId { epoch: 1, chunk },
            encoded: Bytes::from_static(b"content"),
            segments: Vec::new(),
            spilled: None,
            is_lost: AtomicBool::new(false),
            bytes: 7,
        })
    }

    fn chunks(batch: &[Arc<OutgoingCheckpoint>]) -> Vec<(&str, u64)> {
        batch.iter().map(|checkpoint| (&*checkpoint.pipeline.name, checkpoint.id.chunk)).collect()
    }

    #[test]
    fn lane_is_fifo_and_keeps_newest_per_pipeline() {
        let mut lane = StoreLane::default();
        for (name, chunk) in [("b", 1), ("a", 1), ("b", 2)] {
            lane.add(checkpoint(name, chunk));
        }
        let first = lane.take_batch(false);
        assert_eq!(chunks(&first), [("b", 2), ("a", 1)]);
        lane.add(checkpoint("c", 1));
        assert!(lane.take_batch(false).is_empty(), "one batch at a time");
        lane.end(&first, true);
        for failed in first {
            lane.requeue(failed);
        }
        // An older checkpoint is ignored, and a newer one replaces the queued one.
        lane.requeue(checkpoint("b", 1));
        lane.requeue(checkpoint("a", 5));
        assert_eq!(chunks(&lane.take_batch(false)), [("c", 1), ("b", 2), ("a", 5)]);
    }

    #[test]
    fn large_checkpoints_have_limited_concurrency() {
        let mut lane = StoreLane::default();
        lane.add(checkpoint("a", 1));
        let first = lane.take_batch(true);
        lane.add(checkpoint("a", 2));
        for number in 0..MAX_LARGE_IN_FLIGHT {
            lane.add(checkpoint(&format!("p{number}"), 1));
        }
        for number in 1..MAX_LARGE_IN_FLIGHT {
            assert_eq!(chunks(&lane.take_batch(true)), [(&*format!("p{}", number - 1), 1)]);
        }
        assert!(lane.take_batch(true).is_empty());
        lane.end(&first, true);
        assert_eq!(chunks(&lane.take_batch(true)), [(&*format!("p{}", MAX_LARGE_IN_FLIGHT - 1), 1)]);
    }

    #[test]
    fn batch_size_shrinks_after_failure() {
        let mut lane = StoreLane::default();
        for number in 0..8 {
            lane.add(checkpoint(&format!("p{number}"), 1));
        }
        for (expected, succeeded) in [(8, false), (4, false), (2, true), (4, true), (2, true)] {
            let batch = lane.take_batch(false);
            assert_eq!(batch.len(), expected);
            lane.end(&batch, succeeded);
            for failed in batch.into_iter().filter(|_| !succeeded) {
                lane.requeue(failed);
            }
        }
        assert!(!lane.is_waiting());
    }
}
