//! Keeps the [causes](crate::batch::RowCause) of rows through operators that hold or fire them.

use super::OperatorContext;
use crate::batch::result_rank::{ResultRank, is_fired};
use crate::batch::{Chunk, RecordCause, RowCause, Rows};
use rarog_plan::plan::{Op, Window};
use std::sync::Arc;

impl OperatorContext {
    #[inline]
    pub fn has_ids(&self) -> bool {
        self.shared.env.has_ids
    }

    /// Returns the cause to store with an input row, if outputs have ids.
    #[inline]
    pub fn cause(&self, chunk: &Chunk, rows: &Rows, row: usize) -> Option<RecordCause> {
        if self.has_ids() { chunk.cause_of(rows, row) } else { None }
    }

    /// Returns the [short](RecordCause::short) cause of each row of an input, or none at all.
    pub fn short_causes(&self, chunk: &Chunk, port: usize, rows: &Rows) -> Vec<u64> {
        let count = if self.has_ids() { rows.len() } else { 0 };
        (0..count).map(|row| chunk.cause_of(rows, row).map_or(0, |cause| cause.short(port))).collect()
    }

    /// Tells the rows of one input from those that the same records cause at the others.
    pub fn through_port(&self, port: usize, rows: Rows) -> Rows {
        if !self.has_ids() {
            return rows;
        }
        let ranks = (0..rows.len()).map(|row| ResultRank::of(&rows, row).branch(port as u64)).collect();
        Rows { rank: Some(Arc::new(ranks)), ..rows }
    }

    /// Gives the results of windows and alarms their causes: the key, the time and the revision.
    pub(crate) fn identify_firings(&self, rows: &mut Rows) {
        let fires_by_key = match &self.node().op {
            Op::Window { window, .. } => !matches!(window, Window::Count { .. }),
            Op::Sequence(sequence) => sequence.trends().is_some(),
            op => matches!(op, Op::Alarm(_)),
        };
        // A session is known by its last record, which an edit of the gap leaves alone.
        let gap = if let Op::Window { window: Window::Session { gap }, .. } = self.node().op { gap } else { 0 };
        let (true, Some(ranks)) = (fires_by_key, &mut rows.rank) else { return };
        for (row, rank) in Arc::make_mut(ranks).iter_mut().enumerate().filter(|(row, _)| is_fired(rows.pos[*row])) {
            let window = rows.released.as_ref().map(|released| released[row]);
            let (time, revision) = window.map_or((rows.time[row], 0), |window| (window.end, window.revision));
            let firing = || Some(RecordCause::of([rank.key, time.wrapping_sub(gap).cast_unsigned(), revision]));
            // A session with `max:` is known by its first record, which its corrections share.
            let cause = if revision > 0 { firing() } else { rank.cause.resolve(firing) };
            rank.cause = cause.map_or(rank.cause, RowCause::own);
        }
    }
}
