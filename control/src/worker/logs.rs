//! What a pipeline puts out, as server-sent events: for people who want to see what it does.
//!
//! Nobody is waited for: a reader that does not keep up is told how much it has missed.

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

/// For how long events are gathered for a reader who wants few, and how many at the most.
const GATHER: Duration = Duration::from_millis(500);
const GATHERED: usize = 32;

/// What a reader gets.
#[derive(Clone, Debug, PartialEq)]
pub enum LogItem {
    /// A record: one that was put out as a line of JSON Lines, one that came in as a line of `.evt`.
    Line(Arc<str>),
    /// So many records went by before it looked.
    Missed(u64),
}

/// Gives what a pipeline puts out from now on.
pub trait OutputWatch: Send {
    /// The next thing; `None`: the pipeline is gone.
    fn next(&mut self) -> Pending<'_, Option<LogItem>>;
}

/// Knows what pipelines put out.
pub trait OutputLogs: Send + Sync {
    /// Begins to watch one; `None`: it is not here.
    fn watch(&self, pipeline: &PipelineKey) -> Option<Box<dyn OutputWatch>>;

    /// What one has put out last; nothing if it does not run.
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

/// An answer that goes on for as long as there is something to see.
pub(super) fn stream(watch: Box<dyn OutputWatch>) -> impl IntoResponse {
    ([UNBUFFERED], Sse::new(events(watch)).keep_alive(KeepAlive::default()))
}

/// The same for a reader who wants few: behind the first, what comes within half a second is sent together,
/// so that those on the way wake less often.
pub(super) fn gathered_stream(watch: Box<dyn OutputWatch>) -> impl IntoResponse {
    let gathered = unfold((Box::pin(events(watch).fuse()), Duration::ZERO), |(mut events, time)| async move {
        let mut gathered = vec![events.next().await?];
        let deadline = Instant::now() + time;
        while let Ok(Some(event)) = timeout_at(deadline, events.next()).await {
            gathered.push(event);
            if gathered.len() == GATHERED {
                break;
            }
        }
        Some((iter(gathered), (events, GATHER)))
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
