//! The commands for alarms that a chunk carries.

use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use rarog_plan::value::time::parse_duration;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmAction {
    /// With `since`, only the alarm that was raised at this time.
    Acknowledge {
        since: Option<i64>,
    },
    /// For this many ns.
    Shelve(i64),
    Unshelve,
    /// Ends a shelving whose wall-clock time is over.
    EndShelving,
}

impl AlarmAction {
    /// Parses the fields `command` and `duration`.
    pub fn parse(command: &Value, duration: &Value) -> Result<AlarmAction, String> {
        let length = match duration {
            Value::Duration(ns) => Some(*ns),
            Value::Str(text) => parse_duration(text.trim()),
            _ => None,
        };
        match if let Value::Str(command) = command { &**command } else { "" } {
            "acknowledge" => Ok(AlarmAction::Acknowledge { since: None }),
            "unshelve" => Ok(AlarmAction::Unshelve),
            "shelve" => length.filter(|ns| *ns > 0).map(AlarmAction::Shelve).ok_or_else(|| {
                format!("shelve needs a positive duration with a unit, such as \"30m\", but it is {}", shown(duration))
            }),
            _ => Err(format!("command is {}; use \"acknowledge\", \"shelve\" or \"unshelve\"", shown(command))),
        }
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "missing".into(),
        value => to_text(value).chars().take(80).collect(),
    }
}

/// A command that is not a record. It applies at the end of its chunk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlarmCommand {
    /// Identifies its outcome within a run.
    #[serde(default)]
    pub id: u64,
    pub stream: Arc<str>,
    pub key: Vec<Value>,
    pub action: AlarmAction,
    pub by: Option<Arc<str>>,
    /// The wall-clock time in ns. Recordings of 0.4.0 have none, and their commands act in event time.
    #[serde(default)]
    pub issued: Option<i64>,
}
