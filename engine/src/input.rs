//! Cuts pushed text into chunks and decodes them, on the caller's thread.

use crate::{Error, Timestamp};
use memchr::memmem;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{
    DecodedChunk, Decoder, TextChunk, TextSyntax, TimeCarry, TimeCarryChain, TopicReading, batch_offset_after,
};
use rarog_dataflow::run::EmissionPace;
use rarog_dataflow::table::TIMELESS;
use rarog_dataflow::text::{BatchOrder, FileReader, OrderedText, Supply, TextFormat};
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::plan::{NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor};
use std::sync::Arc;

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

    pub fn read(
        &mut self,
        target: &Target,
        format: TextFormat,
        mut text: &[u8],
        sink: ChunkSink<'_>,
    ) -> Result<(), Error> {
        let reader = match format {
            TextFormat::Csv if text.trim_ascii().is_empty() => return Ok(()),
            TextFormat::Csv => FileReader::new(Some(format), None, 0, None).for_reading(&self.decoder, &target.reading),
            TextFormat::Evt => return self.read_evt(target, text, sink),
            TextFormat::Json | TextFormat::Lines => FileReader::of_lines(TextSyntax::JsonLines),
        };
        self.read_all(target, reader, |reader| Ok(reader.take_from(&mut text)), sink)
    }

    fn read_evt(&mut self, target: &Target, mut text: &[u8], sink: ChunkSink<'_>) -> Result<(), Error> {
        if text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text).starts_with(b"#recording {") {
            return Err(Error::argument("a recording has its own state and clocks; run it with rarog test"));
        }
        let reader = FileReader::of_lines(TextSyntax::Evt);
        let has_batches = memmem::find(text, b"BATCH").is_some();
        let order = if has_batches { BatchOrder::of(&mut Cursor::new(text)).map_err(unreadable)? } else { None };
        let Some(order) = order.map(Arc::new) else {
            return self.read_all(target, reader, |reader| Ok(reader.take_from(&mut text)), sink);
        };
        let mut ordered = OrderedText::new(Cursor::new(text), order.clone(), 0);
        self.read_all(target, reader, |reader| reader.read_from(&mut ordered), &mut |mut decoded| {
            order.restore_positions(&mut decoded);
            sink(decoded)
        })
    }

    fn read_all(
        &mut self,
        target: &Target,
        mut reader: FileReader,
        mut supply: impl FnMut(&mut FileReader) -> io::Result<Supply>,
        sink: ChunkSink<'_>,
    ) -> Result<(), Error> {
        loop {
            reader.limit(self.pace.records());
            let Some(part) = reader.next(&mut supply).map_err(unreadable)? else { return Ok(()) };
            reader.require_columns(&self.decoder, Some(&target.reading)).map_err(unreadable)?;
            let mut decoded = self.decode(target, &part)?;
            let (_, warnings) = reader.take_notes(&self.decoder, Some(&target.reading));
            decoded.advice.extend(warnings);
            reader.spare = Some(part.text);
            sink(decoded)?;
        }
    }

    fn decode(&mut self, target: &Target, part: &TextChunk) -> Result<DecodedChunk, Error> {
        let decode = |carry| self.decoder.text_of(&target.reading, Chunk::default(), part, self.times.batch, &carry);
        if target.is_table {
            let mut decoded = decode(TimeCarry::fixed(TIMELESS));
            decoded.chunk.loading = true;
            decoded.chunk.stop_clocks();
            return Ok(DecodedChunk { records: 0, ..decoded });
        }
        let mut chain = TimeCarryChain::starting_at(self.times.carried);
        let decoded = decode(chain.carry());
        self.pass(decoded.chunk.clocks.times()).map_err(Error::failed)?;
        if part.syntax == TextSyntax::Evt {
            self.times.batch = batch_offset_after(&part.text, self.times.batch);
            self.times.carried = self.times.highest.unwrap_or_default();
        } else {
            self.times.carried = chain.last_time().time();
        }
        Ok(decoded)
    }
}

fn unreadable(error: io::Error) -> Error {
    Error::argument(format!("cannot read the text: {error}"))
}
