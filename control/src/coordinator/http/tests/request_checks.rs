//! Tests for the request middleware: error format, API keys, limits and CORS.

use super::*;
use rarog_model::state::WorkerStatus;
use serde_json::json;

/// Asserts that a response is an error in the standard format.
#[track_caller]
fn assert_error(response: &TestResponse, status: u16, what: &str) {
    assert_eq!(response.status, status, "{what}: {response:?}");
    let error = &response.body["error"];
    let code = &response.body["code"];
    assert!(error.as_str().is_some_and(|it| !it.is_empty()) && code.is_string(), "{what}: {}", response.text);
}

#[tokio::test]
async fn errors_share_one_format() {
    let cluster = Cluster::with_workers(0);
    for (method, path, status) in [
        ("GET", "//", 404),
        ("GET", "//nothing/here", 404),
        ("GET", "/nothing", 404),
        ("POST", "/topology", 405),
        ("PATCH", "/connectors", 405),
        ("POST", "//health", 405),
        ("GET", "/connectors/%FF", 400),
        ("GET", "/workers?limit=%FF", 400),
        ("POST", "/models", 501),
        ("GET", "/pipeline-groups/g/dlq", 404),
        ("POST", "/rescale", 501),
        ("POST", "/pipeline/generate", 501),
        ("GET", "//auth/login", 501),
        ("GET", "//api/v1/playground/run", 501),
        ("POST", "//raft/write", 501),
    ] {
        assert_error(&cluster.call(method, path, None).await, status, &format!("{method} {path}"));
    }
}

#[tokio::test]
async fn invalid_bodies_are_rejected() {
    let cluster = Cluster::with_workers(1);
    let send = |content_type: Option<&'static str>, body: Vec<u8>| {
        let mut request = Request::post(format!("{CLUSTER_BASE}/connectors"));
        if let Some(content_type) = content_type {
            request = request.header("content-type", content_type);
        }
        cluster.send(request.body(Body::from(body)).expect("a valid request"))
    };
    let json_type = Some("application/json");
    for (content_type, body, status) in [
        (None, b"{}".to_vec(), 415),
        (Some("text/plain"), b"{}".to_vec(), 415),
        (json_type, vec![], 400),
        (json_type, b"{".to_vec(), 400),
        (json_type, b"[]".to_vec(), 400),
        (json_type, b"\xff\xfe".to_vec(), 400),
        (json_type, b"{\"name\": \"a\", \"connector_type\": null}".to_vec(), 400),
        (json_type, "[".repeat(100_000).into_bytes(), 400),
        (json_type, vec![b' '; 1 << 20], 400),
        (json_type, vec![b' '; (1 << 20) + 1], 413),
        (Some("application/json; charset=utf-8"), broker().to_string().into_bytes(), 201),
    ] {
        let response = send(content_type, body).await;
        if status == 201 {
            assert_eq!(response.status, 201, "{response:?}");
        } else {
            assert_error(&response, status, &format!("{content_type:?}"));
        }
        assert!(status != 413 || response.text.contains("1048576 bytes"), "{}", response.text);
    }
    // A streamed body without `Content-Length`.
    let chunks = [(); 3].map(|()| Ok::<_, std::io::Error>(vec![b' '; 1 << 19]));
    let chunks = futures_util::stream::iter(chunks);
    let request = Request::post(format!("{CLUSTER_BASE}/connectors")).header("content-type", "application/json");
    assert_error(
        &cluster.send(request.body(Body::from_stream(chunks)).expect("a valid request")).await,
        413,
        "a stream",
    );
}

#[tokio::test]
async fn all_endpoints_reject_malformed_json() {
    let cluster = Cluster::with_workers(1);
    let group = cluster.deploy("g").await;
    for path in [
        "/workers/register",
        "/workers/worker-1/heartbeat",
        "/workers/nobody/drain",
        "/pipeline-groups",
        "/connectors",
        "/validate",
        "/pipeline/graph",
        &format!("/pipelines/{group}/p/migrate"),
        &format!("/pipeline-groups/{group}/inject"),
    ] {
        for garbage in ["\u{0}", "nul", "{]", "[[[[", "{\"a\":1e999}", "\"text\"", "{\"name\":{\"name\":{}}}", "[1]"] {
            let request = Request::post(format!("{CLUSTER_BASE}{path}")).header("content-type", "application/json");
            let response = cluster.send(request.body(Body::from(garbage)).expect("a valid request")).await;
            // All fields of these requests are optional.
            let may_pass = path.ends_with("heartbeat") || path.ends_with("drain");
            let may_pass = may_pass && ["{\"a\":1e999}", "{\"name\":{\"name\":{}}}", "[1]"].contains(&garbage);
            if !may_pass {
                assert_error(&response, 400, &format!("{path} with {garbage}"));
            }
        }
    }
}

fn keyed(method: &str, path: &str, key: Option<&str>, body: Option<Value>) -> Request<Body> {
    let mut request = request(method, path, body);
    if let Some(key) = key {
        request.headers_mut().insert("x-api-key", key.parse().expect("a valid header value"));
    }
    request
}

