//! Coordinator startup and shutdown.
//!
//! Invariant: the listener is bound before the node joins consensus, because its peers connect to it.

use super::failure_detector::FailureDetector;
use super::gateway::{GatewayConfig, GatewayParts, WorkerGateway};
use super::http::autoscaler::{Autoscaler, ScalingOptions};
use super::http::{OperationCounters, RestContext, router};
use super::leader_loop::LeaderLoop;
use super::limits::SHUTDOWN_GRACE;
use super::liveness_reporter::LivenessReporter;
use super::worker_liveness::Deadlines;
use crate::compile::{ConnectorRules, ProgramCompiler, registered};
use crate::editor::{Editor, TrialRunner};
use crate::overview::Overview;
use crate::raft::{self, Consensus, Flush, RaftConfig, Timings};
use axum::Router;
use parking_lot::Mutex;
use rarog_api::auth::{ApiKeys, Role};
use rarog_api::cors::PageOrigins;
use rarog_api::http_client::{ExternalHttp, HttpClient};
use rarog_api::limits::RateLimit;
use rarog_api::seams::Seams;
use rarog_api::types::ScalingAdvice;
use rarog_api::{RouteTable, server};
use rarog_model::ids::{CoordinatorId, Uuid, WorkerId};
use rarog_model::state::ZoneOrigin;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The listen address, `host:port`.
    pub listen: String,
    /// The Raft node ID.
    pub node: CoordinatorId,
    /// The URLs of all coordinators by ID, including this one. Empty for a single-node cluster.
    pub peers: BTreeMap<CoordinatorId, String>,
    pub zone: Option<String>,
    /// Runs the trials of the editor.
    pub trials: Option<Arc<dyn TrialRunner>>,
    pub keys: ApiKeys,
    /// The maximum writes per second per address. 0 disables the limit.
    pub rate_limit: u32,
    /// The allowed CORS origins, or `*`.
    pub cors_origins: Vec<String>,
    /// The interval between pings to workers.
    pub ping_interval: Duration,
    /// The silence after which a pinged worker is considered dead.
    pub ping_deadline: Duration,
    /// The interval for workers that send heartbeats.
    pub heartbeat_interval: Duration,
    /// The silence after which such a worker is considered dead.
    pub heartbeat_timeout: Duration,
    /// The Raft timeouts.
    pub timings: Timings,
    /// How Raft writes are flushed to disk.
    pub flush: Flush,
    pub connector_rules: ConnectorRules,
    pub scaling: ScalingOptions,
    /// Calls the scaling webhook.
    pub webhook_client: Option<Arc<dyn ExternalHttp>>,
}

impl CoordinatorConfig {
    /// Returns the origins that may call the API.
    pub fn origins(&self) -> PageOrigins {
        PageOrigins { allowed: self.cors_origins.clone(), advertised: self.peers.get(&self.node).cloned() }
    }

    /// Returns a single-node configuration with default timeouts and no authentication.
    pub fn alone(listen: &str) -> CoordinatorConfig {
        CoordinatorConfig {
            listen: listen.into(),
            node: 1,
            peers: BTreeMap::new(),
            zone: None,
            keys: ApiKeys::none(),
            trials: None,
            rate_limit: 0,
            cors_origins: Vec::new(),
            ping_interval: Duration::from_millis(250),
            ping_deadline: Duration::from_secs(1),
            heartbeat_interval: Duration::from_secs(5),
            heartbeat_timeout: Duration::from_secs(15),
            timings: Timings::default(),
            flush: Flush::Thread,
            connector_rules: ConnectorRules::default(),
            scaling: ScalingOptions::Keep,
            webhook_client: None,
        }
    }
}

/// Why a coordinator cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The listen address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: io::Error },
    /// There are keys and none of them has the role admin.
    #[error("no key has the role admin, which coordinators need to authenticate to each other: add one")]
    NoAdminKey,
    /// An interval is zero, or its deadline is not longer than it.
    #[error("{deadline} must be longer than {interval}")]
    Times {
        /// The name of the deadline option.
        deadline: &'static str,
        /// The name of the interval option.
        interval: &'static str,
    },
    /// Consensus cannot start.
    #[error(transparent)]
    Consensus(#[from] raft::RaftStartError),
}

