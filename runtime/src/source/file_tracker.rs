//! Decides which files a feed reads, and from where.
//!
//! Invariant: each rotated file of a followed log is open, or is no newer than the log's [horizon](LogRotation::until).
//! The horizon passes a file only once that is recognized, opened or reported.

use super::file_feed::FeedStart;
use super::file_text::{FileText, created, modified};
use super::held_text::FileBatch;
use super::rotation::{
    RotatedFile, SightedLogs, is_compressed, is_rotated_name, log_of, marks_until, rotated_files, siblings,
};
use super::tracked_file::{FileId, ROTATION_GRACE, TrackedFile, id_of};
use crate::reader::merge::FileMerge;
use crate::reader::{FileProgress, LogRotation};
use crate::support::error::InputError;
use rarog_connectors::connector::Incident;
use rarog_connectors::file_input::PathMatcher;
use rarog_dataflow::decode::RecordTimer;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the rotation of a large file may take to copy it.
const COPY_LIMIT: Duration = Duration::from_mins(5);

/// A new file that is not read yet, because it may be a copy of an open one.
struct SuspectedCopy {
    found: Instant,
    length: u64,
    grown: Instant,
}

pub(super) struct FileTracker<'s> {
    start: &'s FeedStart,
    matcher: PathMatcher,
    merge: FileMerge<TrackedFile>,
    /// Files that match and are not read, because they are compressed.
    skipped: HashSet<PathBuf>,
    suspected: HashMap<FileId, SuspectedCopy>,
    logs: BTreeMap<PathBuf, LogRotation>,
    /// The [id](FileProgress::id) of the file that was opened last for each log.
    latest_ids: HashMap<PathBuf, u64>,
    /// The stored positions of files that no longer match.
    dormant: Vec<FileProgress>,
    /// The logs whose files were rotated during a downtime, or among several members during a pause, until a scan has ended.
    displaced: HashSet<PathBuf>,
    /// Empty unless several members divide the files.
    sighted: SightedLogs,
    scanned: Instant,
    /// The end of the last downtime or pause.
    returned: Instant,
    /// The logs that were truncated without a copy, until their rotated files are accounted for.
    uncopied: HashSet<PathBuf>,
    /// Whether a file was finished since the positions were last taken.
    has_moved: bool,
    /// The modification time of each folder, and when rotations were last under way in it.
    folders: HashMap<PathBuf, (Option<i64>, Instant)>,
}

/// How often a folder that keeps changing is searched for the text of a position.
const SEARCH_LIMIT: usize = 20;

/// Returns the paths and inodes in the folder of a log.
fn folder_entries(log: &Path) -> BTreeSet<(PathBuf, u64)> {
    let entries = Path::new(".").join(log.parent().unwrap_or(log)).read_dir().into_iter().flatten().flatten();
    entries.map(|entry| (entry.path(), entry.ino())).collect()
}

/// Returns whether a file that was empty has been compressed as it was. An archive keeps the time of its file, or of the
/// log that was copied to it.
fn has_empty_archive(saved: &FileProgress) -> bool {
    let is_near = |time: i64| saved.modified.is_some_and(|own| own.abs_diff(time) < ROTATION_GRACE.as_nanos() as u64);
    folder_entries(saved.log()).iter().any(|(path, _)| {
        is_compressed(path)
            && path.metadata().is_ok_and(|found| is_near(modified(&found)))
            && FileText::of_log(path).and_then(|text| text.marks(1)).is_ok_and(|marks| marks.end == 0)
    })
}

/// Returns whether `file` is still empty and was created after `rotated` was written, which is then no copy of it.
fn is_empty_successor(file: &TrackedFile, rotated: &RotatedFile) -> bool {
    let creation = file.path.metadata().ok().and_then(|found| created(&found));
    file.known.end == 0 && id_of(&file.path) == Some(file.id) && creation.is_some_and(|time| time > rotated.modified)
}

