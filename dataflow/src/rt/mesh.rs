//! Carries envelopes between the processes of a computation (ADR 25).
//!
//! Each process runs a timely computation of its own. Consumers count envelopes, so the only progress that crosses a
//! process is the end of an edge. A thread sends at most one frame per link and step, and blocks while a link is full.
//! Receiving never blocks, so two processes cannot wait for each other.

use super::envelope::Envelope;
use super::exchange::EnvelopeStream;
use super::links::Link;
use super::run::RunError;
use super::wire::WireError;
use crate::run_state::RunState;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::io;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use timely::container::CapacityContainerBuilder;
use timely::dataflow::channels::pact::Pipeline;
use timely::dataflow::operators::generic::Operator as _;
use timely::scheduling::Activator;

/// Edges are numbered in the order in which they are rendered, which is the same on all peers.
#[derive(Serialize, Deserialize)]
enum MeshMessage {
    /// `None`: the sending peer has no more envelopes for this edge.
    Edge(usize, Option<Box<Envelope>>),
    /// The dataflow of the sending process has ended.
    Done,
}

#[derive(Default)]
struct PeerInbox {
    messages: Mutex<Vec<(usize, Option<Box<Envelope>>)>>,
    thread: OnceLock<Thread>,
}

/// The links of one process.
pub(super) struct MeshLinks {
    links: Vec<Option<Arc<dyn Link>>>,
    /// One per local thread.
    inboxes: Vec<PeerInbox>,
    shared: Arc<RunState>,
    /// Disconnects when all links have stopped receiving.
    receiving: Mutex<Receiver<()>>,
    /// Whether the dataflow of this process has ended. It then needs nothing more from the others.
    has_ended: AtomicBool,
}

impl MeshLinks {
    /// Starts to receive.
    pub fn start(links: Vec<Option<Arc<dyn Link>>>, shared: &Arc<RunState>) -> io::Result<Arc<MeshLinks>> {
        let (alive, receiving) = channel();
        let inboxes = (0..shared.layout.threads).map(|_| PeerInbox::default()).collect();
        let receiving = Mutex::new(receiving);
        let mesh = Arc::new(MeshLinks { links, inboxes, shared: shared.clone(), receiving, has_ended: false.into() });
        for (remote, link) in mesh.links.iter().enumerate() {
            let Some(link) = link.clone() else { continue };
            let receiver = mesh.clone();
            let alive = alive.clone();
            let spawned = link.spawn_receiver(Box::new(move |frame| {
                let _alive = &alive;
                frame.and_then(|frame| receiver.deliver(&frame)).unwrap_or_else(|error| {
                    receiver.fail(remote, &error);
                    ControlFlow::Break(())
                })
            }));
            spawned.inspect_err(|_| mesh.close())?;
        }
        Ok(mesh)
    }

    fn deliver(&self, mut frame: &[u8]) -> io::Result<ControlFlow<()>> {
        let layout = self.shared.layout;
        while !frame.is_empty() {
            let (message, rest) =
                postcard::take_from_bytes(frame).map_err(WireError::from).map_err(io::Error::other)?;
            frame = rest;
            match message {
                MeshMessage::Done => return Ok(ControlFlow::Break(())),
                MeshMessage::Edge(edge, None) => {
                    for inbox in &self.inboxes {
                        inbox.messages.lock().push((edge, None));
                    }
                }
                MeshMessage::Edge(edge, Some(envelope)) if layout.is_local(envelope.to as usize) => {
                    self.inboxes[envelope.to as usize % layout.threads].messages.lock().push((edge, Some(envelope)));
                }
                MeshMessage::Edge(..) => return Err(io::Error::other("it sent a message for another worker")),
            }
        }
        let filled = self.inboxes.iter().filter(|inbox| !inbox.messages.lock().is_empty());
        for thread in filled.filter_map(|inbox| inbox.thread.get()) {
            thread.unpark();
        }
        Ok(ControlFlow::Continue(()))
    }

    /// After a failure, nothing is sent, so that other processes do not take it for the end of the input.
    fn send(&self, remote: usize, frame: &[u8]) {
        if let Some(link) = self.links[remote].as_ref().filter(|_| !self.shared.failed()) {
            link.send(frame).unwrap_or_else(|error| self.fail(remote, &error));
        }
    }

