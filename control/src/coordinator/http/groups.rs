//! The endpoints that deploy and manage pipeline groups.
//!
//! ```text
//!   spec ──> limits ──> every program is compiled ──> is state lost? ──> any worker ready? ──> Deploy ──> up to 5 s for placements ──> 201
//!              400           400, all diagnostics          409                 503               409
//! ```
//! Deploying an identical group is idempotent, so a pipeline never runs twice.

use super::audit::AuditDetail;
use super::losses::ClusterEdit;
use super::reported_problems::refused_programs;
use super::restore_times::RestoreTimes;
use super::views::{group_view, is_settled, with_reports, without_secrets};
use super::{RestContext, RestState, connectors, json_response, ok, settings, staleness, warnings};
use crate::compile::AWAITS_MERGE;
use crate::compile::ProgramCompiler;
use crate::coordinator::limits::{DEPLOY_TIMEOUT, GROUPS, WRITE_TIMEOUT, check_group};
use crate::raft::SubmitError;
use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::page::Page;
use rarog_api::types::{DeployOptions, DiagnosticView, GroupList, GroupView, TornDown};
use rarog_model::command::{Change, CommandOutcome, Deployment, DeploymentExtras};
use rarog_model::group_request::GroupRequest;
use rarog_model::ids::Uuid;
use rarog_model::lookup::first;
use rarog_model::spec::GroupSpec;
use rarog_model::state::{ClusterState, Phase, PipelineGroup, ProgramFacts, WorkerRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// A group by its id, or by its name.
pub(super) fn find<'s>(state: &'s ClusterState, id: &str) -> Result<(Uuid, &'s PipelineGroup), ApiError> {
    let by_id = id.parse::<Uuid>().ok().and_then(|id| state.groups.get_key_value(&id));
    let found = by_id.or_else(|| state.groups.iter().find(|(_, group)| group.spec.name == id));
    found.map(|(id, group)| (*id, &**group)).ok_or_else(|| ApiError::no_group(id))
}

/// Like `find`, but fails if any pipeline of the group is paused.
pub(super) fn find_unpaused<'s>(state: &'s ClusterState, id: &str) -> Result<&'s PipelineGroup, ApiError> {
    let (_, group) = find(state, id)?;
    let paused = group.spec.pipelines.iter().find(|spec| spec.settings.is_paused);
    paused.map_or(Ok(group), |spec| Err(settings::paused(&spec.name)))
}

pub(super) async fn list(
    State(rest): RestState,
    headers: HeaderMap,
    QueryParams(page): QueryParams<Page>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let now_ms = rest.clock.now_ms();
    let mut groups: Vec<_> = state.groups.iter().collect();
    groups.sort_by_key(|(_, group)| group.number);
    let has_secrets = rest.keys.may_see_secrets(&headers);
    let health = rest.monitor.health();
    let times = RestoreTimes::of(&health);
    let view = |(id, group): (&Uuid, &Arc<PipelineGroup>)| {
        let mut view = with_reports(group_view(*id, group, &state, now_ms), group, &health, &times, &state, now_ms);
        view.findings.warnings.extend(refused_programs(group, &state, &rest.compiler));
        if has_secrets { view } else { without_secrets(view) }
    };
    let (pipeline_groups, pagination) = page.of(groups.into_iter(), view)?;
    let sessions_to_remove = state.tombstones.len();
    Ok(ok(GroupList { pipeline_groups, total: pagination.total, pagination, sessions_to_remove }))
}

pub(super) async fn show(
    State(rest): RestState,
    headers: HeaderMap,
    PathParams(id): PathParams<String>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (id, group) = find(&state, &id)?;
    let view = group_view(id, group, &state, rest.clock.now_ms());
    let health = rest.monitor.health();
    let mut view = with_reports(view, group, &health, &RestoreTimes::of(&health), &state, rest.clock.now_ms());
    view.findings.warnings.extend(refused_programs(group, &state, &rest.compiler));
    Ok(ok(if rest.keys.may_see_secrets(&headers) { view } else { without_secrets(view) }))
}

