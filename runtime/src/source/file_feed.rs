//! The thread that reads a glob, a followed path or a sorted file, and passes mixed chunks to the intake.
//!
//! Files are tracked by identity, not by name, so a rotated file is read to its end once.

use super::held_text::FileBatch;
use super::rotation::{created, is_compressed, is_numbered_name, is_rotated_name, siblings};
use super::tracked_file::{FileId, ROTATION_GRACE, TrackedFile, id_of};
use crate::reader::FileProgress;
use crate::reader::chunks::text_format;
use crate::reader::merge::{CHUNK_RECORDS, FileMerge, MergedFile, OrderedRecords};
use crate::reader::unpack::WholeFile;
use crate::source::history::HistoryRecords;
use crate::support::error::InputError;
use crate::support::stop::Stop;
use crate::wiring::file_share::FileShare;
use parking_lot::Mutex;
use rarog_connectors::file::FileSet;
use rarog_connectors::text::LineFormat;
use rarog_dataflow::decode::TimedRecords;
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::Plan;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

/// The interval at which followed files are checked for new lines, and their path for new files.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the rotation of a large file may take to copy it.
const COPY_LIMIT: Duration = Duration::from_secs(300);
/// The maximum number of queued chunks.
const CHUNK_QUEUE: usize = 2;

pub(super) enum FeedItem {
    Records(FileBatch),
    End,
    Failed(InputError),
}

/// The receiving end. Dropping it ends the thread.
pub(super) struct FileFeed {
    items: Mutex<Receiver<FeedItem>>,
    /// The maximum number of records per chunk.
    max_records: Arc<AtomicUsize>,
    /// Whether the thread has reached the end of all followed files.
    is_at_end: Arc<AtomicBool>,
    /// Whether the last `take` found no remaining input.
    pub is_caught_up: bool,
    /// Whether its records come with their event times.
    pub has_times: bool,
}

/// The configuration of the reader thread.
pub(super) struct FeedStart {
    pub set: FileSet,
    /// The files to read, if several workers divide them.
    pub share: Option<FileShare>,
    pub plan: Arc<Plan>,
    pub subscriptions: Vec<u32>,
    pub saved: Vec<FileProgress>,
    pub log: Arc<dyn Fn(&str) + Send + Sync>,
    pub wake: Arc<dyn Fn() + Send + Sync>,
}

impl FileFeed {
    pub fn start(start: FeedStart) -> io::Result<FileFeed> {
        let has_times = start.set.is_glob() || start.set.sorts;
        let wake = start.wake.clone();
        let read =
            move |out: &FeedSender| if start.set.sorts { sort(&start, out) } else { FileTracker::new(&start).run(out) };
        FileFeed::spawn(wake, has_times, read)
    }

    pub fn of_history(wake: Arc<dyn Fn() + Send + Sync>, records: HistoryRecords) -> io::Result<FileFeed> {
        FileFeed::spawn(wake, true, |out| out.send_all(records))
    }

    fn spawn(
        wake: Arc<dyn Fn() + Send + Sync>,
        has_times: bool,
        read: impl FnOnce(&FeedSender) -> Result<(), InputError> + Send + 'static,
    ) -> io::Result<FileFeed> {
        let (sender, items) = sync_channel(CHUNK_QUEUE);
        // The first chunk is built before the intake has set a size limit.
        let max_records = Arc::new(AtomicUsize::new(1));
        let is_at_end = Arc::new(AtomicBool::new(false));
        let out = FeedSender { sender, is_at_end: is_at_end.clone(), max_records: Arc::downgrade(&max_records), wake };
        let run = move || out.send(read(&out).map_or_else(FeedItem::Failed, |()| FeedItem::End));
        std::thread::Builder::new().name("files".into()).spawn(run)?;
        Ok(FileFeed { items: Mutex::new(items), max_records, is_at_end, is_caught_up: false, has_times })
    }

    pub fn take(&mut self, max_records: Option<usize>) -> Option<FeedItem> {
        self.max_records.store(max_records.unwrap_or(CHUNK_RECORDS).clamp(1, CHUNK_RECORDS), Ordering::Relaxed);
        let was_at_end = self.is_at_end.load(Ordering::SeqCst);
        let item = self.items.lock().try_recv();
        self.is_caught_up = was_at_end && item.is_err();
        match item {
            Err(TryRecvError::Disconnected) => Some(FeedItem::Failed(InputError::file(
                Path::new("files"),
                io::Error::other("their reader has failed"),
            ))),
            item => item.ok(),
        }
    }
}

