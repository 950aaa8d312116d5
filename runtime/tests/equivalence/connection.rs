//! An open source on a simulated broker: an MQTT session, or a consumer of partitions.
//!
//! Unlike a real session, it knows exactly where its backlog ends and when it is disconnected.

use crate::brokers::Log;
use crate::case::schedule::NetworkFault;
use parking_lot::Mutex;
use rarog_connectors::connector::{Backlog, ConnectionState, MessageCounts, MessageSource, StateHook};
use rarog_connectors::message::{Message, Receipt, ResumeState};
use rarog_connectors::partitions::{
    NO_TIME, PartitionId, PartitionPosition, PartitionRest, PartitionState, PartitionStatus, Partitions, ReleasedRecord,
};
use rarog_runtime::support::clock::Clock;
use rarog_testkit::Random;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Invariant: `next <= offered <= fetched`.
pub struct Reader {
    start: PartitionPosition,
    log: Arc<Mutex<Log>>,
    next: usize,
    offered: usize,
    fetched: usize,
    /// The messages before this one have waited at the broker.
    backlog_end: usize,
    clock: i64,
    quiet_since: Option<Instant>,
}

impl Reader {
    pub fn new(id: PartitionId, log: Arc<Mutex<Log>>, next: usize, clock: i64) -> Reader {
        let start = PartitionPosition {
            id,
            offset: next as u64,
            clock: (clock != NO_TIME).then_some(clock),
            ..Default::default()
        };
        Reader { start, log, next, offered: next, fetched: next, backlog_end: 0, clock, quiet_since: None }
    }

    fn end(&self) -> usize {
        self.log.lock().messages.len()
    }
}

pub struct ConnectionInner {
    state: ConnectionState,
    readers: Vec<Reader>,
    /// The released records, whose receipts count from 1.
    released: Vec<ReleasedRecord>,
    acknowledged: BTreeSet<Receipt>,
}

impl From<Vec<Reader>> for ConnectionInner {
    fn from(readers: Vec<Reader>) -> ConnectionInner {
        ConnectionInner {
            state: ConnectionState::Connecting,
            readers,
            released: Vec::new(),
            acknowledged: BTreeSet::new(),
        }
    }
}

impl ConnectionInner {
    fn release(&mut self, record: ReleasedRecord, now: Instant) -> Message {
        let reader = &mut self.readers[record.partition];
        assert!(reader.next < reader.fetched, "a record was released that is not there");
        let message = reader.log.lock().messages[reader.next].clone();
        reader.next += 1;
        reader.offered = reader.offered.max(reader.next);
        reader.clock = record.clock;
        reader.quiet_since = reader.quiet_since.map(|_| now);
        self.released.push(record);
        Message { receipt: Receipt::new(self.released.len() as u64), ..message }
    }
}

pub struct Connection {
    pub connector: usize,
    /// `None` for a session.
    pub partitions_name: Option<String>,
    pub window: usize,
    pub is_untimed: bool,
    pub clock: Clock,
    pub wake: Arc<dyn Fn() + Send + Sync>,
    pub on_state: StateHook,
    pub inner: Mutex<ConnectionInner>,
}

impl Connection {
    /// Connects or fetches, each with a chance of `speed` percent. Returns whether there was anything to do.
    pub fn step(&self, fault: Option<NetworkFault>, speed: usize, random: &mut Random) -> bool {
        let mut inner = self.inner.lock();
        let is_down = match fault {
            Some(NetworkFault::CommonOutage) => true,
            Some(NetworkFault::Outage { connector }) => connector == self.connector,
            Some(NetworkFault::Disconnect { topic, partition }) => {
                inner.readers.iter().any(|reader| reader.log.lock().has(topic, partition))
            }
            Some(NetworkFault::Stall { .. }) | None => false,
        };
        let state =
            if is_down { ConnectionState::Disconnected("simulated".into()) } else { ConnectionState::Connected };
        if state == inner.state {
            let has_work = !is_down && self.fetch(&mut inner, fault, speed, random);
            drop(inner);
            if has_work {
                (self.wake)();
            }
            return has_work;
        }
        if is_down || random.percent(speed) {
            inner.state = state.clone();
            for reader in &mut inner.readers {
                reader.quiet_since = (!is_down).then(|| self.clock.now());
                reader.backlog_end = reader.end();
            }
            drop(inner);
            (self.on_state)(&state);
            (self.wake)();
        }
        true
    }

