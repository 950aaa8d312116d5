//! TLS, logins, access policies, and the errors for a misconfigured connector.

use super::super::cluster::commands::{rarog, try_rarog};
use super::super::directory::{Directory, TIMEOUT, data, wait_for_data};
use super::kafka::{Kafka, record};
use super::{assert_fails_at, command};
use rarog_testkit::broker::tls_file;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::ports::free_port;
use serde_json::{Value, json};

fn own_kafka() -> Kafka {
    let kafka = Kafka::with(LogServer::own_kafka(), &[("in", 1), ("out", 1)]);
    kafka.produce("in", [record(0, 1)]);
    kafka
}

fn start_proxy(kafka: &Kafka, certificate: Option<&str>, advertised: Option<u16>) -> Value {
    kafka.server.call("start_front", json!([kafka.server.port, certificate.map(tls_file), advertised]))
}

#[needs(Kafka)]
#[test]
fn tls_and_sasl_mechanisms_work() {
    let kafka = own_kafka();
    let port = start_proxy(&kafka, Some("server"), None);
    kafka.directory.write("password", "secret\n");
    for (index, mechanism) in ["PLAIN", "SCRAM-SHA-256", "scram-sha-512"].into_iter().enumerate() {
        let program = format!(
            "connector k = kafka(url: \"kafka://user@127.0.0.1:{port}\", password_file: \"DIR/password\", start: \"earliest\",\n\
             sasl_mechanism: \"{mechanism}\", ca_file: {:?})\nstream S = E.from(k, topic: \"in\").to(k, topic: \"out\")",
            tls_file("ca.pem")
        );
        let _process = kafka.directory.connect(&program, "--forget");
        kafka.wait_for_records("out", index + 1);
    }
}

#[needs(Kafka)]
#[test]
fn misconfiguration_reports_step_and_fix() {
    let kafka = own_kafka();
    let plain = kafka.server.port;
    let secure = start_proxy(&kafka, Some("server"), None);
    let closed = free_port();
    let other_name = start_proxy(&kafka, Some("elsewhere"), None);
    let misdirected = start_proxy(&kafka, None, Some(closed));
    let ca = format!("ca_file: {:?}", tls_file("ca.pem"));
    let login = |password: &str| format!("sasl_username: \"user\", sasl_password: \"{password}\"");
    for (port, parameters, step, cause) in [
        (json!(closed), "linger_ms: 0".into(), "connection", "Connection refused; check the host and port".into()),
        (misdirected, "linger_ms: 0".into(), "connection", format!("advertises the broker 127.0.0.1:{closed}")),
        (secure.clone(), "linger_ms: 0".into(), "connection", "set security_protocol if it needs TLS".into()),
        (secure.clone(), login("secret"), "TLS", "specify the CA with ca_file".into()),
        (other_name, format!("{ca}, {}", login("secret")), "TLS", "is for another name".into()),
        (
            secure.clone(),
            format!("{ca}, {}", login("wrong-password")),
            "login",
            "check sasl_username, sasl_password".into(),
        ),
        (secure.clone(), ca.clone(), "connection", "if it requires a login".into()),
        (secure, "ca_file: \"DIR/none.pem\"".into(), "TLS", String::from("none.pem: No such file")),
        (json!(plain), login("secret"), "TLS", "if this port has no TLS".into()),
    ] {
        assert_fails_at(&format!("kafka(brokers: \"127.0.0.1:{port}\", topic: \"in\", {parameters})"), step, &cause);
    }
    // A name with an empty label fails without a query.
    assert_fails_at("kafka(brokers: \"no..such\", topic: \"in\")", "name", "check the host name");
    assert_fails_at(&format!("kafka(url: \"127.0.0.1:{plain}\", topic: \"inn\")"), "topic", "topic inn does not exist");
    let (code, output) = command(&kafka.directory, &["connectors", "test", &format!("kafka://127.0.0.1:{plain}/in")]);
    assert_eq!((code, &*output), (Some(0), "name        ok\nconnection  ok\nrights      ok\ntopic       ok\n"));
}

