//! Stores the dead letters of a worker or a run on disk. Each pipeline has a size limit, beyond which its oldest entries are
//! evicted.
//!
//! ```text
//!  FOLDER/<pipeline>/<id of the first entry>.jsonl …    segments, each up to 1/64 of the limit
//!                    dropped.json                       eviction counts by reason
//! ```
//! Invariants: ids increase across segments. Evicted dead letters are counted. Segments are modified only under the
//! folder's lock, because runs with one name and `rarog dlq` share it. A writer waits for at most one segment.

mod segment;

use crate::inspection::letter;
use parking_lot::Mutex;
use rarog_api::seams::private;
use rarog_api::types::{UNDELIVERABLE, add_reason};
use rarog_control::worker::letters::{DeadLetterPage, Letter, ReasonCount, Selection};
use rarog_dataflow::decode::DeadRecord;
use rarog_model::ids::Uuid;
use rarog_runtime::output::dead_letters::{DeadLetterError, DeadLetterStore, RecordOrigin};
use rarog_runtime::pipeline::incidents::RECENT;
use segment::Segment;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The number of segments in a full directory.
const SEGMENTS: u64 = 64;
/// Maximum size of a listed or replayed page, unless a single dead letter exceeds it.
const PAGE_LIMIT_BYTES: usize = 4 << 20;
/// A pipeline's dead letters are deleted after this long without a new one.
const RETENTION: Duration = Duration::from_hours(30 * 24);
/// Dead letters are written when they are flushed, or when this many bytes wait.
const BUFFER_BYTES: usize = 64 << 10;
/// The file with the eviction counts.
const DROPPED: &str = "dropped.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LetterKind {
    Input,
    /// An undeliverable output.
    Output,
}

/// The id of each pipeline's latest dead letter of each kind. An id is a Unix time in microseconds.
type LatestLetters = Arc<Mutex<BTreeMap<(Uuid, LetterKind), u64>>>;

/// The dead-letter directories of all pipelines that have run on this worker.
#[derive(Debug)]
pub struct DeadLetterFolders {
    folder: PathBuf,
    limit_bytes: u64,
    open: Mutex<BTreeMap<Uuid, Weak<DeadLetterFolder>>>,
    latest: LatestLetters,
}

impl DeadLetterFolders {
    /// Opens the store in `folder`, with `limit_bytes` per pipeline. Removes directories with no writes in the last
    /// thirty days.
    pub fn new(folder: PathBuf, limit_bytes: u64) -> DeadLetterFolders {
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        for old in entries.map(|entry| entry.path()).filter(|path| path.is_dir() && is_expired(path)) {
            tracing::info!(folder = %old.display(), "removing dead letters: none was added for 30 days");
            if let Err(error) = fs::remove_dir_all(&old) {
                tracing::warn!(folder = %old.display(), %error, "cannot remove old dead letters");
            }
        }
        // Earlier versions made it world-readable.
        if folder.is_dir()
            && let Err(error) = private::restrict_folder(&folder)
        {
            tracing::warn!(folder = %folder.display(), %error, "other users may be able to read the dead letters");
        }
        let folders = DeadLetterFolders { folder, limit_bytes, open: Mutex::default(), latest: Arc::default() };
        for pipeline in folders.stored() {
            if let Err(error) = folders.of(pipeline).find_latest() {
                tracing::warn!(%pipeline, %error, "cannot read dead letters");
            }
        }
        folders
    }

