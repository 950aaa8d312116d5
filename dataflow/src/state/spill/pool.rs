//! The memory budget that the pipelines of a process share, and one pipeline's access to the disk.

use super::block::Block;
use super::directory::SpillDirectory;
use super::segment::{ReadError, Segment, SegmentFile, SegmentHash};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The budget for the resident keys of all operators that can spill.
#[derive(Debug)]
pub struct SpillPool {
    budget: u64,
    directory: SpillDirectory,
    used: AtomicU64,
    users: AtomicU64,
}

impl SpillPool {
    /// `budget` is in bytes. Files are created in `directory`, without names.
    pub fn new(budget: u64, directory: PathBuf) -> Arc<SpillPool> {
        SpillPool::in_directory(budget, SpillDirectory::shared(directory))
    }

    pub fn in_directory(budget: u64, directory: SpillDirectory) -> Arc<SpillPool> {
        let (used, users) = Default::default();
        Arc::new(SpillPool { budget, directory, used, users })
    }

    pub(crate) fn budget(&self) -> u64 {
        self.budget
    }

    pub fn directory(&self) -> &SpillDirectory {
        &self.directory
    }

    pub(crate) fn equal_share(&self) -> u64 {
        self.budget / self.users.load(Relaxed).max(1)
    }

    pub(crate) fn is_far_exceeded(&self) -> bool {
        self.used.load(Relaxed) / 2 >= self.budget
    }
}

/// One operator's part of the budget.
pub(crate) struct BudgetShare {
    pool: Arc<SpillPool>,
    bytes: u64,
}

impl BudgetShare {
    pub fn new(pool: Arc<SpillPool>) -> BudgetShare {
        pool.users.fetch_add(1, Relaxed);
        BudgetShare { pool, bytes: 0 }
    }

    /// Records the operator's memory, and returns how much of it to free. Operators above an equal share free theirs
    /// first, and a very small one never does.
    pub fn update(&mut self, bytes: u64) -> u64 {
        let SpillPool { budget, used, .. } = &*self.pool;
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        let used = used.fetch_add(change, Relaxed).wrapping_add(change);
        let equal = self.pool.equal_share();
        let beyond_share = used.saturating_sub(budget - budget / 16).min(bytes.saturating_sub(equal));
        beyond_share.max(used.saturating_sub(*budget).min(bytes.saturating_sub(equal / 8)))
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, Relaxed);
        self.pool.users.fetch_sub(1, Relaxed);
    }
}

/// Writes and reads the segments of one pipeline. Without a pool, nothing is evicted and new segments stay in memory.
#[derive(Default)]
pub struct RunSpill {
    pool: Option<Arc<SpillPool>>,
    /// Set when the run ends. Until then, an unavailable source is retried.
    halted: Mutex<Option<Arc<AtomicBool>>>,
    is_blocked: AtomicBool,
    is_reported: AtomicBool,
    /// The segments that could not be written, and why.
    unwritten: Mutex<(Vec<Weak<Segment>>, String)>,
    /// Why a read is waiting.
    unavailable: Mutex<Option<String>>,
    /// The restored blocks by their first segment. Peers share those that a rescale has split between them.
    restored: Mutex<HashMap<SegmentHash, Weak<Block>>>,
}

impl fmt::Debug for RunSpill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunSpill").field("pool", &self.pool).finish_non_exhaustive()
    }
}

impl RunSpill {
    pub fn new(pool: Option<Arc<SpillPool>>) -> Arc<RunSpill> {
        Arc::new(RunSpill { pool, ..RunSpill::default() })
    }

    pub fn pool(&self) -> Option<&Arc<SpillPool>> {
        self.pool.as_ref()
    }

    pub(crate) fn set_halted(&self, halted: Option<Arc<AtomicBool>>) {
        *self.halted.lock() = halted;
    }

    fn is_running(&self) -> bool {
        self.halted.lock().as_ref().is_some_and(|halted| !halted.load(Relaxed))
    }

