//! Which record moved the clock: what whoever reads of a late record wants to know, for that one may have been wrong.

use crate::batch::Chunk;
use crate::whole::Whole;
use rarog_lang::eval::text::to_text;
use rarog_lang::plan::Plan;

/// Most characters of a record that are shown.
const SHOWN: usize = 200;

/// A record that moved a source's clock.
struct ClockMover {
    time: i64,
    records: Whole,
    record: usize,
}

impl ClockMover {
    /// The one that moved the clock to where it is before a record of a chunk; `None`: it came before the chunk.
    fn in_chunk(chunk: &Chunk, before: usize) -> Option<ClockMover> {
        let clocks = &chunk.clocks[..before.min(chunk.clocks.len())];
        let (time, records) = (*clocks.last()?, chunk.records.clone()?);
        let record = clocks.partition_point(|clock| *clock < time);
        records.has(record).then_some(ClockMover { time, records, record })
    }

    fn text(&self, plan: &Plan) -> String {
        let event = self.records.input(self.record).and_then(|input| plan.inputs.get(input as usize));
        let record = to_text(&self.records.get(self.record));
        let shown: String = record.chars().take(SHOWN).collect();
        let more = if shown.len() < record.len() { "…" } else { "" };
        format!("{} {shown}{more}", event.map_or("a record", |input| &input.event))
    }
}

/// For each source the record that moved its clock last, as far as chunks have been taken.
#[derive(Default)]
pub struct ClockMovers(Vec<Option<ClockMover>>);

impl ClockMovers {
    /// Takes a chunk as done.
    pub fn pass(&mut self, chunk: &Chunk) {
        let source = chunk.source as usize;
        if self.0.len() <= source {
            self.0.resize_with(source + 1, || None);
        }
        let moved = self.0[source].as_ref().map(|mover| mover.time) < chunk.clocks.last().copied();
        if let Some(mover) = ClockMover::in_chunk(chunk, chunk.clocks.len()).filter(|_| moved) {
            self.0[source] = Some(mover);
        }
    }

    /// Which record made one late that has this time and stands there in the chunk: its time, and the record as text.
    pub fn of_late(&self, chunk: &Chunk, index: usize, time: i64, plan: &Plan) -> Option<(i64, String)> {
        let source = chunk.source as usize;
        let earlier = |source: usize| self.0.get(source).and_then(Option::as_ref);
        let own = ClockMover::in_chunk(chunk, index);
        let own = own.as_ref().into_iter().chain(earlier(source)).max_by_key(|mover| mover.time);
        let others = (0..self.0.len()).filter(|other| *other != source).filter_map(earlier);
        // The slowest source that counts says where the watermark is.
        let mover = others.chain(own).filter(|mover| mover.time > time).min_by_key(|mover| mover.time)?;
        Some((mover.time, mover.text(plan)))
    }
}
