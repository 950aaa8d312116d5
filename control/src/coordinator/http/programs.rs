//! The endpoints that validate, graph, diff and deploy a single program.

use super::groups::deploy;
use super::reported_problems::held;
use super::{RestContext, RestState, losses, ok};
use crate::compile::CompiledProgram;
use crate::coordinator::limits::check_group;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::limits::PROGRAM_BYTES;
use rarog_api::line_marks::for_diff;
use rarog_api::state_changes::EditAccount;
use rarog_api::types::{
    DiagnosticView, EditOptions, ProgramChanges, ProgramEdge, ProgramGraph, ProgramNode, ProgramNodeConfig,
    ProgramText, ProgramUpdate, Validated,
};
use rarog_lang::describe::operator;
use rarog_lang::plan::Plan;
use rarog_model::group_request::{GroupRequest, PipelineRequest};
use rarog_model::spec::PipelineSpec;
use rarog_model::state::ClusterState;
use similar::TextDiff;
use std::sync::Arc;
use std::time::Duration;

/// After this time, the diff is still correct but no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) async fn validate(
    State(rest): RestState,
    JsonBody(program): JsonBody<ProgramText>,
) -> Result<Json<Validated>, ApiError> {
    check_size(&program.source)?;
    let (_, problems) = rest.compiler.inspect(&program.source, &rest.state().connectors);
    let valid = !problems.iter().any(DiagnosticView::is_error);
    Ok(Json(Validated { valid, diagnostics: problems }))
}

pub(super) async fn graph(
    State(rest): RestState,
    JsonBody(program): JsonBody<ProgramText>,
) -> Result<Json<ProgramGraph>, ApiError> {
    check_size(&program.source)?;
    let (plan, problems) = rest.compiler.inspect(&program.source, &rest.state().connectors);
    let named = |problem: DiagnosticView| ("program".to_string(), problem);
    let plan = plan.ok_or_else(|| ApiError::diagnostics(&problems.into_iter().map(named).collect::<Vec<_>>()))?;
    Ok(Json(program_graph(&plan)))
}

/// Returns the group with the new program, its current revision, and the previous pipeline definition.
fn updated(
    state: &ClusterState,
    group: String,
    name: String,
    source: &str,
) -> (GroupRequest, u64, Option<PipelineRequest>) {
    let (mut request, revision) = match state.group_named(&group) {
        Some((_, group)) => (GroupRequest::of(&group.spec), group.revision),
        None => {
            (GroupRequest { name: group, pipelines: Vec::new(), routes: Vec::new(), constants: Default::default() }, 0)
        }
    };
    let before = request.pipelines.iter().find(|pipeline| *pipeline.name == *name).cloned();
    match request.pipelines.iter_mut().find(|pipeline| *pipeline.name == *name) {
        Some(pipeline) => pipeline.source = source.into(),
        None => request.pipelines.push(PipelineRequest::of(&PipelineSpec::new(&name, source))),
    }
    (request, revision, before)
}

/// Compiles the program of a pipeline as for a deployment.
pub(super) fn admit(
    rest: &RestContext,
    state: &ClusterState,
    name: &str,
    source: &str,
) -> Result<Arc<CompiledProgram>, ApiError> {
    let named = |problem: DiagnosticView| (name.to_string(), problem);
    let program = rest.compiler.admit(&source.into(), &state.connectors);
    program.map_err(|problems| ApiError::diagnostics(&problems.into_iter().map(named).collect::<Vec<_>>()))
}

pub(super) async fn changes(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    JsonBody(update): JsonBody<ProgramUpdate>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (request, revision, before) = updated(&state, group, name.clone(), &update.source);
    check_group(&request.spec()).map_err(ApiError::invalid)?;
    let new = admit(&rest, &state, &name, &update.source)?;
    let old = before.as_ref().and_then(|before| rest.compiler.compile(&before.source, &state.connectors).ok());
    let old = old.map(|old| old.plan.clone()).unwrap_or_default();
    let old_source = before.as_ref().map_or("", |before| &before.source);
    let deployed = state.group_named(&request.name).map(|(_, group)| group);
    let operators = losses::operators(deployed, &name, &old, &new.plan);
    let health = rest.monitor.health();
    let held = deployed.and_then(|group| held(group, &name, &health));
    let EditAccount { operators, impacts } = EditAccount::of_change(&old, &new.plan, operators, held);
    let sources = [old_source, &update.source].map(for_diff);
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&sources[0], &sources[1]);
    let diff = diff.unified_diff().missing_newline_hint(false).to_string();
    Ok(ok(ProgramChanges { revision, is_new: before.is_none(), diff, operators, impacts }))
}

pub(super) async fn update(
    State(rest): RestState,
    QueryParams(options): QueryParams<EditOptions>,
    PathParams((group, name)): PathParams<(String, String)>,
    JsonBody(update): JsonBody<ProgramUpdate>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (request, revision, _) = updated(&state, group, name, &update.source);
    if let Some(seen) = update.revision.filter(|seen| *seen != revision) {
        let message = format!("group {} is at revision {revision}, not {seen}: review the changes again", request.name);
        return Err(ApiError::new(StatusCode::CONFLICT, "conflict", message));
    }
    deploy(&rest, state, request, options.into()).await
}

pub(super) fn check_size(source: &str) -> Result<(), ApiError> {
    if source.len() > PROGRAM_BYTES { Err(ApiError::too_large("the program", PROGRAM_BYTES, "bytes")) } else { Ok(()) }
}

fn program_graph(plan: &Plan) -> ProgramGraph {
    let mut nodes = Vec::new();
    let mut edges = Vec::new();
    for (id, node) in plan.nodes.iter().enumerate() {
        let stream = plan.streams.get(node.stream as usize).map(|stream| stream.name.to_string());
        let columns = plan.layouts.get(node.layout as usize).map_or(&[][..], |layout| &layout.columns);
        let fields: Vec<_> = columns.iter().map(|column| column.name.to_string()).collect();
        nodes.push(ProgramNode {
            id: format!("n{id}"),
            label: operator(plan, node),
            node_type: node.op.properties().kind.name(),
            config: ProgramNodeConfig { stream, fields },
        });
        for input in &node.inputs {
            edges.push(ProgramEdge {
                id: format!("n{input}-n{id}"),
                source: format!("n{input}"),
                target: format!("n{id}"),
            });
        }
    }
    ProgramGraph { nodes, edges }
}
