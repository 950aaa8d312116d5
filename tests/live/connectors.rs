//! The MQTT source and sink against a real broker, with the C client as publisher and observer.

use bytes::Bytes;
use rarog_connectors::client_identity::SuccessorCheck;
use rarog_connectors::message::{Message, Outcome, Output, Receipt, SendOptions};
use rarog_connectors::mqtt::{
    Address, LinkState, MqttConfig, MqttError, MqttSink, MqttSource, Protocol, SinkConfig, SourceConfig,
    TakeoverEvidence, forget,
};
use rarog_testkit::{Broker, Observer, Publisher, Scratch, Settings, assert_fails};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);

fn config(broker: &Broker, client_id: &str) -> MqttConfig {
    MqttConfig::new(Address::new("127.0.0.1", broker.port()), client_id)
}

fn source_config(broker: &Broker, client_id: &str) -> SourceConfig {
    SourceConfig::new(config(broker, client_id), vec!["in/#".into()])
}

fn source_with(config: SourceConfig) -> MqttSource {
    let source = MqttSource::start(config, || {}, None).expect("the configuration is valid");
    source.wait_connected(TIMEOUT).expect("the broker is there");
    source
}

fn source(broker: &Broker, client_id: &str) -> MqttSource {
    source_with(source_config(broker, client_id))
}

/// Starts a source that uses MQTT 3.1.1.
fn v311_source(broker: &Broker, client_id: &str) -> MqttSource {
    let mqtt = MqttConfig { protocol: Protocol::V311, ..config(broker, client_id) };
    source_with(SourceConfig::new(mqtt, vec!["in/#".into()]))
}

/// Receives until there are `count` messages.
fn receive(source: &MqttSource, count: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    while messages.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} messages came", messages.len());
        messages.extend(source.receive(count - messages.len(), Duration::from_millis(100)).expect("the source runs"));
    }
    messages
}

/// Asserts that no more messages arrive.
fn assert_quiet(source: &MqttSource) {
    let more = source.receive(10, Duration::from_millis(200)).expect("the source runs");
    assert!(more.is_empty(), "unexpected: {more:?}");
}

fn acknowledge(source: &MqttSource, messages: &[Message]) {
    source.acknowledge(messages.iter().map(|message| message.receipt));
}

/// Polls until `done` holds.
fn wait(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[derive(Default, Clone)]
struct Outcomes(Arc<Mutex<Vec<Outcome>>>);

impl Outcomes {
    fn hook(&self) -> impl FnMut(&[Outcome]) + Send + 'static {
        let list = self.0.clone();
        move |outcomes| list.lock().expect("no test panics in it").extend_from_slice(outcomes)
    }

    fn get(&self) -> Vec<Outcome> {
        self.0.lock().expect("no test panics in it").clone()
    }

    fn confirmed(&self) -> Vec<u64> {
        let tag = |outcome: &Outcome| match outcome {
            Outcome::Confirmed { tag, .. } => Some(*tag),
            Outcome::Failed(_) => None,
        };
        self.get().iter().filter_map(tag).collect()
    }
}

fn sink(broker: &Broker, client_id: &str, outcomes: &Outcomes) -> MqttSink {
    let config = SinkConfig::new(config(broker, client_id));
    MqttSink::start(config, outcomes.hook(), None).expect("the configuration is valid")
}

fn output(number: u64) -> Output {
    Output {
        topic: "out/x".into(),
        payload: Bytes::from(number.to_string()),
        rarog_id: format!("id-{number}").into(),
        options: SendOptions::default(),
        tag: number,
        metadata: None,
    }
}

fn publish_numbers(broker: &Broker, topic: &str, numbers: std::ops::Range<u64>) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for number in numbers {
        publisher.publish(topic, 1, number.to_string());
    }
    publisher.finish();
}

fn number(payload: &[u8]) -> u64 {
    std::str::from_utf8(payload).expect("text").parse().expect("a number")
}

