//! From the plan to timely: one operator per chain of nodes, an exchange in front of every keyed node. The code does not know
//! how many peers there are.

use super::align::{ChunkAligner, CompleteChunk};
use super::chain::{OperatorChain, OperatorRunner, count};
use super::collect::Collector;
use super::envelope::Envelope;
use super::prepared::restore;
use super::readers::Readers;
use super::route::{self, InputRouting, Spread};
use super::source::{self, Intake, SourceBatch};
use super::tick::Tick;
use crate::arrival;
use crate::arrival_order::ArrivalOrder;
use crate::batch::{Batch, Chunk, Rows};
use crate::gauge::Lap;
use crate::operators::{self, ClockMode, OperatorContext};
use crate::run_state::RunState;
use crate::snapshot::{self, SnapshotReader};
use rarog_lang::plan::{Node, NodeId, Op};
use std::collections::VecDeque;
use std::sync::Arc;
use timely::container::CapacityContainerBuilder;
use timely::dataflow::channels::pact::{Exchange, Pipeline};
use timely::dataflow::operators::Concatenate;
use timely::dataflow::operators::generic::{Operator as _, OperatorInfo};
use timely::dataflow::{Scope, Stream};

type BatchStream<'scope> = Stream<'scope, Tick, Vec<Batch>>;
type EnvelopeStream<'scope> = Stream<'scope, Tick, Vec<Envelope>>;
type Batches = CapacityContainerBuilder<Vec<Batch>>;
type Envelopes = CapacityContainerBuilder<Vec<Envelope>>;

struct RenderedNode<'scope> {
    edge: BatchStream<'scope>,
    spread: Spread,
}

/// Builds the graph of a plan at this peer.
pub fn render<'scope>(
    scope: Scope<'scope, Tick>,
    shared: &Arc<RunState>,
    intake: &Arc<dyn Intake>,
    clock_mode: ClockMode,
) -> Result<(), String> {
    let peers = scope.peers();
    let source = source::render(scope, peers, shared.clone(), intake.clone());
    let readers = Readers::of(&shared.plan);
    // What the last node of each chain gives: those in front of it have no other reader.
    let mut rendered: Vec<Option<RenderedNode>> = shared.plan.nodes.iter().map(|_| None).collect();
    let mut done = vec![false; rendered.len()];
    for (id, node) in shared.plan.nodes.iter().enumerate() {
        if done[id] {
            continue;
        }
        if let Op::Input(input) = &node.op {
            let edge = input_edge(source.clone(), Some(*input as usize));
            rendered[id] = Some(RenderedNode { edge, spread: Spread::Local });
            continue;
        }
        if matches!(node.op, Op::Late { .. }) {
            rendered[id] = Some(late_edge(&rendered, node, (shared.clone(), id as NodeId))?);
            continue;
        }
        let (chain, last) = operator(scope, id as NodeId, shared, &source, &rendered, (&readers, clock_mode))?;
        chain.iter().for_each(|&node| done[node as usize] = true);
        rendered[chain[chain.len() - 1] as usize] = Some(last);
    }
    collector(scope, shared, source, rendered, &readers);
    Ok(())
}

/// The rows of one input of the plan, chunk by chunk; `None`: the chunks alone.
fn input_edge<'scope>(source: Stream<'scope, Tick, Vec<SourceBatch>>, input: Option<usize>) -> BatchStream<'scope> {
    source.unary::<Batches, _, _, _>(Pipeline, "input", move |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for batch in data.drain(..) {
                    let rows = input.and_then(|input| batch.inputs[input].clone());
                    session.give(Batch { chunk: batch.chunk, rows, late: None });
                }
            });
        }
    })
}

/// The late rows of the operator that a `late(S)` reads.
fn late_edge<'scope>(
    rendered: &[Option<RenderedNode<'scope>>],
    node: &Node,
    (shared, id): (Arc<RunState>, NodeId),
) -> Result<RenderedNode<'scope>, String> {
    let of = node.inputs.first().and_then(|of| rendered.get(*of as usize)).and_then(Option::as_ref);
    let RenderedNode { edge, spread } = of.ok_or("a late() of the plan reads nothing")?;
    let edge = edge.clone().unary::<Batches, _, _, _>(Pipeline, "late", |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for Batch { chunk, late, .. } in data.drain(..) {
                    let count = count(&late);
                    shared.counters.gauges.passed(id, count, late.as_ref(), Lap::default());
                    session.give(Batch { chunk, rows: late, late: None });
                }
            });
        }
    });
    Ok(RenderedNode { edge, spread: *spread })
}

