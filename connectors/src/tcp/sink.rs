//! Connects to a server and writes each output as a line.
//!
//! Invariant: an output leaves the queue only when the operating system has taken its whole line. A line that was written in part
//! when a connection broke is written again over the next one.

use super::keep_alive;
use super::kind::TcpAddress;
use crate::backoff::Backoff;
use crate::connector::{ConnectionError, ConnectionState, OutcomeHook, Sink, SinkHooks, StateHook};
use crate::dial::dial;
use crate::error::{OpenError, TransportError};
use crate::io_threads::{ConnectionTask, latest, may_block};
use crate::message::{Outcome, Output, Ticket};
use crate::random::SplitMix64;
use parking_lot::{Condvar, Mutex};
use socket2::SockRef;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;

/// Outputs that may wait before the intake has to hold back, and their bytes.
const QUEUE_LIMIT: usize = 20_000;
const QUEUE_LIMIT_BYTES: usize = 64 * 1024 * 1024;
/// Bytes that are written at once.
const WRITE_BYTES: usize = 64 * 1024;
/// How long a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the reset with which a closed socket answers a probe.
const RESET_WAIT: Duration = Duration::from_secs(1);

/// A sink that is running. Dropping it cuts the connection; what waits is gone.
pub(super) struct TcpSink {
    queue: Arc<LineQueue>,
    task: ConnectionTask,
}

struct LineQueue {
    content: Mutex<QueuedLines>,
    /// There is something to write.
    filled: Notify,
    /// Outputs have left, or the connection has another state.
    moved: Condvar,
    outcomes: OutcomeHook,
    on_state: StateHook,
}

struct QueuedLines {
    outputs: VecDeque<Output>,
    bytes: usize,
    confirmed: u64,
    state: ConnectionState,
}

impl TcpSink {
    /// Starts to connect; ends for good if the first connection takes longer than this.
    pub(super) fn start(
        address: TcpAddress,
        connect_timeout: Option<Duration>,
        hooks: SinkHooks,
    ) -> Result<TcpSink, OpenError> {
        let content =
            QueuedLines { outputs: VecDeque::new(), bytes: 0, confirmed: 0, state: ConnectionState::Connecting };
        let queue = Arc::new(LineQueue {
            content: Mutex::new(content),
            filled: Notify::new(),
            moved: Condvar::new(),
            outcomes: hooks.outcomes,
            on_state: hooks.state,
        });
        let of_task = queue.clone();
        let task = ConnectionTask::spawn(|guard| async move {
            let _guard = guard;
            write_until_failed(&of_task, &address, connect_timeout).await;
        });
        Ok(TcpSink { queue, task: task.map_err(OpenError::Spawn)? })
    }

    /// Waits until something holds; false at the deadline. Callbacks do not wait.
    fn wait(&self, timeout: Duration, holds: impl Fn(&QueuedLines) -> bool) -> bool {
        let deadline = latest(Instant::now() + timeout);
        let mut content = self.queue.content.lock();
        while !holds(&content) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            self.queue.moved.wait_for(&mut content, left);
        }
        true
    }
}

impl Sink for TcpSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        let mut content = self.queue.content.lock();
        content.bytes += outputs.iter().map(|output| output.payload.len()).sum::<usize>();
        content.outputs.extend(outputs.iter().cloned());
        drop(content);
        self.queue.filled.notify_one();
        Ok(())
    }

    fn has_room(&self) -> bool {
        let content = self.queue.content.lock();
        content.outputs.len() < QUEUE_LIMIT && content.bytes < QUEUE_LIMIT_BYTES
    }

    fn wait_connected(&self, timeout: Duration) -> bool {
        self.wait(timeout, |content| content.state == ConnectionState::Connected)
    }

    fn flush(&self, timeout: Duration) -> bool {
        self.wait(timeout, |content| content.outputs.is_empty())
    }

    fn close(&self, timeout: Duration) {
        self.flush(timeout);
        self.task.cut();
        self.queue.set_state(ConnectionState::Closed);
    }

    fn state(&self) -> ConnectionState {
        self.queue.content.lock().state.clone()
    }

    fn confirmed(&self) -> u64 {
        self.queue.content.lock().confirmed
    }
}

impl LineQueue {
    fn set_state(&self, state: ConnectionState) {
        let mut content = self.content.lock();
        if content.state == state || content.state.is_final() {
            return;
        }
        content.state = state.clone();
        drop(content);
        self.moved.notify_all();
        may_block(|| (self.on_state)(&state));
    }

    /// The next outputs, and where each ends.
    fn next(&self) -> (Vec<u8>, Vec<usize>) {
        let content = self.content.lock();
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for output in &content.outputs {
            if !ends.is_empty() && bytes.len() + output.payload.len() > WRITE_BYTES {
                break;
            }
            bytes.extend_from_slice(&output.payload);
            bytes.extend_from_slice(output.terminator());
            ends.push(bytes.len());
        }
        (bytes, ends)
    }

