//! Planned migrations of a stateful pipeline between executors.

use crate::live::executor::replicas;
use crate::live::executor::worker::{self, Authority, SlowKeeper, TIMEOUT, Worker, key};
use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::{Executor, ExecutorEvent, ReleasedState};
use rarog_model::state::Phase;
use rarog_testkit::cluster::wait_until;
use rarog_testkit::sums::{expected, program, reading, windows};
use rarog_testkit::{Broker, Observer, Publisher, Settings};
use std::sync::Arc;
use std::time::Duration;

fn sums(port: u16, epoch: u64) -> InstallOrder {
    worker::order(&program("mqtt_1", "in", "sums"), port, key(1), epoch)
}

/// Releases a pipeline, waits for it to stop and returns its state.
fn release(worker: &Worker, order: &InstallOrder) -> Result<Arc<[u8]>, String> {
    worker.executor.release(&order.pipeline, order.epoch).expect("it is there");
    let released =
        worker.wait_for(|event| matches!(event, ExecutorEvent::Released { epoch, .. } if *epoch == order.epoch));
    let ExecutorEvent::Released { state, .. } = released else { unreachable!("it was waited for") };
    if state.is_ok() {
        worker.wait_for_stop(order);
    }
    state.map(|state| match state {
        ReleasedState::Carried(state) => state,
        ReleasedState::Committed(id) => panic!("unexpected committed checkpoint {id:?}"),
    })
}

fn is_running(phase: &Phase) -> bool {
    *phase == Phase::Running
}

#[needs(Mosquitto)]
#[test]
fn windows_survive_repeated_migrations() {
    const COUNT: u64 = 40_000;
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let workers = [Worker::start(), Worker::start()];
    let authority = Authority::new();
    let mut order = sums(broker.port(), 1);
    workers[0].install(&order, &authority);
    workers[0].wait_for_phase(&order, "running", is_running);
    let uri = broker.uri();
    let load = std::thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        // One extra reading closes the last window.
        publisher.publish_paced("in", 1, 8000.0, (0..=COUNT).map(reading));
        publisher.finish()
    });
    for epoch in 2..=5 {
        let wanted = (epoch as usize - 1) * 35;
        assert!(observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted), "{} windows", observer.count());
        let [old, new] = if epoch % 2 == 0 { [&workers[0], &workers[1]] } else { [&workers[1], &workers[0]] };
        let state = release(old, &order).expect("the pipeline is connected");
        order = sums(broker.port(), epoch);
        authority.set_epoch(epoch);
        new.install_with(&order, &authority, Some(state)).expect("the order is good");
        new.wait_for_phase(&order, "running", is_running);
    }
    assert_eq!(load.join().expect("the load is published"), 0, "no reading is published twice");
    let wanted = expected(COUNT);
    let all = observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len());
    let (got, repeats) = windows(&observer.seen());
    println!("{COUNT} readings, 4 moves: {} windows, {repeats} repeated with the same id", got.len());
    assert!(all, "{} of {} windows", got.len(), wanted.len());
    assert_eq!(got, wanted);
}

#[needs(Mosquitto)]
#[test]
fn memory_state_needs_no_checkpoint_and_can_migrate() {
    // The broker pauses delivery at 20 unacknowledged messages.
    let broker = Broker::with(&Settings { max_inflight: 20, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let keeper = Arc::new(SlowKeeper::default());
    let order = InstallOrder { is_in_memory: true, ..sums(broker.port(), 1) };
    worker.install_keeping(&order, &authority, &keeper);
    worker.wait_for_phase(&order, "running", is_running);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..=2000 {
        publisher.publish("in", 1, reading(seq));
    }
    publisher.finish();
    let wanted = expected(2000);
    assert!(observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len()), "{} windows", observer.count());
    assert_eq!((windows(&observer.seen()), keeper.count()), ((wanted, 0), 0));
    assert!(!release(&worker, &order).expect("the pipeline is connected").is_empty());
}

#[needs(Mosquitto)]
#[test]
fn order_sets_checkpoint_interval() {
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let keeper = Arc::new(SlowKeeper::default());
    let order = InstallOrder { checkpoint_interval: Some(Duration::from_mins(10)), ..sums(broker.port(), 1) };
    worker.install_keeping(&order, &authority, &keeper);
    worker.wait_for_phase(&order, "running", is_running);
    // Publishing takes two seconds, twice the default checkpoint interval.
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish_paced("in", 1, 1000.0, (0..=2000).map(reading));
    publisher.finish();
    let wanted = expected(2000);
    assert!(observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len()), "{} windows", observer.count());
    assert_eq!(keeper.count(), 0);
}

