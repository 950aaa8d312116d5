//! Tests JSON lines over TCP on loopback sockets.

use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::{
    ConnectionError, ConnectionState, MessageSource, NoticeHook, OpenConnectorSource, OutcomeHook, Sink, SinkHooks,
    SourceHooks, Warnings,
};
use rarog_connectors::message::{Outcome, Output, SendOptions};
use rarog_connectors::settings::{ConnectorSettings, SettingValue};
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn settings(port: u16) -> ConnectorSettings {
    let kind = rarog_connectors::kind("tcp").expect("known connector kind");
    let of_connector = vec![("port".into(), SettingValue::Integer(port.into()))];
    ConnectorSettings { connector: "c".into(), declaration: kind.declaration(), of_use: Vec::new(), of_connector }
}

/// Listens on a reserved port, which stays free after the listener is dropped.
fn listener() -> TcpListener {
    TcpListener::bind(("127.0.0.1", rarog_testkit::ports::free_port())).expect("the port is reserved")
}

fn port(listener: &TcpListener) -> u16 {
    listener.local_addr().expect("it is bound").port()
}

fn source(port: u16, notice: NoticeHook) -> (Arc<dyn MessageSource>, Receiver<()>) {
    let kind = rarog_connectors::kind("tcp").expect("known connector kind");
    let planned = kind.sources(&[settings(port)], &ClientIdentity::of_run("t"), &mut Warnings::default());
    let planned = planned.expect("it can be planned").remove(0);
    let (woken, wakes) = channel();
    let woken = Mutex::new(woken);
    let hooks = SourceHooks {
        wake: Arc::new(move || _ = woken.lock().expect("not poisoned").send(())),
        state: Box::new(|_| ()),
        failed: Box::new(|reason| panic!("{reason}")),
        lost: Box::new(|_| ()),
        notice,
        incident: Arc::new(drop),
    };
    match planned.setup.open(0, hooks).expect("it listens") {
        OpenConnectorSource::Messages(source) => (source, wakes),
        OpenConnectorSource::Text(_) | OpenConnectorSource::Polled(_) | OpenConnectorSource::Files(..) => {
            panic!("expected a message source")
        }
    }
}

#[test]
fn receives_lines_from_all_connections() {
    let free = listener();
    let port = port(&free);
    drop(free);
    let (source, wakes) = source(port, Arc::new(|_| ()));
    let mut clients: Vec<TcpStream> =
        (0..3).map(|_| TcpStream::connect(("127.0.0.1", port)).expect("it listens")).collect();
    for number in 0..100 {
        for (client, stream) in clients.iter_mut().enumerate() {
            writeln!(stream, "{{\"client\":{client},\"number\":{number}}}").expect("it is read");
        }
    }
    // One client's last line has no newline.
    write!(clients[0], "{{\"client\":0,\"number\":100}}").expect("it is read");
    drop(clients);
    let mut lines = Vec::new();
    while lines.len() < 301 {
        lines.extend(
            source.receive(50).into_iter().map(|message| String::from_utf8_lossy(&message.payload).into_owned()),
        );
        if lines.len() < 301 {
            _ = wakes.recv_timeout(Duration::from_millis(20));
        }
    }
    for client in 0..3 {
        let of_client = lines.iter().filter(|line| line.starts_with(&format!("{{\"client\":{client},")));
        let numbers: Vec<u32> = of_client
            .map(|line| line.rsplit([':', '}']).nth(1).and_then(|number| number.parse().ok()).expect("a number"))
            .collect();
        assert!(numbers.iter().copied().eq(0..100 + u32::from(client == 0)), "in order: {numbers:?}");
    }
    assert_eq!(source.counts().received, 301);
    source.close(Duration::ZERO);
    assert_eq!(
        TcpStream::connect(("127.0.0.1", port)).unwrap_err().kind(),
        std::io::ErrorKind::ConnectionRefused,
        "the listener is closed"
    );
}

#[test]
fn warns_at_connection_limit() {
    let port = rarog_testkit::ports::free_port();
    let (noticed, notices) = channel();
    let (source, wakes) = source(port, Arc::new(move |notice| _ = noticed.send(notice.to_owned())));
    let connect = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        // Waiting for each line keeps the listen queue from overflowing.
        writeln!(stream, "{{}}").expect("it is read");
        wakes.recv_timeout(TIMEOUT).expect("the line arrives");
        source.receive(1);
        stream
    };
    let _clients: Vec<TcpStream> = (0..1024).map(connect).collect();
    assert!(notices.recv_timeout(TIMEOUT).expect("there is a warning").starts_with("1024 connections are open"));
}

#[test]
fn half_close_keeps_connection() {
    let server = listener();
    let (sink, _) = sink(port(&server));
    let stream = server.accept().expect("it connects").0;
    stream.shutdown(Shutdown::Write).expect("it is connected");
    let mut lines = BufReader::new(stream).lines();
    for number in 0..30 {
        sink.send(&[output(number)]).expect("send does not block");
        assert_eq!(lines.next().expect("it comes").expect("it can be read"), format!("{{\"number\":{number}}}"));
    }
}

