//! An append-only record file and its writer thread.
//!
//! ```text
//!   file  = magic, frame*
//!   frame = "RFRM", length of payload (u32), crc32 of payload (u32), payload
//! ```
//! Records that arrive while the disk is busy are group-committed as one frame. Invariant: a frame is written only
//! after the previous one is durable, so a power failure can tear only the last frame, which is truncated on recovery.
//! An invalid frame followed by a valid one is reported as corruption and never repaired.

use crate::migrate;
use parking_lot::Mutex;
use rarog_api::seams::Disk;
use rarog_model::migrate::LogConverter;
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The file's magic number. The digit is the format version.
const MAGIC: &[u8; 8] = b"RAROGLG3";

/// The marker at the start of each frame.
const FRAME: &[u8; 4] = b"RFRM";

/// Size of a frame header.
const FRAME_HEAD_BYTES: usize = 12;

/// Payload size at which a frame is flushed.
const FRAME_LIMIT_BYTES: usize = 32 << 20;

/// Flush delay for records without a completion callback.
const LAZY_MS: u64 = 50;

/// Called when the records are durable or the write has failed.
pub(super) type WriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// How records are flushed to disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flush {
    /// On a dedicated thread, so that disk I/O does not block callers.
    #[default]
    Thread,
    /// Synchronously on the calling thread, which keeps simulations deterministic.
    Inline,
}

/// Why a journal cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalError {
    /// The disk failed.
    #[error("{place}: {source}")]
    Io {
        /// The file.
        place: String,
        source: io::Error,
    },
    /// The file is corrupt.
    #[error(
        "{place} is damaged at byte {offset}: {what}. This is not an interrupted write, so nothing was changed. \
         Restore the file from a backup; or, if other coordinators of the cluster are running, move the whole \
         folder away and restart this one: it will replicate the state from them"
    )]
    Damaged {
        /// The file.
        place: String,
        /// Byte offset of the corruption.
        offset: usize,
        /// A description of the corruption.
        what: String,
    },
}

/// A frame's payload, with its offset for error messages.
pub(super) struct JournalFrame {
    pub(super) offset: usize,
    pub(super) payload: Vec<u8>,
}

/// Reads a journal, creating it if it is missing. Truncates a torn write at the end, and converts the format of
/// earlier releases.
pub(super) fn read(disk: &dyn Disk, name: &str) -> Result<Vec<JournalFrame>, JournalError> {
    let place = || format!("{}/{name}", disk.location());
    let failed = |source| JournalError::Io { place: place(), source };
    let damaged = |offset, what: &str| JournalError::Damaged { place: place(), offset, what: what.into() };
    let Some(bytes) = disk.read(name).map_err(failed)? else {
        disk.replace(name, MAGIC).map_err(failed)?;
        return Ok(Vec::new());
    };
    let is_old = bytes.starts_with(migrate::raft::LOG_MAGIC);
    if !is_old && !bytes.starts_with(MAGIC) {
        return Err(damaged(0, "not a Raft log of this version"));
    }
    let mut frames = Vec::new();
    let mut at = MAGIC.len();
    while at < bytes.len() {
        match frame_at(&bytes, at) {
            Some(payload) => {
                frames.push(JournalFrame { offset: at, payload: payload.to_vec() });
                at += FRAME_HEAD_BYTES + payload.len();
            }
            None if (at + 1..bytes.len()).any(|later| frame_at(&bytes, later).is_some()) => {
                return Err(damaged(at, "a corrupt record is followed by intact ones"));
            }
            None => {
                tracing::warn!(file = name, offset = at, bytes = bytes.len() - at, "truncating an interrupted write");
                disk.truncate(name, at as u64).map_err(failed)?;
                break;
            }
        }
    }
    if is_old {
        let mut file = MAGIC.to_vec();
        let mut log = LogConverter::default();
        for JournalFrame { offset, payload } in &mut frames {
            *payload = migrate::raft::records_from_v5(payload, &mut log).map_err(|what| damaged(*offset, &what))?;
            file.extend(frame(payload).map_err(failed)?);
        }
        disk.replace(name, &file).map_err(failed)?;
    }
    Ok(frames)
}

/// Returns the payload of the frame at offset `at`, if it is valid.
fn frame_at(bytes: &[u8], at: usize) -> Option<&[u8]> {
    let head = bytes.get(at..at + FRAME_HEAD_BYTES)?;
    let word = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
    if &head[..4] != FRAME {
        return None;
    }
    let start = at + FRAME_HEAD_BYTES;
    let payload = bytes.get(start..start.checked_add(word(4) as usize)?)?;
    (crc32fast::hash(payload) == word(8)).then_some(payload)
}