/// The operator of a node and of those that go on with what it gives; which these are.
fn operator<'scope>(
    scope: Scope<'scope, Tick>,
    id: NodeId,
    shared: &Arc<RunState>,
    source: &Stream<'scope, Tick, Vec<SourceBatch>>,
    rendered: &[Option<RenderedNode<'scope>>],
    (readers, clock_mode): (&Readers, ClockMode),
) -> Result<(Vec<NodeId>, RenderedNode<'scope>), String> {
    let node = &shared.plan.nodes[id as usize];
    let inputs = node.inputs.iter().filter_map(|&input| rendered[input as usize].as_ref());
    let mut inputs: Vec<(BatchStream, Spread)> = inputs.map(|r| (r.edge.clone(), r.spread)).collect();
    if inputs.len() != node.inputs.len() {
        return Err(format!("node {id} of the plan reads one that comes after it"));
    }
    if inputs.is_empty() {
        inputs.push((input_edge(source.clone(), None), Spread::Local));
    }
    let spreads: Vec<Spread> = inputs.iter().map(|(_, spread)| *spread).collect();
    let take = route::take(node, &spreads);
    let peers = scope.peers();
    let turns = |id, take| turns(id, shared, clock_mode, take, (scope.index(), peers));
    let (mut ids, mut chain) = (vec![id], vec![turns(id, take)?]);
    let mut spread = route::spread(take, &spreads);
    while let Some(next) = readers.next(&shared.plan, ids[ids.len() - 1]) {
        let take = route::take(&shared.plan.nodes[next as usize], &[spread]);
        if take != InputRouting::InPlace && peers > 1 {
            break;
        }
        chain.push(turns(next, take)?);
        ids.push(next);
        spread = route::spread(take, &[spread]);
    }
    let mut chain = OperatorChain(chain);
    if scope.index() == 0 {
        chain.begin();
    }
    let waits = matches!(node.op, Op::Enrich(_));
    if let ([(edge, _)], true) = (inputs.as_slice(), !waits && (take == InputRouting::InPlace || peers == 1)) {
        return Ok((ids, RenderedNode { edge: direct(edge.clone(), chain), spread }));
    }
    let senders = |spread: &Spread| if take == InputRouting::InPlace { 1 } else { spread.senders(peers) };
    let align = ChunkAligner::new(
        inputs.len(),
        spreads.iter().map(senders).sum(),
        take != InputRouting::InPlace,
        shared.start.chunk,
    );
    let mail: Vec<EnvelopeStream> = inputs
        .into_iter()
        .enumerate()
        .map(|(port, (edge, _))| address(edge, port as u32, take, &chain.0[0].context, peers))
        .collect();
    let mail = scope.concatenate(mail);
    let numbering = chain.0[0].context.numbering().filter(|_| peers > 1);
    let step = AlignedChain { chain, align, numbering, complete: VecDeque::new() };
    let wake_for_answers = |info: OperatorInfo| {
        if waits {
            let waker = source::sync_activator(&scope, &info.address);
            shared.on_credit(Box::new(move || _ = waker.activate()));
        }
    };
    let edge = if take == InputRouting::InPlace || peers == 1 {
        mail.unary_frontier::<Batches, _, _, _>(Pipeline, "operator", |capability, info| {
            wake_for_answers(info);
            step.logic(capability)
        })
    } else {
        let pact = Exchange::new(|envelope: &Envelope| envelope.to);
        mail.unary_frontier::<Batches, _, _, _>(pact, "operator", |capability, info| {
            wake_for_answers(info);
            step.logic(capability)
        })
    };
    Ok((ids, RenderedNode { edge, spread }))
}

