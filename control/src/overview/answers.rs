//! What the calls of the overview answer. Pages read the same types.

use super::{Moment, Problem};
use crate::model::ids::{CoordinatorId, Uuid};
use crate::model::state::WorkerStatus;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// What a pipeline, or a group, is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PipelineStatus {
    /// It is ordered, and has not run before.
    #[default]
    Deploying,
    /// It takes records.
    Running,
    /// Another worker is about to take it over.
    Moving,
    /// It does not take records for a reason that may pass.
    Degraded,
    /// Of a group: some pipelines run and some have failed.
    PartiallyRunning,
    /// An error of its own ended it.
    Failed,
    /// In `rarog run`: all its inputs have ended.
    Ended,
}

impl PipelineStatus {
    /// As answers have it.
    pub fn name(self) -> &'static str {
        match self {
            PipelineStatus::Deploying => "deploying",
            PipelineStatus::Running => "running",
            PipelineStatus::Moving => "moving",
            PipelineStatus::Degraded => "degraded",
            PipelineStatus::PartiallyRunning => "partially_running",
            PipelineStatus::Failed => "failed",
            PipelineStatus::Ended => "ended",
        }
    }

    /// Does somebody have to look after it?
    pub fn is_problem(self) -> bool {
        matches!(self, PipelineStatus::Degraded | PipelineStatus::PartiallyRunning | PipelineStatus::Failed)
    }
}

/// Who answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerKind {
    /// For its whole cluster.
    Coordinator,
    /// For the pipelines that run on it.
    Worker,
    /// `rarog run`, for its programs.
    #[default]
    Run,
}

/// What one pipeline does at the moment, or several together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// Events that come in.
    pub events_in_per_second: f64,
    /// Results that go out.
    pub events_out_per_second: f64,
    /// Processors that operators keep busy.
    pub cpu: f64,
    /// How far event time is behind the clock at the most; `None`: nothing waits for event time.
    pub lag_ms: Option<i64>,
}

impl AddAssign for Activity {
    fn add_assign(&mut self, more: Activity) {
        self.events_in_per_second += more.events_in_per_second;
        self.events_out_per_second += more.events_out_per_second;
        self.cpu += more.cpu;
        self.lag_ms = self.lag_ms.max(more.lag_ms);
    }
}

/// Is all well, and who is there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatusSummary {
    /// When it was observed.
    pub at: Moment,
    /// Who answers.
    pub kind: ServerKind,
    pub name: String,
    /// Of rarog.
    pub version: String,
    /// Does it ask for a key?
    pub has_key: bool,
    /// How many problems there are.
    pub problem_count: usize,
    /// The first of them; those of servers come first.
    pub problems: Vec<Problem>,
    /// How many pipelines there are, replicas counted.
    pub pipeline_count: usize,
    /// How many of them are being deployed or moved.
    pub under_way: usize,
    /// Of all pipelines; `None`: nothing is heard of those that run.
    pub activity: Option<Activity>,
    /// Of all pipelines.
    pub dead_letters_last_hour: u64,
    /// The pipelines with the most dead letters in the last hour.
    pub with_dead_letters: Vec<PipelineLetterCount>,
    /// Of a cluster.
    pub coordinators: Vec<CoordinatorSummary>,
    /// Of a cluster.
    pub workers: Vec<WorkerSummary>,
}

/// A pipeline by id and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PipelineName {
    /// What calls know it by.
    pub id: Uuid,
    /// `group/name`, with `#replica` if there are several; without a group the name alone.
    pub name: String,
}

