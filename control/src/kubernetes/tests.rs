//! Runs the controller of a real coordinator against a fake API server.

use super::api::KubernetesApi;
use super::*;
use axum::extract::State;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_api::seams::Net;
use rarog_api::seams::real::{TcpNet, seams};
use rarog_api::server::serve;
use rarog_model::state::ClusterState;
use rarog_testkit::Scratch;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(30);
const PROGRAM: &str = "stream S = A .from(broker, topic: \"a\") .emit(n)";

/// Objects by `plural/name`, and the changes to them. A resource version is a number of events.
#[derive(Default)]
struct FakeServer {
    objects: BTreeMap<String, Value>,
    events: Vec<(String, Value)>,
    /// The code of the error event that ends each watch of `PipelineGroup`s.
    watch_error: Option<u16>,
    /// The `Retry-After` of the next response.
    throttles: Option<u64>,
    requests: Vec<Instant>,
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else { return *target = patch.clone() };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        match value {
            Value::Null => _ = target.as_object_mut().unwrap().remove(name),
            value => merge(&mut target[name], value),
        }
    }
}

impl FakeServer {
    fn patch(&mut self, key: &str, patch: &Value) {
        let version = self.events.len() + 1;
        let new =
            || json!({"metadata": {"name": key.split('/').nth(1), "uid": format!("uid-{version}"), "generation": 0}});
        let object = self.objects.entry(key.into()).or_insert_with(new);
        merge(object, patch);
        let metadata = &mut object["metadata"];
        metadata["resourceVersion"] = version.to_string().into();
        metadata["generation"] =
            (metadata["generation"].as_u64().unwrap() + u64::from(patch["spec"].is_object())).into();
        let is_final = metadata["deletionTimestamp"].is_string() && metadata["finalizers"][0].is_null();
        let object = object.clone();
        if is_final {
            self.objects.remove(key);
        }
        self.events
            .push((key.into(), json!({"type": if is_final { "DELETED" } else { "MODIFIED" }, "object": object})));
    }
}

async fn respond(State(server): State<Arc<Mutex<FakeServer>>>, method: Method, uri: Uri, body: Bytes) -> Response {
    let key = uri.path().split_once("/namespaces/test/").unwrap().1.trim_end_matches("/status");
    if let Some((_, version)) = uri.query().and_then(|query| query.split_once("&resourceVersion=")) {
        sleep(Duration::from_millis(50)).await;
        let server = server.lock();
        let events = server.events[version.parse().unwrap()..].iter().filter(|(of, _)| of.starts_with(key));
        let error = server.watch_error.filter(|_| key == "pipelinegroups");
        let error = error.map(|code| json!({"type": "ERROR", "object": {"code": code}}));
        return error
            .iter()
            .chain(events.map(|(_, event)| event))
            .map(|event| format!("{event}\n"))
            .collect::<String>()
            .into_response();
    }
    let mut server = server.lock();
    server.requests.push(Instant::now());
    if let Some(seconds) = server.throttles.take() {
        return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", seconds.to_string())]).into_response();
    }
    if !key.contains('/') {
        let items: Vec<&Value> =
            server.objects.iter().filter(|(of, _)| of.starts_with(key)).map(|(_, item)| item).collect();
        return axum::Json(json!({"metadata": {"resourceVersion": server.events.len().to_string()}, "items": items}))
            .into_response();
    }
    let patch: Value = serde_json::from_slice(&body).unwrap_or_default();
    let seen = &patch["metadata"]["resourceVersion"];
    match server.objects.get(key) {
        None if !key.starts_with("leases") => return StatusCode::NOT_FOUND.into_response(),
        Some(object) if seen.is_string() && *seen != object["metadata"]["resourceVersion"] => {
            return StatusCode::CONFLICT.into_response();
        }
        Some(_) if patch["metadata"].get("resourceVersion").is_some_and(Value::is_null) => {
            return StatusCode::UNPROCESSABLE_ENTITY.into_response();
        }
        _ if method == Method::PATCH => server.patch(key, &patch),
        _ => {}
    }
    axum::Json(server.objects.get(key)).into_response()
}

struct Bench {
    server: Arc<Mutex<FakeServer>>,
    pod: CoordinatorPod,
    coordinator: Coordinator,
    rest: Router,
    _serving: watch::Sender<bool>,
    _folder: Scratch,
}

