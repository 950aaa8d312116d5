//! The peers of a computation, and which state each of its processes holds.

use super::route::{self, InputRouting};
use crate::snapshot::{OperatorState, OperatorStates, peer};
use rarog_plan::plan::Plan;

/// Every process has the same number of threads. Peers are numbered process by process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLayout {
    /// The index of this process.
    pub process: usize,
    pub processes: usize,
    pub threads: usize,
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

    /// Selects what this process restores of the states of a checkpoint.
    pub fn states_of_process(self, plan: &Plan, states: &OperatorStates) -> OperatorStates {
        let select = |(node, state): (&u32, &OperatorState)| {
            let take = route::input_routing(&plan.nodes[*node as usize], &[], self);
            let is_own = |bin: u8| match take {
                // Every peer keeps the clocks of all keys.
                InputRouting::Keyed => plan.key_clock(*node).is_some() || self.is_local(peer(bin, self.peers())),
                InputRouting::PerProcess => peer(bin, self.processes) == self.process,
                InputRouting::Replicated => true,
                InputRouting::InPlace | InputRouting::Single => self.process == 0,
            };
            let bins = state.bins.iter().filter(|(bin, _)| is_own(**bin)).map(|(bin, bytes)| (*bin, bytes.clone()));
            // A copy takes no snapshots, so it must not track changes for the next one.
            let since = state.since.filter(|_| take != InputRouting::Replicated || self.process == 0);
            let common = state.common.clone();
            let accumulators = state.accumulators.clone();
            (*node, OperatorState { common, bins: bins.collect(), since, accumulators, ..*state })
        };
        states.iter().map(select).collect()
    }
}
