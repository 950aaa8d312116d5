//! Additional faults: paused workers, network partitions, broker outages and full restarts.
//!
//! Each phase leaves the cluster healthy, so it can run on its own after the setup.

use super::{Entry, Run, state};
use crate::docker::Docker;
use crate::stage::{DockerCluster, Suite, TIMEOUT, coordinator};
use rarog_testkit::cluster::wait_until;
use serde_json::json;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// How long a worker stays paused or partitioned.
const WORKER_OUTAGE: Duration = Duration::from_secs(10);
/// How long coordinators and brokers are down while readings are published.
const DOWN: Duration = Duration::from_secs(3);

/// The phases for all suites, followed by those that need shared state.
const PHASES: &[Entry] = &[
    ("Worker Paused and Continued", zombie),
    ("Worker Cut Off and Healed", network_partition),
    ("Broker Restarted", broker_restart),
    ("Broker Killed and Restarted", broker_kill),
    ("All Coordinators Killed", all_coordinators),
    ("Rolling Restart", rolling_restart),
    ("Everything Killed and Started", cold_start),
    ("Worker Out of Memory", out_of_memory),
    ("Worker of a Follower Killed", worker_of_a_follower),
    ("Coordinator's Volume Removed", volume_removed),
    ("Workers with State Killed", state::workers_killed),
    ("Everything with State Killed", state::everything_killed),
    ("One Pipeline on Several Workers", state::several_workers),
];
/// Number of phases that need no shared state.
const COMMON_PHASES: usize = 8;

/// The phases for a suite.
pub fn phases(suite: Suite) -> &'static [Entry] {
    match suite {
        Suite::Scaling => &PHASES[..COMMON_PHASES],
        Suite::Raft => PHASES,
    }
}

fn zombie(run: &mut Run) -> String {
    let worker = run.cluster.worker_of(1);
    run.under_traffic(|cluster, phase| {
        cluster.fail_worker(phase, "paused", &worker, |docker| docker.pause(&worker));
        thread::sleep(WORKER_OUTAGE);
        cluster.docker.unpause(&worker);
        cluster.wait_healthy();
    });
    run.last_fault()
}

fn network_partition(run: &mut Run) -> String {
    let worker = run.cluster.worker_of(1);
    run.under_traffic(|cluster, phase| {
        let mut attachment = None;
        cluster.fail_worker(phase, "cut off", &worker, |docker| attachment = Some(docker.disconnect(&worker)));
        thread::sleep(WORKER_OUTAGE);
        cluster.docker.connect(&worker, &attachment.expect("it was disconnected"));
        cluster.wait_healthy();
    });
    run.last_fault()
}

fn broker_restart(run: &mut Run) -> String {
    run.under_traffic(|_, _| thread::sleep(Duration::from_secs(1)));
    run.cluster.record_fault(run.phase, "mosquitto stopped");
    broker_outage(run, Docker::stop)
}

fn broker_kill(run: &mut Run) -> String {
    run.under_traffic(|_, _| thread::sleep(Duration::from_secs(1)));
    run.traffic.broker_is_killed();
    run.cluster.record_fault(run.phase, "mosquitto killed");
    broker_outage(run, Docker::kill)
}

/// Stops the broker for a while and reports the time to the first output after its restart.
fn broker_outage(run: &mut Run, end: fn(&Docker, &str)) -> String {
    let back = run.under_traffic(|cluster, _| {
        end(&cluster.docker, "mosquitto");
        thread::sleep(DOWN);
        cluster.wait_for_problem("is degraded");
        cluster.docker.start("mosquitto");
        let listens = || TcpStream::connect_timeout(&cluster.broker, Duration::from_millis(100)).ok();
        wait_until("the broker listens", TIMEOUT, listens);
        let back = Instant::now();
        cluster.wait_healthy();
        back
    });
    run.burst(200);
    let first = run.traffic.ledger().outputs.into_iter().find(|output| output.at > back);
    let after = first.map_or("none".into(), |output| format!("{} ms", (output.at - back).as_millis()));
    format!("first output after the broker restarted: {after}")
}

fn all_coordinators(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        let services: Vec<String> = (0..cluster.suite.coordinators()).map(coordinator).collect();
        cluster.record_fault(phase, "all coordinators killed");
        for service in &services {
            cluster.docker.kill(service);
        }
        thread::sleep(DOWN);
        cluster.wait_for_status("worker-1", 1, "no coordinator is connected");
        for service in &services {
            cluster.docker.start(service);
        }
        cluster.wait_healthy();
    });
    run.burst(200);
    "nothing was redeployed".into()
}

