//! The MQTT sink: publishes outputs in order and holds each until the broker has confirmed it.
//!
//! One task polls the connection and feeds it from the [`OutputWindow`]. Each connection starts a clean session with
//! zero expiry, which fences any former owner of the client id, and republishes all unconfirmed outputs with the same
//! ids.
//!
//! An exactly-once sink has a second client (`echo.rs`), and republishes only the outputs that the broker has not
//! received.
//!
//! Invariant: every accepted output is reported exactly once to `on_outcomes`, or listed in
//! [`CloseReport::unconfirmed`] if the sink ends first.

use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeSet, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::client::{Connection, Requests};
use super::config::{EchoConfig, SinkConfig};
use super::connect::connect;
use super::echo;
use super::echo_ledger::{EchoLedger, mark};
use super::encoding::{PublishOptions, Qos};
use super::events::{Accepted, LinkEvent, PublishLimits, SentPacket};
use super::link::{Link, Session, SessionEnd, SessionTerms, broker_text, drive_with};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::status::{LinkState, LinkWatch, MqttError, SinkCounters, StatusHook};
use super::takeover::EndKind;
use super::window::{NothingSent, OutputWindow, SendError};
use crate::io_threads::is_current;
use crate::message::{Outcome, Output, Ticket};
use crate::output_ledger::OutputLedger;
use crate::permit::PermitCheck;

/// The capacity of the request queue. A larger queue would only add waiting.
const REQUEST_QUEUE: usize = 64;
/// QoS 1 publishes in flight, if the broker's Receive Maximum allows as many. More do not raise the rate.
const IN_FLIGHT: u16 = 1024;
/// The maximum number of outcomes per callback.
const OUTCOME_BATCH: usize = 1024;
/// The maximum size of the echo property: client id, tag and length fields.
const MARK_BYTES: u32 = 128;

/// The result of closing a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloseReport {
    /// How the connection ended.
    pub state: LinkState,
    /// Outputs that were neither confirmed nor failed; some may have reached the broker.
    pub unconfirmed: Vec<Ticket>,
}

/// A running MQTT sink. Dropping it closes the connection and discards unconfirmed outputs.
pub struct MqttSink {
    shared: Arc<SharedOutputQueue>,
    link: Link,
    broker: String,
}

impl MqttSink {
    /// Starts connecting. `on_outcomes` is called in the order of the broker's responses and must not call the sink. It
    /// runs on a shared I/O thread and may block only for failed outputs.
    pub fn start(
        config: SinkConfig,
        on_outcomes: impl FnMut(&[Outcome]) + Send + 'static,
        on_state: Option<StatusHook>,
    ) -> Result<Self, MqttError> {
        let status = Arc::new(LinkWatch::new(on_state, config.mqtt.notice.clone()));
        let window = OutputWindow::new(config.unconfirmed_limit, config.unconfirmed_limit_bytes, config.attempts);
        let client_id = config.mqtt.client_id.clone();
        let mut queue = OutputQueue {
            window,
            echoes: config.echo.is_some().then(|| EchoLedger::new(&client_id)),
            has_last_checkpoint: false,
            closing: false,
            disconnect: false,
            maybe_repeated: 0,
        };
        let ledger = OutputLedger::new(on_outcomes);
        ledger.accept(config.taken_over.len(), 0);
        for (output, maybe_sent) in config.taken_over {
            queue.take_over(output, maybe_sent);
        }
        let shared = Arc::new(SharedOutputQueue {
            inner: Mutex::new(queue),
            changed: Condvar::new(),
            feed: Notify::new(),
            echoes_settled: Notify::new(),
            confirmed: Notify::new(),
            ledger,
        });
        let broker = broker_text(&config.mqtt.addresses);
        let session = SinkSession { shared: shared.clone(), status: status.clone(), client_id, echo: config.echo };
        let link = Link::start(config.mqtt, status, session)?;
        Ok(Self { shared, link, broker })
    }

    /// Waits until the sink is connected.
    pub fn wait_connected(&self, timeout: Duration) -> Result<(), MqttError> {
        self.link.status.wait_connected(timeout, &self.broker)
    }

    /// Queues an output, waiting while the queue is full. Within a callback it returns [`SendError::Full`] instead.
    pub fn send(&self, output: &Output) -> Result<Ticket, SendError> {
        let mut inner = self.shared.inner.lock();
        loop {
            match self.take(&mut inner, output) {
                Err(SendError::Full) if !is_current() => {
                    self.shared.changed.wait(&mut inner);
                }
                taken => {
                    drop(inner);
                    self.shared.feed.notify_one();
                    return taken;
                }
            }
        }
    }

