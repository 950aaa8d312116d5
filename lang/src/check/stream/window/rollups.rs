//! Warnings about streams that read the results of windows and may count them twice, in the wrong window, or not at all.

use crate::check::expression::Expressions;
use crate::check::stream::graph::Graph;
use crate::check::stream::record::match_shape::REVISION;
use crate::diagnostic::Diagnostic;
use crate::plan::{
    Aggregate, AggregateFn, Branch, Expr, Node, NodeId, Op, PayloadFormat, Stream, Window, derives_from_results,
};
use std::cell::Cell;

/// An offset below this many ns is taken as a deliberate compensation for the timestamps of window results.
const COMPENSATING_OFFSET_NS: i64 = 1_000_000_000;

/// How a node's records derive from upstream windows.
#[derive(Clone, Copy, Default)]
struct ResultLineage<'g> {
    /// Whether any records are results of time or session windows.
    has_results: bool,
    /// An operator that turned window results into ordinary records, which keep the window's end as their time.
    unplaced_by: Option<&'g Node>,
    /// A window whose corrections repeat its earlier results.
    corrected_by: Option<&'g Node>,
}

impl<'g> ResultLineage<'g> {
    fn union(self, other: ResultLineage<'g>) -> ResultLineage<'g> {
        ResultLineage {
            has_results: self.has_results || other.has_results,
            unplaced_by: self.unplaced_by.or(other.unplaced_by),
            corrected_by: self.corrected_by.or(other.corrected_by),
        }
    }

    /// Returns the lineage of a node's output, given that of its input.
    fn through(self, node: &'g Node) -> ResultLineage<'g> {
        let replaces = aggregate_of(&node.op).is_some() || matches!(node.op, Op::Table(_));
        let inherited = self.corrected_by.filter(|window| !replaces || window.stream == node.stream);
        let repeats = matches!(&node.op, Op::Window { allowed_lateness: 1.., aggregate, releases_again, .. }
            if aggregate.is_some() || *releases_again);
        let corrected_by = inherited.or(repeats.then_some(node));
        match &node.op {
            op if op.produces_window_results() => ResultLineage { has_results: true, unplaced_by: None, corrected_by },
            op if op.assigns_times() => ResultLineage::default(),
            _ if node.placing_inputs().is_empty() => {
                let unplaced_by = self.unplaced_by.or(self.has_results.then_some(node));
                ResultLineage { has_results: false, unplaced_by, corrected_by }
            }
            _ => ResultLineage { corrected_by, ..self },
        }
    }
}

/// Reports E0819 and W0512, and W0214 for revisions, for a complete graph.
pub fn warn(graph: &Graph, streams: &[Stream], expressions: &mut Expressions) {
    if expressions.error_count() > 0 {
        return;
    }
    let name = |node: &Node| &*streams[node.stream as usize].name;
    let mut lineages: Vec<ResultLineage> = Vec::with_capacity(graph.nodes.len());
    for node in &graph.nodes {
        let input = graph.input_lineage(node, &lineages);
        if let Some(window) = input.corrected_by.filter(|window| window.stream != node.stream)
            && let Some(aggregate) = aggregate_of(&node.op)
            && accumulates(aggregate)
            && !aggregate
                .calls
                .iter()
                .flat_map(|call| &call.argument)
                .any(|of| graph.reads_revision(node.inputs[0], of))
        {
            expressions.report(double_count(node, name(window)));
        }
        if let Some(window) = input.corrected_by
            && matches!(
                node.op.payload().and_then(|payload| payload.format.as_ref()),
                Some(PayloadFormat::Prometheus(_))
            )
        {
            let message = format!("Prometheus refuses the revisions of {}, so they become dead letters", name(window));
            expressions.report(Diagnostic::new("W0214", node.span, message).help(without_revisions(name(window))));
        }
        if let Some(operator) = input.unplaced_by
            && node.op.is_time_window()
            && !compensates(&node.op)
            && !derives_from_results(&graph.nodes, node.inputs[0])
        {
            expressions.report(shifted_window_warning(node, operator, name(operator)));
        }
        lineages.push(input.through(node));
    }
}

impl Graph {
    fn input_lineage<'g>(&self, node: &Node, lineages: &[ResultLineage<'g>]) -> ResultLineage<'g> {
        let port_lineage = |(port, input): (u32, &NodeId)| {
            let lineage = lineages[*input as usize];
            ResultLineage {
                corrected_by: lineage.corrected_by.filter(|_| !self.filters_revisions(node, port)),
                ..lineage
            }
        };
        (0..).zip(node.record_inputs()).map(port_lineage).fold(ResultLineage::default(), ResultLineage::union)
    }

    /// Returns whether an expression over the records of a node reads `_revision`.
    fn reads_revision(&self, node: NodeId, expr: &Expr) -> bool {
        let columns = &self.layouts[self.layout_of(node) as usize].columns;
        let found = Cell::new(false);
        expr.map(&|part| {
            let is_field = matches!(part, Expr::Column(column) if *columns[*column as usize].name == *REVISION);
            found.set(found.get() || is_field || *part == Expr::Revision);
            None
        });
        found.get()
    }

    /// Returns whether a node selects the records of an input by `_revision`.
    fn filters_revisions(&self, node: &Node, port: u32) -> bool {
        let reads_revision = |condition: &Expr| self.reads_revision(node.inputs[port as usize], condition);
        let is_selective = |branch: &Branch| branch.condition.as_ref().is_some_and(reads_revision);
        match &node.op {
            Op::Filter(condition) => reads_revision(condition),
            Op::Merge(branches) => branches.iter().filter(|branch| branch.input == port).all(is_selective),
            _ => false,
        }
    }
}

fn aggregate_of(op: &Op) -> Option<&Aggregate> {
    match op {
        Op::Window { aggregate, .. } => aggregate.as_ref(),
        Op::AggregateReleased { aggregate, .. } | Op::AggregateRunning { aggregate, .. } => Some(aggregate),
        _ => None,
    }
}

/// Returns whether a superseded record still affects the aggregate.
fn accumulates(aggregate: &Aggregate) -> bool {
    aggregate.calls.iter().any(|call| call.function != AggregateFn::Last)
}

fn compensates(op: &Op) -> bool {
    matches!(op, Op::Window { window: Window::Calendar(calendar), .. }
        if (1..COMPENSATING_OFFSET_NS).contains(&calendar.offset))
}

fn double_count(node: &Node, producer: &str) -> Diagnostic {
    let message =
        format!("corrections from {producer} would be aggregated in addition to the results that they replace");
    Diagnostic::new("E0819", node.span, message).help(without_revisions(producer))
}

fn without_revisions(producer: &str) -> String {
    format!(
        "keep only first results with .where(_revision == 0), or let {producer} wait with \
         .watermark(out_of_order: d) instead of .allowed_lateness(d)"
    )
}

fn shifted_window_warning(window: &Node, operator: &Node, stream: &str) -> Diagnostic {
    let what = match operator.op {
        Op::Join(_) => "join",
        Op::Sequence(_) => "sequence",
        Op::Window { window: Window::WhileSame { .. }, .. } => "while_same window",
        Op::Window { .. } => "count window",
        Op::AggregateRunning { .. } => "running aggregate",
        _ => "table",
    };
    let message = format!(
        "this window places the results of the {what} of {stream} by their timestamps, because events take part too: a \
         window result that ends on a boundary of this window counts for the next window"
    );
    let help = format!("apply this window before the {what}, or add offset: 1ns to it");
    Diagnostic::new("W0512", window.span, message).help(help)
}
