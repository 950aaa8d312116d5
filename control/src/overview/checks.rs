//! The checks behind `rarog status`, the overview, the Kubernetes conditions and the metrics.

use super::{Observation, ObservedPipeline, connectors, merge_by_cause};
use rarog_api::exposition::{family, labels};
use rarog_api::types::{Check, Findings, PipelineStatus, Problem, RaftView, ServerKind, WorkerView};
use rarog_api::wire::PipelineMetrics;
use rarog_model::state::WorkerStatus;
use std::collections::BTreeMap;

/// Checks the coordinators and workers of a cluster.
pub fn server_findings(raft: &RaftView, workers: &[WorkerView]) -> Findings {
    let mut problems = Vec::from_iter(raft.leader_id.is_none().then(Problem::no_leader));
    problems.extend(raft.problem.as_deref().map(Problem::of_consensus));
    problems.extend(raft.nodes.iter().filter_map(|node| match (node.answers, &node.replication_problem) {
        (Some(false), _) => Some(Problem::coordinator_unreachable(node.id, &node.address)),
        (_, reason) => Some(Problem::not_replicating(node.id, &node.address, reason.as_ref()?)),
    }));
    problems.extend(workers.iter().filter_map(worker_problem));
    // A coordinator that has not joined a cluster knows of none.
    if !raft.nodes.is_empty() && !workers.iter().any(|worker| worker.status == WorkerStatus::Ready) {
        problems.push(Problem::no_worker());
    }
    let names = |is_listed: fn(&WorkerView) -> bool| {
        let listed = workers.iter().filter(|worker| worker.status != WorkerStatus::Unhealthy && is_listed(worker));
        Some(listed.map(|worker| &*worker.id).collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty())
    };
    let of_releases = if raft.awaits_upgrade {
        Some(Problem::earlier_coordinators())
    } else {
        names(|worker| worker.awaits_upgrade).map(|names| Problem::earlier_workers(&names))
    };
    let of_keys = names(|worker| worker.has_outdated_key).map(|names| Problem::outdated_key(&names));
    let of_coordinators = raft.nodes.iter().map(|node| (format!("coordinator {}", node.id), &node.keys_problem));
    let of_workers = workers.iter().map(|worker| (format!("worker {}", worker.id), &worker.keys_problem));
    let not_reloaded = of_coordinators.chain(of_workers);
    let not_reloaded =
        not_reloaded.filter_map(|(server, error)| Some(Problem::keys_not_reloaded(&server, error.as_ref()?)));
    let warnings = of_releases.into_iter().chain(of_keys).chain(not_reloaded);
    let warnings = warnings.chain(quorum_zones(raft)).chain(wrong_clocks(raft, workers)).collect();
    let mut findings = Findings { problems, warnings };
    for node in &raft.nodes {
        findings.add(Findings::of_certificate(&format!("coordinator {}", node.id), node.certificate_seconds_left));
    }
    for worker in workers {
        findings.add(Findings::of_certificate(&format!("worker {}", worker.id), worker.certificate_seconds_left));
    }
    findings
}

/// Checks what a pipeline reports besides its status.
pub fn pipeline_findings(name: &str, metrics: Option<&PipelineMetrics>) -> Findings {
    let Some(metrics) = metrics else { return Findings::default() };
    let mut findings = Findings { problems: connectors::failing_requests(metrics).collect(), warnings: Vec::new() };
    for warning in &metrics.warnings {
        let list = if warning.is_problem { &mut findings.problems } else { &mut findings.warnings };
        list.push(Problem::of_warning(name, warning));
    }
    findings
}

/// Warns of the zones without which the coordinators would have no quorum.
fn quorum_zones(raft: &RaftView) -> Vec<Problem> {
    let voters = raft.nodes.iter().filter(|node| node.votes);
    let all = voters.clone().count();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in voters.filter_map(|node| node.zone.as_deref()) {
        *counts.entry(zone).or_default() += 1;
    }
    let critical = counts.into_iter().filter(|(_, count)| 2 * count >= all);
    critical.map(|(zone, count)| Problem::zone_has_quorum(zone, count, all)).collect()
}

fn wrong_clocks(raft: &RaftView, workers: &[WorkerView]) -> Vec<Problem> {
    let of_coordinators = raft.nodes.iter().map(|node| (format!("coordinator {}", node.id), node.clock_offset_seconds));
    let of_workers = workers.iter().map(|worker| (format!("worker {}", worker.id), worker.clock_offset_seconds));
    let offsets = of_coordinators.chain(of_workers);
    offsets.filter_map(|(server, seconds)| Some(Problem::wrong_clock(&server, seconds?))).collect()
}

fn worker_problem(worker: &WorkerView) -> Option<Problem> {
    if let Some(error) = &worker.disk_problem {
        return Some(Problem::of_disk(&worker.id, error));
    }
    let because = worker.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    (worker.status == WorkerStatus::Unhealthy)
        .then(|| Problem::worker_unhealthy(&worker.id, &because).since(Some(worker.since)))
}

impl ObservedPipeline {
    /// Returns the problem that its status stands for.
    pub(super) fn problem(&self, kind: ServerKind) -> Option<Problem> {
        self.status.is_problem().then(|| {
            let because = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            let mut problem = Problem::of_pipeline(&self.full_name(), self.status.name(), &because);
            if (kind, self.status) == (ServerKind::Run, PipelineStatus::Failed) {
                problem.to_do = Problem::RESTART_RUN.into();
            }
            Problem { pipeline_id: Some(self.id), ..problem.since(self.since) }
        })
    }
}

impl Observation {
    /// Adds what the pipelines report besides their status. A server whose requests fail is listed once.
    pub(super) fn check_metrics(&mut self) {
        let mut of_requests = BTreeMap::new();
        for pipeline in &self.pipelines {
            let Findings { problems, warnings } = pipeline_findings(&pipeline.full_name(), pipeline.metrics.as_ref());
            let attributed = |problem| Problem { pipeline_id: Some(pipeline.id), ..problem };
            for problem in problems {
                of_requests.entry(problem.subject.clone()).or_insert(attributed(problem));
            }
            self.warnings.extend(warnings.into_iter().map(attributed));
        }
        self.problems.extend(of_requests.into_values());
    }

    /// Renders the number of problems and warnings of each check for Prometheus.
    pub fn exposition(mut self) -> String {
        self.check_metrics();
        self.problems.extend(self.pipelines.iter().filter_map(|pipeline| pipeline.problem(self.kind)));
        let gauge = |name, help, found: &[Problem]| {
            let mut counts = BTreeMap::from([(Check::Other, 0)]);
            for problem in merge_by_cause(found.to_vec()) {
                *counts.entry(problem.check).or_default() += 1;
            }
            let label = |check| labels([("check", serde_json::json!(check).as_str().unwrap_or_default())]);
            family(name, "gauge", help, counts.into_iter().map(|(check, count): (Check, usize)| (label(check), count)))
        };
        gauge("rarog_problems", "The problems that `rarog status` lists.", &self.problems)
            + &gauge("rarog_warnings", "The warnings that `rarog status` lists.", &self.warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_a_warning_for_two_weeks_and_then_a_problem() {
        let counts = |days: f64| {
            let Findings { problems, warnings } = Findings::of_certificate("worker w", Some((days * 86_400.0) as i64));
            (warnings.len(), problems.len())
        };
        assert_eq!([14.1, 13.9, 0.1, -0.1].map(counts), [(0, 0), (1, 0), (1, 0), (0, 1)]);
    }
}
