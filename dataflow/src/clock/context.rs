//! What a clock knows of its operator.

use super::history::StreamHistory;
use super::{Producers, ShownDisorder};
use rarog_plan::plan::{Node, NodeId, Plan};
use std::cell::Cell;
use std::sync::Arc;

/// The number of source clocks and what drives them.
#[derive(Clone, Copy, Debug)]
pub struct ClockMode {
    /// Number of sources (subscriptions) in a live run; 1 in a replay.
    pub sources: usize,
    pub input: InputMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputMode {
    Live,
    /// The sources read a period of the past. Timers follow event time.
    Past,
    /// An input file replaces every `.from`.
    Replay,
}

impl ClockMode {
    pub const REPLAY: ClockMode = ClockMode { sources: 1, input: InputMode::Replay };

    pub const fn live(sources: usize) -> ClockMode {
        ClockMode { sources, input: InputMode::Live }
    }

    pub fn is_replay(self) -> bool {
        self.input == InputMode::Replay
    }
}

pub(crate) struct ClockContext<'c> {
    pub plan: &'c Plan,
    pub node: NodeId,
    pub mode: ClockMode,
    pub producers: &'c Producers,
    /// For each source, its index at the time of the snapshot. `None` if the indices are unchanged.
    pub restored_sources: Option<&'c Arc<Vec<Option<u32>>>>,
    /// The disorder that any operator knew at that time.
    pub restored_disorder: &'c ShownDisorder,
    /// The history as of the current chunk.
    pub history: &'c Cell<Option<StreamHistory>>,
}

impl<'c> ClockContext<'c> {
    pub(super) fn node(&self) -> &'c Node {
        &self.plan.nodes[self.node as usize]
    }
}
