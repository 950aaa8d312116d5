//! Checkpoint storage for standalone pipelines, on the local disk only.

use crate::agent::copies::{CheckpointCopy, CopyStore, CopyVerdict, Segment};
use crate::agent::engine::{CheckpointContent, CheckpointKeeper, CheckpointOutcome};
use crate::model::ids::PipelineKey;
use crate::model::state::CheckpointId;
use crate::seams::Pending;

pub(super) struct LocalCheckpoints(pub CopyStore);

impl CheckpointKeeper for LocalCheckpoints {
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome> {
        let store = self.0.clone();
        let pipeline = pipeline.clone();
        Box::pin(async move {
            let CheckpointContent { segments, rest } = content;
            let copy =
                CheckpointCopy { pipeline, id, segments: segments.iter().map(|(id, _)| *id).collect(), content: rest };
            for (id, bytes) in segments {
                let Some(bytes) = bytes else { continue };
                if let Err(error) = store.store_segment(Segment { id, bytes }).await {
                    return CheckpointOutcome::Failed(error.to_string());
                }
            }
            match store.store(vec![copy.encode()]).await.map(|verdicts| verdicts.into_iter().next()) {
                Ok(Some(CopyVerdict::Stored)) => CheckpointOutcome::Committed,
                Ok(Some(CopyVerdict::Overruled)) => CheckpointOutcome::Overruled,
                Ok(_) => CheckpointOutcome::Failed("a segment of an earlier checkpoint is missing".into()),
                Err(error) => CheckpointOutcome::Failed(error.to_string()),
            }
        })
    }
}
