//! Tests of the test harness itself.

#[allow(dead_code, reason = "only its unit tests run here")]
#[path = "../e2e/src/ledger.rs"]
mod ledger;

use rarog_mqtt_tests::ports::free_port;
use rarog_mqtt_tests::rest::parse;
use std::net::{TcpListener, UdpSocket};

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
    assert!(UdpSocket::bind(("127.0.0.1", port)).is_err(), "another process could reserve it");
    assert_ne!(free_port(), port);
}
