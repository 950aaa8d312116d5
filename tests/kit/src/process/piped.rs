//! Runs the binary with a timeout, so a hang fails with the command in the message.

use super::binary;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

/// A run takes milliseconds. The margin is for heavily loaded hosts.
pub const LIMIT: Duration = Duration::from_secs(60);

/// The exit code and output of a process.
#[derive(Debug)]
pub struct Finished {
    /// `None` if the process was killed by a signal.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// Checks the exit code.
    #[track_caller]
    pub fn exits(self, code: i32) -> Finished {
        assert_eq!(self.code, Some(code), "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr);
        self
    }

    /// Asserts that stderr contains all of `parts`.
    #[track_caller]
    pub fn stderr_has(self, parts: &[&str]) -> Finished {
        for part in parts {
            assert!(self.stderr.contains(part), "stderr should contain {part}:\n{}", self.stderr);
        }
        self
    }
}

/// Runs `rarog` in `folder` with the given arguments and standard input.
pub fn rarog(folder: &Path, args: &[String], stdin: Vec<u8>) -> Result<Finished, String> {
    let mut child = start(folder, args)?;
    let mut pipe = child.stdin.take().expect("stdin is piped");
    // A broken pipe is fine: the process need not read its input.
    thread::spawn(move || drop(pipe.write_all(&stdin)));
    let stdout = drain(child.stdout.take().expect("stdout is piped"));
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    finish(child, &args.join(" "), &stdout, &stderr)
}

/// Starts `rarog` with all three standard streams piped.
pub fn start(folder: &Path, args: &[String]) -> Result<Child, String> {
    Command::new(binary())
        .args(args)
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot start {}: {error}", binary().display()))
}

/// Waits for a process whose streams are being drained to exit.
pub fn finish(
    mut child: Child,
    what: &str,
    stdout: &Receiver<Vec<u8>>,
    stderr: &Receiver<Vec<u8>>,
) -> Result<Finished, String> {
    let (Ok(stdout), Ok(stderr)) = (stdout.recv_timeout(LIMIT), stderr.recv_timeout(LIMIT)) else {
        // The process may have exited by now. Reap it either way.
        drop(child.kill());
        drop(child.wait());
        return Err(format!("rarog {what} did not end within {LIMIT:?}"));
    };
    let status = child.wait().map_err(|error| format!("cannot wait for rarog: {error}"))?;
    Ok(Finished { code: status.code(), stdout: utf8(stdout)?, stderr: utf8(stderr)? })
}

/// Reads a stream to EOF on a background thread.
pub fn drain(mut pipe: impl Read + Send + 'static) -> Receiver<Vec<u8>> {
    let (send, receive) = channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        drop(pipe.read_to_end(&mut bytes));
        send.send(bytes)
    });
    receive
}

fn utf8(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(bytes).map_err(|error| format!("rarog wrote invalid UTF-8: {error}"))
}
