//! Tests the REST API against the real state machine, without consensus or sockets.

mod connectors;
mod groups;
mod proxied;
mod request_checks;
mod settings;
mod views;
mod workers;

use super::*;
use crate::compile::ConnectorRules;
use crate::coordinator::liveness_report::ClusterHealth;
use crate::coordinator::liveness_report::{ContactKind, WorkerHealth};
use crate::coordinator::monitors::WorkerMonitor;
use crate::coordinator::replicated_state::ReplicatedState;
use crate::raft::{Leadership, PeerLag, RaftMetrics, SubmitError};
use axum::body::Body;
use axum::http::{HeaderMap, Request};
use http_body_util::BodyExt;
use rarog_api::seams::Pending;
use rarog_api::seams::real::{SystemEntropy, TcpNet};
use rarog_api::types::ClusterMember;
use rarog_api::wire::WorkerMetrics;
use rarog_api::{CLUSTER_BASE, conformance};
use rarog_lang::connector_kind::{KindDeclaration, Parameter, SettingType};
use rarog_lang::topic::TopicSyntax;
use rarog_model::apply::apply;
use rarog_model::command::ModelCommand;
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::protocol::PROTOCOL;
use rarog_model::state::{Capacity, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::watch;
use tower::ServiceExt;

/// A program as deployment scripts generate it.
pub(super) const PROGRAM: &str = "event SensorReading:\n    sensor_id: str\n    temperature: float\n\
    stream Input = SensorReading\n    .from(mqtt_1, topic: \"in\")\n\
    stream HighTemp = Input\n    .where(temperature > 50.0)\n\
    stream Output = HighTemp\n    .to(mqtt_1, topic: \"out\")\n";

/// The simulated outcome of writes and reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FakeConsensusMode {
    Healthy,
    NoLeader,
    OutcomeUnknown,
}

/// A single-node, in-memory consensus.
pub(super) struct Fake {
    state: watch::Sender<Arc<ClusterState>>,
    mode: Mutex<FakeConsensusMode>,
    /// Whether placements immediately report that they are running.
    auto_run: Mutex<bool>,
    leading: watch::Sender<Leadership>,
    beats: Mutex<Vec<WorkerId>>,
    /// The worker instances with an open socket.
    connected: Mutex<BTreeSet<(WorkerId, Uuid)>>,
    reports: Mutex<BTreeMap<WorkerId, WorkerHealth>>,
}

impl Fake {
    fn apply(&self, change: Change) -> CommandOutcome {
        let mut outcome = CommandOutcome::Unchanged;
        self.state.send_modify(|state| {
            outcome = apply(Arc::make_mut(state), &ModelCommand { at_ms: NOW_MS, change });
        });
        outcome
    }

    /// Reports all deploying placements as running.
    pub fn run_all(&self) {
        let state = self.state.borrow().clone();
        for (key, pipeline) in state.pipelines_in_order() {
            let Some(placement) = &pipeline.placement else { continue };
            if placement.phase == Phase::Deploying {
                let epoch = placement.epoch;
                let worker = placement.worker.clone();
                self.apply(Change::Report { pipeline: key.clone(), epoch, worker, phase: Phase::Running, note: None });
            }
        }
    }
}

/// Returns the connector kinds that the tests use.
fn connector_rules() -> ConnectorRules {
    static KINDS: LazyLock<Vec<&KindDeclaration>> = LazyLock::new(|| {
        let text = |name| Parameter { name, takes: SettingType::Text, default: "", description: "" };
        let port = Parameter {
            name: "port",
            takes: SettingType::Integer { min: 1, max: i64::MAX },
            default: "",
            description: "",
        };
        let kind = |name, parameters: Vec<Parameter>, one_of| {
            &*Box::leak(Box::new(KindDeclaration {
                name,
                parameters: parameters.leak(),
                one_of,
                pair: None,
                shown: None,
                topic: (name == "mqtt").then_some("topic"),
                topic_syntax: if name == "mqtt" { TopicSyntax::Mqtt } else { TopicSyntax::Path },
                summary: "",
                source: &[],
                sink: &[],
            }))
        };
        vec![
            kind(
                "mqtt",
                ["host", "brokers", "servers", "username", "password", "topic", "delivery"]
                    .map(text)
                    .into_iter()
                    .chain([port])
                    .collect(),
                &["host"],
            ),
            kind("console", Vec::new(), &[]),
        ]
    });
    ConnectorRules { kinds: &KINDS, ..ConnectorRules::default() }
}

