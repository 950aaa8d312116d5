//! The thread that reads a glob, a followed path or a sorted file, and passes mixed chunks to the intake.
//!
//! Files are tracked by identity, not by name, so a rotated file is read to its end once.

use super::file_text::FileText;
use super::file_tracker::FileTracker;
use super::held_text::FileBatch;
use super::rotation::{is_compressed, log_of, marks_until, rotated_files};
use super::sorted_files::{SortedFiles, SortedPositions};
use super::tracked_file::{TrackedFile, id_of};
use super::{SourcePosition, TextStart};
use crate::reader::merge::{ByteSource, CHUNK_RECORDS, FileMerge, OrderedRecords, chunk_scale};
use crate::reader::text_format;
use crate::reader::unpack::WholeFile;
use crate::reader::{FileProgress, LogRotation};
use crate::source::history::HistoryRecords;
use crate::support::clock::Clock;
use crate::support::error::InputError;
use crate::support::stop::Stop;
use crate::wiring::file_share::FileShare;
use parking_lot::Mutex;
use rarog_connectors::connector::{IncidentHook, SourceHooks};
use rarog_connectors::file_input::{FileSet, PathMatcher};
use rarog_connectors::text::LineFormat;
use rarog_dataflow::decode::TimedRecords;
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::Plan;
use std::collections::{BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The interval at which followed files are checked for new lines, and their path for new files.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The kernel dates files by its last tick.
const FILE_CLOCK_LAG_NS: i64 = 20_000_000;
/// The maximum number of queued chunks.
const CHUNK_QUEUE: usize = 2;

pub(super) enum FeedItem {
    Records(FileBatch),
    /// The positions have changed without a record, as when a quiet log is rotated.
    Moved(Vec<FileProgress>),
    /// The next records are sorted ones, or again in the order of their files.
    Order(Option<Box<SortedPositions>>),
    End,
    Failed(InputError),
}

/// The receiving end. Dropping it ends the thread.
pub(super) struct FileFeed {
    items: Mutex<Receiver<FeedItem>>,
    /// The maximum number of records of the next chunks, and of any chunk.
    max_records: Arc<AtomicUsize>,
    chunk_records: usize,
    /// Whether the thread has reached the end of all followed files.
    is_at_end: Arc<AtomicBool>,
    /// Whether the last `take` found no remaining input.
    pub is_caught_up: bool,
    /// Whether any `take` did. Until then, the records are a backlog.
    pub was_caught_up: bool,
    /// Whether its records come with their event times.
    pub has_times: bool,
}

/// The configuration of the reader thread.
#[derive(Clone)]
pub(super) struct FeedStart {
    pub set: FileSet,
    /// The files to read, if several workers divide them.
    pub share: Option<FileShare>,
    pub plan: Arc<Plan>,
    pub subscriptions: Vec<u32>,
    pub saved: Vec<FileProgress>,
    pub incident: IncidentHook,
    pub log: Arc<dyn Fn(&str) + Send + Sync>,
    pub wake: Arc<dyn Fn() + Send + Sync>,
}

impl FileFeed {
    pub fn start(start: FeedStart) -> io::Result<FileFeed> {
        let has_times = start.set.is_glob() || start.set.sorts;
        let wake = start.wake.clone();
        let chunk_records = CHUNK_RECORDS * start.chunk_scale();
        let feed = move |out: &FeedSender| {
            if start.set.period.is_some() { sort_period(&start, out) } else { read(start, out) }
        };
        Ok(FileFeed { chunk_records, ..FileFeed::spawn(wake, has_times, feed)? })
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
        Ok(FileFeed {
            items: Mutex::new(items),
            max_records,
            chunk_records: CHUNK_RECORDS,
            is_at_end,
            is_caught_up: false,
            was_caught_up: false,
            has_times,
        })
    }

    pub fn take(&mut self, max_records: Option<usize>) -> Option<FeedItem> {
        self.max_records.store(max_records.unwrap_or(usize::MAX).clamp(1, self.chunk_records), Ordering::Relaxed);
        let was_at_end = self.is_at_end.load(Ordering::SeqCst);
        let item = self.items.lock().try_recv();
        self.is_caught_up = was_at_end && item.is_err();
        self.was_caught_up |= self.is_caught_up;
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
    pub fn new(
        set: FileSet,
        share: Option<FileShare>,
        start: &TextStart,
        subscriptions: &[u32],
        hooks: &SourceHooks,
    ) -> FeedStart {
        let mut feed = FeedStart {
            set,
            share,
            plan: start.plan.clone(),
            subscriptions: subscriptions.to_vec(),
            saved: Vec::new(),
            incident: hooks.incident.clone(),
            log: start.log.clone(),
            wake: hooks.wake.clone(),
        };
        feed.saved = feed.positions(&start.position, start.stored_at);
        feed
    }

    /// Returns whether the unread records have to be sorted. Files that cannot be read fail later.
    pub fn needs_sorting(&self) -> bool {
        let silent = FeedStart { incident: Arc::new(drop), log: Arc::new(|_| {}), ..self.clone() };
        self.saved.iter().any(|saved| !saved.sorted.is_empty())
            || !self.set.follows
                && self.plan.needs_time_order()
                && FileTracker::open(&silent).is_ok_and(|tracker| !tracker.by_time().check_order())
    }

    pub fn merge<S: ByteSource>(&self) -> FileMerge<S> {
        let log = self.log.clone();
        let mut merge = FileMerge::new(&self.plan, Some(&self.subscriptions), Box::new(move |line| log(line)));
        merge.chunk_bytes *= self.chunk_scale();
        merge.period = self.set.period.clone();
        merge.wall_clock = || Clock::System.wall();
        merge
    }

    fn chunk_scale(&self) -> usize {
        chunk_scale(self.share.as_ref().map_or(1, |share| share.members))
    }

    /// A rotated file has the format of its original name.
    pub fn format(&self, path: &Path) -> Option<TextFormat> {
        self.set
            .format
            .or_else(|| LineFormat::of_path(path))
            .or_else(|| LineFormat::of_path(&self.set.path))
            .map(text_format)
    }

    pub fn owns(&self, path: &Path, inode: u64) -> bool {
        self.share.as_ref().is_none_or(|share| share.owns(path, inode))
    }

    /// Returns the stored positions that still apply, and the first ones of newly matched files that are followed. `stored_at` is
    /// the time of the checkpoint. The feed reports files that cannot be read.
    pub fn positions(&self, stored: &SourcePosition, stored_at: Option<i64>) -> Vec<FileProgress> {
        let matcher = PathMatcher::new(&self.set.path);
        let mut positions = stored.file_positions();
        for saved in positions.iter_mut().filter(|saved| !matcher.matches(saved.log())) {
            let log = log_of(Path::new(&saved.path), &matcher);
            if self.set.follows && saved.marks.is_none() {
                saved.log = log.map(|(log, _)| log.display().to_string());
            }
        }
        // A file that no longer matches must not be read again if the edit is rolled back.
        positions.retain(|saved| saved.is_matched(&matcher) || !self.set.starts_at_end && saved.log().exists());
        if !self.set.follows {
            return positions;
        }
        let before: Vec<PathMatcher> = stored.paths().iter().map(|path| PathMatcher::new(Path::new(path))).collect();
        let was_read = |path: &Path| before.iter().any(|matcher| matcher.matches(path));
        let mut paths = self.set.list().unwrap_or_default();
        let folders: BTreeSet<&Path> = paths.iter().chain([&self.set.path]).filter_map(|path| path.parent()).collect();
        for (log, files) in folders.into_iter().flat_map(|folder| rotated_files(&self.set, &matcher, folder)) {
            let is_in_place = |saved: &FileProgress| {
                saved.offset > 0
                    && saved.log() == log
                    && saved.is_inode_of(&log)
                    && FileText::raw(&log).is_ok_and(|text| saved.is_in(&text, &log))
            };
            let until = match stored.unopened_since.or(stored_at).map(|time| time - FILE_CLOCK_LAG_NS) {
                _ if (was_read(&log) || positions.iter().any(|saved| saved.log() == log)) && stored.has_horizons => {
                    continue;
                }
                Some(time) if was_read(&log) && !positions.iter().any(is_in_place) => time,
                // It was stopped or paused before it had opened any file.
                Some(time) if before.is_empty() && !self.set.starts_at_end => time,
                _ => files.last().map_or(0, |newest| newest.modified),
            };
            positions.insert(0, LogRotation { until, finished: None, seen: marks_until(&files, until) }.stored(&log));
        }
        let inodes: HashSet<u64> = positions.iter().map(|saved| saved.inode).collect();
        paths.retain(|path| {
            let has_position = |inode| inodes.contains(&inode) && positions.iter().any(|saved| saved.is_inode_of(path));
            !was_read(path)
                && !is_compressed(path)
                && id_of(path).is_some_and(|(_, inode)| self.owns(path, inode) && !has_position(inode))
        });
        let mut merge = self.merge();
        merge.by_time = false;
        for path in paths {
            // A wider glob also matches the rotated files that were read under their first names.
            let read_as = before.iter().find_map(|matcher| log_of(&path, matcher));
            let is_read = |saved: &FileProgress| {
                read_as.as_ref().is_some_and(|(log, is_ambiguous)| !is_ambiguous && log == saved.log())
                    && saved
                        .rotation
                        .as_ref()
                        .zip(path.metadata().ok())
                        .is_some_and(|(rotation, found)| super::file_text::modified(&found) <= rotation.until)
            };
            if self.set.starts_at_end || positions.iter().any(is_read) {
                positions.extend(self.end(&path, &mut merge));
            } else if let Ok(mut file) = TrackedFile::open(&path, 0, true) {
                positions.push(file.identify(FileProgress::default()));
            }
        }
        positions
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

    /// Returns the rotated files that are not `listed` themselves, oldest first, each with its log.
    fn rotated(&self, listed: &[PathBuf]) -> Vec<(PathBuf, PathBuf)> {
        let matcher = PathMatcher::new(&self.set.path);
        let folders: BTreeSet<&Path> = listed.iter().filter_map(|path| path.parent()).collect();
        let listed: HashSet<&PathBuf> = listed.iter().collect();
        let mut found = Vec::new();
        for (log, files) in folders.into_iter().flat_map(|folder| rotated_files(&self.set, &matcher, folder)) {
            for file in files.into_iter().filter(|file| !listed.contains(&file.path)) {
                if file.is_ambiguous {
                    let [path, log] = [&file.path, &log].map(|path| path.display());
                    (self.log)(&format!("warning: {path} is not read, because it may be another log than {log}"));
                } else {
                    found.push((file.path, log.clone()));
                }
            }
        }
        found
    }

    /// Lists the files for a merge. They must exist, unless they are followed.
    pub fn list<S: ByteSource>(&self, merge: &mut FileMerge<S>) -> Result<Vec<PathBuf>, InputError> {
        let paths = Arc::make_mut(&mut merge.dataset).list(&self.set)?;
        for note in merge.dataset.notes() {
            merge.log(note);
        }
        Ok(paths)
    }
}

fn read(mut start: FeedStart, out: &FeedSender) -> Result<(), InputError> {
    if start.set.sorts || start.needs_sorting() {
        let tracker = FileTracker::open(&start)?.by_time();
        let (mut files, positions) = SortedFiles::read(tracker, || out.max_records().is_none())?;
        start.saved = positions.ends.clone();
        out.send(FeedItem::Order(Some(Box::new(positions))));
        out.send_all(|most| files.next_records(most))?;
        if !start.set.follows {
            return Ok(());
        }
        out.send(FeedItem::Order(None));
    }
    track(&start, out)
}

fn sort_period(start: &FeedStart, out: &FeedSender) -> Result<(), InputError> {
    let mut merge = start.merge();
    let listed = if start.set.is_glob() { start.list(&mut merge)? } else { vec![start.set.path.clone()] };
    let mut files = if start.set.has_rotated { start.rotated(&listed) } else { Vec::new() };
    files.extend(listed.into_iter().map(|path| (path.clone(), path)));
    for (path, log) in files {
        let reader = WholeFile::open(&path).map_err(|error| InputError::file(&path, error))?;
        // Fields of the path are those of the log.
        let name = if is_compressed(&path) { &log } else { &path };
        merge.add(&name.to_string_lossy(), reader, start.format(&log), FileProgress::default());
    }
    let mut sorted = OrderedRecords::new(merge, true, &Stop::default())?;
    out.send_all(|most| sorted.next_records(most))
}

fn track(start: &FeedStart, out: &FeedSender) -> Result<(), InputError> {
    let mut tracker = FileTracker::open(start)?;
    let mut scanned = Instant::now();
    while let Some(max_records) = out.max_records() {
        if let Some(batch) = tracker.next_batch(max_records)? {
            out.send(FeedItem::Records(batch));
        } else if start.set.follows {
            if let Some(positions) = tracker.take_moved() {
                out.send(FeedItem::Moved(positions));
            }
            if !out.is_at_end.swap(true, Ordering::SeqCst) {
                (out.wake)();
            }
            std::thread::sleep(POLL_INTERVAL);
        } else {
            break;
        }
        if start.set.follows && scanned.elapsed() >= POLL_INTERVAL {
            tracker.scan(start.set.list()?)?;
            scanned = Instant::now();
        }
    }
    Ok(())
}
