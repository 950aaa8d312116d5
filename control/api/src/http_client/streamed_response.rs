//! Long-lived responses that are read chunk by chunk.
//!
//! Each has a dedicated connection, which closes when the response is dropped.

use super::{BODY_LIMIT_BYTES, HttpClient, HttpConnection, HttpError, HttpResponse, ServerUrl, build};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, StatusCode};
use std::time::Duration;
use tokio::time::timeout;

/// A response with a streaming body.
pub struct StreamedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    url: String,
    body: Incoming,
    /// Keeps the connection open.
    _sender: HttpConnection,
}

impl HttpClient {
    /// Sends a GET request. `head_timeout` applies to the response head; the body has no time limit.
    pub async fn follow(
        &self,
        base_url: &str,
        path_and_query: &str,
        headers: &[(&str, &str)],
        head_timeout: Duration,
    ) -> Result<StreamedResponse, HttpError> {
        let url = format!("{}{path_and_query}", base_url.trim_end_matches('/'));
        let not_sent = |reason: String| HttpError::NotSent { url: url.clone(), reason };
        let unknown = |reason: String| HttpError::Unknown { url: url.clone(), reason };
        let target = ServerUrl::parse(base_url).map_err(not_sent)?;
        let request = build(&target, Method::GET, path_and_query, headers, Bytes::new()).map_err(not_sent)?;
        let connecting = timeout(head_timeout.min(self.connect_timeout), self.establish(&target));
        let connected = connecting.await.unwrap_or_else(|_| Err("no connection in time".into()));
        let mut sender = connected.map_err(not_sent)?;
        let response = timeout(head_timeout, sender.requests.send_request(request)).await;
        let response = response.map_err(|_| unknown("no response in time".into()))?;
        let (head, body) = response.map_err(|error| unknown(sender.reason(&error)))?.into_parts();
        Ok(StreamedResponse { status: head.status, headers: head.headers, url, body, _sender: sender })
    }
}

impl StreamedResponse {
    /// Returns the next chunk, or `None` at the end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        while let Some(frame) = self.body.frame().await {
            let frame =
                frame.map_err(|error| HttpError::Unknown { url: self.url.clone(), reason: error.to_string() })?;
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// Reads a finite body to its end.
    pub async fn whole(self) -> Result<HttpResponse, HttpError> {
        let body = Limited::new(self.body, BODY_LIMIT_BYTES).collect().await;
        let unreadable =
            |error| HttpError::Unknown { url: self.url, reason: format!("cannot read the response: {error}") };
        Ok(HttpResponse { status: self.status, headers: self.headers, body: body.map_err(unreadable)?.to_bytes() })
    }
}
