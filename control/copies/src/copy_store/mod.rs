//! The on-disk store of checkpoint copies, for this worker's pipelines and those of other workers.
//!
//! ```text
//!   GROUP-NAME@INCARNATION#NUMBER-EPOCH-CHUNK.checkpoint    a checkpoint, the two newest of each pipeline
//!                                                            or a part, until a later one releases it
//!   HASH.segment                                             a block that checkpoints share
//!   GROUP-NAME@INCARNATION#NUMBER.epoch                     placements before this one are refused
//! ```
//! Invariants: a copy that was reported as stored is durable. Once a placement has looked up the newest checkpoint, no
//! checkpoint of an older placement is reported as stored, even if its write was already in progress.

use crate::checkpoint_copy::{CheckpointContent, CheckpointCopy, CheckpointRole, is_superseded};
use crate::segment::{ReadFailure, Segment, SegmentId, SegmentSource, SpilledSegments};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rarog_api::coordinator_rpc::UnneededCopies;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{Disk, Pending};
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

mod scrub;

/// The number of checkpoints kept per pipeline. The previous one is the fallback if the newest is corrupt.
pub(super) const KEPT: usize = 2;

/// How long a new segment is kept until a checkpoint references it.
pub(super) const SEGMENT_GRACE: Duration = Duration::from_mins(10);

const CHECKPOINT: &str = ".checkpoint";
const SEGMENT: &str = ".segment";
const EPOCH: &str = ".epoch";

/// The result of storing a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyVerdict {
    /// The copy is durable.
    Stored,
    /// The copy was rejected because a newer placement has fenced its epoch.
    Overruled,
    /// These segments are missing. Nothing was stored.
    Lacks(Vec<SegmentId>),
    /// It could not be stored now, for this reason.
    Failed(String),
}

/// Clones share the same store.
#[derive(Clone)]
pub struct CopyStore {
    disk: Arc<dyn Disk>,
    index: Arc<Mutex<CopyIndex>>,
    /// Segment writers hold the read lock, so that garbage collection cannot delete an existing file that they rely on.
    segment_files: Arc<RwLock<()>>,
}

#[derive(Default)]
struct CopyIndex {
    pipelines: BTreeMap<PipelineKey, PipelineCopies>,
    segments: BTreeMap<SegmentId, SegmentUse>,
    /// Obsolete files, which are deleted with the next write.
    garbage: Vec<String>,
    /// Segments that no checkpoint references any more.
    unneeded: Vec<SegmentId>,
    /// Uploaded segments with their arrival times, oldest first. They may have been referenced since.
    arrived: VecDeque<(Instant, SegmentId)>,
    /// The segments of each upload in progress. Each arrival restarts their grace period.
    uploads: BTreeMap<PipelineKey, (Instant, BTreeSet<SegmentId>)>,
    /// The file that was scrubbed last.
    scrubbed: Option<scrub::StoredFile>,
}

#[derive(Default)]
struct PipelineCopies {
    /// Checkpoints of older placements are refused.
    since: EpochNumber,
    checkpoints: BTreeMap<CheckpointId, Vec<SegmentId>>,
    /// Those whose files are missing or corrupt.
    damaged: BTreeSet<CheckpointId>,
    /// For parts, the worker that has written the newest.
    writer: Option<WorkerId>,
}

impl PipelineCopies {
    fn newest(&self) -> Option<CheckpointId> {
        self.checkpoints.keys().next_back().copied()
    }
}

/// The reference count and status of a segment.
struct SegmentUse {
    checkpoints: usize,
    /// When the segment was stored.
    since: Instant,
    /// Whether its file was found to be corrupt.
    is_damaged: bool,
}

impl CopyIndex {
    fn has(&self, segment: &SegmentId) -> bool {
        self.segments.get(segment).is_some_and(|of| !of.is_damaged)
    }

    fn missing_segments(&self, copy: &CheckpointCopy) -> Vec<SegmentId> {
        copy.segments.iter().filter(|id| !self.has(id)).copied().collect()
    }

    /// Indexes a stored checkpoint, and marks obsolete ones for deletion.
    fn add(&mut self, CheckpointCopy { pipeline, id, segments, role, .. }: CheckpointCopy) {
        for segment in &segments {
            self.segments.entry(*segment).or_insert_with(SegmentUse::new).checkpoints += 1;
        }
        let copies = self.pipelines.entry(pipeline.clone()).or_default();
        let replaced = copies.checkpoints.insert(id, segments);
        copies.damaged.retain(|damaged| *damaged != id && copies.checkpoints.contains_key(damaged));
        let mut dropped: Vec<Vec<SegmentId>> = replaced.into_iter().collect();
        let oldest_kept = role.oldest_needed().or_else(|| copies.checkpoints.keys().rev().nth(KEPT - 1).copied());
        while let Some(oldest) = copies.checkpoints.first_entry().filter(|oldest| Some(*oldest.key()) < oldest_kept) {
            self.garbage.push(file_name(&pipeline, *oldest.key()));
            dropped.push(oldest.remove());
        }
        if let CheckpointRole::Part { workers, .. } = role
            && copies.newest() == Some(id)
        {
            copies.writer = workers.into_iter().next();
        }
        self.release(dropped.into_iter().flatten());
    }

