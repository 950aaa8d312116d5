//! A per-test temporary directory, removed on drop.

use std::ffi::OsStr;
use std::fs;
use std::ops::Deref;
use std::path::Path;
use tempfile::TempDir;

#[derive(Debug)]
pub struct Scratch(TempDir);

impl Scratch {
    /// Creates an empty directory whose name ends in `name`.
    pub fn new(name: &str) -> Scratch {
        let prefix = format!("rarog-{}-", std::process::id());
        let directory = tempfile::Builder::new().prefix(&prefix).suffix(&format!("-{name}")).tempdir();
        Scratch(directory.expect("the folder for temporary files is writable"))
    }

    /// Prevents the removal, so that the files of a failed test can be inspected.
    pub fn keep(&mut self) {
        self.0.disable_cleanup(true);
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> String {
        self.join(name).to_string_lossy().into_owned()
    }

    /// Writes a file and returns its path.
    pub fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.path(name);
        fs::write(&path, content).expect("the folder is writable");
        path
    }

    /// Reads a file.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file was written")
    }
}

impl Deref for Scratch {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.0.path()
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        self
    }
}

impl AsRef<OsStr> for Scratch {
    fn as_ref(&self) -> &OsStr {
        self.as_os_str()
    }
}
