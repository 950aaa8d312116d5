//! The endpoints that list and start migrations.

use super::views::label;
use super::{RestState, groups, json_response, ok};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::page::Page;
use rarog_api::types::{
    MigrateRequest, MigrationList, MigrationProgress, MigrationStarted, MigrationView, MovedSecondaries, Rebalanced,
};
use rarog_model::command::{Change, Relocation};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::reconcile;
use rarog_model::state::{ClusterState, Migration, MigrationReason, MigrationStatus, Phase, WorkerStatus};
use std::collections::BTreeMap;

fn view(id: Uuid, migration: &Migration, state: &ClusterState, now_ms: u64) -> MigrationView {
    let key = &migration.pipeline;
    let pipeline = state.groups.get(&key.group).and_then(|group| group.pipelines.get(key));
    let (status, error) = match &migration.status {
        MigrationStatus::Pending => (MigrationProgress::Pending, None),
        MigrationStatus::InProgress => (MigrationProgress::InProgress, None),
        MigrationStatus::Completed => (MigrationProgress::Completed, None),
        MigrationStatus::Failed { reason } => (MigrationProgress::Failed, Some(reason.clone())),
    };
    MigrationView {
        id,
        pipeline_name: pipeline.map_or_else(|| key.name.to_string(), |pipeline| label(key, pipeline)),
        group_id: key.group,
        source_worker: migration.source.as_ref().map_or_else(String::new, ToString::to_string),
        target_worker: migration.target.to_string(),
        status,
        error,
        reason: migration.reason,
        elapsed_ms: migration.ended_ms.unwrap_or(now_ms).saturating_sub(migration.started_ms),
    }
}

pub(super) async fn list(State(rest): RestState, QueryParams(page): QueryParams<Page>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let now_ms = rest.clock.now_ms();
    let mut migrations: Vec<_> = state.migrations.iter().collect();
    migrations.sort_by_key(|(id, migration)| (migration.started_ms, **id));
    let view = |(id, migration): (&Uuid, &Migration)| view(*id, migration, &state, now_ms);
    let (migrations, pagination) = page.of(migrations.into_iter(), view)?;
    Ok(ok(MigrationList { migrations, total: pagination.total, pagination }))
}

pub(super) async fn show(State(rest): RestState, PathParams(id): PathParams<String>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let found = id.parse::<Uuid>().ok().and_then(|id| state.migrations.get_key_value(&id));
    let (id, migration) = found.ok_or_else(|| ApiError::no_migration(&id))?;
    Ok(ok(view(*id, migration, &state, rest.clock.now_ms())))
}

/// A pipeline by its name, `name#replica` if there are several.
fn find(state: &ClusterState, group: &str, name: &str) -> Result<PipelineKey, ApiError> {
    let (_, group) = groups::find(state, group)?;
    let mut named = super::views::newest(group).filter(|(key, pipeline)| label(key, pipeline) == name);
    named.next().map(|(key, _)| key.clone()).ok_or_else(|| ApiError::no_pipeline(name))
}

pub(super) async fn migrate(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    JsonBody(target): JsonBody<MigrateRequest>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let key = find(&state, &group, &name)?;
    let to = WorkerId::new(&target.target_worker_id);
    let target = state.workers.get(&to).ok_or_else(|| ApiError::no_worker(to.as_str()))?;
    if target.status == WorkerStatus::Draining {
        return Err(ApiError::draining(to.as_str()));
    }
    let group = &state.groups[&key.group];
    let pipeline = &group.pipelines[&key];
    // A failed pipeline can be restarted where it is.
    let alive = pipeline.placement.as_ref().filter(|placement| !matches!(placement.phase, Phase::Failed { .. }));
    let here = alive.is_some_and(|placement| placement.worker == to);
    if here {
        return Err(ApiError::invalid(format!("pipeline {name} is already on worker {to}")));
    }
    let migration = rest.new_id();
    let reason = MigrationReason::Manual;
    let seen = pipeline.epoch;
    let change = if state.has_state(&key) {
        Change::Release { pipeline: key.clone(), seen, to, migration, reason }
    } else {
        let moves =
            vec![Relocation { pipeline: key.clone(), seen, to: Some(to), migration: Some((migration, reason)) }];
        Change::Place { moves }
    };
    rest.submit(change).await?;
    let body =
        MigrationStarted { migration_id: migration, pipeline: name, group_id: key.group, status: "started".into() };
    Ok(json_response(StatusCode::ACCEPTED, body))
}

/// Spreads the load over the workers that are ready, with as few moves as possible.
pub(super) async fn rebalance(State(rest): RestState) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let changes = reconcile::rebalance(&state, BTreeMap::new(), rest.clock.now_ms(), &mut || rest.new_id());
    let mut started: Vec<Uuid> = Vec::new();
    let mut secondaries = Vec::new();
    for change in changes {
        if let Change::Secondaries { pipeline, workers, .. } = &change {
            let workers = workers.iter().map(ToString::to_string).collect();
            secondaries.push(MovedSecondaries {
                group_id: pipeline.group,
                pipeline: pipeline.name.to_string(),
                workers,
            });
        }
        let ids: Vec<Uuid> = match &change {
            Change::Place { moves } => moves.iter().filter_map(|it| it.migration).map(|(id, _)| id).collect(),
            Change::Release { migration, .. } => vec![*migration],
            _ => vec![],
        };
        rest.submit(change).await?;
        started.extend(ids);
    }
    Ok(json_response(
        StatusCode::OK,
        Rebalanced { migrations_started: started.len(), migration_ids: started, secondaries },
    ))
}
