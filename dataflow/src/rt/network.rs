//! Runs timely's networking over the links between the processes of a computation (ADR 25).
//!
//! Timely panics if a socket fails. A [`LinkStream`] never fails: after an error it ends the run, discards what is written,
//! and reads the message with which a process says goodbye. A failed run sends nothing more, so that the others do not take
//! its dropped capabilities for the end of the input.

use super::links::Link;
use crate::run::{RunError, RunState};
use std::any::Any;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use timely::communication::allocator::zero_copy::initialize::initialize_networking_from_sockets;
use timely::communication::allocator::zero_copy::stream::Stream;
use timely::communication::allocator::{AllocatorBuilder, ProcessBuilder};
use timely::communication::networking::MessageHeader;
use timely::communication::{Config, Hooks};

const GOODBYE: MessageHeader =
    MessageHeader { channel: 0, source: 0, target_lower: 0, target_upper: 0, length: 0, seqno: 0 };

/// The threads that serve the links.
pub(super) struct Network {
    threads: Box<dyn Any + Send>,
    has_ended: Arc<AtomicBool>,
}

impl Network {
    /// Waits for the goodbyes of the others, so that closing a link cannot discard what they need. This process needs
    /// nothing more from them, so errors no longer count.
    pub fn finish(self) {
        self.has_ended.store(true, Ordering::SeqCst);
        drop(self.threads);
    }
}

/// Returns the allocators of this process's peers.
pub(super) fn connect(
    links: &[Option<Arc<dyn Link>>],
    shared: &Arc<RunState>,
) -> Result<(Vec<AllocatorBuilder>, Network), String> {
    let layout = shared.layout;
    let has_ended = Arc::new(AtomicBool::new(false));
    if layout.processes == 1 {
        let config = if layout.threads == 1 { Config::Thread } else { Config::Process(layout.threads) };
        return config.try_build().map(|(allocators, threads)| (allocators, Network { threads, has_ended }));
    }
    let hooks = Hooks::default();
    let local = ProcessBuilder::new_typed_vector(layout.threads, hooks.refill.clone(), hooks.spill.clone());
    let stream = |(remote, link): (usize, &Option<Arc<dyn Link>>)| {
        Some(LinkStream::new(LinkEnd {
            link: link.clone()?,
            remote,
            shared: shared.clone(),
            has_ended: has_ended.clone(),
        }))
    };
    let streams = links.iter().enumerate().map(stream).collect();
    let connected = initialize_networking_from_sockets(local, streams, layout.process, layout.threads, hooks);
    let (builders, guard) = connected.map_err(|error| error.to_string())?;
    Ok((builders.into_iter().map(AllocatorBuilder::Tcp).collect(), Network { threads: Box::new(guard), has_ended }))
}

#[derive(Clone)]
struct LinkEnd {
    link: Arc<dyn Link>,
    /// The index of the other process.
    remote: usize,
    shared: Arc<RunState>,
    has_ended: Arc<AtomicBool>,
}

impl LinkEnd {
    fn fail(&self, error: &io::Error) {
        if !self.shared.failed() && !self.has_ended.load(Ordering::SeqCst) {
            self.shared.end_with(RunError::Disconnected(self.remote, error.to_string()));
        }
        self.link.close();
    }
}

struct LinkStream {
    end: LinkEnd,
    received: Vec<u8>,
    /// The end of the complete messages in `received`. Timely gets only these, so that a goodbye can follow them.
    complete: usize,
    /// How many of these bytes timely has read.
    read: usize,
    has_goodbye: bool,
}

impl LinkStream {
    fn new(end: LinkEnd) -> LinkStream {
        LinkStream { end, received: Vec::new(), complete: 0, read: 0, has_goodbye: false }
    }

    /// Receives frames until a message is complete.
    fn fill(&mut self) -> io::Result<()> {
        self.received.drain(..self.complete);
        (self.complete, self.read) = (0, 0);
        while self.complete == 0 {
            match self.end.link.receive()? {
                frame if self.received.is_empty() => self.received = frame,
                frame => self.received.extend(frame),
            }
            while !self.has_goodbye
                && let Some(header) = MessageHeader::try_read(&self.received[self.complete..])
            {
                self.has_goodbye = header.length == 0;
                if !(header.target_lower..header.target_upper).all(|peer| self.end.shared.layout.is_local(peer)) {
                    return Err(io::Error::other("it sent a message for another worker"));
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
            && !self.has_goodbye
            && let Err(error) = self.fill()
        {
            self.end.fail(&error);
            self.received.clear();
            GOODBYE.write_to(&mut self.received)?;
            (self.complete, self.has_goodbye) = (self.received.len(), true);
        }
        let count = (&self.received[self.read..self.complete]).read(into)?;
        self.read += count;
        Ok(count)
    }
}

impl Write for LinkStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let LinkEnd { link, shared, .. } = &self.end;
        if shared.failed() {
            link.close();
        } else if !bytes.is_empty() {
            link.send(bytes).unwrap_or_else(|error| self.end.fail(&error));
        }
        shared.unsent.remove(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream for LinkStream {
    fn try_clone(&self) -> io::Result<LinkStream> {
        Ok(LinkStream::new(self.end.clone()))
    }

    fn set_nonblocking(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn shutdown(&self, _: Shutdown) -> io::Result<()> {
        Ok(())
    }
}
