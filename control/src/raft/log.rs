//! The durable log of a Raft node: entries, vote, commit position and purge position.
//!
//! The whole log is also kept in memory, so reads never wait for the disk. Invariants: entries are contiguous; writes
//! acknowledged to openraft survive a power failure; entries are purged only after a snapshot covers them.

use super::journal::{self, Flush, JournalError, JournalWriter, WriteCallback};
use super::types::{LogId, RaftLogEntry, TypeConfig, Vote};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::{Mutex, MutexGuard};
use rarog_api::seams::Disk;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Name of the file.
pub(super) const LOG: &str = "raft.log";

/// Maximum size of one replication batch.
const BATCH_LIMIT_BYTES: usize = 8 << 20;

/// A record in the log file.
#[derive(Serialize, Deserialize)]
enum LogRecord {
    Entry(RaftLogEntry),
    Vote(Vote),
    Committed(Option<LogId>),
    /// Entries after this one are discarded.
    TruncateAfter(Option<LogId>),
    /// Entries up to this one are in a snapshot.
    Purged(LogId),
}

/// The log in memory and on disk. Clones are the same log.
#[derive(Clone)]
pub(super) struct RaftLog {
    shared: Arc<SharedLog>,
}

struct SharedLog {
    memory: Mutex<LogContents>,
    writer: JournalWriter,
}

#[derive(Default)]
struct LogContents {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, StoredEntry>,
}

struct StoredEntry {
    entry: RaftLogEntry,
    bytes: usize,
}

impl RaftLog {
    /// Opens the log on `disk`, creating an empty one if needed.
    pub(super) fn open(disk: Arc<dyn Disk>, flush: Flush) -> Result<RaftLog, JournalError> {
        let mut memory = LogContents::default();
        for frame in journal::read(&*disk, LOG)? {
            memory.replay(&frame.payload).map_err(|what| JournalError::Damaged {
                place: format!("{}/{LOG}", disk.location()),
                offset: frame.offset,
                what,
            })?;
        }
        let place = disk.location();
        let writer = JournalWriter::new(disk, LOG, flush).map_err(|source| JournalError::Io { place, source })?;
        Ok(RaftLog { shared: Arc::new(SharedLog { memory: Mutex::new(memory), writer }) })
    }

    /// Returns whether the log has neither entries nor a vote, so that no peer depends on it.
    pub(super) fn is_blank(&self) -> bool {
        let memory = self.memory();
        memory.vote.is_none() && memory.last().is_none()
    }

    /// Returns whether any leader has appended an entry. Entry 0, the initial membership, precedes the first leader.
    pub(super) fn has_led(&self) -> bool {
        self.memory().last().is_some_and(|last| last.index > 0)
    }

    /// Returns the total size of the entries after `position`.
    pub(super) fn bytes_after(&self, position: Option<&LogId>) -> usize {
        let first = position.map_or(0, |position| position.index + 1);
        self.memory().entries.range(first..).map(|(_, stored)| stored.bytes).sum()
    }

    /// Returns the entries after `position`.
    pub(super) fn entries_after(&self, position: Option<&LogId>) -> Vec<RaftLogEntry> {
        let first = position.map_or(0, |position| position.index + 1);
        self.memory().entries.range(first..).map(|(_, stored)| stored.entry.clone()).collect()
    }

    /// Discards all entries as if a snapshot covered the log up to `purged`. Keeps the vote.
    pub(super) async fn reset(&self, purged: LogId) -> io::Result<()> {
        self.change(|memory, writer, done| {
            let vote = memory.vote;
            *memory = LogContents { vote, committed: Some(purged), purged: Some(purged), ..LogContents::default() };
            memory.rewrite(writer, done)
        })
        .await
    }

    /// Discards all entries and the vote.
    pub(super) async fn clear(&self) -> io::Result<()> {
        self.change(|memory, writer, done| {
            *memory = LogContents::default();
            memory.rewrite(writer, done)
        })
        .await
    }

    fn memory(&self) -> MutexGuard<'_, LogContents> {
        self.shared.memory.lock()
    }

    /// Changes the log and waits until that is durable.
    async fn change(
        &self,
        change: impl FnOnce(&mut LogContents, &JournalWriter, WriteCallback) -> io::Result<()>,
    ) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have stopped waiting for the result.
        let done: WriteCallback = Box::new(move |result| drop(sender.send(result)));
        change(&mut self.memory(), &self.shared.writer, done)?;
        receiver.await.unwrap_or_else(|_| Err(io::Error::other("the log writer thread has exited")))
    }
}

