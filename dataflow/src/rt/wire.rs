//! The wire format for chunks and rows between processes.
//!
//! Columns are sent without the text of the chunk that they point into, and positions, times and clocks as differences.
//! The format is not stored, and processes use it only between equal versions of rarog.

use super::envelope::SentRows;
use crate::batch::whole::{RawRow, Whole};
use crate::batch::{CauseList, Chunk, MixedSources, RecordClocks, Rows, phase};
use crate::order::packed::{PackedBatch, accumulate, compact_whole, differences};
use crate::run::ReceivedCauses;
use crate::state::time::NEVER;
use bytes::Bytes;
use rarog_plan::plan::{Op, Plan};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
#[error("invalid data from another worker: {0:?}")]
pub struct WireError(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>);

fn encode(value: &impl Serialize, capacity: usize) -> Bytes {
    let mut bytes = Vec::with_capacity(capacity);
    postcard::to_extend(value, &mut bytes).expect("all lengths are known");
    bytes.into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    Ok(postcard::from_bytes(bytes)?)
}

pub(super) fn pack_rows(chunk: &Chunk, SentRows { rows, places, partials, .. }: &SentRows) -> Bytes {
    if rows.is_none() && places.is_none() {
        return Bytes::new();
    }
    let causes = chunk.sender.causes.as_ref().zip(rows.as_ref()).map(|(causes, rows)| causes.of_rows(rows));
    let capacity = rows.as_ref().map_or(0, |rows| rows.len() * 8 * (rows.columns.len() + 1));
    encode(&(rows.as_ref().map(PackedBatch::of), places, partials, causes.unwrap_or_default()), capacity)
}

pub(super) fn unpack_rows(bytes: &[u8]) -> Result<(SentRows, CauseList), WireError> {
    if bytes.is_empty() {
        return Ok(Default::default());
    }
    let (rows, places, partials, causes): (Option<PackedBatch>, _, _, _) = decode(bytes)?;
    Ok((SentRows { rows: rows.map(PackedBatch::unpack), places, partials, outputs: Vec::new() }, causes))
}

/// A chunk with delta-encoded clocks, and only some of its records.
#[derive(Serialize, Deserialize)]
struct PackedChunk {
    chunk: Chunk,
    has_causes: bool,
    /// The indices of the records in [`Chunk::records`].
    sent: Vec<u32>,
}

/// Returns the records that advance the clock of the chunk, or of one of its sources.
fn advancing_records(chunk: &Chunk) -> Vec<u32> {
    let times = chunk.clocks.times();
    let mut of_sources = BTreeMap::new();
    let mut advances = |record: usize| {
        let advances_source = chunk.mixed.as_ref().is_some_and(|mixed| {
            let (source, time) = mixed.records[record];
            let highest = of_sources.entry(source).or_insert(NEVER);
            std::mem::replace(highest, time.max(*highest)) < time
        });
        advances_source || record == 0 || times[record] != times[record - 1]
    };
    (0..times.len()).filter(|record| advances(*record)).map(|record| record as u32).collect()
}

/// Omits the records that advance no clock, if they are the majority. That is so if timestamps are coarser than the
/// intervals between records, and for a shared source, whose clock only the slowest reader advances.
fn without_repeated_clocks(chunk: &Chunk) -> (RecordClocks, Option<Arc<MixedSources>>) {
    let mut records = advancing_records(chunk);
    if 2 * records.len() >= chunk.clocks.len() {
        return (chunk.clocks.clone(), chunk.mixed.clone());
    }
    let times = records.iter().map(|record| chunk.clocks.times()[*record as usize]).collect();
    let mixed = chunk.mixed.as_ref().map(|mixed| {
        let records = records.iter().map(|record| mixed.records[*record as usize]).collect();
        Arc::new(MixedSources { sources: mixed.sources.clone(), of_messages: Vec::new(), records })
    });
    records.push(chunk.clocks.len() as u32);
    (RecordClocks::from_parts(times, records), mixed)
}

/// Serializes chunks, omitting the parts that the plan's operators do not need.
pub(super) struct ChunkPacker {
    has_clocks: bool,
    /// The smallest out-of-order tolerance. `None`: late records are results, so all records are sent.
    tolerance: Option<i64>,
}

impl ChunkPacker {
    pub fn new(plan: &Plan) -> ChunkPacker {
        let with_late_records = plan.nodes.iter().filter(|node| node.op.has_late_records());
        let terms = with_late_records.flat_map(|node| &plan.streams[node.stream as usize].clock);
        let reads_late = |node: &rarog_plan::plan::Node| {
            matches!(node.op, Op::Late { .. }) && plan.layouts[node.layout as usize].open
        };
        let needs_clocks = |op: &Op| op.uses_watermark() || op.has_state();
        ChunkPacker {
            has_clocks: plan.nodes.iter().any(|node| needs_clocks(&node.op)),
            tolerance: (!plan.nodes.iter().any(reads_late)).then(|| terms.map(|term| term.delay).min().unwrap_or(0)),
        }
    }

