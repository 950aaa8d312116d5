//! Tests for requests that are forwarded to workers: injected events and operator graphs.

use super::*;
use crate::compile::ProgramCompiler;
use axum::routing::{get, post};
use axum::{Extension, http};
use rarog_testkit::ports::free_port;
use serde_json::json;

type SeenRequests = Arc<Mutex<Vec<(String, HeaderMap, Value)>>>;

/// Starts a fake worker API that records requests, and returns 500 for events of type `Bad`.
async fn worker(seen: SeenRequests) -> String {
    async fn events(
        Extension(seen): Extension<SeenRequests>,
        uri: http::Uri,
        headers: HeaderMap,
        Json(body): Json<Value>,
    ) -> Response {
        let is_bad = body["event_type"] == "Bad";
        seen.lock().push((uri.path().to_owned(), headers, body));
        if is_bad {
            return json_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                json!({"error": "no such event", "code": "engine_error"}),
            );
        }
        json_response(StatusCode::OK, json!({"accepted": true, "output_events": []}))
    }
    async fn batch(Extension(seen): Extension<SeenRequests>, uri: http::Uri, Json(body): Json<Value>) -> Json<Value> {
        let events = body["events"].as_array().map_or(0, Vec::len);
        seen.lock().push((uri.path().to_owned(), HeaderMap::new(), body));
        Json(json!({"accepted": events, "output_events": [{"event_type": "Out"}], "processing_time_us": 1}))
    }
    let graph = || async { Json(json!({"nodes": [], "edges": [], "sources": [0], "sinks": []})) };
    let router = Router::new()
        .route("/api/v1/pipelines/{id}/events", post(events))
        .route("/api/v1/pipelines/{id}/events-batch", post(batch))
        .route("/api/v1/pipelines/{id}/topology", get(graph))
        .layer(Extension(seen));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}")
}

async fn with_worker() -> (Cluster, SeenRequests) {
    let cluster = Cluster::with_workers(0);
    let seen = SeenRequests::default();
    cluster.worker("w", &worker(seen.clone()).await, 1);
    (cluster, seen)
}

#[tokio::test]
async fn injected_event_follows_routes() {
    let (cluster, seen) = with_worker().await;
    cluster.post("/connectors", broker()).await;
    let pipelines = ["first", "second", "third"].map(|name| json!({"name": name, "source": PROGRAM}));
    let route = |to: &str, types: Value| json!({"from_pipeline": "_external", "to_pipeline": to, "event_types": types});
    let routes = [route("second", json!(["Sensor*"])), route("third", json!(["Sensor1", "Login"]))];
    let made = cluster.post("/pipeline-groups", json!({"name": "g", "pipelines": pipelines, "routes": routes})).await;
    assert_eq!(made.status, 201, "{made:?}");
    for (event_type, target) in [("SensorReading", 1), ("Sensor1", 1), ("Login", 2), ("Logins", 0), ("Other", 0)] {
        let event = json!({"event_type": event_type, "fields": {"a": 1}});
        let mut request = request("POST", "/pipeline-groups/g/inject", Some(event.clone()));
        request.headers_mut().insert("traceparent", "00-1-2-01".parse().expect("a valid header value"));
        let answer = cluster.send(request).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        let placement = &made.body["placements"][target];
        assert_eq!((&answer.body["routed_to"], &answer.body["worker_id"]), (&placement["pipeline_name"], &json!("w")));
        let is_read = event_type == "SensorReading";
        assert_eq!(answer.body["worker_response"], json!({"accepted": is_read, "output_events": []}));
        assert_eq!(answer.body["refused"][0]["reason"] == "unread_type", !is_read);
        let (path, headers, body) = seen.lock().pop().expect("the worker was asked");
        assert_eq!(path, format!("/api/v1/pipelines/{}/events", placement["pipeline_id"].as_str().expect("an id")));
        assert_eq!(
            (&headers["x-api-key"], &headers["traceparent"]),
            (&http::HeaderValue::from_static("worker-key"), &http::HeaderValue::from_static("00-1-2-01"))
        );
        assert_eq!(body, event);
    }
}

