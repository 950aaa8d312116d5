//! How an operator bounds the results that it has in memory (ADR 39).
//!
//! An operator that can stop [pauses](OperatorContext::pause) once it has a slice of results. One that cannot stop yet
//! [emits](OperatorContext::emit) them as a sorted run, and the runs are merged afterwards.

use crate::batch::{Chunk, Rows};
use crate::interface::OperatorContext;
use crate::order::slice::{Cut, SliceQueue};
use crate::run::RunState;
use rarog_plan::plan::NodeId;
use rarog_plan::value::Value;
use std::cell::{Cell, RefCell};

/// This many elements of a list take about as much memory as a row.
const ELEMENTS_PER_ROW: usize = 4;
const MEMBERS_PER_ROW: usize = 2;
const TEXT_BYTES_PER_ROW: usize = 256;
/// A slice of wide rows has about this much text.
const SLICE_BYTES: usize = 2 << 20;
const MIN_SLICE_ROWS: usize = 16;
/// The width of restored state and of table rows is unknown until they are part of a result.
const FIRST_SLICE_ROWS: usize = 1024;

pub(crate) struct OperatorOutput {
    /// The size of the next slice. It doubles with each full one, and shrinks with wide rows.
    rows: Cell<usize>,
    max_rows: usize,
    /// The operators of keys with their own clocks cannot pause.
    can_pause: bool,
    pause: Cell<Option<Cut>>,
    has_emitted: Cell<bool>,
    may_emit: Cell<bool>,
    is_continued: Cell<bool>,
    /// The results that have not left the operator yet.
    pub queue: RefCell<SliceQueue<()>>,
}

impl OperatorOutput {
    pub fn new(shared: &RunState, node: NodeId) -> OperatorOutput {
        let max_rows = shared.slices.rows;
        OperatorOutput {
            rows: Cell::new(if max_rows == usize::MAX { max_rows } else { max_rows.min(FIRST_SLICE_ROWS) }),
            max_rows,
            can_pause: shared.plan.key_clock(node).is_none(),
            pause: Cell::new(None),
            has_emitted: Cell::new(false),
            may_emit: Cell::new(true),
            is_continued: Cell::new(false),
            queue: RefCell::new(SliceQueue::new(shared.slices.clone())),
        }
    }

    #[inline]
    pub fn rows(&self) -> usize {
        self.rows.get()
    }

    pub fn without_slices(&mut self) {
        self.max_rows = usize::MAX;
        self.rows.set(usize::MAX);
    }

    /// Makes the slices small enough for results that are as wide as these rows.
    pub fn fit(&self, rows: &Rows) {
        if self.max_rows != usize::MAX {
            self.rows.set(self.rows().min((SLICE_BYTES / rows.width().max(1)).max(MIN_SLICE_ROWS)));
        }
    }

    fn grow(&self, results: &Rows) {
        self.rows.set(self.rows().saturating_mul(2).min(self.max_rows));
        self.fit(results);
    }

    /// Called after the operator has been applied. Returns where it has paused, if it has.
    pub fn applied(&self, chunk: &Chunk, results: Option<&Rows>) -> Option<Cut> {
        let pause = self.pause.take();
        if let Some(results) = results.filter(|results| pause.is_some() || results.len() >= self.rows()) {
            self.grow(results);
        }
        self.has_emitted.set(false);
        self.is_continued.set(pause.is_some() || chunk.slice.is_some());
        pause
    }
}

/// Returns the memory that a value adds to its row, in rows.
#[inline]
pub fn extra_weight(value: &Value) -> usize {
    match value {
        Value::Array(elements) => elements.len() / ELEMENTS_PER_ROW,
        Value::Map(members) => members.len() / MEMBERS_PER_ROW,
        Value::Str(text) => text.len() / TEXT_BYTES_PER_ROW,
        _ => 0,
    }
}

impl OperatorContext {
    /// Returns whether an operator with this many results should pause.
    #[inline]
    pub fn should_pause(&self, results: usize) -> bool {
        (results >= self.output.rows() || self.output.has_emitted.get()) && self.output.can_pause
    }

    /// Returns whether an operator with this many results should emit them.
    #[inline]
    pub fn should_emit(&self, results: usize) -> bool {
        results / 2 >= self.output.rows() && self.output.may_emit.get()
    }

    /// Applies an operator that must return all its results together.
    pub(crate) fn at_once(&self, apply: impl FnOnce() -> Option<Rows>) -> Option<Rows> {
        self.output.may_emit.set(false);
        let rows = apply();
        self.output.may_emit.set(true);
        rows
    }

    /// Asks to be applied again to the same chunk, without rows. No further result may sort before `cut`.
    pub fn pause(&self, cut: Cut) {
        self.output.pause.set(Some(self.output.pause.get().map_or(cut, |known| known.min(cut))));
    }

    pub fn paused_at(&self) -> Option<Cut> {
        self.output.pause.get()
    }

    pub fn is_paused(&self) -> bool {
        self.paused_at().is_some()
    }

    /// Withdraws the request of a temporary operator to pause, and returns whether it has made one.
    pub(crate) fn take_pause(&self) -> bool {
        self.output.has_emitted.set(false);
        self.output.pause.take().is_some()
    }

    /// Returns whether [`OperatorContext::pause`] may be called.
    pub(crate) fn can_pause(&self) -> bool {
        self.output.can_pause && self.output.max_rows != usize::MAX
    }

    /// Returns whether the operator has been applied to this chunk before.
    pub fn is_continued(&self) -> bool {
        self.output.is_continued.get()
    }

    /// Hands over some results, which may sort anywhere among the others.
    pub fn emit(&self, rows: Option<Rows>) {
        self.emit_finished(rows.map(|rows| self.finished(rows)));
    }

    pub(crate) fn emit_finished(&self, rows: Option<Rows>) {
        if let Some(rows) = rows {
            self.output.has_emitted.set(true);
            self.output.grow(&rows);
            self.output.queue.borrow_mut().push_run((), rows.sorted());
        }
    }
}
