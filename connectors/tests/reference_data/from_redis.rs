//! Redis lookups.

use crate::reference_data::uses::{Client, wait_for};
use rarog_connectors::request::RequestError;
use rarog_testkit::in_checkout;
use rarog_testkit::ports::free_port;
use rarog_testkit::redis::Redis;

#[needs(Redis)]
#[test]
fn reads_hashes_and_json_across_restarts() {
    let mut server = Redis::start();
    server.command(&["HSET", "u:a\r\nb", "age", "007", "name", "\"Ä\"\r\n"]);
    server.command(&["MSET", "u:json", " {\"age\": 7}\n", "u:empty", ""]);
    server.command(&["LPUSH", "u:list", "a"]);
    server.command(&["SETRANGE", "u:large", "2000000", "a"]);
    let client = Client::new("redis", &[("url", &server.url()), ("key_prefix", "u:")]);
    assert_eq!(client.look_up("a\r\nb").as_deref(), Ok(r#"{"age":"007","name":"\"Ä\"\r\n"}"#));
    client.assert_fails("empty", "not JSON");
    client.assert_fails("list", "WRONGTYPE");
    client.assert_fails("large", "larger than 1 MiB");
    assert!(client.look_up_all(1000).iter().all(|answer| *answer == Err(RequestError::NotFound)));
    server.stop();
    server.restart();
    assert_eq!(client.look_up("json").as_deref(), Ok("{\"age\": 7}"));
    server.stop();
    assert!(client.look_up_all(8000).iter().all(|answer| matches!(answer, Err(RequestError::Unavailable { .. }))));
    server.restart();
    wait_for("an answer", || client.look_up("json").is_ok());
}

#[needs(Redis)]
#[test]
fn url_sets_user_database_and_tls() {
    let port = free_port();
    let tls = in_checkout("tests/kit/tls");
    let files = format!("tls-cert-file '{tls}/server.pem'\ntls-key-file '{tls}/server.key'");
    let server =
        Redis::with_settings(&format!("tls-port {port}\n{files}\ntls-auth-clients no\nuser ann on >a/b ~* +@all"));
    server.command(&["-n", "3", "SET", "k", "{}"]);
    let url = format!("rediss://ann:a%2Fb@127.0.0.1:{port}/3");
    let ca = in_checkout("tests/kit/tls/ca.pem");
    assert_eq!(Client::new("redis", &[("url", &url), ("ca_file", &ca)]).look_up("k").as_deref(), Ok("{}"));
    Client::new("redis", &[("url", &url), ("ca_file", &in_checkout("tests/kit/tls/stranger.pem"))])
        .assert_fails("k", "TLS");
    Client::new("redis", &[("url", &server.url()), ("password", "hush")]).assert_fails("k", "WRONGPASS");
    Client::new("redis", &[("url", &format!("{}/99", server.url()))]).assert_fails("k", "database 99");
}

#[needs(Redis)]
#[test]
fn echoed_password_is_redacted() {
    let server = Redis::with_settings("requirepass ''\nrename-command AUTH ''");
    Client::new("redis", &[("url", &server.url())]).assert_fails("k", "unknown command");
}

#[needs(Redis)]
#[test]
fn lookups_succeed_at_maxclients() {
    let server = Redis::with_settings("requirepass ''\nmaxclients 4");
    let client = Client::new("redis", &[("url", &format!("redis://127.0.0.1:{}", server.port))]);
    assert_eq!(client.look_up("k"), Err(RequestError::NotFound));
    assert_eq!(client.look_up_all(2000).into_iter().find(|answer| *answer != Err(RequestError::NotFound)), None);
}

#[needs(Redis)]
#[test]
fn missing_permissions_are_named() {
    let server = Redis::with_settings("user reader on >p ~* +get");
    server.command(&["SET", "string", "{}"]);
    server.command(&["HSET", "hash", "a", "b"]);
    let url = format!("redis://reader:p@127.0.0.1:{}", server.port);
    let client = Client::new("redis", &[("url", &url)]);
    assert_eq!(client.look_up("string").as_deref(), Ok("{}"));
    client.assert_fails("hash", "+hgetall");
    Client::new("redis", &[("url", &format!("{url}/1"))]).assert_fails("string", "+select");
}
