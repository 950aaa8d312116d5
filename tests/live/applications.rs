//! Applications that inject events and follow results.

use crate::cli::tour::run_page_with;
use crate::live::cluster::commands::try_rarog;
use crate::live::directory::Directory;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Process, Scratch};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const GROUPS: &str = "/api/v1/cluster/pipeline-groups";
const LOGS: &str = "/api/v1/cluster/pipelines/g/p/logs";

/// A client of server-sent events.
struct Follower {
    stream: BufReader<TcpStream>,
    cursor: String,
}

impl Follower {
    fn connect(port: u16, path: &str, last_id: Option<&str>) -> Follower {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let header = last_id.map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
        // HTTP/1.0 has no chunked encoding.
        write!(stream, "GET {path} HTTP/1.0\r\n{header}\r\n").unwrap();
        let mut follower = Follower { stream: BufReader::new(stream), cursor: String::new() };
        let head = follower.block();
        assert!(head[0].contains(" 200 "), "{head:?}");
        assert_eq!(follower.event(), Value::Null, "the first event has only an id");
        follower
    }

    fn block(&mut self) -> Vec<String> {
        let lines = (&mut self.stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
        let block: Vec<String> = lines.collect();
        assert!(!block.is_empty(), "the stream has ended");
        block
    }

    /// Returns the data of the next event.
    fn event(&mut self) -> Value {
        loop {
            let block = self.block();
            let field = |name: &str| block.iter().find_map(|line| line.strip_prefix(name));
            if let Some(id) = field("id: ") {
                self.cursor = id.into();
                return field("data: ").map_or(Value::Null, |data| serde_json::from_str(data).unwrap());
            }
        }
    }

    fn numbers(&mut self, count: usize) -> Vec<u64> {
        let number = |event: Value| event["data"]["n"].as_u64().unwrap_or_else(|| panic!("{event}"));
        (0..count).map(|_| number(self.event())).collect()
    }
}

fn post(rest: &Rest, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, Value) {
    let response = rest.raw("POST", path, headers, body.as_bytes(), TIMEOUT).unwrap();
    (response.status, response.json())
}

fn events(numbers: Range<u64>, text: &str) -> String {
    numbers.map(|n| format!("{{\"event_type\":\"E\",\"n\":{n},\"text\":\"{text}\"}}\n")).collect()
}

fn deployed(layout: &Layout, group: &Value) -> Cluster {
    let cluster = Cluster::start(layout);
    cluster.wait_for_workers(0, layout.homes.len() as u64, TIMEOUT);
    let response = cluster.post_with_retry(0, GROUPS, group);
    assert_eq!(response.status, 201, "{response}");
    assert_eq!(try_rarog(&cluster, &["status", "--wait"]).0, 0, "{}", cluster.logs());
    cluster
}

fn inject(cluster: &Cluster, numbers: Range<u64>) {
    let count = numbers.end - numbers.start;
    let (_, answer) = post(&cluster.coordinator(0), &format!("{GROUPS}/g/inject-batch"), &[], &events(numbers, ""));
    assert_eq!(answer["events_sent"], count, "{}", answer["errors"]);
}

/// Starts `rarog results`, and injects events from 1,000,000 on until it prints one.
fn started_logs(cluster: &Cluster) -> Process {
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let logs = Process::rarog(cluster.directory(), "logs", &["logs", "p", "--json", "--coordinator", &url]);
    let is_connected = || {
        inject(cluster, 1_000_000..1_000_001);
        (!logs.stdout().is_empty()).then_some(())
    };
    wait_until_with(TIMEOUT, is_connected, || logs.stderr());
    logs
}

fn wait_for_printed(logs: &Process, expected: Range<u64>) {
    let printed = || {
        let number = |line: &str| serde_json::from_str::<Value>(line).ok()?["data"]["n"].as_u64();
        logs.stdout().lines().filter_map(number).filter(|n| *n < 1_000_000).collect::<Vec<_>>()
    };
    wait_until_with(TIMEOUT, || printed().contains(&(expected.end - 1)).then_some(()), || logs.stderr());
    assert!(printed().into_iter().eq(expected), "{}", logs.stderr());
}

#[needs(Curl)]
#[test]
fn guide_has_the_documented_output() {
    let [coordinator, worker, door] = [free_port(), free_port(), free_port()];
    let normalize = |output: &str| {
        let without_id = |line: &str| if line.starts_with("id: ") { "id".into() } else { line.to_owned() };
        output.lines().filter(|line| !line.is_empty()).map(without_id).collect()
    };
    run_page_with(
        "docs/guides/applications.md",
        normalize,
        &[
            ("=8700", &format!("={coordinator}")),
            ("=8701", &format!("={worker}")),
            ("port: 8080", &format!("port: {door}")),
            (":8080", &format!(":{door}")),
        ],
    );
}

#[needs(Mosquitto)]
#[test]
fn burst_arrives_completely_across_reconnections_and_failover_is_a_gap() {
    let group = json!({"name": "g", "pipelines": [{"name": "p", "source": "stream Out = E.emit(n)"}]});
    let mut cluster = deployed(&Layout::independent(1, &[0, 0]).long_ping_deadline(), &group);
    let port = cluster.coordinators[0].port;
    let logs = started_logs(&cluster);
    let mut follower = Follower::connect(port, LOGS, None);
    inject(&cluster, 0..10_000);
    let mut numbers = follower.numbers(4000);
    let cursor = follower.cursor.clone();
    drop(follower);
    // These are produced while neither client is connected to the worker.
    logs.signal("STOP");
    cluster.coordinators[0].kill();
    cluster.coordinators[0].launch();
    assert_eq!(try_rarog(&cluster, &["status", "--wait", "--workers", "2"]).0, 0);
    inject(&cluster, 10_000..20_000);
    logs.signal("CONT");
    let mut follower = Follower::connect(port, &format!("{LOGS}?cursor={cursor}"), None);
    numbers.extend(follower.numbers(7000));
    let mut follower = Follower::connect(port, &format!("{LOGS}?cursor={cursor}"), Some(&follower.cursor));
    numbers.extend(follower.numbers(9000));
    assert!(numbers.into_iter().eq(0..20_000));
    wait_for_printed(&logs, 0..20_000);
    assert!(!logs.stderr().contains("gap"), "{}", logs.stderr());

    let (worker, _) = cluster.wait_placed(0, "p", "", TIMEOUT);
    let index = cluster.worker(&worker);
    cluster.workers[index].kill();
    // The coordinator holds this request until the pipeline has another worker.
    let mut early = Follower::connect(port, LOGS, Some(&follower.cursor));
    cluster.wait_placed(0, "p", &worker, TIMEOUT);
    inject(&cluster, 20_000..20_010);
    let mut late = Follower::connect(port, LOGS, Some(&follower.cursor));
    for follower in [&mut early, &mut late] {
        assert_eq!(follower.event(), json!({"gap": "interruption", "missed": null}));
        assert_eq!(follower.numbers(10), Vec::from_iter(20_000..20_010));
    }
    wait_for_printed(&logs, 0..20_010);
    assert_eq!(logs.stderr().matches("rarog: gap: ").count(), 1, "{}", logs.stderr());
    assert_eq!(cluster.coordinator(0).get(&format!("{LOGS}?cursor=x")).unwrap().status, 400);

    assert_eq!(try_rarog(&cluster, &["rescale", "p", "--replicas", "2", "--wait"]).0, 0);
    assert_eq!(late.event(), json!({"gap": "interruption", "missed": null}));
    let gone = cluster.coordinator(0).get(&format!("{LOGS}?cursor={}", late.cursor)).unwrap();
    assert!(gone.status == 404 && gone.body.contains("p%230, p%231"), "{gone}");
    inject(&cluster, 30_000..30_002);
    let has_both = || ["30000", "30001"].iter().all(|n| logs.stdout().contains(&format!("\"n\":{n}"))).then_some(());
    wait_until_with(TIMEOUT, has_both, || logs.stderr());
}

#[needs(Mosquitto)]
#[test]
fn client_that_resumes_during_an_outage_is_told_to_reconnect() {
    let group = json!({"name": "g", "pipelines": [{"name": "p", "source": "stream Out = E.emit(n)"}]});
    let mut cluster = deployed(&Layout::independent(1, &[0]).long_ping_deadline(), &group);
    let rest = cluster.coordinator(0);
    let cursor = Follower::connect(rest.port, LOGS, None).cursor;
    cluster.workers[0].kill();
    assert_eq!(rest.get(LOGS).unwrap().status, 502);
    let response = rest.raw("GET", LOGS, &[("last-event-id", &cursor)], &[], TIMEOUT).unwrap();
    assert_eq!((response.status, response.header("content-type")), (200, Some("text/event-stream")));
    assert!(response.body.ends_with(&format!("\nid: {cursor}\nretry: 1000\n\n")), "{response}");
    cluster.workers[0].launch();
    cluster.wait_for_workers(0, 1, TIMEOUT);
    assert_eq!(try_rarog(&cluster, &["status", "--wait"]).0, 0);
    assert_eq!(Follower::connect(rest.port, LOGS, Some(&cursor)).event()["gap"], "interruption");
}

#[test]
fn run_is_followed_by_its_name() {
    let directory = Directory::new();
    let door = free_port();
    let program = format!("connector door = http(port: {door})\nstream Out = E.from(door).emit(n)");
    let mut process = directory.start(&program, &format!("--ui {WITH_UI} --name door"));
    let port = process.ui_port(TIMEOUT);
    process.wait_for_stderr("listening on", TIMEOUT);
    let mut follower = Follower::connect(port, "/api/v1/pipelines/door/logs", None);
    assert_eq!(post(&Rest::at(door), "/", &[], &events(0..2, "")).0, 200);
    assert_eq!(follower.numbers(2), [0, 1]);
    assert_eq!(Rest::at(port).get("/api/v1/pipelines/other/logs").unwrap().status, 404);
}

#[test]
fn pages_may_send_the_headers_of_cloud_events() {
    let scratch = Scratch::new("preflight");
    let port = free_port();
    let data = scratch.join("coordinator").display().to_string();
    let words =
        ["coordinator", "--port", &port.to_string(), "--raft-data-dir", &data, "--cors-origins", "http://app.example"];
    let _coordinator = Process::rarog(&scratch, "coordinator", &words);
    let mut stream = wait_until("it listens", TIMEOUT, || TcpStream::connect(("127.0.0.1", port)).ok()).0;
    let headers = "Origin: http://app.example\r\nAccess-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: ce-id,ce-type";
    write!(stream, "OPTIONS {GROUPS}/g/inject HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
    let head = Follower { stream: BufReader::new(stream), cursor: String::new() }.block();
    assert!(head.contains(&"access-control-allow-headers: ce-id,ce-type".into()), "{head:?}");
}

#[needs(Mosquitto)]
#[test]
fn results_of_several_workers_are_complete() {
    let port = free_port();
    let source = format!(
        "connector door = http(port: {port})\nevent E: n: int\n\
         stream Out = E.from(door).partition_by(n).window(1).aggregate(count: count()).emit(n, count)"
    );
    let group = json!({"name": "g", "pipelines": [{"name": "p", "source": source, "workers": 2}]});
    let cluster = deployed(&Layout::independent(1, &[0, 0]).long_ping_deadline(), &group);
    crate::live::cluster::commands::wait_for_status(&cluster, 0, "), worker-");
    let send = |numbers| assert_eq!(post(&Rest::at(port), "/", &[], &events(numbers, "")).0, 200);
    // These exceed the buffer of a pipeline that nobody follows.
    send(10_000..20_000);
    let mut follower = Follower::connect(cluster.coordinators[0].port, LOGS, None);
    send(0..10_000);
    let mut numbers = follower.numbers(10_000);
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..10_000));
}

