//! Catches up with workers that have seen a newer state, which happens when coordinators are restored from a backup.
//!
//! Invariants: a pipeline gets an epoch above every one that a worker has seen; it never resumes from a checkpoint that
//! is known to be outdated.

use crate::apply::{applied_if, placements};
use crate::command::{CommandOutcome, SeenPlacement};
use crate::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::lookup::first;
use crate::state::{CheckpointId, ClusterState, CommittedCheckpoint};

impl ClusterState {
    /// Whether a worker has seen a placement that this state has not made.
    pub fn is_behind(&self, worker: &WorkerId, seen: &SeenPlacement) -> bool {
        match self.pipeline(&seen.pipeline) {
            Some(pipeline) => {
                let is_elsewhere = pipeline.placement.as_ref().is_some_and(|placement| placement.worker != *worker);
                seen.epoch > pipeline.epoch || (seen.epoch == pipeline.epoch && seen.is_running && is_elsewhere)
            }
            None => self.groups.get(&seen.pipeline.group).is_some_and(|group| {
                seen.pipeline.incarnation > group.incarnation && group.incarnation_of(&seen.pipeline.name).is_some()
            }),
        }
    }
}

pub(super) fn catch_up(
    state: &mut ClusterState,
    now_ms: u64,
    worker: &WorkerId,
    seen: &[SeenPlacement],
) -> CommandOutcome {
    let ahead: Vec<&SeenPlacement> = seen.iter().filter(|seen| state.is_behind(worker, seen)).collect();
    for seen in &ahead {
        match state.pipeline(&seen.pipeline).map(|pipeline| pipeline.epoch) {
            Some(known) => overtake(state, now_ms, worker, seen, known),
            None => forget_state(state, now_ms, &seen.pipeline),
        }
    }
    applied_if(!ahead.is_empty())
}

fn overtake(state: &mut ClusterState, now_ms: u64, worker: &WorkerId, seen: &SeenPlacement, known: EpochNumber) {
    let key = &seen.pipeline;
    let is_newer = |id: &CheckpointId| id.epoch >= known && state.checkpoints.get(key).is_none_or(|it| it.id < *id);
    if let Some(id) = seen.checkpoint.filter(is_newer).filter(|_| has_checkpoints(state, key)) {
        // The checkpoint's holders are unknown, so list all workers.
        let others = state.workers.iter().filter(|(id, it)| *id != worker && it.has_agent());
        let copies = others.map(|(id, _)| id).chain([worker]).cloned().collect();
        state.checkpoints.insert(key.clone(), CommittedCheckpoint { id, copies, bytes: 0, at_ms: now_ms }.into());
    }
    placements::skip_lost_epochs(state, now_ms, key, seen.epoch);
    if seen.is_running && state.workers.contains_key(worker) {
        // Keep the pipeline on that worker, which holds any in-memory state.
        placements::put(state, now_ms, key, Some(worker), None);
    }
}

/// A pipeline was rescaled in the lost changes, so the checkpoints and sessions of its known replicas are outdated.
fn forget_state(state: &mut ClusterState, now_ms: u64, successor: &PipelineKey) {
    let incarnation = state.groups.get(&successor.group).and_then(|group| group.incarnation_of(&successor.name));
    let replicas = state.replicas(&first(successor, incarnation.unwrap_or_default()));
    let keys: Vec<PipelineKey> = replicas.into_iter().map(|(key, _)| key.clone()).collect();
    for key in keys {
        if has_checkpoints(state, &key) {
            let unknown =
                CommittedCheckpoint { id: CheckpointId::UNKNOWN, copies: Vec::new(), bytes: 0, at_ms: now_ms };
            state.checkpoints.insert(key.clone(), unknown.into());
        }
        placements::skip_lost_epochs(state, now_ms, &key, 0);
    }
}

fn has_checkpoints(state: &ClusterState, key: &PipelineKey) -> bool {
    state.is_stateful(key) && !state.settings_of(key.group, &key.name).is_in_memory()
}

#[cfg(test)]
mod tests {
    use crate::command::{Change, CommandOutcome, Deployment, SeenPlacement};
    use crate::fixture::{Fixture, group, id, key, pipeline, worker};
    use crate::ids::PipelineKey;
    use crate::state::{CheckpointId, ProgramFacts};

    /// A stateful pipeline with epoch 1 on worker 1.
    fn deployed() -> (Fixture, PipelineKey) {
        let mut fixture = Fixture::with_workers(2);
        let facts = [("p".into(), ProgramFacts { stateful: true, ..ProgramFacts::default() })].into();
        fixture.done(Deployment::new(id(1), group("g", vec![pipeline("p")]), facts).into());
        (fixture, key(1, "p", 0))
    }

    fn catch_up(fixture: &mut Fixture, number: u32, seen: &SeenPlacement) -> CommandOutcome {
        fixture.done(Change::CatchUp { worker: worker(number), seen: vec![seen.clone()] })
    }

    #[test]
    fn catch_up_adopts_newer_placement_once() {
        let (mut fixture, key) = deployed();
        let known = SeenPlacement { pipeline: key.clone(), epoch: 1, is_running: true, checkpoint: None };
        assert_eq!(catch_up(&mut fixture, 1, &known), CommandOutcome::Unchanged);
        let id = CheckpointId { epoch: 5_000, chunk: 9 };
        let newer = SeenPlacement { epoch: 5_000, checkpoint: Some(id), ..known };
        assert_eq!(catch_up(&mut fixture, 2, &newer), CommandOutcome::Applied);
        assert!(fixture.placement(&key).epoch > 5_000 && fixture.placement(&key).worker == worker(2));
        let checkpoint = &fixture.state.checkpoints[&key];
        assert_eq!((checkpoint.id, &checkpoint.copies[..]), (id, &[worker(1), worker(2)][..]));
        assert_eq!(catch_up(&mut fixture, 2, &newer), CommandOutcome::Unchanged);
    }

    #[test]
    fn duplicate_epoch_is_replaced() {
        let (mut fixture, key) = deployed();
        catch_up(
            &mut fixture,
            2,
            &SeenPlacement { pipeline: key.clone(), epoch: 1, is_running: true, checkpoint: None },
        );
        assert!(fixture.placement(&key).epoch > 1);
    }

    #[test]
    fn unknown_rescale_invalidates_checkpoint() {
        let (mut fixture, key) = deployed();
        let pipeline = PipelineKey { incarnation: 2, replica: 1, ..key.clone() };
        catch_up(&mut fixture, 2, &SeenPlacement { pipeline, epoch: 1, is_running: true, checkpoint: None });
        assert_eq!(fixture.state.checkpoints[&key].id, CheckpointId::UNKNOWN);
    }
}
