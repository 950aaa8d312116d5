//! Proxies a pipeline's output, tap and recording streams from its worker.

use super::event_router::active_replicas;
use super::flows::find_placement;
use super::{RestContext, RestState, groups};
use crate::coordinator::limits::WORKER_TIMEOUT;
use crate::worker::{CURSOR_HEADER, ResultCursor};
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use rarog_api::UNBUFFERED;
use rarog_api::auth::KEY_HEADER;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::http_client::StreamedResponse;
use rarog_api::types::{ErrorBody, FollowQuery};
use rarog_model::ids::WorkerId;
use rarog_model::state::ClusterState;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a client that resumes waits for a pipeline to get a worker, before it is told to reconnect.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// The timeout of one attempt to resume.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// After this much silence, a stream checks that its pipeline has not moved or been rescaled. A hung worker does not
/// end its streams, and a replica that was replaced remains for some seconds.
const PLACEMENT_CHECK: Duration = Duration::from_secs(1);

const INTERRUPTION: &str = "id: 0-0\nevent: warning\ndata: {\"gap\":\"interruption\",\"missed\":null}\n\n";

/// A stream from the worker of a pipeline.
struct WorkerStream {
    rest: Arc<RestContext>,
    group: String,
    name: String,
    worker: String,
    incarnation: Option<u64>,
    response: StreamedResponse,
    /// Whether the chunks so far end within an event.
    is_within_event: bool,
}

pub(super) async fn logs(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<FollowQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let after = ResultCursor::requested(&headers, &query)?;
    let is_event_source = headers.get("accept").is_some_and(|types| types == "text/event-stream");
    let stream = match after {
        Some(cursor) => match resume(&rest, &group, &name, cursor).await {
            Err(error) if error.status().is_server_error() => return Ok(reconnect_later(cursor, &error)),
            result => result?,
        },
        None => match WorkerStream::open(&rest, &group, &name, "logs", WORKER_TIMEOUT).await {
            Err(error) if error.status().is_server_error() && is_event_source => {
                return Ok(reconnect_later(ResultCursor::default(), &error));
            }
            result => result?,
        },
    };
    let start = stream.response.headers.get(CURSOR_HEADER).cloned().map(|start| [(CURSOR_HEADER, start)]);
    Ok((start, stream.relay(Some(INTERRUPTION))).into_response())
}

/// Returns a stream that ends at once and keeps the cursor, because browsers stop reconnecting after an HTTP error.
fn reconnect_later(cursor: ResultCursor, error: &ApiError) -> Response {
    let reason = error.to_string().replace(['\r', '\n'], " ");
    let body = format!(": {reason}\nid: {cursor}\nretry: {}\n\n", RECONNECT_DELAY.as_millis());
    let delay = [(RETRY_AFTER, RECONNECT_DELAY.as_secs().to_string())];
    ([(CURSOR_HEADER, cursor.to_string())], delay, event_stream(body.into())).into_response()
}

fn event_stream(body: Body) -> Response {
    ([(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")], [UNBUFFERED], body).into_response()
}

async fn resume(
    rest: &Arc<RestContext>,
    group: &str,
    name: &str,
    cursor: ResultCursor,
) -> Result<WorkerStream, ApiError> {
    let deadline = Instant::now() + RESUME_TIMEOUT;
    loop {
        match WorkerStream::open(rest, group, name, &format!("logs?cursor={cursor}"), ATTEMPT_TIMEOUT).await {
            Err(error) if error.status().is_server_error() && Instant::now() < deadline => sleep(RESUME_PAUSE).await,
            result => return result,
        }
    }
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

async fn follow(rest: &Arc<RestContext>, group: String, name: String, what: &str) -> Result<Response, ApiError> {
    Ok(WorkerStream::open(rest, &group, &name, what, WORKER_TIMEOUT).await?.relay(None))
}

fn active_incarnation(state: &ClusterState, group: &str, name: &str) -> Option<u64> {
    let (_, group) = groups::find(state, group).ok()?;
    Some(active_replicas(group, name.split('#').next()?).first()?.0.incarnation)
}

impl WorkerStream {
    async fn open(
        rest: &Arc<RestContext>,
        group: &str,
        name: &str,
        what: &str,
        head_timeout: Duration,
    ) -> Result<WorkerStream, ApiError> {
        let state = rest.read().await;
        let placement = find_placement(rest, &state, group, name)?;
        let id = WorkerId::new(&placement.worker_id);
        let worker =
            state.workers.get(&id).ok_or_else(|| ApiError::routing(format!("no worker runs pipeline {name}")))?;
        let key = worker.api_key.as_ref().map(|key| (KEY_HEADER, key.expose()));
        let path = format!("/api/v1/pipelines/{}/{what}", placement.pipeline_id);
        let headers: Vec<_> = key.into_iter().collect();
        let response = rest.http.follow(&worker.address, &path, &headers, head_timeout).await?;
        let status = response.status;
        if !status.is_success() {
            return Err(match serde_json::from_slice::<ErrorBody>(&response.whole().await?.body) {
                Ok(body) if status == StatusCode::BAD_REQUEST => ApiError::bad_request(body.error),
                _ => ApiError::routing(format!("worker {id} responded with {}", status.as_u16())),
            });
        }
        let worker = placement.worker_id;
        let incarnation = active_incarnation(&state, group, name);
        let rest = rest.clone();
        Ok(WorkerStream {
            rest,
            group: group.into(),
            name: name.into(),
            worker,
            incarnation,
            response,
            is_within_event: false,
        })
    }

    /// An error ends the stream. The client reconnects and is routed to the pipeline's current worker.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            if let Ok(chunk) = timeout(PLACEMENT_CHECK, self.response.chunk()).await {
                return chunk.ok()?.inspect(|chunk| self.is_within_event = !chunk.ends_with(b"\n\n"));
            }
            let state = self.rest.state();
            let placement = find_placement(&self.rest, &state, &self.group, &self.name);
            let has_moved = placement.is_ok_and(|now| !now.worker_id.is_empty() && now.worker_id != self.worker);
            if has_moved || active_incarnation(&state, &self.group, &self.name) > self.incarnation {
                return None;
            }
        }
    }

    /// Returns whether the pipeline continues under other names, so that no reconnection can report a gap.
    fn is_renamed(&self) -> bool {
        let state = self.rest.state();
        active_incarnation(&state, &self.group, &self.name).is_some()
            && find_placement(&self.rest, &state, &self.group, &self.name).is_err()
    }

    /// Sends `first`, the worker's events, and `last_if_renamed`.
    fn relay(self, last_if_renamed: Option<&'static str>) -> Response {
        let chunks = unfold(Some(self), move |stream| async move {
            let mut stream = stream?;
            match stream.next_chunk().await {
                Some(chunk) => Some((chunk, Some(stream))),
                None => {
                    Some((last_if_renamed.filter(|_| !stream.is_within_event && stream.is_renamed())?.into(), None))
                }
            }
        });
        event_stream(Body::from_stream(chunks.map(Ok::<_, Infallible>)))
    }
}
