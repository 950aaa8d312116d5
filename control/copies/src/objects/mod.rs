//! Checkpoint storage in an object store that all workers share. It holds one copy of each checkpoint and provides its
//! own redundancy.
//!
//! The store cannot reject stale writes, so the workers implement fencing:
//!
//! ```text
//!   reader:  puts its fence ───────> lists checkpoints
//!   writer:  puts its checkpoint ──> lists fences; a newer one invalidates the write
//! ```
//! Both write before they list, so at least one sees the other's write.
//!
//! Invariants: every later placement finds a checkpoint that was reported as stored. Once a placement has listed the
//! checkpoints, no checkpoint of an older placement is reported as stored.

mod audit;
mod index;
mod names;
#[cfg(test)]
mod tests;

use crate::checkpoint_copy::{CheckpointCopy, is_superseded};
use crate::copy_store::{CopyVerdict, KEPT, SEGMENT_GRACE};
use crate::sealed::{opened, sealed};
use crate::segment::{ReadFailure, Segment, SegmentId};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use index::{NextWrite, ObjectIndex};
use names::SegmentUpload;
use parking_lot::Mutex;
use rarog_api::seams::{Entropy, ObjectStore};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use rarog_model::state::CheckpointId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"RAROGCO1";

const CONCURRENT_WRITES: usize = 8;

/// The maximum number of objects queued for deletion. The next placement sweeps the rest.
const MAX_GARBAGE: usize = 100_000;

/// The number of objects per delete call. Some stores delete them one by one.
const DELETE_BATCH_SIZE: usize = 200;

/// Clones share state.
#[derive(Clone)]
pub struct ObjectCopies(Arc<SharedObjects>);

struct SharedObjects {
    name: WorkerId,
    store: Arc<dyn ObjectStore>,
    entropy: Arc<dyn Entropy>,
    state: Mutex<ObjectsState>,
}

#[derive(Default)]
struct ObjectsState {
    /// Clusters that share a store use separate prefixes.
    cluster: Option<Uuid>,
    index: ObjectIndex,
    /// Objects queued for deletion.
    garbage: Vec<String>,
    /// Whether a cleanup task is running.
    is_cleaning: bool,
    /// Whether the last cleanup failed, in which case the error is already logged.
    is_stuck: bool,
}

/// The object format of a checkpoint.
#[derive(Serialize, Deserialize)]
struct StoredObject {
    /// The locations of its segments.
    uploads: Vec<SegmentUpload>,
    /// The encoded checkpoint, as workers store it on disk.
    copy: Bytes,
}

impl ObjectCopies {
    /// `name` identifies the store in lists of copy holders.
    pub fn new(name: WorkerId, store: Arc<dyn ObjectStore>, entropy: Arc<dyn Entropy>) -> ObjectCopies {
        ObjectCopies(Arc::new(SharedObjects { name, store, entropy, state: Mutex::default() }))
    }

    pub fn name(&self) -> &WorkerId {
        &self.0.name
    }

    /// Sets the cluster ID.
    pub fn join(&self, cluster: Uuid) {
        let mut state = self.0.state.lock();
        if state.cluster != Some(cluster) {
            *state = ObjectsState { cluster: Some(cluster), is_cleaning: state.is_cleaning, ..ObjectsState::default() };
        }
    }

    /// Returns the full path of an object or folder in the store.
    fn full_path(&self, name: &str) -> io::Result<String> {
        let cluster = self.0.state.lock().cluster;
        let cluster = cluster.ok_or_else(|| io::Error::other("this worker has not joined a cluster yet"))?;
        Ok(format!("{cluster}/{name}"))
    }