fn frame(payload: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(payload.len()).map_err(|_| io::Error::other("a record is larger than 4 GiB"))?;
    let mut frame = Vec::with_capacity(FRAME_HEAD_BYTES + payload.len());
    frame.extend_from_slice(FRAME);
    frame.extend_from_slice(&length.to_le_bytes());
    frame.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
    frame.extend_from_slice(payload);
    Ok(frame)
}

/// A pending write.
enum WriteJob {
    /// Add records.
    Append { records: Vec<u8>, done: Option<WriteCallback> },
    /// Replace the file's contents with these records.
    Rewrite { records: Vec<u8>, done: Option<WriteCallback> },
}

/// Writes a journal, in the order of the calls.
pub(super) struct JournalWriter(JournalTarget);

/// Whether writes run on a writer thread or inline ([`Flush`]).
enum JournalTarget {
    Thread(mpsc::Sender<WriteJob>),
    Inline(Mutex<JournalFile>),
}

impl JournalWriter {
    /// Opens a journal for appending. [`read`] must have validated it first.
    pub(super) fn new(disk: Arc<dyn Disk>, name: &'static str, flush: Flush) -> io::Result<JournalWriter> {
        let mut sink = JournalFile { disk, name, buffered: Vec::new(), has_failed: false };
        if flush == Flush::Inline {
            return Ok(JournalWriter(JournalTarget::Inline(Mutex::new(sink))));
        }
        let (sender, receiver) = mpsc::channel();
        std::thread::Builder::new().name("raft-log".into()).spawn(move || {
            while let Ok(first) = receiver.recv() {
                sink.drain(first, &receiver);
            }
        })?;
        Ok(JournalWriter(JournalTarget::Thread(sender)))
    }

    /// Appends records and calls `done` once they are durable. Without a callback, they may be buffered until a write
    /// that has one.
    pub(super) fn append(&self, records: Vec<u8>, done: Option<WriteCallback>) {
        self.enqueue(WriteJob::Append { records, done });
    }

    /// Replaces the journal's contents with `records`.
    pub(super) fn rewrite(&self, records: Vec<u8>, done: Option<WriteCallback>) {
        self.enqueue(WriteJob::Rewrite { records, done });
    }

    fn enqueue(&self, job: WriteJob) {
        match &self.0 {
            JournalTarget::Inline(sink) => sink.lock().perform(job),
            JournalTarget::Thread(sender) => {
                if let Err(mpsc::SendError(WriteJob::Append { done, .. } | WriteJob::Rewrite { done, .. })) =
                    sender.send(job)
                    && let Some(done) = done
                {
                    done(Err(io::Error::other("the log writer thread has exited")));
                }
            }
        }
    }
}

/// The write side of the journal file.
struct JournalFile {
    disk: Arc<dyn Disk>,
    name: &'static str,
    /// Buffered records that have no completion callback.
    buffered: Vec<u8>,
    /// After an error the file's contents are unknown, so further writes are rejected.
    has_failed: bool,
}

impl JournalFile {
    /// Writes `first` and all jobs queued after it.
    fn drain(&mut self, first: WriteJob, receiver: &mpsc::Receiver<WriteJob>) {
        let mut next = Some(first);
        while let Some(job) = next.take() {
            let WriteJob::Append { records, done } = job else {
                self.perform(job);
                next = receiver.try_recv().ok();
                continue;
            };
            let mut records = records;
            let mut waiting: Vec<WriteCallback> = done.into_iter().collect();
            while records.len() < FRAME_LIMIT_BYTES {
                let linger = Duration::from_millis(if waiting.is_empty() { LAZY_MS } else { 0 });
                match receiver.recv_timeout(linger) {
                    Ok(WriteJob::Append { records: more, done }) => {
                        records.extend_from_slice(&more);
                        waiting.extend(done);
                    }
                    Ok(rewrite) => {
                        next = Some(rewrite);
                        break;
                    }
                    Err(_) => break,
                }
            }
            let result = self.write(&records);
            finish(waiting, &result);
        }
    }

    fn perform(&mut self, job: WriteJob) {
        match job {
            WriteJob::Append { records, done: None } => self.buffered.extend_from_slice(&records),
            WriteJob::Append { mut records, done: Some(done) } => {
                if !self.buffered.is_empty() {
                    let mut all = std::mem::take(&mut self.buffered);
                    all.append(&mut records);
                    records = all;
                }
                done(self.write(&records));
            }
            WriteJob::Rewrite { records, done } => {
                self.buffered.clear();
                let result = self.rewrite(&records);
                finish(done.into_iter().collect(), &result);
            }
        }
    }