/// The fixed wall-clock time.
pub(super) const NOW_MS: u64 = 1_000_000;

impl Clock for Fake {
    fn now_ms(&self) -> u64 {
        NOW_MS
    }
}

impl ReplicatedState for Fake {
    fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.state.subscribe()
    }

    fn submit(&self, change: Change, _: Duration) -> Pending<'static, Result<CommandOutcome, SubmitError>> {
        let answer = match *self.mode.lock() {
            FakeConsensusMode::Healthy => Ok(self.apply(change)),
            FakeConsensusMode::NoLeader => Err(SubmitError::NoLeader),
            FakeConsensusMode::OutcomeUnknown => Err(SubmitError::OutcomeUnknown),
        };
        if *self.auto_run.lock() {
            self.run_all();
        }
        Box::pin(async move { answer })
    }

    fn read(&self, _: Duration) -> Pending<'static, Option<Arc<ClusterState>>> {
        let is_healthy = *self.mode.lock() == FakeConsensusMode::Healthy;
        let state = is_healthy.then(|| self.state.borrow().clone());
        Box::pin(async move { state })
    }

    fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.leading.subscribe()
    }

    fn has_quorum_within(&self, _: Duration) -> bool {
        *self.mode.lock() == FakeConsensusMode::Healthy
    }
}

impl ConsensusMonitor for Fake {
    fn add_member(&self, _: Option<u64>, _: String) -> Pending<'_, Result<u64, crate::raft::MembershipError>> {
        Box::pin(async { Ok(2) })
    }

    fn remove_member(&self, _: u64) -> Pending<'_, Result<(), crate::raft::MembershipError>> {
        Box::pin(async { Ok(()) })
    }

    fn raft_metrics(&self) -> RaftMetrics {
        let member = |node| ClusterMember { node, url: format!("http://c{node}:9100"), votes: true };
        RaftMetrics {
            id: 1,
            state: "Leader".into(),
            current_term: 3,
            current_leader: Some(1),
            last_applied: Some(7),
            last_log_index: Some(9),
            committed: Some(8),
            snapshot: None,
            membership: vec![member(1), member(2)],
            peers: [(2, PeerLag { matched: Some(4), lag: 5 })].into(),
            cluster: Some(Uuid::from_u128(1)),
            problem: None,
        }
    }

    fn given_up(&self) -> Option<String> {
        None
    }
}

impl WorkerMonitor for Fake {
    fn health(&self) -> Arc<ClusterHealth> {
        let connected = self.connected.lock().clone();
        let workers = self.reports.lock().clone();
        Arc::new(ClusterHealth { leader: Some(2), connected, workers, ..ClusterHealth::default() })
    }

    fn live_sockets(&self) -> usize {
        3
    }

    fn heartbeat(&self, worker: &WorkerId, _: WorkerMetrics) {
        self.beats.lock().push(worker.clone());
    }
}

/// A coordinator without a network.
pub(super) struct Cluster {
    pub fake: Arc<Fake>,
    pub app: Router,
}

#[derive(Debug)]
pub(super) struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Value,
    pub text: String,
}

impl Cluster {
    /// Creates a cluster with `count` workers, `worker-1` and so on, which start pipelines immediately.
    pub fn with_workers(count: u32) -> Cluster {
        Cluster::new(count, |_| ())
    }

    pub fn new(count: u32, change: impl FnOnce(&mut RestContext)) -> Cluster {
        let fake = Arc::new(Fake {
            state: watch::Sender::new(Arc::default()),
            mode: Mutex::new(FakeConsensusMode::Healthy),
            auto_run: Mutex::new(true),
            leading: watch::Sender::new(Leadership { is_self: true, ..Leadership::default() }),
            beats: Mutex::default(),
            connected: Mutex::default(),
            reports: Mutex::default(),
        });
        fake.apply(Change::Protocol { protocol: PROTOCOL });
        fake.apply(Change::Form { cluster: Uuid::from_u128(1) });
        let mut rest = RestContext {
            consensus: fake.clone(),
            monitor: fake.clone(),
            compiler: Arc::new(ProgramCompiler::new(connector_rules())),
            keys: ApiKeys::none(),
            rate: RateLimit::new(0),
            origins: PageOrigins::default(),
            heartbeat_interval_s: 5,
            http: HttpClient::new(Arc::new(TcpNet)),
            clock: fake.clone(),
            entropy: Arc::new(SystemEntropy),
            counters: Arc::default(),
            last_read: Mutex::new(Instant::now()),
            scaling: Default::default(),
            turn: AtomicU64::new(0),
        };
        change(&mut rest);
        let cluster = Cluster { fake, app: router(Arc::new(rest), RouteTable::default()) };
        for number in 1..=count {
            cluster.worker(&format!("worker-{number}"), &format!("http://worker-{number}:9000"), u128::from(number));
        }
        cluster
    }

