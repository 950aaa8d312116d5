//! The segments of spilled state that a checkpoint refers to (ADR 46).

use crate::checkpoint::chain::SharedContent;
use crate::checkpoint::error::CheckpointFormatError;
use crate::checkpoint::format::{self, Checkpoint};
use bytes::Bytes;
use rarog_dataflow::state::snapshot::OperatorState;
use rarog_dataflow::state::spill::{SegmentHash, SegmentSet, SegmentSource};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Segments that are stored beside a checkpoint's content, and read on demand.
#[derive(Clone)]
pub struct SpilledSegments {
    pub hashes: Vec<SegmentHash>,
    /// Their total size, if it is known.
    pub bytes: u64,
    pub source: Arc<dyn SegmentSource>,
}

impl fmt::Debug for SpilledSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hashes.fmt(f)
    }
}

impl PartialEq for SpilledSegments {
    fn eq(&self, other: &SpilledSegments) -> bool {
        self.hashes == other.hashes
    }
}

impl Eq for SpilledSegments {}

impl SpilledSegments {
    pub fn of(segments: SegmentSet) -> Option<SpilledSegments> {
        let hashes: Vec<SegmentHash> = segments.iter().map(|segment| segment.hash()).collect();
        (!hashes.is_empty()).then(|| SpilledSegments { hashes, bytes: segments.bytes(), source: Arc::new(segments) })
    }
}

pub(crate) fn segments_of<'s>(states: impl IntoIterator<Item = &'s OperatorState>) -> SegmentSet {
    states.into_iter().flat_map(|state| state.spilled.segments()).collect()
}

/// Sets where the segments of these states have copies.
pub(crate) fn set_source<'s>(states: impl IntoIterator<Item = &'s OperatorState>, source: &Arc<dyn SegmentSource>) {
    for segment in states.into_iter().flat_map(|state| state.spilled.segments()) {
        segment.set_source(source);
    }
}

impl Checkpoint {
    /// Serializes it. Its segments stay readable for as long as the content exists.
    pub fn into_content(self) -> SharedContent {
        let spilled = SpilledSegments::of(segments_of(&self.states));
        SharedContent { spilled, ..Bytes::from(self.into_bytes()).into() }
    }

    /// Parses the output of [`Checkpoint::into_content`].
    pub fn of_content(content: &SharedContent) -> Result<Checkpoint, CheckpointFormatError> {
        Checkpoint::read(&content.rest)?.with_segments(content.spilled.as_ref())
    }

    pub fn spilled_bytes(&self) -> u64 {
        segments_of(&self.states).bytes()
    }

    /// Sets where its segments are read. Fails if one is missing.
    pub(crate) fn with_segments(self, spilled: Option<&SpilledSegments>) -> Result<Checkpoint, CheckpointFormatError> {
        let available: BTreeSet<&SegmentHash> = spilled.iter().flat_map(|spilled| &spilled.hashes).collect();
        if !segments_of(&self.states).iter().all(|segment| available.contains(&segment.hash())) {
            return Err(CheckpointFormatError::MissingSegment);
        }
        if let Some(spilled) = spilled {
            set_source(&self.states, &spilled.source);
        }
        Ok(self)
    }

    /// Reads the spilled state into memory. The checkpoint is then self-contained.
    pub fn read_spilled(&mut self) -> Result<(), CheckpointFormatError> {
        let spilled = self.manifest.operators.iter_mut().zip(&mut self.states).filter(|(_, of)| !of.spilled.is_empty());
        for (operator, state) in spilled {
            let unreadable = |error| CheckpointFormatError::UnreadableState { stream: operator.stream.clone(), error };
            state.read_spilled().map_err(unreadable)?;
            operator.parts = format::parts(state);
        }
        Ok(())
    }
}

/// Reads the spilled state of a copy into it.
pub fn self_contained(copy: SharedContent) -> Result<Bytes, CheckpointFormatError> {
    if copy.spilled.is_none() {
        return Ok(copy.rest);
    }
    let mut checkpoint = Checkpoint::of_content(&copy)?;
    drop(copy);
    checkpoint.read_spilled()?;
    Ok(checkpoint.into_bytes().into())
}
