//! Forwards injected events to the workers that run their target pipelines.
//!
//! The first route that matches the event type selects the pipeline; the default is the group's first one. The replica
//! is chosen by key, or else round-robin. A table row goes to every replica of every pipeline that has the table.

use super::views::{newest, placement};
use super::worker_call::WorkerCall;
use super::{RestContext, RestState, groups, json_response};
use crate::api::error::ApiError;
use crate::api::extract::{JsonBody, PathParams};
use crate::api::types::{EventRouted, InjectedEvent, PipelineStatus, PlacementView};
use crate::model::ids::PipelineKey;
use crate::model::spec::{GroupSpec, PipelineSpec};
use crate::model::state::{ClusterState, PipelineGroup, PipelineState};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) async fn inject(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    headers: HeaderMap,
    JsonBody(event): JsonBody<InjectedEvent>,
) -> Result<Response, ApiError> {
    let reading = rest.read().await;
    let group = groups::find_unpaused(&reading.state, &id)?;
    let (target, others) = EventRouter::new(&rest, group, &reading.state).targets(&event)?;
    let path = |of: &PlacementView| format!("/api/v1/pipelines/{}/events", of.pipeline_id);
    let body = serde_json::to_vec(&event).expect("names and JSON values can be written");
    for other in &others {
        WorkerCall::post(&path(other), &headers, body.clone())
            .fetch_json(&rest, &reading.state, &other.worker_id)
            .await?;
    }
    let response =
        WorkerCall::post(&path(&target), &headers, body).fetch_json(&rest, &reading.state, &target.worker_id).await?;
    let body = EventRouted { routed_to: target.pipeline_name, worker_id: target.worker_id, worker_response: response };
    Ok(json_response(StatusCode::OK, body))
}

/// Routes events to the pipelines of a group.
pub(super) struct EventRouter<'a> {
    rest: &'a RestContext,
    group: &'a PipelineGroup,
    state: &'a ClusterState,
    /// By event type, the pipelines that read it, and whether each does so for tables alone.
    readers: BTreeMap<Arc<str>, Vec<(&'a str, bool)>>,
}

impl<'a> EventRouter<'a> {
    pub(super) fn new(rest: &'a RestContext, group: &'a PipelineGroup, state: &'a ClusterState) -> Self {
        let mut readers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for spec in &group.spec.pipelines {
            let Ok(program) = rest.compiler.compile(&spec.source, &state.connectors) else { continue };
            for input in &program.plan.inputs {
                readers.entry(input.event.clone()).or_default().push((&*spec.name, input.tables_only));
            }
        }
        EventRouter { rest, group, state, readers }
    }

    /// Returns the primary target of an event, and the others that receive a copy. All must be running.
    pub(super) fn targets(&self, event: &InjectedEvent) -> Result<(PlacementView, Vec<PlacementView>), ApiError> {
        let readers = self.readers.get(event.event_type.as_str()).map_or(&[][..], Vec::as_slice);
        let replicas = readers
            .iter()
            .filter(|(_, is_row)| *is_row)
            .flat_map(|(name, _)| active_replicas(self.group, self.state, name));
        let placed = replicas.map(|(key, of)| running(placement(key, of, self.state, self.rest.clock.now_ms())));
        let mut of_tables = placed.collect::<Result<Vec<_>, _>>()?;
        let is_for_streams =
            routed(&self.group.spec, &event.event_type).is_some_and(|spec| readers.contains(&(&spec.name, false)));
        let first = if is_for_streams || of_tables.is_empty() {
            target(self.rest, self.group, self.state, event)?
        } else {
            of_tables.remove(0)
        };
        Ok((first, of_tables))
    }
}

/// The pipeline that routes choose for an event.
fn target(
    rest: &RestContext,
    group: &PipelineGroup,
    state: &ClusterState,
    event: &InjectedEvent,
) -> Result<PlacementView, ApiError> {
    let spec = routed(&group.spec, &event.event_type).ok_or_else(|| ApiError::routing("the group has no pipelines"))?;
    let replicas = active_replicas(group, state, &spec.name);
    let replica = replicas.first().map_or(0, |(key, pipeline)| {
        let any = || rest.next_turn() % u64::from(pipeline.replicas.max(1));
        let of_key = if pipeline.replicas > 1 { rest.compiler.replica(state, key, event) } else { Some(0) };
        of_key.unwrap_or_else(|| u16::try_from(any()).expect("it is less than the number of replicas"))
    });
    let wanted = replicas.iter().find(|(key, _)| key.replica == replica);
    let placement = wanted.map(|(key, pipeline)| placement(key, pipeline, state, rest.clock.now_ms()));
    running(placement.ok_or_else(|| ApiError::routing(format!("pipeline {} has no replicas", spec.name)))?)
}

/// Fails unless the placement accepts events.
fn running(placement: PlacementView) -> Result<PlacementView, ApiError> {
    if matches!(placement.status, PipelineStatus::Running | PipelineStatus::Moving) {
        return Ok(placement);
    }
    let status = placement.status;
    let reason = placement.reason.as_deref().map_or_else(String::new, |reason| format!(": {reason}"));
    let name = &placement.pipeline_name;
    Err(ApiError::routing(format!("pipeline {name} is {status}{reason}")))
}

/// Returns the replicas that process records: the newest ones, unless they are waiting for their predecessors.
pub(super) fn active_replicas<'s>(
    group: &'s PipelineGroup,
    state: &'s ClusterState,
    name: &str,
) -> Vec<(&'s PipelineKey, &'s PipelineState)> {
    let newest: Vec<_> = newest(group).filter(|(key, _)| *key.name == *name).collect();
    let waiting = newest.first().filter(|(key, _)| !state.has_predecessors_states(key));
    waiting.map_or(newest.clone(), |(key, _)| state.predecessors(key))
}

/// Returns the pipeline that an event type is routed to.
fn routed<'g>(spec: &'g GroupSpec, event_type: &str) -> Option<&'g PipelineSpec> {
    let takes = |pattern: &String| match pattern.strip_suffix('*') {
        Some(prefix) => event_type.starts_with(prefix),
        None => event_type == pattern,
    };
    let route = spec.routes.iter().find(|route| route.event_types.iter().any(takes));
    let named = route.and_then(|route| spec.pipelines.iter().find(|it| *it.name == *route.to_pipeline));
    named.or_else(|| spec.pipelines.first())
}
