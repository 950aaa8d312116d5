//! `rarog diff --since` and `--input`, and the results that outlast an edit.

use super::TIMEOUT;
use super::group::{Group, mqtt_connector};
use rarog_testkit::Random;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::wait::wait_until;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

const ORDERS: u64 = 600;
/// 2026-01-31T08:00:00Z in seconds.
const T0: u64 = 1_769_846_400;
const SINCE: &str = "diff --since 2026-01-01";
const COMPARISONS: &str = "/api/v1/cluster/pipelines/plant/meters/comparisons";

/// Order `id` is placed in minute `id`.
struct Order {
    id: u64,
    amount: u64,
    /// It is paid this many minutes and 10 s later.
    delay: u64,
}

struct Rules {
    deadline: u64,
    least: u64,
}

const BEFORE: Rules = Rules { deadline: 30, least: 0 };
const NOW: Rules = Rules { deadline: 20, least: 2 };

fn orders() -> Vec<Order> {
    let mut random = Random::scrambled(1);
    (0..ORDERS).map(|id| Order { id, amount: 1 + random.below_u64(90), delay: random.below_u64(40) }).collect()
}

fn events() -> Vec<Value> {
    let events = |Order { id, amount, delay }| {
        let event = |kind, at: u64| json!({"timestamp": T0 + at, "kind": kind, "id": id, "amount": amount});
        [event("order", 60 * id), event("payment", 60 * (id + delay) + 10)]
    };
    let mut all = Vec::from_iter(orders().into_iter().flat_map(events));
    all.sort_by_key(|event| event["timestamp"].as_u64());
    all
}

impl Rules {
    fn program(&self, group: &Group, connector: &str, topic: &str) -> String {
        let Rules { deadline, least } = self;
        let sink = mqtt_connector("sink", group.cluster.broker.port());
        format!(
            r#"connector shop = {connector}
{sink}
stream In = Event .from(shop{topic})
stream Orders = In .where(kind == "order")
stream Breach = Orders as o -> not In where kind == "payment" and id == o.id .within({deadline}m)
    .emit(breach: o.id) .to(sink, topic: "out/b")
stream Revenue = Orders .where(amount > {least}) .window(1h) .aggregate(total: sum(amount)) .emit(total)
stream Large = Orders .where(amount > 80) .emit(id)
stream Last = In .where(kind == "order" and id == {}) .emit(last: id) .to(sink, topic: "out/l")
"#,
            ORDERS - 1
        )
    }

    fn breaches(&self) -> usize {
        orders().iter().filter(|order| order.delay >= self.deadline).count()
    }

    fn revenues(&self) -> BTreeMap<u64, u64> {
        let mut sums = BTreeMap::new();
        for order in orders().iter().filter(|order| order.amount > self.least) {
            *sums.entry(order.id / 60).or_default() += order.amount;
        }
        sums
    }
}

/// Deploys the first rules, and saves the second.
fn edit(group: &Group, connector: &str, topic: &str) {
    group.deploy(&BEFORE.program(group, connector, topic));
    group.outputs.wait_for(|result| result["last"].is_u64());
    group.write(&NOW.program(group, connector, topic));
}

#[track_caller]
fn assert_differences(group: &Group, command: &str) {
    let [before, now] = [&BEFORE, &NOW].map(Rules::breaches);
    let hours = ORDERS / 60;
    let changed = BEFORE.revenues().iter().zip(NOW.revenues()).filter(|(before, now)| *before.1 != now.1).count();
    let (code, stdout, stderr) = group.run(command);
    assert_eq!(code, 1, "{stdout}{stderr}");
    for expected in [
        format!("results of {} events:", 2 * ORDERS),
        format!("Breach   {before} before, {now} now: {} new, 0 gone, {before} changed in timestamp\n", now - before),
        format!("Revenue  {hours} before, {hours} now: 0 new, 0 gone, {changed} changed in total\n"),
        format!("Large    the same {}\n", orders().iter().filter(|order| order.amount > 80).count()),
    ] {
        assert!(stdout.contains(&expected), "{expected} is not in\n{stdout}");
    }
}

#[cfg(feature = "kafka")]
#[needs(Mosquitto, Kafka)]
#[test]
fn kafka_is_compared_and_nothing_is_committed() {
    let server = LogServer::own_kafka();
    server.call("create", json!(["in", 3, {}]));
    let record = |event: Value| json!({"partition": event["id"].as_u64().unwrap() % 3, "value": event});
    server.call("produce", json!(["in", Vec::from_iter(events().into_iter().map(record)), null]));
    let group = Group::start();
    let connector = format!("kafka(brokers: {:?}, group_id: \"shop\")", server.address);
    group.deploy(&BEFORE.program(&group, &connector, ", topic: \"in\", start: \"latest\""));
    group.succeeds("pause plant --wait");
    let committed = server.call("committed", json!(["shop", "in", 3]));
    group.write(&NOW.program(&group, &connector, ", topic: \"in\", start: \"latest\""));
    assert_differences(&group, SINCE);
    assert_eq!(server.call("committed", json!(["shop", "in", 3])), committed);
    assert!(group.outputs.0.seen().is_empty());
}

