//! Fake coordinators and an in-memory network.

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::{StatusCode, Uri};
use axum::routing::{any, get};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use parking_lot::Mutex;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{BoxStream, Clock, Entropy, Listener, Net, Pending, Seams};
use rarog_api::wire::{AGENT_PATH, OwnershipVerdict, ToAgent, ToCoordinator};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep};
use uuid::Uuid;

const WAIT_TIMEOUT: Duration = Duration::from_mins(2);

/// Waits until a condition holds.
pub async fn until(what: &str, is: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// An in-memory network that maps each address to its accept queue.
#[derive(Default)]
pub struct Pipes {
    ends: Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>,
}

#[derive(Clone)]
pub struct FakeCoordinator(Arc<Mutex<FakeCoordinatorState>>);

#[derive(Default)]
struct FakeCoordinatorState {
    log: Vec<(Instant, ToCoordinator)>,
    opened: usize,
    open: Vec<mpsc::UnboundedSender<Step>>,
    no_quorum: bool,
    silent: bool,
    refuses: Option<String>,
    welcome_after: Duration,
}

enum Step {
    Send(ToAgent),
    Close,
}

impl Pipes {
    pub fn new() -> Arc<Pipes> {
        Arc::default()
    }

    pub fn seams(self: &Arc<Pipes>) -> Seams {
        let count = Arc::new(Count::default());
        Seams { net: self.clone(), disk: Arc::new(MemoryDisk::new()), clock: count.clone(), entropy: count }
    }

    /// Starts a healthy coordinator.
    pub fn coordinator(&self, address: &str) -> FakeCoordinator {
        let coordinator = FakeCoordinator(Arc::default());
        let at_socket = coordinator.clone();
        let router = Router::new()
            .route(
                AGENT_PATH,
                get(move |upgrade: WebSocketUpgrade| async move {
                    upgrade.on_upgrade(move |socket| at_socket.serve(socket))
                }),
            )
            .route("/ready", get(|| async { "ready" }));
        self.serve(address, router);
        coordinator
    }

    /// Accepts connections without responding, until the returned receiver is dropped.
    pub fn hanging(&self, address: &str) -> mpsc::UnboundedReceiver<DuplexStream> {
        self.open(address)
    }

    /// Starts a server that accepts POST requests but no WebSockets. Returns the log of request paths.
    pub fn without_websockets(&self, address: &str) -> Arc<Mutex<Vec<String>>> {
        let paths: Arc<Mutex<Vec<String>>> = Arc::default();
        let noted = paths.clone();
        let post = move |uri: Uri| {
            noted.lock().push(uri.path().to_owned());
            std::future::ready("{}")
        };
        let router = Router::new().route(AGENT_PATH, any(|| async { StatusCode::NOT_FOUND })).fallback(post);
        self.serve(address, router);
        paths
    }

    /// Stops listening on an address.
    pub fn remove(&self, address: &str) {
        self.ends.lock().remove(address);
    }

    fn open(&self, address: &str) -> mpsc::UnboundedReceiver<DuplexStream> {
        let (end, connections) = mpsc::unbounded_channel();
        self.ends.lock().insert(address.into(), end);
        connections
    }

    fn serve(&self, address: &str, router: Router) {
        let connections = self.open(address);
        tokio::spawn(async move { axum::serve(PipeListener(connections), router).await });
    }
}

impl Net for Pipes {
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let ends = self.ends.lock();
        let connected = match ends.get(address).map(|end| end.send(far)) {
            Some(Ok(())) => Ok(Box::new(near) as BoxStream),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        };
        Box::pin(std::future::ready(connected))
    }

    fn listen<'a>(&'a self, _: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
}

/// Accepts connections for a server.
struct PipeListener(mpsc::UnboundedReceiver<DuplexStream>);

impl axum::serve::Listener for PipeListener {
    type Io = DuplexStream;
    type Addr = ();

