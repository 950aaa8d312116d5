//! The simulated broker. Each pipeline has a persistent session, which redelivers numbered messages until they are
//! acknowledged and collects the outputs.
//!
//! ```text
//!   messages ──> session ──> connection ──> BrokerLink of the placement that connected last
//!   outputs  <── checked <── in transit <─────┘ acknowledgements, too
//! ```
//! The broker bypasses the simulated network, so a worker partitioned from the coordinators can still reach it. A new
//! connection for a pipeline evicts the previous one and drops its in-transit packets.
//!
//! The broker checks these invariants: every acknowledged message is reflected in a placement's initial state and in
//! the outputs; outputs match those of a fault-free run and come only from the newest placement that has started
//! consuming.

use crate::simulation::net::Seeded;
use crate::simulation::pipeline_state::{Output, PipelineState, WINDOW};
use crate::simulation::world::World;
use parking_lot::Mutex;
use rarog_model::ids::{EpochNumber, PipelineKey};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};

/// Maximum number of unacknowledged messages per connection.
const IN_FLIGHT: usize = 200;

/// Maximum packet and connect latency, normally and while the broker is slow.
const LATENCY_MS: u64 = 12;
const SLOW_LATENCY_MS: u64 = 2_000;

pub struct Broker {
    pub world: Arc<World>,
    state: Mutex<BrokerState>,
}

struct BrokerState {
    now_ms: u64,
    rng: Seeded,
    sessions: BTreeMap<PipelineKey, Session>,
    attempts: Vec<Attempt>,
    next_connection: u64,
    /// Workers whose traffic is blocked in both directions.
    held: BTreeSet<String>,
    accepts: bool,
    is_slow: bool,
    /// Interval between a session's messages.
    pace_ms: u64,
    /// Whether new messages are generated.
    publishes: bool,
}

/// A pending connection attempt.
struct Attempt {
    due_ms: u64,
    pipeline: PipelineKey,
    keeps_state: bool,
    connection: Connection,
    /// Notified once the connection is established.
    accepted: oneshot::Sender<()>,
}

#[derive(Default)]
struct Session {
    keeps_state: bool,
    /// The last message.
    published: u64,
    next_ms: u64,
    unacknowledged: BTreeSet<u64>,
    /// The newest acknowledged message.
    acknowledged: u64,
    /// Outputs that have arrived.
    outputs: BTreeSet<u64>,
    /// The newest placement that has started consuming.
    begun: EpochNumber,
    connection: Option<Connection>,
}

struct Connection {
    number: u64,
    worker: String,
    epoch: EpochNumber,
    /// The last message that was sent over it.
    sent: u64,
    arrived: VecDeque<Delivery>,
    in_transit: VecDeque<(u64, Packet)>,
    changed: Arc<Notify>,
    /// The client has disconnected, but its packets may still arrive.
    is_closed: bool,
}

/// A packet from a client.
enum Packet {
    Output(Output),
    Acknowledgement(u64),
}

/// An event delivered to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Message(u64),
    /// An output has arrived.
    Confirmed(u64),
    /// The connection was closed.
    Cut,
}

/// The connection of a placement, until it is dropped.
pub struct BrokerLink {
    broker: Arc<Broker>,
    pipeline: PipelineKey,
    number: u64,
    changed: Arc<Notify>,
}

impl Session {
    /// Returns whether the output for `message` and all earlier outputs have arrived.
    fn has_outputs_of(&self, message: u64) -> bool {
        if self.keeps_state {
            self.outputs.range(..=message / WINDOW).count() as u64 == message / WINDOW
        } else {
            self.outputs.contains(&message)
        }
    }

    /// The next packet that has arrived.
    fn next_packet(&mut self, now_ms: u64) -> Option<Packet> {
        let in_transit = &mut self.connection.as_mut()?.in_transit;
        in_transit.front().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        in_transit.pop_front().map(|(_, packet)| packet)
    }

