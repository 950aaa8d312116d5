//! What `.alarm` operators exchange with the host of a live run: commands, and updates of the alarm list.

use crate::observe::signal::{RecentSignals, SignalUpdate};
use parking_lot::{Mutex, MutexGuard};
use rarog_plan::plan::NodeId;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::batch::commands::{AlarmAction, AlarmCommand};

/// The value of the field `alarm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmChange {
    Raised,
    Reminder,
    Acknowledged,
    Shelved,
    Cleared,
}

impl AlarmChange {
    pub fn name(self) -> &'static str {
        match self {
            AlarmChange::Raised => "raised",
            AlarmChange::Reminder => "reminder",
            AlarmChange::Acknowledged => "acknowledged",
            AlarmChange::Shelved => "shelved",
            AlarmChange::Cleared => "cleared",
        }
    }
}

/// The value of the field `alarm_cause`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmCause {
    Condition,
    Silent,
}

impl AlarmCause {
    pub fn name(self) -> &'static str {
        match self {
            AlarmCause::Condition => "condition",
            AlarmCause::Silent => "silent",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutcome {
    Changed,
    Unchanged,
    /// It acknowledges an earlier alarm of its key.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmState {
    Raised,
    Acknowledged,
    /// It has cleared before it was acknowledged.
    Cleared,
    Shelved,
}

/// An entry of the alarm list. Times are event times in ns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ListedAlarm {
    pub state: AlarmState,
    pub cause: Option<AlarmCause>,
    pub since: Option<i64>,
    pub changed: i64,
    pub reminders: u64,
    pub shelved_until: Option<i64>,
    /// Whether `shelved_until` is a wall-clock time, at which the host has to end the shelving.
    pub ends_by_wall_clock: bool,
    pub by: Option<Arc<str>>,
    /// The record that raised it, as a map.
    pub record: Value,
    /// The chunk in which it was raised, unless it has been restored since.
    pub chunk: Option<u64>,
}

/// The key of one operator's alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlarmKey {
    pub node: NodeId,
    pub values: Arc<[Value]>,
}

impl AlarmKey {
    pub fn hash(&self) -> u64 {
        rarog_columns::key_hash::hash_values(&self.values)
    }

    /// Returns a value that is the same for equal keys.
    pub fn id(&self) -> (NodeId, u64, u64) {
        (self.node, self.hash(), rarog_columns::key_hash::check_values(&self.values))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AlarmUpdate {
    Listed(AlarmKey, ListedAlarm),
    Removed(AlarmKey),
    /// The result of a command. It follows the updates that the command has caused.
    Outcome {
        id: u64,
        chunk: u64,
        outcome: CommandOutcome,
    },
    /// It follows the other updates of its key in a batch.
    Signal {
        node: NodeId,
        hash: u64,
        update: SignalUpdate,
    },
}

/// The updates that the host has not taken yet.
#[derive(Debug, Default)]
pub struct AlarmUpdates {
    updates: Mutex<Vec<AlarmUpdate>>,
    /// By thread. They outlive the operator instances of keys with their own clocks.
    recent: [Mutex<RecentSignals>; 16],
}

impl AlarmUpdates {
    pub(crate) fn extend(&self, updates: Vec<AlarmUpdate>) {
        self.updates.lock().extend(updates);
    }

    pub(crate) fn recent_signals(&self, peer: usize) -> MutexGuard<'_, RecentSignals> {
        self.recent[peer % self.recent.len()].lock()
    }

    pub fn take(&self) -> Vec<AlarmUpdate> {
        std::mem::take(&mut self.updates.lock())
    }
}