    /// Marks all files of a pipeline for deletion.
    fn forget(&mut self, pipeline: &PipelineKey) {
        let Some(copies) = self.pipelines.remove(pipeline) else { return };
        self.garbage.push(format!("{}{EPOCH}", file_stem(pipeline)));
        self.garbage.extend(copies.checkpoints.keys().map(|id| file_name(pipeline, *id)));
        self.release(copies.checkpoints.into_values().flatten());
    }

    /// Marks the checkpoints up to `last`, which other workers hold, for deletion. The fencing epoch is kept.
    fn forget_up_to(&mut self, pipeline: &PipelineKey, last: CheckpointId) {
        let Some(copies) = self.pipelines.get_mut(pipeline) else { return };
        let (outdated, kept) = std::mem::take(&mut copies.checkpoints).into_iter().partition(|(id, _)| *id <= last);
        copies.checkpoints = kept;
        let outdated: BTreeMap<CheckpointId, Vec<SegmentId>> = outdated;
        self.garbage.extend(outdated.keys().map(|id| file_name(pipeline, *id)));
        self.release(outdated.into_values().flatten());
    }

    fn release(&mut self, segments: impl Iterator<Item = SegmentId>) {
        for id in segments {
            let Some(of) = self.segments.get_mut(&id) else { continue };
            of.checkpoints -= 1;
            if of.checkpoints == 0 {
                self.segments.remove(&id);
                self.unneeded.push(id);
            }
        }
    }

    /// Takes the files to delete.
    fn take_garbage(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        std::mem::take(&mut self.garbage).into_iter().map(|name| (name, None)).collect()
    }

    /// Indexes a segment that no checkpoint references yet.
    fn arrive(&mut self, id: SegmentId) {
        let now = Instant::now();
        let of = self.segments.entry(id).or_insert_with(SegmentUse::new);
        (of.since, of.is_damaged) = (now, false);
        self.arrived.push_back((now, id));
        for (since, _) in self.uploads.values_mut().filter(|(_, segments)| segments.contains(&id)) {
            *since = now;
        }
    }

    /// Takes the segment files to delete, except for those that were stored again.
    fn take_unneeded(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        let waits = |of: &SegmentUse| of.checkpoints > 0 || of.since.elapsed() < SEGMENT_GRACE;
        self.uploads.retain(|_, (since, _)| since.elapsed() < SEGMENT_GRACE);
        while let Some((_, id)) = self.arrived.pop_front_if(|(since, _)| since.elapsed() >= SEGMENT_GRACE) {
            if self.uploads.values().any(|(_, segments)| segments.contains(&id)) {
                self.arrived.push_back((Instant::now(), id));
            } else if self.segments.get(&id).is_some_and(|of| !waits(of)) {
                self.segments.remove(&id);
                self.unneeded.push(id);
            }
        }
        let unneeded = std::mem::take(&mut self.unneeded).into_iter();
        unneeded.filter(|id| !self.segments.contains_key(id)).map(|id| (format!("{id}{SEGMENT}"), None)).collect()
    }
}

impl SegmentUse {
    fn new() -> SegmentUse {
        SegmentUse { checkpoints: 0, since: Instant::now(), is_damaged: false }
    }
}

impl CopyStore {
    /// Writes the segments of a checkpoint to disk. Errors are only logged; a later checkpoint finds the segment missing.
    pub async fn store_segments(&self, content: &CheckpointContent) {
        for (id, bytes) in content.segments.iter().filter_map(|(id, bytes)| Some((*id, bytes.clone()?))) {
            if let Err(error) = self.store_segment(Segment { id, bytes }).await {
                tracing::error!(%error, "cannot store a checkpoint segment on this worker");
            }
        }
    }

