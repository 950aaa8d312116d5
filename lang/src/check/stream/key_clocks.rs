//! Per-key clocks (`.watermark(per:)`): the operators that use them, and the records that advance them.
//!
//! ```text
//! Input(Reading) ──► Filter ──► Window (key: device) ──► stream of results ──► Window (key: device)
//!      └── the column `device` has the key: every record moves its clock ──────────────┘ inherits it
//! ```
//! A key is identified by the input columns that it is copied from. An operator uses the key's clock if its own key has
//! the same origin, and so do the operators downstream of it. One without that key waits for the slowest clock. If it reads
//! the events themselves, an [`Op::Clocks`] follows their clocks for it.

use super::chain::Chain;
use super::graph::Graph;
use crate::ast::AstOp;
use crate::check::expression::Expressions;
use crate::diagnostic::Diagnostic;
use crate::plan::{
    self, Aggregate, Capture, Distribution, Element, Expr, IDLE_NS, InputId, Join, Key, KeyClock, KeyClockOperator,
    Node, NodeId, Op, Sequence, SequenceEvent, StreamId, TimeDependence, join_key,
};
use crate::span::Span;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The `per:` argument of a stream's watermark.
#[derive(Clone, Debug)]
pub(super) struct KeyClause {
    /// The key field, as written.
    pub field: Arc<str>,
    /// The node and column of the key.
    pub at: (NodeId, u32),
    pub span: Span,
    /// `idle:`, ns.
    pub idle: Option<i64>,
}

impl Chain<'_, '_> {
    /// Returns whether the stream has `per:`, or its current records come from one that has.
    pub(super) fn has_key_clocks(&self) -> bool {
        let is_per = |op: &AstOp| {
            matches!(op, AstOp::Call(word, args)
                if &*word.name == "watermark" && args.iter().flat_map(|arg| &arg.name).any(|name| &*name.name == "per"))
        };
        let streams = &self.graph.streams_with_key_clocks;
        let mut open = if streams.is_empty() { Vec::new() } else { vec![self.record.node] };
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop() {
            let node = &self.graph.nodes[id as usize];
            if seen.insert(id) && !matches!(node.op, Op::Input(_) | Op::Table(_)) {
                if streams.contains(&node.stream) {
                    return true;
                }
                open.extend(node.record_inputs());
            }
        }
        self.ast.ops.iter().any(is_per)
    }
}

/// The input columns that a value is copied from.
type Origins = BTreeSet<(InputId, u32)>;

/// Computes the per-key clocks of a finished graph.
pub(super) fn key_clocks(
    graph: &mut Graph,
    streams: &[plan::Stream],
    clauses: &BTreeMap<StreamId, KeyClause>,
    has_history: bool,
    expressions: &mut Expressions,
) -> Vec<KeyClock> {
    let mut clocks: Vec<KeyClock> = Vec::new();
    if clauses.is_empty() {
        return clocks;
    }
    let keys = key_origins(graph, clauses, expressions);
    // For each node, the streams whose `per:` clauses apply to its records.
    let mut followed: Vec<BTreeSet<StreamId>> = Vec::with_capacity(graph.nodes.len());
    // For each node, those of them whose events reach its output without passing an operator with per-key clocks.
    let mut unclocked: Vec<BTreeSet<StreamId>> = Vec::with_capacity(graph.nodes.len());
    let mut awaited = BTreeSet::new();
    let operator = |node: NodeId, stream: StreamId, key: Vec<Expr>, clause: &KeyClause| {
        let delays = streams[stream as usize].clock.iter().map(|term| term.delay);
        KeyClockOperator { node, key, out_of_order: delays.max().unwrap_or(0), idle: clause.idle.unwrap_or(IDLE_NS) }
    };
    for (id, node) in (0..).zip(&graph.nodes) {
        let own = keys.contains_key(&node.stream) && !matches!(node.op, Op::Input(_));
        let clauses_of_node: BTreeSet<StreamId> = if matches!(node.op, Op::Table(_)) {
            BTreeSet::new()
        } else if own {
            [node.stream].into()
        } else {
            let inputs = if matches!(node.op, Op::Alarm(_)) { node.record_inputs() } else { &node.inputs };
            inputs.iter().flat_map(|input| followed[*input as usize].clone()).collect()
        };
        let inputs = || node.record_inputs().iter().map(|input| *input as usize);
        let mut events: BTreeSet<StreamId> = inputs().flat_map(|input| unclocked[input].clone()).collect();
        if own && inputs().any(|input| !followed[input].contains(&node.stream)) {
            events.insert(node.stream);
        }
        if node.op.uses_watermark()
            && node.op.properties().time != TimeDependence::Versions
            && let Some(first) = clauses_of_node.first().map(|stream| &clauses[stream])
        {
            let wanted: Vec<&Origins> = clauses_of_node.iter().map(|stream| &keys[stream]).collect();
            match graph.key_from(id, &wanted) {
                Some((columns, key)) => {
                    events.clear();
                    add_operator(&mut clocks, columns, operator(id, node.stream, key, first));
                }
                None if own && !matches!(node.op, Op::Distinct { .. }) => {
                    expressions.report(missing_key(&node.op, first));
                }
                None => awaited.extend(events.iter().copied()),
            }
        }
        followed.push(clauses_of_node);
        unclocked.push(if matches!(node.op, Op::Table(_)) { BTreeSet::new() } else { events });
    }
    for stream in awaited {
        let clause = &clauses[&stream];
        for &(input, column) in &keys[&stream] {
            let Some((read, node)) = (0..).zip(&graph.nodes).find(|(_, node)| node.op == Op::Input(input)) else {
                continue;
            };
            let id = super::graph::count(graph.nodes.len());
            let op = Op::Clocks(Key { name: clause.field.clone(), value: Expr::Column(column) });
            graph.nodes.push(Node { op, inputs: vec![read], layout: node.layout, stream, span: clause.span });
            add_operator(
                &mut clocks,
                [(input, column)].into(),
                operator(id, stream, vec![Expr::Column(column)], clause),
            );
        }
    }
    // The overlap with a history is per key, even if no operator uses the clock.
    for origins in keys.into_values().filter(|_| has_history) {
        if !clocks.iter().any(|clock| origins.iter().all(|origin| clock.columns.contains(origin))) {
            clocks.push(KeyClock { columns: origins.into_iter().collect(), operators: Vec::new() });
        }
    }
    clocks
}

