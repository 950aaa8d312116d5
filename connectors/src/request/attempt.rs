//! One request from leaving the queue to its end, and what a kind of connector has to do for it.

use super::RequestError;
use crate::error::TransportError;
use bytes::Bytes;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;

/// What a server has said of a key.
pub(crate) type KeyAnswer = Result<Bytes, RequestError>;

/// A server that has something under keys.
pub(crate) trait KeyServer: Send + Sync + 'static {
    /// Carries one request at a time.
    type Connection: Send + 'static;

    /// Connects and logs in.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, TransportError>> + Send;

    /// Asks for a key. After an error the connection is not used again.
    fn ask(
        &self,
        connection: &mut Self::Connection,
        key: &str,
    ) -> impl Future<Output = Result<KeyAnswer, TransportError>> + Send;
}

pub(super) enum AttemptEnd<C> {
    Answered(C, KeyAnswer),
    /// No connection could be made.
    Unconnected(TransportError),
    /// No complete answer came over a new connection.
    Broken(TransportError),
    Late,
}

pub(super) async fn attempt<S: KeyServer>(
    server: Arc<S>,
    kept: Option<S::Connection>,
    key: String,
    timeout: Duration,
) -> AttemptEnd<S::Connection> {
    let exchange = async {
        // A server may have closed an idle connection: that is nobody's failure.
        if let Some(mut connection) = kept
            && let Ok(answer) = server.ask(&mut connection, &key).await
        {
            return AttemptEnd::Answered(connection, answer);
        }
        let mut connection = match server.connect().await {
            Ok(connection) => connection,
            Err(why) => return AttemptEnd::Unconnected(why),
        };
        match server.ask(&mut connection, &key).await {
            Ok(answer) => AttemptEnd::Answered(connection, answer),
            Err(why) => AttemptEnd::Broken(why),
        }
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or(AttemptEnd::Late)
}

/// The JSON object in an answer, without what is blank around it.
pub(crate) fn json_object(answer: &[u8]) -> KeyAnswer {
    let text = answer.strip_prefix("\u{feff}".as_bytes()).unwrap_or(answer);
    match serde_json::from_slice::<&RawValue>(text).map(RawValue::get) {
        // A copy, so that an answer in a cache does not hold on to the buffer of a connection.
        Ok(json) if json.starts_with('{') => Ok(Bytes::copy_from_slice(json.as_bytes())),
        Ok("null") => Err(RequestError::NotFound),
        Ok(_) => Err(RequestError::Failed("the response is not a JSON object".into())),
        Err(error) => Err(RequestError::Failed(format!("the response is not JSON: {error}"))),
    }
}
