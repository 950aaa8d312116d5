//! Segments: the content-addressed blocks that checkpoints share.

use bytes::Bytes;
use rarog_api::seams::Pending;
use rarog_lang::hash::hash128;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

/// The maximum size of a segment.
pub const SEGMENT_BYTES: usize = 4 << 20;

/// The hash of a segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId(u64, u64);

/// A content-addressed block that several checkpoints may share.
#[derive(Clone, PartialEq, Eq)]
pub struct Segment {
    /// The hash of `bytes`.
    pub id: SegmentId,
    pub bytes: Bytes,
}

impl SegmentId {
    /// Creates an ID from a [`hash128`].
    pub fn of_hash(hash: (u64, u64)) -> SegmentId {
        let (high, low) = hash;
        SegmentId(high, low)
    }

    /// The [`hash128`] of its bytes.
    pub fn hash(self) -> (u64, u64) {
        (self.0, self.1)
    }

    /// Hashes the bytes of a segment.
    pub fn of(bytes: &[u8]) -> SegmentId {
        SegmentId::of_hash(hash128(bytes))
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}

impl fmt::Debug for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for SegmentId {
    type Err = String;

    fn from_str(text: &str) -> Result<SegmentId, String> {
        let wrong = || format!("{text:?} is not a segment id: expected 32 hexadecimal digits");
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = |part: &str| u64::from_str_radix(part, 16).map_err(|_| wrong());
        if is_hex { Ok(SegmentId(number(&text[..16])?, number(&text[16..])?)) } else { Err(wrong()) }
    }
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} bytes)", self.id, self.bytes.len())
    }
}

impl Segment {
    pub fn new(bytes: Bytes) -> Segment {
        Segment { id: SegmentId::of(&bytes), bytes }
    }
}

/// An error reading a checkpoint or segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadFailure {
    /// The data is corrupt or partly missing.
    Damaged(String),
    /// The holder did not respond properly. The data may be intact.
    Unreachable(String),
}

pub trait SegmentSource: Send + Sync {
    /// Reads a range of a segment, or reads and verifies all of it. The future can run on any Tokio runtime.
    fn read(&self, id: SegmentId, range: Option<Range<u32>>) -> Pending<'static, Result<Bytes, ReadFailure>>;
}

#[derive(Clone)]
pub struct SpilledSegments {
    pub ids: Vec<SegmentId>,
    pub source: Arc<dyn SegmentSource>,
}

impl fmt::Debug for SpilledSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ids.fmt(f)
    }
}

impl PartialEq for SpilledSegments {
    fn eq(&self, other: &SpilledSegments) -> bool {
        self.ids == other.ids
    }
}

impl Eq for SpilledSegments {}

impl SpilledSegments {
    pub(crate) fn new(ids: Vec<SegmentId>, source: Arc<dyn SegmentSource>) -> Option<SpilledSegments> {
        (!ids.is_empty()).then_some(SpilledSegments { ids, source })
    }
}
