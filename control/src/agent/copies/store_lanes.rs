//! Brings checkpoints to those who store them: what waits for each of them, and in which order it goes.
//!
//! ```text
//!   waiting ──> the small ones together ──> stored, or it lacks segments ─┐
//!          └──> one by one, with the segments that are missing there <────┘
//! ```
//! Invariant: of a pipeline one checkpoint at a time is brought to a worker in each of the two ways.

use super::checkpoint_copy::{Segment, SegmentId};
use super::copy_client::CopyHolder;
use super::copy_routes::BATCH_BYTES;
use super::copy_store::CopyVerdict;
use crate::model::ids::{PipelineKey, WorkerId};
use crate::model::state::CheckpointId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

/// Checkpoints with segments that are brought to a worker at a time.
const LARGE_AT_ONCE: usize = 4;

/// A checkpoint on its way.
pub struct OutgoingCheckpoint {
    /// Of this pipeline.
    pub pipeline: PipelineKey,
    pub id: CheckpointId,
    /// As it is stored.
    pub encoded: Bytes,
    /// Those of its segments that are new.
    pub segments: Vec<Segment>,
    /// How much there is to send.
    pub bytes: u64,
}

/// What waits for a worker. Checkpoints that come with segments have a lane of their own: they hold up no others.
pub struct StoreLane {
    /// Bytes that are sent at once: fewer if that takes too long.
    batch_bytes: usize,
    waiting: BTreeMap<PipelineKey, Arc<OutgoingCheckpoint>>,
    /// Whose turn it is. A newer checkpoint takes the turn of the one before.
    turns: VecDeque<PipelineKey>,
    /// Batches that are being stored.
    busy: usize,
    /// The pipelines that they are of.
    under_way: BTreeSet<PipelineKey>,
    /// When it goes on after something has failed.
    pub again_at: Option<Instant>,
    /// The last thing that went wrong, which is said once.
    pub said: Option<String>,
}

impl Default for StoreLane {
    fn default() -> StoreLane {
        StoreLane {
            batch_bytes: BATCH_BYTES,
            waiting: BTreeMap::new(),
            turns: VecDeque::new(),
            busy: 0,
            under_way: BTreeSet::new(),
            again_at: None,
            said: None,
        }
    }
}

/// The worker, and whether it is the lane for those with segments.
pub type LaneKey = (WorkerId, bool);

impl StoreLane {
    /// A checkpoint is to be stored.
    pub fn add(&mut self, checkpoint: Arc<OutgoingCheckpoint>) {
        let pipeline = checkpoint.pipeline.clone();
        if self.waiting.insert(pipeline.clone(), checkpoint).is_none() {
            self.turns.push_back(pipeline);
        }
    }

    /// A checkpoint could not be stored: others come first. A newer one may wait already.
    pub fn add_again(&mut self, checkpoint: Arc<OutgoingCheckpoint>) {
        if self.waiting.get(&checkpoint.pipeline).is_none_or(|waiting| waiting.id < checkpoint.id) {
            self.add(checkpoint);
        }
    }

    /// Is there something to send, now or later?
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Is there something to send at this time?
    pub fn is_due(&self, now: Instant) -> bool {
        self.is_waiting() && self.again_at.is_none_or(|again_at| again_at <= now)
    }

    /// Whoever it leads to is gone. True: nothing is left of it.
    pub fn clear(&mut self) -> bool {
        self.waiting.clear();
        self.turns.clear();
        self.busy == 0
    }

    /// What is to be sent now: one with segments, or all others that have room.
    pub fn take_batch(&mut self, with_segments: bool) -> Vec<Arc<OutgoingCheckpoint>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        if self.busy >= if with_segments { LARGE_AT_ONCE } else { 1 } {
            return batch;
        }
        for _ in 0..self.turns.len() {
            let Some(pipeline) = self.turns.pop_front() else { break };
            let Some(checkpoint) = self.waiting.get(&pipeline) else { continue };
            if self.under_way.contains(&pipeline) {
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
            self.under_way.insert(pipeline);
        }
        self.busy += usize::from(!batch.is_empty());
        batch
    }

    /// A batch has come through, or has not: the next one is larger, or smaller.
    pub fn end(&mut self, batch: &[Arc<OutgoingCheckpoint>], is_through: bool) {
        self.busy -= 1;
        let sent: usize = batch.iter().map(|checkpoint| checkpoint.encoded.len()).sum();
        self.batch_bytes = if is_through { (self.batch_bytes * 2).min(BATCH_BYTES) } else { sent / 2 };
        for checkpoint in batch {
            self.under_way.remove(&checkpoint.pipeline);
        }
    }
}