    /// Opens the store on a disk. Corrupt copies are logged and removed, because other workers hold them too.
    pub fn open(disk: Arc<dyn Disk>) -> io::Result<CopyStore> {
        let mut index = CopyIndex::default();
        let names = disk.list()?;
        for id in names.iter().filter_map(|name| name.strip_suffix(SEGMENT)?.parse().ok()) {
            index.arrive(id);
        }
        let mut unusable = Vec::new();
        for name in names.iter().filter(|name| name.ends_with(CHECKPOINT)) {
            match CheckpointCopy::decode(&disk.read(name)?.unwrap_or_default()) {
                Ok(copy) => match index.missing_segments(&copy).first() {
                    Some(segment) => {
                        unusable.push((name, format!("segment {segment} is missing"), Some((copy.pipeline, copy.id))))
                    }
                    None => index.add(copy),
                },
                Err(why) => unusable.push((name, why, None)),
            }
        }
        for (name, why, copy) in unusable {
            // An obsolete checkpoint is deleted later than its segments.
            let newest = |pipeline| index.pipelines.get(&pipeline)?.newest();
            if copy.is_none_or(|(pipeline, id)| newest(pipeline) < Some(id)) {
                tracing::error!(why, "{}/{name} is unusable: removing it", disk.location());
            }
            disk.remove(name)?;
        }
        for name in names.iter().filter(|name| name.ends_with(EPOCH)) {
            let bytes = disk.read(name)?.unwrap_or_default();
            match read_epoch(&bytes) {
                Some((pipeline, epoch)) => index.pipelines.entry(pipeline).or_default().since = epoch,
                // Other workers store the epoch too.
                None => tracing::error!("{}/{name} is damaged: skipping it", disk.location()),
            }
        }
        Ok(CopyStore { disk, index: Arc::new(Mutex::new(index)), segment_files: Arc::default() })
    }

    /// Creates an in-memory store, for tests.
    pub fn in_memory() -> CopyStore {
        CopyStore::open(Arc::new(MemoryDisk::new())).expect("an empty disk can be read")
    }

    /// Stores copies. Those reported as stored are durable.
    pub async fn store(&self, copies: Vec<Bytes>) -> io::Result<Vec<CopyVerdict>> {
        self.run_blocking(move |store| store.store_now(&copies)).await
    }

    fn store_now(&self, copies: &[Bytes]) -> io::Result<Vec<CopyVerdict>> {
        let read: Vec<Result<CheckpointCopy, String>> =
            copies.iter().map(|bytes| CheckpointCopy::decode(bytes)).collect();
        let whole = copies.iter().zip(&read).filter_map(|(bytes, copy)| Some((bytes, copy.clone().ok()?)));
        let (copies, decoded): (Vec<&Bytes>, Vec<CheckpointCopy>) = whole.unzip();
        let mut verdicts = self.store_valid(&copies, decoded)?.into_iter();
        // A corrupt copy does not fail the rest of the batch.
        let verdict = |read| match read {
            Ok(_) => verdicts
                .next()
                .unwrap_or_else(|| CopyVerdict::Failed("the store returned no result for this copy".into())),
            Err(why) => CopyVerdict::Failed(why),
        };
        Ok(read.into_iter().map(verdict).collect())
    }

    fn store_valid(&self, copies: &[&Bytes], decoded: Vec<CheckpointCopy>) -> io::Result<Vec<CopyVerdict>> {
        let (mut files, lacks) = {
            let mut index = self.index.lock();
            let lacks: Vec<Vec<SegmentId>> = decoded.iter().map(|copy| index.missing_segments(copy)).collect();
            (index.take_garbage(), lacks)
        };
        let written = copies.iter().zip(&decoded).zip(&lacks).filter(|(_, lacks)| lacks.is_empty());
        let written = written.map(|((bytes, copy), _)| (file_name(&copy.pipeline, copy.id), Some(bytes.to_vec())));
        // Changes apply in order, so write the new files before deleting old ones.
        files.splice(0..0, written);
        self.disk.replace_all(files)?;
        let mut index = self.index.lock();
        let verdict = |(copy, lacks): (CheckpointCopy, Vec<SegmentId>)| {
            if !lacks.is_empty() {
                if copy.spilled > 0 || copy.pipeline.is_part() {
                    index.uploads.insert(copy.pipeline, (Instant::now(), copy.segments.into_iter().collect()));
                }
                return CopyVerdict::Lacks(lacks);
            }
            // A segment may have been deleted during the write. A retry replaces the file.
            let gone = index.missing_segments(&copy);
            if !gone.is_empty() {
                return CopyVerdict::Lacks(gone);
            }
            // Check whether the epoch was fenced during the write.
            let CheckpointCopy { ref pipeline, id, .. } = copy;
            let known = index.pipelines.get(pipeline).filter(|known| known.since > id.epoch);
            if let Some(is_here) = known.map(|known| known.checkpoints.contains_key(&id)) {
                // Keep a resent copy that was already stored, because the newer placement may read it.
                if !is_here {
                    index.garbage.push(file_name(pipeline, id));
                }
                return CopyVerdict::Overruled;
            }
            index.uploads.remove(pipeline);
            index.add(copy);
            CopyVerdict::Stored
        };
        let verdicts = decoded.into_iter().zip(lacks).map(verdict).collect();
        drop(index);
        self.remove_segments();
        Ok(verdicts)
    }

    /// Deletes unreferenced segments, or defers that to the next write if a segment is being stored.
    fn remove_segments(&self) {
        let Some(_alone) = self.segment_files.try_write() else { return };
        let files = self.index.lock().take_unneeded();
        if let Err(error) = self.disk.replace_all(files) {
            tracing::error!(%error, "{}: cannot remove old segments", self.disk.location());
        }
    }

