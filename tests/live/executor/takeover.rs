//! Takeover of a pipeline by another executor: nothing is lost, and the old owner stops.

use crate::live::executor::worker::{Authority, TIMEOUT, Worker, publish, seed};
use rarog_model::state::Phase;
use rarog_testkit::judge::{verify_outputs, wait_for_distinct};
use rarog_testkit::{Broker, Observer, Publisher, Settings, program};
use std::time::{Duration, Instant};

fn unlimited_broker() -> Broker {
    Broker::with(&Settings { max_inflight: 0, ..Settings::default() })
}

#[needs(Mosquitto)]
#[test]
fn takeover_loses_nothing_and_stops_old_owner() {
    const COUNT: u64 = 20_000;
    let broker = unlimited_broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let workers = [Worker::start(), Worker::start()];
    let authority = Authority::new();
    let first = seed(&broker, 1, 1);
    workers[0].install(&first, &authority);
    workers[0].wait_for_phase(&first, "running", |phase| *phase == Phase::Running);
    let load = publish(&broker, 1, COUNT, 8000.0);
    let mut before = first;
    let mut taken = Vec::new();
    for epoch in 2..=5 {
        wait_for_distinct(&observer, program::hot(COUNT * (epoch - 1) / 8), TIMEOUT);
        let order = seed(&broker, 1, epoch);
        authority.set_epoch(epoch);
        let [old, new] = if epoch % 2 == 0 { [&workers[0], &workers[1]] } else { [&workers[1], &workers[0]] };
        let began = Instant::now();
        new.install(&order, &authority);
        new.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
        taken.push(began.elapsed());
        old.wait_for_stop(&before);
        before = order;
    }
    assert_eq!(load.join().expect("the load is published"), 0, "no reading is published twice");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    println!("{COUNT} readings, taken over in {taken:.1?}: {:?}", verify_outputs(&observer.seen(), COUNT));
}

#[needs(Mosquitto)]
#[test]
fn zombie_emits_nothing_and_stops_when_superseded() {
    let broker = unlimited_broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let zombie = Worker::start();
    let successor = Worker::start();
    // The zombie's side of the network has no coordinator.
    let cut_off = Authority::new();
    let authority = Authority::new();
    let old = seed(&broker, 1, 1);
    let new = seed(&broker, 1, 2);
    zombie.install(&old, &cut_off);
    zombie.wait_for_phase(&old, "running", |phase| *phase == Phase::Running);
    cut_off.set_reachable(false);
    cut_off.set_epoch(2);
    authority.set_epoch(2);
    successor.install(&new, &authority);
    successor.wait_for_phase(&new, "running", |phase| *phase == Phase::Running);
    let waits = |phase: &Phase| matches!(phase, Phase::Degraded { reason } if reason.contains("waiting for owner confirmation"));
    zombie.wait_for_phase(&old, "waiting", waits);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..1000 {
        publisher.publish("e2e/input/1", 1, program::reading(seq));
    }
    publisher.finish();
    wait_for_distinct(&observer, program::hot(1000), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    assert_eq!(verify_outputs(&observer.seen(), 1000).repeated, 0);
    cut_off.set_reachable(true);
    zombie.wait_for_stop(&old);
}

#[needs(Mosquitto)]
#[test]
fn unconfirmed_owner_waits_without_losing_input() {
    let broker = unlimited_broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1);
    let worker = Worker::start();
    let authority = Authority::new();
    let order = seed(&broker, 1, 1);
    worker.install(&order, &authority);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    authority.set_reachable(false);
    // While its connection stays up, the pipeline needs no ownership check.
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..100 {
        publisher.publish("e2e/input/1", 1, program::reading(seq));
    }
    publisher.finish();
    wait_for_distinct(&observer, program::hot(100), TIMEOUT);
    authority.set_reachable(true);
    drop(worker);
    publisher.publish("e2e/input/1", 1, program::reading(100));
    publisher.finish();
    authority.set_reachable(false);
    let worker = Worker::start();
    let order = seed(&broker, 1, 2);
    worker.install(&order, &authority);
    let waits = |phase: &Phase| matches!(phase, Phase::Degraded { reason } if reason.contains("waiting for owner confirmation"));
    worker.wait_for_phase(&order, "waiting", waits);
    assert_eq!(observer.count(), program::hot(100));
    authority.set_reachable(true);
    worker.wait_for_phase(&order, "running", |phase| *phase == Phase::Running);
    wait_for_distinct(&observer, program::hot(101), TIMEOUT);
    verify_outputs(&observer.seen(), 101);
}