#[needs(Mosquitto, Nats)]
#[test]
fn both_versions_read_the_same_part_of_a_growing_stream() {
    let server = LogServer::nats("");
    server.call("api", json!(["STREAM.CREATE.in", {"name": "in", "subjects": ["in"]}]));
    let messages = Vec::from_iter(events().into_iter().map(|event| json!({"subject": "in", "value": event})));
    server.call("publish", json!([messages, true]));
    let group = Group::start();
    edit(
        &group,
        &format!("nats(servers: \"nats://{}\", jetstream: true)", server.address),
        ", topic: \"in\", start: \"earliest\"",
    );
    let consumers = || server.call("api", json!(["CONSUMER.NAMES.in", {}]))["consumers"].take();
    let before = consumers();
    assert_differences(&group, SINCE);
    assert_eq!(consumers(), before);

    let report = std::thread::scope(|scope| {
        let diff = scope.spawn(|| group.json(SINCE));
        while !diff.is_finished() {
            server.call("publish", json!([messages[messages.len() - 1..], true]));
        }
        diff.join().unwrap()["groups"][0]["pipelines"][0]["results"].take()
    });
    assert_eq!(report["input_before"], report["input_now"], "{report}");
}

fn with_file(group: &Group) -> String {
    let file = group.cluster.directory().join("events.jsonl");
    fs::write(&file, String::from_iter(events().iter().map(|event| format!("{event}\n")))).unwrap();
    edit(group, &format!("file(path: {file:?}, follow: true)"), "");
    file.display().to_string()
}

#[needs(Mosquitto)]
#[test]
fn files_are_compared_and_results_outlast_the_edit() {
    let group = Group::start();
    let file = with_file(&group);
    assert_differences(&group, SINCE);
    assert_differences(&group, &format!("diff --input {file}"));

    let large = || {
        let latest = group.cluster.coordinator(0).get("/api/v1/cluster/pipelines/plant/meters/results").ok()?.json();
        latest["streams"].as_array()?.iter().find(|of| of["stream"] == "Large").cloned()
    };
    group.succeeds("apply --wait");
    let order = json!({"timestamp": T0 + 120 * ORDERS, "kind": "order", "id": ORDERS, "amount": 99});
    std::io::Write::write_all(
        &mut fs::File::options().append(true).open(file).unwrap(),
        format!("{order}\n").as_bytes(),
    )
    .unwrap();
    let large = wait_until("the new result is listed", TIMEOUT, || large().filter(|of| of["revisions"][9] == 2)).0;
    assert_eq!(large["revisions"], json!([1, 1, 1, 1, 1, 1, 1, 1, 1, 2]));
    let earlier = orders().iter().filter(|order| order.amount > 80).count();
    let counts = [0, 1].map(|index| [&large["counts"][index]["revision"], &large["counts"][index]["results"]]);
    assert_eq!(json!(counts), json!([[1, earlier], [2, 1]]));
}

#[needs(Mosquitto)]
#[test]
fn comparison_can_be_cancelled_and_needs_a_past() {
    let group = Group::start();
    let file = with_file(&group);
    let coordinator = group.cluster.coordinator(0);
    let slow = format!(
        "connector shop = file(path: {file:?})\nfn f(x):\n    var s = 0\n    for i in 0..3000000:\n        s := s + x\n    s\n\
         stream S = Event .from(shop) .emit(s: f(id))"
    );
    let start = || {
        let started = coordinator.post(COMPARISONS, &json!({"source": slow, "since": "2026-01-01"})).unwrap();
        assert_eq!(started.status, 202, "{started}");
        let started = started.json();
        format!(
            "/api/v1/cluster/workers/{}/comparisons/{}",
            started["worker_id"].as_str().unwrap(),
            started["id"].as_str().unwrap()
        )
    };
    let state = |path: &str| coordinator.get(path).unwrap().json()["state"].take();
    let first = start();
    wait_until("it runs", TIMEOUT, || (state(&first) == "running").then_some(()));
    let second = start();
    assert_eq!(state(&second), "queued");
    for path in [second, first] {
        assert_eq!(coordinator.delete(&path).unwrap().json()["state"], "cancelled");
    }
    assert_differences(&group, SINCE);

    group.write(&NOW.program(&group, "mqtt(host: \"127.0.0.1\", port: 1)", ", topic: \"in\""));
    group.fails(SINCE, "the edited program: connector shop: mqtt keeps no past to read; give its .from a history:");
}

#[needs(Mosquitto)]
#[test]
fn comparison_has_the_secrets_and_the_access_policy_of_the_worker() {
    let folder = rarog_testkit::Scratch::new("allowed");
    let allowed = folder.join("events.jsonl");
    fs::write(&allowed, "{\"timestamp\":\"2026-01-31T08:00:00Z\",\"id\":1}\n").unwrap();
    let layout = Layout {
        worker_options: vec![format!("--allow-files={}", folder.display())],
        worker_environment: vec![("RAROG_SECRET_FILE".into(), allowed.display().to_string())],
        ..Layout::raft(1, &[0]).long_ping_deadline()
    };
    let cluster = Cluster::start(&layout);
    cluster.wait_for_workers(0, 1, TIMEOUT);
    let forbidden = cluster.directory().join("events.jsonl");
    fs::copy(&allowed, &forbidden).unwrap();
    for (path, expected) in
        [("${RAROG_SECRET_FILE}", "0 before, 1 now: 1 new"), (forbidden.to_str().unwrap(), "--allow-files")]
    {
        let program = cluster.directory().join("new.vpl");
        fs::write(&program, format!("connector c = file(path: {path:?})\nstream S = E .from(c) .emit(id)")).unwrap();
        let words = ["diff", "-f", program.to_str().unwrap(), "--since", "2026-01-01"];
        let (_, stdout, stderr) = crate::live::cluster::commands::try_rarog(&cluster, &words);
        assert!(format!("{stdout}{stderr}").contains(expected), "{path}: {stdout}{stderr}");
    }
}
