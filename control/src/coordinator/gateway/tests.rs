//! Tests worker connections against a real server on loopback.

use super::*;
use crate::coordinator::failure_detector::FailureDetector;
use crate::coordinator::liveness_reporter::LivenessReporter;
use crate::coordinator::testing::{
    CAPACITY, CLUSTER, ConsensusOfOne, Counting, DEADLINES, FrozenTestClock, formed, key,
};
use futures_util::{SinkExt, StreamExt};
use rarog_api::http_client::HttpClient;
use rarog_api::seams::Net;
use rarog_api::seams::real::TcpNet;
use rarog_api::server::serve;
use rarog_api::wire::{HeldPlacement, Hello, OwnershipVerdict, ToAgent, ToCoordinator};
use rarog_model::command::Change;
use rarog_model::ids::Uuid;
use rarog_model::protocol::{PREVIOUS_PROTOCOL, PROTOCOL};
use rarog_model::secret::Secret;
use rarog_model::state::{Phase, WorkerStatus};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};

const TIMEOUT: Duration = Duration::from_secs(10);

/// A test fixture with a leading coordinator.
struct GatewayBench {
    gateway: Arc<WorkerGateway>,
    consensus: Arc<ConsensusOfOne>,
    address: String,
}

impl GatewayBench {
    async fn new() -> GatewayBench {
        let consensus = ConsensusOfOne::new(formed());
        let config = GatewayConfig {
            node: 1,
            ping_interval: Duration::from_millis(50),
            heartbeat_interval: Duration::from_secs(1),
            deadlines: DEADLINES,
            may_register: Arc::new(|key| key == Some("k")),
        };
        let parts = GatewayParts {
            consensus: consensus.clone(),
            compiler: Arc::new(ProgramCompiler::default()),
            http: HttpClient::new(Arc::new(TcpNet)),
            clock: Arc::new(FrozenTestClock),
            entropy: Arc::new(Counting::default()),
        };
        let gateway = WorkerGateway::new(config, parts);
        let reporter = LivenessReporter {
            node: 1,
            gateway: gateway.clone(),
            detector: Arc::new(FailureDetector::new(1, DEADLINES, Instant::now())),
            consensus: consensus.clone(),
            http: HttpClient::new(Arc::new(TcpNet)),
            keys: Default::default(),
        };
        let listener = TcpNet.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.address().expect("it is bound");
        let router = gateway.routes().and(reporter.routes()).into_router();
        tokio::spawn(async move {
            let (_running, stop) = watch::channel(false);
            serve(listener, router, stop, Duration::ZERO).await;
        });
        tokio::spawn(async move { reporter.post_all().await });
        GatewayBench { gateway, consensus, address }
    }

    async fn connect(&self, path: &str) -> SocketClient {
        self.connect_with(path, None).await.expect("it upgrades")
    }

