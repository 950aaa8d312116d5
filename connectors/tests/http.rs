//! Tests the HTTP sink and source against slow, failing and restarting servers, and misbehaving clients.
//!
//! The peers are implemented on plain sockets.

mod transport;

use bytes::Bytes;
use rarog_connectors::failure_log::TroubleReport;
use rarog_connectors::http::{
    BODY_LIMIT_BYTES, HttpSink, HttpSinkConfig, HttpSource, HttpSourceConfig, HttpTarget, Url, message_limit_bytes,
};
use rarog_connectors::message::{Message, Outcome, Output, SendOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use rarog_testkit::ports;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A request or response: start line, lower-cased header names with values, and body.
#[derive(Debug)]
struct RawHttpMessage {
    first: String,
    headers: String,
    body: String,
}

/// Reads one message. Returns `None` at EOF.
fn read(stream: &mut impl BufRead) -> Option<RawHttpMessage> {
    let mut first = String::new();
    let mut headers = String::new();
    if stream.read_line(&mut first).ok()? == 0 {
        return None;
    }
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).ok()?;
        if line.trim().is_empty() {
            break;
        }
        let (name, value) = line.split_once(':').expect("a header");
        headers.push_str(&format!("{}:{}\n", name.to_ascii_lowercase(), value.trim()));
    }
    let length =
        headers.lines().find_map(|line| line.strip_prefix("content-length:")).map_or(0, |l| l.parse().unwrap_or(0));
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    Some(RawHttpMessage { first: first.trim().into(), headers, body: String::from_utf8_lossy(&body).into_owned() })
}

/// Starts a server that responds with `answer(index, body)`, counting requests across connections.
fn serve(
    listener: TcpListener,
    answer: impl Fn(usize, &str) -> String + Send + Sync + Clone + 'static,
) -> Receiver<RawHttpMessage> {
    let (sender, requests) = channel();
    thread::spawn(move || {
        let numbers = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        while let Ok((stream, _)) = listener.accept() {
            let sender = sender.clone();
            let answer = answer.clone();
            let numbers = numbers.clone();
            thread::spawn(move || answer_all(stream, &sender, &answer, &numbers));
        }
    });
    requests
}

fn answer_all(
    stream: TcpStream,
    sender: &Sender<RawHttpMessage>,
    answer: &impl Fn(usize, &str) -> String,
    numbers: &std::sync::atomic::AtomicUsize,
) {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read(&mut stream) {
        let number = numbers.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        let body = request.body.clone();
        // The test may have finished and dropped the receiver.
        _ = sender.send(request);
        let text = answer(number, &body);
        if text.is_empty() || stream.get_mut().write_all(text.as_bytes()).is_err() {
            return;
        }
    }
}

fn status(line: &str) -> String {
    format!("HTTP/1.1 {line}\r\ncontent-length: 2\r\n\r\nno")
}

fn listen() -> (TcpListener, u16) {
    let port = ports::free_port();
    (TcpListener::bind(("127.0.0.1", port)).expect("it is free"), port)
}

fn target(port: u16) -> HttpTarget {
    let url = Url::parse(&format!("http://127.0.0.1:{port}/base?k=v")).expect("a URL").join("events").expect("a path");
    HttpTarget::new(url)
}

fn sink(config: HttpSinkConfig) -> (HttpSink, Receiver<Outcome>, Receiver<String>) {
    let (sender, outcomes) = channel();
    let (trouble, reports) = channel();
    let report = move |list: &[Outcome]| {
        for outcome in list {
            _ = sender.send(outcome.clone());
        }
    };
    let on_trouble = move |report: TroubleReport<'_>| _ = trouble.send(format!("{report:?}"));
    (
        HttpSink::start(config, report, Box::new(on_trouble), std::sync::Arc::new(|_| ())).expect("it starts"),
        outcomes,
        reports,
    )
}

fn output(tag: u64) -> Output {
    let payload = Bytes::from(format!("{{\"n\":{tag}}}"));
    let rarog_id = format!("id-{tag}").into();
    Output { topic: "".into(), payload, rarog_id, options: SendOptions::default(), tag, metadata: None }
}

fn tag(outcomes: &Receiver<Outcome>) -> u64 {
    match outcomes.recv_timeout(TIMEOUT) {
        Ok(Outcome::Confirmed { tag, .. }) => tag,
        other => panic!("{other:?}"),
    }
}

