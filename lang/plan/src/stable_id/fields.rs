//! Which stored fields decide what happens to a record downstream. After an edit, a field that was not stored is null,
//! which is acceptable only if it is merely output.

use crate::describe::input_layout;
use crate::plan::{Capture, Expr, Key, Node, NodeId, Op, Plan, Remember};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Returns, for each node, the output columns on which a later condition or key depends.
pub(super) fn tested_columns(plan: &Plan) -> Vec<BTreeSet<u32>> {
    let mut tested = vec![BTreeSet::new(); plan.nodes.len()];
    for (id, node) in plan.nodes.iter().enumerate().rev() {
        for (port, input) in (0..).zip(&node.inputs) {
            let all = || (0..plan.layouts[plan.nodes[*input as usize].layout as usize].columns.len() as u32).collect();
            let read = tested_inputs(plan, node, port, &tested[id]).unwrap_or_else(all);
            tested[*input as usize].extend(read);
        }
    }
    tested
}

/// Returns the tested columns of a port, given those of the output. `None` stands for all.
fn tested_inputs(plan: &Plan, node: &Node, port: u32, outputs: &BTreeSet<u32>) -> Option<Vec<u32>> {
    let of_keys = |keys: &[Key]| keys.iter().flat_map(|key| key.value.columns()).collect::<Vec<u32>>();
    let passed = || outputs.iter().copied().collect::<Vec<u32>>();
    Some(match &node.op {
        Op::Filter(condition) => [condition.columns(), passed()].concat(),
        Op::Project { items, .. } => {
            outputs.iter().flat_map(|of| items.get(*of as usize)).flat_map(Expr::columns).collect()
        }
        Op::Window { key, aggregate: Some(aggregate), .. } | Op::AggregateRunning { key, aggregate } => {
            let arguments = aggregate.calls.iter().flat_map(|call| &call.argument).filter(|_| !outputs.is_empty());
            arguments.flat_map(Expr::columns).chain(of_keys(key)).collect()
        }
        Op::Reorder { key } => [of_keys(key), passed()].concat(),
        Op::Remember(remember) => {
            let columns = &plan.layouts[node.layout as usize].columns;
            let is_tested =
                |name| outputs.iter().any(|output| columns.get(*output as usize).is_some_and(|of| of.name == name));
            let items = remember.items.iter().filter(|(name, _)| is_tested(name.clone())).map(|(_, item)| item);
            let passed = outputs.iter().filter_map(|output| node.op.passed_column(*output));
            item_columns(remember, items.collect()).into_iter().chain(passed).chain(of_keys(&remember.key)).collect()
        }
        Op::Sequence(sequence) if outputs.is_empty() && sequence.captured_reads().is_empty() => {
            let conditions = sequence.events().filter(|event| event.input == port).flat_map(|event| event.conditions());
            let keys = sequence.key.iter().map(|key| key.values[port as usize].clone());
            conditions.chain(keys).flat_map(|expr| expr.columns()).collect()
        }
        Op::Retype(_) | Op::Limit(_) | Op::Print(_) | Op::Log { .. } => passed(),
        op if op.is_sink() => passed(),
        _ => return None,
    })
}

/// Returns the input columns that items of a `.remember` read, also through other items, `prev` and aggregates.
fn item_columns<'r>(remember: &'r Remember, items: Vec<&'r Expr>) -> Vec<u32> {
    let open = RefCell::new(items);
    let seen = RefCell::new(BTreeSet::new());
    let mut columns = Vec::new();
    let next = || open.borrow_mut().pop();
    while let Some(expr) = next() {
        columns.extend(expr.columns());
        expr.map(&|part| {
            if let Expr::Of(of, index) = *part
                && seen.borrow_mut().insert((of, index))
            {
                let index = index as usize;
                open.borrow_mut().extend(match of {
                    Remember::ITEMS => Some(&remember.items[index].1),
                    Remember::PREVIOUS => Some(&remember.previous[index]),
                    _ => remember.trailing[index].call.argument.as_ref(),
                });
            }
            None
        });
    }
    columns
}

/// Adds the slot and column of each captured field that an expression reads.
fn captured_fields(expr: &Expr, found: &RefCell<BTreeSet<(u32, u32)>>) {
    use Capture::{Aggregate, At, First, Last, Previous};
    expr.map(&|part| {
        match part {
            Expr::Of(slot, column)
            | Expr::Captured(slot, First(column) | Last(column) | Previous(column) | At(column, _)) => {
                found.borrow_mut().insert((*slot, *column));
            }
            Expr::Captured(_, Aggregate(call)) => captured_fields(call.argument.as_ref()?, found),
            _ => {}
        }
        None
    });
}

/// Returns the fields that an operator stores, each with whether it is tested, given its tested output columns.
pub(super) fn stored_fields(plan: &Plan, id: NodeId, tested: &BTreeSet<u32>) -> Option<Vec<(String, bool)>> {
    let node = &plan.nodes[id as usize];
    let mut fields = Vec::new();
    match &node.op {
        Op::Sequence(sequence) => {
            let found = RefCell::default();
            for item in tested.iter().flat_map(|column| sequence.items.get(*column as usize)) {
                captured_fields(item, &found);
            }
            for (index, slot) in (0..).zip(&sequence.slots) {
                for (column, of) in (0..).zip(&slot.columns) {
                    fields.push((format!("{}.{}", slot.name, of.name), found.borrow().contains(&(index, column))));
                }
            }
        }
        Op::Reorder { .. } => {
            let columns = (0..).zip(&input_layout(plan, node)?.columns);
            fields.extend(columns.map(|(column, of)| (of.name.to_string(), tested.contains(&column))));
        }
        Op::Join(join) => {
            let keys = join.equalities.iter().flatten().filter_map(|(input, value)| match value {
                Expr::Column(column) => Some((*input, *column)),
                _ => None,
            });
            let found = RefCell::new(keys.collect());
            for item in join.items.iter().chain(&join.residual) {
                captured_fields(item, &found);
            }
            for (input, column) in found.into_inner() {
                let layout = &plan.layouts[plan.nodes[node.inputs[input as usize] as usize].layout as usize];
                // Dropping the records of a join would lose more than a null field does.
                fields
                    .push((format!("{}.{}", join.names[input as usize], layout.columns[column as usize].name), false));
            }
        }
        _ => return None,
    }
    Some(fields)
}
