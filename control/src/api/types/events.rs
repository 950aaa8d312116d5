//! Event injection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An event to inject into a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Event")]
pub struct InjectedEvent {
    pub event_type: String,
    #[serde(default)]
    pub fields: Map<String, Value>,
}

/// An event that a pipeline emitted.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct OutputEvent {
    pub event_type: String,
    pub fields: Map<String, Value>,
}

/// A worker's response to an injected event.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "EventTaken")]
pub struct EventAccepted {
    pub accepted: bool,
    /// The outputs that the event caused immediately.
    pub output_events: Vec<OutputEvent>,
}

/// A coordinator's response to an injected event.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Injected")]
pub struct EventRouted {
    /// The pipeline replica that received it.
    pub routed_to: String,
    pub worker_id: String,
    /// The worker's response, relayed unchanged.
    #[schemars(with = "EventAccepted")]
    pub worker_response: Value,
}

/// Events to inject into one pipeline.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "Events")]
pub struct InjectedEvents {
    pub events: Vec<InjectedEvent>,
}

/// A worker's response to a batch of events.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EventsTaken")]
pub struct EventsAccepted {
    pub accepted: usize,
    /// The outputs that the events caused immediately: `event_type` and the fields in one object.
    pub output_events: Vec<Map<String, Value>>,
    pub processing_time_us: u64,
}

/// Events to inject into a group.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "Batch")]
pub struct BatchRequest {
    /// One event per line, in the `.evt` format.
    pub events_text: String,
}

/// A coordinator's response to a batch of events.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "BatchTaken")]
pub struct BatchResult {
    pub events_sent: usize,
    pub events_failed: usize,
    /// The outputs that the events caused immediately: `event_type` and the fields in one object.
    pub output_events: Vec<Map<String, Value>>,
    /// The first errors.
    pub errors: Vec<String>,
    pub processing_time_us: u64,
}
