//! The input of a window for one chunk, with its precomputed keys and arguments.

use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, OperatorContext};
use crate::operators::aggregate::{AggregateCalls, Arguments};
use crate::state::key::KeyColumns;
use rarog_columns::cpu::InstructionSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A batch that a window keeps while it is paused, so that expressions are evaluated once.
pub struct EvaluatedRows {
    pub rows: Rows,
    pub instants: Arc<Vec<i64>>,
    pub columns: KeyColumns,
    pub arguments: Arguments,
    /// The first row that the window has not added yet.
    pub next: usize,
}

impl EvaluatedRows {
    pub fn new(
        rows: Rows,
        keys: &mut KeyEvaluator,
        calls: Option<&mut AggregateCalls>,
        chunk: &Chunk,
        context: &OperatorContext,
    ) -> EvaluatedRows {
        let columns = keys.of(&rows);
        let arguments = calls.map(|calls| calls.arguments(chunk, &rows, context)).unwrap_or_default();
        EvaluatedRows { instants: context.producers.instants(&rows), columns, arguments, next: 0, rows }
    }

    pub fn input<'p>(&'p self, chunk: &'p Chunk, progress: &'p Progress<'p>) -> WindowInput<'p> {
        let EvaluatedRows { rows, instants, columns, arguments, .. } = self;
        WindowInput { chunk, progress, rows, instants, columns, arguments }
    }

    /// Returns the batch to continue with at `next`.
    pub fn paused_at(self, next: usize) -> Option<Box<EvaluatedRows>> {
        Some(Box::new(EvaluatedRows { next, ..self }))
    }
}

/// One chunk's input to a time window.
pub struct WindowInput<'p> {
    pub chunk: &'p Chunk,
    /// The watermark at each of its records.
    pub progress: &'p Progress<'p>,
    pub rows: &'p Rows,
    /// The instant by which each row is placed.
    pub instants: &'p [i64],
    pub columns: &'p KeyColumns,
    /// The arguments of the aggregate functions.
    pub arguments: &'p Arguments,
}

impl WindowInput<'_> {
    /// Index in the chunk of the record that a row comes from.
    #[inline]
    pub fn index(&self, row: usize) -> usize {
        (self.rows.pos[row] >> phase::BITS) as usize
    }

    /// Returns the end of the run of rows from `first` that fall within `span` and do not follow record `reached`,
    /// where a window fires.
    pub fn end_of_run(&self, first: usize, reached: usize, span: RangeInclusive<i64>) -> usize {
        let before_fire = self.rows.pos[first..].partition_point(|pos| (pos >> phase::BITS) as usize <= reached);
        first + times_within(&self.instants[first..first + before_fire], *span.start(), *span.end())
    }
}

/// Counts the leading times within `first..=last`.
fn times_within(times: &[i64], first: i64, last: i64) -> usize {
    /// Most runs are long, so blocks of this size are checked without branching.
    const BLOCK: usize = 16;
    let length = last.abs_diff(first);
    let is_outside = |time: &i64| time.wrapping_sub(first) as u64 > length;
    let inside = InstructionSet::detect().run(
        #[inline(always)]
        || {
            let mut inside = 0;
            for block in times.as_chunks::<BLOCK>().0 {
                if block.iter().fold(false, |any, time| any | is_outside(time)) {
                    break;
                }
                inside += BLOCK;
            }
            inside
        },
    );
    let rest = &times[inside..];
    inside + rest.iter().position(is_outside).unwrap_or(rest.len())
}

#[cfg(test)]
mod tests {
    use super::times_within;

    #[test]
    fn run_ends_at_first_time_outside_span() {
        let times: Vec<i64> = (0..100).collect();
        for end in 0..100 {
            assert_eq!(times_within(&times, 0, end), end as usize + 1);
            assert_eq!(times_within(&times[end as usize..], i64::MIN, i64::MAX), 100 - end as usize);
        }
        assert_eq!(times_within(&[i64::MIN, 5, i64::MAX], i64::MIN, 5), 2);
        assert_eq!(times_within(&[5, -7, 5], 5, 5), 1);
    }
}
