//! Matches operators across edits that change their stable ids but leave their state usable: a changed `where`, other
//! items in an aggregate or `.remember`, other fields read from a sequence's matches, another `out_of_order` or `idle`, or
//! an edited `.from`.
//!
//! Invariant: if two lineage ids are equal, the operators have the same state format apart from their accumulators.

use super::fields::{stored_fields, tested_columns};
use super::frozen::{ExprText, encoded};
use super::{IdForm, ids};
use super::{IdTable, IdText, StableId, hash_text, stable_ids};
use crate::describe::{ExprNames, input_layout};
use crate::plan::{
    Aggregate, AggregateCall, Capture, Element, Expr, Node, NodeId, Op, Plan, Reach, Remember, Sequence, SequenceEvent,
};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

/// Identifies the state of an operator across such edits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lineage {
    /// Like the stable id, but without conditions and aggregate calls, and with the names of the streams.
    id: StableId,
    /// The id that 0.3.0 gave it, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    released_id: Option<StableId>,
    /// A hash of the conditions that its records have passed.
    conditions: StableId,
    /// The id and description of each accumulator, in the order in which they are stored.
    accumulators: Vec<(StableId, String)>,
    /// For the accumulators of trailing aggregates, how far back their records are retained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reaches: Vec<(StableId, Reach)>,
    /// The items that read several accumulators.
    combined: Vec<(String, BTreeSet<usize>)>,
    /// The fields of the records that it stores, each with whether a later condition or key depends on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<(String, bool)>>,
    /// Its undelayed and relaxed [forms](IdForm), where they differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    relaxed: Vec<Lineage>,
}

pub type OperatorIdentity = (StableId, Option<Lineage>);

/// Returns the identity of each node of a plan.
pub fn identities(plan: &Plan) -> Vec<OperatorIdentity> {
    let mut lineages = lineages(plan, IdForm::Exact);
    if plan.nodes.iter().any(|node| matches!(node.op, Op::Remember(_) | Op::Sequence(_))) {
        for (lineage, released) in lineages.iter_mut().zip(self::lineages(plan, IdForm::Released)) {
            if let Some((lineage, released)) = lineage.as_mut().zip(released) {
                lineage.released_id = Some(released.id).filter(|id| *id != lineage.id);
            }
        }
    }
    for form in [IdForm::Undelayed, IdForm::Relaxed] {
        for (lineage, relaxed) in lineages.iter_mut().zip(self::lineages(plan, form)) {
            if let Some((lineage, relaxed)) = lineage.as_mut().zip(relaxed)
                && lineage.forms().all(|known| known.id != relaxed.id)
            {
                lineage.relaxed.push(relaxed);
            }
        }
    }
    stable_ids(plan).into_iter().zip(lineages).collect()
}

