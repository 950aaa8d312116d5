//! Traces a column back to the expressions that compute it.

use super::{ColumnSource, Expr, NodeId, Op, Plan};
use crate::value::Value;
use std::collections::HashSet;

/// Stands for a row of a table's change, which is null before an insertion and after a removal.
static TOMBSTONE: Expr = Expr::Const(Value::Null);

/// Returns the expressions that compute a column of a node, before the operators that only pass it on, with their nodes.
pub fn definitions(plan: &Plan, node: NodeId, column: u32) -> Vec<(NodeId, &Expr)> {
    let mut found = Vec::new();
    let mut visited = HashSet::new();
    let mut open = vec![(node, column)];
    while let Some((id, column)) = open.pop() {
        if !visited.insert((id, column)) {
            continue;
        }
        let node = &plan.nodes[id as usize];
        let Some(&input) = node.inputs.first() else { continue };
        let index = column as usize;
        match (&node.op, node.op.column_sources().and_then(|of| of.sources.get(index))) {
            (_, Some(ColumnSource::Input(column))) => open.push((input, *column)),
            (Op::Remember(remember), Some(ColumnSource::Item(item))) => {
                found.push((id, &remember.items[*item as usize].1))
            }
            (Op::Changes(_), Some(ColumnSource::Row(_))) => found.push((id, &TOMBSTONE)),
            (Op::Project { items, .. }, _) => match items.get(index) {
                Some(Expr::Column(column)) => open.push((input, *column)),
                item => found.extend(item.map(|item| (id, item))),
            },
            (Op::Merge(branches), _) => {
                for branch in branches {
                    let column = branch.columns.get(index).copied().flatten();
                    open.extend(column.map(|column| (node.inputs[branch.input as usize], column)));
                }
            }
            (
                Op::Window { aggregate: Some(aggregate), .. }
                | Op::AggregateReleased { aggregate, .. }
                | Op::AggregateRunning { aggregate, .. },
                _,
            ) => found.extend(aggregate.items.get(index).map(|item| (id, item))),
            _ if plan.nodes[input as usize].layout == node.layout => open.push((input, column)),
            _ => {}
        }
    }
    found
}
