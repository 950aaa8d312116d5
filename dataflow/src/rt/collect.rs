//! The end of the graph. On the first peer of each process, it collects each chunk from all leaves and outputs in chunk
//! order, passes it to the host and returns the chunk's credit.

use super::align::{AlignedRows, ChunkAligner};
use super::envelope::{Envelope, SentRows};
use super::exchange::{BatchStream, Batches, EnvelopeStream, by_peer, enclose, flat_map, sender};
use super::rules::RuleSet;
use super::sliced_chunk::StreamOrder;
use super::tick::Tick;
use crate::batch::{Barrier, Batch, Rows};
use crate::clock::history::StreamHistory;
use crate::order::slice::SliceDemand;
use crate::run::route::Spread;
use crate::run::{CompletedChunk, OutputRows, RunState};
use rarog_plan::plan::{NodeId, Plan};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use timely::dataflow::Scope;
use timely::dataflow::channels::pact::{ParallelizationContract, Pipeline};
use timely::dataflow::operators::Concatenate;
use timely::dataflow::operators::generic::Operator as _;

/// How often a host that has no room for the next slice is asked again.
const ROOM_POLL: Duration = Duration::from_millis(5);

/// Returns for each node the place of its stream in the [order of outputs](super::outputs_in_order).
fn stream_places(plan: &Plan) -> Vec<u32> {
    let mut first = HashMap::new();
    for (id, node) in (0..).zip(&plan.nodes).filter(|(_, node)| node.op.is_sink()) {
        first.entry(node.stream).or_insert(id);
    }
    plan.nodes.iter().map(|node| first.get(&node.stream).copied().unwrap_or(u32::MAX)).collect()
}

/// The edges that lead to the collector.
pub struct CollectorInputs<'scope> {
    shared: Arc<RunState>,
    edges: Vec<EnvelopeStream<'scope>>,
    /// The output node of each port. Ports without one only signal completion.
    nodes: Vec<Option<NodeId>>,
    streams: StreamOrder,
    /// The number of envelopes per chunk.
    expected: usize,
    /// Further envelopes of the chunks that this process has read.
    expected_of_own: usize,
}

impl<'scope> CollectorInputs<'scope> {
    pub fn new(shared: Arc<RunState>) -> CollectorInputs<'scope> {
        let streams = StreamOrder { of_ports: Vec::new(), of_nodes: stream_places(&shared.plan) };
        CollectorInputs { shared, edges: Vec::new(), nodes: Vec::new(), streams, expected: 0, expected_of_own: 0 }
    }

    fn add_port(&mut self, edge: BatchStream<'scope>, to: usize, output: Option<NodeId>) -> EnvelopeStream<'scope> {
        let envelopes = enclose(edge, self.nodes.len() as u32, to, output.is_some(), &self.shared);
        self.nodes.push(output);
        self.streams.of_ports.push(output.map(|node| self.streams.of_nodes[node as usize]));
        envelopes
    }

    /// Connects an edge to the collector of the same process.
    pub fn add(&mut self, edge: BatchStream<'scope>, spread: Spread, output: Option<NodeId>) {
        let envelopes = self.add_port(edge, self.shared.layout.first_peer(), output);
        self.edges.push(envelopes);
        self.expect(spread);
    }

    /// Applies rules to an edge, and sends their outputs to the collector of the same process.
    pub fn add_rules(&mut self, edge: BatchStream<'scope>, spread: Spread, mut rules: RuleSet) {
        let to = self.shared.layout.first_peer();
        let sender = sender(&edge, self.nodes.len() as u32, &self.shared);
        self.nodes.push(None);
        self.streams.of_ports.push(rules.nodes().map(|node| self.streams.of_nodes[node as usize]).min());
        self.edges.push(flat_map(edge, "rules", move |batch: Batch, give| {
            let outputs = sender.shared.guard(|| "the index of filters".into(), || rules.apply(&batch));
            give(sender.seal(
                to,
                &batch.chunk,
                SentRows { outputs: outputs.unwrap_or_default(), ..SentRows::default() },
            ));
        }));
        self.expect(spread);
    }

    fn expect(&mut self, spread: Spread) {
        self.expected += spread.local_senders(self.shared.layout);
        self.expected_of_own += usize::from(spread == Spread::Local);
    }

    /// Connects an output to the collector of the first process.
    pub(super) fn gather(&mut self, edge: BatchStream<'scope>, spread: Spread, output: NodeId) {
        let envelopes = self.add_port(edge, 0, Some(output));
        self.edges.push(envelopes);
        if self.shared.layout.process == 0 {
            self.expected += spread.senders(self.shared.layout);
        }
    }

    pub fn render(self, scope: Scope<'scope, Tick>) {
        let CollectorInputs { shared, edges, nodes, streams, expected, expected_of_own } = self;
        let align = ChunkAligner::new(nodes.len(), expected, true, &shared).with_streams(streams);
        let layout = shared.layout;
        let envelopes = scope.concatenate(edges);
        let pact = by_peer(&shared);
        let collector = Collector { align: align.with_own(layout.process, expected_of_own), nodes, shared };
        match layout.peers() {
            1 => collector.render(envelopes, Pipeline),
            _ => collector.render(envelopes, pact),
        }
    }
}

