//! Rejects a deployment whose settings conflict with its programs.

use super::RestContext;
use crate::compile::CompiledProgram;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_model::group_request::{GroupRequest, PipelineRequest};
use rarog_model::ids::Uuid;
use rarog_model::spec::{GroupSpec, PipelineSpec};
use rarog_model::state::ClusterState;
use std::sync::Arc;

/// Checks each pipeline's settings against its program. All programs must compile.
pub(super) fn check(rest: &RestContext, state: &ClusterState, group: &GroupSpec) -> Result<(), ApiError> {
    for spec in &group.pipelines {
        let PipelineSpec { name, settings, .. } = spec;
        let checked = settings.parallelism.check(spec.replicas);
        checked.map_err(|why| ApiError::invalid(format!("pipeline {name}: {why}")))?;
        if spec.replicas > 1
            && let Some(why) = program(rest, state, spec).and_then(|program| program.single_replica_reason())
        {
            return Err(ApiError::invalid(format!("pipeline {name}: {why}")));
        }
        if !settings.is_in_memory() {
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
    for PipelineRequest { name, settings, .. } in &mut request.pipelines {
        if state.scaling.as_ref().is_some_and(|policy| policy.pipeline(&request.name, name).is_some()) {
            settings.workers.get_or_insert(state.settings_of(id, name).parallelism.workers);
        }
    }
    request
}

pub(super) fn paused(pipeline: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "paused", format!("pipeline {pipeline} is paused: resume its group first"))
}

/// Returns a pipeline's compiled program, or `None` if it no longer compiles.
pub(super) fn program(rest: &RestContext, state: &ClusterState, spec: &PipelineSpec) -> Option<Arc<CompiledProgram>> {
    rest.compiler.compile(&spec.source, &state.connectors).ok()
}
