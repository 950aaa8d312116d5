//! The HTTP source: a server that accepts objects and responds once their effects are durable.
//!
//! ```text
//!   POST ──> checks ──> inbox (bounded) ──> HttpSource::receive
//!   200  <── all of the request's objects <── HttpSource::acknowledge
//! ```
//! Invariant: a request gets 200 only after all its objects are acknowledged. A request that is rejected before being
//! queued leaves no objects in the inbox.

use super::cors::{OriginVerdict, check_origin};
use super::request::{self, INTAKE_TIMEOUT, RequestRefusal};
use crate::buffer_budget::BufferedBytes;
use crate::connector::Responder;
use crate::error::OpenError;
use crate::io_threads::{ConnectionTask, TaskGuard};
use crate::message::{Message, Receipt};
use crate::secret_file::SecretFile;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::HashSet;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

/// How long a request waits for its objects to be acknowledged.
const ACK_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of concurrent connections. Further ones wait in the accept queue.
const CONNECTION_LIMIT: usize = 1024;
/// The per-message overhead counted against the byte limit.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
/// The grace period for sending the final responses.
const CLOSE_GRACE: Duration = Duration::from_millis(200);
/// The delay after a failed `accept`, for example when out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The number of refused events that a response describes.
const LISTED_ERRORS: usize = 100;

/// A path, and how its requests become messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServedPath {
    /// It may capture fields.
    pub path: String,
    /// Whether the raw body is one message, instead of being split into JSON objects.
    pub is_whole: bool,
    /// The query parameters that become fields.
    pub query: Vec<String>,
    pub allows_get: bool,
    /// See [`USED_FIELDS`](crate::settings::USED_FIELDS).
    pub used_fields: Vec<String>,
}

#[derive(Clone)]
pub struct HttpSourceConfig {
    /// The host name or address to listen on.
    pub host: String,
    /// The port; 0 selects a free one.
    pub port: u16,
    pub paths: Vec<ServedPath>,
    /// The origins whose pages may send requests. If there is none, the `Origin` header is ignored.
    pub origins: Vec<String>,
    /// The bearer token that requests must carry.
    pub token: Option<String>,
    pub token_file: SecretFile,
    /// The maximum size of the messages buffered for [`HttpSource::receive`].
    pub inbox_limit_bytes: usize,
}

impl HttpSourceConfig {
    /// Returns the defaults: no token and a 64 MiB buffer.
    pub fn new(host: impl Into<String>, port: u16, paths: impl IntoIterator<Item = String>) -> HttpSourceConfig {
        let paths = paths.into_iter().map(|path| ServedPath { path, ..ServedPath::default() }).collect();
        HttpSourceConfig {
            host: host.into(),
            port,
            paths,
            origins: Vec::new(),
            token: None,
            token_file: SecretFile::default(),
            inbox_limit_bytes: 64 * 1024 * 1024,
        }
    }

    pub(super) fn path_list(&self) -> String {
        self.paths.iter().map(|served| &*served.path).collect::<Vec<_>>().join(", ")
    }
}

impl std::fmt::Debug for HttpSourceConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpSourceConfig")
            .field("host", &self.host)
            .field("port", &self.port)
            .field("paths", &self.paths)
            .field("origins", &self.origins)
            .field("token", &self.token.as_ref().map(|_| "***"))
            .field("inbox_limit_bytes", &self.inbox_limit_bytes)
            .finish()
    }
}

/// The counters of a source since it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HttpSourceCounters {
    /// Messages accepted.
    pub received: u64,
    /// Requests answered with 200.
    pub answered: u64,
    /// Requests rejected with 4xx.
    pub refused: u64,
    /// Requests rejected with 503: the buffer was full, the source was stopping, or processing timed out.
    pub unavailable: u64,
}

/// A running HTTP source. Dropping it closes its connections.
pub struct HttpSource {
    shared: Arc<SharedRequestInbox>,
    address: SocketAddr,
    task: ConnectionTask,
}

