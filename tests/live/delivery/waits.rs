//! An outage of a table's source, a server of `.enrich`, a webhook or a sink makes a pipeline wait.

use super::{TIMEOUT, apply, inject, publish, recovering, start_cluster, wait_for};
use crate::live::cluster::commands::{rarog, wait_for_status, wait_until_well};
use rarog_testkit::Observer;
use rarog_testkit::web::Web;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

#[needs(Mosquitto)]
#[test]
fn outputs_wait_for_outages_and_short_denials() {
    let cluster = start_cluster(1);
    let statuses = ["401 No", "403 No", "404 No", "405 No", "408 Slow", "429 Many", "503 Busy"];
    let servers = statuses.map(|status| recovering(status, "200 OK"));
    let mut program = String::from("stream In = E .from(mqtt_1, topic: \"in\")\n");
    for (number, (web, _)) in servers.iter().enumerate() {
        let url = format!("\"http://127.0.0.1:{}\"", web.port);
        program += &format!(
            "connector hook{number} = http(url: {url})\nstream Sent{number} = In .emit(n) .to(hook{number})\n\
             stream Alert{number} = In .alert(webhook: {url}, message: \"{{n}}\")\n"
        );
    }
    apply(&cluster, &program, &["--wait"]);
    publish(&cluster.broker.uri(), 1);
    for (web, is_up) in &servers {
        web.wait_until(TIMEOUT, |requests| {
            let alerts = requests.iter().filter(|request| request.body.contains("\"text\"")).count();
            alerts.min(requests.len() - alerts) >= 3
        });
        let before = web.requests().len();
        is_up.store(true, Ordering::SeqCst);
        web.wait_until(TIMEOUT, |requests| requests.len() > before);
    }
    wait_until_well(&cluster);
    assert!(!rarog(&cluster, &["dlq", "show", "p", "--json"]).contains("undeliverable"));
}

#[needs(Mosquitto)]
#[test]
fn enrich_waits_unless_it_has_a_fallback() {
    let cluster = start_cluster(1);
    let (web, is_up) = recovering("503 Busy", "200 OK\n\n{\"price\":5}");
    let results = Observer::subscribe(&cluster.broker.uri(), "results", "out", 1);
    let program = |fallback: &str| {
        format!(
            "connector prices = http(url: \"http://127.0.0.1:{}/\")\nstream S = E .from(mqtt_1, topic: \"in\") \
             .enrich(prices, key: n, fields: [price]{fallback}) .emit(n, price) .to(mqtt_1, topic: \"out\")",
            web.port
        )
    };
    apply(&cluster, &program(", fallback: 0"), &["--wait"]);
    publish(&cluster.broker.uri(), 1);
    assert_eq!(results.members(0..1, &["n", "price"], TIMEOUT), json!([[1, 0]]));
    apply(&cluster, &program(""), &["--wait"]);
    publish(&cluster.broker.uri(), 2);
    wait_for_status(&cluster, 1, "records wait for .enrich");
    is_up.store(true, Ordering::SeqCst);
    assert_eq!(results.members(1..2, &["n", "price"], TIMEOUT), json!([[2, 5]]));
}

#[needs(Mosquitto)]
#[test]
fn unanswered_records_are_replayed_at_their_enrich() {
    let cluster = start_cluster(1);
    let (web, is_up) = recovering("404 Not Found", "200 OK\n\n{\"price\":5}");
    let results = Observer::subscribe(&cluster.broker.uri(), "results", "out", 1);
    let program = format!(
        "connector prices = http(url: \"http://127.0.0.1:{}/\")\nstream S = E .from(mqtt_1, topic: \"in\") \
         .remember(seen: (prev(seen) ?? 0) + 1) .enrich(prices, key: n, fields: [price]) .emit(seen, price) .to(mqtt_1, topic: \"out\")",
        web.port
    );
    apply(&cluster, &program, &["--wait"]);
    for n in [1, 2] {
        publish(&cluster.broker.uri(), n);
    }
    wait_for("dead letters", 2, || {
        rarog(&cluster, &["dlq", "show", "p", "--json"]).matches("no entry for this key").count()
    });
    is_up.store(true, Ordering::SeqCst);
    rarog(&cluster, &["dlq", "replay", "p", "--reason", "no_answer"]);
    publish(&cluster.broker.uri(), 3);
    assert_eq!(results.members(0..3, &["seen", "price"], TIMEOUT), json!([[1, 5], [2, 5], [3, 5]]));
}

#[needs(Mosquitto)]
#[test]
fn events_wait_for_a_table_that_has_not_loaded() {
    let cluster = start_cluster(1);
    let (web, is_up) = recovering("503 Busy", "200 OK\n\n[{\"n\":1,\"limit\":8}]");
    let results = Observer::subscribe(&cluster.broker.uri(), "results", "out", 1);
    let program = format!(
        "connector rows = http(url: \"http://127.0.0.1:{}/\")\ntable Limits = Limit .from(rows, refresh: 1s) .key(n)\n\
         stream S = E .from(mqtt_1, topic: \"in\") .lookup(Limits as l, on: n == l.n) .emit(l.limit) .to(mqtt_1, topic: \"out\")",
        web.port
    );
    apply(&cluster, &program, &[]);
    wait_for_status(&cluster, 1, "Limits");
    wait_for("the session", true, || cluster.broker.log().contains("-src"));
    publish(&cluster.broker.uri(), 1);
    let began = Instant::now();
    web.wait_until(TIMEOUT, |_| began.elapsed() > Duration::from_secs(11));
    is_up.store(true, Ordering::SeqCst);
    assert_eq!(results.members(0..1, &["limit"], TIMEOUT), json!([[8]]));
}

#[needs(Mosquitto)]
#[test]
fn outputs_that_fall_behind_are_a_warning() {
    let cluster = start_cluster(1);
    let slow = |_| {
        sleep(Duration::from_secs(1));
        "200 OK"
    };
    let web = Web::start(0, slow);
    let program = format!(
        "connector hook = http(url: \"http://127.0.0.1:{}\")\nstream S = E .from(mqtt_1, topic: \"in\") .emit(n) .to(hook)",
        web.port
    );
    apply(&cluster, &program, &["--wait"]);
    crate::live::cluster::health::publish(&cluster, (0..200).map(|n| json!({"n": n}).to_string()));
    // By then, the oldest output has waited longer than the limit.
    web.wait_until(2 * TIMEOUT, |requests| requests.len() > 30);
    wait_for_status(&cluster, 0, "has outputs that fall behind");
}

#[needs(Mosquitto)]
#[test]
fn one_dead_letter_is_a_warning_also_after_a_restart() {
    let mut cluster = start_cluster(1);
    apply(&cluster, "event E { n: int }\nstream S = E .from(mqtt_1, topic: \"in\") .emit(n)", &["--wait"]);
    inject(&cluster, 0..1000);
    crate::live::cluster::health::publish(&cluster, ["{".into()]);
    wait_for_status(&cluster, 0, "has dead letters");
    cluster.workers[0].stop();
    cluster.workers[0].launch();
    let warnings = || {
        serde_json::from_str::<Value>(&rarog(&cluster, &["status", "--wait", "--json"])).unwrap()["warnings"][0]["check"].clone()
    };
    wait_for("the check", json!("dead_letters"), warnings);
}
