//! Pings for a server that queues nothing between connections, but whose messages can wait behind a stalled link.
//!
//! Anything that the server sends after a ping answers it, because not every client library reports pongs.

use crate::connector::{Backlog, Pings};
use crate::partitioned::Wake;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

/// How often an open ping looks for its answer, and how long the messages that come with it get to be buffered.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct LinkPings {
    state: Mutex<PingState>,
    wanted: Notify,
    /// The shortest time between two pings.
    interval: Duration,
    wake: Wake,
}

struct PingState {
    /// The number of messages that were received when the last ping was answered. `None` while it is open.
    answered: Option<u64>,
    /// The number of messages that the caller has taken.
    taken: u64,
    backlog: Backlog,
    next_ping: Instant,
}

impl LinkPings {
    pub fn new(interval: Duration, wake: Wake) -> LinkPings {
        let state = PingState { answered: Some(0), taken: 0, backlog: Backlog::Unknown, next_ping: Instant::now() };
        LinkPings { state: Mutex::new(state), wanted: Notify::new(), interval, wake }
    }

    pub fn note_taken(&self, messages: usize) {
        self.state.lock().taken += messages as u64;
    }

    pub fn backlog(&self) -> Backlog {
        let mut state = self.state.lock();
        if state.is_answered() {
            state.backlog = Backlog::Unknown;
        }
        state.backlog
    }

    /// Waits until a ping is to be sent, which includes one that an earlier connection has left open. Cancel safe.
    pub async fn due(&self) {
        while self.state.lock().answered.is_some() {
            self.wanted.notified().await;
        }
        let next_ping = self.state.lock().next_ping;
        sleep_until(next_ping).await;
    }

    /// Sends a ping, and waits until `traffic` from the server has grown. `received` counts the messages that were buffered.
    pub async fn exchange<E>(
        &self,
        ping: impl Future<Output = Result<(), E>>,
        traffic: impl Fn() -> u64,
        received: impl Fn() -> u64,
    ) -> Result<(), E> {
        self.state.lock().next_ping = Instant::now() + self.interval;
        let before = traffic();
        ping.await?;
        while traffic() == before {
            sleep(CHECK_INTERVAL).await;
        }
        sleep(CHECK_INTERVAL).await;
        let received = received();
        self.state.lock().answered = Some(received);
        (self.wake)();
        Ok(())
    }
}

impl PingState {
    fn is_answered(&self) -> bool {
        self.answered.is_some_and(|received| received <= self.taken)
    }
}

impl Pings for LinkPings {
    fn ping(&self) {
        self.state.lock().answered = None;
        self.wanted.notify_one();
    }

    fn is_answered(&self) -> bool {
        self.state.lock().is_answered()
    }

    fn begin_backlog(&self) {
        self.ping();
        self.state.lock().backlog = Backlog::Unread;
    }
}
