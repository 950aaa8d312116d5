//! The overview that coordinators, workers and `rarog run --ui` serve, and that the web pages display.

use crate::types::{AlarmCounts, AlarmView, Moment, Pagination, Problem};
use rarog_model::ids::{CoordinatorId, Uuid};
use rarog_model::state::WorkerStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::AddAssign;

/// The status of a pipeline or group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PipelineStatus {
    /// It is starting for the first time.
    #[default]
    Deploying,
    /// It is processing records.
    Running,
    /// It is migrating to another worker.
    Moving,
    /// It is not processing records, for a reason that may be temporary.
    Degraded,
    /// Groups only: some pipelines have failed.
    PartiallyRunning,
    /// It stopped with an error.
    Failed,
    /// `rarog run` only: all its inputs have ended.
    Ended,
    /// It keeps its state and reads no input, at a user's request.
    Paused,
}

impl PipelineStatus {
    /// The serialized name.
    pub fn name(self) -> &'static str {
        match self {
            PipelineStatus::Deploying => "deploying",
            PipelineStatus::Running => "running",
            PipelineStatus::Moving => "moving",
            PipelineStatus::Degraded => "degraded",
            PipelineStatus::PartiallyRunning => "partially_running",
            PipelineStatus::Failed => "failed",
            PipelineStatus::Ended => "ended",
            PipelineStatus::Paused => "paused",
        }
    }

    /// Whether the status needs a user's attention.
    pub fn is_problem(self) -> bool {
        matches!(self, PipelineStatus::Degraded | PipelineStatus::PartiallyRunning | PipelineStatus::Failed)
    }
}

impl fmt::Display for PipelineStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The kind of server that reports an overview.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerKind {
    /// Reports the whole cluster.
    Coordinator,
    /// Reports the pipelines that run on it.
    Worker,
    /// `rarog run` reports its programs.
    #[default]
    Run,
}

/// The current load of one or more pipelines, averaged over the last four seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    pub events_in_per_second: f64,
    pub events_out_per_second: f64,
    /// CPU cores that the operators use.
    pub cpu: f64,
    /// The largest watermark lag; null if no operator waits for a watermark.
    pub lag_ms: Option<i64>,
    /// Set if the watermarks lag only because no input has arrived for this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_ms: Option<u64>,
    /// For how long watermarks wait at most, because their sources have been out of order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_ms: Option<u64>,
}

impl Activity {
    /// Returns the lag, unless the input is quiet.
    pub fn busy_lag_ms(self) -> Option<i64> {
        if self.quiet_ms.is_some() { None } else { self.lag_ms }
    }
}

impl AddAssign for Activity {
    fn add_assign(&mut self, more: Activity) {
        self.events_in_per_second += more.events_in_per_second;
        self.events_out_per_second += more.events_out_per_second;
        self.cpu += more.cpu;
        self.tolerance_ms = self.tolerance_ms.max(more.tolerance_ms);
        (self.lag_ms, self.quiet_ms) = match self.busy_lag_ms().max(more.busy_lag_ms()) {
            Some(lag_ms) => (Some(lag_ms), None),
            None => (self.lag_ms.max(more.lag_ms), self.quiet_ms.into_iter().chain(more.quiet_ms).min()),
        };
    }
}

impl AddAssign for AlarmCounts {
    fn add_assign(&mut self, more: AlarmCounts) {
        self.raised += more.raised;
        self.acknowledged += more.acknowledged;
        self.cleared += more.cleared;
        self.shelved += more.shelved;
    }
}

/// Problems, load and servers at a glance. Sampled once per second.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Overview")]
pub struct StatusSummary {
    /// When it was sampled.
    pub at: Moment,
    pub kind: ServerKind,
    pub name: String,
    /// The rarog version.
    pub version: String,
    /// Whether this server requires an API key.
    pub has_key: bool,
    pub problem_count: usize,
    /// The first problems, those of servers before those of pipelines.
    pub problems: Vec<Problem>,
    #[serde(default)]
    pub warning_count: usize,
    /// The first warnings: what has recently gone wrong, or cannot be checked.
    #[serde(default)]
    pub warnings: Vec<Problem>,
    /// Number of pipelines, counting each replica.
    pub pipeline_count: usize,
    /// Number of pipelines, counting one for all its replicas.
    pub distinct_pipeline_count: usize,
    /// Number of pipelines that are deploying or migrating.
    pub under_way: usize,
    /// The total of all pipelines; null if the running ones report no metrics.
    pub activity: Option<Activity>,
    /// Events that the pipelines have received in their current placements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events_in: Option<u64>,
    /// Results that the pipelines have produced in their current placements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events_out: Option<u64>,
    /// Absent if no pipeline reports an `.alarm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<AlarmCounts>,
    pub dead_letters_last_hour: u64,
    /// The pipelines with the most dead letters in the last hour.
    pub with_dead_letters: Vec<PipelineLetterCount>,
    /// Empty outside a cluster.
    pub coordinators: Vec<CoordinatorSummary>,
    /// Empty outside a cluster.
    pub workers: Vec<WorkerSummary>,
}

