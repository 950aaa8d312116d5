//! Where a run starts.

use super::PreparedOperators;
use crate::clock::ShownDisorder;
use crate::migrate;
use crate::run::RunStart;
use crate::state::snapshot::{OperatorState, OperatorStates};
use rarog_plan::plan::NodeId;
use std::sync::Arc;

/// Where a run starts: at the beginning by default, or from a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct StartPoint {
    /// Number of the first chunk.
    pub chunk: u64,
    /// States to restore. Operators without one start empty.
    pub states: Arc<OperatorStates>,
    /// Operators that are already restored.
    pub operators: Option<Arc<PreparedOperators>>,
    /// For each source, its index at the time of the snapshot. `None` if the indices are unchanged.
    pub sources: Option<Arc<Vec<Option<u32>>>>,
    /// The tables that have no state and are loaded from their sources.
    pub new_tables: Vec<NodeId>,
}

impl StartPoint {
    pub(super) fn for_operators(&self) -> RunStart {
        let StartPoint { chunk, states, sources, new_tables, operators: _ } = self.clone();
        let mut disorder = ShownDisorder::default();
        for tolerance in states.values().filter_map(|state| migrate::clock(state)?.tolerance) {
            disorder.extend(&tolerance.shown, Some);
        }
        RunStart { chunk, states, sources, new_tables, disorder }
    }

    /// Returns the serialized size of the states.
    pub fn state_bytes(&self) -> usize {
        let prepared = self.operators.as_ref().map(|prepared| prepared.state_bytes);
        prepared.unwrap_or_else(|| self.states.values().map(OperatorState::restored_len).sum())
    }

    /// Returns whether an operator resumes from saved state.
    pub fn has_state(&self, node: NodeId) -> bool {
        self.states.contains_key(&node) || self.operators.as_ref().is_some_and(|prepared| prepared.has_state(node))
    }
}
