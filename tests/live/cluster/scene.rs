//! The common fixture: a cluster under load.

use crate::live::cluster::{TIMEOUT, assert_exact};
use rarog_testkit::cluster::{Cluster, Layout, Load};
use std::time::Duration;

/// Starts a cluster, deploys one group per input through coordinator 1, and verifies an initial load.
pub fn running(layout: &Layout, inputs: &[usize]) -> (Cluster, Load) {
    let cluster = Cluster::start(layout);
    let mut load = Load::connect(&cluster.broker.uri());
    cluster.wait_until_writable();
    for coordinator in 0..layout.coordinators {
        let healthy = if layout.raft {
            layout.homes.len()
        } else {
            layout.homes.iter().filter(|home| **home == coordinator).count()
        };
        cluster.wait_for_workers(coordinator, healthy as u64, TIMEOUT);
    }
    for n in inputs {
        let response = cluster.register_connector(0, *n);
        assert_eq!(response.status, 201, "{response}");
        cluster.deploy(0, *n);
    }
    for n in inputs {
        cluster.wait_placed(0, &name(*n), "", TIMEOUT);
    }
    load.publish(200, inputs);
    assert_exact(&load, "before");
    (cluster, load)
}

/// The pipeline of an input.
pub fn name(n: usize) -> String {
    format!("sensor_filter_{n}")
}

/// Publishes 250 readings per second until `end`. Calls `fault` at 1 s and `after` at 4 s.
pub fn under_load(
    load: &mut Load,
    inputs: &[usize],
    end: Duration,
    cluster: &mut Cluster,
    fault: impl FnOnce(&mut Cluster),
    after: impl FnOnce(&mut Cluster),
) {
    let mut fault = Some(fault);
    let mut after = Some(after);
    load.publish_paced(250.0, inputs, |elapsed| {
        if let Some(fault) = fault.take_if(|_| elapsed > Duration::from_secs(1)) {
            fault(cluster);
        }
        if let Some(after) = after.take_if(|_| elapsed > Duration::from_secs(4)) {
            after(cluster);
        }
        elapsed > end
    });
}