    /// Stores a segment that a checkpoint will reference soon.
    pub async fn store_segment(&self, segment: Segment) -> io::Result<()> {
        self.run_blocking(move |store| {
            let _writing = store.segment_files.read();
            let is_there = store.index.lock().has(&segment.id);
            if !is_there {
                store.disk.replace(&format!("{}{SEGMENT}", segment.id), &segment.bytes)?;
            }
            store.index.lock().arrive(segment.id);
            Ok(())
        })
        .await
    }

    /// Lists the checkpoints of a pipeline, newest first, and fences placements older than `epoch`.
    pub async fn find(&self, pipeline: PipelineKey, epoch: EpochNumber) -> io::Result<Vec<CheckpointId>> {
        self.run_blocking(move |store| store.find_now(&pipeline, epoch)).await
    }

    fn find_now(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> io::Result<Vec<CheckpointId>> {
        let is_newer = self.index.lock().pipelines.get(pipeline).is_none_or(|known| known.since < epoch);
        if is_newer {
            self.disk.replace(&format!("{}{EPOCH}", file_stem(pipeline)), &epoch_file(pipeline, epoch))?;
        }
        let mut index = self.index.lock();
        let known = index.pipelines.entry(pipeline.clone()).or_default();
        known.since = known.since.max(epoch);
        Ok(known.checkpoints.keys().rev().copied().collect())
    }

    /// Returns whether the checkpoint is stored here and is large enough to have segments.
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        let index = self.index.lock();
        let copies = index.pipelines.get(pipeline);
        copies.and_then(|copies| copies.checkpoints.get(&id)).is_some_and(|segments| !segments.is_empty())
    }

    pub(super) fn has(&self, pipeline: &PipelineKey) -> bool {
        self.index.lock().pipelines.contains_key(pipeline)
    }

    /// Returns the pipelines that have data in this store.
    pub fn pipelines(&self) -> Vec<PipelineKey> {
        let pipelines: BTreeSet<PipelineKey> = self.index.lock().pipelines.keys().map(PipelineKey::whole).collect();
        pipelines.into_iter().collect()
    }

    /// The newest checkpoint of each pipeline.
    pub fn newest_ids(&self) -> Vec<(PipelineKey, CheckpointId)> {
        let index = self.index.lock();
        let wholes = index.pipelines.iter().filter(|(key, _)| !key.is_part());
        wholes.filter_map(|(key, copies)| Some((key.clone(), copies.newest()?))).collect()
    }

    /// Returns the parts that this worker has written, with their pipelines.
    pub fn parts_of(&self, worker: &WorkerId) -> Vec<(PipelineKey, CheckpointId)> {
        let index = self.index.lock();
        let own = index.pipelines.iter().filter(|(_, copies)| copies.writer.as_ref() == Some(worker));
        own.flat_map(|(key, copies)| copies.checkpoints.keys().map(|id| (key.whole(), *id))).collect()
    }

    /// Deletes obsolete checkpoints.
    pub async fn remove_unneeded(&self, unneeded: UnneededCopies) -> io::Result<()> {
        let UnneededCopies { gone, outdated, committed } = unneeded;
        let forget = move |index: &mut CopyIndex| {
            let is_unneeded = |(key, copies): &(&PipelineKey, &PipelineCopies)| {
                let are_old =
                    |committed: &CheckpointId| copies.checkpoints.keys().all(|id| is_superseded(*id, *committed));
                let is_idle_part = key.is_part() && !index.uploads.contains_key(key);
                gone.contains(&key.whole()) || is_idle_part && committed.get(&key.whole()).is_some_and(are_old)
            };
            let unneeded: Vec<PipelineKey> =
                index.pipelines.iter().filter(is_unneeded).map(|(key, _)| key.clone()).collect();
            for pipeline in &unneeded {
                index.forget(pipeline);
            }
            for (pipeline, last) in &outdated {
                index.forget_up_to(pipeline, *last);
            }
        };
        self.run_blocking(move |store| store.remove(forget)).await
    }

    /// Deletes all data of permanently removed pipelines.
    pub fn forget_now(&self, pipelines: &[PipelineKey]) -> io::Result<()> {
        self.remove(|index| {
            for pipeline in pipelines {
                index.forget(pipeline);
            }
        })
    }

    fn remove(&self, forget: impl FnOnce(&mut CopyIndex)) -> io::Result<()> {
        let garbage = {
            let mut index = self.index.lock();
            forget(&mut index);
            index.take_garbage()
        };
        self.disk.replace_all(garbage)?;
        self.remove_segments();
        Ok(())
    }

