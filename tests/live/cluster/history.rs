//! Pausing, rollback, the audit log, cluster backups and alerts, verified with running counts per key.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::backups::{COUNTS, Counting, KEYS, workers};
use crate::live::cluster::commands::{rarog, repair_outages, try_rarog, wait_for_outages};
use rarog_testkit::Tool;
use rarog_testkit::checkout;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;

const GROUPS: &str = "/api/v1/cluster/pipeline-groups";

fn get(cluster: &Cluster, path: &str) -> String {
    cluster.coordinator(0).get(path).expect("the coordinator is up").body
}

fn upgrade(fixture: &Counting, source: &str) {
    let group = json!({"name": "g", "pipelines": [{"name": "counts", "source": source}]});
    let response = fixture.cluster.post_with_retry(0, &format!("{GROUPS}?replace=true&keep_state=false"), &group);
    assert_eq!(response.status, 200, "{response}");
}

fn wait_for_status(cluster: &Cluster, status: &str) {
    let line = format!("rarog_pipeline_status{{group=\"g\",pipeline=\"counts\",replica=\"0\",status=\"{status}\"}} 1");
    let has_line = || cluster.coordinator(0).get("/metrics").ok()?.body.contains(&line).then_some(());
    wait_until_with(TIMEOUT, has_line, || format!("{line}\n{}", cluster.logs()));
}

fn column(cluster: &Cluster, command: &[&str], list: &str, field: &str) -> Vec<Value> {
    let document: Value = serde_json::from_str(&rarog(cluster, &[command, &["--json"]].concat())).expect("it is JSON");
    document[list].as_array().expect("a list").iter().map(|entry| entry[field].clone()).collect()
}

#[needs(Mosquitto)]
#[test]
fn paused_group_survives_failover_and_upgrade() {
    let mut fixture = Counting::start(&workers(2));
    assert_eq!(fixture.round(), [1; KEYS]);
    assert!(rarog(&fixture.cluster, &["pause", "g", "--wait"]).contains("paused"));
    fixture.publish("");
    assert!(rarog(&fixture.cluster, &["status"]).contains("paused"));
    let event = json!({"event_type": "Reading", "fields": {"k": "k0"}});
    assert_eq!(fixture.cluster.post_with_retry(0, &format!("{GROUPS}/g/inject"), &event).status, 409);

    let home = get(&fixture.cluster, &format!("{GROUPS}/g"));
    let home: Value = serde_json::from_str(&home).expect("it is JSON");
    let home = home["placements"][0]["worker_id"].as_str().expect("it is placed");
    let index = fixture.cluster.worker(home);
    fixture.cluster.workers[index].kill();
    upgrade(&fixture, &COUNTS.replace("n: n)", "n: n + 100)"));
    rarog(&fixture.cluster, &["pause", "g", "--wait"]);
    wait_for_status(&fixture.cluster, "paused");
    // Only the new program has seen the messages.
    rarog(&fixture.cluster, &["resume", "g", "--wait"]);
    assert_eq!(fixture.next_counts(), [102; KEYS]);
    assert_eq!(fixture.round(), [103; KEYS]);
    repair_outages(&mut fixture.cluster);
    wait_for_status(&fixture.cluster, "running");
}

#[needs(Mosquitto)]
#[test]
fn rollback_keeps_state_and_is_audited() {
    let mut fixture = Counting::start(&workers(1));
    assert_eq!(fixture.round(), [1; KEYS]);
    let (code, _, stderr) = try_rarog(&fixture.cluster, &["rollback", "g"]);
    assert!(code != 0 && stderr.contains("no earlier revision"), "{code}: {stderr}");
    upgrade(&fixture, &COUNTS.replace("n: n)", "n: n + 100)"));
    rarog(&fixture.cluster, &["resume", "g", "--wait"]);
    assert_eq!(fixture.round(), [102; KEYS]);
    rarog(&fixture.cluster, &["rollback", "g", "--keep-state", "--wait"]);
    assert_eq!(fixture.round(), [3; KEYS]);
    rarog(&fixture.cluster, &["rollback", "g", "--to", "2", "--wait"]);
    assert_eq!(fixture.round(), [104; KEYS]);
    upgrade(&fixture, &COUNTS.replace("Counts", "Other").replace("count()", "sum(1)"));
    let (code, _, stderr) = try_rarog(&fixture.cluster, &["rollback", "g", "--keep-state"]);
    assert!(code != 0 && stderr.contains("nothing was changed") && stderr.contains("g/counts"), "{code}: {stderr}");

    fixture.cluster.coordinators[0].kill();
    fixture.cluster.coordinators[0].launch();
    fixture.cluster.wait_until_writable();
    assert_eq!(column(&fixture.cluster, &["revisions", "g"], "revisions", "revision"), [1, 2, 3, 4, 5]);
    assert!(rarog(&fixture.cluster, &["revisions", "g"]).contains("program of counts"));
    let mut actions = column(&fixture.cluster, &["audit"], "entries", "action");
    actions.reverse();
    let expected = [
        "POST /connectors: connector mqtt_1",
        "POST /pipeline-groups: group g, revision 1",
        "POST /pipeline-groups: group g, revision 2",
        "POST /pipeline-groups/g/rollback: group g, revision 3",
        "POST /pipeline-groups/g/rollback: group g, revision 4",
        "POST /pipeline-groups: group g, revision 5",
    ];
    assert_eq!(actions, expected);
}

