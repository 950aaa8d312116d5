//! Work that a server leaves to another process of its binary, so that it can be limited and ended.

use crate::exit;
use rarog_server::executor::memory::resident_bytes;
use std::io;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the command for this binary, with pipes for its input and output.
pub fn command() -> io::Result<Command> {
    // This link still works after an upgrade has replaced the file.
    let binary = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut command = Command::new(binary);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    Ok(command)
}

/// Ends the process once its resident memory exceeds `bytes`. macOS enforces no resource limit on mapped memory.
pub fn limit_memory(bytes: u64) -> io::Result<()> {
    let watch = move || {
        while resident_bytes().is_none_or(|resident| resident <= bytes) {
            thread::sleep(MEMORY_CHECK_INTERVAL);
        }
        say_line!("rarog: the limit of {} MiB of memory is exceeded", bytes >> 20);
        std::process::exit(exit::FAILED.into())
    };
    thread::Builder::new().name("memory-limit".into()).spawn(watch).map(drop)
}
