//! A `rarog` child process with captured output.
//!
//! Invariant: the process is killed on drop.

mod piped;

pub use piped::{Finished, LIMIT, drain, finish, rarog, start};

use crate::wait::wait_until_with;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Makes `rarog run` serve its UI and API on a free port.
pub const WITH_UI: &str = "--ui-address=0";

/// A running `rarog`.
pub struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Starts `rarog` with these arguments; its output goes to files in `directory` that begin with `name`.
    pub fn rarog(directory: &Path, name: &str, arguments: &[&str]) -> Process {
        Self::rarog_with(directory, name, arguments, &[])
    }

    /// Like `rarog`, with environment variables.
    pub fn rarog_with(directory: &Path, name: &str, arguments: &[&str], environment: &[(&str, &Path)]) -> Process {
        Self::of(binary().as_ref(), directory, name, arguments, environment)
    }

    /// Like `rarog_with`, for another binary.
    pub fn of(
        program: &Path,
        directory: &Path,
        name: &str,
        arguments: &[&str],
        environment: &[(&str, &Path)],
    ) -> Process {
        let stdout = directory.join(format!("{name}.out"));
        let stderr = directory.join(format!("{name}.err"));
        let file = |path: &Path| File::create(path).expect("the temporary directory is writable");
        let child = Command::new(program)
            .args(arguments)
            .env("XDG_STATE_HOME", directory)
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(file(&stdout))
            .stderr(file(&stderr))
            .spawn()
            .expect("the binary can be started");
        Process { child, stdout, stderr }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the standard output so far.
    pub fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap_or_default()
    }

    /// Returns the standard error so far.
    pub fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap_or_default()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("our own child can be waited for").is_none()
    }

    pub fn peak_mebibytes(&self) -> Option<u64> {
        peak_mebibytes(self.pid())
    }

    /// Sends it a signal by name.
    pub fn signal(&self, name: &str) {
        signal(self.child.id(), name);
    }

    /// Kills the process and waits for it to exit.
    pub fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Waits for the process to exit. Panics on timeout.
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.child.try_wait().expect("our own child can be waited for") {
                return status;
            }
            assert!(Instant::now() < deadline, "rarog is still running after {timeout:?}:\n{}", self.stderr());
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until standard error contains `text`. Panics on timeout or if the process exits first.
    pub fn wait_for_stderr(&mut self, text: &str, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        while !self.stderr().contains(text) {
            let ended = self.child.try_wait().expect("our own child can be waited for");
            let late = Instant::now() > deadline;
            assert!(ended.is_none() && !late, "no `{text}` from rarog ({ended:?}):\n{}", self.stderr());
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits for the process to log the address of its UI, and returns the port.
    pub fn ui_port(&mut self, timeout: Duration) -> u16 {
        let port = || self.stderr().split_once("browser: http://127.0.0.1:")?.1.split_once('/')?.0.parse().ok();
        wait_until_with(timeout, port, || self.stderr()).0
    }

    /// Waits until `rarog status` of a run [with a UI](WITH_UI) has this exit code and prints `text`.
    #[track_caller]
    pub fn wait_for_status(&mut self, code: i32, text: &str, timeout: Duration) {
        let url = format!("http://127.0.0.1:{}", self.ui_port(timeout));
        let directory = self.stderr.parent().expect("the log is in a directory");
        let status = || {
            let mut command = Process::rarog(directory, "status", &["status", "--server", &url]);
            (command.wait(timeout).code(), command.stdout() + &command.stderr())
        };
        let matches = || Some(status()).filter(|status| status.0 == Some(code) && status.1.contains(text));
        wait_until_with(timeout, matches, || format!("{code}, {text}: {:?}\n{}", status(), self.stderr()));
    }

    /// Waits until `rarog status` finds no problem and no warning.
    #[track_caller]
    pub fn wait_until_well(&mut self, timeout: Duration) {
        self.wait_for_status(0, "all is well", timeout);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Locates the binary: `RAROG_BIN`, or else the one in this program's build directory.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("RAROG_BIN").or_else(|| std::env::var_os("CARGO_BIN_EXE_rarog")) {
        return std::path::absolute(path).expect("the path of the binary is not empty");
    }
    let own = std::env::current_exe().expect("a program knows its own path");
    // Tests are in <profile>/deps, binaries in <profile>.
    let beside = own.ancestors().skip(1).take(2).map(|directory| directory.join("rarog"));
    let found = beside.into_iter().find(|path| path.exists());
    found.unwrap_or_else(|| panic!("there is no rarog beside {}: build it with `cargo build`", own.display()))
}

/// Sends a signal by its name to a process that the caller has started.
pub fn signal(pid: u32, name: &str) {
    assert!(kill(&pid.to_string(), name), "cannot send {name} to {pid}");
}

/// Kills what is left of a process group whose leader the caller has started.
pub fn kill_group(leader: u32) {
    kill(&format!("-{leader}"), "KILL");
}

/// Uses the shell's built-in, because minimal systems have no `kill` program.
fn kill(target: &str, signal: &str) -> bool {
    let status = Command::new("sh").args(["-c", &format!("kill -s {signal} -- {target}")]).status();
    status.is_ok_and(|status| status.success())
}

/// Returns the peak resident memory of a running process, on Linux.
pub fn peak_mebibytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    peak.map(|kib: u64| kib >> 10)
}
