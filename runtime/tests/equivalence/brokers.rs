//! Simulated brokers, which take the place of the connections that the real connectors have planned.
//!
//! Nothing happens by itself: the simulation decides when a connection is made and when records are fetched.

use crate::case::schedule::NetworkFault;
use crate::case::{Case, Topic};
use crate::connection::{Connection, Reader};
use parking_lot::Mutex;
use rarog_connectors::access::Resource;
use rarog_connectors::connector::{BrokerSession, OpenConnectorSource, SourceHooks, SourceSetup, SourceUnits};
use rarog_connectors::error::OpenError;
use rarog_connectors::message::{Message, MessagePosition, RecordPlace, ResumeState};
use rarog_connectors::partitions::{NO_TIME, PartitionId, PartitionPosition, PartitionShare};
use rarog_runtime::support::clock::Clock;
use rarog_runtime::wiring::Wiring;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub fn topic_name(topic: usize) -> String {
    format!("t{topic}")
}

pub struct Publication {
    pub topic: usize,
    pub partition: usize,
    pub id: usize,
    pub is_retained: bool,
    /// As with QoS 0. The publisher must leave it out while no session is connected.
    pub is_best_effort: bool,
    pub payload: String,
}

/// A partition, or the queue of a session.
#[derive(Default)]
pub struct Log {
    pub topics: Vec<usize>,
    pub partition: usize,
    pub is_session: bool,
    pub messages: Vec<Message>,
    /// A session does not deliver the messages before this one again.
    pub acknowledged: usize,
}

impl Log {
    pub fn has(&self, topic: usize, partition: usize) -> bool {
        self.topics.contains(&topic) && self.partition == partition
    }

    fn append(&mut self, record: &Publication) {
        if !self.has(record.topic, record.partition) {
            return;
        }
        let offset = self.messages.len() as u64;
        self.messages.push(Message {
            position: (!record.is_best_effort).then(|| MessagePosition::new(record.id as u64, 0)),
            is_snapshot: self.is_session && record.is_retained,
            place: (!self.is_session).then_some(RecordPlace { partition: self.partition as u32, offset }),
            ..Message::new(topic_name(record.topic).into(), record.payload.clone().into())
        });
    }
}

pub struct Brokers {
    pub topics: Vec<Topic>,
    pub fault: Option<NetworkFault>,
    /// The connections of the current run, by worker and endpoint.
    pub connections: BTreeMap<(usize, usize), Arc<Connection>>,
    is_untimed: bool,
    clock: Clock,
    published: Vec<Publication>,
    /// Keyed by client ID or partition.
    logs: BTreeMap<String, Arc<Mutex<Log>>>,
}

impl Brokers {
    pub fn new(case: &Case, clock: Clock) -> Brokers {
        Brokers {
            topics: case.topics.clone(),
            fault: None,
            connections: BTreeMap::new(),
            is_untimed: case.is_untimed,
            clock,
            published: Vec::new(),
            logs: BTreeMap::new(),
        }
    }

    pub fn publish(&mut self, record: Publication) {
        for log in self.logs.values() {
            log.lock().append(&record);
        }
        self.published.push(record);
    }

    fn log(&mut self, name: String, mut new: Log) -> Arc<Mutex<Log>> {
        let create = || {
            for record in &self.published {
                new.append(record);
            }
            Arc::new(Mutex::new(new))
        };
        self.logs.entry(name).or_insert_with(create).clone()
    }
}

/// Makes the sources of a worker, apart from files, read from these brokers.
pub fn substitute(brokers: &Arc<Mutex<Brokers>>, wiring: &mut Wiring, worker: usize, window: usize) {
    for (endpoint, mut end) in std::mem::take(&mut wiring.sources).into_iter().enumerate() {
        if end.name.kind != "file" {
            end.setup = Box::new(SimulatedSetup {
                real: end.setup,
                brokers: brokers.clone(),
                worker,
                endpoint,
                window,
                topics: end.routes.iter().map(|route| route.filter[1..].parse().unwrap()).collect(),
                positions: Vec::new(),
                seen: 0,
            });
        }
        wiring.sources.push(end);
    }
}

struct SimulatedSetup {
    real: Box<dyn SourceSetup>,
    brokers: Arc<Mutex<Brokers>>,
    worker: usize,
    endpoint: usize,
    window: usize,
    topics: Vec<usize>,
    positions: Vec<PartitionPosition>,
    /// The messages of the session that the checkpoint covers.
    seen: usize,
}

impl SimulatedSetup {
    fn readers(&self, brokers: &mut Brokers) -> Vec<Reader> {
        if let Some(BrokerSession { client_id, .. }) = self.real.session() {
            let id = PartitionId { topic: client_id.as_str().into(), partition: 0 };
            let log = brokers.log(client_id, Log { topics: self.topics.clone(), is_session: true, ..Log::default() });
            // A source acknowledges the redeliveries that it recognizes.
            let next = self.seen.max(log.lock().acknowledged);
            log.lock().acknowledged = next;
            return vec![Reader::new(id, log, next, NO_TIME)];
        }
        let mut readers = Vec::new();
        for &topic in &self.topics {
            for partition in 0..brokers.topics[topic].partitions {
                let id = PartitionId { topic: topic_name(topic).into(), partition: partition as u32 };
                if self.real.owns(&id) {
                    let log = brokers.log(id.to_string(), Log { topics: vec![topic], partition, ..Log::default() });
                    let stored = self.positions.iter().find(|position| position.id == id);
                    let clock = stored.and_then(|position| position.clock).unwrap_or(NO_TIME);
                    readers.push(Reader::new(id, log, stored.map_or(0, |position| position.offset as usize), clock));
                }
            }
        }
        readers
    }
}

impl fmt::Debug for SimulatedSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.real.fmt(f)
    }
}

impl SourceSetup for SimulatedSetup {
    fn describe(&self) -> String {
        self.real.describe()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn partitions_name(&self) -> Option<&str> {
        self.real.partitions_name()
    }

    fn resume_partitions(&mut self, positions: &[PartitionPosition]) {
        self.positions = positions.to_vec();
    }

    fn session(&self) -> Option<BrokerSession> {
        self.real.session()
    }

    fn resume(&mut self, state: &ResumeState) {
        self.seen = state.as_bytes().try_into().map_or(0, u64::from_le_bytes) as usize;
    }

    fn units(&self) -> SourceUnits<'_> {
        self.real.units()
    }

    fn set_worker(&mut self, share: PartitionShare) {
        self.real.set_worker(share);
    }

    fn owns(&self, partition: &PartitionId) -> bool {
        self.real.owns(partition)
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let mut brokers = self.brokers.lock();
        let connection = Arc::new(Connection {
            connector: brokers.topics[self.topics[0]].connector,
            partitions_name: self.real.partitions_name().map(str::to_owned),
            window: self.window,
            is_untimed: brokers.is_untimed,
            clock: brokers.clock.clone(),
            wake: hooks.wake,
            on_state: hooks.state,
            inner: Mutex::new(self.readers(&mut brokers).into()),
        });
        brokers.connections.insert((self.worker, self.endpoint), connection.clone());
        Ok(OpenConnectorSource::Messages(connection))
    }
}
