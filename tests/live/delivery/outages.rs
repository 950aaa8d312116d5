//! A pipeline reads input while one of its sinks is down, also after it has started again.

use super::{TIMEOUT, apply, inject, placement, publish, start_cluster, wait_for};
use crate::live::cluster::commands::try_rarog;
use crate::live::cluster::commands::{wait_for_status, wait_until_well};
use crate::live::directory::{Directory, with_broker};
use rarog_testkit::cluster::{Cluster, wait_until_with};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::ports::free_port;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::{Broker, Observer};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Each event raises an alarm of its own.
const ALARMS: &str = r#"event E: n: int
stream Raised = E .from(mqtt_1, topic: "in") .partition_by(n) .alarm(when: n >= 0) .emit(n) .to(mqtt_1, topic: "out")"#;

#[derive(Debug)]
enum Interruption {
    Restart,
    Failover,
    Edit,
}

fn numbers(observer: &Observer) -> BTreeSet<u64> {
    observer.seen().iter().map(|seen| seen.json()["n"].as_u64().unwrap()).collect()
}

fn to_second_broker(broker: &Broker, parameters: &str) -> String {
    with_broker(broker, &format!("{ALARMS} .to(broker, topic: \"out\"{parameters})"))
}

fn restart_workers(cluster: &mut Cluster) {
    for worker in &mut cluster.workers {
        worker.kill();
    }
    for worker in &mut cluster.workers {
        worker.launch();
    }
}

/// Stops the second sink, and raises alarms after each interruption. Returns the numbers of all alarms.
fn raise_in_outage(program: &str, stop_sink: impl FnOnce(), steps: [Interruption; 3]) -> (Cluster, BTreeSet<u64>) {
    let mut cluster = start_cluster(3);
    let uri = cluster.broker.uri();
    let observer = Observer::subscribe(&uri, "judge", "out", 1);
    apply(&cluster, program, &["--wait"]);
    stop_sink();
    let mut raised = BTreeSet::from([0]);
    publish(&uri, 0);
    wait_for("before", raised.clone(), || numbers(&observer));
    for (n, step) in (1..).zip(steps) {
        wait_for_status(&cluster, 1, "degraded");
        let before = placement(&cluster);
        match step {
            Interruption::Restart => restart_workers(&mut cluster),
            Interruption::Failover => {
                let owner = cluster.worker(before["worker_id"].as_str().unwrap());
                cluster.workers[owner].kill();
                let has_moved = |id: &str| !id.is_empty() && before["worker_id"] != id;
                wait_for("moved", true, || placement(&cluster)["worker_id"].as_str().is_some_and(has_moved));
                cluster.workers[owner].launch();
            }
            Interruption::Edit => {
                apply(&cluster, &program.replace("n >= 0", "n > -1"), &["--keep-state"]);
                let is_replaced =
                    |now: serde_json::Value| now["epoch"] != before["epoch"] && now["status"] == "degraded";
                wait_for("edited", true, || is_replaced(placement(&cluster)));
            }
        }
        raised.insert(n);
        publish(&uri, n);
        wait_for(&format!("outputs after {step:?}"), raised.clone(), || numbers(&observer));
        let alarms = || cluster.coordinator(0).get("/api/v1/overview/alarms").unwrap().json();
        wait_for("listed alarms", Some(raised.len()), || alarms()["alarms"].as_array().map(Vec::len));
        wait_for_status(&cluster, 1, "input is read");
    }
    (cluster, raised)
}

#[needs(Mosquitto, Postgres)]
#[test]
fn alarms_continue_while_postgres_is_down() {
    let mut server = Postgres::start();
    let program =
        format!("connector db = postgres(url: {:?})\n{ALARMS} .to(db, table: \"log\", create: true)", server.url());
    let steps = [Interruption::Restart, Interruption::Failover, Interruption::Edit];
    let (cluster, raised) = raise_in_outage(&program, || server.stop(), steps);
    server.restart();
    wait_for("the table", "log".into(), || server.sql("SELECT to_regclass('log')"));
    wait_for("rows", raised, || server.sql("SELECT n FROM log").lines().map(|n| n.parse().unwrap()).collect());
    wait_until_well(&cluster);
}

