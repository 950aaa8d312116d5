//! Combines consecutive batches of a merge, so that sources whose records alternate still yield large chunks.
//!
//! The records of a combined batch are in merged order, so the clock of each source can follow that of the chunk, up to
//! the time that it would have reached with separate chunks.

use super::{CHUNK_PAYLOAD_BYTES, ChunkBody, MessageBatch};
use rarog_dataflow::batch::MixedSources;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use std::sync::Arc;

const MAX_MESSAGES: usize = 2048;

/// The event times of a batch that may be combined with its neighbours.
#[derive(Clone, Copy, Debug)]
pub struct BatchSpan {
    /// The lowest clock of its units as of their records.
    pub lowest: i64,
    pub highest: i64,
    /// Whether each of its sources has the clock of its own records, as the topics of a session do.
    pub is_per_topic: bool,
}

struct SpannedBatch {
    endpoint: usize,
    batch: MessageBatch,
    span: BatchSpan,
}

#[derive(Default)]
struct BatchGroup {
    parts: Vec<SpannedBatch>,
    messages: usize,
    bytes: usize,
    highest: Option<i64>,
}

/// Combines bodies, each given with its endpoint, into batches of at most `rows` messages.
pub fn interleave(bodies: Vec<(usize, ChunkBody)>, rows: usize, sources: usize) -> Vec<(usize, ChunkBody)> {
    let mut combined = Vec::new();
    let mut group = BatchGroup::default();
    for (endpoint, body) in bodies {
        match body {
            ChunkBody::Messages(batch @ MessageBatch { span: Some(span), .. }) if batch.sources.len() == 1 => {
                let bytes: usize = batch.messages.iter().map(|message| message.payload.len()).sum();
                if group.highest > Some(span.lowest)
                    || group.messages + batch.messages.len() > rows.min(MAX_MESSAGES)
                    || group.bytes + bytes > CHUNK_PAYLOAD_BYTES
                {
                    combined.extend(group.finish(sources));
                }
                group.messages += batch.messages.len();
                group.bytes += bytes;
                group.highest = group.highest.max(Some(span.highest));
                group.parts.push(SpannedBatch { endpoint, batch, span });
            }
            other => {
                combined.extend(group.finish(sources));
                combined.push((endpoint, other));
            }
        }
    }
    combined.extend(group.finish(sources));
    combined
}

impl BatchGroup {
    fn finish(&mut self, sources: usize) -> Option<(usize, ChunkBody)> {
        let mut parts = std::mem::take(self).parts;
        if parts.len() < 2 {
            return parts.pop().map(|part| (part.endpoint, ChunkBody::Messages(part.batch)));
        }
        let first_endpoint = parts[0].endpoint;
        let mut all = MessageBatch { sources: parts[0].batch.sources.clone(), ..MessageBatch::default() };
        let mut message_sources = Vec::new();
        let mut follows = vec![NEVER; sources];
        for SpannedBatch { endpoint, batch, span } in parts {
            for (known, limit) in follows.iter_mut().zip(batch.bounds.follows.as_deref().into_iter().flatten()) {
                *known = (*known).max(*limit);
            }
            let source = batch.sources[0];
            if !span.is_per_topic {
                // `NEVER` would mean that it does not follow.
                let reached = span.highest.min(batch.bounds.limit.unwrap_or(FOREVER)).max(NEVER + 1);
                follows[source as usize] = follows[source as usize].max(reached);
            }
            all.bounds.stragglers.extend(batch.bounds.stragglers);
            all.messages.extend(batch.messages);
            all.readings.extend(batch.readings);
            all.inlets.resize(all.messages.len(), endpoint as u32);
            match batch.mixed {
                Some(mixed) => message_sources.extend(mixed.of_messages),
                None => message_sources.resize(all.messages.len(), source),
            }
        }
        all.mixed = Some(MixedSources::new(message_sources));
        all.bounds.follows = Some(Arc::new(follows));
        Some((first_endpoint, ChunkBody::Messages(all)))
    }
}
