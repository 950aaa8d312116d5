//! Finds and reads the files that a `path:` names. A [`FileSet`] is one that is a glob, is followed, or is sorted.

mod packing;
mod reader;

pub use packing::{ColumnarFormat, Packing, is_hidden};
pub use reader::BlockReader;
pub(crate) use reader::open_text;

use crate::access::{AccessPolicy, Resource};
use crate::error::{OpenError, ReadError};
use crate::hooks::SourceHooks;
use crate::period::Period;
use crate::text::{LineFormat, TextSource};
use glob::MatchOptions;
use rarog_connector_kinds::file::{WILDCARDS, path_glob};
use std::io;
use std::path::{Path, PathBuf};

/// The maximum number of files per glob. Each has a buffer, and a descriptor if it is followed.
const FILES_LIMIT: usize = 4096;

/// A path or glob, and how to read its files.
#[derive(Clone, Debug)]
pub struct FileSet {
    pub path: PathBuf,
    /// The declared format. Without one, the extension of each file decides.
    pub format: Option<LineFormat>,
    pub follows: bool,
    /// `start: "latest"`
    pub starts_at_end: bool,
    pub sorts: bool,
    /// Restricts the event times of its records. It applies only if they are sorted.
    pub period: Option<Period>,
    /// Whether the files that rotation has left beside the listed ones are sorted with them.
    pub has_rotated: bool,
    /// The directory before the first wildcard, or else the path.
    within: PathBuf,
    policy: AccessPolicy,
}

impl FileSet {
    pub(super) fn new(path: PathBuf, format: Option<LineFormat>, follows: bool, starts_at_end: bool) -> FileSet {
        let is_literal = |part: &&Path| !path_glob(&part.to_string_lossy()).contains(WILDCARDS);
        let within = path.ancestors().find(is_literal).unwrap_or(Path::new("")).to_owned();
        FileSet {
            path,
            format,
            follows,
            starts_at_end,
            sorts: false,
            period: None,
            has_rotated: false,
            within,
            policy: AccessPolicy::default(),
        }
    }

    /// A path that is read once, in the format of its files.
    pub fn of_path(path: &Path) -> FileSet {
        FileSet::new(path.into(), None, false, false)
    }

    /// Returns the files of a folder or glob, or else the path itself, whose reader reports what is wrong with it.
    pub fn expand(path: &Path) -> Vec<PathBuf> {
        let files = if path.is_dir() {
            packing::columnar_files(path).ok()
        } else {
            Some(FileSet::of_path(path)).filter(FileSet::is_glob).and_then(|set| set.list().ok())
        };
        files.filter(|files| !files.is_empty()).unwrap_or_else(|| vec![path.into()])
    }

    pub(super) fn resource(&mut self) -> Resource<'_> {
        Resource::Files { within: &self.within, policy: &mut self.policy }
    }

    /// Returns whether the path is a folder, or has wildcards and no file has exactly that name.
    pub fn is_glob(&self) -> bool {
        self.within != self.path && self.path.symlink_metadata().is_err() || self.path.is_dir()
    }

    /// Returns whether it is one regular file that is read once, as it is.
    pub fn is_single_text(&self) -> bool {
        !self.follows
            && !self.sorts
            && self.check(&self.path).is_ok()
            && self.path.is_file()
            && Packing::of_file(&self.path).is_none()
    }

    /// Fails unless the access policy allows a file.
    pub fn check(&self, path: &Path) -> Result<(), ReadError> {
        let checked = self.policy.check(Resource::File(path));
        checked.map_err(|error| ReadError { path: self.path.clone(), error: io::Error::other(error) })
    }

    /// Opens one of its files as text.
    pub fn sample(&self, path: &Path, hooks: SourceHooks) -> Result<TextSource, OpenError> {
        open_text(path.into(), self.format, 0, hooks)
    }

    /// Returns the regular files that match now, sorted by path. As in a shell, wildcards do not match a leading dot.
    pub fn list(&self) -> Result<Vec<PathBuf>, ReadError> {
        let failed = |error| ReadError { path: self.path.clone(), error };
        let mut paths = vec![self.path.clone()];
        if self.path.is_dir() {
            self.check(&self.path)?;
            paths = packing::columnar_files(&self.path).map_err(failed)?;
            if paths.is_empty() {
                let reason = "it is a directory without Parquet or Arrow files; for others, use a glob such as *.csv";
                return Err(failed(io::Error::other(reason)));
            }
        } else if self.is_glob() {
            let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
            let matches = glob::glob_with(&path_glob(&self.path.to_string_lossy()), options);
            let matches = matches
                .map_err(|error| failed(io::Error::other(format!("no such file, and no valid glob: {error}"))))?;
            let files = matches.filter(|found| found.as_ref().map_or(true, |path| path.is_file()));
            paths = files
                .take(FILES_LIMIT + 1)
                .collect::<Result<_, _>>()
                .map_err(|error| failed(io::Error::other(error)))?;
        }
        if paths.len() > FILES_LIMIT && !self.path.is_dir() {
            return Err(failed(io::Error::other(format!("more than {FILES_LIMIT} files match; narrow the glob"))));
        }
        paths.retain(|path| path.is_file());
        for path in &paths {
            self.check(path)?;
        }
        Ok(paths)
    }
}

/// Tests paths against the `path:` of a source, whether or not they exist.
pub struct PathMatcher {
    path: PathBuf,
    glob: Option<glob::Pattern>,
}

impl PathMatcher {
    pub fn new(path: &Path) -> PathMatcher {
        let path = without_dot(path);
        PathMatcher { glob: glob::Pattern::new(&path_glob(&path.to_string_lossy())).ok(), path }
    }

    pub fn matches(&self, path: &Path) -> bool {
        let path = without_dot(path);
        let options =
            MatchOptions { require_literal_leading_dot: true, require_literal_separator: true, ..MatchOptions::new() };
        path.starts_with(&self.path) || self.glob.as_ref().is_some_and(|glob| glob.matches_path_with(&path, options))
    }
}

fn without_dot(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != std::path::Component::CurDir).collect()
}
