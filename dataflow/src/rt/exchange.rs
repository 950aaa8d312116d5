//! Operators that wrap batches in envelopes for their destination peers.

use super::envelope::{EdgeSender, Envelope, EnvelopeContent, SentRows};
use super::source::SourceBatch;
use super::tick::Tick;
use super::wire::{self, ChunkPacker};
use crate::batch::{Batch, Chunk, Rows};
use crate::column::Column;
use crate::interface::{KeyEvaluator, OperatorContext};
use crate::observe::hot_keys::SAMPLING_STRIDE;
use crate::operators::CombinedGroups;
use crate::order::arrival_order::ArrivalOrder;
use crate::order::numbering;
use crate::run::RunState;
use crate::run::route::{self, InputRouting, Spread};
use crate::state::key::partition_text;
use crate::state::snapshot::{self, BINS};
use rarog_plan::plan::{NodeId, Op};
use rarog_plan::value::text::to_text;
use std::sync::Arc;
use timely::container::CapacityContainerBuilder;
use timely::dataflow::Stream;
use timely::dataflow::channels::pact::{Exchange, ParallelizationContract, Pipeline};
use timely::dataflow::operators::generic::Operator as _;

pub type BatchStream<'scope> = Stream<'scope, Tick, Vec<Batch>>;
pub type EnvelopeStream<'scope> = Stream<'scope, Tick, Vec<Envelope>>;
pub type Batches = CapacityContainerBuilder<Vec<Batch>>;

/// The maximum number of characters shown for a hot key.
const KEY_CHARS: usize = 64;
/// The average length up to which the texts of a column are copied for the peer that gets them.
const SHORT_TEXT_BYTES: usize = 64;
/// Up to this number, a pass per peer is faster than appends that wait for each other.
const FEW_PEERS: usize = 3;

/// Builds an operator that maps each item to any number of others.
pub fn flat_map<'scope, I: Clone + 'static, O: 'static>(
    stream: Stream<'scope, Tick, Vec<I>>,
    name: &str,
    mut map: impl FnMut(I, &mut dyn FnMut(O)) + 'static,
) -> Stream<'scope, Tick, Vec<O>> {
    stream.unary::<CapacityContainerBuilder<Vec<O>>, _, _, _>(Pipeline, name, move |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let mut session = to.session(&time);
                for item in data.drain(..) {
                    map(item, &mut |mapped| session.give(mapped));
                }
            });
        }
    })
}

/// Sends each envelope to its peer. Those for other processes count as unsent until a link has taken them.
pub fn by_peer(shared: &Arc<RunState>) -> impl ParallelizationContract<Tick, Vec<Envelope>> + use<> {
    let shared = shared.clone();
    Exchange::new(move |envelope: &Envelope| {
        if let EnvelopeContent::Packed(bytes) = &envelope.content {
            shared.unsent.add(bytes.len());
        }
        envelope.to
    })
}

/// Returns this peer's end of an edge to an input port.
pub fn sender(edge: &BatchStream<'_>, port: u32, shared: &Arc<RunState>) -> EdgeSender {
    EdgeSender { port, peer: edge.scope().index(), shared: shared.clone() }
}

/// Sends all batches to one peer. Without `with_rows`, they only signal that their chunk is done.
pub fn enclose<'scope>(
    edge: BatchStream<'scope>,
    port: u32,
    to: usize,
    with_rows: bool,
    shared: &Arc<RunState>,
) -> EnvelopeStream<'scope> {
    let sender = sender(&edge, port, shared);
    flat_map(edge, "enclose", move |Batch { chunk, rows, .. }, give| {
        give(sender.seal(to, &chunk, SentRows::of(rows.filter(|_| with_rows))));
    })
}

/// Routes the batches of an input, distributed as `spread`, to their destination peers.
pub fn address<'scope>(
    input: (BatchStream<'scope>, Spread),
    port: u32,
    take: InputRouting,
    context: &OperatorContext,
) -> EnvelopeStream<'scope> {
    let (edge, spread) = input;
    let shared = &context.shared;
    let layout = shared.layout;
    let sender = sender(&edge, port, shared);
    let numbering = context.numbering();
    match take {
        _ if spread == Spread::Broadcast || layout.peers() == 1 => {
            enclose(edge, port, layout.first_peer(), true, shared)
        }
        InputRouting::InPlace => enclose(edge, port, layout.first_peer(), true, shared),
        InputRouting::Single => enclose(edge, port, 0, true, shared),
        InputRouting::PerProcess | InputRouting::Broadcast => flat_map(edge, "address", move |batch: Batch, give| {
            let numbered = numbering.as_ref().zip(batch.rows.as_ref());
            let places = numbered.map(|(order, rows)| Arc::new(numbering::sort_keys(order, port as usize, rows)));
            let own = SentRows { places: places.clone(), ..SentRows::of(batch.rows) };
            let of_others = match take {
                InputRouting::Broadcast => wire::pack_rows(&batch.chunk, &own),
                _ => wire::pack_rows(&batch.chunk, &SentRows { places, ..SentRows::default() }),
            };
            give(sender.seal(layout.first_peer(), &batch.chunk, own));
            for to in take.peers(layout).filter(|to| !layout.is_local(*to)) {
                give(sender.packed(to, &batch.chunk, of_others.clone()));
            }
        }),
        InputRouting::Keyed => {
            let mut scatter = KeyScatter::new(port as usize, context);
            flat_map(edge, "address", move |Batch { chunk, rows, .. }, give| {
                for batch in scatter.envelopes(&chunk, rows, None, &sender) {
                    give(batch);
                }
            })
        }
    }
}

