//! One worker's agent protocol session, from the hello frame until the socket closes.
//!
//! Invariants: a worker gets no orders before it is registered. Orders derive only from the replicated state. Bad input
//! from a worker closes only its own socket. A removed worker keeps its socket only if it was drained.

use super::admission::{AdmissionError, admit};
use super::order_sync::{OrderStep, OrderSync};
use super::outbox::{Outbox, OutboxFull, outbox, text};
use super::sockets::SocketRegistration;
use super::worker_requests::WorkerRequests;
use super::{QUORUM_MS, REMOVED, WorkerGateway};
use crate::coordinator::details_pace::DetailsPace;
use crate::coordinator::liveness_report::ContactKind;
use crate::migrate::agent::frame_to_v5;
use axum::extract::ws::{Message, WebSocket};
use futures_util::stream::SplitStream;
use futures_util::{SinkExt, StreamExt};
use rarog_api::read_allowance::ReadAllowance;
use rarog_api::wire::{HeldPlacement, Hello, PeerWorker, PeerZone, ToAgent, ToCoordinator};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::protocol::PROTOCOL;
use rarog_model::state::{ClusterState, Phase, Placement, WorkerRecord, WorkerStatus};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The timeout for the first frame.
const HELLO_S: u64 = 5;

/// The timeout for flushing queued frames on close.
const CLOSE_S: u64 = 2;

/// The idle time after which a socket is closed. Its worker is reported as silent much earlier.
const SILENCE_S: u64 = 30;

/// The minimum number of liveness checks per deadline. They distinguish a silent worker from a pause of this process.
const CHECKS_PER_DEADLINE: u32 = 4;

/// Serves a socket until it closes.
pub(super) async fn serve(gateway: Arc<WorkerGateway>, mut socket: WebSocket, allowance: ReadAllowance) {
    let Some(hello) = first_frame(&mut socket).await else {
        let message = "the first frame must be a hello, and must be small unless the x-api-key header has the key";
        let refusal = refused("invalid", message.into());
        end(socket, Some(refusal)).await;
        return;
    };
    let worker = hello.worker.clone();
    let state = match admit(&gateway, &hello).await {
        Ok(state) => state,
        Err(AdmissionError::Refused(code, message)) => {
            tracing::warn!(%worker, code, "a worker was refused: {message}");
            end(socket, Some(refused(code, message))).await;
            return;
        }
        Err(AdmissionError::Unavailable(reason)) => {
            tracing::info!(%worker, "a worker cannot be registered now: {reason}");
            end(socket, None).await;
            return;
        }
    };
    allowance.lift();
    let now = Instant::now();
    let deadline = gateway.config.deadlines.ping;
    let registration = gateway.sockets.open(worker.clone(), Some(hello.instance), ContactKind::Agent, deadline, now);
    gateway.flush().await;
    tracing::info!(%worker, instance = %hello.instance, "WebSocket connected: {worker}");
    let (sink, stream) = socket.split();
    let (outbox, outgoing) = outbox();
    let session = AgentSession::new(&gateway, &hello, registration, outbox);
    let reason = {
        let mut sending = std::pin::pin!(outgoing.send(sink));
        let ended = tokio::select! {
            biased;
            reason = &mut sending => return closed(&worker, &reason),
            reason = session.run(stream, state) => reason,
        };
        // Flush the queue before closing, so that the worker receives the reason for a rejection.
        let _ = timeout(Duration::from_secs(CLOSE_S), sending).await;
        ended
    };
    closed(&worker, &reason);
}

fn closed(worker: &WorkerId, reason: &str) {
    tracing::info!(%worker, "WebSocket disconnected: {worker} ({reason})");
}

fn refused(code: &str, message: String) -> ToAgent {
    ToAgent::Refused { code: code.into(), message }
}

async fn first_frame(socket: &mut WebSocket) -> Option<Hello> {
    let frame = timeout(Duration::from_secs(HELLO_S), socket.recv()).await.ok()??.ok()?;
    match serde_json::from_str(frame.to_text().ok()?).ok()? {
        ToCoordinator::Hello(hello) => Some(hello),
        _ => None,
    }
}

/// Closes a socket whose worker was not admitted.
async fn end(mut socket: WebSocket, last: Option<ToAgent>) {
    let closing = async {
        if let Some(last) = last {
            socket.send(text(&last)).await?;
        }
        SinkExt::close(&mut socket).await
    };
    // The socket is dropped either way.
    let _ = timeout(Duration::from_secs(1), closing).await;
}

