//! The folder of a pipeline's checkpoints.
//!
//! ```text
//! DIR/NAME/lock                              held by the run
//! DIR/NAME/00000000000000000412.checkpoint   the newest, by the number of its chunk
//! DIR/NAME/00000000000000000390.checkpoint   the one before, if the newest is damaged
//! DIR/NAME/segments/HASH                     spilled state, which checkpoints share
//! DIR/NAME/output.json                       the initial length of standard output, until there is a checkpoint
//! ```
//! Invariant: a checkpoint is written under a temporary name, synced and then renamed. A file with its final name is
//! therefore complete after any crash, and the previous one remains as a fallback. Its segments are stored
//! before it, and deleted after it.

use crate::checkpoint::chain::SharedContent;
use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::segment_folder::SegmentFolder;
use crate::checkpoint::spilled::{SpilledSegments, segments_of, set_source};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_connectors::file::{create_folder, private_file};
use rarog_dataflow::spill::{SegmentHash, SegmentSource};
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of checkpoints to retain.
const KEPT: usize = 2;
const SUFFIX: &str = ".checkpoint";
const UNFINISHED: &str = ".unfinished";
const OUTPUT_MARK: &str = "output.json";

pub struct CheckpointStore {
    folder: PathBuf,
    segments: Arc<SegmentFolder>,
    /// The segments of the checkpoints that this run has read or stored.
    references: Mutex<BTreeMap<PathBuf, Vec<SegmentHash>>>,
    /// Locked as long as it is open.
    _lock: File,
}

/// The result of scanning a checkpoint folder.
pub struct StoredCheckpoint {
    /// The newest checkpoint that can be read.
    pub checkpoint: Option<Checkpoint>,
    /// An error message for each newer, damaged checkpoint.
    pub damaged: Vec<String>,
}

