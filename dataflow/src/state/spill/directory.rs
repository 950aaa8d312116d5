//! The files that hold the segments of running operators.

use crate::state::files::{private_file_in, temporary_file_in};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::{io, thread};

const NAMED_FILES: &str = "spill";

#[derive(Clone, Debug)]
pub struct SpillDirectory {
    path: PathBuf,
    has_names: bool,
}

pub(super) struct SpillFile {
    pub file: File,
    path: Option<PathBuf>,
}

impl SpillDirectory {
    /// Its files have no names, so they disappear however the process ends.
    pub fn shared(path: PathBuf) -> SpillDirectory {
        SpillDirectory { path, has_names: false }
    }

    /// For a directory that this process has locked. Its files have names, because the kernel can take seconds to free
    /// unnamed ones, and keeps the connections of a killed process open meanwhile. Those of an earlier process are deleted.
    pub fn locked(path: PathBuf) -> SpillDirectory {
        let stale: Vec<_> = fs::read_dir(path.join(NAMED_FILES)).into_iter().flatten().flatten().collect();
        if !stale.is_empty() {
            let delete = move || {
                for file in stale {
                    // The next start tries again.
                    _ = fs::remove_file(file.path());
                }
            };
            _ = thread::Builder::new().name("spill-cleanup".into()).spawn(delete);
        }
        SpillDirectory { path, has_names: true }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn create(&self) -> io::Result<SpillFile> {
        if !self.has_names {
            return Ok(SpillFile { file: temporary_file_in(&self.path)?, path: None });
        }
        let directory = self.path.join(NAMED_FILES);
        fs::create_dir_all(&directory)?;
        let (file, path) = private_file_in(&directory)?;
        Ok(SpillFile { file, path: Some(path) })
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;
    use rarog_testkit::cluster::wait_until;
    use std::time::Duration;

    #[test]
    fn named_files_are_deleted_on_drop_or_restart() {
        let scratch = Scratch::new("spill-files");
        let count = || fs::read_dir(scratch.join(NAMED_FILES)).unwrap().count();
        let before = SpillDirectory::locked(scratch.to_path_buf());
        std::mem::forget(before.create().unwrap());
        drop(before.create().unwrap());
        assert_eq!(count(), 1);
        let file = SpillDirectory::locked(scratch.to_path_buf()).create().unwrap();
        wait_until("the cleanup", Duration::from_secs(60), || (count() == 1).then_some(()));
        assert!(file.path.as_ref().unwrap().exists());
    }
}
