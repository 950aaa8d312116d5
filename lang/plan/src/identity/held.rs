//! Describes what each kind of operator holds.

use super::definitions::{Definitions, steps};
use super::needs::{self, FieldNeed, calls_of};
use super::remembered::RememberedItems;
use super::{Definition, HeldField, HeldValue, IdentityRules, StateIdentity, define};
use crate::describe::{ExprNames, input_layout};
use crate::plan::{
    Aggregate, AggregateCall, ColumnSource, Expr, Join, LookupWait, Node, NodeId, Op, Plan, Reach, Remember, Sequence,
    SequenceSummary, Table, TableField, Window,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the identity of a node with state. `needs` has the need for each column of each node.
pub(super) fn identity(known: &Definitions, number: NodeId, needs: &[Vec<FieldNeed>]) -> StateIdentity {
    let outputs = &needs[number as usize][..];
    let node = known.node(number);
    let results = known.records(number);
    let shape = define!(own_shape(known, number), time(known, number));
    let conditions = match &node.op {
        Op::Table(_) | Op::Changes(_) | Op::Timer { .. } | Op::Lookup(_) => Definition::default(),
        Op::Sequence(sequence) => define!(
            Vec::from_iter(known.inputs(node).map(|input| input.conditions)),
            known.step_conditions(node, sequence)
        ),
        Op::Join(_) => define!(Vec::from_iter(known.inputs(node).map(|input| input.conditions))),
        _ => known.input(node, 0).conditions,
    };
    let durations = node.op.durations().into_iter().map(|(name, ns)| (name.into(), ns)).collect();
    let mut identity = StateIdentity { shape, conditions, durations, ..StateIdentity::default() };
    let of_inputs = || needs::of_inputs(known.plan, node, outputs);
    match &node.op {
        Op::Window { aggregate: Some(aggregate), .. } | Op::AggregateRunning { aggregate, .. } => {
            add_accumulators(&mut identity, known, node, aggregate);
        }
        Op::Remember(remember) => identity.values = remembered(known, node, remember),
        Op::Window { aggregate: None, .. } | Op::Reorder { .. } => identity.fields = fields(known, node, 0, outputs),
        Op::Lookup(lookup) if lookup.wait == LookupWait::Watermark => {
            identity.fields = fields(known, node, 0, &of_inputs()[0]);
        }
        // Its records wait only while a table loads.
        Op::Lookup(_) => identity.fields = fields(known, node, 0, &[]),
        // Its conditions were tested when the record arrived.
        Op::Alarm(_) => {
            let mut passed = vec![FieldNeed::Unused; known.input(node, 0).columns.len()];
            for (column, need) in (0..).zip(outputs) {
                if let Some(input) = node.op.passed_column(column) {
                    passed[input as usize] = (*need).max(passed[input as usize]);
                }
            }
            identity.fields = fields(known, node, 0, &passed);
        }
        Op::Table(table) if is_fed_by_stream(known.plan, number, table) => {
            identity.fields = row_fields(known, number, table, needs);
        }
        Op::Join(join) => identity.fields = joined_fields(known, node, join, outputs),
        Op::Sequence(sequence) => identity.fields = captured_fields(known, node, sequence, outputs),
        _ => {}
    }
    let values = Vec::from_iter(identity.values.iter().map(|value| value.definition));
    let reaches = identity.values.iter().flat_map(|value| value.reach).map(|of| (of.duration, of.records, of.carries));
    identity.definition = define!(shape, results.conditions, results.sources, values, Vec::from_iter(reaches));
    let gaps = Vec::from_iter(calls(&node.op).filter_map(|call| call.held_parts()?.2));
    if !gaps.is_empty() && known.rules == IdentityRules::Current {
        identity.definition = define!(identity.definition, gaps);
    }
    identity
}

fn calls(op: &Op) -> impl Iterator<Item = &AggregateCall> {
    let (aggregated, trailing) = match op {
        Op::Window { aggregate: Some(of), .. } | Op::AggregateRunning { aggregate: of, .. } => (&of.calls[..], &[][..]),
        Op::Remember(remember) => (&[][..], &remember.trailing[..]),
        _ => Default::default(),
    };
    aggregated.iter().chain(trailing.iter().map(|of| &of.call))
}

/// Returns another shape whose state a node can continue with: that of its window without `empty:`.
pub(super) fn former_shape(known: &Definitions, number: NodeId) -> Option<Definition> {
    match &known.node(number).op {
        Op::Window { aggregate: Some(aggregate), allowed_lateness, empty: Some(_), .. } if aggregate.holds_values() => {
            let own = define!(known.records(number).kind, false, allowed_lateness, None::<i64>, Some(true));
            Some(define!(own, time(known, number)))
        }
        _ => None,
    }
}

/// Defines the kind, event types, keys and window size of an operator, and whatever else the format of its state depends on.
fn own_shape(known: &Definitions, number: NodeId) -> Definition {
    let node = known.node(number);
    let results = known.records(number).kind;
    match &node.op {
        Op::Timer { interval, initial_delay, .. } => define!(results, interval, initial_delay),
        Op::Window { window, aggregate, allowed_lateness, empty, .. } => {
            let has_max = matches!(window, Window::LimitedSession { .. });
            define!(results, has_max, allowed_lateness, empty, aggregate.as_ref().map(Aggregate::holds_values))
        }
        Op::AggregateRunning { aggregate, .. } => define!(results, aggregate.holds_values()),
        Op::Distinct { by, within, corrected, .. } => {
            let values =
                if by.is_empty() { known.all_over(node, 0, [&Expr::Record]) } else { known.all_over(node, 0, by) };
            define!("distinct", results, values, within.is_some(), corrected)
        }
        Op::Table(table) if is_fed_by_stream(known.plan, number, table) => {
            define!(results, known.all_over(node, 0, table.key.iter().map(|part| &part.value)))
        }
        Op::Limit(count) => define!("limit", results, count),
        Op::KeyedLimit { n, key } => define!("limit", results, n, known.key(node, key)),
        Op::Join(join) => {
            let sides = join.equalities.iter().flatten().map(|(_, value)| matches!(value, Expr::Column(_)));
            define!(results, join.kind, Vec::from_iter(sides))
        }
        Op::Sequence(sequence) => {
            let inputs = Vec::from_iter(known.inputs(node).map(|input| input.kind));
            let key = sequence.key.iter().flat_map(|key| key.values.iter().enumerate());
            let key = Vec::from_iter(key.map(|(port, value)| known.over(node, port, value)));
            define!(results, inputs, key, steps(sequence), summary(known, node, sequence))
        }
        Op::Lookup(lookup) => {
            define!("lookup", results, known.input(node, 1).kind, lookup.search, known.all_over(node, 0, &lookup.key))
        }
        Op::Remember(remember) => define!("remember", results, known.key(node, &remember.key)),
        Op::Reorder { key } => define!("reorder", results, known.key(node, key)),
        Op::Clocks(_) => define!("clocks", results),
        _ => results,
    }
}

/// Defines the times in an operator's state.
fn time(known: &Definitions, number: NodeId) -> Option<Definition> {
    let node = known.node(number);
    // A `.remember` can get a `.ttl` later.
    if !node.op.uses_watermark() && !matches!(node.op, Op::Remember(_)) {
        return None;
    }
    let clock_key = known.plan.declared_key_clock(number).map(|(_, clock)| {
        Vec::from_iter(
            clock.key.iter().take(node.inputs.len()).enumerate().map(|(port, key)| known.over(node, port, key)),
        )
    });
    Some(define!(known.records(number).time, clock_key))
}

/// A summary counts over runs that it no longer has, so it depends on all that has selected them.
fn summary(known: &Definitions, node: &Node, sequence: &Sequence) -> Option<Definition> {
    let own = match sequence.summary.as_ref()? {
        SequenceSummary::Trends(trends) => {
            let extremes = Vec::from_iter((0..trends.measures.len()).map(|measure| trends.has_extremes(measure)));
            define!(known.measures(node, sequence), extremes, known.slots(node, sequence))
        }
        SequenceSummary::Forecast(forecast) => define!(forecast.horizon, forecast.max_depth),
    };
    let limits = Vec::from_iter(node.op.durations().into_iter().map(|(_, ns)| ns));
    Some(define!(own, known.step_conditions(node, sequence), limits))
}

fn add_accumulators(identity: &mut StateIdentity, known: &Definitions, node: &Node, aggregate: &Aggregate) {
    let names = ExprNames { plan: known.plan, layout: input_layout(known.plan, node), aggregate: None, parts: None };
    let (calls, accumulators) = aggregate.accumulators();
    for call in calls {
        let definition = define!(call.function.accumulator(), known.all_over(node, 0, &known.argument(call)));
        identity.values.push(HeldValue { definition, text: names.aggregate_call(call), reach: None });
    }
    for (column, item) in known.layout(node).columns.iter().zip(&aggregate.items) {
        let read = BTreeSet::from_iter(calls_of(item).into_iter().map(|call| accumulators[call]));
        if read.len() > 1 {
            identity.combined.push((column.name.to_string(), read));
        }
    }
}

/// Returns the arguments of `prev`, and then those of the trailing aggregates.
fn remembered(known: &Definitions, node: &Node, remember: &Remember) -> Vec<HeldValue> {
    let layout = input_layout(known.plan, node);
    let names = ExprNames { plan: known.plan, layout, aggregate: None, parts: Some(node) };
    let items = RememberedItems::of(known, node, remember);
    let mut values = Vec::new();
    for argument in &remember.previous {
        let definition = define!("prev", items.value(argument));
        values.push(HeldValue { definition, text: format!("prev({})", names.expr(argument)), reach: None });
    }
    for argument in remember.retained() {
        let calls = Vec::from_iter(remember.trailing.iter().filter(|of| of.call.argument == *argument));
        let definition = define!("over", known.argument(&calls[0].call).map(|argument| items.value(&argument)));
        let text = Vec::from_iter(calls.iter().map(|call| names.trailing(call))).join(", ");
        values.push(HeldValue { definition, text, reach: Some(Reach::of(calls)) });
    }
    values
}

/// Returns whether the rows of a table come from a stream, so that they cannot be loaded again.
fn is_fed_by_stream(plan: &Plan, node: NodeId, table: &Table) -> bool {
    let has_source = |input: u32| {
        plan.subscriptions.iter().any(|of| of.table.is_some() && of.event == plan.inputs[input as usize].event)
    };
    !table.is_view && !plan.input_of_table(node).is_some_and(has_source)
}

fn row_fields(known: &Definitions, number: NodeId, table: &Table, needs: &[Vec<FieldNeed>]) -> Vec<HeldField> {
    let mut tested = BTreeSet::new();
    for (reader, needs) in
        known.plan.nodes.iter().zip(needs).filter(|(reader, _)| reader.inputs.get(1) == Some(&number))
    {
        let Op::Lookup(lookup) = &reader.op else { continue };
        let in_residual = BTreeSet::from_iter(lookup.residual.iter().flat_map(Expr::columns));
        for (column, source) in (0..).zip(&lookup.columns.sources) {
            if let ColumnSource::Field(_, name) = source
                && (needs[column as usize] >= FieldNeed::Condition || in_residual.contains(&column))
            {
                tested.insert(name);
            }
        }
    }
    let field = |TableField { name, value, .. }: &TableField| {
        let definition = known.over(known.node(number), 0, value);
        let need = if tested.contains(name) { FieldNeed::Condition } else { FieldNeed::Output };
        HeldField { part: 0, alias: None, name: name.clone(), definition, as_int: known.as_int(definition), need }
    };
    table.fields.iter().map(field).collect()
}

/// Returns all columns of an input. Those beyond `needs` are unused.
fn fields(known: &Definitions, node: &Node, port: usize, needs: &[FieldNeed]) -> Vec<HeldField> {
    let columns = known.layout(known.node(node.inputs[port])).columns.iter().zip(&known.input(node, port).columns);
    let needs = needs.iter().copied().chain(std::iter::repeat(FieldNeed::Unused));
    let mut fields = Vec::new();
    for ((column, definition), need) in columns.zip(needs) {
        fields.push(HeldField {
            as_int: None,
            part: port as u32,
            alias: None,
            name: column.name.clone(),
            definition: *definition,
            need,
        });
    }
    fields
}

/// Returns the highest need for each captured field.
fn captures(node: &Node, outputs: &[FieldNeed]) -> BTreeMap<(u32, Option<u32>), FieldNeed> {
    let mut highest = BTreeMap::new();
    for (part, column, need) in needs::of_captures(&node.op, outputs) {
        let known = highest.entry((part, column)).or_insert(need);
        *known = need.max(*known);
    }
    highest
}

fn whole_record(part: u32, alias: &Arc<str>, need: FieldNeed) -> HeldField {
    let alias = Some(alias.clone());
    HeldField { part, alias, name: HeldField::WHOLE.into(), definition: define!("record"), as_int: None, need }
}

fn joined_fields(known: &Definitions, node: &Node, join: &Join, outputs: &[FieldNeed]) -> Vec<HeldField> {
    let mut needs = captures(node, outputs);
    for (input, value) in join.equalities.iter().flatten() {
        if let Expr::Column(column) = value {
            needs.insert((*input, Some(*column)), FieldNeed::Condition);
        }
    }
    for input in (0..).take(if join.whole { join.names.len() } else { 0 }) {
        needs.entry((input, None)).or_insert(FieldNeed::Output);
    }
    let field = |((part, column), need): ((u32, Option<u32>), FieldNeed)| {
        let alias = &join.names[part as usize];
        let Some(column) = column else { return whole_record(part, alias, need) };
        let name = known.layout(known.node(node.inputs[part as usize])).columns[column as usize].name.clone();
        let definition = known.input(node, part as usize).columns[column as usize];
        HeldField { part, alias: Some(alias.clone()), name, definition, as_int: None, need }
    };
    needs.into_iter().map(field).collect()
}

fn captured_fields(known: &Definitions, node: &Node, sequence: &Sequence, outputs: &[FieldNeed]) -> Vec<HeldField> {
    let needs = captures(node, outputs);
    // An absence would hold although its event has come.
    let need = |slot: u32, column: Option<u32>| match needs.get(&(slot, column)) {
        Some(FieldNeed::Condition) => FieldNeed::State,
        _ => FieldNeed::Output,
    };
    // A record that waits for the watermark is exempt from conditions on fields that it lacks, but it must find its runs.
    let mut all = Vec::new();
    for port in 0..node.inputs.len() {
        let mut needs = vec![FieldNeed::Unused; known.input(node, port).columns.len()];
        let equalities = sequence.events().filter(|event| event.input as usize == port).flat_map(|of| &of.equalities);
        for column in equalities.flat_map(|(own, _)| own.columns()) {
            needs[column as usize] = FieldNeed::Condition;
        }
        all.extend(fields(known, node, port, &needs));
    }
    for ((index, slot), definitions) in (0..).zip(&sequence.slots).zip(known.slots(node, sequence)) {
        let part = node.inputs.len() as u32 + index;
        for ((number, column), definition) in (0..).zip(&slot.columns).zip(definitions) {
            let alias = Some(slot.name.clone());
            all.push(HeldField {
                part,
                alias,
                name: column.name.clone(),
                definition,
                as_int: None,
                need: need(index, Some(number)),
            });
        }
        if slot.whole {
            all.push(whole_record(part, &slot.name, need(index, None)));
        }
    }
    all
}
