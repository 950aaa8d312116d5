//! What is known of workers and not replicated: the report of each coordinator to the leader, and the leader's view of all reports.
//!
//! Data only. Coordinators of different versions send it to each other as JSON, so the names of its fields there stay.

use crate::model::ids::{CoordinatorId, Uuid, WorkerId};
use crate::model::state::{WorkerRecord, WorkerStatus};
use crate::wire::WorkerMetrics;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How a worker keeps in touch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContactKind {
    /// A socket of our own protocol.
    Agent,
    /// A socket of heartbeat frames.
    Frames,
    /// Heartbeats over REST.
    Rest,
}

/// A worker as one coordinator sees it on one line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerContact {
    pub worker: WorkerId,
    /// Its process; `None`: it does not say, the one that is registered is taken for it.
    pub instance: Option<Uuid>,
    /// How it keeps in touch.
    #[serde(rename = "line")]
    pub kind: ContactKind,
    /// Since it was heard, ms.
    pub age_ms: u64,
    /// Was it not heard for its deadline?
    pub silent: bool,
    /// What it last said that it does.
    pub metrics: WorkerMetrics,
}

/// All workers that one coordinator sees.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LivenessReport {
    pub node: CoordinatorId,
    /// Random, drawn when its process started: sockets of an earlier one did not end, their coordinator did.
    pub boot: u64,
    /// Grows with every report of a process; an older one that comes late is dropped.
    pub number: u64,
    #[serde(rename = "sights")]
    pub contacts: Vec<WorkerContact>,
    /// Does it leave out what each pipeline does? Then the answer is to do the same.
    #[serde(default)]
    pub is_brief: bool,
}

/// A worker as the leader sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerHealth {
    /// Its process.
    pub instance: Option<Uuid>,
    /// The coordinator that heard it last.
    pub home: CoordinatorId,
    /// How it keeps in touch.
    #[serde(rename = "line")]
    pub kind: ContactKind,
    /// Since it was heard, ms.
    pub age_ms: u64,
    /// Was it not heard for its deadline?
    pub silent: bool,
    /// What it last said that it does.
    pub metrics: WorkerMetrics,
}

/// Everything that the leader sees.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The leader that made it; `None`: no leader has answered so far.
    pub leader: Option<CoordinatorId>,
    /// By worker.
    pub workers: BTreeMap<WorkerId, WorkerHealth>,
    /// Processes that hold a socket of our own protocol, whether they are heard or not.
    #[serde(default)]
    pub connected: BTreeSet<(WorkerId, Uuid)>,
    /// By coordinator, since its report came, ms.
    pub coordinators: BTreeMap<CoordinatorId, u64>,
    /// What was found when workers were last looked after.
    pub sweep: HealthSweep,
    /// Does that leader understand brief reports? Earlier versions do not.
    #[serde(default)]
    pub takes_brief: bool,
}

impl ClusterHealth {
    /// Returns why a live worker cannot write to its disk, if it cannot.
    pub fn disk_problem(&self, id: &WorkerId, worker: &WorkerRecord) -> Option<&str> {
        let seen = self.workers.get(id).filter(|seen| seen.instance == Some(worker.instance))?;
        seen.metrics.disk_problem.as_deref().filter(|_| worker.status != WorkerStatus::Unhealthy)
    }
}

/// Outcome of looking after the workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthSweep {
    /// Workers that were looked at.
    pub checked: usize,
    /// Those found gone that were not known to be.
    pub lost: usize,
    /// How long it took, µs.
    pub took_us: u64,
}
