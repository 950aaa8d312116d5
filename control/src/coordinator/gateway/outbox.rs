//! The send queues of a worker connection.
//!
//! Invariant: both queues are bounded. A full response queue closes the socket, and an order is built only when its
//! queue has capacity.

use axum::extract::ws::{Message, WebSocket};
use futures_util::SinkExt;
use futures_util::stream::SplitSink;
use serde::Serialize;
use std::time::Duration;
use tokio::sync::mpsc::{self, OwnedPermit, Receiver, Sender};
use tokio::time::timeout;

/// The capacity of the queue for responses and pings.
const RESPONSES_LIMIT: usize = 1024;

/// The capacity of the order queue.
const ORDERS_LIMIT: usize = 16;

/// The timeout for sending a frame.
const FRAME_S: u64 = 30;

/// The producer side.
#[derive(Debug)]
pub(super) struct Outbox {
    responses: Sender<Message>,
    orders: Sender<Message>,
}

/// The consumer side, which writes to the socket.
#[derive(Debug)]
pub(super) struct OutboxReader {
    responses: Receiver<Message>,
    orders: Receiver<Message>,
}

/// The worker is not reading its responses.
#[derive(Debug)]
pub(super) struct OutboxFull;

pub(super) fn outbox() -> (Outbox, OutboxReader) {
    let (responses, responses_out) = mpsc::channel(RESPONSES_LIMIT);
    let (orders, orders_out) = mpsc::channel(ORDERS_LIMIT);
    (Outbox { responses, orders }, OutboxReader { responses: responses_out, orders: orders_out })
}

impl Outbox {
    /// Queues a response.
    pub(super) fn respond(&self, frame: Message) -> Result<(), OutboxFull> {
        self.responses.try_send(frame).map_err(|_| OutboxFull)
    }

    /// Reserves a slot for an order. Returns `None` if the consumer has stopped.
    pub(super) fn reserve_order(&self) -> impl Future<Output = Option<OwnedPermit<Message>>> + use<> {
        let orders = self.orders.clone();
        async move { orders.reserve_owned().await.ok() }
    }
}

impl OutboxReader {
    /// Sends frames until an error occurs or the producer is dropped, and returns the reason.
    pub(super) async fn send(mut self, mut sink: SplitSink<WebSocket, Message>) -> String {
        loop {
            let next = tokio::select! {
                biased;
                answer = self.responses.recv() => answer,
                order = self.orders.recv() => order,
            };
            let Some(frame) = next else { break };
            match timeout(Duration::from_secs(FRAME_S), sink.send(frame)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error.to_string(),
                Err(_) => return format!("sending timed out after {FRAME_S} s"),
            }
        }
        match timeout(Duration::from_secs(1), sink.close()).await {
            Ok(Err(error)) => error.to_string(),
            _ => "closed by the coordinator".into(),
        }
    }
}

/// Serializes a frame.
pub(super) fn text<T: Serialize>(frame: &T) -> Message {
    Message::text(serde_json::to_string(frame).expect("frames hold nothing that cannot be written as JSON"))
}