/// Only the Kubernetes controller passes `extras`.
pub(super) async fn create(
    State(rest): RestState,
    extras: Option<Extension<DeploymentExtras>>,
    QueryParams(options): QueryParams<DeployOptions>,
    JsonBody(request): JsonBody<GroupRequest>,
) -> Result<Response, ApiError> {
    deploy_with(&rest, rest.read().await, request, options, extras.map(|extras| extras.0).unwrap_or_default()).await
}

pub(super) async fn replace(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    QueryParams(options): QueryParams<DeployOptions>,
    JsonBody(request): JsonBody<GroupRequest>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let name = &find(&state, &id)?.1.spec.name;
    if *name != request.name {
        return Err(ApiError::invalid(format!(
            "the group is named {name}, but the body has the name {}: a group cannot be renamed",
            request.name
        )));
    }
    deploy(&rest, state, request, DeployOptions { replace: true, ..options }).await
}

pub(super) async fn remove(State(rest): RestState, PathParams(id): PathParams<String>) -> Result<Response, ApiError> {
    let (group, detail) = find(&*rest.read().await, &id).map(|(id, of)| (id, format!("group {}", of.spec.name)))?;
    rest.submit(Change::Delete { group }).await?;
    Ok(AuditDetail::attach(detail, json_response(StatusCode::OK, TornDown { torn_down: true })))
}

pub(super) async fn deploy(
    rest: &RestContext,
    state: Arc<ClusterState>,
    request: GroupRequest,
    options: DeployOptions,
) -> Result<Response, ApiError> {
    deploy_with(rest, state, request, options, DeploymentExtras::default()).await
}

pub(super) async fn deploy_with(
    rest: &RestContext,
    state: Arc<ClusterState>,
    mut request: GroupRequest,
    options: DeployOptions,
    mut extras: DeploymentExtras,
) -> Result<Response, ApiError> {
    // The limits apply to the work of setting constants, and to its result.
    check_group(&request.spec()).map_err(ApiError::invalid)?;
    request.set_constants(&Default::default()).map_err(ApiError::invalid)?;
    let spec = request.spec();
    check_group(&spec).map_err(ApiError::invalid)?;
    let mut state = formed(rest, state).await?;
    let before = state.clone();
    extras.connectors.retain(|spec| before.connectors.get(&spec.name).is_none_or(|known| known.spec != *spec));
    if !extras.connectors.is_empty() {
        state = Arc::new(connectors::with_connectors(&rest.compiler, &before, &spec.name, &extras.connectors)?);
    }
    let facts = compile(rest, &state, &spec).await?;
    for pipeline in &mut request.pipelines {
        pipeline.resolve_replicas(&facts[&pipeline.name]);
    }
    let existing = state.group_named(&spec.name);
    if let Some(key) = existing.and_then(|(_, group)| group.pipelines.keys().find(|key| state.awaits_merge(key))) {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "not_accepted",
            format!("pipeline {}: {AWAITS_MERGE}", key.name),
        ));
    }
    let request = match existing {
        Some((id, _)) => settings::keeping_scaled(request, &state, id).keeping(|name| state.settings_of(id, name)),
        None => request,
    };
    let spec = request.spec();
    settings::check(rest, &state, &spec)?;
    let is_new = existing.is_none();
    let mut warnings = warnings::of_programs(rest, &state, &spec);
    if let Some((id, group)) = existing {
        let is_owned = extras.resource.is_none() || group.resource == extras.resource;
        if group.spec == spec && extras.connectors.is_empty() && is_owned {
            // The leader may have another revision.
            if staleness::is_stale() {
                return Err(SubmitError::NoLeader.into());
            }
            let mut response =
                ok(GroupView { deployment_warnings: warnings, ..group_view(id, group, &state, rest.clock.now_ms()) });
            response.extensions_mut().insert(AuditDetail::Unchanged);
            return Ok(response);
        }
    }
    // A group that is not replaced is rejected as a conflict.
    if is_new || options.replace {
        let edit = ClusterEdit { before: &before, after: &state, group: Some(&spec) };
        warnings.extend(edit.check_losses(rest, options.keep_state)?);
    }
    let is_ready = state.workers.values().any(WorkerRecord::accepts_pipelines);
    if is_new {
        if !is_ready && !options.wait_for_workers {
            return Err(ApiError::no_workers_available());
        }
        if state.groups.len() >= GROUPS {
            return Err(ApiError::invalid(format!("the cluster has {GROUPS} groups, which is the limit")));
        }
    }
    if extras.is_dry_run {
        let mut response = json_response(StatusCode::OK, ());
        response.extensions_mut().insert(AuditDetail::Unchanged);
        return Ok(response);
    }
    let started = Instant::now();
    let count = spec.pipelines.len();
    let id = rest.new_id();
    let seen = Some(existing.map_or(0, |(_, group)| group.revision));
    let changed: Vec<String> = extras.connectors.iter().map(|spec| spec.name.clone()).collect();
    let deployment = Deployment { replace: options.replace, seen, extras, ..Deployment::new(id, spec, facts) };
    let outcome = rest.submit(deployment.into()).await;
    rest.counters.deployed(outcome.is_ok(), count, started.elapsed());
    let CommandOutcome::Group { id, .. } = outcome? else {
        return Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "deploy_failed", "the group was not stored"));
    };
    let state = if is_ready { settled(rest, id).await } else { rest.state() };
    if let Some((name, reason)) = failed_start(&before, &state, id, &changed) {
        let why = format!("pipeline {name} cannot be started: {reason}");
        return Err(roll_back(rest, &before, id, &state, &changed, &why).await);
    }
    let group = state.groups.get(&id).ok_or_else(|| ApiError::no_group(&id.to_string()))?;
    let view = GroupView { deployment_warnings: warnings, ..group_view(id, group, &state, rest.clock.now_ms()) };
    let of_connectors: String = changed.iter().map(|name| format!(", connector {name}")).collect();
    let detail = format!("group {}, revision {}{of_connectors}", view.name, view.revision);
    Ok(AuditDetail::attach(detail, json_response(if is_new { StatusCode::CREATED } else { StatusCode::OK }, view)))
}

