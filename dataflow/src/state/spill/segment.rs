//! Segments: the immutable, content-addressed pieces in which spilled state is written, replicated and fetched.

use super::directory::{SpillDirectory, SpillFile};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_plan::hash::hash128;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

pub const SEGMENT_BYTES: usize = 4 << 20;
/// A file is freed with its last segment, so this bounds the space that a merge frees late.
const FILE_BYTES: u64 = 128 << 20;

/// The [`hash128`] of a segment.
pub type SegmentHash = (u64, u64);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRange {
    pub hash: SegmentHash,
    /// `None` selects the whole segment, which the source verifies.
    pub range: Option<Range<u32>>,
}

/// Why spilled state cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReadError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Damaged(String),
}

/// Holds copies of segments, such as the storage of checkpoints.
pub trait SegmentSource: Send + Sync {
    /// Reads ranges, concurrently if the source is remote. Blocks.
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError>;
}

#[derive(Clone, Default)]
enum Location {
    /// Only its source has it.
    #[default]
    Absent,
    Memory(Bytes),
    /// The file and the offset.
    File(Arc<SpillFile>, u64),
}

/// Serialized as a reference: without its bytes and its source.
#[derive(Serialize, Deserialize)]
pub struct Segment {
    hash: SegmentHash,
    length: u32,
    #[serde(skip)]
    location: Mutex<Location>,
    #[serde(skip)]
    source: Mutex<Option<Arc<dyn SegmentSource>>>,
    #[serde(skip)]
    is_prefetched: AtomicBool,
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.hash.0, self.hash.1)
    }
}

impl PartialEq for Segment {
    fn eq(&self, other: &Segment) -> bool {
        self.hash == other.hash
    }
}

impl Eq for Segment {}

/// The end of a file to which segments are appended.
#[derive(Default)]
pub(super) struct SegmentFile(Option<(Arc<SpillFile>, u64)>);

impl Segment {
    pub(super) fn new(bytes: Bytes) -> Segment {
        Segment {
            hash: hash128(&bytes),
            length: bytes.len() as u32,
            location: Mutex::new(Location::Memory(bytes)),
            source: Mutex::default(),
            is_prefetched: AtomicBool::new(false),
        }
    }

    /// Returns another reference with the same content. Fetching it does not affect this one.
    pub(super) fn duplicate(&self) -> Segment {
        Segment {
            location: Mutex::new(self.location.lock().clone()),
            source: Mutex::new(self.source.lock().clone()),
            is_prefetched: AtomicBool::new(false),
            ..*self
        }
    }

    pub fn hash(&self) -> SegmentHash {
        self.hash
    }

    pub fn length(&self) -> u32 {
        self.length
    }

    /// Sets where a copy can be read while the local one is absent or damaged.
    pub fn set_source(&self, source: &Arc<dyn SegmentSource>) {
        *self.source.lock() = Some(source.clone());
    }

    pub(super) fn is_absent(&self) -> bool {
        matches!(*self.location.lock(), Location::Absent)
    }

    /// Returns true for the first caller.
    pub(super) fn claim_prefetch(&self) -> bool {
        !self.is_prefetched.swap(true, Ordering::Relaxed)
    }

    /// Moves the bytes from memory to a file in `directory`. After an error they are still in memory.
    pub(super) fn write(&self, directory: &SpillDirectory, to: &mut SegmentFile) -> io::Result<()> {
        let Location::Memory(bytes) = self.location.lock().clone() else { return Ok(()) };
        let (file, end) = match to.0.take().filter(|(_, end)| *end < FILE_BYTES) {
            Some(open) => open,
            None => (Arc::new(directory.create()?), 0),
        };
        file.file.write_all_at(&bytes, end)?;
        *self.location.lock() = Location::File(file.clone(), end);
        to.0 = Some((file, end + bytes.len() as u64));
        Ok(())
    }

    /// Replaces the local bytes with a verified copy from the source.
    pub(super) fn fetch(&self) -> Result<(), ReadError> {
        let bytes = self.read_copy()?;
        *self.location.lock() = Location::Memory(bytes);
        Ok(())
    }

    fn source(&self) -> Result<Arc<dyn SegmentSource>, ReadError> {
        let no_copy = || ReadError::Damaged(format!("segment {self:?} is unreadable, and {NO_COPY}"));
        self.source.lock().clone().ok_or_else(no_copy)
    }

    fn read_copy(&self) -> Result<Bytes, ReadError> {
        let copy = read_copies(&[self], &[SegmentRange { hash: self.hash, range: None }], &self.source()?)?.pop();
        let copy = copy.filter(|bytes| bytes.len() == self.length as usize && hash128(bytes) == self.hash);
        copy.ok_or_else(|| ReadError::Damaged(format!("segment {self:?} is damaged")))
    }

    /// Returns `None` if the range cannot be read locally.
    fn read_local(&self, range: Range<u32>) -> Option<Bytes> {
        let location = self.location.lock().clone();
        match location {
            _ if range.start > range.end || range.end > self.length => None,
            Location::Absent => None,
            Location::Memory(bytes) => Some(bytes.slice(range.start as usize..range.end as usize)),
            Location::File(file, at) => {
                let mut bytes = vec![0; range.len()];
                file.file.read_exact_at(&mut bytes, at + u64::from(range.start)).ok()?;
                Some(bytes.into())
            }
        }
    }

    /// Reads a range if it is in the page cache. Otherwise the kernel starts to read it in the background.
    #[cfg(target_os = "linux")]
    fn read_cached(&self, range: &Range<u32>) -> Option<Bytes> {
        use rustix::io::{ReadWriteFlags, preadv2};
        let Location::File(file, at) = self.location.lock().clone() else { return None };
        let mut bytes = vec![0; (range.end <= self.length).then(|| range.len())?];
        let offset = at + u64::from(range.start);
        let read = preadv2(&file.file, &mut [io::IoSliceMut::new(&mut bytes)], offset, ReadWriteFlags::NOWAIT);
        (read == Ok(bytes.len())).then(|| bytes.into())
    }

