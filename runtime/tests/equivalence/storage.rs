//! Keeps the newest incremental checkpoint of a run in memory.

use crate::activity::Activity;
use parking_lot::Mutex;
use rarog_runtime::checkpoint::{CheckpointStorage, SharedContent, StorageError, StorageTask, StoredHook};
use rarog_runtime::clock::Clock;
use std::sync::Arc;
use std::thread;

pub struct Storage {
    pub activity: Arc<Activity>,
    pub clock: Clock,
    pub newest: Mutex<Option<SharedContent>>,
}

impl CheckpointStorage for Storage {
    fn is_incremental(&self) -> bool {
        true
    }

    fn clock(&self) -> Clock {
        self.clock.clone()
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        let activity = self.activity.clone();
        activity.update(|state| state.tasks += 1);
        thread::spawn(move || {
            task();
            activity.update(|state| state.tasks -= 1);
        });
        Ok(())
    }

    fn put(&self, _chunk: u64, mut content: SharedContent, done: StoredHook) {
        let mut newest = self.newest.lock();
        for block in content.blocks.iter_mut().filter(|block| block.bytes.is_none()) {
            *block = newest.iter().flat_map(|of| &of.blocks).find(|stored| stored.hash == block.hash).unwrap().clone();
        }
        *newest = Some(content);
        drop(newest);
        done(Ok(()));
    }

    fn needs(&self) -> String {
        String::new()
    }
}
