//! Decides which nodes are fused into one timely operator: chains in which each node is the only reader of the previous
//! one (a filter, its projection, its output). Timely's overhead per operator and chunk costs as much as filtering
//! hundreds of rows.
//!
//! ```text
//! input ─┬─► filter ► project ► emit        two chains that read one input
//!        └─► filter ► window ► project ► emit
//! ```

use crate::clock::ClockMode;
use crate::clock::keys::side_inputs::{SideInput, side_inputs};
use rarog_plan::plan::{NodeId, Op, Plan};

/// The readers of each node.
pub struct Readers {
    of: Vec<Vec<NodeId>>,
    pub side_inputs: Vec<Vec<SideInput>>,
}

impl Readers {
    /// The readers of a plan's nodes.
    pub fn of(plan: &Plan, mode: ClockMode) -> Readers {
        let mut readers = vec![Vec::new(); plan.nodes.len()];
        for (id, node) in (0..).zip(&plan.nodes) {
            for &input in &node.inputs {
                readers[input as usize].push(id);
            }
        }
        let side_inputs = (0..plan.nodes.len() as NodeId).map(|id| side_inputs(plan, id, mode)).collect();
        Readers { of: readers, side_inputs }
    }

    /// Returns whether a node has no readers.
    pub fn is_leaf(&self, id: NodeId) -> bool {
        self.of[id as usize].is_empty()
    }

    /// Returns the rules that read a node: each is a filter and the stateless nodes that follow it in a line, up to a leaf.
    pub fn rules(&self, plan: &Plan, id: NodeId) -> Vec<Vec<NodeId>> {
        let op = |node: &NodeId| &plan.nodes[*node as usize].op;
        let is_by_row = |op: &Op| {
            op.is_sink()
                || matches!(op, Op::Filter(_) | Op::Project { .. } | Op::Retype(_) | Op::Print(_) | Op::Log { .. })
        };
        let line = |filter: &NodeId| {
            let only_reader =
                |node: &NodeId| if let [reader] = self.of[*node as usize][..] { Some(reader) } else { None };
            std::iter::successors(Some(*filter), only_reader).take_while(|node| is_by_row(op(node))).collect()
        };
        let filters = self.of[id as usize].iter().filter(|reader| matches!(op(reader), Op::Filter(_)));
        filters.map(line).filter(|line: &Vec<NodeId>| line.last().is_some_and(|last| self.is_leaf(*last))).collect()
    }

    /// Returns the node that can be fused after this one: its only reader, if that has no other input.
    pub fn next(&self, plan: &Plan, id: NodeId) -> Option<NodeId> {
        let [reader] = self.of[id as usize][..] else { return None };
        let node = &plan.nodes[reader as usize];
        let alone = node.inputs.len() == 1 && !matches!(node.op, Op::Late { .. } | Op::Enrich(_));
        let has_side_edge = !self.side_inputs[reader as usize].is_empty()
            || plan.key_clock(id).is_some() && self.side_inputs.iter().flatten().any(|of| *of == SideInput::Front(id));
        (alone && !has_side_edge && !plan.nodes[id as usize].op.is_sink()).then_some(reader)
    }
}
