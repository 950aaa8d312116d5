//! The keyed replicas of 0.5.0 and earlier, until [`Change::MergeReplicas`](crate::command::Change::MergeReplicas) replaces them.
//!
//! Those releases rescaled them with a handover: the old replicas, the *predecessors*, stopped at a marker in their input,
//! and the new ones started there with their state. Their logs and states can have such a handover in any stage.
//!
//! Invariant: this release sends no order to a keyed replica, or to a part of a handover.

use crate::ids::PipelineKey;
use crate::lookup::first;
use crate::state::{ClusterState, MergedReplicas, Phase, PipelineState, Placement, Rescaling};

impl ClusterState {
    /// Returns whether the pipeline of this replica has keyed replicas, or a handover.
    pub fn awaits_merge(&self, key: &PipelineKey) -> bool {
        let incarnation = self.groups.get(&key.group).and_then(|group| group.incarnation_of(&key.name));
        let has_handover = incarnation.is_some_and(|newest| !self.predecessors(&first(key, newest)).is_empty());
        has_handover || self.spec_of(key).is_some_and(|spec| spec.effective_key().is_some())
    }

    /// Returns the replicas that a pipeline has replaced, until it has a state of its own.
    pub fn pending_merge(&self, key: &PipelineKey) -> Option<&MergedReplicas> {
        let pipeline = self.pipeline(key)?;
        let last_run = pipeline.last_run.as_ref().map(|run| run.epoch);
        let epoch = self.checkpoints.get(key).map(|checkpoint| checkpoint.id.epoch).or(last_run);
        pipeline.merge.as_ref().filter(|merge| epoch < Some(merge.epoch))
    }

    /// Returns whether the checkpoints of a removed replica are still to be merged.
    pub fn is_being_merged(&self, key: &PipelineKey) -> bool {
        self.pending_merge(&first(key, key.incarnation)).is_some_and(|merge| merge.others.contains_key(key))
    }

    /// Returns where the incarnation of a replica inherits its state from.
    pub fn rescaling_of(&self, key: &PipelineKey) -> Option<&Rescaling> {
        self.pipeline(&first(key, key.incarnation))?.rescaling.as_ref()
    }

    /// Returns the remaining replicas whose state a pipeline inherits. Empty if it starts without a handover.
    pub fn predecessors(&self, key: &PipelineKey) -> Vec<(&PipelineKey, &PipelineState)> {
        match self.rescaling_of(key) {
            Some(rescaling) => self.replicas(&first(key, rescaling.before)),
            None => Vec::new(),
        }
    }

    /// Returns the first of the replicas that inherit a pipeline's state.
    fn successor(&self, key: &PipelineKey) -> Option<(&PipelineKey, &Rescaling)> {
        let later =
            self.groups.get(&key.group)?.pipelines.range(first(key, key.incarnation + 1)..=first(key, u64::MAX));
        let mut rescalings = later.filter_map(|(key, pipeline)| Some((key, pipeline.rescaling.as_ref()?)));
        rescalings.find(|(_, rescaling)| rescaling.before == key.incarnation)
    }

    /// The field by which the replicas of a pipeline's incarnation divide records.
    pub(crate) fn partition_key(&self, key: &PipelineKey) -> Option<&str> {
        match self.successor(key) {
            Some((_, rescaling)) => rescaling.partition_key.as_deref(),
            None => self.spec_of(key)?.partition_key.as_deref(),
        }
    }

    /// Returns whether a replica has stopped and released its state to its successors.
    pub fn has_handed_over(&self, key: &PipelineKey) -> bool {
        let placement = self.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        placement.is_some_and(|placement| placement.phase == Phase::Released) && self.successor(key).is_some()
    }

    /// Returns whether all predecessors of a replica have stopped.
    fn has_predecessors_states(&self, key: &PipelineKey) -> bool {
        let has_ended = |(key, pipeline): &(&PipelineKey, &PipelineState)| {
            let phase = pipeline.placement.as_ref().map(|placement| &placement.phase);
            matches!(phase, Some(Phase::Released)) || self.has_never_run(key, pipeline)
        };
        self.predecessors(key).iter().all(has_ended)
    }

    /// Returns whether a replica failed before processing any record, in which case the handover does not wait for it.
    fn has_never_run(&self, key: &PipelineKey, pipeline: &PipelineState) -> bool {
        let has_failed = matches!(&pipeline.placement, Some(Placement { phase: Phase::Failed { .. }, .. }));
        // If it has predecessors, its state is still in their checkpoints.
        let has_no_predecessors = self.predecessors(key).is_empty();
        has_failed && has_no_predecessors && pipeline.last_run.is_none() && !self.checkpoints.contains_key(key)
    }

    /// Returns whether a replica must not be placed yet, because others have to subscribe first.
    pub fn is_held_back(&self, key: &PipelineKey) -> bool {
        let phase = |pipeline: &PipelineState| pipeline.placement.as_ref().map(|placement| placement.phase.clone());
        let is_subscribed = |(key, pipeline): &(&PipelineKey, &PipelineState)| {
            matches!(phase(pipeline), Some(Phase::Running | Phase::Released)) || self.has_never_run(key, pipeline)
        };
        let predecessors = self.predecessors(key);
        if predecessors.is_empty() {
            return false;
        }
        // The first replica publishes the marker, and later messages would miss any session that does not exist yet.
        let marks = key.replica == 0 && !self.has_predecessors_states(key);
        !predecessors.iter().all(is_subscribed) || (marks && self.not_subscribed(key).next().is_some())
    }

    /// Returns the other replicas of the same incarnation that have not subscribed.
    fn not_subscribed<'s>(
        &'s self,
        key: &'s PipelineKey,
    ) -> impl Iterator<Item = (&'s PipelineKey, &'s PipelineState)> {
        let others = self.replicas(&first(key, key.incarnation)).into_iter().filter(|(other, _)| **other != *key);
        others.filter(|(_, pipeline)| {
            let phase = pipeline.placement.as_ref().map(|placement| &placement.phase);
            !matches!(phase, Some(Phase::Standby | Phase::Running | Phase::Released))
        })
    }
}
