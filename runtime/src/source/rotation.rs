//! Recognizes the files that log rotation leaves beside a followed one.

use rarog_connectors::file::FileSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(super) fn is_compressed(path: &Path) -> bool {
    path.extension().is_some_and(|of| ["gz", "xz", "zst", "bz2"].iter().any(|known| of == *known))
        || rarog_connectors::file::Packing::of_file(path).is_some_and(|packing| packing.columnar().is_some())
}

/// Returns whether `path` is a name that rotation could give to a copy of `original`, such as `app.log.1` or
/// `app-20260131.log`.
pub(super) fn is_rotated_name(path: &Path, original: &Path) -> bool {
    let stem = original.file_stem().unwrap_or_default().as_encoded_bytes();
    let suffix = path.file_name().unwrap_or_default().as_encoded_bytes().strip_prefix(stem);
    path != original && path.parent() == original.parent() && matches!(suffix, Some([b'.' | b'-' | b'_', ..]))
}

/// Returns possible rotated copies of `path`: files in its directory that start with its stem or satisfy `wanted`.
pub(super) fn siblings(set: &FileSet, path: &Path, wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let stem = path.file_stem().unwrap_or_default().as_encoded_bytes();
    let entries = Path::new(".").join(folder).read_dir().into_iter().flatten().flatten();
    let paths =
        entries.map(|entry| (entry.file_name().as_encoded_bytes().starts_with(stem), folder.join(entry.file_name())));
    let paths =
        paths.filter(|(is_similar, path)| (*is_similar || wanted(path)) && path.is_file() && set.check(path).is_ok());
    paths.map(|(_, path)| path).collect()
}

/// Returns whether `path` is a rotated name that adds only a number or a date, so that it is hardly another log.
pub(super) fn is_numbered_name(path: &Path, original: &Path) -> bool {
    let words = |path: &Path| {
        let name = if is_compressed(path) { path.file_stem() } else { path.file_name() };
        name.unwrap_or_default().to_string_lossy().replace(|c: char| c.is_ascii_digit() || ".-_".contains(c), "")
    };
    is_rotated_name(path, original) && words(path) == words(original)
}

/// Falls back to the modification time.
pub(super) fn created(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|found| found.created().or_else(|_| found.modified())).ok()
}
