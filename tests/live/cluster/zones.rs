//! Checkpoints are spread over zones, so that the loss of one with its disks loses nothing.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, wait_for_status, wait_until_well};
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::sums::{self, expected, reading, windows};
use rarog_testkit::{Observer, Publisher};
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;

const GROUPS: &str = "/api/v1/cluster/pipeline-groups";

fn with_sums(layout: &Layout, pipelines: usize) -> Cluster {
    let cluster = Cluster::start(layout);
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, layout.homes.len() as u64, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let pipeline =
        |n| json!({"name": format!("sums{n}"), "source": sums::program("mqtt_1", "in", &format!("sums/{n}"))});
    let group = json!({"name": "sums", "pipelines": (0..pipelines).map(pipeline).collect::<Vec<_>>()});
    assert_eq!(cluster.post_with_retry(0, GROUPS, &group).status, 201);
    for n in 0..pipelines {
        cluster.wait_placed(0, &format!("sums{n}"), "", TIMEOUT);
    }
    cluster
}

fn publish(cluster: &Cluster, readings: Range<u64>) {
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    for seq in readings {
        publisher.publish("in", 1, reading(seq));
    }
    publisher.finish();
}

/// Waits until the confirmed copies of every pipeline are in this number of zones.
fn wait_for_spread(cluster: &Cluster, count: usize) {
    let group = || cluster.coordinator(0).get(&format!("{GROUPS}/sums")).expect("it answers").json();
    let is_spread = || {
        let workers = cluster.coordinator(0).get("/api/v1/cluster/workers").ok()?.json();
        let zone = |id| workers["workers"].as_array()?.iter().find(|worker| worker["id"] == id)?["zone"].as_str();
        let group = group();
        for placement in group["placements"].as_array()? {
            let zones: BTreeSet<_> = placement["checkpoint"]["copies"].as_array()?.iter().cloned().map(zone).collect();
            if zones.len() != count {
                return None;
            }
        }
        Some(())
    };
    wait_until_with(TIMEOUT, is_spread, || format!("copies in {count} zones: {}", group()));
}

#[needs(Mosquitto)]
#[test]
fn zone_is_lost_with_its_disks() {
    const PIPELINES: usize = 6;
    let layout = Layout { zones: vec!["a", "b", "c"], ..Layout::raft(3, &[0, 1, 2, 0, 1, 2]) };
    let mut cluster = with_sums(&layout, PIPELINES);
    let observers: Vec<Observer> = (0..PIPELINES)
        .map(|n| Observer::subscribe(&cluster.broker.uri(), &format!("judge{n}"), &format!("sums/{n}"), 1))
        .collect();
    publish(&cluster, 0..1500);
    wait_for_spread(&cluster, 3);
    wait_until_well(&cluster);
    assert!(rarog(&cluster, &["members"]).contains("ZONE"));
    publish(&cluster, 1500..2500);
    let lost = cluster.wait_for_leader(TIMEOUT);
    for server in cluster.workers.iter_mut().skip(lost).step_by(3).chain([&mut cluster.coordinators[lost]]) {
        server.kill();
        server.wipe();
    }
    publish(&cluster, 2500..5001);
    let wanted = expected(5000);
    for observer in observers {
        observer.wait_until(TIMEOUT, |seen| windows(seen).0.len() >= wanted.len());
        assert_eq!(windows(&observer.seen()).0, wanted, "{}", cluster.logs());
    }
}

#[needs(Mosquitto)]
#[test]
fn copies_of_a_quiet_pipeline_follow_a_change_of_zone() {
    let mut cluster = with_sums(&Layout { zones: vec!["a"], ..Layout::raft(1, &[0; 5]) }, 3);
    publish(&cluster, 0..500);
    wait_for_spread(&cluster, 1);
    wait_for_status(&cluster, 0, "the loss of zone a would leave the coordinators without a quorum: it has 1 of 1");
    wait_for_status(&cluster, 0, "would lose its state with its zone: all confirmed copies are in a");
    let worker = &mut cluster.workers[4];
    worker.stop();
    *worker.arguments.iter_mut().find(|argument| *argument == "a").expect("it has a zone") = "b".into();
    worker.launch();
    wait_for_spread(&cluster, 2);
    let status = wait_for_status(&cluster, 0, "without a quorum");
    assert!(!status.contains("would lose its state"), "{status}");
}
