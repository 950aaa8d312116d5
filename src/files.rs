//! File helpers whose errors name the file, the cause and a fix.

use rarog_engine::sources;
pub use rarog_runtime::files::{cannot_read, cannot_write, is_stdin};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The configuration files that this process has read. They may hold keys.
pub static CONFIG_FILES: OnceLock<Vec<PathBuf>> = OnceLock::new();

/// Reads a program, where `-` is standard input.
pub fn read_program(path: &Path) -> Result<String, String> {
    if is_stdin(path) { sources::read_text(path, io::stdin().lock()) } else { sources::read_file(path) }
}

/// Returns the user's configuration directory, if it can be determined.
pub fn settings_folder() -> Option<PathBuf> {
    user_folder("XDG_CONFIG_HOME", ".config")
}

/// Returns the directory in which runs without `--checkpoint-dir` persist their state.
pub fn state_folder() -> Option<PathBuf> {
    user_folder("XDG_STATE_HOME", ".local/state")
}

fn user_folder(variable: &str, in_home: &str) -> Option<PathBuf> {
    let folder = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(folder(variable).or_else(|| Some(folder("HOME")?.join(in_home)))?.join("rarog"))
}

/// Raises the soft limit of open files to the hard one. If that is refused, an error names the limit when it is reached.
pub fn raise_open_limit() {
    // macOS reports no hard limit, but may refuse more than its `OPEN_MAX`.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |limit| setrlimit(Resource::Nofile, Rlimit { current: limit, maximum });
    if raise(maximum).is_err() && current.is_some_and(|current| current < OPEN_MAX) {
        _ = raise(Some(OPEN_MAX));
    }
}
