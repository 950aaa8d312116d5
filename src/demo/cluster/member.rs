//! A child process of the demonstration: a broker, a coordinator or a worker.
//!
//! Invariant: a child is killed when its handle is dropped or this process exits (see [`tie`]).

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
    /// Spawns the process, with its output redirected to a log file in `folder`.
    pub fn start(folder: &Path, name: &str, mut command: Command) -> io::Result<ChildProcess> {
        let log = folder.join(format!("{name}.log"));
        let file = File::create(&log)?;
        // All options are passed explicitly, so do not inherit any from the environment.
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

    /// Kills the process with SIGKILL and reaps it.
    pub fn kill(&mut self) {
        // It may already have exited.
        _ = self.child.kill();
        _ = self.child.wait();
    }

    /// Fails if the process has exited.
    pub fn check(&mut self) -> Result<(), Failure> {
        match self.child.try_wait() {
            Ok(Some(status)) => {
                Err(Failure::failed(format!("{} has ended ({status}): {}", self.name, self.last_log_line())))
            }
            _ => Ok(()),
        }
    }

    fn last_log_line(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        log.lines().last().unwrap_or("no output").into()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
