//! Recognizes the files that log rotation leaves beside a followed one.

use super::file_text::{FileText, modified};
use super::tracked_file::FileId;
use crate::reader::FileMarks;
use rarog_connectors::file_input::{FileSet, PathMatcher};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const COMPRESSED: [&str; 4] = [".gz", ".xz", ".zst", ".bz2"];
const SEPARATORS: [char; 3] = ['.', '-', '_'];
/// How long a log that has disappeared is remembered.
const SIGHTING_LIMIT: Duration = Duration::from_mins(5);

pub(super) fn is_compressed(path: &Path) -> bool {
    COMPRESSED.iter().any(|suffix| path.to_string_lossy().ends_with(suffix))
        || rarog_connectors::file_input::Packing::of_file(path).is_some_and(|packing| packing.columnar().is_some())
}

/// Returns whether `path` is a name that rotation could give to a copy of `original`, such as `app.log.1` or
/// `app-20260131.log`.
pub(super) fn is_rotated_name(path: &Path, original: &Path) -> bool {
    let stem = original.file_stem().unwrap_or_default().as_encoded_bytes();
    let suffix = path.file_name().unwrap_or_default().as_encoded_bytes().strip_prefix(stem);
    path != original && path.parent() == original.parent() && matches!(suffix, Some([b'.' | b'-' | b'_', ..]))
}

/// Returns possible rotated copies of `path`: files in its directory that start with its stem or satisfy `wanted`.
pub(super) fn siblings(set: &FileSet, path: &Path, wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let stem = path.file_stem().unwrap_or_default().as_encoded_bytes();
    let entries = Path::new(".").join(folder).read_dir().into_iter().flatten().flatten();
    let paths =
        entries.map(|entry| (entry.file_name().as_encoded_bytes().starts_with(stem), folder.join(entry.file_name())));
    let paths =
        paths.filter(|(is_similar, path)| (*is_similar || wanted(path)) && path.is_file() && set.check(path).is_ok());
    paths.map(|(_, path)| path).collect()
}

/// A file whose name adds only a number, a date or a compression suffix to that of a log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RotatedFile {
    pub modified: i64,
    pub path: PathBuf,
    pub id: FileId,
    /// Whether another log could have such a name, as with `app-2.log`.
    pub is_ambiguous: bool,
}

impl RotatedFile {
    /// Does not decompress it. Returns `None` if another file has taken its name.
    pub fn marks(&self) -> Option<FileMarks> {
        let text = FileText::raw(&self.path).ok()?;
        if self.is_listed(&text.file.metadata().ok()?) { text.marks(u64::MAX).ok() } else { None }
    }

    pub fn is_archive_of(&self, marks: FileMarks) -> bool {
        is_compressed(&self.path)
            && FileText::of_log(&self.path).and_then(|text| text.marks(marks.end + 1)).is_ok_and(|own| own == marks)
    }

    /// Returns whether an opened file is the one that was listed. The next rotation may reuse both its name and its inode.
    pub fn is_listed(&self, opened: &Metadata) -> bool {
        (opened.dev(), opened.ino()) == self.id && modified(opened) == self.modified
    }

    /// Returns whether it has only been compressed, and not renamed.
    pub fn has_name_of(&self, log: &Path) -> bool {
        self.path.file_stem() == log.file_name() && is_compressed(&self.path)
    }
}

/// The logs that some member is known to have followed, each with its modification time when it was first seen, and the
/// time when it was last seen.
#[derive(Default)]
pub(super) struct SightedLogs(HashMap<PathBuf, (i64, Instant)>);

impl SightedLogs {
    pub fn of_positions(logs: &[PathBuf]) -> SightedLogs {
        SightedLogs(logs.iter().map(|log| (log.clone(), (i64::MIN, Instant::now()))).collect())
    }

    pub fn add(&mut self, logs: &[PathBuf]) {
        let now = Instant::now();
        for log in logs {
            if let Some((_, seen)) = self.0.get_mut(log) {
                *seen = now;
            } else if let Ok(found) = log.metadata() {
                self.0.insert(log.clone(), (modified(&found), now));
            }
        }
        self.0.retain(|_, (_, seen)| now - *seen < SIGHTING_LIMIT);
    }

