//! Which operators keep the values of an input field apart.

use super::{Capture, Distribution, Element, Expr, Input, Node, NodeId, Op, Plan, Sequence, Subscription};
use crate::value::Type;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

impl Plan {
    /// Returns whether an operator can move keys to disk. The state of all others must fit in memory.
    pub fn can_spill(&self, node: &Node) -> bool {
        let has_own_clocks =
            || self.nodes.iter().zip(0..).any(|(of, id)| std::ptr::eq(of, node) && self.key_clock(id).is_some());
        if !self.key_clocks.is_empty() && has_own_clocks() {
            return true;
        }
        match &node.op {
            Op::Distinct { per_window, forgets, .. } => !per_window && !forgets,
            Op::Remember(remember) => !remember.key.is_empty(),
            Op::AggregateRunning { key, .. } | Op::KeyedLimit { key, .. } => !key.is_empty(),
            Op::Window { .. } | Op::Sequence(_) | Op::Join(_) | Op::Alarm(_) => {
                matches!(node.op.properties().distribution, Distribution::ByKey(_))
            }
            _ => false,
        }
    }

    /// Returns whether an operator is partitioned by exactly this input field. If so, all its state for one value of
    /// the field is in one bin, the same bin as for any other such operator.
    pub fn is_divided_by(&self, node: NodeId, field: &str) -> bool {
        let keys = self.keys_by_input(node);
        keys.iter().all(|(_, key)| key.len() == 1) && self.is_key_part(&keys, 0, field)
    }

    /// Returns whether the records that an operator combines all have the same value in this input field. Unlike
    /// for [`Plan::is_divided_by`], the key may have other parts.
    pub fn is_keyed_by(&self, node: NodeId, field: &str) -> bool {
        let of = &self.nodes[node as usize];
        match &of.op {
            // They combine no records of streams.
            Op::Table(_) | Op::Lookup(_) => true,
            Op::Distinct { by, .. } if by.is_empty() => {
                let input = of.inputs[0];
                let mut columns = (0..).zip(&self.layouts[self.nodes[input as usize].layout as usize].columns);
                columns
                    .any(|(column, def)| !def.hidden && self.all_copy_field(vec![(input, Expr::Column(column))], field))
            }
            _ => {
                let keys = self.keys_by_input(node);
                let parts = keys.first().map_or(0, |(_, key)| key.len());
                (0..parts).any(|part| self.is_key_part(&keys, part, field))
            }
        }
    }

    /// Returns the field of `partitioned_by:` if all records of each key of an operator come from one input unit.
    pub fn partitioned_field(&self, node: NodeId) -> Option<&Arc<str>> {
        self.subscriptions.iter().find(|of| of.partitioned_by.is_some())?;
        let is_by_key = matches!(self.nodes[node as usize].op.properties().distribution, Distribution::ByKey(_));
        if !is_by_key {
            return None;
        }
        let inputs = self.upstream_inputs(node);
        let feeds = |of: &&Subscription| inputs.iter().any(|input| input.event == of.event || !input.subscribed_only);
        let feeding: Vec<&Subscription> =
            self.subscriptions.iter().filter(|of| of.history_of.is_none()).filter(feeds).collect();
        let field = feeding.first()?.partitioned_by.as_ref()?;
        // Each event type has all records of a key in one unit, which must be the same for all types.
        let is_read_as = |read: &Subscription, event: &Arc<str>| {
            let is_same = |of: &&Subscription| {
                (of.connector, &of.params, &of.topic) == (read.connector, &read.params, &read.topic)
            };
            feeding.iter().any(|of| of.event == *event && is_same(of))
        };
        let events: BTreeSet<&Arc<str>> = feeding.iter().map(|of| &of.event).collect();
        let has_same_units =
            events.len() == 1 || feeding.iter().all(|read| events.iter().all(|event| is_read_as(read, event)));
        let is_declared = feeding.iter().all(|of| of.partitioned_by.as_ref() == Some(field));
        let is_field = |(input, column): &(u32, u32)| {
            self.layouts[self.inputs[*input as usize].layout as usize].columns[*column as usize].name == *field
        };
        let has_clock_in_unit =
            self.key_clock(node).is_none_or(|(clock, _)| self.key_clocks[clock].columns.iter().all(is_field));
        (is_declared && has_same_units && has_clock_in_unit && self.is_keyed_by(node, field)).then_some(field)
    }

