//! What the intake of one member needs from the other workers of its pipeline.

use super::clocks::ClockStatus;
use super::sequencer::{ChunkOrder, SequencerInput};
use super::units::InputUnits;
use crate::checkpoint::{LivePosition, SeenMessages};
use rarog_dataflow::run::PeerLayout;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointNeed {
    None,
    /// There are changes that no checkpoint covers.
    Changes,
    /// A source waits for those changes to be acknowledged.
    Urgent,
}

pub(crate) trait Peers: Send + Sync {
    fn layout(&self) -> PeerLayout;

    fn units(&self) -> &InputUnits;

    fn send_to_sequencer(&self, input: SequencerInput);

    fn next_order(&self) -> Option<ChunkOrder>;

    /// At the primary, notes that a chunk has a barrier, before any member can complete it.
    fn begin_checkpoint(&self, chunk: u64);

    /// Sends the source positions at a barrier. The outputs up to it must be confirmed.
    fn send_position(&self, chunk: u64, position: LivePosition, seen: Vec<SeenMessages>);

    /// At the primary, returns the greatest need of any member.
    fn checkpoint_need(&self) -> CheckpointNeed;

    /// At the primary, returns whether a sink of any member has no room.
    fn is_any_full(&self) -> bool;

    /// At the primary, replaces the clock of each source with that of the member that holds it back.
    fn add_clocks(&self, clocks: &mut [ClockStatus]);
}
