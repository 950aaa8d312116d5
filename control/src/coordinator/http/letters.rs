//! The dead letters of a pipeline, wherever it has run: each worker keeps those that it met.
//!
//! Workers that cannot be asked are named in every answer: what they keep is missing there.

use super::flows::place;
use super::views::{label, newest, placement};
use super::worker_call::{WorkerCall, parse_response};
use super::{RestContext, RestState, answer, groups};
use crate::api::CLUSTER_BASE;
use crate::api::error::ApiError;
use crate::api::extract::{OptionalJsonBody, PathParams, QueryParams};
use crate::api::limits::PAGE_DEFAULT;
use crate::api::types::{
    Letter, LetterList, LettersCleared, PipelineStatus, PlacementView, ReplayRequest, Replayed, Selection,
    SilentWorker, WorkerLetters,
};
use crate::model::state::{ClusterState, WorkerStatus};
use crate::worker::letters::{add, turn_to_send};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use std::sync::Arc;

/// The pipeline of a path; without a name the group has to have one alone.
#[derive(Deserialize)]
pub(super) struct LetterPath {
    #[serde(alias = "id")]
    group: String,
    pipeline: Option<String>,
}

/// A request about a pipeline, and what it is answered from.
struct LetterQuery {
    rest: Arc<RestContext>,
    state: Arc<ClusterState>,
    placement: PlacementView,
    headers: HeaderMap,
}

impl LetterQuery {
    async fn about(
        LetterPath { group, pipeline }: LetterPath,
        rest: Arc<RestContext>,
        headers: HeaderMap,
    ) -> Result<LetterQuery, ApiError> {
        let state = rest.read().await.state;
        let name = pipeline.map_or_else(|| only(&state, &group), Ok)?;
        let placement = place(&rest, &state, &group, &name)?;
        Ok(LetterQuery { rest, state, placement, headers })
    }

