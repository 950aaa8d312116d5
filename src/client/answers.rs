//! What coordinators and workers answer, as far as commands look at it. Everything else is kept as it came, for `--json`.

use rarog_control::model::settings::{ByteSize, CheckpointInterval, PipelineSettings, StateSetting};
use rarog_runtime::reporter::on_one_line;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// A group of pipelines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    pub id: String,
    pub name: String,
    pub status: String,
    pub placements: Vec<PlacementAnswer>,
    #[serde(default)]
    pub pipelines: Vec<WantedPipeline>,
    #[serde(default)]
    pub routes: Vec<Value>,
    #[serde(default)]
    pub sources: BTreeMap<String, String>,
    #[serde(default)]
    pub revision: u64,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// What a pipeline was asked to be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WantedPipeline {
    pub name: String,
    pub replicas: u16,
    pub partition_key: Option<String>,
    pub worker_affinity: Option<String>,
    pub stateful: bool,
    pub connectors: BTreeSet<String>,
    /// Earlier versions know no settings.
    #[serde(default)]
    pub state: StateSetting,
    #[serde(default)]
    pub checkpoint_interval: Option<CheckpointInterval>,
    #[serde(default)]
    pub max_state: Option<ByteSize>,
}

impl WantedPipeline {
    /// What it has beside its spec.
    pub fn settings(&self) -> PipelineSettings {
        PipelineSettings {
            state: self.state,
            checkpoint_interval: self.checkpoint_interval.map(|CheckpointInterval(it)| it),
            max_state: self.max_state.map(|ByteSize(it)| it),
        }
    }
}

/// A replica of a pipeline, and where it runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlacementAnswer {
    pub pipeline_name: String,
    /// Empty: it never ran.
    pub worker_id: String,
    pub status: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub since: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointAnswer>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// What the next placement begins with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckpointAnswer {
    pub bytes: u64,
    /// Earlier versions do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Earlier versions do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreAnswer>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// How long it takes until a pipeline goes on with its state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RestoreAnswer {
    pub seconds: f64,
    pub is_estimate: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerAnswer {
    pub id: String,
    pub address: String,
    pub status: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub since: Option<String>,
    pub pipelines_running: u64,
    pub max_pipelines: u64,
    pub cpu_cores: u64,
    pub assigned_pipelines: Vec<String>,
    pub events_processed: u64,
    /// Does it ask for a key? Earlier versions do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_key: Option<bool>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// What a server says of itself, as far as its keys go: a coordinator the first, a worker the second.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct HealthAnswer {
    pub registration: Option<String>,
    pub has_key: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CoordinatorAnswer {
    pub id: u64,
    pub address: String,
    pub role: String,
    pub votes: bool,
    /// Does it answer the coordinator that was asked? Only known if that was asked to find out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<bool>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// The coordinators of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RaftAnswer {
    pub leader_id: Option<u64>,
    pub nodes: Vec<CoordinatorAnswer>,
    pub problem: Option<String>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// A connector that programs may name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectorAnswer {
    pub name: String,
    pub connector_type: String,
    pub params: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// What a pipeline does where it runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FlowAnswer {
    pub pipeline_name: String,
    pub group_name: String,
    pub events_in: u64,
    pub events_out: u64,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// A pipeline as its worker knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalPipeline {
    pub id: String,
    pub name: String,
    pub status: String,
    pub reason: Option<String>,
    pub source: String,
    /// Is it the cluster's?
    pub read_only: bool,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// A move of a pipeline.
#[derive(Clone, Debug, Deserialize)]
pub struct MigrationAnswer {
    pub group_id: String,
    pub pipeline_name: String,
    pub target_worker: String,
    pub status: String,
    pub error: Option<String>,
}

/// A text for people, on one line; `-` if there is none.
pub fn shown(text: &str) -> String {
    if text.is_empty() { "-".into() } else { on_one_line(text).into() }
}

/// `: reason`, on one line, if there is one.
pub fn because(reason: Option<&str>) -> String {
    reason.map(|reason| format!(": {}", on_one_line(reason))).unwrap_or_default()
}
