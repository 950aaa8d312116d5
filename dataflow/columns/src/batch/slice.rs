//! Where a batch ends if the rows of its chunk travel in several slices (ADR 39).

use super::{Chunk, Origin, Rows, phase};
use crate::batch::result_rank::ResultRank;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::sync::Arc;

/// A point in the order of a stream's rows within a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cut {
    pos: u64,
    /// The result time, or `i64::MIN` for direct results.
    time: i64,
    rank: ResultRank,
}

impl Cut {
    pub const START: Cut = Cut::at(0, i64::MIN);
    pub const END: Cut = Cut::at(u64::MAX, i64::MAX);

    /// Returns the point before the rows with this position and result time.
    pub const fn at(pos: u64, time: i64) -> Cut {
        Cut { pos, time: if phase::of(pos) == phase::DIRECT { i64::MIN } else { time }, rank: ResultRank::FIRST }
    }

    #[inline]
    pub fn with_rank(self, rank: ResultRank) -> Cut {
        let mut cut = Cut { rank, ..self };
        cut.rank.origin = Origin::Implied;
        cut
    }

    #[inline]
    pub fn before(rows: &Rows, row: usize) -> Cut {
        Cut::at(rows.pos[row], rows.result_time(row)).with_rank(ResultRank::of(rows, row))
    }

    /// The index of the record that causes the rows at this point.
    #[inline]
    pub fn record(self) -> usize {
        (self.pos >> phase::BITS) as usize
    }

    /// Returns the result time if this point is among fired results.
    #[inline]
    pub fn fired_time(self) -> Option<i64> {
        (phase::of(self.pos) == phase::FIRED).then_some(self.time)
    }

    /// Moves back to the first row with the same position and time.
    pub fn before_time(self) -> Cut {
        Cut::at(self.pos, self.time)
    }

    /// Moves back to the first row with the same position.
    pub fn before_position(self) -> Cut {
        Cut::at(self.pos, i64::MIN)
    }

    /// Moves back so that it does not divide the records that one window has released.
    pub fn before_window(self) -> Cut {
        if self.fired_time().is_some() { self.with_rank(self.rank.unnumbered()) } else { self.before_time() }
    }

    /// Returns the point up to which an event-time operator can fire once it has its input up to this one.
    pub fn of_firings(self) -> Cut {
        Cut::at(self.pos, self.fired_time().map_or(i64::MIN, |time| time.saturating_sub(1)))
    }

    /// Places this point of a stream among the rows of all streams. `stream` is its place in their order.
    pub fn in_stream(self, stream: u32) -> OutputCut {
        let tick = if phase::of(self.pos) == phase::TIMER { self.time } else { 0 };
        OutputCut { pos: self.pos, tick, stream, cut: self }
    }
}

/// A point in the order of the outputs of several streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutputCut {
    pos: u64,
    tick: i64,
    stream: u32,
    pub cut: Cut,
}

impl OutputCut {
    pub fn end() -> OutputCut {
        Cut::END.in_stream(0)
    }
}

/// Marks a batch that is not the last of its chunk.
#[derive(Clone, Debug)]
pub struct Slice {
    pub cut: Cut,
    pub credit: Option<Arc<dyn Credit>>,
}

/// Limits the slices in flight. Its sender can continue when all receivers have dropped it.
pub trait Credit: Debug + Send + Sync {}

impl Chunk {
    /// Returns where this batch ends, unless it is the last of its chunk.
    pub fn cut(&self) -> Option<Cut> {
        self.slice.as_ref().map(|slice| slice.cut)
    }

    pub fn with_cut(self: Arc<Chunk>, cut: Option<Cut>) -> Arc<Chunk> {
        if self.cut() == cut {
            return self;
        }
        let slice = cut.map(|cut| Box::new(Slice { cut, credit: None }));
        Arc::new(Chunk { slice, ..Arc::unwrap_or_clone(self) })
    }
}
