//! Brokers that behave like RabbitMQ and NATS: renumbered and delayed redeliveries, few messages in flight, no shared
//! subscriptions, no MQTT 5.

use crate::wire::broker::*;
use rarog_connectors::message::{Message, Outcome, Output, SendOptions};
use rarog_connectors::mqtt::{
    EchoConfig, LinkState, MqttConfig, MqttError, MqttSink, MqttSource, Protocol, SinkConfig, SourceConfig,
};
use std::net::TcpListener;
use std::sync::mpsc::channel;

/// The CONNACK of a resumed MQTT 5 session with Shared Subscription Available = 0.
const WITHOUT_SHARING: [u8; 5] = [1, 0, 2, 0x2A, 0];
const CONNACK_311: [u8; 2] = [0, 0];

fn answer_connect(listener: &TcpListener, connack: &[u8]) -> Wire {
    let mut wire = Wire(listener.accept().expect("the client connects").0);
    assert_eq!(wire.read().kind, CONNECT);
    wire.write(CONNACK, 0, connack);
    wire
}

fn payloads(messages: &[Message]) -> String {
    messages.iter().map(|message| String::from_utf8_lossy(&message.payload)).collect()
}

#[test]
fn renumbered_redeliveries_are_deduplicated_with_a_warning() {
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let source = source(config);
    let mut wire = Wire::accept(&listener, false, 10, true);
    for (id, payload) in (1..).zip(["a", "b", "c"]) {
        wire.publish(id, false, payload);
    }
    let messages = receive(&source, 3);
    source.acknowledge([messages[0].receipt, messages[1].receipt]);
    assert_eq!([wire.read().acknowledged(), wire.read().acknowledged()], [1, 2]);
    drop(wire);
    let mut wire = Wire::accept(&listener, true, 10, true);
    for (id, payload) in (1..).zip(["b", "c", "d"]) {
        wire.publish(id, true, payload);
    }
    assert_eq!(payloads(&receive(&source, 1)), "d");
    assert_eq!(wire.read().acknowledged(), 1);
    source.acknowledge([messages[2].receipt]);
    assert_eq!(wire.read().acknowledged(), 2);
    let notices: Vec<_> = notices.try_iter().collect();
    assert!(notices.len() == 1 && notices[0].contains("under new packet ids"), "{notices:?}");
}

#[test]
fn renumbering_keeps_identical_payloads_after_checkpoint() {
    let (listener, config) = listen();
    let first = source(config.clone());
    let mut wire = Wire::accept(&listener, false, 10, true);
    for id in 1..=3 {
        wire.publish(id, false, "x");
    }
    let seen = first.seen(receive(&first, 3)[2].receipt);
    drop(first);
    let (config, notices) = with_notices(config);
    let config = SourceConfig { seen, ..SourceConfig::new(config, ["t".into()]) };
    let second = MqttSource::start(config, || {}, None).expect("the configuration is valid");
    let mut wire = answer_connect(&listener, &WITHOUT_SHARING);
    for id in 1..=2 {
        wire.publish(id, true, "x");
    }
    assert_eq!(payloads(&receive(&second, 2)), "xx");
    assert!(notices.recv_timeout(TIMEOUT).expect("it warns").contains("another rarog-id"));
}

#[test]
fn redelivery_after_newer_messages_is_reported() {
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let source = source(config);
    let mut wire = Wire::accept(&listener, true, 10, true);
    wire.publish(8, false, "b");
    wire.publish(7, true, "a");
    assert_eq!(payloads(&receive(&source, 2)), "ba");
    assert!(notices.recv_timeout(TIMEOUT).expect("it warns").contains("ack_wait"));
}