    /// Connects with an optional key header. Returns the HTTP status if the upgrade is refused.
    async fn connect_with(&self, path: &str, key: Option<&str>) -> Result<SocketClient, u16> {
        let stream = TcpStream::connect(&self.address).await.expect("it listens");
        let mut request = format!("ws://{}{path}", self.address).into_client_request().expect("it is a URL");
        if let Some(key) = key {
            request.headers_mut().insert(KEY_HEADER, key.parse().expect("a valid header value"));
        }
        match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => Ok(SocketClient(socket)),
            Err(tungstenite::Error::Http(answer)) => Err(answer.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    async fn send_hello(&self, hello: Hello) -> SocketClient {
        let mut client = self.connect(AGENT_PATH).await;
        client.send(&ToCoordinator::Hello(hello)).await;
        client
    }

    /// Waits until a condition holds.
    async fn until(&self, what: &str, condition: impl Fn(&GatewayBench) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out: {what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// A worker's end of a socket.
struct SocketClient(WebSocketStream<TcpStream>);

impl SocketClient {
    async fn send<T: serde::Serialize>(&mut self, frame: &T) {
        let text = serde_json::to_string(frame).expect("a valid frame");
        self.0.send(Message::text(text)).await.expect("the send succeeds");
    }

    /// Returns the next text frame, or `None` if the socket has closed.
    async fn text(&mut self) -> Option<String> {
        loop {
            match timeout(TIMEOUT, self.0.next()).await.expect("a message arrives") {
                Some(Ok(Message::Text(text))) => return Some(text.to_string()),
                Some(Ok(Message::Close(_)) | Err(_)) | None => return None,
                Some(Ok(_)) => {}
            }
        }
    }

    /// Returns the next frame other than a ping or peer list.
    async fn frame(&mut self) -> Option<ToAgent> {
        loop {
            match serde_json::from_str(&self.text().await?).expect("a valid frame") {
                ToAgent::Ping { .. } | ToAgent::Peers { .. } => {}
                frame => return Some(frame),
            }
        }
    }

    async fn json(&mut self) -> Option<Value> {
        Some(serde_json::from_str(&self.text().await?).expect("it is JSON"))
    }

    /// Returns the rejection code, and asserts that the socket then closes.
    async fn refusal(mut self) -> String {
        let frame = self.frame().await;
        let Some(ToAgent::Refused { code, .. }) = frame else { panic!("{frame:?} is no refusal") };
        assert!(self.frame().await.is_none(), "the socket is closed");
        code
    }

    async fn welcome(&mut self) {
        let frame = self.frame().await;
        assert!(matches!(frame, Some(ToAgent::Welcome { cluster: CLUSTER, node: 1, .. })), "{frame:?}");
    }
}

fn hello(instance: u128) -> Hello {
    Hello {
        protocol: PROTOCOL,
        worker: WorkerId::new("w"),
        instance: Uuid::from_u128(instance),
        cluster: None,
        api_key: Some(Secret::new("k")),
        address: "http://127.0.0.1:9".into(),
        capacity: CAPACITY,
        held: vec![],
        welcomed: false,
        zone: None,
        checkpoints: vec![],
    }
}

fn held(epoch: u64) -> Vec<HeldPlacement> {
    vec![HeldPlacement { pipeline: key(), epoch, phase: Phase::Running, note: None }]
}

#[tokio::test]
async fn worker_receives_welcome_and_orders() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    assert!(bench.gateway.health().workers.contains_key(&WorkerId::new("w")), "the leader knows of it before");
    let frame = client.frame().await;
    let Some(ToAgent::Install(order)) = frame else { panic!("{frame:?}") };
    assert_eq!((&order.pipeline, order.epoch), (&key(), 3));
    client.send(&ToCoordinator::Report(held(3).remove(0))).await;
    let report =
        Change::Report { pipeline: key(), epoch: 3, worker: WorkerId::new("w"), phase: Phase::Running, note: None };
    bench.until("the report is forwarded", |bench| bench.consensus.submitted().contains(&report)).await;
    bench.consensus.change(|state| state.groups.clear());
    let frame = client.frame().await;
    assert!(matches!(frame, Some(ToAgent::Remove { epoch: 3, .. })), "{frame:?}");
}

#[tokio::test]
async fn last_leaving_worker_receives_alone() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    client.send(&ToCoordinator::Leaving).await;
    let leave = Change::Leave { worker: WorkerId::new("w"), instance: Uuid::from_u128(1) };
    bench.until("the leave is submitted", |bench| bench.consensus.submitted().contains(&leave)).await;
    loop {
        match client.frame().await.expect("a frame arrives") {
            ToAgent::Alone => return,
            ToAgent::Install(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn held_placements_are_reported_not_reinstalled() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(Hello { held: held(3), cluster: Some(CLUSTER), ..hello(1) }).await;
    client.welcome().await;
    bench
        .until("its phase is forwarded", |bench| {
            bench.consensus.submitted().iter().any(|change| matches!(change, Change::Report { epoch: 3, .. }))
        })
        .await;
    client.send(&ToCoordinator::Ping { number: 8 }).await;
    let frame = client.frame().await;
    assert!(matches!(frame, Some(ToAgent::Pong { number: 8, has_quorum: true, .. })), "{frame:?}");
}

/// Returns the hello of a worker of an earlier release, whose health names that release.
async fn earlier_hello(version: &'static str) -> Hello {
    let health = axum::routing::get(async move || axum::Json(json!({"version": version})));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().route("/health", health)).await });
    Hello { protocol: 2, address, ..hello(1) }
}

#[tokio::test]
async fn worker_of_the_previous_release_gets_frames_that_it_can_read() {
    let bench = GatewayBench::new().await;
    bench.consensus.change(|state| {
        let group = Arc::make_mut(state.groups.values_mut().next().expect("there is one"));
        group.spec.pipelines[0].source = "stream S = A as a -> B .within(1m) .emit(a.x)\n".into();
    });
    let mut client = bench.send_hello(earlier_hello("0.5.0").await).await;
    let welcome = client.json().await.expect("it is admitted");
    assert_eq!((&welcome["commits_checkpoints"], &welcome["rotates_keys"]), (&json!(true), &json!(true)));
    assert_eq!(bench.consensus.watch().borrow().workers[&WorkerId::new("w")].protocol, PREVIOUS_PROTOCOL);
    loop {
        let frame = client.json().await.expect("an order arrives");
        if frame["type"] == "install" {
            return assert!(frame["plan"].to_string().contains(r#""max_runs":10000"#), "{frame}");
        }
    }
}

#[tokio::test]
async fn worker_of_an_older_release_is_refused_by_name() {
    let bench = GatewayBench::new().await;
    let frame = bench.send_hello(earlier_hello("0.4.0").await).await.frame().await;
    let Some(ToAgent::Refused { message, .. }) = frame else { panic!("{frame:?}") };
    assert!(message.starts_with("worker w runs rarog 0.4.0") && message.contains("stop all servers"), "{message}");
    assert_eq!(bench.consensus.submitted(), []);
}

#[tokio::test]
async fn upgraded_worker_joins_after_the_coordinators() {
    let bench = GatewayBench::new().await;
    bench.consensus.change(|state| state.protocol = PREVIOUS_PROTOCOL);
    let frame = bench.send_hello(hello(1)).await.frame().await;
    let Some(ToAgent::Refused { message, .. }) = frame else { panic!("{frame:?}") };
    assert!(message.contains("once all coordinators run"), "{message}");
    bench.consensus.change(|state| state.protocol = PROTOCOL);
    bench.send_hello(hello(1)).await.welcome().await;
}

#[tokio::test]
async fn rejections_carry_error_codes() {
    let bench = GatewayBench::new().await;
    let refusal = async |hello| bench.send_hello(hello).await.refusal().await;
    assert_eq!(refusal(Hello { protocol: PROTOCOL + 1, ..hello(1) }).await, "protocol");
    assert_eq!(refusal(Hello { api_key: None, ..hello(1) }).await, "unauthorized");
    assert_eq!(refusal(Hello { cluster: Some(Uuid::nil()), held: held(1), ..hello(1) }).await, "foreign_cluster");
    assert_eq!(refusal(Hello { worker: WorkerId::new("a b"), ..hello(1) }).await, "invalid");
    bench.send_hello(hello(2)).await.welcome().await;
    assert_eq!(refusal(Hello { welcomed: true, ..hello(1) }).await, "superseded");
}

#[tokio::test]
async fn unauthenticated_clients_have_small_read_limit() {
    let bench = GatewayBench::new().await;
    let many = vec![held(3).remove(0); 2000];
    let large = Hello { held: many, cluster: Some(CLUSTER), ..hello(1) };
    let size = serde_json::to_string(&large).expect("a valid frame").len();
    assert!(size > UNAUTHENTICATED_LIMIT_BYTES && size < HELLO_LIMIT_BYTES, "{size}");
    for path in [AGENT_PATH, FRAMES_PATH] {
        assert_eq!(bench.connect_with(path, Some("wrong")).await.err(), Some(401), "{path}");
        assert_eq!(bench.connect_with(path, Some("")).await.err(), Some(401), "{path}");
        let mut anonymous = bench.connect(path).await;
        let text = Message::text(" ".repeat(UNAUTHENTICATED_LIMIT_BYTES + 1));
        // The server may disconnect before the send completes.
        _ = anonymous.0.send(text).await;
        assert!(!matches!(anonymous.text().await, Some(text) if !text.contains("refused")), "{path}");
    }
    let large = Message::text(serde_json::to_string(&ToCoordinator::Hello(large)).expect("a valid frame"));
    let mut anonymous = bench.connect(AGENT_PATH).await;
    _ = anonymous.0.send(large.clone()).await;
    let answer = anonymous.frame().await;
    assert!(!matches!(answer, Some(ToAgent::Welcome { .. })), "the key in it comes too late: {answer:?}");
    let mut known = bench.connect_with(AGENT_PATH, Some("k")).await.expect("it upgrades");
    known.0.send(large).await.expect("the send succeeds");
    known.welcome().await;
    let mut earlier = bench.send_hello(Hello { held: held(3), ..hello(1) }).await;
    earlier.welcome().await;
    // The read limit is lifted after admission.
    let reason = "x".repeat(2 * HELLO_LIMIT_BYTES);
    let report = HeldPlacement { phase: Phase::Degraded { reason }, ..held(3).remove(0) };
    earlier.send(&ToCoordinator::Report(report)).await;
    bench
        .until("it is forwarded", |bench| {
            bench.consensus.submitted().iter().any(|change| matches!(change, Change::Report { epoch: 3, .. }))
        })
        .await;
}

#[tokio::test]
async fn restarted_worker_is_new_instance() {
    let bench = GatewayBench::new().await;
    bench.send_hello(hello(1)).await.welcome().await;
    let mut client = bench.send_hello(Hello { held: held(3), cluster: Some(CLUSTER), ..hello(2) }).await;
    client.welcome().await;
    let frame = client.frame().await;
    assert!(matches!(frame, Some(ToAgent::Remove { epoch: 3, .. })), "it is placed on the older process: {frame:?}");
}

#[tokio::test]
async fn newer_instance_supersedes_older() {
    let bench = GatewayBench::new().await;
    let mut older = bench.send_hello(Hello { held: held(3), ..hello(1) }).await;
    older.welcome().await;
    bench.send_hello(hello(2)).await.welcome().await;
    assert_eq!(older.refusal().await, "superseded");
}

#[tokio::test]
async fn removed_worker_reregisters() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    let removal = Change::Deregister { worker: WorkerId::new("w") };
    bench.consensus.submit(removal, TIMEOUT).await.expect("the change is committed");
    let ended = async { while client.frame().await.is_some() {} };
    timeout(TIMEOUT, ended).await.expect("its socket is closed");
    let mut client = bench.send_hello(Hello { held: held(3), welcomed: true, ..hello(1) }).await;
    client.welcome().await;
    let state = bench.consensus.watch().borrow().clone();
    assert_eq!(state.workers[&WorkerId::new("w")].status, WorkerStatus::Ready);
}

#[tokio::test]
async fn drained_worker_keeps_socket() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    let worker = WorkerId::new("w");
    bench.consensus.change(|state| {
        state.workers.get_mut(&worker).expect("it is registered").status = WorkerStatus::Draining;
    });
    bench.consensus.submit(Change::Deregister { worker }, TIMEOUT).await.expect("the change is committed");
    for number in 1..=3 {
        client.send(&ToCoordinator::Ping { number }).await;
        while !matches!(client.frame().await.expect("the connection stays open"), ToAgent::Pong { number: of, .. } if of == number)
        {
        }
    }
}

#[tokio::test]
async fn closed_socket_is_unregistered() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    assert_eq!(bench.gateway.live_sockets(), 1);
    drop(client);
    bench.until("the end is seen", |bench| bench.gateway.live_sockets() == 0).await;
    bench.until("the leader knows", |bench| bench.gateway.health().workers.is_empty()).await;
}

#[tokio::test]
async fn silent_worker_recovers_on_next_frame() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    let is_silent =
        |bench: &GatewayBench| bench.gateway.health().workers.get(&WorkerId::new("w")).map(|seen| seen.silent);
    bench.until("it is silent", |bench| is_silent(bench) == Some(true)).await;
    assert_eq!(bench.gateway.live_sockets(), 0);
    client.send(&ToCoordinator::Pong { number: 1, metrics: WorkerMetrics::default() }).await;
    bench.until("it is back", |bench| is_silent(bench) == Some(false)).await;
}

#[tokio::test]
async fn invalid_frame_closes_only_its_socket() {
    let bench = GatewayBench::new().await;
    let mut good = bench.send_hello(hello(1)).await;
    good.welcome().await;
    for garbage in ["", "{", "[1]", "{\"type\":\"nonsense\"}", "\u{0}\u{fffd}"] {
        let mut client = bench.send_hello(Hello { worker: WorkerId::new("v"), ..hello(5) }).await;
        client.welcome().await;
        client.0.send(Message::text(garbage)).await.expect("the send succeeds");
        assert_eq!(client.refusal().await, "invalid");
        let mut first = bench.connect(AGENT_PATH).await;
        first.0.send(Message::text(garbage)).await.expect("the send succeeds");
        assert_eq!(first.refusal().await, "invalid");
    }
    bench.until("one is left", |bench| bench.gateway.sockets.contacts(Instant::now()).len() == 1).await;
}

#[tokio::test]
async fn ownership_check_uses_linearizable_read() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(Hello { held: held(3), ..hello(1) }).await;
    client.welcome().await;
    let mut ask = async |request, epoch| {
        client.send(&ToCoordinator::Owner { request, pipeline: key(), epoch }).await;
        loop {
            match client.frame().await {
                Some(ToAgent::Owned { request: answered, verdict }) if answered == request => return verdict,
                Some(_) => {}
                None => panic!("the socket has ended"),
            }
        }
    };
    assert_eq!(ask(1, 3).await, OwnershipVerdict::Owner);
    assert_eq!(ask(2, 2).await, OwnershipVerdict::Superseded);
    bench.consensus.set_leader(false);
    assert_eq!(ask(3, 3).await, OwnershipVerdict::Unknown);
    bench.consensus.set_leader(true);
    bench.consensus.change(|state| state.groups.clear());
    assert_eq!(ask(4, 3).await, OwnershipVerdict::Superseded);
}

