//! Tells the results of history from those of live input (ADR 43).
//!
//! A direct result is historical if its chunk is. A fired result is historical if its time is within the history, unless
//! it has an [`Origin`] of its own. Operators that buffer records get that with each row, and copy it to their results.

use super::{ClockContext, EndOfHistory, Progress};
use crate::batch::result_rank::ResultRank;
use crate::batch::{Origin, RowTag, Rows, phase};
use crate::state::gaps::Gap;
use crate::state::heap_size::without_heap;
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::{NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::batch::history::{ChunkHistory, HistoryEnd, HistoryStage};

/// The first record after the history of a key that has its own clock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct KeyStart {
    /// The time of the key's clock.
    pub time: i64,
    /// The time of the key's last historical record.
    pub previous: i64,
    /// The wall-clock time at which it has probably been sent.
    pub present: i64,
}

without_heap!(KeyStart);

/// The history of the inputs of one stream, as of a chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamHistory {
    /// The time of its last event.
    pub(super) end: i64,
    /// Deadlines up to this time are historical. It is before `end` if another input is already live then.
    deadline_end: i64,
    pub(super) gap: Option<Gap>,
    /// The latest end of any history in the pipeline.
    latest_end: i64,
    /// The latest time of a first live event.
    live_start: Option<i64>,
    /// Whether the chunk is before, at or after the end of the stream's histories.
    pub(super) stage: HistoryStage,
    /// The origin of the chunk's records.
    of_chunk: Origin,
    /// The time of a key's first live record. See [`StreamHistory::of_key`].
    key_start: Option<i64>,
    /// The end on the clock of that key, if it is behind.
    key_end: Option<i64>,
}

impl StreamHistory {
    pub fn of_node(history: &ChunkHistory, plan: &Plan, node: NodeId) -> StreamHistory {
        let terms = &plan.streams[plan.nodes[node as usize].stream as usize].clock;
        let is_own = |end: &&HistoryEnd| {
            terms.iter().filter_map(|term| term.input).any(|input| plan.inputs[input as usize].event == end.event)
        };
        let ends = history.ends.iter().filter(is_own);
        let gaps =
            ends.clone().filter(|end| end.gap_end > end.time).map(|end| Gap { start: end.time, end: end.gap_end });
        let end = ends.clone().map(|end| end.time).max().unwrap_or(NEVER);
        let has_stage = |stage| ends.clone().any(|end| end.stage.unwrap_or(history.stage) == stage);
        let stage = if has_stage(HistoryStage::Records) || has_stage(HistoryStage::Before) {
            HistoryStage::Before
        } else if has_stage(HistoryStage::End) {
            HistoryStage::End
        } else {
            HistoryStage::After
        };
        StreamHistory {
            end,
            deadline_end: ends.clone().filter_map(|end| end.live_start).fold(end, i64::min),
            gap: gaps.reduce(|one, other| Gap { start: one.start.min(other.start), end: one.end.max(other.end) }),
            latest_end: history.ends.iter().map(|end| end.time).fold(end, i64::max),
            live_start: ends.filter_map(|end| end.live_start).max(),
            stage,
            of_chunk: Origin::of_record(history.stage == HistoryStage::Records),
            key_start: None,
            key_end: None,
        }
    }

    /// Returns whether the stream has read all its history. Other streams may still be reading theirs.
    pub fn is_read(self) -> bool {
        self.stage != HistoryStage::Before
    }

    /// Unlike `is_read`, this is false for a stream whose history is missing or has not been scanned yet.
    pub fn has_ended(self) -> bool {
        self.is_read() && self.end != NEVER
    }

    /// Returns the history as measured by the clock of one key.
    pub fn of_key(self, start: KeyStart, out_of_order: i64, idle: i64) -> StreamHistory {
        // A record within the tolerance may only be out of order. Otherwise it came up to `idle` after the history.
        let is_in_tolerance = start.time >= self.deadline_end.saturating_sub(out_of_order);
        let earliest = start.time.saturating_sub(out_of_order).saturating_sub(if is_in_tolerance { 0 } else { idle });
        let key_end = if start.time < self.deadline_end { Some(start.previous.max(earliest)) } else { None };
        let offset = start.time.saturating_sub(start.present.max(self.end));
        let gap = self.gap.map(|gap| Gap {
            start: gap.start.min(start.previous),
            end: if gap.end == FOREVER { FOREVER } else { gap.end.saturating_add(offset) },
        });
        let deadline_end = key_end.unwrap_or(self.deadline_end);
        StreamHistory { deadline_end, gap, key_start: Some(start.time), key_end, ..self }
    }

    pub fn gap(self) -> Option<Gap> {
        self.gap
    }

    /// Tells an operator which deadlines are muted, and whether its history has ended.
    pub fn tell(self, context: &ClockContext<'_>, progress: &mut Progress) {
        let time = self.key_end.unwrap_or(self.end);
        let has_ended = match context.node().op {
            Op::Changes(_) => self.stage == HistoryStage::End,
            _ => self.has_ended() || self.live_start > Some(self.end) || progress.last() > time,
        };
        progress.muted_until = self.deadline_end;
        if has_ended {
            let complete_at = time.saturating_add(context.producers.history_lag);
            progress.history_end = Some(EndOfHistory { time, complete_at, first_live: self.key_start });
        }
    }

