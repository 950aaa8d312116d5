//! The server side of the sockets that workers hold to this coordinator.
//!
//! ```text
//!   worker ── socket ──> admission (registers it) ──> agent_session: pings, orders from the replicated state, answers
//!                                                         │ heard, silent, ended
//!                                                     SocketRegistry ──> liveness report ──> leader
//! ```
//! Whether a worker lives is observed here and decided by the leader. Invariant: a socket counts from before its worker is welcomed
//! until it ends, so a worker that moves to another coordinator is never without one.

mod admission;
mod agent_session;
pub mod heartbeat_socket;
pub mod order_sync;
mod outbox;
pub mod sockets;
mod worker_requests;

use super::liveness_report::{ClusterHealth, LivenessReport};
use super::replicated_state::ReplicatedState;
use super::worker_liveness::Deadlines;
use crate::api::auth::{Access, KEY_HEADER};
use crate::api::error::ApiError;
use crate::api::extract::Upgrade;
use crate::api::read_allowance::ReadAllowance;
use crate::api::{RouteTable, get};
use crate::compile::ProgramCompiler;
use crate::model::ids::{CoordinatorId, WorkerId};
use crate::seams::{Clock, Entropy};
use crate::wire::{AGENT_PATH, FRAME_LIMIT_BYTES, WorkerMetrics};
use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use sockets::SocketRegistry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};

/// Where workers that send heartbeat frames call.
pub const FRAMES_PATH: &str = "/api/v1/cluster/ws";

/// Time without a majority after which a coordinator says so to its workers, ms.
pub const QUORUM_MS: u64 = 1_500;

/// Time for which a socket waits until the leader knows of it, ms.
const FLUSH_MS: u64 = 300;

/// Bytes that a socket may deliver before its worker is let in, if it has shown a key or none is needed: a hello names all placements.
const HELLO_LIMIT_BYTES: usize = 1 << 20;

/// The same if it has shown none so far: earlier versions have the key in their first frame alone.
const STRANGER_LIMIT_BYTES: usize = 64 << 10;

/// Says whether a key may register workers; without one, whether that is open.
pub type KeyCheck = Arc<dyn Fn(Option<&str>) -> bool + Send + Sync>;

/// What a gateway is to know.
#[derive(Clone)]
pub struct GatewayConfig {
    /// This coordinator.
    pub node: CoordinatorId,
    /// Time between pings.
    pub ping_interval: Duration,
    /// Time between heartbeats of those that send them.
    pub heartbeat_interval: Duration,
    /// When silence counts.
    pub deadlines: Deadlines,
    /// Who may register.
    pub may_register: KeyCheck,
}

/// What a gateway works with.
#[derive(Clone)]
pub struct GatewayParts {
    pub consensus: Arc<dyn ReplicatedState>,
    /// Makes orders.
    pub compiler: Arc<ProgramCompiler>,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// Draws the number by which this process is told from an earlier one.
    pub entropy: Arc<dyn Entropy>,
}

/// The end of all sockets that workers hold to this coordinator.
pub struct WorkerGateway {
    config: GatewayConfig,
    parts: GatewayParts,
    sockets: Arc<SocketRegistry>,
    boot: u64,
    began: Instant,
    report_count: AtomicU64,
    health: watch::Sender<Arc<ClusterHealth>>,
    /// The revision of the sockets that the leader knows of.
    known: watch::Sender<u64>,
    is_closing: watch::Sender<bool>,
}

impl WorkerGateway {
    /// A gateway without sockets.
    pub fn new(config: GatewayConfig, parts: GatewayParts) -> Arc<WorkerGateway> {
        let boot = parts.entropy.next_u64();
        Arc::new(WorkerGateway {
            config,
            parts,
            sockets: Arc::default(),
            boot,
            began: Instant::now(),
            report_count: AtomicU64::new(0),
            health: watch::Sender::new(Arc::default()),
            known: watch::Sender::new(0),
            is_closing: watch::Sender::new(false),
        })
    }

    /// The endpoints for workers' sockets.
    pub fn routes(self: &Arc<WorkerGateway>) -> RouteTable {
        // Workers show their key when they call, earlier versions in their first frame.
        let routes = vec![get(AGENT_PATH, Access::Servers, agent), get(FRAMES_PATH, Access::Servers, frames_socket)];
        RouteTable::new(routes, self.clone())
    }

