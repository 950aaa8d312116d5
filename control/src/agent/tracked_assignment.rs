//! One assignment of a worker.

use super::AgentPipeline;
use crate::model::ids::EpochNumber;
use crate::model::state::{ClientSession, Phase};
use crate::wire::{HeldPlacement, InstallOrder, RestoredState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One assignment.
pub struct TrackedAssignment {
    pub order: Arc<InstallOrder>,
    pub stage: AssignmentStage,
    pub phase: Phase,
    /// See [`crate::model::state::Placement::note`].
    pub note: Option<String>,
    /// Since when it is in this phase, Unix time.
    pub since_ms: u64,
    /// The checkpoint that it begins with.
    pub restore: Option<TimedRestore>,
    pub confirmed: Option<ConfirmedClients>,
}

/// The content of [`super::engine::EngineEvent::Subscribed`], until the coordinators have recorded it.
pub struct ConfirmedClients {
    pub clients: BTreeMap<String, ClientSession>,
    pub restarts: bool,
    pub request: u64,
    /// When the request is sent next.
    pub due: Duration,
}

/// A checkpoint that is read for an assignment, until that takes records.
#[derive(Clone, Copy, Debug)]
pub struct TimedRestore {
    /// When that began, Unix time.
    began_ms: u64,
    /// Its size, once it is there.
    bytes: u64,
    /// How long all of it took, once it has ended.
    took_ms: Option<u64>,
}

impl TimedRestore {
    /// One that begins now.
    pub fn begin(now_ms: u64) -> TimedRestore {
        TimedRestore { began_ms: now_ms, bytes: 0, took_ms: None }
    }

    /// The checkpoint is there.
    pub fn has_come(&mut self, bytes: u64) {
        self.bytes = bytes;
    }

    /// The pipeline takes records, perhaps again.
    pub fn end(&mut self, now_ms: u64) {
        self.took_ms.get_or_insert(now_ms.saturating_sub(self.began_ms));
    }

    fn restored(&self) -> Option<RestoredState> {
        self.took_ms.map(|took_ms| RestoredState { bytes: self.bytes, took_ms })
    }
}

/// How far an assignment is.
#[derive(Debug, PartialEq, Eq)]
pub enum AssignmentStage {
    /// Kept from an earlier start and not ordered since.
    Unconfirmed,
    /// An older placement has to end first.
    Queued,
    /// The clients that it will make are being recorded.
    Recording { request: u64, until: Duration },
    /// Its checkpoint is being fetched.
    Restoring(Arc<()>),
    /// The engine has it.
    Installed,
    /// It has stopped, and its state is for a successor.
    HandingOver,
    /// The engine did not take it.
    Failed,
}

impl TrackedAssignment {
    /// Of an order, before anything was done for it.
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

    /// As coordinators are told of it.
    pub fn held(&self) -> HeldPlacement {
        self.placed().held()
    }

    /// As others may see it.
    pub fn placed(&self) -> AgentPipeline {
        let order = self.order.clone();
        let phase = self.phase.clone();
        let note = self.note.clone();
        let restored = self.restore.as_ref().and_then(TimedRestore::restored);
        AgentPipeline { order, phase, note, since_ms: self.since_ms, restored }
    }

    /// Is this placement installed?
    pub fn is_installed(&self, epoch: EpochNumber) -> bool {
        self.order.epoch == epoch && self.stage == AssignmentStage::Installed
    }
}

/// Does the program of an order keep something that its next placement needs?
pub fn keeps_state(order: &InstallOrder) -> bool {
    order.plan.needs_checkpoints()
}
