//! One fault per test, with the invariants that must hold during and after it.

use crate::live::cluster::commands::{
    repair_outages, try_rarog, wait_for_outages, wait_for_status, wait_until_unhealthy, wait_until_well,
};
use crate::live::cluster::scene::{name, running, under_load};
use crate::live::cluster::{TIMEOUT, assert_exact};
use rarog_testkit::cluster::{Layout, wait_until};
use serde_json::json;
use std::time::Duration;

#[needs(Mosquitto)]
#[test]
fn consecutive_worker_deaths_lose_nothing() {
    let inputs = [1, 2];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0, 0]), &inputs);
    let (first, _) = cluster.placement(0, &name(1)).expect("it is placed");
    let first = cluster.worker(&first);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(8),
        &mut cluster,
        |cluster| cluster.workers[first].kill(),
        |cluster| {
            let (second, _) = cluster.wait_placed(0, &name(1), &cluster.workers[first].name.clone(), TIMEOUT);
            let second = cluster.worker(&second);
            cluster.workers[second].kill();
        },
    );
    assert_exact(&load, "two deaths");
    repair_outages(&mut cluster);
}

#[needs(Mosquitto)]
#[test]
fn hung_worker_is_replaced_and_fenced() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    let (first, _) = cluster.placement(0, &name(1)).expect("it is placed");
    let first = cluster.worker(&first);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(7),
        &mut cluster,
        |cluster| cluster.workers[first].pause(),
        |cluster| {
            wait_until_unhealthy(cluster, first);
            cluster.workers[first].resume();
        },
    );
    let (worker, _) = cluster.wait_placed(0, &name(1), &cluster.workers[first].name.clone(), TIMEOUT);
    assert_exact(&load, "a hung worker");
    let again = cluster.workers[first].name.clone();
    wait_until("the hung worker is healthy again", TIMEOUT, || {
        (cluster.worker_status(0, &again)? == "ready").then_some(())
    });
    // The woken worker has released the pipeline, which stays on its successor.
    assert_eq!(cluster.placement(0, &name(1)).map(|(worker, _)| worker), Some(worker));
    load.publish(200, &inputs);
    assert_exact(&load, "after it woke");
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn coordinator_restarts_need_no_redeploy() {
    let inputs = [1, 2, 3];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]).long_ping_deadline(), &inputs);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(8),
        &mut cluster,
        |cluster| {
            for coordinator in &mut cluster.coordinators {
                coordinator.kill();
            }
        },
        repair_outages,
    );
    cluster.wait_for_leader(TIMEOUT);
    for coordinator in 0..3 {
        cluster.wait_for_workers(coordinator, 3, TIMEOUT);
    }
    let tally = assert_exact(&load, "all coordinators restarted");
    assert_eq!(tally.repeated, 0, "no failover expected: {tally:?}");
    for n in inputs {
        assert_eq!(cluster.placement(0, &name(n)), Some((format!("worker-{n}"), "running".into())));
    }
}

#[needs(Mosquitto)]
#[test]
fn cold_restart_loses_nothing() {
    let inputs = [1, 2];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1]), &inputs);
    for coordinator in &mut cluster.coordinators {
        coordinator.kill();
    }
    for worker in &mut cluster.workers {
        worker.kill();
    }
    load.publish(200, &inputs);
    for coordinator in &mut cluster.coordinators {
        coordinator.launch();
    }
    for worker in &mut cluster.workers {
        worker.launch();
    }
    assert_exact(&load, "cold restart");
    load.publish(200, &inputs);
    assert_exact(&load, "after the cold restart");
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn failover_when_worker_and_home_coordinator_die() {
    let inputs = [1, 2, 3];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]), &inputs);
    let leader = cluster.wait_for_leader(TIMEOUT);
    let follower = (0..3).find(|index| *index != leader).expect("there are three");
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(8),
        &mut cluster,
        |cluster| {
            cluster.coordinators[follower].kill();
            cluster.workers[follower].kill();
        },
        |_| {},
    );
    let (worker, _) = cluster.wait_placed(leader, &name(follower + 1), &format!("worker-{}", follower + 1), TIMEOUT);
    println!("moved to {worker}");
    assert_exact(&load, "a follower and its worker died");
    repair_outages(&mut cluster);
}

