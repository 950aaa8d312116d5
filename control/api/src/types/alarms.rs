//! The alarms of `.alarm` operators, and commands for them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;

/// The maximum number of alarms in one response.
pub const MAX_ALARMS: usize = 10_000;
pub const DEFAULT_ALARMS: usize = 100;

/// The state of a listed alarm. Lists are ordered by it, and then by `since`, newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AlarmState")]
pub enum AlarmViewState {
    /// Active and not acknowledged.
    Raised,
    /// Active and acknowledged.
    Acknowledged,
    /// No longer active, but not acknowledged.
    Cleared,
    /// The key raises nothing until `shelved_until`.
    Shelved,
}

impl fmt::Display for AlarmViewState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Why an alarm was raised: `when:` was true, or the key stopped reporting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AlarmCause")]
pub enum AlarmViewCause {
    Condition,
    Silent,
}

impl fmt::Display for AlarmViewCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The alarm of one key. Times are event times in RFC 3339.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Alarm")]
pub struct AlarmView {
    /// Coordinators only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Arc<str>>,
    /// Set if the list covers several pipelines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<Arc<str>>,
    /// The stream that has the `.alarm`.
    pub stream: Arc<str>,
    /// The fields of its `.partition_by`.
    pub key: Map<String, Value>,
    pub state: AlarmViewState,
    /// Null for a shelved key without an active alarm.
    pub cause: Option<AlarmViewCause>,
    /// When it was raised. This identifies it among the alarms of its key.
    pub since: Option<String>,
    /// When it entered its state.
    pub changed: String,
    pub reminders: u64,
    pub shelved_until: Option<String>,
    /// Who has acknowledged or shelved it.
    pub by: Option<Arc<str>>,
    /// The record that raised it, with the fields that the program reads.
    pub record: Option<Map<String, Value>>,
    /// The latest values of the fields that its condition reads. Absent until a record has arrived since the last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentValues>,
    /// The `result` with which to ask why it was raised. Null if that input cannot have been retained.
    pub reference: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentValues {
    /// The event time of the last record that has one of them.
    pub time: String,
    pub fields: Map<String, Value>,
}

/// The values that an alarm's condition has compared, from shortly before its raise. Long traces are thinned.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AlarmSignal")]
pub struct SignalView {
    pub charts: Vec<SignalChartView>,
    pub marks: Vec<SignalMark>,
    /// Whether the values from before the raise are missing, as they are after a restart.
    pub is_partial: bool,
}

/// Values that are compared with each other or with constants.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SignalChart")]
pub struct SignalChartView {
    pub lines: Vec<SignalLine>,
    pub limits: Vec<SignalLimitView>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignalLine {
    /// A field or an expression.
    pub name: String,
    /// Pairs of event time in Unix ms and value. Booleans are 0 or 1, and durations are seconds.
    #[schemars(with = "Vec<Vec<f64>>")]
    pub points: Vec<(i64, f64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SignalLimit")]
pub struct SignalLimitView {
    pub value: f64,
    /// Whether it belongs to `clear:`.
    pub clears: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignalMark {
    /// `raised`, `acknowledged`, `shelved` or `cleared`.
    pub change: String,
    /// Its event time in Unix ms.
    pub time_ms: i64,
}

/// The number of listed alarms in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmCounts {
    pub raised: u64,
    pub acknowledged: u64,
    pub cleared: u64,
    pub shelved: u64,
}

impl AlarmCounts {
    pub fn active(self) -> u64 {
        self.raised + self.acknowledged
    }
}

/// Query parameters that select alarms.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AlarmQuery {
    pub stream: Option<String>,
    pub state: Option<AlarmViewState>,
    /// Only alarms with this text in a value of their key.
    pub search: Option<String>,
    /// Maximum number of alarms; 100 by default.
    #[schemars(range(min = 1, max = MAX_ALARMS))]
    pub limit: Option<usize>,
    /// Number of alarms to skip.
    pub offset: Option<usize>,
    /// A key as a JSON object, whose signal is added to the list of one pipeline.
    pub signal: Option<String>,
}

/// The alarms that are active, shelved, or cleared without an acknowledgement.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Alarms")]
pub struct AlarmList {
    /// Of all alarms, ignoring the query.
    pub counts: AlarmCounts,
    /// Number of matching alarms, ignoring `limit` and `offset`.
    pub total: usize,
    pub alarms: Vec<AlarmView>,
    /// Why the list may lack alarms: one entry for each pipeline that has not answered, or does not read its input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// The signal of the requested key, if its alarm is listed or has ended recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<SignalView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlarmCommandName {
    Acknowledge,
    Shelve,
    Unshelve,
}

impl fmt::Display for AlarmCommandName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A command for the alarm of one key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AlarmCommand")]
pub struct AlarmCommandRequest {
    /// The stream that has the `.alarm`. Optional if the pipeline has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream: Option<String>,
    /// The fields of its `.partition_by`.
    #[serde(default)]
    pub key: Map<String, Value>,
    pub command: AlarmCommandName,
    /// For how long to shelve, such as `30m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// Who gives the command; by default, the name of the API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The `since` of the alarm to acknowledge. If the key has been raised again since, the command is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
}

/// The answer to a command, which is sent after a checkpoint has stored its effect.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AlarmCommandResult")]
pub struct AlarmCommandResponse {
    /// False if there was nothing to acknowledge or to unshelve.
    pub changed: bool,
    /// False if the pipeline has no checkpoints, so that a restart loses its alarms.
    pub durable: bool,
    /// The key's alarm after the command, if it is listed.
    pub alarm: Option<AlarmView>,
}
