//! Finds the pipelines whose partition key no record has, from the metrics of their replicas.
//!
//! Such a pipeline keeps the status `running`: its results are right, and the rescale that fixes it needs running replicas.

use super::views::newest;
use crate::coordinator::liveness_report::ClusterHealth;
use crate::model::ids::PipelineKey;
use crate::model::spec::PipelineSpec;
use crate::model::state::{PipelineGroup, PipelineState};
use crate::overview::Problem;

pub(super) fn missing_keys(group: &PipelineGroup, health: &ClusterHealth) -> Vec<Problem> {
    let reported = |(key, pipeline): (&PipelineKey, &PipelineState)| {
        let worker = health.workers.get(&pipeline.placement.as_ref()?.worker)?;
        worker.metrics.pipelines.iter().find(|it| it.pipeline == *key).map(|it| it.load.records_without_key)
    };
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