impl CheckpointStore {
    /// Opens and locks the folder of a pipeline, creating it if necessary.
    pub fn open(dir: &Path, pipeline: &str) -> Result<CheckpointStore, CheckpointError> {
        let folder = dir.join(folder_name(pipeline));
        create_folder(&folder).map_err(|error| CheckpointError::write(&folder, error))?;
        let path = folder.join("lock");
        let lock = private_file().create(true).append(true).open(&path);
        let lock = lock.map_err(|error| CheckpointError::write(&path, error))?;
        match lock.try_lock() {
            Ok(()) => {
                let segments = Arc::new(SegmentFolder(folder.join("segments")));
                let store = CheckpointStore { folder, segments, references: Mutex::default(), _lock: lock };
                // Remove temporary files left by a killed run.
                let removed = store.list(UNFINISHED).and_then(|left| left.iter().try_for_each(fs::remove_file));
                removed.map_err(|error| CheckpointError::write(&store.folder, error))?;
                Ok(store)
            }
            Err(TryLockError::WouldBlock) => {
                Err(CheckpointError::Locked { pipeline: pipeline.into(), dir: dir.into() })
            }
            Err(TryLockError::Error(error)) => Err(CheckpointError::write(&path, error)),
        }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn segments(&self) -> Arc<dyn SegmentSource> {
        self.segments.clone()
    }

    /// Lists the files with this suffix, newest first.
    fn list(&self, end: &str) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path.to_string_lossy().ends_with(end) {
                paths.push(path);
            }
        }
        // Chunk numbers are zero-padded, so names sort numerically.
        paths.sort();
        paths.reverse();
        Ok(paths)
    }

    /// Returns the newest undamaged checkpoint. Fails if all are damaged. Also fails on an I/O error instead of falling
    /// back: the file may be intact, and brokers do not redeliver what was acknowledged since the previous one.
    pub fn newest(&self) -> Result<StoredCheckpoint, CheckpointError> {
        let paths = self.list(SUFFIX).map_err(|error| CheckpointError::read(&self.folder, error))?;
        let mut damaged = Vec::new();
        for path in &paths {
            let bytes = fs::read(path).map_err(|error| CheckpointError::read(path, error))?;
            let reason = match Checkpoint::read(&bytes) {
                Ok(checkpoint) => {
                    let segments = segments_of(&checkpoint.states);
                    let overflow = checkpoint.states.iter().flat_map(|state| state.spilled.overflow_segments());
                    let unusable = self.segments.first_unusable(&segments, &overflow.collect());
                    match unusable.map_err(|error| CheckpointError::read(path, error))? {
                        Some(unusable) => format!("{} is missing or damaged", unusable.display()),
                        None => {
                            set_source(&checkpoint.states, &self.segments());
                            self.references.lock().insert(path.clone(), segments.iter().map(|of| of.hash()).collect());
                            return Ok(StoredCheckpoint { checkpoint: Some(checkpoint), damaged });
                        }
                    }
                }
                Err(reason) => reason.to_string(),
            };
            damaged.push(format!("checkpoint {} cannot be used: {reason}", path.display()));
        }
        if damaged.is_empty() {
            return Ok(StoredCheckpoint { checkpoint: None, damaged });
        }
        Err(CheckpointError::AllDamaged(damaged))
    }

    /// Serializes and stores a checkpoint.
    pub fn put(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let spilled = SpilledSegments::of(segments_of(&checkpoint.states));
        self.put_content(checkpoint.manifest.chunk, SharedContent { spilled, ..Bytes::from(checkpoint.bytes()).into() })
    }

    /// Durably stores a serialized checkpoint, then deletes all but the newest two.
    pub fn put_content(&self, chunk: u64, content: SharedContent) -> io::Result<()> {
        let stored = self.write(chunk, content);
        // After a failure, this frees the space that the attempt has taken.
        stored.and(self.remove_unused_segments())
    }

    /// Keeps all segments while it is unknown which ones a checkpoint needs.
    fn remove_unused_segments(&self) -> io::Result<()> {
        let paths = self.list(SUFFIX)?;
        let mut references = self.references.lock();
        references.retain(|path, _| paths.contains(path));
        if references.len() < paths.len() {
            Ok(())
        } else {
            self.segments.retain(references.values().flatten().copied())
        }
    }

    fn write(&self, chunk: u64, content: SharedContent) -> io::Result<()> {
        content.spilled.iter().try_for_each(|spilled| self.segments.put(spilled))?;
        let path = self.folder.join(format!("{chunk:020}{SUFFIX}"));
        let unfinished = path.with_extension(&UNFINISHED[1..]);
        let write = || -> io::Result<()> {
            let mut file = private_file().write(true).create(true).truncate(true).open(&unfinished)?;
            let mut writer = BufWriter::new(&mut file);
            content.pieces().try_for_each(|piece| writer.write_all(piece))?;
            writer.into_inner().map_err(io::IntoInnerError::into_error)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)
        };
        write().inspect_err(|_| {
            // The temporary file may have filled the disk. It may also not exist, so ignore errors.
            _ = fs::remove_file(&unfinished);
        })?;
        self.references.lock().insert(path, content.spilled.map(|spilled| spilled.hashes).unwrap_or_default());
        File::open(&self.folder)?.sync_all()?;
        for old in self.list(SUFFIX)?.iter().skip(KEPT) {
            fs::remove_file(old)?;
        }
        self.remove_output_mark()
    }

    fn remove_output_mark(&self) -> io::Result<()> {
        match fs::remove_file(self.folder.join(OUTPUT_MARK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Removes all checkpoints.
    pub fn clear(&self) -> Result<(), CheckpointError> {
        let remove = || {
            self.remove_output_mark()?;
            self.list(SUFFIX)?.iter().try_for_each(fs::remove_file)?;
            self.remove_unused_segments()
        };
        remove().map_err(|error| CheckpointError::write(&self.folder, error))
    }
}

/// The file for [`StandardOutput::rewind`](super::StandardOutput::rewind).
pub(crate) fn output_mark(dir: &Path, pipeline: &str) -> PathBuf {
    dir.join(folder_name(pipeline)).join(OUTPUT_MARK)
}

/// Percent-encodes a pipeline name, except for letters, digits, `_`, `-` and non-leading dots.
fn folder_name(pipeline: &str) -> String {
    let plain =
        |byte: u8, first: bool| byte.is_ascii_alphanumeric() || b"_-".contains(&byte) || (byte == b'.' && !first);
    let name = |(index, byte): (usize, u8)| {
        if plain(byte, index == 0) { char::from(byte).to_string() } else { format!("%{byte:02x}") }
    };
    pipeline.bytes().enumerate().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::super::manifest::*;
    use super::*;
    use rarog_dataflow::snapshot::OperatorState;
    use rarog_plan::stable_id::StableId;
    use rarog_testkit::{Scratch, assert_fails, assert_fails_with_any};

    fn checkpoint(chunk: u64) -> Checkpoint {
        let state = OperatorState {
            version: 1,
            common: vec![1, 2, 3],
            bins: [(7, vec![4; 100])].into(),
            ..OperatorState::default()
        };
        let operator = OperatorManifest {
            id: StableId(1, 2),
            lineage: None,
            stream: "S".into(),
            does: "window".into(),
            version: 1,
            parts: super::super::format::parts(&state),
        };
        let manifest = Manifest {
            input: InputPosition::File(FilePosition { offset: chunk, ..FilePosition::default() }),
            attachments: vec![super::super::format::attachment(b"seen")],
            ..Manifest::example(chunk, StableId(3, 4), vec![operator])
        };
        Checkpoint { manifest, states: vec![state], attachments: vec![b"seen".to_vec()] }
    }

    #[test]
    fn detects_corruption_and_truncation() {
        let bytes = checkpoint(3).bytes();
        assert_eq!(Checkpoint::read(&bytes), Ok(checkpoint(3)));
        for index in 0..bytes.len() {
            let mut wrong = bytes.clone();
            wrong[index] ^= 1;
            assert_fails_with_any(Checkpoint::read(&wrong), &["not a checkpoint", "is truncated", "corrupt"]);
            assert_fails(Checkpoint::read(&bytes[..index]), "it is truncated");
        }
        assert_fails(Checkpoint::read(&[&bytes[..], b"x"].concat()), "it has trailing data");
        let mut turned = checkpoint(3);
        // Make both parts identical, so that only their order differs.
        turned.states[0].common = vec![4; 100];
        turned.manifest.operators[0].parts = super::super::format::parts(&turned.states[0]);
        assert!(Checkpoint::read(&turned.bytes()).is_ok());
        turned.manifest.operators[0].parts.reverse();
        assert_fails(Checkpoint::read(&turned.bytes()), "the state of stream");
    }

    #[test]
    fn keeps_two_and_falls_back() {
        let dir = Scratch::new("kept");
        let store = CheckpointStore::open(&dir, "p").unwrap();
        assert!(store.newest().unwrap().checkpoint.is_none());
        for chunk in [5, 90, 100] {
            store.put(&checkpoint(chunk)).unwrap();
        }
        let names = store.list(SUFFIX).unwrap();
        assert_eq!(names.len(), 2);
        assert_eq!(store.newest().unwrap().checkpoint, Some(checkpoint(100)));
        fs::write(&names[0], &fs::read(&names[0]).unwrap()[..50]).unwrap();
        let found = store.newest().unwrap();
        assert_eq!(found.checkpoint, Some(checkpoint(90)));
        assert!(found.damaged.len() == 1 && found.damaged[0].contains(&*names[0].to_string_lossy()));
        fs::write(&names[1], b"").unwrap();
        let Err(message) = store.newest() else { panic!("both are damaged") };
        assert!(message.to_string().contains("--forget"), "{message}");
        store.clear().unwrap();
        assert!(store.newest().unwrap().checkpoint.is_none());
    }

    #[test]
    fn temporary_files_are_removed() {
        let dir = Scratch::new("unfinished");
        let store = CheckpointStore::open(&dir, "p").unwrap();
        // A directory with the final name makes the rename fail.
        fs::create_dir(store.folder().join(format!("{:020}{SUFFIX}", 7))).unwrap();
        assert_eq!(store.put(&checkpoint(7)).unwrap_err().kind(), io::ErrorKind::IsADirectory);
        assert_eq!(store.list(UNFINISHED).unwrap(), Vec::<PathBuf>::new());
        // Simulate a file left by a killed run.
        fs::write(store.folder().join(format!("{:020}{UNFINISHED}", 8)), b"half").unwrap();
        drop(store);
        let store = CheckpointStore::open(&dir, "p").unwrap();
        assert_eq!(store.list(UNFINISHED).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn folder_lock_is_exclusive() {
        let dir = Scratch::new("locked");
        let store = CheckpointStore::open(&dir, "p").unwrap();
        let Err(message) = CheckpointStore::open(&dir, "p") else { panic!("it is locked") };
        assert!(message.to_string().contains("another run"), "{message}");
        assert!(CheckpointStore::open(&dir, "q").is_ok());
        drop(store);
        assert!(CheckpointStore::open(&dir, "p").is_ok());
    }

    #[test]
    fn pipeline_names_are_escaped() {
        let names = ["hot", "a.b-c_9", "..", "../x", "a/b", "ž", ""].map(folder_name);
        assert_eq!(names, ["hot", "a.b-c_9", "%2e.", "%2e.%2fx", "a%2fb", "%c5%be", ""]);
    }
}
