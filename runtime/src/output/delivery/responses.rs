//! Tells the sources that respond to senders which messages were not processed.
//!
//! A chunk is remembered until its senders have their responses, because another worker may refuse a record later.

use parking_lot::Mutex;
use rarog_connectors::connector::MessageSource;
use rarog_connectors::message::Receipt;
use rarog_dataflow::batch::phase;
use rarog_dataflow::decode::{DeadRecord, DecodedChunk};
use std::collections::BTreeMap;
use std::sync::Arc;

const UNREAD: &str =
    "no stream reads this event type here; the type is taken from event_type or type, if the event has either";

/// By message, its source and receipt if it gets a response.
pub type Requests = Vec<Option<(Arc<dyn MessageSource>, Receipt)>>;

struct RequestedChunk {
    requests: Requests,
    /// The message of each record.
    messages: Vec<u32>,
}

#[derive(Default)]
pub struct Responses(Mutex<BTreeMap<u64, RequestedChunk>>);

impl RequestedChunk {
    fn refuse(&self, message: usize, reason: &'static str, error: &str) {
        if let Some(Some((source, receipt))) = self.requests.get(message)
            && let Some(responder) = source.responder()
        {
            responder.refuse(*receipt, reason, error);
        }
    }

    fn is_answered(&self) -> bool {
        let mut requests = self.requests.iter().rev().flatten();
        requests.all(|(source, receipt)| source.responder().is_none_or(|responder| responder.has_answered(*receipt)))
    }
}

impl Responses {
    /// Remembers a chunk, and refuses its records that have become no row.
    pub fn decoded(&self, decoded: &DecodedChunk, requests: Requests, messages: &[u32]) {
        let chunk = RequestedChunk { requests, messages: messages.to_vec() };
        if decoded.no_reader > 0 {
            let mut is_read = vec![false; messages.len()];
            for position in decoded.inputs.iter().flatten().flat_map(|rows| rows.pos.iter()) {
                is_read[(position >> phase::BITS) as usize] = true;
            }
            for (message, _) in messages.iter().zip(is_read).filter(|(_, is_read)| !is_read) {
                chunk.refuse(*message as usize, "unread_type", UNREAD);
            }
        }
        let mut chunks = self.0.lock();
        while chunks.first_key_value().is_some_and(|(_, first)| first.is_answered()) {
            chunks.pop_first();
        }
        chunks.insert(decoded.chunk.seq, chunk);
    }

    pub fn dead(&self, record: &DeadRecord) {
        let chunks = self.0.lock();
        let Some(chunk) = chunks.get(&record.chunk) else { return };
        let index = record.index as usize;
        // An operator's dead letter has a record index; any other has a message index.
        let message = if record.stream.is_some() {
            chunk.messages.get(index).map(|message| *message as usize)
        } else {
            Some(index)
        };
        if let Some(message) = message
            && record.reason != "undeliverable"
        {
            chunk.refuse(message, record.reason, &record.detail);
        }
    }
}
