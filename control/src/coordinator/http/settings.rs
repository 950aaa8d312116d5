//! Rejects a deployment whose settings conflict with its programs.

use super::RestContext;
use crate::compile::CompiledProgram;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_model::group_request::{GroupRequest, PipelineRequest};
use rarog_model::ids::Uuid;
use rarog_model::protocol::PARALLELISM_PROTOCOL;
use rarog_model::settings::StateSetting;
use rarog_model::spec::PipelineSpec;
use rarog_model::state::ClusterState;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Checks each pipeline's settings against its program. All programs must compile.
pub(super) fn check(rest: &RestContext, state: &ClusterState, request: &GroupRequest) -> Result<(), ApiError> {
    for PipelineRequest { spec, settings } in &request.pipelines {
        let name = &spec.name;
        let parallelism = settings.settings().parallelism;
        parallelism.check(spec.replicas).map_err(|why| ApiError::invalid(format!("pipeline {name}: {why}")))?;
        let is_new_feature = parallelism.is_parallel() || settings.paused == Some(true);
        if let Some(worker) = state.worker_before(PARALLELISM_PROTOCOL).filter(|_| is_new_feature) {
            let message = format!(
                "pipeline {name}: worker {worker} runs an earlier version, which does not support workers, threads or pausing; upgrade it"
            );
            return Err(ApiError::invalid(message));
        }
        if settings.state != Some(StateSetting::Memory) {
            continue;
        }
        if settings.checkpoint_interval.is_some() {
            let message =
                format!("pipeline {name} takes no checkpoints with state memory: remove checkpoint_interval, or state");
            return Err(ApiError::invalid(message));
        }
        if program(rest, state, spec).is_some_and(|program| program.plan.delivers_once()) {
            let message = format!(
                "pipeline {name}: delivery exactly_once needs checkpoints, which state memory disables: remove \
                 one of the two settings"
            );
            return Err(ApiError::invalid(message));
        }
    }
    Ok(())
}

/// A pipeline that the policy scales keeps its `workers` unless the request has a number.
pub(super) fn keeping_scaled(mut request: GroupRequest, state: &ClusterState, id: Uuid) -> GroupRequest {
    for PipelineRequest { spec, settings } in &mut request.pipelines {
        let name = (request.name.clone(), spec.name.to_string());
        if state.scaling.as_ref().is_some_and(|policy| policy.pipelines.contains_key(&name)) {
            settings.workers.get_or_insert(state.settings_of(id, &spec.name).parallelism.workers);
        }
    }
    request
}

/// Replicas hand their state over at a marker in their input, which a paused pipeline does not read.
pub(super) fn check_paused(request: &GroupRequest, rescaled: &BTreeSet<Arc<str>>) -> Result<(), ApiError> {
    match request.pipelines.iter().find(|it| it.settings.paused == Some(true) && rescaled.contains(&it.spec.name)) {
        None => Ok(()),
        Some(PipelineRequest { spec, .. }) => Err(paused(&spec.name)),
    }
}

pub(super) fn paused(pipeline: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "paused", format!("pipeline {pipeline} is paused: resume its group first"))
}

/// Returns a pipeline's compiled program, or `None` if it no longer compiles.
pub(super) fn program(rest: &RestContext, state: &ClusterState, spec: &PipelineSpec) -> Option<Arc<CompiledProgram>> {
    rest.compiler.compile(&spec.source, &state.connectors).ok()
}
