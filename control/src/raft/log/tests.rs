//! Runs random log histories with a crash injected at every write, and checks that acknowledged writes survive.

use super::*;
use crate::raft::types::Proposal;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorageExt;
use proptest::prelude::*;
use rarog_api::seams::memory::MemoryDisk;
use rarog_model::command::{Change, ModelCommand};

/// An operation on the log.
#[derive(Clone, Debug)]
enum Step {
    /// Adds entries.
    Append(usize),
    /// Votes in the next term.
    Vote,
    /// Commits this percentage of the entries.
    Commit(usize),
    /// Truncates the uncommitted entries at this percentage and starts the next term.
    Truncate(usize),
    /// Purges this percentage of the committed entries.
    Purge(usize),
}

/// The expected contents of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<RaftLogEntry>,
}

/// A log and its expected contents.
struct LogHistory {
    log: RaftLog,
    term: u64,
    committed: Option<LogId>,
    content: Content,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..5usize).prop_map(Step::Append),
        1 => Just(Step::Vote),
        2 => (0..=100usize).prop_map(Step::Commit),
        1 => (0..=100usize).prop_map(Step::Truncate),
        1 => (0..=100usize).prop_map(Step::Purge),
    ]
}

fn entry(term: u64, index: u64) -> RaftLogEntry {
    let command = ModelCommand { at_ms: index, change: Change::Rebalanced };
    RaftLogEntry::new(LogId::new_term_index(term, index), EntryPayload::Normal(Proposal(Arc::new(command))))
}

fn content(log: &RaftLog) -> Content {
    let memory = log.memory();
    Content { vote: memory.vote, purged: memory.purged, entries: log_entries(&memory) }
}

fn log_entries(memory: &LogContents) -> Vec<RaftLogEntry> {
    memory.entries.values().map(|stored| stored.entry.clone()).collect()
}

impl LogHistory {
    fn new(disk: &Arc<MemoryDisk>) -> Result<LogHistory, JournalError> {
        let log = RaftLog::open(disk.clone(), Flush::Inline)?;
        Ok(LogHistory { log, term: 1, committed: None, content: Content::default() })
    }

    fn last(&self) -> Option<LogId> {
        self.content.entries.last().map(|entry| entry.log_id).or(self.content.purged)
    }

    /// Returns the position `percent` of the way from `from` to `to`.
    fn position(&self, from: Option<LogId>, to: Option<LogId>, percent: usize) -> Option<LogId> {
        let within = |entry: &&RaftLogEntry| Some(entry.log_id) > from && Some(entry.log_id) <= to;
        let positions: Vec<LogId> = self.content.entries.iter().filter(within).map(|entry| entry.log_id).collect();
        let count = positions.len() * percent / 100;
        if count == 0 { from } else { Some(positions[count - 1]) }
    }

    /// Returns the expected contents after `step`.
    fn after(&mut self, step: &Step) -> Content {
        let mut content = self.content.clone();
        match step {
            Step::Append(count) => {
                let first = self.last().map_or(0, |last| last.index + 1);
                content.entries.extend((0..*count as u64).map(|more| entry(self.term, first + more)));
            }
            Step::Vote => {
                self.term += 1;
                content.vote = Some(Vote::new(self.term, 1));
            }
            Step::Commit(_) => {}
            Step::Truncate(percent) => {
                self.term += 1;
                let last = self.position(self.committed, self.last(), *percent);
                content.entries.retain(|entry| Some(entry.log_id) <= last);
            }
            Step::Purge(percent) => {
                let purged = self.position(content.purged, self.committed, *percent);
                content.entries.retain(|entry| Some(entry.log_id) > purged);
                content.purged = purged;
            }
        }
        content
    }

    /// Applies a step. Fails if the disk does.
    async fn apply(&mut self, step: &Step, after: &Content) -> Result<(), String> {
        let failed = |error: io::Error| error.to_string();
        let last_after = after.entries.last().map(|entry| entry.log_id).or(after.purged);
        match step {
            Step::Append(_) => {
                let new = after.entries[self.content.entries.len()..].to_vec();
                self.log.blocking_append(new).await.map_err(|error| error.to_string())?;
            }
            Step::Vote => self.log.save_vote(&after.vote.expect("it votes")).await.map_err(failed)?,
            Step::Commit(percent) => {
                self.committed = self.position(self.committed, self.last(), *percent);
                self.log.save_committed(self.committed).await.map_err(failed)?;
            }
            Step::Truncate(_) => self.log.truncate_after(last_after).await.map_err(failed)?,
            Step::Purge(_) => {
                if let Some(purged) = after.purged {
                    self.log.purge(purged).await.map_err(failed)?;
                }
            }
        }
        self.content = after.clone();
        assert_eq!(content(&self.log), self.content, "memory has it as soon as the disk has");
        Ok(())
    }
}

