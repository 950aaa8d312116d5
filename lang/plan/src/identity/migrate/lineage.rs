//! The lineages of 0.3.0 to 0.5.0, by which those releases matched operators whose ids an edit had changed.

use super::ids::{IdForm, IdTable, IdText, ids, stable_ids};
use crate::describe::{ExprNames, input_layout};
use crate::identity::StableId;
use crate::identity::frozen::{ExprText, encoded};
use crate::identity::needs::calls_of;
use crate::plan::{
    Aggregate, AggregateCall, Capture, Element, Expr, Node, NodeId, Op, Plan, Reach, Remember, Sequence, SequenceEvent,
};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lineage {
    /// Like the id, but without conditions and aggregate calls, and with the names of the streams.
    pub(super) id: StableId,
    /// The id that 0.3.0 gave it, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    released_id: Option<StableId>,
    /// A hash of the conditions that its records have passed.
    pub(super) conditions: StableId,
    /// The id and description of each accumulator, in the order in which they are stored.
    pub(super) accumulators: Vec<(StableId, String)>,
    /// For the accumulators of trailing aggregates, how far back their records are retained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) reaches: Vec<(StableId, Reach)>,
    /// The names of the fields that it stores. They are only read from a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fields: Option<Vec<(String, bool)>>,
    /// Its undelayed and relaxed [forms](IdForm), where they differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    relaxed: Vec<Lineage>,
}

pub type EarlierIdentity = (StableId, Option<Lineage>);

/// Returns the identity of each node of a plan.
pub fn identities(plan: &Plan) -> Vec<EarlierIdentity> {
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
    let mut conditions = Vec::<StableId>::new();
    let mut lineages = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let condition = known.condition(node);
        let inputs = if matches!(node.op, Op::Alarm(_)) { node.record_inputs() } else { &node.inputs };
        let mut passed: Vec<StableId> = inputs.iter().map(|input| conditions[*input as usize]).collect();
        passed.extend(condition);
        conditions.push(if let [only] = passed[..] { only } else { StableId::of_text(&encoded(&passed)) });
        let only_observes = node.op.is_sink() || matches!(node.op, Op::Print(_) | Op::Log { .. });
        let same = if condition.is_some() || only_observes { Some(node.inputs[0]) } else { known.ignored_input(id) };
        known.nodes.push(same.map_or_else(|| known.content(id), |input| known.nodes[input as usize]));
        known.columns.push(known.columns_of(id));
        let mut lineage = known.lineage(id, conditions[id as usize]);
        if lineage.is_none() && node.op.has_state() {
            // It survives only what the form leaves out.
            let id = StableId::of_text(&format!(
                "strict {} {}",
                plan.streams[node.stream as usize].name, strict[id as usize]
            ));
            lineage = Some(Lineage::new(id, id));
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

    fn lineage(&self, id: NodeId, conditions: StableId) -> Option<Lineage> {
        let node = &self.plan.nodes[id as usize];
        let aggregate = match &node.op {
            Op::Window { aggregate, .. } => aggregate.as_ref(),
            Op::AggregateRunning { aggregate, .. } => Some(aggregate),
            Op::Remember(_) | Op::Reorder { .. } | Op::Alarm(_) => None,
            Op::Sequence(sequence) if sequence.summary.is_none() => None,
            _ => return None,
        };
        let content = if self.is_ignored_reorder(id) { self.content(id) } else { self.nodes[id as usize] };
        let id = StableId::of_text(&format!("{} {content}", self.plan.streams[node.stream as usize].name));
        let mut lineage = Lineage::new(id, conditions);
        if let Op::Remember(remember) = &node.op {
            self.add_remembered(&mut lineage, node, remember);
        }
        let Some(aggregate) = aggregate else { return Some(lineage) };
        let names = ExprNames { plan: self.plan, layout: input_layout(self.plan, node), aggregate: None, parts: None };
        for call in aggregate.accumulators().0 {
            let mut text = self.begin(&node.inputs);
            text.add(&call.function.accumulator());
            text.exprs(&call.argument, 0);
            lineage.accumulators.push((text.finish(), names.aggregate_call(call)));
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

/// The stored operator whose state a new one gets.
#[derive(Clone, Copy)]
pub(super) struct Predecessor<'l> {
    pub from: usize,
    /// The stored lineage and the new one that have matched. `None` if the ids have.
    pub lineages: Option<(&'l Lineage, &'l Lineage)>,
}

/// Returns the predecessor of each new operator. Unchanged operators are matched first.
pub(super) fn predecessors<'l>(old: &'l [EarlierIdentity], new: &'l [EarlierIdentity]) -> Vec<Option<Predecessor<'l>>> {
    let by_id: HashMap<StableId, usize> = old.iter().zip(0..).map(|((id, _), index)| (*id, index)).collect();
    let lineages = old.iter().enumerate().filter_map(|(index, (_, lineage))| Some((index, lineage.as_ref()?)));
    let forms = lineages.clone().flat_map(|(index, lineage)| lineage.forms().map(move |form| (form.id, (index, form))));
    let by_form: HashMap<StableId, (usize, &Lineage)> = forms.collect();
    let by_lineage: HashMap<StableId, (usize, &Lineage)> = lineages.map(|found| (found.1.id, found)).collect();
    let pair = |&(from, before): &(usize, &'l Lineage), now| Predecessor { from, lineages: Some((before, now)) };
    let related = |(_, lineage): &'l EarlierIdentity| {
        let now = lineage.as_ref()?;
        Some(pair(by_lineage.get(&now.id).or_else(|| by_lineage.get(&now.released_id?))?, now))
    };
    // The ids of identical operators depend on their order, so an edit to one of them renames the others.
    let in_place = |operator: &'l EarlierIdentity| {
        let found = related(operator)?;
        let (before, now) = found.lineages?;
        let ids = |of: &'l Lineage| of.accumulators.iter().map(|(id, _)| id);
        (before.conditions == now.conditions && before.reaches == now.reaches && ids(before).eq(ids(now)))
            .then_some(found)
    };
    let same = |(id, _): &'l EarlierIdentity| Some(Predecessor { from: *by_id.get(id)?, lineages: None });
    let relaxed = |(_, lineage): &'l EarlierIdentity| {
        lineage.as_ref()?.forms().find_map(|form| Some(pair(by_form.get(&form.id)?, form)))
    };
    let mut found = vec![None; new.len()];
    let mut is_taken = vec![false; old.len()];
    for pass in [&in_place as &dyn Fn(&'l EarlierIdentity) -> Option<Predecessor<'l>>, &same, &related, &relaxed] {
        for (identity, found) in new.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
            *found = pass(identity).filter(|found| !std::mem::replace(&mut is_taken[found.from], true));
        }
    }
    found
}

impl Lineage {
    fn new(id: StableId, conditions: StableId) -> Lineage {
        let (accumulators, reaches, relaxed) = Default::default();
        Lineage { id, released_id: None, conditions, accumulators, reaches, fields: None, relaxed }
    }

    fn forms(&self) -> impl Iterator<Item = &Lineage> {
        std::iter::once(self).chain(&self.relaxed)
    }
}
