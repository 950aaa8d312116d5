//! Defects that are planted on purpose, to show that the simulation finds them. `RAROG_DEFECT=NAME` plants one in this process.
//!
//! They are planted in the harness around the code under test: the executor, broker clients, disks and requests to
//! workers.

use std::sync::OnceLock;

/// The environment variable that selects the defect.
pub const VARIABLE: &str = "RAROG_DEFECT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Input is acknowledged on receipt, before a checkpoint that covers it is committed.
    AcknowledgesBeforeCommit,
    /// A committed checkpoint acknowledges all received input, including input that it does not cover.
    AcknowledgesBeyondCheckpoint,
    /// A checkpoint is stored while the outputs that it covers are still unconfirmed.
    StoresBeforeOutputs,
    /// An overruled checkpoint is treated as committed.
    IgnoresOverruling,
    /// A disconnected placement reconnects without an ownership check.
    ReconnectsUnasked,
    /// Redelivered messages are processed twice.
    TakesTwice,
    /// Unconfirmed outputs are not resent after a reconnect.
    ForgetsUnconfirmed,
    /// A worker resumes from the stale in-memory state of an earlier placement.
    KeepsOldState,
    /// A checkpoint is committed with only one copy.
    CountsOneCopy,
    /// Workers accept checkpoints from a superseded placement even after its successor has queried the latest one or
    /// stored newer ones.
    IgnoresEpoch,
    /// Disk writes are lost on power failure.
    SkipsSync,
    /// A full disk is not noticed.
    IgnoresFullDisk,
    /// A placement that loses one of its workers restarts under the same epoch, from the state that it began with.
    ResumesInPlace,
    /// A merge deletes the copies of its inputs before a checkpoint with its output is committed.
    DeletesMergedRuns,
    /// A member's part replaces its earlier ones before the manifest that refers to it is committed.
    DeletesPartsEarly,
}

impl Defect {
    pub const ALL: [Defect; 15] = [
        Defect::AcknowledgesBeforeCommit,
        Defect::AcknowledgesBeyondCheckpoint,
        Defect::StoresBeforeOutputs,
        Defect::IgnoresOverruling,
        Defect::ReconnectsUnasked,
        Defect::TakesTwice,
        Defect::ForgetsUnconfirmed,
        Defect::KeepsOldState,
        Defect::CountsOneCopy,
        Defect::IgnoresEpoch,
        Defect::SkipsSync,
        Defect::IgnoresFullDisk,
        Defect::ResumesInPlace,
        Defect::DeletesMergedRuns,
        Defect::DeletesPartsEarly,
    ];

    /// The number of seeds within which the defect is detected.
    pub fn within(self) -> u64 {
        match self {
            Defect::AcknowledgesBeforeCommit
            | Defect::AcknowledgesBeyondCheckpoint
            | Defect::CountsOneCopy
            | Defect::DeletesMergedRuns
            | Defect::KeepsOldState
            | Defect::ReconnectsUnasked
            | Defect::ResumesInPlace
            | Defect::TakesTwice => 10,
            Defect::DeletesPartsEarly
            | Defect::ForgetsUnconfirmed
            | Defect::IgnoresEpoch
            | Defect::IgnoresFullDisk
            | Defect::IgnoresOverruling
            | Defect::SkipsSync
            | Defect::StoresBeforeOutputs => 100,
        }
    }

    /// The name used in `RAROG_DEFECT`.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Returns whether this defect is active in this process.
    pub fn is_planted(self) -> bool {
        static PLANTED: OnceLock<Option<Defect>> = OnceLock::new();
        let planted = PLANTED.get_or_init(|| {
            let name = std::env::var(VARIABLE).ok()?;
            let defect = Defect::ALL.into_iter().find(|defect| defect.name() == name);
            Some(defect.unwrap_or_else(|| panic!("there is no defect {name}")))
        });
        *planted == Some(self)
    }
}
