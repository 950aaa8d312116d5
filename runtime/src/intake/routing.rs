//! Decodes a chunk of messages, through the router if the pipeline is one of several keyed replicas, and shows them to
//! observers.
//!
//! Invariant: observers of a replica see only the messages of which it keeps something.

use super::{IntakeObservers, LiveIntake, ObservedRecords};
use rarog_connectors::message::Message;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedMessages, Decoder, IncomingMessage, RecordRouter};
use std::sync::Arc;

/// How a chunk of messages is decoded.
pub(super) enum MessageDecoding {
    Plain(Arc<Decoder>),
    Unrouted(Arc<RecordRouter>),
    /// Observers see the messages after decoding. That keeps their order, because a replica runs on one thread.
    Routed {
        router: Arc<RecordRouter>,
        observers: Arc<IntakeObservers>,
        messages: Arc<Vec<Message>>,
        wall: i64,
    },
}

impl MessageDecoding {
    pub fn decode(self, chunk: Chunk, incoming: &[IncomingMessage<'_>]) -> DecodedMessages {
        match self {
            MessageDecoding::Plain(decoder) => decoder.messages(chunk, incoming),
            MessageDecoding::Unrouted(router) => router.keep_all(chunk, incoming),
            MessageDecoding::Routed { router, observers, messages, wall } => {
                let seq = chunk.seq;
                let routed = router.route(chunk, incoming);
                let own = || routed.own_messages().into_iter().map(|index| messages[index].clone());
                let shown = || ObservedRecords::Messages(Arc::new(own().collect()));
                observers.show(seq, || own().len() as u64, wall, shown);
                routed.decoded
            }
        }
    }
}

impl LiveIntake {
    /// Returns the number of records that this replica has routed, as long as none of them has had the partition key.
    pub fn records_without_key(&self) -> Option<u64> {
        self.parts.router.as_ref()?.records_without_key()
    }

    /// Chooses the decoding of chunk `seq`, cut at `wall`. Messages that need no routing are shown to observers now.
    pub(super) fn decoding(
        &self,
        messages: &Arc<Vec<Message>>,
        is_routed: bool,
        (seq, wall): (u64, i64),
    ) -> MessageDecoding {
        let observers = &self.parts.observers;
        match self.parts.router.clone() {
            Some(router) if is_routed => {
                MessageDecoding::Routed { router, observers: observers.clone(), messages: messages.clone(), wall }
            }
            router => {
                observers.show(seq, || messages.len() as u64, wall, || ObservedRecords::Messages(messages.clone()));
                router.map_or_else(|| MessageDecoding::Plain(self.decoder.clone()), MessageDecoding::Unrouted)
            }
        }
    }
}