    /// The first outputs are written.
    fn written(&self, count: usize) {
        let confirmed = |output: &Output| Outcome::Confirmed { ticket: Ticket(0), tag: output.tag };
        let outcomes: Vec<Outcome> = self.content.lock().outputs.iter().take(count).map(confirmed).collect();
        // Before they leave the queue: whoever waits for an empty one is to find everything reported.
        (self.outcomes)(&outcomes);
        let mut content = self.content.lock();
        let bytes: usize = content.outputs.drain(..count).map(|output| output.payload.len()).sum();
        content.bytes -= bytes;
        content.confirmed += count as u64;
        drop(content);
        self.moved.notify_all();
    }
}

async fn write_until_failed(queue: &LineQueue, address: &TcpAddress, connect_timeout: Option<Duration>) {
    let mut first = connect_timeout.map(|timeout| (Instant::now() + timeout, timeout));
    let (mut backoff, mut random) = (Backoff::default(), SplitMix64::from_process());
    loop {
        let left = first.map_or(CONNECT_TIMEOUT, |(deadline, _)| deadline.saturating_duration_since(Instant::now()));
        let reason = match connect(address, left.min(CONNECT_TIMEOUT)).await {
            Ok(stream) => {
                (first, backoff) = (None, Backoff::default());
                keep_alive(&stream);
                queue.set_state(ConnectionState::Connected);
                write_lines(queue, &stream).await
            }
            Err(reason) => reason,
        };
        if let Some((_, after)) = first.filter(|(deadline, _)| Instant::now() >= *deadline) {
            let why = format!("no connection to {address} within {} ms: {reason}", after.as_millis());
            return queue.set_state(ConnectionState::Failed(ConnectionError::Unreachable(why)));
        }
        queue.set_state(ConnectionState::Disconnected(reason.to_string()));
        tokio::time::sleep(backoff.next_delay(random.next_u64())).await;
    }
}

async fn connect(address: &TcpAddress, limit: Duration) -> Result<TcpStream, TransportError> {
    let connected = tokio::time::timeout(limit, dial(&address.host, address.port, &address.limit)).await;
    connected.unwrap_or_else(|_| Err(TransportError::Timeout { awaited: "answer", limit }))
}

/// Writes until the connection breaks: why.
async fn write_lines(queue: &LineQueue, stream: &TcpStream) -> TransportError {
    let mut is_half_closed = false;
    loop {
        let (bytes, ends) = queue.next();
        if !ends.is_empty() {
            let (written, result) = write_all(stream, &bytes).await;
            // Whole lines that the network has taken before an error are not written again.
            queue.written(ends.partition_point(|end| *end <= written));
            if let Err(error) = result {
                return TransportError::Io(error);
            }
            continue;
        }
        tokio::select! {
            // The end of the connection goes first, so that no line is written to a socket that is known to be closed.
            biased;
            ended = wait_for_end(stream), if !is_half_closed => {
                is_half_closed = matches!(ended, TransportError::Closed) && is_still_reading(stream).await;
                if !is_half_closed {
                    return ended;
                }
            }
            _ = stream.ready(Interest::ERROR), if is_half_closed => return TransportError::Closed,
            () = queue.filled.notified() => {}
        }
    }
}

/// Distinguishes a server that has shut down only its sending side from one that has closed its socket, which answers
/// any data with a reset. The probe is an out-of-band byte, so that it does not appear in the stream and risks no line.
async fn is_still_reading(stream: &TcpStream) -> bool {
    SockRef::from(stream).send_out_of_band(b" ").is_ok()
        && tokio::time::timeout(RESET_WAIT, stream.ready(Interest::ERROR)).await.is_err()
}

/// How many bytes the network has taken, and why not all of them.
async fn write_all(stream: &TcpStream, bytes: &[u8]) -> (usize, io::Result<()>) {
    let mut written = 0;
    while written < bytes.len() {
        let result = match stream.writable().await {
            Ok(()) => stream.try_write(&bytes[written..]),
            Err(error) => Err(error),
        };
        match result {
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return (written, Err(error)),
        }
    }
    (written, Ok(()))
}

/// Returns when the server has closed the connection; what it says until then means nothing.
async fn wait_for_end(stream: &TcpStream) -> TransportError {
    let mut buffer = [0; 256];
    loop {
        if let Err(error) = stream.readable().await {
            return TransportError::Io(error);
        }
        match stream.try_read(&mut buffer) {
            Ok(0) => return TransportError::Closed,
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return TransportError::Io(error),
        }
    }
}