/// The dead letters of a pipeline in the last hour.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PipelineLetterCount {
    /// Whose.
    pub pipeline: PipelineName,
    pub count: u64,
    /// When the last one was counted.
    pub last: Moment,
    /// What was wrong with one, if there was one where it runs now.
    pub example: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CoordinatorSummary {
    /// Its number.
    pub id: CoordinatorId,
    pub address: String,
    /// Does it lead?
    pub is_leader: bool,
    /// Is it the one that answers?
    pub is_current: bool,
    /// Does the leader hear from it? `None`: there is no leader who could say.
    pub is_heard: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerSummary {
    /// Its name.
    pub id: String,
    pub address: String,
    /// Is it fit for pipelines?
    pub status: WorkerStatus,
    /// Since when.
    pub since: Moment,
    /// How many pipelines it has.
    pub pipeline_count: usize,
    /// The first of them.
    pub pipelines: Vec<PipelineName>,
    /// Of all of them.
    pub activity: Activity,
}

/// A page of pipelines.
#[derive(Clone, Debug, Deserialize)]
pub struct PipelineList {
    /// Those of the page.
    pub pipelines: Vec<PipelineSummary>,
    /// How many there are on all pages.
    pub total: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PipelineSummary {
    /// What calls know it by.
    pub id: Uuid,
    /// See [`PipelineName::name`].
    pub name: String,
    /// Where its `topology`, `tap`, `results` and `dlq` are at this server.
    pub path: String,
    /// The comment with which its program begins.
    pub about: String,
    /// Where its events come from.
    pub reads: Vec<String>,
    /// Where its results go.
    pub writes: Vec<String>,
    /// On a cluster, where it runs or ran until now.
    pub worker_id: Option<String>,
    /// What it is doing.
    pub status: PipelineStatus,
    /// Why, if it does not run.
    pub reason: Option<String>,
    /// Since when.
    pub since: Option<Moment>,
    /// `None`: nothing was heard of it in the last seconds.
    pub activity: Option<Activity>,
    /// Its dead letters of the last hour, whether they are still kept or not.
    pub dead_letters_last_hour: u64,
    /// What its operators hold, when that was last measured.
    pub state_bytes: Option<u64>,
    /// Its last one.
    pub checkpoint: Option<CheckpointSummary>,
}

/// One pipeline, with what lists leave out.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PipelineDetail {
    /// When it was observed.
    pub at: Moment,
    /// What lists have.
    pub pipeline: PipelineSummary,
    /// What is wrong with it.
    pub problem: Option<Problem>,
    /// What became of its state when it began here, if that is not all there.
    pub note: Option<String>,
    /// Does it keep something of earlier events?
    pub is_stateful: bool,
    /// Dead letters since it began to run where it does.
    pub dead_letters: u64,
    pub connectors: Vec<ConnectorSummary>,
    /// Its tables and views.
    pub tables: Vec<TableSummary>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProgramText {
    /// VPL, with `***` in place of secrets.
    pub source: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointSummary {
    /// When it was stored.
    pub at: Moment,
    /// Its size, with what it shares with earlier ones.
    pub bytes: u64,
    /// On a cluster, the workers that were to store it.
    pub copies: Vec<String>,
}

/// How a connector is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorState {
    /// At least one pipeline cannot connect, or its requests fail.
    Disconnected,
    /// Some have one, and none has failed to get one.
    Connected,
    /// No attempt has failed so far. Sources wait for the sinks of their pipeline.
    Connecting,
    /// `.enrich` asks it, and its last requests have not failed.
    OnRequest,
    /// Its pipelines do not run, or nothing is heard of them.
    Unknown,
    /// It is registered, and no pipeline names it.
    Unused,
}

/// A page of connectors.
#[derive(Clone, Debug, Deserialize)]
pub struct ConnectorList {
    /// Those of the page.
    pub connectors: Vec<ConnectorSummary>,
    /// How many there are on all pages.
    pub total: usize,
}

/// A connector, over all pipelines that have it under one name and address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectorSummary {
    pub name: String,
    /// `mqtt`, `file`, …
    pub kind: String,
    /// Its server or file, without secrets.
    pub address: String,
    /// The first topics that are read or written there.
    pub topics: Vec<String>,
    pub state: ConnectorState,
    /// Messages that come in.
    pub received_per_second: f64,
    /// Messages that go out and are confirmed.
    pub sent_per_second: f64,
    /// Also if it is connected again.
    pub last_error: Option<ConnectorError>,
    /// How many pipelines use it.
    pub pipeline_count: usize,
    /// The first of them.
    pub pipelines: Vec<PipelineName>,
}

/// Why a connector was not connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorError {
    /// When that was last seen.
    pub at: Moment,
    /// What went wrong.
    pub what: String,
    /// The way out.
    pub to_do: String,
}

/// A page of tables.
#[derive(Clone, Debug, Deserialize)]
pub struct TableList {
    /// Those of the page.
    pub tables: Vec<TableSummary>,
    /// How many there are on all pages.
    pub total: usize,
}

/// A table or view of a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TableSummary {
    /// Its name.
    pub table: String,
    /// Is it computed from others?
    pub is_view: bool,
    /// The fields of its key.
    pub key: Vec<String>,
    pub pipeline: PipelineName,
    /// Where its rows are at this server; it may have a query.
    pub path: String,
}

/// The last hour, or the time since the process began, in steps of one length. `null`: nothing was heard in that step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// When the first step begins.
    pub from: Moment,
    /// When the last observation was made.
    pub until: Moment,
    /// The length of a step.
    pub step_ms: u64,
    /// The mean of each step.
    pub events_in_per_second: Vec<Option<f32>>,
    /// The mean of each step.
    pub events_out_per_second: Vec<Option<f32>>,
    /// The mean of each step.
    pub cpu: Vec<Option<f32>>,
    /// The highest of each step.
    pub lag_ms: Vec<Option<f32>>,
    /// How many in each step.
    pub dead_letters: Vec<Option<f32>>,
    /// What has happened, the oldest first.
    pub timeline: Vec<TimelineEntry>,
}

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    pub at: Moment,
    /// Of what kind.
    pub kind: TimelineKind,
    pub what: String,
    /// The pipeline, if it is about one alone.
    pub pipeline_id: Option<Uuid>,
}

/// Kinds of what happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimelineKind {
    /// A problem has begun, or dead letters have.
    Fault,
    /// A problem is over.
    Recovery,
    /// Pipelines have gone to another worker, or the lead to another coordinator.
    Move,
    /// Pipelines were deployed, changed or deleted.
    Deployment,
}
