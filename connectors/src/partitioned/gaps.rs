//! Finds the input that a partition has missed, and applies `out_of_range`.

use super::buffer::Continuity;
use super::source::SharedPartitions;
use super::{PartitionLog, RetainedStart};
use crate::connector::{ConnectionError, Incident};
use crate::io_threads::may_block;
use crate::partitions::PartitionId;
use crate::reconnect::Interruption;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// What the server has of a partition.
pub(super) struct ServerRange {
    pub start: RetainedStart,
    pub end: u64,
    /// Set if the partition's position belongs to an earlier topic of the same name.
    pub new_origin: Option<Arc<str>>,
}

/// A restored table's partition that may have missed tombstones.
pub(super) struct StalePartition {
    index: usize,
    retention: Duration,
}

impl SharedPartitions {
    pub fn report(&self, incident: Incident) {
        may_block(|| (self.incident)(incident));
    }

    /// Learns the origins of the listed partitions. Returns the new origin, by index, of those that were created again.
    pub async fn recreated(&self, log: &mut impl PartitionLog) -> Result<HashMap<usize, Arc<str>>, Interruption> {
        let (indices, known): (Vec<usize>, Vec<_>) = {
            let partitions = &self.buffers.lock().partitions;
            let listed = partitions.iter().enumerate().filter(|(_, of)| !of.is_gone);
            listed.map(|(index, partition)| (index, (partition.id.clone(), partition.origin()))).unzip()
        };
        let origins = log.origins(&known).await?;
        let mut buffers = self.buffers.lock();
        let mut recreated = HashMap::new();
        for ((index, (_, before)), origin) in indices.into_iter().zip(known).zip(origins) {
            match (before, origin) {
                (None, Some(origin)) => {
                    buffers.partitions[index].identify(origin);
                    buffers.has_advanced = true;
                }
                (Some(before), Some(origin)) if before != origin => _ = recreated.insert(index, origin),
                _ => {}
            }
        }
        Ok(recreated)
    }

    /// Moves the position of a partition into the server's range, or fails if that loses input and is not allowed.
    pub fn check_position(&self, index: usize, range: ServerRange) -> Result<(), Interruption> {
        let ServerRange { start: RetainedStart { offset: first, is_loss_certain }, end, new_origin } = range;
        let mut buffers = self.buffers.lock();
        let partition = &mut buffers.partitions[index];
        let next = partition.progress.next;
        let out_of_range = format!("offset {next} is out of range, which is {first} to {end}");
        let has_diverged = partition.continuity == Continuity::Broken;
        let cause = if next > end {
            format!("{out_of_range}: the topic was truncated or created again")
        } else if new_origin.is_some() {
            format!("the topic was deleted and created again after the offsets below {next} were read")
        } else if has_diverged {
            format!(
                "the record before offset {next} is not the one that was read: the topic was truncated or created again"
            )
        } else if next >= first {
            return Ok(());
        } else if is_loss_certain {
            format!("{out_of_range}: {} records were deleted before they were read", first - next)
        } else {
            partition.progress.next = first;
            let id = partition.id.clone();
            drop(buffers);
            self.report_possible_gap(&id, next..first);
            return Ok(());
        };
        let gap = format!("{}: {cause}", partition.id);
        if !self.config.skips_gaps {
            let why = format!("{gap}; set out_of_range: \"earliest\" on the connector to continue at offset {first}");
            return Err(Interruption::Permanent(ConnectionError::Failed(why)));
        }
        if next > end || new_origin.is_some() || has_diverged {
            partition.start_over(first, new_origin.or_else(|| partition.origin()));
        } else {
            partition.skipped += first - next;
            partition.progress.next = first;
        }
        drop(buffers);
        self.report(Incident::InputGap(format!("{gap}; continuing at offset {first}")));
        Ok(())
    }

    pub fn report_possible_gap(&self, id: &PartitionId, offsets: Range<u64>) {
        let count = offsets.end - offsets.start;
        self.report(Incident::InputGap(format!(
            "{id}: up to {count} records before offset {} were deleted before they were read",
            offsets.end
        )));
    }

    /// Returns the partitions of restored tables whose positions are older than the tombstones of their topics.
    pub async fn stale_partitions(&self, log: &impl PartitionLog) -> Vec<StalePartition> {
        let is_stored = |id: &PartitionId| !self.config.commits && self.config.stored.iter().any(|of| of.id == *id);
        let ids: Vec<PartitionId> = self.buffers.lock().partitions.iter().map(|of| of.id.clone()).collect();
        let mut retentions = HashMap::new();
        let mut stale = Vec::new();
        for (index, id) in ids.iter().enumerate().filter(|(_, id)| is_stored(id)) {
            if !retentions.contains_key(&id.topic) {
                retentions.insert(id.topic.clone(), log.tombstone_retention(&id.topic).await);
            }
            let retention = retentions[&id.topic].filter(|retention| *retention < self.config.stored_age);
            stale.extend(retention.map(|retention| StalePartition { index, retention }));
        }
        stale
    }

    /// Warns if compaction has removed a record from the backlog of a stale partition. Returns `false` once that is
    /// decided.
    pub fn watch_stale(&self, stale: &StalePartition) -> bool {
        let buffers = self.buffers.lock();
        let partition = &buffers.partitions[stale.index];
        if !partition.has_holes {
            return partition.released < partition.backlog_end;
        }
        let warning = format!(
            "{}: the table may keep rows that were deleted, because its checkpoint is older than the topic's \
             delete.retention.ms of {}; start the pipeline without its state to load it again",
            partition.id,
            stale.retention.as_millis()
        );
        drop(buffers);
        self.report(Incident::InputGap(warning));
        false
    }
}
