//! Turns the observed chunks of a live pipeline into the lines of a recording, and the results that they caused.

use super::decoder::ChunkDecoder;
use super::format::{CHUNK, HEADER, RecordedChunk, RecordedLine, RecordingHeader, RecordingItem, tagged};
use super::notes::table_lines;
use super::snapshot::{RecordedSnapshot, dependent_streams};
use super::sources::RecordedSources;
use crate::recording::observers::{ObservedChunk, ObservedChunks, ObservedStart};
use rarog_dataflow::batch::{IdleClock, phase};
use rarog_dataflow::decode::Decoder;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt::outputs_in_order;
use rarog_dataflow::run::OutputRows;
use rarog_dataflow::state::snapshot::OperatorState;
use rarog_plan::plan::Plan;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub const MAX_STATE_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RecordingOptions {
    /// A larger state is omitted. With `None`, the state is always omitted.
    pub max_state_bytes: Option<u64>,
    /// The recording ends after this many records.
    pub max_records: u64,
    /// Whether to yield only records, rows and answers, as plain `.evt`.
    pub is_plain: bool,
}

impl Default for RecordingOptions {
    fn default() -> RecordingOptions {
        RecordingOptions { max_state_bytes: Some(MAX_STATE_BYTES), max_records: u64::MAX, is_plain: false }
    }
}

type Items = Box<dyn Iterator<Item = RecordingItem> + Send>;

/// A recording in progress. Dropping it ends the recording.
pub struct Recorder {
    plan: Arc<Plan>,
    header: RecordingHeader,
    options: RecordingOptions,
    chunks: ObservedChunks,
    decoder: Decoder,
    encoders: Vec<Option<ResultEncoder>>,
    remaining_records: u64,
    items: Items,
}

impl Recorder {
    pub(crate) fn new(
        plan: Arc<Plan>,
        header: RecordingHeader,
        options: RecordingOptions,
        chunks: ObservedChunks,
    ) -> Recorder {
        let first = (!options.is_plain).then(|| RecordingItem::Input(tagged(HEADER, &header)));
        Recorder {
            decoder: Decoder::new(&plan),
            encoders: ResultEncoder::of_nodes(&plan),
            remaining_records: options.max_records,
            items: Box::new(first.into_iter()),
            plan,
            header,
            options,
            chunks,
        }
    }

    /// Returns the next item without waiting.
    pub fn try_next(&mut self) -> Option<RecordingItem> {
        loop {
            let item = self.items.next();
            if item.is_some() || self.remaining_records == 0 {
                return item;
            }
            let chunk = self.chunks.try_recv().ok()?;
            self.items = self.items_of(chunk);
        }
    }

    /// Waits for the next item. Returns `None` after the last record, or if the pipeline is gone.
    pub async fn next(&mut self) -> Option<RecordingItem> {
        loop {
            let item = self.try_next();
            if item.is_some() || self.remaining_records == 0 {
                return item;
            }
            let chunk = self.chunks.recv().await?;
            self.items = self.items_of(chunk);
        }
    }

    fn items_of(&mut self, mut chunk: ObservedChunk) -> Items {
        super::render(&mut chunk, &self.plan, &self.decoder, self.options.is_plain);
        let preamble = chunk.start.take().map(|start| self.preamble(start));
        let kept_records = self.truncate(&mut chunk);
        let mut items = Vec::from_iter(chunk.missed.map(RecordingItem::Missed));
        let mut header = chunk.header.filter(|_| !self.options.is_plain);
        items.extend(header.as_ref().map(|header| RecordingItem::Input(tagged(CHUNK, header))));
        items.extend(chunk.answers.lines().map(|line| RecordingItem::Input(line.into())));
        for (index, line) in chunk.lines.into_iter().enumerate() {
            // A mixed chunk has the same effect as one chunk for each run of a source.
            if let Some((header, source)) = header.as_mut().zip(chunk.sources.get(index))
                && header.source != *source
            {
                header.source = *source;
                items.push(RecordingItem::Input(tagged(CHUNK, header)));
            }
            items.push(RecordingItem::Input(line));
        }
        if !self.options.is_plain {
            items.extend(self.results(&chunk.outputs, kept_records.unwrap_or(u64::MAX)));
            items.extend(chunk.dead.into_iter().map(|dead_letter| RecordingItem::Dead(dead_letter.reason)));
            items.push(RecordingItem::ChunkEnd);
        }
        Box::new(preamble.into_iter().flatten().chain(items))
    }

