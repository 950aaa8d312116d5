//! Rotation of API keys, and logins across coordinators.

use super::TIMEOUT;
use super::backups::COUNTS;
use super::commands::try_rarog;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::rest::Rest;
use rarog_testkit::{Observer, Publisher, Scratch};
use serde_json::json;
use std::path::PathBuf;

/// Three coordinators and two workers, each with a key file of its own.
struct KeyedCluster {
    cluster: Cluster,
    files: Vec<PathBuf>,
}

impl KeyedCluster {
    fn start(grace: &str) -> KeyedCluster {
        let directory = Scratch::new("keys");
        let files: Vec<PathBuf> = (0..5).map(|index| directory.join(format!("key-{index}"))).collect();
        let mut cluster =
            Cluster::start_in(directory, &Layout { know_all: true, ..Layout::raft(3, &[0, 1]) }.long_ping_deadline());
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.kill();
            member.wipe();
        }
        for (member, file) in cluster.coordinators.iter_mut().chain(&mut cluster.workers).zip(&files) {
            std::fs::write(file, "old\n").unwrap();
            member
                .arguments
                .extend(["--api-key-file", &file.to_string_lossy(), "--api-key-grace", grace].map(String::from));
            member.launch();
        }
        let keyed = KeyedCluster { cluster, files };
        keyed.wait_for_status("old", 0, "all is well: 3 coordinators, 2 workers");
        keyed
    }

    fn rest(&self, coordinator: usize, key: &str) -> Rest {
        Rest { key: Some(key.into()), ..self.cluster.coordinator(coordinator) }
    }

    fn accepts(&self, index: usize, key: &str) -> bool {
        let port = self.cluster.coordinators.iter().chain(&self.cluster.workers).nth(index).unwrap().port;
        Rest { key: Some(key.into()), ..Rest::at(port) }.get("/api/v1/overview").unwrap().status == 200
    }

    fn set(&self, index: usize, keys: &str) {
        std::fs::write(&self.files[index], keys).unwrap();
        wait_until("the key is reloaded", TIMEOUT, || keys.lines().all(|key| self.accepts(index, key)).then_some(()));
    }

    #[track_caller]
    fn wait_for_status(&self, key: &str, code: i32, text: &str) {
        let status = || try_rarog(&self.cluster, &["status", "--api-key", key]);
        let matches = || Some(status()).filter(|status| status.0 == code && status.1.contains(text));
        wait_until_with(TIMEOUT, matches, || format!("{text}: {:?}\n{}", status(), self.cluster.logs()));
    }
}

