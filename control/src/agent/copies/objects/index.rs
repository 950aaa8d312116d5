//! What a worker knows of the objects of its pipelines: it decides what is missing, what can go, and who comes too late. Pure, but for the
//! time.
//!
//! Invariants: a checkpoint that others may go on from keeps everything that it names; only the placement that was the newest one when
//! its last checkpoint was stored removes anything.

use super::super::checkpoint_copy::{CheckpointCopy, SegmentId};
use super::names::{self, SegmentUpload};
use super::{KEPT, SEGMENT_WAITS};
use crate::model::ids::{EpochNumber, PipelineKey};
use crate::model::state::CheckpointId;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// By pipeline, what its newest placement that this worker knows has stored or read.
#[derive(Default)]
pub struct ObjectIndex(BTreeMap<PipelineKey, PlacementObjects>);

#[derive(Default)]
struct PlacementObjects {
    epoch: EpochNumber,
    /// Is it certain that older placements are refused?
    is_fenced: bool,
    /// What checkpoints name that are stored, or that were begun.
    named: BTreeMap<CheckpointId, Vec<SegmentId>>,
    stored: BTreeSet<CheckpointId>,
    segments: BTreeMap<SegmentId, KnownSegment>,
    /// Is what earlier placements have left removed?
    is_swept: bool,
}

struct KnownSegment {
    upload: SegmentUpload,
    /// Since when it waits for a checkpoint that names it.
    waits_since: Option<Instant>,
}

/// What is to be done with a checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub enum NextWrite {
    /// It can be written: where its segments are.
    Write(Vec<SegmentUpload>),
    /// These have to be stored first.
    Lacks(Vec<SegmentId>),
    /// It comes too late.
    Overruled,
}

impl ObjectIndex {
    /// What is known for a placement; `None`: there is a newer one.
    fn placement(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) -> Option<&mut PlacementObjects> {
        let known = self.0.entry(pipeline.clone()).or_default();
        if known.epoch < epoch {
            // What an earlier one has stored may be gone meanwhile.
            *known = PlacementObjects { epoch, ..PlacementObjects::default() };
        }
        (known.epoch == epoch).then_some(known)
    }

    /// Is a fence for this placement missing?
    pub fn needs_fence(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) -> bool {
        self.placement(pipeline, epoch).is_some_and(|known| !known.is_fenced)
    }

    /// It is there.
    pub fn fenced(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if let Some(known) = self.placement(pipeline, epoch) {
            known.is_fenced = true;
        }
    }

    /// A checkpoint was read, and its segments are there. The next ones share them.
    pub fn read(&mut self, copy: &CheckpointCopy, uploads: &[SegmentUpload]) {
        let known = self.0.entry(copy.pipeline.clone()).or_default();
        for (id, upload) in copy.segments.iter().zip(uploads) {
            let segment = KnownSegment { upload: *upload, waits_since: None };
            if known.stored.is_empty() {
                // The one that was read before was damaged.
                _ = known.segments.insert(*id, segment);
            } else {
                _ = known.segments.entry(*id).or_insert(segment);
            }
        }
    }

    /// Where a segment is.
    pub fn upload_of(&self, pipeline: &PipelineKey, id: SegmentId) -> Option<SegmentUpload> {
        Some(self.0.get(pipeline)?.segments.get(&id)?.upload)
    }

    /// Does a checkpoint have segments that are known?
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        let named = self.0.get(pipeline).and_then(|known| known.named.get(&id));
        named.is_some_and(|segments| !segments.is_empty())
    }

    /// A segment is stored. One that was there already is to go again.
    pub fn uploaded(&mut self, pipeline: &PipelineKey, id: SegmentId, upload: SegmentUpload) -> Option<String> {
        let Some(known) = self.placement(pipeline, upload.epoch) else {
            return Some(names::segment(pipeline, id, upload));
        };
        if known.segments.contains_key(&id) {
            return Some(names::segment(pipeline, id, upload));
        }
        known.segments.insert(id, KnownSegment { upload, waits_since: Some(Instant::now()) });
        None
    }

    /// A checkpoint is to be written. From now on what it names stays.
    pub fn begin(&mut self, copy: &CheckpointCopy) -> NextWrite {
        let Some(known) = self.placement(&copy.pipeline, copy.id.epoch) else { return NextWrite::Overruled };
        known.named.insert(copy.id, copy.segments.clone());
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

    /// A newer placement has asked for the newest checkpoint.
    pub fn overruled(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if self.0.get(pipeline).is_some_and(|known| known.epoch == epoch) {
            self.0.remove(pipeline);
        }
    }

    /// A checkpoint is stored, and there was no newer placement; `None`: there is one by now. Otherwise what nobody needs any more.
    pub fn stored(&mut self, pipeline: &PipelineKey, id: CheckpointId) -> Option<Vec<String>> {
        let known = self.placement(pipeline, id.epoch)?;
        known.stored.insert(id);
        let Some(oldest) = known.oldest_kept() else { return Some(Vec::new()) };
        let kept = known.named.split_off(&oldest);
        let dropped = std::mem::replace(&mut known.named, kept);
        known.stored = known.stored.split_off(&oldest);
        let named: BTreeSet<SegmentId> = known.named.values().flatten().copied().collect();
        let is_needed = |id: &SegmentId, segment: &KnownSegment| {
            named.contains(id) || segment.waits_since.is_some_and(|since| since.elapsed() < SEGMENT_WAITS)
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

    /// Placements that have stored enough themselves, so that nobody needs what earlier ones have left.
    pub fn unswept(&self) -> Vec<(PipelineKey, EpochNumber)> {
        let is_due = |known: &PlacementObjects| !known.is_swept && known.oldest_kept().is_some();
        self.0.iter().filter(|(_, known)| is_due(known)).map(|(key, known)| (key.clone(), known.epoch)).collect()
    }

    /// What earlier placements had left is removed.
    pub fn swept(&mut self, pipeline: &PipelineKey, epoch: EpochNumber) {
        if let Some(known) = self.placement(pipeline, epoch) {
            known.is_swept = true;
        }
    }

    /// Which of these objects are left by placements before this one, and needed by nobody.
    pub fn left(&mut self, pipeline: &PipelineKey, epoch: EpochNumber, objects: Vec<String>) -> Vec<String> {
        let Some(known) = self.placement(pipeline, epoch) else { return Vec::new() };
        let Some(oldest) = known.oldest_kept() else { return Vec::new() };
        let segments = known.segments.iter().map(|(id, segment)| names::segment(pipeline, *id, segment.upload));
        let needed: BTreeSet<String> = segments.collect();
        let is_left = |object: &String| match object.split('/').next() {
            Some(names::FENCES) => names::fence_epoch(object).is_some_and(|of| of < epoch),
            Some(names::CHECKPOINTS) => names::checkpoint_id(object).is_some_and(|id| id < oldest),
            // Those of its own may just have come.
            Some(names::SEGMENTS) => {
                names::segment_epoch(object).is_some_and(|of| of < epoch) && !needed.contains(object)
            }
            _ => false,
        };
        objects.into_iter().filter(is_left).collect()
    }

    /// Pipelines are gone for good.
    pub fn forget(&mut self, pipeline: &PipelineKey) {
        self.0.remove(pipeline);
    }
}

impl PlacementObjects {
    /// The oldest checkpoint that is kept, once there are more than enough.
    fn oldest_kept(&self) -> Option<CheckpointId> {
        self.stored.iter().rev().nth(KEPT - 1).copied()
    }
}