#[test]
fn stalled_client_gets_a_gap_and_does_not_block_the_pipeline() {
    let scratch = Scratch::new("stalled-client");
    let door = free_port();
    let program = format!(
        "connector door = http(port: {door})\nevent E: n: int, text: str\n\
         stream Out = E.from(door).emit(n, text)\n\
         stream Few = E.where(n < 300).partition_by(n).window(1).aggregate(count: count()).emit(n, count)"
    );
    let words = ["run", &scratch.file("p.vpl", program), "--ui", "--ui-address", "0", "--output", "none"];
    let mut run = Process::rarog(&scratch, "run", &words);
    let rest = Rest::at(run.ui_port(TIMEOUT));
    run.wait_until_well(TIMEOUT);
    let get = |path: &str| rest.get(path).unwrap().json();
    let path = get("/api/v1/overview/pipelines")["pipelines"][0]["path"].as_str().unwrap().to_owned();
    let send = |numbers, text: &str| assert_eq!(post(&Rest::at(door), "/", &[], &events(numbers, text)).0, 200);
    send(0..300, "");
    let few = |query: &str| get(&format!("{path}/results{query}"))["streams"][1].clone();
    wait_until("300 results", TIMEOUT, || (few("?limit=500")["results"].as_array()?.len() == 300).then_some(()));
    assert_eq!((&few("")["key"], few("")["results"].as_array().map(Vec::len)), (&json!(["n"]), Some(10)));
    assert_eq!(rest.get(&format!("{path}/results?limit=501")).unwrap().status, 400);
    assert_eq!(get("/api/v1/overview/results")["results"].as_array().map(Vec::len), Some(10));
    wait_until("the totals", TIMEOUT, || (get("/api/v1/overview")["events_out"] == 600).then_some(()));

    let mut follower = Follower::connect(rest.port, &format!("{path}/logs"), None);
    let text = "x".repeat(100_000);
    for first in (1000..1400).step_by(50) {
        send(first..first + 50, &text);
    }
    let mut next = 1000;
    let mut missed = 0;
    while next < 1400 {
        let event = follower.event();
        match event["missed"].as_u64() {
            Some(count) => {
                missed += count;
                next += count;
            }
            None => {
                assert_eq!(event["data"]["n"], next);
                next += 1;
            }
        }
    }
    assert!((1..240).contains(&missed), "16 MiB hold 160 results, but {missed} of 400 were missed");
}

