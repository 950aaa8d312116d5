//! The connection lifecycle: one task that connects, runs a session and reconnects indefinitely.
//!
//! A [`Session`] implements the source or sink logic for one connection. Each connection gets a fresh client. A
//! [`PermitCheck`] runs before connecting, and again before the connection is used.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::config::{Address, MqttConfig};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::status::{LinkState, LinkWatch, MqttError};
use super::takeover::{EndKind, TakeoverEvidence, TakeoverWatch};
use crate::backoff::Backoff;
use crate::io_threads::{ConnectionTask, may_block};
use crate::permit::{Permission, PermitCheck, WAITING_FOR_OWNER};
use crate::random::SplitMix64;

/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(2);

/// The minimum interval between CONNECTs after a rejection. AWS IoT Core allows one per second per client id.
const CONNECT_INTERVAL: Duration = Duration::from_millis(1100);

/// The session parameters that a connection requests.
#[derive(Clone, Copy)]
pub(crate) struct SessionTerms {
    pub(crate) clean_start: bool,
    pub(crate) expiry: Duration,
    pub(crate) receive_maximum: u16,
    /// How many QoS 1 publishes of ours may be in flight, if the broker allows as many.
    pub(crate) in_flight: u16,
}

/// How one connection ended.
pub(crate) enum SessionEnd {
    /// Closed on request.
    Closed,
    /// A deliberate disconnect, to be followed by an immediate reconnect.
    Reconnect,
    /// The permit was denied after CONNACK.
    Superseded,
    /// Ownership could not be confirmed after CONNACK.
    Unconfirmed,
    /// The broker lacks a required feature.
    Failed(MqttError),
    /// The connection failed or was lost.
    Lost(ConnectionLoss),
}

impl SessionEnd {
    /// Rechecks the permit after CONNACK. Returns how the session ends if it is not granted.
    pub(crate) async fn of_permit(gate: &PermitCheck) -> Option<SessionEnd> {
        match gate.ask().await {
            Permission::Granted => None,
            Permission::Denied => Some(SessionEnd::Superseded),
            Permission::Unknown => Some(SessionEnd::Unconfirmed),
        }
    }
}

/// The source or sink logic that runs on a connection.
pub(crate) trait Session: Send + 'static {
    /// Connects, checks the permit and drives the connection until it ends.
    fn run(&mut self, options: ClientOptions, gate: &PermitCheck) -> impl Future<Output = SessionEnd> + Send;
    /// Returns the session parameters for the next connection.
    fn terms(&self) -> SessionTerms;
    /// Wakes all waiters after the connection has ended permanently.
    fn ended(&mut self);
}

/// A running connection.
pub(crate) struct Link {
    pub(crate) status: Arc<LinkWatch>,
    task: ConnectionTask,
}

impl Link {
    /// Spawns the connection task.
    pub(crate) fn start(config: MqttConfig, status: Arc<LinkWatch>, session: impl Session) -> Result<Self, MqttError> {
        if config.addresses.is_empty() {
            return Err(MqttError::Config("no broker address; set host or url".into()));
        }
        if config.client_id.is_empty() {
            return Err(MqttError::Config("the client id is empty".into()));
        }
        if config.addresses.iter().any(|address| address.secure) {
            // Fail fast on bad certificates. Later failures are retried, because a renewal may be in progress.
            config.tls.client().map_err(|error| MqttError::Config(error.to_string()))?;
        }
        let connection = ConnectionLoop {
            gate: PermitCheck::new(config.permit.clone()),
            config,
            status: status.clone(),
            session,
            backoff: Backoff::default(),
            watch: TakeoverWatch::default(),
            random: SplitMix64::from_process(),
            is_paced: false,
        };
        let task = ConnectionTask::spawn(|_| connection.run());
        Ok(Self { status, task: task.map_err(|error| MqttError::Thread(error.to_string()))? })
    }

    /// Waits until `deadline` for a graceful close, then aborts the task and waits for it to end.
    pub(crate) fn finish(&self, deadline: Instant) -> LinkState {
        self.status.wait(deadline, LinkState::is_final);
        self.task.abort();
        self.status.set(LinkState::Closed);
        self.status.get()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.finish(Instant::now());
    }
}

/// Formats the addresses as a comma-separated list.
pub(crate) fn broker_text(addresses: &[Address]) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(", ")
}

struct ConnectionLoop<S: Session> {
    gate: PermitCheck,
    config: MqttConfig,
    status: Arc<LinkWatch>,
    session: S,
    backoff: Backoff,
    watch: TakeoverWatch,
    random: SplitMix64,
    /// Whether the broker has rejected a connection since the last stable one.
    is_paced: bool,
}

impl<S: Session> ConnectionLoop<S> {
    async fn run(mut self) {
        let status = self.status.clone();
        let timeout = self.config.connect_timeout;
        let end = tokio::select! {
            end = self.reconnect_for_ever() => end,
            // Cancelling the poll is safe here, because the connection is discarded.
            () = first_connection_overdue(&status, timeout) => LinkState::Failed(self.connect_timed_out()),
        };
        status.set(end);
    }

