//! Commands for alarms. They travel in the next chunk without input, so they affect no clock.

use super::{IntakeState, LiveIntake};
use rarog_dataflow::alarms::AlarmCommand;
use rarog_dataflow::batch::Chunk;
use std::sync::Arc;

impl LiveIntake {
    /// Returns `false` if the intake has stopped.
    pub(crate) fn add_command(&self, command: AlarmCommand) -> bool {
        {
            let mut state = self.state.lock();
            if state.stopping || state.ended {
                return false;
            }
            state.commands.push(command);
        }
        self.parts.wakers.wake();
        true
    }

    /// Moves the waiting commands into a chunk, and requests a checkpoint that covers it.
    pub(super) fn take_commands(&self, state: &mut IntakeState, chunk: &mut Chunk) {
        if state.commands.is_empty() {
            return;
        }
        chunk.commands = Some(Arc::new(std::mem::take(&mut state.commands)));
        state.dirty = true;
        if let Some(checkpoints) = &self.parts.checkpoints {
            checkpoints.hurry();
        }
    }
}
