//! Defects that are planted on purpose, to show that the simulation finds them. `RAROG_DEFECT=NAME` plants one in this process.
//!
//! They sit in what stands around the code under test: the engine, the broker's clients, disks, and the requests that reach a worker.

use std::sync::OnceLock;

/// Tells a process which defect it has.
pub const VARIABLE: &str = "RAROG_DEFECT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Input is acknowledged when it is taken, before a checkpoint that covers it is committed.
    AcknowledgesBeforeCommit,
    /// A committed checkpoint acknowledges all that was taken so far, also what came after it.
    AcknowledgesBeyondCheckpoint,
    /// A checkpoint is stored while outputs of what it covers are on their way.
    StoresBeforeOutputs,
    /// A checkpoint that was overruled counts.
    IgnoresOverruling,
    /// A placement that has lost its connection makes another one without asking whether it is still the owner.
    ReconnectsUnasked,
    /// What comes again is processed again.
    TakesTwice,
    /// Outputs that were not confirmed are not put out again over the next connection.
    ForgetsUnconfirmed,
    /// A worker goes on with the state that a former placement has left in its memory.
    KeepsOldState,
    /// One copy is enough for a checkpoint to count.
    CountsOneCopy,
    /// Workers take checkpoints of a former placement when another one has asked for the newest, or has newer ones.
    IgnoresEpoch,
    /// What was written to a disk is lost when the power goes.
    SkipsSync,
    /// A full disk is not noticed.
    IgnoresFullDisk,
    /// A placement that loses one of its workers restarts under the same epoch, from the state that it began with.
    ResumesInPlace,
}

impl Defect {
    pub const ALL: [Defect; 13] = [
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
    ];

    /// Seeds within which it is found.
    pub fn within(self) -> u64 {
        match self {
            Defect::AcknowledgesBeforeCommit
            | Defect::AcknowledgesBeyondCheckpoint
            | Defect::CountsOneCopy
            | Defect::KeepsOldState
            | Defect::ReconnectsUnasked
            | Defect::ResumesInPlace
            | Defect::TakesTwice => 10,
            Defect::ForgetsUnconfirmed
            | Defect::IgnoresEpoch
            | Defect::IgnoresFullDisk
            | Defect::IgnoresOverruling
            | Defect::SkipsSync
            | Defect::StoresBeforeOutputs => 100,
        }
    }

    /// As it is asked for.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Does this process have it?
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