fn sink(port: u16) -> (Box<dyn Sink>, Arc<AtomicU64>) {
    let confirmed = Arc::new(AtomicU64::new(0));
    let counted = confirmed.clone();
    let outcomes = move |outcomes: &[Outcome]| _ = counted.fetch_add(outcomes.len() as u64, Ordering::AcqRel);
    (sink_with_hook(port, Arc::new(outcomes)), confirmed)
}

fn sink_with_hook(port: u16, outcomes: OutcomeHook) -> Box<dyn Sink> {
    let kind = rarog_connectors::kind("tcp").expect("known connector kind");
    let planned = kind.sinks(&[settings(port)], &ClientIdentity::of_run("t"), &mut Warnings::default());
    let planned = planned.expect("it can be planned").remove(0);
    let hooks = SinkHooks {
        outcomes,
        state: Box::new(|_| ()),
        trouble: Box::new(|_| ()),
        incident: Arc::new(drop),
        notice: Arc::new(|_| ()),
    };
    planned.setup.open(hooks).expect("it can be started")
}

fn output(number: u64) -> Output {
    let payload = format!("{{\"number\":{number}}}").into();
    Output {
        topic: "t".into(),
        payload,
        rarog_id: "".into(),
        options: SendOptions::default(),
        tag: number,
        metadata: None,
    }
}

#[test]
fn sink_resumes_after_reconnect() {
    let server = listener();
    let port = port(&server);
    let (sink, confirmed) = sink(port);
    let mut lines = BufReader::new(server.accept().expect("it connects").0).lines();
    assert!(sink.wait_connected(TIMEOUT));
    sink.send(&(0..1000).map(output).collect::<Vec<_>>()).expect("send does not block");
    for number in 0..1000 {
        let line = lines.next().expect("all come").expect("they can be read");
        assert_eq!(line, format!("{{\"number\":{number}}}"));
    }
    assert!(sink.flush(TIMEOUT));
    assert_eq!((confirmed.load(Ordering::Acquire), sink.confirmed()), (1000, 1000));
    drop(lines);
    // The sink detects the close while idle, so the next output uses a new connection.
    let mut lines = BufReader::new(server.accept().expect("it connects again").0).lines();
    sink.send(&[output(1000)]).expect("send does not block");
    assert_eq!(lines.next().expect("it comes").expect("it can be read"), "{\"number\":1000}");
    assert!(sink.flush(TIMEOUT));
    sink.close(Duration::ZERO);
    assert_eq!(sink.state(), ConnectionState::Closed);
    assert!(lines.next().is_none());
}

#[test]
fn flush_waits_for_outcome_callback() {
    let server = listener();
    let (release, gate) = channel::<()>();
    let gate = Mutex::new(gate);
    let reported = Arc::new(AtomicU64::new(0));
    let counted = reported.clone();
    let outcomes = move |outcomes: &[Outcome]| {
        gate.lock().expect("not poisoned").recv().expect("the test releases the hook");
        counted.fetch_add(outcomes.len() as u64, Ordering::AcqRel);
    };
    let sink = sink_with_hook(port(&server), Arc::new(outcomes));
    sink.send(&[output(0)]).expect("send does not block");
    let mut lines = BufReader::new(server.accept().expect("it connects").0).lines();
    assert!(lines.next().is_some_and(|line| line.is_ok()));
    assert!(!sink.flush(Duration::from_millis(50)));
    release.send(()).expect("it waits for that");
    assert!(sink.flush(TIMEOUT));
    assert_eq!(reported.load(Ordering::Acquire), 1);
}

#[test]
fn connect_timeout_fails_sink() {
    // No test server listens on 127.0.0.2, so the port stays closed there.
    let taken = listener();
    let port = port(&taken);
    let mut settings = settings(port);
    settings.of_connector.push(("host".into(), SettingValue::Text("127.0.0.2".into())));
    let kind = rarog_connectors::kind("tcp").expect("known connector kind");
    let planned = kind.sinks(&[settings], &ClientIdentity::of_run("t"), &mut Warnings::default());
    let mut setup = planned.expect("it can be planned").remove(0).setup;
    setup.set_connect_timeout(Some(Duration::from_millis(100)));
    let (told, states) = channel();
    let told = Mutex::new(told);
    let state = move |state: &ConnectionState| _ = told.lock().expect("not poisoned").send(state.clone());
    let hooks = SinkHooks {
        outcomes: Arc::new(|_| ()),
        state: Box::new(state),
        trouble: Box::new(|_| ()),
        incident: Arc::new(drop),
        notice: Arc::new(|_| ()),
    };
    let sink = setup.open(hooks).expect("it can be started");
    let failed = std::iter::from_fn(|| states.recv_timeout(TIMEOUT).ok()).find(ConnectionState::is_final);
    let Some(ConnectionState::Failed(ConnectionError::Unreachable(reason))) = failed else { panic!("{failed:?}") };
    assert!(reason.contains(&port.to_string()), "{reason}");
    assert!(sink.state().is_final() && !sink.wait_connected(Duration::ZERO));
}