    async fn reconnect_for_ever(&mut self) -> LinkState {
        for attempt in 0_usize.. {
            if !self.is_permitted().await {
                return self.superseded();
            }
            let address = self.config.addresses[attempt % self.config.addresses.len()].clone();
            let began = Instant::now();
            let end = match ClientOptions::new(&self.config, &address, self.session.terms()) {
                Ok(options) => self.session.run(options, &self.gate).await,
                Err(loss) => SessionEnd::Lost(loss),
            };
            let loss = match end {
                SessionEnd::Closed => return LinkState::Closed,
                SessionEnd::Reconnect => continue,
                SessionEnd::Failed(error) => return LinkState::Failed(error),
                SessionEnd::Superseded => return self.superseded(),
                SessionEnd::Unconfirmed => {
                    self.wait_for_owner().await;
                    continue;
                }
                SessionEnd::Lost(loss) => loss,
            };
            let lasted = began.elapsed();
            if let Some(evidence) = self.taken_over(loss.kind, lasted) {
                let client_id = self.config.client_id.clone();
                return LinkState::Failed(MqttError::TakenOver { client_id, evidence });
            }
            if lasted >= STABLE_AFTER {
                self.backoff.reset();
                self.is_paced = false;
            }
            self.is_paced |= loss.kind == EndKind::Refused;
            let mut delay = self.backoff.next_delay(self.random.next_u64());
            if self.is_paced {
                delay = delay.max(CONNECT_INTERVAL.saturating_sub(lasted));
            }
            let mut reason = format!("{address}: {}", loss.reason);
            if let Some(pause) = self.watch.pause() {
                // Jitter keeps two clients from reconnecting at the same time.
                delay = pause + delay;
                reason = format!("{reason}, repeatedly: {}", self.advice());
            }
            self.status.set(LinkState::Disconnected { reason });
            tokio::time::sleep(delay).await;
        }
        LinkState::Closed
    }

    /// Returns evidence that the connection ended because another client took over the client id.
    fn taken_over(&mut self, kind: EndKind, lasted: Duration) -> Option<TakeoverEvidence> {
        // If there is a permit, it alone decides ownership.
        if self.gate.has_permit() {
            return None;
        }
        let is_reported = self.watch.ended(kind, lasted, Instant::now());
        let is_closed = matches!(kind, EndKind::TakenOver | EndKind::Silent | EndKind::Objection);
        let successor = self.config.successor.as_ref().filter(|_| is_closed);
        let seen = successor.and_then(|successor| may_block(|| successor(&self.config.client_id)));
        seen.map(TakeoverEvidence::LocalProcess).or(is_reported.then_some(TakeoverEvidence::Reported))
    }

    /// Returns advice for connections that the broker closes without a reason.
    fn advice(&self) -> String {
        format!(
            "if another client uses the client id `{}`, such as a run of this name on another machine, stop one of \
             them or choose another name; otherwise see the broker's log",
            self.config.client_id
        )
    }

    /// Polls the permit until it is granted or denied.
    async fn is_permitted(&mut self) -> bool {
        loop {
            match self.gate.ask().await {
                Permission::Granted => return true,
                Permission::Denied => return false,
                Permission::Unknown => self.wait_for_owner().await,
            }
        }
    }

    /// Backs off after an inconclusive ownership check.
    async fn wait_for_owner(&mut self) {
        self.status.set(LinkState::Disconnected { reason: WAITING_FOR_OWNER.to_owned() });
        let delay = self.backoff.next_delay(self.random.next_u64());
        tokio::time::sleep(delay).await;
    }

    fn superseded(&self) -> LinkState {
        LinkState::Failed(MqttError::Superseded { client_id: self.config.client_id.clone() })
    }

    fn connect_timed_out(&self) -> MqttError {
        let reason = match self.status.get() {
            LinkState::Disconnected { reason } => reason,
            _ => "no answer".to_owned(),
        };
        MqttError::ConnectTimeout {
            broker: broker_text(&self.config.addresses),
            after: self.config.connect_timeout.unwrap_or_default(),
            reason,
        }
    }
}

impl<S: Session> Drop for ConnectionLoop<S> {
    fn drop(&mut self) {
        // Set the final state after an abort or panic. This has no effect if it is already set.
        let end = if thread::panicking() {
            LinkState::Failed(MqttError::Thread("it panicked".into()))
        } else {
            LinkState::Closed
        };
        // A callback that panics again must not end the process.
        _ = catch_unwind(AssertUnwindSafe(|| {
            self.status.set(end);
            self.session.ended();
        }));
    }
}

/// Drives a connection and its `requests` in one task, so that callbacks never run concurrently or after the connection
/// ends.
pub(crate) async fn drive_with(
    hold: impl Future<Output = SessionEnd>,
    requests: impl Future<Output = ()>,
) -> SessionEnd {
    let requests = async {
        requests.await;
        // The last requests may not be written yet.
        std::future::pending().await
    };
    tokio::select! {
        biased;
        end = requests => end,
        end = hold => end,
    }
}

/// Completes if the first connection times out. Never completes once a connection has succeeded.
async fn first_connection_overdue(status: &LinkWatch, timeout: Option<Duration>) {
    if let Some(timeout) = timeout {
        tokio::time::sleep(timeout).await;
        if status.connections() == 0 {
            return;
        }
    }
    std::future::pending().await
}
