//! Where a node runs and how its inputs get there.
//!
//! Stateless operators run where their input is, keyed ones on all peers after an exchange by key, and global ones on
//! peer 0. With several processes, each has a copy of every table and looks up its own rows in it.

use super::PeerLayout;
use rarog_plan::plan::{Distribution, Expr, Node, NodeId, Op, Plan};

/// Which peers hold the rows of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// The peer that decoded the chunk.
    Local,
    /// Partitioned across all peers.
    All,
    /// Peer 0.
    One,
    /// Partitioned across the first peers of all processes.
    PerProcess,
    /// Copied to the first peer of every process.
    Broadcast,
}

impl Spread {
    /// Envelopes per chunk that one consumer peer gets when all of an output goes to it.
    pub fn senders(self, layout: PeerLayout) -> usize {
        match self {
            Spread::All => layout.peers(),
            Spread::PerProcess => layout.processes,
            Spread::Local | Spread::One | Spread::Broadcast => 1,
        }
    }

    /// The peers of this process that have a batch of every chunk.
    pub fn local_senders(self, layout: PeerLayout) -> usize {
        match self {
            Spread::Local => 0,
            Spread::All => layout.threads,
            Spread::One => usize::from(layout.process == 0),
            Spread::PerProcess | Spread::Broadcast => 1,
        }
    }
}

/// How a node's inputs are routed. All modes but `InPlace` deliver chunks in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputRouting {
    /// Rows stay on their peer.
    InPlace,
    /// By the hash of the key.
    Keyed,
    /// Everything at peer 0.
    Single,
    /// Rows go to the first peer of their current process.
    PerProcess,
    /// Everything at the first peer of every process.
    Broadcast,
}

impl InputRouting {
    /// The distance between the peers that get chunks.
    fn stride(self, layout: PeerLayout) -> usize {
        match self {
            InputRouting::InPlace | InputRouting::Keyed => 1,
            InputRouting::Single => layout.peers(),
            InputRouting::PerProcess | InputRouting::Broadcast => layout.threads,
        }
    }

    /// The peers that get chunks.
    pub fn peers(self, layout: PeerLayout) -> impl Iterator<Item = usize> {
        (0..layout.peers()).step_by(self.stride(layout))
    }

    pub fn runs_at(self, peer: usize, layout: PeerLayout) -> bool {
        peer.is_multiple_of(self.stride(layout))
    }

    /// The index of a peer among those that divide the operator's state by bins, and their number.
    pub fn sharing(self, peer: usize, layout: PeerLayout) -> (usize, usize) {
        match self {
            InputRouting::Keyed => (peer, layout.peers()),
            InputRouting::PerProcess => (layout.process, layout.processes),
            InputRouting::InPlace | InputRouting::Single | InputRouting::Broadcast => (0, 1),
        }
    }

    /// Returns whether an input port reads the local copy of a broadcast node.
    pub fn reads_copy(self, op: &Op, port: usize) -> bool {
        self == InputRouting::Broadcast || matches!((op, port), (Op::Lookup(_), 1))
    }
}

/// Returns whether every process runs an operator on all of its input.
pub fn is_broadcast(op: &Op) -> bool {
    matches!(op, Op::Table(_) | Op::View(_) | Op::Changes(_))
}

/// Chooses the routing for a node, given the distribution of its inputs.
pub fn input_routing(node: &Node, inputs: &[Spread], layout: PeerLayout) -> InputRouting {
    let is_split = |spread: &Spread| matches!(spread, Spread::All | Spread::PerProcess);
    let is_distributed = layout.processes > 1;
    match node.op.properties().distribution {
        _ if is_distributed && is_broadcast(&node.op) => InputRouting::Broadcast,
        _ if is_distributed && matches!(node.op, Op::Lookup(_) | Op::Enrich(_)) => InputRouting::PerProcess,
        Distribution::ByKey(_) => InputRouting::Keyed,
        Distribution::Single => InputRouting::Single,
        Distribution::WholeChunks if inputs.iter().any(|spread| *spread != inputs[0] || is_split(spread)) => {
            if is_distributed {
                InputRouting::PerProcess
            } else {
                InputRouting::Single
            }
        }
        Distribution::WholeChunks | Distribution::Anywhere => InputRouting::InPlace,
    }
}

/// Returns the exchange key of a node's input. Equal keys from all inputs go to the same peer.
pub fn key(plan: &Plan, node: NodeId, port: usize) -> Vec<Expr> {
    if let Some((_, operator)) = plan.declared_key_clock(node) {
        return vec![operator.key[port].clone()];
    }
    match plan.nodes[node as usize].op.properties().distribution {
        Distribution::ByKey(key) => key.of_input(port),
        Distribution::Anywhere | Distribution::WholeChunks | Distribution::Single => Vec::new(),
    }
}

/// Returns the distribution of a node's output.
pub fn spread(routing: InputRouting, inputs: &[Spread]) -> Spread {
    match routing {
        InputRouting::InPlace => inputs.first().copied().unwrap_or(Spread::Local),
        InputRouting::Keyed => Spread::All,
        InputRouting::Single => Spread::One,
        InputRouting::PerProcess => Spread::PerProcess,
        InputRouting::Broadcast => Spread::Broadcast,
    }
}