    /// Returns why the pipeline cannot continue at the moment.
    pub fn problem(&self) -> Option<String> {
        let paused = || {
            let error = self.write_error();
            format!("its input is paused, because {error}; it continues when that disk is writable and has free space")
        };
        self.is_blocked().then(paused).or_else(|| self.unavailable.lock().clone())
    }

    pub(crate) fn write_error(&self) -> String {
        self.unwritten.lock().1.clone()
    }

    /// Returns whether segments wait in memory for disk space.
    #[inline]
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Relaxed)
    }

    /// Returns true once each time that it is blocked.
    pub(crate) fn is_first_report(&self) -> bool {
        !self.is_reported.swap(true, Relaxed)
    }

    pub(super) fn write(&self, segment: &Arc<Segment>, file: &mut SegmentFile) {
        let Some(pool) = &self.pool else { return };
        if let Err(error) = segment.write(&pool.directory, file) {
            let mut unwritten = self.unwritten.lock();
            unwritten.0.push(Arc::downgrade(segment));
            unwritten.1 = format!("its state cannot be written to {}: {error}", pool.directory.path().display());
            self.is_blocked.store(true, Relaxed);
        }
    }

    /// Retries the segments that could not be written. Returns whether all are on disk.
    pub(crate) fn retry_writes(&self) -> bool {
        let Some(pool) = &self.pool else { return true };
        let mut unwritten = self.unwritten.lock();
        let mut file = SegmentFile::default();
        while let Some(segment) = unwritten.0.last() {
            if segment.upgrade().is_some_and(|segment| segment.write(&pool.directory, &mut file).is_err()) {
                return false;
            }
            unwritten.0.pop();
        }
        self.is_blocked.store(false, Relaxed);
        self.is_reported.store(false, Relaxed);
        true
    }

    /// Retries a read while its source is unavailable, until the run ends.
    pub(super) fn retrying<T>(&self, read: impl Fn() -> Result<T, ReadError>) -> Result<T, ReadError> {
        let mut result = read();
        while let Err(ReadError::Unavailable(reason)) = &result
            && self.is_running()
        {
            *self.unavailable.lock() = Some(format!("waiting for a part of its state: {reason}"));
            thread::sleep(RETRY_DELAY);
            result = read();
            if !matches!(result, Err(ReadError::Unavailable(_))) {
                *self.unavailable.lock() = None;
            }
        }
        result
    }

    /// Returns this run's own instance of a block from a snapshot, so that the snapshot does not keep its files.
    pub(super) fn adopt(&self, block: &Block) -> Arc<Block> {
        let mut restored = self.restored.lock();
        let known = restored.entry(block.segments.first().map_or((0, 0), |first| first.hash())).or_default();
        known.upgrade().filter(|known| **known == *block).unwrap_or_else(|| {
            let own = Arc::new(block.duplicate());
            *known = Arc::downgrade(&own);
            own
        })
    }

    /// Copies segments from their sources to the local disk in the background. A damaged one fails when it is needed.
    pub(super) fn prefetch(self: &Arc<RunSpill>, segments: Vec<Weak<Segment>>) {
        if segments.is_empty() || self.pool.is_none() {
            return;
        }
        let this = self.clone();
        let fetch = move || {
            let mut file = SegmentFile::default();
            for segment in segments.iter().filter(|segment| segment.upgrade().is_some_and(|of| of.claim_prefetch())) {
                // A merge may drop it meanwhile.
                while let Some(segment) = segment.upgrade().filter(|segment| segment.is_absent()) {
                    if !this.is_running() {
                        return;
                    }
                    match (!this.is_blocked()).then(|| segment.fetch()) {
                        Some(Ok(())) => this.write(&segment, &mut file),
                        Some(Err(ReadError::Damaged(_))) => break,
                        Some(Err(ReadError::Unavailable(_))) | None => thread::sleep(RETRY_DELAY),
                    }
                }
            }
        };
        _ = thread::Builder::new().name("state-prefetch".into()).spawn(fetch);
    }
}