impl<'s> FileTracker<'s> {
    pub fn open(start: &'s FeedStart) -> Result<FileTracker<'s>, InputError> {
        let set = &start.set;
        let mut tracker = FileTracker {
            start,
            matcher: PathMatcher::new(&set.path),
            merge: start.merge(),
            skipped: HashSet::new(),
            suspected: HashMap::new(),
            logs: BTreeMap::new(),
            latest_ids: start.saved.iter().filter_map(|saved| Some((saved.log().into(), saved.id?))).collect(),
            dormant: Vec::new(),
            displaced: HashSet::new(),
            sighted: SightedLogs::of_positions(start.share.as_ref().map_or(&[], |share| &share.stored_logs)),
            scanned: Instant::now(),
            returned: Instant::now(),
            uncopied: HashSet::new(),
            has_moved: false,
            folders: HashMap::new(),
        };
        tracker.merge.by_time = set.is_glob();
        let paths = start.list(&mut tracker.merge)?;
        let lost = tracker.resume()?;
        // A log that is being rotated is absent for a moment, and resumes under its new name.
        if paths.is_empty() && tracker.merge.files.is_empty() {
            tracker.merge.log(&format!("warning: {}: no such file yet; waiting for it", set.path.display()));
        }
        let horizons: Vec<_> = lost.iter().map(|saved| tracker.horizons_of(saved)).collect();
        tracker.scan(paths)?;
        for (saved, horizons) in lost.into_iter().zip(horizons) {
            // A file that was empty cannot be told from the other rotated ones.
            if saved.offset > 0
                || saved.marks.is_some() && tracker.horizons_of(saved) == horizons && !has_empty_archive(saved)
            {
                tracker.report(saved.loss());
            }
        }
        Ok(tracker)
    }

    /// Lets the records of a single file have their event times too.
    pub fn by_time(mut self) -> FileTracker<'s> {
        self.merge.by_time = true;
        self
    }

    /// See [`FileMerge::check_order`].
    pub fn check_order(self) -> bool {
        self.merge.check_order(RecordTimer::new(&self.start.plan, Some(&self.start.subscriptions)).only_times())
    }

    /// Returns `None` if no file has a record now.
    pub fn next_batch(&mut self, max_records: usize) -> Result<Option<FileBatch>, InputError> {
        let records = self.merge.next_records(max_records)?;
        if records.is_empty() {
            return Ok(None);
        }
        let positions = self.positions();
        let mut files = vec![None; positions.len() - self.merge.files.len()];
        files.extend(self.merge.files.iter().map(|file| file.file.clone()));
        Ok(Some(FileBatch { records, positions, files }))
    }

    /// Returns the positions if they have lost a file, whose removal is then no gap.
    pub fn take_moved(&mut self) -> Option<Vec<FileProgress>> {
        self.has_moved.then(|| self.positions())
    }

    /// Those of the open files come last.
    pub fn positions(&mut self) -> Vec<FileProgress> {
        self.has_moved = false;
        let mut positions: Vec<_> = self.logs.iter().map(|(log, rotation)| rotation.clone().stored(log)).collect();
        positions.extend_from_slice(&self.dormant);
        positions.extend(self.merge.files.iter_mut().map(|file| file.source.identify(file.progress())));
        positions
    }

    fn report(&self, gap: String) {
        (self.start.incident)(Incident::InputGap(gap));
    }

    fn horizon(&self, log: &Path) -> i64 {
        self.logs.get(log).map_or(i64::MIN, |rotation| rotation.until)
    }

    /// Returns the horizon of a position's log and, if the glob has matched a rotated file, that of its origin.
    fn horizons_of(&self, saved: &FileProgress) -> (i64, Option<i64>) {
        (self.horizon(saved.log()), log_of(saved.log(), &self.matcher).map(|(origin, _)| self.horizon(&origin)))
    }

    fn pass(&mut self, log: &Path, time: i64) {
        let rotation = self.logs.entry(log.into()).or_default();
        rotation.until = rotation.until.max(time);
    }

    fn is_open(&self, id: FileId) -> bool {
        self.merge.files.iter().any(|file| file.source.id == id && !file.is_exhausted())
    }

