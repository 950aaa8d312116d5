//! Backup and restore of a pipeline's operator state.
//!
//! Migrations do not use this: they transfer state automatically.

use super::WorkerApi;
use crate::agent::executor::Refused;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::limits::{STATE_BODY_BYTES, STATE_BYTES, STATE_TIMEOUT};
use rarog_api::seams::Pending;
use rarog_api::types::{
    CheckpointTaken, ExportOptions, GapAccepted, RestoreOptions, RestoreReport, RestoreRequest, RestoredOperators,
    StateDocument,
};
use rarog_api::wire::CheckpointSource;
use rarog_copies::{CheckpointContent, SEGMENT_BYTES, SpilledSegments};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use serde::Deserialize;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Exports and restores pipeline state.
pub trait PipelineStates: Send + Sync {
    /// Exports a pipeline's state without stopping it. The state is taken after an upcoming record and returned once
    /// that record's outputs are confirmed. Unless `has_segments`, it includes the spilled state.
    fn export(
        &self,
        pipeline: &PipelineKey,
        has_segments: bool,
    ) -> Pending<'static, Result<CheckpointContent, Refused>>;
    /// Returns a place for the segments of an upload, or `None` if spilled state is not supported.
    fn segment_upload(&self) -> Option<Arc<dyn UploadedSegments>> {
        None
    }
    /// Restarts a pipeline, or starts one that waits for its state, with its share of a backup. Nothing changes if the
    /// backup is refused.
    fn restore(
        &self,
        pipeline: &PipelineKey,
        backup: CheckpointContent,
        options: RestoreOptions,
    ) -> Pending<'static, Result<RestoreOutcome, Refused>>;
}

/// The segments of an upload, on disk until the last reference is dropped.
pub trait UploadedSegments: Send + Sync {
    /// Writes a segment to disk, which blocks the calling thread.
    fn add(&self, segment: Bytes) -> io::Result<()>;

    fn all(&self) -> Option<SpilledSegments>;
}

/// See [`RestoreReport`].
#[derive(Debug, Default)]
pub struct RestoreOutcome {
    pub restored: bool,
    pub operators: RestoredOperators,
    pub warnings: Vec<String>,
}

fn refused(refused: Refused) -> ApiError {
    match refused {
        Refused::Unknown(key) => ApiError::no_pipeline(&key.name),
        other => ApiError::new(StatusCode::CONFLICT, "not_accepted", other.to_string()),
    }
}

/// Applies a timeout to an operation that depends on the pipeline's brokers, adding a second per MiB `transferred`.
async fn with_timeout<T>(what: Pending<'static, Result<T, Refused>>, transferred: u64) -> Result<T, ApiError> {
    let limit = STATE_TIMEOUT + Duration::from_secs(transferred >> 20);
    let late = |_| {
        let message = format!(
            "timed out after {} s: outputs are awaiting confirmation; check the pipeline's connectors",
            limit.as_secs()
        );
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", message)
    };
    timeout(limit, what).await.map_err(late)?.map_err(refused)
}

pub(super) async fn checkpoint(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    QueryParams(ExportOptions { transfer, segments }): QueryParams<ExportOptions>,
) -> Result<Json<CheckpointTaken>, ApiError> {
    if segments && transfer.is_none() {
        return Err(ApiError::bad_request("segments needs the query parameter transfer"));
    }
    let key = worker.find(&id)?.key();
    let metrics = || worker.metrics_by_pipeline().remove(&key);
    let size = transfer.and_then(|_| metrics()).map(|of| of.checkpoint_bytes.max(of.load.state_bytes.unwrap_or(0)));
    let state = with_timeout(worker.states.export(&key, segments), size.unwrap_or(0)).await?;
    let (checkpoint, transfer) = match transfer {
        Some(transfer) => (StateDocument::of(&[]), Some(worker.transfers.offer(transfer, state)?)),
        None if state.rest.len() > STATE_BYTES => {
            let unit = "bytes for one response; use `rarog checkpoint`, or the query parameter `transfer`";
            return Err(ApiError::too_large("the state", STATE_BYTES, unit));
        }
        None => (StateDocument::of(&state.rest), None),
    };
    let events_processed = metrics().map_or(0, |of| of.events_in);
    Ok(Json(CheckpointTaken { pipeline_id: id, events_processed, checkpoint, transfer }))
}

/// The expected placement epoch, set by a coordinator when it forwards a request.
#[derive(Deserialize)]
pub(super) struct PlacementEpoch {
    epoch: Option<EpochNumber>,
}

pub(super) async fn restore(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    QueryParams(expected): QueryParams<PlacementEpoch>,
    JsonBody(restore): JsonBody<RestoreRequest, STATE_BODY_BYTES>,
) -> Result<Json<RestoreReport>, ApiError> {
    let key = worker.find_modifiable(&id, expected.epoch)?;
    let state = restore.checkpoint.state().map_err(ApiError::bad_request)?;
    let state = CheckpointContent::from(Bytes::from(state));
    let options = RestoreOptions { force: restore.force, ..RestoreOptions::default() };
    Ok(report(id, with_timeout(worker.states.restore(&key, state, options), 0).await?))
}

pub(super) async fn accept_gap(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    QueryParams(expected): QueryParams<PlacementEpoch>,
) -> Result<Json<GapAccepted>, ApiError> {
    let key = worker.find_modifiable(&id, expected.epoch)?;
    let is_waiting = worker.executor.phase(&key).is_none();
    let (true, Some(sources), Some(epoch)) = (is_waiting, worker.cluster_link.sources(), expected.epoch) else {
        return Err(ApiError::new(StatusCode::CONFLICT, "not_accepted", "the pipeline is not waiting for its state"));
    };
    sources.silent_holders.accept_gap(key, epoch);
    Ok(Json(GapAccepted { accepted: true }))
}

/// Returns whether this worker reaches enough holders to run a pipeline.
pub(super) async fn test_holders(
    State(worker): State<Arc<WorkerApi>>,
    JsonBody((pipeline, known)): JsonBody<(PipelineKey, CheckpointSource)>,
) -> Json<bool> {
    match worker.cluster_link.sources() {
        Some(sources) => Json(sources.reaches_holders(&pipeline, &known).await),
        None => Json(false),
    }
}

pub(super) async fn restore_transfer(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((id, transfer)): PathParams<(String, Uuid)>,
    QueryParams(expected): QueryParams<PlacementEpoch>,
    JsonBody(options): JsonBody<RestoreOptions>,
) -> Result<Json<RestoreReport>, ApiError> {
    let key = worker.find_modifiable(&id, expected.epoch)?;
    let backup = worker.transfers.whole(transfer).await?;
    let size = (backup.rest.len() + backup.spilled.as_ref().map_or(0, |of| of.ids.len() * SEGMENT_BYTES)) as u64;
    Ok(report(id, with_timeout(worker.states.restore(&key, backup, options), size).await?))
}

fn report(
    pipeline_id: String,
    RestoreOutcome { restored, operators, warnings }: RestoreOutcome,
) -> Json<RestoreReport> {
    Json(RestoreReport { pipeline_id, restored, operators, warnings })
}
