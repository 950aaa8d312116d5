//! One assignment of a worker.

use super::AgentPipeline;
use rarog_api::wire::{HeldPlacement, InstallOrder, RestoredState};
use rarog_model::ids::EpochNumber;
use rarog_model::state::{ClientSession, Phase};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub struct TrackedAssignment {
    pub order: Arc<InstallOrder>,
    pub stage: AssignmentStage,
    pub phase: Phase,
    /// See [`rarog_model::state::Placement::note`].
    pub note: Option<String>,
    /// The Unix time of the last phase change.
    pub since_ms: u64,
    /// Set if it starts from a checkpoint.
    pub restore: Option<TimedRestore>,
    pub confirmed: Option<ConfirmedClients>,
}

/// The content of [`super::executor::ExecutorEvent::Subscribed`], until the coordinators have recorded it.
pub struct ConfirmedClients {
    pub clients: BTreeMap<String, ClientSession>,
    pub restarts: bool,
    pub request: u64,
    /// When the request is sent next.
    pub due: Duration,
}

/// Times a checkpoint restore, up to the point where the pipeline processes records.
#[derive(Clone, Copy, Debug)]
pub struct TimedRestore {
    /// The Unix time of the start.
    began_ms: u64,
    /// The checkpoint size, once it is fetched.
    bytes: u64,
    /// The total duration, once the restore is complete.
    took_ms: Option<u64>,
}

impl TimedRestore {
    pub fn begin(now_ms: u64) -> TimedRestore {
        TimedRestore { began_ms: now_ms, bytes: 0, took_ms: None }
    }

    pub fn has_ended(&self) -> bool {
        self.took_ms.is_some()
    }

    /// Records the size of the fetched checkpoint.
    pub fn set_size(&mut self, bytes: u64) {
        self.bytes = bytes;
    }

    /// Records that the pipeline is running. Only the first call has an effect.
    pub fn end(&mut self, now_ms: u64) {
        self.took_ms.get_or_insert(now_ms.saturating_sub(self.began_ms));
    }

    fn restored(&self) -> Option<RestoredState> {
        self.took_ms.map(|took_ms| RestoredState { bytes: self.bytes, took_ms })
    }
}

/// The lifecycle stage of an assignment.
#[derive(Debug, PartialEq, Eq)]
pub enum AssignmentStage {
    /// Loaded from disk, and not yet confirmed by a new order.
    Unconfirmed,
    /// An older placement has to end first.
    Queued,
    /// Its broker clients are being recorded by the coordinators.
    Recording { request: u64, until: Duration },
    /// Its checkpoint is being fetched.
    Restoring(Arc<()>),
    /// Installed in the executor.
    Installed,
    /// Stopped, with its state reserved for a successor.
    HandingOver,
    /// Rejected by the executor.
    Failed,
}

impl TrackedAssignment {
    pub fn new(order: Arc<InstallOrder>, stage: AssignmentStage, now_ms: u64) -> TrackedAssignment {
        TrackedAssignment {
            order,
            stage,
            phase: Phase::Deploying,
            note: None,
            since_ms: now_ms,
            restore: None,
            confirmed: None,
        }
    }

    /// Returns the placement as reported to coordinators.
    pub fn held(&self) -> HeldPlacement {
        self.placed().held()
    }

    /// Returns the assignment's public status.
    pub fn placed(&self) -> AgentPipeline {
        let order = self.order.clone();
        let phase = self.phase.clone();
        let note = self.note.clone();
        let restored = self.restore.as_ref().and_then(TimedRestore::restored);
        AgentPipeline { order, phase, note, since_ms: self.since_ms, restored }
    }

    /// Returns whether the placement with this epoch is installed.
    pub fn is_installed(&self, epoch: EpochNumber) -> bool {
        self.order.epoch == epoch && self.stage == AssignmentStage::Installed
    }
}

/// Returns whether the order's program has state that its next placement needs.
pub fn keeps_state(order: &InstallOrder) -> bool {
    order.plan.needs_checkpoints()
}
