//! Input files created by `rarog generate`. Only one data set is on disk at a time.

use rarog_testkit::Scratch;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A temporary directory of input files, removed on drop.
pub struct Inputs {
    pub folder: Scratch,
}

impl Inputs {
    /// Creates the directory.
    pub fn new() -> Inputs {
        Inputs { folder: Scratch::new("bench") }
    }

    /// Generates a data set's files, and removes those of the previous set.
    pub fn generate<const N: usize>(&self, rarog: &Path, set: &str, sizes: [u64; N]) -> Result<[PathBuf; N], String> {
        _ = std::fs::remove_dir_all(&self.folder);
        std::fs::create_dir_all(&self.folder).map_err(|error| format!("{}: {error}", self.folder.display()))?;
        let files = sizes.map(|events| self.folder.join(format!("{set}-{events}.jsonl")));
        for (events, file) in sizes.iter().zip(&files) {
            let mut command = Command::new(rarog);
            command.args(["generate", set, "--count", &events.to_string(), "--output"]).arg(file);
            let output = command.output().map_err(|error| format!("{}: {error}", rarog.display()))?;
            if !output.status.success() {
                return Err(format!("rarog generate {set}: {}", String::from_utf8_lossy(&output.stderr)));
            }
        }
        Ok(files)
    }
}
