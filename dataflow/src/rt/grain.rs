//! At which points an operator can take the rows of a chunk in slices.

use super::runner::RunnerInput;
use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::order::slice::{Cut, PlaceQueue, SliceQueue, SpillError};
use rarog_plan::plan::{LookupWait, Op, Window};
use std::sync::Arc;

/// The rows that an operator must get together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grain {
    Row,
    /// The records that one window has released.
    Window,
    /// Those with the same position and time, whose order among several inputs is not that of their ranks.
    Time,
    Position,
    Chunk,
}

/// Holds the rows of an operator's input until it can take them.
pub struct InputSlicer {
    grain: Grain,
    /// Whether the operator's results are not in the order of the rows that cause them.
    fires: bool,
    rows: SliceQueue<usize>,
    places: PlaceQueue,
}

impl InputSlicer {
    pub fn new(context: &OperatorContext) -> InputSlicer {
        let op = &context.node().op;
        let grain = match op {
            _ if context.plan().key_clock(context.node).is_some() => Grain::Chunk,
            Op::Table(_) | Op::View(_) | Op::Changes(_) | Op::Enrich(_) => Grain::Chunk,
            // A row can end a window before the times of earlier rows.
            Op::Window { window: Window::LimitedSession { .. } | Window::WhileSame { .. }, .. } => Grain::Position,
            // Likewise, a row fires the overdue timers of its key.
            Op::Alarm(_) => Grain::Position,
            Op::Merge(_) | Op::Join(_) | Op::Sequence(_) => Grain::Time,
            Op::Lookup(_) if context.numbering().is_some() => Grain::Time,
            Op::AggregateReleased { .. } | Op::ReleasedFilter(_) | Op::Distinct { per_window: true, .. } => {
                Grain::Window
            }
            _ => Grain::Row,
        };
        let fires = match op {
            Op::Lookup(lookup) => lookup.wait == LookupWait::Watermark,
            op => matches!(op, Op::Window { .. } | Op::Join(_) | Op::Sequence(_) | Op::Reorder { .. } | Op::Alarm(_)),
        };
        let mut rows = SliceQueue::new(context.shared.slices.clone());
        rows.keep_in_memory();
        InputSlicer { grain, fires, rows, places: PlaceQueue::default() }
    }

    /// Returns the point before which the operator has produced all results, once it has its input up to `cut`.
    pub fn of_results(&self, cut: Cut) -> Cut {
        if self.fires { cut.of_firings() } else { cut }
    }

    /// Adds the next batch, and returns the rows that the operator can take.
    pub fn regroup(&mut self, mut input: RunnerInput) -> Result<RunnerInput, SpillError> {
        let cut = input.chunk.cut().map(|cut| match self.grain {
            Grain::Row => cut,
            Grain::Window => cut.before_window(),
            Grain::Time => cut.before_time(),
            Grain::Position => cut.before_position(),
            Grain::Chunk => Cut::START,
        });
        if self.grain == Grain::Row {
            return Ok(input);
        }
        let end = cut.unwrap_or(Cut::END);
        let mut parts = vec![Vec::new(); input.ports.len()];
        for (port, rows) in input.ports.into_iter().enumerate() {
            if let Some(rows) = rows {
                self.rows.push(port, 0, rows);
            }
        }
        for (port, rows) in self.rows.pop_all(end.in_stream(0))? {
            parts[port].push(rows);
        }
        let places = input.places.take().map(|mut places| {
            places.sort_unstable();
            self.places.push(Arc::new(places));
            self.places.pop(end)
        });
        let ports = parts.into_iter().map(Rows::in_order).collect();
        Ok(RunnerInput { chunk: input.chunk.with_cut(cut), ports, places })
    }
}
