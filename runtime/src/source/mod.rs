//! Batches the messages or lines of an open source into chunk bodies.
//!
//! Nothing here blocks: each connection has its own inbox, and files and generators are read by a thread with a short
//! queue. Invariant: each record is yielded once, in arrival order for each source of the plan.

mod envelope;
mod file_feed;
mod file_text;
mod file_tracker;
mod held_text;
pub mod history;
mod interleave;
mod merged;
mod message_timer;
mod mixed_text;
mod open_text;
mod polled_table;
mod position;
mod rotation;
mod sorted_files;
mod tracked_file;

pub use envelope::MessageEnvelope;
pub use interleave::{BatchSpan, interleave};
pub use merged::{MergeScope, MergedProgress, MergedSources, PollContext};
pub use message_timer::{MessageTimer, UnitMessages};
pub use mixed_text::MixedText;
pub use open_text::{OpenText, TextRecords, TextStart};
pub use polled_table::{PolledTable, RefreshPart};
pub use position::{SourcePosition, TextEvidence};

use crate::order::ClockBounds;
use crate::support::clock::Clock;
use crate::wiring::{SourceEndpoint, SourceRoute};
use file_feed::FeedStart;
use file_text::FileText;
use rarog_connectors::connector::{Incident, MessageSource, OpenConnectorSource, SourceHooks};
use rarog_connectors::error::OpenError;
use rarog_connectors::message::Message;
use rarog_dataflow::batch::MixedSources;
use rarog_dataflow::decode::{Decoder, TextChunk, TextSyntax, TopicReading, TopicReadings};
use rarog_plan::topic::MARKER_TOPICS;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The estimated size of a text line.
const LINE_BYTES: usize = 64;

/// The maximum payload size of a chunk, unless a single message exceeds it.
const CHUNK_PAYLOAD_BYTES: usize = 4 << 20;
/// The maximum number of messages in a multi-source chunk. Some per-chunk work grows with messages times sources.
const MIXED_MESSAGES: usize = 512;
/// The capacity of the topic route cache.
const TOPIC_CACHE_SIZE: usize = 4096;

/// Consecutive messages of an endpoint, or of a merge of endpoints.
#[derive(Default)]
pub struct MessageBatch {
    pub messages: Vec<Message>,
    /// How to decode each message.
    pub readings: Vec<Arc<TopicReading>>,
    /// The plan's sources that receive the first message; never empty.
    pub sources: Arc<[u32]>,
    /// Set if the messages belong to different sources.
    pub mixed: Option<MixedSources>,
    pub bounds: ClockBounds,
    pub span: Option<BatchSpan>,
    /// The inlet of each message; empty if all have that of the batch.
    pub inlets: Vec<u32>,
    /// Whether they belong to a backlog.
    pub has_waited: bool,
}

/// The raw input of a chunk.
pub enum ChunkBody {
    Messages(MessageBatch),
    /// The clock of a source with partitions has advanced.
    Clock {
        source: u32,
        clock: i64,
    },
    /// Injected messages, which need no acknowledgement.
    Injected {
        messages: Vec<Message>,
        /// How to decode each message.
        readings: Vec<Arc<TopicReading>>,
        /// See [`Chunk::retries`](rarog_dataflow::batch::Chunk::retries).
        retries: Vec<String>,
        source: u32,
        /// Called with the chunk's number before the chunk is yielded.
        cut: Box<dyn FnOnce(u64) + Send>,
    },
    /// Text records.
    Text(TextRecords),
    MixedText(MixedText),
    /// A part of a table refresh, and its source.
    Refresh(RefreshPart, u32),
}

impl ChunkBody {
    /// Returns the plan's sources that see it.
    pub fn sources(&self) -> Vec<u32> {
        match self {
            ChunkBody::Messages(MessageBatch { sources, .. }) => sources.to_vec(),
            ChunkBody::MixedText(text) => text.sources().take(1).collect(),
            ChunkBody::Clock { source, .. }
            | ChunkBody::Injected { source, .. }
            | ChunkBody::Text(TextRecords { source, .. })
            | ChunkBody::Refresh(_, source) => vec![*source],
        }
    }

    /// Returns the sources of its records in ascending order, if there may be several.
    pub fn mixed_sources(&self) -> Option<Vec<u32>> {
        match self {
            ChunkBody::Messages(batch) => batch.mixed.as_ref().map(|mixed| mixed.sources.clone()),
            ChunkBody::MixedText(text) => Some(MixedSources::new(text.sources().collect()).sources),
            _ => None,
        }
    }

