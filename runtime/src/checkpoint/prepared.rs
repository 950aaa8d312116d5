//! The state that a pipeline begins with, part of which may have been taken over before.
//!
//! ```text
//!   placement that runs ── checkpoint ──> PreparedState ──┐
//!                       └─ last checkpoint ───────────────┴─> what came in between is added, and the next placement runs
//! ```
//! Invariant: what was taken over before counts only for the same plan and the same history; else the last checkpoint is taken over
//! whole.

use crate::checkpoint::chain::{self, ChainPlace, CheckpointChain, SharedContent};
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::{InputPosition, LivePosition};
use crate::checkpoint::resume::StatefulProgram;
use bytes::Bytes;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{PreparedOperators, StartPoint};
use rarog_dataflow::snapshot::LaterState;
use rarog_lang::plan::{NodeId, Plan};
use rarog_lang::stable_id::StableId;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct InitialState {
    /// A checkpoint, of which blocks may be missing that [`InitialState::prepared`] has.
    pub content: SharedContent,
    /// What was taken over before.
    pub prepared: Option<PreparedState>,
}

/// A state that operators have taken over before their pipeline begins.
#[derive(Clone)]
pub struct PreparedState {
    plan: Arc<Plan>,
    place: ChainPlace,
    operators: Arc<PreparedOperators>,
    /// Blocks of the checkpoint that it was made from which it stands for.
    blocks: Vec<(u64, u64)>,
}

/// A checkpoint that was read.
pub struct ReadState {
    /// It; without the bins of states that [`ReadState::operators`] have.
    pub checkpoint: Checkpoint,
    /// What the next checkpoints add to.
    pub chain: CheckpointChain,
    /// Operators with their states.
    pub operators: Option<Arc<PreparedOperators>>,
}

impl InitialState {
    /// A checkpoint in one piece.
    pub fn of(bytes: impl Into<Bytes>) -> InitialState {
        InitialState { content: SharedContent::from(bytes.into()), prepared: None }
    }
}

impl PreparedState {
    /// The operators of a plan with the states of a checkpoint; `sources`: see [`StartPoint::sources`]. `None`: nothing can be added
    /// to them later.
    pub fn new(
        plan: &Arc<Plan>,
        content: SharedContent,
        clock_mode: ClockMode,
        sources: impl FnOnce(&LivePosition) -> Vec<Option<u32>>,
    ) -> Result<Option<PreparedState>, String> {
        let program = StatefulProgram::of(plan);
        let ReadState { checkpoint, chain, .. } = InitialState { content, prepared: None }.read(plan, &program)?;
        let (Some(place), InputPosition::Live(position)) = (chain.place(), &checkpoint.manifest.input) else {
            return Ok(None);
        };
        if checkpoint.manifest.program != program.id {
            return Ok(None);
        }
        let sources = Some(Arc::new(sources(position)));
        let states = Arc::new(program.take_over(checkpoint)?.0);
        let start = StartPoint { states, sources, ..StartPoint::default() };
        let operators = Arc::new(PreparedOperators::new(plan, clock_mode, &start)?);
        // If it is not complete, some operators take their states over again.
        let is_complete = program.operators.keys().all(|node| operators.takes_changes(*node));
        let blocks = if is_complete { chain.blocks().collect() } else { Vec::new() };
        Ok(Some(PreparedState { plan: plan.clone(), place, operators, blocks }))
    }

    /// Blocks that nobody needs to read again who goes on from this.
    pub fn blocks(&self) -> &[(u64, u64)] {
        &self.blocks
    }
}

impl InitialState {
    /// Reads it for a program.
    pub fn read(self, plan: &Plan, program: &StatefulProgram) -> Result<ReadState, String> {
        let InitialState { content, prepared } = self;
        let Some(opened) = chain::open(&content) else {
            let checkpoint = Checkpoint::read_plain(&content.rest)?;
            return Ok(ReadState { checkpoint, chain: CheckpointChain::default(), operators: None });
        };
        let opened = opened?;
        let fits =
            |it: &PreparedState| opened.program() == program.id && *it.plan == *plan && opened.follows(&it.place);
        let Some(prepared) = prepared.filter(fits) else {
            let (checkpoint, chain) = opened.whole()?;
            return Ok(ReadState { checkpoint, chain, operators: None });
        };
        let nodes: BTreeMap<StableId, NodeId> =
            program.operators.iter().map(|(node, operator)| (operator.id, *node)).collect();
        let takes_changes = |id: &StableId| nodes.get(id).is_some_and(|node| prepared.operators.takes_changes(*node));
        let (checkpoint, chain, later) = opened.behind(&prepared.place, takes_changes)?;
        let by_node = |(id, later): (StableId, LaterState)| Some((*nodes.get(&id)?, later));
        prepared.operators.follow(&later.into_iter().filter_map(by_node).collect())?;
        Ok(ReadState { checkpoint, chain, operators: Some(prepared.operators) })
    }
}
