//! Tests complete coordinators with real sockets and directories.

use super::*;
use axum::http::Method;
use bytes::Bytes;
use rarog_api::http_client::HttpResponse;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::real::{TcpNet, seams};
use rarog_testkit::Scratch;
use rarog_testkit::ports::free_port;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Client {
    http: HttpClient,
    url: String,
    key: Option<&'static str>,
}

impl Client {
    fn of(address: &str, key: Option<&'static str>) -> Client {
        Client { http: HttpClient::new(Arc::new(TcpNet)), url: format!("http://{address}"), key }
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> HttpResponse {
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(self.key.map(|key| ("x-api-key", key)));
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        self.http.request(&self.url, method, path, &headers, body, TIMEOUT).await.expect("the request succeeds")
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        let answer = self.call(Method::GET, path, None).await;
        (answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap_or(Value::Null))
    }

    async fn until_ready(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while self.get("/ready").await.0 != 200 {
            assert!(Instant::now() < deadline, "{} does not become ready", self.url);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn connect(&self, name: &str) -> u16 {
        let connector = json!({"name": name, "connector_type": "console", "params": {}});
        self.call(Method::POST, "/api/v1/cluster/connectors", Some(connector)).await.status.as_u16()
    }
}

async fn start(config: &CoordinatorConfig, folder: &Scratch) -> Coordinator {
    // The tasks of a coordinator that has just stopped may briefly hold the directory lock.
    let deadline = Instant::now() + TIMEOUT;
    let seams = loop {
        match seams(folder) {
            Ok(seams) => break seams,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    Coordinator::start(config.clone(), seams).await.expect("it starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_persists_across_restart() {
    let folder = Scratch::new("coordinator");
    let config = CoordinatorConfig::alone("127.0.0.1:0");
    let coordinator = start(&config, &folder).await;
    let client = Client::of(coordinator.address(), None);
    client.until_ready().await;
    let (status, raft) = client.get("/raft/metrics").await;
    assert_eq!((status, &raft["current_leader"]), (200, &json!(1)));
    assert!(raft["state"].as_str().is_some_and(|state| state.contains("Leader")), "{raft}");
    assert_eq!(client.connect("c").await, 201);
    assert_eq!(client.get("/health").await.1["status"], "no_workers");
    assert_eq!(
        client.get("/nothing").await,
        (404, json!({"error": "there is no endpoint at /nothing", "code": "404"}))
    );
    coordinator.shutdown().await;
    let again = start(&config, &folder).await;
    let client = Client::of(again.address(), None);
    client.until_ready().await;
    assert_eq!(client.connect("c").await, 200, "it is there already");
    again.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_failure_is_fatal_and_reported() {
    let folder = Scratch::new("coordinator");
    let disk = Arc::new(MemoryDisk::new());
    let seams = Seams { disk: disk.clone(), ..seams(&folder).expect("it is new") };
    let coordinator = Coordinator::start(CoordinatorConfig::alone("127.0.0.1:0"), seams).await.expect("it starts");
    let client = Client::of(coordinator.address(), None);
    client.until_ready().await;
    assert_eq!(client.get("/health").await.0, 200);
    disk.fail_at(disk.writes());
    assert_eq!(client.connect("c").await, 503, "it is not stored");
    let why = tokio::time::timeout(TIMEOUT, coordinator.until_given_up()).await.expect("it gives up");
    let (status, health) = client.get("/health").await;
    assert_eq!((status, &health["code"], &health["error"]), (503, &json!("given_up"), &json!(why)));
    coordinator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_serves_reads_and_writes() {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let peers: BTreeMap<CoordinatorId, String> =
        (1..).zip(addresses.iter().map(|address| format!("http://{address}"))).collect();
    let folders = [Scratch::new("coordinator"), Scratch::new("coordinator"), Scratch::new("coordinator")];
    let mut running = Vec::new();
    for (place, folder) in folders.iter().enumerate() {
        let config = CoordinatorConfig {
            node: place as CoordinatorId + 1,
            peers: peers.clone(),
            keys: ApiKeys::none().with_admin("a").expect("a valid key"),
            // Long election timeouts avoid a leader change during a write, even on a busy host.
            timings: Timings { election_min_ms: 1_000, election_max_ms: 2_000, ..Timings::default() },
            ..CoordinatorConfig::alone(&addresses[place])
        };
        running.push(start(&config, folder).await);
    }
    let clients: Vec<Client> = running.iter().map(|it| Client::of(it.address(), Some("a"))).collect();
    for client in &clients {
        client.until_ready().await;
    }
    for (place, client) in clients.iter().enumerate() {
        assert_eq!(client.connect(&format!("c{place}")).await, 201, "at coordinator {}", place + 1);
        for other in &clients {
            let (status, list) = other.get("/api/v1/cluster/connectors").await;
            assert_eq!((status, &list["total"]), (200, &json!(place + 1)), "what was written is read everywhere");
        }
    }
    assert_eq!(Client::of(running[0].address(), None).get("/api/v1/cluster/connectors").await.0, 401);
    let leader = running.iter().position(|it| it.consensus().leadership().is_self).expect("there is a leader");
    running.remove(leader).shutdown().await;
    for (place, client) in clients.iter().enumerate().filter(|(place, _)| *place != leader) {
        client.until_ready().await;
        assert_eq!(client.connect(&format!("d{place}")).await, 201, "the remaining nodes accept writes");
    }
    let last = running.pop().expect("two are left");
    running.pop().expect("one more").shutdown().await;
    let client = Client::of(last.address(), Some("a"));
    let start = Instant::now();
    let (status, health) = client.get("/health").await;
    assert_eq!((status, &health["role"]), (200, &json!("coordinator")));
    assert!(start.elapsed() < Duration::from_secs(10), "health does not block");
    assert_eq!(client.get("/ready").await.0, 503, "one of three cannot write");
    assert_eq!(client.connect("e").await, 503);
    assert_eq!(client.get("/api/v1/cluster/connectors").await.1["total"], 5, "stale reads still work");
    last.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_http_input_is_rejected() {
    let folder = Scratch::new("coordinator");
    let coordinator = start(&CoordinatorConfig::alone("127.0.0.1:0"), &folder).await;
    let silent = TcpStream::connect(coordinator.address()).await.expect("it listens");
    let head = "a".repeat(1 << 20);
    for garbage in [&b"\x16\x03\x01\x02\x00"[..], b"GET\r\n\r\n", b"\0\0\0\0\r\n\r\n", head.as_bytes()] {
        let mut stream = TcpStream::connect(coordinator.address()).await.expect("it listens");
        // The server may disconnect before the write completes.
        _ = stream.write_all(garbage).await;
        _ = stream.shutdown().await;
        let mut answer = Vec::new();
        _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("it is cut off");
        assert!(answer.is_empty() || answer.starts_with(b"HTTP/1.1 4"), "{}", String::from_utf8_lossy(&answer));
    }
    let client = Client::of(coordinator.address(), None);
    assert_eq!(client.get("/health/live").await.0, 200);
    drop(silent);
    coordinator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_is_checked_before_body_is_read() {
    let folder = Scratch::new("coordinator");
    let keys = ApiKeys::none().with_admin("a").expect("a valid key");
    let coordinator = start(&CoordinatorConfig { keys, ..CoordinatorConfig::alone("127.0.0.1:0") }, &folder).await;
    let document = crate::coordinator::http::openapi();
    let paths = document["paths"].as_object().expect("a document has paths");
    let of_path = |(path, calls): (&String, &Value)| {
        let calls = calls.as_object().expect("a path has operations").clone().into_iter();
        let keyed = calls.filter(|(_, call)| call["x-rarog-role"].is_string());
        keyed.map(|(method, _)| (method.to_uppercase(), path.replace(['{', '}'], ""))).collect::<Vec<_>>()
    };
    let between_servers =
        ["/internal/digest", "/raft/v2/append", "/raft/v2/snapshot", "/raft/v2/found", "/raft/append"];
    let calls = between_servers.map(|path| ("POST".to_owned(), path.to_owned()));
    for (method, path) in paths.iter().flat_map(of_path).chain(calls) {
        let mut stream = TcpStream::connect(coordinator.address()).await.expect("it listens");
        let head = "host: here\r\ncontent-type: application/json\r\ncontent-length: 1000000\r\n\r\n";
        stream.write_all(format!("{method} {path} HTTP/1.1\r\n{head}").as_bytes()).await.expect("the write succeeds");
        let mut status = [0; 12];
        let answer = tokio::time::timeout(TIMEOUT, stream.read_exact(&mut status)).await;
        answer.unwrap_or_else(|_| panic!("{method} {path} waits for the body")).expect("the request succeeds");
        assert_eq!(&status, b"HTTP/1.1 401", "{method} {path}");
    }
    coordinator.shutdown().await;
}

#[tokio::test]
async fn invalid_config_fails_at_start() {
    let viewer = ApiKeys::none().with_json(r#"{"keys":[{"key":"k","role":"viewer"}]}"#).expect("the input is valid");
    let alone = || CoordinatorConfig::alone("127.0.0.1:0");
    let taken = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let taken = taken.local_addr().map(|address| (taken, address.to_string())).expect("it is bound");
    for (config, expected) in [
        (CoordinatorConfig { keys: viewer, ..alone() }, "no key has the role admin"),
        (CoordinatorConfig { ping_deadline: Duration::from_millis(250), ..alone() }, "--ping-deadline"),
        (CoordinatorConfig { heartbeat_interval: Duration::ZERO, ..alone() }, "--heartbeat-timeout"),
        (CoordinatorConfig { node: 2, peers: [(1, "http://a:1".into())].into(), ..alone() }, "not among its peers"),
        (CoordinatorConfig::alone(&taken.1), "cannot listen on"),
    ] {
        let folder = Scratch::new("coordinator");
        let started = Coordinator::start(config, seams(&folder).expect("it is new")).await;
        let error = started.err().expect(expected).to_string();
        assert!(error.contains(expected), "{error} lacks {expected}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_does_not_wait_for_a_compiler() {
    let folder = Scratch::new("coordinator");
    let coordinator = start(&CoordinatorConfig::alone("127.0.0.1:0"), &folder).await;
    let address = coordinator.address().to_owned();
    Client::of(&address, None).until_ready().await;
    // More requests than threads, each close to the body size limit.
    let program: String = (0..40_000).map(|at| format!("let a{at} = {at} + 1\n")).collect();
    let compiling: Vec<_> = (0..4)
        .map(|_| {
            let client = Client::of(&address, None);
            let body = json!({"source": program});
            tokio::spawn(async move { client.call(Method::POST, "/api/v1/cluster/validate", Some(body)).await.status })
        })
        .collect();
    let client = Client::of(&address, None);
    let mut probes = 0;
    while !compiling.iter().any(|task| task.is_finished()) {
        let answer = tokio::time::timeout(TIMEOUT, client.get("/health")).await;
        assert_eq!(answer.expect("the request succeeds").0, 200);
        probes += usize::from(!compiling.iter().any(|task| task.is_finished()));
    }
    assert!(probes > 0, "health does not block");
    for task in compiling {
        assert_eq!(task.await.expect("no panic").as_u16(), 200);
    }
    coordinator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_sockets_reject_cross_origin_upgrades() {
    let folder = Scratch::new("coordinator");
    let coordinator = start(&CoordinatorConfig::alone("127.0.0.1:0"), &folder).await;
    let address = coordinator.address().to_owned();
    for path in ["/api/v1/cluster/agent", "/api/v1/cluster/ws"] {
        for (origin, status) in [("origin: http://pages.example\r\n", "403"), ("", "101")] {
            let mut stream = TcpStream::connect(&address).await.expect("it listens");
            let request = format!(
                "GET {path} HTTP/1.1\r\nhost: {address}\r\n{origin}connection: upgrade\r\nupgrade: websocket\r\n\
                 sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
            );
            stream.write_all(request.as_bytes()).await.expect("the read succeeds");
            let mut answer = [0; 12];
            let read = tokio::time::timeout(TIMEOUT, stream.read_exact(&mut answer)).await;
            read.expect("the request succeeds").expect("a whole status");
            assert_eq!(String::from_utf8_lossy(&answer), format!("HTTP/1.1 {status}"), "{path} {origin}");
        }
    }
    coordinator.shutdown().await;
}