#[needs(Mosquitto)]
#[test]
fn source_to_sink_delivers_once_in_order() {
    const COUNT: u64 = 20_000;
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let source = source(&broker, "src");
    let outcomes = Outcomes::default();
    let sink = sink(&broker, "out", &outcomes);
    let load = std::thread::spawn({
        let uri = broker.uri();
        move || {
            let mut publisher = Publisher::connect(&uri, "load");
            for number in 0..COUNT {
                publisher.publish("in/a", 1, number.to_string());
            }
            publisher.finish();
        }
    });
    let mut waiting: BTreeMap<u64, Receipt> = BTreeMap::new();
    let mut next = 0;
    let mut done = 0;
    while done < COUNT {
        for message in source.receive(1000, Duration::from_millis(5)).expect("the source runs") {
            assert_eq!((number(&message.payload), &*message.topic), (next, "in/a"));
            waiting.insert(next, message.receipt);
            sink.send(&output(next)).expect("the sink runs");
            next += 1;
        }
        let confirmed = std::mem::take(&mut *outcomes.0.lock().expect("no panic"));
        done += confirmed.len() as u64;
        source.acknowledge(confirmed.iter().map(|outcome| match outcome {
            Outcome::Confirmed { tag, .. } => waiting.remove(tag).expect("it is confirmed once"),
            Outcome::Failed(failure) => panic!("{failure:?}"),
        }));
    }
    load.join().expect("the load was published");
    observer.wait_for(COUNT as usize, TIMEOUT);
    wait("all acknowledgements are sent", || source.counters().acknowledged == COUNT);
    let numbers: Vec<u64> = observer.seen().iter().map(|seen| number(&seen.payload)).collect();
    assert!(numbers.iter().copied().eq(0..COUNT));
    assert!(observer.seen().iter().all(|seen| seen.id == Some(format!("id-{}", number(&seen.payload)))));
    assert_eq!(source.close(TIMEOUT), LinkState::Closed);
    let again = self::source(&broker, "src");
    assert_quiet(&again);
    assert_eq!(sink.close(TIMEOUT).unconfirmed, []);
}

#[needs(Mosquitto)]
#[test]
fn unacked_messages_are_redelivered() {
    let broker = Broker::start();
    let first = source(&broker, "src");
    publish_numbers(&broker, "in/a", 0..1000);
    let messages = receive(&first, 1000);
    // Complete the odd messages and the first. Acks are sent in order of receipt, so only 0 and 1 are acknowledged.
    let some: Vec<Message> = messages.iter().filter(|m| number(&m.payload) % 2 == 1).cloned().collect();
    acknowledge(&first, &some);
    acknowledge(&first, &messages[..1]);
    wait("two acknowledgements are sent", || first.counters().acknowledged == 2);
    drop(first);
    let second = source(&broker, "src");
    let again = receive(&second, 998);
    assert_quiet(&second);
    for (before, after) in messages[2..].iter().zip(&again) {
        let packet_id = |message: &Message| message.position.expect("it has QoS 1").id();
        assert_eq!((&before.payload, packet_id(before)), (&after.payload, packet_id(after)));
        assert!(after.is_redelivered);
    }
    acknowledge(&second, &again);
    assert_eq!(second.close(TIMEOUT), LinkState::Closed);
    assert_quiet(&source(&broker, "src"));
}

#[needs(Mosquitto)]
#[test]
fn source_survives_broker_restart() {
    let mut broker = Broker::start();
    let source = source(&broker, "src");
    publish_numbers(&broker, "in/a", 0..500);
    let messages = receive(&source, 500);
    acknowledge(&source, &messages[..200]);
    wait("the acknowledgements are sent", || source.counters().acknowledged == 200);
    broker.stop();
    wait("the source notices", || matches!(source.state(), LinkState::Disconnected { .. }));
    acknowledge(&source, &messages[200..300]); // while disconnected
    broker.launch();
    wait("the source is back", || matches!(source.state(), LinkState::Connected { session_present: true }));
    publish_numbers(&broker, "in/a", 500..600);
    let more = receive(&source, 100);
    assert!(more.iter().map(|m| number(&m.payload)).eq(500..600), "none is delivered a second time");
    let counters = source.counters();
    assert!((300..=500).contains(&counters.recognised), "{counters:?}");
    assert_eq!((counters.received, counters.connections), (600, 2));
    acknowledge(&source, &messages[300..]);
    acknowledge(&source, &more);
    wait("all acknowledgements are sent", || source.counters().open == 0);
    assert_eq!(source.close(TIMEOUT), LinkState::Closed);
    assert_quiet(&self::source(&broker, "src"));
}

