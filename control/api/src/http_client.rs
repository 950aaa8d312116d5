//! A small HTTP/1.1 client over [`Net`], with buffered bodies and connection pooling.
//!
//! It follows no redirects, and retries only requests that a closed pooled connection never sent. TLS handshakes are
//! expensive for both sides, so a TLS connection is pooled even if its handshake or response completes after the caller
//! has timed out. Otherwise, CPU-starved peers would spend their time on repeated handshakes.
//!
//! Invariant: [`HttpError::NotSent`] is returned only if the server cannot have seen the request. (The hyper-util
//! client distinguishes only connect errors, so a request that a closing connection never sent would count as possibly
//! seen.)

mod streamed_response;

pub use streamed_response::StreamedResponse;

use crate::seams::{BoxStream, Net, Pending};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use url::{Position, Url};

/// The default size limit of a response body; see [`HttpClient::with_body_limit`].
pub const BODY_LIMIT_BYTES: usize = 64 << 20;

/// The default time limit for the DNS lookup and the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long past the deadline a TLS connection waits for its response before it is dropped.
const LATE_MS: u64 = 5_000;

/// The maximum number of idle connections per server.
const IDLE_PER_SERVER: usize = 8;

/// The maximum number of servers with idle connections.
const IDLE_SERVERS: usize = 256;

/// The time after which an idle connection expires.
const IDLE_S: u64 = 20;

/// An established connection.
struct HttpConnection {
    requests: SendRequest<Full<Bytes>>,
    /// The error that closed the connection, if any. Later requests would otherwise see only a generic error.
    end: Arc<OnceLock<String>>,
}

impl HttpConnection {
    /// Returns the error message for a request that failed on this connection.
    fn reason(&self, error: &hyper::Error) -> String {
        self.end.get().cloned().unwrap_or_else(|| with_causes(error))
    }
}

/// Whether TLS is used, and `host:port`.
type ServerKey = (bool, String);

/// Sends requests to any server. Clones share their connections.
#[derive(Clone)]
pub struct HttpClient {
    net: Arc<dyn Net>,
    idle: Arc<Mutex<BTreeMap<ServerKey, Vec<IdleConnection>>>>,
    /// The handshake lock of each server.
    handshake_locks: Arc<Mutex<BTreeMap<ServerKey, Arc<HandshakeLock>>>>,
    body_limit_bytes: usize,
    connect_timeout: Duration,
}

/// Allows one TLS handshake per server at a time.
type HandshakeLock = tokio::sync::Mutex<()>;

/// A connection that waits for its next request.
struct IdleConnection {
    sender: HttpConnection,
    since: Instant,
}

/// A response with any status.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// A request that got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The server has not seen the request: it may be sent again.
    #[error("{url}: {reason}; the request was not sent")]
    NotSent { url: String, reason: String },
    /// The request was at least partly sent, and its outcome is unknown.
    #[error("{url}: {reason}; the outcome of the request is unknown")]
    Unknown { url: String, reason: String },
}

impl HttpError {
    /// Returns whether the server may have seen the request.
    pub fn may_have_been_sent(&self) -> bool {
        matches!(self, HttpError::Unknown { .. })
    }

    /// Returns the error message without the URL.
    pub fn reason(&self) -> &str {
        let (HttpError::NotSent { reason, .. } | HttpError::Unknown { reason, .. }) = self;
        reason
    }
}

/// Sends requests to servers outside the cluster.
pub trait ExternalHttp: std::fmt::Debug + Send + Sync {
    /// Sends a request to its absolute URL, and reads the whole response.
    fn send(&self, request: Request<Bytes>, timeout: Duration) -> Pending<'_, Result<Response<Bytes>, HttpError>>;
}

/// A request extension that tells [`ExternalHttp`] not to read the body of the response.
#[derive(Clone, Copy, Debug)]
pub struct SkipResponseBody;

/// A parsed base URL.
#[derive(Clone)]
pub struct ServerUrl {
    /// Whether TLS is used.
    secure: bool,
    /// `host:port`.
    pub authority: String,
    /// The path prefix, without a trailing slash.
    prefix: String,
}

