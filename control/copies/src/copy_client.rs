//! Access to a holder of checkpoint copies: this worker, another worker over HTTP, or an object store.

use crate::checkpoint_copy::{CheckpointContent, CheckpointCopy};
use crate::copy_routes::in_path;
use crate::copy_store::{CopyStore, CopyVerdict};
use crate::objects::ObjectCopies;
use crate::segment::{ReadFailure, Segment, SegmentId, SegmentSource, SpilledSegments};
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use rarog_api::auth::KEY_HEADER;
use rarog_api::http_client::HttpClient;
use rarog_api::wire::PeerWorker;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use serde::de::DeserializeOwned;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a segment transfer. Several run concurrently, possibly over a slow link.
const SEGMENT_TIMEOUT: Duration = Duration::from_secs(15);

const CONCURRENT_SEGMENT_READS: usize = 4;

/// The number of attempts to read a segment from an unreachable holder.
const ATTEMPTS: usize = 3;

const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub enum CopyHolder {
    /// This worker.
    Local(CopyStore),
    Remote(HttpClient, PeerWorker),
    /// An object store that all workers share.
    Shared(ObjectCopies),
}

impl CopyHolder {
    /// Stores copies and returns a verdict for each.
    pub async fn store(&self, copies: Vec<Bytes>) -> Result<Vec<CopyVerdict>, String> {
        match self {
            CopyHolder::Local(store) => store.store(copies).await.map_err(|error| error.to_string()),
            CopyHolder::Remote(..) => {
                let body = postcard::to_vec(&copies).map_err(|error| error.to_string())?;
                let answer = self.call(Method::PUT, "/internal/checkpoints", body.into()).await?;
                decoded(&found(answer)?.ok_or("it does not accept checkpoint copies")?)
            }
            CopyHolder::Shared(copies_there) => copies_there.store(copies).await.map_err(|error| error.to_string()),
        }
    }

    /// Stores a segment that a checkpoint of this placement will reference.
    pub async fn store_segment(
        &self,
        pipeline: &PipelineKey,
        epoch: EpochNumber,
        segment: Segment,
    ) -> Result<(), String> {
        match self {
            CopyHolder::Local(store) => store.store_segment(segment).await.map_err(|error| error.to_string()),
            CopyHolder::Remote(..) => {
                let path = format!("/internal/segments/{}", segment.id);
                found(self.call_within(SEGMENT_TIMEOUT, Method::PUT, &path, segment.bytes).await?)?
                    .map(drop)
                    .ok_or("it does not accept checkpoint segments".into())
            }
            CopyHolder::Shared(copies) => {
                copies.store_segment(pipeline, epoch, segment).await.map_err(|error| error.to_string())
            }
        }
    }

