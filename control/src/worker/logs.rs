//! Streams a pipeline's outputs as server-sent events.
//!
//! Readers exert no backpressure: a slow reader is notified of how many records it missed.

use super::inspection::LocalState;
use crate::api::UNBUFFERED;
use crate::api::error::ApiError;
use crate::api::extract::PathParams;
use crate::api::types::LatestResults;
use crate::model::ids::PipelineKey;
use crate::seams::Pending;
use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{Stream, StreamExt, iter, unfold};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The batching interval and maximum batch size for rate-limited readers.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
const BATCH_LIMIT: usize = 32;

/// An item delivered to a reader.
#[derive(Clone, Debug, PartialEq)]
pub enum LogItem {
    /// An output as a JSON line, or an input as an `.evt` line.
    Line(Arc<str>),
    /// The number of records skipped because the reader lagged.
    Missed(u64),
}

/// A subscription to a pipeline's outputs.
pub trait OutputWatch: Send {
    /// Returns the next item, or `None` once the pipeline has stopped.
    fn next(&mut self) -> Pending<'_, Option<LogItem>>;
}

/// Access to pipeline outputs.
pub trait OutputLogs: Send + Sync {
    /// Subscribes to a pipeline's outputs. Returns `None` if it is not on this worker.
    fn watch(&self, pipeline: &PipelineKey) -> Option<Box<dyn OutputWatch>>;

    /// Returns a pipeline's latest results, which are empty if it is not running.
    fn latest(&self, _pipeline: &PipelineKey) -> LatestResults {
        LatestResults::default()
    }
}

pub(super) async fn latest(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
) -> Result<Json<LatestResults>, ApiError> {
    Ok(Json(local.outputs().latest(&local.key(&id)?)))
}

pub(super) async fn logs(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
) -> Result<impl IntoResponse, ApiError> {
    local.outputs().watch(&local.key(&id)?).map(stream).ok_or_else(|| ApiError::no_pipeline(&id))
}

/// Returns a response that streams events until the subscription ends.
pub(super) fn stream(watch: Box<dyn OutputWatch>) -> impl IntoResponse {
    ([UNBUFFERED], Sse::new(events(watch)).keep_alive(KeepAlive::default()))
}

/// Like `stream`, for rate-limited readers. After the first event, events are sent in half-second batches to reduce
/// wakeups downstream.
pub(super) fn batched_stream(watch: Box<dyn OutputWatch>) -> impl IntoResponse {
    let gathered = unfold((Box::pin(events(watch).fuse()), Duration::ZERO), |(mut events, time)| async move {
        let mut gathered = vec![events.next().await?];
        let deadline = Instant::now() + time;
        while let Ok(Some(event)) = timeout_at(deadline, events.next()).await {
            gathered.push(event);
            if gathered.len() == BATCH_LIMIT {
                break;
            }
        }
        Some((iter(gathered), (events, BATCH_INTERVAL)))
    });
    ([UNBUFFERED], Sse::new(gathered.flatten()).keep_alive(KeepAlive::default()))
}

fn events(watch: Box<dyn OutputWatch>) -> impl Stream<Item = Result<Event, Infallible>> {
    unfold(watch, |mut watch| async move { Some((Ok(event(&watch.next().await?)), watch)) })
}

fn event(seen: &LogItem) -> Event {
    match seen {
        LogItem::Line(line) => Event::default().data(line),
        LogItem::Missed(count) => Event::default().event("warning").data(json!({"missed": count}).to_string()),
    }
}
