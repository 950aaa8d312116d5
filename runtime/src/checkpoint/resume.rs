//! Assigns the states in a checkpoint to the operators of a program, which may have been edited.

use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::Checkpoint;
pub use rarog_dataflow::manifest::{ResumeReport, StateFit, StatefulProgram};
use rarog_dataflow::state::snapshot::{OperatorStates, hash_check};

impl Checkpoint {
    pub(crate) fn into_states(
        self,
        program: &StatefulProgram,
    ) -> Result<(OperatorStates, ResumeReport), CheckpointError> {
        let Checkpoint { manifest, states, .. } = self;
        if manifest.key_hash != hash_check() {
            return Err(CheckpointError::OtherKeyHash { build: manifest.build });
        }
        Ok(program.take_over(manifest.program, &manifest.operators, states))
    }
}