    /// Returns the pipelines that have recent dead letters of a kind here.
    pub fn recent(&self, kind: LetterKind) -> Vec<Uuid> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(RECENT);
        let mut latest = self.latest.lock();
        latest.retain(|_, id| Duration::from_micros(*id) > since);
        latest.keys().filter(|(_, of)| *of == kind).map(|(pipeline, _)| *pipeline).collect()
    }

    /// Returns the pipelines that have a folder.
    pub fn stored(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    /// Returns the shared handle to a pipeline's directory.
    pub fn of(&self, pipeline: Uuid) -> Arc<DeadLetterFolder> {
        let mut open = self.open.lock();
        if let Some(folder) = open.get(&pipeline).and_then(Weak::upgrade) {
            return folder;
        }
        open.retain(|_, folder| folder.strong_count() > 0);
        let folder = Arc::new(DeadLetterFolder {
            pipeline,
            latest: self.latest.clone(),
            ..DeadLetterFolder::new(self.folder.join(pipeline.to_string()), self.limit_bytes)
        });
        open.insert(pipeline, Arc::downgrade(&folder));
        folder
    }
}

fn is_expired(folder: &Path) -> bool {
    let written = fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        modified.ok()
    });
    written.max().and_then(|last| last.elapsed().ok()).is_some_and(|idle| idle > RETENTION)
}

/// The dead letters of one pipeline.
#[derive(Debug)]
pub struct DeadLetterFolder {
    folder: PathBuf,
    limit_bytes: u64,
    inner: Mutex<DeadLetterWriter>,
    leases: AtomicUsize,
    pipeline: Uuid,
    latest: LatestLetters,
}

/// Held by an open pipeline. The folder's file is closed with the last lease, even if other references remain.
pub struct FolderLease(pub Arc<DeadLetterFolder>);

impl Drop for FolderLease {
    fn drop(&mut self) {
        if self.0.leases.fetch_sub(1, Ordering::AcqRel) == 1 {
            let mut inner = self.0.inner.lock();
            self.0.write_buffered(&mut inner);
            inner.segment = None;
        }
    }
}

#[derive(Debug, Default)]
struct DeadLetterWriter {
    /// The active segment, opened on the first write.
    segment: Option<Segment>,
    last_id: u64,
    buffered: Vec<Letter>,
    buffered_bytes: usize,
    /// The segments that were written since the last sync.
    unsynced: BTreeSet<PathBuf>,
    /// The first write error.
    failure: Option<String>,
}

impl DeadLetterFolder {
    /// The folder is created with its first dead letter.
    pub fn new(folder: PathBuf, limit_bytes: u64) -> DeadLetterFolder {
        DeadLetterFolder {
            folder,
            limit_bytes,
            inner: Mutex::default(),
            leases: AtomicUsize::new(0),
            pipeline: Uuid::nil(),
            latest: Arc::default(),
        }
    }

    /// Appends a dead letter and assigns its id and timestamp. Errors are reported by [`DeadLetterFolder::flush`].
    pub fn add(&self, letter: Letter) {
        let mut inner = self.inner.lock();
        inner.buffered_bytes += size_of::<Letter>() + letter.raw.len() + letter.detail.len();
        inner.buffered.push(letter);
        if inner.buffered_bytes >= BUFFER_BYTES {
            self.write_buffered(&mut inner);
        }
    }

    /// Excludes other processes until the file is dropped.
    fn lock(&self) -> io::Result<File> {
        let folder = File::open(&self.folder)?;
        folder.lock()?;
        Ok(folder)
    }

    fn write_buffered(&self, inner: &mut DeadLetterWriter) {
        inner.buffered_bytes = 0;
        let letters = std::mem::take(&mut inner.buffered);
        if !letters.is_empty()
            && let Err(error) = self.write_all(inner, letters)
        {
            inner.segment = None;
            inner.failure.get_or_insert(self.cannot_write(&error));
        }
    }

    fn cannot_write(&self, error: &io::Error) -> String {
        format!("cannot write dead letters to {}: {error}", self.folder.display())
    }