impl HttpClient {
    pub fn new(net: Arc<dyn Net>) -> HttpClient {
        HttpClient {
            net,
            idle: Arc::default(),
            handshake_locks: Arc::default(),
            body_limit_bytes: BODY_LIMIT_BYTES,
            connect_timeout: CONNECT_TIMEOUT,
        }
    }

    /// See [`Net::certificate_seconds_left`].
    pub fn certificate_seconds_left(&self) -> Option<i64> {
        self.net.certificate_seconds_left()
    }

    /// Sets the size limit of response bodies.
    pub fn with_body_limit(mut self, bytes: usize) -> HttpClient {
        self.body_limit_bytes = bytes;
        self
    }

    /// Sets the time limit for connecting. The default suits peers in the same network.
    pub fn with_connect_timeout(mut self, timeout: Duration) -> HttpClient {
        self.connect_timeout = timeout;
        self
    }

    /// Sends a request and waits for the full response. `base_url` is `http[s]://host[:port][/prefix]`; `timeout`
    /// covers connecting, sending and receiving.
    pub async fn request(
        &self,
        base_url: &str,
        method: Method,
        path_and_query: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        timeout: Duration,
    ) -> Result<HttpResponse, HttpError> {
        let url = format!("{}{path_and_query}", base_url.trim_end_matches('/'));
        let not_sent = |reason: String| HttpError::NotSent { url: url.clone(), reason };
        let target = ServerUrl::parse(base_url).map_err(&not_sent)?;
        let mut request = build(&target, method, path_and_query, headers, body).map_err(&not_sent)?;
        let deadline = Instant::now() + timeout;
        loop {
            let (sender, is_fresh) = match self.take(&target) {
                Some(sender) => (sender, false),
                None => {
                    let connect_deadline = deadline.min(Instant::now() + self.connect_timeout);
                    let connecting = timeout_at(connect_deadline, self.connect(&target));
                    let sender = connecting.await.unwrap_or_else(|_| Err("no connection in time".into()));
                    (sender.map_err(&not_sent)?, true)
                }
            };
            // A connection that has just closed returns the request unsent.
            match timeout_at(deadline, self.exchange(&target, sender, request, deadline)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(ExchangeError::Unsent(_, reason))) if is_fresh => return Err(not_sent(reason)),
                Ok(Err(ExchangeError::Unsent(again, _))) => request = *again,
                Ok(Err(ExchangeError::Lost(reason))) => return Err(HttpError::Unknown { url, reason }),
                Err(_) => return Err(HttpError::Unknown { url, reason: "no response in time".into() }),
            }
        }
    }

    /// Opens a plain TCP connection, never TLS, for callers that only watch for it to close. The kernel accepts it
    /// while the server process exists, however busy that is.
    pub async fn open(&self, base_url: &str) -> Result<BoxStream, String> {
        let target = ServerUrl::parse(base_url)?;
        self.net.connect(&target.authority).await.map_err(|error| error.to_string())
    }

    /// Opens a connection and switches it to the protocol that the headers name. There is no time limit.
    pub async fn upgrade(&self, base_url: &str, path: &str, headers: &[(&str, &str)]) -> Result<BoxStream, String> {
        let target = ServerUrl::parse(base_url)?;
        let request = build(&target, Method::GET, path, headers, Bytes::new())?;
        let stream = target.connect(&*self.net).await.map_err(|error| error.to_string())?;
        let (mut requests, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| with_causes(&error))?;
        // The task ends on the upgrade, or when the sender is dropped.
        tokio::spawn(connection.with_upgrades());
        let response = requests.send_request(request).await.map_err(|error| with_causes(&error))?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(format!("it answered {}", response.status()));
        }
        let stream = hyper::upgrade::on(response).await.map_err(|error| with_causes(&error))?;
        Ok(Box::new(TokioIo::new(stream)))
    }

    async fn connect(&self, target: &ServerUrl) -> Result<HttpConnection, String> {
        if !target.secure {
            return self.establish(target).await;
        }
        let turn = self.handshake_lock(target).lock_owned().await;
        // A handshake whose caller timed out may have completed in the meantime.
        if let Some(sender) = self.take(target) {
            return Ok(sender);
        }
        let (here, waiting) = oneshot::channel();
        let client = self.clone();
        let target = target.clone();
        tokio::spawn(async move {
            let begun = timeout(client.connect_timeout, client.establish(&target)).await;
            let begun = begun.unwrap_or_else(|_| Err("no connection in time".into()));
            if let Err(Ok(sender)) = here.send(begun) {
                client.return_to_pool(&target, sender);
            }
            drop(turn);
        });
        waiting.await.unwrap_or_else(|_| Err("the connection was not made".into()))
    }

    fn handshake_lock(&self, target: &ServerUrl) -> Arc<HandshakeLock> {
        let mut handshake_locks = self.handshake_locks.lock();
        handshake_locks.retain(|_, turn| Arc::strong_count(turn) > 1);
        handshake_locks.entry(target.server()).or_default().clone()
    }

    async fn exchange(
        &self,
        target: &ServerUrl,
        mut sender: HttpConnection,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<HttpResponse, ExchangeError> {
        let client = self.clone();
        let of_sender = target.clone();
        let exchanging = async move {
            let result = exchange(&mut sender, request, client.body_limit_bytes).await;
            if result.is_ok() {
                client.return_to_pool(&of_sender, sender);
            }
            result
        };
        if !target.secure {
            return exchanging.await;
        }
        match tokio::spawn(timeout_at(deadline + Duration::from_millis(LATE_MS), exchanging)).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ExchangeError::Lost("no response in time".into())),
            Err(error) => Err(ExchangeError::Lost(error.to_string())),
        }
    }

    /// Opens a new connection and waits until it is ready.
    async fn establish(&self, target: &ServerUrl) -> Result<HttpConnection, String> {
        let stream = target.connect(&*self.net).await.map_err(|error| error.to_string())?;
        let (requests, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        let mut sender = HttpConnection { requests, end: Arc::default() };
        let end = sender.end.clone();
        // The task ends when the sender is dropped or the server closes the connection.
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection ended");
                // This is the only writer.
                _ = end.set(with_causes(&error));
            }
        });
        let ready = sender.requests.ready().await;
        ready.map_err(|error| sender.reason(&error))?;
        Ok(sender)
    }

    /// An idle connection that is not known to be closed.
    fn take(&self, target: &ServerUrl) -> Option<HttpConnection> {
        let mut idle = self.idle.lock();
        let connections = idle.get_mut(&target.server())?;
        while let Some(IdleConnection { sender, since }) = connections.pop() {
            if sender.requests.is_ready() && since.elapsed() < Duration::from_secs(IDLE_S) {
                return Some(sender);
            }
        }
        None
    }

    fn return_to_pool(&self, target: &ServerUrl, sender: HttpConnection) {
        if sender.requests.is_closed() {
            return;
        }
        let server = target.server();
        let mut idle = self.idle.lock();
        if idle.len() >= IDLE_SERVERS && !idle.contains_key(&server) {
            idle.clear();
        }
        let connections = idle.entry(server).or_default();
        if connections.len() < IDLE_PER_SERVER {
            connections.push(IdleConnection { sender, since: Instant::now() });
        }
    }
}