struct FeedSender {
    sender: SyncSender<FeedItem>,
    max_records: Weak<AtomicUsize>,
    is_at_end: Arc<AtomicBool>,
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl FeedSender {
    /// Returns `None` once the receiver is gone.
    fn max_records(&self) -> Option<usize> {
        Some(self.max_records.upgrade()?.load(Ordering::Relaxed))
    }

    /// Sends records that have no position in their files.
    fn send_all(&self, mut next: impl FnMut(usize) -> Result<TimedRecords, InputError>) -> Result<(), InputError> {
        while let Some(max_records) = self.max_records()
            && let records = next(max_records)?
            && !records.is_empty()
        {
            self.send(FeedItem::Records(FileBatch { records, positions: Vec::new(), files: Vec::new() }));
        }
        Ok(())
    }

    fn send(&self, item: FeedItem) {
        self.is_at_end.store(false, Ordering::SeqCst);
        _ = self.sender.send(item);
        (self.wake)();
    }
}

impl FeedStart {
    fn merge<S: crate::reader::merge::ByteSource>(&self) -> FileMerge<S> {
        let log = self.log.clone();
        FileMerge::new(&self.plan, Some(&self.subscriptions), Box::new(move |line| log(line)))
    }

    /// A rotated file has the format of its original name.
    fn format(&self, path: &Path) -> Option<TextFormat> {
        self.set
            .format
            .or_else(|| LineFormat::of_path(path))
            .or_else(|| LineFormat::of_path(&self.set.path))
            .map(text_format)
    }

    /// Returns where to start in each file. The feed reports those that cannot be read.
    pub fn first_positions(&self) -> Vec<FileProgress> {
        let is_own = |path: &PathBuf| {
            id_of(path).is_some_and(|id| self.share.as_ref().is_none_or(|share| share.owns(path, id.1)))
        };
        let paths = self.set.list().unwrap_or_default().into_iter().filter(|path| is_own(path) && !is_compressed(path));
        if !self.set.starts_at_end {
            let files = paths.filter_map(|path| TrackedFile::open(&path, 0, true).ok());
            return files.map(|file| file.identify(FileProgress::default())).collect();
        }
        let mut merge = self.merge();
        merge.by_time = false;
        paths.filter_map(|path| self.end(&path, &mut merge)).collect()
    }

    /// Returns the position after the last complete record.
    fn end(&self, path: &Path, merge: &mut FileMerge<TrackedFile>) -> Option<FileProgress> {
        let file = TrackedFile::open(path, 0, true).ok()?;
        merge.files.clear();
        merge.add(&path.to_string_lossy(), file, self.format(path), FileProgress::default());
        // In other formats, only a scan finds the ends of records.
        while !merge.next_records(CHUNK_RECORDS).ok()?.is_empty() && !merge.files[0].has_plain_lines() {}
        let mut progress = merge.files[0].progress();
        if merge.files[0].has_plain_lines() {
            progress.offset = merge.files[0].source.last_line_end().ok()?;
        }
        Some(TrackedFile::open(path, progress.offset, true).ok()?.identify(progress))
    }

    /// Lists files that must exist.
    fn list(&self) -> Result<Vec<PathBuf>, InputError> {
        Some(self.set.list()?)
            .filter(|paths| !paths.is_empty())
            .ok_or_else(|| InputError::NoMatch(self.set.path.clone()))
    }
}

fn sort(start: &FeedStart, out: &FeedSender) -> Result<(), InputError> {
    let mut merge = start.merge();
    for path in if start.set.is_glob() { start.list()? } else { vec![start.set.path.clone()] } {
        let reader = WholeFile::open(&path).map_err(|error| InputError::file(&path, error))?;
        merge.add(&path.to_string_lossy(), reader, start.format(&path), FileProgress::default());
    }
    let mut sorted = OrderedRecords::new(merge, true, &Stop::default())?;
    out.send_all(|most| sorted.next_records(most))
}

/// A new file that is not read yet, because it may be a copy of an open one.
struct SuspectedCopy {
    found: Instant,
    length: u64,
    grown: Instant,
}

struct FileTracker<'s> {
    start: &'s FeedStart,
    merge: FileMerge<TrackedFile>,
    /// Files that match and are not read, because they are compressed.
    skipped: HashSet<PathBuf>,
    suspected: HashMap<FileId, SuspectedCopy>,
}

