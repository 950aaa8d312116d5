//! Sockets of heartbeat frames: liveness and lists for workers that do not speak our own protocol.
//!
//! ```text
//!   {"type":"Identify","worker_id","api_key"}          -> {"type":"IdentifyAck","heartbeat_interval_secs"}
//!   {"type":"Heartbeat","events_processed", …}         -> {"type":"HeartbeatAck"}
//!   anything else                                      -> {"type":"Error","message"}
//! ```
//! Invariants: nothing is ordered here; a frame that cannot be understood is answered and the socket stays; a wrong key ends it.

use super::WorkerGateway;
use super::outbox::text;
use super::sockets::SocketRegistration;
use crate::api::read_allowance::ReadAllowance;
use crate::coordinator::liveness_report::ContactKind;
use crate::model::ids::{Uuid, WorkerId};
use crate::model::state::ClusterState;
use crate::wire::{ConnectorHealth, WorkerMetrics};
use axum::extract::ws::{Message, WebSocket};
use futures_util::SinkExt;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Bytes of one frame at the most.
pub const FRAME_LIMIT_BYTES: usize = 1 << 20;

/// Time in which a worker that is not known here may turn up in the state, ms.
const READ_MS: u64 = 1_000;

/// Time in which the network has to take one frame, s.
const SEND_S: u64 = 10;

/// Time for a worker to say who it is, s.
const IDENTIFY_S: u64 = 30;

/// Looks at a silence for each of these parts of the deadline.
const LOOKS_PER_DEADLINE: u32 = 20;

/// What a heartbeat carries, over a socket or REST.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Heartbeat {
    /// Records taken in since the process started.
    #[serde(default)]
    pub events_processed: u64,
    /// Pipelines that run.
    #[serde(default)]
    pub pipelines_running: u32,
    /// What they do.
    #[serde(default)]
    pub pipeline_metrics: Vec<PipelineHeartbeat>,
}

/// What a pipeline does, as workers with heartbeats say it.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct PipelineHeartbeat {
    pub pipeline_name: String,
    /// Records taken in.
    #[serde(default)]
    pub events_in: u64,
    /// Records put out.
    #[serde(default)]
    pub events_out: u64,
    /// Its connections.
    #[serde(default)]
    pub connector_health: Vec<ConnectorHealth>,
}

impl Heartbeat {
    /// What is kept of it. Its pipelines are not ours and have no keys, so they are not.
    pub fn metrics(&self) -> WorkerMetrics {
        WorkerMetrics {
            events_processed: self.events_processed,
            pipelines_running: self.pipelines_running,
            ..WorkerMetrics::default()
        }
    }
}

/// From a worker.
#[derive(Debug, Deserialize)]
#[serde(tag = "type")]
enum HeartbeatFrame {
    Identify {
        worker_id: String,
        #[serde(default)]
        api_key: Option<String>,
        #[serde(default)]
        instance: Option<Uuid>,
    },
    Heartbeat(Heartbeat),
}

/// To a worker.
#[derive(Debug, Serialize)]
#[serde(tag = "type")]
enum HeartbeatAnswer {
    IdentifyAck { heartbeat_interval_secs: u64 },
    HeartbeatAck,
    Error { message: String },
}

/// A worker that has said who it is.
struct IdentifiedWorker {
    worker: WorkerId,
    /// The process that it named.
    named: Option<Uuid>,
    /// The process that it is taken for.
    instance: Uuid,
    registration: SocketRegistration,
}

/// What is done after a frame.
enum NextStep {
    Stay(HeartbeatAnswer),
    Leave(HeartbeatAnswer),
}

/// Serves a socket to its end.
pub(super) async fn serve(gateway: Arc<WorkerGateway>, mut socket: WebSocket, allowance: ReadAllowance) {
    let mut identified = None;
    let reason = run(&gateway, &mut socket, &allowance, &mut identified).await;
    if let Some(IdentifiedWorker { worker, registration, .. }) = identified {
        drop(registration);
        tracing::info!(%worker, "WebSocket disconnected: {worker} ({reason})");
    }
    // It is gone either way.
    let _ = timeout(Duration::from_secs(1), SinkExt::close(&mut socket)).await;
}