    /// The indices of the records that can be late at some operator.
    fn possibly_late(&self, chunk: &Chunk, inputs: &[Option<Rows>]) -> Vec<u32> {
        let (Some(tolerance), Some(bound)) = (self.tolerance, chunk.sender.clock_bound) else {
            return (0..chunk.records.as_ref().map_or(0, Whole::len) as u32).collect();
        };
        let rows = inputs.iter().flatten().flat_map(|rows| rows.pos.iter().zip(rows.time.iter()));
        let is_late = |(record, time): &(u64, i64)| {
            *time
                < chunk.clocks.get(*record as usize).map_or(bound, |clock| bound.max(*clock)).saturating_sub(tolerance)
        };
        let records = rows.map(|(pos, time)| (pos >> phase::BITS, *time));
        records.filter(is_late).map(|(record, _)| record as u32).collect()
    }

    /// `inputs` has the rows of each input of the plan.
    pub fn pack(&self, chunk: &Chunk, inputs: &[Option<Rows>]) -> Bytes {
        let sent = if chunk.records.is_some() { self.possibly_late(chunk, inputs) } else { Vec::new() };
        let records = chunk.records.as_ref().filter(|_| !sent.is_empty()).map(|all| compact_whole(&all.take(&sent)));
        let (clocks, mixed) = match chunk.clocks.len() as u32 {
            count @ 1.. if !self.has_clocks && chunk.mixed.is_none() => {
                (RecordClocks::from_parts(vec![NEVER], vec![0, count]), None)
            }
            _ => without_repeated_clocks(chunk),
        };
        let capacity = 64 + 6 * clocks.times().len();
        let mut last = 0;
        let steps = clocks.records().iter().map(|record| record - std::mem::replace(&mut last, *record)).collect();
        let clocks = RecordClocks::from_parts(differences(clocks.times()), steps);
        let has_causes = chunk.sender.causes.is_some();
        let disorder = if self.has_clocks { chunk.disorder.clone() } else { Default::default() };
        let chunk = Chunk { clocks, disorder, mixed, records, ..chunk.clone() };
        encode(&PackedChunk { chunk, has_causes, sent }, capacity)
    }
}

