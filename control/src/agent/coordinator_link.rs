//! Keeps the worker connected to a coordinator. It tries one after the other, and returns to the first configured one
//! (*home*) when that is ready again.
//!
//! Invariants:
//! - At most one socket carries frames for the agent loop.
//! - When the worker changes to another coordinator by choice, the new socket is up before the old one is closed.
//! - The current socket is served even if other coordinators do not respond.
//!
//! The socket of an unresponsive coordinator stays open until another is up: the coordinator may only be starved of CPU,
//! and would treat the disconnect as a worker failure.

use super::agent_loop::{AgentMessage, is_some, is_true};
use super::coordinator_list::CoordinatorList;
use super::executor::Executor;
use super::rest_heartbeats::RestHeartbeats;
use super::socket::{AgentConnectError, Socket, SocketWriter, connect};
use super::{AgentConfig, AgentEnd, AgentStatus, uptime};
use hyper::Method;
use parking_lot::Mutex;
use rarog_api::coordinator_rpc::CoordinatorRpc;
use rarog_api::http_client::HttpClient;
use rarog_api::seams::{Pending, Seams};
use rarog_api::wire::{PeerWorker, ToAgent, ToCoordinator, WorkerMetrics};
use rarog_copies::{CheckpointReplicator, CopyStore, SilentHolders};
use rarog_model::secret::Secret;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

/// The capacity of the send queue.
const OUTGOING: usize = 4096;
/// The silence after which the worker tries to open another connection.
const DEADLINE: Duration = Duration::from_millis(700);
/// The silence after which the connection counts as lost even without a replacement. It leaves time to try a few other
/// coordinators.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The ping interval, unless the coordinator requests a shorter one.
const PING: Duration = Duration::from_millis(250);
/// The interval between readiness probes of the home coordinator.
const HOME_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const HOME_PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// The minimum and maximum of the exponential reconnect backoff.
const BACKOFF_MS: (u64, u64) = (50, 500);
/// The number of consecutive refused WebSocket upgrades before falling back to REST heartbeats.
const NO_WEBSOCKETS: u32 = 3;
/// How long a worker that has just connected stays with a coordinator that has no majority: the others may have none
/// either.
const SETTLE: Duration = Duration::from_secs(1);

pub struct CoordinatorLink {
    pub config: AgentConfig,
    pub seams: Seams,
    pub status: Arc<Mutex<AgentStatus>>,
    pub copies: CopyStore,
    pub replicator: CheckpointReplicator,
    pub silent_holders: SilentHolders,
    pub agent_loop: mpsc::Sender<AgentMessage>,
    pub rpc: CoordinatorRpc,
    /// The coordinators besides the configured ones, which are stored.
    pub discovered: watch::Sender<Vec<String>>,
    /// Publishes the list of peer workers.
    pub peers: watch::Sender<Vec<PeerWorker>>,
    pub executor: Arc<dyn Executor>,
    pub http: HttpClient,
    pub stop: watch::Receiver<bool>,
    pub end: watch::Sender<Option<AgentEnd>>,
    pub began: Instant,
}

/// The reason why a connection is no longer used.
enum LinkEnd {
    /// The connection closed or timed out.
    Lost(String),
    /// Another connection has replaced it.
    Moved(Box<LinkChange>),
    /// The coordinator rejected this worker.
    Refused,
    /// The agent is shutting down.
    Shutdown,
}

/// A socket to another coordinator.
struct LinkChange {
    url: String,
    reason: String,
    socket: Socket,
}

/// Requests that run concurrently with the current connection.
#[derive(Default)]
struct BackgroundCalls {
    /// The readiness probe of the home coordinator.
    probe: Option<Pending<'static, bool>>,
    /// The attempt to connect to another coordinator.
    connecting: Option<Pending<'static, CallResult>>,
}

/// A new connection, or the URL and error of a failed attempt.
#[derive(Clone, Copy)]
struct UnansweredPing {
    number: u64,
    is_brief: bool,
}

type CallResult = Result<LinkChange, (String, AgentConnectError)>;

