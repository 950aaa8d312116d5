//! A point-in-time view of a server, common to all kinds of server.

use super::PipelineLists;
use rarog_api::CLUSTER_BASE;
use rarog_api::types::{
    AlarmCounts, CheckpointSummary, CoordinatorSummary, Moment, PipelineName, PipelineStatus, Problem, ServerKind,
    WorkerSummary,
};
use rarog_api::wire::PipelineMetrics;
use rarog_lang::plan::Plan;
use rarog_model::ids::{EpochNumber, Uuid};
use rarog_model::spec::ConnectorSpec;
use std::sync::Arc;

/// A server that can be observed.
pub trait OverviewSource: PipelineLists + Send + Sync {
    /// Returns the current state without blocking.
    fn observe(&self) -> Observation;
    /// Returns the plan of a pipeline, compiling it if necessary.
    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>>;
}

#[derive(Clone, Debug, Default)]
pub struct Observation {
    pub kind: ServerKind,
    pub name: String,
    /// Whether it requires an API key.
    pub has_key: bool,
    /// Server problems only. Pipeline problems are derived from their status.
    pub problems: Vec<Problem>,
    pub warnings: Vec<Problem>,
    /// The cluster's coordinators.
    pub coordinators: Vec<CoordinatorSummary>,
    /// The cluster's workers, without their pipelines and activity.
    pub workers: Vec<WorkerSummary>,
    /// One entry per replica.
    pub pipelines: Vec<ObservedPipeline>,
    /// Finished migrations that are still retained.
    pub moves: Vec<ObservedMove>,
    /// The connectors of a cluster, without their secrets.
    pub registered: Vec<ConnectorSpec>,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedPipeline {
    pub id: Uuid,
    /// Empty if the pipeline is not in a group.
    pub group: String,
    /// Ends in `#replica` if there are several replicas.
    pub name: String,
    /// The program text, unredacted.
    pub source: Arc<str>,
    /// When it was first deployed, as far as this server knows.
    pub deployed: Moment,
    /// Counters reset with each epoch.
    pub epoch: EpochNumber,
    /// In a cluster, the current or most recent worker.
    pub worker: Option<String>,
    /// Its further workers.
    pub secondaries: Vec<String>,
    pub status: PipelineStatus,
    /// The reason, if it is not running.
    pub reason: Option<String>,
    /// When the status last changed, if the server tracks that.
    pub since: Option<Moment>,
    /// What happened to its state, if it was not fully restored.
    pub note: Option<String>,
    /// The latest checkpoint, if the server has more detail than the metrics provide.
    pub checkpoint: Option<CheckpointSummary>,
    /// Its metrics, if they are being reported.
    pub metrics: Option<PipelineMetrics>,
}

impl ObservedPipeline {
    pub(super) fn full_name(&self) -> String {
        if self.group.is_empty() { self.name.clone() } else { format!("{}/{}", self.group, self.name) }
    }

    /// Returns a key shared by all replicas of a pipeline.
    pub(super) fn without_replica(&self) -> (&str, &str, Option<Uuid>) {
        let name = self.name.split('#').next().unwrap_or_default();
        // Pipelines outside a group can have the same name.
        (&self.group, name, self.group.is_empty().then_some(self.id))
    }

    /// Returns the base path of its endpoints.
    pub(super) fn path(&self, kind: ServerKind) -> String {
        match kind {
            ServerKind::Coordinator => format!("{CLUSTER_BASE}/pipelines/{}/{}", self.group, self.url_name()),
            ServerKind::Worker | ServerKind::Run => format!("/api/v1/pipelines/{}", self.id),
        }
    }

    /// Escapes the name for a URL. Only the `#` before the replica number needs escaping.
    pub(super) fn url_name(&self) -> String {
        self.name.replace('#', "%23")
    }

    pub(super) fn alarms(&self) -> Option<AlarmCounts> {
        self.metrics.as_ref()?.load.alarms
    }

    pub(super) fn named(&self) -> PipelineName {
        PipelineName { id: self.id, name: self.full_name() }
    }
}

/// A finished pipeline migration.
#[derive(Clone, Debug)]
pub struct ObservedMove {
    pub id: Uuid,
    pub pipeline: Uuid,
    /// When it ended.
    pub at: Moment,
    /// The text shown after the pipeline's name, such as `moved from a to b (failover)`.
    pub description: String,
}
