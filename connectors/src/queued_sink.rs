//! A sink that queues outputs for one connection, and reconnects for ever.

use crate::connector::{ConnectionError, ConnectionState, Incident, IncidentHook, Sink, SinkHooks, StateHook};
use crate::error::OpenError;
use crate::io_threads::{ConnectionTask, clamp_deadline, may_block};
use crate::message::{Outcome, Output, RefusedOutput, Ticket};
use crate::output_ledger::{OutputLedger, PENDING_LIMIT, PENDING_LIMIT_BYTES};
use crate::reconnect::{Attempts, CONNECT_LIMIT, Interruption};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// How many timeouts a closing handshake may last while the server makes progress.
const CLOSING_TIMEOUTS: u32 = 60;

/// The protocol of a [`QueuedSink`]. It is displayed as its server's address.
pub(crate) trait OutputWriter: Display + Send + 'static {
    type Connection: Send;

    /// Whether [`OutputWriter::write`] ends its connection in good order after [`SinkQueue::closing`].
    const HAS_CLOSING_HANDSHAKE: bool = false;

    /// Returns the schedule of connection attempts.
    fn attempts(&self, connect_timeout: Option<Duration>) -> Attempts {
        Attempts::new(self, connect_timeout)
    }

    /// Returns the connect timeout.
    fn connect_limit(&self) -> Duration {
        CONNECT_LIMIT
    }

    fn connect(&mut self) -> impl Future<Output = Result<Self::Connection, Interruption>> + Send;

    /// Writes outputs until the connection fails. Each dequeued output is settled or put back.
    fn write(&mut self, connection: Self::Connection, queue: &SinkQueue) -> impl Future<Output = Interruption> + Send;
}

/// A running sink. Dropping it aborts the connection and discards the queue.
pub(crate) struct QueuedSink {
    queue: Arc<SinkQueue>,
    task: ConnectionTask,
    has_closing_handshake: bool,
}

pub(crate) struct SinkQueue {
    content: Mutex<QueueContent>,
    filled: Notify,
    pub(crate) closing: Notify,
    has_progressed: AtomicBool,
    /// Signalled when the connection state changes.
    changed: Condvar,
    ledger: OutputLedger,
    on_state: StateHook,
    on_incident: IncidentHook,
}

struct QueueContent {
    outputs: VecDeque<Output>,
    confirmed: u64,
    state: ConnectionState,
}

impl QueuedSink {
    /// Starts to connect, and fails permanently if the first connection takes longer than `connect_timeout`.
    pub(crate) fn start<W: OutputWriter>(
        writer: W,
        taken_over: &[Output],
        connect_timeout: Option<Duration>,
        hooks: SinkHooks,
    ) -> Result<QueuedSink, OpenError> {
        let state = ConnectionState::Connecting;
        let queue = Arc::new(SinkQueue {
            content: Mutex::new(QueueContent { outputs: VecDeque::new(), confirmed: 0, state }),
            filled: Notify::new(),
            closing: Notify::new(),
            has_progressed: AtomicBool::new(false),
            changed: Condvar::new(),
            ledger: OutputLedger::new(move |outcomes| (hooks.outcomes)(outcomes)),
            on_state: hooks.state,
            on_incident: hooks.incident,
        });
        queue.push(taken_over);
        let of_task = queue.clone();
        let task = ConnectionTask::spawn(|guard| async move {
            let _guard = guard;
            if let Err(failure) = write_until_ended(&of_task, writer, connect_timeout).await {
                of_task.set_state(ConnectionState::Failed(failure));
            }
        });
        Ok(QueuedSink { queue, task: task.map_err(OpenError::Spawn)?, has_closing_handshake: W::HAS_CLOSING_HANDSHAKE })
    }
}

impl Sink for QueuedSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        self.queue.push(outputs);
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.queue.ledger.has_room(PENDING_LIMIT, PENDING_LIMIT_BYTES)
    }

    fn wait_connected(&self, timeout: Duration) -> bool {
        let mut content = self.queue.content.lock();
        let waits = |of: &mut QueueContent| of.state != ConnectionState::Connected && !of.state.is_final();
        self.queue.changed.wait_while_until(&mut content, waits, clamp_deadline(Instant::now() + timeout));
        content.state == ConnectionState::Connected
    }

    fn flush(&self, timeout: Duration) -> bool {
        self.queue.ledger.flush(timeout)
    }

    fn close(&self, timeout: Duration) {
        if self.flush(timeout) && self.has_closing_handshake && self.state() == ConnectionState::Connected {
            self.queue.set_state(ConnectionState::Closed);
            self.queue.closing.notify_one();
            // Closing the socket would discard the confirmed outputs that a slow server has yet to read.
            for _ in 0..CLOSING_TIMEOUTS {
                self.queue.has_progressed.store(false, Ordering::Relaxed);
                if self.task.wait(timeout) || !self.queue.has_progressed.load(Ordering::Relaxed) {
                    break;
                }
            }
        }
        self.task.abort();
        self.queue.set_state(ConnectionState::Closed);
    }

    fn state(&self) -> ConnectionState {
        self.queue.content.lock().state.clone()
    }

    fn confirmed(&self) -> u64 {
        self.queue.content.lock().confirmed
    }
}