impl CoordinatorLink {
    pub async fn run(mut self) {
        let mut candidates = CoordinatorList::new(self.config.coordinators.clone());
        candidates.learn(&self.discovered.borrow());
        let mut attempts: u32 = 0;
        let mut without: u32 = 0;
        let mut lost_socket = None;
        loop {
            if self.is_stopping() {
                return;
            }
            let Some(url) = candidates.current().map(String::from) else { return };
            let hello = self.config.hello(&self.status, &self.copies);
            let wait = match connect(&*self.seams.net, &url, hello, self.config.keys.own()).await {
                Ok(socket) => {
                    (attempts, without) = (0, 0);
                    match self.serve_from(url, socket, &mut candidates, &mut lost_socket).await {
                        Some(wait) => wait,
                        None => return,
                    }
                }
                Err(AgentConnectError::Refused { code, message }) => {
                    candidates.refuse(&url, self.now());
                    if self.handle_rejection(&url, &code, message, &candidates) {
                        return;
                    }
                    self.backoff(attempts)
                }
                Err(AgentConnectError::NoWebSocket(why)) => {
                    tracing::warn!(why, "the coordinator has no WebSocket for workers");
                    without += 1;
                    if without >= NO_WEBSOCKETS {
                        self.send_rest_heartbeats(&url).await;
                    }
                    self.backoff(attempts)
                }
                Err(AgentConnectError::Unreachable(why)) => {
                    without = 0;
                    if attempts.is_power_of_two() || attempts == 0 {
                        tracing::warn!(why, "cannot reach the coordinator");
                    }
                    self.backoff(attempts)
                }
            };
            attempts = attempts.saturating_add(1);
            candidates.advance(self.now());
            let wait = wait.max(candidates.wait(self.now()));
            tokio::select! {
                () = sleep(wait) => {}
                () = is_true(&mut self.stop) => {}
            }
        }
    }

    /// Sends REST heartbeats until the next WebSocket attempt, so that this worker stays visible.
    async fn send_rest_heartbeats(&mut self, url: &str) {
        let beats = RestHeartbeats { config: &self.config, http: &self.http, url };
        tokio::select! {
            result = beats.run(&*self.executor) => match result {
                Ok(()) => {}
                Err(why) => tracing::warn!(url, why, "REST heartbeats failed too"),
            },
            () = is_true(&mut self.stop) => {}
        }
    }

    fn learn(&self, candidates: &mut CoordinatorList, coordinators: &[String]) {
        candidates.learn(coordinators);
        if *self.discovered.borrow() != candidates.discovered() {
            self.discovered.send_replace(candidates.discovered().to_vec());
        }
    }

    fn is_stopping(&self) -> bool {
        *self.stop.borrow() || self.end.borrow().is_some()
    }

    fn backoff(&self, attempts: u32) -> Duration {
        let (least, most) = BACKOFF_MS;
        let longest = (least << attempts.min(10)).min(most);
        Duration::from_millis(longest / 2 + self.seams.entropy.next_u64() % (longest / 2 + 1))
    }

    fn now(&self) -> Duration {
        uptime(self.began)
    }

    /// Handles a rejection by a coordinator. Returns whether the agent must shut down.
    fn handle_rejection(&self, url: &str, code: &str, message: String, candidates: &CoordinatorList) -> bool {
        // Another cluster may have taken over the address of a removed coordinator.
        let has_no_cluster = candidates.have_all_refused(self.now());
        let ended = match code {
            "superseded" => AgentEnd::Superseded(self.config.worker.clone()),
            // Running pipelines are left running, because the coordinators may be the misconfigured side.
            "foreign_cluster" if has_no_cluster && self.executor.metrics().pipelines_running == 0 => {
                AgentEnd::ForeignCluster(message)
            }
            _ => {
                tracing::error!(url, code, message, "the coordinator rejected this worker");
                return false;
            }
        };
        tracing::error!("{ended}");
        self.end.send_replace(Some(ended));
        true
    }