    /// Returns whether it combines the text of an endpoint with others.
    pub fn mixes_text_of(&self, endpoint: usize) -> bool {
        matches!(self, ChunkBody::MixedText(text) if text.parts.iter().any(|(of, _)| *of == endpoint))
    }

    /// Estimates the number of its records.
    pub fn records(&self) -> usize {
        match self {
            ChunkBody::Messages(MessageBatch { messages, .. }) | ChunkBody::Injected { messages, .. } => messages.len(),
            ChunkBody::Text(TextRecords { part, .. }) | ChunkBody::Refresh(RefreshPart::Rows(part), _) => {
                estimated_records(part)
            }
            ChunkBody::MixedText(text) => text.order.len(),
            ChunkBody::Clock { .. } | ChunkBody::Refresh(..) => 0,
        }
    }
}

pub(crate) fn estimated_records(part: &TextChunk) -> usize {
    match &part.syntax {
        TextSyntax::Mixed(sources) => sources.len(),
        _ => part.text.len() / LINE_BYTES,
    }
}

/// An open source of a pipeline.
pub enum OpenSource {
    /// Messages that are acknowledged individually.
    Messages(Box<RoutedMessages>),
    Text(Box<OpenText>),
    /// The full contents of a table, fetched periodically.
    Polled(Box<PolledTable>),
}

impl OpenSource {
    pub fn open(
        end: SourceEndpoint,
        mut start: TextStart,
        hooks: SourceHooks,
        decoder: &Arc<Decoder>,
    ) -> Result<OpenSource, OpenError> {
        let readings = decoder.readings();
        let SourceEndpoint { mut setup, routes, files, .. } = end;
        let what = setup.describe();
        let subscriptions: Vec<u32> = routes.iter().flat_map(|route| route.subscriptions.clone()).collect();
        if let Some(set) = setup.files()
            && setup.is_repeatable()
            && set.is_single_text()
            && FeedStart::new(set.clone(), None, &start, &subscriptions, &hooks).needs_sorting()
        {
            setup.sort();
        }
        let mut single_file = None;
        if let Some(set) = setup.files()
            && setup.is_repeatable()
            && set.is_single_text()
            && let Ok(text) = FileText::raw(&set.path)
        {
            if let Some(gap) = start.position.verify(set, &text) {
                (hooks.incident)(Incident::InputGap(gap));
            }
            single_file = Some(text);
        }
        if let Some(TextEvidence::Rows(rows)) = &start.position.evidence {
            setup.resume_after(rows);
        }
        let source = setup.open(start.position.offset, hooks)?;
        let source_index = routes.first().map_or(0, |route| route.source);
        Ok(match source {
            OpenConnectorSource::Messages(source) => {
                OpenSource::Messages(Box::new(RoutedMessages::new(source, routes, readings.clone())))
            }
            OpenConnectorSource::Polled(polled) => {
                let route = &routes[0];
                let log = Box::new(move |line: &str| (start.log)(&format!("{what} (in): {line}")));
                OpenSource::Polled(Box::new(PolledTable::new(
                    polled,
                    route.source,
                    route.tables[0].clone(),
                    decoder,
                    log,
                )))
            }
            OpenConnectorSource::Text(text) => {
                let mut text = OpenText::new(text, what, start, source_index, &subscriptions, decoder);
                text.single_file = single_file;
                OpenSource::Text(Box::new(text))
            }
            OpenConnectorSource::Files(set, hooks) => {
                let text = OpenText::of_files(*set, files, hooks, start, source_index, &subscriptions, decoder);
                OpenSource::Text(Box::new(text.map_err(OpenError::Spawn)?))
            }
        })
    }

    /// Returns whether its records can wait for those of other endpoints.
    fn can_merge(&self) -> bool {
        match self {
            OpenSource::Messages(_) => true,
            OpenSource::Text(text) => text.is_file(),
            OpenSource::Polled(_) => false,
        }
    }

    pub fn has_partitions(&self) -> bool {
        matches!(self, OpenSource::Messages(routed) if routed.source.partitioned().is_some())
    }

    /// Takes the available input without blocking: at most `rows` messages, and at most `most` records of any kind.
    pub fn take(&mut self, rows: usize, most: Option<usize>, clock: &Clock) -> Vec<ChunkBody> {
        match self {
            OpenSource::Messages(messages) => messages.take(rows.min(most.unwrap_or(rows))),
            OpenSource::Text(text) => text.take(most).into_iter().map(ChunkBody::Text).collect(),
            OpenSource::Polled(table) => {
                table.take(clock.wall()).map(|part| ChunkBody::Refresh(part, table.source)).into_iter().collect()
            }
        }
    }

