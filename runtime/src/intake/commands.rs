//! Commands for alarms. They travel in the next chunk without input, so they affect no clock.

use super::{IntakeState, LiveIntake, Phase};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::observe::alarms::{AlarmAction, AlarmCommand};
use std::sync::Arc;
use std::time::Duration;

impl LiveIntake {
    /// Returns `false` if the intake has stopped.
    pub(crate) fn add_command(&self, command: AlarmCommand) -> bool {
        {
            let mut state = self.state.lock();
            if state.phase != Phase::Running {
                return false;
            }
            state.commands.push(command);
        }
        self.parts.wakers.wake();
        true
    }

    /// Adds a command for each shelving whose wall-clock time is over. Returns the time until the next one is.
    pub(super) fn end_shelvings(&self) -> Option<Duration> {
        let wall = self.parts.clock.wall();
        let (ended, next) = self.parts.alarms.as_ref()?.take_ended_shelvings(wall);
        for key in ended {
            let Some((_, stream, _)) = self.plan.alarms().find(|(node, ..)| *node == key.node) else { continue };
            self.add_command(AlarmCommand {
                id: 0,
                stream: stream.clone(),
                key: key.values.to_vec(),
                action: AlarmAction::EndShelving,
                by: None,
                issued: Some(wall),
            });
        }
        Some(next.map_or(Duration::MAX, |until| Duration::from_nanos(until.abs_diff(wall))))
    }

    /// Moves the waiting commands into a chunk, and requests a checkpoint that covers it.
    pub(super) fn take_commands(&self, state: &mut IntakeState, chunk: &mut Chunk) {
        if state.commands.is_empty() {
            return;
        }
        for command in &mut state.commands {
            command.issued = command.issued.max(chunk.now);
        }
        chunk.commands = Some(Arc::new(std::mem::take(&mut state.commands)));
        state.dirty = true;
        if let Some(checkpoints) = &self.parts.checkpoints {
            checkpoints.hurry();
        }
    }
}