    #[cfg(not(target_os = "linux"))]
    fn read_cached(&self, _: &Range<u32>) -> Option<Bytes> {
        None
    }

    /// Reads and verifies the whole segment.
    pub fn read(&self) -> Result<Bytes, ReadError> {
        let local = self.read_local(0..self.length).filter(|bytes| hash128(bytes) == self.hash);
        local.map_or_else(|| self.read_copy(), Ok)
    }
}

/// Reads ranges without verifying them, with one request to each source of segments that are not local.
pub(super) fn read_ranges(ranges: &[(&Segment, Range<u32>)]) -> Result<Vec<Bytes>, ReadError> {
    let mut read = Vec::with_capacity(ranges.len());
    let mut remote: Vec<(Arc<dyn SegmentSource>, Vec<usize>)> = Vec::new();
    // The first pass lets the disk work on all ranges at once.
    let cached: Vec<Option<Bytes>> = ranges.iter().map(|(segment, range)| segment.read_cached(range)).collect();
    for (index, ((segment, range), cached)) in ranges.iter().zip(cached).enumerate() {
        let local = cached.or_else(|| segment.read_local(range.clone()));
        if local.is_none() {
            let source = segment.source()?;
            match remote.iter_mut().find(|(known, _)| Arc::ptr_eq(known, &source)) {
                Some((_, indices)) => indices.push(index),
                None => remote.push((source, vec![index])),
            }
        }
        read.push(local.unwrap_or_default());
    }
    for (source, indices) in remote {
        let request =
            |index: &usize| SegmentRange { hash: ranges[*index].0.hash, range: Some(ranges[*index].1.clone()) };
        let requests: Vec<SegmentRange> = indices.iter().map(request).collect();
        let segments: Vec<&Segment> = indices.iter().map(|index| ranges[*index].0).collect();
        for (index, bytes) in indices.into_iter().zip(read_copies(&segments, &requests, &source)?) {
            read[index] = bytes;
        }
    }
    Ok(read)
}

/// Reads a range of each segment from their source. A checkpoint may give them another one meanwhile, and then delete the old copies.
fn read_copies(
    segments: &[&Segment],
    ranges: &[SegmentRange],
    source: &Arc<dyn SegmentSource>,
) -> Result<Vec<Bytes>, ReadError> {
    let error = match source.read(ranges) {
        Ok(copies) => return Ok(copies),
        Err(error) => error,
    };
    let sources = segments.iter().map(|segment| segment.source()).collect::<Result<Vec<_>, _>>()?;
    if sources.iter().all(|current| Arc::ptr_eq(current, source)) {
        return Err(error);
    }
    let mut copies = Vec::new();
    for ((segment, range), source) in segments.iter().zip(ranges).zip(&sources) {
        copies.extend(read_copies(&[segment], std::slice::from_ref(range), source)?);
    }
    Ok(copies)
}

/// The segments of a snapshot. They stay readable for as long as the set exists.
#[derive(Clone, Debug, Default)]
pub struct SegmentSet(Arc<BTreeMap<SegmentHash, Arc<Segment>>>);

impl SegmentSet {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.0.values()
    }

    pub fn contains(&self, hash: SegmentHash) -> bool {
        self.0.contains_key(&hash)
    }

    /// Returns the total size.
    pub fn bytes(&self) -> u64 {
        self.iter().map(|segment| u64::from(segment.length)).sum()
    }
}

impl<'s> FromIterator<&'s Arc<Segment>> for SegmentSet {
    fn from_iter<I: IntoIterator<Item = &'s Arc<Segment>>>(segments: I) -> SegmentSet {
        SegmentSet(Arc::new(segments.into_iter().map(|segment| (segment.hash, segment.clone())).collect()))
    }
}

impl SegmentSource for SegmentSet {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        let find =
            |of: &SegmentRange| self.0.get(&of.hash).ok_or_else(|| ReadError::Damaged("a segment is missing".into()));
        let segments: Vec<&Arc<Segment>> = ranges.iter().map(find).collect::<Result<_, _>>()?;
        let partial: Vec<(&Segment, Range<u32>)> =
            segments.iter().zip(ranges).filter_map(|(segment, of)| Some((&***segment, of.range.clone()?))).collect();
        let mut partial = read_ranges(&partial)?.into_iter();
        let read = |(segment, of): (&Arc<Segment>, &SegmentRange)| match of.range {
            Some(_) => Ok(partial.next().unwrap_or_default()),
            None => segment.read(),
        };
        segments.into_iter().zip(ranges).map(read).collect()
    }
}

/// Collects segments in files.
pub struct SegmentSpool {
    directory: SpillDirectory,
    file: SegmentFile,
    segments: SegmentSet,
}

impl SegmentSpool {
    pub fn new(directory: SpillDirectory) -> SegmentSpool {
        SegmentSpool { directory, file: SegmentFile::default(), segments: SegmentSet::default() }
    }

    pub fn add(&mut self, bytes: Bytes) -> io::Result<()> {
        let segment = Segment::new(bytes);
        if !self.segments.contains(segment.hash) {
            segment.write(&self.directory, &mut self.file)?;
            Arc::make_mut(&mut self.segments.0).insert(segment.hash, Arc::new(segment));
        }
        Ok(())
    }

    pub fn segments(&self) -> &SegmentSet {
        &self.segments
    }
}

/// Ends the error for a damaged segment that is newer than the last checkpoint.
pub const NO_COPY: &str = "no checkpoint has a copy";
