//! The HTTP sink: sends concurrent requests, one per output or batch, and retries each until it gets a final response.
//!
//! ```text
//!   enqueue ────> queue (bounded by has_room) ──> lanes, a connection each ──> server
//!   outcomes  <── 2xx: confirmed; other 4xx: failed; 408, 429, 5xx, no response: retried, then failed
//! ```
//! Outputs with the same order key are sent sequentially. Invariant: every accepted output is reported exactly once to
//! `on_outcomes`, or counted by [`HttpSink::close`] if the sink closes first.

use super::client::{PostOutcome, PostRequest, TargetConnection};
use super::config::HttpSinkConfig;
use super::order::{KeyQueues, PendingOutput};
use super::tls;
use crate::backoff::Backoff;
use crate::error::{OpenError, TransportError};
use crate::failure_log::{FailureLog, TroubleHook};
use crate::io_threads::{ConnectionTask, TaskGuard, clamp_deadline, may_block};
use crate::message::{Outcome, Output, RefusedOutput, Ticket};
use crate::random::SplitMix64;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex as AsyncMutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

/// The initial and maximum retry delays.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The maximum `Retry-After` delay that is honoured.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// The per-output overhead counted against the byte limit.
const OUTPUT_OVERHEAD_BYTES: usize = 256;