#[needs(Mosquitto)]
#[test]
fn cluster_backup_restores_groups_connectors_and_state() {
    let mut old = Counting::start(&workers(2));
    assert_eq!(old.round(), [1; KEYS]);
    old.rescale("2");
    assert_eq!(old.round(), [2; KEYS]);
    let file = old.file("cluster.backup");
    let (code, _, stderr) = try_rarog(&old.cluster, &["backup", "-o", &file]);
    assert!(code == 0 && stderr.contains("secrets"), "{code}: {stderr}");
    assert_eq!(fs::metadata(&file).expect("it was written").permissions().mode() & 0o777, 0o600);
    assert_eq!(old.round(), [3; KEYS]);
    let (code, _, stderr) = try_rarog(&old.cluster, &["restore", "--cluster", &file]);
    assert!(code == 4 && stderr.contains("empty cluster"), "{code}: {stderr}");
    for worker in &mut old.cluster.workers {
        worker.kill();
    }

    // The connector in the file names the first cluster's broker.
    let new = Cluster::start(&workers(1));
    new.wait_until_writable();
    new.wait_for_workers(0, 1, TIMEOUT);
    assert!(rarog(&new, &["restore", "--cluster", &file]).contains("restored 1 group and 1 connector"));
    wait_for_status(&new, "running");
    assert_eq!(old.round(), [3; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn peer_outage_is_logged_and_timeline_persists() {
    let mut cluster = Cluster::start(&Layout::raft(3, &[0]).long_ping_deadline());
    let leader = cluster.wait_for_leader(TIMEOUT);
    cluster.wait_for_workers(leader, 1, TIMEOUT);
    let peer = (leader + 1) % 3;
    let before = cluster.coordinators[leader].log().len();
    let logged = |cluster: &Cluster, text: &str| {
        let has_line = || Some(cluster.coordinators[leader].log().split_off(before)).filter(|log| log.contains(text));
        wait_until_with(TIMEOUT, has_line, || format!("{text}\n{}", cluster.logs())).0
    };
    cluster.coordinators[peer].kill();
    logged(&cluster, "is unreachable");
    wait_for_outages(&cluster);
    cluster.coordinators[peer].launch();
    let log = logged(&cluster, "is reachable again");
    assert_eq!(log.matches("reachable").count(), 2, "{log}");
    assert!(log.lines().count() < 12, "{log}");

    let name = cluster.workers[0].name.clone();
    cluster.workers[0].kill();
    let file = cluster.coordinators[0].data.join("timeline.json");
    wait_until("the fault is stored", TIMEOUT, || fs::read_to_string(&file).ok().filter(|text| text.contains(&name)));
    let timeline = |cluster: &Cluster| {
        let history: Value = serde_json::from_str(&get(cluster, "/api/v1/overview/history")).expect("it is JSON");
        history["timeline"].as_array().expect("a list").clone()
    };
    let fault = timeline(&cluster).into_iter().find(|entry| entry.to_string().contains(&name)).expect("it is shown");
    cluster.coordinators[0].kill();
    cluster.coordinators[0].launch();
    wait_until("it is up", TIMEOUT, || cluster.health(0));
    assert!(timeline(&cluster).contains(&fault), "{fault}");
    repair_outages(&mut cluster);
}

#[needs(Mosquitto, Promtool)]
#[test]
fn alert_rules_pass_and_use_exported_metrics() {
    let folder = checkout().join("packaging/monitoring");
    let mut promtool = Tool::Promtool.command("promtool");
    let output =
        promtool.args(["test", "rules"]).arg(folder.join("alerts.test.yaml")).output().expect("promtool is installed");
    assert!(output.status.success(), "{output:?}");

    let mut fixture = Counting::start(&workers(1));
    upgrade(&fixture, &format!("{COUNTS}stream Hourly = Counts.window(1h).aggregate(n: count())\n"));
    assert_eq!(fixture.round(), [1; KEYS]);
    let texts = ["alerts.yaml", "dashboard.json"]
        .map(|name| fs::read_to_string(folder.join(name)).expect("it is packaged"))
        .concat();
    let words = texts.split(|of: char| !of.is_ascii_alphanumeric() && of != '_');
    let missing: BTreeSet<&str> =
        words.filter(|word| word.starts_with("rarog_") || word.starts_with("varpulis_")).collect();
    assert!(missing.len() > 8, "{missing:?}");
    let coordinator = fixture.cluster.coordinator(0);
    let worker = Rest::at(fixture.cluster.workers[0].port);
    let missing = RefCell::new(missing);
    let has_all = || {
        let exported = coordinator.get("/metrics").ok()?.body + &worker.get("/metrics").ok()?.body;
        missing.borrow_mut().retain(|name| ![' ', '{'].iter().any(|end| exported.contains(&format!("\n{name}{end}"))));
        missing.borrow().is_empty().then_some(())
    };
    wait_until_with(TIMEOUT, has_all, || format!("{:?}", missing.borrow()));
}
