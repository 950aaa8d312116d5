//! The errors of connectors. The type of an error determines how it is handled:
//!
//! | type | raised when | handling |
//! |---|---|---|
//! | [`ConfigError`], [`ConnectorUrlError`] | planning, before any I/O | the program is rejected |
//! | [`AccessError`] | checking resources against the access policy | the program is rejected |
//! | [`OpenError`], [`ReadError`] | opening an endpoint, reading a file | the pipeline stops |
//! | `TransportError` (internal) | connecting, or during a request | retried; reported as a disconnected state |
//! | [`ConnectionError`] | a connection has failed permanently | the pipeline stops; the variant selects the exit code |
//! | [`RequestError`](crate::request::RequestError) | an `.enrich` request | that record has no answer |
//! | [`TopicError`](crate::mqtt::TopicError), [`SendError`](crate::mqtt::SendError) | building or sending an output | dead letter |

use crate::access::AccessError;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The parameters of a connector, or of one of its uses, are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A parameter has the wrong type or is out of range.
    #[error("connector {connector}: parameter {name} must be {expected}")]
    Parameter { connector: Arc<str>, name: String, expected: String },
    /// A parameter is missing, has an invalid value, or contradicts another.
    #[error("connector {connector}: {reason}")]
    Invalid { connector: Arc<str>, reason: String },
    /// The kind of connector does not support this use, whatever its parameters.
    #[error("connector {connector}: {reason}")]
    Unsupported { connector: Arc<str>, reason: String },
    #[error("port {port}: two connectors use it with different hosts or tokens, or other cors_origins")]
    PortConflict { port: u16 },
    #[error(".alert: {0}")]
    WebhookUrl(UrlError),
    #[error(".alert: {0}")]
    Webhook(String),
}

/// A URL given in place of a connector declaration cannot be converted to parameters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectorUrlError {
    /// The kind takes no address.
    #[error("nothing may follow {scheme}:")]
    UnexpectedAddress { scheme: String },
    #[error("a file needs a path")]
    MissingPath,
    #[error("it needs a port from 1 to 65535, as in tcp://localhost:9000")]
    MissingPort,
    #[error(transparent)]
    Broker(#[from] AddressError),
    #[error(transparent)]
    Server(#[from] ServerUrlError),
}

/// An invalid HTTP URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` cannot be used: {why}")]
pub struct UrlError {
    pub(crate) text: String,
    pub why: &'static str,
}

/// The URL of a database is malformed. The message never quotes the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServerUrlError {
    #[error("the url needs the name or IP address of one host")]
    Host,
    #[error("the port of the url is not a number from 1 to 65535")]
    Port,
    #[error("in URL components, encode / as %2F, ? as %3F and @ as %40, or use the password parameter")]
    UnescapedDelimiter,
    #[error("%XX in the url is not UTF-8; write % as %25")]
    Encoding,
    #[error("PostgreSQL is the only supported database: the url must begin with postgres://")]
    UnsupportedDatabase,
}

/// A source, sink or request client cannot be opened. An unreachable server is not such an error: it is retried.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot write {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
    #[error("cannot listen on {address}: {error}")]
    Listen { address: String, error: io::Error },
    #[error("cannot start a thread: {0}")]
    Spawn(io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
}

/// A file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {error}", path.display())]
pub struct ReadError {
    pub path: PathBuf,
    pub error: io::Error,
}

/// An abandoned broker session cannot be removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("connector {connector}: {error}")]
    NotAllowed { connector: Arc<str>, error: AccessError },
    #[error(transparent)]
    Connection(#[from] ConnectionError),
}

/// One attempt to connect, to exchange a request or to fetch a table has failed. The connection is discarded, and a later
/// attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// The host resolves only to addresses that the access policy forbids.
    #[error(transparent)]
    NotAllowed(#[from] AccessError),
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    File(#[from] ReadError),
    #[error("the server has closed the connection")]
    Closed,
    #[error("no {awaited} within {} ms", limit.as_millis())]
    Timeout { awaited: &'static str, limit: Duration },
    #[error(transparent)]
    Certificates(#[from] TlsError),
    /// The TLS handshake has failed, or TLS is not available.
    #[error("{0}")]
    Handshake(String),
    /// The unencrypted fallback after a failed TLS handshake has failed, too.
    #[error("{error} (tried unencrypted, after {tls})")]
    Fallback { error: Box<TransportError>, tls: Box<TransportError> },
    /// The HTTP exchange has failed. The message includes the cause, which hyper's own omits.
    #[error("{}", with_cause(.0))]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    HttpRequest(#[from] hyper::http::Error),
    /// The server has not seen the request.
    #[error(transparent)]
    NotSent(Arc<TransportError>),
    #[error("proxy {proxy}: {error}")]
    Proxy { proxy: String, error: Box<TransportError> },
    #[error("it refused a tunnel to {to} with {status}; check that it allows and can reach that server")]
    TunnelRefused { to: String, status: hyper::StatusCode },
    #[error("{error}; to let the proxy resolve {host}, list that name in --allow-hosts")]
    UnlistedName { host: String, error: Box<TransportError> },
    /// The server has rejected the login or the request.
    #[error("{0}")]
    Rejected(String),
    /// The server is busy and sent a retry delay.
    #[error("the server answered {status} and asks to retry after {} s", after.as_secs())]
    Throttled { status: hyper::StatusCode, after: Duration },
    #[error("the response is larger than {} MiB", limit_bytes >> 20)]
    TooLarge { limit_bytes: usize },
}

pub(crate) fn with_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// A host name cannot be resolved. All connections that wait for the same lookup get a clone.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LookupError {
    #[error(transparent)]
    Resolver(Arc<io::Error>),
    /// The resolver thread has ended without a result.
    #[error("the DNS lookup of {host} failed")]
    Aborted { host: String },
}

/// A permanent connection failure, with a message for the user. It is not retried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ConnectionError {
    /// Another client has connected with the same client id.
    #[error("{0}")]
    TakenOver(String),
    /// The cluster has assigned the client id to a newer owner.
    #[error("{0}")]
    Superseded(String),
    /// The first connection timed out.
    #[error("{0}")]
    Unreachable(String),
    /// The configuration is invalid.
    #[error("{0}")]
    Unusable(String),
    #[error("{0}")]
    Failed(String),
}

/// An invalid broker address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("broker address `{text}`: {why}")]
pub struct AddressError {
    text: String,
    why: &'static str,
}

impl AddressError {
    pub(crate) fn new(text: &str, why: &'static str) -> Self {
        Self { text: text.to_owned(), why }
    }
}

/// Certificates or keys cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("cannot read {}: {why}", path.display())]
    Unreadable { path: PathBuf, why: String },
    /// The file lacks the expected PEM section.
    #[error("{} has no {what} in PEM form", path.display())]
    Lacks { path: PathBuf, what: &'static str },
    /// The file's content is invalid.
    #[error("{} cannot be used: {why}", path.display())]
    Unusable { path: PathBuf, why: String },
    /// The system has no trusted certificates.
    #[error("this machine has no trusted root certificates{0}; install them or set SSL_CERT_FILE")]
    NoTrustedRoots(String),
}