/// Deserializes a chunk of another process.
pub(super) fn unpack_chunk(bytes: &[u8], causes: &ReceivedCauses) -> Result<Chunk, WireError> {
    let PackedChunk { mut chunk, has_causes, sent } = decode(bytes)?;
    let mut times = chunk.clocks.times().to_vec();
    accumulate(&mut times, i64::wrapping_add);
    let mut records = chunk.clocks.records().to_vec();
    accumulate(&mut records, u32::wrapping_add);
    chunk.clocks = RecordClocks::from_parts(times, records);
    chunk.sender.causes = has_causes.then(|| causes.of(chunk.seq));
    if let Some(Whole::Raw { rows, .. }) = &mut chunk.records {
        let mut all = vec![RawRow::default(); sent.iter().max().map_or(0, |last| *last as usize + 1)];
        for (index, row) in sent.iter().zip(rows.iter()) {
            all[*index as usize] = *row;
        }
        *rows = Arc::new(all);
    }
    Ok(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{ChunkSender, RecordCause, RecordCauses};
    use crate::clock::Watermark;
    use crate::decode::{DecodedChunk, Decoder, TextChunk, TextSyntax, TimeCarry};
    use rarog_lang::compile::compile;

    const PROGRAM: &str = "stream S = R.partition_by(k).window(1s).aggregate(total: sum(v))";

    /// Decodes readings with these times in ms. Each has a long field that the program does not read.
    fn decoded(times: impl Iterator<Item = i64>, clock_bound: i64) -> (Plan, DecodedChunk) {
        let plan = compile(PROGRAM, &Default::default()).plan.unwrap();
        let line = |ms: i64| {
            let time = 1_700_000_000_000 + ms;
            let unread = "x".repeat(200);
            format!(
                "{{\"event_type\":\"R\",\"timestamp\":{time},\"k\":\"k{}\",\"v\":{ms}.5,\"unread\":\"{unread}\"}}\n",
                ms % 7
            )
        };
        let text = TextChunk::lines(TextSyntax::JsonLines, times.map(line).collect::<String>().into_bytes(), 0);
        let sender = ChunkSender { clock_bound: Some(clock_bound), ..ChunkSender::default() };
        let decoder = Decoder::new(&plan);
        let chunk = Chunk { sender, ..Chunk::default() };
        let decoded = decoder.text_of(&decoder.readings().of_lines(None), chunk, &text, 0, &TimeCarry::arrival(0));
        (plan, decoded)
    }

    fn unpack_chunk(bytes: &[u8]) -> Result<Chunk, WireError> {
        super::unpack_chunk(bytes, &ReceivedCauses::default())
    }

    #[test]
    fn unread_fields_are_not_sent() {
        let (plan, DecodedChunk { chunk, inputs, .. }) = decoded(0..1000, NEVER);
        let rows = inputs[0].clone().unwrap();
        let packed = pack_rows(&chunk, &SentRows::of(Some(rows.clone())));
        let header = ChunkPacker::new(&plan).pack(&chunk, &inputs);
        assert!(packed.len() < 20 * 1000 && header.len() < 4 * 1000, "{} {}", packed.len(), header.len());
        let unpacked = unpack_rows(&packed).unwrap().0.rows.unwrap();
        assert_eq!((&unpacked.pos, &unpacked.time), (&rows.pos, &rows.time));
        for (column, original) in unpacked.columns.iter().zip(&rows.columns) {
            assert!((0..1000).all(|row| column.get(row) == original.get(row)));
        }
        assert_eq!(unpack_chunk(&header).unwrap().clocks, chunk.clocks);
    }

    #[test]
    fn repeated_clocks_are_not_sent() {
        for (floor, limit) in [(0, 0), (400, 410), (0, 10), (990, 2000), (2000, 2000)] {
            let (plan, DecodedChunk { chunk, inputs, .. }) = decoded((0..1000).map(|ms| ms.clamp(floor, limit)), NEVER);
            let header = ChunkPacker::new(&plan).pack(&chunk, &inputs);
            assert!(header.len() < 100, "{floor} to {limit}: {} bytes", header.len());
            let mut clocks = unpack_chunk(&header).unwrap().clocks;
            assert!(clocks.heap_size() < 200, "{floor} to {limit}");
            assert_eq!(clocks.to_mut(), chunk.clocks.times());
        }
    }

    #[test]
    fn watermarks_advance_alike_without_repeated_clocks() {
        for sources in [1, 3] {
            // The last source is behind, and every source has records that are out of order.
            let of_records =
                (0..600).map(|record| (record % sources, (record / 40 - record % sources - record % 2).into()));
            let records: Vec<(u32, i64)> = of_records.map(|(source, time): (i32, i64)| (source as u32, time)).collect();
            let (plan, DecodedChunk { mut chunk, inputs, .. }) = decoded(records.iter().map(|of| of.1), NEVER);
            if sources > 1 {
                let at = |ms: i64| (1_700_000_000_000 + ms) * 1_000_000;
                let records = records.iter().map(|(source, ms)| (*source, at(*ms))).collect();
                chunk.mixed = Some(Arc::new(MixedSources { records, ..MixedSources::new(vec![0, 1, 2]) }));
            }
            let sent = unpack_chunk(&ChunkPacker::new(&plan).pack(&chunk, &inputs)).unwrap();
            assert!(sent.clocks.times().len() < 100 && sent.clocks.len() == 600);
            let watermark = Watermark::new(&plan, &plan.streams[0].clock, sources as usize, true);
            let [expected, actual] = [&chunk, &sent].map(|chunk| watermark.over(chunk));
            for record in 0..=600 {
                let time = expected.before(record);
                assert_eq!(actual.before(record), time);
                assert_eq!(
                    [time, time + 1].map(|at| actual.reaches(at)),
                    [time, time + 1].map(|at| expected.reaches(at))
                );
            }
            let rows = inputs[0].as_ref().unwrap();
            assert_eq!((actual.last(), actual.late_rows(rows)), (expected.last(), expected.late_rows(rows)));
        }
    }

    #[test]
    fn causes_are_sent_only_with_their_rows() {
        let (plan, DecodedChunk { mut chunk, inputs, .. }) = decoded([0; 1000].into_iter(), NEVER);
        chunk.sender.causes = Some(Arc::new(RecordCauses::Read(Box::new(|record| Some(RecordCause(record.into()))))));
        let header = ChunkPacker::new(&plan).pack(&chunk, &inputs);
        assert!(header.len() < 100, "{} bytes", header.len());
        let rows = inputs[0].clone().unwrap().select(&[7, 900]);
        let (_, causes) = unpack_rows(&pack_rows(&chunk, &SentRows::of(rows))).unwrap();
        assert_eq!(causes, [(7, RecordCause(7)), (900, RecordCause(900))]);
    }

    #[test]
    fn possibly_late_records_are_sent_whole() {
        let (plan, DecodedChunk { chunk, inputs, .. }) =
            decoded([1, 5, 9, 7, 9].into_iter(), 1_700_000_000_003_000_000);
        let records = unpack_chunk(&ChunkPacker::new(&plan).pack(&chunk, &inputs)).unwrap().records.unwrap();
        assert_eq!([0, 1, 2, 3, 4].map(|record| records.has(record)), [true, false, false, true, false]);
        assert_eq!(records.get(3), chunk.records.unwrap().get(3));
    }
}
