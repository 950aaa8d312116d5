//! The wire format for chunks and rows between processes.
//!
//! Columns are sent without the text of the chunk that they point into, and positions, times and clocks as differences.
//! The format is not stored, and processes use it only between equal versions of rarog.

use super::envelope::SentRows;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::NEVER;
use crate::column::{Column, NULL_SPAN, StrColumn};
use crate::whole::{RawRow, Whole};
use bytes::Bytes;
use rarog_plan::plan::{Op, Plan};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
#[error("invalid data from another worker: {0}")]
pub struct WireError(#[from] postcard::Error);

/// Rows with only their own text, delta-encoded positions and times, and no span starts.
#[derive(Debug, Serialize, Deserialize)]
pub struct PackedBatch(Rows);

fn differences(values: &[i64]) -> Vec<i64> {
    let mut last = 0;
    values.iter().map(|value| value.wrapping_sub(std::mem::replace(&mut last, *value))).collect()
}

fn accumulate<T: Copy>(values: &mut [T], add: impl Fn(T, T) -> T) {
    for index in 1..values.len() {
        values[index] = add(values[index - 1], values[index]);
    }
}

/// Returns rows that hold only their own text, instead of that of their chunk.
pub fn compact_rows(rows: &Rows) -> Rows {
    let columns = rows.columns.iter().map(compact_column).collect();
    Rows { columns, whole: rows.whole.as_ref().map(compact_whole), ..rows.clone() }
}

fn compact_column(column: &Column) -> Column {
    let Column::Str(texts) = column else { return column.parsed().clone() };
    texts.compact()
}

fn pack_column(column: &Column) -> Column {
    let mut compact = compact_column(column);
    if let Column::Str(StrColumn { spans, .. }) = &mut compact {
        for (start, _) in Arc::make_mut(spans).iter_mut() {
            *start = u32::from(*start == NULL_SPAN);
        }
    }
    compact
}

fn compact_whole(whole: &Whole) -> Whole {
    let Whole::Raw { text, rows, declared } = whole else { return whole.clone() };
    let mut compact = String::with_capacity(rows.iter().map(|row| row.len as usize).sum());
    let copy = |row: &RawRow| {
        let start = compact.len() as u32;
        compact.push_str(&text[row.start as usize..][..row.len as usize]);
        RawRow { start, ..*row }
    };
    let rows = Arc::new(rows.iter().map(copy).collect());
    Whole::Raw { text: compact.into(), rows, declared: declared.clone() }
}

impl PackedBatch {
    pub fn of(rows: &Rows) -> PackedBatch {
        let mut last = 0;
        PackedBatch(Rows {
            pos: Arc::new(rows.pos.iter().map(|pos| pos.wrapping_sub(std::mem::replace(&mut last, *pos))).collect()),
            time: Arc::new(differences(&rows.time)),
            columns: rows.columns.iter().map(pack_column).collect(),
            whole: rows.whole.as_ref().map(compact_whole),
            ..rows.clone()
        })
    }

    pub fn unpack(self) -> Rows {
        let mut rows = self.0;
        accumulate(Arc::make_mut(&mut rows.pos).as_mut_slice(), u64::wrapping_add);
        accumulate(Arc::make_mut(&mut rows.time).as_mut_slice(), i64::wrapping_add);
        for column in &mut rows.columns {
            let Column::Str(StrColumn { spans, .. }) = column else { continue };
            let mut next = 0;
            for (start, len) in Arc::make_mut(spans) {
                *start = if *start == 0 { next } else { NULL_SPAN };
                next += *len;
            }
        }
        rows
    }
}

fn encode(value: &impl Serialize, capacity: usize) -> Bytes {
    postcard::to_extend(value, Vec::with_capacity(capacity)).expect("all lengths are known").into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    Ok(postcard::from_bytes(bytes)?)
}

pub(super) fn pack_rows(SentRows { rows, places, partials, .. }: &SentRows) -> Bytes {
    if rows.is_none() && places.is_none() {
        return Bytes::new();
    }
    let capacity = rows.as_ref().map_or(0, |rows| rows.len() * 8 * (rows.columns.len() + 1));
    encode(&(rows.as_ref().map(PackedBatch::of), places, partials), capacity)
}

pub(super) fn unpack_rows(bytes: &[u8]) -> Result<SentRows, WireError> {
    if bytes.is_empty() {
        return Ok(SentRows::default());
    }
    let (rows, places, partials): (Option<PackedBatch>, _, _) = decode(bytes)?;
    Ok(SentRows { rows: rows.map(PackedBatch::unpack), places, partials, outputs: Vec::new() })
}

/// A chunk with delta-encoded clocks, and only some of its records.
#[derive(Serialize, Deserialize)]
struct PackedChunk {
    chunk: Chunk,
    /// The number of records. The clocks are omitted if no operator reads them.
    records: u32,
    /// The clocks of a shared source are clamped, so most repeat the first or the last one. These are omitted too.
    leading_repeats: u32,
    /// The indices of the records in [`Chunk::records`].
    sent: Vec<u32>,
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
        let all = if self.has_clocks { &chunk.clocks[..] } else { &[] };
        let leading_repeats = all.iter().skip(1).take_while(|clock| **clock == all[0]).count();
        let trailing_repeats = all[leading_repeats..].windows(2).rev().take_while(|pair| pair[0] == pair[1]).count();
        let clocks = differences(&all[leading_repeats..all.len() - trailing_repeats]);
        let capacity = 64 + 4 * clocks.len();
        let packed = PackedChunk {
            chunk: Chunk { clocks, records, ..chunk.clone() },
            records: chunk.clocks.len() as u32,
            leading_repeats: leading_repeats as u32,
            sent,
        };
        encode(&packed, capacity)
    }
}

pub(super) fn unpack_chunk(bytes: &[u8]) -> Result<Chunk, WireError> {
    let PackedChunk { mut chunk, records, leading_repeats, sent } = decode(bytes)?;
    accumulate(&mut chunk.clocks, i64::wrapping_add);
    let mut clocks = Vec::with_capacity(records as usize);
    clocks.resize(leading_repeats as usize, chunk.clocks.first().copied().unwrap_or(NEVER));
    clocks.extend_from_slice(&chunk.clocks);
    clocks.resize(records as usize, chunk.clocks.last().copied().unwrap_or(NEVER));
    chunk.clocks = clocks;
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
    use crate::batch::ChunkSender;
    use crate::decode::{Decoder, TimeCarry};
    use crate::rt::DecodedChunk;
    use crate::text::{TextChunk, TextSyntax};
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

    #[test]
    fn unread_fields_are_not_sent() {
        let (plan, DecodedChunk { chunk, inputs, .. }) = decoded(0..1000, NEVER);
        let rows = inputs[0].clone().unwrap();
        let packed = pack_rows(&SentRows::of(Some(rows.clone())));
        let header = ChunkPacker::new(&plan).pack(&chunk, &inputs);
        assert!(packed.len() < 20 * 1000 && header.len() < 4 * 1000, "{} {}", packed.len(), header.len());
        let unpacked = unpack_rows(&packed).unwrap().rows.unwrap();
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
            assert_eq!(unpack_chunk(&header).unwrap().clocks, chunk.clocks);
        }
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
