//! `paths:`: appends each output to the file that its record names.
//!
//! A thread groups the queued outputs by file and writes one file at a time, so it has a single file open however many
//! there are. An output is confirmed when the operating system has it; checkpoints sync the files.

use super::header::{FileHeader, confirmed, header_mismatch, refused};
use super::journal::Journal;
use super::sync_name;
use crate::access::{AccessPolicy, Resource};
use crate::buffer_budget::BufferedBytes;
use crate::connector::{ConnectionError, ConnectionState, FileRecovery, Sink, SinkHooks, SinkSetup, SyncHook};
use crate::error::OpenError;
use crate::message::{Outcome, Output};
use crate::output_topic::TemplateKind;
use parking_lot::{Condvar, Mutex};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The queued payload bytes at which the sink applies backpressure.
const QUEUE_LIMIT_BYTES: usize = 32 << 20;
/// The memory overhead of a queued output.
const OUTPUT_OVERHEAD_BYTES: usize = 256;

/// One sink for all `paths:` of a pipeline, so that a file has a single writer even if two templates expand to it.
#[derive(Debug, Default)]
pub(super) struct RoutedFiles {
    templates: Vec<String>,
    /// The literal directory of each template, with the policy for the files in it.
    folders: Vec<(PathBuf, AccessPolicy)>,
    recovery: Option<FileRecovery>,
}

impl RoutedFiles {
    pub fn add(&mut self, template: &str) {
        let literal = template.split('{').next().unwrap_or_default();
        let folder = literal.rfind('/').map_or(".", |slash| &literal[..slash.max(1)]);
        self.folders.push((folder.into(), AccessPolicy::default()));
        self.templates.push(template.into());
    }

    fn journal(&self, recovery: &FileRecovery) -> Result<Journal, OpenError> {
        let folder = recovery.folder.as_ref().unwrap_or(&self.folders[0].0);
        let path = folder.join(format!(".rarog-{}.journal", utf8_percent_encode(&recovery.pipeline, NON_ALPHANUMERIC)));
        let journal =
            fs::create_dir_all(folder).and_then(|()| Journal::recover(path.clone(), recovery, &self.folders[0].1));
        journal.map_err(|error| OpenError::Write { path, error })
    }
}

impl SinkSetup for RoutedFiles {
    fn describe(&self) -> String {
        self.templates.join(", ")
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.folders.iter_mut().map(|(within, policy)| Resource::Files { within, policy }).collect()
    }

    fn template_kind(&self) -> TemplateKind {
        TemplateKind::File
    }

    fn recover(&mut self, recovery: &FileRecovery) {
        self.recovery = Some(recovery.clone());
    }

    fn open(mut self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        let journal = self.recovery.as_ref().map(|recovery| self.journal(recovery)).transpose()?;
        let shared = Arc::new(SharedQueue::default());
        let writer = RoutedWriter { shared: shared.clone(), journal, policy: self.folders.swap_remove(0).1, hooks };
        std::thread::Builder::new().name("files".into()).spawn(|| writer.run()).map_err(OpenError::Spawn)?;
        Ok(Box::new(RoutedSink(shared)))
    }
}

enum WriterTask {
    Write(Vec<Output>),
    Barrier(u64),
    Stored(u64),
    Close,
}

#[derive(Default)]
struct SharedQueue {
    queue: Mutex<TaskQueue>,
    changed: Condvar,
    /// The files and directories that have changed since the last sync.
    unsynced: Mutex<BTreeSet<PathBuf>>,
}

#[derive(Default)]
struct TaskQueue {
    tasks: VecDeque<WriterTask>,
    /// The cost of the outputs that are not yet confirmed.
    bytes: BufferedBytes,
    /// The final state, once the thread has ended.
    end: Option<ConnectionState>,
}

fn cost(outputs: &[Output]) -> usize {
    outputs.iter().map(|output| output.payload.len() + OUTPUT_OVERHEAD_BYTES).sum()
}

struct RoutedSink(Arc<SharedQueue>);

impl RoutedSink {
    fn push(&self, task: WriterTask) {
        self.0.queue.lock().tasks.push_back(task);
        self.0.changed.notify_all();
    }
}

impl Sink for RoutedSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        let mut queue = self.0.queue.lock();
        queue.bytes += cost(outputs);
        match queue.tasks.back_mut() {
            Some(WriterTask::Write(queued)) => queued.extend_from_slice(outputs),
            _ => queue.tasks.push_back(WriterTask::Write(outputs.to_vec())),
        }
        self.0.changed.notify_all();
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.0.queue.lock().bytes.has_room(QUEUE_LIMIT_BYTES)
    }

    fn flush(&self, timeout: Duration) -> bool {
        let mut queue = self.0.queue.lock();
        self.0.changed.wait_while_for(&mut queue, |queue| queue.bytes.get() > 0 && queue.end.is_none(), timeout);
        queue.bytes.get() == 0
    }

    fn close(&self, timeout: Duration) {
        self.push(WriterTask::Close);
        self.0.changed.wait_while_for(&mut self.0.queue.lock(), |queue| queue.end.is_none(), timeout);
    }

    fn state(&self) -> ConnectionState {
        self.0.queue.lock().end.clone().unwrap_or(ConnectionState::Connected)
    }

    fn barrier(&self, chunk: u64) -> Option<SyncHook> {
        self.push(WriterTask::Barrier(chunk));
        let shared = self.0.clone();
        Some(Box::new(move || {
            let unsynced = std::mem::take(&mut *shared.unsynced.lock());
            unsynced.iter().try_for_each(|path| sync(path))
        }))
    }

    fn checkpoint_stored(&self, chunk: u64) {
        self.push(WriterTask::Stored(chunk));
    }
}