#[test]
fn sink_sends_method_headers_and_body() {
    let (listener, port) = listen();
    let requests = serve(listener, |_, _| status("204 No Content").replace("2\r\n\r\nno", "0\r\n\r\n"));
    let mut target = target(port);
    target.set_method("put").expect("it has a body");
    target.set_token("secret").expect("it can be sent");
    target.add_header("X-Team", "red").expect("it can be sent");
    let (sink, outcomes, _) = sink(HttpSinkConfig::new(target));
    sink.enqueue(&[output(1)]);
    assert_eq!(tag(&outcomes), 1);
    let request = requests.recv_timeout(TIMEOUT).expect("it came");
    assert_eq!((request.first.as_str(), request.body.as_str()), ("PUT /base/events?k=v HTTP/1.1", "{\"n\":1}"));
    let host = format!("host:127.0.0.1:{port}");
    for header in
        [&*host, "content-type:application/json", "authorization:Bearer secret", "x-team:red", "rarog-id:id-1"]
    {
        assert!(request.headers.lines().any(|line| line == header), "{header} in {}", request.headers);
    }
    assert!(sink.flush(TIMEOUT) && sink.close(TIMEOUT) == 0);
}

#[test]
fn sink_retries_only_transient_failures() {
    let (listener, port) = listen();
    let requests = serve(listener, |number, body| match (body, number) {
        ("{\"n\":2}", _) => status("422 Unprocessable Entity"),
        (_, 0) => status("503 Service Unavailable"),
        (_, 1) => status("429 Too Many Requests").replace("\r\n\r\n", "\r\nretry-after: 1\r\n\r\n"),
        (_, 2) => String::new(), // hangs up
        (_, 3) => {
            thread::sleep(Duration::from_secs(5)); // longer than the timeout
            status("200 OK")
        }
        _ => status("201 Created"),
    });
    let target = HttpTarget { timeout: Duration::from_secs(2), ..target(port) };
    let (sink, outcomes, reports) = sink(HttpSinkConfig::new(target));
    let began = Instant::now();
    sink.enqueue(&[output(1)]);
    assert_eq!(tag(&outcomes), 1);
    assert!(began.elapsed() >= Duration::from_secs(3), "1 s of Retry-After and 2 s of timeout");
    // A close on a reused connection causes an immediate resend, which does not count as a retry.
    assert_eq!((requests.try_iter().count(), sink.counters().repeated), (5, 3));
    sink.enqueue(&[output(2)]);
    let Ok(Outcome::Failed(failure)) = outcomes.recv_timeout(TIMEOUT) else { panic!("it fails") };
    assert_eq!((failure.output.tag, &*failure.reason), (2, "the server answered 422: no"));
    assert_eq!(requests.try_iter().count(), 1, "no second attempt");
    let reports: Vec<String> = reports.try_iter().collect();
    assert!(
        reports.len() == 2 && reports[0].contains("503") && reports[1] == "Over",
        "reports are rate-limited: {reports:?}"
    );
}

#[test]
fn sink_gives_up_after_max_attempts() {
    let (listener, port) = listen();
    let requests = serve(listener, |_, _| status("500 Internal Server Error"));
    let (sink, outcomes, _) = sink(HttpSinkConfig { attempts: 3, ..HttpSinkConfig::new(target(port)) });
    sink.enqueue(&[output(1)]);
    let Ok(Outcome::Failed(failure)) = outcomes.recv_timeout(TIMEOUT) else { panic!("it fails") };
    assert_eq!(failure.reason, "the server answered 500: no, after 3 attempts");
    assert_eq!(requests.try_iter().count(), 3);
}

#[test]
fn server_outage_applies_backpressure() {
    let (listener, port) = listen();
    drop(listener);
    let config =
        HttpSinkConfig { unconfirmed_limit: 10, attempts: 1, is_ordered: false, ..HttpSinkConfig::new(target(port)) };
    let (sink, outcomes, reports) = sink(config);
    assert!(sink.has_room());
    sink.enqueue(&(0..50).map(output).collect::<Vec<_>>());
    assert!(!sink.has_room());
    assert!(reports.recv_timeout(TIMEOUT).expect("failure is reported").contains("refused"));
    // Retries continue beyond the attempt limit for 5xx responses.
    let deadline = Instant::now() + TIMEOUT;
    while sink.counters().repeated < 100 {
        assert!(Instant::now() < deadline, "the requests are not repeated");
        thread::sleep(Duration::from_millis(10));
    }
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is still free");
    let _requests = serve(listener, |_, _| status("200 OK"));
    let mut tags: Vec<u64> = (0..50).map(|_| tag(&outcomes)).collect();
    tags.sort_unstable();
    assert!(tags.into_iter().eq(0..50) && sink.flush(TIMEOUT) && sink.has_room());
}

