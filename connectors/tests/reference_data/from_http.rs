//! HTTP lookups and tables, and the request queue that all connector kinds share.

use crate::reference_data::uses::{Client, LIMIT, Table, wait_for};
use flate2::Compression;
use flate2::write::GzEncoder;
use rarog_connectors::request::RequestError;
use rarog_connectors::text::LineFormat;
use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

/// Starts a thread-per-connection server that maps request heads to responses, and returns its URL.
fn serve(answer: impl Fn(&str) -> String + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let answer = Arc::new(answer);
    let url = format!("http://{}", listener.local_addr().expect("it has one"));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            thread::spawn(move || {
                let mut reader = BufReader::new(&stream);
                let mut head = String::new();
                while reader.read_line(&mut head).is_ok_and(|bytes| bytes > 0) {
                    if head.ends_with("\r\n\r\n") {
                        _ = (&stream).write_all(answer(&std::mem::take(&mut head)).as_bytes());
                    }
                }
            });
        }
    });
    url
}

fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

#[test]
fn key_is_sent_as_query_parameter() {
    let url = serve(|head| response("200 OK", &format!("{{\"head\":{head:?}}}")));
    let head =
        Client::new("http", &[("url", &format!("{url}/a?v=1")), ("token", "t")]).look_up("ä &b").expect("it answers");
    assert!(head.contains("GET /a?v=1&key=%C3%A4%20%26b ") && head.contains("Bearer t"), "{head}");
    let head = Client::new("http", &[("url", &url), ("method", "post")]).look_up("k").expect("it answers");
    assert!(head.contains("POST /?key=k "), "{head}");
}

#[test]
fn response_must_be_json_object() {
    let client = |answer: String| Client::new("http", &[("url", &serve(move |_| answer.clone()))]);
    assert_eq!(client(response("404 No", "{}")).look_up("k"), Err(RequestError::NotFound));
    client(response("500 No", "hush")).assert_fails("k", "500");
    client(response("200 OK", "[]")).assert_fails("k", "not a JSON object");
    client(response("200 OK", "{")).assert_fails("k", "not JSON");
    client(response("200 OK", &" ".repeat(2 << 20))).assert_fails("k", "larger than 1 MiB");
}

#[test]
fn concurrent_requests_reuse_connections() {
    let together = Barrier::new(4);
    let url = serve(move |_| {
        together.wait();
        response("200 OK", &format!("{{\"on\":\"{:?}\"}}", thread::current().id()))
    });
    let answers = Client::new("http", &[("url", &url), ("concurrency", "4")]).look_up_all(200);
    assert_eq!(answers.into_iter().map(|answer| answer.expect("it answers")).collect::<HashSet<_>>().len(), 4);
}

#[test]
fn unresponsive_server_times_out_queued_requests() {
    let url = serve(|_| String::new());
    let began = Instant::now();
    let answers = Client::within(Duration::from_millis(200), "http", &[("url", &url)]).look_up_all(8000);
    assert!(answers.iter().all(|answer| *answer == Err(RequestError::Timeout)));
    assert!(began.elapsed() < Duration::from_secs(10), "one after the other they take 25 s");
}

#[test]
fn timeout_excludes_queue_time() {
    let url = serve(|head| {
        // So slow that the queue outlasts the timeout.
        thread::sleep(Duration::from_millis(25));
        if head.contains("key=0 ") { String::new() } else { response("200 OK", "{}") }
    });
    let answers =
        Client::within(Duration::from_secs(4), "http", &[("url", &url), ("concurrency", "2")]).look_up_all(200);
    assert_eq!(answers[0], Err(RequestError::Timeout));
    assert!(answers[1..].iter().all(Result::is_ok), "{answers:?}");
}

#[test]
fn dropping_a_client_cancels_its_requests() {
    let answer = Client::new("http", &[("url", &serve(|_| String::new()))]).begin("k");
    assert_eq!(answer.recv_timeout(LIMIT), Err(RecvTimeoutError::Disconnected));
}

