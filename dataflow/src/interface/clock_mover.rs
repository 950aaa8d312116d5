//! Tracks the record that advanced the clock. Late record reports name it, because its timestamp may be the wrong one.

use crate::batch::Chunk;
use crate::batch::whole::Whole;
use rarog_plan::plan::Plan;
use rarog_plan::value::text::to_text;

/// The maximum number of characters of a record in a report.
const MAX_SHOWN_CHARS: usize = 200;

/// A record that moved a source's clock.
#[derive(Clone)]
struct ClockMover {
    time: i64,
    records: Whole,
    record: usize,
}

impl ClockMover {
    /// Finds the record that last advanced the clock before index `before`, or `None` if it is in an earlier chunk.
    fn in_chunk(chunk: &Chunk, source: u32, before: usize) -> Option<ClockMover> {
        let records = chunk.records.clone().filter(|_| chunk.sources().contains(&source))?;
        let (record, time) = match &chunk.mixed {
            Some(mixed) => {
                let records = mixed.records_of(source).map(|(index, time)| (chunk.clocks.record_of(index), time));
                records.rev().filter(|(record, _)| *record < before).max_by_key(|of| of.1)?
            }
            None => {
                let time = *chunk.clocks.get(before.min(chunk.clocks.len()).checked_sub(1)?)?;
                (chunk.clocks.partition_point(|clock| *clock < time), time)
            }
        };
        records.has(record).then_some(ClockMover { time, records, record })
    }

    fn text(&self, plan: &Plan) -> String {
        let event = self.records.input(self.record).and_then(|input| plan.inputs.get(input as usize));
        let record = to_text(&self.records.get(self.record));
        let shown: String = record.chars().take(MAX_SHOWN_CHARS).collect();
        let more = if shown.len() < record.len() { "…" } else { "" };
        format!("{} {shown}{more}", event.map_or("a record", |input| &input.event))
    }
}

/// For each source, the record that last advanced its clock in the processed chunks.
#[derive(Default)]
pub struct ClockMovers(Vec<Option<ClockMover>>);

impl ClockMovers {
    /// Advances past a chunk.
    pub fn pass(&mut self, chunk: &Chunk) {
        for &source in chunk.sources() {
            self.0.resize_with(self.0.len().max(source as usize + 1), || None);
            let known = &mut self.0[source as usize];
            if let Some(mover) = ClockMover::in_chunk(chunk, source, chunk.clocks.len())
                && known.as_ref().is_none_or(|known| known.time < mover.time)
            {
                *known = Some(mover);
            }
        }
    }

    /// Returns the time and text of the record that made the one at `index` late.
    pub fn of_late(&self, chunk: &Chunk, index: usize, time: i64, plan: &Plan) -> Option<(i64, String)> {
        let latest = |source: u32| {
            let earlier = self.0.get(source as usize).cloned().flatten();
            ClockMover::in_chunk(chunk, source, index).into_iter().chain(earlier).max_by_key(|mover| mover.time)
        };
        let others = (0..self.0.len() as u32).filter(|source| !chunk.sources().contains(source));
        let movers = others.chain(chunk.sources().iter().copied()).filter_map(latest);
        // The slowest active source determines the watermark.
        let mover = movers.filter(|mover| mover.time > time).min_by_key(|mover| mover.time)?;
        Some((mover.time, mover.text(plan)))
    }
}