/// Waits up to the write timeout until this coordinator is part of a formed cluster, and returns the state.
async fn formed(rest: &RestContext, state: Arc<ClusterState>) -> Result<Arc<ClusterState>, ApiError> {
    if state.cluster.is_some() {
        return Ok(state);
    }
    let mut states = rest.consensus.watch();
    let has_formed = timeout(WRITE_TIMEOUT, states.wait_for(|state| state.cluster.is_some())).await;
    if !has_formed.is_ok_and(|seen| seen.is_ok()) {
        return Err(SubmitError::NoLeader.into());
    }
    Ok(rest.read().await)
}

/// Returns the name and error of a previously running pipeline whose new program, changed `connectors` or new
/// replicas failed to start.
fn failed_start(
    before: &ClusterState,
    now: &ClusterState,
    group: Uuid,
    connectors: &[String],
) -> Option<(Arc<str>, String)> {
    let old = before.groups.get(&group)?;
    let new = now.groups.get(&group)?;
    let source = |group: &PipelineGroup, name: &str| {
        group.spec.pipelines.iter().find(|pipeline| *pipeline.name == *name).map(|pipeline| pipeline.source.clone())
    };
    new.pipelines.iter().find_map(|(key, pipeline)| {
        let placement = pipeline.placement.as_ref()?;
        let Phase::Failed { reason } = &placement.phase else { return None };
        let has_run = pipeline.last_run.as_ref().is_some_and(|run| run.epoch == placement.epoch);
        let incarnation = old.incarnation_of(&key.name)?;
        let is_newly_shared = key.incarnation > incarnation && pipeline.replicas > 1;
        let former = if is_newly_shared { first(key, incarnation) } else { key.clone() };
        let ran = !matches!(old.pipelines.get(&former)?.placement.as_ref()?.phase, Phase::Failed { .. });
        let uses = |name| now.facts_of(key).is_some_and(|facts| facts.connectors.contains(name));
        let is_new = is_newly_shared || connectors.iter().any(uses) || source(old, &key.name) != source(new, &key.name);
        (ran && is_new && !has_run).then(|| (key.name.clone(), reason.clone()))
    })
}

