//! An open partitioned source, as the pipeline sees it.

use super::buffer::{Partition, PartitionBuffers};
use super::driver::Driver;
use super::edits::inherited;
use super::ledger::OffsetLedger;
use super::{LogServer, PartitionLog, ReaderConfig, Wake};
use crate::connector::{Backlog, ConnectionState, IncidentHook, MessageCounts, MessageSource, NoticeHook, SourceHooks};
use crate::error::OpenError;
use crate::io_threads::ConnectionTask;
use crate::message::{Message, Receipt};
use crate::partitions::{PartitionPosition, PartitionState, PartitionStatus, Partitions, ReleasedRecord};
use crate::reconnect::StateCell;
use crate::registry::{RegistryConfig, SchemaCache};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The state shared by a source and its driver. `buffers` is locked before `ledger`.
pub(super) struct SharedPartitions {
    pub config: ReaderConfig,
    pub buffers: Mutex<PartitionBuffers>,
    pub ledger: Mutex<OffsetLedger>,
    pub schemas: Option<Arc<SchemaCache>>,
    pub state: StateCell,
    /// Makes the driver start its next round immediately.
    pub urgent: Arc<Notify>,
    pub is_closing: AtomicBool,
    pub wake: Wake,
    pub notice: NoticeHook,
    pub incident: IncidentHook,
}

impl SharedPartitions {
    pub fn add(&self, position: PartitionPosition, end: Option<u64>) {
        let rank = self.config.rank(&position.id.topic);
        let mut partition = Partition::new(PartitionPosition { rank, ..position }, Instant::now());
        partition.end = end.unwrap_or(u64::MAX);
        let mark = partition.mark();
        let mut buffers = self.buffers.lock();
        buffers.partitions.push(partition);
        self.ledger.lock().acknowledged.push(mark);
    }
}

pub(super) struct PartitionedSource {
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
        let mut buffers = PartitionBuffers::default();
        if let Some(schemas) = schemas.clone() {
            let filters = config.filters.clone();
            let reads_key = config.reads_key;
            buffers.transcoder = Some(Box::new(move |message| {
                let is_framed = filters.iter().any(|of| !of.is_verbatim && S::overlaps(&of.text, &message.topic));
                !is_framed || schemas.transcode(message, reads_key)
            }));
        }
        let shared = Arc::new(SharedPartitions {
            config,
            buffers: Mutex::new(buffers),
            ledger: Mutex::default(),
            schemas,
            state: StateCell::new(hooks.state),
            urgent,
            is_closing: AtomicBool::new(false),
            wake: hooks.wake,
            notice: hooks.notice,
            incident: hooks.incident,
        });
        let config = &shared.config;
        for position @ PartitionPosition { id, .. } in &config.stored {
            let mut filters = config.filters.iter().filter(|filter| S::overlaps(&filter.text, &id.topic)).peekable();
            if filters.peek().is_none() || !filters.all(|filter| filter.resumes) {
                continue;
            }
            let rank = config.rank(&id.topic);
            if !S::Log::GROWS && rank.is_none() {
                shared.buffers.lock().superseded.push(position.clone());
            } else if config.owns::<S>(id) {
                let has_yielded = |other: &&PartitionPosition| {
                    !S::Log::GROWS
                        && other.rank < position.rank
                        && S::overlaps(&other.id.topic, &id.topic)
                        && config.rank(&other.id.topic).is_none_or(|now| Some(now) > rank)
                };
                let earlier: Vec<_> = config.stored.iter().filter(has_yielded).chain([position]).collect();
                let position =
                    if earlier.len() == 1 { position.clone() } else { inherited(id.clone(), earlier, position.offset) };
                shared.add(position, None);
            }
        }
        let driver = Driver::new(server, shared.clone());
        let task = ConnectionTask::spawn(|_| driver.run()).map_err(OpenError::Spawn)?;
        Ok(PartitionedSource { name, shared, overlaps: S::overlaps, received: AtomicU64::new(0), task })
    }

    /// Reads from the partitions, and has the driver replace a reader that has failed.
    fn read<T>(&self, read: impl FnOnce(&mut PartitionBuffers) -> T) -> T {
        let mut buffers = self.shared.buffers.lock();
        let readers = |buffers: &PartitionBuffers| buffers.partitions.iter().filter(|of| of.reader.is_some()).count();
        let before = readers(&buffers);
        let result = read(&mut buffers);
        if readers(&buffers) < before {
            self.shared.urgent.notify_one();
        }
        result
    }
}

