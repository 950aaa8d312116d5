//! A `Disk` backed by a directory.
//!
//! Invariant: one process owns the directory at a time, and writes reported as durable survive a power failure.

use crate::seams::{Disk, private};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Name of the directory's lock file.
const LOCK: &str = "lock";

/// Maximum number of concurrent file flushes.
const FLUSHES: usize = 4;

/// File name suffix of temporary files.
const UNFINISHED: &str = ".unfinished";

/// The size of the file that tests whether the folder is writable.
const PROBE_BYTES: usize = 16 << 10;

/// A failed write is reported for this long, even if the smaller probe succeeds.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);

/// Why a folder cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FolderError {
    /// Another process holds the lock.
    #[error(
        "the folder {folder} is in use by another process: stop that one, or give this one a folder of its own",
        folder = .0.display()
    )]
    InUse(PathBuf),
    /// The directory cannot be created or written to.
    #[error("the folder {folder} cannot be used: {source}", folder = .folder.display())]
    Io { folder: PathBuf, source: io::Error },
}

/// Durably creates a directory and its missing parents.
fn create_folder(folder: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<&Path> = folder.ancestors().take_while(is_missing).collect();
    private::folder(folder)?;
    let above = |path: &Path| match path.parent() {
        Some(above) if !above.as_os_str().is_empty() => sync_folder(above),
        _ => sync_folder(Path::new(".")),
    };
    missing.into_iter().try_for_each(above)
}

/// Syncs a directory's entries to disk.
fn sync_folder(folder: &Path) -> io::Result<()> {
    // Only some platforms can open a directory as a file. On those, its entries are durable only after this sync.
    if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
}

/// An exclusively locked directory.
pub struct FolderDisk {
    folder: PathBuf,
    /// Files that are being appended to, by name.
    open: Mutex<BTreeMap<String, Arc<File>>>,
    /// Sequence number of the next temporary file, since several may target the same name.
    next: AtomicU64,
    /// The last write that failed.
    failure: Mutex<Option<(Instant, String)>>,
    /// Kept open to hold the lock.
    _lock: File,
}

