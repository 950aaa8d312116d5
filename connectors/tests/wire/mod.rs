//! Tests the MQTT source and sink against a scripted broker that reproduces rare behaviour.

mod broker;
mod closes;
mod deviations;
mod terms;

use broker::*;
use rarog_connectors::message::Outcome;
use rarog_connectors::mqtt::{
    LinkState, MqttConfig, MqttError, MqttSource, PacketPosition, SourceConfig, TakeoverEvidence,
};
use rarog_connectors::permit::{Permission, PermissionRequest, Permit, WAITING_FOR_OWNER};
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

#[test]
fn acks_are_sent_in_arrival_order() {
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    for id in [7, 3, 9, 4] {
        wire.publish(id, false, "x");
    }
    let receipts: Vec<_> = receive(&source, 4).iter().map(|message| message.receipt).collect();
    source.acknowledge([receipts[2], receipts[1]]);
    wire.assert_quiet();
    source.acknowledge([receipts[0]]);
    let order = [wire.read(), wire.read(), wire.read()].map(|packet| packet.acknowledged());
    assert_eq!(order, [7, 3, 9]);
    wire.assert_quiet();
    source.acknowledge(receipts);
    assert_eq!(wire.read().acknowledged(), 4);
    wire.assert_quiet();
}

#[test]
fn idle_broker_counts_as_waiting_for_acks() {
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    for id in 1..=8 {
        wire.publish(id, false, "x");
    }
    let messages = receive(&source, 8);
    let deadline = Instant::now() + TIMEOUT;
    while !source.is_waited_for() {
        assert!(Instant::now() < deadline, "the stall was not detected");
        std::thread::yield_now();
    }
    source.acknowledge(messages.iter().map(|message| message.receipt));
    assert!(!source.is_waited_for());
}

#[test]
fn stale_acks_are_not_sent_after_reconnect() {
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    wire.publish(1, false, "a");
    wire.publish(2, false, "b");
    let messages = receive(&source, 2);
    drop(wire);
    let mut wire = Wire::accept(&listener, true, 10, true);
    source.acknowledge(messages.iter().map(|message| message.receipt));
    wire.assert_quiet();
    wire.publish(2, true, "b");
    wire.publish(1, false, "c"); // the id is free again
    assert_eq!(wire.read().acknowledged(), 2);
    let next = receive(&source, 1);
    let generation = next[0].position.map(|position| PacketPosition::from(position).generation);
    assert_eq!((&next[0].payload[..], generation), (b"c".as_slice(), Some(2)));
    source.acknowledge([next[0].receipt]);
    assert_eq!(wire.read().acknowledged(), 1);
    assert_eq!(source.counters().recognised, 1);
}

#[test]
fn same_connection_redelivery_is_deduplicated() {
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    for dup in [false, true, true] {
        wire.publish(1, dup, "a");
        wire.publish(2, dup, "b");
    }
    wire.publish(3, false, "c");
    let messages = receive(&source, 3);
    assert!(messages.iter().map(|message| &message.payload[..]).eq([b"a", b"b", b"c"]));
    source.acknowledge(messages.iter().map(|message| message.receipt));
    assert_eq!([wire.read(), wire.read(), wire.read()].map(|packet| packet.acknowledged()), [1, 2, 3]);
    wire.assert_quiet();
    assert_eq!(source.counters().recognised, 4);
}

#[test]
fn messages_before_disconnect_are_delivered() {
    let (listener, config) = listen();
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    let packet = |text: u8| [PUBLISH << 4, 5, 0, 1, b't', 0, text];
    let all: Vec<u8> = (0..50).flat_map(packet).collect();
    wire.0.write_all(&[all.as_slice(), &[DISCONNECT << 4, 2, 0x8B, 0]].concat()).expect("the connection is open");
    drop(wire);
    let messages = receive(&source, 50);
    assert!(messages.iter().map(|message| message.payload[0]).eq(0..50));
}