/// Applies steps until the disk fails. Returns the expected contents before and after the failed step, and the commit
/// position.
async fn apply_until_failure(disk: &Arc<MemoryDisk>, steps: &[Step]) -> (Content, Content, Option<LogId>) {
    let Ok(mut history) = LogHistory::new(disk) else { return Default::default() };
    for step in steps {
        let after = history.after(step);
        if history.apply(step, &after).await.is_err() {
            return (history.content, after, history.committed);
        }
    }
    (history.content.clone(), history.content, history.committed)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn durable_writes_survive_any_crash(steps in prop::collection::vec(step(), 1..16), seed: u64) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("no thread is made");
        let whole = Arc::new(MemoryDisk::new());
        runtime.block_on(apply_until_failure(&whole, &steps));
        for write in 0..=whole.writes() {
            let disk = Arc::new(MemoryDisk::new());
            disk.fail_at(write);
            let (before, after, committed) = runtime.block_on(apply_until_failure(&disk, &steps));
            disk.crash(seed.wrapping_add(write));
            let mut log = RaftLog::open(disk.clone(), Flush::Inline).expect("a crash damages nothing");
            let found = content(&log);
            prop_assert!(found == before || found == after, "{found:?}, not {before:?} or {after:?}");
            let found = runtime.block_on(log.read_committed()).expect("it is in memory");
            prop_assert!(found <= committed);
            // The recovered log can be appended to and reopened.
            let last = log.memory().last().map_or(0, |last| last.index + 1);
            runtime.block_on(log.blocking_append([entry(99, last)])).expect("the disk works again");
            let written = content(&log);
            let log = RaftLog::open(disk, Flush::Inline).expect("nothing is damaged");
            prop_assert_eq!(content(&log), written);
        }
    }
}

#[test]
fn flush_modes_are_equivalent() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("no thread is made");
    for flush in [Flush::Thread, Flush::Inline] {
        let disk = Arc::new(MemoryDisk::new());
        let mut log = RaftLog::open(disk.clone(), flush).expect("it is new");
        runtime.block_on(async {
            log.save_vote(&Vote::new(1, 2)).await.expect("the disk works");
            log.blocking_append((0..10).map(|index| entry(1, index))).await.expect("the disk works");
            log.truncate_after(Some(LogId::new_term_index(1, 7))).await.expect("the disk works");
            log.save_committed(Some(LogId::new_term_index(1, 5))).await.expect("the disk works");
            log.purge(LogId::new_term_index(1, 3)).await.expect("the disk works");
            log.blocking_append([entry(2, 8)]).await.expect("the disk works");
        });
        let mut log = RaftLog::open(disk, flush).expect("it is whole");
        let indexes: Vec<u64> = log.entries_after(None).iter().map(|entry| entry.log_id.index).collect();
        assert_eq!(indexes, [4, 5, 6, 7, 8]);
        assert_eq!(log.memory().purged, Some(LogId::new_term_index(1, 3)));
        assert_eq!(log.memory().vote, Some(Vote::new(1, 2)));
        let committed = runtime.block_on(log.read_committed()).expect("it is in memory");
        assert_eq!(committed, Some(LogId::new_term_index(1, 5)));
    }
}

#[test]
fn replication_batches_are_limited() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("no thread is made");
    let mut log = RaftLog::open(Arc::new(MemoryDisk::new()), Flush::Inline).expect("it is new");
    let name = "x".repeat(3 << 20);
    let large = |index| {
        let change = Change::RemoveConnector { name: name.clone() };
        let command = ModelCommand { at_ms: 0, change };
        RaftLogEntry::new(LogId::new_term_index(1, index), EntryPayload::Normal(Proposal(Arc::new(command))))
    };
    runtime.block_on(log.blocking_append((0..5).map(large))).expect("the disk works");
    let batch = runtime.block_on(log.limited_get_log_entries(1, 5)).expect("it is in memory");
    assert_eq!(batch.len(), 2);
    assert!(log.bytes_after(Some(&LogId::new_term_index(1, 2))) > 6 << 20);
}

#[test]
fn index_gap_is_corruption() {
    let disk = Arc::new(MemoryDisk::new());
    let mut records = Vec::new();
    for index in [0, 2] {
        encode(&LogRecord::Entry(entry(1, index)), &mut records).expect("it can be encoded");
    }
    journal::read(&*disk, LOG).expect("it is new");
    let writer = JournalWriter::new(disk.clone(), LOG, Flush::Inline).expect("no thread is made");
    writer.append(records, Some(Box::new(|result| result.expect("the disk works"))));
    let error = RaftLog::open(disk, Flush::Inline).err().expect("it has a gap").to_string();
    assert!(error.contains("found entry 2 where entry 1 was expected"), "{error}");
}
