//! Keeps the newest incremental checkpoint of a run in memory.

use crate::activity::Activity;
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_dataflow::state::spill::{ReadError, SegmentHash, SegmentRange, SegmentSource};
use rarog_runtime::checkpoint::{
    CheckpointStorage, PartSource, PartStorage, PartsId, SharedContent, SpilledSegments, StorageError, StorageTask,
    StoredHook,
};
use rarog_runtime::support::clock::Clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

pub struct Storage {
    pub activity: Arc<Activity>,
    pub clock: Clock,
    pub newest: Mutex<Option<SharedContent>>,
    pub segments: Arc<StoredSegments>,
    /// Set once a successor has taken `newest`.
    pub is_fenced: AtomicBool,
}

/// The spilled segments of the newest checkpoint. All others are deleted at once.
#[derive(Default)]
pub struct StoredSegments(Mutex<BTreeMap<SegmentHash, Bytes>>);

impl SegmentSource for StoredSegments {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        let segments = self.0.lock();
        let read = |SegmentRange { hash, range }: &SegmentRange| {
            let bytes = segments.get(hash).ok_or_else(|| ReadError::Damaged("the segment has been deleted".into()))?;
            Ok(range.as_ref().map_or(bytes.clone(), |range| bytes.slice(range.start as usize..range.end as usize)))
        };
        ranges.iter().map(read).collect()
    }
}

impl StoredSegments {
    fn collect(&self, spilled: &SpilledSegments) -> Result<BTreeMap<SegmentHash, Bytes>, ReadError> {
        let read = |&hash: &SegmentHash| {
            let whole = [SegmentRange { hash, range: None }];
            Ok((hash, self.read(&whole).or_else(|_| spilled.source.read(&whole))?.remove(0)))
        };
        spilled.hashes.iter().map(read).collect()
    }
}

impl CheckpointStorage for Storage {
    fn is_shared(&self) -> bool {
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
        let segments = match content.spilled.as_ref().map(|spilled| self.segments.collect(spilled)).transpose() {
            Ok(segments) => segments.unwrap_or_default(),
            Err(error) => return done(Err(StorageError::Unavailable(error.to_string()))),
        };
        if let Some(spilled) = &mut content.spilled {
            spilled.source = self.segments.clone();
        }
        let mut newest = self.newest.lock();
        if self.is_fenced.load(Ordering::SeqCst) {
            return done(Err(StorageError::Fenced));
        }
        *self.segments.0.lock() = segments;
        for block in content.blocks.iter_mut().filter(|block| block.bytes.is_none()) {
            *block = newest.iter().flat_map(|of| &of.blocks).find(|stored| stored.hash == block.hash).unwrap().clone();
        }
        *newest = Some(content);
        drop(newest);
        done(Ok(()));
    }

    fn segments(&self) -> Option<Arc<dyn SegmentSource>> {
        Some(self.segments.clone())
    }

    fn needs(&self) -> String {
        String::new()
    }
}

/// The parts of all placements, by member, epoch and chunk. Each has its own copies of its segments.
#[derive(Default)]
pub struct KeptParts {
    parts: Mutex<BTreeMap<(u16, u64, u64), SharedContent>>,
    pub placements: AtomicU64,
}

/// Refuses prefetches, so that restored segments stay remote, as those of a large state do for a long time.
struct PartSegments(StoredSegments);

impl SegmentSource for PartSegments {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        if thread::current().name() == Some("state-prefetch") {
            return Err(ReadError::Damaged("no prefetch".into()));
        }
        self.0.read(ranges)
    }
}

pub struct MemberStorage {
    pub storage: Arc<Storage>,
    pub stored: Arc<KeptParts>,
    pub member: u16,
    /// `None` if the placement writes no parts.
    pub epoch: Option<u64>,
    pub segments: Arc<StoredSegments>,
}

impl PartSource for KeptParts {
    fn read(&self, parts: PartsId, member: u16, chunk: u64) -> Result<SharedContent, String> {
        self.parts.lock().get(&(member, parts.epoch, chunk)).cloned().ok_or_else(|| "it has been deleted".into())
    }
}

impl PartSource for MemberStorage {
    fn read(&self, parts: PartsId, member: u16, chunk: u64) -> Result<SharedContent, String> {
        self.stored.read(parts, member, chunk)
    }
}

impl PartStorage for MemberStorage {
    fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        self.storage.spawn(task)
    }

    fn put(&self, chunk: u64, mut content: SharedContent, oldest_needed: Option<u64>) -> Result<(), StorageError> {
        if let Some(spilled) = &mut content.spilled {
            let segments =
                self.segments.collect(spilled).map_err(|error| StorageError::Unavailable(error.to_string()))?;
            self.segments.0.lock().clone_from(&segments);
            spilled.source = Arc::new(PartSegments(StoredSegments(Mutex::new(segments))));
        }
        let epoch = self.epoch.unwrap();
        let mut parts = self.stored.parts.lock();
        for block in content.blocks.iter_mut().filter(|block| block.bytes.is_none()) {
            *block = parts.values().flat_map(|of| &of.blocks).find(|stored| stored.hash == block.hash).unwrap().clone();
        }
        if let Some(oldest) = oldest_needed {
            parts.retain(|id, _| id.0 != self.member || *id >= (self.member, epoch, oldest));
        }
        parts.insert((self.member, epoch, chunk), content);
        Ok(())
    }

    fn segments(&self) -> Arc<dyn SegmentSource> {
        self.segments.clone()
    }

    fn needs(&self) -> String {
        String::new()
    }
}
