//! The operator graph of a pipeline. Counters start at zero with each placement.

use crate::types::{Moment, OperatorPlace, PartitionLag, PipelineSpread};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The graph of a pipeline, by stream and by operator. For a group without a running pipeline, the four required lists are
/// empty and the other fields are absent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Graph")]
#[schemars(extend("required" = ["nodes", "edges", "sources", "sinks"]))]
pub struct PipelineGraph {
    #[serde(flatten)]
    pub streams: StreamGraph,
    /// In topological order; the index is the operator's id.
    pub operators: Vec<GraphOperator>,
    /// The streams that wait for a watermark; null while the pipeline is not running.
    #[schemars(extend("nullable" = true))]
    pub event_times: Option<Vec<StreamClock>>,
    /// All events received, including those that no source forwards.
    #[schemars(extend("nullable" = true))]
    pub events_in: Option<u64>,
    /// Monotonic time of this sample; null while the pipeline is not running.
    #[schemars(extend("nullable" = true))]
    pub at_ns: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionLag>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<PipelineSpread>,
    /// The connectors that it reads from, and then those that it writes to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<GraphEndpoint>,
}

/// All uses of one connector as a source, or as a sink. The webhooks of `.alert` are the connector `alert`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GraphEndpoint {
    pub connector: String,
    pub kind: String,
    pub role: EndpointRole,
    /// Ids of the operators that it feeds, or that send to it.
    pub operators: Vec<usize>,
    /// Null while it is not open.
    pub state: Option<EndpointState>,
    /// Why it is disconnected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The outputs of an open sink that are neither confirmed nor dead letters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_outputs: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndpointRole {
    Source,
    Sink,
}

/// The worst state among the connections of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndpointState {
    Connected,
    Closed,
    Connecting,
    Disconnected,
}

impl fmt::Display for EndpointRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for EndpointState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl GraphEndpoint {
    /// Returns its state and its pending outputs, such as `connected, 3 pending`.
    pub fn summary(&self) -> String {
        let state = self.state.map_or_else(|| "not open".into(), |state| state.to_string());
        self.pending_outputs.map_or_else(|| state.clone(), |pending| format!("{state}, {pending} pending"))
    }
}

/// The sources, streams and sinks of a pipeline.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StreamGraph {
    pub nodes: Vec<StreamNode>,
    pub edges: Vec<StreamEdge>,
    /// Ids of the source nodes.
    pub sources: Vec<usize>,
    /// Ids of the sink nodes.
    pub sinks: Vec<usize>,
}

/// A source, stream or sink.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StreamNode {
    pub id: usize,
    pub name: String,
    pub node_type: StreamNodeType,
    pub operation_count: usize,
    /// Its operators in one line, with secrets redacted.
    pub operation_summary: String,
    pub metrics: StreamMetrics,
}

/// The kind of a node in the stream graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StreamNodeType {
    Source,
    Stream,
    Join,
    Merge,
    Timer,
    Sink,
}

/// The counters of a node. All are null while the pipeline is not running.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StreamMetrics {
    pub events_received: Option<u64>,
    pub events_emitted: Option<u64>,
    pub events_filtered: Option<u64>,
    pub processing_time_ns: Option<u64>,
}

/// An edge between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StreamEdge {
    pub from: usize,
    pub to: usize,
    pub edge_type: StreamEdgeType,
    /// The name of the node it starts at.
    pub label: String,
}

/// The kind of an edge in the stream graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StreamEdgeType {
    EventType,
    StreamOutput,
    MergeInput,
    JoinInput,
}

/// One operator of a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GraphOperator {
    pub id: usize,
    /// The stream it belongs to; null for a source.
    pub stream: Option<String>,
    /// For example `source`, `filter`, `window` or `sink`.
    pub kind: String,
    /// What it does, in one line, with secrets redacted.
    pub operation: String,
    /// Absent for an implicit operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<OperatorPlace>,
    pub waits_for_watermark: bool,
    /// Ids of the operators it reads from.
    pub inputs: Vec<usize>,
    /// Null while the pipeline is not running.
    pub metrics: Option<OperatorFlow>,
}

/// The counters of an operator.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OperatorMetrics")]
pub struct OperatorFlow {
    pub events_received: u64,
    pub events_emitted: u64,
    /// Number of input batches.
    pub batches: u64,
    pub processing_time_ns: u64,
    /// The sum of the ages that the batches had on arrival.
    pub queue_time_ns: u64,
    /// Serialized size of its state; null if it is stateless or was not measured.
    pub state_bytes: Option<u64>,
    /// An estimate of the memory that its state takes; absent if `state_bytes` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// The disk space of the keys that it has spilled; absent if `state_bytes` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spilled_bytes: Option<u64>,
    /// When it last emitted a record; absent if it has emitted none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_emitted: Option<Moment>,
}

/// The event-time progress of a stream whose windows, joins or sequences wait for a watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamClock {
    pub stream: String,
    /// In RFC 3339; null before the first event.
    pub watermark: Option<String>,
    /// How far the watermark is behind the wall clock.
    pub lag_ms: Option<i64>,
    /// The input that holds the watermark back; null if all inputs are idle and it follows the wall clock.
    pub held_by: Option<String>,
    /// When that input last advanced its event time, in RFC 3339.
    pub since: Option<String>,
    /// Time since that input last advanced its event time.
    pub held_ms: u64,
    /// The idle timeout after which that input is ignored.
    pub idle_ms: u64,
    /// Time since that input last delivered a record.
    pub silent_ms: u64,
    /// Whether that input is disconnected.
    #[serde(default)]
    pub disconnected: bool,
    /// Whether that input has records that are not read yet.
    #[serde(default)]
    pub backlog: bool,
    /// Set if the watermark lags only because no record has arrived for this long.
    #[serde(default)]
    pub quiet_ms: Option<u64>,
    /// For how long the watermark waits, because its sources have been out of order.
    #[serde(default)]
    pub tolerance_ms: Option<u64>,
}
