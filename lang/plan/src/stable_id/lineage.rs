//! Matches operators across edits that change their stable ids but leave their state usable: a changed `where`, or
//! other items in an aggregate.
//!
//! Invariant: if two lineage ids are equal, the operators have the same state format apart from their accumulators.

use super::{IdTable, IdText, StableId, hash_text, stable_ids};
use crate::describe::{ExprNames, input_layout};
use crate::plan::{Aggregate, Expr, Node, NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

/// Identifies the state of a window, aggregate or `.remember` across such edits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lineage {
    /// Like the stable id, but without conditions and aggregate calls, and with the names of the streams.
    id: StableId,
    /// A hash of the conditions that its records have passed.
    conditions: StableId,
    /// The id and description of each accumulator, in the order in which they are stored.
    accumulators: Vec<(StableId, String)>,
    /// The items that read several accumulators.
    combined: Vec<(String, BTreeSet<usize>)>,
}

pub type OperatorIdentity = (StableId, Option<Lineage>);

/// Returns the identity of each node of a plan.
pub fn identities(plan: &Plan) -> Vec<OperatorIdentity> {
    let mut known = IdTable { plan, is_loose: true, nodes: Vec::new(), columns: Vec::new() };
    let mut conditions = Vec::<StableId>::new();
    let mut lineages = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let condition = known.condition(node);
        let mut passed: Vec<StableId> = node.inputs.iter().map(|input| conditions[*input as usize]).collect();
        passed.extend(condition);
        conditions.push(if let [only] = passed[..] { only } else { hash_text(&format!("{passed:?}")) });
        let only_observes = node.op.is_sink() || matches!(node.op, Op::Print(_) | Op::Log { .. });
        let same =
            if condition.is_some() || only_observes { Some(node.inputs[0]) } else { known.redundant_filter_input(id) };
        known.nodes.push(same.map_or_else(|| known.content(id), |input| known.nodes[input as usize]));
        known.columns.push(known.columns_of(id));
        lineages.push(known.lineage(id, conditions[id as usize]));
    }
    stable_ids(plan).into_iter().zip(lineages).collect()
}

impl IdTable<'_> {
    /// Returns a hash of the condition if the node is a user-written filter.
    fn condition(&self, node: &Node) -> Option<StableId> {
        let Op::Filter(condition) = &node.op else { return None };
        if self.plan.filters_table_records(node) || self.plan.kept_subscriptions(node).is_some() {
            return None;
        }
        let mut text = self.begin(&node.inputs);
        text.expr(condition, 0);
        Some(text.finish())
    }

    fn lineage(&self, id: NodeId, conditions: StableId) -> Option<Lineage> {
        let node = &self.plan.nodes[id as usize];
        let aggregate = match &node.op {
            Op::Window { aggregate, .. } => aggregate.as_ref(),
            Op::AggregateRunning { aggregate, .. } => Some(aggregate),
            Op::Remember(_) | Op::Reorder { .. } => None,
            _ => return None,
        };
        let id = hash_text(&format!("{} {}", self.plan.streams[node.stream as usize].name, self.nodes[id as usize]));
        let mut lineage = Lineage { id, conditions, accumulators: Vec::new(), combined: Vec::new() };
        let Some(aggregate) = aggregate else { return Some(lineage) };
        let names = ExprNames { plan: self.plan, layout: input_layout(self.plan, node), aggregate: None, parts: None };
        let (calls, call_accumulators) = aggregate.accumulators();
        for call in calls {
            let mut text = self.begin(&node.inputs);
            text.add(&call.function.accumulator());
            text.exprs(&call.argument, 0);
            lineage.accumulators.push((text.finish(), names.aggregate_call(call)));
        }
        for (column, item) in self.plan.layouts[node.layout as usize].columns.iter().zip(&aggregate.items) {
            let read: BTreeSet<usize> = calls_of(item).into_iter().map(|call| call_accumulators[call]).collect();
            lineage.combined.extend((read.len() > 1).then(|| (column.name.to_string(), read)));
        }
        Some(lineage)
    }
}

