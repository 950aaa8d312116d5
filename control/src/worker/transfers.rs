//! Backups that are downloaded from this worker or uploaded to it in parts, so that no request grows with the state.
//!
//! Invariant: transfers are limited in number and size, and one that is not used any more is discarded.

use super::WorkerApi;
use crate::api::error::ApiError;
use crate::api::extract::{PathParams, RawBody};
use crate::api::limits::TRANSFER_PART_BYTES;
use crate::api::types::{Deleted, TransferSize};
use crate::model::ids::Uuid;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const TRANSFERS_LIMIT_COUNT: usize = 16;
/// Maximum number of parts per upload.
const PARTS_LIMIT_COUNT: usize = 1024;
/// How long an unused transfer is kept.
const IDLE_LIMIT: Duration = Duration::from_secs(600);

/// The transfers of a worker. Clones share them.
#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<BTreeMap<Uuid, Transfer>>>);

struct Transfer {
    parts: Vec<Bytes>,
    expires: Instant,
}

fn size(parts: &[Bytes]) -> TransferSize {
    TransferSize { parts: parts.len(), bytes: parts.iter().map(Bytes::len).sum() }
}

fn conflict(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "not_accepted", message)
}

impl Transfers {
    /// Keeps an exported checkpoint for download.
    pub(super) fn offer(&self, id: Uuid, state: Bytes) -> Result<TransferSize, ApiError> {
        self.begin(id, state.chunks(TRANSFER_PART_BYTES).map(|part| state.slice_ref(part)).collect())
    }

    /// The concatenated parts of an upload.
    pub(super) async fn whole(&self, id: Uuid) -> Result<Vec<u8>, ApiError> {
        let parts = self.with(id, |parts| Ok(parts.clone()))?;
        let joined = tokio::task::spawn_blocking(move || parts.concat()).await;
        joined.map_err(|_| conflict("the worker is stopping"))
    }

    fn begin(&self, id: Uuid, parts: Vec<Bytes>) -> Result<TransferSize, ApiError> {
        let mut transfers = self.0.lock();
        if transfers.len() >= TRANSFERS_LIMIT_COUNT && !transfers.contains_key(&id) {
            return Err(conflict(format!(
                "this worker has {TRANSFERS_LIMIT_COUNT} transfers in progress; try again later"
            )));
        }
        let size = size(&parts);
        if transfers.insert(id, Transfer { parts, expires: Instant::now() + IDLE_LIMIT }).is_none() {
            tokio::spawn(self.clone().expire(id));
        }
        Ok(size)
    }

    /// Stores the next part of an upload, or an earlier one again.
    fn add(&self, id: Uuid, number: usize, part: Bytes) -> Result<TransferSize, ApiError> {
        match number {
            0 => self.begin(id, vec![part]),
            PARTS_LIMIT_COUNT.. => Err(ApiError::too_large("the backup", PARTS_LIMIT_COUNT, "parts")),
            _ => self.with(id, |parts| {
                if number > parts.len() {
                    return Err(conflict(format!("part {} must be uploaded first", parts.len())));
                }
                parts.truncate(number);
                parts.push(part);
                Ok(size(parts))
            }),
        }
    }

    fn with<T>(&self, id: Uuid, work: impl FnOnce(&mut Vec<Bytes>) -> Result<T, ApiError>) -> Result<T, ApiError> {
        let gone = || conflict("the transfer has expired, or the pipeline has moved to another worker; start again");
        let mut transfers = self.0.lock();
        let transfer = transfers.get_mut(&id).ok_or_else(gone)?;
        transfer.expires = Instant::now() + IDLE_LIMIT;
        work(&mut transfer.parts)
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
    worker.transfers.with(transfer, |parts| parts.get(part).cloned().ok_or_else(missing))
}

pub(super) async fn upload(
    State(worker): State<Arc<WorkerApi>>,
    PathParams((id, transfer, part)): PathParams<(String, Uuid, usize)>,
    RawBody(body): RawBody<TRANSFER_PART_BYTES>,
) -> Result<Json<TransferSize>, ApiError> {
    worker.find(&id)?;
    worker.transfers.add(transfer, part, body).map(Json)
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
        assert_eq!(transfers.whole(id).await.expect("it is there"), b"abc");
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