#[needs(Mosquitto)]
#[test]
fn keys_rotate_under_traffic() {
    let mut keyed = KeyedCluster::start("10m");
    let connector = format!("connector mqtt_1 = mqtt(host: \"127.0.0.1\", port: {})", keyed.cluster.broker.port());
    let group = json!({"name": "g", "pipelines": [{"name": "counts", "source": format!("{connector}\n{COUNTS}"), "workers": 2}]});
    assert_eq!(keyed.rest(0, "old").post("/api/v1/cluster/pipeline-groups", &group).unwrap().status, 201);
    keyed.wait_for_status("old", 0, "runs on");
    let observer = Observer::subscribe(&keyed.cluster.broker.uri(), "judge", "out", 1);
    let mut publisher = Publisher::connect(&keyed.cluster.broker.uri(), "load");
    let mut sent = 0;
    let mut round = || {
        publisher.publish("in", 1, r#"{"k":"a","text":""}"#);
        sent += 1;
        assert_eq!(observer.members(sent - 1..sent, &["n"], TIMEOUT), json!([[sent]]));
    };
    round();
    let epoch = |keyed: &KeyedCluster, key| {
        keyed.rest(0, key).get("/api/v1/cluster/pipeline-groups/g").unwrap().json()["placements"][0]["epoch"].clone()
    };
    let before = epoch(&keyed, "old");
    // In one step, and in any order.
    for index in [3, 1, 0, 2] {
        keyed.set(index, "new\n");
        round();
    }
    keyed.wait_for_status("old", 0, "workers use a key that was replaced: worker-2\n");
    keyed.set(4, "new\n");
    keyed.wait_for_status("new", 0, "all is well");
    // In two steps, which revokes the previous key at once.
    for keys in ["new\nnewer\n", "newer\n"] {
        for index in 0..5 {
            keyed.set(index, keys);
            round();
        }
    }
    for key in ["new", "old"] {
        wait_until("the key is revoked", TIMEOUT, || (0..5).all(|index| !keyed.accepts(index, key)).then_some(()));
    }
    keyed.wait_for_status("newer", 0, "all is well");
    round();
    assert_eq!(epoch(&keyed, "newer"), before);
    for member in [&mut keyed.cluster.coordinators[1], &mut keyed.cluster.workers[0]] {
        member.stop();
        member.launch();
    }
    round();
    keyed.wait_for_status("newer", 0, "all is well");
    for (index, server) in [(0, "coordinator 1"), (2, "coordinator 3"), (4, "worker worker-2")] {
        std::fs::write(&keyed.files[index], "").unwrap();
        keyed.wait_for_status("newer", 0, &format!("{server} cannot reload its API keys"));
    }
}

#[needs(Mosquitto)]
#[test]
fn coordinator_with_another_key_is_a_problem() {
    let mut keyed = KeyedCluster::start("1ms");
    keyed.cluster.coordinators[2].stop();
    std::fs::write(&keyed.files[2], "new").unwrap();
    keyed.cluster.coordinators[2].launch();
    keyed.wait_for_status("old", 1, "does not accept replication");
    keyed.wait_for_status("old", 1, "refuses the API key");
    let shows = |coordinator, key, path: &str, text: &str| {
        wait_until(text, TIMEOUT, || keyed.rest(coordinator, key).get(path).ok()?.body.contains(text).then_some(()));
    };
    shows(1, "old", "/api/v1/overview", "refuses the API key");
    shows(1, "old", "/metrics", "rarog_problems{check=\"replication\"} 1");
    shows(2, "new", "/health", "refuses the API key");
    let logs = || keyed.cluster.coordinators.iter().filter(|of| of.log().contains("refuses the API key")).count();
    wait_until("both sides log it", TIMEOUT, || (logs() >= 2).then_some(()));
    keyed.set(2, "old");
    keyed.wait_for_status("old", 0, "all is well");
}

#[needs(Mosquitto)]
#[test]
fn one_login_works_on_every_coordinator() {
    let keyed = KeyedCluster::start("1ms");
    let call = |coordinator, method, path, cookie, body: &str| {
        let headers = [("cookie", cookie), ("content-type", "application/x-www-form-urlencoded")];
        keyed.cluster.coordinator(coordinator).raw(method, path, &headers, body.as_bytes(), TIMEOUT).unwrap()
    };
    let log_in = || {
        let response = call(0, "POST", "/ui/login", "", "key=old");
        response.header("set-cookie").unwrap().split(';').next().unwrap().to_owned()
    };
    let statuses = |cookie| [0, 1, 2].map(|coordinator| call(coordinator, "GET", "/", cookie, "").status);
    let first = log_in();
    let second = log_in();
    let forged = first.replace('.', "0.");
    assert_eq!([statuses(&first), statuses(&forged)], [[200; 3], [401; 3]]);
    let page = call(1, "GET", "/", &first, "").body;
    let token = page.split("name=\"token\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    assert_eq!(call(2, "POST", "/ui/logout", &first, &format!("token={token}")).status, 303);
    assert_eq!([statuses(&first), statuses(&second)], [[401; 3], [200; 3]]);
    keyed.set(0, "new\n");
    wait_until("the login ends with its key", TIMEOUT, || (statuses(&second)[0] == 401).then_some(()));
}
