//! Cuts pushed text into chunks and decodes them, on the caller's thread.

use crate::{Error, Timestamp};
use memchr::{memchr, memchr_iter, memmem, memrchr};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedChunk, Decoder, TimeCarry, TimeCarryChain, TopicReading, batch_offset_after};
use rarog_dataflow::limits::{MESSAGE_BYTES, message_bytes};
use rarog_dataflow::run::EmissionPace;
use rarog_dataflow::state::time::NEVER;
use rarog_dataflow::table::TIMELESS;
use rarog_dataflow::text::{FormGuess, TextCutter, TextFormat, guess};
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::plan::{NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

pub const CHUNK_BYTES: usize = 256 * 1024;
/// The sample sizes with which the dialect of CSV is detected.
const GUESS_BYTES: [usize; 2] = [64 * 1024, MESSAGE_BYTES];
/// All ticks of a timer between two events are in memory at once.
const MAX_TICKS: i64 = 10_000_000;

/// The times that later input depends on, in ns. Part of a snapshot.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct InputTimes {
    /// What an event without a timestamp inherits.
    pub carried: i64,
    /// The offset of the last `BATCH` line.
    batch: i64,
    highest: Option<i64>,
}

/// A source or a table.
pub struct Target {
    reading: TopicReading,
    is_table: bool,
}

type ChunkSink<'s> = &'s mut dyn FnMut(DecodedChunk) -> Result<(), Error>;

pub struct Input {
    plan: Arc<Plan>,
    pace: Arc<EmissionPace>,
    sources: BTreeMap<String, Arc<Target>>,
    pub decoder: Decoder,
    pub times: InputTimes,
}

impl Input {
    pub fn new(plan: Arc<Plan>, pace: Arc<EmissionPace>, times: InputTimes) -> Input {
        Input { decoder: Decoder::new(&plan), plan, pace, sources: BTreeMap::new(), times }
    }

    pub fn source(&mut self, name: &str) -> Result<Arc<Target>, Error> {
        if let Some(known) = self.sources.get(name) {
            return Ok(known.clone());
        }
        let plan = &self.plan;
        let readings = self.decoder.readings();
        let events = plan.inputs.iter().map(|input| &*input.event);
        let connectors = plan.subscriptions.iter().map(|from| &*plan.connectors[from.connector as usize].name);
        let subscriptions: Vec<u32> = (0..).zip(connectors.clone()).filter(|of| of.1 == name).map(|of| of.0).collect();
        let reading = if name.is_empty() {
            readings.of_lines(None)
        } else if events.clone().any(|event| event == name) {
            readings.of_event(name)
        } else if !subscriptions.is_empty() {
            readings.of_lines(Some(&subscriptions))
        } else {
            let unknown = unknown_name("source", name, events.chain(connectors).collect::<BTreeSet<_>>());
            return Err(Error::argument(format!("{unknown} (use \"\" if the events name their type)")));
        };
        Ok(self.sources.entry(name.into()).or_insert(Arc::new(Target { reading, is_table: false })).clone())
    }

    pub fn table_node(&self, name: &str) -> Result<NodeId, Error> {
        let found = self.plan.tables().find(|(_, table, _)| ***table == *name);
        let names = self.plan.tables().map(|(_, table, _)| &**table);
        found.map(|(node, ..)| node).ok_or_else(|| Error::argument(unknown_name("table", name, names)))
    }

    pub fn table(&self, name: &str) -> Result<Target, Error> {
        let node = self.table_node(name)?;
        let computed = || Error::argument(format!("{name} is computed from streams or tables; fill those instead"));
        let input = &self.plan.inputs[self.plan.input_of_table(node).ok_or_else(computed)? as usize];
        let subscriptions: Vec<u32> = self.plan.subscriptions_of_table(node).map(|(number, _)| number).collect();
        Ok(Target { reading: self.decoder.readings().of_table(name, &input.event, &subscriptions), is_table: true })
    }

    /// Returns the chunk that advances event time.
    pub fn advance(&mut self, time: i64) -> Result<DecodedChunk, Error> {
        self.pass(&[time]).map_err(Error::argument)?;
        self.times.carried = self.times.carried.max(time);
        let chunk = Chunk { clocks: vec![time].into(), ticks: Some(time), ..Chunk::default() };
        Ok(DecodedChunk::empty(chunk, self.plan.inputs.len()))
    }

    /// Follows the clocks of a chunk, unless a timer would tick too often between two of them.
    pub fn pass(&mut self, clocks: &[i64]) -> Result<(), String> {
        if let Some(interval) = self.pace.interval() {
            for &clock in clocks {
                let before = self.times.highest.unwrap_or(clock);
                if clock.saturating_sub(before) / interval > MAX_TICKS {
                    let [from, to] = [before, clock].map(Timestamp::from_nanos);
                    return Err(format!(
                        "a timer would tick more than {MAX_TICKS} times between {from} and {to}; check the timestamps, \
                         or call advance_to in smaller steps. Events without a timestamp start in 1970, unless \
                         advance_to is called first"
                    ));
                }
                self.times.highest = Some(before.max(clock));
            }
        }
        self.times.highest = self.times.highest.max(clocks.last().copied());
        Ok(())
    }

    pub fn read(&mut self, target: &Target, format: TextFormat, text: &[u8], sink: ChunkSink<'_>) -> Result<(), Error> {
        let start = if text.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
        match format {
            TextFormat::Csv => self.read_csv(target, text, sink),
            TextFormat::Evt if text[start..].starts_with(b"#recording {") => {
                Err(Error::argument("a recording has its own state and clocks; run it with rarog test"))
            }
            TextFormat::Evt => sorted_batches(text, start)
                .into_iter()
                .try_for_each(|of| self.read_lines(target, format, text, of, sink)),
            TextFormat::Json | TextFormat::Lines => self.read_lines(target, format, text, start..text.len(), sink),
        }
    }

