//! Divides the files of a glob among the members of a pipeline.

use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignedFile {
    path: PathBuf,
    inode: u64,
    member: usize,
}

/// The files of a glob that one member reads.
#[derive(Clone, Debug)]
pub struct FileShare {
    member: usize,
    pub members: usize,
    files: Vec<AssignedFile>,
    /// Followed files are rotated, so they are assigned by inode. Others are assigned by path.
    follows: bool,
    /// The logs in which any member has a stored position.
    pub stored_logs: Vec<PathBuf>,
}

impl FileShare {
    pub(crate) fn new(member: usize, members: usize, files: Vec<AssignedFile>, follows: bool) -> FileShare {
        FileShare { member, members, files, follows, stored_logs: Vec::new() }
    }

    /// Returns whether the member reads a file that it has found.
    pub fn owns(&self, path: &Path, inode: u64) -> bool {
        let is_match = |file: &&AssignedFile| if self.follows { file.inode == inode } else { file.path == path };
        // Inodes are often allocated in strides.
        let by_inode = || (inode.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % self.members;
        self.files.iter().find(is_match).map(|file| file.member).or_else(|| self.follows.then(by_inode))
            == Some(self.member)
    }

    /// Returns whether the member resumes from a stored position.
    pub(crate) fn resumes(&self, path: &Path, inode: u64) -> bool {
        let by_inode = self.files.iter().find(|file| self.follows && file.inode == inode);
        let file = by_inode.or_else(|| self.files.iter().find(|file| file.path == path));
        file.map_or(0, |file| file.member) == self.member
    }

    /// Returns a file assigned to this member that is missing locally or differs from the primary's.
    pub(crate) fn missing(&self) -> Option<&Path> {
        let is_seen =
            |file: &AssignedFile| file.path.metadata().is_ok_and(|found| !self.follows || found.ino() == file.inode);
        self.files.iter().find(|file| file.member == self.member && !is_seen(file)).map(|file| &*file.path)
    }
}

/// Assigns consecutive files to each member, so that member order matches file order.
pub(crate) fn assign_files(paths: Vec<PathBuf>, members: usize) -> Vec<AssignedFile> {
    let count = paths.len();
    let assign = |(index, path): (usize, PathBuf)| {
        Some(AssignedFile { inode: path.metadata().ok()?.ino(), path, member: index * members.min(count) / count })
    };
    paths.into_iter().enumerate().filter_map(assign).collect()
}
