//! Dead letters: records that could not be used. They go into a file, one JSON object per line, into a store that somebody
//! else keeps, or they are counted, with samples for people.

use crate::checkpoint::{OutputPosition, cut_back, position};
use crate::files;
use crate::reporter::{Reporter, on_one_line};
use crate::unusable_input::UnusableRecord;
use rarog_connectors::file::{private_file, sync_name};
use rarog_dataflow::rt::DeadRecord;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Samples that are shown per reason when there is no file.
const SAMPLES_PER_REASON: u64 = 3;
/// Characters of a sample.
const SAMPLE_CHARS: usize = 160;

/// Keeps the dead letters of one pipeline, for whoever wants to look at them or to send them again.
pub trait DeadLetterStore: Send + Sync {
    fn add(&self, record: &DeadRecord, place: &RecordOrigin);

    /// Hands everything to the operating system; the first error since the pipeline began.
    fn flush(&self) -> Result<(), String>;
}

/// Where dead letters are written to.
#[derive(Clone, Default)]
pub enum DeadFile {
    /// Nowhere.
    #[default]
    None,
    /// A file that pipelines of a run share.
    File(Arc<Mutex<OpenDeadFile>>),
    /// Somebody else keeps them.
    Store(Arc<dyn DeadLetterStore>),
}

/// A file that is written to.
pub struct OpenDeadFile {
    path: PathBuf,
    out: BufWriter<File>,
    failure: Option<String>,
}

impl DeadFile {
    /// Empties the file: for a run with `--input`, which can be repeated.
    pub fn create(path: Option<&Path>) -> Result<DeadFile, String> {
        DeadFile::open(path, private_file().write(true).create(true).truncate(true))
    }

    /// Appends to the file.
    pub fn append(path: Option<&Path>) -> Result<DeadFile, String> {
        DeadFile::open(path, private_file().append(true).create(true))
    }

    /// Appends to the file of a live run. The events in it do not come again, so a restart must keep the dead letters
    /// of the run before.
    pub fn add_to(path: Option<&Path>) -> Result<DeadFile, String> {
        let dead = DeadFile::append(path)?;
        if let (Some(mut open), Some(path)) = (dead.lock(), path)
            && ends_within_a_line(path).map_err(|error| files::cannot_read(path, &error))?
        {
            let ended = writeln!(open.out);
            open.check(ended);
        }
        Ok(dead)
    }

    fn open(path: Option<&Path>, options: &OpenOptions) -> Result<DeadFile, String> {
        let Some(path) = path else { return Ok(DeadFile::None) };
        let is_new = !path.exists();
        let synced = |file| if is_new { sync_name(path).map(|()| file) } else { Ok(file) };
        let file = options.open(path).and_then(synced).map_err(|error| files::cannot_write(path, &error))?;
        let open = OpenDeadFile { path: path.into(), out: BufWriter::new(file), failure: None };
        Ok(DeadFile::File(Arc::new(Mutex::new(open))))
    }

    fn lock(&self) -> Option<MutexGuard<'_, OpenDeadFile>> {
        let DeadFile::File(open) = self else { return None };
        Some(open.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Where the file ends. What is still buffered needs [`DeadFile::flush`] before.
    pub fn position(&self) -> Option<OutputPosition> {
        let open = self.lock()?;
        position(open.out.get_ref(), &open.path.to_string_lossy())
    }

    /// Cuts the file back to its length at a checkpoint. The error is a message for the user.
    pub fn cut_back(&self, to: &OutputPosition) -> Result<(), String> {
        self.lock().map_or(Ok(()), |open| cut_back(open.out.get_ref(), "the file of dead letters", to))
    }

    /// Hands everything to the operating system, and returns the first error since the start.
    pub fn flush(&self) -> Result<(), String> {
        if let DeadFile::Store(store) = self {
            return store.flush();
        }
        let Some(mut open) = self.lock() else { return Ok(()) };
        let flushed = open.out.flush();
        open.check(flushed);
        open.failure.clone().map_or(Ok(()), Err)
    }

    /// Brings everything to the disk, and returns the first error since the start: the system tells each error once, and what
    /// was lost stays lost.
    pub fn sync(&self) -> Result<(), String> {
        self.flush()?;
        let Some(mut open) = self.lock() else { return Ok(()) };
        let file = open.out.get_ref();
        // Pipes and devices have nothing to bring there.
        let synced = if file.metadata().is_ok_and(|it| it.is_file()) { file.sync_data() } else { Ok(()) };
        open.check(synced);
        open.failure.clone().map_or(Ok(()), Err)
    }
}

impl OpenDeadFile {
    fn check(&mut self, written: std::io::Result<()>) {
        if let Err(error) = written {
            let message = files::cannot_write(&self.path, &error);
            self.failure.get_or_insert(message);
        }
    }
}

/// Has a run been killed while it wrote a line of this file?
fn ends_within_a_line(path: &Path) -> std::io::Result<bool> {
    let mut file = File::open(path)?;
    if file.metadata()?.len() == 0 || !file.metadata()?.is_file() {
        return Ok(false);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last != *b"\n")
}

/// Where a record came in.
#[derive(Default)]
pub struct RecordOrigin {
    /// The connector, or the file that replaces all of them.
    pub connector: Option<Arc<str>>,
    /// The topic of a message.
    pub topic: Option<Arc<str>>,
}

/// The dead letters of one pipeline.
pub struct DeadLetters {
    file: DeadFile,
    reporter: Reporter,
    reasons: Mutex<BTreeMap<&'static str, ReasonSum>>,
    copies: OnceLock<Arc<dyn DeadLetterStore>>,
}

/// The dead letters of one reason.
struct ReasonSum {
    count: u64,
    first: UnusableRecord,
}

impl DeadLetters {
    /// None so far.
    pub fn new(file: DeadFile, reporter: Reporter) -> DeadLetters {
        DeadLetters { file, reporter, reasons: Mutex::default(), copies: OnceLock::new() }
    }

