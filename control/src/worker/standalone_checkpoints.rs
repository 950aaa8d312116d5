//! Checkpoint storage for standalone pipelines, on the local disk only.

use rarog_api::seams::Pending;
use rarog_copies::{
    CheckpointContent, CheckpointCopy, CheckpointKeeper, CheckpointOutcome, CopyStore, CopyVerdict, ReadFailure,
    Segment, SegmentSource,
};
use rarog_model::ids::PipelineKey;
use rarog_model::state::CheckpointId;
use std::io;
use std::sync::Arc;

pub(super) struct LocalCheckpoints(pub CopyStore);

async fn store(
    copies: &CopyStore,
    copy: CheckpointCopy,
    content: CheckpointContent,
) -> io::Result<Option<CopyVerdict>> {
    for (id, bytes) in content.segments {
        let Some(bytes) = bytes else { continue };
        copies.store_segment(Segment { id, bytes }).await?;
    }
    let encoded = copy.encode();
    let verdict = copies.store(vec![encoded.clone()]).await?.pop();
    let (Some(CopyVerdict::Lacks(missing)), Some(spilled)) = (&verdict, content.spilled) else { return Ok(verdict) };
    for &id in missing {
        let unreadable = |(ReadFailure::Damaged(why) | ReadFailure::Unreachable(why))| io::Error::other(why);
        copies.store_segment(Segment { id, bytes: spilled.source.read(id, None).await.map_err(unreadable)? }).await?;
    }
    Ok(copies.store(vec![encoded]).await?.pop())
}

impl CheckpointKeeper for LocalCheckpoints {
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome> {
        let copies = self.0.clone();
        let copy = CheckpointCopy::new(pipeline.clone(), id, &content);
        Box::pin(async move {
            match store(&copies, copy, content).await {
                Ok(Some(CopyVerdict::Stored)) => CheckpointOutcome::Committed,
                Ok(Some(CopyVerdict::Overruled)) => CheckpointOutcome::Overruled,
                Ok(_) => CheckpointOutcome::Failed("a segment of an earlier checkpoint is missing".into()),
                Err(error) => CheckpointOutcome::Failed(error.to_string()),
            }
        })
    }

    fn segments(&self, _: &PipelineKey) -> Option<Arc<dyn SegmentSource>> {
        Some(Arc::new(self.0.clone()))
    }
}
