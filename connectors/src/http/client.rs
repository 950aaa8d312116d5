//! Sends sequential requests over a keep-alive connection.
//!
//! Invariant: a connection is reused only after a complete response.

use super::config::HttpTarget;
use super::tls;
use crate::dial::dial;
use crate::error::TransportError;
use crate::message::OutputMetadata;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST, HeaderMap, HeaderName, RETRY_AFTER, USER_AGENT,
};
use hyper::http::request::Builder;
use hyper::rt::{Read, Write};
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, timeout_at};

/// The maximum response size to read. After a larger response the connection is dropped.
const RESPONSE_LIMIT_BYTES: usize = 64 * 1024;
/// The number of response characters quoted in messages.
const SHOWN_CHARS: usize = 200;
/// The header that carries an output's id.
pub(crate) const ID_HEADER: &str = crate::mqtt::ID_PROPERTY;

/// An HTTP/1.1 connection, which handles one request at a time.
pub(super) type HttpConnection = SendRequest<Full<Bytes>>;

/// The outcome of a request.
#[derive(Debug)]
pub(crate) enum PostOutcome {
    /// The server responded.
    Answered {
        status: u16,
        /// The `Retry-After` delay.
        retry_after: Option<Duration>,
        /// The start of the response body.
        text: String,
    },
    /// Connecting failed, so the server has not received the request.
    Unreachable(TransportError),
    /// The exchange failed. The server may have received the request.
    Broken(TransportError),
}

/// The contents of a request.
pub(crate) struct PostRequest<'r> {
    /// The path and query.
    pub uri: &'r str,
    pub body: Bytes,
    /// Omitted if empty.
    pub id: &'r str,
    pub metadata: &'r OutputMetadata,
}

/// A lazily opened connection to one target.
pub(crate) struct TargetConnection {
    target: Arc<HttpTarget>,
    connection: Option<HttpConnection>,
}

impl TargetConnection {
    pub(crate) fn new(target: Arc<HttpTarget>) -> TargetConnection {
        TargetConnection { target, connection: None }
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn send(&mut self, post: &PostRequest<'_>) -> PostOutcome {
        let deadline = Instant::now() + self.target.timeout;
        let limit = self.target.timeout;
        let late = |_| PostOutcome::Broken(TransportError::Timeout { awaited: "answer", limit });
        if let Some(kept) = self.connection.take() {
            let reply = timeout_at(deadline, self.exchange(kept, post)).await;
            // The server may close an idle connection just as it is reused. Reconnect without counting a failure.
            if !matches!(reply, Ok(PostOutcome::Broken(_))) {
                return reply.unwrap_or_else(late);
            }
        }
        let connected = timeout_at(deadline, connect(&self.target)).await;
        match connected.unwrap_or_else(|_| Err(TransportError::Timeout { awaited: "connection", limit })) {
            Ok(connection) => timeout_at(deadline, self.exchange(connection, post)).await.unwrap_or_else(late),
            Err(reason) => PostOutcome::Unreachable(reason),
        }
    }

    async fn exchange(&mut self, mut connection: HttpConnection, post: &PostRequest<'_>) -> PostOutcome {
        if let Err(error) = connection.ready().await {
            return PostOutcome::Broken(error.into());
        }
        let request = match self.request(post) {
            Ok(request) => request,
            Err(error) => return PostOutcome::Broken(error.into()),
        };
        let response = match connection.send_request(request).await {
            Ok(response) => response,
            Err(error) => return PostOutcome::Broken(error.into()),
        };
        let status = response.status().as_u16();
        let retry_after = retry_after(response.headers());
        let text = match Limited::new(response.into_body(), RESPONSE_LIMIT_BYTES).collect().await {
            Ok(answer) => {
                self.connection = Some(connection);
                String::from_utf8_lossy(&answer.to_bytes()).chars().take(SHOWN_CHARS).collect()
            }
            // Only the status matters, so ignore errors in the body.
            Err(_) => String::new(),
        };
        PostOutcome::Answered { status, retry_after, text }
    }

    fn request(&self, post: &PostRequest<'_>) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let mut request = Request::builder().uri(post.uri).header(CONTENT_TYPE, post.metadata.content_type);
        if !post.id.is_empty() {
            request = request.header(ID_HEADER, post.id);
        }
        // The library omits the length of an empty body, which some servers answer with 411.
        if post.body.is_empty() {
            request = request.header(CONTENT_LENGTH, 0);
        }
        let mut request = request_to(&self.target, request, post.body.clone())?;
        for (name, value) in &post.metadata.headers {
            request.headers_mut().insert(HeaderName::try_from(&**name)?, value.try_into()?);
        }
        Ok(request)
    }
}

/// Builds a request with the target's method and common headers.
pub(super) fn request_to(
    target: &HttpTarget,
    request: Builder,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
    let mut request = request
        .method(&*target.method)
        .header(HOST, target.url.authority())
        .header(USER_AGENT, concat!("rarog/", env!("CARGO_PKG_VERSION")));
    if let Some(token) = &target.token {
        request = request.header(AUTHORIZATION, format!("Bearer {token}"));
    }
    let mut request = request.body(Full::new(body))?;
    for (name, value) in &target.headers {
        request.headers_mut().insert(name.clone(), value.clone());
    }
    Ok(request)
}

/// Opens a connection to a target.
pub(super) async fn connect(target: &HttpTarget) -> Result<HttpConnection, TransportError> {
    let (host, port) = target.url.address();
    let stream = dial(host, port, &target.limit).await?;
    if !target.url.is_secure() {
        return http_handshake(TokioIo::new(stream)).await;
    }
    http_handshake(TokioIo::new(tls::connect(host, stream).await?)).await
}

/// Performs the HTTP handshake on an established stream.
pub(super) async fn http_handshake(
    stream: impl Read + Write + Unpin + Send + 'static,
) -> Result<HttpConnection, TransportError> {
    let (sender, connection) = handshake(stream).await?;
    // The task ends with the connection. Its errors are also reported to the request.
    tokio::spawn(async move { _ = connection.await });
    Ok(sender)
}

/// Formats a hyper error with its source, which its `Display` omits.
pub(crate) fn with_cause(error: &hyper::Error) -> String {
    let cause = std::error::Error::source(error);
    cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Parses `Retry-After`: either seconds, or a date relative to the server's `Date` header.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name)?.to_str().ok().map(str::trim);
    let asked = text(RETRY_AFTER)?;
    if let Ok(seconds) = asked.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = httpdate::parse_http_date(asked).ok()?;
    let now = text(DATE).and_then(|date| httpdate::parse_http_date(date).ok()).unwrap_or_else(SystemTime::now);
    Some(until.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_accepts_seconds_and_dates() {
        let asked = |after: &str, date: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, after.parse().expect("it can be sent"));
            headers.insert(DATE, date.parse().expect("it can be sent"));
            retry_after(&headers).map(|wait| wait.as_secs())
        };
        // A date in the past, so that using the local clock would yield no delay.
        let now = "Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(asked("20", now), Some(20));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:57 GMT", now), Some(20));
        assert_eq!(asked("Sunday, 06-Nov-94 08:49:57 GMT", now), Some(20));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:07 GMT", now), Some(0));
        assert_eq!((asked("soon", now), asked("", now)), (None, None));
        let until = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(3600));
        assert!(asked(&until, "?").is_some_and(|wait| (3000..=3600).contains(&wait)));
        assert_eq!(retry_after(&HeaderMap::new()), None);
    }
}