    /// Gives each one to a store as well, from now on. There is one at most.
    pub fn copy_to(&self, store: Arc<dyn DeadLetterStore>) {
        self.copies.get_or_init(|| store);
    }

    pub fn take(&self, record: &DeadRecord, place: &RecordOrigin) {
        let count = {
            let mut reasons = self.reasons();
            let sum = reasons.entry(record.reason).or_insert_with(|| ReasonSum {
                count: 0,
                first: UnusableRecord { detail: record.detail.clone(), text: beginning(&record.raw) },
            });
            sum.count += 1;
            sum.count
        };
        self.copies.get().iter().for_each(|copies| copies.add(record, place));
        if let DeadFile::Store(store) = &self.file {
            store.add(record, place);
        } else if let Some(mut open) = self.file.lock() {
            let line = line(record, place);
            let written = writeln!(open.out, "{line}");
            open.check(written);
        } else if count <= SAMPLES_PER_REASON {
            self.reporter.report(&sample(record, place, count));
        }
    }

    /// How many, by reason.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.reasons().iter().map(|(reason, sum)| (*reason, sum.count)).collect()
    }

    /// The first one of the most frequent reason.
    pub fn example(&self) -> Option<UnusableRecord> {
        self.reasons().values().max_by_key(|sum| sum.count).map(|sum| sum.first.clone())
    }

    fn reasons(&self) -> MutexGuard<'_, BTreeMap<&'static str, ReasonSum>> {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner)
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
    if let Some(hex) = hex(&record.raw) {
        line["raw_hex"] = hex.into();
    }
    line
}

/// Bytes that are no text, in hexadecimal digits.
pub fn hex(raw: &[u8]) -> Option<String> {
    std::str::from_utf8(raw).is_err().then(|| raw.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// As much of a record as a sample shows.
fn beginning(raw: &[u8]) -> String {
    let text = String::from_utf8_lossy(raw);
    let mut shown: String = text.chars().take(SAMPLE_CHARS).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}

fn sample(record: &DeadRecord, place: &RecordOrigin, count: u64) -> String {
    let shown = beginning(&record.raw);
    let of =
        |word: &str, name: &Option<Arc<str>>| name.as_ref().map(|name| format!(" {word} {name}")).unwrap_or_default();
    let at = format!("{}{}", of("from", &place.topic), of("at", &record.stream));
    let more =
        if count == SAMPLES_PER_REASON { " (more of this reason are only counted; see --dead-letters)" } else { "" };
    on_one_line(&format!("dead letter {}{at}: {}: {shown}{more}", record.reason, record.detail)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_runs_add_to_what_is_there() {
        let path = std::env::temp_dir().join(format!("rarog-dead-{}.jsonl", std::process::id()));
        let write = |dead: DeadFile| {
            let mut open = dead.lock().expect("there is a file");
            writeln!(open.out, "new").expect("it is written");
            drop(open);
            dead.flush()
        };
        for (before, after) in [("", "new\n"), ("old\n", "old\nnew\n"), ("{\"rea", "{\"rea\nnew\n")] {
            std::fs::write(&path, before).expect("the folder for temporary files is writable");
            assert_eq!(DeadFile::add_to(Some(&path)).and_then(write), Ok(()));
            assert_eq!(std::fs::read_to_string(&path).expect("it is there"), after);
        }
        assert_eq!(DeadFile::create(Some(&path)).and_then(write), Ok(()));
        assert_eq!(std::fs::read_to_string(&path).expect("it is there"), "new\n");
        std::fs::remove_file(&path).expect("it is there");
    }
}
