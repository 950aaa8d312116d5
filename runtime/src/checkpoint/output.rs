//! Standard output in checkpoints.

use crate::checkpoint::error::OutputLoss;
use crate::output::position::{OutputPosition, TruncationError, position, truncate_to};
use parking_lot::Mutex;
use rarog_connectors::file::private_file;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// Standard output, which can be synced and truncated if it is a regular file.
pub struct StandardOutput {
    file: Option<File>,
    /// The first sync error. The kernel reports it only once, but the data stays lost.
    failure: Mutex<Option<Arc<io::Error>>>,
}

impl StandardOutput {
    /// The standard output of this process. All pipelines share it, so that all of them see a sync error.
    pub fn of_process() -> Arc<StandardOutput> {
        static OUTPUT: OnceLock<Arc<StandardOutput>> = OnceLock::new();
        let open = || {
            let file = io::stdout().as_fd().try_clone_to_owned().map(File::from).ok();
            let file = file.filter(|file| file.metadata().is_ok_and(|metadata| metadata.is_file()));
            Arc::new(StandardOutput { file, failure: Mutex::default() })
        };
        OUTPUT.get_or_init(open).clone()
    }

    /// Its current length. Flush buffered results first.
    pub fn position(&self) -> Option<OutputPosition> {
        position(self.file.as_ref()?, "")
    }

    /// Covers the time before the first checkpoint. Stores its length in `mark`, or truncates it to the length that an
    /// interrupted run has stored there. Returns the number of bytes removed.
    pub(crate) fn rewind(&self, mark: &Path) -> io::Result<u64> {
        let Some((file, now)) = self.file.as_ref().zip(self.position()) else { return Ok(0) };
        let stored = fs::read(mark).ok().and_then(|json| serde_json::from_slice::<OutputPosition>(&json).ok());
        if let Some(stored) = stored.filter(|stored| stored.file == now.file && stored.length <= now.length) {
            file.set_len(stored.length)?;
            return Ok(now.length - stored.length);
        }
        let mut written = private_file().write(true).create(true).truncate(true).open(mark)?;
        written.write_all(&serde_json::to_vec(&now)?)?;
        written.sync_all()?;
        mark.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())?;
        Ok(0)
    }

    /// Syncs it to disk. After one error, every later call fails too.
    pub fn sync(&self) -> Result<(), OutputLoss> {
        let Some(file) = &self.file else { return Ok(()) };
        // Held during the sync: the kernel would report an error to only one of two concurrent calls.
        let mut failure = self.failure.lock();
        if failure.is_none() {
            *failure = file.sync_data().err().map(Arc::new);
        }
        failure.clone().map_or(Ok(()), |error| Err(OutputLoss::StandardOutput(error)))
    }

    /// Truncates it to its length at a checkpoint.
    pub fn truncate_to(&self, to: &OutputPosition) -> Result<(), TruncationError> {
        truncate_to(self.file.as_ref().ok_or(TruncationError::NotAFile)?, "standard output", to)
    }
}
