//! The tables and views of a group. Rows are fetched from the worker of a pipeline that has the table.

use super::event_router::active_replicas;
use super::views::placement;
use super::worker_call::WorkerCall;
use super::{RestContext, RestState, groups, ok};
use crate::worker::tables::no_table;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::types::{DeclaredTables, PipelineStatus, RowQuery, TableView};
use rarog_model::spec::PipelineSpec;
use rarog_model::state::{ClusterState, PipelineGroup};
use serde_json::json;

/// Returns the tables of all pipelines, in pipeline order.
fn tables(rest: &RestContext, state: &ClusterState, group: &PipelineGroup) -> Vec<TableView> {
    let of = |spec: &PipelineSpec| {
        Some(TableView::all(&rest.compiler.compile(&spec.source, &state.connectors).ok()?.plan, Some(&spec.name)))
    };
    group.spec.pipelines.iter().filter_map(of).flatten().collect()
}

pub(super) async fn list(State(rest): RestState, PathParams(group): PathParams<String>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (_, group) = groups::find(&state, &group)?;
    Ok(ok(DeclaredTables { tables: tables(&rest, &state, group) }))
}

pub(super) async fn rows(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<RowQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let state = &state;
    let (_, group) = groups::find(state, &group)?;
    let mut known = tables(&rest, state, group);
    let replica = query.pipeline.as_deref().filter(|name| name.contains('#'));
    if let Some(wanted) = query.pipeline.as_deref().and_then(|name| name.split('#').next()) {
        group.spec.pipelines.iter().find(|spec| *spec.name == *wanted).ok_or_else(|| ApiError::no_pipeline(wanted))?;
        known.retain(|table| table.pipeline.as_deref() == Some(wanted));
    }
    let pipelines = known.iter().filter(|known| *known.table == name).filter_map(|known| known.pipeline.as_deref());
    let placements = pipelines
        .flat_map(|pipeline| active_replicas(group, pipeline))
        .map(|(key, of)| placement(key, of, state, rest.clock.now_ms()))
        .filter(|of| replica.is_none_or(|name| of.pipeline_name == name));
    // A pipeline that is waiting for a connection can still serve its rows.
    let target = placements.min_by_key(|of| (!matches!(of.status, PipelineStatus::Running), of.worker_id.is_empty()));
    let target = target.ok_or_else(|| {
        replica
            .filter(|_| known.iter().any(|of| *of.table == name))
            .map_or_else(|| no_table(&name, &known), ApiError::no_pipeline)
    })?;
    if target.worker_id.is_empty() {
        return Err(ApiError::routing(format!(
            "no worker runs pipeline {}, which has table {name}",
            target.pipeline_name
        )));
    }
    let path = format!("/api/v1/pipelines/{}/tables/{name}?{}", target.pipeline_id, uri.query().unwrap_or_default());
    let mut answer = WorkerCall::get(&path, &headers).relay_json(&rest, state, &target.worker_id).await?;
    if let Some(members) = answer.as_object_mut() {
        members.insert("pipeline".into(), json!(target.pipeline_name));
    }
    Ok(ok(answer))
}