    fn receive(&mut self, packet: Packet) -> Result<(), String> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        match packet {
            Packet::Output(output) => {
                let expected = if self.keeps_state { Output::expected } else { Output::of_message };
                if output != expected(output.id) {
                    return Err(format!("{output:?} is put out, which no undisturbed run does"));
                }
                if connection.epoch < self.begun {
                    return Err(format!(
                        "epoch {} puts out something after {} has begun",
                        connection.epoch, self.begun
                    ));
                }
                self.outputs.insert(output.id);
                connection.arrived.push_back(Delivery::Confirmed(output.id));
                connection.changed.notify_one();
            }
            Packet::Acknowledgement(message) if self.unacknowledged.remove(&message) => {
                self.acknowledged = self.acknowledged.max(message);
                if !self.has_outputs_of(message) {
                    return Err(format!("message {message} is acknowledged, and not all of its outputs have arrived"));
                }
            }
            Packet::Acknowledgement(_) => {}
        }
        Ok(())
    }

    /// Delivers messages up to the in-flight limit.
    fn send(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        let in_flight = self.unacknowledged.range(..=connection.sent).count();
        let next = self.unacknowledged.range(connection.sent + 1..).take(IN_FLIGHT.saturating_sub(in_flight));
        let before = connection.arrived.len();
        connection.arrived.extend(next.copied().map(Delivery::Message));
        if let Some(Delivery::Message(last)) = connection.arrived.range(before..).next_back() {
            connection.sent = *last;
            connection.changed.notify_one();
        }
    }
}

impl Broker {
    pub fn new(world: Arc<World>, rng: Seeded, pace_ms: u64) -> Broker {
        let state = BrokerState {
            now_ms: 0,
            rng,
            sessions: BTreeMap::new(),
            attempts: Vec::new(),
            next_connection: 0,
            held: BTreeSet::new(),
            accepts: true,
            is_slow: false,
            pace_ms,
            publishes: true,
        };
        Broker { world, state: Mutex::new(state) }
    }

    /// Advances the broker to `now_ms`.
    pub fn step(&self, now_ms: u64) {
        let mut state = self.state.lock();
        state.now_ms = now_ms;
        state.accept();
        let BrokerState { sessions, held, pace_ms, publishes, .. } = &mut *state;
        for (pipeline, session) in sessions {
            if *publishes && session.next_ms <= now_ms {
                session.next_ms = now_ms + *pace_ms;
                session.published += 1;
                session.unacknowledged.insert(session.published);
            }
            if session.connection.as_ref().is_none_or(|connection| held.contains(&connection.worker)) {
                continue;
            }
            while let Some(packet) = session.next_packet(now_ms) {
                if let Err(violation) = session.receive(packet) {
                    self.world.record_violation(format!("{}: {violation}", pipeline.name));
                }
            }
            session.connection.take_if(|connection| connection.is_closed && connection.in_transit.is_empty());
            session.send();
        }
    }

    /// Blocks or unblocks all traffic with a worker.
    pub fn hold(&self, worker: &str, is_held: bool) {
        let held = &mut self.state.lock().held;
        if is_held {
            held.insert(worker.into())
        } else {
            held.remove(worker)
        };
    }

    /// Sets whether new connections are accepted.
    pub fn accept(&self, accepts: bool) {
        self.state.lock().accepts = accepts;
    }

    /// Sets whether inbound packets have high latency.
    pub fn slow_down(&self, is_slow: bool) {
        self.state.lock().is_slow = is_slow;
    }

    /// Closes all connections.
    pub fn disconnect(&self) {
        for session in self.state.lock().sessions.values_mut() {
            if let Some(connection) = session.connection.take() {
                connection.changed.notify_one();
            }
        }
    }

    /// Stops generating messages.
    pub fn stop_publishing(&self) {
        self.state.lock().publishes = false;
    }

    /// Describes a pipeline's unacknowledged messages, or returns `None` if all are acknowledged.
    pub fn missing(&self, pipeline: &PipelineKey) -> Option<String> {
        let state = self.state.lock();
        let Some(session) = state.sessions.get(pipeline) else { return Some("nobody has connected".into()) };
        let first = session.unacknowledged.first();
        first.map(|first| format!("{} of {} from {first} on", session.unacknowledged.len(), session.published))
    }

    /// Returns the worker and epoch of a pipeline's current connection.
    pub fn connected(&self, pipeline: &PipelineKey) -> Option<(String, EpochNumber)> {
        let state = self.state.lock();
        let connection =
            state.sessions.get(pipeline)?.connection.as_ref().filter(|connection| !connection.is_closed)?;
        Some((connection.worker.clone(), connection.epoch))
    }

    /// How many pipelines have a connection.
    pub fn connections(&self) -> usize {
        let state = self.state.lock();
        let connections = state.sessions.values().filter_map(|session| session.connection.as_ref());
        connections.filter(|connection| !connection.is_closed).count()
    }

