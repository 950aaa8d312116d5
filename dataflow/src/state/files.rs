//! Temporary files, and user-facing file errors that name the path, the cause and a remedy.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Returns whether a path is `-`, which means standard input.
pub fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Creates a private file without a name, which disappears however the process ends.
pub fn temporary_file() -> io::Result<File> {
    temporary_file_in(&std::env::temp_dir())
}

/// Like [`temporary_file`], on the file system of `directory`.
pub fn temporary_file_in(directory: &Path) -> io::Result<File> {
    let (file, path) = private_file_in(directory)?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Creates a file with a random name that only this user can read.
pub(crate) fn private_file_in(directory: &Path) -> io::Result<(File, PathBuf)> {
    let path = directory.join(format!("rarog-{:016x}", RandomState::new().hash_one(std::process::id())));
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    Ok((options.read(true).write(true).create_new(true).open(&path)?, path))
}

/// Formats a read error with a suggested remedy.
pub fn cannot_read(path: &Path, error: &io::Error) -> String {
    let shown = path.display();
    match error.kind() {
        ErrorKind::NotFound => format!("cannot read {shown}: there is no such file{}", suggestion(path)),
        ErrorKind::IsADirectory => format!("cannot read {shown}: it is a directory; specify a file in it"),
        ErrorKind::PermissionDenied => {
            format!("cannot read {shown}: permission denied; chmod u+r {shown}, if it is yours")
        }
        _ => format!("cannot read {shown}: {error}"),
    }
}

/// Formats a write error with a suggested remedy.
pub fn cannot_write(path: &Path, error: &io::Error) -> String {
    let shown = path.display();
    match error.kind() {
        ErrorKind::NotFound => match path.parent() {
            Some(folder) => format!("cannot write {shown}: there is no directory {0}; mkdir -p {0}", folder.display()),
            None => format!("cannot write {shown}: {error}"),
        },
        ErrorKind::IsADirectory => format!("cannot write {shown}: it is a directory; specify a file name"),
        _ => format!("cannot write {shown}: {error}"),
    }
}

/// Returns a "did you mean" hint for a missing file.
fn suggestion(path: &Path) -> String {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let Ok(entries) = fs::read_dir(folder) else {
        return format!("; there is no directory {} either", folder.display());
    };
    let names: Vec<String> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let wanted = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    match rarog_plan::suggestion::nearest(&wanted, names.iter().map(String::as_str)) {
        Some(name) => format!("; did you mean {}?", path.with_file_name(name).display()),
        None => String::new(),
    }
}
