//! The copies of checkpoints in an object store that all workers of a cluster share. It has one copy of each, and looks after it itself.
//!
//! Nobody there decides whether a write comes too late, so those who write do:
//!
//! ```text
//!   who looks for the newest checkpoint:  puts its fence ───────> lists checkpoints
//!   who stores one:                       puts its checkpoint ──> lists fences: a newer one? Then it does not count
//! ```
//! Each does the one before the other, so at least one of the two sees what the other has put.
//!
//! Invariants: a checkpoint that was reported as stored is found by every later placement; once somebody has looked for checkpoints on
//! behalf of a placement, none of an older one is reported as stored.

mod index;
mod names;
#[cfg(test)]
mod tests;

use super::checkpoint_copy::{CheckpointCopy, Segment, SegmentId, opened, sealed};
use super::copy_client::ReadFailure;
use super::copy_store::{CopyVerdict, KEPT, SEGMENT_WAITS};
use crate::model::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::model::state::CheckpointId;
use crate::seams::{Entropy, ObjectStore};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use index::{NextWrite, ObjectIndex};
use names::SegmentUpload;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"RAROGCO1";

/// Checkpoints that are written at a time.
const WRITES_AT_ONCE: usize = 8;

/// Objects that are to be removed and remembered, at the most. Others are found by the next placement.
const GARBAGE: usize = 100_000;

/// So many are removed by one call, which some stores do one by one.
const REMOVED_AT_ONCE: usize = 200;

/// Clones are the same.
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
    /// Clusters that use the same store have folders of their own.
    cluster: Option<Uuid>,
    index: ObjectIndex,
    /// Objects that nobody needs any more.
    garbage: Vec<String>,
    /// Is some of it being removed?
    is_cleaning: bool,
    /// Could none of it be removed the last time? That was said then.
    is_stuck: bool,
}

/// A checkpoint as it is in an object.
#[derive(Serialize, Deserialize)]
struct StoredObject {
    /// Where its segments are.
    uploads: Vec<SegmentUpload>,
    /// As workers have it.
    copy: Bytes,
}

impl ObjectCopies {
    /// The copies in this store, which is called `name` where there are names of workers with copies.
    pub fn new(name: WorkerId, store: Arc<dyn ObjectStore>, entropy: Arc<dyn Entropy>) -> ObjectCopies {
        ObjectCopies(Arc::new(SharedObjects { name, store, entropy, state: Mutex::default() }))
    }

    pub fn name(&self) -> &WorkerId {
        &self.0.name
    }

    /// This worker is in that cluster.
    pub fn join(&self, cluster: Uuid) {
        let mut state = self.0.state.lock();
        if state.cluster != Some(cluster) {
            *state = ObjectsState { cluster: Some(cluster), is_cleaning: state.is_cleaning, ..ObjectsState::default() };
        }
    }

    /// The place of an object or folder in the store.
    fn place(&self, name: &str) -> io::Result<String> {
        let cluster = self.0.state.lock().cluster;
        let cluster = cluster.ok_or_else(|| io::Error::other("this worker has not joined a cluster yet"))?;
        Ok(format!("{cluster}/{name}"))
    }

