//! Replicas of a pipeline, and injected events.

use crate::live::executor::worker::{self, Authority, TIMEOUT, Worker, key};
use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::{Executor, InjectedRecord, Refused, StopMode};
use rarog_control::worker::{LogItem, OutputLogs};
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_model::names::pipeline_id;
use rarog_model::state::Phase;
use rarog_testkit::judge::{verify_outputs, wait_for_distinct};
use rarog_testkit::{Broker, Observer, Publisher, Settings, assert_fails, ports::free_port, program};
use serde_json::json;
use std::future::Future;
use std::time::Duration;

const REPLICAS: u16 = 3;

/// Returns install orders for the replicas of the standard filter program.
fn replicas(broker: &Broker) -> Vec<InstallOrder> {
    let order = |replica| {
        let pipeline = PipelineKey { replica, ..key(1) };
        let id = pipeline_id(Uuid::from_u128(1), &pipeline);
        InstallOrder { pipeline, id, replicas: REPLICAS, ..worker::seed(broker, 1, 1) }
    };
    (0..REPLICAS).map(order).collect()
}

#[needs(Mosquitto)]
#[test]
fn replicas_partition_input() {
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let workers = [Worker::start(), Worker::start()];
    let authority = Authority::new();
    let orders: Vec<InstallOrder> = replicas(&broker);
    let of = |order: &InstallOrder| &workers[usize::from(order.pipeline.replica) % 2];
    for order in &orders {
        of(order).install(order, &authority);
        of(order).wait_for_phase(order, "running", |phase| *phase == Phase::Running);
    }
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..3000 {
        publisher.publish("e2e/input/1", 1, program::reading(seq));
    }
    publisher.finish();
    wait_for_distinct(&observer, program::hot(3000), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    assert_eq!(verify_outputs(&observer.seen(), 3000).repeated, 0);
    let metrics = workers.each_ref().map(|worker| worker.executor.metrics());
    let shares: Vec<u64> = metrics.iter().flat_map(|of| of.pipelines.iter()).map(|of| of.events_in).collect();
    assert!(shares.len() == 3 && shares.iter().sum::<u64>() == 3000, "{shares:?}");
    assert!(shares.iter().all(|share| (500..1500).contains(share)), "{shares:?}");
}

#[test]
fn orders_for_keyed_replicas_are_refused() {
    let worker = Worker::start();
    let single = worker::order("stream S = E.emit(k)", free_port(), key(1), 1);
    let order = InstallOrder { replicas: 2, partition_key: Some("k".into()), ..single };
    assert_fails(worker.executor.clients(&order), "runs no keyed replicas; upgrade all coordinators");
}

/// Blocks on a future that another thread completes.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it needs no thread");
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, future).await }).expect("an answer")
}

/// Readings as events.
pub fn events(seqs: std::ops::Range<u64>) -> Vec<InjectedRecord> {
    let event = |seq: u64| {
        let mut fields: serde_json::Map<_, _> = serde_json::from_str(&program::reading(seq)).expect("it is an object");
        fields.remove("event_type");
        InjectedRecord { event_type: "SensorReading".into(), fields }
    };
    seqs.map(event).collect()
}

/// Returns the sequence numbers that produce an output.
fn hot(seqs: std::ops::Range<u64>) -> Vec<u64> {
    seqs.filter(|seq| program::is_hot(*seq)).collect()
}

#[needs(Mosquitto)]
#[test]
fn inject_returns_resulting_outputs() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let order = worker::seed(&broker, 1, 1);
    let inject = |events| wait(worker.executor.inject(&order.pipeline, events)).map(|outcome| outcome.outputs);
    assert_eq!(inject(events(0..1)), Err(Refused::Unknown(order.pipeline.clone())));
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    let mut log = wait(worker.executor.follow(&order.pipeline, None).expect("it is there")).items;
    assert!(matches!(wait(log.next()), Some(LogItem::Start(_))));
    let outputs = inject(events(0..50)).expect("it runs");
    assert!(outputs.iter().all(|output| output.event_type == "HighTemp" && output.fields.len() == 3), "{outputs:?}");
    let seqs: Vec<u64> = outputs.iter().map(|output| output.fields["seq"].as_u64().expect("a number")).collect();
    assert_eq!(seqs, hot(0..50));
    assert_eq!(inject(Vec::new()), Ok(Vec::new()));
    let unknown = InjectedRecord { event_type: "Other".into(), fields: serde_json::Map::new() };
    assert_eq!(inject(vec![unknown]), Ok(Vec::new()));
    // The outputs also reach the sink and the output log.
    wait_for_distinct(&observer, hot(0..50).len(), TIMEOUT);
    let Some(LogItem::Result { line: entry, .. }) = wait(log.next()) else { panic!("it was put out") };
    let entry: serde_json::Value = serde_json::from_str(&entry).expect("a line of JSON Lines");
    assert_eq!((&entry["event_type"], &entry["data"]["seq"]), (&json!("HighTemp"), &json!(hot(0..50)[0])));
    worker.executor.stop(&order.pipeline, 1, StopMode::Graceful).expect("it is there");
    worker.wait_for_stop(&order);
    assert_eq!(inject(events(0..1)), Err(Refused::Unknown(order.pipeline.clone())));
}

#[test]
fn inject_works_without_connectors() {
    let worker = Worker::start();
    let authority = Authority::new();
    let text = "stream Hot = SensorReading\n    .where(temperature > 50)\n    .emit(seq: seq)\n\
                stream Triples = SensorReading\n    .window(3)\n    .aggregate(n: count(), last: last(seq))\n    .emit(last: last)\n";
    let order = worker::order(text, free_port(), key(1), 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    let outputs = wait(worker.executor.inject(&order.pipeline, events(0..6))).expect("it runs").outputs;
    let of = |event: &str, field: &str| -> Vec<u64> {
        let of_type = outputs.iter().filter(|output| output.event_type == event);
        of_type.map(|output| output.fields.get(field).and_then(serde_json::Value::as_u64).expect(event)).collect()
    };
    assert_eq!((of("Hot", "seq"), of("Triples", "last")), (hot(0..6), vec![2, 5]), "{outputs:?}");
}
