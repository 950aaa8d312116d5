//! Dead letters: records that could not be processed. They are counted, written to a file as JSON lines, passed to a store,
//! and logged.

use crate::output::position::{OutputPosition, TruncationError, position, truncate_to};
use crate::output::unusable_input::UnusableRecord;
use crate::support::reporter::{Reporter, on_one_line};
use parking_lot::{Mutex, MutexGuard};
use rarog_connectors::file::{private_file, sync_name};
use rarog_dataflow::decode::{DeadRecord, unmarked};
use rarog_dataflow::state::files;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Samples shown per reason when there is no file.
const SAMPLES_PER_REASON: u64 = 3;
/// The maximum length of a sample.
const SAMPLE_CHARS: usize = 160;

/// Why dead letters cannot be written. The pipeline must stop, or it would acknowledge messages that are recorded nowhere.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeadLetterError {
    #[error("{}", files::cannot_read(path, error))]
    Read { path: PathBuf, error: Arc<io::Error> },
    #[error("{}", files::cannot_write(path, error))]
    Write { path: PathBuf, error: Arc<io::Error> },
    /// A [`DeadLetterStore`] has failed with this message.
    #[error("{0}")]
    Store(String),
}

impl DeadLetterError {
    fn write(path: &Path, error: io::Error) -> DeadLetterError {
        DeadLetterError::Write { path: path.into(), error: Arc::new(error) }
    }
}

impl From<DeadLetterError> for String {
    fn from(error: DeadLetterError) -> String {
        error.to_string()
    }
}

/// Keeps the dead letters of one pipeline for inspection or resubmission.
pub trait DeadLetterStore: Send + Sync {
    /// Adds a dead letter. A write error is returned by the next [`flush`](Self::flush).
    fn add(&self, record: &DeadRecord, place: &RecordOrigin);

    /// Flushes buffered dead letters to the operating system. Returns the first error since the pipeline started.
    fn flush(&self) -> Result<(), DeadLetterError>;

    /// Syncs the flushed dead letters to disk.
    fn sync(&self) -> Result<(), DeadLetterError> {
        Ok(())
    }
}

/// The destinations of dead letters. By default, they are only counted and sampled.
#[derive(Clone, Default)]
pub struct DeadFile {
    /// Shared by all pipelines of a run.
    file: Option<Arc<OpenDeadFile>>,
    store: Option<Arc<dyn DeadLetterStore>>,
    log: DeadLetterLog,
}

/// Which dead letters are logged if there is no file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum DeadLetterLog {
    Nothing,
    /// The start of the first ones with each reason.
    #[default]
    Samples,
    /// All of them, in full.
    Everything,
}

/// An open dead-letter file.
pub struct OpenDeadFile {
    writer: Mutex<DeadFileWriter>,
    /// A second handle, so that a sync does not block the dataflow threads that write. `None` for pipes and devices. Locked
    /// before `writer`.
    sync_handle: Option<Mutex<File>>,
}

struct DeadFileWriter {
    path: PathBuf,
    out: BufWriter<File>,
    failure: Option<DeadLetterError>,
}

impl DeadFile {
    pub fn with_store(self, store: Arc<dyn DeadLetterStore>) -> DeadFile {
        DeadFile { store: Some(store), ..self }
    }

    pub fn with_log(self, log: DeadLetterLog) -> DeadFile {
        DeadFile { log, ..self }
    }

    /// Creates or truncates the file, for a run with `--input`, which can be repeated.
    pub fn create(path: Option<&Path>) -> Result<DeadFile, DeadLetterError> {
        DeadFile::open(path, private_file().write(true).create(true).truncate(true))
    }

    /// Opens the file for appending.
    pub fn append(path: Option<&Path>) -> Result<DeadFile, DeadLetterError> {
        DeadFile::open(path, private_file().append(true).create(true))
    }

    /// Opens the file of a live run for appending, and terminates an incomplete last line. The dead letters of earlier runs
    /// are kept, because their messages are not redelivered.
    pub fn add_to(path: Option<&Path>) -> Result<DeadFile, DeadLetterError> {
        let dead = DeadFile::append(path)?;
        if let (Some(mut open), Some(path)) = (dead.lock(), path)
            && ends_within_a_line(path)
                .map_err(|error| DeadLetterError::Read { path: path.into(), error: Arc::new(error) })?
        {
            let ended = writeln!(open.out);
            open.check(ended);
        }
        Ok(dead)
    }

