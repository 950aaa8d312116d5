//! A temporary directory that is removed when this process exits, even if it is killed.
//!
//! A helper shell waits for EOF on a pipe, which the kernel closes when this process dies.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs, io, process};

/// The helper's script. It sleeps because the child processes that write to the directory exit slightly later.
const CLEANUP_SCRIPT: &str = r#"read -r gone; sleep 1; rm -rf "$0""#;

pub struct Folder {
    path: PathBuf,
    shell: Child,
}

impl Folder {
    /// Creates an empty directory and starts its cleanup helper.
    pub fn new() -> io::Result<Folder> {
        let path = env::temp_dir().join(format!("rarog-demo-{}", process::id()));
        fs::create_dir_all(&path)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEANUP_SCRIPT]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Folder { shell: shell.process_group(0).spawn()?, path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // If removal fails, the helper shell retries later.
        if fs::remove_dir_all(&self.path).is_ok() {
            _ = self.shell.kill();
            _ = self.shell.wait();
        }
    }
}
