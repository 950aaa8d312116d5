//! Additional faults: paused workers, network partitions, broker outages and full restarts.
//!
//! Each phase leaves the cluster healthy, so it can run on its own after the setup.

use super::{Entry, Run, state};
use crate::docker::Docker;
use crate::stage::{PATIENCE, Stage, Suite, coordinator};
use rarog_mqtt_tests::cluster::wait_until;
use serde_json::json;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// How long a worker stays paused or partitioned.
const AWAY: Duration = Duration::from_secs(10);
/// How long coordinators and brokers are down while readings are published.
const DOWN: Duration = Duration::from_secs(3);

/// The phases for all suites, followed by those that need shared state.
const PHASES: &[Entry] = &[
    ("Worker Paused and Continued", zombie),
    ("Worker Cut Off and Healed", cut_off),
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
const FOR_ALL: usize = 8;

/// The phases for a suite.
pub fn phases(suite: Suite) -> &'static [Entry] {
    match suite {
        Suite::Scaling => &PHASES[..FOR_ALL],
        Suite::Raft => PHASES,
    }
}

fn zombie(run: &mut Run) -> String {
    let worker = run.stage.runs(1);
    run.under_traffic(|stage, phase| {
        stage.strike_worker(phase, "paused", &worker, |docker| docker.pause(&worker));
        thread::sleep(AWAY);
        stage.docker.unpause(&worker);
        stage.wait_whole();
    });
    run.last_fault()
}

fn cut_off(run: &mut Run) -> String {
    let worker = run.stage.runs(1);
    run.under_traffic(|stage, phase| {
        let mut plug = None;
        stage.strike_worker(phase, "cut off", &worker, |docker| plug = Some(docker.disconnect(&worker)));
        thread::sleep(AWAY);
        stage.docker.connect(&worker, &plug.expect("it was disconnected"));
        stage.wait_whole();
    });
    run.last_fault()
}

fn broker_restart(run: &mut Run) -> String {
    run.under_traffic(|_, _| thread::sleep(Duration::from_secs(1)));
    run.stage.note(run.phase, "mosquitto stopped");
    broker_away(run, Docker::stop)
}

fn broker_kill(run: &mut Run) -> String {
    run.under_traffic(|_, _| thread::sleep(Duration::from_secs(1)));
    run.traffic.broker_is_killed();
    run.stage.note(run.phase, "mosquitto killed");
    broker_away(run, Docker::kill)
}

/// Stops the broker for a while and reports the time to the first output after its restart.
fn broker_away(run: &mut Run, end: fn(&Docker, &str)) -> String {
    let back = run.under_traffic(|stage, _| {
        end(&stage.docker, "mosquitto");
        thread::sleep(DOWN);
        stage.docker.start("mosquitto");
        let listens = || TcpStream::connect_timeout(&stage.broker, Duration::from_millis(100)).ok();
        wait_until("the broker listens", PATIENCE, listens);
        let back = Instant::now();
        stage.wait_whole();
        back
    });
    run.burst(200);
    let first = run.traffic.ledger().outputs.into_iter().find(|output| output.at > back);
    let after = first.map_or("none".into(), |output| format!("{} ms", (output.at - back).as_millis()));
    format!("first output after the broker restarted: {after}")
}

fn all_coordinators(run: &mut Run) -> String {
    run.under_traffic(|stage, phase| {
        let services: Vec<String> = (0..stage.suite.coordinators()).map(coordinator).collect();
        stage.note(phase, "all coordinators killed");
        for service in &services {
            stage.docker.kill(service);
        }
        thread::sleep(DOWN);
        for service in &services {
            stage.docker.start(service);
        }
        stage.wait_whole();
    });
    run.burst(200);
    "nothing was redeployed".into()
}

fn rolling_restart(run: &mut Run) -> String {
    run.under_traffic(|stage, phase| {
        for service in services(stage) {
            stage.note(phase, &format!("{service} restarted"));
            stage.docker.stop(&service);
            stage.docker.start(&service);
            stage.wait_whole();
        }
    });
    "one after the other, the broker last".into()
}