/// A worker that was admitted.
struct AgentSession<'a> {
    gateway: &'a WorkerGateway,
    worker: WorkerId,
    instance: Uuid,
    /// The one that its hello has stated.
    protocol: u16,
    registration: SocketRegistration,
    outbox: Outbox,
    requests: WorkerRequests,
    sync: OrderSync,
    steps: VecDeque<OrderStep>,
    state: Arc<ClusterState>,
    pings: u64,
    /// The oldest ping that has no answer, and when it was sent.
    awaited_ping: Option<(u64, Instant)>,
    details: DetailsPace,
    farewell: Option<String>,
    /// The placements listed in the worker's hello frame.
    held: Vec<HeldPlacement>,
    /// The peer list that was last sent.
    peers: Option<(Vec<PeerWorker>, Vec<String>)>,
    zone: Option<String>,
}

impl<'a> AgentSession<'a> {
    fn new(
        gateway: &'a WorkerGateway,
        hello: &Hello,
        registration: SocketRegistration,
        outbox: Outbox,
    ) -> AgentSession<'a> {
        AgentSession {
            gateway,
            worker: hello.worker.clone(),
            instance: hello.instance,
            protocol: hello.protocol,
            registration,
            outbox,
            requests: WorkerRequests::new(gateway.parts.consensus.clone(), hello.worker.clone(), hello.instance),
            sync: OrderSync::new(&hello.held),
            steps: VecDeque::new(),
            state: Arc::default(),
            pings: 0,
            awaited_ping: None,
            details: DetailsPace::default(),
            farewell: None,
            held: hello.held.clone(),
            peers: None,
            zone: hello.zone.clone(),
        }
    }

    /// Runs until the socket closes, and returns the reason. Reads have priority, so that a timeout is never detected
    /// while frames are pending.
    async fn run(mut self, mut stream: SplitStream<WebSocket>, state: Arc<ClusterState>) -> String {
        let mut states = self.gateway.parts.consensus.watch();
        states.mark_changed();
        // The same ticks also trigger pings.
        let config = &self.gateway.config;
        let checks_per_ping =
            (config.ping_interval * CHECKS_PER_DEADLINE).div_duration_f64(config.deadlines.ping).ceil();
        let period = config.ping_interval.div_f64(checks_per_ping.max(1.0));
        let mut checks = self.gateway.ticks(period);
        let mut next_ping = Instant::now();
        if let Err(reason) = self.welcome(state) {
            return reason;
        }
        loop {
            let expiry = self.registration.expiry();
            let step = tokio::select! {
                biased;
                frame = stream.next() => match frame {
                    Some(Ok(frame)) => self.frame(frame),
                    Some(Err(error)) => Err(error.to_string()),
                    None => Err("the connection ended".into()),
                },
                answers = self.requests.next(), if self.requests.is_busy() => self.send_all(answers),
                () = self.registration.replaced() => Err("replaced by a newer connection from the same worker".into()),
                () = self.gateway.closed() => Err("this coordinator is stopping".into()),
                changed = states.changed() => match changed {
                    Ok(()) => {
                        let state = states.borrow_and_update().clone();
                        self.adopt(state)
                    }
                    Err(_) => Err("this coordinator has stopped".into()),
                },
                due = checks.tick() => {
                    let pings = due >= next_ping || self.pings == 0;
                    if pings {
                        next_ping = due + (config.ping_interval - period / 2);
                        self.requests.record_zone(&self.state, self.zone.as_deref());
                    }
                    self.check_liveness(pings)
                }
                () = sleep_until(expiry.unwrap_or(next_ping)), if expiry.is_some() => self.check_liveness(false),
                room = self.outbox.reserve_order(), if !self.steps.is_empty() => match room {
                    Some(room) => {
                        if let Some(frame) = self.next_order() {
                            room.send(self.encode(frame));
                        }
                        Ok(())
                    }
                    None => Err("cannot send on the connection".into()),
                },
            };
            if let Err(reason) = step {
                return match self.farewell {
                    Some(farewell) => format!("{reason}; the worker reported: {farewell}"),
                    None => reason,
                };
            }
        }
    }

    fn welcome(&mut self, state: Arc<ClusterState>) -> Result<(), String> {
        let cluster = state.cluster.ok_or("the cluster has not formed yet")?;
        self.send(ToAgent::Welcome {
            cluster,
            node: self.gateway.config.node,
            coordinators: state.coordinator_urls().map(|(_, url)| url.into()).collect(),
            ping_interval_ms: self.gateway.config.ping_interval.as_millis() as u64,
        })?;
        self.adopt(state)?;
        for held in std::mem::take(&mut self.held) {
            let has_changed = |placement: &Placement| placement.epoch == held.epoch && placement.phase != held.phase;
            if self.placement(&held.pipeline).is_some_and(has_changed) {
                self.requests.report(held);
            }
        }
        Ok(())
    }

    /// Handles a new cluster state.
    fn adopt(&mut self, state: Arc<ClusterState>) -> Result<(), String> {
        if state.version < self.state.version {
            return Ok(());
        }
        let is_known = state.eq_ignoring_checkpoints(&self.state);
        self.state = state;
        if is_known {
            return Ok(());
        }
        match self.state.workers.get(&self.worker) {
            Some(worker) if worker.instance != self.instance => {
                let message = format!("a newer process, {}, runs as {}", worker.instance, self.worker);
                self.send(refused("superseded", message.clone()))?;
                return Err(message);
            }
            // After the disconnect, the worker reconnects and is registered again. A drained worker would not be.
            None if self.state.drained.get(&self.worker) != Some(&self.instance) => {
                return Err("the worker was removed while running: it may register again".into());
            }
            _ => {}
        }
        self.send_peers()?;
        self.steps.extend(self.sync.steps(&self.state, &self.worker, self.instance));
        if let Some(own) = self.state.workers.get(&self.worker).filter(|worker| worker.leaves)
            && !self.state.workers.values().any(|other| other.accepts_pipelines() && other.protocol >= own.protocol)
        {
            self.send(ToAgent::Alone)?;
        }
        self.send_session_cleanups()
    }

    /// Sends the coordinators and the peers that can hold checkpoint copies, if they have changed.
    fn send_peers(&mut self) -> Result<(), String> {
        if !self.state.workers.get(&self.worker).is_some_and(WorkerRecord::has_agent) {
            return Ok(());
        }
        let others = self.state.workers.iter().filter(|(id, worker)| **id != self.worker && worker.has_agent());
        let living = others.filter(|(_, worker)| matches!(worker.status, WorkerStatus::Ready | WorkerStatus::Draining));
        let peers: Vec<PeerWorker> = living
            .map(|(id, worker)| PeerWorker {
                worker: id.clone(),
                url: worker.address.clone(),
                api_key: worker.api_key.clone(),
                stays: worker.status == WorkerStatus::Ready,
                since_ms: worker.since_ms,
                zone: match self.state.zone_of(id) {
                    None => PeerZone::Unnamed,
                    zone if zone == self.state.zone_of(&self.worker) => PeerZone::Same,
                    Some(zone) => PeerZone::Other(zone.clone()),
                },
            })
            .collect();
        let coordinators: Vec<String> = self.state.coordinator_urls().map(|(_, url)| url.into()).collect();
        // Always send the first list of a session, because the worker's may be stale.
        if self.peers.as_ref().is_none_or(|sent| sent.0 != peers || sent.1 != coordinators) {
            self.peers = Some((peers.clone(), coordinators.clone()));
            self.send(ToAgent::Peers { peers, coordinators })?;
        }
        Ok(())
    }

    fn send_session_cleanups(&mut self) -> Result<(), String> {
        let sessions = self.sync.due_cleanups(&self.state, &self.worker, self.gateway.parts.clock.now_ms());
        if sessions.is_empty() { Ok(()) } else { self.send(ToAgent::Bury { sessions }) }
    }

    fn frame(&mut self, frame: Message) -> Result<(), String> {
        let now = Instant::now();
        self.registration.record_activity(now);
        let text = match &frame {
            Message::Text(text) => text.as_str(),
            Message::Ping(_) | Message::Pong(_) => return Ok(()),
            Message::Close(_) => return Err("the worker closed the connection".into()),
            Message::Binary(_) => return self.invalid("only text frames are supported"),
        };
        let frame = match serde_json::from_str(text) {
            Ok(frame) => frame,
            Err(error) => return self.invalid(&error.to_string()),
        };
        match frame {
            ToCoordinator::Hello(_) => return self.invalid("received a second hello"),
            ToCoordinator::Pong { number, metrics } => {
                // The time of the ping counts, because this process may have been paused since.
                if let Some((_, sent)) = self.awaited_ping.take_if(|(awaited, _)| *awaited <= number)
                    && !metrics.is_alone
                {
                    self.registration.record_in_touch(sent);
                }
                if !metrics.is_brief {
                    self.details.pipelines = metrics.pipelines.len();
                }
                self.registration.update_metrics(metrics);
            }
            // The leader no longer hears of this worker, and would soon take it for lost.
            ToCoordinator::Ping { .. } if self.gateway.parts.consensus.is_removed() => return Err(REMOVED.into()),
            ToCoordinator::Ping { number } => {
                let has_quorum = self.gateway.parts.consensus.has_quorum_within(Duration::from_millis(QUORUM_MS));
                self.send(ToAgent::Pong {
                    number,
                    has_quorum,
                    in_touch_ms: self.gateway.health().in_touch_ms.clone(),
                })?;
            }
            ToCoordinator::Report(held) => self.requests.report(held),
            ToCoordinator::Clients { request, pipeline, epoch, clients } => {
                let answer = self.requests.clients(request, pipeline, epoch, clients);
                self.send_all(answer)?;
            }
            ToCoordinator::Owner { request, pipeline, epoch } => {
                let answer = self.requests.owner(request, pipeline, epoch);
                self.send_all(answer)?;
            }
            ToCoordinator::Buried { sessions } => self.requests.sessions_removed(sessions),
            ToCoordinator::Checkpoints { request, checkpoints } => {
                let answer = self.requests.checkpoints(request, checkpoints);
                self.send_all(answer)?;
            }
            ToCoordinator::Copies { request, pipelines } => {
                let answer = self.requests.copies(request, pipelines);
                self.send_all(answer)?;
            }
            ToCoordinator::Key { api_key } => {
                let known = self.state.workers.get(&self.worker).filter(|known| known.instance == self.instance);
                let is_accepted = (self.gateway.config.may_register)(Some(api_key.expose()));
                if let Some(known) = known.filter(|known| is_accepted && known.api_key.as_ref() != Some(&api_key)) {
                    self.requests.rotate_key(known, api_key);
                }
            }
            ToCoordinator::Leaving => self.requests.leaving(),
            ToCoordinator::Farewell { reason } => self.farewell = Some(reason),
        }
        Ok(())
    }

    fn invalid(&self, reason: &str) -> Result<(), String> {
        self.send(refused("invalid", reason.into()))?;
        Err(format!("cannot decode a frame from the worker: {reason}"))
    }

    /// Checks for a timeout, and sends a ping if one is due.
    fn check_liveness(&mut self, pings: bool) -> Result<(), String> {
        let now = Instant::now();
        self.registration.tick(now);
        if self.registration.age(now) > Duration::from_secs(SILENCE_S) {
            return Err(format!("nothing received for {SILENCE_S} s"));
        }
        if pings {
            self.pings += 1;
            self.awaited_ping.get_or_insert((self.pings, now));
            let is_brief = self.details.may_be_brief(now);
            self.send(ToAgent::Ping { number: self.pings, is_brief })?;
            self.send_session_cleanups()?;
        }
        Ok(())
    }

    /// Builds the frame for the next step from the current state. Returns `None` if the step is obsolete.
    fn next_order(&mut self) -> Option<ToAgent> {
        match self.steps.pop_front()? {
            OrderStep::Remove { pipeline, epoch } => Some(ToAgent::Remove { pipeline, epoch }),
            OrderStep::Install(pipeline) => {
                let epoch = self.placement(&pipeline)?.epoch;
                match self.gateway.parts.compiler.order(&self.state, &pipeline) {
                    Ok(order) => Some(ToAgent::Install(Box::new(order))),
                    Err(reason) => {
                        tracing::error!(worker = %self.worker, %pipeline, "cannot build the order for a placement: {reason}");
                        self.requests.report(HeldPlacement {
                            pipeline,
                            epoch,
                            phase: Phase::Failed { reason },
                            note: None,
                        });
                        None
                    }
                }
            }
            OrderStep::Release { pipeline, migration } => {
                let migration = self.state.migrations.get(&migration)?;
                let target = self.state.workers.get(&migration.target)?;
                Some(ToAgent::Release {
                    epoch: self.placement(&pipeline)?.epoch,
                    pipeline,
                    successor: target.address.clone(),
                    api_key: target.api_key.clone(),
                })
            }
        }
    }

    /// The placement of a pipeline, if it is this worker's.
    fn placement(&self, pipeline: &PipelineKey) -> Option<&Placement> {
        let is_mine = |p: &&Placement| p.worker == self.worker && p.instance == self.instance;
        placement_of(&self.state, pipeline).filter(is_mine)
    }

    fn encode(&self, frame: ToAgent) -> Message {
        if self.protocol == PROTOCOL { text(&frame) } else { text(&frame_to_v5(frame)) }
    }

    fn send(&self, frame: ToAgent) -> Result<(), String> {
        self.outbox
            .respond(self.encode(frame))
            .map_err(|OutboxFull| "the worker is not reading from the connection".into())
    }

    fn send_all(&self, frames: impl IntoIterator<Item = ToAgent>) -> Result<(), String> {
        frames.into_iter().try_for_each(|frame| self.send(frame))
    }
}

fn placement_of<'a>(state: &'a ClusterState, pipeline: &PipelineKey) -> Option<&'a Placement> {
    state.groups.get(&pipeline.group)?.pipelines.get(pipeline)?.placement.as_ref()
}