    fn upstream_inputs(&self, node: NodeId) -> Vec<&Input> {
        let mut is_upstream = vec![false; node as usize + 1];
        is_upstream[node as usize] = true;
        let mut inputs = Vec::new();
        for id in (0..=node as usize).rev() {
            if !is_upstream[id] {
                continue;
            }
            if let Op::Input(input) = self.nodes[id].op {
                inputs.push(&self.inputs[input as usize]);
            }
            for input in &self.nodes[id].inputs {
                is_upstream[*input as usize] = true;
            }
        }
        inputs
    }

    /// Returns whether the records with one value in an input field have the same effects without the state of the others,
    /// and no other record gets that value.
    pub fn isolates(&self, field: &str) -> bool {
        (0..).zip(&self.nodes).all(|(id, node)| {
            let columns = (0..).zip(&self.layouts[node.layout as usize].columns);
            let mut named = columns.filter(|(_, def)| *def.name == *field);
            let is_independent = match node.op.properties().distribution {
                _ if self.declared_key_clock(id).is_some() => false,
                Distribution::ByKey(_) => self.is_keyed_by(id, field),
                Distribution::Single | Distribution::Anywhere | Distribution::WholeChunks => {
                    !node.op.remembers_records()
                }
            };
            is_independent && named.all(|(column, _)| self.all_copy_field(vec![(id, Expr::Column(column))], field))
        })
    }

