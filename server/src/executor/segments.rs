//! Adapts the sources of spilled segments: the dataflow's block, and the control plane's are asynchronous.

use super::checkpoints::stored_segments;
use super::tasks::THREADS;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_control::worker::UploadedSegments;
use rarog_copies::{ReadFailure, SegmentId};
use rarog_dataflow::state::spill::{self, ReadError, SegmentRange, SegmentSpool};
use rarog_runtime::checkpoint::SpilledSegments;
use std::io;
use std::ops::Range;
use std::sync::Arc;

const CONCURRENT_READS: usize = 32;

pub(super) struct BlockingSource(pub Arc<dyn rarog_copies::SegmentSource>);

impl spill::SegmentSource for BlockingSource {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        let threads = THREADS.as_ref().map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let read = |SegmentRange { hash, range }: &SegmentRange| self.0.read(SegmentId::of_hash(*hash), range.clone());
        let reads = stream::iter(ranges).map(read).buffered(CONCURRENT_READS).try_collect();
        threads.block_on(reads).map_err(|failure| match failure {
            ReadFailure::Damaged(why) => ReadError::Damaged(why),
            ReadFailure::Unreachable(why) => ReadError::Unavailable(why),
        })
    }
}

pub(super) struct AsyncSource(pub Arc<dyn spill::SegmentSource>);

impl rarog_copies::SegmentSource for AsyncSource {
    fn read(&self, id: SegmentId, range: Option<Range<u32>>) -> Pending<'static, Result<Bytes, ReadFailure>> {
        let source = self.0.clone();
        let read = move || source.read(&[SegmentRange { hash: id.hash(), range }]);
        Box::pin(async move {
            match tokio::task::spawn_blocking(read).await {
                Ok(Ok(mut read)) => Ok(read.pop().unwrap_or_default()),
                Ok(Err(ReadError::Damaged(why))) => Err(ReadFailure::Damaged(why)),
                Ok(Err(ReadError::Unavailable(why))) => Err(ReadFailure::Unreachable(why)),
                Err(error) => Err(ReadFailure::Unreachable(error.to_string())),
            }
        })
    }
}

pub(super) struct SpooledSegments(pub Mutex<SegmentSpool>);

impl UploadedSegments for SpooledSegments {
    fn add(&self, segment: Bytes) -> io::Result<()> {
        self.0.lock().add(segment)
    }

    fn all(&self) -> Option<rarog_copies::SpilledSegments> {
        SpilledSegments::of(self.0.lock().segments().clone()).map(stored_segments)
    }
}