impl HttpSource {
    /// Starts listening. `wake` is called when messages arrive in an empty buffer; it runs on a shared I/O thread and
    /// must not block.
    pub fn start(config: HttpSourceConfig, wake: impl Fn() + Send + Sync + 'static) -> Result<HttpSource, OpenError> {
        let place = format!("{}:{}", config.host, config.port);
        let failed = |error: std::io::Error| OpenError::Listen { address: place.clone(), error };
        let listener = TcpListener::bind((&*config.host, config.port)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let inner = RequestInbox { intake: true, ..RequestInbox::default() };
        let shared = Arc::new(SharedRequestInbox {
            config,
            inner: Mutex::new(inner),
            wake: Box::new(wake),
            closing: watch::Sender::new(false),
        });
        let task = ConnectionTask::spawn(|guard| accept(shared.clone(), listener, guard)).map_err(failed)?;
        Ok(HttpSource { shared, address, task })
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Takes up to `limit` buffered messages without blocking.
    pub fn receive(&self, limit: usize) -> Vec<Message> {
        let mut inner = self.shared.inner.lock();
        let count = limit.min(inner.inbox.len());
        let messages: Vec<Message> = inner.inbox.drain(..count).collect();
        inner.inbox_bytes -= messages.iter().map(|message| cost(&message.payload)).sum::<usize>();
        messages
    }

    /// Acknowledges messages whose effects are durable.
    pub fn acknowledge(&self, receipts: impl IntoIterator<Item = Receipt>) {
        let mut inner = self.shared.inner.lock();
        for receipt in receipts {
            inner.acknowledge(receipt);
        }
    }

    /// Returns whether any request is waiting for its response.
    pub fn is_waited_for(&self) -> bool {
        !self.shared.inner.lock().waiting.is_empty()
    }

    /// Stops accepting messages. New requests, and those whose messages are still buffered, get 503.
    pub fn stop_intake(&self) {
        let mut inner = self.shared.inner.lock();
        inner.intake = false;
        for message in std::mem::take(&mut inner.inbox) {
            inner.reject(message.receipt);
        }
        inner.inbox_bytes.set(0);
    }

    pub fn counters(&self) -> HttpSourceCounters {
        self.shared.inner.lock().counters
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.shared.inner.lock().inbox_bytes.get()
    }

    /// Stops accepting messages, waits up to `timeout` for acknowledgements (not within a callback), and answers the
    /// remaining requests with 503.
    pub fn close(&self, timeout: Duration) {
        self.stop_intake();
        self.shared.closing.send_replace(true);
        if !self.task.wait(timeout) {
            self.shared.inner.lock().waiting.clear();
            // The deadline has passed. Wait only briefly for the remaining responses.
            self.task.wait(CLOSE_GRACE);
        }
        self.task.abort();
    }
}

impl Responder for HttpSource {
    fn refuse(&self, receipt: Receipt, reason: &'static str, error: &str) {
        let mut inner = self.shared.inner.lock();
        let Some((first, request)) = inner.waiting.range_mut(..=receipt.0).next_back() else { return };
        let index = receipt.0 - first;
        if index >= request.count || !request.refused.insert(index) {
            return;
        }
        let refusals = request.refusals.get_or_insert_default();
        refusals.refused += 1;
        *refusals.reasons.entry(reason).or_default() += 1;
        let place = refusals.errors.partition_point(|other| other.index < index);
        refusals.errors.insert(place, EventError { index, reason, error: error.into() });
        refusals.errors.truncate(LISTED_ERRORS);
    }

    fn has_answered(&self, receipt: Receipt) -> bool {
        self.shared.inner.lock().waiting.range(..=receipt.0).next().is_none()
    }
}

impl Drop for HttpSource {
    fn drop(&mut self) {
        self.close(Duration::ZERO);
    }
}

fn cost(payload: &Bytes) -> usize {
    payload.len() + MESSAGE_OVERHEAD_BYTES
}

/// A request with unacknowledged objects.
struct PendingRequest {
    count: u64,
    left: u64,
    /// The indices of the refused objects.
    refused: HashSet<u64>,
    refusals: Option<EventRefusals>,
    answer: oneshot::Sender<Option<EventRefusals>>,
}

/// The body of a 200.
#[derive(Serialize)]
struct AcceptedEvents {
    accepted: usize,
    #[serde(flatten)]
    refusals: Option<EventRefusals>,
}

/// The accepted events that have become dead letters, or that no stream reads.
#[derive(Default, Serialize)]
struct EventRefusals {
    refused: u64,
    reasons: BTreeMap<&'static str, u64>,
    errors: Vec<EventError>,
}

#[derive(Serialize)]
struct EventError {
    index: u64,
    reason: &'static str,
    error: String,
}

#[derive(Default)]
struct RequestInbox {
    inbox: VecDeque<Message>,
    inbox_bytes: BufferedBytes,
    intake: bool,
    last_receipt: u64,
    /// Pending requests, keyed by the first of their consecutive receipts.
    waiting: BTreeMap<u64, PendingRequest>,
    counters: HttpSourceCounters,
}

impl RequestInbox {
    /// Fails the request that contains this object with 503.
    fn reject(&mut self, receipt: Receipt) {
        let first = self.waiting.range(..=receipt.0).next_back().map(|(first, _)| *first);
        if let Some(first) = first.filter(|first| receipt.0 < first + self.waiting[first].count) {
            self.waiting.remove(&first);
        }
    }

    fn acknowledge(&mut self, receipt: Receipt) {
        let Some((first, request)) = self.waiting.range_mut(..=receipt.0).next_back() else { return };
        let first = *first;
        if receipt.0 >= first + request.count {
            // The receipt belongs to a request that already got 503.
            return;
        }
        request.left -= 1;
        if request.left == 0
            && let Some(request) = self.waiting.remove(&first)
        {
            // This fails if the client has disconnected or already got 503.
            _ = request.answer.send(request.refusals);
        }
    }
}

struct SharedRequestInbox {
    config: HttpSourceConfig,
    inner: Mutex<RequestInbox>,
    wake: Box<dyn Fn() + Send + Sync>,
    /// Signals connections to shut down gracefully.
    closing: watch::Sender<bool>,
}

impl SharedRequestInbox {
    /// Queues all objects of a request, or none. The receiver completes when all are acknowledged.
    fn enqueue(
        &self,
        path: &str,
        objects: Vec<Bytes>,
    ) -> Result<oneshot::Receiver<Option<EventRefusals>>, RequestRefusal> {
        let mut inner = self.inner.lock();
        if !inner.intake {
            return Err(RequestRefusal::unavailable("this run is stopping"));
        }
        let bytes: usize = objects.iter().map(cost).sum();
        // An empty inbox accepts a request of any size.
        if inner.inbox_bytes.get() + bytes > inner.inbox_bytes.limit(self.config.inbox_limit_bytes)
            && !inner.inbox.is_empty()
        {
            return Err(RequestRefusal::unavailable("the pipeline is overloaded; retry later"));
        }
        let (answer, acked) = oneshot::channel();
        let first = inner.last_receipt + 1;
        let empty = inner.inbox.is_empty();
        let count = objects.len() as u64;
        inner
            .waiting
            .insert(first, PendingRequest { count, left: count, refused: HashSet::new(), refusals: None, answer });
        inner.inbox_bytes += bytes;
        inner.counters.received += objects.len() as u64;
        let topic: Arc<str> = path.into();
        for payload in objects {
            inner.last_receipt += 1;
            let receipt = Receipt(inner.last_receipt);
            inner.inbox.push_back(message(payload, topic.clone(), receipt));
        }
        drop(inner);
        if empty {
            (self.wake)();
        }
        Ok(acked)
    }
}

/// The message has no position, because a retried request is indistinguishable from a new one.
fn message(payload: Bytes, topic: Arc<str>, receipt: Receipt) -> Message {
    Message { receipt, ..Message::new(topic, payload) }
}

/// Serves connections until the source is closed, then until all of them have ended.
async fn accept(shared: Arc<SharedRequestInbox>, listener: TcpListener, guard: TaskGuard) {
    // This fails only outside a runtime.
    let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
    let mut connections = JoinSet::new();
    let mut closing = shared.closing.subscribe();
    tokio::select! {
        () = serve_all(&shared, &listener, &mut connections, &guard) => {}
        _ = closing.wait_for(|closing| *closing) => {}
    }
    // From here on, the OS refuses new connections.
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve_all(
    shared: &Arc<SharedRequestInbox>,
    listener: &tokio::net::TcpListener,
    connections: &mut JoinSet<()>,
    guard: &TaskGuard,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTION_LIMIT => accepted,
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                let shared = shared.clone();
                let guard = guard.clone();
                connections.spawn(async move {
                    let _guard = guard;
                    serve(shared, stream).await;
                });
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve(shared: Arc<SharedRequestInbox>, stream: TcpStream) {
    // Disable Nagle's algorithm, which delays small responses. Failure is harmless.
    _ = stream.set_nodelay(true);
    let mut closing = shared.closing.subscribe();
    let service = service_fn(move |request| {
        let shared = shared.clone();
        async move { Ok::<_, Infallible>(respond(&shared, request).await) }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(INTAKE_TIMEOUT);
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
    // Client disconnects and protocol errors are not reported.
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = closing.wait_for(|closing| *closing) => connection.as_mut().graceful_shutdown(),
    }
    _ = connection.await;
}

async fn respond(shared: &SharedRequestInbox, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (verdict, mut headers) = check_origin(&shared.config.origins, &request);
    if request.method() == Method::GET {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    let mut response = match verdict {
        OriginVerdict::Serve => json_response(shared, handle_request(shared, request).await),
        OriginVerdict::Refuse => {
            request::refuse(request, &shared.closing);
            let text = "pages of this origin may not send events; add it to cors_origins";
            json_response(shared, Err(RequestRefusal::new(StatusCode::FORBIDDEN, text)))
        }
        OriginVerdict::Preflight => {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
    };
    response.headers_mut().extend(headers);
    response
}

/// Counts and formats the answer to a request.
fn json_response(shared: &SharedRequestInbox, answer: Result<AcceptedEvents, RequestRefusal>) -> Response<Full<Bytes>> {
    {
        let counters = &mut shared.inner.lock().counters;
        *match &answer {
            Ok(_) => &mut counters.answered,
            Err(refusal) if refusal.status == StatusCode::SERVICE_UNAVAILABLE => &mut counters.unavailable,
            Err(_) => &mut counters.refused,
        } += 1;
    }
    let (status, body, header) = match answer {
        Ok(accepted) => (StatusCode::OK, serde_json::to_string(&accepted).expect("its keys are strings"), None),
        Err(RequestRefusal { status, text, header }) => {
            (status, serde_json::json!({ "error": text }).to_string(), header)
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(format!("{body}\n"))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some((name, value)) = header {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Queues a request's objects, waits until they are acknowledged, and returns their count.
async fn handle_request(
    shared: &SharedRequestInbox,
    request: Request<Incoming>,
) -> Result<AcceptedEvents, RequestRefusal> {
    let path = request.uri().path().to_owned();
    let objects = request::objects(&shared.config, request, &shared.closing).await?;
    let count = objects.len();
    if count == 0 {
        return Ok(AcceptedEvents { accepted: 0, refusals: None });
    }
    let acked = shared.enqueue(&path, objects)?;
    match tokio::time::timeout(ACK_TIMEOUT, acked).await {
        Ok(Ok(refusals)) => Ok(AcceptedEvents { accepted: count, refusals }),
        _ => Err(RequestRefusal::unavailable(
            "the request was accepted, but its effects are not durable yet; it can be retried",
        )),
    }
}