    /// Connects to a pipeline's session, waiting until the broker accepts connections.
    pub async fn connect(
        self: &Arc<Broker>,
        pipeline: &PipelineKey,
        worker: &str,
        epoch: EpochNumber,
        keeps_state: bool,
    ) -> BrokerLink {
        let (accepted, is_accepted) = oneshot::channel();
        let link = {
            let mut state = self.state.lock();
            state.next_connection += 1;
            let number = state.next_connection;
            let changed = Arc::new(Notify::new());
            let connection = Connection {
                number,
                worker: worker.into(),
                epoch,
                sent: 0,
                arrived: VecDeque::new(),
                in_transit: VecDeque::new(),
                changed: changed.clone(),
                is_closed: false,
            };
            let due_ms = state.due_ms();
            state.attempts.push(Attempt { due_ms, pipeline: pipeline.clone(), keeps_state, connection, accepted });
            BrokerLink { broker: self.clone(), pipeline: pipeline.clone(), number, changed }
        };
        is_accepted.await.expect("attempts are kept until they succeed");
        link
    }
}

impl BrokerState {
    /// Returns the arrival time of a packet sent now.
    fn due_ms(&self) -> u64 {
        self.now_ms + 1 + self.rng.below(if self.is_slow { SLOW_LATENCY_MS } else { LATENCY_MS })
    }

    fn accept(&mut self) {
        let accepts = self.accepts;
        let now_ms = self.now_ms;
        let held = &self.held;
        // Drop cancelled attempts.
        self.attempts.retain(|attempt| !attempt.accepted.is_closed());
        let is_due =
            |attempt: &mut Attempt| accepts && attempt.due_ms <= now_ms && !held.contains(&attempt.connection.worker);
        for Attempt { pipeline, keeps_state, connection, accepted, .. } in self.attempts.extract_if(.., is_due) {
            let session = self.sessions.entry(pipeline).or_default();
            session.keeps_state = keeps_state;
            let before = session.connection.replace(connection);
            if let Some(before) = before {
                before.changed.notify_one();
            }
            // Cannot fail: cancelled attempts were dropped above.
            _ = accepted.send(());
        }
    }
}

impl BrokerLink {
    /// Waits for the next delivery.
    pub async fn next(&self) -> Delivery {
        loop {
            if let Some(delivery) =
                self.with(|connection| connection.arrived.pop_front()).unwrap_or(Some(Delivery::Cut))
            {
                return delivery;
            }
            self.changed.notified().await;
        }
    }

    /// Marks the placement as consuming and validates its initial state.
    pub fn begin(&self, state: &PipelineState) {
        let mut broker = self.broker.state.lock();
        let session = broker.sessions.get_mut(&self.pipeline).expect("it was made with the connection");
        let Some(connection) = session.connection.as_ref().filter(|it| it.number == self.number) else { return };
        let worker = &connection.worker;
        let epoch = connection.epoch;
        let last = state.last;
        let violation = if epoch < session.begun {
            Some(format!("it begins after epoch {} has", session.begun))
        } else if session.keeps_state && last < session.acknowledged {
            Some(format!("it begins behind message {last}, and {} is acknowledged", session.acknowledged))
        } else {
            state.problem().filter(|_| session.keeps_state)
        };
        if let Some(violation) = violation {
            self.broker
                .world
                .record_violation(format!("{} epoch {epoch} on {worker}: {violation}", self.pipeline.name));
        }
        session.begun = session.begun.max(epoch);
    }

    pub fn publish(&self, output: Output) {
        self.send(Packet::Output(output));
    }

    /// Acknowledges a message, so that it is not redelivered.
    pub fn acknowledge(&self, message: u64) {
        self.send(Packet::Acknowledgement(message));
    }

    fn send(&self, packet: Packet) {
        let due_ms = self.broker.state.lock().due_ms();
        self.with(|connection| {
            let after_ms = connection.in_transit.back().map_or(0, |(due_ms, _)| *due_ms);
            connection.in_transit.push_back((due_ms.max(after_ms), packet));
        });
    }

    /// Runs a closure on the connection if it is still current.
    fn with<T>(&self, f: impl FnOnce(&mut Connection) -> T) -> Option<T> {
        let mut broker = self.broker.state.lock();
        let connection = broker.sessions.get_mut(&self.pipeline)?.connection.as_mut()?;
        (connection.number == self.number).then(|| f(connection))
    }
}

impl Drop for BrokerLink {
    fn drop(&mut self) {
        let mut broker = self.broker.state.lock();
        let BrokerState { sessions, rng, .. } = &mut *broker;
        let connection = sessions.get_mut(&self.pipeline).and_then(|session| session.connection.as_mut());
        if let Some(connection) = connection.filter(|connection| connection.number == self.number) {
            // Only a random prefix of the sent packets has left the host.
            connection.in_transit.truncate(rng.below(connection.in_transit.len() as u64 + 1) as usize);
            connection.is_closed = true;
        }
    }
}
