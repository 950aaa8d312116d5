//! The `websocket` connector against scripted servers, and MQTT over WebSocket against mosquitto.

use super::cluster::commands::try_rarog;
use super::directory::{Directory, TIMEOUT, data, stop, wait_for_data};
use rarog_testkit::broker::{TlsListener, tls_file};
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::process::WITH_UI;
use rarog_testkit::{Broker, Observer, Process, Publisher, Settings};
use serde_json::{Value, json};
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};
use tokio_tungstenite::tungstenite::{Message, WebSocket};

const NUMBERS: &str = "event N:\n    n: int\n";

/// A server whose connections the test drives.
pub struct ScriptedServer {
    listener: TcpListener,
    url: String,
}

impl ScriptedServer {
    pub fn new() -> ScriptedServer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        listener.set_nonblocking(true).expect("it is a socket");
        let url = format!("ws://{}/feed?key=hush", listener.local_addr().expect("it is bound"));
        ScriptedServer { listener, url }
    }

    pub fn address(&self) -> String {
        self.listener.local_addr().expect("it is bound").to_string()
    }

    /// Declares it as the connector `c`.
    fn connector(&self, parameters: &str) -> String {
        format!("connector c = websocket(url: \"{}\"{parameters})\n", self.url)
    }

    /// Waits for a handshake, and returns its connection and its text.
    fn request(&self) -> (TcpStream, String) {
        let (stream, _) = wait_until_with(TIMEOUT, || self.listener.accept().ok(), || "a connection".into()).0;
        stream.set_read_timeout(Some(TIMEOUT)).expect("not zero");
        let request = rarog_testkit::web::read(&mut BufReader::new(&stream)).expect("a request");
        (stream, format!("{}\n{}", request.start_line, request.headers))
    }

    fn accept_with_request(&self) -> (WebSocket<TcpStream>, String) {
        let (mut stream, request) = self.request();
        let header = |name| request.lines().find_map(|line| line.strip_prefix(name));
        let key = derive_accept_key(header("sec-websocket-key:").expect("a key").as_bytes());
        let mut head =
            format!("HTTP/1.1 101 OK\r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-accept: {key}\r\n");
        head.extend(header("sec-websocket-protocol:").map(|name| format!("sec-websocket-protocol: {name}\r\n")));
        stream.write_all((head + "\r\n").as_bytes()).expect("the client reads");
        (WebSocket::from_raw_socket(stream, Role::Server, None), request)
    }

    pub fn accept(&self) -> WebSocket<TcpStream> {
        self.accept_with_request().0
    }

    fn refuse(&self, status: &str) {
        write!(self.request().0, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").expect("the client reads");
    }
}

/// Returns the next message that is not a ping.
fn next(socket: &mut WebSocket<TcpStream>) -> Message {
    std::iter::repeat_with(|| socket.read().expect("a message")).find(|of| !of.is_ping()).expect("it has no end")
}

fn send(socket: &mut WebSocket<TcpStream>, message: impl Into<Message>) {
    socket.send(message.into()).expect("the client reads");
}

/// Runs a command to its end, and returns the exit code and all that it has printed.
fn command(directory: &Directory, words: &[&str]) -> (Option<i32>, String) {
    let mut process = Process::rarog(&directory.0, "command", words);
    (process.wait(TIMEOUT).code(), process.stdout() + &process.stderr())
}