#[test]
fn second_takeover_fails_source() {
    let (listener, config) = listen();
    let source = source(config);
    for _ in 0..2 {
        assert!(!source.state().is_final());
        let mut wire = Wire::accept(&listener, true, 10, true);
        wire.write(DISCONNECT, 0, &[SESSION_TAKEN_OVER, 0]);
    }
    let deadline = Instant::now() + TIMEOUT;
    while !source.state().is_final() {
        assert!(Instant::now() < deadline);
        drop(source.receive(1, Duration::from_millis(20)));
    }
    let expected = MqttError::TakenOver { client_id: "client".into(), evidence: TakeoverEvidence::Reported };
    assert_eq!(source.state(), LinkState::Failed(expected));
}

#[test]
fn retries_only_rejected_publishes() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    let mut wire = Wire::accept(&listener, false, 10, false);
    send(&sink, &["a", "b"]);
    let [(first, _), (second, _)]: [_; 2] = read_published(&mut wire, 2).try_into().expect("two were read");
    wire.acknowledge(first, NOT_AUTHORIZED);
    wire.acknowledge(second, NO_MATCHING_SUBSCRIBERS);
    assert!(matches!(outcomes.recv_timeout(TIMEOUT), Ok(Outcome::Confirmed { tag: 1, .. })));
    for _ in 0..2 {
        let (id, text) = wire.read().published();
        assert_eq!(text, "a");
        wire.acknowledge(id, NOT_AUTHORIZED);
    }
    let Ok(Outcome::Failed(failure)) = outcomes.recv_timeout(TIMEOUT) else { panic!("it has failed") };
    assert!(failure.reason.contains("NotAuthorized"), "{}", failure.reason);
    assert_eq!((failure.output.tag, &failure.output.payload[..]), (0, b"a".as_slice()));
    assert!(sink.flush(TIMEOUT));
}

#[test]
fn resends_unconfirmed_outputs_after_reconnect() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    let mut wire = Wire::accept(&listener, false, 4, false);
    send(&sink, &["a", "b", "c", "d", "e"]);
    assert_eq!(read_published(&mut wire, 4), published(&[(1, "a"), (2, "b"), (3, "c"), (4, "d")]));
    wire.assert_quiet(); // the Receive Maximum
    wire.acknowledge(2, 0);
    assert!(matches!(outcomes.recv_timeout(TIMEOUT), Ok(Outcome::Confirmed { tag: 1, .. })));
    drop(wire);
    let mut wire = Wire::accept(&listener, false, 4, false);
    let again = read_published(&mut wire, 4);
    assert_eq!(again, published(&[(1, "a"), (2, "c"), (3, "d"), (4, "e")]));
    for (id, _) in again {
        wire.acknowledge(id, 0);
    }
    assert!(sink.flush(TIMEOUT));
    let tags: Vec<u64> = outcomes
        .try_iter()
        .map(|outcome| match outcome {
            Outcome::Confirmed { tag, .. } => tag,
            Outcome::Failed(failure) => panic!("{failure:?}"),
        })
        .collect();
    assert_eq!(tags, [0, 2, 3, 4]);
}

#[test]
fn out_of_order_acks_do_not_stall() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    let mut wire = Wire::accept(&listener, false, 2, false);
    send(&sink, &["a", "b", "c"]);
    read_published(&mut wire, 2);
    wire.acknowledge(2, 0);
    assert!(matches!(outcomes.recv_timeout(TIMEOUT), Ok(Outcome::Confirmed { tag: 1, .. })));
    assert_eq!(read_published(&mut wire, 1), published(&[(3, "c")]));
    wire.acknowledge(1, NOT_AUTHORIZED);
    assert_eq!(read_published(&mut wire, 1), published(&[(4, "a")]));
    wire.acknowledge(4, 0);
    wire.acknowledge(3, 0);
    assert!(sink.flush(TIMEOUT));
    assert_eq!(sink.counters().failed, 0);
}