#[needs(Mosquitto)]
#[test]
fn upgrade_keeps_unchanged_windows() {
    const COUNT: u64 = 4_500;
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let old = sums(broker.port(), 1);
    worker.install(&old, &authority);
    worker.wait_for_phase(&old, "running", is_running);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..COUNT / 2 {
        publisher.publish("in", 1, reading(seq));
    }
    publisher.finish();
    let state = release(&worker, &old).expect("the pipeline is connected");
    // Rename the existing stream and add a stateful operator.
    let text = program("mqtt_1", "in", "sums").replace("Sums", "Totals");
    let text = format!("{text}stream First = Reading\n    .limit(3)\n    .to(mqtt_1, topic: \"first\")\n");
    let new = worker::order(&text, broker.port(), key(1), 2);
    worker.install_with(&new, &authority, Some(state)).expect("the order is good");
    let ExecutorEvent::Noted { note, .. } = worker.wait_for(|event| matches!(event, ExecutorEvent::Noted { .. }))
    else {
        unreachable!("it was waited for")
    };
    assert_eq!(note, "the program has changed; stateful operators: 1 kept, 1 new, 0 dropped");
    worker.wait_for_phase(&new, "running", is_running);
    for seq in COUNT / 2..=COUNT {
        publisher.publish("in", 1, reading(seq));
    }
    publisher.finish();
    // The last window is not full.
    let wanted = expected(COUNT / 1000 * 1000);
    assert!(observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len()), "{} windows", observer.count());
    assert_eq!(windows(&observer.seen()), (wanted, 0));
}

#[needs(Mosquitto)]
#[test]
fn idle_pipeline_releases_during_broker_outage() {
    let mut broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    // The source and the sink notice the outage at different times, and health is reported per connector.
    let sink = format!("connector out = mqtt(host: \"127.0.0.1\", port: {})\n", broker.port());
    let streams = program("mqtt_1", "in", "sums").replace(".to(mqtt_1", ".to(out");
    let order = worker::order(&(sink + &streams), broker.port(), key(1), 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", is_running);
    broker.stop();
    wait_until("both connectors are disconnected", TIMEOUT, || {
        let health = &worker.executor.metrics().pipelines[0].connectors;
        matches!(&health[..], [one, other] if !one.connected && !other.connected).then_some(())
    });
    release(&worker, &order).expect("nothing is unconfirmed");
}

#[needs(Mosquitto)]
#[test]
fn unconfirmed_outputs_block_release() {
    let mut broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    let order = worker::seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", is_running);
    broker.stop();
    worker.wait_for_phase(&order, "degraded", |phase| matches!(phase, Phase::Degraded { .. }));
    replicas::wait(worker.executor.inject(&order.pipeline, replicas::events(0..50))).expect("it takes them");
    let reason = release(&worker, &order).expect_err("the outputs are unconfirmed");
    assert!(reason.contains("mqtt_1"), "{reason}");
    // The pipeline keeps running.
    assert_eq!(worker.executor.metrics().pipelines.len(), 1);
}

#[needs(Mosquitto)]
#[test]
fn corrupt_state_is_rejected() {
    let broker = Broker::start();
    let worker = Worker::start();
    let authority = Authority::new();
    let order = sums(broker.port(), 1);
    worker.install_with(&order, &authority, Some(b"rubbish".as_slice().into())).expect("the state is validated later");
    let phase = worker.wait_for_phase(&order, "failed", |phase| matches!(phase, Phase::Failed { .. }));
    assert_eq!(phase, Phase::Failed { reason: "its state: it is truncated".into() });
}