impl Bench {
    async fn start() -> Bench {
        let folder = Scratch::new("controller");
        let token = folder.join("token");
        std::fs::write(&token, "token").unwrap();
        let server = Arc::new(Mutex::new(FakeServer::default()));
        server.lock().patch("statefulsets/set", &json!({"spec": {"replicas": 1, "serviceName": "peers"}}));
        let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.address().unwrap());
        let (serving, stopped) = watch::channel(false);
        tokio::spawn(serve(
            listener,
            Router::new().fallback(respond).with_state(server.clone()),
            stopped,
            Duration::ZERO,
        ));
        let api =
            KubernetesApi::new(rarog_api::http_client::HttpClient::new(Arc::new(TcpNet)), url, token, "test".into());
        let pod =
            CoordinatorPod { api, name: "set-0".into(), set: "set".into(), node: 1, worker_selector: "worker".into() };
        let mut rest = Router::new();
        let config = CoordinatorConfig::alone("127.0.0.1:0");
        let coordinator = Coordinator::start_with(config, seams(&folder.join("raft")).unwrap(), |own| {
            rest = own.clone();
            own
        });
        let coordinator = coordinator.await.unwrap();
        Bench { server, pod, coordinator, rest, _serving: serving, _folder: folder }
    }

    /// Runs a controller until `test` has ended.
    async fn controlled(&self, test: impl Future<Output = ()>) {
        tokio::select! {
            () = self.pod.run(&self.coordinator, self.rest.clone(), ApiKeys::none()) => panic!("the controller has ended"),
            () = test => {}
        }
    }

    fn state(&self) -> Arc<ClusterState> {
        self.coordinator.consensus().state()
    }

    fn host(&self) -> String {
        self.state().connectors["broker"].spec.params["host"].clone()
    }

    fn resource(&self, name: &str) -> Value {
        self.server.lock().objects.get(&format!("pipelinegroups/{name}")).cloned().unwrap_or_default()
    }

    fn patch(&self, name: &str, patch: Value) {
        self.server.lock().patch(&format!("pipelinegroups/{name}"), &patch);
    }

    fn delete(&self, name: &str) {
        self.patch(name, json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}));
    }

    async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition() {
            assert!(Instant::now() < deadline, "timed out: {what}; {:#?}", self.server.lock().objects);
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Applies a generation, and returns the message of its refusal. There are no workers, so no group is ever ready.
    async fn apply(&self, name: &str, spec: Value) -> Option<String> {
        self.patch(name, json!({"spec": spec}));
        let generation = self.resource(name)["metadata"]["generation"].clone();
        self.until("the status", || self.resource(name)["status"]["observedGeneration"] == generation).await;
        self.refusal(name)
    }

    fn refusal(&self, name: &str) -> Option<String> {
        let ready = &self.resource(name)["status"]["conditions"][0];
        (ready["reason"] == "NotApplied").then(|| ready["message"].as_str().unwrap().into())
    }
}

/// Another host may lose the input that waits at the old one.
fn spec(source: &str, host: &str) -> Value {
    json!({"keep_state": false, "pipelines": [{"name": "p", "source": source}], "connectors": [{"name": "broker", "type": "mqtt", "params": {"host": host}}]})
}

