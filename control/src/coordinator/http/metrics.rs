//! The coordinator's Prometheus metrics.
//!
//! Metrics that existing dashboards use have the prefix `varpulis_cluster_`; rarog's own have `rarog_`.

use super::restore_times::RestoreTimes;
use super::summary::{WorkerCount, events_processed, pipeline_count};
use super::views::{newest, pipeline_status};
use super::{RestContext, RestState};
use crate::api::types::PipelineStatus;
use crate::coordinator::liveness_report::ClusterHealth;
use crate::model::ids::{PipelineKey, Uuid};
use crate::model::state::{ClusterState, MigrationStatus};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::{Display, Write};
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

    fn seconds(&self) -> f64 {
        self.micros.load(Ordering::Relaxed) as f64 / 1e6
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

/// A writer for the Prometheus exposition format.
#[derive(Default)]
struct Exposition(String);

impl Exposition {
    /// A metric with a value for each set of labels.
    fn metric<V: Display>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, V)>,
    ) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
        for (labels, value) in values {
            self.line(format_args!("{name}{labels} {value}"));
        }
    }

    /// A summary without quantiles.
    fn timed(&mut self, name: &str, help: &str, values: [(&str, &DurationSum); 2]) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} summary"));
        for (result, timed) in values {
            self.line(format_args!("{name}_sum{{result=\"{result}\"}} {}", timed.seconds()));
            self.line(format_args!("{name}_count{{result=\"{result}\"}} {}", timed.count()));
        }
    }

    fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.metric(name, kind, help, [(String::new(), value)]);
    }

    fn line(&mut self, line: std::fmt::Arguments) {
        writeln!(self.0, "{line}").expect("writing to a String cannot fail");
    }
}

fn labelled(name: &str, value: impl Display) -> String {
    format!("{{{name}=\"{value}\"}}")
}

pub(super) async fn exposition(State(rest): RestState) -> Response {
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text(&rest)).into_response()
}

fn text(rest: &RestContext) -> String {
    let state = rest.state();
    let raft = rest.consensus.raft_metrics();
    let counters = &rest.counters;
    let mut out = Exposition::default();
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
        out.metric(&format!("varpulis_cluster_workers{suffix}"), "gauge", "Workers by status.", by_status.clone());
        out.one(&format!("varpulis_cluster_pipeline_groups{suffix}"), "gauge", "Pipeline groups.", state.groups.len());
    }
    let deployments = counters.deployments.count() + counters.failed_deployments.count();
    out.one(
        "varpulis_cluster_deployments_total",
        "counter",
        "Deployment requests received by this coordinator.",
        deployments,
    );
    let migrations = [("success", &counters.migrations), ("failure", &counters.failed_migrations)];
    let counts = migrations.map(|(result, timed)| (labelled("result", result), timed.count()));
    out.metric("varpulis_cluster_migrations_total", "counter", "Finished pipeline migrations.", counts);
    out.timed("varpulis_cluster_migration_duration_seconds", "Duration of pipeline migrations.", migrations);
    let deployed = [("success", &counters.deployments), ("failure", &counters.failed_deployments)];
    out.timed("varpulis_cluster_deploy_duration_seconds", "Time taken to accept or reject a deployment.", deployed);
    let sweep = rest.monitor.health().sweep;
    out.metric(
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
    out.one("varpulis_cluster_raft_role", "gauge", "0 follower, 1 candidate, 2 leader.", role);
    out.one("varpulis_cluster_raft_term", "gauge", "Current Raft term.", raft.current_term);
    out.one(
        "varpulis_cluster_raft_commit_index",
        "gauge",
        "Index of the last committed Raft log entry.",
        raft.committed.unwrap_or(0),
    );
    rarog_metrics(rest, &state, &mut out);
    out.0
}

fn labels_of(state: &ClusterState, key: &PipelineKey, more: &str) -> String {
    let group = state.groups.get(&key.group).map_or("", |group| &group.spec.name);
    format!("{{group=\"{group}\",pipeline=\"{}\",replica=\"{}\"{more}}}", key.name, key.replica)
}

