//! The segments of spilled state. A checkpoint only names them: holders fetch those that they lack when they store it,
//! and a pipeline that resumes reads them on demand.

use crate::segment::{ReadFailure, SegmentId, SegmentSource};
use crate::sources::RestoreSources;
use bytes::Bytes;
use rarog_api::seams::Pending;
use rarog_model::ids::PipelineKey;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::runtime::Handle;

/// Reads the segments of a pipeline from whichever holder has them.
#[derive(Clone)]
pub(crate) struct ClusterSegments {
    sources: RestoreSources,
    pipeline: PipelineKey,
    /// Drives the connections.
    runtime: Handle,
    /// The index of the holder that had the last segment.
    last: Arc<AtomicUsize>,
}

impl ClusterSegments {
    pub fn source(sources: &RestoreSources, pipeline: &PipelineKey, runtime: Handle) -> Arc<dyn SegmentSource> {
        Arc::new(ClusterSegments {
            sources: sources.clone(),
            pipeline: pipeline.clone(),
            runtime,
            last: Arc::default(),
        })
    }

    async fn search(self, id: SegmentId, range: Option<Range<u32>>) -> Result<Bytes, ReadFailure> {
        let ClusterSegments { sources, pipeline, last, .. } = self;
        let holders = sources.all_holders();
        // The local disk is fastest, even if it has only some of the segments.
        let first = Some(last.load(Ordering::Relaxed)).filter(|last| (1..holders.len()).contains(last));
        let order = [0].into_iter().chain(first).chain((1..holders.len()).filter(|index| Some(*index) != first));
        let mut unreachable = None;
        for index in order {
            match holders[index].read_segment(&pipeline, id, range.clone()).await {
                Ok(Some(bytes)) => {
                    if index > 0 {
                        last.store(index, Ordering::Relaxed);
                    }
                    return Ok(bytes);
                }
                Err(ReadFailure::Unreachable(why)) => unreachable = Some(why),
                Ok(None) | Err(ReadFailure::Damaged(_)) => {}
            }
        }
        Err(match (unreachable, &sources.objects.target) {
            (Some(why), _) => ReadFailure::Unreachable(format!("segment {id} cannot be fetched: {why}")),
            (None, Some(store)) => ReadFailure::Damaged(format!("{} has no intact copy of segment {id}", store.name())),
            // A worker that is down may have one.
            (None, None) => ReadFailure::Unreachable(format!(
                "no running worker has an intact copy of segment {id}; start the others, or restore a backup"
            )),
        })
    }
}

impl SegmentSource for ClusterSegments {
    fn read(&self, id: SegmentId, range: Option<Range<u32>>) -> Pending<'static, Result<Bytes, ReadFailure>> {
        let search = self.runtime.spawn(self.clone().search(id, range));
        Box::pin(async move {
            search.await.unwrap_or_else(|_| Err(ReadFailure::Unreachable("the worker is stopping".into())))
        })
    }
}