#[test]
fn unknown_puback_confirms_nothing() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    let mut wire = Wire::accept(&listener, false, 2, false);
    send(&sink, &["a"]);
    read_published(&mut wire, 1);
    wire.acknowledge(7, 0);
    let mut wire = Wire::accept(&listener, false, 2, false);
    assert_eq!(read_published(&mut wire, 1), published(&[(1, "a")]));
    assert!(matches!(outcomes.try_recv(), Err(std::sync::mpsc::TryRecvError::Empty)));
}

#[test]
fn reconnects_after_ping_timeout() {
    let (listener, _source, mut wire) = small_source(false);
    assert_eq!(wire.read().kind, PINGREQ);
    Wire::accept(&listener, true, 10, true);
}

#[test]
fn sink_fills_receive_maximum() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    let mut wire = Wire::accept(&listener, false, 100, false);
    let texts: Vec<String> = (0..150).map(|number: u8| number.to_string()).collect();
    send(&sink, &texts.iter().map(String::as_str).collect::<Vec<_>>());
    let first = read_published(&mut wire, 100);
    wire.assert_quiet(); // the Receive Maximum
    for (id, _) in &first {
        wire.acknowledge(*id, 0);
    }
    let rest = read_published(&mut wire, 50);
    for (id, _) in &rest {
        wire.acknowledge(*id, 0);
    }
    assert!(first.iter().chain(&rest).map(|(id, _)| *id).eq(1..=150));
    assert!(first.iter().chain(&rest).map(|(_, text)| text).eq(&texts));
    assert!(sink.flush(TIMEOUT));
    let tag = |outcome| if let Outcome::Confirmed { tag, .. } = outcome { tag } else { panic!("{outcome:?}") };
    assert!(outcomes.try_iter().map(tag).eq(0..150));
    assert_eq!(sink.counters().connections, 1);
}

/// Starts a source with a state callback, and returns it with the broker's listener.
fn watched(hook: impl Fn(&LinkState) + Send + Sync + 'static) -> (TcpListener, MqttSource) {
    let (listener, config) = listen();
    let source = MqttSource::start(SourceConfig::new(config, vec!["t".into()]), || {}, Some(Box::new(hook)));
    (listener, source.expect("the configuration is valid"))
}

#[test]
fn callback_can_close_own_connection() {
    let own = Arc::new(OnceLock::<MqttSource>::new());
    let of_hook = own.clone();
    let (sender, closed) = channel();
    let (listener, source) = watched(move |state| {
        if matches!(state, LinkState::Disconnected { .. }) {
            sender.send(of_hook.wait().close(TIMEOUT)).expect("the test waits");
        }
    });
    assert!(own.set(source).is_ok());
    drop(Wire::accept(&listener, false, 10, true));
    assert_eq!(closed.recv_timeout(TIMEOUT / 2), Ok(LinkState::Closed));
}

#[test]
fn callback_panic_is_isolated() {
    let (listener, failing) = watched(|state| panic!("on purpose: {state:?}"));
    let (other_listener, config) = listen();
    let other = source(config);
    let mut wire = Wire::accept(&other_listener, false, 10, true);
    drop(Wire::accept(&listener, false, 10, true));
    wait_for("the end", || failing.state().is_final());
    assert!(matches!(failing.state(), LinkState::Failed(MqttError::Thread(_))), "{:?}", failing.state());
    assert!(matches!(failing.receive(1, TIMEOUT), Err(MqttError::Thread(_))));
    wire.publish(1, false, "a");
    assert_eq!(receive(&other, 1).len(), 1);
}

/// Connects a source with a tiny inbox and a 5 s keep-alive.
fn small_source(session_present: bool) -> (TcpListener, MqttSource, Wire) {
    let (listener, config) = listen();
    let mqtt = MqttConfig { keep_alive: Duration::from_secs(5), ..config };
    let config = SourceConfig { inbox_limit_bytes: 1000, ..SourceConfig::new(mqtt, vec!["t".into()]) };
    let source = MqttSource::start(config, || {}, None).expect("the configuration is valid");
    let wire = Wire::accept(&listener, session_present, 10, true);
    (listener, source, wire)
}

