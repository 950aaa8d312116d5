//! The folder of a pipeline's checkpoints.
//!
//! ```text
//! DIR/NAME/lock                              held by the run
//! DIR/NAME/00000000000000000412.checkpoint   a log of the newest checkpoints, by the chunk of its first one
//! DIR/NAME/00000000000000000390.checkpoint   the log before, if the newest is damaged
//! DIR/NAME/segments/HASH                     spilled state, which checkpoints share
//! DIR/NAME/output.json                       the initial length of standard output, until there is a checkpoint
//! ```
//! Invariant: a file is written under a temporary name, synced and then renamed. One with its final name therefore has a
//! complete checkpoint after any crash, and the previous one remains as a fallback. The segments of a checkpoint are stored
//! before it, and deleted after it.

use crate::checkpoint::chain::{CheckpointChain, SharedContent};
use crate::checkpoint::error::{CheckpointError, StorageError};
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::log::{self, LogContent, LogError, LogWriter};
use crate::checkpoint::segment_folder::SegmentFolder;
use crate::checkpoint::spilled::{SpilledSegments, segments_of, set_source};
use parking_lot::Mutex;
use rarog_connectors::file::{create_folder, private_file};
use rarog_dataflow::state::spill::{SegmentHash, SegmentSource};
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of files to retain.
const KEPT: usize = 2;
/// A new file takes several syncs, so one begins at most this often.
const MIN_FILE_AGE: Duration = Duration::from_millis(900);
/// A chain up to this size is copied to a new file even if it fills most of the old one, which keeps the fallback recent.
const SMALL_CHAIN_BYTES: u64 = 256 << 10;
const SUFFIX: &str = ".checkpoint";
const UNFINISHED: &str = ".unfinished";
const OUTPUT_MARK: &str = "output.json";

pub struct CheckpointStore {
    folder: PathBuf,
    segments: Arc<SegmentFolder>,
    state: Mutex<FolderState>,
    /// Locked as long as it is open.
    _lock: File,
}

#[derive(Default)]
struct FolderState {
    log: LogWriter,
    /// The file that `log` appends to, and when it began.
    current: Option<(PathBuf, Instant)>,
    /// The segments of the last checkpoint of each file that this run has read or written.
    references: BTreeMap<PathBuf, Vec<SegmentHash>>,
    /// Those of the checkpoint before the last one in the current file.
    fallback_references: Vec<SegmentHash>,
}

/// The result of scanning a checkpoint folder.
#[derive(Default)]
pub struct StoredCheckpoint {
    /// The newest checkpoint that can be read.
    pub checkpoint: Option<Checkpoint>,
    /// The chain that it ends, if it is in a log.
    pub chain: Option<CheckpointChain>,
    /// An error message for each newer, damaged checkpoint.
    pub damaged: Vec<String>,
}