/// The operator of a node, with the state that the run begins with.
fn turns(
    id: NodeId,
    shared: &Arc<RunState>,
    clock_mode: ClockMode,
    take: InputRouting,
    peer: (usize, usize),
) -> Result<OperatorRunner, String> {
    let context = OperatorContext::new(shared.clone(), id, clock_mode);
    let numbering = context.numbering().filter(|_| peer.1 == 1);
    // Without keys all chunks go to peer 0.
    let sharing = if take == InputRouting::Keyed { peer } else { (0, 1) };
    if let Some(operator) = shared.start.operators.as_ref().and_then(|prepared| prepared.take(id)) {
        return Ok(OperatorRunner::new(operator, context, numbering, sharing));
    }
    if let Op::View(view) = &context.node().op {
        return Ok(OperatorRunner::new(Box::new(operators::View::new(view, &context)), context, numbering, sharing));
    }
    let mut operator = operators::build(&context)?;
    debug_assert!(operator.state_version().is_none() || context.node().op.has_state());
    let has_chunks = take == InputRouting::Keyed || peer.0 == 0;
    if let Some(state) = shared.start.states.get(&id).filter(|_| has_chunks) {
        restore(&mut *operator, &SnapshotReader::new(state, sharing.0, sharing.1), &context)?;
    }
    Ok(OperatorRunner::new(operator, context, numbering, sharing))
}

/// One input whose chunks come as they must be taken: no envelopes, nothing to align.
fn direct<'scope>(edge: BatchStream<'scope>, mut chain: OperatorChain) -> BatchStream<'scope> {
    let mut open = true;
    edge.unary_frontier::<Batches, _, _, _>(Pipeline, "operator", move |_, _| {
        move |(from, frontier), to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for Batch { chunk, rows, .. } in data.drain(..) {
                    session.give(chain.turn(chunk, vec![rows]));
                }
            });
            if open && frontier.is_empty() {
                open = false;
                chain.end();
            }
        }
    })
}

/// Puts batches into envelopes for the peers that take them.
fn address<'scope>(
    edge: BatchStream<'scope>,
    port: u32,
    take: InputRouting,
    context: &OperatorContext,
    peers: usize,
) -> EnvelopeStream<'scope> {
    let key = route::key(context.plan(), context.node, port as usize);
    let mut keys = (take == InputRouting::Keyed && peers > 1)
        .then(|| operators::KeyEvaluator::of_port(&key, port as usize, context));
    let numbering = context.numbering().filter(|_| keys.is_some());
    let shared = context.shared.clone();
    edge.unary::<Envelopes, _, _, _>(Pipeline, "address", move |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for batch in data.drain(..) {
                    let Some(keys) = &mut keys else {
                        session.give(Envelope { port, to: 0, batch: Batch { late: None, ..batch }, places: None });
                        continue;
                    };
                    let rows = batch.rows;
                    let places = numbering.as_ref().zip(rows.as_ref());
                    let places = places.map(|(order, rows)| Arc::new(arrival::places(order, port as usize, rows)));
                    let parts = shared.guard(|| "the exchange".into(), || scatter(keys, rows, peers));
                    let mut parts = parts.unwrap_or_default().into_iter();
                    for to in 0..peers as u64 {
                        let batch = Batch { chunk: batch.chunk.clone(), rows: parts.next().flatten(), late: None };
                        session.give(Envelope { port, to, batch, places: places.clone() });
                    }
                }
            });
        }
    })
}

/// Splits rows by the bin of their key.
fn scatter(keys: &mut operators::KeyEvaluator, rows: Option<Rows>, peers: usize) -> Vec<Option<Rows>> {
    let Some(rows) = rows else { return Vec::new() };
    let columns = keys.of(&rows);
    let mut parts = vec![Vec::new(); peers];
    for (row, hash) in columns.hashes.iter().enumerate() {
        parts[snapshot::peer(snapshot::bin(*hash), peers)].push(row as u32);
    }
    parts.into_iter().map(|part| rows.clone().select(&part)).collect()
}

/// A chain whose chunks have to be put together, or into order, first.
struct AlignedChain {
    chain: OperatorChain,
    align: ChunkAligner,
    /// By which its rows are numbered among those of all peers.
    numbering: Option<Arc<ArrivalOrder>>,
    /// Chunks that wait for answers, with their rows by port.
    complete: VecDeque<(Arc<Chunk>, Vec<Option<Rows>>)>,
}

type Frontier = timely::progress::frontier::MutableAntichain<Tick>;
type InputHandle<P> = timely::dataflow::operators::generic::InputHandleCore<Tick, Vec<Envelope>, P>;
type OutputHandle<'a> = timely::dataflow::operators::generic::OutputBuilderSession<'a, Tick, Batches>;

