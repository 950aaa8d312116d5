//! The HTTP sink: sends concurrent requests, one per output or batch, and retries each until it gets a final response.
//!
//! ```text
//!   enqueue ────> queue (bounded by has_room) ──> lanes, a request each ──> server
//!   outcomes  <── 2xx: confirmed; 401, 403 to 405, and 5xx: retried, then failed; other 4xx: failed
//!                 no response, 408, 429, 502 to 504: retried until the server is back
//! ```
//! Outputs with the same order key are sent sequentially. Invariant: every accepted output is reported exactly once to
//! `on_outcomes`, or counted by [`HttpSink::close`] if the sink closes first.

use super::client::HttpClient;
use super::config::HttpSinkConfig;
use super::lane::Lane;
use super::order::{KeyQueues, PendingOutput};
use super::remote_write::Samples;
use crate::error::OpenError;
use crate::failure_log::{FailureLog, TroubleHook};
use crate::hooks::NoticeHook;
use crate::io_threads::{ConnectionTask, TaskGuard, may_block};
use crate::message::{Outcome, Output, RefusedOutput, Ticket};
use crate::outage::Denials;
use crate::output_ledger::{OutputCounts, OutputLedger};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The per-output overhead counted against the byte limit.
const OUTPUT_OVERHEAD_BYTES: usize = 256;
/// A source learns by its own timers that its broker has stopped sending.
const INPUT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The counters of a sink since it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HttpSinkCounters {
    /// Outputs accepted.
    pub taken: u64,
    /// Outputs that the server has answered with 2xx.
    pub confirmed: u64,
    /// Outputs reported as failed.
    pub failed: u64,
    /// Retries.
    pub repeated: u64,
    /// Confirmed outputs that a remote write receiver has refused, because an earlier attempt or run has written later ones.
    pub refused_repeats: u64,
}

/// A running HTTP sink. Dropping it cancels the requests in flight.
pub struct HttpSink {
    shared: Arc<SharedRequests>,
    is_closed: AtomicBool,
    task: ConnectionTask,
}

impl HttpSink {
    /// Starts the sink, which connects on demand. `on_outcomes` runs on a shared I/O thread and may block only for
    /// failed outputs.
    pub fn start(
        config: HttpSinkConfig,
        on_outcomes: impl FnMut(&[Outcome]) + Send + 'static,
        on_trouble: TroubleHook,
        on_notice: NoticeHook,
    ) -> Result<HttpSink, OpenError> {
        config.target.check_tls()?;
        let (ready, keys) = unbounded_channel();
        let shared = Arc::new(SharedRequests {
            denials: Denials::new(config.denial_timeout),
            config,
            ledger: OutputLedger::new(on_outcomes),
            queues: Mutex::default(),
            ready,
            changed: Notify::new(),
            is_input_held: OnceLock::new(),
            flushed: AtomicU64::new(0),
            lingering: AtomicUsize::new(0),
            repeated: AtomicU64::new(0),
            refused_repeats: AtomicU64::new(0),
            on_notice,
            trouble: FailureLog::new(on_trouble),
        });
        let task = ConnectionTask::spawn(|guard| deliver_all(shared.clone(), keys, guard));
        let task = task.map_err(OpenError::Spawn)?;
        Ok(HttpSink { shared, is_closed: AtomicBool::new(false), task })
    }

    /// Queues outputs, even beyond the limit; the caller applies backpressure through [`HttpSink::has_room`]. Outputs
    /// sent to a closed sink remain unconfirmed.
    pub fn enqueue(&self, outputs: &[Output]) {
        if self.is_closed.load(Ordering::Acquire) {
            return;
        }
        let mut queues = self.shared.queues.lock();
        let first = self.shared.ledger.counts().taken + 1;
        self.shared.ledger.accept(outputs.len(), outputs.iter().map(cost).sum());
        let queued = Instant::now();
        for (ticket, output) in (first..).zip(outputs) {
            let slot =
                PendingOutput { ticket: Ticket(ticket), output: output.clone(), queued, samples: Samples::default() };
            if let Some(key) = queues.push(slot, &self.shared.config) {
                // This fails only if the sink has ended, in which case the output stays unconfirmed.
                _ = self.shared.ready.send(key);
            }
        }
        self.shared.changed.notify_waiters();
    }

    /// Returns whether the unconfirmed outputs are below their limits.
    pub fn has_room(&self) -> bool {
        self.shared.has_room()
    }

    pub(super) fn set_input_check(&self, is_input_held: Box<dyn Fn() -> bool + Send + Sync>) {
        _ = self.shared.is_input_held.set(is_input_held);
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.shared.lingering.load(Ordering::Relaxed) > 0
    }

    pub(super) fn pending(&self) -> usize {
        self.shared.ledger.counts().pending()
    }

    pub fn counters(&self) -> HttpSinkCounters {
        let OutputCounts { taken, confirmed, failed, .. } = self.shared.ledger.counts();
        let [repeated, refused_repeats] =
            [&self.shared.repeated, &self.shared.refused_repeats].map(|count| count.load(Ordering::Relaxed));
        HttpSinkCounters { taken, confirmed, failed, repeated, refused_repeats }
    }