/// The id and name of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PipelineName {
    pub id: Uuid,
    /// `group/name`, with the suffix `#replica` if there are several replicas. Outside a group, only the name.
    pub name: String,
}

/// The dead letters of a pipeline in the last hour.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineLetterCount {
    pub pipeline: PipelineName,
    pub count: u64,
    /// When the last one was counted.
    pub last: Moment,
    /// The error of one of them, if any occurred in the current placement.
    pub example: Option<String>,
}

/// A coordinator in the overview.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CoordinatorSummary {
    pub id: CoordinatorId,
    pub address: String,
    pub is_leader: bool,
    /// Whether it served this request.
    pub is_current: bool,
    /// Whether the leader is in contact with it; null without a leader.
    pub is_heard: Option<bool>,
}

/// A worker in the overview.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerSummary {
    pub id: String,
    pub address: String,
    pub status: WorkerStatus,
    /// When it entered this status.
    pub since: Moment,
    pub pipeline_count: usize,
    /// The first of its pipelines.
    pub pipelines: Vec<PipelineName>,
    pub activity: Activity,
    /// Absent if the worker is not reporting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<WorkerMemory>,
}

/// The resident memory of a worker and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerMemory {
    pub bytes: u64,
    pub limit_bytes: u64,
}

/// Query parameters that filter and sort pipelines.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct PipelineQuery {
    #[serde(default)]
    pub sort: PipelineOrder,
    /// Only names that contain this text, ignoring case.
    #[serde(default)]
    pub filter: String,
    /// Only pipelines on this worker.
    pub worker: Option<String>,
}

/// The sort key. Numeric keys sort in descending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum PipelineOrder {
    /// Input rate.
    #[default]
    In,
    /// Output rate.
    Out,
    /// CPU usage.
    Cpu,
    /// Watermark lag.
    Lag,
    /// Dead letters in the last hour.
    Dead,
    Name,
}

/// A page of pipelines.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineList {
    pub pipelines: Vec<PipelineSummary>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A pipeline in the overview.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineSummary {
    pub id: Uuid,
    /// `group/name`, with the suffix `#replica` if there are several replicas. Outside a group, only the name.
    pub name: String,
    /// The base path of its `topology`, `tap`, `results`, `alarms` and `dlq` endpoints on this server.
    pub path: String,
    /// The leading comment of its program.
    pub about: String,
    /// The pipeline's sources.
    pub reads: Vec<String>,
    /// The pipeline's sinks.
    pub writes: Vec<String>,
    /// In a cluster, its current or most recent worker.
    pub worker_id: Option<String>,
    pub status: PipelineStatus,
    /// Why it is not running.
    pub reason: Option<String>,
    /// When it entered this status.
    pub since: Option<Moment>,
    /// Null if it reported no metrics in the last few seconds.
    pub activity: Option<Activity>,
    /// Events received in the current placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events_in: Option<u64>,
    /// Results produced in the current placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events_out: Option<u64>,
    /// Absent if it reports no `.alarm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<AlarmCounts>,
    /// Includes dead letters that are no longer stored.
    pub dead_letters_last_hour: u64,
    /// The last measured size of its state.
    pub state_bytes: Option<u64>,
    /// The latest checkpoint.
    pub checkpoint: Option<CheckpointSummary>,
}

/// A pipeline with its connectors and tables.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineDetail {
    /// When it was sampled.
    pub at: Moment,
    pub pipeline: PipelineSummary,
    pub problem: Option<Problem>,
    /// What happened to its previous state, if that was not fully restored.
    pub note: Option<String>,
    /// Whether any of its operators keeps state.
    pub is_stateful: bool,
    /// Dead letters in the current placement.
    pub dead_letters: u64,
    pub connectors: Vec<ConnectorSummary>,
    /// Its tables and views.
    pub tables: Vec<TableSummary>,
}

