//! Outputs that a webhook refuses are retried, or reported and replayable.

use super::{TIMEOUT, apply, inject, recovering, start_cluster, wait_for};
use crate::live::cluster::commands::{rarog, try_rarog};
use crate::live::directory::Directory;
use rarog_testkit::cluster::{Cluster, wait_until};
use rarog_testkit::web::{HttpMessage, Web};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The documented number of attempts for errors that are not retried indefinitely.
const ATTEMPTS: usize = 8;

fn connector(name: &str, web: &Web) -> String {
    format!("connector {name} = http(url: \"http://127.0.0.1:{}\")\n", web.port)
}

/// Returns the exit code of `rarog status`, and whether its `list` has the check `undeliverable`.
fn status(cluster: &Cluster, list: &str) -> (i32, bool) {
    let (code, output, _) = try_rarog(cluster, &["status", "--json"]);
    let status: Value = serde_json::from_str(&output).unwrap();
    (code, status[list].as_array().into_iter().flatten().any(|finding| finding["check"] == "undeliverable"))
}

fn dead_letters(cluster: &Cluster) -> usize {
    rarog(cluster, &["dlq", "show", "p", "--json"]).matches("\"undeliverable\"").count()
}

#[needs(Mosquitto)]
#[test]
fn one_refused_output_is_a_warning() {
    let web = Web::start(0, |number| if number == 5 { "422 Unprocessable" } else { "200 OK" });
    let cluster = start_cluster(1);
    apply(&cluster, &(connector("hook", &web) + "stream S = E .emit(n) .to(hook)"), &["--wait"]);
    inject(&cluster, 0..100);
    web.wait_until(TIMEOUT, |requests| requests.len() == 100);
    wait_for("a warning", (0, true), || status(&cluster, "warnings"));
}

#[needs(Mosquitto)]
#[test]
fn sink_that_denies_everything_for_a_minute_is_a_problem_until_it_accepts() {
    let (web, is_up) = recovering("401 Unauthorized", "200 OK");
    let cluster = start_cluster(1);
    let stream = "stream S = E .partition_by(n) .alarm(when: n % 50 == 0) .emit(n) .to(hook)";
    apply(&cluster, &(connector("hook", &web) + stream), &["--wait"]);
    let began = Instant::now();
    inject(&cluster, 0..1000);
    wait_until("dead letters", 2 * TIMEOUT, || {
        sleep(Duration::from_millis(500));
        (dead_letters(&cluster) == 20).then_some(())
    });
    assert!(began.elapsed() >= Duration::from_secs(60));
    wait_for("a problem", (1, true), || status(&cluster, "problems"));
    is_up.store(true, Ordering::SeqCst);
    inject(&cluster, [1000]);
    wait_for("only a warning", (0, true), || status(&cluster, "warnings"));
}

#[needs(Mosquitto)]
#[test]
fn replay_repeats_the_requests_of_the_refusing_sink_only() {
    let web = Web::start(0, |number| if number < 6 { "400 Bad Request" } else { "200 OK" });
    let other = Web::start(0, |_| "200 OK");
    let mut cluster = start_cluster(1);
    let stream = r#"stream S = E .remember(seen: (prev(seen) ?? 0) + 1) .emit(n, seen) .to(other)
        .to(hook, path: "room/{n}", headers: {"Title": f"room {n}"}, body: f"{n} is warm")"#;
    apply(&cluster, &(connector("hook", &web) + &connector("other", &other) + stream), &["--wait"]);
    inject(&cluster, 0..3);
    wait_for("dead letters", 3, || dead_letters(&cluster));
    cluster.workers[0].stop();
    cluster.workers[0].launch();
    rarog(&cluster, &["status", "--wait"]);
    wait_for("a warning after the restart", (0, true), || status(&cluster, "warnings"));

    // The first replay is refused too, which must not lose the outputs.
    for (code, requests, left) in [(1, 6, 3), (0, 9, 0)] {
        let replay = try_rarog(&cluster, &["dlq", "replay", "p", "--reason", "undeliverable"]);
        assert_eq!((replay.0, web.requests().len()), (code, requests), "{replay:?}");
        wait_for("dead letters", left, || dead_letters(&cluster));
    }
    let content = |request: &HttpMessage| {
        assert!(request.headers.contains("rarog-id:"), "{request:?}");
        json!([request.start_line, request.headers.lines().collect::<BTreeSet<_>>(), request.body])
    };
    let requests: Vec<Value> = web.requests().iter().map(content).collect();
    assert_eq!(requests[6..], requests[..3]);
    inject(&cluster, [3]);
    wait_for("the other sink", json!([1, 2, 3, 4]), || {
        other.requests().iter().map(|request| request.json()["seen"].take()).collect()
    });
}

#[test]
fn only_gateway_errors_are_retried_beyond_the_limit() {
    let directory = Directory::new();
    directory.write("in.jsonl", "{\"n\":1}\n");
    let servers = ["500 Oops", "502 Bad Gateway", "503 Busy", "504 Gateway Timeout"]
        .map(|status| Web::start(0, move |number| if number < ATTEMPTS { status } else { "200 OK" }));
    let connectors: String =
        ["a", "b", "c", "d"].iter().zip(&servers).map(|(name, web)| connector(name, web)).collect();
    let streams =
        "connector log = file(path: \"DIR/in.jsonl\")\nstream S = E .from(log) .emit(n) .to(a) .to(b) .to(c) .to(d)";
    directory.run(&(connectors + streams), "");
    assert_eq!(servers.map(|web| web.requests().len()), [ATTEMPTS, ATTEMPTS + 1, ATTEMPTS + 1, ATTEMPTS + 1]);
    directory.assert_dead(&[("undeliverable", "answered 500")]);
}

#[needs(Mosquitto)]
#[test]
fn alert_gives_up_on_500_and_the_pipeline_still_accepts_events() {
    let web = Web::start(0, |number| if number < ATTEMPTS { "500 Oops" } else { "200 OK" });
    let cluster = start_cluster(1);
    let program =
        format!("stream S = E .alert(webhook: \"http://127.0.0.1:{}\", message: \"{{n}}\") .emit(n)", web.port);
    apply(&cluster, &program, &["--wait"]);
    inject(&cluster, [1]);
    wait_for("dead letters", 1, || dead_letters(&cluster));
    // No output is pending, so the outage is over.
    wait_for("status", json!("running"), || super::placement(&cluster)["status"].take());
    inject(&cluster, [2]);
    web.wait_until(TIMEOUT, |requests| requests.len() > ATTEMPTS);
    assert_eq!(web.requests()[ATTEMPTS].json()["text"], "2");
    wait_for("only a warning", (0, true), || status(&cluster, "warnings"));
}
