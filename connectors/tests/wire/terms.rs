//! Broker capabilities, request size limits and rate limits.

use crate::wire::broker::*;
use rarog_connectors::message::{Outcome, Output};
use rarog_connectors::mqtt::{LinkState, MqttSource, PublishOptions, Qos, SourceConfig};
use std::io::{ErrorKind, Read};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

const CONNECTION_RATE_EXCEEDED: u8 = 0x9F;

/// Accepts a connection with these properties in the CONNACK.
fn accept(listener: &TcpListener, properties: &[u8]) -> Wire {
    let (stream, _) = listener.accept().expect("the client connects");
    let mut wire = Wire(stream);
    assert_eq!(wire.read().kind, CONNECT);
    wire.write(CONNACK, 0, &[&[0, 0, properties.len() as u8], properties].concat());
    wire
}

/// Returns the filters of a SUBSCRIBE.
fn filters(subscribe: &Packet) -> Vec<String> {
    assert_eq!((subscribe.kind, subscribe.body[2]), (SUBSCRIBE, 0));
    let mut filters = Vec::new();
    let mut rest = &subscribe.body[3..];
    while let [high, low, more @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        filters.push(String::from_utf8_lossy(&more[..length]).into_owned());
        rest = &more[length + 1..];
    }
    filters
}

#[test]
fn downgrades_unsupported_qos_and_retain() {
    const MAXIMUM_QOS_0_AND_NO_RETAIN: [u8; 4] = [0x24, 0, 0x25, 0];
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let (sink, outcomes) = sink(config);
    for tag in 0..2 {
        let output = Output {
            topic: "o".into(),
            payload: "a".into(),
            rarog_id: "".into(),
            options: PublishOptions { qos: Qos::AtLeastOnce, retain: true }.into(),
            tag,
            metadata: None,
        };
        sink.send(&output).expect("there is room");
    }
    let mut wire = accept(&listener, &MAXIMUM_QOS_0_AND_NO_RETAIN);
    for _ in 0..2 {
        let publish = wire.read();
        assert_eq!((publish.kind, publish.flags), (PUBLISH, 0));
    }
    assert!(sink.flush(TIMEOUT));
    assert!(outcomes.try_iter().all(|outcome| matches!(outcome, Outcome::Confirmed { .. })));
    let notices: Vec<_> = notices.try_iter().collect();
    assert!(notices.len() == 2 && notices[0].contains("QoS 0") && notices[1].contains("retained"), "{notices:?}");
}

#[test]
fn batches_subscriptions_and_reports_downgrade_once() {
    const COUNT: usize = 100;
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let topics: Vec<String> = (0..COUNT).map(|number| format!("t/{number}")).collect();
    let source = MqttSource::start(SourceConfig::new(config, topics.clone()), || {}, None).expect("it is valid");
    for _ in 0..2 {
        let mut wire = accept(&listener, &[]);
        let mut asked = Vec::new();
        while asked.len() < COUNT {
            assert!(!matches!(source.state(), LinkState::Connected { .. }), "only {asked:?}");
            let subscribe = wire.read();
            let filters = filters(&subscribe);
            assert!(filters.len() <= 8, "{filters:?}");
            let granted: Vec<u8> = filters.iter().map(|filter| u8::from(filter != "t/42")).collect();
            wire.write(SUBACK, 0, &[&[subscribe.body[0], subscribe.body[1], 0], granted.as_slice()].concat());
            asked.extend(filters);
        }
        assert_eq!(asked, topics);
        wait_for("it is subscribed", || matches!(source.state(), LinkState::Connected { .. }));
        drop(wire);
        wait_for("it notices the end", || !matches!(source.state(), LinkState::Connected { .. }));
    }
    let notices: Vec<_> = notices.try_iter().collect();
    // This broker keeps no session, so the second connection subscribes again.
    let [granted, lost] = &notices[..] else { panic!("{notices:?}") };
    assert!(granted.contains("QoS 0 for t/42") && lost.contains("has lost the session"), "{notices:?}");
}

#[test]
fn reports_shortened_session_expiry() {
    const SESSION_EXPIRY_5_S: [u8; 5] = [0x11, 0, 0, 0, 5];
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let _source = source(config);
    let _wire = accept(&listener, &SESSION_EXPIRY_5_S);
    let notice = notices.recv_timeout(TIMEOUT).expect("a notice is reported");
    assert!(notice.contains("for 5 s instead of the requested 3600 s"), "{notice}");
}

#[test]
fn zero_keep_alive_does_not_flood_pings() {
    const SERVER_KEEP_ALIVE_0: [u8; 3] = [0x13, 0, 0];
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = accept(&listener, &SERVER_KEEP_ALIVE_0);
    let mut pings = 0;
    let subscribe = loop {
        match wire.read() {
            packet if packet.kind == SUBSCRIBE => break packet,
            packet => assert_eq!(packet.kind, PINGREQ),
        }
        pings += 1;
    };
    wire.write(SUBACK, 0, &[subscribe.body[0], subscribe.body[1], 0, 1]);
    while let Some(packet) = wire.read_within(Duration::from_millis(200)) {
        assert_eq!(packet.kind, PINGREQ);
        pings += 1;
    }
    assert!(pings <= 1, "{pings} pings");
    wire.publish(1, false, "x");
    assert_eq!(receive(&source, 1).len(), 1);
}

#[test]
fn respects_connect_rate_limit() {
    const INTERVAL: Duration = Duration::from_secs(1);
    let (listener, config) = listen();
    let (sink, _outcomes) = sink(config);
    let broker = thread::spawn(move || {
        let mut last = None::<Instant>;
        let mut accepted = 0;
        while accepted < 3 {
            let (stream, _) = listener.accept().expect("the client connects");
            let mut wire = Wire(stream);
            assert_eq!(wire.read().kind, CONNECT);
            let is_early = last.replace(Instant::now()).is_some_and(|last| last.elapsed() < INTERVAL);
            wire.write(CONNACK, 0, &[0, if is_early { CONNECTION_RATE_EXCEEDED } else { 0 }, 0]);
            // Accepted or not, the connection ends here.
            accepted += u32::from(!is_early);
        }
    });
    wait_for("it is accepted again and again", || broker.is_finished());
    broker.join().expect("the broker does not panic");
    assert!(!sink.state().is_final());
}

#[test]
fn waits_for_slow_connack() {
    let (listener, config) = listen();
    let (sink, _outcomes) = sink(config);
    let (stream, _) = listener.accept().expect("the client connects");
    let mut wire = Wire(stream);
    assert_eq!(wire.read().kind, CONNECT);
    // After a few seconds the client opens a reachability probe, which it closes immediately.
    let (probe, _) = listener.accept().expect("the connection is not given up");
    assert!(Wire(probe).read_unless_closed().is_none());
    // For four more seconds, the client neither disconnects nor sends anything.
    wire.0.set_read_timeout(Some(Duration::from_secs(4))).expect("it is a socket");
    let silence = wire.0.read(&mut [0]).expect_err("it waits");
    assert!(matches!(silence.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{silence}");
    wire.write(CONNACK, 0, &[0, 0, 0]);
    sink.wait_connected(TIMEOUT).expect("it is connected");
    assert_eq!(sink.counters().connections, 1);
}