    /// Returns the plan's sources that have ended.
    pub fn ended(&self) -> Vec<u32> {
        match self {
            OpenSource::Messages(messages) => {
                let has_ended = |source: &u32| {
                    let mut routes = messages.routes.iter().filter(|route| route.source == *source);
                    routes.all(|route| messages.source.has_ended(&route.filter))
                };
                messages.routes.iter().map(|route| route.source).filter(has_ended).collect()
            }
            OpenSource::Text(text) if text.has_ended() => vec![text.source()],
            OpenSource::Text(_) | OpenSource::Polled(_) => Vec::new(),
        }
    }

    /// Returns the message source, if it is one.
    pub fn messages(&self) -> Option<Arc<dyn MessageSource>> {
        match self {
            OpenSource::Messages(messages) => Some(messages.source.clone()),
            OpenSource::Text(_) | OpenSource::Polled(_) => None,
        }
    }

    /// Returns the state of the connection, if it reads a query.
    pub fn query_state(&self) -> Option<rarog_connectors::connector::ConnectionState> {
        if let OpenSource::Text(text) = self { text.connection() } else { None }
    }

    /// Returns the polled table, if it is one.
    pub fn polled(&self) -> Option<&PolledTable> {
        if let OpenSource::Polled(table) = self { Some(table) } else { None }
    }

    /// Returns whether the last batch was skipped entirely, so that more input may be buffered without a wake-up.
    pub fn skipped_last_batch(&self) -> bool {
        match self {
            OpenSource::Messages(messages) => messages.skipped_last_batch,
            OpenSource::Text(_) | OpenSource::Polled(_) => false,
        }
    }

    /// Returns the plan's sources that receive its records.
    pub fn sources(&self) -> Vec<u32> {
        match self {
            OpenSource::Messages(messages) => messages.routes.iter().map(|route| route.source).collect(),
            OpenSource::Text(text) => vec![text.source()],
            OpenSource::Polled(table) => vec![table.source],
        }
    }

    /// Stops accepting input.
    pub fn stop(&self) {
        if let Some(source) = self.messages() {
            source.stop();
        }
        if let Some(table) = self.polled() {
            table.polled.close();
        }
    }

    /// Closes the source without waiting.
    pub fn close(&self) {
        if let Some(source) = self.messages() {
            source.close(Duration::ZERO);
        }
    }
}

/// Routes the messages of one source to the plan's sources that subscribe to them.
pub struct RoutedMessages {
    source: Arc<dyn MessageSource>,
    routes: Vec<SourceRoute>,
    readings: Arc<TopicReadings>,
    /// Routes by topic: for live messages, and for snapshot messages.
    known: [HashMap<Arc<str>, TopicRoute>; 2],
    /// The number of messages from stale subscriptions, which only an earlier run of this pipeline had.
    leftovers: u64,
    /// Whether the last batch was skipped entirely. If so, more input may be buffered without a wake-up.
    skipped_last_batch: bool,
    /// Whether a chunk may have several sources.
    pub(crate) mixes: bool,
}

/// The cached routing of a topic.
#[derive(Clone)]
struct TopicRoute {
    sources: Arc<[u32]>,
    reading: Arc<TopicReading>,
    /// Whether its messages can share a chunk with those of other sources.
    can_mix: bool,
}

/// Messages for one chunk.
#[derive(Default)]
struct MessageChunk {
    sources: Arc<[u32]>,
    messages: Vec<Message>,
    readings: Vec<Arc<TopicReading>>,
    bytes: usize,
    can_mix: bool,
    /// The source of each message, once they differ.
    of_messages: Vec<u32>,
}

impl MessageChunk {
    fn push(&mut self, message: Message, reading: Arc<TopicReading>) {
        self.bytes += message.payload.len();
        self.messages.push(message);
        self.readings.push(reading);
    }

    fn body(self, bounds: ClockBounds, span: Option<BatchSpan>) -> ChunkBody {
        let mixed = (!self.of_messages.is_empty()).then(|| MixedSources::new(self.of_messages));
        ChunkBody::Messages(MessageBatch {
            messages: self.messages,
            readings: self.readings,
            sources: self.sources,
            mixed,
            bounds,
            span,
            inlets: Vec::new(),
            has_waited: false,
        })
    }
}

