//! Backups that are downloaded from this worker or uploaded to it in parts, so that no request grows with the state.
//!
//! Invariant: transfers are limited in number and size, and one that is not used any more is discarded.

use super::{UploadedSegments, WorkerApi};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, RawBody};
use rarog_api::limits::TRANSFER_PART_BYTES;
use rarog_api::types::{Deleted, TransferSize};
use rarog_copies::{CheckpointContent, ReadFailure, SEGMENT_BYTES, SpilledSegments};
use rarog_model::ids::Uuid;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const TRANSFERS_LIMIT_COUNT: usize = 16;
/// Maximum number of parts per upload.
const PARTS_LIMIT_COUNT: usize = 1024;
/// How long an unused transfer is kept.
const IDLE_LIMIT: Duration = Duration::from_mins(10);

/// The transfers of a worker. Clones share them.
#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<BTreeMap<Uuid, Transfer>>>);

struct Transfer {
    parts: Vec<Bytes>,
    exported: Option<SpilledSegments>,
    uploaded: Option<Arc<dyn UploadedSegments>>,
    expires: Instant,
}

impl Transfer {
    fn segments(&self) -> Option<SpilledSegments> {
        self.uploaded.as_ref().map_or_else(|| self.exported.clone(), |uploaded| uploaded.all())
    }

    fn size(&self) -> TransferSize {
        let segments = self.segments().map_or(0, |segments| segments.ids.len());
        TransferSize { parts: self.parts.len(), bytes: self.parts.iter().map(Bytes::len).sum(), segments }
    }
}

fn conflict(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "not_accepted", message)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| conflict("the worker is stopping"))
}

impl Transfers {
    /// Keeps an exported checkpoint for download.
    pub(super) fn offer(&self, id: Uuid, state: CheckpointContent) -> Result<TransferSize, ApiError> {
        let parts = state.rest.chunks(TRANSFER_PART_BYTES).map(|part| state.rest.slice_ref(part)).collect();
        self.begin(id, parts, state.spilled)
    }

    /// The concatenated parts of an upload, and its segments.
    pub(super) async fn whole(&self, id: Uuid) -> Result<CheckpointContent, ApiError> {
        let (parts, spilled) = self.with(id, |transfer| Ok((transfer.parts.clone(), transfer.segments())))?;
        let rest = blocking(move || parts.concat()).await?;
        Ok(CheckpointContent { spilled, ..CheckpointContent::from(Bytes::from(rest)) })
    }

    fn begin(&self, id: Uuid, parts: Vec<Bytes>, exported: Option<SpilledSegments>) -> Result<TransferSize, ApiError> {
        let mut transfers = self.0.lock();
        if transfers.len() >= TRANSFERS_LIMIT_COUNT && !transfers.contains_key(&id) {
            return Err(conflict(format!(
                "this worker has {TRANSFERS_LIMIT_COUNT} transfers in progress; try again later"
            )));
        }
        let transfer = Transfer { parts, exported, uploaded: None, expires: Instant::now() + IDLE_LIMIT };
        let size = transfer.size();
        if transfers.insert(id, transfer).is_none() {
            tokio::spawn(self.clone().expire(id));
        }
        Ok(size)
    }

    /// Stores the next part of an upload, or an earlier one again.
    fn add(&self, id: Uuid, number: usize, part: Bytes) -> Result<TransferSize, ApiError> {
        match number {
            0 => self.begin(id, vec![part], None),
            PARTS_LIMIT_COUNT.. => Err(ApiError::too_large("the backup", PARTS_LIMIT_COUNT, "parts")),
            _ => self.with(id, |transfer| {
                let parts = &mut transfer.parts;
                if number > parts.len() {
                    return Err(conflict(format!("part {} must be uploaded first", parts.len())));
                }
                parts.truncate(number);
                parts.push(part);
                Ok(transfer.size())
            }),
        }
    }

    fn with<T>(&self, id: Uuid, work: impl FnOnce(&mut Transfer) -> Result<T, ApiError>) -> Result<T, ApiError> {
        let gone = || conflict("the transfer has expired, or the pipeline has moved to another worker; start again");
        let mut transfers = self.0.lock();
        let transfer = transfers.get_mut(&id).ok_or_else(gone)?;
        transfer.expires = Instant::now() + IDLE_LIMIT;
        work(transfer)
    }

