//! Loads a table from a file, and reloads it once the file has changed and is stable again.
//!
//! Invariant: contents are returned only if the file did not change during the read.

use crate::access::Resource;
use crate::connector::SourceHooks;
use crate::error::{OpenError, ReadError, TransportError};
use crate::poll::repeat::{self, FETCH_TIMEOUT, TableOrigin};
use crate::poll::{PollSetup, PolledSource, PolledText, TEXT_LIMIT_BYTES};
use crate::text::LineFormat;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The default poll interval, and the maximum debounce time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct TableFile {
    pub(super) path: PathBuf,
    pub(super) format: Option<LineFormat>,
}

impl PollSetup for TableFile {
    fn describe(&self) -> String {
        self.path.display().to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        vec![Resource::File(&self.path)]
    }

    fn file(&self) -> Option<(&Path, Option<LineFormat>)> {
        Some((&self.path, self.format))
    }

    fn open(
        self: Box<Self>,
        refresh: Option<Duration>,
        hooks: SourceHooks,
    ) -> Result<Box<dyn PolledSource>, OpenError> {
        let seen = stamp(&self.path).and_then(|stamp| File::open(&self.path).map(|_| stamp));
        let seen = seen.map_err(|error| ReadError { path: self.path.clone(), error })?;
        let refresh = refresh.unwrap_or(POLL_INTERVAL);
        let watched = WatchedFile { file: *self, debounce: refresh.min(POLL_INTERVAL), seen, delivered: None };
        repeat::start(watched, refresh, FETCH_TIMEOUT, hooks)
    }
}

/// The metadata used to detect changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    modified: SystemTime,
    bytes: u64,
    #[cfg(unix)]
    inode: u64,
}

struct WatchedFile {
    file: TableFile,
    /// How long the file must be unchanged before it is read.
    debounce: Duration,
    /// The stamp at the last poll.
    seen: FileStamp,
    delivered: Option<FileStamp>,
}

impl TableOrigin for WatchedFile {
    async fn fetch(&mut self) -> Result<Option<PolledText>, TransportError> {
        loop {
            let now = self.on_disk(stamp).await?;
            if self.delivered == Some(now) {
                return Ok(None);
            }
            if std::mem::replace(&mut self.seen, now) == now
                && let Some(bytes) = self.on_disk(move |path| read_unchanged(path, now)).await?
            {
                self.delivered = Some(now);
                return Ok(Some(PolledText { bytes: bytes.into(), format: self.file.format }));
            }
            tokio::time::sleep(self.debounce).await;
        }
    }

    fn forget(&mut self) {
        self.delivered = None;
    }
}

impl WatchedFile {
    /// Runs file I/O on the blocking pool, so that a slow disk does not stall connections.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ReadError> {
        let path = self.file.path.clone();
        let done = tokio::task::spawn_blocking(move || work(&path)).await.unwrap_or_else(|error| Err(error.into()));
        done.map_err(|error| ReadError { path: self.file.path.clone(), error })
    }
}

fn stamp(path: &Path) -> io::Result<FileStamp> {
    let found = fs::metadata(path)?;
    if !found.is_file() {
        return Err(io::Error::other("a table needs a regular file"));
    }
    if found.len() > TEXT_LIMIT_BYTES as u64 {
        return Err(io::Error::other(format!("a table's file must not exceed {} MiB", TEXT_LIMIT_BYTES >> 20)));
    }
    Ok(FileStamp {
        modified: found.modified()?,
        bytes: found.len(),
        #[cfg(unix)]
        inode: std::os::unix::fs::MetadataExt::ino(&found),
    })
}

/// Reads the file. Returns `None` if it changed during the read.
fn read_unchanged(path: &Path, before: FileStamp) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::with_capacity(before.bytes as usize);
    File::open(path)?.take(TEXT_LIMIT_BYTES as u64).read_to_end(&mut bytes)?;
    Ok((stamp(path)? == before).then_some(bytes))
}