    /// Reads the newest intact checkpoint with its segments, for a pipeline that only this worker can run.
    pub fn newest_now(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> io::Result<Option<CheckpointContent>> {
        for id in self.find_now(pipeline, epoch)? {
            let bytes = self.disk.read(&file_name(pipeline, id))?.unwrap_or_default();
            let Ok(mut copy) = CheckpointCopy::decode(&bytes) else { continue };
            let spilled = SpilledSegments::new(copy.take_spilled(), Arc::new(self.clone()));
            let CheckpointCopy { segments, content, .. } = copy;
            let segments = segments.iter().map(|id| self.segment_now(*id)).collect::<io::Result<Option<Vec<_>>>>()?;
            if let Some(mut segments) = segments {
                segments.push(content.to_vec());
                return Ok(Some(CheckpointContent { spilled, ..Bytes::from(segments.concat()).into() }));
            }
        }
        Ok(None)
    }

    /// Reads an encoded checkpoint, if it exists.
    pub async fn read(&self, pipeline: PipelineKey, id: CheckpointId) -> io::Result<Option<Bytes>> {
        self.run_blocking(move |store| Ok(store.disk.read(&file_name(&pipeline, id))?.map(Bytes::from))).await
    }

    /// Reads a range of a segment if it exists, or all of it if it is also intact.
    pub async fn read_segment(&self, id: SegmentId, range: Option<Range<u32>>) -> io::Result<Option<Bytes>> {
        let read = move |store: &CopyStore| match range {
            Some(range) => store.disk.read_range(&format!("{id}{SEGMENT}"), range),
            None => store.segment_now(id),
        };
        Ok(self.run_blocking(read).await?.map(Bytes::from))
    }

    /// Reads a segment synchronously. A corrupt one is stored again with the next checkpoint that references it.
    fn segment_now(&self, id: SegmentId) -> io::Result<Option<Vec<u8>>> {
        let read = self.disk.read(&format!("{id}{SEGMENT}"))?;
        let is_damaged = read.as_ref().is_some_and(|bytes| SegmentId::of(bytes) != id);
        if !is_damaged {
            return Ok(read);
        }
        if self.index.lock().mark_damaged(&scrub::StoredFile::Segment(id)) {
            tracing::error!("{}/{id}{SEGMENT} is damaged", self.disk.location());
        }
        Ok(None)
    }

    /// Runs disk I/O without blocking the async runtime.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CopyStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if !self.disk.blocks() {
            return work(self);
        }
        let store = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&store)).await;
        done.unwrap_or_else(|error| Err(io::Error::other(error)))
    }
}

/// Encodes a pipeline's fencing epoch. It has a checksum because a corrupt epoch could lock out the owner.
fn epoch_file(pipeline: &PipelineKey, epoch: EpochNumber) -> Vec<u8> {
    let crc = crc32fast::hash(format!("{pipeline} {epoch}").as_bytes());
    serde_json::to_vec(&(pipeline, epoch, crc)).expect("keys and numbers are JSON")
}

/// Parses an epoch file, including the old format without a checksum.
fn read_epoch(bytes: &[u8]) -> Option<(PipelineKey, EpochNumber)> {
    if let Ok(plain) = serde_json::from_slice(bytes) {
        return Some(plain);
    }
    let (pipeline, epoch, _): (PipelineKey, EpochNumber, u32) = serde_json::from_slice(bytes).ok()?;
    (epoch_file(&pipeline, epoch) == bytes).then_some((pipeline, epoch))
}

/// Formats a pipeline key for a file name. The result is unique because group IDs have a fixed length.
fn file_stem(pipeline: &PipelineKey) -> String {
    pipeline.to_string().replace('/', "-")
}

fn file_name(pipeline: &PipelineKey, id: CheckpointId) -> String {
    format!("{}-{}-{}{CHECKPOINT}", file_stem(pipeline), id.epoch, id.chunk)
}

