//! Heartbeat WebSockets, which provide liveness and listing for workers that do not use the agent protocol.
//!
//! ```text
//!   {"type":"Identify","worker_id","api_key"}          -> {"type":"IdentifyAck","heartbeat_interval_secs"}
//!   {"type":"Heartbeat","events_processed", …}         -> {"type":"HeartbeatAck"}
//!   anything else                                      -> {"type":"Error","message"}
//! ```
//! Invariants: no orders are sent here. An invalid frame gets an error and leaves the socket open; an invalid key
//! closes it.

use super::WorkerGateway;
use super::outbox::text;
use super::sockets::SocketRegistration;
use crate::coordinator::liveness_report::ContactKind;
use axum::extract::ws::{Message, WebSocket};
use futures_util::SinkExt;
use rarog_api::read_allowance::ReadAllowance;
use rarog_api::types::ConnectorHealth;
use rarog_api::wire::WorkerMetrics;
use rarog_model::ids::{Uuid, WorkerId};
use rarog_model::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The maximum size of a frame.
pub const FRAME_LIMIT_BYTES: usize = 1 << 20;

/// The timeout of the linearizable read that looks up a locally unknown worker.
const READ_MS: u64 = 1_000;

/// The timeout for sending a frame.
const SEND_S: u64 = 10;

/// The timeout for the `Identify` frame.
const IDENTIFY_S: u64 = 30;

/// The number of liveness checks per deadline.
const CHECKS_PER_DEADLINE: u32 = 20;

/// The payload of a WebSocket or REST heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Heartbeat {
    /// Records received since the process started.
    #[serde(default)]
    pub events_processed: u64,
    #[serde(default)]
    pub pipelines_running: u32,
    #[serde(default)]
    pub pipeline_metrics: Vec<PipelineHeartbeat>,
}

/// The metrics of one pipeline in a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct PipelineHeartbeat {
    pub pipeline_name: String,
    #[serde(default)]
    pub events_in: u64,
    #[serde(default)]
    pub events_out: u64,
    #[serde(default)]
    pub connector_health: Vec<ConnectorHealth>,
}

impl Heartbeat {
    /// Converts to worker metrics. Per-pipeline metrics are dropped, because these pipelines are unmanaged and have no
    /// keys.
    pub fn metrics(&self) -> WorkerMetrics {
        WorkerMetrics {
            events_processed: self.events_processed,
            pipelines_running: self.pipelines_running,
            ..WorkerMetrics::default()
        }
    }
}

/// A frame from a worker.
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

/// A frame to a worker.
#[derive(Debug, Serialize)]
#[serde(tag = "type")]
enum HeartbeatAnswer {
    IdentifyAck { heartbeat_interval_secs: u64 },
    HeartbeatAck,
    Error { message: String },
}

/// A worker that has identified itself.
struct IdentifiedWorker {
    worker: WorkerId,
    /// The instance ID that the worker sent, if any.
    named: Option<Uuid>,
    /// The instance ID that its heartbeats are attributed to.
    instance: Uuid,
    registration: SocketRegistration,
}

/// The response to a frame, and whether the socket stays open.
enum NextStep {
    Stay(HeartbeatAnswer),
    Leave(HeartbeatAnswer),
}

/// Serves a socket until it closes.
pub(super) async fn serve(gateway: Arc<WorkerGateway>, mut socket: WebSocket, allowance: ReadAllowance) {
    let mut identified = None;
    let reason = run(&gateway, &mut socket, &allowance, &mut identified).await;
    if let Some(IdentifiedWorker { worker, registration, .. }) = identified {
        drop(registration);
        tracing::info!(%worker, "WebSocket disconnected: {worker} ({reason})");
    }
    // The socket is dropped either way.
    let _ = timeout(Duration::from_secs(1), SinkExt::close(&mut socket)).await;
}

async fn run(
    gateway: &Arc<WorkerGateway>,
    socket: &mut WebSocket,
    allowance: &ReadAllowance,
    identified: &mut Option<IdentifiedWorker>,
) -> String {
    let opened = Instant::now();
    let mut checks = interval(gateway.config.deadlines.heartbeat / CHECKS_PER_DEADLINE);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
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
            _ = checks.tick() => {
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
    // A worker that sent no instance ID counts as the registered instance, even after re-registration.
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
    known.registration.record_activity(Instant::now());
    known.registration.update_metrics(heartbeat.metrics());
    NextStep::Stay(HeartbeatAnswer::HeartbeatAck)
}