#[tokio::test]
async fn api_keys_enforce_roles() {
    let file = r#"{"keys":[{"key":"v","role":"viewer"},{"key":"o","role":"operator"}]}"#;
    let keys = ApiKeys::none().with_admin("a").and_then(|keys| keys.with_json(file)).expect("valid keys");
    let cluster = Cluster::new(1, |rest| rest.keys = keys);
    for (method, path, body, [none, viewer, operator, admin]) in [
        ("GET", "//health", None, [200, 200, 200, 200]),
        ("GET", "//metrics", None, [200, 200, 200, 200]),
        ("GET", "/workers", None, [401, 200, 200, 200]),
        ("POST", "/validate", Some(json!({"source": ""})), [401, 200, 200, 200]),
        ("POST", "/connectors", Some(broker()), [401, 403, 201, 200]),
        ("DELETE", "/connectors/mqtt_1", None, [401, 403, 403, 200]),
        ("GET", "/nothing", None, [401, 404, 404, 404]),
    ] {
        for (key, status) in
            [(None, none), (Some("wrong"), none), (Some("v"), viewer), (Some("o"), operator), (Some("a"), admin)]
        {
            let response = cluster.send(keyed(method, path, key, body.clone())).await;
            assert_eq!(response.status, status, "{method} {path} with {key:?}");
            if [401, 403].contains(&status) {
                assert_error(&response, status, path);
                assert_eq!(response.body["code"], status.to_string());
            }
        }
    }
    let mut bearer = request("GET", "/workers", None);
    bearer.headers_mut().insert("authorization", "Bearer a".parse().expect("a valid header value"));
    assert_eq!(cluster.send(bearer).await.status, 401, "keys are accepted only in x-api-key");
}

#[tokio::test(start_paused = true)]
async fn writes_are_rate_limited() {
    let cluster = Cluster::new(1, |rest| rest.rate = RateLimit::new(1));
    let from = |peer: &str| {
        let mut request = request("POST", "/validate", Some(json!({"source": ""})));
        request.extensions_mut().insert(rarog_api::server::ClientAddress::new(peer));
        request
    };
    for status in [200, 200, 429] {
        assert_eq!(cluster.send(from("10.0.0.1:1000")).await.status, status);
    }
    let limited = cluster.send(from("10.0.0.1:2000")).await;
    assert_error(&limited, 429, "the port is ignored");
    assert_eq!((&limited.body["code"], &limited.body["retry_after_seconds"]), (&json!("rate_limited"), &json!(1)));
    assert_eq!(limited.headers["retry-after"], "1");
    assert_eq!(cluster.send(from("10.0.0.2:1000")).await.status, 200);
    assert_eq!(cluster.get("/workers").await.status, 200, "reads are not limited");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.send(from("10.0.0.1:1000")).await.status, 200);
}

#[tokio::test]
async fn cors_allows_only_listed_origins() {
    let from = |method: &str, origin: &str| {
        let mut request = request(method, "/workers", None);
        request.headers_mut().insert("origin", origin.parse().expect("a valid header value"));
        if method == "OPTIONS" {
            request.headers_mut().insert("access-control-request-method", "GET".parse().expect("a valid header value"));
        }
        request
    };
    for (allowed, origin, expected) in [
        (vec![], "http://a", None),
        (vec!["http://a".to_owned()], "http://a", Some("http://a")),
        (vec!["http://a".to_owned()], "http://b", None),
        (vec!["*".to_owned()], "http://b", Some("*")),
    ] {
        let keys = ApiKeys::none().with_admin("a").expect("a valid key");
        let cluster = Cluster::new(0, |rest| (rest.origins.allowed, rest.keys) = (allowed.clone(), keys));
        let response = cluster.send(from("GET", origin)).await;
        assert_eq!(response.status, 401);
        let header = response.headers.get("access-control-allow-origin").and_then(|it| it.to_str().ok());
        assert_eq!(header, expected, "{allowed:?} {origin}");
        let preflight = cluster.send(from("OPTIONS", origin)).await;
        assert_eq!(preflight.status, if expected.is_some() { 204 } else { 405 }, "{allowed:?} {origin}");
    }
}

#[tokio::test]
async fn no_forward_header_returns_leader_address() {
    let cluster = Cluster::with_workers(0);
    let direct = || {
        let mut request = request("GET", "/workers", None);
        request.headers_mut().insert("x-rarog-no-forward", "1".parse().expect("a valid header value"));
        request
    };
    assert_eq!(cluster.send(direct()).await.status, 200);
    let leader = Leadership { leader: Some(2), url: Some("http://c2:9100".into()), ..Leadership::default() };
    cluster.fake.leading.send_replace(leader);
    let response = cluster.send(direct()).await;
    assert_error(&response, 421, "a follower");
    assert_eq!(response.body["code"], "not_leader");
    assert!(response.text.contains("http://c2:9100"), "{}", response.text);
    assert_eq!(cluster.get("/workers").await.status, 200);
}

#[tokio::test]
async fn cross_origin_writes_and_dns_rebinding_are_blocked() {
    let cluster = Cluster::with_workers(1);
    let call = async |method: &str, path: &str, host: &str| {
        let mut request = request(method, path, None);
        for (name, value) in [("host", host), ("origin", "http://evil.example:9100")] {
            request.headers_mut().insert(name, value.parse().expect("a valid header value"));
        }
        cluster.send(request).await
    };
    for (method, path, host, status) in [
        ("POST", "/workers/worker-1/drain", "127.0.0.1:9100", 403),
        ("GET", "/workers", "127.0.0.1:9100", 200),
        ("GET", "/workers", "evil.example:9100", 403),
        ("GET", "//health", "evil.example:9100", 200),
    ] {
        let response = call(method, path, host).await;
        assert_eq!(response.status, status, "{method} {path} at {host}: {response:?}");
        assert!(status != 403 || response.body["code"] == "origin_not_allowed", "{response:?}");
    }
    assert_eq!(cluster.state().workers[&WorkerId::new("worker-1")].status, WorkerStatus::Ready);
}
