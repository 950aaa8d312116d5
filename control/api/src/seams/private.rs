//! Owner-only files and directories, for data such as keys, passwords and events.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

/// Returns options that create new files with owner-only permissions.
pub fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Writes a file.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    options().create(true).truncate(true).write(true).open(path)?.write_all(content)
}

/// Creates a directory and its missing parents. An existing directory keeps its mode, which may be intentional.
pub fn folder(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Restricts a directory that only rarog uses to its owner.
pub fn restrict_folder(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    Ok(())
}