    /// The names of the objects in a folder.
    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let place = self.place(folder)?;
        let root = place.len() - folder.len();
        let found = self.0.store.list(place).await?;
        Ok(found.into_iter().filter_map(|name| name.get(root..).map(str::to_owned)).collect())
    }

    /// Stores copies; each is durable if it is reported so.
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
                let write = self.0.store.put(self.place(&names::checkpoint(&copy.pipeline, copy.id))?, object);
                writes.push(async move { (at, write.await) });
                written.push(&copy.pipeline);
            }
        }
        // One that fails holds up no others.
        let mut outcomes: BTreeMap<usize, io::Result<()>> =
            stream::iter(writes).buffer_unordered(WRITES_AT_ONCE).collect().await;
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
            (NextWrite::Write(_), _) => self.judge(copy, fences.get(&copy.pipeline).copied()),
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
            // One call tells it of a thousand pipelines.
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

    /// A checkpoint was written. Does it count?
    fn judge(&self, copy: &CheckpointCopy, fence: Option<EpochNumber>) -> CopyVerdict {
        let pipeline = &copy.pipeline;
        let id = copy.id;
        let mut state = self.0.state.lock();
        if fence.is_some_and(|newest| newest > id.epoch) {
            // It stays: whoever has asked may read it.
            state.index.overruled(pipeline, id.epoch);
            return CopyVerdict::Overruled;
        }
        let Some(garbage) = state.index.stored(pipeline, id) else { return CopyVerdict::Overruled };
        state.discard(garbage);
        CopyVerdict::Stored
    }

    /// Stores a segment, which a checkpoint of a placement is to name soon.
    pub async fn store_segment(
        &self,
        pipeline: &PipelineKey,
        epoch: EpochNumber,
        Segment { id, bytes }: Segment,
    ) -> io::Result<()> {
        if self.0.state.lock().index.upload_of(pipeline, id).is_some() {
            return Ok(());
        }
        let upload = SegmentUpload { epoch, number: self.0.entropy.next_u64() };
        self.0.store.put(self.place(&names::segment(pipeline, id, upload))?, bytes).await?;
        let mut state = self.0.state.lock();
        let garbage = state.index.uploaded(pipeline, id, upload);
        state.discard(garbage);
        Ok(())
    }

    /// The checkpoints of a pipeline, newest first. From now on none of placements before `epoch` is stored.
    pub async fn find(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> io::Result<Vec<CheckpointId>> {
        let needs_fence = self.0.state.lock().index.needs_fence(pipeline, epoch);
        if needs_fence {
            self.0.store.put(self.place(&names::fence(pipeline, epoch))?, Bytes::new()).await?;
            self.0.state.lock().index.fenced(pipeline, epoch);
        }
        let found = self.list(&names::folder_of(names::CHECKPOINTS, pipeline)).await?;
        let found: BTreeSet<CheckpointId> = found.iter().filter_map(|object| names::checkpoint_id(object)).collect();
        Ok(found.into_iter().rev().collect())
    }

    /// A checkpoint as it was stored, if it is there; the error says what is wrong with it.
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

    /// A segment of a checkpoint that was read or stored here, if it is there.
    pub async fn read_segment(&self, pipeline: &PipelineKey, id: SegmentId) -> Result<Option<Bytes>, ReadFailure> {
        let upload = self.0.state.lock().index.upload_of(pipeline, id);
        let Some(upload) = upload else { return Ok(None) };
        self.get(&names::segment(pipeline, id, upload)).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ReadFailure> {
        let away = |error: io::Error| ReadFailure::Unreachable(error.to_string());
        self.0.store.get(self.place(name).map_err(away)?).await.map_err(away)
    }

    /// Has a placement here stored a checkpoint that is so large that it has segments?
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        self.0.state.lock().index.has_segments(pipeline, id)
    }

    /// Pipelines of which something is there, whoever has stored it.
    pub async fn pipelines(&self) -> io::Result<Vec<PipelineKey>> {
        let mut objects = self.list(names::CHECKPOINTS).await?;
        objects.extend(self.list(names::FENCES).await?);
        let pipelines: BTreeSet<PipelineKey> =
            objects.iter().filter_map(|object| Some(names::owner(object)?.0)).collect();
        Ok(pipelines.into_iter().collect())
    }

    /// Pipelines are gone for good: nothing of them is kept.
    pub async fn forget(&self, pipelines: &[PipelineKey]) -> io::Result<()> {
        for pipeline in pipelines {
            self.0.state.lock().index.forget(pipeline);
            // As long as one of the others is there, what is left is found again.
            for kind in [names::SEGMENTS, names::CHECKPOINTS, names::FENCES] {
                let objects = self.list(&names::folder_of(kind, pipeline)).await?;
                self.remove(&objects).await?;
            }
        }
        Ok(())
    }

    async fn remove(&self, objects: &[String]) -> io::Result<()> {
        for objects in objects.chunks(REMOVED_AT_ONCE) {
            let places = objects.iter().map(|object| self.place(object)).collect::<io::Result<Vec<String>>>()?;
            self.0.store.remove(places).await?;
        }
        Ok(())
    }

    /// Removes what nobody needs any more, without anybody waiting for it.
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
                let Some(next) = left.chunks(REMOVED_AT_ONCE).next() else { break copies.sweep(unswept).await };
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

    /// Removes what earlier placements have left.
    async fn sweep(&self, placements: Vec<(PipelineKey, EpochNumber)>) -> io::Result<()> {
        for (pipeline, epoch) in placements {
            let mut objects = Vec::new();
            for kind in [names::SEGMENTS, names::CHECKPOINTS, names::FENCES] {
                objects.extend(self.list(&names::folder_of(kind, &pipeline)).await?);
            }
            let left = self.0.state.lock().index.left(&pipeline, epoch, objects);
            self.remove(&left).await?;
            self.0.state.lock().index.swept(&pipeline, epoch);
        }
        Ok(())
    }
}

impl ObjectsState {
    /// These are to go.
    fn discard(&mut self, objects: impl IntoIterator<Item = String>) {
        let room = GARBAGE.saturating_sub(self.garbage.len());
        self.garbage.extend(objects.into_iter().take(room));
    }
}