    /// Serves `socket` and its replacements until none is left. Returns the reconnect delay, or `None` on shutdown.
    async fn serve_from(
        &mut self,
        mut url: String,
        mut socket: Socket,
        candidates: &mut CoordinatorList,
        lost_socket: &mut Option<SocketWriter>,
    ) -> Option<Duration> {
        loop {
            *lost_socket = None;
            let ToAgent::Welcome { cluster, coordinators, ping_interval_ms, node } = &socket.welcome else {
                candidates.refuse(&url, self.now());
                return Some(Duration::ZERO);
            };
            tracing::info!(url, node, worker = %self.config.worker, "joined the cluster");
            self.learn(candidates, coordinators);
            let ping = Duration::from_millis((*ping_interval_ms).max(1)).min(PING);
            let (frames, outgoing) = mpsc::channel(OUTGOING);
            self.rpc.connect(Some(frames.clone()));
            {
                let mut status = self.status.lock();
                status.connected_to = Some(url.clone());
                status.welcomed = true;
            }
            let registered_key = socket.key.clone();
            let reported = std::mem::take(&mut socket.reported);
            let up = AgentMessage::Up { cluster: *cluster, frames, reported };
            if self.agent_loop.send(up).await.is_err() {
                return None;
            }
            let mut background = BackgroundCalls::default();
            let link_end = self.relay(&mut socket, outgoing, ping, registered_key, candidates, &mut background).await;
            let Socket { writer, .. } = socket;
            if let LinkEnd::Moved(to) = link_end {
                candidates.set_current(&to.url);
                tracing::info!(from = url, to = to.url, reason = to.reason, "switching to another coordinator");
                // The old coordinator sees the other socket either way.
                tokio::spawn(writer.leave(to.reason));
                (url, socket) = (to.url, to.socket);
                continue;
            }
            self.rpc.connect(None);
            self.status.lock().connected_to = None;
            _ = self.agent_loop.send(AgentMessage::Down).await;
            return match link_end {
                LinkEnd::Moved(_) => Some(Duration::ZERO),
                LinkEnd::Refused => {
                    candidates.refuse(&url, self.now());
                    Some(Duration::ZERO)
                }
                LinkEnd::Lost(why) => {
                    tracing::warn!(url, why, "lost the connection to the coordinator");
                    *lost_socket = Some(writer);
                    // A coordinator closes the old socket before it sends its welcome on the new one.
                    if let Some(connecting) = background.connecting
                        && let Ok(to) = connecting.await
                    {
                        candidates.set_current(&to.url);
                        (url, socket) = (to.url, to.socket);
                        continue;
                    }
                    Some(Duration::ZERO)
                }
                LinkEnd::Shutdown => {
                    writer.leave("the worker is stopping".into()).await;
                    None
                }
            };
        }
    }