/// Returns the origins of the key of each clause, and reports the keys that are computed.
fn key_origins(
    graph: &Graph,
    clauses: &BTreeMap<StreamId, KeyClause>,
    expressions: &mut Expressions,
) -> BTreeMap<StreamId, Origins> {
    let mut keys = BTreeMap::new();
    // An invalid key must not cause follow-on errors.
    let has_errors = expressions.error_count() > 0;
    for (stream, clause) in clauses {
        match graph.origins(clause.at) {
            Some(origins) => _ = keys.insert(*stream, origins),
            None if has_errors => {}
            None => {
                let message = format!("per: requires a field of the input events, but {} is computed", clause.field);
                let help = "put it on a stream that reads the events, or use the field that the value is computed from";
                expressions.report(Diagnostic::new("E0512", clause.span, message).help(help));
            }
        }
    }
    keys
}

fn add_operator(clocks: &mut Vec<KeyClock>, columns: Origins, operator: KeyClockOperator) {
    let columns: Vec<(InputId, u32)> = columns.into_iter().collect();
    match clocks.iter_mut().find(|clock| clock.columns == columns) {
        Some(clock) => clock.operators.push(operator),
        None => clocks.push(KeyClock { columns, operators: vec![operator] }),
    }
}

fn missing_key(op: &Op, clause: &KeyClause) -> Diagnostic {
    let field = &clause.field;
    let (what, help) = match op {
        Op::Join(_) => ("join", format!("compare it: .on(a.{field} == b.{field})")),
        Op::Sequence(_) => ("sequence", format!("add .partition_by({field})")),
        Op::Alarm(_) => ("alarm", format!("add .partition_by({field}) before it")),
        Op::Remember(_) | Op::Reorder { .. } => ("state", format!("add .partition_by({field}) before it")),
        _ => ("window", format!("add .partition_by({field}) before it")),
    };
    let message = format!("per: {field} requires {field} among the keys of the {what}");
    Diagnostic::new("E0513", clause.span, message).help(help)
}

impl Graph {
    /// Finds a key of `node` that all its inputs share and whose origins include all of `wanted`. Returns the origins
    /// and the key expression for each input.
    fn key_from(&self, node: NodeId, wanted: &[&Origins]) -> Option<(Origins, Vec<Expr>)> {
        let inputs = &self.nodes[node as usize].inputs;
        let input_keys: Vec<Vec<Expr>> =
            match (self.nodes[node as usize].op.properties().distribution, &self.nodes[node as usize].op) {
                // Without arguments, every column is part of the distinct key.
                (_, Op::Distinct { by, .. }) if by.is_empty() => {
                    let layout = &self.layouts[self.layout_of(inputs[0]) as usize];
                    vec![(0..super::graph::count(layout.columns.len())).map(Expr::Column).collect()]
                }
                (_, Op::Distinct { by, .. }) => vec![by.clone()],
                (Distribution::ByKey(key), _) => (0..inputs.len()).map(|input| key.of_input(input)).collect(),
                _ => return None,
            };
        (0..input_keys.first()?.len()).find_map(|position| {
            // If the program has errors, some inputs may lack a key value.
            let key: Vec<Expr> = input_keys.iter().map(|keys| keys.get(position).cloned()).collect::<Option<_>>()?;
            let mut origins = Origins::new();
            for (value, input) in key.iter().zip(self.nodes[node as usize].record_inputs()) {
                let Expr::Column(column) = value else { return None };
                origins.extend(self.origins((*input, *column))?);
            }
            wanted.iter().all(|wanted| wanted.is_subset(&origins)).then_some((origins, key))
        })
    }

