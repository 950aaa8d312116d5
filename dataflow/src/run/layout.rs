//! The peers of a computation, and which state each of its processes holds.

use super::route::{self, InputRouting};
use crate::batch::Chunk;
use crate::state::snapshot::{OperatorState, OperatorStates, peer};
use rarog_plan::plan::{NodeId, Op, Plan};

/// Every process has the same number of threads. Peers are numbered process by process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLayout {
    /// The index of this process.
    pub process: usize,
    pub processes: usize,
    pub threads: usize,
}

/// Returns whether a snapshot must have all keys of an operator, and stay out of the parts of processes. Alarms are still
/// listed after the end of the input.
pub(crate) fn outlives_input(op: &Op, chunk: &Chunk) -> bool {
    chunk.end && matches!(op, Op::Alarm(_))
}

impl PeerLayout {
    /// A single process.
    pub fn of_threads(threads: usize) -> PeerLayout {
        PeerLayout { process: 0, processes: 1, threads }
    }

    pub fn peers(self) -> usize {
        self.processes * self.threads
    }

    /// The first peer of this process.
    pub fn first_peer(self) -> usize {
        self.process * self.threads
    }

    /// Returns whether a peer is in this process.
    pub fn is_local(self, peer: usize) -> bool {
        peer / self.threads == self.process
    }

    /// Returns whether each process alone writes and restores its bins of an operator.
    pub fn has_own_keys(self, plan: &Plan, node: NodeId) -> bool {
        let of = &plan.nodes[node as usize];
        of.op.has_state() && route::input_routing(of, &[], self) == InputRouting::Keyed
    }

    /// Removes the keys that no other process needs from the snapshots of a chunk. Any peer may write to bin 0.
    pub fn take_own_keys(self, plan: &Plan, chunk: &Chunk, states: &mut OperatorStates) -> OperatorStates {
        let take = |(node, state): (&NodeId, &mut OperatorState)| {
            let is_own = |bin: &u8| *bin > 0 && self.is_local(peer(*bin, self.peers()));
            let (bins, shared) = std::mem::take(&mut state.bins).into_iter().partition(|(bin, _)| is_own(bin));
            state.bins = shared;
            let spilled = std::mem::take(&mut state.spilled);
            (*node, OperatorState { common: Vec::new(), bins, edit: Default::default(), spilled, ..*state })
        };
        let is_own =
            |node: NodeId| self.has_own_keys(plan, node) && !outlives_input(&plan.nodes[node as usize].op, chunk);
        states.iter_mut().filter(|(node, _)| is_own(**node)).map(take).collect()
    }

    /// Selects what this process restores of the states of a checkpoint.
    pub fn states_of_process(self, plan: &Plan, states: &OperatorStates) -> OperatorStates {
        let select = |(node, state): (&u32, &OperatorState)| {
            let compares_records = matches!(&plan.nodes[*node as usize].op, Op::Distinct { by, .. } if by.is_empty());
            let take = route::input_routing(&plan.nodes[*node as usize], &[], self);
            let is_own = |bin: u8| match take {
                // Old records may belong to other bins by now.
                InputRouting::Keyed if compares_records => true,
                InputRouting::Keyed => self.is_local(peer(bin, self.peers())),
                InputRouting::PerProcess => peer(bin, self.processes) == self.process,
                InputRouting::Broadcast => true,
                InputRouting::InPlace | InputRouting::Single => self.process == 0,
            };
            let bins = state.bins.iter().filter(|(bin, _)| is_own(**bin)).map(|(bin, bytes)| (*bin, bytes.clone()));
            // A copy takes no snapshots, so it must not track changes for the next one.
            let since = state.since.filter(|_| take != InputRouting::Broadcast || self.process == 0);
            let common = state.common.clone();
            let edit = state.edit.clone();
            let spilled = if (0..=u8::MAX).any(is_own) { state.spilled.clone() } else { Default::default() };
            (*node, OperatorState { common, bins: bins.collect(), since, edit, spilled, ..*state })
        };
        states.iter().map(select).collect()
    }
}
