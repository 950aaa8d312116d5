//! Tests the worker API against a fake executor: response shapes, API keys, limits and invalid requests.

use super::letters::{DeadLetterPage, Selection};
use super::*;
use crate::agent::executor::Refused;
use crate::agent::fake_executor::FakeExecutor;
use crate::compile::ConnectorRules;
use axum::Router;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use rarog_api::limits::BODY_BYTES;
use rarog_api::seams::Pending;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::real::{SystemClock, SystemEntropy};
use rarog_copies::{CheckpointContent, CopyStore};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use tower::ServiceExt;

const PROGRAM: &str = "stream A = E\n    .where(x > 1)\n";

struct FakeLink(Vec<PlacedPipeline>);

impl ClusterLink for FakeLink {
    fn placed(&self) -> Vec<PlacedPipeline> {
        self.0.clone()
    }

    fn is_connected(&self) -> bool {
        false
    }
}

/// A fixed output log: two records and a gap.
struct Recorded(Vec<LogItem>);

impl OutputLogs for Recorded {
    fn follow(&self, pipeline: &PipelineKey, _: Option<ResultCursor>) -> Option<Pending<'static, ResultFeed>> {
        let feed = ResultFeed { start: ResultCursor::default(), items: Box::new(Recorded(self.0.clone())) };
        (*pipeline == placed().pipeline).then(|| Box::pin(std::future::ready(feed)) as _)
    }
}

impl OutputWatch for Recorded {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(std::future::ready((!self.0.is_empty()).then(|| self.0.remove(0))))
    }
}

/// An executor without running pipelines.
struct IdleExecutor;

impl FlowObserver for IdleExecutor {
    fn flow(&self, _: &PipelineKey) -> Option<PipelineFlow> {
        None
    }

    fn counts(&self, _: &PipelineKey) -> Option<PipelineFlow> {
        None
    }

    fn tap(&self, _: &PipelineKey, _: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        None
    }
}

impl PipelineStates for IdleExecutor {
    fn export(&self, _: &PipelineKey, _: bool) -> Pending<'static, Result<CheckpointContent, Refused>> {
        Box::pin(std::future::ready(Ok(Arc::<[u8]>::from(*b"state").into())))
    }

    fn restore(
        &self,
        _: &PipelineKey,
        state: CheckpointContent,
        _: RestoreOptions,
    ) -> Pending<'static, Result<RestoreOutcome, Refused>> {
        let done = match &*state.rest {
            b"state" => Ok(RestoreOutcome { restored: true, ..RestoreOutcome::default() }),
            _ => Err(Refused::Cannot("it is no checkpoint".into())),
        };
        Box::pin(std::future::ready(done))
    }
}

/// An in-memory dead-letter store. Entries with the payload `bad` fail again on replay.
#[derive(Default)]
struct FakeDeadLetters(Mutex<Vec<Letter>>);

impl FakeDeadLetters {
    fn add(&self, reason: &str, raw: &str) {
        let mut letters = self.0.lock();
        let id = letters.last().map_or(1, |last| last.id + 1);
        letters.push(Letter { id, reason: reason.into(), raw: raw.into(), ..Letter::default() });
    }
}

impl DeadLetterAccess for FakeDeadLetters {
    fn find(&self, _: Uuid, selection: &Selection) -> io::Result<DeadLetterPage> {
        let letters = self.0.lock();
        let selected: Vec<Letter> = letters.iter().filter(|it| selection.matches(it.id, &it.reason)).cloned().collect();
        let limit = selection.limit.unwrap_or(usize::MAX);
        let has_more = selected.len() > limit;
        let entries = selected.into_iter().take(limit).collect();
        Ok(DeadLetterPage { total: letters.len() as u64, entries, has_more, ..DeadLetterPage::default() })
    }

    fn clear(&self, _: Uuid, selection: &Selection) -> io::Result<u64> {
        let mut letters = self.0.lock();
        let before = letters.len();
        letters.retain(|it| !selection.matches(it.id, &it.reason));
        Ok((before - letters.len()) as u64)
    }