    fn open(path: Option<&Path>, options: &OpenOptions) -> Result<DeadFile, DeadLetterError> {
        let Some(path) = path else { return Ok(DeadFile::default()) };
        let is_new = !path.exists();
        let open = || -> io::Result<OpenDeadFile> {
            let file = options.open(path)?;
            if is_new {
                sync_name(path)?;
            }
            let is_regular = file.metadata().is_ok_and(|metadata| metadata.is_file());
            let sync_handle = is_regular.then(|| file.try_clone()).transpose()?.map(Mutex::new);
            let writer = DeadFileWriter { path: path.into(), out: BufWriter::new(file), failure: None };
            Ok(OpenDeadFile { writer: Mutex::new(writer), sync_handle })
        };
        let file = open().map_err(|error| DeadLetterError::write(path, error))?;
        Ok(DeadFile { file: Some(Arc::new(file)), ..DeadFile::default() })
    }

    fn lock(&self) -> Option<MutexGuard<'_, DeadFileWriter>> {
        Some(self.file.as_ref()?.writer.lock())
    }

    /// The current length of the file. Call [`DeadFile::flush`] first.
    pub fn position(&self) -> Option<OutputPosition> {
        let open = self.lock()?;
        position(open.out.get_ref(), &open.path.to_string_lossy())
    }

    /// Truncates the file to its length at a checkpoint.
    pub fn truncate_to(&self, to: &OutputPosition) -> Result<(), TruncationError> {
        self.lock().map_or(Ok(()), |open| truncate_to(open.out.get_ref(), "the dead letter file", to))
    }

    /// Flushes buffered dead letters to the operating system. Returns the first error since the start.
    pub fn flush(&self) -> Result<(), DeadLetterError> {
        if let Some(store) = &self.store {
            store.flush()?;
        }
        let Some(mut open) = self.lock() else { return Ok(()) };
        let flushed = open.out.flush();
        open.check(flushed);
        open.failure.clone().map_or(Ok(()), Err)
    }

    /// Syncs the flushed dead letters to disk. Must not run on a dataflow thread. Returns the first error since the
    /// start, because the kernel reports each error only once.
    pub fn sync(&self) -> Result<(), DeadLetterError> {
        if let Some(store) = &self.store {
            store.sync()?;
        }
        let Some(open) = &self.file else { return Ok(()) };
        // Held until the error is recorded, so that another pipeline's sync cannot succeed in between.
        let Some(file) = open.sync_handle.as_ref().map(Mutex::lock) else { return Ok(()) };
        let synced = file.sync_data();
        let mut writer = open.writer.lock();
        writer.check(synced);
        writer.failure.clone().map_or(Ok(()), Err)
    }
}

impl DeadFileWriter {
    fn check(&mut self, written: io::Result<()>) {
        if let Err(error) = written {
            self.failure.get_or_insert_with(|| DeadLetterError::write(&self.path, error));
        }
    }
}

/// Returns whether the file ends with a partial line, as a killed run may leave.
fn ends_within_a_line(path: &Path) -> io::Result<bool> {
    let mut file = File::open(path)?;
    if file.metadata()?.len() == 0 || !file.metadata()?.is_file() {
        return Ok(false);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last != *b"\n")
}

/// The source of a record.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct RecordOrigin {
    /// The connector, or the file that replaces all of them.
    pub connector: Option<Arc<str>>,
    /// The topic of a message.
    pub topic: Option<Arc<str>>,
    /// The partition of a message, whose offset is then the position of the record.
    pub partition: Option<u32>,
    /// What is needed to send an undeliverable output again.
    pub output: Option<String>,
}

/// The dead letters of one pipeline.
pub struct DeadLetters {
    file: DeadFile,
    reporter: Reporter,
    reasons: Mutex<BTreeMap<&'static str, ReasonSum>>,
    copies: OnceLock<Arc<dyn DeadLetterStore>>,
}

/// The count and first example of the dead letters with one reason.
struct ReasonSum {
    count: u64,
    first: UnusableRecord,
}

impl DeadLetters {
    pub fn new(file: DeadFile, reporter: Reporter) -> DeadLetters {
        DeadLetters { file, reporter, reasons: Mutex::default(), copies: OnceLock::new() }
    }

    /// Also passes every later dead letter to `store`. Only the first call takes effect.
    pub fn copy_to(&self, store: Arc<dyn DeadLetterStore>) {
        self.copies.get_or_init(|| store);
    }

