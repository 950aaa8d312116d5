//! Estimates the memory of a view, and ends a step that exceeds the [limits](crate::observe::gauge::ViewLimits).
//!
//! ```text
//! held      arrangements, groups and result rows, between steps
//! pending   the changes of the current step
//! scratch   what differential has produced for the current slice
//! ```
//! Invariant: a row has the same size pending and held, so a view that fits its limit can be recomputed within it.

use crate::interface::OperatorContext;
use crate::observe::gauge::{StateFootprint, StateSizeMeter};
use crate::run::RunState;
use crate::table::packed::Packed;
use differential_dataflow::logging::{DifferentialEvent, MergeEvent};
use rarog_plan::plan::NodeId;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// An entry of an arrangement: key, value, time and count.
const ENTRY_BYTES: u64 = 64;
/// A row with its key and its entries in the table's indexes.
const ROW_BYTES: u64 = 128;
/// The header of an allocation.
const HEAP_BYTES: u64 = 16;
/// The working memory of an ordinary step, which is not counted.
const WORKING_BYTES: u64 = 16 << 20;
/// The limits are checked whenever the scratch memory has grown by this much.
const CHECK_BYTES: u64 = 1 << 20;

pub struct ViewMemory {
    run: Arc<RunState>,
    node: NodeId,
    stream: Arc<str>,
    /// The entries of all arrangements.
    entries: Cell<u64>,
    /// The number of input tuples so far, and their bytes on the heap.
    tuples: Cell<(u64, u64)>,
    held: Cell<u64>,
    pending: Cell<u64>,
    scratch: Cell<u64>,
    meter: RefCell<StateSizeMeter>,
}

fn heap_bytes(packed: &Packed) -> u64 {
    match packed {
        Packed::Inline(..) => 0,
        Packed::Shared(bytes) => HEAP_BYTES + bytes.len() as u64,
    }
}

/// Estimates the memory of a row.
pub fn row_bytes(key: &Packed, row: &Packed) -> u64 {
    ROW_BYTES + heap_bytes(key) + heap_bytes(row)
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

impl ViewMemory {
    pub fn new(context: &OperatorContext) -> ViewMemory {
        ViewMemory {
            run: context.shared.clone(),
            node: context.node,
            stream: context.stream(),
            entries: Cell::default(),
            tuples: Cell::default(),
            held: Cell::default(),
            pending: Cell::default(),
            scratch: Cell::default(),
            meter: RefCell::default(),
        }
    }

    /// Follows the size of the arrangements through differential's log.
    pub fn count_entries(&self, event: &DifferentialEvent) {
        let (added, removed) = match event {
            DifferentialEvent::Batch(batch) => (batch.length, 0),
            DifferentialEvent::Drop(batch) => (0, batch.length),
            DifferentialEvent::Merge(MergeEvent { length1, length2, complete: Some(merged), .. }) => {
                (*merged, length1 + length2)
            }
            _ => return,
        };
        self.entries.set((self.entries.get() + added as u64).saturating_sub(removed as u64));
    }

    /// Samples input tuples. Their mean size estimates that of arrangement entries.
    pub fn sample<'t>(&self, tuples: impl Iterator<Item = &'t Packed>) {
        self.tuples.set(tuples.fold(self.tuples.get(), |(count, bytes), tuple| (count + 1, bytes + heap_bytes(tuple))));
    }

    /// Adds memory that outlives the step, or releases it if `bytes` is negative.
    pub fn hold(&self, bytes: i64) {
        self.held.set(self.held.get().saturating_add_signed(bytes));
    }

    /// Adds scratch memory. Does not return if that exceeds a limit.
    #[inline]
    pub fn charge(&self, bytes: u64) {
        let before = self.scratch.get();
        self.scratch.set(before.saturating_add(bytes));
        if self.scratch.get() / CHECK_BYTES > before / CHECK_BYTES {
            self.check();
        }
    }

    /// Checks that a short-lived buffer fits. Does not return if it exceeds a limit.
    pub fn charge_briefly(&self, bytes: u64) {
        let before = self.scratch.get();
        self.charge(bytes);
        self.scratch.set(before);
    }

    /// Ends a slice, after which the step's changes take `pending` bytes. Does not return if that exceeds a limit.
    pub fn end_slice(&self, pending: u64) {
        self.scratch.set(0);
        self.pending.set(pending);
        self.check();
    }

    #[inline(never)]
    fn check(&self) {
        let (count, heap) = self.tuples.get();
        let step = self.pending.get().saturating_add(self.scratch.get()).saturating_sub(WORKING_BYTES);
        let held = self.held.get() + self.entries.get() * (ENTRY_BYTES + heap / count.max(1));
        let all = held.saturating_add(step);
        let gauges = &self.run.env.gauges;
        let (max_state, max_step) = gauges.view_limits.get();
        let fail = |reason: String, hint: &str| {
            self.run.fail(format!(
                "it ran out of memory: the view {} needs at least {}{reason}; {hint}, or join and group by keys that \
                 fewer rows share",
                self.stream,
                mebibytes(all)
            ));
        };
        if all > max_state {
            let reason = format!(", and the pipeline's state is limited to {} (max_state)", mebibytes(max_state));
            fail(reason, "raise that limit");
        } else if step > max_step {
            let reason = ", and its worker has too little left to apply one change of its tables".into();
            fail(reason, "give the worker more memory (--max-memory sets its limit)");
        }
        let mut meter = self.meter.borrow_mut();
        meter.report(gauges, self.node, all);
        meter.report_footprint(gauges, self.node, StateFootprint { resident: all, spilled: 0 });
        drop(meter);
        self.run.abandon_if_failed();
    }
}