    /// Returns the input columns that a column is copied from, or `None` if it is computed.
    fn origins(&self, from: (NodeId, u32)) -> Option<Origins> {
        let mut open = vec![from];
        let mut seen = BTreeSet::from([from]);
        let mut origins = Origins::new();
        while let Some((node, column)) = open.pop() {
            if let Op::Input(input) = self.nodes[node as usize].op {
                origins.insert((input, column));
                continue;
            }
            let before = self.upstream_columns(node, column)?;
            open.extend(before.into_iter().filter(|position| seen.insert(*position)));
        }
        Some(origins)
    }

    /// Maps a node's column to the columns of its direct inputs.
    fn upstream_columns(&self, node: NodeId, column: u32) -> Option<Vec<(NodeId, u32)>> {
        let of = &self.nodes[node as usize];
        let first = *of.inputs.first()?;
        let same = |value: Option<&Expr>| match value {
            Some(Expr::Column(column)) => Some(vec![(first, *column)]),
            _ => None,
        };
        let key_columns = |keys: Vec<Vec<Expr>>, position: usize| -> Option<Vec<(NodeId, u32)>> {
            let column = |(input, keys): (&NodeId, Vec<Expr>)| match keys.get(position) {
                Some(Expr::Column(column)) => Some((*input, *column)),
                _ => None,
            };
            of.inputs.iter().zip(keys).map(column).collect()
        };
        match &of.op {
            Op::Project { items, .. } => same(items.get(column as usize)),
            Op::Window { aggregate: Some(aggregate), key, .. }
            | Op::AggregateReleased { aggregate, key }
            | Op::AggregateRunning { aggregate, key } => same(reported_key(aggregate, key, column)),
            Op::Merge(branches) => {
                let branch_column = |branch: &plan::Branch| {
                    Some((of.inputs[branch.input as usize], (*branch.columns.get(column as usize)?)?))
                };
                branches.iter().map(branch_column).collect()
            }
            Op::Sequence(sequence) => {
                let keys = (0..of.inputs.len())
                    .map(|input| sequence.key.iter().filter_map(|key| key.values.get(input).cloned()).collect());
                key_columns(keys.collect(), match_key_index(sequence, sequence.items.get(column as usize)?)?)
            }
            Op::Join(join) => {
                let keys = (0..of.inputs.len()).map(|input| join_key(join, input));
                key_columns(keys.collect(), join_key_index(join, join.items.get(column as usize)?)?)
            }
            // The carried columns come first.
            Op::Process { carried, .. } => same(carried.get(column as usize)),
            Op::Input(_) | Op::Timer { .. } | Op::Late { .. } => None,
            Op::Table(_) | Op::View(_) | Op::Changes(_) => None,
            Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) | Op::Remember(_) | Op::Alarm(_) => {
                Some(vec![(first, of.op.passed_column(column)?)])
            }
            Op::Filter(_)
            | Op::Retype(_)
            | Op::Reorder { .. }
            | Op::Clocks(_)
            | Op::Window { .. }
            | Op::ReleasedFilter(_)
            | Op::Distinct { .. }
            | Op::Limit(_)
            | Op::KeyedLimit { .. }
            | Op::Print(_)
            | Op::Log { .. }
            | Op::Alert { .. }
            | Op::Send { .. }
            | Op::Emit => {
                let columns = &self.layouts[self.layout_of(first) as usize].columns;
                ((column as usize) < columns.len()).then(|| vec![(first, column)])
            }
        }
    }
}

/// Returns the key that an aggregate's output column holds, if any.
fn reported_key<'k>(aggregate: &Aggregate, keys: &'k [Key], column: u32) -> Option<&'k Expr> {
    match aggregate.items.get(column as usize)? {
        Expr::Key(key) => keys.get(*key as usize).map(|key| &key.value),
        _ => None,
    }
}

/// Returns the index of the sequence key that a match item reads, directly or as a field of a captured record.
fn match_key_index(sequence: &Sequence, item: &Expr) -> Option<usize> {
    let (slot, column) = match item {
        Expr::Key(key) => return Some(*key as usize),
        Expr::Of(slot, column) | Expr::Captured(slot, Capture::First(column) | Capture::At(column, _)) => {
            (*slot, *column)
        }
        _ => return None,
    };
    let mut events =
        sequence.alternatives.iter().flatten().flat_map(Element::events).filter(|event| event.slot == slot);
    let first = events.next()?;
    let is_key = |event: &SequenceEvent, key: usize| {
        let column = event.columns.get(column as usize).copied().flatten().map(Expr::Column);
        column.is_some() && column.as_ref() == sequence.key[key].values.get(event.input as usize)
    };
    let key = (0..sequence.key.len()).find(|key| is_key(first, *key))?;
    events.all(|event| is_key(event, key)).then_some(key)
}

/// Returns the index of the join key that a row item reads.
fn join_key_index(join: &Join, item: &Expr) -> Option<usize> {
    match item {
        Expr::Of(input, column) => {
            join_key(join, *input as usize).iter().position(|value| *value == Expr::Column(*column))
        }
        Expr::Coalesce(one, other) => join_key_index(join, one).filter(|key| join_key_index(join, other) == Some(*key)),
        _ => None,
    }
}