impl FolderDisk {
    /// Opens and locks a directory, creating it if it is missing.
    pub fn open(folder: &Path) -> Result<FolderDisk, FolderError> {
        let failed = |source| FolderError::Io { folder: folder.to_owned(), source };
        create_folder(folder).map_err(failed)?;
        let path = folder.join(LOCK);
        let lock = private::options().create(true).truncate(false).write(true).open(path).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(FolderError::InUse(folder.to_owned())),
            Err(TryLockError::Error(source)) => return Err(failed(source)),
        }
        let disk = FolderDisk {
            folder: folder.to_owned(),
            open: Mutex::default(),
            next: AtomicU64::new(0),
            failure: Mutex::default(),
            _lock: lock,
        };
        disk.sweep().map_err(failed)?;
        Ok(disk)
    }

    /// Removes temporary files left by a killed process.
    fn sweep(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().ends_with(UNFINISHED) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        debug_assert!(!name.contains(['/', '\\']) && !name.ends_with(UNFINISHED) && name != LOCK, "{name}");
        self.folder.join(name)
    }

    /// A file that is open for appending.
    fn handle(&self, name: &str) -> io::Result<Arc<File>> {
        if let Some(file) = self.open.lock().get(name) {
            return Ok(file.clone());
        }
        let path = self.path(name);
        let is_new = !path.exists();
        let file = Arc::new(private::options().create(true).append(true).open(path)?);
        if is_new {
            self.sync_folder()?;
        }
        self.open.lock().insert(name.to_owned(), file.clone());
        Ok(file)
    }

    /// Writes and syncs the temporary file that will replace `name`.
    fn write_temp(&self, name: &str, number: u64, bytes: &[u8]) -> io::Result<()> {
        let path = self.temp_path(name, number);
        let file = private::options().create(true).truncate(true).write(true).open(path);
        let written = file.and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
        written.inspect_err(|error| *self.failure.lock() = Some((Instant::now(), error.to_string())))
    }

    /// Writes and removes a file. Without a sync, its content normally never reaches the device.
    fn probe(&self) -> io::Result<()> {
        let written = private::write(&self.temp_path("probe", 0), &[0; PROBE_BYTES]);
        self.discard("probe", 0);
        written
    }

    /// Renames the temporary file to `name`. Durable once the directory is synced.
    fn rename_temp(&self, name: &str, number: u64) -> io::Result<()> {
        // The old file must not be appended to any more.
        self.open.lock().remove(name);
        fs::rename(self.temp_path(name, number), self.path(name))
    }

    /// Removes a file if it exists. Durable once the directory is synced.
    fn unlink(&self, name: &str) -> io::Result<bool> {
        self.open.lock().remove(name);
        match fs::remove_file(self.path(name)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn temp_path(&self, name: &str, number: u64) -> PathBuf {
        self.folder.join(format!("{name}.{number}{UNFINISHED}"))
    }

    /// Removes a temporary file to free its space.
    fn discard(&self, name: &str, number: u64) {
        // It may already have been renamed, or never been created.
        _ = fs::remove_file(self.temp_path(name, number));
    }

    fn sync_folder(&self) -> io::Result<()> {
        sync_folder(&self.folder)
    }

    /// Replaces and removes files, numbering the temporary files from `first`.
    fn replace_numbered(&self, first: u64, files: &[(String, Option<Vec<u8>>)]) -> io::Result<()> {
        let mut written: Vec<((&str, u64), &[u8])> = Vec::new();
        for (number, (name, content)) in (first..).zip(files) {
            written.extend(content.as_deref().map(|bytes| ((name.as_str(), number), bytes)));
        }
        let write = |files: &[((&str, u64), &[u8])]| {
            files.iter().try_for_each(|((name, number), bytes)| self.write_temp(name, *number, bytes))
        };
        // Concurrent flushes let the disk batch their work.
        let mut shares = written.chunks(written.len().div_ceil(FLUSHES).max(1));
        let own = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            let spawn = |share| thread::Builder::new().name("flush".into()).spawn_scoped(scope, move || write(share));
            let others = shares.map(spawn).collect::<io::Result<Vec<_>>>()?;
            write(own)?;
            let failed = |_| Err(io::Error::other("a thread has failed"));
            others.into_iter().try_for_each(|other| other.join().unwrap_or_else(failed))
        })?;
        for (number, (name, content)) in (first..).zip(files) {
            match content {
                Some(_) => self.rename_temp(name, number)?,
                None => _ = self.unlink(name)?,
            }
        }
        if files.is_empty() { Ok(()) } else { self.sync_folder() }
    }
}

impl Disk for FolderDisk {
    fn location(&self) -> String {
        self.folder.display().to_string()
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path(name)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read_range(&self, name: &str, range: Range<u32>) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = vec![0; range.len()];
        match File::open(self.path(name)).and_then(|file| file.read_exact_at(&mut bytes, range.start.into())) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        (&*self.handle(name)?).write_all(bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.handle(name)?.sync_data()
    }

    fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        let file = self.handle(name)?;
        file.set_len(length)?;
        file.sync_all()
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let replaced = self.write_temp(name, number, bytes).and_then(|()| self.rename_temp(name, number));
        if replaced.is_err() {
            self.discard(name, number);
        }
        replaced.and_then(|()| self.sync_folder())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.unlink(name)? { self.sync_folder() } else { Ok(()) }
    }

    fn replace_all(&self, files: Vec<(String, Option<Vec<u8>>)>) -> io::Result<()> {
        let first = self.next.fetch_add(files.len() as u64, Ordering::Relaxed);
        let replaced = self.replace_numbered(first, &files);
        if replaced.is_err() {
            for (number, (name, _)) in (first..).zip(&files).filter(|(_, (_, content))| content.is_some()) {
                self.discard(name, number);
            }
        }
        replaced
    }

    fn problem(&self) -> Option<String> {
        let recent = self.failure.lock().clone().filter(|(at, _)| at.elapsed() < FAILURE_MEMORY);
        let error = recent.map(|(_, error)| error).or_else(|| Some(self.probe().err()?.to_string()))?;
        Some(format!("{}: {error}", self.location()))
    }

