//! Combines the decoded records of several texts into one [mixed](Chunk::mixed) chunk.

use super::{DecodedChunk, DecodedClocks, DecodedMessages};
use rarog_columns::batch::whole::Whole;
use rarog_columns::batch::{Chunk, Rows, phase};
use std::sync::Arc;

/// An accepted record of one part.
#[derive(Clone, Copy)]
struct PartRecord {
    /// The index of its line among those of all parts.
    line: u32,
    part: usize,
    index: usize,
}

/// Combines `parts`, in which each line is one record or a dead letter. `order` has the part of each line, and
/// `chunk.mixed` its source.
pub fn interleave(chunk: Chunk, parts: Vec<DecodedChunk>, order: &[u32]) -> DecodedMessages {
    let mut lines = vec![Vec::new(); parts.len()];
    for (line, part) in (0..).zip(order) {
        lines[*part as usize].push(line);
    }
    let mut records = Vec::with_capacity(order.len());
    for (part, (decoded, lines)) in parts.iter().zip(&lines).enumerate() {
        let accepted = accepted_lines(decoded, lines).enumerate();
        records.extend(accepted.map(|(index, line)| PartRecord { line, part, index }));
    }
    records.sort_by_key(|record| record.line);
    let mut places = vec![Vec::new(); parts.len()];
    for (place, record) in (0..).zip(&records) {
        places[record.part].push(place);
    }

    let inputs = parts.first().map_or(0, |first| first.inputs.len());
    let mut all = DecodedChunk::empty(with_records(chunk, &parts, &records), inputs);
    all.notes.clocks = DecodedClocks::of(all.chunk.clocks.times());
    let mut rows: Vec<Vec<Rows>> = vec![Vec::new(); inputs];
    for ((mut part, lines), places) in parts.into_iter().zip(&lines).zip(&places) {
        for (of_input, own) in rows.iter_mut().zip(std::mem::take(&mut part.inputs)) {
            of_input.extend(own.map(|own| placed(own, places)));
        }
        add_reports(&mut all, part, lines);
    }
    all.inputs = rows.into_iter().map(in_order).collect();
    all.dead.sort_by_key(|dead| dead.index);
    DecodedMessages { chunk: all, messages: records.iter().map(|record| record.line).collect() }
}

/// Returns the line of each record of a part.
fn accepted_lines(part: &DecodedChunk, lines: &[u32]) -> impl Iterator<Item = u32> {
    let mut accepted: Vec<Option<u32>> = lines.iter().copied().map(Some).collect();
    for dead in &part.dead {
        accepted[dead.index as usize] = None;
    }
    let accepted = accepted.into_iter().flatten();
    debug_assert_eq!(accepted.clone().count(), part.chunk.clocks.len());
    accepted.chain(lines.last().copied().into_iter().cycle()).take(part.chunk.clocks.len())
}

/// Sets the clocks and the original records of the chunk.
fn with_records(mut chunk: Chunk, parts: &[DecodedChunk], records: &[PartRecord]) -> Chunk {
    let mixed = Arc::make_mut(chunk.mixed.get_or_insert_default());
    let of_parts: Vec<Vec<i64>> =
        parts.iter().map(|part| part.chunk.record_times(0..part.chunk.clocks.len())).collect();
    let times: Vec<i64> = records.iter().map(|record| of_parts[record.part][record.index]).collect();
    let sources = records.iter().map(|record| mixed.of_messages[record.line as usize]);
    mixed.records = sources.zip(times.iter().copied()).collect();
    chunk.set_record_times(times);
    let originals: Option<Vec<&Whole>> = parts.iter().map(|part| part.chunk.records.as_ref()).collect();
    let order = records.iter().map(|record| (record.part, record.index));
    chunk.records = originals.map(|originals| Whole::interleave(&originals, order));
    chunk
}

/// Gives rows the positions of their records in the combined chunk.
fn placed(rows: Rows, places: &[u64]) -> Rows {
    let place = |pos: &u64| places[(pos >> phase::BITS) as usize] << phase::BITS | phase::of(*pos);
    Rows { pos: Arc::new(rows.pos.iter().map(place).collect()), ..rows }
}

fn in_order(mut parts: Vec<Rows>) -> Option<Rows> {
    if parts.len() < 2 {
        return parts.pop();
    }
    let originals: Vec<Whole> = parts.iter_mut().filter_map(|part| part.whole.take()).collect();
    let mut rows = Rows::concat(parts)?;
    if !originals.is_empty() {
        let order = originals.iter().enumerate().flat_map(|(part, of)| (0..of.len()).map(move |index| (part, index)));
        rows.whole = Some(Whole::interleave(&Vec::from_iter(&originals), order));
    }
    let mut order: Vec<u32> = (0..rows.len() as u32).collect();
    order.sort_by_key(|row| rows.pos[*row as usize]);
    Some(rows.take(&order))
}

/// Adds the dead letters, warnings and counts of a part.
fn add_reports(all: &mut DecodedChunk, mut part: DecodedChunk, lines: &[u32]) {
    let of_dead = part.dead.iter_mut().map(|dead| &mut dead.index);
    for index in of_dead.chain(part.remarks.iter_mut().map(|remark| &mut remark.index)) {
        *index = lines[*index as usize].into();
    }
    all.dead.append(&mut part.dead);
    all.remarks.append(&mut part.remarks);
    all.advice.append(&mut part.advice);
    all.records += part.records;
    all.no_reader += part.no_reader;
    all.unread = all.unread.take().or(part.unread);
    all.notes.missing_cells += part.notes.missing_cells;
    all.notes.rounded_numbers += part.notes.rounded_numbers;
}
