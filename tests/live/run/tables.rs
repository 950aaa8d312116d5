//! Tables that are fed by a broker, a file, a database and a URL.

use crate::live::run::{TIMEOUT, run, stop};
use rarog_testkit::ports::free_port;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::web::Web;
use rarog_testkit::{Broker, Observer, Process, Publisher};
use serde_json::json;
use std::fs;
use std::sync::{Arc, Mutex};

/// A broker with observers for lookups and table changes.
struct Plant {
    publisher: Publisher,
    found: Observer,
    changes: Observer,
    sums: Observer,
    broker: Broker,
}

impl Plant {
    fn start() -> Plant {
        let broker = Broker::start();
        let [found, changes, sums] =
            ["found", "changes", "sums"].map(|topic| Observer::subscribe(&broker.uri(), topic, topic, 1));
        Plant { publisher: Publisher::connect(&broker.uri(), "load"), found, changes, sums, broker }
    }

    /// `rest` completes the table declaration and declares any connector it needs.
    fn program(&self, rest: &str) -> String {
        format!(
            r#"connector broker = mqtt(host: "127.0.0.1", port: {})
event Device {{ id: str, most: int }}
stream Found = Reading .from(broker, topic: "readings/{{id}}") .lookup(Devices as d, on: id == d.id, outer: true)
    .emit(id, most: d.most) .to(broker, topic: "found")
stream Changes = Devices.changes() .emit(id: key, most: after.most) .to(broker, topic: "changes")
view Total = Devices .aggregate(total: sum(most))
stream Sums = Total.changes() .emit(after.total) .to(broker, topic: "sums")
table Devices = Device {rest}
"#,
            self.broker.port()
        )
    }

    #[track_caller]
    fn assert_lookup(&mut self, id: &str, most: Option<u32>) {
        let before = self.found.count();
        self.publisher.publish(&format!("readings/{id}"), 1, "{}");
        assert_eq!(self.found.members(before..before + 1, &["id", "most"], TIMEOUT), json!([[id, most]]));
    }
}

