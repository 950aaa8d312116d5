//! Open sinks and the handling of their delivery outcomes.

pub mod content;
pub mod record_topic;
pub mod resend;

use crate::output::delivery::acknowledgements::OutputTag;
use crate::output::delivery::outbox::{Outbox, is_outbox_tag};
use crate::output::delivery::progress::DeliveryProgress;
use crate::support::wakers::Wakers;
use crate::wiring::EndpointName;
use parking_lot::Mutex;
use rarog_connectors::connector::Incident;
use rarog_connectors::connector::{ConnectionState, Sink};
use rarog_connectors::message::{Outcome, Output, RefusedOutput};
pub use rarog_dataflow::encode::alert;
use resend::Resends;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// An open sink of a pipeline.
pub struct OpenSink {
    pub name: EndpointName,
    pub sink: Box<dyn Sink>,
    /// The outbox, for exactly-once delivery.
    pub outbox: Option<Arc<Outbox>>,
    /// Whether it only delivers the outputs of a backup, or of a member that the pipeline no longer has.
    pub is_retired: bool,
    pub activity: Arc<SinkActivity>,
}

/// Tracks whether a sink's server responds.
#[derive(Default)]
pub struct SinkActivity {
    /// Set by every outcome, and reset by every check.
    has_outcomes: AtomicBool,
    stalled_since: Mutex<Option<Instant>>,
    /// The outputs that have failed since the last confirmation.
    refusals: AtomicU64,
    /// The outputs that were passed to the sink or its outbox, and those of them that have an outcome.
    passed: AtomicU64,
    settled: AtomicU64,
    /// The mean payload size of the outputs that were passed last.
    output_bytes: AtomicU64,
    /// The values of `passed` that checks have seen, from the oldest that is not settled.
    pending_since: Mutex<VecDeque<(u64, Instant)>>,
}

/// Limits the memory of a sink that lags for days. Its lag is then understated.
const MAX_LAG_SAMPLES: usize = 4096;

/// After this many failures in a row, a sink counts as refusing everything.
const REFUSALS_IN_A_ROW: u64 = 3;

impl SinkActivity {
    pub fn add_pending(&self, outputs: usize) {
        self.passed.fetch_add(outputs as u64, Ordering::Relaxed);
    }

    pub fn note_sizes(&self, outputs: &[Output]) {
        let bytes: usize = outputs.iter().map(|output| output.payload.len()).sum();
        if let Some(mean) = bytes.checked_div(outputs.len()) {
            self.output_bytes.store(mean as u64, Ordering::Relaxed);
        }
    }

    /// Estimates the size of the pending outputs.
    pub fn pending_bytes(&self) -> u64 {
        self.pending() * self.output_bytes.load(Ordering::Relaxed)
    }

    pub fn pending(&self) -> u64 {
        self.passed.load(Ordering::Relaxed).saturating_sub(self.settled.load(Ordering::Relaxed))
    }

    /// Returns for how long the checks have found an output pending while the sink `is_sending`.
    fn lag(&self, is_sending: bool, now: Instant) -> Duration {
        let mut samples = self.pending_since.lock();
        let passed = self.passed.load(Ordering::Relaxed);
        if samples.len() < MAX_LAG_SAMPLES && samples.back().is_none_or(|(last, _)| *last < passed) {
            samples.push_back((passed, now));
        }
        let settled = if is_sending { self.settled.load(Ordering::Relaxed) } else { passed };
        let done = samples.partition_point(|(passed, _)| *passed <= settled);
        samples.drain(..done);
        samples.front().map_or(Duration::ZERO, |(_, since)| now - *since)
    }

    pub fn record(&self, outcomes: &[Outcome]) -> Option<Incident> {
        self.settled.fetch_add(outcomes.len() as u64, Ordering::Relaxed);
        self.has_outcomes.store(true, Ordering::Relaxed);
        if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Confirmed { .. })) {
            return (self.refusals.swap(0, Ordering::Relaxed) >= REFUSALS_IN_A_ROW).then_some(Incident::Accepting);
        }
        let Outcome::Failed(last) = outcomes.last()? else { return None };
        let count = self.refusals.fetch_add(outcomes.len() as u64, Ordering::Relaxed) + outcomes.len() as u64;
        (count >= REFUSALS_IN_A_ROW).then(|| Incident::Refusing(last.reason.clone()))
    }
}

