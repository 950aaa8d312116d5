//! Accepts TCP connections and turns each received line into a message.

use super::keep_alive;
use super::kind::TcpAddress;
use crate::connector::{MessageCounts, MessageSource, NoticeHook};
use crate::error::OpenError;
use crate::http::MESSAGE_LIMIT_BYTES;
use crate::io_threads::{ConnectionTask, TaskGuard, may_block};
use crate::message::{Message, Receipt};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// The maximum number of concurrent connections. Further ones wait in the accept queue.
const CONNECTION_LIMIT: usize = 1024;
/// The shortest time between two warnings about that limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The buffered bytes at which backpressure starts.
const INBOX_LIMIT_BYTES: usize = 16 * 1024 * 1024;
/// The per-message overhead counted against that limit.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
/// Bytes per read.
const READ_BYTES: usize = 16 * 1024;
/// The delay after a failed `accept`, for example when out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A source that listens. Dropping it closes its connections.
pub(super) struct TcpSource {
    inbox: Arc<LineInbox>,
    address: SocketAddr,
    task: ConnectionTask,
}

struct LineInbox {
    waiting: Mutex<WaitingLines>,
    /// Notified when the inbox has room again or is closed.
    room: Notify,
    wake: Arc<dyn Fn() + Send + Sync>,
    topic: Arc<str>,
}

#[derive(Default)]
struct WaitingLines {
    lines: VecDeque<Bytes>,
    bytes: usize,
    received: u64,
    is_closed: bool,
}

impl TcpSource {
    /// Listens on an address. `wake` is called when a line arrives in an empty inbox; it must not block.
    pub(super) fn listen(
        address: &TcpAddress,
        wake: Arc<dyn Fn() + Send + Sync>,
        notice: NoticeHook,
    ) -> Result<TcpSource, OpenError> {
        let failed = |error: std::io::Error| OpenError::Listen { address: address.to_string(), error };
        let listener = TcpListener::bind((&*address.host, address.port)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let local = listener.local_addr().map_err(failed)?;
        let topic = address.to_string().into();
        let inbox = Arc::new(LineInbox { waiting: Mutex::default(), room: Notify::new(), wake, topic });
        let task = ConnectionTask::spawn(|guard| accept(inbox.clone(), listener, notice, guard)).map_err(failed)?;
        Ok(TcpSource { inbox, address: local, task })
    }
}

impl MessageSource for TcpSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let mut waiting = self.inbox.waiting.lock();
        let count = limit.min(waiting.lines.len());
        let lines: Vec<Bytes> = waiting.lines.drain(..count).collect();
        waiting.bytes -= lines.iter().map(cost).sum::<usize>();
        drop(waiting);
        self.inbox.room.notify_waiters();
        let message = |payload| Message::new(self.inbox.topic.clone(), payload);
        lines.into_iter().map(message).collect()
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {
        self.inbox.waiting.lock().is_closed = true;
        self.inbox.room.notify_waiters();
    }

    fn close(&self, _timeout: Duration) {
        self.stop();
        self.task.abort();
    }

    fn listens_on(&self) -> Option<String> {
        Some(self.address.to_string())
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts { received: self.inbox.waiting.lock().received, ..MessageCounts::default() }
    }
}

fn cost(line: &Bytes) -> usize {
    line.len() + MESSAGE_OVERHEAD_BYTES
}

impl LineInbox {
    /// Appends lines. Returns `false` if the inbox is closed.
    fn add(&self, lines: Vec<Bytes>) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.is_closed {
            return false;
        }
        let was_empty = waiting.lines.is_empty();
        waiting.received += lines.len() as u64;
        waiting.bytes += lines.iter().map(cost).sum::<usize>();
        waiting.lines.extend(lines);
        let is_first = was_empty && !waiting.lines.is_empty();
        drop(waiting);
        if is_first {
            (self.wake)();
        }
        true
    }

    /// Waits until there is room for more.
    async fn wait_for_room(&self) {
        loop {
            let mut room = std::pin::pin!(self.room.notified());
            // Register before checking, to avoid a lost wakeup.
            room.as_mut().enable();
            {
                let waiting = self.waiting.lock();
                if waiting.is_closed || waiting.bytes < INBOX_LIMIT_BYTES {
                    return;
                }
            }
            room.await;
        }
    }
}

async fn accept(inbox: Arc<LineInbox>, listener: TcpListener, notice: NoticeHook, guard: TaskGuard) {
    // This fails only outside a runtime.
    let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
    let mut connections = JoinSet::new();
    let mut warned = None::<Instant>;
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() == CONNECTION_LIMIT && warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            let warning = format!(
                "{CONNECTION_LIMIT} connections are open, which is the limit: further senders wait until one closes; \
                 close idle connections, or listen on a second port"
            );
            may_block(|| notice(&warning));
        }
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTION_LIMIT => accepted,
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                keep_alive(&stream);
                let inbox = inbox.clone();
                let guard = guard.clone();
                connections.spawn(async move {
                    let _guard = guard;
                    read_lines(&inbox, &stream).await;
                });
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Reads until the peer disconnects or the inbox is closed.
async fn read_lines(inbox: &LineInbox, stream: &TcpStream) {
    let mut splitter = LineSplitter::default();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        inbox.wait_for_room().await;
        if stream.readable().await.is_err() {
            break;
        }
        match stream.try_read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                if !inbox.add(splitter.split(&buffer[..count])) {
                    return;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    // The last line may lack a newline.
    _ = inbox.add(splitter.split(b"\n"));
}

/// Splits a byte stream into lines. An oversized line is truncated to just over the limit, so that the decoder rejects
/// it as a dead letter.
#[derive(Default)]
struct LineSplitter {
    partial: Vec<u8>,
}

impl LineSplitter {
    fn split(&mut self, bytes: &[u8]) -> Vec<Bytes> {
        let mut lines = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (content, is_whole) = part.strip_suffix(b"\n").map_or((part, false), |content| (content, true));
            let room = (MESSAGE_LIMIT_BYTES + 1).saturating_sub(self.partial.len());
            self.partial.extend_from_slice(&content[..content.len().min(room)]);
            if is_whole {
                let line = std::mem::take(&mut self.partial);
                let is_blank = line.iter().all(u8::is_ascii_whitespace);
                lines.extend((!is_blank).then(|| Bytes::from(line)));
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassembles_lines_across_reads() {
        let text = b"{\"a\":1}\n\r\n{\"b\":2}\r\nlast\n";
        for size in 1..=text.len() {
            let mut splitter = LineSplitter::default();
            let lines: Vec<Bytes> = text.chunks(size).flat_map(|part| splitter.split(part)).collect();
            assert_eq!(lines, [&b"{\"a\":1}"[..], b"{\"b\":2}\r", b"last"], "{size} bytes at a time");
        }
    }

    #[test]
    fn truncates_oversized_lines() {
        let mut splitter = LineSplitter::default();
        let part = vec![b'x'; MESSAGE_LIMIT_BYTES];
        assert!((0..5).all(|_| splitter.split(&part).is_empty()));
        assert_eq!(splitter.partial.len(), MESSAGE_LIMIT_BYTES + 1);
        let lines = splitter.split(b"\nnext\n");
        assert_eq!((lines[0].len(), &lines[1][..]), (MESSAGE_LIMIT_BYTES + 1, &b"next"[..]));
    }
}