#[test]
fn unsupported_mqtt_5_suggests_311() {
    const UNACCEPTABLE_VERSION_311: &[u8] = &[0, 1];
    const UNSUPPORTED_VERSION: &[u8] = &[0, 0x84, 0];
    for connack in [None, Some(UNACCEPTABLE_VERSION_311), Some(UNSUPPORTED_VERSION)] {
        let (listener, config) = listen();
        let source = source(config);
        let mut wire = Wire(listener.accept().expect("the client connects").0);
        assert_eq!(wire.read().kind, CONNECT);
        if let Some(connack) = &connack {
            wire.write(CONNACK, 0, connack);
        }
        drop(wire);
        wait_for("the attempt fails", || source.state() != LinkState::Connecting);
        let state = source.state();
        let has_advice =
            matches!(&state, LinkState::Disconnected { reason } if reason.contains(r#"protocol: "3.1.1""#));
        assert!(has_advice, "{connack:?}: {state:?}");
    }
}

fn sharing_source(config: MqttConfig) -> MqttSource {
    MqttSource::start(SourceConfig::new(config, ["$share/g/t".into()]), || {}, None).expect("it is valid")
}

fn assert_fails_for_sharing(source: &MqttSource) {
    let error = source.wait_connected(TIMEOUT).expect_err("it would receive nothing");
    assert_eq!(error, MqttError::NoSharedSubscriptions { filter: "$share/g/t".into() });
    assert!(error.to_string().contains("use workers"));
}

#[test]
fn unsupported_shared_subscription_fails() {
    let (listener, config) = listen();
    let source = sharing_source(config);
    let mut wire = answer_connect(&listener, &WITHOUT_SHARING);
    assert_fails_for_sharing(&source);
    assert_eq!(wire.read_unless_closed(), None, "it must not subscribe");
}

#[test]
fn shared_subscriptions_are_probed_with_protocol_311() {
    for is_supported in [Some(true), Some(false), None] {
        let (listener, config) = listen();
        let (config, notices) = with_notices(MqttConfig { protocol: Protocol::V311, ..config });
        let source = sharing_source(config);
        let mut wire = answer_connect(&listener, &CONNACK_311);
        let mut probe = answer_connect(&listener, &CONNACK_311);
        let subscribe = probe.read();
        probe.write(SUBACK, 0, &[subscribe.body[0], subscribe.body[1], 0]);
        let plain = probe.read();
        let literal = probe.read();
        assert!(plain.body[2..].starts_with(b"rarog/marker/") && literal.body[2..].starts_with(b"$share/"));
        if let Some(is_supported) = is_supported {
            probe.write(PUBLISH, 0, if is_supported { &plain.body } else { &literal.body });
        }
        drop(probe);
        match is_supported {
            Some(false) => assert_fails_for_sharing(&source),
            _ => assert_eq!(wire.read().kind, SUBSCRIBE),
        }
        assert_eq!(notices.try_iter().any(|notice| notice.contains("cannot tell")), is_supported.is_none());
    }
}

/// Sends the echo of the output with this tag.
fn echo(wire: &mut Wire, packet_id: u8, tag: u8) {
    let property = [b"\x26\0\x0ararog-echo\0\x08client ".as_slice(), &[b'0' + tag]].concat();
    let body = [b"\0\x01o\0".as_slice(), &[packet_id, property.len() as u8], &property].concat();
    wire.write(PUBLISH, 0b1010, &body);
}

#[test]
fn exactly_once_catches_up_with_one_echo_in_flight() {
    let (listener, config) = listen();
    let (config, notices) = with_notices(config);
    let output = |tag: u64| {
        let payload = format!("output {tag}").into();
        let options = SendOptions::default();
        (Output { topic: "o".into(), payload, rarog_id: "id".into(), options, tag, metadata: None }, true)
    };
    let client_id = "echo".into();
    let filters = vec!["o".into()];
    let of_echo = EchoConfig { client_id, filters, unwanted: Vec::new(), session_expiry: TIMEOUT };
    let config =
        SinkConfig { echo: Some(of_echo), taken_over: (1..=3).map(output).collect(), ..SinkConfig::new(config) };
    let (sender, outcomes) = channel();
    let report = move |list: &[Outcome]| {
        for outcome in list {
            _ = sender.send(outcome.clone());
        }
    };
    let sink = MqttSink::start(config, report, None).expect("the configuration is valid");
    let mut publisher = Wire::accept(&listener, false, 10, false);
    let mut echoes = Wire::accept(&listener, true, 10, true);
    let marker = echoes.read();

    echo(&mut echoes, 1, 0);
    assert_eq!(echoes.read().acknowledged(), 1, "no checkpoint has this output");
    echo(&mut echoes, 2, 1);
    assert!(matches!(outcomes.recv_timeout(TIMEOUT), Ok(Outcome::Confirmed { tag: 1, .. })));
    echoes.assert_quiet();
    sink.forget(&[1]);
    assert_eq!(echoes.read().acknowledged(), 2);
    assert!(matches!(notices.try_recv(), Err(std::sync::mpsc::TryRecvError::Empty)));

    echo(&mut echoes, 3, 2);
    sink.end_checkpoints();
    assert_eq!(echoes.read().acknowledged(), 3);
    assert!(notices.recv_timeout(TIMEOUT).expect("it warns").contains("mqtt.prefetch"));
    echoes.write(PUBLISH, marker.flags, &marker.body);
    assert!(publisher.read().body.ends_with(b"output 3"));
}