    /// A heartbeat, or a registration, has come over REST.
    pub fn heartbeat(&self, worker: &WorkerId, metrics: WorkerMetrics) {
        self.sockets.beat(worker, metrics, self.config.deadlines.heartbeat, Instant::now());
    }

    /// Sockets here whose workers are heard.
    pub fn live_sockets(&self) -> usize {
        self.sockets.live()
    }

    /// All workers of the cluster, as the leader last told.
    pub fn health(&self) -> Arc<ClusterHealth> {
        self.health.borrow().clone()
    }

    /// Ends all sockets, and lets nobody in. The leader is told nothing of it: they did not end, this coordinator did.
    pub fn close(&self) {
        self.is_closing.send_replace(true);
    }

    /// Has it been closed?
    pub fn is_closed(&self) -> bool {
        *self.is_closing.borrow()
    }

    /// What this coordinator sees, for the leader; and the revision that it covers.
    pub(super) fn report(&self, now: Instant, is_brief: bool) -> (LivenessReport, u64) {
        self.sockets.tick_beats(self.config.deadlines.heartbeat, now);
        let revision = *self.sockets.watch().borrow();
        let number = self.report_count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut contacts = self.sockets.contacts(now);
        for contact in contacts.iter_mut().filter(|_| is_brief) {
            contact.metrics.abridge();
        }
        (LivenessReport { node: self.config.node, boot: self.boot, number, contacts, is_brief }, revision)
    }

    /// The leader has taken a report and answered.
    pub(super) fn told(&self, mut health: ClusterHealth, revision: u64) {
        let before = self.health();
        for (id, worker) in &mut health.workers {
            let same = before.workers.get(id).filter(|before| before.instance == worker.instance);
            worker.metrics.complete(same.map(|before| &before.metrics));
        }
        self.health.send_replace(Arc::new(health));
        self.known.send_replace(revision);
    }

    /// A sign of everything that opens, closes, falls silent or comes back here.
    pub(super) fn watch_sockets(&self) -> watch::Receiver<u64> {
        self.sockets.watch()
    }

    /// Ticks, the first at once. Those of one period, and of its multiples, fall together: waking a process that rests costs more than
    /// what it does then.
    pub(super) fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.began, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Waits until this gateway is closed.
    pub(super) async fn closed(&self) {
        let mut closing = self.is_closing.subscribe();
        // The sender lives as long as the gateway, so this ends only when it is so.
        let _ = closing.wait_for(|closing| *closing).await;
    }

    /// Looks at the key of whoever wants a socket, and bounds what is read of it until it is let in.
    fn meet(&self, headers: &HeaderMap, allowance: &ReadAllowance) -> Result<(), ApiError> {
        let shown = headers.get(KEY_HEADER).map(|key| key.to_str().unwrap_or_default());
        let may_register = (self.config.may_register)(shown);
        if shown.is_some() && !may_register {
            return Err(ApiError::unauthorized());
        }
        allowance.limit(if may_register { HELLO_LIMIT_BYTES } else { STRANGER_LIMIT_BYTES });
        Ok(())
    }

    /// Waits, for a short time, until the leader knows of what is here now.
    async fn flush(&self) {
        let revision = *self.sockets.watch().borrow();
        let mut known = self.known.subscribe();
        let waiting = known.wait_for(|known| *known >= revision);
        if timeout(Duration::from_millis(FLUSH_MS), waiting).await.is_err() {
            tracing::debug!("the leader has not been notified of a new connection yet");
        }
    }
}

async fn agent(
    State(gateway): State<Arc<WorkerGateway>>,
    Extension(allowance): Extension<ReadAllowance>,
    headers: HeaderMap,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, ApiError> {
    gateway.meet(&headers, &allowance)?;
    let upgrade = upgrade.max_message_size(FRAME_LIMIT_BYTES).max_frame_size(FRAME_LIMIT_BYTES);
    Ok(upgrade.on_upgrade(|socket| agent_session::serve(gateway, socket, allowance)))
}

async fn frames_socket(
    State(gateway): State<Arc<WorkerGateway>>,
    Extension(allowance): Extension<ReadAllowance>,
    headers: HeaderMap,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, ApiError> {
    gateway.meet(&headers, &allowance)?;
    let limit = heartbeat_socket::FRAME_LIMIT_BYTES;
    let upgrade = upgrade.max_message_size(limit).max_frame_size(limit);
    Ok(upgrade.on_upgrade(|socket| heartbeat_socket::serve(gateway, socket, allowance)))
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