#[test]
fn source_sends_heartbeats_on_the_connection_that_it_reads() {
    let server = ScriptedServer::new();
    let directory = Directory::new();
    let connector = server.connector(r#", subscribe: "hello", heartbeat: "still here", heartbeat_interval: 100ms"#);
    let run = directory.start(&format!("{connector}{NUMBERS}stream S = N.from(c).emit(n)"), "");
    for n in 1..=2 {
        let mut socket = server.accept();
        assert_eq!([(); 3].map(|()| next(&mut socket)), ["hello", "still here", "still here"].map(Message::from));
        send(&mut socket, format!(r#"{{"n":{n}}}"#));
        wait_for_data(&run, n);
    }
}

#[test]
fn source_subscribes_after_every_connect_and_reports_outages() {
    let server = ScriptedServer::new();
    let directory = Directory::new();
    let connector = server.connector(
        r#", token: "hush", headers: { "X-Team": "red" }, subprotocol: "v1", subscribe: ["log in, hush", '{"to":"n"}']"#,
    );
    let streams = "stream Small = N.from(c).where(n < 2).emit(n)\nstream Large = N.from(c).where(n > 1).emit(n)";
    let mut run = directory.start(&format!("{connector}{NUMBERS}{streams}"), WITH_UI);
    server.refuse("401 Unauthorized");
    run.wait_for_stderr("401 Unauthorized; check the credentials", TIMEOUT);
    let subscribed = || {
        let (mut socket, request) = server.accept_with_request();
        for part in ["GET /feed?key=hush ", "authorization:Bearer hush", "x-team:red", "sec-websocket-protocol:v1"] {
            assert!(request.contains(part), "{request}");
        }
        assert_eq!([next(&mut socket), next(&mut socket)], ["log in, hush".into(), r#"{"to":"n"}"#.into()]);
        socket
    };
    let mut socket = subscribed();
    send(&mut socket, r#"{"n":1}"#);
    send(&mut socket, format!(r#"{{"n":9,"padding":"{}"}}"#, "x".repeat(2 << 20)));
    send(&mut socket, br#"{"n":2}"#.to_vec());
    socket.close(Some(CloseFrame { code: 1012.into(), reason: "restart".into() })).expect("the client reads");
    assert!(next(&mut socket).is_close());
    run.wait_for_status(1, "code 1012: \"restart\"", TIMEOUT);

    let mut socket = subscribed();
    send(&mut socket, r#"{"n":3}"#);
    assert_eq!(wait_for_data(&run, 3), [1, 2, 3].map(|n| json!({"n": n})));
    run.wait_for_status(0, "", TIMEOUT);
    let log = stop(run);
    assert!(next(&mut socket).is_close());
    directory.assert_dead(&[("too_large", "2097172 bytes; the limit is")]);
    assert!(!log.contains("hush") && !directory.read("dead.jsonl").contains("hush"), "{log}");
}

#[test]
fn source_replaces_dead_and_oversized_connections() {
    let server = ScriptedServer::new();
    let directory = Directory::new();
    let streams = r#"stream S = N.from(c, format: "msgpack").emit(n)"#;
    let mut run = directory.start(&format!("{}{NUMBERS}{streams}", server.connector(", keep_alive: 1s")), "");
    let mut silent = server.accept();
    let mut frame_type = [0];
    silent.get_mut().read_exact(&mut frame_type).expect("a frame");
    assert_eq!(frame_type, [0x89], "a ping");
    run.wait_for_stderr("no answer to a ping within 2000 ms", TIMEOUT);

    let mut socket = server.accept();
    // A map with n = 7, and the header of a message of 32 MiB.
    let frames = b"\x82\x04\x81\xa1n\x07\x82\x7f\0\0\0\0\x02\0\0\0";
    socket.get_mut().write_all(frames).expect("the client reads");
    assert_eq!(wait_for_data(&run, 1), [json!({"n": 7})]);
    run.wait_for_stderr("a message of more than 16 MiB", TIMEOUT);
}

#[test]
fn stalled_sink_stops_the_source_and_loses_nothing() {
    const COUNT: usize = 3000;
    let feed = ScriptedServer::new();
    let out = ScriptedServer::new();
    let directory = Directory::new();
    let connectors = feed.connector("") + &out.connector("").replace("connector c", "connector d");
    let run = directory.start(&format!("{connectors}event N:\n    n: int\nstream S = N.from(c).to(d)"), "");
    let mut sink = out.accept();
    let mut source = feed.accept();
    // More than all queues and socket buffers hold.
    let padding = "x".repeat(50_000);
    let message = |n: usize| Message::text(format!(r#"{{"n":{n},"padding":"{padding}"}}"#));
    source.get_ref().set_write_timeout(Some(std::time::Duration::from_millis(500))).expect("not zero");
    let stalled = (0..COUNT).find(|n| source.send(message(*n)).is_err()).expect("backpressure reaches the server");
    source.get_ref().set_write_timeout(Some(TIMEOUT)).expect("not zero");
    std::thread::scope(|scope| {
        scope.spawn(|| source.flush().expect("the client reads again"));
        for n in 0..=stalled {
            let output = next(&mut sink).into_text().expect("text");
            assert!(output.contains(&format!("\"n\":{n},")), "{n}: {}", &output[..80]);
        }
    });
    stop(run);
}

#[test]
fn sink_waits_for_the_server_and_closes_after_the_last_output() {
    const COUNT: usize = 5000;
    let server = ScriptedServer::new();
    let directory = Directory::new();
    directory.write("in.jsonl", (0..COUNT).map(|n| format!("{{\"n\":{n}}}\n")).collect::<String>());
    let streams = "connector f = file(path: \"DIR/in.jsonl\")\nstream Text = N.from(f).to(c, body: f\"{n}\", format: \"text\")\n\
                   stream Binary = N.where(n == 7).emit(n).to(c, format: \"msgpack\")";
    let mut run = directory.start(&format!("{}{NUMBERS}{streams}", server.connector(", subscribe: \"hello\"")), "");
    server.refuse("503 Busy");
    let mut socket = server.accept();
    assert_eq!(next(&mut socket), "hello".into());
    let mut texts = Vec::new();
    let mut binaries = Vec::new();
    loop {
        match next(&mut socket) {
            Message::Text(text) => texts.push(text.parse::<usize>().expect("a number")),
            Message::Binary(bytes) => binaries.push(bytes),
            _ => break,
        }
    }
    socket.flush().unwrap_or_default();
    assert_eq!(texts, Vec::from_iter(0..COUNT));
    assert!(matches!(&binaries[..], [only] if only.ends_with(b"\xa1n\x07")), "{binaries:?}");
    assert_eq!(run.wait(TIMEOUT).code(), Some(0), "{}", run.stderr());
}

#[test]
fn check_and_explain_describe_the_connector() {
    let directory = Directory::new();
    let path = directory.path("p.vpl");
    let printed = |name: &str, parameters: &str, end: &str| {
        directory.write("p.vpl", format!("connector c = websocket({parameters})\n{NUMBERS}stream S = N{end}"));
        command(&directory, &[name, &path.to_string_lossy()])
    };
    let (code, text) = printed("explain", r#"url: "${FEED}""#, ".from(c).to(c)");
    assert_eq!((code, text.matches("WebSocket has no acknowledgements").count()), (Some(0), 2), "{text}");
    assert!(text.contains("the input of c") && !text.contains("no input:"), "{text}");
    for (parameters, end, expected) in [
        (r#"url: "https://h""#, ".from(c)", "must begin with ws:// or wss://"),
        (r#"url: "ws://h", ca_file: "ca.pem""#, ".from(c)", "ca_file needs a URL that begins with wss://"),
        (r#"url: "ws://h", headers: { "Sec-WebSocket-Protocol": "a" }"#, ".to(c)", "set subprotocol instead"),
        (r#"url: "ws://h", keep_alive: 1ms"#, ".to(c)", "keep_alive must be from"),
        (r#"url: "ws://h/{n}""#, ".to(c)", "{n} is not substituted"),
        (r#"url: "ws://h""#, r#".to(c, headers: { "A": n })"#, "set it on the connector"),
        (r#"url: "ws://h""#, r#".from(c, subscribe: "a")"#, "set it on the connector"),
    ] {
        let (code, text) = printed("check", parameters, end);
        assert!(code != Some(0) && text.contains(expected), "{parameters}: {text}");
    }
}

#[test]
fn look_samples_a_feed() {
    let server = ScriptedServer::new();
    let directory = Directory::new();
    let mut look = Process::rarog(&directory.0, "look", &["look", &server.url, "--count", "1"]);
    let mut socket = server.accept();
    send(&mut socket, r#"{"price":1.5}"#);
    assert_eq!(look.wait(TIMEOUT).code(), Some(0), "{}", look.stderr());
    assert!(look.stdout().contains("= websocket(url: ") && look.stdout().contains("price: float"), "{}", look.stdout());
}

fn broker() -> Broker {
    let secure = vec![TlsListener { certificate: "server", mutual_tls: true }];
    Broker::with(&Settings { max_inflight: 0, websockets: true, secure, ..Settings::default() })
}

/// Returns the parameters for the TLS listener of a broker.
fn secure(broker: &Broker) -> String {
    let [ca, certificate, key] = ["ca.pem", "client.pem", "client.key"].map(tls_file);
    let url = format!("wss://localhost:{}/mqtt", broker.secure_ports()[0]);
    format!("url: \"{url}\", ca_file: {ca:?}, cert_file: {certificate:?}, key_file: {key:?}")
}

#[needs(Mosquitto)]
#[test]
fn mqtt_delivers_exactly_once_across_a_kill() {
    const COUNT: usize = 600;
    for (protocol, is_secure) in [("5", true), ("3.1.1", false)] {
        let broker = broker();
        let directory = Directory::new();
        let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
        let address = if is_secure { secure(&broker) } else { format!("url: \"{}\"", broker.websocket_url()) };
        let delivery = if protocol == "5" { "exactly_once" } else { "at_least_once" };
        let program = format!(
            "connector c = mqtt({address}, protocol: \"{protocol}\")\n{NUMBERS}\
             stream S = N.from(c, topic: \"in/{{device}}\").to(c, topic: \"out\", delivery: \"{delivery}\")"
        );
        let options = "--checkpoint-dir DIR/state --checkpoint-interval 100ms";
        let mut run = directory.connect(&program, options);
        let mut publisher = Publisher::connect(&broker.uri(), "load");
        for n in 0..COUNT {
            // One packet spans several WebSocket messages in both directions.
            let padding = "x".repeat(if n == 400 && is_secure { 70_000 } else { 0 });
            publisher.publish("in/a", 1, json!({"n": n, "padding": padding}).to_string());
            if n == COUNT / 2 {
                observer.wait_for(1, TIMEOUT);
                run.kill();
            }
        }
        publisher.finish();
        let run = directory.connect(&program, options);
        let is_done = observer.wait_until(TIMEOUT, |seen| seen.last().is_some_and(|of| of.json()["n"] == COUNT - 1));
        assert!(is_done, "{protocol}: {}", run.stderr());
        let mut numbers: Vec<u64> = observer.seen().iter().filter_map(|of| of.json()["n"].as_u64()).collect();
        if delivery == "at_least_once" {
            numbers.sort_unstable();
            numbers.dedup();
        }
        assert_eq!(numbers, Vec::from_iter(0..COUNT as u64), "{protocol}");
        stop(run);
    }
}

#[needs(Mosquitto)]
#[test]
fn mqtt_urls_work_on_the_command_line_and_survive_a_broker_restart() {
    let mut broker = broker();
    let url = broker.websocket_url();
    let directory = Directory::new();
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish_retained("in/a", r#"{"n":1}"#);
    publisher.finish();
    for source in [&[&*format!("mqtt+{url}")][..], &[&url, "in/+"]] {
        let (code, text) = command(&directory, &[&["look", "--count", "1"], source].concat());
        assert!(code == Some(0) && text.contains(&format!("mqtt(url: \"{url}\")")), "{text}");
    }
    let streams = "stream S = N.from(c, topic: \"in/{device}\").emit(n)";
    let program = format!("connector c = mqtt(host: \"127.0.0.1\", port: 1)\n{NUMBERS}{streams}");
    let mut run = directory.connect(&program, &format!("--connector c={url}"));
    wait_for_data(&run, 1);
    broker.stop();
    run.wait_for_stderr("the broker closed the connection", TIMEOUT);
    broker.launch();
    publisher.publish("in/a", 1, r#"{"n":2}"#);
    publisher.finish();
    let has_arrived = || data(&run).contains(&json!({"n": 2})).then_some(());
    wait_until_with(TIMEOUT, has_arrived, || run.stderr());
}

#[needs(Mosquitto)]
#[test]
fn connector_test_names_the_failing_step() {
    let broker = broker();
    let directory = Directory::new();
    let path = directory.path("p.vpl");
    let secure = secure(&broker);
    for (connector, expected) in [
        (format!("mqtt({secure}, protocol: \"3.1.1\")"), None),
        (format!("websocket({secure}, subprotocol: \"mqtt\")"), None),
        (format!("mqtt({})", secure.replace("ca.pem", "stranger.pem")), Some("specify the CA with ca_file")),
        (format!("websocket({})", secure.replace("ca.pem", "stranger.pem")), Some("not signed by a trusted CA")),
        (format!("mqtt(url: \"ws://127.0.0.1:{}\")", broker.port()), Some("did not answer the WebSocket handshake")),
        (format!("mqtt({secure}, tls: false)"), Some("tls is false, but wss://")),
    ] {
        directory.write("p.vpl", format!("connector c = {connector}"));
        let (code, text) = command(&directory, &["connectors", "test", "c", "--program", &path.to_string_lossy()]);
        assert!(expected.map_or(code == Some(0), |part| code != Some(0) && text.contains(part)), "{connector}: {text}");
    }
    let server = ScriptedServer::new();
    let mut test = Process::rarog(&directory.0, "test", &["connectors", "test", &server.url]);
    server.refuse("403 Forbidden");
    assert_eq!(test.wait(TIMEOUT).code(), Some(1));
    assert!(test.stdout().lines().any(|line| line.starts_with("login") && line.contains("403")), "{}", test.stdout());
}

#[needs(Mosquitto)]
#[test]
fn cluster_removes_sessions_hides_secrets_and_refuses_replicas_of_a_feed() {
    let cluster = Cluster::start(&Layout::raft(1, &[0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 1, TIMEOUT);
    let broker = broker();
    let server = ScriptedServer::new();
    let rest = cluster.coordinator(0);
    let groups = "/api/v1/cluster/pipeline-groups";
    let deploy = |name: &str, connector: &str, from: &str, replicas: u32| -> Value {
        let source = format!("{connector}\n{NUMBERS}stream S = N.from({from}).emit(n)");
        let group = json!({"name": name, "pipelines": [{"name": name, "source": source, "replicas": replicas}]});
        rest.post(groups, &group).expect("it answers").json()
    };
    let group =
        deploy("plant", &format!("connector c = mqtt(url: \"{}\")", broker.websocket_url()), "c, topic: \"in\"", 1);
    cluster.wait_placed(0, "plant", "", TIMEOUT);
    assert!(!broker.log().contains(", c1, "), "{}", broker.log());
    rest.delete(&format!("{groups}/{}", group["id"].as_str().expect("an id"))).expect("it answers");
    wait_until_with(TIMEOUT, || broker.log().contains(", c1, ").then_some(()), || broker.log() + &cluster.logs());

    let connectors = "/api/v1/cluster/connectors";
    let feed = json!({"name": "c", "connector_type": "websocket", "params": {"url": server.url, "subscribe": "hush"}});
    assert_eq!(rest.post(connectors, &feed).expect("it answers").status, 201);
    let reason = "cannot be divided among replicas";
    assert!(deploy("feed", "", "c", 2)["error"].as_str().is_some_and(|error| error.contains(reason)));
    assert!(!rest.get(groups).expect("it answers").body.contains("feed"));
    deploy("feed", "", "c", 1);
    let _socket = server.accept();
    cluster.wait_placed(0, "feed", "", TIMEOUT);
    let (code, _, error) = try_rarog(&cluster, &["rescale", "feed/feed", "--replicas", "2"]);
    assert!(code != 0 && error.contains(reason), "{error}");
    let shown = || [groups, connectors].map(|path| rest.get(path).expect("it answers").body).concat();
    assert!(!shown().contains("feed#"), "{}", shown());
    assert!(!shown().contains("hush"), "{}", shown());
}
