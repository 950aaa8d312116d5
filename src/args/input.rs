//! A value of `--input`: a path, optionally after an event type and `=`.

use rarog_connectors::file_input::FileSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

pub struct InputArg<'a> {
    pub event: Option<&'a str>,
    pub path: &'a Path,
}

impl<'a> InputArg<'a> {
    /// The value is a path if that exists in `folder`, or matches files there, as `year=2026/*.parquet` may.
    pub fn parse(value: &'a Path, folder: &Path) -> InputArg<'a> {
        let whole = folder.join(value);
        match split(value) {
            Some(typed) if whole.symlink_metadata().is_err() && FileSet::expand(&whole) == [whole.clone()] => typed,
            _ => InputArg { event: None, path: value },
        }
    }

    /// Returns the value for a path that is relative to `folder`.
    pub fn relative_to(&self, folder: &Path) -> PathBuf {
        let mut value = OsString::from(self.event.map(|event| format!("{event}=")).unwrap_or_default());
        value.push(folder.join(self.path));
        value.into()
    }
}

fn split(value: &Path) -> Option<InputArg<'_>> {
    let bytes = value.as_os_str().as_bytes();
    let at = bytes.iter().position(|byte| *byte == b'=')?;
    let event = str::from_utf8(&bytes[..at]).ok()?;
    let path = Path::new(OsStr::from_bytes(&bytes[at + 1..]));
    let is_name = !event.is_empty() && event.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
    (is_name && at + 1 < bytes.len()).then_some(InputArg { event: Some(event), path })
}