impl Partitions for PartitionedSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn poll(&self, offer: &mut dyn FnMut(usize, &[Message])) -> Vec<PartitionState> {
        let now = Instant::now();
        self.read(|buffers| {
            for index in 0..buffers.partitions.len() {
                if !buffers.has_unstored_start
                    && let records @ [_, ..] = buffers.offer(index, &self.shared.ledger, now)
                {
                    offer(index, records);
                }
            }
            buffers.partitions.iter().map(|partition| partition.state(buffers.confirmed)).collect()
        })
    }

    fn release(&self, records: &[ReleasedRecord]) -> Vec<Message> {
        let mut buffers = self.shared.buffers.lock();
        let mut ledger = self.shared.ledger.lock();
        self.received.fetch_add(records.len() as u64, Ordering::Relaxed);
        let release =
            |of: &ReleasedRecord| buffers.release(of.partition, of.clock, &mut ledger).expect("it was offered");
        records.iter().map(release).collect()
    }

    fn positions(&self, until: Receipt) -> Vec<PartitionPosition> {
        let buffers = self.shared.buffers.lock();
        let marks = self.shared.ledger.lock().marks(until);
        let own = buffers.partitions.iter().zip(marks).map(|(partition, mark)| partition.stored_position(mark));
        own.chain(buffers.superseded.iter().cloned()).collect()
    }

    fn confirmed(&self) -> Option<Instant> {
        self.shared.buffers.lock().confirmed
    }

    fn has_advanced(&self) -> bool {
        std::mem::take(&mut self.shared.buffers.lock().has_advanced)
    }

    fn has_unstored_start(&self) -> bool {
        std::mem::take(&mut self.shared.buffers.lock().has_unstored_start)
    }

    fn take_incomplete(&self) -> Vec<crate::partitions::PartitionId> {
        std::mem::take(&mut self.shared.buffers.lock().incomplete)
    }

    fn statuses(&self) -> Vec<PartitionStatus> {
        self.shared.buffers.lock().partitions.iter().filter(|of| !of.is_gone).map(Partition::status).collect()
    }
}

impl MessageSource for PartitionedSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let messages = self.read(|buffers| buffers.take_round_robin(limit, &self.shared.ledger, Instant::now()));
        self.received.fetch_add(messages.len() as u64, Ordering::Relaxed);
        messages
    }

    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>) {
        self.shared.ledger.lock().acknowledge(receipts);
    }

    fn backlog(&self) -> Backlog {
        let buffers = self.shared.buffers.lock();
        let is_unread = buffers.confirmed.is_none() || buffers.partitions.iter().any(Partition::has_backlog);
        if is_unread { Backlog::Unread } else { Backlog::Read }
    }

    fn partitioned(&self) -> Option<&dyn Partitions> {
        Some(self)
    }

    fn has_ended(&self, filter: &str) -> bool {
        if self.shared.config.period.is_none() {
            return false;
        }
        let buffers = self.shared.buffers.lock();
        let mut own = buffers.partitions.iter().filter(|partition| (self.overlaps)(filter, &partition.id.topic));
        buffers.is_complete && own.all(Partition::has_ended)
    }

    fn stop(&self) {}

    fn close(&self, timeout: Duration) {
        // A period can end during the first round, which has not yet reported the connection.
        let has_reached_server = self.state() == ConnectionState::Connected || self.shared.buffers.lock().is_complete;
        if !timeout.is_zero() && has_reached_server {
            self.shared.is_closing.store(true, Ordering::Release);
            self.shared.urgent.notify_one();
            self.task.wait(timeout);
        }
        self.task.abort();
        for partition in &mut self.shared.buffers.lock().partitions {
            partition.reader = None;
        }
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
