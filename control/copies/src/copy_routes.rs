//! The HTTP routes through which other workers store and fetch checkpoint copies.
//!
//! ```text
//!   PUT /internal/checkpoints                             stores a batch of copies and returns verdicts
//!   POST /internal/checkpoints/{pipeline}/{epoch}         lists copies and fences older placements
//!   GET /internal/checkpoints/{pipeline}/{epoch}/{chunk}  reads one copy
//!   POST /internal/holdings                               confirms copies
//!   PUT, GET /internal/segments/{id}
//!   GET /internal/segments/{id}/{start}/{end}             reads a range of bytes
//! ```
//! Bodies are postcard, or the raw bytes of a copy or segment.

use crate::copy_store::CopyStore;
use crate::segment::{SEGMENT_BYTES, Segment, SegmentId};
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use rarog_api::auth::{Access, ApiKeys};
use rarog_api::error::ApiError;
use rarog_api::extract::{ClusterKeyHolder, PathParams, RawBody, ServerProof};
use rarog_api::{RouteTable, get, post, put};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The maximum size of a batch of copies. One copy may be slightly larger than a segment.
pub(crate) const BATCH_BYTES: usize = 32 << 20;

/// The shared state of the routes.
struct CopyKeeper {
    store: CopyStore,
    keys: ApiKeys,
}

impl ClusterKeyHolder for CopyKeeper {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        self.keys.is_admin(given)
    }
}

/// Returns the routes, which require one of `keys`.
pub fn routes(store: CopyStore, keys: ApiKeys) -> RouteTable {
    let routes = vec![
        put("/internal/checkpoints", Access::Servers, store_copies),
        post("/internal/checkpoints/{pipeline}/{epoch}", Access::Servers, find_copies),
        get("/internal/checkpoints/{pipeline}/{epoch}/{chunk}", Access::Servers, read_copy),
        post("/internal/holdings", Access::Servers, confirm_copies),
        put("/internal/segments/{id}", Access::Servers, store_segment),
        get("/internal/segments/{id}", Access::Servers, read_segment),
        get("/internal/segments/{id}/{start}/{end}", Access::Servers, read_segment_range),
    ];
    RouteTable::new(routes, Arc::new(CopyKeeper { store, keys }))
}

/// Encodes a pipeline key as one URL path segment, replacing the reserved `/` and `#`.
pub(crate) fn in_path(pipeline: &PipelineKey) -> String {
    pipeline.to_string().replace('/', "~").replace('#', "$")
}

fn from_path(segment: &str) -> Result<PipelineKey, ApiError> {
    let key = segment.replace('~', "/").replace('$', "#");
    key.parse().map_err(|_| ApiError::bad_request("invalid pipeline key"))
}

fn failed(error: io::Error) -> ApiError {
    tracing::error!(%error, "cannot store or read checkpoint copies");
    ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "no_storage", format!("disk error on this worker: {error}"))
}

fn encoded(answer: &impl serde::Serialize) -> Bytes {
    postcard::to_vec(answer).expect("serializing to memory cannot fail").into()
}

async fn store_copies(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    RawBody(body): RawBody<{ BATCH_BYTES + 2 * SEGMENT_BYTES }>,
) -> Result<Bytes, ApiError> {
    let copies = postcard::from_bytes::<Vec<Bytes>>(&body);
    let copies = copies.map_err(|error| ApiError::bad_request(format!("invalid checkpoint copies: {error}")))?;
    keeper.store.store(copies).await.map(|verdicts| encoded(&verdicts)).map_err(failed)
}

async fn confirm_copies(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    RawBody(body): RawBody<SEGMENT_BYTES>,
) -> Result<Bytes, ApiError> {
    let copies: Vec<_> = postcard::from_bytes(&body)
        .map_err(|error| ApiError::bad_request(format!("invalid checkpoints: {error:?}")))?;
    Ok(encoded(&keeper.store.confirm(&copies)))
}

async fn find_copies(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    PathParams((pipeline, epoch)): PathParams<(String, EpochNumber)>,
) -> Result<Bytes, ApiError> {
    let found = keeper.store.find(from_path(&pipeline)?, epoch).await;
    found.map(|found| encoded(&found)).map_err(failed)
}

async fn read_copy(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    PathParams((pipeline, epoch, chunk)): PathParams<(String, EpochNumber, u64)>,
) -> Result<Bytes, ApiError> {
    let copy = keeper.store.read(from_path(&pipeline)?, CheckpointId { epoch, chunk }).await.map_err(failed)?;
    copy.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "no_checkpoint", "not found on this worker"))
}

async fn store_segment(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    PathParams(id): PathParams<String>,
    RawBody(body): RawBody<SEGMENT_BYTES>,
) -> Result<StatusCode, ApiError> {
    let segment = Segment::new(body);
    if id.parse() != Ok(segment.id) {
        return Err(ApiError::bad_request("the segment was corrupted in transit"));
    }
    keeper.store.store_segment(segment).await.map(|()| StatusCode::NO_CONTENT).map_err(failed)
}

async fn read_segment(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    PathParams(id): PathParams<String>,
) -> Result<Bytes, ApiError> {
    segment(&keeper, &id, None).await
}

async fn read_segment_range(
    _: ServerProof,
    State(keeper): State<Arc<CopyKeeper>>,
    PathParams((id, start, end)): PathParams<(String, u32, u32)>,
) -> Result<Bytes, ApiError> {
    if start > end || end as usize > SEGMENT_BYTES {
        return Err(ApiError::bad_request("the range is not within a segment"));
    }
    segment(&keeper, &id, Some(start..end)).await
}

async fn segment(keeper: &CopyKeeper, id: &str, range: Option<Range<u32>>) -> Result<Bytes, ApiError> {
    let id: SegmentId = id.parse().map_err(ApiError::bad_request)?;
    let segment = keeper.store.read_segment(id, range).await.map_err(failed)?;
    segment.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "no_segment", "not found on this worker"))
}
