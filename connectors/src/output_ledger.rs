//! Counts the outputs that a sink has accepted, reports their outcomes, and waits for them.
//!
//! The sink itself holds the outputs, in the structure that its protocol needs. Invariant: an output is pending until
//! its outcome has been reported.

use crate::buffer_budget::BufferedBytes;
use crate::io_threads::{clamp_deadline, may_block};
use crate::message::Outcome;
use parking_lot::{Condvar, Mutex};
use std::time::{Duration, Instant};

/// The number and size of pending outputs at which backpressure starts by default.
pub(crate) const PENDING_LIMIT: usize = 20_000;
pub(crate) const PENDING_LIMIT_BYTES: usize = 64 * 1024 * 1024;

type OutcomeCallback = Box<dyn FnMut(&[Outcome]) + Send>;

pub(crate) struct OutputLedger {
    counts: Mutex<OutputCounts>,
    pending_bytes: Mutex<BufferedBytes>,
    changed: Condvar,
    on_outcomes: Mutex<OutcomeCallback>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct OutputCounts {
    pub taken: u64,
    pub confirmed: u64,
    pub failed: u64,
    has_ended: bool,
}

impl OutputCounts {
    pub fn pending(&self) -> usize {
        (self.taken - self.confirmed - self.failed) as usize
    }
}

impl OutputLedger {
    /// `on_outcomes` is never called concurrently, and may block only for failed outputs.
    pub fn new(on_outcomes: impl FnMut(&[Outcome]) + Send + 'static) -> OutputLedger {
        let on_outcomes: OutcomeCallback = Box::new(on_outcomes);
        OutputLedger {
            counts: Mutex::default(),
            pending_bytes: Mutex::default(),
            changed: Condvar::new(),
            on_outcomes: Mutex::new(on_outcomes),
        }
    }

    pub fn counts(&self) -> OutputCounts {
        *self.counts.lock()
    }

    pub fn has_room(&self, limit: usize, limit_bytes: usize) -> bool {
        self.counts().pending() < limit && self.pending_bytes.lock().has_room(limit_bytes)
    }

    /// Must be called before the outputs can be sent.
    pub fn accept(&self, count: usize, bytes: usize) {
        self.counts.lock().taken += count as u64;
        *self.pending_bytes.lock() += bytes;
    }

    /// Reports the outcomes of outputs that were accepted with `bytes`.
    pub fn settle(&self, outcomes: &[Outcome], bytes: usize) {
        let confirmed = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Confirmed { .. })).count();
        let report = || (self.on_outcomes.lock())(outcomes);
        if confirmed == outcomes.len() {
            report()
        } else {
            may_block(report)
        }
        *self.pending_bytes.lock() -= bytes;
        let mut counts = self.counts.lock();
        counts.confirmed += confirmed as u64;
        counts.failed += (outcomes.len() - confirmed) as u64;
        drop(counts);
        self.changed.notify_all();
    }

    /// Makes the caller check for room again, which [`Self::settle`] frees only after its report.
    pub fn announce_room(&self) {
        (self.on_outcomes.lock())(&[]);
    }

    /// Waits until no output is pending. Returns `false` on timeout, if the sink has ended, or if it would have to wait
    /// within a callback.
    pub fn flush(&self, timeout: Duration) -> bool {
        let mut counts = self.counts.lock();
        let waits = |counts: &mut OutputCounts| counts.pending() > 0 && !counts.has_ended;
        self.changed.wait_while_until(&mut counts, waits, clamp_deadline(Instant::now() + timeout));
        counts.pending() == 0
    }

    /// Records that no further outcomes follow.
    pub fn end(&self) {
        self.counts.lock().has_ended = true;
        self.changed.notify_all();
    }
}
