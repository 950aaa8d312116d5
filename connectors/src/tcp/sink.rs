//! Connects to a server and writes each output as a line.
//!
//! Invariant: an output leaves the queue only when the operating system has taken its whole line. A line that was written in part
//! when a connection broke is written again over the next one.

use super::keep_alive;
use super::kind::TcpAddress;
use crate::dial::dial;
use crate::error::TransportError;
use crate::queued_sink::{OutputWriter, SinkQueue};
use crate::reconnect::Interruption;
use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The maximum size of a write batch.
const WRITE_BYTES: usize = 64 * 1024;
/// How long to wait for the reset with which a closed socket answers a probe.
const RESET_WAIT: Duration = Duration::from_secs(1);

impl OutputWriter for TcpAddress {
    type Connection = TcpStream;

    async fn connect(&mut self) -> Result<TcpStream, Interruption> {
        Ok(dial(&self.host, self.port, &self.limit).await.inspect(keep_alive)?)
    }

    async fn write(&mut self, stream: TcpStream, queue: &SinkQueue) -> Interruption {
        write_lines(queue, &stream).await.into()
    }
}

/// Writes until the connection breaks, and returns the error.
async fn write_lines(queue: &SinkQueue, stream: &TcpStream) -> TransportError {
    let mut is_half_closed = false;
    loop {
        let mut outputs = tokio::select! {
            // Check for a close first, so that no line is written to a socket that is known to be closed.
            biased;
            ended = wait_for_end(stream), if !is_half_closed => {
                is_half_closed = matches!(ended, TransportError::Closed) && is_still_reading(stream).await;
                if is_half_closed {
                    continue;
                }
                return ended;
            }
            _ = stream.ready(Interest::ERROR), if is_half_closed => return TransportError::Closed,
            outputs = queue.take(WRITE_BYTES, WRITE_BYTES) => outputs,
        };
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        for output in &outputs {
            bytes.extend_from_slice(&output.payload);
            bytes.extend_from_slice(output.terminator());
            ends.push(bytes.len());
        }
        let (written, result) = write_all(stream, &bytes).await;
        // Lines that were fully written before an error are not resent.
        queue.put_back(outputs.split_off(ends.partition_point(|end| *end <= written)));
        queue.confirm(&outputs);
        if let Err(error) = result {
            return TransportError::Io(error);
        }
    }
}

/// Distinguishes a server that has shut down only its sending side from one that has closed its socket, which answers
/// any data with a reset. The probe is an out-of-band byte, so that it does not appear in the stream and risks no line.
async fn is_still_reading(stream: &TcpStream) -> bool {
    SockRef::from(stream).send_out_of_band(b" ").is_ok()
        && tokio::time::timeout(RESET_WAIT, stream.ready(Interest::ERROR)).await.is_err()
}

/// Returns the number of bytes written, and the error that stopped the write, if any.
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

/// Discards incoming data until the server closes the connection.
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
