//! Makes the kernel kill a child process when this process exits, even by SIGKILL.
//!
//! Linux sends the signal when the *thread* that started the child ends, so children are started by the main thread.
#![allow(unsafe_code)]

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the command's process die with this one. On other systems than Linux, it survives if this process gets
/// SIGKILL.
#[cfg(target_os = "linux")]
pub fn tie(command: &mut Command) {
    use std::io::{Error, ErrorKind};
    let parent = std::process::id();
    let set_death_signal = move || {
        // SAFETY: both calls are async-signal-safe, and neither reads nor writes memory of this process.
        let (status, now) = unsafe { (libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL), libc::getppid()) };
        match status {
            0 if now.unsigned_abs() == parent => Ok(()),
            0 => Err(Error::from(ErrorKind::NotConnected)),
            _ => Err(Error::last_os_error()),
        }
    };
    // SAFETY: between fork and exec the closure allocates nothing and takes no lock.
    unsafe { command.pre_exec(set_death_signal) };
    command.process_group(0);
}

/// Runs the command in its own process group, so that it does not receive Ctrl-C.
#[cfg(not(target_os = "linux"))]
pub fn tie(command: &mut Command) {
    command.process_group(0);
}
