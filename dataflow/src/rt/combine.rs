//! The exchange before a time window whose rows are [combined](Combiner) before they leave their process.
//!
//! It follows the window's watermark through the chunks of all processes, so it knows exactly which rows are on time.

use super::envelope::{EdgeSender, Envelope, SentRows};
use super::exchange::{BatchStream, EnvelopeStream, KeyScatter, flat_map};
use super::tick::DATA;
use crate::batch::{Batch, Chunk, Rows};
use crate::clock::{Watermark, stream_watermark};
use crate::interface::OperatorContext;
use crate::migrate;
use crate::operators::Combiner;
use crate::run::route::InputRouting;
use std::collections::BTreeMap;
use std::sync::Arc;
use timely::container::CapacityContainerBuilder;
use timely::dataflow::channels::pact::Pipeline;
use timely::dataflow::operators::Concat;
use timely::dataflow::operators::generic::Operator as _;

/// How many of the process's latest chunks keep their watermark. The rows of an older one are sent as they are.
const KEPT_WATERMARKS: usize = 64;

#[derive(Clone)]
enum CombinerInput {
    Chunk(Arc<Chunk>),
    Own(Box<Batch>),
}

pub struct CombiningExchange {
    combiner: Combiner,
    /// `None`: all rows go to peer 0.
    scatter: Option<KeyScatter>,
    sender: EdgeSender,
    /// The last chunk that came in slices, which are not combined.
    sliced: Option<u64>,
    /// The window's watermark before the chunk `next`.
    watermark: Watermark,
    next: u64,
    /// Chunks after `next`.
    chunks: BTreeMap<u64, Arc<Chunk>>,
    /// The watermarks before earlier chunks of this process.
    earlier: BTreeMap<u64, Watermark>,
    /// Batches that wait for the chunks before them.
    waiting: BTreeMap<u64, Batch>,
}

impl CombiningExchange {
    /// Returns `None` if the node's rows cannot be combined.
    pub fn new(take: InputRouting, peer: usize, context: &OperatorContext) -> Option<CombiningExchange> {
        let combiner = Combiner::new(context)?;
        let shared = context.shared.clone();
        let mut watermark = stream_watermark(&context.for_clock());
        if let Some(state) = shared.start.states.get(&context.node) {
            watermark.restore(migrate::watermark(state)?);
        }
        let scatter = (take == InputRouting::Keyed).then(|| KeyScatter::new(0, context));
        let next = shared.start.chunk;
        let (chunks, earlier, waiting) = Default::default();
        let sender = EdgeSender { port: 0, peer, shared };
        Some(CombiningExchange { combiner, scatter, sender, sliced: None, watermark, next, chunks, earlier, waiting })
    }

    /// `own` has the batches that this peer has decoded, and `chunks` the chunks of all processes.
    pub fn render<'scope>(mut self, own: BatchStream<'scope>, chunks: BatchStream<'scope>) -> EnvelopeStream<'scope> {
        let own = flat_map(own, "own", |batch, give| give(CombinerInput::Own(Box::new(batch))));
        let inputs = own.concat(flat_map(chunks, "all", |batch: Batch, give| give(CombinerInput::Chunk(batch.chunk))));
        inputs.unary_frontier::<CapacityContainerBuilder<Vec<Envelope>>, _, _, _>(
            Pipeline,
            "combine",
            |capability, _| {
                let mut capability = Some(capability.delayed(&DATA));
                move |(from, frontier), to| {
                    let mut envelopes = Vec::new();
                    from.for_each(|_, data| {
                        for input in data.drain(..) {
                            self.take(input, &mut envelopes);
                        }
                    });
                    if let Some(capability) = &capability {
                        to.session(capability).give_iterator(envelopes.drain(..));
                    }
                    if frontier.is_empty() {
                        capability = None;
                    }
                }
            },
        )
    }

    fn take(&mut self, input: CombinerInput, envelopes: &mut Vec<Envelope>) {
        match input {
            CombinerInput::Chunk(chunk) => _ = self.chunks.insert(chunk.seq, chunk),
            CombinerInput::Own(batch) if batch.chunk.slice.is_some() || self.sliced == Some(batch.chunk.seq) => {
                self.sliced = Some(batch.chunk.seq);
                self.send(*batch, None, envelopes);
            }
            CombinerInput::Own(batch)
                if batch.rows.as_ref().is_none_or(|rows| rows.len() < 2) || !self.combiner.wants_batch() =>
            {
                self.send(*batch, None, envelopes);
            }
            CombinerInput::Own(batch) if batch.chunk.seq < self.next => {
                let watermark = self.earlier.remove(&batch.chunk.seq);
                self.send(*batch, watermark, envelopes);
            }
            CombinerInput::Own(batch) => _ = self.waiting.insert(batch.chunk.seq, *batch),
        }
        loop {
            if let Some(batch) = self.waiting.remove(&self.next) {
                self.send(batch, Some(self.watermark.clone()), envelopes);
            }
            let Some(chunk) = self.chunks.remove(&self.next) else { return };
            if usize::from(chunk.sender.process) == self.sender.shared.layout.process {
                self.earlier.insert(chunk.seq, self.watermark.clone());
            }
            if self.earlier.len() > KEPT_WATERMARKS {
                self.earlier.pop_first();
            }
            self.watermark.pass(&chunk);
            self.next += 1;
        }
    }

    fn send(&mut self, Batch { chunk, rows, .. }: Batch, watermark: Option<Watermark>, envelopes: &mut Vec<Envelope>) {
        let combine = || self.combiner.combine(&chunk, rows.as_ref()?, &watermark?);
        let (left, groups) = self.sender.shared.guard(|| "the exchange".into(), combine).flatten().unzip();
        let rows = left.or(rows);
        match &mut self.scatter {
            Some(scatter) => envelopes.extend(scatter.envelopes(&chunk, rows, groups.as_ref(), &self.sender)),
            None => {
                let partials = groups.map(|groups| groups.of_rows(0..rows.as_ref().map_or(0, Rows::len)));
                envelopes.push(self.sender.seal(0, &chunk, SentRows { partials, ..SentRows::of(rows) }));
            }
        }
    }
}
