//! `merge`: the union of its inputs by position. A record is emitted once if any branch on its input accepts it.

use crate::batch::whole::Whole;
use crate::batch::{Chunk, Rows};
use crate::column::{Column, Prim};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use crate::order::arrival_order::ArrivalOrder;
use rarog_plan::plan::{Branch, Op, Plan, result_producers};
use std::collections::BTreeMap;
use std::sync::Arc;

struct MergeInput {
    port: usize,
    /// The condition of each branch of this input, and its [`Branch::marks`].
    branches: Vec<(Option<Kernel>, Vec<u32>)>,
    columns: Vec<Option<u32>>,
    /// Whether the rows keep [`Rows::released`], by which a downstream time window recognizes window results.
    keeps_windows: bool,
}

pub struct Merge {
    entries: Vec<MergeInput>,
    arrival_order: Arc<ArrivalOrder>,
    /// Whether a reader needs whole records. If so, they are also built for closed inputs.
    whole: bool,
}

impl Merge {
    /// One entry per input that the branches name.
    pub fn new(branches: &[Branch], context: &OperatorContext) -> Merge {
        let mut entries: Vec<MergeInput> = Vec::new();
        let nodes = &context.plan().nodes;
        let precedes_window = nodes[context.node as usize..].iter().any(|node| node.op.is_time_window());
        for branch in branches {
            let port = branch.input as usize;
            let condition = branch.condition.as_ref().map(|expr| context.kernel(expr, context.input_layout(port)));
            let known = entries.iter().position(|entry| entry.port == port);
            let index = known.unwrap_or_else(|| {
                entries.push(MergeInput {
                    port,
                    branches: Vec::new(),
                    columns: branch.columns.clone(),
                    keeps_windows: precedes_window && !result_producers(nodes, context.node().inputs[port]).is_empty(),
                });
                entries.len() - 1
            });
            entries[index].branches.push((condition, branch.marks.clone()));
        }
        Merge { entries, arrival_order: context.arrival_order(), whole: is_whole(context.plan(), context.node) }
    }
}

/// Returns whether a node's records can have fields beyond its columns.
fn is_open(plan: &Plan, node: u32) -> bool {
    plan.layouts[plan.nodes[node as usize].layout as usize].open
}

/// Returns whether a node's rows carry whole records.
fn is_whole(plan: &Plan, node: u32) -> bool {
    let mut open = vec![node];
    let mut seen = vec![false; plan.nodes.len()];
    while let Some(node) = open.pop() {
        let at = &plan.nodes[node as usize];
        if !is_open(plan, node) || std::mem::replace(&mut seen[node as usize], true) {
            continue;
        }
        match &at.op {
            Op::Input(input) if plan.inputs[*input as usize].whole => return true,
            Op::Process { .. } | Op::Late { .. } => return true,
            op if op.column_sources().is_some_and(|columns| columns.whole.is_some()) => return true,
            Op::Lookup(_) | Op::Changes(_) | Op::Enrich(_) | Op::Score(_) | Op::Remember(_) | Op::Alarm(_) => {}
            Op::Join(join) if join.whole => return true,
            Op::Sequence(sequence) if sequence.whole => return true,
            // Its inputs differ in which nulls they output.
            Op::Merge(_) if at.inputs.iter().all(|input| !is_open(plan, *input)) => return true,
            // These build new records instead of forwarding their inputs.
            Op::Join(_) | Op::Sequence(_) => {}
            _ => open.extend(&at.inputs),
        }
    }
    false
}

impl MergeInput {
    fn enter(&mut self, chunk: &Chunk, rows: Rows, context: &OperatorContext) -> Option<Rows> {
        let mut passed = vec![false; rows.len()];
        let mut marks: BTreeMap<u32, Vec<bool>> = BTreeMap::new();
        for (condition, columns) in &mut self.branches {
            let selected = condition.as_mut().map(|condition| {
                let selected = condition.select(&rows);
                context.limit_hits(chunk, &rows, &condition.limit_hits());
                selected
            });
            let set = |flags: &mut Vec<bool>| match &selected {
                Some(selected) => {
                    for row in selected {
                        flags[*row as usize] = true;
                    }
                }
                None => flags.fill(true),
            };
            set(&mut passed);
            for column in columns {
                set(marks.entry(*column).or_insert_with(|| vec![false; rows.len()]));
            }
        }
        let selected: Vec<u32> = (0..rows.len() as u32).filter(|&row| passed[row as usize]).collect();
        let rows = rows.select(&selected)?;
        let mut columns: Vec<Column> = self
            .columns
            .iter()
            .map(|column| column.map_or(Column::Null(rows.len()), |index| rows.columns[index as usize].clone()))
            .collect();
        for (column, flags) in marks {
            columns[column as usize] = Column::Bool(Prim { values: Arc::new(flags), valid: None }).take(&selected);
        }
        Some(Rows { columns, released: rows.released.filter(|_| self.keeps_windows), ..rows })
    }
}

impl StatelessOperator for Merge {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let mut parts: Vec<Option<Rows>> = (0..ports.len()).map(|_| None).collect();
        for entry in &mut self.entries {
            let rows = ports[entry.port].take().map(|rows| match &rows.whole {
                None if self.whole => {
                    let whole = Whole::of_columns(&rows, context.input_layout(entry.port));
                    Rows { whole: Some(whole), ..rows }
                }
                _ => rows,
            });
            parts[entry.port] = rows.and_then(|rows| entry.enter(chunk, rows, context));
        }
        let ranked = parts.iter().flatten().any(|part| part.rank.is_some());
        let ranked = |port: usize| {
            let rows = self.arrival_order.ranked(port, parts[port].take()?, ranked);
            Some(context.through_port(port, rows))
        };
        Rows::in_order(self.arrival_order.ports().into_iter().filter_map(ranked).collect())
    }
}
