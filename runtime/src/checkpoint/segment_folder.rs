//! The segments of the checkpoints in a folder, one file each, named after their hashes.

use super::spilled::SpilledSegments;
use bytes::Bytes;
use rarog_connectors::file::{create_folder, private_file};
use rarog_dataflow::state::files;
use rarog_dataflow::state::spill::{ReadError, SegmentHash, SegmentRange, SegmentSet, SegmentSource};
use rarog_plan::hash::hash128;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

pub struct SegmentFolder(pub PathBuf);

impl SegmentFolder {
    fn path(&self, (high, low): SegmentHash) -> PathBuf {
        self.0.join(format!("{high:016x}{low:016x}"))
    }

    /// Returns a file that is missing, has the wrong length, or is among the `verified` and has the wrong content. Those
    /// are renamed, so that they can be stored again.
    pub fn first_unusable(&self, segments: &SegmentSet, verified: &SegmentSet) -> io::Result<Option<PathBuf>> {
        let mut missing = None;
        for segment in segments.iter() {
            let path = self.path(segment.hash());
            let is_intact = if verified.contains(segment.hash()) {
                fs::read(&path).map(|bytes| hash128(&bytes) == segment.hash())
            } else {
                path.metadata().map(|file| file.len() == u64::from(segment.length()))
            };
            match is_intact {
                Ok(true) => {}
                Ok(false) => {
                    fs::rename(&path, path.with_extension("damaged"))?;
                    missing.get_or_insert(path);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => _ = missing.get_or_insert(path),
                Err(error) => return Err(error),
            }
        }
        Ok(missing)
    }

    /// Durably stores the segments that it lacks.
    pub fn put(&self, SpilledSegments { hashes, source, .. }: &SpilledSegments) -> io::Result<()> {
        let missing: Vec<_> = hashes.iter().filter(|hash| !self.path(**hash).exists()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        create_folder(&self.0)?;
        for &hash in missing {
            let bytes = source.read(&[SegmentRange { hash, range: None }]).map_err(io::Error::other)?;
            let unfinished = self.0.join("unfinished");
            let write = || {
                let mut file = private_file().write(true).create(true).truncate(true).open(&unfinished)?;
                bytes.iter().try_for_each(|bytes| file.write_all(bytes))?;
                file.sync_all()?;
                fs::rename(&unfinished, self.path(hash))
            };
            write().inspect_err(|_| _ = fs::remove_file(&unfinished))?;
        }
        File::open(&self.0)?.sync_all()
    }

    /// Deletes all other files.
    pub fn retain(&self, hashes: impl Iterator<Item = SegmentHash>) -> io::Result<()> {
        let kept: BTreeSet<PathBuf> = hashes.map(|hash| self.path(hash)).collect();
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if !kept.contains(&path) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn read_range(&self, SegmentRange { hash, range }: &SegmentRange) -> Result<Bytes, ReadError> {
        let path = self.path(*hash);
        let unreadable = |error: io::Error| ReadError::Damaged(files::cannot_read(&path, &error));
        let Some(range) = range else {
            let bytes = fs::read(&path).map_err(unreadable)?;
            let damaged = || ReadError::Damaged(format!("{} is damaged", path.display()));
            return (hash128(&bytes) == *hash).then(|| bytes.into()).ok_or_else(damaged);
        };
        let mut bytes = vec![0; range.len()];
        File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, range.start.into())).map_err(unreadable)?;
        Ok(bytes.into())
    }
}

impl SegmentSource for SegmentFolder {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        ranges.iter().map(|range| self.read_range(range)).collect()
    }
}