    fn blocks(&self) -> bool {
        true
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_file() && name != LOCK && !name.ends_with(UNFINISHED) {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{Scratch, assert_fails};

    #[test]
    fn writes_survive_reopen() {
        let scratch = Scratch::new("disk");
        let folder = scratch.join("data");
        let disk = FolderDisk::open(&folder).expect("a free folder");
        assert_eq!(disk.read("log").expect("readable"), None);
        disk.append("log", b"one").expect("writable");
        disk.append("log", b"two").expect("writable");
        disk.truncate("log", 4).expect("writable");
        disk.append("log", b"!").expect("writable");
        disk.sync("log").expect("writable");
        disk.replace("meta", b"m").expect("writable");
        disk.replace("log", b"new").expect("writable");
        disk.append("log", b"er").expect("writable");
        disk.remove("meta").expect("removable");
        disk.remove("meta").expect("removing what is not there is no error");
        drop(disk);
        let disk = FolderDisk::open(&folder).expect("a free folder");
        assert_eq!(disk.read("log").expect("readable").as_deref(), Some(&b"newer"[..]));
        assert_eq!(disk.list().expect("readable"), ["log"]);
    }

    #[test]
    fn replace_all_replaces_and_removes_files() {
        let scratch = Scratch::new("several");
        let folder = scratch.join("data");
        let disk = FolderDisk::open(&folder).expect("a free folder");
        let files = |content: fn(usize) -> Option<Vec<u8>>| (0..9).map(|at| (at.to_string(), content(at))).collect();
        disk.replace_all(Vec::new()).expect("there is nothing to do");
        disk.replace_all(files(|at| Some(vec![at as u8]))).expect("writable");
        disk.replace_all(files(|at| (at % 2 == 0).then(|| vec![at as u8, 1]))).expect("writable");
        assert_eq!(disk.list().expect("readable"), ["0", "2", "4", "6", "8"]);
        assert_eq!(disk.read("6").expect("readable").as_deref(), Some(&[6, 1][..]));
        fs::create_dir(folder.join("1")).expect("a folder stands in the way");
        assert_fails(disk.replace_all(files(|at| Some(vec![at as u8]))), "Is a directory");
        let left = fs::read_dir(&folder).expect("readable").filter_map(Result::ok);
        let left = left.filter(|entry| entry.file_name().to_string_lossy().ends_with(UNFINISHED));
        assert_eq!(left.count(), 0, "temporary files are removed on failure");
    }

    #[test]
    fn concurrent_replaces_are_atomic() {
        let scratch = Scratch::new("at-once");
        let folder = scratch.join("data");
        let disk = FolderDisk::open(&folder).expect("a free folder");
        thread::scope(|scope| {
            for byte in 0..4_u8 {
                let disk = &disk;
                scope.spawn(move || {
                    for length in 1..40 {
                        disk.replace("one", &vec![byte; length * 1000]).expect("writable");
                        let read = disk.read("one").expect("readable").expect("it is there");
                        assert!(read.iter().all(|other| *other == read[0]) && read.len().is_multiple_of(1000));
                    }
                });
            }
        });
    }

    #[cfg(unix)]
    #[test]
    fn files_are_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let scratch = Scratch::new("private");
        let folder = scratch.join("data");
        let disk = FolderDisk::open(&folder).expect("a free folder");
        disk.replace("meta", b"m").expect("writable");
        disk.append("log", b"l").expect("writable");
        for (name, mode) in [("", 0o700), ("meta", 0o600), ("log", 0o600), ("lock", 0o600)] {
            let metadata = fs::metadata(folder.join(name)).expect("it was just made");
            assert_eq!(metadata.permissions().mode() & 0o777, mode, "{name}");
        }
    }

    #[test]
    fn open_locks_directory_and_removes_temp_files() {
        let scratch = Scratch::new("owner");
        let folder = scratch.join("data");
        let disk = FolderDisk::open(&folder).expect("a free folder");
        let refused = FolderDisk::open(&folder).err().expect("it is taken");
        assert!(refused.to_string().contains(&folder.display().to_string()), "{refused}");
        assert!(matches!(refused, FolderError::InUse(_)));
        fs::write(folder.join("meta.unfinished"), "x").expect("writable");
        drop(disk);
        let disk = FolderDisk::open(&folder).expect("the owner is gone");
        assert!(disk.list().expect("readable").is_empty());
        assert!(!folder.join("meta.unfinished").exists());
    }
}