fn lineages(plan: &Plan, form: IdForm) -> Vec<Option<Lineage>> {
    let mut known = IdTable { plan, is_loose: true, form, nodes: Vec::new(), columns: Vec::new() };
    let strict = ids(plan, form);
    let tested = tested_columns(plan);
    let mut conditions = Vec::<StableId>::new();
    let mut lineages = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let condition = known.condition(node);
        let inputs = if matches!(node.op, Op::Alarm(_)) { node.record_inputs() } else { &node.inputs };
        let mut passed: Vec<StableId> = inputs.iter().map(|input| conditions[*input as usize]).collect();
        passed.extend(condition);
        conditions.push(if let [only] = passed[..] { only } else { hash_text(&encoded(&passed)) });
        let only_observes = node.op.is_sink() || matches!(node.op, Op::Print(_) | Op::Log { .. });
        let same = if condition.is_some() || only_observes { Some(node.inputs[0]) } else { known.ignored_input(id) };
        known.nodes.push(same.map_or_else(|| known.content(id), |input| known.nodes[input as usize]));
        known.columns.push(known.columns_of(id));
        let mut lineage = known.lineage(id, conditions[id as usize], &tested[id as usize]);
        if lineage.is_none() && node.op.has_state() {
            let is_join = matches!(node.op, Op::Join(_));
            let fields = if is_join { stored_fields(plan, id, &tested[id as usize]) } else { None };
            // It survives only what the form leaves out.
            let id = hash_text(&format!("strict {} {}", plan.streams[node.stream as usize].name, strict[id as usize]));
            lineage = Some(Lineage { fields, ..Lineage::new(id, id) });
        }
        lineages.push(lineage);
    }
    lineages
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

    fn lineage(&self, id: NodeId, conditions: StableId, tested: &BTreeSet<u32>) -> Option<Lineage> {
        let node = &self.plan.nodes[id as usize];
        let aggregate = match &node.op {
            Op::Window { aggregate, .. } => aggregate.as_ref(),
            Op::AggregateRunning { aggregate, .. } => Some(aggregate),
            Op::Remember(_) | Op::Reorder { .. } | Op::Alarm(_) => None,
            Op::Sequence(sequence) if sequence.summary.is_none() => None,
            _ => return None,
        };
        let fields = stored_fields(self.plan, id, tested);
        let content = if self.is_ignored_reorder(id) { self.content(id) } else { self.nodes[id as usize] };
        let id = hash_text(&format!("{} {content}", self.plan.streams[node.stream as usize].name));
        let mut lineage = Lineage { fields, ..Lineage::new(id, conditions) };
        if let Op::Remember(remember) = &node.op {
            self.add_remembered(&mut lineage, node, remember);
        }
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

    /// Adds the arguments of `prev`, then those of the trailing aggregates, as accumulators. Items are identified by their names and types.
    fn add_remembered(&self, lineage: &mut Lineage, node: &Node, remember: &Remember) {
        let columns = &self.plan.layouts[node.layout as usize].columns;
        let item = |part: &Expr| {
            let item = match part {
                Expr::Of(Remember::ITEMS, item) => item,
                // The text identifies a nested `prev` or aggregate.
                Expr::Of(..) => return Some(Expr::Of(Remember::PREVIOUS, 0)),
                _ => return None,
            };
            let name = &remember.items[*item as usize].0;
            let ty = columns.iter().find(|column| column.name == *name).map(|column| &column.ty);
            Some(Expr::Const(Value::Str(format!("item {name} {}", encoded(&ty)).into())))
        };
        let names =
            ExprNames { plan: self.plan, layout: input_layout(self.plan, node), aggregate: None, parts: Some(node) };
        let frozen = ExprText { plan: self.plan, node };
        for previous in &remember.previous {
            let mut text = self.begin(&node.inputs);
            text.expr(&previous.map(&item), 0);
            text.add(&format!("prev({})", frozen.of(previous)));
            lineage.accumulators.push((text.finish(), format!("prev({})", names.expr(previous))));
        }
        for argument in remember.retained() {
            let mut text = self.begin(&node.inputs);
            text.exprs(&argument.as_ref().map(|argument| argument.map(&item)), 0);
            text.add(&("over", argument.as_ref().map(|argument| frozen.of(argument))));
            let id = text.finish();
            let calls = || remember.trailing.iter().filter(|of| of.call.argument == *argument);
            lineage.accumulators.push((id, calls().map(|call| names.trailing(call)).collect::<Vec<_>>().join(", ")));
            lineage.reaches.push((id, Reach::of(calls())));
        }
    }
}

/// Returns a sequence whose conditions name the captured fields, and whose slots have none.
pub(super) fn without_fields(sequence: &Sequence) -> Sequence {
    let mut loose = Sequence { whole: false, ..sequence.clone() };
    for slot in &mut loose.slots {
        (slot.columns, slot.whole) = (Vec::new(), false);
    }
    let steps = loose.alternatives.iter_mut().flatten().flat_map(|element| match element {
        Element::Event(event) | Element::Absence(event) => std::slice::from_mut(event),
        Element::And(events) | Element::Or(events) => &mut events[..],
    });
    for event in steps.chain(&mut loose.nots).chain(&mut loose.untils) {
        let conditions = event.conditions().iter().map(|condition| with_field_names(condition, sequence)).collect();
        let (filter, equalities, monotone) = Default::default();
        *event =
            SequenceEvent { condition: Some(Expr::Array(conditions)), filter, equalities, monotone, ..event.clone() };
    }
    loose
}