    pub fn take(&self, record: &DeadRecord, place: &RecordOrigin) {
        let count = {
            let mut reasons = self.reasons();
            let sum = reasons.entry(record.reason).or_insert_with(|| ReasonSum {
                count: 0,
                first: UnusableRecord { detail: record.detail.clone(), text: excerpt(&record.raw) },
            });
            sum.count += 1;
            sum.count
        };
        if let Some(copies) = self.copies.get() {
            copies.add(record, place);
        }
        if let Some(store) = &self.file.store {
            store.add(record, place);
        }
        if let Some(mut open) = self.file.lock() {
            let line = line(record, place);
            let written = writeln!(open.out, "{line}");
            open.check(written);
            // Unlike bad input, it may mean that the whole sink is misconfigured.
            if count == 1 && record.reason == "undeliverable" {
                drop(open);
                self.reporter.report(&sample(record, place, ""));
            }
            return;
        }
        match self.file.log {
            DeadLetterLog::Everything => {
                self.reporter.report(&on_one_line(&format!("dead letter {}", line(record, place))))
            }
            DeadLetterLog::Samples if count <= SAMPLES_PER_REASON => {
                let more = match self.file.store {
                    _ if count < SAMPLES_PER_REASON => "",
                    Some(_) => " (`rarog dlq show` has further ones with this reason)",
                    None => " (further ones with this reason are only counted; see --dead-letters)",
                };
                self.reporter.report(&sample(record, place, more));
            }
            DeadLetterLog::Samples | DeadLetterLog::Nothing => {}
        }
    }

    /// The number of dead letters by reason.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.reasons().iter().map(|(reason, sum)| (*reason, sum.count)).collect()
    }

    /// The first dead letter with the most frequent reason.
    pub fn example(&self) -> Option<UnusableRecord> {
        self.reasons().values().max_by_key(|sum| sum.count).map(|sum| sum.first.clone())
    }

    fn reasons(&self) -> MutexGuard<'_, BTreeMap<&'static str, ReasonSum>> {
        self.reasons.lock()
    }
}

fn line(record: &DeadRecord, place: &RecordOrigin) -> Value {
    let mut line = json!({
        "reason": record.reason,
        "detail": record.detail,
        "connector": place.connector,
        "topic": place.topic,
        "position": record.position,
        "stream": record.stream,
        "raw": String::from_utf8_lossy(&record.raw),
    });
    if let Some(partition) = place.partition {
        line["partition"] = partition.into();
    }
    if let Some(hex) = hex(&record.raw) {
        line["raw_hex"] = hex.into();
    }
    line
}

/// Encodes bytes as hexadecimal if they are not valid UTF-8.
pub fn hex(raw: &[u8]) -> Option<String> {
    std::str::from_utf8(raw).is_err().then(|| raw.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Truncates a record for display in a sample.
fn excerpt(raw: &[u8]) -> String {
    let text = String::from_utf8_lossy(raw);
    let text = unmarked(&text);
    let mut shown: String = text.chars().take(SAMPLE_CHARS).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}

fn sample(record: &DeadRecord, place: &RecordOrigin, more: &str) -> String {
    let shown = excerpt(&record.raw);
    let of =
        |word: &str, name: &Option<Arc<str>>| name.as_ref().map(|name| format!(" {word} {name}")).unwrap_or_default();
    let offset =
        place.partition.zip(record.position).map(|(partition, offset)| format!("[{partition}] offset {offset}"));
    let at = format!("{}{}{}", of("from", &place.topic), offset.unwrap_or_default(), of("at", &record.stream));
    on_one_line(&format!("dead letter {}{at}: {}: {shown}{more}", record.reason, record.detail)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;

    #[test]
    fn live_runs_append() {
        let scratch = Scratch::new("dead");
        let path = scratch.join("dead.jsonl");
        let write = |dead: DeadFile| {
            let mut open = dead.lock().expect("there is a file");
            writeln!(open.out, "new").expect("it is written");
            drop(open);
            dead.flush()
        };
        for (before, after) in [("", "new\n"), ("old\n", "old\nnew\n"), ("{\"rea", "{\"rea\nnew\n")] {
            std::fs::write(&path, before).expect("the folder for temporary files is writable");
            DeadFile::add_to(Some(&path)).and_then(write).expect("it is written");
            assert_eq!(std::fs::read_to_string(&path).expect("it is there"), after);
        }
        DeadFile::create(Some(&path)).and_then(write).expect("it is written");
        assert_eq!(std::fs::read_to_string(&path).expect("it is there"), "new\n");
    }
}
