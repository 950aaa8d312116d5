//! Connections between the processes of a computation, and timely's view of them.
//!
//! Timely panics if a socket fails. [`LinkStream`] never fails: after an error it ends the run, discards writes, and
//! yields timely's shutdown message.

use super::run::RunError;
use crate::run_state::RunState;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use timely::communication::allocator::zero_copy::stream::Stream;
use timely::communication::networking::MessageHeader;

/// The size of a serialized [`MessageHeader`]. One that is all zeros ends the stream.
const HEADER_BYTES: usize = 48;

/// An ordered, reliable connection that carries frames. One thread may send while another receives.
pub trait Link: Send + Sync {
    /// Sends a frame that is not empty. Blocks while the receiver is behind.
    fn send(&self, frame: &[u8]) -> io::Result<()>;
    /// Blocks until the next frame arrives. Fails if the other side has closed the link or does not respond.
    fn receive(&self) -> io::Result<Vec<u8>>;
    /// Makes all calls fail, including those that block.
    fn close(&self);
}

/// A link within one host.
pub struct SocketLink(UnixStream);

impl SocketLink {
    pub fn pair() -> io::Result<[Arc<dyn Link>; 2]> {
        let (one, other) = UnixStream::pair()?;
        Ok([Arc::new(SocketLink(one)), Arc::new(SocketLink(other))])
    }
}

impl Link for SocketLink {
    fn send(&self, frame: &[u8]) -> io::Result<()> {
        (&self.0).write_all(&[&frame.len().to_le_bytes(), frame].concat())
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        let mut length = [0; size_of::<usize>()];
        (&self.0).read_exact(&mut length)?;
        let mut frame = vec![0; usize::from_le_bytes(length)];
        (&self.0).read_exact(&mut frame).map(|()| frame)
    }

    fn close(&self) {
        // It fails only if it is already closed.
        _ = self.0.shutdown(Shutdown::Both);
    }
}

pub(super) struct LinkStream {
    link: Arc<dyn Link>,
    /// The index of the other process.
    remote: usize,
    shared: Arc<RunState>,
    received: Vec<u8>,
    /// The end of the complete messages in `received`. Timely gets only these, so that a shutdown message can follow
    /// them.
    complete: usize,
    /// How many of these bytes timely has read.
    read: usize,
    has_ended: bool,
}

impl LinkStream {
    pub fn new(link: Arc<dyn Link>, remote: usize, shared: &Arc<RunState>) -> LinkStream {
        LinkStream {
            link,
            remote,
            shared: shared.clone(),
            received: Vec::new(),
            complete: 0,
            read: 0,
            has_ended: false,
        }
    }

    fn fail(&self, error: &io::Error) {
        if !self.shared.failed() {
            self.shared.end_with(RunError::Disconnected(self.remote, error.to_string()));
        }
        self.link.close();
    }

    /// Receives frames until a message is complete.
    fn fill(&mut self) -> io::Result<()> {
        self.received.drain(..self.complete);
        (self.complete, self.read) = (0, 0);
        while self.complete == 0 {
            match self.link.receive()? {
                frame if self.received.is_empty() => self.received = frame,
                frame => self.received.extend(frame),
            }
            while !self.has_ended
                && let Some(header) = MessageHeader::try_read(&self.received[self.complete..])
            {
                self.has_ended = header.length == 0;
                let is_local = |peer| self.shared.layout.is_local(peer);
                if !self.has_ended && !(header.target_lower..header.target_upper).all(is_local) {
                    return Err(io::Error::new(ErrorKind::InvalidData, "it sent a message for another worker"));
                }
                self.complete += header.required_bytes();
            }
        }
        Ok(())
    }
}

impl Read for LinkStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.read == self.complete
            && !self.has_ended
            && let Err(error) = self.fill()
        {
            self.fail(&error);
            (self.received, self.complete, self.has_ended) = (vec![0; HEADER_BYTES], HEADER_BYTES, true);
        }
        let count = (&self.received[self.read..self.complete]).read(into)?;
        self.read += count;
        Ok(count)
    }
}

impl Write for LinkStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() && !self.shared.failed() {
            self.link.send(bytes).unwrap_or_else(|error| self.fail(&error));
        }
        self.shared.note_sent(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream for LinkStream {
    fn try_clone(&self) -> io::Result<LinkStream> {
        Ok(LinkStream::new(self.link.clone(), self.remote, &self.shared))
    }

    fn set_nonblocking(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn shutdown(&self, _: Shutdown) -> io::Result<()> {
        Ok(())
    }
}
