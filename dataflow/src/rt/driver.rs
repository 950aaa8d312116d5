//! Runs a chain as an operator of timely, which stops while too many of its slices are in flight, or while it waits for a fetch.

use super::align::{AlignedRows, ChunkAligner};
use super::chain::{ChainInput, OperatorChain};
use super::envelope::Envelope;
use super::exchange::{BatchStream, Batches, EnvelopeStream};
use super::runner::RunnerInput;
use super::source::sync_activator;
use super::tick::{DATA, Tick};
use crate::batch::{Batch, Rows};
use crate::order::slice::SliceDemand;
use crate::run::SliceCredit;
use rarog_plan::plan::Op;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use timely::dataflow::channels::pact::{ParallelizationContract, Pipeline};
use timely::dataflow::operators::generic::Operator as _;
use timely::scheduling::SyncActivator;

const SLICES_IN_FLIGHT: usize = 2;

struct ChainDriver {
    chain: OperatorChain,
    in_flight: Vec<Weak<SliceCredit>>,
    /// `None` once it is registered for credits and responses.
    waker: Option<SyncActivator>,
}

impl ChainDriver {
    fn new(chain: OperatorChain, waker: SyncActivator) -> ChainDriver {
        ChainDriver { chain, in_flight: Vec::new(), waker: Some(waker) }
    }

    fn register_waker(&mut self) {
        if let Some(waker) = self.waker.take() {
            self.chain.context().shared.on_credit(Box::new(move || _ = waker.activate()));
        }
    }

    fn is_blocked(&mut self) -> bool {
        self.in_flight.retain(|credit| credit.strong_count() > 0);
        self.in_flight.len() >= SLICES_IN_FLIGHT || self.chain.first().is_waiting()
    }

    /// Produces batches until it is blocked or `next` has no input. Returns whether it has run out of input.
    fn run(
        &mut self,
        mut next: impl FnMut(&mut OperatorChain) -> Option<ChainInput>,
        mut give: impl FnMut(Batch),
    ) -> bool {
        while !self.is_blocked() {
            let chain = &mut self.chain;
            let Some(mut batch) = chain.resume().or_else(|| next(chain).map(|input| chain.turn(input))) else {
                return true;
            };
            if batch.chunk.slice.is_some()
                && let Some(slice) = &mut Arc::make_mut(&mut batch.chunk).slice
            {
                self.register_waker();
                let credit = Arc::new(SliceCredit(Arc::downgrade(&self.chain.context().shared)));
                self.in_flight.push(Arc::downgrade(&credit));
                slice.credit = Some(credit);
            }
            give(batch);
        }
        false
    }
}

/// Renders a chain whose single input needs neither envelopes nor alignment.
pub fn direct<'scope>(edge: BatchStream<'scope>, chain: OperatorChain) -> BatchStream<'scope> {
    let scope = edge.scope();
    edge.unary_frontier::<Batches, _, _, _>(Pipeline, "operator", move |_, info| {
        let mut driver = ChainDriver::new(chain, sync_activator(&scope, &info.address));
        let mut queue: VecDeque<Batch> = VecDeque::new();
        // Held while the chain is blocked.
        let mut capability = None;
        let mut open = true;
        move |(from, frontier), to| {
            from.for_each(|time, data| {
                queue.extend(data.drain(..));
                if capability.is_none() {
                    let mut session = to.session(&time);
                    if !driver.run(|_| queue.pop_front().map(Into::into), |batch| session.give(batch)) {
                        capability = time.retain_least(0);
                    }
                }
            });
            capability.take_if(|capability| {
                let mut session = to.session(&*capability);
                driver.run(|_| queue.pop_front().map(Into::into), |batch| session.give(batch))
            });
            if open && capability.is_none() && frontier.is_empty() {
                open = false;
                driver.chain.end();
            }
        }
    })
}

/// The input of a chain whose chunks must first be reassembled or reordered.
struct AlignedInput {
    align: ChunkAligner,
    /// If the first operator makes requests, the chunks that wait for responses.
    requested: Option<VecDeque<ChainInput>>,
}

impl AlignedInput {
    fn next(&mut self, chain: &mut OperatorChain) -> Option<ChainInput> {
        let Some(requested) = &mut self.requested else { return pop(&mut self.align, SliceDemand::Slices, chain) };
        while let Some(input) = pop(&mut self.align, SliceDemand::Whole, chain) {
            chain.first().request(&input.rows);
            requested.push_back(input);
        }
        if chain.first().is_ready() { requested.pop_front() } else { None }
    }

    fn has_requests(&self) -> bool {
        self.requested.as_ref().is_some_and(|requested| !requested.is_empty())
    }
}

fn pop(align: &mut ChunkAligner, demand: SliceDemand, chain: &OperatorChain) -> Option<ChainInput> {
    let shared = &chain.context().shared;
    let popped = align.pop(|_| demand).map_err(|error| shared.fail(error.to_string()));
    let AlignedRows { chunk, ports, places, partials, .. } = popped.ok()??;
    let ports = ports.into_iter().map(Rows::in_order).collect();
    let places = (shared.layout.peers() > 1).then_some(places);
    Some(ChainInput { rows: RunnerInput { chunk, ports, places }, partials })
}

/// Renders a chain that applies rows as soon as `align` has put them in order.
pub fn aligned<'scope>(
    envelopes: EnvelopeStream<'scope>,
    pact: impl ParallelizationContract<Tick, Vec<Envelope>>,
    align: ChunkAligner,
    chain: OperatorChain,
) -> BatchStream<'scope> {
    let scope = envelopes.scope();
    envelopes.unary_frontier::<Batches, _, _, _>(pact, "operator", move |capability, info| {
        let requests = matches!(chain.context().node().op, Op::Enrich(_));
        let mut driver = ChainDriver::new(chain, sync_activator(&scope, &info.address));
        if requests {
            driver.register_waker();
        }
        let mut input = AlignedInput { align, requested: requests.then(VecDeque::new) };
        let mut capability = Some(capability.delayed(&DATA));
        move |(from, frontier), to| {
            from.for_each(|_, data| {
                let pushed = data.drain(..).try_for_each(|envelope| input.align.push(envelope));
                pushed.unwrap_or_else(|error| driver.chain.context().shared.fail(error.to_string()));
            });
            let Some(held) = &capability else { return };
            let is_idle = driver.run(|chain| input.next(chain), |batch| to.session(held).give(batch));
            if is_idle && !input.has_requests() && frontier.is_empty() {
                capability = None;
                driver.chain.end();
            }
        }
    })
}
