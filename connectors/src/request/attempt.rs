//! A single lookup attempt, and the trait that connectors implement for it.

use super::RequestError;
use crate::error::TransportError;
use bytes::Bytes;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;

/// The server's result for a key.
pub(crate) type KeyAnswer = Result<Bytes, RequestError>;

/// A server that supports key lookups.
pub(crate) trait KeyServer: Send + Sync + 'static {
    /// Carries one request at a time.
    type Connection: Send + 'static;

    /// Connects and logs in.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, TransportError>> + Send;

    /// Looks up a key. After an error the connection is discarded.
    fn look_up(
        &self,
        connection: &mut Self::Connection,
        key: &str,
    ) -> impl Future<Output = Result<KeyAnswer, TransportError>> + Send;
}

pub(super) enum AttemptEnd<C> {
    Answered(C, KeyAnswer),
    /// No connection could be made.
    Unconnected(TransportError),
    /// A new connection failed before the response was complete.
    Broken(TransportError),
    TimedOut,
}

pub(super) async fn attempt<S: KeyServer>(
    server: Arc<S>,
    kept: Option<S::Connection>,
    key: String,
    timeout: Duration,
) -> AttemptEnd<S::Connection> {
    let exchange = async {
        // The server may have closed an idle connection. Reconnect without counting a failure.
        if let Some(mut connection) = kept
            && let Ok(answer) = server.look_up(&mut connection, &key).await
        {
            return AttemptEnd::Answered(connection, answer);
        }
        let mut connection = match server.connect().await {
            Ok(connection) => connection,
            Err(reason) => return AttemptEnd::Unconnected(reason),
        };
        match server.look_up(&mut connection, &key).await {
            Ok(answer) => AttemptEnd::Answered(connection, answer),
            Err(reason @ TransportError::NotSent(_)) => AttemptEnd::Unconnected(reason),
            Err(reason) => AttemptEnd::Broken(reason),
        }
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or(AttemptEnd::TimedOut)
}

/// Validates that a response is a JSON object, and trims surrounding whitespace.
pub(crate) fn json_object(answer: &[u8]) -> KeyAnswer {
    let text = answer.strip_prefix("\u{feff}".as_bytes()).unwrap_or(answer);
    match serde_json::from_slice::<&RawValue>(text).map(RawValue::get) {
        // Copy, so that a cached response does not keep the connection's buffer alive.
        Ok(json) if json.starts_with('{') => Ok(Bytes::copy_from_slice(json.as_bytes())),
        Ok("null") => Err(RequestError::NotFound),
        Ok(_) => Err(RequestError::Failed("the response is not a JSON object".into())),
        Err(error) => Err(RequestError::Failed(format!("the response is not JSON: {error}"))),
    }
}