    fn fail(&self, remote: usize, error: &io::Error) {
        if self.has_ended.load(Ordering::SeqCst) {
            return;
        }
        if !self.shared.failed() {
            self.shared.end_with(RunError::Disconnected(remote, error.to_string()));
        }
        self.close();
    }

    /// Ends the dataflow in all other processes.
    pub fn close(&self) {
        for link in self.links.iter().flatten() {
            link.close();
        }
    }

    /// Waits until the other processes have ended too, so that closing a link cannot discard data that they need.
    pub fn finish(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
        let mut done = Vec::new();
        append(&mut done, &MeshMessage::Done);
        for remote in 0..self.links.len() {
            self.send(remote, &done);
        }
        if self.shared.failed() {
            self.close();
        }
        // Nothing is ever sent on this channel.
        _ = self.receiving.lock().recv();
    }
}

fn append(frame: &mut Vec<u8>, message: &MeshMessage) {
    postcard::to_extend(message, frame).expect("only packed envelopes leave a process");
}

/// What other processes have sent on one edge.
struct RemoteEdge {
    arrived: Vec<Envelope>,
    /// The number of their peers that may send more.
    open_senders: usize,
    activator: Activator,
}

/// One thread's end of the links.
pub(super) struct PeerMesh {
    links: Arc<MeshLinks>,
    thread: usize,
    /// The next frame for each process.
    frames: RefCell<Vec<Vec<u8>>>,
    edges: RefCell<Vec<RemoteEdge>>,
}

impl PeerMesh {
    /// Must be called on that thread.
    pub fn new(links: Arc<MeshLinks>, thread: usize) -> Rc<PeerMesh> {
        links.inboxes[thread].thread.get_or_init(thread::current);
        let frames = RefCell::new(vec![Vec::new(); links.links.len()]);
        Rc::new(PeerMesh { links, thread, frames, edges: RefCell::default() })
    }

    /// Sends the envelopes for other processes, and adds those that they send to this peer.
    pub fn cross<'scope>(self: &Rc<Self>, envelopes: EnvelopeStream<'scope>) -> EnvelopeStream<'scope> {
        let mesh = self.clone();
        let layout = self.links.shared.layout;
        let scope = envelopes.scope();
        envelopes.unary_frontier::<CapacityContainerBuilder<Vec<Envelope>>, _, _, _>(
            Pipeline,
            "mesh",
            move |capability, info| {
                let edge = mesh.edges.borrow().len();
                let activator = scope.activator_for(info.address);
                let open_senders = layout.peers() - layout.threads;
                mesh.edges.borrow_mut().push(RemoteEdge { arrived: Vec::new(), open_senders, activator });
                let mut capability = Some(capability);
                let mut is_open = true;
                move |(from, frontier), to| {
                    let remote = &mut mesh.edges.borrow_mut()[edge];
                    let mut frames = mesh.frames.borrow_mut();
                    from.for_each(|_, data| {
                        for envelope in data.drain(..) {
                            match envelope.to as usize / layout.threads {
                                process if process == layout.process => remote.arrived.push(envelope),
                                process => {
                                    append(&mut frames[process], &MeshMessage::Edge(edge, Some(envelope.into())))
                                }
                            }
                        }
                    });
                    if let Some(capability) = &capability {
                        to.session(capability).give_iterator(remote.arrived.drain(..));
                    }
                    if frontier.is_empty() && std::mem::take(&mut is_open) {
                        for frame in frames.iter_mut() {
                            append(frame, &MeshMessage::Edge(edge, None));
                        }
                    }
                    capability.take_if(|_| !is_open && remote.open_senders == 0);
                }
            },
        )
    }

    /// Sends what the last step has produced, and schedules the operators for which something has arrived.
    pub fn exchange(&self) {
        for (remote, frame) in self.frames.borrow_mut().iter_mut().enumerate().filter(|(_, frame)| !frame.is_empty()) {
            self.links.send(remote, &std::mem::take(frame));
        }
        let messages = std::mem::take(&mut *self.links.inboxes[self.thread].messages.lock());
        let mut edges = self.edges.borrow_mut();
        for (edge, envelope) in messages {
            let Some(edge) = edges.get_mut(edge).filter(|edge| edge.open_senders > 0) else {
                return self.links.shared.fail("another worker runs a different plan".into());
            };
            match envelope {
                Some(envelope) => edge.arrived.push(*envelope),
                None => edge.open_senders -= 1,
            }
            edge.activator.activate();
        }
    }
}
