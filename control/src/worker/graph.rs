//! A pipeline's topology for inspection tools: its streams, their operators and the edges between them.

use super::flow::{EndpointFlow, PipelineFlow};
use rarog_api::types::{
    EndpointRole, GraphEndpoint, GraphOperator, OperatorFlow, PipelineGraph, StreamEdge, StreamEdgeType, StreamGraph,
    StreamMetrics, StreamNode, StreamNodeType,
};
use rarog_lang::explanation::{operation, operator_place};
use rarog_lang::plan::{Node, NodeId, Op, OperatorKind, Plan};
use std::collections::{BTreeMap, BTreeSet};

/// A graph vertex: a source, a stream or a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GraphPlace {
    Source(u32),
    Stream(u32),
    Sink(u32),
}

/// The graph of a plan, with counters if the pipeline is running.
pub fn graph(plan: &Plan, flow: Option<&PipelineFlow>) -> PipelineGraph {
    let mut operations: BTreeMap<GraphPlace, Vec<NodeId>> = BTreeMap::new();
    let mut edges: BTreeSet<(GraphPlace, GraphPlace)> = BTreeSet::new();
    for (index, node) in plan.nodes.iter().enumerate() {
        let place = place(node, index as u32);
        operations.entry(place).or_default().push(index as NodeId);
        let inputs = node.inputs.iter().map(|input| place_of(plan, *input));
        edges.extend(inputs.filter(|from| *from != place).map(|from| (from, place)));
    }
    let numbers: BTreeMap<GraphPlace, usize> =
        operations.keys().enumerate().map(|(number, place)| (*place, number)).collect();
    let nodes = operations.iter().map(|(place, nodes)| stream_node(plan, *place, numbers[place], nodes, flow));
    let edges = edges.iter().map(|(from, to)| {
        let kind = match (from, kind(plan, *to, &operations[to])) {
            (GraphPlace::Source(_), _) => StreamEdgeType::EventType,
            (_, StreamNodeType::Join) => StreamEdgeType::JoinInput,
            (_, StreamNodeType::Merge) => StreamEdgeType::MergeInput,
            _ => StreamEdgeType::StreamOutput,
        };
        StreamEdge {
            from: numbers[from],
            to: numbers[to],
            edge_type: kind,
            label: name(plan, *from, &operations[from]),
        }
    });
    let of_kind = |wanted: fn(&GraphPlace) -> bool| -> Vec<usize> {
        numbers.iter().filter(|(place, _)| wanted(place)).map(|(_, number)| *number).collect()
    };
    PipelineGraph {
        streams: StreamGraph {
            nodes: nodes.collect(),
            edges: edges.collect(),
            sources: of_kind(|place| matches!(place, GraphPlace::Source(_))),
            sinks: of_kind(|place| matches!(place, GraphPlace::Sink(_))),
        },
        operators: plan.nodes.iter().enumerate().map(|(id, node)| operator(plan, id, node, flow)).collect(),
        event_times: flow.map(|flow| flow.event_times.clone()),
        events_in: flow.map(|flow| flow.events_in),
        at_ns: flow.map(|flow| flow.at_ns),
        partitions: flow.map(|flow| flow.partitions.clone()).unwrap_or_default(),
        spread: flow.and_then(|flow| flow.spread.clone()),
        endpoints: endpoints(plan, flow.map_or(&[], |flow| &flow.connections)),
    }
}

fn endpoints(plan: &Plan, connections: &[EndpointFlow]) -> Vec<GraphEndpoint> {
    let endpoint = |planned: rarog_lang::graph::GraphEndpoint| {
        let role = if planned.is_source { EndpointRole::Source } else { EndpointRole::Sink };
        let own = connections.iter().filter(|of| *of.connector == *planned.connector && of.role == role);
        let worst = own.clone().max_by_key(|of| of.state);
        GraphEndpoint {
            connector: planned.connector.into(),
            kind: planned.kind.into(),
            role,
            operators: planned.nodes.iter().map(|node| *node as usize).collect(),
            state: worst.map(|of| of.state),
            error: worst.and_then(|of| of.error.clone()),
            pending_outputs: (!planned.is_source && worst.is_some()).then(|| own.map(|of| of.pending_outputs).sum()),
        }
    };
    rarog_lang::graph::endpoints(plan).into_iter().map(endpoint).collect()
}

fn place(node: &Node, index: u32) -> GraphPlace {
    match &node.op {
        Op::Input(input) => GraphPlace::Source(*input),
        Op::Send { .. } => GraphPlace::Sink(index),
        _ => GraphPlace::Stream(node.stream),
    }
}

fn place_of(plan: &Plan, node: u32) -> GraphPlace {
    place(&plan.nodes[node as usize], node)
}

fn kind(plan: &Plan, place: GraphPlace, nodes: &[NodeId]) -> StreamNodeType {
    let has = |kind| nodes.iter().any(|node| plan.nodes[*node as usize].op.properties().kind == kind);
    match place {
        GraphPlace::Source(_) => StreamNodeType::Source,
        GraphPlace::Sink(_) => StreamNodeType::Sink,
        GraphPlace::Stream(_) if has(OperatorKind::Join) => StreamNodeType::Join,
        GraphPlace::Stream(_) if has(OperatorKind::Merge) => StreamNodeType::Merge,
        GraphPlace::Stream(_) if has(OperatorKind::Timer) => StreamNodeType::Timer,
        GraphPlace::Stream(_) => StreamNodeType::Stream,
    }
}

