//! The tasks beside the read loop of an MQTT source: acknowledgements, markers, replies and backlog samples.

use super::inbox::SharedInbox;
use crate::message::{Output, SendOptions};
use crate::mqtt::backlog::SAMPLE_INTERVAL;
use crate::mqtt::client::Requests;
use crate::mqtt::handover::HandoverStage;
use crate::mqtt::marking::Marking;
use crate::mqtt::status::{LinkState, LinkWatch};
use bytes::Bytes;
use std::sync::Arc;

/// The capacity of the request queue, which mostly holds acknowledgements.
pub(super) const REQUEST_QUEUE: usize = 256;

pub(super) async fn send_markers(marking: Option<Marking>, client: &Requests) {
    let Some(marking) = marking else { return std::future::pending().await };
    let mut before = false;
    loop {
        marking.wait_until_due(before).await;
        // Fails only if the connection is gone, which ends this task as well.
        drop(client.publish(marker(marking.topic.clone()), None).await);
        before = true;
    }
}

/// Sends a request once all messages before the handover marker are acknowledged. Its response proves that the broker
/// received those acknowledgements.
pub(super) async fn confirm_drained(shared: &SharedInbox, status: &LinkWatch, client: &Requests) {
    let Some(marker) = &shared.handover else { return std::future::pending().await };
    let is_due = || {
        let is_subscribed = matches!(status.get(), LinkState::Connected { .. });
        let inner = shared.inner.lock();
        let is_acknowledged = inner.inbox.is_empty() && inner.ledger.is_settled() && inner.taken == 0;
        is_subscribed && inner.stage == HandoverStage::AtMarker && is_acknowledged
    };
    while !is_due() {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    shared.inner.lock().stage = HandoverStage::Confirming;
    // Fails only if the connection is gone, which ends this task as well.
    drop(client.unsubscribe(&marker.filter).await);
    std::future::pending().await
}

pub(super) async fn send_replies(shared: &SharedInbox, client: &Requests) {
    loop {
        let next = shared.inner.lock().replies.pop_front();
        match next {
            // Fails only if the connection is gone, which ends this task as well.
            Some(reply) => drop(client.publish(reply, None).await),
            None => shared.replies.notified().await,
        }
    }
}

/// Builds a marker message. The payload is an empty event list, so subscribers to all topics ignore it.
pub(super) fn marker(topic: String) -> Output {
    let topic = topic.into();
    let payload = Bytes::from_static(b"[]");
    Output { topic, payload, rarog_id: "".into(), options: SendOptions::default(), tag: 0, metadata: None }
}

/// Samples a connection while it has a backlog. A new session starts without one.
pub(super) async fn watch_backlog(shared: Arc<SharedInbox>, status: Arc<LinkWatch>, session_present: bool) {
    if !session_present {
        let mut inner = shared.inner.lock();
        inner.backlog.end = Some(inner.counters.received);
    }
    loop {
        if shared.inner.lock().backlog.end.is_some() {
            (shared.wake)();
            shared.backlog_begun.notified().await;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let is_subscribed = matches!(status.get(), LinkState::Connected { .. });
        let mut inner = shared.inner.lock();
        if is_subscribed && !inner.is_skipping && inner.inbox_bytes.has_room(shared.inbox_limit_bytes) {
            let received = inner.counters.received;
            inner.backlog.sample(received);
        }
    }
}

/// Sends due acknowledgements in order. Disconnects when the source closes or needs a new connection to fetch skipped
/// messages.
pub(super) async fn send_acks(shared: &SharedInbox, client: &Requests) {
    let mut due = Vec::with_capacity(REQUEST_QUEUE);
    loop {
        let ending = {
            let mut inner = shared.inner.lock();
            inner.ledger.take_due(REQUEST_QUEUE, &mut due);
            inner.taken += due.len() as u64;
            inner.closing || inner.fetching
        };
        if due.is_empty() {
            if ending {
                // This fails only if the connection is already closed.
                drop(client.disconnect().await);
                return;
            }
            shared.acks.notified().await;
        }
        if client.acknowledge(due.drain(..)).await.is_err() {
            return;
        }
    }
}
