//! Renders a plan as a timely dataflow: one operator per chain of nodes, and an exchange before every keyed node.

use super::align::ChunkAligner;
use super::chain::{OperatorChain, count};
use super::collect::CollectorInputs;
use super::combine::CombiningExchange;
use super::driver::{aligned, direct};
use super::exchange::{BatchStream, EnvelopeStream, address, broadcast_chunks, by_peer, enclose, flat_map};
use super::prepared::restore;
use super::readers::Readers;
use super::rules::RuleSet;
use super::runner::OperatorRunner;
use super::side_edges::{fronts, to_all_peers, to_owners};
use super::source::{self, SourceBatch};
use super::thread::PipelineJob;
use super::tick::Tick;
use crate::batch::Batch;
use crate::clock::keys::side_inputs::SideInput;
use crate::interface::filter_index::{IndexedPort, SharedIndex};
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::Lap;
use crate::observe::trace::TracePoint;
use crate::operators::{self, ClockedOperator};
use crate::run::RunState;
use crate::run::route::{self, InputRouting, Spread};
use crate::state::snapshot::SnapshotReader;
use rarog_plan::plan::{NodeId, Op};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use timely::dataflow::channels::pact::Pipeline;
use timely::dataflow::operators::Concatenate;
use timely::dataflow::{Scope, Stream};

/// The minimum number of rules on one stream that are combined into one operator.
const MIN_RULES: usize = 4;

/// The output stream of a node, and its distribution.
type RenderedNode<'scope> = (BatchStream<'scope>, Spread);

/// The graph of one peer while it is built.
struct GraphBuilder<'scope, 'run> {
    scope: Scope<'scope, Tick>,
    shared: &'run Arc<RunState>,
    job: &'run PipelineJob,
    readers: Readers,
    source: Stream<'scope, Tick, Vec<SourceBatch>>,
    /// With several processes, the chunks of all of them.
    chunks: Option<BatchStream<'scope>>,
    /// The output of the last node of each chain. Earlier nodes have no readers outside the chain.
    rendered: Vec<Option<RenderedNode<'scope>>>,
    /// The indexes of the conditions of each node's readers.
    indexes: HashMap<NodeId, Rc<RefCell<SharedIndex>>>,
}

/// Builds the graph of a plan at this peer.
pub(super) fn render<'scope>(
    scope: Scope<'scope, Tick>,
    shared: &Arc<RunState>,
    job: &PipelineJob,
    gathered: &[NodeId],
) -> Result<(), String> {
    let source = source::render(scope, shared.clone(), job.intake.clone());
    let chunks = (shared.layout.processes > 1).then(|| broadcast_chunks(source.clone(), shared));
    let readers = Readers::of(&shared.plan, job.clock_mode);
    let rendered = vec![None; shared.plan.nodes.len()];
    let mut graph = GraphBuilder { scope, shared, job, readers, source, chunks, rendered, indexes: HashMap::new() };
    let mut collected = CollectorInputs::new(shared.clone());
    let mut done = vec![false; shared.plan.nodes.len()];
    let mut nodes = Vec::from_iter((0..).zip(&shared.plan.nodes));
    // Clocks come last in a plan, but the operators that wait for them need their edges.
    nodes.sort_by_key(|(id, node)| if let Op::Clocks(_) = node.op { node.inputs[0] } else { *id });
    for (id, node) in nodes {
        let (chain, last) = match node.op {
            _ if done[id as usize] => continue,
            Op::Input(input) => (vec![id], graph.input(Some(input as usize))),
            Op::Late { .. } => (vec![id], graph.late(id)?),
            _ => graph.operator(id)?,
        };
        let end = chain[chain.len() - 1];
        let of_rules = graph.rules(end, &last, gathered, &mut collected)?;
        for &node in chain.iter().chain(&of_rules) {
            done[node as usize] = true;
        }
        graph.rendered[end as usize] = Some(last);
    }
    graph.collector(collected, gathered);
    Ok(())
}

