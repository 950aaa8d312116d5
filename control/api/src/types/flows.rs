//! Live counters and records of running pipelines.

use crate::types::{Moment, SilentWorker};
use rarog_model::ids::Uuid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The counters of all running pipelines.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Flows")]
pub struct FlowList {
    pub pipelines: Vec<FlowCounters>,
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_workers: Option<Vec<SilentWorker>>,
}

/// The counters of a running pipeline. They start at zero with each placement.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Flow")]
pub struct FlowCounters {
    pub pipeline_id: Uuid,
    pub pipeline_name: String,
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_name: Option<String>,
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
    /// Monotonic time of this sample.
    pub at_ns: u64,
    pub events_in: u64,
    pub events_out: u64,
    pub dead_letters: u64,
    pub processing_time_ns: u64,
    /// Serialized size of its state; null if it is stateless or was not measured.
    pub state_bytes: Option<u64>,
    /// An estimate of the memory that its state takes; absent if `state_bytes` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// The disk space of the keys that it has spilled; absent if `state_bytes` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spilled_bytes: Option<u64>,
    /// How far its slowest watermark is behind the wall clock.
    pub lag_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionLag>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<PipelineSpread>,
}

/// How the work of a pipeline with several workers or threads is spread.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PipelineSpread {
    /// The number of threads on each worker.
    pub threads: u16,
    /// The workers that compute it. The first one stores its checkpoints.
    pub workers: Vec<WorkerLoad>,
    /// Why it runs on fewer workers than it is set to, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hot_key: Option<HotKey>,
}

/// The part of a pipeline that one worker computes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerLoad {
    pub worker_id: String,
    /// The events that it has read from sources.
    pub events_in: u64,
    pub processing_time_ns: u64,
    /// Size of its state; null if it is stateless or was not measured.
    pub state_bytes: Option<u64>,
}

/// A key with so many records that one thread has much more work than the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HotKey {
    pub stream: String,
    pub key: String,
    /// Its share of the recent records of that stream, from 0 to 1.
    pub share: f64,
}

impl fmt::Display for HotKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HotKey { stream, key, share } = self;
        write!(
            f,
            "key {key:?} has {:.0} % of the records of stream {stream}, and one thread processes them all",
            share * 100.0
        )
    }
}

/// How far a Kafka partition, or a subject filter of JetStream, has been read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionLag {
    pub connector: String,
    pub topic: String,
    pub partition: u32,
    /// The offset or stream sequence of the next record.
    pub offset: u64,
    /// The number of records that wait to be read.
    pub lag: u64,
    /// The number of records that the server deleted before they were read.
    pub skipped: u64,
}

/// Query parameters that select the records of a tap.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct RecordFilter {
    /// A stream or an event type. By default, all input records.
    pub stream: Option<String>,
    /// Tap the output of the operator with this id instead of a stream.
    pub operator: Option<u32>,
    /// A VPL expression that records must satisfy.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// Send only every n-th record.
    pub sample: Option<u64>,
    /// Maximum number of records per second. The rest are reported as missed.
    pub per_second: Option<u32>,
    /// Send all input records as lines that can be replayed. The other parameters are ignored.
    #[serde(default)]
    pub raw: bool,
    /// Send a recording of up to this many input records, without the state. The other parameters are ignored.
    pub recording: Option<u64>,
    /// Set only by the route that may read the state.
    #[serde(skip)]
    pub max_state_bytes: Option<u64>,
}

/// Query parameters of a recording.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct RecordingQuery {
    /// End after this many input records.
    pub limit: Option<u64>,
    /// Leave out a state that is larger. The default and the maximum are 64 MiB.
    pub max_state_bytes: Option<u64>,
}

/// Query parameters of a stream of results.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct FollowQuery {
    /// Resume after the event with this `id`. The header `Last-Event-ID` takes precedence.
    pub cursor: Option<String>,
}

/// The maximum number of recent results that are kept per stream.
pub const MAX_RECENT_RESULTS: usize = 500;

/// Query parameters of the latest results.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct ResultQuery {
    /// Maximum number of results per stream; 10 by default. Those of a fast stream are a sample.
    #[schemars(range(min = 1, max = MAX_RECENT_RESULTS))]
    pub limit: Option<usize>,
}

/// The most recent outputs of a pipeline on its current worker, also those from before an edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LatestResults {
    pub streams: Vec<StreamResults>,
}

/// The most recent outputs of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamResults {
    pub stream: String,
    /// One JSON line per output, newest last. Very long lines are truncated.
    pub results: Vec<String>,
    /// For each output, the `result` by which `why` explains it. Empty if the pipeline retains no input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<String>,
    /// For each output, when it was produced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub produced: Vec<Moment>,
    /// The fields of the outputs that hold the stream's partition key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key: Vec<String>,
    /// For each output, the revision that has produced it. Empty for `rarog run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<u64>,
    /// The numbers of outputs of the latest revisions, oldest first. Empty for `rarog run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<RevisionCount>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionCount {
    pub revision: u64,
    /// When it started on this worker.
    pub since: Moment,
    pub results: u64,
}
