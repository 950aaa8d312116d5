//! The end of the graph. On the first peer of each process, it collects each chunk from all leaves and outputs in chunk
//! order, passes it to the host and returns the chunk's credit.

use super::align::{ChunkAligner, CompleteChunk};
use super::envelope::{Envelope, SentRows};
use super::exchange::{BatchStream, Batches, EnvelopeStream, enclose, flat_map};
use super::route::Spread;
use super::rules::RuleSet;
use super::tick::Tick;
use crate::batch::{Barrier, Batch, Rows};
use crate::run_state::{CompletedChunk, OutputRows, RunState};
use rarog_plan::plan::NodeId;
use std::sync::Arc;
use timely::dataflow::Scope;
use timely::dataflow::channels::pact::{Exchange, ParallelizationContract, Pipeline};
use timely::dataflow::operators::Concatenate;
use timely::dataflow::operators::generic::Operator as _;

/// The edges that lead to the collector.
pub struct CollectorInputs<'scope> {
    shared: Arc<RunState>,
    edges: Vec<EnvelopeStream<'scope>>,
    /// The output node of each port. Ports without one only signal completion.
    nodes: Vec<Option<NodeId>>,
    /// The number of envelopes per chunk.
    expected: usize,
    /// Further envelopes of the chunks that this process has read.
    expected_of_own: usize,
}

impl<'scope> CollectorInputs<'scope> {
    pub fn new(shared: Arc<RunState>) -> CollectorInputs<'scope> {
        CollectorInputs { shared, edges: Vec::new(), nodes: Vec::new(), expected: 0, expected_of_own: 0 }
    }

    fn connect(&mut self, edge: BatchStream<'scope>, to: usize, output: Option<NodeId>) {
        self.edges.push(enclose(edge, self.nodes.len() as u32, to, output.is_some(), self.shared.layout));
        self.nodes.push(output);
    }

    /// Connects an edge to the collector of the same process.
    pub fn add(&mut self, edge: BatchStream<'scope>, spread: Spread, output: Option<NodeId>) {
        self.connect(edge, self.shared.layout.first_peer(), output);
        self.expect(spread);
    }

    /// Applies rules to an edge, and sends their outputs to the collector of the same process.
    pub fn add_rules(&mut self, edge: BatchStream<'scope>, spread: Spread, mut rules: RuleSet) {
        let to = self.shared.layout.first_peer();
        let shared = self.shared.clone();
        self.edges.push(flat_map(edge, "rules", move |batch: Batch, give| {
            let outputs = shared.guard(|| "the index of filters".into(), || rules.apply(&batch)).unwrap_or_default();
            give(Envelope::local(0, to, batch.chunk, SentRows { outputs, ..SentRows::default() }));
        }));
        self.expect(spread);
    }

    fn expect(&mut self, spread: Spread) {
        self.expected += spread.local_senders(self.shared.layout);
        self.expected_of_own += usize::from(spread == Spread::Local);
    }

    /// Connects an output to the collector of the first process.
    pub fn gather(&mut self, edge: BatchStream<'scope>, spread: Spread, output: NodeId) {
        self.connect(edge, 0, Some(output));
        if self.shared.layout.process == 0 {
            self.expected += spread.senders(self.shared.layout);
        }
    }

    pub fn render(self, scope: Scope<'scope, Tick>) {
        let CollectorInputs { shared, edges, nodes, expected, expected_of_own } = self;
        let align = ChunkAligner::new(nodes.len(), expected, true, shared.start.chunk);
        let layout = shared.layout;
        let envelopes = scope.concatenate(edges);
        let collector = Collector { align: align.with_own(layout.process, expected_of_own), nodes, shared };
        match layout.peers() {
            1 => collector.render(envelopes, Pipeline),
            _ => collector.render(envelopes, Exchange::new(|envelope: &Envelope| envelope.to)),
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
        let mut open = true;
        let shared = self.shared.clone();
        envelopes.unary_frontier::<Batches, _, _, _>(pact, "collect", move |_, _| {
            move |(from, frontier), _| {
                from.for_each(|_, data| {
                    shared.guard(
                        || "an output".into(),
                        || {
                            for envelope in data.drain(..) {
                                self.push(envelope);
                            }
                        },
                    );
                });
                if open && frontier.is_empty() {
                    open = false;
                    shared.finish();
                }
            }
        });
    }

    /// Adds an envelope, and passes any completed chunks to the host.
    fn push(&mut self, envelope: Envelope) {
        self.align.push(envelope).unwrap_or_else(|error| self.shared.fail(error.to_string()));
        while let Some(CompleteChunk { chunk, ports, outputs: of_rules, .. }) = self.align.pop() {
            let outputs = self
                .nodes
                .iter()
                .zip(ports)
                .filter_map(|(node, parts)| Some(OutputRows { node: (*node)?, rows: Rows::in_order(parts)? }))
                .collect();
            // After a failure, results may be missing, so no chunk counts as complete.
            if self.shared.failed() {
                return;
            }
            let written = (chunk.barrier != Barrier::None).then(|| self.shared.take_states(chunk.seq));
            let (states, pause) = written.map_or_else(Default::default, |(states, pause)| (Some(states), pause));
            let is_own = usize::from(chunk.sender.process) == self.shared.layout.process;
            if let Some(retention) = &self.shared.counters.retention {
                retention.complete(chunk.seq);
            }
            let mut completed = CompletedChunk { chunk, outputs, states, pause };
            completed.add_outputs(of_rules);
            self.shared.host.completed(completed);
            if is_own {
                self.shared.chunk_completed();
            }
        }
    }
}