/// How an exchange failed.
enum ExchangeError {
    /// The request was not sent, and can be retried.
    Unsent(Box<Request<Full<Bytes>>>, String),
    /// The outcome is unknown.
    Lost(String),
}

async fn exchange(
    sender: &mut HttpConnection,
    request: Request<Full<Bytes>>,
    limit_bytes: usize,
) -> Result<HttpResponse, ExchangeError> {
    let response = match sender.requests.try_send_request(request).await {
        Ok(response) => response,
        Err(mut error) => {
            let reason = sender.reason(error.error());
            return Err(match error.take_message() {
                Some(request) => ExchangeError::Unsent(Box::new(request), reason),
                None => ExchangeError::Lost(reason),
            });
        }
    };
    let (head, body) = response.into_parts();
    let body = Limited::new(body, limit_bytes).collect().await;
    let body = body.map_err(|error| ExchangeError::Lost(format!("cannot read the response: {error}")))?.to_bytes();
    // The connection can be reused only after it has read the end of the body.
    if let Err(error) = sender.requests.ready().await {
        tracing::trace!(%error, "cannot reuse a connection");
    }
    Ok(HttpResponse { status: head.status, headers: head.headers, body })
}

/// Formats an error with its source chain, which hyper's message omits.
fn with_causes(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text += &format!(": {cause}");
        next = cause.source();
    }
    text
}

