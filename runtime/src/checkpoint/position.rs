//! Detects whether an input file is still the one that a position refers to.

use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::manifest::FilePosition;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

/// Bytes checksummed at the start of the file and before the position.
const CHECKSUM_BYTES: u64 = 4096;

impl FilePosition {
    /// Reads the file and fills in the checksums.
    pub fn sealed(self) -> io::Result<FilePosition> {
        if self.merged.is_some() {
            return Ok(self);
        }
        let looks = checksums(Path::new(&self.path), self.offset)?;
        Ok(FilePosition { looks, ..self })
    }

    /// Checks that a run reads the same inputs in the same way. `merged` is their [`merged_checksum`], if any.
    pub fn check_all(&self, input: &Path, merged: Option<u32>) -> Result<(), CheckpointError> {
        match (self.merged, merged) {
            (None, None) => self.check(input),
            (stored, now) if stored == now => Ok(()),
            _ => Err(CheckpointError::InputsChanged { original: self.path.clone() }),
        }
    }

    /// Checks that `input` is the file that this position refers to. It may have grown since.
    pub fn check(&self, input: &Path) -> Result<(), CheckpointError> {
        let looks = checksums(input, self.offset).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => CheckpointError::InputTruncated {
                input: input.into(),
                offset: self.offset,
                original: self.path.clone(),
            },
            _ => CheckpointError::read(input, error),
        })?;
        let length = std::fs::metadata(input).map_err(|error| CheckpointError::read(input, error))?.len();
        if self.ordered.is_some_and(|read| read != length) {
            return Err(CheckpointError::InputReordered { input: input.into() });
        }
        if looks == self.looks {
            Ok(())
        } else {
            Err(CheckpointError::InputReplaced { input: input.into(), original: self.path.clone() })
        }
    }
}

/// Identifies files that are merged or sorted. Unlike a single file they must not grow, which would change the order.
pub fn merged_checksum<'p>(inputs: impl Iterator<Item = &'p Path>, is_sorted: bool) -> Result<u32, CheckpointError> {
    let mut hasher = crc32fast::Hasher::new_with_initial(is_sorted.into());
    for input in inputs {
        let failed = |error| CheckpointError::read(input, error);
        let length = std::fs::metadata(input).map_err(failed)?.len();
        let (head, tail) = checksums(input, length).map_err(failed)?;
        for number in &[length, head.into(), tail.into()] {
            hasher.update(&number.to_le_bytes());
        }
    }
    Ok(hasher.finalize())
}

/// Returns checksums of the start of a file and of the bytes before `offset`.
fn checksums(path: &Path, offset: u64) -> io::Result<(u32, u32)> {
    let mut file = File::open(path)?;
    // A position in the text of a packed file is not one in the file.
    let offset =
        if rarog_connectors::file_input::Packing::of_file(path).is_some() { file.metadata()?.len() } else { offset };
    let mut part = |from: u64| -> io::Result<u32> {
        let mut bytes = vec![0; CHECKSUM_BYTES.min(offset - from) as usize];
        file.seek(SeekFrom::Start(from))?;
        file.read_exact(&mut bytes)?;
        Ok(crc32fast::hash(&bytes))
    };
    Ok((part(0)?, part(offset.saturating_sub(CHECKSUM_BYTES))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;

    #[test]
    fn reordered_file_must_not_grow() {
        let scratch = Scratch::new("ordered");
        let path = scratch.join("ordered");
        std::fs::write(&path, "BATCH 5\nBATCH 1\n").unwrap();
        let name = path.to_string_lossy().into_owned();
        let at = FilePosition { path: name, offset: 8, ordered: Some(16), ..FilePosition::default() }.sealed().unwrap();
        at.check(&path).unwrap();
        std::fs::write(&path, "BATCH 5\nBATCH 1\nBATCH 0\n").unwrap();
        assert!(at.check(&path).is_err_and(|reason| reason.to_string().contains("BATCH")));
    }

    #[test]
    fn accepts_appends_and_rejects_changes() {
        let scratch = Scratch::new("position");
        let path = scratch.join("position");
        let write = |text: &[u8]| std::fs::write(&path, text).unwrap();
        let text: Vec<u8> = (0..20_000_u32).map(|index| (index / 7) as u8).collect();
        write(&text);
        for offset in [0, 10, 5000, 20_000] {
            write(&text);
            let name = path.to_string_lossy().into_owned();
            let at = FilePosition { path: name, offset, ..FilePosition::default() }.sealed().unwrap();
            at.check(&path).unwrap();
            write(&[&text[..], b"more"].concat());
            at.check(&path).unwrap();
            for change in [0, offset / 2, offset.saturating_sub(1)].map(|at| at as usize) {
                let mut other = text.clone();
                other[change] ^= 1;
                write(&other);
                let seen = change < offset as usize && (change < 4096 || offset as usize - change <= 4096);
                let is_replaced =
                    at.check(&path).err().map(|error| matches!(error, CheckpointError::InputReplaced { .. }));
                assert_eq!(is_replaced, seen.then_some(true), "{offset} {change}");
            }
            write(&text[..(offset as usize).saturating_sub(1)]);
            let is_truncated =
                at.check(&path).err().map(|error| matches!(error, CheckpointError::InputTruncated { .. }));
            assert_eq!(is_truncated, (offset > 0).then_some(true));
        }
    }
}