    async fn accept(&mut self) -> (DuplexStream, ()) {
        match self.0.recv().await {
            Some(stream) => (stream, ()),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

impl FakeCoordinator {
    /// Returns the number of open sockets that have completed the handshake.
    pub fn sockets(&self) -> usize {
        self.0.lock().open.iter().filter(|socket| !socket.is_closed()).count()
    }

    /// Returns the number of hello frames received.
    pub fn opened(&self) -> usize {
        self.0.lock().opened
    }

    /// Sends a frame on all sockets.
    pub fn broadcast(&self, frame: ToAgent) {
        self.0.lock().open.retain(|socket| socket.send(Step::Send(frame.clone())).is_ok());
    }

    /// Closes all sockets.
    pub fn close(&self) {
        for socket in self.0.lock().open.drain(..) {
            // It may be closed already.
            _ = socket.send(Step::Close);
        }
    }

    pub fn lose_quorum(&self) {
        self.0.lock().no_quorum = true;
    }

    /// Stops sending frames, but keeps the sockets open.
    pub fn fall_silent(&self) {
        self.0.lock().silent = true;
    }

    /// Resumes sending frames.
    pub fn resume(&self) {
        self.0.lock().silent = false;
    }

    pub fn refuse(&self, code: &str) {
        self.0.lock().refuses = Some(code.into());
    }

    pub fn welcome_after(&self, wait: Duration) {
        self.0.lock().welcome_after = wait;
    }

    pub fn has_received(&self, is: impl Fn(&ToCoordinator) -> bool) -> bool {
        !self.times(is).is_empty()
    }

    /// Returns the arrival times of matching frames.
    pub fn times(&self, is: impl Fn(&ToCoordinator) -> bool) -> Vec<Instant> {
        self.0.lock().log.iter().filter(|(_, frame)| is(frame)).map(|(at, _)| *at).collect()
    }

    /// Reads and writes concurrently like a real coordinator, so that a worker's write cannot deadlock.
    async fn serve(self, socket: WebSocket) {
        let (sink, stream) = socket.split();
        let (steps, todo) = mpsc::unbounded_channel();
        let (answers, answered) = mpsc::unbounded_channel();
        tokio::select! {
            () = self.read_loop(stream, &steps, &answers) => {}
            () = self.write_loop(sink, answered, todo) => {}
        }
    }

    async fn read_loop(
        &self,
        mut stream: SplitStream<WebSocket>,
        steps: &mpsc::UnboundedSender<Step>,
        answers: &mpsc::UnboundedSender<ToAgent>,
    ) {
        let mut pings = interval(Duration::from_millis(250));
        let mut is_in = false;
        loop {
            let answer = tokio::select! {
                biased;
                frame = stream.next() => {
                    let Some(Ok(Message::Text(text))) = frame else { return };
                    let frame: ToCoordinator = serde_json::from_str(&text).expect("agents send frames");
                    let answer = self.answer(&frame).await;
                    if matches!(answer, Some(ToAgent::Welcome { .. })) {
                        is_in = true;
                        self.0.lock().open.push(steps.clone());
                    }
                    answer
                }
                _ = pings.tick() => is_in.then_some(ToAgent::Ping { number: 0, is_brief: false }),
            };
            if answer.is_some_and(|answer| answers.send(answer).is_err()) {
                return;
            }
        }
    }

    async fn write_loop(
        &self,
        mut sink: SplitSink<WebSocket, Message>,
        mut answers: mpsc::UnboundedReceiver<ToAgent>,
        mut todo: mpsc::UnboundedReceiver<Step>,
    ) {
        loop {
            let frame = tokio::select! {
                biased;
                Some(answer) = answers.recv() => answer,
                // Lowest priority, as in a real coordinator: a burst of orders must not delay responses.
                Some(step) = todo.recv() => match step {
                    Step::Send(frame) => frame,
                    Step::Close => return,
                },
                else => return,
            };
            if self.0.lock().silent {
                continue;
            }
            let text = serde_json::to_string(&frame).expect("a valid frame");
            if sink.send(Message::text(text)).await.is_err() || matches!(frame, ToAgent::Refused { .. }) {
                return;
            }
        }
    }

    async fn answer(&self, frame: &ToCoordinator) -> Option<ToAgent> {
        self.0.lock().log.push((Instant::now(), frame.clone()));
        match frame {
            ToCoordinator::Hello(_) => {
                self.0.lock().opened += 1;
                let (wait, refuses) = {
                    let state = self.0.lock();
                    (state.welcome_after, state.refuses.clone())
                };
                sleep(wait).await;
                Some(match refuses {
                    Some(code) => ToAgent::Refused { code, message: "no".into() },
                    None => ToAgent::Welcome {
                        cluster: Uuid::from_u128(3),
                        node: 1,
                        coordinators: Vec::new(),
                        ping_interval_ms: 250,
                    },
                })
            }
            ToCoordinator::Ping { number } => Some(ToAgent::Pong {
                number: *number,
                has_quorum: !self.0.lock().no_quorum,
                in_touch_ms: Default::default(),
            }),
            ToCoordinator::Owner { request, .. } => {
                Some(ToAgent::Owned { request: *request, verdict: OwnershipVerdict::Owner })
            }
            _ => None,
        }
    }
}

/// A deterministic, counter-based clock and entropy source.
#[derive(Default)]
struct Count(AtomicU64);

impl Clock for Count {
    fn now_ms(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

impl Entropy for Count {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed)
    }
}