    /// Waits until all queued outputs are confirmed or have failed. Returns `false` on timeout, if the sink has ended,
    /// or if it would have to wait within a callback. Unless `timeout` is zero, they stop lingering.
    pub fn flush(&self, timeout: Duration) -> bool {
        if !timeout.is_zero() {
            self.shared.flushed.fetch_max(self.shared.ledger.counts().taken, Ordering::SeqCst);
            self.shared.changed.notify_waiters();
        }
        self.shared.ledger.flush(timeout)
    }

    /// Closes the sink after waiting up to `timeout` for responses (not within a callback). Returns the number of
    /// outputs that are neither confirmed nor failed.
    pub fn close(&self, timeout: Duration) -> usize {
        self.is_closed.store(true, Ordering::Release);
        self.flush(timeout);
        self.task.abort();
        self.shared.ledger.counts().pending()
    }
}

impl Drop for HttpSink {
    fn drop(&mut self) {
        self.close(Duration::ZERO);
    }
}

fn cost(output: &Output) -> usize {
    let headers = output.metadata().headers.iter().map(|(_, value)| value.len());
    output.payload.len() + output.topic.len() + headers.sum::<usize>() + OUTPUT_OVERHEAD_BYTES
}

pub(super) struct SharedRequests {
    pub config: HttpSinkConfig,
    ledger: OutputLedger,
    /// The outputs that are not in flight.
    pub queues: Mutex<KeyQueues>,
    /// The keys that have outputs and no request in flight.
    ready: UnboundedSender<u64>,
    /// Wakes the lanes that linger.
    changed: Notify,
    is_input_held: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// The last ticket that a flush has waited for.
    flushed: AtomicU64,
    /// The number of lanes that linger.
    lingering: AtomicUsize,
    pub repeated: AtomicU64,
    refused_repeats: AtomicU64,
    pub trouble: FailureLog,
    pub denials: Denials,
    on_notice: NoticeHook,
}

impl SharedRequests {
    fn has_room(&self) -> bool {
        self.ledger.has_room(self.config.unconfirmed_limit, self.config.unconfirmed_limit_bytes)
    }

    /// Waits until the oldest output of a key has lingered, or until waiting cannot add to its batch.
    pub async fn linger(&self, key: u64) {
        if self.config.linger.is_zero() {
            return;
        }
        self.lingering.fetch_add(1, Ordering::Relaxed);
        loop {
            let changed = self.changed.notified();
            let oldest = self.queues.lock().oldest_unless_full(key, &self.config).map(|of| (of.ticket, of.queued));
            let Some((Ticket(ticket), queued)) = oldest else { break };
            let left = self.config.linger.saturating_sub(queued.elapsed());
            if left.is_zero()
                || ticket <= self.flushed.load(Ordering::SeqCst)
                || !self.has_room()
                || self.is_input_held.get().is_some_and(may_block)
            {
                break;
            }
            _ = timeout(left.min(INPUT_CHECK_INTERVAL), changed).await;
        }
        self.lingering.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn count_refused_repeat(&self) {
        if self.refused_repeats.fetch_add(1, Ordering::Relaxed) == 0 {
            let notice = "the server has later samples of some series, as is usual after a restart or retry; repeats \
                          are skipped, and counted in rarog_connector_refused_repeats_total";
            may_block(|| (self.on_notice)(notice));
        }
    }

    /// Reports outputs as confirmed, or as failed for a reason.
    pub fn report(&self, batch: Vec<PendingOutput>, refusal: Option<&str>) {
        let bytes = batch.iter().map(|slot| cost(&slot.output)).sum::<usize>();
        let outcome = |PendingOutput { ticket, output, .. }| match refusal {
            None => Outcome::Confirmed { ticket, tag: output.tag },
            Some(reason) => Outcome::Failed(Box::new(RefusedOutput { ticket, output, reason: reason.into() })),
        };
        let outcomes: Vec<Outcome> = batch.into_iter().map(outcome).collect();
        self.ledger.settle(&outcomes, bytes);
        if outcomes.len() > 1 {
            self.ledger.announce_room();
        }
    }
}

/// Marks the sink as ended on drop, including on cancellation or panic.
struct EndGuard(Arc<SharedRequests>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.ledger.end();
    }
}

/// Runs the lanes until the sink is closed.
async fn deliver_all(shared: Arc<SharedRequests>, keys: UnboundedReceiver<u64>, guard: TaskGuard) {
    let _ending = EndGuard(shared.clone());
    let keys = Arc::new(AsyncMutex::new(keys));
    let client = Arc::new(HttpClient::new(shared.config.target.clone(), shared.config.lanes.max(1)));
    let mut lanes = JoinSet::new();
    for _ in 0..shared.config.lanes.max(1) {
        let lane = run_lane(shared.clone(), keys.clone(), client.clone());
        let guard = guard.clone();
        lanes.spawn(async move {
            let _guard = guard;
            lane.await;
        });
    }
    // A lane that has panicked leaves its output unconfirmed.
    while lanes.join_next().await.is_some() {}
}

async fn run_lane(shared: Arc<SharedRequests>, keys: Arc<AsyncMutex<UnboundedReceiver<u64>>>, client: Arc<HttpClient>) {
    let mut lane = Lane::new(shared.clone(), client);
    loop {
        let next = keys.lock().await.recv().await;
        let Some(key) = next else { return };
        lane.serve(key).await;
        if shared.queues.lock().finish(key) {
            _ = shared.ready.send(key);
        }
    }
}