#[test]
fn table_skips_partial_and_unchanged_responses() {
    let unchanged = Arc::new(AtomicUsize::new(0));
    let counted = unchanged.clone();
    let phase = Arc::new(AtomicUsize::new(0));
    let current = phase.clone();
    let url = serve(move |head| {
        assert!(head.starts_with("GET /v1/rows "), "{head}");
        if !head.contains("if-none-match: \"1\"") {
            return response("200 OK\r\netag: \"1\"\r\ncontent-type: text/csv; charset=utf-8", "a\n1\n");
        }
        match current.load(SeqCst) {
            0 => response("503 Busy", "a\n"),
            1 => "HTTP/1.1 200 OK\r\netag: \"2\"\r\ncontent-length: 9\r\n\r\na\n".into(),
            _ => {
                counted.fetch_add(1, SeqCst);
                response("304 Same", "")
            }
        }
    });
    let table = Table::new("http", &[("url", &format!("{url}/v1")), ("path", "rows"), ("timeout", "1s")]);
    table.wait_for_failure("503");
    let text = table.source.take().expect("a failure leaves it there");
    assert_eq!((&*text.bytes, text.format), (&b"a\n1\n"[..], Some(LineFormat::Csv)));
    phase.store(1, SeqCst);
    table.wait_for_failure("no complete answer");
    phase.store(2, SeqCst);
    wait_for("further fetches", || unchanged.load(SeqCst) > 1);
    assert_eq!(table.source.take(), None);
}

#[test]
fn tables_follow_pagination() {
    let version = Arc::new(AtomicUsize::new(0));
    let current = version.clone();
    let url = serve(move |head| match (head.contains("page=2"), current.load(SeqCst)) {
        _ if head.contains("if-none-match") => response("304 Same", ""),
        (false, _) => response("200 OK\r\netag: \"1\"\r\nlink: <?page=2>; rel=\"next\"", "[{\"id\":9}]"),
        (true, 2) => response("500 No", ""),
        (true, 3) => response("200 OK\r\nlink: <?page=2>; rel=\"next\"", "[]"),
        (true, id) => response("200 OK", &format!("[{{\"id\":{id}}}]")),
    });
    let table = Table::new("http", &[("url", &url)]);
    table.wait_for_text("[{\"id\":9},{\"id\":0}]");
    version.store(1, SeqCst);
    table.wait_for_text("[{\"id\":9},{\"id\":1}]");
    version.store(2, SeqCst);
    table.wait_for_failure("500");
    version.store(3, SeqCst);
    table.wait_for_failure("cycle");
}

/// A server that sends this body without a length and closes the connection.
fn serve_unframed(body: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let url = format!("http://{}", listener.local_addr().expect("it has one"));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            _ = stream.write_all(&[&b"HTTP/1.0 200 OK\r\n\r\n"[..], &body].concat());
        }
    });
    url
}

#[test]
fn detects_truncated_unframed_bodies() {
    let table = |body: &str| Table::new("http", &[("url", &serve_unframed(body.into()))]);
    for truncated in ["id,limit\n1,20", "{\"id\":1}\n{\"id\":2}", "[{\"id\":1}"] {
        table(truncated).wait_for_failure("may be truncated");
    }
    for complete in ["id,limit\n1,200\n", "[{\"id\":1}]", "x y\n1 2\n"] {
        table(complete).wait_for_text(complete);
    }
}

#[test]
fn gzip_responses_are_decompressed() {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"{\"id\":1}").expect("it is in memory");
    let body = encoder.finish().expect("it is in memory");
    let url = serve_unframed(body.clone());
    Table::new("http", &[("url", &url)]).wait_for_text("{\"id\":1}");
    assert_eq!(Client::new("http", &[("url", &url)]).look_up("k").as_deref(), Ok("{\"id\":1}"));
    let truncated = serve_unframed(body[..body.len() - 3].to_vec());
    Table::new("http", &[("url", &truncated)]).wait_for_failure("cannot decompress");
}

#[test]
fn tables_honor_retry_after() {
    let (requested, requests) = channel();
    let url = serve(move |_| {
        _ = requested.send(Instant::now());
        response("429 Slow down\r\nretry-after: 1", "")
    });
    let table = Table::new("http", &[("url", &url)]);
    table.wait_for_failure("retry after 1 s");
    let [first, second] = [(); 2].map(|()| requests.recv_timeout(LIMIT).expect("it is retried"));
    assert!(second - first >= Duration::from_secs(1));
}