    /// Queues outputs, even beyond the limit; the caller applies backpressure through [`MqttSink::has_room`]. Returns
    /// the outputs that cannot be published, each with the reason.
    pub fn enqueue<'o>(&self, outputs: &'o [Output]) -> Vec<(&'o Output, SendError)> {
        let mut inner = self.shared.inner.lock();
        if let Err(error) = self.usable(&inner) {
            return outputs.iter().map(|output| (output, error.clone())).collect();
        }
        let refused = outputs.iter().filter_map(|output| match inner.window.force_push(output) {
            Ok(_) => {
                inner.record_accepted(output);
                None
            }
            Err(error) => Some((output, error)),
        });
        let refused: Vec<_> = refused.collect();
        self.shared.ledger.accept(outputs.len() - refused.len(), 0);
        drop(inner);
        self.shared.feed.notify_one();
        refused
    }

    /// Returns whether the unconfirmed outputs are below their limits.
    pub fn has_room(&self) -> bool {
        self.shared.inner.lock().window.has_room()
    }

    fn take(&self, inner: &mut OutputQueue, output: &Output) -> Result<Ticket, SendError> {
        self.usable(inner)?;
        let ticket = inner.window.push(output)?;
        inner.record_accepted(output);
        self.shared.ledger.accept(1, 0);
        Ok(ticket)
    }

    fn usable(&self, inner: &OutputQueue) -> Result<(), SendError> {
        if inner.closing {
            return Err(SendError::Closed);
        }
        match self.link.status.get() {
            LinkState::Failed(error) => Err(SendError::Ended(error)),
            LinkState::Closed => Err(SendError::Closed),
            _ => Ok(()),
        }
    }

    /// Waits until all queued outputs are confirmed or have failed. Returns `false` on timeout, if the sink has ended,
    /// or if it would have to wait within a callback.
    pub fn flush(&self, timeout: Duration) -> bool {
        self.shared.ledger.flush(timeout)
    }

    /// Releases the deduplication state for these tags, which no later process will send again.
    pub fn forget(&self, tags: &[u64]) {
        if let Some(echoes) = &mut self.shared.inner.lock().echoes {
            echoes.forget(tags);
        }
        self.shared.echoes_settled.notify_one();
    }

    /// Announces that [`MqttSink::forget`] will not be called again, so the sink must not wait for it.
    pub fn end_checkpoints(&self) {
        self.shared.inner.lock().has_last_checkpoint = true;
    }

    pub fn state(&self) -> LinkState {
        self.link.status.get()
    }

    pub fn counters(&self) -> SinkCounters {
        let counts = self.shared.ledger.counts();
        SinkCounters {
            connections: self.link.status.connections(),
            taken: counts.taken,
            confirmed: counts.confirmed,
            failed: counts.failed,
            unconfirmed: counts.pending() as u64,
            maybe_repeated: self.shared.inner.lock().maybe_repeated,
        }
    }

    /// Stops accepting outputs, waits for confirmations and disconnects. Aborts the connection on timeout, or
    /// immediately within a callback.
    pub fn close(&self, timeout: Duration) -> CloseReport {
        let deadline = Instant::now() + timeout;
        self.shared.inner.lock().closing = true;
        self.shared.changed.notify_all();
        self.flush(timeout);
        self.shared.inner.lock().disconnect = true;
        self.shared.feed.notify_one();
        self.shared.echoes_settled.notify_one();
        let connected = matches!(self.state(), LinkState::Connected { .. });
        let state = self.link.finish(if connected { deadline } else { Instant::now() });
        let unconfirmed = self.shared.inner.lock().window.unconfirmed();
        CloseReport { state, unconfirmed }
    }
}

pub(super) struct SharedOutputQueue {
    pub(super) inner: Mutex<OutputQueue>,
    /// Signalled when outputs complete or the sink ends.
    changed: Condvar,
    /// Notified when outputs are ready to publish, or on disconnect.
    feed: Notify,
    /// Notified when echoes may be ready to acknowledge, or on disconnect.
    pub(super) echoes_settled: Notify,
    /// Notified when outputs that expect an echo are confirmed.
    pub(super) confirmed: Notify,
    /// Counts no bytes, because the window applies the limits.
    ledger: OutputLedger,
}