struct Collector {
    align: ChunkAligner,
    nodes: Vec<Option<NodeId>>,
    shared: Arc<RunState>,
}

impl Collector {
    fn render(mut self, envelopes: EnvelopeStream<'_>, pact: impl ParallelizationContract<Tick, Vec<Envelope>>) {
        let shared = self.shared.clone();
        let scope = envelopes.scope();
        envelopes.unary_frontier::<Batches, _, _, _>(pact, "collect", move |capability, info| {
            let activator = scope.activator_for(info.address);
            // It keeps the dataflow alive while the host has no room for the last slices.
            let mut capability = Some(capability);
            let mut poll = Instant::now();
            move |(from, frontier), _| {
                from.for_each(|_, data| {
                    let pushed = data.drain(..).try_for_each(|envelope| self.align.push(envelope));
                    pushed.unwrap_or_else(|error| shared.fail(error.to_string()));
                });
                if shared.guard(|| "an output".into(), || self.deliver()) == Some(SliceDemand::Later) {
                    if poll <= Instant::now() {
                        poll = Instant::now() + ROOM_POLL;
                        activator.activate_after(ROOM_POLL);
                    }
                } else if frontier.is_empty() && capability.take().is_some() {
                    shared.finish();
                }
            }
        });
    }

    /// Passes complete chunks and slices to the host. Returns its last demand.
    fn deliver(&mut self) -> SliceDemand {
        loop {
            let mut demand = SliceDemand::Whole;
            let popped = self.align.pop(|chunk| {
                demand = if self.shared.failed() { SliceDemand::Slices } else { self.shared.host.slice_demand(chunk) };
                demand
            });
            match popped.map_err(|error| self.shared.fail(error.to_string())) {
                // After a failure, results may be missing, so no chunk counts as complete.
                Ok(Some(aligned)) if !self.shared.failed() => self.complete(aligned),
                _ => return demand,
            }
        }
    }

    fn mute_history(&self, CompletedChunk { chunk, outputs, .. }: &mut CompletedChunk) {
        let Some(history) = &chunk.history else { return };
        let plan = &self.shared.plan;
        let unmuted = |OutputRows { node, rows }| {
            let count = rows.len();
            let rows = StreamHistory::of_node(history, plan, node).unmuted(&plan.nodes[node as usize].op, rows);
            self.shared
                .env
                .counters
                .muted
                .fetch_add((count - rows.as_ref().map_or(0, Rows::len)) as u64, Ordering::Relaxed);
            Some(OutputRows { node, rows: rows? })
        };
        *outputs = std::mem::take(outputs).into_iter().filter_map(unmuted).collect();
    }

    fn complete(&self, AlignedRows { chunk, ports, outputs: of_rules, .. }: AlignedRows) {
        let of_port = |(node, parts): (&Option<NodeId>, Vec<Rows>)| {
            Some(OutputRows { node: (*node)?, rows: Rows::in_order(parts)? })
        };
        let outputs = self.nodes.iter().zip(ports).filter_map(of_port).collect();
        let is_last = chunk.slice.is_none();
        let written = (is_last && chunk.barrier != Barrier::None).then(|| self.shared.take_states(chunk.seq));
        let (states, pause) = written.map_or_else(Default::default, |(states, pause)| (Some(states), pause));
        let is_own = usize::from(chunk.sender.process) == self.shared.layout.process;
        if let Some(retention) = self.shared.env.retention.as_ref().filter(|_| is_last) {
            retention.complete(chunk.seq);
        }
        let mut completed = CompletedChunk { chunk, outputs, states, pause };
        completed.add_outputs(of_rules);
        self.mute_history(&mut completed);
        self.shared.host.completed(completed);
        if is_own && is_last {
            self.shared.chunk_completed();
        }
    }
}