/// A text that fills the inbox of a small source, and its reserve.
fn text(number: u16) -> String {
    format!("{number:1300}")
}

#[test]
fn full_inbox_keeps_pinging_and_refetches() {
    const COUNT: u16 = 30;
    let (listener, source, mut wire) = small_source(false);
    for id in 1..=COUNT {
        wire.publish(id, false, &text(id));
    }
    // Leave the inbox full for more than two keep-alive intervals.
    for _ in 0..2 {
        assert_eq!(wire.read().kind, PINGREQ);
        wire.write(PINGRESP, 0, &[]);
    }
    let counters = source.counters();
    assert!(counters.waiting == 1 && counters.passed_over > 0, "{counters:?}");
    let mut messages = receive(&source, counters.waiting as usize);
    assert_eq!(wire.read().kind, DISCONNECT);
    drop(wire);
    // None was acknowledged, so all are redelivered. Those already received are deduplicated.
    let mut wire = Wire::accept(&listener, true, 10, true);
    for id in 1..=COUNT {
        wire.publish(id, true, &text(id));
    }
    let rest = usize::from(COUNT) - messages.len();
    messages.extend(receive(&source, rest));
    let payloads: Vec<String> = messages.iter().map(|m| String::from_utf8_lossy(&m.payload).into_owned()).collect();
    assert!(payloads.into_iter().eq((1..=COUNT).map(text)), "once each, in order");
    source.acknowledge(messages.iter().map(|message| message.receipt));
    assert!((1..=COUNT).all(|id| wire.read().acknowledged() == id));
    assert!(matches!(source.state(), LinkState::Connected { .. }) && source.counters().lost == 0);
}

#[test]
fn dropped_qos_0_messages_are_reported() {
    const COUNT: u16 = 30;
    let (_listener, source, mut wire) = small_source(false);
    let (sender, losses) = channel();
    source.on_loss(move |lost| _ = sender.send(lost));
    for id in 1..=COUNT {
        let body = [b"\0\x01t\0", text(id).as_bytes()].concat();
        wire.write(PUBLISH, 0, &body);
    }
    assert_eq!(wire.read().kind, PINGREQ);
    assert_eq!(losses.recv_timeout(TIMEOUT), Ok(1));
    // After the ping, reading pauses again, so the unread messages are not lost.
    let mut received = 0;
    let deadline = Instant::now() + TIMEOUT;
    while received + source.counters().lost < u64::from(COUNT) {
        assert!(Instant::now() < deadline, "{received} received, {:?}", source.counters());
        received += source.receive(10, Duration::from_millis(20)).expect("the source runs").len() as u64;
    }
    let counters = source.counters();
    assert!((1..4).contains(&counters.lost) && counters.passed_over == 0, "{counters:?}");
}

/// A permit that returns these answers in order, then repeats the last. It signals each request.
struct Scripted {
    answers: Mutex<VecDeque<Permission>>,
    asked: Mutex<Sender<()>>,
}

impl Permit for Scripted {
    fn ask(&self) -> PermissionRequest {
        let mut answers = self.answers.lock().expect("no test panics within");
        let answer = match answers.len() {
            1 => answers[0],
            _ => answers.pop_front().expect("a script has an answer"),
        };
        _ = self.asked.lock().expect("no test panics within").send(());
        Box::pin(async move { answer })
    }
}

fn permitted(config: MqttConfig, answers: &[Permission]) -> (MqttConfig, Receiver<()>) {
    let (sender, asked) = channel();
    let answers = Mutex::new(answers.iter().copied().collect());
    let permit = Scripted { answers, asked: Mutex::new(sender) };
    (MqttConfig { permit: Some(Arc::new(permit)), ..config }, asked)
}

fn superseded() -> LinkState {
    LinkState::Failed(MqttError::Superseded { client_id: "client".into() })
}

