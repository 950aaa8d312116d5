//! A worker's index of its pipelines' objects. It determines which segments are missing, which objects are garbage, and
//! which writes are fenced. It is pure, except that it reads the clock.
//!
//! Invariants: a checkpoint that others may resume from keeps all its segments. A placement deletes objects only if it
//! was the newest when its last checkpoint was stored.

use crate::checkpoint_copy::CheckpointCopy;
use crate::objects::names::{self, SegmentUpload};
use crate::objects::{KEPT, SEGMENT_GRACE};
use crate::segment::SegmentId;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// For each pipeline, the objects that its newest known placement has stored or read.
#[derive(Default)]
pub struct ObjectIndex(BTreeMap<PipelineKey, PlacementObjects>);

#[derive(Default)]
struct PlacementObjects {
    epoch: EpochNumber,
    /// Whether older placements are known to be fenced.
    is_fenced: bool,
    /// The segments referenced by each stored or in-progress checkpoint.
    referenced: BTreeMap<CheckpointId, Vec<SegmentId>>,
    stored: BTreeSet<CheckpointId>,
    /// Set for parts, which are not kept by their number.
    oldest_needed: Option<CheckpointId>,
    segments: BTreeMap<SegmentId, KnownSegment>,
    /// Whether the leftovers of earlier placements have been deleted.
    is_swept: bool,
    audit: super::audit::ObjectAudit,
}

struct KnownSegment {
    upload: SegmentUpload,
    size: Option<u64>,
    /// The upload time, until a checkpoint references the segment.
    waits_since: Option<Instant>,
}

/// The next step in storing a checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub enum NextWrite {
    /// The checkpoint can be written. Holds the locations of its segments.
    Write(Vec<SegmentUpload>),
    /// These segments must be stored first.
    Lacks(Vec<SegmentId>),
    /// A newer placement has superseded the writer.
    Overruled,
}

impl ObjectIndex {
    /// Returns the entry for a placement, or `None` if a newer one exists.
    fn placement(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) -> Option<&mut PlacementObjects> {
        let known = self.0.entry(pipeline.clone()).or_default();
        if known.epoch < epoch {
            // The objects of an earlier placement may have been deleted since.
            *known = PlacementObjects { epoch, ..PlacementObjects::default() };
        }
        (known.epoch == epoch).then_some(known)
    }

    /// Drops what is known from placements before this one.
    pub fn note_epoch(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        self.placement(pipeline, epoch);
    }

    /// Returns whether this placement has yet to write its fence.
    pub fn needs_fence(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) -> bool {
        self.placement(pipeline, epoch).is_some_and(|known| !known.is_fenced)
    }

    /// Records that the fence was written.
    pub fn fenced(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if let Some(known) = self.placement(pipeline, epoch) {
            known.is_fenced = true;
        }
    }

    /// Records the segments of a checkpoint that was read, so that later checkpoints can share them.
    pub fn read(&mut self, copy: &CheckpointCopy, uploads: &[SegmentUpload]) {
        let known = self.0.entry(copy.pipeline.clone()).or_default();
        for (id, upload) in copy.segments.iter().zip(uploads) {
            let segment = KnownSegment { upload: *upload, size: None, waits_since: None };
            if known.stored.is_empty() {
                // Overwrite, because any checkpoint that was read earlier was corrupt.
                _ = known.segments.insert(*id, segment);
            } else {
                _ = known.segments.entry(*id).or_insert(segment);
            }
        }
    }

    /// Returns the location of a segment.
    pub fn upload_of(&self, pipeline: &PipelineKey, id: SegmentId) -> Option<SegmentUpload> {
        Some(self.0.get(pipeline)?.segments.get(&id)?.upload)
    }

    /// Returns the size with which a segment was uploaded or first listed. If it has none yet, that becomes `size`.
    pub fn first_size(&mut self, pipeline: &PipelineKey, id: SegmentId, size: u64) -> u64 {
        let segment = self.0.get_mut(pipeline).and_then(|known| known.segments.get_mut(&id));
        segment.map_or(size, |segment| *segment.size.get_or_insert(size))
    }

    pub fn audit(&mut self, pipeline: &PipelineKey) -> Option<&mut super::audit::ObjectAudit> {
        Some(&mut self.0.get_mut(pipeline)?.audit)
    }

    /// Returns the segments of a checkpoint, each with its object unless that is lost.
    pub fn objects_of(&self, pipeline: &PipelineKey, id: CheckpointId) -> Vec<(SegmentId, Option<String>)> {
        let segments = self.0.get(pipeline).and_then(|known| known.referenced.get(&id)).into_iter().flatten();
        segments
            .map(|id| (*id, self.upload_of(pipeline, *id).map(|upload| names::segment(pipeline, *id, upload))))
            .collect()
    }

    /// Makes the next checkpoint that needs a segment store it again. Returns `false` if none needs it any more.
    pub fn lose(&mut self, pipeline: &PipelineKey, id: SegmentId) -> bool {
        self.0.get_mut(pipeline).is_some_and(|known| known.segments.remove(&id).is_some())
    }