    fn preamble(&self, start: ObservedStart) -> Items {
        let ObservedStart { chunk, states, codecs, tables } = start;
        let limit = self.options.max_state_bytes;
        let states = states.filter(|all| Some(all.values().map(OperatorState::len).sum::<usize>() as u64) <= limit);
        let streams = dependent_streams(&self.plan).join(", ");
        let warning = (states.is_none() && !streams.is_empty() && !self.options.is_plain).then(|| {
            let state = match limit {
                Some(bytes) if bytes >= 1 << 20 => format!("is too large to include (over {} MiB)", bytes >> 20),
                Some(bytes) => format!("is too large to include (over {bytes} bytes)"),
                None => "is not included".into(),
            };
            RecordingItem::Warning(format!("the state {state}, so the results of {streams} may differ in a replay"))
        });
        let snapshot = states.map(|states| RecordedSnapshot { chunk, states, codecs }.into_lines(&self.plan));
        let rows = tables.into_iter().flat_map(|(name, rows)| table_lines(name, rows));
        Box::new(warning.into_iter().chain(snapshot.into_iter().flatten().chain(rows).map(RecordingItem::Input)))
    }

    /// Counts the records of a chunk, and removes those beyond the limit. In that case, returns how many decoded
    /// records remain.
    fn truncate(&mut self, chunk: &mut ObservedChunk) -> Option<u64> {
        let mut records = (0..chunk.lines.len()).filter(|index| !chunk.lines[*index].starts_with('#'));
        let allowed = self.remaining_records;
        self.remaining_records = allowed.saturating_sub(records.clone().count() as u64);
        let end = records.nth(usize::try_from(allowed).ok()?)?;
        // A stateful format cannot be decoded without the earlier messages, so its last chunk stays whole.
        let mut header = chunk.header.clone().filter(|_| !self.decoder.readings().is_stateful())?;
        // These take effect after the last record.
        header.clocks.clear();
        if let Some(mark) = header.idle.as_mut().and_then(|idle| Arc::make_mut(idle).get_mut(header.source as usize)) {
            *mark = IdleClock::Active;
        }
        let lines = chunk.lines[..end].iter().map(|text| RecordedLine { position: 0, text: text.clone() }).collect();
        let kept = RecordedChunk { header, lines };
        let mut plan = Plan::clone(&self.plan);
        // These are already resolved to sources, and decoding does not use them.
        for input in &mut plan.inputs {
            input.subscriptions.clear();
        }
        let decoded =
            ChunkDecoder::new(RecordedSources::new(&plan, self.header.clone())).decode(&self.decoder, &kept, 0);
        // Timer outputs are indistinguishable from the results of the first record.
        let count = Some(decoded.chunk.clocks.len() as u64).filter(|count| *count > 0)?;
        chunk.lines.truncate(end);
        chunk.header = Some(kept.header);
        chunk.dead.retain(|dead_letter| dead_letter.record.is_some_and(|record| record < count));
        chunk.dead.extend(decoded.dead.iter().map(Into::into));
        Some(count)
    }

    /// Returns the results of the first `records` records.
    fn results(&self, outputs: &[OutputRows], records: u64) -> Vec<RecordingItem> {
        let outputs: Vec<&OutputRows> = outputs.iter().collect();
        let result = |(output, row): (usize, usize)| {
            let OutputRows { node, rows } = outputs[output];
            let encoder = self.encoders[*node as usize].as_ref().filter(|_| rows.pos[row] >> phase::BITS < records)?;
            let mut line = Vec::new();
            encoder.jsonl(&mut line, rows, row);
            Some(RecordingItem::Result(String::from_utf8_lossy(&line).trim_end().into()))
        };
        outputs_in_order(&self.plan, &outputs).into_iter().filter_map(result).collect()
    }
}