    fn write_all(&self, inner: &mut DeadLetterWriter, letters: Vec<Letter>) -> io::Result<()> {
        private::folder(&self.folder)?;
        let _lock = self.lock()?;
        let last = self.segments()?.pop();
        if !inner.segment.as_ref().is_some_and(|own| Some(&own.path) == last.as_ref() && own.is_unchanged()) {
            inner.segment = None;
            if let Some(last) = last {
                segment::each(&last, |letter, _| inner.last_id = inner.last_id.max(letter.id))?;
                inner.segment = Some(Segment::open(&last)?);
            }
        }
        for letter in letters {
            self.write(inner, letter)?;
        }
        inner.segment.as_mut().map_or(Ok(()), Segment::flush)
    }

    fn write(&self, inner: &mut DeadLetterWriter, letter: Letter) -> io::Result<()> {
        let letter = letter::numbered(letter, inner.last_id);
        let id = letter.id;
        let line = segment::line(&letter);
        let fits =
            |segment: &Segment| segment.bytes == 0 || segment.bytes + line.len() as u64 <= self.limit_bytes / SEGMENTS;
        if !inner.segment.as_ref().is_some_and(fits) {
            if let Some(full) = &mut inner.segment {
                full.flush()?;
            }
            self.evict(line.len() as u64)?;
            inner.segment = Some(Segment::create(&self.folder, id)?);
            inner.unsynced.retain(|path| path.exists());
            inner.unsynced.insert(self.folder.clone());
        }
        if let Some(segment) = &mut inner.segment {
            segment.write(&line)?;
            if !inner.unsynced.contains(&segment.path) {
                inner.unsynced.insert(segment.path.clone());
            }
        }
        inner.last_id = id;
        self.note_latest(&letter);
        Ok(())
    }

    fn note_latest(&self, letter: &Letter) {
        let kind = if letter.reason == UNDELIVERABLE { LetterKind::Output } else { LetterKind::Input };
        let mut latest = self.latest.lock();
        let id = latest.entry((self.pipeline, kind)).or_default();
        *id = letter.id.max(*id);
    }

