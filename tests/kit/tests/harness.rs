//! Tests of the test harness itself.

use rarog_testkit::ports::free_port;
use rarog_testkit::rest::parse;
use rarog_testkit::tools::NO_SKIP;
use rarog_testkit::{Broker, Observer, Publisher, Random, Scratch, Tool};
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::time::Duration;

#[test]
fn parses_http_responses() {
    let answer = parse(b"HTTP/1.1 404 Not Found\r\nX-A: b\r\n\r\n{\"a\":1}").expect("it is one");
    assert_eq!((answer.status, answer.header("x-a"), answer.json()["a"].as_i64()), (404, Some("b"), Some(1)));
    let answer = parse(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n");
    assert_eq!(answer.expect("it is one").body, "abcd");
    assert_eq!(parse(b"garbage"), None);
}

#[test]
fn ports_stay_reserved_while_no_server_listens() {
    let port = free_port();
    drop(TcpListener::bind(("127.0.0.1", port)).expect("a server can bind it"));
    let error = UdpSocket::bind(("127.0.0.1", port)).expect_err("no other process can reserve it");
    assert_eq!(error.kind(), ErrorKind::AddrInUse);
    assert_ne!(free_port(), port);
}

#[test]
fn random_sequence_is_splitmix64() {
    let mut random = Random(0);
    assert_eq!([random.next_u64(), random.next_u64()], [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
}

#[needs(Mosquitto)]
#[test]
fn observer_sees_published_messages() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "observer", "a", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "publisher");
    publisher.publish("a", 1, "text");
    publisher.finish();
    observer.wait_for(1, Duration::from_secs(60));
    assert_eq!(observer.seen()[0].payload, b"text");
}

#[test]
fn undeclared_and_missing_tools_fail_the_test() {
    if let Ok(mode) = std::env::var("CHILD_MODE") {
        if mode == "declared" {
            Tool::Nats.declare();
        }
        Tool::Nats.file("nats-server");
        return;
    }
    let cache = Scratch::new("cache");
    for (mode, message) in [("undeclared", "add #[needs(Nats)]"), ("declared", "nats-server is missing")] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["undeclared_and_missing_tools", "--nocapture"]);
        let output = child.env("CHILD_MODE", mode).env(NO_SKIP, "1").env("RAROG_CACHE", &cache).output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
    }
}