#[tokio::test]
async fn reports_wait_for_a_leader() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    bench.consensus.set_leader(false);
    client.send(&ToCoordinator::Clients { request: 1, pipeline: key(), epoch: 3, clients: [].into() }).await;
    let refused = loop {
        if let Some(ToAgent::Recorded { request: 1, refused }) = client.frame().await {
            break refused;
        }
    };
    assert!(refused.is_some());
    for phase in [Phase::Degraded { reason: "x".into() }, Phase::Running] {
        client.send(&ToCoordinator::Report(HeldPlacement { phase, ..held(3).remove(0) })).await;
    }
    bench.consensus.set_leader(true);
    bench
        .until("the last one is forwarded", |bench| {
            matches!(bench.consensus.submitted().last(), Some(Change::Report { phase: Phase::Running, .. }))
        })
        .await;
}

#[tokio::test]
async fn pong_reports_lost_quorum() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(Hello { held: held(3), ..hello(1) }).await;
    client.welcome().await;
    bench.consensus.set_leader(false);
    client.send(&ToCoordinator::Ping { number: 1 }).await;
    loop {
        match client.frame().await {
            Some(ToAgent::Pong { has_quorum, .. }) => return assert!(!has_quorum),
            Some(_) => {}
            None => panic!("the socket has ended"),
        }
    }
}

