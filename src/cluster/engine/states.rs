//! Copies of what the operators of running pipelines hold.

use super::LiveEngine;
use rarog_control::agent::engine::Refused;
use rarog_control::model::ids::PipelineKey;
use rarog_control::seams::Pending;
use rarog_control::worker::{PipelineStates, RestoredOperators};
use rarog_runtime::checkpoint::StateFit;
use rarog_runtime::pipeline::resume::put_back;
use std::sync::Arc;

impl PipelineStates for LiveEngine {
    fn take(&self, pipeline: &PipelineKey) -> Pending<'static, Result<Arc<[u8]>, Refused>> {
        let supervisor = self.0.supervisor(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()));
        Box::pin(async move {
            let pipeline = supervisor?.pipeline().ok_or_else(|| Refused::Cannot("it has not started yet".into()))?;
            let over = || Refused::Cannot("all its inputs have ended".into());
            let snapshot = pipeline.snapshot().ok_or_else(over)?;
            // Whoever waits holds nothing of the pipeline, which may end meanwhile.
            drop(pipeline);
            snapshot.await.map_err(|_| Refused::Cannot("it stopped before its state was available".into()))
        })
    }

    fn put(
        &self,
        pipeline: &PipelineKey,
        state: Arc<[u8]>,
        force: bool,
    ) -> Pending<'static, Result<RestoredOperators, Refused>> {
        let supervisor = self.0.supervisor(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()));
        Box::pin(async move {
            let supervisor = supervisor?;
            let closed = || Refused::Cannot("it has not started yet".into());
            let plan = supervisor.pipeline().map(|live| live.plan().clone()).ok_or_else(closed)?;
            let checked =
                tokio::task::spawn_blocking(move || put_back(&state, &plan).map_err(|error| error.to_string())).await;
            let broken = |_| Err("internal error while reading it".into());
            let checked = checked.unwrap_or_else(broken).and_then(|(state, fit)| match force {
                false => useful(&fit).map(|()| (state, fit)),
                true => Ok((state, fit)),
            });
            let (state, StateFit { kept, new, dropped }) = checked.map_err(|reason| {
                Refused::Cannot(format!("this checkpoint cannot be used, and nothing has changed: {reason}"))
            })?;
            let restored = supervisor.restore(state).await;
            restored.unwrap_or_else(|_| Err("it has stopped in the meantime".into())).map_err(Refused::Cannot)?;
            Ok(RestoredOperators { kept, new, dropped })
        })
    }
}

/// Refuses the checkpoint of another pipeline, with which all that this one knows would be lost.
fn useful(fit: &StateFit) -> Result<(), String> {
    let StateFit { kept, new, dropped } = fit;
    if !kept.is_empty() || (new.is_empty() && dropped.is_empty()) {
        return Ok(());
    }
    let list = |operators: &[String]| if operators.is_empty() { "none".into() } else { operators.join(", ") };
    Err(format!(
        "it has no state for the operators of this pipeline, so it probably belongs to another one; stateful \
         operators here: {}; in the checkpoint: {}; --force restores it anyway",
        list(new),
        list(dropped)
    ))
}