#[tokio::test]
async fn worker_failure_returns_bad_gateway() {
    let (cluster, _) = with_worker().await;
    let group = cluster.deploy("g").await;
    let inject = format!("/pipeline-groups/{group}/inject");
    let bad = cluster.post(&inject, json!({"event_type": "Bad", "fields": {}})).await;
    assert_eq!((bad.status, &bad.body["code"]), (502, &json!("routing_failed")));
    assert!(bad.text.contains("500: no such event"), "{}", bad.text);
    let unknown = cluster.post("/pipeline-groups/nobody/inject", json!({"event_type": "A"})).await;
    assert_eq!(unknown.status, 404);
    // A closed port.
    cluster.worker("w", &format!("http://127.0.0.1:{}", free_port()), 1);
    let gone = cluster.post(&inject, json!({"event_type": "A"})).await;
    assert_eq!((gone.status, &gone.body["code"]), (502, &json!("routing_failed")));
    cluster.call("DELETE", "/workers/w", None).await;
    let gone = cluster.post(&inject, json!({"event_type": "A"})).await;
    assert_eq!(gone.status, 502, "all workers are dead: {gone:?}");
}

#[tokio::test]
async fn replicas_are_chosen_by_key_or_round_robin() {
    let (cluster, seen) = with_worker().await;
    cluster.post("/connectors", broker()).await;
    let pipeline = json!({"name": "p", "source": PROGRAM, "replicas": 3, "partition_key": "k"});
    cluster.post("/pipeline-groups", json!({"name": "g", "pipelines": [pipeline]})).await;
    cluster
        .post("/pipeline-groups", json!({"name": "h", "pipelines": [{"name": "p", "source": PROGRAM, "replicas": 3}]}))
        .await;
    let mut by_key = std::collections::BTreeMap::new();
    for turn in 0..60 {
        let key = format!("k{}", turn % 10);
        let answer = cluster.post("/pipeline-groups/g/inject", json!({"event_type": "A", "fields": {"k": key}})).await;
        let replica = answer.body["routed_to"].as_str().expect("a name").to_owned();
        assert_eq!(by_key.entry(key).or_insert_with(|| replica.clone()), &replica, "a key stays where it is");
    }
    let used: std::collections::BTreeSet<_> = by_key.values().collect();
    assert_eq!(used.len(), 3, "keys are spread: {by_key:?}");
    let mut turns = Vec::new();
    for _ in 0..3 {
        let answer = cluster.post("/pipeline-groups/h/inject", json!({"event_type": "A"})).await;
        turns.push(answer.body["routed_to"].as_str().expect("a name").to_owned());
    }
    turns.sort();
    assert_eq!(turns, ["p#0", "p#1", "p#2"]);
    assert_eq!(seen.lock().len(), 63);
}

#[tokio::test]
async fn group_with_keyed_replicas_is_not_edited_before_their_merge() {
    let (cluster, _) = with_worker().await;
    cluster.deploy("g").await;
    let state = cluster.state();
    let (id, group) = state.group_named("g").expect("it is deployed");
    let mut spec = group.spec.clone();
    (spec.pipelines[0].replicas, spec.pipelines[0].partition_key) = (2, Some("k".into()));
    let rescaled = [spec.pipelines[0].name.clone()].into();
    let deployment = rarog_model::command::Deployment::new(id, spec, group.facts.clone());
    cluster.fake.apply(rarog_model::command::Deployment { replace: true, rescaled, ..deployment }.into());
    cluster.fake.run_all();
    assert_eq!(cluster.state().groups[&id].pipelines.len(), 3, "one that runs, and two that wait for it");
    let name = &group.spec.pipelines[0].name;
    let answer = cluster.call("PUT", &format!("/pipelines/g/{name}/replicas"), Some(json!({"replicas": 3}))).await;
    assert!(answer.status == 409 && answer.text.contains("must be merged first"), "{answer:?}");
    for key in cluster.state().groups[&id].pipelines.keys() {
        let refusal = ProgramCompiler::default().order(&cluster.state(), key).expect_err("it gets no order");
        assert!(refusal.contains("must be merged first") || refusal.contains("has no placement"), "{refusal}");
    }
}

