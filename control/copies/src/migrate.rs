//! Converts the copies of 0.5.0 and earlier releases, which wrote the oldest version that had all the fields they needed.

use crate::sealed::opened;
use crate::segment::SegmentId;
use bytes::Bytes;
use rarog_model::ids::PipelineKey;
use rarog_model::state::CheckpointId;

type CopyOfVersion1 = (PipelineKey, CheckpointId, Vec<SegmentId>, Bytes);

const VERSION_1: &[u8; 8] = b"RAROGCC1";
/// Adds the number of spilled segments.
const VERSION_2: &[u8; 8] = b"RAROGCC2";

/// Returns a whole checkpoint of an earlier version, with the number of its spilled segments.
pub(crate) fn whole_copy(bytes: &[u8]) -> Result<(CopyOfVersion1, usize), String> {
    if bytes.starts_with(VERSION_2) { opened(VERSION_2, bytes) } else { Ok((opened(VERSION_1, bytes)?, 0)) }
}