/// Splits the rows of one input port by the bins of their keys.
pub(super) struct KeyScatter {
    node: NodeId,
    port: usize,
    keys: KeyEvaluator,
    numbering: Option<Arc<ArrivalOrder>>,
    /// The peer of each bin.
    owners: Box<[usize; BINS]>,
    /// The number of rows until the next key sample.
    until_sample: usize,
}

impl KeyScatter {
    pub fn new(port: usize, context: &OperatorContext) -> KeyScatter {
        let key = route::key(context.plan(), context.node, port);
        let keys = match context.node().op {
            Op::Distinct { .. } => KeyEvaluator::of_distinct(&key, context),
            _ => KeyEvaluator::of_port(&key, port, context),
        };
        let owners = Box::new(std::array::from_fn(|bin| snapshot::peer(bin as u8, context.shared.layout.peers())));
        KeyScatter { node: context.node, port, keys, owners, numbering: context.numbering(), until_sample: 0 }
    }

    /// Returns an envelope for every peer.
    pub fn envelopes(
        &mut self,
        chunk: &Arc<Chunk>,
        rows: Option<Rows>,
        groups: Option<&CombinedGroups>,
        sender: &EdgeSender,
    ) -> impl Iterator<Item = Envelope> {
        let shared = &sender.shared;
        let parts = shared.guard(|| "the exchange".into(), || self.split(rows, groups, shared));
        let mut parts = parts.unwrap_or_default().into_iter();
        (0..shared.layout.peers()).map(move |to| sender.seal(to, chunk, parts.next().unwrap_or_default()))
    }

    fn rows_by_peer(&self, hashes: &[u64], peers: usize) -> Vec<Vec<u32>> {
        let owners = hashes.iter().map(|hash| self.owners[usize::from(snapshot::bin(*hash))]);
        if peers > FEW_PEERS {
            let mut parts: Vec<Vec<u32>> =
                (0..peers).map(|_| Vec::with_capacity(hashes.len() / peers * 5 / 4)).collect();
            for (row, owner) in (0..).zip(owners) {
                parts[owner].push(row);
            }
            return parts;
        }
        let of_peer = |peer| {
            let mut rows = vec![0; hashes.len()];
            let mut count = 0;
            for (row, owner) in (0..).zip(owners.clone()) {
                rows[count] = row;
                count += usize::from(owner == peer);
            }
            rows.truncate(count);
            rows
        };
        (0..peers).map(of_peer).collect()
    }

    fn split(&mut self, rows: Option<Rows>, groups: Option<&CombinedGroups>, shared: &RunState) -> Vec<SentRows> {
        let Some(rows) = rows else { return Vec::new() };
        let places = self.numbering.as_ref().map(|order| Arc::new(numbering::sort_keys(order, self.port, &rows)));
        let columns = self.keys.of(&rows);
        let parts = self.rows_by_peer(&columns.hashes, shared.layout.peers());
        if self.until_sample < rows.len() {
            let text = |row| to_text(&partition_text(&columns.values(row))).chars().take(KEY_CHARS).collect();
            let sampled = (self.until_sample..rows.len()).step_by(SAMPLING_STRIDE);
            shared.env.gauges.hot_keys.offer(self.node, sampled, &columns.hashes, text);
        }
        self.until_sample = (self.until_sample + SAMPLING_STRIDE - rows.len() % SAMPLING_STRIDE) % SAMPLING_STRIDE;
        let sent = |(peer, part): (usize, &Vec<u32>)| {
            let mut rows = rows.clone().select(part);
            // Those for other processes are compacted when they are packed.
            if let Some(rows) = rows.as_mut().filter(|_| shared.layout.is_local(peer)) {
                compact_short_texts(rows);
            }
            let partials = groups.map(|groups| groups.of_rows(part.iter().map(|row| *row as usize)));
            SentRows { rows, places: places.clone(), partials, outputs: Vec::new() }
        };
        parts.iter().enumerate().map(sent).collect()
    }
}

/// Copies short texts out of their chunk while it is in this core's cache. Otherwise each would be a miss for the receiver.
fn compact_short_texts(rows: &mut Rows) {
    for column in &mut rows.columns {
        if let Column::Str(texts) = column
            && texts.text_bytes() <= SHORT_TEXT_BYTES * texts.spans.len()
        {
            *column = texts.compact();
        }
    }
}

/// Sends every chunk, without its rows, to all peers of all processes.
pub(super) fn broadcast_chunks<'scope>(
    source: Stream<'scope, Tick, Vec<SourceBatch>>,
    shared: &Arc<RunState>,
) -> BatchStream<'scope> {
    let layout = shared.layout;
    let packer = ChunkPacker::new(&shared.plan);
    let shared = shared.clone();
    let sender = EdgeSender { port: 0, peer: source.scope().index(), shared: shared.clone() };
    let sent = flat_map(source, "broadcast", move |SourceBatch { chunk, inputs }, give| {
        let packed = packer.pack(&chunk, &inputs);
        for to in 0..layout.peers() {
            give(if layout.is_local(to) {
                sender.seal(to, &chunk, SentRows::default())
            } else {
                sender.packed(to, &chunk, packed.clone())
            });
        }
    });
    sent.unary::<Batches, _, _, _>(by_peer(&shared), "chunks", move |_, _| {
        move |from, to| {
            from.for_each(|time, data| {
                let chunks = data.drain(..).filter_map(|envelope| match envelope.content {
                    EnvelopeContent::Local(chunk, _) => Some(chunk),
                    EnvelopeContent::Packed(bytes) => super::wire::unpack_chunk(&bytes, &shared.received_causes)
                        .map(Arc::new)
                        .map_err(|error| shared.fail(error.to_string()))
                        .ok(),
                });
                to.session(&time).give_iterator(chunks.map(|chunk| Batch::new(chunk, None)));
            });
        }
    })
}
