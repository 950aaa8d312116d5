//! Has a worker compare an edited program with the deployed one.

use super::connectors::with_connectors;
use super::programs::{admit, check_size};
use super::worker_call::WorkerCall;
use super::{RestContext, RestState, json_response, ok};
use crate::compile::CompiledProgram;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams};
use rarog_api::types::{ComparedProgram, Comparison, ComparisonRequest, ConnectorView, ProgramPair};
use rarog_model::ids::{Uuid, WorkerId};
use rarog_model::protocol::PROTOCOL;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::{ClusterState, PipelineGroup};
use serde_json::json;

const ON_WORKER: &str = "/api/v1/comparisons";

pub(super) async fn start(
    State(rest): RestState,
    PathParams((group_name, name)): PathParams<(String, String)>,
    headers: HeaderMap,
    JsonBody(ComparisonRequest { source, connectors, period }): JsonBody<ComparisonRequest>,
) -> Result<Response, ApiError> {
    check_size(&source)?;
    let state = rest.read().await;
    let spec = |ConnectorView { name, connector_type, params, description }| ConnectorSpec {
        name,
        connector_type,
        params,
        description,
    };
    let after =
        with_connectors(&rest.compiler, &state, &group_name, &Vec::from_iter(connectors.into_iter().map(spec)))?;
    let now = compared(&source, &*admit(&rest, &after, &name, &source)?);
    let group = state.group_named(&group_name).map(|(_, group)| group);
    let deployed = group.and_then(|group| group.spec.pipeline(&name));
    let before = deployed.map(|old| {
        let program = rest
            .compiler
            .compile(&old.source, &state.connectors)
            .or_else(|_| admit(&rest, &state, &name, &old.source))?;
        Ok::<_, ApiError>(compared(&old.source, &program))
    });
    let pair = ProgramPair { before: before.transpose()?, now, period };
    let worker = worker(&state, group, &name).ok_or_else(|| {
        ApiError::routing("no worker can run the comparison: none is ready that has this version of rarog")
    })?;
    let call = WorkerCall::post(ON_WORKER, &headers, json!(pair).to_string());
    Ok(json_response(StatusCode::ACCEPTED, ask(&rest, &state, worker.as_str(), call).await?))
}

/// The connectors have their secrets.
fn compared(source: &str, program: &CompiledProgram) -> ComparedProgram {
    let view = |ConnectorSpec { name, connector_type, params, description }| ConnectorView {
        name,
        connector_type,
        params,
        description,
    };
    ComparedProgram { source: source.into(), connectors: program.connectors.values().cloned().map(view).collect() }
}

/// Prefers the pipeline's own worker, which has its files, secrets and access policy.
fn worker<'s>(state: &'s ClusterState, group: Option<&'s PipelineGroup>, name: &str) -> Option<&'s WorkerId> {
    let placed = || group.into_iter().flat_map(|group| &group.pipelines);
    let own = placed().filter(|(key, _)| *key.name == *name).chain(placed());
    let preferred = own.filter_map(|(_, pipeline)| Some(&pipeline.placement.as_ref()?.worker));
    let is_able = |id: &&WorkerId| {
        state.workers.get(*id).is_some_and(|worker| worker.accepts_pipelines() && worker.protocol == PROTOCOL)
    };
    preferred.chain(state.workers.keys()).find(is_able)
}

pub(super) async fn show_or_cancel(
    State(rest): RestState,
    method: Method,
    PathParams((worker, id)): PathParams<(String, Uuid)>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    if !state.workers.contains_key(&WorkerId::new(&worker)) {
        return Err(ApiError::no_worker(&worker));
    }
    let path = format!("{ON_WORKER}/{id}");
    Ok(ok(ask(&rest, &state, &worker, WorkerCall { method, ..WorkerCall::get(&path, &headers) }).await?))
}

async fn ask(
    rest: &RestContext,
    state: &ClusterState,
    worker: &str,
    call: WorkerCall<'_>,
) -> Result<Comparison, ApiError> {
    Ok(Comparison { worker_id: Some(worker.into()), ..call.ask(rest, state, worker).await? })
}
