//! Chooses the pipeline replicas that receive an injected event.
//!
//! The first route that matches the event type selects the pipeline; the default is the group's first one. If that
//! pipeline does not read the type, the event goes to those that do. The replica is chosen by key, or else round-robin.
//! A table row goes to every replica of every pipeline that has the table.

use super::RestContext;
use super::views::{newest, placement};
use rarog_api::error::ApiError;
use rarog_api::injection::{KnownTypes, read_inputs};
use rarog_api::types::{InjectedEvent, PipelineStatus, PlacementView};
use rarog_model::ids::PipelineKey;
use rarog_model::spec::{GroupSpec, PipelineSpec};
use rarog_model::state::{ClusterState, Phase, PipelineGroup, PipelineState, WorkerStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a pipeline uses an event type.
#[derive(Clone, Copy, PartialEq)]
enum TypeUse {
    /// Its events only advance the clock.
    Declared,
    Streams,
    TablesOnly,
}

pub(super) struct EventRouter<'a> {
    rest: &'a RestContext,
    group: &'a PipelineGroup,
    state: &'a ClusterState,
    pub known: KnownTypes,
    /// By event type, the pipelines that use it.
    users: BTreeMap<Arc<str>, Vec<(&'a str, TypeUse)>>,
}

impl<'a> EventRouter<'a> {
    pub(super) fn new(rest: &'a RestContext, group: &'a PipelineGroup, state: &'a ClusterState) -> Self {
        let mut users: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut plans = Vec::new();
        for spec in &group.spec.pipelines {
            let Ok(program) = rest.compiler.compile(&spec.source, &state.connectors) else { continue };
            let read: BTreeSet<_> = read_inputs(&program.plan).map(|input| &input.event).collect();
            for input in &program.plan.inputs {
                let usage = match read.get(&input.event) {
                    _ if input.tables_only => TypeUse::TablesOnly,
                    Some(_) => TypeUse::Streams,
                    None => TypeUse::Declared,
                };
                users.entry(input.event.clone()).or_default().push((&*spec.name, usage));
            }
            plans.push(program.plan.clone());
        }
        EventRouter { rest, group, state, known: KnownTypes::of(plans.iter().map(|plan| &**plan)), users }
    }

    /// Returns at least one receiver. All must accept events.
    pub(super) fn targets(&self, event: &InjectedEvent) -> Result<Vec<PlacementView>, ApiError> {
        let users = self.users.get(event.event_type.as_str()).map_or(&[][..], Vec::as_slice);
        let with = |wanted: TypeUse| users.iter().filter(move |(_, usage)| *usage == wanted).map(|(name, _)| *name);
        let routed = routed(&self.group.spec, &event.event_type);
        let routed = &*routed.ok_or_else(|| ApiError::routing("the group has no pipelines"))?.name;
        let pipelines: Vec<&str> = match users.iter().find(|(name, _)| *name == routed).map(|(_, usage)| *usage) {
            Some(TypeUse::Streams) => vec![routed],
            Some(TypeUse::TablesOnly) => Vec::new(),
            _ if with(TypeUse::Streams).next().is_some() => with(TypeUse::Streams).collect(),
            None if with(TypeUse::TablesOnly).next().is_some() => Vec::new(),
            Some(TypeUse::Declared) | None => vec![routed],
        };
        let of_tables = with(TypeUse::TablesOnly).flat_map(|name| active_replicas(self.group, self.state, name));
        let replicas = pipelines.into_iter().map(|name| self.replica(name, event)).chain(of_tables.map(Ok));
        let now_ms = self.rest.clock.now_ms();
        let receiver = |(key, pipeline): (_, &PipelineState)| {
            let view = placement(key, pipeline, self.state, now_ms);
            if self.is_degraded_by_worker(pipeline) { Ok(view) } else { running(view) }
        };
        replicas.map(|replica| replica.and_then(receiver)).collect()
    }

    /// Such a pipeline may still read input. Its worker refuses events if it does not.
    fn is_degraded_by_worker(&self, pipeline: &PipelineState) -> bool {
        pipeline.placement.as_ref().is_some_and(|placement| {
            let status = self.state.workers.get(&placement.worker).map(|worker| worker.status);
            matches!(
                (&placement.phase, status),
                (Phase::Degraded { .. }, Some(WorkerStatus::Ready | WorkerStatus::Draining))
            )
        })
    }

    fn replica(&self, name: &str, event: &InjectedEvent) -> Result<(&'a PipelineKey, &'a PipelineState), ApiError> {
        let replicas = active_replicas(self.group, self.state, name);
        let number = replicas.first().filter(|(_, pipeline)| pipeline.replicas > 1).map_or(0, |(key, pipeline)| {
            let any = || self.rest.next_turn() % u64::from(pipeline.replicas);
            let of_key = self.rest.compiler.replica(self.state, key, Some(&event.event_type), &event.fields);
            of_key.unwrap_or_else(|| u16::try_from(any()).expect("it is less than the number of replicas"))
        });
        let wanted = replicas.into_iter().find(|(key, _)| key.replica == number);
        wanted.ok_or_else(|| ApiError::routing(format!("pipeline {name} has no replicas")))
    }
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