    /// Returns whether a log was seen before `file` was rotated.
    pub fn covers(&self, log: &Path, file: &RotatedFile) -> bool {
        self.0.get(log).is_some_and(|(since, _)| *since <= file.modified)
    }
}

pub(super) fn marks_until(files: &[RotatedFile], until: i64) -> Vec<FileMarks> {
    files.iter().filter(|file| file.modified <= until).filter_map(RotatedFile::marks).collect()
}

fn uncompressed(name: &str) -> &str {
    COMPRESSED.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}

/// Returns the name without each of its possible numbers or dates, shortest first.
fn unnumbered(name: &str) -> impl Iterator<Item = &str> {
    let least = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == 'T' || SEPARATORS.contains(&c)).len();
    name[least..].match_indices(SEPARATORS).map(move |(at, _)| &name[..least + at])
}

/// Returns the log of which `path` has a rotated name, and whether that is [ambiguous](RotatedFile::is_ambiguous).
pub(super) fn log_of(path: &Path, logs: &PathMatcher) -> Option<(PathBuf, bool)> {
    let name = uncompressed(path.file_name()?.to_str()?);
    let is_log = |name: &str| !name.is_empty() && logs.matches(&path.with_file_name(name));
    if let Some(log) = unnumbered(name).find(|log| is_log(log)) {
        let is_date = name.len() > log.len() + "YYYYMMDD".len();
        return Some((path.with_file_name(log), !name.contains('.') && !is_date));
    }
    if is_log(name) {
        return (!logs.matches(path)).then(|| (path.with_file_name(name), false));
    }
    let (stem, extension) = name.rsplit_once('.')?;
    let log = unnumbered(stem).map(|stem| format!("{stem}.{extension}")).find(|log| is_log(log))?;
    Some((path.with_file_name(log), true))
}

/// Lists the rotated files of a folder by their logs, oldest first.
pub(super) fn rotated_files(set: &FileSet, logs: &PathMatcher, folder: &Path) -> BTreeMap<PathBuf, Vec<RotatedFile>> {
    let entries = Path::new(".").join(folder).read_dir().into_iter().flatten().flatten();
    let names: BTreeSet<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let is_being_compressed = |name: &str| uncompressed(name) != name && names.contains(uncompressed(name));
    let mut rotated: BTreeMap<PathBuf, Vec<RotatedFile>> = BTreeMap::new();
    for path in names.iter().filter(|name| !is_being_compressed(name)).map(|name| folder.join(name)) {
        if let Some((log, is_ambiguous)) = log_of(&path, logs)
            && let Ok(found) = path.metadata()
            && found.is_file()
            // A time that was set to the future would hide all later files.
            && found.mtime() <= found.ctime() + 1
            && set.check(&path).is_ok()
        {
            let file = RotatedFile { modified: modified(&found), path, id: (found.dev(), found.ino()), is_ambiguous };
            rotated.entry(log).or_default().push(file);
        }
    }
    for files in rotated.values_mut() {
        files.sort();
    }
    rotated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_log_of_a_rotated_name() {
        let cases = [
            ("l/app.log", "l/app.log.2.gz", Some(("l/app.log", false))),
            ("l/*.log*", "l/7.log-20260131", Some(("l/7.log", false))),
            ("syslog", "syslog.1", Some(("syslog", false))),
            ("node", "node-2", Some(("node", true))),
            ("app.log", "app-2026-01-31T08-00-00.000.log.gz", Some(("app.log", true))),
            ("*.log", "app-2.log", None),
            ("app.log", "app-error.log", None),
            ("data.1", "data.2", None),
        ];
        for (pattern, path, expected) in cases {
            let found = log_of(Path::new(path), &PathMatcher::new(Path::new(pattern)));
            assert_eq!(found, expected.map(|(log, is_ambiguous)| (log.into(), is_ambiguous)), "{path}");
        }
    }
}
