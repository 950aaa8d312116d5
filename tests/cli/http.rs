//! Tests of HTTP ingestion with `rarog run` and `rarog look`.

use crate::cli::checkout;
use crate::cli::ports::free_port;
use crate::cli::process::{self, drain, finish};
use crate::cli::scratch::Scratch;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStderr};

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
