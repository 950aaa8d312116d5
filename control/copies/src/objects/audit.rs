//! Checks that an object store still has a checkpoint. Requests and transfers cost money, so it does so sparingly.

use crate::objects::{
    CONCURRENT_WRITES, CheckpointId, MAGIC, ObjectCopies, PipelineKey, SegmentId, StoredObject, names, opened,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// Every third audit makes requests.
const INTERVAL: Duration = Duration::from_secs(25);
/// The bytes of segments that such an audit reads, on average, from a cloud and from a folder.
const CLOUD_BYTES: i64 = 256 << 10;
const FOLDER_BYTES: i64 = 16 << 20;

#[derive(Clone, Copy, Default)]
pub(super) struct ObjectAudit {
    passed_at: Option<Instant>,
    /// The bytes that were read in advance.
    debt: i64,
    /// Counts the segments that were read.
    turn: usize,
}

impl ObjectCopies {
    pub async fn confirm(&self, copies: &[(PipelineKey, CheckpointId)]) -> io::Result<Vec<bool>> {
        let mut answers = Vec::new();
        for (pipeline, id) in copies {
            let passed_at = self.0.state.lock().index.audit(pipeline).and_then(|audit| audit.passed_at);
            answers.push(passed_at.is_some_and(|at| at.elapsed() < INTERVAL) || self.sample(pipeline, *id).await?);
        }
        Ok(answers)
    }

    /// Reads all segments of a checkpoint, and returns whether they are intact.
    pub async fn verify(&self, pipeline: &PipelineKey, id: CheckpointId) -> io::Result<bool> {
        let segments = self.0.state.lock().index.objects_of(pipeline, id);
        let checks: Vec<_> =
            segments.into_iter().map(|(segment, object)| self.check(pipeline, segment, object)).collect();
        let verdicts: Vec<bool> = stream::iter(checks).buffer_unordered(CONCURRENT_WRITES).try_collect().await?;
        Ok(!verdicts.contains(&false))
    }

    async fn check(&self, pipeline: &PipelineKey, segment: SegmentId, object: Option<String>) -> io::Result<bool> {
        let Some(object) = object else { return Ok(false) };
        let bytes = self.0.store.get(self.full_path(&object)?).await?.unwrap_or_default();
        Ok(SegmentId::of(&bytes) == segment || !self.lose(pipeline, segment, object))
    }

    /// Makes the next checkpoint store a segment again. Returns `false` if none needs it any more.
    fn lose(&self, pipeline: &PipelineKey, segment: SegmentId, object: String) -> bool {
        let mut state = self.0.state.lock();
        let is_needed = state.index.lose(pipeline, segment);
        if is_needed {
            tracing::error!(store = %self.name(), "{object} is missing or damaged; check for a lifecycle rule");
            state.discard([object]);
        }
        is_needed
    }

    /// Reads a checkpoint, lists its segments, and reads some of them.
    async fn sample(&self, pipeline: &PipelineKey, id: CheckpointId) -> io::Result<bool> {
        let object = self.0.store.get(self.full_path(&names::checkpoint(pipeline, id))?).await?;
        let mut is_intact = object.is_some_and(|object| opened::<StoredObject>(MAGIC, &object).is_ok());
        let mut audit = self.0.state.lock().index.audit(pipeline).copied().unwrap_or_default();
        let mut segments = self.0.state.lock().index.objects_of(pipeline, id);
        let mut present = BTreeMap::new();
        if !segments.is_empty() {
            present.extend(self.sizes(&names::folder_of(names::SEGMENTS, pipeline)).await?);
            audit.turn %= segments.len();
            segments.rotate_left(audit.turn);
        }
        audit.debt =
            audit.debt.max(0) - if self.name().as_str().starts_with("file:") { FOLDER_BYTES } else { CLOUD_BYTES };
        for (segment, object) in segments {
            let Some(object) = object else {
                is_intact = false;
                continue;
            };
            let mut is_there = present.contains_key(&object);
            let is_suspect =
                |size: u64| size == 0 || self.0.state.lock().index.first_size(pipeline, segment, size) != size;
            if present.get(&object).is_some_and(|size| is_suspect(*size) || audit.debt < 0) {
                let bytes = self.0.store.get(self.full_path(&object)?).await?.unwrap_or_default();
                audit.debt += bytes.len() as i64;
                audit.turn += 1;
                is_there = SegmentId::of(&bytes) == segment;
            }
            if !is_there && self.lose(pipeline, segment, object) {
                is_intact = false;
            }
        }
        if let Some(known) = self.0.state.lock().index.audit(pipeline) {
            *known = ObjectAudit { passed_at: is_intact.then(Instant::now), ..audit };
        }
        Ok(is_intact)
    }
}