#[test]
fn sink_waits_for_unresponsive_host() {
    let silent = rarog_testkit::silent_port::SilentPort::new();
    let target = HttpTarget { timeout: Duration::from_secs(1), ..target(silent.address().port()) };
    let (sink, outcomes, reports) = sink(HttpSinkConfig { attempts: 3, ..HttpSinkConfig::new(target) });
    sink.enqueue(&[output(1)]);
    assert!(reports.recv_timeout(TIMEOUT).expect("failure is reported").contains("no connection within 1000 ms"));
    let deadline = Instant::now() + TIMEOUT;
    while sink.counters().repeated < 5 {
        assert!(Instant::now() < deadline && sink.counters().failed == 0, "{:?}", outcomes.try_recv());
        thread::sleep(Duration::from_millis(10));
    }
    let _requests = serve(silent.wake(), |_, _| status("200 OK"));
    assert_eq!(tag(&outcomes), 1);
}

#[test]
fn unreachable_outputs_stay_unconfirmed() {
    let (listener, port) = listen();
    drop(listener);
    let (waiting, outcomes, _) = sink(HttpSinkConfig { attempts: 1, ..HttpSinkConfig::new(target(port)) });
    waiting.enqueue(&[output(1), output(2)]);
    assert!(!waiting.flush(Duration::from_millis(20)));
    assert_eq!(waiting.close(Duration::ZERO), 2);
    assert!(outcomes.try_iter().next().is_none());
}

fn source(config: HttpSourceConfig) -> HttpSource {
    HttpSource::start(config, || {}).expect("loopback has free ports")
}

fn at(paths: &[&str]) -> HttpSourceConfig {
    HttpSourceConfig::new("127.0.0.1", 0, paths.iter().map(|path| (*path).to_owned()))
}

/// Sends a request and returns the connection for reading the response.
fn send(source: &HttpSource, head: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(source.address()).expect("it listens");
    let length =
        if head.contains("content-length") { String::new() } else { format!("content-length: {}\r\n", body.len()) };
    // A server that has refused a body need not read it.
    _ = stream.write_all(format!("{head}\r\nhost: h\r\n{length}\r\n{body}").as_bytes());
    BufReader::new(stream)
}

fn answer(source: &HttpSource, head: &str, body: &str) -> String {
    let answer = read(&mut send(source, head, body)).expect("it is answered");
    format!("{} {}", answer.first, answer.body.trim())
}

fn receive(source: &HttpSource, count: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    while messages.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} objects came", messages.len());
        messages.extend(source.receive(count - messages.len()));
        thread::sleep(Duration::from_millis(1));
    }
    messages
}

const POST: &str = "POST /in HTTP/1.1";

#[test]
fn source_responds_after_all_acks() {
    let source = source(at(&["/in"]));
    let mut one = send(&source, POST, "[{\"a\":1},{\"a\":2}]");
    let messages = receive(&source, 2);
    assert_eq!((&messages[1].payload[..], &*messages[1].topic), (b"{\"a\":2}".as_slice(), "/in"));
    let mut two = send(&source, POST, "{\"a\":3}\n{\"a\":4}\n");
    let others = receive(&source, 2);
    source.acknowledge([messages[1].receipt]);
    one.get_ref().set_read_timeout(Some(Duration::from_millis(100))).expect("not zero");
    assert_eq!(
        one.fill_buf().unwrap_err().kind(),
        std::io::ErrorKind::WouldBlock,
        "one object is still unacknowledged"
    );
    one.get_ref().set_read_timeout(Some(TIMEOUT)).expect("not zero");
    source.acknowledge([others[0].receipt, messages[0].receipt, others[1].receipt]);
    for stream in [&mut one, &mut two] {
        let answer = read(stream).expect("it is answered");
        assert_eq!((&*answer.first, answer.body.trim()), ("HTTP/1.1 200 OK", "{\"accepted\":2}"));
    }
    assert_eq!((source.counters().received, source.counters().answered), (4, 2));
}

#[test]
fn source_rejects_invalid_requests() {
    let config = HttpSourceConfig { token: Some("secret".into()), ..at(&["/in", "/other"]) };
    let source = source(config);
    let with_token = format!("{POST}\r\nauthorization: Bearer secret");
    let large = format!("{{\"a\":\"{}\"}}", "x".repeat(message_limit_bytes()));
    let too_long = format!("{with_token}\r\ncontent-length: {}", BODY_LIMIT_BYTES + 1);
    let chunked = format!("{with_token}\r\ntransfer-encoding: chunked\r\ncontent-length-of-chunks: any");
    let one_chunk = format!("{:x}\r\n{}\r\n0\r\n\r\n", BODY_LIMIT_BYTES + 1, " ".repeat(BODY_LIMIT_BYTES + 1));
    for (head, body, expected) in [
        ("POST /else HTTP/1.1", "{}", ["404", "try /in, /other"]),
        ("GET /in HTTP/1.1", "", ["405", "with POST"]),
        (POST, "{}", ["401", "Bearer"]),
        ("POST /in HTTP/1.1\r\nauthorization: Bearer secreT", "{}", ["401", "Bearer"]),
        (&with_token, "{\"a\":", ["400", "not JSON"]),
        (&with_token, "[1]", ["400", "item 1 is not an object"]),
        (&with_token, "", ["400", "no object"]),
        (&with_token, &large, ["413", "1048576 bytes"]),
        (&too_long, "", ["413", "16777216 bytes"]),
        (&chunked, &one_chunk, ["413", "16777216 bytes"]),
    ] {
        let answer = answer(&source, head, body);
        assert!(expected.iter().all(|part| answer.contains(part)), "{head}: {answer}");
    }
    assert!(source.receive(1).is_empty());
    assert_eq!((source.counters().refused, source.counters().received), (10, 0));
}

