//! An in-memory disk with crash injection, for tests and simulations.
//!
//! Invariant: a crash preserves all durable data plus an arbitrary prefix of the unsynced data, possibly with one
//! corrupt byte. The result depends only on the seed.

use crate::seams::Disk;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;

/// A disk in memory.
#[derive(Default)]
pub struct MemoryDisk {
    inner: Mutex<MemoryFiles>,
}

#[derive(Default)]
struct MemoryFiles {
    files: BTreeMap<String, MemoryFile>,
    /// Number of write operations so far.
    writes: u64,
    /// Index of the first failing write. All later writes fail too.
    fails_at: Option<u64>,
}

#[derive(Clone, Default)]
struct MemoryFile {
    bytes: Vec<u8>,
    /// Length of the durable prefix.
    durable: usize,
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// Returns the number of write operations so far.
    pub fn writes(&self) -> u64 {
        self.inner.lock().writes
    }

    /// Fails all writes from this zero-based index on (see [`MemoryDisk::writes`]), until [`MemoryDisk::crash`].
    pub fn fail_at(&self, write: u64) {
        self.inner.lock().fails_at = Some(write);
    }

    /// Returns whether a write has failed.
    pub fn has_failed(&self) -> bool {
        let inner = self.inner.lock();
        inner.fails_at.is_some_and(|at| inner.writes > at)
    }

    /// Simulates a power failure, which may lose unsynced data, and clears the injected failure.
    pub fn crash(&self, seed: u64) {
        let mut rng = SplitMix(seed);
        let mut inner = self.inner.lock();
        inner.fails_at = None;
        for file in inner.files.values_mut() {
            let unsynced = file.bytes.len() - file.durable;
            let kept = rng.below(unsynced as u64 + 1) as usize;
            file.bytes.truncate(file.durable + kept);
            if kept > 0 && rng.below(2) == 0 {
                let at = file.durable + rng.below(kept as u64) as usize;
                file.bytes[at] ^= 1 << rng.below(8);
            }
            file.durable = file.bytes.len();
        }
    }

    /// Counts a write and returns the injected error if it is due.
    fn write(&self) -> io::Result<MutexGuard<'_, MemoryFiles>> {
        let mut inner = self.inner.lock();
        let number = inner.writes;
        inner.writes += 1;
        match inner.fails_at {
            Some(at) if number >= at => Err(io::Error::other("the disk has failed")),
            _ => Ok(inner),
        }
    }
}

impl Disk for MemoryDisk {
    fn location(&self) -> String {
        "memory".into()
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.inner.lock().files.get(name).map(|file| file.bytes.clone()))
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        match self.write() {
            Ok(mut inner) => inner.files.entry(name.to_owned()).or_default().bytes.extend_from_slice(bytes),
            Err(error) => {
                // Simulate a torn write: part of the data may have reached the disk.
                let mut inner = self.inner.lock();
                if inner.fails_at == Some(inner.writes - 1) {
                    inner.files.entry(name.to_owned()).or_default().bytes.extend_from_slice(bytes);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        let mut inner = self.write()?;
        if let Some(file) = inner.files.get_mut(name) {
            file.durable = file.bytes.len();
        }
        Ok(())
    }

    fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        let mut inner = self.write()?;
        if let Some(file) = inner.files.get_mut(name) {
            file.bytes.truncate(usize::try_from(length).unwrap_or(usize::MAX));
            file.durable = file.bytes.len();
        }
        Ok(())
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let file = MemoryFile { bytes: bytes.to_vec(), durable: bytes.len() };
        self.write()?.files.insert(name.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.write()?.files.remove(name);
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.inner.lock().files.keys().cloned().collect())
    }
}

/// The SplitMix64 pseudorandom number generator.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn crash_keeps_synced_data_and_unsynced_prefix() {
        let mut lost = 0;
        let mut torn = 0;
        for seed in 0..200 {
            let disk = MemoryDisk::new();
            disk.append("log", b"durable").expect("works");
            disk.sync("log").expect("works");
            disk.append("log", b"perhaps").expect("works");
            disk.crash(seed);
            let bytes = disk.read("log").expect("readable").expect("it was synced");
            assert!(bytes.starts_with(b"durable"));
            assert!(bytes.len() <= 14);
            lost += usize::from(bytes.len() < 14);
            torn += usize::from(!b"durableperhaps".starts_with(&bytes));
        }
        assert!(lost > 0 && torn > 0, "{lost} {torn}");
    }

    #[test]
    fn injected_failure_persists_until_crash() {
        let disk = MemoryDisk::new();
        disk.replace("meta", b"1").expect("works");
        disk.fail_at(disk.writes());
        assert_fails(disk.replace("meta", b"2"), "the disk has failed");
        assert_fails(disk.append("log", b"x"), "the disk has failed");
        assert!(disk.has_failed());
        disk.crash(1);
        disk.append("log", b"y").expect("works again");
        assert_eq!(disk.read("meta").expect("readable").as_deref(), Some(&b"1"[..]));
        assert_eq!(disk.read("log").expect("readable").as_deref(), Some(&b"y"[..]));
    }
}