#[needs(Mosquitto)]
#[test]
fn paused_leader_is_replaced_safely() {
    let inputs = [1, 2, 3];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]), &inputs);
    let leader = cluster.wait_for_leader(TIMEOUT);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(9),
        &mut cluster,
        |cluster| cluster.coordinators[leader].pause(),
        |cluster| {
            let other = format!("http://127.0.0.1:{}", cluster.coordinators[(leader + 1) % 3].port);
            let hung = format!(":{} does not answer", cluster.coordinators[leader].port);
            let is_named = || try_rarog(cluster, &["status", "--coordinator", &other]).1.contains(&hung).then_some(());
            wait_until("status names the paused leader", TIMEOUT, is_named);
            cluster.coordinators[leader].resume();
        },
    );
    assert_exact(&load, "a paused leader");
    wait_until_well(&cluster);
    for coordinator in 0..3 {
        cluster.wait_for_workers(coordinator, 3, TIMEOUT);
    }
}

#[needs(Mosquitto)]
#[test]
fn wiped_coordinator_rejoins() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]), &inputs);
    let leader = cluster.wait_for_leader(TIMEOUT);
    let wiped = (0..3).find(|index| *index != leader).expect("there are three");
    cluster.coordinators[wiped].kill();
    cluster.coordinators[wiped].wipe();
    repair_outages(&mut cluster);
    let has_caught_up = || {
        let metrics = cluster.coordinator(wiped).get("/raft/metrics").ok()?.json();
        (metrics["state"].as_str()?.contains("Follower") && cluster.placement(wiped, &name(1)).is_some()).then_some(())
    };
    wait_until("the wiped coordinator is a voter again and has caught up", TIMEOUT, has_caught_up);
    load.publish(200, &inputs);
    assert_exact(&load, "a wiped coordinator");
}

#[needs(Mosquitto)]
#[test]
fn broker_restart_loses_nothing() {
    let inputs = [1, 2];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(7),
        &mut cluster,
        |cluster| cluster.broker.stop(),
        |cluster| {
            wait_for_status(cluster, 1, "is degraded");
            cluster.broker.launch();
        },
    );
    assert_exact(&load, "the broker restarted");
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn duplicate_worker_supersedes_original() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0]), &inputs);
    let mut twin = cluster.twin_of(0);
    let code = cluster.workers[0].wait(TIMEOUT);
    assert_eq!(code, Some(4), "{}", cluster.workers[0].log());
    load.publish(200, &inputs);
    assert_exact(&load, "superseded");
    wait_until_well(&cluster);
    twin.kill();
}

#[needs(Mosquitto)]
#[test]
fn delete_after_failover_stops_group() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    let (first, _) = cluster.placement(0, &name(1)).expect("it is placed");
    let first_index = cluster.worker(&first);
    cluster.workers[first_index].kill();
    cluster.wait_placed(0, &name(1), &first, TIMEOUT);
    let id = cluster.group_id(0, "group_1").expect("the group is listed");
    let response = cluster.coordinator(0).delete(&format!("/api/v1/cluster/pipeline-groups/{id}")).expect("it answers");
    assert_eq!((response.status, &response.json()["torn_down"]), (200, &json!(true)), "{response}");
    repair_outages(&mut cluster);
    let before = load.observer().count();
    wait_until("no pipeline runs anywhere", TIMEOUT, || {
        let list = cluster.coordinator(0).get("/api/v1/cluster/workers").ok()?.json();
        list["workers"].as_array()?.iter().all(|worker| worker["pipelines_running"] == 0).then_some(())
    });
    load.publish_unread(100, &inputs);
    load.settle(Duration::from_secs(1));
    assert_eq!(load.observer().count(), before, "nothing comes out of a deleted pipeline");
}

