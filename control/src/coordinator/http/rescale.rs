//! Changes the number of workers, threads or replicas of one pipeline, leaving the rest of its group unchanged.

use super::RestState;
use super::groups::{deploy, find};
use axum::extract::State;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::types::{EditOptions, RescaleRequest};
use rarog_model::group_request::{GroupRequest, PipelineRequest};

pub(super) async fn rescale(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(options): QueryParams<EditOptions>,
    JsonBody(scale): JsonBody<RescaleRequest>,
) -> Result<Response, ApiError> {
    if scale.workers.or(scale.threads).or(scale.replicas).is_none() {
        return Err(ApiError::bad_request("the body must have workers, threads or replicas"));
    }
    let state = rest.read().await;
    let (_, group) = find(&state, &group)?;
    let mut request = GroupRequest::of(&group.spec);
    let pipeline = request.pipelines.iter_mut().find(|it| *it.name == *name);
    let pipeline = pipeline.ok_or_else(|| ApiError::no_pipeline(&name))?;
    let PipelineRequest { replicas, partition_key, settings, .. } = pipeline;
    *replicas = scale.replicas.unwrap_or(*replicas);
    *partition_key = scale.partition_key.or(partition_key.take());
    // The number of replicas replaces that of the workers, which it may stand for.
    let workers = if scale.replicas.is_some() { Some(1) } else { settings.workers };
    settings.workers = scale.workers.or(workers);
    settings.threads = scale.threads.or(settings.threads);
    deploy(&rest, state, request, options.into()).await
}