impl RoutedMessages {
    pub(crate) fn new(
        source: Arc<dyn MessageSource>,
        routes: Vec<SourceRoute>,
        readings: Arc<TopicReadings>,
    ) -> RoutedMessages {
        RoutedMessages {
            source,
            routes,
            readings,
            known: Default::default(),
            leftovers: 0,
            skipped_last_batch: false,
            mixes: false,
        }
    }

    fn take(&mut self, rows: usize) -> Vec<ChunkBody> {
        let messages = self.source.receive(rows);
        self.route(messages, &ClockBounds::default(), None)
    }

    /// Gathers messages into chunks, and acknowledges those that are not for this pipeline.
    fn route(&mut self, messages: Vec<Message>, bounds: &ClockBounds, span: Option<BatchSpan>) -> Vec<ChunkBody> {
        self.skipped_last_batch = false;
        let has_messages = !messages.is_empty();
        let mut gathered: Vec<MessageChunk> = Vec::new();
        let mut last: Option<(Arc<str>, bool, TopicRoute)> = None;
        for message in messages {
            // A wildcard filter also matches the markers of sinks and handovers.
            if message.topic.starts_with(MARKER_TOPICS) {
                self.source.acknowledge(&mut std::iter::once(message.receipt));
                continue;
            }
            last.take_if(|(topic, is_snapshot, _)| {
                !Arc::ptr_eq(topic, &message.topic) || *is_snapshot != message.is_snapshot
            });
            let (.., known) = &*last.get_or_insert_with(|| {
                (message.topic.clone(), message.is_snapshot, self.cached_route(&message.topic, message.is_snapshot))
            });
            if known.sources.is_empty() {
                self.leftovers += 1;
                self.source.acknowledge(&mut std::iter::once(message.receipt));
                continue;
            }
            let bytes = message.payload.len();
            match gathered.last_mut().filter(|open| open.bytes + bytes <= CHUNK_PAYLOAD_BYTES) {
                Some(open) if open.sources == known.sources && open.of_messages.is_empty() => {
                    open.push(message, known.reading.clone());
                }
                Some(open) if open.can_mix && known.can_mix && open.messages.len() < MIXED_MESSAGES => {
                    open.of_messages.resize(open.messages.len(), open.sources[0]);
                    open.of_messages.push(known.sources[0]);
                    open.push(message, known.reading.clone());
                }
                _ => {
                    let mut open = MessageChunk {
                        sources: known.sources.clone(),
                        can_mix: known.can_mix,
                        ..MessageChunk::default()
                    };
                    open.push(message, known.reading.clone());
                    gathered.push(open);
                }
            }
        }
        self.skipped_last_batch = has_messages && gathered.is_empty();
        gathered.into_iter().map(|chunk| chunk.body(bounds.clone(), span)).collect()
    }

    fn cached_route(&mut self, topic: &Arc<str>, is_snapshot: bool) -> TopicRoute {
        if let Some(known) = self.known[usize::from(is_snapshot)].get(topic) {
            return known.clone();
        }
        let routes = || self.routes.iter().filter(|route| self.source.matches(&route.filter, topic));
        let mut sources: Vec<u32> = routes().map(|route| route.source).collect();
        sources.dedup();
        let subscriptions: Vec<u32> = routes().flat_map(|route| route.subscriptions.iter().copied()).collect();
        let reading = self.readings.of_messages(&subscriptions, topic, is_snapshot);
        // Whether rows have waited, or belong to the initial load, is a property of their chunk.
        let can_mix = self.mixes && !is_snapshot && sources.len() == 1 && routes().all(|route| route.tables.is_empty());
        let route = TopicRoute { sources: sources.into(), reading: Arc::new(reading), can_mix };
        let known = &mut self.known[usize::from(is_snapshot)];
        if known.len() >= TOPIC_CACHE_SIZE {
            known.clear();
        }
        known.insert(topic.clone(), route.clone());
        route
    }

    /// Returns the source for a topic and how to decode its messages, or `None` if no subscription matches.
    pub fn route_topic(&mut self, topic: &Arc<str>) -> Option<(u32, Arc<TopicReading>)> {
        let TopicRoute { sources, reading, .. } = self.cached_route(topic, false);
        sources.first().map(|source| (*source, reading))
    }

    /// Returns the number of messages that matched no subscription.
    pub fn leftovers(&self) -> u64 {
        self.leftovers
    }
}
