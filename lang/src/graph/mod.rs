//! Renders a plan as terminal text, as a diagram or as JSON.

mod drawing;
mod endpoints;
pub mod layout;
mod picture;

pub use drawing::Drawing;
pub use endpoints::{GraphEndpoint, endpoints};

use crate::describe::operator;
use crate::plan::{Node, NodeId, Op, Plan};
use std::fmt::Write;

/// Nodes that read a node, in the order of the plan.
fn readers(plan: &Plan, id: NodeId) -> impl Iterator<Item = NodeId> + '_ {
    let reads = move |(_, node): &(usize, &Node)| node.inputs.contains(&id);
    plan.nodes.iter().enumerate().filter(reads).map(|(reader, _)| reader as NodeId)
}

fn stream(plan: &Plan, node: &Node) -> String {
    match &node.op {
        Op::Input(_) => String::new(),
        _ => plan.streams.get(node.stream as usize).map_or(String::new(), |stream| stream.name.to_string()),
    }
}

/// Renders one tree per source. A node with several inputs is drawn under its first input and referenced under the
/// others. The connectors follow.
///
/// ```text
/// SensorReading
/// └─ HighTemp .where(temperature > 50.0)
///    └─ HighTemp .select(sensor_id, temperature) as HighTemp
/// ```
pub fn graph_ascii(plan: &Plan) -> String {
    let mut text = String::new();
    let roots = plan.nodes.iter().enumerate().filter(|(_, node)| node.inputs.is_empty());
    for (id, node) in roots {
        text.push_str(&label(plan, node));
        text.push('\n');
        branches(plan, id as NodeId, "", &mut text);
    }
    for (index, endpoint) in endpoints(plan).iter().enumerate() {
        let name = |id: &NodeId| match &plan.nodes[*id as usize] {
            Node { op: Op::Input(input), .. } => plan.inputs[*input as usize].event.to_string(),
            node => stream(plan, node),
        };
        let mut names: Vec<String> = endpoint.nodes.iter().map(name).collect();
        names.dedup();
        let arrow = if endpoint.is_source { '→' } else { '←' };
        _ = writeln!(text, "{}{} {arrow} {}", if index == 0 { "\n" } else { "" }, endpoint.label(), names.join(", "));
    }
    text
}

fn label(plan: &Plan, node: &Node) -> String {
    match &node.op {
        Op::Input(input) => {
            let mut from: Vec<String> = plan.inputs[*input as usize]
                .subscriptions
                .iter()
                .filter_map(|&index| plan.subscriptions.get(index as usize))
                .filter_map(|subscription| plan.connectors.get(subscription.connector as usize))
                .map(|connector| connector.name.to_string())
                .collect();
            from.sort();
            from.dedup();
            let from = if from.is_empty() { String::new() } else { format!(" from {}", from.join(", ")) };
            format!("{}{from}", operator(plan, node))
        }
        _ => format!("{} {}", stream(plan, node), operator(plan, node)),
    }
}

fn branches(plan: &Plan, id: NodeId, indent: &str, text: &mut String) {
    let readers: Vec<NodeId> = readers(plan, id).collect();
    for (index, &reader) in readers.iter().enumerate() {
        let last = index + 1 == readers.len();
        let node = &plan.nodes[reader as usize];
        let here = node.inputs.first() == Some(&id);
        let (branch, below) = if last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
        let see = if here { "" } else { " (drawn below its first input)" };
        // Writing to a string cannot fail.
        _ = writeln!(text, "{indent}{branch}{}{see}", label(plan, node));
        if here {
            branches(plan, reader, &format!("{indent}{below}"), text);
        }
    }
}

/// Converts a plan to a diagram of boxes and arrows.
pub fn drawing(plan: &Plan) -> Drawing {
    let nodes = plan.nodes.iter().enumerate();
    let arrows = nodes.flat_map(|(id, node)| node.inputs.iter().map(move |input| (*input as usize, id, String::new())));
    let boxes = plan.nodes.iter().map(|node| vec![label(plan, node)]).collect();
    let mut drawing = Drawing { boxes, arrows: arrows.collect() };
    for endpoint in endpoints(plan) {
        drawing.attach(vec![endpoint.label()], endpoint.is_source, endpoint.nodes.iter().map(|node| *node as usize));
    }
    drawing
}

/// `{"version":1,"nodes":[{"id","stream","operator","fields"}],"edges":[{"from","to"}],"endpoints":[…]}` on one
/// line. `fields` are the columns that something downstream reads.
pub fn graph_json(plan: &Plan) -> String {
    let quoted = |text: &str| {
        let mut out = String::new();
        crate::value::json::write_json_string(&mut out, text);
        out
    };
    let mut nodes = Vec::new();
    let mut edges = Vec::new();
    for (id, node) in plan.nodes.iter().enumerate() {
        let columns =
            plan.layouts.get(node.layout as usize).map(|layout| layout.columns.as_slice()).unwrap_or_default();
        let fields: Vec<String> = columns.iter().map(|column| quoted(&column.name)).collect();
        nodes.push(format!(
            "{{\"id\":{id},\"stream\":{},\"operator\":{},\"fields\":[{}]}}",
            quoted(&stream(plan, node)),
            quoted(&label(plan, node)),
            fields.join(",")
        ));
        edges.extend(node.inputs.iter().map(|input| format!("{{\"from\":{input},\"to\":{id}}}")));
    }
    let endpoint = |endpoint: &GraphEndpoint| {
        let [connector, kind, role] = [endpoint.connector, endpoint.kind, endpoint.role()].map(quoted);
        let nodes = endpoint.nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
        format!("{{\"connector\":{connector},\"kind\":{kind},\"role\":{role},\"nodes\":[{nodes}]}}")
    };
    let [nodes, edges, endpoints] =
        [nodes, edges, endpoints(plan).iter().map(endpoint).collect()].map(|list| list.join(","));
    format!("{{\"version\":1,\"nodes\":[{nodes}],\"edges\":[{edges}],\"endpoints\":[{endpoints}]}}\n")
}