    fn path(&self, below: &str) -> String {
        format!("/api/v1/pipelines/{}/dlq{below}", self.placement.pipeline_id)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        worker: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ApiError> {
        let request = WorkerCall { method, path, headers: &self.headers, body };
        let answer = request.order(&self.rest, &self.state, worker).await?;
        parse_response(worker, answer)
    }

    /// Replays letters. Replicas that route records all receive them: a letter may hold other replicas' keys, or a table's row.
    async fn send(&self, letters: Vec<Letter>) -> Result<Replayed, ApiError> {
        let siblings = self.state.routing_siblings(self.placement.pipeline_id);
        let request =
            ReplayRequest { entries: Some(letters), to_all_replicas: !siblings.is_empty(), ..ReplayRequest::default() };
        let (body, now_ms) = (Bytes::from(json!(request).to_string()), self.rest.clock.now_ms());
        let mut targets: Vec<_> =
            siblings.into_iter().map(|(key, it)| placement(key, it, &self.state, now_ms)).collect();
        // Last, because it usually owns all the records, which a retry after a failure would repeat.
        targets.push(self.placement.clone());
        // During a rescale, a worker would route them by the previous replicas.
        if let Some(away) = targets.iter().find(|it| request.to_all_replicas && it.status != PipelineStatus::Running) {
            let message =
                format!("replica {} is {}: replay when all replicas are running", away.pipeline_name, away.status);
            return Err(ApiError::new(StatusCode::CONFLICT, "not_accepted", message));
        }
        let mut all = Replayed::default();
        for target in &targets {
            let path = format!("/api/v1/pipelines/{}/dlq/replay", target.pipeline_id);
            let sent: Replayed = self.ask(&target.worker_id, Method::POST, &path, body.clone()).await?;
            all = Replayed { dead_again: all.dead_again + sent.dead_again, ..sent };
        }
        Ok(all)
    }

    /// Asks every worker that is there. What each has answered, and why others have not.
    async fn ask_all<T: DeserializeOwned>(&self, method: Method, path: &str) -> (Vec<(String, T)>, Vec<SilentWorker>) {
        let is_there = |status| matches!(status, WorkerStatus::Ready | WorkerStatus::Draining);
        let asked = self.state.workers.iter().map(async |(id, worker)| {
            let answer = match is_there(worker.status) {
                true => self.ask(id.as_str(), method.clone(), path, Bytes::new()).await.map_err(|it| it.to_string()),
                false => Err("the worker is unavailable".into()),
            };
            (id.to_string(), answer)
        });
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (worker, answer) in join_all(asked).await {
            match answer {
                Ok(answer) => answers.push((worker, answer)),
                Err(reason) => silent.push(SilentWorker { worker_id: worker, reason }),
            }
        }
        (answers, silent)
    }
}

/// The pipeline of a group that has one.
fn only(state: &ClusterState, group: &str) -> Result<String, ApiError> {
    let (_, found) = groups::find(state, group)?;
    let names: Vec<String> = newest(found).map(|(key, pipeline)| label(key, pipeline)).collect();
    match names.as_slice() {
        [name] => Ok(name.clone()),
        names => Err(ApiError::bad_request(format!(
            "group {group} has several pipelines: use {CLUSTER_BASE}/pipelines/{group}/NAME/dlq, where NAME is one of {}",
            names.join(", ")
        ))),
    }
}

pub(super) async fn list(
    State(rest): RestState,
    PathParams(path): PathParams<LetterPath>,
    QueryParams(selection): QueryParams<Selection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    selection.check()?;
    let asked = LetterQuery::about(path, rest, headers).await?;
    let limit = selection.limit.unwrap_or(PAGE_DEFAULT);
    let path = asked.path(&format!("?{}", Selection { limit: Some(limit), ..selection.clone() }.query()));
    let (answers, silent) = asked.ask_all::<LetterList>(Method::GET, &path).await;
    let (mut all, mut workers) = (LetterList::default(), Vec::new());
    for (worker, of_worker) in answers {
        all.total += of_worker.total;
        all.has_more |= of_worker.has_more;
        of_worker.reasons.iter().for_each(|sum| add(&mut all.reasons, sum));
        of_worker.dropped.iter().for_each(|sum| add(&mut all.dropped, sum));
        if of_worker.total > 0 {
            workers.push(WorkerLetters {
                worker_id: worker.clone(),
                total: of_worker.total,
                last_id: of_worker.last_id.unwrap_or_default(),
            });
        }
        let entries = of_worker.entries.into_iter();
        all.entries.extend(entries.map(|letter| Letter { worker_id: Some(worker.clone()), ..letter }));
    }
    all.entries.sort_by(|a, b| a.timestamp.cmp(&b.timestamp));
    let over = all.entries.len().saturating_sub(limit);
    all.has_more |= over > 0;
    // With a place to begin at the first ones are wanted, else the newest.
    if selection.after.is_some() {
        all.entries.truncate(limit)
    } else {
        _ = all.entries.drain(..over)
    }
    Ok(answer(StatusCode::OK, LetterList { workers: Some(workers), silent_workers: Some(silent), ..all }))
}

pub(super) async fn clear(
    State(rest): RestState,
    PathParams(path): PathParams<LetterPath>,
    QueryParams(selection): QueryParams<Selection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    selection.check()?;
    let asked = LetterQuery::about(path, rest, headers).await?;
    let path = asked.path(&format!("?{}", selection.query()));
    let (answers, silent) = asked.ask_all::<LettersCleared>(Method::DELETE, &path).await;
    let cleared: u64 = answers.iter().map(|(_, answer)| answer.cleared).sum();
    Ok(answer(StatusCode::OK, LettersCleared { cleared, silent_workers: Some(silent) }))
}

/// Coordinators accept any value for `entries`, which applies to workers only.
#[derive(Default, Deserialize)]
pub(super) struct CoordinatorReplayBody {
    #[serde(rename = "entries")]
    _entries: Option<IgnoredAny>,
    #[serde(flatten)]
    request: ReplayRequest,
}

/// Takes letters from who keeps them to who runs the pipeline, and clears them when everything is through.
pub(super) async fn replay(
    State(rest): RestState,
    PathParams(path): PathParams<LetterPath>,
    headers: HeaderMap,
    OptionalJsonBody(again): OptionalJsonBody<CoordinatorReplayBody>,
) -> Result<Response, ApiError> {
    let (asked, request) = (LetterQuery::about(path, rest, headers).await?, again.unwrap_or_default().request);
    let (runs, _turn) = (&asked.placement.worker_id, turn_to_send(asked.placement.pipeline_id).await);
    let (keeper, selection) = (request.worker_id.as_ref().unwrap_or(runs), request.selection());
    let path = asked.path(&format!("?{}", selection.query()));
    let found: LetterList = asked.ask(keeper, Method::GET, &path, Bytes::new()).await?;
    let Some(last_id) = found.entries.last().map(|letter| letter.id) else {
        return Ok(answer(StatusCode::OK, Replayed::default()));
    };
    let sent = asked.send(found.entries).await?;
    let sent_ones = Selection { until: Some(last_id), limit: None, ..selection };
    let path = asked.path(&format!("?{}", sent_ones.query()));
    asked.ask::<LettersCleared>(keeper, Method::DELETE, &path, Bytes::new()).await?;
    Ok(answer(StatusCode::OK, Replayed { last_id, has_more: found.has_more, ..sent }))
}
