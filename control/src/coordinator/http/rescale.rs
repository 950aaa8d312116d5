//! Another number of replicas for one pipeline of a group; the rest of the group stays as it is.

use super::RestState;
use super::groups::{deploy, find};
use crate::api::error::ApiError;
use crate::api::extract::{JsonBody, PathParams};
use crate::api::types::{DeployOptions, RescaleRequest};
use crate::model::group_request::GroupRequest;
use axum::extract::State;
use axum::response::Response;

pub(super) async fn rescale(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    JsonBody(scale): JsonBody<RescaleRequest>,
) -> Result<Response, ApiError> {
    let reading = rest.read().await;
    let (id, group) = find(&reading.state, &group)?;
    let mut request = GroupRequest::of(&group.spec, |name| reading.state.settings_of(id, name));
    let mut pipelines = request.pipelines.iter_mut().map(|pipeline| &mut pipeline.spec);
    let pipeline = pipelines.find(|it| *it.name == *name).ok_or_else(|| ApiError::no_pipeline(&name))?;
    pipeline.replicas = scale.replicas;
    pipeline.partition_key = scale.partition_key.or(pipeline.partition_key.take());
    deploy(&rest, reading, request, DeployOptions { replace: true, ..DeployOptions::default() }).await
}
