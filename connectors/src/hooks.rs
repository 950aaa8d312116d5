//! The callbacks through which sources and sinks report, and the states that they report.

use crate::error::{ConnectionError, ReadError};
use crate::failure_log::TroubleHook;
use crate::message::Outcome;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::{fmt, io};

/// Source callbacks. None of them may wait for the source.
pub struct SourceHooks {
    /// Called when input is available or has ended. Must not block.
    pub wake: Arc<dyn Fn() + Send + Sync>,
    pub state: StateHook,
    /// Called when a text source cannot be read any further.
    pub failed: Box<dyn Fn(ReadError) + Send>,
    /// Called with the total of messages dropped so far because the buffer was full.
    pub lost: Box<dyn Fn(LostMessages) + Send + Sync>,
    pub notice: NoticeHook,
    pub incident: IncidentHook,
}

impl SourceHooks {
    /// Returns hooks that ignore all calls.
    pub fn silent() -> SourceHooks {
        SourceHooks {
            wake: Arc::new(|| {}),
            state: Box::new(|_| {}),
            failed: Box::new(drop),
            lost: Box::new(drop),
            notice: Arc::new(|_| {}),
            incident: Arc::new(drop),
        }
    }
}

/// The messages that a source has dropped because its buffer was full. Displayed as the count followed by the noun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostMessages {
    pub count: u64,
    /// What the protocol calls messages that can be lost, in the plural.
    pub noun: &'static str,
}

impl Default for LostMessages {
    fn default() -> LostMessages {
        LostMessages { count: 0, noun: "messages" }
    }
}

impl fmt::Display for LostMessages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.count, self.noun)
    }
}

/// Called with outputs that are confirmed or have failed permanently.
pub type OutcomeHook = Arc<dyn Fn(&[Outcome]) + Send + Sync>;

/// Makes the confirmed outputs of a sink durable. May block.
pub type SyncHook = Box<dyn Fn() -> io::Result<()> + Send + Sync>;

/// Sink callbacks. None of them may wait for the sink.
pub struct SinkHooks {
    pub outcomes: OutcomeHook,
    pub state: StateHook,
    pub trouble: TroubleHook,
    pub notice: NoticeHook,
    pub incident: IncidentHook,
}

/// Something that does not stop a source or sink, but that `rarog status` shows as a warning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Incident {
    /// Input has, or may have, been deleted before it was read.
    InputGap(String),
    /// The server has lost outputs that it had confirmed.
    LostOutputs(String),
    /// It works without something that it normally uses, until [`Incident::Recovered`].
    Impaired(String),
    Recovered,
    /// The clock of a device has jumped.
    ClockJump(String),
    /// A sink has refused all of its latest outputs, until [`Incident::Accepting`].
    Refusing(String),
    Accepting,
    /// A total waits for a device whose clock is behind.
    LaggingKey(String),
}

/// May block.
pub type IncidentHook = Arc<dyn Fn(Incident) + Send + Sync>;

/// The state of a source's or sink's connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionState {
    /// The first connection is not yet established.
    Connecting,
    Connected,
    /// Disconnected for this reason, and retrying.
    Disconnected(String),
    /// Closed on request.
    Closed,
    /// Failed permanently.
    Failed(ConnectionError),
}

impl ConnectionState {
    /// Returns whether the state can no longer change.
    pub fn is_final(&self) -> bool {
        matches!(self, ConnectionState::Closed | ConnectionState::Failed(_))
    }
}

/// Called once for each requested feature that a server does not provide. May block.
pub type NoticeHook = Arc<dyn Fn(&str) + Send + Sync>;

/// Called with each new state of a connection, never concurrently.
pub type StateHook = Box<dyn Fn(&ConnectionState) + Send + Sync>;
