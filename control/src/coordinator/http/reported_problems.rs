//! Finds the problems that only the metrics of pipelines show: a partition key that no record has, and missing workers.
//!
//! Such a pipeline keeps the status `running`: its results are right, and rescaling or migrating it requires that status.

use super::views::newest;
use crate::api::types::PipelineSpread;
use crate::coordinator::liveness_report::ClusterHealth;
use crate::model::ids::PipelineKey;
use crate::model::spec::PipelineSpec;
use crate::model::state::{PipelineGroup, PipelineState};
use crate::overview::Problem;
use crate::wire::PipelineMetrics;

pub(super) fn problems(group: &PipelineGroup, health: &ClusterHealth) -> Vec<Problem> {
    let missing_workers = newest(group).filter_map(|(key, pipeline)| {
        let why = spread(key, pipeline, health)?.shortage.as_ref()?;
        Some(Problem::missing_workers(&format!("{}/{}", group.spec.name, key.name), why))
    });
    missing_workers.chain(missing_keys(group, health)).collect()
}

pub(super) fn spread<'h>(
    key: &PipelineKey,
    pipeline: &PipelineState,
    health: &'h ClusterHealth,
) -> Option<&'h PipelineSpread> {
    metrics(key, pipeline, health).filter(|metrics| metrics.load.epoch == pipeline.epoch)?.spread.as_deref()
}

pub(super) fn metrics<'h>(
    key: &PipelineKey,
    pipeline: &PipelineState,
    health: &'h ClusterHealth,
) -> Option<&'h PipelineMetrics> {
    let worker = health.workers.get(&pipeline.placement.as_ref()?.worker)?;
    worker.metrics.pipelines.iter().find(|it| it.pipeline == *key)
}

fn missing_keys(group: &PipelineGroup, health: &ClusterHealth) -> Vec<Problem> {
    let reported = |(key, pipeline)| metrics(key, pipeline, health).map(|it| it.load.records_without_key);
    let problem = |spec: &PipelineSpec| {
        let field = spec.effective_key()?;
        let replicas = newest(group).filter(|(key, _)| key.name == spec.name);
        // Every replica sees all records, but counts only since it was placed.
        let counts: Vec<u64> = replicas.filter_map(reported).collect::<Option<_>>()?;
        let records = counts.into_iter().max().filter(|records| *records > 0)?;
        Some(Problem::missing_partition_key(&format!("{}/{}", group.spec.name, spec.name), field, records))
    };
    group.spec.pipelines.iter().filter_map(problem).collect()
}
