//! `.alarm`: one alarm per key, with acknowledgement and shelving.

use super::{ColumnSources, Expr, InputId, Key, Node, NodeId, Op, Plan, TimeDependence, Trailing};
use crate::hash::Definition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Its first input has the records, and its second one, if any, the commands. Durations are in ns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    pub key: Vec<Key>,
    pub when: Option<Expr>,
    /// Without it, the alarm clears when `when` is false.
    pub clear: Option<Expr>,
    pub delay: i64,
    pub repeat: Option<i64>,
    pub silent: Option<i64>,
    /// The `.ttl` of keys that have no alarm.
    pub ttl: Option<i64>,
    pub commands: Option<AlarmCommandFields>,
    #[serde(default, skip_serializing_if = "AlarmRecord::is_latest")]
    pub record: AlarmRecord,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checks: Option<AlarmChecks>,
    /// [`ColumnSource::Item`](super::ColumnSource::Item) indexes [`Alarm::FIELDS`].
    pub columns: ColumnSources,
}

/// How time alone changes the conditions. They are then evaluated again for the record that the key emits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlarmChecks {
    /// The trailing aggregates that the conditions depend on. Their arguments are columns of the input.
    pub ranges: Vec<Trailing>,
    /// The columns of the input that are computed from them, as [`Expr::Of`] in [`Remember::TRAILING`](super::Remember).
    pub columns: Vec<(u32, Expr)>,
    /// The other columns that the conditions depend on. A record without any of them decides nothing.
    pub fields: Vec<u32>,
    /// If a condition reads the calendar, it can change at the multiples of this many ns.
    pub interval: Option<i64>,
    /// Identifies the ranges across edits.
    pub definition: Definition,
}

/// The record of its key that an alarm emits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmRecord {
    #[default]
    Latest,
    /// The last one for which `when:` was not null, or the latest if there is none.
    Decisive,
}

impl AlarmRecord {
    pub fn is_latest(&self) -> bool {
        *self == AlarmRecord::Latest
    }
}

/// Expressions over the records of the `commands:` stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlarmCommandFields {
    /// One for each part of [`Alarm::key`].
    pub key: Vec<Expr>,
    pub command: Expr,
    pub duration: Expr,
    pub by: Expr,
}

impl Alarm {
    /// The fields that it adds to a record.
    pub const FIELDS: [&str; 4] = ["alarm", "alarm_cause", "alarm_since", "alarm_reminders"];

    /// Returns the expressions that are evaluated for each record.
    pub fn conditions(&self) -> impl Iterator<Item = &Expr> {
        self.when.iter().chain(&self.clear)
    }
}

impl Plan {
    /// Returns the node, stream name and definition of each `.alarm`.
    pub fn alarms(&self) -> impl Iterator<Item = (NodeId, &Arc<str>, &Alarm)> {
        (0..).zip(&self.nodes).filter_map(|(id, node)| match &node.op {
            Op::Alarm(alarm) => Some((id, &self.streams[node.stream as usize].name, &**alarm)),
            _ => None,
        })
    }
}

/// Returns the inputs whose event times matter only as those of commands. Their records advance no clock.
pub fn command_inputs(nodes: &[Node]) -> Vec<InputId> {
    let mut are_commands = vec![false; nodes.len()];
    let mut need_clock = vec![false; nodes.len()];
    let mut inputs = Vec::new();
    for (id, node) in nodes.iter().enumerate().rev() {
        let needs_clock = need_clock[id] || node.op.properties().time != TimeDependence::Timeless;
        for (port, input) in node.inputs.iter().map(|input| *input as usize).enumerate() {
            let is_command_port = matches!((&node.op, port), (Op::Alarm(_), 1));
            are_commands[input] |= is_command_port || are_commands[id];
            need_clock[input] |= needs_clock && !is_command_port;
        }
        if let Op::Input(input) = node.op {
            inputs.extend((are_commands[id] && !needs_clock).then_some(input));
        }
    }
    inputs
}
