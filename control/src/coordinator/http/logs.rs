//! Proxies a pipeline's output, tap and recording streams from its worker.

use super::flows::find_placement;
use super::{RestContext, RestState};
use crate::api::UNBUFFERED;
use crate::api::auth::KEY_HEADER;
use crate::api::error::ApiError;
use crate::api::extract::PathParams;
use crate::api::types::ErrorBody;
use crate::coordinator::limits::WORKER_TIMEOUT;
use crate::model::ids::WorkerId;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;

pub(super) async fn logs(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
) -> Result<Response, ApiError> {
    follow(&rest, group, name, "logs").await
}

pub(super) async fn tap(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    uri: Uri,
) -> Result<Response, ApiError> {
    follow(&rest, group, name, &format!("tap?{}", uri.query().unwrap_or_default())).await
}

pub(super) async fn recording(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    uri: Uri,
) -> Result<Response, ApiError> {
    follow(&rest, group, name, &format!("recording?{}", uri.query().unwrap_or_default())).await
}

async fn follow(rest: &RestContext, group: String, name: String, what: &str) -> Result<Response, ApiError> {
    let state = rest.read().await.state;
    let placement = find_placement(rest, &state, &group, &name)?;
    let id = WorkerId::new(&placement.worker_id);
    let worker = state.workers.get(&id).ok_or_else(|| ApiError::routing(format!("no worker runs pipeline {name}")))?;
    let key = worker.api_key.as_ref().map(|key| (KEY_HEADER, key.expose()));
    let path = format!("/api/v1/pipelines/{}/{what}", placement.pipeline_id);
    let headers: Vec<_> = key.into_iter().collect();
    let following = rest.http.follow(&worker.address, &path, &headers, WORKER_TIMEOUT).await?;
    if !following.status.is_success() {
        let status = following.status;
        let answer = following.whole().await?;
        let error_body = serde_json::from_slice::<ErrorBody>(&answer.body);
        return Err(match error_body {
            Ok(body) if status == StatusCode::BAD_REQUEST => ApiError::bad_request(body.error),
            _ => ApiError::routing(format!("worker {id} responded with {}", status.as_u16())),
        });
    }
    // An error ends the stream. The client reconnects and is routed to the pipeline's current worker.
    let body = unfold(following, |mut following| async move {
        let chunk = following.chunk().await.ok()??;
        Some((Ok::<_, std::convert::Infallible>(chunk), following))
    });
    let headers = [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")];
    Ok((headers, [UNBUFFERED], Body::from_stream(body)).into_response())
}