#[tokio::test]
async fn heartbeat_protocol_is_supported() {
    let bench = GatewayBench::new().await;
    let mut client = bench.connect(FRAMES_PATH).await;
    client.send(&json!({"type": "Heartbeat", "events_processed": 1, "pipelines_running": 0})).await;
    assert_eq!(client.json().await.expect("an answer")["type"], "Error", "Identify comes first");
    client.0.send(Message::text("?")).await.expect("the send succeeds");
    assert_eq!(client.json().await.expect("an answer")["type"], "Error");
    let identify = json!({"type": "Identify", "worker_id": "old", "api_key": "k"});
    client.send(&identify).await;
    assert_eq!(client.json().await.expect("an answer")["type"], "Error", "it is not registered");
    let registration = Change::Register {
        zone: None,
        worker: WorkerId::new("old"),
        address: "http://o:1".into(),
        api_key: None,
        instance: Uuid::from_u128(6),
        protocol: 0,
        capacity: CAPACITY,
    };
    bench.consensus.submit(registration, TIMEOUT).await.expect("the change is committed");
    client.send(&identify).await;
    assert_eq!(client.json().await, Some(json!({"type": "IdentifyAck", "heartbeat_interval_secs": 1})));
    let beat = json!({"type": "Heartbeat", "events_processed": 7, "pipelines_running": 2, "pipeline_metrics": []});
    client.send(&beat).await;
    assert_eq!(client.json().await, Some(json!({"type": "HeartbeatAck"})));
    let events = |bench: &GatewayBench| {
        bench.gateway.health().workers.get(&WorkerId::new("old")).map(|s| s.metrics.events_processed)
    };
    bench.until("the leader sees it", |bench| events(bench) == Some(7)).await;
    drop(client);
    bench.until("its end is seen", |bench| bench.gateway.live_sockets() == 0).await;
    let mut client = bench.connect(FRAMES_PATH).await;
    client.send(&json!({"type": "Identify", "worker_id": "old", "api_key": "wrong"})).await;
    assert_eq!(client.json().await.expect("an answer")["type"], "Error");
    assert_eq!(client.text().await, None, "a wrong key ends it");
}

#[tokio::test]
async fn closing_gateway_disconnects_workers() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    bench.gateway.close();
    while client.frame().await.is_some() {}
    bench.until("nobody is left", |bench| bench.gateway.live_sockets() == 0).await;
    assert!(bench.gateway.health().workers.contains_key(&WorkerId::new("w")), "the leader is not notified");
}

#[tokio::test]
async fn removed_coordinator_closes_sockets_and_admits_no_worker() {
    let bench = GatewayBench::new().await;
    let mut client = bench.send_hello(hello(1)).await;
    client.welcome().await;
    bench.consensus.remove();
    client.send(&ToCoordinator::Ping { number: 1 }).await;
    while let Some(frame) = client.frame().await {
        assert!(!matches!(frame, ToAgent::Pong { .. }), "{frame:?}");
    }
    let frame = bench.send_hello(Hello { welcomed: true, ..hello(1) }).await.frame().await;
    assert!(frame.is_none(), "{frame:?}");
}
