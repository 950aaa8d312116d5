//! `rarog status`: summarizes cluster health, with the start time and a suggested fix for each problem.

use super::call::ClusterClient;
use super::list::raft;
use super::show::show;
use super::wait::{PollResult, until};
use super::wording::{because, shown};
use crate::args::StatusArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, print};
use rarog_api::OVERVIEW_BASE;
use rarog_api::types::{
    AlarmCounts, CoordinatorHealth, Findings, GroupView, LocalPipeline, Moment, PipelineSpread, PipelineStatus,
    Problem, RaftView, RegistrationPolicy, RunHealth, StatusSummary, WorkerHealthReport, WorkerView,
};
use rarog_api::units::{counted, size, span};
use rarog_control::overview::{merge_by_cause, server_findings};
use rarog_model::state::WorkerStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait for a sign of life from any server, unless `--timeout` is given.
const RESPONSE_LIMIT: Duration = Duration::from_millis(2_500);

/// Prints the status, or waits until the cluster is healthy.
pub fn status(args: &StatusArgs) -> Result<bool, Failure> {
    if !args.wait {
        return show(&args.reading, |client| {
            if args.reading.cluster.timeout.is_none() {
                client.require_response(RESPONSE_LIMIT)?;
            }
            fetch_status(client)
        });
    }
    let cluster = &args.reading.cluster;
    let client = ClusterClient::of(cluster)?;
    let status = until(cluster, || {
        let status = fetch_status(&client)?;
        let missing = args.workers.saturating_sub(status.workers);
        let missing = (missing > 0).then(|| format!("{} missing", counted(missing, "worker")));
        let open = status.problems.first().map(|it| it.what.clone()).or_else(|| status.unsettled.clone());
        let open = open.or(missing);
        Ok(open.map_or(PollResult::Done(status), PollResult::NotYet))
    })?;
    print(&status, args.reading.wants_json());
    Ok(true)
}

#[derive(Serialize)]
struct ClusterStatus {
    ok: bool,
    #[serde(skip)]
    is_run: bool,
    coordinators: usize,
    workers: usize,
    pipeline_groups: usize,
    pipelines: usize,
    /// Checkpoint totals over all pipelines.
    stored_state: StoredState,
    problems: Vec<Problem>,
    /// They leave `ok` and the exit code alone.
    warnings: Vec<Problem>,
    under_way: Vec<String>,
    /// The first of them that `--wait` waits for. A paused pipeline is settled.
    #[serde(skip)]
    unsettled: Option<String>,
    /// Servers that require no API key.
    without_key: Vec<String>,
    /// The pipelines with several workers or threads, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    spread: BTreeMap<String, PipelineSpread>,
    /// They concern the user's data, so they leave `ok` and the exit code alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    alarms: Option<AlarmCounts>,
    /// For how long watermarks wait at most, because their sources have been out of order.
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerance_ms: Option<u64>,
}

#[derive(Default, Serialize)]
struct StoredState {
    pipelines: usize,
    bytes: u64,
    /// The longest restore time of any pipeline after a worker failure.
    restore_seconds: Option<f64>,
    /// The lowest number of confirmed copies.
    copies: Option<usize>,
    #[serde(skip)]
    can_fail_over: bool,
}

impl StoredState {
    fn of(groups: &[GroupView], workers: &[WorkerView]) -> StoredState {
        let can_fail_over = workers.iter().filter(|worker| worker.status == WorkerStatus::Ready).count() > 1;
        let placements = groups.iter().flat_map(|group| &group.placements);
        let checkpoints = placements.filter_map(|placement| placement.checkpoint.as_ref());
        let mut stored = checkpoints.fold(StoredState::default(), |all, one| {
            let seconds = one.restore.map(|restore| restore.seconds);
            StoredState {
                pipelines: all.pipelines + 1,
                bytes: all.bytes + one.bytes,
                copies: all.copies.into_iter().chain([one.copies.len()]).min(),
                restore_seconds: all.restore_seconds.into_iter().chain(seconds).reduce(f64::max),
                can_fail_over,
            }
        });
        if stored.copies == Some(0) {
            stored.restore_seconds = None;
        }
        stored
    }

