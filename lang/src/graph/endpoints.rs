//! The connectors that a plan reads from and writes to.

use crate::edit::ALERT;
use crate::plan::{NodeId, Op, Plan};

/// All uses of one connector in one direction. The webhooks of `.alert` count as one connector.
#[derive(Clone, Debug)]
pub struct GraphEndpoint<'p> {
    pub connector: &'p str,
    pub kind: &'p str,
    pub is_source: bool,
    /// The nodes that it feeds, or that send to it.
    pub nodes: Vec<NodeId>,
}

impl GraphEndpoint<'_> {
    pub fn role(&self) -> &'static str {
        if self.is_source { "source" } else { "sink" }
    }

    pub fn label(&self) -> String {
        format!("{} {} ({})", self.role(), self.connector, self.kind)
    }
}

/// Returns the sources, and then the sinks.
pub fn endpoints(plan: &Plan) -> Vec<GraphEndpoint<'_>> {
    let named = |connector: u32| plan.connectors.get(connector as usize).map(|of| (&*of.name, &*of.kind));
    let mut all: Vec<GraphEndpoint> = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let connectors: Vec<(&str, &str)> = match &node.op {
            Op::Input(input) => {
                let indices = plan.inputs[*input as usize].subscriptions.iter();
                indices.filter_map(|index| named(plan.subscriptions.get(*index as usize)?.connector)).collect()
            }
            Op::Send { connector, .. } => Vec::from_iter(named(*connector)),
            Op::Alert { webhook: Some(_), .. } => vec![(ALERT, "http")],
            _ => continue,
        };
        let is_source = matches!(node.op, Op::Input(_));
        for (connector, kind) in connectors {
            match all.iter_mut().find(|known| known.connector == connector && known.is_source == is_source) {
                Some(known) if known.nodes.last() == Some(&id) => {}
                Some(known) => known.nodes.push(id),
                None => all.push(GraphEndpoint { connector, kind, is_source, nodes: vec![id] }),
            }
        }
    }
    all.sort_by_key(|endpoint| !endpoint.is_source);
    all
}
