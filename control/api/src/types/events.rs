//! Event injection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An event to inject. Every body that an HTTP source reads is accepted too: flat objects, objects with `data`, arrays
/// of them, and JSON lines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Event")]
pub struct InjectedEvent {
    pub event_type: String,
    #[serde(default)]
    pub fields: Map<String, Value>,
}

/// Query parameters of an injection.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct InjectOptions {
    /// The type of events that name none. Optional if only one type is read.
    pub event_type: Option<String>,
}

/// An injected event that was refused, by one of its receivers or before it had any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedEvent {
    /// Its position among the events of the request, from 0.
    pub index: usize,
    /// The replica that refused it. Coordinators only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// The other replicas that accepted it, and would get it twice if it were sent again. Coordinators only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_by: Vec<String>,
    /// `invalid`, `no_type`, `unread_type`, `not_delivered`, or the reason of its dead letter.
    pub reason: String,
    pub error: String,
}

impl RefusedEvent {
    pub fn new(index: usize, reason: &str, error: impl ToString) -> RefusedEvent {
        RefusedEvent { index, pipeline: None, accepted_by: Vec::new(), reason: reason.into(), error: error.to_string() }
    }
}

/// What an injection has refused or ignored.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct InjectionReport {
    /// A coordinator lists the first 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedEvent>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A pipeline replica to which events were delivered.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EventReceiver {
    pub pipeline: String,
    pub worker_id: String,
    /// The number of events that it accepted.
    pub accepted: usize,
}

/// An event that a pipeline emitted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OutputEvent {
    pub event_type: String,
    pub fields: Map<String, Value>,
}

impl OutputEvent {
    /// Returns `event_type` and the fields in one object.
    pub fn flat(self) -> Map<String, Value> {
        Map::from_iter([("event_type".to_owned(), self.event_type.into())].into_iter().chain(self.fields))
    }
}

/// A worker's response to an injected event.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EventTaken")]
pub struct EventAccepted {
    /// False if an event was refused.
    pub accepted: bool,
    /// The outputs that the event caused immediately.
    pub output_events: Vec<OutputEvent>,
    #[serde(flatten)]
    pub report: InjectionReport,
}

/// A coordinator's response to an injected event.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Injected")]
pub struct EventRouted {
    /// The first pipeline replica that received it.
    pub routed_to: String,
    pub worker_id: String,
    /// The responses of all receivers, combined.
    pub worker_response: EventAccepted,
    pub receivers: Vec<EventReceiver>,
    #[serde(flatten)]
    pub report: InjectionReport,
}

/// Events to inject into one pipeline. Every body of a single injection is accepted too.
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
    #[serde(flatten)]
    pub report: InjectionReport,
}

/// Events to inject into a group. Every body of a single injection is accepted too.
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
    /// The events that at least one receiver refused, or that had none.
    pub events_failed: usize,
    /// The outputs that the events caused immediately: `event_type` and the fields in one object.
    pub output_events: Vec<Map<String, Value>>,
    /// The first errors.
    pub errors: Vec<String>,
    pub receivers: Vec<EventReceiver>,
    pub processing_time_us: u64,
    #[serde(flatten)]
    pub report: InjectionReport,
}
