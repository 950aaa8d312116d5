//! Implements the connector traits for MQTT, and removes abandoned sessions.

use super::encoding::{deserialize_seen, serialize_seen};
use super::handover::GENERATION_TOPICS;
use super::{
    EchoConfig, LinkState, MqttConfig, MqttError, MqttSink, MqttSource, SendError, SinkConfig, SourceConfig, forget,
    topic,
};
use crate::access::Resource;
use crate::connector::{
    Backlog, BrokerSession, ConnectionError, ConnectionState, LeftSession, LostMessages, MessageCounts, MessageSource,
    OpenConnectorSource, OutcomeHook, Pings, Sink, SinkHooks, SinkSetup, SourceHooks, SourceSetup, SourceUnits,
    StateHook,
};
use crate::error::OpenError;
use crate::message::{Message, Outcome, Output, Receipt, RefusedOutput, ResumeState, Ticket};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// How long to wait for a pipeline to reclaim its session.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// A planned source.
#[derive(Debug)]
pub(super) struct MqttSourceSetup(pub(super) SourceConfig);

/// A planned sink.
#[derive(Debug)]
pub(super) struct MqttSinkSetup(pub(super) SinkConfig);

impl From<&LinkState> for ConnectionState {
    fn from(state: &LinkState) -> ConnectionState {
        match state {
            LinkState::Connecting => ConnectionState::Connecting,
            LinkState::Connected { .. } => ConnectionState::Connected,
            LinkState::Disconnected { reason } => ConnectionState::Disconnected(reason.clone()),
            LinkState::Closed => ConnectionState::Closed,
            LinkState::Failed(error) => ConnectionState::Failed(error.into()),
        }
    }
}

impl From<&MqttError> for ConnectionError {
    fn from(error: &MqttError) -> ConnectionError {
        let text = error.to_string();
        match error {
            MqttError::TakenOver { .. } => ConnectionError::TakenOver(text),
            MqttError::Superseded { .. } => ConnectionError::Superseded(text),
            MqttError::ConnectTimeout { .. } => ConnectionError::Unreachable(text),
            MqttError::Config(_) | MqttError::NoSharedSubscriptions { .. } => ConnectionError::Unusable(text),
            MqttError::Thread(_) | MqttError::Closed => ConnectionError::Failed(text),
        }
    }
}

impl From<MqttError> for ConnectionError {
    fn from(error: MqttError) -> ConnectionError {
        (&error).into()
    }
}

fn status_hook(state: StateHook) -> super::StatusHook {
    Box::new(move |link: &LinkState| state(&link.into()))
}

/// The session of a connection that subscribes to these filters.
fn session(config: &MqttConfig, filters: Vec<String>) -> BrokerSession {
    let servers = config.addresses.iter().map(|address| (address.host.clone(), address.port)).collect();
    BrokerSession { client_id: config.client_id.clone(), filters, servers }
}

fn lost_messages(count: u64) -> LostMessages {
    LostMessages { count, noun: "messages of qos 0" }
}

