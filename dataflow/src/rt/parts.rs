//! Splits a decoded chunk into parts if the plan has timers and functions with unbounded output. The emission pace
//! limits the records and ticks per part.
//!
//! ```text
//! chunk:  r1 r2 ────40 ticks───► r3 r4        parts:  r1 r2 │ ticks │ ticks │ … │ r3 r4
//! ```
//! Splitting never changes the results.

use crate::batch::{Chunk, ChunkSender, RecordCauses, Rows, phase};
use crate::decode::DecodedChunk;
use crate::run::EmissionPace;
use std::ops::Range;
use std::sync::Arc;

pub struct ChunkParts {
    pace: Arc<EmissionPace>,
    chunk: Option<DecodedChunk>,
    /// The index of the first record not yet emitted.
    next: usize,
    /// The latest event time emitted so far.
    clock: Option<i64>,
}

impl ChunkParts {
    /// Returns `None` unless the plan has both timers and functions with unbounded output.
    pub fn new(pace: Arc<EmissionPace>) -> Option<ChunkParts> {
        pace.records().and(pace.interval())?;
        Some(ChunkParts { pace, chunk: None, next: 0, clock: None })
    }

    /// Sets the next chunk to split. The previous one must be exhausted.
    pub fn put(&mut self, chunk: DecodedChunk) {
        (self.chunk, self.next) = (Some(chunk), 0);
    }

    pub fn next_part(&mut self) -> Option<DecodedChunk> {
        let chunk = self.chunk.as_mut()?;
        let clocks = &chunk.chunk.clocks;
        let limit = self.pace.records().unwrap_or(usize::MAX) as i64;
        let mut taken = 0;
        let mut end = self.next;
        let mut clock = self.clock;
        while let Some(&time) = clocks.get(end) {
            let passed = clock.map_or(0, |clock| time.saturating_sub(clock).max(0));
            let ticks = self.pace.interval().map_or(0, |interval| passed / interval);
            if taken == 0 && ticks > limit {
                let until = clock.zip(self.pace.interval());
                let until = until.map(|(clock, interval)| clock.saturating_add(interval.saturating_mul(limit)));
                self.clock = until;
                return Some(DecodedChunk::empty(Chunk { ticks: until, ..Chunk::default() }, chunk.inputs.len()));
            }
            if taken > 0 && taken + ticks >= limit {
                break;
            }
            (taken, end, clock) = (taken + ticks + 1, end + 1, clock.max(Some(time)));
        }
        let records = std::mem::replace(&mut self.next, end)..end;
        self.clock = clock;
        if end < clocks.len() {
            return Some(part(chunk, records));
        }
        let rest = if records.start == 0 { None } else { Some(part(chunk, records)) };
        rest.or(self.chunk.take()).inspect(|_| self.chunk = None)
    }
}

/// Extracts a range of records. The chunk's dead letters, counts and notes go with the first part.
fn part(chunk: &mut DecodedChunk, records: Range<usize>) -> DecodedChunk {
    let inputs = chunk.inputs.iter().map(|rows| rows.as_ref().and_then(|rows| rows_of(rows, &records))).collect();
    let indices: Vec<u32> = records.clone().map(|record| record as u32).collect();
    let of = &chunk.chunk;
    let first = records.start as u32;
    let shifted =
        |all: Arc<RecordCauses>| Arc::new(RecordCauses::Read(Box::new(move |record| all.get(first + record))));
    let sender = ChunkSender { causes: of.sender.causes.clone().map(shifted), ..ChunkSender::default() };
    let whole = of.records.as_ref().map(|whole| whole.take(&indices));
    let mut header = Chunk { records: whole, source: of.source, sender, ..Chunk::default() };
    header.set_record_times(of.record_times(records));
    DecodedChunk {
        chunk: header,
        inputs,
        dead: std::mem::take(&mut chunk.dead),
        records: std::mem::take(&mut chunk.records),
        no_reader: std::mem::take(&mut chunk.no_reader),
        unread: chunk.unread.take(),
        advice: std::mem::take(&mut chunk.advice),
        remarks: std::mem::take(&mut chunk.remarks),
        notes: std::mem::take(&mut chunk.notes),
    }
}

/// Returns the rows of a range of records, with positions relative to the start of the range.
fn rows_of(rows: &Rows, records: &Range<usize>) -> Option<Rows> {
    let first = |record: usize| rows.pos.partition_point(|pos| ((pos >> phase::BITS) as usize) < record) as u32;
    let picked: Vec<u32> = (first(records.start)..first(records.end)).collect();
    if picked.is_empty() {
        return None;
    }
    let mut rows = rows.take(&picked);
    rows.pos = Arc::new(rows.pos.iter().map(|pos| pos - ((records.start as u64) << phase::BITS)).collect());
    Some(rows)
}