    /// Lists the holder's checkpoints, newest first, and fences placements older than `epoch`.
    pub async fn find(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<Vec<CheckpointId>, String> {
        match self {
            CopyHolder::Local(store) => store.find(pipeline.clone(), epoch).await.map_err(|error| error.to_string()),
            CopyHolder::Remote(..) => {
                let path = format!("/internal/checkpoints/{}/{epoch}", in_path(pipeline));
                decoded(
                    &found(self.call(Method::POST, &path, Bytes::new()).await?)?
                        .ok_or("it has no checkpoint copies")?,
                )
            }
            CopyHolder::Shared(copies) => copies.find(pipeline, epoch).await.map_err(|error| error.to_string()),
        }
    }

    /// Returns, for each checkpoint, whether the holder has it or a later one, intact.
    pub async fn confirm(&self, copies: &[(PipelineKey, CheckpointId)]) -> Result<Vec<bool>, String> {
        match self {
            CopyHolder::Local(store) => Ok(store.confirm(copies)),
            CopyHolder::Remote(..) => {
                let body = postcard::to_vec(copies).expect("serializing to memory cannot fail");
                let answers = found(self.call(Method::POST, "/internal/holdings", body.into()).await?)?;
                decoded(&answers.ok_or("it does not hold checkpoints")?)
            }
            CopyHolder::Shared(objects) => objects.confirm(copies).await.map_err(|error| error.to_string()),
        }
    }

    /// Returns whether the holder is this worker.
    pub fn is_local(&self) -> bool {
        matches!(self, CopyHolder::Local(_))
    }

    /// Reads a checkpoint without its segments, or returns `None` if it does not exist.
    pub(crate) async fn read_copy(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
    ) -> Result<Option<CheckpointCopy>, ReadFailure> {
        let copy = match self {
            CopyHolder::Local(store) => store.read(pipeline.clone(), id).await.map_err(of_disk)?,
            CopyHolder::Remote(..) => {
                let path = format!("/internal/checkpoints/{}/{}/{}", in_path(pipeline), id.epoch, id.chunk);
                self.get(&path).await?
            }
            CopyHolder::Shared(copies) => copies.read(pipeline, id).await?,
        };
        let Some(copy) = copy else { return Ok(None) };
        let copy = CheckpointCopy::decode(&copy).map_err(ReadFailure::Damaged)?;
        if (&copy.pipeline, copy.id) != (pipeline, id) {
            return Err(ReadFailure::Damaged("received a different checkpoint than requested".into()));
        }
        Ok(Some(copy))
    }

    /// Reads a checkpoint with its segments, or returns `None` if it does not exist. The `known` segments are omitted
    /// if the checkpoint extends the one that they came from. Spilled segments are left to the source `spilled`.
    pub async fn read(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        known: &[SegmentId],
        spilled: &Arc<dyn SegmentSource>,
    ) -> Result<Option<CheckpointContent>, ReadFailure> {
        let Some(mut copy) = self.read_copy(pipeline, id).await? else { return Ok(None) };
        let spilled = SpilledSegments::new(copy.take_spilled(), spilled.clone());
        // Every segment after the last known one counts as new, even if its hash is known.
        let last = known.last().and_then(|last| copy.segments.iter().position(|id| id == last));
        let segment = |(at, id): (usize, SegmentId)| async move {
            if last.is_some_and(|last| at <= last) && known.contains(&id) {
                return Ok((id, None));
            }
            let missing = || ReadFailure::Damaged(format!("segment {id} is missing"));
            let mut read = self.read_segment(pipeline, id, None).await;
            for _ in 1..ATTEMPTS {
                if !matches!(read, Err(ReadFailure::Unreachable(_))) {
                    break;
                }
                sleep(RETRY_DELAY).await;
                read = self.read_segment(pipeline, id, None).await;
            }
            Ok::<_, ReadFailure>((id, Some(read?.ok_or_else(missing)?)))
        };
        let segments = stream::iter(copy.segments.into_iter().enumerate())
            .map(segment)
            .buffered(CONCURRENT_SEGMENT_READS)
            .try_collect()
            .await?;
        Ok(Some(CheckpointContent { segments, rest: copy.content, spilled, role: copy.role }))
    }

    /// Reads a range of a segment, or reads and verifies all of it. Returns `None` if it does not exist.
    pub async fn read_segment(
        &self,
        pipeline: &PipelineKey,
        id: SegmentId,
        range: Option<Range<u32>>,
    ) -> Result<Option<Bytes>, ReadFailure> {
        let segment = match self {
            CopyHolder::Local(store) => store.read_segment(id, range.clone()).await.map_err(of_disk)?,
            CopyHolder::Remote(..) => {
                let part = range.as_ref().map(|range| format!("/{}/{}", range.start, range.end)).unwrap_or_default();
                self.get(&format!("/internal/segments/{id}{part}")).await?
            }
            CopyHolder::Shared(copies) => copies.read_segment(pipeline, id, range.clone()).await?,
        };
        let is_intact = |bytes: &Bytes| range.map_or_else(|| SegmentId::of(bytes) == id, |of| of.len() == bytes.len());
        if segment.as_ref().is_none_or(is_intact) {
            Ok(segment)
        } else {
            Err(ReadFailure::Damaged(format!("segment {id} is damaged")))
        }
    }

    /// Fetches stored data from another worker.
    async fn get(&self, path: &str) -> Result<Option<Bytes>, ReadFailure> {
        let answer = self.call_within(SEGMENT_TIMEOUT, Method::GET, path, Bytes::new()).await;
        let answer = answer.map_err(ReadFailure::Unreachable)?;
        let of_its_disk = answer.0 == StatusCode::INSUFFICIENT_STORAGE;
        found(answer).map_err(if of_its_disk { ReadFailure::Damaged } else { ReadFailure::Unreachable })
    }

    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        self.call_within(REQUEST_TIMEOUT, method, path, body).await
    }

    async fn call_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let CopyHolder::Remote(http, peer) = self else { return Err("it is not a remote worker".into()) };
        let headers: Vec<(&str, &str)> = peer.api_key.iter().map(|key| (KEY_HEADER, key.expose())).collect();
        let answer = http.request(&peer.url, method, path, &headers, body, timeout).await;
        answer.map(|answer| (answer.status, answer.body)).map_err(|error| error.to_string())
    }
}

/// Local disk errors are treated as permanent.
fn of_disk(error: io::Error) -> ReadFailure {
    ReadFailure::Damaged(error.to_string())
}

fn found(response: (StatusCode, Bytes)) -> Result<Option<Bytes>, String> {
    let (status, body) = response;
    match status {
        StatusCode::NOT_FOUND => Ok(None),
        status if status.is_success() => Ok(Some(body)),
        status => Err(format!("it responded with {status}: {}", String::from_utf8_lossy(&body))),
    }
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| format!("cannot decode its response: {error:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[tokio::test]
    async fn known_segments_are_skipped_only_for_incremental_checkpoint() {
        let store = CopyStore::in_memory();
        let pipeline = PipelineKey::new(Uuid::nil(), "p", 0);
        let segments = [&b"a"[..], b"b", b"c"].map(|bytes| Segment::new(Bytes::from_static(bytes)));
        for segment in &segments {
            store.store_segment(segment.clone()).await.expect("the disk works");
        }
        let [a, b, c] = segments.map(|segment| segment.id);
        let id = CheckpointId { epoch: 1, chunk: 1 };
        let copy = CheckpointCopy {
            pipeline: pipeline.clone(),
            id,
            segments: vec![a, b, a],
            content: Bytes::new(),
            spilled: 0,
            role: Default::default(),
        };
        store.store(vec![copy.encode()]).await.expect("the disk works");
        for (known, read) in [(vec![], [true; 3]), (vec![a, b], [false, false, true]), (vec![a, b, c], [true; 3])] {
            let spilled: Arc<dyn SegmentSource> = Arc::new(store.clone());
            let found = CopyHolder::Local(store.clone()).read(&pipeline, id, &known, &spilled).await;
            let found = found.expect("the read succeeds").expect("the entry exists").segments;
            assert_eq!(found.iter().map(|(_, bytes)| bytes.is_some()).collect::<Vec<_>>(), read, "{known:?}");
        }
    }
}
