//! Running the deployed and an edited program on the same past input.

use crate::types::{ConnectorView, Moment};
use rarog_lang::input_end::InputEnd;
use rarog_model::ids::Uuid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An edited program to compare with the deployed one.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ComparisonRequest {
    pub source: String,
    /// For the edited program, these replace the cluster's connectors of the same names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connectors: Vec<ConnectorView>,
    #[serde(flatten)]
    pub period: ComparedPeriod,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ComparedPeriod {
    /// A duration such as `7d`, or a time.
    pub since: String,
    /// Like `since`. The default is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    #[serde(default)]
    pub end: InputEnd,
}

/// Two programs for a worker to compare.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ProgramPair {
    /// Without it, all results are new.
    #[serde(default)]
    pub before: Option<ComparedProgram>,
    pub now: ComparedProgram,
    #[serde(flatten)]
    pub period: ComparedPeriod,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ComparedProgram {
    pub source: String,
    /// Those that it uses without declaring them.
    #[serde(default)]
    pub connectors: Vec<ConnectorView>,
}

/// A comparison on a worker. It is cancelled if nobody asks for it for a minute.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    pub id: Uuid,
    /// Set by a coordinator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
    pub state: ComparisonState,
    pub progress: ComparisonProgress,
    /// Set once it is `done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<ComparisonReport>,
    /// Why it has `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonState {
    /// The worker runs another one.
    Queued,
    Running,
    Done,
    Failed,
    Cancelled,
}

impl ComparisonState {
    pub fn has_ended(self) -> bool {
        !matches!(self, ComparisonState::Queued | ComparisonState::Running)
    }
}

/// How far the slower program has come.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ComparisonProgress {
    pub events_in: u64,
    pub event_time: Option<Moment>,
}

impl std::fmt::Display for ComparisonProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} events", self.events_in)?;
        self.event_time.map_or(Ok(()), |time| write!(f, ", up to {time}"))
    }
}

/// How the results of two programs differ.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ComparisonReport {
    /// By the event type of the results.
    pub streams: Vec<StreamComparison>,
    pub input_before: ComparedInput,
    pub input_now: ComparedInput,
    /// What the results cannot reflect.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ComparedInput {
    pub events_in: u64,
    /// Including late events.
    pub dead_letters: u64,
}

impl ComparisonReport {
    /// Describes the input, such as `1000 events, 2 dead letters before and 0 now`.
    pub fn input(&self) -> String {
        let count = |word: &str, before: u64, now: u64| {
            let counted = crate::units::counted(before as usize, word);
            if before == now { counted } else { format!("{counted} before and {now} now") }
        };
        let ComparisonReport { input_before: before, input_now: now, .. } = self;
        let events = count("event", before.events_in, now.events_in);
        match (before.dead_letters, now.dead_letters) {
            (0, 0) => events,
            (before, now) => format!("{events}, {}", count("dead letter", before, now)),
        }
    }
}

/// A result has changed if both programs derive it from the same events, or from the same key and window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StreamComparison {
    pub stream: String,
    /// The number of results of the deployed program.
    pub before: u64,
    /// The number of results of the edited program.
    pub now: u64,
    pub same: u64,
    pub new: u64,
    pub gone: u64,
    pub changed: u64,
    /// The changed results by the fields that differ, the most frequent first.
    pub changes: Vec<ChangedFields>,
    /// The earliest few new, gone and changed results.
    pub examples: Vec<ResultExample>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedFields {
    /// The event time is `timestamp`.
    pub fields: Vec<String>,
    pub count: u64,
}

/// JSON lines, which are truncated if they are very long. A new result has no `before`, and one that is gone no `now`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ResultExample {
    pub before: Option<String>,
    pub now: Option<String>,
}

impl StreamComparison {
    /// Returns a text such as `42 before, 61 now: 19 new, 0 gone, 42 changed in timestamp`.
    pub fn summary(&self) -> String {
        const LISTED: usize = 3;
        let StreamComparison { before, now, same, new, gone, changed, .. } = self;
        if new + gone + changed == 0 {
            return format!("the same {same}");
        }
        let mut text = format!("{before} before, {now} now: {new} new, {gone} gone");
        let mut rest = *changed;
        for ChangedFields { fields, count } in self.changes.iter().take(LISTED) {
            text += &format!(", {count} changed in {}", fields.join(" and "));
            rest -= count;
        }
        if rest > 0 {
            text += &format!(", {rest} changed otherwise");
        }
        text
    }
}
