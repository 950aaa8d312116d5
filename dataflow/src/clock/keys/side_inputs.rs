//! The edges on which an operator learns about the clocks of keys. Their ports follow those of its plan node.
//!
//! ```text
//!  input ─► filter ─► window (per key) ─► window (all keys)
//!    └─── Ticks ───────┘      └──── Front ────┘
//!
//!  input ─► filter ─► window (all keys)
//!    └─► clocks ─ Front ─┘
//! ```

use crate::clock::{ClockMode, InputMode};
use rarog_plan::plan::{Expr, InputId, NodeId, Op, Plan};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideInput {
    /// The keys and times of an input that it does not read directly. Each peer gets those of its own keys.
    Ticks(KeyColumn),
    /// Those of all keys, for the [time of a file](super::file_time).
    AllTicks(KeyColumn),
    /// The [`Front`](super::front::Front) of an operator with per-key clocks.
    Front(NodeId),
}

/// A column of an input that has the key of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    pub input: InputId,
    pub column: u32,
}

impl KeyColumn {
    /// Returns the port at which a node reads it directly.
    pub fn port(self, plan: &Plan, node: NodeId) -> Option<usize> {
        let (_, operator) = plan.key_clock(node)?;
        let mut ports = plan.nodes[node as usize].record_inputs().iter().zip(&operator.key);
        ports.position(|(input, key)| {
            plan.nodes[*input as usize].op == Op::Input(self.input) && *key == Expr::Column(self.column)
        })
    }
}

pub fn key_columns(plan: &Plan, clock: usize) -> impl Iterator<Item = KeyColumn> + Clone {
    plan.key_clocks[clock].columns.iter().map(|&(input, column)| KeyColumn { input, column })
}

pub fn side_inputs(plan: &Plan, node: NodeId, mode: ClockMode) -> Vec<SideInput> {
    let Some((clock, _)) = plan.key_clock(node) else {
        return plan.awaited_operators(node).into_iter().map(SideInput::Front).collect();
    };
    let may_be_file = |of: KeyColumn| {
        let event = &plan.inputs[of.input as usize].event;
        let own = plan.subscriptions.iter().filter(|from| from.event == *event);
        own.map(|from| &*plan.connectors[from.connector as usize].kind).all(|kind| matches!(kind, "file" | "stdin"))
    };
    let columns = key_columns(plan, clock);
    let mut inputs: Vec<_> = columns.clone().filter(|of| of.port(plan, node).is_none()).map(SideInput::Ticks).collect();
    if mode.input != InputMode::Live || columns.clone().all(may_be_file) {
        inputs.extend(columns.map(SideInput::AllTicks));
    }
    inputs
}

/// Returns whether the results of a node can include corrections that no `.allowed_lateness` has announced.
pub fn reads_corrections(plan: &Plan, node: NodeId) -> bool {
    if plan.key_clocks.is_empty() {
        return false;
    }
    let upstream = plan.upstream(node);
    let op = |id: &NodeId| &plan.nodes[*id as usize].op;
    let is_window = |op: &Op| matches!(op, Op::Window { .. }) || op.produces_window_results();
    upstream.iter().any(|id| is_window(op(id)) && plan.key_clock(*id).is_some())
        && !upstream.iter().any(|id| matches!(op(id), Op::Window { allowed_lateness: 1.., .. }))
}
