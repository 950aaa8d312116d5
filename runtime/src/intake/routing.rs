//! Decodes a chunk of messages, through the router if the pipeline is one of several keyed replicas, and shows them to
//! observers.

use super::{IntakeObservers, LiveIntake, ObservedRecords};
use rarog_connectors::message::Message;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedMessages, Decoder, IncomingMessage, RecordRouter};
use std::sync::Arc;

/// How a chunk of messages is decoded.
pub(super) enum MessageDecoding {
    Plain(Arc<Decoder>),
    Unrouted(Arc<RecordRouter>),
    Routed { router: Arc<RecordRouter>, observers: Arc<IntakeObservers> },
}

impl MessageDecoding {
    pub fn decode(self, chunk: Chunk, incoming: &[IncomingMessage<'_>]) -> DecodedMessages {
        match self {
            MessageDecoding::Plain(decoder) => decoder.messages(chunk, incoming),
            MessageDecoding::Unrouted(router) => router.keep_all(chunk, incoming),
            MessageDecoding::Routed { router, observers } => {
                let seq = chunk.seq;
                let routed = router.route(chunk, incoming);
                observers.update(seq, |observed| observed.own_messages = Some(routed.own_messages()));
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

    /// Chooses the decoding of chunk `seq`, cut at `wall`, and shows its messages to observers.
    pub(super) fn decoding(
        &self,
        messages: &Arc<Vec<Message>>,
        is_routed: bool,
        seq: u64,
        wall: i64,
    ) -> MessageDecoding {
        let observers = &self.parts.observers;
        observers.show(seq, || messages.len() as u64, wall, || ObservedRecords::Messages(messages.clone()));
        match self.parts.router.clone() {
            Some(router) if is_routed => MessageDecoding::Routed { router, observers: observers.clone() },
            router => router.map_or_else(|| MessageDecoding::Plain(self.decoder.clone()), MessageDecoding::Unrouted),
        }
    }
}