/// Rolls a group and the changed `connectors` back unless it was changed concurrently. Its pipelines keep their state. Returns the error for the
/// client.
async fn roll_back(
    rest: &RestContext,
    before: &ClusterState,
    id: Uuid,
    now: &ClusterState,
    connectors: &[String],
    why: &str,
) -> ApiError {
    let failed = |what: &str| ApiError::new(StatusCode::CONFLICT, "start_failed", format!("{why}; {what}"));
    let (Some(old), Some(new)) = (before.groups.get(&id), now.groups.get(&id)) else {
        return failed("the group no longer exists");
    };
    let is_ours = rest.state().groups.get(&id).is_some_and(|group| group.revision == new.revision);
    let deployment = Deployment {
        seen: Some(new.revision),
        replace: true,
        extras: DeploymentExtras {
            connectors: connectors.iter().filter_map(|name| Some(before.connectors.get(name)?.spec.clone())).collect(),
            obsolete: connectors.iter().filter(|name| !before.connectors.contains_key(*name)).cloned().collect(),
            ..DeploymentExtras::default()
        },
        ..Deployment::new(id, old.spec.clone(), old.facts.clone())
    };
    if is_ours && rest.submit(deployment.into()).await.is_ok() {
        settled(rest, id).await;
        let is_left = |name: &str| new.spec.pipelines.iter().any(|it| *it.name == *name);
        let gone: Vec<&str> = old.spec.pipelines.iter().map(|it| &*it.name).filter(|name| !is_left(name)).collect();
        return failed(&match gone[..] {
            [] => "the group was rolled back".to_owned(),
            _ => format!(
                "the group was rolled back, but {} had been removed: it starts without state and skips the \
                 messages sent in the meantime",
                gone.join(", ")
            ),
        });
    }
    failed("the group was changed concurrently, or could not be rolled back: deploy the previous programs")
}

/// Waits until every pipeline of a group has settled, or [`DEPLOY_TIMEOUT`] has passed.
async fn settled(rest: &RestContext, id: Uuid) -> Arc<ClusterState> {
    let mut states = rest.consensus.watch();
    // The change has already been applied locally, so a missing group was deleted since.
    let done = states.wait_for(|state| state.groups.get(&id).is_none_or(|group| is_settled(group)));
    match timeout(DEPLOY_TIMEOUT, done).await {
        Ok(Ok(state)) => state.clone(),
        Ok(Err(_)) | Err(_) => rest.state(),
    }
}

/// Compiles every program of a group, or returns all diagnostics.
async fn compile(
    rest: &RestContext,
    state: &ClusterState,
    spec: &GroupSpec,
) -> Result<BTreeMap<Arc<str>, ProgramFacts>, ApiError> {
    let mut facts = BTreeMap::new();
    let mut wrong: Vec<(String, DiagnosticView)> = Vec::new();
    let deployed = state.group_named(&spec.name).map(|(_, group)| &group.spec);
    for pipeline in &spec.pipelines {
        let is_deployed =
            deployed.and_then(|of| of.pipeline(&pipeline.name)).is_some_and(|of| of.source == pipeline.source);
        let admit = if is_deployed { ProgramCompiler::readmit } else { ProgramCompiler::admit };
        match admit(&rest.compiler, &pipeline.source, &state.connectors) {
            Ok(program) => {
                let connectors = program.connectors.keys().cloned().collect();
                facts.insert(pipeline.name.clone(), ProgramFacts { stateful: program.stateful, connectors });
            }
            Err(problems) => wrong.extend(problems.into_iter().map(|problem| (pipeline.name.to_string(), problem))),
        }
        // Yield to other requests between programs.
        tokio::task::yield_now().await;
    }
    if wrong.is_empty() { Ok(facts) } else { Err(ApiError::diagnostics(&wrong)) }
}