    /// The names of the objects in a folder.
    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        Ok(self.sizes(folder).await?.into_keys().collect())
    }

    async fn sizes(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        let place = self.full_path(folder)?;
        let root = place.len() - folder.len();
        let found = self.0.store.list(place).await?;
        Ok(found.into_iter().filter_map(|(name, size)| Some((name.get(root..)?.to_owned(), size))).collect())
    }

    /// Stores copies. Those reported as stored are durable.
    pub async fn store(&self, copies: Vec<Bytes>) -> io::Result<Vec<CopyVerdict>> {
        let decoded = copies.iter().map(|bytes| CheckpointCopy::decode(bytes).map_err(io::Error::other));
        let decoded = decoded.collect::<io::Result<Vec<CheckpointCopy>>>()?;
        let next: Vec<NextWrite> = {
            let mut state = self.0.state.lock();
            decoded.iter().map(|copy| state.index.begin(copy)).collect()
        };
        let mut writes = Vec::new();
        let mut written = Vec::new();
        for (at, ((copy, encoded), next)) in decoded.iter().zip(copies).zip(&next).enumerate() {
            if let NextWrite::Write(uploads) = next {
                let object = sealed(MAGIC, &StoredObject { uploads: uploads.clone(), copy: encoded });
                let write = self.0.store.put(self.full_path(&names::checkpoint(&copy.pipeline, copy.id))?, object);
                writes.push(async move { (at, write.await) });
                // The fence of its manifest covers a part.
                written.extend(Some(&copy.pipeline).filter(|key| !key.is_part()));
            }
        }
        // A failed write does not fail the rest of the batch.
        let mut outcomes: BTreeMap<usize, io::Result<()>> =
            stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).collect().await;
        if outcomes.values().all(Result::is_err)
            && let Some((_, Err(error))) = outcomes.pop_first()
        {
            return Err(error);
        }
        let fences = self.fences(&written).await?;
        let verdict = |(at, (copy, next)): (usize, (&CheckpointCopy, NextWrite))| match (next, outcomes.remove(&at)) {
            (NextWrite::Lacks(missing), _) => CopyVerdict::Lacks(missing),
            (NextWrite::Overruled, _) => CopyVerdict::Overruled,
            (NextWrite::Write(_), Some(Err(error))) => CopyVerdict::Failed(error.to_string()),
            (NextWrite::Write(_), _) => self.check_fence(copy, fences.get(&copy.pipeline).copied()),
        };
        let verdicts = decoded.iter().zip(next).enumerate().map(verdict).collect();
        self.clean();
        Ok(verdicts)
    }

    /// The newest fence of each of these pipelines that has one.
    async fn fences(&self, pipelines: &[&PipelineKey]) -> io::Result<BTreeMap<PipelineKey, EpochNumber>> {
        let objects = match pipelines {
            [] => Vec::new(),
            [one] => self.list(&names::folder_of(names::FENCES, one)).await?,
            // One list request covers up to a thousand pipelines.
            _ => self.list(names::FENCES).await?,
        };
        let mut newest = BTreeMap::new();
        for object in &objects {
            if let Some(((pipeline, _), epoch)) = names::owner(object).zip(names::fence_epoch(object)) {
                let known = newest.entry(pipeline).or_insert(epoch);
                *known = epoch.max(*known);
            }
        }
        Ok(newest)
    }

    /// Checks a written checkpoint against the newest fence.
    fn check_fence(&self, copy: &CheckpointCopy, fence: Option<EpochNumber>) -> CopyVerdict {
        let pipeline = &copy.pipeline;
        let id = copy.id;
        let mut state = self.0.state.lock();
        if fence.is_some_and(|newest| newest > id.epoch) {
            // Keep the object, because the newer placement may read it.
            state.index.overruled(pipeline, id.epoch);
            return CopyVerdict::Overruled;
        }
        let Some(garbage) = state.index.stored(pipeline, id) else { return CopyVerdict::Overruled };
        state.discard(garbage);
        CopyVerdict::Stored
    }

    /// Stores a segment that a checkpoint of the placement will reference soon.
    pub async fn store_segment(
        &self,
        pipeline: &PipelineKey,
        epoch: EpochNumber,
        Segment { id, bytes }: Segment,
    ) -> io::Result<()> {
        if self.0.state.lock().index.upload_of(pipeline, id).is_some() {
            return Ok(());
        }
        if pipeline.is_part() {
            // It lets garbage collection find these segments, even if no part ever refers to them.
            self.fence(pipeline, epoch).await?;
        }
        let upload = SegmentUpload { epoch, number: self.0.entropy.next_u64() };
        let size = bytes.len() as u64;
        self.0.store.put(self.full_path(&names::segment(pipeline, id, upload))?, bytes).await?;
        let mut state = self.0.state.lock();
        let garbage = state.index.uploaded(pipeline, id, upload);
        state.index.first_size(pipeline, id, size);
        state.discard(garbage);
        Ok(())
    }

    async fn fence(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> io::Result<()> {
        let needs_fence = self.0.state.lock().index.needs_fence(pipeline, epoch);
        if needs_fence {
            self.0.store.put(self.full_path(&names::fence(pipeline, epoch))?, Bytes::new()).await?;
            self.0.state.lock().index.fenced(pipeline, epoch);
        }
        Ok(())
    }

    /// Lists the checkpoints of a pipeline, newest first, and fences placements older than `epoch`.
    pub async fn find(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> io::Result<Vec<CheckpointId>> {
        self.fence(pipeline, epoch).await?;
        let found = self.list(&names::folder_of(names::CHECKPOINTS, pipeline)).await?;
        let found: BTreeSet<CheckpointId> = found.iter().filter_map(|object| names::checkpoint_id(object)).collect();
        Ok(found.into_iter().rev().collect())
    }

    /// Drops what this worker knows about the objects of placements before this one, which may have been deleted.
    pub(super) fn note_epoch(&self, part: &PipelineKey, epoch: EpochNumber) {
        self.0.state.lock().index.note_epoch(part, epoch);
    }

    /// Like [`ObjectCopies::note_epoch`], also for an earlier run of the same placement.
    pub(super) fn begin_parts(&self, part: &PipelineKey, epoch: EpochNumber) {
        let index = &mut self.0.state.lock().index;
        index.forget(part);
        index.note_epoch(part, epoch);
    }

    /// Deletes the parts of a member that the pipeline has not had since before the committed checkpoint.
    pub(super) async fn forget_superseded(&self, part: &PipelineKey, committed: CheckpointId) -> io::Result<()> {
        let checkpoints = self.list(&names::folder_of(names::CHECKPOINTS, part)).await?;
        if !checkpoints.iter().filter_map(|object| names::checkpoint_id(object)).all(|id| is_superseded(id, committed))
        {
            return Ok(());
        }
        let mut objects = self.list(&names::folder_of(names::SEGMENTS, part)).await?;
        objects.retain(|object| names::segment_epoch(object).is_some_and(|epoch| epoch < committed.epoch));
        objects.extend(checkpoints);
        let fences = self.list(&names::folder_of(names::FENCES, part)).await?.into_iter();
        objects.extend(fences.filter(|object| names::fence_epoch(object).is_some_and(|epoch| epoch < committed.epoch)));
        self.remove(&objects).await
    }

    /// Reads and verifies an encoded checkpoint, if it exists.
    pub async fn read(&self, pipeline: &PipelineKey, id: CheckpointId) -> Result<Option<Bytes>, ReadFailure> {
        let object = self.get(&names::checkpoint(pipeline, id)).await?;
        let Some(object) = object else { return Ok(None) };
        let StoredObject { uploads, copy: encoded } = opened(MAGIC, &object).map_err(ReadFailure::Damaged)?;
        let copy = CheckpointCopy::decode(&encoded).map_err(ReadFailure::Damaged)?;
        if (&copy.pipeline, copy.id, copy.segments.len()) != (pipeline, id, uploads.len()) {
            return Err(ReadFailure::Damaged("received a different checkpoint than requested".into()));
        }
        self.0.state.lock().index.read(&copy, &uploads);
        Ok(Some(encoded))
    }

    /// Reads a segment of a checkpoint that this worker has read or stored, or a range of it, if it exists.
    pub async fn read_segment(
        &self,
        pipeline: &PipelineKey,
        id: SegmentId,
        range: Option<Range<u32>>,
    ) -> Result<Option<Bytes>, ReadFailure> {
        let upload = self.0.state.lock().index.upload_of(pipeline, id);
        let Some(upload) = upload else { return Ok(None) };
        let name = names::segment(pipeline, id, upload);
        let Some(range) = range else { return self.get(&name).await };
        let unreachable = |error: io::Error| ReadFailure::Unreachable(error.to_string());
        self.0.store.get_range(self.full_path(&name).map_err(unreachable)?, range).await.map_err(unreachable)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ReadFailure> {
        let unreachable = |error: io::Error| ReadFailure::Unreachable(error.to_string());
        self.0.store.get(self.full_path(name).map_err(unreachable)?).await.map_err(unreachable)
    }

    /// Returns whether this worker has stored the checkpoint and it is large enough to have segments.
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        self.0.state.lock().index.has_segments(pipeline, id)
    }

    /// Returns all pipelines that have objects in the store, from any worker.
    pub async fn pipelines(&self) -> io::Result<Vec<PipelineKey>> {
        let mut objects = self.list(names::CHECKPOINTS).await?;
        objects.extend(self.list(names::FENCES).await?);
        let pipelines: BTreeSet<PipelineKey> =
            objects.iter().filter_map(|object| Some(names::owner(object)?.0)).collect();
        Ok(pipelines.into_iter().collect())
    }

    /// Deletes all objects of permanently removed pipelines.
    pub async fn forget(&self, pipelines: &[PipelineKey]) -> io::Result<()> {
        for pipeline in pipelines {
            self.0.state.lock().index.forget(pipeline);
            // Delete segments first, so that `pipelines` still lists the pipeline after an interruption.
            for kind in [names::SEGMENTS, names::CHECKPOINTS, names::FENCES] {
                let objects = self.list(&names::folder_of(kind, pipeline)).await?;
                self.remove(&objects).await?;
            }
        }
        Ok(())
    }

    async fn remove(&self, objects: &[String]) -> io::Result<()> {
        for objects in objects.chunks(DELETE_BATCH_SIZE) {
            let places = objects.iter().map(|object| self.full_path(object)).collect::<io::Result<Vec<String>>>()?;
            self.0.store.remove(places).await?;
        }
        Ok(())
    }

    /// Deletes garbage in the background.
    fn clean(&self) {
        let (unswept, garbage) = {
            let mut state = self.0.state.lock();
            let unswept = state.index.unswept();
            if state.is_cleaning || (unswept.is_empty() && state.garbage.is_empty()) {
                return;
            }
            state.is_cleaning = true;
            (unswept, std::mem::take(&mut state.garbage))
        };
        let copies = self.clone();
        tokio::spawn(async move {
            let mut left = &garbage[..];
            let cleaned = loop {
                let Some(next) = left.chunks(DELETE_BATCH_SIZE).next() else { break copies.sweep(unswept).await };
                match copies.remove(next).await {
                    Ok(()) => left = &left[next.len()..],
                    Err(error) => break Err(error),
                }
            };
            let mut state = copies.0.state.lock();
            state.discard(left.iter().cloned());
            state.is_cleaning = false;
            let is_known = std::mem::replace(&mut state.is_stuck, cleaned.is_err());
            drop(state);
            if let (Err(error), false) = (cleaned, is_known) {
                tracing::warn!(store = %copies.0.name, %error, "cannot remove old checkpoints, so the store keeps growing");
            }
        });
    }

    /// Deletes the leftovers of earlier placements.
    async fn sweep(&self, placements: Vec<(PipelineKey, EpochNumber)>) -> io::Result<()> {
        for (pipeline, epoch) in placements {
            let mut objects = Vec::new();
            for kind in [names::SEGMENTS, names::CHECKPOINTS, names::FENCES] {
                objects.extend(self.list(&names::folder_of(kind, &pipeline)).await?);
            }
            let left = self.0.state.lock().index.leftovers(&pipeline, epoch, objects);
            self.remove(&left).await?;
            self.0.state.lock().index.swept(&pipeline, epoch);
        }
        Ok(())
    }
}

impl ObjectsState {
    /// Queues objects for deletion.
    fn discard(&mut self, objects: impl IntoIterator<Item = String>) {
        let room = MAX_GARBAGE.saturating_sub(self.garbage.len());
        self.garbage.extend(objects.into_iter().take(room));
    }
}