impl AlignedChain {
    /// What has become complete is applied, one chunk after the other.
    fn logic<P: timely::communication::Pull<timely::dataflow::channels::Message<Tick, Vec<Envelope>>>>(
        mut self,
        capability: timely::dataflow::operators::Capability<Tick>,
    ) -> impl FnMut((&mut InputHandle<P>, &Frontier), &mut OutputHandle<'_>) {
        let mut capability = Some(capability);
        move |(from, frontier), to| {
            from.for_each(|_, data| data.drain(..).for_each(|envelope| self.align.push(envelope)));
            if let Some(capability) = &mut capability {
                while let Some(CompleteChunk { chunk, ports, places }) = self.align.pop() {
                    let mut ports: Vec<Option<Rows>> = ports.into_iter().map(Rows::in_order).collect();
                    if let Some(order) = &self.numbering {
                        arrival::number(order, &mut ports, Some(places));
                    }
                    self.chain.request(&chunk, &ports);
                    self.complete.push_back((chunk, ports));
                }
                while self.chain.is_ready()
                    && let Some((chunk, ports)) = self.complete.pop_front()
                {
                    to.session(&*capability).give(self.chain.turn(chunk, ports));
                }
                if let (true, Some(tick)) =
                    (self.align.is_empty() && self.complete.is_empty(), frontier.frontier().iter().min())
                {
                    capability.downgrade(tick);
                }
            }
            if frontier.is_empty() && self.complete.is_empty() && capability.take().is_some() {
                self.chain.end();
            }
        }
    }
}

/// Leads every output, every leaf and the source to the collector at peer 0.
fn collector<'scope>(
    scope: Scope<'scope, Tick>,
    shared: &Arc<RunState>,
    source: Stream<'scope, Tick, Vec<SourceBatch>>,
    rendered: Vec<Option<RenderedNode<'scope>>>,
    readers: &Readers,
) {
    let peers = scope.peers();
    let plan = &shared.plan;
    let mut nodes: Vec<Option<NodeId>> = vec![None];
    let mut mail = vec![enclose(input_edge(source, None), 0, false)];
    let mut expected = 1;
    for (id, node) in (0..).zip(rendered) {
        let Some(node) = node else { continue };
        let output = plan.nodes[id as usize].op.is_sink();
        if output || readers.is_leaf(id) {
            mail.push(enclose(node.edge, nodes.len() as u32, output));
            nodes.push(output.then_some(id));
            expected += node.spread.senders(peers);
        }
    }
    let mut collector = Collector::new(nodes, expected, shared.clone());
    let mail = scope.concatenate(mail);
    let of_collector = shared.clone();
    let logic = move |data: &mut Vec<Envelope>| {
        of_collector.guard(|| "an output".into(), || data.drain(..).for_each(|envelope| collector.push(envelope)));
    };
    if peers == 1 {
        finish(mail, Pipeline, shared.clone(), logic);
    } else {
        finish(mail, Exchange::new(|envelope: &Envelope| envelope.to), shared.clone(), logic);
    }
}

fn finish<'scope, P>(
    mail: EnvelopeStream<'scope>,
    pact: P,
    shared: Arc<RunState>,
    mut logic: impl FnMut(&mut Vec<Envelope>) + 'static,
) where
    P: timely::dataflow::channels::pact::ParallelizationContract<Tick, Vec<Envelope>>,
{
    let mut open = true;
    mail.unary_frontier::<Batches, _, _, _>(pact, "collect", move |_, _| {
        move |(from, frontier), _| {
            from.for_each(|_, data| logic(data));
            if open && frontier.is_empty() {
                open = false;
                shared.come_through();
            }
        }
    });
}

fn enclose<'scope>(edge: BatchStream<'scope>, port: u32, with_rows: bool) -> EnvelopeStream<'scope> {
    edge.unary::<Envelopes, _, _, _>(Pipeline, "enclose", move |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for mut batch in data.drain(..) {
                    batch.rows = batch.rows.filter(|_| with_rows);
                    batch.late = None;
                    session.give(Envelope { port, to: 0, batch, places: None });
                }
            });
        }
    })
}