    fn text(&self) -> String {
        if self.pipelines == 0 {
            return String::new();
        }
        let restore = self
            .restore_seconds
            .filter(|_| self.can_fail_over)
            .map(|it| format!("; if a worker dies it is back within {it:.1} s"))
            .unwrap_or_default();
        let copies = match self.copies.unwrap_or(0) {
            1 => "1 copy".into(),
            copies => format!("{copies} copies"),
        };
        format!(
            "state of {} is stored, {} in {copies}{restore}\n",
            counted(self.pipelines, "pipeline"),
            size(Some(self.bytes))
        )
    }
}

/// The response to `/health` of any kind of server.
#[derive(Deserialize)]
#[serde(untagged)]
enum ServerHealth {
    Coordinator(Box<CoordinatorHealth>),
    Worker(WorkerHealthReport),
    Run(RunHealth),
}

impl ServerHealth {
    /// Whether the server requires no API key.
    fn is_open(&self) -> bool {
        match self {
            ServerHealth::Coordinator(health) => health.registration == RegistrationPolicy::Open,
            ServerHealth::Worker(health) => !health.has_key,
            ServerHealth::Run(health) => !health.has_key,
        }
    }

    /// Checks a worker or a run.
    fn findings(&self) -> Findings {
        let mut problems = Vec::new();
        if let ServerHealth::Worker(health) = self {
            problems.extend((!health.relay.connected).then(Problem::no_coordinator));
            problems.extend(health.disk_problem.as_ref().map(|error| Problem::of_disk(&health.worker_id, error)));
        }
        Findings { problems, warnings: Vec::new() }
    }
}

fn fetch_status(client: &ClusterClient) -> Result<ClusterStatus, Failure> {
    let status = fetch_health(client)?;
    // The status is useful without the count of alarms.
    let overview = client.get::<StatusSummary>(OVERVIEW_BASE).ok();
    Ok(ClusterStatus {
        problems: merge_by_cause(status.problems),
        warnings: merge_by_cause(status.warnings),
        tolerance_ms: overview.as_ref().and_then(|overview| overview.activity?.tolerance_ms),
        alarms: overview.and_then(|overview| overview.alarms),
        ..status
    })
}

fn fetch_health(client: &ClusterClient) -> Result<ClusterStatus, Failure> {
    let health: ServerHealth = client.get("/health")?;
    let is_open = health.is_open();
    if matches!(health, ServerHealth::Run(_)) {
        return client.pipelines().map(|pipelines| run_status(is_open, health.findings(), &pipelines));
    }
    if client.targets_worker() {
        return client.pipelines().map(|pipelines| worker_status(is_open, health.findings(), &pipelines));
    }
    let stale_before = client.stale_responses();
    let workers = client.workers()?;
    let groups = client.groups()?;
    // This is a coordinator's own view, so it is read after the client has found one with a quorum.
    let mut raft = raft(client)?;
    if client.stale_responses() > stale_before {
        raft.leader_id = None;
    }
    Ok(cluster_status(is_open, &raft, &workers, &groups))
}

/// Builds the status of a single worker.
fn worker_status(is_open: bool, mut findings: Findings, pipelines: &[LocalPipeline]) -> ClusterStatus {
    let is_under_way = |it: &&LocalPipeline| matches!(it.status, PipelineStatus::Deploying | PipelineStatus::Moving);
    let troubled = pipelines.iter().filter(|it| it.status.is_problem());
    let troubled = troubled.map(|it| pipeline_problem(&it.name, it.status, &it.reason, None));
    findings.problems.extend(troubled);
    for pipeline in pipelines {
        findings.add(pipeline.findings.clone());
    }
    let Findings { problems, warnings } = findings;
    let under_way = pipelines.iter().filter(is_under_way).map(|it| format!("pipeline {} is {}", it.name, it.status));
    let under_way: Vec<String> = under_way.collect();
    ClusterStatus {
        ok: problems.is_empty(),
        is_run: false,
        coordinators: 0,
        workers: 1,
        pipeline_groups: 0,
        pipelines: pipelines.len(),
        stored_state: StoredState::default(),
        problems,
        warnings,
        unsettled: under_way.first().cloned(),
        under_way,
        without_key: is_open.then(|| "this worker".into()).into_iter().collect(),
        spread: BTreeMap::new(),
        alarms: None,
        tolerance_ms: None,
    }
}

