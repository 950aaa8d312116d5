//! The coordinator's Prometheus metrics.
//!
//! Metrics that existing dashboards use have the prefix `varpulis_cluster_`; rarog's own have `rarog_`.

use super::restore_times::RestoreTimes;
use super::summary::{WorkerCount, events_processed, pipeline_count};
use super::views::{newest, pipeline_status};
use super::{RestContext, RestState};
use crate::coordinator::liveness_report::ClusterHealth;
use crate::overview::OverviewSource;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use rarog_api::exposition::{CallDurations, family, labels, ordered_summary, single};
use rarog_api::types::PipelineStatus;
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_model::state::{ClusterState, MigrationStatus};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Operation counts since the process started.
#[derive(Debug, Default)]
pub struct OperationCounters {
    deployments: DurationSum,
    failed_deployments: DurationSum,
    pipelines: AtomicU64,
    migrations: DurationSum,
    failed_migrations: DurationSum,
    /// Migrations that are counted already and still in the state.
    ended: Mutex<BTreeSet<Uuid>>,
}

/// The count and total duration of an operation.
#[derive(Debug, Default)]
struct DurationSum {
    count: AtomicU64,
    micros: AtomicU64,
}

impl DurationSum {
    fn add(&self, took: Duration) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    fn read(&self) -> CallDurations {
        CallDurations { times: self.count(), ns: self.micros.load(Ordering::Relaxed).saturating_mul(1000) }
    }
}

impl OperationCounters {
    /// Records an accepted or rejected deployment.
    pub fn deployed(&self, done: bool, pipelines: usize, took: Duration) {
        if done {
            self.deployments.add(took);
            self.pipelines.fetch_add(pipelines as u64, Ordering::Relaxed);
        } else {
            self.failed_deployments.add(took);
        }
    }

    /// Counts the migrations that have ended since the last call.
    pub fn observe(&self, state: &ClusterState) {
        let mut ended = self.ended.lock();
        ended.retain(|id| state.migrations.contains_key(id));
        for (id, migration) in &state.migrations {
            let Some(end) = migration.ended_ms else { continue };
            if ended.insert(*id) {
                let took = Duration::from_millis(end.saturating_sub(migration.started_ms));
                let timed = if migration.status == MigrationStatus::Completed {
                    &self.migrations
                } else {
                    &self.failed_migrations
                };
                timed.add(took);
            }
        }
    }
}

fn durations(name: &str, help: &str, by_result: [(&str, &DurationSum); 2]) -> String {
    ordered_summary(name, help, by_result.map(|(result, sum)| (labelled("result", result), sum.read())))
}

fn labelled(name: &str, value: impl Display) -> String {
    labels([(name, &*value.to_string())])
}

pub(super) async fn exposition(State(rest): RestState) -> Response {
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text(&rest)).into_response()
}

fn text(rest: &RestContext) -> String {
    let state = rest.state();
    let raft = rest.consensus.raft_metrics();
    let counters = &rest.counters;
    let mut out = String::new();
    let workers = WorkerCount::of(&state);
    let by_status = [
        ("registering", workers.registering),
        ("ready", workers.ready),
        ("unhealthy", workers.unhealthy),
        ("draining", workers.draining),
    ];
    let by_status = by_status.map(|(status, count)| (labelled("status", status), count));
    // The released names have the suffix that Prometheus reserves for counters.
    for suffix in ["_total", ""] {
        out += &family(&format!("varpulis_cluster_workers{suffix}"), "gauge", "Workers by status.", by_status.clone());
        out += &single(
            &format!("varpulis_cluster_pipeline_groups{suffix}"),
            "gauge",
            "Pipeline groups.",
            state.groups.len(),
        );
    }
    let deployments = counters.deployments.count() + counters.failed_deployments.count();
    out += &single(
        "varpulis_cluster_deployments_total",
        "counter",
        "Deployment requests received by this coordinator.",
        deployments,
    );
    let migrations = [("success", &counters.migrations), ("failure", &counters.failed_migrations)];
    let counts = migrations.map(|(result, timed)| (labelled("result", result), timed.count()));
    out += &family("varpulis_cluster_migrations_total", "counter", "Finished pipeline migrations.", counts);
    out += &durations("varpulis_cluster_migration_duration_seconds", "Duration of pipeline migrations.", migrations);
    let deployed = [("success", &counters.deployments), ("failure", &counters.failed_deployments)];
    out += &durations(
        "varpulis_cluster_deploy_duration_seconds",
        "Time taken to accept or reject a deployment.",
        deployed,
    );
    let sweep = rest.monitor.health().sweep;
    out += &family(
        "varpulis_cluster_health_sweep_duration_seconds",
        "gauge",
        "Duration of the leader's last worker health sweep.",
        [(labelled("workers_checked", sweep.checked), sweep.took_us as f64 / 1e6)],
    );
    let role = match raft.state.as_str() {
        "Leader" => 2,
        "Candidate" => 1,
        _ => 0,
    };
    out += &single("varpulis_cluster_raft_role", "gauge", "0 follower, 1 candidate, 2 leader.", role);
    out += &single("varpulis_cluster_raft_term", "gauge", "Current Raft term.", raft.current_term);
    out += &single(
        "varpulis_cluster_raft_commit_index",
        "gauge",
        "Index of the last committed Raft log entry.",
        raft.committed.unwrap_or(0),
    );
    rarog_metrics(rest, &state, &mut out);
    out + &rest.observe().exposition()
}

