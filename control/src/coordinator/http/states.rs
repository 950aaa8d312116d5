//! Exports and restores of a pipeline's operator state, relayed to the worker that runs it.
//!
//! A coordinator only relays them, so it holds at most one part of a transfer per request.

use super::flows::find_placement;
use super::worker_call::WorkerCall;
use super::{RestContext, RestState};
use crate::coordinator::limits::WORKER_TIMEOUT;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams, RawBody};
use rarog_api::limits::{STATE_BODY_BYTES, TRANSFER_PART_BYTES, TRANSFER_TIMEOUT};
use rarog_api::types::ExportOptions;
use rarog_copies::SEGMENT_BYTES;
use rarog_model::ids::Uuid;
use serde_json::Value;
use std::time::Duration;

pub(super) async fn checkpoint(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(ExportOptions { transfer, segments }): QueryParams<ExportOptions>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (path, timeout) = match transfer {
        Some(transfer) => (format!("checkpoint?transfer={transfer}&segments={segments}"), TRANSFER_TIMEOUT),
        None => ("checkpoint".into(), WORKER_TIMEOUT),
    };
    relay(&rest, group, name, WorkerCall::post(&path, &headers, Bytes::new()), timeout).await.map(json)
}

pub(super) async fn restore(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    headers: HeaderMap,
    JsonBody(body): JsonBody<Value, STATE_BODY_BYTES>,
) -> Result<Response, ApiError> {
    relay(&rest, group, name, WorkerCall::post("restore", &headers, body.to_string()), WORKER_TIMEOUT).await.map(json)
}

pub(super) async fn accept_gap(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    relay(&rest, group, name, WorkerCall::post("accept-gap", &headers, Bytes::new()), WORKER_TIMEOUT).await.map(json)
}

pub(super) async fn download(
    State(rest): RestState,
    PathParams((group, name, transfer, part)): PathParams<(String, String, Uuid, usize)>,
    headers: HeaderMap,
) -> Result<Bytes, ApiError> {
    let path = format!("transfers/{transfer}/parts/{part}");
    relay(&rest, group, name, WorkerCall::get(&path, &headers), WORKER_TIMEOUT).await
}

pub(super) async fn upload(
    State(rest): RestState,
    PathParams((group, name, transfer, part)): PathParams<(String, String, Uuid, usize)>,
    headers: HeaderMap,
    RawBody(body): RawBody<TRANSFER_PART_BYTES>,
) -> Result<Response, ApiError> {
    let path = format!("transfers/{transfer}/parts/{part}");
    let call = WorkerCall { method: Method::PUT, ..WorkerCall::post(&path, &headers, body) };
    relay(&rest, group, name, call, WORKER_TIMEOUT).await.map(json)
}

pub(super) async fn download_segment(
    State(rest): RestState,
    PathParams((group, name, transfer, number)): PathParams<(String, String, Uuid, usize)>,
    headers: HeaderMap,
) -> Result<Bytes, ApiError> {
    let path = format!("transfers/{transfer}/segments/{number}");
    relay(&rest, group, name, WorkerCall::get(&path, &headers), WORKER_TIMEOUT).await
}

pub(super) async fn upload_segment(
    State(rest): RestState,
    PathParams((group, name, transfer)): PathParams<(String, String, Uuid)>,
    headers: HeaderMap,
    RawBody(body): RawBody<SEGMENT_BYTES>,
) -> Result<Response, ApiError> {
    let path = format!("transfers/{transfer}/segments");
    let call = WorkerCall { method: Method::PUT, ..WorkerCall::post(&path, &headers, body) };
    relay(&rest, group, name, call, WORKER_TIMEOUT).await.map(json)
}

pub(super) async fn restore_transfer(
    State(rest): RestState,
    PathParams((group, name, transfer)): PathParams<(String, String, Uuid)>,
    headers: HeaderMap,
    JsonBody(body): JsonBody<Value>,
) -> Result<Response, ApiError> {
    let path = format!("transfers/{transfer}/restore");
    relay(&rest, group, name, WorkerCall::post(&path, &headers, body.to_string()), TRANSFER_TIMEOUT).await.map(json)
}

pub(super) async fn discard(
    State(rest): RestState,
    PathParams((group, name, transfer)): PathParams<(String, String, Uuid)>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let path = format!("transfers/{transfer}");
    let call = WorkerCall { method: Method::DELETE, ..WorkerCall::get(&path, &headers) };
    relay(&rest, group, name, call, WORKER_TIMEOUT).await.map(json)
}

/// Relays a call whose path is relative to that of the pipeline.
async fn relay(
    rest: &RestContext,
    group: String,
    name: String,
    call: WorkerCall<'_>,
    timeout: Duration,
) -> Result<Bytes, ApiError> {
    let state = rest.read().await;
    let placement = find_placement(rest, &state, &group, &name)?;
    // Pass the epoch, because workers refuse to modify a cluster pipeline without it.
    let separator = if call.path.contains('?') { '&' } else { '?' };
    let path = format!("/api/v1/pipelines/{}/{}{separator}epoch={}", placement.pipeline_id, call.path, placement.epoch);
    WorkerCall { path: &path, ..call }.relay(rest, &state, &placement.worker_id, timeout).await
}

fn json(body: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}
