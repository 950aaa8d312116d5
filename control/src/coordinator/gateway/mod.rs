//! The server side of the workers' WebSocket connections.
//!
//! ```text
//!   worker ── socket ──> admission (registers it) ──> agent_session: pings, orders from the replicated state, answers
//!                                                         │ live, silent, closed
//!                                                     SocketRegistry ──> liveness report ──> leader
//! ```
//! Worker liveness is observed here and decided by the leader. Invariant: a socket is registered from before the
//! welcome frame until it closes, so a worker that switches coordinators always has one.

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
use crate::compile::ProgramCompiler;
use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use rarog_api::auth::{Access, KEY_HEADER};
use rarog_api::error::ApiError;
use rarog_api::extract::Upgrade;
use rarog_api::http_client::HttpClient;
use rarog_api::read_allowance::ReadAllowance;
use rarog_api::seams::{Clock, Entropy};
use rarog_api::wire::{AGENT_PATH, FRAME_LIMIT_BYTES, WorkerMetrics};
use rarog_api::{RouteTable, get};
use rarog_model::ids::{CoordinatorId, WorkerId};
use sockets::SocketRegistry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};

/// The path of the heartbeat WebSocket.
pub const FRAMES_PATH: &str = "/api/v1/cluster/ws";

/// The time without a quorum after which a coordinator notifies its workers.
pub const QUORUM_MS: u64 = 1_500;

/// Why a removed coordinator sends its workers to the others.
const REMOVED: &str = "this coordinator has been removed from its cluster";

/// How long a new connection waits to be reported to the leader.
const FLUSH_MS: u64 = 300;

/// The read limit before admission, if the client sent a valid key or none is required. A hello lists all placements.
const HELLO_LIMIT_BYTES: usize = 1 << 20;

/// The read limit if no key was sent yet.
const UNAUTHENTICATED_LIMIT_BYTES: usize = 64 << 10;

/// Returns whether a key, or a client without one, may register workers.
pub type KeyCheck = Arc<dyn Fn(Option<&str>) -> bool + Send + Sync>;

#[derive(Clone)]
pub struct GatewayConfig {
    /// This coordinator.
    pub node: CoordinatorId,
    /// Time between pings.
    pub ping_interval: Duration,
    /// The interval for workers that send heartbeats.
    pub heartbeat_interval: Duration,
    /// The liveness timeouts.
    pub deadlines: Deadlines,
    /// Authorizes registrations.
    pub may_register: KeyCheck,
}

/// The dependencies of a gateway.
#[derive(Clone)]
pub struct GatewayParts {
    pub consensus: Arc<dyn ReplicatedState>,
    /// Builds install orders.
    pub compiler: Arc<ProgramCompiler>,
    /// Asks workers of earlier releases for their version.
    pub http: HttpClient,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates the boot ID, which distinguishes this process from earlier ones.
    pub entropy: Arc<dyn Entropy>,
}

/// Serves all worker connections to this coordinator.
pub struct WorkerGateway {
    config: GatewayConfig,
    parts: GatewayParts,
    sockets: Arc<SocketRegistry>,
    boot: u64,
    began: Instant,
    report_count: AtomicU64,
    health: watch::Sender<Arc<ClusterHealth>>,
    /// The socket registry revision that the leader has acknowledged.
    known: watch::Sender<u64>,
    is_closing: watch::Sender<bool>,
}