async fn run(
    gateway: &Arc<WorkerGateway>,
    socket: &mut WebSocket,
    allowance: &ReadAllowance,
    identified: &mut Option<IdentifiedWorker>,
) -> String {
    let opened = Instant::now();
    let mut looks = interval(gateway.config.deadlines.heartbeat / LOOKS_PER_DEADLINE);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let replaced = async {
            match &*identified {
                Some(known) => known.registration.replaced().await,
                None => std::future::pending().await,
            }
        };
        let frame = tokio::select! {
            biased;
            frame = socket.recv() => frame,
            () = replaced => return "replaced by a newer connection from the same worker".into(),
            () = gateway.closed() => return "this coordinator is stopping".into(),
            _ = looks.tick() => {
                let now = Instant::now();
                match identified {
                    Some(known) => known.registration.tick(now),
                    None if now.saturating_duration_since(opened) > Duration::from_secs(IDENTIFY_S) => {
                        return "the worker did not identify itself".into();
                    }
                    None => {}
                }
                continue;
            }
        };
        let then = match frame {
            None => return "the connection ended".into(),
            Some(Err(error)) => return error.to_string(),
            Some(Ok(Message::Close(_))) => return "the worker closed the connection".into(),
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
            Some(Ok(frame)) => match frame.to_text().ok().map(serde_json::from_str) {
                Some(Ok(HeartbeatFrame::Identify { worker_id, api_key, instance })) => {
                    identify(gateway, &worker_id, api_key.as_deref(), instance, identified).await
                }
                Some(Ok(HeartbeatFrame::Heartbeat(heartbeat))) => beat(gateway, &heartbeat, identified),
                Some(Err(error)) => NextStep::Stay(HeartbeatAnswer::Error { message: error.to_string() }),
                None => NextStep::Stay(error("only text frames are supported")),
            },
        };
        if identified.is_some() {
            allowance.lift();
        }
        let (answer, is_last) = match then {
            NextStep::Stay(answer) => (answer, false),
            NextStep::Leave(answer) => (answer, true),
        };
        match timeout(Duration::from_secs(SEND_S), socket.send(text(&answer))).await {
            Ok(Ok(())) if !is_last => {}
            Ok(Ok(())) => return "the worker was rejected".into(),
            Ok(Err(error)) => return error.to_string(),
            Err(_) => return format!("sending timed out after {SEND_S} s"),
        }
    }
}

fn error(message: &str) -> HeartbeatAnswer {
    HeartbeatAnswer::Error { message: message.into() }
}

async fn identify(
    gateway: &Arc<WorkerGateway>,
    name: &str,
    api_key: Option<&str>,
    named: Option<Uuid>,
    identified: &mut Option<IdentifiedWorker>,
) -> NextStep {
    if !(gateway.config.may_register)(api_key) {
        return NextStep::Leave(error("the API key is not authorized to register workers"));
    }
    let worker = WorkerId::new(name);
    let consensus = &gateway.parts.consensus;
    let mut state: Arc<ClusterState> = consensus.watch().borrow().clone();
    if !state.workers.contains_key(&worker)
        && let Some(newer) = consensus.read(Duration::from_millis(READ_MS)).await
    {
        state = newer;
    }
    let Some(known) = state.workers.get(&worker) else {
        return NextStep::Stay(error("there is no such worker: register it first"));
    };
    if named.is_some_and(|named| named != known.instance) {
        return NextStep::Leave(error("superseded: another process of this worker is registered"));
    }
    let instance = known.instance;
    let registration = open(gateway, &worker, instance);
    if identified.replace(IdentifiedWorker { worker, named, instance, registration }).is_none() {
        tracing::info!(worker = name, "WebSocket connected: {name}");
    }
    let heartbeat_interval_secs = gateway.config.heartbeat_interval.as_secs().max(1);
    NextStep::Stay(HeartbeatAnswer::IdentifyAck { heartbeat_interval_secs })
}

fn open(gateway: &Arc<WorkerGateway>, worker: &WorkerId, instance: Uuid) -> SocketRegistration {
    let deadline = gateway.config.deadlines.heartbeat;
    gateway.sockets.open(worker.clone(), Some(instance), ContactKind::Frames, deadline, Instant::now())
}

fn beat(gateway: &Arc<WorkerGateway>, heartbeat: &Heartbeat, identified: &mut Option<IdentifiedWorker>) -> NextStep {
    let Some(known) = identified else { return NextStep::Stay(error("Identify must be sent before Heartbeat")) };
    // One that names no process is taken for the one that is registered, also when it has registered anew.
    let registered = gateway.parts.consensus.watch().borrow().workers.get(&known.worker).map(|worker| worker.instance);
    match registered {
        Some(instance) if instance != known.instance && known.named.is_some() => {
            return NextStep::Leave(error("superseded: another process of this worker is registered"));
        }
        Some(instance) if instance != known.instance => {
            known.instance = instance;
            known.registration = open(gateway, &known.worker, instance);
        }
        Some(_) => {}
        None => return NextStep::Stay(error("there is no such worker: register it first")),
    }
    known.registration.heard(Instant::now());
    known.registration.does(heartbeat.metrics());
    NextStep::Stay(HeartbeatAnswer::HeartbeatAck)
}
