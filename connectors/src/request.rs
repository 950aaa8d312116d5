//! Requests: a server is asked for what it has under a key, for many keys at once.
//!
//! ```text
//!  ConnectorKind ── requests ──> RequestSetup ── open ──> RequestClient ── ask(key) ──> Reply
//! ```
//! Invariant: every request gets exactly one reply, unless its client is dropped before. Replies come in any order.

pub(crate) mod attempt;
pub(crate) mod queue;

use crate::access::Resource;
use crate::declaration::{Parameter, SettingType};
use crate::error::{ConfigError, OpenError};
use crate::failure_log::TroubleHook;
use crate::settings::ConnectorSettings;
use bytes::Bytes;
use std::fmt::Debug;
use std::time::Duration;

/// The largest answer to a request.
pub const ANSWER_LIMIT_BYTES: usize = 1024 * 1024;

/// How to open a client.
pub trait RequestSetup: Debug + Send {
    /// Whom it asks, for people; without secrets.
    fn describe(&self) -> String;

    /// All that it uses of the machine and the network when it is open.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Opens it; does not wait for a server. `timeout` counts from when a request leaves the queue.
    fn open(self: Box<Self>, timeout: Duration, trouble: TroubleHook) -> Result<Box<dyn RequestClient>, OpenError>;
}

/// Asks a server. Dropping it cancels all requests.
pub trait RequestClient: Send + Sync {
    /// Queues a request and never blocks: the caller bounds how many are open. `reply` is called on a thread that connections
    /// share, and must not block.
    fn ask(&self, key: String, reply: Box<dyn FnOnce(Reply) + Send>);
}

/// What became of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// One JSON object.
    pub result: Result<Bytes, RequestError>,
    /// The time since it left the queue; for one that timed out there, the time in it.
    pub took: Duration,
}

/// Why a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The server has nothing under this key.
    #[error("the server has nothing under this key")]
    NotFound,
    /// The server has not answered in time.
    #[error("the server has not answered in time")]
    Timeout,
    /// Something else, in words.
    #[error("{0}")]
    Failed(String),
}

/// The parameter `concurrency` of a kind.
pub(crate) const fn concurrency_parameter(default: &'static str) -> Parameter {
    Parameter {
        name: "concurrency",
        takes: SettingType::Integer { least: 1, most: 1024 },
        default,
        description: "`.enrich`: requests under way at a time, each over a connection of its own.",
    }
}

/// Its value.
pub(crate) fn concurrency(settings: &ConnectorSettings) -> Result<usize, ConfigError> {
    let default = || settings.declaration.parameter("concurrency")?.default.parse().ok();
    let given = settings.integer("concurrency")?.and_then(|count| usize::try_from(count).ok());
    Ok(given.or_else(default).expect("kinds that can be asked declare a default"))
}
