//! `.enrich` with real servers.

use crate::live::run::{TIMEOUT, run, stop};
use rarog_testkit::ports::free_port;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::redis::Redis;
use rarog_testkit::web::Web;
use rarog_testkit::{Broker, Observer, Publisher};
use serde_json::{Value, json};
use std::sync::Barrier;

/// Publishes `keys` in one message. Returns the key, name and status of the first `outputs` outputs, and the run's
/// stderr.
fn enriched(connector: &str, options: &str, keys: &[impl Into<Value> + Copy], outputs: usize) -> (Value, String) {
    let broker = Broker::start();
    let program = format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
connector names = {connector}
stream Named = Order .from(broker, topic: "in") .enrich(names, key: id, fields: [name], {options}) .to(broker, topic: "out")
"#,
        broker.port()
    );
    let process = run(&broker, "enrich", &program, &[]);
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish(
        "in",
        1,
        keys.iter().map(|&id| json!({"id": Into::<Value>::into(id)})).collect::<Value>().to_string(),
    );
    (observer.members(0..outputs, &["id", "name", "enrich_status"], TIMEOUT), stop(process, 0))
}

/// Starts a server that responds only once `requests` requests are pending.
fn barrier_server(requests: usize) -> (Web, String) {
    let port = free_port();
    let all = Barrier::new(requests);
    let web = Web::start(port, move |_| {
        all.wait();
        "200 OK\n\n{\"name\":\"x\"}"
    });
    (web, format!(r#"http(url: "http://127.0.0.1:{port}/names")"#))
}

#[needs(Mosquitto)]
#[test]
fn requests_are_concurrent_and_deduplicated() {
    let (web, connector) = barrier_server(3);
    let (outputs, _) = enriched(&connector, "cache_ttl: 1h, timeout: 1m", &[1, 2, 1, 3], 4);
    assert_eq!(outputs, json!([[1, "x", "ok"], [2, "x", "ok"], [1, "x", "cached"], [3, "x", "ok"]]));
    let mut requests: Vec<String> = web.requests().into_iter().map(|request| request.start_line).collect();
    requests.sort();
    assert_eq!(requests, [1, 2, 3].map(|key| format!("GET /names?key={key} HTTP/1.1")));
}

#[needs(Mosquitto)]
#[test]
fn whole_floats_are_sent_as_integers() {
    let (web, connector) = barrier_server(2);
    enriched(&connector, "timeout: 1m", &[1.0, 2.5], 2);
    let mut requests: Vec<String> = web.requests().into_iter().map(|request| request.start_line).collect();
    requests.sort();
    assert_eq!(requests, ["1", "2.5"].map(|key| format!("GET /names?key={key} HTTP/1.1")));
}

#[needs(Mosquitto)]
#[test]
fn timeout_uses_fallback() {
    let (_web, connector) = barrier_server(100);
    assert_eq!(enriched(&connector, r#"timeout: 200ms, fallback: "?""#, &[1], 1).0, json!([[1, "?", "timeout"]]));
}

#[needs(Mosquitto, Postgres)]
#[test]
fn out_of_order_responses_keep_output_order() {
    let server = Postgres::start();
    let query = "select 'n' || $1::int as name from pg_sleep($1::int / 10.0) where $1::int <> 2";
    let (outputs, _) = enriched(
        &format!(r#"database(url: "{}", query: "{query}")"#, server.url()),
        "timeout: 1m, fallback: null",
        &[4, 2, 1, 0],
        4,
    );
    assert_eq!(outputs, json!([[4, "n4", "ok"], [2, null, "error"], [1, "n1", "ok"], [0, "n0", "ok"]]));
}

#[needs(Mosquitto, Redis)]
#[test]
fn miss_without_fallback_is_dead_letter() {
    let server = Redis::start();
    server.command(&["HSET", "1", "name", "hash"]);
    server.command(&["SET", "3", r#"{"name":"text"}"#]);
    let (outputs, stderr) = enriched(&format!(r#"redis(url: "{}")"#, server.url()), "timeout: 1m", &[1, 2, 3], 2);
    assert_eq!(outputs, json!([[1, "hash", "ok"], [3, "text", "ok"]]));
    assert!(stderr.contains("dead letters no_answer: 1"), "{stderr}");
}
