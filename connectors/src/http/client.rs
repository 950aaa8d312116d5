//! The client of all outbound HTTP: hyper-util's pooled client, bound to one server. It follows no redirects.
//!
//! Invariant: a client has its own pool, so targets with different access rules or certificates share no connection.

use super::config::HttpTarget;
use super::pool::{IN_REQUEST, TargetConnector, WasUsed};
use super::proxy::Proxy;
use crate::error::{TransportError, with_cause};
use crate::tls;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER, TRANSFER_ENCODING};
use hyper::http::Extensions;
use hyper::{Request, Response};
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{Client, Error as PoolError};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

/// The idle time after which a connection is closed, because a router may have silently dropped it.
const MAX_IDLE: Duration = Duration::from_secs(60);
/// The limits on a body that is read only to keep its connection, or to quote it.
pub(super) const DRAIN_LIMIT_BYTES: usize = 64 * 1024;
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout after a body that did not end, so that such bodies do not occupy all connections.
const SHORT_DRAIN_TIMEOUT: Duration = Duration::from_millis(2);
const MAX_RESPONSE_HEADERS: usize = 1024;

/// Sends requests to one server.
pub struct HttpClient {
    pub(super) target: Arc<HttpTarget>,
    pooled: Client<TargetConnector, Full<Bytes>>,
    unpooled: Client<TargetConnector, Full<Bytes>>,
    last_body_stalled: Arc<AtomicBool>,
}

/// A request that got no complete response. The message omits the path and query, which may hold secrets.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ExchangeError(pub(crate) TransportError);

impl ExchangeError {
    pub fn may_have_been_sent(&self) -> bool {
        !matches!(self.0, TransportError::NotSent(_))
    }
}

impl HttpClient {
    /// Creates a client that opens up to `connections` connections on demand.
    pub fn new(target: HttpTarget, connections: usize) -> HttpClient {
        let target = Arc::new(target);
        let connector = TargetConnector { target: target.clone(), slots: Arc::new(Semaphore::new(connections)) };
        let mut builder = Client::builder(TokioExecutor::new());
        // Rejecting a response would repeat a request that has succeeded.
        builder
            .http1_max_headers(MAX_RESPONSE_HEADERS)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true);
        let pooled = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(MAX_IDLE).build(connector.clone());
        let unpooled = builder.pool_max_idle_per_host(0).build(connector);
        HttpClient { target, pooled, unpooled, last_body_stalled: Arc::default() }
    }

    /// Sends a request whose URI is an absolute URL of the target's server, and reads the response within its timeout.
    pub async fn exchange(
        &self,
        request: Request<Bytes>,
        limit_bytes: usize,
    ) -> Result<Response<Bytes>, ExchangeError> {
        let limit = self.target.timeout;
        let deadline = Instant::now() + limit;
        let (head, body) = self.send_in_time(request).await.map_err(ExchangeError)?.into_parts();
        let body = timeout_at(deadline, read_body(body, limit_bytes)).await;
        let body = body.unwrap_or(Err(TransportError::Timeout { awaited: "answer", limit }));
        Ok(Response::from_parts(head, body.map_err(ExchangeError)?))
    }

    /// Like [`Self::exchange`], but drops the body unread.
    pub async fn exchange_head(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ExchangeError> {
        Ok(self.send_in_time(request).await.map_err(ExchangeError)?.map(|_| Bytes::new()))
    }

    /// Like [`Self::send`], within the target's timeout.
    pub(super) async fn send_in_time(&self, request: Request<Bytes>) -> Result<Response<Incoming>, TransportError> {
        let limit = self.target.timeout;
        let mut connection = None;
        let sending = self.send_with(request, |attempt| connection = Some(capture_connection(attempt)));
        match timeout(limit, sending).await {
            Ok(result) => result,
            Err(_) if connection.is_some_and(|of| of.connection_metadata().is_some()) => {
                Err(TransportError::Timeout { awaited: "answer", limit })
            }
            Err(_) => {
                let awaited = if self.target.proxy.is_some() { "connection through the proxy" } else { "connection" };
                Err(TransportError::NotSent(TransportError::Timeout { awaited, limit }.into()))
            }
        }
    }

    /// Sends a request and waits for the head of the response.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, TransportError> {
        self.send_with(request, |_| {}).await
    }

    async fn send_with(
        &self,
        mut request: Request<Bytes>,
        mut on_attempt: impl FnMut(&mut Request<Bytes>),
    ) -> Result<Response<Incoming>, TransportError> {
        let proxy = self.target.forwarding_proxy();
        if let Some(proxy) = proxy {
            proxy.authorize(request.headers_mut());
        }
        let mut attempt = |client: &Client<TargetConnector, Full<Bytes>>, mut request| {
            on_attempt(&mut request);
            IN_REQUEST.scope((), client.request(request.map(Full::new)))
        };
        let mut result = attempt(&self.pooled, request.clone()).await;
        // The server may close an idle connection just as it is reused. That does not count as a failure.
        if result.as_ref().is_err_and(is_of_reused_connection) {
            result = attempt(&self.unpooled, request).await;
        }
        let response = result.map_err(|error| self.explain(&error))?;
        if let Some(WasUsed(was_used)) = response.extensions().get() {
            was_used.store(true, Relaxed);
        }
        match (proxy, Proxy::check_login(response.status())) {
            (Some(proxy), Err(error)) => Err(TransportError::NotSent(proxy.failure(error).into())),
            _ => Ok(response),
        }
    }

    fn explain(&self, error: &PoolError) -> TransportError {
        let cause = error.source().unwrap_or(error);
        if let Some(of_connector) = cause.downcast_ref::<Arc<TransportError>>() {
            return TransportError::NotSent(of_connector.clone());
        }
        match tls::failure(cause, self.target.tls_names) {
            // In TLS 1.3, a client learns only after the handshake that its certificate was rejected.
            Some(reason) => TransportError::NotSent(TransportError::Handshake(reason).into()),
            None => self
                .target
                .explain_close(cause)
                .unwrap_or_else(|| TransportError::Io(io::Error::other(with_cause(cause)))),
        }
    }

    /// Reads a body in the background to keep its connection, which is closed if the body is long or slow.
    pub(super) fn discard(&self, response: Response<Incoming>) {
        let is_delimited = response.size_hint().exact().is_some() || response.headers().contains_key(TRANSFER_ENCODING);
        if is_delimited && !response.is_end_stream() {
            let stalled = self.last_body_stalled.clone();
            let limit = if stalled.load(Relaxed) { SHORT_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
            let draining = timeout(limit, read_body(response.into_body(), DRAIN_LIMIT_BYTES));
            tokio::spawn(async move { stalled.store(draining.await.is_err(), Relaxed) });
        }
    }
}

fn is_of_reused_connection(error: &PoolError) -> bool {
    let Some(connection) = error.connect_info() else { return false };
    let mut extras = Extensions::new();
    connection.get_extras(&mut extras);
    extras.get().is_some_and(|WasUsed(was_used)| was_used.load(Relaxed))
}

pub(super) async fn read_body(mut body: Incoming, limit_bytes: usize) -> Result<Bytes, TransportError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > limit_bytes {
            return Err(TransportError::TooLarge { limit_bytes });
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}

/// Parses `Retry-After`: either seconds, or a date relative to the server's `Date` header.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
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
        let until = httpdate::fmt_http_date(SystemTime::now() + Duration::from_hours(1));
        assert!(asked(&until, "?").is_some_and(|wait| (3000..=3600).contains(&wait)));
        assert_eq!(retry_after(&HeaderMap::new()), None);
    }
}