impl<'s> FileTracker<'s> {
    fn new(start: &'s FeedStart) -> FileTracker<'s> {
        let mut merge = start.merge();
        merge.by_time = start.set.is_glob();
        FileTracker { start, merge, skipped: HashSet::new(), suspected: HashMap::new() }
    }

    fn run(mut self, out: &FeedSender) -> Result<(), InputError> {
        let set = &self.start.set;
        let paths = if set.follows { set.list()? } else { self.start.list()? };
        if paths.is_empty() {
            self.merge.log(&format!("warning: {}: no such file yet; waiting for it", set.path.display()));
        }
        let mut newest: BTreeMap<&Path, Option<SystemTime>> = BTreeMap::new();
        let mut in_place = HashSet::new();
        for saved in &self.start.saved {
            let old = Path::new(&saved.path);
            match self.resume(saved, &paths)? {
                Some(path) if path != old => {
                    _ = newest.insert(old, created(&path).max(newest.get(old).copied().flatten()))
                }
                Some(_) if saved.offset > 0 => _ = in_place.insert(old),
                _ => {}
            }
        }
        for (original, since) in newest.into_iter().filter(|(original, _)| !in_place.contains(original)) {
            self.add_rotated(original, since, &paths)?;
        }
        self.scan(paths)?;
        let mut scanned = Instant::now();
        while let Some(max_records) = out.max_records() {
            let records = self.merge.next_records(max_records)?;
            if !records.is_empty() {
                let progress = |file: &MergedFile<TrackedFile>| file.source.identify(file.progress());
                let positions = self.merge.files.iter().map(progress).collect();
                let files = self.merge.files.iter().map(|file| file.file.clone()).collect();
                out.send(FeedItem::Records(FileBatch { records, positions, files }));
            } else if set.follows {
                if !out.is_at_end.swap(true, Ordering::SeqCst) {
                    (out.wake)();
                }
                std::thread::sleep(POLL_INTERVAL);
            } else {
                break;
            }
            if set.follows && scanned.elapsed() >= POLL_INTERVAL {
                self.scan(set.list()?)?;
                scanned = Instant::now();
            }
        }
        Ok(())
    }

    /// Finds the file of a stored position, under its old name or the one that rotation has given it. Returns its path.
    fn resume(&mut self, saved: &FileProgress, matching: &[PathBuf]) -> Result<Option<PathBuf>, InputError> {
        let set = &self.start.set;
        let old = Path::new(&saved.path);
        let is_same_inode = |path: &Path| id_of(path).is_some_and(|id| id.1 == saved.inode);
        let is_matching = |path: &Path| matching.iter().any(|of| of == path);
        let is_wanted = is_matching(old) || set.follows && matching.iter().any(|of| is_numbered_name(old, of));
        let mut candidates = Vec::from_iter(is_wanted.then(|| old.to_path_buf()));
        if saved.offset == 0 {
            // An unread file keeps its place, which orders ties. If it has moved to a matching path, the scan finds it.
            if set.follows && !is_same_inode(old) {
                candidates = siblings(set, old, |_| false);
                candidates.retain(|path| is_same_inode(path) && is_numbered_name(path, old) && !is_matching(path));
            }
            let is_own = self.start.share.as_ref().is_none_or(|share| share.owns(old, saved.inode));
            let found =
                candidates.pop().filter(|path| is_own && !(set.follows && is_compressed(path)) && !self.is_open(path));
            return found.map(|path| self.add(&path, FileProgress::default()).map(|()| path)).transpose();
        }
        if set.follows && !(is_same_inode(old) && TrackedFile::has(old, saved)) {
            candidates.extend(siblings(set, old, is_same_inode));
            candidates.sort_by_key(|path| Reverse(is_same_inode(path)));
        }
        let found = candidates.into_iter().find(|path| TrackedFile::has(path, saved) && !self.is_open(path));
        match &found {
            Some(path) => self.add(path, saved.clone())?,
            None => self.merge.log(&format!(
                "warning: {} was replaced or removed since the checkpoint: anything after its byte {} is not read",
                saved.path, saved.offset
            )),
        }
        Ok(found)
    }

    /// Reads the files that were created `since` the last known one and have been rotated too, oldest first.
    fn add_rotated(
        &mut self,
        original: &Path,
        since: Option<SystemTime>,
        matching: &[PathBuf],
    ) -> Result<(), InputError> {
        let mut paths = siblings(&self.start.set, original, |_| false);
        paths.retain(|path| is_numbered_name(path, original) && !matching.contains(path) && !self.is_open(path));
        // Compression creates a new file, but preserves the modification time.
        let time =
            |path: &Path| if is_compressed(path) { path.metadata().ok()?.modified().ok() } else { created(path) };
        paths.retain(|path| time(path) > since || time(path) == since && !is_compressed(path));
        paths.sort_by_cached_key(|path| time(path));
        for path in paths {
            // Another worker may have read it.
            if is_compressed(&path) || self.start.share.is_some() {
                self.merge
                    .log(&format!("warning: {} was rotated since the checkpoint, and may be unread", path.display()));
            } else {
                self.add(&path, FileProgress::default())?;
            }
        }
        Ok(())
    }

    fn is_open(&self, path: &Path) -> bool {
        let id = id_of(path);
        self.merge.files.iter().any(|file| Some(file.source.id) == id)
    }

    /// Starts to read new files, and retires those that were rotated or truncated.
    fn scan(&mut self, paths: Vec<PathBuf>) -> Result<(), InputError> {
        let set = &self.start.set;
        let share = &self.start.share;
        self.merge.files.retain(|file| !file.is_exhausted());
        let found: Vec<(FileId, PathBuf)> = paths.into_iter().filter_map(|path| Some((id_of(&path)?, path))).collect();
        let is_own = |id: &FileId, path: &Path| share.as_ref().is_none_or(|share| share.owns(path, id.1));
        let mut new: HashMap<FileId, &PathBuf> = found.iter().map(|(id, path)| (*id, path)).collect();
        let mut short_copies = HashMap::new();
        for merged in &mut self.merge.files {
            if merged.source.is_truncated {
                for (id, path) in found.iter().filter(|(_, path)| is_rotated_name(path, &merged.source.path)) {
                    let length = merged.source.length_of_short_copy(path);
                    short_copies.extend(length.map(|offset| (*id, FileProgress { offset, ..merged.progress() })));
                }
            }
            let file = &mut merged.source;
            if !new.contains_key(&file.id) && id_of(&file.path).is_some_and(|id| is_own(&id, &file.path)) {
                file.continue_in_replacement();
            }
            if file.is_truncated {
                file.continue_in_copy(siblings(set, &file.path, |_| false));
                if new.contains_key(&file.id) && !is_own(&file.id, &file.path) {
                    (self.start.log)(&format!(
                        "warning: {} is a copy that the glob matches too, so another worker reads its lines again; \
                         narrow the glob, or rotate by renaming",
                        file.path.display()
                    ));
                }
            }
            match new.remove(&file.id).filter(|_| !file.is_truncated) {
                Some(path) => (file.path, file.rotated) = (path.clone(), None),
                None => _ = file.rotated.get_or_insert_with(Instant::now),
            }
        }
        self.suspected.retain(|id, _| new.contains_key(id));
        let known = self.merge.files.len();
        for (id, path) in found.iter().filter(|(id, path)| new.remove(id).is_some() && is_own(id, path)) {
            if set.follows && is_compressed(path) {
                if self.skipped.insert(path.clone()) {
                    self.merge.log(&format!(
                        "{}: not read, because it is compressed or columnar, and cannot be followed",
                        path.display()
                    ));
                }
            } else if let Some(end) = short_copies.remove(id) {
                self.add(path, end)?;
            } else if !self.awaits_truncation(*id, path, known) {
                self.add(path, FileProgress::default())?;
            }
        }
        Ok(())
    }

    /// Returns whether a new file looks like a copy of one of the first `known` files. If that file is not truncated
    /// soon, the new one is read like any other.
    fn awaits_truncation(&mut self, id: FileId, path: &Path, known: usize) -> bool {
        let files = self.merge.files[..known].iter_mut().map(|file| &mut file.source);
        let mut originals = files.filter(|file| is_rotated_name(path, &file.path));
        if !originals.any(|file| file.may_have_copy(path).unwrap_or(false)) {
            return false;
        }
        let length = path.metadata().map_or(0, |found| found.len());
        let now = Instant::now();
        let copy = self.suspected.entry(id).or_insert(SuspectedCopy { found: now, length, grown: now });
        if std::mem::replace(&mut copy.length, length) != length {
            copy.grown = now;
        }
        now - copy.grown < ROTATION_GRACE && now - copy.found < COPY_LIMIT
    }

    fn add(&mut self, path: &Path, from: FileProgress) -> Result<(), InputError> {
        match TrackedFile::open(path, from.offset, self.start.set.follows) {
            Ok(file) => self.merge.add(&path.to_string_lossy(), file, self.start.format(path), from),
            // It was rotated just now.
            Err(error) if error.kind() == ErrorKind::NotFound && self.start.set.follows => {}
            Err(error) => return Err(InputError::file(path, error)),
        }
        Ok(())
    }
}