fn run_status(is_open: bool, findings: Findings, pipelines: &[LocalPipeline]) -> ClusterStatus {
    let mut status = worker_status(is_open, findings, pipelines);
    for (problem, pipeline) in status.problems.iter_mut().zip(pipelines.iter().filter(|it| it.status.is_problem())) {
        if pipeline.status == PipelineStatus::Failed {
            problem.to_do = Problem::RESTART_RUN.into();
        }
    }
    ClusterStatus { is_run: true, without_key: Vec::from_iter(is_open.then(|| "this run".into())), ..status }
}

fn cluster_status(is_open: bool, raft: &RaftView, workers: &[WorkerView], groups: &[GroupView]) -> ClusterStatus {
    let Findings { mut problems, mut warnings } = server_findings(raft, workers);
    let mut paused = Vec::new();
    let mut under_way = Vec::new();
    let mut spread = BTreeMap::new();
    let draining =
        workers.iter().filter(|worker| matches!(worker.status, WorkerStatus::Draining | WorkerStatus::Registering));
    under_way.extend(draining.map(|worker| format!("worker {} is {}", worker.id, worker.status)));
    for group in groups {
        problems.extend(group.findings.problems.iter().cloned());
        warnings.extend(group.findings.warnings.iter().cloned());
        for placement in &group.placements {
            let name = format!("{}/{}", group.name, placement.pipeline_name);
            spread.extend(placement.spread.clone().map(|of| (name.clone(), of)));
            match placement.status {
                PipelineStatus::Running => {}
                PipelineStatus::Paused => paused.push(format!("pipeline {name} is paused")),
                PipelineStatus::Moving | PipelineStatus::Deploying => {
                    under_way.push(format!("pipeline {name} is {}", placement.status))
                }
                status => problems.push(pipeline_problem(&name, status, &placement.reason, placement.since)),
            }
        }
    }
    let open = workers.iter().filter(|worker| !worker.has_key).map(|worker| worker.id.clone());
    ClusterStatus {
        ok: problems.is_empty(),
        is_run: false,
        without_key: is_open.then(|| "the coordinators".into()).into_iter().chain(open).collect(),
        coordinators: raft.nodes.len(),
        workers: workers.len(),
        pipeline_groups: groups.len(),
        pipelines: groups.iter().map(|group| group.placements.len()).sum(),
        stored_state: StoredState::of(groups, workers),
        problems,
        warnings,
        unsettled: under_way.first().cloned(),
        under_way: [under_way, paused].concat(),
        spread,
        alarms: None,
        tolerance_ms: None,
    }
}

fn pipeline_problem(name: &str, status: PipelineStatus, reason: &Option<String>, since: Option<Moment>) -> Problem {
    Problem::of_pipeline(name, status.name(), &because(reason.as_deref())).since(since)
}

impl Document for ClusterStatus {
    const SCHEMA: &'static str = "rarog.status/1";

    fn is_healthy(&self) -> bool {
        self.ok
    }

