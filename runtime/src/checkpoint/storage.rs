//! The storage interface for checkpoints, and the two storages that are local to the process.
//!
//! | destination                          | implementation    | content               |
//! |--------------------------------------|-------------------|-----------------------|
//! | a folder (`rarog run`)               | [`FolderStorage`] | changes, as a log     |
//! | a worker's disk, peers, object store | in the worker     | changes, as blocks    |
//! | memory                               | [`MemoryStorage`] | a copy of all state   |

use crate::checkpoint::chain::SharedContent;
use crate::checkpoint::error::{CheckpointError, StorageError};
use crate::checkpoint::store::CheckpointStore;
use crate::support::clock::Clock;
use parking_lot::Mutex;
use rarog_dataflow::state::spill::SegmentSource;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Called exactly once with the result of [`CheckpointStorage::put`].
pub type StoredHook = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// Blocking work that must not run on a dataflow thread.
pub type StorageTask = Box<dyn FnOnce() + Send>;

/// A destination for the checkpoints of one pipeline.
pub trait CheckpointStorage: Send + Sync {
    /// Whether other workers can resume from it. A stopping pipeline waits for such a storage only until its deadline.
    fn is_shared(&self) -> bool;

    /// The minimum time between two checkpoints, which bounds the requests to a store that charges for them.
    fn min_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// The clock by which its checkpoints are scheduled and dated.
    fn clock(&self) -> Clock {
        Clock::System
    }

    /// Runs `task` on a thread that may block. Must not block the caller, which may be a dataflow thread.
    ///
    /// After an error the checkpoint is skipped. A shared storage must then fail all later calls too, because the
    /// skipped changes are missing from its chain.
    fn spawn(&self, task: StorageTask) -> Result<(), StorageError>;

    /// Stores the checkpoint taken after `chunk` and calls `done`, before returning or later from any thread.
    ///
    /// Called from a [spawned](Self::spawn) task, never concurrently. Success releases acknowledgements, so it must be
    /// reported only once the checkpoint is as durable as this storage can make it.
    fn put(&self, chunk: u64, content: SharedContent, done: StoredHook);

    /// Returns where the spilled segments of stored checkpoints can be read.
    fn segments(&self) -> Option<Arc<dyn SegmentSource>> {
        None
    }

    /// Returns a hint for the user about the storage's requirements.
    fn needs(&self) -> String;

    /// Waits for the threads that the storage owns.
    fn join(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Removes the outputs from the newest checkpoint after all of them were delivered, so that a much later run does not
    /// redeliver them. Storages whose checkpoints are resumed immediately need not do so.
    fn mark_delivered(&self) -> Result<(), CheckpointError> {
        Ok(())
    }
}

const NEEDS_ROOM: &str = "its directory needs free space";

pub struct FolderStorage {
    store: CheckpointStore,
    thread: WriterThread,
}

impl FolderStorage {
    /// Starts the writer thread immediately, so that a run which cannot have one fails before it reads input.
    pub fn start(store: CheckpointStore) -> Result<FolderStorage, StorageError> {
        let thread = WriterThread::default();
        thread.spawn(Box::new(|| {}))?;
        Ok(FolderStorage { store, thread })
    }
}

impl CheckpointStorage for FolderStorage {
    fn is_shared(&self) -> bool {
        false
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        self.thread.spawn(task)
    }

    fn put(&self, chunk: u64, content: SharedContent, done: StoredHook) {
        done(self.store.append(chunk, content, Instant::now()));
    }

    fn segments(&self) -> Option<Arc<dyn SegmentSource>> {
        Some(self.store.segments())
    }

    fn needs(&self) -> String {
        NEEDS_ROOM.into()
    }

    fn join(&self) -> Result<(), StorageError> {
        self.thread.join()
    }

    fn mark_delivered(&self) -> Result<(), CheckpointError> {
        let Some(mut checkpoint) = self.store.newest()?.checkpoint else { return Ok(()) };
        let mut sinks = checkpoint.take_outputs()?;
        if sinks.iter().all(|sink| sink.outputs.is_empty()) {
            return Ok(());
        }
        for sink in &mut sinks {
            sink.outputs.clear();
        }
        checkpoint.add_outputs(sinks);
        self.store.put(&checkpoint).map_err(|error| CheckpointError::write(self.store.folder(), error))
    }
}

/// Persists nothing: a checkpoint lives only as long as its requester keeps it.
#[derive(Default)]
pub struct MemoryStorage {
    thread: WriterThread,
}

impl CheckpointStorage for MemoryStorage {
    fn is_shared(&self) -> bool {
        false
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        self.thread.spawn(task)
    }

    fn put(&self, _chunk: u64, _content: SharedContent, done: StoredHook) {
        done(Ok(()));
    }

    fn needs(&self) -> String {
        NEEDS_ROOM.into()
    }

    fn join(&self) -> Result<(), StorageError> {
        self.thread.join()
    }
}

/// A thread that runs tasks in order. It starts with the first task.
#[derive(Default)]
struct WriterThread(Mutex<Option<(Sender<StorageTask>, JoinHandle<()>)>>);

impl WriterThread {
    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        let mut running = self.0.lock();
        let (tasks, _) = match &mut *running {
            Some(running) => running,
            None => {
                let (tasks, queue) = channel::<StorageTask>();
                let run = move || {
                    for task in queue {
                        task();
                    }
                };
                let thread = thread::Builder::new().name("checkpoint".into()).spawn(run);
                running.insert((tasks, thread.map_err(StorageError::Spawn)?))
            }
        };
        // Sending fails only after the thread has panicked, which `join` reports.
        _ = tasks.send(task);
        Ok(())
    }

    fn join(&self) -> Result<(), StorageError> {
        let Some((tasks, thread)) = self.0.lock().take() else { return Ok(()) };
        drop(tasks);
        thread.join().map_err(|_| StorageError::Panicked)
    }
}
