//! The state that a pipeline starts with, part of which may have been restored in advance.
//!
//! ```text
//!   running placement ──── checkpoint ──> PreparedState ──┐
//!                       └─ last checkpoint ───────────────┴─> apply the newer links, then start the next placement
//! ```
//! Invariant: a prepared state is used only with the same plan and the same chain. Otherwise the last checkpoint is
//! restored in full.

use crate::checkpoint::chain::{self, CheckpointChain, LinkId, SharedContent};
use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::{InputPosition, LivePosition};
use crate::checkpoint::resume::StatefulProgram;
use bytes::Bytes;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::rt::{PreparedOperators, StartPoint};
use rarog_dataflow::state::snapshot::LaterState;
use rarog_plan::identity::StableId;
use rarog_plan::plan::{NodeId, Plan};
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct InitialState {
    /// A checkpoint, which may lack the blocks that [`InitialState::prepared`] covers.
    pub content: SharedContent,
    /// The part that was restored in advance.
    pub prepared: Option<PreparedState>,
}

/// Operators whose state was restored before their pipeline starts.
#[derive(Clone)]
pub struct PreparedState {
    plan: Arc<Plan>,
    place: LinkId,
    operators: Arc<PreparedOperators>,
    /// The checkpoint blocks that are already loaded into the operators.
    blocks: Vec<(u64, u64)>,
}

/// A parsed [`InitialState`].
pub struct ReadState {
    /// Lacks the bins that [`ReadState::operators`] already hold, and those of its parts.
    pub checkpoint: Checkpoint,
    /// The chain that the next checkpoint extends.
    pub chain: CheckpointChain,
    /// Operators with their states.
    pub operators: Option<Arc<PreparedOperators>>,
}

impl InitialState {
    /// Wraps a serialized checkpoint without shared blocks.
    pub fn of(bytes: impl Into<Bytes>) -> InitialState {
        InitialState { content: SharedContent::from(bytes.into()), prepared: None }
    }
}

impl PreparedState {
    /// Restores the operators of a plan from a checkpoint; for `sources` see [`StartPoint::sources`]. Returns `None` if
    /// later changes could not be applied to them.
    pub fn new(
        plan: &Arc<Plan>,
        content: SharedContent,
        clock_mode: ClockMode,
        sources: impl FnOnce(&LivePosition) -> Vec<Option<u32>>,
    ) -> Result<Option<PreparedState>, CheckpointError> {
        let program = StatefulProgram::of(plan);
        let ReadState { checkpoint, chain, .. } = InitialState { content, prepared: None }.read(plan, &program)?;
        let (Some(place), InputPosition::Live(position)) = (chain.newest_link(), &checkpoint.manifest.input) else {
            return Ok(None);
        };
        if checkpoint.manifest.program != program.id || checkpoint.manifest.parts.is_some() {
            return Ok(None);
        }
        let sources = Some(Arc::new(sources(position)));
        let states = Arc::new(checkpoint.into_states(&program)?.0);
        let start = StartPoint { states, sources, ..StartPoint::default() };
        let operators = Arc::new(PreparedOperators::new(plan, clock_mode, &start).map_err(CheckpointError::Operators)?);
        // Operators that cannot apply changes restore their full state again, which needs all blocks.
        let is_complete = program.operators.keys().all(|node| operators.takes_changes(*node));
        let blocks = if is_complete { chain.blocks().collect() } else { Vec::new() };
        Ok(Some(PreparedState { plan: plan.clone(), place, operators, blocks }))
    }

    /// The blocks that need not be fetched again to resume from this state.
    pub fn blocks(&self) -> &[(u64, u64)] {
        &self.blocks
    }
}

impl InitialState {
    /// Parses the checkpoint and applies its newer links to the prepared operators, if they fit.
    pub fn read(self, plan: &Plan, program: &StatefulProgram) -> Result<ReadState, CheckpointError> {
        let InitialState { content, prepared } = self;
        let Some(opened) = chain::open(&content) else {
            let checkpoint = Checkpoint::read_plain(&content.rest)?.with_segments(content.spilled.as_ref())?;
            return Ok(ReadState { checkpoint, chain: CheckpointChain::default(), operators: None });
        };
        let opened = opened?;
        let fits =
            |it: &PreparedState| opened.program() == program.id && *it.plan == *plan && opened.follows(&it.place);
        let Some(prepared) = prepared.filter(|it| !opened.has_parts() && fits(it)) else {
            let (checkpoint, chain) = opened.merge_without_parts()?;
            return Ok(ReadState { checkpoint, chain, operators: None });
        };
        let nodes: BTreeMap<StableId, NodeId> =
            program.operators.iter().map(|(node, operator)| (operator.id, *node)).collect();
        let takes_changes = |id: &StableId| nodes.get(id).is_some_and(|node| prepared.operators.takes_changes(*node));
        let (checkpoint, chain, later) = opened.changes_after(&prepared.place, takes_changes)?;
        let by_node = |(id, later): (StableId, LaterState)| Some((*nodes.get(&id)?, later));
        prepared
            .operators
            .follow(&later.into_iter().filter_map(by_node).collect())
            .map_err(CheckpointError::Operators)?;
        Ok(ReadState { checkpoint, chain, operators: Some(prepared.operators) })
    }
}