    fn replay(&self, _: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>> {
        let dead: Vec<Letter> = letters.into_iter().filter(|letter| letter.raw == "bad").collect();
        for letter in &dead {
            self.add(&letter.reason, &letter.raw);
        }
        Box::pin(std::future::ready(Ok(dead.len() as u64)))
    }
}

fn recorded() -> Recorded {
    let output = |x: i64| {
        let output = json!({"event_type": "A", "timestamp": "2026-01-01T00:00:00Z", "data": {"x": x}});
        LogItem::Line(output.to_string().into())
    };
    Recorded(vec![output(1), LogItem::Missed(7), output(2)])
}

fn placed() -> PlacedPipeline {
    let group = Uuid::from_u128(1);
    PlacedPipeline {
        pipeline: PipelineKey::new(group, "p", 0),
        id: Uuid::from_u128(2),
        epoch: 1,
        replicas: 1,
        group_name: "g".into(),
        source: "".into(),
        plan: Arc::new(Plan::default()),
        phase: Phase::Running,
        since_ms: 0,
        is_in_memory: false,
    }
}

fn worker(disk: Arc<MemoryDisk>, keys: ApiKeys, per_second: u32) -> Router {
    worker_with_dead_letters(Arc::default(), disk, keys, per_second)
}

fn worker_with_dead_letters(
    letters: Arc<FakeDeadLetters>,
    disk: Arc<MemoryDisk>,
    keys: ApiKeys,
    per_second: u32,
) -> Router {
    Arc::new(api(letters, disk, keys, per_second)).routes(RouteTable::default())
}

fn api(letters: Arc<FakeDeadLetters>, disk: Arc<MemoryDisk>, keys: ApiKeys, per_second: u32) -> WorkerApi {
    let executor = Arc::new(FakeExecutor::default());
    WorkerApi {
        name: "w".into(),
        executor: executor.clone(),
        outputs: Arc::new(recorded()),
        observer: Arc::new(IdleExecutor),
        dead_letters: letters,
        states: Arc::new(IdleExecutor),
        transfers: Transfers::default(),
        standalone: Standalone::open(
            executor,
            disk,
            Arc::new(SystemClock),
            Arc::new(SystemEntropy),
            2,
            CopyStore::in_memory(),
            ConnectorRules::default(),
        )
        .expect("the folder can be read"),
        cluster_link: Arc::new(FakeLink(vec![placed()])),
        keys,
        rate: Arc::new(RateLimit::new(per_second)),
        origins: PageOrigins::default(),
        queues: Queues::new(3),
        clock: Arc::new(SystemClock),
        started_ms: 0,
    }
}

fn open() -> Router {
    worker(Arc::default(), ApiKeys::none(), 0)
}

/// Sends a request and validates the response against the OpenAPI document.
async fn call(router: &Router, method: &str, path: &str, body: impl Into<Body>, key: &str) -> (u16, Value) {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let request = request.header("x-api-key", key).body(body.into()).expect("it is a request");
    let response = router.clone().oneshot(request).await.expect("it answers");
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.expect("a body").to_bytes();
    let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
    let path = path.split('?').next().unwrap_or_default();
    rarog_api::conformance::check(&openapi(), method, path, status, &body);
    (status, body)
}

async fn post(router: &Router, path: &str, body: Value) -> (u16, Value) {
    call(router, "POST", path, body.to_string(), "").await
}

#[tokio::test]
async fn standalone_pipeline_lifecycle() {
    let disk = Arc::new(MemoryDisk::new());
    let router = worker(disk.clone(), ApiKeys::none(), 0);
    let (status, made) = post(&router, "/api/v1/pipelines", json!({"name": "a", "source": PROGRAM})).await;
    assert_eq!((status, &made["status"]), (201, &json!("running")), "{made}");
    let path = format!("/api/v1/pipelines/{}", made["id"].as_str().expect("it has an id"));
    let other = PROGRAM.replace('1', "2");
    assert_eq!(
        post(&router, &format!("{path}/reload"), json!({"source": other, "vpl": 1})).await,
        (200, json!({"reloaded": true}))
    );
    let event = json!({"event_type": "E", "fields": {"x": 3}});
    let (status, answer) = post(&router, &format!("{path}/events"), event.clone()).await;
    assert_eq!((status, &answer["output_events"][0]["fields"]["x"]), (200, &json!(3)), "{answer}");
    let (_, graph) = call(&router, "GET", &format!("{path}/topology"), "", "").await;
    assert_eq!(graph["nodes"][0]["node_type"], "Source", "{graph}");
    let restarted = worker(disk, ApiKeys::none(), 0);
    let (_, shown) = call(&restarted, "GET", &path, "", "").await;
    assert_eq!((&shown["name"], &shown["source"]), (&json!("a"), &json!(other)), "it is there after a restart");
    assert_eq!(call(&restarted, "DELETE", &path, "", "").await, (200, json!({"deleted": true})));
    assert_eq!(call(&restarted, "GET", &path, "", "").await.0, 404);
}

#[tokio::test]
async fn errors_share_one_format() {
    let router = open();
    let cluster = format!("/api/v1/pipelines/{}", placed().id);
    let too_many = json!({"events": vec![json!({"event_type": "E"}); 4]}).to_string();
    let misspelt = json!({"name": "a", "source": PROGRAM.replace("where", "wehre")}).to_string();
    let checkpoint = r#"{"checkpoint": {"state": "?"}}"#;
    let cases: [(&str, &str, String, u16, &str); 13] = [
        ("GET", "/no/such/path", String::new(), 404, "404"),
        ("PATCH", "/api/v1/pipelines", String::new(), 405, "405"),
        ("POST", "/api/v1/pipelines", "{".into(), 400, "bad_request"),
        ("POST", "/api/v1/pipelines", "{}".into(), 400, "bad_request"),
        ("POST", "/api/v1/pipelines", " ".repeat(BODY_BYTES + 1), 413, "payload_too_large"),
        ("POST", "/api/v1/pipelines", misspelt, 400, "parse_error"),
        ("GET", "/api/v1/pipelines/none", String::new(), 404, "pipeline_not_found"),
        ("GET", "/api/v1/pipelines?limit=many", String::new(), 400, "bad_request"),
        ("DELETE", &cluster, String::new(), 409, "managed_by_cluster"),
        ("POST", &format!("{cluster}/events-batch"), too_many, 429, "queue_depth_exceeded"),
        ("POST", &format!("{cluster}/restore"), checkpoint.into(), 409, "managed_by_cluster"),
        ("POST", &format!("{cluster}/restore?epoch=0"), checkpoint.into(), 409, "not_accepted"),
        ("POST", &format!("{cluster}/restore?epoch=1"), checkpoint.into(), 400, "bad_request"),
    ];
    for (method, path, body, status, code) in cases {
        let (given, answer) = call(&router, method, path, body, "").await;
        assert_eq!((given, &answer["code"]), (status, &json!(code)), "{method} {path}: {answer}");
        assert!(answer["error"].as_str().is_some_and(|text| !text.is_empty()), "{method} {path}: {answer}");
    }
}

#[tokio::test]
async fn replay_clears_only_replayed_dead_letters() {
    let kept = Arc::new(FakeDeadLetters::default());
    for (reason, raw) in [("bad_field", "good"), ("late", "late"), ("bad_field", "bad"), ("bad_json", "good")] {
        kept.add(reason, raw);
    }
    let router = worker_with_dead_letters(kept.clone(), Arc::default(), ApiKeys::none(), 0);
    let path = format!("/api/v1/pipelines/{}/dlq", placed().id);
    let replay = format!("{path}/replay");
    let (_, sent) = post(&router, &replay, json!({"limit": 2, "worker_id": 7})).await;
    assert_eq!(sent, json!({"replayed": 2, "dead_again": 1, "last_id": 3, "has_more": true}));
    let (_, sent) = post(&router, &replay, json!({"after": 3, "until": 4})).await;
    assert_eq!(sent, json!({"replayed": 1, "dead_again": 0, "last_id": 4, "has_more": false}));
    let left: Vec<(u64, String)> = kept.0.lock().iter().map(|it| (it.id, it.raw.clone())).collect();
    assert_eq!(left, [(2, "late".to_owned()), (5, "bad".to_owned())]);
    let (_, found) = call(&router, "GET", &format!("{path}?reason=late"), "", "").await;
    assert_eq!((&found["total"], &found["entries"][0]["raw"]), (&json!(2), &json!("late")), "{found}");
    assert_eq!(call(&router, "DELETE", &format!("{path}?reason=late"), "", "").await, (200, json!({"cleared": 1})));
    let entries = json!({"entries": [{"id": 9, "timestamp": "", "reason": "bad_json", "detail": "", "raw": "bad"}]});
    assert_eq!(post(&router, &replay, entries).await.1["dead_again"], 1, "another worker's");
    assert_eq!(call(&router, "GET", &format!("{path}?limit=1001"), "", "").await.0, 400);
}

#[tokio::test]
async fn exported_checkpoint_can_be_restored() {
    let router = open();
    let path = format!("/api/v1/pipelines/{}", placed().id);
    let (status, taken) = post(&router, &format!("{path}/checkpoint"), json!({})).await;
    assert_eq!((status, &taken["checkpoint"]["state"]), (200, &json!("c3RhdGU=")), "{taken}");
    let as_coordinator = format!("{path}/restore?epoch={}", placed().epoch);
    let (_, own) = post(&router, "/api/v1/pipelines", json!({"name": "a", "source": PROGRAM})).await;
    let own = format!("/api/v1/pipelines/{}/restore", own["id"].as_str().expect("it has an id"));
    for path in [&as_coordinator, &own] {
        let (status, answer) = post(&router, path, taken.clone()).await;
        assert_eq!((status, &answer["restored"]), (200, &json!(true)), "{answer}");
    }
    let other = json!({"checkpoint": {"state": "b3RoZXI="}});
    let (status, answer) = post(&router, &as_coordinator, other).await;
    assert_eq!((status, &answer["error"]), (409, &json!("it is no checkpoint")));
}

#[tokio::test]
async fn same_name_pipelines_share_metric_series() {
    let router = open();
    for _ in 0..2 {
        assert_eq!(post(&router, "/api/v1/pipelines", json!({"name": "a", "source": PROGRAM})).await.0, 201);
    }
    let request = Request::get("/metrics").body(Body::empty()).expect("it is a request");
    let response = router.oneshot(request).await.expect("it answers");
    let bytes = response.into_body().collect().await.expect("a body").to_bytes();
    let page = String::from_utf8_lossy(&bytes);
    let its = r#"varpulis_events_processed{stream="a",group="",pipeline="a"} "#;
    assert_eq!(page.lines().filter(|line| line.starts_with(its)).count(), 1, "{page}");
    let heads: Vec<&str> = page.lines().filter(|line| line.starts_with("# TYPE")).collect();
    assert_eq!(heads.iter().collect::<BTreeSet<_>>().len(), heads.len(), "{page}");
}

#[test]
fn id_resolves_to_running_incarnation_during_rescale() {
    let failed = || Phase::Failed { reason: String::new() };
    for (phases, expected) in [
        ([Phase::Running, Phase::Standby], 0),
        ([Phase::Released, Phase::Standby], 1),
        ([Phase::Released, Phase::Running], 1),
        ([failed(), Phase::Running], 1),
    ] {
        let incarnation = |(incarnation, phase): (u64, &Phase)| PlacedPipeline {
            pipeline: PipelineKey { incarnation, ..placed().pipeline },
            phase: phase.clone(),
            ..placed()
        };
        let cluster_link = Arc::new(FakeLink((0..).zip(&phases).map(incarnation).collect()));
        let worker = WorkerApi { cluster_link, ..api(Arc::default(), Arc::default(), ApiKeys::none(), 0) };
        let found = worker.find(&placed().id.to_string()).expect("it is placed here");
        assert_eq!((found.key().incarnation, worker.current().len()), (expected, 1), "{phases:?}");
    }
}

#[tokio::test]
async fn outputs_stream_as_sse() {
    let router = open();
    let request = |id: Uuid| Request::get(format!("/api/v1/pipelines/{id}/logs")).body(Body::empty());
    let response = router.clone().oneshot(request(placed().id).expect("it is a request")).await.expect("it answers");
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let bytes = response.into_body().collect().await.expect("it ends with the pipeline").to_bytes();
    let record =
        |x: i64| format!(r#"data: {{"data":{{"x":{x}}},"event_type":"A","timestamp":"2026-01-01T00:00:00Z"}}"#);
    let expected = format!("{}\n\nevent: warning\ndata: {{\"missed\":7}}\n\n{}\n\n", record(1), record(2));
    assert_eq!(String::from_utf8_lossy(&bytes), expected);
    let unknown = router.oneshot(request(Uuid::nil()).expect("it is a request")).await.expect("it answers");
    assert_eq!(unknown.status().as_u16(), 404);
}

#[tokio::test(start_paused = true)]
async fn enforces_keys_rate_limits_and_quotas() {
    let locked =
        worker(Arc::default(), ApiKeys::none().with_admin("hush").expect("it is a key").with_anonymous_viewers(), 0);
    let body = || json!({"name": "a", "source": PROGRAM}).to_string();
    assert_eq!(call(&locked, "POST", "/api/v1/pipelines", body(), "loud").await.0, 401);
    assert_eq!(call(&locked, "POST", "/api/v1/pipelines", body(), "hush").await.0, 201);
    let request = |method: &str| Request::builder().method(method).uri("/api/v1/pipelines").body(Body::from(body()));
    let without_key = async |method| {
        let request = request(method).expect("it is a request");
        locked.clone().oneshot(request).await.expect("it answers").status().as_u16()
    };
    assert_eq!((without_key("GET").await, without_key("POST").await), (200, 403), "those without a key may read");
    let router = open();
    for (number, status) in [(1, 201), (2, 201), (3, 429)] {
        let (given, answer) = call(&router, "POST", "/api/v1/pipelines", body(), "").await;
        assert_eq!(given, status, "pipeline {number}: {answer}");
    }
    let limited = worker(Arc::default(), ApiKeys::none(), 1);
    let mut given = Vec::new();
    for _ in 0..3 {
        given.push(call(&limited, "POST", "/api/v1/pipelines", "{", "").await.0);
    }
    assert_eq!(given, [400, 400, 429], "a burst of twice the rate");
    assert_eq!(call(&limited, "GET", "/health", "", "").await.0, 200, "reading is not limited");
    assert_eq!(call(&limited, "GET", "/ready", "", "").await.0, 503, "there is no coordinator");
}

#[tokio::test]
async fn rejects_cross_origin_writes_and_dns_rebinding() {
    let router = open();
    for (method, path, host, status) in [
        ("POST", "/api/v1/pipelines", "127.0.0.1:9000", 403),
        ("GET", "/api/v1/pipelines", "127.0.0.1:9000", 200),
        ("GET", "/api/v1/pipelines", "evil.example:9000", 403),
        ("GET", "/health", "evil.example:9000", 200),
    ] {
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        let request = request.header("host", host).header("origin", "http://evil.example:9000");
        let body = json!({"name": "a", "source": PROGRAM}).to_string();
        let answer = router.clone().oneshot(request.body(Body::from(body)).expect("it is a request")).await;
        assert_eq!(answer.expect("it answers").status().as_u16(), status, "{method} {path} at {host}");
    }
}

#[tokio::test]
async fn webhook_paths_are_redacted_for_viewers() {
    let kept = Arc::new(FakeDeadLetters::default());
    let detail = "to https://hooks.example/T0/SECRET: it answered 410".to_owned();
    kept.0.lock().push(Letter { id: 1, reason: "undeliverable".into(), detail, ..Letter::default() });
    let keys = r#"{"keys": [{"key": "v", "role": "viewer"}, {"key": "o", "role": "operator"}]}"#;
    let router =
        worker_with_dead_letters(kept, Arc::default(), ApiKeys::none().with_json(keys).expect("they are right"), 0);
    let source = format!("{PROGRAM}    .alert(webhook: \"https://hooks.example/T0/SECRET\", message: \"hot\")\n");
    let body = json!({"name": "a", "source": source}).to_string();
    let (status, made) = call(&router, "POST", "/api/v1/pipelines", body, "o").await;
    assert_eq!(status, 201, "{made}");
    let path = format!("/api/v1/pipelines/{}", made["id"].as_str().expect("it has an id"));
    for path in [&path, &format!("{path}/topology"), &format!("{path}/dlq")] {
        let (status, shown) = call(&router, "GET", path, "", "v").await;
        let shown = shown.to_string();
        assert!(status == 200 && shown.contains("https://hooks.example/***"), "{path}: {shown}");
        assert!(!shown.contains("SECRET"), "{path}: {shown}");
    }
}