#[tokio::test]
async fn operator_graph_is_proxied() {
    let (cluster, _) = with_worker().await;
    let group = cluster.deploy("g").await;
    let graph = cluster.get(&format!("/pipeline-groups/{group}/topology")).await;
    assert_eq!((graph.status, &graph.body["sources"]), (200, &json!([0])));
    let key = only_key(&cluster);
    let phase = Phase::Failed { reason: "it panicked".into() };
    cluster.fake.apply(Change::Report { pipeline: key, epoch: 1, worker: WorkerId::new("w"), phase, note: None });
    let empty = cluster.get(&format!("/pipeline-groups/{group}/topology")).await;
    assert_eq!(empty.body, json!({"nodes": [], "edges": [], "sources": [], "sinks": []}));
    assert_eq!(cluster.get("/pipeline-groups/nobody/topology").await.status, 404);
}

#[tokio::test]
async fn batch_is_split_by_pipeline() {
    let (cluster, seen) = with_worker().await;
    cluster.post("/connectors", broker()).await;
    let source = "stream OfA = A.emit(i)\nstream OfB = B.emit(i)\n";
    let pipelines = ["first", "second"].map(|name| json!({"name": name, "source": source}));
    let routes = json!([{"from_pipeline": "_external", "to_pipeline": "second", "event_types": ["B"]}]);
    let spec = json!({"name": "g", "pipelines": pipelines, "routes": routes});
    assert_eq!(cluster.post("/pipeline-groups", spec).await.status, 201);
    let text = "# three events\nA { i: 1 }\n@5s B { i: 2 }\nnonsense\nA { i: 3 }\n";
    let answer = cluster.post("/pipeline-groups/g/inject-batch", json!({"events_text": text})).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!((&answer.body["events_sent"], &answer.body["events_failed"]), (&json!(3), &json!(1)));
    assert_eq!(answer.body["output_events"], json!([{"event_type": "Out"}, {"event_type": "Out"}]));
    assert!(answer.body["errors"][0].as_str().is_some_and(|error| error.starts_with("line 4: ")), "{answer:?}");
    let bodies: Vec<Value> = seen.lock().iter().map(|(_, _, body)| body["events"].clone()).collect();
    let event = |event_type: &str, i: u32| json!({"event_type": event_type, "fields": {"i": i}});
    assert_eq!(bodies, [json!([event("A", 1), event("A", 3)]), json!([event("B", 2)])]);
    let empty = cluster.post("/pipeline-groups/g/inject-batch", json!({"events_text": ""})).await;
    assert_eq!((empty.status, &empty.body["events_sent"]), (200, &json!(0)));
    cluster.call("DELETE", "/workers/w", None).await;
    let gone = cluster.post("/pipeline-groups/g/inject-batch", json!({"events_text": text})).await;
    assert_eq!((gone.status, &gone.body["code"]), (502, &json!("routing_failed")));
}

#[tokio::test]
async fn logs_are_streamed_unbuffered() {
    let cluster = Cluster::with_workers(0);
    let seen = Arc::new(tokio::sync::Notify::new());
    let logs = {
        let seen = seen.clone();
        // The second chunk is sent only after the client has read the first.
        move || {
            let chunks = futures_util::stream::unfold((0, seen.clone()), |(number, seen)| async move {
                if number == 1 {
                    seen.notified().await;
                }
                (number < 2)
                    .then(|| (Ok::<_, std::convert::Infallible>(format!("data: {number}\n\n")), (number + 1, seen)))
            });
            async { Body::from_stream(chunks) }
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let router = Router::new().route("/api/v1/pipelines/{id}/logs", get(logs));
    tokio::spawn(async move { axum::serve(listener, router).await });
    cluster.worker("w", &format!("http://{address}"), 1);
    cluster.deploy("g").await;
    let name = cluster.get("/pipeline-groups/g").await.body["placements"][0]["pipeline_name"].clone();
    let path = format!("/pipelines/g/{}/logs", name.as_str().expect("a name"));
    let response = cluster.app.clone().oneshot(request("GET", &path, None)).await.expect("the request succeeds");
    assert_eq!(response.status().as_u16(), 200);
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let mut body = response.into_body();
    let mut next_chunk =
        async || body.frame().await.expect("there is more").expect("the data is intact").into_data().expect("data");
    assert_eq!(next_chunk().await, "data: 0\n\n");
    seen.notify_one();
    assert_eq!(next_chunk().await, "data: 1\n\n");
    assert_eq!(cluster.get("/pipelines/g/nobody/logs").await.status, 404);
}