#[test]
fn ignored_or_unsafe_settings_are_rejected() {
    for (parameters, cause) in [
        (r#"options: {"plugin.library.paths": "x"}"#, "option plugin.library.paths is not allowed"),
        (r#"options: {"isolation.level": "read_uncommitted"}"#, "option isolation.level is not allowed"),
        (r#"options: {"fetch.min.bytes": "many"}"#, "fetch.min.bytes"),
        (r#"compression_type: "brotli""#, "compression"),
        (r#"security_protocol: "PLAINTEXT", sasl_username: "u", sasl_password: "p""#, "has no login"),
        (r#"sasl_username: "u", sasl_password: "p", sasl_mechanism: "GSSAPI""#, "GSSAPI is not supported"),
        (r#"start: "yesterday""#, "start must be"),
        ("exactly_once: true", "needs checkpoints"),
    ] {
        let directory = Directory::new();
        let port = free_port();
        let program = format!(
            "connector k = kafka(url: \"127.0.0.1:{port}\", topic: \"t\", {parameters})\nstream S = E.from(k).to(k)"
        );
        let mut process = directory.start(&program, "--no-checkpoints");
        assert!(!process.wait(TIMEOUT).success() && process.stderr().contains(cause), "{}", process.stderr());
    }
}

#[needs(Kafka, Mosquitto)]
#[test]
fn allowed_hosts_apply_to_advertised_brokers() {
    let kafka = own_kafka();
    let port = start_proxy(&kafka, None, Some(kafka.server.port));
    let worker_options = vec!["--allow-hosts".into(), format!("127.0.0.1:{port}")];
    let cluster = Cluster::start(&Layout { worker_options, ..Layout::independent(1, &[0]).long_ping_deadline() });
    cluster.wait_for_workers(0, 1, TIMEOUT);
    rarog(&cluster, &["connectors", "add", "k", &format!("kafka://127.0.0.1:{port}/in")]);
    let (code, output, _) = try_rarog(&cluster, &["connectors", "test", "k"]);
    let refusal = format!("connecting to {} is not allowed on this worker", kafka.server.address);
    assert!(code == 1 && output.contains("from worker") && output.contains(&refusal), "{output}");
    rarog(&cluster, &["connectors", "add", "secret", &format!("kafka://user:wrong-password@{}", kafka.server.address)]);
    let (code, output, _) = try_rarog(&cluster, &["connectors", "test", "secret"]);
    assert!(code == 1 && output.contains("cannot test it") && output.contains(&refusal), "{output}");
    assert!(!rarog(&cluster, &["connectors", "ls", "--json"]).contains("wrong-password"));
}

#[needs(Kafka)]
#[test]
fn look_generates_runnable_program() {
    let kafka = own_kafka();
    let (code, output) =
        command(&kafka.directory, &["look", &format!("kafka://{}", kafka.server.address), "--count", "1", "--program"]);
    let program = kafka.directory.read("command.out");
    assert!(code == Some(0) && program.contains(".from(broker, topic: \"in\")"), "{output}");
    let process = kafka.directory.connect(&program, "");
    kafka.produce("in", [record(0, 2)]);
    assert_eq!(wait_for_data(&process, 1)[0]["v"], 2);
}

#[needs(Kafka, Mosquitto)]
#[test]
fn recording_replays_keys_and_broker_times() {
    const STREAMS: &str =
        r#"stream S = E.from(k, topic: "in").emit(k: key(), h: header("h"), o: offset(), at: event_time())"#;
    let kafka = own_kafka();
    let cluster = kafka.deploy(STREAMS, "1");
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let case = kafka.directory.path("case");
    let words = ["record", "copy", "--coordinator", &url, "--limit", "2", "--output", &case.to_string_lossy()];
    let mut recorder = rarog_testkit::Process::rarog(&kafka.directory.0, "record", &words);
    recorder.wait_for_stderr("recording", TIMEOUT);
    kafka.produce(
        "in",
        [json!("a"), json!({"hex": "ff00"})]
            .map(|key| json!({"key": key, "time": super::T0, "headers": {"h": "x"}, "value": {}})),
    );
    assert!(recorder.wait(TIMEOUT).success(), "{}", recorder.stderr());
    let replayed = data(&kafka.directory.run(&kafka.program("", STREAMS), "--input DIR/case/input.evt"));
    let expected = |(k, o)| json!({"k": k, "h": "x", "o": o, "at": "2026-01-31T08:00:00Z"});
    assert_eq!(replayed, [("a", 1), ("ff00", 2)].map(expected));
}

#[needs(Kafka)]
#[test]
fn oauth_tokens_come_from_an_endpoint_or_a_file() {
    let kafka = own_kafka();
    let port = start_proxy(&kafka, Some("server"), None);
    let endpoint = kafka.server.call("start_token_endpoint", json!([]));
    let ca = std::fs::read_to_string(tls_file("ca.pem")).unwrap();
    let start = |login: &str| {
        let connector = format!(
            "connector k = kafka(brokers: \"127.0.0.1:{port}\", start: \"earliest\", ca_file: {ca:?}, {login})"
        );
        kafka.directory.start(&format!("{connector}\nstream S = E.from(k, topic: \"in\").to(k, topic: \"out\")"), "")
    };
    let client = |secret| {
        format!(
            r#"oauth_token_url: "http://127.0.0.1:{endpoint}/", oauth_client_id: "user", oauth_client_secret: "{secret}""#
        )
    };
    start(&client("wrong-password")).wait_for_stderr("invalid_client", TIMEOUT);
    let process = start(&client("secret"));
    kafka.wait_for_records("out", 1);
    super::super::directory::stop(process);
    kafka.directory.write("token", "expired\n");
    kafka.produce("in", [record(0, 2)]);
    let mut process = start(r#"oauth_token_file: "DIR/token""#);
    process.wait_for_stderr("check the token's audience", TIMEOUT);
    kafka.directory.write("token", "good\n");
    kafka.wait_for_records("out", 2);
}
