//! Everything of rarog that reads bytes from outside, each as a function of any bytes.
//!
//! ```text
//!  seeds ──> Mutator ──> Target::check ──> no panic, no more memory than stated     tests/any_input.rs: seconds, in every test run
//!        └─> libFuzzer ──────^                                                      run.sh: minutes for each target
//! ```
//! Invariant: what a target does depends on its input alone, so an input that fails fails again.

pub mod allocation;
mod cluster;
pub mod mutation;
mod panics;
pub mod targets;

use std::path::{Path, PathBuf};

/// Longest input, in bytes.
pub const INPUT_BYTES: usize = 64 * 1024;

/// Something that reads bytes.
pub struct Target {
    pub name: &'static str,
    /// Inputs to begin with.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Words of its format.
    pub words: &'static [&'static str],
    /// What it may take.
    pub memory: MemoryLimit,
    /// Reads an input; panics if what has to hold does not.
    pub run: fn(&[u8]),
}

/// The memory that an input may take at a time, on the thread that reads it.
pub struct MemoryLimit {
    /// Whatever the input, in bytes.
    pub base: usize,
    /// For each byte of the input.
    pub per_byte: usize,
}

impl Target {
    /// Reads an input. Panics if that panics, whoever may have caught it, or if it takes too much memory.
    pub fn check(&self, input: &[u8]) {
        let before = panics::count();
        let peak = allocation::peak(|| (self.run)(input));
        assert_eq!(panics::count(), before, "something has panicked and gone on; see above");
        let limit = self.memory.base + self.memory.per_byte * input.len();
        assert!(peak <= limit, "{} bytes of input take {peak} bytes of memory; the limit is {limit}", input.len());
    }
}

/// The folder of the sources.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A file of the sources.
fn file(path: &str) -> Vec<u8> {
    std::fs::read(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// All files of this name in the folders of the golden cases.
fn files_of_cases(name: &str) -> Vec<Vec<u8>> {
    let cases = std::fs::read_dir(root().join("tests/cases")).expect("the golden cases are there");
    let mut folders: Vec<PathBuf> = cases.flatten().map(|entry| entry.path()).collect();
    folders.sort();
    let found: Vec<Vec<u8>> = folders.iter().filter_map(|folder| std::fs::read(folder.join(name)).ok()).collect();
    assert!(!found.is_empty(), "no case has a {name}");
    found
}