impl CheckpointStore {
    /// Opens and locks the folder of a pipeline, creating it if necessary.
    pub fn open(dir: &Path, pipeline: &str) -> Result<CheckpointStore, CheckpointError> {
        let folder = folder_of(dir, pipeline);
        create_folder(&folder).map_err(|error| CheckpointError::write(&folder, error))?;
        let path = folder.join("lock");
        let lock = private_file().create(true).append(true).open(&path);
        let lock = lock.map_err(|error| CheckpointError::write(&path, error))?;
        match lock.try_lock() {
            Ok(()) => {
                let segments = Arc::new(SegmentFolder(folder.join("segments")));
                let store = CheckpointStore { folder, segments, state: Mutex::default(), _lock: lock };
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
        let mut found = StoredCheckpoint::default();
        for path in &paths {
            let fault = self.read(path, &mut found).map_err(|error| CheckpointError::read(path, error))?;
            found.damaged.extend(fault.map(|fault| format!("checkpoint {} cannot be used: {fault}", path.display())));
            if found.checkpoint.is_some() {
                return Ok(found);
            }
        }
        if found.damaged.is_empty() { Ok(found) } else { Err(CheckpointError::AllDamaged(found.damaged)) }
    }

    /// Reads the newest usable checkpoint of a file. Returns why that is not its last one.
    fn read(&self, path: &Path, found: &mut StoredCheckpoint) -> io::Result<Option<String>> {
        let bytes = fs::read(path)?;
        if !log::is_log(&bytes) {
            return match Checkpoint::read(&bytes) {
                Ok(checkpoint) => self.accept(path, checkpoint, found),
                Err(fault) => Ok(Some(fault.to_string())),
            };
        }
        let content = LogContent::parse(&bytes);
        let mut first_fault = content.damage.as_ref().map(ToString::to_string);
        for index in content.checkpoints() {
            let fault = match content.read(index) {
                Ok((checkpoint, chain)) => {
                    let Some(fault) = self.accept(path, checkpoint, found)? else {
                        // A killed run may not have synced it.
                        let file = File::open(path)?;
                        file.sync_data()?;
                        self.state.lock().log = LogWriter::resume(file, &content, index);
                        found.chain = Some(chain);
                        return Ok(first_fault);
                    };
                    fault
                }
                Err(_) if !content.is_synced(index) => continue,
                Err(fault) => fault.to_string(),
            };
            first_fault.get_or_insert(fault);
        }
        Ok(first_fault.or_else(|| Some("it is truncated".into())))
    }

    /// Takes a checkpoint if it has its segments. Otherwise returns what it lacks.
    fn accept(&self, path: &Path, checkpoint: Checkpoint, found: &mut StoredCheckpoint) -> io::Result<Option<String>> {
        let segments = segments_of(&checkpoint.states);
        let overflow = checkpoint.states.iter().flat_map(|state| state.spilled.overflow_segments());
        if let Some(unusable) = self.segments.first_unusable(&segments, &overflow.collect())? {
            return Ok(Some(format!("{} is missing or damaged", unusable.display())));
        }
        set_source(&checkpoint.states, &self.segments());
        self.state.lock().references.insert(path.into(), segments.iter().map(|segment| segment.hash()).collect());
        found.checkpoint = Some(checkpoint);
        Ok(None)
    }

    /// Durably stores a checkpoint as a file of its own.
    pub fn put(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let state = &mut *self.state.lock();
        state.log.seal();
        let spilled = SpilledSegments::of(segments_of(&checkpoint.states));
        let stored = self.begin_file(state, checkpoint.manifest.chunk, spilled, |_, path| {
            let mut file = private_file().write(true).create(true).truncate(true).open(path)?;
            file.write_all(&checkpoint.bytes())?;
            file.sync_all()
        });
        stored.map(drop).and(self.remove_unused_segments(state))
    }

    /// Durably stores a record of the log.
    pub fn append(&self, chunk: u64, content: SharedContent, now: Instant) -> Result<(), StorageError> {
        let state = &mut *self.state.lock();
        let SharedContent { rest, spilled, .. } = content;
        let stored = state.log.add(rest).and_then(|()| match state.file_to_extend(now) {
            Some(path) => Ok(self.extend_file(state, path, spilled)?),
            None => {
                let path = self.begin_file(state, chunk, spilled, LogWriter::create)?;
                state.current = Some((path, now));
                Ok(self.remove_unused_segments(state)?)
            }
        });
        stored.map_err(|error| {
            state.log.seal();
            // This frees the space that the attempt has taken.
            _ = self.remove_unused_segments(state);
            match error {
                LogError::Io(error) => StorageError::Io(error),
                LogError::BrokenChain => StorageError::BrokenChain,
            }
        })
    }

    fn extend_file(&self, state: &mut FolderState, path: PathBuf, spilled: Option<SpilledSegments>) -> io::Result<()> {
        spilled.iter().try_for_each(|spilled| self.segments.put(spilled))?;
        let hashes = spilled.map(|spilled| spilled.hashes).unwrap_or_default();
        // After a failure, the file may end with either checkpoint.
        let previous = state.references.insert(path, hashes).unwrap_or_default();
        let obsolete = std::mem::replace(&mut state.fallback_references, previous);
        state.log.append()?;
        if obsolete == state.fallback_references { Ok(()) } else { self.remove_unused_segments(state) }
    }

    /// Lets `write` create and sync the newest file, and deletes those that are no longer needed.
    fn begin_file<E: From<io::Error>>(
        &self,
        state: &mut FolderState,
        chunk: u64,
        spilled: Option<SpilledSegments>,
        write: impl FnOnce(&mut LogWriter, &Path) -> Result<(), E>,
    ) -> Result<PathBuf, E> {
        spilled.iter().try_for_each(|spilled| self.segments.put(spilled))?;
        let path = self.folder.join(format!("{chunk:020}{SUFFIX}"));
        let unfinished = path.with_extension(&UNFINISHED[1..]);
        write(&mut state.log, &unfinished).and_then(|()| Ok(fs::rename(&unfinished, &path)?)).inspect_err(|_| {
            // The temporary file may have filled the disk. It may also not exist, so ignore errors.
            _ = fs::remove_file(&unfinished);
        })?;
        state.references.insert(path.clone(), spilled.map(|spilled| spilled.hashes).unwrap_or_default());
        File::open(&self.folder)?.sync_all()?;
        state.fallback_references.clear();
        // Files with later chunks are the damaged ones that this run has passed over.
        let (damaged, others): (Vec<_>, Vec<_>) = self.list(SUFFIX)?.into_iter().partition(|other| *other > path);
        damaged.iter().chain(others.iter().skip(KEPT)).try_for_each(fs::remove_file)?;
        self.remove_output_mark()?;
        Ok(path)
    }

    /// Keeps all segments while it is unknown which ones a checkpoint needs.
    fn remove_unused_segments(&self, state: &mut FolderState) -> io::Result<()> {
        let paths = self.list(SUFFIX)?;
        state.references.retain(|path, _| paths.contains(path));
        if state.references.len() < paths.len() {
            return Ok(());
        }
        self.segments.retain(state.references.values().flatten().chain(&state.fallback_references).copied())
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
            self.remove_unused_segments(&mut self.state.lock())
        };
        remove().map_err(|error| CheckpointError::write(&self.folder, error))
    }
}

impl FolderState {
    /// Returns `None` if the next checkpoint begins a new file, which drops the obsolete links and heads.
    fn file_to_extend(&self, now: Instant) -> Option<PathBuf> {
        let (path, began) = self.current.as_ref()?;
        let length = self.log.length()?;
        let live = self.log.live_bytes();
        let is_mostly_live = live > SMALL_CHAIN_BYTES && length < 2 * live;
        (is_mostly_live || now.saturating_duration_since(*began) < MIN_FILE_AGE).then(|| path.clone())
    }
}

/// The file for [`StandardOutput::rewind`](super::StandardOutput::rewind).
pub(crate) fn output_mark(dir: &Path, pipeline: &str) -> PathBuf {
    folder_of(dir, pipeline).join(OUTPUT_MARK)
}

/// Returns the folder of a pipeline.
pub fn folder_of(dir: &Path, pipeline: &str) -> PathBuf {
    dir.join(folder_name(pipeline))
}

/// Returns whether a run has stored a checkpoint of the pipeline.
pub fn has_checkpoints(dir: &Path, pipeline: &str) -> bool {
    let mut entries = fs::read_dir(folder_of(dir, pipeline)).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().ends_with(SUFFIX))
}

