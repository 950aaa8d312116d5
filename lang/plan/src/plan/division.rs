//! How operator state is partitioned across replicas.

use super::{Distribution, Expr, Input, LookupWait, Node, NodeId, Op, Plan, Window};
use crate::value::Type;
use std::collections::HashSet;

/// The number of replicas and the field by which records are partitioned across them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaDivision<'r> {
    pub replicas: usize,
    /// Ignored if there is only one replica.
    pub field: Option<&'r str>,
}

/// The part of an operator's state that a replica receives when the pipeline is rescaled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateDivision {
    /// The keys that are routed to it.
    Keys,
    /// All keys, because it is the only replica.
    All,
    /// A copy from any previous replica, because all have the same state.
    Copy,
    /// The state of the previous replica with the same number, because the state cannot be partitioned.
    Replica {
        /// Whether the state contains keys that may now be routed to other replicas.
        has_keys: bool,
    },
}

impl Plan {
    /// Returns how the state of an operator is redistributed when rescaling from `before` to `now`.
    pub fn state_division(&self, node: NodeId, before: ReplicaDivision<'_>, now: ReplicaDivision<'_>) -> StateDivision {
        let op = &self.nodes[node as usize].op;
        match op {
            Op::Table(_) => return StateDivision::Copy,
            // This lookup has no state once the tables are loaded.
            Op::Lookup(lookup) if lookup.wait != LookupWait::Watermark => return StateDivision::Keys,
            _ => {}
        }
        let has_keys = matches!(op, Op::Distinct { .. } | Op::Lookup(_))
            || matches!(op.properties().distribution, Distribution::ByKey(_));
        let is_divided = |by: ReplicaDivision<'_>| by.field.is_some_and(|field| self.is_divided_by(node, field));
        // If a key's state is spread over several replicas, it cannot be merged.
        let was_divided = before.replicas == 1 || is_divided(before);
        if was_divided && now.replicas == 1 && has_keys {
            StateDivision::All
        } else if was_divided && is_divided(now) {
            StateDivision::Keys
        } else {
            StateDivision::Replica { has_keys }
        }
    }

    /// Returns whether an operator can move keys to disk. The state of all others must fit in memory.
    pub fn can_spill(&self, node: &Node) -> bool {
        let is_supported = match &node.op {
            Op::Distinct { per_window, forgets, .. } => !per_window && !forgets,
            Op::Remember(remember) => !remember.key.is_empty(),
            Op::AggregateRunning { key, .. } | Op::Window { window: Window::Count { .. }, key, .. } => !key.is_empty(),
            _ => false,
        };
        let has_own_clocks =
            || self.nodes.iter().zip(0..).any(|(of, id)| std::ptr::eq(of, node) && self.key_clock(id).is_some());
        is_supported && (self.key_clocks.is_empty() || !has_own_clocks())
    }

    /// Returns whether an operator is partitioned by exactly this input field. If so, all its state for one value of
    /// the field is in one bin, the same bin as for any other such operator.
    pub fn is_divided_by(&self, node: NodeId, field: &str) -> bool {
        let keys = self.keys_by_input(node);
        keys.iter().all(|(_, key)| key.len() == 1) && self.is_key_part(&keys, 0, field)
    }

    /// Returns whether the records that an operator combines all have the same value in this input field, so that
    /// replicas partitioned by it compute the same results as a single one. Unlike for [`Plan::is_divided_by`], the key
    /// may have other parts.
    pub fn is_keyed_by(&self, node: NodeId, field: &str) -> bool {
        let of = &self.nodes[node as usize];
        match &of.op {
            // Every replica has all rows.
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
                Op::Sequence(sequence) => values.extend(key_of(&sequence.items, &|index| {
                    node.inputs.iter().copied().zip(sequence.key[index].values.iter().cloned()).collect()
                })),
                Op::Join(join) => match item(&join.items) {
                    Expr::Of(input, column) => values.push((node.inputs[input as usize], Expr::Column(column))),
                    _ => return false,
                },
                Op::Window { aggregate: None, .. }
                | Op::Reorder { .. }
                | Op::Filter(_)
                | Op::Retype(_)
                | Op::ReleasedFilter(_)
                | Op::Distinct { .. }
                | Op::Limit(_)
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
