//! Tests of HTTP ingestion with `rarog run` and `rarog look`.

use crate::cli::ports::free_port;
use crate::cli::process::{self, drain, finish};
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, rarog};
use rarog_testkit::Process;
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::web::{self, HttpMessage};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStderr};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts rarog and waits until it listens.
fn listening(args: &[&str]) -> (Child, BufReader<ChildStderr>) {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let mut child = process::start(checkout(), &args).expect("rarog starts");
    let mut stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
    let mut log = String::new();
    while !log.contains("listening on") {
        assert!(stderr.read_line(&mut log).expect("it is text") > 0, "{log}");
    }
    (child, stderr)
}

/// Posts a body and returns the response's status line.
fn post(port: u16, path: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    let head =
        format!("POST {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("it answers");
    response.lines().next().unwrap_or_default().into()
}

#[test]
fn format_applies_on_connector_or_source() {
    let scratch = Scratch::new("http-formats");
    for (format, body, expected) in [
        ("text", &b"on line"[..], vec![json!({"value": "on line"})]),
        ("hex", b"\x01\xffA", vec![json!({"value": "01ff41"})]),
        ("csv", b"value\n1.5\n2.5\n", vec![json!({"value": "1.5"}), json!({"value": "2.5"})]),
        ("json", b"{\"value\":\"a\"}\n{\"value\":\"b\"}", vec![json!({"value": "a"}), json!({"value": "b"})]),
    ] {
        let given = format!(", format: \"{format}\"");
        for (connector_params, source_params) in [(&*given, ""), ("", &*given)] {
            let port = free_port();
            let program = format!(
                "connector door = http(port: {port}{connector_params})\nevent Message:\n    value: str\n\
                 stream S = Message .from(door, path: \"/in\"{source_params}) .emit(value)\n"
            );
            let (mut child, stderr) = listening(&["run", &scratch.file("p.vpl", program)]);
            let response = post(port, "/in", body);
            assert!(response.contains("200"), "{format}: {response}");
            let stdout = drain(child.stdout.take().expect("stdout is piped"));
            process::signal(child.id(), "TERM");
            let finished = finish(child, "run", &stdout, &drain(stderr)).expect("it ends").exits(0);
            let results = finished.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
            let results: Vec<Value> = results.map(|mut result| result["data"].take()).collect();
            assert_eq!(results, expected, "{format}: {}", finished.stderr);
        }
    }
}

#[test]
fn look_inspects_http_and_tcp_input() {
    let record = b"{\"event_type\":\"Reading\",\"celsius\":1.5}\n";
    for scheme in ["http", "tcp"] {
        let port = free_port();
        let (mut child, stderr) = listening(&["look", &format!("{scheme}://localhost:{port}"), "--count", "1"]);
        if scheme == "http" {
            assert!(post(port, "/", record).contains("200"));
        } else {
            TcpStream::connect(("127.0.0.1", port)).and_then(|mut it| it.write_all(record)).expect("it listens");
        }
        let stdout = drain(child.stdout.take().expect("stdout is piped"));
        let finished = finish(child, scheme, &stdout, &drain(stderr)).expect("it ends").exits(0);
        for part in [&format!("= {scheme}(port: {port}"), "event Reading:\n    celsius: float\n", ".from("] {
            assert!(finished.stdout.contains(part), "{part} is not in\n{}", finished.stdout);
        }
    }
}

/// Sends a request, given as its method and target followed by any header lines.
fn exchange(port: u16, head: &str, body: &str) -> HttpMessage {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    let (start, headers) = head.split_once('\n').unwrap_or((head, ""));
    let headers: String = headers.lines().map(|line| format!("{line}\r\n")).collect();
    write!(stream, "{start} HTTP/1.1\r\nhost: h\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
        .expect("it reads");
    web::read(&mut BufReader::new(stream)).expect("it answers")
}

#[track_caller]
fn assert_status(port: u16, head: &str, body: &str, status: u16) -> HttpMessage {
    let response = exchange(port, head, body);
    assert!(response.start_line.contains(&status.to_string()), "{head}: {response:?}");
    response
}

fn start(scratch: &Scratch, program: &str) -> Process {
    let args = ["run", &scratch.file("p.vpl", program), "--output", "jsonl", WITH_UI];
    let mut run = Process::rarog(scratch, "run", &args);
    run.wait_for_stderr("listening on", TIMEOUT);
    run
}

/// Stops a run, and returns the fields of its results.
fn results(mut run: Process) -> Vec<Value> {
    run.signal("TERM");
    assert_eq!(run.wait(TIMEOUT).code(), Some(0), "{}", run.stderr());
    run.stdout().lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["data"].take()).collect()
}

#[test]
fn path_and_query_become_fields() {
    let scratch = Scratch::new("http-fields");
    let port = free_port();
    let program = format!(
        r#"connector door = http(port: {port})
event Ack:
    floor: int
    level: int
event File:
    value: str
stream Acks = Ack.from(door, path: "/ack/{{floor}}/{{device}}", query: ["level", "by"]).emit(floor, device, level, by)
stream Files = File.from(door, path: "files/{{name...}}", format: "text").emit(name, value)
stream Braces = Other.from(door, path: "/a{{b}}/{{1}}").emit(n)
"#
    );
    let run = start(&scratch, &program);
    let mut expected = Vec::new();
    let ack = |device: &str, level: i64, by: &str| json!({"floor": 2, "device": device, "level": level, "by": by});
    for (target, body, fields) in [
        ("/ack/2/cold%20r%C3%A4um%2F1+?level=3&by=a+%22b%22&event_type=X", "", vec![ack("cold räum/1+", 3, "a \"b\"")]),
        ("/ack/2/a?level=3&by=url", r#"[{"level":4,"device":"x"}, { }]"#, vec![ack("a", 4, "url"), ack("a", 3, "url")]),
        ("/ack/2/a?level=3&by=url", r#"{"event_type":"Ack","data":{"by":"body"}}"#, vec![ack("a", 3, "body")]),
        ("/files/a/b%20c", "text", vec![json!({"name": "a/b c", "value": "text"})]),
        ("/a{b}/{1}", r#"{"n":1}"#, vec![json!({"n": 1})]),
    ] {
        assert_status(port, &format!("POST {target}"), body, 200);
        expected.extend(fields);
    }
    for (target, status) in [("/ack/2/", 404), ("/ack/2/a/b", 404), ("/ax/1", 404), ("/a{b}/{1}", 400)] {
        assert_status(port, &format!("POST {target}"), "", status);
    }
    let many = "{}".repeat(20_000);
    assert_status(port, &format!("POST /ack/2/a?by={}", "x".repeat(1000)), &many, 413);
    assert_eq!(results(run), expected);
}

#[test]
fn check_warns_that_a_captured_type_needs_a_declared_event() {
    let scratch = Scratch::new("http-type");
    let connectors = "connector door = http(port: 8080)\nconnector plant = mqtt(host: \"h\")\n";
    for from in [r#"door, path: "/a/{type}""#, r#"door, query: ["type"]"#, r#"plant, topic: "a/{type}""#] {
        for (declaration, warns) in [("", true), ("event E: n: int\n", false)] {
            let path =
                scratch.file("p.vpl", format!("{connectors}{declaration}stream S = E.from({from}).emit(type, n)"));
            let checked = rarog(&["check", &path]).exits(0);
            assert_eq!(
                checked.stderr.contains("`type` is taken for the event type"),
                warns,
                "{from}: {}",
                checked.stderr
            );
        }
    }
}

#[test]
fn recordings_and_dead_letters_replay_with_the_fields_of_the_url() {
    let scratch = Scratch::new("http-replays");
    let port = free_port();
    let program = format!(
        "connector door = http(port: {port}, path: \"/ack/{{device}}\", query: \"n\")\nevent Ack:\n    n: int\n\
         stream Acks = Ack.from(door).emit(device, n)\n"
    );
    let mut run = start(&scratch, &program);
    let server = format!("http://127.0.0.1:{}", run.ui_port(TIMEOUT));
    let case = scratch.path("case");
    let mut record = Process::rarog(&scratch, "record", &["record", "p", "-n", "1", "-o", &case, "--server", &server]);
    let is_recorded = || {
        assert_status(port, "POST /ack/a%20b?n=1", "", 200);
        (!record.is_running()).then_some(())
    };
    wait_until_with(TIMEOUT, is_recorded, || run.stderr());
    assert!(scratch.read("case/expected.jsonl").contains(r#""device":"a b","n":1"#), "{}", record.stderr());
    rarog(&["test", &case]).exits(0);

    assert_status(port, "POST /ack/c%20d?n=1.5", "", 200);
    let letters = || rarog(&["dlq", "show", "p", "--json", "--server", &server]).stdout;
    wait_until_with(TIMEOUT, || letters().contains("bad_field").then_some(()), letters);
    let letter = letters();
    assert!(letter.contains("/ack/c%20d") && letter.contains(r#"{\"n\":\"1.5\"}"#), "{letter}");
    let replayed = rarog(&["dlq", "replay", "p", "--server", &server]).exits(1).stdout;
    assert!(replayed.contains("1 new dead letters") && letters().contains("bad_field"), "{replayed}");
}

#[test]
fn links_need_allow_get_and_the_token() {
    let scratch = Scratch::new("http-links");
    let port = free_port();
    let program = format!(
        "connector door = http(port: {port}, token: \"a+b\")\n\
         stream Acks = Ack.from(door, path: \"/ack/{{device}}\", allow_get: true).emit(device)\n\
         stream Others = Other.from(door, path: \"/other/{{device}}\").emit(device)\n"
    );
    let run = start(&scratch, &program);
    for (head, status) in [
        ("GET /ack/a", 401),
        ("GET /ack/a?access_token=a", 401),
        ("POST /other/a?access_token=a%2Bb", 401),
        ("GET /other/a?access_token=a%2Bb", 405),
        ("DELETE /ack/a\nAuthorization: Bearer a+b", 405),
        ("GET /ack/a?access_token=a%2Bb\nSec-Purpose: prefetch", 403),
    ] {
        assert_status(port, head, "", status);
    }
    let response = assert_status(port, "GET /ack/b?access_token=a%2Bb", "", 200);
    assert!(response.headers.contains("cache-control:no-store"), "{response:?}");
    assert_eq!(results(run), [json!({"device": "b"})]);
}

#[test]
fn cors_admits_only_listed_origins() {
    let scratch = Scratch::new("http-cors");
    let [port, closed] = [(); 2].map(|()| free_port());
    let program = format!(
        "connector door = http(port: {port}, token: \"t\", cors_origins: [\"https://App.example:443/\"])\n\
         connector plain = http(port: {closed})\nstream S = E.from(door).emit(n)\nstream T = F.from(plain).emit(n)\n"
    );
    let run = start(&scratch, &program);
    let is_listening = || (run.stderr().matches("listening on").count() == 2).then_some(());
    wait_until_with(TIMEOUT, is_listening, || run.stderr());
    let listed = "Origin: https://app.example";
    let token = "Authorization: Bearer t";
    let asks = "Access-Control-Request-Method: POST\nAccess-Control-Request-Headers: authorization, content-type";
    for (head, body, status, header) in [
        (format!("OPTIONS /\n{listed}\n{asks}"), "", 204, "access-control-allow-headers:authorization, content-type"),
        (format!("POST /\n{listed}\n{token}"), r#"{"n":1}"#, 200, "access-control-expose-headers:Retry-After"),
        (format!("POST /\n{listed}"), "{}", 401, "www-authenticate:"),
        (format!("POST /\n{listed}\n{token}"), "{", 400, ""),
        (format!("POST /elsewhere\n{listed}\n{token}"), "{}", 404, ""),
    ] {
        let headers = assert_status(port, &head, body, status).headers;
        for part in ["access-control-allow-origin:https://app.example\n", "vary:Origin", header] {
            assert!(headers.contains(part), "{head}: {headers}");
        }
    }
    for (port, head, status) in [
        (port, format!("OPTIONS /\nOrigin: https://other.example\n{asks}"), 403),
        (port, format!("POST /\n{listed}.other.example\n{token}"), 403),
        (port, format!("POST /\n{token}"), 200),
        (closed, format!("OPTIONS /\n{listed}\n{asks}"), 403),
        (closed, format!("POST /\n{listed}"), 403),
        (closed, "POST /".to_owned(), 200),
    ] {
        let headers = assert_status(port, &head, r#"{"n":2}"#, status).headers;
        assert!(
            !headers.contains("access-control") && headers.contains("vary:Origin") == (port != closed),
            "{headers}"
        );
    }
    assert_eq!(results(run), [1, 2, 2].map(|n| json!({"n": n})));
}

#[test]
fn check_rejects_listener_parameters_that_cannot_work() {
    let scratch = Scratch::new("http-parameters");
    for (connector, end, expected) in [
        (r#"http(port: 1, cors_origins: "app.example")"#, ".from(c)", "`app.example` is not an origin"),
        (r#"http(port: 1, cors_origins: "https://*.example")"#, ".from(c)", "is not an origin"),
        (r#"http(url: "http://h", cors_origins: "*")"#, ".to(c)", "cors_origins applies only to a source"),
        ("http(port: 1)", r#".from(c, query: ["n"], format: "text")"#, "capture the field in the path"),
        ("http(port: 1)", ".from(c, query: [1])", "an array of names"),
        ("http(port: 1)", ".from(c, allow_get: true).from(c)", "set allow_get on every .from of /"),
        ("tcp(port: 1)", ".from(c, allow_get: true)", "tcp has no parameter allow_get"),
    ] {
        let program =
            scratch.file("p.vpl", format!("connector c = {connector}\nevent E:\n    n: int\nstream S = E{end}\n"));
        rarog(&["check", &program]).exits(1).stderr_has(&[expected]);
    }
}
