//! Concurrent key lookups at a server.
//!
//! ```text
//!  ConnectorKind ── requests ──> RequestSetup ── open ──> RequestClient ── look_up(key) ──> Reply
//! ```
//! Invariant: every request gets exactly one reply, unless its client is dropped before. Replies come in any order.

pub(crate) mod attempt;
pub(crate) mod queue;

use crate::access::Resource;
use crate::error::{ConfigError, OpenError};
use crate::failure_log::TroubleHook;
use crate::settings::ConnectorSettings;
use bytes::Bytes;
use std::fmt::Debug;
use std::time::Duration;

/// The maximum size of a response.
pub const RESPONSE_LIMIT_BYTES: usize = 1024 * 1024;

/// What becomes of a request while its server is unavailable, or denies access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnOutage {
    Wait,
    Fail,
}

/// The configuration of an `.enrich` client.
pub trait RequestSetup: Debug + Send {
    /// Returns the server, without secrets, for log messages.
    fn describe(&self) -> String;

    /// Returns the files and servers that it will use, for the access policy.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Opens the client without waiting for a server. `timeout` starts when a request leaves the queue.
    fn open(
        self: Box<Self>,
        timeout: Duration,
        on_outage: OnOutage,
        trouble: TroubleHook,
    ) -> Result<Box<dyn RequestClient>, OpenError>;
}

/// Looks up keys at a server. Dropping it cancels all requests.
pub trait RequestClient: Send + Sync {
    /// Queues a request without blocking; the caller limits the number of open requests. `reply` runs on a shared I/O
    /// thread and must not block.
    fn look_up(&self, key: String, reply: Box<dyn FnOnce(Reply) + Send>);
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// One JSON object.
    pub result: Result<Bytes, RequestError>,
    /// The time since the request left the queue, or its time in the queue if it timed out there.
    pub took: Duration,
}

/// Why a request returned no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The key does not exist.
    #[error("the server has no entry for this key")]
    NotFound,
    #[error("the server has not answered in time")]
    Timeout,
    /// The connection failed, or the server cannot answer at the moment.
    #[error("{reason}")]
    Unavailable { reason: String, retry_after: Option<Duration> },
    /// The server does not admit this client.
    #[error("{0}")]
    Denied(String),
    /// The response was an error or invalid.
    #[error("{0}")]
    Failed(String),
}

impl RequestError {
    pub(crate) fn unavailable(reason: impl ToString) -> RequestError {
        RequestError::Unavailable { reason: reason.to_string(), retry_after: None }
    }
}

/// Returns the configured or default `concurrency`.
pub(crate) fn concurrency(settings: &ConnectorSettings) -> Result<usize, ConfigError> {
    let default = || settings.declaration.parameter("concurrency")?.default.parse().ok();
    let given = settings.integer("concurrency")?.and_then(|count| usize::try_from(count).ok());
    Ok(given.or_else(default).expect("kinds with key lookups declare a default"))
}