    /// Relays frames in both directions until the connection ends. Reads have priority, so that a timeout is never
    /// detected while frames are pending.
    ///
    /// Collecting the metrics for a pong can take longer than the time between pings. The relay therefore leaves as much
    /// time to the other frames after each pong, and answers the pings that arrive meanwhile with one.
    async fn relay(
        &mut self,
        Socket { writer, reader, .. }: &mut Socket,
        mut outgoing: mpsc::Receiver<ToCoordinator>,
        ping: Duration,
        first_key: Option<Secret>,
        candidates: &mut CoordinatorList,
        background: &mut BackgroundCalls,
    ) -> LinkEnd {
        let began = Instant::now();
        let mut pings = interval(ping);
        let mut home_probes = interval(HOME_PROBE_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        home_probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_received = began;
        let mut last_tick = began;
        let mut number = 0_u64;
        let mut has_rotated = false;
        let mut end = self.end.subscribe();
        let mut unanswered = None;
        let mut next_pong = began;
        loop {
            let now = Instant::now();
            if now >= next_pong
                && let Some(ping) = unanswered.take()
            {
                if let Err(why) = writer.send(&self.pong(ping)).await {
                    return LinkEnd::Lost(why);
                }
                next_pong = Instant::now() + now.elapsed().min(PING);
            }
            tokio::select! {
                biased;
                frame = reader.next() => match frame {
                    Ok(ToAgent::Ping { number, is_brief }) => {
                        last_received = Instant::now();
                        let is_brief = is_brief && unanswered.is_none_or(|earlier: UnansweredPing| earlier.is_brief);
                        unanswered = Some(UnansweredPing { number, is_brief });
                    }
                    Ok(frame) => {
                        last_received = Instant::now();
                        if let ToAgent::Pong { has_quorum: false, .. } = frame {
                            if began.elapsed() > SETTLE && background.connecting.is_none() {
                                background.connecting = self.call(candidates.another(self.now()), "the previous coordinator has no quorum");
                            }
                        } else if let Some(link_end) = self.frame(frame, candidates).await {
                            return link_end;
                        }
                    }
                    Err(why) => return LinkEnd::Lost(why),
                },
                () = is_some(&mut end) => return LinkEnd::Shutdown,
                frame = outgoing.recv() => {
                    let Some(frame) = frame else {
                        return if *self.stop.borrow() { LinkEnd::Shutdown } else { LinkEnd::Lost("the send queue is full".into()) };
                    };
                    if let Err(why) = writer.send(&frame).await {
                        return LinkEnd::Lost(why);
                    }
                }
                _ = pings.tick() => {
                    // If this process was suspended, the silence is not the coordinator's fault.
                    let paused = last_tick.elapsed() > DEADLINE / 2;
                    last_tick = Instant::now();
                    if paused {
                        last_received = last_tick;
                    } else if last_received.elapsed() > DISCONNECT_TIMEOUT {
                        return LinkEnd::Lost(format!("no response for {} ms", last_received.elapsed().as_millis()));
                    } else if last_received.elapsed() > DEADLINE && background.connecting.is_none() {
                        background.connecting = self.call(candidates.fallback(self.now()), "the previous coordinator is not responding");
                    }
                    if let Some(api_key) = first_key.as_ref().and_then(|_| self.config.keys.own().into_iter().next()) {
                        has_rotated |= Some(&api_key) != first_key.as_ref();
                        if has_rotated && let Err(why) = writer.send(&ToCoordinator::Key { api_key }).await {
                            return LinkEnd::Lost(why);
                        }
                    }
                    number += 1;
                    if let Err(why) = writer.send(&ToCoordinator::Ping { number }).await {
                        return LinkEnd::Lost(why);
                    }
                }
                () = sleep_until(next_pong), if unanswered.is_some() => {}
                called = settled(&mut background.connecting) => match called {
                    Ok(to) => return LinkEnd::Moved(Box::new(to)),
                    Err((url, why)) => {
                        tracing::warn!(url, %why, "cannot switch to that coordinator");
                        if matches!(why, AgentConnectError::Refused { .. }) {
                            candidates.refuse(&url, self.now());
                        }
                    }
                },
                ready = settled(&mut background.probe) => {
                    if candidates.home_is_ready(ready, self.now()) && background.connecting.is_none() {
                        background.connecting = self.call(candidates.away_from().map(String::from), "the preferred coordinator is available again");
                    }
                }
                _ = home_probes.tick(), if candidates.away_from().is_some() && background.probe.is_none() => {
                    background.probe = candidates.away_from().map(|home| self.is_ready(home.to_owned()));
                }
            }
        }
    }

    /// Returns the executor's metrics, extended with the agent's restore statistics.
    fn metrics(&self) -> WorkerMetrics {
        let mut metrics = self.executor.metrics();
        metrics.checkpoint_parts = self.copies.parts_of(&self.config.worker);
        metrics.is_alone = self.replicator.is_alone();
        let status = self.status.lock();
        for of in Arc::make_mut(&mut metrics.pipelines) {
            of.restored = status.placed.get(&of.pipeline).and_then(|placed| placed.restored);
        }
        metrics
    }

    fn pong(&self, ping: UnansweredPing) -> ToCoordinator {
        let mut metrics = self.metrics();
        if ping.is_brief {
            metrics.abridge();
        }
        ToCoordinator::Pong { number: ping.number, metrics }
    }

    /// Handles a frame, or forwards it to the agent loop.
    async fn frame(&self, frame: ToAgent, candidates: &mut CoordinatorList) -> Option<LinkEnd> {
        match frame {
            ToAgent::Pong { in_touch_ms, .. } => {
                self.silent_holders.record_in_touch(in_touch_ms);
                None
            }
            ToAgent::Owned { request, .. } | ToAgent::Committed { request, .. } | ToAgent::Gone { request, .. } => {
                self.rpc.complete(request, frame);
                None
            }
            ToAgent::Peers { peers, coordinators } => {
                self.peers.send_replace(peers);
                self.learn(candidates, &coordinators);
                None
            }
            ToAgent::Refused { code, message } => Some(if self.handle_rejection("", &code, message, candidates) {
                LinkEnd::Shutdown
            } else {
                LinkEnd::Refused
            }),
            other => self.agent_loop.send(AgentMessage::Frame(other)).await.err().map(|_| LinkEnd::Shutdown),
        }
    }

    /// Starts connecting to another coordinator, if there is one.
    fn call(&self, url: Option<String>, reason: &'static str) -> Option<Pending<'static, CallResult>> {
        let net = self.seams.net.clone();
        let hello = self.config.hello(&self.status, &self.copies);
        let keys = self.config.keys.own();
        let url = url?;
        Some(Box::pin(async move {
            match connect(&*net, &url, hello, keys).await {
                Ok(socket) => Ok(LinkChange { reason: reason.into(), socket, url }),
                Err(why) => Err((url, why)),
            }
        }))
    }

    fn is_ready(&self, home: String) -> Pending<'static, bool> {
        let http = self.http.clone();
        Box::pin(async move {
            let response =
                http.request(&home, Method::GET, "/ready", &[], bytes::Bytes::new(), HOME_PROBE_TIMEOUT).await;
            response.is_ok_and(|answer| answer.status.is_success())
        })
    }
}

/// Awaits the future in a slot and clears the slot. Never returns if the slot is empty.
async fn settled<T>(place: &mut Option<Pending<'static, T>>) -> T {
    let Some(pending) = place else { return std::future::pending().await };
    let outcome = pending.await;
    *place = None;
    outcome
}