    fn is_historical(self, rows: &Rows, row: usize) -> bool {
        let origin = ResultRank::of(rows, row).origin;
        if phase::of(rows.pos[row]) == phase::DIRECT {
            return self.of_chunk == Origin::Historical || !self.is_read() && origin == Origin::Historical;
        }
        match origin {
            Origin::Live => false,
            Origin::Historical | Origin::CurrentRow => true,
            Origin::LaterChange | Origin::Implied => rows.result_time(row) <= self.deadline_end,
        }
    }

    /// Returns the rows that leave the pipeline through an operator.
    pub fn unmuted(self, op: &Op, rows: Rows) -> Option<Rows> {
        let is_for_sinks = |row: usize| {
            matches!(op, Op::Emit | Op::Send { .. })
                && phase::of(rows.pos[row]) != phase::DIRECT
                && matches!(ResultRank::of(&rows, row).origin, Origin::LaterChange | Origin::CurrentRow)
        };
        let passes = |row: &u32| !self.is_historical(&rows, *row as usize) || is_for_sinks(*row as usize);
        let passed: Vec<u32> = (0..rows.len() as u32).filter(passes).collect();
        rows.select(&passed)
    }

    /// Removes the rows that only sinks get, unless the operator may lead to one unchanged. Tags the others with their
    /// origins, if the operator emits them later.
    pub fn prepare_input(self, op: &Op, rows: Rows) -> Option<Rows> {
        let passes = op.is_sink()
            || matches!(
                op,
                Op::Filter(_) | Op::Project { .. } | Op::Retype(_) | Op::Merge(_) | Op::Print(_) | Op::Log { .. }
            );
        let is_current_row = |rank: &ResultRank| rank.origin == Origin::CurrentRow;
        let mut rows = match &rows.rank {
            Some(ranks) if !passes && ranks.iter().any(is_current_row) => {
                let others: Vec<u32> =
                    (0..rows.len() as u32).filter(|row| !is_current_row(&ranks[*row as usize])).collect();
                rows.select(&others)?
            }
            _ => rows,
        };
        if matches!(op, Op::Reorder { .. } | Op::Sequence(_) | Op::Join(_) | Op::Lookup(_) | Op::Alarm(_))
            && (0..rows.len()).any(|row| self.origin(&rows, row) != Origin::Implied)
        {
            let tags = (0..rows.len()).map(|row| RowTag { origin: self.origin(&rows, row), ..rows.tag(row) });
            rows.tags = Some(Arc::new(tags.collect()));
        }
        Some(rows)
    }

    fn origin(self, rows: &Rows, row: usize) -> Origin {
        if self.is_historical(rows, row) {
            Origin::Historical
        } else if rows.time[row] <= self.end {
            Origin::Live
        } else {
            Origin::Implied
        }
    }

    /// Settles the origins of an operator's results.
    pub fn mark_results(self, op: &Op, rows: &mut Rows) {
        let Some(ranks) = &rows.rank else { return };
        let origins = || (0..rows.len()).map(|row| self.origin_of_result(op, rows, row));
        if origins().ne(ranks.iter().map(|rank| rank.origin)) {
            let with_origin = |(mut rank, origin): (ResultRank, Origin)| {
                rank.origin = origin;
                rank
            };
            rows.rank = Some(Arc::new(ranks.iter().copied().zip(origins()).map(with_origin).collect()));
        }
    }

    fn origin_of_result(self, op: &Op, rows: &Rows, row: usize) -> Origin {
        let rank = ResultRank::of(rows, row);
        let is_fired = phase::of(rows.pos[row]) != phase::DIRECT;
        let is_after_end = rows.time[row] > self.end;
        let origin = match (op, rank.origin) {
            (Op::Changes(changes), Origin::Implied) if !changes.snapshots => {
                // Sinks must not get a live change either, because they would miss the historical ones that follow it.
                if !self.is_read() {
                    return Origin::Historical;
                }
                // A merge may lead to a sink whose stream has a longer history.
                if is_fired && rows.time[row] <= self.latest_end { Origin::LaterChange } else { Origin::Implied }
            }
            // A summary has many records, so its time decides.
            (Op::Sequence(_), _) if rows.released.is_some() => Origin::Implied,
            (Op::Reorder { .. } | Op::Sequence(_) | Op::Join(_), _) | (Op::Alarm(_), Origin::Live) if is_after_end => {
                Origin::Implied
            }
            (_, origin) => origin,
        };
        let is_after_key_end =
            self.key_end.is_some_and(|end| (end + 1..=self.latest_end).contains(&rows.result_time(row)));
        if origin == Origin::Implied && is_fired && is_after_key_end { Origin::Live } else { origin }
    }
}
