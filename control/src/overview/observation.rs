//! What a server knows at one moment, whatever kind of server it is.

use super::{Moment, Problem};
use crate::api::types::{
    CheckpointSummary, CoordinatorSummary, PipelineName, PipelineStatus, ServerKind, WorkerSummary,
};
use crate::model::ids::{EpochNumber, Uuid};
use crate::model::spec::ConnectorSpec;
use crate::wire::PipelineMetrics;
use rarog_lang::plan::Plan;
use std::sync::Arc;

/// A server that can be observed.
pub trait OverviewSource: Send + Sync {
    /// What it knows now. It waits for nobody.
    fn observe(&self) -> Observation;
    /// The plan of one of its pipelines, which may have to be compiled.
    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>>;
}

#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// Who it is.
    pub kind: ServerKind,
    pub name: String,
    /// Does it ask for a key?
    pub has_key: bool,
    /// Of servers; those of pipelines follow from their status.
    pub problems: Vec<Problem>,
    /// Of a cluster.
    pub coordinators: Vec<CoordinatorSummary>,
    /// Of a cluster, without their pipelines and activity.
    pub workers: Vec<WorkerSummary>,
    /// Each replica is one.
    pub pipelines: Vec<ObservedPipeline>,
    /// Moves that have ended and are still remembered.
    pub moves: Vec<ObservedMove>,
    /// The connectors of a cluster, without their secrets.
    pub registered: Vec<ConnectorSpec>,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedPipeline {
    /// What it is known by.
    pub id: Uuid,
    /// Its group; empty: it has none.
    pub group: String,
    /// With `#replica` if there are several.
    pub name: String,
    /// Its program, with all its secrets.
    pub source: Arc<str>,
    /// When it was first deployed, as far as this server knows.
    pub deployed: Moment,
    /// Its counters begin anew with each one.
    pub epoch: EpochNumber,
    /// On a cluster, where it runs or ran until now.
    pub worker: Option<String>,
    /// What it is doing.
    pub status: PipelineStatus,
    /// Why, if it does not run.
    pub reason: Option<String>,
    /// Since when, if the server keeps that.
    pub since: Option<Moment>,
    /// What became of its state, if that is not all there.
    pub note: Option<String>,
    /// Its last one, if the server knows more of it than its metrics say.
    pub checkpoint: Option<CheckpointSummary>,
    /// What it has counted, if it is heard.
    pub metrics: Option<PipelineMetrics>,
}

impl ObservedPipeline {
    pub(super) fn full_name(&self) -> String {
        if self.group.is_empty() { self.name.clone() } else { format!("{}/{}", self.group, self.name) }
    }

    /// What all replicas of a pipeline have in common.
    pub(super) fn without_replica(&self) -> (&str, &str, Option<Uuid>) {
        let name = self.name.split('#').next().unwrap_or_default();
        // Pipelines outside a group can have the same name.
        (&self.group, name, self.group.is_empty().then_some(self.id))
    }

    pub(super) fn named(&self) -> PipelineName {
        PipelineName { id: self.id, name: self.full_name() }
    }
}

/// A move of a pipeline that has ended.
#[derive(Clone, Debug)]
pub struct ObservedMove {
    /// The move.
    pub id: Uuid,
    pub pipeline: Uuid,
    /// When it ended.
    pub at: Moment,
    /// What is said behind the name of the pipeline: `moved from a to b (failover)`.
    pub what: String,
}