/// Accepts a connection and reads CONNECT without responding.
fn accept_only(listener: &TcpListener) -> Wire {
    let (stream, _) = listener.accept().expect("the client connects");
    let mut wire = Wire(stream);
    assert_eq!(wire.read().kind, CONNECT);
    wire
}

/// Asserts that the client closed the connection without sending a packet.
fn assert_closed(wire: &mut Wire) {
    wire.0.set_read_timeout(Some(TIMEOUT)).expect("the time is not zero");
    let read = wire.0.read(&mut [0]);
    assert!(matches!(&read, Ok(0)) || read.is_err_and(|e| e.kind() == ErrorKind::ConnectionReset));
}

#[test]
fn connect_requires_permit() {
    use Permission::{Denied, Unknown};
    let (listener, config) = listen();
    listener.set_nonblocking(true).expect("it is a socket");
    let (config, asked) = permitted(config, &[Unknown, Unknown, Denied]);
    let (sink, _outcomes) = sink(config);
    asked.recv_timeout(TIMEOUT).expect("it is asked");
    let waiting = LinkState::Disconnected { reason: WAITING_FOR_OWNER.into() };
    wait_for("the waiting state", || sink.state() == waiting || sink.state().is_final());
    wait_for("it ends", || sink.state().is_final());
    assert_eq!(sink.state(), superseded());
    assert_eq!(asked.try_iter().count(), 2, "three requests in total");
    assert_eq!(listener.accept().expect_err("no connection was made").kind(), ErrorKind::WouldBlock);
}

#[test]
fn permit_is_rechecked_after_connack() {
    use Permission::{Granted, Unknown};
    for is_source in [true, false] {
        let (listener, config) = listen();
        let (config, asked) = permitted(config, &[Granted, Unknown, Granted]);
        let mut ends = (None, None);
        if is_source {
            ends.0 = Some(source(config));
        } else {
            let (sink, outcomes) = sink(config);
            send(&sink, &["a"]);
            ends.1 = Some((sink, outcomes));
        }
        let mut wire = accept_only(&listener);
        assert_eq!(asked.try_iter().count(), 1);
        wire.write(2, 0, &[0, 0, 3, 0x21, 0, 10]);
        assert_closed(&mut wire);
        let mut wire = Wire::accept(&listener, true, 10, is_source);
        match ends {
            (Some(source), _) => {
                source.wait_connected(TIMEOUT).expect("it is subscribed");
                wire.publish(1, false, "x");
                let messages = receive(&source, 1);
                source.acknowledge([messages[0].receipt]);
                assert_eq!(wire.read().acknowledged(), 1);
            }
            (None, Some((sink, _outcomes))) => {
                assert_eq!(wire.read().published(), (1, "a".into()));
                wire.acknowledge(1, 0);
                assert!(sink.flush(TIMEOUT));
            }
            (None, None) => unreachable!("one of them was started"),
        }
    }
}

#[test]
fn permit_request_times_out() {
    struct Silent;
    impl Permit for Silent {
        fn ask(&self) -> PermissionRequest {
            Box::pin(std::future::pending())
        }
    }
    let (listener, config) = listen();
    let (sink, _outcomes) = sink(MqttConfig { permit: Some(Arc::new(Silent)), ..config });
    let waiting = LinkState::Disconnected { reason: WAITING_FOR_OWNER.into() };
    wait_for("a timeout counts as Unknown", || sink.state() == waiting);
    drop(listener);
}

#[test]
fn permit_overrides_takeover_detection() {
    use Permission::{Denied, Granted};
    let (listener, config) = listen();
    // Two grants for each of the three connections, then a denial.
    let (config, asked) = permitted(config, &[[Granted; 6].as_slice(), &[Denied]].concat());
    let source = source(config);
    for _ in 0..3 {
        let mut wire = Wire::accept(&listener, true, 10, true);
        wire.write(DISCONNECT, 0, &[SESSION_TAKEN_OVER, 0]);
    }
    wait_for("it ends", || source.state().is_final());
    assert_eq!(source.state(), superseded());
    assert_eq!(asked.try_iter().count(), 7);
}
