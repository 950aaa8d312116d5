//! The state handover when a pipeline's replica count or partition key changes.
//!
//! ```text
//!   Rescale ──> the old replicas subscribe to the topic of the marker
//!           ──> the new ones make their sessions and stand by; the first of them last, for it publishes the marker
//!           ──> the old ones end at the marker, each with a last checkpoint
//!           ──> the new ones start after the marker with these checkpoints, and the old ones are removed
//! ```
//! Each step is derived from the cluster state, so the handover continues after any failover. Invariant: in each
//! session, the old replicas process the records before the marker, and the new ones those after it.

use crate::ids::PipelineKey;
use crate::state::{ClusterState, Phase, PipelineState, Placement, Rescaling};

impl ClusterState {
    /// Returns where the incarnation of a replica inherits its state from.
    pub fn rescaling_of(&self, key: &PipelineKey) -> Option<&Rescaling> {
        self.pipeline(&first(key, key.incarnation))?.rescaling.as_ref()
    }

    pub fn routes_records(&self, key: &PipelineKey) -> bool {
        self.pipeline(key).is_some_and(|pipeline| pipeline.routes_records)
    }

    /// Returns the remaining replicas whose state a pipeline inherits. Empty if it starts without a handover.
    pub fn predecessors(&self, key: &PipelineKey) -> Vec<(&PipelineKey, &PipelineState)> {
        match self.rescaling_of(key) {
            Some(rescaling) => self.replicas(&first(key, rescaling.before)),
            None => Vec::new(),
        }
    }

    /// Returns the first of the replicas that inherit a pipeline's state.
    pub fn successor(&self, key: &PipelineKey) -> Option<(&PipelineKey, &Rescaling)> {
        let later =
            self.groups.get(&key.group)?.pipelines.range(first(key, key.incarnation + 1)..=first(key, u64::MAX));
        let mut rescalings = later.filter_map(|(key, pipeline)| Some((key, pipeline.rescaling.as_ref()?)));
        rescalings.find(|(_, rescaling)| rescaling.before == key.incarnation)
    }

    /// The field by which the replicas of a pipeline's incarnation divide records.
    pub fn partition_key(&self, key: &PipelineKey) -> Option<&str> {
        match self.successor(key) {
            Some((_, rescaling)) => rescaling.partition_key.as_deref(),
            None => self.spec_of(key)?.partition_key.as_deref(),
        }
    }

    /// Returns whether records are partitioned among replicas by the same bins as operator state.
    pub fn divides_by_bins(&self, key: &PipelineKey) -> bool {
        let is_single = self.pipeline(key).is_some_and(|pipeline| pipeline.replicas == 1);
        is_single || self.routes_records(key) || self.rescaling_of(key).is_some()
    }

    /// Returns whether a replica has stopped and released its state to its successors.
    pub fn has_handed_over(&self, key: &PipelineKey) -> bool {
        let placement = self.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        placement.is_some_and(|placement| placement.phase == Phase::Released) && self.successor(key).is_some()
    }

    /// Returns whether all predecessors of a replica have stopped.
    pub fn has_predecessors_states(&self, key: &PipelineKey) -> bool {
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

    /// Returns a failed predecessor and its error. Proceeding without it would lose its queued broker messages.
    pub fn failed_predecessor(&self, key: &PipelineKey) -> Option<(&PipelineKey, &str)> {
        self.predecessors(key).into_iter().find_map(|(key, pipeline)| match &pipeline.placement.as_ref()?.phase {
            Phase::Failed { reason } if !self.has_never_run(key, pipeline) => Some((key, &**reason)),
            _ => None,
        })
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

    /// Returns the predecessor or sibling that blocks a replica, and the reason.
    pub fn held_back_by<'s>(&'s self, key: &'s PipelineKey) -> Option<(&'s PipelineKey, &'s str)> {
        let before = self.predecessors(key).into_iter().filter(|(key, pipeline)| !self.has_never_run(key, pipeline));
        let mut others = before.chain(self.not_subscribed(key));
        others.find_map(|(key, pipeline)| match &pipeline.placement.as_ref()?.phase {
            Phase::Failed { reason } | Phase::Degraded { reason } => Some((key, &**reason)),
            _ => None,
        })
    }

    /// All replicas of an incarnation.
    pub fn replicas(&self, first: &PipelineKey) -> Vec<(&PipelineKey, &PipelineState)> {
        let Some(group) = self.groups.get(&first.group) else { return Vec::new() };
        let last = PipelineKey { replica: u16::MAX, ..first.clone() };
        group.pipelines.range(first.clone()..=last).collect()
    }
}

/// The first replica of an incarnation of the same pipeline.
pub fn first(key: &PipelineKey, incarnation: u64) -> PipelineKey {
    PipelineKey { incarnation, replica: 0, ..key.clone() }
}