    fn write(&mut self, records: &[u8]) -> io::Result<()> {
        let disk = self.disk.clone();
        self.attempt(|name| {
            disk.append(name, &frame(records)?)?;
            disk.sync(name)
        })
    }

    fn rewrite(&mut self, records: &[u8]) -> io::Result<()> {
        let disk = self.disk.clone();
        self.attempt(|name| {
            let mut file = MAGIC.to_vec();
            file.extend_from_slice(&frame(records)?);
            disk.replace(name, &file)
        })
    }

    fn attempt(&mut self, write: impl FnOnce(&str) -> io::Result<()>) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("an earlier write to the log has failed"));
        }
        let result = write(self.name);
        if let Err(error) = &result {
            self.has_failed = true;
            tracing::error!(file = self.name, %error, "cannot write the Raft log: this coordinator stops participating in the cluster");
        }
        result
    }
}

fn finish(waiting: Vec<WriteCallback>, result: &io::Result<()>) {
    for done in waiting {
        done(match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::seams::memory::MemoryDisk;

    const NAME: &str = "log";

    fn write(disk: &Arc<MemoryDisk>, flush: Flush, records: &[&[u8]]) {
        let writer = JournalWriter::new(disk.clone(), NAME, flush).expect("threads can be made");
        for record in records {
            let (sender, receiver) = mpsc::channel();
            writer
                .append(record.to_vec(), Some(Box::new(move |result| sender.send(result).expect("it is waited for"))));
            receiver.recv().expect("it is called").expect("it is written");
        }
    }

    fn payloads(disk: &MemoryDisk) -> Vec<Vec<u8>> {
        read(disk, NAME).expect("it is whole").into_iter().map(|frame| frame.payload).collect()
    }

    #[test]
    fn records_round_trip() {
        for flush in [Flush::Thread, Flush::Inline] {
            let disk = Arc::new(MemoryDisk::new());
            assert!(payloads(&disk).is_empty());
            write(&disk, flush, &[b"one", b"", b"three"]);
            assert_eq!(payloads(&disk), [&b"one"[..], b"", b"three"]);
        }
    }

    #[test]
    fn torn_write_is_truncated_at_any_offset() {
        let disk = Arc::new(MemoryDisk::new());
        payloads(&disk);
        write(&disk, Flush::Inline, &[b"kept", b"interrupted"]);
        let whole = disk.read(NAME).expect("readable").expect("it was made");
        let second = MAGIC.len() + FRAME_HEAD_BYTES + 4;
        for length in second..whole.len() {
            disk.replace(NAME, &whole[..length]).expect("writable");
            assert_eq!(payloads(&disk), [b"kept"]);
            write(&disk, Flush::Inline, &[b"later"]);
            assert_eq!(payloads(&disk), [&b"kept"[..], b"later"]);
        }
    }

    #[test]
    fn mid_file_corruption_reports_offset() {
        let disk = Arc::new(MemoryDisk::new());
        payloads(&disk);
        write(&disk, Flush::Inline, &[b"first", b"second", b"third"]);
        let whole = disk.read(NAME).expect("readable").expect("it was made");
        let second = MAGIC.len() + FRAME_HEAD_BYTES + 5;
        let third = second + FRAME_HEAD_BYTES + 6;
        for at in second..third {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x40;
            disk.replace(NAME, &bytes).expect("writable");
            let error = read(&*disk, NAME).err().expect("it is damaged").to_string();
            assert!(error.contains(&format!("log is damaged at byte {second}")), "{error}");
            assert_eq!(disk.read(NAME).expect("readable"), Some(bytes), "nothing may be changed");
        }
    }

    #[test]
    fn writes_fail_after_first_error() {
        let disk = Arc::new(MemoryDisk::new());
        payloads(&disk);
        let writer = JournalWriter::new(disk.clone(), NAME, Flush::Inline).expect("no thread is made");
        disk.fail_at(disk.writes() + 1);
        let (sender, results) = mpsc::channel();
        for record in [b"a", b"b"] {
            let sender = sender.clone();
            writer.append(
                record.to_vec(),
                Some(Box::new(move |result| sender.send(result.is_ok()).expect("it is kept"))),
            );
            disk.crash(0);
        }
        assert_eq!(results.try_iter().collect::<Vec<_>>(), [false, false]);
    }
}