fn payload_bytes(outputs: &[Output]) -> usize {
    outputs.iter().map(|output| output.payload.len()).sum()
}

impl SinkQueue {
    fn push(&self, outputs: &[Output]) {
        self.ledger.accept(outputs.len(), payload_bytes(outputs));
        self.content.lock().outputs.extend(outputs.iter().cloned());
        self.filled.notify_one();
    }

    fn set_state(&self, state: ConnectionState) {
        let mut content = self.content.lock();
        if content.state == state || content.state.is_final() {
            return;
        }
        content.state = state.clone();
        drop(content);
        self.changed.notify_all();
        if state.is_final() {
            self.ledger.end();
        }
        may_block(|| (self.on_state)(&state));
    }

    /// Reports that outputs are not being delivered. The next outcome ends that.
    pub(crate) fn stall(&self, reason: String) {
        self.set_state(ConnectionState::Disconnected(reason));
    }

    /// Records a sign that the server is reading.
    pub(crate) fn note_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn report(&self, incident: Incident) {
        may_block(|| (self.on_incident)(incident));
    }

    /// Waits for outputs and takes the first ones: at least one, and otherwise within both limits. Cancel safe.
    pub(crate) async fn take(&self, limit: usize, limit_bytes: usize) -> Vec<Output> {
        loop {
            if let Some(outputs) = self.try_take(limit, limit_bytes) {
                return outputs;
            }
            self.filled.notified().await;
        }
    }

    fn try_take(&self, limit: usize, limit_bytes: usize) -> Option<Vec<Output>> {
        let outputs = &mut self.content.lock().outputs;
        let mut bytes = 0;
        let fitting = outputs.iter().take(limit).take_while(|output| {
            bytes += output.payload.len();
            bytes <= limit_bytes
        });
        let count = fitting.count().max(1);
        (!outputs.is_empty()).then(|| outputs.drain(..count).collect())
    }

    /// Returns outputs to the front of the queue.
    pub(crate) fn put_back(&self, outputs: Vec<Output>) {
        let mut content = self.content.lock();
        for output in outputs.into_iter().rev() {
            content.outputs.push_front(output);
        }
    }

    pub(crate) fn confirm(&self, outputs: &[Output]) {
        if outputs.is_empty() {
            return;
        }
        self.set_state(ConnectionState::Connected);
        self.content.lock().confirmed += outputs.len() as u64;
        let confirmed = |output: &Output| Outcome::Confirmed { ticket: Ticket(0), tag: output.tag };
        self.ledger.settle(&outputs.iter().map(confirmed).collect::<Vec<_>>(), payload_bytes(outputs));
        self.ledger.announce_room();
    }

    /// Makes an output a dead letter.
    pub(crate) fn refuse(&self, output: Output, reason: String) {
        self.set_state(ConnectionState::Connected);
        let bytes = output.payload.len();
        let refused = Outcome::Failed(Box::new(RefusedOutput { ticket: Ticket(0), output, reason }));
        self.ledger.settle(&[refused], bytes);
        self.ledger.announce_room();
    }
}

async fn write_until_ended(
    queue: &SinkQueue,
    mut writer: impl OutputWriter,
    connect_timeout: Option<Duration>,
) -> Result<(), ConnectionError> {
    let mut attempts = writer.attempts(connect_timeout);
    let mut has_connected = false;
    loop {
        let interruption = match attempts.within(writer.connect_limit(), writer.connect()).await {
            Ok(connection) => {
                // A server that accepts connections but no outputs has not recovered.
                if !std::mem::replace(&mut has_connected, true) || queue.ledger.counts().pending() == 0 {
                    queue.set_state(ConnectionState::Connected);
                }
                attempts.connected();
                writer.write(connection, queue).await
            }
            Err(interruption) => interruption,
        };
        match queue.content.lock().state {
            ConnectionState::Closed => return Ok(()),
            ConnectionState::Connected => attempts.recovered(),
            _ => {}
        }
        let (reason, delay) = attempts.failed(interruption)?;
        queue.stall(reason);
        tokio::time::sleep(delay).await;
    }
}
