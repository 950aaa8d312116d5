//! The parts of checkpoints that members store by themselves.

use super::scene::ParallelFixture;
use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{repair_outages, wait_for_status};
use crate::live::cluster::stores::files;
use rarog_testkit::Scratch;
use rarog_testkit::cluster::{Layout, wait_until, wait_until_with};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The replica number under which the first member stores its parts.
const FIRST_PART: usize = 1000;

fn files_of_part(folder: &Path, member: usize) -> Vec<PathBuf> {
    let marks = [format!("#{}-", FIRST_PART + member), format!("/1-{}-p/", FIRST_PART + member)];
    let mut found = files(folder);
    found.retain(|file| marks.iter().any(|mark| file.to_string_lossy().contains(mark)));
    found
}

fn folder<'f>(fixture: &'f ParallelFixture, worker: &str) -> &'f Path {
    &fixture.cluster.workers[fixture.cluster.worker(worker)].data
}

#[needs(Mosquitto)]
#[test]
fn members_hold_the_parts_of_their_neighbors() {
    let mut fixture = ParallelFixture::start(&Layout::raft(1, &[0; 4]).long_ping_deadline(), 4, 1);
    let workers = fixture.wait_for_workers(4, "");
    for (member, worker) in workers.iter().enumerate() {
        let expected: BTreeSet<usize> = [0, 2, 3].map(|offset| (member + offset) % 4).into();
        let held = || (0..4).filter(|part| !files_of_part(folder(&fixture, worker), *part).is_empty()).collect();
        wait_until_with(TIMEOUT, || (expected == held()).then_some(()), || format!("{worker} has {:?}", held()));
    }
    for _ in 0..6 {
        fixture.wait_for_progress();
    }
    // Two committed parts, a new one, and one whose deletion is pending.
    let own = || files_of_part(folder(&fixture, &workers[1]), 1);
    wait_until_with(TIMEOUT, || (own().len() <= 5).then_some(()), || format!("{:?}", own()));
    assert_eq!(fixture.verify(), 0);
}

#[needs(Mosquitto)]
#[test]
fn all_holders_of_a_part_can_be_drained_at_once() {
    let mut fixture = ParallelFixture::start(&Layout::raft(1, &[0; 4]).long_ping_deadline(), 4, 1);
    let workers = fixture.wait_for_workers(4, "");
    for worker in &workers[1..] {
        fixture.rarog(&format!("drain {worker}"));
    }
    for worker in &workers[1..] {
        wait_until("its deregistration", TIMEOUT, || fixture.cluster.worker_status(0, worker).is_none().then_some(()));
        let index = fixture.cluster.worker(worker);
        fixture.cluster.workers[index].kill();
    }
    fixture.wait_for_progress();
    fixture.verify();
    fixture.rarog("rescale p --workers 1 --wait");
}

#[needs(Mosquitto)]
#[test]
fn pipeline_waits_for_a_missing_part() {
    let mut fixture = ParallelFixture::start(&Layout::raft(1, &[0; 4]).long_ping_deadline(), 4, 1);
    let workers = fixture.wait_for_workers(4, "");
    let holders: Vec<usize> = workers[1..].iter().map(|worker| fixture.cluster.worker(worker)).collect();
    for &index in &holders {
        fixture.cluster.workers[index].pause();
    }
    for &index in &holders {
        fixture.cluster.workers[index].kill();
    }
    wait_for_status(&fixture.cluster, 1, "waiting for part ");
    repair_outages(&mut fixture.cluster);
    fixture.wait_for_workers(4, "");
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn parts_in_an_object_store_survive_failover_and_rescale() {
    let store = Scratch::new("parts");
    let options = [format!("--checkpoint-store=file://{}", store.display())];
    let layout = Layout { worker_options: options.into(), ..Layout::raft(1, &[0; 3]).long_ping_deadline() };
    let mut fixture = ParallelFixture::start(&layout, 3, 1);
    let workers = fixture.wait_for_workers(3, "");
    for member in 0..3 {
        assert!(!files_of_part(&store, member).is_empty(), "{:?}", files(&store));
    }
    let primary = fixture.cluster.worker(&workers[0]);
    fixture.cluster.workers[primary].kill();
    fixture.wait_for_workers(2, &workers[0]);
    repair_outages(&mut fixture.cluster);
    fixture.wait_for_workers(3, "");
    fixture.rarog("rescale p --workers 1 --wait");
    fixture.wait_for_workers(1, "");
    fixture.verify();
}
