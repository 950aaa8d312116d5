//! "All is well" needs evidence.

use super::TIMEOUT;
use super::backups::workers;
use super::commands::{rarog, wait_for_status};
use rarog_testkit::Publisher;
use rarog_testkit::cluster::{Cluster, wait_until};
use rarog_testkit::postgres::Postgres;
use serde_json::json;

/// Deploys a group of one pipeline. `mqtt_1` is the cluster's broker.
pub fn deploy(cluster: &Cluster, name: &str, source: &str, workers: usize) {
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, cluster.workers.iter().filter(|worker| worker.is_up()).count() as u64, TIMEOUT);
    cluster.register_connector(0, 1);
    let group = json!({"name": name, "pipelines": [{"name": name, "source": source, "workers": workers}]});
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups?replace=true", &group);
    assert!(response.status < 300, "{response}");
    rarog(cluster, &["status", "--wait"]);
}

pub fn publish(cluster: &Cluster, messages: impl IntoIterator<Item = String>) {
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    for message in messages {
        publisher.publish("in", 1, message);
    }
    publisher.finish();
}

#[needs(Mosquitto)]
#[test]
fn rows_that_miss_lookups_are_warnings() {
    let source = r#"stream In = E.from(mqtt_1, topic: "in")
table T = In.where(v > 0).key(k).watermark(out_of_order: 1s)
stream S = In.lookup(T as t, on: k == t.k).emit(v: t.v).to(mqtt_1, topic: "out")"#;
    for count in [1, 2] {
        let cluster = Cluster::start(&workers(count));
        deploy(&cluster, "s", source, count);
        let at = |ms: u64, v: u64| json!({"timestamp": 1_769_846_400_000 + ms, "k": 1, "v": v}).to_string();
        // Rows are not late during the initial load, so each attempt sends another one.
        let mut version = 0;
        wait_until("the warning", TIMEOUT, || {
            version += 1;
            publish(&cluster, [at(60_000, 0), at(version, version)]);
            rarog(&cluster, &["status"]).contains("pipeline s/s may have looked up outdated rows").then_some(())
        });
    }
}

#[needs(Mosquitto)]
#[test]
fn recent_faults_are_warnings_everywhere() {
    let cluster = Cluster::start(&workers(1));
    let source = r#"stream W = E.from(mqtt_1, topic: "in").watermark(out_of_order: 1s).window(1m).aggregate(n: count()).emit(n)"#;
    deploy(&cluster, "w", source, 1);
    wait_for_status(&cluster, 0, "all is well");
    let at = |ms: u64| json!({"timestamp": 1_769_846_400_000 + ms}).to_string();
    publish(&cluster, [at(3_600_000)].into_iter().chain((0..20).flat_map(|ms| [at(ms), "{".into()])));
    let status = wait_for_status(&cluster, 0, "2 warnings: ");
    for text in ["pipeline w/w gets late records", "has dead letters", "`rarog dlq show w/w`"] {
        assert!(status.contains(text), "{status}");
    }
    assert!(rarog(&cluster, &["dlq", "show", "w/w", "--reason", "late"]).contains("late"));
    let of_worker = rarog(&cluster, &["status", "--server", &format!("http://127.0.0.1:{}", cluster.workers[0].port)]);
    assert!(of_worker.starts_with("2 warnings: "), "{of_worker}");
    for (path, text) in [("/metrics", "rarog_warnings{check=\"late_records\"} 1"), ("/", "2 warnings")] {
        wait_until(text, TIMEOUT, || cluster.coordinator(0).get(path).ok()?.body.contains(text).then_some(()));
    }
    rarog(&cluster, &["pause", "w", "--wait"]);
    rarog(&cluster, &["status", "--wait"]);
}

#[needs(Mosquitto)]
#[test]
fn ignored_input_is_a_warning() {
    for count in [1, 2] {
        let cluster = Cluster::start(&workers(count));
        deploy(&cluster, "s", r#"stream S = E.from(mqtt_1, topic: "in").emit(n)"#, count);
        publish(&cluster, (0..20).map(|n| json!({"event_type": "Other", "n": n}).to_string()));
        let status = wait_for_status(&cluster, 0, "pipeline s/s ignores all of its input");
        assert!(count > 1 || status.contains("has the type \"Other\""), "{status}");
        publish(&cluster, [json!({"event_type": "E", "n": 0}).to_string()]);
        wait_for_status(&cluster, 0, "all is well");
    }
}

#[needs(Mosquitto, Postgres)]
#[test]
fn connected_sink_without_progress_is_a_problem() {
    let server = Postgres::start();
    server.sql(
        "CREATE TABLE t (n int); CREATE TABLE gate ();
         CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW; END';
         CREATE TRIGGER wait BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION wait()",
    );
    let cluster = Cluster::start(&workers(1));
    let streams = r#"stream S = E.from(mqtt_1, topic: "in").emit(n).to(db, table: "t")"#;
    deploy(&cluster, "s", &format!("connector db = postgres(url: \"{}\")\n{streams}", server.url()), 1);
    publish(&cluster, [r#"{"n":1}"#.into()]);
    wait_for_status(&cluster, 1, "db (out): it is connected, but its server has confirmed no output");
    server.sql("INSERT INTO gate DEFAULT VALUES");
    wait_for_status(&cluster, 0, "all is well");
    assert_eq!(server.sql("SELECT n FROM t"), "1");
}
