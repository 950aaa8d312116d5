//! A simulated worker's disk for checkpoint copies. It can be slow, lost or corrupted, or fill up, even in the middle
//! of a multi-file write.
//!
//! Invariant: writes are durable, as [`Disk`] requires, unless a defect is planted.

use crate::simulation::defects::Defect;
use crate::simulation::net::Seeded;
use crate::simulation::spilled::DELETED_FILES;
use parking_lot::Mutex;
use rarog_api::seams::Disk;
use rarog_api::seams::memory::MemoryDisk;
use std::io;
use std::time::Duration;

/// Maximum number of writes that an unsynced disk can lose.
const UNSYNCED: usize = 40;

/// A file name and its previous contents, if it existed.
type Before = (String, Option<Vec<u8>>);

#[derive(Default)]
pub struct CopiesDisk {
    files: MemoryDisk,
    condition: Mutex<Condition>,
}

#[derive(Default)]
struct Condition {
    /// The number of files that still fit, or `None` if unlimited.
    room: Option<u64>,
    /// The latency of each call.
    delay: Duration,
    /// The last writes, undone by a crash if nothing is synced.
    unsynced: Vec<Before>,
}

impl CopiesDisk {
    /// Sets the number of files that still fit. `None` means unlimited.
    pub fn set_room(&self, room: Option<u64>) {
        self.condition.lock().room = room;
    }

    /// Sets the latency of each call.
    pub fn set_delay(&self, delay: Duration) {
        self.condition.lock().delay = delay;
    }

    pub fn delay(&self) -> Duration {
        self.condition.lock().delay
    }

    /// Simulates a power failure.
    pub fn crash(&self, rng: &Seeded) {
        let mut unsynced = std::mem::take(&mut self.condition.lock().unsynced);
        let lost = rng.below(unsynced.len() as u64 + 1) as usize;
        for (name, before) in unsynced.drain(..).rev().take(lost) {
            self.put(&name, before.as_deref());
        }
    }

    /// Simulates replacing the disk with an empty one.
    pub fn lose(&self) {
        for name in &self.names() {
            self.put(name, None);
        }
    }

    /// Flips one bit in a random file.
    pub fn damage(&self, rng: &Seeded) {
        let names = self.names();
        let Some(name) = names.get(rng.below(names.len().max(1) as u64) as usize) else { return };
        let mut bytes = self.files.read(name).expect("memory can be read").unwrap_or_default();
        if let Some(byte) = rng.below(bytes.len().max(1) as u64).try_into().ok().and_then(|at: usize| bytes.get_mut(at))
        {
            *byte ^= 1 << rng.below(8);
        }
        self.put(name, Some(&bytes));
    }

    /// Returns whether the file exists.
    pub fn has(&self, name: &str) -> bool {
        self.files.read(name).is_ok_and(|file| file.is_some())
    }

    fn names(&self) -> Vec<String> {
        self.files.list().expect("memory can be read")
    }

    fn put(&self, name: &str, bytes: Option<&[u8]>) {
        let done = match bytes {
            Some(bytes) => self.files.replace(name, bytes),
            None => self.files.remove(name),
        };
        done.expect("memory takes everything");
    }

    /// Saves a file's contents before a write, so that a crash can undo it.
    fn record_undo(&self, name: &str) -> io::Result<()> {
        if Defect::SkipsSync.is_planted() {
            let before = self.files.read(name)?;
            let unsynced = &mut self.condition.lock().unsynced;
            unsynced.push((name.into(), before));
            let old = unsynced.len().saturating_sub(UNSYNCED);
            unsynced.drain(..old);
        }
        Ok(())
    }
}

impl Disk for CopiesDisk {
    fn location(&self) -> String {
        self.files.location()
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if DELETED_FILES.lock().contains(name) { Ok(None) } else { self.files.read(name) }
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.files.append(name, bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.files.sync(name)
    }

    fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        self.files.truncate(name, length)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if let Some(room) = &mut self.condition.lock().room {
            let Some(left) = room.checked_sub(1) else {
                let is_hidden = Defect::IgnoresFullDisk.is_planted();
                return if is_hidden { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
            };
            *room = left;
        }
        self.record_undo(name)?;
        self.files.replace(name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.record_undo(name)?;
        self.files.remove(name)
    }

    fn blocks(&self) -> bool {
        false
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }
}