pub(super) struct OutputQueue {
    window: OutputWindow,
    /// Present only with exactly-once delivery.
    echoes: Option<EchoLedger>,
    /// Whether the final checkpoint was taken, so that `forget` will not be called again.
    has_last_checkpoint: bool,
    closing: bool,
    disconnect: bool,
    maybe_repeated: u64,
}

impl OutputQueue {
    fn take_over(&mut self, output: Output, maybe_sent: bool) {
        self.record_accepted(&output);
        self.window.take_over(output, maybe_sent);
    }

    fn record_accepted(&mut self, output: &Output) {
        if let Some(echoes) = &mut self.echoes {
            echoes.sent(output.tag);
        }
    }

    /// Returns the topics of unconfirmed outputs that satisfy the predicate.
    pub(super) fn topics(&self, is_named: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let topics: BTreeSet<&str> = self.window.outputs().map(|output| &*output.topic).collect();
        topics.into_iter().filter(|topic| is_named(topic)).map(str::to_owned).collect()
    }

    /// Resets the echo ledger for a new connection of the echo client.
    pub(super) fn restart_echoes(&mut self) {
        if let Some(echo) = &mut self.echoes {
            echo.restart();
        }
    }

    /// Records a message that the echo client received, with its mark, if any.
    pub(super) fn echoed(&mut self, packet_id: u16, mark: Option<&str>) {
        if let Some(echoes) = &mut self.echoes {
            let tag = mark.and_then(|mark| echoes.tag(mark));
            echoes.arrived(packet_id, tag);
        }
    }

    /// Returns the echoes to acknowledge now, and whether the sink is disconnecting.
    pub(super) fn settled_echoes(&mut self) -> (Vec<u16>, bool) {
        (self.echoes.as_mut().map(EchoLedger::settle).unwrap_or_default(), self.disconnect)
    }

    /// Returns the outputs whose echoes must precede a marker that is published now.
    pub(super) fn missing_echoes(&self) -> HashSet<u64> {
        self.echoes.as_ref().map(EchoLedger::missing).unwrap_or_default()
    }

    /// Returns how many of these echoes are still missing after the marker, and stops tracking them.
    pub(super) fn give_up_echoes(&mut self, missing: &HashSet<u64>) -> usize {
        self.echoes.as_mut().map_or(0, |echoes| echoes.give_up(missing))
    }

    /// Confirms the echoed outputs. Returns `None` if nothing has arrived since the last call.
    pub(super) fn confirm_new_echoes(&mut self) -> Option<Vec<Outcome>> {
        self.echoes.as_mut().is_some_and(EchoLedger::take_news).then(|| self.confirm_echoed())
    }

    fn confirm_echoed(&mut self) -> Vec<Outcome> {
        let echoes = self.echoes.as_ref();
        self.window.confirm_present(|output| echoes.is_some_and(|echoes| echoes.is_present(output.tag)))
    }

    /// After the last checkpoint, lets all received echoes be acknowledged. Returns whether there were any.
    pub(super) fn release_final_echoes(&mut self) -> bool {
        self.has_last_checkpoint && self.echoes.as_mut().is_some_and(EchoLedger::forget_returned)
    }

    /// Called once all echoes from earlier connections have arrived. Confirms those outputs and requeues the rest.
    fn caught_up(&mut self, session_present: bool, packet_limit: Option<u32>) -> Vec<Outcome> {
        self.window.restart(packet_limit, Instant::now());
        let confirmed = self.confirm_echoed();
        if !session_present {
            self.maybe_repeated += self.window.maybe_sent() as u64;
        }
        confirmed
    }
}

impl SharedOutputQueue {
    pub(super) fn report(&self, outcomes: &mut Vec<Outcome>) {
        if outcomes.is_empty() {
            return;
        }
        self.ledger.settle(outcomes, 0);
        outcomes.clear();
        self.changed.notify_all();
    }