#[tokio::test]
async fn generation_is_applied_entirely_or_not_at_all() {
    let bench = Bench::start().await;
    let test = async {
        assert_eq!(bench.apply("g", spec(PROGRAM, "first")).await, None);
        let groups = bench.state().groups.clone();
        let mut with_secret = spec(PROGRAM, "second");
        let other =
            json!({"name": "other", "type": "mqtt", "secret_params": {"password": {"name": "login", "key": "k"}}});
        with_secret["connectors"].as_array_mut().unwrap().push(other);
        for (spec, cause) in [(spec("stream S = A .emit(n: summ(n))", "second"), "summ"), (with_secret, "Secret login")]
        {
            let refusal = bench.apply("g", spec).await.unwrap();
            assert!(refusal.contains(cause), "{refusal}");
            assert_eq!(
                (bench.host(), bench.state().connectors.len(), &bench.state().groups),
                ("first".into(), 1, &groups)
            );
        }
        bench.server.lock().patch("secrets/login", &json!({"data": {"k": "aHVzaA=="}}));
        bench.until("the retry", || bench.refusal("g").is_none()).await;
        assert_eq!(
            (bench.host(), &*bench.state().connectors["other"].spec.params["password"]),
            ("second".into(), "hush")
        );
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn generation_that_loses_input_is_refused_by_default() {
    let bench = Bench::start().await;
    let test = async {
        assert_eq!(bench.apply("g", spec(PROGRAM, "first")).await, None);
        let mut edit = spec(PROGRAM, "second");
        edit["keep_state"].take();
        assert!(bench.apply("g", edit).await.unwrap().contains("would be lost"));
        assert_eq!(bench.host(), "first");
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn resources_cannot_overwrite_each_others_connector() {
    let bench = Bench::start().await;
    let test = async {
        assert_eq!(bench.apply("north", spec(PROGRAM, "north")).await, None);
        let refusal = bench.apply("south", spec(PROGRAM, "south")).await.unwrap();
        assert!(refusal.contains("the PipelineGroup north defines connector broker differently"), "{refusal}");
        assert_eq!((bench.host(), bench.state().groups.len()), ("north".into(), 1));
        assert_eq!(bench.apply("south", spec(PROGRAM, "north")).await, None);
        assert!(bench.apply("north", spec(PROGRAM, "shared")).await.is_some());
        assert_eq!(bench.apply("south", spec(PROGRAM, "shared")).await, None);
        bench.until("the retry", || bench.refusal("north").is_none()).await;
        assert_eq!(bench.host(), "shared");
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn refused_edit_keeps_the_connector_of_its_running_generation() {
    let bench = Bench::start().await;
    let test = async {
        for name in ["north", "south"] {
            assert_eq!(bench.apply(name, spec(PROGRAM, "old")).await, None);
        }
        let broken = spec("stream S = A .emit(n: summ(n))", "new");
        let mut renamed = broken.clone();
        renamed["connectors"][0]["name"] = json!("renamed");
        for (index, edit) in [broken, renamed].into_iter().enumerate() {
            assert!(bench.apply("south", edit).await.is_some());
            let program = format!("{PROGRAM}\n# {index}");
            let refusal = bench.apply("north", spec(&program, "new")).await.unwrap();
            assert!(refusal.contains("south uses connector broker, and its own edit is not applied"), "{refusal}");
            assert_eq!(bench.host(), "old");
        }
        bench.apply("south", spec(PROGRAM, "new")).await;
        bench.until("the retry", || ["north", "south"].iter().all(|name| bench.refusal(name).is_none())).await;
        assert_eq!(bench.host(), "new");
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn groups_are_deleted_without_finalizers() {
    let bench = Bench::start().await;
    let id = |name| bench.state().group_named(name).map(|(id, _)| id);
    let create = async {
        bench.patch(
            "upgraded",
            json!({"metadata": {"finalizers": ["other", "rarog.dev/set"]}, "spec": spec(PROGRAM, "a")}),
        );
        bench.patch(
            "foreign",
            json!({"metadata": {"annotations": {"rarog.dev/coordinators": "theirs"}}, "spec": spec(PROGRAM, "a")}),
        );
        for name in ["watched", "missed", "restored"] {
            assert_eq!(bench.apply(name, spec(PROGRAM, "a")).await, None);
        }
        bench.until("the finalizer", || bench.resource("upgraded")["metadata"]["finalizers"] == json!(["other"])).await;
        bench.delete("watched");
        assert!(bench.resource("watched").is_null());
        bench.until("the deletion", || id("watched").is_none()).await;
    };
    bench.controlled(create).await;
    let restored = id("restored");
    bench.delete("missed");
    bench.delete("restored");
    bench.patch("restored", json!({"spec": spec(PROGRAM, "a")}));
    bench.controlled(bench.until("the missed deletion", || id("missed").is_none())).await;
    assert_eq!((id("restored"), id("foreign"), id("upgraded").is_some()), (restored, None, true));
}

#[tokio::test]
async fn uninstalling_releases_resources_to_the_next_installation() {
    let bench = Bench::start().await;
    let ready = || bench.resource("g")["status"]["conditions"][0]["status"].clone();
    let test = async {
        bench.apply("g", spec(PROGRAM, "a")).await;
        let owner = |server: &FakeServer| {
            Some(server.objects.get("leases/set-leader")?["metadata"]["ownerReferences"][0]["uid"].clone())
        };
        bench.until("the Lease", || owner(&bench.server.lock()) == Some("uid-1".into())).await;
        bench.pod.release_resources().await;
        // A later resource shows that the controller has seen the release.
        bench.apply("later", spec(PROGRAM, "a")).await;
        assert_eq!((ready(), bench.state().groups.len()), ("Unknown".into(), 2));
        bench.server.lock().patch("statefulsets/set", &json!({"metadata": {"uid": "reinstalled"}}));
        bench.until("the claim", || ready() == "False").await;
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn failing_watches_fall_back_to_lists() {
    let bench = Bench::start().await;
    let test = async {
        for code in [410, 500] {
            bench.server.lock().watch_error = Some(code);
            assert_eq!(bench.apply("g", spec(PROGRAM, &code.to_string())).await, None);
        }
    };
    bench.controlled(test).await;
}

#[tokio::test]
async fn no_request_is_sent_before_retry_after() {
    let bench = Bench::start().await;
    bench.server.lock().throttles = Some(1);
    let get = async || bench.pod.api.get::<Value>(KubernetesKind::StatefulSets, "set").await;
    assert!(matches!(get().await, Err(KubernetesError::Refused(StatusCode::TOO_MANY_REQUESTS, _))));
    while let Err(error) = get().await {
        let KubernetesError::Throttled(left) = error else { panic!("{error}") };
        sleep(left).await;
    }
    let requests = bench.server.lock().requests.clone();
    assert!(matches!(requests[..], [first, second] if second - first >= Duration::from_secs(1)), "{requests:?}");
}
