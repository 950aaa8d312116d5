//! Frames between two workers, over a connection that the control plane has authenticated.
//!
//! A frame is its length as 8 bytes, little-endian, and its content. An empty frame is a heartbeat, so a link fails if the
//! other side hangs or is cut off.

use rarog_api::seams::BoxStream;
use rarog_dataflow::rt::Link;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

const HEARTBEAT: Duration = Duration::from_millis(250);
/// A link fails after this time without a byte from the other side.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 64 << 10;
/// The most that is allocated for a frame before its bytes arrive.
const RESERVED_BYTES: u64 = 1 << 20;

pub struct WorkerLink {
    /// Both are `None` once the link is closed.
    reader: Mutex<Option<BufReader<ReadHalf<BoxStream>>>>,
    writer: Mutex<Option<BufWriter<WriteHalf<BoxStream>>>>,
    is_closed: watch::Sender<bool>,
    runtime: Handle,
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::ConnectionAborted, "the connection was closed")
}

impl WorkerLink {
    /// Must be called on the runtime that drives the stream.
    pub fn new(stream: BoxStream) -> Arc<WorkerLink> {
        let (reader, writer) = tokio::io::split(stream);
        let link = Arc::new(WorkerLink {
            reader: Mutex::new(Some(BufReader::with_capacity(BUFFER_BYTES, reader))),
            writer: Mutex::new(Some(BufWriter::with_capacity(BUFFER_BYTES, writer))),
            is_closed: watch::Sender::new(false),
            runtime: Handle::current(),
        });
        tokio::spawn(keep_alive(Arc::downgrade(&link), link.is_closed.subscribe()));
        link
    }

    async fn unless_closed<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Err(closed()),
            result = work => result,
        }
    }

    async fn write(&self, frame: &[u8]) -> io::Result<()> {
        self.unless_closed(async {
            let mut writer = self.writer.lock().await;
            let writer = writer.as_mut().ok_or_else(closed)?;
            writer.write_u64_le(frame.len() as u64).await?;
            writer.write_all(frame).await?;
            writer.flush().await
        })
        .await
    }

    async fn read(&self) -> io::Result<Vec<u8>> {
        self.unless_closed(async {
            let mut reader = self.reader.lock().await;
            let reader = reader.as_mut().ok_or_else(closed)?;
            loop {
                let length = read_bytes(reader, size_of::<u64>() as u64).await?.as_slice().read_u64_le().await?;
                if length > 0 {
                    return read_bytes(reader, length).await;
                }
            }
        })
        .await
    }

    /// Sends a message of the handshake.
    pub async fn send_message(&self, message: &impl Serialize) -> Result<(), String> {
        let frame = serde_json::to_vec(message).map_err(|error| error.to_string())?;
        self.write(&frame).await.map_err(|error| error.to_string())
    }

    /// Receives a message of the handshake.
    pub async fn receive_message<M: DeserializeOwned>(&self) -> Result<M, String> {
        let frame = self.read().await.map_err(|error| error.to_string())?;
        serde_json::from_slice(&frame).map_err(|error| format!("invalid message: {error}"))
    }
}

async fn read_bytes(reader: &mut BufReader<ReadHalf<BoxStream>>, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(RESERVED_BYTES) as usize);
    while let left @ 1.. = length - bytes.len() as u64 {
        let silent = |_| io::Error::new(ErrorKind::TimedOut, format!("no response for {} s", READ_TIMEOUT.as_secs()));
        let received = timeout(READ_TIMEOUT, reader.fill_buf()).await.map_err(silent)??;
        if received.is_empty() {
            return Err(closed());
        }
        let count = left.min(received.len() as u64) as usize;
        bytes.extend_from_slice(&received[..count]);
        reader.consume(count);
    }
    Ok(bytes)
}

/// Sends heartbeats, and drops the connection once the link is closed.
async fn keep_alive(link: Weak<WorkerLink>, mut is_closed: watch::Receiver<bool>) {
    while timeout(HEARTBEAT, is_closed.wait_for(|is_closed| *is_closed)).await.is_err() {
        let Some(link) = link.upgrade() else { return };
        // Ignore write errors: the reader sees the failure after draining the received data.
        _ = link.write(&[]).await;
    }
    if let Some(link) = link.upgrade() {
        *link.reader.lock().await = None;
        *link.writer.lock().await = None;
    }
}

impl Link for WorkerLink {
    fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.runtime.block_on(self.write(frame))
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        self.runtime.block_on(self.read())
    }

    fn close(&self) {
        self.is_closed.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn heartbeats_keep_idle_link_alive() {
        let (one, other) = duplex(64);
        let one = WorkerLink::new(Box::new(one));
        let other = WorkerLink::new(Box::new(other));
        let frame = vec![7; 3 * BUFFER_BYTES];
        let send = async {
            sleep(READ_TIMEOUT * 5).await;
            one.write(&frame).await.unwrap();
            one.close();
        };
        assert_eq!(tokio::join!(other.read(), send).0.unwrap(), frame);
        assert_eq!(other.read().await.unwrap_err().kind(), ErrorKind::ConnectionAborted);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_within_huge_frame_fails_link() {
        let (mut peer, stream) = duplex(1024);
        peer.write_u64_le(u64::MAX).await.unwrap();
        assert_eq!(WorkerLink::new(Box::new(stream)).read().await.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
