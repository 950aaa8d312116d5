//! Connection state, errors and counters.
//!
//! The state has one writer (the connection task) and any number of readers, which can wait for changes. Invariant:
//! `Closed` and `Failed` are final.

use crate::connector::NoticeHook;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::takeover::TakeoverEvidence;
use crate::io_threads::{clamp_deadline, may_block};

/// A permanent failure of an MQTT connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MqttError {
    /// Another client uses the client id.
    #[error(
        "client id `{client_id}` is used by another client{}, which took the session over; \
         stop the other one or choose another name",
        match evidence {
            TakeoverEvidence::Reported => String::new(),
            TakeoverEvidence::LocalProcess(process) => format!(" (process {process} on this machine)"),
        }
    )]
    TakenOver { client_id: String, evidence: TakeoverEvidence },
    /// The permit was denied because the client id has a newer owner.
    #[error("client id `{client_id}` belongs to a newer owner now")]
    Superseded { client_id: String },
    /// The first connection timed out.
    #[error("no connection to {broker} within {} ms: {reason}", after.as_millis())]
    ConnectTimeout {
        /// The brokers tried.
        broker: String,
        /// The time allowed.
        after: Duration,
        /// The reason for the last failed attempt.
        reason: String,
    },
    /// The configuration is invalid.
    #[error("invalid MQTT configuration: {0}")]
    Config(String),
    /// The source needs a shared subscription, and the broker has none.
    #[error(
        "the broker does not support shared subscriptions, so `{filter}` would receive nothing: use workers \
         instead of replicas, and do not start a topic with $share/"
    )]
    NoSharedSubscriptions { filter: String },
    /// The connection's thread could not be started, or failed.
    #[error("the connection's thread failed: {0}")]
    Thread(String),
    /// The connection was already closed.
    #[error("the connection is closed")]
    Closed,
}

/// The state of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkState {
    /// The first attempt is in progress.
    Connecting,
    /// Connected, and subscribed if it is a source.
    Connected {
        /// Whether the broker had kept the session.
        session_present: bool,
    },
    /// Disconnected, and retrying.
    Disconnected { reason: String },
    /// Closed on request.
    Closed,
    /// Failed permanently.
    Failed(MqttError),
}

impl LinkState {
    /// True for `Closed` and `Failed`.
    pub fn is_final(&self) -> bool {
        matches!(self, LinkState::Closed | LinkState::Failed(_))
    }
}

/// Called with each new state, never concurrently. May block, which delays only this connection. If it closes the
/// connection, that takes effect after it returns.
pub type StatusHook = Box<dyn Fn(&LinkState) + Send + Sync>;

/// The counters of a source since it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SourceCounters {
    /// Connections made.
    pub connections: u64,
    /// Messages delivered or buffered.
    pub received: u64,
    /// Counts payloads only.
    pub received_bytes: u64,
    /// Redelivered messages that were dropped as duplicates.
    pub recognised: u64,
    /// Deliveries of QoS 1 messages that were left at the broker because the buffer was full.
    pub passed_over: u64,
    /// QoS 0 messages dropped because the buffer was full.
    pub lost: u64,
    /// Connections at which the broker no longer had the session.
    pub sessions_lost: u64,
    /// Acknowledgements sent.
    pub acknowledged: u64,
    /// Acknowledgements that the current connection has not yet sent.
    pub due: u64,
    /// Messages delivered and not acknowledged by the caller.
    pub open: u64,
    /// Messages that wait in the inbox.
    pub waiting: u64,
    pub waiting_bytes: usize,
}

/// The counters of a sink since it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SinkCounters {
    /// Connections made.
    pub connections: u64,
    /// Outputs accepted.
    pub taken: u64,
    /// Outputs confirmed.
    pub confirmed: u64,
    /// Outputs reported as failed.
    pub failed: u64,
    /// Outputs neither confirmed nor failed.
    pub unconfirmed: u64,
    /// Exactly-once outputs that may have been duplicated because the broker lost its session state.
    pub maybe_repeated: u64,
}

/// The state, for one writer and many readers.
pub(crate) struct LinkWatch {
    state: Mutex<LinkStatus>,
    changed: Condvar,
    hook: Option<StatusHook>,
    notice: Option<NoticeHook>,
    noted: Mutex<BTreeSet<String>>,
}

struct LinkStatus {
    state: LinkState,
    connections: u64,
}

impl LinkWatch {
    pub(crate) fn new(hook: Option<StatusHook>, notice: Option<NoticeHook>) -> Self {
        let inner = LinkStatus { state: LinkState::Connecting, connections: 0 };
        Self { state: Mutex::new(inner), changed: Condvar::new(), hook, notice, noted: Mutex::default() }
    }

    /// Reports a notice, unless the same text was already reported.
    pub(crate) fn report_once(&self, text: String) {
        let is_new = self.noted.lock().insert(text.clone());
        if is_new {
            self.report(&text);
        }
    }

    /// Reports a notice.
    pub(crate) fn report(&self, text: &str) {
        if let Some(notice) = &self.notice {
            may_block(|| notice(text));
        }
    }

    pub(crate) fn get(&self) -> LinkState {
        self.state.lock().state.clone()
    }

    pub(crate) fn connections(&self) -> u64 {
        self.state.lock().connections
    }

    /// Sets the state, unless the present one is final or the same.
    pub(crate) fn set(&self, state: LinkState) {
        let mut inner = self.state.lock();
        if inner.state.is_final() || inner.state == state {
            return;
        }
        if matches!(state, LinkState::Connected { .. }) {
            inner.connections += 1;
        }
        inner.state = state.clone();
        drop(inner);
        self.changed.notify_all();
        if let Some(hook) = &self.hook {
            may_block(|| hook(&state));
        }
    }

    /// Waits until `done` accepts the state or the deadline passes, and returns the state. Does not wait within a
    /// callback.
    pub(crate) fn wait(&self, deadline: Instant, done: impl Fn(&LinkState) -> bool) -> LinkState {
        let deadline = clamp_deadline(deadline);
        let mut inner = self.state.lock();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if done(&inner.state) || left.is_zero() {
                return inner.state.clone();
            }
            self.changed.wait_for(&mut inner, left);
        }
    }

    /// Waits until connected, or returns the reason for the failure.
    pub(crate) fn wait_connected(&self, timeout: Duration, broker: &str) -> Result<(), MqttError> {
        let connected = |state: &LinkState| matches!(state, LinkState::Connected { .. });
        let state = self.wait(Instant::now() + timeout, |s| connected(s) || s.is_final());
        let timed_out =
            |reason: String| Err(MqttError::ConnectTimeout { broker: broker.to_owned(), after: timeout, reason });
        match state {
            LinkState::Connected { .. } => Ok(()),
            LinkState::Failed(error) => Err(error),
            LinkState::Closed => Err(MqttError::Closed),
            LinkState::Connecting => timed_out("no answer yet".into()),
            LinkState::Disconnected { reason } => timed_out(reason),
        }
    }
}