#[needs(Mosquitto)]
#[test]
fn retained_rows_load_first_and_empty_payloads_delete() {
    for has_checkpoints in [false, true] {
        let mut plant = Plant::start();
        for n in 0..500 {
            plant.publisher.publish_retained(&format!("devices/d{n}"), format!(r#"{{"most":{n}}}"#));
        }
        plant.publisher.finish();
        let program = plant.program(r#".from(broker, topic: "devices/{id}", load: 2m) .key(id)"#);
        let state = plant.broker.directory().join("state").display().to_string();
        let options: &[&str] = if has_checkpoints { &["--checkpoint-dir", &state] } else { &["--no-checkpoints"] };
        let process = run(&plant.broker, "retained", &program, options);
        plant.assert_lookup("d499", Some(499));
        for (id, payload, most) in [("d1", "", None), ("d2", "null", None), ("d1", r#"{"most":7}"#, Some(7))] {
            plant.publisher.publish_retained(&format!("devices/{id}"), payload);
            plant.assert_lookup(id, most);
        }
        plant.publisher.publish("devices/unretained", 1, r#"{"most":8}"#);
        plant.assert_lookup("unretained", Some(8));
        let stderr = stop(process, 0);
        assert!(stderr.contains("dead 0") && !stderr.contains("without rows"), "{stderr}");

        // Messages queued in the session arrive before retained messages.
        plant.publisher.publish("readings/d400", 1, "{}");
        plant.publisher.finish();
        let _process = run(&plant.broker, "retained", &program, options);
        assert_eq!(plant.found.members(5..6, &["id", "most"], TIMEOUT), json!([["d400", 400]]));
        plant.assert_lookup("d2", None);
        plant.assert_lookup("unretained", has_checkpoints.then_some(8));
    }
}

/// Asserts that a table follows its source from a = 1, b = 2, c = 3 to a = 1, b = 4 after `edit`. A view sees each
/// refresh as one step.
fn assert_refreshes(mut plant: Plant, connector: &str, edit: impl FnOnce(&mut Process)) {
    let program =
        plant.program(&format!(".from(rows, refresh: 100ms, load: 2m) .key(id)\nconnector rows = {connector}"));
    let mut process = run(&plant.broker, "fetched", &program, &[WITH_UI]);
    process.wait_for_stderr(&format!(":{} (in): connected", plant.broker.port()), TIMEOUT);
    plant.assert_lookup("c", Some(3));
    edit(&mut process);
    assert_eq!(plant.sums.members(0..2, &["total"], TIMEOUT), json!([[6], [5]]));
    assert_eq!(
        plant.changes.members(0..5, &["id", "most"], TIMEOUT),
        json!([["a", 1], ["b", 2], ["c", 3], ["b", 4], ["c", null]])
    );
    plant.assert_lookup("b", Some(4));
    plant.assert_lookup("c", None);
    process.wait_for_status(0, "", TIMEOUT);
    assert!(stop(process, 0).contains("out 10, late 0"));
}

#[needs(Mosquitto)]
#[test]
fn file_table_refreshes() {
    let plant = Plant::start();
    let [path, new] = ["devices.csv", "new.csv"].map(|name| plant.broker.directory().join(name));
    fs::write(&path, "id,most\na,1\nb,2\nc,3\n")
        .and(fs::write(&new, "most;id\n9;b\n4;b\n1;a\n"))
        .expect("they can be written");
    assert_refreshes(plant, &format!("file(path: {path:?})"), |_| fs::rename(&new, &path).expect("it is there"));
}

#[needs(Mosquitto, Postgres)]
#[test]
fn database_table_refreshes_across_restart() {
    let mut server = Postgres::start();
    server.sql("create table devices (id text, most int); insert into devices values ('a', 1), ('b', 2), ('c', 3)");
    assert_refreshes(Plant::start(), &format!(r#"postgres(url: "{}", table: "devices")"#, server.url()), |process| {
        server.stop();
        process.wait_for_status(1, "is degraded: rows", TIMEOUT);
        server.restart();
        server.sql("update devices set most = 4 where id = 'b'; delete from devices where id = 'c'");
    });
}

#[needs(Mosquitto)]
#[test]
fn http_table_keeps_rows_on_bad_responses() {
    let response = Arc::new(Mutex::new("200 OK\n\nid,most\na,1\nb,2\nc,3\n"));
    let port = free_port();
    let given = response.clone();
    let web =
        Web::start(port, move |number| if number < 2 { "503 Starting" } else { *given.lock().expect("not poisoned") });
    assert_refreshes(Plant::start(), &format!(r#"http(url: "http://127.0.0.1:{port}/devices")"#), |_| {
        for next in [
            "500 Broken",
            "200 OK",
            "200 OK\n\n{\"error\":\"busy\"}",
            "200 OK\n\n[{\"id\":\"a\",\"most\":1},{\"id\":",
            "200 OK\n\nid,most\na,1\nb,x\n",
            "200 OK\n\n<html>\n<p>Sorry, log in</p>\n</html>",
            "200 OK\n\n[{\"id\":\"a\",\"most\":1},{\"id\":\"b\",\"most\":4}]",
        ] {
            *response.lock().expect("not poisoned") = next;
            let before = web.requests().len();
            web.wait_until(TIMEOUT, |requests| requests.len() > before + 1);
        }
    });
}

#[needs(Mosquitto)]
#[test]
fn lookups_continue_after_load_timeout() {
    let mut plant = Plant::start();
    let port = free_port();
    let _web = Web::start(port, |_| "503 Starting");
    let program = plant.program(&format!(
        ".from(rows, load: 300ms) .key(id)\nconnector rows = http(url: \"http://127.0.0.1:{port}\")"
    ));
    let process = run(&plant.broker, "unloaded", &program, &[]);
    plant.assert_lookup("a", None);
    assert!(stop(process, 0).contains("table Devices is not loaded after 300ms"));
}

#[needs(Mosquitto)]
#[test]
fn rows_expire_while_idle() {
    let mut plant = Plant::start();
    let _process = run(
        &plant.broker,
        "expiring",
        &plant.program(r#".from(broker, topic: "devices/{id}") .key(id) .ttl(500ms)"#),
        &[],
    );
    plant.publisher.publish("devices/a", 1, r#"{"most":1}"#);
    assert_eq!(plant.changes.members(0..2, &["id", "most"], TIMEOUT), json!([["a", 1], ["a", null]]));
}

#[needs(Mosquitto)]
#[test]
fn retained_rows_reload_after_edit_or_qos_0() {
    let mut plant = Plant::start();
    let state = plant.broker.directory().join("state").display().to_string();
    let start = |plant: &Plant, condition: &str, qos: u8| {
        let program =
            plant.program(&format!(r#".from(broker, topic: "devices/{{id}}", qos: {qos}) {condition} .key(id)"#));
        run(&plant.broker, "again", &program, &["--checkpoint-dir", &state])
    };
    plant.publisher.publish_retained("devices/a", r#"{"most":1}"#);
    plant.publisher.finish();
    for (condition, most) in [(".where(most > 5)", None), ("", Some(1))] {
        let process = start(&plant, condition, u8::from(most.is_none()));
        plant.assert_lookup("a", most);
        assert_eq!(stop(process, 0).contains("arrived with QoS 0"), most.is_some());
    }
    plant.publisher.publish_retained("devices/a", r#"{"most":2}"#);
    plant.publisher.finish();
    let _process = start(&plant, "", 0);
    assert_eq!(plant.changes.members(0..2, &["most"], TIMEOUT), json!([[1], [2]]));
}

#[needs(Mosquitto)]
#[test]
fn change_intervals_fire_despite_old_rows() {
    let plant = Plant::start();
    let [path, new] = ["devices.csv", "new.csv"].map(|name| plant.broker.directory().join(name));
    let write = |rows: &str| {
        fs::write(&new, format!("id,most,ts\n{rows}"))
            .and_then(|()| fs::rename(&new, &path))
            .expect("it can be written")
    };
    write("a,1,2023-01-01T00:00:00Z\nb,2,2023-01-02T00:00:00Z\n");
    let program =
        plant.program(&format!(".from(rows, refresh: 100ms) .key(id)\nconnector rows = file(path: {path:?})"));
    let _process = run(&plant.broker, "old", &program.replace("Total.changes()", "Total.changes().every(100ms)"), &[]);
    plant.sums.wait_for(1, TIMEOUT);
    write("b,2,2023-01-02T00:00:00Z\n");
    assert_eq!(plant.sums.members(0..2, &["total"], TIMEOUT), json!([[3], [2]]));
}

#[needs(Mosquitto)]
#[test]
fn empty_table_warns_only_on_first_load() {
    let mut plant = Plant::start();
    let state = plant.broker.directory().join("state").display().to_string();
    let program = plant.program(r#".from(broker, topic: "devices/{id}") .key(id)"#);
    for warnings in [1, 0] {
        let process = run(&plant.broker, "empty", &program, &["--checkpoint-dir", &state]);
        plant.assert_lookup("a", None);
        let stderr = stop(process, 0);
        assert_eq!(stderr.matches("table Devices: it was loaded without rows").count(), warnings, "{stderr}");
    }
}

#[needs(Mosquitto)]
#[test]
fn clear_survives_restart() {
    let mut plant = Plant::start();
    let state = plant.broker.directory().join("state").display().to_string();
    let program = plant.program(r#".from(broker, topic: "devices") .key(id) .clear_when(most == 0)"#);
    let process = run(&plant.broker, "clear", &program, &["--checkpoint-dir", &state]);
    plant.publisher.publish("devices", 1, r#"{"id":"a","most":1}"#);
    plant.assert_lookup("a", Some(1));
    plant.publisher.publish("devices", 1, r#"{"most":0}"#);
    plant.assert_lookup("a", None);
    stop(process, 0);
    let _process = run(&plant.broker, "clear", &program, &["--checkpoint-dir", &state]);
    plant.publisher.publish("devices", 1, r#"{"id":"b","most":2,"ts":"2020-01-01T00:00:00Z"}"#);
    plant.publisher.publish("devices", 1, r#"{"id":"c","most":3}"#);
    for (id, most) in [("a", None), ("b", None), ("c", Some(3))] {
        plant.assert_lookup(id, most);
    }
}

#[needs(Mosquitto)]
#[test]
fn future_dated_rows_are_kept() {
    for (timestamp, renewed) in [("", 1), (", timestamp: null", 2)] {
        let mut plant = Plant::start();
        plant.publisher.publish_retained("devices/a", r#"{"most":1,"until":"2200-01-01T00:00:00Z"}"#);
        plant.publisher.finish();
        let program = plant
            .program(&format!(r#".from(broker, topic: "devices/{{id}}", load: 2m{timestamp}) .key(id)"#))
            .replace("most: int", "most: int, until: timestamp")
            .replace("Total.changes()", "Total.changes().every(100ms)");
        let process = run(&plant.broker, "future", &program, &[]);
        plant.assert_lookup("a", Some(1));
        assert_eq!(plant.sums.members(0..1, &["total"], TIMEOUT), json!([[1]]));
        plant.publisher.publish("devices/a", 1, r#"{"most":2,"until":"2201-01-01T00:00:00Z"}"#);
        plant.assert_lookup("a", Some(renewed));
        let stderr = stop(process, 0);
        assert!(stderr.contains("late 0, dead 0"), "{stderr}");
        assert_eq!(stderr.matches("until of Device is in the future").count(), usize::from(timestamp.is_empty()));
    }
}

#[needs(Mosquitto)]
#[test]
fn refresh_replaces_future_rows_and_keeps_scheduled_versions() {
    let mut plant = Plant::start();
    let [path, new] = ["devices.csv", "new.csv"].map(|name| plant.broker.directory().join(name));
    let write = |a: &str, b: u32, marker: u32| {
        let rows = format!("id,most,ts\na,{a}-01-01T00:00:00Z\nb,{b},2020-01-01T00:00:00Z\nb,9,2200-01-01T00:00:00Z\n");
        fs::write(&new, format!("{rows}z,{marker},\n"))
            .and_then(|()| fs::rename(&new, &path))
            .expect("it can be written")
    };
    write("1,2200", 2, 0);
    let program = plant
        .program(&format!(".from(rows, refresh: 100ms, load: 2m) .key(id)\nconnector rows = file(path: {path:?})"));
    let mut process = run(&plant.broker, "scheduled", &program, &[]);
    process.wait_for_stderr(&format!(":{} (in): connected", plant.broker.port()), TIMEOUT);
    plant.assert_lookup("a", Some(1));
    plant.assert_lookup("b", Some(2));
    write("3,2201", 4, 1);
    assert_eq!(plant.changes.members(3..5, &["id", "most"], TIMEOUT), json!([["a", 3], ["z", 1]]));
    plant.assert_lookup("a", Some(3));
    plant.assert_lookup("b", Some(4));
}

#[needs(Mosquitto, Postgres)]
#[test]
fn columns_with_reserved_names_and_extreme_values() {
    let server = Postgres::start();
    let plant = Plant::start();
    server.sql(
        r#"create table t (id int, event_type text, type text, data jsonb, valid_to timestamp, sim numeric);
           insert into t values (1, 'install', 'Open', '{"id":77,"ts":5}', '9999-12-31', 89882280666027595366)"#,
    );
    let program = format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
connector db = postgres(url: "{}", table: "t")
event Typed {{ id: int, data: any, type: str, valid_to: timestamp, sim: str }}
table Any = Open .from(db, refresh: 100ms) .key(id)
table Declared = Typed .from(db, refresh: 100ms) .key(id)
stream A = Any.changes() .emit(key, after) .to(broker, topic: "changes")
stream D = Declared.changes() .emit(key, after) .to(broker, topic: "found")
"#,
        plant.broker.port(),
        server.url()
    );
    let process = run(&plant.broker, "columns", &program, &[]);
    let data = json!({"id": 77, "ts": 5});
    let any = plant.changes.members(0..1, &["after"], TIMEOUT)[0][0].take();
    let columns = ["id", "event_type", "type", "data"].map(|name| &any[name]);
    assert_eq!(json!(columns), json!([1, "install", "Open", data]));
    assert_eq!(
        plant.found.members(0..1, &["after"], TIMEOUT),
        json!([[{"id": 1, "data": data, "type": "Open", "sim": "89882280666027595366"}]])
    );
    server.sql("delete from t");
    assert_eq!(plant.found.members(1..2, &["key", "after"], TIMEOUT), json!([[1, null]]));
    let stderr = stop(process, 0);
    assert!(stderr.contains("dead 0") && stderr.contains("table Any: sim has whole numbers"), "{stderr}");
    assert_eq!(stderr.matches("lose digits").count(), 1, "{stderr}");
}
