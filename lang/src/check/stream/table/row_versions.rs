//! Diagnostics about whether table rows are versioned by a time field or by arrival time.

use crate::ast::{Arg, ExprKind, StreamDecl};
use crate::check::expression::Expressions;
use crate::check::stream::graph::Graph;
use crate::check::stream::routing;
use crate::check::stream::source::subscriptions::all_from;
use crate::diagnostic::Diagnostic;
use crate::plan::{ColumnSource, Input, NodeId, Op, Stream, Subscription};
use crate::span::Span;
use std::collections::BTreeSet;
use std::sync::Arc;

/// E0705, W0702: `timestamp: null` applies to all readers of an event type.
pub fn check_arrival(asts: &[&StreamDecl], subscriptions: &[Subscription], expressions: &mut Expressions) {
    let events: BTreeSet<&Arc<str>> = subscriptions.iter().filter(|of| of.by_arrival).map(|of| &of.event).collect();
    for event in events {
        let named = subscriptions.iter().filter(|of| of.event == *event).find_map(|of| of.time_field.as_ref());
        for ast in asts.iter().filter(|ast| routing::reads(ast).contains(&event)) {
            let problem = match (null_timestamp(ast), named) {
                (Some(span), Some(field)) => {
                    let message = format!("{event} has timestamp: null here, and timestamp: {field} in another .from");
                    Diagnostic::new("E0705", span, message)
                }
                (None, None) => {
                    let message = format!(
                        "{} gets the arrival time of {event}, too, because another .from has timestamp: null",
                        ast.name.name
                    );
                    Diagnostic::new("W0702", ast.name.span, message)
                }
                _ => continue,
            };
            expressions.report(problem.help("use the same timestamp: in both, or give one of them its own event type"));
        }
    }
}

fn null_timestamp(ast: &StreamDecl) -> Option<Span> {
    let is_timestamp = |arg: &&Arg| arg.name.as_ref().is_some_and(|name| &*name.name == "timestamp");
    let mut values = all_from(ast).flatten().filter(is_timestamp).map(|arg| &arg.value);
    values.find(|value| matches!(value.kind, ExprKind::Null)).map(|value| value.span)
}

/// W0701: a lookup reads the field that versions the rows only because it is their first timestamp.
pub fn warn_on_version_as_value(
    graph: &Graph,
    streams: &[Stream],
    subscriptions: &[Subscription],
    expressions: &mut Expressions,
) {
    let is_named = |input: &Input| subscriptions.iter().any(|of| of.event == input.event && of.time_field.is_some());
    for node in &graph.nodes {
        let Op::Lookup(lookup) = &node.op else { continue };
        for source in &lookup.columns.sources {
            let ColumnSource::Field(_, field) = source else { continue };
            let versioned = versioned_by(graph, node.inputs[1], field).filter(|(_, input)| !is_named(input));
            let Some((table, input)) = versioned else { continue };
            let table = &streams[graph.nodes[table as usize].stream as usize].name;
            let event = &input.event;
            let message = format!(
                "this lookup reads {field} as a value, but as the time field of {event} it is also the time \
                 from which a row of {table} applies"
            );
            let help = format!(
                "if it is a business date, version the rows by arrival: {event} .from(…, timestamp: null); if it is \
                 the time of the change, say so: .from(…, timestamp: {field})"
            );
            let has_source = subscriptions.iter().any(|of| of.event == *event);
            expressions
                .report(Diagnostic::new(if has_source { "E0826" } else { "W0701" }, node.span, message).help(help));
        }
    }
}

/// Returns the table that is versioned by `field`, and its input. This is `table` itself or, for a view, one of its
/// base tables.
fn versioned_by<'g>(graph: &'g Graph, table: NodeId, field: &Arc<str>) -> Option<(NodeId, &'g Input)> {
    let mut pending = BTreeSet::from([table]);
    while let Some(id) = pending.pop_last() {
        let node = &graph.nodes[id as usize];
        match &node.op {
            // A key field is the same in all versions of a row.
            Op::Table(table) if !table.is_view && table.key.iter().all(|part| part.name != *field) => {
                if let Some(input) = time_source(graph, id).filter(|input| input.time_field.as_ref() == Some(field)) {
                    return Some((id, input));
                }
            }
            Op::Table(table) if !table.is_view => {}
            _ => pending.extend(&node.inputs),
        }
    }
    None
}

/// Returns the input that supplies a table's event times, if they are unchanged.
fn time_source(graph: &Graph, table: NodeId) -> Option<&Input> {
    let mut node = &graph.nodes[table as usize];
    loop {
        node = &graph.nodes[*node.inputs.first()? as usize];
        match &node.op {
            Op::Input(input) => return graph.inputs.get(*input as usize),
            Op::Filter(_)
            | Op::Project { .. }
            | Op::Retype(_)
            | Op::Emit
            | Op::Lookup(_)
            | Op::Enrich(_)
            | Op::Score(_) => {}
            Op::Remember(_) | Op::Reorder { .. } => {}
            _ => return None,
        }
    }
}