impl Drop for RoutedSink {
    fn drop(&mut self) {
        self.push(WriterTask::Close);
    }
}

/// Syncs a file or directory. A path that no longer exists is ignored.
fn sync(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => sync_name(&path.join("entry")),
        Ok(found) if found.is_file() => File::open(path)?.sync_data(),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

struct RoutedWriter {
    shared: Arc<SharedQueue>,
    /// `None` without checkpoints.
    journal: Option<Journal>,
    policy: AccessPolicy,
    hooks: SinkHooks,
}

impl RoutedWriter {
    fn run(mut self) {
        let end = match self.work() {
            Ok(()) => ConnectionState::Closed,
            Err(error) => ConnectionState::Failed(ConnectionError::Unusable(format!("cannot write outputs: {error}"))),
        };
        (self.hooks.state)(&end);
        self.shared.queue.lock().end = Some(end);
        self.shared.changed.notify_all();
    }

    fn work(&mut self) -> io::Result<()> {
        loop {
            let mut queue = self.shared.queue.lock();
            self.shared.changed.wait_while(&mut queue, |queue| queue.tasks.is_empty());
            let task = queue.tasks.pop_front().expect("it has waited for one");
            drop(queue);
            match task {
                WriterTask::Write(outputs) => self.write(&outputs)?,
                WriterTask::Barrier(chunk) => {
                    if let Some(journal) = &mut self.journal {
                        journal.barrier(chunk);
                    }
                }
                WriterTask::Stored(chunk) => self.journal.iter_mut().try_for_each(|journal| journal.stored(chunk))?,
                WriterTask::Close => return self.journal.take().map_or(Ok(()), Journal::close),
            }
        }
    }

    fn write(&mut self, outputs: &[Output]) -> io::Result<()> {
        let mut by_file: BTreeMap<&Arc<str>, Vec<&Output>> = BTreeMap::new();
        for output in outputs {
            by_file.entry(&output.topic).or_default().push(output);
        }
        let mut outcomes = Vec::with_capacity(outputs.len());
        by_file.retain(|path, outputs| {
            let refusal = self.policy.check(Resource::File(Path::new(&***path))).err();
            outcomes.extend(refusal.iter().flat_map(|reason| outputs.iter().map(|of| refused(of, reason.to_string()))));
            refusal.is_none()
        });
        if let Some(journal) = &mut self.journal {
            journal.log(by_file.keys().copied())?;
        }
        for (path, outputs) in by_file {
            let appended = self.append(Path::new(&**path), &outputs, &mut outcomes);
            appended.map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))?;
        }
        (self.hooks.outcomes)(&outcomes);
        self.shared.queue.lock().bytes -= cost(outputs);
        self.shared.changed.notify_all();
        // Call the hook again so that the caller rechecks `has_room`.
        (self.hooks.outcomes)(&[]);
        Ok(())
    }

    fn append(&self, path: &Path, outputs: &[&Output], outcomes: &mut Vec<Outcome>) -> io::Result<()> {
        let is_new = !path.exists();
        let folder = path.parent().filter(|_| is_new).map_or(Ok(()), fs::create_dir_all);
        let mut file = match folder.and_then(|()| File::options().append(true).create(true).open(path)) {
            Ok(file) => file,
            Err(error) if is_caused_by_name(error.kind()) => {
                outcomes.extend(outputs.iter().map(|output| refused(output, error.to_string())));
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let mut bytes = Vec::new();
        let mut header = FileHeader::default();
        for output in outputs {
            let Some(before) = header.before(path, output)? else {
                outcomes.push(header_mismatch(output));
                continue;
            };
            for part in &[before, &output.payload, output.terminator()] {
                bytes.extend_from_slice(part);
            }
            outcomes.push(confirmed(output));
        }
        file.write_all(&bytes)?;
        if self.journal.is_some() {
            let changed = path.ancestors().take(if is_new { usize::MAX } else { 1 });
            self.shared.unsynced.lock().extend(changed.map(|path| Path::new(".").join(path)));
        }
        Ok(())
    }
}

/// Returns whether a record's values, and not the disk, keep its file from being opened.
fn is_caused_by_name(error: ErrorKind) -> bool {
    use ErrorKind::{AlreadyExists, InvalidFilename, IsADirectory, NotADirectory};
    matches!(error, AlreadyExists | InvalidFilename | IsADirectory | NotADirectory)
}
