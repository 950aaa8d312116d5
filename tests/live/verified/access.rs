//! Event streams whose key is revoked or whose worker is down, and the registration of a database.

use super::TIMEOUT;
use crate::live::cluster::backups::workers;
use crate::live::cluster::commands::{rarog, wait_until_unhealthy, wait_until_well};
use crate::live::cluster::health::{deploy, publish};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::postgres::Postgres;
use rarog_testkit::process::drain;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Scratch, web};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

const PIPELINES: &str = "/api/v1/cluster/pipelines";
const BUSY: &str = "connector ticks = generator(interval: 100ms)\nstream S = SensorReading.from(ticks).emit(n: 1)";
const SILENT: &str = "stream S = E.emit(n)";

/// Opens a stream of server-sent events, and returns its body. HTTP/1.0 has no chunked encoding.
fn open(port: u16, path: &str, header: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n{header}\r\n\r\n").unwrap();
    let mut stream = BufReader::new(stream);
    let head = web::read(&mut stream).expect("it answers");
    assert!(head.start_line.contains(" 200 ") && head.headers.contains("text/event-stream"), "{path}: {head:?}");
    stream
}

/// Returns the paths in a server's route table that answer with a stream.
fn streaming_routes(server: &Rest) -> Vec<String> {
    let document = server.get("/openapi.json").unwrap().json();
    let routes = document["paths"].as_object().unwrap().iter();
    routes.filter(|(_, calls)| calls.to_string().contains("text/event-stream")).map(|(path, _)| path.clone()).collect()
}

#[needs(Mosquitto)]
#[test]
fn streams_of_a_revoked_key_end() {
    let keys = Scratch::new("keys");
    let write_keys = |others: &[&str]| {
        let mut entries = vec![json!({"key": "admin", "role": "admin"})];
        entries.extend(others.iter().map(|key| json!({"key": key, "role": "operator"})));
        let roles = keys.file("roles", json!({"keys": entries}).to_string());
        let plain = keys.file("plain", format!("admin\n{}\n", others.join("\n")));
        (vec![format!("--api-keys={roles}")], vec![format!("--api-key-file={plain}")])
    };
    let (coordinator_options, worker_options) = write_keys(&["kept", "revoked"]);
    let cluster = Cluster::start(&Layout { coordinator_options, worker_options, ..workers(1) }.long_ping_deadline());
    cluster.wait_until_writable();
    for (name, source) in [("busy", BUSY), ("silent", SILENT)] {
        rarog(&cluster, &["apply", &keys.file(&format!("{name}.vpl"), source), "--wait", "--api-key=admin"]);
    }
    let [coordinator, worker] = [&cluster.coordinators[0], &cluster.workers[0]]
        .map(|server| Rest { key: Some("admin".into()), ..Rest::at(server.port) });
    let mut streams = Vec::new();
    for pipeline in worker.get("/api/v1/pipelines").unwrap().json()["pipelines"].as_array().unwrap() {
        let [id, name] = ["id", "name"].map(|field| pipeline[field].as_str().unwrap());
        for server in [&coordinator, &worker] {
            for route in streaming_routes(server) {
                let path = route.replace("{id}", id).replace("{group}", name).replace("{pipeline}", name);
                let ends = ["kept", "revoked"].map(|key| drain(open(server.port, &path, &format!("x-api-key: {key}"))));
                streams.push((path, ends));
            }
        }
    }
    assert!(streams.iter().any(|(path, _)| path.ends_with("/recording")));
    write_keys(&["kept"]);
    let deadline = Instant::now() + Duration::from_secs(10);
    for (path, [_, revoked]) in &streams {
        assert!(revoked.recv_timeout(deadline - Instant::now()).is_ok(), "{path} is still open");
    }
    for (path, [kept, _]) in &streams {
        assert_eq!(kept.try_recv(), Err(TryRecvError::Empty), "{path} has ended for a valid key");
    }
}

#[needs(Mosquitto)]
#[test]
fn event_source_that_opens_during_an_outage_can_reconnect() {
    let mut cluster = Cluster::start(&workers(1));
    deploy(&cluster, "p", BUSY, 1);
    cluster.workers[0].kill();
    wait_until_unhealthy(&cluster, 0);
    let path = format!("{PIPELINES}/p/p/logs");
    let accept = "accept: text/event-stream";
    let response = cluster.coordinator(0).raw("GET", &path, &[("accept", "text/event-stream")], &[], TIMEOUT).unwrap();
    assert_eq!((response.status, response.header("content-type")), (200, Some("text/event-stream")), "{response}");
    assert!(response.body.contains("retry: "), "{response}");

    cluster.workers[0].launch();
    wait_until_well(&cluster);
    let id = response.body.lines().find_map(|line| line.strip_prefix("id: "));
    let headers = id.map_or(accept.into(), |id| format!("{accept}\r\nlast-event-id: {id}"));
    let mut lines = open(cluster.coordinators[0].port, &path, &headers).lines().take(20);
    assert!(lines.any(|line| line.unwrap().contains("\"n\":1")));
}

#[needs(Mosquitto, Postgres)]
#[test]
fn database_is_registered_without_a_table() {
    let server = Postgres::start();
    server.sql("CREATE TABLE t (n int)");
    let cluster = Cluster::start(&workers(1));
    cluster.wait_for_workers(0, 1, TIMEOUT);
    rarog(&cluster, &["connectors", "add", "db", &server.url()]);
    deploy(&cluster, "p", r#"stream S = E.from(mqtt_1, topic: "in").emit(n).to(db, table: "t")"#, 1);
    publish(&cluster, [r#"{"n":1}"#.into()]);
    wait_until("the row", TIMEOUT, || (server.sql("SELECT n FROM t") == "1").then_some(()));
}
