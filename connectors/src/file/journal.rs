//! An undo log for sinks that write to many files, including files that no checkpoint records.
//!
//! Before the first write to a file after a barrier, its length is logged and synced. A run that resumes from a
//! checkpoint truncates the files that were logged after that checkpoint's barrier. Each line is a JSON array:
//! `[since, path, length, inode]`, where `since` is the first chunk after the barrier and `length` is null for a new file.

use super::{private_file, sync_name};
use crate::access::{AccessPolicy, Resource};
use crate::connector::FileRecovery;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Obsolete entries that the file may have before it is rewritten.
const OBSOLETE_ENTRIES: usize = 4096;

type Entry = (u64, String, Option<u64>, u64);

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    file: File,
    /// The entries that a resumed run may need, in order.
    entries: Vec<Entry>,
    /// Entries in the file.
    written: usize,
    since: u64,
    /// The files that have an entry for `since`.
    logged: HashSet<Arc<str>>,
    /// The first chunk after the newest stored checkpoint.
    stored: u64,
    /// Whether the file may have entries since chunk 0.
    has_start: bool,
}

impl Journal {
    /// Undoes what was written after the checkpoint, and starts an empty journal.
    pub fn recover(path: PathBuf, recovery: &FileRecovery, policy: &AccessPolicy) -> io::Result<Journal> {
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            text => text?,
        };
        // A torn last line was not synced, so its file was not written.
        let entries: Vec<Entry> =
            text.split(|byte| *byte == b'\n').map_while(|line| serde_json::from_slice(line).ok()).collect();
        let since = recovery.next_chunk;
        // Without a checkpoint, only a run that never had one is undone.
        let is_resumed = !recovery.starts_fresh && (since > 0 || entries.first().is_some_and(|entry| entry.0 == 0));
        let (kept, undone) = entries.split_at(if is_resumed { entries.partition_point(|of| of.0 < since) } else { 0 });
        if is_resumed {
            // Other programs may be able to write to the directory of the journal.
            let is_allowed = |entry: &&Entry| policy.check(Resource::File(Path::new(&entry.1))).is_ok();
            for entry in undone.iter().rev().filter(is_allowed) {
                undo(entry)?;
            }
        }
        let file = rewrite(&path, kept)?;
        let entries = kept.to_vec();
        Ok(Journal {
            path,
            file,
            written: entries.len(),
            entries,
            since,
            logged: HashSet::new(),
            stored: since,
            has_start: true,
        })
    }

    /// Covers a single file until the first checkpoint records its length. Returns `None` if there is a checkpoint, or no
    /// directory for the journal.
    pub fn until_checkpoint(file: &Path, recovery: &FileRecovery) -> io::Result<Option<Journal>> {
        let (Some(folder), Some(name)) = (&recovery.folder, file.to_str()) else { return Ok(None) };
        let mut checksum = flate2::Crc::new();
        checksum.update(format!("{}\n{name}", recovery.pipeline).as_bytes());
        let path = folder.join(format!(".rarog-{:08x}.journal", checksum.sum()));
        if recovery.next_chunk > 0 {
            _ = fs::remove_file(path);
            return Ok(None);
        }
        fs::create_dir_all(folder)?;
        let mut journal = Journal::recover(path, recovery, &AccessPolicy::default())?;
        journal.log(std::iter::once(&name.into()))?;
        Ok(Some(journal))
    }

    /// Logs the lengths of those files that have not been written since the last barrier.
    pub fn log<'p>(&mut self, paths: impl Iterator<Item = &'p Arc<str>>) -> io::Result<()> {
        let first = self.entries.len();
        for path in paths.filter(|path| self.logged.insert(Arc::clone(path))) {
            let found = match fs::metadata(&**path) {
                Ok(found) if found.is_file() => Some(found),
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                // Such a path cannot be appended to, or cannot be truncated.
                _ => continue,
            };
            let length = found.as_ref().map(MetadataExt::size);
            let inode = found.map_or(0, |found| found.ino());
            self.entries.push((self.since, path.to_string(), length, inode));
        }
        if first < self.entries.len() {
            self.written += self.entries.len() - first;
            self.file.write_all(&lines(&self.entries[first..]))?;
            self.file.sync_data()?;
        }
        Ok(())
    }

    pub fn barrier(&mut self, chunk: u64) {
        self.since = chunk + 1;
        self.logged.clear();
    }

    /// Keeps the entries for the previous checkpoint, too, since a run falls back to it if the newest is damaged.
    pub fn stored(&mut self, chunk: u64) -> io::Result<()> {
        let previous = std::mem::replace(&mut self.stored, chunk + 1);
        self.entries.retain(|entry| entry.0 >= previous);
        // Entries since chunk 0 must go: they would undo the whole run if its checkpoints were deleted.
        let drops_start = previous > 0 && std::mem::take(&mut self.has_start);
        if drops_start || self.written > 2 * self.entries.len() + OBSOLETE_ENTRIES {
            self.file = rewrite(&self.path, &self.entries)?;
            self.written = self.entries.len();
        }
        Ok(())
    }

    /// Removes the journal if the newest checkpoint covers all outputs.
    pub fn close(self) -> io::Result<()> {
        if self.entries.iter().all(|entry| entry.0 < self.stored) { fs::remove_file(&self.path) } else { Ok(()) }
    }
}

fn undo((_, path, length, inode): &Entry) -> io::Result<()> {
    let undone = match length {
        None => fs::remove_file(path).and_then(|()| sync_name(Path::new(path))),
        Some(length) => File::options().write(true).open(path).and_then(|file| {
            let found = file.metadata()?;
            // Leave a file alone if it was rotated or truncated since then.
            if found.ino() == *inode && found.len() > *length {
                file.set_len(*length)?;
                file.sync_data()?;
            }
            Ok(())
        }),
    };
    match undone {
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
            Err(io::Error::new(error.kind(), format!("cannot truncate {path} to its checkpoint: {error}")))
        }
        _ => Ok(()),
    }
}

fn lines(entries: &[Entry]) -> Vec<u8> {
    let line = |entry| serde_json::to_string(entry).expect("strings and numbers can be serialized") + "\n";
    entries.iter().map(line).collect::<String>().into_bytes()
}

fn rewrite(path: &Path, entries: &[Entry]) -> io::Result<File> {
    let temporary = path.with_extension("tmp");
    let mut file = private_file().write(true).create(true).truncate(true).open(&temporary)?;
    file.write_all(&lines(entries))?;
    file.sync_data()?;
    fs::rename(&temporary, path)?;
    sync_name(path)?;
    Ok(file)
}