fn calls_of(item: &Expr) -> Vec<usize> {
    let calls = RefCell::new(Vec::new());
    item.map(&|part| {
        calls.borrow_mut().extend(if let Expr::Aggregate(call) = part { Some(*call as usize) } else { None });
        None
    });
    calls.into_inner()
}

impl IdText<'_> {
    /// Adds an item of an aggregate with only the calls that it reads.
    pub(super) fn item(&mut self, item: &Expr, aggregate: &Aggregate) {
        for call in calls_of(item).into_iter().map(|call| &aggregate.calls[call]) {
            self.add(&call.function);
            self.exprs(&call.argument, 0);
        }
        self.expr(&item.map(&|part| matches!(part, Expr::Aggregate(_)).then_some(Expr::Aggregate(0))), 0);
    }
}

/// How an operator inherits the state of an earlier one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inheritance {
    /// The index of the earlier operator.
    pub from: usize,
    /// For each accumulator its index in the stored state. `None` if the accumulators are unchanged.
    pub accumulators: Option<Vec<Option<u32>>>,
    /// User-facing notes on how the inherited state differs from what the new operator would have collected.
    pub notes: Vec<String>,
    /// The calls whose state is lost.
    pub dropped: Vec<String>,
}

/// Returns which of the old operators each new one takes its state from. Unchanged operators are matched first.
pub fn inherit(old: &[OperatorIdentity], new: &[OperatorIdentity]) -> Vec<Option<Inheritance>> {
    let by_id: HashMap<StableId, usize> = old.iter().zip(0..).map(|((id, _), index)| (*id, index)).collect();
    let lineages = old.iter().enumerate().filter_map(|(index, (_, lineage))| Some((index, lineage.as_ref()?)));
    let by_lineage: HashMap<StableId, (usize, &Lineage)> = lineages.map(|found| (found.1.id, found)).collect();
    let related = |(_, lineage): &OperatorIdentity| {
        let lineage = lineage.as_ref()?;
        let (from, before) = by_lineage.get(&lineage.id)?;
        lineage.inherit(*from, before)
    };
    // The ids of identical operators depend on their order, so an edit to one of them renames the others.
    let in_place =
        |of: &OperatorIdentity| related(of).filter(|found| found.notes.is_empty() && found.dropped.is_empty());
    let same =
        |(id, _): &OperatorIdentity| by_id.get(id).map(|from| Inheritance { from: *from, ..Inheritance::default() });
    let mut found = vec![None; new.len()];
    let mut is_taken = vec![false; old.len()];
    for pass in [&in_place as &dyn Fn(&OperatorIdentity) -> Option<Inheritance>, &same, &related] {
        for (identity, found) in new.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
            *found = pass(identity).filter(|found| !std::mem::replace(&mut is_taken[found.from], true));
        }
    }
    found
}

impl Lineage {
    /// Returns `None` if none of the accumulators is kept.
    fn inherit(&self, from: usize, old: &Lineage) -> Option<Inheritance> {
        let position = |of: &Lineage, id: &StableId| of.accumulators.iter().position(|(other, _)| other == id);
        let positions: Vec<Option<u32>> =
            self.accumulators.iter().map(|(id, _)| Some(position(old, id)? as u32)).collect();
        if !old.accumulators.is_empty() && positions.iter().all(Option::is_none) {
            return None;
        }
        let mut notes = Vec::new();
        if self.conditions != old.conditions {
            notes.push("the kept values were collected under the old condition".to_string());
        }
        let added = self.accumulators.iter().zip(&positions).filter(|(_, position)| position.is_none());
        notes.extend(added.map(|((_, call), _)| format!("{call} is new and covers only later records")));
        for (item, read) in &self.combined {
            if read.iter().any(|of| positions[*of].is_some()) && read.iter().any(|of| positions[*of].is_none()) {
                notes.push(format!("{item} mixes kept and new values"));
            }
        }
        let dropped = old.accumulators.iter().filter(|(id, _)| position(self, id).is_none());
        let dropped: Vec<String> = dropped.map(|(_, call)| call.clone()).collect();
        let is_same = dropped.is_empty() && positions.iter().zip(0..).all(|(position, index)| *position == Some(index));
        Some(Inheritance { from, accumulators: (!is_same).then_some(positions), notes, dropped })
    }
}