fn rolling_restart(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        for service in services(cluster) {
            cluster.record_fault(phase, &format!("{service} restarted"));
            cluster.docker.stop(&service);
            cluster.docker.start(&service);
            cluster.wait_healthy();
        }
    });
    "one after the other, the broker last".into()
}

fn cold_start(run: &mut Run) -> String {
    let all = services(&run.cluster);
    run.cluster.record_fault(run.phase, "everything killed");
    for service in &all {
        run.cluster.docker.kill(service);
    }
    for service in &all {
        run.cluster.docker.start(service);
    }
    run.cluster.wait_healthy();
    run.burst(500);
    "nothing was redeployed".into()
}

/// Allocates about 290 MiB in one step, which exceeds [`SMALL_MIB`] but not the usual limit. Gradual growth would slow
/// the worker down first, and its pipelines would migrate before the OOM kill.
const MEMORY_HOG: &str = "stream Hoard = timer(1h, initial_delay: 100ms)\n    \
                     .select(values: map(range(100), x => range(100000)))\n    .window(1h)\n    \
                     .aggregate(all: collect(values))\n    .print()\n";
/// Memory limits for the OOM victim and for normal workers (see the compose files).
const SMALL_MIB: u64 = 96;
const USUAL_MIB: u64 = 512;

fn out_of_memory(run: &mut Run) -> String {
    let worker = run.cluster.worker_of(1);
    let home = run.cluster.coordinator_for(1);
    let pipeline = json!({"name": "hoard", "source": MEMORY_HOG, "worker_affinity": worker});
    let group = json!({"name": "hoard", "pipelines": [pipeline]});
    run.under_traffic(|cluster, phase| {
        let rest = cluster.calls.coordinator(home);
        cluster.docker.limit_memory(&worker, SMALL_MIB);
        let mut id = None;
        cluster.fail_worker(phase, "out of memory", &worker, |_| {
            let response = rest.post("/api/v1/cluster/pipeline-groups", &group).expect("the coordinator answers");
            id = response.json()["id"].as_str().map(String::from);
        });
        let id = id.expect("the group was deployed");
        let response = rest.delete(&format!("/api/v1/cluster/pipeline-groups/{id}")).expect("the coordinator answers");
        assert_eq!(response.status, 200, "{response}");
        let what = format!("{worker} was OOM-killed");
        wait_until(&what, TIMEOUT, || cluster.docker.was_killed(&worker).then_some(()));
        cluster.docker.limit_memory(&worker, USUAL_MIB);
        cluster.docker.start(&worker);
        cluster.wait_healthy();
    });
    run.last_fault()
}

fn worker_of_a_follower(run: &mut Run) -> String {
    let leader = run.cluster.calls.wait_for_leader(TIMEOUT);
    let homes = run.cluster.suite.homes();
    let of_follower = homes.iter().position(|home| *home != leader).expect("there are followers");
    let worker = format!("worker-{}", of_follower + 1);
    run.under_traffic(|cluster, phase| {
        cluster.fail_worker(phase, "killed", &worker, |docker| docker.kill(&worker));
        cluster.docker.start(&worker);
        cluster.wait_healthy();
    });
    run.last_fault()
}

fn volume_removed(run: &mut Run) -> String {
    let leader = run.cluster.calls.wait_for_leader(TIMEOUT);
    let follower = coordinator((leader + 1) % 3);
    run.under_traffic(|cluster, phase| {
        cluster.record_fault(phase, &format!("{follower} lost with its volume"));
        cluster.docker.replace_with_empty(&follower);
        cluster.wait_for_status(&coordinator(leader), 1, &format!("{follower}:9100 does not answer"));
        cluster.docker.start(&follower);
        cluster.wait_healthy();
        let votes = || {
            let metrics = cluster.calls.coordinator(leader).get("/raft/metrics").ok()?.json();
            let members = metrics["membership"].as_array()?.clone();
            (members.len() == 3 && members.iter().all(|member| member["votes"] == true)).then_some(())
        };
        wait_until("the coordinator is a voter again", TIMEOUT, votes);
    });
    run.burst(200);
    format!("{follower} starts with an empty volume")
}

/// All containers of the cluster, the broker last.
pub(super) fn services(cluster: &DockerCluster) -> Vec<String> {
    let coordinators = (0..cluster.suite.coordinators()).map(coordinator);
    let workers = (1..=cluster.suite.homes().len()).map(|n| format!("worker-{n}"));
    coordinators.chain(workers).chain(["mosquitto".into()]).collect()
}