    async fn expire(self, id: Uuid) {
        while let Some(expires) = self.remove_if_expired(id) {
            sleep_until(expires).await;
        }
    }

    /// Returns when the transfer expires, if it is still there.
    fn remove_if_expired(&self, id: Uuid) -> Option<Instant> {
        let mut transfers = self.0.lock();
        transfers.retain(|_, transfer| transfer.expires > Instant::now());
        transfers.get(&id).map(|transfer| transfer.expires)
    }
}

pub(super) async fn download(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((_, transfer, part)): PathParams<(String, Uuid, usize)>,
) -> Result<Bytes, ApiError> {
    let missing = || conflict(format!("the transfer has no part {part}"));
    worker.transfers.with(transfer, |transfer| transfer.parts.get(part).cloned().ok_or_else(missing))
}

pub(super) async fn upload(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((id, transfer, part)): PathParams<(String, Uuid, usize)>,
    RawBody(body): RawBody<TRANSFER_PART_BYTES>,
) -> Result<Json<TransferSize>, ApiError> {
    worker.find(&id)?;
    worker.transfers.add(transfer, part, body).map(Json)
}

pub(super) async fn download_segment(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((_, transfer, number)): PathParams<(String, Uuid, usize)>,
) -> Result<Bytes, ApiError> {
    let read = |of: &SpilledSegments| Some(of.source.read(*of.ids.get(number)?, None));
    let read = worker.transfers.with(transfer, |transfer| Ok(transfer.exported.as_ref().and_then(read)))?;
    let read = read.ok_or_else(|| conflict(format!("the transfer has no segment {number}")))?.await;
    read.map_err(|(ReadFailure::Damaged(why) | ReadFailure::Unreachable(why))| conflict(format!("{why}; start again")))
}

pub(super) async fn upload_segment(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((id, transfer)): PathParams<(String, Uuid)>,
    RawBody(body): RawBody<SEGMENT_BYTES>,
) -> Result<Json<TransferSize>, ApiError> {
    worker.find(&id)?;
    let uploaded = worker.transfers.with(transfer, |transfer| {
        transfer.uploaded = transfer.uploaded.take().or_else(|| worker.states.segment_upload());
        transfer.uploaded.clone().ok_or_else(|| conflict("this worker cannot hold spilled state"))
    })?;
    let added = blocking(move || uploaded.add(body)).await?;
    added.map_err(|error| conflict(format!("the worker cannot write to its state directory: {error}")))?;
    worker.transfers.with(transfer, |transfer| Ok(Json(transfer.size())))
}

pub(super) async fn discard(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((_, transfer)): PathParams<(String, Uuid)>,
) -> Json<Deleted> {
    Json(Deleted { deleted: worker.transfers.0.lock().remove(&transfer).is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[tokio::test]
    async fn upload_parts_are_ordered_and_retryable() {
        let transfers = Transfers::default();
        let id = Uuid::nil();
        for (number, part) in [(0, "a"), (1, "x"), (1, "b"), (2, "c")] {
            transfers.add(id, number, part.into()).expect("it is in order");
        }
        assert_fails(transfers.add(id, 4, "e".into()), "part 3 must be uploaded first");
        assert_fails(transfers.add(Uuid::max(), 1, "b".into()), "the transfer has expired");
        assert_eq!(transfers.whole(id).await.expect("it is there").rest, "abc");
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_transfers_are_limited_and_expire() {
        let transfers = Transfers::default();
        let begin = |id: usize| transfers.add(Uuid::from_u128(id as u128), 0, Bytes::new());
        assert!((0..TRANSFERS_LIMIT_COUNT).all(|id| begin(id).is_ok()));
        assert_fails(begin(TRANSFERS_LIMIT_COUNT), "transfers in progress");
        tokio::time::sleep(IDLE_LIMIT * 2).await;
        assert!(transfers.0.lock().is_empty());
    }
}
