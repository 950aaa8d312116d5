//! Collects this worker's pipelines for the overview.

use super::standalone::key;
use super::{LocalPipelines, WorkerApi};
use crate::overview::{Observation, ObservedPipeline, OverviewSource};
use rarog_api::types::{Findings, Moment, PipelineStatus, Problem, ServerKind};
use rarog_lang::plan::Plan;
use rarog_model::state::Phase;
use std::sync::Arc;

/// Maps a phase to a status and, if unhealthy, a reason. A pipeline without a phase has stopped.
pub fn status(phase: Option<&Phase>) -> (PipelineStatus, Option<String>) {
    match phase {
        Some(Phase::Deploying | Phase::Standby) => (PipelineStatus::Deploying, None),
        Some(Phase::Running) => (PipelineStatus::Running, None),
        Some(Phase::Degraded { reason }) => (PipelineStatus::Degraded, Some(reason.clone())),
        Some(Phase::Released | Phase::Stranded { .. } | Phase::Restarting { .. }) => (PipelineStatus::Moving, None),
        Some(Phase::Failed { reason }) => (PipelineStatus::Failed, Some(reason.clone())),
        None => (PipelineStatus::Failed, Some("the pipeline has stopped; see the log for the reason".into())),
    }
}

impl OverviewSource for WorkerApi {
    fn observe(&self) -> Observation {
        let mut measured = self.metrics_by_pipeline();
        let mut pipelines = Vec::new();
        for (id, deployed) in self.standalone.all() {
            let key = key(id, &deployed);
            let (status, reason) = status(self.executor.phase(&key).as_ref());
            pipelines.push(ObservedPipeline {
                id,
                name: deployed.name.to_string(),
                source: deployed.source,
                deployed: Moment(deployed.since_ms),
                epoch: deployed.epoch,
                status,
                reason,
                metrics: measured.remove(&key),
                ..ObservedPipeline::default()
            });
        }
        let mut placed = self.cluster_link.placed();
        // During a rescale, two incarnations share an id.
        placed.sort_by_key(|of| (of.id, std::cmp::Reverse(of.pipeline.incarnation)));
        placed.dedup_by_key(|of| of.id);
        for placed in placed {
            let (status, reason) = status(Some(&placed.phase));
            let name = &placed.pipeline.name;
            pipelines.push(ObservedPipeline {
                id: placed.id,
                group: placed.group_name,
                name: if placed.replicas > 1 {
                    format!("{name}#{}", placed.pipeline.replica)
                } else {
                    name.to_string()
                },
                source: placed.source,
                deployed: Moment(placed.since_ms),
                epoch: placed.epoch,
                status,
                reason,
                metrics: measured.remove(&placed.pipeline),
                ..ObservedPipeline::default()
            });
        }
        let of_disk = self.executor.disk_problem().map(|error| Problem::of_disk(&self.name, &error));
        let of_certificate = Findings::of_certificate("this worker", self.executor.certificate_seconds_left());
        let of_keys = self.keys.reload_problem().map(|error| Problem::keys_not_reloaded("this worker", &error));
        Observation {
            kind: ServerKind::Worker,
            name: format!("worker {}", self.name),
            has_key: !self.keys.is_open(),
            problems: (!self.cluster_link.is_connected())
                .then(Problem::no_coordinator)
                .into_iter()
                .chain(of_disk)
                .chain(of_certificate.problems)
                .collect(),
            warnings: of_keys
                .into_iter()
                .chain(of_certificate.warnings)
                .chain(self.standalone.all().values().filter_map(|deployed| self.standalone.refusal(deployed)))
                .collect(),
            pipelines,
            ..Observation::default()
        }
    }

    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>> {
        LocalPipelines::plan(self, &pipeline.id.to_string()).ok()
    }
}
