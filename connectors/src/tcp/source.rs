//! Accepts TCP connections and turns each received line into a message.

use super::keep_alive;
use super::kind::TcpAddress;
use crate::connector::{MessageCounts, MessageSource, NoticeHook};
use crate::error::OpenError;
use crate::http::message_limit_bytes;
use crate::inbox::PayloadInbox;
use crate::io_threads::{ConnectionTask, TaskGuard, may_block};
use crate::message::{Message, Receipt};
use bytes::Bytes;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The maximum number of concurrent connections. Further ones wait in the accept queue.
const CONNECTION_LIMIT: usize = 1024;
/// The shortest time between two warnings about that limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Bytes per read.
const READ_BYTES: usize = 16 * 1024;
/// The delay after a failed `accept`, for example when out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A source that listens. Dropping it closes its connections.
pub(super) struct TcpSource {
    inbox: Arc<PayloadInbox>,
    address: SocketAddr,
    task: ConnectionTask,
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
        let inbox = Arc::new(PayloadInbox::new(address.to_string().into(), wake));
        let task = ConnectionTask::spawn(|guard| accept(inbox.clone(), listener, notice, guard)).map_err(failed)?;
        Ok(TcpSource { inbox, address: local, task })
    }
}

impl MessageSource for TcpSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        self.inbox.receive(limit)
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {
        self.inbox.close();
    }

    fn close(&self, _timeout: Duration) {
        self.stop();
        self.task.abort();
    }

    fn listens_on(&self) -> Option<String> {
        Some(self.address.to_string())
    }

    fn counts(&self) -> MessageCounts {
        self.inbox.counts()
    }
}

async fn accept(inbox: Arc<PayloadInbox>, listener: TcpListener, notice: NoticeHook, guard: TaskGuard) {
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
async fn read_lines(inbox: &PayloadInbox, stream: &TcpStream) {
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
            let room = (message_limit_bytes() + 1).saturating_sub(self.partial.len());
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
        let part = vec![b'x'; message_limit_bytes()];
        assert!((0..5).all(|_| splitter.split(&part).is_empty()));
        assert_eq!(splitter.partial.len(), message_limit_bytes() + 1);
        let lines = splitter.split(b"\nnext\n");
        assert_eq!((lines[0].len(), &lines[1][..]), (message_limit_bytes() + 1, &b"next"[..]));
    }
}