    /// Returns whether a checkpoint is known to have segments.
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        let referenced = self.0.get(pipeline).and_then(|known| known.referenced.get(&id));
        referenced.is_some_and(|segments| !segments.is_empty())
    }

    /// Records a segment upload. Returns the object's name if it is redundant and must be deleted.
    pub fn uploaded(&mut self, pipeline: &PipelineKey, id: SegmentId, upload: SegmentUpload) -> Option<String> {
        let Some(known) = self.placement(pipeline, upload.epoch) else {
            return Some(names::segment(pipeline, id, upload));
        };
        if known.segments.contains_key(&id) {
            return Some(names::segment(pipeline, id, upload));
        }
        known.segments.insert(id, KnownSegment { upload, size: None, waits_since: Some(Instant::now()) });
        None
    }

    /// Starts a checkpoint write, and protects its segments from deletion.
    pub fn begin(&mut self, copy: &CheckpointCopy) -> NextWrite {
        let Some(known) = self.placement(&copy.pipeline, copy.id.epoch) else { return NextWrite::Overruled };
        known.referenced.insert(copy.id, copy.segments.clone());
        known.oldest_needed = known.oldest_needed.max(copy.role.oldest_needed());
        let missing = copy.segments.iter().filter(|id| !known.segments.contains_key(id));
        let missing: Vec<SegmentId> = missing.copied().collect();
        if !missing.is_empty() {
            return NextWrite::Lacks(missing);
        }
        let mut upload = |id: &SegmentId| {
            let segment = known.segments.get_mut(id)?;
            segment.waits_since = None;
            Some(segment.upload)
        };
        NextWrite::Write(copy.segments.iter().filter_map(&mut upload).collect())
    }

    /// Drops the entry of a placement that a newer one has fenced.
    pub fn overruled(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if self.0.get(pipeline).is_some_and(|known| known.epoch == epoch) {
            self.0.remove(pipeline);
        }
    }

    /// Records a stored checkpoint and returns the objects that became garbage, or `None` if a newer placement exists.
    pub fn stored(&mut self, pipeline: &PipelineKey, id: CheckpointId) -> Option<Vec<String>> {
        let known = self.placement(pipeline, id.epoch)?;
        known.stored.insert(id);
        let Some(oldest) = known.oldest_kept() else { return Some(Vec::new()) };
        let kept = known.referenced.split_off(&oldest);
        let dropped = std::mem::replace(&mut known.referenced, kept);
        known.stored = known.stored.split_off(&oldest);
        let referenced: BTreeSet<SegmentId> = known.referenced.values().flatten().copied().collect();
        let is_needed = |id: &SegmentId, segment: &KnownSegment| {
            referenced.contains(id) || segment.waits_since.is_some_and(|since| since.elapsed() < SEGMENT_GRACE)
        };
        let mut garbage: Vec<String> = dropped.into_keys().map(|id| names::checkpoint(pipeline, id)).collect();
        known.segments.retain(|id, segment| {
            let is_needed = is_needed(id, segment);
            if !is_needed {
                garbage.push(names::segment(pipeline, *id, segment.upload));
            }
            is_needed
        });
        Some(garbage)
    }

    /// Returns the placements with enough checkpoints of their own that their predecessors' objects can be deleted.
    pub fn unswept(&self) -> Vec<(PipelineKey, EpochNumber)> {
        let is_due = |known: &PlacementObjects| !known.is_swept && known.oldest_kept().is_some();
        self.0.iter().filter(|(_, known)| is_due(known)).map(|(key, known)| (key.clone(), known.epoch)).collect()
    }

    /// Records that the leftovers of earlier placements were deleted.
    pub fn swept(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if let Some(known) = self.placement(pipeline, epoch) {
            known.is_swept = true;
        }
    }

    /// Returns the unreferenced `objects` that earlier placements have left.
    pub fn leftovers(&mut self, pipeline: &PipelineKey, epoch: EpochNumber, objects: Vec<String>) -> Vec<String> {
        let Some(known) = self.placement(pipeline, epoch) else { return Vec::new() };
        let Some(oldest) = known.oldest_kept() else { return Vec::new() };
        let segments = known.segments.iter().map(|(id, segment)| names::segment(pipeline, *id, segment.upload));
        let needed: BTreeSet<String> = segments.collect();
        let is_left = |object: &String| match object.split('/').next() {
            Some(names::FENCES) => names::fence_epoch(object).is_some_and(|of| of < epoch),
            Some(names::CHECKPOINTS) => names::checkpoint_id(object).is_some_and(|id| id < oldest),
            // This placement's own segments may have just been uploaded.
            Some(names::SEGMENTS) => {
                names::segment_epoch(object).is_some_and(|of| of < epoch) && !needed.contains(object)
            }
            _ => false,
        };
        objects.into_iter().filter(is_left).collect()
    }

    /// Drops the entry of a permanently removed pipeline.
    pub fn forget(&mut self, pipeline: &PipelineKey) {
        self.0.remove(pipeline);
    }
}

impl PlacementObjects {
    /// Returns the oldest checkpoint to keep, once at least `KEPT` are stored.
    fn oldest_kept(&self) -> Option<CheckpointId> {
        match self.oldest_needed {
            Some(oldest) => Some(oldest).filter(|oldest| *oldest != CheckpointId::UNKNOWN),
            None => self.stored.iter().rev().nth(KEPT - 1).copied(),
        }
    }
}
