//! Streams a pipeline's results and tapped records as server-sent events.
//!
//! Readers exert no backpressure: a slow reader is notified of how many records it missed.

use super::inspection::LocalState;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{Stream, StreamExt, iter, unfold};
use rarog_api::UNBUFFERED;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::seams::Pending;
use rarog_api::types::{FollowQuery, LatestResults, MAX_RECENT_RESULTS, ResultQuery};
use rarog_model::ids::PipelineKey;
use serde_json::json;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The batching interval and maximum batch size for rate-limited readers.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
const BATCH_LIMIT: usize = 32;

/// Results per stream if the query gives no limit.
const DEFAULT_RESULTS: usize = 10;

/// The response header with the cursor at which a stream of results starts.
pub const CURSOR_HEADER: &str = "x-rarog-cursor";

/// A position in the results of a pipeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResultCursor {
    /// Identifies an uninterrupted sequence of results. No sequence has the number 0.
    pub sequence: u64,
    /// The number of its results before this position.
    pub offset: u64,
}

impl ResultCursor {
    /// Returns the cursor of a request. A browser repeats its first URL when it reconnects, so the header wins.
    pub(crate) fn requested(headers: &HeaderMap, query: &FollowQuery) -> Result<Option<ResultCursor>, ApiError> {
        let header = headers.get("last-event-id").map(|value| value.to_str().unwrap_or("?"));
        let Some(text) = header.into_iter().chain(query.cursor.as_deref()).find(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let parse = |(sequence, offset): (&str, &str)| {
            Some(ResultCursor { sequence: u64::from_str_radix(sequence, 16).ok()?, offset: offset.parse().ok()? })
        };
        let invalid = || ApiError::bad_request("the cursor is invalid: use the id of the last event that was received");
        text.split_once('-').and_then(parse).map(Some).ok_or_else(invalid)
    }
}

impl fmt::Display for ResultCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}", self.sequence, self.offset)
    }
}

/// An item delivered to a reader. Cursors are the position after the item.
#[derive(Clone, Debug, PartialEq)]
pub enum LogItem {
    /// A tapped record as a JSON line, or a line of a recording.
    Line(Arc<str>),
    /// The number of tapped records skipped because the reader lagged.
    Missed(u64),
    /// Gives the reader a cursor before the first result.
    Start(ResultCursor),
    /// A result as a JSON line.
    Result { line: Arc<str>, cursor: ResultCursor },
    /// Results that are no longer buffered. Their number is unknown if another sequence has begun.
    Gap { missed: Option<u64>, cursor: ResultCursor },
}

/// The results of a pipeline from a position on.
pub struct ResultFeed {
    pub start: ResultCursor,
    pub items: Box<dyn OutputWatch>,
}

/// A subscription to a pipeline's outputs.
pub trait OutputWatch: Send {
    /// Returns the next item, or `None` once the pipeline has stopped.
    fn next(&mut self) -> Pending<'_, Option<LogItem>>;
}

/// Access to pipeline outputs.
pub trait OutputLogs: Send + Sync {
    /// Follows a pipeline's results after a cursor, or else from now on. Returns `None` if it is not on this worker.
    fn follow(&self, pipeline: &PipelineKey, after: Option<ResultCursor>) -> Option<Pending<'static, ResultFeed>>;

    /// Returns up to `limit` results of each stream, or none if the pipeline is not running.
    fn latest(&self, _pipeline: &PipelineKey, _limit: usize) -> LatestResults {
        LatestResults::default()
    }
}

pub(super) async fn latest(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<ResultQuery>,
) -> Result<Json<LatestResults>, ApiError> {
    let limit = ApiError::check_limit(query.limit.unwrap_or(DEFAULT_RESULTS), MAX_RECENT_RESULTS)?;
    Ok(Json(local.outputs().latest(&local.key(&id)?, limit)))
}

pub(super) async fn logs(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<FollowQuery>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, ApiError> {
    let feed = local.outputs().follow(&local.key(&id)?, ResultCursor::requested(&headers, &query)?);
    let ResultFeed { start, items } = feed.ok_or_else(|| ApiError::no_pipeline(&id))?.await;
    Ok(([(CURSOR_HEADER, start.to_string())], stream(items)))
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
        LogItem::Start(cursor) => Event::default().id(cursor.to_string()),
        LogItem::Result { line, cursor } => Event::default().id(cursor.to_string()).data(line),
        LogItem::Gap { missed, cursor } => {
            let gap = json!({"gap": if missed.is_some() { "overflow" } else { "interruption" }, "missed": missed});
            Event::default().id(cursor.to_string()).event("warning").data(gap.to_string())
        }
    }
}