    /// Applies a connection event to the window, and returns the resulting outcome, if any.
    fn outcome_of(&self, event: &mut LinkEvent) -> Option<Outcome> {
        match event {
            LinkEvent::Written(SentPacket::Publish(packet_id)) => self.inner.lock().window.written(*packet_id),
            LinkEvent::PubAck { packet_id, is_over_quota: true, .. } => {
                self.inner.lock().window.back_off(*packet_id, Instant::now());
                self.feed.notify_one();
                None
            }
            LinkEvent::PubAck { packet_id, refusal, .. } => {
                let refusal = refusal.take();
                let mut inner = self.inner.lock();
                if refusal.is_some() || inner.window.is_limited() {
                    // Wake the feed task so that it recomputes when the next output is due.
                    self.feed.notify_one();
                }
                let outcome = inner.window.handle_puback(*packet_id, refusal, Instant::now());
                if let (Some(Outcome::Confirmed { tag, .. }), Some(echoes)) = (&outcome, &mut inner.echoes) {
                    echoes.confirmed(*tag);
                    self.confirmed.notify_one();
                }
                outcome
            }
            _ => None,
        }
    }
}

/// A connection that the broker has accepted.
struct ConnectedSession<'c> {
    client: Requests,
    connection: &'c mut Connection,
    accepted: Accepted,
}

struct SinkSession {
    shared: Arc<SharedOutputQueue>,
    status: Arc<LinkWatch>,
    client_id: String,
    echo: Option<EchoConfig>,
}

impl Session for SinkSession {
    fn terms(&self) -> SessionTerms {
        SessionTerms { clean_start: true, expiry: Duration::ZERO, receive_maximum: u16::MAX, in_flight: IN_FLIGHT }
    }

    async fn run(&mut self, options: ClientOptions, gate: &PermitCheck) -> SessionEnd {
        let of_echo = self.echo.as_ref().map(|config| (config, echo::options(&options, config)));
        let (client, mut connection, accepted) = match connect(options, REQUEST_QUEUE).await {
            Ok(connected) => connected,
            Err(loss) => {
                if loss.kind != EndKind::Refused {
                    self.shared.inner.lock().window.clear_suspects();
                }
                return SessionEnd::Lost(loss);
            }
        };
        if let Some(end) = SessionEnd::of_permit(gate).await {
            return end;
        }
        let mut outcomes = Vec::new();
        let end = match of_echo {
            Some((config, options)) => {
                self.run_with_echo(
                    ConnectedSession { client, connection: &mut connection, accepted },
                    config,
                    options,
                    gate,
                    &mut outcomes,
                )
                .await
            }
            None => {
                self.shared.inner.lock().window.restart(accepted.limits.packet_bytes, Instant::now());
                self.status.set(LinkState::Connected { session_present: accepted.session_present });
                let packet = |output| (downgrade(output, accepted.limits, &self.status), None);
                let requests = async {
                    feed(&self.shared, &client, packet).await;
                    // This fails only if the connection is already closed.
                    drop(client.disconnect().await);
                };
                drive_with(self.drive(&mut connection, &mut outcomes), requests).await
            }
        };
        self.shared.report(&mut outcomes);
        end
    }

    fn ended(&mut self) {
        self.shared.ledger.end();
        // Take the lock to avoid a lost wakeup.
        drop(self.shared.inner.lock());
        self.shared.changed.notify_all();
    }
}

impl SinkSession {
    /// Checks whether an output caused the broker to close the connection.
    fn diagnose_loss(&self, loss: ConnectionLoss, outcomes: &mut Vec<Outcome>) -> ConnectionLoss {
        if !matches!(loss.kind, EndKind::Silent | EndKind::Objection) {
            self.shared.inner.lock().window.clear_suspects();
            return loss;
        }
        match self.shared.inner.lock().window.closed(&loss.reason, Instant::now()) {
            Ok(failed) => {
                outcomes.extend(failed);
                ConnectionLoss { kind: EndKind::Objection, ..loss }
            }
            Err(NothingSent) => loss,
        }
    }