    /// Registers a worker that uses the agent protocol.
    pub fn worker(&self, name: &str, address: &str, instance: u128) {
        self.fake.apply(Change::Register {
            zone: None,
            worker: WorkerId::new(name),
            address: address.into(),
            api_key: Some(rarog_model::secret::Secret::new("worker-key")),
            instance: Uuid::from_u128(instance),
            protocol: PROTOCOL,
            capacity: Capacity { cpu_cores: 4, pipelines_running: 0, max_pipelines: 100 },
        });
    }

    pub fn set_mode(&self, mode: FakeConsensusMode) {
        *self.fake.mode.lock() = mode;
    }

    /// Workers do nothing until [`Fake::run_all`].
    pub fn disable_auto_run(&self) {
        *self.fake.auto_run.lock() = false;
    }

    pub fn state(&self) -> Arc<ClusterState> {
        self.fake.state.borrow().clone()
    }

    /// Sends a request, and validates the response against the OpenAPI document.
    pub async fn send(&self, request: Request<Body>) -> TestResponse {
        static DOCUMENT: LazyLock<Value> = LazyLock::new(openapi);
        let method = request.method().to_string();
        let path = request.uri().path().to_owned();
        let response = self.app.clone().oneshot(request).await.expect("handlers do not fail");
        let (head, body) = response.into_parts();
        let body = body.collect().await.expect("it is in memory").to_bytes();
        let text = String::from_utf8(body.to_vec()).expect("responses are UTF-8");
        let status = head.status.as_u16();
        let body = serde_json::from_str(&text).unwrap_or(Value::Null);
        conformance::check(&DOCUMENT, &method, &path, status, &body);
        TestResponse { status, headers: head.headers, body, text }
    }

    /// A request below the base path, or from the root if the path begins with `//`.
    pub async fn call(&self, method: &str, path: &str, body: Option<Value>) -> TestResponse {
        self.send(request(method, path, body)).await
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.call("GET", path, None).await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.call("POST", path, Some(body)).await
    }

    /// Registers the broker, deploys [`PROGRAM`] as a group of this name, and returns its ID.
    pub async fn deploy(&self, name: &str) -> String {
        self.post("/connectors", broker()).await;
        let answer = self.post("/pipeline-groups", group(name)).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        answer.body["id"].as_str().expect("it has an id").to_owned()
    }

    /// Returns the worker of a group's only replica.
    pub fn worker_of(&self, group: &str) -> String {
        let id = group.parse().expect("it is an id");
        let state = self.state();
        let pipeline = state.groups[&id].pipelines.values().next().expect("the group has a pipeline");
        pipeline.placement.as_ref().expect("it is placed").worker.to_string()
    }
}

pub(super) fn request(method: &str, path: &str, body: Option<Value>) -> Request<Body> {
    let uri = path.strip_prefix('/').filter(|rest| rest.starts_with('/'));
    let uri = uri.map_or_else(|| format!("{CLUSTER_BASE}{path}"), str::to_owned);
    let request = Request::builder().method(method).uri(uri);
    match body {
        Some(body) => request.header("content-type", "application/json").body(Body::from(body.to_string())),
        None => request.body(Body::empty()),
    }
    .expect("a valid request")
}

pub(super) fn broker() -> Value {
    serde_json::json!({
        "name": "mqtt_1",
        "connector_type": "mqtt",
        "params": {"host": "broker", "port": "1883", "password": "hush-hush"},
    })
}

/// A group of one pipeline, `p`.
pub(super) fn group(name: &str) -> Value {
    serde_json::json!({"name": name, "pipelines": [{"name": "p", "source": PROGRAM}]})
}

pub(super) fn only_key(cluster: &Cluster) -> PipelineKey {
    let state = cluster.state();
    let pipelines = state.pipelines_in_order();
    assert_eq!(pipelines.len(), 1);
    pipelines[0].0.clone()
}