fn build(
    target: &ServerUrl,
    method: Method,
    path_and_query: &str,
    headers: &[(&str, &str)],
    body: Bytes,
) -> Result<Request<Full<Bytes>>, String> {
    let mut request = Request::builder().method(method).uri(format!("{}{path_and_query}", target.prefix));
    request = request.header(HOST, target.host());
    for (name, value) in headers {
        let name = HeaderName::try_from(*name).map_err(|_| format!("`{name}` is not a valid header name"))?;
        let value = HeaderValue::try_from(*value).map_err(|_| format!("the value of header {name} is invalid"))?;
        request = request.header(name, value);
    }
    request.body(Full::new(body)).map_err(|error| error.to_string())
}

impl ServerUrl {
    /// Parses a URL. The error describes the expected form.
    pub fn parse(base_url: &str) -> Result<ServerUrl, String> {
        let form = "a URL must have the form http://host:port or https://host:port";
        let url = Url::parse(base_url).map_err(|error| format!("{form}: {error}"))?;
        let (Some(host), Some(port), "http" | "https") = (url.host_str(), url.port_or_known_default(), url.scheme())
        else {
            return Err(form.into());
        };
        if url.authority().contains('@') {
            return Err(form.into());
        }
        let prefix = url[Position::BeforePath..Position::AfterQuery].trim_end_matches('/').to_owned();
        Ok(ServerUrl { secure: url.scheme() == "https", authority: format!("{host}:{port}"), prefix })
    }

    /// Connects to the server, with TLS if required.
    pub async fn connect(&self, net: &dyn Net) -> io::Result<BoxStream> {
        if self.secure { net.connect_secure(&self.authority).await } else { net.connect(&self.authority).await }
    }

    /// Returns the `Host` header. The default port is omitted, as request signatures expect.
    fn host(&self) -> &str {
        let usual = if self.secure { ":443" } else { ":80" };
        self.authority.strip_suffix(usual).unwrap_or(&self.authority)
    }

    fn server(&self) -> ServerKey {
        (self.secure, self.authority.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::Listener;
    use crate::seams::real::TcpNet;
    use rarog_testkit::assert_fails;
    use rarog_testkit::ports::free_port;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Starts a server that passes each connection to a handler.
    async fn serve<F, T>(on_connection: F) -> String
    where
        F: Fn(usize, tokio::net::TcpStream) -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(async move {
            let mut number = 0;
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(on_connection(number, stream));
                number += 1;
            }
        });
        format!("http://{address}")
    }