#[needs(Mosquitto, Nats)]
#[test]
fn alarms_continue_while_jetstream_is_down() {
    let mut server = LogServer::nats("");
    server.call("api", json!(["STREAM.CREATE.out", {"name": "out", "subjects": ["out"]}]));
    let connector = format!("connector log = nats(servers: \"nats://{}\", jetstream: true)", server.address);
    let program = format!("{connector}\n{ALARMS} .to(log, topic: \"out\")");
    let steps = [Interruption::Failover, Interruption::Edit, Interruption::Restart];
    let (cluster, raised) = raise_in_outage(&program, || server.stop(), steps);
    server.restart();
    wait_for("messages", raised, || {
        let messages = server.call("consume", json!(["out"]));
        messages.as_array().unwrap().iter().map(|message| message["value"]["n"].as_u64().unwrap()).collect()
    });
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn alarms_continue_while_a_second_broker_is_down() {
    let mut second = Broker::start();
    let observer = Observer::subscribe(&second.uri(), "judge", "out", 1);
    let steps = [Interruption::Edit, Interruption::Restart, Interruption::Failover];
    let (cluster, raised) = raise_in_outage(&to_second_broker(&second, ""), || second.stop(), steps);
    second.launch();
    wait_for("messages", raised, || numbers(&observer));
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn run_resumes_while_an_exactly_once_sink_is_down() {
    let first = Broker::start();
    let mut second = Broker::start();
    let [at_first, at_second] = [&first, &second].map(|broker| Observer::subscribe(&broker.uri(), "judge", "out", 1));
    let directory = Directory::new();
    let streams = to_second_broker(&second, ", delivery: \"exactly_once\"");
    let program = format!("connector mqtt_1 = mqtt(host: \"127.0.0.1\", port: {})\n{streams}", first.port());
    let mut process = directory.connect(&program, "--checkpoint-dir DIR/state");
    second.stop();
    publish(&first.uri(), 0);
    at_first.wait_for(1, TIMEOUT);
    process.signal("TERM");
    process.wait(TIMEOUT);
    let _process = directory.start(&program, "--checkpoint-dir DIR/state");
    publish(&first.uri(), 1);
    wait_for("the first sink", [0, 1].into(), || numbers(&at_first));
    second.launch();
    publish(&first.uri(), 2);
    assert_eq!(at_second.members(0..3, &["n"], TIMEOUT), json!([[0], [1], [2]]));
}

#[needs(Mosquitto)]
#[test]
fn uplink_recipe_keeps_alarms_through_an_outage_and_a_kill() {
    let local = Broker::start();
    let mut cloud = Broker::start();
    let [at_local, at_cloud] = [&local, &cloud].map(|broker| Observer::subscribe(&broker.uri(), "judge", "alarms", 1));
    let page = std::fs::read_to_string(rarog_testkit::checkout().join("docs/guides/recipes.md")).unwrap();
    let (_, recipe) = page.split_once("`rarog example uplink`\n\n```vpl\n").unwrap();
    let address = |broker: &Broker| format!("\"127.0.0.1\", port: {}", broker.port());
    let program = recipe.split("```").next().unwrap().replace("\"localhost\", port: 1883", &address(&local));
    let program = program.replace("\"cloud.example\", port: 1883", &address(&cloud));
    let report = |celsius: f64| {
        let mut publisher = rarog_testkit::Publisher::connect(&local.uri(), "sensor");
        publisher.publish("readings", 1, json!({"device": "fridge", "celsius": celsius}).to_string());
        publisher.finish();
    };
    let changes = |observer: &Observer| {
        let mut changes: Vec<_> = observer.seen().iter().map(|seen| seen.json()["alarm"].take()).collect();
        changes.dedup();
        changes
    };
    let directory = Directory::new();
    let mut process = directory.connect(&program, "--checkpoint-dir DIR/state");
    cloud.stop();
    report(9.0);
    at_local.wait_for(1, TIMEOUT);
    process.kill();
    let _process = directory.start(&program, "--checkpoint-dir DIR/state");
    report(6.0);
    let expected = vec![json!("raised"), json!("cleared")];
    wait_for("local changes", expected.clone(), || changes(&at_local));
    cloud.launch();
    wait_for("changes in the cloud", expected, || changes(&at_cloud));
}

#[needs(Mosquitto)]
#[test]
fn injection_is_accepted_while_a_sink_is_down() {
    let mut second = Broker::start();
    let cluster = start_cluster(1);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    apply(&cluster, &to_second_broker(&second, ""), &["--wait"]);
    second.stop();
    wait_for("status", json!("degraded"), || placement(&cluster)["status"].take());
    inject(&cluster, [7]);
    wait_for("outputs", [7].into(), || numbers(&observer));
}

#[test]
fn status_says_when_a_full_sink_stops_the_input() {
    let directory = Directory::new();
    directory.write("a.jsonl", "{\"n\":1}\n");
    let program = format!(
        "connector log = file(path: \"DIR/?.jsonl\", follow: true)\nconnector hook = http(url: \"http://127.0.0.1:{}\")\n\
         stream S = E .from(log) .emit(n) .to(hook)",
        free_port()
    );
    let mut process = directory.start(&program, WITH_UI);
    process.wait_for_status(1, "input is read", TIMEOUT);
    directory.write("b.jsonl", "{\"n\":2}\n".repeat(50_000));
    process.wait_for_status(1, "input is not read", TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn restore_time_excludes_the_wait_for_a_sink() {
    const OUTAGE: Duration = Duration::from_secs(5);
    let mut second = Broker::start();
    let mut cluster = start_cluster(1);
    apply(&cluster, &to_second_broker(&second, ""), &["--wait"]);
    publish(&cluster.broker.uri(), 0);
    wait_for("a checkpoint", true, || cluster.checkpoint(0, "p").is_some());
    cluster.workers[0].kill();
    second.stop();
    cluster.workers[0].launch();
    wait_for_status(&cluster, 1, "refused");
    std::thread::sleep(OUTAGE);
    second.launch();
    publish(&cluster.broker.uri(), 1);
    wait_until_well(&cluster);
    let restore = || placement(&cluster)["checkpoint"]["restore"].take();
    let measured = || Some(restore()).filter(|restore| restore.is_object() && placement(&cluster)["held"].is_object());
    let (measured, _) = wait_until_with(TIMEOUT, measured, || restore().to_string());
    assert!(measured["seconds"].as_f64().unwrap() < OUTAGE.as_secs_f64(), "{measured}");
}

#[needs(Mosquitto)]
#[test]
fn edit_names_the_injected_events_that_an_outage_keeps_out_of_checkpoints() {
    let cluster = start_cluster(1);
    let text = format!(
        "connector down = mqtt(host: \"127.0.0.1\", port: {})\n\
         stream S = E .remember(seen: (prev(seen) ?? 0) + 1) .emit(seen) .to(down, topic: \"out\")",
        free_port()
    );
    apply(&cluster, &text, &[]);
    wait_for_status(&cluster, 1, "input is read");
    let response =
        cluster.coordinator(0).post(&format!("{}/inject", super::GROUP), &json!({"event_type": "E"})).unwrap();
    assert!(response.status == 503 && response.body.contains("not_confirmed"), "{response}");
    wait_for("the report", json!("injected"), || placement(&cluster)["held"]["rewind"].take());
    let path = rarog_testkit::program::write(cluster.directory(), "p", &text.replace("emit(seen)", "emit(seen, n)"));
    let (code, _, refusal) = try_rarog(&cluster, &["apply", &path.to_string_lossy(), "--keep-state"]);
    assert!(code == 1 && refusal.contains("injected"), "{refusal}");
}
