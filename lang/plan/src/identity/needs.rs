//! What each column is needed for. That decides what happens if held records lack it after an edit.

use crate::plan::{
    Aggregate, AlertPart, Capture, Expr, Key, Node, NodeId, Op, Plan, Remember, Sequence, SequenceEvent, TopicPart,
    Window,
};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum FieldNeed {
    /// The operator can do without it, or only other streams read it.
    #[serde(rename = "none")]
    Unused,
    #[serde(rename = "output")]
    Output,
    /// A condition or key depends on it.
    #[serde(rename = "condition")]
    Condition,
    /// Without it, the operator's state would give wrong results.
    #[serde(rename = "state")]
    State,
}

use FieldNeed::{Condition, Output, Unused};

/// Returns the need for each column of each node.
pub(super) fn of_columns(plan: &Plan) -> Vec<Vec<FieldNeed>> {
    let width = |node: &Node| plan.layouts[node.layout as usize].columns.len();
    let mut needs = Vec::from_iter(plan.nodes.iter().map(|node| vec![Unused; width(node)]));
    for (number, node) in plan.nodes.iter().enumerate().rev() {
        let reader = if let Op::Late { .. } = node.op { &plan.nodes[node.inputs[0] as usize] } else { node };
        for (input, of_input) in reader.inputs.iter().zip(of_inputs(plan, node, &needs[number])) {
            for (need, more) in needs[*input as usize].iter_mut().zip(of_input) {
                *need = more.max(*need);
            }
        }
    }
    needs
}

/// Returns what a node needs of the columns of its inputs, given the needs for its own.
pub(super) fn of_inputs(plan: &Plan, node: &Node, outputs: &[FieldNeed]) -> Vec<Vec<FieldNeed>> {
    let reader = if let Op::Late { .. } = node.op { &plan.nodes[node.inputs[0] as usize] } else { node };
    let unused = |input: &NodeId| vec![Unused; plan.layouts[plan.nodes[*input as usize].layout as usize].columns.len()];
    let mut needs = InputNeeds { plan, inputs: &reader.inputs, ports: reader.inputs.iter().map(unused).collect() };
    needs.add_node(node, outputs);
    needs.ports
}

/// Returns the columns of slots or joined inputs that an expression reads. `None` is the record as a map.
pub(super) fn captured_fields(expr: &Expr) -> BTreeSet<(u32, Option<u32>)> {
    use Capture::{Aggregate, At, First, Last, Previous, Record, Records};
    let found = RefCell::new(BTreeSet::new());
    expr.map(&|part| {
        let mut found = found.borrow_mut();
        match part {
            Expr::Of(slot, column) | Expr::Captured(slot, First(column) | Last(column) | Previous(column)) => {
                found.insert((*slot, Some(*column)));
            }
            Expr::Captured(slot, At(column, index)) => {
                found.insert((*slot, Some(*column)));
                found.extend(captured_fields(index));
            }
            Expr::Captured(slot, Record | Records) => _ = found.insert((*slot, None)),
            Expr::Captured(_, Aggregate(call)) => found.extend(call.argument.iter().flat_map(captured_fields)),
            _ => {}
        }
        None
    });
    found.into_inner()
}

/// Returns the needs for the captured fields of a join or sequence. Some occur several times.
pub(super) fn of_captures(op: &Op, outputs: &[FieldNeed]) -> Vec<(u32, Option<u32>, FieldNeed)> {
    let (items, conditions) = match op {
        Op::Join(join) => (&join.items, Vec::from_iter(join.residual.clone())),
        Op::Sequence(sequence) => (&sequence.items, sequence.events().flat_map(SequenceEvent::conditions).collect()),
        _ => return Vec::new(),
    };
    let exprs = items.iter().zip(outputs.iter().copied()).chain(conditions.iter().map(|of| (of, Condition)));
    let of_expr = |(expr, need)| captured_fields(expr).into_iter().map(move |(part, column)| (part, column, need));
    exprs.flat_map(of_expr).collect()
}

/// Returns the calls that an item of an aggregate reads.
pub(super) fn calls_of(item: &Expr) -> Vec<usize> {
    let calls = RefCell::new(Vec::new());
    item.map(&|part| {
        if let Expr::Aggregate(call) = part {
            calls.borrow_mut().push(*call as usize);
        }
        None
    });
    calls.into_inner()
}

struct InputNeeds<'p> {
    plan: &'p Plan,
    inputs: &'p [NodeId],
    ports: Vec<Vec<FieldNeed>>,
}

