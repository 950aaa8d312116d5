//! Decodes recorded chunks as the intake decoded the originals.

use super::format::{ChunkHeader, REJECTED, RecordedChunk, RecordedLine, RejectedRecord, TextTime};
use super::sources::RecordedSources;
use crate::checkpoint::migrate::replicas::{FOREIGN, ReplicaReplay};
use crate::wiring::DEFAULT_IDLE;
use rarog_dataflow::batch::{Chunk, IdleClock};
use rarog_dataflow::decode::{
    BrokerEnvelope, DeadRecord, DecodedChunk, Decoder, IncomingMessage, JSON_DEPTH, RecordSource, RecordedBytes,
    RecordedMessage, SourceFile, TextSyntax, TimeCarry, TimeCarryChain, TimedRecords, TopicReading,
};
use rarog_plan::evt::{LineContent, content, write_event};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

pub struct ChunkDecoder {
    pub sources: RecordedSources,
    replica: Option<ReplicaReplay>,
    /// If routes are split, the time of each one's last record.
    last_active: Vec<i64>,
}

impl ChunkDecoder {
    pub fn new(sources: RecordedSources) -> ChunkDecoder {
        let replica = sources.header.replica.as_ref().map(|replica| ReplicaReplay::new(&sources.plan, replica));
        ChunkDecoder { sources, replica, last_active: Vec::new() }
    }

    pub fn decode(&self, decoder: &Decoder, recorded: &RecordedChunk, seq: u64) -> DecodedChunk {
        let chunk = recorded.header.frame(seq);
        let mut decoded = match recorded.header.text {
            _ if recorded.lines.is_empty() => DecodedChunk::empty(chunk, self.sources.plan.inputs.len()),
            Some(time) => self.decode_text(decoder, recorded, chunk, time),
            None => self.decode_messages(decoder, recorded, chunk),
        };
        decoded.skip(recorded.header.skipped.clone());
        recorded.header.adjust(&mut decoded.chunk);
        decoded
    }

    fn reading_of_lines(&self, decoder: &Decoder, header: &ChunkHeader) -> TopicReading {
        let plan = &self.sources.plan;
        let mut readers = self.sources.readers(header.source, None);
        let Some(name) = &header.table else {
            return decoder.readings().of_lines((!readers.is_empty()).then_some(&readers));
        };
        let table = plan.tables().find(|(_, own, _)| *own == name).map(|(node, ..)| node);
        let Some((node, input)) = table.and_then(|node| Some((node, plan.input_of_table(node)?))) else {
            return TopicReading::of_nothing();
        };
        readers.retain(|reader| plan.subscriptions_of_table(node).any(|(own, _)| own == *reader));
        decoder.readings().of_table(name, &plan.inputs[input as usize].event, &readers)
    }

    fn decode_text(&self, decoder: &Decoder, recorded: &RecordedChunk, chunk: Chunk, time: TextTime) -> DecodedChunk {
        let [json, evt] = [TextSyntax::JsonLines, TextSyntax::Evt]
            .map(|syntax| Arc::new(SourceFile { name: "".into(), id: 0, syntax, event: None }));
        let mut records = TimedRecords::default();
        let mut rejected = Vec::new();
        for line in &recorded.lines {
            if let Some(dead) = rejected_record(line, chunk.seq, records.len()) {
                rejected.push(dead);
                continue;
            }
            let (file, bytes) = match unquoted(&line.text) {
                Some(bytes) => (&json, bytes),
                None if line.text.starts_with('{') => (&json, line.text.clone().into_bytes()),
                None => (&evt, line.text.clone().into_bytes()),
            };
            let source = RecordSource { file: file.clone(), position: line.position, batch: 0 };
            records.push(0, source, &bytes);
        }
        let carry = match time {
            TextTime::At(time) => TimeCarry::fixed(time),
            TextTime::After(time) => TimeCarryChain::starting_at(time).carry(),
        };
        let reading = self.reading_of_lines(decoder, &recorded.header);
        let mut decoded = decoder.text_of(&reading, chunk, &records.into_chunk(0), 0, &carry);
        decoded.dead.extend(rejected);
        decoded
    }

    fn decode_messages(&self, decoder: &Decoder, recorded: &RecordedChunk, chunk: Chunk) -> DecodedChunk {
        let RecordedChunk { header, lines } = recorded;
        let messages: Vec<RecordedMessage> = lines.iter().map(message).collect();
        let mut readings = HashMap::new();
        for RecordedMessage { topic, retained, .. } in &messages {
            readings.entry((topic, *retained)).or_insert_with(|| match topic {
                Some(topic) => {
                    decoder.readings().of_messages(&self.sources.readers(header.source, Some(topic)), topic, *retained)
                }
                None => self.reading_of_lines(decoder, header),
            });
        }
        // An injected event names its type, and is read as if it came from any source.
        let is_injected = |message: &RecordedMessage| {
            message.topic.is_none() && memchr::memmem::find(&message.payload, b"\"event_type\"").is_some()
        };
        let of_injected = messages.iter().any(is_injected).then(|| decoder.readings().of_lines(None));
        let incoming = messages.iter().map(|message| IncomingMessage {
            payload: &message.payload,
            reading: match &of_injected {
                Some(reading) if is_injected(message) => reading,
                _ => &readings[&(&message.topic, message.retained)],
            },
            envelope: message.envelope.as_ref().map(|envelope| envelope as &dyn BrokerEnvelope),
        });
        let incoming: Vec<_> = incoming.collect();
        let mut decoded = match &self.replica {
            Some(replica) if header.routed => {
                replica.decode(chunk, &incoming, |index| lines[index].text.starts_with(FOREIGN))
            }
            _ => decoder.messages(chunk, &incoming).chunk,
        };
        let dead = decoded.dead.iter_mut().map(|dead| (dead.index, &mut dead.position));
        for (index, position) in dead.chain(decoded.remarks.iter_mut().map(|of| (of.index, &mut of.position))) {
            *position = lines.get(index as usize).map(|line| line.position);
        }
        decoded
    }