    /// Reads a request without a body. Returns `None` if the client has closed the connection.
    async fn read_head(stream: &mut tokio::net::TcpStream) -> Option<String> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        Some(String::from_utf8(head).expect("heads are ASCII"))
    }

    async fn get(client: &HttpClient, url: &str, path: &str) -> Result<HttpResponse, HttpError> {
        client.request(url, Method::GET, path, &[("x-api-key", "k")], Bytes::new(), TIMEOUT).await
    }

    /// A network on which connecting takes longer than the default limit.
    struct SlowNet;

    impl Net for SlowNet {
        fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
            Box::pin(async move {
                tokio::time::sleep(CONNECT_TIMEOUT * 11 / 10).await;
                TcpNet.connect(address).await
            })
        }

        fn connect_secure<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
            self.connect(address)
        }

        fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
            TcpNet.listen(address)
        }
    }

    #[tokio::test]
    async fn connect_timeout_is_configurable() {
        let url = serve(|_, mut stream| async move {
            read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("the client waits");
        });
        let url = url.await;
        let client = HttpClient::new(Arc::new(SlowNet)).with_connect_timeout(TIMEOUT);
        let secure = url.replace("http", "https");
        let (plain, secure) = tokio::join!(get(&client, &url, "/"), get(&client, &secure, "/"));
        assert_eq!([plain, secure].map(|response| response.expect("it connects").status), [StatusCode::NO_CONTENT; 2]);
    }

    #[test]
    fn invalid_ports_are_rejected() {
        for url in ["http://a:65536", "https://a:x", "http://[::1]:-1/p"] {
            assert!(ServerUrl::parse(url).is_err_and(|reason| reason.contains("invalid port")), "{url}");
        }
    }

    #[test]
    fn parses_urls() {
        for (url, secure, authority, prefix) in [
            ("http://a:1/", false, "a:1", ""),
            ("http://[::1]:9", false, "[::1]:9", ""),
            ("http://a", false, "a:80", ""),
            ("https://a/p/", true, "a:443", "/p"),
        ] {
            let target = ServerUrl::parse(url).expect(url);
            assert_eq!((target.secure, &*target.authority, &*target.prefix), (secure, authority, prefix), "{url}");
        }
        let host = |url| ServerUrl::parse(url).expect(url).host().to_owned();
        assert_eq!(
            [host("https://a"), host("https://a:443"), host("https://a:80"), host("http://a:80")],
            ["a", "a", "a:80", "a"]
        );
        for url in ["ftp://a", "http://"] {
            assert_fails(ServerUrl::parse(url), "a URL must have the form");
        }
    }

    #[tokio::test]
    async fn connections_are_reused() {
        let url = serve(|number, mut stream| async move {
            while let Some(head) = read_head(&mut stream).await {
                assert!(head.starts_with("GET /p/x?y=1 HTTP/1.1\r\n"), "{head}");
                assert!(head.contains("x-api-key: k\r\n"), "{head}");
                let response = format!("HTTP/1.1 201 Created\r\ncontent-length: 1\r\n\r\n{number}");
                stream.write_all(response.as_bytes()).await.expect("the client reads");
            }
        })
        .await;
        let client = HttpClient::new(Arc::new(TcpNet));
        for _ in 0..3 {
            let response = get(&client, &format!("{url}/p/"), "/x?y=1").await.expect("the request succeeds");
            assert_eq!((response.status, &response.body[..]), (StatusCode::CREATED, &b"0"[..]));
        }
    }

    #[tokio::test]
    async fn closed_idle_connection_is_replaced() {
        let url = serve(|_, mut stream| async move {
            if read_head(&mut stream).await.is_some() {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.expect("the client reads");
            }
        })
        .await;
        let client = HttpClient::new(Arc::new(TcpNet));
        for _ in 0..3 {
            get(&client, &url, "/").await.expect("the request succeeds");
            let deadline = Instant::now() + TIMEOUT;
            let closed = || client.idle.lock().values().flatten().all(|idle| idle.sender.requests.is_closed());
            while !closed() {
                assert!(Instant::now() < deadline, "the close is not seen");
                tokio::task::yield_now().await;
            }
        }
    }

    #[tokio::test]
    async fn errors_distinguish_unsent_requests() {
        let client = HttpClient::new(Arc::new(TcpNet)).with_body_limit(4);
        let refused = format!("http://127.0.0.1:{}", free_port());
        assert!(!get(&client, &refused, "/").await.expect_err("the connection is refused").may_have_been_sent());
        for wrong in ["https://127.0.0.1:1", "127.0.0.1:1", "http://", "http://a b", "http://u@h"] {
            assert!(!get(&client, wrong, "/").await.expect_err("the URL is invalid").may_have_been_sent(), "{wrong}");
        }
        let closes = serve(|_, mut stream| async move {
            read_head(&mut stream).await;
        })
        .await;
        assert!(get(&client, &closes, "/").await.expect_err("it closes").may_have_been_sent());
        let long = serve(|_, mut stream| async move {
            read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n12345").await.expect("the client reads");
        })
        .await;
        assert!(get(&client, &long, "/").await.expect_err("it is too long").may_have_been_sent());
        let hangs = serve(|_, stream| async move {
            std::future::pending::<()>().await;
            drop(stream);
        })
        .await;
        let wait = Duration::from_secs(1);
        let late = client.request(&hangs, Method::GET, "/", &[], Bytes::new(), wait).await;
        assert!(late.expect_err("it hangs").may_have_been_sent());
    }
}