/// A running coordinator.
pub struct Coordinator {
    consensus: Consensus,
    gateway: Arc<WorkerGateway>,
    overview: Arc<Overview>,
    detector: Arc<FailureDetector>,
    rest: Arc<RestContext>,
    address: String,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
    /// Background tasks that are aborted at shutdown.
    loops: Vec<JoinHandle<()>>,
}

impl Coordinator {
    /// Starts a coordinator from its persisted state. It is serving when this returns; `/ready` reports readiness.
    pub async fn start(config: CoordinatorConfig, seams: Seams) -> Result<Coordinator, StartError> {
        Coordinator::start_with(config, seams, |rest| rest).await
    }

    /// Like `start`, but wraps the REST router with `around`.
    pub async fn start_with(
        config: CoordinatorConfig,
        seams: Seams,
        around: impl FnOnce(Router) -> Router,
    ) -> Result<Coordinator, StartError> {
        check(&config)?;
        let failed = |source| StartError::Listen { address: config.listen.clone(), source };
        let listener = seams.net.listen(&config.listen).await.map_err(failed)?;
        let address = listener.address().map_err(failed)?;
        let consensus = Consensus::start(raft_config(&config, &seams, &address), seams.clone()).await?;
        let deadlines = Deadlines { ping: config.ping_deadline, heartbeat: config.heartbeat_timeout };
        let origins = config.origins();
        let compiler = Arc::new(ProgramCompiler::new(config.connector_rules));
        let http = HttpClient::new(seams.net.clone());
        let gateway = gateway(&config, &seams, &consensus, compiler.clone(), deadlines);
        let detector = Arc::new(FailureDetector::new(config.node, deadlines, Instant::now()));
        let reporter = LivenessReporter {
            node: config.node,
            gateway: gateway.clone(),
            detector: detector.clone(),
            consensus: Arc::new(consensus.clone()),
            http: http.clone(),
            keys: config.keys.clone(),
        };
        let leader_loop = LeaderLoop {
            consensus: Arc::new(consensus.clone()),
            detector: detector.clone(),
            clock: seams.clock.clone(),
            entropy: seams.entropy.clone(),
        };
        let counters = Arc::new(OperationCounters::default());
        config.keys.warn_if_open("coordinator", &address);
        let rules = config.connector_rules;
        let trials = config.trials;
        let others = consensus.routes().and(gateway.routes()).and(reporter.routes());
        let rest = Arc::new(RestContext {
            consensus: Arc::new(consensus.clone()),
            monitor: gateway.clone(),
            compiler,
            keys: config.keys,
            rate: RateLimit::new(config.rate_limit),
            origins,
            heartbeat_interval_s: config.heartbeat_interval.as_secs().max(1),
            http,
            clock: seams.clock,
            entropy: seams.entropy,
            counters: counters.clone(),
            last_read: Mutex::new(Instant::now()),
            turn: AtomicU64::new(0),
            scaling: Mutex::default(),
        });
        let (stop, stopped) = watch::channel(false);
        let overview = Overview::with_disk(Some(seams.disk), rest.clone(), rest.clock.clone());
        let served = around(router(rest.clone(), others.and(overview.routes()).and(editor(&rest, rules, trials))));
        let serving = tokio::spawn(server::serve(listener, served, stopped, SHUTDOWN_GRACE));
        let mut states = consensus.watch();
        let own = consensus.clone();
        let loops = vec![
            tokio::spawn(async move { own.keep_zone(config.zone.as_deref(), ZoneOrigin::Argument).await }),
            tokio::spawn(async move { reporter.post_all().await }),
            tokio::spawn(overview.clone().run()),
            tokio::spawn(Autoscaler::run(rest.clone(), overview.clone(), config.scaling, config.webhook_client)),
            tokio::spawn(super::http::rescue::run(rest.clone())),
            tokio::spawn(async move { leader_loop.run().await }),
            tokio::spawn(async move {
                while states.changed().await.is_ok() {
                    let state = states.borrow_and_update().clone();
                    counters.observe(&state);
                }
            }),
        ];
        tracing::info!(node = config.node, address, "coordinator listens on {address}");
        Ok(Coordinator { consensus, gateway, overview, detector, rest, address, stop, serving, loops })
    }