    fn read_lines(
        &mut self,
        target: &Target,
        format: TextFormat,
        text: &[u8],
        mut rest: Range<usize>,
        sink: ChunkSink<'_>,
    ) -> Result<(), Error> {
        while !rest.is_empty() {
            let length = chunk_length(&text[rest.clone()], self.pace.records());
            // Of an oversized line, the decoder needs only enough to reject it.
            let lines = &text[rest.start..][..length.min(message_bytes() + 2)];
            let batch = self.times.batch;
            let mut decoded = if format == TextFormat::Evt {
                self.times.batch = batch_offset_after(lines, batch);
                let carry = TimeCarryChain::starting_at(self.times.carried).carry();
                let decoded = self.decoder.evt_of(&target.reading, Chunk::default(), lines, batch, Some(&carry));
                self.pass(decoded.chunk.clocks.times()).map_err(Error::failed)?;
                self.times.carried = self.times.highest.unwrap_or_default();
                decoded
            } else {
                self.decode(target, |decoder, carry| decoder.lines_of(&target.reading, Chunk::default(), lines, carry))?
            };
            for position in decoded.dead.iter_mut().flat_map(|dead| &mut dead.position) {
                *position += rest.start as u64;
            }
            sink(decoded)?;
            rest.start += length;
        }
        Ok(())
    }

    fn read_csv(&mut self, target: &Target, text: &[u8], sink: ChunkSink<'_>) -> Result<(), Error> {
        let columns = self.decoder.readings().columns(&target.reading);
        let mut guesses = GUESS_BYTES.into_iter().map(|size| {
            let is_whole = text.len() <= size || size == MESSAGE_BYTES;
            guess(&text[..size.min(text.len())], is_whole, Some(TextFormat::Csv), &columns)
        });
        let (form, begin) = match guesses.find(|found| *found != FormGuess::Open) {
            _ if text.trim_ascii().is_empty() => return Ok(()),
            Some(FormGuess::Form { form, begin, .. }) => (form, begin),
            Some(FormGuess::Refused(cause)) => {
                return Err(Error::argument(format!("cannot read the CSV text: {cause}")));
            }
            _ => return Err(Error::argument("cannot read the CSV text: it has no header")),
        };
        let mut missing = self.decoder.missing_columns(Some(&target.reading), &form.syntax);
        let mut cutter = TextCutter::new(&form, begin, None);
        let mut blocks = text[begin as usize..].chunks(CHUNK_BYTES);
        while !cutter.is_empty() {
            cutter.limit(self.pace.records().unwrap_or(usize::MAX));
            if let Some(part) = cutter.cut(false, || None) {
                let mut decoded = self.decode(target, |decoder, carry| {
                    decoder.text_of(&target.reading, Chunk::default(), &part, 0, carry)
                })?;
                decoded.advice.extend(missing.take());
                sink(decoded)?;
            } else if let Some(block) = blocks.next() {
                cutter.push(block);
            } else {
                cutter.end();
            }
        }
        Ok(())
    }

    fn decode(
        &mut self,
        target: &Target,
        decode: impl FnOnce(&Decoder, &TimeCarry) -> DecodedChunk,
    ) -> Result<DecodedChunk, Error> {
        if target.is_table {
            let mut decoded = decode(&self.decoder, &TimeCarry::fixed(TIMELESS));
            decoded.chunk.loading = true;
            decoded.chunk.clocks.to_mut().fill(NEVER);
            return Ok(DecodedChunk { records: 0, ..decoded });
        }
        let mut chain = TimeCarryChain::starting_at(self.times.carried);
        let decoded = decode(&self.decoder, &chain.carry());
        self.times.carried = chain.last_time().time();
        self.pass(decoded.chunk.clocks.times()).map_err(Error::failed)?;
        Ok(decoded)
    }
}

/// Returns the length of the whole lines that form the next chunk. A line that exceeds a chunk stands alone.
fn chunk_length(text: &[u8], max_lines: Option<usize>) -> usize {
    let head = &text[..text.len().min(CHUNK_BYTES)];
    let end = match max_lines.and_then(|lines| memchr_iter(b'\n', head).nth(lines - 1)) {
        None if head.len() < text.len() => memrchr(b'\n', head).or_else(|| memchr(b'\n', text)),
        end => end,
    };
    end.map_or(text.len(), |end| end + 1)
}

/// Returns the parts of `.evt` text in the order of their `BATCH` offsets.
fn sorted_batches(text: &[u8], start: usize) -> Vec<Range<usize>> {
    let mut blocks = Vec::new();
    let mut end = text.len();
    let mut unsearched = end;
    while let Some(found) = memmem::rfind(&text[..unsearched], b"BATCH") {
        unsearched = memrchr(b'\n', &text[..found]).map_or(start, |before| before + 1);
        let line_end = memchr(b'\n', &text[found..]).map_or(text.len(), |length| found + length);
        let offset = batch_offset_after(&text[unsearched..line_end], NEVER);
        if offset != NEVER {
            blocks.push((offset, unsearched..std::mem::replace(&mut end, unsearched)));
        }
    }
    blocks.push((NEVER, start..end));
    blocks.sort_by_key(|(offset, block)| (*offset, block.start));
    blocks.chunk_by(|a, b| a.1.end == b.1.start).map(|run| run[0].1.start..run[run.len() - 1].1.end).collect()
}