/// The last checkpoint of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointSummary {
    /// When it was stored.
    pub at: Moment,
    /// Its size, including data shared with earlier checkpoints.
    pub bytes: u64,
    /// In a cluster, the workers chosen to store it.
    pub copies: Vec<String>,
}

/// The connection state of a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorState {
    /// At least one pipeline cannot connect, or its requests fail.
    Disconnected,
    /// At least one pipeline is connected and none has failed to connect.
    Connected,
    /// No attempt has failed yet. Sources wait for the sinks of their pipeline.
    Connecting,
    /// It is used by `.enrich`, and the last requests have not failed.
    OnRequest,
    /// Its pipelines are not running or report no metrics.
    Unknown,
    /// It is registered, but no pipeline uses it.
    Unused,
}

/// A page of connectors.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorList {
    pub connectors: Vec<ConnectorSummary>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A connector, aggregated over all pipelines that use the same name and address.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorSummary {
    pub name: String,
    /// For example `mqtt` or `file`.
    pub kind: String,
    /// Its server or file, with secrets redacted.
    pub address: String,
    /// The first topics that are read or written.
    pub topics: Vec<String>,
    pub state: ConnectorState,
    pub received_per_second: f64,
    /// Counts confirmed messages only.
    pub sent_per_second: f64,
    /// Kept after it has reconnected.
    pub last_error: Option<ConnectorError>,
    pub pipeline_count: usize,
    /// The first of the pipelines that use it.
    pub pipelines: Vec<PipelineName>,
}

/// A connection error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorError {
    /// When it was last observed.
    pub at: Moment,
    /// The error message.
    pub what: String,
    /// How to fix it.
    pub to_do: String,
}

/// A page of tables and views.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TableList {
    pub tables: Vec<TableSummary>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A table or view of a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TableSummary {
    pub table: String,
    pub is_view: bool,
    /// The fields of its key.
    pub key: Vec<String>,
    pub pipeline: PipelineName,
    /// The path of its rows on this server. It may include a query string.
    pub path: String,
}

/// Query parameters that select the pipelines of an alarm list.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct AlarmScope {
    /// Only this pipeline, as `name` or `group/name`.
    pub pipeline: Option<String>,
}

/// The alarms of all pipelines.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServerAlarms {
    /// Of all alarms, ignoring the query.
    pub counts: AlarmCounts,
    /// Number of matching alarms, ignoring `limit` and `offset`.
    pub total: usize,
    pub alarms: Vec<PipelineAlarm>,
    /// Why the list may lack alarms: one entry for each pipeline that has not answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
}

/// An alarm and its pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineAlarm {
    pub pipeline_id: Uuid,
    /// The base path of the pipeline's endpoints on this server.
    pub path: String,
    #[serde(flatten)]
    pub alarm: AlarmView,
}

/// The latest results of all pipelines.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServerResults {
    /// Newest first.
    pub results: Vec<PipelineResult>,
}

/// A result and its pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PipelineResult {
    pub pipeline: PipelineName,
    /// The base path of the pipeline's endpoints on this server.
    pub path: String,
    pub stream: String,
    /// A JSON line. A very long one is truncated.
    pub result: String,
    /// The `result` by which `why` explains it. Null if the pipeline retains no input.
    pub reference: Option<String>,
    /// When it was produced.
    pub at: Moment,
}

/// Time series for the last hour, or since the process started. A null value means no data in that step.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// Start of the first step.
    pub from: Moment,
    /// Time of the last sample.
    pub until: Moment,
    pub step_ms: u64,
    /// The mean per step.
    pub events_in_per_second: Vec<Option<f32>>,
    /// The mean per step.
    pub events_out_per_second: Vec<Option<f32>>,
    /// The mean per step.
    pub cpu: Vec<Option<f32>>,
    /// The maximum per step.
    pub lag_ms: Vec<Option<f32>>,
    /// The count per step.
    pub dead_letters: Vec<Option<f32>>,
    /// Oldest first.
    pub timeline: Vec<TimelineEntry>,
}

/// An incident or change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimelineEntry {
    pub at: Moment,
    pub kind: TimelineKind,
    /// A description.
    pub what: String,
    /// The pipeline, if only one is affected.
    pub pipeline_id: Option<Uuid>,
}

/// The kind of a timeline entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TimelineKind {
    /// A problem began, or dead letters started to occur.
    Fault,
    /// A problem ended.
    Recovery,
    /// Pipelines migrated, or the leader changed.
    Move,
    /// Pipelines were deployed, changed or deleted.
    Deployment,
}
