//! An open partitioned source, as the pipeline sees it.

use super::driver::Driver;
use super::ledger::{Mark, OffsetLedger};
use super::merge::{MessageTimer, Partition, PartitionClock, PartitionMerge};
use super::{LogServer, NO_TIME, PartitionId, PartitionPosition, PartitionStatus, ReaderConfig, Wake};
use crate::connector::{Backlog, ConnectionState, MessageCounts, MessageSource, NoticeHook, SourceHooks};
use crate::error::OpenError;
use crate::io_threads::ConnectionTask;
use crate::message::{Message, Receipt};
use crate::reconnect::StateCell;
use crate::registry::{RegistryConfig, SchemaCache};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// What a source and its driver share. `merge` is locked before `ledger`.
pub(super) struct SharedPartitions {
    pub config: ReaderConfig,
    pub merge: Mutex<PartitionMerge>,
    pub ledger: Mutex<OffsetLedger>,
    pub schemas: Option<Arc<SchemaCache>>,
    pub state: StateCell,
    /// Makes the driver start its next round at once.
    pub urgent: Arc<Notify>,
    pub is_closing: AtomicBool,
    /// Whether the replicas of a handover have agreed on the limits of the partitions.
    pub has_limits: AtomicBool,
    pub wake: Wake,
    pub notice: NoticeHook,
}

impl SharedPartitions {
    pub fn add(&self, id: PartitionId, mark: Mark) {
        let mut partition = Partition::new(id, mark, Instant::now());
        if self.config.handover.is_some() {
            partition.limit = mark.0;
        }
        let mut merge = self.merge.lock();
        merge.partitions.push(partition);
        self.ledger.lock().acknowledged.push(mark);
    }
}

pub struct PartitionedSource {
    name: String,
    shared: Arc<SharedPartitions>,
    overlaps: fn(&str, &str) -> bool,
    received: AtomicU64,
    task: ConnectionTask,
}

impl PartitionedSource {
    pub(super) fn start<S: LogServer>(
        name: String,
        server: S,
        config: ReaderConfig,
        registry: Option<RegistryConfig>,
        hooks: SourceHooks,
    ) -> Result<PartitionedSource, OpenError> {
        let urgent = Arc::new(Notify::new());
        let schemas = registry.map(|registry| Arc::new(SchemaCache::new(registry, urgent.clone())));
        let mut merge = PartitionMerge::default();
        if let Some(schemas) = schemas.clone() {
            let (filters, reads_key) = (config.filters.clone(), config.reads_key);
            merge.transcoder = Some(Box::new(move |message| {
                let is_framed = filters.iter().any(|of| !of.is_verbatim && S::overlaps(&of.text, &message.topic));
                !is_framed || schemas.transcode(message, reads_key)
            }));
        }
        let shared = Arc::new(SharedPartitions {
            config,
            merge: Mutex::new(merge),
            ledger: Mutex::default(),
            schemas,
            state: StateCell::new(hooks.state),
            urgent,
            is_closing: AtomicBool::new(false),
            has_limits: AtomicBool::new(false),
            wake: hooks.wake,
            notice: hooks.notice,
        });
        let config = &shared.config;
        for PartitionPosition { id, offset, clock } in config.stored.iter().filter(|_| !config.stands_by) {
            let mut filters = config.filters.iter().filter(|filter| S::overlaps(&filter.text, &id.topic)).peekable();
            if config.owns(id) && filters.peek().is_some() && filters.all(|filter| filter.resumes) {
                shared.add(id.clone(), (*offset, clock.unwrap_or(NO_TIME)));
            }
        }
        let driver = Driver::new(server, shared.clone());
        let task = ConnectionTask::spawn(|_| driver.run()).map_err(OpenError::Spawn)?;
        Ok(PartitionedSource { name, shared, overlaps: S::overlaps, received: AtomicU64::new(0), task })
    }

    /// Returns the key of its positions in checkpoints.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes it merge partitions by event time. Must be called before the first message is received.
    pub fn set_timer(&self, timer: MessageTimer) {
        self.shared.merge.lock().timer = Some(timer);
    }

    /// Returns the clocks as of the last [`MessageSource::receive`]. A partition keeps its index.
    pub fn clocks(&self) -> Vec<PartitionClock> {
        self.shared.merge.lock().partitions.iter().map(Partition::clock).collect()
    }

    /// Returns the positions after the messages up to and including `until`.
    pub fn positions(&self, until: Receipt) -> Vec<PartitionPosition> {
        let merge = self.shared.merge.lock();
        let position = |(partition, (offset, clock)): (&Partition, Mark)| PartitionPosition {
            id: partition.id.clone(),
            offset,
            clock: (clock != NO_TIME).then_some(clock),
        };
        merge.partitions.iter().zip(self.shared.ledger.lock().marks(until)).map(position).collect()
    }

    /// Returns whether a position has changed without a message since the last call.
    pub fn has_advanced(&self) -> bool {
        std::mem::take(&mut self.shared.merge.lock().has_advanced)
    }

    pub fn statuses(&self) -> Vec<PartitionStatus> {
        self.shared.merge.lock().partitions.iter().filter(|of| !of.is_gone).map(Partition::status).collect()
    }
}

impl MessageSource for PartitionedSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let mut merge = self.shared.merge.lock();
        let readers = |merge: &PartitionMerge| merge.partitions.iter().filter(|of| of.reader.is_some()).count();
        let before = readers(&merge);
        let messages = merge.take(limit, &self.shared.ledger, Instant::now());
        if readers(&merge) < before {
            self.shared.urgent.notify_one();
        }
        self.received.fetch_add(messages.len() as u64, Ordering::Relaxed);
        messages
    }

    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>) {
        self.shared.ledger.lock().acknowledge(receipts);
    }

    fn backlog(&self) -> Backlog {
        let merge = self.shared.merge.lock();
        let is_unread = merge.confirmed.is_none() || merge.partitions.iter().any(Partition::has_backlog);
        if is_unread { Backlog::Unread } else { Backlog::Read }
    }

    fn partitioned(&self) -> Option<&PartitionedSource> {
        Some(self)
    }

    fn is_handed_over(&self) -> bool {
        self.shared.has_limits.load(Ordering::Acquire)
            && self.shared.merge.lock().partitions.iter().all(Partition::is_at_limit)
    }

    fn stop(&self) {}

    fn close(&self, timeout: Duration) {
        if !timeout.is_zero() && self.state() == ConnectionState::Connected {
            self.shared.is_closing.store(true, Ordering::Release);
            self.shared.urgent.notify_one();
            self.task.wait(timeout);
        }
        self.task.cut();
        self.shared.merge.lock().partitions.iter_mut().for_each(|partition| partition.reader = None);
        self.shared.state.set(ConnectionState::Closed);
    }

    fn matches(&self, filter: &str, topic: &str) -> bool {
        (self.overlaps)(filter, topic)
    }

    fn state(&self) -> ConnectionState {
        self.shared.state.get()
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts { received: self.received.load(Ordering::Relaxed), ..MessageCounts::default() }
    }
}