/// Deletes the checkpoints of a pipeline.
pub fn forget(dir: &Path, pipeline: &str) -> Result<(), CheckpointError> {
    CheckpointStore::open(dir, pipeline)?.clear()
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
    use rarog_dataflow::state::snapshot::OperatorState;
    use rarog_plan::identity::StableId;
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
            identity: Default::default(),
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

    /// A store with checkpoints that each need all earlier ones, and have a bin of their own.
    struct Log {
        store: CheckpointStore,
        chain: CheckpointChain,
        began: Instant,
    }

    impl Log {
        fn open(dir: &Path) -> Log {
            let store = CheckpointStore::open(dir, "p").unwrap();
            let chain = store.newest().unwrap().chain.unwrap_or_else(CheckpointChain::of_log);
            Log { store, chain, began: Instant::now() }
        }

        fn append(&mut self, chunk: u8, seconds: u64) -> Result<(), StorageError> {
            let mut checkpoint = checkpoint(chunk.into());
            let entry = [&[chunk; 16][..], &1_u32.to_le_bytes(), &[chunk]].concat();
            checkpoint.states[0].bins = [(chunk, entry)].into();
            checkpoint.states[0].since = Some(1);
            let content = self.chain.extend(checkpoint);
            self.store.append(chunk.into(), content, self.began + Duration::from_secs(seconds))
        }

        fn newest_file(&self) -> PathBuf {
            self.store.list(SUFFIX).unwrap().remove(0)
        }

        /// Returns the bins of the newest checkpoint, and whether damage is reported.
        fn read(&self) -> (Vec<u8>, bool) {
            let Ok(found) = self.store.newest() else { return (Vec::new(), true) };
            (found.checkpoint.unwrap().states[0].bins.keys().copied().collect(), !found.damaged.is_empty())
        }
    }

    #[test]
    fn chain_continues_across_files_and_runs() {
        let dir = Scratch::new("log");
        let mut log = Log::open(&dir);
        for (chunk, seconds, files) in [(1, 0, 1), (2, 0, 1), (3, 1, 2), (4, 1, 2), (5, 2, 2)] {
            log.append(chunk, seconds).unwrap();
            assert_eq!(log.store.list(SUFFIX).unwrap().len(), files);
        }
        drop(log);
        let mut log = Log::open(&dir);
        log.append(6, 0).unwrap();
        assert_eq!(log.read(), (vec![1, 2, 3, 4, 5, 6], false));
        let copy = Checkpoint::read(&fs::read(log.newest_file()).unwrap()).unwrap();
        assert_eq!((copy.states[0].bins.len(), copy.states[0].since), (6, None));
    }

    #[test]
    fn damage_in_a_log_is_reported_and_an_interrupted_append_is_not() {
        let dir = Scratch::new("log");
        let mut log = Log::open(&dir);
        log.append(1, 0).unwrap();
        log.append(2, 0).unwrap();
        let path = log.newest_file();
        let before = fs::read(&path).unwrap();
        log.append(3, 0).unwrap();
        let bytes = fs::read(&path).unwrap();
        let read = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            log.read()
        };
        for index in (0..bytes.len()).step_by(7) {
            let mut wrong = bytes.clone();
            wrong[index] ^= 1;
            let (bins, is_reported) = read(&wrong);
            assert!([1, 2, 3].starts_with(&bins) && is_reported == (bins.len() < 3), "{index}: {bins:?}");
            assert!(read(&bytes[..index]).1, "cut at {index}");
            if index >= before.len() {
                for tail in [&bytes[before.len()..index], &wrong[before.len()..]] {
                    assert_eq!(read(&[&before, tail].concat()), (vec![1, 2], false), "torn at {index}");
                }
            }
        }
    }

    #[test]
    fn changes_outlast_a_failure_and_a_deleted_file() {
        let dir = Scratch::new("log");
        let mut log = Log::open(&dir);
        log.append(1, 0).unwrap();
        let obstacle = log.store.folder().join(format!("{:020}{UNFINISHED}", 2));
        fs::create_dir(&obstacle).unwrap();
        assert_fails(log.append(2, 1), "directory");
        log.append(3, 1).unwrap();
        fs::remove_file(log.newest_file()).unwrap();
        log.append(4, 1).unwrap();
        assert_eq!(log.read(), (vec![1, 2, 3, 4], false));
    }

    #[test]
    fn checkpoint_without_its_links_is_refused() {
        let dir = Scratch::new("log");
        let mut log = Log::open(&dir);
        log.append(1, 0).unwrap();
        fs::write(log.newest_file(), vec![0; 4096]).unwrap();
        assert_fails(log.append(2, 1), "lost or damaged");

        let dir = Scratch::new("log");
        let mut log = Log::open(&dir);
        log.append(1, 0).unwrap();
        log.chain.skip(2);
        assert_fails(log.append(3, 0), "lost or damaged");
        assert_eq!(log.read(), (vec![1], false));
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