    /// Notes the dead letters in the segments that were written recently.
    fn find_latest(&self) -> io::Result<()> {
        for path in self.segments()? {
            let modified = fs::metadata(&path).and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().unwrap_or_default() < RECENT) {
                segment::each(&path, |letter, _| self.note_latest(&letter))?;
            }
        }
        Ok(())
    }

    /// Returns the segment paths, oldest first.
    fn segments(&self) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let paths = entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
        let mut segments: Vec<PathBuf> = paths.into_iter().filter(|path| segment::is_segment(path)).collect();
        segments.sort();
        Ok(segments)
    }

    /// Evicts the oldest segments until a new one of at least `first_bytes` fits, and counts the evicted entries.
    fn evict(&self, first_bytes: u64) -> io::Result<()> {
        let needed = first_bytes.max(self.limit_bytes / SEGMENTS);
        let segments = self.segments()?;
        let sizes = segments.iter().map(|path| fs::metadata(path).map(|metadata| metadata.len()));
        let sizes = sizes.collect::<io::Result<Vec<u64>>>()?;
        let mut total: u64 = sizes.iter().sum();
        let mut dropped = self.dropped()?;
        for (path, size) in segments.iter().zip(sizes) {
            if total + needed <= self.limit_bytes {
                break;
            }
            segment::each(path, |letter, _| add_reason(&mut dropped, &letter::sum(&letter)))?;
            // Update the counts first, so that a crash in between double-counts entries instead of hiding them.
            segment::replace(&self.folder.join(DROPPED), &serde_json::to_vec(&dropped)?)?;
            fs::remove_file(path)?;
            total -= size;
        }
        Ok(())
    }

    fn dropped(&self) -> io::Result<Vec<ReasonCount>> {
        match fs::read(self.folder.join(DROPPED)) {
            Ok(text) => Ok(serde_json::from_slice(&text).unwrap_or_else(|error| {
                tracing::warn!(folder = %self.folder.display(), %error, "{DROPPED} is corrupt: resetting the counts");
                Vec::new()
            })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Flushes buffered writes to the operating system. Returns the first error since the pipeline started.
    pub fn flush(&self) -> Result<(), String> {
        let mut inner = self.inner.lock();
        self.write_buffered(&mut inner);
        inner.failure.clone().map_or(Ok(()), Err)
    }

    /// Takes a lease for a starting pipeline and clears any earlier error.
    pub fn begin(self: Arc<Self>) -> FolderLease {
        self.leases.fetch_add(1, Ordering::AcqRel);
        self.inner.lock().failure = None;
        FolderLease(self)
    }

    /// Returns the totals and a page of the selected dead letters.
    pub fn find(&self, selection: &Selection) -> io::Result<DeadLetterPage> {
        // Write errors are reported to the pipeline instead.
        _ = self.flush();
        let mut found = DeadLetterPage { dropped: self.dropped()?, ..DeadLetterPage::default() };
        let limit = selection.limit.unwrap_or(usize::MAX);
        let oldest_first = selection.after.is_some();
        // Each entry is paired with its encoded length.
        let mut letters = VecDeque::<(Letter, usize)>::new();
        let mut bytes = 0;
        for path in self.segments()? {
            segment::each(&path, |letter, line| {
                found.total += 1;
                found.last_id = found.last_id.max(letter.id);
                add_reason(&mut found.reasons, &letter::sum(&letter));
                if !selection.matches(letter.id, &letter.reason) {
                    return;
                }
                let is_full = |count: usize, bytes: usize| count > limit || count > 1 && bytes > PAGE_LIMIT_BYTES;
                if oldest_first && (found.has_more || is_full(letters.len() + 1, bytes + line.len())) {
                    found.has_more = true;
                    return;
                }
                bytes += line.len();
                letters.push_back((letter, line.len()));
                while is_full(letters.len(), bytes) {
                    found.has_more = true;
                    bytes -= letters.pop_front().map_or(0, |(_, length)| length);
                }
            })?;
        }
        found.entries = letters.into_iter().map(|(letter, _)| letter).collect();
        Ok(found)
    }

    /// Deletes the selected dead letters. Clearing all of them also resets the eviction counts.
    pub fn clear(&self, selection: &Selection) -> io::Result<u64> {
        // Write errors are reported to the pipeline instead.
        _ = self.flush();
        let mut cleared = 0;
        for path in self.segments()? {
            let _lock = self.lock()?;
            let mut kept = Vec::new();
            let before = cleared;
            segment::each(&path, |letter, line| {
                if selection.matches(letter.id, &letter.reason) {
                    cleared += 1;
                } else {
                    kept.extend_from_slice(line)
                }
            })?;
            match (cleared > before, kept.is_empty()) {
                (false, _) => {}
                (true, true) => segment::remove(&path)?,
                (true, false) => segment::replace(&path, &kept)?,
            }
        }
        if *selection == Selection::default() {
            segment::remove(&self.folder.join(DROPPED))?;
        }
        let noted =
            [LetterKind::Input, LetterKind::Output].map(|kind| self.latest.lock().remove(&(self.pipeline, kind)));
        if noted != [None; 2] {
            // Write errors are reported to the pipeline instead.
            _ = self.flush();
            self.find_latest()?;
        }
        Ok(cleared)
    }
}

impl DeadLetterStore for DeadLetterFolder {
    fn add(&self, record: &DeadRecord, place: &RecordOrigin) {
        DeadLetterFolder::add(self, letter::from_record(record, place));
    }

    fn flush(&self) -> Result<(), DeadLetterError> {
        DeadLetterFolder::flush(self).map_err(DeadLetterError::Store)
    }

    fn sync(&self) -> Result<(), DeadLetterError> {
        let unsynced = std::mem::take(&mut self.inner.lock().unsynced);
        let synced = unsynced.iter().try_for_each(|path| segment::sync(path));
        synced.map_err(|error| DeadLetterError::Store(self.cannot_write(&error)))
    }
}

#[cfg(test)]
mod tests;
