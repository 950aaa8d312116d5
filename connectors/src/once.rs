//! Exactly once for sinks whose transactions also record the tag of their last output.

use crate::error::ConnectionError;
use crate::message::Output;
use crate::random::SplitMix64;
use crate::reconnect::Interruption;

/// A client id with a random suffix, which checkpoints pass on. Tags increase only within one such lineage.
#[derive(Debug, Clone)]
pub(crate) struct WriterName(String);

impl WriterName {
    pub(crate) fn new(client_id: &str) -> WriterName {
        WriterName(format!("{client_id}/{:016x}", SplitMix64::from_process().next_u64()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Starts a lineage for a secondary worker.
    pub(crate) fn for_worker(&self, worker: u32) -> WriterName {
        WriterName::new(&worker_id(client_id(&self.0), worker))
    }

    /// Continues the lineage of an earlier run if that had the same client id.
    pub(crate) fn inherit(&mut self, earlier: &str) {
        if client_id(earlier) == client_id(&self.0) {
            self.0 = earlier.into();
        }
    }
}

pub(crate) fn client_id(writer: &str) -> &str {
    writer.rsplit_once('/').map_or("", |(client_id, _)| client_id)
}

/// Derives the id of a secondary worker from that of the primary.
pub(crate) fn worker_id(id: &str, worker: u32) -> String {
    format!("{id}-w{worker}")
}

/// The progress of a writer.
pub(crate) struct WrittenPosition {
    pub(crate) writer: WriterName,
    /// The position that the server has.
    pub(crate) stored: i64,
    /// The last output that an earlier run or connection may have written.
    uncertain: i64,
}

/// The tags of an outbox differ only in their lower 63 bits.
pub(crate) fn position(output: &Output) -> i64 {
    (output.tag & (u64::MAX >> 1)) as i64
}

impl WrittenPosition {
    pub(crate) fn new(writer: WriterName, taken_over: &[Output]) -> WrittenPosition {
        WrittenPosition { writer, stored: 0, uncertain: taken_over.last().map_or(0, position) }
    }

    /// Returns how many of the first outputs the server has already.
    pub(crate) fn written(&self, outputs: &[Output]) -> Result<usize, Interruption> {
        let count = outputs.partition_point(|output| position(output) <= self.stored);
        if outputs[..count].last().is_none_or(|last| position(last) <= self.uncertain) {
            return Ok(count);
        }
        Err(Interruption::Permanent(ConnectionError::TakenOver(format!(
            "another process writes to the server as {}; it runs from a copy of this pipeline's checkpoints",
            self.writer.as_str()
        ))))
    }

    /// Records that a transaction that ends with `last` is about to be sent.
    pub(crate) fn attempt(&mut self, last: &Output) {
        self.uncertain = self.uncertain.max(position(last));
    }

    /// Returns whether an earlier run or connection may have written beyond the stored position.
    #[cfg(feature = "kafka")]
    pub(crate) fn is_behind_attempts(&self) -> bool {
        self.stored < self.uncertain
    }

    pub(crate) fn committed(&mut self, last: &Output) {
        self.stored = position(last);
    }
}