impl WorkerGateway {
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
        // A key that cannot be a header is sent only in the first frame.
        let routes = vec![get(AGENT_PATH, Access::Servers, agent), get(FRAMES_PATH, Access::Servers, frames_socket)];
        RouteTable::new(routes, self.clone())
    }

    /// Records a heartbeat or registration received over REST.
    pub fn heartbeat(&self, worker: &WorkerId, metrics: WorkerMetrics) {
        self.sockets.beat(worker, metrics, self.config.deadlines.heartbeat, Instant::now());
    }

    /// Returns the number of sockets with responsive workers.
    pub fn live_sockets(&self) -> usize {
        self.sockets.live()
    }

    /// Returns the health of all workers, as last reported by the leader.
    pub fn health(&self) -> Arc<ClusterHealth> {
        self.health.borrow().clone()
    }

    /// Closes all sockets and rejects new ones. The leader is not notified, because the workers have not failed.
    pub fn close(&self) {
        self.is_closing.send_replace(true);
    }

    pub fn is_closed(&self) -> bool {
        *self.is_closing.borrow()
    }

    /// Builds the liveness report for the leader, and returns it with the revision that it covers.
    pub(super) fn report(&self, now: Instant, is_brief: bool) -> (LivenessReport, u64) {
        self.sockets.tick_beats(self.config.deadlines.heartbeat, now);
        let revision = *self.sockets.watch().borrow();
        let number = self.report_count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut contacts = self.sockets.contacts(now);
        for contact in contacts.iter_mut().filter(|_| is_brief) {
            contact.metrics.abridge();
        }
        (
            LivenessReport {
                node: self.config.node,
                boot: self.boot,
                number,
                contacts,
                is_brief,
                clock_ms: Some(self.parts.clock.now_ms()),
            },
            revision,
        )
    }

    /// Handles the leader's response to a report.
    pub(super) fn report_acknowledged(&self, mut health: ClusterHealth, revision: u64) {
        let before = self.health();
        for (id, worker) in &mut health.workers {
            let same = before.workers.get(id).filter(|before| before.instance == worker.instance);
            worker.metrics.complete(same.map(|before| &before.metrics));
        }
        self.health.send_replace(Arc::new(health));
        self.known.send_replace(revision);
    }

    /// Returns a receiver that changes whenever a socket opens, closes, falls silent or recovers.
    pub(super) fn watch_sockets(&self) -> watch::Receiver<u64> {
        self.sockets.watch()
    }

    /// Returns an interval whose first tick is immediate. Intervals with the same period or multiples of it are
    /// aligned, because waking an idle process costs more than the work per tick.
    pub(super) fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.began, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Waits until this gateway is closed.
    pub(super) async fn closed(&self) {
        let mut closing = self.is_closing.subscribe();
        // This cannot fail, because the sender lives as long as the gateway.
        let _ = closing.wait_for(|closing| *closing).await;
    }

    /// Checks the key of an upgrade request, and limits reads until the worker is admitted.
    fn authorize_upgrade(&self, headers: &HeaderMap, allowance: &ReadAllowance) -> Result<(), ApiError> {
        let given = headers.get(KEY_HEADER).map(|key| key.to_str().unwrap_or_default());
        let may_register = (self.config.may_register)(given);
        if given.is_some() && !may_register {
            return Err(ApiError::unauthorized());
        }
        allowance.limit(if may_register { HELLO_LIMIT_BYTES } else { UNAUTHENTICATED_LIMIT_BYTES });
        Ok(())
    }

    /// Waits briefly until the leader has acknowledged the current connections.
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
    gateway.authorize_upgrade(&headers, &allowance)?;
    let upgrade = upgrade.max_message_size(FRAME_LIMIT_BYTES).max_frame_size(FRAME_LIMIT_BYTES);
    Ok(upgrade.on_upgrade(|socket| agent_session::serve(gateway, socket, allowance)))
}

async fn frames_socket(
    State(gateway): State<Arc<WorkerGateway>>,
    Extension(allowance): Extension<ReadAllowance>,
    headers: HeaderMap,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, ApiError> {
    gateway.authorize_upgrade(&headers, &allowance)?;
    let limit = heartbeat_socket::FRAME_LIMIT_BYTES;
    let upgrade = upgrade.max_message_size(limit).max_frame_size(limit);
    Ok(upgrade.on_upgrade(|socket| heartbeat_socket::serve(gateway, socket, allowance)))
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
