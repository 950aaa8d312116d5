//! What a source that reads the partitions of a log shows to a pipeline.

use crate::message::{Message, Receipt};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Debug, Display};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The event time of a partition that has had no record.
pub const NO_TIME: i64 = i64::MIN;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionId {
    /// The topic, or the subject filter of a JetStream consumer.
    pub topic: Arc<str>,
    pub partition: u32,
}

impl Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.topic, self.partition)
    }
}

/// How far a partition has been read. Checkpoints store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPosition {
    #[serde(flatten)]
    pub id: PartitionId,
    /// The offset of the next record.
    pub offset: u64,
    /// The largest event time so far, in ns.
    pub clock: Option<i64>,
    /// Tells the topic or stream of this offset from a later one with the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_record: Option<RecordStamp>,
    /// Subject filters, each with a later offset from which its records are read. The first that matches applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floors: Vec<(Arc<str>, u64)>,
    /// The index of its subject filter. A record that several filters match is delivered by the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<usize>,
}

/// Recognizes a record, and so shows that the log before a position is still the one that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordStamp {
    pub(crate) offset: u64,
    /// The timestamp that the server has stored with it, in ns.
    time: u64,
}

impl RecordStamp {
    pub(crate) fn of(message: &Message) -> Option<RecordStamp> {
        let time = message.timestamp?.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos() as u64;
        Some(RecordStamp { offset: message.place?.offset, time })
    }
}

/// The progress of a partition, for monitoring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub id: PartitionId,
    /// The offset of the next record.
    pub offset: u64,
    /// The number of offsets that wait to be read.
    pub lag: u64,
    /// The number of offsets that the server deleted before they were read.
    pub skipped: u64,
}

/// The partitions that one of several workers reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionShare {
    pub worker: u32,
    pub workers: u32,
    /// The filters whose partitions are all read by one worker, with that worker.
    pub pinned: Vec<(String, u32)>,
}

/// The partitions of an open source. The caller chooses how to interleave them. Partition indices are stable.
pub trait Partitions {
    /// Returns the key of its positions in checkpoints.
    fn name(&self) -> &str;

    /// Returns the state of each partition. Calls `offer` with the index and next records, if any, of each partition
    /// whose earlier records have all been released.
    fn poll(&self, offer: &mut dyn FnMut(usize, &[Message])) -> Vec<PartitionState>;

    /// Takes the next offered record of each of these partitions. Receipts increase in this order.
    fn release(&self, records: &[ReleasedRecord]) -> Vec<Message>;

    /// Returns the positions after the messages up to and including `until`.
    fn positions(&self, until: Receipt) -> Vec<PartitionPosition>;

    /// Returns whether a position has changed without a message since the last call.
    fn has_advanced(&self) -> bool;

    /// Returns whether a partition has got a start since the last call that a restart would choose again. Until that call, it
    /// offers no records.
    fn has_unstored_start(&self) -> bool {
        false
    }

    /// Returns when the server was last asked for the end offsets that it has reported.
    fn confirmed(&self) -> Option<Instant>;

    fn statuses(&self) -> Vec<PartitionStatus>;

    /// Takes the partitions that may lack records since the time given to
    /// [`start_before`](crate::connector::SourceSetup::start_before).
    fn take_incomplete(&self) -> Vec<PartitionId>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReleasedRecord {
    pub partition: usize,
    /// The clock of the partition after the record, which its position stores.
    pub clock: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    pub id: PartitionId,
    /// The clock after its released records, including those of earlier runs.
    pub clock: i64,
    pub rest: PartitionRest,
}

/// What follows the records that a partition has offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionRest {
    /// The server is unavailable.
    Unknown,
    Records,
    /// The server has confirmed for this long that there is nothing to read.
    Nothing(Duration),
    /// The end of its period.
    End,
}
