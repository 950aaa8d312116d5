//! The interface of an operator, which maps the input rows of one chunk to output rows.
//!
//! Operators are independent of timely and its peers: `rt` assembles the rows of a chunk, in order where that matters.

mod causes;
mod clock_mover;
mod context;
pub(crate) mod filter_index;
mod keys;
mod late;
pub(crate) mod output;

pub(crate) use context::limits;
pub use context::{OperatorContext, PartialAggregates};
pub use keys::KeyEvaluator;

use crate::batch::{Chunk, Rows};
use crate::clock::Progress;
use crate::column::Column;
use crate::observe::gauge::StateFootprint;
use crate::state::key::KeyColumns;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::ClockStep;
use std::sync::Arc;

/// Why the time without records of a key with its own clock is not all silence.
#[derive(Clone, Copy)]
pub enum Postponement {
    /// An outage has begun at this time. The silences that have had none count from there.
    From(i64),
    /// Its timestamps have skipped this many ns.
    By(i64),
}

/// The rows of an operator's first input, with what it computes from each. The instances of all keys share them.
pub struct PreparedRows {
    pub rows: Rows,
    pub keys: KeyColumns,
    /// Each operator has its own order.
    pub values: Vec<Option<Column>>,
}

/// A dataflow operator and its state.
pub trait Operator {
    /// Called on the first peer once this operator and its upstream operators are restored, before any of them applies
    /// a chunk.
    fn begin(&mut self, _context: &OperatorContext) {}

    /// Called when the input of a chunk is complete, possibly before earlier chunks are applied. Starts the requests
    /// that the chunk needs.
    fn request(&mut self, _chunk: &Chunk, _ports: &[Option<Rows>], _context: &OperatorContext) {}

    /// Returns whether the operator has everything it needs to apply the next chunk, or to continue after a pause.
    fn is_ready(&self) -> bool {
        true
    }

    /// Processes the next chunk, or its next [slice](crate::order::slice). `ports` holds the rows of each input in stream order.
    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows>;

    /// Prepares rows for [`Operator::apply_selected`], if that is faster than a copy of each key's.
    fn evaluate(&mut self, _rows: &Rows, _context: &OperatorContext) -> Option<PreparedRows> {
        None
    }

    /// Like [`Operator::apply`], for some rows of the first input.
    fn apply_selected(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        evaluated: &PreparedRows,
        selected: &[u32],
        context: &OperatorContext,
    ) -> Option<Rows> {
        self.apply(chunk, progress, vec![Some(evaluated.rows.take(selected))], context)
    }

    /// Returns whether the operator keeps state between chunks.
    fn has_state(&self) -> bool;

    /// Serializes the state after the last applied chunk.
    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext);

    /// Restores a snapshot before the first chunk. The operator then behaves exactly as the one that wrote the snapshot
    /// would have, even if the number of peers has changed.
    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError>;

    /// Returns whether [`Operator::restore`] can apply an incremental snapshot on top of restored state. If so, it must
    /// first remove the [replaced](SnapshotReader::replaced) entries.
    fn takes_changes(&self) -> bool {
        false
    }

    /// Estimates the memory and disk space of the state, without visiting all of it.
    fn footprint(&mut self) -> StateFootprint;

    /// Returns the number of open windows or similar user-visible items, for the summary of a stopped run.
    fn open(&self) -> u64 {
        0
    }

    /// Returns whether it has an entry in the alarm list.
    fn is_listed(&self) -> bool {
        false
    }

    /// Called after the last chunk.
    fn end(&self, _context: &OperatorContext) {}

    /// Returns the next watermark, in ns, at which something fires or expires, other than a silence.
    fn due(&mut self) -> Option<i128> {
        None
    }

    /// Returns the earliest time after which a key is raised as silent, once [`Progress::silence_until`] has passed it.
    fn next_silence(&self) -> Option<i64> {
        None
    }

    fn postpone_silence(&mut self, _postponement: Postponement) {}

    /// Resets the watermark of an operator that holds no state.
    fn rewind(&mut self, _watermark: i64) {}

    /// Moves the watermark back, before keys with an earlier one are merged in. Nothing fires again for the existing keys.
    fn step_back(&mut self, _from: i64, _to: i64) {}

    /// Prepares for a key's backlog, which is behind the watermark `from` that its clock has led to.
    fn revisit(&mut self, _from: i64, _to: i64) {}

    /// Moves the state of a key to its corrected clock. Returns false if it has to fire and start again instead.
    fn correct_clock(&mut self, _step: ClockStep) -> bool {
        false
    }
}

/// An operator without checkpointed state. Stateful operators implement [`Operator`] directly, which forces them to
/// implement snapshots.
pub(crate) trait StatelessOperator {
    /// See [`Operator::begin`].
    fn begin(&mut self, _context: &OperatorContext) {}

    /// See [`Operator::request`].
    fn request(&mut self, _chunk: &Chunk, _ports: &[Option<Rows>], _context: &OperatorContext) {}

    /// See [`Operator::is_ready`].
    fn is_ready(&self) -> bool {
        true
    }

    /// See [`Operator::apply`].
    fn apply(&mut self, chunk: &Arc<Chunk>, ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows>;
}

impl<O: StatelessOperator> Operator for O {
    fn begin(&mut self, context: &OperatorContext) {
        StatelessOperator::begin(self, context);
    }

    fn request(&mut self, chunk: &Chunk, ports: &[Option<Rows>], context: &OperatorContext) {
        StatelessOperator::request(self, chunk, ports, context);
    }

    fn is_ready(&self) -> bool {
        StatelessOperator::is_ready(self)
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        StatelessOperator::apply(self, chunk, ports, context)
    }

    fn has_state(&self) -> bool {
        false
    }

    fn snapshot(&mut self, _: &mut SnapshotWriter, _: &OperatorContext) {}

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::default()
    }

    fn restore(&mut self, _: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        Ok(())
    }
}
