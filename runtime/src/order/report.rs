//! What an intake states about a source. It holds facts only; [`SourceTimes`](super::SourceTimes) draws the conclusions.

use super::UnitState;
use rarog_dataflow::batch::Listened;
use rarog_dataflow::batch::outage::Outage;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One member's view of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceReport {
    pub activity: Activity,
    /// The largest event time so far, including that of earlier runs.
    pub clock: Option<i64>,
    pub state: UnitState,
    /// The event time of its read position. Shares wait only for lower fronts, so they cannot deadlock.
    pub front: i64,
    /// See [`rarog_dataflow::batch::Chunk::backlog_ends`].
    pub backlog_end: Option<i64>,
    /// The latest one.
    pub outage: Option<Outage>,
    /// Set if the plan has per-key clocks.
    pub listened: Option<Listened>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// It may have records that follow its latest one closely.
    Active,
    /// Its latest record had no timestamp, and no other is pending.
    Untimed,
    /// It is idle, and this much time is known to have passed since its latest record.
    Silent(Duration),
    /// It is idle, and shows nothing about time.
    Absent,
}