impl OpenSink {
    /// Returns for how long the checks have found it connected, with pending outputs and without any outcome.
    /// `has_pending` is whether any sink of the pipeline has outputs outside of an outbox.
    pub fn stalled_for(&self, has_pending: bool) -> Duration {
        let is_stalled = !self.activity.has_outcomes.swap(false, Ordering::Relaxed)
            && (has_pending || self.outbox.as_ref().is_some_and(|outbox| outbox.pending() > 0))
            && self.sink.state() == ConnectionState::Connected
            && !self.sink.is_lingering()
            && !self.sink.flush(Duration::ZERO);
        let mut since = self.activity.stalled_since.lock();
        *since = is_stalled.then(|| since.unwrap_or_else(Instant::now));
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the age of its oldest pending output, without the time in which it was disconnected or held back on purpose.
    pub fn lag(&self) -> Duration {
        let is_sending = self.activity.pending() > 0
            && self.sink.state() == ConnectionState::Connected
            && !self.sink.is_lingering()
            && !self.sink.flush(Duration::ZERO);
        self.activity.lag(is_sending, Instant::now())
    }

    /// Returns the number of outputs that wait for a server that is down or does not respond. No input would cause them again.
    pub fn stuck_outputs(&self) -> u64 {
        match &self.outbox {
            Some(outbox) if self.is_down() => outbox.pending() as u64,
            _ => 0,
        }
    }

    /// Returns whether its server is unreachable or does not respond.
    pub fn is_down(&self) -> bool {
        let is_stalled =
            self.activity.stalled_since.lock().is_some_and(|since| since.elapsed() > Duration::from_secs(1));
        is_stalled || self.sink.state() != ConnectionState::Connected
    }

    /// Returns the outbox if it holds outputs until a checkpoint contains them.
    pub fn holding(&self) -> Option<&Outbox> {
        self.outbox.as_deref().filter(|outbox| outbox.holds())
    }

    /// Returns the outbox if new outputs pass through it. No message waits for these.
    pub fn tracking(&self) -> Option<&Outbox> {
        self.outbox.as_deref().filter(|outbox| !outbox.is_bypassed())
    }

    /// Returns whether the sink can accept the outputs of another chunk.
    pub fn has_room(&self) -> bool {
        self.sink.has_room() && self.outbox.as_ref().is_none_or(|outbox| outbox.has_room())
    }
}

/// Dead-letters an output with a reason, and its [description](Resends::describe). Returns `true` once that is written.
pub type UndeliverableHook = Arc<dyn Fn(&Output, &str, Option<String>) -> bool + Send + Sync>;

/// The receivers of a sink's outcomes.
#[derive(Clone)]
pub struct SinkReports {
    /// Receives confirmations.
    pub progress: Arc<DeliveryProgress>,
    pub undeliverable: UndeliverableHook,
    pub resends: Arc<Resends>,
    /// `None` for outputs that have not reached a sink.
    pub sink: Option<usize>,
    pub wakers: Arc<Wakers>,
    /// Tracks the outputs for which no message awaits acknowledgement.
    pub outbox: Option<Arc<Outbox>>,
}

impl SinkReports {
    /// Passes a new connection state on to the outbox.
    pub fn state(&self, state: &ConnectionState) {
        if let Some(outbox) = self.outbox.as_ref().filter(|_| !state.is_final()) {
            outbox.connected(*state == ConnectionState::Connected);
            self.wakers.wake();
        }
    }

    /// Dispatches the outcomes of outputs.
    pub fn outcomes(&self, outcomes: &[Outcome]) {
        let mut are_recorded = true;
        let done = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Confirmed { tag, .. } => Some(*tag),
            Outcome::Failed(failure) => {
                let RefusedOutput { output, reason, .. } = &**failure;
                let description = self.sink.and_then(|sink| self.resends.describe(sink, output));
                let is_recorded = (self.undeliverable)(output, reason, description);
                are_recorded &= is_recorded;
                is_recorded.then_some(output.tag)
            }
        });
        match &self.outbox {
            None => {
                self.progress.confirmed(done.map(OutputTag::from_number));
                self.wakers.wake_if_full();
            }
            Some(outbox) => {
                let (held, others): (Vec<u64>, Vec<u64>) = done.partition(|tag| is_outbox_tag(*tag));
                outbox.confirmed(held);
                self.progress.confirmed(others.into_iter().map(OutputTag::from_number));
                // A checkpoint may be due.
                self.wakers.wake();
            }
        }
        if let Some(sink) = self.sink
            && are_recorded
        {
            self.resends.settle(sink, outcomes);
        }
    }
}