/// Called with confirmed and failed outputs, never concurrently.
type HttpOutcomeHook = Box<dyn FnMut(&[Outcome]) + Send>;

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
    ) -> Result<HttpSink, OpenError> {
        if config.target.url.is_secure() {
            tls::check()?;
        }
        let (ready, keys) = unbounded_channel();
        let shared = Arc::new(SharedRequests {
            config,
            open: Mutex::default(),
            ready,
            changed: Condvar::new(),
            ended: AtomicBool::new(false),
            on_outcomes: Mutex::new(Box::new(on_outcomes)),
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
        let mut open = self.shared.open.lock();
        for output in outputs {
            open.counters.taken += 1;
            open.count += 1;
            open.bytes += cost(output);
            let slot = PendingOutput { ticket: Ticket(open.counters.taken), output: output.clone() };
            if let Some(key) = open.queues.push(slot, self.shared.config.is_ordered) {
                // This fails only if the sink has ended, in which case the output stays unconfirmed.
                _ = self.shared.ready.send(key);
            }
        }
    }

    /// Returns whether the unconfirmed outputs are below their limits.
    pub fn has_room(&self) -> bool {
        let open = self.shared.open.lock();
        let config = &self.shared.config;
        open.count < config.unconfirmed_limit && open.bytes < config.unconfirmed_limit_bytes
    }

    pub fn counters(&self) -> HttpSinkCounters {
        self.shared.open.lock().counters
    }

    /// Waits until all queued outputs are confirmed or have failed. Returns `false` on timeout, if the sink has ended,
    /// or if it would have to wait within a callback.
    pub fn flush(&self, timeout: Duration) -> bool {
        let deadline = clamp_deadline(Instant::now() + timeout);
        let mut open = self.shared.open.lock();
        while open.count > 0 {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || self.shared.ended.load(Ordering::Acquire) {
                return false;
            }
            self.shared.changed.wait_for(&mut open, left);
        }
        true
    }

    /// Closes the sink after waiting up to `timeout` for responses (not within a callback). Returns the number of
    /// outputs that are neither confirmed nor failed.
    pub fn close(&self, timeout: Duration) -> usize {
        self.is_closed.store(true, Ordering::Release);
        self.flush(timeout);
        self.task.abort();
        self.shared.open.lock().count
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

/// Outputs that are neither confirmed nor failed.
#[derive(Default)]
struct UnconfirmedOutputs {
    count: usize,
    bytes: usize,
    counters: HttpSinkCounters,
    /// The outputs that are not in flight.
    queues: KeyQueues,
}

struct SharedRequests {
    config: HttpSinkConfig,
    open: Mutex<UnconfirmedOutputs>,
    /// The keys that have outputs and no request in flight.
    ready: UnboundedSender<u64>,
    /// Signalled when outputs complete or the sink ends.
    changed: Condvar,
    ended: AtomicBool,
    on_outcomes: Mutex<HttpOutcomeHook>,
    trouble: FailureLog,
}

impl SharedRequests {
    fn report(&self, batch: Vec<PendingOutput>, refusal: Option<DeliveryError>) {
        let count = batch.len();
        let bytes = batch.iter().map(|slot| cost(&slot.output)).sum::<usize>();
        let confirmed = refusal.is_none();
        let outcome = |PendingOutput { ticket, output }| match &refusal {
            None => Outcome::Confirmed { ticket, tag: output.tag },
            Some(error) => Outcome::Failed(Box::new(RefusedOutput { ticket, output, reason: error.to_string() })),
        };
        let outcomes: Vec<Outcome> = batch.into_iter().map(outcome).collect();
        // Report before decrementing the count, so that `flush` returns only after all outcomes are reported.
        let mut on_outcomes = self.on_outcomes.lock();
        if confirmed {
            on_outcomes(&outcomes)
        } else {
            may_block(|| on_outcomes(&outcomes))
        }
        drop(on_outcomes);
        let mut open = self.open.lock();
        open.count -= count;
        open.bytes -= bytes;
        *(if confirmed { &mut open.counters.confirmed } else { &mut open.counters.failed }) += count as u64;
        drop(open);
        self.changed.notify_all();
        if count > 1 {
            // Call the hook again so that the caller rechecks `has_room`. No further outcomes may follow this batch.
            (self.on_outcomes.lock())(&[]);
        }
    }
}

/// Marks the sink as ended on drop, including on cancellation or panic.
struct EndGuard(Arc<SharedRequests>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::Release);
        // Take the lock to avoid a lost wakeup.
        drop(self.0.open.lock());
        self.0.changed.notify_all();
    }
}

/// Runs the lanes until the sink is closed.
async fn deliver_all(shared: Arc<SharedRequests>, keys: UnboundedReceiver<u64>, guard: TaskGuard) {
    let _ending = EndGuard(shared.clone());
    let keys = Arc::new(AsyncMutex::new(keys));
    let target = Arc::new(shared.config.target.clone());
    let mut lanes = JoinSet::new();
    for _ in 0..shared.config.lanes.max(1) {
        let lane = lane(shared.clone(), keys.clone(), TargetConnection::new(target.clone()));
        let guard = guard.clone();
        lanes.spawn(async move {
            let _guard = guard;
            lane.await;
        });
    }
    // A lane that has panicked leaves its output unconfirmed.
    while lanes.join_next().await.is_some() {}
}

async fn lane(
    shared: Arc<SharedRequests>,
    keys: Arc<AsyncMutex<UnboundedReceiver<u64>>>,
    mut client: TargetConnection,
) {
    let mut random = SplitMix64::from_process();
    loop {
        let next = keys.lock().await.recv().await;
        let Some(key) = next else { return };
        let mut batches = vec![shared.open.lock().queues.take(key)];
        while let Some(mut batch) = batches.pop() {
            match deliver(&shared, &mut client, &batch, &mut random).await {
                // Bisect the batch, so that only the rejected lines become dead letters.
                Err(DeliveryError::Rejected { status: 400 | 413 | 422, .. }) if batch.len() > 1 => {
                    batches.push(batch.split_off(batch.len() / 2));
                    batches.push(batch);
                }
                delivered => shared.report(batch, delivered.err()),
            }
        }
        if shared.open.lock().queues.finish(key) {
            _ = shared.ready.send(key);
        }
    }
}

/// A permanent failure to deliver an output, which becomes a dead letter.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    /// The status is not one that is retried.
    #[error("{}", describe_response(*status, text))]
    Rejected { status: u16, text: String },
    #[error("{last}, after {attempts} attempts")]
    RetriesExhausted { last: TransportError, attempts: u32 },
    #[error(transparent)]
    Path(#[from] super::UrlError),
}

/// Sends outputs in one request, retrying transient failures.
async fn deliver(
    shared: &SharedRequests,
    client: &mut TargetConnection,
    batch: &[PendingOutput],
    random: &mut SplitMix64,
) -> Result<(), DeliveryError> {
    let first = &batch[0].output;
    let url = &shared.config.target.url;
    let own_url = shared.config.has_paths.then(|| url.join(&first.topic)).transpose()?;
    let (body, id) = match batch {
        [_] => (first.payload.clone(), &*first.rarog_id),
        _ => (batch.iter().map(|slot| &*slot.output.payload).collect::<Vec<_>>().join(&b'\n').into(), ""),
    };
    let request = PostRequest { uri: own_url.as_ref().unwrap_or(url).target(), body, id, metadata: first.metadata() };
    let mut attempts = 0;
    let mut waiting = Backoff::default();
    loop {
        let reply = client.send(&request).await;
        let (reason, asked) = match reply {
            PostOutcome::Answered { status: 200..=299, .. } => {
                shared.trouble.record_success();
                return Ok(());
            }
            PostOutcome::Answered { status: status @ (408 | 429 | 500..=599), retry_after, text } => {
                (TransportError::Rejected(describe_response(status, &text)), retry_after)
            }
            PostOutcome::Answered { status, text, .. } => return Err(DeliveryError::Rejected { status, text }),
            PostOutcome::Unreachable(reason) if shared.config.wait_for_server => {
                shared.trouble.record_failure(&reason.to_string());
                let pause = waiting.next_delay(random.next_u64());
                wait_before_retry(shared, pause).await;
                continue;
            }
            PostOutcome::Unreachable(reason) | PostOutcome::Broken(reason) => (reason, None),
        };
        attempts += 1;
        if attempts >= shared.config.attempts {
            return Err(DeliveryError::RetriesExhausted { last: reason, attempts });
        }
        shared.trouble.record_failure(&reason.to_string());
        let own = retry_delay(attempts, random.next_u64());
        wait_before_retry(shared, asked.map_or(own, |asked| asked.min(MAX_RETRY_AFTER).max(own))).await;
    }
}

async fn wait_before_retry(shared: &SharedRequests, pause: Duration) {
    tokio::time::sleep(pause).await;
    shared.open.lock().counters.repeated += 1;
}

/// Returns the exponential backoff after `attempts` attempts, with jitter in its upper half.
fn retry_delay(attempts: u32, random: u64) -> Duration {
    let most = INITIAL_RETRY_DELAY.saturating_mul(1 << (attempts - 1).min(10)).min(MAX_RETRY_DELAY);
    most / 2 + Duration::from_micros(random % (most.as_micros() as u64 / 2 + 1))
}

fn describe_response(status: u16, text: &str) -> String {
    let text = text.trim();
    let shown = if text.is_empty() { String::new() } else { format!(": {text}") };
    format!("the server answered {status}{shown}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_doubles_up_to_limit() {
        for (attempts, most) in [(1, 100), (2, 200), (4, 800), (8, 10_000), (100, 10_000)] {
            let most = Duration::from_millis(most);
            assert_eq!(retry_delay(attempts, 0), most / 2);
            assert!((most / 2..=most).contains(&retry_delay(attempts, u64::MAX)));
        }
    }
}