impl LogContents {
    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, stored)| stored.entry.log_id).or(self.purged)
    }

    /// Applies the records of a frame that was read.
    fn replay(&mut self, mut payload: &[u8]) -> Result<(), String> {
        while !payload.is_empty() {
            let before = payload.len();
            let (record, rest) =
                postcard::take_from_bytes(payload).map_err(|error| format!("invalid record: {error:?}"))?;
            payload = rest;
            match record {
                LogRecord::Entry(entry) => self.push(entry, before - rest.len())?,
                LogRecord::Vote(vote) => self.vote = Some(vote),
                LogRecord::Committed(committed) => self.committed = committed,
                LogRecord::TruncateAfter(last) => self.truncate_after(last.as_ref()),
                LogRecord::Purged(purged) => self.purge(purged),
            }
        }
        Ok(())
    }

    fn push(&mut self, entry: RaftLogEntry, bytes: usize) -> Result<(), String> {
        let index = entry.log_id.index;
        let expected = self.last().map_or(0, |last| last.index + 1);
        if index != expected {
            return Err(format!("found entry {index} where entry {expected} was expected"));
        }
        self.entries.insert(index, StoredEntry { entry, bytes });
        Ok(())
    }

    fn truncate_after(&mut self, last: Option<&LogId>) {
        self.entries.split_off(&last.map_or(0, |last| last.index + 1));
    }

    fn purge(&mut self, purged: LogId) {
        self.entries = self.entries.split_off(&(purged.index + 1));
        self.purged = self.purged.max(Some(purged));
    }

    /// Rewrites the file from the in-memory contents.
    fn rewrite(&self, writer: &JournalWriter, done: WriteCallback) -> io::Result<()> {
        let mut records = Vec::new();
        if let Some(purged) = self.purged {
            encode(&LogRecord::Purged(purged), &mut records)?;
        }
        if let Some(vote) = self.vote {
            encode(&LogRecord::Vote(vote), &mut records)?;
        }
        for stored in self.entries.values() {
            encode(&LogRecord::Entry(stored.entry.clone()), &mut records)?;
        }
        encode(&LogRecord::Committed(self.committed), &mut records)?;
        writer.rewrite(records, Some(done));
        Ok(())
    }
}

/// Appends an encoded record and returns its length.
fn encode(record: &LogRecord, records: &mut Vec<u8>) -> io::Result<usize> {
    let before = records.len();
    postcard::to_extend(record, records).map_err(io::Error::other)?;
    Ok(records.len() - before)
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<RaftLogEntry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let is_empty = match (range.start_bound(), range.end_bound()) {
            (Bound::Included(start), Bound::Excluded(end)) => start >= end,
            (Bound::Included(start), Bound::Included(end)) => start > end,
            _ => false,
        };
        if is_empty {
            return Ok(Vec::new());
        }
        Ok(self.memory().entries.range(range).map(|(_, stored)| stored.entry.clone()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftLogEntry>> {
        let memory = self.memory();
        let mut bytes = 0;
        let fitting = memory.entries.range(start..end.max(start)).take_while(|(index, stored)| {
            bytes += stored.bytes;
            **index == start || bytes <= BATCH_LIMIT_BYTES
        });
        Ok(fitting.map(|(_, stored)| stored.entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.change(|memory, writer, done| {
            let mut record = Vec::new();
            encode(&LogRecord::Vote(*vote), &mut record)?;
            memory.vote = Some(*vote);
            writer.append(record, Some(done));
            Ok(())
        })
        .await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut memory = self.memory();
        let mut record = Vec::new();
        encode(&LogRecord::Committed(committed), &mut record)?;
        memory.committed = committed;
        // No need to wait for the flush: the committed entries are already durable on a majority.
        self.shared.writer.append(record, None);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // The commit position may refer to entries that were lost in a power failure.
        let memory = self.memory();
        Ok(memory.committed.min(memory.last()))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut memory = self.memory();
        let mut records = Vec::new();
        for entry in entries {
            let bytes = encode(&LogRecord::Entry(entry.clone()), &mut records)?;
            memory.push(entry, bytes).map_err(io::Error::other)?;
        }
        self.shared.writer.append(records, Some(Box::new(move |result| callback.io_completed(result))));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.change(|memory, writer, done| {
            let mut record = Vec::new();
            encode(&LogRecord::TruncateAfter(last), &mut record)?;
            memory.truncate_after(last.as_ref());
            writer.append(record, Some(done));
            Ok(())
        })
        .await
    }

    async fn purge(&mut self, purged: LogId) -> io::Result<()> {
        self.change(|memory, writer, done| {
            memory.purge(purged);
            memory.rewrite(writer, done)
        })
        .await
    }
}

#[cfg(test)]
mod tests;
