//! The revisions of a group, rollback, pausing, and the definitions for a backup.

use super::audit::AuditDetail;
use super::groups::{deploy, find};
use super::{RestState, ok};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::types::{
    ClusterDefinitions, ConnectorView, DeployOptions, EditOptions, GroupHistory, Moment, RevisionView, RollbackRequest,
};
use rarog_model::group_request::GroupRequest;
use rarog_model::redaction;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::PastRevision;

pub(super) const REPLACE: DeployOptions = DeployOptions { replace: true, wait_for_workers: false, keep_state: true };

pub(super) async fn list(
    State(rest): RestState,
    headers: HeaderMap,
    PathParams(id): PathParams<String>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (id, group) = find(&state, &id)?;
    let view = |past: &PastRevision| RevisionView {
        revision: past.revision,
        until: Some(Moment(past.until_ms)),
        group: GroupRequest::of(&past.spec),
    };
    let mut revisions: Vec<RevisionView> = state.revisions_of(id).map(view).collect();
    revisions.push(RevisionView { revision: group.revision, until: None, group: GroupRequest::of(&group.spec) });
    if !rest.keys.may_see_secrets(&headers) {
        let pipelines = revisions.iter_mut().flat_map(|revision| &mut revision.group.pipelines);
        for pipeline in pipelines {
            pipeline.source = redaction::program(&pipeline.source).into();
        }
    }
    Ok(ok(GroupHistory { revisions }))
}

pub(super) async fn roll_back(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    QueryParams(options): QueryParams<EditOptions>,
    JsonBody(RollbackRequest { revision }): JsonBody<RollbackRequest>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (id, group) = find(&state, &id)?;
    let past = state.revisions_of(id).rfind(|past| revision.is_none_or(|wanted| wanted == past.revision));
    let Some(request) = past.map(|past| GroupRequest::of(&past.spec)) else {
        let name = &group.spec.name;
        let number = revision.map_or(String::new(), |number| format!(" {number}"));
        let message =
            format!("group {name} has no earlier revision{number}; `rarog revisions {name}` lists those that are kept");
        return Err(ApiError::new(StatusCode::NOT_FOUND, "revision_not_found", message));
    };
    deploy(&rest, state, request, options.into()).await
}

pub(super) async fn set_paused<const PAUSED: bool>(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (_, group) = find(&state, &id)?;
    let mut request = GroupRequest::of(&group.spec);
    for pipeline in &mut request.pipelines {
        pipeline.settings.paused = Some(PAUSED);
    }
    deploy(&rest, state, request, REPLACE).await
}

pub(super) async fn definitions(State(rest): RestState) -> Response {
    let state = rest.read().await;
    let connector = |ConnectorSpec { name, connector_type, params, description }| ConnectorView {
        name,
        connector_type,
        params,
        description,
    };
    let connectors = state.connectors.values().map(|stored| connector(stored.spec.clone())).collect();
    let groups = state.groups_in_order().into_iter().map(|(_, group)| GroupRequest::of(&group.spec)).collect();
    AuditDetail::attach("all secrets were read".into(), ok(ClusterDefinitions { connectors, groups }))
}
