//! Tests the agent against in-process fake coordinators, over pipes and on a paused clock.

mod fake_coordinator;
mod slow_disk;
mod takeover;

use super::executor::{Executor, ExecutorEvent};
use super::fake_executor::FakeExecutor;
use super::{Agent, AgentConfig, AgentEnd};
use fake_coordinator::{FakeCoordinator, Pipes, until};
use rarog_api::seams::Seams;
use rarog_api::wire::{ToAgent, ToCoordinator};
use rarog_copies::{CopyStore, ObjectStores};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::state::{Capacity, Phase};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const A: &str = "a:1";
const B: &str = "b:1";

fn start(pipes: &Arc<Pipes>, coordinators: &[&str]) -> (Agent, FakeExecutor) {
    start_on(pipes.seams(), coordinators)
}

fn start_on(seams: Seams, coordinators: &[&str]) -> (Agent, FakeExecutor) {
    let executor = FakeExecutor::default();
    let config = AgentConfig {
        zone: None,
        worker: WorkerId::new("w"),
        instance: Uuid::from_u128(9),
        coordinators: coordinators.iter().map(|address| format!("http://{address}")).collect(),
        keys: Default::default(),
        address: "http://w:9000".into(),
        capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 100 },
    };
    let agent =
        Agent::start(config, Arc::new(executor.clone()), seams, CopyStore::in_memory(), ObjectStores::default())
            .expect("an empty disk can be read");
    (agent, executor)
}

fn key() -> PipelineKey {
    super::test_order::key("p")
}

fn install(epoch: u64) -> ToAgent {
    ToAgent::Install(Box::new(super::test_order::order("p", epoch)))
}

