//! `rarog why` on running pipelines.

use crate::live::cluster::commands::repair_outages;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Observer, Process, Publisher};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const WHY: &str = "/api/v1/cluster/pipelines/bank/fraud/why";

fn program(broker: &Broker) -> String {
    format!(
        r#"connector bank = mqtt(host: "127.0.0.1", port: {})
table Limits = Limit .from(bank, topic: "limits") .key(user)
stream Payments = Payment .from(bank, topic: "payments")
stream Twice = Payments as a -> Payments where eur > a.eur as b .partition_by(user) .within(1h)
    .select(user: a.user, first: a.eur, second: b.eur)
stream Fraud = Twice .lookup(Limits as l, on: user == l.user) .where(second > l.eur)
    .emit(user, first, second) .to(bank, topic: "alerts")
"#,
        broker.port()
    )
}

/// Polls `path` until it succeeds and returns the `eur` of each reported event.
fn amounts(rest: &Rest, path: &str) -> Vec<Value> {
    let request = || rest.get(path).expect("it answers");
    let response = wait_until_with(
        TIMEOUT,
        || Some(request()).filter(|response| response.status == 200),
        || request().to_string(),
    )
    .0
    .json();
    response["events"].as_array().into_iter().flatten().map(|story| story["event"]["data"]["eur"].clone()).collect()
}

#[needs(Mosquitto)]
#[test]
fn explains_results_across_threads_and_failover() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0]).long_ping_deadline());
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let broker = Broker::start();
    let rest = cluster.coordinator(0);
    let alerts = Observer::subscribe(&broker.uri(), "alerts", "alerts", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "bank");
    publisher.publish_retained("limits", r#"{"user": "ada", "eur": 50}"#);
    let group = json!({"name": "bank", "pipelines": [{"name": "fraud", "source": program(&broker), "threads": 2}]});
    assert_eq!(cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group).status, 201);
    let (worker, _) = cluster.wait_placed(0, "fraud", "", TIMEOUT);
    let mut pay =
        |user: &str, eur: u32| publisher.publish("payments", 1, json!({"user": user, "eur": eur}).to_string());
    for (user, eur) in [("ada", 10), ("bob", 11), ("bob", 70), ("ada", 60)] {
        pay(user, eur);
    }
    alerts.wait_for(1, TIMEOUT);
    let of_alert = |index: usize| format!("{WHY}?result={}", alerts.seen()[index].id.as_deref().expect("a rarog-id"));
    assert_eq!(amounts(&rest, &of_alert(0)), [50, 10, 60]);

    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let mut why =
        Process::rarog(broker.directory(), "why", &["why", "fraud", "--key", "user=bob", "--coordinator", &url]);
    assert_eq!(why.wait(TIMEOUT).code(), Some(0), "{}", why.stderr());
    assert!(why.stdout().contains("Limits has no row for \"bob\""), "{}", why.stdout());
    for (query, status) in [("result=7", 400), ("key=a%3Db&result=last", 400), ("result=1-0-0-0", 409)] {
        assert_eq!(rest.get(&format!("{WHY}?{query}")).expect("it answers").status, status, "{query}");
    }

    let dying = cluster.worker(&worker);
    assert_eq!(cluster.workers[dying].stop(), Some(0));
    cluster.wait_placed(0, "fraud", &worker, TIMEOUT);
    pay("ada", 90);
    alerts.wait_for(2, TIMEOUT);
    assert_eq!(amounts(&rest, &of_alert(1)).last(), Some(&json!(90)));
    let resumed = rest.get(&of_alert(1)).expect("it answers");
    let old = rest.get(&of_alert(0)).expect("it answers");
    assert!(
        resumed.json()["origins"][0]["record"]["data"]["first"] == 60 && resumed.body.contains("no longer available"),
        "{resumed}"
    );
    assert!(old.status == 409 && old.body.contains("is gone"), "{old}");
    assert_eq!(alerts.count(), 2, "replays send nothing");
    repair_outages(&mut cluster);
}

#[needs(Mosquitto)]
#[test]
fn retention_can_be_turned_off() {
    let broker = Broker::start();
    let port = free_port();
    let state = broker.directory().join("state").display().to_string();
    let options = ["server", "--port", &port.to_string(), "--state-dir", &state, "--why-memory", "0"];
    let _worker = Process::rarog(broker.directory(), "worker", &options);
    let rest = Rest::at(port);
    let deploy = || rest.post("/api/v1/pipelines", &json!({"name": "fraud", "source": program(&broker)})).ok();
    let id = wait_until("the worker answers", TIMEOUT, deploy).0.json()["id"].take();
    let request = || rest.get(&format!("/api/v1/pipelines/{}/why?result=last", id.as_str().unwrap_or_default())).ok();
    let (refused, _) =
        wait_until("it runs", TIMEOUT, || request().filter(|response| response.json()["code"] != "not_running"));
    assert!(refused.status == 409 && refused.body.contains("--why-memory is 0"), "{refused}");
}
