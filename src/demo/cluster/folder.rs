//! A temporary folder that goes with this process, however it ends.
//!
//! A shell beside it waits for the end of a pipe, which the system closes even if this process is killed.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs, io, process};

/// What the shell does. The processes that write there are gone a moment after this one.
const CLEAR_UP: &str = r#"read -r gone; sleep 1; rm -rf "$0""#;

pub struct Folder {
    path: PathBuf,
    shell: Child,
}

impl Folder {
    /// An empty one.
    pub fn new() -> io::Result<Folder> {
        let path = env::temp_dir().join(format!("rarog-demo-{}", process::id()));
        fs::create_dir_all(&path)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAR_UP]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Folder { shell: shell.process_group(0).spawn()?, path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // What cannot be removed now is left to the shell.
        if fs::remove_dir_all(&self.path).is_ok() {
            _ = self.shell.kill();
            _ = self.shell.wait();
        }
    }
}