#[needs(Mosquitto)]
#[test]
fn injection_reads_the_forms_of_the_http_source_and_reports_refusals() {
    let order = "event Order: total: float\n";
    let pipelines = json!([
        {"name": "big", "source": format!("{order}stream Big = Order.where(total > 100.0).emit(total)")},
        {"name": "also", "source": format!("{order}stream Also = Order.emit(total)")},
        {"name": "paid", "source": "event Paid: id: int\nstream Seen = Paid.emit(id)"},
        {"name": "books", "source": "event Paid: id: int, sum: float\nevent Void: id: int\nstream Booked = Paid.emit(id, sum)"},
    ]);
    let cluster =
        deployed(&Layout::independent(1, &[0]).long_ping_deadline(), &json!({"name": "g", "pipelines": pipelines}));
    let rest = cluster.coordinator(0);
    let worker = Rest::at(cluster.workers[0].port);
    let listed = worker.get("/api/v1/pipelines").unwrap().json();
    let big = listed["pipelines"].as_array().unwrap().iter().find(|of| of["name"] == "big").unwrap();
    let big = format!("/api/v1/pipelines/{}", big["id"].as_str().unwrap());
    let routes = [
        (&rest, format!("{GROUPS}/g/inject")),
        (&rest, format!("{GROUPS}/g/inject-batch")),
        (&worker, format!("{big}/events")),
        (&worker, format!("{big}/events-batch")),
    ];
    let mut follower = Follower::connect(worker.port, &format!("{big}/logs"), None);
    let time = "2026-01-31T08:00:00Z";
    let flat = json!({"event_type": "Order", "total": 500, "timestamp": time});
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let cloud_event = [("ce-type", "Order"), ("ce-specversion", "1.0"), ("ce-timestamp", time)];
    let forms = [
        (&[][..], flat.to_string(), 1),
        (&form, json!({"type": "Order", "total": 500, "ts": time}).to_string(), 1),
        (&[], json!({"event_type": "Order", "data": {"total": 500}, "timestamp": time}).to_string(), 1),
        (&[], json!({"event_type": "Order", "fields": {"total": 500}, "timestamp": time}).to_string(), 1),
        (&[], json!({"event_type": "Order", "fields": {"total": 500, "timestamp": time}}).to_string(), 1),
        (&[], json!([flat, flat]).to_string(), 2),
        (&[("content-type", "application/x-ndjson")], format!("{flat}\n{flat}\n{flat}\n"), 3),
        (&form, format!("event_type=Order&total=500&timestamp={time}"), 1),
        (&cloud_event, json!({"total": 500}).to_string(), 1),
    ];
    for (server, path) in &routes {
        for (headers, body, count) in &forms {
            let (status, answer) = post(server, path, headers, body);
            assert_eq!((status, &answer["refused"]), (200, &Value::Null), "{path} {body}: {answer}");
            for _ in 0..*count {
                let expected = json!({"event_type": "Big", "timestamp": time, "data": {"total": 500.0}});
                assert_eq!(follower.event(), expected, "{path} {body}");
            }
        }
        let mixed = json!([flat, {"event_type": "Order", "total": "x"}, {"event_type": 1}, {"event_type": "Odrer"}, 3]);
        let (status, answer) = post(server, path, &[], &mixed.to_string());
        let refused = answer["refused"].as_array().into_iter().flatten().map(|of| json!([of["index"], of["reason"]]));
        let expected = json!([[1, "bad_field"], [2, "no_type"], [3, "unread_type"], [4, "invalid"]]);
        assert_eq!((status, Value::from_iter(refused)), (200, expected), "{path}: {answer}");
        assert_eq!(follower.event()["data"]["total"], 500.0);
        assert_eq!(post(server, path, &[], "[1]").0, 400);
    }
    let receivers = |query: &str, event: Value| {
        let (_, answer) = post(&rest, &format!("{}{query}", routes[0].1), &[], &event.to_string());
        assert_eq!(answer["worker_response"]["accepted"], true, "{answer}");
        Value::from_iter(answer["receivers"].as_array().unwrap().iter().map(|of| of["pipeline"].clone()))
    };
    assert_eq!(receivers("", flat), json!(["big"]), "the first pipeline reads the type");
    assert_eq!(receivers("", json!({"event_type": "Paid", "id": 1})), json!(["paid", "books"]));
    assert_eq!(receivers("?event_type=Paid", json!({"id": 1})), json!(["paid", "books"]));
    let (_, answer) = post(&rest, &routes[1].1, &[], r#"{"event_type": "Paid", "id": 1, "sum": "x"}"#);
    let refusal = &answer["refused"][0];
    assert_eq!((&refusal["pipeline"], &refusal["accepted_by"]), (&json!("books"), &json!(["paid"])), "{answer}");
    let (_, answer) = post(&rest, &routes[0].1, &[], r#"{"event_type": "Void", "id": 1}"#);
    assert!(answer["refused"][0]["error"].as_str().is_some_and(|text| text.ends_with("Order, Paid")), "{answer}");
    let (status, answer) = post(&rest, &routes[0].1, &[], r#"{"id": 1}"#);
    assert!(status == 400 && answer["error"].as_str().unwrap().ends_with("Order, Paid"), "{answer}");
    let (_, answer) = post(&rest, &routes[0].1, &[], r#"{"event_type": "Paid", "fields": {"id": 1}, "note": 2}"#);
    assert!(answer["warnings"][0].as_str().is_some_and(|text| text.ends_with(": note")), "{answer}");
}

#[needs(Mosquitto)]
#[test]
fn fields_is_an_ordinary_member_without_event_type() {
    let source = "stream Out = Metric.emit(name, host: tags.host, usage: fields.usage)";
    let group = json!({"name": "g", "pipelines": [{"name": "p", "source": source}]});
    let cluster = deployed(&Layout::independent(1, &[0]).long_ping_deadline(), &group);
    let metric = r#"{"name":"cpu","tags":{"host":"a"},"fields":{"usage":91},"timestamp":1700000000}"#;
    for query in ["", "?event_type=Metric"] {
        let (_, answer) = post(&cluster.coordinator(0), &format!("{GROUPS}/g/inject{query}"), &[], metric);
        let fields = &answer["worker_response"]["output_events"][0]["fields"];
        assert_eq!(*fields, json!({"name": "cpu", "host": "a", "usage": 91}), "{answer}");
    }
}
