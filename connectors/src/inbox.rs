//! Buffers the payloads of a source without acknowledgements.
//!
//! Invariant: a reader that waits for room before each read exceeds the limit by one read at most.

use crate::buffer_budget::BufferedBytes;
use crate::connector::MessageCounts;
use crate::message::Message;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// The buffered bytes at which backpressure starts.
const INBOX_LIMIT_BYTES: usize = 16 * 1024 * 1024;
/// The per-message overhead counted against that limit.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

pub(crate) struct PayloadInbox {
    waiting: Mutex<WaitingPayloads>,
    /// Notified when the inbox has room again or is closed.
    room: Notify,
    wake: Arc<dyn Fn() + Send + Sync>,
    topic: Arc<str>,
}

#[derive(Default)]
struct WaitingPayloads {
    payloads: VecDeque<Bytes>,
    bytes: BufferedBytes,
    received: u64,
    is_closed: bool,
}

fn cost(payload: &Bytes) -> usize {
    payload.len() + MESSAGE_OVERHEAD_BYTES
}

impl PayloadInbox {
    /// `wake` is called when a payload arrives in an empty inbox; it must not block.
    pub(crate) fn new(topic: Arc<str>, wake: Arc<dyn Fn() + Send + Sync>) -> PayloadInbox {
        PayloadInbox { waiting: Mutex::default(), room: Notify::new(), wake, topic }
    }

    /// Appends payloads. Returns `false` if the inbox is closed.
    pub(crate) fn add(&self, payloads: impl IntoIterator<Item = Bytes>) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.is_closed {
            return false;
        }
        let was_empty = waiting.payloads.is_empty();
        for payload in payloads {
            waiting.received += 1;
            waiting.bytes += cost(&payload);
            waiting.payloads.push_back(payload);
        }
        let is_first = was_empty && !waiting.payloads.is_empty();
        drop(waiting);
        if is_first {
            (self.wake)();
        }
        true
    }

    /// Waits until there is room for more.
    pub(crate) async fn wait_for_room(&self) {
        let is_full = || {
            let waiting = self.waiting.lock();
            !waiting.is_closed && !waiting.bytes.has_room(INBOX_LIMIT_BYTES)
        };
        while is_full() {
            // Register before checking again, to avoid a lost wakeup.
            let room = self.room.notified();
            if is_full() {
                room.await;
            }
        }
    }

    pub(crate) fn receive(&self, limit: usize) -> Vec<Message> {
        let mut waiting = self.waiting.lock();
        let count = limit.min(waiting.payloads.len());
        let payloads: Vec<Bytes> = waiting.payloads.drain(..count).collect();
        waiting.bytes -= payloads.iter().map(cost).sum::<usize>();
        drop(waiting);
        self.room.notify_waiters();
        payloads.into_iter().map(|payload| Message::new(self.topic.clone(), payload)).collect()
    }

    /// Stops accepting payloads.
    pub(crate) fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.room.notify_waiters();
    }

    pub(crate) fn counts(&self) -> MessageCounts {
        let waiting = self.waiting.lock();
        MessageCounts { received: waiting.received, buffered_bytes: waiting.bytes.get(), ..MessageCounts::default() }
    }
}