fn with_field_names(expr: &Expr, sequence: &Sequence) -> Expr {
    let named = |expr: &Expr| with_field_names(expr, sequence);
    expr.map(&|part| {
        let (slot, column, capture) = match part {
            Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column)) => (slot, column, Capture::Last(0)),
            Expr::Captured(slot, Capture::First(column)) => (slot, column, Capture::First(0)),
            Expr::Captured(slot, Capture::Previous(column)) => (slot, column, Capture::Previous(0)),
            Expr::Captured(slot, Capture::At(column, at)) => (slot, column, Capture::At(0, named(at).into())),
            Expr::Captured(slot, Capture::Aggregate(call)) => {
                let call = AggregateCall { function: call.function, argument: call.argument.as_ref().map(named) };
                return Some(Expr::Captured(*slot, Capture::Aggregate(call.into())));
            }
            _ => return None,
        };
        let column = &sequence.slots[*slot as usize].columns[*column as usize];
        Some(Expr::Map(vec![(column.name.clone(), Expr::Captured(*slot, capture))]))
    })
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
    let forms = lineages.clone().flat_map(|(index, lineage)| lineage.forms().map(move |form| (form.id, (index, form))));
    let by_form: HashMap<StableId, (usize, &Lineage)> = forms.collect();
    let relaxed = |(_, lineage): &OperatorIdentity| {
        lineage
            .as_ref()?
            .forms()
            .find_map(|form| by_form.get(&form.id).and_then(|(from, old)| form.inherit(*from, old)))
    };
    let by_lineage: HashMap<StableId, (usize, &Lineage)> = lineages.map(|found| (found.1.id, found)).collect();
    let related = |(_, lineage): &OperatorIdentity| {
        let lineage = lineage.as_ref()?;
        let (from, before) = by_lineage.get(&lineage.id).or_else(|| by_lineage.get(&lineage.released_id?))?;
        lineage.inherit(*from, before)
    };
    // The ids of identical operators depend on their order, so an edit to one of them renames the others.
    let in_place =
        |of: &OperatorIdentity| related(of).filter(|found| found.notes.is_empty() && found.dropped.is_empty());
    let same =
        |(id, _): &OperatorIdentity| by_id.get(id).map(|from| Inheritance { from: *from, ..Inheritance::default() });
    let mut found = vec![None; new.len()];
    let mut is_taken = vec![false; old.len()];
    for pass in [&in_place as &dyn Fn(&OperatorIdentity) -> Option<Inheritance>, &same, &related, &relaxed] {
        for (identity, found) in new.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
            *found = pass(identity).filter(|found| !std::mem::replace(&mut is_taken[found.from], true));
        }
    }
    for ((_, lineage), found) in new.iter().zip(&mut found) {
        if let Some((lineage, found)) = lineage.as_ref().zip(found.as_mut()) {
            lineage.report_new_fields(old[found.from].1.as_ref(), found);
        }
    }
    found
}

impl Lineage {
    fn new(id: StableId, conditions: StableId) -> Lineage {
        let (accumulators, reaches, combined, relaxed) = Default::default();
        Lineage { id, released_id: None, conditions, accumulators, reaches, combined, fields: None, relaxed }
    }

    fn forms(&self) -> impl Iterator<Item = &Lineage> {
        std::iter::once(self).chain(&self.relaxed)
    }
    fn new_fields<'l>(&'l self, old: &'l Lineage) -> impl Iterator<Item = &'l (String, bool)> {
        let is_new = |name: &String| old.fields.as_ref().is_some_and(|old| old.iter().all(|(known, _)| known != name));
        self.fields.iter().flatten().filter(move |(name, _)| is_new(name))
    }

    fn report_new_fields(&self, old: Option<&Lineage>, found: &mut Inheritance) {
        for (name, is_needed) in old.into_iter().flat_map(|old| self.new_fields(old)) {
            if *is_needed {
                found.dropped.push(format!("{name} of the records that wait for the watermark, which was not stored"));
            } else {
                found.notes.push(format!("{name} was not stored, and is null in the kept records"));
            }
        }
    }

    /// Returns `None` if none of the accumulators is kept, or if a condition needs a field that was not stored.
    fn inherit(&self, from: usize, old: &Lineage) -> Option<Inheritance> {
        if self.new_fields(old).any(|(_, is_needed)| *is_needed) {
            return None;
        }
        if old.id != self.id && old.accumulators.is_empty() {
            // Version 0.3.0 did not list the values of a `.remember`, whose items are then unchanged.
            return Some(Inheritance { from, ..Inheritance::default() });
        }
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
        let is_longer = |id: &StableId| {
            let reach = |of: &Lineage| Some(of.reaches.iter().find(|(other, _)| other == id)?.1);
            reach(self).zip(reach(old)).is_some_and(|(new, old)| new.exceeds(old))
        };
        let longer = self.accumulators.iter().filter(|(id, _)| is_longer(id));
        notes.extend(longer.map(|(_, call)| format!("{call} is incomplete at first: fewer records were retained")));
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