fn statuses(state: &ClusterState, now_ms: u64, out: &mut Exposition) {
    use PipelineStatus::{Degraded, Deploying, Failed, Moving, Paused, Running};
    let samples = state.groups.values().flat_map(|group| newest(group)).flat_map(|(key, pipeline)| {
        let (_, current, _) = pipeline_status(key, pipeline, state, now_ms);
        let sample = |status| (labels_of(state, key, &format!(",status=\"{status}\"")), u8::from(status == current));
        [Deploying, Running, Moving, Degraded, Failed, Paused].map(sample)
    });
    out.metric("rarog_pipeline_status", "gauge", "1 for the current status of a pipeline, 0 for the others.", samples);
}

/// Writes the checkpoint metrics.
fn checkpoints(state: &ClusterState, health: &ClusterHealth, now_ms: u64, out: &mut Exposition) {
    let labels = |key: &PipelineKey| labels_of(state, key, "");
    let age = state.checkpoints.iter();
    let age = age.map(|(key, it)| (labels(key), now_ms.saturating_sub(it.at_ms) as f64 / 1e3));
    let help = "Time since the last checkpoint was committed. No checkpoints are taken without input.";
    out.metric("rarog_checkpoint_age_seconds", "gauge", help, age);
    let bytes = state.checkpoints.iter().map(|(key, it)| (labels(key), it.bytes));
    out.metric("rarog_checkpoint_bytes", "gauge", "Bytes added by the last checkpoint.", bytes);
    let times = RestoreTimes::of(health);
    let restores = state.checkpoints.keys().filter_map(|key| Some((labels(key), times.get(key)?.seconds)));
    let help = "Time that the next placement needs to restore the state: measured, or estimated from its size.";
    out.metric("rarog_restore_seconds", "gauge", help, restores);
}

/// Writes the `rarog_` metrics.
fn rarog_metrics(rest: &RestContext, state: &ClusterState, out: &mut Exposition) {
    let raft = rest.consensus.raft_metrics();
    out.one(
        "rarog_raft_applied_index",
        "gauge",
        "Index of the last Raft log entry applied on this coordinator.",
        raft.last_applied.unwrap_or(0),
    );
    let has_leader = u8::from(raft.current_leader.is_some());
    out.one("rarog_raft_has_leader", "gauge", "1 if this coordinator knows a leader.", has_leader);
    let lag = raft.peers.iter().map(|(node, peer)| (labelled("node", node), peer.lag));
    out.metric(
        "rarog_raft_peer_lag_entries",
        "gauge",
        "Log entries by which a member lags. Reported by the leader.",
        lag,
    );
    out.one(
        "rarog_worker_sockets",
        "gauge",
        "Live worker connections to this coordinator.",
        rest.monitor.live_sockets(),
    );
    out.one(
        "rarog_pipelines",
        "gauge",
        "Pipelines that should be running, counting each replica.",
        pipeline_count(state),
    );
    let unplaced = state.groups.values().flat_map(|it| it.pipelines.values()).filter(|it| it.placement.is_none());
    out.one(
        "rarog_pipelines_without_worker",
        "gauge",
        "Pipelines that cannot be placed on any worker.",
        unplaced.count(),
    );
    let pipelines = rest.counters.pipelines.load(Ordering::Relaxed);
    out.one("rarog_pipelines_deployed_total", "counter", "Pipelines in accepted deployments.", pipelines);
    statuses(state, rest.clock.now_ms(), out);
    checkpoints(state, &rest.monitor.health(), rest.clock.now_ms(), out);
    out.one(
        "rarog_sessions_to_remove",
        "gauge",
        "Broker sessions of deleted pipelines that are yet to be removed.",
        state.tombstones.len(),
    );
    out.one(
        "rarog_events_processed",
        "gauge",
        "Records received by the workers that are currently visible.",
        events_processed(rest),
    );
}