/// What a worker has done with a batch.
pub struct StoreAnswer {
    /// For each checkpoint.
    pub verdicts: Vec<CopyVerdict>,
    /// Why some of it could not be stored, if so.
    pub trouble: Option<String>,
}

/// Has checkpoints stored by a worker, and brings it the segments that it lacks if there are `others` to ask for them. One whose segments
/// cannot be had holds up no others.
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
    let mut trouble = None;
    for (checkpoint, verdict) in batch.iter().zip(&mut verdicts) {
        if let (CopyVerdict::Lacks(missing), Some(others)) = (&*verdict, others) {
            let complete = complete(holder, others, checkpoint, missing).await;
            *verdict = complete.unwrap_or_else(CopyVerdict::Failed);
        }
        if let CopyVerdict::Failed(why) = verdict {
            trouble = Some(why.clone());
        }
    }
    Ok(StoreAnswer { verdicts, trouble })
}

/// Has a checkpoint stored by a worker that lacks segments of it.
async fn complete(
    holder: &CopyHolder,
    others: &[CopyHolder],
    checkpoint: &OutgoingCheckpoint,
    missing: &[SegmentId],
) -> Result<CopyVerdict, String> {
    for id in missing {
        let segment = match checkpoint.segments.iter().find(|segment| segment.id == *id) {
            Some(segment) => segment.clone(),
            None => find_segment(others, &checkpoint.pipeline, *id)
                .await
                .ok_or_else(|| format!("no copy of segment {id} was found"))?,
        };
        holder.store_segment(&checkpoint.pipeline, checkpoint.id.epoch, segment).await?;
    }
    holder.store(vec![checkpoint.encoded.clone()]).await?.pop().ok_or_else(|| "its response is empty".into())
}

/// A segment that an earlier checkpoint had.
async fn find_segment(others: &[CopyHolder], pipeline: &PipelineKey, id: SegmentId) -> Option<Segment> {
    for other in others {
        // Whoever does not answer is not the only one.
        if let Ok(Some(bytes)) = other.read_segment(pipeline, id).await {
            return Some(Segment { id, bytes });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::Uuid;

    fn checkpoint(pipeline: &str, chunk: u64) -> Arc<OutgoingCheckpoint> {
        Arc::new(OutgoingCheckpoint {
            pipeline: PipelineKey::new(Uuid::nil(), pipeline, 0),
            id: CheckpointId { epoch: 1, chunk },
            encoded: Bytes::from_static(b"content"),
            segments: Vec::new(),
            bytes: 7,
        })
    }

    fn chunks(batch: &[Arc<OutgoingCheckpoint>]) -> Vec<(&str, u64)> {
        batch.iter().map(|checkpoint| (&*checkpoint.pipeline.name, checkpoint.id.chunk)).collect()
    }

    #[test]
    fn whoever_waits_longest_is_first_and_the_newest_of_each_goes() {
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
            lane.add_again(failed);
        }
        // One that is older than what waits changes nothing, a newer one takes its place.
        lane.add_again(checkpoint("b", 1));
        lane.add_again(checkpoint("a", 5));
        assert_eq!(chunks(&lane.take_batch(false)), [("c", 1), ("b", 2), ("a", 5)]);
    }

    #[test]
    fn of_those_with_segments_some_go_at_a_time_and_one_of_each_pipeline() {
        let mut lane = StoreLane::default();
        lane.add(checkpoint("a", 1));
        let first = lane.take_batch(true);
        lane.add(checkpoint("a", 2));
        for number in 0..LARGE_AT_ONCE {
            lane.add(checkpoint(&format!("p{number}"), 1));
        }
        for number in 1..LARGE_AT_ONCE {
            assert_eq!(chunks(&lane.take_batch(true)), [(&*format!("p{}", number - 1), 1)]);
        }
        assert!(lane.take_batch(true).is_empty());
        lane.end(&first, true);
        assert_eq!(chunks(&lane.take_batch(true)), [(&*format!("p{}", LARGE_AT_ONCE - 1), 1)]);
    }

    #[test]
    fn what_does_not_get_through_goes_in_parts() {
        let mut lane = StoreLane::default();
        for number in 0..8 {
            lane.add(checkpoint(&format!("p{number}"), 1));
        }
        for (expected, is_through) in [(8, false), (4, false), (2, true), (4, true), (2, true)] {
            let batch = lane.take_batch(false);
            assert_eq!(batch.len(), expected);
            lane.end(&batch, is_through);
            for failed in batch.into_iter().filter(|_| !is_through) {
                lane.add_again(failed);
            }
        }
        assert!(!lane.is_waiting());
    }
}
