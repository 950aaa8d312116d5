//! A child process of the demonstration: a broker, a coordinator or a worker.
//!
//! Invariant: none outlives its value, nor this process (see [`tie`]).

use super::tie::tie;
use crate::failure::Failure;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub struct ChildProcess {
    pub name: String,
    log: PathBuf,
    child: Child,
}

impl ChildProcess {
    /// Starts it; what it says goes to a file in the folder.
    pub fn start(folder: &Path, name: &str, mut command: Command) -> io::Result<ChildProcess> {
        let log = folder.join(format!("{name}.log"));
        let file = File::create(&log)?;
        // Its options are all given here; what the environment says is meant for others.
        for (variable, _) in std::env::vars_os() {
            let is_option = ["RAROG_", "VARPULIS_"].iter().any(|prefix| variable.to_string_lossy().starts_with(prefix));
            if is_option || variable == "RUST_LOG" {
                command.env_remove(variable);
            }
        }
        command.current_dir(folder).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        tie(&mut command);
        Ok(ChildProcess { name: name.into(), log, child: command.spawn()? })
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        // One that has ended by itself is gone, too.
        _ = self.child.kill();
        _ = self.child.wait();
    }

    /// Fails if it has ended by itself.
    pub fn check(&mut self) -> Result<(), Failure> {
        match self.child.try_wait() {
            Ok(Some(status)) => {
                Err(Failure::failed(format!("{} has ended ({status}): {}", self.name, self.last_words())))
            }
            _ => Ok(()),
        }
    }

    fn last_words(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        log.lines().last().unwrap_or("no output").into()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
