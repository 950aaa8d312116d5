//! Aggregates the rows of a time window before they are sent to another process.
//!
//! The rows of one key and pane become the first of them, together with the accumulators of all. That is done only where
//! the result is the same: for rows that no window has fired for, and for accumulators that merge exactly.

use super::grid::Grid;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Watermark;
use crate::column::Column;
use crate::interface::{KeyEvaluator, OperatorContext, PartialAggregates};
use crate::operators::aggregate::accumulator::Argument;
use crate::operators::aggregate::{AggregateCalls, Groups};
use crate::state::key::KeyTable;
use rarog_plan::plan::{AccumulatorKind, Op, Window};

/// If a batch of at least this size does not shrink, the next [`SKIPPED_BATCHES`] are sent uncombined.
const SAMPLE_ROWS: usize = 256;
const SKIPPED_BATCHES: u32 = 64;

/// The accumulators of the rows that are left of a batch, and how many rows each stands for.
pub struct CombinedGroups(Groups, Vec<u64>);

impl CombinedGroups {
    pub fn of_rows(&self, rows: impl Iterator<Item = usize> + Clone) -> PartialAggregates {
        let saved: Vec<_> = rows.clone().map(|row| self.0.saved(row)).collect();
        let states = postcard::to_vec(&saved).expect("all lengths are known").into();
        PartialAggregates { records: rows.map(|row| self.1[row]).sum(), states }
    }
}

pub struct Combiner {
    grid: Grid,
    keys: KeyEvaluator,
    calls: AggregateCalls,
    skipped: u32,
}

/// The row into which the next rows of a key are merged.
#[derive(Clone, Copy)]
struct LeadingRow {
    pane: i128,
    time: i64,
    group: u32,
}

impl Combiner {
    /// Returns `None` unless the node is a time window with an aggregate that can be combined.
    pub fn new(context: &OperatorContext) -> Option<Combiner> {
        let Op::Window { window, key, aggregate: Some(aggregate), .. } = &context.node().op else { return None };
        let grid = match window {
            Window::Time { size, slide } => Grid::new(*size, *slide),
            Window::Calendar(calendar) => Grid::of_calendar(calendar).ok()?,
            _ => return None,
        };
        let is_exact_and_small = aggregate.calls.iter().all(|call| {
            use AccumulatorKind::{Moments, Numbers, TimedFlags, TimedNumbers, Values};
            !matches!(call.function.accumulator(), Moments | Numbers | TimedNumbers | TimedFlags | Values)
        });
        let is_plain = context.plan().key_clock(context.node).is_none()
            && !context.plan().refuses_future(context.node)
            && context.numbering().is_none();
        (is_exact_and_small && is_plain).then(|| Combiner {
            grid,
            keys: KeyEvaluator::new(key, context),
            calls: AggregateCalls::new(aggregate, key.len(), context),
            skipped: 0,
        })
    }

    /// Returns whether the next batch is worth an attempt.
    pub fn wants_batch(&mut self) -> bool {
        self.skipped = self.skipped.saturating_sub(1);
        self.skipped == 0
    }

    /// Returns the rows that are left, if a third or more can be saved. `watermark` is the window's before the chunk.
    pub fn combine(&mut self, chunk: &Chunk, rows: &Rows, watermark: &Watermark) -> Option<(Rows, CombinedGroups)> {
        let combined = self.try_combine(chunk, rows, watermark);
        if combined.is_none() && rows.len() >= SAMPLE_ROWS {
            self.skipped = SKIPPED_BATCHES;
        }
        combined
    }

    fn try_combine(&mut self, chunk: &Chunk, rows: &Rows, watermark: &Watermark) -> Option<(Rows, CombinedGroups)> {
        let arguments = self.calls.arguments_within_limits(rows)?;
        // A sum of floats depends on their order.
        let is_exact = |(kind, argument): (AccumulatorKind, &Argument)| {
            kind != AccumulatorKind::Sum || matches!(argument, Argument::Column(Column::Int(_) | Column::Null(_)))
        };
        if !self.calls.kinds().zip(&arguments).all(is_exact) {
            return None;
        }
        let keys = self.keys.of(rows);
        let progress = watermark.over(chunk);
        let mut table = KeyTable::default();
        let mut leading = Vec::<Option<LeadingRow>>::new();
        let mut kept = Vec::new();
        let mut slots = Vec::new();
        for (row, &time) in rows.time.iter().enumerate() {
            let key = table.slot(&keys, row).0;
            let pane = self.grid.pane(time);
            leading.resize(table.slots(), None);
            let is_on_time =
                self.grid.first_end(pane) > progress.before((rows.pos[row] >> phase::BITS) as usize).into();
            // The earliest record determines a key's representation, so an earlier row is kept.
            let joined = leading[key].filter(|leading| is_on_time && leading.pane == pane && leading.time <= time);
            slots.push(joined.map_or(kept.len() as u32, |leading| leading.group));
            if joined.is_none() {
                leading[key] = is_on_time.then_some(LeadingRow { pane, time, group: kept.len() as u32 });
                kept.push(row as u32);
            }
        }
        if kept.len() * 3 > rows.len() * 2 {
            return None;
        }
        let mut groups = self.calls.groups();
        let mut sizes = vec![0; kept.len()];
        groups.grow(kept.len());
        groups.add_rows(&slots, 0..rows.len(), &arguments, &|row| (rows.time[row], chunk.order(), rows.pos[row]));
        for group in &slots {
            sizes[*group as usize] += 1;
        }
        Some((rows.clone().select(&kept)?, CombinedGroups(groups, sizes)))
    }
}