    fn text(&self, style: Style) -> String {
        let coordinators = counted(self.coordinators, "coordinator");
        let workers = counted(self.workers, "worker");
        let pipelines = counted(self.pipelines, "pipeline");
        let groups = counted(self.pipeline_groups, "group");
        let inventory = match self.coordinators {
            0 if self.is_run => format!("{pipelines} in this run"),
            0 if self.workers == 0 => {
                "this coordinator has not joined a cluster, so its workers and pipelines are unknown".into()
            }
            0 => format!("{pipelines} on this worker"),
            _ => format!("{coordinators}, {workers}, {pipelines} in {groups}"),
        };
        let mut text = match self.problems.len() {
            0 if !self.warnings.is_empty() => {
                format!("{}: {inventory}\n", style.strong(&counted(self.warnings.len(), "warning")))
            }
            0 => format!("{}: {inventory}\n", style.good("all is well")),
            count => format!("{}: {inventory}\n", style.bad(&counted(count, "problem"))),
        };
        text += &self.stored_state.text();
        if let Some(counts) = self.alarms.filter(|counts| *counts != AlarmCounts::default()) {
            text += &format!("{} {}; see `rarog alarms`\n", style.strong("alarms:"), super::alarms::summary(counts));
        }
        if let Some(tolerance) = self.tolerance_ms {
            let tolerance = span(tolerance.try_into().ok());
            text += &format!(
                "input is out of order, so results wait with a tolerance of up to {tolerance}; see `rarog why-stalled`\n"
            );
        }
        for Problem { what, since, to_do, .. } in &self.problems {
            let since = since.as_ref().map(|since| format!("  since {since}\n")).unwrap_or_default();
            text += &format!("\n{}\n{since}  {to_do}\n", style.strong(what));
        }
        for Problem { what, to_do, .. } in &self.warnings {
            text += &format!("\nwarning: {}\n  {to_do}\n", shown(what));
        }
        let has_findings = !self.problems.is_empty() || !self.warnings.is_empty();
        if has_findings && !self.spread.is_empty() {
            text += "\n";
        }
        text.extend(self.spread.iter().map(|(name, of)| format!("{name} runs on {}\n", super::spread::summary(of))));
        if !self.under_way.is_empty() {
            text += &format!("\nin progress: {}\n", self.under_way.join(", "));
        }
        if !self.without_key.is_empty() {
            let open = self.without_key.join(", ");
            text += if has_findings || !self.under_way.is_empty() { "\n" } else { "" };
            let risk = if self.is_run { "read its events; see --ui-key" } else { "run programs; see --api-key" };
            text += &format!("no key protects {open}: anyone with network access can {risk}\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const ID: &str = "00000000-0000-0000-0000-000000000001";

    fn status_from_json(raft: Value, workers: Value, placements: Value) -> ClusterStatus {
        let groups = json!([{
            "id": ID, "name": "g", "status": "running", "placements": placements,
            "pipeline_count": 1, "pipelines": [], "routes": [], "sources": {}, "revision": 1,
        }]);
        let parsed = "the shapes are right";
        let raft: RaftView = serde_json::from_value(raft).expect(parsed);
        let workers: Vec<WorkerView> = serde_json::from_value(workers).expect(parsed);
        cluster_status(false, &raft, &workers, &serde_json::from_value::<Vec<GroupView>>(groups).expect(parsed))
    }

    fn raft(leader: Option<u64>, answers: bool) -> Value {
        let node = |id, answers| json!({"id": id, "address": "http://c", "role": "unknown", "is_current": false, "votes": true, "answers": answers});
        json!({"enabled": true, "this_node_id": 1, "term": 1, "leader_id": leader, "nodes": [node(1, true), node(2, answers)], "problem": null})
    }

    fn worker(status: &str) -> Value {
        json!({
            "id": "w", "address": "http://w", "status": status, "reason": "its socket closed", "since": "2026-01-01T00:00:00Z",
            "pipelines_running": 0, "max_pipelines": 9, "cpu_cores": 1, "assigned_pipelines": [], "events_processed": 0,
            "instance": ID, "has_key": true,
        })
    }

    fn pipeline(status: &str) -> Value {
        json!({"pipeline_name": "p", "worker_id": "w", "worker_address": "", "pipeline_id": ID, "epoch": 1, "status": status})
    }

    #[test]
    fn reports_stored_state() {
        let stored = |seconds: f64| {
            let restore = json!({"seconds": seconds, "is_estimate": false});
            let checkpoint = json!({"at": "2026-01-01T00:00:00Z", "age_ms": 1, "bytes": 5_200_000, "copies": ["a", "b"], "restore": restore});
            let mut placement = pipeline("running");
            placement["checkpoint"] = checkpoint;
            placement
        };
        let placements = json!([stored(0.2), stored(1.26), pipeline("running")]);
        for (workers, failover) in [
            (json!([worker("ready"), worker("ready")]), "; if a worker dies it is back within 1.3 s"),
            (json!([worker("ready"), worker("unhealthy")]), ""),
            (json!([worker("ready")]), ""),
        ] {
            let text = status_from_json(raft(Some(1), true), workers, placements.clone()).text(Style::default());
            assert!(
                text.contains(&format!("state of 2 pipelines is stored, 10.4 MB in 2 copies{failover}\n")),
                "{text}"
            );
        }
    }

    #[test]
    fn state_without_copies_has_no_restore_time() {
        let restore = json!({"seconds": 0.1, "is_estimate": true});
        let mut placement = pipeline("running");
        placement["checkpoint"] =
            json!({"at": "2026-01-01T00:00:00Z", "age_ms": 1, "bytes": 5, "copies": [], "restore": restore});
        let workers = json!([worker("ready"), worker("ready")]);
        let text = status_from_json(raft(Some(1), true), workers, json!([placement])).text(Style::default());
        assert!(text.contains("in 0 copies\n"), "{text}");
    }

    #[test]
    fn problems_include_advice() {
        let well = status_from_json(raft(Some(1), true), json!([worker("ready")]), json!([pipeline("running")]));
        assert_eq!(well.text(Style::default()), "all is well: 2 coordinators, 1 worker, 1 pipeline in 1 group\n");
        for (raft, workers, pipelines, expected) in [
            (raft(None, true), json!([worker("ready")]), json!([]), "the coordinators have no leader"),
            (raft(Some(1), false), json!([worker("ready")]), json!([]), "coordinator 2 at http://c does not answer"),
            (raft(Some(1), true), json!([]), json!([]), "no worker is ready"),
            (
                raft(Some(1), true),
                json!([worker("ready"), worker("unhealthy")]),
                json!([]),
                "worker w is unhealthy: its socket closed\n  since 2026-01-01T00:00:00Z\n  restart it",
            ),
            (raft(Some(1), true), json!([worker("ready")]), json!([pipeline("failed")]), "pipeline g/p has failed"),
        ] {
            let status = status_from_json(raft, workers, pipelines);
            let text = status.text(Style::default());
            assert!(
                !status.is_healthy() && text.starts_with("1 problem: ") && text.contains(expected),
                "{expected}:\n{text}"
            );
        }
    }

    #[test]
    fn open_servers_are_listed_but_healthy() {
        let is_open = |health| serde_json::from_value::<ServerHealth>(health).expect("the shape is right").is_open();
        let worker_health = |has_key: bool| {
            is_open(json!({
                "status": "healthy", "role": "worker", "worker_id": "w", "version": "", "uptime_seconds": 1,
                "relay": {"connected": true}, "has_key": has_key,
            }))
        };
        let coordinator_health = |registration: &str| {
            is_open(json!({
                "status": "healthy", "role": "coordinator", "version": "", "ws_connections": 0, "pipeline_groups": 0,
                "workers": {"total": 0, "healthy": 0, "unhealthy": 0, "draining": 0}, "active_migrations": 0,
                "total_events_processed": 0, "worker_list": [], "worker_count": 0, "pipeline_count": 0, "node_id": 1,
                "registration": registration,
            }))
        };
        let named = |status: ClusterStatus| {
            assert!(status.is_healthy() && status.text(Style::default()).starts_with("all is well: "));
            status.without_key
        };
        assert_eq!(named(worker_status(worker_health(false), Findings::default(), &[])), ["this worker"]);
        let mut workers = [("a", false), ("b", true)].map(|(id, has_key)| {
            let mut worker = worker("ready");
            (worker["id"], worker["has_key"]) = (id.into(), has_key.into());
            serde_json::from_value::<WorkerView>(worker).expect("the shape is right")
        });
        let raft: RaftView = serde_json::from_value(raft(Some(1), true)).expect("the shape is right");
        assert_eq!(named(cluster_status(coordinator_health("open"), &raft, &workers, &[])), ["the coordinators", "a"]);
        workers[0].has_key = true;
        let locked = coordinator_health("key required");
        assert_eq!(named(cluster_status(locked, &raft, &workers, &[])), [""; 0]);
    }

    #[test]
    fn unfinished_upgrade_is_a_warning() {
        let mut mixed_raft = raft(Some(1), true);
        mixed_raft["awaits_upgrade"] = true.into();
        let mut old_worker = worker("ready");
        old_worker["awaits_upgrade"] = true.into();
        for (raft, warning) in [
            (mixed_raft, "not all coordinators run the same release"),
            (raft(Some(1), true), "workers run the previous release: w"),
        ] {
            let status = status_from_json(raft, json!([old_worker]), json!([pipeline("running")]));
            let text = status.text(Style::default());
            assert!(status.is_healthy() && text.starts_with("1 warning: ") && text.contains(warning), "{text}");
        }
    }

    #[test]
    fn paused_pipeline_is_settled() {
        let paused = status_from_json(raft(Some(1), true), json!([worker("ready")]), json!([pipeline("paused")]));
        assert_eq!((paused.unsettled, &paused.under_way[..]), (None, &["pipeline g/p is paused".to_owned()][..]));
    }

    #[test]
    fn migration_in_progress_is_healthy() {
        let moving = status_from_json(raft(Some(1), true), json!([worker("ready")]), json!([pipeline("moving")]));
        assert!(moving.is_healthy());
        assert!(moving.text(Style::default()).ends_with("\nin progress: pipeline g/p is moving\n"));
    }
}