#[needs(Mosquitto)]
#[test]
fn sink_survives_broker_restart() {
    let mut broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let outcomes = Outcomes::default();
    let sink = sink(&broker, "out", &outcomes);
    for number in 0..2000 {
        sink.send(&output(number)).expect("there is room");
    }
    broker.stop();
    for number in 2000..4000 {
        sink.send(&output(number)).expect("there is room");
    }
    broker.launch();
    assert!(sink.flush(TIMEOUT), "{:?}", sink.state());
    let confirmed: BTreeSet<u64> = outcomes.confirmed().into_iter().collect();
    assert_eq!((outcomes.get().len(), confirmed.len()), (4000, 4000), "each is reported once");
    let all = |seen: &[rarog_testkit::Seen]| {
        seen.iter().map(|seen| number(&seen.payload)).collect::<BTreeSet<_>>().len() == 4000
    };
    assert!(observer.wait_until(TIMEOUT, all), "{} arrived", observer.count());
    for seen in observer.seen() {
        assert_eq!(seen.id, Some(format!("id-{}", number(&seen.payload))), "duplicates keep their id");
    }
    assert_eq!(sink.counters().unconfirmed, 0);
}

#[needs(Mosquitto)]
#[test]
fn full_inbox_applies_backpressure() {
    const LIMIT: usize = 1 << 20;
    let broker = Broker::start();
    let config = SourceConfig { inbox_limit_bytes: LIMIT, ..source_config(&broker, "src") };
    let source = source_with(config);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for number in 0..500_u64 {
        publisher.publish("in/a", 1, [number.to_string().into_bytes(), vec![b' '; 100_000]].concat());
    }
    publisher.finish();
    let waiting = source.counters().waiting;
    assert!(waiting as usize <= LIMIT / 100_000 + 1, "{waiting} messages wait");
    let messages = receive(&source, 500);
    assert!(messages.iter().map(|m| m.payload.iter().position(|b| *b == b' ')).all(|end| end.is_some()));
    acknowledge(&source, &messages);
    wait("all acknowledgements are sent", || source.counters().acknowledged == 500);
}