fn addresses(config: &MqttConfig) -> String {
    config.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl SourceSetup for MqttSourceSetup {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        addresses(&self.0.mqtt)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.0.mqtt.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.0.mqtt.connect_timeout = timeout;
    }

    fn session(&self) -> Option<BrokerSession> {
        let topics = self.0.topics.iter().map(|(filter, _)| filter);
        let generation = self.0.handover.as_ref().map(|handover| format!("{GENERATION_TOPICS}{}", handover.generation));
        Some(session(&self.0.mqtt, topics.chain(&self.0.markers).cloned().chain(generation).collect()))
    }

    fn is_retiring(&self) -> bool {
        self.0.is_retiring()
    }

    fn inherits(&self, filter: &str, position_name: &str) -> bool {
        let stored = position_name.split_once(' ');
        stored.is_some_and(|(client_id, stored)| stored == filter && self.0.siblings.iter().any(|id| id == client_id))
    }

    fn forget(&self, timeout: Duration) -> Result<(), ConnectionError> {
        forget(&self.0.mqtt, timeout).map_err(ConnectionError::from)
    }

    fn resume(&mut self, state: &ResumeState) {
        self.0.seen = deserialize_seen(state);
        self.0.expects_session = !self.0.is_unconfirmed;
    }

    fn overlaps(&self, filter: &str, other: &str) -> bool {
        topic::overlap(filter, other)
    }

    fn skip_snapshot(&mut self, filter: &str) {
        self.0.table_filters.remove(filter);
    }

    fn is_divisible(&self) -> bool {
        true
    }

    fn units(&self) -> SourceUnits<'_> {
        // The sessions of a handover coordinate in memory.
        if self.0.handover_marker().is_some() { SourceUnits::Fixed } else { SourceUnits::Whole }
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let SourceHooks { wake, state, lost, notice, .. } = hooks;
        let mut config = self.0;
        config.mqtt.notice = Some(notice);
        let source = MqttSource::start(config, move || wake(), Some(status_hook(state)));
        let source = source.map_err(ConnectionError::from)?;
        source.on_loss(move |count| lost(lost_messages(count)));
        Ok(OpenConnectorSource::Messages(Arc::new(source)))
    }
}

impl MessageSource for MqttSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        // An error means that the connection has ended permanently, which the state hook has already reported.
        MqttSource::receive(self, limit, Duration::ZERO).unwrap_or_default()
    }

    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>) {
        MqttSource::acknowledge(self, receipts);
    }

    fn reply(&self, topic: &str, payload: Vec<u8>) -> bool {
        MqttSource::reply(self, topic, payload);
        true
    }

    fn is_waited_for(&self) -> bool {
        MqttSource::is_waited_for(self)
    }

    fn backlog(&self) -> Backlog {
        if self.is_backlog_read() { Backlog::Read } else { Backlog::Unread }
    }

    fn has_missed_messages(&self) -> bool {
        matches!(MqttSource::state(self), LinkState::Connected { session_present: false })
            && self.counters().sessions_lost > 0
    }

    fn resume_state(&self, until: Receipt) -> ResumeState {
        serialize_seen(&self.seen(until))
    }

    fn best_effort_row_warning(&self, topic: &str) -> Option<String> {
        Some(format!(
            "a row on {topic:?} arrived with QoS 0: while the pipeline is disconnected, its table misses deletions \
             and rows that are not retained; publish rows with QoS 1"
        ))
    }

    fn pings(&self) -> Option<&dyn Pings> {
        Some(self)
    }

    fn is_drained(&self) -> bool {
        MqttSource::is_drained(self)
    }

    fn stop(&self) {
        self.stop_intake();
    }

    fn close(&self, timeout: Duration) {
        _ = MqttSource::close(self, timeout);
    }

    fn matches(&self, filter: &str, topic: &str) -> bool {
        topic::matches(filter, topic)
    }

    fn state(&self) -> ConnectionState {
        (&MqttSource::state(self)).into()
    }

    fn is_subscribed(&self) -> bool {
        matches!(MqttSource::state(self), LinkState::Connected { .. })
    }

    fn counts(&self) -> MessageCounts {
        let counters = self.counters();
        MessageCounts {
            received: counters.received,
            recognised: counters.recognised,
            passed_over: counters.passed_over,
            lost: lost_messages(counters.lost),
            due: counters.due,
            sessions_lost: counters.sessions_lost,
            buffered_bytes: counters.waiting_bytes,
        }
    }
}

impl SinkSetup for MqttSinkSetup {
    fn sends_messages(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        addresses(&self.0.mqtt)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.0.mqtt.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.0.mqtt.connect_timeout = timeout;
    }

    fn sessions(&self) -> Vec<BrokerSession> {
        let publisher = session(&self.0.mqtt, Vec::new());
        let echo = self.0.echo.as_ref().map(|EchoConfig { client_id, filters, .. }| BrokerSession {
            client_id: client_id.clone(),
            filters: filters.clone(),
            ..publisher.clone()
        });
        [Some(publisher), echo].into_iter().flatten().collect()
    }

