//! Planning and validation of lookups and table sources.

use crate::reference_data::uses::{Client, LIMIT, polled, requests};
use rarog_connectors::access::AccessPolicy;
use std::net::TcpListener;

const QUERY: (&str, &str) = ("query", "SELECT $1");

#[test]
fn descriptions_have_no_secrets() {
    for (kind, url, shown) in [
        ("database", "postgres://u:hush@h/catalog", "postgres://h:5432/catalog"),
        ("redis", "rediss://:hush@[::1]/2", "rediss://[::1]:6379/2"),
        ("http", "https://h/hush?k=hush", "https://h"),
    ] {
        assert_eq!(requests(kind, &[("url", url), QUERY, ("method", "GET")]).expect(url).describe(), shown);
    }
}

#[test]
fn config_errors_omit_secrets() {
    for (kind, url, reason) in [
        ("database", "mysql://u:hush@h/d", "PostgreSQL is the only"),
        ("database", "sqlite::memory:", "PostgreSQL is the only"),
        ("postgres", "postgres://h?password=hush", "supports only"),
        ("postgres", "postgres://h?sslmode=hush", "sslmode must"),
        ("postgres", "postgres://u:hush/x@h", "%2F"),
        ("postgres", "postgres://h", "$1"),
        ("redis", "redis://h/hush", "NUMBER"),
        ("http", "http://u:hush@h", "token"),
        ("http", "http://h/{id}", "?key="),
        ("mqtt", "mqtt://h", "redis do"),
    ] {
        let why = requests(kind, &[("url", url)]).expect_err(url).to_string();
        assert!(why.contains(reason) && !why.contains("hush"), "{why}");
    }
}

#[test]
fn streaming_sources_are_not_polled() {
    assert!(polled("file", &[("path", "-")]).is_none());
    assert!(polled("http", &[("port", "8080"), ("url", "http://h")]).is_none());
    assert!(polled("mqtt", &[("host", "h")]).is_none());
}

#[test]
fn policy_checks_resolved_addresses() {
    let server = TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let port = server.local_addr().expect("it has one").port();
    let policy = AccessPolicy::new(&[], &["127.9.0.0/16".into()], &[]).expect("it is a range");
    for kind in ["http", "postgres", "redis"] {
        let mut setup = requests(kind, &[("url", &format!("{kind}://localhost:{port}")), QUERY]).expect(kind);
        for resource in setup.resources() {
            policy.check(resource).expect("its address decides");
        }
        Client(setup.open(LIMIT, rarog_connectors::request::OnOutage::Fail, Box::new(|_| {})).expect("it opens"))
            .assert_fails("k", "--allow-hosts");
    }
}
