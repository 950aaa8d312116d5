//! Starts standby replicas once their predecessors have stopped.

use crate::command::Change;
use crate::ids::{PipelineKey, WorkerId};
use crate::reconcile::ReconcilePass;
use crate::state::{Phase, PipelineState};

pub(super) fn begin(pass: &mut ReconcilePass<'_>) {
    let waiting = |(key, pipeline): (&PipelineKey, &PipelineState)| {
        let placement = pipeline.placement.as_ref().filter(|placement| placement.phase == Phase::Standby)?;
        pass.state.has_predecessors_states(key).then(|| (key.clone(), placement.worker.clone()))
    };
    let pipelines = pass.state.groups.values().flat_map(|group| &group.pipelines);
    let successors = pipelines.filter(|(_, pipeline)| pipeline.rescaling.is_some()).map(|(key, _)| key);
    let due: Vec<(PipelineKey, WorkerId)> =
        successors.flat_map(|first| pass.state.replicas(first)).filter_map(waiting).collect();
    let moves: Vec<_> = due.iter().map(|(key, worker)| pass.step(key, worker, None)).collect();
    if !moves.is_empty() {
        pass.issue(Change::Place { moves });
    }
}