impl SegmentSource for CopyStore {
    fn read(&self, id: SegmentId, range: Option<Range<u32>>) -> Pending<'static, Result<Bytes, ReadFailure>> {
        let store = self.clone();
        Box::pin(async move {
            let read = store.read_segment(id, range).await.map_err(|error| ReadFailure::Damaged(error.to_string()))?;
            read.ok_or_else(|| ReadFailure::Damaged(format!("segment {id} is missing or damaged")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;
    use tracing::{Event, Level, Metadata, span};

    #[derive(Default)]
    struct ErrorCount(Mutex<usize>);

    impl tracing::Subscriber for ErrorCount {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() == Level::ERROR
        }

        fn event(&self, _: &Event<'_>) {
            *self.0.lock() += 1;
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    fn key() -> PipelineKey {
        PipelineKey::new(Uuid::nil(), "p", 0)
    }

    fn copy(epoch: EpochNumber, chunk: u64, segments: &[&Segment]) -> Bytes {
        CheckpointCopy::sample(key(), CheckpointId { epoch, chunk }, segments).encode()
    }

    fn open(disk: &Arc<MemoryDisk>) -> CopyStore {
        CopyStore::open(disk.clone()).expect("the read succeeds")
    }

    async fn store(store: &CopyStore, copies: Vec<Bytes>) -> Vec<CopyVerdict> {
        store.store(copies).await.expect("the disk works")
    }

    #[tokio::test]
    async fn only_the_newest_checkpoint_is_an_error_without_its_segments() {
        for (lost, errors) in [(0, 0), (1, 1)] {
            let disk = Arc::new(MemoryDisk::new());
            let copies = open(&disk);
            let segments = [1, 2].map(|byte| Segment::new(vec![byte].into()));
            for (chunk, segment) in (1..).zip(&segments) {
                copies.store_segment(segment.clone()).await.expect("the disk works");
                assert_eq!(store(&copies, vec![copy(1, chunk, &[segment])]).await, [CopyVerdict::Stored]);
            }
            disk.remove(&format!("{}{SEGMENT}", segments[lost].id)).expect("the disk works");
            let count = Arc::new(ErrorCount::default());
            tracing::subscriber::with_default(count.clone(), || open(&disk));
            assert_eq!(*count.0.lock(), errors);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn upload_may_outlast_the_grace_period() {
        let copies = open(&Arc::default());
        let segments = [1, 2, 3, 4].map(|byte| Segment::new(vec![byte].into()));
        let small = CheckpointCopy::decode(&copy(1, 9, &segments.each_ref())).expect("it is intact");
        let large = CheckpointCopy { spilled: segments.len(), ..small.clone() }.encode();
        let other = PipelineKey::new(Uuid::nil(), "other", 0);
        let other = CheckpointCopy { pipeline: other, segments: Vec::new(), ..small }.encode();
        assert!(matches!(&store(&copies, vec![large.clone()]).await[..], [CopyVerdict::Lacks(_)]));
        for segment in segments {
            tokio::time::advance(SEGMENT_GRACE / 2).await;
            copies.store_segment(segment).await.expect("the disk works");
            // Every write collects garbage.
            assert_eq!(store(&copies, vec![other.clone()]).await, [CopyVerdict::Stored]);
        }
        assert_eq!(store(&copies, vec![large]).await, [CopyVerdict::Stored]);
    }

    #[tokio::test]
    async fn parts_stay_until_released_or_superseded() {
        let disk = Arc::new(MemoryDisk::new());
        let id = |epoch, chunk| CheckpointId { epoch, chunk };
        let writer = WorkerId::new("w");
        let part = |chunk, oldest_needed| {
            let role = CheckpointRole::Part { oldest_needed, workers: vec![writer.clone()] };
            CheckpointCopy::new(key().part(1), id(1, chunk), &CheckpointContent { role, ..Bytes::new().into() })
                .encode()
        };
        store(&open(&disk), [1, 2, 3, 4].map(|chunk| part(chunk, CheckpointId::UNKNOWN)).into()).await;
        let copies = open(&disk);
        let chunks = async || {
            let found = copies.find(key().part(1), 0).await.expect("the disk works");
            found.iter().map(|id| id.chunk).collect::<Vec<_>>()
        };
        assert_eq!(chunks().await, [4, 3, 2, 1]);
        store(&copies, vec![part(5, id(1, 3))]).await;
        assert_eq!((copies.pipelines(), copies.newest_ids()), (vec![key()], vec![]));
        assert_eq!(copies.parts_of(&writer), [3, 4, 5].map(|chunk| (key(), id(1, chunk))));
        for (committed, left) in [(id(1, 9), &[5, 4, 3][..]), (id(2, 4), &[5, 4, 3]), (id(2, 2), &[])] {
            let unneeded = UnneededCopies { committed: [(key(), committed)].into(), ..UnneededCopies::default() };
            copies.remove_unneeded(unneeded).await.expect("the disk works");
            assert_eq!(chunks().await, left, "{committed:?}");
        }
    }

    #[tokio::test]
    async fn corrupt_copy_does_not_fail_batch() {
        let copies = open(&Arc::default());
        let mut damaged = copy(1, 6, &[]).to_vec();
        *damaged.last_mut().expect("the data is not empty") ^= 1;
        let verdicts = store(&copies, vec![copy(1, 5, &[]), damaged.into(), copy(1, 7, &[])]).await;
        assert!(matches!(&verdicts[..], [CopyVerdict::Stored, CopyVerdict::Failed(_), CopyVerdict::Stored]));
    }

    #[tokio::test]
    async fn corrupt_epoch_file_does_not_fence() {
        let disk = Arc::new(MemoryDisk::new());
        open(&disk).find(key(), 3).await.expect("the disk works");
        let name = disk.list().expect("memory can be read").pop().expect("the entry exists");
        let whole = disk.read(&name).expect("memory can be read").expect("the entry exists");
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 4;
            disk.replace(&name, &damaged).expect("in-memory writes cannot fail");
            assert_eq!(store(&open(&disk), vec![copy(2, 1, &[])]).await, [CopyVerdict::Stored], "byte {at}");
        }
        // The old format without a checksum also fences.
        for known in [whole, serde_json::to_vec(&(key(), 3)).expect("it is JSON")] {
            disk.replace(&name, &known).expect("in-memory writes cannot fail");
            assert_eq!(store(&open(&disk), vec![copy(2, 1, &[])]).await, [CopyVerdict::Overruled]);
        }
    }

    #[tokio::test]
    async fn keeps_two_newest_checkpoints() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        for chunk in [5, 90, 100] {
            assert_eq!(store(&copies, vec![copy(1, chunk, &[])]).await, [CopyVerdict::Stored]);
        }
        let again = open(&disk);
        for copies in [copies, again] {
            let found = copies.find(key(), 2).await.expect("the disk works");
            assert_eq!(found.iter().map(|id| id.chunk).collect::<Vec<_>>(), [100, 90]);
            let newest = copies.read(key(), found[0]).await.expect("the disk works").expect("the entry exists");
            assert_eq!(CheckpointCopy::decode(&newest).expect("the data is intact").content, [100][..]);
        }
    }

    #[tokio::test]
    async fn find_fences_older_placements() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        store(&copies, vec![copy(1, 5, &[])]).await;
        copies.find(key(), 3).await.expect("the disk works");
        for copies in [copies, open(&disk)] {
            assert_eq!(store(&copies, vec![copy(2, 9, &[])]).await, [CopyVerdict::Overruled]);
            assert_eq!(copies.find(key(), 3).await.expect("the disk works").len(), 1);
        }
        assert_eq!(store(&open(&disk), vec![copy(3, 6, &[])]).await, [CopyVerdict::Stored]);
    }

    #[tokio::test]
    async fn resent_fenced_copy_is_kept() {
        let copies = open(&Arc::new(MemoryDisk::new()));
        store(&copies, vec![copy(1, 5, &[])]).await;
        let found = copies.find(key(), 3).await.expect("the disk works");
        // The second write would delete the garbage of the first.
        for chunk in [5, 6] {
            assert_eq!(store(&copies, vec![copy(1, chunk, &[])]).await, [CopyVerdict::Overruled]);
        }
        store(&copies, vec![copy(3, 7, &[])]).await;
        let read = copies.read(key(), found[0]).await.expect("the disk works");
        assert_eq!(read, Some(copy(1, 5, &[])));
        assert_eq!(copies.read(key(), CheckpointId { epoch: 1, chunk: 6 }).await.expect("the disk works"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn segments_are_kept_while_referenced() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        let [shared, own] = [&b"shared"[..], b"own"].map(|bytes| Segment::new(Bytes::from_static(bytes)));
        let first = copy(1, 1, &[&shared, &own]);
        assert_eq!(store(&copies, vec![first.clone()]).await, [CopyVerdict::Lacks(vec![shared.id, own.id])]);
        for segment in [&shared, &own] {
            copies.store_segment(segment.clone()).await.expect("the disk works");
        }
        assert_eq!(store(&copies, vec![first]).await, [CopyVerdict::Stored]);
        for chunk in 2..5 {
            assert_eq!(store(&copies, vec![copy(1, chunk, &[&shared])]).await, [CopyVerdict::Stored]);
        }
        let has = |segment: &Segment| copies.read_segment(segment.id, None);
        assert_eq!(has(&shared).await.expect("the disk works"), Some(shared.bytes.clone()));
        assert_eq!(has(&own).await.expect("the disk works"), None);
        // A segment that is never referenced is deleted too.
        copies.store_segment(own.clone()).await.expect("the disk works");
        tokio::time::advance(SEGMENT_GRACE).await;
        store(&copies, vec![copy(1, 6, &[&shared])]).await;
        assert_eq!(has(&own).await.expect("the disk works"), None);
    }

    #[tokio::test]
    async fn deleted_segment_can_be_stored_again() {
        let copies = open(&Arc::new(MemoryDisk::new()));
        let again = Segment::new(Bytes::from_static(b"again"));
        for round in [0, 10] {
            copies.store_segment(again.clone()).await.expect("the disk works");
            assert_eq!(store(&copies, vec![copy(1, round + 1, &[&again])]).await, [CopyVerdict::Stored]);
            let found = copies.read_segment(again.id, None).await.expect("the disk works");
            assert_eq!(found, Some(again.bytes.clone()), "round {round}");
            for chunk in [2, 3] {
                store(&copies, vec![copy(1, round + chunk, &[])]).await;
            }
            assert_eq!(copies.read_segment(again.id, None).await.expect("the disk works"), None);
        }
    }

    #[tokio::test]
    async fn forget_deletes_all_pipeline_files() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        let segment = Segment::new(Bytes::from_static(b"own"));
        copies.store_segment(segment.clone()).await.expect("the disk works");
        store(&copies, vec![copy(1, 1, &[&segment])]).await;
        copies.find(key(), 2).await.expect("the disk works");
        copies.forget_now(&copies.pipelines()).expect("the disk works");
        assert_eq!((copies.pipelines(), disk.list().expect("the disk works")), (vec![], vec![]));
    }

    #[tokio::test]
    async fn removes_only_outdated_checkpoints() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        store(&copies, vec![copy(2, 1, &[]), copy(2, 2, &[])]).await;
        copies.find(key(), 2).await.expect("the disk works");
        let up_to = |chunk| UnneededCopies {
            committed: BTreeMap::new(),
            outdated: vec![(key(), CheckpointId { epoch: 2, chunk })],
            gone: vec![],
        };
        copies.remove_unneeded(up_to(1)).await.expect("the disk works");
        let found = copies.find(key(), 2).await.expect("the disk works");
        assert_eq!(found, [CheckpointId { epoch: 2, chunk: 2 }]);
        copies.remove_unneeded(up_to(2)).await.expect("the disk works");
        let again = open(&disk);
        assert!(again.find(key(), 2).await.expect("the disk works").is_empty());
        assert_eq!(store(&again, vec![copy(1, 3, &[])]).await, [CopyVerdict::Overruled], "the epoch is known");
    }

    #[tokio::test]
    async fn corrupt_segment_is_detected_and_replaced() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        let [first, second] = [&b"first"[..], b"second"].map(|bytes| Segment::new(Bytes::from_static(bytes)));
        for (chunk, segment) in [(1, &first), (2, &second)] {
            copies.store_segment(segment.clone()).await.expect("the disk works");
            assert_eq!(store(&copies, vec![copy(1, chunk, &[segment])]).await, [CopyVerdict::Stored]);
        }
        disk.replace(&format!("{}{SEGMENT}", second.id), b"secomd").expect("the disk works");
        let newest = || copies.newest_now(&key(), 1).expect("the disk works").expect("one copy is intact").whole();
        assert_eq!(newest(), b"first\x01");
        let next = copy(1, 3, &[&second]);
        assert_eq!(store(&copies, vec![next.clone()]).await, [CopyVerdict::Lacks(vec![second.id])]);
        copies.store_segment(second.clone()).await.expect("the disk works");
        assert_eq!(store(&copies, vec![next]).await, [CopyVerdict::Stored]);
        assert_eq!(newest(), b"second\x03");
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_segment_is_requested_again() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        let [kept, lost] = [&b"kept"[..], b"lost"].map(|bytes| Segment::new(Bytes::from_static(bytes)));
        for segment in [&kept, &lost] {
            copies.store_segment(segment.clone()).await.expect("the disk works");
        }
        assert_eq!(store(&copies, vec![copy(1, 1, &[&kept, &lost])]).await, [CopyVerdict::Stored]);
        disk.remove(&format!("{}{SEGMENT}", lost.id)).expect("the disk works");
        tokio::time::advance(Duration::from_secs(1)).await;
        copies.scrub(0).await.expect("the disk works");
        assert_eq!(store(&copies, vec![copy(1, 2, &[&kept, &lost])]).await, [CopyVerdict::Lacks(vec![lost.id])]);
    }

    #[tokio::test(start_paused = true)]
    async fn scrubs_within_their_budget_reach_every_segment() {
        let disk = Arc::new(MemoryDisk::new());
        let copies = open(&disk);
        let segments = [b"one", b"two", b"six"].map(|bytes| Segment::new(Bytes::from_static(bytes)));
        for segment in &segments {
            copies.store_segment(segment.clone()).await.expect("the disk works");
        }
        assert_eq!(store(&copies, vec![copy(1, 1, &segments.each_ref())]).await, [CopyVerdict::Stored]);
        let last = segments.iter().map(|segment| segment.id).max().expect("there are some");
        disk.replace(&format!("{last}{SEGMENT}"), b"bad").expect("the disk works");
        tokio::time::advance(Duration::from_secs(1)).await;
        copies.scrub(1).await.expect("the disk works");
        assert_eq!(store(&copies, vec![copy(1, 2, &segments.each_ref())]).await, [CopyVerdict::Stored]);
        for _ in 0..4 {
            copies.scrub(1).await.expect("the disk works");
        }
        assert_eq!(store(&copies, vec![copy(1, 3, &segments.each_ref())]).await, [CopyVerdict::Lacks(vec![last])]);
    }

    #[tokio::test]
    async fn open_skips_corrupt_copy() {
        let disk = Arc::new(MemoryDisk::new());
        store(&open(&disk), vec![copy(1, 1, &[]), copy(1, 2, &[])]).await;
        let newest = file_name(&key(), CheckpointId { epoch: 1, chunk: 2 });
        disk.replace(&newest, b"RAROGCC3 is not all").expect("the disk works");
        let found = open(&disk).find(key(), 2).await.expect("the disk works");
        assert_eq!(found, [CheckpointId { epoch: 1, chunk: 1 }]);
        assert!(disk.read(&newest).expect("the disk works").is_none());
    }
}
