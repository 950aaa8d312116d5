//! Aggregates a pipeline's dead letters from all workers. Each worker stores those that it produced, by replica.
//!
//! A name without a replica number covers all replicas, including removed ones. Every response lists the unreachable
//! workers, whose dead letters it omits.

use super::event_router::active_replicas;
use super::views::{newest, placement};
use super::worker_call::{WorkerCall, parse_response};
use super::{RestContext, RestState, groups, json_response};
use crate::worker::letters::lock_replay;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use rarog_api::CLUSTER_BASE;
use rarog_api::error::ApiError;
use rarog_api::extract::{OptionalJsonBody, PathParams, QueryParams};
use rarog_api::limits::PAGE_DEFAULT;
use rarog_api::types::{
    Letter, LetterList, LetterOwners, LettersCleared, ReplayRequest, Replayed, Selection, SilentWorker, WorkerLetters,
};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::state::{ClusterState, WorkerRecord, WorkerStatus};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use std::sync::Arc;

/// The pipeline in a request path. The name may be omitted if the group has only one pipeline.
#[derive(Deserialize)]
pub(super) struct DeadLetterPath {
    #[serde(alias = "id")]
    group: String,
    pipeline: Option<String>,
}

/// The number and the id of a replica.
type ReplicaId = (u16, Uuid);

/// One worker's response for each replica.
type ReplicaResponses<T> = Vec<(ReplicaId, T)>;

/// The context of a dead-letter request for one pipeline.
struct DlqQuery {
    rest: Arc<RestContext>,
    state: Arc<ClusterState>,
    /// The first of its newest replicas, and its id.
    first: (PipelineKey, Uuid),
    /// The replicas to query on every worker.
    named: Vec<ReplicaId>,
    /// Former replicas, which are queried only on workers that store their dead letters.
    removed: Vec<ReplicaId>,
    /// Whether it has or may have had several replicas.
    is_broadcast: bool,
    headers: HeaderMap,
}

fn dlq_path(id: Uuid, below: &str) -> String {
    format!("/api/v1/pipelines/{id}/dlq{below}")
}

impl DlqQuery {
    async fn resolve(
        DeadLetterPath { group, pipeline }: DeadLetterPath,
        rest: Arc<RestContext>,
        headers: HeaderMap,
    ) -> Result<DlqQuery, ApiError> {
        let state = rest.read().await;
        let label = pipeline.map_or_else(|| only(&state, &group), Ok)?;
        let (name, number) = label.split_once('#').map_or((&*label, None), |(name, number)| (name, Some(number)));
        let replicas: Vec<_> = newest(groups::find(&state, &group)?.1).filter(|(key, _)| *key.name == *name).collect();
        let first = replicas.first().map(|(key, pipeline)| ((*key).clone(), pipeline.id));
        let first = first.ok_or_else(|| ApiError::no_pipeline(&label))?;
        let mut named: Vec<ReplicaId> = replicas.iter().map(|(key, pipeline)| (key.replica, pipeline.id)).collect();
        let mut removed = state.removed_replicas(&first.0);
        let is_broadcast = named.len() + removed.len() > 1;
        if let Some(number) = number {
            named.append(&mut removed);
            named.retain(|(replica, _)| number.parse() == Ok(*replica));
        }
        if named.is_empty() {
            return Err(ApiError::no_pipeline(&label));
        }
        Ok(DlqQuery { rest, state, first, named, removed, is_broadcast, headers })
    }