impl<'scope> GraphBuilder<'scope, '_> {
    /// Returns the stream of one plan input, or with `None` the chunks without rows.
    fn input(&self, input: Option<usize>) -> RenderedNode<'scope> {
        let edge = flat_map(self.source.clone(), "input", move |SourceBatch { chunk, inputs }, give| {
            give(Batch::new(chunk, input.and_then(|input| inputs[input].clone())));
        });
        (edge, Spread::Local)
    }

    /// The late rows of the operator that a `late(S)` reads.
    fn late(&self, id: NodeId) -> Result<RenderedNode<'scope>, String> {
        let shared = self.shared.clone();
        let of = shared.plan.nodes[id as usize].inputs.first().and_then(|of| self.rendered.get(*of as usize)?.clone());
        let (edge, spread) = of.ok_or("a late() of the plan reads nothing")?;
        let edge = flat_map(edge, "late", move |Batch { chunk, mut late, .. }, give| {
            if let Some(tracer) = &shared.env.tracer {
                tracer.output(&shared.plan, TracePoint { chunk: chunk.seq, node: id }, &mut late);
            }
            shared.env.gauges.passed(id, &chunk, count(&late), late.as_ref(), Lap::default());
            give(Batch::new(chunk, late));
        });
        Ok((edge, spread))
    }

    /// Returns the inputs of a node. A broadcast input contributes only its first copy, unless the node reads the
    /// local one.
    fn inputs(&self, id: NodeId) -> Result<Vec<RenderedNode<'scope>>, String> {
        let node = &self.shared.plan.nodes[id as usize];
        let layout = self.shared.layout;
        if node.inputs.is_empty() {
            return Ok(vec![self.input(None)]);
        }
        let input = |(port, input): (usize, &NodeId)| {
            let rendered = self.rendered[*input as usize].clone();
            let (edge, spread) = rendered.ok_or(format!("node {id} of the plan reads one that comes after it"))?;
            if spread != Spread::Broadcast || route::input_routing(node, &[], layout).reads_copy(&node.op, port) {
                return Ok((edge, spread));
            }
            let is_first = layout.process == 0;
            Ok((
                flat_map(edge, "first copy", move |batch, give| {
                    if let Some(batch) = is_first.then_some(batch) {
                        give(batch);
                    }
                }),
                Spread::One,
            ))
        };
        node.inputs.iter().enumerate().map(input).collect()
    }

    /// Builds the chain of a node and the successors that need no exchange. Also returns its output distribution.
    fn chain(&self, id: NodeId, routing: InputRouting, spreads: &[Spread]) -> Result<(OperatorChain, Spread), String> {
        let plan = &self.shared.plan;
        let layout = self.shared.layout;
        let mut last = id;
        let mut runners = vec![self.runner(id, routing)?];
        let mut spread = route::spread(routing, spreads);
        while let Some(next) = self.readers.next(plan, last) {
            let routing = route::input_routing(&plan.nodes[next as usize], &[spread], layout);
            if routing != InputRouting::InPlace && layout.peers() > 1 || spread == Spread::Broadcast {
                break;
            }
            runners.push(self.runner(next, routing)?);
            (last, spread) = (next, route::spread(routing, &[spread]));
        }
        let thread = self.scope.index() - layout.first_peer();
        let mut chain = OperatorChain::new(runners, self.shared.env.gauges.turn_of_thread(thread));
        if thread == 0 && (layout.process == 0 || routing != InputRouting::Single) {
            chain.begin();
        }
        Ok((chain, spread))
    }

    /// Builds the operator of a node, with its initial state.
    fn runner(&self, id: NodeId, routing: InputRouting) -> Result<OperatorRunner, String> {
        let start = &self.job.start;
        let layout = self.shared.layout;
        let peer = self.scope.index();
        let context = OperatorContext::new(self.shared.clone(), id, self.job.clock_mode);
        let sharing = routing.sharing(peer, layout);
        if let Some(operator) = start.operators.as_ref().and_then(|prepared| prepared.take(id)) {
            return Ok(OperatorRunner::new(operator.into_local(), context, sharing));
        }
        if let Op::View(view) = &context.node().op {
            let view: Box<dyn Operator> = Box::new(operators::View::new(view, &context));
            return Ok(OperatorRunner::new(ClockedOperator::new(view, &context), context, sharing));
        }
        let mut operator = ClockedOperator::build(&context)?;
        debug_assert!(!operator.operator.has_state() || context.node().op.has_state());
        if let Some(state) = start.states.get(&id).filter(|_| routing.runs_at(peer, layout)) {
            restore(&mut operator, &SnapshotReader::new(state, sharing.0, sharing.1), &context)?;
        }
        Ok(OperatorRunner::new(operator.into_local(), context, sharing))
    }

    /// Builds the operator of a node and of the successors that are fused with it, and returns which these are.
    fn operator(&mut self, id: NodeId) -> Result<(Vec<NodeId>, RenderedNode<'scope>), String> {
        let node = &self.shared.plan.nodes[id as usize];
        let layout = self.shared.layout;
        let peer = self.scope.index();
        let inputs = self.inputs(id)?;
        let spreads: Vec<Spread> = inputs.iter().map(|(_, spread)| *spread).collect();
        let routing = route::input_routing(node, &spreads, layout);
        let (mut chain, spread) = self.chain(id, routing, &spreads)?;
        let ids = chain.nodes().collect();
        let waits = matches!(node.op, Op::Enrich(_));
        let is_exchanged = routing != InputRouting::InPlace && layout.peers() > 1;
        // After an exchange, each reader has other rows.
        if !is_exchanged && !spreads.contains(&Spread::Broadcast) && self.shared.env.tracer.is_none() {
            for (port, condition) in operators::port_conditions(&self.shared.plan, id) {
                let index = self.indexes.entry(node.inputs[port]).or_default().clone();
                chain.add_indexed_port(IndexedPort::new(index, port, condition));
            }
        }
        let side = self.side_inputs(id, routing)?;
        if let ([(edge, _)], false) = (inputs.as_slice(), waits || is_exchanged || !side.is_empty()) {
            return Ok((ids, (direct(edge.clone(), chain), spread)));
        }
        let (side, side_spreads): (Vec<_>, Vec<_>) = side.into_iter().unzip();
        let spreads = [spreads, side_spreads].concat();
        let mut expected = spreads.iter().map(|spread| if is_exchanged { spread.senders(layout) } else { 1 }).sum();
        let mut envelopes = self.addressed(inputs, routing, chain.context());
        envelopes.extend(side);
        if is_exchanged && let Some(chunks) = self.chunks.clone() {
            let runs_here = routing.runs_at(peer, layout);
            let chunks = flat_map(chunks, "own chunks", move |batch, give| {
                if let Some(batch) = runs_here.then_some(batch) {
                    give(batch);
                }
            });
            envelopes.push(enclose(chunks, 0, peer, false, self.shared));
            expected += 1;
        }
        let envelopes = self.scope.concatenate(envelopes);
        let align = ChunkAligner::new(spreads.len(), expected, routing != InputRouting::InPlace, self.shared);
        let edge = if is_exchanged {
            aligned(envelopes, by_peer(self.shared), align, chain)
        } else {
            aligned(envelopes, Pipeline, align, chain)
        };
        Ok((ids, (edge, spread)))
    }

    /// Routes the side inputs of a node, and returns each with the distribution of its senders.
    fn side_inputs(&self, id: NodeId, routing: InputRouting) -> Result<Vec<(EnvelopeStream<'scope>, Spread)>, String> {
        let shared = self.shared;
        let routed = |(port, input): (u32, &SideInput)| match *input {
            SideInput::Ticks(key) => {
                let (edge, spread) = self.input(Some(key.input as usize));
                Ok((to_owners(edge, key.column, port, shared), spread))
            }
            SideInput::AllTicks(key) => {
                let (edge, spread) = self.input(Some(key.input as usize));
                Ok((to_all_peers(edge, Some(key.column), port, routing, shared), spread))
            }
            SideInput::Front(of) => {
                let (edge, spread) = self.rendered[of as usize].clone().ok_or("a front of the plan has no operator")?;
                Ok((to_all_peers(fronts(edge), None, port, routing, shared), spread))
            }
        };
        let first = shared.plan.nodes[id as usize].inputs.len() as u32;
        (first..).zip(&self.readers.side_inputs[id as usize]).map(routed).collect()
    }

    /// Builds one operator for the rules that read a node, if there are many, and returns their nodes.
    fn rules(
        &self,
        id: NodeId,
        (edge, spread): &RenderedNode<'scope>,
        gathered: &[NodeId],
        collected: &mut CollectorInputs<'scope>,
    ) -> Result<Vec<NodeId>, String> {
        let plan = &self.shared.plan;
        let mut rules = self.readers.rules(plan, id);
        rules.retain(|rule| !rule.iter().any(|node| gathered.contains(node)));
        if rules.len() < MIN_RULES || *spread == Spread::Broadcast || self.shared.env.tracer.is_some() {
            return Ok(Vec::new());
        }
        let chain = |nodes: &[NodeId]| Ok(self.chain(nodes[0], InputRouting::InPlace, &[*spread])?.0.without_slices());
        let chains = |rule: &Vec<NodeId>| {
            rule.split_inclusive(|node| plan.nodes[*node as usize].op.is_sink()).map(chain).collect()
        };
        collected.add_rules(
            edge.clone(),
            *spread,
            RuleSet::new(rules.iter().map(chains).collect::<Result<_, String>>()?),
        );
        Ok(rules.concat())
    }

    /// Routes the inputs of a node to their destination peers.
    fn addressed(
        &self,
        inputs: Vec<RenderedNode<'scope>>,
        routing: InputRouting,
        context: &OperatorContext,
    ) -> Vec<EnvelopeStream<'scope>> {
        if let ([(own, Spread::Local)], Some(chunks)) = (&inputs[..], &self.chunks)
            && let Some(exchange) = CombiningExchange::new(routing, self.scope.index(), context)
        {
            return vec![exchange.render(own.clone(), chunks.clone())];
        }
        (0..).zip(inputs).map(|(port, input)| address(input, port, routing, context)).collect()
    }

    /// Connects all outputs, all leaves and the chunk stream to the collector.
    fn collector(self, mut inputs: CollectorInputs<'scope>, gathered: &[NodeId]) {
        let (chunks, spread) = self.chunks.clone().map_or_else(|| self.input(None), |chunks| (chunks, Spread::All));
        inputs.add(chunks, spread, None);
        for (id, node) in (0..).zip(self.rendered) {
            let Some((edge, spread)) = node else { continue };
            let is_output = self.shared.plan.nodes[id as usize].op.is_sink();
            let is_gathered = gathered.contains(&id);
            if is_gathered {
                inputs.gather(edge.clone(), spread, id);
            }
            // A reader in another process does not signal to this one that the local part of the node is done.
            if is_output || self.readers.is_leaf(id) || self.chunks.is_some() {
                inputs.add(edge, spread, (is_output && !is_gathered).then_some(id));
            }
        }
        inputs.render(self.scope);
    }
}
