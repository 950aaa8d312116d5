//! Dead letters: records that could not be processed, stored on the worker where they failed.
//!
//! They are queried by pipeline id and stay on the worker when the pipeline moves. A replayed dead letter is deleted
//! only after its immediate outputs are emitted and a checkpoint covers it, so a worker crash can cause a duplicate.

pub use rarog_api::types::{Letter, ReasonCount, Selection};

use super::inspection::LocalState;
use super::{LocalPipelines, WorkerApi};
use crate::agent::executor::Refused;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use parking_lot::Mutex;
use rarog_api::error::ApiError;
use rarog_api::extract::{OptionalJsonBody, PathParams, QueryParams};
use rarog_api::limits::{BATCH_BODY_BYTES, PAGE_DEFAULT};
use rarog_api::seams::Pending;
use rarog_api::types::{LetterList, LetterOwners, LettersCleared, NO_ANSWER, NO_TABLE, ReplayRequest, Replayed};
use rarog_model::ids::{PipelineKey, Uuid};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Returns whether dead letters with this reason are replayed at the `.lookup` or `.enrich` that has got no answer.
pub fn is_retried(reason: &str) -> bool {
    [NO_TABLE, NO_ANSWER].contains(&reason)
}

/// The result of a query to a dead-letter store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterPage {
    /// The number of stored dead letters.
    pub total: u64,
    /// The id of the newest dead letter.
    pub last_id: u64,
    /// Counts of stored dead letters by reason.
    pub reasons: Vec<ReasonCount>,
    /// Counts of evicted dead letters by reason.
    pub dropped: Vec<ReasonCount>,
    /// The selected dead letters, oldest first.
    pub entries: Vec<Letter>,
    /// Whether there are more matches before or after this page.
    pub has_more: bool,
}

impl From<DeadLetterPage> for LetterList {
    fn from(DeadLetterPage { total, last_id, reasons, dropped, entries, has_more }: DeadLetterPage) -> LetterList {
        let entries = entries.into_iter().map(Letter::redacted).collect();
        let last_id = Some(last_id);
        LetterList { total, last_id, reasons, dropped, entries, has_more, workers: None, silent_workers: None }
    }
}

/// Access to stored dead letters. Reading and clearing block on disk I/O.
pub trait DeadLetterAccess: Send + Sync {
    /// Queries a pipeline's local dead letters, even if it now runs elsewhere.
    fn find(&self, pipeline: Uuid, selection: &Selection) -> io::Result<DeadLetterPage>;
    /// Returns the pipelines that may have dead letters here.
    fn stored(&self) -> Vec<Uuid> {
        Vec::new()
    }
    /// Deletes the selected dead letters and returns their count.
    fn clear(&self, pipeline: Uuid, selection: &Selection) -> io::Result<u64>;
    /// Replays dead letters through their original input path, and resolves to the number that failed again.
    fn replay(&self, pipeline: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>>;
}

/// Takes the pipeline's process-wide replay lock. Concurrent replays would select the same dead letters.
pub(crate) async fn lock_replay(pipeline: Uuid) -> OwnedMutexGuard<()> {
    static LOCKS: Mutex<BTreeMap<Uuid, Arc<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());
    let lock = {
        let mut locks = LOCKS.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(pipeline).or_default().clone()
    };
    lock.lock_owned().await
}

/// Runs a store operation on a blocking thread.
async fn on_disk<T: Send + 'static>(
    local: &Arc<dyn LocalPipelines>,
    act: impl FnOnce(&dyn DeadLetterAccess) -> io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let local = local.clone();
    let done = tokio::task::spawn_blocking(move || act(local.dead_letters())).await;
    done.unwrap_or_else(|_| Err(io::Error::other("internal error in rarog"))).map_err(|error| {
        let message = format!("cannot read or change the dead letters on this worker: {error}");
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "storage_error", message)
    })
}

/// An id is not looked up, because dead letters remain here after their pipeline has moved.
fn id_of(local: &dyn LocalPipelines, text: &str) -> Result<Uuid, ApiError> {
    Uuid::parse_str(text).or_else(|_| Ok(local.key(text)?.group))
}

pub(super) async fn owners(State(worker): State<Arc<WorkerApi>>) -> Result<Json<LetterOwners>, ApiError> {
    let local: Arc<dyn LocalPipelines> = worker;
    Ok(Json(LetterOwners { pipeline_ids: on_disk(&local, |letters| Ok(letters.stored())).await? }))
}

pub(super) async fn list(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(selection): QueryParams<Selection>,
) -> Result<Json<LetterList>, ApiError> {
    selection.check().map_err(ApiError::bad_request)?;
    let id = id_of(&*local, &id)?;
    let limit = selection.limit.unwrap_or(PAGE_DEFAULT);
    let selection = Selection { limit: Some(limit), ..selection };
    Ok(Json(on_disk(&local, move |letters| letters.find(id, &selection)).await?.into()))
}

pub(super) async fn clear(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(selection): QueryParams<Selection>,
) -> Result<Json<LettersCleared>, ApiError> {
    selection.check().map_err(ApiError::bad_request)?;
    let id = id_of(&*local, &id)?;
    let cleared = on_disk(&local, move |letters| letters.clear(id, &selection)).await?;
    Ok(Json(LettersCleared { cleared, silent_workers: None }))
}

/// Workers accept any value for `worker_id`, which applies to coordinators only.
#[derive(Default, Deserialize)]
pub(super) struct WorkerReplayBody {
    #[serde(rename = "worker_id")]
    _worker_id: Option<IgnoredAny>,
    #[serde(flatten)]
    request: ReplayRequest,
}

pub(super) async fn replay(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    OptionalJsonBody(body): OptionalJsonBody<WorkerReplayBody, BATCH_BODY_BYTES>,
) -> Result<Json<Replayed>, ApiError> {
    replay_into(local, &id, body.unwrap_or_default().request).await.map(Json)
}

/// Replays the given dead letters, or a page of the stored ones, which it then deletes.
pub async fn replay_into(
    local: Arc<dyn LocalPipelines>,
    id: &str,
    request: ReplayRequest,
) -> Result<Replayed, ApiError> {
    let key = local.key(id)?;
    if let Some(entries) = request.entries {
        let replayed = entries.len() as u64;
        let last_id = entries.last().map_or(0, |letter| letter.id);
        let dead_again = send(&*local, &key, entries).await?;
        return Ok(Replayed { replayed, dead_again, last_id, has_more: false });
    }
    let id = id_of(&*local, id)?;
    let selection = request.selection();
    let wanted = selection.clone();
    let _guard = lock_replay(id).await;
    let DeadLetterPage { entries, has_more, .. } = on_disk(&local, move |letters| letters.find(id, &wanted)).await?;
    let Some(last_id) = entries.last().map(|letter| letter.id) else { return Ok(Replayed::default()) };
    let replayed = entries.len() as u64;
    let dead_again = send(&*local, &key, entries).await?;
    let sent = Selection { until: Some(last_id), limit: None, ..selection };
    on_disk(&local, move |letters| letters.clear(id, &sent)).await?;
    Ok(Replayed { replayed, dead_again, last_id, has_more })
}

async fn send(local: &dyn LocalPipelines, key: &PipelineKey, letters: Vec<Letter>) -> Result<u64, ApiError> {
    local.dead_letters().replay(key, letters).await.map_err(|refused| match refused {
        Refused::Unknown(key) => ApiError::no_pipeline(&key.name),
        Refused::NotConfirmed => ApiError::not_confirmed(refused.to_string()),
        other => ApiError::new(StatusCode::CONFLICT, "not_accepted", other.to_string()),
    })
}