fn cold_start(run: &mut Run) -> String {
    let all = services(&run.stage);
    run.stage.note(run.phase, "everything killed");
    for service in &all {
        run.stage.docker.kill(service);
    }
    for service in &all {
        run.stage.docker.start(service);
    }
    run.stage.wait_whole();
    run.burst(500);
    "nothing was redeployed".into()
}

/// Allocates about 290 MiB in one step, which exceeds [`SMALL_MIB`] but not the usual limit. Gradual growth would slow
/// the worker down first, and its pipelines would migrate before the OOM kill.
const HOARD: &str = "stream Hoard = timer(1h, initial_delay: 100ms)\n    \
                     .select(values: map(range(100), x => range(100000)))\n    .window(1h)\n    \
                     .aggregate(all: collect(values))\n    .print()\n";
/// Memory limits for the OOM victim and for normal workers (see the compose files).
const SMALL_MIB: u64 = 96;
const USUAL_MIB: u64 = 512;

fn out_of_memory(run: &mut Run) -> String {
    let worker = run.stage.runs(1);
    let home = run.stage.decider(1);
    let pipeline = json!({"name": "hoard", "source": HOARD, "worker_affinity": worker});
    let group = json!({"name": "hoard", "pipelines": [pipeline]});
    run.under_traffic(|stage, phase| {
        let rest = stage.calls.coordinator(home);
        stage.docker.limit_memory(&worker, SMALL_MIB);
        let mut id = None;
        stage.strike_worker(phase, "out of memory", &worker, |_| {
            let answer = rest.post("/api/v1/cluster/pipeline-groups", &group).expect("the coordinator answers");
            id = answer.json()["id"].as_str().map(String::from);
        });
        let id = id.expect("the group was deployed");
        let answer = rest.delete(&format!("/api/v1/cluster/pipeline-groups/{id}")).expect("the coordinator answers");
        assert_eq!(answer.status, 200, "{answer}");
        let what = format!("{worker} was OOM-killed");
        wait_until(&what, PATIENCE, || stage.docker.was_killed(&worker).then_some(()));
        stage.docker.limit_memory(&worker, USUAL_MIB);
        stage.docker.start(&worker);
        stage.wait_whole();
    });
    run.last_fault()
}

fn worker_of_a_follower(run: &mut Run) -> String {
    let leader = run.stage.calls.wait_for_leader(PATIENCE);
    let homes = run.stage.suite.homes();
    let of_follower = homes.iter().position(|home| *home != leader).expect("there are followers");
    let worker = format!("worker-{}", of_follower + 1);
    run.under_traffic(|stage, phase| {
        stage.strike_worker(phase, "killed", &worker, |docker| docker.kill(&worker));
        stage.docker.start(&worker);
        stage.wait_whole();
    });
    run.last_fault()
}

fn volume_removed(run: &mut Run) -> String {
    let leader = run.stage.calls.wait_for_leader(PATIENCE);
    let follower = coordinator((leader + 1) % 3);
    run.under_traffic(|stage, phase| {
        stage.note(phase, &format!("{follower} lost with its volume"));
        stage.docker.replace_with_empty(&follower);
        stage.docker.start(&follower);
        stage.wait_whole();
        let votes = || {
            let metrics = stage.calls.coordinator(leader).get("/raft/metrics").ok()?.json();
            let members = metrics["membership"].as_array()?.clone();
            (members.len() == 3 && members.iter().all(|member| member["votes"] == true)).then_some(())
        };
        wait_until("the coordinator is a voter again", PATIENCE, votes);
    });
    run.burst(200);
    format!("{follower} starts with an empty volume")
}

/// All containers of the cluster, the broker last.
pub(super) fn services(stage: &Stage) -> Vec<String> {
    let coordinators = (0..stage.suite.coordinators()).map(coordinator);
    let workers = (1..=stage.suite.homes().len()).map(|n| format!("worker-{n}"));
    coordinators.chain(workers).chain(["mosquitto".into()]).collect()
}