fn labels_of(state: &ClusterState, key: &PipelineKey, status: Option<PipelineStatus>) -> String {
    let group = state.groups.get(&key.group).map_or("", |group| &group.spec.name);
    let replica = key.replica.to_string();
    labels(
        [("group", group), ("pipeline", &key.name), ("replica", &replica)]
            .into_iter()
            .chain(status.map(|of| ("status", of.name()))),
    )
}

fn statuses(state: &ClusterState, now_ms: u64, out: &mut String) {
    use PipelineStatus::{Degraded, Deploying, Failed, Moving, Paused, Running};
    let samples = state.groups.values().flat_map(|group| newest(group)).flat_map(|(key, pipeline)| {
        let (_, current, _) = pipeline_status(key, pipeline, state, now_ms);
        let sample = |status| (labels_of(state, key, Some(status)), u8::from(status == current));
        [Deploying, Running, Moving, Degraded, Failed, Paused].map(sample)
    });
    *out +=
        &family("rarog_pipeline_status", "gauge", "1 for the current status of a pipeline, 0 for the others.", samples);
}

/// Writes the checkpoint metrics.
fn checkpoints(state: &ClusterState, health: &ClusterHealth, now_ms: u64, out: &mut String) {
    let labels = |key: &PipelineKey| labels_of(state, key, None);
    let age = state.checkpoints.iter();
    let age = age.map(|(key, it)| (labels(key), now_ms.saturating_sub(it.at_ms) as f64 / 1e3));
    let help = "Time since the last checkpoint was committed. No checkpoints are taken without input.";
    *out += &family("rarog_checkpoint_age_seconds", "gauge", help, age);
    let bytes = state.checkpoints.iter().map(|(key, it)| (labels(key), it.bytes));
    *out += &family("rarog_checkpoint_bytes", "gauge", "Bytes added by the last checkpoint.", bytes);
    let times = RestoreTimes::of(health);
    let restores = state.checkpoints.keys().filter_map(|key| Some((labels(key), times.get(key)?.seconds)));
    let help = "Time that the next placement needs to restore the state: measured, or estimated from its size.";
    *out += &family("rarog_restore_seconds", "gauge", help, restores);
}

/// Writes the `rarog_` metrics.
fn rarog_metrics(rest: &RestContext, state: &ClusterState, out: &mut String) {
    let raft = rest.consensus.raft_metrics();
    *out += &single(
        "rarog_raft_applied_index",
        "gauge",
        "Index of the last Raft log entry applied on this coordinator.",
        raft.last_applied.unwrap_or(0),
    );
    let has_leader = u8::from(raft.current_leader.is_some());
    *out += &single("rarog_raft_has_leader", "gauge", "1 if this coordinator knows a leader.", has_leader);
    let lag = raft.peers.iter().map(|(node, peer)| (labelled("node", node), peer.lag));
    *out += &family(
        "rarog_raft_peer_lag_entries",
        "gauge",
        "Log entries by which a member lags. Reported by the leader.",
        lag,
    );
    *out += &single(
        "rarog_worker_sockets",
        "gauge",
        "Live worker connections to this coordinator.",
        rest.monitor.live_sockets(),
    );
    *out += &single(
        "rarog_pipelines",
        "gauge",
        "Pipelines that should be running, counting each replica.",
        pipeline_count(state),
    );
    let unplaced = state.groups.values().flat_map(|it| it.pipelines.values()).filter(|it| it.placement.is_none());
    *out += &single(
        "rarog_pipelines_without_worker",
        "gauge",
        "Pipelines that cannot be placed on any worker.",
        unplaced.count(),
    );
    let pipelines = rest.counters.pipelines.load(Ordering::Relaxed);
    *out += &single("rarog_pipelines_deployed_total", "counter", "Pipelines in accepted deployments.", pipelines);
    statuses(state, rest.clock.now_ms(), out);
    checkpoints(state, &rest.monitor.health(), rest.clock.now_ms(), out);
    *out += &single(
        "rarog_sessions_to_remove",
        "gauge",
        "Broker sessions of deleted pipelines that are yet to be removed.",
        state.tombstones.len(),
    );
    *out += &single(
        "rarog_events_processed",
        "gauge",
        "Records received by the workers that are currently visible.",
        events_processed(rest),
    );
}
