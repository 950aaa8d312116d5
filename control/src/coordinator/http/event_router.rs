//! Chooses the pipeline replicas that receive an injected event.
//!
//! The first route that matches the event type selects the pipeline; the default is the group's first one. If that
//! pipeline does not read the type, the event goes to those that do. Replicas take turns.
//! A table row goes to every pipeline that has the table.

use super::RestContext;
use super::views::{as_replicas, newest, placement};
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
        let of_tables = with(TypeUse::TablesOnly).flat_map(|name| active_replicas(self.group, name));
        let replicas = pipelines.into_iter().map(|name| self.replica(name)).chain(of_tables.map(Ok));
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

    fn replica(&self, name: &str) -> Result<(&'a PipelineKey, &'a PipelineState), ApiError> {
        match active_replicas(self.group, name)[..] {
            [] => Err(ApiError::routing(format!("pipeline {name} has no replicas"))),
            [only] => Ok(only),
            ref replicas => Ok(replicas[(self.rest.next_turn() % replicas.len() as u64) as usize]),
        }
    }

    /// Returns the worker of a pipeline with a partition key that holds the key of an event, under its name in the topology.
    pub(super) fn key_owner(&self, pipeline: &str, event: &InjectedEvent) -> Option<PlacementView> {
        let spec = self.group.spec.pipeline(pipeline)?;
        let field = spec.partition_key.as_deref()?;
        let plan = &self.rest.compiler.compile(&spec.source, &self.state.connectors).ok()?.plan;
        let owner = (self.rest.compiler.rules.key_owner)(
            plan,
            field,
            &event.event_type,
            &event.fields,
            spec.settings.parallelism,
        );
        let (key, replica) = active_replicas(self.group, pipeline).pop()?;
        let placement = placement(key, replica, self.state, self.rest.clock.now_ms());
        as_replicas(placement, self.group, self.state).into_iter().nth(owner.into())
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

/// Returns the newest replicas of a pipeline.
pub(super) fn active_replicas<'s>(group: &'s PipelineGroup, name: &str) -> Vec<(&'s PipelineKey, &'s PipelineState)> {
    newest(group).filter(|(key, _)| *key.name == *name).collect()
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