impl InputNeeds<'_> {
    fn column(&mut self, port: usize, column: u32, need: FieldNeed) {
        if let Some(known) = self.ports[port].get_mut(column as usize) {
            *known = need.max(*known);
        }
    }

    /// An open record is read from its map instead of its columns.
    fn record(&mut self, port: usize, need: FieldNeed) {
        let layout = &self.plan.layouts[self.plan.nodes[self.inputs[port] as usize].layout as usize];
        for (index, _) in (0..).zip(&layout.columns).filter(|(_, column)| !column.hidden && !layout.open) {
            self.column(port, index, need);
        }
    }

    fn exprs<'e>(&mut self, port: usize, exprs: impl IntoIterator<Item = &'e Expr>, need: FieldNeed) {
        for expr in exprs {
            for column in expr.columns() {
                self.column(port, column, need);
            }
            if expr.reads_record() {
                self.record(port, need);
            }
        }
    }

    fn key(&mut self, key: &[Key]) {
        self.exprs(0, key.iter().map(|part| &part.value), Condition);
    }

    /// `columns` has the input column of each output column.
    fn pass(&mut self, port: usize, columns: impl IntoIterator<Item = Option<u32>>, outputs: &[FieldNeed]) {
        for (column, need) in columns.into_iter().zip(outputs) {
            if let Some(column) = column {
                self.column(port, column, *need);
            }
        }
    }

    fn items(&mut self, items: &[Expr], outputs: &[FieldNeed]) {
        for (item, need) in items.iter().zip(outputs) {
            self.exprs(0, [item], *need);
        }
    }

    fn aggregate(&mut self, key: &[Key], aggregate: &Aggregate, outputs: &[FieldNeed]) {
        self.key(key);
        self.exprs(0, aggregate.calls.iter().flat_map(|call| &call.argument), Output);
        for (item, need) in aggregate.items.iter().zip(outputs) {
            self.exprs(0, calls_of(item).into_iter().flat_map(|call| &aggregate.calls[call].argument), *need);
        }
    }

    /// Follows the items of a `.remember` through other items, `prev` and trailing aggregates.
    fn remember(&mut self, remember: &Remember, outputs: &[FieldNeed]) {
        self.key(&remember.key);
        self.exprs(0, remember.expressions(), Output);
        let is_tested = |(_, need): &(_, &FieldNeed)| **need >= Condition;
        let tested =
            remember.columns.sources.iter().zip(outputs).filter(is_tested).filter_map(|(source, _)| match source {
                crate::plan::ColumnSource::Item(item) => Some(&remember.items[*item as usize].1),
                _ => None,
            });
        let mut open = Vec::from_iter(tested);
        let mut seen = BTreeSet::new();
        while let Some(expr) = open.pop() {
            self.exprs(0, [expr], Condition);
            for (part, index) in captured_fields(expr).into_iter().filter(|read| seen.insert(*read)) {
                let index = index.unwrap_or_default() as usize;
                open.extend(match part {
                    Remember::ITEMS => Some(&remember.items[index].1),
                    Remember::PREVIOUS => Some(&remember.previous[index]),
                    _ => remember.trailing[index].call.argument.as_ref(),
                });
            }
        }
    }

    fn sequence(&mut self, sequence: &Sequence, captures: &[(u32, Option<u32>, FieldNeed)]) {
        for event in sequence.events() {
            self.exprs(event.input as usize, &event.conditions(), Condition);
        }
        for (port, value) in sequence.key.iter().flat_map(|key| key.values.iter().enumerate()) {
            self.exprs(port, [value], Condition);
        }
        for argument in sequence.trends().into_iter().flat_map(|trends| trends.measures.iter().flatten()) {
            self.exprs(argument.input as usize, [&argument.value], Output);
        }
        for (input, slot, columns) in sequence.captures().flat_map(SequenceEvent::targets) {
            for (_, column, need) in captures.iter().filter(|capture| capture.0 == slot) {
                match column {
                    Some(column) => self.pass(input as usize, columns.get(*column as usize).copied(), &[*need]),
                    None => self.record(input as usize, *need),
                }
            }
        }
    }

    fn add_node(&mut self, node: &Node, outputs: &[FieldNeed]) {
        let mut outputs = outputs.to_vec();
        if let Op::Lookup(lookup) = &node.op {
            for column in lookup.residual.iter().flat_map(Expr::columns) {
                outputs[column as usize] = Condition;
            }
        }
        let outputs = &outputs[..];
        let all = 0..outputs.len() as u32;
        match &node.op {
            Op::Input(_) | Op::Timer { .. } | Op::View(_) | Op::Changes(_) | Op::Table(_) => {}
            Op::Merge(_)
            | Op::Late { .. }
            | Op::Join(_)
            | Op::Sequence(_)
            | Op::Project { .. }
            | Op::Process { .. } => {}
            Op::Window { aggregate: Some(_), .. } | Op::AggregateReleased { .. } | Op::AggregateRunning { .. } => {}
            op if op.column_sources().is_some() => self.pass(0, all.map(|column| op.passed_column(column)), outputs),
            _ => self.pass(0, all.map(Some), outputs),
        }
        match &node.op {
            Op::Input(_) | Op::Timer { .. } | Op::View(_) | Op::Changes(_) | Op::Retype(_) | Op::Limit(_) => {}
            Op::KeyedLimit { key, .. } => self.exprs(0, key.iter().map(|part| &part.value), Condition),
            Op::Merge(branches) => {
                for branch in branches {
                    self.exprs(branch.input as usize, &branch.condition, Condition);
                    self.pass(branch.input as usize, branch.columns.iter().copied(), outputs);
                }
            }
            Op::Late { columns, .. } => {
                for (port, columns) in columns.iter().enumerate() {
                    self.pass(port, columns.iter().copied(), outputs);
                }
            }
            Op::Filter(condition) => self.exprs(0, [condition], Condition),
            Op::ReleasedFilter(_) => self.record(0, Condition),
            Op::Project { items, .. } => self.items(items, outputs),
            Op::Window { window, key, aggregate, .. } => {
                if let Window::WhileSame { value, .. } = window {
                    self.exprs(0, [value], Condition);
                }
                match aggregate {
                    Some(aggregate) => self.aggregate(key, aggregate, outputs),
                    None => self.key(key),
                }
            }
            Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
                self.aggregate(key, aggregate, outputs);
            }
            Op::Distinct { by, .. } if by.is_empty() => self.record(0, Condition),
            Op::Distinct { by, .. } => self.exprs(0, by, Condition),
            Op::Process { args, carried, .. } => {
                self.exprs(0, args, Condition);
                self.items(carried, outputs);
            }
            Op::Print(items) if items.is_empty() => self.record(0, Output),
            Op::Print(items) => self.exprs(0, items, Output),
            Op::Log { message, data, .. } => self.exprs(0, message.iter().chain(data), Output),
            Op::Alert { .. } | Op::Send { .. } | Op::Emit => self.sink(&node.op),
            Op::Join(join) => {
                for (port, condition) in join.conditions.iter().enumerate() {
                    self.exprs(port, condition, Condition);
                }
                for (input, value) in join.equalities.iter().flatten() {
                    self.exprs(*input as usize, [value], Condition);
                }
                for (input, column, need) in of_captures(&node.op, outputs) {
                    match column {
                        Some(column) => self.column(input as usize, column, need),
                        None => self.record(input as usize, need),
                    }
                }
            }
            Op::Sequence(sequence) => self.sequence(sequence, &of_captures(&node.op, outputs)),
            Op::Table(table) => {
                self.exprs(0, table.fields.iter().map(|field| &field.value), Output);
                let conditions = table.condition.iter().chain(&table.deletes).chain(&table.clears);
                self.exprs(0, table.key.iter().map(|part| &part.value).chain(conditions), Condition);
            }
            Op::Lookup(lookup) => self.exprs(0, &lookup.key, Condition),
            Op::Enrich(enrich) => self.exprs(0, [&enrich.key], Condition),
            Op::Score(score) => self.exprs(0, &score.inputs, Condition),
            Op::Remember(remember) => self.remember(remember, outputs),
            Op::Reorder { key } => self.key(key),
            Op::Clocks(key) => self.exprs(0, [&key.value], Condition),
            Op::Alarm(alarm) => {
                self.key(&alarm.key);
                self.exprs(0, alarm.conditions(), Condition);
                if let Some(commands) = &alarm.commands {
                    self.exprs(1, commands.key.iter().chain([&commands.command, &commands.duration]), Condition);
                }
            }
        }
    }

    fn sink(&mut self, op: &Op) {
        self.record(0, Output);
        if let Some(payload) = op.payload() {
            let headers = payload.headers.iter().map(|(_, value)| value);
            self.exprs(0, payload.body.iter().chain(&payload.key).chain(headers), Output);
        }
        if let Op::Alert { message, .. } = op {
            for part in message {
                if let AlertPart::Field(value) = part {
                    self.exprs(0, [value], Output);
                }
            }
        }
        if let Op::Send { topic, .. } = op {
            for part in topic {
                if let TopicPart::Field { value, .. } = part {
                    self.exprs(0, [value], Condition);
                }
            }
        }
    }
}
