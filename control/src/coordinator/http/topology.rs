//! The cluster topology, and the operator graph of a running group.

use super::reported_problems::confirm_copies;
use super::restore_times::RestoreTimes;
use super::views::{as_replicas, placements};
use super::worker_call::WorkerCall;
use super::{RestState, groups, ok};
use crate::coordinator::liveness_report::ClusterHealth;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::PathParams;
use rarog_api::types::{
    ClusterTopology, PipelineStatus, PlacementView, ReplicaRoute, StreamGraph, TopologyGroup, TopologyPipeline,
    TopologyRoute, TopologyWorker,
};
use rarog_model::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn topology(State(rest): RestState) -> Response {
    let state = rest.read().await;
    let health = rest.monitor.health();
    ok(of(&state, &health, rest.clock.now_ms()))
}

fn of(state: &ClusterState, health: &ClusterHealth, now_ms: u64) -> ClusterTopology {
    let times = RestoreTimes::of(health);
    let mut on_worker: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut topology = ClusterTopology::default();
    let mut groups: Vec<_> = state.groups.iter().collect();
    groups.sort_by_key(|(_, group)| group.number);
    for (id, group) in groups {
        let name = &group.spec.name;
        let mut placements = placements(group, state, now_ms);
        times.add(group, &mut placements);
        confirm_copies(group, state, health, &mut placements);
        let placements: Vec<_> = placements.into_iter().flat_map(|it| as_replicas(it, group, state)).collect();
        for placement in &placements {
            for worker in placement.secondaries.iter().chain([&placement.worker_id]) {
                on_worker.entry(worker.clone()).or_default().insert(name.clone());
            }
        }
        let routes = &group.spec.routes;
        for route in routes {
            topology.routes.extend(between(&placements, &route.from_pipeline, &route.to_pipeline));
        }
        let routes = routes.iter().map(|route| TopologyRoute {
            from_pipeline: route.from_pipeline.clone(),
            to_pipeline: route.to_pipeline.clone(),
            event_types: route.event_types.clone(),
        });
        let routes = routes.collect();
        let pipelines = placements.into_iter().map(entry).collect();
        topology.groups.push(TopologyGroup { group_id: *id, group_name: name.clone(), pipelines, routes });
    }
    let worker = |(id, worker): (&rarog_model::ids::WorkerId, &rarog_model::state::WorkerRecord)| TopologyWorker {
        id: id.to_string(),
        address: worker.address.clone(),
        status: worker.status,
        pipeline_groups: on_worker.remove(id.as_str()).unwrap_or_default(),
    };
    topology.workers = state.workers.iter().map(worker).collect();
    topology
}

fn entry(placement: PlacementView) -> TopologyPipeline {
    let PlacementView {
        pipeline_name: name, worker_id, worker_address, secondaries, status, reason, checkpoint, ..
    } = placement;
    TopologyPipeline { name, worker_id, worker_address, secondaries, status, reason, checkpoint }
}

/// Expands a route into one entry per pair of replicas.
fn between(placements: &[PlacementView], from: &str, to: &str) -> Vec<ReplicaRoute> {
    let named = |name: &str| {
        let is = move |it: &&PlacementView| it.pipeline_name.split('#').next() == Some(name);
        placements.iter().filter(is).collect::<Vec<_>>()
    };
    let sources = named(from);
    let targets = named(to);
    let pairs = sources.iter().flat_map(|source| targets.iter().map(move |target| (source, target)));
    pairs
        .map(|(source, target)| ReplicaRoute {
            source_worker: source.worker_id.clone(),
            source_pipeline: source.pipeline_name.clone(),
            target_worker: target.worker_id.clone(),
            target_pipeline: target.pipeline_name.clone(),
            route_type: "inter-pipeline".into(),
        })
        .collect()
}

/// Fetches the operator graph of the first running pipeline from its worker.
pub(super) async fn operators(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let (_, group) = groups::find(&state, &id)?;
    let placements = placements(group, &state, rest.clock.now_ms());
    let Some(running) = placements.iter().find(|it| it.status == PipelineStatus::Running) else {
        return Ok(ok(StreamGraph::default()));
    };
    let path = format!("/api/v1/pipelines/{}/topology", running.pipeline_id);
    let graph: serde_json::Value =
        WorkerCall::get(&path, &headers).fetch_json(&rest, &state, &running.worker_id).await?;
    Ok(ok(graph))
}
