//! What a pipeline puts out, as server-sent events: for people who want to see what it does.
//!
//! Nobody is waited for: a reader that does not keep up is told how much it has missed.

use super::inspection::LocalState;
use crate::api::error::ApiError;
use crate::api::extract::PathParams;
use crate::model::ids::PipelineKey;
use crate::seams::Pending;
use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::unfold;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;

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

/// What a pipeline has put out last, since it began to run where it does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestResults {
    /// Of all streams that give results.
    pub streams: Vec<StreamResults>,
}

/// The same of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamResults {
    /// Its name.
    pub stream: String,
    /// Lines of JSON Lines, the newest last; of very long ones the beginning.
    pub results: Vec<String>,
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
    let events = unfold(watch, |mut watch| async move {
        let seen = watch.next().await?;
        Some((Ok::<_, Infallible>(event(&seen)), watch))
    });
    Sse::new(events).keep_alive(KeepAlive::default())
}

fn event(seen: &LogItem) -> Event {
    match seen {
        LogItem::Line(line) => Event::default().data(line),
        LogItem::Missed(count) => Event::default().event("warning").data(json!({"missed": count}).to_string()),
    }
}