    /// Opens the files of the stored positions, and returns the positions that no file has.
    fn resume(&mut self) -> Result<Vec<&'s FileProgress>, InputError> {
        let start = self.start;
        let mut positions = Vec::new();
        for saved in &start.saved {
            match &saved.rotation {
                _ if self.dormant.contains(saved) => {}
                _ if !saved.is_matched(&self.matcher) => self.dormant.push(saved.clone()),
                Some(rotation) if rotation.until > self.horizon(saved.log()) => {
                    self.logs.insert(saved.log().into(), (**rotation).clone());
                }
                None if saved.offset > 0 || start.owns(Path::new(&saved.path), saved.inode) => positions.push(saved),
                _ => {}
            }
        }
        let is_removed = |saved: &mut &FileProgress| self.merge.dataset.is_removed(Path::new(&saved.path));
        let removed: Vec<_> = positions.extract_if(.., is_removed).collect();
        if let Some(saved) = removed.iter().find(|saved| saved.offset > 0) {
            self.report(format!(
                "{} was removed from its table since the checkpoint: the files that replace it are read from their start, \
                 so rows may be repeated",
                saved.path
            ));
        }
        let mut taken = HashSet::new();
        let mut found: Vec<Option<TrackedFile>> = positions.iter().map(|_| None).collect();
        // Short marks, such as those of a header, also fit the files of longer ones.
        let mut order: Vec<usize> = (0..positions.len()).collect();
        order.sort_by_key(|index| Reverse(positions[*index].marks.map(|marks| marks.end)));
        for index in order {
            found[index] = self.reopen(positions[index], &taken)?;
            taken.extend(found[index].as_ref().map(|file| file.id));
        }
        let mut lost = Vec::new();
        for (saved, file) in positions.into_iter().zip(found) {
            if file.as_ref().is_none_or(|file| file.path != file.log) {
                self.displaced.insert(saved.log().into());
            }
            match file {
                Some(file) => self.add(file, saved.clone()),
                None if !start.set.follows && saved.offset == 0 => {}
                None => {
                    // An earlier copy has only lines that were read.
                    if let Some(time) = saved.modified
                        && start.set.follows
                        && saved.offset > 0
                    {
                        self.pass(saved.log(), time);
                    }
                    lost.push(saved);
                }
            }
        }
        Ok(lost)
    }

    fn reopen(&self, saved: &FileProgress, taken: &HashSet<FileId>) -> Result<Option<TrackedFile>, InputError> {
        let old = Path::new(&saved.path);
        if !self.start.set.follows {
            let is_there =
                self.start.set.check(old).is_ok() && FileText::raw(old).is_ok_and(|text| saved.is_in(&text, old));
            return is_there
                .then(|| TrackedFile::open(old, saved.offset, false).map_err(|error| InputError::file(old, error)))
                .transpose();
        }
        let Some((path, text)) = self.find(saved, |id| taken.contains(&id)) else { return Ok(None) };
        let mut file =
            TrackedFile::follow(&path, text, saved.offset).map_err(|error| InputError::file(&path, error))?;
        file.log = saved.log().into();
        file.known = saved.marks.unwrap_or(file.known);
        Ok(Some(file))
    }

    /// Finds the text of a position: in its file, under any name, or else in a copy, which may be compressed.
    fn find(&self, saved: &FileProgress, is_taken: impl Fn(FileId) -> bool) -> Option<(PathBuf, FileText)> {
        // A search misses a file that is renamed meanwhile, so it counts only if the folder has not changed.
        let mut before = BTreeSet::new();
        for _ in 0..SEARCH_LIMIT {
            let found = self.search(saved, &is_taken);
            if found.is_some() {
                return found;
            }
            let after = folder_entries(saved.log());
            if std::mem::replace(&mut before, after) == before {
                break;
            }
        }
        None
    }

    fn search(&self, saved: &FileProgress, is_taken: impl Fn(FileId) -> bool) -> Option<(PathBuf, FileText)> {
        let set = &self.start.set;
        let open = |path: &Path| {
            if is_taken(id_of(path)?) || !path.is_file() || set.check(path).is_err() {
                return None;
            }
            let text = FileText::of_log(path).ok()?;
            saved.is_in(&text, path).then(|| (path.to_owned(), text))
        };
        let old = Path::new(&saved.path);
        if saved.is_inode_of(old)
            && let Some(found) = open(old)
        {
            return Some(found);
        }
        let end = saved.marks.map_or(saved.offset, |marks| marks.end);
        let mut candidates = siblings(set, saved.log(), |path| saved.is_inode_of(path));
        if end == 0 {
            let is_related =
                |path: &Path| saved.created.is_some() || !is_compressed(path) && log_of(path, &self.matcher).is_some();
            return candidates
                .iter()
                .filter(|path| saved.is_inode_of(path) && is_related(path))
                .find_map(|path| open(path));
        }
        let time = |path: &Path| path.metadata().map_or(0, |found| modified(&found));
        let is_new = |path: &Path| path == saved.log() || time(path) > self.horizon(saved.log());
        // Another log, such as app-error.log, can have the same header.
        let is_rotated =
            |path: &Path| path == saved.log() || log_of(path, &self.matcher).is_some_and(|(log, _)| log == saved.log());
        candidates.sort_by_cached_key(|path| (!saved.is_inode_of(path), !is_rotated(path), !is_new(path), time(path)));
        candidates.iter().filter_map(|path| open(path)).find(|(path, text)| {
            // An old file that only begins alike has been read. One that is being compressed cannot be.
            text.marks(u64::MAX)
                .is_ok_and(|whole| whole.end == end || is_new(path) || saved.is_inode_of(path) || saved.marks.is_none())
        })
    }

    /// Starts to read new files, and retires those that were rotated or truncated.
    pub fn scan(&mut self, paths: Vec<PathBuf>) -> Result<(), InputError> {
        let start = self.start;
        let was_paused = std::mem::replace(&mut self.scanned, Instant::now()).elapsed() > ROTATION_GRACE;
        if was_paused {
            self.returned = self.scanned;
        }
        if start.share.is_some() {
            self.sighted.add(&paths);
        }
        let found: Vec<(FileId, PathBuf)> = paths.into_iter().filter_map(|path| Some((id_of(&path)?, path))).collect();
        let mut new: HashMap<FileId, &PathBuf> = found.iter().map(|(id, path)| (*id, path)).collect();
        // An archive ends at once, possibly before its folder is listed.
        let is_passed = |file: &TrackedFile| !file.is_archived() || file.modified <= self.horizon(&file.log);
        let retired: Vec<bool> =
            self.merge.files.iter().map(|file| file.is_exhausted() && is_passed(&file.source)).collect();
        let mut retired = retired.into_iter();
        for mut merged in self.merge.files.extract_if(.., |_| retired.next() == Some(true)) {
            let finished = merged.source.identify(merged.progress());
            self.logs.entry(merged.source.log).or_default().finished = Some(finished);
            self.has_moved = true;
        }
        let mut short_copies = HashMap::new();
        for index in 0..self.merge.files.len() {
            let file = &self.merge.files[index].source;
            if !new.contains_key(&file.id)
                && id_of(&file.path).is_some_and(|id| new.contains_key(&id) && start.owns(&file.path, id.1))
                && file.rotated.is_none()
                && !self.may_be_copy(&file.path.clone())
            {
                self.merge.files[index].source.continue_in_replacement();
            }
            if let Some(position) = self.merge.files[index].source.take_truncation() {
                self.continue_in_copy(index, &position);
                let merged = &self.merge.files[index];
                for (id, path) in found.iter().filter(|(_, path)| is_rotated_name(path, &merged.source.path)) {
                    let length = merged.source.length_of_short_copy(path);
                    short_copies.extend(length.map(|offset| (*id, FileProgress { offset, ..merged.progress() })));
                }
            }
            let file = &mut self.merge.files[index].source;
            match if file.is_truncated() { None } else { new.remove(&file.id) } {
                Some(path) => (file.path, file.rotated) = (path.clone(), None),
                None => {
                    if was_paused && start.share.is_some() && file.rotated.is_none() {
                        self.displaced.insert(file.log.clone());
                    }
                    file.rotated.get_or_insert_with(Instant::now);
                }
            }
        }
        self.suspected.retain(|id, _| new.contains_key(id));

        for (id, path) in found.iter().filter(|(id, path)| new.remove(id).is_some() && start.owns(path, id.1)) {
            if start.set.follows && is_compressed(path) {
                if self.skipped.insert(path.clone()) {
                    self.merge.log(&format!(
                        "{}: not read, because it is compressed or columnar, and cannot be followed",
                        path.display()
                    ));
                }
            } else if let Some(end) = short_copies.remove(id) {
                self.add_path(*id, path, end)?;
            } else if !start.set.follows || !self.awaits_truncation(*id, path) {
                self.add_path(*id, path, FileProgress::default())?;
            }
        }
        if start.set.follows {
            self.scan_rotated();
        }
        self.displaced.clear();
        Ok(())
    }

    /// Continues a truncated file in the copy that `copytruncate` has made, if there is one.
    fn continue_in_copy(&mut self, index: usize, position: &FileProgress) {
        let Some((path, text)) = self.find(position, |id| self.is_open(id)) else {
            if position.offset > 0 {
                self.uncopied.insert(position.log().into());
            }
            return self.pass_short_copies(position, self.merge.files[index].source.modified);
        };
        let file = &mut self.merge.files[index].source;
        file.continue_in(&path, text);
        if self.matcher.matches(&path) && !self.start.owns(&path, file.id.1) {
            self.merge.log(&format!(
                "warning: {} is a copy that the glob matches too, so another worker reads its lines again; narrow the \
                 glob, or rotate by renaming",
                path.display()
            ));
        }
    }

    /// Passes the copies of a lost position that have only lines that were read. An older file that begins differently,
    /// or is longer and may only share a header, has yet to be accounted for, and holds the horizon.
    fn pass_short_copies(&mut self, position: &FileProgress, until: i64) {
        let log = position.log();
        let (length, head) = position.head;
        let end = position.marks.map_or(position.offset, |marks| marks.end.max(position.offset));
        let is_other = |file: &RotatedFile| {
            let Ok(text) = FileText::of_log(&file.path) else { return false };
            text.marks(length.into()).is_ok_and(|found| found.end == u64::from(length) && found.head != head)
                || text.marks(end + 1).is_ok_and(|found| found.end > end)
        };
        let folder = log.parent().unwrap_or(Path::new(""));
        let files = rotated_files(&self.start.set, &self.matcher, folder).remove(log).unwrap_or_default();
        let mut earlier = files.iter().filter(|file| self.horizon(log) < file.modified && file.modified <= until);
        if position.offset > 0 && !earlier.any(is_other) {
            self.pass(log, until);
        }
    }

    /// Accounts for the rotated files beyond the horizons of their logs.
    fn scan_rotated(&mut self) {
        let open = self.merge.files.iter().map(|file| &file.source.log);
        let logs: HashSet<PathBuf> =
            open.chain(self.logs.keys()).chain(&self.displaced).chain([&self.start.set.path]).cloned().collect();
        let folders: BTreeSet<&Path> = logs.iter().filter_map(|log| log.parent()).collect();
        self.folders.retain(|folder, _| folders.contains(&**folder));
        for folder in folders {
            let time = Path::new(".").join(folder).metadata().ok().map(|found| modified(&found));
            let (known, active) = self.folders.entry(folder.into()).or_insert((time, Instant::now()));
            if std::mem::replace(known, time) != time {
                *active = Instant::now();
            } else if active.elapsed() > 2 * ROTATION_GRACE {
                continue;
            }
            let listed = rotated_files(&self.start.set, &self.matcher, folder);
            // A listing can miss files that are being renamed.
            let again = rotated_files(&self.start.set, &self.matcher, folder);
            self.logs.retain(|log, _| {
                log.parent() != Some(folder) || time.is_none() || listed.contains_key(log) || log.exists()
            });
            for (log, files) in &listed {
                if files.last().is_none_or(|newest| newest.modified <= self.horizon(log)) {
                    continue;
                }
                self.folders.insert(folder.into(), (time, Instant::now()));
                let is_stable = again
                    .get(log)
                    .is_some_and(|again| again.iter().map(|file| file.id).eq(files.iter().map(|file| file.id)));
                if is_stable {
                    self.advance_horizon(log, files);
                }
            }
        }
    }

    fn advance_horizon(&mut self, log: &Path, files: &[RotatedFile]) {
        let horizon = self.horizon(log);
        let unchanged = marks_until(files, horizon);
        let mut missing = self.logs.get(log).map(|rotation| rotation.seen.clone()).unwrap_or_default();
        missing.retain(|marks| !unchanged.contains(marks));
        let mut accounted = horizon;
        let open = self.merge.files.len();
        let may_have_gap = self.has_lost_predecessor(log, &files[0]);
        for file in files.iter().filter(|file| file.modified > horizon) {
            // If the earlier file has only been compressed, this one is not the same with a new time.
            let is_archived = |marks| files.iter().any(|old| old.modified <= horizon && old.is_archive_of(marks));
            let is_seen = file.marks().is_some_and(|marks| missing.contains(&marks) && !is_archived(marks));
            if !self.account_for(log, file, is_seen) {
                // The time of this file may yet move back: its archive gets that of the log.
                return self.pass(log, accounted.min(file.modified - 1));
            }
            if may_have_gap && *file == files[0] && self.merge.files.len() > open {
                let [log, oldest] = [log, &file.path].map(Path::display);
                self.report(format!("the files of {log} before {oldest} were deleted, and some of them may be unread"));
            }
            accounted = file.modified;
        }
        self.uncopied.remove(log);
        self.pass(log, accounted);
        self.logs.entry(log.into()).or_default().seen = marks_until(files, i64::MAX);
    }

    /// Returns whether a file before the oldest rotated one was known before a downtime or pause.
    fn has_lost_predecessor(&self, log: &Path, oldest: &RotatedFile) -> bool {
        let is_earlier =
            |file: &TrackedFile| file.log == log && file.rotated.is_some() && file.modified < oldest.modified;
        self.returned.elapsed() < ROTATION_GRACE
            && (self.logs.get(log).is_some_and(|rotation| !rotation.seen.is_empty())
                || self.uncopied.contains(log)
                || self.merge.files.iter().any(|file| is_earlier(&file.source)))
    }

    /// Returns `false` if the rotation is still under way.
    fn account_for(&mut self, log: &Path, rotated: &RotatedFile, is_seen: bool) -> bool {
        let path = &rotated.path;
        let Err(error) = self.read_rotated(log, rotated, is_seen) else { return true };
        let age = path.metadata().and_then(|found| found.modified()).map(|time| time.elapsed().unwrap_or_default());
        let is_recent = age.is_ok_and(|age| age < ROTATION_GRACE) && error.kind() == ErrorKind::InvalidData;
        // The error may be that of a newer file, such as an archive that is still empty.
        let is_replaced = !path.metadata().is_ok_and(|found| rotated.is_listed(&found));
        if is_recent || is_replaced || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WouldBlock) {
            return false;
        }
        // Compression preserves the time.
        let is_original = |file: &TrackedFile| {
            let is_of_log = file.log == log || log_of(&file.log, &self.matcher).is_some_and(|(first, _)| first == log);
            is_of_log && file.rotated.is_some() && file.modified == rotated.modified
        };
        if !self.merge.files.iter().any(|file| is_original(&file.source)) {
            self.report(format!("{} was rotated since the checkpoint, and may be unread: {error}", path.display()));
        }
        true
    }

    /// Opens a rotated file, unless its text is read elsewhere.
    fn read_rotated(&mut self, log: &Path, rotated: &RotatedFile, is_seen: bool) -> io::Result<()> {
        let path = &rotated.path;
        let text = FileText::of_log(path)?;
        if !rotated.is_listed(&text.file.metadata()?) || self.suspected.contains_key(&rotated.id) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let whole = text.marks(u64::MAX)?;
        let mut has_rotated = self.displaced.contains(log);
        let mut begins_alike = false;
        let mut may_be_own_copy = false;
        let files = || self.merge.files.iter().map(|file| &file.source);
        if let Some(index) = files().position(|file| file.id == rotated.id && !file.is_truncated()) {
            let file = &mut self.merge.files[index].source;
            (file.known, file.log) = (whole, log.into());
            return Ok(());
        }
        // The glob may also match rotated files, which are then opened under those names.
        let is_renamed = |file: &TrackedFile| {
            if rotated.has_name_of(log) {
                return file.path == log || is_rotated_name(log, &file.log);
            }
            is_rotated_name(&file.log, log)
                && log_of(&file.log, &self.matcher).is_some_and(|(first, is_ambiguous)| first == log && !is_ambiguous)
        };
        for file in
            self.merge.files.iter_mut().map(|file| &mut file.source).filter(|file| file.log == log || is_renamed(file))
        {
            let has_text = file.claims(whole);
            if file.is_truncated() && file.rotated.is_none() {
                return Err(ErrorKind::WouldBlock.into());
            } else if has_text {
                return Ok(());
            }
            has_rotated |= file.rotated.is_some();
            if text.has(file.known) {
                begins_alike = true;
                may_be_own_copy |= !is_empty_successor(file, rotated);
            }
        }
        let finished = self.logs.get(log).and_then(|rotation| rotation.finished.clone());
        let from = finished.filter(|end| end.marks == Some(whole) || end.is_inode_of(path) && end.is_in(&text, path));
        let is_matched = self.matcher.matches(path) && !is_compressed(path);
        if is_matched && self.start.share.is_none() {
            // The next scan opens it.
            return Err(ErrorKind::WouldBlock.into());
        }
        let is_older = created(&text.file.metadata()?).is_some_and(|time| time < self.horizon(log));
        let is_other_log = rotated.is_ambiguous && from.is_none() && (is_older || !has_rotated && !begins_alike);
        let from = from.unwrap_or_default();
        if from.offset >= whole.end || is_matched || is_other_log {
            return Ok(());
        } else if is_seen {
            self.merge
                .log(&format!("warning: {}: not read, because it equals an earlier rotated file", path.display()));
            return Ok(());
        } else if self.sighted.covers(log, rotated) && !self.displaced.contains(log) && !may_be_own_copy {
            // Files are divided by inode, so another worker has followed it.
            return Ok(());
        } else if self.start.share.is_some() {
            return Err(io::Error::other("several workers follow the glob"));
        } else if rotated.is_ambiguous && !has_rotated && from.offset == 0 {
            return Err(io::Error::other("it may also be another log"));
        }
        let mut file = TrackedFile::follow(path, text, from.offset)?;
        (file.log, file.known, file.rotated) = (log.into(), whole, Some(Instant::now()));
        self.merge.log(&format!("{}: reading it, because it was rotated before it was read", path.display()));
        self.add(file, from);
        if let Some(current) =
            self.merge.files.iter().position(|file| file.source.log == log && file.source.rotated.is_none())
        {
            self.merge.files[current..].rotate_right(1);
        }
        Ok(())
    }

    fn may_be_copy(&mut self, path: &Path) -> bool {
        let files = self.merge.files.iter_mut().map(|file| &mut file.source);
        files.filter(|file| is_rotated_name(path, &file.path)).any(|file| file.may_have_copy(path).unwrap_or(false))
    }

    /// Returns whether a new file looks like a copy of an open one. If that file is not truncated soon, the new one is read
    /// like any other.
    fn awaits_truncation(&mut self, id: FileId, path: &Path) -> bool {
        if !self.may_be_copy(path) {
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

    fn add_path(&mut self, id: FileId, path: &Path, from: FileProgress) -> Result<(), InputError> {
        match TrackedFile::open(path, from.offset, self.start.set.follows) {
            Ok(file) if file.id == id || !self.start.set.follows => self.add(file, from),
            // It was rotated just now.
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound && self.start.set.follows => {}
            Err(error) => return Err(InputError::file(path, error)),
        }
        Ok(())
    }

    fn add(&mut self, file: TrackedFile, mut from: FileProgress) {
        if self.start.set.follows && from.id.is_none() {
            let latest = self.latest_ids.entry(file.log.clone()).or_default();
            *latest = file.successor_id(*latest);
            from.id = Some(*latest);
        }
        let format = self.start.format(&file.log);
        // Fields of the path are those of the log.
        let name = if is_compressed(&file.path) { &file.log } else { &file.path }.to_string_lossy().into_owned();
        self.merge.add(&name, file, format, from);
    }
}

impl LogRotation {
    pub(super) fn stored(self, log: &Path) -> FileProgress {
        FileProgress { path: log.display().to_string(), rotation: Some(Box::new(self)), ..FileProgress::default() }
    }
}

#[cfg(test)]
mod tests;