#[needs(Mosquitto)]
#[test]
fn oversized_messages_do_not_block_others() {
    let broker = Broker::start();
    let source = source(&broker, "src");
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    let sizes = [11_000, 900_000, 2_000_000, 15_000_000, 17_000_000, 5];
    for size in sizes {
        publisher.publish("in/a", 1, vec![b'x'; size]);
    }
    publisher.finish();
    let messages = receive(&source, 5);
    let received: Vec<usize> = messages.iter().map(|m| m.payload.len()).collect();
    assert_eq!(received, [11_000, 900_000, 2_000_000, 15_000_000, 5], "the broker keeps to the packet limit");
    assert_eq!(source.counters().connections, 1);
    let outcomes = Outcomes::default();
    let sink = sink(&broker, "out", &outcomes);
    for message in &messages {
        sink.send(&Output { payload: message.payload.clone(), ..output(1) }).expect("there is room");
    }
    let huge = Output { payload: vec![b'x'; 17_000_000].into(), ..output(1) };
    assert_fails(sink.send(&huge), "is over the packet limit");
    assert!(sink.flush(TIMEOUT));
    observer.wait_for(5, TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn authenticates_and_reports_bad_credentials() {
    let user = ("falcon".to_owned(), "fire".to_owned());
    let broker = Broker::with(&Settings { user: Some(user), ..Settings::default() });
    let wrong = MqttConfig {
        username: Some("falcon".into()),
        password: Some("ice".into()),
        connect_timeout: Some(Duration::from_secs(5)),
        ..config(&broker, "src")
    };
    let source = MqttSource::start(SourceConfig::new(wrong, vec!["in/#".into()]), || {}, None).expect("it is valid");
    match source.wait_connected(TIMEOUT) {
        Err(MqttError::ConnectTimeout { reason, .. }) => assert!(reason.contains("refused"), "{reason}"),
        other => panic!("{other:?}"),
    }
    let right = MqttConfig { username: Some("falcon".into()), password: Some("fire".into()), ..config(&broker, "src") };
    let source = source_with(SourceConfig::new(right.clone(), vec!["in/#".into()]));
    let sink = MqttSink::start(SinkConfig::new(MqttConfig { client_id: "out".into(), ..right }), |_| {}, None);
    let sink = sink.expect("it is valid");
    sink.send(&Output { topic: "in/a".into(), ..output(7) }).expect("there is room");
    assert_eq!(number(&receive(&source, 1)[0].payload), 7);
}

#[needs(Mosquitto)]
#[test]
fn newer_client_wins_session_takeover() {
    for protocol in [Protocol::V5, Protocol::V311] {
        check_takeover(protocol);
    }
}

fn check_takeover(protocol: Protocol) {
    let broker = Broker::start();
    let mqtt = MqttConfig { protocol, ..config(&broker, "src") };
    let start = |mqtt| source_with(SourceConfig::new(mqtt, vec!["in/#".into()]));
    // Not every broker reports a takeover, so the successor is detected on the host.
    let successor: SuccessorCheck = Arc::new(|_| Some(std::process::id()));
    let old = start(MqttConfig { successor: Some(successor), ..mqtt.clone() });
    let new = start(mqtt);
    wait("the older one gives up", || old.state().is_final());
    let LinkState::Failed(MqttError::TakenOver { client_id, evidence }) = old.state() else {
        panic!("{:?}", old.state());
    };
    assert_eq!(client_id, "src");
    assert_eq!(evidence, TakeoverEvidence::LocalProcess(std::process::id()));
    publish_numbers(&broker, "in/a", 0..10);
    let messages = receive(&new, 10);
    acknowledge(&new, &messages);
    wait("all acknowledgements are sent", || new.counters().acknowledged == 10);
    assert!(matches!(old.receive(1, Duration::ZERO), Err(MqttError::TakenOver { .. })));
}

#[needs(Mosquitto)]
#[test]
fn forget_clears_session() {
    let broker = Broker::start();
    drop(source(&broker, "src"));
    publish_numbers(&broker, "in/a", 0..10);
    forget(&config(&broker, "src"), TIMEOUT).expect("the broker is there");
    let source = source(&broker, "src");
    assert_quiet(&source);
    assert!(matches!(source.state(), LinkState::Connected { session_present: false }));
}

#[needs(Mosquitto)]
#[test]
fn rejected_output_does_not_block_others() {
    let rules = Scratch::new("connectors");
    std::fs::write(rules.join("acl"), "topic readwrite out/#\ntopic read in/#\n").expect("it is writable");
    // Without a limit on queued messages, mosquitto 2.0.11 answers a refused publish by closing the connection.
    let acl = format!("acl_file {}", rules.join("acl").display());
    let lines = vec![acl, "max_queued_messages 100000".into()];
    let broker = Broker::with(&Settings { lines, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "#", 1);
    let outcomes = Outcomes::default();
    let sink = sink(&broker, "out", &outcomes);
    for number in 0..300 {
        let topic = if number % 3 == 0 { "secret" } else { "out/x" };
        sink.send(&Output { topic: topic.into(), ..output(number) }).expect("there is room");
    }
    assert!(sink.flush(TIMEOUT), "{:?} {:?}\n{}", sink.counters(), sink.state(), broker.log());
    let failed: BTreeSet<u64> = outcomes
        .get()
        .iter()
        .filter_map(|outcome| match outcome {
            Outcome::Failed(failure) => Some(failure.output.tag),
            Outcome::Confirmed { .. } => None,
        })
        .collect();
    assert!(failed.iter().copied().eq((0..300).step_by(3)), "{failed:?}");
    observer.wait_for(200, TIMEOUT);
    assert_eq!(sink.counters().connections, 1);
}

#[needs(Mosquitto)]
#[test]
fn v311_oversized_output_does_not_block_others() {
    let broker = Broker::with(&Settings { lines: vec!["max_packet_size 2000".into()], ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let outcomes = Outcomes::default();
    let mqtt = MqttConfig { protocol: Protocol::V311, ..config(&broker, "out") };
    let sink = MqttSink::start(SinkConfig::new(mqtt), outcomes.hook(), None).expect("the configuration is valid");
    for number in 0..100 {
        let payload = if number == 50 { vec![b'x'; 100_000].into() } else { output(number).payload };
        sink.send(&Output { payload, ..output(number) }).expect("there is room");
    }
    assert!(sink.flush(TIMEOUT), "{:?} {:?}\n{}", sink.counters(), sink.state(), broker.log());
    assert_eq!((sink.counters().confirmed, sink.counters().failed), (99, 1));
    assert!(outcomes.confirmed().into_iter().eq((0..100).filter(|number| *number != 50)));
    observer.wait_for(99, TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn retained_messages_only_on_first_subscribe() {
    for source in [source, v311_source] {
        check_retained_once(source);
    }
}

fn check_retained_once(source: fn(&Broker, &str) -> MqttSource) {
    let mut broker = Broker::start();
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish_retained("in/a", "1");
    publisher.finish();
    let source = source(&broker, "src");
    let messages = receive(&source, 1);
    assert!(messages[0].is_snapshot);
    acknowledge(&source, &messages);
    wait("it is acknowledged", || source.counters().acknowledged == 1);
    broker.stop();
    broker.launch();
    wait("the source is back", || source.counters().connections == 2);
    assert_quiet(&source);
    publish_numbers(&broker, "in/a", 2..3);
    assert_eq!(number(&receive(&source, 1)[0].payload), 2, "it is subscribed all the same");
}

#[needs(Mosquitto)]
#[test]
fn v311_session_persists_until_forgotten() {
    let broker = Broker::start();
    let first = v311_source(&broker, "src");
    publish_numbers(&broker, "in/a", 0..10);
    let messages = receive(&first, 10);
    acknowledge(&first, &messages[..4]);
    assert_eq!(first.close(TIMEOUT), LinkState::Closed);
    let second = v311_source(&broker, "src");
    assert!(matches!(second.state(), LinkState::Connected { session_present: true }));
    assert!(receive(&second, 6).iter().map(|m| number(&m.payload)).eq(4..10));
    drop(second);
    let mqtt = MqttConfig { protocol: Protocol::V311, ..config(&broker, "src") };
    forget(&mqtt, TIMEOUT).expect("the broker is there");
    let third = v311_source(&broker, "src");
    assert!(matches!(third.state(), LinkState::Connected { session_present: false }));
    assert_quiet(&third);
}

#[needs(Mosquitto)]
#[test]
fn v311_has_no_incoming_size_limit() {
    let broker = Broker::start();
    let source = v311_source(&broker, "src");
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("in/a", 1, vec![b'1'; 20 * 1024 * 1024]);
    publisher.publish("in/a", 1, "2");
    publisher.finish();
    let messages = receive(&source, 2);
    assert_eq!((messages[0].payload.len(), &*messages[1].payload), (20 * 1024 * 1024, &b"2"[..]));
}

#[needs(Mosquitto)]
#[test]
fn v311_sink_pipelines_outputs() {
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let outcomes = Outcomes::default();
    let mqtt = MqttConfig { protocol: Protocol::V311, ..config(&broker, "out") };
    let sink = MqttSink::start(SinkConfig::new(mqtt), outcomes.hook(), None).expect("the configuration is valid");
    for number in 0..10_000 {
        sink.send(&output(number)).expect("the sink runs");
    }
    assert!(sink.flush(TIMEOUT), "{:?}", sink.counters());
    assert!(outcomes.confirmed().into_iter().eq(0..10_000));
    observer.wait_for(10_000, TIMEOUT);
    assert!(observer.seen().iter().map(|seen| number(&seen.payload)).eq(0..10_000));
    assert_eq!(sink.counters().connections, 1);
}

#[needs(Mosquitto)]
#[test]
fn stop_intake_loses_nothing() {
    let broker = Broker::start();
    let first = source(&broker, "src");
    publish_numbers(&broker, "in/a", 0..100);
    let messages = receive(&first, 100);
    first.stop_intake();
    publish_numbers(&broker, "in/a", 100..3000); // arrives during shutdown and is not read
    acknowledge(&first, &messages);
    assert_eq!(first.close(TIMEOUT), LinkState::Closed);
    let second = source(&broker, "src");
    let rest = receive(&second, 2900);
    assert!(rest.iter().map(|m| number(&m.payload)).eq(100..3000), "none of the acknowledged comes again");
}
