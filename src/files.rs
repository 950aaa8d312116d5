//! File helpers whose errors name the file, the cause and a fix.

use rarog_lang::limits::PROGRAM_BYTES;
pub use rarog_runtime::files::{cannot_read, cannot_write, is_stdin};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Reads a program, where `-` is standard input. An oversized program is read only far enough to report that it is too
/// large.
pub fn read_program(path: &Path) -> Result<String, String> {
    let read = |from: &mut dyn Read| {
        let mut bytes = Vec::new();
        from.take(PROGRAM_BYTES as u64 + 1).read_to_end(&mut bytes).map(|_| bytes)
    };
    let bytes = if is_stdin(path) {
        read(&mut io::stdin().lock())
    } else {
        File::open(path).and_then(|mut file| read(&mut file))
    };
    let bytes = bytes.map_err(|error| cannot_read(path, &error))?;
    if bytes.len() > PROGRAM_BYTES {
        return Ok(String::from_utf8_lossy(&bytes).into_owned());
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = 1 + error.as_bytes()[..error.utf8_error().valid_up_to()].iter().filter(|b| **b == b'\n').count();
        format!("cannot read {}: line {line} is not UTF-8; is it a program? save it as UTF-8", path.display())
    })
}

/// Returns the user's configuration directory, if it can be determined.
pub fn settings_folder() -> Option<PathBuf> {
    user_folder("XDG_CONFIG_HOME", ".config")
}

/// Returns the directory in which runs without a checkpoint directory persist their state.
pub fn state_folder() -> Option<PathBuf> {
    user_folder("XDG_STATE_HOME", ".local/state")
}

fn user_folder(variable: &str, in_home: &str) -> Option<PathBuf> {
    let folder = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(folder(variable).or_else(|| Some(folder("HOME")?.join(in_home)))?.join("rarog"))
}