    /// Returns the listen address, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the local Raft node.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub fn overview(&self) -> &Overview {
        &self.overview
    }

    /// Returns `None` without a scaling policy.
    pub fn scaling_advice(&self) -> Option<ScalingAdvice> {
        self.rest.scaling.lock().clone()
    }

    /// Fails a worker's process over without waiting for its deadline. Only has an effect on the leader.
    pub fn declare_gone(&self, worker: WorkerId, instance: Uuid, why: String) {
        self.detector.declare_gone(worker, instance, why);
    }

    /// Waits until a disk failure stops the Raft node, and returns the error. Recovery requires a restart.
    pub async fn until_given_up(&self) -> String {
        self.consensus.wait_for_fatal_error().await
    }

    /// Disconnects workers, transfers leadership, completes in-flight requests, and stops.
    pub async fn shutdown(self) {
        self.gateway.close();
        // Keep serving during the leadership transfer, because peers still connect to this address.
        self.consensus.shutdown().await;
        self.stop.send_replace(true);
        if let Err(error) = self.serving.await {
            tracing::warn!(%error, "the server did not shut down cleanly");
        }
        for task in self.loops {
            task.abort();
            // Wait for the task to release its disk handle.
            _ = task.await;
        }
    }
}

fn check(config: &CoordinatorConfig) -> Result<(), StartError> {
    if !config.keys.is_open() && config.keys.own().is_empty() {
        return Err(StartError::NoAdminKey);
    }
    if config.ping_interval.is_zero() || config.ping_deadline <= config.ping_interval {
        return Err(StartError::Times { deadline: "--ping-deadline", interval: "--ping-interval" });
    }
    if config.heartbeat_interval.is_zero() || config.heartbeat_timeout <= config.heartbeat_interval {
        return Err(StartError::Times { deadline: "--heartbeat-timeout", interval: "--heartbeat-interval" });
    }
    Ok(())
}

fn raft_config(config: &CoordinatorConfig, seams: &Seams, address: &str) -> RaftConfig {
    let mut peers = config.peers.clone();
    let is_reachable = !["0.0.0.0:", "[::]:"].iter().any(|any| address.starts_with(any));
    if peers.is_empty() && is_reachable {
        peers.insert(config.node, format!("{}://{address}", seams.net.scheme()));
    }
    RaftConfig { node: config.node, peers, keys: config.keys.clone(), timings: config.timings, flush: config.flush }
}

fn gateway(
    config: &CoordinatorConfig,
    seams: &Seams,
    consensus: &Consensus,
    compiler: Arc<ProgramCompiler>,
    deadlines: Deadlines,
) -> Arc<WorkerGateway> {
    let keys = config.keys.clone();
    let gateway_config = GatewayConfig {
        node: config.node,
        ping_interval: config.ping_interval,
        heartbeat_interval: config.heartbeat_interval,
        deadlines,
        may_register: Arc::new(move |given| keys.role_of(given) >= Some(Role::Operator)),
    };
    let parts = GatewayParts {
        consensus: Arc::new(consensus.clone()),
        compiler,
        http: HttpClient::new(seams.net.clone()),
        clock: seams.clock.clone(),
        entropy: seams.entropy.clone(),
    };
    WorkerGateway::new(gateway_config, parts)
}

#[cfg(test)]
#[path = "start_tests.rs"]
mod tests;

fn editor(rest: &Arc<RestContext>, rules: ConnectorRules, trials: Option<Arc<dyn TrialRunner>>) -> RouteTable {
    let rest = rest.clone();
    let connectors =
        move || rest.state().connectors.values().flat_map(|of| registered(rules.kinds, &of.spec)).collect();
    Editor::routes(rules, Box::new(connectors), trials)
}