fn name(plan: &Plan, place: GraphPlace, nodes: &[NodeId]) -> String {
    match place {
        GraphPlace::Source(input) => plan.inputs[input as usize].event.to_string(),
        GraphPlace::Stream(stream) => plan.streams[stream as usize].name.to_string(),
        GraphPlace::Sink(_) => match nodes.first().map(|node| &plan.nodes[*node as usize].op) {
            Some(Op::Send { connector, .. }) => plan.connectors[*connector as usize].name.to_string(),
            _ => "sink".into(),
        },
    }
}

fn stream_node(
    plan: &Plan,
    place: GraphPlace,
    number: usize,
    nodes: &[NodeId],
    flow: Option<&PipelineFlow>,
) -> StreamNode {
    let summary: Vec<String> = nodes.iter().map(|node| operation(plan, &plan.nodes[*node as usize])).collect();
    StreamNode {
        id: number,
        name: name(plan, place, nodes),
        node_type: kind(plan, place, nodes),
        operation_count: nodes.len(),
        operation_summary: summary.join(" "),
        metrics: metrics(plan, place, nodes, flow),
    }
}

/// Returns a vertex's counts of received, emitted and filtered records.
fn metrics(plan: &Plan, place: GraphPlace, nodes: &[NodeId], flow: Option<&PipelineFlow>) -> StreamMetrics {
    let of = |node: NodeId| flow.and_then(|flow| flow.operators.get(node as usize)).copied().unwrap_or_default();
    let sum = |value: &dyn Fn(NodeId) -> u64| flow.map(|_| nodes.iter().map(|node| value(*node)).sum::<u64>());
    let comes_from_outside = |node: NodeId| {
        let inputs = &plan.nodes[node as usize].inputs;
        inputs.is_empty() || inputs.iter().any(|input| place_of(plan, *input) != place)
    };
    let last = match place {
        GraphPlace::Stream(stream) => Some(plan.streams[stream as usize].node).filter(|last| nodes.contains(last)),
        GraphPlace::Source(_) | GraphPlace::Sink(_) => None,
    };
    let last = last.or(nodes.last().copied()).unwrap_or_default();
    let filtered = |node: NodeId| {
        let OperatorFlow { events_received, events_emitted, .. } = of(node);
        if plan.nodes[node as usize].op.properties().kind.is_selective() {
            events_received.saturating_sub(events_emitted)
        } else {
            0
        }
    };
    StreamMetrics {
        events_received: sum(&|node| if comes_from_outside(node) { of(node).events_received } else { 0 }),
        events_emitted: flow.map(|_| of(last).events_emitted),
        events_filtered: sum(&filtered),
        processing_time_ns: sum(&|node| of(node).processing_time_ns),
    }
}

fn operator(plan: &Plan, id: usize, node: &Node, flow: Option<&PipelineFlow>) -> GraphOperator {
    let stream = match node.op {
        Op::Input(_) => None,
        _ => plan.streams.get(node.stream as usize).map(|stream| stream.name.to_string()),
    };
    GraphOperator {
        id,
        stream,
        kind: node.op.properties().kind.name().into(),
        operation: operation(plan, node),
        written: Some(operator_place(plan, id as NodeId)).filter(|place| place.line.is_some()),
        waits_for_watermark: node.op.waits_for_watermark(),
        inputs: node.inputs.iter().map(|input| *input as usize).collect(),
        metrics: flow.and_then(|flow| flow.operators.get(id)).copied(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn stream_metrics_aggregate_operator_counters() {
        let text = "stream Hot = Reading\n    .where(t > 50)\n    .where(t < 90)\n    .emit(t)\n";
        let plan = rarog_lang::compile::compile(text, &Default::default()).plan.expect("it compiles");
        let mut left = 100;
        let operators = plan.nodes.iter().map(|node| {
            let events_received = left;
            left -= if matches!(node.op, Op::Filter(_)) { 40 } else { 0 };
            OperatorFlow { events_received, events_emitted: left, processing_time_ns: 5, ..OperatorFlow::default() }
        });
        let flow = PipelineFlow { operators: operators.collect(), ..PipelineFlow::default() };
        let shown = json!(graph(&plan, Some(&flow)));
        let stream = &shown["nodes"][1];
        let filters = plan.nodes.iter().filter(|node| matches!(node.op, Op::Filter(_))).count() as u64;
        let time = 5 * (plan.nodes.len() as u64 - 1);
        assert_eq!(
            stream["metrics"],
            json!({"events_received": 100, "events_emitted": 100 - 40 * filters, "events_filtered": 40 * filters, "processing_time_ns": time}),
            "{shown}"
        );
        assert!(filters > 0 && shown["operators"][1]["inputs"] == json!([0]), "{shown}");
        assert_eq!(json!(graph(&plan, None))["nodes"][1]["metrics"]["events_received"], Value::Null);
    }
}