    /// Catches up on echoes, then publishes the outputs that the broker has not received.
    async fn run_with_echo(
        &self,
        session: ConnectedSession<'_>,
        config: &EchoConfig,
        options: ClientOptions,
        gate: &PermitCheck,
        outcomes: &mut Vec<Outcome>,
    ) -> SessionEnd {
        let ConnectedSession { client, connection, accepted } = session;
        if accepted.limits.only_qos_0 {
            let reason = "the broker takes outputs with QoS 0 only, and delivery exactly_once needs QoS 1";
            return SessionEnd::Lost(ConnectionLoss::other(reason));
        }
        let shared = &*self.shared;
        let opened = echo::open(config, &self.client_id, options, gate, shared, &self.status).await;
        let (echo, subscribing, echo_connection) = match opened {
            Ok(opened) => opened,
            Err(end) => return end,
        };
        let hold_echo = async {
            let loss = echo_connection.run(shared).await;
            shared.inner.lock().window.clear_suspects();
            SessionEnd::Lost(loss)
        };
        let mut held = pin!(async {
            tokio::select! {
                end = self.drive(connection, outcomes) => end,
                end = hold_echo => end,
            }
        });
        let mut acknowledging = pin!(echo.acknowledge(shared));
        tokio::select! {
            end = &mut held => return end,
            // The connection is ending.
            () = &mut acknowledging => return held.await,
            () = echo::confirm_early(shared, &self.status) => {}
            caught_up = echo.catch_up(subscribing) => if let Err(loss) = caught_up {
                return SessionEnd::Lost(loss);
            },
        }
        let (mut present, maybe_repeated) = {
            let mut inner = shared.inner.lock();
            let limit = accepted.limits.packet_bytes;
            let before = inner.maybe_repeated;
            let limit = limit.map(|limit| limit.saturating_sub(MARK_BYTES));
            (inner.caught_up(echo.session_present, limit), inner.maybe_repeated - before)
        };
        if maybe_repeated > 0 {
            self.status.report(&format!(
                "the broker has lost the session {}: {maybe_repeated} outputs may arrive twice, with the same rarog-id",
                config.client_id
            ));
        }
        shared.report(&mut present);
        self.status.set(LinkState::Connected { session_present: echo.session_present });
        let packet = |output: Output| {
            let mark = mark(&self.client_id, output.tag);
            (downgrade(output, accepted.limits, &self.status), Some(mark))
        };
        let requests = async {
            let work = async { tokio::join!(feed(shared, &client, packet), acknowledging) };
            tokio::select! {
                _ = work => {}
                () = echo.watch(shared, &self.status) => {}
            }
            echo.disconnect().await;
            // This fails only if the connection is already closed.
            drop(client.disconnect().await);
        };
        drive_with(held, requests).await
    }

    /// Drives the publisher's connection. `outcomes` buffers unreported outcomes.
    async fn drive(&self, connection: &mut Connection, outcomes: &mut Vec<Outcome>) -> SessionEnd {
        loop {
            let mut event = match connection.poll().await {
                Ok(LinkEvent::Written(SentPacket::Disconnect)) => return SessionEnd::Closed,
                Ok(event) => event,
                Err(loss) => return SessionEnd::Lost(self.diagnose_loss(loss, outcomes)),
            };
            outcomes.extend(self.shared.outcome_of(&mut event));
            if connection.is_drained() || outcomes.len() >= OUTCOME_BATCH {
                self.shared.report(outcomes);
            }
        }
    }
}

/// Downgrades an output to the broker's limits. A broker without QoS 1 or retained messages would otherwise disconnect.
fn downgrade(output: Output, limits: PublishLimits, status: &LinkWatch) -> Output {
    let mut options = PublishOptions::from(output.options);
    if limits.only_qos_0 && options.qos != Qos::AtMostOnce {
        options.qos = Qos::AtMostOnce;
        status.report_once(
            "the broker supports only QoS 0: in-flight outputs are lost when the connection breaks".into(),
        );
    }
    if limits.no_retain && options.retain {
        options.retain = false;
        status.report_once(
            "the broker does not support retained messages: outputs reach only current subscribers".into(),
        );
    }
    Output { options: options.into(), ..output }
}

/// Publishes queued outputs in order, as fast as the broker's window allows, until the sink disconnects. `packet` maps
/// an output to the message to publish and its echo mark.
async fn feed(shared: &SharedOutputQueue, client: &Requests, packet: impl Fn(Output) -> (Output, Option<String>)) {
    loop {
        let (next, due, disconnect) = {
            let mut inner = shared.inner.lock();
            let now = Instant::now();
            let next = inner.window.next(now);
            (next, inner.window.next_due(now), inner.disconnect)
        };
        match next {
            Some(Ok(output)) => {
                let (output, mark) = packet(output);
                if client.publish(output, mark).await.is_err() {
                    return;
                }
            }
            Some(Err(failure)) => shared.report(&mut vec![Outcome::Failed(Box::new(failure))]),
            None if disconnect => return,
            None => match due {
                Some(due) => {
                    let wait = due.saturating_duration_since(Instant::now());
                    // Recheck the window on timeout or notification.
                    drop(tokio::time::timeout(wait, shared.feed.notified()).await);
                }
                None => shared.feed.notified().await,
            },
        }
    }
}
