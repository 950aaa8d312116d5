//! The polling loop: fetches at the refresh interval and on request, and retries sooner after a failure.
//!
//! Invariant: when the state becomes `Connected`, the text of that fetch can be taken.

use super::{AfterFailure, FetchReply, PolledSource, PolledText};
use crate::backoff::Backoff;
use crate::error::{OpenError, TransportError};
use crate::hooks::{ConnectionState, SourceHooks};
use crate::io_threads::{ConnectionTask, may_block};
use crate::random::SplitMix64;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The default refresh interval and fetch timeout for servers.
pub(crate) const SERVER_REFRESH: Duration = Duration::from_secs(60);
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum refresh interval.
const MIN_REFRESH: Duration = Duration::from_millis(10);
/// The minimum interval between requested fetches.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The initial and maximum retry delays.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// A source of table contents.
pub(crate) trait TableOrigin: Send + 'static {
    /// Fetches the whole table. Returns `None` if it is unchanged.
    fn fetch(&mut self) -> impl Future<Output = Result<Option<PolledText>, TransportError>> + Send;

    /// Makes the next fetch return the table even if it is unchanged.
    fn forget(&mut self) {}
}

/// Spawns the polling task.
pub(crate) fn start(
    origin: impl TableOrigin,
    refresh: Duration,
    time_limit: Duration,
    hooks: SourceHooks,
) -> Result<Box<dyn PolledSource>, OpenError> {
    let latest = Mutex::new(LatestFetch { text: None, state: ConnectionState::Connecting });
    let shared = Arc::new(SharedPoll { latest, requests: Mutex::default(), requested: Notify::new() });
    let refresh = refresh.max(MIN_REFRESH);
    let task = ConnectionTask::spawn(|_| repeat(origin, refresh, time_limit, shared.clone(), hooks));
    let task = task.map_err(OpenError::Spawn)?;
    Ok(Box::new(RepeatedFetch { shared, _task: task }))
}

struct LatestFetch {
    text: Option<PolledText>,
    state: ConnectionState,
}

#[derive(Default)]
struct FetchRequests {
    /// Whether a fetch has been requested since the last one began.
    is_any: bool,
    replies: Vec<FetchReply>,
    /// Why the last fetch has failed, if it has.
    failure: Option<Arc<str>>,
}

struct SharedPoll {
    latest: Mutex<LatestFetch>,
    requests: Mutex<FetchRequests>,
    requested: Notify,
}

struct RepeatedFetch {
    shared: Arc<SharedPoll>,
    _task: ConnectionTask,
}

impl PolledSource for RepeatedFetch {
    fn take(&self) -> Option<PolledText> {
        self.shared.latest.lock().text.take()
    }

    fn state(&self) -> ConnectionState {
        self.shared.latest.lock().state.clone()
    }

    fn fetch(&self, after_failure: AfterFailure, reply: FetchReply) {
        let mut requests = self.shared.requests.lock();
        requests.is_any = true;
        self.shared.requested.notify_one();
        match requests.failure.clone() {
            Some(reason) if after_failure == AfterFailure::Fail => {
                drop(requests);
                reply(Err(reason));
            }
            _ => requests.replies.push(reply),
        }
    }

    fn close(&self) {
        self.shared.latest.lock().state = ConnectionState::Closed;
    }
}

impl SharedPoll {
    /// Waits for the next regular fetch, which is after `delay`, or for a request, which is not served before `earliest`.
    async fn until_next(&self, delay: Duration, earliest: Instant) {
        let regular = async {
            sleep(delay).await;
            if self.latest.lock().state.is_final() {
                std::future::pending::<()>().await;
            }
        };
        let requested = async {
            while !self.requests.lock().is_any {
                self.requested.notified().await;
            }
            sleep_until(earliest).await;
        };
        tokio::select! {
            () = regular => {}
            () = requested => {}
        }
    }
}

async fn repeat(
    mut origin: impl TableOrigin,
    refresh: Duration,
    time_limit: Duration,
    shared: Arc<SharedPoll>,
    hooks: SourceHooks,
) {
    let mut retry = INITIAL_RETRY_DELAY;
    let mut random = SplitMix64::from_process();
    let mut earliest = Instant::now();
    let late = |_| Err(TransportError::Timeout { awaited: "complete answer", limit: time_limit });
    loop {
        let mut replies = {
            let mut requests = shared.requests.lock();
            if std::mem::take(&mut requests.is_any) {
                earliest = Instant::now() + REQUEST_INTERVAL;
                origin.forget();
            }
            std::mem::take(&mut requests.replies)
        };
        let (result, delay) = match timeout(time_limit, origin.fetch()).await.unwrap_or_else(late) {
            Ok(text) => {
                shared.requests.lock().failure = None;
                publish(&shared.latest, &hooks, text.clone(), ConnectionState::Connected);
                retry = INITIAL_RETRY_DELAY;
                (text.ok_or_else(|| "the server sent no content".into()), refresh)
            }
            Err(error) => {
                let reason: Arc<str> = error.to_string().into();
                {
                    let mut requests = shared.requests.lock();
                    requests.failure = Some(reason.clone());
                    replies.append(&mut requests.replies);
                }
                publish(&shared.latest, &hooks, None, ConnectionState::Disconnected(error.to_string()));
                let percent = 50 + (random.next_u64() % 51) as u32;
                let asked = if let TransportError::Throttled { after, .. } = error { Some(after) } else { None };
                let delay = Backoff::honouring(refresh.min(retry * percent / 100), asked);
                if asked.is_some() {
                    earliest = earliest.max(Instant::now() + delay);
                }
                retry = MAX_RETRY_DELAY.min(retry * 2);
                (Err(reason), delay)
            }
        };
        for reply in replies {
            reply(result.clone());
        }
        drop(result);
        shared.until_next(delay, earliest).await;
    }
}

fn publish(latest: &Mutex<LatestFetch>, hooks: &SourceHooks, text: Option<PolledText>, state: ConnectionState) {
    let mut latest = latest.lock();
    if latest.state.is_final() {
        return;
    }
    let has_text = text.is_some();
    let has_changed = latest.state != state;
    *latest = LatestFetch { text: text.or(latest.text.take()), state: state.clone() };
    drop(latest);
    if has_changed {
        may_block(|| (hooks.state)(&state));
    }
    if has_text {
        (hooks.wake)();
    }
}
