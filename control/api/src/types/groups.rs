//! Pipeline groups and their placements. The body of a deployment is [`rarog_model::group_request::GroupRequest`].

use crate::state_changes::HeldResults;
use crate::types::{Findings, Moment, Pagination, PipelineSpread, PipelineStatus};
use rarog_model::ids::Uuid;
use rarog_model::settings::{
    ByteSize, CheckpointInterval, MAX_THREADS, MAX_WORKERS, Parallelism, PipelineSettings, StateSetting,
};
use rarog_model::spec::{REPLICAS, RouteSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Query parameters of a deployment.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub struct DeployOptions {
    /// Replace the existing group of that name.
    #[serde(default)]
    pub replace: bool,
    /// Store the group even if no worker can run it yet.
    #[serde(default)]
    pub wait_for_workers: bool,
    /// Refuse an edit that would lose state, input, outputs or alarms, or read input again.
    #[serde(default = "keeps_state")]
    pub keep_state: bool,
}

/// Query parameters of an edit.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub struct EditOptions {
    /// Refuse an edit that would lose state, input, outputs or alarms, or read input again.
    #[serde(default = "keeps_state")]
    pub keep_state: bool,
}

fn keeps_state() -> bool {
    true
}

impl From<EditOptions> for DeployOptions {
    fn from(EditOptions { keep_state }: EditOptions) -> DeployOptions {
        DeployOptions { replace: true, wait_for_workers: false, keep_state }
    }
}

/// A page of pipeline groups.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Groups")]
pub struct GroupList {
    pub pipeline_groups: Vec<GroupView>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
    /// Broker sessions of deleted pipelines that have not been removed yet.
    pub sessions_to_remove: usize,
}

/// A group of pipelines that are deployed together.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Group")]
pub struct GroupView {
    pub id: Uuid,
    pub name: String,
    pub status: PipelineStatus,
    pub pipeline_count: usize,
    /// One entry per replica.
    pub placements: Vec<PlacementView>,
    pub pipelines: Vec<PipelineSpecView>,
    pub routes: Vec<RouteSpec>,
    /// VPL source by pipeline name. Secrets are redacted unless the caller may deploy.
    pub sources: BTreeMap<String, String>,
    /// Increases with every change to the group.
    pub revision: u64,
    #[serde(flatten)]
    pub findings: Findings,
    /// Only in the response to a deployment, rescale or rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployment_warnings: Vec<DeploymentWarning>,
}

/// Something about a deployed pipeline that its user may not expect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentWarning {
    pub pipeline: String,
    pub kind: DeploymentWarningKind,
    pub message: String,
}

/// What a warning about a deployment is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentWarningKind {
    /// A warning of the compiler.
    Program,
    /// Input that only one of its workers can read.
    OrderedInput,
    /// A loss that the request has accepted with `keep_state=false`.
    Loss,
    #[serde(other)]
    Other,
}

/// A replica of a pipeline and the worker it runs on.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Placement")]
pub struct PlacementView {
    /// The name, with the suffix `#replica` if there are several replicas.
    pub pipeline_name: String,
    /// Its current or most recent worker; empty if it has never run.
    pub worker_id: String,
    /// Base URL of that worker's REST API.
    pub worker_address: String,
    /// The further workers of a pipeline that has `workers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secondaries: Vec<String>,
    /// Its id in the worker's REST API.
    pub pipeline_id: Uuid,
    pub status: PipelineStatus,
    /// Why it is not running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When it entered this status; null if it has never run.
    pub since: Option<Moment>,
    /// What happened to its previous state, if that was not fully restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The generation of the placement.
    pub epoch: u64,
    /// The checkpoint that a failover would restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<PipelineSpread>,
    /// Missing until the placement has restored its state, and its worker has reported that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldResults>,
}

/// The last committed checkpoint of a replica.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StoredCheckpoint")]
pub struct CheckpointView {
    /// When it was committed.
    pub at: Moment,
    pub age_ms: u64,
    pub bytes: u64,
    /// The workers, or the object store, that have confirmed a copy.
    pub copies: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreTime>,
}

/// How long restoring a checkpoint takes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreTime {
    /// Time until a new placement resumes with the state after its worker fails.
    pub seconds: f64,
    /// True if estimated from the state size, false if measured during the last restore.
    pub is_estimate: bool,
}

/// The configuration of a pipeline, without its program.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Pipeline")]
pub struct PipelineSpecView {
    pub name: String,
    pub replicas: u16,
    /// Makes `replicas` a spelling of `workers`.
    pub partition_key: Option<String>,
    /// The preferred worker.
    pub worker_affinity: Option<String>,
    /// Whether any of its operators keeps state.
    pub stateful: bool,
    /// The cluster connectors that its program uses.
    pub connectors: BTreeSet<String>,
    pub state: StateSetting,
    /// Time between checkpoints, if configured.
    #[schemars(with = "Option<String>")]
    pub checkpoint_interval: Option<CheckpointInterval>,
    /// State size limit per replica, if configured.
    #[schemars(with = "Option<String>")]
    pub max_state: Option<ByteSize>,
    #[serde(flatten)]
    pub parallelism: Parallelism,
}

impl PipelineSpecView {
    pub fn settings(&self) -> PipelineSettings {
        PipelineSettings {
            state: self.state,
            checkpoint_interval: self.checkpoint_interval.map(|CheckpointInterval(it)| it),
            max_state: self.max_state.map(|ByteSize(it)| it),
            parallelism: self.parallelism,
            is_paused: false,
        }
    }
}

/// Confirms that a group was deleted.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TornDown {
    pub torn_down: bool,
}

/// Changes the number of workers, threads or replicas of a pipeline. What is omitted is kept.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scale")]
pub struct RescaleRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_WORKERS))]
    pub workers: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_THREADS))]
    pub threads: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = REPLICAS))]
    pub replicas: Option<u16>,
    /// Makes `replicas` a spelling of `workers`.
    pub partition_key: Option<String>,
}
