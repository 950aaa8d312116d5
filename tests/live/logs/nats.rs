//! Core NATS and JetStream.

use super::super::directory::{Directory, TIMEOUT, data, stop, wait_for_data};
use super::sums::Sums;
use super::{assert_fails_at, column, command, wait_for};
use rarog_testkit::broker::tls_file;
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use serde_json::{Value, json};

pub const JETSTREAM: &str = ", jetstream: true";
const VALUES: &str = "stream S = E.from(n, topic: \"in.a\").emit(v)";

/// Starts a server with a stream for each name, which stores the subjects `name` and `name.>`.
pub fn with_streams(names: &[&str]) -> LogServer {
    let server = LogServer::nats("");
    for name in names {
        let config = json!({"name": name, "subjects": [name, format!("{name}.>")], "duplicate_window": 3_600_000_000_000_u64, "max_msg_size": 5000});
        server.call("api", json!([format!("STREAM.CREATE.{name}"), config]));
    }
    server
}

pub fn program(server: &LogServer, parameters: &str, streams: &str) -> String {
    format!("connector n = nats(servers: \"nats://{}\"{parameters})\n{streams}", server.address)
}

pub fn publish(server: &LogServer, is_stored: bool, messages: impl IntoIterator<Item = (&'static str, u64)>) {
    let messages: Vec<Value> =
        messages.into_iter().map(|(subject, v)| json!({"subject": subject, "value": {"v": v}})).collect();
    server.call("publish", json!([messages, is_stored]));
}

pub fn consume(server: &LogServer, stream: &str) -> Vec<Value> {
    serde_json::from_value(server.call("consume", json!([stream]))).expect("it is a list")
}

#[needs(Nats)]
#[test]
fn subject_captures_and_overlapping_filters() {
    const STREAMS: &str = r#"stream Sites = Reading.from(n, topic: "in.{site}.{rest...}").emit(v, site, rest, h: header("h"))
    .to(n, topic: "out.{site}.{rest...}", headers: {"h": h})
stream Alarms = Alarm.from(n, topic: "in.*.*").emit(alarm: v)"#;
    for (parameters, is_stored) in [("", false), (JETSTREAM, true)] {
        let server = with_streams(&["in", "out"]);
        let directory = Directory::new();
        let process = directory.connect(&program(&server, parameters, STREAMS), "");
        server.call(
            "publish",
            json!([[{"subject": "in.north.a.b", "value": {"v": 1}, "headers": {"h": "x"}}], is_stored]),
        );
        publish(&server, is_stored, [("in.north", 2), ("in.south.Alarm", 3)]);
        wait_for(json!(["out.north.a.b", "out.south.Alarm"]), || column(&consume(&server, "out"), "subject"));
        assert_eq!(consume(&server, "out")[0]["headers"]["h"], "x");
        let results = wait_for_data(&process, 3);
        assert_eq!(results[0], json!({"v": 1, "site": "north", "rest": "a.b", "h": "x"}));
        assert!(results.len() == 3 && results.contains(&json!({"alarm": 3})), "{results:?}");
    }
}

#[needs(Nats)]
#[test]
fn queue_group_shares_messages_and_reconnects() {
    let mut server = LogServer::nats("");
    let directories = [Directory::new(), Directory::new()];
    let program = program(&server, ", queue_group: \"g\"", VALUES);
    let mut processes = directories.each_ref().map(|directory| directory.connect(&program, WITH_UI));
    server.stop();
    processes[0].wait_for_status(1, "is degraded", TIMEOUT);
    server.restart();
    for process in &mut processes {
        wait_for(2, || process.stderr().matches("(in): connected").count());
        process.wait_until_well(TIMEOUT);
    }
    publish(&server, false, (0..200).map(|v| ("in.a", v)));
    wait_for(200, || processes.iter().map(|process| data(process).len()).sum());
    assert!(processes.iter().all(|process| !data(process).is_empty()));
}

#[needs(Nats)]
#[test]
fn jetstream_resumes_from_acks_and_reports_gaps() {
    let server = with_streams(&["in"]);
    let directory = Directory::new();
    publish(&server, true, [("in.a", 1), ("in.b", 2)]);
    let run = |parameters: &str, options: &str, expected: Value| {
        let process = directory.connect(&program(&server, &format!("{JETSTREAM}{parameters}"), VALUES), options);
        assert_eq!(column(&wait_for_data(&process, expected.as_array().map_or(0, Vec::len)), "v"), expected);
        stop(process)
    };
    directory.connect(&program(&server, JETSTREAM, VALUES), "").kill();
    publish(&server, true, [("in.a", 3), ("in.b", 4)]);
    run("", "", json!([3]));
    publish(&server, true, [("in.a", 5)]);
    run("", "", json!([5]));
    assert_eq!(server.call("api", json!(["CONSUMER.NAMES.in", {}]))["total"], 1);
    run(", start: @2020-01-01T00:00:00Z", "--forget", json!([1, 3, 5]));
    run(", start: \"earliest\"", "--forget --checkpoint-dir DIR/state", json!([1, 3, 5]));
    publish(&server, true, [("in.a", 6), ("in.a", 7), ("in.a", 8)]);
    server.call("api", json!(["STREAM.PURGE.in", {"keep": 1}]));
    let mut process = directory.start(&program(&server, JETSTREAM, VALUES), "--checkpoint-dir DIR/state");
    assert!(
        !process.wait(TIMEOUT).success() && process.stderr().contains("2 records were deleted"),
        "{}",
        process.stderr()
    );
    assert!(run(", out_of_range: \"earliest\"", "--checkpoint-dir DIR/state", json!([8])).contains("2 records lost"));
}

#[needs(Nats)]
#[test]
fn jetstream_table_and_rejected_outputs() {
    const STREAMS: &str = r#"table Limits = Limit.from(n, topic: "limits.{id}", load: 1h).key(id)
stream S = E.from(n, topic: "in.a", start: "earliest").lookup(Limits as l, on: id == l.id, outer: true).emit(id, most: l.v, text).to(n, topic: "{id}")"#;
    let server = with_streams(&["in", "limits", "out"]);
    let directory = Directory::new();
    publish(&server, true, [("limits.out", 1), ("limits.gone", 2)]);
    server.call("publish", json!([[{"subject": "limits.gone"}], true]));
    let process = directory.connect(&program(&server, JETSTREAM, STREAMS), "");
    let message = |(id, size): (&str, usize)| json!({"subject": "in.a", "value": {"id": id, "text": "x".repeat(size)}});
    let messages = [("out", 4900), ("gone", 0), ("$JS", 0), ("out", 0)].map(message);
    server.call("publish", json!([messages, true]));
    assert_eq!(column(&wait_for_data(&process, 4), "most"), json!([1, null, null, 1]));
    wait_for(1, || consume(&server, "out").len());
    stop(process);
    directory.assert_dead(&[
        ("undeliverable", "exceeds"),
        ("undeliverable", "no stream"),
        ("undeliverable", "reserved"),
    ]);
}

fn sums() -> Sums {
    let server = with_streams(&["in", "rows", "sums"]);
    Sums {
        connector: format!("nats(url: \"{}\"{JETSTREAM})", server.address),
        server,
        forgets_producers: false,
        publish: |server, values| {
            let messages: Vec<Value> =
                values.into_iter().map(|value| json!({"subject": "in", "value": value})).collect();
            server.call("publish", json!([messages, true]));
        },
        consume,
    }
}

#[needs(Nats)]
#[test]
fn exactly_once_across_kills_and_server_restarts() {
    sums().survive_kills_and_restarts();
}

#[needs(Mosquitto, Nats)]
#[test]
fn exactly_once_across_failover_and_rescale() {
    sums().survive_a_failover_and_rescaling();
}

#[needs(Nats)]
#[test]
fn auth_tls_and_misconfiguration_errors() {
    let directory = Directory::new();
    let open = LogServer::nats("");
    let [operator, credentials]: [String; 2] =
        serde_json::from_value(open.call("credentials", json!([]))).expect("two texts");
    directory.write("user.creds", credentials);
    let ca = format!("ca_file: {:?}", tls_file("ca.pem"));
    let files = ["server.pem", "server.key"].map(tls_file);
    let secure = LogServer::nats(&format!(
        "tls {{ cert_file: {:?}, key_file: {:?} }}\nauthorization {{ token: secret }}",
        files[0], files[1]
    ));
    let users = LogServer::nats(
        "authorization { users: [{user: u, password: secret, permissions: {subscribe: {deny: [\"hidden\"]}}}] }",
    );
    let operated = LogServer::nats(&operator);
    let connector = |port: u16, parameters: &str| format!("nats(url: \"127.0.0.1:{port}\", {parameters})");
    let user = "username: \"u\", password: \"secret\"";
    let creds = format!("credentials_file: {:?}", directory.path("user.creds"));
    for (server, login) in [(&secure, format!("{ca}, token: \"secret\"")), (&users, user.into()), (&operated, creds)] {
        stop(directory.connect(&format!("connector n = {}\n{VALUES}", connector(server.port, &login)), ""));
    }
    for (port, parameters, step, cause) in [
        (free_port(), "topic: \"a\"".into(), "connection", "check the host and port"),
        (secure.port, "topic: \"a\", token: \"secret\"".into(), "TLS", "specify the CA with ca_file"),
        (open.port, format!("topic: \"a\", {ca}"), "TLS", "does not offer TLS"),
        (secure.port, format!("topic: \"a\", {ca}, token: \"wrong-password\""), "login", "check token"),
        (users.port, "topic: \"a\"".into(), "login", "it requires a login"),
        (users.port, format!("topic: \"hidden\", {user}"), "rights", "grant it to the user"),
        (open.port, format!("topic: \"a\"{JETSTREAM}"), "topic", "no stream stores a"),
    ] {
        assert_fails_at(&connector(port, &parameters), step, cause);
    }
    assert_fails_at("nats(url: \"no..such\", topic: \"a\")", "name", "check the host name");
}

#[needs(Nats)]
#[test]
fn look_generates_runnable_program() {
    let server = with_streams(&["in"]);
    let directory = Directory::new();
    publish(&server, true, [("in.north.level", 1), ("in.south.level", 2)]);
    let (code, output) =
        command(&directory, &["look", &format!("jetstream://{}", server.address), "--count", "2", "--program"]);
    let program = directory.read("command.out");
    assert!(code == Some(0) && program.contains("topic: \"in.{device}.level\""), "{output}");
    let process = directory.connect(&program, "");
    publish(&server, true, [("in.west.level", 3)]);
    assert_eq!(wait_for_data(&process, 1), [json!({"device": "west", "v": 3})]);
}
