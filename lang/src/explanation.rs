//! Explanations: the lineage of a result, and the trace of a key's events.

use crate::describe;
use crate::plan::{Node, NodeId, Plan};
use crate::redaction::without_secrets;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// The maximum of [`WhyQuery::limit`].
pub const WHY_LIMIT: usize = 10_000;

/// What to explain. Either `key` or `result` is required.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct WhyQuery {
    /// `FIELD=VALUE`: follow the events that have this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The `rarog-id` of an output, a reference from the latest results, or `last`. In a trial, the number of a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Consider only this stream and those that it reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<String>,
    /// With `key`: only events at or after this time, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// With `key`: only events at or before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The maximum number of events, or of the records of one window; 100 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemars", schemars(range(min = 1, max = WHY_LIMIT)))]
    pub limit: Option<usize>,
}

/// The answer to a question about a key or a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Explanation {
    /// For a result: the result and the records that made it, as a tree in pre-order.
    pub origins: Vec<RecordOrigin>,
    /// For a key, its events. For a result, the input events among `origins`.
    pub events: Vec<EventStory>,
    /// Events or records that the limit has left out.
    pub omitted: usize,
    /// Why the answer may be incomplete, and hints.
    pub notes: Vec<String>,
}

/// An input event, or a record that an operator has produced.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct TracedRecord {
    /// For an input event, its position among the accepted events, from 1.
    pub number: Option<u64>,
    pub event_type: String,
    /// Its event time, in RFC 3339. Null for a dead letter or a row of a table file.
    pub timestamp: Option<String>,
    /// A live pipeline retains only the fields that its program reads.
    #[cfg_attr(feature = "schemars", schemars(with = "serde_json::Map<String, Value>"))]
    pub data: IndexMap<String, Value>,
}

impl fmt::Display for TracedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(number) = &self.number {
            write!(f, "#{number} ")?;
        }
        if let Some(time) = &self.timestamp {
            write!(f, "{time} ")?;
        }
        let fields: Vec<String> = self.data.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        write!(f, "{} {{ {} }}", self.event_type, fields.join(", "))
    }
}

/// An operator in the source text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct OperatorPlace {
    pub stream: String,
    /// Null for an implicit operator.
    pub line: Option<u32>,
    /// The imported file that contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// As it was written, with secrets redacted.
    pub text: String,
}

impl fmt::Display for OperatorPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.stream)?;
        if let Some(line) = &self.line {
            write!(f, ", line {line}")?;
        }
        self.file.iter().try_for_each(|file| write!(f, " of {file}"))
    }
}

/// A node in the lineage tree of a result.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct RecordOrigin {
    /// 0 for the result.
    pub depth: usize,
    /// Its role in the parent record: an alias, a table, `window`, `record` or `earlier`.
    pub role: String,
    /// Null if its input is no longer retained.
    pub record: Option<TracedRecord>,
    /// The operator that produced it from its child records.
    pub made_by: Option<OperatorPlace>,
}

/// An event and its trace through the operators.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct EventStory {
    pub event: TracedRecord,
    /// Operators that only pass it on are left out.
    pub steps: Vec<StoryStep>,
}

/// How an operator handled an event, or a record derived from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct StoryStep {
    /// Null for an event that could not be decoded.
    pub operator: Option<OperatorPlace>,
    pub outcome: StepOutcome,
    pub detail: String,
}

/// The kind of a step in the trace of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    /// It has left the pipeline.
    Output,
    /// A window, a run, a join or a table has taken it.
    Taken,
    /// The operator still waits for more events or time.
    Waiting,
    /// A condition was not true.
    Condition,
    /// The time limit of a sequence or join was exceeded.
    Within,
    /// An event that had to be absent has occurred.
    Absence,
    /// It arrived after the watermark had passed it.
    Late,
    /// A table had no row for it.
    NoRow,
    /// No run or record was there to continue or join.
    NoPartner,
    /// Its partner has a key that differs only in case, white space or type.
    OtherKey,
    /// A duplicate, a limit or a strategy has removed it.
    Dropped,
    DeadLetter,
}

impl StepOutcome {
    /// Returns whether it is a reason for a missing result.
    pub fn stops(self) -> bool {
        !matches!(self, StepOutcome::Output | StepOutcome::Taken | StepOutcome::Waiting)
    }
}

/// The records that have entered and left an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct StepCount {
    pub operator: OperatorPlace,
    /// Null for an event type.
    pub records_in: Option<u64>,
    pub records_out: u64,
    /// Whether all records were dropped here.
    pub is_dead_end: bool,
    /// The runs of a sequence, and the values that failed a string comparison.
    pub details: Vec<String>,
}

/// Returns a one-line description of an operator, with secrets redacted.
pub fn operation(plan: &Plan, node: &Node) -> String {
    without_secrets(&describe::operator(plan, node))
}

/// Returns an operator as it was written. An implicit one is described.
pub fn operator_place(plan: &Plan, id: NodeId) -> OperatorPlace {
    let node = &plan.nodes[id as usize];
    let written = plan.written.get(id as usize).and_then(Option::as_ref);
    OperatorPlace {
        stream: plan.streams.get(node.stream as usize).map_or_else(String::new, |stream| stream.name.to_string()),
        line: written.map(|written| written.line),
        file: written.and_then(|written| written.file.clone()),
        text: written.map_or_else(|| operation(plan, node), |written| without_secrets(&written.text)),
    }
}
