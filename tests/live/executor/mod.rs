//! A worker's executor against a real broker: orders, takeovers, and broker and coordinator outages.

mod moves;
mod replicas;
mod takeover;
mod worker;

use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::{Executor, ExecutorEvent, Refused, StopMode};
use rarog_model::names::{client_of, session};
use rarog_model::state::{Phase, Tombstone};
use rarog_testkit::cluster::wait_until;
use rarog_testkit::judge::{verify_outputs, wait_for_distinct};
use rarog_testkit::{Broker, Observer, Publisher, ports::free_port, program};
use std::time::{Duration, Instant};
use worker::{Authority, TIMEOUT, Worker, key, seed};

#[needs(Mosquitto)]
#[test]
fn filter_pipeline_runs_and_stops() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let order = seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..100 {
        publisher.publish("e2e/input/1", (seq % 2) as i32, program::reading(seq));
    }
    publisher.finish();
    wait_for_distinct(&observer, program::hot(100), TIMEOUT);
    let text = String::from_utf8_lossy(&observer.seen()[0].payload).into_owned();
    assert!(text.starts_with(r#"{"event_type":"HighTemp","timestamp":"20"#), "{text}");
    // The subscriber may receive an output before the executor has counted it.
    let (metrics, _) = wait_until("all outputs are counted", TIMEOUT, || {
        let metrics = worker.executor.metrics();
        (metrics.pipelines[0].events_out == program::hot(100) as u64).then_some(metrics)
    });
    assert_eq!((metrics.events_processed, metrics.pipelines_running), (100, 1));
    let of_pipeline = &metrics.pipelines[0];
    assert_eq!(of_pipeline.events_in, 100);
    let health = &of_pipeline.connectors[..];
    assert!(matches!(health, [one] if one.connected && one.connector_name == "mqtt_1" && one.messages_received == 100));
    worker.executor.stop(&order.pipeline, 1, StopMode::Graceful).expect("it is there");
    worker.wait_for_stop(&order);
    assert!(worker.executor.metrics().pipelines.is_empty() && worker.executor.metrics().events_processed == 100);
    // The session is kept for the next owner.
    publisher.publish("e2e/input/1", 1, program::reading(100));
    publisher.finish();
    let order = seed(&broker, 1, 2);
    worker.install(&order, &authority);
    wait_for_distinct(&observer, program::hot(101), TIMEOUT);
    verify_outputs(&observer.seen(), 101);
}

#[needs(Mosquitto)]
#[test]
fn stale_epochs_are_rejected() {
    let broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    let first = seed(&broker, 1, 1);
    let second = seed(&broker, 1, 2);
    worker.install(&second, &authority);
    assert_eq!(worker.try_install(&first, &authority), Err(Refused::OldEpoch { given: 1, newest: 2 }));
    assert_eq!(
        worker.executor.stop(&second.pipeline, 1, StopMode::Now),
        Err(Refused::OldEpoch { given: 1, newest: 2 })
    );
    worker.install(&second, &authority);
    worker.wait_for_phase(&second, "running", |phase| *phase == Phase::Running);
    let third = seed(&broker, 1, 3);
    worker.install(&third, &authority);
    worker.wait_for_stop(&second);
    worker.wait_for_phase(&third, "running", |phase| *phase == Phase::Running);
    worker.executor.stop(&third.pipeline, 3, StopMode::Now).expect("it is there");
    worker.wait_for_stop(&third);
    assert_eq!(worker.executor.stop(&third.pipeline, 3, StopMode::Now), Err(Refused::Unknown(third.pipeline.clone())));
}

#[test]
fn unreachable_connector_degrades_pipeline() {
    let worker = Worker::start();
    let authority = Authority::new();
    let order = worker::order(&program_without_connector(), free_port(), key(1), 1);
    worker.install(&order, &authority);
    let phase = worker.wait_for_phase(&order, "degraded", |phase| matches!(phase, Phase::Degraded { .. }));
    let Phase::Degraded { reason } = phase else { unreachable!("it was waited for") };
    assert!(reason.starts_with("mqtt_1 (out): 127.0.0.1:") && reason.contains("refused"), "{reason}");
    let health = &worker.executor.metrics().pipelines[0].connectors;
    assert!(!health[0].connected && health[0].last_error.is_some());
}

fn program_without_connector() -> String {
    worker::seed_text(1)
}

#[needs(Mosquitto)]
#[test]
fn broker_restart_loses_nothing() {
    const COUNT: u64 = 20_000;
    let mut broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let order = seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    let load = worker::publish(&broker, 1, COUNT, 8000.0);
    wait_for_distinct(&observer, program::hot(2000), TIMEOUT);
    broker.stop();
    let phase = worker.wait_for_phase(&order, "degraded", |phase| matches!(phase, Phase::Degraded { .. }));
    assert!(matches!(&phase, Phase::Degraded { reason } if reason.contains("mqtt_1")), "{phase:?}");
    broker.launch();
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    // Republished readings get new packet ids and therefore new output ids, so only loss is checked.
}

#[needs(Mosquitto)]
#[test]
fn immediate_stop_aborts_blocked_graceful_stop() {
    let mut broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    let order = seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    broker.stop();
    worker.wait_for_phase(&order, "degraded", |phase| matches!(phase, Phase::Degraded { .. }));
    // These outputs are never confirmed.
    replicas::wait(worker.executor.inject(&order.pipeline, replicas::events(0..50))).expect("it takes them");
    worker.executor.stop(&order.pipeline, 1, StopMode::Graceful).expect("it is there");
    let began = Instant::now();
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(worker.executor.metrics().pipelines.len(), 1, "it waits for its outputs");
    worker.executor.stop(&order.pipeline, 1, StopMode::Now).expect("it is there");
    worker.wait_for_stop(&order);
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

#[needs(Mosquitto)]
#[test]
fn two_pipelines_share_a_connector() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let text = |number: u32| worker::program(&format!("in/{number}"), &format!("out/{number}"));
    let orders = [1, 2].map(|number| worker::order(&text(number), broker.port(), key(number), 1));
    for order in &orders {
        worker.install(order, &authority);
    }
    worker.wait_until_running(&orders);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..200 {
        publisher.publish(["in/1", "in/2"][seq as usize % 2], 1, program::reading(seq));
    }
    publisher.finish();
    wait_for_distinct(&observer, program::hot(200), TIMEOUT);
    verify_outputs(&observer.seen(), 200);
    let of_topic = |topic: &str| observer.seen().iter().filter(|seen| &*seen.topic == topic).count();
    assert_eq!(of_topic("out/1") + of_topic("out/2"), program::hot(200));
    worker.executor.stop(&orders[0].pipeline, 1, StopMode::Now).expect("it is there");
    worker.wait_for_stop(&orders[0]);
    let seq = (200..).find(|seq| program::is_hot(*seq)).expect("there are hot ones");
    publisher.publish("in/2", 1, program::reading(seq));
    publisher.finish();
    observer.wait_for(program::hot(200) + 1, TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn upgrade_unsubscribes_unused_topics() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let mut orders =
        ["old", "new"].map(|topic| worker::order(&worker::program(topic, "out"), broker.port(), key(1), 1));
    let clients = worker.executor.clients(&orders[0]).expect("it can be opened");
    let filters: Vec<_> = clients.values().map(|client| client.filters.clone()).collect();
    assert!(
        filters.contains(&vec!["old".to_owned()]) && filters.contains(&vec![]) && filters.len() == 2,
        "{clients:?}"
    );
    (orders[1].epoch, orders[1].clients) = (2, clients);
    for order in &orders {
        worker.install(order, &authority);
        worker.wait_for_phase(order, "running", |phase| *phase == Phase::Running);
    }
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    let hot: Vec<u64> = (0..10).filter(|seq| program::is_hot(*seq)).take(2).collect();
    publisher.publish("old", 1, program::reading(hot[0]));
    publisher.finish();
    publisher.publish("new", 1, program::reading(hot[1]));
    publisher.finish();
    observer.wait_for(1, TIMEOUT);
    observer.settle(Duration::from_millis(200));
    assert_eq!(observer.seen().iter().map(rarog_testkit::judge::seq).collect::<Vec<_>>(), [hot[1]]);
}

/// Removes the source's session as if its connector had moved away from `host`.
fn remove_moved_session(worker: &Worker, order: &InstallOrder, host: &str) {
    let clients = worker.executor.clients(order).expect("it can be opened");
    let (id, source) = clients.iter().find(|(_, client)| !client.filters.is_empty()).expect("it has a source");
    let mut connector = source.connector.clone();
    connector.params.insert("host".into(), host.into());
    let name = session(id, &connector);
    let tombstone = Tombstone { connector, moved: source.filters.clone(), pipeline: String::new(), since_ms: 0 };
    worker.executor.remove_session(&name, &tombstone);
    let removed = worker.wait_for(|event| matches!(event, ExecutorEvent::SessionRemoved { .. }));
    assert_eq!(removed, ExecutorEvent::SessionRemoved { session: name, result: Ok(()) });
}

#[needs(Mosquitto)]
#[test]
fn old_session_is_removed_only_if_broker_differs() {
    const COUNT: u64 = 5_000;
    let brokers = [Broker::start(), Broker::start()];
    let observer = Observer::subscribe(&brokers[1].uri(), "judge", "e2e/output", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let old = seed(&brokers[0], 1, 1);
    let new = seed(&brokers[1], 1, 2);
    worker.install(&old, &authority);
    worker.wait_for_phase(&old, "running", |phase| *phase == Phase::Running);
    worker.install(&new, &authority);
    worker.wait_for_phase(&new, "running", |phase| *phase == Phase::Running);
    // The same broker under another name: in-flight messages are kept.
    let load = worker::publish(&brokers[1], 1, COUNT, 1000.0);
    remove_moved_session(&worker, &new, "localhost");
    load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    // The old broker queues a message until the session is removed.
    let mut publisher = Publisher::connect(&brokers[0].uri(), "load");
    publisher.publish("e2e/input/1", 1, program::reading(COUNT));
    publisher.finish();
    remove_moved_session(&worker, &old, "127.0.0.1");
    let observer = Observer::subscribe(&brokers[0].uri(), "judge", "e2e/output", 1);
    let back = seed(&brokers[0], 1, 3);
    worker.install(&back, &authority);
    worker.wait_for_phase(&back, "running", |phase| *phase == Phase::Running);
    observer.settle(Duration::from_millis(200));
    assert_eq!(observer.count(), 0);
}

#[needs(Mosquitto)]
#[test]
fn deleted_pipeline_sessions_are_removed() {
    let broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    let order = seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    worker.executor.stop(&order.pipeline, 1, StopMode::Now).expect("it is there");
    worker.wait_for_stop(&order);
    let clients = worker.executor.clients(&order).expect("it can be opened");
    for (client, of) in &clients {
        let connector = of.connector.clone();
        let tombstone = Tombstone { connector, moved: vec![], pipeline: String::new(), since_ms: 0 };
        worker.executor.remove_session(&session(client, &of.connector), &tombstone);
    }
    let mut removed = Vec::new();
    while removed.len() < clients.len() {
        let ExecutorEvent::SessionRemoved { session, result } =
            worker.wait_for(|event| matches!(event, ExecutorEvent::SessionRemoved { .. }))
        else {
            unreachable!("it was waited for")
        };
        assert_eq!(result, Ok(()));
        removed.push(client_of(&session).to_owned());
    }
    removed.sort();
    assert!(removed.iter().eq(clients.keys()));
    // Messages are no longer queued for a successor.
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("e2e/input/1", 1, program::reading(0));
    publisher.finish();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let next = seed(&broker, 1, 2);
    worker.install(&next, &authority);
    worker.wait_for_phase(&next, "running", |phase| *phase == Phase::Running);
    observer.settle(Duration::from_millis(200));
    assert_eq!(observer.count(), 0);
}