#[needs(Mosquitto)]
#[test]
fn upgrade_switches_input_topic() {
    let inputs = [1];
    let (cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    let mut spec = rarog_testkit::cluster::group_of(1);
    let source =
        spec["pipelines"][0]["source"].as_str().expect("it has a source").replace("e2e/input/1", "e2e/input/7");
    spec["pipelines"][0]["source"] = source.into();
    let refused = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &spec).expect("it answers");
    assert_eq!(refused.status, 409, "{refused}");
    let id = cluster.group_id(0, "group_1").expect("the group is listed");
    let response = cluster
        .coordinator(0)
        .put(&format!("/api/v1/cluster/pipeline-groups/{id}?keep_state=false"), &spec)
        .expect("it answers");
    assert_eq!(response.status, 200, "{response}");
    cluster.wait_placed(0, &name(1), "", TIMEOUT);
    load.publish(200, &[7]);
    assert_exact(&load, "the new topic");
    let before = load.observer().count();
    load.publish_unread(100, &[1]);
    load.settle(Duration::from_secs(1));
    assert_eq!(load.observer().count(), before, "the old topic is not read any more");
}

#[needs(Mosquitto)]
#[test]
fn groups_can_share_connectors_and_pipeline_names() {
    let (cluster, mut load) = running(&Layout::raft(1, &[0]).long_ping_deadline(), &[1]);
    let mut spec = rarog_testkit::cluster::group_of(1);
    spec["name"] = "another".into();
    let source =
        spec["pipelines"][0]["source"].as_str().expect("it has a source").replace("e2e/input/1", "e2e/input/2");
    spec["pipelines"][0]["source"] = source.into();
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &spec).expect("it answers");
    assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
    load.publish(500, &[1, 2]);
    let tally = assert_exact(&load, "shared names");
    assert_eq!(tally.repeated, 0, "{tally:?}");
}

#[needs(Mosquitto)]
#[test]
fn planned_migration_loses_nothing() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]).long_ping_deadline(), &inputs);
    let (first, _) = cluster.placement(0, &name(1)).expect("it is placed");
    let target = if first == "worker-1" { "worker-2" } else { "worker-1" };
    let id = cluster.group_id(0, "group_1").expect("the group is listed");
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(5),
        &mut cluster,
        |cluster| {
            let path = format!("/api/v1/cluster/pipelines/{id}/sensor_filter_1/migrate");
            let response =
                cluster.coordinator(0).post(&path, &json!({"target_worker_id": target})).expect("it answers");
            assert_eq!(response.status, 202, "{response}");
        },
        |_| {},
    );
    let (worker, _) = cluster.wait_placed(0, &name(1), &first, TIMEOUT);
    assert_eq!(worker, target);
    let tally = assert_exact(&load, "a planned move");
    println!("repeated: {}", tally.repeated);
}

#[needs(Mosquitto)]
#[test]
fn forced_recovery_after_quorum_loss() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]), &inputs);
    for lost in [1, 2] {
        cluster.coordinators[lost].kill();
        cluster.coordinators[lost].wipe();
    }
    wait_until("the one that is left is not ready", TIMEOUT, || {
        (cluster.coordinator(0).get("/ready").ok()?.status == 503).then_some(())
    });
    load.publish(200, &inputs);
    assert_exact(&load, "without a majority");
    wait_for_outages(&cluster);
    let unforced = cluster.coordinator(0).post("/raft/recover", &json!({})).expect("it answers");
    assert_eq!(unforced.status, 400, "{unforced}");
    let done = cluster.coordinator(0).post("/raft/recover", &json!({"force": true})).expect("it answers");
    assert_eq!(done.status, 200, "{done}");
    cluster.wait_until_writable();
    for lost in [1, 2] {
        cluster.coordinators[lost].launch();
    }
    for coordinator in 0..3 {
        cluster.wait_for_workers(coordinator, 3, TIMEOUT);
    }
    assert!(cluster.placement(2, &name(1)).is_some(), "nothing was deployed again");
    load.publish(200, &inputs);
    assert_exact(&load, "recovered");
    wait_until_well(&cluster);
}
