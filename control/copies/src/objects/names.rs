//! Object names, relative to the cluster's prefix.
//!
//! ```text
//!   fences/GROUP/INCARNATION-NUMBER-NAME/EPOCH                 placements before this one are refused
//!   checkpoints/GROUP/INCARNATION-NUMBER-NAME/EPOCH-CHUNK
//!   segments/GROUP/INCARNATION-NUMBER-NAME/HASH-EPOCH-NUMBER   a block that the pipeline's checkpoints share
//! ```

use crate::segment::SegmentId;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use serde::{Deserialize, Serialize};

pub const FENCES: &str = "fences";

pub const CHECKPOINTS: &str = "checkpoints";

pub const SEGMENTS: &str = "segments";

/// One upload of a segment. Each has a unique name, so that a deletion cannot affect another worker's re-upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentUpload {
    /// The epoch of the uploading placement.
    pub epoch: EpochNumber,
    /// A random number.
    pub number: u64,
}

/// Returns a pipeline's folder for one kind of object.
pub fn folder_of(kind: &str, key: &PipelineKey) -> String {
    format!("{kind}/{}/{}-{}-{}", key.group, key.incarnation, key.number(), key.name)
}

/// The name of a fence.
pub fn fence(pipeline: &PipelineKey, epoch: EpochNumber) -> String {
    format!("{}/{epoch}", folder_of(FENCES, pipeline))
}

/// The name of a checkpoint.
pub fn checkpoint(pipeline: &PipelineKey, id: CheckpointId) -> String {
    format!("{}/{}-{}", folder_of(CHECKPOINTS, pipeline), id.epoch, id.chunk)
}

/// The name of a segment.
pub fn segment(pipeline: &PipelineKey, id: SegmentId, SegmentUpload { epoch, number }: SegmentUpload) -> String {
    format!("{}/{id}-{epoch}-{number:016x}", folder_of(SEGMENTS, pipeline))
}

/// Splits an object name into its pipeline and base name. Returns `None` for foreign objects.
pub fn owner(object: &str) -> Option<(PipelineKey, &str)> {
    let mut parts = object.splitn(4, '/').skip(1);
    let group = parts.next()?;
    let pipeline = parts.next()?;
    let own = parts.next()?;
    let mut parts = pipeline.splitn(3, '-');
    let incarnation = parts.next()?.parse().ok()?;
    let number = parts.next()?.parse().ok()?;
    let group = group.parse().ok()?;
    let name = parts.next()?.into();
    Some((PipelineKey::numbered(group, name, incarnation, number), own))
}

/// Parses the ID from a checkpoint's object name.
pub fn checkpoint_id(object: &str) -> Option<CheckpointId> {
    let (epoch, chunk) = owner(object)?.1.split_once('-')?;
    Some(CheckpointId { epoch: epoch.parse().ok()?, chunk: chunk.parse().ok()? })
}

/// Parses the epoch from a segment's object name.
pub fn segment_epoch(object: &str) -> Option<EpochNumber> {
    owner(object)?.1.split('-').nth(1)?.parse().ok()
}

/// Parses the epoch from a fence's object name.
pub fn fence_epoch(object: &str) -> Option<EpochNumber> {
    owner(object)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[test]
    fn object_names_round_trip() {
        let key = PipelineKey { incarnation: 3, ..PipelineKey::new(Uuid::from_u128(7), "a.b-c_d", 2) };
        let id = CheckpointId { epoch: 4, chunk: 5 };
        let upload = SegmentUpload { epoch: 6, number: 1 };
        let names = [fence(&key, 8), checkpoint(&key, id), segment(&key, SegmentId::of(b"s"), upload)];
        assert_eq!(names[1], "checkpoints/00000000-0000-0000-0000-000000000007/3-2-a.b-c_d/4-5");
        assert!(names.iter().all(|name| owner(name).is_some_and(|(of, _)| of == key)), "{names:?}");
        assert_eq!((fence_epoch(&names[0]), checkpoint_id(&names[1])), (Some(8), Some(id)));
        assert_eq!(segment_epoch(&names[2]), Some(6));
        for other in
            ["", "checkpoints/x/1-0-p/1-2", "checkpoints/README", "fences/00000000-0000-0000-0000-000000000007/p/1"]
        {
            assert_eq!((owner(other), checkpoint_id(other)), (None, None), "{other}");
        }
    }
}