    fn fetch(
        &self,
        inner: &mut ConnectionInner,
        fault: Option<NetworkFault>,
        speed: usize,
        random: &mut Random,
    ) -> bool {
        let mut has_work = false;
        for reader in &mut inner.readers {
            let mut log = reader.log.lock();
            let mut limit = log.messages.len();
            if log.is_session {
                while inner.acknowledged.remove(&Receipt::new(log.acknowledged as u64 - reader.start.offset + 1)) {
                    log.acknowledged += 1;
                }
                limit = limit.min(log.acknowledged + self.window);
            }
            let is_stalled =
                matches!(fault, Some(NetworkFault::Stall { topic, partition }) if log.has(topic, partition));
            if reader.fetched < limit && !is_stalled {
                has_work = true;
                if random.percent(speed) {
                    let left = limit - reader.fetched;
                    reader.fetched += if random.percent(speed) { left } else { 1 + random.below(left) };
                }
            }
            // A slow fetch takes no time here, so it must not mark events without a timestamp as having waited.
            if (is_stalled || !self.is_untimed) && reader.fetched.max(reader.backlog_end) < log.messages.len() {
                reader.backlog_end = log.messages.len();
                has_work = true;
            }
        }
        has_work
    }

    pub fn unread(&self) -> usize {
        self.inner.lock().readers.iter().map(|reader| reader.end() - reader.next).sum()
    }
}

impl MessageSource for Connection {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let mut inner = self.inner.lock();
        let next = || {
            let partition = inner.readers.iter().position(|reader| reader.next < reader.fetched)?;
            let clock = inner.readers[partition].clock;
            Some(inner.release(ReleasedRecord { partition, clock }, self.clock.now()))
        };
        std::iter::from_fn(next).take(limit).collect()
    }

    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>) {
        self.inner.lock().acknowledged.extend(receipts);
    }

    fn is_waited_for(&self) -> bool {
        let is_full = |reader: &Reader| reader.fetched >= reader.log.lock().acknowledged + self.window;
        self.partitions_name.is_none() && self.inner.lock().readers.iter().any(is_full)
    }

    fn backlog(&self) -> Backlog {
        let inner = self.inner.lock();
        let is_read = inner.readers.iter().all(|reader| reader.next >= reader.backlog_end);
        if is_read && inner.state == ConnectionState::Connected { Backlog::Read } else { Backlog::Unread }
    }

    fn resume_state(&self, until: Receipt) -> ResumeState {
        let of_session = self.positions(until).pop().filter(|_| self.partitions_name.is_none());
        of_session.map(|position| ResumeState::from_bytes(position.offset.to_le_bytes().into())).unwrap_or_default()
    }

    fn partitioned(&self) -> Option<&dyn Partitions> {
        self.partitions_name.is_some().then_some(self)
    }

    fn stop(&self) {}

    fn close(&self, _timeout: Duration) {}

    fn state(&self) -> ConnectionState {
        self.inner.lock().state.clone()
    }

    fn is_subscribed(&self) -> bool {
        self.state() == ConnectionState::Connected
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts { received: self.inner.lock().released.len() as u64, ..MessageCounts::default() }
    }
}

impl Partitions for Connection {
    fn take_incomplete(&self) -> Vec<PartitionId> {
        Vec::new()
    }

    fn name(&self) -> &str {
        self.partitions_name.as_deref().unwrap()
    }

    fn poll(&self, offer: &mut dyn FnMut(usize, &[Message])) -> Vec<PartitionState> {
        let mut states = Vec::new();
        for (index, reader) in self.inner.lock().readers.iter_mut().enumerate() {
            if reader.next == reader.offered && reader.offered < reader.fetched {
                reader.offered = reader.fetched;
                offer(index, &reader.log.lock().messages[reader.next..reader.offered]);
            }
            let rest = match reader.quiet_since {
                None => PartitionRest::Unknown,
                Some(_) if reader.offered < reader.end() => PartitionRest::Records,
                Some(_) if reader.next < reader.offered => PartitionRest::Nothing(Duration::ZERO),
                Some(since) => PartitionRest::Nothing(self.clock.now() - since),
            };
            states.push(PartitionState { id: reader.start.id.clone(), clock: reader.clock, rest });
        }
        states
    }

    fn release(&self, records: &[ReleasedRecord]) -> Vec<Message> {
        let mut inner = self.inner.lock();
        records.iter().map(|record| inner.release(*record, self.clock.now())).collect()
    }

    fn positions(&self, until: Receipt) -> Vec<PartitionPosition> {
        let inner = self.inner.lock();
        let mut positions: Vec<_> = inner.readers.iter().map(|reader| reader.start.clone()).collect();
        for (_, record) in (1..).map(Receipt::new).zip(&inner.released).take_while(|(receipt, _)| *receipt <= until) {
            positions[record.partition].offset += 1;
            positions[record.partition].clock = (record.clock != NO_TIME).then_some(record.clock);
        }
        positions
    }

    fn confirmed(&self) -> Option<Instant> {
        (self.state() == ConnectionState::Connected).then(|| self.clock.now())
    }

    fn has_advanced(&self) -> bool {
        false
    }

    fn statuses(&self) -> Vec<PartitionStatus> {
        Vec::new()
    }
}