    async fn call<T: DeserializeOwned>(
        &self,
        worker: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ApiError> {
        let request = WorkerCall { method, path, headers: &self.headers, body };
        let answer = request.relay_json(&self.rest, &self.state, worker).await?;
        parse_response(worker, answer)
    }

    /// Sends a worker the same request for each of these replicas.
    async fn call_per_replica<T: DeserializeOwned>(
        &self,
        worker: &str,
        replicas: &[ReplicaId],
        method: &Method,
        selection: &Selection,
    ) -> Result<ReplicaResponses<T>, ApiError> {
        let paths: Vec<String> =
            replicas.iter().map(|(_, id)| dlq_path(*id, &format!("?{}", selection.query()))).collect();
        let calls: Vec<_> = paths.iter().map(|path| self.call(worker, method.clone(), path, Bytes::new())).collect();
        let answers = join_all(calls).await;
        replicas.iter().zip(answers).map(|(replica, answer)| Ok((*replica, answer?))).collect()
    }

    /// Returns the removed replicas whose dead letters a worker stores.
    async fn removed_on(&self, worker: &str) -> Vec<ReplicaId> {
        if self.removed.is_empty() {
            return Vec::new();
        }
        let owners: LetterOwners =
            self.call(worker, Method::GET, "/api/v1/dlq", Bytes::new()).await.unwrap_or_default();
        self.removed.iter().filter(|(_, id)| owners.pipeline_ids.contains(id)).copied().collect()
    }

    /// Queries one worker for all replicas.
    async fn query_worker<T: DeserializeOwned>(
        &self,
        worker: &str,
        method: &Method,
        selection: &Selection,
    ) -> Result<ReplicaResponses<T>, ApiError> {
        let of_removed =
            async { self.call_per_replica(worker, &self.removed_on(worker).await, method, selection).await };
        let (named, removed) = join(self.call_per_replica(worker, &self.named, method, selection), of_removed).await;
        Ok(named?.into_iter().chain(removed?).collect())
    }

    /// Replays one replica's dead letters. Returns how many were dead-lettered again.
    async fn send(&self, writer: u16, letters: Vec<Letter>) -> Result<u64, ApiError> {
        let key = &self.first.0;
        let replicas = active_replicas(&self.state.groups[&key.group], &key.name);
        let (key, pipeline) = replicas[usize::from(writer) % replicas.len()];
        let worker = placement(key, pipeline, &self.state, self.rest.clock.now_ms()).worker_id;
        let body = json!(ReplayRequest { entries: Some(letters), ..ReplayRequest::default() }).to_string().into();
        let sent: Replayed = self.call(&worker, Method::POST, &dlq_path(pipeline.id, "/replay"), body).await?;
        Ok(sent.dead_again)
    }

    /// Returns the worker of the first selected replica, or of replica 0 if that one was removed.
    fn default_worker(&self) -> String {
        let replicas = self.state.replicas(&self.first.0);
        let selected = replicas.get(usize::from(self.named[0].0)).or(replicas.first());
        let now_ms = self.rest.clock.now_ms();
        selected.map(|(key, pipeline)| placement(key, pipeline, &self.state, now_ms).worker_id).unwrap_or_default()
    }

    async fn query_if_available<T: DeserializeOwned>(
        &self,
        id: &WorkerId,
        worker: &WorkerRecord,
        method: &Method,
        selection: &Selection,
    ) -> (String, Result<ReplicaResponses<T>, String>) {
        let answer = if matches!(worker.status, WorkerStatus::Ready | WorkerStatus::Draining) {
            self.query_worker(id.as_str(), method, selection).await.map_err(|it| it.to_string())
        } else {
            Err("the worker is unavailable".into())
        };
        (id.to_string(), answer)
    }

    /// Queries all available workers. Returns their responses, and the errors of the others.
    async fn query_all<T: DeserializeOwned>(
        &self,
        method: &Method,
        selection: &Selection,
    ) -> (Vec<(String, ReplicaResponses<T>)>, Vec<SilentWorker>) {
        let calls: Vec<_> = self
            .state
            .workers
            .iter()
            .map(|(id, worker)| self.query_if_available(id, worker, method, selection))
            .collect();
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (worker, answer) in join_all(calls).await {
            match answer {
                Ok(answer) => answers.push((worker, answer)),
                Err(reason) => silent.push(SilentWorker { worker_id: worker, reason }),
            }
        }
        (answers, silent)
    }
}

/// Returns the name of a group's only pipeline.
fn only(state: &ClusterState, group: &str) -> Result<String, ApiError> {
    let (_, found) = groups::find(state, group)?;
    let names: Vec<String> = found.spec.pipelines.iter().map(|spec| spec.name.to_string()).collect();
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
    PathParams(path): PathParams<DeadLetterPath>,
    QueryParams(selection): QueryParams<Selection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    selection.check().map_err(ApiError::bad_request)?;
    let query = DlqQuery::resolve(path, rest, headers).await?;
    let selection = Selection { limit: selection.limit.or(Some(PAGE_DEFAULT)), ..selection };
    let (answers, silent) = query.query_all::<LetterList>(&Method::GET, &selection).await;
    let mut lists = Vec::new();
    let mut workers = Vec::new();
    for (worker_id, of_worker) in answers {
        let mut total = 0;
        let mut last_id = 0;
        for ((replica, _), mut list) in of_worker {
            (total, last_id) = (total + list.total, last_id.max(list.last_id.unwrap_or_default()));
            for dead_letter in &mut list.entries {
                (dead_letter.worker_id, dead_letter.replica) =
                    (Some(worker_id.clone()), query.is_broadcast.then_some(replica));
            }
            lists.push(list);
        }
        if total > 0 {
            workers.push(WorkerLetters { worker_id, total, last_id });
        }
    }
    let all = LetterList::merged(lists, &selection);
    Ok(json_response(StatusCode::OK, LetterList { workers: Some(workers), silent_workers: Some(silent), ..all }))
}

pub(super) async fn clear(
    State(rest): RestState,
    PathParams(path): PathParams<DeadLetterPath>,
    QueryParams(selection): QueryParams<Selection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    selection.check().map_err(ApiError::bad_request)?;
    let query = DlqQuery::resolve(path, rest, headers).await?;
    let (answers, silent) = query.query_all::<LettersCleared>(&Method::DELETE, &selection).await;
    let cleared: u64 = answers.iter().flat_map(|(_, of_worker)| of_worker).map(|(_, answer)| answer.cleared).sum();
    Ok(json_response(StatusCode::OK, LettersCleared { cleared, silent_workers: Some(silent) }))
}

/// Coordinators accept any value for `entries`, which applies to workers only.
#[derive(Default, Deserialize)]
pub(super) struct CoordinatorReplayBody {
    #[serde(rename = "entries")]
    _entries: Option<IgnoredAny>,
    #[serde(flatten)]
    request: ReplayRequest,
}

/// Fetches dead letters from the worker that stores them, replays them to the pipeline, and then deletes them.
pub(super) async fn replay(
    State(rest): RestState,
    PathParams(path): PathParams<DeadLetterPath>,
    headers: HeaderMap,
    OptionalJsonBody(again): OptionalJsonBody<CoordinatorReplayBody>,
) -> Result<Response, ApiError> {
    let query = DlqQuery::resolve(path, rest, headers).await?;
    let request = again.unwrap_or_default().request;
    let _turn = lock_replay(query.first.1).await;
    let selection = request.selection();
    let keeper = request.worker_id.unwrap_or_else(|| query.default_worker());
    let pages: ReplicaResponses<LetterList> = query.query_worker(&keeper, &Method::GET, &selection).await?;
    let Some(last_id) = end_of_page(&pages, selection.limit.unwrap_or(usize::MAX)) else {
        return Ok(json_response(StatusCode::OK, Replayed::default()));
    };
    let sent = Selection { until: Some(last_id), limit: None, ..selection };
    let mut all = Replayed { last_id, ..Replayed::default() };
    for (replica, LetterList { mut entries, has_more, .. }) in pages {
        all.has_more |= has_more || entries.last().is_some_and(|dead_letter| dead_letter.id > last_id);
        entries.retain(|dead_letter| dead_letter.id <= last_id);
        if !entries.is_empty() {
            all.replayed += entries.len() as u64;
            all.dead_again += query.send(replica.0, entries).await?;
            query.call_per_replica::<LettersCleared>(&keeper, &[replica], &Method::DELETE, &sent).await?;
        }
    }
    Ok(json_response(StatusCode::OK, all))
}

/// Returns the highest ID up to which the pages of all replicas are complete and hold about `limit` dead letters in
/// total.
fn end_of_page(pages: &[(ReplicaId, LetterList)], limit: usize) -> Option<u64> {
    let mut ids: Vec<u64> =
        pages.iter().flat_map(|(_, page)| &page.entries).map(|dead_letter| dead_letter.id).collect();
    ids.sort_unstable();
    ids.truncate(limit);
    let cut_short = pages.iter().filter(|(_, page)| page.has_more).filter_map(|(_, page)| page.entries.last());
    Some(cut_short.fold(ids.pop()?, |end, dead_letter| end.min(dead_letter.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_page_has_no_gaps() {
        let page = |ids: &[u64], has_more| {
            let entries = ids.iter().map(|id| Letter { id: *id, ..Letter::default() }).collect();
            ((0, Uuid::nil()), LetterList { entries, has_more, ..LetterList::default() })
        };
        assert_eq!(end_of_page(&[page(&[], false)], 5), None);
        assert_eq!(end_of_page(&[page(&[1, 5], false), page(&[2, 9], false)], 5), Some(9));
        assert_eq!(end_of_page(&[page(&[1, 5], false), page(&[2, 9], false)], 2), Some(2));
        assert_eq!(end_of_page(&[page(&[1, 5], true), page(&[2, 9], false)], 5), Some(5));
    }
}