    /// Splits a chunk where the route changes, if the plan needs clocks that the recorded run did not keep.
    pub fn split(&mut self, recorded: RecordedChunk) -> Vec<RecordedChunk> {
        let sources = &self.sources;
        if !sources.splits_routes {
            return vec![recorded];
        }
        let RecordedChunk { mut header, lines } = recorded;
        let joined = sources.header.subscriptions.iter().find(|of| of.source == header.source);
        header.source = joined.and_then(|of| of.route).unwrap_or_default();
        let mut runs: Vec<(BTreeSet<u32>, Vec<RecordedLine>)> = Vec::new();
        for line in lines {
            let readers = sources.readers(header.source, message(&line).topic.as_deref());
            let routes: BTreeSet<u32> = readers.into_iter().flat_map(|of| sources.sources_of(of)).collect();
            match runs.last_mut() {
                // A message that is no longer subscribed to must not move the clock of another route.
                _ if routes.is_empty() && !sources.plan.subscriptions.is_empty() => {}
                Some((known, lines)) if *known == routes => lines.push(line),
                _ => runs.push((routes, vec![line])),
            }
        }
        if runs.is_empty() {
            runs.push(Default::default());
        }
        runs.into_iter()
            .map(|(routes, lines)| RecordedChunk { header: self.of_routes(&header, &routes), lines })
            .collect()
    }

    fn of_routes(&mut self, joined: &ChunkHeader, routes: &BTreeSet<u32>) -> ChunkHeader {
        let sources = &self.sources;
        let source = routes.first().copied().unwrap_or(joined.source);
        self.last_active.resize(sources.header.sources, joined.now);
        let mut idle = Vec::new();
        let mut follows = Vec::new();
        for (route, last_active) in (0..).zip(&mut self.last_active) {
            if routes.contains(&route) {
                *last_active = joined.now;
            }
            let subscriptions = (0..).zip(&sources.plan.subscriptions);
            let mut own =
                subscriptions.filter(|(index, _)| sources.sources_of(*index).any(|of| of == route)).peekable();
            let is_read = own.peek().is_some();
            let timeout = own.filter_map(|(_, of)| of.idle).max().unwrap_or(DEFAULT_IDLE.as_nanos() as i64);
            let is_active = is_read && joined.now.saturating_sub(*last_active) < timeout;
            idle.push(if is_active { IdleClock::Active } else { IdleClock::Idle });
            follows.push((route != source && routes.contains(&route)).then_some(i64::MAX));
        }
        ChunkHeader { source, idle: Some(Arc::new(idle)), follows: Some(follows), ..joined.clone() }
    }
}

/// The arrival time of a message is that of its chunk. The `@` offset repeats it for readers of plain `.evt`.
fn message(line: &RecordedLine) -> RecordedMessage {
    let text = line.text.strip_prefix(FOREIGN).unwrap_or(&line.text);
    let event = if let Some(LineContent::Event(_, event)) = content(text) { event } else { text };
    let mut message = RecordedMessage::parse(event.as_bytes()).unwrap_or_else(|| {
        let mut json = String::new();
        let payload = if write_event(&mut json, event, JSON_DEPTH).is_some() { json } else { event.into() };
        RecordedMessage { payload: payload.into_bytes(), ..RecordedMessage::default() }
    });
    message.topic.take_if(|topic| topic.is_empty());
    message
}

/// Returns the bytes of a line that was recorded as [`RecordedBytes`].
fn unquoted(line: &str) -> Option<Vec<u8>> {
    let quoted: RecordedBytes = line.starts_with(['"', '[']).then(|| serde_json::from_str(line).ok())??;
    Some(quoted.as_bytes().to_vec()).filter(|bytes| !bytes.is_empty() && !bytes.contains(&b'\n'))
}

fn rejected_record(line: &RecordedLine, chunk: u64, index: usize) -> Option<DeadRecord> {
    let json = line.text.strip_prefix(REJECTED)?;
    let RejectedRecord { reason, detail, raw } = serde_json::from_str(json).unwrap_or_else(|error| RejectedRecord {
        reason: String::new(),
        detail: error.to_string(),
        raw: RecordedBytes::Text(json.into()),
    });
    Some(DeadRecord {
        reason: ["too_large", "bad_json"].into_iter().find(|known| *known == reason).unwrap_or("bad_line"),
        chunk,
        index: index as u64,
        position: Some(line.position),
        stream: None,
        detail,
        raw: raw.as_bytes().to_vec(),
        retry: None,
    })
}
