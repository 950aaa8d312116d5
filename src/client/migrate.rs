//! Guards the edits that are sent to coordinators of the previous release, which ignore `keep_state`.

use super::call::ClusterClient;
use super::losses::Losses;
use crate::failure::Failure;
use rarog_api::types::PipelineSpecView;
use rarog_model::migrate::PREVIOUS_RELEASE;
use serde::Deserialize;

#[derive(Deserialize)]
struct ServerVersion {
    version: String,
}

/// Returns whether these coordinators would repartition the pipeline's state.
pub fn redistributes(before: &PipelineSpecView, replicas: u16, key: Option<&str>) -> bool {
    before.stateful
        && before.replicas.max(replicas) > 1
        && (before.replicas, before.partition_key.as_deref()) != (replicas, key)
}

/// Adds what these coordinators may lose when they [redistribute](redistributes) the state of pipelines.
pub fn add_losses(
    client: &ClusterClient,
    group: &str,
    pipelines: &[PipelineSpecView],
    losses: &mut Losses,
) -> Result<(), Failure> {
    if pipelines.is_empty()
        || !client.get::<ServerVersion>("/health")?.version.starts_with(&format!("{PREVIOUS_RELEASE}."))
    {
        return Ok(());
    }
    let loss = format!(
        "any state whose key is not exactly the partition key, because the coordinators run {PREVIOUS_RELEASE}; their own command \
         line checks for such state with --keep-state"
    );
    for pipeline in pipelines {
        losses.add(&format!("{group}/{}", pipeline.name), [loss.clone()].into_iter(), pipeline.state);
    }
    Ok(())
}