#[test]
fn rejected_body_is_drained() {
    let source = source(HttpSourceConfig { token: Some("secret".into()), ..at(&["/in"]) });
    let large = " ".repeat(BODY_LIMIT_BYTES + 1);
    let chunk = format!("{:x}\r\n{large}\r\n", large.len());
    let with_token = format!("{POST}\r\nauthorization: Bearer secret");
    for (head, framing, body, expected) in [
        ("POST /else HTTP/1.1", format!("content-length: {}", large.len()), large.clone(), "404"),
        ("DELETE /in HTTP/1.1", format!("content-length: {}", large.len()), large.clone(), "405"),
        (POST, format!("content-length: {}", large.len()), large.clone(), "401"),
        (&with_token, format!("content-length: {}", large.len()), large.clone(), "413"),
        (&with_token, "transfer-encoding: chunked".into(), format!("{chunk}{chunk}0\r\n\r\n"), "413"),
    ] {
        let mut stream = TcpStream::connect(source.address()).expect("it listens");
        let request = format!("{head}\r\nhost: h\r\n{framing}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap_or_else(|error| panic!("{head}, {framing}: {error}"));
        let answer = read(&mut BufReader::new(stream)).unwrap_or_else(|| panic!("{head}, {framing}: no answer"));
        assert!(answer.first.contains(expected), "{head}, {framing}: {answer:?}");
    }
}

#[test]
fn expect_continue_is_rejected_early() {
    let source = source(at(&["/in"]));
    let head = "POST /else HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 20000000";
    let mut stream = send(&source, head, "");
    assert!(read(&mut stream).expect("it is answered").first.contains("404"));
    assert!(read(&mut stream).is_none(), "the server closes because the body may still follow");
}

#[test]
fn unsupported_encoding_lists_alternatives() {
    let mut config = at(&["/in", "/whole"]);
    config.paths[1].is_whole = true;
    let source = source(config);
    let with = |path: &str, coding: &str| format!("POST {path} HTTP/1.1\r\ncontent-encoding: {coding}");
    for (path, coding) in [("/in", "identity, br"), ("/whole", "zstd")] {
        let answer = read(&mut send(&source, &with(path, coding), "{}")).expect("it is answered");
        let named = answer.headers.contains("accept-encoding:gzip, deflate\n");
        assert!(answer.first.contains("415") && named && answer.body.contains("Content-Encoding"), "{answer:?}");
    }
    let _taken =
        [send(&source, &with("/in", "Identity"), "\u{feff}{}"), send(&source, &with("/whole", "GZIP"), "\x1f")];
    receive(&source, 2);
}

#[test]
fn full_or_stopping_source_returns_503() {
    let source = source(HttpSourceConfig { inbox_limit_bytes: 200, ..at(&["/in"]) });
    let mut first = send(&source, POST, "{\"a\":1}");
    let taken = receive(&source, 1);
    let mut waiting = send(&source, POST, "{\"a\":2}");
    let deadline = Instant::now() + TIMEOUT;
    while source.counters().received < 2 {
        assert!(Instant::now() < deadline);
        thread::sleep(Duration::from_millis(1));
    }
    assert!(answer(&source, POST, "{\"a\":3}").contains("503 Service Unavailable"), "there is no room");
    source.stop_intake();
    let turned_away = read(&mut waiting).expect("it is answered");
    assert!(turned_away.first.contains("503") && turned_away.headers.contains("retry-after:1"), "{turned_away:?}");
    assert!(answer(&source, POST, "{\"a\":4}").contains("stopping"));
    let acknowledging = thread::spawn(move || {
        source.acknowledge([taken[0].receipt]);
        source.close(TIMEOUT);
        source.receive(1).len()
    });
    assert!(read(&mut first).expect("it is answered").first.contains("200"));
    assert_eq!(acknowledging.join().expect("it ends"), 0);
}

#[test]
fn bind_error_names_address() {
    let (_listener, port) = listen();
    let error = HttpSource::start(HttpSourceConfig::new("127.0.0.1", port, ["/".to_owned()]), || {});
    let error = error.err().expect("the port is taken").to_string();
    assert!(error.contains(&format!("cannot listen on 127.0.0.1:{port}")), "{error}");
}
