//! Presents messages to the decoder.

use rarog_connectors::message::Message;
use rarog_dataflow::decode::{BrokerEnvelope, IncomingMessage, RecordedBytes, RecordedEnvelope, TopicReading};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

#[derive(Debug)]
pub struct MessageEnvelope<'m>(pub &'m Message);

impl MessageEnvelope<'_> {
    /// Calls `decode` with the messages and their readings.
    pub fn decode<T>(
        messages: &[Message],
        readings: &[Arc<TopicReading>],
        decode: impl FnOnce(&[IncomingMessage<'_>]) -> T,
    ) -> T {
        let envelopes: Vec<MessageEnvelope<'_>> = messages.iter().map(MessageEnvelope).collect();
        let incoming = envelopes.iter().zip(readings).map(|(envelope, reading)| IncomingMessage {
            payload: &envelope.0.payload,
            reading,
            envelope: envelope.has_content().then_some(envelope),
        });
        decode(&incoming.collect::<Vec<_>>())
    }

    fn has_content(&self) -> bool {
        self.0.place.is_some() || !self.0.headers.is_empty()
    }

    /// Returns the metadata to store in a recording, if any.
    pub fn recorded(&self) -> Option<RecordedEnvelope> {
        self.has_content().then(|| RecordedEnvelope {
            key: self.key().map(RecordedBytes::new),
            headers: self.0.headers.iter().map(|(name, value)| (name.to_string(), RecordedBytes::new(value))).collect(),
            partition: self.0.place.map(|place| place.partition),
            offset: self.0.place.map(|place| place.offset),
            time_ns: self.time(),
            tombstone: self.is_tombstone(),
            rejection: self.rejection().map(str::to_owned),
        })
    }
}

impl BrokerEnvelope for MessageEnvelope<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.0.key.as_deref()
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.0.headers.iter().rfind(|(own, _)| **own == *name).map(|(_, value)| &**value)
    }

    fn place(&self) -> Option<(u32, u64)> {
        self.0.place.map(|place| (place.partition, place.offset))
    }

    fn time(&self) -> Option<i64> {
        self.0.timestamp?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
    }

    fn is_tombstone(&self) -> bool {
        self.0.is_tombstone
    }

    fn rejection(&self) -> Option<&str> {
        self.0.rejection.as_deref()
    }
}
