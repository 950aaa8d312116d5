//! What the operators of a pipeline hold, taken out of it and put back, as a copy for bad days.
//!
//! A planned move needs none of this: there the state goes along by itself.

use super::WorkerApi;
use crate::agent::engine::Refused;
use crate::api::error::ApiError;
use crate::api::extract::{JsonBody, PathParams, QueryParams};
use crate::api::limits::{STATE_BODY_BYTES, STATE_BYTES, STATE_TIMEOUT};
use crate::api::types::{CheckpointTaken, RestoreReport, RestoreRequest, RestoredOperators, StateDocument};
use crate::model::ids::{EpochNumber, PipelineKey};
use crate::seams::Pending;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use data_encoding::BASE64;
use serde::Deserialize;
use std::sync::Arc;
use tokio::time::timeout;

/// Gets at the states of pipelines.
pub trait PipelineStates: Send + Sync {
    /// That of a pipeline, which goes on: it stands behind one of the next records, whose outputs are confirmed then.
    fn take(&self, pipeline: &PipelineKey) -> Pending<'static, Result<Arc<[u8]>, Refused>>;
    /// Ends a pipeline gracefully and runs it again with another state. Refuses what is none for it, and nothing changes then.
    /// A state that has nothing for its operators is one only by `force`.
    fn put(
        &self,
        pipeline: &PipelineKey,
        state: Arc<[u8]>,
        force: bool,
    ) -> Pending<'static, Result<RestoredOperators, Refused>>;
}

impl StateDocument {
    /// Of a state.
    pub fn of(state: &[u8]) -> StateDocument {
        StateDocument { state: BASE64.encode(state) }
    }

    /// The state, or why it is none.
    pub fn state(&self) -> Result<Vec<u8>, String> {
        BASE64.decode(self.state.as_bytes()).map_err(|error| format!("checkpoint.state is not valid base64: {error}"))
    }
}

fn refused(refused: Refused) -> ApiError {
    match refused {
        Refused::Unknown(key) => ApiError::no_pipeline(&key.name),
        other => ApiError::new(StatusCode::CONFLICT, "not_accepted", other.to_string()),
    }
}

/// Waits for something that hangs on the pipeline's brokers.
async fn in_time<T>(what: Pending<'static, Result<T, Refused>>) -> Result<T, ApiError> {
    let late = |_| {
        let message = format!(
            "timed out after {} s: outputs are awaiting confirmation; check the pipeline's connectors",
            STATE_TIMEOUT.as_secs()
        );
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", message)
    };
    timeout(STATE_TIMEOUT, what).await.map_err(late)?.map_err(refused)
}

pub(super) async fn checkpoint(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
) -> Result<Json<CheckpointTaken>, ApiError> {
    let key = worker.find(&id)?.key();
    let state = in_time(worker.states.take(&key)).await?;
    if state.len() > STATE_BYTES {
        return Err(ApiError::too_large("the state", STATE_BYTES, "bytes"));
    }
    let processed = worker.engine.metrics().pipelines.iter().find(|of| of.pipeline == key).map_or(0, |of| of.events_in);
    Ok(Json(CheckpointTaken { pipeline_id: id, events_processed: processed, checkpoint: StateDocument::of(&state) }))
}

/// The placement that is meant. Coordinators name it, who hand on what they were asked for.
#[derive(Deserialize)]
pub(super) struct PlacementEpoch {
    epoch: Option<EpochNumber>,
}

pub(super) async fn restore(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    QueryParams(meant): QueryParams<PlacementEpoch>,
    JsonBody(restore): JsonBody<RestoreRequest, STATE_BODY_BYTES>,
) -> Result<Json<RestoreReport>, ApiError> {
    let key = worker.own_or_meant(&id, meant.epoch)?;
    let state = restore.checkpoint.state().map_err(ApiError::bad_request)?;
    let operators = in_time(worker.states.put(&key, state.into(), restore.force)).await?;
    Ok(Json(RestoreReport { pipeline_id: id, restored: true, operators }))
}
