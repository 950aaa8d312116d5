//! Replicas in another number, or by another key, go on with the state of those before them.
//!
//! ```text
//!   Rescale ──> the old replicas subscribe to the topic of the marker
//!           ──> the new ones make their sessions and stand by; the first of them last, for it publishes the marker
//!           ──> the old ones end at the marker, each with a last checkpoint
//!           ──> the new ones begin behind the marker with these checkpoints, and the old ones are removed
//! ```
//! Each step follows from the state, so whoever dies is replaced and the step goes on. Invariant: in each session a record is either
//! before the marker, and the old replicas have it, or behind it, and the new ones get it.

use super::ids::PipelineKey;
use super::state::{ClusterState, Phase, PipelineState, Placement, Rescaling};

impl ClusterState {
    /// The replicas whose state a pipeline goes on with, as long as they are there; none if it begins by itself.
    pub fn predecessors(&self, key: &PipelineKey) -> Vec<(&PipelineKey, &PipelineState)> {
        match self.rescalings.get(&first(key, key.incarnation)) {
            Some(rescaling) => self.replicas(&first(key, rescaling.before)),
            None => Vec::new(),
        }
    }

    /// The first of the replicas that go on with the state of a pipeline.
    pub fn successor(&self, key: &PipelineKey) -> Option<(&PipelineKey, &Rescaling)> {
        let mut later = self.rescalings.range(first(key, key.incarnation + 1)..=first(key, u64::MAX));
        later.find(|(_, rescaling)| rescaling.before == key.incarnation)
    }

    /// The field by which the replicas of a pipeline's incarnation divide records.
    pub fn partition_key(&self, key: &PipelineKey) -> Option<&str> {
        match self.successor(key) {
            Some((_, rescaling)) => rescaling.partition_key.as_deref(),
            None => self.spec_of(key)?.partition_key.as_deref(),
        }
    }

    /// Are the records of a pipeline divided among its replicas as operators divide their state?
    pub fn divides_by_bins(&self, key: &PipelineKey) -> bool {
        let is_single = self.pipeline(key).is_some_and(|pipeline| pipeline.replicas == 1);
        is_single || self.routes_records(key) || self.rescalings.contains_key(&first(key, key.incarnation))
    }

    /// Has a pipeline ended for others that go on with its state?
    pub fn has_handed_over(&self, key: &PipelineKey) -> bool {
        let placement = self.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        placement.is_some_and(|placement| placement.phase == Phase::Released) && self.successor(key).is_some()
    }

    /// Have the replicas ended whose state a pipeline goes on with?
    pub fn has_predecessors_states(&self, key: &PipelineKey) -> bool {
        let has_ended = |(key, pipeline): &(&PipelineKey, &PipelineState)| {
            let phase = pipeline.placement.as_ref().map(|placement| &placement.phase);
            matches!(phase, Some(Phase::Released)) || self.has_never_run(key, pipeline)
        };
        self.predecessors(key).iter().all(has_ended)
    }

    /// Has a pipeline failed before it took a record? Then nothing waits for it.
    fn has_never_run(&self, key: &PipelineKey, pipeline: &PipelineState) -> bool {
        let has_failed = matches!(&pipeline.placement, Some(Placement { phase: Phase::Failed { .. }, .. }));
        // What it was to go on with is still in the checkpoints of those before it.
        let begins_anew = self.predecessors(key).is_empty();
        has_failed && begins_anew && pipeline.last_run.is_none() && !self.checkpoints.contains_key(key)
    }

    /// Which of the replicas that a pipeline waits for has failed, and why: what waits for it at brokers would be lost without it.
    pub fn failed_predecessor(&self, key: &PipelineKey) -> Option<(&PipelineKey, &str)> {
        self.predecessors(key).into_iter().find_map(|(key, pipeline)| match &pipeline.placement.as_ref()?.phase {
            Phase::Failed { reason } if !self.has_never_run(key, pipeline) => Some((key, &**reason)),
            _ => None,
        })
    }

    /// Is a pipeline not to be placed so far, because others have to subscribe before it?
    pub fn is_held_back(&self, key: &PipelineKey) -> bool {
        let phase = |pipeline: &PipelineState| pipeline.placement.as_ref().map(|placement| placement.phase.clone());
        let hears = |(key, pipeline): &(&PipelineKey, &PipelineState)| {
            matches!(phase(pipeline), Some(Phase::Running | Phase::Released)) || self.has_never_run(key, pipeline)
        };
        let predecessors = self.predecessors(key);
        if predecessors.is_empty() {
            return false;
        }
        // The first one publishes the marker, and what follows that would never reach a session that is not there.
        let marks = key.replica == 0 && !self.has_predecessors_states(key);
        !predecessors.iter().all(hears) || (marks && self.not_subscribed(key).next().is_some())
    }

    /// Of the other replicas that take over with one those that have not subscribed.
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

    /// Which of the replicas before a pipeline, or of those beside it, holds it back, and why.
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