    /// Returns the input column that an item of a sequence copies from the first record of every match.
    fn first_capture(&self, node: &Node, sequence: &Sequence, item: &Expr) -> Option<(NodeId, Expr)> {
        let (Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column))) = item else { return None };
        let [elements] = &sequence.alternatives[..] else { return None };
        let Element::Event(first) = elements.first()? else { return None };
        let is_only_capture = sequence.events().filter(|event| event.slot == *slot).count() == 1;
        if first.slot != *slot || first.many || !is_only_capture || !sequence.groups.is_empty() {
            return None;
        }
        let name = &sequence.slots[*slot as usize].columns.get(*column as usize)?.name;
        let input = node.inputs[first.input as usize];
        let columns = &self.layouts[self.nodes[input as usize].layout as usize].columns;
        Some((input, Expr::Column(columns.iter().position(|def| def.name == *name)? as u32)))
    }

    /// Returns the inputs of an operator other than tables, each with the operator's key over it.
    fn keys_by_input(&self, node: NodeId) -> Vec<(NodeId, Vec<Expr>)> {
        let of = &self.nodes[node as usize];
        let ports =
            of.inputs.iter().enumerate().filter(|(_, input)| !matches!(self.nodes[**input as usize].op, Op::Table(_)));
        let key = |port: usize| match &of.op {
            Op::Distinct { by, .. } => by.clone(),
            Op::Lookup(lookup) => lookup.key.clone(),
            op => match op.properties().distribution {
                Distribution::ByKey(key) => key.of_input(port),
                Distribution::Anywhere | Distribution::WholeChunks | Distribution::Single => Vec::new(),
            },
        };
        ports.map(|(port, input)| (*input, key(port))).collect()
    }

    fn is_key_part(&self, keys: &[(NodeId, Vec<Expr>)], part: usize, field: &str) -> bool {
        let values: Option<Vec<_>> = keys.iter().map(|(input, key)| Some((*input, key.get(part)?.clone()))).collect();
        values.is_some_and(|values| !values.is_empty() && self.all_copy_field(values, field))
    }

    /// Returns the type of a field across all input event types that have it, or `None` if they disagree.
    pub fn type_of_field(&self, field: &str) -> Option<Type> {
        let field_type = |input: &Input| {
            let declared = input.declared.iter().flatten().find(|(name, _)| **name == *field).map(|(_, ty)| ty.clone());
            let is_read = self.layouts[input.layout as usize].columns.iter().any(|column| *column.name == *field);
            declared.or(is_read.then_some(Type::Any))
        };
        let mut types = self.inputs.iter().filter(|input| !input.tables_only).filter_map(field_type);
        let first = types.next().unwrap_or(Type::Any);
        types.all(|ty| ty == first).then_some(first)
    }

    /// Returns whether every expression, evaluated at its node, is an unchanged copy of the input field.
    fn all_copy_field(&self, mut values: Vec<(NodeId, Expr)>, field: &str) -> bool {
        let mut known = HashSet::new();
        while let Some((id, value)) = values.pop() {
            let Expr::Column(column) = value else { return false };
            if !known.insert((id, column)) {
                continue;
            }
            let node = &self.nodes[id as usize];
            let name = &self.layouts[node.layout as usize].columns[column as usize].name;
            let item = |items: &[Expr]| items.get(column as usize).cloned().unwrap_or(Expr::Record);
            let key_of = |items: &[Expr], values: &dyn Fn(usize) -> Vec<(NodeId, Expr)>| match item(items) {
                Expr::Key(key) => values(key as usize),
                _ => vec![(id, Expr::Record)],
            };
            match &node.op {
                Op::Input(_) if **name == *field => {}
                Op::Input(_) | Op::Timer { .. } | Op::Process { .. } | Op::Late { .. } => return false,
                Op::Table(_) | Op::View(_) | Op::Changes(_) => return false,
                Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) | Op::Remember(_) | Op::Alarm(_) => {
                    values.push((node.inputs[0], node.op.passed_column(column).map_or(Expr::Record, Expr::Column)))
                }
                Op::Project { items, .. } => values.push((node.inputs[0], item(items))),
                Op::Merge(branches) => values.extend(branches.iter().map(|branch| {
                    let column = branch.columns.get(column as usize).copied().flatten();
                    (node.inputs[branch.input as usize], column.map_or(Expr::Record, Expr::Column))
                })),
                Op::Window { aggregate: Some(aggregate), key, .. }
                | Op::AggregateReleased { key, aggregate }
                | Op::AggregateRunning { key, aggregate } => {
                    values.extend(key_of(&aggregate.items, &|index| vec![(node.inputs[0], key[index].value.clone())]));
                }
                Op::Sequence(sequence) => match self.first_capture(node, sequence, &item(&sequence.items)) {
                    Some(captured) => values.push(captured),
                    None => values.extend(key_of(&sequence.items, &|index| {
                        node.inputs.iter().copied().zip(sequence.key[index].values.iter().cloned()).collect()
                    })),
                },
                Op::Join(join) => match item(&join.items) {
                    Expr::Of(input, column) => values.push((node.inputs[input as usize], Expr::Column(column))),
                    _ => return false,
                },
                Op::Window { aggregate: None, .. }
                | Op::Reorder { .. }
                | Op::Clocks(_)
                | Op::Filter(_)
                | Op::Retype(_)
                | Op::ReleasedFilter(_)
                | Op::Distinct { .. }
                | Op::Limit(_)
                | Op::KeyedLimit { .. }
                | Op::Print(_)
                | Op::Log { .. }
                | Op::Alert { .. }
                | Op::Send { .. }
                | Op::Emit => {
                    let before = &self.layouts[self.nodes[node.inputs[0] as usize].layout as usize];
                    let Some(index) = before.columns.iter().position(|other| other.name == *name) else { return false };
                    values.push((node.inputs[0], Expr::Column(index as u32)));
                }
            }
        }
        true
    }
}
