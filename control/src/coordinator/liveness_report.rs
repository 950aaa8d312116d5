//! Unreplicated worker health: each coordinator's report to the leader, and the leader's combined view.
//!
//! Coordinators of different versions exchange these types as JSON, so the serialized field names must not change.

use super::wrong_clocks::WrongClocks;
use rarog_api::wire::WorkerMetrics;
use rarog_model::ids::{CoordinatorId, Uuid, WorkerId};
use rarog_model::state::{WorkerRecord, WorkerStatus};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The channel over which a worker reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContactKind {
    /// An agent protocol WebSocket.
    Agent,
    /// A heartbeat WebSocket.
    Frames,
    /// Heartbeats over REST.
    Rest,
}

/// One coordinator's view of a worker on one channel.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerContact {
    pub worker: WorkerId,
    /// The instance ID. With `None`, the registered instance is assumed.
    pub instance: Option<Uuid>,
    #[serde(rename = "line")]
    pub kind: ContactKind,
    /// The time since the last message.
    pub age_ms: u64,
    /// Whether the worker has missed its deadline.
    pub silent: bool,
    /// The time since the last ping that it has answered while it was not [alone](WorkerMetrics::is_alone).
    #[serde(default)]
    pub in_touch_ms: Option<u64>,
    /// The last reported metrics.
    pub metrics: WorkerMetrics,
}

/// All workers that one coordinator sees.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LivenessReport {
    pub node: CoordinatorId,
    /// A random ID of the coordinator process. A change means that the coordinator restarted, not that its workers
    /// disconnected.
    pub boot: u64,
    /// A per-process sequence number. Out-of-order reports are dropped.
    pub number: u64,
    #[serde(rename = "sights")]
    pub contacts: Vec<WorkerContact>,
    /// Whether per-pipeline metrics are omitted. If so, the response omits them too.
    pub is_brief: bool,
    /// Its wall clock, as Unix time.
    pub clock_ms: Option<u64>,
}

/// A worker as the leader sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerHealth {
    pub instance: Option<Uuid>,
    /// The coordinator that last received a message from it.
    pub home: CoordinatorId,
    #[serde(rename = "line")]
    pub kind: ContactKind,
    /// The time since the last message.
    pub age_ms: u64,
    /// Whether the worker has missed its deadline.
    pub silent: bool,
    /// The last reported metrics.
    pub metrics: WorkerMetrics,
}

/// The leader's view of all workers and coordinators.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The leader that built this view, or `None` if no leader has responded yet.
    pub leader: Option<CoordinatorId>,
    pub workers: BTreeMap<WorkerId, WorkerHealth>,
    /// The instances with an open agent socket, including silent ones.
    pub connected: BTreeSet<(WorkerId, Uuid)>,
    /// The [`WorkerContact::in_touch_ms`] of the workers that have just lost touch. They cannot yet have acknowledged input
    /// that only a majority of their holders has.
    #[serde(default)]
    pub in_touch_ms: BTreeMap<WorkerId, u64>,
    /// The age of each coordinator's last report, in ms.
    pub coordinators: BTreeMap<CoordinatorId, u64>,
    /// The result of the last health sweep.
    pub sweep: HealthSweep,
    /// Why members do not accept the leader's log.
    pub replication: BTreeMap<CoordinatorId, String>,
    pub wrong_clocks: WrongClocks,
}

impl ClusterHealth {
    /// Returns the last report of a worker that is still alive.
    pub fn live_metrics(&self, id: &WorkerId, worker: &WorkerRecord) -> Option<&WorkerMetrics> {
        let seen = self.workers.get(id).filter(|seen| seen.instance == Some(worker.instance))?;
        (worker.status != WorkerStatus::Unhealthy).then_some(&seen.metrics)
    }
}

/// The result of a liveness check of all workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthSweep {
    /// The number of workers checked.
    pub checked: usize,
    /// The number of workers newly found dead.
    pub lost: usize,
    /// How long it took, µs.
    pub took_us: u64,
}