fn is_report(frame: &ToCoordinator, is: impl Fn(&Phase) -> bool) -> bool {
    matches!(frame, ToCoordinator::Report(held) if is(&held.phase))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pings_do_not_pile_up_behind_slow_metrics() {
    const NUMBERS: std::ops::RangeInclusive<u64> = 1_000_000..=1_000_039;
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (_agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    executor.set_metrics_delay(Duration::from_millis(50));
    for number in NUMBERS {
        coordinator.broadcast(ToAgent::Ping { number, is_brief: false });
    }
    let pongs = |numbers: std::ops::RangeInclusive<u64>| {
        coordinator.times(|frame| matches!(frame, ToCoordinator::Pong { number, .. } if numbers.contains(number))).len()
    };
    until("it answers the last ping", || pongs(*NUMBERS.end()..=*NUMBERS.end()) == 1).await;
    assert!(pongs(NUMBERS) < NUMBERS.count(), "each pong holds up the reports and ownership checks behind it");
}

/// Installs a pipeline and waits until it runs.
async fn run_one(coordinator: &FakeCoordinator) {
    until("it is there", || coordinator.sockets() > 0).await;
    coordinator.broadcast(install(1));
    until("it runs", || coordinator.has_received(|frame| is_report(frame, |phase| *phase == Phase::Running))).await;
}

#[tokio::test(start_paused = true)]
async fn hanging_home_does_not_block_connection() {
    let pipes = Pipes::new();
    let _home = pipes.hanging(A);
    let away = pipes.coordinator(B);
    let began = Instant::now();
    let (_agent, _) = start(&pipes, &[A, B]);
    until("it is there", || away.sockets() > 0).await;
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    let pongs = |coordinator: &FakeCoordinator| coordinator.times(|frame| matches!(frame, ToCoordinator::Pong { .. }));
    until("it has answered for a while", || pongs(&away).len() > 60).await;
    let longest = pongs(&away).windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(longest < Some(Duration::from_millis(300)), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn fails_over_from_silent_coordinator_while_home_hangs() {
    let pipes = Pipes::new();
    let _home = pipes.hanging(A);
    let away = pipes.coordinator(B);
    let third = pipes.coordinator("c:1");
    let (_agent, _) = start(&pipes, &[A, B, "c:1"]);
    until("it is there", || away.sockets() > 0).await;
    away.fall_silent();
    let silent = Instant::now();
    until("it goes elsewhere", || third.sockets() > 0).await;
    assert!(silent.elapsed() < Duration::from_millis(1_500), "{:?}", silent.elapsed());
}

#[tokio::test(start_paused = true)]
async fn stays_connected_to_sole_starved_coordinator() {
    let pipes = Pipes::new();
    let alone = pipes.coordinator(A);
    let (_agent, _) = start(&pipes, &[A]);
    until("it is there", || alone.sockets() > 0).await;
    alone.fall_silent();
    // New connections hang too.
    let _queue = pipes.hanging(A);
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(alone.sockets(), 1, "a closed socket would tell it that the worker has ended");
    }
    alone.resume();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((alone.sockets(), alone.opened()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn handshake_continues_after_the_old_socket_closes() {
    let pipes = Pipes::new();
    let alone = pipes.coordinator(A);
    let (agent, _) = start(&pipes, &[A]);
    run_one(&alone).await;
    alone.fall_silent();
    alone.welcome_after(Duration::from_millis(100));
    until("it opens a second socket", || alone.opened() == 2).await;
    alone.resume();
    alone.close();
    until("it has lost the first", || agent.connected_to().is_none()).await;
    until("it is connected again", || agent.connected_to().is_some()).await;
    assert_eq!((alone.sockets(), alone.opened()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn silent_socket_stays_open_until_it_is_replaced() {
    let pipes = Pipes::new();
    let paused = pipes.coordinator(A);
    let (agent, _) = start(&pipes, &[A]);
    run_one(&paused).await;
    paused.fall_silent();
    let _queue = pipes.hanging(A);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((agent.connected_to(), paused.sockets()), (None, 1));
    let resumed = pipes.coordinator(A);
    until("it closes the old socket", || paused.sockets() == 0).await;
    assert_eq!(resumed.sockets(), 1);
}

#[tokio::test(start_paused = true)]
async fn connects_to_home_before_leaving_fallback() {
    let pipes = Pipes::new();
    let away = pipes.coordinator(B);
    let (agent, _) = start(&pipes, &[A, B]);
    run_one(&away).await;
    let home = pipes.coordinator(A);
    let ready = Instant::now();
    until("it is home", || home.sockets() > 0).await;
    assert!(ready.elapsed() >= Duration::from_secs(5), "{:?}", ready.elapsed());
    let is_farewell = |frame: &ToCoordinator| matches!(frame, ToCoordinator::Farewell { .. });
    until("it takes leave", || away.has_received(is_farewell)).await;
    let hello = home.times(|frame| matches!(frame, ToCoordinator::Hello(hello) if hello.held.len() == 1));
    assert!(hello[0] <= away.times(is_farewell)[0], "it has a socket all the time");
    assert_eq!(agent.connected_to().as_deref(), Some("http://a:1"));
}

#[tokio::test(start_paused = true)]
async fn switches_on_quorum_loss_without_flapping() {
    let pipes = Pipes::new();
    let first = pipes.coordinator(A);
    let second = pipes.coordinator(B);
    let (_agent, _) = start(&pipes, &[A, B]);
    until("it is there", || first.sockets() > 0).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    first.lose_quorum();
    let lost = Instant::now();
    until("it moves", || second.sockets() > 0).await;
    assert!(lost.elapsed() < Duration::from_millis(700), "{:?}", lost.elapsed());
    second.lose_quorum();
    let before = first.opened() + second.opened();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let moves = first.opened() + second.opened() - before;
    assert!(moves <= 11, "{moves} moves in 10 s");
    assert!(first.sockets() + second.sockets() > 0);
}

#[tokio::test(start_paused = true)]
async fn changes_during_handshake_are_reported() {
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (_agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    coordinator.welcome_after(Duration::from_secs(1));
    let before = coordinator.opened();
    coordinator.close();
    until("it has called again", || coordinator.opened() > before).await;
    let phase = Phase::Degraded { reason: "the broker is gone".into() };
    executor.emit(ExecutorEvent::Phase { pipeline: key(), epoch: 1, phase });
    until("it is told", || {
        coordinator.has_received(|frame| is_report(frame, |phase| matches!(phase, Phase::Degraded { .. })))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn pipelines_keep_running_without_coordinators() {
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (_agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    pipes.remove(A);
    coordinator.close();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(executor.running(), BTreeMap::from([(key(), 1)]));
}

#[tokio::test(start_paused = true)]
async fn shutdown_stops_pipelines_and_disconnects_promptly() {
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    let began = Instant::now();
    agent.shutdown(began + Duration::from_secs(8)).await;
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert!(executor.running().is_empty());
    until("it takes leave", || coordinator.has_received(|frame| matches!(frame, ToCoordinator::Farewell { .. }))).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_handover() {
    for alone in [false, true] {
        let pipes = Pipes::new();
        let coordinator = pipes.coordinator(A);
        let (agent, executor) = start(&pipes, &[A]);
        run_one(&coordinator).await;
        let began = Instant::now();
        let takes_over = async {
            until("it says so", || coordinator.has_received(|frame| matches!(frame, ToCoordinator::Leaving))).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(executor.running().len(), 1, "the pipeline runs until it is handed over");
            coordinator.broadcast(if alone { ToAgent::Alone } else { ToAgent::Remove { pipeline: key(), epoch: 2 } });
        };
        tokio::join!(agent.shutdown(began + Duration::from_secs(8)), takes_over);
        assert!(began.elapsed() < Duration::from_millis(1_400), "{:?}", began.elapsed());
        assert!(executor.running().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn superseded_worker_stops_all_pipelines() {
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    coordinator.broadcast(ToAgent::Refused { code: "superseded".into(), message: "a newer process".into() });
    assert_eq!(agent.ended().await, AgentEnd::Superseded(WorkerId::new("w")));
    until("nothing runs", || executor.running().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn foreign_cluster_stops_only_idle_worker() {
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let (agent, executor) = start(&pipes, &[A]);
    run_one(&coordinator).await;
    coordinator.refuse("foreign_cluster");
    let before = coordinator.opened();
    coordinator.close();
    until("it has called again, twice", || coordinator.opened() > before + 1).await;
    assert_eq!(executor.running(), BTreeMap::from([(key(), 1)]));
    executor.stop(&key(), 1, super::executor::StopMode::Now).expect("it runs");
    assert!(matches!(agent.ended().await, AgentEnd::ForeignCluster(_)));
}

#[tokio::test(start_paused = true)]
async fn rejecting_coordinator_does_not_delay_reconnect() {
    let pipes = Pipes::new();
    let home = pipes.coordinator(A);
    let foreign = pipes.coordinator(B);
    foreign.refuse("foreign_cluster");
    let (_agent, _) = start(&pipes, &[A, B]);
    run_one(&home).await;
    pipes.remove(A);
    home.close();
    until("the other one is called", || foreign.opened() > 0).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let home = pipes.coordinator(A);
    let back = Instant::now();
    until("it is home", || home.sockets() > 0).await;
    assert!(back.elapsed() < Duration::from_millis(700), "{:?}", back.elapsed());
    assert_eq!(foreign.opened(), 1, "it is left alone meanwhile");
}

#[tokio::test(start_paused = true)]
async fn rejecting_home_is_retried_after_cooldown() {
    let pipes = Pipes::new();
    let away = pipes.coordinator(B);
    let (_agent, _) = start(&pipes, &[A, B]);
    run_one(&away).await;
    let home = pipes.coordinator(A);
    home.refuse("foreign_cluster");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((home.opened(), away.opened(), away.sockets()), (2, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn falls_back_to_rest_heartbeats() {
    let pipes = Pipes::new();
    let proxy = pipes.without_websockets(A);
    let (_agent, _) = start(&pipes, &[A]);
    until("it has registered", || proxy.lock().iter().any(|path| path.ends_with("/register"))).await;
    until("it sends heartbeats", || {
        let paths = proxy.lock().clone();
        paths.iter().filter(|path| *path == "/api/v1/cluster/workers/w/heartbeat").count() >= 2
    })
    .await;
}
