//! Slices: the parts in which a stream's rows of one chunk travel if there are too many for one batch (ADR 39).
//!
//! ```text
//! one chunk on one edge:   rows │ cut │ rows │ cut │ rows      a slice, a slice, the final batch
//! ```
//! Invariant: a slice has exactly the sender's rows that sort before its cut and were not sent earlier. Results never
//! depend on where the cuts are.

mod queue;

pub(crate) use crate::batch::slice::Credit;
pub use crate::batch::slice::{Cut, OutputCut, Slice};
use crate::order::numbering::ArrivalKey;
pub(crate) use queue::{SliceLimits, SliceQueue, SpillError};
use std::sync::Arc;

/// The default number of results after which an operator ends a slice.
pub const SLICE_ROWS: usize = 8192;

/// How a receiver wants the rows of a chunk that comes in slices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SliceDemand {
    /// In one batch.
    Whole,
    Slices,
    /// In slices, but not now.
    Later,
}

/// Sorted runs of the arrival positions that accompany rows, each with the number already taken.
#[derive(Default)]
pub(crate) struct PlaceQueue(Vec<(Arc<Vec<ArrivalKey>>, usize)>);

impl PlaceQueue {
    pub fn push(&mut self, places: Arc<Vec<ArrivalKey>>) {
        self.0.push((places, 0));
    }

    pub fn pop(&mut self, cut: Cut) -> Vec<ArrivalKey> {
        let is_before = |(pos, time, _, rank): &ArrivalKey| Cut::at(*pos, *time).with_rank(*rank) < cut;
        let mut popped = Vec::new();
        self.0.retain_mut(|(places, taken)| {
            let rest = &places[*taken..];
            let count = if rest.first().is_some_and(is_before) { rest.partition_point(is_before) } else { 0 };
            popped.extend_from_slice(&rest[..count]);
            *taken += count;
            *taken < places.len()
        });
        popped
    }
}
