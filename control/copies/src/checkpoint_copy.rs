//! A checkpoint as it is sent and stored.

use crate::migrate;
use crate::sealed::{opened, sealed};
use crate::segment::{SegmentId, SpilledSegments};
use bytes::Bytes;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"RAROGCC3";

/// A checkpoint of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointCopy {
    pub pipeline: PipelineKey,
    pub id: CheckpointId,
    /// The segments that form the start of the content, followed by the spilled ones.
    pub segments: Vec<SegmentId>,
    /// The rest of its content.
    pub content: Bytes,
    /// The number of spilled segments.
    pub spilled: usize,
    pub role: CheckpointRole,
}

/// Whether a checkpoint is complete by itself. The members of a pipeline on several workers store their keys separately,
/// each under its [own key](PipelineKey::part).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckpointRole {
    #[default]
    Whole,
    /// It needs the part of each member with this epoch and its own chunk.
    Manifest { epoch: EpochNumber, members: u16 },
    /// It is never committed by itself, and is kept for as long as a manifest may need it.
    Part {
        /// The member's earlier parts can be deleted. [`CheckpointId::UNKNOWN`] keeps all.
        oldest_needed: CheckpointId,
        /// The member's worker, followed by the preferred holders.
        workers: Vec<WorkerId>,
    },
}

impl CheckpointRole {
    pub(crate) fn oldest_needed(&self) -> Option<CheckpointId> {
        if let CheckpointRole::Part { oldest_needed, .. } = self { Some(*oldest_needed) } else { None }
    }
}

impl CheckpointCopy {
    pub fn new(pipeline: PipelineKey, id: CheckpointId, content: &CheckpointContent) -> CheckpointCopy {
        let spilled = content.spilled.as_ref().map_or(&[][..], |spilled| &spilled.ids);
        let segments = content.segments.iter().map(|(id, _)| id).chain(spilled).copied().collect();
        CheckpointCopy {
            pipeline,
            id,
            segments,
            content: content.rest.clone(),
            spilled: spilled.len(),
            role: content.role.clone(),
        }
    }

    /// Creates a whole checkpoint whose content is its chunk number.
    #[cfg(test)]
    pub(crate) fn sample(
        pipeline: PipelineKey,
        id: CheckpointId,
        segments: &[&crate::segment::Segment],
    ) -> CheckpointCopy {
        let segments = segments.iter().map(|segment| segment.id).collect();
        let content = Bytes::from(vec![id.chunk as u8]);
        CheckpointCopy { pipeline, id, segments, content, spilled: 0, role: CheckpointRole::Whole }
    }

    /// Removes the spilled segments from `segments`.
    pub(crate) fn take_spilled(&mut self) -> Vec<SegmentId> {
        self.segments.split_off(self.segments.len().saturating_sub(std::mem::take(&mut self.spilled)))
    }

    pub fn encode(&self) -> Bytes {
        sealed(MAGIC, self)
    }

    /// Deserializes a copy, or returns a human-readable error.
    pub fn decode(bytes: &[u8]) -> Result<CheckpointCopy, String> {
        if bytes.starts_with(MAGIC) {
            return opened(MAGIC, bytes);
        }
        let ((pipeline, id, segments, content), spilled) = migrate::whole_copy(bytes)?;
        Ok(CheckpointCopy { pipeline, id, segments, content, spilled, role: CheckpointRole::Whole })
    }
}

/// The content of a checkpoint. Its concatenated parts form an [`Assignment::state`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointContent {
    /// The leading segments by hash, with the bytes of those that no earlier checkpoint had.
    pub segments: Vec<(SegmentId, Option<Bytes>)>,
    pub rest: Bytes,
    /// Further segments that the content refers to.
    pub spilled: Option<SpilledSegments>,
    pub role: CheckpointRole,
}

impl From<Arc<[u8]>> for CheckpointContent {
    fn from(state: Arc<[u8]>) -> CheckpointContent {
        Bytes::from_owner(state).into()
    }
}

impl From<Bytes> for CheckpointContent {
    fn from(rest: Bytes) -> CheckpointContent {
        CheckpointContent { segments: Vec::new(), rest, spilled: None, role: CheckpointRole::Whole }
    }
}

impl CheckpointContent {
    /// Returns the size of the parts that are present.
    pub fn size(&self) -> u64 {
        let segments = self.segments.iter().filter_map(|(_, bytes)| bytes.as_ref());
        segments.chain([&self.rest]).map(|bytes| bytes.len() as u64).sum()
    }

    /// Concatenates the parts that are present.
    pub fn whole(&self) -> Vec<u8> {
        let parts = self.segments.iter().filter_map(|(_, bytes)| bytes.as_deref()).chain([&self.rest[..]]);
        parts.collect::<Vec<_>>().concat()
    }
}

/// Returns whether a committed checkpoint shows that no restore can need a part.
///
/// A placement first commits the manifest that it resumes from under its own epoch, with the same chunk.
pub(crate) fn is_superseded(part: CheckpointId, committed: CheckpointId) -> bool {
    part.epoch < committed.epoch && part.chunk != committed.chunk
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;
    use rarog_testkit::assert_fails;

    #[test]
    fn detects_corruption_and_truncation() {
        let id = CheckpointId { epoch: 3, chunk: 7 };
        let content = Bytes::from_static(b"content");
        let segments = vec![SegmentId::of(b"segment")];
        let whole = CheckpointCopy {
            pipeline: PipelineKey::new(Uuid::nil(), "p", 0),
            id,
            segments,
            content,
            spilled: 0,
            role: Default::default(),
        };
        let bytes = whole.encode();
        assert_eq!(CheckpointCopy::decode(&bytes), Ok(whole));
        for at in 0..bytes.len() {
            let mut wrong = bytes.to_vec();
            wrong[at] ^= 1;
            let reason = if at < MAGIC.len() { "not a checkpoint" } else { "checksum mismatch" };
            assert_fails(CheckpointCopy::decode(&wrong), reason);
            let is_in_checksum = (MAGIC.len()..MAGIC.len() + 4).contains(&at);
            assert_fails(CheckpointCopy::decode(&bytes[..at]), if is_in_checksum { "truncated" } else { reason });
        }
    }

    #[test]
    fn earlier_versions_are_whole_checkpoints() {
        let pipeline = PipelineKey::new(Uuid::nil(), "p", 0);
        let id = CheckpointId { epoch: 3, chunk: 7 };
        let whole = CheckpointCopy { segments: vec![SegmentId::of(b"a")], ..CheckpointCopy::sample(pipeline, id, &[]) };
        let fields = (&whole.pipeline, whole.id, &whole.segments, &whole.content);
        assert_eq!(CheckpointCopy::decode(&sealed(b"RAROGCC1", &fields)).as_ref(), Ok(&whole));
        let with_spilled = CheckpointCopy::decode(&sealed(b"RAROGCC2", &(fields, 1_usize)));
        assert_eq!(with_spilled, Ok(CheckpointCopy { spilled: 1, ..whole }));
    }

    #[test]
    fn segments_are_content_addressed() {
        let id = SegmentId::of(b"segment");
        assert_eq!((id.to_string().parse(), id == SegmentId::of(b"other")), (Ok(id), false));
        assert_fails("+0000000000000000000000000000000".parse::<SegmentId>(), "expected 32 hexadecimal digits");
    }
}