    fn delivers_once(&self) -> bool {
        self.0.echo.is_some()
    }

    fn can_take_over(&self, _output: &Output) -> bool {
        true
    }

    fn take_over(&mut self, outputs: Vec<Output>, sender: &str) -> Vec<Output> {
        let maybe_sent = !sender.is_empty();
        self.0.taken_over.extend(outputs.into_iter().map(|output| (output, maybe_sent)));
        Vec::new()
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        let outcomes = hooks.outcomes.clone();
        let mut config = self.0;
        config.mqtt.notice = Some(hooks.notice);
        let sink = MqttSink::start(config, move |all| outcomes(all), Some(status_hook(hooks.state)));
        let sink = sink.map_err(ConnectionError::from)?;
        Ok(Box::new(OpenMqttSink { sink, outcomes: hooks.outcomes }))
    }
}

/// An open sink that also reports outputs rejected at enqueue time as failed.
struct OpenMqttSink {
    sink: MqttSink,
    outcomes: OutcomeHook,
}

impl Sink for OpenMqttSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        for (output, error) in self.sink.enqueue(outputs) {
            match error {
                // The pipeline is stopping. Its successor replays the inputs that caused these outputs.
                SendError::Closed | SendError::Ended(_) => {}
                refused => {
                    let output = output.clone();
                    let reason = refused.to_string();
                    (self.outcomes)(&[Outcome::Failed(Box::new(RefusedOutput { ticket: Ticket(0), output, reason }))]);
                }
            }
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.sink.has_room()
    }

    fn wait_connected(&self, timeout: Duration) -> bool {
        self.sink.wait_connected(timeout).is_ok()
    }

    fn flush(&self, timeout: Duration) -> bool {
        self.sink.flush(timeout)
    }

    fn close(&self, timeout: Duration) {
        _ = self.sink.close(timeout);
    }

    fn state(&self) -> ConnectionState {
        (&self.sink.state()).into()
    }

    fn confirmed(&self) -> u64 {
        self.sink.counters().confirmed
    }

    fn forget(&self, tags: &[u64]) {
        self.sink.forget(tags);
    }

    fn end_checkpoints(&self) {
        self.sink.end_checkpoints();
    }

    fn maybe_repeated(&self) -> u64 {
        self.sink.counters().maybe_repeated
    }
}

/// Removes an abandoned session. Keeps it and returns `false` if its pipeline has only moved to another address of the
/// same broker.
pub(super) fn remove(config: &MqttConfig, session: &LeftSession<'_>) -> Result<bool, MqttError> {
    if !session.moved.is_empty() && is_claimed(config, session)? {
        return Ok(false);
    }
    forget(config, session.timeout).map(|()| true)
}

/// Takes over a session and returns whether another client reclaims it. Its messages stay queued.
fn is_claimed(config: &MqttConfig, session: &LeftSession<'_>) -> Result<bool, MqttError> {
    let (state, states) = channel();
    let hook = move |new: &LinkState| _ = state.send(new.clone());
    let mut source = SourceConfig::new(config.clone(), session.moved.iter().cloned());
    (source.session_expiry, source.receive_maximum) = (session.expiry, 1);
    let source = MqttSource::start(source, || {}, Some(Box::new(hook)))?;
    match source.wait_connected(session.timeout) {
        // The pipeline could not run on this broker.
        Err(MqttError::NoSharedSubscriptions { .. }) => return Ok(false),
        connected => connected?,
    }
    let deadline = Instant::now() + RECLAIM_TIMEOUT;
    let is_lost = |state: &LinkState| !matches!(state, LinkState::Connecting | LinkState::Connected { .. });
    let connected = states.iter().find(|state| matches!(state, LinkState::Connected { .. }));
    let mut next = || states.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
    let is_claimed = connected.is_some() && std::iter::from_fn(&mut next).any(|state| is_lost(&state));
    source.close(Duration::ZERO);
    Ok(is_claimed)
}
