//! Sources whose input is a set of partitions that can be read from any offset: Kafka and JetStream.
//!
//! ```text
//!   server ──> PartitionReader … ──> buffers ─────────> pipeline
//!     ^               ^ assigns            │ offsets       │ receipts
//!     └─ commits ── driver <───────── OffsetLedger <───────┘
//! ```
//! A protocol implements [`LogServer`], [`PartitionLog`] and [`PartitionReader`]; the rest is shared
//! (docs/adr/0023-partitioned-sources.md).

mod buffer;
mod config;
mod driver;
mod edits;
mod gaps;
mod ledger;
mod source;

use crate::partitions::PartitionId;
#[cfg(feature = "kafka")]
pub(crate) use config::TopicFilter;
pub(crate) use config::{ReaderConfig, StartPosition, plan_sources};
use source::PartitionedSource;

use crate::access::Resource;
use crate::error::OpenError;
use crate::message::Message;
use crate::probe::StepFailure;
use std::collections::VecDeque;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;

/// The address and login of a server with partitions. It is displayed as its address.
pub(crate) trait LogServer: Display + Debug + Send + Sync + 'static {
    type Log: PartitionLog;

    /// Returns whether some topic matches both filters. A topic is a filter, too.
    fn overlaps(filter: &str, other: &str) -> bool;

    /// Returns whether every topic of `inner` matches `filter`.
    fn covers(filter: &str, inner: &str) -> bool {
        filter == inner
    }

    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Fails if a file that every connection needs cannot be loaded.
    fn check_files(&self) -> Result<(), OpenError> {
        Ok(())
    }

    /// Connects. Readers call `wake` when they have new records.
    fn connect(&self, config: &ReaderConfig, wake: Wake) -> impl LogReply<Self::Log>;
}

/// The partitions that match the filters of a source.
pub(crate) struct Listing {
    pub partitions: Vec<PartitionId>,
    /// Set if a topic that has to exist does not.
    pub missing: Option<StepFailure>,
}

/// The start of what a server retains of a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetainedStart {
    pub offset: u64,
    /// `false` if the server also deletes records that no reader misses, such as superseded ones.
    pub is_loss_certain: bool,
}

/// The result of a request to a [`PartitionLog`].
pub(crate) trait LogReply<T>: Future<Output = Result<T, StepFailure>> + Send {}

impl<T, F: Future<Output = Result<T, StepFailure>> + Send> LogReply<T> for F {}

/// A connection to a server with partitions. Results are in the order of the arguments.
pub(crate) trait PartitionLog: Send + Sync + 'static {
    /// Whether its readers keep working after a request has failed.
    const RECOVERS: bool;
    /// Whether a filter can gain partitions. Otherwise, each filter is one.
    const GROWS: bool;
    /// The offset of a partition's very first record.
    const FIRST_OFFSET: u64;

    /// `known` are the partitions that the source has read so far.
    fn list(&self, known: &[PartitionId]) -> impl LogReply<Listing>;

    fn offsets(&self, partitions: &[PartitionId], at: StartPosition) -> impl LogReply<Vec<u64>>;

    fn retained_from(&self, partitions: &[PartitionId]) -> impl LogReply<Vec<RetainedStart>>;

    /// Returns the current [origins](PartitionPosition::origin) of partitions, given the known ones. `None` if the
    /// server does not tell.
    fn origins(&mut self, known: &[(PartitionId, Option<Arc<str>>)]) -> impl LogReply<Vec<Option<Arc<str>>>>;

    /// Returns how long a topic keeps its tombstones, if it removes them before older records.
    fn tombstone_retention(&self, _topic: &str) -> impl Future<Output = Option<Duration>> + Send {
        async { None }
    }

    fn committed(&self, group: &str, partitions: &[PartitionId]) -> impl LogReply<Vec<Option<u64>>>;

    fn commit(&mut self, group: &str, offsets: &[(PartitionId, u64)]) -> impl LogReply<()>;

    fn assign(&mut self, assignment: Assignment) -> impl LogReply<Box<dyn PartitionReader>>;

    /// Fetches the end offsets of the assigned partitions and updates their readers. Returns the ranges of offsets
    /// that a reader has passed, and that may have had records for it.
    fn refresh(&mut self) -> impl LogReply<Vec<(PartitionId, Range<u64>)>>;

    /// Removes what its readers have created at the server, unless a group owns it.
    fn close(&mut self) -> impl LogReply<()> {
        async { Ok(()) }
    }
}

pub(crate) struct Assignment {
    pub id: PartitionId,
    /// The first offset that is not acknowledged.
    pub committed: u64,
    /// The first offset to read.
    pub next: u64,
    /// The position. It is beyond `next` if the last record is read again, to verify it.
    pub unread: u64,
    /// See [`PartitionPosition::floors`].
    pub floors: Vec<(Arc<str>, u64)>,
    /// The end of the partition.
    pub end: u64,
}

/// Reads one partition. It never blocks, and stops fetching while its bounded buffer is full.
pub(crate) trait PartitionReader: Send {
    /// Appends some of the buffered records. After an error it is replaced with a reader on a new connection.
    fn read(&mut self, out: &mut VecDeque<Message>) -> Result<(), String>;

    fn progress(&self) -> ReadProgress;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadProgress {
    /// The offset from which [`PartitionReader::read`] continues.
    pub next: u64,
    /// The number of offsets from there to the end, including those of open transactions.
    pub lag: u64,
    /// Whether more records are known to be pending.
    pub is_behind: bool,
}
