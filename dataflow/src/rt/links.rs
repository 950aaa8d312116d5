//! Connections between the processes of a computation.

use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// An ordered, reliable connection that carries frames. Threads may send while one receives.
pub trait Link: Send + Sync + 'static {
    /// Sends a frame that is not empty. Blocks while the receiver is behind.
    fn send(&self, frame: &[u8]) -> io::Result<()>;
    /// Blocks until the next frame arrives. Fails if the other side has closed the link or does not respond.
    fn receive(&self) -> io::Result<Vec<u8>>;
    /// Makes all calls fail, including those that block.
    fn close(&self);
}

/// A link within one host.
pub struct SocketLink {
    stream: UnixStream,
    sending: Mutex<()>,
}

impl SocketLink {
    pub fn pair() -> io::Result<[Arc<dyn Link>; 2]> {
        let streams: [UnixStream; 2] = UnixStream::pair()?.into();
        Ok(streams.map(|stream| Arc::new(SocketLink { stream, sending: Mutex::default() }) as _))
    }
}

impl Link for SocketLink {
    fn send(&self, frame: &[u8]) -> io::Result<()> {
        let _sending = self.sending.lock();
        (&self.stream).write_all(&[&frame.len().to_le_bytes(), frame].concat())
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        let mut length = [0; size_of::<usize>()];
        (&self.stream).read_exact(&mut length)?;
        let mut frame = vec![0; usize::from_le_bytes(length)];
        (&self.stream).read_exact(&mut frame).map(|()| frame)
    }

    fn close(&self) {
        // It fails only if it is already closed.
        _ = self.stream.shutdown(Shutdown::Both);
    }
}
