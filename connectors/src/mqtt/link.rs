//! The life of a connection: connect, hold, reconnect for ever, as one task.
//!
//! A [`Session`] does what its end is for during one connection; this file does the rest. Each
//! connection gets a fresh client. A [`PermitCheck`] stands before each connection, and before its use.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::config::{Address, MqttConfig};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::permit::{Permission, PermitCheck, WAITING_FOR_OWNER};
use super::status::{LinkState, LinkWatch, MqttError};
use super::takeover::{EndKind, TakeoverEvidence, TakeoverWatch};
use crate::backoff::Backoff;
use crate::io_threads::{ConnectionTask, may_block};
use crate::random::SplitMix64;

/// A connection that held this long ends the series of attempts.
const HELD: Duration = Duration::from_secs(2);

/// From one CONNECT to the next, once a broker has not accepted one: AWS IoT Core takes one a second from a client id.
const CONNECT_INTERVAL: Duration = Duration::from_millis(1100);

/// What a connection asks of the broker's session.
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
    /// As asked for.
    Closed,
    /// It is to be made again at once: nothing is wrong.
    Again,
    /// The broker had accepted it, and the permit was denied.
    Superseded,
    /// The broker had accepted it, and nobody could tell whether it may be used.
    Unconfirmed,
    /// The broker lacks something that this end cannot do without.
    Failed(MqttError),
    /// Otherwise.
    Lost(ConnectionLoss),
}

/// What is done during one connection.
pub(crate) trait Session: Send + 'static {
    /// Connects with these options, passes the gate and holds the connection until it ends.
    fn run(&mut self, options: ClientOptions, gate: &PermitCheck) -> impl Future<Output = SessionEnd> + Send;
    /// The terms to connect under.
    fn terms(&self) -> SessionTerms;
    /// The connection ended for good; wakes whoever waits.
    fn ended(&mut self);
}

/// A running connection.
pub(crate) struct Link {
    pub(crate) status: Arc<LinkWatch>,
    task: ConnectionTask,
}

impl Link {
    /// Begins to connect.
    pub(crate) fn start(config: MqttConfig, status: Arc<LinkWatch>, session: impl Session) -> Result<Self, MqttError> {
        if config.addresses.is_empty() {
            return Err(MqttError::Config("no broker address; set host or url".into()));
        }
        if config.client_id.is_empty() {
            return Err(MqttError::Config("the client id is empty".into()));
        }
        if config.addresses.iter().any(|address| address.secure) {
            // What cannot work now is said now; later it may be a renewal that is under way.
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

    /// Waits for the end that was asked for, then cuts the connection; returns when it is gone.
    pub(crate) fn finish(&self, deadline: Instant) -> LinkState {
        self.status.wait(deadline, LinkState::is_final);
        self.task.cut();
        self.status.set(LinkState::Closed);
        self.status.get()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.finish(Instant::now());
    }
}

/// The addresses as one text.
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
    /// The broker has not accepted a connection since the last one that held.
    is_paced: bool,
}

impl<S: Session> ConnectionLoop<S> {
    async fn run(mut self) {
        let status = self.status.clone();
        let timeout = self.config.connect_timeout;
        let end = tokio::select! {
            end = self.reconnect_for_ever() => end,
            // Cancels the poll, which is right here only: nothing of this connection goes on.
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
                SessionEnd::Again => continue,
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
            if lasted >= HELD {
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
                // The jitter keeps two clients from being back at the same time.
                delay = pause + delay;
                reason = format!("{reason}, repeatedly: {}", self.advice());
            }
            self.status.set(LinkState::Disconnected { reason });
            tokio::time::sleep(delay).await;
        }
        LinkState::Closed
    }

    /// What says that the client id is another's now, after the end of a connection.
    fn taken_over(&mut self, kind: EndKind, lasted: Duration) -> Option<TakeoverEvidence> {
        // It is the permit's to say, if there is one.
        if self.gate.has_permit() {
            return None;
        }
        let is_told = self.watch.ended(kind, lasted, Instant::now());
        let is_closed = matches!(kind, EndKind::TakenOver | EndKind::Silent | EndKind::Objection);
        let successor = self.config.successor.as_ref().filter(|_| is_closed);
        let seen = successor.and_then(|successor| may_block(|| successor(&self.config.client_id)));
        seen.map(TakeoverEvidence::Seen).or(is_told.then_some(TakeoverEvidence::Told))
    }

    /// What may be behind connections that are closed without a reason.
    fn advice(&self) -> String {
        format!(
            "if another client uses the client id `{}`, such as a run of this name on another machine, stop one of \
             them or choose another name; otherwise see the broker's log",
            self.config.client_id
        )
    }

    /// Asks until there is an answer.
    async fn is_permitted(&mut self) -> bool {
        loop {
            match self.gate.ask().await {
                Permission::Granted => return true,
                Permission::Denied => return false,
                Permission::Unknown => self.wait_for_owner().await,
            }
        }
    }

    /// Nobody could tell whose the client id is: a while until the next question.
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
        // Without effect if the end was set. It was not if the connection was cut, or if something panicked.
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

/// Holds a connection while its `requests` are made, by the same task: no callback comes after its end, or beside another.
pub(crate) async fn hold_with(
    hold: impl Future<Output = SessionEnd>,
    requests: impl Future<Output = ()>,
) -> SessionEnd {
    let requests = async {
        requests.await;
        // What was asked for last may still be on its way.
        std::future::pending().await
    };
    tokio::select! {
        biased;
        end = requests => end,
        end = hold => end,
    }
}

/// Completes when the first connection is overdue, never once there was one.
async fn first_connection_overdue(status: &LinkWatch, timeout: Option<Duration>) {
    if let Some(timeout) = timeout {
        tokio::time::sleep(timeout).await;
        if status.connections() == 0 {
            return;
        }
    }
    std::future::pending().await
}
