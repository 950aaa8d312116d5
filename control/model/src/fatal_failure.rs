//! Detects pipeline failures that crash the worker.
//!
//! A worker that has to stop a pipeline in order to survive first reports that the pipeline *endangers* it, and an ordinary
//! failure once the pipeline is gone. If the worker dies in between, the first report stays, and the pipeline is not placed
//! again until a user asks for it. A worker that is killed from outside reports nothing, so nothing is blamed.
//! The mark is a prefix of the reason, so that everything else treats it as an ordinary failure.

use crate::ids::PipelineKey;
use crate::state::{ClusterState, Phase, WorkerStatus};

const ENDANGERS: &str = "it endangers its worker: ";

impl Phase {
    /// The phase of a pipeline that its worker is trying to stop.
    pub fn endangering(reason: &str) -> Phase {
        Phase::Failed { reason: format!("{ENDANGERS}{reason}") }
    }

    /// Returns why the pipeline endangers its worker, if it does.
    pub fn danger(&self) -> Option<&str> {
        if let Phase::Failed { reason } = self { reason.strip_prefix(ENDANGERS) } else { None }
    }
}

impl ClusterState {
    /// Returns why a pipeline has killed its worker, if it has.
    pub fn fatal_failure(&self, key: &PipelineKey) -> Option<&str> {
        let placement = self.pipeline(key)?.placement.as_ref()?;
        let danger = placement.phase.danger()?;
        let worker = self.workers.get(&placement.worker)?;
        (worker.instance != placement.instance || worker.status == WorkerStatus::Unhealthy).then_some(danger)
    }
}
